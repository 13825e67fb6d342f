//! Opens the ports of the published services, and admits their clients.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use argosy_model::ids::Name;
use argosy_net::{ConnectionLimitError, PermitLimits};
use futures_util::FutureExt;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::nodes::Candidates;
use super::slots::{Slot, Slots};
use super::{Server, canonical, relay};
use crate::limits::{MAX_OFFERS, MAX_REPORTED_FAILURES, QUEUE_TIMEOUT};
use crate::wire::Config;

/// The ports of the services.
#[derive(Default)]
pub(super) struct Ports {
    /// Locked while ports are opened and closed.
    open: tokio::sync::Mutex<BTreeMap<Name, (SocketAddr, JoinHandle<()>)>>,
    applied: Mutex<Applied>,
}

/// The configuration that is in effect.
#[derive(Default)]
struct Applied {
    config: Option<Arc<Config>>,
    bans: HashSet<IpNet>,
    /// The prefix lengths in `bans`.
    lengths: BTreeSet<u8>,
    failures: BTreeMap<Name, String>,
}

impl Ports {
    /// Returns why no node would take a client at `address`, as a label for the metrics.
    pub(super) fn refusal(&self, address: IpAddr) -> Option<&'static str> {
        let applied = self.applied.lock();
        if let Some(config) = &applied.config
            && !config.client_networks.may_report(address)
        {
            return Some("source");
        }
        let mut networks = applied
            .lengths
            .iter()
            .filter_map(|length| IpNet::new(address, *length).ok());
        networks
            .any(|network| applied.bans.contains(&network.trunc()))
            .then_some("banned")
    }

    /// Returns whether services are published, but none of their ports could be opened.
    pub(super) fn have_all_failed(&self) -> bool {
        let Applied { config, failures, .. } = &*self.applied.lock();
        !failures.is_empty()
            && config
                .as_ref()
                .is_some_and(|config| config.services.len() == failures.len())
    }

    fn limits(&self, service: &Name) -> Option<PermitLimits> {
        let port = *self.applied.lock().config.as_ref()?.services.get(service)?;
        Some(PermitLimits {
            total: port.max_connections,
            per_address: port.max_connections_per_address,
        })
    }

    fn apply(&self, config: Option<Arc<Config>>) {
        let mut applied = self.applied.lock();
        if applied.config.as_ref().map(Arc::as_ptr) != config.as_ref().map(Arc::as_ptr) {
            applied.bans = config
                .iter()
                .flat_map(|config| &config.bans)
                .map(IpNet::trunc)
                .collect();
            applied.lengths = applied.bans.iter().map(IpNet::prefix_len).collect();
            applied.config = config;
        }
    }
}

fn open_port(address: SocketAddr) -> io::Result<TcpListener> {
    argosy_net::bind(address).map_err(|error| {
        let hint = match error.kind() {
            io::ErrorKind::PermissionDenied => "; a port below 1024 needs the capability CAP_NET_BIND_SERVICE",
            io::ErrorKind::AddrNotAvailable => "; `service_address` must be an address of the gateway, or 0.0.0.0",
            io::ErrorKind::AddrInUse => "; change the service's `public_port` or the gateway's `service_address`",
            _ => "",
        };
        io::Error::new(error.kind(), format!("failed to bind {address}: {error}{hint}"))
    })
}

impl Server {
    /// Applies the latest configuration, and returns the failures by service. Without a node, all ports are closed, so
    /// that clients try another gateway.
    pub(super) async fn update_ports(self: &Arc<Self>) -> BTreeMap<Name, String> {
        let mut open = self.ports.open.lock().await;
        let config = if self.is_stopping.load(Ordering::Relaxed) {
            None
        } else {
            self.nodes.config()
        };

        let mut wanted = BTreeMap::new();
        if let Some(config) = &config {
            let services = config.services.iter();
            wanted.extend(services.map(|(name, port)| (name.clone(), SocketAddr::new(config.address, port.number))));
        }
        self.ports.apply(config);

        let outdated = Vec::from_iter(open.extract_if(.., |name, (address, _)| wanted.get(name) != Some(address)));
        for (service, (address, task)) in outdated {
            task.abort();
            let _ = task.await;
            tracing::info!(%service, %address, "port closed");
        }

        let mut applied = self.ports.applied.lock();
        let mut failures = BTreeMap::new();
        wanted.retain(|service, _| !open.contains_key(service));
        for (service, address) in wanted {
            match open_port(address) {
                Ok(listener) => {
                    tracing::info!(%service, %address, "port opened");
                    let task = tokio::spawn(self.clone().accept_clients(service.clone(), listener));
                    open.insert(service, (address, task));
                }
                Err(error) => {
                    let reason = error.to_string();
                    if applied.failures.get(&service) != Some(&reason) {
                        tracing::error!(%service, reason, "failed to open port");
                    }
                    failures.insert(service, reason);
                }
            }
        }

        applied.failures.clone_from(&failures);
        failures.into_iter().take(MAX_REPORTED_FAILURES).collect()
    }

    async fn accept_clients(self: Arc<Self>, service: Name, listener: TcpListener) {
        // FTP clients send the last byte of ABOR as urgent data.
        let _ = rustix::net::sockopt::set_socket_oobinline(&listener, true);

        let slots = Arc::new(Slots::default());
        let offers = Arc::new(Semaphore::new(MAX_OFFERS));

        loop {
            let (socket, client) = self.accept(&listener).await;
            // A client must never take a failure for the end of the data.
            let _ = socket.set_zero_linger();
            if let Some(reason) = self.ports.refusal(client.ip()) {
                self.reject(&service, client, reason);
                continue;
            }

            match self
                .ports
                .limits(&service)
                .map(|limits| slots.take(client.ip(), limits))
            {
                Some(Ok(slot)) => drop(tokio::spawn(self.clone().serve_client(
                    service.clone(),
                    socket,
                    slot,
                    offers.clone(),
                ))),
                Some(Err(ConnectionLimitError::Total(_))) => self.reject(&service, client, "connections"),
                Some(Err(_)) => self.reject(&service, client, "connections-per-address"),
                None => {}
            }
        }
    }

    async fn serve_client(self: Arc<Self>, service: Name, socket: TcpStream, slot: Slot, offers: Arc<Semaphore>) {
        let (Ok(client), Ok(local)) = (socket.peer_addr().map(canonical), socket.local_addr().map(canonical)) else {
            return;
        };
        let offer = async {
            let turn = async { (slot.offers.acquire().await, offers.acquire().await) };
            let _turn = timeout(QUEUE_TIMEOUT, turn).await.ok()?;
            self.nodes.offer(Candidates::Any(&service), client, local).await
        };
        let tunnel = tokio::select! {
            tunnel = offer.boxed() => tunnel,
            () = slot.evicted() => return self.reject(&service, client, "evicted"),
        };
        let Some(tunnel) = tunnel else {
            return self.reject(&service, client, "no-node");
        };
        self.metrics.accepted.with([service.as_str()]).add(1);
        tokio::select! {
            () = relay::run(socket, tunnel, &slot.slots, Some(&slot), &self.metrics) => {}
            () = slot.evicted() => self.reject(&service, client, "evicted"),
        }
    }

    fn reject(&self, service: &Name, client: SocketAddr, reason: &str) {
        self.metrics.rejected.with([reason, service.as_str()]).add(1);
        if let Some(suppressed) = self.log_limiter.try_acquire() {
            tracing::info!(%service, %client, reason, suppressed, "rejected a connection");
        }
    }
}
