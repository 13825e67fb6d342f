//! The background work of quotas: each node's usage reports, and the job that counts the files in folders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Event;
use argosy_events::metrics::Samples;
use argosy_model::access::{configured_quotas, has_inherited_quotas};
use argosy_model::catalog::tables::quota_usage::{Amount, FolderUsage, QuotaLabel, QuotaOp, ScanNeed};
use argosy_model::catalog::{Kind, ObjectKey, OperationalOp, StoragePath, Transaction, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_node::supervisor::StopSignal;
use argosy_node::{NodeHandle, Proposal};
use argosy_session::Registry;
use argosy_util::task::blocking;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{Vfs, VfsError};

/// Time between two regular reports of a node.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a response to a report after which a node continues as it does without a quorum.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which a node without a quorum, or the job, looks for something to do.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of folders in one command.
const MAX_BATCH: usize = 100;
/// Maximum number of folders that are scanned at once.
const MAX_SCANS: usize = 4;
/// Time between two regular scans of a folder.
const SCAN_INTERVAL: TimeSpan = TimeSpan::days(1);
/// The same for a folder that other programs empty, while it has files.
const HANDOVER_SCAN_INTERVAL: TimeSpan = TimeSpan::mins(1);
/// Work that is triggered repeatedly pauses for this multiple of the time that it took.
const PAUSE_FACTOR: u32 = 4;
/// Delay before a failed scan is repeated.
const SCAN_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Interval at which the job looks for folders that no longer have a quota, if the configuration does not change.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(10);
/// Time without a write after which the folder of an external user is no longer listed and scanned.
const FORGET_EXTERNAL_AFTER: TimeSpan = TimeSpan::days(90);

fn transaction(changes: impl IntoIterator<Item = (StoragePath, QuotaOp)>) -> Transaction {
    let operation = |(folder, change)| OperationalOp::Quota { folder, change };
    Transaction {
        operational: changes.into_iter().map(operation).collect(),
        ..Transaction::default()
    }
}

/// Sends this node's reports. After `stop`, returns its reservations once all sessions have ended.
pub async fn report_usage(node: NodeHandle, vfs: Vfs, registry: Arc<Registry>, stop: StopSignal) {
    // Orphans are counted in a separate loop, so that a storage that hangs does not hold up the reports.
    let count_orphans = async {
        loop {
            sleep(REPORT_INTERVAL).await;
            vfs.count_orphans().await;
        }
    };
    tokio::select! {
        () = send_reports(node, &vfs, registry, stop) => {}
        () = count_orphans => {}
    }
}

async fn send_reports(node: NodeHandle, vfs: &Vfs, registry: Arc<Registry>, mut stop: StopSignal) {
    let accounting = vfs.quota_accounting();
    loop {
        let is_stopping = *stop.borrow();
        let is_last = is_stopping && registry.count() == 0;
        let status = node.status();
        accounting.set_cluster(status.members.len(), status.quorum);

        let reports = if status.quorum {
            accounting.take_reports(is_last)
        } else {
            Vec::new()
        };

        for batch in reports.chunks(MAX_BATCH) {
            let changes = batch.iter().cloned();
            let changes = changes.map(|(folder, report)| (folder, QuotaOp::Report(report)));
            // The same proposal is repeated, so that the changes are added once.
            let proposal = node.propose(transaction(changes));
            while !commit(&node, &proposal).await {
                accounting.set_cluster(status.members.len(), false);
                if *stop.borrow() {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }

            accounting.set_cluster(status.members.len(), true);
            accounting.acknowledge(batch.iter().map(|(folder, _)| folder));
        }

        if is_last {
            return accounting.set_cluster(status.members.len(), false);
        }

        let interval = if status.quorum && !is_stopping {
            REPORT_INTERVAL
        } else {
            POLL_INTERVAL
        };
        tokio::select! {
            _ = timeout(interval, accounting.report_due()) => {}
            _ = stop.wait_for(|stop| *stop), if !is_stopping => {}
        }
    }
}

/// Returns whether `proposal` was committed and this node has applied it.
async fn commit(node: &NodeHandle, proposal: &Proposal<'_>) -> bool {
    match proposal.submit(REPORT_TIMEOUT).await {
        Ok(committed) => node.applied(committed.revision, REPORT_TIMEOUT).await.is_ok(),
        Err(error) => {
            tracing::debug!(%error, "failed to report the usage of quotas; will retry");
            false
        }
    }
}

/// The job that keeps the list of folders with a quota current, and scans them.
#[derive(Clone)]
pub struct QuotaJob {
    /// This node.
    pub node: NodeHandle,
    /// The storages.
    pub vfs: Vfs,
}

impl Job for QuotaJob {
    fn kind(&self) -> &'static str {
        "quota"
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        let is_needed = !view.operational.quotas.folders.is_empty()
            || view.accounts.with_quotas().next().is_some()
            || view.tenants.values().any(|tenant| tenant.spec.max_size.is_some())
            || view.partners.values().any(|partner| partner.spec.quota().is_set())
            || has_inherited_quotas(view);
        if !is_needed {
            return Vec::new();
        }
        Name::parse("rescan").into_iter().collect()
    }

    fn objects(&self, _: &Name, view: &View) -> Vec<ObjectKey> {
        let folders = view.operational.quotas.folders.keys();
        let storages: BTreeSet<&Name> = folders.map(|folder| &folder.storage).collect();
        storages
            .into_iter()
            .map(|name| ObjectKey::new(Kind::Storage, name))
            .collect()
    }

    fn run(&self, _: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let job = self.clone();
        Box::pin(async move { tokio::try_join!(job.follow_catalog(&lease), job.scan_folders(&lease)).map(drop) })
    }
}

/// A scan that has ended.
struct Scan {
    before: Arc<FolderUsage>,
    started_revision: u64,
    duration: Duration,
    result: Result<Amount, VfsError>,
}

impl QuotaJob {
    /// Starts and stops counting folders as their quotas are set and removed.
    async fn follow_catalog(&self, lease: &Lease) -> Result<(), JobError> {
        loop {
            let view = self.node.view();
            let started = Instant::now();
            let source = view.clone();
            let configured = blocking(move || configured_quotas(&source)).await?;
            let mut pause = started.elapsed() * PAUSE_FACTOR;
            let mut reconcile_at = Instant::now();
            let mut latest = view.clone();
            let kinds = [
                Kind::Account,
                Kind::Group,
                Kind::IdentityProvider,
                Kind::Tenant,
                Kind::Partner,
                Kind::Transfer,
            ];
            while kinds.iter().all(|kind| view.changed(&latest, *kind).is_empty()) {
                if reconcile_at <= Instant::now() {
                    for batch in reconcile(&latest, &configured, self.node.clock.now()).chunks(MAX_BATCH) {
                        lease.commit(transaction(batch.iter().cloned())).await?;
                    }
                    reconcile_at = Instant::now() + RECONCILE_INTERVAL;
                }
                sleep(std::mem::take(&mut pause).max(POLL_INTERVAL)).await;
                latest = self.node.view();
            }
        }
    }

    async fn scan_folders(&self, lease: &Lease) -> Result<(), JobError> {
        let mut scans = JoinSet::new();
        let mut running = BTreeSet::new();
        let mut not_before = BTreeMap::new();
        let mut failures = BTreeMap::new();
        loop {
            let view = self.node.view();
            let now = self.node.clock.now();
            let folders = &view.operational.quotas.folders;
            not_before.retain(|_, at| *at > Instant::now());
            let is_in_use = |folder: &StoragePath| view.disabled_partner_of(Kind::Storage, &folder.storage).is_none();
            failures.retain(|folder, _| folders.contains_key(folder) && is_in_use(folder));
            let mut due: Vec<_> = folders.values().filter(|usage| is_due(usage, now)).collect();
            due.retain(|usage| !running.contains(&usage.folder) && !not_before.contains_key(&usage.folder));
            due.retain(|usage| is_in_use(&usage.folder));
            due.sort_by_key(|usage| usage.scan);

            let deadline = Instant::now() + POLL_INTERVAL;
            let mut ended = Vec::new();
            while ended.len() < MAX_BATCH {
                while scans.len() < MAX_SCANS
                    && let Some(usage) = due.pop()
                {
                    running.insert(usage.folder.clone());
                    scans.spawn(scan(self.vfs.clone(), usage.clone(), view.revision));
                }
                match timeout_at(deadline, scans.join_next()).await {
                    Ok(Some(scan)) => ended.push(scan?),
                    _ => break,
                }
            }
            if ended.is_empty() {
                tokio::time::sleep_until(deadline).await;
            }

            let mut changes = Vec::new();
            let mut events = Vec::new();
            for scan in ended {
                let folder = scan.before.folder.clone();
                let used_before = scan.before.used;
                running.remove(&folder);
                let found = match scan.result {
                    Ok(found) => found,
                    Err(error) => {
                        let message = format!("failed to scan {}:{}: {error}", folder.storage, folder.path);
                        not_before.insert(folder.clone(), Instant::now() + SCAN_RETRY_DELAY);
                        failures.insert(folder, message);
                        continue;
                    }
                };
                failures.remove(&folder);
                not_before.insert(folder.clone(), Instant::now() + scan.duration * PAUSE_FACTOR);
                let correction = found - used_before;
                if correction != Amount::ZERO || scan.before.scanned_at.is_none() {
                    events.push(Event::QuotaRescanned {
                        storage: folder.storage.clone(),
                        folder: folder.path.to_string(),
                        used_bytes: found.bytes,
                        used_files: found.files,
                        corrected_bytes: correction.bytes,
                        corrected_files: correction.files,
                    });
                }
                let started_revision = scan.started_revision;
                changes.push((
                    folder,
                    QuotaOp::Scanned {
                        found,
                        used_before,
                        started_revision,
                    },
                ));
            }
            if !changes.is_empty() {
                lease.commit(transaction(changes)).await?;
            }
            for event in events {
                self.node.journal.record(event);
            }
            lease.report(failures.values().next().cloned()).await?;
        }
    }
}

async fn scan(vfs: Vfs, before: Arc<FolderUsage>, started_revision: u64) -> Scan {
    let started = Instant::now();
    Scan {
        result: vfs.measure_folder(&before.folder).await,
        duration: started.elapsed(),
        before,
        started_revision,
    }
}

fn is_older(time: UnixMillis, age: TimeSpan, now: UnixMillis) -> bool {
    now.0.saturating_sub(time.0) > age.signed_millis()
}

fn is_due(usage: &FolderUsage, now: UnixMillis) -> bool {
    let may_shrink = usage.label.is_handed_over && usage.used != Amount::ZERO;
    let interval = if may_shrink {
        HANDOVER_SCAN_INTERVAL
    } else {
        SCAN_INTERVAL
    };

    usage.scan == ScanNeed::Now
        || usage.scan == ScanNeed::WhenIdle && usage.reservations.is_empty()
        || usage.scanned_at.is_none_or(|at| is_older(at, interval, now))
        // The node may have written files that it never reported.
        || usage.reservations.values().any(|reservation| reservation.is_expired(now))
}

/// Returns the changes after which the counted folders are the `configured` ones and those of active external users.
fn reconcile(
    view: &View,
    configured: &BTreeMap<StoragePath, QuotaLabel>,
    now: UnixMillis,
) -> Vec<(StoragePath, QuotaOp)> {
    let folders = &view.operational.quotas.folders;
    let has_inherited = has_inherited_quotas(view);
    let outdated = configured.iter();
    let outdated = outdated.filter(|(folder, label)| folders.get(*folder).is_none_or(|usage| usage.label != **label));
    let track = outdated.map(|(folder, label)| (folder.clone(), QuotaOp::Track(label.clone())));
    let is_needed = |usage: &FolderUsage| {
        let is_external = has_inherited && usage.label.is_external() && usage.label.limit.is_set();
        configured.contains_key(&usage.folder)
            || is_external
                && view.storages.contains_key(&usage.folder.storage)
                && !is_older(usage.active_at, FORGET_EXTERNAL_AFTER, now)
    };
    let unneeded = folders.values().filter(|usage| !is_needed(usage));
    let forget = unneeded.map(|usage| (usage.folder.clone(), QuotaOp::Forget));
    track.chain(forget).collect()
}

/// Reports the refusals of this node, and the replicated usage by storage.
pub fn report_metrics(samples: &mut Samples, view: &View, vfs: &Vfs) {
    samples.counter(
        "argosy_quota_refusals_total",
        "Operations that this node refused because of a quota.",
        &[],
        vfs.quota_accounting().refusals() as f64,
    );

    let mut counts = BTreeMap::<_, u32>::new();
    for usage in view.operational.quotas.folders.values() {
        let limit = usage.label.limit.amount();
        let state = if usage.scanned_at.is_none() {
            "unscanned"
        } else if usage.used.bytes >= limit.bytes || usage.used.files >= limit.files {
            "full"
        } else if usage.used.fits(limit - limit.share(10)) {
            "ok"
        } else {
            "nearly-full"
        };
        *counts.entry((usage.folder.storage.as_str(), state)).or_default() += 1;
    }

    for ((storage, state), count) in counts {
        samples.gauge(
            "argosy_quota_folders",
            "Folders that have a quota, by state: `ok`, `nearly-full` (above 90%), `full` or `unscanned`.",
            &[("storage", storage), ("state", state)],
            count,
        );
    }
}
