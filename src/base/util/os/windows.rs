//! The versions for Windows, which runs no node.

use std::time::{Duration, SystemTime};

/// Returns the system time instead of the time since boot. Only nodes have a cluster clock.
pub fn since_boot() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}
