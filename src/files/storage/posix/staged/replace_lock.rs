//! Cluster-wide lock for replacing a file.
//!
//! If several uploads may each replace only one particular version of a file, the lock ensures that only one succeeds,
//! even across nodes. Updates to a file's extended attribute take the lock too.
//!
//! Callers on one node first serialize on a mutex in the storage's pool, then take a `flock` on a lock file.

use std::os::fd::OwnedFd;

use argosy_model::catalog::PosixStorage;
use argosy_model::path::fold_case;
use argosy_util::crypto::short_hash;
use argosy_util::error::Message;
use parking_lot::MutexGuard;
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::resume_record::UNFINISHED_PREFIX;
use super::{Root, STAGING_FOLDER, fstat, map_errno};
use crate::StorageError;
use crate::limits::{LOCK_RETRY_DELAY, MAX_LOCK_ATTEMPTS};
use crate::posix::pool::Pool;
use crate::posix::sys::{FaultPoint, Faults, stat_uncached};

/// Folder for lock files. It is next to the per-account staging folders because several accounts may write to one file.
const LOCK_FOLDER: &[u8] = b"/locks";

/// Guard held from checking the existing file until it has been replaced.
pub(crate) struct ReplaceLock<'a> {
    /// `None` if the file system does not support locks, in which case only this node is excluded.
    _file_lock: Option<FileLock>,
    _local_guard: MutexGuard<'a, ()>,
}

/// A locked lock file. The lock is released when the descriptor is closed, even if the process is killed.
struct FileLock {
    folder: OwnedFd,
    name: String,
    _file: OwnedFd,
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Unlink while still locked. The next holder of the lock then sees that the name is gone and creates a new
        // file.
        let _ = rustix::fs::unlinkat(&self.folder, &self.name, AtFlags::empty());
    }
}

/// Outcome of one attempt to take the file lock.
enum LockAttempt {
    Acquired(FileLock),
    /// Another node holds the lock or has just released it.
    Retry,
    Unsupported,
}

/// Acquires the lock for replacing `rel`. On a case-insensitive storage, all spellings share one lock.
///
/// Blocks, so it must be called from one of the pool's locking jobs.
pub(crate) fn acquire<'a>(
    pool: &'a Pool,
    root: &Root,
    storage: &PosixStorage,
    rel: &[u8],
    faults: &Faults,
) -> Result<ReplaceLock<'a>, StorageError> {
    let folded = storage.case_insensitive.then(|| fold_case(rel));
    let rel = folded.as_deref().unwrap_or(rel);

    for attempt in 0..MAX_LOCK_ATTEMPTS {
        if attempt > 0 {
            std::thread::sleep(LOCK_RETRY_DELAY);
        }

        // The guard is dropped before each sleep, so waiting for another node does not block replacing other files.
        let local_guard = pool.lock_replace();
        let file_lock = match try_lock_file(root, rel, faults)? {
            LockAttempt::Acquired(lock) => Some(lock),
            LockAttempt::Unsupported => None,
            LockAttempt::Retry => continue,
        };
        return Ok(ReplaceLock {
            _file_lock: file_lock,
            _local_guard: local_guard,
        });
    }

    Err(StorageError::Busy(Message::hinted(
        "another node is replacing the file",
        "try again",
    )))
}

/// A lock file that is released on the pool.
struct DetachedLock(Option<FileLock>, Pool);

impl Drop for DetachedLock {
    fn drop(&mut self) {
        let lock = self.0.take();
        self.1.submit(move || drop(lock));
    }
}

/// Makes one attempt at [`Backend::lock_name`](crate::Backend::lock_name). Blocks.
pub(crate) fn try_lock_name(
    pool: Pool,
    root: &Root,
    name: &[u8],
    faults: &Faults,
) -> Result<Option<crate::NameLock>, StorageError> {
    // The slash keeps these locks apart from those of relative paths.
    Ok(match try_lock_file(root, &[b"/", name].concat(), faults)? {
        LockAttempt::Acquired(lock) => Some(Box::new(DetachedLock(Some(lock), pool))),
        LockAttempt::Unsupported => return Err(StorageError::unsupported("file locks")),
        LockAttempt::Retry => None,
    })
}

fn try_lock_file(root: &Root, rel: &[u8], faults: &Faults) -> Result<LockAttempt, StorageError> {
    let folder_path = [STAGING_FOLDER, LOCK_FOLDER].concat();
    // With this prefix, a lock file left by a crash is cleaned up like an unfinished record.
    let name = format!("{UNFINISHED_PREFIX}{:016x}", short_hash(rel));
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;

    let folder = match root.open_folder(&folder_path) {
        Ok(folder) => folder,
        // The folder does not exist yet, or cleanup removed it while it was empty.
        Err(StorageError::NotFound) => {
            root.create_folder_all(&folder_path, 0o700, |_| Ok(()))?;
            return Ok(LockAttempt::Retry);
        }
        Err(error) => return Err(error),
    };

    let file = match rustix::fs::openat(&folder, &name, flags, Mode::from_raw_mode(0o600)) {
        Ok(file) => file,
        Err(Errno::NOENT | Errno::STALE) => return Ok(LockAttempt::Retry),
        Err(errno) => return Err(map_errno("opening the lock file", errno)),
    };

    let locked = match faults.errno(FaultPoint::Lock) {
        Some(errno) => Err(errno),
        None => rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive),
    };
    match locked {
        Ok(()) => {}
        // NFS returns `STALE` if the previous holder removed the file after we opened it. Locks are still supported,
        // and another node may hold one by now. `ACCESS` is an alternative errno for a lock that is already held.
        Err(Errno::WOULDBLOCK | Errno::ACCESS | Errno::STALE | Errno::INTR) => return Ok(LockAttempt::Retry),
        Err(errno @ (Errno::NOLCK | Errno::NOTSUP | Errno::NOSYS | Errno::INVAL)) => {
            tracing::debug!(%errno, "file system does not support locks; other nodes may replace a file concurrently");
            let _ = rustix::fs::unlinkat(&folder, &name, AtFlags::empty());
            return Ok(LockAttempt::Unsupported);
        }
        Err(errno) => return Err(map_errno("locking the file for replacement", errno)),
    }

    let is_current = fstat(&file)
        .and_then(|opened| stat_uncached(&folder, name.as_bytes()).map(|current| current.identity == opened.identity));
    if is_current != Ok(true) {
        return Ok(LockAttempt::Retry);
    }

    Ok(LockAttempt::Acquired(FileLock {
        folder,
        name,
        _file: file,
    }))
}
