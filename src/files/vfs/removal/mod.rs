//! The job that moves the files of a deleted partner or account aside, moves them back, or deletes them.
//!
//! Every step can be repeated, so a run keeps no progress and another node can take over at any time.

pub(crate) mod sweep;

use std::time::Duration;

use argosy_events::Event;
use argosy_events::metrics::Samples;
use argosy_model::catalog::archive::{ARCHIVE_FOLDER, owner_folder};
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::tables::quota_usage::QuotaOp;
use argosy_model::catalog::tables::removals::{Removal, RemovalDone, RemovalState};
use argosy_model::catalog::{Kind, ObjectKey, OperationalOp, StoragePath, Transaction, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_util::task::dyn_async;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::sweep::{Fence, Sweep};
use crate::upload::owner::account_staging_area;
use crate::{Vfs, VfsError};

/// How long the first sweep waits for a member to confirm the deletion. An isolated one has stopped its transfers by then.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(7);
/// Time for a member to stop the transfers of the partner, and for its last writes to end.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// How long a run changes files after the cluster has last confirmed its lease.
const CONFIRMATION_TTL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which the members are asked after the first sweep.
const MEMBER_INTERVAL: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of passes after which a run fails if files still appear.
const MAX_PASSES: usize = 5;
/// Maximum number of removals that are worked on at a time, and of further ones that are retried.
const MAX_RUNS: usize = 64;
/// Maximum number of folders in an event.
const MAX_EVENT_FOLDERS: usize = 10;

/// Does the work that the catalog has recorded for the files of deleted partners.
#[derive(Clone)]
pub struct RemovalJob {
    /// This node.
    pub node: NodeHandle,
    /// Its storages.
    pub vfs: Vfs,
}

impl Job for RemovalJob {
    fn kind(&self) -> &'static str {
        Removal::JOB_KIND
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        let removals = view.operational.removals.iter();
        let unfinished = removals.filter(|(_, removal)| removal.state != RemovalState::Kept);

        // Those that fail must not keep the others from starting.
        let (failing, others): (Vec<_>, Vec<_>) = unfinished.partition(|(_, removal)| removal.error(view).is_some());
        let running = failing
            .into_iter()
            .take(MAX_RUNS)
            .chain(others.into_iter().take(MAX_RUNS));
        running.map(|(name, _)| name.clone()).collect()
    }

    fn objects(&self, name: &Name, view: &View) -> Vec<ObjectKey> {
        let bases = view.operational.removals.get(name).map(|removal| removal.bases());
        bases
            .iter()
            .flatten()
            .map(|base| ObjectKey::new(Kind::Storage, &base.storage))
            .collect()
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        Box::pin(self.clone().follow(name, lease))
    }
}

impl RemovalJob {
    async fn follow(self, name: Name, lease: Lease) -> Result<(), JobError> {
        loop {
            let removal = self.node.view().operational.removals.get(&name).cloned();
            if let Some(removal) = removal.filter(|removal| removal.state != RemovalState::Kept) {
                let run = Run {
                    job: &self,
                    lease: &lease,
                    removal: &removal,
                    confirmed_at: Mutex::new(None),
                };
                let result = run.complete().await;
                if run.is_current() {
                    result?;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The work for one state of a removal.
struct Run<'a> {
    job: &'a RemovalJob,
    lease: &'a Lease,
    removal: &'a Removal,
    confirmed_at: Mutex<Option<Instant>>,
}

#[dyn_async]
impl Fence for Run<'_> {
    async fn check(&self) -> Result<(), JobError> {
        let now = Instant::now();
        let confirmed_at = *self.confirmed_at.lock();
        // After a pause of this process, another node may have finished, and a successor may have the folders.
        if confirmed_at.is_none_or(|at| now.duration_since(at) > CONFIRMATION_TTL) {
            self.commit(Vec::new()).await?;
            *self.confirmed_at.lock() = Some(now);
        }
        if self.is_current() {
            Ok(())
        } else {
            Err("the work has been replaced".into())
        }
    }
}

impl Run<'_> {
    fn is_current(&self) -> bool {
        let view = self.job.node.view();
        view.operational
            .removals
            .of(self.removal.id)
            .is_some_and(|current| **current == *self.removal)
    }

    async fn commit(&self, operational: Vec<OperationalOp>) -> Result<(), JobError> {
        self.lease
            .commit(Transaction {
                operational,
                ..Transaction::default()
            })
            .await?;
        Ok(())
    }

    /// Does the work on every storage, and returns whether files are kept afterwards.
    async fn process_all(&self) -> Result<bool, JobError> {
        let removal = self.removal;
        let mut has_kept_files = false;
        for base in removal.bases() {
            let result = Box::pin(self.process(&base)).await;
            has_kept_files |= result.map_err(|error| {
                format!(
                    "failed to process the files of {} on storage `{}`: {error}",
                    removal.owner, base.storage
                )
            })?;
        }
        Ok(has_kept_files)
    }

    async fn complete(&self) -> Result<(), JobError> {
        let removal = self.removal;
        if matches!(removal.state, RemovalState::Moving | RemovalState::Deleting) {
            Box::pin(self.wait_for_members()).await?;
        }

        let has_kept_files = self.process_all().await?;
        // The check of the lease is one more operation.
        for rescans in self.quota_rescans().chunks(MAX_OPERATIONAL_OPS - 1) {
            self.commit(rescans.to_vec()).await?;
        }

        self.lease.report(None).await?;

        // Recorded first, because the report ends this job at any moment.
        let action = match removal.state {
            RemovalState::Moving | RemovalState::Kept => "moved aside",
            RemovalState::Deleting | RemovalState::Purging => "deleted",
            RemovalState::Restoring => "moved back",
        };
        let tenant = removal.current_tenant(&self.job.node.view()).cloned();
        self.job.node.journal.record(Event::PartnerFilesProcessed {
            kind: removal.owner.kind.as_str().to_owned(),
            name: removal.owner.name.clone(),
            action: action.to_owned(),
            revision: removal.revision,
            folders: removal
                .locations()
                .take(MAX_EVENT_FOLDERS)
                .map(ToString::to_string)
                .collect(),
            tenant,
        });

        let done = RemovalDone {
            id: removal.id,
            state: removal.state,
            has_kept_files,
        };
        self.commit(vec![OperationalOp::RemovalDone(done)]).await
    }

    /// Waits until no member serves the partner any more. The catalog withholds its folders for that long.
    async fn wait_for_members(&self) -> Result<(), JobError> {
        let deadline = Instant::now() + MEMBER_TIMEOUT;
        let mut has_swept = false;
        while let Some(node) = self.serving_member().await {
            if !self.is_current() {
                return Err("the work has been replaced".into());
            }

            if Instant::now() < deadline {
                sleep(POLL_INTERVAL).await;
                continue;
            }

            if !has_swept {
                // The partner could still download its files from that node.
                self.process_all().await?;
                has_swept = true;
            }

            let reason = format!(
                "node `{node}` has not confirmed the deletion and may still serve the files; reconnect that node, \
                 or stop and remove it"
            );
            self.lease.report(Some(reason)).await?;
            sleep(MEMBER_INTERVAL).await;
        }

        sleep(SETTLE_TIME).await;
        Ok(())
    }

    /// Returns the name of a member that has not enforced the deletion, and may still serve clients.
    async fn serving_member(&self) -> Option<String> {
        let node = &self.job.node;
        for response in node.member_reports(CALL_TIMEOUT).await {
            let enforced = response.result.as_ref().ok().map(|report| report.revision);
            if enforced < Some(self.removal.revision) {
                return Some(response.member.name.to_string());
            }
        }
        None
    }

    /// Does the work below `base`, and returns whether files are kept there afterwards.
    async fn process(&self, base: &StoragePath) -> Result<bool, JobError> {
        let removal = self.removal;
        let storage = self.job.node.view().storages.get(&base.storage).cloned();
        let storage = storage.ok_or("the storage does not exist")?;

        let job = format!("{}/{}", Removal::JOB_KIND, removal.id);
        let sweep = Sweep {
            files: self.job.vfs.for_job(&job, &storage),
            fence: self,
        };

        let kept = removal.kept_in(&base.path)?;
        let mut steps: Vec<(VirtualPath, Option<VirtualPath>)> = Vec::new();
        match removal.state {
            RemovalState::Kept => {}
            RemovalState::Purging => steps.push((kept.clone(), None)),
            RemovalState::Restoring => steps.push((kept.clone(), Some(base.path.clone()))),
            RemovalState::Moving | RemovalState::Deleting => {
                self.remove_partial_uploads(&sweep).await?;
                let folders = self.folders(&sweep, base).await?;
                for folder in folders {
                    let target = folder.rebase(&base.path, &kept).ok_or("a path is too long")?;
                    steps.push((folder, (removal.state == RemovalState::Moving).then_some(target)));
                }
            }
        }

        for _ in 0..MAX_PASSES {
            let mut has_found = false;
            for (from, to) in &steps {
                has_found |= sweep.clear(from, to.as_ref()).await?;
            }
            if !has_found {
                return Ok(sweep.file_type(&kept).await?.is_some());
            }
        }

        Err("something keeps writing to its folders; stop that".into())
    }

    /// Returns the folders of the partner below `base`, including those in the archive.
    async fn folders(&self, sweep: &Sweep<'_>, base: &StoragePath) -> Result<Vec<VirtualPath>, JobError> {
        let mut folders = Vec::new();
        for removed in &self.removal.folders {
            if removed.folder.storage == base.storage && removed.base == base.path {
                folders.push(removed.folder.path.clone());
            }
        }
        let archive = base.path.join(ARCHIVE_FOLDER.as_bytes())?;
        if sweep.file_type(&archive).await?.is_none() {
            return Ok(folders);
        }
        let mut listing = sweep.files.list(&archive).await?;
        while let Some(day) = listing.next(1).await?.pop() {
            let own = owner_folder(Some(self.removal.id));
            folders.push(archive.join(&day.name)?.join(own.as_bytes())?);
            for (transfer, _) in self.removal.archives.iter().filter(|(_, own)| own == base) {
                folders.push(archive.join(&day.name)?.join(transfer.as_str().as_bytes())?);
            }
        }
        Ok(folders)
    }

    /// Removes the interrupted uploads of the accounts, which nobody can resume.
    async fn remove_partial_uploads(&self, sweep: &Sweep<'_>) -> Result<(), VfsError> {
        for (account, id) in &self.removal.accounts {
            let (backend, mut request) = sweep.files.request_change(&VirtualPath::root())?;
            request.caller.owner = account_staging_area(account, *id);
            match backend.trim_partials(&request, 0).await {
                Ok(()) | Err(VfsError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the requests to measure each folder with a quota whose usage may have changed.
    fn quota_rescans(&self) -> Vec<OperationalOp> {
        let view = self.job.node.view();
        let mut rescans = Vec::new();
        for folder in view.operational.quotas.folders.keys() {
            let place = view.place(folder);
            if self.removal.locations().any(|own| view.place(own).overlaps(&place)) {
                rescans.push(OperationalOp::Quota {
                    folder: folder.clone(),
                    change: QuotaOp::Rescan,
                });
            }
        }
        rescans
    }
}

/// Reports the deleted partners that have files. Every node reports the same values.
pub fn report_metrics(samples: &mut Samples, view: &View) {
    let removals = &view.operational.removals;
    let kept = removals
        .values()
        .filter(|removal| removal.state == RemovalState::Kept)
        .count();
    for (state, count) in [("kept", kept), ("pending", removals.len() - kept)] {
        samples.gauge(
            "argosy_deleted_partners",
            "Deleted partners and accounts that have files, by state: `kept`, or `pending` while a job moves or deletes them.",
            &[("state", state)],
            count as f64,
        );
    }
}
