//! Decides what a client sees of its partial uploads.
//!
//! A client that can resume sees less than is stored, and sends the rest [again](super::overlap). Any other client does not
//! see the upload.

use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::hold::{ends_on_library_block, looks_cancelled};
use argosy_model::path::VirtualPath;
use argosy_storage::{FileVersion, Location, MountedPath, Policy};
use parking_lot::Mutex;

use super::overlap::resume_offset;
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
            if entry.size == 0 {
                return None;
            }
            entry.size = resume_offset(entry.size);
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

    /// Lets the client resume the published `file` at `mounted`, if that is its own and is held as cancelled.
    pub(crate) fn present_if_held(&self, mounted: &MountedPath, file: &mut Attributes) {
        let PartialView::Resumable(reported) = &self.partial_view else {
            return;
        };
        if self.is_own_cancelled(mounted, file) {
            file.size = resume_offset(file.size);
            *reported.lock() = Some((mounted.path.clone(), file.size));
        }
    }

    /// Returns whether `file` is an upload that the account has cancelled, and can change only because it is its own.
    fn is_own_cancelled(&self, mounted: &MountedPath, file: &Attributes) -> bool {
        let ends_on_block = looks_cancelled(file.size) || ends_on_library_block(file.size);
        if !ends_on_block || self.authorize(Operation::Overwrite, &mounted.path).is_ok() {
            return false;
        }

        let known = self
            .inner
            .record_of(&Location::from(mounted.clone()), FileVersion::of(file));
        known.is_some_and(|known| {
            Some(known.record.sender_id) == self.sender_id() && self.inner.holds_as_cancelled(&known.record)
        })
    }

    /// Removes and returns the size that was last reported to the client for `path`.
    pub(crate) fn take_reported_size(&self, path: &VirtualPath) -> Option<u64> {
        let PartialView::Resumable(reported) = &self.partial_view else {
            return None;
        };
        let (_, size) = reported.lock().take_if(|(reported, _)| reported == path)?;
        Some(size)
    }
}
