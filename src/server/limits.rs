//! Timeouts, intervals and limits for node startup, shutdown and background workers.

use std::time::Duration;

/// Timeout for each step of a graceful shutdown.
pub const SHUTDOWN_STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Shutdown delay if none is configured and a load balancer is probing readiness. By default HAProxy probes every 2 s
/// and marks a server down after three failures.
pub const DEFAULT_SHUTDOWN_DELAY: Duration = Duration::from_secs(8);
/// Number of successful readiness probes within [`BALANCER_PROBE_WINDOW`] that indicates a load balancer.
pub const MIN_BALANCER_PROBES: usize = 5;
/// Time window in which [`MIN_BALANCER_PROBES`] are counted.
pub const BALANCER_PROBE_WINDOW: Duration = Duration::from_secs(60);
/// Interval at which shutdown checks whether all sessions have closed.
pub const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between queries for the other nodes' data directories.
pub const DATA_DIR_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for querying another node's data directories.
pub const DATA_DIR_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// Time allowed for `argosy storage test`.
pub const STORAGE_TEST_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of entries after which `argosy storage test` stops listing.
pub const MAX_STORAGE_TEST_ENTRIES: usize = 1000;
/// Maximum number of steps that `argosy storage test` reports. A remote server can send any number of banners.
pub const MAX_STORAGE_TEST_STEPS: usize = 64;
/// Time after startup at which a node that has found no leader starts serving from its local state.
pub const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between attempts to synchronize with the leader at startup.
pub const INITIAL_SYNC_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long shutdown waits for ports to close and connections to drain.
pub const PORT_DRAIN_TIMEOUT: Duration = Duration::from_secs(16);
/// Interval at which the cluster status is polled for events.
pub const CLUSTER_EVENT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time without contact with a quorum after which it is reported as lost. An election on a LAN takes less.
pub const QUORUM_LOSS_THRESHOLD: Duration = Duration::from_secs(1);
/// Time for which all probes of another node must fail before it is reported as down.
pub const PEER_DOWN_THRESHOLD: Duration = Duration::from_secs(2);
/// Number of round trips between nodes that are added to [`QUORUM_LOSS_THRESHOLD`].
pub const ELECTION_ROUND_TRIPS: u32 = 6;
/// Number of successful readiness probes within [`BALANCER_PROBE_WINDOW`] that makes a drain wait for a load balancer.
/// HAProxy sends clients to a node that has just started after this many.
pub const MIN_DRAIN_PROBES: usize = 2;
/// How long a request to drain or undrain waits for the ports to close or open before it responds.
pub const DRAIN_APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for which a fault must last before the ports close, and must be gone before they open.
pub const ADMISSION_DELAY: Duration = Duration::from_secs(10);
/// Time between two decisions about that.
pub const ADMISSION_INTERVAL: Duration = Duration::from_millis(500);
/// Time allowed for a member to say whether it can serve clients.
pub const CAN_SERVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two readings of the other nodes' probes, while this node has no leader.
pub const PROBE_READING_INTERVAL: Duration = Duration::from_secs(2);
/// Number of those intervals for which a running node must lack a leader first.
pub const LEADERLESS_GRACE_ROUNDS: u32 = 2;
