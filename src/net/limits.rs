//! Bounds of the accept loop.

use std::time::Duration;

/// Connections that the kernel holds before they are accepted.
pub const BACKLOG: u32 = 1024;
/// The /48 of an IPv6 address may have as many times the connections of one address that have not signed in. Less would
/// keep a site with many networks waiting at its busiest; by default it is 80 of 200, so that no /48 takes every place.
pub const SITE_ADDRESSES: u32 = 4;
/// The wait after a failed accept (no file descriptors left), so that the loop does not spin.
pub const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Silence on a connection after which the kernel asks the client's whether it is still there. Firewalls on the way
/// forget what is silent for a few minutes: the control connection of a long transfer, for one.
pub const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
/// How often it asks again.
pub const KEEPALIVE_EVERY: Duration = Duration::from_secs(60);
/// Questions without an answer, after which the connection has ended.
pub const KEEPALIVES_MAX: u32 = 10;
/// From accept to the end of a PROXY header.
pub const HEADER_DEADLINE: Duration = Duration::from_secs(5);
/// From accept to the end of the TLS handshake, the header included.
pub const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(15);
/// How long a client that got no TLS has to read why.
pub const REFUSED_WAIT: Duration = Duration::from_secs(2);
/// Clients of one listener that have it at one time: they count no more among its connections, signed in or not. Further
/// ones are closed at once.
pub const REFUSED_MAX: usize = 256;
/// Bytes of its own that are thrown away meanwhile.
pub const REFUSED_BYTES_MAX: u64 = 1024 * 1024;
/// Bytes of a PROXY header of version 1, with its line end (the protocol's own maximum).
pub const PROXY_V1_BYTES_MAX: usize = 107;
/// Bytes of a PROXY header of version 2, with its TLVs.
pub const PROXY_V2_BYTES_MAX: usize = 4096;
/// Bytes read at one time while a header is awaited.
pub const HEADER_READ_BYTES: usize = 256;
/// Refused connections that are recorded one by one in each second; the others of that second are counted, and the
/// next that is recorded tells how many they were.
pub const REFUSALS_RECORDED_PER_SECOND: u32 = 20;
/// So many more are recorded than one each second. At 20 a second for each service, the 4 GiB of the journal would hold a
/// day of a stranger's patience and nothing else.
pub const REFUSALS_RECORDED_AHEAD_MAX: u32 = 3_600;
/// What a connection gets to end by itself after the deadline of a drain, before it is dropped.
pub const DRAIN_GRACE: Duration = Duration::from_secs(5);
