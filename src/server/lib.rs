//! Assembles a node from its components and defines their startup and shutdown order.

mod account_files;
mod accounts;
mod admin_ports;
mod admin_tls;
mod audit;
mod backup_schedule;
pub mod cert_expiry;
mod certificate_renewal;
mod cluster;
pub mod config;
mod crl_refresh;
pub mod drain;
mod handlers;
pub mod jobs;
pub mod limits;
mod listeners;
pub mod metrics;
mod object_stores;
mod quotas;
mod ready;
pub mod reconcile;
mod remote_storages;
mod scanning;
mod shutdown_delay;
mod staging_gc;
mod storage_probe;
mod storage_test;
pub mod supervisor;
mod transfers;
pub(crate) mod workers;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use argosy_admin::peers::{EnforcementReport, EnforcementSource, PeerHandler};
use argosy_admin::{AdminApi, AdminApiDeps, AuditDeps, NodeHealth, Readiness};
use argosy_audit::AuditIndex;
use argosy_auth::Authenticator;
use argosy_auth::lockout::bans::{BanEntry, BanIndex};
use argosy_auth::provider::{ProviderMonitor, Providers};
use argosy_cluster::{Cluster, Passphrase, StartOptions};
use argosy_events::metrics::Metrics;
use argosy_events::{Event, Journal, JournalStore};
use argosy_model::catalog::{AgeSource, Catalog, ViewSource};
use argosy_model::clock::Clock;
use argosy_net::tls::SharedSecret;
use argosy_net::{BanCheck, ListenerContext, ListenerCounters};
use argosy_session::{CloseReason, Registry};
use argosy_vfs::Vfs;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::audit::replication::Replication;
use self::storage_probe::StorageProbes;
use self::supervisor::{RestartPolicy, StopSignal, Supervisor, WorkerKind, until_stopped};
use crate::config::NodeConfig;
use crate::reconcile::bans::BanTracker;
use crate::reconcile::expiry::ExpiryMonitor;
use crate::reconcile::host_keys::HostKeyCache;
use crate::reconcile::ports::PortReconciler;
use crate::reconcile::sessions::SessionReconciler;
use crate::reconcile::tls::TlsConfigCache;
use crate::reconcile::{EnforcementStatus, Reconciler};

/// A failure to start a node.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StartError {
    #[error("{}", error_chain(.0.as_ref()))]
    Journal(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Cluster(#[from] argosy_cluster::NodeError),
    #[error(transparent)]
    Authenticator(#[from] argosy_auth::AuthenticatorError),
    #[error("{0}")]
    AdminSocket(#[source] std::io::Error),
    #[error("failed to prepare the folder transfer-spool in the data directory: {0}")]
    TransferSpool(#[source] std::io::Error),
    #[error(transparent)]
    AdminName(#[from] argosy_model::ids::NameError),
    #[error(
        "failed to bind the admin port {address}: {error}{}; check `admin_address` in argosy.toml",
        reconcile::ports::bind_hint(.address, .error)
    )]
    AdminPort {
        address: std::net::SocketAddr,
        #[source]
        error: std::io::Error,
    },
}

/// A running node.
pub struct Node {
    cluster: Cluster<Catalog>,
    registry: Arc<Registry>,
    journal: Journal,
    replication: Arc<Replication>,
    shutdown_delay: Arc<shutdown_delay::ShutdownDelay>,
    drain: Arc<drain::NodeDrain>,
    stop: watch::Sender<bool>,
    reconciler: JoinHandle<()>,
    handlers: handlers::Handlers,
    tasks: Vec<JoinHandle<()>>,
    /// Stops the workers that serve draining connections when the node is dropped.
    _alive: watch::Sender<bool>,
}

impl Node {
    /// Starts the components in this order: journal, cluster (recovering its state from disk), VFS, reconciler (which
    /// opens the service ports once there is a configuration to serve), admin API.
    ///
    /// `passphrase` decrypts the node's key file if the file is sealed.
    pub fn start(config: NodeConfig, passphrase: Option<Passphrase>) -> BoxFuture<'static, Result<Self, StartError>> {
        // An `async fn` is compiled in the crate that awaits it, together with everything that it awaits.
        Box::pin(Self::assemble(config, passphrase))
    }

    async fn assemble(config: NodeConfig, passphrase: Option<Passphrase>) -> Result<Self, StartError> {
        let clocks = cluster::clock_skew::Clocks::from_system_clock();
        let clock = clocks.cluster.clone();
        let metrics = Metrics::default();
        let journal = Journal::open_with_metrics(&config.events_dir(), &config.name, clocks.system.clone(), &metrics)
            .map_err(|error| StartError::Journal(error.into()))?;
        let journals =
            JournalStore::open(&journal, &config.replicas_dir()).map_err(|error| StartError::Journal(error.into()))?;
        let replication = Replication::new(
            journals.clone(),
            journal.clone(),
            clock.clone(),
            config.audit_dir(),
            &metrics,
        );
        let registry = Arc::new(Registry::default());
        let (enforced_tx, enforced_rx) = watch::channel(EnforcementStatus::default());
        let supervisor = Supervisor::new(RestartPolicy::default(), &metrics);
        let (replica_problems, problems_rx) = watch::channel(Vec::new());
        let data_dirs = cluster::data_dirs::of_this_node(&config);
        let probes = StorageProbes::default();
        let shutdown_delay = Arc::new(shutdown_delay::ShutdownDelay::new(config.shutdown_delay));
        let drain = drain::NodeDrain::load(
            &config.data_dir,
            shutdown_delay.clone(),
            enforced_rx.clone(),
            journal.clone(),
        );
        drain.register_metrics(&metrics);
        let enforcement = enforcement_source(
            drain.clone(),
            enforced_rx.clone(),
            problems_rx,
            clocks.clone(),
            supervisor.clone(),
            &data_dirs,
            probes.clone(),
        );
        let enforcement = with_journal_problem(enforcement, journal.clone());
        let enforcement = replication.add_problems(enforcement);
        let events = journal.clone();
        let provider_monitor = ProviderMonitor::new(&metrics, move |event| events.record(event));
        let enforcement = accounts::identity_providers::add_warnings(enforcement, provider_monitor.clone());
        let scanners = argosy_automation::scan::Scanners::new(handlers::script_policy(&config), &metrics);
        let enforcement = scanning::add_warnings(enforcement, scanners.clone());

        let options = StartOptions {
            passphrase,
            ..StartOptions::new(config.cluster_dir(), config.peer_listen)
        };
        let coordinator = accounts::bans::BanCoordinator::new(clock.clone(), config.name.clone());
        let engine = handlers::engine(&config, &journal, &journals, &clocks);
        let peers = PeerHandler::with_drain(registry.clone(), enforcement.clone(), drain.clone(), engine.clone());
        let traffic = peers.traffic.clone();
        let peers = accounts::bans::PeerDispatcher::new(
            peers,
            coordinator.clone(),
            journal.clone(),
            clocks.system.clone(),
            probes.clone(),
        );
        let transfers = transfers::Transfers::default();
        transfers.register_metrics(&metrics);
        let peers = transfers.add_routes(replication.add_routes(peers));
        let cluster = Cluster::<Catalog>::start(options, peers).await?;
        coordinator.set_cluster(cluster.clone());
        registry
            .slots()
            .set_leader_client(Arc::new(accounts::session_slots::SlotLeaderClient(cluster.clone())));
        if let Some(advice) = cluster::address::describe_mismatch(&config.peer_address, &cluster.status()) {
            tracing::error!("{advice}");
        }
        let view: ViewSource = {
            let cluster = cluster.clone();
            Arc::new(move || cluster.view())
        };

        let vfs = Vfs::new(view.clone(), clock.clone(), journal.clone(), cluster.id().0);
        vfs.set_data_dirs(cluster.id().0, data_dirs);
        let object_store_memory = object_stores::enable(&vfs, &cluster, &metrics, &journal);
        vfs.set_scanner(Arc::new(scanning::NodeScanner {
            scanners: scanners.clone(),
            unsealer: argosy_admin::routes::event_handler::unsealer(Arc::new(cluster.clone())),
        }));
        let arrivals = transfers::ArrivalForwarder::new(&vfs, cluster.clone());
        let index = AuditIndex::new(
            &config.audit_dir(),
            journals.clone(),
            replication.completeness(),
            &metrics,
        );
        let transfer_deps = transfers::TransferDeps {
            config: &config,
            cluster: cluster.clone(),
            vfs: vfs.clone(),
            clock: clock.clone(),
            journal: journal.clone(),
            scanners: scanners.clone(),
            index: index.clone(),
        };
        let transfer_job = transfers::TransferJob::new(transfers, transfer_deps).map_err(StartError::TransferSpool)?;
        let failure_reporter = Arc::new(accounts::bans::ClusterFailureReporter(coordinator));
        let authenticator = Authenticator::with_leader(view.clone(), clock.clone(), failure_reporter)?;
        authenticator.set_rehash_writer(Arc::new(accounts::rehash::ClusterRehashWriter {
            cluster: cluster.clone(),
            clock: clock.clone(),
            journal: journal.clone(),
            node: config.name.clone(),
        }));
        authenticator.set_account_writer(Arc::new(accounts::self_service::SelfServiceWriter {
            cluster: cluster.clone(),
            clock: clock.clone(),
            journal: journal.clone(),
        }));
        authenticator.set_share_store(Arc::new(accounts::shares::ClusterShareStore {
            cluster: cluster.clone(),
            clock: clock.clone(),
            journal: journal.clone(),
            node: config.name.clone(),
        }));
        let reset_backend = argosy_admin::mail::ClusterResetBackend {
            cluster: Arc::new(cluster.clone()),
            secret: shared_secret(&cluster),
        };
        authenticator.set_reset_backend(Arc::new(reset_backend), journal.clone());
        let totp_store = accounts::totp::ClusterTotpStore {
            cluster: cluster.clone(),
            clock: clock.clone(),
            node: config.name.clone(),
        };
        authenticator.set_totp_store(Arc::new(totp_store), journal.clone(), &metrics);
        let factory = accounts::identity_providers::factory(cluster.clone(), clock.clone());
        authenticator.set_providers(Providers::new(factory, provider_monitor.clone()));
        let views = view.clone();
        metrics.on_scrape("identity_providers", move |samples| {
            provider_monitor.report_metrics(samples, &views());
        });
        let leader_contact_age: AgeSource = {
            let cluster = cluster.clone();
            Arc::new(move || cluster.leader_contact_age())
        };
        vfs.enforce_max_staleness(leader_contact_age.clone());
        authenticator.set_leader_contact_age(leader_contact_age);
        let admin_ban_check = build_ban_check(&view, &clock, BanIndex::administrator_ban);
        let listener_context = ListenerContext {
            journal: journal.clone(),
            counters: Arc::new(ListenerCounters::new(&metrics)),
            ban_check: build_ban_check(&view, &clock, BanIndex::address_ban),
            challenges: None,
        };
        let lock_service = Arc::new(accounts::lock_service::LockService {
            cluster: cluster.clone(),
            views: view.clone(),
            clock: clock.clone(),
            pending: accounts::lock_service::PendingSignOuts::default(),
            in_flight: Default::default(),
        });
        let node = argosy_service::ServiceContext {
            name: config.name.clone(),
            views: view.clone(),
            registry: registry.clone(),
            vfs: vfs.clone(),
            journal: journal.clone(),
            clock: clock.clone(),
            authenticator: authenticator.clone(),
            secret: shared_secret(&cluster),
            locks: lock_service.clone(),
            sign_outs: lock_service.clone(),
            account_sessions: Arc::new(accounts::account_sessions::ClusterAccountSessions {
                cluster: cluster.clone(),
            }),
        };
        let (alive, until_dropped) = watch::channel(false);
        workers::start_rechecks(
            &supervisor,
            authenticator.clone(),
            registry.clone(),
            until_dropped.clone(),
        );
        let sweeper = Arc::new(argosy_web::Sweeper::default());
        let challenges = certificate_renewal::challenge_source(cluster.clone(), clock.clone());
        let opener = listeners::PortOpener::new(node, listener_context.clone(), challenges, sweeper.clone());
        supervisor.spawn(
            "http-sessions",
            WorkerKind::Housekeeping,
            until_dropped.clone(),
            move |stop| until_stopped(stop, sweeper.clone().run()),
        );

        let (stop, stopped) = watch::channel(false);
        let tls_configs = TlsConfigCache::new(unseal_fn(&cluster), shared_secret(&cluster), clock.clone());
        let admin_tls = Arc::new(admin_tls::AdminTls::new(
            cluster.clone(),
            &config,
            tls_configs.admin_identity(),
        ));
        let scraped = admin_tls.clone();
        metrics.on_scrape("admin_tls", move |samples| scraped.report_metrics(samples));
        let reconciler = Reconciler {
            view: view.clone(),
            revisions: cluster.revisions(),
            sessions: SessionReconciler {
                registry: registry.clone(),
                clock: clock.clone(),
                node: config.name.clone(),
            },
            host_keys: HostKeyCache::new(unseal_fn(&cluster)),
            tls_configs,
            ports: PortReconciler::new(
                Arc::new(opener),
                journal.clone(),
                config.name.clone(),
                config.service_address,
            ),
            drain: drain.subscribe(),
            bans: BanTracker::new(journal.clone(), clock.clone()),
            expiries: ExpiryMonitor::new(journal.clone(), clock.clone()),
            enforced: enforced_tx,
        };
        let prepare = {
            let (cluster, vfs, clocks) = (cluster.clone(), vfs.clone(), clocks.clone());
            move |stop| prepare_services(cluster.clone(), vfs.clone(), clocks.clone(), stop)
        };
        let reconciler = workers::start_reconcilers(&supervisor, reconciler, prepare, stopped.clone());

        register_state_metrics(&metrics, &cluster, &registry, &vfs, &enforced_rx, &clocks);
        let backup_times = backup_schedule::BackupTimes::default();
        let (times, views, cluster_clock) = (backup_times.clone(), view.clone(), clock.clone());
        metrics.on_scrape("backups", move |samples| {
            times.report_metrics(samples, &views(), cluster_clock.now());
        });
        workers::start_replication(&supervisor, replication.clone(), cluster.clone(), until_dropped.clone());
        workers::start_indexer(&supervisor, index.clone(), until_dropped.clone());
        let (scraped, views) = (engine.clone(), view.clone());
        metrics.on_scrape("handlers", move |samples| scraped.report_metrics(samples, &views()));
        let (scraped, views) = (scanners.clone(), view.clone());
        metrics.on_scrape("scanners", move |samples| scraped.report_metrics(samples, &views()));
        let (times, views, cluster_clock) = (backup_times.clone(), view.clone(), clock.clone());
        let warnings = move || {
            let (view, now) = (views(), cluster_clock.now());
            [reconcile::expiry::warnings(&view, now), times.warnings(&view, now)].concat()
        };
        let admin = AdminApi::new(AdminApiDeps {
            audit: Some(AuditDeps { index }),
            cluster: Arc::new(cluster.clone()),
            registry: registry.clone(),
            journal: journal.clone(),
            clock: clock.clone(),
            handlers: Some(engine.clone()),
            scanners,
            files: Some(Arc::new(account_files::VfsFiles(vfs.clone()))),
            storage_tester: storage_test::tester(vfs.clone(), object_stores::unsealer(&cluster)),
            authenticator,
            secret: shared_secret(&cluster),
            node: config.name.clone(),
            health: drain.wrap_health(NodeHealth {
                warnings: Arc::new(warnings),
                ..node_health(
                    &cluster,
                    &enforced_rx,
                    &config.name,
                    &supervisor,
                    &probes,
                    journal.clone(),
                    metrics,
                )
            }),
            banned: admin_ban_check,
        });
        let change_recorder = admin.change_recorder.clone();
        supervisor.spawn("watch-follower", WorkerKind::Housekeeping, until_dropped, move |stop| {
            until_stopped(stop, change_recorder.clone().run())
        });
        let mut tasks = admin_ports::open(&admin, admin_tls, &config, listener_context, &supervisor, &stopped)?;
        let context = workers::WorkerContext {
            cluster: cluster.clone(),
            node: config.name.clone(),
            clocks,
            journal: journal.clone(),
            journals,
            replication: replication.clone(),
            registry: registry.clone(),
            vfs,
            locks: lock_service,
            backup_times,
            traffic,
            enforced: enforced_rx,
            replica_problems,
            probes,
            object_store_memory,
            transfer_job,
            arrivals,
        };
        let handlers = handlers::Handlers::start(&supervisor, engine, context.clone());
        tasks.extend(workers::start_housekeeping(&supervisor, context, stopped));

        journal.record(Event::NodeStarted {
            version: env!("CARGO_PKG_VERSION"),
        });
        tracing::info!(node = %config.name, id = %cluster.id(), version = env!("CARGO_PKG_VERSION"), "node started");
        Ok(Self {
            cluster,
            registry,
            journal,
            replication,
            shutdown_delay,
            drain,
            stop,
            reconciler,
            handlers,
            tasks,
            _alive: alive,
        })
    }

    /// Resolves with the reason when the node cannot continue and must stop.
    pub async fn failed(&self) -> String {
        self.cluster.failed().await
    }

    /// Returns whether the node has [failed](Self::failed) because it was removed, or left out of a recovery.
    pub fn was_removed(&self) -> bool {
        self.cluster.was_removed()
    }

    /// Shuts down a node that has [failed](Self::failed).
    ///
    /// A node that was removed from the cluster still has valid state, so it stops gracefully and drains its clients.
    /// After any other failure the node is dropped immediately, because its state may be wrong.
    pub async fn stop_after_failure(self, reason: &str) {
        if self.cluster.was_removed() {
            self.stop(reason).await;
        }
    }

    /// Prepares for a graceful shutdown: reports the node as not ready, transfers leadership, and keeps serving for the
    /// shutdown delay so that load balancers stop routing clients here.
    ///
    /// Dropping the future skips the rest of the delay.
    pub async fn announce_shutdown(&self) {
        let delay = self.shutdown_delay.start(Instant::now());
        // Load balancers have already had time to notice a drain.
        let delay = self.drain.remaining_delay().unwrap_or(delay);
        if delay.is_zero() {
            return;
        }
        tracing::info!(
            seconds = delay.as_secs(),
            "shutdown requested; reporting not ready and serving until load balancers notice; send the signal \
                 again to stop now"
        );
        tokio::join!(self.cluster.step_down(), tokio::time::sleep(delay));
    }

    /// Stops the components in this order: ports, sessions, admin API, journal, cluster.
    pub async fn stop(self, reason: &str) {
        tracing::info!(reason, "node is stopping");
        self.stop.send_replace(true);
        let _ = tokio::time::timeout(limits::PORT_DRAIN_TIMEOUT, self.reconciler).await;
        for session in self.registry.list() {
            session.close(CloseReason::Stopping);
        }
        let sessions_closed = async {
            while self.registry.count() > 0 {
                tokio::time::sleep(limits::SHUTDOWN_POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(limits::SHUTDOWN_STEP_TIMEOUT, sessions_closed).await;
        self.handlers.stop().await;
        for task in self.tasks {
            let _ = tokio::time::timeout(limits::SHUTDOWN_STEP_TIMEOUT, task).await;
        }
        self.journal.stop_after(Event::NodeStopped {
            reason: reason.to_owned(),
        });
        self.replication.hand_over(&self.cluster).await;
        self.cluster.stop().await;
    }
}

/// Runs the startup steps that must finish before the first service port opens.
async fn prepare_services(cluster: Cluster<Catalog>, vfs: Vfs, clocks: cluster::clock_skew::Clocks, stop: StopSignal) {
    let synchronize = async {
        cluster::initial_sync::wait(&cluster).await;
        // Do not authenticate clients or make changes with a clock that the other nodes know to be wrong.
        tokio::join!(clocks.compare(&cluster), cluster::data_dirs::refresh(&cluster, &vfs));
    };
    until_stopped(stop, synchronize).await;
    staging_gc::clean_at_start(&vfs).await;
}

/// Builds the check that listeners use to reject banned addresses.
fn build_ban_check(
    view: &ViewSource,
    clock: &Clock,
    find: fn(&BanIndex, std::net::IpAddr, argosy_model::clock::UnixMillis) -> Option<&BanEntry>,
) -> BanCheck {
    let (view, clock) = (view.clone(), clock.clone());
    let bans = argosy_auth::BanIndexCache::default();
    Arc::new(move |address| {
        let index = bans.get(&view());
        find(&index, address, clock.now()).map(|ban| format!("{address} is {ban}"))
    })
}

/// Builds the source of the enforcement report that this node sends to other members.
fn enforcement_source(
    drain: Arc<drain::NodeDrain>,
    enforced: watch::Receiver<EnforcementStatus>,
    replica_problems: watch::Receiver<Vec<String>>,
    clocks: cluster::clock_skew::Clocks,
    supervisor: Supervisor,
    data_dirs: &[PathBuf],
    probes: StorageProbes,
) -> EnforcementSource {
    let data_dirs: Vec<_> = data_dirs.iter().map(|dir| dir.display().to_string()).collect();
    Arc::new(move || {
        let mut advice = replica_problems.borrow().clone();
        advice.extend(clocks.skew_warning().into_iter().chain(supervisor.failures()));
        let (storages_revision, storages) = probes.reports();
        let current = enforced.borrow();
        EnforcementReport {
            revision: current.revision,
            failures: current.failures.clone(),
            listening: current.listening.clone(),
            advice,
            data_dirs: data_dirs.clone(),
            storages,
            storages_revision: Some(storages_revision),
            drained: drain.is_drained(),
            clock_offset_seconds: clocks.offset_millis() / 1000,
            ..EnforcementReport::default()
        }
    })
}

/// Adds the failure of the journal, if it has one, to the reports of `source`.
fn with_journal_problem(source: EnforcementSource, journal: Journal) -> EnforcementSource {
    Arc::new(move || {
        let mut report = source();
        report.advice.extend(ready::journal_problem(&journal));
        report
    })
}

/// Formats an error and all its sources on one line.
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

fn unseal_fn(cluster: &Cluster<Catalog>) -> crate::reconcile::host_keys::UnsealFn {
    let cluster = cluster.clone();
    Arc::new(move |context, sealed| {
        let cluster = cluster.clone();
        Box::pin(async move { cluster.unseal(&context, &sealed).await })
    })
}

/// Returns the function that derives TLS session ticket keys. Every member derives the same keys.
fn shared_secret(cluster: &Cluster<Catalog>) -> SharedSecret {
    let cluster = cluster.clone();
    Arc::new(move |context| cluster.derive(context))
}

/// Builds the readiness, metrics and worker status callbacks for the admin API.
fn node_health(
    cluster: &Cluster<Catalog>,
    enforced: &watch::Receiver<EnforcementStatus>,
    node: &str,
    supervisor: &Supervisor,
    probes: &StorageProbes,
    journal: Journal,
    metrics: Metrics,
) -> NodeHealth {
    let ready = {
        let (enforced, cluster, node) = (enforced.clone(), cluster.clone(), node.to_owned());
        let (supervisor, probes) = (supervisor.clone(), probes.clone());
        move || {
            let mut reasons: Vec<_> = cluster.status().health.not_ready.into_iter().collect();
            let (view, enforced) = (cluster.view(), enforced.borrow());
            reasons.extend(ready::not_ready_reasons(&view, &enforced, &node, || {
                cluster.leader_contact_age()
            }));
            reasons.extend(supervisor.not_ready_reasons());
            reasons.extend(probes.not_ready_reasons());
            reasons.extend(ready::journal_refusal(&view, &journal));
            Readiness { reasons }
        }
    };
    let (readiness, probes) = (ready.clone(), probes.clone());
    let (cluster, node) = (cluster.clone(), node.to_owned());
    metrics.on_scrape("health", move |samples| {
        metrics::ready(samples, readiness().reasons.is_empty());
        samples.gauge(
            "argosy_node_vote_only",
            "1 if every service is disabled on this node, so that it is never ready.",
            &[],
            ready::is_vote_only(&cluster.view(), &node),
        );
        probes.report_metrics(samples);
    });
    let supervisor = supervisor.clone();
    NodeHealth {
        ready: Arc::new(ready),
        metrics: Arc::new(move || metrics.render()),
        workers: Arc::new(move || serde_json::json!(supervisor.status())),
        warnings: Arc::new(Vec::new),
    }
}

/// Registers the metrics that are read from the node's state at each scrape.
fn register_state_metrics(
    metrics: &Metrics,
    cluster: &Cluster<Catalog>,
    registry: &Arc<Registry>,
    vfs: &Vfs,
    enforced: &watch::Receiver<EnforcementStatus>,
    clocks: &cluster::clock_skew::Clocks,
) {
    let (cluster, registry, vfs) = (cluster.clone(), registry.clone(), vfs.clone());
    let (enforced, clocks) = (enforced.clone(), clocks.clone());
    metrics::process::register(metrics);
    metrics.on_scrape("node", move |samples| {
        let (view, unhealthy) = (cluster.view(), vfs.unhealthy_storages());
        metrics::build(samples);
        metrics::cluster(samples, &cluster.status());
        metrics::enforcement(samples, &enforced.borrow());
        let sessions = registry.list();
        metrics::sessions(
            samples,
            &view,
            sessions.iter().map(|session| (session.protocol(), &session.service)),
        );
        metrics::storages(samples, view.storages.keys(), |name| unhealthy.contains(name));
        accounts::bans::report_metrics(samples, &view, clocks.cluster.now());
        cert_expiry::report_metrics(samples, &view);
        jobs::report_metrics(samples, &view);
        quotas::report_metrics(samples, &view, &vfs);
        clocks.report_metrics(samples);
    });
}
