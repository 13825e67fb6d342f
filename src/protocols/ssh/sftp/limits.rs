//! Limits of an SFTP channel.

use std::time::Duration;

/// Maximum packet length advertised in limits@openssh.com, in bytes, excluding the length field.
pub const ADVERTISED_PACKET_BYTES: u32 = 256 * 1024;
/// Maximum accepted packet length, in bytes. Exceeds the advertised length to allow for clients that count the header
/// differently.
pub const MAX_PACKET_BYTES: usize = ADVERTISED_PACKET_BYTES as usize + 1024;
/// Packet length from which a pooled buffer is used, in bytes.
pub const LONG_PACKET_BYTES: usize = 20 * 1024;
/// Maximum length of one READ or WRITE, in bytes.
pub const MAX_TRANSFER_BYTES: u32 = 255 * 1024;
/// Maximum WRITE length advertised in limits@openssh.com, in bytes.
pub const ADVERTISED_WRITE_BYTES: u32 = argosy_model::hold::UPLOAD_BLOCK_BYTES;
/// Maximum number of open files and folders per channel.
pub const MAX_HANDLES: usize = 1_000;
/// Maximum number of in-flight requests per channel.
pub const MAX_IN_FLIGHT: usize = 64;
/// Maximum number of replies that wait for the reply to an earlier request.
pub const MAX_REORDERED_REPLIES: usize = 256;
/// Maximum total length of the in-flight READs of a channel, in bytes.
pub const MAX_READ_AHEAD_BYTES: u64 = 2 * 1024 * 1024;
/// Maximum number of entries in a READDIR reply.
pub const ENTRIES_PER_REPLY: usize = 128;
/// Maximum total size of the entries in a READDIR reply, in bytes. Some clients reject packets over 34,000 bytes, the
/// minimum that the draft asks servers to support (section 3).
pub const MAX_READDIR_BYTES: usize = 32 * 1024;
/// Maximum number of extended attribute pairs in a request. The pairs are ignored.
pub const MAX_EXTENDED_ATTRIBUTES: u32 = 64;
/// Maximum number of user IDs, and of group IDs, in a users-groups-by-id@openssh.com request.
pub const MAX_IDS: usize = 1_024;
/// Maximum total size of the hashes in a check-file reply, in bytes.
pub const MAX_HASH_REPLY_BYTES: usize = 192 * 1024;
/// Minimum block size for check-file, in bytes, as the draft specifies.
pub const MIN_HASH_BLOCK_BYTES: u32 = 256;
/// Number of bytes covered by the quick check of md5-hash, as the draft specifies.
pub const QUICK_CHECK_BYTES: u64 = 2_048;
/// Size up to which short replies are combined into one send, in bytes.
pub const REPLY_BATCH_BYTES: usize = 128 * 1024;
/// Bookkeeping overhead counted for each queued packet, in bytes.
pub const QUEUED_OVERHEAD_BYTES: u64 = 128;
/// Time allowed for completing uploads after the client has left. An upload that takes longer is interrupted.
pub const COMPLETION_TIMEOUT: Duration = Duration::from_secs(30);
