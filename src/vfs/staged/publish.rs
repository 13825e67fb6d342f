//! The end of a staged upload: fsync, rename, fsync of the folder; only then is it answered.
//!
//! Everything is judged again here, on the latest view, before and after the fsync.

use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;

use argosy_model::catalog::{Durability, Operation};
use argosy_session::CloseReason;
use rustix::fs::{Gid, Mode, Uid};
use rustix::io::Errno;

use super::{
    Folder, MODE_MASK, Root, Stage, Staged, State, Target, map_errno, partial, replace_lock, split, state_at, state_of,
};
use crate::local::{FaultPoint, FileState, is_storage_failure, rename_no_replace, state_now};
use crate::resolve::OpContext;
use crate::{Attributes, FileType, VfsError, xattrs};

impl Staged {
    /// Publishes the upload and gives back the attributes of the very file that it published. A failure leaves it
    /// unpublished; whether it is kept is left to [`interrupt`](Self::interrupt). One that another handle has published
    /// is synced in place.
    pub(crate) fn commit(&self, asker: &OpContext) -> Result<Attributes, VfsError> {
        let mut state = self.write();
        state.stage.check()?;
        let result = match state.stage {
            Stage::Published => {
                may_publish(asker, &state)?;
                self.sync_file(asker, &state).and_then(|()| self.attributes())
            }
            _ => self.publish(asker, &mut state),
        };
        match &result {
            Ok(_) => asker.inner.health.worked(&self.storage, &asker.inner.journal),
            Err(error) => {
                if is_storage_failure(error) {
                    asker.inner.health.failed(&self.storage, error, &asker.inner.journal);
                }
                if state.stage == Stage::Active {
                    state.stage = Stage::Failed(error.clone());
                }
            }
        }
        result
    }

    fn publish(&self, asker: &OpContext, state: &mut State) -> Result<Attributes, VfsError> {
        may_publish(asker, state)?;
        let root = Root::open(&state.place.storage.spec.root)?;
        // Since it began its name may have become another file's short one.
        asker.inner.check_names(&root, &state.place.storage, &state.rel)?;
        let (parent, name) = split(&state.rel);
        let folder = root.folder(parent)?;
        let replaced = match state_at(&folder, name) {
            Ok(seen) => Some(seen),
            Err(Errno::NOENT) => None,
            Err(errno) => return Err(map_errno("looking at the target", errno)),
        };
        let own_reservation = is_own_reservation(state, replaced.as_ref());
        if let Some(replaced) = replaced.filter(|_| !own_reservation) {
            if replaced.attributes.file_type == FileType::Folder {
                return Err(VfsError::IsFolder);
            }
            self.take_over_looks(state, &replaced);
            xattrs::take_over(&self.file, &folder, name);
            // After both: an fsync of the client that ran meanwhile has not seen them.
            self.changed();
        }
        self.sync_file(asker, state)?;
        let storage = &state.place.storage.spec;
        let pool = asker.inner.pool(&state.place.storage);
        let turn = match self.condition.get() {
            Some(_) => Some(replace_lock::take(
                &pool,
                &root,
                storage,
                &state.rel,
                &asker.inner.faults,
            )?),
            None => None,
        };
        // The sync and the turns of others may have taken long: what was allowed before may be no longer, and what lay
        // there may be gone.
        may_publish(asker, state)?;
        let own_reservation = own_reservation && is_own_reservation(state, state_now(&folder, name).ok().as_ref());
        let only_new = self.steps().is_some_and(|steps| steps.only_new);
        let replaces = own_reservation || !only_new && may_replace(asker, state);
        asker.inner.faults.check(FaultPoint::Rename)?;
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::SkipRename) {
            return self.attributes();
        }
        self.check_condition(state, &folder, name)?;
        asker.inner.faults.check(FaultPoint::Replace)?;
        let staged_name = state.name.to_bytes();
        let written = self.attributes()?;
        let renamed = if replaces {
            rustix::fs::renameat(&self.folder, &staged_name, &folder, name)
        } else {
            rename_no_replace((&self.folder, &staged_name), (&folder, name), &asker.inner.faults)
        };
        match renamed {
            Ok(()) => {}
            Err(Errno::NOENT) if state_at(&self.folder, &staged_name).is_err() => return Err(VfsError::TakenOver),
            Err(errno) => return Err(map_errno("publishing the upload", errno)),
        }
        let published = self.as_published(written);
        drop(turn);
        asker.inner.held.remove(self, state);
        state.stage = Stage::Published;
        state.reserved = None;
        let target = match self.steps() {
            // Its own says nothing of where it went.
            Some(_) => Target::new(Folder::new(parent, state_of(&folder).ok().as_ref()), name),
            None => state.name.target,
        };
        partial::drop_kept(&self.folder, target);
        asker.keep_entries(&state.place.storage, &folder)?;
        Ok(published)
    }

    /// What is told of the file that has its name now; `written` is what it was before, and the rename has changed its
    /// mark. Where somebody has written into it in place since then, the mark from before is told, which is no file's: the
    /// client has not seen what is there.
    fn as_published(&self, written: Attributes) -> Attributes {
        match self.attributes() {
            Ok(now) if (now.size, now.modified) == (written.size, written.modified) => now,
            _ => written,
        }
    }

    /// Judges the upload's condition, if it has one, on what has the name now.
    fn check_condition(&self, state: &State, folder: &OwnedFd, name: &[u8]) -> Result<(), VfsError> {
        let Some(holds) = self.condition.get() else {
            return Ok(());
        };
        let there = match state_now(folder, name) {
            Ok(seen) if is_own_reservation(state, Some(&seen)) => None,
            Ok(seen) => Some(seen.attributes),
            Err(Errno::NOENT) => None,
            Err(errno) => return Err(map_errno("looking at the target", errno)),
        };
        holds(there.as_ref()).then_some(()).ok_or(VfsError::Exists)
    }

    /// The new file gets the mode and owner of the one that it replaces, as far as this process may give them.
    fn take_over_looks(&self, state: &State, replaced: &FileState) {
        let old = &replaced.attributes;
        if old.file_type != FileType::File {
            return;
        }
        let result = rustix::fs::fchown(&*self.file, Some(Uid::from_raw(old.uid)), Some(Gid::from_raw(old.gid)));
        if let Err(errno) = result {
            tracing::debug!(storage = %self.storage, %errno, "a replaced file's owner could not be kept");
        }
        if !state.mode_set {
            // After the owner, whose change drops bits.
            let result = rustix::fs::fchmod(&*self.file, Mode::from_raw_mode(old.mode & MODE_MASK));
            if let Err(errno) = result {
                tracing::debug!(storage = %self.storage, %errno, "a replaced file's mode could not be kept");
            }
        }
    }

    /// fsync, unless the storage is relaxed or the client has asked for one since the last change. Never tried again
    /// after a failure: the kernel has forgotten by then.
    fn sync_file(&self, asker: &OpContext, state: &State) -> Result<(), VfsError> {
        if !is_strict(state) || self.synced.load(Ordering::SeqCst) == self.changes() {
            return Ok(());
        }
        asker
            .inner
            .sync_file(&self.storage, &*self.file)
            .map_err(as_failed_sync)
    }
}

impl State {
    /// Once it is published it is a file like any other: whoever still has it open needs the right to change that.
    pub(crate) fn may_change(&self, asker: &OpContext, operation: Operation) -> Result<(), VfsError> {
        if self.stage != Stage::Published {
            return Ok(());
        }
        asker.authorize(operation, &self.place.path)?;
        asker.authorize(operation, &self.path)
    }
}

/// A failed fsync says nothing about which bytes are safe, whatever its number: such an upload is never kept.
fn as_failed_sync(error: VfsError) -> VfsError {
    match error {
        VfsError::Io(_) => error,
        error => VfsError::Io(format!("syncing the upload: {error}")),
    }
}

fn is_strict(state: &State) -> bool {
    state.place.storage.spec.durability == Durability::Strict
}

/// Whether what lies at the target is the empty file that this upload has put there.
fn is_own_reservation(state: &State, there: Option<&FileState>) -> bool {
    match (there, state.reserved) {
        (Some(there), Some(identity)) => there.identity == identity && there.attributes.size == 0,
        _ => false,
    }
}

/// The upload may still be published where it was begun: same storage, same folder, writing allowed.
fn may_publish(asker: &OpContext, state: &State) -> Result<(), VfsError> {
    let access = asker.access()?;
    let place = &state.place;
    if !place.takes_changes(&access) {
        let what = "the folder of this upload was moved or taken away".to_owned();
        return Err(VfsError::Revoked(CloseReason::Revoked(what)));
    }
    asker.check_file_filters(&access, &place.path)?;
    asker.check_file_filters(&access, &state.path)?;
    // A replaced file needs Overwrite at its open; at the end either right may publish, and which of them decides
    // whether a name that appeared meanwhile is replaced.
    match asker
        .authorize(Operation::Write, &place.path)
        .and_then(|()| asker.authorize(Operation::Write, &state.path))
    {
        Err(VfsError::Denied(operation)) => {
            if may_replace(asker, state) {
                Ok(())
            } else {
                Err(VfsError::Denied(operation))
            }
        }
        other => other,
    }
}

fn may_replace(asker: &OpContext, state: &State) -> bool {
    asker.authorize(Operation::Overwrite, &state.place.path).is_ok()
        && asker.authorize(Operation::Overwrite, &state.path).is_ok()
}
