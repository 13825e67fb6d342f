//! Measures whether the node has CPU time to spare for indexing.
//!
//! The kernel's idle priority is no substitute. A starved writer would hold its transaction, and locks of SQLite that the lookups
//! of file operations need, and an unprivileged thread cannot raise its priority again when a search waits for it.

use std::num::NonZeroUsize;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The number of cores that the affinity and the quota of this process allow.
static CORES: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZeroUsize::get));

/// Returns the CPU time that this process has used, divided by the number of its cores.
pub(super) fn cpu_time_per_core() -> Duration {
    let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    used / u32::try_from(*CORES).unwrap_or(u32::MAX)
}
