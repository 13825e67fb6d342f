//! Decides what is kept of the files that a job deletes or replaces.

use std::sync::Arc;

use argosy_model::catalog::archive::ArchiveReason;
use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::path::VirtualPath;
use argosy_storage::{Archiver, Attributes, Location, Loss, Request};

use super::{NewEntry, is_kept, may_be_held};
use crate::{Inner, SystemCaller, VfsError};

/// What a job wants for the content that it destroys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// It goes to the archive, unless the storage has none.
    As(ArchiveReason),
    /// It goes to the archive in any case, because nobody has decided to give it up.
    AlwaysAs(ArchiveReason),
    /// The configuration asks for its deletion, which only a legal hold overrules.
    IfHeld,
    /// It exists elsewhere, or an owner erases it.
    Never,
}

impl Keep {
    /// Returns what applies to a publication that may or may not `replace` a file.
    pub(crate) fn replaced_if(replace: bool) -> Self {
        if replace {
            Self::As(ArchiveReason::Replaced)
        } else {
            Self::Never
        }
    }
}

struct JobArchiver {
    vfs: Arc<Inner>,
    keep: Keep,
    tracking_id: Option<String>,
    account: Option<ObjectId>,
    /// Where the file was to its users. It may be stored under another name.
    original: StoragePath,
}

impl Archiver for JobArchiver {
    fn path_for(&self, location: &Location, _: &Attributes, _: Loss) -> Result<Option<VirtualPath>, VfsError> {
        let view = (self.vfs.view)();
        let original = self.original.clone();

        let is_kept = is_kept(&view, &location.mounted.storage.spec, &original);
        let reason = match self.keep {
            Keep::AlwaysAs(reason) => reason,
            Keep::As(reason) if is_kept => reason,
            Keep::IfHeld if is_kept && may_be_held(&view, &original) => ArchiveReason::Deleted,
            Keep::As(_) | Keep::IfHeld | Keep::Never => return Ok(None),
        };

        let new = NewEntry {
            original,
            tracking_id: self.tracking_id.clone(),
            reason,
            account: self.account,
        };
        self.vfs.new_archive_path(&view, new).map(Some)
    }

    fn report_full(&self, location: &Location, file: &Attributes) {
        self.vfs.report_not_kept(&location.mounted.storage.name, file.size);
    }
}

impl SystemCaller {
    /// Makes `request` keep what it destroys of the file that is known to be at `original`, by default its own path.
    pub(crate) async fn keeping(&self, mut request: Request, keep: Keep, original: Option<&VirtualPath>) -> Request {
        let place = StoragePath::new(&self.storage.name, original.unwrap_or(&request.mounted.path));
        let is_wanted = match keep {
            Keep::As(_) | Keep::AlwaysAs(_) => !self.storage.spec.is_remote(),
            Keep::IfHeld => may_be_held(&(self.inner.view)(), &place),
            Keep::Never => false,
        };

        if is_wanted {
            let placed = self.inner.find_placement(&place).await;
            let tracking_id = placed.map(|placed| placed.tracking.id);
            request.caller.archiver = Some(self.archiver(keep, place, tracking_id, None));
        }
        request
    }

    /// Returns the means to keep the file `tracking_id`, which was at `original`, on behalf of `account`.
    pub(crate) fn archiver(
        &self,
        keep: Keep,
        original: StoragePath,
        tracking_id: Option<String>,
        account: Option<ObjectId>,
    ) -> Arc<dyn Archiver> {
        Arc::new(JobArchiver {
            vfs: self.inner.clone(),
            keep,
            tracking_id,
            account,
            original,
        })
    }
}
