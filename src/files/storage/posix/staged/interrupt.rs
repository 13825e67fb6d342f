//! Handles an interrupted upload, which is either truncated to its contiguous prefix and retained, or removed.
//!
//! See `publish` for commits and `partial` for resumption.

use rustix::fs::AtFlags;

use super::{Stage, StagedName, StagedUpload, State, fstat, map_errno, partial, resume_record, stat_at};
use crate::StorageError;
use crate::posix::resolve::OpContext;
use crate::posix::sys::{self, FaultPoint};

impl StagedUpload {
    /// Releases an unfinished upload, and either retains its contiguous prefix for resumption or removes it.
    ///
    /// Once the file has been renamed to the retained state, its data is on stable storage and this handle never
    /// touches it again, so any session can resume it in place.
    pub(crate) fn interrupt(&self, context: &OpContext, keep: bool) {
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::ForgetStaged) {
            return;
        }

        let mut state = self.write();
        if !matches!(state.stage, Stage::Active | Stage::Failed(_)) {
            return;
        }

        let can_resume = match &state.stage {
            Stage::Active => true,
            Stage::Failed(error) => self.can_resume_after(error),
            _ => false,
        };

        let contiguous_len = self.written_ranges().contiguous_len();
        self.release_reservation(&context.posix, &mut state);
        let ours = self.owns_staged_name(&state);
        state.stage = Stage::Interrupted;

        // Unregister last, so that a session on this node that wants to resume waits on the state lock until then.
        let unregister = |state: &State| context.posix.uploads.remove(self, state);
        if !ours {
            return unregister(&state);
        }

        let keep = keep && contiguous_len > 0 || self.resumable.is_some();
        let remove = || {
            resume_record::forget(&self.folder, state.name.target)?;
            rustix::fs::unlinkat(&self.folder, state.name.to_bytes(), AtFlags::empty())
                .map_err(|errno| map_errno("removing the upload", errno))
        };

        let result = if keep && can_resume {
            let has_gap = fstat(&*self.file).is_ok_and(|stat| stat.attributes.size > contiguous_len);
            let synced = context.posix.faults.check(FaultPoint::Truncate).and_then(|()| {
                if has_gap {
                    partial::truncate(&self.file, contiguous_len)?;
                }
                sys::fsync(&*self.file).map_err(|errno| map_errno("syncing the upload", errno))
            });

            let retained = StagedName {
                retained: true,
                ..state.name.clone()
            };
            match synced {
                Ok(()) => self.rename_staged(&state.name, &retained),
                // Remove the upload after a failed truncate or sync, because it is unknown which data reached the
                // storage.
                Err(error) => remove().and(Err(error)),
            }
        } else {
            remove()
        };

        unregister(&state);
        if let Err(error) = result {
            tracing::warn!(storage = %self.storage, %error, "failed to clean up an interrupted upload");
        }
    }

    /// Returns whether the upload can be resumed after `error`. A resumable upload also survives an occupied target
    /// name, because its client finds it by ID.
    pub(super) fn can_resume_after(&self, error: &StorageError) -> bool {
        match error {
            // A conditional upload is retried from the start, and retained data would be hidden behind the existing
            // file.
            StorageError::Busy(_) => self.precondition.get().is_none(),
            StorageError::Exists | StorageError::IsFolder => self.resumable.is_some(),
            error => error.allows_resume(),
        }
    }

    fn owns_staged_name(&self, state: &State) -> bool {
        stat_at(&self.folder, &state.name.to_bytes()).is_ok_and(|stat| stat.identity == self.identity)
    }
}
