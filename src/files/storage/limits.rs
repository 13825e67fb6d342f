//! Limits and tuning constants that all backends share, and those of the POSIX backend.

use std::time::Duration;

/// Additional descriptors held by an upload: its staging folder and either its record, if it is resumable, or the
/// file that it rewrites.
pub const UPLOAD_DESCRIPTORS: usize = 2;
/// Maximum number of threads per storage. A storage that hangs cannot block more than these.
pub const MAX_POOL_THREADS: usize = 16;
/// Maximum number of pool threads for conditional commits and xattr updates. These jobs wait for each other and for
/// file locks, so the cap lets other work continue if the locks hang.
pub const MAX_LOCKING_THREADS: usize = MAX_POOL_THREADS / 2;
/// Maximum number of pool threads for server-side hashing and copying. Each step occupies a thread for a long
/// time, and one client can request hundreds at once, so the cap lets other work
/// continue.
pub const MAX_BULK_THREADS: usize = MAX_POOL_THREADS / 4;
/// Maximum number of queued or running jobs per storage. Further callers wait for up to [`POOL_QUEUE_TIMEOUT`].
pub const MAX_POOL_JOBS: usize = 4096;
/// How long a call waits for a slot in its storage's queue.
pub const POOL_QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
/// A storage is considered hung if jobs are running and none has finished for this long. Allows for the fsync of a
/// large file.
pub const HANG_THRESHOLD: Duration = Duration::from_secs(120);
/// How long an idle pool thread lives.
pub const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a read that is attempted from the page cache on the caller's thread.
pub const MAX_INLINE_READ_BYTES: usize = 256 * 1024;
/// Sizes of pooled buffers in bytes. Each is a power of two plus some space for headers, so at most half of a buffer is
/// unused. Larger buffers are allocated on demand.
pub const BUFFER_SIZES: [usize; 4] = [34 * 1024, 66 * 1024, 130 * 1024, 258 * 1024];
/// Maximum total size of idle buffers per size class.
pub const MAX_POOLED_BYTES: usize = 8 * 1024 * 1024;
/// Space reserved for a protocol header in front of the data in a buffer.
pub const MAX_HEADER_BYTES: usize = 64;
/// Maximum size of a file's property xattr. Many file systems allow less (ext4 about 4,000 bytes).
pub const MAX_XATTR_BYTES: usize = 16 * 1024;
/// Maximum number of symbolic links followed in one path. Matches the Linux limit.
pub const MAX_SYMLINKS: usize = 40;
/// Maximum number of staged files scanned per account and storage. Any beyond this are invisible to the account.
pub const MAX_STAGED_FILES: usize = 10_000;
/// Maximum number of unfinished resumable uploads per account and storage.
pub const MAX_RESUMABLE_UPLOADS: usize = 1_000;
/// Maximum time for which a resumable upload is retained after its last change.
///
/// This also applies to an upload whose record is unreadable or was written by a newer release. No release may
/// therefore promise a longer time until every node uses the longer limit.
pub const MAX_RESUMABLE_TTL: Duration = Duration::from_secs(24 * 3600);
/// Maximum size of a resumable upload's record.
pub const MAX_RECORD_BYTES: usize = 32 * 1024;
/// Milliseconds without a write after which an upload is shown to its account as a partial upload, even if its session
/// has not ended (its node may be down).
pub const UPLOAD_IDLE_MILLIS: i64 = 10_000;
/// Maximum number of out-of-order ranges tracked per upload. If there are more, an interrupted upload retains less
/// data.
pub const MAX_WRITTEN_RANGES: usize = 1024;
/// How far ahead of its contiguous prefix a rewrite may write and stay staged. Allows for clients that send pipelined
/// writes out of order.
pub const MAX_REWRITE_GAP_BYTES: u64 = 64 * 1024 * 1024;
/// Maximum size of the holes in a file, where they must be stored as zeros.
pub const MAX_HOLE_BYTES: u64 = 1 << 30;
/// Size of the steps in which holes are filled and unchanged content is copied.
pub const FILL_BYTES: u64 = 240 * 1024;
/// Bytes that an upload writes between checks of the free space.
pub const SPACE_CHECK_INTERVAL_BYTES: u64 = 16 * 1024 * 1024;
/// The archive gives way once a file system has less than this above its reserve.
pub(crate) const MAX_SPACE_MARGIN_BYTES: u64 = 64 << 20;
/// Maximum number of attempts at an operation on a staged file or folder that races with another node.
pub const MAX_ATTEMPTS: usize = 4;
/// Maximum number of attempts to acquire the cross-node lock for conditionally replacing a file.
pub const MAX_LOCK_ATTEMPTS: u32 = 100;
/// Delay between lock attempts. After half a second in total, the upload fails as busy.
pub const LOCK_RETRY_DELAY: Duration = Duration::from_millis(5);
/// Maximum size of a partial upload that is copied as part of the open. Larger ones are copied beforehand in bulk jobs.
pub const MAX_INLINE_COPY_BYTES: u64 = 1024 * 1024;
/// How long a bulk job copies before it syncs its progress to stable storage and yields to other jobs.
pub const COPY_TIME_SLICE: Duration = Duration::from_secs(1);
/// Interval for polling the progress of another session's copy of the same partial upload.
pub const COPY_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Size of one step when copying a partial upload. The session and the free space are checked between steps.
pub const COPY_STEP_BYTES: usize = 8 * 1024 * 1024;
/// Maximum size of a copy between two open files that one pool job performs.
pub const MAX_COPY_BYTES: u64 = 64 * 1024 * 1024;
/// Size of the buffer used when the kernel cannot perform a copy.
pub const COPY_BUFFER_BYTES: usize = 1024 * 1024;
/// Maximum number of threads that probe one storage. A storage that hangs cannot block more than these.
pub const MAX_PROBE_THREADS: usize = 4;
/// Age in milliseconds at which a cleanup removes the marker of an interrupted probe.
pub const ABANDONED_MARKER_MILLIS: i64 = 3_600_000;
/// Maximum number of markers that are read from a storage.
pub const MAX_MARKERS: usize = 256;
/// Age at which an incompletely written resumable upload record is considered abandoned by a killed process.
pub const UNFINISHED_RECORD_TTL: Duration = Duration::from_secs(3600);
/// Maximum number of entries examined by one cleanup of a storage. The next cleanup continues the work.
pub const MAX_CLEANUP_ENTRIES: usize = 1_000_000;
/// Maximum number of queued writes per file.
pub const MAX_QUEUED_WRITES: usize = 4096;
/// Maximum number of writes that one pool job performs for a file before it requeues behind other files.
pub const MAX_WRITES_PER_BATCH: usize = 64;
/// Bytes written to a strict storage after which writeback is started.
pub const STRICT_WRITEBACK_BYTES: u64 = 8 * 1024 * 1024;
/// The writeback threshold for a relaxed storage, where uploads do not wait for the disk. It is higher so that small
/// files that are soon downloaded and deleted need never reach the disk.
pub const RELAXED_WRITEBACK_BYTES: u64 = 32 * 1024 * 1024;

/// Maximum number of unfinished uploads that an account with a quota keeps on one storage.
pub const MAX_TRIMMED_UPLOADS: usize = MAX_RESUMABLE_UPLOADS;
/// How long an operation on a new storage waits for its first probe, which finds out whether the nodes share it.
pub const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How much of the end of a partial upload is compared with the data of the client that resumes it.
pub const RESUME_OVERLAP_BYTES: u64 = 64 * 1024;
