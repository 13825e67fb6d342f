//! One handle of an edit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_storage::{Committed, File, FileState, Location, OpenResult, Precondition, WritableFile};
use argosy_util::task::dyn_async;
use bytes::Bytes;

use super::Edit;
use super::changes::Positioning;
use crate::{AttributeChange, Attributes, Chunk, VfsError};

pub(super) struct Handle {
    edit: Arc<Edit>,
    opened: OpenResult,
    positioning: Positioning,
    /// Whether the handle counts among those of the edit.
    is_open: AtomicBool,
}

impl Handle {
    /// Wraps one of the handles that `edit` has counted.
    pub fn new(edit: Arc<Edit>, opened: OpenResult, positioning: Positioning) -> Self {
        Self {
            edit,
            opened,
            positioning,
            is_open: AtomicBool::new(true),
        }
    }

    /// Stops counting, and returns whether this was the last handle.
    fn leave(&self) -> bool {
        let mut status = self.edit.status.lock();
        status.handles -= usize::from(self.is_open.swap(false, Ordering::SeqCst));
        status.handles == 0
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
        &self.opened
    }

    fn current_location(&self) -> Option<Location> {
        Some(self.edit.status.lock().location.clone())
    }

    fn state(&self) -> FileState {
        self.edit.status.lock().state
    }

    async fn attributes(&self) -> Result<Attributes, VfsError> {
        self.edit.run(|draft| Box::pin(draft.attributes())).await
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        let range = offset..offset.saturating_add(length as u64);
        let data = self.edit.run(|draft| Box::pin(draft.read(range))).await?;
        let mut chunk = self.edit.buffers.take(data.len());
        chunk.as_mut_slice().copy_from_slice(&data);
        Ok(chunk)
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        let positioning = self.positioning;
        let change = change.clone();
        self.edit
            .run(move |draft| Box::pin(async move { draft.set_attributes(positioning, &change).await }))
            .await
    }
}

#[dyn_async]
impl WritableFile for Handle {
    fn set_precondition(&self, _precondition: Precondition) -> Result<(), VfsError> {
        Err(VfsError::unsupported("conditional uploads"))
    }

    /// Has nothing to inspect, because the edit scans each copy before it publishes that.
    async fn seal(&self) -> Result<Option<Attributes>, VfsError> {
        Ok(None)
    }

    async fn write_at(&self, offset: u64, data: Bytes) -> Result<(), VfsError> {
        if data.is_empty() {
            return Ok(());
        }
        let positioning = self.positioning;
        let write = self.edit.run(move |draft| {
            Box::pin(async move {
                let result = draft.write(positioning, offset, data).await;
                draft.require(result)
            })
        });
        write.await
    }

    async fn resume_at(&self, size: u64) -> Result<(), VfsError> {
        self.edit
            .run(move |draft| Box::pin(async move { draft.require(draft.check_first_write(size)) }))
            .await
    }

    async fn sync(&self) -> Result<(), VfsError> {
        self.edit.run(|draft| Box::pin(draft.sync())).await
    }

    fn fail(&self, error: &VfsError) {
        self.edit.status.lock().failure.get_or_insert_with(|| error.clone());
    }

    fn failure(&self) -> Option<VfsError> {
        self.edit.status.lock().failure.clone()
    }

    async fn commit(&self) -> Result<Committed, VfsError> {
        let commit = self.edit.run(|draft| {
            Box::pin(async move {
                draft.publish().await?;
                draft.close_base();
                let Some(mut published) = draft.unreported.take() else {
                    return Ok(Committed::InPlace(Some(draft.base.clone())));
                };
                published.location = draft.location();
                published.is_complete = draft.status.lock().handles == 1;
                Ok(Committed::Published(published))
            })
        });
        let result = commit.await;
        self.release(false).await;
        result
    }

    async fn release(&self, keep: bool) {
        if self.leave() {
            self.edit.run(move |draft| Box::pin(draft.release(keep))).await;
        }
    }
}
