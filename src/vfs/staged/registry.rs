//! The staged uploads that sessions of this node hold open, by session and target and by the staged file's name.
//!
//! What may be done with them is left to `staged` and the operations.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use argosy_model::catalog::{Object, Storage};
use argosy_model::ids::{Name, SessionId};
use parking_lot::{Mutex, MutexGuard};

use super::{Staged, StagedName, State};
use crate::local::split;

/// Who holds an upload: a session, and which of its clients.
pub(crate) type Holder = (SessionId, u64);

/// The registry; a holder's newest upload of a name is the one that it sees.
#[derive(Default)]
pub(crate) struct UploadRegistry(Mutex<Shelves>);

#[derive(Default)]
struct Shelves {
    by_target: HashMap<(Holder, Name, Vec<u8>), Arc<Staged>>,
    by_file: HashMap<(Name, Vec<u8>), Bound>,
}

/// The storage on which an upload goes, where on it, and the upload.
type Bound = (Arc<Object<Storage>>, Vec<u8>, Weak<Staged>);

impl UploadRegistry {
    fn lock(&self) -> MutexGuard<'_, Shelves> {
        self.0.lock()
    }

    /// Takes in an upload, by the names that `state` gives. Its lock is held until then: one that ended before would stay
    /// for ever.
    pub(crate) fn insert(&self, staged: &Arc<Staged>, state: &State) {
        let file = (staged.storage.clone(), state.name.to_bytes());
        let mut shelves = self.lock();
        let goes = (state.place.storage.clone(), state.rel.clone(), Arc::downgrade(staged));
        shelves.by_file.insert(file, goes);
        if let Some(holder) = staged.holder {
            let target = (holder, staged.storage.clone(), state.rel.clone());
            shelves.by_target.insert(target, staged.clone());
        }
    }

    /// Takes an upload out, by the names that `state` gives.
    pub(crate) fn remove(&self, staged: &Staged, state: &State) {
        let mut shelves = self.lock();
        shelves.by_file.remove(&(staged.storage.clone(), state.name.to_bytes()));
        let Some(holder) = staged.holder else { return };
        let target = (holder, staged.storage.clone(), state.rel.clone());
        let same = |held: &Arc<Staged>| std::ptr::eq(&raw const **held, staged);
        if shelves.by_target.get(&target).is_some_and(same) {
            shelves.by_target.remove(&target);
        }
    }

    /// The upload of a holder to a target.
    pub(crate) fn get(&self, holder: Option<Holder>, storage: &Name, rel: &[u8]) -> Option<Arc<Staged>> {
        let target = (holder?, storage.clone(), rel.to_vec());
        self.lock().by_target.get(&target).cloned()
    }

    /// The upload behind a staged file's name, if it is open on this node.
    pub(crate) fn by_file(&self, storage: &Name, name: &StagedName) -> Option<Arc<Staged>> {
        self.lock()
            .by_file
            .get(&(storage.clone(), name.to_bytes()))
            .and_then(|(_, _, staged)| staged.upgrade())
    }

    /// The uploads that are open on this node and go below a folder of a storage, by whichever storage with this root they
    /// came. The others are not asked: they may be waiting for the storage.
    pub(crate) fn below(&self, storage: &Storage, folder: &[u8]) -> Vec<Arc<Staged>> {
        let shelves = self.lock();
        let within = |rel: &[u8]| rel.strip_prefix(folder).is_some_and(|below| below.starts_with(b"/"));
        let there = shelves
            .by_file
            .values()
            .filter(|(on, rel, _)| on.spec.root == storage.root && within(rel));
        there.filter_map(|(_, _, staged)| staged.upgrade()).collect()
    }

    /// The uploads of a holder into one folder of a storage.
    pub(crate) fn in_folder(&self, of: Option<Holder>, storage: &Name, folder: &[u8]) -> Vec<Arc<Staged>> {
        let shelves = self.lock();
        shelves
            .by_target
            .iter()
            .filter(|((holder, on, rel), _)| Some(*holder) == of && on == storage && split(rel).0 == folder)
            .map(|(_, staged)| staged.clone())
            .collect()
    }
}
