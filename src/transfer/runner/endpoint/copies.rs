//! The copies of remote source files. Any server may delete a file once it has been downloaded.
//!
//! A *download* is the complete copy of a file that is still on its server. If the file is found to be gone, the download
//! becomes its *only copy*, and replaces the source until every destination has it. An only copy is synced to the
//! node's disk and then moved to a storage that every node has. The file's record names both places in advance.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use argosy_delivery::{Fault, FaultKind};
use argosy_model::path::VirtualPath;
use argosy_storage::encrypted::{HEADER_BYTES, plain_size};
use argosy_storage::spool::check_space;
use argosy_util::error::Message;
use argosy_util::task::blocking;
use argosy_vfs::{Endpoint, FileVersion, Move, VfsError};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tempfile::{NamedTempFile, TempPath};
use tokio::sync::Notify;

use super::{EndpointContext, StoredFile, fault};
use crate::copy::{Content, CopyError, spool_fault};

/// Maximum number of undelivered only copies that a run makes, and of downloads that wait for another attempt.
const MAX_COPIES: usize = 512;
/// Maximum number of files in the folder of a transfer, including those that are kept for an operator.
const MAX_FOLDER_FILES: usize = 5 * MAX_COPIES;
/// Maximum length of the part of a copy's name that comes from the source.
const MAX_COPY_NAME_BYTES: usize = 190;

/// Starts the name of a download that is in progress, or whose file is still on its server.
const TEMPORARY_PREFIX: &str = "partial-";
/// How long such a download stays after its run has ended, in case an operator needs it.
const TEMPORARY_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// Where the only copy of a file is, or would be.
pub struct CopyPlace {
    /// Starts the name of the copy. No other file has it.
    pub id: String,
    /// The version of the source file.
    pub version: FileVersion,
    /// The place on a storage that every node has, if there is one.
    pub shared: Option<SharedPlace>,
    /// Whether an earlier attempt may have made the copy.
    pub may_exist: bool,
}

/// The place of a copy on a storage that every node has.
#[derive(Clone)]
pub struct SharedPlace {
    /// The storage.
    pub endpoint: Endpoint,
    /// The path of the copy.
    pub path: VirtualPath,
    /// Whether the transfer belongs to a tenant. That must not learn the storage's name, nor fill it beyond its quota.
    pub is_for_tenant: bool,
}

impl SharedPlace {
    async fn fault(&self, error: VfsError) -> Fault {
        let fault = fault(&self.endpoint, error).await;
        if !self.is_for_tenant {
            return fault;
        }
        tracing::warn!(%fault, "failed to reach the only copy of a file");
        Fault::new(fault.kind, "the storage for the copies of downloads has failed")
    }

    async fn store(&self, chunks: BoxStream<'_, Result<Bytes, CopyError>>) -> Result<(), Fault> {
        match self.endpoint.caller().create_file(&self.path, chunks).await {
            Ok(()) => Ok(()),
            Err(CopyError::Read(fault)) => Err(fault),
            Err(CopyError::Write(error)) => Err(self.fault(error).await),
        }
    }

    pub(super) fn describe(&self) -> String {
        if self.is_for_tenant {
            return format!("{} on a storage of the cluster", self.path);
        }
        format!("{}:{}", self.endpoint.storage().name, self.path)
    }
}

/// A download that cannot be trusted, and is kept for an operator.
pub struct Salvaged {
    /// The path of the source file.
    pub source: VirtualPath,
    /// The size of the download in bytes.
    pub size: u64,
    /// Where it is.
    pub copy: String,
}

/// A complete download. Its file is deleted when this is dropped.
pub(super) struct Download {
    pub file: NamedTempFile,
    pub is_encrypted: bool,
    pub version: FileVersion,
    pub content: Content,
}

#[derive(Clone)]
pub(super) struct OnlyCopy {
    pub version: FileVersion,
    pub content: Content,
    /// Its path on the node's disk, if it has one.
    path: Option<PathBuf>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct CopyKey {
    source: VirtualPath,
    id: Option<String>,
}

/// The copies that one run has on the node's disk.
#[derive(Default)]
pub(super) struct Downloads {
    pub folder: PathBuf,
    state: Mutex<DownloadsState>,
    has_finished: Notify,
    /// Is held by the download to a shared storage, so that two do not count on the same free space.
    pub large_download: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct DownloadsState {
    /// The only copies that are not on a shared storage.
    only_copies: HashMap<CopyKey, OnlyCopy>,
    /// All only copies that this run has made, wherever they are.
    undelivered: HashSet<CopyKey>,
    /// The downloads of files that wait for another attempt.
    waiting: HashMap<CopyKey, Download>,
    salvaged: Vec<Salvaged>,
    /// The total size of all that this run has salvaged or retained on the node.
    salvaged_bytes: u64,
    retained_files: usize,
    /// The total size of the downloads in progress.
    reserved_bytes: u64,
    #[cfg(test)]
    has_no_space: bool,
}

/// The space for a download in progress.
pub(super) struct Reservation<'a> {
    downloads: &'a Downloads,
    size: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.downloads.state.lock().reserved_bytes -= self.size;
        self.downloads.has_finished.notify_waiters();
    }
}

impl Downloads {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            ..Self::default()
        }
    }

    /// Creates the file of a download, and a second handle to write it. Blocks the transfer if the disk is full.
    pub(super) async fn create(&self) -> Result<(File, NamedTempFile), Fault> {
        if self.state.lock().undelivered.len() >= MAX_COPIES {
            let message = Message::hinted(
                format!("{MAX_COPIES} files that their server has deleted are not delivered yet"),
                "retry them",
            );
            return Err(Fault::new(FaultKind::Outage, message));
        }
        let folder = self.folder.clone();
        let create = move || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            let file = NamedTempFile::with_prefix_in(TEMPORARY_PREFIX, folder)?;
            check_space(&file, 0)?;
            Ok((file.reopen()?, file))
        };
        let created = blocking(create).await.flatten();
        created.map_err(|error| spool_fault(&self.folder, &error))
    }

    /// Waits until `size` bytes fit beside the other downloads, and leave `spare` bytes.
    /// Returns `None` if they do not even fit alone.
    pub(super) async fn reserve(&self, file: &File, size: u64, spare: u64) -> Option<Reservation<'_>> {
        let needed = size.saturating_add(spare);
        loop {
            let has_finished = self.has_finished.notified();
            check_space(file, needed).ok()?;
            {
                let mut state = self.state.lock();
                #[cfg(test)]
                if state.has_no_space {
                    return None;
                }
                if state.reserved_bytes == 0 || check_space(file, state.reserved_bytes + needed).is_ok() {
                    state.reserved_bytes += size;
                    return Some(Reservation { downloads: self, size });
                }
            }
            has_finished.await;
        }
    }

    /// Makes a download durable under `name`, and returns its path.
    async fn persist(&self, file: NamedTempFile, name: String) -> Option<PathBuf> {
        let folder = self.folder.clone();
        let path = folder.join(&name);
        let persist = move || {
            if fs::read_dir(&folder)?.count() > MAX_FOLDER_FILES {
                return Err(io::Error::other(format!("{} is full", folder.display())));
            }
            // A later run trusts a file with this name to be complete.
            file.as_file().sync_all()?;
            file.persist(&path)?;
            File::open(folder)?.sync_all()?;
            Ok(path)
        };
        let result = blocking(persist).await.flatten();
        result
            .inspect_err(|error| tracing::warn!(%error, name, "failed to save a download"))
            .ok()
    }
}

impl EndpointContext {
    /// Removes the expired downloads that earlier runs have left. Call it before the run makes any.
    pub async fn remove_expired_downloads(&self) -> io::Result<()> {
        let folder = self.downloads.folder.clone();
        let remove = move || {
            for entry in fs::read_dir(folder)? {
                let entry = entry?;
                let is_temporary = entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX);
                let age = entry.metadata()?.modified()?.elapsed().unwrap_or_default();
                if is_temporary && age > TEMPORARY_RETENTION {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        blocking(remove).await?
    }

    /// Returns the downloads that were kept for an operator since the last call.
    pub fn take_salvaged(&self) -> Vec<Salvaged> {
        std::mem::take(&mut self.downloads.state.lock().salvaged)
    }

    /// Makes every download too large for the node's disk.
    #[cfg(test)]
    pub(crate) fn shrink_disk(&self) {
        self.downloads.state.lock().has_no_space = true;
    }
}

fn no_shared_place() -> Fault {
    Fault::new(FaultKind::Failed, "no storage can hold a copy of the file")
}

/// Returns a name for a copy of `source` from which an operator can recognize the file.
pub fn copy_name(id: &str, source: &VirtualPath) -> String {
    let name = source.file_name().unwrap_or_default().iter().take(MAX_COPY_NAME_BYTES);
    let name: String = name
        .map(|&byte| if byte.is_ascii_graphic() { char::from(byte) } else { '_' })
        .collect();
    format!("{id}-{name}")
}

/// The copies of one source file, as one attempt sees them.
pub struct SourceCopies {
    run: Arc<EndpointContext>,
    key: CopyKey,
    place: Option<CopyPlace>,
    state: Mutex<CopiesState>,
}

#[derive(Default)]
struct CopiesState {
    /// Whether a copy may be in its place. If not, that is not asked, which saves requests for most files.
    may_exist: bool,
    /// Whether the server has begun to give the file out, and no operator has been left the result.
    was_opened: bool,
    /// What this attempt delivers.
    content: Option<Content>,
    download: Option<Download>,
}

impl SourceCopies {
    pub(super) fn new(run: Arc<EndpointContext>, source: VirtualPath, place: Option<CopyPlace>) -> Self {
        let id = place.as_ref().map(|place| place.id.clone());
        let state = CopiesState {
            may_exist: place.as_ref().is_some_and(|place| place.may_exist),
            ..CopiesState::default()
        };
        Self {
            run,
            key: CopyKey { source, id },
            place,
            state: Mutex::new(state),
        }
    }

    /// Returns whether a remote server has begun to give the file out in this attempt.
    pub fn was_opened(&self) -> bool {
        self.state.lock().was_opened
    }

    pub(super) fn set_opened(&self, was_opened: bool) {
        self.state.lock().was_opened = was_opened;
    }

    pub(super) fn content(&self) -> Option<Content> {
        self.state.lock().content.clone()
    }

    pub(super) fn set_content(&self, content: Content) {
        self.state.lock().content = Some(content);
    }

    pub(super) fn set_download(&self, download: Download) {
        self.discard_download();
        self.state.lock().download = Some(download);
    }

    pub(super) fn has_download(&self) -> bool {
        let has_own = self.state.lock().download.is_some();
        has_own || self.run.downloads.state.lock().waiting.contains_key(&self.key)
    }

    /// Takes the download of this attempt or of the previous one.
    pub(super) fn take_download(&self) -> Option<Download> {
        let mut earlier = self.run.downloads.state.lock().waiting.remove(&self.key);
        if let Some(earlier) = &mut earlier {
            earlier.file.disable_cleanup(false);
        }
        self.state.lock().download.take().or(earlier)
    }

    /// Gives up the download, which no longer becomes the only copy if the file leaves its server.
    pub fn discard_download(&self) {
        drop(self.take_download());
    }

    /// Holds the download until the next attempt, as long as such downloads take less than half of the available space.
    /// Those that were kept for an operator count too, because a held one can become such.
    pub async fn hold_download(&self) {
        let Some((download, place)) = self.take_download().zip(self.place.as_ref()) else {
            return;
        };
        let name = self.held_name(place, download.is_encrypted);
        self.run.downloads.persist(download.file, name).await;
        self.load_held(place, download.is_encrypted).await;
    }

    /// Keeps the download of a failed file on the node's disk. It is delivered only if an operator retries the file.
    pub async fn retain_download(&self) {
        self.hold_download().await;
        let mut state = self.run.downloads.state.lock();
        let Some(mut download) = state.waiting.remove(&self.key) else {
            return;
        };
        if state.retained_files >= MAX_COPIES {
            return download.file.disable_cleanup(false);
        }
        state.retained_files += 1;
        state.salvaged_bytes += download.content.size();
    }

    /// Finds the download that an earlier run on this node has held.
    pub(super) async fn recover_download(&self) {
        for is_encrypted in [false, true] {
            if let Some(place) = self.used_place()
                && !self.has_download()
            {
                self.load_held(place, is_encrypted).await;
            }
        }
    }

    fn held_name(&self, place: &CopyPlace, is_encrypted: bool) -> String {
        self.name_on_node(&format!("{TEMPORARY_PREFIX}{}", place.id), is_encrypted)
    }

    /// Opens a held download, or deletes it if there is no room for it.
    async fn load_held(&self, place: &CopyPlace, is_encrypted: bool) {
        let path = self.run.downloads.folder.join(self.held_name(place, is_encrypted));
        let Ok(Some(content)) = self.open(path.clone(), is_encrypted).await else {
            return;
        };

        let open = move || {
            io::Result::Ok(NamedTempFile::from_parts(
                File::open(&path)?,
                TempPath::try_from_path(path)?,
            ))
        };
        let Ok(Ok(file)) = blocking(open).await else { return };

        let mut download = Download {
            file,
            is_encrypted,
            version: place.version,
            content: content.into_download(),
        };

        let state = &mut *self.run.downloads.state.lock();
        let waiting = &mut state.waiting;
        let total: u64 = waiting
            .values()
            .chain([&download])
            .map(|held| held.content.size())
            .sum();
        if waiting.len() < MAX_COPIES && check_space(&download.file, total + state.salvaged_bytes).is_ok() {
            // It outlasts the run.
            download.file.disable_cleanup(true);
            waiting.insert(self.key.clone(), download);
        }
    }

    /// Returns whether there is an only copy, which replaces the source.
    pub async fn has_only_copy(&self) -> Result<bool, Fault> {
        Ok(self.only_copy().await?.is_some())
    }

    pub(super) async fn only_copy(&self) -> Result<Option<OnlyCopy>, Fault> {
        if let Some(copy) = self.copy_on_node().await? {
            return Ok(Some(copy));
        }

        let Some((place, shared)) = self.used_place().zip(self.shared_place()) else {
            return Ok(None);
        };

        let endpoint = &shared.endpoint;
        let version = match endpoint.version(&shared.path).await {
            Ok(Some(version)) => version,
            Ok(None) => return Ok(None),
            Err(error) => return Err(shared.fault(error).await),
        };

        let content = Content::stored(StoredFile {
            run: self.run.clone(),
            endpoint: endpoint.clone(),
            path: shared.path.clone(),
            version,
            identity: Arc::default(),
            copies: Arc::new(Self::new(self.run.clone(), shared.path.clone(), None)),
        });
        Ok(Some(OnlyCopy {
            version: place.version,
            content: content.into_download(),
            path: None,
        }))
    }

    /// Returns the place, if a copy may be there.
    fn used_place(&self) -> Option<&CopyPlace> {
        if self.state.lock().may_exist {
            self.place.as_ref()
        } else {
            None
        }
    }

    fn shared_place(&self) -> Option<&SharedPlace> {
        self.place.as_ref()?.shared.as_ref()
    }

    /// The name tells whether a copy is encrypted, because its content could look like anything.
    fn name_on_node(&self, id: &str, is_encrypted: bool) -> String {
        let suffix = if is_encrypted { ".encrypted" } else { "" };
        copy_name(&format!("{id}{suffix}"), &self.key.source)
    }

    /// Returns the only copy if this run or an earlier one has left it on the node's disk.
    async fn copy_on_node(&self) -> Result<Option<OnlyCopy>, Fault> {
        let downloads = &self.run.downloads;
        if let Some(copy) = downloads.state.lock().only_copies.get(&self.key) {
            return Ok(Some(copy.clone()));
        }
        let Some(place) = self.used_place() else {
            return Ok(None);
        };
        for is_encrypted in [false, true] {
            let path = downloads.folder.join(self.name_on_node(&place.id, is_encrypted));
            if let Some(content) = self.open(path.clone(), is_encrypted).await? {
                return Ok(Some(OnlyCopy {
                    version: place.version,
                    content: content.into_download(),
                    path: Some(path),
                }));
            }
        }
        Ok(None)
    }

    async fn open(&self, path: PathBuf, is_encrypted: bool) -> Result<Option<Content>, Fault> {
        let open = move || {
            let file = File::open(path)?;
            let size = file.metadata()?.len();
            let mut header = [0; HEADER_BYTES];
            if is_encrypted {
                file.read_exact_at(&mut header, 0)?;
            }
            Ok((file, size, header))
        };
        let (file, size, header) = match blocking(open).await.flatten() {
            Ok(opened) => opened,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(spool_fault(&self.run.downloads.folder, &error)),
        };
        if !is_encrypted {
            return Ok(Some(Content::in_file(file, None, size)));
        }
        // After an edit of the transfer's storages, only an operator can decrypt the copy.
        let cipher = self.run.cipher(&header).await?;
        Ok(cipher.map(|cipher| Content::in_file(file, Some(cipher), plain_size(size))))
    }

    /// Makes `download` the only copy.
    pub(super) async fn keep(&self, download: Download) {
        let downloads = &self.run.downloads;
        let id = self.key.id.clone().or_else(|| self.run.new_id().ok());
        let name = self.name_on_node(&id.unwrap_or_default(), download.is_encrypted);
        let copy = OnlyCopy {
            version: download.version,
            content: download.content,
            // Even without a name, the open file can be delivered.
            path: downloads.persist(download.file, name).await,
        };
        downloads.state.lock().only_copies.insert(self.key.clone(), copy);
        downloads.state.lock().undelivered.insert(self.key.clone());
        self.discard_download();
        self.share().await;
    }

    /// Moves an only copy from the node's disk to the shared storage. After a failure, it stays where it is.
    pub(super) async fn share(&self) {
        let Some(shared) = self.shared_place() else { return };
        let Ok(Some(copy)) = self.copy_on_node().await else {
            return;
        };
        let chunks = copy.content.stream().map_err(CopyError::Read);
        self.state.lock().may_exist = true;
        match shared.store(chunks.boxed()).await {
            Ok(()) => self.remove_from_node(copy).await,
            Err(error) => tracing::warn!(%error, path = %shared.path, "failed to store the only copy of a file"),
        }
    }

    /// Returns whether a download of `size` bytes may go to the shared storage, and is not known to be too large for it.
    pub(super) async fn has_shared_space(&self, size: u64) -> bool {
        let Some(shared) = self.shared_place().filter(|shared| !shared.is_for_tenant) else {
            return false;
        };
        let space = shared.endpoint.caller().space().await.ok();
        // The storage is usually also a destination, and then holds the file twice.
        space.is_none_or(|space| space.bavail.saturating_mul(space.frsize) / 2 > size)
    }

    /// Writes a download to the shared storage, under a name from which nothing is delivered.
    pub(super) async fn store_unchecked(
        &self,
        chunks: BoxStream<'_, Result<Bytes, CopyError>>,
    ) -> Result<SharedPlace, Fault> {
        let mut unchecked = self.shared_place().ok_or_else(no_shared_place)?.clone();
        let name = copy_name(&format!("{}.unchecked", self.run.new_id()?), &self.key.source);
        let path = unchecked.path.parent().unwrap_or_default().join(name.as_bytes());
        unchecked.path = path.map_err(|error| Fault::new(FaultKind::Permanent, error))?;
        unchecked.store(chunks).await?;
        Ok(unchecked)
    }

    /// Makes such a download the only copy.
    pub(super) async fn accept(&self, unchecked: &SharedPlace) -> Result<(), Fault> {
        let shared = self.shared_place().ok_or_else(no_shared_place)?;
        self.state.lock().may_exist = true;
        let rename = async {
            let version = shared.endpoint.version(&unchecked.path).await?;
            let how = Move {
                is_unused: true,
                version,
            };
            shared.endpoint.rename(&unchecked.path, &shared.path, how).await
        };
        if let Err(error) = rename.await {
            return Err(shared.fault(error).await);
        }
        self.run.downloads.state.lock().undelivered.insert(self.key.clone());
        Ok(())
    }

    /// Deletes the only copy, if there is one.
    pub(super) async fn remove_only_copy(&self) -> Result<(), Fault> {
        if let Some(shared) = self.used_place().and(self.shared_place())
            && let Err(error) = shared.endpoint.caller().remove(&shared.path).await
        {
            return Err(shared.fault(error).await);
        }
        if let Some(copy) = self.copy_on_node().await? {
            self.remove_from_node(copy).await;
        }
        self.forget_only_copy();
        Ok(())
    }

    fn forget_only_copy(&self) {
        let mut downloads = self.run.downloads.state.lock();
        downloads.only_copies.remove(&self.key);
        downloads.undelivered.remove(&self.key);
        drop(downloads);
        let mut state = self.state.lock();
        state.may_exist = false;
        // An open file on the node's disk stays readable.
        state.content.take_if(|content| content.file().is_some());
    }

    async fn remove_from_node(&self, copy: OnlyCopy) {
        self.run.downloads.state.lock().only_copies.remove(&self.key);
        if let Some(path) = copy.path
            && let Err(error) = tokio::fs::remove_file(&path).await
        {
            tracing::warn!(%error, path = %path.display(), "failed to remove the copy of a file");
        }
    }

    /// Leaves the only copy to an operator, so that it no longer replaces the source. Returns where it is.
    pub async fn abandon(&self) -> Option<String> {
        let copy = self.only_copy().await;
        self.discard_download();
        self.forget_only_copy();
        let copy = copy.ok()??;
        match copy.content.file() {
            Some(_) => self.shared_place().map(SharedPlace::describe),
            None => Some(format!("{} on this node", copy.path?.display())),
        }
    }

    /// Leaves an untrusted download of `size` bytes to an operator.
    pub(super) async fn salvage(&self, file: NamedTempFile, size: u64) {
        if let Ok(id) = self.run.new_id()
            && let Some(path) = self.run.downloads.persist(file, copy_name(&id, &self.key.source)).await
        {
            self.run.downloads.state.lock().salvaged_bytes += size;
            self.report_salvaged(format!("{} on this node", path.display()), size);
        }
    }

    pub(super) fn report_salvaged(&self, copy: String, size: u64) {
        let source = self.key.source.clone();
        self.set_opened(false);
        self.run
            .downloads
            .state
            .lock()
            .salvaged
            .push(Salvaged { source, size, copy });
    }
}
