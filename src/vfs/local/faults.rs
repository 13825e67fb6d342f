//! Faults planted by tests where the disk could fail; in the product there are none.

use std::sync::Arc;

use rustix::io::Errno;

use super::map_errno;
use crate::VfsError;

/// A step on the disk that can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultPoint {
    /// pread of a file that memory does not hold.
    Read,
    /// pwrite of a chunk.
    Write,
    /// fsync of a file.
    SyncFile,
    /// The rename that publishes.
    Rename,
    /// The same, after it was judged what is replaced.
    Replace,
    /// The lock of a file that is replaced only where it has a certain content.
    Lock,
    /// A rename that must not replace.
    RenameNoReplace,
    /// copy_file_range of a partial that is taken over.
    CopyRange,
    /// The cut of an interrupted upload, after it was looked whether it still is its holder's.
    Cut,
    /// The removal of a name, after it was looked what has it.
    Remove,
    /// fsync of a folder.
    SyncFolder,
    /// The times of a file that has got its note with them.
    Times,
}

/// Asked before each step; `Some`: the step fails with this.
#[derive(Clone, Default)]
pub(crate) struct Faults(Option<Arc<dyn Fn(FaultPoint) -> Option<Errno> + Send + Sync>>);

impl Faults {
    /// Faults as `plan` says.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn planned(plan: impl Fn(FaultPoint) -> Option<Errno> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(plan)))
    }

    /// Whether there are any: such a step may also take its time.
    pub(crate) fn are_planned(&self) -> bool {
        self.0.is_some()
    }

    /// What the step shall fail with.
    pub(crate) fn errno(&self, point: FaultPoint) -> Option<Errno> {
        self.0.as_ref().and_then(|plan| plan(point))
    }

    /// The same as an error of the Vfs.
    pub(crate) fn check(&self, point: FaultPoint) -> Result<(), VfsError> {
        match self.errno(point) {
            None => Ok(()),
            Some(errno) => Err(map_errno("a planted fault", errno)),
        }
    }
}
