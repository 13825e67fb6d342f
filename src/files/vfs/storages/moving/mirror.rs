//! Makes the target of a move equal to the storage, one folder at a time.
//!
//! The manifests say what has a verified copy, so a new run repeats little. It compares each with the target at its start, and
//! again before the switch. In between, a folder whose listing is unchanged costs only that listing.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use argosy_model::catalog::tables::storage_moves::MovedFiles;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::FolderDigest;
use argosy_storage::names::{MOVED_FOLDER, is_nfs_deleted};
use argosy_util::error::{Explain, Message};
use argosy_util::text::excerpt;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::files::Files;
use super::manifest::{Copied, Manifest};
use crate::removal::sweep::Fence;
use crate::{Attributes, Entry, FileType, Inner, VfsError};

const CONCURRENT_FOLDERS: usize = 16;
/// Number of small files that are copied at the same time.
const CONCURRENT_FILES: u32 = 64;
/// A file counts once more for each of these, because a bucket buffers its parts.
const BYTES_PER_TURN: u64 = 1024 * 1024;
/// What the largest file counts for.
const MAX_TURNS: u32 = 16;
/// Interval at which the manifest of a large folder is written.
const SAVE_INTERVAL: Duration = Duration::from_secs(15);
/// Number of failures that a pass names.
const MAX_NAMED_FAILURES: usize = 20;
const MAX_PATH_CHARS: usize = 300;
/// The mode of a folder that has no original.
const FOLDER_MODE: u32 = 0o700;

/// A number of files, and their size.
#[derive(Debug, Default)]
pub(super) struct Counter {
    pub files: AtomicU64,
    pub bytes: AtomicU64,
}

impl Counter {
    fn add(&self, files: u64, bytes: u64) {
        self.files.fetch_add(files, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn add_files<'a>(&self, entries: impl IntoIterator<Item = &'a Entry>) {
        let files = entries.into_iter().map(|entry| &entry.attributes);
        for file in files.filter(|it| it.file_type == FileType::File) {
            self.add(1, file.size);
        }
    }
}

/// What one pass over the storage has found so far.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The files on the storage.
    pub found: Counter,
    /// Those that have a verified copy.
    pub copied: Counter,
    /// The number of entries that went away between their listing and their copy.
    pub vanished: AtomicU64,
    pub failed: AtomicU64,
    /// The first failures, each with its path.
    pub failures: Mutex<Vec<String>>,
}

impl Tally {
    fn fail(&self, path: &VirtualPath, error: &VfsError) {
        self.failed.fetch_add(1, Ordering::Relaxed);
        let mut failures = self.failures.lock();
        if failures.len() < MAX_NAMED_FAILURES {
            failures.push(format!("{}: {error}", excerpt(&path.to_string(), MAX_PATH_CHARS)));
        }
    }
}

/// The copying of one run of a move.
pub(super) struct Mirror {
    pub vfs: Arc<Inner>,
    pub source: Files,
    /// What an earlier move has left at the source.
    pub source_moved: Option<Arc<MovedFiles>>,
    pub target: Files,
    /// The revision at which the move started.
    pub started: u64,
    /// Is checked before each change to the target.
    pub fence: Arc<dyn Fence>,
    pub state: MirrorState,
}

/// What a run remembers between its passes.
pub(super) struct MirrorState {
    /// The folders that the last pass has made equal, with the digests of their listings.
    equal: Mutex<HashMap<VirtualPath, FolderDigest>>,
    copied_until: AtomicI64,
    turns: Arc<Semaphore>,
}

impl Default for MirrorState {
    fn default() -> Self {
        Self {
            equal: Mutex::default(),
            copied_until: AtomicI64::new(i64::MIN),
            turns: Arc::new(Semaphore::new(CONCURRENT_FILES as usize)),
        }
    }
}

/// What has become of one entry of the target.
enum Updated {
    Copied(Copied),
    Removed,
    /// Its original has gone since the listing.
    Vanished,
}

type Outcome = (Bytes, Result<Updated, VfsError>);

fn join(folder: &VirtualPath, name: &[u8]) -> Result<VirtualPath, VfsError> {
    let path = folder.join(name);
    path.map_err(|error| VfsError::InvalidName(error.explain()))
}

/// Returns whether an entry belongs to the storage's files.
fn is_content(folder: &VirtualPath, entry: &Entry) -> bool {
    let is_internal = folder.is_root() && (entry.name == MOVED_FOLDER || entry.name == "lost+found");
    let has_type = !matches!(entry.attributes.file_type, FileType::Partial | FileType::Other);
    has_type && !is_internal && !entry.attributes.is_reservation() && !is_nfs_deleted(&entry.name)
}

fn subfolders(folder: &VirtualPath, entries: &[Entry]) -> Vec<VirtualPath> {
    let folders = entries.iter().filter(|it| it.attributes.file_type == FileType::Folder);
    Vec::from_iter(folders.filter_map(|entry| folder.join(&entry.name).ok()))
}

/// Calls `visit` for the root, and for every folder that it returns.
async fn walk<'a>(visit: impl Fn(VirtualPath) -> BoxFuture<'a, Vec<VirtualPath>>) {
    let mut waiting = vec![VirtualPath::root()];
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < CONCURRENT_FOLDERS
            && let Some(folder) = waiting.pop()
        {
            running.push(visit(folder));
        }
        match running.next().await {
            Some(inner) => waiting.extend(inner),
            None => return,
        }
    }
}

impl Mirror {
    /// Returns the latest stored modification time of a copy.
    pub fn copied_until(&self) -> UnixMillis {
        UnixMillis(self.state.copied_until.load(Ordering::Relaxed))
    }

    /// Makes the next pass compare every folder with the target, which someone else may have changed.
    pub fn distrust_target(&self) {
        self.state.equal.lock().clear();
    }

    /// Returns the name of an entry of the target, if it has any.
    pub async fn find_entry_of_target(&self) -> Result<Option<Bytes>, VfsError> {
        let root = VirtualPath::root();
        let mut entries = self.target.list(&root).await?.into_iter();
        Ok(entries.find(|entry| is_content(&root, entry)).map(|entry| entry.name))
    }

    /// Creates the folder of the manifests.
    pub async fn prepare(&self) -> Result<(), VfsError> {
        let folder = Manifest::folder(self.started)?;
        for path in [&folder.parent().unwrap_or_default(), &folder] {
            self.check_fence().await?;
            self.target.create_folder(path, Some(FOLDER_MODE)).await?;
        }
        Ok(())
    }

    /// Counts the files of the storage. The passes report what cannot be listed.
    pub async fn count(&self, found: &Counter) {
        walk(|folder| {
            Box::pin(async move {
                let entries = self.list_source(&folder).await.unwrap_or_default();
                found.add_files(&entries);
                subfolders(&folder, &entries)
            })
        })
        .await;
    }

    /// Makes every folder of the target equal to that of the storage, as far as it can.
    pub async fn pass(self: &Arc<Self>, tally: &Arc<Tally>) {
        // A folder that this pass does not reach may be removed from the target.
        let equal = &std::mem::take(&mut *self.state.equal.lock());

        walk(|folder| {
            Box::pin(async move {
                let entries = match self.list_source(&folder).await {
                    Ok(entries) => entries,
                    Err(VfsError::NotFound | VfsError::NotFolder) if !folder.is_root() => {
                        tally.vanished.fetch_add(1, Ordering::Relaxed);
                        return Vec::new();
                    }
                    Err(error) => {
                        tally.fail(&folder, &error);
                        return Vec::new();
                    }
                };

                let inner = subfolders(&folder, &entries);
                let known = equal.get(&folder).copied();
                if let Err(error) = self.update_folder(&folder, entries, known, tally).boxed().await {
                    tally.fail(&folder, &error);
                }
                inner
            })
        })
        .await;
    }

    /// Lists a folder of the storage with the versions that its users see.
    async fn list_source(&self, folder: &VirtualPath) -> Result<Vec<Entry>, VfsError> {
        let mut entries = self.source.list(folder).await?;
        entries.retain(|entry| is_content(folder, entry));

        if let Some(moved) = &self.source_moved {
            let originals = self.vfs.manifests.originals(&self.source, moved, folder).await?;
            for entry in &mut entries {
                entry.attributes = originals.apply(&entry.name, entry.attributes.clone());
            }
        }
        Ok(entries)
    }

    /// Returns every entry that a folder of the target has. Unless `is_known`, the manifest may be out of date.
    async fn read_target(&self, folder: &VirtualPath, is_known: bool) -> Result<Manifest, VfsError> {
        let recorded = Manifest::load(&self.target, self.started, folder).boxed();
        if is_known {
            return recorded.await;
        }

        let (recorded, entries) = tokio::try_join!(recorded, self.target.list(folder))?;
        let entries = entries.into_iter().filter(|entry| is_content(folder, entry));
        Ok(Manifest(BTreeMap::from_iter(entries.map(
            |Entry { name, attributes }| {
                let copied = recorded.0.get(&name).filter(|it| it.is_stored_as(&attributes));
                let copied = copied.copied().unwrap_or_else(|| Copied::unverified(&attributes));
                (name, copied)
            },
        ))))
    }

    /// Makes one folder of the target equal to `entries`. `known` is the digest with which the last pass did so.
    async fn update_folder(
        self: &Arc<Self>,
        folder: &VirtualPath,
        entries: Vec<Entry>,
        known: Option<FolderDigest>,
        tally: &Arc<Tally>,
    ) -> Result<(), VfsError> {
        let mut digest = FolderDigest::EMPTY;
        for Entry { name, attributes } in &entries {
            // The version of a folder does not count, so its mode must.
            digest.add(&[&name[..], &attributes.mode.to_be_bytes()].concat(), attributes);
        }
        tally.found.add_files(&entries);

        if known == Some(digest) {
            tally.copied.add_files(&entries);
            self.state.equal.lock().insert(folder.clone(), digest);
            return Ok(());
        }

        let was_empty = known == Some(FolderDigest::EMPTY);
        let manifest = if was_empty {
            Manifest::default()
        } else {
            self.read_target(folder, known.is_some()).await?
        };
        let mut update = FolderUpdate {
            mirror: self,
            folder,
            tally,
            manifest,
            running: JoinSet::new(),
            saved_at: Instant::now(),
            is_equal: true,
        };

        update.apply(entries).boxed().await?;
        if update.is_equal {
            self.state.equal.lock().insert(folder.clone(), digest);
        }
        Ok(())
    }

    /// Replaces `existing` at `path` with a copy of `original`. Either can be absent.
    async fn update_entry(
        &self,
        path: &VirtualPath,
        existing: Option<FileType>,
        original: Option<&Attributes>,
        tally: &Tally,
    ) -> Result<Updated, VfsError> {
        let stays = existing == original.map(|it| it.file_type) && existing != Some(FileType::Link);
        if let Some(existing) = existing
            && !stays
        {
            self.remove_tree(path, existing).await?;
        }
        let Some(original) = original else {
            return Ok(Updated::Removed);
        };

        let copy = match original.file_type {
            FileType::Folder => {
                self.check_fence().await?;
                self.target.copy_folder(path, original.mode).await?;
                original.clone()
            }
            FileType::Link => {
                self.check_fence().await?;
                self.target.copy_link(&self.source, path).await?
            }
            _ => match self.copy_file(path, original, tally).boxed().await? {
                Some(copy) => copy,
                None => return Ok(Updated::Vanished),
            },
        };
        Ok(Updated::Copied(Copied::new(original, &copy)))
    }

    async fn copy_file(
        &self,
        path: &VirtualPath,
        original: &Attributes,
        tally: &Tally,
    ) -> Result<Option<Attributes>, VfsError> {
        let count = |bytes| tally.copied.add(0, bytes);
        let Some(staged) = self.target.stage_copy(&self.source, path, original, &count).await? else {
            return Ok(None);
        };

        if let Err(error) = self.check_fence().await {
            staged.discard().await;
            return Err(error);
        }
        let copy = self.target.publish(staged).await?;
        tally.copied.add(1, 0);
        Ok(Some(copy))
    }

    async fn remove_tree(&self, path: &VirtualPath, file_type: FileType) -> Result<(), VfsError> {
        // A folder comes before its entries, so it is removed after them.
        let mut doomed = vec![(path.clone(), file_type)];
        let mut listed = 0;
        while let Some((path, file_type)) = doomed.get(listed).cloned() {
            listed += 1;
            if file_type != FileType::Folder {
                continue;
            }

            let entries = match self.target.list(&path).await {
                Err(VfsError::NotFound) => Vec::new(),
                entries => entries?,
            };
            for entry in entries {
                doomed.push((join(&path, &entry.name)?, entry.attributes.file_type));
            }
        }

        while let Some((path, file_type)) = doomed.pop() {
            self.check_fence().await?;
            self.target.remove(&path, file_type).await?;
        }
        Ok(())
    }

    async fn check_fence(&self) -> Result<(), VfsError> {
        let checked = self.fence.check().await;
        checked.map_err(|error| VfsError::Busy(Message::new(error.to_string())))
    }
}

/// The changes to one folder of the target.
struct FolderUpdate<'a> {
    mirror: &'a Arc<Mirror>,
    folder: &'a VirtualPath,
    tally: &'a Arc<Tally>,
    manifest: Manifest,
    running: JoinSet<Outcome>,
    saved_at: Instant,
    /// Whether every change so far has succeeded.
    is_equal: bool,
}

impl FolderUpdate<'_> {
    async fn apply(&mut self, entries: Vec<Entry>) -> Result<(), VfsError> {
        let had_entries = !self.manifest.0.is_empty();
        let mut surplus = std::mem::take(&mut self.manifest.0);
        let mut changed = Vec::new();

        for entry in entries {
            match surplus.remove(&entry.name) {
                Some(copied) if copied.is_of(&entry.attributes) => {
                    self.tally.copied.add_files([&entry]);
                    self.manifest.0.insert(entry.name, copied);
                }
                existing => changed.push((entry, existing.map(|it| it.file_type))),
            }
        }

        // These go first, because a new name may differ from one of them only in case.
        for (name, copied) in surplus {
            self.start(name, Some(copied.file_type), None).await?;
        }
        self.finish().await?;

        for (entry, existing) in changed {
            self.start(entry.name, existing, Some(entry.attributes)).await?;
        }
        self.finish().await?;

        if had_entries || !self.manifest.0.is_empty() {
            self.save().await?;
        }
        Ok(())
    }

    async fn start(
        &mut self,
        name: Bytes,
        existing: Option<FileType>,
        original: Option<Attributes>,
    ) -> Result<(), VfsError> {
        let path = join(self.folder, &name)?;
        let size = original.as_ref().map_or(0, |original| original.size);
        let turns = u32::try_from(1 + size / BYTES_PER_TURN).map_or(MAX_TURNS, |turns| turns.min(MAX_TURNS));
        let turn = self.mirror.state.turns.clone().acquire_many_owned(turns).await;

        let mirror = self.mirror.clone();
        let tally = self.tally.clone();
        self.running.spawn(async move {
            let _turn = turn;
            let result = mirror
                .update_entry(&path, existing, original.as_ref(), &tally)
                .boxed()
                .await;
            (name, result)
        });

        while let Some(joined) = self.running.try_join_next() {
            self.note(joined).await?;
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), VfsError> {
        while let Some(joined) = self.running.join_next().await {
            self.note(joined).await?;
        }
        Ok(())
    }

    async fn note(&mut self, joined: Result<Outcome, tokio::task::JoinError>) -> Result<(), VfsError> {
        let (name, result) = joined.map_err(|error| VfsError::Io(Message::new(error.to_string())))?;
        match result {
            Ok(Updated::Copied(copied)) => {
                self.manifest.0.insert(name, copied);
            }
            Ok(Updated::Removed) => {}
            Ok(Updated::Vanished) => {
                self.tally.vanished.fetch_add(1, Ordering::Relaxed);
                self.is_equal = false;
            }
            Err(error) => {
                self.tally.fail(&join(self.folder, &name)?, &error);
                self.is_equal = false;
            }
        }

        if self.saved_at.elapsed() >= SAVE_INTERVAL {
            self.save().await?;
        }
        Ok(())
    }

    async fn save(&mut self) -> Result<(), VfsError> {
        let mirror = self.mirror;
        if let Some(until) = self.manifest.copied_until() {
            mirror.state.copied_until.fetch_max(until.0, Ordering::Relaxed);
        }

        mirror.check_fence().await?;
        self.manifest
            .save(&mirror.target, mirror.started, self.folder)
            .boxed()
            .await?;
        self.saved_at = Instant::now();
        Ok(())
    }
}
