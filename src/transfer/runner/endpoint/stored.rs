//! Reads one version of a source file, and keeps a copy if its server gives it out only once.
//!
//! A download is saved on the node's disk first, unless it does not fit. If the file is gone afterwards, it is delivered from that copy. With
//! `read_once`, the copy also goes to a storage that every node has.

use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use argosy_delivery::{Fault, FaultKind};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::Attributes;
use argosy_storage::spool::check_space;
use argosy_util::task::blocking;
use argosy_vfs::{Endpoint, FileType, FileVersion, VfsError};
use futures_util::TryStreamExt;
use parking_lot::Mutex;
use tempfile::NamedTempFile;

use super::{EndpointContext, OrFault, fault};
use crate::copy::{Content, has_content, spool_fault};

/// Maximum number of only copies that a run holds on the node's disk.
const MAX_SPOOLED_FILES: usize = 512;
/// Maximum length of the part of a copy's name that comes from the source.
const MAX_COPY_NAME_BYTES: usize = 200;
/// How long after an upload a client may set a later time, in milliseconds.
const SET_TIME_MILLIS: i64 = 60_000;

/// The only copy of a file, on this node's disk.
pub(super) struct Spool {
    version: FileVersion,
    content: Content,
    /// Its name, until there is a [`Backup`].
    path: Option<PathBuf>,
}

/// A complete download of a file that was still on its server afterwards.
pub(super) struct Download {
    file: NamedTempFile,
    version: FileVersion,
    content: Content,
}

/// Counts the size of a download in progress, so that downloads that fit only one by one are not all saved at once.
struct Saving<'a> {
    total: &'a AtomicU64,
    size: u64,
}

impl Drop for Saving<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.size, Ordering::Relaxed);
    }
}

/// The place on a shared storage for the only copy of a file.
#[derive(Clone)]
pub struct Backup {
    /// The storage.
    pub endpoint: Endpoint,
    /// The path, which differs for each version of each source file.
    pub path: VirtualPath,
    /// The version of the source file.
    pub version: FileVersion,
}

/// What one attempt knows about its source file.
#[derive(Default)]
pub(super) struct Knowledge {
    /// The version that the attempt is about.
    pub expected: OnceLock<FileVersion>,
    /// The version that has been read, and its SHA-256.
    pub hashed: OnceLock<(FileVersion, String)>,
    /// Whether `hashed` is from an earlier attempt, and a later time makes a new version.
    pub is_remembered: AtomicBool,
    /// Whether the file has arrived through Argosy, so that its client may set its time.
    pub is_announced: AtomicBool,
    /// A version with another time that was found to have the same content, and its change time.
    pub alias: Mutex<Option<(FileVersion, UnixMillis)>>,
    pub backup: OnceLock<Backup>,
    /// Whether its remote server has begun to give the file out, and no operator has been left the result.
    pub was_opened: AtomicBool,
    /// Whether the file was gone after it had been read.
    is_consumed: AtomicBool,
    /// The copy that has been made for this attempt.
    copy: Mutex<Option<Content>>,
    /// Its file, until that is kept or cannot be needed any more.
    pub download: Mutex<Option<Download>>,
}

impl Knowledge {
    /// Returns the version of the file at `path`. One that has the content that was read counts as that version. Many
    /// clients set the time of a file after its arrival, and on some servers a rename changes it.
    pub(super) async fn version(
        &self,
        endpoint: &Endpoint,
        path: &VirtualPath,
    ) -> Result<Option<FileVersion>, VfsError> {
        let Some(attributes) = file_attributes(endpoint, path).await? else {
            return Ok(None);
        };
        let found = FileVersion::of(&attributes);
        if let Some(&expected) = self.expected.get()
            && is_migrated(endpoint, path, found, expected).await?
        {
            *self.alias.lock() = Some((found, attributes.changed));
            return Ok(Some(expected));
        }
        let Some((read, sha256)) = self.hashed.get() else {
            return Ok(Some(found));
        };
        // A client sets an earlier time, or does so at once. Otherwise the file has been written again.
        let is_fresh = is_time_set(&attributes) && attributes.changed.0 - read.modified.0 < SET_TIME_MILLIS;
        let is_rewritten = self.is_remembered.load(Ordering::Relaxed) && found.modified > read.modified && !is_fresh;
        let is_same = *self.alias.lock() == Some((found, attributes.changed))
            || found != *read && !is_rewritten && has_same_content(endpoint, path, (found, *read), sha256).await?;
        *self.alias.lock() = is_same.then_some((found, attributes.changed));
        Ok(Some(if is_same { *read } else { found }))
    }
}

/// Returns whether a migration of an encrypted storage has replaced the version `earlier` with `found`.
pub async fn is_migrated(
    endpoint: &Endpoint,
    path: &VirtualPath,
    found: FileVersion,
    earlier: FileVersion,
) -> Result<bool, VfsError> {
    if found == earlier || found.size != earlier.size {
        return Ok(false);
    }
    match Box::pin(endpoint.caller().examine(path)).await {
        Ok(file) => Ok(file.predecessor.as_ref().map(FileVersion::of) == Some(earlier)),
        Err(VfsError::NotFound | VfsError::Undecryptable(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns whether the server of `endpoint` gives each file out only once.
pub fn is_read_once(endpoint: &Endpoint) -> bool {
    endpoint.storage().spec.remote().is_some_and(|remote| remote.read_once)
}

/// Returns whether the modification time was set explicitly. A write gives both times the same value.
pub fn is_time_set(attributes: &Attributes) -> bool {
    attributes.modified != attributes.changed
}

/// Returns the attributes of a file, or `None` if the storage has stated that no regular file is there.
pub async fn file_attributes(endpoint: &Endpoint, path: &VirtualPath) -> Result<Option<Attributes>, VfsError> {
    match endpoint.caller().attributes(path).await {
        Ok(found) => Ok(Some(found).filter(|found| found.file_type == FileType::File && !found.partial)),
        Err(VfsError::NotFound | VfsError::NotFolder) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether the version `found` at `path` is the version `read` with another time.
async fn has_same_content(
    endpoint: &Endpoint,
    path: &VirtualPath,
    (found, read): (FileVersion, FileVersion),
    sha256: &str,
) -> Result<bool, VfsError> {
    let spec = &endpoint.storage().spec;
    // A migration also replaces a file whose time was set after it had been read.
    let is_migrated = async || {
        Box::pin(endpoint.caller().examine(path))
            .await
            .is_ok_and(|file| file.predecessor.is_some())
    };
    if read.size != found.size || read.identity != found.identity && !is_migrated().await || is_read_once(endpoint) {
        return Ok(false);
    }
    let size = if !spec.capabilities().exact_sizes {
        u64::MAX
    } else {
        read.size
    };
    has_content(endpoint.read(path, 0).await?, size, sha256).await
}

/// One version of a file on a storage.
pub(crate) struct StoredFile {
    pub(crate) run: Arc<EndpointContext>,
    pub(crate) endpoint: Endpoint,
    pub(crate) path: VirtualPath,
    pub(crate) version: FileVersion,
    pub(super) known: Arc<Knowledge>,
}

fn changed() -> Fault {
    Fault::new(FaultKind::Changed, "the source was changed or removed")
}

impl StoredFile {
    pub(super) fn is_read_once(&self) -> bool {
        is_read_once(&self.endpoint)
    }

    /// Notes that the storage has accepted a request to read the file.
    pub(crate) fn note_opened(&self) {
        let is_remote = self.endpoint.is_remote();
        self.known.was_opened.store(is_remote, Ordering::Relaxed);
    }

    /// Returns whether a read that was interrupted can continue where it has stopped.
    pub(crate) fn can_continue(&self) -> bool {
        !self.is_read_once() && self.endpoint.capabilities().exact_sizes
    }

    async fn check_version(&self) -> Result<(), Fault> {
        let found = self.endpoint.version(&self.path).or_fault(&self.endpoint).await?;
        (found == Some(self.version)).then_some(()).ok_or_else(changed)
    }

    /// Returns the fault for a failed read, which a change of the file may have caused.
    pub(crate) async fn explain(&self, error: VfsError) -> Fault {
        match self.check_version().await {
            Err(changed) if changed.kind == FaultKind::Changed && !self.is_read_once() => changed,
            _ => fault(&self.endpoint, error).await,
        }
    }

    /// Checks that the content with this hash, which has just been read to its end, is that of the version.
    pub(crate) async fn finish_read(&self, sha256: String) -> Result<(), Fault> {
        let endpoint = &self.endpoint;
        let hashed = (self.version, sha256);
        // The content that this version is known to have is right whatever time the file has now.
        if !self.is_read_once() && self.known.hashed.get() != Some(&hashed) {
            let found = file_attributes(endpoint, &self.path).or_fault(endpoint).await?;
            let is_remote = endpoint.is_remote();
            match found.as_ref().map(|found| (FileVersion::of(found), is_time_set(found))) {
                Some((found, _)) if found == self.version => {}
                Some((found, _))
                    if is_migrated(endpoint, &self.path, found, self.version)
                        .or_fault(endpoint)
                        .await? => {}
                Some((found, is_set)) if is_set || self.known.is_announced.load(Ordering::Relaxed) => {
                    let is_same = has_same_content(endpoint, &self.path, (found, self.version), &hashed.1);
                    is_same.or_fault(endpoint).await?.then_some(()).ok_or_else(changed)?;
                }
                None if is_remote => self.known.is_consumed.store(true, Ordering::Relaxed),
                _ => return Err(changed()),
            }
        }
        let _ = self.known.hashed.set(hashed);
        Ok(())
    }

    /// Returns a copy of `content`, which is this file, unless the file can be read where it is.
    pub(crate) async fn local_copy(&self, content: &Content) -> Result<Option<Content>, Fault> {
        let spooled = self
            .run
            .spooled(&self.path)
            .filter(|(version, _)| *version == self.version);
        if let Some(copy) = spooled.map(|(_, copy)| copy).or_else(|| self.known.copy.lock().clone()) {
            return Ok(Some(copy));
        }
        let copy = match self.known.backup.get() {
            Some(backup) if let Some(copy) = backup.content(&self.run).await? => copy,
            _ if content.is_remote() => match self.download(content).await? {
                Some(copy) => copy,
                None => return Ok(None),
            },
            _ => return Ok(None),
        };
        *self.known.copy.lock() = Some(copy.clone());
        Ok(Some(copy))
    }

    /// Downloads the file to the node's disk, and keeps that copy if it is the only one. Returns `None` if the file does
    /// not fit, and can be read where it is.
    async fn download(&self, content: &Content) -> Result<Option<Content>, Fault> {
        if self.run.spools.lock().len() >= MAX_SPOOLED_FILES {
            let message =
                format!("{MAX_SPOOLED_FILES} files that their server has deleted are not delivered yet; retry them");
            return Err(Fault::new(FaultKind::Outage, message));
        }
        if self.is_read_once() {
            self.check_version().await?;
        }
        let folder = &self.run.undelivered_dir;
        let owned = self.run.undelivered_dir.clone();
        let failed = |error| spool_fault(folder, &error);
        let create = move || {
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&owned)?;
            NamedTempFile::with_prefix_in("partial-", owned).and_then(|file| Ok((file.reopen()?, file)))
        };
        let (handle, file) = blocking(create).await.flatten().map_err(failed)?;
        let size = self.version.size;
        let total = &self.run.saving_bytes;
        let others = total.fetch_add(size, Ordering::Relaxed);
        let _saving = Saving { total, size };
        // A disk that is already full blocks the transfer instead.
        let is_too_large =
            check_space(&handle, 0).is_ok() && check_space(&handle, others.saturating_add(size)).is_err();
        if is_too_large && self.can_continue() {
            tracing::warn!(path = %self.path, size, "a download does not fit on the node's disk, and is delivered without a copy");
            return Ok(None);
        }
        let content = match content.spool_to(handle, folder).await {
            Ok(content) => content,
            Err(fault) => {
                if fault.kind == FaultKind::Changed || self.is_read_once() {
                    self.salvage(file).await;
                }
                return Err(fault);
            }
        };
        let download = Download {
            file,
            version: self.version,
            content: content.clone(),
        };
        if self.is_read_once() || self.known.is_consumed.load(Ordering::Relaxed) {
            self.known.keep(&self.run, &self.path, download).await;
        } else {
            *self.known.download.lock() = Some(download);
        }
        Ok(Some(content))
    }

    /// Leaves a download to an operator if it cannot be trusted, and yet may be all that remains of the file.
    async fn salvage(&self, file: NamedTempFile) {
        let length = file.as_file().metadata().map_or(0, |metadata| metadata.len());
        let length = if self.run.encryption.lock().is_some() {
            argosy_storage::encrypted::plain_size(length)
        } else {
            length
        };
        let may_be_complete = length == self.version.size || !self.endpoint.capabilities().exact_sizes;
        if length > 0
            && (may_be_complete || self.is_read_once() || self.endpoint.version(&self.path).await == Ok(None))
            && let Some(copy) = self.run.persist(file, &self.path).await
        {
            self.known.was_opened.store(false, Ordering::Relaxed);
            self.run.salvaged.lock().push((self.path.clone(), length, copy));
        }
    }
}

impl Knowledge {
    /// Keeps `download` until it is delivered, because it is the only copy of the file at `source`.
    pub(super) async fn keep(&self, run: &EndpointContext, source: &VirtualPath, download: Download) {
        let Download {
            file, version, content, ..
        } = download;
        // Even without a name, the open file can be delivered.
        let mut path = run.persist(file, source).await;
        if self.back_up(&content).await
            && let Some(copy) = path.take()
        {
            path = remove_copy(copy).await;
        }
        run.spools
            .lock()
            .insert(source.clone(), Spool { version, content, path });
    }

    /// Stores `copy` where every node finds it. Returns whether it did.
    async fn back_up(&self, copy: &Content) -> bool {
        let Some(Backup { endpoint, path, .. }) = self.backup.get() else {
            return false;
        };
        let chunks = copy.stream().map_err(|fault| VfsError::Io(fault.message));
        let stored = endpoint.caller().create_file(path, chunks).await;
        stored
            .inspect_err(|error| tracing::warn!(%error, %path, "failed to store the only copy of a file"))
            .is_ok()
    }
}

/// Returns a name for a copy of `source` from which an operator can recognize the file.
pub fn copy_name(id: &str, source: &VirtualPath) -> String {
    let name = source.file_name().unwrap_or_default().iter().take(MAX_COPY_NAME_BYTES);
    let name: String = name
        .map(|&byte| if byte.is_ascii_graphic() { char::from(byte) } else { '_' })
        .collect();
    format!("{id}-{name}")
}

/// Removes a file from the node's disk. Returns its path if it remains.
async fn remove_copy(path: PathBuf) -> Option<PathBuf> {
    let owned = path.clone();
    let error = blocking(move || std::fs::remove_file(owned)).await.flatten().err()?;
    tracing::warn!(%error, path = %path.display(), "failed to remove the copy of a file");
    Some(path)
}

impl Backup {
    /// Returns the copy, if there is one.
    pub(super) async fn content(&self, run: &Arc<EndpointContext>) -> Result<Option<Content>, Fault> {
        let version = self.endpoint.version(&self.path).or_fault(&self.endpoint).await?;
        Ok(version.map(|version| {
            Content::stored(StoredFile {
                run: run.clone(),
                endpoint: self.endpoint.clone(),
                path: self.path.clone(),
                version,
                known: Arc::default(),
            })
        }))
    }
}

impl EndpointContext {
    /// Makes a download of `source` durable and returns its path, unless too many are already.
    async fn persist(&self, file: NamedTempFile, source: &VirtualPath) -> Option<PathBuf> {
        let folder = self.undelivered_dir.clone();
        let path = folder.join(copy_name(&self.new_id().ok()?, source));
        let persist = move || {
            if std::fs::read_dir(&folder)?.count() > 4 * MAX_SPOOLED_FILES {
                return Err(std::io::Error::other(format!("{} is full", folder.display())));
            }
            file.persist(&path)?.sync_all()?;
            std::fs::File::open(folder)?.sync_all().map(|()| path)
        };
        let result = blocking(persist).await.flatten();
        result
            .inspect_err(|error| tracing::warn!(%error, %source, "failed to save a download"))
            .ok()
    }

    /// Returns the downloads that were left to an operator since the last call: the source, the size and the copy of each.
    pub fn take_salvaged(&self) -> Vec<(VirtualPath, u64, PathBuf)> {
        std::mem::take(&mut self.salvaged.lock())
    }

    /// Returns the only copy of the file that was at `path`, if this run has made one.
    pub(super) fn spooled(&self, path: &VirtualPath) -> Option<(FileVersion, Content)> {
        let spools = self.spools.lock();
        spools.get(path).map(|spool| (spool.version, spool.content.clone()))
    }

    /// Removes this node's copy of a file that has been delivered.
    pub(super) async fn remove_spool(&self, path: &VirtualPath) {
        let spool = self.spools.lock().remove(path);
        if let Some(path) = spool.and_then(|spool| spool.path) {
            remove_copy(path).await;
        }
    }
}
