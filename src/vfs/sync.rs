//! fsync of user files and folders, which a strict storage requires before an operation is acknowledged. Every call is
//! timed.
//!
//! The writer decides when to sync, and `staged` decides how a failure affects an upload.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Instant;

use argosy_model::catalog::{Durability, Object, Storage};
use argosy_model::ids::Name;
use rustix::fs::{Mode, OFlags};

use super::local::{FaultPoint, is_storage_failure, map_errno};
use super::resolve::{OpContext, ResolvedPath};
use super::{Inner, VfsError};

impl Inner {
    /// Flushes a file to stable storage.
    pub(super) fn sync_file(&self, storage: &Name, file: impl AsFd) -> Result<(), VfsError> {
        self.faults.check(FaultPoint::SyncFile)?;
        self.fsync(storage, file)
            .map_err(|errno| map_errno("syncing the file", errno))
    }

    fn fsync(&self, storage: &Name, file: impl AsFd) -> rustix::io::Result<()> {
        let started = Instant::now();
        let result = rustix::fs::fsync(file);
        self.journal.counters().fsynced(storage, started.elapsed());
        result
    }
}

impl OpContext {
    /// Syncs the parent folder after its entry for `resolved` was created, changed or removed. See
    /// [`sync_folder`](Self::sync_folder).
    pub(super) fn sync_parent(&self, resolved: &ResolvedPath) -> Result<(), VfsError> {
        self.sync_folder(&resolved.mounted.storage, resolved.parent_fd()?)
    }

    /// Flushes a folder's entries if the storage is strict, so that acknowledged changes survive a power loss.
    pub(super) fn sync_folder(&self, storage: &Object<Storage>, folder: &OwnedFd) -> Result<(), VfsError> {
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
        self.track_health(storage, synced)
    }

    /// Flushes a file that was resized by path, if the storage is strict.
    pub(super) fn sync_resized_file(&self, storage: &Object<Storage>, file: &OwnedFd) -> Result<(), VfsError> {
        if storage.spec.durability != Durability::Strict {
            return Ok(());
        }
        self.track_health(storage, self.inner.sync_file(&storage.name, file))
    }

    /// Marks the storage as unhealthy if `synced` is a storage failure, and passes the result through.
    fn track_health(&self, storage: &Object<Storage>, synced: Result<(), VfsError>) -> Result<(), VfsError> {
        synced.inspect_err(|error| {
            if is_storage_failure(error) {
                self.inner
                    .health
                    .record_failure(&storage.name, error, &self.inner.journal);
            }
        })
    }
}
