//! Limits and timeouts of the local commands.

use std::time::Duration;

use argosy_model::units::TimeSpan;

/// Interval at which a node reads `ARGOSY_APPLY_FILE`, and the longest interval after failures to apply it.
pub const APPLY_INTERVAL: Duration = Duration::from_secs(1);
pub const MAX_APPLY_INTERVAL: Duration = Duration::from_secs(60);
/// Timeout for reading or recording which files the cluster has applied.
pub const APPLY_COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of the conflicts of that file in the status of a node.
pub const MAX_APPLY_CONFLICT_CHARS: usize = 1_000;
/// Delay before an empty node asks its peers again after it has failed to join.
pub const BOOTSTRAP_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Lifetime of a join token for a node that has the bootstrap secret.
pub const BOOTSTRAP_TOKEN_TTL: TimeSpan = TimeSpan::mins(5);
