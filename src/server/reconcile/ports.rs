//! Opens, moves and closes ports to match the services in the view.
//!
//! A port that moves stays open until the new one is, and its sessions continue. They are drained when their service is disabled or the node stops.
//! A drained node has no open ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use argosy_events::{Event, Journal};
use argosy_model::catalog::{ServiceKind, View};
use argosy_model::ids::Name;
use argosy_net::{RemainingConnections, TlsSource};
use argosy_ssh::server::HostKeys;
use futures_util::future::BoxFuture;

use super::tls::TlsConfigCache;
use super::{host_keys, limits};
use crate::drain::DrainStage;

/// A failure to open the port of a service.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum OpenPortError {
    #[error(transparent)]
    Random(#[from] argosy_util::crypto::RandomError),
    #[error("failed to bind {address}: {error}{}", bind_hint(.address, .error))]
    Bind {
        address: SocketAddr,
        #[source]
        error: std::io::Error,
    },
}

/// Returns advice to append to a bind error if the port needs a privilege that the node lacks, or else an empty string.
pub fn bind_hint(address: &SocketAddr, error: &std::io::Error) -> &'static str {
    if error.kind() == std::io::ErrorKind::PermissionDenied && address.port() < 1024 {
        "; use a port from 1024 up, or give the node the capability CAP_NET_BIND_SERVICE"
    } else {
        ""
    }
}

/// The current host keys of a service. Read for each new connection.
pub type HostKeySource = Arc<ArcSwap<HostKeys>>;

/// The unsealed keys that are available to services.
pub struct LoadedKeys<'a> {
    /// Host keys by name.
    pub host_keys: &'a host_keys::LoadedHostKeys,
    /// TLS configurations by service.
    pub tls_configs: &'a TlsConfigCache,
}

/// The keys that a port presents to clients. Both sources are read for each new connection.
#[derive(Clone)]
pub struct PortKeys {
    /// SSH host keys.
    pub host_keys: HostKeySource,
    /// TLS configuration.
    pub tls: TlsSource,
}

/// Opens a port for a service.
pub trait Opener: Send + Sync {
    /// Binds `address` and accepts connections until the returned port is closed.
    fn open(
        &self,
        service: Name,
        kind: ServiceKind,
        address: SocketAddr,
        port_keys: PortKeys,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>>;
}

/// A port that is accepting connections.
pub trait OpenPort: Send {
    /// Stops accepting. Resolves once the port is released and returns the connections that are still open.
    fn close(self: Box<Self>) -> BoxFuture<'static, RemainingConnections>;
}

struct Port {
    kind: ServiceKind,
    address: SocketAddr,
    keys: HostKeySource,
    open: Box<dyn OpenPort>,
}

/// Reconciles the service ports of this node.
pub struct PortReconciler {
    opener: Arc<dyn Opener>,
    journal: Journal,
    node: String,
    service_address: IpAddr,
    open: BTreeMap<Name, Port>,
    /// Remaining connections of closed ports, by service. Each entry has at least one connection, so the session limits
    /// bound the length.
    remaining_connections: Vec<(Name, RemainingConnections)>,
    failed: BTreeMap<Name, (SocketAddr, String)>,
    drain_stage: DrainStage,
}

impl PortReconciler {
    /// Creates a reconciler with no open ports.
    pub fn new(opener: Arc<dyn Opener>, journal: Journal, node: String, service_address: IpAddr) -> Self {
        Self {
            opener,
            journal,
            node,
            service_address,
            open: BTreeMap::new(),
            remaining_connections: Vec::new(),
            failed: BTreeMap::new(),
            drain_stage: DrainStage::Accepting,
        }
    }

    /// Returns the address of each open port, by service.
    pub fn listening(&self) -> BTreeMap<Name, SocketAddr> {
        let ports = self.open.iter();
        ports.map(|(name, port)| (name.clone(), port.address)).collect()
    }

    /// Closes all ports if the node is drained, and tells their connections when to close. Does not need any keys.
    pub async fn apply_drain(&mut self, stage: DrainStage) {
        self.drain_stage = stage;
        if stage != DrainStage::Accepting {
            self.failed.clear();
            for name in self.open.keys().cloned().collect::<Vec<_>>() {
                self.close(&name, "the node accepts no clients").await;
            }
        }
        for (_, remaining) in &self.remaining_connections {
            match stage {
                DrainStage::ClosingAll => remaining.drain(Duration::ZERO),
                stage => remaining.set_closing_idle(stage == DrainStage::ClosingIdle),
            }
        }
    }

    /// Returns the number of remaining connections if a drain has closed the ports.
    pub fn drained_connections(&self) -> Option<usize> {
        let counts = self.remaining_connections.iter().map(|(_, remaining)| remaining.len());
        (self.drain_stage != DrainStage::Accepting).then(|| counts.sum())
    }

    /// Closes the ports of services that are disabled on this node and drains their connections. Does not need any
    /// keys.
    pub async fn close_disabled(&mut self, view: &View) {
        let node = self.node.clone();
        let address = self.service_address;
        let is_enabled = |name: &Name| {
            view.services
                .get(name)
                .is_some_and(|service| service.spec.endpoint(&node, address).is_some())
        };
        self.failed.retain(|name, _| is_enabled(name));
        let disabled: Vec<Name> = self.open.keys().filter(|name| !is_enabled(name)).cloned().collect();
        for name in disabled {
            self.close(&name, "the service was changed").await;
        }
        self.drain_disabled(view);
    }

    /// Reconciles all ports and returns the failures by service.
    ///
    /// The port of an SSH service without a usable host key is not opened, because clients could not authenticate the
    /// server.
    pub async fn pass(&mut self, view: &View, loaded: &LoadedKeys<'_>) -> BTreeMap<String, String> {
        self.close_disabled(view).await;
        let desired = self.desired_ports(view, loaded);

        let outdated: Vec<Name> = self
            .open
            .iter()
            .filter(|(name, port)| !port.may_stay_open(name, &desired))
            .map(|(name, _)| name.clone())
            .collect();
        for name in outdated {
            self.close(&name, "the service was changed").await;
        }

        for (name, desired) in desired {
            match self.open.get_mut(&name) {
                Some(port) if port.matches(&desired) => {
                    if !desired.keys.presented.is_empty() || !desired.kind.is_ssh() {
                        self.failed.remove(&name);
                    }
                    port.set_host_keys(desired.keys);
                }
                _ => self.open(name, desired).await,
            }
        }

        let failure = |(name, (_, reason)): (&Name, &(SocketAddr, String))| (format!("service/{name}"), reason.clone());
        self.failed.iter().map(failure).collect()
    }

    /// Closes every port and drains the connections. Each service gets its own drain time, capped at
    /// [`limits::MAX_SHUTDOWN_DRAIN`].
    pub async fn close_all(&mut self, view: &View, reason: &str) {
        for name in self.open.keys().cloned().collect::<Vec<_>>() {
            self.close(&name, reason).await;
        }
        for (name, remaining) in &self.remaining_connections {
            remaining.drain(drain_time(view, name).min(limits::MAX_SHUTDOWN_DRAIN));
        }
        for (_, remaining) in self.remaining_connections.drain(..) {
            remaining.closed().await;
        }
    }

    /// Drains the connections of services that are disabled on this node. A deleted service gets no drain time.
    fn drain_disabled(&mut self, view: &View) {
        self.remaining_connections
            .retain(|(_, remaining)| !remaining.is_empty());
        for (name, remaining) in &self.remaining_connections {
            let is_enabled = view
                .services
                .get(name)
                .is_some_and(|service| service.spec.is_enabled_on(&self.node));
            if !is_enabled {
                remaining.drain(drain_time(view, name));
            }
        }
    }

    fn desired_ports(&mut self, view: &View, loaded: &LoadedKeys<'_>) -> BTreeMap<Name, DesiredPort> {
        let mut desired = BTreeMap::new();
        if self.drain_stage != DrainStage::Accepting {
            return desired;
        }

        for (name, object) in view.services.iter() {
            #[cfg(feature = "injected-bugs")]
            if object.spec.kind == ServiceKind::Ftps
                && argosy_model::injected_bugs::is_port_delayed(object.changed_at.0)
            {
                continue;
            }

            let Some(address) = object.spec.endpoint(&self.node, self.service_address) else {
                continue;
            };

            let keys = host_keys::service_keys(view, &object.spec, loaded.host_keys);
            let kind = object.spec.kind;
            if keys.presented.is_empty() && kind.is_ssh() {
                let reason = "no usable host key; create one with `argosy service host-key create`".to_owned();
                self.record_failure(name, address, reason);
                // An unchanged port keeps its previous keys. A new port would have none to present.
                let is_unchanged = |port: &Port| port.kind == kind && port.address == address;
                if !self.open.get(name).is_some_and(is_unchanged) {
                    continue;
                }
            }

            let tls = loaded.tls_configs.source(name);
            let port = DesiredPort {
                kind,
                address,
                keys,
                tls,
            };
            desired.insert(name.clone(), port);
        }

        desired
    }

    async fn open(&mut self, name: Name, desired: DesiredPort) {
        let DesiredPort {
            kind,
            address,
            keys,
            tls,
        } = desired;

        let source: HostKeySource = Arc::new(ArcSwap::from_pointee(keys));
        let port_keys = PortKeys {
            host_keys: source.clone(),
            tls,
        };

        match self.opener.open(name.clone(), kind, address, port_keys).await {
            Ok(open) => {
                tracing::info!(service = %name, %address, "port opened");
                self.journal.record(Event::ServiceOpened {
                    service: name.clone(),
                    address,
                });

                self.failed.remove(&name);
                self.close(&name, "the service was changed").await;

                let port = Port {
                    kind,
                    address,
                    keys: source,
                    open,
                };
                self.open.insert(name, port);
            }
            Err(error) => {
                let mut reason = error.to_string();
                if let Some(old) = self.open.get(&name) {
                    old.keys.store(source.load_full());
                    reason += &format!("; the service stays on {}", old.address);
                }
                self.record_failure(&name, address, reason);
            }
        }
    }

    /// Records a failure. It is logged and journaled only if it differs from the previous one.
    fn record_failure(&mut self, name: &Name, address: SocketAddr, reason: String) {
        let failure = (address, reason);
        if self.failed.get(name) != Some(&failure) {
            tracing::error!(service = %name, %address, reason = %failure.1, "failed to open port");
            self.journal.record(Event::ServiceFailed {
                service: name.clone(),
                address,
                reason: failure.1.clone(),
            });
            self.failed.insert(name.clone(), failure);
        }
    }

    async fn close(&mut self, name: &Name, reason: &str) {
        if let Some(port) = self.open.remove(name) {
            let remaining = port.open.close().await;
            self.remaining_connections.push((name.clone(), remaining));
            tracing::info!(service = %name, address = %port.address, reason, "port closed");
            let event = Event::ServiceClosed {
                service: name.clone(),
                address: port.address,
                reason: reason.to_owned(),
            };
            self.journal.record(event);
        }
    }
}

/// The desired state of a port according to the view.
struct DesiredPort {
    kind: ServiceKind,
    address: SocketAddr,
    keys: HostKeys,
    tls: TlsSource,
}

impl Port {
    fn matches(&self, desired: &DesiredPort) -> bool {
        self.kind == desired.kind && self.address == desired.address
    }

    /// Returns whether this port of the service `name` is as desired, or can serve until its successor is open.
    fn may_stay_open(&self, name: &Name, desired: &BTreeMap<Name, DesiredPort>) -> bool {
        let Some(own) = desired.get(name) else { return false };
        let is_wanted = || {
            desired
                .values()
                .any(|other| other.address.port() == self.address.port())
        };

        // Another protocol or interface may be meant to exclude clients.
        self.matches(own) || (self.kind == own.kind && self.address.ip() == own.address.ip() && !is_wanted())
    }

    /// Presents `keys` to new connections. An empty list keeps the previous keys.
    fn set_host_keys(&mut self, keys: HostKeys) {
        if !keys.presented.is_empty() && !keys.is_same(&self.keys.load()) {
            self.keys.store(Arc::new(keys));
        }
    }
}

/// Returns how long the connections of a service may take to finish, or zero if the service was deleted.
fn drain_time(view: &View, name: &Name) -> Duration {
    let service = view.services.get(name);
    service.map_or(Duration::ZERO, |service| service.spec.drain_timeout.0)
}

#[cfg(test)]
mod tests {

    use argosy_model::catalog::{Object, Service};
    use argosy_model::clock::UnixMillis;
    use parking_lot::Mutex;

    use super::*;

    #[derive(Default)]
    struct FakeOpener {
        open: Arc<Mutex<BTreeMap<SocketAddr, HostKeySource>>>,
        in_use: Mutex<Vec<SocketAddr>>,
    }

    struct FakePort(SocketAddr, Arc<Mutex<BTreeMap<SocketAddr, HostKeySource>>>);

    impl OpenPort for FakePort {
        fn close(self: Box<Self>) -> BoxFuture<'static, RemainingConnections> {
            Box::pin(async move {
                self.1.lock().remove(&self.0);
                RemainingConnections::empty()
            })
        }
    }

    impl Opener for FakeOpener {
        fn open(
            &self,
            _service: Name,
            _kind: ServiceKind,
            address: SocketAddr,
            port_keys: PortKeys,
        ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
            Box::pin(async move {
                if self.in_use.lock().contains(&address) {
                    return Err(OpenPortError::Bind {
                        address,
                        error: std::io::Error::other("address in use"),
                    });
                }
                assert!(
                    self.open.lock().insert(address, port_keys.host_keys).is_none(),
                    "opened twice"
                );
                Ok(Box::new(FakePort(address, self.open.clone())) as Box<dyn OpenPort>)
            })
        }
    }

    fn view(services: &[(&str, Service)]) -> View {
        let mut view = View::default();
        for (text, service) in services {
            let name = Name::parse(text).unwrap();
            let object = Object {
                name: name.clone(),
                spec: service.clone(),
                revision: 1,
                id: Default::default(),
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            view.services.insert(name, Arc::new(object));
        }
        view
    }

    fn key(seed: u8) -> Vec<Arc<argosy_auth::HostIdentity>> {
        let pair = russh::keys::ssh_key::private::Ed25519Keypair::from_seed(&[seed; 32]);
        vec![Arc::new(argosy_auth::HostIdentity::without_certificate(pair.into()))]
    }

    fn empty_tls_configs() -> TlsConfigCache {
        let unseal = Arc::new(|_, _| Box::pin(std::future::pending()) as _);
        TlsConfigCache::new(unseal, Arc::new(|_| None), argosy_model::clock::Clock::system())
    }

    #[tokio::test]
    async fn ports_follow_view_and_report_bind_failures() {
        let opener = Arc::new(FakeOpener::default());
        let node = "node-1".to_owned();
        let mut ports = PortReconciler::new(opener.clone(), Journal::default(), node, "127.0.0.1".parse().unwrap());
        let main = Name::parse("main").unwrap();
        let keys = [(main.clone(), key(1))].into();
        let no_tls = empty_tls_configs();
        let keys = LoadedKeys {
            host_keys: &keys,
            tls_configs: &no_tls,
        };
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let addresses = |opener: &FakeOpener| opener.open.lock().keys().copied().collect::<Vec<_>>();

        let first = view(&[("sftp", Service::sftp(22, vec![main.clone()]))]);
        assert_eq!(ports.pass(&first, &keys).await, BTreeMap::new());
        assert_eq!(addresses(&opener), [address(22)]);
        assert_eq!(ports.listening()["sftp"], address(22));
        assert_eq!(ports.pass(&first, &keys).await, BTreeMap::new());

        let before = opener.open.lock()[&address(22)].load_full();
        let rotated = [(main.clone(), key(2))].into();
        let rotated = LoadedKeys {
            host_keys: &rotated,
            tls_configs: &no_tls,
        };
        ports.pass(&first, &rotated).await;
        assert!(
            !Arc::ptr_eq(
                &opener.open.lock()[&address(22)].load().presented[0],
                &before.presented[0]
            ),
            "the port still presents the old key"
        );

        opener.in_use.lock().push(address(23));
        let moved = view(&[("sftp", Service::sftp(23, vec![main.clone()]))]);
        let failures = ports.pass(&moved, &keys).await;
        let reason = "failed to bind 127.0.0.1:23: address in use; the service stays on 127.0.0.1:22";
        assert_eq!(failures["service/sftp"], reason);
        assert_eq!(addresses(&opener), [address(22)]);
        opener.in_use.lock().clear();
        assert_eq!(ports.pass(&moved, &keys).await, BTreeMap::new());
        assert_eq!(addresses(&opener), [address(23)]);

        // Two services can exchange their ports.
        for [one, other] in [[23, 24], [24, 23]] {
            let service = |port| Service::sftp(port, vec![main.clone()]);
            let both = view(&[("sftp", service(one)), ("other", service(other))]);
            assert_eq!(ports.pass(&both, &keys).await, BTreeMap::new());
            assert_eq!(ports.listening()["sftp"], address(one));
        }

        let mut disabled = Service::sftp(23, vec![main]);
        disabled.enabled = false;
        ports.close_disabled(&view(&[("sftp", disabled)])).await;
        assert_eq!(addresses(&opener), []);
    }

    #[tokio::test]
    async fn port_stays_closed_without_usable_host_key() {
        let opener = Arc::new(FakeOpener::default());
        let node = "node-1".to_owned();
        let mut ports = PortReconciler::new(opener.clone(), Journal::default(), node, "127.0.0.1".parse().unwrap());
        let main = Name::parse("main").unwrap();
        let tls_configs = empty_tls_configs();
        let present: host_keys::LoadedHostKeys = [(main.clone(), key(1))].into();
        let absent = host_keys::LoadedHostKeys::new();
        for (case, port, keys, open) in [
            ("no key at startup", 22, &absent, &[][..]),
            ("key available", 22, &present, &[22]),
            ("unchanged port keeps its previous key", 22, &absent, &[22]),
            ("port moves while there is no key", 23, &absent, &[]),
            ("key available again", 23, &present, &[23]),
        ] {
            let loaded = LoadedKeys {
                host_keys: keys,
                tls_configs: &tls_configs,
            };
            let services = view(&[("sftp", Service::sftp(port, vec![main.clone()]))]);
            let failures = ports.pass(&services, &loaded).await;
            let is_reported = failures
                .get("service/sftp")
                .is_some_and(|reason| reason.contains("host key"));
            assert_eq!(is_reported, keys.is_empty(), "{case}: {failures:?}");
            let found: Vec<u16> = opener.open.lock().keys().map(SocketAddr::port).collect();
            assert_eq!(found, open, "{case}");
        }
    }
}
