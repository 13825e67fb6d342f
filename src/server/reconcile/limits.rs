//! Intervals and timeouts of the reconciler.

use std::time::Duration;

/// Maximum time between passes. Needed because objects expire without any change to the view.
pub const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a pass waits for keys whose data key has not reached this node. They are retried in the next pass.
pub const UNSEAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that connections get to drain when the node stops.
pub const MAX_SHUTDOWN_DRAIN: Duration = Duration::from_secs(10);
/// Minimum time between the starts of two passes, so that a burst of changes is enforced in one pass. The first change
/// after an idle period is not delayed.
pub const MIN_PASS_INTERVAL: Duration = Duration::from_millis(10);
