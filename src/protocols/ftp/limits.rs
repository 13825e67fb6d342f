//! Size limits and timeouts of FTP sessions.

use std::time::Duration;

/// Maximum length of a command line, including its terminator. A 4096-byte path with every byte escaped by doubling
/// would not fit, but no client sends one.
pub const MAX_LINE_BYTES: usize = 8 * 1024;
/// Maximum number of bytes discarded while searching for the end of an overlong line. Beyond this the connection is
/// closed.
pub const MAX_LINE_DISCARD_BYTES: usize = 8 * 1024 * 1024;
/// Buffer size for one read from the control connection.
pub const CONTROL_READ_BYTES: usize = 1024;
/// Maximum number of extra reads that collect the input after a TCP urgent byte before other work gets to run.
pub const MAX_URGENT_READS: usize = 16;
/// Maximum number of command lines queued behind a running command. Reading pauses while the queue is full.
pub const MAX_QUEUED_LINES: usize = 32;
/// Number of bad lines (overlong, containing NUL, or an unknown command) tolerated before the connection is closed.
pub const MAX_BAD_LINES: u32 = 100;
/// Timeout for writing a reply to the client.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the control connection's TLS handshake, measured from AUTH or, with implicit TLS, from the start of the
/// connection.
pub const CONTROL_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for accepting (passive mode) or opening (active mode) a data connection.
pub const DATA_CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of concurrent handshakes on a passive port when only TLS can identify the client's connection.
pub const MAX_DATA_CANDIDATES: usize = 8;
/// Time to wait for another connection after all candidates have been rejected.
pub const DATA_CANDIDATE_WAIT: Duration = Duration::from_secs(2);
/// Maximum number of data connections per FTP session whose TLS sessions stay resumable when resumption is required.
/// The least recently used is evicted.
pub const MAX_DATA_SESSION_TAGS: usize = 16;
/// Timeout for a data connection's TLS handshake, measured from when a transfer needs the connection.
pub const DATA_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time to wait for the client to close the data connection after the last byte of a download.
pub const DATA_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of TLS data connections per session that are waiting for the client to close them. At the limit, the
/// next download does not complete until one of them closes.
pub const MAX_LINGERING_CONNECTIONS: usize = 16;
/// Chunk size for file reads, upload writes and data connection reads.
pub const TRANSFER_CHUNK_BYTES: usize = 256 * 1024;
/// Maximum number of bytes for one sendfile(2). The account's rights are checked before each.
pub const SENDFILE_BYTES: usize = 4 * 1024 * 1024;
/// Number of bytes at the end of a file for which it is not used. It exceeds the default buffers of both sockets together.
pub const MIN_COPIED_TAIL_BYTES: u64 = 16 * 1024 * 1024;
/// Size of the ordinary write that waits for room in the socket between two such calls.
pub const SENDFILE_WAIT_BYTES: usize = 4096;
/// Initial size of a TLS data connection's read buffer.
pub const INITIAL_READ_BUFFER_BYTES: usize = 16 * 1024;
/// Number of concurrent file reads once a read has had to wait for the storage.
pub const READ_AHEAD_CHUNKS: usize = 6;
/// Maximum number of uploaded bytes waiting to be written.
pub const MAX_WRITE_BEHIND_BYTES: usize = 4 * 1024 * 1024;
/// Number of buffered upload bytes that justifies writing a partial chunk when no more input is ready.
pub const EARLY_WRITE_BYTES: usize = 64 * 1024;
/// Maximum time that upload bytes stay buffered while waiting for more input.
pub const EARLY_WRITE_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of unsent bytes that the TLS layer may buffer.
pub const MAX_TLS_BUFFER_BYTES: usize = 512 * 1024;
/// Number of folder entries read per batch.
pub const ENTRIES_PER_BATCH: usize = 256;
/// Maximum number of entries that LIST, NLST and STAT sort. A longer listing is sent in the storage's order.
pub const MAX_SORTED_ENTRIES: usize = 10_000;
/// Maximum size of a listing in a STAT reply. A longer listing is truncated, and the reply says so.
pub const MAX_STAT_LISTING_BYTES: usize = 64 * 1024;
/// Interval between progress checks of a transfer.
pub const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of data connections from load balancers whose PROXY header is being read concurrently.
pub const MAX_PENDING_PROXY_HEADERS: usize = 64;
/// Idle time after which a passive port with no waiting session is closed.
pub const PORT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Listen backlog of a passive port.
pub const DATA_BACKLOG: u32 = 64;
/// Timeout for each read of pending control connection input before an upload is published.
pub const PENDING_INPUT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for resolving a host name configured as the passive address.
pub const DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Prefix length within which two IPv4 addresses count as the same network.
pub const NETWORK_PREFIX_LEN_V4: u8 = 24;
/// Prefix length within which two IPv6 addresses count as the same network.
pub const NETWORK_PREFIX_LEN_V6: u8 = 64;
/// Maximum number of attempts to find an unused file name for STOU.
pub const MAX_UNIQUE_NAME_ATTEMPTS: usize = 8;
/// Timeout for shutting down the control connection after its final reply.
pub const CONTROL_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time that a command waits for the file of an aborted transfer to be closed.
pub const FILE_RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which a command checks whether that file has been closed.
pub const FILE_RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(2);
