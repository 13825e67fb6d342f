//! Tests of everything but uploads, against real servers. Pages have 3 keys here, and copies have parts of 5 MiB.

use std::sync::Arc;

use argosy_model::catalog::testing::object;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::health::Coordination;
use argosy_model::path::VirtualPath;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{Coordinator, MemoryBudget, ObjectBackend, ObjectContext};
use crate::testing::{Bucket, Fault, Flavor, ObjectServer, Relay, RelayedRequest, TestPolicy, storage_of};
use crate::*;

const MIB: usize = 1024 * 1024;

/// The backend of one node, behind a relay.
pub(super) struct Node {
    pub bucket: Bucket,
    pub relay: Relay,
    pub backend: ObjectBackend,
    pub budget: MemoryBudget,
    pub clock: Clock,
    pub rules: Arc<TestPolicy>,
    pub client: Option<ClientId>,
    /// The operation and result of each request.
    observed: Arc<Mutex<Vec<[&'static str; 2]>>>,
}

impl Node {
    /// Creates a node whose storage has the prefix `p`.
    fn new(flavor: Flavor) -> Self {
        Self::with(flavor, json!({}))
    }

    fn with(flavor: Flavor, mut overrides: Value) -> Self {
        overrides["prefix"] = "p".into();
        Self::of(&ObjectServer::shared(flavor).bucket(), &overrides, &Arc::default())
    }

    pub fn of(bucket: &Bucket, overrides: &Value, coordinator: &Arc<Coordinator>) -> Self {
        let (relay, mut spec) = bucket.relayed();
        for (field, value) in overrides.as_object().unwrap() {
            spec[field] = value.clone();
        }
        let storage = object("bucket", storage_of(spec));

        let observed = Arc::new(Mutex::new(Vec::new()));
        let log = observed.clone();
        let context = ObjectContext {
            unseal: Arc::new(|_, secret| Box::pin(async move { Some(secret.sealed.into()) })),
            budget: MemoryBudget::new(64 << 20),
            observer: Arc::new(move |operation, result, _| log.lock().push([operation, result])),
            node: String::new(),
            coordinator: coordinator.clone(),
        };
        let environment = Environment {
            node: 1,
            instance_id: 1,
            clock: Clock::fixed(Clock::system().now()),
            buffers: Arc::default(),
            monitor: TestPolicy::allow_all(&storage),
        };

        Self {
            bucket: bucket.clone(),
            relay,
            budget: context.budget.clone(),
            clock: environment.clock.clone(),
            backend: ObjectBackend::new(&storage, environment, context),
            rules: TestPolicy::allow_all(&storage),
            client: None,
            observed,
        }
    }

    pub fn at(&self, path: impl AsRef<[u8]>) -> Request {
        let path = VirtualPath::resolve(&VirtualPath::root(), path.as_ref()).unwrap();
        let caller = Caller {
            archiver: None,
            owner: "owner".into(),
            client: self.client,
            policy: self.rules.clone(),
        };
        let mounted = self.rules.locate(&path).unwrap().unwrap();
        Request { mounted, caller }
    }

    /// Returns the sorted names in a folder, with a slash after each folder. Checks that `stat` agrees.
    async fn names(&self, path: &str) -> Vec<String> {
        let mut folder = self.backend.list(&self.at(path)).await.unwrap();
        let mut names = Vec::new();
        while let Some(entry) = folder.next(1).await.unwrap().pop() {
            let name = str::from_utf8(&entry.name).unwrap();
            let found = self
                .backend
                .stat(&self.at(format!("{path}/{name}")), true)
                .await
                .unwrap();
            assert_eq!(found.file_type, entry.attributes.file_type, "{name}");
            match found.file_type {
                FileType::Folder => names.push(format!("{name}/")),
                _ => {
                    assert_eq!(found, entry.attributes, "{name}");
                    names.push(name.to_owned());
                }
            }
        }
        names.sort();
        names
    }

    pub async fn download(&self, path: &str) -> Arc<dyn File> {
        self.backend.open_for_reading(&self.at(path)).await.unwrap()
    }

    pub async fn rename(&self, from: &str, to: &str, overwrite: bool) -> Result<Option<u64>, StorageError> {
        let renamed = self
            .backend
            .rename(&self.at(from), &self.at(to).mounted, overwrite)
            .await;
        renamed.map(|renamed| renamed.replaced_size)
    }

    /// Writes an object just before the first request for which `when` is true reaches the server.
    fn put_before(&self, key: &'static str, when: fn(&RelayedRequest) -> bool) {
        let mut bucket = Some(self.bucket.clone());
        self.relay.inject(move |request| {
            bucket.take_if(|_| when(request))?.put(key, b"meanwhile");
            None
        });
    }
}

pub(super) fn content(length: usize) -> Vec<u8> {
    let mut content = vec![0; length];
    aws_lc_rs::rand::fill(&mut content).unwrap();
    content
}

pub(super) fn is_copy(request: &RelayedRequest) -> bool {
    request.headers.iter().any(|(name, _)| name.ends_with("-copy-source"))
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn digests_of_many_folders_take_few_requests_and_equal_those_of_listings() {
    let node = Node::new(Flavor::Minio);
    let archive = (0..30).map(|number| format!("20/old/{number}"));
    let others = ["10/in/", "11/in/a", "11/in/sub/b", "11/in/sub/c", "11/inner", "70/in/a"];
    for key in archive.chain(others.map(str::to_owned)) {
        let content: &[u8] = if key.ends_with('/') { b"" } else { b"data" };
        node.bucket.put(&format!("p/{key}"), content);
    }

    let folders = Vec::from_iter((10..74).map(|number| node.at(format!("{number}/in"))));
    let mut expected = Vec::new();
    for folder in &folders {
        let mut digest = FolderDigest::MISSING;
        if let Ok(mut listing) = node.backend.list(folder).await {
            digest = FolderDigest::EMPTY;
            while let Some(entry) = listing.next(1).await.unwrap().pop() {
                digest.add(&entry.name, &entry.attributes);
            }
        }
        expected.push(Some(digest));
    }

    node.relay.take_requests();
    assert_eq!(node.backend.digest_folders(folders).await.unwrap(), expected);
    assert!(node.relay.take_requests().len() <= 4);

    let too_large = node.backend.digest_folders(vec![node.at("20/old")]).await;
    assert_eq!(too_large.unwrap(), [None]);
}

async fn check_tree(flavor: Flavor) {
    let node = Node::new(flavor);
    let backend = &node.backend;
    let bucket = &node.bucket;
    let odd = "ü 100%+#[~]&<?='.txt";
    for key in [
        odd,
        "implicit/deep/file",
        "marked/",
        "zero",
        ".argosy-staging/x",
        "tab\there",
    ] {
        let is_empty = key.ends_with('/') || key == "zero";
        bucket.put(&format!("p/{key}"), if is_empty { b"" } else { b"data" });
    }
    bucket.put("p2/outside", b"data");
    assert_eq!(node.names("/").await, ["implicit/", "marked/", "zero", odd]);
    assert!(node.names("/marked").await.is_empty());
    assert_eq!(node.download(odd).await.read_at(1, 9).await.unwrap().as_ref(), b"ata");
    assert!(node.download("zero").await.read_at(0, 9).await.unwrap().is_empty());
    node.rename(odd, &format!("marked/{odd}"), false).await.unwrap();
    assert_eq!(node.names("/marked").await, [odd]);

    assert_eq!(
        backend.list(&node.at("zero")).await.err(),
        Some(StorageError::NotFolder)
    );
    assert_eq!(backend.list(&node.at("mark")).await.err(), Some(StorageError::NotFound));
    // The response to the first attempt is lost.
    let mut fault = Some(Fault::CutAfter);
    node.relay
        .inject(move |request| fault.take_if(|_| request.method == "PUT"));
    for (path, expected) in [
        ("new", Ok(())),
        ("new", Err(StorageError::Exists)),
        ("implicit", Err(StorageError::Exists)),
        ("zero/a", Err(StorageError::NotFolder)),
        ("missing/a", Err(StorageError::NotFound)),
    ] {
        assert_eq!(backend.create_folder(&node.at(path), None).await, expected, "{path}");
    }
    for name in [&b"\xff"[..], b"a\nb", &b"long/".repeat(210)] {
        let created = backend.create_folder(&node.at(name), None).await;
        assert!(matches!(created, Err(StorageError::InvalidName(_))), "{created:?}");
    }

    let mut change = AttributeChange {
        size: Some(0),
        mode: Some(0o600),
        owner: Some((0, 0)),
        times: Some((UnixMillis(1), UnixMillis(1))),
    };
    backend.set_attributes(&node.at("zero"), &change, true).await.unwrap();
    change.size = Some(1);
    let resized = backend.set_attributes(&node.at("zero"), &change, true).await;
    assert!(matches!(resized, Err(StorageError::Unsupported(_))));

    // Folders without a marker outlive their last entry.
    let deep = node.at("implicit/deep");
    assert_eq!(backend.remove(&deep).await, Err(StorageError::IsFolder));
    assert_eq!(backend.remove_folder(&deep).await, Err(StorageError::NotEmpty));
    assert_eq!(backend.remove(&node.at("implicit/deep/file")).await, Ok(Some(4)));
    backend.remove_folder(&deep).await.unwrap();
    assert!(node.names("implicit").await.is_empty());
    backend.remove_folder(&node.at("implicit")).await.unwrap();
    assert_eq!(node.names("/").await, ["marked/", "new/", "zero"]);

    // MinIO cannot hold these keys.
    if matches!(flavor, Flavor::Azurite | Flavor::Garage) {
        for key in ["a", "a-1", "a-2", "a.d/x", "a/x", "b/x", "/double"] {
            bucket.put(&format!("p/both/{key}"), b"data");
        }
        bucket.put("p/both/b", b"");
        assert_eq!(node.names("both").await, ["a", "a-1", "a-2", "a.d/", "b/"]);
    }
}

async fn check_renames(flavor: Flavor) {
    let node = Node::new(flavor);
    let bucket = &node.bucket;
    let large = content(6 * MIB);
    for (key, data) in [
        ("a", &b"a"[..]),
        ("b", b"bb"),
        ("d/large", &large),
        ("d/e/", b""),
        ("d/f/zero", b""),
    ] {
        bucket.put(&format!("p/{key}"), data);
    }
    assert_eq!(node.rename("a", "b", false).await, Err(StorageError::Exists));
    assert_eq!(node.rename("a", "d", true).await, Err(StorageError::IsFolder));
    assert_eq!(node.rename("d", "a", true).await, Err(StorageError::NotFolder));
    assert_eq!(node.rename("d/e", "d/f", true).await, Err(StorageError::NotEmpty));
    assert_eq!(node.rename("a", "missing/a", true).await, Err(StorageError::NotFound));
    assert!(matches!(
        node.rename("d", "d/x", true).await,
        Err(StorageError::Unsupported(_))
    ));
    assert_eq!(node.rename("a", "b", true).await, Ok(Some(2)));
    assert_eq!((bucket.get("p/a"), bucket.get("p/b").unwrap()), (None, b"a".to_vec()));

    // Neither a target that appears nor a source that is replaced during the rename is lost.
    // The cluster can only look before it writes, which does not hold back another tool.
    let is_lookup = |request: &RelayedRequest| request.method == "HEAD" && request.target.ends_with("/p/c");
    node.put_before(
        "p/c",
        if flavor == Flavor::coordinated() {
            is_lookup
        } else {
            is_copy
        },
    );
    assert_eq!(node.rename("b", "c", false).await, Err(StorageError::Exists));
    assert_eq!(bucket.get("p/c").unwrap(), b"meanwhile");
    let replacer = bucket.clone();
    let mut is_copied = false;
    node.relay.inject(move |request| {
        if std::mem::replace(&mut is_copied, is_copy(request) && request.target.contains("/p/c")) {
            replacer.put("p/b", b"newer");
        }
        None
    });
    node.rename("b", "c", true).await.unwrap();
    assert_eq!(
        [bucket.get("p/b").unwrap(), bucket.get("p/c").unwrap()],
        [&b"newer"[..], b"a"]
    );

    // A failed copy leaves everything as it was.
    let before = bucket.keys("p/");
    let is_last_copy = |request: &RelayedRequest| is_copy(request) && request.target.contains("large");
    node.relay
        .inject(move |request| is_last_copy(request).then_some(Fault::Status(403)));
    assert!(matches!(node.rename("d", "x", false).await, Err(StorageError::Io(_))));
    assert_eq!(bucket.keys("p/"), before);
    node.relay.heal();
    node.rename("d", "x", false).await.unwrap();
    assert_eq!(
        bucket.keys("p/"),
        ["p/b", "p/c", "p/x/", "p/x/e/", "p/x/f/zero", "p/x/large"]
    );
    assert!(bucket.get("p/x/large").unwrap() == large);

    // After a failed delete, the new folder is complete.
    node.relay
        .inject(|request| (request.method == "DELETE").then_some(Fault::Status(403)));
    assert!(node.rename("x", "y", false).await.is_err());
    assert_eq!(bucket.keys("p/y"), ["p/y/", "p/y/e/", "p/y/f/zero", "p/y/large"]);
    assert!(flavor == Flavor::Azurite || bucket.multipart_uploads().is_empty());
}

async fn check_downloads(flavor: Flavor) {
    const STEP: usize = 64 * 1024;
    let node = Node::new(flavor);
    let data = content(6 * MIB + 1);
    node.bucket.put("p/file", &data);
    let mut failures = 2;
    node.relay.inject(move |request| {
        (request.method == "GET" && failures > 0).then(|| {
            failures -= 1;
            Fault::SlowDown
        })
    });
    let file = node.download("file").await;
    let offsets: Vec<_> = (0..data.len() + STEP).step_by(STEP).collect();
    for batch in offsets.chunks(4) {
        let reads = batch.iter().rev().map(|offset| file.read_at(*offset as u64, STEP));
        for (chunk, offset) in try_join_all(reads).await.unwrap().iter().zip(batch.iter().rev()) {
            assert!(chunk.as_ref() == &data[data.len().min(*offset)..data.len().min(offset + STEP)]);
        }
    }
    let count = |observation| node.observed.lock().iter().filter(|seen| **seen == observation).count();
    assert_eq!((count(["get", "throttled"]), count(["get", "ok"])), (2, 6));
    assert!(node.budget.used() > 0);
    drop(file);
    assert_eq!(node.budget.used(), 0);

    // Without memory, only the requested range is read.
    node.budget.set_limit(0);
    let file = node.download("file").await;
    assert_eq!(file.read_at(7, 9).await.unwrap().as_ref(), &data[7..16]);
    assert_eq!(node.budget.used(), 0);
    node.bucket.put("p/file", &data[1..]);
    assert!(matches!(file.read_at(16, 9).await, Err(StorageError::Busy(_))));
}

async fn check_probe(flavor: Flavor) {
    let node = Node::new(flavor);
    let probe = node.backend.probe();
    probe.check().await.unwrap();
    let marker = probe.create_marker("test".to_owned()).await.unwrap();
    assert_eq!(probe.has_marker(marker).await, Ok(true));
    probe.remove_marker(marker).await.unwrap();
    assert_eq!(probe.has_marker(marker).await, Ok(false));

    let expected = if flavor == Flavor::coordinated() {
        Coordination::Cluster
    } else {
        Coordination::Store
    };
    assert_eq!(probe.object_store().unwrap().coordination, Some(expected));
    for (header, ignores_expiry) in [("if-match", false), ("if-none-match", false), ("if-match", true)] {
        let node = Node::new(flavor);
        node.relay.inject(move |request| {
            let is_ignored =
                request.header(header).is_some() || ignores_expiry && request.target.contains("X-Amz-Expires");
            is_ignored.then_some(Fault::Status(204))
        });
        let probe = node.backend.probe();
        let created = probe.create_marker("test".to_owned()).await;
        if ignores_expiry || flavor == Flavor::Azurite {
            assert!(
                matches!(created, Err(ProbeError::Unwritable(reason)) if reason.detail.contains("conditional writes"))
            );
        } else {
            created.unwrap();
            assert_eq!(probe.object_store().unwrap().coordination, Some(Coordination::Cluster));
        }
    }
    assert!(node.bucket.keys("").is_empty());

    let (bucket, key) = match flavor {
        Flavor::Azurite => ("container", "access_key"),
        _ => ("bucket", "secret_access_key"),
    };
    let server = node.relay.address();
    if matches!(flavor, Flavor::Minio) {
        let endpoint = format!("http://{server}/{}", node.bucket.name);
        let misplaced = Node::with(flavor, json!({ "endpoint": endpoint }));
        node.relay.heal();
        let error = misplaced.backend.probe().check().await.unwrap_err();
        assert!(error.to_string().contains("without the bucket"), "{error}");
    }
    for (overrides, expected) in [
        (json!({ "endpoint": "http://127.0.0.1:1" }), "http://127.0.0.1:1: "),
        (json!({ bucket: "missing" }), "does not exist"),
        (json!({ key: "d3Jvbmc=" }), "denies access"),
        (json!({ "endpoint": "http://169.254.169.254" }), "never allowed"),
    ] {
        let error = Node::with(flavor, overrides).backend.probe().check().await.unwrap_err();
        assert!(
            error.to_string().contains(expected) && !error.to_string().contains("d3Jvbmc"),
            "{error}"
        );
    }
}

async fn check_file_system(flavor: Flavor) {
    tokio::join!(
        check_tree(flavor),
        check_renames(flavor),
        check_downloads(flavor),
        check_probe(flavor)
    );
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn s3_behaves_like_a_file_system() {
    check_file_system(Flavor::Minio).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn coordinated_store_behaves_like_a_file_system() {
    check_file_system(Flavor::coordinated()).await;
}

#[tokio::test]
#[ignore = "full: needs Azurite"]
async fn azure_behaves_like_a_file_system_full_tier() {
    check_file_system(Flavor::Azurite).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn s3_requests_encryption_for_every_new_object() {
    let node = Node::with(
        Flavor::Minio,
        json!({ "server_side_encryption": "kms", "kms_key_id": "key-1" }),
    );
    node.bucket.put("p/a", b"a");
    node.backend
        .client()
        .await
        .unwrap()
        .coordination
        .set(Coordination::Store)
        .unwrap();
    // MinIO has no key management service here, and refuses each of them.
    assert!(node.backend.create_folder(&node.at("d"), None).await.is_err());
    assert!(node.rename("a", "b", true).await.is_err() && node.rename("a", "b", false).await.is_err());
    let mut requests = node.relay.take_requests();
    requests.retain(|request| matches!(&*request.method, "PUT" | "POST"));
    assert!(requests.len() >= 3);
    for request in requests {
        assert_eq!(request.header("x-amz-server-side-encryption"), Some("aws:kms"));
        assert_eq!(
            request.header("x-amz-server-side-encryption-aws-kms-key-id"),
            Some("key-1")
        );
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn download_gets_a_file_that_has_replaced_a_small_one_after_its_stat() {
    let node = Node::new(Flavor::Minio);
    let mut request = node.at("a");
    request.caller.client = Some(ClientId(1, 1));
    for size in [0, 5, 256 * 1024, 3_000_000] {
        node.bucket.put("p/a", b"old");
        node.backend.stat(&request, true).await.unwrap();
        let content = Vec::from_iter((0..size).map(|index: usize| (index % 251) as u8));
        node.bucket.put("p/a", &content);
        let file = node.backend.open_for_reading(&request).await.unwrap();
        assert_eq!(file.attributes().await.unwrap().size, size as u64);
        for (index, piece) in content.chunks(100_000).enumerate() {
            let read = file.read_at(index as u64 * 100_000, piece.len()).await.unwrap();
            assert!(read.as_ref() == piece, "{size}");
        }
    }
}
