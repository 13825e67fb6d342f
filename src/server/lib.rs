//! Assembles a node from its components and defines their startup and shutdown order.

mod admin;
pub mod admission;
mod capacity;
mod cluster;
mod components;
pub mod config;
pub mod drain;
mod health;
pub mod limits;
mod listeners;
mod mail;
pub mod metrics;
mod object_stores;
mod peers;
mod ready;
pub mod recent_log;
pub mod reconcile;
mod remote_storages;
mod scanning;
mod services;
mod shutdown_delay;
pub(crate) mod workers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_catalog::Catalog;
use argosy_cluster::{Admission, Cluster, Passphrase, StartOptions};
use argosy_events::metrics::Metrics;
use argosy_events::{Event, Journal, JournalStore};
use argosy_node::NodeHandle;
use argosy_node::clock_skew::Clocks;
use argosy_session::CloseReason;
use argosy_util::error::{explained, with_causes};
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::admin::tls::AdminTls;
use crate::components::{Components, LocalState};
use crate::config::NodeConfig;
use crate::drain::NodeDrain;
use crate::reconcile::EnforcementStatus;

/// A failure to start a node.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StartError {
    #[error("{}", with_causes(.0.as_ref()))]
    Journal(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Cluster(#[from] argosy_cluster::NodeError),
    #[error(transparent)]
    Authenticator(#[from] argosy_auth::AuthenticatorError),
    #[error("{0}")]
    AdminSocket(#[source] std::io::Error),
    #[error("failed to prepare the folder transfer-spool in the data directory: {0}")]
    TransferSpool(#[source] std::io::Error),
    #[error("failed to read {}: {source}", path.display())]
    #[hint("check that every storage is mounted, and remove the file")]
    StorageRoots {
        path: std::path::PathBuf,
        source: std::io::Error,
    },
    #[error("failed to create {}: {source}", path.display())]
    #[hint("check that the node can write to its data directory")]
    DataDirMarker {
        path: std::path::PathBuf,
        source: std::io::Error,
    },
    #[error(transparent)]
    AdminName(#[from] argosy_model::ids::NameError),
    #[error("failed to bind the admin port {address}: {error}{}", reconcile::ports::bind_hint(.address, .error))]
    #[hint("check `admin_address` in argosy.toml")]
    AdminPort {
        address: std::net::SocketAddr,
        #[source]
        error: std::io::Error,
    },
    #[error("failed to bind the health port {address}: {error}{}", reconcile::ports::bind_hint(.address, .error))]
    #[hint("check `health_address` in argosy.toml")]
    HealthPort {
        address: std::net::SocketAddr,
        #[source]
        error: std::io::Error,
    },
}

/// A running node.
pub struct Node {
    cluster: Cluster<Catalog>,
    components: Components,
    shutdown_delay: Arc<shutdown_delay::ShutdownDelay>,
    drain_timeout: Duration,
    stop: watch::Sender<bool>,
    reconciler: JoinHandle<()>,
    /// The event handlers have their own stop signal, because they run until all sessions have ended.
    stop_handlers: watch::Sender<bool>,
    /// The workers, in the order in which shutdown waits for them.
    tasks: Vec<JoinHandle<()>>,
    /// Stops the workers that serve draining connections when the node is dropped.
    _alive: watch::Sender<bool>,
}

impl Node {
    /// Starts the components in this order: journal, cluster (recovering its state from disk), VFS, reconciler (which
    /// opens the service ports once there is a configuration to serve), admin API.
    ///
    /// `passphrase` decrypts the node's key file if the file is sealed. With `admission`, empty nodes that have the
    /// bootstrap secret can join.
    pub fn start(
        config: NodeConfig,
        passphrase: Option<Passphrase>,
        admission: Option<Admission>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // An `async fn` is compiled in the crate that awaits it, together with everything that it awaits.
        Box::pin(Self::assemble(config, passphrase, admission))
    }

    async fn assemble(
        config: NodeConfig,
        passphrase: Option<Passphrase>,
        admission: Option<Admission>,
    ) -> Result<Self, StartError> {
        let clocks = Clocks::from_system_clock();
        let metrics = Metrics::default();
        let journal = Journal::open_with_metrics(&config.events_dir(), &config.name, clocks.system.clone(), &metrics)
            .map_err(|error| StartError::Journal(error.into()))?;
        let journals =
            JournalStore::open(&journal, &config.replicas_dir()).map_err(|error| StartError::Journal(error.into()))?;
        let (enforced_tx, enforced) = watch::channel(EnforcementStatus::default());
        let shutdown_delay = Arc::new(shutdown_delay::ShutdownDelay::new(config.shutdown_delay));
        let drain = NodeDrain::load(
            &config.data_dir,
            shutdown_delay.clone(),
            enforced.clone(),
            journal.clone(),
        );

        let options = StartOptions {
            passphrase,
            admission,
            peer_address: Some(config.peer_address.clone()),
            ..StartOptions::new(config.cluster_dir(), config.peer_listen)
        };
        let peers = peers::PeerEndpoint::new(drain.subscribe(), journal.clone());
        let cluster = Cluster::<Catalog>::start(options, peers.clone()).await?;
        let node = NodeHandle {
            name: config.name.clone(),
            clock: clocks.cluster.clone(),
            journal: journal.clone(),
            metrics: metrics.clone(),
            cluster: Arc::new(cluster.clone()),
        };
        journal.set_view(node.views());
        let cx = Components::new(
            &config,
            node,
            LocalState {
                clocks,
                journals,
                drain,
                enforced,
            },
        )?;
        cx.register_metrics();

        let (stop, stopped) = watch::channel(false);
        let (stop_handlers, handlers_stopped) = watch::channel(false);
        let (alive, until_dropped) = watch::channel(false);
        let mut routes = admin::peer_routes(&cx, stopped.clone());
        admin::doctor::add_route(&mut routes, &cx, &config);
        admin::support_bundle::add_route(&mut routes, &cx, &config);
        peers.serve(routes, &cx);
        let listeners = services::listener_context(&cx.node);
        let sweeper = Arc::default();
        workers::start_session_workers(&cx, Arc::clone(&sweeper), until_dropped.clone());
        let reconciler = services::reconciler(&cx, &config, listeners.clone(), sweeper, enforced_tx);
        let admin_identity = reconciler.tls_configs.admin_identity();
        let reconciler = services::start(&cx, reconciler, stopped.clone());
        workers::start_audit(&cx, until_dropped);

        let admin_tls = Arc::new(AdminTls::new(cluster.clone(), &config, admin_identity));
        let scraped = admin_tls.clone();
        metrics.on_scrape("admin_tls", move |samples| scraped.report_metrics(samples));
        let api = admin::start(&cx);
        let admin_ports = admin::open(&api, admin_tls, &config, listeners, &cx.supervisor, &stopped)?;
        let mut tasks = workers::start_handlers(&cx, handlers_stopped);
        tasks.extend(admin_ports);
        tasks.extend(workers::start_housekeeping(&cx, stopped));

        journal.record(Event::NodeStarted {
            version: env!("CARGO_PKG_VERSION"),
        });
        tracing::info!(node = %config.name, id = %cluster.id(), version = env!("CARGO_PKG_VERSION"), "node started");
        Ok(Self {
            cluster,
            components: cx,
            shutdown_delay,
            drain_timeout: config.drain_timeout,
            stop,
            reconciler,
            stop_handlers,
            tasks,
            _alive: alive,
        })
    }

    /// Returns the access to the cluster, and where to report that a file could not be applied, for `argosy status`.
    pub fn apply_context(&self) -> (NodeHandle, watch::Sender<Option<String>>) {
        (self.components.node.clone(), self.components.apply_failure.clone())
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
    /// shutdown delay so that load balancers stop routing clients here. Then drains the node for at most `drain_timeout`.
    ///
    /// Dropping the future skips the rest of both.
    pub async fn announce_shutdown(&self) {
        let delay = self.shutdown_delay.start(Instant::now());
        // Load balancers have already had time to notice a drain.
        let delay = self.components.drain.remaining_delay().unwrap_or(delay);
        if delay.is_zero() && self.drain_timeout.is_zero() {
            return;
        }
        tracing::info!(
            seconds = delay.as_secs(),
            "shutdown requested; reporting not ready and serving until load balancers notice; send the signal \
                 again to stop now"
        );
        tokio::join!(self.cluster.step_down(), tokio::time::sleep(delay));
        if !self.drain_timeout.is_zero() {
            let seconds = self.drain_timeout.as_secs();
            tracing::info!(seconds, "waiting for connections to end");
            let _ = tokio::time::timeout(self.drain_timeout, self.components.drain.drain_until_restart()).await;
        }
    }

    /// Stops the components in this order: ports, sessions, admin API, journal, cluster.
    pub async fn stop(self, reason: &str) {
        tracing::info!(reason, "node is stopping");
        self.stop.send_replace(true);
        let _ = tokio::time::timeout(limits::PORT_DRAIN_TIMEOUT, self.reconciler).await;
        for session in self.components.registry.list() {
            session.close(CloseReason::Stopping);
        }
        let sessions_closed = async {
            while self.components.registry.count() > 0 {
                tokio::time::sleep(limits::SHUTDOWN_POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(limits::SHUTDOWN_STEP_TIMEOUT, sessions_closed).await;
        self.stop_handlers.send_replace(true);
        for task in self.tasks {
            let _ = tokio::time::timeout(limits::SHUTDOWN_STEP_TIMEOUT, task).await;
        }
        self.components.node.journal.stop_after(Event::NodeStopped {
            reason: reason.to_owned(),
        });
        self.components.replication.hand_over().await;
        self.cluster.stop().await;
    }
}
