//! Implements [`File`] by running each call on the pool, or inline if it cannot block.

use std::any::Any;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use parking_lot::Mutex;

use super::fast_path;
use super::file::PosixFile;
use super::staged::resume_record::{self, LockedRecord};
use super::staged::{ResumableState, Stage, StagedUpload};
use super::sys::{os, xattr};
use super::write_queue::WriteQueue;
use crate::limits::MAX_COPY_BYTES;
use crate::{
    AttributeChange, Attributes, Chunk, Committed, File, FileState, Location, OpenResult, Precondition, Resumable,
    StorageError, WritableFile,
};

/// Owns an open file and makes sure that it is not closed on a thread that must not block.
pub(super) struct PosixHandle {
    info: OpenResult,
    /// `None` once the file has been closed.
    file: Mutex<Option<Arc<PosixFile>>>,
}

fn closed() -> StorageError {
    StorageError::Unsupported("the file has been closed".into())
}

fn resumable(file: &PosixFile) -> Result<(&StagedUpload, &ResumableState), StorageError> {
    let staged = file.staged.as_deref().ok_or(StorageError::NotFound)?;
    Ok((staged, staged.resumable().ok_or(StorageError::NotFound)?))
}

impl PosixHandle {
    pub(super) fn wrap(file: PosixFile) -> Arc<Self> {
        Arc::new(Self {
            info: file.info.clone(),
            file: Mutex::new(Some(Arc::new(file))),
        })
    }

    /// Returns the file behind `file`, if that belongs to a POSIX storage and is open.
    pub(super) fn downcast(file: &dyn File) -> Option<Arc<PosixFile>> {
        (file as &dyn Any).downcast_ref::<Self>()?.file().ok()
    }

    fn file(&self) -> Result<Arc<PosixFile>, StorageError> {
        self.file.lock().clone().ok_or_else(closed)
    }

    /// Takes the file in order to close it.
    fn take(&self) -> Result<Arc<PosixFile>, StorageError> {
        self.file.lock().take().ok_or_else(closed)
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&PosixFile) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let file = self.file()?;
        file.pool().run(move || job(&file)).await
    }

    /// Returns the file after applying the deferred changes of a rewrite, so that a read sees them.
    async fn prepare_read(file: Arc<PosixFile>) -> Result<Arc<PosixFile>, StorageError> {
        if !file.has_deferred_changes() {
            return Ok(file);
        }
        file.pool().run(move || file.apply_rewrite().map(|()| file)).await
    }
}

#[dyn_async]
impl File for PosixHandle {
    fn open_result(&self) -> &OpenResult {
        &self.info
    }

    fn current_location(&self) -> Option<Location> {
        self.file().ok()?.staged.as_ref()?.try_target()
    }

    fn state(&self) -> FileState {
        let file = self.file().ok();
        match file.as_ref().and_then(|file| file.upload()) {
            None => FileState::InPlace,
            Some(staged) if staged.has_deferred_changes() => FileState::Undecided,
            Some(staged) if staged.is_undecided() => FileState::Untouched,
            Some(staged) if staged.try_stage() == Some(Stage::Published) => FileState::Published,
            Some(_) => FileState::Staged,
        }
    }

    async fn attributes(&self) -> Result<Attributes, StorageError> {
        let file = self.file()?;
        if file.is_local() {
            return file.attributes();
        }
        self.run(PosixFile::attributes).await
    }

    async fn orphaned_bytes(&self) -> u64 {
        match self.file() {
            Ok(file) if file.is_local() => file.orphaned_bytes(),
            _ => self.run(|file| Ok(file.orphaned_bytes())).await.unwrap_or(0),
        }
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        let file = Self::prepare_read(self.file()?).await?;
        let mut chunk = file.context.posix.env.buffers.take(length);
        let (filled, complete) = file.read_cached(offset, chunk.as_mut_slice());
        if complete {
            chunk.truncate(filled);
            return Ok(chunk);
        }
        file.pool().run(move || file.read_rest(offset, chunk, filled)).await
    }

    async fn read_bulk(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        let file = Self::prepare_read(self.file()?).await?;
        let pool = file.pool();
        pool.run_bulk(move || file.read_rest(offset, file.context.posix.env.buffers.take(length), 0))
            .await
    }

    fn try_read_at(&self, offset: u64, length: usize) -> Option<Chunk> {
        let file = self.file().ok().filter(|file| !file.has_deferred_changes())?;
        let mut chunk = file.context.posix.env.buffers.take(length);
        (file.read_cached(offset, chunk.as_mut_slice()) == (length, true)).then_some(chunk)
    }

    async fn send_to(&self, socket: Arc<OwnedFd>, offset: u64, length: usize) -> Option<usize> {
        let file = self.file().ok().filter(|file| !file.is_writable())?;
        let pool = file.pool();
        let send = move || Ok(os::send_file(&socket, file.read_fd(), offset, length));
        match pool.run(send).await.ok()? {
            Err(rustix::io::Errno::AGAIN) => Some(0),
            sent => sent.ok(),
        }
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        let change = change.clone();
        self.run(move |file| file.set_attributes(&change)).await
    }

    async fn has_writer(&self) -> bool {
        self.run(|file| Ok(os::has_writer(&file.fd))).await == Ok(true)
    }

    async fn properties(&self) -> Result<Bytes, StorageError> {
        self.run(|file| xattr::read_open(&file.fd)).await
    }
}

#[dyn_async]
impl WritableFile for PosixHandle {
    async fn write_at(&self, offset: u64, data: Bytes) -> Result<(), StorageError> {
        let file = self.file()?;
        let written = WriteQueue::write(&file, offset, data).await;
        written.inspect_err(|error| file.mark_incomplete(error))
    }

    async fn copy_from(
        &self,
        source: &dyn File,
        source_offset: u64,
        offset: u64,
        length: u64,
    ) -> Result<Option<u64>, StorageError> {
        let Some(source) = Self::downcast(source) else {
            return Ok(None);
        };
        let source = Self::prepare_read(source).await?;
        let file = self.file()?;
        file.pool()
            .run_bulk(move || file.copy_from(&source, source_offset, offset, length.min(MAX_COPY_BYTES)))
            .await
    }

    async fn resume_at(&self, size: u64) -> Result<(), StorageError> {
        self.run(move |file| {
            file.start_edit_at(size)?;
            file.upload()
                .map_or(Ok(()), |staged| staged.truncate(&file.context, size))
        })
        .await
    }

    async fn expect_size(&self, size: u64) -> Result<(), StorageError> {
        self.run(move |file| file.check_announced_size(size)).await
    }

    async fn sync(&self) -> Result<(), StorageError> {
        self.run(PosixFile::sync).await
    }

    fn set_precondition(&self, precondition: Precondition) -> Result<(), StorageError> {
        let file = self.file()?;
        let not_new = || StorageError::Unsupported("a precondition can only be set on a new file".into());
        let _ = file.upload().ok_or_else(not_new)?.precondition.set(precondition);
        Ok(())
    }

    fn fail(&self, error: &StorageError) {
        if let Some(file) = self.file().ok().filter(|file| file.is_writable()) {
            file.stored_error().get_or_insert_with(|| error.clone());
        }
    }

    fn failure(&self) -> Option<StorageError> {
        self.file()
            .ok()
            .filter(|file| file.is_writable())?
            .stored_error()
            .clone()
    }

    async fn set_properties(&self, value: Bytes) -> Result<(), StorageError> {
        self.run(move |file| {
            xattr::preset(&file.fd, &value);
            Ok(())
        })
        .await
    }

    async fn store_as(&self, content_name: Option<Bytes>) {
        if let Ok(file) = self.file()
            && let Some(staged) = &file.staged
        {
            *staged.content_name.lock() = content_name;
        }
    }

    async fn seal(&self) -> Result<Option<Attributes>, StorageError> {
        self.run(PosixFile::seal).await
    }

    async fn commit(&self) -> Result<Committed, StorageError> {
        let file = self.take()?;
        if fast_path::can_close_inline(&file) {
            return file.commit();
        }
        let pool = file.pool();
        if file.staged.as_ref().is_some_and(|staged| staged.is_conditional()) {
            return pool.start_locking(move || file.commit()).await;
        }
        pool.start(move || file.commit()).await
    }

    async fn release(&self, keep: bool) {
        if let Ok(file) = self.take() {
            let _ = file.pool().start(move || Ok(file.release(keep))).await;
        }
    }
}

#[dyn_async]
impl Resumable for PosixHandle {
    async fn update_resumable(&self, length: Option<u64>, unchecked_from: Option<u64>) -> Result<(), StorageError> {
        self.run(move |file| {
            let (staged, resumable) = resumable(file)?;
            let mut locked = resumable.record.lock();
            let mut record = locked.record.clone();
            record.length = length;
            record.unchecked_from = unchecked_from;
            if record != locked.record {
                staged.check_not_taken_over(&staged.read())?;
                // Writing the new record also transfers the lock to it.
                let file = resume_record::write(staged.folder(), resumable.id, &record)?;
                *locked = LockedRecord { file, record };
            }
            Ok(())
        })
        .await
    }

    async fn suspend(&self) -> Result<(u64, UnixMillis), StorageError> {
        let file = self.take()?;
        let pool = file.pool();
        pool.start(move || {
            file.sync()?;
            let (staged, resumable) = resumable(&file)?;
            let length = staged.written_ranges().contiguous_len();
            let record = resumable.record.lock().record.clone();
            file.release(true);
            let offset = record.unchecked_from.map_or(length, |from| from.min(length));
            Ok((offset, record.expires_at(file.context.posix.env.clock.now())))
        })
        .await
    }
}

impl Drop for PosixHandle {
    fn drop(&mut self) {
        if let Ok(file) = self.take()
            && !fast_path::can_close_inline(&file)
        {
            file.pool().submit(move || drop(file));
        }
    }
}
