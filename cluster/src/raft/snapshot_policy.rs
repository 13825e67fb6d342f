//! When the next snapshot is due. A large state is written less often than a small one: else most of the work of a busy
//! node would be to write again what has not changed.
//!
//! Consensus asks every so many entries; whether the state can be written at all is left to `machine`.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::{SNAPSHOT_AGAIN_AFTER, SNAPSHOT_ENTRIES_MAX, SNAPSHOT_LOG_BYTES_MAX, SNAPSHOT_ROWS_PER_ENTRY};

/// What came from the log since the last snapshot, shared with whoever writes one.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The log index of the last one since the start; 0: the next is due at once.
    last: AtomicU64,
    /// Bytes of the entries since it was begun.
    bytes: AtomicU64,
    /// After one that could not be written: the index from which on the next is tried.
    again: AtomicU64,
}

impl Pace {
    /// An entry of so many bytes came.
    pub(super) fn came(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Whether a state of so many rows is to be written at this index.
    pub(super) fn is_due(&self, revision: u64, rows: usize) -> bool {
        let last = self.last.load(Ordering::Relaxed);
        let enough = (rows as u64 / SNAPSHOT_ROWS_PER_ENTRY).min(SNAPSHOT_ENTRIES_MAX);
        // How much the log holds at the start is not known.
        last == 0
            || revision.saturating_sub(last) >= enough
            || self.bytes.load(Ordering::Relaxed) >= SNAPSHOT_LOG_BYTES_MAX
    }

    /// The next one is due at once.
    #[cfg(any(test, feature = "sim"))]
    pub(super) fn hurry(&self) {
        self.last.store(0, Ordering::Relaxed);
    }

    /// Whether the last attempt has failed a moment ago.
    pub(super) fn has_failed(&self, revision: u64) -> bool {
        revision < self.again.load(Ordering::Relaxed)
    }

    /// The state is being written as it is now.
    pub(super) fn begun(&self) {
        self.bytes.store(0, Ordering::Relaxed);
    }

    /// The state at `revision` was written, or came from elsewhere as a snapshot.
    pub(super) fn written(&self, revision: u64) {
        self.last.store(revision, Ordering::Relaxed);
    }

    /// It could not be written.
    pub(super) fn failed(&self, revision: u64) {
        self.last.store(0, Ordering::Relaxed);
        self.again.store(revision + SNAPSHOT_AGAIN_AFTER, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 100_000;

    fn after(revision: u64) -> Pace {
        let pace = Pace::default();
        pace.begun();
        pace.written(revision);
        pace
    }

    #[test]
    fn the_first_after_a_start_is_due_at_once() {
        assert!(Pace::default().is_due(1, LARGE));
    }

    #[test]
    fn a_large_state_waits_for_more_entries_than_a_small_one_but_not_for_ever() {
        let enough = LARGE as u64 / SNAPSHOT_ROWS_PER_ENTRY;
        let table = [
            (10, 10 * SNAPSHOT_ROWS_PER_ENTRY as usize, true),
            (enough - 1, LARGE, false),
            (enough, LARGE, true),
            (SNAPSHOT_ENTRIES_MAX - 1, LARGE * 100, false),
            (SNAPSHOT_ENTRIES_MAX, LARGE * 100, true),
        ];
        for (entries, rows, due) in table {
            assert_eq!(
                after(7).is_due(7 + entries, rows),
                due,
                "{entries} entries, {rows} rows"
            );
        }
    }

    #[test]
    fn much_in_the_log_does_not_wait() {
        let pace = after(7);
        pace.came(SNAPSHOT_LOG_BYTES_MAX as usize);
        assert!(pace.is_due(8, LARGE));
        pace.begun();
        assert!(!pace.is_due(8, LARGE));
    }

    #[test]
    fn one_that_failed_is_tried_again_after_a_while() {
        let pace = after(7);
        pace.failed(100);
        assert!(pace.has_failed(100 + SNAPSHOT_AGAIN_AFTER - 1));
        assert!(!pace.has_failed(100 + SNAPSHOT_AGAIN_AFTER));
        assert!(pace.is_due(100 + SNAPSHOT_AGAIN_AFTER, LARGE));
    }
}
