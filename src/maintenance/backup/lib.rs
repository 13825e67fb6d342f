//! The `backup` job, which writes the backups of one `backup-schedule`, and its metrics.
//!
//! Retention relies on the job's record of what it wrote, never on the content of the folder. Files that others put
//! there are therefore neither deleted nor counted as backups.

pub mod files;
pub mod withdrawals;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::{Backup, BackupError, BackupSummary, NodeError, Passphrase, ReadError};
use argosy_events::metrics::Samples;
use argosy_events::{Event, EventOutcome, ReasonCode};
use argosy_model::catalog::{BackupSchedule, JobId, Kind, Object, ObjectKey, Secret, Storage, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Finding;
use argosy_model::ids::Name;
use argosy_model::path::{PathError, VirtualPath};
use argosy_node::NodeHandle;
use argosy_node::jobs::{self, Job, JobError, Lease, LeaseError, Runs};
use argosy_vfs::{Vfs, VfsError};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const JOB_KIND: &str = BackupSchedule::JOB_KIND;
const STATE_KEY: &str = "written";
/// Interval at which a schedule is checked for a due backup, and at which the metrics are refreshed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a failed backup is retried, unless the schedule is changed or its interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Time limit for confirming that this node has every committed change.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for one backup, including the deletion of old ones.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Maximum number of backups that a schedule tracks. Beyond `max_backups`, these are backups that it failed to delete.
const MAX_TRACKED_BACKUPS: usize = 2_000;

#[derive(Debug, thiserror::Error)]
enum ScheduleError {
    #[error("the backup folder is or contains a symbolic link; remove it or choose another folder")]
    SymbolicLink,
    #[error("failed to access the backup folder: {0}")]
    Storage(VfsError),
    #[error("the storage does not exist")]
    NoStorage,
    #[error("the backup timed out; check the storage")]
    Timeout,
    #[error(transparent)]
    Path(#[from] PathError),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Passphrase(#[from] NodeError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Lease(#[from] LeaseError),
}

impl From<VfsError> for ScheduleError {
    fn from(error: VfsError) -> Self {
        match error {
            VfsError::OutOfMount => Self::SymbolicLink,
            error => Self::Storage(error),
        }
    }
}

/// The backups that a schedule has written to its current folder and not yet deleted.
#[derive(Debug, Serialize, Deserialize)]
struct Written {
    storage: Name,
    folder: VirtualPath,
    /// Backups from before a restore or a recovery are never deleted: they may hold lost changes, or belong to a cluster
    /// that is still running.
    epoch: u64,
    /// Creation times in Unix milliseconds, in the order of creation.
    times: Vec<i64>,
}

impl Written {
    fn is_in_folder_of(&self, schedule: &BackupSchedule) -> bool {
        schedule.storage == self.storage && schedule.folder == self.folder
    }

    fn newest(&self) -> Option<i64> {
        self.times.last().copied()
    }
}

/// Returns whether a backup is due. One is also due after a change of folder, or if the clock was set far back.
fn is_due(schedule: &BackupSchedule, written: Option<&Written>, now: UnixMillis) -> bool {
    let newest = written
        .filter(|written| written.is_in_folder_of(schedule))
        .and_then(Written::newest);
    schedule.enabled && newest.is_none_or(|newest| (now.0 - newest).abs() >= schedule.interval.signed_millis())
}

/// Returns the path of a backup, such as `/backups/daily-20270131T120000Z.backup`.
fn file_path(schedule: &Object<BackupSchedule>, created_ms: i64) -> Result<VirtualPath, PathError> {
    let time = UnixMillis(created_ms).to_timestamp().strftime("%Y%m%dT%H%M%SZ");
    let name = format!("{}-{time}.backup", schedule.name);
    schedule.spec.folder.join(name.as_bytes())
}

/// The job that runs a backup schedule.
#[derive(Clone)]
pub struct BackupJob {
    /// This node.
    pub node: NodeHandle,
    /// The storages.
    pub vfs: Vfs,
    /// The history of files.
    pub journals: argosy_events::JournalStore,
}

impl Job for BackupJob {
    fn kind(&self) -> &'static str {
        JOB_KIND
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        view.backup_schedules.keys().cloned().collect()
    }

    fn objects(&self, name: &Name, _: &View) -> Vec<ObjectKey> {
        vec![ObjectKey::new(Kind::BackupSchedule, name)]
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let job = self.clone();
        Box::pin(async move {
            // The revision of the schedule whose last backup failed, and the time of the next attempt.
            let mut retry: Option<(u64, tokio::time::Instant)> = None;

            loop {
                let schedule = job.node.view().backup_schedules.get(&name).cloned();
                let schedule = schedule.ok_or("the schedule was deleted")?;
                let written = lease.load::<Written>(STATE_KEY).await?;
                let mut runs = Runs::read(&job.node, &JobId::new(JOB_KIND, &name)).await?;

                let now = tokio::time::Instant::now();
                let may_try = retry.is_none_or(|(revision, at)| revision != schedule.revision || now >= at);
                let has_new_key = job.node.view().storage_keys.values().any(|key| !key.spec.backed_up);
                let is_regular = is_due(&schedule.spec, written.as_ref(), job.node.clock.now());

                if !schedule.spec.enabled {
                    lease.report(None).await?;
                } else if runs.is_requested() || (may_try && (retry.is_some() || has_new_key || is_regular)) {
                    let result = tokio::time::timeout(BACKUP_TIMEOUT, job.back_up(&schedule, written, &lease)).await;
                    let error = job.record(&schedule, result.unwrap_or(Err(ScheduleError::Timeout)));
                    let retry_at = tokio::time::Instant::now() + RETRY_DELAY.min(schedule.spec.interval.0);
                    retry = error.is_some().then_some((schedule.revision, retry_at));

                    let written = lease.load::<Written>(STATE_KEY).await?;
                    runs.interval_start = written.as_ref().and_then(Written::newest).map(UnixMillis);
                    runs.finish(&lease, job.node.clock.now(), error).await?;
                }

                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }
}

impl BackupJob {
    /// Writes a backup and records it. Only then are the backups beyond `max_backups` deleted.
    async fn back_up(
        &self,
        schedule: &Object<BackupSchedule>,
        written: Option<Written>,
        lease: &Lease,
    ) -> Result<BackupSummary, ScheduleError> {
        let spec = &schedule.spec;
        let storage = self.node.view().storages.get(spec.storage.name()).cloned();
        let storage = storage.ok_or(ScheduleError::NoStorage)?;

        let is_extra = !is_due(spec, written.as_ref(), self.node.clock.now());
        let summary = self.write(schedule, &storage).await?;

        // Otherwise a few rotations or requests would displace all earlier backups.
        if is_extra {
            return Ok(summary);
        }

        let written = written.filter(|written| written.is_in_folder_of(spec) && written.epoch == summary.epoch);
        let mut written = written.unwrap_or_else(|| Written {
            storage: storage.name.clone(),
            folder: spec.folder.clone(),
            epoch: summary.epoch,
            times: Vec::new(),
        });

        // After a clock change, the name of an earlier backup that someone has removed can be used again.
        written.times.retain(|time| time / 1000 != summary.created_ms / 1000);
        written.times.push(summary.created_ms);
        written.times = written
            .times
            .split_off(written.times.len().saturating_sub(MAX_TRACKED_BACKUPS));
        lease.store(STATE_KEY, &written).await?;

        let expired = written.times.len().saturating_sub(spec.max_backups.max(1) as usize);
        if expired > 0 {
            let retained = written.times.split_off(expired);
            for time in std::mem::replace(&mut written.times, retained) {
                let path = file_path(schedule, time)?;
                if let Err(error) = self.files(schedule, &storage).remove(&path).await {
                    // The deletion is retried after the next backup.
                    tracing::warn!(schedule = %schedule.name, %path, %error, "failed to delete an old backup");
                    return Ok(summary);
                }
            }
            lease.store(STATE_KEY, &written).await?;
        }

        Ok(summary)
    }

    fn files(&self, schedule: &Object<BackupSchedule>, storage: &Arc<Object<Storage>>) -> argosy_vfs::SystemCaller {
        self.vfs.for_job(&format!("backup-schedule/{}", schedule.name), storage)
    }

    async fn write(
        &self,
        schedule: &Object<BackupSchedule>,
        storage: &Arc<Object<Storage>>,
    ) -> Result<BackupSummary, ScheduleError> {
        let context = Secret::context(Kind::BackupSchedule, &schedule.name);
        let passphrase = self.node.unseal(&context, &schedule.spec.passphrase.sealed).await?;
        self.node.linearize(READ_TIMEOUT).await?;
        let view = self.node.view();
        let backup = self
            .node
            .start_backup(Passphrase::new(passphrase)?, Some(self.journals.clone()))
            .await?;
        let summary = backup.summary.clone();
        let chunks = futures_util::stream::try_unfold(backup, |mut backup: Backup| async move {
            Ok::<_, ScheduleError>(backup.next_chunk().await?.map(|chunk| (chunk, backup)))
        });
        let path = file_path(schedule, summary.created_ms)?;
        self.files(schedule, storage).create_file(&path, chunks).await?;
        self.node.record_backup(&view).await;
        Ok(summary)
    }

    /// Records the event of an attempt, and returns its error.
    fn record(
        &self,
        schedule: &Object<BackupSchedule>,
        result: Result<BackupSummary, ScheduleError>,
    ) -> Option<String> {
        let error = result.as_ref().err().map(ToString::to_string);
        if let Some(error) = &error {
            tracing::error!(schedule = %schedule.name, error, "a scheduled backup failed");
        }
        let summary = result.ok();
        let path = summary
            .as_ref()
            .and_then(|summary| file_path(schedule, summary.created_ms).ok());
        self.node.journal.record(Event::ScheduledBackup {
            schedule: schedule.name.clone(),
            storage: schedule.spec.storage.name().clone(),
            storage_path: path.map(|path| path.to_string()),
            revision: summary.map(|summary| summary.revision),
            outcome: error.clone().map_or(EventOutcome::Success, |reason| {
                EventOutcome::Failed(ReasonCode::JobFailed, reason)
            }),
        });
        error
    }
}

/// The time of each schedule's newest backup. It is cached because a scrape must not read from disk.
#[derive(Clone, Default)]
pub struct BackupTimes(Arc<Mutex<BTreeMap<Name, Option<i64>>>>);

impl BackupTimes {
    /// Refreshes the times indefinitely.
    pub async fn refresh(self, node: NodeHandle) {
        loop {
            let names: Vec<Name> = node.view().backup_schedules.keys().cloned().collect();
            let mut times = BTreeMap::new();
            for name in names {
                let written = jobs::read_state::<Written>(&node, &JobId::new(JOB_KIND, &name), STATE_KEY).await;
                times.insert(name, written.ok().flatten().and_then(|written| written.newest()));
            }
            *self.0.lock() = times;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns each enabled schedule with the milliseconds since its last backup, or since it was changed if it has none.
    fn ages<'a>(&self, view: &'a View, now: UnixMillis) -> Vec<(&'a Object<BackupSchedule>, i64)> {
        let age = |(name, newest): (&Name, &Option<i64>)| {
            let schedule = view
                .backup_schedules
                .get(name)
                .filter(|schedule| schedule.spec.enabled)?;
            Some((&**schedule, (now.0 - newest.unwrap_or(schedule.changed_at.0)).max(0)))
        };
        self.0.lock().iter().filter_map(age).collect()
    }

    /// Returns a warning for each schedule that has missed two backups.
    pub fn warnings(&self, view: &View, now: UnixMillis) -> Vec<Finding> {
        let warning = |(schedule, age): (&Object<BackupSchedule>, i64)| {
            let name = &schedule.name;
            let missed = age.checked_div(schedule.spec.interval.signed_millis())?;
            let message = format!("backup schedule {name} has missed {missed} backups");
            (missed >= 2).then(|| {
                Finding::about(Kind::BackupSchedule, name, message)
                    .since(Some(UnixMillis(now.0 - age) + schedule.spec.interval.0))
            })
        };
        self.ages(view, now).into_iter().filter_map(warning).collect()
    }

    /// Reports the age and interval of each enabled schedule. Every node reports the same values.
    pub fn report_metrics(&self, samples: &mut Samples, view: &View, now: UnixMillis) {
        for (schedule, age) in self.ages(view, now) {
            let name = &schedule.name;
            samples.gauge(
                "argosy_backup_age_seconds",
                "Time since the schedule's last successful backup, or since it was changed if it has none.",
                &[("schedule", name.as_str())],
                age as f64 / 1000.0,
            );
            samples.gauge(
                "argosy_backup_interval_seconds",
                "Configured time between two backups of the schedule.",
                &[("schedule", name.as_str())],
                schedule.spec.interval.0.as_secs_f64(),
            );
        }
    }
}
