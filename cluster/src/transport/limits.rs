//! Limits and timeouts of the node-to-node transport.

use std::time::Duration;

/// Timeout for the handshake of an incoming connection.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a connection attempt, including the TCP, TLS and HTTP/2 handshakes.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for resolving a DNS name. It lets the system resolver give up on two name servers and ask a third.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum number of addresses of one DNS name that are tried.
pub const MAX_RESOLVED_ADDRESSES: usize = 8;
/// Delay after the first failed connection attempt. It doubles up to [`MAX_BACKOFF`].
pub const MIN_BACKOFF: Duration = Duration::from_millis(50);
/// Maximum delay between connection attempts, which limits how long it takes to reconnect to a recovered node.
pub const MAX_BACKOFF: Duration = Duration::from_millis(250);
/// Interval between HTTP/2 keep-alive pings on a silent connection.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(300);
/// Time after which a connection with an unacknowledged keep-alive ping is closed. The duration of the connection's
/// handshake is added to it.
pub const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(700);
/// Keep-alive timeout for snapshot connections, and for the server, which does not know a connection's lane.
///
/// On these connections a ping can queue behind all in-flight data, which takes seconds on a slow link.
pub const BUSY_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum unsent data in the socket buffer, for all lanes except snapshots. Heartbeats and pings queue behind it.
///
/// Limiting the whole buffer instead would also limit the data in flight, and so the throughput over a long distance.
pub const MAX_UNSENT_BYTES: u32 = 64 * 1024;

/// Maximum number of open connections from members, enough for 64 members with three lanes each.
pub const MAX_MEMBER_CONNECTIONS: usize = 192;
/// Maximum number of connections that have not presented a member's certificate, including those still in the
/// handshake. Connections from the addresses of members are counted separately.
pub const MAX_UNAUTHENTICATED: usize = 64;
/// Maximum number of unauthenticated connections per IPv4 address or IPv6 /64.
pub const MAX_UNAUTHENTICATED_PER_ADDRESS: usize = 8;
/// Maximum number of connections from one member address that are not yet authenticated, enough for all lanes of ten
/// nodes that share an address.
pub const MAX_PENDING_PER_MEMBER_ADDRESS: usize = 32;
/// Maximum lifetime of a connection without a member's certificate.
pub const MAX_UNAUTHENTICATED_LIFETIME: Duration = Duration::from_secs(20);
/// Maximum number of concurrent requests per connection.
pub const MAX_STREAMS: u32 = 256;
/// Maximum number of concurrent requests on a connection without a certificate. A joining node sends one request at a
/// time.
pub const MAX_UNAUTHENTICATED_STREAMS: u32 = 4;
/// Maximum total size of the request headers.
pub const MAX_HEADER_BYTES: u32 = 8 * 1024;
/// Maximum length of a request path.
pub const MAX_PATH_BYTES: usize = 256;
/// Maximum size of a request or response body between members. Does not apply to streaming uploads.
pub const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
/// Maximum size of a join request body.
pub const MAX_JOIN_BODY_BYTES: usize = 16 * 1024;
/// Timeout for receiving a request body.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the detail, and of the hint, in an error response.
pub const MAX_ERROR_MESSAGE_BYTES: usize = 4 * 1024;
/// Maximum size of an error response: the detail, the hint and their lengths.
pub const MAX_ERROR_BODY_BYTES: usize = 2 * MAX_ERROR_MESSAGE_BYTES + 16;
/// Maximum size of the head of a streaming upload.
pub const MAX_STREAM_HEAD_BYTES: usize = 1024 * 1024;
/// Maximum total size of a streaming upload.
pub const MAX_STREAM_BYTES: u64 = 16 * 1024 * 1024 * 1024;
/// Time after which a streaming upload that delivers no data fails.
pub const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// HTTP/2 flow-control window per stream.
pub const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// HTTP/2 flow-control window per connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
