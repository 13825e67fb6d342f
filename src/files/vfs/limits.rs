//! Limits and tuning constants of the VFS.
//!
//! The protocols define their own limits on handles and packet sizes.

use std::time::Duration;

pub use argosy_storage::limits::*;

/// Maximum number of open files and folders per session, across all protocols.
pub const MAX_OPEN_FILES_PER_SESSION: usize = 4096;
/// Percentage of the process's file descriptors available to open files. The rest is reserved for connections, the log
/// and the cluster.
pub const OPEN_FILES_PERCENT: u64 = 75;
/// Maximum number of open files and folders per node, regardless of the descriptor limit.
pub const MAX_OPEN_FILES_PER_NODE: usize = 1_000_000;
/// Additional descriptors held by an edit: two uploads with written data, the published file and its copy.
pub const EDIT_DESCRIPTORS: usize = 6;
/// Maximum number of separate ranges in the unpublished changes of an edit. Another write publishes them first.
pub const MAX_EDITED_RANGES: usize = 16_384;
/// Maximum number of attempts to publish an edit while other clients change the file.
pub const MAX_EDIT_ATTEMPTS: u32 = 100;
/// The amount of data that an edit reads or copies as a precaution, although it may turn out not to be needed.
pub const SMALL_EDIT_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum size of one read.
pub const MAX_READ_BYTES: usize = 4 * 1024 * 1024;
/// Bytes hashed or copied by one pool job. The permission is checked again between jobs.
pub const BULK_STEP_BYTES: u64 = 64 * 1024 * 1024;
/// Size of each read while hashing or copying.
pub const BULK_READ_BYTES: usize = 256 * 1024;
/// How long a response waits while a file is read back for the hash in its event.
pub const MAX_HASH_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of files per node whose hash is completed in the background. Each occupies a pool thread.
pub const MAX_BACKGROUND_HASHES: usize = 4;
/// Maximum size of one write.
pub const MAX_WRITE_BYTES: usize = 16 * 1024 * 1024;
/// Maximum number of entries in one batch of a listing, regardless of how many the caller requests.
pub const MAX_BATCH_ENTRIES: usize = 1024;
/// How long a storage stays unhealthy after a failed read, unless an upload succeeds first.
pub const READ_FAULT_TTL: Duration = Duration::from_secs(600);
/// How long a cleanup waits for each storage. A slower cleanup continues in the background.
pub const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Burst size of a rate limit, as a percentage of the bytes allowed per second.
pub const BURST_PERCENT: u64 = 25;
/// Interval at which a throttled call checks whether its rate limit has changed.
pub const RATE_RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum number of rate limit buckets before unused ones are pruned.
pub const MIN_BUCKETS_BEFORE_PRUNE: usize = 64;

/// How long after its last use a sender can hash its upload and set its times.
pub const OWN_UPLOAD_TIME: Duration = Duration::from_secs(300);
/// How long after its arrival the sender of a file can keep a transfer waiting by using it.
pub const MAX_HANDOVER_DELAY: Duration = Duration::from_secs(3600);
/// How long a file whose name may not be final waits while its connection uploads further files.
pub const MAX_BATCH_TIME: Duration = Duration::from_secs(600);
/// How long an upload waits for a transfer to take the sender's earlier file of the same name.
pub const MAX_NAME_WAIT: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 5000 });
/// Maximum number of one account's files in a quarantine.
pub const MAX_QUARANTINED_FILES: usize = 100;
/// How long a login waits for the storage of its start folder.
pub const START_FOLDER_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between scans for staged uploads of nodes that have left the cluster.
pub const STAGING_GC_INTERVAL: Duration = Duration::from_secs(3600);
/// Partial uploads, and unfinished uploads of a node that has left the cluster, are removed after this time.
pub const MAX_STAGED_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// Interval between probes of a healthy storage.
pub const STORAGE_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between probes of a storage that has failed.
pub const STORAGE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// During a long outage of a partner's server, that interval grows to this for each storage, because all can fail at once.
pub const SERVER_RETRY_INTERVAL_PER_STORAGE: Duration = Duration::from_millis(50);
/// Time after which a storage that has not responded to a probe is unreachable.
pub const STORAGE_ACCESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for asking another node about a storage.
pub const STORAGE_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a node answers that it cannot tell. Leaves the rest of [`STORAGE_QUERY_TIMEOUT`] for the network.
pub const STORAGE_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of storages about which this node asks the others at once.
pub const MAX_CONCURRENT_STORAGE_QUERIES: usize = 16;
/// A clock that advances by this much more than the monotonic clock is considered to have jumped forward.
pub const MAX_CLOCK_JUMP: Duration = Duration::from_secs(600);
/// How long age-based cleanup is suspended after a forward clock jump, unless the clock is set back sooner. Gives an
/// operator time to notice.
pub const CLOCK_JUMP_GRACE_PERIOD: Duration = Duration::from_secs(3 * 24 * 3600);
/// How long the services wait at startup for leftover staged uploads to be cleaned up.
pub const STARTUP_CLEANUP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long after its start the listing of a bucket answers the `lstat` calls of its client.
pub const LISTING_TTL: Duration = Duration::from_secs(1);
/// Maximum number of entries that are kept for that.
pub const MAX_REMEMBERED_ENTRIES: usize = 4096;

/// Maximum number of files that keep their tracking IDs when their folder is renamed.
pub const MAX_MOVED_FILES: usize = 10_000;

/// How long that rename waits for the account's budget of events. The remaining files lose their IDs.
pub const MAX_MOVED_FILES_WAIT: Duration = Duration::from_secs(5);
