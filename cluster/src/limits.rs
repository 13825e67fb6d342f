//! Limits, timeouts and intervals of this crate, with their units and rationale.

use std::time::Duration;

/// Default heartbeat interval. The leader lease is ten times as long. The chaos harness simulates the same value.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Longest supported round trip between two members. The leader lease must cover two round trips and a heartbeat
/// interval, with time to spare.
pub const MAX_ROUND_TRIP: Duration = Duration::from_millis(300);
/// Number of probes whose median is the measured round trip to a member.
pub const ROUND_TRIP_SAMPLES: usize = 3;
/// Maximum size of an encoded command, in bytes. Enough for an `apply` of a few thousand objects, but not for file
/// contents.
pub const MAX_COMMAND_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of request IDs that the state retains for deduplication.
pub const MAX_REQUEST_IDS: u64 = 1_000_000;
/// How many of them may belong to transient commands. At 3,500 commands a second, these cover 14 seconds of retries.
pub const MAX_TRANSIENT_REQUEST_IDS: usize = 50_000;
/// Maximum time that a proposal is retried internally before its outcome is reported as unknown.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of applied entries that are stored, published and acknowledged as one batch.
pub const MAX_APPLY_BATCH: usize = 256;
/// Maximum number of join tokens in the state. The token that expires first is evicted.
pub const MAX_JOIN_TOKENS: usize = 1_000;
/// Timeout for sending a snapshot to one member.
pub const SNAPSHOT_SEND_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for bootstrapping a new cluster on its first start.
pub const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time that a membership change waits for a new leader to commit its first entry.
pub const FIRST_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one leadership confirmation (ReadIndex) in the Raft core.
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of log entries in one message to a follower. A new leader finds the end of a follower's log by a
/// binary search with messages of this size, each of which takes a round trip.
pub const MAX_APPEND_ENTRIES: u64 = 2_048;
/// Maximum number of AppendEntries messages in flight to one member. The member writes one to disk while the next is in
/// transit; entries that arrive in the meantime are batched.
pub const MAX_APPENDS_IN_FLIGHT: usize = 2;
/// Size at which a snapshot block is closed, in bytes.
pub const SNAPSHOT_BLOCK_BYTES: usize = 64 * 1024;
/// Maximum size of a snapshot block, in bytes. Covers one row from the largest command plus the preceding rows of the
/// block.
pub const MAX_SNAPSHOT_BLOCK_BYTES: usize = 4 * MAX_COMMAND_BYTES;
/// Number of log entries to wait before retrying a failed snapshot. Raft never requests the retry earlier than at its
/// regular snapshot interval.
pub const SNAPSHOT_RETRY_ENTRIES: u64 = 500;
/// A snapshot is deferred until the log has grown by one entry per this many state rows. This keeps the amortized cost
/// of a change independent of the size of the state.
pub const SNAPSHOT_ROWS_PER_ENTRY: u64 = 8;
/// Number of log entries after which a snapshot is no longer deferred, because a killed node must replay them on
/// startup. This limit and the next are checked only when Raft requests a snapshot, so they can be exceeded by the
/// entries between two requests.
pub const MAX_ENTRIES_SINCE_SNAPSHOT: u64 = 25_000;
/// Bytes of log entries after which a snapshot is no longer deferred, because they use disk space on every node.
pub const MAX_LOG_BYTES_SINCE_SNAPSHOT: u64 = 32 * 1024 * 1024;
/// Number of snapshots to retain.
pub const RETAINED_SNAPSHOTS: usize = 2;
/// Number of corrupt snapshots to retain for diagnosis.
pub const RETAINED_CORRUPT_SNAPSHOTS: usize = 2;
/// Number of unusable copies of the applied state to retain.
pub const RETAINED_BAD_APPLIED_STATES: usize = 2;
/// Minimum number of rows at which a restored state is packed into full tree nodes. For smaller states, packing saves
/// less than 1 MiB and takes longer than the rest of the restore.
pub const MIN_ROWS_TO_PACK: usize = 10_000;
/// Number of rows written to sled in one batch.
pub const APPLIED_BATCH_ROWS: usize = 1_000;
/// Number of rows at which a pack in sled is full.
pub const PACK_ROWS: usize = 64;
/// Size at which a pack in sled is full, in bytes. sled stores up to 16 records per page and moves pages larger than
/// 128 KiB into separate files.
pub const PACK_BYTES: usize = 4 * 1024;
/// One extra sled lookup is made per this many bytes of a record, to trigger cache eviction. sled has 256 in-memory
/// page lists and trims a list only after 64 lookups in it, so up to 16 MiB can be awaiting eviction.
pub const PACK_BYTES_PER_LOOKUP: usize = 1024;

/// Bytes of rows after which a writer waits for sled. Even with the pages that sled rewrites, they must fill fewer than
/// seven of its 512 KiB segments.
pub const MAX_UNFLUSHED_BYTES: usize = 256 * 1024;
/// Size at which a Raft log file is closed and a new one is started, in bytes. The entries of the newest file are kept
/// in memory.
pub const LOG_CHUNK_BYTES: usize = 8 * 1024 * 1024;
/// Bytes preallocated for each log file: its nominal size plus the entry that crosses it.
pub const LOG_PREALLOCATE_BYTES: u64 = (LOG_CHUNK_BYTES + MAX_COMMAND_BYTES + 1024 * 1024) as u64;
/// Disk space reserved for the next log file, in bytes.
pub const LOG_RESERVE_BYTES: u64 = LOG_PREALLOCATE_BYTES + 3 * 1024 * 1024;
/// Number of appended bytes between checks that the current log file is preallocated.
pub const LOG_PREALLOCATE_INTERVAL_BYTES: usize = 64 * 1024;
/// Free space below which the data directory is considered nearly full, in bytes.
pub const SPACE_LOW_BYTES: u64 = 64 * 1024 * 1024;
/// Free space at which the low-space condition is cleared, in bytes.
pub const SPACE_RECOVERED_BYTES: u64 = 96 * 1024 * 1024;
/// Bytes of log entries cached in memory.
pub const LOG_CACHE_BYTES: usize = 8 * 1024 * 1024;
/// Number of log entries cached in memory.
pub const LOG_CACHE_ENTRIES: usize = 20_000;
/// Time that a log fsync waits for more writes to batch. A longer wait slows down a single writer; no wait reduces
/// throughput under load.
pub const LOG_SYNC_WAIT: Duration = Duration::from_micros(20);
/// Time that a commit index update waits to be written together with log entries. A node that is killed during the wait
/// and restarts without its peers resumes from the older commit index.
pub const LOG_COMMIT_WAIT: Duration = Duration::from_millis(20);
/// Maximum bytes of log entries in one message to a follower. A larger entry is sent on its own. A message must
/// cross a slow link within [`APPEND_TIMEOUT`].
pub const MAX_APPEND_BYTES: usize = 512 * 1024;
/// Maximum number of rows returned by one read.
pub const MAX_READ_ROWS: usize = 1_000;
/// Maximum bytes of keys and values returned by one read. A larger row is returned on its own.
pub const MAX_READ_BYTES: usize = 8 * 1024 * 1024;
/// The state hash is recorded for comparison at every log index that is a multiple of this. All releases must use the
/// same value.
pub const CHECKPOINT_INTERVAL: u64 = 32;
/// Number of checkpoints that a node retains. A member that lags further behind is compared later.
pub const RETAINED_CHECKPOINTS: usize = 256;
/// Maximum time that a node waits to catch up with a peer that has requested its state for a repair.
pub const REPAIR_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of state repairs since startup. A node that needs more stops permanently.
pub const MAX_REPAIRS: u32 = 10;
/// Maximum number of log entries that a node buffers while it waits for the replacement state during a repair.
pub const MAX_REPAIR_BUFFER_ENTRIES: usize = 100_000;
/// Maximum bytes of log entries buffered during a repair.
pub const MAX_REPAIR_BUFFER_BYTES: usize = 128 * 1024 * 1024;
/// Number of states that diverged from the majority to retain.
pub const RETAINED_DIVERGED_STATES: usize = 2;
/// Time that applied changes are buffered in memory, so that a frequently changed row is written only once.
pub const APPLIED_WRITE_INTERVAL: Duration = Duration::from_secs(2);
/// Number of buffered bytes that triggers an immediate write.
pub const APPLIED_WRITE_BYTES: usize = 8 * 1024 * 1024;
/// Disk space that must be available before applied state is written, in bytes.
pub const APPLIED_HEADROOM_BYTES: u64 = 2 * APPLIED_WRITE_BYTES as u64;
/// Interval between checks for that space while the disk is full.
pub const APPLIED_HEADROOM_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Number of buffered bytes at which applying entries blocks.
pub const MAX_APPLIED_PENDING_BYTES: usize = 128 * 1024 * 1024;
/// Timeout for locking the applied state on startup.
pub const APPLIED_LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// Size of the sled cache, in bytes. It is small because frequently read rows are already in memory.
pub const APPLIED_CACHE_BYTES: u64 = 4 * 1024 * 1024;
/// Timeout for sending entries to a member, used when Raft asks for a shorter one. Raft's own timeout is meant for
/// heartbeats, which have a separate task. A busy disk must not cause the same entries to be resent repeatedly; a dead
/// peer is detected through its connection.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(10);
/// A message of at most this many bytes is treated as a heartbeat or vote and keeps Raft's own timeout.
pub const MAX_HEARTBEAT_BYTES: usize = 256;
