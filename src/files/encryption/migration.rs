//! The `migration` job, which brings every file of an encrypted storage to the newest key.
//!
//! The header of a file tells whether it is done, so a new run needs no cursor and repeats only the reading of headers.
//!
//! Finding no file with an older key proves nothing by itself. The key becomes unused only if the storage had its key
//! markers throughout, every folder and file could be read, and every member has stopped using the key and holds no copy
//! with it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_events::Event;
use argosy_model::catalog::tables::migrations::{
    Migration, MigrationMode, MigrationOp, MigrationPhase, MigrationProgress,
};
use argosy_model::catalog::{
    Kind, Object, ObjectKey, OperationalOp, Precondition, Storage, StorageKey, StorageKeyState, Transaction, View,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_node::jobs::{Job, JobError, Lease};
use argosy_storage::names::{KEYS_FOLDER, is_nfs_deleted};
use argosy_storage::{Folder, MAX_LISTED_TEMPORARIES};
use argosy_util::error::{Explain, Message};
use argosy_util::text::excerpt;
use argosy_vfs::{Attributes, Endpoint, FileType, Vfs, VfsError};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::markers::marked_key;
use crate::node_copies;
use crate::wrapping::key_id;

/// Interval at which the progress is recorded, and at which conditions are checked.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a migration waits for earlier uploads before it refuses them.
const UPLOAD_GRACE: Duration = Duration::from_secs(3600);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a migration waits for the marker of the newest key.
const MARKER_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of times that the members are asked for the keys of their copies.
const MAX_COPY_QUERIES: usize = 3;
const CONCURRENT_FILES: usize = 4;
const BATCH_ENTRIES: usize = 256;
/// Number of unreadable files, and of unsearched places, that the progress names. Each file has an event.
const MAX_NAMED_FILES: usize = 20;
const MAX_PATH_CHARS: usize = 300;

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

/// The storage is not the one on which its keys were used.
#[derive(Debug, thiserror::Error)]
#[error(
    "the root of the storage lacks the file {KEYS_FOLDER}/{0}; mount its file system, or if it has all of its files, \
     create that folder and empty file as the node's user"
)]
struct MissingMarker(Name);

/// A migration, for as long as its storage and its key stay the same.
struct Run<'a> {
    node: &'a NodeHandle,
    lease: &'a Lease,
    storage: Arc<Object<Storage>>,
    files: Endpoint,
    migration: Migration,
    /// The key that files may keep.
    key: Arc<Object<StorageKey>>,
    progress: Mutex<MigrationProgress>,
    /// Whether the current pass has found a file to rewrite.
    has_work: AtomicBool,
    /// The first failure of the current pass that another attempt may not have.
    failure: Mutex<Option<String>>,
    /// The older keys that files were found to use since the last report.
    found_keys: Mutex<BTreeSet<String>>,
}

/// What the members have reported.
#[derive(Default)]
struct Members {
    /// Those that did not answer, and may still write files with an older key.
    silent: Vec<String>,
    /// Those with an open upload that is older than the newest key.
    uploading: Vec<String>,
}

impl<'a> Run<'a> {
    fn new(job: &'a MigrationJob, name: &Name, lease: &'a Lease) -> Option<Self> {
        let view = job.node.view();
        let storage = view.storages.get(name)?;
        let migration = view.operational.migrations.running(name)?;
        if !view.keys_to_assign(storage).is_empty() || view.is_partner_disabled(storage.spec.partner.as_ref()) {
            return None;
        }
        let progress = MigrationProgress {
            unsearched: Vec::new(),
            ..migration.progress.clone()
        };
        Some(Self {
            node: &job.node,
            lease,
            files: job.vfs.endpoint(Migration::JOB_KIND, storage),
            storage: storage.clone(),
            key: view.newest_key(name)?.clone(),
            progress: Mutex::new(progress),
            migration: migration.clone(),
            has_work: AtomicBool::new(false),
            failure: Mutex::default(),
            found_keys: Mutex::default(),
        })
    }

    /// Returns whether the storage, its key and its migration are unchanged.
    fn is_current(&self, view: &View) -> bool {
        let name = &self.storage.name;
        view.storages.get(name) == Some(&self.storage)
            && view.newest_key(name).is_some_and(|key| key.name == self.key.name)
            && view
                .operational
                .migrations
                .get(name)
                .is_some_and(|migration| migration.revision == self.migration.revision)
    }

    async fn report_while_current(&self) -> Result<(), JobError> {
        let is_disabled = || self.node.view().is_partner_disabled(self.storage.spec.partner.as_ref());
        while self.is_current(&self.node.view()) && !is_disabled() {
            self.report().await?;
            sleep(REPORT_INTERVAL).await;
        }
        Ok(())
    }

    /// Records the progress, and that a key is in use after all if a file with it has come back, as from a snapshot.
    async fn report(&self) -> Result<(), JobError> {
        let view = self.node.view();
        let found_keys = self.found_keys.lock().clone();
        for key in found_keys
            .iter()
            .filter_map(|name| view.storage_keys.get(name.as_str()))
        {
            self.update_key(key, |spec| spec.add_place(&self.key.spec.location))
                .await?;
        }
        self.found_keys.lock().retain(|name| !found_keys.contains(name));
        let storage = self.storage.name.clone();
        let progress = self.progress.lock().clone();
        let known = view.operational.migrations.running(&storage);
        if known.is_some_and(|known| known.progress != progress) {
            let change = MigrationOp::Report(self.migration.revision, progress);
            let transaction = Transaction {
                operational: vec![OperationalOp::Migration { storage, change }],
                ..Transaction::default()
            };
            self.lease.commit(transaction).await?;
        }
        Ok(())
    }

    /// Changes a key, provided that neither it nor the storage has been changed since.
    async fn update_key(&self, key: &Object<StorageKey>, change: impl FnOnce(&mut StorageKey)) -> Result<(), JobError> {
        let mut spec = key.spec.clone();
        change(&mut spec);
        if spec == key.spec {
            return Ok(());
        }
        let mut transaction = Transaction::update(key.name.clone(), key.revision, spec.into());
        transaction.expected.push((
            ObjectKey::new(Kind::Storage, &self.storage.name),
            Precondition::Revision(self.storage.revision),
        ));
        self.lease.commit(transaction).await?;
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
        let result = match self.migration.mode {
            MigrationMode::Check => self.pass().await.map(drop),
            MigrationMode::Rekey | MigrationMode::Encrypt => self.rewrite_all().await,
        };
        match result {
            // A migration that encrypts must not end, or the plain files would be refused when they are back.
            Err(error) if error.is::<MissingMarker>() && self.migration.mode == MigrationMode::Rekey => {
                self.note_unsearched(error.to_string());
            }
            result => result?,
        }
        let progress = self.progress.lock().clone();
        // The job is stopped as soon as its end is committed.
        self.node.journal.record(Event::StorageMigrated {
            storage: self.storage.name.clone(),
            rewritten_files: progress.rewritten_files,
            unreadable_files: progress.unreadable_files,
            unsearched: progress.unsearched,
        });
        self.enter(MigrationPhase::Finished).await
    }

    async fn rewrite_all(&self) -> Result<(), JobError> {
        if self.storage.spec.read_only || self.storage.spec.is_remote() {
            return Err("the storage is read-only or remote, so its files cannot be rewritten".into());
        }

        self.await_markers().await?;
        self.await_members().await;

        let earlier = self.temporaries().await?;
        self.pass().await?;

        self.enter(MigrationPhase::Waiting).await?;
        let deadline = Instant::now() + UPLOAD_GRACE;
        self.await_uploads(earlier, deadline).await?;

        for key in self.older_keys(StorageKeyState::InUse) {
            self.update_key(&key, |spec| spec.state = StorageKeyState::Retiring)
                .await?;
        }

        let mut obstacles = Vec::new();
        if !self.older_keys(StorageKeyState::Retiring).is_empty() {
            // Once a member knows that a key is retiring, it finishes no further file with it.
            let members = self.await_members().await;
            obstacles.extend(members.silent.iter().map(|name| format!("node {name} did not answer")));
            obstacles.extend(self.await_uploads(self.temporaries().await?, deadline).await?);
        }

        self.enter(MigrationPhase::Verifying).await?;
        self.await_members().await;
        while self.pass().await? {
            sleep(REPORT_INTERVAL).await;
        }

        if self.migration.mode == MigrationMode::Encrypt {
            let age = Duration::from_millis(self.node.clock.now().0.abs_diff(self.migration.started_at.0));
            self.files.caller().remove_interrupted_uploads(age).await?;
        }

        obstacles.into_iter().for_each(|reason| self.note_unsearched(reason));
        self.release_older_keys().await
    }

    /// Fails unless the storage has the newest key marker that has been written to it. A check only takes note.
    async fn confirm_storage(&self) -> Result<(), JobError> {
        let Some(key) = marked_key(&self.node.view(), &self.storage).cloned() else {
            return Ok(());
        };
        if self.files.caller().has_key_marker(key_id(&key)?).await? {
            return Ok(());
        }
        let error = MissingMarker(key.name.clone());
        if self.migration.mode != MigrationMode::Check {
            return Err(error.into());
        }
        self.note_unsearched(error.to_string());
        Ok(())
    }

    /// Waits until every key has its marker. A copy of the storage from before the last rotation lacks one.
    async fn await_markers(&self) -> Result<(), JobError> {
        let deadline = Instant::now() + MARKER_TIMEOUT;
        loop {
            let is_marked = self
                .node
                .view()
                .keys_of(&self.storage.name)
                .iter()
                .all(|key| key.spec.is_marked());
            self.confirm_storage().await?;
            if is_marked {
                return Ok(());
            } else if Instant::now() >= deadline {
                return Err(format!("no node has written to /{KEYS_FOLDER} yet; see `argosy status`").into());
            }
            sleep(REPORT_INTERVAL / 10).await;
        }
    }

    /// Waits until the reachable members have caught up with this one.
    async fn await_members(&self) -> Members {
        let revision = self.node.view().revision;
        loop {
            let mut members = Members::default();
            let mut is_behind = false;
            for response in self.node.member_reports(PEER_TIMEOUT).await {
                let Ok(report) = response.result else {
                    members.silent.push(response.member.name);
                    continue;
                };
                is_behind |= report.revision < revision;
                if report.outdated_uploads.contains(&self.storage.name) {
                    members.uploading.push(response.member.name);
                }
            }
            if !is_behind {
                return members;
            }
            sleep(REPORT_INTERVAL / 10).await;
        }
    }

    /// Returns the names of the files that transfers have yet to publish.
    async fn temporaries(&self) -> Result<BTreeSet<String>, JobError> {
        self.confirm_storage().await?;
        let names = self.files.temporaries(&VirtualPath::root(), "").await?;
        self.confirm_storage().await?;
        Ok(BTreeSet::from_iter(names))
    }

    /// Waits for the uploads with an older key, and for the `earlier` files of transfers. Returns what remains at the
    /// `deadline`.
    async fn await_uploads(&self, earlier: BTreeSet<String>, deadline: Instant) -> Result<Option<String>, JobError> {
        if earlier.len() >= MAX_LISTED_TEMPORARIES {
            return Ok(Some(
                "transfers have too many unpublished files on the storage".to_owned(),
            ));
        }
        loop {
            let obstacle = if let Some(name) = self.await_members().await.uploading.first() {
                format!("an earlier upload is still open on node {name}")
            } else if !earlier.is_empty() && !self.temporaries().await?.is_disjoint(&earlier) {
                "a transfer has yet to publish a file that it wrote earlier".to_owned()
            } else {
                return Ok(None);
            };
            if Instant::now() >= deadline {
                return Ok(Some(obstacle));
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Returns the keys in `state` that files may not keep, and that may be in use on the storage.
    fn older_keys(&self, state: StorageKeyState) -> Vec<Arc<Object<StorageKey>>> {
        let view = self.node.view();
        // Otherwise there may be a newer key, or one that has joined after the search began.
        if !self.is_current(&view) {
            return Vec::new();
        }
        let keys = view.keys_of(&self.storage.name).into_iter().filter(|key| {
            key.name != self.key.name && key.spec.state == state && key.spec.used_in.contains(&self.key.spec.location)
        });
        keys.cloned().collect()
    }

    /// Returns the keys that the copies on the disks of the members use.
    async fn keys_on_members(&self) -> BTreeSet<String> {
        let mut keys = BTreeSet::new();
        let mut failures = Vec::new();
        for _ in 0..MAX_COPY_QUERIES {
            failures.clear();
            for response in self.node.call_all(node_copies::ROUTE, &(), PEER_TIMEOUT).await {
                match response.result {
                    Ok(used) => keys.extend(used),
                    Err(error) => failures.push(format!("failed to search node {}: {error}", response.member.name)),
                }
            }
            if failures.is_empty() {
                break;
            }
        }
        failures.into_iter().for_each(|reason| self.note_unsearched(reason));
        keys
    }

    /// Records that the older keys are not in use on the storage, if the search has proved that.
    async fn release_older_keys(&self) -> Result<(), JobError> {
        self.report().await?;

        let keys = self.older_keys(StorageKeyState::Retiring);
        if keys.is_empty() {
            return Ok(());
        }

        let on_members = self.keys_on_members().await;
        let progress = self.progress.lock().clone();
        if progress.unreadable_files > 0 || !progress.unsearched.is_empty() {
            return Ok(());
        }

        for key in keys {
            if on_members.contains(key.name.as_str()) {
                self.note_unsearched(format!(
                    "a file in `transfer-undelivered` on a node uses key {}",
                    key.name
                ));
            } else if self.files.caller().has_key_marker(key_id(&key)?).await? {
                self.update_key(&key, StorageKey::release_location).await?;
            } else {
                self.note_unsearched(MissingMarker(key.name.clone()).to_string());
            }
        }

        Ok(())
    }

    /// Visits every file. Returns whether one had to be rewritten.
    async fn pass(&self) -> Result<bool, JobError> {
        {
            let mut progress = self.progress.lock();
            progress.examined_files = 0;
            progress.unreadable_files = 0;
            progress.unreadable.clear();
            progress.unsearched.clear();
        }

        self.confirm_storage().await?;

        let mut folders = vec![VirtualPath::root()];
        let file_system = self.file_system(&VirtualPath::root()).await?;
        while let Some(folder) = folders.pop() {
            let listing = self.files.caller().list_stored(&folder).await;
            // A mount can vanish and return within a pass.
            self.confirm_storage().await?;

            let visit = async {
                let listing = listing?;
                if self.file_system(&folder).await? != file_system {
                    // Every viewer sees the reason, so only the log has the name.
                    tracing::warn!(%folder, "another file system is mounted in an encrypted storage");
                    self.note_unsearched(
                        "another file system is mounted in the storage, and may hide files".to_owned(),
                    );
                }
                self.visit_folder(&folder, listing, &mut folders).await
            };

            match visit.await {
                Err(error) if folder.is_root() => return Err(error.into()),
                Err(VfsError::StorageDenied(_)) if folder.as_bytes() == b"/lost+found" => {}
                result => self.note(&folder, result),
            }
            self.confirm_storage().await?;
        }

        let failure = self.failure.lock().take();
        failure.map_or(Ok(self.has_work.swap(false, Ordering::Relaxed)), |failure| {
            Err(failure.into())
        })
    }

    async fn file_system(&self, folder: &VirtualPath) -> Result<Option<u64>, VfsError> {
        if !self.storage.spec.capabilities().mounted {
            return Ok(None);
        }
        self.files.caller().file_system(folder).await.map(Some)
    }

    async fn visit_folder(
        &self,
        folder: &VirtualPath,
        mut listing: Box<dyn Folder>,
        folders: &mut Vec<VirtualPath>,
    ) -> Result<(), VfsError> {
        while let entries = listing.next(BATCH_ENTRIES).await?
            && !entries.is_empty()
        {
            let mut files = Vec::new();
            for entry in entries
                .iter()
                .filter(|entry| !entry.attributes.is_reservation() && !is_nfs_deleted(&entry.name))
            {
                match (folder.join(&entry.name), entry.attributes.file_type) {
                    (Ok(_), FileType::Folder) if entry.name == KEYS_FOLDER => {}
                    (Ok(path), FileType::Folder) => folders.push(path),
                    (Ok(path), FileType::File) => files.push(path),
                    (Ok(_), _) => {}
                    (Err(error), _) => self.note(folder, Err(VfsError::InvalidName(error.explain()))),
                }
            }

            stream::iter(files)
                .for_each_concurrent(CONCURRENT_FILES, |path| async move {
                    let mut result = self.visit_file(&path).await;
                    if result == Err(VfsError::NotFound) {
                        result = self.visit_missing_file(&path).await;
                    }
                    self.note(&path, result);
                })
                .await;
        }

        Ok(())
    }

    /// Looks again for a listed file, because the whole storage may have been gone.
    async fn visit_missing_file(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let confirm = async || {
            self.confirm_storage()
                .await
                .map_err(|error| VfsError::Io(Message::new(error.to_string())))
        };
        confirm().await?;
        let result = self.visit_file(path).await;
        confirm().await?;
        result
    }

    async fn visit_file(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let examined = self.files.caller().examine(path).await;
        self.progress.lock().examined_files += u64::from(!matches!(examined, Err(VfsError::NotFound)));
        let file = examined?;

        if file.predecessor.is_some() {
            self.note_rewritten(&file.stored());
        }

        let key = file.key.map(|key| key.to_string());
        if key.as_deref() == Some(self.key.name.as_str()) {
            return Ok(());
        }

        self.found_keys.lock().extend(key);
        if self.migration.mode == MigrationMode::Check {
            return Ok(());
        }

        let layer = self.files.caller().encryption().ok_or(VfsError::NotFound)?;
        let rewritten = layer.rewrite(&file).await;
        self.has_work
            .fetch_or(!matches!(rewritten, Err(VfsError::Undecryptable(_))), Ordering::Relaxed);
        // A file that clients can read must not be left behind.
        let stored = rewritten.map_err(|error| match error {
            VfsError::StorageDenied(_) => VfsError::Io(Message::new(error.to_string())),
            error => error,
        })?;

        self.note_rewritten(&stored);
        let mut progress = self.progress.lock();
        progress.rewritten_files += 1;
        progress.rewritten_bytes += file.attributes.size;
        Ok(())
    }

    fn note_rewritten(&self, stored: &Attributes) {
        let mut progress = self.progress.lock();
        progress.rewritten_until = progress.rewritten_until.max(Some(stored.modified));
    }

    fn note_unsearched(&self, reason: String) {
        let unsearched = &mut self.progress.lock().unsearched;
        if unsearched.len() < MAX_NAMED_FILES && !unsearched.contains(&reason) {
            unsearched.push(reason);
        }
    }

    fn note(&self, path: &VirtualPath, result: Result<(), VfsError>) {
        match result {
            // A client has changed it in the meantime.
            Ok(())
            | Err(
                VfsError::NotFound | VfsError::Exists | VfsError::IsFolder | VfsError::NotFolder | VfsError::OutOfMount,
            ) => {}
            Err(error @ (VfsError::Undecryptable(_) | VfsError::StorageDenied(_) | VfsError::InvalidName(_))) => {
                let mut progress = self.progress.lock();
                progress.unreadable_files += 1;
                progress
                    .unreadable
                    .push(format!("{}: {error}", excerpt(&path.to_string(), MAX_PATH_CHARS)));
                progress.unreadable.truncate(MAX_NAMED_FILES);
            }
            Err(error) => {
                self.failure.lock().get_or_insert(format!("{path}: {error}"));
            }
        }
    }
}
