//! The `migration` job, which brings every file of an encrypted storage to the newest key.
//!
//! The header of a file tells whether it is done, so a new run needs no cursor and repeats only the reading of headers.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_events::Event;
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::tables::migrations::{
    Migration, MigrationMode, MigrationOp, MigrationPhase, MigrationProgress,
};
use argosy_model::catalog::tables::shares::{FileVersion, ShareOp, ShareTarget};
use argosy_model::catalog::{
    Kind, Object, ObjectKey, OperationalOp, Storage, StorageKey, StorageKeyState, Transaction, View, folders,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_storage::names::is_nfs_deleted;
use argosy_vfs::{Attributes, Endpoint, FileType, Vfs, VfsError};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Interval at which the progress is recorded, and at which conditions are checked.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a migration waits for earlier uploads before it refuses them.
const UPLOAD_GRACE: Duration = Duration::from_secs(3600);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_FILES: usize = 4;
const BATCH_ENTRIES: usize = 256;
/// Number of unreadable files that the progress names. Each one has an event.
const MAX_NAMED_FILES: usize = 20;

/// The job that runs the migration of a storage.
#[derive(Clone)]
pub struct MigrationJob {
    /// This node.
    pub node: NodeHandle,
    /// The storages.
    pub vfs: Vfs,
}

impl Job for MigrationJob {
    fn kind(&self) -> &'static str {
        Migration::JOB_KIND
    }

    fn instances(&self, view: &View) -> Vec<Name> {
        let migrations = &view.operational.migrations;
        migrations
            .keys()
            .filter(|name| migrations.running(name).is_some())
            .cloned()
            .collect()
    }

    fn objects(&self, name: &Name, _: &View) -> Vec<ObjectKey> {
        vec![ObjectKey::new(Kind::Storage, name)]
    }

    fn run(&self, name: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let job = self.clone();
        Box::pin(async move {
            loop {
                if let Some(run) = Run::new(&job, &name, &lease) {
                    tokio::select! { result = run.migrate() => result?, result = run.report_while_current() => result? }
                }
                sleep(REPORT_INTERVAL).await;
            }
        })
    }
}

/// A migration, for as long as its storage and its key stay the same.
struct Run<'a> {
    node: &'a NodeHandle,
    lease: &'a Lease,
    storage: Arc<Object<Storage>>,
    files: Endpoint,
    migration: Migration,
    /// The keys that files may keep: the newest of this storage, and of those with the same files.
    current_keys: BTreeSet<Name>,
    progress: Mutex<MigrationProgress>,
    /// Whether the current pass has found a file to rewrite.
    has_work: AtomicBool,
    /// The first failure of the current pass that another attempt may not have.
    failure: Mutex<Option<String>>,
    /// The old and the new version of rewritten files, whose share links have yet to follow.
    replaced: Mutex<HashMap<VirtualPath, [FileVersion; 2]>>,
}

fn current_keys(view: &View, storage: &Name) -> BTreeSet<Name> {
    let same_files = view
        .storages
        .keys()
        .filter(|other| *other == storage || folders::storages_overlap(view, storage, other));
    same_files
        .filter_map(|name| Some(view.newest_key(name)?.name.clone()))
        .collect()
}

fn version(file: &Attributes) -> FileVersion {
    FileVersion {
        tag: file.version_tag,
        size: file.size,
        modified: file.modified,
    }
}

impl<'a> Run<'a> {
    fn new(job: &'a MigrationJob, name: &Name, lease: &'a Lease) -> Option<Self> {
        let view = job.node.view();
        let (storage, migration) = (view.storages.get(name)?, view.operational.migrations.running(name)?);
        view.newest_key(name)?;
        Some(Self {
            node: &job.node,
            lease,
            files: job.vfs.endpoint(Migration::JOB_KIND, storage),
            storage: storage.clone(),
            current_keys: current_keys(&view, name),
            progress: Mutex::new(migration.progress.clone()),
            migration: migration.clone(),
            has_work: AtomicBool::new(false),
            failure: Mutex::default(),
            replaced: Mutex::default(),
        })
    }

    /// Returns whether the storage, its key and its migration are unchanged.
    fn is_current(&self, view: &View) -> bool {
        let name = &self.storage.name;
        view.storages.get(name) == Some(&self.storage)
            && current_keys(view, name) == self.current_keys
            && view
                .operational
                .migrations
                .get(name)
                .is_some_and(|migration| migration.revision == self.migration.revision)
    }

    async fn report_while_current(&self) -> Result<(), JobError> {
        while self.is_current(&self.node.view()) {
            self.report().await?;
            sleep(REPORT_INTERVAL).await;
        }
        Ok(())
    }

    /// Records the progress, and points share links to the files that have been rewritten.
    async fn report(&self) -> Result<(), JobError> {
        let (view, replaced, storage) = (
            self.node.view(),
            std::mem::take(&mut *self.replaced.lock()),
            self.storage.name.clone(),
        );
        let mut changes = Vec::from_iter(view.operational.shares.all().values().filter_map(|share| {
            let ShareTarget::Download(shared) = &share.target else {
                return None;
            };
            let [_, new] = replaced
                .get(&share.location.path)
                .filter(|[old, _]| (old.tag, old.size) == (shared.tag, shared.size))?;
            (share.location.storage == storage).then(|| OperationalOp::Share(ShareOp::Follow(share.id.clone(), *new)))
        }));
        let progress = self.progress.lock().clone();
        if view
            .operational
            .migrations
            .running(&storage)
            .is_some_and(|known| known.progress != progress)
        {
            changes.push(OperationalOp::Migration {
                storage,
                change: MigrationOp::Report(self.migration.revision, progress),
            });
        }
        for batch in changes.chunks(MAX_OPERATIONAL_OPS - 1) {
            self.lease
                .commit(Transaction {
                    operational: batch.to_vec(),
                    ..Transaction::default()
                })
                .await?;
        }
        Ok(())
    }

    async fn enter(&self, phase: MigrationPhase) -> Result<(), JobError> {
        {
            let mut progress = self.progress.lock();
            progress.phase = progress.phase.max(phase);
        }
        self.report().await
    }

    async fn migrate(&self) -> Result<(), JobError> {
        if self.migration.mode == MigrationMode::Check {
            self.pass().await?;
        } else {
            self.rewrite_all().await?;
        }
        let progress = self.progress.lock().clone();
        // The job is stopped as soon as its end is committed.
        self.node.journal.record(Event::StorageMigrated {
            storage: self.storage.name.clone(),
            rewritten_files: progress.rewritten_files,
            unreadable_files: progress.unreadable_files,
        });
        self.enter(MigrationPhase::Finished).await
    }

    async fn rewrite_all(&self) -> Result<(), JobError> {
        if self.storage.spec.read_only || self.storage.spec.remote().is_some() {
            return Err("the storage is read-only or remote, so its files cannot be rewritten".into());
        }
        self.await_nodes().await;
        let root = VirtualPath::root();
        let earlier = BTreeSet::from_iter(self.files.temporaries(&root, "").await?);
        self.pass().await?;
        self.enter(MigrationPhase::Waiting).await?;
        let deadline = Instant::now() + UPLOAD_GRACE;
        while Instant::now() < deadline
            && (self.await_nodes().await
                || self
                    .files
                    .temporaries(&root, "")
                    .await?
                    .iter()
                    .any(|name| earlier.contains(name)))
        {
            sleep(REPORT_INTERVAL).await;
        }
        self.mark_older_keys(StorageKeyState::InUse, StorageKeyState::Retiring)
            .await?;
        self.enter(MigrationPhase::Verifying).await?;
        self.await_nodes().await;
        while self.pass().await? {
            sleep(REPORT_INTERVAL).await;
        }
        if self.migration.mode == MigrationMode::Encrypt {
            let age = Duration::from_millis(self.node.clock.now().0.abs_diff(self.migration.started_at.0));
            self.files.caller().remove_interrupted_uploads(age).await?;
        }
        let progress = self.progress.lock().clone();
        // A storage without files may not be mounted.
        if progress.unreadable_files == 0 && progress.examined_files > 0 {
            self.mark_older_keys(StorageKeyState::Retiring, StorageKeyState::Unused)
                .await?;
        }
        Ok(())
    }

    /// Waits until the reachable nodes have caught up with this one. Returns whether one has an outdated upload.
    async fn await_nodes(&self) -> bool {
        let revision = self.node.view().revision;
        loop {
            let reports = Vec::from_iter(
                self.node
                    .member_reports(PEER_TIMEOUT)
                    .await
                    .into_iter()
                    .flat_map(|response| response.result),
            );
            if reports.iter().all(|report| report.revision >= revision) {
                return reports
                    .iter()
                    .any(|report| report.outdated_uploads.contains(&self.storage.name));
            }
            sleep(REPORT_INTERVAL / 10).await;
        }
    }

    /// Changes the state of the older keys. One from another location may still be needed there.
    async fn mark_older_keys(&self, from: StorageKeyState, state: StorageKeyState) -> Result<(), JobError> {
        let (view, location) = (self.node.view(), self.storage.spec.location().to_string());
        let older = view
            .keys_of(&self.storage.name)
            .into_iter()
            .skip_while(|key| !self.current_keys.contains(&key.name))
            .skip(1);
        for key in Vec::from_iter(older.filter(|key| key.spec.state == from && key.spec.location == location)) {
            self.lease
                .commit(Transaction::update(
                    key.name.clone(),
                    key.revision,
                    StorageKey {
                        state,
                        ..key.spec.clone()
                    }
                    .into(),
                ))
                .await?;
        }
        Ok(())
    }

    /// Visits every file. Returns whether one had to be rewritten.
    async fn pass(&self) -> Result<bool, JobError> {
        {
            let mut progress = self.progress.lock();
            (progress.examined_files, progress.unreadable_files, progress.unreadable) = Default::default();
        }
        let mut folders = vec![VirtualPath::root()];
        while let Some(folder) = folders.pop() {
            match self.visit_folder(&folder, &mut folders).await {
                Err(error) if folder.is_root() => return Err(error.into()),
                Err(VfsError::StorageDenied) if folder.as_bytes() == b"/lost+found" => {}
                result => self.note(&folder, result),
            }
        }
        let failure = self.failure.lock().take();
        failure.map_or(Ok(self.has_work.swap(false, Ordering::Relaxed)), |failure| {
            Err(failure.into())
        })
    }

    async fn visit_folder(&self, folder: &VirtualPath, folders: &mut Vec<VirtualPath>) -> Result<(), VfsError> {
        let mut listing = self.files.caller().list_stored(folder).await?;
        while let entries = listing.next(BATCH_ENTRIES).await?
            && !entries.is_empty()
        {
            let mut files = Vec::new();
            for entry in entries.iter().filter(|entry| {
                !entry.attributes.partial && !entry.attributes.is_reservation() && !is_nfs_deleted(&entry.name)
            }) {
                match (folder.join(&entry.name), entry.attributes.file_type) {
                    (Ok(path), FileType::Folder) => folders.push(path),
                    (Ok(path), FileType::File) => files.push(path),
                    (Ok(_), _) => {}
                    (Err(error), _) => self.note(folder, Err(VfsError::InvalidName(error.to_string()))),
                }
            }
            stream::iter(files)
                .for_each_concurrent(CONCURRENT_FILES, |path| async move {
                    self.note(&path, self.visit_file(&path).await)
                })
                .await;
        }
        Ok(())
    }

    async fn visit_file(&self, path: &VirtualPath) -> Result<(), VfsError> {
        self.progress.lock().examined_files += 1;
        let file = self.files.caller().examine(path).await?;
        let (mut old, mut new) = (file.predecessor.clone(), file.attributes.clone());
        if self.migration.mode != MigrationMode::Check
            && file
                .key
                .is_none_or(|key| !self.current_keys.contains(key.to_string().as_str()))
        {
            let rewritten = self
                .files
                .caller()
                .encryption()
                .ok_or(VfsError::NotFound)?
                .rewrite(&file)
                .await;
            self.has_work
                .fetch_or(!matches!(rewritten, Err(VfsError::Undecryptable(_))), Ordering::Relaxed);
            // A file that clients can read must not be left behind.
            let rewritten = rewritten.map_err(|error| {
                if error == VfsError::StorageDenied {
                    VfsError::Io(error.to_string())
                } else {
                    error
                }
            });
            old = Some(std::mem::replace(&mut new, rewritten?));
            let mut progress = self.progress.lock();
            progress.rewritten_files += 1;
            progress.rewritten_bytes += new.size;
        }
        self.replaced
            .lock()
            .extend(old.map(|old| (path.clone(), [version(&old), version(&new)])));
        Ok(())
    }

    fn note(&self, path: &VirtualPath, result: Result<(), VfsError>) {
        match result {
            // A client has changed it in the meantime.
            Ok(())
            | Err(
                VfsError::NotFound | VfsError::Exists | VfsError::IsFolder | VfsError::NotFolder | VfsError::OutOfMount,
            ) => {}
            Err(error @ (VfsError::Undecryptable(_) | VfsError::StorageDenied | VfsError::InvalidName(_))) => {
                let mut progress = self.progress.lock();
                progress.unreadable_files += 1;
                progress.unreadable.push(format!(
                    "{}: {error}",
                    argosy_util::text::excerpt(&path.to_string(), 300)
                ));
                progress.unreadable.truncate(MAX_NAMED_FILES);
            }
            Err(error) => {
                self.failure.lock().get_or_insert(format!("{path}: {error}"));
            }
        }
    }
}
