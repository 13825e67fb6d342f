//! Limits and timeouts of the CLI.

use std::time::Duration;

/// Timeout for connecting to a node, including the TLS handshake.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter connect timeout, used when there is another server to fail over to.
pub const FAILOVER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a response. Exceeds the longest wait that a request can specify.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(130);
/// Timeout for an upload and its response. Exceeds the time that a node allows.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600 + 130);
/// How long a change with an unknown outcome is retried with the same request ID.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay between two rounds of retries.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long `login --sso` waits for the browser.
pub const SIGN_ON_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum concurrent connections to the loopback port of `login --sso`.
pub const MAX_REDIRECT_CONNECTIONS: usize = 16;
/// Maximum number of servers in a profile.
pub const MAX_SERVERS: usize = 16;
/// Maximum size of a response body, in bytes.
pub const MAX_RESPONSE_BYTES: usize = 256 * 1024 * 1024;
/// Maximum size of one event in a stream, in bytes.
pub const MAX_STREAM_EVENT_BYTES: usize = 16 * 1024 * 1024;
/// Idle timeout of a stream. Nodes send heartbeats at a shorter interval.
pub const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of attempts at a change that conflicts with concurrent changes.
pub const MAX_CONFLICT_ATTEMPTS: usize = 5;
/// Number of objects requested per page.
pub const PAGE_SIZE: usize = 1_000;
/// Number of objects requested per page of a revision. Each includes its old and new state.
pub const HISTORY_PAGE_SIZE: usize = 200;
/// Number of events that a search prints as a table if no limit is given.
pub const DEFAULT_TABLE_EVENTS: usize = 100;
/// Number of objects per request of `apply --batched`.
pub const BATCH_SIZE: usize = 500;
/// Number of objects per request in the dry run of a file that is too large for one.
pub const PLAN_BATCH_SIZE: usize = 1_000;
/// Maximum size of a change that a node accepts, in bytes.
pub const MAX_CHANGE_BYTES: usize = 4 << 20;
/// Number of preconditions that `apply --batched` checks per request, before the first batch.
pub const PRECONDITION_BATCH_SIZE: usize = 5_000;
/// Maximum number of pages fetched for one list.
pub const MAX_PAGES: usize = 10_000;

/// Maximum number of bytes read from a file or standard input.
pub const MAX_FILE_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum size of an `apply` manifest, in bytes.
pub const MAX_MANIFEST_BYTES: u64 = 256 * 1024 * 1024;
/// Maximum size of a secret, in bytes.
pub const MAX_SECRET_BYTES: u64 = 64 * 1024;
/// Maximum number of objects listed by name in the summary of a change.
pub const MAX_NAMES_IN_SUMMARY: usize = 8;
/// Minimum width of a column that is truncated to fit the terminal, in characters.
pub const MIN_COLUMN_WIDTH: usize = 8;
/// Interval at which `node drain` polls for progress.
pub const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which `node drain` repeats its progress line if nothing has changed.
pub const DRAIN_REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// How long `node drain --force` waits for the connections to close.
pub const DRAIN_FORCE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long `node drain` keeps polling while the requests for progress fail.
pub const DRAIN_RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval at which the status of a transfer is fetched while it is watched or waited for.
pub const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which a node may lack the events of others before a follower tries the next server. It doubles each time.
pub const FIRST_SWITCH_DELAY: Duration = Duration::from_secs(15);
/// The most that this time grows to.
pub const MAX_SWITCH_DELAY: Duration = Duration::from_secs(600);
