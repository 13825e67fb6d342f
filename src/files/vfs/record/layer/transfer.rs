//! The operations of [`TransferBackend`].

use argosy_model::catalog::Operation;
use argosy_model::health::Unavailability;
use argosy_storage::{
    Backend, ByteStream, FileVersion, FileWriter, MountedPath, Move, Request, TemporaryState, TransferBackend,
    stream_file,
};
use argosy_util::task::dyn_async;

use super::{RecordLayer, place_of};
use crate::VfsError;
use crate::record::is_same_file;

impl RecordLayer {
    /// Returns what has become of the version `expected` of a file that may just have been published.
    async fn after_publication(&self, request: &Request, expected: FileVersion) -> Result<FileVersion, VfsError> {
        let current = FileVersion::of(&self.stored.stat(request, false).await?);
        let is_same = is_same_file(&request.mounted.storage.spec, expected, current);
        Ok(if is_same { current } else { expected })
    }
}

#[dyn_async]
impl TransferBackend for RecordLayer {
    async fn read_file(&self, request: &Request, offset: u64) -> Result<ByteStream, VfsError> {
        if self.has_record(&request.mounted) {
            return Ok(stream_file(self.open_for_reading(request).await?, offset));
        }
        self.stored.read_file(request, offset).await
    }

    async fn move_file(&self, request: &Request, to: &MountedPath, mut how: Move) -> Result<(), VfsError> {
        let was_unpublished = self.has_record(&request.mounted);
        self.settle(to).await?;
        self.settle_all(&request.mounted).await?;
        if was_unpublished && let Some(version) = how.version {
            how.version = Some(self.after_publication(request, version).await?);
        }

        self.stored.move_file(request, to, how).await?;
        self.vfs.forget_published(&place_of(&request.mounted));
        self.vfs.forget_published(&place_of(to));
        Ok(())
    }

    async fn remove_file(&self, request: &Request, mut expected: Option<FileVersion>) -> Result<bool, VfsError> {
        let was_unpublished = self.has_record(&request.mounted);
        if self.withdraw(request).await?.is_some() {
            return Ok(true);
        }

        // The client may have been allowed to remove the file only until its handover.
        request.authorize(Operation::Delete)?;
        if was_unpublished && let Some(version) = expected {
            expected = Some(self.after_publication(request, version).await?);
        }

        let is_removed = self.stored.remove_file(request, expected).await?;
        if is_removed {
            self.vfs.forget_published(&place_of(&request.mounted));
        }
        Ok(is_removed)
    }

    async fn publish_temporary(&self, request: &Request, name: &str, replace: bool) -> Result<(), VfsError> {
        self.settle(&request.mounted).await?;
        self.stored.publish_temporary(request, name, replace).await?;
        self.vfs.forget_published(&place_of(&request.mounted));
        Ok(())
    }

    async fn check_available(&self) -> Result<(), Unavailability> {
        self.stored.check_available().await
    }

    fn end_backoff(&self) {
        self.stored.end_backoff();
    }

    async fn confirm_absence(&self, request: &Request) -> Result<(), VfsError> {
        self.stored.confirm_absence(request).await
    }

    async fn begin_temporary(
        &self,
        request: &Request,
        name: &str,
        resume: bool,
    ) -> Result<Box<dyn FileWriter>, VfsError> {
        self.stored.begin_temporary(request, name, resume).await
    }

    async fn begin_direct(&self, request: &Request, replace: bool) -> Result<Box<dyn FileWriter>, VfsError> {
        self.stored.begin_direct(request, replace).await
    }

    async fn read_temporary(&self, request: &Request, name: &str) -> Result<Option<ByteStream>, VfsError> {
        self.stored.read_temporary(request, name).await
    }

    async fn temporary_state(&self, request: &Request, name: &str) -> Result<TemporaryState, VfsError> {
        self.stored.temporary_state(request, name).await
    }

    async fn discard_temporary(&self, request: &Request, name: &str) -> Result<(), VfsError> {
        self.stored.discard_temporary(request, name).await
    }

    async fn list_temporaries(&self, request: &Request, part: &str) -> Result<Vec<String>, VfsError> {
        self.stored.list_temporaries(request, part).await
    }
}
