use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Journal;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, PasswordHash, Service, ServiceKind};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::{Name, SessionId};
use argosy_net::Remaining;
use argosy_session::{CloseReason, Credential, NewSession, Principal, Registered, Registry, testing};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::*;
use crate::server::reconcile::host_keys::HostKeys;
use crate::server::reconcile::ports::{Material, OpenPort, OpenPortError, Opener, Ports};
use crate::server::reconcile::sessions::Sessions;
use crate::server::supervisor::{RestartPolicy, Supervisor};
use crate::server::workers::start_reconcilers;

/// How long a test waits for what must come.
const PATIENCE: Duration = Duration::from_secs(60);

struct NoPorts;

impl Opener for NoPorts {
    fn open(
        &self,
        _service: Name,
        _kind: ServiceKind,
        address: SocketAddr,
        _material: Material,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
        let error = std::io::Error::other("no port is opened in this test");
        Box::pin(async move { Err(OpenPortError::Bind { address, error }) })
    }
}

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn view(revision: u64, enabled: bool) -> View {
    let mut view = View {
        revision,
        ..View::default()
    };
    let account = Account {
        enabled,
        expires_at: None,
        password: Some(PasswordHash("hash".to_owned())),
        keys: Vec::new(),
        home: None,
        mounts: Vec::new(),
        allowed_networks: Vec::new(),
        max_sessions: None,
        ..Account::default()
    };
    view.accounts.insert(name("alice"), object("alice", account));
    view.services
        .insert(name("sftp"), object("sftp", Service::sftp(22, vec![name("main")])));
    let key = argosy_model::catalog::HostKey {
        algorithm: "ssh-ed25519".to_owned(),
        public: String::new(),
        private: Default::default(),
        certificate: None,
        created_at: UnixMillis(0),
    };
    view.host_keys.insert(name("main"), object("main", key));
    view
}

/// A reconciler on a view that changes, with a session of alice; it finds nobody who opens a sealed key.
struct World {
    latest: Arc<Mutex<Arc<View>>>,
    revisions: watch::Sender<u64>,
    enforced: watch::Receiver<Enforced>,
    stop: watch::Sender<bool>,
    held: Registered,
    running: tokio::task::JoinHandle<()>,
    supervisor: Supervisor,
}

impl World {
    fn start(first: View, opener: Arc<dyn Opener>) -> Self {
        let (revisions, revision) = watch::channel(first.revision);
        let latest = Arc::new(Mutex::new(Arc::new(first)));
        let source: ViewSource = {
            let latest = latest.clone();
            Arc::new(move || latest.lock().clone())
        };
        let registry = Arc::new(Registry::default());
        let digest = argosy_auth::password::digest("hash");
        let new = NewSession {
            principal: Principal {
                account: name("alice"),
                credential: Credential::Password { hash_digest: digest },
            },
            ..testing::new()
        };
        let held = registry.register(SessionId(1), new).unwrap();
        let (enforced, enforced_now) = watch::channel(Enforced::default());
        let (stop, stopped) = watch::channel(false);
        let node = "node-1".to_owned();
        let reconciler = Reconciler {
            view: source,
            revisions: revision,
            sessions: Sessions {
                registry,
                clock: Clock::system(),
                node: node.clone(),
            },
            host_keys: HostKeys::new(Arc::new(|_, _| Box::pin(std::future::pending()))),
            handshakes: tls::Handshakes::new(
                Arc::new(|_, _| Box::pin(std::future::pending())),
                Arc::new(|_| None),
                Clock::system(),
            ),
            ports: Ports::new(opener, Journal::default(), node, "127.0.0.1".parse().unwrap()),
            bans: super::bans::Bans::new(Journal::default(), Clock::system()),
            expiries: super::expiry::Expiries::new(Journal::default(), Clock::system()),
            enforced,
        };
        let supervisor = Supervisor::new(RestartPolicy::default(), &Metrics::default());
        Self {
            latest,
            revisions,
            enforced: enforced_now,
            stop,
            held,
            running: start_reconcilers(&supervisor, reconciler, |_| async {}, stopped),
            supervisor,
        }
    }

    fn publish(&self, view: View) {
        let revision = view.revision;
        *self.latest.lock() = Arc::new(view);
        self.revisions.send_replace(revision);
    }

    async fn ended(self) {
        self.stop.send_replace(true);
        tokio::time::timeout(PATIENCE, self.running).await.unwrap().unwrap();
    }
}

/// A host key whose data key nobody has yet must not hold up the end of a session.
#[tokio::test]
async fn a_session_is_closed_at_once_while_a_host_key_cannot_be_opened() {
    // Once is enough: a busy machine may take longer than the key is waited for.
    for _ in 0..10 {
        let mut world = World::start(view(1, true), Arc::new(NoPorts));
        let begun = Instant::now();
        world.publish(view(2, false));
        let closed = tokio::time::timeout(PATIENCE, world.held.session().closed()).await;
        assert!(matches!(closed, Ok(CloseReason::Revoked(_))), "{closed:?}");
        let enforced = world.enforced.borrow().revision;
        let at_once = begun.elapsed() < limits::UNSEAL_WAIT / 2;
        let tried = tokio::time::timeout(PATIENCE, world.enforced.wait_for(|now| now.revision == 2)).await;
        assert!(tried.unwrap().unwrap().failures.contains_key("host-key/main"));
        world.ended().await;
        if at_once {
            assert!(enforced < 2, "the keys of revision 2 were not tried yet");
            return;
        }
    }
    panic!("the session was closed no sooner than the key was given up");
}

/// A port whose connections take their time to end.
#[derive(Clone, Default)]
struct Draining {
    begun: Arc<Notify>,
    over: Arc<Notify>,
}

impl Opener for Draining {
    fn open(
        &self,
        _service: Name,
        _kind: ServiceKind,
        _address: SocketAddr,
        _material: Material,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
        let port: Box<dyn OpenPort> = Box::new(self.clone());
        Box::pin(async move { Ok(port) })
    }
}

impl OpenPort for Draining {
    fn close(self: Box<Self>) -> BoxFuture<'static, Remaining> {
        Box::pin(async move {
            self.begun.notify_one();
            self.over.notified().await;
            Remaining::none()
        })
    }
}

#[tokio::test]
async fn what_is_taken_away_while_a_node_drains_is_taken_away_there_too() {
    let with_a_port = |revision: u64, enabled: bool| {
        let mut view = view(revision, enabled);
        view.host_keys.clear();
        let ftp = Service::ftp(ServiceKind::Ftp, 21);
        view.services.insert(name("ftp"), object("ftp", ftp));
        view
    };
    let port = Draining::default();
    let mut world = World::start(with_a_port(1, true), Arc::new(port.clone()));
    let opened = tokio::time::timeout(PATIENCE, world.enforced.wait_for(|now| now.revision == 1)).await;
    assert!(!opened.unwrap().unwrap().failures.contains_key("service/ftp"));
    world.stop.send_replace(true);
    tokio::time::timeout(PATIENCE, port.begun.notified()).await.unwrap();
    assert_eq!(world.held.session().check(), Ok(()));
    world.publish(with_a_port(2, false));
    let closed = tokio::time::timeout(PATIENCE, world.held.session().closed()).await;
    assert!(matches!(closed, Ok(CloseReason::Revoked(_))), "{closed:?}");
    port.over.notify_one();
    world.ended().await;
}

/// Records the ports that it opens and closes, and panics when it is to open the service `bug`.
#[derive(Clone, Default)]
struct Panicking(Arc<Mutex<Vec<&'static str>>>);

impl Opener for Panicking {
    fn open(
        &self,
        service: Name,
        _kind: ServiceKind,
        _address: SocketAddr,
        _material: Material,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
        assert_ne!(service.as_str(), "bug");
        self.0.lock().push("open");
        let port: Box<dyn OpenPort> = Box::new(self.clone());
        Box::pin(async move { Ok(port) })
    }
}

impl OpenPort for Panicking {
    fn close(self: Box<Self>) -> BoxFuture<'static, Remaining> {
        self.0.lock().push("close");
        Box::pin(async { Remaining::none() })
    }
}

#[tokio::test]
async fn a_panicking_reconciler_is_not_ready_and_keeps_its_ports_open() {
    let with_services = |revision: u64, enabled: bool, services: &[&str]| {
        let mut view = view(revision, enabled);
        view.host_keys.clear();
        for (service, port) in services.iter().zip(21..) {
            view.services
                .insert(name(service), object(service, Service::ftp(ServiceKind::Ftp, port)));
        }
        view
    };
    let ports = Panicking::default();
    let mut world = World::start(with_services(1, true, &["ftp"]), Arc::new(ports.clone()));
    let scenario = async {
        world.enforced.wait_for(|now| now.revision == 1).await.unwrap();
        assert!(world.supervisor.not_ready_reasons().is_empty());

        world.publish(with_services(2, true, &["ftp", "bug"]));
        while world.supervisor.not_ready_reasons() != ["essential worker service-reconciler is crash-looping"] {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        world.publish(with_services(3, false, &["ftp", "bug"]));
        world.held.session().closed().await;
        assert_eq!(world.enforced.borrow().revision, 1);

        world.publish(with_services(4, false, &["ftp"]));
        world.enforced.wait_for(|now| now.revision == 4).await.unwrap();
    };
    tokio::time::timeout(PATIENCE, scenario).await.unwrap();
    assert_eq!(*ports.0.lock(), ["open"]);
    world.ended().await;
    assert_eq!(*ports.0.lock(), ["open", "close"]);
}

#[tokio::test]
async fn keys_that_cannot_be_opened_hold_up_a_pass_no_longer_than_one() {
    let mut view = view(1, true);
    let key = view.host_keys.get(&name("main")).unwrap().clone();
    for text in ["a", "b", "c"] {
        view.host_keys.insert(name(text), key.clone());
    }
    let mut keys = HostKeys::new(Arc::new(|_, _| Box::pin(std::future::pending())));
    // The quickest counts: a busy machine may hold up any of them.
    let mut quickest = Duration::MAX;
    for _ in 0..10 {
        let begun = Instant::now();
        assert_eq!(keys.pass(&view).await.len(), 4);
        quickest = quickest.min(begun.elapsed());
        if quickest < limits::UNSEAL_WAIT * 2 {
            break;
        }
    }
    assert!(quickest < limits::UNSEAL_WAIT * 2, "{quickest:?}");
}
