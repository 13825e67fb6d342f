use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_certificates::expiry::ExpiryMonitor;
use argosy_events::Journal;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, AllowList, PasswordHash, Service, ServiceKind};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::{Name, SessionId};
use argosy_net::RemainingConnections;
use argosy_node::supervisor::{RestartPolicy, Supervisor};
use argosy_session::{CloseReason, Credential, NewSession, Principal, RegisteredSession, Registry, testing};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::*;
use crate::reconcile::host_keys::HostKeyCache;
use crate::reconcile::ports::{OpenPort, OpenPortError, Opener, PortKeys, PortReconciler};
use crate::reconcile::sessions::SessionReconciler;
use crate::workers::start_reconcilers;

/// Timeout for events that are expected to happen.
const TIMEOUT: Duration = Duration::from_secs(60);

struct NoPorts;

impl Opener for NoPorts {
    fn open(
        &self,
        _service: Name,
        _kind: ServiceKind,
        address: SocketAddr,
        _material: PortKeys,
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
        allowed_networks: AllowList::Any,
        max_sessions: None,
        ..Account::default()
    };
    view.accounts.insert(name("alice"), object("alice", account));
    view.services
        .insert(name("sftp"), object("sftp", Service::sftp(22, vec![name("main")])));
    let key = argosy_model::catalog::HostKey {
        algorithm: "ssh-ed25519".to_owned(),
        public_key: String::new(),
        private_key: Default::default(),
        certificate: None,
        created_at: UnixMillis(0),
        rotation: Default::default(),
    };
    view.host_keys.insert(name("main"), object("main", key));
    view
}

/// A running reconciler with a replaceable view and one session of `alice`. Unsealing never completes.
struct Fixture {
    latest: Arc<Mutex<Arc<View>>>,
    revisions: watch::Sender<u64>,
    enforced: watch::Receiver<EnforcementStatus>,
    stop: watch::Sender<bool>,
    registered: RegisteredSession,
    task: tokio::task::JoinHandle<()>,
    supervisor: Supervisor,
}

impl Fixture {
    fn start(initial: View, opener: Arc<dyn Opener>) -> Self {
        let (revisions, revision) = watch::channel(initial.revision);
        let latest = Arc::new(Mutex::new(Arc::new(initial)));
        let source: ViewSource = {
            let latest = latest.clone();
            Arc::new(move || latest.lock().clone())
        };
        let registry = Arc::new(Registry::default());
        let digest = argosy_auth::password::digest("hash");
        let new_session = NewSession {
            principal: Principal::local(name("alice"), Credential::Password { hash_digest: digest }),
            ..testing::new()
        };
        let registered = registry.register(SessionId(1), new_session).unwrap();
        let (enforced_tx, enforced_rx) = watch::channel(EnforcementStatus::default());
        let (stop, stopped) = watch::channel(false);
        let node = "node-1".to_owned();
        let reconciler = Reconciler {
            view: source,
            revisions: revision,
            sessions: SessionReconciler {
                registry,
                clock: Clock::system(),
                node: node.clone(),
            },
            host_keys: HostKeyCache::new(Arc::new(|_, _| Box::pin(std::future::pending()))),
            tls_configs: tls::TlsConfigCache::new(
                Arc::new(|_, _| Box::pin(std::future::pending())),
                Arc::new(|_| None),
                Clock::system(),
            ),
            ports: PortReconciler::new(opener, Journal::default(), node, "127.0.0.1".parse().unwrap()),
            drain: watch::channel(crate::drain::DrainMode::Serving).1,
            admission: watch::channel(Default::default()).1,
            bans: super::bans::BanTracker::new(Journal::default(), Clock::system()),
            expiries: ExpiryMonitor::new(Journal::default(), Clock::system()),
            enforced: enforced_tx,
        };
        let supervisor = Supervisor::new(RestartPolicy::default(), &Metrics::default());
        Self {
            latest,
            revisions,
            enforced: enforced_rx,
            stop,
            registered,
            task: start_reconcilers(&supervisor, reconciler, |_| async {}, stopped),
            supervisor,
        }
    }

    fn publish(&self, view: View) {
        let revision = view.revision;
        *self.latest.lock() = Arc::new(view);
        self.revisions.send_replace(revision);
    }

    async fn shut_down(self) {
        self.stop.send_replace(true);
        tokio::time::timeout(TIMEOUT, self.task).await.unwrap().unwrap();
    }
}

/// A host key whose data key is unavailable must not delay closing a session.
#[tokio::test]
async fn closes_session_while_host_key_is_unsealing() {
    // One fast attempt is enough. On a busy machine an attempt may take longer than the unseal timeout.
    for _ in 0..10 {
        let mut fixture = Fixture::start(view(1, true), Arc::new(NoPorts));
        let started = Instant::now();
        fixture.publish(view(2, false));
        let closed = tokio::time::timeout(TIMEOUT, fixture.registered.session().closed()).await;
        assert!(matches!(closed, Ok(CloseReason::Revoked(_))), "{closed:?}");
        let enforced = fixture.enforced.borrow().revision;
        let was_immediate = started.elapsed() < limits::UNSEAL_TIMEOUT / 2;
        let attempted = tokio::time::timeout(TIMEOUT, fixture.enforced.wait_for(|status| status.revision == 2)).await;
        assert!(attempted.unwrap().unwrap().failures.contains_key("host-key/main"));
        fixture.shut_down().await;
        if was_immediate {
            assert!(
                enforced < 2,
                "revision 2 was reported as enforced before its keys were tried"
            );
            return;
        }
    }
    panic!("closing the session waited for the unseal timeout");
}

/// A port whose `close` blocks until the test lets it finish.
#[derive(Clone, Default)]
struct SlowClosingPort {
    close_started: Arc<Notify>,
    finish_close: Arc<Notify>,
}

impl Opener for SlowClosingPort {
    fn open(
        &self,
        _service: Name,
        _kind: ServiceKind,
        _address: SocketAddr,
        _material: PortKeys,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
        let port: Box<dyn OpenPort> = Box::new(self.clone());
        Box::pin(async move { Ok(port) })
    }
}

impl OpenPort for SlowClosingPort {
    fn close(self: Box<Self>) -> BoxFuture<'static, RemainingConnections> {
        Box::pin(async move {
            self.close_started.notify_one();
            self.finish_close.notified().await;
            RemainingConnections::empty()
        })
    }
}

#[tokio::test]
async fn revokes_sessions_while_node_drains() {
    let with_ftp_service = |revision: u64, enabled: bool| {
        let mut view = view(revision, enabled);
        view.host_keys.clear();
        let ftp = Service::ftp(ServiceKind::Ftp, 21);
        view.services.insert(name("ftp"), object("ftp", ftp));
        view
    };
    let port = SlowClosingPort::default();
    let mut fixture = Fixture::start(with_ftp_service(1, true), Arc::new(port.clone()));
    let opened = tokio::time::timeout(TIMEOUT, fixture.enforced.wait_for(|status| status.revision == 1)).await;
    assert!(!opened.unwrap().unwrap().failures.contains_key("service/ftp"));
    fixture.stop.send_replace(true);
    tokio::time::timeout(TIMEOUT, port.close_started.notified())
        .await
        .unwrap();
    assert_eq!(fixture.registered.session().check(), Ok(()));
    fixture.publish(with_ftp_service(2, false));
    let closed = tokio::time::timeout(TIMEOUT, fixture.registered.session().closed()).await;
    assert!(matches!(closed, Ok(CloseReason::Revoked(_))), "{closed:?}");
    port.finish_close.notify_one();
    fixture.shut_down().await;
}

/// Records the ports that it opens and closes, and panics when it is to open the service `bug`.
#[derive(Clone, Default)]
struct PanickingOpener(Arc<Mutex<Vec<&'static str>>>);

impl Opener for PanickingOpener {
    fn open(
        &self,
        service: Name,
        _kind: ServiceKind,
        _address: SocketAddr,
        _material: PortKeys,
    ) -> BoxFuture<'_, Result<Box<dyn OpenPort>, OpenPortError>> {
        assert_ne!(service.as_str(), "bug");
        self.0.lock().push("open");
        let port: Box<dyn OpenPort> = Box::new(self.clone());
        Box::pin(async move { Ok(port) })
    }
}

impl OpenPort for PanickingOpener {
    fn close(self: Box<Self>) -> BoxFuture<'static, RemainingConnections> {
        self.0.lock().push("close");
        Box::pin(async { RemainingConnections::empty() })
    }
}

#[tokio::test]
async fn panicking_reconciler_is_not_ready_and_keeps_ports_open() {
    let with_services = |revision: u64, enabled: bool, services: &[&str]| {
        let mut view = view(revision, enabled);
        view.host_keys.clear();
        for (service, port) in services.iter().zip(21..) {
            view.services
                .insert(name(service), object(service, Service::ftp(ServiceKind::Ftp, port)));
        }
        view
    };
    let ports = PanickingOpener::default();
    let mut fixture = Fixture::start(with_services(1, true, &["ftp"]), Arc::new(ports.clone()));
    let scenario = async {
        fixture.enforced.wait_for(|status| status.revision == 1).await.unwrap();
        assert!(fixture.supervisor.not_ready_reasons().is_empty());

        fixture.publish(with_services(2, true, &["ftp", "bug"]));
        while fixture.supervisor.not_ready_reasons() != ["essential worker service-reconciler is crash-looping"] {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        fixture.publish(with_services(3, false, &["ftp", "bug"]));
        fixture.registered.session().closed().await;
        assert_eq!(fixture.enforced.borrow().revision, 1);

        fixture.publish(with_services(4, false, &["ftp"]));
        fixture.enforced.wait_for(|status| status.revision == 4).await.unwrap();
    };
    tokio::time::timeout(TIMEOUT, scenario).await.unwrap();
    assert_eq!(*ports.0.lock(), ["open"]);
    fixture.shut_down().await;
    assert_eq!(*ports.0.lock(), ["open", "close"]);
}

#[tokio::test]
async fn unseal_timeout_is_shared_by_all_keys() {
    let mut view = view(1, true);
    let key = view.host_keys.get(&name("main")).unwrap().clone();
    for text in ["a", "b", "c"] {
        view.host_keys.insert(name(text), key.clone());
    }
    let mut keys = HostKeyCache::new(Arc::new(|_, _| Box::pin(std::future::pending())));
    // Use the fastest attempt, because a busy machine may delay any of them.
    let mut fastest = Duration::MAX;
    for _ in 0..10 {
        let started = Instant::now();
        assert_eq!(keys.pass(&view).await.len(), 4);
        fastest = fastest.min(started.elapsed());
        if fastest < limits::UNSEAL_TIMEOUT * 2 {
            break;
        }
    }
    assert!(fastest < limits::UNSEAL_TIMEOUT * 2, "{fastest:?}");
}
