//! Tests with a server in memory that fails or lies on request. Every storage has one connection.

use std::collections::BTreeMap;

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{SftpStorage, Storage};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_storage::testing::TestPolicy;
use argosy_storage::{Monitor, Observation, ProbeError, WritableFile};
use futures_util::future::BoxFuture;

use super::*;
use crate::client::{Client, Connector, Listing, Observer, Reader, RemoteAttributes, RemoteEntry, WriteMode, Writer};
use crate::connect::unobserved;

type Remote<T> = Result<T, RemoteError>;

#[derive(Default)]
struct Disk {
    files: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The operations that fail.
    failing: Vec<&'static str>,
    /// Added to every reported size.
    size_error: i64,
    /// Names that listings also contain.
    extra_names: Vec<Vec<u8>>,
    lists_forever: bool,
    cannot_replace: bool,
    operations: Vec<&'static str>,
}

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Disk>>);

impl Memory {
    fn start(&self, operation: &'static str) -> Remote<parking_lot::MutexGuard<'_, Disk>> {
        let mut disk = self.0.lock();
        disk.operations.push(operation);
        if disk.failing.contains(&operation) {
            Err(RemoteError::Failed(operation.to_owned()))
        } else {
            Ok(disk)
        }
    }
}

impl Disk {
    fn describe(&self, content: &[u8]) -> RemoteAttributes {
        RemoteAttributes {
            file_type: FileType::File,
            size: (content.len() as u64).checked_add_signed(self.size_error),
            modified: None,
            mode: None,
        }
    }
}

#[dyn_async]
impl Connector for Memory {
    async fn connect(&self, _: &Observer) -> Remote<Box<dyn Client>> {
        Ok(Box::new(self.clone()))
    }
}

#[dyn_async]
impl Client for Memory {
    fn is_usable(&self) -> bool {
        true
    }

    async fn ping(&self) -> Remote<()> {
        Ok(())
    }

    async fn stat(&self, path: &[u8]) -> Remote<RemoteAttributes> {
        let disk = self.start("stat")?;
        Ok(disk.describe(disk.files.get(path).ok_or(RemoteError::NotFound)?))
    }

    async fn list(&self, _: &[u8]) -> Remote<Box<dyn Listing>> {
        let disk = self.start("list")?;
        let files = disk.files.iter().map(|(name, content)| (name, &content[..]));
        let files = files.chain(disk.extra_names.iter().map(|name| (name, &[][..])));
        let entries = files.map(|(name, content)| RemoteEntry {
            name: name.clone().into(),
            attributes: disk.describe(content),
        });
        Ok(Box::new(Batch(entries.collect(), disk.lists_forever)))
    }

    async fn read(&self, path: &[u8], offset: u64) -> Remote<Box<dyn Reader>> {
        let content = self.start("read")?.files[path][offset as usize..].to_vec();
        Ok(Box::new(Content(content.into())))
    }

    async fn write(&self, path: &[u8], mode: WriteMode) -> Remote<Box<dyn Writer>> {
        let mut disk = self.start("open")?;
        if !matches!(mode, WriteMode::Resume(_)) {
            disk.files.insert(path.to_vec(), Vec::new());
        }
        Ok(Box::new(Appender(self.clone(), path.to_vec())))
    }

    async fn rename(&self, from: &[u8], to: &[u8], replace: bool) -> Remote<()> {
        let mut disk = self.start("rename")?;
        if disk.files.contains_key(to) && (!replace || disk.cannot_replace) {
            return Err(RemoteError::Exists);
        }
        let content = disk.files.remove(from).ok_or(RemoteError::NotFound)?;
        disk.files.insert(to.to_vec(), content);
        Ok(())
    }

    async fn remove(&self, path: &[u8]) -> Remote<()> {
        self.start("remove")?
            .files
            .remove(path)
            .map(drop)
            .ok_or(RemoteError::NotFound)
    }

    async fn create_folder(&self, _: &[u8]) -> Remote<()> {
        Err(RemoteError::Unsupported("folders"))
    }

    async fn remove_folder(&self, _: &[u8]) -> Remote<()> {
        Err(RemoteError::Unsupported("folders"))
    }

    async fn set_times(&self, _: &[u8], _: UnixMillis, _: UnixMillis) -> Remote<()> {
        self.start("set-times").map(drop)
    }
}

/// Entries, and whether they repeat forever.
struct Batch(Vec<RemoteEntry>, bool);

#[dyn_async]
impl Listing for Batch {
    async fn next(&mut self) -> Remote<Vec<RemoteEntry>> {
        Ok(if self.1 {
            self.0.clone()
        } else {
            std::mem::take(&mut self.0)
        })
    }
}

struct Content(Bytes);

#[dyn_async]
impl Reader for Content {
    async fn next(&mut self) -> Remote<Option<Bytes>> {
        Ok(Some(self.0.split_to(self.0.len().min(1000))).filter(|data| !data.is_empty()))
    }
}

struct Appender(Memory, Vec<u8>);

#[dyn_async]
impl Writer for Appender {
    async fn write(&mut self, data: Bytes) -> Remote<()> {
        self.0.start("write")?.files.get_mut(&self.1).unwrap().extend(data);
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Remote<()> {
        self.0.start("finish").map(drop)
    }
}

struct Unused;

impl Monitor for Unused {
    fn observe(&self, _: &Name, _: Observation<'_>) {}
}

impl ProbeTarget for Unused {
    fn check(&self) -> BoxFuture<'_, Result<(), ProbeError>> {
        unreachable!()
    }

    fn create_marker(&self, _content: String) -> BoxFuture<'_, Result<u64, ProbeError>> {
        unreachable!()
    }

    fn has_marker(&self, _: u64) -> BoxFuture<'_, Result<bool, ProbeError>> {
        unreachable!()
    }

    fn remove_marker(&self, _: u64) -> BoxFuture<'_, Result<(), ProbeError>> {
        unreachable!()
    }
}

/// A storage that contains the file `old`.
struct Fixture {
    disk: Arc<Mutex<Disk>>,
    rules: Arc<TestPolicy>,
    backend: RemoteBackend,
}

fn writing(truncate: bool) -> OpenOptions {
    OpenOptions {
        write: true,
        create: true,
        truncate,
        ..OpenOptions::default()
    }
}

impl Fixture {
    fn new(configure: impl FnOnce(&mut RemoteSettings)) -> Self {
        let memory = Memory::default();
        let mut settings = RemoteSettings::default();
        configure(&mut settings);
        settings.max_connections = 1;
        memory.0.lock().files.insert(b"old".to_vec(), b"before".to_vec());
        let environment = Environment {
            node: 1,
            instance_id: 1,
            clock: Clock::system(),
            buffers: Arc::default(),
            monitor: Arc::new(Unused),
        };
        let pool = Pool::new(Arc::new(memory.clone()), 1, Duration::from_secs(30), unobserved());
        let kind = StorageBackend::Sftp(SftpStorage::default());
        Self {
            disk: memory.0,
            rules: TestPolicy::allow_all(&object("partner", Storage::default())),
            backend: RemoteBackend::new(&kind, &settings, pool, Arc::new(Unused), environment),
        }
    }

    fn at(&self, path: &str) -> Request {
        let mounted = MountedPath {
            path: VirtualPath::resolve(&VirtualPath::root(), path.as_bytes()).unwrap(),
            storage: object("partner", Storage::default()),
            mount_point: VirtualPath::root(),
            folder: VirtualPath::root(),
        };
        let caller = Caller {
            archiver: None,
            owner: "owner".into(),
            client: Some(ClientId(1, 1)),
            policy: self.rules.clone(),
        };
        Request { mounted, caller }
    }

    async fn download(&self, path: &str) -> Result<Arc<dyn File>, StorageError> {
        self.backend.open_for_reading(&self.at(path)).await
    }

    /// Opens a file and writes `new` to it.
    async fn start(&self, path: &str, truncate: bool) -> Result<Arc<dyn WritableFile>, StorageError> {
        let file = self
            .backend
            .open_for_writing(&self.at(path), &writing(truncate))
            .await?;
        // The commit must report a failure.
        let _ = file.write_at(0, "new".into()).await;
        Ok(file)
    }

    async fn put(&self, path: &str) -> Result<(), StorageError> {
        self.start(path, true).await?.commit().await.map(drop)
    }

    async fn names(&self) -> Result<Vec<Bytes>, StorageError> {
        let entries = self.backend.list(&self.at("/")).await?.next(100).await?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    /// Returns `NAME=CONTENT` for each file on the server.
    fn files(&self) -> Vec<String> {
        let line =
            |(name, content): (&Vec<u8>, &Vec<u8>)| format!("{}={}", name.escape_ascii(), content.escape_ascii());
        self.disk.lock().files.iter().map(line).collect()
    }
}

#[tokio::test]
async fn failed_upload_leaves_only_the_old_file() {
    for operation in ["stat", "open", "write", "finish", "rename", "wrong size"] {
        let fixture = Fixture::new(|_| {});
        fixture.disk.lock().failing = vec![operation];
        fixture.disk.lock().size_error = -i64::from(operation == "wrong size");
        assert!(
            matches!(fixture.put("old").await, Err(StorageError::Io(_))),
            "{operation}"
        );
        assert_eq!(fixture.files(), ["old=before"], "{operation}");
    }
    let fixture = Fixture::new(|_| {});
    fixture.start("old", true).await.unwrap().release(true).await;
    let existing = fixture.start("old", false).await.unwrap();
    assert!(existing.write_at(0, "x".into()).await.is_err());
    drop(fixture.start("old", true).await.unwrap());
    // The cleanup runs in the background.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(fixture.files(), ["old=before"]);
}

#[tokio::test]
async fn upload_is_reordered_sealed_and_published() {
    for cannot_replace in [false, true] {
        let fixture = Fixture::new(|_| {});
        fixture.disk.lock().cannot_replace = cannot_replace;
        fixture.disk.lock().failing = vec!["set-times"];
        let file = fixture.start("old", true).await.unwrap();
        file.write_at(4, "r".into()).await.unwrap();
        file.write_at(3, "e".into()).await.unwrap();
        let change = AttributeChange {
            size: Some(5),
            mode: Some(0o600),
            times: Some((UnixMillis(1), UnixMillis(1))),
            owner: None,
        };
        file.set_attributes(&change).await.unwrap();
        assert_eq!(file.seal().await.unwrap().unwrap().size, 5);
        assert_eq!(file.read_at(0, 9).await.unwrap().as_ref(), b"newer");
        assert_eq!(fixture.backend.stat(&fixture.at("old"), true).await.unwrap().size, 5);
        assert_eq!(fixture.files()[1], "old=before");
        file.commit().await.unwrap();
        assert_eq!(fixture.files(), ["old=newer"]);
        fixture
            .backend
            .set_attributes(&fixture.at("old"), &change, true)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn file_that_an_interrupted_replacement_has_moved_aside_is_listed() {
    let fixture = Fixture::new(|_| {});
    fixture.disk.lock().cannot_replace = true;
    fixture.disk.lock().failing = vec!["remove"];
    fixture.put("old").await.unwrap();

    let names = fixture.names().await.unwrap();
    assert!(names[0].starts_with(b".argosy-replaced-"), "{names:?}");
}

#[tokio::test]
async fn holes_are_filled_with_zeros() {
    let fixture = Fixture::new(|_| {});
    let file = fixture.start("old", true).await.unwrap();
    file.write_at(4, "x".into()).await.unwrap();
    let change = AttributeChange {
        size: Some(6),
        ..AttributeChange::default()
    };
    file.set_attributes(&change).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.files(), [r"old=new\x00x\x00"]);
}

#[tokio::test]
async fn permissions_are_checked_at_open_and_at_commit() {
    let fixture = Fixture::new(|_| {});
    let backend = &fixture.backend;
    let old = fixture.at("old");
    let file = fixture.start("late", true).await.unwrap();
    fixture.disk.lock().files.insert(b"late".to_vec(), b"other".to_vec());
    fixture.rules.deny(&[Operation::Overwrite]);
    assert_eq!(file.commit().await.err(), Some(StorageError::Exists));
    let denied = Some(StorageError::Denied(Operation::Overwrite));
    assert_eq!(fixture.put("old").await.err(), denied);
    assert_eq!(
        backend.rename(&fixture.at("late"), &old.mounted, true).await.err(),
        denied
    );

    let file = fixture.start("revoked", true).await.unwrap();
    use Operation::{Delete, List, Overwrite, Read, Rename, SetAttributes, Write};
    fixture
        .rules
        .deny(&[Delete, List, Overwrite, Read, Rename, SetAttributes, Write]);
    for (error, operation) in [
        (file.commit().await.err(), Write),
        (fixture.download("old").await.err(), Read),
        (fixture.names().await.err(), List),
        (backend.remove(&old).await.err(), Delete),
        (
            backend.rename(&old, &fixture.at("new").mounted, false).await.err(),
            Rename,
        ),
        (
            backend
                .set_attributes(&old, &AttributeChange::default(), true)
                .await
                .err(),
            SetAttributes,
        ),
    ] {
        assert_eq!(error, Some(StorageError::Denied(operation)));
    }
    assert_eq!(fixture.files(), ["late=other", "old=before"]);
}

#[tokio::test]
async fn hostile_names_sizes_and_listings_are_rejected() {
    let fixture = Fixture::new(|_| {});
    let long = "x".repeat(256);
    let hidden = [
        "",
        ".",
        "..",
        ".. ",
        "../a",
        "a/b",
        "..\\a",
        "a\0",
        &long,
        ".argosy-1.tmp",
    ];
    fixture.disk.lock().extra_names = hidden.map(Vec::from).to_vec();
    assert_eq!(fixture.names().await.unwrap(), ["old"]);
    for name in [".argosy-1.tmp", ".ARGOSY-1.TMP.", "..\\a", ".. /a", "C:/a", "~root/a"] {
        assert!(
            matches!(fixture.put(name).await, Err(StorageError::InvalidName(_))),
            "{name}"
        );
    }
    for size_error in [-6, -1, 1] {
        fixture.disk.lock().size_error = size_error;
        let read = async { fixture.download("old").await?.read_at(0, 100).await };
        assert!(matches!(read.await, Err(StorageError::Io(_))), "{size_error}");
    }
    fixture.disk.lock().files.clear();
    fixture.disk.lock().lists_forever = true;
    assert!(matches!(fixture.names().await, Err(StorageError::Io(_))));
    fixture.disk.lock().failing = vec!["stat"];
    assert!(matches!(
        fixture.backend.stat(&fixture.at("a"), true).await,
        Err(StorageError::Io(_))
    ));
}

#[tokio::test]
async fn restricted_server_gets_only_the_requests_that_it_allows() {
    let fixture = Fixture::new(|settings| {
        settings.stat = false;
        settings.rename = false;
        settings.read_once = true;
    });
    fixture.start("aborted", true).await.unwrap().release(true).await;
    fixture.put("old").await.unwrap();
    assert_eq!(fixture.files(), ["old=new"]);
    let change = AttributeChange {
        times: Some((UnixMillis(1), UnixMillis(1))),
        ..AttributeChange::default()
    };
    fixture
        .backend
        .set_attributes(&fixture.at("old"), &change, true)
        .await
        .unwrap();
    fixture
        .disk
        .lock()
        .operations
        .retain(|operation| ["stat", "rename"].contains(operation));
    let file = fixture.download("old").await.unwrap();
    assert_eq!(file.read_at(1, 9).await.unwrap().as_ref(), b"ew");
    assert_eq!(file.read_at(0, 1).await.unwrap().as_ref(), b"n");
    assert_eq!(fixture.disk.lock().operations, ["list", "read"]);
}

#[tokio::test]
async fn open_files_share_one_connection() {
    let fixture = Fixture::new(|_| {});
    let content: Vec<u8> = (0..3_000_000u32).map(|index| (index % 251) as u8).collect();
    fixture.disk.lock().files.insert(b"old".to_vec(), content.clone());
    let download = fixture.download("old").await.unwrap();
    let upload = fixture.start("copy", true).await.unwrap();
    for offset in [1500, 0, 2_900_000, 10] {
        let chunk = download.read_at(offset as u64, 2500).await.unwrap();
        assert_eq!(chunk.as_ref(), &content[offset..offset + 2500]);
    }
    upload.write_at(3, "er".into()).await.unwrap();
    upload.commit().await.unwrap();
    assert_eq!(fixture.disk.lock().files[&b"copy"[..]], b"newer");
    // A download does not continue in another version.
    fixture.disk.lock().files.insert(b"old".to_vec(), vec![0; 4_000_000]);
    assert!(matches!(download.read_at(5000, 10).await, Err(StorageError::Io(_))));
}
