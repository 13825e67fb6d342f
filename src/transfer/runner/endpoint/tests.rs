//! Tests of the operations on each type of storage, against real servers.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use argosy_delivery::{Completion, FaultKind, Probe, SetAside, Source};
use argosy_events::Journal;
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{OverwriteRule, Storage, TransferDestination, Verification, View};
use argosy_model::clock::Clock;
use argosy_remote::factory::{self, RemoteContext};
use argosy_remote::testing::ftp::{FtpServer, Program};
use argosy_remote::testing::http::{DavProgram, DavServer};
use argosy_remote::testing::sftp::Sshd;
use argosy_remote::testing::smb::Samba;
use argosy_storage::object::{MemoryBudget, ObjectContext, Unseal};
use argosy_storage::testing::{self, Flavor, ObjectServer};
use argosy_vfs::{ScanRequest, ScanVerdict, Scanner, Vfs, VfsHooks};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::copy::Content;

const MIB: usize = 1024 * 1024;

fn path(text: &str) -> VirtualPath {
    VirtualPath::parse(text.as_bytes()).unwrap()
}

fn bytes(data: &[u8]) -> Content {
    bytes_after(data, || {})
}

/// Returns content that calls `on_read` once its temporary object exists.
fn bytes_after(data: &[u8], on_read: impl Fn() + Send + Sync + 'static) -> Content {
    let data = Bytes::copy_from_slice(data);
    Content::local(data.len() as u64, move |offset| {
        on_read();
        stream::iter([Ok(data.slice(offset as usize..))]).boxed()
    })
}

fn pattern(length: usize) -> Vec<u8> {
    let mut data = Vec::from_iter(0..251).repeat(length / 251 + 1);
    data.truncate(length);
    data
}

fn sftp(server: &Sshd) -> Value {
    json!({"type": "sftp", "host": "127.0.0.1", "port": server.address.port(), "username": Sshd::USER,
        "password": Sshd::PASSWORD, "host_keys": [server.host_key("ed25519")]})
}

fn with(mut spec: Value, field: &str, value: impl Into<Value>) -> Value {
    spec[field] = value.into();
    spec
}

/// Takes its verdict from the content.
struct WordScanner;

impl Scanner for WordScanner {
    fn scan<'a>(&'a self, request: ScanRequest<'a>) -> BoxFuture<'a, ScanVerdict> {
        Box::pin(async move {
            match &*request.content.try_collect::<Vec<_>>().await.unwrap().concat() {
                b"virus" => ScanVerdict::Infected("Test".into()),
                b"outage" => ScanVerdict::Failed("down".into()),
                _ => ScanVerdict::Clean,
            }
        })
    }
}

/// One storage, as one run of a transfer sees it.
struct Fixture {
    run: Arc<EndpointContext>,
    endpoint: Endpoint,
    spec: TransferDestination,
    arrivals: Arc<Mutex<Vec<VirtualPath>>>,
    folder: TempDir,
}

impl Fixture {
    fn new(spec: Value) -> Self {
        let name = format!("store-{}", spec.get("port").unwrap_or(&json!(0)));
        let storage = object(&name, argosy_storage::testing::storage_of(spec));
        let mut view = View::default();
        view.storages.insert(storage.name.clone(), storage.clone());
        let scanner = object("scanner", Default::default());
        view.scanners.insert(scanner.name.clone(), scanner);
        let view = Arc::new(view);
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(&folder.path().join("events"), "n", Clock::system()).unwrap();
        let unseal = || -> Unseal { Arc::new(|_, secret| Box::pin(async move { Some(secret.sealed.into()) })) };
        let arrivals = Arc::new(Mutex::new(Vec::new()));
        let announced = arrivals.clone();
        let hooks = VfsHooks {
            keys: None,
            leader_contact_age: None,
            tracker: None,
            pending_transfers: None,
            object_context: Some(Box::new(move |_| ObjectContext {
                unseal: unseal(),
                budget: MemoryBudget::new(64 << 20),
                ..ObjectContext::default()
            })),
            remote_factory: Some(Box::new(move |storage, environment| {
                let context = RemoteContext {
                    gateways: Vec::new(),
                    unseal: unseal(),
                    steps: Arc::new(|_| {}),
                    requests: Arc::new(|_, _, _| {}),
                    connections: Default::default(),
                    logins: None,
                };
                factory::backend(storage, environment, context)
            })),
            scanner: Some(Arc::new(WordScanner)),
            node: None,
            arrival_hook: Some(Box::new(move |_, arrival| announced.lock().push(arrival.path))),
        };
        let vfs = Vfs::new(Arc::new(move || view.clone()), Clock::system(), journal, 1, hooks);
        Self {
            run: Arc::new(EndpointContext::new(
                "cluster/t",
                1,
                folder.path().into(),
                folder.path().join("undelivered"),
            )),
            endpoint: vfs.endpoint("transfer/t", &storage),
            spec: TransferDestination::new(storage.name.clone().into(), path("/out")),
            arrivals,
            folder,
        }
    }

    fn posix(root: &TempDir) -> Self {
        Self::new(json!({"type": "posix", "root": root.path(), "reserve": "0"}))
    }

    fn fail_over(&mut self) {
        let token = self.run.token + 1;
        self.run = Arc::new(EndpointContext::new(
            "cluster/t",
            token,
            self.folder.path().into(),
            self.folder.path().join("undelivered"),
        ));
    }

    fn destination(&self) -> Destination<'_> {
        Destination::new(&self.run, &self.endpoint, &self.spec)
    }

    fn source(&self, name: &str, disposal: Disposal) -> SourcePath {
        self.run.set_secret(b"secret");
        SourcePath::new(self.run.clone(), self.endpoint.clone(), path(name), disposal)
    }

    async fn reserve(&self, target: &str) -> Handle {
        self.destination().reserve(&path(target), None).await.unwrap().unwrap()
    }

    async fn write(&self, handle: &Handle, content: &Content) -> Result<Handle, FaultKind> {
        let written = self.destination().write(handle, content, &AtomicU64::new(0)).await;
        written
            .inspect_err(|fault| println!("{fault}"))
            .map_err(|fault| fault.kind)
    }

    async fn prepare(&self, target: &str, data: &[u8]) -> Handle {
        self.write(&self.reserve(target).await, &bytes(data)).await.unwrap()
    }

    async fn publish(&self, handle: &Handle) -> Result<Completion, FaultKind> {
        let published = self.destination().publish(handle).await;
        published
            .inspect_err(|fault| println!("{fault}"))
            .map_err(|fault| fault.kind)
    }

    async fn put(&self, target: &str, data: &[u8]) {
        self.publish(&self.prepare(target, data).await).await.unwrap();
    }

    async fn probe(&self, handle: &Handle) -> Probe {
        self.destination().probe(handle).await.unwrap()
    }

    async fn content(&self, name: &str) -> Option<Content> {
        Some(current_content(&self.source(name, Disposal::Keep)).await?.1)
    }

    async fn get(&self, name: &str) -> Option<Vec<u8>> {
        Some(read(&self.content(name).await?).await.unwrap())
    }

    /// Removes a file as a consumer would.
    async fn collect(&self, name: &str) {
        self.endpoint.caller().remove(&path(name)).await.unwrap();
    }

    async fn temporaries(&self) -> Vec<String> {
        self.endpoint.temporaries(&path("/out"), &self.run.tag).await.unwrap()
    }
}

async fn current_content(source: &SourcePath) -> Option<(String, Content)> {
    let version = &*source.version(None).await.unwrap()?;
    let aside = None;
    let content = source.content(argosy_delivery::Content { version, aside }).unwrap();
    Some((version.to_owned(), content))
}

async fn read(content: &Content) -> Result<Vec<u8>, FaultKind> {
    let chunks: Result<Vec<Bytes>, _> = content.stream().try_collect().await;
    chunks.map(|chunks| chunks.concat()).map_err(|fault| fault.kind)
}

async fn set_aside(source: &SourcePath) -> String {
    match source.set_aside().await.unwrap() {
        SetAside::Moved(id) => id,
        other => panic!("{other:?}"),
    }
}

/// `when_collected` is what the storage can tell about an object that is gone together with its final file.
async fn check_storage(mut fixture: Fixture, when_collected: Probe) {
    check_publication(&mut fixture, when_collected).await;
    check_overwrite_rules(&mut fixture).await;
    check_orphans(&mut fixture).await;
    check_removal(&mut fixture).await;
}

async fn check_publication(fixture: &mut Fixture, when_collected: Probe) {
    fixture.spec.verify = Verification::Hash;
    fixture.spec.overwrite = OverwriteRule::Replace;
    for (target, size) in [("/out/empty", 0), ("/out/new/folder/a", 3), ("/out/large", 5 * MIB + 1)] {
        let data = pattern(size);
        let handle = fixture.prepare(target, &data).await;
        assert_eq!(handle.sha256, Some(hex::encode(sha256(&data))));
        assert_eq!(fixture.get(target).await, None);
        fixture.fail_over();
        let handle: Handle = serde_json::from_value(json!(handle)).unwrap();
        assert_eq!(fixture.probe(&handle).await, Probe::Unpublished);
        assert_eq!(fixture.publish(&handle).await, Ok(Completion::Published));
        assert_eq!(fixture.publish(&handle).await, Err(FaultKind::Failed));
        assert_eq!(fixture.probe(&handle).await, Probe::Published);
        let content = fixture.content(target).await.unwrap();
        assert!(read(&content).await == Ok(data), "{target}");
        // The copy of a remote file has the hash of its download.
        let copy = fixture
            .write(&fixture.reserve("/out/copy").await, &content)
            .await
            .unwrap();
        assert_eq!(copy.sha256, handle.sha256);
        fixture.run.discard(&fixture.endpoint, &copy).await.unwrap();
        fixture.collect(target).await;
        assert_eq!(fixture.publish(&handle).await, Err(FaultKind::Failed));
        assert_eq!(fixture.get(target).await, None);
        assert_eq!(fixture.probe(&handle).await, when_collected);
        assert_eq!(std::mem::take(&mut *fixture.arrivals.lock()), [path(target)]);
    }
    fixture.spec.verify = Verification::Size;

    // An older file of the same size is no evidence.
    fixture.put("/out/old", b"old").await;
    let handle = fixture.prepare("/out/old", b"new").await;
    for _ in 0..2 {
        fixture.run.discard(&fixture.endpoint, &handle).await.unwrap();
    }
    assert_eq!(fixture.publish(&handle).await, Err(FaultKind::Failed));
    assert_eq!(fixture.probe(&handle).await, when_collected);
    assert_eq!(fixture.get("/out/old").await.unwrap(), b"old");
}

async fn check_overwrite_rules(fixture: &mut Fixture) {
    fixture.spec.overwrite = OverwriteRule::Fail;
    let mut second = fixture.prepare("/out/a.txt", b"second").await;
    fixture.put("/out/a.txt", b"first").await;
    // On Garage, that has aborted the upload, which a transfer then repeats.
    if fixture.probe(&second).await == Probe::Aborted {
        fixture.run.discard(&fixture.endpoint, &second).await.unwrap();
        fixture.spec.overwrite = OverwriteRule::Replace;
        second = fixture.prepare("/out/a.txt", b"second").await;
    }
    for (rule, result) in [
        (OverwriteRule::Fail, Err(FaultKind::Failed)),
        (OverwriteRule::Skip, Ok(Completion::Skipped)),
    ] {
        fixture.spec.overwrite = rule;
        assert_eq!(fixture.probe(&second).await, Probe::Unpublished);
        assert_eq!(fixture.publish(&second).await, result, "{rule:?}");
        assert_eq!(fixture.get("/out/a.txt").await.unwrap(), b"first");
    }

    // S3 replaces only what was there when the upload began. A transfer repeats any other upload.
    fixture.spec.overwrite = OverwriteRule::Replace;
    if fixture.publish(&second).await.is_err() {
        assert_eq!(fixture.probe(&second).await, Probe::Aborted);
        fixture.run.discard(&fixture.endpoint, &second).await.unwrap();
        fixture.put("/out/a.txt", b"second").await;
    }
    assert_eq!(fixture.get("/out/a.txt").await.unwrap(), b"second");

    fixture.spec.overwrite = OverwriteRule::Skip;
    assert_eq!(fixture.destination().reserve(&second.path, None).await, Ok(None));
    fixture.spec.overwrite = OverwriteRule::Rename;
    for expected in ["/out/a-1.txt", "/out/a-2.txt"] {
        assert_eq!(fixture.reserve("/out/a.txt").await.path, path(expected));
    }
    fixture.spec.overwrite = OverwriteRule::Replace;
}

async fn check_orphans(fixture: &mut Fixture) {
    let needed = fixture.prepare("/out/needed", b"1").await;
    fixture.prepare("/out/orphan", b"2").await;
    fixture.fail_over();
    let own = fixture.prepare("/out/own", b"3").await;
    let stale = fixture.run.clone();
    fixture.fail_over();
    let successors = fixture.prepare("/out/successor", b"4").await;
    fixture.run = stale;
    let handles = [needed, own, successors];
    fixture.destination().remove_orphans(&handles[..1]).await.unwrap();
    assert_eq!(fixture.temporaries().await.len(), handles.len());
    for handle in &handles {
        assert_eq!(fixture.publish(handle).await, Ok(Completion::Published));
    }
    assert_eq!(fixture.temporaries().await, [""; 0]);
}

async fn check_removal(fixture: &mut Fixture) {
    let source = fixture.source("/in/a.tmp", Disposal::Delete);
    fixture.put("/in/a.tmp", b"one").await;
    let (old, content) = current_content(&source).await.unwrap();
    fixture.put("/in/a.tmp", b"three").await;
    assert_eq!(read(&content).await, Err(FaultKind::Changed));
    source.dispose(None, &old).await.unwrap();
    let new = source.version(None).await.unwrap().expect("the new version stays");
    let mut aside = None;
    if fixture.endpoint.capabilities().atomic_rename {
        let id = set_aside(&source).await;
        assert_eq!(source.set_aside().await, Ok(SetAside::Missing));
        assert_eq!(source.list_aside().await.unwrap(), [id.as_str()]);
        assert_eq!(source.version(Some(&id)).await, Ok(Some(new.clone())));
        fixture.put("/in/a.tmp", b"newest").await;
        source.put_back(&id).await.unwrap();
        assert_eq!(fixture.get("/in/a.tmp").await.unwrap(), b"newest");
        fixture.collect("/in/a.tmp").await;
        source.put_back(&id).await.unwrap();
        aside = Some(set_aside(&source).await);
    }
    for _ in 0..2 {
        source.dispose(aside.as_deref(), &new).await.unwrap();
    }
    assert_eq!(source.version(None).await, Ok(None));
    assert_eq!(source.list_aside().await.unwrap(), [""; 0]);

    for (content, archived) in [("x", "/archive/b.csv"), ("yy", "/archive/b-1.csv")] {
        fixture.put("/in/b.csv", content.as_bytes()).await;
        let archive = Disposal::Archive(fixture.endpoint.clone(), path("/archive/b.csv"));
        let source = fixture.source("/in/b.csv", archive);
        let version = source.version(None).await.unwrap().unwrap();
        for _ in 0..2 {
            source.dispose(None, &version).await.unwrap();
        }
        assert_eq!(fixture.get(archived).await.unwrap(), content.as_bytes());
        assert_eq!(fixture.get("/in/b.csv").await, None);
    }
}

/// Interrupts a copy, and marks its temporary file in `folder` to see that it is not written again.
async fn check_resume(fixture: &Fixture, folder: PathBuf) {
    let mut data = pattern(24 * MIB);
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("big"), &data).unwrap();
    let own = Fixture::posix(&root);
    let source = own.source("/big", Disposal::Keep);
    let all = Bytes::from(data.clone());
    let has_failed = AtomicBool::new(false);
    source
        .copies()
        .set_content(Content::local(all.len() as u64, move |offset| {
            let chunks = all[offset as usize..].chunks(MIB);
            let mut chunks: Vec<_> = chunks.map(|chunk| Ok(all.slice_ref(chunk))).collect();
            if !has_failed.swap(true, Ordering::Relaxed) {
                chunks[20] = Err(std::io::Error::other("interrupted"));
            }
            stream::iter(chunks).boxed()
        }));
    let content = current_content(&source).await.unwrap().1;
    let destination = fixture.destination();
    let handle = fixture.reserve("/big").await;
    fixture.write(&handle, &content).await.unwrap_err();
    assert_eq!(
        destination.reserve(&handle.path, Some(&handle)).await,
        Ok(Some(handle.clone()))
    );
    let temporary = folder.join(handle.temporary.as_ref().unwrap());
    let temporary = fs::OpenOptions::new().write(true).open(temporary).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&temporary, b"X", 0).unwrap();
    data[0] = b'X';
    let written = fixture.write(&handle, &content).await.unwrap();
    fixture.publish(&written).await.unwrap();
    assert!(fixture.get("/big").await == Some(data));
    assert_ne!(
        destination.reserve(&path("/other"), Some(&handle)).await,
        Ok(Some(handle))
    );
}

/// Replaces the temporary file in `folder` while it is written, as a server that stores something else would.
async fn check_verification(fixture: &mut Fixture, folder: PathBuf) {
    for (verify, stored) in [(Verification::Size, "ab"), (Verification::Hash, "abd")] {
        fixture.spec.verify = verify;
        let handle = fixture.reserve("/wrong").await;
        let temporary = folder.join(handle.temporary.as_ref().unwrap());
        let content = bytes_after(b"abc", move || {
            fs::remove_file(&temporary).unwrap();
            fs::write(&temporary, stored).unwrap();
        });
        assert_eq!(fixture.write(&handle, &content).await, Err(FaultKind::Failed));
    }
}

#[tokio::test]
async fn file_system_publishes_once() {
    let root = tempfile::tempdir().unwrap();
    check_storage(Fixture::posix(&root), Probe::Published).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn s3_publishes_once() {
    for flavor in [Flavor::Minio, Flavor::coordinated()] {
        let bucket = ObjectServer::shared(flavor).bucket();
        check_storage(Fixture::new(bucket.spec()), Probe::Published).await;
        let is_archived = |key: &String| key.starts_with(".argosy-archive/");
        assert!(bucket.multipart_uploads().is_empty() && bucket.keys(".argosy").iter().all(is_archived));
    }
}

#[tokio::test]
#[ignore = "full: needs Azurite"]
async fn azure_publishes_once_full_tier() {
    let bucket = ObjectServer::shared(Flavor::Azurite).bucket();
    check_storage(Fixture::new(bucket.spec()), Probe::Unknown).await;
    assert!(bucket.keys(".argosy").is_empty());
}

#[tokio::test]
#[ignore = "needs OpenSSH"]
async fn sftp_publishes_once_and_verifies() {
    let server = Sshd::start();
    check_storage(Fixture::new(sftp(&server)), Probe::Unknown).await;
    check_verification(&mut Fixture::new(sftp(&server)), server.home()).await;
    fs::create_dir(server.home().join("no-stat")).unwrap();
    server.configure("", &["stat", "lstat"]);
    let spec = with(with(sftp(&server), "root", "no-stat"), "stat", false);
    check_storage(Fixture::new(spec), Probe::Unknown).await;
}

#[tokio::test]
#[ignore = "needs Samba"]
async fn smb_publishes_once() {
    let server = Samba::start();
    let spec = json!({
        "type": "smb", "host": "127.0.0.1", "port": server.address.port(), "share": Samba::SHARE,
        "username": Samba::USER, "password": Samba::PASSWORD,
    });

    check_storage(Fixture::new(spec), Probe::Unknown).await;
}

fn ftp(server: &FtpServer) -> Value {
    json!({"type": "ftp", "host": "127.0.0.1", "port": server.port, "security": "none", "root": "/files"})
}

#[tokio::test]
#[ignore = "needs vsftpd"]
async fn ftp_publishes_once_and_verifies() {
    let server = FtpServer::start(Program::Vsftpd, false);
    check_storage(Fixture::new(ftp(&server)), Probe::Unknown).await;
    check_verification(&mut Fixture::new(ftp(&server)), server.files()).await;

    // A folder that cannot be listed.
    let mut fixture = Fixture::new(ftp(&server));
    fixture.spec.overwrite = OverwriteRule::Replace;
    fs::set_permissions(server.files(), std::os::unix::fs::PermissionsExt::from_mode(0o333)).unwrap();
    fixture.put("/dropped", b"abc").await;
    assert_eq!(fs::read(server.files().join("dropped")).unwrap(), b"abc");
}

#[tokio::test]
#[ignore = "needs vsftpd"]
async fn source_is_set_aside_on_a_server_that_refuses_dot_names() {
    let server = FtpServer::start_with(Program::Vsftpd, false, "deny_file=.*\n");
    let mut fixture = Fixture::new(ftp(&server));
    fixture.spec.temporary_name = "{id}.part".to_owned();
    fixture.spec.overwrite = OverwriteRule::Replace;
    check_removal(&mut fixture).await;

    let target = path("/mounted");
    let upload = fixture
        .endpoint
        .caller()
        .create_file::<VfsError>(&target, stream::empty());
    assert_eq!(upload.await, Ok(()));
}

#[tokio::test]
#[ignore = "needs vsftpd"]
async fn refusal_names_the_option_that_helps() {
    for (setting, restriction) in [
        ("deny_file=*.tmp\n", Restriction::TemporaryNames),
        ("download_enable=NO\n", Restriction::NoReadBack),
        ("dirlist_enable=NO\n", Restriction::NoListing),
        ("cmds_denied=RNFR\n", Restriction::NoRename),
        ("cmds_denied=DELE\n", Restriction::NoDelete),
    ] {
        let server = FtpServer::start_with(Program::Vsftpd, false, setting);
        let mut fixture = Fixture::new(ftp(&server));
        fixture.spec.overwrite = OverwriteRule::Fail;
        fixture.spec.verify = Verification::Hash;
        let push_and_remove = async {
            let destination = fixture.destination();
            let handle = fixture.reserve("/a").await;
            let written = destination.write(&handle, &bytes(b"abc"), &AtomicU64::new(0)).await?;
            destination.publish(&written).await?;
            let source = fixture.source("/a", Disposal::Delete);
            let version = source.version(None).await?.unwrap();
            source.dispose(None, &version).await
        };
        let fault = push_and_remove.await.unwrap_err();
        assert_eq!(
            fault.message.hint.as_deref(),
            Some(restriction.hint()),
            "{setting}{fault}"
        );
    }
}

#[tokio::test]
#[ignore = "needs rclone"]
async fn webdav_publishes_once() {
    let server = DavServer::start(DavProgram::Rclone, None);
    let spec =
        json!({"type": "webdav", "url": server.url, "username": DavServer::USER, "password": DavServer::PASSWORD});
    check_storage(Fixture::new(spec.clone()), Probe::Unknown).await;

    let fixture = Fixture::new(with(spec, "type", "http"));
    assert!(fixture.prepare("/plain", b"abc").await.is_direct());
    let source = fixture.source("/plain", Disposal::Delete);
    let (version, content) = current_content(&source).await.unwrap();
    assert_eq!(read(&content).await.unwrap(), b"abc");
    assert_eq!(source.set_aside().await, Ok(SetAside::Unsupported));
    source.dispose(None, &version).await.unwrap();
    assert!(!server.root().join("plain").exists());
}

#[tokio::test]
#[ignore = "full: copies large files with OpenSSH and vsftpd"]
async fn interrupted_copy_is_resumed_full_tier() {
    let root = tempfile::tempdir().unwrap();
    check_resume(
        &Fixture::posix(&root),
        root.path().join(".argosy-staging/transfers/files"),
    )
    .await;
    let server = Sshd::start();
    check_resume(&Fixture::new(sftp(&server)), server.home()).await;
    let server = FtpServer::start(Program::Vsftpd, false);
    check_resume(&Fixture::new(ftp(&server)), server.files()).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn lost_reply_to_a_publication_that_was_collected_is_in_doubt() {
    let bucket = ObjectServer::shared(Flavor::Minio).bucket();
    let (relay, spec) = bucket.relayed();
    let fixture = Fixture::new(spec);
    let handle = fixture.prepare("/a", b"abc").await;
    let moved = Fixture::new(with(bucket.spec(), "prefix", "elsewhere"));
    assert_eq!(moved.probe(&handle).await, Probe::Unknown);
    relay.inject(|_| Some(testing::Fault::Status(403)));
    let failed_check = fixture.destination().probe(&handle).await;
    assert_eq!(failed_check.unwrap_err().kind, FaultKind::Outage);
    let consumer = bucket.clone();
    let mut completions = 0;
    relay.inject(move |request| {
        completions += usize::from(request.method == "POST");
        match (request.method.as_str(), completions) {
            ("POST", 1) => return Some(testing::Fault::CutAfter),
            ("POST", 2) => consumer.delete("a"),
            _ => {}
        }
        None
    });
    assert_eq!(fixture.publish(&handle).await, Err(FaultKind::Failed));
    assert_eq!(fixture.probe(&handle).await, Probe::Unknown);
    assert_eq!(bucket.get("a"), None);
}

#[tokio::test]
#[ignore = "needs OpenSSH"]
async fn wrong_sizes_and_a_changed_host_key_are_errors() {
    let server = Sshd::start();
    let fixture = Fixture::new(with(sftp(&server), "root", "/"));
    // The kernel reports sizes of 0 and 4,096 bytes for these.
    for name in ["/proc/version", "/sys/class/net/lo/mtu"] {
        let content = fixture.content(name).await.unwrap();
        assert_eq!(read(&content).await, Err(FaultKind::Failed), "{name}");
    }
    server.replace_host_keys();
    server.disconnect();
    let version = fixture.source("/missing", Disposal::Keep).version(None).await;
    assert_eq!(version.unwrap_err().kind, FaultKind::Outage);
}

#[tokio::test]
#[ignore = "needs OpenSSH"]
async fn server_that_cannot_rename_or_read_twice() {
    let server = Sshd::start();
    let fixture = Fixture::new(with(with(sftp(&server), "rename", false), "read_once", true));
    let handle = fixture.reserve("/a").await;
    let short = Content::local(4, |_| stream::iter([Ok(Bytes::from_static(b"abc"))]).boxed());
    assert_eq!(fixture.write(&handle, &short).await, Err(FaultKind::Failed));
    assert!(handle.is_direct() && !server.home().join("a").exists());
    assert_eq!(fixture.probe(&handle).await, Probe::Unknown);
    fixture.write(&handle, &bytes(b"abc")).await.unwrap();
    assert_eq!(fixture.write(&handle, &bytes(b"x")).await, Err(FaultKind::Failed));

    let root = tempfile::tempdir().unwrap();
    let archive = Disposal::Archive(Fixture::posix(&root).endpoint, path("/archive/a"));
    assert_eq!(fixture.get("/a").await.unwrap(), b"abc");
    fs::remove_file(server.home().join("a")).unwrap();
    let copies = || -> Vec<_> {
        let entries = fs::read_dir(&fixture.run.downloads.folder).unwrap();
        entries.map(|entry| fs::read(entry.unwrap().path()).unwrap()).collect()
    };
    assert_eq!(copies(), [b"abc"]);
    // A later attempt still finds the file.
    let source = fixture.source("/a", archive);
    let (version, content) = current_content(&source).await.unwrap();
    assert_eq!(read(&content).await.unwrap(), b"abc");
    source.dispose(None, &version).await.unwrap();
    assert_eq!(fs::read(root.path().join("archive/a")).unwrap(), b"abc");
    assert_eq!(source.version(None).await, Ok(None));
    assert!(copies().is_empty());
}

#[tokio::test]
async fn new_time_alone_is_not_a_new_version_of_a_file_that_was_read() {
    let root = tempfile::tempdir().unwrap();
    let fixture = Fixture::posix(&root);
    let file = root.path().join("a");
    fs::write(&file, "abc").unwrap();
    let source = fixture.source("/a", Disposal::Delete);
    let (version, content) = current_content(&source).await.unwrap();
    read(&content).await.unwrap();
    for (data, is_same) in [("abc", true), ("abd", false)] {
        // The clock of a file system ticks only every few milliseconds.
        let changed = || std::os::unix::fs::MetadataExt::ctime_nsec(&fs::metadata(&file).unwrap()) / 1_000_000;
        let before = changed();
        while changed() == before {
            fs::write(&file, data).unwrap();
        }
        let opened = fs::File::open(&file).unwrap();
        opened.set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(source.version(None).await.unwrap() == Some(version.clone()), is_same);
    }
}

#[tokio::test]
async fn file_system_follows_no_link_and_proves_nothing_without_its_staging_folder() {
    let root = tempfile::tempdir().unwrap();
    let fixture = Fixture::posix(&root);
    fixture.put("/private/a", b"abc").await;
    let handle = fixture.prepare("/link/b", b"abc").await;
    std::os::unix::fs::symlink("private", root.path().join("link")).unwrap();
    std::os::unix::fs::symlink("private/a", root.path().join("file")).unwrap();
    assert_eq!(fixture.publish(&handle).await, Err(FaultKind::Failed));
    assert!(fixture.source("/link/a", Disposal::Delete).set_aside().await.is_err());
    assert_eq!(fixture.get("/file").await, None);
    assert_eq!(fs::read_dir(root.path().join("private")).unwrap().count(), 1);

    let handle = fixture.prepare("/c", b"abc").await;
    fs::remove_dir_all(root.path().join(".argosy-staging")).unwrap();
    assert_eq!(fixture.probe(&handle).await, Probe::Unknown);
}

#[tokio::test]
async fn nothing_is_written_to_a_scanned_storage_without_a_clean_verdict() {
    let root = tempfile::tempdir().unwrap();
    let fixture = Fixture::new(json!({"type": "posix", "root": root.path(), "reserve": "0", "scanner": "scanner"}));
    for (name, fault) in [
        ("virus", Some(FaultKind::Permanent)),
        ("outage", Some(FaultKind::Outage)),
        ("clean", None),
    ] {
        fs::write(root.path().join(name), name).unwrap();
        let content = fixture.content(&format!("/{name}")).await.unwrap();
        let written = fixture.write(&fixture.reserve("/out/a").await, &content).await;
        assert_eq!(written.err(), fault);
        assert_eq!(fixture.temporaries().await.len(), usize::from(fault.is_none()));
    }
}

#[tokio::test]
async fn file_that_would_fill_the_disk_is_not_spooled() {
    let root = tempfile::tempdir().unwrap();
    let version = &*format!("{}:0:0", i64::MAX);
    let aside = None;
    let source = Fixture::posix(&root).source("/a", Disposal::Keep);
    let content = source.content(argosy_delivery::Content { version, aside }).unwrap();
    let fault = content.spool(root.path()).await.err().unwrap();
    assert_eq!(fault.kind, FaultKind::Failed);
    assert!(
        fault.message.hint.as_ref().unwrap().contains("free some space"),
        "{fault}"
    );
}

#[tokio::test]
async fn name_stays_reserved_across_a_retry_until_its_record_is_dropped() {
    for fails_over in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let mut fixture = Fixture::new(json!(Storage::in_folder(root.path())));
        fixture.spec.overwrite = OverwriteRule::Rename;
        let target = path("/out/a");
        let first = fixture.prepare("/out/a", b"1").await;
        if fails_over {
            fixture.fail_over();
        }
        let destination = fixture.destination();
        let retry = destination.reserve(&target, Some(&first)).await.unwrap().unwrap();
        assert_eq!(retry.path, target);
        fixture.run.discard(&fixture.endpoint, &first).await.unwrap();
        assert_ne!(fixture.reserve("/out/a").await.path, target);

        let mut record = argosy_delivery::Record::new("1");
        record.garbage.push(retry);
        fixture.run.release_names(&record);
        assert_eq!(fixture.reserve("/out/a").await.path, target);
    }
}

#[tokio::test]
async fn names_that_differ_in_case_share_a_reservation_where_the_storage_ignores_case() {
    for (ignores_case, is_free) in [(false, true), (true, false)] {
        let root = tempfile::tempdir().unwrap();
        let spec = json!({"type": "posix", "root": root.path(), "reserve": "0", "case_insensitive": ignores_case});
        let mut fixture = Fixture::new(spec);
        fixture.spec.overwrite = OverwriteRule::Rename;

        fixture.reserve("/out/a").await;
        assert_eq!(fixture.reserve("/out/A").await.path == path("/out/A"), is_free);
    }
}
