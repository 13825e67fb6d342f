//! Makes `write` sufficient instead of other permissions on a file that the account itself has uploaded.
//!
//! Clients verify an upload by its hash and set its time, some through another connection. Until they have handed it over,
//! they also replace, resume, rename or remove it. An operation asks for an allowance only if the grants have denied it.

use std::sync::Arc;
use std::time::Duration;

use argosy_events::tracking::{LocationRole, Placement};
use argosy_model::access::Access;
use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::{Attributes, FileType, FileVersion, Location, MountedPath, Policy};
use parking_lot::Mutex;

use super::handover::{RecentUpload, has_version};
use super::retry::AcknowledgedContent;
use crate::VfsError;
use crate::context::OpContext;
use crate::events::tracking::stored_at;

/// How long before a transfer takes a file its sender can no longer start to change it.
const CHANGE_MARGIN: Duration = Duration::from_secs(1);
/// How far the clock of a storage or another node may differ from this node's.
pub(super) const CLOCK_MARGIN: Duration = Duration::from_secs(2);
const FOREVER: UnixMillis = UnixMillis(i64::MAX);

/// What an account wants to do with its upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Hash all of it. The content is not sent.
    Verify,
    /// Set its times, mode or properties.
    Describe,
    /// Replace, continue, rename or remove it.
    Change,
}

impl Purpose {
    fn covers(self, operation: Operation) -> bool {
        use Operation::{Append, Delete, Overwrite, Read, Rename, SetAttributes};
        match self {
            Self::Verify => operation == Read,
            Self::Describe => operation == SetAttributes,
            Self::Change => matches!(operation, Overwrite | Append | Delete | Rename | SetAttributes),
        }
    }
}

/// The right to use one version of an upload for one purpose.
pub(crate) struct Allowance {
    purpose: Purpose,
    pub location: Location,
    pub upload: RecentUpload,
    /// Set if the upload has arrived and is not empty.
    pub acknowledged: Option<AcknowledgedContent>,
    until: Mutex<UnixMillis>,
    /// `None` once another file has been found at the location.
    version: Mutex<Option<FileVersion>>,
}

impl Allowance {
    pub fn version(&self) -> Option<FileVersion> {
        *self.version.lock()
    }

    /// Returns whether the file is empty, and only reserves its name.
    pub fn is_placeholder(&self) -> bool {
        is_placeholder(&self.upload)
    }

    fn covers(&self, operation: Operation, path: &VirtualPath, now: UnixMillis) -> bool {
        // The file can get any name in its folder.
        let is_at = |own: &VirtualPath| match operation {
            Operation::Rename => own.parent() == path.parent(),
            _ => own == path,
        };
        self.purpose.covers(operation)
            && self.location.paths().any(is_at)
            && now < *self.until.lock()
            && self.version().is_some()
    }
}

fn is_placeholder(upload: &RecentUpload) -> bool {
    !upload.has_arrived && upload.handover.size == 0
}

impl OpContext {
    /// Returns whether the tracked file `placed` has taken the place of `upload`.
    ///
    /// A later file can have the same size, time and identity, because file systems reuse inode numbers.
    fn is_displaced(&self, upload: &RecentUpload, placed: &Placement, purpose: Purpose) -> bool {
        let account = self.session.object_id(&(self.inner.view)());
        let is_foreign = placed.tracking.sender_id != account;
        let is_handed_over = purpose == Purpose::Change && upload.has_arrived && placed.renamed_from.is_some();

        placed.copy.since >= upload.handover.arrived && (is_foreign || is_handed_over)
    }

    pub(crate) fn locate_mounted(&self, path: &VirtualPath) -> Option<MountedPath> {
        self.locate(path).ok()?
    }

    /// Returns where `mounted` leads.
    pub(crate) async fn resolve(&self, mounted: MountedPath) -> Location {
        let (backend, request) = self.request(mounted);
        let resolved = backend.resolve(&request).await;
        Location {
            path: resolved.unwrap_or_else(|_| request.mounted.path.clone()),
            mounted: request.mounted,
        }
    }

    /// Returns the attributes of what is stored at `mounted`, without the client's unpublished changes.
    pub(crate) async fn stat_stored(&self, mounted: MountedPath) -> Result<Attributes, VfsError> {
        let (backend, mut request) = self.request(mounted);
        request.caller.client = None;
        backend.stat(&request, false).await
    }

    /// Allows this operation to use the file at `path` for `purpose`, if it is the account's own upload.
    ///
    /// Only a change can fail, if it cannot be [declared](Self::declare_change).
    pub(crate) async fn allow(
        &mut self,
        purpose: Purpose,
        path: &VirtualPath,
    ) -> Result<Option<Arc<Allowance>>, VfsError> {
        let Ok(mounted) = self.locate_authorized(Operation::Write, path) else {
            return Ok(None);
        };

        let location = self.resolve(mounted).await;
        if purpose == Purpose::Change {
            self.declare_change(&location).await?;
        }

        let allowance = self.find_allowance(purpose, location).await.map(Arc::new);
        self.allowances.extend(allowance.clone());
        Ok(allowance)
    }

    async fn find_allowance(&self, purpose: Purpose, location: Location) -> Option<Allowance> {
        let file = self.stat_stored(location.mounted.clone()).await.ok()?;
        let placed = self.find_placement(stored_at(&location)).await;
        let upload = match self.find_upload(&location, &file, purpose).await {
            Some(upload) => upload,
            None => self.find_temporary_upload(&location, &file, placed.as_ref()?)?,
        };

        if placed.is_some_and(|placed| self.is_displaced(&upload, &placed, purpose)) {
            return None;
        }

        let until = match purpose {
            Purpose::Verify | Purpose::Describe => FOREVER,
            Purpose::Change => self.changeable_until(&location, &upload)?,
        };

        let is_acknowledged = purpose == Purpose::Change && upload.has_arrived && file.size > 0;
        Some(Allowance {
            purpose,
            location,
            upload,
            acknowledged: is_acknowledged.then(|| AcknowledgedContent::new(file.size)),
            until: Mutex::new(until),
            version: Mutex::new(Some(FileVersion::of(&file))),
        })
    }

    /// Finds an older upload that still has its temporary name. It would otherwise keep its client from ever trying again.
    fn find_temporary_upload(
        &self,
        location: &Location,
        file: &Attributes,
        placed: &Placement,
    ) -> Option<RecentUpload> {
        if self.session.is_visitor() || file.file_type != FileType::File || !self.is_temporary_name(&location.path) {
            return None;
        }

        let account = self.session.object_id(&(self.inner.view)())?;
        let Placement {
            tracking,
            copy,
            renamed_from,
        } = placed;

        // An account that renames an untracked file is recorded as its sender.
        let is_own =
            tracking.sender_id == Some(account) && copy.role == LocationRole::Uploaded && renamed_from.is_none();
        let is_unchanged = copy.size == file.size && file.modified.min(file.changed) <= copy.since + CLOCK_MARGIN;
        (is_own && is_unchanged).then(|| RecentUpload::new(file, Some(tracking.clone()), copy.since))
    }

    /// Returns until when its sender may change `upload`, or `None` if it has been handed over.
    ///
    /// Without a transfer that waits for the sender, the arrival is the handover, because others act on it at once.
    pub(super) fn changeable_until(&self, location: &Location, upload: &RecentUpload) -> Option<UnixMillis> {
        if upload.is_handed_over {
            return None;
        }
        if is_placeholder(upload) {
            return Some(FOREVER);
        }

        let view = (self.inner.view)();
        let pending = self.pending_transfers(stored_at(location), Some(upload.handover.size));
        let transfers = pending
            .iter()
            .filter_map(|pending| view.transfers.get(&pending.transfer));
        let due = transfers
            .map(|transfer| upload.handover.due(&transfer.spec.source))
            .min();

        match due {
            Some(due) => Some(due - CHANGE_MARGIN).filter(|until| self.inner.clock.now() < *until),
            None if upload.has_arrived => None,
            None => Some(FOREVER),
        }
    }

    /// Returns whether a rename would keep a file from being processed, as deleting it does.
    pub(crate) async fn is_withdrawal(&mut self, from: &VirtualPath, to: &VirtualPath) -> Result<bool, VfsError> {
        let Some(mounted) = self.locate_mounted(from) else {
            return Ok(false);
        };
        if self.authorize(Operation::Delete, from).is_ok() {
            return Ok(false);
        }

        let is_selected = |path| {
            !self
                .pending_transfers(self.storage_location(path), Some(u64::MAX))
                .is_empty()
        };
        let is_hidden = !self.is_temporary_name(from) && self.is_temporary_name(to);
        let is_deselected = || from.parent() == to.parent() && is_selected(from) && !is_selected(to);
        if !is_hidden && !is_deselected() {
            return Ok(false);
        }

        // Even if no file is there, one could get the name before the rename starts.
        let location = self.resolve(mounted.clone()).await;
        self.declare_change(&location).await?;

        match self.stat_stored(mounted).await {
            Ok(found) => Ok(found.file_type == FileType::File),
            Err(VfsError::NotFound) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Declares a rename, unless its source cannot be or contain a file that the account has handed over and may not remove.
    pub(crate) async fn declare_rename(&mut self, from: &VirtualPath, to: &VirtualPath) -> Result<(), VfsError> {
        let is_temporary_file = self.is_temporary_name(from) && self.authorize(Operation::MakeFolder, from).is_err();
        if is_temporary_file || self.authorize(Operation::Delete, from).is_ok() {
            return Ok(());
        }

        let Ok(source) = self.locate_authorized(Operation::Rename, from) else {
            return Ok(());
        };
        let Ok(target) = self.locate_authorized(Operation::Rename, to) else {
            return Ok(());
        };

        let source = self.resolve(source).await;
        let target = self.resolve(target).await;
        self.declare_move(&source, &target).await
    }

    /// Returns whether the account may remove the file at `path`, by a grant or because it has not handed it over.
    pub(crate) async fn may_remove(&self, path: &VirtualPath) -> Result<bool, VfsError> {
        if self.authorize(Operation::Delete, path).is_ok() {
            return Ok(true);
        }
        Ok(self.clone().allow(Purpose::Change, path).await?.is_some())
    }

    /// Lets the allowance of an open file last as long as the transfers wait for `upload`.
    pub(super) fn extend_allowance(&self, location: &Location, upload: &RecentUpload) {
        for allowance in &self.allowances {
            if let Some(until) = self.changeable_until(location, upload) {
                *allowance.until.lock() = until;
            }
        }
    }

    /// Returns the permission that `operation` needs at `path`. No allowance overrides a denial.
    pub(crate) fn required_permission(&self, access: &Access, operation: Operation, path: &VirtualPath) -> Operation {
        let covers = |allowance: &Arc<Allowance>| allowance.covers(operation, path, self.inner.clock.now());
        if self.allowances.iter().any(covers) && !access.has_denial(operation, path) {
            Operation::Write
        } else {
            operation
        }
    }

    /// Ends the allowance of an open file unless it was given for `current`, which has the file's name now.
    pub(crate) fn check_allowance(&self, current: &Attributes) {
        for allowance in &self.allowances {
            let mut version = allowance.version.lock();
            version.take_if(|version| !has_version(&allowance.location, current, *version));
        }
    }

    /// Extends the allowance of an open file to the version that it has `published`.
    pub(crate) fn renew_allowance(&self, published: &Attributes) {
        for allowance in &self.allowances {
            if let Some(version) = &mut *allowance.version.lock() {
                *version = FileVersion::of(published);
            }
        }
    }

    /// Looks at the file that an upload is about to replace under an allowance.
    ///
    /// The caller must keep the returned context until the upload is published, because it holds the name.
    pub(crate) async fn recheck_allowance(&self) -> Result<Option<Box<Self>>, VfsError> {
        let Some(allowance) = self.allowances.first() else {
            return Ok(None);
        };

        let Allowance { location, upload, .. } = &**allowance;
        let mut changing = Box::new(self.clone());
        changing.declare_change(location).await?;

        match self.stat_stored(location.mounted.clone()).await {
            Ok(current) => self.check_allowance(&current),
            Err(VfsError::NotFound) => *allowance.version.lock() = None,
            Err(error) => return Err(error),
        }

        // A rename hands a file over without changing its version. The tracker can lag, and the nodes forget.
        if upload.has_arrived {
            let placed = self.find_placement(stored_at(location)).await;
            let is_displaced = placed.is_some_and(|placed| self.is_displaced(upload, &placed, allowance.purpose));
            if is_displaced || changing.is_superseded(location, upload).await {
                *allowance.version.lock() = None;
            }
        }
        Ok(Some(changing))
    }

    /// Runs a change of attributes, for which `write` is enough on the account's own upload.
    pub(crate) async fn describe_upload<F: Future<Output = Result<(), VfsError>>>(
        mut self,
        path: &VirtualPath,
        change: impl FnOnce(Self) -> F,
    ) -> Result<(), VfsError> {
        let allowance = match self.authorize(Operation::SetAttributes, path) {
            Ok(()) => None,
            Err(_) => self.allow(Purpose::Describe, path).await?,
        };

        change(self.clone()).await?;

        if let Some(Allowance { location, upload, .. }) = allowance.as_deref()
            && location.mounted.storage.spec.capabilities().keeps_times
            && let Ok(file) = self.stat_stored(location.mounted.clone()).await
        {
            self.remember_time(location, upload.clone(), &file);
        }
        Ok(())
    }
}
