//! The state of an open file: its permissions, limits and byte counts. `close` ends it and records its event.

mod close;
mod created;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use argosy_events::tracking::Tracking;
use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_storage::{
    Backend, File, FileState, Location, MountedPath, OpenOptions, OpenResult, Policy, Request, Resumable, WritableFile,
};
use argosy_util::error::Message;
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;

use self::created::CreatedContent;
use super::context::OpContext;
use super::events::content_hash::DownloadHash;
use super::handle::authz::CachedPermission;
use super::handle::limits::OpenSlot;
use super::limits::{MAX_READ_BYTES, MAX_WRITE_BYTES};
use super::quota::{FileQuota, Growth, TrackedFile};
use super::upload::open::OpenUpload;
use super::upload::overlap::Overlap;
use super::upload::scan::ScanLimit;
use super::{AttributeChange, PendingDownload, VfsError};

/// The least time between two reports that a file is in use.
const USE_INTERVAL_MILLIS: i64 = 1_000;

/// The files that need special treatment at a sync or commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    /// A download, an upload, or a file that its backend edits.
    Ordinary,
    /// A new file that was opened without truncating it, and not exclusively.
    Created,
    /// Such a file that was opened for appending.
    CreatedLog,
    /// A file that is edited in a copy. The edit scans and charges each copy itself.
    Edit,
}

impl FileKind {
    /// Opens a file on `backend` for writing, and classifies it.
    pub(super) async fn open(
        backend: &dyn Backend,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<(Arc<dyn WritableFile>, Self), VfsError> {
        let mut file = backend.open_for_writing(request, options).await?;
        if Self::of(file.open_result(), options) == Self::CreatedLog && !backend.capabilities().edits_in_place {
            file.release(false).await;
            if let Some(log) = created::start_log(backend, request, options).boxed().await? {
                return Ok((log, Self::CreatedLog));
            }
            file = backend.open_for_writing(request, options).await?;
        }
        let kind = Self::of(file.open_result(), options);
        Ok((file, kind))
    }

    fn of(opened: &OpenResult, options: &OpenOptions) -> Self {
        let is_new = opened.existing_size.is_none() && opened.resumed_size == 0;
        let is_remote = opened.location.mounted.storage.spec.is_remote();
        if options.starts_new_file() || !is_new || is_remote {
            Self::Ordinary
        } else if options.append {
            Self::CreatedLog
        } else if options.create {
            Self::Created
        } else {
            Self::Ordinary
        }
    }
}

/// A file of a backend, by what it is open for.
pub(super) enum BackendFile {
    Reading(Arc<dyn File>),
    Writing(Arc<dyn WritableFile>),
    Resuming(Arc<dyn WritableFile>, Arc<dyn Resumable>),
}

impl BackendFile {
    fn file(&self) -> Arc<dyn File> {
        match self {
            Self::Reading(file) => file.clone(),
            Self::Writing(file) | Self::Resuming(file, _) => file.clone(),
        }
    }
}

/// Shared state of an [`OpenFile`](super::OpenFile).
pub(super) struct OpenFileInner {
    pub(super) context: OpContext,
    /// What `opened` can do in any case.
    pub(super) file: Arc<dyn File>,
    opened: BackendFile,
    pub(super) read_permission: Option<CachedPermission>,
    pub(super) write_permission: Option<CachedPermission>,
    pub(super) append: bool,
    pub(super) kind: FileKind,
    /// Whether an upload accepts no more writes once another handle has published it.
    pub(super) ends_when_published: bool,
    /// Whether the handle continues one whose upload has been published and recorded.
    pub(super) is_successor: AtomicBool,
    /// Whether the client asked to read the interrupted upload that it has opened.
    pub(super) is_reading_partial: bool,
    /// When the file was last reported to be in use, in Unix milliseconds.
    last_use: AtomicI64,
    /// Set for a resumed upload.
    pub(super) overlap: Mutex<Option<Overlap>>,
    /// Set for a published file that is open only for reading, if files are hashed.
    pub(super) download_hash: Option<Box<DownloadHash>>,
    pub(super) quota: Option<Box<FileQuota>>,
    scan_limit: Option<ScanLimit>,
    pub(super) pending_download: Option<PendingDownload>,
    _hold: Option<Arc<()>>,
    _counted: Option<Arc<()>>,
    _tracked: Option<Arc<TrackedFile>>,
    _listed: Option<OpenUpload>,
    pub(super) io_state: IoState,
    _slot: OpenSlot,
}

/// Mutable state of an open file.
#[derive(Default)]
pub(super) struct IoState {
    read: AtomicU64,
    /// Number of bytes that make the download complete. Defaults to the file size at open.
    pub(super) expected_bytes: OnceLock<u64>,
    written: AtomicU64,
    /// Writes pass this lock in order, so that one that waits for room is not overtaken.
    write_turn: tokio::sync::Mutex<()>,
    /// Offset of the end of the furthest write.
    written_end: AtomicU64,
    /// Kept only for [`FileKind::Created`].
    created: Mutex<CreatedContent>,
    /// The file from which the server first copied data into this one.
    pub(super) copied_from: OnceLock<VirtualPath>,
    /// The identity of the file of which this is a complete copy.
    pub(super) original: OnceLock<Tracking>,
    /// The identity that the caller has chosen for a new file.
    pub(super) assigned: OnceLock<Tracking>,
    /// Whether the file was closed explicitly rather than dropped.
    closed: AtomicBool,
}

impl OpenFileInner {
    /// Wraps a file that a backend has opened with a request of `context`.
    pub(super) fn new(
        context: &OpContext,
        opened: BackendFile,
        kind: FileKind,
        append: bool,
        mut slot: OpenSlot,
    ) -> Self {
        let file = opened.file();
        let info = file.open_result();
        slot.add_descriptors(info.extra_descriptors);

        let is_download = info.granted.write().is_none() && info.attributes.is_some();
        let pending_download = if is_download {
            info.attributes
                .as_ref()
                .and_then(|file| PendingDownload::new(context, &info.location, file))
        } else {
            None
        };

        let file = Self {
            context: context.clone(),
            quota: match kind {
                FileKind::Edit => None,
                _ => FileQuota::new(context, info),
            },
            scan_limit: (info.granted.write()).and_then(|_| ScanLimit::at(context, &info.location.mounted)),
            _tracked: context.track(&file),
            _listed: (info.granted.write()).and_then(|_| OpenUpload::new(context, &info.location)),
            kind,
            ends_when_published: false,
            is_successor: AtomicBool::new(false),
            _counted: info
                .granted
                .write()
                .map(|_| context.inner.count_upload(&info.location.mounted.storage)),
            _hold: pending_download.as_ref().and_then(PendingDownload::hold_earlier),
            pending_download,
            is_reading_partial: false,
            overlap: Mutex::default(),
            last_use: AtomicI64::new(context.inner.clock.now().0),
            // A resumed upload cannot be read, because its data is incomplete and has not been scanned.
            read_permission: (info.granted.read() && !info.is_resumed).then(|| CachedPermission::new(Operation::Read)),
            write_permission: info.granted.write().map(CachedPermission::new),
            file,
            opened,
            append,
            download_hash: (is_download && context.inner.hashes_files()).then(Box::default),
            io_state: IoState::default(),
            _slot: slot,
        };

        // Prime the permission cache while `Access` is at hand, so that the first read or write need not rebuild it. A
        // denial is reported by that first call.
        if let Ok(access) = context.access() {
            for permission in [&file.read_permission, &file.write_permission].into_iter().flatten() {
                let _ = file.check_permission_in(&access, permission);
            }
        }

        context.set_caching(false);
        file
    }

    /// Returns the means to write, or fails if the file is read-only.
    pub(super) fn writer(&self) -> Result<&dyn WritableFile, VfsError> {
        match &self.opened {
            BackendFile::Reading(_) => Err(VfsError::Unsupported("the file was not opened for writing".into())),
            BackendFile::Writing(file) | BackendFile::Resuming(file, _) => Ok(&**file),
        }
    }

    /// Returns the progress of a resumable upload, or fails for any other file.
    pub(super) fn resumable(&self) -> Result<&dyn Resumable, VfsError> {
        match &self.opened {
            BackendFile::Resuming(_, resumable) => Ok(&**resumable),
            BackendFile::Reading(_) | BackendFile::Writing(_) => Err(VfsError::unsupported("resuming this upload")),
        }
    }

    /// Makes later writes and the commit fail. A read-only file has neither.
    pub(super) fn fail(&self, error: &VfsError) {
        if let Ok(writer) = self.writer() {
            writer.fail(error);
        }
    }

    /// Returns the error with which the commit would fail.
    pub(super) fn failure(&self) -> Option<VfsError> {
        self.writer().ok()?.failure()
    }

    /// Returns the path under which the file was opened.
    pub(super) fn mounted(&self) -> &MountedPath {
        &self.file.open_result().location.mounted
    }

    /// Returns the current path, which differs after a rename.
    pub(super) fn location(&self) -> Location {
        let current = self.file.current_location();
        current.unwrap_or_else(|| self.file.open_result().location.clone())
    }

    /// Returns whether a sync must publish an upload, because the client takes it for an edit.
    pub(super) fn publishes_on_sync(&self) -> bool {
        if self.write_permission.is_none() || self.file.state() != FileState::Staged {
            return false;
        }
        let is_created = self.append || self.kind == FileKind::Created;
        self.file.open_result().attributes.is_some() || is_created && self.may_edit_created()
    }

    /// Records a rejected or failed write. The upload is missing data and will not be published, even if later writes
    /// succeed.
    pub(super) fn mark_incomplete(&self, error: &VfsError) {
        if self.write_permission.is_some() && self.file.state() != FileState::InPlace {
            self.fail(error);
        }
    }

    /// Writes one chunk that [`check_write`](Self::check_write) has accepted.
    pub(super) async fn write(&self, offset: u64, chunk: Bytes) -> Result<(), VfsError> {
        self.note_use();

        let length = chunk.len() as u64;
        let retried = (self.context.is_retry() && !self.append).then(|| chunk.clone());
        // Request the lock without a cooperative yield, which could change the order of writes.
        let turn = tokio::task::unconstrained(self.io_state.write_turn.lock()).await;
        self.admit(Growth::Write { offset, length }).await?;
        self.context.make_room(self.mounted(), length).await;

        // The write takes its place in the backend's order before the next one is admitted.
        let mut write = self.writer()?.write_at(offset, chunk);
        let finished = write.as_mut().now_or_never();
        drop(turn);
        match finished {
            Some(result) => result?,
            None => write.await?,
        }
        self.count_written(offset, length);

        // Compare only now, because reading first would change the order of the writes.
        if let Some(chunk) = retried {
            let checked = self.context.check_retry_data(offset, &chunk).boxed().await;
            checked.inspect_err(|error| self.fail(error))?;
        }
        Ok(())
    }

    /// Keeps the transfers from taking an earlier version while its sender is writing the next one.
    fn note_use(&self) {
        let now = self.context.inner.clock.now().0;
        if self.file.open_result().existing_size.is_some()
            && now - self.last_use.load(Ordering::Relaxed) >= USE_INTERVAL_MILLIS
        {
            self.last_use.store(now, Ordering::Relaxed);
            let context = self.context.clone();
            let location = self.location();
            tokio::spawn(async move { context.note_use(&location).await });
        }
    }

    /// Lets the storage copy up to `length` bytes from `source`. See [`WritableFile::copy_from`].
    pub(super) async fn copy_from(
        &self,
        source: &Self,
        source_offset: u64,
        offset: u64,
        mut length: u64,
    ) -> Result<Option<u64>, VfsError> {
        if self.context.is_retry() {
            return Ok(None);
        }
        if self.quota.is_some() {
            length = length.min(source.file.attributes().await?.size.saturating_sub(source_offset));
            if self.append || length == 0 {
                return Ok(None);
            }
            self.admit(Growth::Write { offset, length }).await?;
        }
        let copied = self
            .writer()?
            .copy_from(&*source.file, source_offset, offset, length)
            .await?;
        // How much a copy writes is known only afterwards. The room is for the next step.
        self.context.make_room(self.mounted(), copied.unwrap_or(0)).await;
        Ok(copied.inspect(|copied| self.count_written(offset, *copied)))
    }

    fn count_written(&self, offset: u64, bytes: u64) {
        if self.kind == FileKind::Created {
            self.io_state
                .created
                .lock()
                .record_write(offset..offset.saturating_add(bytes));
        }
        self.io_state.written.fetch_add(bytes, Ordering::Relaxed);
        self.io_state
            .written_end
            .fetch_max(offset.saturating_add(bytes), Ordering::Relaxed);
        self.context.session.bytes_in.fetch_add(bytes, Ordering::Relaxed);
        let counters = self.context.inner.journal.counters();
        counters.received(self.context.protocol, &self.context.session.service, bytes);
    }

    /// Changes attributes. For the session's own upload, the write permission is enough.
    pub(super) async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        self.check_attributes(change).inspect_err(|error| {
            // A failed resize fails the whole upload. Without its size, a replacement would be applied as an edit and
            // keep the end of the old file.
            if change.size.is_some() && self.file.state() == FileState::Undecided {
                self.fail(error);
            }
        })?;
        let apply = self.file.set_attributes(change);
        if self.write_permission.is_none() {
            return self.context.charge_resize(self.mounted(), change.size, apply).await;
        }
        if let Some(size) = change.size {
            *self.overlap.lock() = None;
            self.admit(Growth::Resize(size)).await?;
        }
        apply.await?;
        if let Some(size) = change.size {
            self.io_state.created.lock().record_size(size);
        }
        Ok(())
    }

    fn check_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        change
            .size
            .map_or(Ok(()), |size| self.context.check_upload_size(size))?;
        change.size.map_or(Ok(()), |size| self.check_scannable(size))?;
        match &self.write_permission {
            Some(permission) if self.file.state() != FileState::InPlace => self.check_permission(Some(permission)),
            _ => Ok(()),
        }
    }

    /// Validates the permission, length and range of a read.
    pub(super) fn check_read(&self, offset: u64, length: usize) -> Result<(), VfsError> {
        if self.is_reading_partial {
            return Err(VfsError::Denied(Operation::Read));
        }
        self.check_permission(self.read_permission.as_ref())?;
        if length > MAX_READ_BYTES {
            return Err(VfsError::Limit(Message::new(format!(
                "a read must not exceed {MAX_READ_BYTES} bytes"
            ))));
        }
        if offset
            .checked_add(length as u64)
            .is_none_or(|end| end > i64::MAX as u64)
        {
            return Err(VfsError::Unsupported("the offset is out of range".into()));
        }
        Ok(())
    }

    /// Counts bytes sent to the client.
    pub(super) fn count_read(&self, offset: u64, bytes: usize) {
        if let Some(pending_download) = &self.pending_download {
            pending_download.note_read(offset, bytes);
        }
        self.io_state.read.fetch_add(bytes as u64, Ordering::Relaxed);
        self.context
            .session
            .bytes_out
            .fetch_add(bytes as u64, Ordering::Relaxed);
        let counters = self.context.inner.journal.counters();
        counters.sent(self.context.protocol, &self.context.session.service, bytes as u64);
    }

    /// Validates the permission, length and range of a write.
    pub(super) fn check_write(&self, offset: u64, length: usize) -> Result<(), VfsError> {
        let result = self.check_permission(self.write_permission.as_ref());
        result.inspect_err(|error| self.mark_incomplete(error))?;
        // Fail the write already if the storage would refuse the commit, because some clients drop the error of a
        // close.
        self.context.inner.posix.check_not_refused(&self.mounted().storage)?;
        if length > MAX_WRITE_BYTES {
            return Err(VfsError::Limit(Message::new(format!(
                "a write must not exceed {MAX_WRITE_BYTES} bytes"
            ))));
        }
        if !self.append
            && offset
                .checked_add(length as u64)
                .is_none_or(|end| end > i64::MAX as u64)
        {
            return Err(VfsError::Limit("the offset is out of range".into()));
        }
        if self.append {
            let opened = self.file.open_result();
            let size_at_open = opened.attributes.as_ref().map_or(opened.resumed_size, |file| file.size);
            return self.check_scannable(size_at_open + self.bytes_transferred().1 + length as u64);
        }
        self.check_size(offset.saturating_add(length as u64))
    }

    fn check_scannable(&self, size: u64) -> Result<(), VfsError> {
        let Some(limit) = &self.scan_limit else { return Ok(()) };
        limit.check(&self.context, &self.file.open_result().location, size)
    }

    /// Fails if `size` exceeds the size limit of uploads or of a scanner, which also prevents the upload from being published.
    pub(super) fn check_size(&self, size: u64) -> Result<(), VfsError> {
        self.check_scannable(size).inspect_err(|error| self.fail(error))?;
        let Some(max) = self
            .write_permission
            .as_ref()
            .and_then(CachedPermission::max_upload_size)
        else {
            return Ok(());
        };
        if size <= max {
            return Ok(());
        }
        let error = VfsError::too_large(max);
        self.fail(&error);
        Err(self.failure().unwrap_or(error))
    }

    /// Returns how many of `length` bytes at `offset` fit within the size limit.
    pub(super) fn clamp_to_size_limit(&self, offset: u64, length: u64) -> u64 {
        let max = self
            .write_permission
            .as_ref()
            .and_then(CachedPermission::max_upload_size);
        max.map_or(length, |max| length.min(max.saturating_sub(offset)))
    }

    /// Returns the number of bytes read and written so far.
    pub(super) fn bytes_transferred(&self) -> (u64, u64) {
        let io_state = &self.io_state;
        (
            io_state.read.load(Ordering::Relaxed),
            io_state.written.load(Ordering::Relaxed),
        )
    }
}
