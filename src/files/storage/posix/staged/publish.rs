//! Publishes a staged upload. The file is synced, renamed and its folder synced before the commit is acknowledged.
//!
//! The upload is authorized again against the latest view, both before and after the fsync.

use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;

use argosy_model::catalog::{Durability, Operation};
use argosy_util::error::Message;
use bytes::Bytes;
use rustix::fs::{AtFlags, Gid, Uid};
use rustix::io::Errno;

use super::{
    FolderId, MODE_MASK, Stage, StagedUpload, State, Target, fstat, map_errno, partial, replace_lock, split, stat_at,
};
use crate::posix::PosixSettings;
use crate::posix::archive::Doomed;
use crate::posix::resolve::OpContext;
use crate::posix::sys::{FaultPoint, Metadata, rename_no_replace, stat_uncached, to_mode, xattr};
use crate::types::Mark;
use crate::{Attributes, FileType, Observation, Published, StorageError};

impl StagedUpload {
    /// Publishes the upload. The result does not count it as complete.
    ///
    /// On failure the upload stays unpublished, and [`interrupt`](Self::interrupt) decides whether to retain it. If
    /// another handle has already published it, it is synced in place.
    pub(crate) fn commit(&self, context: &OpContext) -> Result<Published, StorageError> {
        let mut state = self.write();
        state.stage.check()?;

        let mut content_name = self.content_name.lock().take();
        let result = match state.stage {
            Stage::Published => {
                content_name = None;
                context.caller.authorize_publish(&state.location)?;
                self.sync_file(context, &state).and_then(|()| self.attributes())
            }
            _ => self.publish(context, &mut state, &mut content_name),
        };

        let attributes = result.inspect_err(|error| {
            if error.is_storage_failure() {
                context.posix.observe(&self.storage, Observation::WriteFailed(error));
            }
            if state.stage == Stage::Active {
                state.stage = Stage::Failed(error.clone());
            }
        })?;

        Ok(Published {
            location: state.location.clone(),
            replaced_size: state.published_size.replace(attributes.size),
            attributes,
            is_complete: false,
            hash: self.hash.as_ref().map(|hash| hash.lock().take()),
            content_name,
        })
    }

    /// Clears `content_name` unless the file gets that name.
    fn publish(
        &self,
        context: &OpContext,
        state: &mut State,
        content_name: &mut Option<Bytes>,
    ) -> Result<Attributes, StorageError> {
        context.caller.authorize_publish(&state.location)?;
        self.check_resumed_without_gap(state)?;
        let root = context.posix.open_verified_root(&state.location.mounted.storage)?;

        // Check for aliases again, because the upload's name may have become the short name of another file since it
        // started.
        context
            .posix
            .check_aliases(&root, &state.location.mounted.storage, &state.rel)?;
        let (parent, name) = split(&state.rel);
        let folder = root.open_folder(parent)?;

        let replaced = match stat_at(&folder, name) {
            Ok(stat) => Some(stat),
            Err(Errno::NOENT) => None,
            Err(errno) => return Err(map_errno("reading the target's metadata", errno)),
        };

        let own_reservation = is_own_reservation(state, replaced.as_ref());
        if let Some(replaced) = replaced
            && !own_reservation
        {
            if replaced.attributes.file_type == FileType::Folder {
                return Err(StorageError::IsFolder);
            }
            self.inherit_owner_and_mode(state, &replaced);
            xattr::inherit(&self.file, &folder, name);
            // Mark the change after both calls, because a concurrent client fsync may have missed them.
            self.mark_changed();
        }

        self.sync_file(context, state)?;

        let storage = state.location.mounted.storage.settings();
        let pool = context.posix.pool(&state.location.mounted.storage);
        let replace_guard = if self.is_conditional() {
            Some(replace_lock::acquire(
                &pool,
                &root,
                storage,
                &state.rel,
                &context.posix.faults,
            )?)
        } else {
            None
        };

        // Authorize again, because the fsync and the lock may have taken a long time. Permissions may have changed, and
        // the target may be gone.
        let may_replace = context.caller.authorize_publish(&state.location)?;
        let current = if own_reservation {
            stat_uncached(&folder, name).ok()
        } else {
            stat_at(&folder, name).ok()
        };
        let own_reservation = own_reservation && is_own_reservation(state, current.as_ref());
        let is_taken = current.is_some();
        let replaced = current.filter(|current| !own_reservation && current.attributes.file_type == FileType::File);
        let no_replace = self.resumable().is_some_and(|resumable| resumable.no_replace);
        let replaces = own_reservation || !no_replace && may_replace;

        let is_new_file = (own_reservation || !is_taken) && self.writers.load(Ordering::SeqCst) == 1;
        // Some file systems allow only short names.
        content_name.take_if(|content| !is_new_file || stat_at(&folder, content).err() != Some(Errno::NOENT));

        context.posix.faults.check(FaultPoint::Rename)?;
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::SkipRename) {
            return self.attributes();
        }

        self.check_precondition(state, &folder, name)?;
        if let Some(rewrite) = &self.rewrite {
            rewrite.check_early_size()?;
        }

        context.posix.faults.check(FaultPoint::Replace)?;
        let staged_name = state.name.to_bytes();
        if state.replaced.is_some() {
            // Remove the attribute that identifies the original now. After the rename, that would change the version
            // tag of a visible file.
            super::original::forget(&self.file);
        }

        let doomed = replaces.then_some(replaced.as_ref()).flatten().map(|replaced| Doomed {
            location: &state.location,
            folder: &folder,
            name,
            attributes: &replaced.attributes,
        });
        let kept = context.keep_replaced(doomed)?;

        let written = self.attributes()?;
        if self.leaves_mark() {
            self.check_not_taken_over(state)?;
            self.set_mark(Mark::Set)?;
        }

        let renamed = if let Some(content) = content_name {
            rustix::fs::renameat(&self.folder, &staged_name, &folder, &content[..])
        } else if replaces {
            rustix::fs::renameat(&self.folder, &staged_name, &folder, name)
        } else {
            rename_no_replace((&self.folder, &staged_name), (&folder, name), &context.posix.faults)
        };
        if renamed.is_err() && self.set_mark(Mark::Wanted).is_err() {
            super::resume_record::forget(&self.folder, state.name.target)?;
        }
        match renamed {
            Ok(()) => kept.confirm(),
            Err(Errno::NOENT) if stat_at(&self.folder, &staged_name).is_err() => return Err(StorageError::TakenOver),
            Err(errno) => return Err(map_errno("publishing the upload", errno)),
        }

        if own_reservation && content_name.is_some() {
            let removed = rustix::fs::unlinkat(&folder, name, AtFlags::empty());
            removed.map_err(|errno| map_errno("releasing the name of the upload", errno))?;
        }

        let published = self.published_attributes(written);
        drop(replace_guard);

        context.posix.uploads.remove(self, state);
        state.stage = Stage::Published;
        state.reserved = None;
        state.published_size = replaced.map(|replaced| replaced.attributes.size);

        let target = match self.resumable() {
            // The staged name of a resumable upload does not encode its destination.
            Some(_) => Target::new(FolderId::new(parent, fstat(&folder).ok().as_ref()), name),
            None => state.name.target,
        };
        partial::remove_retained(&self.folder, target);
        context.sync_folder(&state.location.mounted.storage, &folder)?;
        Ok(published)
    }

    /// Returns whether the record of the upload outlasts its publication.
    pub(crate) fn leaves_mark(&self) -> bool {
        self.resumable()
            .is_some_and(|resumable| !resumable.record.lock().record.mark.is_unwanted())
    }

    fn set_mark(&self, mark: Mark) -> Result<(), StorageError> {
        match self.resumable() {
            Some(resumable) => resumable.record.lock().set_mark(&self.folder, resumable.id, mark),
            None => Ok(()),
        }
    }

    /// Returns the attributes to report for the published file. `written` holds those from before the rename, which
    /// changed the version tag.
    ///
    /// If another writer has since modified the file in place, returns `written`. Its tag matches no version of the
    /// file, which is correct because the client has not seen the current content.
    fn published_attributes(&self, written: Attributes) -> Attributes {
        match self.attributes() {
            Ok(current) if (current.size, current.modified) == (written.size, written.modified) => current,
            _ => written,
        }
    }

    /// Evaluates the upload's precondition, if any, against the current target.
    fn check_precondition(&self, state: &State, folder: &OwnedFd, name: &[u8]) -> Result<(), StorageError> {
        let Some(precondition) = self.precondition.get() else {
            return Ok(());
        };
        let current = match stat_uncached(folder, name) {
            Ok(stat) if is_own_reservation(state, Some(&stat)) => None,
            Ok(stat) => Some(stat.attributes),
            Err(Errno::NOENT) => None,
            Err(errno) => return Err(map_errno("reading the target's metadata", errno)),
        };
        precondition(current.as_ref()).then_some(()).ok_or(StorageError::Exists)
    }

    /// Gives the new file the owner and mode of the file it replaces, as far as this process is permitted to.
    fn inherit_owner_and_mode(&self, state: &State, replaced: &Metadata) {
        let old = &replaced.attributes;
        if old.file_type != FileType::File {
            return;
        }
        let result = rustix::fs::fchown(&*self.file, Some(Uid::from_raw(old.uid)), Some(Gid::from_raw(old.gid)));
        if let Err(errno) = result {
            tracing::debug!(storage = %self.storage, %errno, "failed to preserve the owner of a replaced file");
        }
        if !state.mode_set {
            // Set the mode after the owner, because `fchown` clears mode bits.
            let result = rustix::fs::fchmod(&*self.file, to_mode(old.mode & MODE_MASK));
            if let Err(errno) = result {
                tracing::debug!(storage = %self.storage, %errno, "failed to preserve the mode of a replaced file");
            }
        }
    }

    /// Syncs the file, unless the storage is relaxed or the client has synced it since the last change. A failed fsync
    /// is never retried, because the kernel reports the error only once.
    fn sync_file(&self, context: &OpContext, state: &State) -> Result<(), StorageError> {
        if !is_strict(state) || self.synced.load(Ordering::SeqCst) == self.change_count() {
            return Ok(());
        }
        context
            .posix
            .sync_file(&self.storage, &*self.file)
            .map_err(to_sync_error)
    }
}

impl State {
    /// Authorizes `operation` if the upload is already published. Handles that are still open then need the same
    /// permissions as for any other file.
    pub(crate) fn authorize_change(&self, context: &OpContext, operation: Operation) -> Result<(), StorageError> {
        if self.stage != Stage::Published {
            return Ok(());
        }
        context.caller.authorize(operation, &self.location)
    }
}

/// Converts any fsync error to `Io`, so that the upload is never retained. Whatever the errno, it is unknown which data
/// is safe.
fn to_sync_error(error: StorageError) -> StorageError {
    match error {
        StorageError::Io(_) => error,
        error => StorageError::Io(Message::caused("syncing the upload", &error)),
    }
}

fn is_strict(state: &State) -> bool {
    state.location.mounted.storage.settings().durability == Durability::Strict
}

/// Returns whether the file at the target is this upload's empty reservation.
fn is_own_reservation(state: &State, current: Option<&Metadata>) -> bool {
    match (current, state.reserved) {
        (Some(current), Some(identity)) => current.identity == identity && current.attributes.size == 0,
        _ => false,
    }
}
