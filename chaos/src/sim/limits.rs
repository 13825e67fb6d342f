//! Limits and intervals of the simulation.

use std::time::Duration;

/// The production heartbeat interval, because the simulation must validate the production timeouts.
pub use argosy_cluster::limits::HEARTBEAT_INTERVAL;

/// Number of log entries between snapshots. It is small so that snapshots and log purges are frequent.
pub const SNAPSHOT_INTERVAL: u64 = 150;
/// Number of log entries retained before a snapshot's index.
pub const TRAILING_LOGS: u64 = 20;
/// Interval at which nodes compare their state.
pub const STATE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Sync latency of a healthy disk.
pub const SYNC_LATENCY: Duration = Duration::from_millis(2);
/// Timeout of one client attempt, to which four round trips between datacenters are added.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(700);
/// Maximum number of attempts with the same request ID.
pub const MAX_ATTEMPTS: u32 = 6;
/// Number of operations after which a register is retired. Unknown outcomes slow down the linearizability check.
pub const OPERATIONS_PER_KEY: u64 = 120;
/// Interval at which the monitor polls the nodes.
pub const MONITOR_INTERVAL: Duration = Duration::from_millis(25);
/// Maximum duration of a membership change between faults.
pub const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for the nodes to converge after all faults are cleared.
pub const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest client pause that still detects in time that every node is serving.
pub const MAX_LIVENESS_PAUSE: Duration = Duration::from_millis(150);
/// Number of clients with that pause which are added for the liveness check if the others are slower.
pub const LIVENESS_CLIENTS: u64 = 8;
