//! The versions that need only POSIX. Those for Linux describe each function.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

/// Whether the program uses the portable versions, which are only for evaluation and development.
pub const IS_PORTABLE: bool = true;

/// Even an APFS volume that tells cases apart finds an accented letter in both of its Unicode forms.
pub const ALWAYS_FOLDS_NAMES: bool = cfg!(target_os = "macos");

/// On macOS, a TCP socket loses its peer address as soon as both sides have shut it down.
pub const PEER_LASTS_UNTIL_ACKNOWLEDGED: bool = false;

/// Maximum length of the path of a Unix socket on macOS.
pub const MAX_SOCKET_PATH_BYTES: usize = 103;

/// Returns the time since boot. On macOS, this clock keeps running while the machine sleeps.
pub fn since_boot() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// Returns `None`.
pub fn boot_id() -> Option<String> {
    None
}

/// Fails with `ENOTSUP`.
pub fn preallocate(_file: &File, _offset: u64, _bytes: u64) -> Result<(), Errno> {
    Err(Errno::NOTSUP)
}

/// Does nothing. The send buffer still limits the queue.
pub fn limit_unsent(_socket: &impl AsFd, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// Does nothing.
pub fn acknowledge_at_once(_socket: &impl AsFd) {}
