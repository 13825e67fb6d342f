//! Reads and writes of an open file. Everything runs on the storage's pool, except reads from the page cache and writes
//! to tmpfs.
//!
//! See `open` for opening, `close` for closing and `staged` for publishing.

mod close;

use std::io::IoSliceMut;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use argosy_model::catalog::{Durability, Operation};
use argosy_model::path::VirtualPath;
use parking_lot::{Mutex, MutexGuard};
use rustix::io::{Errno, ReadWriteFlags};

use super::content_hash::{DownloadHash, PrefixHash};
use super::handle_authz::CachedPermission;
use super::handle_limits::OpenSlot;
use super::limits::{MAX_INLINE_READ_BYTES, MAX_READ_BYTES, MAX_WRITE_BYTES, SPACE_CHECK_INTERVAL_BYTES};
use super::local::{FaultPoint, FsKind, check_reserve, fstat, is_storage_failure, map_errno};
use super::path_ops::{required_permissions, set_attributes_in_place};
use super::resolve::{MountedPath, OpContext, too_large};
use super::staged::partial::HiddenPartial;
use super::staged::{Stage, StagedUpload};
use super::write_queue::WriteQueue;
use super::{AttributeChange, Attributes, Chunk, FileType, VfsError};

/// Shared state of an [`OpenFile`](super::OpenFile).
pub(super) struct OpenFileInner {
    pub(super) context: OpContext,
    pub(super) mounted: MountedPath,
    /// Virtual path with symbolic links resolved.
    pub(super) path: VirtualPath,
    /// The staged file, or else the file itself. I/O goes through `read_fd` and `write_fd`, which account for rewrites.
    pub(super) fd: Arc<OwnedFd>,
    /// Attributes at the time of the open, for an existing file that was not truncated.
    pub(super) attributes_at_open: Option<Attributes>,
    pub(super) read_permission: Option<CachedPermission>,
    pub(super) write_permission: Option<CachedPermission>,
    pub(super) append: bool,
    pub(super) staged: Option<Arc<StagedUpload>>,
    /// Size of the file that the upload replaces, at the time of the open.
    pub(super) replaced_size: u64,
    /// An interrupted upload that was to replace the file, and that this handle must not continue.
    pub(super) hidden_partial: Option<HiddenPartial>,
    /// Set for a file that is open only for reading, if files are hashed.
    pub(super) download_hash: Option<Box<DownloadHash>>,
    /// Kind of file system, if it could be determined.
    pub(super) fs_kind: Option<FsKind>,
    pub(super) io_state: IoState,
    pub(super) write_queue: WriteQueue,
    pub(super) _slot: OpenSlot,
}

/// Mutable state of an open file.
#[derive(Default)]
pub(super) struct IoState {
    read: AtomicU64,
    /// Number of bytes that make the download complete. Defaults to the file size at open.
    pub(super) expected_bytes: OnceLock<u64>,
    written: AtomicU64,
    /// Offset of the end of the furthest write.
    written_end: AtomicU64,
    /// The file from which the server first copied data into this one.
    pub(super) copied_from: OnceLock<VirtualPath>,
    /// Whether the file was resized in place.
    resized: AtomicBool,
    /// Value of `written` at the last free-space check.
    space_checked_at: AtomicU64,
    /// Whether the file was closed explicitly rather than dropped.
    closed: AtomicBool,
    /// Whether the file system lacks support for non-blocking reads.
    nowait_unsupported: AtomicBool,
    /// The error of a failed in-place write, reported on commit. A staged upload stores its own error.
    error: Mutex<Option<VfsError>>,
}

impl OpenFileInner {
    pub(super) fn read_fd(&self) -> &OwnedFd {
        self.staged.as_ref().map_or(&*self.fd, |staged| staged.read_fd())
    }

    pub(super) fn write_fd(&self) -> &OwnedFd {
        self.staged.as_ref().map_or(&*self.fd, |staged| staged.write_fd())
    }

    /// Returns the staged upload, unless it is a rewrite that has become an edit.
    pub(super) fn upload(&self) -> Option<&StagedUpload> {
        self.staged.as_deref().filter(|staged| !staged.is_edit())
    }

    /// Returns the hash of the staged upload, if files are hashed.
    pub(super) fn upload_hash(&self) -> Option<&Mutex<PrefixHash>> {
        self.upload()?.hash.as_deref()
    }

    /// Returns whether this is an upload that has not been published yet.
    pub(super) fn is_unpublished(&self) -> bool {
        let staged = self.upload().filter(|staged| !staged.is_undecided());
        staged.is_some_and(|staged| staged.read().stage != Stage::Published)
    }

    /// Returns whether this is an undecided rewrite. Its operations may have to apply it, so they must run on the pool.
    pub(super) fn is_undecided(&self) -> bool {
        self.upload().is_some_and(StagedUpload::is_undecided)
    }

    /// See [`StagedUpload::has_deferred_changes`].
    pub(super) fn has_deferred_changes(&self) -> bool {
        self.upload().is_some_and(StagedUpload::has_deferred_changes)
    }

    /// See [`StagedUpload::apply_rewrite`].
    pub(super) fn apply_rewrite(&self) -> Result<(), VfsError> {
        self.upload()
            .map_or(Ok(()), |staged| staged.apply_rewrite(&self.context))
    }

    /// Prepares to write an existing file in place from `offset`. Does nothing to an upload. Runs on the pool.
    pub(super) fn start_edit_at(&self, offset: u64) -> Result<(), VfsError> {
        self.check_not_resuming(offset)?;
        self.apply_rewrite()
    }

    /// Fails if a write at `offset` would continue an interrupted upload in the file that it was to replace. All later
    /// writes then fail too.
    fn check_not_resuming(&self, offset: u64) -> Result<(), VfsError> {
        // After a truncation to zero, there is no old content to mix with.
        let has_old_content = self.upload().is_none_or(StagedUpload::is_undecided);
        match self.hidden_partial {
            Some(hidden) if has_old_content && self.io_state.written.load(Ordering::Relaxed) == 0 => hidden
                .check_first_write(offset)
                .map_err(|error| self.stored_error().get_or_insert(error).clone()),
            _ => Ok(()),
        }
    }

    /// Returns whether a successful commit must guarantee that the data is on disk.
    pub(super) fn is_strict(&self) -> bool {
        self.mounted.storage.spec.durability == Durability::Strict
    }

    /// Returns whether the file is on tmpfs.
    pub(super) fn is_in_memory(&self) -> bool {
        self.fs_kind == Some(FsKind::InMemory)
    }

    /// Returns whether the file is on a local file system.
    pub(super) fn is_local(&self) -> bool {
        matches!(self.fs_kind, Some(FsKind::InMemory | FsKind::LocalDisk))
    }

    /// Returns whether neither this upload nor the file it replaces is larger than `bytes`.
    pub(super) fn frees_at_most(&self, bytes: u64) -> bool {
        self.replaced_size <= bytes && self.io_state.written.load(Ordering::Relaxed) <= bytes
    }

    /// Reads from the page cache on the caller's thread. Returns the number of bytes read, and `true` if the buffer was
    /// filled or the end of the file was reached.
    pub(super) fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> (usize, bool) {
        let mut filled = 0;
        if buffer.len() > MAX_INLINE_READ_BYTES {
            return (0, false);
        }
        while filled < buffer.len() {
            let flags = if self.is_in_memory() {
                ReadWriteFlags::empty()
            } else if self.io_state.nowait_unsupported.load(Ordering::Relaxed) {
                return (filled, false);
            } else {
                ReadWriteFlags::NOWAIT
            };
            let rest = &mut [IoSliceMut::new(&mut buffer[filled..])];
            match rustix::io::preadv2(self.read_fd(), rest, offset + filled as u64, flags) {
                Ok(0) => return (filled, true),
                Ok(read) => filled += read,
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                    self.io_state.nowait_unsupported.store(true, Ordering::Relaxed);
                    return (filled, false);
                }
                Err(_) => return (filled, false),
            }
        }
        (filled, true)
    }

    /// Fills the rest of `chunk`, blocking on the disk if necessary. Runs on the pool.
    pub(super) fn read_rest(&self, offset: u64, mut chunk: Chunk, mut filled: usize) -> Result<Chunk, VfsError> {
        while filled < chunk.len() {
            let read = match self.context.inner.faults.errno(FaultPoint::Read) {
                Some(errno) => Err(errno),
                None => rustix::io::pread(
                    self.read_fd(),
                    &mut chunk.as_mut_slice()[filled..],
                    offset + filled as u64,
                ),
            };
            match read {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(Errno::INTR) => {}
                Err(errno) => {
                    let error = map_errno("reading the file", errno);
                    // On NFS, readers get `ESTALE` when another node replaces the file. That is not a storage failure.
                    if errno != Errno::STALE {
                        let inner = &self.context.inner;
                        inner
                            .health
                            .record_read_failure(&self.mounted.storage.name, &error, &inner.journal);
                        self.fail(&error);
                    }
                    return Err(error);
                }
            }
        }
        chunk.truncate(filled);
        Ok(chunk)
    }

    /// Validates the permission, length and range of a read.
    pub(super) fn check_read(&self, offset: u64, length: usize) -> Result<(), VfsError> {
        self.check_permission(self.read_permission.as_ref())?;
        if length > MAX_READ_BYTES {
            return Err(VfsError::Limit(format!(
                "a read must not exceed {MAX_READ_BYTES} bytes"
            )));
        }
        if offset
            .checked_add(length as u64)
            .is_none_or(|end| end > i64::MAX as u64)
        {
            return Err(VfsError::Unsupported("the offset is out of range".to_owned()));
        }
        Ok(())
    }

    /// Counts bytes sent to the client.
    pub(super) fn count_read(&self, bytes: usize) {
        self.io_state.read.fetch_add(bytes as u64, Ordering::Relaxed);
        self.context
            .session
            .bytes_out
            .fetch_add(bytes as u64, Ordering::Relaxed);
        let counters = self.context.inner.journal.counters();
        counters.sent(self.context.protocol, &self.context.session.service, bytes as u64);
    }

    fn stored_error(&self) -> MutexGuard<'_, Option<VfsError>> {
        let slot = match &self.staged {
            Some(staged) => &staged.error,
            None => &self.io_state.error,
        };
        slot.lock()
    }

    /// Records a rejected or failed write. The upload is missing data and will not be published, even if later writes
    /// succeed.
    pub(super) fn mark_incomplete(&self, error: &VfsError) {
        if self.upload().is_some() && self.write_permission.is_some() {
            self.stored_error().get_or_insert_with(|| error.clone());
        }
    }

    /// Validates the permission, length and range of a write.
    pub(super) fn check_write(&self, offset: u64, length: usize) -> Result<(), VfsError> {
        let result = self.check_permission(self.write_permission.as_ref());
        result.inspect_err(|error| self.mark_incomplete(error))?;
        if length > MAX_WRITE_BYTES {
            return Err(VfsError::Limit(format!(
                "a write must not exceed {MAX_WRITE_BYTES} bytes"
            )));
        }
        if !self.append
            && offset
                .checked_add(length as u64)
                .is_none_or(|end| end > i64::MAX as u64)
        {
            return Err(VfsError::Limit("the offset is out of range".to_owned()));
        }
        if self.append {
            return Ok(());
        }
        self.check_size(offset.saturating_add(length as u64))
    }

    /// Fails if `size` exceeds the upload size limit, which also prevents the upload from being published.
    pub(super) fn check_size(&self, size: u64) -> Result<(), VfsError> {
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
        Err(self.stored_error().get_or_insert(too_large(max)).clone())
    }

    /// Fails if an upload of `bytes` would exceed the size limit or the current free space. Runs on the pool.
    pub(super) fn check_announced_size(&self, bytes: u64) -> Result<(), VfsError> {
        self.check_size(bytes)?;
        check_reserve(&self.fd, self.mounted.storage.spec.reserve.0.saturating_add(bytes))
    }

    /// Returns how many of `length` bytes at `offset` fit within the size limit.
    pub(super) fn clamp_to_size_limit(&self, offset: u64, length: u64) -> u64 {
        let max = self
            .write_permission
            .as_ref()
            .and_then(CachedPermission::max_upload_size);
        max.map_or(length, |max| length.min(max.saturating_sub(offset)))
    }

    /// Applies [`Self::check_size`] to the current size plus `length` bytes. Runs on the pool.
    fn check_appended_size(&self, length: u64) -> Result<(), VfsError> {
        if self
            .write_permission
            .as_ref()
            .and_then(CachedPermission::max_upload_size)
            .is_none()
        {
            return Ok(());
        }
        let size = self.attributes()?.size;
        self.check_size(size.saturating_add(length))
    }

    /// Writes one chunk. Runs on the pool, or inline if it cannot block.
    pub(super) fn write(&self, offset: u64, chunk: &[u8]) -> Result<(), VfsError> {
        self.check_not_resuming(offset)?;
        if let Some(staged) = &self.staged {
            staged.prepare_write(&self.context, offset)?;
        }
        self.write_with(chunk.len() as u64, || {
            let appended = self.staged.as_ref().filter(|_| self.append);
            let _appending = appended.map(|staged| staged.appending.lock());
            // For an in-place append the kernel finds the end of the file, but it still rejects an out-of-range offset.
            let offset = if self.append { self.attributes()?.size } else { offset };
            self.write_all(offset, chunk)?;
            if let Some(hash) = self.upload_hash() {
                hash.lock().record_write(offset, chunk);
            }
            Ok((offset..offset + chunk.len() as u64, ()))
        })
    }

    /// Runs `change`, which writes at most `bytes` and returns the range it wrote, with the checks and accounting that
    /// every write needs. Runs on the pool.
    pub(super) fn write_with<T>(
        &self,
        bytes: u64,
        change: impl FnOnce() -> Result<(Range<u64>, T), VfsError>,
    ) -> Result<T, VfsError> {
        if self.io_state.closed.load(Ordering::SeqCst) {
            return Err(VfsError::Unsupported(
                "the file was closed before this write".to_owned(),
            ));
        }
        if let Some(error) = self.stored_error().clone() {
            return Err(error);
        }
        let result = self.check_space(bytes).and_then(|()| match &self.staged {
            // The read lock prevents this node from publishing, moving or taking over the upload during the write.
            Some(staged) => {
                let state = staged.read();
                staged.check_not_taken_over(&state)?;
                state.authorize_change(&self.context, Operation::Overwrite)?;
                let changed = change();
                staged.mark_changed();
                let (written, result) = changed?;
                if state.stage == Stage::Active {
                    staged.record_write(written.start, written.end);
                }
                Ok((written, result))
            }
            None => change(),
        });
        match result {
            Ok((written, result)) => {
                let bytes = written.end - written.start;
                self.io_state.written.fetch_add(bytes, Ordering::Relaxed);
                self.io_state.written_end.fetch_max(written.end, Ordering::Relaxed);
                self.context.session.bytes_in.fetch_add(bytes, Ordering::Relaxed);
                let counters = self.context.inner.journal.counters();
                counters.received(self.context.protocol, &self.context.session.service, bytes);
                self.write_queue.start_writeback(self, written.end);
                Ok(result)
            }
            Err(error) => {
                if is_storage_failure(&error) {
                    self.handle_storage_failure(&error);
                }
                self.mark_incomplete(&error);
                Err(error)
            }
        }
    }

    fn write_all(&self, offset: u64, chunk: &[u8]) -> Result<(), VfsError> {
        self.context.inner.faults.check(FaultPoint::Write)?;
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::LoseFileTail)
            && offset >= 256 * 1024
        {
            return Ok(());
        }
        let mut total_written = 0;
        while total_written < chunk.len() {
            match rustix::io::pwrite(self.write_fd(), &chunk[total_written..], offset + total_written as u64) {
                Ok(0) => {
                    return Err(VfsError::Io(
                        "writing the file: the storage accepted no data".to_owned(),
                    ));
                }
                Ok(written) => total_written += written,
                Err(Errno::INTR) => {}
                Err(errno) => return Err(map_errno("writing the file", errno)),
            }
        }
        Ok(())
    }

    /// Rejects a write once the free space has dropped below the storage's reserve.
    fn check_space(&self, length: u64) -> Result<(), VfsError> {
        if self.append {
            self.check_appended_size(length)?;
        }
        let reserve = self.mounted.storage.spec.reserve.0;
        let written = self.io_state.written.load(Ordering::Relaxed) + length;
        let checked = self.io_state.space_checked_at.load(Ordering::Relaxed);
        if reserve == 0 || written < checked.saturating_add(SPACE_CHECK_INTERVAL_BYTES) {
            return Ok(());
        }
        self.io_state.space_checked_at.store(written, Ordering::Relaxed);
        check_reserve(&self.fd, reserve)
    }

    /// Handles a storage failure by failing this upload and marking the storage as unhealthy.
    fn handle_storage_failure(&self, error: &VfsError) {
        let inner = &self.context.inner;
        inner
            .health
            .record_failure(&self.mounted.storage.name, error, &inner.journal);
        self.fail(error);
    }

    /// Makes the commit fail, because data may have been lost.
    fn fail(&self, error: &VfsError) {
        if self.write_permission.is_none() {
            return;
        }
        if let Some(staged) = &self.staged {
            staged.fail(error);
        }
        self.stored_error().get_or_insert_with(|| error.clone());
    }

    /// Returns the number of bytes read and written so far.
    pub(super) fn bytes_transferred(&self) -> (u64, u64) {
        let io_state = &self.io_state;
        (
            io_state.read.load(Ordering::Relaxed),
            io_state.written.load(Ordering::Relaxed),
        )
    }

    /// Returns the current attributes. Runs on the pool.
    pub(super) fn attributes(&self) -> Result<Attributes, VfsError> {
        if let Some(staged) = &self.staged {
            return staged.attributes();
        }
        fstat(&*self.fd)
            .map(|metadata| metadata.attributes)
            .map_err(|errno| map_errno("reading the file's metadata", errno))
    }

    /// Changes attributes. For the session's own upload, the write permission is enough. Runs on the pool, or inline if
    /// it cannot block.
    pub(super) fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        self.try_set_attributes(change).inspect_err(|error| {
            // Without its size, a replacement would be applied as an edit and keep the end of the old file.
            if change.size.is_some() && self.has_deferred_changes() {
                self.mark_incomplete(error);
            }
        })
    }

    fn try_set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        if let Some(size) = change.size {
            self.context.check_upload_size(size)?;
        }
        let change = &AttributeChange {
            mode: change
                .mode
                .map(|mode| self.context.keep_group_access(&self.path, FileType::File, mode)),
            ..change.clone()
        };
        if let Some(staged) = self.upload().filter(|staged| staged.is_undecided()) {
            self.check_permission(self.write_permission.as_ref())?;
            if staged.set_rewrite_attributes(&self.context, change)? {
                return Ok(());
            }
        }
        match self.upload() {
            Some(staged) if self.write_permission.is_some() => {
                self.authorize_upload_attributes(staged, change)?;
                staged.set_attributes(change)
            }
            Some(_) => Err(VfsError::Unsupported("the file was not opened for writing".to_owned())),
            None => {
                // Without this check, the grants of a new mount would apply to a file from the old one.
                let access = self.context.access()?;
                self.mounted.check_mounted(&access, Operation::SetAttributes)?;
                for permission in required_permissions(change) {
                    self.context.authorize(permission, &self.mounted.path)?;
                    self.context.authorize(permission, &self.path)?;
                }
                self.io_state.resized.fetch_or(change.size.is_some(), Ordering::Relaxed);
                set_attributes_in_place(self.write_fd(), change, self.write_permission.is_some())
            }
        }
    }

    /// Authorizes an attribute change on an upload. The write permission is enough while it is staged. Once it is
    /// published, the usual permissions apply.
    fn authorize_upload_attributes(&self, staged: &StagedUpload, change: &AttributeChange) -> Result<(), VfsError> {
        self.check_permission(self.write_permission.as_ref())?;
        let state = staged.read();
        required_permissions(change).try_for_each(|permission| state.authorize_change(&self.context, permission))
    }

    /// Performs an fsync requested by the client. Runs on the pool.
    pub(super) fn sync(&self) -> Result<(), VfsError> {
        if let Some(error) = self.stored_error().clone() {
            return Err(error);
        }
        // The client expects an edit to survive a crash from now on.
        self.apply_rewrite()?;
        let changes = self.staged.as_ref().map(|staged| staged.change_count());
        let inner = &self.context.inner;
        let synced = inner
            .sync_file(&self.mounted.storage.name, self.write_fd())
            .map_err(|error| VfsError::Io(error.to_string()));
        match (&synced, &self.staged, changes) {
            (Err(error), ..) => self.handle_storage_failure(error),
            (Ok(()), Some(staged), Some(changes)) => staged.mark_synced(changes),
            _ => {}
        }
        synced
    }
}
