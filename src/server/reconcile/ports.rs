//! Opens, moves and closes ports as the view's services say. Sessions that run outlive a port that moves; those of a
//! service that is switched off, or of a node that stops, are drained.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use argosy_auth::HostIdentity;
use argosy_events::{Event, Journal};
use argosy_model::catalog::{ServiceKind, View};
use argosy_model::ids::Name;
use argosy_net::{Remaining, TlsSource};
use futures_util::future::BoxFuture;

use super::tls::Handshakes;
use super::{host_keys, limits};

/// A failure to open the port of a service.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum OpenPortError {
    #[error(transparent)]
    Random(#[from] argosy_auth::password::RandomError),
    #[error("{address} cannot be opened: {error}")]
    Bind {
        address: SocketAddr,
        #[source]
        error: std::io::Error,
    },
}

/// A service's host keys as they are now; read at each new connection.
pub type HostKeySource = Arc<ArcSwap<Vec<Arc<HostIdentity>>>>;

/// What was opened of the catalog's sealed keys.
pub struct Opened<'a> {
    /// Host keys, by name.
    pub host_keys: &'a host_keys::Opened,
    /// Configurations for TLS.
    pub handshakes: &'a Handshakes,
}

/// What a port shows; each is read at each new connection.
#[derive(Clone)]
pub struct Material {
    /// Host keys (SSH).
    pub host_keys: HostKeySource,
    /// The configuration of its handshakes (TLS).
    pub tls: TlsSource,
}

/// Opens a port for a service.
pub trait Opener: Send + Sync {
    /// Binds `address` and accepts until the result is closed.
    fn open(
        &self,
        service: Name,
        kind: ServiceKind,
        address: SocketAddr,
        material: Material,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>>;
}

/// A port that accepts.
pub trait OpenPort: Send {
    /// Stops accepting; resolves when the port is free again, with the connections that run on.
    fn close(self: Box<Self>) -> BoxFuture<'static, Remaining>;
}

struct Port {
    kind: ServiceKind,
    address: SocketAddr,
    keys: HostKeySource,
    shown: Vec<Arc<HostIdentity>>,
    open: Box<dyn OpenPort>,
}

/// The ports of this node.
pub struct Ports {
    opener: Arc<dyn Opener>,
    journal: Journal,
    node: String,
    service_address: IpAddr,
    open: BTreeMap<Name, Port>,
    /// Connections of ports that were closed, by service; each has at least one, so sessions bound them.
    former: Vec<(Name, Remaining)>,
    failed: BTreeMap<Name, (SocketAddr, String)>,
}

impl Ports {
    /// With no port open.
    pub fn new(opener: Arc<dyn Opener>, journal: Journal, node: String, service_address: IpAddr) -> Self {
        Self {
            opener,
            journal,
            node,
            service_address,
            open: BTreeMap::new(),
            former: Vec::new(),
            failed: BTreeMap::new(),
        }
    }

    /// Closes the ports of services that are off here, and drains what is left of them: for that no key is needed.
    pub async fn close_off(&mut self, view: &View) {
        let (node, address) = (self.node.clone(), self.service_address);
        let is_on = |name: &Name| {
            view.services
                .get(name)
                .is_some_and(|it| it.spec.endpoint(&node, address).is_some())
        };
        self.failed.retain(|name, _| is_on(name));
        let off: Vec<Name> = self.open.keys().filter(|name| !is_on(name)).cloned().collect();
        for name in off {
            self.close(&name, "the service was changed").await;
        }
        self.drain_off(view);
    }

    /// Compares all ports once; gives what could not be opened, by service. A service without an opened host key is
    /// not opened: nobody could prove who it is.
    pub async fn pass(&mut self, view: &View, opened: &Opened<'_>) -> BTreeMap<String, String> {
        self.close_off(view).await;
        let wanted = self.wanted(view, opened);
        let gone: Vec<Name> = self
            .open
            .iter()
            .filter(|(name, port)| wanted.get(*name).is_none_or(|wanted| !port.is_as(wanted)))
            .map(|(name, _)| name.clone())
            .collect();
        for name in gone {
            self.close(&name, "the service was changed").await;
        }
        for (name, wanted) in wanted {
            match self.open.get_mut(&name) {
                Some(port) => {
                    if !wanted.keys.is_empty() || !wanted.kind.is_ssh() {
                        self.failed.remove(&name);
                    }
                    port.show(wanted.keys);
                }
                None => self.open(name, wanted).await,
            }
        }
        let failure = |(name, (_, reason)): (&Name, &(SocketAddr, String))| (format!("service/{name}"), reason.clone());
        self.failed.iter().map(failure).collect()
    }

    /// Closes every port and drains their connections, each service's within its own time and all within
    /// [`limits::STOP_DRAIN_MAX`].
    pub async fn close_all(&mut self, view: &View, reason: &str) {
        for name in self.open.keys().cloned().collect::<Vec<_>>() {
            self.close(&name, reason).await;
        }
        for (name, remaining) in &self.former {
            remaining.drain(drain_time(view, name).min(limits::STOP_DRAIN_MAX));
        }
        for (_, remaining) in self.former.drain(..) {
            remaining.ended().await;
        }
    }

    /// Drains what is left of services that are off here. A removed service has no time to give.
    fn drain_off(&mut self, view: &View) {
        self.former.retain(|(_, remaining)| !remaining.is_empty());
        for (name, remaining) in &self.former {
            let is_on = view
                .services
                .get(name)
                .is_some_and(|service| service.spec.is_enabled_on(&self.node));
            if !is_on {
                remaining.drain(drain_time(view, name));
            }
        }
    }

    fn wanted(&mut self, view: &View, opened: &Opened<'_>) -> BTreeMap<Name, Wanted> {
        let mut wanted = BTreeMap::new();
        for (name, object) in &view.services {
            #[cfg(feature = "injected-bugs")]
            if object.spec.kind == ServiceKind::Ftps && argosy_model::injected_bugs::is_late(object.changed_at.0) {
                continue;
            }
            let Some(address) = object.spec.endpoint(&self.node, self.service_address) else {
                continue;
            };
            let keys = host_keys::shown(view, &object.spec, opened.host_keys);
            let kind = object.spec.kind;
            if keys.is_empty() && kind.is_ssh() {
                let reason = "none of its host keys is usable; give it one: argosy host-key create".to_owned();
                self.fail(name, address, reason);
                // A port that stays where it is goes on with its former keys; a new one would have none to show.
                let stays = |port: &Port| port.kind == kind && port.address == address;
                if !self.open.get(name).is_some_and(stays) {
                    continue;
                }
            }
            let tls = opened.handshakes.source(name);
            let it = Wanted {
                kind,
                address,
                keys,
                tls,
            };
            wanted.insert(name.clone(), it);
        }
        wanted
    }

    async fn open(&mut self, name: Name, wanted: Wanted) {
        let Wanted {
            kind,
            address,
            keys,
            tls,
        } = wanted;
        let source: HostKeySource = Arc::new(ArcSwap::from_pointee(Vec::new()));
        let material = Material {
            host_keys: source.clone(),
            tls,
        };
        match self.opener.open(name.clone(), kind, address, material).await {
            Ok(open) => {
                tracing::info!(service = %name, %address, "a port is open");
                self.journal.record(Event::ServiceOpened {
                    service: name.clone(),
                    address,
                });
                self.failed.remove(&name);
                let mut port = Port {
                    kind,
                    address,
                    keys: source,
                    shown: Vec::new(),
                    open,
                };
                port.show(keys);
                self.open.insert(name, port);
            }
            Err(error) => self.fail(&name, address, error.to_string()),
        }
    }

    /// Notes a failure; says it once, not at every pass.
    fn fail(&mut self, name: &Name, address: SocketAddr, reason: String) {
        let now = (address, reason);
        if self.failed.get(name) != Some(&now) {
            tracing::error!(service = %name, %address, reason = %now.1, "a port cannot be opened");
            self.journal.record(Event::ServiceFailed {
                service: name.clone(),
                address,
                reason: now.1.clone(),
            });
            self.failed.insert(name.clone(), now);
        }
    }

    async fn close(&mut self, name: &Name, reason: &str) {
        if let Some(port) = self.open.remove(name) {
            let remaining = port.open.close().await;
            self.former.push((name.clone(), remaining));
            tracing::info!(service = %name, address = %port.address, reason, "a port is closed");
            let event = Event::ServiceClosed {
                service: name.clone(),
                address: port.address,
                reason: reason.to_owned(),
            };
            self.journal.record(event);
        }
    }
}

/// A port as the view has it.
struct Wanted {
    kind: ServiceKind,
    address: SocketAddr,
    keys: Vec<Arc<HostIdentity>>,
    tls: TlsSource,
}

impl Port {
    fn is_as(&self, wanted: &Wanted) -> bool {
        self.kind == wanted.kind && self.address == wanted.address
    }

    /// Shows these keys to connections from now on; no key at all keeps the former ones.
    fn show(&mut self, keys: Vec<Arc<HostIdentity>>) {
        let same = keys.len() == self.shown.len() && keys.iter().zip(&self.shown).all(|(a, b)| Arc::ptr_eq(a, b));
        if !same && !keys.is_empty() {
            self.keys.store(Arc::new(keys.clone()));
            self.shown = keys;
        }
    }
}

/// What the connections of a service get to end by themselves; nothing if it was removed.
fn drain_time(view: &View, name: &Name) -> Duration {
    let service = view.services.get(name);
    service.map_or(Duration::ZERO, |service| service.spec.drain.0)
}

#[cfg(test)]
mod tests {

    use argosy_model::catalog::{Object, Service};
    use argosy_model::clock::UnixMillis;
    use parking_lot::Mutex;

    use super::*;

    #[derive(Default)]
    struct World {
        open: Arc<Mutex<BTreeMap<SocketAddr, HostKeySource>>>,
        taken: Mutex<Vec<SocketAddr>>,
    }

    struct Opened1(SocketAddr, Arc<Mutex<BTreeMap<SocketAddr, HostKeySource>>>);

    impl OpenPort for Opened1 {
        fn close(self: Box<Self>) -> BoxFuture<'static, Remaining> {
            Box::pin(async move {
                self.1.lock().remove(&self.0);
                Remaining::none()
            })
        }
    }

    impl Opener for World {
        fn open(
            &self,
            _service: Name,
            _kind: ServiceKind,
            address: SocketAddr,
            material: Material,
        ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
            Box::pin(async move {
                if self.taken.lock().contains(&address) {
                    return Err(OpenPortError::Bind {
                        address,
                        error: std::io::Error::other("the address is in use"),
                    });
                }
                assert!(
                    self.open.lock().insert(address, material.host_keys).is_none(),
                    "opened twice"
                );
                Ok(Box::new(Opened1(address, self.open.clone())) as Box<dyn OpenPort>)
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
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            };
            view.services.insert(name, Arc::new(object));
        }
        view
    }

    fn key(seed: u8) -> Arc<HostIdentity> {
        let pair = russh::keys::ssh_key::private::Ed25519Keypair::from_seed(&[seed; 32]);
        Arc::new(HostIdentity::plain(pair.into()))
    }

    fn no_handshakes() -> Handshakes {
        let unseal = Arc::new(|_, _| Box::pin(std::future::pending()) as _);
        Handshakes::new(unseal, Arc::new(|_| None), argosy_model::clock::Clock::system())
    }

    #[tokio::test]
    async fn ports_follow_the_view_and_a_taken_one_is_reported_until_it_is_free() {
        let world = Arc::new(World::default());
        let node = "node-1".to_owned();
        let mut ports = Ports::new(world.clone(), Journal::default(), node, "127.0.0.1".parse().unwrap());
        let main = Name::parse("main").unwrap();
        let (keys, none) = ([(main.clone(), key(1))].into(), no_handshakes());
        let keys = Opened {
            host_keys: &keys,
            handshakes: &none,
        };
        let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let addresses = |world: &World| world.open.lock().keys().copied().collect::<Vec<_>>();

        let first = view(&[("sftp", Service::sftp(22, vec![main.clone()]))]);
        assert_eq!(ports.pass(&first, &keys).await, BTreeMap::new());
        assert_eq!(addresses(&world), [at(22)]);
        assert_eq!(ports.pass(&first, &keys).await, BTreeMap::new());

        let before = world.open.lock()[&at(22)].load_full();
        let rotated = [(main.clone(), key(2))].into();
        let rotated = Opened {
            host_keys: &rotated,
            handshakes: &none,
        };
        ports.pass(&first, &rotated).await;
        assert!(
            !Arc::ptr_eq(&world.open.lock()[&at(22)].load()[0], &before[0]),
            "a new key is shown on the same port"
        );

        world.taken.lock().push(at(23));
        let moved = view(&[("sftp", Service::sftp(23, vec![main.clone()]))]);
        let failures = ports.pass(&moved, &keys).await;
        assert_eq!(
            failures["service/sftp"],
            "127.0.0.1:23 cannot be opened: the address is in use"
        );
        world.taken.lock().clear();
        assert_eq!(ports.pass(&moved, &keys).await, BTreeMap::new());
        assert_eq!(addresses(&world), [at(23)]);

        let mut off = Service::sftp(23, vec![main]);
        off.enabled = false;
        ports.close_off(&view(&[("sftp", off)])).await;
        assert_eq!(addresses(&world), []);
    }

    #[tokio::test]
    async fn a_service_without_a_usable_host_key_stays_closed_and_says_so() {
        let world = Arc::new(World::default());
        let node = "node-1".to_owned();
        let mut ports = Ports::new(world.clone(), Journal::default(), node, "127.0.0.1".parse().unwrap());
        let (main, handshakes) = (Name::parse("main").unwrap(), no_handshakes());
        let present: host_keys::Opened = [(main.clone(), key(1))].into();
        let absent = host_keys::Opened::new();
        for (what, port, keys, open) in [
            ("from the beginning", 22, &absent, &[][..]),
            ("it has one", 22, &present, &[22]),
            ("where it is, it goes on with the former", 22, &absent, &[22]),
            ("it moves meanwhile", 23, &absent, &[]),
            ("it has one again", 23, &present, &[23]),
        ] {
            let opened = Opened {
                host_keys: keys,
                handshakes: &handshakes,
            };
            let services = view(&[("sftp", Service::sftp(port, vec![main.clone()]))]);
            let failures = ports.pass(&services, &opened).await;
            let is_told = failures.get("service/sftp").is_some_and(|why| why.contains("host key"));
            assert_eq!(is_told, keys.is_empty(), "{what}: {failures:?}");
            let found: Vec<u16> = world.open.lock().keys().map(SocketAddr::port).collect();
            assert_eq!(found, open, "{what}");
        }
    }
}
