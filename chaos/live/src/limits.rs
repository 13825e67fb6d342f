//! Ports, timeouts and limits of the live tests.

use std::time::Duration;

/// Port for traffic between nodes.
pub const PEER_PORT: u16 = 7401;
/// Admin API port.
pub const ADMIN_PORT: u16 = 7443;
/// SFTP port.
pub const SFTP_PORT: u16 = 7422;
/// Plain FTP port.
pub const FTP_PORT: u16 = 7421;
/// Explicit FTPS (AUTH TLS) port.
pub const FTPS_PORT: u16 = 7420;
/// Implicit FTPS port.
pub const FTPS_IMPLICIT_PORT: u16 = 7419;
/// Plain HTTP port.
pub const HTTP_PORT: u16 = 7445;
/// HTTPS port: file API, WebDAV and resumable uploads.
pub const HTTPS_PORT: u16 = 7444;
/// Time allowed for a node to become ready.
pub const START_TIMEOUT: Duration = Duration::from_secs(40);
/// Time allowed for a graceful shutdown. The listeners alone may take 16 s.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(40);
/// Round trip between the nodes in the scenarios with distant datacenters.
pub const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(250);
/// Number of admin API clients.
pub const ADMIN_CLIENTS: u64 = 6;
/// Number of admin API clients with distant datacenters, where more are needed to keep every node busy.
pub const DISTANT_ADMIN_CLIENTS: u64 = 24;
/// Time a client waits for one response. The workload adds four round trips between the nodes.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Time allowed for establishing a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of history entries requested per page.
pub const HISTORY_PAGE_SIZE: u64 = 1_000;
/// Maximum number of history pages. The product retains 10,000 changes.
pub const MAX_HISTORY_PAGES: u64 = 100;
/// A history with fewer group changes than this has not been truncated. It retains 10,000 changes across all kinds.
pub const HISTORY_FULL_THRESHOLD: usize = 9_000;
/// Time allowed for fetching one history page.
pub const HISTORY_PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of attempts per write, all with the same request ID.
pub const MAX_WRITE_ATTEMPTS: u32 = 4;
/// Number of clients that write marker objects back to back while a fault is being injected.
pub const BURST_WRITERS: u64 = 6;
/// Maximum duration of that burst, in case the fault is slow to start.
pub const MAX_BURST_DURATION: Duration = Duration::from_secs(1);
/// Time a burst writer waits for a response. The node itself reports an unknown outcome after 5 s.
pub const BURST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// Number of operations on one register before the workload moves to the next.
pub const OPERATIONS_PER_KEY: u64 = 150;
/// Time allowed for one run of a file transfer client.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of attempts to continue a resumable upload that another node still has locked.
pub const MAX_LOCKED_ATTEMPTS: u32 = 10;
/// Delay between those attempts; see [`MAX_LOCKED_ATTEMPTS`].
pub const LOCKED_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum size of an uploaded file, in bytes.
pub const MAX_FILE_BYTES: u64 = 3 * 1024 * 1024;
/// Maximum size of a small file, in bytes. Garage stores those below 3 KiB with its metadata.
pub const MAX_SMALL_FILE_BYTES: u64 = 16 * 1024;
/// Maximum size of the files that are meant to be stored in several parts, in bytes.
pub const MAX_MULTIPART_FILE_BYTES: u64 = 30 * 1024 * 1024;
/// Number of most recently uploaded files that are polled on the storage.
pub const MAX_POLLED_FILES: usize = 30;
/// Maximum number of client error messages retained per run.
pub const MAX_RECORDED_ERRORS: usize = 20;
/// Interval at which the monitor polls every node.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time allowed for all nodes to converge.
pub const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum lifetime of a disabled account's session on nodes that the leader can reach: the guaranteed limit, plus the
/// time a client on a busy machine needs to notice.
pub const MAX_REVOCATION_DELAY: Duration = Duration::from_millis(1_000);
/// If the host stalls for longer than this, timing invariants are inconclusive.
pub const MAX_HOST_STALL: Duration = Duration::from_millis(300);
/// Bytes that a proxy forwards at once; roughly one packet on a virtual link.
pub const PROXY_CHUNK_BYTES: usize = 16 * 1024;
/// Maximum number of chunks that a proxy holds for one direction of a connection.
pub const MAX_PROXY_CHUNKS: usize = 32;
/// Interval at which a proxy checks whether a cut link has been restored.
pub const PROXY_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Delay before a lost packet is retransmitted; the kernel's minimum retransmission timeout.
pub const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
/// Size of a node's dedicated file system, in bytes. It leaves ample space for the log and its reserve.
pub const NODE_DISK_BYTES: u64 = 1024 * 1024 * 1024;
/// Size of the storage's dedicated file system, in bytes. It exceeds the total that a run uploads.
pub const STORAGE_DISK_BYTES: u64 = 16 * 1024 * 1024 * 1024;
/// Maximum number of attempts to remove a member before giving up. A slow removal has to be requested again.
pub const MAX_REMOVAL_ATTEMPTS: u32 = 3;
/// Time allowed for a configuration change through one node.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for a node to write an event that shows its clock offset.
pub const CLOCK_OFFSET_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for strace to attach to a process.
pub const STRACE_ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
/// Time to wait for the first failed system call. The log is written many times per second, user files about once per
/// second, and a starting node reads its log first. All of that is slower under strace on a busy machine.
pub const INJECTED_FAILURE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time allowed for strace to detach from a process.
pub const STRACE_DETACH_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for a node to exit after it fails to sync its log.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for resource usage to return to its baseline after the last session has ended.
pub const BASELINE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time to wait for an unfinished file to disappear, since the node may still be writing it.
pub const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between probes of whether a node has recovered.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// Time to wait for a leader. After that, a fault aimed at the leader is applied to a random node.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for a status request. The node waits up to 2 s for unresponsive members.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// If other processes use more than this percentage of the CPUs, timing invariants are inconclusive.
pub const MAX_OTHER_CPU_PERCENT: u64 = 25;
/// Window over which the CPU usage of other processes is measured, in seconds.
pub const CPU_WINDOW_SECONDS: usize = 5;
/// The event target refuses one request in this many, so that every run has failed deliveries.
pub const FAILED_DELIVERY_PERIOD: u64 = 20;
/// Maximum size of a request to the event target, in bytes.
pub const MAX_DELIVERY_BYTES: u64 = 32 * 1024 * 1024;
/// Time for which the event target is down before a node is destroyed. Only other nodes can deliver those events.
pub const OUTAGE_BEFORE_DESTRUCTION: Duration = Duration::from_secs(2);
/// Time after which the leader delivers the journal of a destroyed node: 5 s, and the interval of its checks.
pub const TAKEOVER_TIME: Duration = Duration::from_secs(6);
/// Time allowed for all events to be delivered after the load has ended.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
