//! Test fixture: one node with one FTP service and the account `alice`, whose home is a temporary folder.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_auth::{Authenticator, AuthenticatorDeps};
use argosy_events::Journal;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{Account, Authority, Mount, Service, ServiceKind, Storage, View, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_net::tls::{Identity, ServiceTlsConfig, TlsConfigParams};
use argosy_net::{Listener, ListenerContext, TlsSource};
use argosy_protocol_core::ServiceContext;
use argosy_protocol_core::limits::Timeouts;
use argosy_session::Registry;
use argosy_vfs::Vfs;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::client::Client;
use crate::{FtpService, SharedResources};

pub(super) struct Fixture {
    pub(super) folder: TempDir,
    pub(super) registry: Arc<Registry>,
    pub(super) journal: Journal,
    pub(super) listener: Option<Listener>,
    address: std::net::SocketAddr,
    view: Arc<Mutex<Arc<View>>>,
    certificate: CertificateDer<'static>,
    identity: Arc<Identity>,
    config: Arc<Mutex<Arc<rustls::ServerConfig>>>,
    /// While set, writes fail as if the disk were full.
    pub(super) disk_full: Arc<AtomicBool>,
    /// While set, fsync blocks.
    pub(super) block_sync: Arc<AtomicBool>,
}

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn alice() -> Account {
    Account {
        enabled: true,
        password: Some(argosy_auth::hash_password("secret").unwrap()),
        home: Some(Mount {
            path: VirtualPath::root(),
            storage: name("disk").into(),
            folder: VirtualPath::root(),
            scanner: None,
            after_download: Default::default(),
            grants: vec![argosy_model::catalog::Grant::full_access()],
            quota: Default::default(),
        }),
        ..Account::default()
    }
}

impl Fixture {
    /// Starts a plain FTP service.
    pub(super) fn plain() -> Self {
        Self::new(ServiceKind::Ftp, |_| {})
    }

    pub(super) fn new(kind: ServiceKind, change: impl FnOnce(&mut Service)) -> Self {
        Self::bind("127.0.0.1:0", kind, change)
    }

    /// Starts a service that listens on `address`.
    pub(super) fn bind(address: &str, kind: ServiceKind, change: impl FnOnce(&mut Service)) -> Self {
        Self::start(address, kind, Timeouts::default(), change)
    }

    /// Starts a service that allows one second for logging in.
    pub(super) fn with_short_login(kind: ServiceKind) -> Self {
        let timeouts = Timeouts {
            login: Duration::from_secs(1),
            ..Timeouts::default()
        };
        Self::start("127.0.0.1:0", kind, timeouts, |_| {})
    }

    fn start(address: &str, kind: ServiceKind, timeouts: Timeouts, change: impl FnOnce(&mut Service)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut view = View::default();
        let storage = Storage::in_folder(folder.path());
        let mut service = Service::ftp(kind, 21);
        // Below the kernel's ephemeral range, so that client sockets cannot occupy these ports.
        service.ftp.passive_ports = (28_000, 28_999);
        change(&mut service);
        let has_tls = kind != ServiceKind::Ftp || !service.tls.certificates.is_empty();
        view.storages.insert(name("disk"), object("disk", storage));
        view.accounts.insert(name("alice"), object("alice", alice()));
        view.services.insert(name("ftp"), object("ftp", service));
        let view = Arc::new(Mutex::new(Arc::new(view)));
        let views: ViewSource = {
            let view = view.clone();
            Arc::new(move || view.lock().clone())
        };
        let registry = Arc::new(Registry::default());
        let journal = Journal::default();
        let clock = Clock::system();
        let disk_full = Arc::new(AtomicBool::new(false));
        let is_full = {
            let disk_full = disk_full.clone();
            move || disk_full.load(Ordering::SeqCst)
        };
        let block_sync = Arc::new(AtomicBool::new(false));
        let sync = {
            let block_sync = block_sync.clone();
            move || {
                // Bounded, so that a failed test still terminates.
                for _ in 0..12_000 {
                    if !block_sync.load(Ordering::SeqCst) {
                        break;
                    }
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
        };
        let locks = argosy_protocol_core::locks::testing::InMemory::new(clock.clone());
        let node = ServiceContext {
            gateway: None,
            name: "node-1".to_owned(),
            views: views.clone(),
            registry: registry.clone(),
            vfs: Vfs::with_slow_disk(views.clone(), clock.clone(), journal.clone(), is_full, sync),
            journal: journal.clone(),
            clock: clock.clone(),
            authenticator: Authenticator::new(AuthenticatorDeps::with_views(views, clock)).unwrap(),
            secret: Arc::new(|_| Some(zeroize::Zeroizing::new([7; 32]))),
            locks: locks.clone(),
            sign_outs: locks,
            account_sessions: Arc::new(argosy_protocol_core::account_sessions::testing::LocalSessions(
                registry.clone(),
            )),
            timeouts,
        };
        let (certificate, identity, config) = certificate();
        let config = Arc::new(Mutex::new(config));
        let source: TlsSource = {
            let config = config.clone();
            Arc::new(move || Ok(config.lock().clone()))
        };
        let tls = has_tls.then_some(source);
        let service = FtpService::new(name("ftp"), node, SharedResources::default(), tls);
        let listener = Listener::open(
            address.parse().unwrap(),
            name("ftp"),
            service,
            ListenerContext::standalone(journal.clone()),
        )
        .unwrap();
        Self {
            folder,
            registry,
            journal,
            address: listener.local_addr(),
            listener: Some(listener),
            view,
            certificate,
            identity,
            config,
            disk_full,
            block_sync,
        }
    }

    /// Modifies the view and increments its revision.
    pub(super) fn update_view(&self, change: impl FnOnce(&mut View)) {
        let mut current = self.view.lock();
        let mut view = View::clone(&current);
        view.revision += 1;
        change(&mut view);
        *current = Arc::new(view);
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.view.lock().clone()
    }

    /// Rebuilds the TLS configuration from the current view, keeping the server certificate.
    pub(super) fn reload_tls(&self) {
        let view = self.view();
        let service = view.services.get("ftp").unwrap();
        let settings = &service.spec.tls;
        let authorities = settings.authorities.iter();
        let built = ServiceTlsConfig::new(
            TlsConfigParams {
                alpn_protocols: &[],
                service: &service.name,
                settings,
                identities: vec![self.identity.clone()],
                authorities: authorities
                    .map(|name| &view.authorities.get(name.name()).unwrap().spec)
                    .collect(),
                secret: Arc::new(|context| Some(zeroize::Zeroizing::new(argosy_util::crypto::sha256(context)))),
                clock: Clock::system(),
            },
            None,
        );
        *self.config.lock() = built.unwrap().config;
    }

    /// Replaces the server certificate with one that the fixture's clients do not trust.
    pub(super) fn replace_certificate(&self) {
        let (_, _, config) = certificate();
        *self.config.lock() = config;
    }

    pub(super) fn update_service(&self, change: impl FnOnce(&mut Service)) {
        self.update_view(|view| {
            let mut spec = view.services.get("ftp").unwrap().spec.clone();
            change(&mut spec);
            view.services.insert(name("ftp"), object("ftp", spec));
        });
    }

    /// Modifies the account `alice`.
    pub(super) fn update_account(&self, change: impl FnOnce(&mut Account)) {
        self.update_view(|view| {
            let mut spec = view.accounts.get("alice").unwrap().spec.clone();
            change(&mut spec);
            view.accounts.insert(name("alice"), object("alice", spec));
        });
    }

    /// Adds or replaces a certificate authority.
    pub(super) fn put_authority(&self, text: &str, spec: Authority) {
        self.update_view(|view| {
            view.authorities.insert(name(text), object(text, spec));
        });
    }

    pub(super) fn update_storage(&self, change: impl FnOnce(&mut Storage)) {
        self.update_view(|view| {
            let mut spec = view.storages.get("disk").unwrap().spec.clone();
            change(&mut spec);
            view.storages.insert(name("disk"), object("disk", spec));
        });
    }

    pub(super) fn address(&self) -> std::net::SocketAddr {
        self.address
    }

    pub(super) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Returns a connected client that has read the greeting.
    pub(super) async fn client(&self) -> Client {
        let stream = self.connect().await;
        let host = stream.peer_addr().unwrap().ip();
        let mut client = Client::new(stream, self.connector());
        client.host = host;
        assert_eq!(client.reply().await.0, 220);
        client
    }

    /// Returns a client that is logged in as `alice`, in binary mode.
    pub(super) async fn alice(&self) -> Client {
        let mut client = self.client().await;
        client.log_in().await;
        client
    }

    /// Returns a client that is logged in as `alice`, with TLS on the control and data connections.
    pub(super) async fn secure_alice(&self) -> Client {
        let mut client = self.client().await;
        client.auth_tls().await;
        client.log_in().await;
        assert_eq!(client.code("PBSZ 0").await, 200);
        assert_eq!(client.code("PROT P").await, 200);
        client
    }

    /// Returns a connector that trusts the server certificate and has its own TLS session cache.
    pub(super) fn connector(&self) -> TlsConnector {
        self.connector_with(None)
    }

    /// Like [`Self::connector`], with an optional client certificate chain and key.
    pub(super) fn connector_with(&self, identity: Option<(Vec<CertificateDer<'static>>, Vec<u8>)>) -> TlsConnector {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(self.certificate.clone()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let config = match identity {
            None => config.with_no_client_auth(),
            Some((chain, key)) => {
                let key = rustls::pki_types::PrivateKeyDer::try_from(key).unwrap();
                config.with_client_auth_cert(chain, key).unwrap()
            }
        };
        TlsConnector::from(Arc::new(config))
    }

    pub(super) fn disk_path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write_file(&self, name: &str, content: &[u8]) {
        std::fs::write(self.disk_path(name), content).unwrap();
    }

    /// Returns the content of a file, or `None` if it does not exist.
    pub(super) fn read_file(&self, name: &str) -> Option<Vec<u8>> {
        std::fs::read(self.disk_path(name)).ok()
    }

    /// Returns the number of staged files.
    pub(super) fn staged_count(&self) -> usize {
        self.staged_sizes().len()
    }

    /// Returns the size of each staged file.
    pub(super) fn staged_sizes(&self) -> Vec<u64> {
        let Ok(accounts) = std::fs::read_dir(self.disk_path(".argosy-staging")) else {
            return Vec::new();
        };
        accounts
            .flat_map(|account| std::fs::read_dir(account.unwrap().path()).unwrap())
            .map(|file| file.unwrap().metadata().map_or(0, |metadata| metadata.len()))
            .collect()
    }

    /// Polls until `condition` is true. Panics after 60 seconds.
    pub(super) async fn wait_until(&self, description: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while !condition(self) {
            assert!(
                tokio::time::Instant::now() < deadline,
                "timed out waiting until {description}"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

fn certificate() -> (CertificateDer<'static>, Arc<Identity>, Arc<rustls::ServerConfig>) {
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let der = generated.cert.der().clone();
    let chain = [argosy_model::x509::Certificate::parse(&der).unwrap()];
    let identity = Identity::load(&chain, generated.signing_key.serialize_pem().as_bytes()).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(generated.signing_key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![der.clone()], key)
        .unwrap();
    // Real services also use a ticketer, which lets clients reuse one ticket for many data connections.
    config.ticketer = rustls::crypto::aws_lc_rs::Ticketer::new().unwrap();
    (der, Arc::new(identity), Arc::new(config))
}

/// Returns deterministic test data without short repeating patterns.
pub(super) fn content(bytes: u32) -> Vec<u8> {
    (0..bytes)
        .map(|number| (number.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect()
}
