//! Limits and timeouts of listeners.

use std::time::Duration;

/// Maximum number of connections that the kernel queues before they are accepted.
pub const BACKLOG: u32 = 1024;
/// Limit on unauthenticated connections from one IPv6 /48, as a multiple of the per-address limit.
///
/// A lower value would delay a site with many networks at peak times. With the default settings a /48 gets 80 of the
/// 200 permits, so it cannot exhaust them.
pub const SITE_LIMIT_FACTOR: u32 = 4;
/// Maximum number of connections per listener that wait for a permit. Each costs a socket and is not read.
pub const MAX_QUEUED_CONNECTIONS: usize = 512;
/// Maximum number of connections per listener that wait for an identity provider without holding a permit.
pub const MAX_SUSPENDED_PERMITS: usize = 1024;
/// Maximum wait for a permit. paramiko gives up after 15 seconds without a greeting.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a queued connection checks whether it may evict another one.
pub const QUEUE_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which an unauthenticated connection may be evicted.
///
/// It is less than [`QUEUE_TIMEOUT`], so that idle connections cannot cause a client at their address to be rejected.
pub const EVICTION_AGE: Duration = Duration::from_secs(8);
/// Time after which a connection that has sent no data may be evicted, if the whole listener is at its limit.
pub const SILENT_EVICTION_AGE: Duration = Duration::from_secs(2);
/// Time in the queue after which a connection may evict one of any age from a site with twice as many permits.
pub const EVICTION_DELAY: Duration = Duration::from_millis(500);
/// Time that an evicted connection gets to send a message or finish a response before it is dropped.
pub const EVICTION_GRACE: Duration = Duration::from_millis(500);
/// Maximum number of connections per listener whose PROXY header is being read.
pub const MAX_AWAITED_PROXY_HEADERS: u32 = 512;
/// How long a rejected connection is watched for data or a disconnect, to tell a client from a probe.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// Delay after a failed accept (such as when file descriptors run out), so that the loop does not spin.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Idle time before the kernel sends the first TCP keepalive probe.
///
/// Firewalls drop connections that are idle for a few minutes, such as the FTP control connection during a long
/// upload or download.
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// Interval between keepalive probes.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// Number of unanswered keepalive probes after which the connection is dropped.
pub const MAX_KEEPALIVE_PROBES: u32 = 10;
/// Time allowed for the PROXY header.
pub const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for the TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a connection lingers after a rejection or a failed TLS handshake, so that the client can read the reason.
pub const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of rejected or evicted connections that linger, per listener. Further ones are closed immediately.
///
/// Lingering connections do not count towards the listener's other connection limits.
pub const MAX_LINGERING_CONNECTIONS: usize = 256;
/// Maximum number of bytes read and discarded from a lingering connection.
pub const MAX_LINGER_BYTES: u64 = 1024 * 1024;
/// Maximum length of a version 1 PROXY header, including CRLF, as defined by the specification.
pub const MAX_PROXY_V1_BYTES: usize = 107;
/// Maximum length of a version 2 PROXY header, including its TLVs.
pub const MAX_PROXY_V2_BYTES: usize = 4096;
/// Size of each read while waiting for a PROXY header.
pub const HEADER_READ_BYTES: usize = 256;
/// Maximum number of rejections recorded per second. The rest are only counted, and the next recorded rejection reports
/// their number.
pub const MAX_RECORDS_PER_SECOND: u32 = 20;
/// Number of rejections that may be recorded in excess of a sustained rate of one per second.
///
/// At 20 per second and service, an unauthenticated client could displace the entire 4 GiB journal in about a day.
pub const MAX_RECORD_BURST: u32 = 3_600;
/// Time that a connection gets to close after the drain deadline before it is dropped.
pub const DRAIN_GRACE: Duration = Duration::from_secs(5);
/// Size of one socket read during an upload, and the amount of received data that wakes the reader.
pub const READ_BATCH_BYTES: usize = 256 * 1024;
/// Size from which a read during an upload goes directly to the socket, because batching would only add a copy.
pub const MIN_DIRECT_READ_BYTES: usize = 64 * 1024;
/// Maximum time for which received data of an upload waits for the rest of its batch.
pub const MAX_BATCH_DELAY: Duration = Duration::from_millis(10);

/// Maximum number of header fields in an HTTP request. hyper applies the same limit to HTTP/1.1.
///
/// In HTTP/2, a field can take one byte on the wire and 100 in memory.
pub const MAX_HEADER_FIELDS: usize = 100;
/// Number of concurrent requests that an HTTP connection can always make. Further ones need a slot in a shared pool.
pub const RESERVED_REQUESTS: usize = 4;
/// Number of slots in a pool for authenticated requests, and for unauthenticated ones while the others are unused.
///
/// An unauthenticated request holds about 32 KiB, and a download up to 512 KiB.
pub const MAX_SHARED_REQUESTS: usize = 1024;
/// Additional slots for an unauthenticated HTTP/2 request with a body. Its trailers are decoded on arrival, and
/// [`MAX_HEADER_FIELDS`] cannot be applied to them.
pub const TRAILER_SLOTS: usize = 3;
/// How long a closing HTTP connection waits for the peer to close its side or to send more of a request body.
pub const HTTP_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of bytes received by a closing HTTP connection from which the peer is assumed to be sending a request body.
pub const MIN_DISCARDED_BODY_BYTES: usize = 4096;
/// Longest pause in the body of a rejected request while it is discarded. Equal to nginx's `lingering_timeout`.
pub const DISCARD_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for which the body of a rejected request is discarded. Equal to nginx's `lingering_time`.
pub const MAX_DISCARD_TIME: Duration = Duration::from_secs(30);
/// Idle time after which a drained node closes a connection. It is longer than a client's pause between two files.
pub const DRAINED_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of redirects that an outbound download follows.
pub const MAX_REDIRECTS: usize = 3;
/// Time after which an unused outbound connection is closed.
pub const OUTBOUND_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of unused outbound connections that a client keeps to one server.
pub const MAX_IDLE_OUTBOUND_CONNECTIONS: usize = 64;
/// Time for receiving an ACME validation request, and again for answering it.
pub const ACME_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of an ACME validation request: an HTTP request head or a TLS ClientHello.
pub const MAX_ACME_REQUEST_BYTES: usize = 8 * 1024;
/// Maximum number of connections per node that are checked for an ACME validation request at once. At the limit, the
/// oldest one is treated as an ordinary client.
pub const MAX_ACME_INSPECTIONS: usize = 256;

/// How long a client may take to read what the sockets have buffered of a download, and to close the connection.
pub const ORDERLY_CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long after a peer has closed a connection its reset may follow, because data was still on its way.
pub const RESET_DELAY: Duration = Duration::from_millis(500);

/// Size of one socket read on a tunnel to or from a gateway.
pub const TUNNEL_READ_BYTES: usize = 128 * 1024;

/// Maximum time by which waiting for identity providers extends the time allowed for logging in.
pub const MAX_LOGIN_EXTENSION: Duration = Duration::from_secs(5 * 60);
