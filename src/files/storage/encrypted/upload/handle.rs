//! One handle of a file that is open for writing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::clock::UnixMillis;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use parking_lot::Mutex;

use super::Upload;
use crate::encrypted::stored_size;
use crate::file::not_writable;
use crate::{
    AttributeChange, Attributes, Chunk, Committed, File, FileState, Location, OpenResult, Precondition,
    PromisedContent, Resumable, StorageError, WritableFile,
};

pub(super) struct Handle {
    upload: Arc<Upload>,
    info: OpenResult,
    appends: bool,
    /// Whether the handle counts among the writers of the upload.
    is_writer: AtomicBool,
    precondition: Mutex<Option<Precondition>>,
}

impl Handle {
    pub(super) fn open(upload: Arc<Upload>, info: OpenResult, appends: bool) -> Arc<Self> {
        let is_writer = info.granted.write().is_some();
        upload.writers.fetch_add(usize::from(is_writer), Ordering::SeqCst);
        Arc::new(Self {
            upload,
            info,
            appends,
            is_writer: AtomicBool::new(is_writer),
            precondition: Mutex::default(),
        })
    }

    /// Stops counting as a writer. Returns whether it was the last, or `None` if it was none.
    fn leave(&self) -> Option<bool> {
        self.is_writer
            .swap(false, Ordering::SeqCst)
            .then(|| self.upload.writers.fetch_sub(1, Ordering::SeqCst) == 1)
    }

    fn check_writer(&self) -> Result<(), StorageError> {
        self.is_writer
            .load(Ordering::SeqCst)
            .then_some(())
            .ok_or_else(not_writable)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.leave();
    }
}

#[dyn_async]
impl File for Handle {
    fn open_result(&self) -> &OpenResult {
        &self.info
    }

    fn current_location(&self) -> Option<Location> {
        Some(self.upload.location())
    }

    fn state(&self) -> FileState {
        self.upload.status.lock().state
    }

    async fn attributes(&self) -> Result<Attributes, StorageError> {
        self.upload.content().await.attributes().await
    }

    async fn orphaned_bytes(&self) -> u64 {
        self.upload.file.orphaned_bytes().await
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.upload.content().await.read(offset, length).await
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        self.check_writer()?;
        self.upload.content().await.set_attributes(change).await
    }

    async fn properties(&self) -> Result<Bytes, StorageError> {
        self.upload.file.properties().await
    }
}

#[dyn_async]
impl WritableFile for Handle {
    async fn read_resumed(&self, offset: u64, length: usize) -> Result<Bytes, StorageError> {
        let mut content = self.upload.content().await;
        content.staged()?.read_resumed(offset, length).await
    }

    async fn write_at(&self, offset: u64, data: Bytes) -> Result<(), StorageError> {
        self.check_writer()?;
        if data.is_empty() {
            return Ok(());
        }
        let started = self.upload.content().await.write(offset, self.appends, &data).await?;
        drop(data);
        match started {
            Some(write) => write.await,
            None => Ok(()),
        }
    }

    async fn resume_at(&self, size: u64) -> Result<(), StorageError> {
        self.check_writer()?;
        self.upload.content().await.resume_at(size).await
    }

    async fn expect_size(&self, size: u64) -> Result<(), StorageError> {
        self.upload.file.expect_size(stored_size(size)).await
    }

    async fn sync(&self) -> Result<(), StorageError> {
        self.upload.content().await.sync().await
    }

    fn set_precondition(&self, precondition: Precondition) -> Result<(), StorageError> {
        self.precondition.lock().get_or_insert(precondition);
        Ok(())
    }

    fn fail(&self, error: &StorageError) {
        if self.check_writer().is_ok() {
            self.upload.fail(error);
        }
    }

    fn failure(&self) -> Option<StorageError> {
        self.info
            .granted
            .write()
            .and_then(|_| self.upload.status.lock().failure(&*self.upload.file))
    }

    async fn set_properties(&self, value: Bytes) -> Result<(), StorageError> {
        self.upload.file.set_properties(value).await
    }

    async fn store_as(&self, content_name: Option<Bytes>) {
        self.upload.file.store_as(content_name).await;
    }

    async fn promise_content(&self) -> Option<PromisedContent> {
        // The hash is that of the encrypted content.
        self.upload.file.promise_content().await?;
        Some(PromisedContent { hash: None })
    }

    async fn seal(&self) -> Result<Option<Attributes>, StorageError> {
        if self.check_writer().is_err() {
            return Ok(None);
        }
        self.upload.content().await.seal().await
    }

    async fn commit(&self) -> Result<Committed, StorageError> {
        let mut content = self.upload.content().await;
        if self.leave().is_none() {
            return Ok(Committed::InPlace(None));
        }
        let precondition = self.precondition.lock().take();
        let result = content.commit(precondition).await;
        if result.is_err() {
            content
                .release(self.info.location.mounted.storage.spec.keep_partial_uploads)
                .await;
        }
        result
    }

    async fn release(&self, keep: bool) {
        if self.leave() == Some(true) {
            self.upload.content().await.release(keep).await;
        }
    }
}

/// A resumable upload, and the one on the storage below.
pub(super) struct ResumableHandle {
    pub handle: Arc<Handle>,
    pub stored: Arc<dyn Resumable>,
}

#[dyn_async]
impl Resumable for ResumableHandle {
    async fn update_resumable(&self, length: Option<u64>, unchecked_from: Option<u64>) -> Result<(), StorageError> {
        let mut content = self.handle.upload.content().await;
        let checkpoint = content.staged()?.set_checkpoint(unchecked_from.is_some()).await?;
        self.stored.update_resumable(length.map(stored_size), checkpoint).await
    }

    async fn suspend(&self) -> Result<(u64, UnixMillis), StorageError> {
        self.handle.leave();
        self.handle.upload.content().await.suspend(&*self.stored).await
    }
}
