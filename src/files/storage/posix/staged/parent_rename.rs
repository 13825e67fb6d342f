//! Retargets open uploads when this node renames one of their ancestor folders.
//!
//! Released uploads need no update, because their staged name identifies the folder regardless of its path. If another
//! node renames the folder, the commit finds it missing and the upload is retained.

use std::sync::Arc;

use argosy_model::path::VirtualPath;

use super::{Stage, StagedUpload, State};
use crate::names::split;
use crate::posix::resolve::{OpContext, ResolvedPath};

/// Retargets the open uploads below `from` after that folder was renamed to `to`.
pub(crate) fn retarget_uploads(context: &OpContext, from: &ResolvedPath, to: &ResolvedPath) {
    for staged in context.posix.uploads.below(&from.mounted.storage, &from.rel) {
        staged.retarget(context, &from.rel, &to.rel);
    }
}

impl StagedUpload {
    fn retarget(self: &Arc<Self>, context: &OpContext, from: &[u8], to: &[u8]) {
        let mut state = self.write();
        if state.stage != Stage::Active {
            return;
        }
        let Some((rel, path)) = renamed_target(&state, from, to) else {
            return;
        };

        let mut name = state.name.clone();
        if self.resumable.is_none() {
            name.target.folder = name.target.folder.renamed(split(&rel).0);
            if self.rename_staged(&state.name, &name).is_err() {
                // The upload was taken over, which its next operation will detect.
                return;
            }
        }

        context.posix.uploads.remove(self, &state);
        state.name = name;
        if state.location.mounted.path == state.location.path {
            state.location.mounted.path = path.clone();
        }
        state.location.path = path;
        state.rel = rel;
        context.posix.uploads.insert(self, &state);
    }
}

/// Returns an upload's new storage-relative and virtual paths. Returns `None` if the rename does not affect the upload
/// or moves it out of its mount.
fn renamed_target(state: &State, from: &[u8], to: &[u8]) -> Option<(Vec<u8>, VirtualPath)> {
    let below = state.rel.strip_prefix(from).filter(|below| below.starts_with(b"/"))?;
    let rel = [to, below].concat();
    let mount = state.location.mounted.folder_rel();
    let below = match mount {
        b"" => &rel[..],
        _ => rel.strip_prefix(mount)?.strip_prefix(b"/")?,
    };
    let path = VirtualPath::resolve(&state.location.mounted.mount_point, below).ok()?;
    Some((rel, path))
}
