//! Starts the background workers of a node under its [`Supervisor`].

use std::sync::Arc;
use std::time::Instant;

use argosy_admin::traffic::TrafficSampler;
use argosy_audit::AuditIndex;
use argosy_auth::Authenticator;
use argosy_cluster::Cluster;
use argosy_events::{Journal, JournalStore};
use argosy_model::catalog::Catalog;
use argosy_session::Registry;
use argosy_storage::object::MemoryBudget;
use argosy_vfs::Vfs;
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinHandle;

use super::accounts::lock_service::{self, LockService};
use super::accounts::{bandwidth, bans, last_used, session_slots};
use super::audit::replication::Replication;
use super::audit::retention::Retention;
use super::backup_schedule::{BackupJob, BackupTimes};
use super::certificate_renewal::CertificateRenewal;
use super::cluster::clock_skew::Clocks;
use super::cluster::{cluster_events, data_dirs, reseal};
use super::crl_refresh::CrlRefresher;
use super::jobs::{Job, JobContext, runner, scheduler};
use super::quotas::{self, QuotaJob};
use super::staging_gc;
use super::storage_probe::StorageProbes;
use super::supervisor::WorkerKind::{Essential, Housekeeping};
use super::supervisor::{StopSignal, Supervisor, until_stopped};
use super::transfers::{ArrivalForwarder, TransferJob};
use crate::reconcile::{EnforcementStatus, Reconciler};

/// The handles that housekeeping workers use. Every run of a worker gets a clone.
#[derive(Clone)]
pub struct WorkerContext {
    pub cluster: Cluster<Catalog>,
    pub node: String,
    pub clocks: Clocks,
    pub journal: Journal,
    pub journals: JournalStore,
    pub replication: Arc<Replication>,
    pub registry: Arc<Registry>,
    pub vfs: Vfs,
    pub locks: Arc<LockService>,
    pub backup_times: BackupTimes,
    pub traffic: Arc<TrafficSampler>,
    pub enforced: watch::Receiver<EnforcementStatus>,
    pub probes: StorageProbes,
    pub object_store_memory: MemoryBudget,
    pub transfer_job: TransferJob,
    pub arrivals: Arc<ArrivalForwarder>,
    pub replica_problems: watch::Sender<Vec<String>>,
}

/// Starts the housekeeping workers and returns them in the order in which shutdown waits for them.
pub fn start_housekeeping(supervisor: &Supervisor, context: WorkerContext, stop: StopSignal) -> Vec<JoinHandle<()>> {
    // Survives restarts, so that a restart does not make the cleanup trust a clock that has jumped ahead.
    let jump_detector = staging_gc::ClockJumpDetector::new(context.clocks.cluster.now(), Instant::now());
    let jump_detector = Arc::new(parking_lot::Mutex::new(jump_detector));
    let mut workers = Spawner {
        supervisor,
        context,
        stop,
        tasks: Vec::new(),
    };
    workers.spawn("clock-skew", |cx, stop| cx.clocks.run(cx.cluster, stop));
    workers.spawn("session-slots", |cx, stop| {
        session_slots::broadcast_updates(cx.cluster, cx.registry, stop)
    });
    workers.spawn("bandwidth-shares", |cx, stop| {
        until_stopped(stop, bandwidth::exchange_demands(cx.cluster, cx.registry))
    });
    workers.spawn("last-used", |cx, stop| {
        last_used::run(cx.cluster, cx.registry, cx.clocks.cluster, cx.node, stop)
    });
    workers.spawn("credential-cleanup", |cx, stop| {
        super::accounts::temporary_credentials::run(cx.cluster, cx.clocks.cluster, cx.node, stop)
    });
    workers.spawn("quota-reports", quotas::report_usage);
    workers.spawn("reseal", |cx, stop| {
        reseal::run(cx.cluster, cx.clocks.cluster, cx.node, stop)
    });
    workers.spawn("crl-refresh", |cx, stop| {
        CrlRefresher::new(cx.cluster, cx.clocks.cluster, cx.journal, &cx.node).run(stop)
    });
    workers.spawn("cluster-events", |cx, stop| {
        cluster_events::record(
            cx.cluster,
            cx.vfs,
            cx.probes,
            cx.journal,
            cx.enforced,
            cx.replica_problems,
            stop,
        )
    });
    workers.spawn("data-dirs", |cx, stop| {
        until_stopped(stop, data_dirs::run(cx.cluster, cx.vfs))
    });
    workers.spawn("storage-probe", |cx, stop| {
        until_stopped(stop, cx.probes.run(cx.cluster, cx.vfs))
    });
    workers.spawn("object-store-memory", |cx, stop| {
        until_stopped(
            stop,
            super::object_stores::follow_memory_limit(cx.cluster, cx.object_store_memory),
        )
    });
    workers.spawn("lock-expiry", |cx, stop| {
        lock_service::remove_expired(cx.cluster, cx.clocks.cluster, cx.node, stop)
    });
    workers.spawn("sign-out-retry", |cx, stop| {
        lock_service::retry_sign_outs(cx.locks, stop)
    });
    workers.spawn("ban-expiry", |cx, stop| {
        bans::remove_expired(cx.cluster, cx.clocks.cluster, cx.node, stop)
    });
    workers.spawn("audit-retention", |cx, stop| {
        let retention = Retention {
            replication: cx.replication,
            cluster: cx.cluster,
            node: cx.node,
        };
        until_stopped(stop, retention.run(cx.enforced))
    });
    workers.spawn("backup-age", |cx, stop| {
        until_stopped(stop, cx.backup_times.refresh(cx.cluster))
    });
    workers.spawn("traffic", |cx, stop| {
        until_stopped(stop, cx.traffic.run(cx.registry, cx.journal, cx.clocks.cluster))
    });
    workers.spawn("job-scheduler", |cx, stop| {
        until_stopped(stop, scheduler::run(job_context(&cx)))
    });
    workers.spawn("job-runner", |cx, stop| {
        until_stopped(stop, runner::run(job_context(&cx), cx.journal))
    });
    workers.spawn("transfer-arrivals", |cx, stop| {
        until_stopped(stop, cx.arrivals.run(cx.cluster))
    });
    workers.spawn("staging-gc", move |cx, stop| {
        staging_gc::run(cx.vfs, cx.cluster, cx.clocks, jump_detector.clone(), stop)
    });
    workers.tasks
}

/// Starts the worker that rechecks the users of identity providers. It runs until all sessions have ended.
pub fn start_rechecks(
    supervisor: &Supervisor,
    authenticator: Authenticator,
    registry: Arc<Registry>,
    stop: StopSignal,
) {
    supervisor.spawn("identity-recheck", Housekeeping, stop, move |stop| {
        let (authenticator, registry) = (authenticator.clone(), registry.clone());
        until_stopped(stop, async move { authenticator.watch_providers(&registry).await })
    });
}

/// Starts the worker that keeps the search index up to date.
pub fn start_indexer(supervisor: &Supervisor, index: Arc<AuditIndex>, stop: StopSignal) {
    supervisor.spawn("audit-index", Housekeeping, stop, move |mut stop| {
        let run = index.clone().run();
        async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => Ok(()),
                result = run => result.map(|never| match never {}),
            }
        }
    });
}

/// Starts the worker that copies the journals of the other nodes.
pub fn start_replication(
    supervisor: &Supervisor,
    replication: Arc<Replication>,
    cluster: Cluster<Catalog>,
    stop: StopSignal,
) {
    supervisor.spawn("audit-replication", Housekeeping, stop, move |mut stop| {
        let run = replication.clone().run(cluster.clone());
        async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => Ok(()),
                result = run => result,
            }
        }
    });
}

/// Returns the kinds of job.
fn jobs(cx: &WorkerContext) -> Vec<Arc<dyn Job>> {
    let backup = BackupJob {
        cluster: cx.cluster.clone(),
        vfs: cx.vfs.clone(),
        clock: cx.clocks.cluster.clone(),
        journal: cx.journal.clone(),
    };
    let renewal = CertificateRenewal {
        cluster: cx.cluster.clone(),
        clock: cx.clocks.cluster.clone(),
        journal: cx.journal.clone(),
    };
    let quota = QuotaJob {
        cluster: cx.cluster.clone(),
        vfs: cx.vfs.clone(),
        clock: cx.clocks.cluster.clone(),
        journal: cx.journal.clone(),
    };
    vec![
        Arc::new(backup),
        Arc::new(renewal),
        Arc::new(quota),
        Arc::new(cx.transfer_job.clone()),
    ]
}

fn job_context(cx: &WorkerContext) -> JobContext {
    JobContext {
        cluster: cx.cluster.clone(),
        clock: cx.clocks.cluster.clone(),
        node: cx.node.clone(),
        kinds: jobs(cx),
    }
}

struct Spawner<'a> {
    supervisor: &'a Supervisor,
    context: WorkerContext,
    stop: StopSignal,
    tasks: Vec<JoinHandle<()>>,
}

impl Spawner<'_> {
    fn spawn<F>(&mut self, name: &'static str, run: impl Fn(WorkerContext, StopSignal) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let context = self.context.clone();
        let run = move |stop| run(context.clone(), stop);
        self.tasks
            .push(self.supervisor.spawn(name, Housekeeping, self.stop.clone(), run));
    }
}

/// Starts the two essential workers, which enforce the configuration on services and on sessions.
///
/// `prepare` runs to completion once, before the first port opens. After `stop`, sessions are still checked until all
/// connections have drained; the returned handle resolves after that.
pub fn start_reconcilers<F>(
    supervisor: &Supervisor,
    reconciler: Reconciler,
    prepare: impl Fn(StopSignal) -> F + Send + Sync + 'static,
    stop: StopSignal,
) -> JoinHandle<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let (checked, sessions_checked) = watch::channel(0);
    let (drained, until_drained) = watch::channel(false);
    let (sessions, view) = (reconciler.sessions.clone(), reconciler.view.clone());
    let revisions = reconciler.revisions.clone();
    let sessions = supervisor.spawn("session-reconciler", Essential, until_drained, move |stop| {
        sessions
            .clone()
            .run(view.clone(), revisions.clone(), checked.clone(), stop)
    });
    // The reconciler owns the open ports. It outlives each run, so a restart neither closes nor rebinds them.
    let state = Arc::new((tokio::sync::Mutex::new(reconciler), OnceCell::new()));
    let services = supervisor.spawn("service-reconciler", Essential, stop, move |stop| {
        let (state, preparing, sessions_checked) = (state.clone(), prepare(stop.clone()), sessions_checked.clone());
        async move {
            let (reconciler, prepared) = &*state;
            prepared.get_or_init(|| preparing).await;
            reconciler.lock().await.run(sessions_checked, stop).await;
        }
    });
    tokio::spawn(async move {
        let _ = services.await;
        drained.send_replace(true);
        let _ = sessions.await;
    })
}
