//! One node with one HTTP service and the account `alice`, whose files lie in a folder of the test; and a client that
//! says exactly what a test wants said.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use argosy_auth::{Authenticator, ChangeOwnAccount, NotWritten, OwnChange};
use argosy_events::Journal;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    Account, Durability, Grant, GrantScope, Mount, Object, Operations, Service, ServiceKind, Settings, Storage,
    Throttle, View, ViewSource,
};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use argosy_net::{Listener, ListenerContext, TlsSource};
use argosy_service::ServiceContext;
use argosy_session::Registry;
use argosy_vfs::Vfs;
use base64::Engine;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::HttpService;

pub(super) const TREE: &str = "/api/files/v1/tree";

pub(super) struct World {
    pub(super) folder: TempDir,
    pub(super) registry: Arc<Registry>,
    /// Counts what was recorded, and writes it nowhere.
    pub(super) journal: Journal,
    listener: Option<Listener>,
    address: std::net::SocketAddr,
    view: Arc<Mutex<Arc<View>>>,
}

/// Writes what accounts change of themselves into the view, as a cluster of one node would.
struct InView(Arc<Mutex<Arc<View>>>);

impl ChangeOwnAccount for InView {
    fn change(&self, change: OwnChange) -> BoxFuture<'_, Result<(), NotWritten>> {
        let mut latest = self.0.lock();
        let mut view = (**latest).clone();
        let mut object = Object::clone(&view.accounts.get(&change.account).unwrap());
        if object.revision != change.revision {
            return Box::pin(std::future::ready(Err(NotWritten::Stale)));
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
        root: folder.path().display().to_string(),
        durability: Durability::Strict,
        keep_partial_uploads: false,
        reserve: ByteSize(0),
        case_insensitive: false,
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
            grants: None,
        }),
        ..Account::default()
    }
}

/// An answer: status, head, body.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: Vec<u8>,
}

impl Answer {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(super) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let line = |line: &'_ str| {
            line.split_once(": ")
                .map(|(of, value)| (of.to_ascii_lowercase(), value.len()))
        };
        self.head.lines().find_map(|text| {
            let (of, length) = line(text)?;
            (of == name).then(|| &text[text.len() - length..])
        })
    }
}

impl World {
    pub(super) fn plain() -> Self {
        Self::new(|_| {})
    }

    pub(super) fn new(change: impl FnOnce(&mut Service)) -> Self {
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
        let (registry, journal, clock) = (Arc::new(Registry::default()), Journal::default(), Clock::system());
        let held = argosy_service::locks::testing::InMemory::new(clock.clone());
        let node = ServiceContext {
            name: "node-1".to_owned(),
            views: views.clone(),
            registry: registry.clone(),
            vfs: Vfs::new(views.clone(), clock.clone(), journal.clone(), 1),
            journal: journal.clone(),
            clock: clock.clone(),
            authenticator: Authenticator::new(views, clock).unwrap(),
            secret: Arc::new(|_| Some(zeroize::Zeroizing::new([7; 32]))),
            locks: held.clone(),
            ended: held,
            own_sessions: Arc::new(argosy_service::account_sessions::testing::OfOneNode(registry.clone())),
        };
        node.authenticator
            .change_accounts_through(Arc::new(InView(view.clone())));
        let tls: TlsSource = Arc::new(|| Err(argosy_net::tls::TlsConfigError::NoCertificate));
        let sweeper = Arc::new(crate::Sweeper::default());
        let service = HttpService::new(name("web"), node, tls, &sweeper).unwrap();
        tokio::spawn(sweeper.run());
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::open(any, name("web"), service, ListenerContext::alone(journal.clone())).unwrap();
        Self {
            folder,
            registry,
            journal,
            address: listener.local_addr(),
            listener: Some(listener),
            view,
        }
    }

    /// Another account, with the password and the files of alice.
    pub(super) fn add(&self, account: &str) {
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        view.accounts.insert(name(account), object(account, alice()));
        *latest = Arc::new(view);
    }

    /// Changes the account, as an administrator would, and closes what it no longer allows.
    pub(super) fn change_alice(&self, change: impl FnOnce(&mut Account)) {
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        let mut account = view.account("alice").unwrap().spec.clone();
        change(&mut account);
        view.accounts.insert(name("alice"), object("alice", account));
        *latest = Arc::new(view);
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

    /// Whoever guesses is neither made to wait nor banned from now on.
    pub(super) fn forgive_guesses(&self) {
        let throttle = Throttle {
            allow: vec!["127.0.0.0/8".parse().unwrap()],
            ..Throttle::default()
        };
        let settings = Settings {
            throttle,
            ..Settings::default()
        };
        let settings = object("cluster", settings);
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        view.settings.insert(settings.name.clone(), settings);
        *latest = Arc::new(view);
    }

    /// What comes of interrupted uploads is kept from now on, as it is unless a storage says otherwise.
    pub(super) fn keep_partial_uploads(&self) {
        self.change_storage(|storage| storage.keep_partial_uploads = true);
    }

    /// The storage has no room from now on.
    pub(super) fn fill(&self) {
        self.change_storage(|storage| storage.reserve = ByteSize(u64::MAX));
    }

    fn change_storage(&self, change: impl FnOnce(&mut Storage)) {
        let mut latest = self.view.lock();
        let mut view = (**latest).clone();
        let mut disk = storage(&self.folder);
        change(&mut disk);
        view.storages.insert(name("disk"), object("disk", disk));
        *latest = Arc::new(view);
    }

    /// Another storage, which alice sees at `/other`.
    pub(super) fn other_storage(&self) -> TempDir {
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
                grants: Some(vec![Grant {
                    reach: GrantScope::Below(VirtualPath::root()),
                    allow: Operations::ALL,
                    deny: Operations::NONE,
                }]),
            }];
        });
        folder
    }

    pub(super) fn file(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    /// Closes the port, as a node does that is drained; connections that run are told.
    pub(super) async fn drain(&mut self) {
        let remaining = self.listener.take().unwrap().stop().await;
        remaining.drain(Duration::from_secs(60));
    }

    /// Returns how often `event` was recorded as successful, and how often as denied or failed.
    pub(super) fn recorded(&self, event: &'static str) -> (u64, u64) {
        let operations = self.journal.tally().counts().operations;
        let count = |outcome| operations.get(&(event, outcome)).copied().unwrap_or_default();
        (count("success"), count("denied") + count("error"))
    }

    /// Waits until this was recorded so often as done, and never as refused: the end of a file is written down once it
    /// is closed.
    pub(super) async fn records(&self, event: &'static str, done: u64) {
        for _ in 0..6_000 {
            if self.recorded(event) == (done, 0) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(self.recorded(event), (done, 0), "{event}");
    }

    pub(super) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends exactly this and reads until the other side closes.
    pub(super) async fn raw(&self, bytes: &[u8]) -> String {
        let mut stream = self.connect().await;
        stream.write_all(bytes).await.unwrap();
        let mut all = Vec::new();
        let reading = tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut all));
        drop(reading.await.unwrap());
        String::from_utf8_lossy(&all).into_owned()
    }

    /// One request as alice, on a connection of its own.
    pub(super) async fn ask(&self, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
        let proof = basic("alice", "secret");
        let mut all = vec![("Authorization", &*proof)];
        all.extend_from_slice(headers);
        self.ask_plainly(method, target, &all, body).await
    }

    /// One request with these headers alone.
    pub(super) async fn ask_plainly(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Answer {
        let mut head = format!("{method} {target} HTTP/1.1\r\nHost: files.example.org\r\nConnection: close\r\n");
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        // Finder says no length: it sends while the file is still being written.
        let chunked = headers.contains(&("Transfer-Encoding", "chunked"));
        let body = match chunked {
            true => Cow::Owned(in_chunks(body)),
            false => Cow::Borrowed(body),
        };
        if !chunked && (!body.is_empty() || matches!(method, "PUT" | "POST" | "PATCH")) {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        head.push_str("\r\n");
        let mut stream = self.connect().await;
        stream.write_all(head.as_bytes()).await.unwrap();
        // A refused body may find the other side closed.
        drop(stream.write_all(&body).await);
        let mut all = Vec::new();
        let reading = tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut all));
        drop(reading.await.unwrap());
        parse(&all)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        drop(self.listener.take());
    }
}

pub(super) fn basic(user: &str, password: &str) -> String {
    let pair = format!("{user}:{password}");
    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair))
}

/// An answer that ended with its connection.
fn parse(all: &[u8]) -> Answer {
    let cut = all.windows(4).position(|four| four == b"\r\n\r\n");
    let cut = cut.unwrap_or_else(|| panic!("no answer: {}", String::from_utf8_lossy(all)));
    let head = String::from_utf8_lossy(&all[..cut]).into_owned();
    if head.starts_with("HTTP/1.1 100 ") {
        // It may go on; the answer follows.
        return parse(&all[cut + 4..]);
    }
    let mut body = all[cut + 4..].to_vec();
    if head.to_ascii_lowercase().contains("transfer-encoding: chunked") {
        body = unchunked(&body);
    }
    Answer {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        head,
        body,
    }
}

fn in_chunks(body: &[u8]) -> Vec<u8> {
    let mut all = Vec::new();
    for part in body.chunks(7) {
        all.extend_from_slice(format!("{:x}\r\n", part.len()).as_bytes());
        all.extend_from_slice(part);
        all.extend_from_slice(b"\r\n");
    }
    all.extend_from_slice(b"0\r\n\r\n");
    all
}

pub(super) fn unchunked(mut rest: &[u8]) -> Vec<u8> {
    let mut whole = Vec::new();
    loop {
        let line = rest.windows(2).position(|two| two == b"\r\n").expect("a chunk");
        let length = usize::from_str_radix(std::str::from_utf8(&rest[..line]).unwrap(), 16).unwrap();
        rest = &rest[line + 2..];
        if length == 0 {
            return whole;
        }
        whole.extend_from_slice(&rest[..length]);
        rest = &rest[length + 2..];
    }
}
