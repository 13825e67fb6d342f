//! Reads, sets aside, deletes and archives a source file.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use argosy_delivery::{Fault, FaultKind, SetAside, Source};
use argosy_model::access::Departure;
use argosy_model::catalog::{OverwriteRule, StoragePath, TransferDestination};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::Restriction;
use argosy_storage::identity::Found;
use argosy_util::error::Message;
use argosy_vfs::{ASIDE_PREFIX, Endpoint, FileVersion, Move, VfsError};
use futures_util::FutureExt;

use super::aside::{VISIBLE_ASIDE_PREFIX, Watch, WatchedFile, is_aside};
use super::identity::{Expected, Identity};
use super::{
    CopyPlace, Destination, EndpointContext, MAX_NAME_ATTEMPTS, OrFault, SourceCopies, StoredFile, decode_version,
    encode_version, fault, no_free_name, numbered,
};
use crate::copy::Content;
use argosy_vfs::Keep;
use argosy_vfs::archive::is_archived;

/// Number of entries that are read from a folder at once.
const LISTING_BATCH: usize = 1000;
/// Maximum number of files that can be set aside in one folder.
const MAX_ASIDE_FILES: usize = 10_000;

/// What happens to a source file after its delivery, or after its failure.
#[derive(Clone)]
pub enum Disposal {
    /// It stays.
    Keep,
    /// It is deleted.
    Delete,
    /// It is moved to this path, or to a numbered one if that is taken.
    Archive(Endpoint, VirtualPath),
    /// It gets the first of these paths in its folder that is free.
    Rename(Vec<VirtualPath>),
}

/// The files that are set aside in one folder.
pub(super) struct AsideListing {
    folder: (Name, VirtualPath),
    started_at: Instant,
    /// The original path of each file, and its ID with the prefix.
    files: Vec<(VirtualPath, String)>,
}

/// One path of a transfer's source.
pub struct SourcePath {
    run: Arc<EndpointContext>,
    endpoint: Endpoint,
    path: VirtualPath,
    disposal: Disposal,
    /// What happens to the file if it fails.
    rejection: Disposal,
    identity: Arc<Identity>,
    copies: Arc<SourceCopies>,
    moved_to: OnceLock<StoragePath>,
    /// Until when the file stays aside instead of being deleted.
    watch_end: Option<UnixMillis>,
    watched: OnceLock<WatchedFile>,
}

fn parse_version(text: &str) -> Result<FileVersion, Fault> {
    decode_version(text).ok_or_else(|| {
        Fault::new(
            FaultKind::Permanent,
            Message::hinted("the record of the file is invalid", "skip it"),
        )
    })
}

impl SourcePath {
    /// Creates the source for one attempt.
    pub fn new(run: Arc<EndpointContext>, endpoint: Endpoint, path: VirtualPath, disposal: Disposal) -> Self {
        Self {
            copies: Arc::new(SourceCopies::new(run.clone(), path.clone(), None)),
            run,
            endpoint,
            path,
            disposal,
            rejection: Disposal::Keep,
            identity: Arc::default(),
            moved_to: OnceLock::new(),
            watch_end: None,
            watched: OnceLock::new(),
        }
    }

    /// Sets the file that the attempt is about, and whether it has arrived through Argosy.
    pub fn set_expected(&mut self, expected: Expected, is_announced: bool) {
        self.identity = Arc::new(Identity::new(expected, is_announced));
    }

    /// Sets where the only copy of the file is or would be stored.
    pub fn set_copy_place(&mut self, place: CopyPlace) {
        self.copies = Arc::new(SourceCopies::new(self.run.clone(), self.path.clone(), Some(place)));
    }

    /// Sets what happens to the file if it fails.
    pub fn set_rejection(&mut self, rejection: Disposal) {
        self.rejection = rejection;
    }

    /// Lets the file stay aside until `end` instead of being deleted, if the storage allows that.
    pub fn set_watch_end(&mut self, end: UnixMillis) {
        self.watch_end = Some(end);
    }

    /// Returns the file if it has stayed aside.
    pub fn watched(&self) -> Option<&WatchedFile> {
        self.watched.get()
    }

    /// Gives the file the name of a watched one, if it is to be that and its storage allows it. Returns whether it has.
    async fn start_watch(&self, aside: Option<&str>, size: u64) -> Result<bool, Fault> {
        let Some(until) = self.watch_end else {
            return Ok(false);
        };
        if !self.can_set_aside() {
            return Ok(false);
        }

        let Some(file) = self.run.plan_watch(&self.path, aside, Watch { size, until }) else {
            return Err(Fault::new(
                FaultKind::Failed,
                "failed to choose a name under which the source is kept",
            ));
        };

        let how = Move {
            is_unused: true,
            version: None,
        };
        match self.endpoint.rename(&self.locate(aside)?, &file.path, how).await {
            Ok(()) => Ok(self.watched.set(file).is_ok()),
            Err(VfsError::NotFound) => Ok(false),
            Err(VfsError::Unsupported(_) | VfsError::StorageDenied(_) | VfsError::InvalidName(_))
                if aside.is_none() =>
            {
                Ok(false)
            }
            Err(error) => {
                let hint = "if the server does not allow this rename, have the sender use a marker, or change the transfer's `after`";
                Err(self.rename_fault(error, hint).await)
            }
        }
    }

    /// Returns whether a file that has failed leaves the source.
    pub fn can_reject(&self) -> bool {
        !matches!(self.rejection, Disposal::Keep)
    }

    /// Returns what happens to the file if it fails.
    pub fn rejection(&self) -> &Disposal {
        &self.rejection
    }

    /// Returns the last lookup, if that was the expected file. Its version can differ from the expected one.
    pub fn confirmed(&self) -> Option<Found> {
        self.identity.confirmed()
    }

    /// Returns the copies that have been made of a remote file.
    pub fn copies(&self) -> &SourceCopies {
        &self.copies
    }

    /// Returns how the file leaves its folder after its delivery, if it does.
    pub fn departure(&self) -> Option<Departure> {
        let archive = match &self.disposal {
            Disposal::Keep | Disposal::Rename(_) => return None,
            Disposal::Delete => None,
            // It counts against no quota.
            Disposal::Archive(_, path) if is_archived(path) => None,
            Disposal::Archive(archive, path) => Some(StoragePath::new(&archive.storage().name, path)),
        };

        let from = StoragePath::new(&self.endpoint.storage().name, &self.path);
        Some(Departure { from, archive })
    }

    /// Returns where this attempt has moved the file.
    pub fn moved_to(&self) -> Option<&StoragePath> {
        self.moved_to.get()
    }

    fn note_move(&self, endpoint: &Endpoint, target: &VirtualPath) {
        let _ = self.moved_to.set(StoragePath::new(&endpoint.storage().name, target));
    }

    /// Returns the storage that holds the file.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns the path on that storage.
    pub fn path(&self) -> &VirtualPath {
        &self.path
    }

    /// Returns the bytes of a version. Sends no request.
    pub fn content(&self, content: argosy_delivery::Content<'_>) -> Result<Content, Fault> {
        Ok(Content::stored(StoredFile {
            run: self.run.clone(),
            endpoint: self.endpoint.clone(),
            path: self.locate(content.aside)?,
            version: parse_version(content.version)?,
            identity: self.identity.clone(),
            copies: self.copies.clone(),
        }))
    }

    /// Returns the SHA-256 of the source in hexadecimal, if it has been read.
    pub fn sha256(&self) -> Option<String> {
        self.identity.sha256()
    }

    /// Makes every further read fail at its end, unless the content has this SHA-256.
    pub fn pin_content(&self, sha256: String) {
        self.identity.pin(sha256);
    }

    fn locate(&self, aside: Option<&str>) -> Result<VirtualPath, Fault> {
        let Some(id) = aside else {
            return Ok(self.path.clone());
        };
        let prefix = format!("{id}-");
        let name = [prefix.as_bytes(), self.path.file_name().unwrap_or_default()].concat();
        let path = self.path.parent().unwrap_or_default().join(&name);
        path.map_err(|error| Fault::new(FaultKind::Permanent, error))
    }

    fn can_set_aside(&self) -> bool {
        let storage = self.endpoint.capabilities();
        storage.atomic_rename && storage.repeatable_reads
    }

    /// Renames the file to its name with `id` in front.
    async fn set_aside_as(&self, id: String) -> Result<SetAside, Fault> {
        // The name may leave no room for the ID.
        let Ok(aside) = self.locate(Some(&id)) else {
            return Ok(SetAside::Unsupported);
        };
        let how = Move {
            is_unused: true,
            version: None,
        };
        match self.endpoint.rename(&self.path, &aside, how).await {
            Ok(()) => Ok(SetAside::Moved(id)),
            Err(VfsError::NotFound) => Ok(SetAside::Missing),
            Err(VfsError::Unsupported(_) | VfsError::StorageDenied(_) | VfsError::InvalidName(_)) => {
                Ok(SetAside::Unsupported)
            }
            Err(error) => Err(fault(&self.endpoint, error).await),
        }
    }

    /// Returns the fault for a failed rename. `hint` applies if a remote server may have refused it.
    async fn rename_fault(&self, error: VfsError, hint: &str) -> Fault {
        let mut fault = fault(&self.endpoint, error).await;
        if self.endpoint.is_remote() && fault.kind == FaultKind::Failed {
            fault.message.hint = Some(hint.to_owned());
        }
        fault
    }

    /// Makes sure that the file stays absent, after a lookup has not found it.
    pub async fn confirm_absence(&self) -> Result<(), Fault> {
        self.endpoint.confirm_absence(&self.path).or_fault(&self.endpoint).await
    }

    /// Makes the download the only copy if the file has left its server meanwhile, and moves such a copy to a shared storage.
    pub async fn secure_download(&self) {
        self.copies.recover_download().await;
        if self.copies.has_download() {
            let _ = self.version(None).await;
        } else {
            self.copies.share().await;
        }
    }

    /// Deletes the copy of a file that was too large for the node's disk, if its server still has it.
    pub async fn remove_redundant_copy(&self) -> Result<(), Fault> {
        let endpoint = &self.endpoint;
        // Without times, the next file of a mailbox can have the same version.
        if endpoint.capabilities().repeatable_reads
            && let Some(copy) = self.copies.only_copy().await?
            && copy.version.modified.0 != 0
            && self.identity.version(endpoint, &self.path).await == Ok(Some(copy.version))
        {
            self.copies.remove_only_copy().await?;
        }
        Ok(())
    }

    /// Like [`Source::dispose`], in the way that `disposal` says.
    pub async fn dispose_as(&self, disposal: &Disposal, aside: Option<&str>, version: &str) -> Result<(), Fault> {
        let endpoint = &self.endpoint;
        let path = self.locate(aside)?;
        let parsed = parse_version(version)?;
        // The server may have another file of that name by now.
        let is_copy = aside.is_none() && self.copies.has_only_copy().await?;
        match disposal {
            Disposal::Keep => {
                let message = Message::hinted("the transfer no longer says where the file goes", "retry or skip it");
                return Err(Fault::new(FaultKind::Permanent, message));
            }
            Disposal::Delete => {}
            Disposal::Rename(targets) => return self.rename_in_place(&path, parsed, targets).await,
            Disposal::Archive(archive, target) => {
                let from = StoragePath::new(&endpoint.storage().name, &self.path);
                let held = archive.hold_quota_for_move(&from, target, parsed.size);
                let held = held.or_fault(archive).boxed().await;
                // An earlier attempt may have filled the quota with this very file.
                if held.is_err() && self.version(aside).await?.is_none() {
                    return Ok(());
                }
                let _quota = held?;

                let can_move = archive.storage().name == endpoint.storage().name
                    && (self.can_set_aside() || endpoint.capabilities().conditional_changes);
                if can_move && !is_copy && self.move_to(&path, parsed, target).await? {
                    return Ok(());
                }
                let content = self.content(argosy_delivery::Content { version, aside })?;
                match self.copy_to(&content, archive, target).await {
                    Err(changed) if changed.kind == FaultKind::Changed && self.version(aside).await?.is_none() => {
                        return Ok(());
                    }
                    copied => self.note_move(archive, &copied?),
                }
            }
        }

        if !is_copy && self.start_watch(aside, parsed.size).boxed().await? {
            return self.copies.remove_only_copy().await;
        }

        let keep = if matches!(disposal, Disposal::Delete) {
            Keep::IfHeld
        } else {
            Keep::Never
        };
        let remove = || {
            let current = self.confirmed().map_or(parsed, |found| found.version);
            endpoint.remove_set_aside(&path, &self.path, current, aside.is_none(), keep)
        };
        let mut removed = remove().await;

        // A publication that was repeated meanwhile has given the same object another time.
        if removed == Ok(false)
            && endpoint.capabilities().conditional_changes
            && self.version(aside).await?.as_deref() == Some(version)
        {
            removed = remove().await;
        }

        if let Err(error) = removed {
            // Each further attempt would only keep the file hidden for longer.
            let is_denied = matches!(error, VfsError::StorageDenied(_));
            let Fault { kind, message, origin } = fault(endpoint, error).await;
            let message = Message::hinted(
                format!("failed to delete the source: {message}"),
                Restriction::NoDelete.hint(),
            );
            let kind = if is_denied { FaultKind::Permanent } else { kind };
            return Err(Fault { kind, message, origin });
        }
        self.copies.remove_only_copy().await
    }

    async fn rename_in_place(
        &self,
        path: &VirtualPath,
        version: FileVersion,
        targets: &[VirtualPath],
    ) -> Result<(), Fault> {
        let how = Move {
            is_unused: false,
            version: Some(version),
        };

        for target in targets {
            match self
                .endpoint
                .rename(path, target, how)
                .await
                .inspect(|()| self.note_move(&self.endpoint, target))
            {
                Ok(()) | Err(VfsError::NotFound) => return Ok(()),
                Err(VfsError::Exists) => {}
                Err(error) => {
                    let hint = "if the server does not allow this rename, change the transfer's `rename` or `after`";
                    return Err(self.rename_fault(error, hint).await);
                }
            }
        }

        Err(no_free_name())
    }

    async fn list_folder(&self, folder: &VirtualPath) -> Result<Vec<(VirtualPath, String)>, VfsError> {
        let mut files = Vec::new();
        let mut listing = match self.endpoint.caller().list(folder).await {
            Err(VfsError::NotFound | VfsError::NotFolder) => return Ok(files),
            listing => listing?,
        };

        while files.len() <= MAX_ASIDE_FILES {
            let entries = listing.next(LISTING_BATCH).await?;
            if entries.is_empty() {
                return Ok(files);
            }
            for entry in entries {
                if is_aside(&entry.name) {
                    files.extend(
                        folder
                            .join(&entry.name)
                            .ok()
                            .and_then(|path| self.run.parse_aside(&path)),
                    );
                }
            }
        }

        let message = format!("{folder} has more than {MAX_ASIDE_FILES} files named {ASIDE_PREFIX}*");
        Err(VfsError::Io(Message::new(message)))
    }

    /// Moves a file within its storage. Returns `false` if that needs a copy.
    async fn move_to(&self, path: &VirtualPath, version: FileVersion, target: &VirtualPath) -> Result<bool, Fault> {
        let how = Move {
            is_unused: false,
            version: Some(version),
        };

        for attempt in 0..MAX_NAME_ATTEMPTS {
            let target = numbered(target, attempt)?;
            self.run.note_output(&self.endpoint, &target, version.size);

            let mut moved = self.endpoint.rename(path, &target, how).await;
            // WebDAV servers report a missing folder in many ways.
            if matches!(
                moved,
                Err(VfsError::NotFound | VfsError::StorageDenied(_) | VfsError::Io(_))
            ) {
                self.endpoint.create_parent(&target).or_fault(&self.endpoint).await?;
                moved = self.endpoint.rename(path, &target, how).await;
            }

            match moved.inspect(|()| self.note_move(&self.endpoint, &target)) {
                Ok(()) => return Ok(true),
                Err(VfsError::Exists) => {}
                // The copy finds out whether the file is missing.
                Err(VfsError::NotFound | VfsError::CrossesStorages | VfsError::Unsupported(_)) => return Ok(false),
                Err(error) => return Err(self.rename_fault(error, Restriction::NoRename.hint()).await),
            }
        }

        Err(no_free_name())
    }

    /// Copies this `version` of the file to `target`, unless an earlier attempt has.
    pub async fn keep_copy(&self, version: &str, archive: &Endpoint, target: &VirtualPath) -> Result<(), Fault> {
        if !archive.has_file(target).or_fault(archive).await? {
            let content = self.content(argosy_delivery::Content { version, aside: None })?;
            let _room = archive
                .hold_quota(target, parse_version(version)?.size, false, None)
                .or_fault(archive)
                .await?;

            // An undo of the partner's deletion may have brought an earlier copy back meanwhile.
            if let Err(fault) = self.copy_to(&content, archive, target).await
                && !archive.has_file(target).or_fault(archive).await?
            {
                return Err(fault);
            }
        }

        // Otherwise the event says where the source itself has gone.
        if matches!(self.disposal, Disposal::Keep | Disposal::Delete) {
            self.note_move(archive, target);
        }
        Ok(())
    }

    /// Copies a file to the archive, and returns its path there. No record protects the copy, so a failure can leave two.
    async fn copy_to(
        &self,
        content: &Content,
        endpoint: &Endpoint,
        target: &VirtualPath,
    ) -> Result<VirtualPath, Fault> {
        let spec = TransferDestination {
            overwrite: OverwriteRule::Rename,
            ..TransferDestination::new(
                endpoint.storage().name.clone().into(),
                target.parent().unwrap_or_default(),
            )
        };

        let run = &*self.run;
        let spec = &spec;
        let archive = Destination {
            source: Some(self),
            ..Destination::new(run, endpoint, spec)
        };

        let handle = archive.reserve(target, None).await?.ok_or_else(no_free_name)?;
        let copy = async {
            let written = archive.write(&handle, content, &AtomicU64::new(0)).await?;
            if !written.is_direct() {
                archive.publish(&written).await?;
            }
            Ok::<_, Fault>(written.path)
        };

        let result = copy.await;
        if result.is_err() {
            let _ = run.discard(endpoint, &handle).await;
        }
        result
    }
}

impl Source for SourcePath {
    async fn version(&self, aside: Option<&str>) -> Result<Option<String>, Fault> {
        if aside.is_none()
            && let Some(copy) = self.copies.only_copy().await?
        {
            return Ok(Some(encode_version(copy.version)));
        }

        let path = self.locate(aside)?;
        let mut version = self
            .identity
            .version(&self.endpoint, &path)
            .or_fault(&self.endpoint)
            .await?;
        let is_gone = version.is_none() || self.identity.confirmed().is_none();

        if aside.is_none()
            && is_gone
            && let Some(download) = self.copies.take_download()
        {
            match version {
                // It may have been a part of that file, or the previous message of a mailbox.
                Some(_) => self.copies.salvage(download.file, download.content.size()).await,
                None => {
                    version = Some(download.version);
                    self.copies.keep(download).await;
                }
            }
        }

        Ok(version.map(encode_version))
    }

    async fn set_aside(&self) -> Result<SetAside, Fault> {
        self.copies.discard_download();

        let id = if self.can_set_aside() {
            self.run.new_aside_id(&self.path)?
        } else {
            None
        };
        let Some(id) = id else {
            return Ok(SetAside::Unsupported);
        };

        if self.copies.has_only_copy().await? {
            return Ok(SetAside::Unsupported);
        }

        let hidden = self.set_aside_as(format!("{ASIDE_PREFIX}{id}")).await;
        let may_be_name = match &hidden {
            Ok(outcome) => *outcome == SetAside::Unsupported,
            Err(fault) => fault.kind == FaultKind::Failed,
        };
        if !may_be_name || !self.endpoint.is_remote() {
            return hidden;
        }

        match self.set_aside_as(format!("{VISIBLE_ASIDE_PREFIX}{id}")).await? {
            // If the first request has failed, it may still have moved the file.
            SetAside::Unsupported => hidden,
            outcome => Ok(outcome),
        }
    }

    async fn list_aside(&self) -> Result<Vec<String>, Fault> {
        if !self.can_set_aside() || matches!(self.disposal, Disposal::Keep) && !self.can_reject() {
            return Ok(Vec::new());
        }
        let called_at = Instant::now();
        let storage = self.endpoint.storage().name.clone();
        let folder = (storage, self.path.parent().unwrap_or_default());
        // After a failover many files ask at once, and those that wait for one listing share the next.
        let mut shared = self.run.aside_listing.lock().await;
        let is_usable = |listing: &AsideListing| listing.folder == folder && listing.started_at > called_at;
        if !shared.as_ref().is_some_and(is_usable) {
            let started_at = Instant::now();
            let files = self.list_folder(&folder.1).or_fault(&self.endpoint).await?;
            *shared = Some(AsideListing {
                folder,
                started_at,
                files,
            });
        }
        let files = shared.iter().flat_map(|listing| &listing.files);
        let own = files.filter(|(path, _)| *path == self.path);
        Ok(own.map(|(_, id)| id.clone()).collect())
    }

    async fn put_back(&self, aside: &str) -> Result<(), Fault> {
        let aside = self.locate(Some(aside))?;
        match self.endpoint.rename(&aside, &self.path, Move::default()).await {
            Ok(()) | Err(VfsError::NotFound | VfsError::Exists) => Ok(()),
            Err(error) => Err(fault(&self.endpoint, error).await),
        }
    }

    async fn dispose(&self, aside: Option<&str>, version: &str) -> Result<(), Fault> {
        self.dispose_as(&self.disposal, aside, version).await
    }

    async fn after_delivery(&self) -> Result<(), Fault> {
        self.copies.discard_download();
        match &self.disposal {
            // A move on the server is cheaper than sending the copy back.
            Disposal::Archive(archive, _) if archive.storage().name == self.endpoint.storage().name => {
                self.remove_redundant_copy().await
            }
            Disposal::Archive(..) => Ok(()),
            _ => self.copies.remove_only_copy().await,
        }
    }
}
