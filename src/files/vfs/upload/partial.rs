//! Decides what a client sees of its partial uploads.
//!
//! An upload can be interrupted after its last byte. A client that saw all of it would send nothing and report success, and
//! the file would never be published. So a client that can resume sees one byte less than is stored, and sends that byte
//! again. Any other client does not see the upload.

use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_storage::WritableFile;
use argosy_util::error::Message;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::context::OpContext;
use crate::{Attributes, FileType, Vfs, VfsError};

/// How one client sees partial uploads.
#[derive(Clone)]
pub(crate) enum PartialView {
    /// It cannot resume them, and does not see them.
    Hidden,
    /// It can resume them. This is the one whose size it has asked for last, and that size.
    Resumable(Arc<Mutex<Option<(VirtualPath, u64)>>>),
}

impl Vfs {
    /// Returns a handle for a client that can resume an upload by writing at its end.
    #[must_use]
    pub fn with_resume(&self) -> Self {
        Self {
            partial_view: PartialView::Resumable(Arc::default()),
            ..self.clone()
        }
    }
}

impl OpContext {
    /// Returns what the client sees of an entry, if anything.
    pub(crate) fn present(&self, mut entry: Attributes) -> Option<Attributes> {
        if entry.file_type == FileType::Partial {
            let PartialView::Resumable(_) = self.partial_view else {
                return None;
            };
            entry.size = entry.size.checked_sub(1)?;
        }
        Some(entry)
    }

    /// Like [`present`](Self::present), for the entry at `path` for which the client has asked.
    pub(crate) fn present_at(&self, path: &VirtualPath, entry: Attributes) -> Result<Attributes, VfsError> {
        let entry = self.present(entry).ok_or(VfsError::NotFound)?;
        if let PartialView::Resumable(reported) = &self.partial_view
            && entry.file_type == FileType::Partial
        {
            *reported.lock() = Some((path.clone(), entry.size));
        }
        Ok(entry)
    }
}

/// The last stored byte of a resumed upload, which its client may send again.
pub(crate) struct Overlap {
    /// Its offset, which is also the size that the client sees.
    offset: u64,
    byte: Bytes,
    /// The first size that was reported to the client.
    reported: Option<u64>,
}

impl Overlap {
    /// Returns the overlap of a file that has just been opened, if it is a partial upload.
    pub async fn of(context: &OpContext, file: &dyn WritableFile) -> Result<Option<Self>, VfsError> {
        let PartialView::Resumable(reported) = &context.partial_view else {
            return Ok(None);
        };
        let opened = file.open_result();
        let reported = reported
            .lock()
            .take_if(|(path, _)| *path == opened.location.mounted.path);
        if !opened.is_resumed || opened.resumed_size == 0 {
            return Ok(None);
        }

        // The byte is unknown if another handle of the client has written since.
        let offset = opened.resumed_size - 1;
        let byte = match file.read_resumed(offset, 1).await {
            Err(VfsError::Unsupported(_)) => Bytes::new(),
            byte => byte?,
        };

        Ok(Some(Self {
            offset,
            byte,
            reported: reported.map(|(_, size)| size),
        }))
    }

    /// Returns the size that the client sees of a file that has `size` bytes.
    pub fn report(&mut self, size: u64) -> u64 {
        if size != self.offset + 1 {
            return size;
        }
        self.reported.get_or_insert(self.offset);
        self.offset
    }

    /// Removes the repeated byte from the first write, because not every storage can write it again.
    ///
    /// # Errors
    /// Fails for an append unless it is known to continue the stored data.
    pub fn trim(self, offset: u64, chunk: Bytes, is_append: bool) -> Result<(u64, Bytes), VfsError> {
        let end = self.offset + 1;
        let is_repeated = chunk.get(..1) == Some(&self.byte);
        if !is_append {
            let is_trimmed = offset == self.offset && is_repeated;
            return Ok(if is_trimmed {
                (end, chunk.slice(1..))
            } else {
                (offset, chunk)
            });
        }

        // Some clients send no offsets when they append, and others take theirs from the handle.
        let start = match self.reported {
            Some(reported) if offset == 0 || reported != self.offset => reported,
            _ => offset,
        };

        if start == end {
            Ok((end, chunk))
        } else if start == self.offset && is_repeated {
            Ok((end, chunk.slice(1..)))
        } else {
            Err(VfsError::Forbidden(Message::hinted(
                "the data does not continue the interrupted upload of this file",
                "ask for its size and append from there, or send the whole file",
            )))
        }
    }
}
