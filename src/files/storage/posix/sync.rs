//! fsync of user files and folders, which a strict storage requires before an operation is acknowledged. Every call is
//! timed.
//!
//! The writer decides when to sync, and `staged` decides how a failure affects an upload.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Instant;

use argosy_model::catalog::{Durability, Object, Storage};
use argosy_model::ids::Name;
use rustix::fs::{Mode, OFlags};

use super::resolve::{OpContext, ResolvedPath};
use super::sys::{self, FaultPoint, map_errno};
use super::{Posix, PosixSettings};
use crate::{Observation, StorageError};

impl Posix {
    /// Flushes a file to stable storage.
    pub(super) fn sync_file(&self, storage: &Name, file: impl AsFd) -> Result<(), StorageError> {
        self.faults.check(FaultPoint::SyncFile)?;
        self.fsync(storage, file)
            .map_err(|errno| map_errno("syncing the file", errno))
    }

    fn fsync(&self, storage: &Name, file: impl AsFd) -> rustix::io::Result<()> {
        let started = Instant::now();
        let result = sys::fsync(file);
        self.observe(storage, Observation::Synced(started.elapsed()));
        result
    }
}

impl OpContext {
    /// Syncs the parent folder after its entry for `resolved` was created, changed or removed. See
    /// [`sync_folder`](Self::sync_folder).
    pub(super) fn sync_parent(&self, resolved: &ResolvedPath) -> Result<(), StorageError> {
        self.sync_folder(&resolved.mounted.storage, resolved.parent_fd()?)
    }

    /// Flushes a folder's entries if the storage is strict, so that acknowledged changes survive a power loss.
    pub(super) fn sync_folder(&self, storage: &Object<Storage>, folder: &OwnedFd) -> Result<(), StorageError> {
        if storage.settings().durability != Durability::Strict {
            return Ok(());
        }
        let posix = &self.posix;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let synced = posix.faults.check(FaultPoint::SyncFolder).and_then(|()| {
            rustix::fs::openat(folder, c".", flags, Mode::empty())
                .and_then(|folder| posix.fsync(&storage.name, folder))
                .map_err(|errno| map_errno("syncing the folder", errno))
        });
        self.track_health(storage, synced)
    }

    /// Flushes a file that was resized by path, if the storage is strict.
    pub(super) fn sync_resized_file(&self, storage: &Object<Storage>, file: &OwnedFd) -> Result<(), StorageError> {
        if storage.settings().durability != Durability::Strict {
            return Ok(());
        }
        self.track_health(storage, self.posix.sync_file(&storage.name, file))
    }

    /// Marks the storage as unhealthy if `synced` is a storage failure, and passes the result through.
    fn track_health(&self, storage: &Object<Storage>, synced: Result<(), StorageError>) -> Result<(), StorageError> {
        synced.inspect_err(|error| {
            if error.is_storage_failure() {
                self.posix.observe(&storage.name, Observation::WriteFailed(error));
            }
        })
    }
}
