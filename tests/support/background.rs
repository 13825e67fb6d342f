//! Background clients that report their progress as JSON lines.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::limits;

/// A running client process, killed on drop.
pub struct BackgroundClient {
    child: std::process::Child,
    lines: mpsc::Receiver<Value>,
    reports: Vec<Value>,
}

impl BackgroundClient {
    /// Starts `command`, which must print one JSON object per line.
    pub fn start(mut command: Command) -> Self {
        let line = format!("{command:?}");
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit());
        let mut child = super::process::spawn(command).unwrap_or_else(|error| panic!("cannot run {line}: {error}"));
        let out = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in out.lines().map_while(Result::ok) {
                let value = serde_json::from_str(&line).unwrap_or(Value::String(line));
                if sender.send(value).is_err() {
                    break;
                }
            }
        });
        Self {
            child,
            lines,
            reports: Vec::new(),
        }
    }

    /// Writes one line to the client's standard input.
    pub fn send(&mut self, line: &str) {
        let stdin = self.child.stdin.as_mut().unwrap();
        writeln!(stdin, "{line}").unwrap();
        stdin.flush().unwrap();
    }

    /// Sends SIGSTOP. The client stops running, but its connections stay open.
    pub fn pause(&self) {
        let pid = Pid::from_raw(self.child.id() as i32).unwrap();
        kill_process(pid, Signal::STOP).unwrap();
    }

    /// Waits up to [`limits::LINE`] for the next report that has the field `key`, and returns it.
    #[track_caller]
    pub fn expect(&mut self, key: &str) -> Value {
        self.expect_within(key, limits::LINE)
    }

    /// Like [`expect`](Self::expect), with a custom timeout.
    #[track_caller]
    pub fn expect_within(&mut self, key: &str, timeout: Duration) -> Value {
        let deadline = Instant::now() + timeout;
        loop {
            match self
                .lines
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            {
                Ok(value) => {
                    self.reports.push(value.clone());
                    if value.get(key).is_some() {
                        return value;
                    }
                }
                Err(error) => {
                    let last: Vec<_> = self.reports.iter().rev().take(5).collect();
                    panic!("no `{key}` report within {timeout:?} ({error}); latest reports: {last:?}")
                }
            }
        }
    }

    /// Returns the reports that have arrived but were not read yet.
    pub fn drain(&mut self) -> Vec<Value> {
        let unread: Vec<_> = self.lines.try_iter().collect();
        self.reports.extend(unread.iter().cloned());
        unread
    }

    /// Returns all reports read so far.
    pub fn reports(&self) -> &[Value] {
        &self.reports
    }
}

impl Drop for BackgroundClient {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
