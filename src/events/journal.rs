//! The journal: this node's events as JSON lines in files, numbered without a gap, written before the reply.
//!
//! A line is in the file when [`Journal::record`] returns, and on stable storage within
//! [`limits::SYNC_EVERY`]. Who reads it, and copies between nodes, are left to others.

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
use super::segments::{begin, create, files, first_number, sync_folder};
use super::timestamp::Stamp;
use super::{Event, json, limits};

/// Why the journal could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot open the event journal at {}", path.display())]
pub struct JournalError {
    /// On which path.
    pub path: PathBuf,
    /// Why.
    pub source: std::io::Error,
}

/// Where events go; cheap to clone. The default one writes nowhere but counts (for tests of other rooms).
#[derive(Debug, Clone, Default)]
pub struct Journal {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    clock: Clock,
    node: String,
    /// How each line begins, up to its number; empty: nothing is written.
    head: String,
    stamp: Stamp,
    tally: Counters,
    open: Mutex<Option<Open>>,
    /// Held during a sync, so that nobody takes for synced what another one has only begun with.
    syncing: Mutex<()>,
    stopping: AtomicBool,
}

#[derive(Debug)]
struct Open {
    folder: PathBuf,
    file: File,
    /// Full ones that are not synced yet, nor is the folder since they were.
    full: Vec<File>,
    bytes: u64,
    begun: UnixMillis,
    next: u64,
    unsynced: bool,
    /// The last event could not be written.
    failing: bool,
    /// The last turn to another file failed.
    stuck: bool,
}

impl Journal {
    /// Opens the journal in `folder`, going on after the last whole line; begins a thread that syncs.
    pub fn open(folder: &Path, node: &str, clock: Clock) -> Result<Self, JournalError> {
        Self::open_with_metrics(folder, node, clock, &Metrics::default())
    }

    /// Like [`Journal::open`], and registers the journal's [`Counters`] in `metrics`.
    pub fn open_with_metrics(folder: &Path, node: &str, clock: Clock, metrics: &Metrics) -> Result<Self, JournalError> {
        let fail = |source| JournalError {
            path: folder.to_owned(),
            source,
        };
        // Who moves which files from where is nobody else's business, and the folder above may be open to all.
        let made = DirBuilder::new().recursive(true).mode(0o700).create(folder);
        made.map_err(fail)?;
        let newest = files(folder).map_err(fail)?.pop();
        let first = newest.as_deref().and_then(first_number).unwrap_or(1);
        let begun = clock.now();
        let (file, bytes, next) = begin(folder, first).map_err(fail)?;
        sync_folder(folder).map_err(fail)?;
        let open = Open {
            folder: folder.to_owned(),
            file,
            full: Vec::new(),
            bytes,
            begun,
            next,
            unsynced: false,
            failing: false,
            stuck: false,
        };
        let inner = Arc::new(Inner {
            clock,
            node: node.to_owned(),
            head: head(node),
            stamp: Stamp::default(),
            tally: Counters::new(metrics),
            open: Mutex::new(Some(open)),
            syncing: Mutex::default(),
            stopping: AtomicBool::new(false),
        });
        let weak = Arc::downgrade(&inner);
        let syncer = move || {
            while let Some(inner) = weak.upgrade() {
                inner.sync();
                let stop = inner.stopping.load(Ordering::Relaxed);
                drop(inner);
                if stop {
                    break;
                }
                std::thread::sleep(limits::SYNC_EVERY);
            }
        };
        std::thread::Builder::new()
            .name("journal-sync".to_owned())
            .spawn(syncer)
            .map_err(fail)?;
        Ok(Self { inner })
    }

    /// Writes one event. A journal that cannot be written is counted, and logged once until it can be again; the
    /// operation goes on.
    pub fn record(&self, event: Event) {
        self.inner.tally.count(&event);
        let Inner { node, head, .. } = &*self.inner;
        if head.is_empty() {
            return;
        }
        // All but the number is made before anybody has to wait for it.
        let now = self.inner.clock.now();
        let rest = json::render(node, &self.inner.stamp.of(now), &event);
        let mut guard = self.inner.open.lock();
        let Some(open) = guard.as_mut() else { return };
        let written = match rest {
            Ok(rest) => open.append(&whole(head, open.next, &rest), now),
            Err(error) => Err(error.into()),
        };
        let was_failing = std::mem::replace(&mut open.failing, written.is_err());
        let folder = open.folder.display();
        match written {
            Ok(()) if was_failing => tracing::info!(%folder, "events are written to the journal again"),
            Ok(()) => {}
            Err(error) => {
                self.inner.tally.journal_failed();
                if !was_failing {
                    tracing::error!(%folder, %error, "events cannot be written to the journal, this one and until told");
                }
            }
        }
    }

    /// Counts an event of which there are too many to write each one.
    pub fn count(&self, event: &Event) {
        self.inner.tally.count(event);
    }

    /// Everything that was counted.
    pub fn tally(&self) -> &Counters {
        &self.inner.tally
    }

    /// Ends the syncing thread; what was written is on stable storage when this returns. For the end of a node.
    pub fn stop(&self) {
        self.inner.stopping.store(true, Ordering::Relaxed);
        self.inner.sync();
    }
}

impl Inner {
    /// Syncs outside the lock, so that nobody waits for the disk to write an event.
    fn sync(&self) {
        let _syncing = self.syncing.lock();
        let (full, file, folder) = {
            let mut guard = self.open.lock();
            let Some(open) = guard.as_mut().filter(|open| open.unsynced) else {
                return;
            };
            open.unsynced = false;
            (
                std::mem::take(&mut open.full),
                open.file.try_clone(),
                open.folder.clone(),
            )
        };
        let sync = || {
            full.iter().try_for_each(File::sync_data)?;
            if !full.is_empty() {
                sync_folder(&folder)?;
            }
            file?.sync_data()
        };
        if let Err(error) = sync() {
            self.tally.journal_failed();
            tracing::error!(%error, "the event journal could not be synced: a power cut may lose recent events");
        }
    }
}

impl Open {
    fn append(&mut self, bytes: &[u8], now: UnixMillis) -> std::io::Result<()> {
        // A clock that was set back by so much ends a file too: else it would grow until that moment comes again.
        let age = now.0.abs_diff(self.begun.0);
        if self.bytes > 0
            && (self.bytes >= limits::FILE_BYTES_MAX || u128::from(age) >= limits::FILE_AGE_MAX.as_millis())
        {
            // That costs no event: it is written where the ones before it are.
            let turned = self.turn(now);
            let was_stuck = std::mem::replace(&mut self.stuck, turned.is_err());
            if let Err(error) = turned
                && !was_stuck
            {
                let folder = self.folder.display();
                tracing::error!(%folder, %error, "the journal cannot begin a file or remove an old one, and takes more room");
            }
        }
        #[cfg(feature = "injected-bugs")]
        if self.next.is_multiple_of(20)
            && argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::TornJournal)
        {
            self.file.write_all(&bytes[..bytes.len() / 2])?;
        }
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::LeakDisk) {
            // So much that few events show it, and no more than a small disk bears.
            let taken = self.next.min(128) * 2 * 1024 * 1024;
            rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, taken)?;
        }
        if let Err(error) = self.file.write_all(bytes) {
            // A full disk takes a part of a line: the next one must not stand behind it.
            self.file.set_len(self.bytes)?;
            return Err(error);
        }
        self.bytes += bytes.len() as u64;
        self.next += 1;
        self.unsynced = true;
        Ok(())
    }

    /// Goes on in a new file, and removes the oldest ones.
    fn turn(&mut self, now: UnixMillis) -> std::io::Result<()> {
        let file = create(&self.folder, self.next)?;
        // Synced with the next: nobody who tells of an event waits for the disk.
        self.full.push(std::mem::replace(&mut self.file, file));
        self.unsynced = true;
        self.bytes = 0;
        self.begun = now;
        for old in files(&self.folder)?.iter().rev().skip(limits::FILES_MAX) {
            std::fs::remove_file(old)?;
        }
        Ok(())
    }
}

/// How a line of `node` begins.
fn head(node: &str) -> String {
    let mut head = format!("{{\"id\":{}", serde_json::Value::from(format!("{node}-")));
    head.pop();
    head
}

/// A line: its number put before the rest of its object.
fn whole(head: &str, number: u64, rest: &[u8]) -> Vec<u8> {
    let mut line = Vec::with_capacity(head.len() + rest.len() + 24);
    line.extend_from_slice(head.as_bytes());
    line.extend_from_slice(number.to_string().as_bytes());
    line.extend_from_slice(b"\",");
    line.extend_from_slice(&rest[1..]);
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;

    use argosy_model::ids::SessionId;

    use super::*;
    use crate::{AdminRequest, EventOutcome};

    fn lines(folder: &Path) -> Vec<serde_json::Value> {
        let mut all = Vec::new();
        for file in files(folder).unwrap() {
            let text = std::fs::read_to_string(file).unwrap();
            all.extend(text.lines().filter_map(|line| serde_json::from_str(line).ok()));
        }
        all
    }

    #[test]
    fn events_are_numbered_without_a_gap_over_a_restart_and_a_cut_line() {
        let folder = tempfile::tempdir().unwrap();
        let clock = Clock::fixed(UnixMillis(1_800_000_000_000));
        let journal = Journal::open(folder.path(), "node-1", clock.clone()).unwrap();
        for _ in 0..3 {
            journal.record(Event::NodeStarted { version: "1" });
        }
        drop(journal);
        let newest = files(folder.path()).unwrap().pop().unwrap();
        OpenOptions::new()
            .append(true)
            .open(newest)
            .unwrap()
            .write_all(b"{\"id\":\"node-1-4\",\"ti")
            .unwrap();
        let journal = Journal::open(folder.path(), "node-1", clock.clone()).unwrap();
        journal.record(Event::NodeStopped {
            reason: "a\nb".to_owned(),
        });
        for (hours, files_then) in [(25, 2), (26, 2), (1, 3)] {
            clock.set(UnixMillis(1_800_000_000_000 + hours * 3600 * 1000));
            journal.record(Event::NodeStarted { version: "1" });
            let found = files(folder.path()).unwrap().len();
            assert_eq!(found, files_then, "{hours}: a day begins a file, forwards and back");
        }
        let ids: Vec<_> = lines(folder.path())
            .iter()
            .map(|line| line["id"].as_str().unwrap().to_owned())
            .collect();
        let expected: Vec<_> = (1..=7).map(|number| format!("node-1-{number}")).collect();
        assert_eq!(ids, expected);
    }

    #[test]
    fn nobody_else_on_the_machine_can_read_a_journal() {
        use std::os::unix::fs::PermissionsExt;

        let folder = tempfile::tempdir().unwrap();
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        let events = folder.path().join("events");
        drop(Journal::open(&events, "n", Clock::system()).unwrap());
        assert_eq!(std::fs::metadata(events).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn a_node_that_restarts_often_goes_on_in_one_file_whatever_its_last_line_was() {
        let folder = tempfile::tempdir().unwrap();
        let open = || Journal::open(folder.path(), "n", Clock::system()).unwrap();
        for _ in 0..=limits::FILES_MAX {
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
        let lines = lines(folder.path());
        let ids: Vec<_> = lines.iter().map(|line| line["id"].as_str().unwrap()).collect();
        let expected: Vec<_> = (1..=lines.len()).map(|number| format!("n-{number}")).collect();
        assert_eq!(ids, expected);
        assert_eq!(lines.len(), limits::FILES_MAX + 3);
        assert_eq!(files(folder.path()).unwrap().len(), 1);
    }

    #[test]
    fn a_part_of_the_first_line_is_gone_when_its_file_is_begun_again() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
        drop(journal);
        let only = files(folder.path()).unwrap().pop().unwrap();
        std::fs::write(&only, b"{\"id\":\"n-1\",\"ti").unwrap();
        let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
        journal.record(Event::NodeStarted { version: "1" });
        let text = std::fs::read_to_string(only).unwrap();
        assert_eq!((text.lines().count(), lines(folder.path()).len()), (1, 1), "{text}");
    }

    #[test]
    #[ignore = "needs root to mount a tmpfs"]
    fn a_full_disk_leaves_no_part_of_a_line() {
        let folder = tempfile::tempdir().unwrap();
        let mounted = std::process::Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=16k", "argosy-test"])
            .arg(folder.path())
            .status();
        assert!(
            mounted.unwrap().success(),
            "this test mounts a tmpfs and so runs as root"
        );
        let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
        for _ in 0..500 {
            journal.record(Event::NodeStarted { version: "1" });
        }
        let only = files(folder.path()).unwrap().pop().unwrap();
        let text = std::fs::read_to_string(only).unwrap();
        let whole = lines(folder.path()).len();
        drop(journal);
        let unmounted = std::process::Command::new("umount")
            .arg("-l")
            .arg(folder.path())
            .status();
        assert!(unmounted.unwrap().success());
        assert!((10..500).contains(&whole), "{whole} lines fitted");
        assert!(text.ends_with('\n') && text.lines().count() == whole, "{text}");
    }

    #[test]
    fn what_was_asked_outside_the_catalog_is_written_with_actor_peer_and_outcome() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
        let request = |outcome| AdminRequest {
            actor: "anna".to_owned(),
            from: "192.0.2.7:4000".to_owned(),
            outcome,
        };
        journal.record(Event::JoinTokenIssued {
            valid_seconds: 60,
            request: request(EventOutcome::Success),
        });
        journal.record(Event::NodeRemoved {
            target: "node-2".to_owned(),
            request: request(EventOutcome::Error("no\nquorum".to_owned())),
        });
        journal.record(Event::LeadershipMoved {
            target: "node-2".to_owned(),
            request: request(EventOutcome::Success),
        });
        journal.record(Event::SessionCloseRequested {
            session: SessionId(0xff),
            target: None,
            request: request(EventOutcome::Error("no node has it".to_owned())),
        });
        let lines = lines(folder.path());
        let told: Vec<_> = lines
            .iter()
            .map(|line| (line["number"].as_u64().unwrap(), line["event"].as_str().unwrap()))
            .collect();
        let expected = [
            (42, "join-token-issued"),
            (43, "node-removed"),
            (44, "leadership-moved"),
            (45, "session-close-requested"),
        ];
        assert_eq!(told, expected);
        for line in &lines {
            assert_eq!(
                (&line["actor"], &line["from"]),
                (&"anna".into(), &"192.0.2.7:4000".into())
            );
        }
        assert_eq!(
            (&lines[0]["outcome"], &lines[0]["valid_seconds"]),
            (&"success".into(), &60.into())
        );
        assert_eq!(
            (&lines[1]["outcome"], &lines[1]["reason"]),
            (&"error".into(), &"no\nquorum".into())
        );
        assert_eq!(lines[2]["target"], "node-2");
        assert_eq!(
            (&lines[3]["session"], &lines[3]["target"]),
            (&"000000000000000000000000000000ff".into(), &serde_json::Value::Null)
        );
    }

    #[test]
    fn text_from_outside_cannot_forge_a_line() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
        let account = format!("x\n{{\"event\":\"login-accepted\"}}{}", "y".repeat(5000));
        journal.record(Event::LoginFailed {
            account,
            peer: "127.0.0.1:1".parse().unwrap(),
            service: argosy_model::ids::Name::parse("sftp").unwrap(),
            protocol: "sftp",
            method: "password",
            reason: "wrong".to_owned(),
        });
        let lines = lines(folder.path());
        assert_eq!(lines.len(), 1);
        assert_eq!(lines[0]["event"], "login-failed");
        assert_eq!(lines[0]["account"].as_str().unwrap().len(), limits::TEXT_BYTES_MAX);
    }

    mod sync {
        //! What was written reaches stable storage by itself, and not one event at a time.

        use std::fs::OpenOptions;
        use std::time::{Duration, Instant};

        use super::*;

        /// Puts a device, which takes all that is written and cannot be synced, where `place` says: each sync of it is a failure,
        /// and those are counted.
        #[track_caller]
        fn check(place: impl FnOnce(&mut Open, File)) {
            let folder = tempfile::tempdir().unwrap();
            let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
            let device = OpenOptions::new().write(true).open("/dev/null").unwrap();
            place(journal.inner.open.lock().as_mut().unwrap(), device);
            let syncs = || journal.tally().counts().journal_failures;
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
        fn events_are_synced_in_groups_without_being_asked_for() {
            assert!(limits::SYNC_EVERY < Duration::from_secs(1));
            check(|open, device| open.file = device);
            // A full file is synced after the next was begun.
            check(|open, device| open.full.push(device));
        }

        #[test]
        fn a_stop_waits_for_a_sync_that_is_still_running() {
            let folder = tempfile::tempdir().unwrap();
            let journal = Journal::open(folder.path(), "n", Clock::system()).unwrap();
            let running = journal.inner.syncing.lock();
            let (ended, stopped) = std::sync::mpsc::channel();
            let stopping = journal.clone();
            let thread = std::thread::spawn(move || {
                stopping.stop();
                ended.send(()).unwrap();
            });
            assert!(stopped.recv_timeout(Duration::from_millis(100)).is_err());
            drop(running);
            thread.join().unwrap();
            stopped.recv().unwrap();
        }
    }
}
