//! Removes the files whose period has ended. Only the folders of days and owners that are due are read.

use argosy_events::Event;
use argosy_model::catalog::View;
use argosy_model::catalog::archive::{ArchiveRules, DAY};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::search::{Archive, OwnerFolder};
use crate::{Vfs, VfsError};

/// Number of files that are removed at the same time.
const CONCURRENT_REMOVALS: usize = 16;

impl Vfs {
    /// Removes the expired files from the archives. A failure leaves them to the next call.
    pub async fn remove_expired_archives(&self, now: UnixMillis) {
        let view = (self.inner.view)();

        for archive in self.inner.archives(&view) {
            if !view.is_partner_disabled(archive.caller.storage.spec.partner.as_ref())
                && let Err(error) = archive.expire(&view, now).await
            {
                tracing::warn!(%error, folder = %archive.base, "failed to remove expired files from the archive");
            }
        }
    }
}

impl Archive {
    async fn expire(&self, view: &View, now: UnixMillis) -> Result<(), VfsError> {
        let rules = ArchiveRules::new(view);
        let mut result = Ok(());

        for (day, folder) in self.days().await? {
            if rules.earliest_expiry(day) > now {
                break;
            }

            // One folder that cannot be removed must not keep the others.
            for owned in self.owner_folders(view, &folder).await? {
                let is_held = rules.hold(owned.owner, &(day..day + DAY)).is_some();
                if !is_held && rules.expiry(owned.owner, day) <= now {
                    result = result.and(self.expire_owner_folder(&owned, day, now).await);
                }
            }
            result = result.and(self.remove_if_empty(&folder).await);
        }
        result
    }

    async fn expire_owner_folder(&self, owned: &OwnerFolder, day: UnixMillis, now: UnixMillis) -> Result<(), VfsError> {
        let mut walk = self.walk(owned.folder.clone());
        let mut count = 0;

        // A hold or a longer period also applies to a removal that has begun.
        while let view = (self.caller.inner.view)()
            && let Some(mut files) = walk.next(&view).await?
        {
            if !files.is_empty() {
                let rules = ArchiveRules::new(&view);
                files.retain(|file| file.hold(&rules).is_none() && rules.expiry(owned.owner, day) <= now);
            }
            count += files.len() as u64;
            self.destroy_all(files.into_iter().map(|file| file.location.path).collect())
                .await?;
        }

        self.destroy_all(std::mem::take(&mut walk.strays)).await?;
        for folder in walk.listed.iter().rev() {
            self.remove_if_empty(folder).await?;
        }

        if count > 0 {
            self.caller.inner.journal.record(Event::ArchiveExpired {
                storage: self.base.storage.clone(),
                path: owned.folder.clone(),
                files: count,
            });
        }
        Ok(())
    }

    pub(super) async fn destroy_all(&self, paths: Vec<VirtualPath>) -> Result<(), VfsError> {
        let destroy = |path: VirtualPath| async move { self.caller.destroy(&path).await };
        let removals = stream::iter(paths).map(destroy).buffer_unordered(CONCURRENT_REMOVALS);
        removals.try_collect().await
    }

    async fn remove_if_empty(&self, folder: &VirtualPath) -> Result<(), VfsError> {
        let (backend, request) = self.caller.request_change(folder)?;
        match backend.remove_folder(&request).await {
            // The folder of an object store can end with its last file.
            Ok(()) | Err(VfsError::NotFound | VfsError::NotEmpty) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
