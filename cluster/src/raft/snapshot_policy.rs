//! Decides when the next snapshot is due.
//!
//! A large state is written less often than a small one. Otherwise, a busy node would spend most of its time rewriting
//! unchanged rows. openraft requests a snapshot after a fixed number of entries, and `machine` decides whether the
//! state can be written at all.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::{
    MAX_ENTRIES_SINCE_SNAPSHOT, MAX_LOG_BYTES_SINCE_SNAPSHOT, SNAPSHOT_RETRY_ENTRIES, SNAPSHOT_ROWS_PER_ENTRY,
};

/// Tracks log growth since the last snapshot. Shared between the state machine and the snapshot builder.
#[derive(Debug, Default)]
pub(super) struct SnapshotSchedule {
    /// Log index of the last snapshot since startup. 0 means that the next one is due immediately.
    last_index: AtomicU64,
    /// Total size in bytes of the entries since the last snapshot was started.
    bytes: AtomicU64,
    /// Log index from which a failed snapshot may be retried.
    retry_index: AtomicU64,
}

impl SnapshotSchedule {
    /// Records a log entry of `bytes` bytes.
    pub(super) fn record_entry(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns `true` if a state with `rows` rows is due for a snapshot at `revision`.
    pub(super) fn is_due(&self, revision: u64, rows: usize) -> bool {
        let last_index = self.last_index.load(Ordering::Relaxed);
        let min_entries = (rows as u64 / SNAPSHOT_ROWS_PER_ENTRY).min(MAX_ENTRIES_SINCE_SNAPSHOT);
        // The size of the log at startup is unknown, so the first snapshot is always due.
        last_index == 0
            || revision.saturating_sub(last_index) >= min_entries
            || self.bytes.load(Ordering::Relaxed) >= MAX_LOG_BYTES_SINCE_SNAPSHOT
    }

    /// Makes the next snapshot due immediately.
    pub(super) fn force_next(&self) {
        self.last_index.store(0, Ordering::Relaxed);
    }

    /// Returns `true` if the last attempt failed and it is too early to retry at `revision`.
    pub(super) fn is_backing_off(&self, revision: u64) -> bool {
        revision < self.retry_index.load(Ordering::Relaxed)
    }

    /// Records that a snapshot of the current state was started.
    pub(super) fn record_start(&self) {
        self.bytes.store(0, Ordering::Relaxed);
    }

    /// Records that a snapshot at `revision` was written or installed.
    pub(super) fn record_success(&self, revision: u64) {
        self.last_index.store(revision, Ordering::Relaxed);
    }

    /// Records that the snapshot at `revision` could not be written.
    pub(super) fn record_failure(&self, revision: u64) {
        self.last_index.store(0, Ordering::Relaxed);
        self.retry_index
            .store(revision + SNAPSHOT_RETRY_ENTRIES, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 100_000;

    fn after_snapshot_at(revision: u64) -> SnapshotSchedule {
        let schedule = SnapshotSchedule::default();
        schedule.record_start();
        schedule.record_success(revision);
        schedule
    }

    #[test]
    fn first_snapshot_is_due_immediately() {
        assert!(SnapshotSchedule::default().is_due(1, LARGE));
    }

    #[test]
    fn interval_grows_with_state_size_up_to_limit() {
        let min_entries = LARGE as u64 / SNAPSHOT_ROWS_PER_ENTRY;
        let cases = [
            (10, 10 * SNAPSHOT_ROWS_PER_ENTRY as usize, true),
            (min_entries - 1, LARGE, false),
            (min_entries, LARGE, true),
            (MAX_ENTRIES_SINCE_SNAPSHOT - 1, LARGE * 100, false),
            (MAX_ENTRIES_SINCE_SNAPSHOT, LARGE * 100, true),
        ];
        for (entries, rows, due) in cases {
            assert_eq!(
                after_snapshot_at(7).is_due(7 + entries, rows),
                due,
                "{entries} entries, {rows} rows"
            );
        }
    }

    #[test]
    fn large_log_makes_snapshot_due() {
        let schedule = after_snapshot_at(7);
        schedule.record_entry(MAX_LOG_BYTES_SINCE_SNAPSHOT as usize);
        assert!(schedule.is_due(8, LARGE));
        schedule.record_start();
        assert!(!schedule.is_due(8, LARGE));
    }

    #[test]
    fn failed_snapshot_is_retried_after_backoff() {
        let schedule = after_snapshot_at(7);
        schedule.record_failure(100);
        assert!(schedule.is_backing_off(100 + SNAPSHOT_RETRY_ENTRIES - 1));
        assert!(!schedule.is_backing_off(100 + SNAPSHOT_RETRY_ENTRIES));
        assert!(schedule.is_due(100 + SNAPSHOT_RETRY_ENTRIES, LARGE));
    }
}
