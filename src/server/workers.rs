//! Starts the background workers of a node under its [`Supervisor`].

use std::sync::Arc;
use std::time::Instant;

use argosy_alerts::AlertJob;
use argosy_audit::retention::Retention;
use argosy_auth::{credential_cleanup, last_used, lockout};
use argosy_backup::BackupJob;
use argosy_certificates::crl_refresh::CrlRefresher;
use argosy_certificates::renewal::CertificateRenewal;
use argosy_certificates::rotation::KeyRotation;
use argosy_node::jobs::{Job, JobContext, runner, scheduler};
use argosy_node::supervisor::WorkerKind::{Essential, Housekeeping};
use argosy_node::supervisor::{StopSignal, Supervisor, WorkerOutput, until_stopped};
use argosy_node::{NodeHandle, reseal};
use argosy_protocol_core::lock_service;
use argosy_reports::{FileWriter, NotificationJob, ReportJob};
use argosy_session::peers::{broadcast_updates, exchange_demands};
use argosy_transfer::deadline::ExpectedFileJob;
use argosy_vfs::quota::background::{QuotaJob, report_usage};
use argosy_vfs::storages::staging_gc;
use argosy_vfs::{Vfs, VfsError};
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinHandle;

use crate::cluster::{cluster_events, data_dirs};
use crate::components::Components;
use crate::object_stores;
use crate::reconcile::Reconciler;

/// Starts housekeeping workers that have the same stop signal. Every run of a worker gets a clone of the components.
pub struct Workers<'a> {
    components: &'a Components,
    stop: StopSignal,
    tasks: Vec<JoinHandle<()>>,
}

impl Components {
    /// Returns the means to start workers that run until `stop` is set.
    pub fn workers(&self, stop: StopSignal) -> Workers<'_> {
        Workers {
            components: self,
            stop,
            tasks: Vec::new(),
        }
    }
}

impl Workers<'_> {
    /// Starts a worker that needs no cleanup, and is dropped when it must stop.
    pub fn spawn<F>(&mut self, name: &'static str, run: impl Fn(Components) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_graceful(name, move |cx, stop| until_stopped(stop, run(cx)));
    }

    /// Starts a worker that watches the stop signal itself.
    fn spawn_graceful<F>(
        &mut self,
        name: &'static str,
        run: impl Fn(Components, StopSignal) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output: WorkerOutput> + Send + 'static,
    {
        let cx = self.components.clone();
        let supervisor = &self.components.supervisor;
        let task = supervisor.spawn(name, Housekeeping, self.stop.clone(), move |stop| run(cx.clone(), stop));
        self.tasks.push(task);
    }
}

/// Starts the housekeeping workers and returns them in the order in which shutdown waits for them.
pub fn start_housekeeping(cx: &Components, stop: StopSignal) -> Vec<JoinHandle<()>> {
    // Survives restarts, so that a restart does not make the cleanup trust a clock that has jumped ahead.
    let jump_detector = staging_gc::ClockJumpDetector::new(cx.node.clock.now(), Instant::now());
    let jump_detector = Arc::new(parking_lot::Mutex::new(jump_detector));

    let mut workers = cx.workers(stop);
    workers.spawn_graceful("clock-skew", |cx, stop| cx.clocks.run(cx.node, stop));
    workers.spawn_graceful("session-slots", |cx, stop| {
        broadcast_updates(cx.node, cx.registry, stop)
    });
    workers.spawn("bandwidth-shares", |cx| exchange_demands(cx.node, cx.registry));
    workers.spawn_graceful("last-used", |cx, stop| last_used::run(cx.node, cx.registry, stop));
    workers.spawn("credential-cleanup", |cx| credential_cleanup::run(cx.node));
    workers.spawn_graceful("quota-reports", |cx, stop| {
        report_usage(cx.node, cx.vfs, cx.registry, stop)
    });
    workers.spawn_graceful("reseal", |cx, stop| reseal::run(cx.node, stop));
    workers.spawn_graceful("crl-refresh", |cx, stop| CrlRefresher::new(cx.node).run(stop));
    workers.spawn("cluster-events", cluster_events::record);
    workers.spawn("data-dirs", |cx| data_dirs::run(cx.node, cx.vfs));
    workers.spawn("storage-keys", |cx| async move {
        let markers = argosy_encryption::write_key_markers(cx.node, cx.vfs, cx.probes);
        tokio::join!(cx.keyring.run(), markers);
    });
    workers.spawn("file-records", |cx| cx.vfs.follow_records(cx.node));
    workers.spawn("storage-probe", |cx| cx.probes.run(cx.node, cx.vfs));
    workers.spawn("admission", |cx| cx.gate.clone().run(cx));
    workers.spawn("object-store-memory", |cx| {
        object_stores::follow_memory_limit(cx.node, cx.object_store_memory)
    });
    workers.spawn_graceful("lock-expiry", |cx, stop| lock_service::remove_expired(cx.node, stop));
    workers.spawn("sign-out-retry", |cx| lock_service::retry_sign_outs(cx.locks));
    workers.spawn_graceful("ban-expiry", |cx, stop| lockout::leader::remove_expired(cx.node, stop));
    workers.spawn("audit-retention", |mut cx| async move {
        let _ = cx.enforced.wait_for(|enforced| enforced.revision > 0).await;
        let replication = cx.replication;
        Retention { replication }.run().await;
    });
    workers.spawn("backup-age", |cx| cx.backup_times.refresh(cx.node));
    workers.spawn("withdrawal-notes", |cx| {
        argosy_backup::withdrawals::write_notes(cx.node, cx.vfs)
    });
    workers.spawn("restored-files", |cx| {
        argosy_backup::files::find_after_restore(cx.node, cx.vfs)
    });
    workers.spawn("job-scheduler", |cx| scheduler::run(job_context(cx)));
    workers.spawn("job-runner", |cx| runner::run(job_context(cx)));
    workers.spawn("transfer-arrivals", |cx| cx.arrivals.run(cx.node, cx.tracker));
    workers.spawn("transfer-wakeups", |cx| cx.wakeups.run(cx.node.revisions()));
    workers.spawn("reminders", |cx| cx.reminders.run(cx.node, cx.index));
    workers.spawn_graceful("staging-gc", move |cx, stop| {
        staging_gc::run(cx.vfs, cx.node, cx.clocks, jump_detector.clone(), stop)
    });

    workers.tasks
}

/// Starts the workers that sessions need until they have drained.
pub fn start_session_workers(cx: &Components, sweeper: Arc<argosy_web::Sweeper>, stop: StopSignal) {
    let mut workers = cx.workers(stop);
    workers.spawn("identity-recheck", |cx| async move {
        cx.authenticator.watch_providers(&cx.registry).await;
    });
    workers.spawn("gateway-links", |cx| {
        let is_ready = move |cx: &Components| cx.drain.wants_clients() && cx.readiness().reasons.is_empty();
        cx.gateways.clone().run(Arc::new(move || is_ready(&cx)))
    });
    workers.spawn("file-movements", |cx| cx.tracker.run());
    workers.spawn("http-sessions", move |_| sweeper.clone().run());
}

/// Starts the workers that copy the journals of the other nodes and keep the search index up to date.
pub fn start_audit(cx: &Components, stop: StopSignal) {
    let mut workers = cx.workers(stop);
    workers.spawn_graceful("audit-replication", |cx, mut stop| async move {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => Ok(()),
            result = cx.replication.run() => result,
        }
    });
    workers.spawn_graceful("audit-index", |cx, mut stop| async move {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => Ok(()),
            result = cx.index.run() => result.map(|never| match never {}),
        }
    });
}

/// Starts the worker that delivers events.
pub fn start_handlers(cx: &Components, stop: StopSignal) -> Vec<JoinHandle<()>> {
    let mut workers = cx.workers(stop);
    workers.spawn_graceful("event-handlers", |cx, stop| cx.handlers.run_on(cx.node, stop));
    workers.tasks
}

/// Lists the kinds of job.
fn job_context(cx: Components) -> JobContext {
    let node = cx.node;
    let vfs = cx.vfs;
    let kinds: Vec<Arc<dyn Job>> = vec![
        Arc::new(AlertJob {
            node: node.clone(),
            index: cx.index.clone(),
            vfs: vfs.clone(),
            authenticator: cx.authenticator,
        }),
        Arc::new(BackupJob {
            journals: cx.index.journal_store(),
            node: node.clone(),
            vfs: vfs.clone(),
        }),
        Arc::new(argosy_encryption::MigrationJob {
            node: node.clone(),
            vfs: vfs.clone(),
        }),
        Arc::new(argosy_vfs::storages::moving::StorageMoveJob {
            node: node.clone(),
            vfs: vfs.clone(),
        }),
        Arc::new(KeyRotation { node: node.clone() }),
        Arc::new(CertificateRenewal { node: node.clone() }),
        Arc::new(NotificationJob {
            node: node.clone(),
            tracker: cx.tracker.clone(),
            reminders: cx.reminders,
            certificates: argosy_certificates::expiry::reached,
            console: cx.console_url,
        }),
        Arc::new(ExpectedFileJob {
            node: node.clone(),
            index: cx.index.clone(),
            wakeups: cx.wakeups,
            vfs: vfs.clone(),
            search_turn: Arc::default(),
        }),
        Arc::new(ReportJob {
            node: node.clone(),
            index: cx.index,
            write_file: file_writer(node.clone(), vfs.clone()),
        }),
        Arc::new(argosy_vfs::removal::RemovalJob {
            node: node.clone(),
            vfs: vfs.clone(),
        }),
        Arc::new(QuotaJob {
            node: node.clone(),
            vfs,
        }),
        Arc::new(argosy_as2::ReceiptJob(cx.as2)),
        Arc::new(cx.transfer_job),
    ];

    JobContext { node, kinds }
}

fn file_writer(node: NodeHandle, vfs: Vfs) -> FileWriter {
    Arc::new(move |job, location, text| {
        let view = node.view();
        let is_disabled = view.disabled_partner_in(&location).is_some();
        let files = view
            .storages
            .get(&location.storage)
            .map(|storage| vfs.for_job(&job, storage));

        Box::pin(async move {
            if is_disabled {
                return Err(format!("cannot write {location}, because its partner is disabled").into());
            }

            let content = futures_util::stream::iter([Ok(text.into())]);
            match files
                .ok_or("the storage does not exist")?
                .create_file(&location.path, content)
                .await
            {
                Ok(()) | Err(VfsError::Exists) => Ok(()),
                Err(error) => Err(format!("failed to write {location}: {error}").into()),
            }
        })
    })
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

    let sessions = reconciler.sessions.clone();
    let view = reconciler.view.clone();
    let revisions = reconciler.revisions.clone();
    let sessions = supervisor.spawn("session-reconciler", Essential, until_drained, move |stop| {
        sessions
            .clone()
            .run(view.clone(), revisions.clone(), checked.clone(), stop)
    });

    // The reconciler owns the open ports. It outlives each run, so a restart neither closes nor rebinds them.
    let state = Arc::new((tokio::sync::Mutex::new(reconciler), OnceCell::new()));
    let services = supervisor.spawn("service-reconciler", Essential, stop, move |stop| {
        let state = state.clone();
        let preparing = prepare(stop.clone());
        let sessions_checked = sessions_checked.clone();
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
