//! Limits and timeouts of listeners.

use std::time::Duration;

/// Maximum number of connections that the kernel queues before they are accepted.
pub const BACKLOG: u32 = 1024;
/// Limit on unauthenticated connections from one IPv6 /48, as a multiple of the per-address limit.
///
/// A lower value would delay a site with many networks at peak times. With the default settings a /48 gets 80 of the
/// 200 permits, so it cannot exhaust them.
pub const SITE_LIMIT_FACTOR: u32 = 4;
/// Delay after a failed accept (such as when file descriptors run out), so that the loop does not spin.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Idle time before the kernel sends the first TCP keepalive probe.
///
/// Firewalls drop connections that are idle for a few minutes, such as the FTP control connection during a long
/// transfer.
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// Interval between keepalive probes.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// Number of unanswered keepalive probes after which the connection is dropped.
pub const MAX_KEEPALIVE_PROBES: u32 = 10;
/// Time allowed from accept to the end of the PROXY header.
pub const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed from accept to the end of the TLS handshake, including the PROXY header.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a connection lingers after a failed TLS handshake, so that the client can read the alert.
pub const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of lingering connections per listener. Further ones are closed immediately.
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
