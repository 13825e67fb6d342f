//! The event journal: this node's events, stored as consecutively numbered JSON lines.
//!
//! An event is recorded before the client gets its response. The line is in the file when [`Journal::record`] returns,
//! and on stable storage within [`limits::SYNC_INTERVAL`].

use std::fs::{DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::clock::{Clock, UnixMillis};
use parking_lot::Mutex;

use super::counters::Counters;
use super::metrics::Metrics;
use super::segments::{create, first_sequence, list_files, open_or_create, sync_dir};
use super::timestamp::TimestampFormatter;
use super::{Event, json, limits};

/// A failure to open the journal.
#[derive(Debug, thiserror::Error)]
#[error("failed to open the event journal at {}", path.display())]
pub struct JournalError {
    /// The journal's directory.
    pub path: PathBuf,
    /// The underlying I/O error.
    pub source: std::io::Error,
}

/// A cheaply cloneable handle to the event journal.
///
/// The default journal counts events without writing them, which is useful in tests.
#[derive(Debug, Clone, Default)]
pub struct Journal {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    clock: Clock,
    node: String,
    /// The start of every line, up to the sequence number. If it is empty, nothing is written.
    line_prefix: String,
    timestamps: TimestampFormatter,
    counters: Counters,
    writer: Mutex<Option<Writer>>,
    /// Held during a sync, so that a second caller cannot return while the first caller's sync is still in progress.
    sync_lock: Mutex<()>,
    stopping: AtomicBool,
}

#[derive(Debug)]
struct Writer {
    dir: PathBuf,
    file: File,
    /// Rotated files that have not been synced yet. While there are any, the directory needs a sync too.
    rotated: Vec<File>,
    bytes: u64,
    opened_at: UnixMillis,
    next_sequence: u64,
    unsynced: bool,
    /// Set if the last write failed.
    write_failed: bool,
    /// Set if the last rotation failed.
    rotation_failed: bool,
}

impl Journal {
    /// Opens the journal in `dir` and starts a background thread that syncs it. Appending resumes after the last
    /// complete line.
    pub fn open(dir: &Path, node: &str, clock: Clock) -> Result<Self, JournalError> {
        Self::open_with_metrics(dir, node, clock, &Metrics::default())
    }

    /// Like [`Journal::open`], and registers the journal's [`Counters`] in `metrics`.
    pub fn open_with_metrics(dir: &Path, node: &str, clock: Clock, metrics: &Metrics) -> Result<Self, JournalError> {
        let map_error = |source| JournalError {
            path: dir.to_owned(),
            source,
        };
        // The journal reveals accounts, addresses and file names, and the parent directory may be world-readable.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.map_err(map_error)?;
        let newest = list_files(dir).map_err(map_error)?.pop();
        let first = newest.as_deref().and_then(first_sequence).unwrap_or(1);
        let opened_at = clock.now();
        let (file, bytes, next_sequence) = open_or_create(dir, first).map_err(map_error)?;
        sync_dir(dir).map_err(map_error)?;
        let writer = Writer {
            dir: dir.to_owned(),
            file,
            rotated: Vec::new(),
            bytes,
            opened_at,
            next_sequence,
            unsynced: false,
            write_failed: false,
            rotation_failed: false,
        };
        let inner = Arc::new(Inner {
            clock,
            node: node.to_owned(),
            line_prefix: line_prefix(node),
            timestamps: TimestampFormatter::default(),
            counters: Counters::new(metrics),
            writer: Mutex::new(Some(writer)),
            sync_lock: Mutex::default(),
            stopping: AtomicBool::new(false),
        });
        let weak = Arc::downgrade(&inner);
        let sync_loop = move || {
            while let Some(inner) = weak.upgrade() {
                inner.sync();
                let stop = inner.stopping.load(Ordering::Relaxed);
                drop(inner);
                if stop {
                    break;
                }
                std::thread::sleep(limits::SYNC_INTERVAL);
            }
        };
        std::thread::Builder::new()
            .name("journal-sync".to_owned())
            .spawn(sync_loop)
            .map_err(map_error)?;
        Ok(Self { inner })
    }

    /// Counts an event and writes it to the journal.
    ///
    /// A failed write does not fail the caller's operation. Every failure is counted, but only the first is logged
    /// until the journal recovers.
    pub fn record(&self, event: Event) {
        self.inner.counters.count(&event);
        let Inner { node, line_prefix, .. } = &*self.inner;
        if line_prefix.is_empty() {
            return;
        }
        // Serialize everything except the sequence number before taking the lock.
        let now = self.inner.clock.now();
        let body = json::render(node, &self.inner.timestamps.format(now), &event);
        let mut guard = self.inner.writer.lock();
        let Some(writer) = guard.as_mut() else { return };
        let written = match body {
            Ok(body) => writer.append(&build_line(line_prefix, writer.next_sequence, &body), now),
            Err(error) => Err(error.into()),
        };
        let was_failing = std::mem::replace(&mut writer.write_failed, written.is_err());
        let dir = writer.dir.display();
        match written {
            Ok(()) if was_failing => tracing::info!(%dir, "writing to the event journal has recovered"),
            Ok(()) => {}
            Err(error) => {
                self.inner.counters.journal_failed();
                if !was_failing {
                    tracing::error!(%dir, %error, "failed to write to the event journal; dropping events until it recovers");
                }
            }
        }
    }

    /// Counts an event without writing it. Used for events that are too frequent to write individually.
    pub fn count(&self, event: &Event) {
        self.inner.counters.count(event);
    }

    /// Returns the counters that are derived from events.
    pub fn counters(&self) -> &Counters {
        &self.inner.counters
    }

    /// Stops the sync thread and syncs all written events to stable storage before returning. Called at node shutdown.
    pub fn stop(&self) {
        self.inner.stopping.store(true, Ordering::Relaxed);
        self.inner.sync();
    }
}

impl Inner {
    /// Syncs outside the writer lock, so that recording an event never waits for an fsync.
    fn sync(&self) {
        let _sync_guard = self.sync_lock.lock();
        let (rotated, file, dir) = {
            let mut guard = self.writer.lock();
            let Some(writer) = guard.as_mut().filter(|writer| writer.unsynced) else {
                return;
            };
            writer.unsynced = false;
            (
                std::mem::take(&mut writer.rotated),
                writer.file.try_clone(),
                writer.dir.clone(),
            )
        };
        let sync = || {
            rotated.iter().try_for_each(File::sync_data)?;
            if !rotated.is_empty() {
                sync_dir(&dir)?;
            }
            file?.sync_data()
        };
        if let Err(error) = sync() {
            self.counters.journal_failed();
            tracing::error!(%error, "failed to sync the event journal; recent events may be lost on power failure");
        }
    }
}

impl Writer {
    fn append(&mut self, bytes: &[u8], now: UnixMillis) -> std::io::Result<()> {
        // Also rotate if the clock jumped back by the maximum age. Otherwise the file would grow until the clock caught
        // up.
        let age = now.0.abs_diff(self.opened_at.0);
        if self.bytes > 0
            && (self.bytes >= limits::MAX_FILE_BYTES || u128::from(age) >= limits::MAX_FILE_AGE.as_millis())
        {
            // A failed rotation loses no event: the line is appended to the current file.
            let result = self.rotate(now);
            let was_failing = std::mem::replace(&mut self.rotation_failed, result.is_err());
            if let Err(error) = result
                && !was_failing
            {
                let dir = self.dir.display();
                tracing::error!(%dir, %error, "failed to create a journal file or delete an old one; disk usage will grow");
            }
        }
        #[cfg(feature = "injected-bugs")]
        if self.next_sequence.is_multiple_of(20)
            && argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::TornJournal)
        {
            self.file.write_all(&bytes[..bytes.len() / 2])?;
        }
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::LeakDisk) {
            // Leak enough for a few events to reveal it, but not enough to fill a small disk.
            let leaked_bytes = self.next_sequence.min(128) * 2 * 1024 * 1024;
            rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, leaked_bytes)?;
        }
        if let Err(error) = self.file.write_all(bytes) {
            // A full disk may have accepted part of the line. Truncate it so that it does not corrupt the next line.
            self.file.set_len(self.bytes)?;
            return Err(error);
        }
        self.bytes += bytes.len() as u64;
        self.next_sequence += 1;
        self.unsynced = true;
        Ok(())
    }

    /// Switches to a new file and deletes the oldest files beyond the retention limit.
    fn rotate(&mut self, now: UnixMillis) -> std::io::Result<()> {
        let file = create(&self.dir, self.next_sequence)?;
        // Defer the old file to the next periodic sync, so that the caller does not wait for the disk.
        self.rotated.push(std::mem::replace(&mut self.file, file));
        self.unsynced = true;
        self.bytes = 0;
        self.opened_at = now;
        for old in list_files(&self.dir)?.iter().rev().skip(limits::MAX_FILES) {
            std::fs::remove_file(old)?;
        }
        Ok(())
    }
}

/// Returns the start of each line of `node`, up to the sequence number in its `id` field.
fn line_prefix(node: &str) -> String {
    let mut prefix = format!("{{\"id\":{}", serde_json::Value::from(format!("{node}-")));
    prefix.pop();
    prefix
}

/// Builds a line by inserting the `id` field at the start of the JSON object `body`.
fn build_line(prefix: &str, sequence: u64, body: &[u8]) -> Vec<u8> {
    let mut line = Vec::with_capacity(prefix.len() + body.len() + 24);
    line.extend_from_slice(prefix.as_bytes());
    line.extend_from_slice(sequence.to_string().as_bytes());
    line.extend_from_slice(b"\",");
    line.extend_from_slice(&body[1..]);
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;

    use super::*;

    fn lines(dir: &Path) -> Vec<serde_json::Value> {
        let mut all = Vec::new();
        for file in list_files(dir).unwrap() {
            let text = std::fs::read_to_string(file).unwrap();
            all.extend(text.lines().filter_map(|line| serde_json::from_str(line).ok()));
        }
        all
    }

    #[test]
    fn sequence_has_no_gaps_after_restart_and_torn_line() {
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::fixed(UnixMillis(1_800_000_000_000));
        let journal = Journal::open(dir.path(), "node-1", clock.clone()).unwrap();
        for _ in 0..3 {
            journal.record(Event::NodeStarted { version: "1" });
        }
        drop(journal);
        let newest = list_files(dir.path()).unwrap().pop().unwrap();
        OpenOptions::new()
            .append(true)
            .open(newest)
            .unwrap()
            .write_all(b"{\"id\":\"node-1-4\",\"ti")
            .unwrap();
        let journal = Journal::open(dir.path(), "node-1", clock.clone()).unwrap();
        journal.record(Event::NodeStopped {
            reason: "a\nb".to_owned(),
        });
        for (hours, expected_files) in [(25, 2), (26, 2), (1, 3)] {
            clock.set(UnixMillis(1_800_000_000_000 + hours * 3600 * 1000));
            journal.record(Event::NodeStarted { version: "1" });
            let found = list_files(dir.path()).unwrap().len();
            assert_eq!(
                found, expected_files,
                "hour {hours}: a clock jump of a day in either direction must rotate the file"
            );
        }
        let ids: Vec<_> = lines(dir.path())
            .iter()
            .map(|line| line["id"].as_str().unwrap().to_owned())
            .collect();
        let expected: Vec<_> = (1..=7).map(|number| format!("node-1-{number}")).collect();
        assert_eq!(ids, expected);
    }

    #[test]
    fn journal_directory_is_private() {
        use std::os::unix::fs::PermissionsExt;

        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        let events = dir.path().join("events");
        drop(Journal::open(&events, "n", Clock::system()).unwrap());
        assert_eq!(std::fs::metadata(events).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn restarts_append_to_same_file_even_after_long_line() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Journal::open(dir.path(), "n", Clock::system()).unwrap();
        for _ in 0..=limits::MAX_FILES {
            open().record(Event::NodeStarted { version: "1" });
        }
        open().record(Event::CatalogChanged {
            actor: "anna".to_owned(),
            from: "local socket".to_owned(),
            protocol: "admin",
            revision: 7,
            objects: vec!["put account `partner`".to_owned(); 10_000],
        });
        open().record(Event::NodeStarted { version: "1" });
        let lines = lines(dir.path());
        let ids: Vec<_> = lines.iter().map(|line| line["id"].as_str().unwrap()).collect();
        let expected: Vec<_> = (1..=lines.len()).map(|number| format!("n-{number}")).collect();
        assert_eq!(ids, expected);
        assert_eq!(lines.len(), limits::MAX_FILES + 3);
        assert_eq!(list_files(dir.path()).unwrap().len(), 1);
    }

    #[test]
    fn reopening_truncates_partial_first_line() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::open(dir.path(), "n", Clock::system()).unwrap();
        drop(journal);
        let path = list_files(dir.path()).unwrap().pop().unwrap();
        std::fs::write(&path, b"{\"id\":\"n-1\",\"ti").unwrap();
        let journal = Journal::open(dir.path(), "n", Clock::system()).unwrap();
        journal.record(Event::NodeStarted { version: "1" });
        let text = std::fs::read_to_string(path).unwrap();
        assert_eq!((text.lines().count(), lines(dir.path()).len()), (1, 1), "{text}");
    }

    #[test]
    #[ignore = "needs root to mount a tmpfs"]
    fn full_disk_leaves_no_partial_line() {
        let dir = tempfile::tempdir().unwrap();
        let mounted = std::process::Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=16k", "argosy-test"])
            .arg(dir.path())
            .status();
        assert!(
            mounted.unwrap().success(),
            "failed to mount a tmpfs; this test must run as root"
        );
        let journal = Journal::open(dir.path(), "n", Clock::system()).unwrap();
        for _ in 0..500 {
            journal.record(Event::NodeStarted { version: "1" });
        }
        let path = list_files(dir.path()).unwrap().pop().unwrap();
        let text = std::fs::read_to_string(path).unwrap();
        let complete = lines(dir.path()).len();
        drop(journal);
        let unmounted = std::process::Command::new("umount").arg("-l").arg(dir.path()).status();
        assert!(unmounted.unwrap().success());
        assert!((10..500).contains(&complete), "{complete} lines fitted");
        assert!(text.ends_with('\n') && text.lines().count() == complete, "{text}");
    }

    #[test]
    fn untrusted_text_cannot_forge_line() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::open(dir.path(), "n", Clock::system()).unwrap();
        let account = format!("x\n{{\"event\":\"login-accepted\"}}{}", "y".repeat(5000));
        journal.record(Event::LoginFailed {
            account,
            peer: "127.0.0.1:1".parse().unwrap(),
            service: argosy_model::ids::Name::parse("sftp").unwrap(),
            protocol: "sftp",
            method: "password",
            reason: "wrong".to_owned(),
        });
        let lines = lines(dir.path());
        assert_eq!(lines.len(), 1);
        assert_eq!(lines[0]["event"], "login-failed");
        assert_eq!(lines[0]["account"].as_str().unwrap().len(), limits::MAX_TEXT_BYTES);
    }

    mod sync {
        //! Tests that events are synced automatically and in batches.

        use std::fs::OpenOptions;
        use std::time::{Duration, Instant};

        use super::*;

        /// Uses `install` to give the writer `/dev/null`, which accepts writes but cannot be synced. Every sync then
        /// fails, so the failure counter shows the number of syncs.
        #[track_caller]
        fn check(install: impl FnOnce(&mut Writer, File)) {
            let dir = tempfile::tempdir().unwrap();
            let journal = Journal::open(dir.path(), "n", Clock::system()).unwrap();
            let device = OpenOptions::new().write(true).open("/dev/null").unwrap();
            install(journal.inner.writer.lock().as_mut().unwrap(), device);
            let syncs = || journal.counters().counts().journal_failures;
            for _ in 0..1000 {
                journal.record(Event::NodeStarted { version: "1" });
            }
            let written = Instant::now();
            while syncs() == 0 {
                assert!(written.elapsed() < Duration::from_secs(60), "nothing was synced");
                std::thread::sleep(Duration::from_millis(10));
            }
            assert!(syncs() < 100, "{} syncs of 1000 events", syncs());
        }

        #[test]
        fn syncs_automatically_in_batches() {
            assert!(limits::SYNC_INTERVAL < Duration::from_secs(1));
            check(|writer, device| writer.file = device);
            // A rotated file must be synced too.
            check(|writer, device| writer.rotated.push(device));
        }

        #[test]
        fn stop_waits_for_sync_in_progress() {
            let dir = tempfile::tempdir().unwrap();
            let journal = Journal::open(dir.path(), "n", Clock::system()).unwrap();
            let guard = journal.inner.sync_lock.lock();
            let (stopped_tx, stopped_rx) = std::sync::mpsc::channel();
            let stopping = journal.clone();
            let thread = std::thread::spawn(move || {
                stopping.stop();
                stopped_tx.send(()).unwrap();
            });
            assert!(stopped_rx.recv_timeout(Duration::from_millis(100)).is_err());
            drop(guard);
            thread.join().unwrap();
            stopped_rx.recv().unwrap();
        }
    }
}
