//! The file handle used by the protocols.
//!
//! It authorizes on the caller's thread and runs I/O on the storage's pool. The I/O itself is implemented in `file`.

use std::future::{Future, ready};
use std::sync::Arc;

use argosy_events::FileVerb;
use bytes::Bytes;
use futures_util::future::Either;

use super::audit::event_recorder;
use super::content_hash::DownloadHash;
use super::file::OpenFileInner;
use super::handle_authz::CachedPermission;
use super::rate_limit::Direction;
use super::write_queue::WriteQueue;
use super::{AttributeChange, Attributes, Chunk, Precondition, VfsError, fast_path};

/// An open file.
///
/// Dropping it without [`commit`](Self::commit) interrupts an upload, so nothing is published. An incomplete download
/// is recorded as aborted.
pub struct OpenFile {
    /// `None` only while it is being dropped.
    inner: Option<Arc<OpenFileInner>>,
}

impl OpenFile {
    pub(super) fn new(inner: OpenFileInner) -> Self {
        Self {
            inner: Some(Arc::new(inner)),
        }
    }

    pub(super) fn inner(&self) -> Result<&Arc<OpenFileInner>, VfsError> {
        self.inner.as_ref().ok_or(VfsError::NotFound)
    }

    /// Unwraps the handle so that the caller can close the file differently. The last reference must be dropped on the
    /// pool.
    pub(super) fn into_inner(mut self) -> Option<Arc<OpenFileInner>> {
        self.inner.take()
    }

    pub(super) async fn run<T: Send + 'static>(
        file: &Arc<OpenFileInner>,
        job: impl FnOnce(&OpenFileInner) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let pool = file.context.inner.pool(&file.mounted.storage);
        let file = file.clone();
        pool.run(move || job(&file)).await
    }

    /// Like `run`, for a long-running hash or copy step.
    pub(super) async fn run_bulk<T: Send + 'static>(
        file: &Arc<OpenFileInner>,
        step: impl FnOnce(&OpenFileInner) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let pool = file.context.inner.pool(&file.mounted.storage);
        let file = file.clone();
        pool.run_bulk(move || step(&file)).await
    }

    /// Applies the deferred changes of a rewrite, so that a read sees them.
    pub(super) async fn prepare_read(file: &Arc<OpenFileInner>) -> Result<(), VfsError> {
        if !file.has_deferred_changes() {
            return Ok(());
        }
        Self::run(file, OpenFileInner::apply_rewrite).await
    }

    /// Reads up to `length` bytes at `offset`. A short or empty result means end of file.
    ///
    /// Reads may run concurrently. `length` must not exceed [`limits::MAX_READ_BYTES`](super::limits::MAX_READ_BYTES).
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes, VfsError> {
        self.read_chunk(offset, length).await.map(Bytes::from)
    }

    /// Like [`read_at`](Self::read_at), but leaves space in front of the data for a protocol header.
    pub async fn read_chunk(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        let file = self.inner()?;
        file.check_read(offset, length)?;
        let pending_hash = file.download_hash.as_deref().map(DownloadHash::start_read);
        Self::prepare_read(file).await?;
        let charge = file.throttle(Direction::Download, length as u64).await?;
        let mut chunk = file.context.inner.buffers.take(length);
        let (filled, complete) = file.read_cached(offset, chunk.as_mut_slice());
        if complete {
            chunk.truncate(filled);
        } else {
            chunk = Self::run(file, move |file| file.read_rest(offset, chunk, filled)).await?;
        }
        charge.refund((length - chunk.len()) as u64);
        if let Some(pending_hash) = pending_hash {
            pending_hash.finish(offset, chunk.as_ref()).await;
        }
        file.count_read(chunk.len());
        Ok(chunk)
    }

    /// Reads exactly `length` bytes at `offset` if they are cached and no rate limit applies.
    ///
    /// Otherwise returns `None` without side effects. [`read_at`](Self::read_at) then returns the data or the error.
    pub fn try_read_at(&self, offset: u64, length: usize) -> Option<Bytes> {
        let file = self.inner.as_ref()?;
        file.check_read(offset, length).ok()?;
        if file.has_deferred_changes()
            || !file
                .read_permission
                .as_ref()
                .is_some_and(CachedPermission::is_unthrottled)
        {
            return None;
        }
        let mut chunk = file.context.inner.buffers.take(length);
        if file.read_cached(offset, chunk.as_mut_slice()) != (length, true) {
            return None;
        }
        if let Some(hash) = &file.download_hash {
            hash.record_read(offset, chunk.as_ref());
        }
        file.count_read(length);
        Some(chunk.into())
    }

    /// Writes all of `chunk` at `offset`, or at the end if the file was opened for appending.
    ///
    /// Up to [`limits::MAX_QUEUED_WRITES`](super::limits::MAX_QUEUED_WRITES) writes may be pending. They are applied in
    /// the order in which they were first polled. `chunk` must not exceed
    /// [`limits::MAX_WRITE_BYTES`](super::limits::MAX_WRITE_BYTES). A queued write completes even if the future is
    /// dropped.
    pub async fn write_at(&self, offset: u64, chunk: Bytes) -> Result<(), VfsError> {
        let file = self.inner()?;
        let checked = file.check_write(offset, chunk.len());
        checked.inspect_err(|error| file.mark_incomplete(error))?;
        let charge = file.throttle(Direction::Upload, chunk.len() as u64).await;
        charge.inspect_err(|error| file.mark_incomplete(error))?;
        let written = WriteQueue::write(file, offset, chunk).await;
        written.inspect_err(|error| file.mark_incomplete(error))
    }

    /// Checks an upload size announced by the client against the size limit and the free space, so that the upload
    /// fails early. Does not reserve space.
    pub async fn check_announced_size(&self, bytes: u64) -> Result<(), VfsError> {
        let file = self.inner()?;
        file.check_write(0, 0)?;
        Self::run(file, move |file| file.check_announced_size(bytes)).await
    }

    /// Publishes the upload only if `precondition` accepts the file that is at the target at that time. Otherwise the
    /// commit fails with [`VfsError::Exists`]. Only the first call has an effect.
    pub fn set_precondition(&self, precondition: Precondition) -> Result<(), VfsError> {
        let staged = self.inner()?.upload();
        let staged =
            staged.ok_or_else(|| VfsError::Unsupported("a precondition can only be set on a new file".to_owned()))?;
        let _ = staged.precondition.set(precondition);
        Ok(())
    }

    /// Resumes an upload at `size` bytes, which must not exceed its current size, and discards any later data from
    /// before the interruption. An existing file is edited in place and is not truncated.
    pub async fn resume_at(&self, size: u64) -> Result<(), VfsError> {
        Self::run(self.inner()?, move |file| {
            file.start_edit_at(size)?;
            file.upload().map_or(Ok(()), |staged| staged.truncate(size))
        })
        .await
    }

    /// Returns the current attributes of the file.
    pub async fn attributes(&self) -> Result<Attributes, VfsError> {
        let file = self.inner()?;
        file.context.session.check().map_err(VfsError::Revoked)?;
        if file.is_local() {
            return file.attributes();
        }
        Self::run(file, OpenFileInner::attributes).await
    }

    /// Returns the attributes that an existing file had when it was opened, or the current attributes of a staged
    /// upload.
    pub async fn attributes_at_open(&self) -> Result<Attributes, VfsError> {
        match &self.inner()?.attributes_at_open {
            Some(attributes) => Ok(attributes.clone()),
            None => self.attributes().await,
        }
    }

    /// Sets the number of bytes that the client requested. Once that many have been read, the download counts as
    /// complete even if the file is dropped. Only the first call has an effect.
    pub fn set_expected_bytes(&self, bytes: u64) {
        if let Some(file) = &self.inner {
            let _ = file.io_state.expected_bytes.set(bytes);
        }
    }

    /// Suppresses the download event, for a file that was opened only to be inspected.
    pub fn suppress_event(&self) {
        if let Some(file) = &self.inner {
            file.close_unrecorded();
        }
    }

    /// Changes attributes of the open file. A successful change of an unpublished upload is part of that upload and has
    /// no event of its own.
    pub async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        let file = self.inner()?;
        let context = file.context.for_new_operation();
        let record = event_recorder(FileVerb::AttributesSet, &file.mounted.path, None);
        let is_unpublished = file.staged.is_some() && !file.is_undecided();
        let (job_change, job_context, job_record) = (change.clone(), context.clone(), record.clone());
        let apply = move |file: &OpenFileInner| match file.set_attributes(&job_change) {
            Ok(()) if file.is_unpublished() => Ok(()),
            result => job_record(&job_context, result),
        };
        // Truncating may free a lot of memory, which is too slow to do inline.
        let result = if file.is_in_memory() && change.size.is_none() && !file.is_undecided() {
            apply(file.as_ref())
        } else {
            let result = Self::run(file, move |file| Ok(apply(file))).await;
            result.unwrap_or_else(|error| record(&context, Err(error)))
        };
        match is_unpublished {
            true => result,
            false => context.inner.acknowledge(result).await,
        }
    }

    /// Flushes the data written so far to stable storage, like fsync(2).
    pub async fn sync(&self) -> Result<(), VfsError> {
        let file = self.inner()?;
        file.context.session.check().map_err(VfsError::Revoked)?;
        Self::run(file, OpenFileInner::sync).await
    }

    /// Closes the file and publishes an upload (fsync, rename, fsync of the folder).
    ///
    /// On success, the complete file is on stable storage under its final name. The commit starts when this function is
    /// called; dropping the future does not cancel it.
    pub fn commit(self) -> impl Future<Output = Result<(), VfsError>> + Send + 'static {
        let commit = self.publish();
        async move { commit.await.map(|_| ()) }
    }

    /// Like [`commit`](Self::commit), but returns the attributes of the published file, or `None` if there was no
    /// upload. A later lookup by name could already see a different file.
    pub fn publish(mut self) -> impl Future<Output = Result<Option<Attributes>, VfsError>> + Send + 'static {
        let writer = self.inner.as_ref().filter(|file| file.write_permission.is_some());
        let changed_vfs = writer.map(|file| file.context.inner.clone());
        let commit = match self.inner.take() {
            None => Either::Left(ready(Err(VfsError::NotFound))),
            Some(file) if fast_path::can_commit_inline(&file) => Either::Left(ready(file.commit())),
            Some(file) => {
                let pool = file.context.inner.pool(&file.mounted.storage);
                let needs_lock = file
                    .staged
                    .as_ref()
                    .is_some_and(|staged| staged.precondition.get().is_some());
                // The last reference must be dropped on the pool, even if the caller stops waiting.
                let job = move || file.commit();
                Either::Right(match needs_lock {
                    true => Either::Left(pool.start_locking(job)),
                    false => Either::Right(pool.start(job)),
                })
            }
        };
        drop(self);
        async move {
            match changed_vfs {
                Some(vfs) => vfs.acknowledge(commit.await).await,
                None => commit.await,
            }
        }
    }

    /// Returns whether the handle has started to rewrite an existing file, but has not completed it to a size that it
    /// has set. A commit would treat that as an edit, which is right only if the client has finished.
    pub fn is_partial_rewrite(&self) -> bool {
        let staged = self.inner.as_ref().and_then(|file| file.staged.as_ref());
        staged.is_some_and(|staged| staged.has_deferred_changes())
    }

    /// Returns the number of bytes read and written through this handle.
    pub fn bytes_transferred(&self) -> (u64, u64) {
        self.inner.as_ref().map_or((0, 0), |file| file.bytes_transferred())
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if let Some(file) = self.inner.take() {
            if fast_path::can_drop_inline(&file) {
                return;
            }
            let pool = file.context.inner.pool(&file.mounted.storage);
            pool.submit(move || drop(file));
        }
    }
}
