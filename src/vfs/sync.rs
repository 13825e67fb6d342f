//! fsync of users' files and folders: what a strict storage does before it answers. Each is timed.
//!
//! When a file is due is left to who writes it; what a failure does to an upload, to `staged`.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Instant;

use argosy_model::catalog::{Durability, Object, Storage};
use argosy_model::ids::Name;
use rustix::fs::{Mode, OFlags};

use super::local::{FaultPoint, is_storage_failure, map_errno};
use super::resolve::{OpContext, ResolvedPath};
use super::{Inner, VfsError};

impl Inner {
    /// Puts a file on stable storage.
    pub(super) fn sync_file(&self, storage: &Name, file: impl AsFd) -> Result<(), VfsError> {
        self.faults.check(FaultPoint::SyncFile)?;
        self.fsync(storage, file)
            .map_err(|errno| map_errno("syncing the file", errno))
    }

    fn fsync(&self, storage: &Name, file: impl AsFd) -> rustix::io::Result<()> {
        let begun = Instant::now();
        let result = rustix::fs::fsync(file);
        self.journal.tally().fsynced(storage, begun.elapsed());
        result
    }
}

impl OpContext {
    /// An entry of the folder that holds `spot` was made, changed or removed: see [`keep_entries`](Self::keep_entries).
    pub(super) fn keep_entry(&self, spot: &ResolvedPath) -> Result<(), VfsError> {
        self.keep_entries(&spot.place.storage, spot.folder()?)
    }

    /// Puts the entries of a folder on stable storage, if it is strict: what was answered survives a power cut.
    pub(super) fn keep_entries(&self, storage: &Object<Storage>, folder: &OwnedFd) -> Result<(), VfsError> {
        if storage.spec.durability != Durability::Strict {
            return Ok(());
        }
        let inner = &self.inner;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let synced = inner.faults.check(FaultPoint::SyncFolder).and_then(|()| {
            rustix::fs::openat(folder, c".", flags, Mode::empty())
                .and_then(|folder| inner.fsync(&storage.name, folder))
                .map_err(|errno| map_errno("syncing the folder", errno))
        });
        self.noted(storage, synced)
    }

    /// The same for a file whose size was set by its name.
    pub(super) fn keep_size(&self, storage: &Object<Storage>, file: &OwnedFd) -> Result<(), VfsError> {
        if storage.spec.durability != Durability::Strict {
            return Ok(());
        }
        self.noted(storage, self.inner.sync_file(&storage.name, file))
    }

    /// Marks a storage that has failed.
    fn noted(&self, storage: &Object<Storage>, synced: Result<(), VfsError>) -> Result<(), VfsError> {
        synced.inspect_err(|error| {
            if is_storage_failure(error) {
                self.inner.health.failed(&storage.name, error, &self.inner.journal);
            }
        })
    }
}
