//! What a run knows about its files, and which of them it works on next. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use argosy_api::transfers::FileState;
use argosy_delivery::Stage;
use argosy_model::path::VirtualPath;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Dependency, MAX_QUEUED, Shown, Work};
use crate::endpoint::Obstacle;
use crate::engine::config::Config;
use crate::engine::ledger::{FileKey, FileRow, json_length};
use crate::engine::renames::UploadKey;
use crate::select::{Scan, SourceFile};

/// Number of files in flight in addition to `parallel`. They wait for commits, which they share.
const EXTRA_ACTIVE_FILES: usize = 128;
/// Number of delivered files that can wait for their removal without counting as in flight.
const MAX_LINGERING_FILES: usize = 5_000;
/// The number of files that wait for another attempt from which no new file is started.
const MAX_RETRYING_FILES: usize = 10_000;
/// The time between attempts at files that wait for disabled partners, so that any number of them leaves time for new files.
const PARKED_SPACING: Duration = Duration::from_millis(100);
/// Maximum number of removed files that are remembered until the next scan.
const MAX_REMOVED_FILES: usize = 200_000;
/// The total size of the records from which no new file is started. Those who write to the source control their number.
const MAX_RECORD_BYTES: usize = if cfg!(test) { 256 << 10 } else { 1 << 30 };
/// The value of [`Entry::seen`] for a file that exists although scans do not list it.
const UNLISTED: u32 = u32::MAX;

/// The part of a record that is kept in memory.
struct Entry {
    listed: u64,
    /// The number of the last scan that listed the file.
    seen: u32,
    state: FileState,
    /// The size of the stored record, which is below 64 KiB.
    bytes: u16,
}

/// A path that is being worked on.
pub(super) struct Active {
    /// What the status shows, once it is known that there is something to deliver.
    pub shown: Option<Shown>,
    /// The number of consecutive attempts that have met an outage.
    pub outages: u32,
    /// Signals that another version may have arrived.
    pub has_deferred: Arc<Notify>,
    /// Whether the file waits only for disabled partners or for another program.
    pub is_parked: bool,
    /// What the task delivers, once that is known.
    pub upload: Option<UploadKey>,
    is_lingering: bool,
    deferred: Vec<Work>,
}

/// A listed file that was not the listed version whenever it was started.
pub(super) struct Unstable {
    path: VirtualPath,
    /// The fingerprint of the last version that was started.
    pub listed: u64,
    pub attempts: u32,
    /// It is not started again before this.
    pub until: Instant,
    seen: u32,
}

pub(super) struct Outage {
    pub reason: String,
    pub obstacle: Obstacle,
    pub failures: u32,
    /// No request is sent before this.
    pub until: Instant,
}

#[derive(Default)]
pub(super) struct Files {
    records: HashMap<FileKey, Entry>,
    record_bytes: usize,
    /// The uploads of the records that may yet publish something.
    unsettled: HashMap<FileKey, UploadKey>,
    pub failed: u64,
    pub in_doubt: u64,
    pub unreleased: u64,
    pub active: HashMap<FileKey, Active>,
    /// The number of active files that only wait for their removal.
    lingering: usize,
    pub unstable: HashMap<FileKey, Unstable>,
    /// The time of each file's next attempt, and [`Active::outages`].
    pub retries: HashMap<FileKey, (Instant, u32)>,
    /// Those of `retries` that are parked. The size of the records limits their number.
    pub parked: HashSet<FileKey>,
    timers: BTreeSet<(Instant, FileKey)>,
    pub outages: BTreeMap<Dependency, Outage>,
    /// The one file that finds out whether an outage has ended.
    trial: Option<FileKey>,
    changes: VecDeque<(FileKey, Work)>,
    /// An action on many files, which follows the other changes.
    pub bulk: VecDeque<(FileKey, Work)>,
    /// Arrivals and sweeps, which go before the files of a scan.
    urgent: VecDeque<(FileKey, Work)>,
    scanned: VecDeque<SourceFile>,
    /// The records whose files the last scan did not list.
    missing: Vec<FileKey>,
    /// The fingerprints of the files that were removed since the last scan began, which may have listed them.
    removed: HashSet<u64>,
    scan_number: u32,
    /// The number of ready files that did not fit into the last scan.
    pub overflow: u64,
}

impl Files {
    /// Notes the record of `key` as it has been committed.
    pub(super) fn set_record(&mut self, key: FileKey, row: Option<&FileRow>) {
        let seen = self.scan_number;
        let bytes = row.map_or(0, |row| json_length(row).try_into().unwrap_or(u16::MAX));
        let previous = match row.map(|row| (row.file.listed, row.state())) {
            Some((listed, state)) => self.records.insert(
                key,
                Entry {
                    listed,
                    seen,
                    state,
                    bytes,
                },
            ),
            None => self.records.remove(&key),
        };

        let is_unsettled = |row: &&FileRow| {
            row.record.stage == Stage::Sending && matches!(row.state(), FileState::Retrying | FileState::InDoubt)
        };
        match row.filter(is_unsettled).and_then(|row| row.file.tracking.as_ref()) {
            Some(tracking) => self.unsettled.insert(key, UploadKey::of(tracking)),
            None => self.unsettled.remove(&key),
        };

        self.record_bytes += usize::from(bytes);
        self.record_bytes -= previous.as_ref().map_or(0, |entry| usize::from(entry.bytes));

        let before = previous.map(|entry| entry.state);
        let after = row.map(FileRow::state);
        for (count, state) in [
            (&mut self.failed, FileState::Failed),
            (&mut self.in_doubt, FileState::InDoubt),
            (&mut self.unreleased, FileState::Held),
        ] {
            *count = *count + u64::from(after == Some(state)) - u64::from(before == Some(state));
        }
    }

    /// Returns a path other than `key` under which `upload` may yet be published.
    pub(super) fn unsettled_name(&self, upload: UploadKey, key: FileKey) -> Option<FileKey> {
        let working = self.active.iter().filter(|(_, active)| !active.is_lingering);
        let working = working.filter_map(|(key, active)| Some((*key, active.upload?)));
        let recorded = self.unsettled.iter().map(|(key, upload)| (*key, *upload));

        let (other, _) = working
            .chain(recorded)
            .find(|(other, its)| *other != key && *its == upload)?;
        Some(other)
    }

    /// Notes that scans now list the recorded version of `key` under another fingerprint.
    pub(super) fn set_listed(&mut self, key: FileKey, listed: u64) {
        self.records.entry(key).and_modify(|entry| entry.listed = listed);
    }

    /// Returns the state of a file as an operator sees it.
    pub(super) fn state(&self, key: FileKey) -> Option<FileState> {
        match self.records.get(&key)?.state {
            FileState::Retrying if self.active.contains_key(&key) => Some(FileState::Active),
            state => Some(state),
        }
    }

    /// Returns the keys of the records whose states `select` accepts, in no order.
    pub(super) fn keys<'a>(&'a self, select: impl Fn(FileState) -> bool + 'a) -> impl Iterator<Item = FileKey> + 'a {
        self.records
            .keys()
            .copied()
            .filter(move |key| self.state(*key).is_some_and(&select))
    }

    /// Returns whether there is a record of the version of `key` that has this fingerprint.
    pub(super) fn is_recorded(&self, key: FileKey, fingerprint: impl FnOnce() -> u64) -> bool {
        self.records
            .get(&key)
            .is_some_and(|entry| entry.listed == fingerprint())
    }

    pub(super) fn begin_scan(&mut self) {
        self.scan_number += 1;
        self.removed = HashSet::new();
    }

    /// Notes that the scan has listed `file`, and returns whether it is recorded or must wait for its next attempt.
    pub(super) fn see(&mut self, key: FileKey, file: &SourceFile) -> bool {
        let is_backing_off = self.unstable.get_mut(&key).is_some_and(|unstable| {
            unstable.seen = self.scan_number;
            unstable.until > Instant::now()
        });
        let entry = self
            .records
            .get_mut(&key)
            .filter(|entry| entry.listed == file.fingerprint());
        entry.map(|entry| entry.seen = self.scan_number).is_some() || is_backing_off
    }

    /// Counts an attempt at a file that was not the version `listed`. Returns `None` if there are too many such files.
    pub(super) fn count_unstable(&mut self, key: FileKey, path: &VirtualPath, listed: u64) -> Option<&mut Unstable> {
        if self.unstable.len() >= MAX_REMOVED_FILES && !self.unstable.contains_key(&key) {
            return None;
        }
        let unstable = self.unstable.entry(key).or_insert_with(|| Unstable {
            path: path.clone(),
            listed,
            attempts: 0,
            until: Instant::now(),
            seen: self.scan_number,
        });
        unstable.attempts += 1;
        unstable.listed = listed;
        Some(unstable)
    }

    /// Replaces the files of the previous scan.
    pub(super) fn end_scan(&mut self, scan: &mut Scan) {
        self.unstable.retain(|key, unstable| {
            let is_listed = unstable.seen == self.scan_number;
            if is_listed && unstable.until > Instant::now() && !self.records.contains_key(key) {
                scan.waiting.add(
                    &unstable.path,
                    "has changed during each attempt, and will be tried again",
                );
            }
            is_listed || !scan.is_complete()
        });
        self.overflow = scan.pending.saturating_sub(scan.files.len() as u64);
        self.scanned = std::mem::take(&mut scan.files).into();
        let unseen = self
            .records
            .iter()
            .filter(|(_, entry)| scan.is_complete() && entry.seen < self.scan_number);
        let settled = unseen.filter(|(_, entry)| entry.state != FileState::Retrying);
        self.missing = settled.map(|(key, _)| *key).take(10 * MAX_QUEUED).collect();
    }

    /// Makes a task find out whether the file of a record that no attempt will follow has left the source.
    pub(super) fn check_presence(&mut self, key: FileKey) {
        let is_settled = self
            .records
            .get(&key)
            .is_some_and(|entry| entry.state != FileState::Retrying);
        if is_settled && self.missing.len() < MAX_QUEUED {
            self.missing.push(key);
        }
    }

    pub(super) fn note_removed(&mut self, fingerprint: u64) {
        if self.removed.len() < MAX_REMOVED_FILES {
            self.removed.insert(fingerprint);
        }
    }

    /// Forgets what was decided under the previous configuration. Returns the arrivals, to be selected again.
    pub(super) fn reconfigure(&mut self) -> Vec<VirtualPath> {
        self.scanned = VecDeque::new();
        self.overflow = 0;
        self.parked.clear();
        self.retry_now();
        let arrivals = self.urgent.drain(..).filter_map(|(_, work)| match work {
            Work::Deliver(file) if file.is_announced => Some(file.path),
            _ => None,
        });
        arrivals.collect()
    }

    /// Ends every back-off.
    pub(super) fn retry_now(&mut self) {
        let now = Instant::now();
        self.outages.values_mut().for_each(|outage| outage.until = now);
        self.unstable.values_mut().for_each(|unstable| unstable.until = now);
        self.retries.values_mut().for_each(|retry| retry.0 = now);
        self.timers = self.retries.keys().map(|key| (now, *key)).collect();
    }

    pub(super) fn push(&mut self, key: FileKey, work: Work) {
        let queue = if matches!(work, Work::Change(..) | Work::Release(..) | Work::Resend(..)) {
            &mut self.changes
        } else {
            &mut self.urgent
        };
        if queue.len() < MAX_QUEUED {
            queue.push_back((key, work));
        }
    }

    /// Queues the files of a batch, whose number has its own limit.
    pub(super) fn push_batch(&mut self, work: impl Iterator<Item = (FileKey, Work)>) {
        self.urgent.extend(work);
    }

    /// Returns the number of active files that do not merely wait for their removal.
    pub(super) fn working(&self) -> usize {
        self.active.len() - self.lingering
    }

    /// Notes that a file has been delivered and waits for its removal. Returns what signals more work for its path.
    pub(super) fn linger(&mut self, key: FileKey) -> Option<Arc<Notify>> {
        self.trial.take_if(|trial| *trial == key);
        let active = self.active.get_mut(&key)?;
        self.lingering += usize::from(!active.is_lingering);
        active.is_lingering = true;
        active.shown = None;
        Some(active.has_deferred.clone())
    }

    /// Returns the number of files that wait for another attempt, without the parked ones.
    pub(super) fn retrying(&self) -> usize {
        self.retries.len() - self.parked.len()
    }

    /// Returns the number of files that are ready and have not been started.
    pub(super) fn queued(&self) -> u64 {
        (self.urgent.len() + self.scanned.len()) as u64
    }

    /// Returns the number of files that are ready, moving or between two attempts. A file can be queued both as an arrival
    /// and by a scan, and stay queued after it has been started or delivered.
    pub(super) fn pending(&self, config: &Config) -> u64 {
        let arrivals = self.urgent.iter().filter_map(|(key, work)| match work {
            Work::Deliver(file) => Some((*key, file)),
            _ => None,
        });
        let scanned = self
            .scanned
            .iter()
            .map(|file| (FileKey::new(config.source_storage(), &file.path), file));
        let queued = arrivals.chain(scanned).filter(|(key, file)| {
            let fingerprint = file.fingerprint();
            !self.removed.contains(&fingerprint) && !self.is_recorded(*key, || fingerprint)
        });

        let others = self.urgent.iter().filter(|(_, work)| !matches!(work, Work::Deliver(_)));
        let moving = self.active.iter().filter(|(_, active)| active.shown.is_some());

        let mut keys: HashSet<_> = self.retries.keys().chain(moving.map(|(key, _)| key)).copied().collect();
        keys.extend(queued.map(|(key, _)| key).chain(others.map(|(key, _)| *key)));
        self.overflow + keys.len() as u64
    }

    /// Returns why the queued files must wait for an operator, if they must.
    pub(super) fn hold_reason(&self, config: &Config) -> Option<&'static str> {
        if config.spec.source.strict_order && self.failed + self.in_doubt > 0 {
            return Some(
                "`strict_order` makes the files wait for one that has failed or is in doubt; retry or skip it",
            );
        }
        if config.max_record_bytes.is_some_and(|max| self.record_bytes >= max) {
            return Some(
                "the records of kept and failed files take the transfer's part of the tenant's budget; remove such \
                 files from the source",
            );
        }
        let reason = "the records of kept and failed files take 1GiB; remove such files from the source";
        (self.record_bytes >= MAX_RECORD_BYTES).then_some(reason)
    }

    /// Returns the next task, and marks its path as active.
    pub(super) fn start_next(&mut self, config: &Config) -> Option<(FileKey, Work)> {
        let outage = self.blocking_outage(config);
        loop {
            let (key, work) = self.pop(config, outage)?;
            if let Some(active) = self.active.get_mut(&key) {
                active
                    .deferred
                    .retain(|earlier| discriminant(earlier) != discriminant(&work));
                active.deferred.push(work);
                active.has_deferred.notify_one();
                continue;
            }

            if matches!(&work, Work::Deliver(file) if self.is_recorded(key, || file.fingerprint())) {
                continue;
            }

            self.parked.remove(&key);
            let retry = self.retries.remove(&key);
            if let Some((at, _)) = retry {
                self.timers.remove(&(at, key));
            }

            let outages = retry.map_or(0, |retry| retry.1);
            let deferred = Vec::new();
            self.active.insert(
                key,
                Active {
                    shown: None,
                    outages,
                    has_deferred: Arc::default(),
                    is_parked: false,
                    upload: None,
                    is_lingering: false,
                    deferred,
                },
            );

            self.trial = self.trial.or(outage.map(|_| key));
            return Some((key, work));
        }
    }

    fn pop(&mut self, config: &Config, outage: Option<Instant>) -> Option<(FileKey, Work)> {
        let spec = &config.spec;
        let now = Instant::now();
        if self.active.len() - self.lingering.min(MAX_LINGERING_FILES) >= spec.parallel as usize + EXTRA_ACTIVE_FILES {
            return None;
        }

        if let Some(change) = self.changes.pop_front().or_else(|| self.bulk.pop_front()) {
            return Some(change);
        }

        let is_waiting = outage.is_some_and(|until| until > now || self.trial.is_some());
        if spec.paused || is_waiting || spec.source.strict_order && self.working() > 0 {
            return None;
        }

        let due = self
            .timers
            .first()
            .filter(|(at, _)| *at <= now)
            .map(|(_, key)| (*key, Work::Resume));
        // In an outage a new file goes first, in case the last one is what makes the server fail.
        if due.is_some() && outage.is_none() {
            return due;
        }

        let has_room = if spec.source.strict_order {
            self.retries.is_empty()
        } else {
            self.retrying() < MAX_RETRYING_FILES
        };
        if has_room && self.hold_reason(config).is_none() {
            if let Some(urgent) = self.urgent.pop_front() {
                return Some(urgent);
            }
            while let Some(file) = self.scanned.pop_front() {
                if !self.removed.contains(&file.fingerprint()) {
                    return Some((FileKey::new(config.source_storage(), &file.path), Work::Deliver(file)));
                }
            }
        }

        due.or_else(|| {
            let key = self.missing.pop()?;
            // Mark the record as unlisted, so that it is looked up only once. An edit can leave many records outside
            // the source folder.
            self.records.entry(key).and_modify(|entry| entry.seen = UNLISTED);
            Some((key, Work::Resume))
        })
    }

    /// Returns the end of the back-off if outages leave no file a destination to go to.
    fn blocking_outage(&self, config: &Config) -> Option<Instant> {
        if self.outages.is_empty() {
            return None;
        }
        let until = |dependency| self.outages.get(&dependency).map(|outage| outage.until);
        let destinations = config
            .routes
            .iter()
            .map(|route| until(Dependency::Destination(route.key.clone())));
        destinations
            .min()
            .flatten()
            .max(until(Dependency::Source))
            .max(until(Dependency::Steps))
    }

    /// Returns the next time after `now` at which a back-off ends.
    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        let retry = self.timers.first().map(|(at, _)| *at);
        let outages = self.outages.values().map(|outage| outage.until);
        outages.chain(retry).filter(|at| *at > now).min()
    }

    /// Marks a path as no longer active. If its record is unfinished, the next attempt is after `delay`.
    pub(super) fn finish(&mut self, key: FileKey, delay: Duration) {
        let active = self.active.remove(&key);
        self.lingering -= usize::from(active.as_ref().is_some_and(|active| active.is_lingering));
        self.trial.take_if(|trial| *trial == key);
        if self.state(key) == Some(FileState::Retrying) {
            let mut at = Instant::now() + delay;
            if active.as_ref().is_some_and(|active| active.is_parked) {
                at += PARKED_SPACING * self.parked.len() as u32;
                self.parked.insert(key);
            }
            self.retries
                .insert(key, (at, active.as_ref().map_or(0, |active| active.outages)));
            self.timers.insert((at, key));
        }
        for work in active.into_iter().flat_map(|active| active.deferred) {
            self.push(key, work);
        }
    }
}
