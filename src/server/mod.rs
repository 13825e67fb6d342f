//! The composition root: builds and connects everything; start and stop order as a readable list.
//!
//! What each part does is left to its own room.

mod accounts;
mod admin_ports;
pub mod cert_expiry;
mod cluster;
pub mod config;
mod crl_refresh;
pub mod limits;
mod listeners;
pub mod metrics;
mod ready;
pub mod reconcile;
mod shutdown_delay;
mod staging_gc;
pub mod supervisor;
pub(crate) mod workers;

use std::sync::Arc;
use std::time::Instant;

use argosy_admin::peers::{Enforcement, EnforcementReport, Peers};
use argosy_admin::{AdminApi, AdminParts, NodeHealth, Readiness};
use argosy_auth::Authenticator;
use argosy_cluster::{Cluster, Passphrase, StartOptions};
use argosy_events::metrics::Metrics;
use argosy_events::{Event, Journal};
use argosy_model::catalog::{AgeSource, Catalog, ViewSource};
use argosy_model::clock::Clock;
use argosy_net::tls::SharedSecret;
use argosy_net::{Banned, Counts, ListenerContext};
use argosy_session::{CloseReason, Registry};
use argosy_vfs::Vfs;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::supervisor::{RestartPolicy, StopSignal, Supervisor, WorkerKind, until_stopped};
use crate::server::config::NodeConfig;
use crate::server::reconcile::bans::Bans;
use crate::server::reconcile::expiry::Expiries;
use crate::server::reconcile::host_keys::HostKeys;
use crate::server::reconcile::ports::Ports;
use crate::server::reconcile::sessions::Sessions;
use crate::server::reconcile::tls::Handshakes;
use crate::server::reconcile::{Enforced, Reconciler};

/// A failure to start a node.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StartError {
    #[error("{}", chain(.0.as_ref()))]
    Journal(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Cluster(#[from] argosy_cluster::NodeError),
    #[error(transparent)]
    Authenticator(#[from] argosy_auth::AuthenticatorError),
    #[error("{0}")]
    AdminSocket(#[source] std::io::Error),
    #[error(transparent)]
    AdminName(#[from] argosy_model::ids::NameError),
    #[error("the admin port {address} cannot be opened: {error}; see `admin_address` in argosy.toml")]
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
    notice: Arc<shutdown_delay::Notice>,
    stop: watch::Sender<bool>,
    reconciler: JoinHandle<()>,
    tasks: Vec<JoinHandle<()>>,
    /// Stops the workers that serve draining connections when the node is dropped.
    _alive: watch::Sender<bool>,
}

impl Node {
    /// Starts everything, in this order: journal, cluster (state recovered from disk), files, reconciler (which opens
    /// the ports once there is something to serve), admin API. `passphrase` opens the node's key file, if it is sealed.
    pub async fn start(config: NodeConfig, passphrase: Option<Passphrase>) -> Result<Self, StartError> {
        let clocks = cluster::clock_skew::Clocks::system();
        let clock = clocks.of_cluster.clone();
        let metrics = Metrics::default();
        let journal =
            Journal::open_with_metrics(&config.events_folder(), &config.name, clocks.machine.clone(), &metrics)
                .map_err(|error| StartError::Journal(error.into()))?;
        let registry = Arc::new(Registry::default());
        let (enforced, enforced_now) = watch::channel(Enforced::default());
        let supervisor = Supervisor::new(RestartPolicy::default(), &metrics);
        let enforcement = enforcement(enforced_now.clone(), clocks.clone(), supervisor.clone());

        let options = StartOptions {
            passphrase,
            ..StartOptions::new(config.cluster_folder(), config.peer_listen)
        };
        let desk = accounts::bans::BanCoordinator::new(clock.clone(), config.name.clone());
        let peers = Peers::new(registry.clone(), enforcement.clone());
        let peers = accounts::bans::NodePeers::new(peers, desk.clone(), journal.clone(), clocks.machine.clone());
        let cluster = Cluster::<Catalog>::start(options, peers).await?;
        desk.open(cluster.clone());
        registry
            .places()
            .led(Arc::new(accounts::session_slots::PlacesLeader(cluster.clone())));
        if let Some(advice) = cluster::address::unknown(config.peer_address, &cluster.status()) {
            tracing::error!("{advice}");
        }
        let view: ViewSource = {
            let cluster = cluster.clone();
            Arc::new(move || cluster.view())
        };

        let vfs = Vfs::new(view.clone(), clock.clone(), journal.clone(), cluster.id().0);
        let leader = Arc::new(accounts::bans::DeskLeader(desk));
        let authenticator = Authenticator::led(view.clone(), clock.clone(), leader)?;
        authenticator.change_accounts_through(Arc::new(accounts::self_service::OwnChanges {
            cluster: cluster.clone(),
            clock: clock.clone(),
            journal: journal.clone(),
        }));
        let confirmed: AgeSource = {
            let cluster = cluster.clone();
            Arc::new(move || cluster.confirmed_age())
        };
        vfs.refuse_when_older(confirmed.clone());
        authenticator.refuse_when_older(confirmed);
        let banned = banned(&view, &clock);
        let surroundings = ListenerContext {
            journal: journal.clone(),
            counts: Arc::new(Counts::new(&metrics)),
            banned: banned.clone(),
        };
        let holdings = Arc::new(accounts::lock_service::LockService {
            cluster: cluster.clone(),
            views: view.clone(),
            clock: clock.clone(),
            untold: accounts::lock_service::PendingSignOuts::default(),
            under_way: accounts::lock_service::InFlight::default(),
        });
        let node = argosy_service::ServiceContext {
            name: config.name.clone(),
            views: view.clone(),
            registry: registry.clone(),
            vfs: vfs.clone(),
            journal: journal.clone(),
            clock: clock.clone(),
            authenticator,
            secret: shared_secret(&cluster),
            locks: holdings.clone(),
            ended: holdings.clone(),
            own_sessions: Arc::new(accounts::account_sessions::SessionsEverywhere {
                cluster: cluster.clone(),
            }),
        };
        let (alive, until_dropped) = watch::channel(false);
        let sweeper = Arc::new(argosy_web::Sweeper::default());
        let opener = listeners::PortOpener::new(node, surroundings.clone(), sweeper.clone());
        supervisor.spawn(
            "http-sessions",
            WorkerKind::Housekeeping,
            until_dropped.clone(),
            move |stop| until_stopped(stop, sweeper.clone().run()),
        );

        let (stop, stopped) = watch::channel(false);
        let reconciler = Reconciler {
            view: view.clone(),
            revisions: cluster.revisions(),
            sessions: Sessions {
                registry: registry.clone(),
                clock: clock.clone(),
                node: config.name.clone(),
            },
            host_keys: HostKeys::new(unseal(&cluster)),
            handshakes: Handshakes::new(unseal(&cluster), shared_secret(&cluster), clock.clone()),
            ports: Ports::new(
                Arc::new(opener),
                journal.clone(),
                config.name.clone(),
                config.service_address,
            ),
            bans: Bans::new(journal.clone(), clock.clone()),
            expiries: Expiries::new(journal.clone(), clock.clone()),
            enforced,
        };
        let prepare = {
            let (cluster, vfs, clocks) = (cluster.clone(), vfs.clone(), clocks.clone());
            move |stop| prepare_services(cluster.clone(), vfs.clone(), clocks.clone(), stop)
        };
        let reconciler = workers::start_reconcilers(&supervisor, reconciler, prepare, stopped.clone());

        export_state(&metrics, &cluster, &registry, &vfs, &enforced_now, &clocks);
        let notice = Arc::new(shutdown_delay::Notice::new(config.shutdown_delay));
        let admin = AdminApi::new(AdminParts {
            cluster: Arc::new(cluster.clone()),
            registry: registry.clone(),
            journal: journal.clone(),
            clock: clock.clone(),
            node: config.name.clone(),
            health: notice.told_in(health(&cluster, &enforced_now, &config.name, &supervisor, metrics)),
            banned,
        });
        let follower = admin.follower.clone();
        supervisor.spawn("watch-follower", WorkerKind::Housekeeping, until_dropped, move |stop| {
            until_stopped(stop, follower.clone().run())
        });
        let mut tasks = admin_ports::open(&admin, &cluster, &config, surroundings, &supervisor, &stopped)?;
        let context = workers::WorkerContext {
            cluster: cluster.clone(),
            node: config.name.clone(),
            clocks,
            journal: journal.clone(),
            registry: registry.clone(),
            vfs,
            holdings,
            enforced: enforced_now,
        };
        tasks.extend(workers::start_housekeeping(&supervisor, context, stopped));

        journal.record(Event::NodeStarted {
            version: env!("CARGO_PKG_VERSION"),
        });
        tracing::info!(node = %config.name, id = %cluster.id(), version = env!("CARGO_PKG_VERSION"), "the node serves");
        Ok(Self {
            cluster,
            registry,
            journal,
            notice,
            stop,
            reconciler,
            tasks,
            _alive: alive,
        })
    }

    /// Resolves when the node must stop by itself, with the reason.
    pub async fn failed(&self) -> String {
        self.cluster.failed().await
    }

    /// Ends a node that [had to stop](Self::failed). One that was removed from the cluster is sound: it stops in order,
    /// and its clients have their time. Any other is let go at once, for what it goes on with may be wrong.
    pub async fn give_up(self, reason: &str) {
        if self.cluster.was_removed() {
            self.stop(reason).await;
        }
    }

    /// Comes before a stop that nothing hurries: the node says that it is not ready, hands the leadership over, and serves
    /// on until balancers send it nobody any more. Dropped, it waits no longer.
    pub async fn give_notice(&self) {
        let length = self.notice.give(Instant::now());
        if length.is_zero() {
            return;
        }
        tracing::info!(
            seconds = length.as_secs(),
            "the node was told to stop: it is no longer ready, and serves on until balancers know; tell it again to stop now"
        );
        tokio::join!(self.cluster.step_down(), tokio::time::sleep(length));
    }

    /// Stops in order: ports, sessions, admin API, cluster, journal.
    pub async fn stop(self, reason: &str) {
        tracing::info!(reason, "the node stops");
        self.stop.send_replace(true);
        let _ = tokio::time::timeout(limits::STOP_PORTS_MAX, self.reconciler).await;
        for session in self.registry.list() {
            session.close(CloseReason::Stopping);
        }
        let ended = async {
            while self.registry.count() > 0 {
                tokio::time::sleep(limits::STOP_LOOK_EVERY).await;
            }
        };
        let _ = tokio::time::timeout(limits::STOP_STEP_MAX, ended).await;
        for task in self.tasks {
            let _ = tokio::time::timeout(limits::STOP_STEP_MAX, task).await;
        }
        self.cluster.stop().await;
        self.journal.record(Event::NodeStopped {
            reason: reason.to_owned(),
        });
        self.journal.stop();
    }
}

/// Does what must happen before the first port opens.
async fn prepare_services(cluster: Cluster<Catalog>, vfs: Vfs, clocks: cluster::clock_skew::Clocks, stop: StopSignal) {
    let synchronize = async {
        cluster::initial_sync::wait(&cluster).await;
        // Do not authenticate clients or make changes with a clock that the other nodes know to be wrong.
        clocks.look(&cluster).await;
    };
    until_stopped(stop, synchronize).await;
    staging_gc::clean_at_start(&vfs).await;
}

/// Whom the listeners turn away.
fn banned(view: &ViewSource, clock: &Clock) -> Banned {
    let (view, clock) = (view.clone(), clock.clone());
    let bans = argosy_auth::LatestBans::default();
    Arc::new(move |address| {
        let index = bans.of(&view());
        index
            .address(address, clock.now())
            .map(|kept| format!("{address} is {kept}"))
    })
}

/// What other members are told of the reconciler's work.
fn enforcement(
    enforced: watch::Receiver<Enforced>,
    clocks: cluster::clock_skew::Clocks,
    supervisor: Supervisor,
) -> Enforcement {
    Arc::new(move || {
        let now = enforced.borrow();
        let failures = now
            .failures
            .iter()
            .map(|(what, why)| format!("{what}: {why}"))
            .collect();
        EnforcementReport {
            revision: now.revision,
            failures,
            advice: clocks.advice().into_iter().chain(supervisor.failures()).collect(),
        }
    })
}

/// An error and its causes in one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

fn unseal(cluster: &Cluster<Catalog>) -> crate::server::reconcile::host_keys::Unseal {
    let cluster = cluster.clone();
    Arc::new(move |context, sealed| {
        let cluster = cluster.clone();
        Box::pin(async move { cluster.unseal(&context, &sealed).await })
    })
}

/// What tickets' keys are derived from: every member derives the same.
fn shared_secret(cluster: &Cluster<Catalog>) -> SharedSecret {
    let cluster = cluster.clone();
    Arc::new(move |context| cluster.derive(context))
}

/// What this node tells balancers and scrapers.
fn health(
    cluster: &Cluster<Catalog>,
    enforced: &watch::Receiver<Enforced>,
    node: &str,
    supervisor: &Supervisor,
    metrics: Metrics,
) -> NodeHealth {
    let ready = {
        let (enforced, cluster, node) = (enforced.clone(), cluster.clone(), node.to_owned());
        let supervisor = supervisor.clone();
        move || {
            let mut reasons: Vec<_> = cluster.status().standing.not_ready.into_iter().collect();
            let (view, enforced) = (cluster.view(), enforced.borrow());
            reasons.extend(ready::reasons(&view, &enforced, &node, || cluster.confirmed_age()));
            reasons.extend(supervisor.not_ready_reasons());
            Readiness { reasons }
        }
    };
    let supervisor = supervisor.clone();
    NodeHealth {
        ready: Arc::new(ready),
        metrics: Arc::new(move || metrics.render()),
        workers: Arc::new(move || serde_json::json!(supervisor.status())),
    }
}

/// Registers the metrics that are read from the node's state at each scrape.
fn export_state(
    metrics: &Metrics,
    cluster: &Cluster<Catalog>,
    registry: &Arc<Registry>,
    vfs: &Vfs,
    enforced: &watch::Receiver<Enforced>,
    clocks: &cluster::clock_skew::Clocks,
) {
    let (cluster, registry, vfs) = (cluster.clone(), registry.clone(), vfs.clone());
    let (enforced, clocks) = (enforced.clone(), clocks.clone());
    metrics.on_scrape("node", move |samples| {
        let (view, unhealthy) = (cluster.view(), vfs.unhealthy_storages());
        metrics::build(samples);
        metrics::cluster(samples, &cluster.status());
        metrics::enforcement(samples, &enforced.borrow());
        metrics::sessions(samples, registry.list().iter().map(|session| session.protocol()));
        metrics::storages(samples, view.storages.keys(), |name| unhealthy.contains(name));
        accounts::bans::report_metrics(samples, &view, clocks.of_cluster.now());
        cert_expiry::report_metrics(samples, &view);
        clocks.report_metrics(samples);
    });
}
