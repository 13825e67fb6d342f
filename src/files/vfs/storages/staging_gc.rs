//! Cleans up abandoned staged uploads, and on the leader also the expired files of the archives.
//!
//! This node's own leftovers are handled at startup, or later if their storage was not mounted then. Those of nodes
//! that have left the cluster are removed by age.

use std::sync::Arc;
use std::time::Instant;

use argosy_model::clock::UnixMillis;
use argosy_node::NodeHandle;
use argosy_node::clock_skew::Clocks;
use argosy_node::supervisor::{StopSignal, next_round};
use parking_lot::Mutex;

use crate::Vfs;
use crate::limits;

/// Cleans up the staged uploads from this node's previous run.
///
/// Runs before the services open, so that a new upload is not mistaken for a leftover. The wait is limited, so that an
/// unresponsive storage does not keep the services closed.
pub async fn clean_at_start(vfs: &Vfs) {
    if tokio::time::timeout(limits::STARTUP_CLEANUP_TIMEOUT, vfs.clean_at_start())
        .await
        .is_err()
    {
        tracing::warn!("cleanup of staged uploads is slow on a storage; opening the services without waiting for it");
    }
}

/// Runs a cleanup every [`limits::STAGING_GC_INTERVAL`] until `stop` is set.
pub async fn run(
    vfs: Vfs,
    node: NodeHandle,
    clocks: Clocks,
    jump_detector: Arc<Mutex<ClockJumpDetector>>,
    mut stop: StopSignal,
) {
    while next_round(&mut stop, limits::STAGING_GC_INTERVAL).await {
        vfs.clean_at_start().await;
        // Files on a local storage are timestamped by the system clock. If that clock is behind cluster time, all
        // uploads there would appear expired.
        if !jump_detector.lock().check(clocks.cluster.now(), Instant::now()) || clocks.is_system_clock_behind() {
            continue;
        }
        let members: Vec<u64> = node.status().members.keys().map(|node| node.0).collect();
        vfs.clean_departed(&members, limits::MAX_STAGED_AGE).await;
        if node.is_leader() && node.view().operational.pause.is_none() {
            tokio::select! {
                () = vfs.remove_expired_archives(clocks.cluster.now()) => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        }
    }
}

/// Detects forward clock jumps, after which file ages cannot be trusted.
///
/// If the clock jumped ahead by a day, all partial uploads would appear expired, including those received by other
/// nodes.
pub struct ClockJumpDetector {
    /// The last trusted clock reading and the monotonic time at which it was taken.
    last_trusted: (UnixMillis, Instant),
    /// When the current jump was first detected.
    jumped_at: Option<Instant>,
}

impl ClockJumpDetector {
    /// Creates a detector that trusts the reading `clock` at the monotonic time `at`.
    pub fn new(clock: UnixMillis, at: Instant) -> Self {
        Self {
            last_trusted: (clock, at),
            jumped_at: None,
        }
    }

    /// Records that the clock read `clock` at the monotonic time `at`, and returns whether the clock can be trusted.
    /// Called periodically.
    fn check(&mut self, clock: UnixMillis, at: Instant) -> bool {
        let advance_millis = clock.0.saturating_sub(self.last_trusted.0.0);
        let max_advance = at.duration_since(self.last_trusted.1) + limits::MAX_CLOCK_JUMP;
        if i128::from(advance_millis) > i128::try_from(max_advance.as_millis()).unwrap_or(i128::MAX) {
            if self.jumped_at.is_none() {
                tracing::warn!(
                    "the clock jumped forward; correct it if it is wrong; expired partial uploads are not removed \
                     until it is set back or three days have passed"
                );
            }
            let since = *self.jumped_at.get_or_insert(at);
            if at.duration_since(since) < limits::CLOCK_JUMP_GRACE_PERIOD {
                return false;
            }
        }
        *self = Self::new(clock, at);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn distrusts_clock_after_forward_jump() {
        const HOUR: i64 = 3_600_000;
        let started = Instant::now();
        let check = |rounds: &[(u64, i64, bool)]| {
            let mut jump_detector = ClockJumpDetector::new(UnixMillis(0), started);
            for (hours, ahead, expected) in rounds {
                let at = started + Duration::from_secs(hours * 3600);
                let clock = UnixMillis(i64::try_from(*hours).unwrap_or(0) * HOUR + ahead);
                assert_eq!(
                    jump_detector.check(clock, at),
                    *expected,
                    "after {hours} hours of {rounds:?}"
                );
            }
        };
        check(&[(1, 0, true), (2, 60_000, true), (3, -24 * HOUR, true)]);
        // The clock jumps ahead by a day and is then set back.
        check(&[(1, 24 * HOUR, false), (2, 24 * HOUR, false), (3, 0, true), (4, 0, true)]);
        // The jump corrected a clock that was behind, so it is accepted after the grace period.
        check(&[
            (1, 24 * HOUR, false),
            (72, 24 * HOUR, false),
            (73, 24 * HOUR, true),
            (74, 24 * HOUR, true),
        ]);
    }
}
