//! The versions for Linux.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

/// Whether the program uses the portable versions, which are only for evaluation and development.
pub const IS_PORTABLE: bool = false;

/// Whether every file system is taken to find a name in several spellings.
pub const ALWAYS_FOLDS_NAMES: bool = false;

/// Whether a TCP socket that both sides have shut down has a peer address until all its data is acknowledged.
pub const PEER_LASTS_UNTIL_ACKNOWLEDGED: bool = true;

/// Maximum length of the path of a Unix socket.
pub const MAX_SOCKET_PATH_BYTES: usize = 107;

/// Returns the time since boot. Unlike [`std::time::Instant`], it includes the time for which the machine was suspended.
pub fn since_boot() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// Returns a text that changes with each boot, if the system has one.
pub fn boot_id() -> Option<String> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

/// Allocates the blocks for `bytes` bytes from `offset`, without changing the size of the file.
///
/// # Errors
/// Returns `ENOTSUP` if the file system cannot do that.
pub fn preallocate(file: &File, offset: u64, bytes: u64) -> Result<(), Errno> {
    rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, offset, bytes)
}

/// Keeps the kernel from queueing more than `bytes` unsent bytes on a TCP socket.
pub fn limit_unsent(socket: &impl AsFd, bytes: u32) -> io::Result<()> {
    socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes)
}

/// Asks the kernel not to delay the next acknowledgements on a TCP socket.
pub fn acknowledge_at_once(socket: &impl AsFd) {
    let _ = rustix::net::sockopt::set_tcp_quickack(socket, true);
}
