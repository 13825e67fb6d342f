//! Child processes that cannot outlive the tests. They are killed by PID on drop, and by the kernel if the test process
//! dies.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::sync::{LazyLock, Mutex, mpsc};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::limits;

type SpawnRequest = (Command, mpsc::Sender<io::Result<Child>>);

/// The parent-death signal fires when the spawning *thread* exits, so one permanent thread spawns all children.
static SPAWNER: LazyLock<Mutex<mpsc::Sender<SpawnRequest>>> = LazyLock::new(|| {
    let (sender, requests) = mpsc::channel::<SpawnRequest>();
    std::thread::spawn(move || {
        for (mut command, reply) in requests {
            let _ = reply.send(command.spawn());
        }
    });
    Mutex::new(sender)
});

/// Spawns `command` from the permanent spawner thread.
pub fn spawn(command: Command) -> io::Result<Child> {
    let (sender, reply) = mpsc::channel();
    SPAWNER.lock().unwrap().send((command, sender)).unwrap();
    reply.recv().unwrap()
}

/// Builds a command for `program` that the kernel kills when the test process exits for any reason.
///
/// The program gets the default action for every signal. A shell's background job and `nohup` ignore some, children
/// inherit that, and `ssh` then does not exit on SIGINT.
pub fn command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("env");
    command.args(["--default-signal", "setpriv", "--pdeathsig", "KILL", "--"]);
    command.arg(program);
    command
}

/// A background process, killed on drop.
pub struct Process {
    name: String,
    child: Child,
}

impl Process {
    /// Starts `command` and appends its output to `log`.
    pub fn start(name: &str, command: Command, log: &Path) -> Self {
        Self::start_with_input(name, command, Path::new("/dev/null"), log)
    }

    /// Like [`start`](Self::start), with the file `input` as standard input.
    pub fn start_with_input(name: &str, mut command: Command, input: &Path, log: &Path) -> Self {
        let out = File::options().create(true).append(true).open(log).unwrap();
        command
            .stdin(File::open(input).unwrap())
            .stdout(out.try_clone().unwrap())
            .stderr(out);
        let child = spawn(command).unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
        Self {
            name: name.to_owned(),
            child,
        }
    }

    /// Like [`start`](Self::start), with a pipe as standard output.
    pub fn start_with_pipe(name: &str, mut command: Command, log: &Path) -> (Self, ChildStdout) {
        let log = File::options().create(true).append(true).open(log).unwrap();
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        let mut child = spawn(command).unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
        let name = name.to_owned();
        let stdout = child.stdout.take().unwrap();
        (Self { name, child }, stdout)
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id() as i32).unwrap();
        kill_process(pid, signal).unwrap_or_else(|error| panic!("cannot send {signal:?} to {}: {error}", self.name));
    }

    /// Returns the process ID.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns a field of `/proc/<pid>/status` in KiB, such as `VmRSS` (resident memory) or `VmHWM` (its peak).
    pub fn status_kib(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let mut fields = status.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = fields.find(|(name, _)| *name == field).unwrap();
        value.trim().trim_end_matches(" kB").parse().unwrap()
    }

    /// Resets `VmHWM` to the current resident memory.
    pub fn reset_peak_memory(&self) {
        std::fs::write(format!("/proc/{}/clear_refs", self.pid()), "5").unwrap();
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGSTOP. The process stops running, but its connections stay open.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGTERM without waiting.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.terminate();
        self.wait(limits::STOP)
    }

    /// Sends SIGINT, like Ctrl-C, and waits for the process to exit.
    pub fn interrupt(&mut self) -> ExitStatus {
        self.signal(Signal::INT);
        self.wait(limits::STOP)
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self, timeout: Duration) -> ExitStatus {
        super::eventually(&format!("{} exits", self.name), timeout, || {
            match self.child.try_wait() {
                Ok(Some(status)) => Ok(status),
                Ok(None) => Err("still running".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    /// Returns the exit status, or `None` if the process is still running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Exit status and output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Command line, for assertion messages.
    pub command_line: String,
    /// Exit status.
    pub status: ExitStatus,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl CommandOutput {
    /// Asserts that the command succeeded. The panic message includes its output.
    #[track_caller]
    pub fn assert_ok(self) -> Self {
        assert!(
            self.status.success(),
            "`{}` failed with {}\n--- stdout\n{}\n--- stderr\n{}",
            self.command_line,
            self.status,
            self.stdout,
            self.stderr
        );
        self
    }

    /// Asserts that the command failed.
    #[track_caller]
    pub fn assert_failed(self) -> Self {
        assert!(
            !self.status.success(),
            "`{}` succeeded but was expected to fail\n--- stdout\n{}\n--- stderr\n{}",
            self.command_line,
            self.stdout,
            self.stderr
        );
        self
    }

    /// Returns standard output followed by standard error.
    pub fn combined(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }
}

/// Runs `command` to completion with `input` on standard input. Panics after [`limits::CLIENT`].
#[track_caller]
pub fn run(command: Command, input: &[u8]) -> CommandOutput {
    run_with_timeout(command, input, limits::CLIENT)
}

/// Like [`run`], with a custom timeout.
#[track_caller]
pub fn run_with_timeout(mut command: Command, input: &[u8], timeout: Duration) -> CommandOutput {
    let command_line = format!("{command:?}").replace('"', "");
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = spawn(command).unwrap_or_else(|error| panic!("cannot run {command_line}: {error}"));
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_vec();
    let pid = Pid::from_raw(child.id() as i32).unwrap();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let writer = std::thread::spawn(move || io::Write::write_all(&mut stdin, &input));
        let output = child.wait_with_output();
        let _ = writer.join();
        let _ = sender.send(output);
    });
    let start = Instant::now();
    let output: Output = match receiver.recv_timeout(timeout) {
        Ok(output) => output.unwrap(),
        Err(_) => {
            let _ = kill_process(pid, Signal::KILL);
            let output = receiver.recv().unwrap().unwrap();
            panic!(
                "`{command_line}` timed out after {:?}\n--- stdout\n{}\n--- stderr\n{}",
                start.elapsed(),
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr)
            );
        }
    };
    CommandOutput {
        command_line,
        status: output.status,
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
