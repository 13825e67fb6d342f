//! What a run reports about its scans and its results. Nothing here decides what happens to a file.

use argosy_api::transfers::RunSummary;
use argosy_model::clock::UnixMillis;
use parking_lot::Mutex;

use crate::select::{Notes, Scan};

/// What a run has done so far.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub files: u64,
    pub bytes: u64,
    failed: u64,
}

/// The state of the scans.
#[derive(Clone, Default)]
pub(super) struct Scans {
    pub is_scanning: bool,
    /// Whether the last scan found no source folder, and no file has arrived since.
    pub is_source_missing: bool,
    /// The files that the last scan found not to be ready.
    pub waiting: Notes,
    pub ignored: Notes,
    pub next_run: Option<UnixMillis>,
    pub last_run: Option<RunSummary>,
    /// When the manual or scheduled run in progress started, and the totals before it.
    current_run: Option<(UnixMillis, Totals)>,
}

#[derive(Default)]
pub(super) struct Status {
    scans: Mutex<Scans>,
    totals: Mutex<Totals>,
}

impl Status {
    pub(super) fn scans(&self) -> Scans {
        self.scans.lock().clone()
    }

    pub(super) fn totals(&self) -> Totals {
        *self.totals.lock()
    }

    pub(super) fn count_completion(&self, bytes: u64) {
        let mut totals = self.totals.lock();
        totals.files += 1;
        totals.bytes += bytes;
    }

    pub(super) fn count_failure(&self) {
        self.totals.lock().failed += 1;
    }

    pub(super) fn set_scanning(&self, is_scanning: bool) {
        self.scans.lock().is_scanning = is_scanning;
    }

    pub(super) fn set_source_missing(&self, is_missing: bool) {
        self.scans.lock().is_source_missing = is_missing;
    }

    pub(super) fn set_next_run(&self, time: Option<UnixMillis>) {
        self.scans.lock().next_run = time;
    }

    /// Takes the notes out of `scan`.
    pub(super) fn set_scan(&self, scan: &mut Scan) {
        let mut scans = self.scans.lock();
        scans.is_source_missing = scan.is_source_missing;
        scans.waiting = std::mem::take(&mut scan.waiting);
        scans.ignored = std::mem::take(&mut scan.ignored);
    }

    pub(super) fn is_in_run(&self) -> bool {
        self.scans.lock().current_run.is_some()
    }

    /// Starts the summary of a run. A request that joins a run in progress only moves its start.
    pub(super) fn begin_run(&self, now: UnixMillis) {
        let totals = self.totals();
        let mut scans = self.scans.lock();
        let before = scans.current_run.map_or(totals, |(_, before)| before);
        scans.current_run = Some((now, before));
    }

    pub(super) fn end_run(&self, finished_at: UnixMillis) -> RunSummary {
        let totals = self.totals();
        let mut scans = self.scans.lock();
        let (started_at, before) = scans.current_run.take().unwrap_or((finished_at, totals));
        let summary = RunSummary {
            started_at,
            finished_at,
            files: totals.files - before.files,
            bytes: totals.bytes - before.bytes,
            failed: totals.failed - before.failed,
        };
        scans.last_run = Some(summary.clone());
        summary
    }

    #[cfg(test)]
    pub(super) fn forget_last_run(&self) {
        self.scans.lock().last_run = None;
    }
}
