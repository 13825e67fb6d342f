//! Index of the staged uploads that are open on this node, by holder and target and by staged file name.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};

use argosy_model::catalog::{Object, Storage};
use argosy_model::ids::Name;
use parking_lot::{Mutex, MutexGuard};

use super::{StagedName, StagedUpload, State};
use crate::ClientId;
use crate::names::split;
use crate::posix::PosixSettings;

/// A client and the device and inode number of a file that it has open.
type HeldFile = (ClientId, (u64, u64));

/// Registry of open staged uploads. If a holder has several uploads to one target, it sees only the newest.
#[derive(Default)]
pub(crate) struct UploadRegistry(Mutex<Indexes>);

#[derive(Default)]
struct Indexes {
    by_target: HashMap<(ClientId, Name, Vec<u8>), Arc<StagedUpload>>,
    by_file: HashMap<(Name, Vec<u8>), FileEntry>,
    /// Number of handles per file, staged or not.
    handles: HashMap<HeldFile, usize>,
}

/// An upload's storage, its target path relative to the storage root, and the upload itself.
type FileEntry = (Arc<Object<Storage>>, Vec<u8>, Weak<StagedUpload>);

impl UploadRegistry {
    fn lock(&self) -> MutexGuard<'_, Indexes> {
        self.0.lock()
    }

    /// Registers an upload under the names in `state`.
    ///
    /// The caller must hold the upload's state lock. An upload that finished before being registered would never be
    /// removed.
    pub(crate) fn insert(&self, staged: &Arc<StagedUpload>, state: &State) {
        let file = (staged.storage.clone(), state.name.to_bytes());
        let mut indexes = self.lock();
        let entry = (
            state.location.mounted.storage.clone(),
            state.rel.clone(),
            Arc::downgrade(staged),
        );
        indexes.by_file.insert(file, entry);
        if let Some(holder) = staged.holder {
            let target = (holder, staged.storage.clone(), state.rel.clone());
            indexes.by_target.insert(target, staged.clone());
        }
    }

    /// Unregisters an upload that is registered under the names in `state`.
    pub(crate) fn remove(&self, staged: &StagedUpload, state: &State) {
        let mut indexes = self.lock();
        indexes.by_file.remove(&(staged.storage.clone(), state.name.to_bytes()));
        let Some(holder) = staged.holder else { return };
        let target = (holder, staged.storage.clone(), state.rel.clone());
        let is_same = |registered: &Arc<StagedUpload>| std::ptr::eq(&raw const **registered, staged);
        if indexes.by_target.get(&target).is_some_and(is_same) {
            indexes.by_target.remove(&target);
        }
    }

    /// Counts a handle, and returns whether its client has the file open through another one.
    pub(crate) fn add_handle(&self, file: HeldFile) -> bool {
        let mut indexes = self.lock();
        let count = indexes.handles.entry(file).or_default();
        *count += 1;
        *count > 1
    }

    /// Reverts [`add_handle`](Self::add_handle).
    pub(crate) fn remove_handle(&self, file: HeldFile) {
        if let Entry::Occupied(mut count) = self.lock().handles.entry(file) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Returns the holder's upload to the target `rel`.
    pub(crate) fn get(&self, holder: Option<ClientId>, storage: &Name, rel: &[u8]) -> Option<Arc<StagedUpload>> {
        let target = (holder?, storage.clone(), rel.to_vec());
        self.lock().by_target.get(&target).cloned()
    }

    /// Returns the upload with this staged file name, if it is open on this node.
    pub(crate) fn by_file(&self, storage: &Name, name: &StagedName) -> Option<Arc<StagedUpload>> {
        self.lock()
            .by_file
            .get(&(storage.clone(), name.to_bytes()))
            .and_then(|(_, _, staged)| staged.upgrade())
    }

    /// Returns the open uploads whose target is below `folder`, on any storage that has the same root as `storage`.
    ///
    /// Reads only the index. Locking unrelated uploads could block, because they may be waiting for the storage.
    pub(crate) fn below(&self, storage: &Object<Storage>, folder: &[u8]) -> Vec<Arc<StagedUpload>> {
        let indexes = self.lock();
        let is_below = |rel: &[u8]| rel.strip_prefix(folder).is_some_and(|below| below.starts_with(b"/"));
        let matching = indexes.by_file.values().filter(|(entry_storage, rel, _)| {
            entry_storage.settings().root == storage.settings().root && is_below(rel)
        });
        matching.filter_map(|(_, _, staged)| staged.upgrade()).collect()
    }

    /// Returns the holder's uploads whose target is directly in `folder`.
    pub(crate) fn in_folder(&self, owner: Option<ClientId>, storage: &Name, folder: &[u8]) -> Vec<Arc<StagedUpload>> {
        let indexes = self.lock();
        indexes
            .by_target
            .iter()
            .filter(|((holder, entry_storage, rel), _)| {
                Some(*holder) == owner && entry_storage == storage && split(rel).0 == folder
            })
            .map(|(_, staged)| staged.clone())
            .collect()
    }
}
