//! Clocks of nodes that are set wrong. libfaketime reads from a file how far a node's clock is off, and reads it again
//! each second: a clock jumps under a running process too.
//!
//! Which one jumps when is left to `nemesis`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use crate::live::limits::{CLOCK_SEEN_MAX, PROBE_EVERY};

/// The clocks of all nodes of a run.
pub struct Clocks {
    library: PathBuf,
    folder: PathBuf,
}

impl Clocks {
    /// Clocks that are right; how far each is off is written down in `folder`.
    ///
    /// # Errors
    /// libfaketime is not there: without it every clock would stay right.
    pub fn new(folder: &Path) -> Result<Self, HarnessError> {
        let places = [
            format!("/usr/lib/{}-linux-gnu/faketime", std::env::consts::ARCH),
            "/usr/lib64/faketime".to_owned(),
            "/usr/lib/faketime".to_owned(),
            "/usr/local/lib/faketime".to_owned(),
        ];
        let libraries = places.iter().map(|place| Path::new(place).join("libfaketimeMT.so.1"));
        let found = libraries.into_iter().find(|library| library.exists());
        Ok(Self {
            library: found
                .ok_or_else(|| harness_error!("there is no libfaketimeMT.so.1 in {places:?}: install libfaketime"))?,
            folder: folder.to_owned(),
        })
    }

    fn file(&self, node: &str) -> PathBuf {
        self.folder.join(format!("{node}.clock"))
    }

    /// What stands before the program of a node.
    pub fn round(&self, node: &str) -> [String; 5] {
        [
            "env".to_owned(),
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.file(node).display()),
            "FAKETIME_CACHE_DURATION=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        ]
    }

    /// From now on a node's clock is off by so many seconds.
    ///
    /// # Errors
    /// What the system said.
    pub fn set(&self, node: &str, seconds: i64) -> Result<(), HarnessError> {
        let (file, new) = (self.file(node), self.folder.join(format!("{node}.clock.new")));
        // Never half a number.
        std::fs::write(&new, format!("{seconds:+}\n"))
            .and_then(|()| std::fs::rename(&new, &file))
            .map_err(|error| harness_error!("{}: {error}", file.display()))
    }
}

/// Waits until a node's own journal says that its clock is off by about so many seconds.
///
/// # Errors
/// It does not: what the run would show then says nothing about clocks.
pub fn wait_seen(data: &Path, seconds: i64) -> Result<(), HarnessError> {
    let until = Instant::now() + CLOCK_SEEN_MAX;
    loop {
        let seen = off(data);
        if seen.is_some_and(|seen| (seen - seconds).abs() < 60) {
            return Ok(());
        }
        if Instant::now() > until {
            return Err(harness_error!(
                "the clock of {} was set off by {seconds} s, and its journal is off by {seen:?} s",
                data.display()
            ));
        }
        std::thread::sleep(PROBE_EVERY);
    }
}

/// How many seconds the newest event of a node's journal is ahead of the true time.
fn off(data: &Path) -> Option<i64> {
    let files = std::fs::read_dir(data.join("events")).ok()?.flatten();
    let newest = files.map(|file| file.path()).max()?;
    let text = std::fs::read_to_string(newest).ok()?;
    // The last line may be on its way.
    let mut lines = text.lines().rev();
    let time = lines.find_map(|line| {
        let event: serde_json::Value = serde_json::from_str(line).ok()?;
        event["time"].as_str()?.parse::<jiff::Timestamp>().ok()
    })?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.unwrap_or(Duration::ZERO).as_secs();
    Some(time.as_second() - i64::try_from(now).ok()?)
}
