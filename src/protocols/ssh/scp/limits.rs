//! Limits of the SCP and hash commands.

/// Maximum length of a command line, in bytes.
pub const MAX_COMMAND_BYTES: usize = 32 * 1024;
/// Maximum number of arguments in a command line, including the program name.
pub const MAX_ARGS: usize = 1_000;
/// Maximum length of a record or an error message from the client, in bytes, including the newline.
pub const MAX_LINE_BYTES: usize = 4 * 1024;
/// Maximum length of an error message sent to the client, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 1_024;
/// Latest timestamp that a client may set, in seconds since the Unix epoch (the end of the year 9999).
pub const MAX_TIMESTAMP_SECS: u64 = 253_402_300_799;
/// Maximum folder nesting depth of a transfer.
pub const MAX_DEPTH: usize = 128;
/// Number of folder entries read at a time. A recursive download buffers one batch per nesting level.
pub const ENTRIES_PER_BATCH: usize = 64;
/// Size of one file read, in bytes.
pub const READ_BYTES: usize = 256 * 1024;
/// Size of one file read while the node is overloaded, in bytes.
pub const OVERLOADED_READ_BYTES: usize = 32 * 1024;
/// Maximum number of in-flight storage writes per upload.
pub const MAX_PENDING_WRITES: usize = 4;
/// Maximum number of bytes that are discarded (upload) or padded with zeros (download) to continue after a failed file.
/// If more remain, the transfer is aborted.
pub const MAX_SKIPPED_BYTES: u64 = 64 * 1024 * 1024;
/// Maximum number of paths that the glob patterns of one command may match.
pub const MAX_GLOB_MATCHES: usize = 10_000;
/// Maximum total length of the matched paths, in bytes. They stay in memory until the last one is sent, and the client
/// may stop reading.
pub const MAX_GLOB_MATCH_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of folder entries and paths examined to expand the glob patterns of one command.
pub const MAX_GLOB_SCANNED: usize = 200_000;
/// Maximum size of the standard input of a hash command, in bytes.
pub const MAX_STDIN_BYTES: u64 = 16 * 1024 * 1024;
