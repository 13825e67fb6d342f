//! Starts and commits a file that was created without truncating its name.
//!
//! Another client may create the file first. Replacing that file would discard its content, so the writes are applied to it.

use std::ops::Range;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_storage::{Backend, FileState, Policy, Request, WritableFile};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rangemap::RangeSet;

use super::OpenFileInner;
use crate::edit::TRANSIENT_OWNER;
use crate::limits::{FILL_BYTES, MAX_EDITED_RANGES, MAX_READ_BYTES};
use crate::{AttributeChange, Attributes, OpenFile, OpenOptions, Vfs, VfsError};

/// Starts an upload that no other session can resume, for a backend that buffers writes and would lose them in a takeover.
/// Returns `None` if the name is not free, as when the client has the file open already.
pub(super) async fn start_log(
    backend: &dyn Backend,
    request: &Request,
    options: &OpenOptions,
) -> Result<Option<Arc<dyn WritableFile>>, VfsError> {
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
    backend.open_for_writing(&request, &options).await.map(Some)
}

/// What a client has done to a file that it has created.
#[derive(Clone, Default)]
pub(super) struct CreatedContent {
    written: RangeSet<u64>,
    /// Whether `written` lacks ranges, because there were too many.
    has_overflowed: bool,
    is_sized: bool,
}

impl CreatedContent {
    pub fn record_write(&mut self, range: Range<u64>) {
        if self.written.len() >= MAX_EDITED_RANGES {
            self.has_overflowed = true;
        } else if !range.is_empty() {
            self.written.insert(range);
        }
    }

    pub fn record_size(&mut self, size: u64) {
        self.is_sized = true;
        if size < u64::MAX {
            self.written.remove(size..u64::MAX);
        }
    }

    /// Returns the length of what has been written from offset 0 without a gap.
    fn contiguous_len(&self) -> u64 {
        self.written.get(&0).map_or(0, |range| range.end)
    }

    /// Returns whether the client has set a size and written all of it, as `scp` does.
    fn is_replacement(&self, size: u64) -> bool {
        self.is_sized && size > 0 && self.contiguous_len() >= size
    }
}

enum Prepared {
    /// The file exists, and the writes have been applied to it.
    Merged,
    /// The upload can be published. This content is merged if the name is taken during the commit.
    Small(Bytes),
    /// The upload can be published.
    Large,
}

impl OpenFileInner {
    /// Returns whether the account could continue the file that it has created once that is published.
    pub(super) fn may_edit_created(&self) -> bool {
        let operation = if self.append {
            Operation::Append
        } else {
            Operation::Overwrite
        };
        self.context.authorize(operation, &self.location().path).is_ok()
    }

    /// Like [`commit_file`](Self::commit_file), but keeps what the writes do not cover of another client's file.
    pub(super) fn commit_created(&self) -> BoxFuture<'_, Result<Option<Attributes>, VfsError>> {
        async move {
            let is_renamed = self.location().path != self.file.open_result().location.path;
            let is_ordinary = !self.append && (is_renamed || !self.may_edit_created());
            if is_ordinary || self.file.state() != FileState::Staged || self.check_commit().is_err() {
                return self.commit_file().await;
            }

            let content = match self.prepare_created().await {
                Ok(Prepared::Merged) => {
                    self.writer()?.release(false).await;
                    return Ok(None);
                }
                Ok(Prepared::Small(content)) => Some(content),
                Ok(Prepared::Large) => None,
                Err(error) => {
                    self.fail(&error);
                    None
                }
            };

            match (self.commit_file().await, content) {
                (Err(VfsError::Exists), Some(content)) => self.merge(content.len() as u64, Some(content)).await,
                (result, _) => result,
            }
        }
        .boxed()
    }

    async fn prepare_created(&self) -> Result<Prepared, VfsError> {
        let size = self.file.attributes().await?.size;
        let created = self.io_state.created.lock().clone();
        if !self.append && created.is_replacement(size) {
            return Ok(Prepared::Large);
        }

        let covered = (!self.append).then(|| created.contiguous_len().min(size));
        let is_covered = move |existing: u64| covered.is_some_and(|covered| existing <= covered);
        if self
            .context
            .published_size(&self.location())
            .await?
            .is_none_or(is_covered)
        {
            // The precondition needs a quorum. Without one, the file is published like any other upload.
            let backend = self.context.inner.backend(&self.mounted().storage);
            if backend.check_conditions_available().await.is_ok() {
                self.writer()?.set_precondition(Box::new(move |current| {
                    current.is_none_or(|current| is_covered(current.size))
                }))?;
            }

            if size > MAX_READ_BYTES as u64 {
                return Ok(Prepared::Large);
            }
            // An upload that cannot be read back counts as large. A bucket can read a sparse upload only once it has
            // filled the holes.
            return Ok(match self.file.read_at(0, size as usize).await {
                Ok(content) => Prepared::Small(content.into()),
                Err(VfsError::Unsupported(_)) => Prepared::Large,
                Err(error) => return Err(error),
            });
        }

        self.writer()?.seal().await?;
        self.settle_in_place(FileState::Staged, None);
        self.merge(size, None).await.map(|_| Prepared::Merged)
    }

    /// Applies the writes to the published file. They are in the upload of `size` bytes, unless its `content` is given.
    async fn merge(&self, size: u64, content: Option<Bytes>) -> Result<Option<Attributes>, VfsError> {
        let mut created = self.io_state.created.lock().clone();
        if self.append {
            created = CreatedContent::default();
            created.record_write(0..size);
        }
        if created.has_overflowed {
            return Err(VfsError::Exists);
        }

        let target = self.open_published().await?;
        for range in created.written {
            let end = range.end.min(size);
            for offset in (range.start..end).step_by(FILL_BYTES as usize) {
                let length = FILL_BYTES.min(end - offset) as usize;
                let chunk = match &content {
                    Some(content) => content.slice(offset as usize..offset as usize + length),
                    None => self.file.read_bulk(offset, length).await?.into(),
                };
                target.write_checked(offset, chunk).await?;
            }
        }

        if created.is_sized && target.attributes().await?.size < size {
            let extension = AttributeChange {
                size: Some(size),
                ..AttributeChange::default()
            };
            target.set_attributes(&extension).await?;
        }

        target.publish().await
    }

    async fn open_published(&self) -> Result<OpenFile, VfsError> {
        let options = OpenOptions {
            write: true,
            append: self.append,
            ..OpenOptions::default()
        };
        let context = self.context.for_new_operation().without_client();
        Vfs::open_file(&context, &self.location().mounted.path, &options).await
    }
}
