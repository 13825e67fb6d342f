//! Clock offsets for nodes, using libfaketime. The library rereads a node's offset from a file every second, so the
//! clock of a running process can jump too.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use crate::limits::{CLOCK_OFFSET_TIMEOUT, PROBE_INTERVAL};

/// Maximum difference between an offset that was set and the one that is observed, in seconds.
pub const OFFSET_TOLERANCE: i64 = 10;

/// Fake clocks of all nodes in a run.
pub struct FakeClocks {
    library: PathBuf,
    folder: PathBuf,
}

impl FakeClocks {
    /// Locates libfaketime. The offset files are stored in `folder`.
    ///
    /// # Errors
    /// Fails if libfaketime is not installed, because the offsets would then have no effect.
    pub fn new(folder: &Path) -> Result<Self, HarnessError> {
        let search_dirs = [
            format!("/usr/lib/{}-linux-gnu/faketime", std::env::consts::ARCH),
            "/usr/lib64/faketime".to_owned(),
            "/usr/lib/faketime".to_owned(),
            "/usr/local/lib/faketime".to_owned(),
        ];
        let libraries = search_dirs.iter().map(|dir| Path::new(dir).join("libfaketimeMT.so.1"));
        let found = libraries.into_iter().find(|library| library.exists());
        Ok(Self {
            library: found.ok_or_else(|| {
                harness_error!("libfaketimeMT.so.1 not found in {search_dirs:?}: install libfaketime")
            })?,
            folder: folder.to_owned(),
        })
    }

    fn offset_file(&self, node: &str) -> PathBuf {
        self.folder.join(format!("{node}.clock"))
    }

    /// Returns the command prefix that runs a node with its fake clock.
    pub fn command_prefix(&self, node: &str) -> [String; 5] {
        [
            "env".to_owned(),
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.offset_file(node).display()),
            "FAKETIME_CACHE_DURATION=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        ]
    }

    /// Sets a node's clock offset, in seconds.
    ///
    /// # Errors
    /// Fails if the offset file cannot be written.
    pub fn set_offset(&self, node: &str, seconds: i64) -> Result<(), HarnessError> {
        let file = self.offset_file(node);
        let temp_file = self.folder.join(format!("{node}.clock.new"));
        // Replace the file atomically so that libfaketime never reads a partial number.
        std::fs::write(&temp_file, format!("{seconds:+}\n"))
            .and_then(|()| std::fs::rename(&temp_file, &file))
            .map_err(|error| harness_error!("{}: {error}", file.display()))
    }
}

/// Waits until a node's journal shows a clock offset of about `seconds`.
///
/// # Errors
/// Fails on timeout, in which case the run would prove nothing about clocks.
pub fn wait_for_offset(data: &Path, seconds: i64) -> Result<(), HarnessError> {
    let deadline = Instant::now() + CLOCK_OFFSET_TIMEOUT;
    loop {
        let observed = journal_offset(data);
        if observed.is_some_and(|observed| (observed - seconds).abs() < OFFSET_TOLERANCE) {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(harness_error!(
                "the clock of {} was offset by {seconds} s, but its journal shows an offset of {observed:?} s",
                data.display()
            ));
        }
        std::thread::sleep(PROBE_INTERVAL);
    }
}

/// Returns the number of seconds by which the latest event in a node's journal is ahead of the real time.
fn journal_offset(data: &Path) -> Option<i64> {
    let files = std::fs::read_dir(data.join("events")).ok()?.flatten();
    let newest = files.map(|file| file.path()).max()?;
    let text = std::fs::read_to_string(newest).ok()?;
    // The last line may be incomplete.
    let mut lines = text.lines().rev();
    let time = lines.find_map(|line| {
        let event: serde_json::Value = serde_json::from_str(line).ok()?;
        event["time"].as_str()?.parse::<jiff::Timestamp>().ok()
    })?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.unwrap_or(Duration::ZERO).as_secs();
    Some(time.as_second() - i64::try_from(now).ok()?)
}
