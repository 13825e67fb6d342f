//! Size and time limits of the journal.

use std::time::Duration;

/// Size in bytes at which a journal file is rotated.
pub const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;
/// Age at which a journal file is rotated. Every start of the node also begins a new file.
pub const MAX_FILE_AGE: Duration = Duration::from_secs(24 * 3600);
/// Size in bytes from which a closed file is compressed. Smaller ones add up to little, because there are few.
pub const MIN_COMPRESSED_BYTES: u64 = 256 * 1024;
/// Number of journals that a node stores, including those of former members.
pub const MAX_JOURNALS: usize = 10_000;
/// Memory for events that wait to be written, enough for 15,000 to 30,000. Further events are dropped.
pub const MAX_QUEUE_BYTES: usize = 16 * 1024 * 1024;
/// The part of the queue that failed file operations may fill. Any account can cause them at will.
pub const MAX_QUEUE_BYTES_FOR_FAILURES: usize = MAX_QUEUE_BYTES / 2;
/// The part of the queue that other file operations may fill if their events exceed [`LARGE_EVENT_BYTES`].
pub const MAX_QUEUE_BYTES_FOR_LARGE_EVENTS: usize = MAX_QUEUE_BYTES / 4 * 3;
/// Size of a file event that only unusually long paths reach.
pub const LARGE_EVENT_BYTES: usize = 8 * 1024;
/// Length in bytes that no line reaches, because its event would not fit in the queue.
pub const MAX_LINE_BYTES: usize = MAX_QUEUE_BYTES + 1024;
/// Distance between two records up to which reading those in between is cheaper than a binary search.
pub const MAX_SKIPPED_RECORDS: u64 = 64;
/// Number of events in one write.
pub const MAX_BATCH_EVENTS: usize = 1024;
/// Number of records that may be written but not synced. This many sequence numbers are skipped after an unclean stop.
pub const MAX_UNSYNCED: u64 = 100_000;
/// Time after a write during which further events are collected, unless a caller waits for them.
pub const WRITE_LINGER: Duration = Duration::from_millis(2);
/// Time between syncs while events are being written. The first write after a pause is synced at once.
pub const SYNC_INTERVAL: Duration = Duration::from_millis(50);
/// Time between attempts to write while the disk is full or failing.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time that an operation waits for its event to be stored.
pub const MAX_WAIT: Duration = Duration::from_secs(5);
/// Time that a stopping node waits for its events to be synced.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// Length in bytes at which a text field, such as a reason or an account name sent by a client, is truncated.
pub const MAX_TEXT_BYTES: usize = 1024;
/// Number of distinct constants, such as names of protocols, that decoding keeps. A release has fewer than 200.
pub const MAX_CONSTANTS: usize = 4096;
/// Time for which `argosy status` shows a warning about the audit log.
pub const WARNING_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Size of the failed file operations of one account that are written in quick succession. Further ones are summarized.
pub const FAILURE_BURST_BYTES: f64 = 256.0 * 1024.0;
/// Rate at which that allowance returns.
pub const FAILURE_BYTES_PER_SECOND: f64 = 128.0;
/// Encoded length in bytes at which the paths of a failed file operation are cut off.
pub const MAX_FAILED_PATH_BYTES: usize = 512;
/// An event counts towards its account's budget once for each started multiple of this size, so that very long paths
/// use it up sooner.
pub const ORDINARY_EVENT_BYTES: usize = 2048;
/// The budget of all accounts of a tenant, and that of all its transfers, in budgets of one account.
pub const TENANT_BUDGETS: f64 = 3.0;
/// The budget of all event handlers of a tenant, in budgets of one account.
pub const HANDLER_BUDGETS: f64 = 0.25;
/// The same for the visitors of its links. It is smaller, because the ends of their sessions count for the accounts.
pub const VISITOR_BUDGETS: f64 = 2.0;
/// The budget for the requests of a party, in budgets of one account. The reserve is as large again.
pub const REQUEST_BUDGETS: f64 = 0.25;
/// Time that an operation waits for its account's budget before it fails.
pub const MAX_THROTTLE_WAIT: Duration = Duration::from_secs(20);
/// Minimum time between two `account-throttled` events of one account.
pub const THROTTLE_EVENT_INTERVAL: Duration = Duration::from_secs(3600);
/// The part of the queue above which new operations wait for the writer, so that their events are not dropped.
pub const MAX_QUEUE_BYTES_WITHOUT_WAIT: usize = MAX_QUEUE_BYTES / 8;
