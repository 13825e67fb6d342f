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
