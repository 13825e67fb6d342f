//! The system calls that only Linux has, and portable versions of them. Those for Linux describe each function.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[path = "linux.rs"]
mod system;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
#[path = "portable.rs"]
mod system;

use rustix::fs::Timespec;

pub(crate) use self::system::*;

/// Limits a lookup further. None leaves its starting folder or follows a symbolic link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resolve {
    /// It may cross mount points, and block.
    Any,
    /// It does not cross mount points.
    SameDevice,
    /// It does not cross mount points, and fails if it would need I/O.
    Cached,
}

/// What the system reports about a file.
pub(crate) struct Status {
    pub(crate) mode: u32,
    pub(crate) size: u64,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) links: u64,
    pub(crate) device: u64,
    pub(crate) inode: u64,
    pub(crate) accessed: Timespec,
    pub(crate) modified: Timespec,
    pub(crate) changed: Timespec,
    /// Seconds and nanoseconds, which with the inode number identify the file, if there is such a time.
    pub(crate) created: Option<(i64, u32)>,
}
