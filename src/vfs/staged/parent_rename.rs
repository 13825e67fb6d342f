//! Uploads that are open on this node while their folder, or one above it, is renamed through it: they end there.
//!
//! What was let go of needs no help: its name says into which folder it goes, whatever that is called. An upload
//! whose folder was renamed through another node finds it gone at its end, and is kept.

use std::sync::Arc;

use argosy_model::path::VirtualPath;

use super::{Stage, Staged, State};
use crate::local::split;
use crate::resolve::{OpContext, ResolvedPath};

/// The folder `from` has become `to`.
pub(crate) fn follow(asker: &OpContext, from: &ResolvedPath, to: &ResolvedPath) {
    for staged in asker.inner.held.below(&from.place.storage.spec, &from.rel) {
        staged.follow(asker, &from.rel, &to.rel);
    }
}

impl Staged {
    fn follow(self: &Arc<Self>, asker: &OpContext, from: &[u8], to: &[u8]) {
        let mut state = self.write();
        let Some((rel, path)) = moved(&state, from, to).filter(|_| state.stage == Stage::Active) else {
            return;
        };
        let mut name = state.name.clone();
        if self.steps.is_none() {
            name.target.folder = name.target.folder.renamed(split(&rel).0);
            if self.rename_staged(&state.name, &name).is_err() {
                // It was taken over, which its next step finds out.
                return;
            }
        }
        asker.inner.held.remove(self, &state);
        state.name = name;
        if state.place.path == state.path {
            state.place.path = path.clone();
        }
        state.path = path;
        state.rel = rel;
        asker.inner.held.insert(self, &state);
    }
}

/// Where an upload goes now, on its storage and as its account sees it; `None`: where it went before, or nowhere in
/// the mount in which it was begun.
fn moved(state: &State, from: &[u8], to: &[u8]) -> Option<(Vec<u8>, VirtualPath)> {
    let below = state.rel.strip_prefix(from).filter(|below| below.starts_with(b"/"))?;
    let rel = [to, below].concat();
    let mount = state.place.folder_rel();
    let below = match mount {
        b"" => &rel[..],
        _ => rel.strip_prefix(mount)?.strip_prefix(b"/")?,
    };
    let path = VirtualPath::resolve(&state.place.at, below).ok()?;
    Some((rel, path))
}
