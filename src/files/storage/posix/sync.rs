//! fsync of user files and folders, which a strict storage requires before an operation is acknowledged. Every call is
//! timed.
//!
//! The writer decides when to sync, and `staged` decides how a failure affects an upload.

use std::collections::HashMap;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use argosy_model::catalog::{Durability, Object, Storage};
use argosy_model::ids::Name;
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::resolve::{OpContext, ResolvedPath};
use super::sys::{self, FaultPoint, map_errno};
use super::{Posix, PosixSettings};
use crate::{FileId, Observation, StorageError};

/// Lets concurrent changes of one folder share an fsync.
#[derive(Default)]
pub(super) struct FolderSyncs(Mutex<HashMap<FileId, Weak<SyncGroup>>>);

/// The requests to sync one folder, which are numbered from 1.
#[derive(Default)]
struct SyncGroup {
    requested: AtomicU64,
    /// Locked during an fsync.
    results: Mutex<SyncResults>,
}

#[derive(Default)]
struct SyncResults {
    /// The last request that was made before the start of an fsync that has ended.
    covered: u64,
    /// The same for the last fsync that failed, and its error. Linux reports an error only once, so a later success
    /// proves nothing about these requests.
    failed: Option<(u64, Errno)>,
}

impl FolderSyncs {
    /// Returns the result of an fsync of `folder` that starts after this call does: that of `fsync`, or another caller's.
    fn sync(&self, folder: FileId, fsync: impl FnOnce() -> Result<(), Errno>) -> Result<(), Errno> {
        let group = self.group(folder);
        let request = group.requested.fetch_add(1, Ordering::SeqCst) + 1;
        let mut results = group.results.lock();
        if results.covered < request {
            let covered = group.requested.load(Ordering::SeqCst);
            if let Err(errno) = fsync() {
                results.failed = Some((covered, errno));
            }
            results.covered = covered;
        }
        match results.failed {
            Some((last, errno)) if request <= last => Err(errno),
            _ => Ok(()),
        }
    }

    fn group(&self, folder: FileId) -> Arc<SyncGroup> {
        let mut groups = self.0.lock();
        groups.get(&folder).and_then(Weak::upgrade).unwrap_or_else(|| {
            groups.retain(|_, group| group.strong_count() > 0);
            let group = Arc::default();
            groups.insert(folder, Arc::downgrade(&group));
            group
        })
    }
}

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
                .and_then(|folder| {
                    let identity = sys::fstat(&folder)?.identity;
                    posix
                        .folder_syncs
                        .sync(identity, || posix.fsync(&storage.name, &folder))
                })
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes three requests during a first fsync. Returns their results, and how many fsyncs they ran.
    fn request_during_fsync(result: Result<(), Errno>) -> (Vec<Result<(), Errno>>, u64) {
        let syncs = FolderSyncs::default();
        let calls = AtomicU64::new(0);
        let results = std::thread::scope(|scope| {
            let mut threads = Vec::new();
            let fsync = || {
                let is_first = calls.fetch_add(1, Ordering::SeqCst) == 0;
                if is_first { result } else { Ok(()) }
            };
            let first = syncs.sync((1, 1), || {
                threads.extend([(); 3].map(|()| {
                    let syncs = &syncs;
                    scope.spawn(move || syncs.sync((1, 1), fsync))
                }));
                while syncs.group((1, 1)).requested.load(Ordering::SeqCst) < 4 {
                    std::thread::yield_now();
                }
                assert_eq!(syncs.sync((1, 2), || Err(Errno::NOSPC)), Err(Errno::NOSPC));
                Ok(())
            });
            assert_eq!(first, Ok(()));
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        assert_eq!(syncs.sync((1, 1), || Ok(())), Ok(()));
        (results, calls.into_inner())
    }

    #[test]
    fn requests_during_an_fsync_share_the_next_one_and_its_result() {
        for result in [Ok(()), Err(Errno::IO)] {
            assert_eq!(request_during_fsync(result), (vec![result; 3], 1));
        }
    }
}
