//! The end of a staged upload out of order: kept for resume, cut to what is whole, or removed.
//!
//! Its end in order is left to `publish`; who goes on with what was kept, to `partial`.

use rustix::fs::AtFlags;

use super::{Stage, Staged, StagedName, State, map_errno, partial, state_at, state_of};
use crate::VfsError;
use crate::local::FaultPoint;
use crate::resolve::OpContext;

impl Staged {
    /// The session lets go of it unfinished: it is kept for resume, cut to what is whole, or removed. Once it has
    /// the name of a kept one nothing here touches it again, and its bytes are on the storage: anyone may go on in it.
    pub(crate) fn interrupt(&self, asker: &OpContext, keep: bool) {
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::ForgetStaged) {
            return;
        }
        let mut state = self.write();
        if !matches!(state.stage, Stage::Active | Stage::Failed(_)) {
            return;
        }
        let resumable = match &state.stage {
            Stage::Active => true,
            Stage::Failed(error) => self.outlives(error),
            _ => false,
        };
        let whole = self.pieces().whole();
        self.free_reserved(&asker.inner, &mut state);
        let ours = self.check_name(&state);
        state.stage = Stage::Ended;
        // Only at the end is it let go: a session of this node that wants it waits for the lock until then.
        let letting_go = |state: &State| asker.inner.held.remove(self, state);
        if !ours {
            return letting_go(&state);
        }
        let keep = keep && whole > 0 || self.steps.is_some();
        let remove = || {
            rustix::fs::unlinkat(&self.folder, state.name.to_bytes(), AtFlags::empty())
                .map_err(|errno| map_errno("removing the upload", errno))
        };
        let result = if keep && resumable {
            let longer = state_of(&*self.file).is_ok_and(|seen| seen.attributes.size > whole);
            let cut = asker.inner.faults.check(FaultPoint::Cut).and_then(|()| {
                if longer {
                    partial::cut(&self.file, whole)?;
                }
                rustix::fs::fsync(&*self.file).map_err(|errno| map_errno("syncing the upload", errno))
            });
            let kept = StagedName {
                kept: true,
                ..state.name.clone()
            };
            match cut {
                Ok(()) => self.rename_staged(&state.name, &kept),
                // Nobody knows which of its bytes the storage has.
                Err(error) => remove().and(Err(error)),
            }
        } else {
            remove()
        };
        letting_go(&state);
        if let Err(error) = result {
            tracing::warn!(storage = %self.storage, %error, "an interrupted upload could not be put in order");
        }
    }

    /// Whether what came can be gone on with after it failed so. An upload in steps waits also until its name is free
    /// again: its client knows it by its id.
    pub(super) fn outlives(&self, error: &VfsError) -> bool {
        match error {
            // Who may replace one content only sends it whole again: what is kept would lie hidden behind the file.
            VfsError::Busy(_) => self.condition.get().is_none(),
            VfsError::Full
            | VfsError::Denied(_)
            | VfsError::BeyondToken(_)
            | VfsError::Revoked(_)
            | VfsError::Stale(_) => true,
            // Its folder was removed, or renamed through another node: then it is found there.
            VfsError::NotFound => true,
            VfsError::Exists | VfsError::IsFolder => self.steps.is_some(),
            _ => false,
        }
    }

    fn check_name(&self, state: &State) -> bool {
        state_at(&self.folder, &state.name.to_bytes()).is_ok_and(|seen| seen.identity == self.identity)
    }
}
