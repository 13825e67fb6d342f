//! Disk fault injection for tests. No faults are injected in production.

use std::sync::Arc;

use rustix::io::Errno;

use super::map_errno;
use crate::StorageError;

/// Whether this process only pretends to fsync.
pub(super) static SKIP_FSYNC: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// A disk operation at which a fault can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultPoint {
    /// `pread` of data that is not cached.
    Read,
    /// `pwrite` of a chunk.
    Write,
    /// `fsync` of a file.
    SyncFile,
    /// The rename that publishes an upload.
    Rename,
    /// The publishing rename, after the precondition has been checked.
    Replace,
    /// Locking a file for a conditional replace.
    Lock,
    /// A rename with `RENAME_NOREPLACE`.
    RenameNoReplace,
    /// `copy_file_range`, as when a partial upload is taken over.
    CopyRange,
    /// Truncating an interrupted upload, after checking that it was not taken over.
    Truncate,
    /// Removing a name, after checking which file it refers to.
    Remove,
    /// `fsync` of a folder.
    SyncFolder,
    /// Setting a file's times as part of an xattr update.
    SetTimes,
}

/// Hook that is called at each fault point. If it returns an errno, the operation fails with it.
#[derive(Clone, Default)]
pub struct Faults(Option<Arc<dyn Fn(FaultPoint) -> Option<Errno> + Send + Sync>>);

impl Faults {
    /// Creates a fault injector from `hook`.
    pub fn from_hook(hook: impl Fn(FaultPoint) -> Option<Errno> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(hook)))
    }

    /// Makes every fsync of this process return at once. It is still counted, and its fault point is still reached.
    /// Only tests call this.
    pub fn skip_fsync() {
        SKIP_FSYNC.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the errno to inject at `point`, if any.
    pub(crate) fn errno(&self, point: FaultPoint) -> Option<Errno> {
        self.0.as_ref().and_then(|hook| hook(point))
    }

    /// Fails with the error injected at `point`, if any.
    pub(crate) fn check(&self, point: FaultPoint) -> Result<(), StorageError> {
        match self.errno(point) {
            None => Ok(()),
            Some(errno) => Err(map_errno("injected fault", errno)),
        }
    }
}
