//! Test fixture: a node with one HTTP service and the account `alice`, whose files are in a temporary folder, and a
//! minimal HTTP client that gives tests full control over each request.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use argosy_auth::links::AccountMail;
use argosy_auth::{AccountWriteError, AccountWriter, Authenticator, AuthenticatorDeps, CredentialChange};
use argosy_events::Journal;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    Account, Grant, GrantScope, Mount, Object, Operations, Service, ServiceKind, Settings, Storage, Throttle, View,
    ViewSource,
};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use argosy_net::{Listener, ListenerContext, TlsSource};
use argosy_protocol_core::ServiceContext;
use argosy_protocol_core::limits::Timeouts;
use argosy_session::Registry;
use argosy_vfs::{Vfs, VfsHooks};
use base64::Engine;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::HttpService;

pub(super) const TREE: &str = "/api/files/v1/tree";

pub(super) struct Fixture {
    pub(super) folder: TempDir,
    pub(super) registry: Arc<Registry>,
    /// Counts events without writing them anywhere.
    pub(super) journal: Journal,
    /// Receives each message. Sending never finishes, so a response that waited for it would never arrive.
    pub(super) outbox: Mutex<Option<tokio::sync::mpsc::Receiver<AccountMail>>>,
    listener: Option<Listener>,
    address: std::net::SocketAddr,
    view: Arc<Mutex<Arc<View>>>,
}

/// Applies self-service changes directly to the view, as a single-node cluster would.
struct ViewAccountWriter(Arc<Mutex<Arc<View>>>);

impl AccountWriter for ViewAccountWriter {
    fn write(&self, change: CredentialChange) -> BoxFuture<'_, Result<(), AccountWriteError>> {
        let mut latest = self.0.lock();
        let mut view = (**latest).clone();
        let mut object = Object::clone(&view.accounts.get(&change.account).unwrap());
        if object.revision != change.revision {
            return Box::pin(std::future::ready(Err(AccountWriteError::Stale)));
        }
        object.spec = change.spec;
        object.revision += 1;
        view.revision += 1;
        view.accounts.insert(change.account, Arc::new(object));
        *latest = Arc::new(view);
        Box::pin(std::future::ready(Ok(())))
    }
}

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn storage(folder: &TempDir) -> Storage {
    Storage {
        keep_partial_uploads: false,
        ..Storage::in_folder(folder.path())
    }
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

/// A parsed HTTP/1.1 response.
#[derive(Debug)]
pub(super) struct TestResponse {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: Vec<u8>,
}

impl TestResponse {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(super) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let line = |line: &'_ str| {
            line.split_once(": ")
                .map(|(header_name, value)| (header_name.to_ascii_lowercase(), value.len()))
        };
        self.head.lines().find_map(|text| {
            let (header_name, length) = line(text)?;
            (header_name == name).then(|| &text[text.len() - length..])
        })
    }
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::with_service(|_| {})
    }

    pub(super) fn with_service(change: impl FnOnce(&mut Service)) -> Self {
        Self::with_timeouts(Timeouts::default(), change)
    }

    /// Like `with_service`, and aborts a body after `seconds` without progress.
    pub(super) fn with_body_idle_timeout(seconds: u64, change: impl FnOnce(&mut Service)) -> Self {
        let timeouts = Timeouts {
            body_idle: Duration::from_secs(seconds),
            ..Timeouts::default()
        };
        Self::with_timeouts(timeouts, change)
    }

    pub(super) fn with_timeouts(timeouts: Timeouts, change: impl FnOnce(&mut Service)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut view = View::default();
        let mut service = Service::http(ServiceKind::Http, 80);
        change(&mut service);
        view.storages.insert(name("disk"), object("disk", storage(&folder)));
        view.accounts.insert(name("alice"), object("alice", alice()));
        view.services.insert(name("web"), object("web", service));
        let view = Arc::new(Mutex::new(Arc::new(view)));
        let views: ViewSource = {
            let view = view.clone();
            Arc::new(move || view.lock().clone())
        };
        let registry = Arc::new(Registry::default());
        let journal = Journal::default();
        let clock = Clock::system();
        let lock_service = argosy_protocol_core::locks::testing::InMemory::new(clock.clone());
        let (sender, outbox) = tokio::sync::mpsc::channel(100);
        let mut deps = AuthenticatorDeps {
            account_writer: Arc::new(ViewAccountWriter(view.clone())),
            mailer: Box::new(move |mail| {
                assert!(sender.try_send(mail).is_ok());
                Box::pin(std::future::pending())
            }),
            ..AuthenticatorDeps::with_views(views.clone(), clock.clone())
        };
        deps.node.journal = journal.clone();
        let node = ServiceContext {
            gateway: None,
            name: "node-1".to_owned(),
            views: views.clone(),
            registry: registry.clone(),
            vfs: Vfs::new(views.clone(), clock.clone(), journal.clone(), 1, VfsHooks::default()),
            journal: journal.clone(),
            clock: clock.clone(),
            authenticator: Authenticator::new(deps).unwrap(),
            secret: Arc::new(|_| Some(zeroize::Zeroizing::new([7; 32]))),
            locks: lock_service.clone(),
            sign_outs: lock_service,
            account_sessions: Arc::new(argosy_protocol_core::account_sessions::testing::LocalSessions(
                registry.clone(),
            )),
            timeouts,
        };
        let tls: TlsSource = Arc::new(|| Err(argosy_net::tls::TlsConfigError::NoCertificate));
        let sweeper = Arc::new(crate::Sweeper::default());
        let service = HttpService::new(name("web"), node, tls, None, &sweeper).unwrap();
        tokio::spawn(sweeper.run());
        let bind_address = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::open(
            bind_address,
            name("web"),
            service,
            ListenerContext::standalone(journal.clone()),
        )
        .unwrap();
        Self {
            folder,
            registry,
            journal,
            outbox: Mutex::new(Some(outbox)),
            address: listener.local_addr(),
            listener: Some(listener),
            view,
        }
    }

    /// Adds an account with the same password and home as alice.
    pub(super) fn add_account(&self, account: &str) {
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        view.accounts.insert(name(account), object(account, alice()));
        *latest = Arc::new(view);
    }

    /// Changes alice's account, as an administrator would.
    pub(super) fn change_alice(&self, change: impl FnOnce(&mut Account)) {
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        let mut account = view.account("alice").unwrap().spec.clone();
        change(&mut account);
        view.accounts.insert(name("alice"), object("alice", account));
        *latest = Arc::new(view);
    }

    pub(super) fn change_view(&self, change: impl FnOnce(&mut View)) {
        change(Arc::make_mut(&mut self.view.lock()));
    }

    /// Changes the service, as an administrator would.
    pub(super) fn change_service(&self, change: impl FnOnce(&mut Service)) {
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        let mut service = view.services.get("web").unwrap().spec.clone();
        change(&mut service);
        view.services.insert(name("web"), object("web", service));
        *latest = Arc::new(view);
    }

    /// Exempts loopback clients from login delays and bans.
    pub(super) fn disable_throttle(&self) {
        self.set_throttle(Throttle {
            exempt_networks: vec!["127.0.0.0/8".parse().unwrap()],
            ..Throttle::default()
        });
    }

    /// Sets the limits on failed logins, and disables login delays.
    pub(super) fn set_throttle(&self, throttle: Throttle) {
        let settings = Settings {
            throttle,
            login_delay: argosy_model::units::TimeSpan::millis(0),
            ..Settings::default()
        };
        let settings = object("cluster", settings);
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        view.settings.insert(settings.name.clone(), settings);
        *latest = Arc::new(view);
    }

    /// Makes the storage keep interrupted uploads and list them, so that recursive operations encounter them.
    pub(super) fn keep_partial_uploads(&self) {
        self.change_storage(|storage| {
            storage.keep_partial_uploads = true;
            storage.list_partial_uploads = true;
        });
    }

    /// Makes the storage behave as if it were full.
    pub(super) fn fill_storage(&self) {
        self.change_storage(|storage| storage.posix_mut().reserve = ByteSize(u64::MAX));
    }

    fn change_storage(&self, change: impl FnOnce(&mut Storage)) {
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        let mut disk = storage(&self.folder);
        change(&mut disk);
        view.storages.insert(name("disk"), object("disk", disk));
        *latest = Arc::new(view);
    }

    /// Creates a second storage and mounts it for alice at `/other`.
    pub(super) fn mount_other_storage(&self) -> TempDir {
        let folder = tempfile::tempdir().unwrap();
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        view.storages.insert(name("other"), object("other", storage(&folder)));
        *latest = Arc::new(view);
        drop(latest);
        self.change_alice(|alice| {
            alice.mounts = vec![Mount {
                path: VirtualPath::parse(b"/other").unwrap(),
                storage: name("other").into(),
                folder: VirtualPath::root(),
                scanner: None,
                after_download: Default::default(),
                grants: vec![Grant {
                    scope: GrantScope::Below(VirtualPath::root()),
                    allow: Operations::ALL,
                    deny: Operations::NONE,
                }],
                quota: Default::default(),
            }];
        });
        folder
    }

    pub(super) fn file(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    /// Closes the listener and notifies open connections, as a draining node does.
    pub(super) async fn drain(&mut self) {
        let remaining = self.listener.take().unwrap().stop().await;
        remaining.drain(Duration::from_secs(60));
    }

    /// Returns how often `event` was recorded as successful or aborted, and how often as denied or failed.
    pub(super) fn event_counts(&self, event: &'static str) -> (u64, u64) {
        let operations = self.journal.counters().counts().operations;
        let count = |outcome| operations.get(&(event, outcome)).copied().unwrap_or_default();
        (count("success") + count("aborted"), count("denied") + count("error"))
    }

    /// Waits until `event` has been recorded `expected` times and never as denied or failed. A transfer
    /// is recorded only after its file is closed, which can be after the response.
    pub(super) async fn wait_for_events(&self, event: &'static str, expected: u64) {
        for _ in 0..6_000 {
            if self.event_counts(event) == (expected, 0) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(self.event_counts(event), (expected, 0), "{event}");
    }

    pub(super) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends `bytes` unchanged and reads until the server closes the connection.
    pub(super) async fn send_raw(&self, bytes: &[u8]) -> String {
        let mut stream = self.connect().await;
        stream.write_all(bytes).await.unwrap();
        let mut received = Vec::new();
        let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut received));
        drop(read.await.unwrap());
        String::from_utf8_lossy(&received).into_owned()
    }

    /// Sends one request as alice on a new connection.
    pub(super) async fn request(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> TestResponse {
        let authorization = basic_auth("alice", "secret");
        let mut all_headers = vec![("Authorization", &*authorization)];
        all_headers.extend_from_slice(headers);
        self.bare_request(method, target, &all_headers, body).await
    }

    /// Sends one request on a new connection without adding credentials.
    pub(super) async fn bare_request(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> TestResponse {
        let mut head = format!("{method} {target} HTTP/1.1\r\nHost: files.example.org\r\nConnection: close\r\n");
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        // Finder sends no length, because it uploads while the file is still being written.
        let chunked = headers.contains(&("Transfer-Encoding", "chunked"));
        let body = if chunked {
            Cow::Owned(encode_chunked(body))
        } else {
            Cow::Borrowed(body)
        };
        if !chunked && (!body.is_empty() || matches!(method, "PUT" | "POST" | "PATCH")) {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        head.push_str("\r\n");
        let mut stream = self.connect().await;
        stream.write_all(head.as_bytes()).await.unwrap();
        // The server may close the connection before reading the body of a rejected request.
        drop(stream.write_all(&body).await);
        let mut received = Vec::new();
        let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut received));
        drop(read.await.unwrap());
        parse_response(&received)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        drop(self.listener.take());
    }
}

pub(super) fn basic_auth(user: &str, password: &str) -> String {
    let pair = format!("{user}:{password}");
    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair))
}

/// Parses a response that was read until the connection closed.
fn parse_response(received: &[u8]) -> TestResponse {
    let head_len = received.windows(4).position(|window| window == b"\r\n\r\n");
    let head_len = head_len.unwrap_or_else(|| panic!("no response: {}", String::from_utf8_lossy(received)));
    let head = String::from_utf8_lossy(&received[..head_len]).into_owned();
    if head.starts_with("HTTP/1.1 100 ") {
        // Skip the interim response; the final one follows.
        return parse_response(&received[head_len + 4..]);
    }
    let mut body = received[head_len + 4..].to_vec();
    if head.to_ascii_lowercase().contains("transfer-encoding: chunked") {
        body = decode_chunked(&body);
    }
    TestResponse {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        head,
        body,
    }
}

fn encode_chunked(body: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for chunk in body.chunks(7) {
        encoded.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
        encoded.extend_from_slice(chunk);
        encoded.extend_from_slice(b"\r\n");
    }
    encoded.extend_from_slice(b"0\r\n\r\n");
    encoded
}

pub(super) fn decode_chunked(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    loop {
        let line_len = rest
            .windows(2)
            .position(|window| window == b"\r\n")
            .expect("missing chunk size line");
        let length = usize::from_str_radix(std::str::from_utf8(&rest[..line_len]).unwrap(), 16).unwrap();
        rest = &rest[line_len + 2..];
        if length == 0 {
            return body;
        }
        body.extend_from_slice(&rest[..length]);
        rest = &rest[length + 2..];
    }
}
