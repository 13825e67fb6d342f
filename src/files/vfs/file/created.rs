//! Starts and commits a file that was created by opening it for appending.
//!
//! Another client may create the file first. Replacing that file would discard its content, so the data is appended to it.

use std::sync::Arc;

use argosy_storage::{Backend, File, FileState, Request};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::OpenFileInner;
use crate::edit::TRANSIENT_OWNER;
use crate::limits::{FILL_BYTES, MAX_READ_BYTES};
use crate::{Attributes, OpenFile, OpenOptions, Vfs, VfsError};

/// Starts an upload that no other session can resume, for a backend that buffers writes and would lose them in a takeover.
/// Returns `None` if the name is not free, as when the client has the file open already.
pub(super) async fn start(
    backend: &dyn Backend,
    request: &Request,
    options: &OpenOptions,
) -> Result<Option<Arc<dyn File>>, VfsError> {
    match backend.stat(request, true).await {
        Err(VfsError::NotFound) => {}
        found => return found.map(|_| None),
    }
    let mut request = request.clone();
    request.caller.owner = TRANSIENT_OWNER.into();
    Arc::make_mut(&mut request.mounted.storage).spec.keep_partial_uploads = false;
    let options = OpenOptions {
        truncate: true,
        ..options.clone()
    };
    backend.open(&request, &options).await.map(Some)
}

impl OpenFileInner {
    /// Like [`commit_file`](Self::commit_file), but never replaces a file.
    pub(super) fn commit_created_log(&self) -> BoxFuture<'_, Result<Option<Attributes>, VfsError>> {
        async move {
            if self.file.state() != FileState::Staged || self.check_commit().is_err() {
                return self.commit_file().await;
            }
            let content = match self.prepare_created_log().await {
                Ok(Prepared::Appended) => {
                    self.file.release(false).await;
                    return Ok(None);
                }
                Ok(Prepared::Small(content)) => Some(content),
                Ok(Prepared::Large) => None,
                Err(error) => {
                    self.file.fail(&error);
                    None
                }
            };
            match (self.commit_file().await, content) {
                (Err(VfsError::Exists), Some(content)) => {
                    let target = self.open_for_appending().await?;
                    target.write_checked(0, content).await?;
                    target.publish().await
                }
                (result, _) => result,
            }
        }
        .boxed()
    }

    async fn prepare_created_log(&self) -> Result<Prepared, VfsError> {
        let size = self.file.attributes().await?.size;
        if self.context.published_size(&self.location()).await?.is_none() {
            // Without a quorum, the file is published like any other upload.
            let backend = self.context.inner.backend(&self.mounted().storage);
            if backend.check_conditions_available().await.is_ok() {
                self.file.set_precondition(Box::new(|current| current.is_none()))?;
            }
            if size > MAX_READ_BYTES as u64 {
                return Ok(Prepared::Large);
            }
            return Ok(Prepared::Small(self.file.read_at(0, size as usize).await?.into()));
        }
        self.file.seal().await?;
        self.settle_in_place(FileState::Staged, None);
        let target = self.open_for_appending().await?;
        for offset in (0..size).step_by(FILL_BYTES as usize) {
            let chunk = self.file.read_bulk(offset, FILL_BYTES as usize).await?;
            target.write_checked(0, chunk.into()).await?;
        }
        target.commit().await.map(|()| Prepared::Appended)
    }

    async fn open_for_appending(&self) -> Result<OpenFile, VfsError> {
        let options = OpenOptions {
            write: true,
            append: true,
            ..OpenOptions::default()
        };
        let context = self.context.for_new_operation().without_client();
        Vfs::open_file(&context, &self.location().mounted.path, &options).await
    }
}

enum Prepared {
    /// The file exists, and the data has been appended to it.
    Appended,
    /// The name is free. This content is appended if the name is taken during the commit.
    Small(Bytes),
    /// The name is free.
    Large,
}
