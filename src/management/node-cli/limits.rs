//! Limits and timeouts of the local commands.

use std::time::Duration;

use argosy_model::units::TimeSpan;

/// Interval at which nodes look for requests and tokens in the bootstrap directory.
pub const BOOTSTRAP_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a new node waits for a join token in the bootstrap directory.
pub const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(120);
/// Lifetime of a join token in the bootstrap directory.
pub const BOOTSTRAP_TOKEN_TTL: TimeSpan = TimeSpan::mins(5);
/// Maximum number of key files that an import reads for one account.
pub const MAX_IMPORTED_KEY_FILES: usize = 1_000;
/// Maximum nesting of `Include` in an imported `sshd_config`.
pub const MAX_INCLUDE_DEPTH: usize = 16;
/// Maximum number of files and directories whose modes an import checks for one account.
pub const MAX_SCANNED_ENTRIES: usize = 1_000_000;
/// Maximum depth of the directories whose modes an import checks.
pub const MAX_SCANNED_DEPTH: usize = 100;
