//! Decides what is kept of the files that a client deletes, replaces or is refused.

use std::collections::HashSet;
use std::sync::Arc;

use argosy_events::tracking::{LocationRole, Placement, TrackedFile};
use argosy_events::{FileOperation, FileVerb};
use argosy_model::catalog::archive::{ArchiveEntry, ArchiveReason};
use argosy_model::catalog::{ObjectId, Operation, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::identity::Found;
use argosy_storage::{Archiver, Attributes, FileState, FileVersion, Location, Loss, Policy, WritableFile};
use argosy_util::crypto::short_hash;
use parking_lot::Mutex;

use super::{JOB, NewEntry, is_kept};
use crate::context::OpContext;
use crate::events::tracking::{is_logged_copy, stored_at};
use crate::upload::scan::sealed_content;
use crate::{FileType, VfsError};

/// Number of downloads in each of the two generations of [`RecentDownloads`].
const MAX_RECENT_DOWNLOADS: usize = 100_000;

/// How the changes through a handle of the VFS are archived.
#[derive(Clone, Default)]
pub(crate) enum Archiving {
    /// Under their own paths.
    #[default]
    Normal,
    /// Not at all, because their content exists elsewhere.
    Off,
    /// As deleted files, although they have been copied. The copy lacks what was written since, so none counts as collected.
    Moved,
    /// As replaced files at `original`, from where they have been moved to `aside`.
    SetAside(Arc<SetAside>),
}

/// An entry that has made way for its replacement.
pub(crate) struct SetAside {
    pub aside: VirtualPath,
    pub original: VirtualPath,
}

/// What an operation has found out about the file that it may destroy, and what has become of that.
#[derive(Default)]
pub(crate) struct Target {
    placement: Option<Placement>,
    /// Its version, if it was looked up, and its history.
    history: Option<(FileVersion, TrackedFile)>,
    /// Whether the archive has the same content already.
    is_duplicate: bool,
    /// Where it is kept, if a partner has removed it unread.
    unread_at: Option<VirtualPath>,
    /// Where it is kept, if its recipient has downloaded it.
    collected_at: Option<VirtualPath>,
}

/// The files that clients have downloaded whole from this node. The audit index knows that only of files with a tracking ID.
#[derive(Default)]
pub(crate) struct RecentDownloads(Mutex<[HashSet<u64>; 2]>);

impl RecentDownloads {
    fn key(recipient: ObjectId, place: &StoragePath, file: &Attributes) -> u64 {
        // The size depends on whether it is that of the content or of what is stored.
        let FileVersion { modified, identity, .. } = FileVersion::of(file);
        short_hash(format!("{recipient} {} {identity} {place}", modified.0).as_bytes())
    }

    fn insert(&self, key: u64) {
        let [recent, older] = &mut *self.0.lock();
        if recent.len() >= MAX_RECENT_DOWNLOADS {
            *older = std::mem::take(recent);
        }
        recent.insert(key);
    }

    fn contains(&self, key: u64) -> bool {
        self.0.lock().iter().any(|keys| keys.contains(&key))
    }
}

/// Returns whether `file` is the one that was looked up as `version`, whichever layer of the storage reports it.
fn is_version(file: &Attributes, version: FileVersion) -> bool {
    let found = FileVersion::of(file);
    found.modified == version.modified && found.identity == version.identity
}

impl OpContext {
    fn own_partner(&self, view: &View) -> Option<ObjectId> {
        let access = self.access().ok()?;
        Some(view.partners.get(access.account().partner.as_ref()?.name())?.id)
    }

    /// Returns whose download it is: the accounts of a partner count as one.
    fn recipient(&self, view: &View) -> Option<ObjectId> {
        self.own_partner(view).or_else(|| self.session.object_id(view))
    }

    /// Remembers that the client has downloaded all of `file`.
    pub(crate) fn note_download(&self, location: &Location, file: &Attributes) {
        let view = (self.inner.view)();
        if let Some(place) = stored_at(location).filter(|place| view.partner_at(place).is_some())
            && let Some(recipient) = self.recipient(&view)
        {
            self.inner
                .downloads
                .insert(RecentDownloads::key(recipient, &place, file));
        }
    }

    /// Looks up whose file is at `place`, so that it is kept under its tracking ID if this operation replaces it.
    pub(crate) async fn identify_target(&self, place: Option<StoragePath>) {
        let placement = self.find_placement(place).await;
        self.target.lock().placement = placement;
    }

    /// Like [`identify_target`](Self::identify_target), for a deletion. Returns a context whose events are about that file.
    pub(crate) async fn about_deletion(mut self, path: &VirtualPath) -> Self {
        let placement = self.find_placement(self.storage_location(path)).await;
        self.tracking = placement.as_ref().map(|placed| placed.tracking.clone());

        let mut target = Target::default();
        if let Some(placed) = &placement
            && self.is_recipient(&(self.inner.view)(), &placed.copy.location, path, Some(placed))
            && let Some((version, file)) = Box::pin(self.history(placed)).await
        {
            target.is_duplicate = Box::pin(self.has_archived_source(placed, &file)).await;
            target.history = Some((version, file));
        }

        *self.target.lock() = Target { placement, ..target };
        self
    }

    /// Returns whether the client is the one for whom the file at `place` waits in a partner's folder.
    fn is_recipient(&self, view: &View, place: &StoragePath, path: &VirtualPath, placed: Option<&Placement>) -> bool {
        let is_of_other = placed.is_some_and(|placed| {
            placed.copy.role == LocationRole::Delivered || placed.tracking.sender_id != self.session.object_id(view)
        });
        view.partner_at(place).is_some() && (is_of_other || self.authorize(Operation::Write, path).is_err())
    }

    async fn history(&self, placed: &Placement) -> Option<(FileVersion, TrackedFile)> {
        let view = (self.inner.view)();
        let place = &placed.copy.location;
        let storage = view.storages.get(&place.storage)?;
        if !is_kept(&view, &storage.spec, place) {
            return None;
        }

        let found = self.inner.for_job(JOB, storage).attributes(&place.path).await.ok()?;
        if found.file_type != FileType::File || !is_logged_copy(&placed.copy, Found::of(&found)) {
            return None;
        }
        let file = self
            .inner
            .hooks
            .tracker
            .as_ref()?
            .file(&placed.tracking.id)
            .await
            .ok()??;
        Some((FileVersion::of(&found), file))
    }

    /// Returns whether a transfer has made `placed` as an exact copy of a file that its owner still has in the archive.
    async fn has_archived_source(&self, placed: &Placement, file: &TrackedFile) -> bool {
        let view = (self.inner.view)();
        let place = &placed.copy.location;
        let is_exact = |delivery: &argosy_events::tracking::Delivery| {
            let transfer = view.transfers.get(&delivery.transfer);
            let is_unchanged = |changed_at: UnixMillis| Some(changed_at) <= delivery.delivered_at;
            transfer
                .is_some_and(|transfer| transfer.spec.all_steps().next().is_none() && is_unchanged(transfer.changed_at))
        };
        if placed.copy.role != LocationRole::Delivered || !file.deliveries.iter().all(is_exact) {
            return false;
        }

        for copy in file.copies.iter().filter(|copy| copy.size == placed.copy.size) {
            if ArchiveEntry::parse(&view, &copy.location).is_some_and(|entry| entry.owner == view.archive_owner(place))
                && let Some(storage) = view.storages.get(&copy.location.storage)
                && let Ok(found) = self.inner.for_job(JOB, storage).attributes(&copy.location.path).await
            {
                return found.size == copy.size;
            }
        }
        false
    }

    /// Returns why a file that the client deletes is kept, or `None` if the archive has its content.
    fn reason_of_deletion(
        &self,
        view: &View,
        location: &Location,
        file: &Attributes,
        target: &Target,
    ) -> Option<ArchiveReason> {
        let place = stored_at(location)?;
        if !self.is_recipient(view, &place, &location.path, target.placement.as_ref()) {
            return Some(ArchiveReason::Deleted);
        }

        let history = target.history.as_ref();
        let history = history.filter(|(version, _)| is_version(file, *version));
        let key = self
            .recipient(view)
            .map(|recipient| RecentDownloads::key(recipient, &place, file));
        let was_downloaded = key.is_some_and(|key| self.inner.downloads.contains(key))
            || history.is_some_and(|(_, tracked)| {
                let mut downloads = tracked.downloads_at(&place);
                downloads.any(|download| Some(&download.account) != tracked.sender.as_ref())
            });

        if was_downloaded {
            (history.is_none() || !target.is_duplicate).then_some(ArchiveReason::Collected)
        } else if self.own_partner(view).is_some() {
            Some(ArchiveReason::Unread)
        } else {
            Some(ArchiveReason::Deleted)
        }
    }

    /// Records that the partner had not downloaded the file of `size` bytes that it has just deleted, if that is so.
    pub(crate) fn record_if_unread(&self, path: &VirtualPath, size: Option<u64>) {
        let mut target = self.target.lock();
        let unread_at = target.unread_at.take();
        let collected_at = target.collected_at.take();
        drop(target);

        if let Some(kept_at) = unread_at {
            let mut event = self.describe_unread(path, kept_at);
            event.details.size = size;
            self.emit(event);
        } else if let Some((kept_at, size)) = collected_at.zip(size) {
            self.watch_collected(path, kept_at, size);
        }
    }

    /// Returns the event for the file that the client has deleted at `path` without having all of it.
    pub(crate) fn describe_unread(&self, path: &VirtualPath, kept_at: VirtualPath) -> FileOperation {
        let mut event = self.describe(FileVerb::DeletedUnread, path, None, None);
        event.details.target_storage = event.details.storage.clone();
        event.details.target_storage_path = Some(kept_at);
        event
    }

    /// Keeps an upload that the client has sent whole, and that is refused with `error`. A failure is only logged.
    pub(crate) async fn keep_refused(&self, file: &dyn WritableFile, error: &VfsError) {
        let reason = match error {
            VfsError::Infected { .. } => ArchiveReason::Infected,
            VfsError::NotScanned(_) | VfsError::Limit(_) | VfsError::QuotaExceeded(_) | VfsError::Exists => {
                ArchiveReason::Refused
            }
            _ => return,
        };
        // The holder of a share link could otherwise fill the storage without using up the link.
        if file.state() != FileState::Staged || file.failure().is_some() || self.session.is_visitor() {
            return;
        }

        if let Err(error) = self.copy_to_archive(file, reason).await {
            tracing::warn!(%error, "failed to keep a refused upload in the archive");
        }
    }

    async fn copy_to_archive(&self, file: &dyn WritableFile, reason: ArchiveReason) -> Result<(), VfsError> {
        let view = (self.inner.view)();
        let location = file.current_location();
        let location = location.as_ref().unwrap_or(&file.open_result().location);
        let storage = &location.mounted.storage;

        let Some(original) = stored_at(location).filter(|place| is_kept(&view, &storage.spec, place)) else {
            return Ok(());
        };
        let Some(size @ 1..) = file.seal().await?.map(|sealed| sealed.size) else {
            return Ok(());
        };

        let account = self.session.object_id(&view);
        self.inner.make_room(storage, size, || account).await;
        let new = NewEntry {
            original,
            tracking_id: self.tracking.as_ref().map(|tracking| tracking.id.clone()),
            reason,
            account,
        };
        let path = self.inner.new_archive_path(&view, new)?;

        let endpoint = self.inner.endpoint(JOB, storage);
        endpoint.caller().create_file(&path, sealed_content(file, size)).await
    }
}

impl Archiver for OpContext {
    fn path_for(&self, location: &Location, file: &Attributes, loss: Loss) -> Result<Option<VirtualPath>, VfsError> {
        let view = (self.inner.view)();
        let storage = &location.mounted.storage.spec;
        let is_empty = storage.encryption.enabled && file.size == argosy_storage::encrypted::stored_size(0);
        let Some(mut original) = stored_at(location).filter(|place| !is_empty && is_kept(&view, storage, place)) else {
            return Ok(None);
        };

        let mut target = self.target.lock();
        let reason = match (&self.archiving, loss) {
            (Archiving::Off, _) => None,
            (Archiving::Moved, _) => Some(ArchiveReason::Deleted),
            (Archiving::SetAside(moved), _) => {
                let path = location.path.rebase(&moved.aside, &moved.original);
                original = path.and_then(|path| self.storage_location(&path)).unwrap_or(original);
                Some(ArchiveReason::Replaced)
            }
            (Archiving::Normal, Loss::Replaced) => Some(ArchiveReason::Replaced),
            (Archiving::Normal, Loss::Deleted) => self.reason_of_deletion(&view, location, file, &target),
        };
        let Some(reason) = reason else { return Ok(None) };

        let placed = target.placement.as_ref().map(|placed| &placed.tracking);
        let new = NewEntry {
            original,
            tracking_id: placed.map(|tracking| tracking.id.clone()),
            reason,
            account: self.session.object_id(&view),
        };

        let path = self.inner.new_archive_path(&view, new)?;
        target.unread_at = (reason == ArchiveReason::Unread).then(|| path.clone());
        target.collected_at = (reason == ArchiveReason::Collected).then(|| path.clone());
        Ok(Some(path))
    }

    fn report_full(&self, location: &Location, file: &Attributes) {
        self.target.lock().unread_at = None;
        self.inner.report_not_kept(&location.mounted.storage.name, file.size);
    }
}
