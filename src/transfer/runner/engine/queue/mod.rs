//! The queue of a run: its files, their back-offs, and the outages that they wait for.
//!
//! The scan loop adds work, the dispatcher starts it, and tasks report on their own paths. A change that can let a file start
//! wakes the dispatcher.

mod files;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use argosy_api::transfers::{ActiveFile, FileAction, FileState, MAX_ACTIVE_FILES, TransferReport};
use argosy_delivery::{Fault, Record};
use argosy_model::catalog::TransferRetry;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::backoff;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use self::files::{Files, Outage};
use super::batch::{Batch, Member};
use super::config::Config;
use super::ledger::{FileKey, FileRow};
use super::release::ReleaseOrder;
use super::renames::UploadKey;
use super::tracking::ResendOrder;
use crate::endpoint::{Handle, Obstacle};
use crate::select::{Scan, SourceFile};

/// The range of the delay between requests to something that is unavailable. `retry` can shorten both.
const MIN_OUTAGE_DELAY: Duration = Duration::from_secs(1);
const MAX_OUTAGE_DELAY: Duration = Duration::from_secs(60);
/// Maximum length of each queue that is not filled by a scan. What does not fit waits for a later scan.
pub(super) const MAX_QUEUED: usize = 10_000;

/// A task for one source path.
pub(super) enum Work {
    /// Finish the record if there is one, and deliver this version.
    Deliver(SourceFile),
    /// Hold this file as failed, for this reason.
    Refuse(Box<(SourceFile, String)>),
    /// Deliver the archive or the markers of a batch.
    Batch(Arc<Batch>),
    /// Continue with a file from this record, because its batch has been delivered as an archive, or skipped.
    Settle(Box<(Member, Record<Handle>)>),
    /// Make another attempt, or drop a record that is not needed any more.
    Resume,
    /// Deal with a file of this path that was set aside under this ID.
    Sweep(VirtualPath, String),
    /// Carry out an operator's request, and reply if it applied.
    Change(FileAction, Option<String>, oneshot::Sender<()>),
    /// Release a held file, and reply if it was still the same.
    Release(Box<ReleaseOrder>, oneshot::Sender<()>),
    /// Commit that a file is to be sent again, and reply unless it already is.
    Resend(Box<ResendOrder>, oneshot::Sender<()>),
}

/// The progress of a file that is being copied.
#[derive(Default)]
pub(super) struct Progress {
    pub is_moving: AtomicBool,
    pub size: AtomicU64,
    pub copied: AtomicU64,
}

/// What the status shows of a file that is being delivered.
pub(super) struct Shown {
    pub path: VirtualPath,
    pub started_at: UnixMillis,
    pub progress: Arc<Progress>,
}

/// What a file needs and can find unavailable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Dependency {
    /// Listing the source. The timetable retries that, and files go on meanwhile.
    Scan,
    /// The source, the archive or the script after the delivery.
    Source,
    Steps,
    Destination(String),
    /// A storage with the folders of some partners of a group. The others go on.
    MemberStorage(Name),
}

/// An outage without its back-off, as it is reported and replicated.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct KnownOutage {
    pub dependency: Dependency,
    /// The error as the transfer's status shows it.
    pub reason: String,
    pub obstacle: Obstacle,
}

/// The numbers of files at one moment.
#[derive(Clone, Copy)]
pub(super) struct Load {
    /// Those that have a task.
    pub active: usize,
    /// The active ones that do not merely wait for their removal.
    pub working: usize,
    /// Those that are ready and have not been started.
    pub queued: u64,
    /// The ready ones that did not fit into the last scan.
    pub overflow: u64,
    /// Those that wait for another attempt, and are not [parked](Queue::park).
    pub retrying: usize,
    /// Those that have failed or are in doubt.
    pub held: u64,
    /// Those that wait to be released.
    pub unreleased: u64,
}

/// The attempts so far at a file that is never as it was listed, and the delay before the next.
#[derive(Clone, Copy)]
pub(super) struct Instability {
    pub attempts: u32,
    pub delay: Duration,
}

#[derive(Default)]
pub(super) struct Queue {
    files: Mutex<Files>,
    has_work: Notify,
    /// Signals that an outage may have begun, changed or ended.
    has_outage_news: Notify,
}

/// Records.
impl Queue {
    /// Notes the record of `key` as it has been committed.
    pub(super) fn set_record(&self, key: FileKey, row: Option<&FileRow>) {
        self.files.lock().set_record(key, row);
    }

    /// Notes that scans now list the recorded version of `key` under another fingerprint.
    pub(super) fn set_listed(&self, key: FileKey, listed: u64) {
        self.files.lock().set_listed(key, listed);
    }

    /// Returns the state of a file as an operator sees it, or `None` if it has no record.
    pub(super) fn state(&self, key: FileKey) -> Option<FileState> {
        self.files.lock().state(key)
    }

    pub(super) fn has_record(&self, key: FileKey) -> bool {
        self.state(key).is_some()
    }

    /// Returns whether the record of `key` is that of this version of the file.
    pub(super) fn is_recorded(&self, key: FileKey, file: &SourceFile) -> bool {
        self.files.lock().is_recorded(key, || file.fingerprint())
    }

    /// Returns the first `limit` keys beyond `after` among the records whose states `select` accepts.
    pub(super) fn keys(
        &self,
        select: impl Fn(FileState) -> bool,
        after: Option<FileKey>,
        limit: usize,
    ) -> Vec<FileKey> {
        let mut keys = BTreeSet::new();
        for key in self.files.lock().keys(select).filter(|key| Some(*key) > after) {
            if keys.len() < limit || Some(&key) < keys.last() {
                keys.insert(key);
            }
            if keys.len() > limit {
                keys.pop_last();
            }
        }
        keys.into_iter().collect()
    }
}

/// New work.
impl Queue {
    pub(super) fn push(&self, key: FileKey, work: Work) {
        self.files.lock().push(key, work);
        self.has_work.notify_one();
    }

    /// Queues the files of a batch, whose number has its own limit.
    pub(super) fn push_batch(&self, work: Vec<(FileKey, Work)>) {
        self.files.lock().push_batch(work.into_iter());
        self.has_work.notify_one();
    }

    /// Queues an action on many files. Fails with the number of files that an earlier one has left.
    pub(super) fn push_bulk(&self, work: Vec<(FileKey, Work)>) -> Result<(), u64> {
        let bulk = &mut self.files.lock().bulk;
        if !bulk.is_empty() {
            return Err(bulk.len() as u64);
        }

        *bulk = work.into();
        self.has_work.notify_one();
        Ok(())
    }

    pub(super) fn begin_scan(&self) {
        self.files.lock().begin_scan();
    }

    /// Notes that the scan has listed `file`, and returns whether it is recorded or must wait for its next attempt.
    pub(super) fn see(&self, key: FileKey, file: &SourceFile) -> bool {
        self.files.lock().see(key, file)
    }

    /// Takes the ready files out of `scan`. They replace those of the previous scan.
    pub(super) fn end_scan(&self, scan: &mut Scan) {
        self.files.lock().end_scan(scan);
        self.has_work.notify_one();
    }

    /// Forgets what was decided under the previous configuration. Returns the arrivals, to be selected again.
    pub(super) fn reconfigure(&self, config: &Config) -> Vec<VirtualPath> {
        let mut files = self.files.lock();
        files.outages.retain(|dependency, _| match dependency {
            Dependency::Destination(key) => config.routes.iter().any(|route| route.key == *key),
            Dependency::MemberStorage(_) => config.has_group(),
            Dependency::Steps => !config.spec.steps.is_empty(),
            Dependency::Scan | Dependency::Source => true,
        });
        self.has_outage_news.notify_one();
        files.reconfigure()
    }

    /// Makes a task drop the record of `key` if its file has left the source, without waiting for a scan.
    pub(super) fn check_presence(&self, key: FileKey) {
        self.files.lock().check_presence(key);
        self.has_work.notify_one();
    }

    /// Ends every back-off.
    pub(super) fn retry_now(&self) {
        self.files.lock().retry_now();
        self.has_work.notify_one();
    }
}

/// Tasks.
impl Queue {
    /// Returns the next task, and marks its path as active.
    pub(super) fn start_next(&self, config: &Config) -> Option<(FileKey, Work)> {
        self.files.lock().start_next(config)
    }

    /// Waits until there is new work, or until a back-off ends that had not ended at `checked_at`.
    pub(super) async fn wait(&self, checked_at: Instant) {
        let timer = self.files.lock().next_timer(checked_at);
        let has_work = self.has_work.notified();
        match timer {
            Some(timer) => tokio::time::timeout_at(timer, has_work).await.unwrap_or_default(),
            None => has_work.await,
        }
    }

    pub(super) fn is_active(&self, key: FileKey) -> bool {
        self.files.lock().active.contains_key(&key)
    }

    /// Notes which upload an active file is.
    pub(super) fn set_upload(&self, key: FileKey, upload: Option<UploadKey>) {
        if let Some(active) = self.files.lock().active.get_mut(&key) {
            active.upload = upload;
        }
    }

    /// Returns a path other than `key` under which `upload` may yet be published.
    pub(super) fn unsettled_name(&self, upload: UploadKey, key: FileKey) -> Option<FileKey> {
        self.files.lock().unsettled_name(upload, key)
    }

    /// Makes an active file appear in the status.
    pub(super) fn show(&self, key: FileKey, shown: Shown) {
        if let Some(active) = self.files.lock().active.get_mut(&key) {
            active.shown = Some(shown);
        }
    }

    /// Notes that an active file waits only for disabled partners or for another program, so that it holds up neither
    /// other files nor the run.
    pub(super) fn park(&self, key: FileKey) {
        if let Some(active) = self.files.lock().active.get_mut(&key) {
            active.is_parked = true;
        }
    }

    /// Notes that a file has been delivered and waits for its removal. Returns what signals more work for its path.
    pub(super) fn linger(&self, key: FileKey) -> Arc<Notify> {
        let has_deferred = self.files.lock().linger(key);
        self.has_work.notify_one();
        has_deferred.unwrap_or_default()
    }

    /// Notes that the file with this fingerprint has left the source, although a scan may have listed it.
    pub(super) fn note_removed(&self, fingerprint: u64) {
        self.files.lock().note_removed(fingerprint);
    }

    /// Marks a path as no longer active. If its record is unfinished, the next attempt is after `delay`.
    pub(super) fn finish(&self, key: FileKey, delay: Duration) {
        self.files.lock().finish(key, delay);
    }

    pub(super) fn retry_at(&self, key: FileKey) -> Option<Instant> {
        self.files.lock().retries.get(&key).map(|(at, _)| *at)
    }

    /// Counts an attempt at a file that was not as it was listed. Returns `None` if there are too many such files.
    pub(super) fn count_unstable(&self, key: FileKey, file: &SourceFile, retry: &TransferRetry) -> Option<Instability> {
        let mut files = self.files.lock();
        let unstable = files.count_unstable(key, &file.path, file.fingerprint())?;
        let attempts = unstable.attempts;
        let delay = backoff::jittered(retry.delay.0, retry.max_delay(), attempts - 1);
        if attempts > 1 {
            unstable.until = Instant::now() + delay;
        }
        Some(Instability { attempts, delay })
    }

    /// Returns whether the file was already found to differ from the listing that has this fingerprint.
    pub(super) fn was_unstable(&self, key: FileKey, listed: u64) -> bool {
        self.files
            .lock()
            .unstable
            .get(&key)
            .is_some_and(|last| last.listed == listed)
    }

    pub(super) fn note_stable(&self, key: FileKey) {
        self.files.lock().unstable.remove(&key);
    }
}

/// Outages. The callbacks run under the lock, so that their events are in order.
impl Queue {
    /// Starts or prolongs the back-off of `dependency`. The failures of files that were in flight together count once.
    pub(super) fn begin_outage(
        &self,
        dependency: Dependency,
        fault: &Fault,
        retry: &TransferRetry,
        on_first: impl FnOnce(),
    ) {
        let now = Instant::now();
        let outages = &mut self.files.lock().outages;
        if outages.is_empty() {
            on_first();
        }
        let previous = outages.get(&dependency);
        if previous.is_none_or(|outage| outage.until <= now) {
            let failures = previous.map_or(0, |outage| outage.failures) + 1;
            let outage = Outage {
                reason: fault.to_string(),
                obstacle: Obstacle::of(fault),
                failures,
                until: now + outage_delay(retry, failures),
            };
            outages.insert(dependency, outage);
            self.has_outage_news.notify_one();
        }
    }

    /// Continues the outages of an earlier run. Each is due for a trial, because this node may not share it.
    pub(super) fn restore_outages(&self, known: &[KnownOutage]) {
        let outages = &mut self.files.lock().outages;
        for known in known {
            let outage = Outage {
                reason: known.reason.clone(),
                obstacle: known.obstacle.clone(),
                failures: 0,
                until: Instant::now(),
            };
            outages.insert(known.dependency.clone(), outage);
        }
    }

    pub(super) fn outages(&self) -> Vec<KnownOutage> {
        let files = self.files.lock();
        let outages = files.outages.iter().map(|(dependency, outage)| KnownOutage {
            dependency: dependency.clone(),
            reason: outage.reason.clone(),
            obstacle: outage.obstacle.clone(),
        });
        outages.collect()
    }

    /// Waits until an outage may have begun, changed or ended.
    pub(super) async fn wait_for_outage_news(&self) {
        self.has_outage_news.notified().await;
    }

    /// Ends the outages that `select` picks.
    pub(super) fn end_outages(&self, select: impl Fn(&Dependency) -> bool, on_last: impl FnOnce()) {
        let outages = &mut self.files.lock().outages;
        let before = outages.len();
        outages.retain(|dependency, _| !select(dependency));
        if outages.len() < before {
            self.has_outage_news.notify_one();
            self.has_work.notify_one();
            if outages.is_empty() {
                on_last();
            }
        }
    }

    /// Returns why `dependency` is unavailable, while it is in its back-off.
    pub(super) fn outage(&self, dependency: &Dependency) -> Option<Fault> {
        let files = self.files.lock();
        let outage = files.outages.get(dependency)?;
        (outage.until > Instant::now()).then(|| outage.obstacle.clone().into_fault(&outage.reason))
    }

    /// Returns what has made `dependency` unavailable, until it is known to work again.
    pub(super) fn obstacle(&self, dependency: &Dependency) -> Option<Obstacle> {
        Some(self.files.lock().outages.get(dependency)?.obstacle.clone())
    }

    /// Returns the highest number of consecutive failures of any dependency.
    #[cfg(test)]
    pub(super) fn longest_outage(&self) -> u32 {
        self.files
            .lock()
            .outages
            .values()
            .map(|outage| outage.failures)
            .max()
            .unwrap_or(0)
    }

    /// Counts an attempt at an active file that has met an outage, and returns the delay before the next.
    pub(super) fn count_outage(&self, key: FileKey, retry: &TransferRetry) -> Duration {
        let outages = self.files.lock().active.get_mut(&key).map_or(1, |active| {
            active.outages += 1;
            active.outages
        });
        outage_delay(retry, outages)
    }
}

/// Status.
impl Queue {
    pub(super) fn load(&self) -> Load {
        let files = self.files.lock();
        Load {
            active: files.active.len(),
            working: files.working(),
            queued: files.queued(),
            overflow: files.overflow,
            retrying: files.retrying(),
            held: files.failed + files.in_doubt,
            unreleased: files.unreleased,
        }
    }

    pub(super) fn pending(&self, config: &Config) -> u64 {
        self.files.lock().pending(config)
    }

    /// Returns why the queued files wait for an operator, if there are any and they do.
    pub(super) fn hold_reason(&self, config: &Config) -> Option<&'static str> {
        let files = self.files.lock();
        if files.queued() == 0 {
            return None;
        }
        files.hold_reason(config)
    }

    /// Returns the part of the status that is about queued and recorded files.
    pub(super) fn report(&self, config: &Config) -> TransferReport {
        let files = self.files.lock();
        let shown = || files.active.values().filter_map(|active| active.shown.as_ref());
        let moving = shown().filter(|file| file.progress.is_moving.load(Ordering::Relaxed));
        let active = moving.take(MAX_ACTIVE_FILES).map(|file| ActiveFile {
            path: file.path.clone(),
            size: file.progress.size.load(Ordering::Relaxed),
            copied: file.progress.copied.load(Ordering::Relaxed),
            started_at: file.started_at,
        });

        let error = match files.outages.values().next() {
            Some(outage) => Some(outage.reason.clone()),
            None if files.queued() > 0 => files.hold_reason(config).map(str::to_owned),
            None => None,
        };

        let reason = |dependency: Dependency| files.outages.get(&dependency).map(|outage| outage.reason.clone());
        let destination_errors = config
            .routes
            .iter()
            .filter_map(|route| Some((route.spec.label(), reason(Dependency::Destination(route.key.clone()))?)))
            .collect();
        TransferReport {
            busy: !files.active.is_empty(),
            error,
            source_error: reason(Dependency::Scan),
            destination_errors,
            pending: files.pending(config),
            retrying: files.retries.len() as u64,
            failed: files.failed,
            in_doubt: files.in_doubt,
            held: files.unreleased,
            changing: files.bulk.len() as u64,
            active: active.collect(),
            ..TransferReport::default()
        }
    }
}

fn outage_delay(retry: &TransferRetry, failures: u32) -> Duration {
    backoff::jittered(
        retry.delay.0.min(MIN_OUTAGE_DELAY),
        retry.max_delay().min(MAX_OUTAGE_DELAY),
        failures,
    )
}
