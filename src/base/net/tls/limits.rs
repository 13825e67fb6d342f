//! Limits of TLS session resumption.

/// How long a session can be resumed, in seconds. Long enough for an FTP session to open data connections throughout a
/// working day.
pub const TICKET_LIFETIME_SECONDS: u32 = 12 * 3600;
/// Rotation interval of the ticket key, in seconds. Tickets encrypted with the previous key are still accepted.
pub const TICKET_KEY_ROTATION_SECONDS: u64 = 24 * 3600;
/// How far the clock of the node that issued a ticket may be ahead, in seconds.
pub const MAX_CLOCK_SKEW_SECONDS: u64 = 300;
/// Maximum number of sessions cached per service and node, for clients that do not support tickets.
pub const MAX_CACHED_SESSIONS: usize = 2_000;
/// Maximum size of a cached session, including the client's certificates.
pub const MAX_CACHED_SESSION_BYTES: usize = 32 * 1024;
