//! Reads a file that is stored under its ID.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_storage::{AttributeChange, Attributes, Backend, Chunk, File, FileState, FileVersion, OpenResult, Request};
use argosy_util::task::dyn_async;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::VfsError;
use crate::record::is_same_file;
use crate::record::layer::RecordLayer;

/// The content of a file, open under the file's name.
pub(in crate::record) struct Download {
    layer: RecordLayer,
    request: Request,
    opened: OpenResult,
    /// The content, or the published file once the content is gone.
    file: Mutex<Arc<dyn File>>,
}

impl Download {
    pub fn new(layer: &RecordLayer, request: &Request, content: Arc<dyn File>, opened: OpenResult) -> Self {
        Self {
            layer: layer.clone(),
            request: request.clone(),
            opened,
            file: Mutex::new(content),
        }
    }

    fn file(&self) -> Arc<dyn File> {
        self.file.lock().clone()
    }

    /// Continues with the published file after a read has failed, because a bucket keeps no object for its readers.
    async fn follow_publication(&self, error: VfsError) -> Result<Arc<dyn File>, VfsError> {
        let Ok(published) = self.layer.stored.open_for_reading(&self.request).await else {
            return Err(error);
        };

        let version = |opened: &OpenResult| opened.attributes.as_ref().map(FileVersion::of);
        let versions = version(&self.opened).zip(version(published.open_result()));
        let storage = &self.request.mounted.storage.spec;
        if !versions.is_some_and(|(before, after)| is_same_file(storage, before, after)) {
            return Err(error);
        }

        *self.file.lock() = published.clone();
        Ok(published)
    }
}

#[dyn_async]
impl File for Download {
    fn open_result(&self) -> &OpenResult {
        &self.opened
    }

    fn state(&self) -> FileState {
        FileState::InPlace
    }

    async fn attributes(&self) -> Result<Attributes, VfsError> {
        self.file().attributes().await
    }

    async fn orphaned_bytes(&self) -> u64 {
        self.file().orphaned_bytes().await
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        match self.file().read_at(offset, length).await {
            Err(error) => self.follow_publication(error).await?.read_at(offset, length).await,
            chunk => chunk,
        }
    }

    async fn read_bulk(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        match self.file().read_bulk(offset, length).await {
            Err(error) => self.follow_publication(error).await?.read_bulk(offset, length).await,
            chunk => chunk,
        }
    }

    fn try_read_at(&self, offset: u64, length: usize) -> Option<Chunk> {
        self.file().try_read_at(offset, length)
    }

    async fn send_to(&self, socket: Arc<OwnedFd>, offset: u64, length: usize) -> Option<usize> {
        self.file().send_to(socket, offset, length).await
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        self.layer.set_attributes(&self.request, change, false).await
    }

    async fn properties(&self) -> Result<Bytes, VfsError> {
        self.file().properties().await
    }
}
