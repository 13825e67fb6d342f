//! Reads and writes of an open file. Everything runs on the storage's pool, except reads from the page cache.
//!
//! See `open` for opening, `handle` for the choice of thread and `staged` for publishing.

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use argosy_model::catalog::{Durability, Operation};
use argosy_util::error::Explain;
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use super::archive::{KeptOnce, is_removed};
use super::path_ops::set_attributes_in_place;
use super::pool::Pool;
use super::resolve::OpContext;
use super::staged::{Stage, StagedUpload, not_inspectable, resume_record};
use super::sys::{FaultPoint, FsKind, check_reserve, fstat, map_errno, os};
use super::write_queue::WriteQueue;
use super::{Posix, PosixSettings};
use crate::file::not_writable;
use crate::limits::{MAX_INLINE_READ_BYTES, SPACE_CHECK_INTERVAL_BYTES};
use crate::{
    AttributeChange, Attributes, Chunk, ClientId, Committed, FileId, FileType, Observation, OpenResult, PrefixHash,
    StorageError,
};

/// An open file. Unless that cannot block, its last reference must be dropped on the pool.
pub(super) struct PosixFile {
    pub(super) context: OpContext,
    pub(super) info: OpenResult,
    /// The staged file, or else the file itself. I/O goes through `read_fd` and `write_fd`, which account for rewrites.
    pub(super) fd: Arc<OwnedFd>,
    pub(super) append: bool,
    pub(super) staged: Option<Arc<StagedUpload>>,
    /// Kind of file system, if it could be determined.
    pub(super) fs_kind: Option<FsKind>,
    pub(super) io_state: IoState,
    pub(super) write_queue: WriteQueue,
    pub(super) _count: HandleCount,
}

/// Mutable state of an open file.
#[derive(Default)]
pub(super) struct IoState {
    written: AtomicU64,
    /// Whether the file was resized in place.
    resized: AtomicBool,
    original_kept: KeptOnce,
    /// Value of `written` at the last free-space check.
    space_checked_at: AtomicU64,
    /// Whether the file was committed or released.
    pub(super) closed: AtomicBool,
    /// Whether the file system lacks support for non-blocking reads.
    nowait_unsupported: AtomicBool,
    /// The error of a failed in-place write, reported on commit. A staged upload stores its own error.
    error: Mutex<Option<StorageError>>,
}

/// Counts a handle among those that its client has on a file, until it is dropped.
pub(super) struct HandleCount {
    posix: Arc<Posix>,
    client: Option<ClientId>,
    pub(super) identity: FileId,
}

impl HandleCount {
    /// Also returns whether the client has the file open through another handle.
    pub(super) fn new(context: &OpContext, identity: FileId) -> (Self, bool) {
        let posix = context.posix.clone();
        let client = context.caller.client;
        let is_shared = client.is_some_and(|client| posix.uploads.add_handle((client, identity)));
        (
            Self {
                posix,
                client,
                identity,
            },
            is_shared,
        )
    }
}

impl Drop for HandleCount {
    fn drop(&mut self) {
        if let Some(client) = self.client {
            self.posix.uploads.remove_handle((client, self.identity));
        }
    }
}

impl PosixFile {
    pub(super) fn pool(&self) -> Pool {
        self.context.posix.pool(&self.info.location.mounted.storage)
    }

    pub(super) fn is_writable(&self) -> bool {
        self.info.granted.write().is_some()
    }

    fn observe(&self, observation: Observation<'_>) {
        self.context
            .posix
            .observe(&self.info.location.mounted.storage.name, observation);
    }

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

    /// See [`StagedUpload::has_deferred_changes`].
    pub(super) fn has_deferred_changes(&self) -> bool {
        self.upload().is_some_and(StagedUpload::has_deferred_changes)
    }

    /// See [`StagedUpload::apply_rewrite`].
    pub(super) fn apply_rewrite(&self) -> Result<(), StorageError> {
        self.upload()
            .map_or(Ok(()), |staged| staged.apply_rewrite(&self.context))
    }

    /// Prepares to write an existing file in place from `offset`. Does nothing to an upload. Runs on the pool.
    pub(super) fn start_edit_at(&self, offset: u64) -> Result<(), StorageError> {
        self.check_not_resuming(offset)?;
        self.apply_rewrite()
    }

    /// Fails if a write at `offset` would continue an interrupted upload in the file that it was to replace. All later
    /// writes then fail too.
    fn check_not_resuming(&self, offset: u64) -> Result<(), StorageError> {
        // After a truncation to zero, there is no old content to mix with.
        let has_old_content = self.upload().is_none_or(StagedUpload::is_undecided);
        match self.info.hidden_upload {
            Some(hidden) if has_old_content && self.io_state.written.load(Ordering::Relaxed) == 0 => hidden
                .check_first_write(offset)
                .map_err(|error| self.stored_error().get_or_insert(error).clone()),
            _ => Ok(()),
        }
    }

    /// Returns whether a successful commit must guarantee that the data is on disk.
    pub(super) fn is_strict(&self) -> bool {
        self.info.location.mounted.storage.settings().durability == Durability::Strict
    }

    /// Returns whether the file is on a local file system.
    pub(super) fn is_local(&self) -> bool {
        matches!(self.fs_kind, Some(FsKind::InMemory | FsKind::LocalDisk))
    }

    /// Reads from the page cache on the caller's thread. Returns the number of bytes read, and `true` if the buffer was
    /// filled or the end of the file was reached.
    pub(super) fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> (usize, bool) {
        let mut filled = 0;
        if buffer.len() > MAX_INLINE_READ_BYTES {
            return (0, false);
        }

        while filled < buffer.len() {
            let position = offset + filled as u64;
            // tmpfs keeps all files in the page cache, and rejects `NOWAIT`.
            let read = if self.fs_kind == Some(FsKind::InMemory) {
                rustix::io::pread(self.read_fd(), &mut buffer[filled..], position)
            } else if self.io_state.nowait_unsupported.load(Ordering::Relaxed) {
                return (filled, false);
            } else {
                os::read_cached(self.read_fd(), &mut buffer[filled..], position)
            };

            match read {
                Ok(0) => return (filled, true),
                Ok(read) => filled += read,
                Err(Errno::INTR) => {}
                Err(Errno::NOTSUP | Errno::NOSYS) => {
                    self.io_state.nowait_unsupported.store(true, Ordering::Relaxed);
                    return (filled, false);
                }
                Err(_) => return (filled, false),
            }
        }

        (filled, true)
    }

    /// Fills the rest of `chunk`, blocking on the disk if necessary. Runs on the pool.
    pub(super) fn read_rest(&self, offset: u64, mut chunk: Chunk, mut filled: usize) -> Result<Chunk, StorageError> {
        while filled < chunk.len() {
            let read = match self.context.posix.faults.errno(FaultPoint::Read) {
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
                        self.observe(Observation::ReadFailed(&error));
                        self.fail(&error);
                    }
                    return Err(error);
                }
            }
        }

        chunk.truncate(filled);
        Ok(chunk)
    }

    pub(super) fn stored_error(&self) -> MutexGuard<'_, Option<StorageError>> {
        let slot = match &self.staged {
            Some(staged) => &staged.error,
            None => &self.io_state.error,
        };
        slot.lock()
    }

    /// Records a rejected or failed write. The upload is missing data and will not be published, even if later writes
    /// succeed.
    pub(super) fn mark_incomplete(&self, error: &StorageError) {
        if self.upload().is_some() && self.is_writable() {
            self.stored_error().get_or_insert_with(|| error.clone());
        }
    }

    /// Fails if an upload of `bytes` would exceed the current free space. Runs on the pool.
    pub(super) fn check_announced_size(&self, bytes: u64) -> Result<(), StorageError> {
        check_reserve(
            &self.fd,
            self.info
                .location
                .mounted
                .storage
                .settings()
                .reserve
                .0
                .saturating_add(bytes),
        )
    }

    /// Fails if `length` more bytes would exceed the upload size limit, which also makes the commit fail.
    fn check_appended_size(&self, length: u64) -> Result<(), StorageError> {
        match self
            .context
            .caller
            .policy
            .check_upload_size(self.attributes()?.size.saturating_add(length))
        {
            Err(error @ StorageError::Limit(_)) => Err(self.stored_error().get_or_insert(error).clone()),
            result => result,
        }
    }

    /// Writes one chunk. Runs on the pool.
    pub(super) fn write(&self, offset: u64, chunk: &[u8]) -> Result<(), StorageError> {
        self.check_not_resuming(offset)?;
        match &self.staged {
            Some(staged) if self.append => staged.apply_rewrite(&self.context)?,
            Some(staged) => staged.prepare_write(&self.context, offset)?,
            None => {}
        }
        self.write_with(chunk.len() as u64, || {
            if !self.append {
                self.keep_original(offset..offset + chunk.len() as u64)?;
            }
            let appended = if self.append { self.staged.as_ref() } else { None };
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
        change: impl FnOnce() -> Result<(Range<u64>, T), StorageError>,
    ) -> Result<T, StorageError> {
        if self.io_state.closed.load(Ordering::SeqCst) {
            return Err(StorageError::Unsupported(
                "the file was closed before this write".into(),
            ));
        }
        if let Some(error) = self.stored_error().clone() {
            return Err(error);
        }
        self.check_linked()?;

        let result = self.check_space(bytes).and_then(|()| match &self.staged {
            // The read lock prevents this node from publishing, moving or taking over the upload during the write.
            Some(staged) => {
                let state = staged.read();
                staged.check_changeable(&state)?;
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
                self.write_queue.start_writeback(self, written.end);
                Ok(result)
            }
            Err(error) => {
                if error.is_storage_failure() {
                    self.handle_storage_failure(&error);
                }
                self.mark_incomplete(&error);
                Err(error)
            }
        }
    }

    /// Archives a published file before its bytes in `range` are destroyed. Does nothing to an upload.
    fn keep_original(&self, range: Range<u64>) -> Result<(), StorageError> {
        if self.upload().is_some() {
            return Ok(());
        }
        let kept = self.staged.as_ref().and_then(|staged| staged.original_kept());
        let kept = kept.unwrap_or(&self.io_state.original_kept);
        kept.ensure(&self.context, &self.info.location, self.write_fd(), range)
    }

    fn prepare_gap(&self, offset: u64) -> Result<(), StorageError> {
        self.staged.as_ref().map_or(Ok(()), |staged| staged.prepare_gap(offset))
    }

    fn write_all(&self, offset: u64, chunk: &[u8]) -> Result<(), StorageError> {
        self.context.posix.faults.check(FaultPoint::Write)?;
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::LoseFileTail)
            && offset >= 256 * 1024
        {
            return Ok(());
        }

        self.prepare_gap(offset)?;
        let mut total_written = 0;
        while total_written < chunk.len() {
            match rustix::io::pwrite(self.write_fd(), &chunk[total_written..], offset + total_written as u64) {
                Ok(0) => {
                    return Err(StorageError::Io(
                        "writing the file: the storage accepted no data".into(),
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
    fn check_space(&self, length: u64) -> Result<(), StorageError> {
        if self.append {
            self.check_appended_size(length)?;
        }
        let reserve = self.info.location.mounted.storage.settings().reserve.0;
        let written = self.io_state.written.load(Ordering::Relaxed) + length;
        let checked = self.io_state.space_checked_at.load(Ordering::Relaxed);
        if reserve == 0 || written < checked.saturating_add(SPACE_CHECK_INTERVAL_BYTES) {
            return Ok(());
        }
        self.io_state.space_checked_at.store(written, Ordering::Relaxed);
        check_reserve(&self.fd, reserve)
    }

    /// Handles a storage failure by failing this upload and marking the storage as unhealthy.
    fn handle_storage_failure(&self, error: &StorageError) {
        self.observe(Observation::WriteFailed(error));
        self.fail(error);
    }

    /// Makes the commit fail, because data may have been lost.
    fn fail(&self, error: &StorageError) {
        if !self.is_writable() {
            return;
        }
        if let Some(staged) = &self.staged {
            staged.fail(error);
        }
        self.stored_error().get_or_insert_with(|| error.clone());
    }

    /// Returns the current attributes. Runs on the pool.
    pub(super) fn attributes(&self) -> Result<Attributes, StorageError> {
        if let Some(staged) = &self.staged {
            return staged.attributes();
        }
        fstat(&*self.fd)
            .map(|metadata| metadata.attributes)
            .map_err(|errno| map_errno("reading the file's metadata", errno))
    }

    /// Changes attributes. For the session's own upload, the write permission is enough. Runs on the pool.
    pub(super) fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        self.try_set_attributes(change).inspect_err(|error| {
            // A failed resize marks the upload as incomplete. Without its size, a replacement would be applied as an
            // edit and keep the end of the old file.
            if change.size.is_some() && self.has_deferred_changes() {
                self.mark_incomplete(error);
            }
        })
    }

    fn try_set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        // An append handle must not replace the file by setting its size.
        if self.append && change.size.is_some() {
            self.apply_rewrite()?;
        }

        let caller = &self.context.caller;
        let location = &self.info.location;
        let change = &AttributeChange {
            mode: change
                .mode
                .map(|mode| self.context.keep_group_access(&location.path, FileType::File, mode)),
            ..change.clone()
        };

        if let Some(staged) = self.upload()
            && staged.is_undecided()
            && staged.set_rewrite_attributes(&self.context, change)?
        {
            return Ok(());
        }

        match self.upload() {
            Some(staged) if self.is_writable() => {
                // The write permission is enough only for the client's own content, and only until it is published.
                if staged.read().stage == Stage::Published {
                    caller.authorize_attributes(&staged.read().location, change)?;
                }
                staged.set_attributes(change)
            }
            Some(_) => Err(not_writable()),
            None => {
                caller.authorize_attributes(location, change)?;
                if let Some(size) = change.size {
                    self.check_linked()?;
                    if self.is_writable() {
                        self.keep_original(size..u64::MAX)?;
                    }
                }
                self.io_state.resized.fetch_or(change.size.is_some(), Ordering::Relaxed);
                set_attributes_in_place(self.write_fd(), change, self.is_writable())
            }
        }
    }

    /// Performs an fsync requested by the client. Runs on the pool.
    pub(super) fn sync(&self) -> Result<(), StorageError> {
        if let Some(error) = self.stored_error().clone() {
            return Err(error);
        }
        // Apply a staged rewrite first, because the client expects an edit to survive a crash from now on.
        self.apply_rewrite()?;
        if self.has_changed() {
            self.check_linked()?;
        }
        let changes = self.staged.as_ref().map(|staged| staged.change_count());
        let posix = &self.context.posix;
        let synced = posix
            .sync_file(&self.info.location.mounted.storage.name, self.write_fd())
            .map_err(|error| StorageError::Io(error.explain()));
        match (&synced, &self.staged, changes) {
            (Err(error), ..) => self.handle_storage_failure(error),
            (Ok(()), Some(staged), Some(changes)) => staged.mark_synced(changes),
            _ => {}
        }
        synced
    }

    /// Copies at most `step` bytes from `source` with `copy_file_range`. Returns `None` if the kernel cannot do that.
    /// Runs on the pool.
    pub(super) fn copy_from(
        &self,
        source: &Self,
        source_offset: u64,
        target_offset: u64,
        step: u64,
    ) -> Result<Option<u64>, StorageError> {
        // A copy is never staged as a rewrite, because applying it would repeat the work outside the bulk threads.
        self.start_edit_at(target_offset)?;

        // Decline a kernel copy if the upload is hashed, because its data would bypass the hash.
        if self.append || self.upload_hash().is_some() {
            return Ok(None);
        }

        self.write_with(step, || {
            let faults = &self.context.posix.faults;
            faults.check(FaultPoint::Write)?;
            self.keep_original(target_offset..target_offset.saturating_add(step))?;
            self.prepare_gap(target_offset)?;
            if faults.errno(FaultPoint::CopyRange).is_some() {
                return Ok((target_offset..target_offset, None));
            }

            let step = usize::try_from(step).unwrap_or(usize::MAX);
            loop {
                match os::copy_range(source.read_fd(), source_offset, self.write_fd(), target_offset, step) {
                    Ok(copied) => return Ok((target_offset..target_offset + copied as u64, Some(copied as u64))),
                    Err(Errno::INTR) => {}
                    Err(Errno::XDEV | Errno::INVAL | Errno::NOSYS | Errno::NOTSUP | Errno::PERM | Errno::BADF) => {
                        return Ok((target_offset..target_offset, None));
                    }
                    Err(errno) => return Err(map_errno("copying within the storage", errno)),
                }
            }
        })
    }

    /// See [`File::seal`](crate::File::seal). Runs on the pool.
    pub(super) fn seal(&self) -> Result<Option<Attributes>, StorageError> {
        if let Some(error) = self.stored_error().clone() {
            return Err(error);
        }
        match &self.staged {
            Some(staged) => staged.seal(&self.context),
            None if self.has_changed() => Err(not_inspectable()),
            None => Ok(None),
        }
    }

    /// Fails if changes go to a file that has lost its name, for example because a transfer has taken it. Runs on the pool.
    fn check_linked(&self) -> Result<(), StorageError> {
        let file = match self.upload() {
            Some(staged) if staged.try_stage() != Some(Stage::Published) => return Ok(()),
            _ => self.write_fd(),
        };
        if unlinked_size(file).is_some() {
            return Err(StorageError::deleted_while_open());
        }
        Ok(())
    }

    /// See [`File::orphaned_bytes`](crate::File::orphaned_bytes). Runs on the pool, unless the file is local.
    pub(super) fn orphaned_bytes(&self) -> u64 {
        let originals = self.staged.iter().flat_map(|staged| staged.originals());
        let has_failed = self.upload().is_some_and(StagedUpload::has_failed);
        let own = if has_failed {
            fstat(&*self.fd).ok().map(|metadata| metadata.attributes.size)
        } else {
            unlinked_size(&self.fd)
        };
        own.unwrap_or(0) + originals.filter_map(unlinked_size).sum::<u64>()
    }

    fn has_changed(&self) -> bool {
        self.io_state.written.load(Ordering::Relaxed) > 0 || self.io_state.resized.load(Ordering::Relaxed)
    }

    /// Commits and closes the file. Runs on the pool, or inline if it cannot block.
    pub(super) fn commit(&self) -> Result<Committed, StorageError> {
        let mut result = self.finish();
        let is_last_writer = self.release(self.keeps_partial());
        if let Ok(Committed::Published(published)) = &mut result {
            published.is_complete = is_last_writer;
            if let Some(staged) = &self.staged
                && let Some(resumable) = staged.resumable()
                && !staged.leaves_mark()
            {
                resume_record::remove_record(staged.folder(), resumable.id);
            }
        }
        result
    }

    fn finish(&self) -> Result<Committed, StorageError> {
        if !self.is_writable() {
            return Ok(Committed::InPlace(None));
        }
        if let Some(error) = self.stored_error().clone() {
            return Err(error);
        }
        self.apply_rewrite()?;
        if let Some(staged) = self.upload() {
            // Check the size limit again. It may have been lowered since the writes, and the data retained from an
            // interrupted upload may exceed it.
            let allowed = self.context.caller.policy.check_upload_size(self.attributes()?.size);
            allowed.inspect_err(|error| staged.fail(error))?;
            return Ok(Committed::Published(Box::new(staged.commit(&self.context)?)));
        }
        if self.is_strict() && self.has_changed() {
            self.sync()?;
        }
        if self.has_changed() {
            self.check_linked()?;
        }
        Ok(Committed::InPlace(self.attributes().ok()))
    }

    /// Returns whether an interrupted upload is retained if the caller has not said so.
    fn keeps_partial(&self) -> bool {
        self.info.location.mounted.storage.spec.keep_partial_uploads
    }

    /// Closes the handle and returns whether it was the last writer of an upload. If so, interrupts the upload unless it
    /// was published. Runs on the pool.
    pub(super) fn release(&self, keep: bool) -> bool {
        let was_closed = self.io_state.closed.swap(true, Ordering::SeqCst);
        if !self.is_writable() || was_closed {
            return false;
        }
        let Some(staged) = self.staged.as_ref() else {
            return false;
        };
        if !staged.drop_writer() {
            return false;
        }
        let failed = self.stored_error().clone();
        if let Some(error) = failed {
            // An upload that must not be published must not be resumable either.
            staged.fail(&error);
        }
        staged.interrupt(&self.context, keep);
        true
    }
}

/// Returns the size of a file that has no name.
fn unlinked_size(file: &OwnedFd) -> Option<u64> {
    let attributes = fstat(file).ok()?.attributes;
    is_removed(&attributes).then_some(attributes.size)
}

impl Drop for PosixFile {
    fn drop(&mut self) {
        self.release(self.keeps_partial());
    }
}
