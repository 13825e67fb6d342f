//! Gives files their tracking IDs, and finds them again.

use std::sync::Arc;

use argosy_events::tracking::{Download, FileCopy, PendingTransfer, Placement, TrackedFiles, Tracking};
use argosy_events::{ArrivalRoute, EventOutcome, FileOperation, FileVerb};
use argosy_model::catalog::{Storage, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_storage::identity::{Evidence, Found, is_same};
use argosy_storage::{Location, OpenResult, Policy};

use crate::context::OpContext;
use crate::limits::{MAX_MOVED_FILES, MAX_MOVED_FILES_WAIT};
use crate::record::placement_of;
use crate::{Attributes, FileVersion, Vfs, VfsError};

/// Returns the transfers that select a file of a size that appears at a location at a time.
pub type PendingTransfers = fn(&View, &StoragePath, u64, UnixMillis) -> Vec<PendingTransfer>;

/// Returns where a resolved path is stored.
pub(crate) fn stored_at(Location { mounted, path }: &Location) -> Option<StoragePath> {
    Some(StoragePath::new(&mounted.storage.name, &mounted.storage_path(path)?))
}

/// Returns whether `found` can be the `copy` that an event has described. Otherwise another program has replaced that.
pub fn is_logged_copy(copy: &FileCopy, found: Found) -> bool {
    let logged = FileVersion {
        size: copy.size,
        modified: copy.since,
        identity: 0,
    };
    is_same(logged, Evidence::Logged, found, Storage::default().capabilities())
}

/// Returns the identity of a file, unless its attributes show that it is not the one that was `placed`.
pub(crate) fn identify(placed: Option<Placement>, file: &Attributes) -> Option<Tracking> {
    placed
        .filter(|placed| is_logged_copy(&placed.copy, Found::of(file)))
        .map(|placed| placed.tracking)
}

impl Vfs {
    /// Returns a page of the files that the session's account has uploaded, or `None` if they cannot be listed at the moment.
    pub async fn sent_files(&self, session: &Session, after: Option<&str>) -> Option<TrackedFiles> {
        let account = session.object_id(&(self.inner.view)())?;
        self.inner.hooks.tracker.as_ref()?.sent_by(account, after).await
    }

    /// Returns whether the session's account is known to have downloaded all of `file`, which is at `path`.
    pub async fn was_downloaded(&self, session: &Arc<Session>, path: &VirtualPath, file: &Attributes) -> bool {
        let context = self.context(session);
        let place = context.storage_location(path);
        let placed = identify(context.find_placement(place.clone()).await, file);
        let tracking = placed.or_else(|| self.inner.found_tracking(place.clone(), file));
        let Some((tracker, tracking)) = self.inner.hooks.tracker.as_ref().zip(tracking) else {
            return false;
        };

        let account = session.account_id().to_string();
        let tracked = tracker.file(&tracking.id).await.ok().flatten();
        let Some((tracked, place)) = tracked.zip(place) else {
            return false;
        };

        // A move to another storage gives the same content a new time.
        let is_current = |download: &Download| download.time >= file.modified || download.location != place;
        let mut downloads = tracked.downloads_at(&place);
        downloads.any(|download| download.account == account && is_current(download))
    }
}

impl crate::Inner {
    /// Returns the identity of a file that another program has put at `place`, if that is in a partner's folder.
    pub(crate) fn found_tracking(&self, place: Option<StoragePath>, file: &Attributes) -> Option<Tracking> {
        self.hooks.tracker.as_ref()?;
        let place = place.filter(|place| (self.view)().partner_at(place).is_some())?;
        let identity = format!("{place} {}", file.size);
        Some(Tracking::derive(file.modified, identity.as_bytes()))
    }

    /// Returns the tracked file at `location`.
    pub(crate) async fn find_placement(&self, location: &StoragePath) -> Option<Placement> {
        match self.records.unpublished_at(location) {
            Some(known) if known.record.tracking_id.is_some() => placement_of(&known.record),
            _ => self.hooks.tracker.as_ref()?.find(location).await,
        }
    }
}

impl OpContext {
    /// Returns the identity of a new file from this session.
    pub(crate) fn new_tracking(&self) -> Option<Tracking> {
        self.inner.hooks.tracker.as_ref()?;
        let sender_id = self.session.object_id(&(self.inner.view)());
        Tracking::generate(self.inner.clock.now(), self.session.account_id().to_string(), sender_id)
    }

    /// Returns where `path` is stored according to the account's mounts.
    pub(crate) fn storage_location(&self, path: &VirtualPath) -> Option<StoragePath> {
        let mounted = self.locate(path).ok()??;
        Some(StoragePath::new(&mounted.storage.name, &mounted.storage_path(path)?))
    }

    /// Sets the identity that the commit of an open file gives it.
    pub(crate) fn set_closing_tracking(&self, tracking: Option<Tracking>) {
        if let Some(closing) = &self.closing_tracking {
            *closing.lock() = tracking;
        }
    }

    /// Returns the identity for the file that is being committed, at most once.
    pub(crate) fn take_closing_tracking(&self) -> Option<Tracking> {
        self.closing_tracking.as_ref()?.lock().take()
    }

    /// Returns the tracked file at `location`.
    pub(crate) async fn find_placement(&self, location: Option<StoragePath>) -> Option<Placement> {
        self.inner.find_placement(&location?).await
    }

    /// Returns the identity of `file`, which is at `location`, if it has a record.
    pub(crate) fn recorded_tracking(&self, location: &Location, file: &Attributes) -> Option<Tracking> {
        let known = self.inner.record_of(location, FileVersion::of(file))?;
        Some(placement_of(&known.record)?.tracking)
    }

    /// Returns a context whose events are about the file at `path`.
    pub(crate) async fn about(mut self, path: &VirtualPath) -> Self {
        self.tracking = self
            .find_placement(self.storage_location(path))
            .await
            .map(|placed| placed.tracking);
        self
    }

    /// Returns a context whose events are about the existing file that was opened, if there is one.
    pub(crate) async fn about_opened(&self, opened: &OpenResult) -> Self {
        let mut context = self.clone();
        if let Some(attributes) = &opened.attributes {
            context.tracking = match self.recorded_tracking(&opened.location, attributes) {
                None => identify(self.find_placement(stored_at(&opened.location)).await, attributes),
                recorded => recorded,
            };
        }
        context
    }

    /// Records that an upload could not start. It counts as a rejected file, unless the client has merely tried a name.
    pub(crate) fn record_refused_upload(&self, path: &VirtualPath, error: &VfsError) {
        let mut event = self.describe(FileVerb::OpenFailed, path, None, Some(error));
        event.details.via = Some(ArrivalRoute::Upload);
        if !matches!(error, VfsError::NotFound | VfsError::Exists | VfsError::IsFolder) {
            event.details.tracking = self.new_tracking();
        }
        self.emit(event);
    }

    /// Returns the transfers that select the file that an event has put at `location`.
    pub(crate) fn pending_transfers(&self, location: Option<StoragePath>, size: Option<u64>) -> Vec<PendingTransfer> {
        match (self.inner.hooks.pending_transfers, location, size) {
            (Some(find), Some(location), Some(size)) => {
                find(&(self.inner.view)(), &location, size, self.inner.clock.now())
            }
            _ => Vec::new(),
        }
    }

    /// Records the new path of each tracked file in the folder that `renamed` is about.
    pub(crate) async fn record_moved_files(&self, renamed: &FileOperation) -> Option<()> {
        let to = renamed.target.as_ref()?;
        if renamed.outcome != EventOutcome::Success {
            return None;
        }

        let folder = self.storage_location(&renamed.path)?;
        let deadline = tokio::time::Instant::now() + MAX_MOVED_FILES_WAIT;
        for Placement { tracking, copy, .. } in self
            .inner
            .hooks
            .tracker
            .as_ref()?
            .find_below(&folder, MAX_MOVED_FILES)
            .await
        {
            let [Some(old), Some(new)] = [&renamed.path, to].map(|path| copy.location.path.rebase(&folder.path, path))
            else {
                continue;
            };

            tokio::time::timeout_at(deadline, self.admit()).await.ok()?.ok()?;
            let mut event = self.describe(FileVerb::Moved, &old, Some(&new), None);
            event.details.tracking = Some(tracking);
            event.details.size = Some(copy.size);
            event.details.pending = self.pending_transfers(self.storage_location(&new), Some(copy.size));
            self.emit(event);
            tokio::task::consume_budget().await;
        }

        Some(())
    }
}
