//! Limits and timeouts of requests to an object store.

use std::time::Duration;

const MIB: u64 = 1024 * 1024;

/// Number of uploads to one name that can end at the same moment, and all be archived.
pub const MAX_RACES: usize = 32;

/// Maximum length of a key in S3 and GCS. Azure allows as many characters.
pub const MAX_KEY_BYTES: usize = 1024;
/// Maximum length of one name, as on POSIX file systems.
pub const MAX_NAME_BYTES: usize = 255;
/// Keys in one page of a listing.
pub const PAGE_KEYS: usize = if cfg!(test) { 3 } else { 1000 };

/// Maximum size of a response, which is held in memory. Larger objects must be read in ranges.
pub const MAX_RESPONSE_BYTES: usize = 256 * MIB as usize;
/// Time allowed for the head of a response, and between two pieces of its body.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// A request with a body gets one more second for each this many bytes.
pub const MIN_SEND_BYTES_PER_SECOND: usize = 64 * 1024;
/// Time allowed for a copy, or for assembling an object from its parts.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// While a request waits, an endpoint that has been silent for this long gets a health check.
pub const PING_AFTER: Duration = Duration::from_secs(2);
/// An endpoint that has been silent for this long is given up, if there is another one.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// A request that fails temporarily is repeated for this long.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a probe, which must report the cause of a failure before it times out, and for cleaning up after one.
pub const BRIEF_RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// Time allowed for the response to the last retry.
pub const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before the first retry. It doubles each time.
pub const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum delay between retries.
pub const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Larger objects are copied in parts of at least this size. Azure copies no more in one request.
pub const COPY_PART_BYTES: u64 = if cfg!(test) { 5 * MIB } else { 256 * MIB };
/// Maximum size of a copy in one request, according to the S3 API. Garage has no limit.
pub const MAX_COPY_BYTES: u64 = 5 * 1024 * MIB;
/// Maximum number of parts of an object in S3.
pub const MAX_PARTS: u64 = 10_000;
/// Parts of one object that are copied at the same time.
pub const CONCURRENT_PART_COPIES: usize = 4;
/// Objects of a folder that are copied or deleted at the same time.
pub const CONCURRENT_RENAMES: usize = 16;
/// Maximum number of objects in a folder that is renamed. Their keys are held in memory.
pub const MAX_RENAMED_OBJECTS: usize = 100_000;

/// How long an upload keeps the claim with which it has found its key free. Another change of that key may wait this long.
pub const EARLY_CLAIM_TIME: Duration = Duration::from_secs(2);

/// An object that is written again after this long has another time.
pub const TIME_RESOLUTION: Duration = Duration::from_secs(1);

/// Size of the first range of a download. Each further range is as large as all earlier ones together.
pub const MIN_READ_BYTES: u64 = MIB / 4;
/// Maximum size of a range of a download.
pub const MAX_READ_BYTES: u64 = 4 * MIB;
/// How far a download reads ahead of its client.
pub const MAX_READ_AHEAD_BYTES: u64 = 16 * MIB;
/// How much a download keeps behind the latest read, for reads that arrive out of order.
pub const READ_BEHIND_BYTES: u64 = 4 * MIB;
