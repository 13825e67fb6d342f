//! Makes `write` sufficient instead of other permissions on a file that the account itself has uploaded.
//!
//! Clients verify an upload by its hash and set its time, some through another connection. Until they have handed it over,
//! they also replace, resume, rename or remove it. The file's [record](crate::record) says whose it is. An operation asks
//! for an allowance only if the grants have denied it.

use std::sync::Arc;

use argosy_model::access::Access;
use argosy_model::catalog::Operation;
use argosy_model::catalog::tables::file_records::{Progress, Stage};
use argosy_model::path::VirtualPath;
use argosy_records::{Known, Table};
use argosy_storage::{Attributes, FileType, FileVersion, Location, MountedPath, Policy};
use parking_lot::Mutex;

use super::retry::AcknowledgedContent;
use crate::VfsError;
use crate::context::{OpContext, authorize};
use crate::events::tracking::stored_at;
use crate::limits::OWN_UPLOAD_TIME;
use crate::record::is_same_file;
use crate::record::table::is_shared;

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
    known: Known,
    /// Whether the upload is held for a doubt.
    pub is_held: bool,
    /// Set if the upload has arrived, is not empty and looks whole.
    pub acknowledged: Option<AcknowledgedContent>,
    /// `None` once another file has been found at the location.
    version: Mutex<Option<FileVersion>>,
}

impl Allowance {
    pub fn version(&self) -> Option<FileVersion> {
        *self.version.lock()
    }

    /// Returns how far the sender was with the file before this operation.
    pub fn earlier_progress(&self) -> Progress {
        self.known.record.progress
    }

    /// Lets other content than that of a retry become the sender's next file, if the upload is still stored under its ID.
    pub fn accept_next_file(&self) {
        if let Some(content) = &self.acknowledged
            && self.known.is_unpublished()
        {
            content.accept_next_file();
        }
    }

    /// Ends the allowance, so that nothing replaces the upload.
    pub fn end(&self) {
        *self.version.lock() = None;
    }

    /// Returns whether the file is empty, and only reserves its name.
    pub fn is_placeholder(&self) -> bool {
        let progress = &self.known.record.progress;
        !progress.has_arrived && progress.size == 0
    }

    fn covers(&self, operation: Operation, path: &VirtualPath) -> bool {
        // The file can get any name in its folder.
        let is_at = |own: &VirtualPath| match operation {
            Operation::Rename => own.parent() == path.parent(),
            _ => own == path,
        };
        self.purpose.covers(operation) && self.location.paths().any(is_at) && self.version().is_some()
    }
}

impl OpContext {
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
    pub(crate) async fn allow(&mut self, purpose: Purpose, path: &VirtualPath) -> Option<Arc<Allowance>> {
        let mounted = self.locate_authorized(Operation::Write, path).ok()?;
        let location = self.resolve(mounted).await;

        // The file may have been uploaded or handed over through another node.
        let (_, file) = tokio::join!(
            self.inner.records.catch_up(),
            self.stat_stored(location.mounted.clone())
        );
        let mut file = file.ok().filter(|file| file.file_type == FileType::File)?;
        let mut known = self.inner.record_of(&location, FileVersion::of(&file))?;

        // A sender that comes back at once can be faster than the publication.
        if matches!(known.record.stage, Stage::HandedOver { .. }) && self.inner.holds_as_cancelled(&known.record) {
            self.inner.settle(&known.id).await.ok()?;
            file = self.stat_stored(location.mounted.clone()).await.ok()?;
            known = self.inner.record_of(&location, FileVersion::of(&file))?;
        }

        let progress = known.record.progress;
        let is_allowed = match purpose {
            Purpose::Change => self.may_change(&*self.access().ok()?, &known, &location.path),
            Purpose::Verify | Purpose::Describe => {
                let is_recent = !progress.has_arrived || self.inner.clock.now() < progress.used + OWN_UPLOAD_TIME;
                is_recent && Some(known.record.sender_id) == self.sender_id()
            }
        };
        if !is_allowed {
            return None;
        }

        let is_held = self.inner.holds_as_doubtful(&known.record);
        let is_acknowledged = purpose == Purpose::Change && progress.has_arrived && file.size > 0 && !is_held;
        let allowance = Arc::new(Allowance {
            purpose,
            location,
            known,
            is_held,
            acknowledged: is_acknowledged.then(|| AcknowledgedContent::new(file.size)),
            version: Mutex::new(Some(FileVersion::of(&file))),
        });
        self.allowances.push(allowance.clone());
        Some(allowance)
    }

    /// Returns whether the account has uploaded the file of `known`, which it calls `path`, and has not handed it over.
    /// A file that is held for a doubt stays its own.
    pub(crate) fn may_change(&self, access: &Access, known: &Known, path: &VirtualPath) -> bool {
        let record = &known.record;
        if Some(record.sender_id) != self.sender_id() {
            return false;
        }

        let handover_time = match record.stage {
            Stage::Open { .. } => return true,
            Stage::Published { .. } if self.inner.holds_as_doubtful(record) => return self.inner.records.can_commit(),
            Stage::HandedOver { .. } | Stage::Published { is_handed_over: false } => self.inner.handover_time(record),
            _ => return false,
        };
        let is_in_time = handover_time.map(|time| self.inner.clock.now() < time);
        if !record.progress.has_arrived {
            return record.progress.size == 0 || is_in_time != Some(false);
        }

        // A published file is changed by its name. So the account must be unable to give that name to a file that it has
        // handed over, and a handover through another node must be known here.
        let mut paths = std::iter::successors(Some(path.clone()), VirtualPath::parent);
        let may_rename = paths.any(|path| authorize(access, Operation::Rename, &path).is_ok());
        let is_published = record.stage.unpublished().is_none();
        is_published && is_in_time == Some(true) && !may_rename && is_shared(known) && self.inner.records.can_commit()
    }

    /// Returns whether renaming a file would keep it from being processed, which needs the permission to delete it.
    pub(crate) fn is_withdrawal(&self, from: &VirtualPath, to: &VirtualPath) -> bool {
        let is_selected = |path| {
            !self
                .pending_transfers(self.storage_location(path), Some(u64::MAX))
                .is_empty()
        };
        let is_hidden = !self.is_temporary_name(from) && self.is_temporary_name(to);
        is_hidden || from.parent() == to.parent() && is_selected(from) && !is_selected(to)
    }

    /// Returns whether the account may remove the file at `path`, by a grant or because it has not handed it over.
    pub(crate) async fn may_remove(&self, path: &VirtualPath) -> bool {
        self.authorize(Operation::Delete, path).is_ok() || self.clone().allow(Purpose::Change, path).await.is_some()
    }

    /// Returns the permission that `operation` needs at `path`. No allowance overrides a denial.
    pub(crate) fn required_permission(&self, access: &Access, operation: Operation, path: &VirtualPath) -> Operation {
        let is_current = |allowance: &Allowance| {
            let known = stored_at(&allowance.location).and_then(|place| self.inner.records.at(&place));
            known.is_some_and(|known| self.may_change(access, &known, &allowance.location.path))
        };
        let covers = |allowance: &Arc<Allowance>| {
            allowance.covers(operation, path) && (allowance.purpose != Purpose::Change || is_current(allowance))
        };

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
            let storage = &allowance.location.mounted.storage.spec;
            let is_file = current.file_type == FileType::File;
            version.take_if(|version| !is_file || !is_same_file(storage, *version, FileVersion::of(current)));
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
    pub(crate) async fn recheck_allowance(&self) -> Result<(), VfsError> {
        let Some(allowance) = self.allowances.first() else {
            return Ok(());
        };

        let stat = self.stat_stored(allowance.location.mounted.clone());
        match tokio::join!(self.inner.records.catch_up(), stat).1 {
            Ok(current) => self.check_allowance(&current),
            Err(VfsError::NotFound) => *allowance.version.lock() = None,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Runs a change of attributes, for which `write` is enough on the account's own upload.
    pub(crate) async fn describe_upload<F: Future<Output = Result<(), VfsError>>>(
        mut self,
        path: &VirtualPath,
        change: impl FnOnce(Self) -> F,
    ) -> Result<(), VfsError> {
        let allowance = match self.authorize(Operation::SetAttributes, path) {
            Ok(()) => None,
            Err(_) => self.allow(Purpose::Describe, path).await,
        };

        change(self.clone()).await?;

        if let Some(Allowance { location, known, .. }) = allowance.as_deref()
            && location.mounted.storage.spec.capabilities().keeps_times
            && let Ok(file) = self.stat_stored(location.mounted.clone()).await
        {
            self.remember_time(&known.id, &file).await;
        }
        Ok(())
    }
}
