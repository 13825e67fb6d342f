//! Limits of the index and of searches.

use std::time::Duration;

/// Maximum number of records of one journal that one transaction adds or removes.
pub const INDEX_BATCH_RECORDS: usize = 5_000;
/// Maximum size of the records of one journal that one transaction adds, in bytes.
pub const MAX_READ_BYTES: usize = 4 * 1024 * 1024;
/// Time without new records after which they are indexed, unless a search waits for them.
pub const INDEX_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time for which indexing is postponed.
pub const MAX_POSTPONEMENT: Duration = Duration::from_secs(10);
/// Number of waiting records that ends a postponement. The index should add them within [`CATCH_UP_TIMEOUT`].
pub const MAX_POSTPONED_RECORDS: u64 = 10_000;
/// Interval at which an idle index looks for expired records.
pub const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// Number of database pages that one step of compaction merges or releases.
pub const COMPACTION_PAGES: u32 = 1_000;

/// Maximum concurrent searches on one node.
pub const MAX_SEARCHES: usize = 4;
/// Maximum number of those for one party.
pub const MAX_SEARCHES_PER_PARTY: usize = 1;
/// Time that a search waits for the index to catch up with the journals.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time that a search waits for one of the others to finish.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a search returns what it has found, with a cursor to continue from.
pub const PAGE_TIME: Duration = Duration::from_secs(2);
/// Time after which a search that has not reached a position to continue from is interrupted.
pub const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Size at which a page is full, in bytes.
pub const MAX_PAGE_BYTES: usize = 4 * 1024 * 1024;
/// Number of candidates that a search reads from the journals at once.
pub const CANDIDATE_BATCH: usize = 256;

/// Maximum concurrent followers on one node.
pub const MAX_FOLLOWERS: usize = 32;
/// Maximum number of those for one party.
pub const MAX_FOLLOWERS_PER_PARTY: usize = 4;
/// Maximum number of records of one journal that a follower reads at once.
pub const FOLLOW_BATCH_RECORDS: usize = 500;
/// Maximum size of those records, in bytes.
pub const FOLLOW_BATCH_BYTES: usize = 256 * 1024;
/// Time for which new records accumulate before a follower reads them.
pub const FOLLOW_INTERVAL: Duration = Duration::from_millis(50);
/// Number of changed or absent records that one page names.
pub const MAX_DAMAGED: usize = 100;

/// Time for which a file operation waits to learn a tracking ID.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of prepared statements that the writer keeps.
pub const CACHED_STATEMENTS: usize = 64;
