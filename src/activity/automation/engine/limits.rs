//! Limits and intervals of event delivery.

use std::time::Duration;

/// Interval at which cursors are saved locally, and committed while events are being delivered.
pub const COMMIT_INTERVAL: Duration = interval(1_000);
/// Interval at which cursors are committed if they have only passed events that the filter does not match.
pub const LAZY_COMMIT_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which a handler looks for journals to take over and for dead letters to retry.
pub const REFRESH_INTERVAL: Duration = interval(500);
/// Delay after the first failed attempt.
pub const FIRST_RETRY_DELAY: Duration = interval(250);
/// Number of failures that a target reports for an event before later events are tried.
pub const ATTEMPTS_BEFORE_PROBE: u32 = 4;
/// Time after which later events are also tried for an event that fails as it would in an outage.
pub const OUTAGE_BEFORE_PROBE: Duration = Duration::from_secs(120);
/// Number of failures after the success of a later event at which an event becomes a dead letter.
pub const ATTEMPTS_AFTER_PROBE: u32 = 2;
/// Number of each account's waiting events that are all tried.
pub const FIRST_PROBES: u64 = 8;
/// Maximum number of later events that are tried after one attempt, and the time after which no other is started.
pub const MAX_PROBES: usize = 32;
pub const MAX_PROBE_TIME: Duration = Duration::from_secs(5);
/// Maximum number of reads in the search for one such event.
pub const MAX_PROBE_READS: usize = 1_000;
/// Maximum number of accounts whose events are counted in that search.
pub const MAX_PROBED_ACCOUNTS: usize = 10_000;
/// How long the events of an account become dead letters sooner after one has, if they fail in the same way.
pub const SUSPICION_TIME: Duration = Duration::from_secs(60);
/// The longest delay that a target can request.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
/// Minimum time between two `handler-failed` events of one handler. Without it, two unreliable handlers could keep each
/// other busy with these events.
pub const FAILURE_EVENT_INTERVAL: Duration = Duration::from_secs(300);
/// Time that a delivery in progress gets to finish at shutdown.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// Time allowed for `event-handler test`, which must end before the admin API's deadline.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(100);
/// Number of records read from one journal before the next has its turn.
pub const READ_RECORDS: usize = 1_000;
/// Maximum size of one read.
pub const READ_BYTES: usize = 1 << 20;
/// Size of the waiting events at which a handler stops reading and delivers them.
pub const MAX_QUEUE_BYTES: usize = 8 << 20;
/// Maximum number of characters of an error in a status or a dead letter.
pub const MAX_ERROR_CHARS: usize = 400;

/// Unit tests run on a shorter schedule.
const fn interval(millis: u64) -> Duration {
    Duration::from_millis(if cfg!(test) { millis / 50 } else { millis })
}
