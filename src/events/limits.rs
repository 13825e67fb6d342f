//! Size and time limits of the journal.

use std::time::Duration;

/// Size in bytes at which a journal file is rotated.
pub const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;
/// Age at which a journal file is rotated. A restart of the node resets the age.
pub const MAX_FILE_AGE: Duration = Duration::from_secs(24 * 3600);
/// Number of journal files to retain. The oldest are deleted first.
pub const MAX_FILES: usize = 64;
/// Interval at which written events are synced to stable storage.
pub const SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// Length in bytes at which a text field, such as a reason or an account name sent by a client, is truncated.
pub const MAX_TEXT_BYTES: usize = 1024;
