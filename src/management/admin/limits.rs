//! Limits and timeouts of the admin API.
//!
//! Limits on the lists within an object are in [`argosy_model::catalog::limits`].

use std::time::Duration;

use argosy_model::units::TimeSpan;
use argosy_net::PermitLimits;

/// Maximum size of a request body, in bytes. Equal to the maximum size of a command.
pub const MAX_BODY_BYTES: usize = argosy_cluster::limits::MAX_COMMAND_BYTES;
/// Maximum number of bytes read from an oversized body before it is rejected, so that the client receives the error.
pub const MAX_DISCARDED_BODY_BYTES: usize = 4 * MAX_BODY_BYTES;
/// Maximum number of bytes drained from an unread body so that its connection can be reused.
pub const MAX_BODY_DRAIN_BYTES: usize = 1024 * 1024;
/// Time limit for draining an unread body.
pub const BODY_DRAIN_DEADLINE: Duration = Duration::from_secs(5);
/// Time limit for receiving a request body.
pub const BODY_DEADLINE: Duration = Duration::from_secs(30);
/// Time limit for a whole request. Covers the body, the longest proposal and the longest `wait`.
pub const REQUEST_DEADLINE: Duration = Duration::from_secs(120);
/// Time limit for the content of a file that an administrator downloads or uploads.
pub const CONTENT_DEADLINE: Duration = Duration::from_secs(3600);
/// Time for which that content may make no progress.
pub const CONTENT_IDLE_DEADLINE: Duration = Duration::from_secs(60);
/// Maximum size of such an upload, in bytes.
pub const MAX_CONTENT_BYTES: u64 = 1 << 40;
/// Time limit for a proposal, after which its outcome is reported as unknown, unless the cluster is only busy.
pub const PROPOSE_DEADLINE: Duration = Duration::from_secs(10);
/// Time limit for confirming a linearizable read.
pub const READ_DEADLINE: Duration = Duration::from_secs(2);
/// Time for which a proposal or a read that has timed out is repeated while the node has a quorum.
pub const BUSY_DEADLINE: Duration = Duration::from_secs(90);
/// Maximum size of a request that is planned without a read from the quorum, in bytes. Planning a larger one twice
/// would cost more than the read.
pub const MAX_UNCONFIRMED_BODY_BYTES: usize = 64 * 1024;
/// Time after an outdated plan for which a node reads before it plans, because further conflicts are likely.
pub const READ_FIRST_PERIOD: Duration = Duration::from_secs(5);
/// Default time for which clients can rely on the previous cluster CA after a rotation.
pub const DEFAULT_CA_OVERLAP: Duration = Duration::from_secs(30 * 86_400);

/// Time limit for resolving the symbolic links in the root of a new storage.
pub const RESOLVE_ROOT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for a call to another node.
pub const PEER_DEADLINE: Duration = Duration::from_secs(2);
/// Time that a request about a transfer waits for a node to run it.
pub const TRANSFER_LEASE_DEADLINE: Duration = Duration::from_secs(15);
/// Timeout for a node to store its drain state and to close or open its ports.
pub const NODE_DRAIN_DEADLINE: Duration = Duration::from_secs(10);
/// Maximum `timeout` of `wait=enforced`, in seconds.
pub const MAX_WAIT_SECONDS: u64 = 60;
/// Default `timeout` of `wait=enforced`, in seconds.
pub const DEFAULT_WAIT_SECONDS: u64 = 5;
/// Time that a revocation without `wait=enforced` waits for the nodes.
pub const REVOCATION_WAIT: Duration = Duration::from_secs(1);
/// Interval at which a node checks whether it has enforced the revision that a caller is waiting for.
pub const ENFORCED_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Delay before retrying a call to an unreachable node, or a failed `accept`.
pub const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Maximum concurrent connections on the TLS port, in total and per address.
pub const CONNECTION_LIMITS: PermitLimits = PermitLimits {
    total: 2048,
    per_address: 256,
};
/// Maximum number of those connections that have not presented a valid token.
pub const UNAUTHENTICATED_LIMITS: PermitLimits = PermitLimits {
    total: 512,
    per_address: 64,
};
/// Maximum concurrent connections on the local socket.
pub const MAX_SOCKET_CONNECTIONS: usize = 64;
/// Time limit for the first bytes after the TLS handshake, and for the reply to an HTTP/2 ping.
pub const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);
/// Size of the buffer for the first read, which detects silent peers, in bytes.
pub const FIRST_READ_BYTES: usize = 1024;
/// Time limit for receiving the request headers. Also the HTTP/2 ping interval.
pub const HEADER_DEADLINE: Duration = Duration::from_secs(30);
/// Time after which a connection with no request in flight is closed.
pub const IDLE_DEADLINE: Duration = Duration::from_secs(90);
/// Number of times that a connection is checked for activity within [`IDLE_DEADLINE`].
pub const IDLE_CHECKS: u32 = 4;
/// Maximum concurrent requests on one HTTP/2 connection.
pub const MAX_STREAMS: u32 = 64;
/// Maximum size of the decoded request headers or trailers in HTTP/2, in bytes.
pub const MAX_HEADER_LIST_BYTES: u32 = 16 * 1024;
/// Maximum size of the request headers in HTTP/1.1, in bytes.
pub const MAX_HEADER_BYTES: usize = 64 * 1024;
/// Time that requests in flight get to complete when the node shuts down.
pub const DRAIN_DEADLINE: Duration = Duration::from_secs(5);

/// Maximum concurrent connections of one party.
pub const MAX_CONNECTIONS_PER_PARTY: usize = 64;
/// Size of the shared limit on requests in progress. Those of owners are not counted.
pub const MAX_REQUESTS: usize = 512;
/// Maximum requests of one party that are being received, handled or answered.
pub const MAX_REQUESTS_PER_PARTY: usize = 16;
/// Time that a further request waits for one of those to finish.
pub const REQUEST_QUEUE_DEADLINE: Duration = Duration::from_secs(10);
/// Number of requests other than reads that a party can make without being slowed down.
pub const WRITE_BURST: usize = 1_000;
/// Rate at which that allowance returns.
pub const WRITES_PER_SECOND: usize = 5;
/// Size of the changes that a party can propose in quick succession. Revocations have as much again.
pub const CHANGE_BURST_BYTES: usize = 4 * MAX_BODY_BYTES;
/// Rate at which that allowance returns.
pub const CHANGE_BYTES_PER_SECOND: usize = 64 * 1024;
/// Maximum concurrent verifications. Each reads the whole audit log of every node.
pub const MAX_CONCURRENT_VERIFICATIONS: usize = 3;

/// Number of objects per page if no `limit` is given.
pub const DEFAULT_PAGE_SIZE: usize = 1_000;

/// Time allowed for creating one of them.
pub const FOLDER_DEADLINE: Duration = Duration::from_secs(10);
/// Time allowed for creating the folders of all partners of one change.
pub const ALL_FOLDERS_DEADLINE: Duration = Duration::from_secs(1800);
/// Time allowed for looking up the sources of the transfers in a dry run.
pub const SOURCE_DEADLINE: Duration = Duration::from_secs(5);
/// Maximum number of changes whose effect on access is computed at the same time.
pub const MAX_CONCURRENT_REVIEWS: usize = 3;
/// Maximum number of runs of the doctor that a node serves at once.
pub const MAX_CONCURRENT_DOCTOR_RUNS: usize = 3;
/// Maximum number of objects scanned for one page. A selective filter can therefore produce short pages.
pub const MAX_SCANNED_OBJECTS: usize = 20_000;

/// Maximum attempts for a PATCH without `If-Match` when the object is changed concurrently.
pub const MAX_PATCH_ATTEMPTS: u32 = 8;
/// Maximum attempts for a PUT without `If-Match` when the object is changed concurrently.
pub const MAX_PUT_ATTEMPTS: u32 = 3;
/// Time for which the response to a committed change waits for its review.
pub const REVIEW_DEADLINE: Duration = Duration::from_secs(10);
/// Maximum number of objects that a `catalog-changed` event lists.
pub const MAX_EVENT_OBJECTS: usize = 100;
/// Maximum size of the `changes` of a `catalog-changed` event, in bytes of JSON.
pub const MAX_EVENT_CHANGES_BYTES: usize = 16 * 1024;
/// Maximum size of the old and new value of a field in that event, in bytes of JSON. Larger values are omitted.
pub const MAX_EVENT_VALUES_BYTES: usize = 1024;
/// Interval at which the continued use of a token from one address is recorded as a login.
pub const LOGIN_EVENT_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of pairs of token and address whose last login event is remembered.
pub const MAX_RECENT_LOGINS: usize = 4096;
/// Number of history rows fetched per read.
pub const HISTORY_BATCH_SIZE: usize = 500;
/// Maximum number of history rows scanned for one page.
pub const MAX_SCANNED_HISTORY_ROWS: usize = 5_000;
/// Number of a revision's objects per page if no `limit` is given. Each appears in both its old and its new state.
pub const DEFAULT_HISTORY_PAGE_SIZE: usize = 500;
/// Maximum number of sessions that one node lists.
pub const MAX_LISTED_SESSIONS: usize = 10_000;

/// Maximum number of frames queued for one follower, including the final frame.
pub const MAX_STREAM_FRAMES: usize = 16;
/// Time limit for a follower to read a frame while its queue is full.
pub const STREAM_SEND_DEADLINE: Duration = Duration::from_secs(20);
/// Interval at which a follower is sent a heartbeat and its authorization is checked again.
pub const STREAM_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Minimum interval between two renderings of the metrics, which need no token and cover the whole node.
pub const MIN_SCRAPE_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of addresses for which token failures are tracked.
pub const MAX_THROTTLED_ADDRESSES: usize = 10_000;
/// Number of token failures per address that are rejected without a delay.
pub const UNDELAYED_FAILURES: u32 = 3;
/// Initial delay after a token failure. It doubles with each further failure.
pub const INITIAL_FAILURE_DELAY: Duration = Duration::from_millis(100);
/// Maximum delay after a token failure.
pub const MAX_FAILURE_DELAY: Duration = Duration::from_secs(2);
/// Time without a token failure after which an address's count is reset, in milliseconds.
pub const FAILURE_WINDOW_MILLIS: i64 = 15 * 60 * 1000;
/// Maximum number of rejections being delayed at once. Further requests get status 429 immediately.
pub const MAX_DELAYED_REJECTIONS: usize = 64;

/// Maximum number of passwords to hash and keys to generate in one change. Each can take most of a second of CPU time.
pub const MAX_HASHES_PER_CHANGE: usize = 100;
/// Maximum number of plaintext secrets in a change that has a source. Each costs a password hash.
pub const MAX_COMPARED_SECRETS: usize = 1_000;
/// Maximum number of conflicts, or of objects that differ from a file, that a response lists.
pub const MAX_LISTED_DIFFERENCES: usize = 100;
/// Maximum length of a value in the description of a conflict.
pub const MAX_CONFLICT_VALUE_CHARS: usize = 300;
/// Maximum number of changes whose passwords are hashed concurrently.
pub const MAX_CONCURRENT_HASHES: usize = 3;
/// Maximum number of objects in a change that is built without waiting for larger ones.
pub const MAX_SMALL_CHANGE_OBJECTS: usize = 10;
/// Maximum number of larger changes that are built concurrently.
pub const MAX_CONCURRENT_LARGE_CHANGES: usize = 3;

/// Time for redeeming the grant of a single sign-on, which includes typing a code.
pub const GRANT_LIFETIME: TimeSpan = TimeSpan::mins(3);
/// Number of immediate sign-ins with one credential once its party has used up its reserve in the audit log.
pub const SIGN_IN_BURST: usize = 10;
/// Seconds between further sign-ins.
pub const SIGN_IN_INTERVAL_SECONDS: usize = 60;
/// Time after its expiry for which a used link is remembered, so that a node whose clock is behind rejects it too.
pub const USED_LINK_RETENTION: TimeSpan = TimeSpan::days(1);
/// Time after a sign-in within which the session can enroll a second factor.
pub const ENROLLMENT_WINDOW: TimeSpan = TimeSpan::mins(15);
/// Maximum length of a password, in bytes.
pub const MAX_PASSWORD_BYTES: usize = 1024;

/// Default lifetime of a join token, in seconds.
pub const DEFAULT_JOIN_TOKEN_SECONDS: u64 = 3_600;

/// Maximum number of warnings in the response to a change.
pub const MAX_WARNINGS: usize = 20;
