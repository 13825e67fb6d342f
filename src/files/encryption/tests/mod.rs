//! Tests of keys, markers and migrations, on real folders and a real catalog.

mod keys;
mod migrations;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use argosy_catalog::Catalog;
use argosy_cluster::NodeId;
use argosy_model::catalog::tables::migrations::{Migration, MigrationMode, MigrationOp, MigrationProgress};
use argosy_model::catalog::{
    JobId, Kind, ObjectKey, OperationalOp, Secret, Storage, StorageKey, StorageKeyState, Transaction,
};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_node::enforcement::{self, EnforcementReport};
use argosy_node::jobs::{Job, JobError};
use argosy_node::peers::PeerRouter;
use argosy_node::testing::{FakeCluster, lease};
use argosy_storage::object::Unseal;
use argosy_storage::posix::Faults;
use argosy_vfs::{SystemCaller, Vfs, VfsError, VfsHooks};
use bytes::Bytes;

use crate::markers::write_next_markers;
use crate::{Keyring, MigrationJob, warnings};

const CONTENT: &[u8] = b"card-4111111111111111";
const TIMEOUT: Duration = Duration::from_secs(60);

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn path(text: &str) -> VirtualPath {
    VirtualPath::parse(text.as_bytes()).unwrap()
}

fn new_keyring(node: &NodeHandle) -> Arc<Keyring> {
    let unsealing = node.clone();
    let unseal: Unseal = Arc::new(move |context: Vec<u8>, secret: Secret| {
        let node = unsealing.clone();
        Box::pin(async move { node.unseal(&context, &secret.sealed).await.ok() })
    });
    Keyring::new(node.clone(), unseal)
}

/// The leader of two nodes. The methods without the name of a storage concern the storage `files`.
struct Fixture {
    cluster: Arc<FakeCluster>,
    node: NodeHandle,
    keyring: Arc<Keyring>,
    vfs: Vfs,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        Faults::skip_fsync();
        let cluster = FakeCluster::new(Catalog::default());
        let node = cluster.handle(Clock::system());
        let keyring = new_keyring(&node);
        let hooks = VfsHooks {
            keys: Some(keyring.clone()),
            ..VfsHooks::default()
        };
        let vfs = Vfs::new(node.views(), node.clock.clone(), node.journal.clone(), 1, hooks);
        let fixture = Self {
            cluster,
            node,
            keyring,
            vfs,
            folder: tempfile::tempdir().unwrap(),
        };
        fixture.start_member(1);
        fixture.start_member(2);
        fixture
    }

    /// Returns a fixture whose encrypted storage has `/file` in the folder `root`, and the key of that file.
    async fn with_file() -> (Self, Name) {
        let fixture = Self::new();
        fixture.put_storage("files", "root", true).await;
        fixture.settle().await;
        let content = futures_util::stream::iter([Ok::<_, VfsError>(Bytes::from_static(CONTENT))]);
        fixture
            .caller("files")
            .create_file(&path("/file"), content)
            .await
            .unwrap();
        let key = fixture.newest_key();
        (fixture, key)
    }

    /// Makes a member answer. Its undelivered files are in the folder `node-ID`.
    fn start_member(&self, id: u64) {
        let report = || EnforcementReport {
            revision: u64::MAX,
            ..EnforcementReport::default()
        };
        let mut router = PeerRouter::default();
        enforcement::add_route(&mut router, Arc::new(report));
        crate::add_route(&mut router, self.on_disk(&format!("node-{id}")));
        self.cluster.peers.lock().insert(NodeId(id), Arc::new(router));
    }

    fn on_disk(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    fn write_on_disk(&self, path: &str, content: &[u8]) {
        let path = self.on_disk(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    async fn commit(&self, transaction: Transaction) {
        self.node.propose(transaction).commit(TIMEOUT).await.unwrap();
    }

    async fn put_storage(&self, storage: &str, root: &str, is_encrypted: bool) {
        let root = self.on_disk(root);
        fs::create_dir_all(&root).unwrap();
        let mut spec = Storage::in_folder(root);
        spec.encryption.enabled = is_encrypted;
        let transaction = Transaction {
            puts: vec![(name(storage), spec.into())],
            ..Transaction::default()
        };
        self.commit(transaction).await;
    }

    async fn delete_storage(&self) {
        let transaction = Transaction {
            deletes: vec![ObjectKey::new(Kind::Storage, &name("files"))],
            ..Transaction::default()
        };
        self.commit(transaction).await;
    }

    /// Runs the background work until it changes nothing more.
    async fn settle(&self) {
        loop {
            let view = self.node.view();
            self.keyring.follow(&view, false).await;
            write_next_markers(&self.node, &self.vfs, |_| true).await;
            if self.node.view().revision == view.revision {
                return;
            }
        }
    }

    async fn rotate(&self) {
        let view = self.node.view();
        let transaction = self.keyring.generate(view.storages.get("files").unwrap()).await;
        self.commit(transaction.unwrap()).await;
        self.settle().await;
    }

    fn newest_key(&self) -> Name {
        self.node.view().newest_key(&name("files")).unwrap().name.clone()
    }

    fn key(&self, key: &Name) -> StorageKey {
        self.node.view().storage_keys.get(key).unwrap().spec.clone()
    }

    fn caller(&self, storage: &str) -> SystemCaller {
        self.vfs
            .for_job("test", self.node.view().storages.get(storage).unwrap())
    }

    async fn read(&self, storage: &str, file: &str) -> Result<Bytes, VfsError> {
        let file = self.caller(storage).open(&path(file)).await?;
        file.read_at(0, 1000).await.map(Bytes::from)
    }

    fn warnings(&self) -> Vec<String> {
        let findings = warnings(&self.node.view());
        findings.into_iter().map(|finding| finding.message).collect()
    }

    /// Starts a migration, and runs its job until it finishes or fails.
    async fn migrate(&self, mode: MigrationMode) -> Result<MigrationProgress, JobError> {
        let storage = name("files");
        let start = OperationalOp::Migration {
            storage: storage.clone(),
            change: MigrationOp::Start(mode),
        };
        self.node.commit_operations(vec![start], TIMEOUT).await?;
        let job = MigrationJob {
            node: self.node.clone(),
            vfs: self.vfs.clone(),
        };
        let lease = lease(&self.node, JobId::new(Migration::JOB_KIND, &storage)).await;
        let mut revisions = self.node.revisions();
        let finished = async {
            while self.node.view().operational.migrations.running(&storage).is_some() {
                revisions.changed().await.unwrap();
            }
        };
        tokio::select! {
            result = job.run(storage.clone(), lease) => result?,
            result = tokio::time::timeout(TIMEOUT, finished) => result?,
        }
        let view = self.node.view();
        Ok(view.operational.migrations.get(&storage).unwrap().progress.clone())
    }

    async fn rekey(&self) -> MigrationProgress {
        self.migrate(MigrationMode::Rekey).await.unwrap()
    }
}
