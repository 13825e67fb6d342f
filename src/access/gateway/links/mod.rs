//! Keeps a node connected to every enabled gateway, and lets services and storages use those connections.

mod control;
mod link;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::{fmt, io};

use argosy_events::metrics::Samples;
use argosy_model::catalog::{Storage, View};
use argosy_model::health::GatewayReport;
use argosy_model::ids::Name;
use argosy_net::gateway::{Gateway, PassivePort, PassiveRequest, Target};
use argosy_net::{GatewayListener, Relayed, Socket};
use argosy_node::NodeHandle;
use argosy_util::text::excerpt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::link::Link;
use crate::limits::{MAX_GATEWAY_MESSAGE_BYTES, MAX_TEXT_CHARS, RECONNECT_DELAY};
use crate::wire::{self, Connected, Request};

/// Creates the listener of one service for the gateway with the given name.
pub type ListenerFactory = Box<dyn Fn(&Name) -> Option<GatewayListener> + Send>;

/// Returns whether the node takes new clients.
pub type ReadinessCheck = Arc<dyn Fn() -> bool + Send + Sync>;

struct OpenService {
    factory: ListenerFactory,
    listeners: BTreeMap<Name, GatewayListener>,
}

/// The connections of a node to its gateways.
pub struct Links {
    node: NodeHandle,
    links: Mutex<BTreeMap<Name, Arc<Link>>>,
    services: Mutex<BTreeMap<Name, OpenService>>,
    /// The gateways whose latest event is `gateway-down`.
    down: Mutex<BTreeSet<Name>>,
    /// The revision that `links` reflects.
    revision: watch::Sender<u64>,
}

impl Links {
    /// Creates an empty set. [`run`](Self::run) connects.
    pub fn new(node: NodeHandle) -> Arc<Self> {
        Arc::new(Self {
            node,
            links: Mutex::default(),
            services: Mutex::default(),
            down: Mutex::default(),
            revision: watch::Sender::default(),
        })
    }

    /// Follows the gateways in the view, for ever.
    pub fn run(self: Arc<Self>, is_ready: ReadinessCheck) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // An earlier run may have panicked.
            std::mem::take(&mut *self.links.lock())
                .values()
                .for_each(|link| link.close());
            let mut revisions = self.node.revisions();
            let mut tasks = JoinSet::new();
            loop {
                revisions.mark_unchanged();
                self.follow(&self.node.view(), &is_ready, &mut tasks);
                while let Some(ended) = tasks.try_join_next() {
                    if let Err(Ok(panic)) = ended.map_err(tokio::task::JoinError::try_into_panic) {
                        std::panic::resume_unwind(panic);
                    }
                }
                if let Ok(Err(_)) = timeout(RECONNECT_DELAY, revisions.changed()).await {
                    std::future::pending::<()>().await;
                }
            }
        })
    }

    fn follow(self: &Arc<Self>, view: &View, is_ready: &ReadinessCheck, tasks: &mut JoinSet<()>) {
        let mut links = self.links.lock();
        let is_outdated = |name: &Name, link: &mut Arc<Link>| {
            !view
                .gateways
                .get(name)
                .is_some_and(|gateway| link.serves(&gateway.spec))
        };
        links.extract_if(.., is_outdated).for_each(|(_, link)| link.close());
        for gateway in view.gateways.values().filter(|gateway| gateway.spec.enabled) {
            links.entry(gateway.name.clone()).or_insert_with(|| {
                let link = Link::new(self.node.clone(), gateway.clone());
                tasks.spawn(control::run(self.clone(), link.clone(), is_ready.clone()));
                link
            });
        }
        self.down.lock().retain(|name| view.gateways.contains_key(name));
        self.revision.send_replace(view.revision);
    }

    /// Returns the latest revision whose deleted and disabled gateways are cut off.
    pub fn revision(&self) -> u64 {
        *self.revision.borrow()
    }

    /// Starts to take the clients of a service from the gateways on which it is published.
    pub fn open_service(&self, service: Name, factory: ListenerFactory) {
        let listeners = BTreeMap::new();
        self.services.lock().insert(service, OpenService { factory, listeners });
    }

    /// Stops taking the clients of a service. Its connections stay open.
    pub fn close_service(&self, service: &Name) {
        self.services.lock().remove(service);
    }

    /// Returns the listener for a client of `service`, if that is open and published on `gateway`.
    fn listener(&self, service: &Name, gateway: &Name) -> Option<GatewayListener> {
        let view = self.node.view();
        let mut services = self.services.lock();
        let published = &view.services.get(service)?.spec.gateways;
        let OpenService { factory, listeners } = services.get_mut(service)?;
        listeners.retain(|gateway, _| published.contains(gateway));
        if published.contains(gateway) && !listeners.contains_key(gateway) {
            listeners.insert(gateway.clone(), factory(gateway)?);
        }
        listeners.get(gateway).cloned()
    }

    /// Returns the gateways through which a storage is reached.
    pub fn gateways_of(self: &Arc<Self>, storage: &Storage) -> Vec<Arc<dyn Gateway>> {
        let names = storage.remote().into_iter().flat_map(|remote| &remote.gateways);
        names.map(|name| self.gateway(name)).collect()
    }

    /// Returns the gateway `name`, which need not exist yet.
    pub fn gateway(self: &Arc<Self>, name: &Name) -> Arc<dyn Gateway> {
        Arc::new(NamedGateway {
            links: self.clone(),
            name: name.clone(),
        })
    }

    /// Describes the connection to each enabled gateway.
    pub fn reports(&self) -> BTreeMap<Name, GatewayReport> {
        let view = self.node.view();
        let links = self.links.lock();
        let describe = |(name, link): (&Name, &Arc<Link>)| {
            let published = view
                .services
                .values()
                .filter(|service| service.spec.port_on_gateway(name).is_some());
            let mut report = link.report.lock().clone();
            report.services = published.map(|service| service.name.clone()).collect();
            report
                .statement
                .failures
                .retain(|service, _| report.services.contains(service));
            (name.clone(), report)
        };
        links.iter().map(describe).collect()
    }

    /// Adds the metrics of the gateways that are in service.
    pub fn report_metrics(&self, samples: &mut Samples) {
        let view = self.node.view();
        let mut reports = self.reports();
        reports.retain(|name, _| {
            view.gateways
                .get(name)
                .is_some_and(|gateway| gateway.spec.is_in_service())
        });
        for (name, report) in &reports {
            samples.gauge(
                "argosy_gateway_connected",
                "1 if this node is connected to the gateway. Disabled gateways, and those that were never enrolled, \
                 are left out.",
                &[("gateway", name.as_str())],
                report.error.is_none(),
            );
            samples.gauge(
                "argosy_gateway_failed_ports",
                "Published services whose port the gateway cannot open.",
                &[("gateway", name.as_str())],
                report.statement.failures.len() as f64,
            );
        }
    }
}

/// Whichever gateway has a name at the time of each call.
struct NamedGateway {
    links: Arc<Links>,
    name: Name,
}

impl NamedGateway {
    async fn link(&self) -> io::Result<Arc<Link>> {
        let wanted = self.links.node.view().revision;
        let _ = self
            .links
            .revision
            .subscribe()
            .wait_for(|revision| *revision >= wanted)
            .await;
        let link = self.links.links.lock().get(&self.name).cloned();
        link.filter(|link| link.gateway.spec.key().is_some())
            .ok_or_else(|| io::Error::other("the gateway is deleted, disabled or not enrolled"))
    }
}

impl fmt::Debug for NamedGateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

impl Gateway for NamedGateway {
    fn name(&self) -> &Name {
        &self.name
    }

    fn is_connected(&self) -> bool {
        let links = self.links.links.lock();
        links
            .get(&self.name)
            .is_some_and(|link| link.report.lock().error.is_none())
    }

    fn connect(&self, target: Target) -> BoxFuture<'_, io::Result<Socket>> {
        Box::pin(async move {
            let opened = self.link().await?.open(&Request::Connect(target)).await;
            let mut tunnel = opened.map_err(io::Error::other)?;
            let connected: Connected = wire::receive(&mut tunnel.0, MAX_GATEWAY_MESSAGE_BYTES)
                .await
                .map_err(|error| io::Error::other(link::LinkError::from(error)))?;
            let peer = connected.map_err(|reason| io::Error::other(excerpt(&reason, MAX_TEXT_CHARS)))?;
            let gateway = self.links.gateway(&self.name);
            Ok(Socket::Relayed(Box::new(Relayed { tunnel, gateway, peer })))
        })
    }

    fn listen(&self, request: PassiveRequest) -> BoxFuture<'_, io::Result<PassivePort>> {
        Box::pin(async move {
            let control = self.link().await?.control.lock().clone();
            control.ok_or(io::ErrorKind::NotConnected)?.listen(request).await
        })
    }
}
