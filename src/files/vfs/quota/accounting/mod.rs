//! A node's part of the quota accounting: what it has written since its last report, and what it may still write.
//!
//! This module does no I/O. A worker sends the reports to the cluster, which grants reservations as described in
//! [`argosy_model::catalog::tables::quota_usage`].

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_model::catalog::tables::quota_usage::{
    Amount, FolderUsage, QuotaLabel, RESERVATION_TTL_MILLIS, ScanNeed, UsageReport,
};
use argosy_model::catalog::{StoragePath, View, ViewSource};
use argosy_model::clock::{Clock, UnixMillis};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The most that a node reserves beyond what its uploads need.
const MAX_SPARE: Amount = Amount {
    bytes: 256 << 20,
    files: 1000,
};
/// Time without a write after which a node returns what it has not used.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// How long a write waits for a reservation, including the wait for the first scan.
const MAX_RESERVATION_WAIT: Duration = Duration::from_secs(8);
/// How long a write that does not fit waits for nodes that are active in the folder to report deletions.
const MAX_DELETION_WAIT: Duration = Duration::from_millis(1500);
/// How long writes wait for the first scan of a folder.
const MAX_FIRST_SCAN_WAIT: Duration = Duration::from_secs(4);
/// Interval at which a waiting write looks at the reports of other nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum time between two events about refused writes to one folder.
const EVENT_INTERVAL: Duration = Duration::from_secs(60);

/// The folders that an operation is charged to, each with the writer's quota for it, which may be unlimited.
pub(crate) type Targets = BTreeMap<StoragePath, QuotaLabel>;

/// A write that a quota does not allow.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub folder: StoragePath,
    /// Whether the number of files is the reason, and not their size.
    pub is_files: bool,
    pub limit: Amount,
    pub used: Amount,
    /// Whether no refusal in this folder has been announced recently.
    pub is_first: bool,
}

/// The quota accounting of one node.
pub struct QuotaAccounting {
    view: ViewSource,
    clock: Clock,
    /// Identifies this process in reservations, so that those of an earlier run expire.
    holder: u64,
    state: Mutex<State>,
    report_due: Notify,
    reported: Notify,
}

#[derive(Default)]
struct State {
    folders: BTreeMap<StoragePath, LocalUsage>,
    nodes: usize,
    has_quorum: bool,
    refusals: u64,
    /// The bytes that open files expect to free in each folder, by replacing a file.
    credits: BTreeMap<StoragePath, i64>,
    /// The operations in progress that have a [`RaceCheck`].
    checked: Vec<Arc<CheckedOperation>>,
}

struct CheckedOperation {
    targets: Targets,
    paths: Vec<StoragePath>,
    has_raced: AtomicBool,
}

/// This node's activity in one folder.
struct LocalUsage {
    label: QuotaLabel,
    /// The replicated usage. It is not refreshed while a report is in flight, so it never includes that report.
    known: Option<Arc<FolderUsage>>,
    /// What the operations in progress hold.
    in_use: Amount,
    /// The net change that is in no report yet, and the revision at its start.
    unreported: Amount,
    changed_since: Option<u64>,
    needs_scan: bool,
    /// Whether an operation with a [`RaceCheck`] has ended. Another node's activity shows only after a delay.
    may_have_raced: bool,
    /// The report that is in flight.
    sent: Option<UsageReport>,
    /// The most that a waiting operation has asked for since the last report.
    demand: Amount,
    created_at: UnixMillis,
    active_at: UnixMillis,
    refused_at: Option<UnixMillis>,
}

/// What an operation that needs more than it holds must do.
enum Verdict {
    Proceed,
    /// Try again, and fail if this much time has passed since the first attempt. `room` is what would fit.
    Wait {
        at_most: Duration,
        room: Amount,
    },
}

fn elapsed(since: UnixMillis, now: UnixMillis) -> Duration {
    Duration::from_millis(now.0.abs_diff(since.0))
}

impl LocalUsage {
    fn new(now: UnixMillis) -> Self {
        Self {
            label: QuotaLabel::default(),
            known: None,
            in_use: Amount::ZERO,
            unreported: Amount::ZERO,
            changed_since: None,
            needs_scan: false,
            may_have_raced: false,
            sent: None,
            demand: Amount::ZERO,
            created_at: now,
            active_at: now,
            refused_at: None,
        }
    }

    fn refresh(&mut self, view: &View, folder: &StoragePath) {
        if self.sent.is_none() {
            self.known = view.operational.quotas.folders.get(folder).cloned();
        }
    }

    /// Returns what this node has added beyond the known usage.
    fn outstanding(&self) -> Amount {
        self.in_use + self.unreported + self.sent.as_ref().map_or(Amount::ZERO, |sent| sent.change)
    }

    fn used(&self) -> Amount {
        self.known.as_ref().map_or(Amount::ZERO, |known| known.used) + self.outstanding()
    }

    fn reserved_by_others(&self, holder: u64, now: UnixMillis) -> Amount {
        let known = self.known.as_ref();
        known.map_or(Amount::ZERO, |known| known.reserved(Some(holder), now))
    }

    /// Returns this node's reservation. A report that is in flight may already have reduced it.
    fn granted(&self, holder: u64, now: UnixMillis) -> Amount {
        let own = self.known.as_ref().and_then(|known| known.reservations.get(&holder));
        let granted = own.filter(|own| !own.is_expired(now));
        let granted = granted.map_or(Amount::ZERO, |own| own.amount);
        match &self.sent {
            Some(sent) => granted.min(sent.change + sent.wanted.unwrap_or_default()),
            None => granted,
        }
    }
}

impl State {
    fn folder(&mut self, view: &View, folder: &StoragePath, now: UnixMillis) -> &mut LocalUsage {
        let local = self
            .folders
            .entry(folder.clone())
            .or_insert_with(|| LocalUsage::new(now));
        local.refresh(view, folder);
        local
    }
}

impl QuotaAccounting {
    /// Creates the accounting of a node that has no quorum yet.
    pub fn new(view: ViewSource, clock: Clock) -> Arc<Self> {
        Arc::new(Self {
            view,
            clock,
            holder: RandomState::new().hash_one(std::process::id()),
            state: Mutex::default(),
            report_due: Notify::new(),
            reported: Notify::new(),
        })
    }

    /// Sets the number of nodes, and whether reports currently reach the cluster.
    pub fn set_cluster(&self, nodes: usize, has_quorum: bool) {
        let mut state = self.state.lock();
        state.nodes = nodes;
        state.has_quorum = has_quorum;
    }

    /// Resolves when a report should be sent before the next regular one.
    pub async fn report_due(&self) {
        self.report_due.notified().await;
    }

    /// Returns the reports that are due. Each must be sent until it is applied, and then [acknowledged](Self::acknowledge).
    /// With `is_last`, the reports return all reservations.
    pub fn take_reports(&self, is_last: bool) -> Vec<(StoragePath, UsageReport)> {
        let view = (self.view)();
        let now = self.clock.now();
        let mut state = self.state.lock();
        let mut reports = Vec::new();
        let nodes = state.nodes;

        let is_shared = |folder: &StoragePath| {
            let known = view.operational.quotas.folders.get(folder);
            known.is_some_and(|known| known.reservations.keys().any(|other| *other != self.holder))
        };
        for operation in &state.checked {
            operation
                .has_raced
                .fetch_or(operation.targets.keys().any(is_shared), Ordering::Relaxed);
        }

        state.folders.retain(|folder, local| {
            // A report that is still marked as sent requires a scan: the worker was restarted, and the report's outcome
            // is unknown.
            local.needs_scan |= local.sent.take().is_some();
            local.needs_scan |= is_shared(folder) && std::mem::take(&mut local.may_have_raced);
            local.refresh(&view, folder);

            let is_writing = elapsed(local.active_at, now) < IDLE_AFTER;
            let demand = std::mem::take(&mut local.demand);
            let free = local.label.limit.amount() - local.used() - local.reserved_by_others(self.holder, now) - demand;
            let spare = if is_writing && local.label.limit.is_set() {
                free.share(nodes + 1).min(MAX_SPARE)
            } else {
                Amount::ZERO
            };
            let is_active = is_writing || local.in_use != Amount::ZERO;
            let wanted = (is_active && !is_last).then_some(local.in_use + demand + spare);

            let own = local
                .known
                .as_ref()
                .and_then(|known| known.reservations.get(&self.holder));
            let is_due = local.changed_since.is_some()
                || local.needs_scan
                || wanted != own.map(|own| own.amount)
                || own.is_some_and(|own| now.0.saturating_sub(own.renewed_at.0) > RESERVATION_TTL_MILLIS / 3);
            if is_due && (local.known.is_some() || local.label.limit.is_set()) {
                let report = UsageReport {
                    holder: self.holder,
                    label: local.label.clone(),
                    change: std::mem::take(&mut local.unreported),
                    changed_since: local.changed_since.take(),
                    in_use: local.in_use,
                    wanted,
                    needs_scan: std::mem::take(&mut local.needs_scan),
                };
                reports.push((folder.clone(), report.clone()));
                local.sent = Some(report);
            }

            is_active || local.sent.is_some() || local.refused_at.is_some_and(|at| elapsed(at, now) < EVENT_INTERVAL)
        });

        reports
    }

    /// Records that the reports on `folders` are part of this node's view.
    pub fn acknowledge<'a>(&self, folders: impl Iterator<Item = &'a StoragePath>) {
        let mut state = self.state.lock();
        for folder in folders {
            if let Some(local) = state.folders.get_mut(folder) {
                local.sent = None;
            }
        }
        self.reported.notify_waiters();
    }

    /// Returns the number of operations that a quota has refused on this node.
    pub fn refusals(&self) -> u64 {
        self.state.lock().refusals
    }

    /// Returns the usage of `folder`, including what this node has not reported yet.
    pub(crate) fn used(&self, folder: &StoragePath) -> Amount {
        let mut state = self.state.lock();
        let view = (self.view)();
        let used = match state.folders.get_mut(folder) {
            Some(local) => {
                local.refresh(&view, folder);
                local.used()
            }
            None => (view.operational.quotas.folders.get(folder)).map_or(Amount::ZERO, |known| known.used),
        };
        used.max(Amount::ZERO)
    }

    /// Starts an operation that adds to `targets`. It holds nothing yet.
    pub(crate) fn charge(self: &Arc<Self>, targets: Targets) -> Charge {
        Charge {
            accounting: self.clone(),
            targets,
            held: Mutex::default(),
            credit: Mutex::default(),
        }
    }

    /// Starts to check an operation that removes, moves or replaces what is at `paths`.
    pub(crate) fn check_races(self: &Arc<Self>, targets: Targets, paths: Vec<StoragePath>) -> RaceCheck {
        let overlaps = |other: &StoragePath| {
            let mut paths = paths.iter().filter(|own| own.storage == other.storage);
            paths.any(|own| own.path.is_within(&other.path) || other.path.is_within(&own.path))
        };
        let mut state = self.state.lock();
        let mut has_raced = false;
        for other in state.checked.iter().filter(|other| other.paths.iter().any(overlaps)) {
            other.has_raced.store(true, Ordering::Relaxed);
            has_raced = true;
        }
        let operation = Arc::new(CheckedOperation {
            targets,
            paths,
            has_raced: has_raced.into(),
        });
        state.checked.push(operation.clone());
        RaceCheck {
            accounting: self.clone(),
            operation,
        }
    }

    /// Records a completed change to `targets`. `None` is a change of unknown size, which causes a scan.
    pub(crate) fn record(&self, targets: &Targets, change: Option<Amount>) {
        if !targets.is_empty() {
            self.record_locked(&mut self.state.lock(), targets, change);
        }
    }

    fn record_locked(&self, state: &mut State, targets: &Targets, change: Option<Amount>) {
        let view = (self.view)();
        let now = self.clock.now();
        for (folder, label) in targets {
            let local = state.folder(&view, folder, now);
            if label.limit.is_set() || !local.label.limit.is_set() {
                local.label.clone_from(label);
            }
            local.unreported = local.unreported + change.unwrap_or_default();
            local.changed_since.get_or_insert(view.revision);
            local.needs_scan |= change.is_none();
            local.active_at = now;
            // Report at once if this node has no reservation. Other nodes wait for its deletions only if they know that
            // it is active.
            if (local.known.as_ref()).is_some_and(|known| !known.reservations.contains_key(&self.holder)) {
                self.report_due.notify_one();
            }
        }
    }

    fn decide(&self, state: &mut State, folder: &StoragePath, label: &QuotaLabel, need: Amount) -> Verdict {
        let nodes = state.nodes;
        let has_quorum = state.has_quorum;
        let now = self.clock.now();
        let local = state.folder(&(self.view)(), folder, now);
        local.active_at = now;

        if !label.limit.is_set() {
            return Verdict::Proceed;
        }
        if local.label != *label {
            local.label.clone_from(label);
        }

        let known = local.known.clone();
        let room = label.limit.amount() - local.used();
        let wait = |at_most, room| Verdict::Wait { at_most, room };

        if !has_quorum {
            // Reservations cannot be renewed, so they count as they were at the last report.
            let then = known.as_ref().map_or(now, |known| known.active_at);
            let unused = local.granted(self.holder, then) - local.outstanding();
            let free = room - unused - local.reserved_by_others(self.holder, then);
            let room = room.min(unused + free.share(nodes));
            return if need.fits(room) {
                Verdict::Proceed
            } else {
                wait(Duration::ZERO, room)
            };
        }

        let is_scanned = known.as_ref().is_some_and(|known| known.scanned_at.is_some());
        if !is_scanned && elapsed(local.created_at, now) < MAX_FIRST_SCAN_WAIT {
            if known.is_none() && local.sent.is_none() {
                self.report_due.notify_one();
            }
            return wait(Duration::MAX, room);
        }

        if !need.fits(room) {
            let is_shared = known.is_some_and(|known| known.reservations.keys().any(|other| *other != self.holder));
            return wait(if is_shared { MAX_DELETION_WAIT } else { Duration::ZERO }, room);
        }

        if need.fits(local.granted(self.holder, now) - local.outstanding()) {
            return Verdict::Proceed;
        }

        local.demand = local.demand.max(need);
        let free = room - local.reserved_by_others(self.holder, now);
        // Report at once if there is unreserved room to claim. Otherwise the regular reports claim what the other nodes
        // return.
        if need.fits(free) && local.sent.is_none() {
            self.report_due.notify_one();
        }
        wait(MAX_RESERVATION_WAIT, free)
    }
}

/// Causes a scan if an operation may have overlapped with another one on the same file.
///
/// On an object storage both succeed: two deletes each report the size as freed, and two renames each make a copy.
/// What other nodes work on is not known, so any of their activity in the folder counts.
pub(crate) struct RaceCheck {
    accounting: Arc<QuotaAccounting>,
    operation: Arc<CheckedOperation>,
}

impl RaceCheck {
    /// Ends the check of an operation that has removed, moved or replaced something.
    pub fn finish(self) {
        let mut state = self.accounting.state.lock();
        let targets = &self.operation.targets;
        let change = (!self.operation.has_raced.load(Ordering::Relaxed)).then_some(Amount::ZERO);
        self.accounting.record_locked(&mut state, targets, change);
        for folder in targets.keys() {
            if let Some(local) = state.folders.get_mut(folder) {
                local.may_have_raced = true;
            }
        }
    }
}

impl Drop for RaceCheck {
    fn drop(&mut self) {
        let mut state = self.accounting.state.lock();
        state.checked.retain(|other| !Arc::ptr_eq(other, &self.operation));
    }
}

/// The amount that one operation holds until it has ended. Dropping it returns the amount.
pub(crate) struct Charge {
    accounting: Arc<QuotaAccounting>,
    targets: Targets,
    /// Changed only while the state is locked.
    held: Mutex<Amount>,
    /// This operation's part of [`State::credits`].
    credit: Mutex<i64>,
}

impl Charge {
    /// Returns the folders that are charged.
    pub fn targets(&self) -> &Targets {
        &self.targets
    }

    /// Raises the bytes that the operation expects to free towards `wanted`, and returns them. The open files together
    /// cannot expect to free more than the folder can hold, or any number of uploads could be staged to replace one file.
    pub fn take_credit(&self, wanted: i64) -> i64 {
        let credits = &mut self.accounting.state.lock().credits;
        let mut own = self.credit.lock();
        let unclaimed = self.targets.iter().map(|(folder, label)| {
            let claimed = credits.get(folder).copied().unwrap_or(0);
            label.limit.amount().bytes.saturating_sub(claimed)
        });
        let more = unclaimed.fold(wanted - *own, i64::min);
        if more > 0 {
            *own += more;
            for folder in self.targets.keys() {
                let sum = credits.entry(folder.clone()).or_default();
                *sum = sum.saturating_add(more);
            }
        }
        *own
    }

    /// Returns what the operation holds.
    pub fn held(&self) -> Amount {
        *self.held.lock()
    }

    /// Holds at least `total` in every folder, whether or not it fits, because it occupies the storage already.
    pub fn occupy(&self, total: Amount) {
        let accounting = &self.accounting;
        let mut state = accounting.state.lock();
        let mut held = self.held.lock();
        let need = (total - *held).max(Amount::ZERO);
        if need != Amount::ZERO {
            accounting.record_locked(&mut state, &self.targets, Some(Amount::ZERO));
            self.adjust(&mut state, need);
            *held = *held + need;
            accounting.report_due.notify_one();
        }
    }

    /// Holds at least `total` in every folder, waiting for a reservation if necessary. Cancel safe.
    pub async fn hold(&self, total: Amount) -> Result<(), Refusal> {
        if self.targets.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        loop {
            let reported = self.accounting.reported.notified();
            if self.try_hold(total, started.elapsed())? {
                return Ok(());
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, reported).await;
        }
    }

    fn try_hold(&self, total: Amount, waited: Duration) -> Result<bool, Refusal> {
        let mut state = self.accounting.state.lock();
        let mut held = self.held.lock();
        let need = (total - *held).max(Amount::ZERO);
        if need == Amount::ZERO {
            return Ok(true);
        }

        let mut must_wait = false;
        for (folder, label) in &self.targets {
            match self.accounting.decide(&mut state, folder, label, need) {
                Verdict::Proceed => {}
                Verdict::Wait { at_most, .. } if waited < at_most => must_wait = true,
                Verdict::Wait { room, .. } => {
                    state.refusals += 1;
                    let now = self.accounting.clock.now();
                    let local = state.folder(&(self.accounting.view)(), folder, now);
                    let is_first = local.refused_at.is_none_or(|at| elapsed(at, now) >= EVENT_INTERVAL);
                    if is_first {
                        local.refused_at = Some(now);
                        // Request the pending scan now, because a client that keeps retrying would postpone the scan
                        // that may correct the usage.
                        local.needs_scan |= local
                            .known
                            .as_ref()
                            .is_some_and(|known| known.scan == ScanNeed::WhenIdle);
                    }

                    return Err(Refusal {
                        folder: folder.clone(),
                        is_files: need.files > room.files.max(0),
                        limit: label.limit.amount(),
                        used: local.used(),
                        is_first,
                    });
                }
            }
        }

        if !must_wait {
            self.adjust(&mut state, need);
            *held = *held + need;
        }
        Ok(!must_wait)
    }

    /// Returns what is held, and in the same step records `change` as [`QuotaAccounting::record`] does.
    pub fn settle(&self, targets: &Targets, change: Option<Amount>) {
        if self.targets.is_empty() && targets.is_empty() {
            return;
        }
        let mut state = self.accounting.state.lock();
        let held = std::mem::take(&mut *self.held.lock());
        self.adjust(&mut state, Amount::ZERO - held);
        self.accounting.record_locked(&mut state, targets, change);
    }

    fn adjust(&self, state: &mut State, change: Amount) {
        for folder in self.targets.keys() {
            if let Some(local) = state.folders.get_mut(folder) {
                local.in_use = local.in_use + change;
            }
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.settle(&Targets::new(), None);
        let credit = *self.credit.get_mut();
        if credit > 0 {
            for folder in self.targets.keys() {
                let credits = &mut self.accounting.state.lock().credits;
                let rest = credits.remove(folder).unwrap_or(0) - credit;
                credits.extend((rest > 0).then(|| (folder.clone(), rest)));
            }
        }
    }
}

#[cfg(test)]
mod tests;
