//! The operations of administrators on the archive. The admin API has authorized them.

use argosy_events::HandledFile;
use argosy_events::tracking::Tracking;
use argosy_model::catalog::StoragePath;
use argosy_model::catalog::archive::{ArchiveReason, ArchiveRules, LegalHold};
use argosy_storage::Attributes;
use argosy_util::error::Message;
use futures_util::FutureExt;

use super::job::Keep;
use super::{ArchivePage, ArchiveSearch, ArchivedFile, JOB, is_archived};
use crate::{AdminFiles, ByteStream, Endpoint, FileType, FileUpload, FileVersion, Inner, VfsError};

/// How a file is restored.
#[derive(Debug, Clone, Copy)]
pub struct Restoration<'a> {
    /// Who restores it.
    pub administrator: &'a str,
    /// Whether it takes the place of a file of that name, which then goes to the archive.
    pub replace: bool,
    /// Whether it may be put where a transfer takes it.
    pub deliver: bool,
    /// Whether it is only checked.
    pub is_dry_run: bool,
}

fn held(hold: &LegalHold) -> VfsError {
    VfsError::Forbidden(Message::hinted(
        format!("the file is under the legal hold \"{}\"", hold.reason),
        "an owner lifts it with `argosy partner hold lift`",
    ))
}

impl Inner {
    /// Looks up a file of the archive.
    pub(super) async fn archived_file(
        self: &std::sync::Arc<Self>,
        location: &StoragePath,
    ) -> Result<(Endpoint, ArchivedFile), VfsError> {
        let view = (self.view)();
        self.check_serving(&view)?;
        let storage = view.storages.get(&location.storage).ok_or(VfsError::NotFound)?;
        if storage.spec.is_remote() || !is_archived(&location.path) {
            return Err(VfsError::NotFound);
        }

        let endpoint = self.endpoint(JOB, storage);
        let found = endpoint.caller().attributes(&location.path).await?;
        let file = ArchivedFile::new(&view, location.clone(), &found);
        match file {
            Some(file) if found.file_type == FileType::File => Ok((endpoint, file)),
            _ => Err(VfsError::NotFound),
        }
    }

    /// Removes a file that its account has restored, unless a hold still needs it.
    pub(super) async fn forget_restored(&self, endpoint: &Endpoint, file: &ArchivedFile) {
        let view = (self.view)();
        if file.hold(&ArchiveRules::new(&view)).is_some() {
            return;
        }
        if let Err(error) = endpoint.caller().destroy(&file.location.path).await {
            tracing::warn!(%error, file = %file.location, "left a restored file in the archive until it expires");
        }
    }
}

impl AdminFiles {
    /// Returns the latest files that `accepts` selects, from the archives whose folders `reads` does.
    pub async fn search_archive(
        &self,
        search: &ArchiveSearch,
        reads: &(dyn Fn(&StoragePath) -> bool + Sync),
        accepts: &(dyn Fn(&ArchivedFile) -> bool + Sync),
    ) -> ArchivePage {
        self.0.search_archives(search, reads, accepts).await
    }

    /// Looks up `file` in the archive, and adds its size and its identity.
    async fn look_up_archived(&self, file: &mut HandledFile) -> Result<(Endpoint, ArchivedFile), VfsError> {
        let (endpoint, archived) = self.0.archived_file(&file.location()).await?;
        file.size = Some(archived.size);

        if let Some(id) = archived.entry.tracking_id.clone() {
            let tracked = match &self.0.hooks.tracker {
                Some(tracker) => tracker.file(&id).await.ok().flatten(),
                None => None,
            };
            let anonymous = Tracking {
                id,
                sender: None,
                sender_id: None,
            };
            file.tracking = Some(tracked.map_or(anonymous, |tracked| tracked.tracking()));
        }
        Ok((endpoint, archived))
    }

    /// Starts to read `file` from the archive.
    pub async fn download_archived(&self, file: &mut HandledFile) -> Result<ByteStream, VfsError> {
        let (endpoint, _) = self.look_up_archived(file).await?;
        endpoint.read(&file.path, 0).await
    }

    /// Copies `file` from the archive to its target, where it is scanned and counted like an upload.
    pub async fn restore(&self, file: &mut HandledFile, how: Restoration<'_>) -> Result<(), VfsError> {
        let (source, archived) = self.look_up_archived(file).await?;
        if archived.entry.reason == ArchiveReason::Infected {
            return Err(VfsError::Forbidden("a scanner has found malware in the file".into()));
        }

        let to = file.final_location();
        let target = self.target_endpoint(&to)?;
        let selecting = self.pending_transfers(&to, archived.size);
        if let Some(next) = selecting.first()
            && !how.deliver
        {
            return Err(VfsError::Unsupported(Message::hinted(
                format!("transfer {} would deliver the file", next.transfer),
                "restore it to another folder, or ask for its delivery with `--deliver`",
            )));
        }
        if !how.replace && target.has_file(&to.path).await? {
            return Err(VfsError::Exists);
        }

        if !how.is_dry_run {
            let upload = FileUpload {
                content: source.read(&file.path, 0).await?,
                size: archived.size,
                replace: how.replace,
            };
            let _room = target.hold_quota(&to.path, archived.size, how.replace, None).await?;
            self.write(&target, &to.path, upload).boxed().await?;
        }

        if file.tracking.is_none() {
            file.tracking = Tracking::for_administrator(self.0.clock.now(), how.administrator);
        }
        self.describe_arrival(file, archived.size);
        Ok(())
    }

    /// Fails if moving `file` to its target would take it out of a legal hold, which covers the folders of a partner.
    pub(crate) fn check_hold_follows(&self, file: &HandledFile, found: &Attributes) -> Result<(), VfsError> {
        let view = (self.0.view)();
        let owner = view.archive_owner(&file.location());
        let arrived = file.tracking.as_ref().and_then(Tracking::time).unwrap_or(found.changed);

        match ArchiveRules::new(&view).hold(owner, &(arrived..self.0.clock.now())) {
            Some(hold) if view.archive_owner(&file.final_location()) != owner => Err(held(hold)),
            _ => Ok(()),
        }
    }

    /// Destroys `file`, which is in the archive, or else is the copy of `tracking_id` at that path.
    ///
    /// # Errors
    /// Fails with `NotFound` if no such copy is there, and with `Forbidden` if a legal hold covers it.
    pub async fn erase(
        &self,
        file: &mut HandledFile,
        tracking_id: Option<&str>,
        is_dry_run: bool,
    ) -> Result<(), VfsError> {
        let location = file.location();
        let view = (self.0.view)();
        let rules = ArchiveRules::new(&view);

        if is_archived(&location.path) {
            let (endpoint, archived) = self.look_up_archived(file).await?;
            return match archived.hold(&rules) {
                Some(hold) => Err(held(hold)),
                None if is_dry_run => Ok(()),
                None => endpoint.caller().destroy(&location.path).await,
            };
        }

        let version = FileVersion::of(&self.look_up(file).await?);
        let tracking = file.tracking.as_ref().filter(|own| Some(&*own.id) == tracking_id);
        let arrived = tracking.and_then(Tracking::time).ok_or(VfsError::NotFound)?;

        if let Some(hold) = rules.hold(view.archive_owner(&location), &(arrived..self.0.clock.now())) {
            return Err(held(hold));
        }
        let endpoint = self.endpoint(&location)?;
        if is_dry_run || endpoint.remove(&location.path, version, true, Keep::Never).await? {
            return Ok(());
        }
        Err(VfsError::NotFound)
    }
}
