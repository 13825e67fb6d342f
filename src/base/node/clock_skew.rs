//! Compares the system clock with those of the other members and makes the node follow the majority.
//!
//! This prevents a single clock that is a day ahead from expiring locks, bans and credentials early. The journal uses
//! the system clock, like the machine's other logs.

use std::time::Duration;

use argosy_cluster::NodeId;
use argosy_events::metrics::Samples;
use argosy_model::clock::{Clock, UnixMillis};
use futures_util::future::join_all;

use crate::NodeHandle;
use crate::peers::{PeerRoute, PeerRouter};
use crate::supervisor::{StopSignal, next_round};

/// Interval between comparisons of the nodes' clocks.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for querying another node's clock.
const CLOCK_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// The same while the node does not know the cluster time.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Largest difference in milliseconds at which two clocks are considered to agree. Two nodes can differ by twice this,
/// which is what the claims on object stores allow.
pub const MAX_CLOCK_SKEW_MILLIS: u64 = 1_500;
/// A response that has taken longer than this many milliseconds says too little about the other clock.
const MAX_ROUND_TRIP_MILLIS: u64 = 1_000;

/// Peer route that returns a node's system time.
pub const CLOCK_ROUTE: PeerRoute<(), UnixMillis> = PeerRoute::new("clock");

/// The system clock and the cluster time derived from it.
#[derive(Clone)]
pub struct Clocks {
    /// The system clock of this machine.
    pub system: Clock,
    /// The [cluster time](Clock::cluster).
    pub cluster: Clock,
}

impl Clocks {
    /// Creates clocks in which cluster time follows the system clock until the first comparison.
    pub fn from_system_clock() -> Self {
        let system = Clock::system();
        Self {
            cluster: Clock::cluster(system.clone()),
            system,
        }
    }

    /// Lets other members query the system clock.
    pub fn add_route(&self, router: &mut PeerRouter) {
        router.add(CLOCK_ROUTE, &self.system, |clock, _, ()| async move { Ok(clock.now()) });
    }

    /// Compares clocks every [`CLOCK_CHECK_INTERVAL`] until `stop` is set, and logs skew that needs an
    /// operator's attention.
    ///
    /// The first call to [`compare`](Self::compare) is made during startup, as soon as the membership is known.
    pub async fn run(self, node: NodeHandle, mut stop: StopSignal) {
        let mut logged = false;
        while next_round(&mut stop, self.check_interval()).await {
            self.compare(&node).await;
            let warning = self.skew_warning();
            match &warning {
                Some(warning) if !logged => {
                    tracing::error!(offset_ms = self.offset_millis(), warning, "clock skew detected")
                }
                None if logged => tracing::info!("clock skew resolved"),
                Some(_) | None => {}
            }
            logged = warning.is_some();
        }
    }

    fn check_interval(&self) -> Duration {
        if self.cluster.is_synchronized() {
            CLOCK_CHECK_INTERVAL
        } else {
            FIRST_CHECK_INTERVAL
        }
    }

    /// Queries the clocks of all other voters once and updates the cluster time.
    pub async fn compare(&self, node: &NodeHandle) {
        let status = node.status();
        let level = node.feature_level();
        // The membership has not been applied yet, so the node cannot assume that it is the only voter.
        if level == 0 || !status.members.contains_key(&status.node) {
            return;
        }
        let voters = status.members.iter().filter(|(_, member)| member.voter);
        let others: Vec<NodeId> = voters.map(|(id, _)| *id).filter(|id| *id != status.node).collect();
        let count = others.len();
        let offsets = join_all(others.into_iter().map(|id| self.query_offset(node, id))).await;
        self.apply_offsets(offsets.into_iter().flatten().collect(), count);
    }

    /// Returns the offset of member `id`'s clock from the system clock in milliseconds, positive if it is ahead.
    async fn query_offset(&self, node: &NodeHandle, id: NodeId) -> Option<i64> {
        let sent_at = self.system.now();
        let peer_time = node.call(id, CLOCK_ROUTE, &(), CLOCK_QUERY_TIMEOUT).await.ok()?;
        peer_offset(peer_time, sent_at, self.system.now())
    }

    /// Updates the cluster time. `offsets` are the clock offsets of the voters that responded, and `others` is the
    /// number of voters queried.
    fn apply_offsets(&self, offsets: Vec<i64>, others: usize) {
        let max_lead = offsets
            .iter()
            .copied()
            .min()
            .map(|lowest| lowest.min(0).saturating_neg());
        if let Some(offset) = majority_offset(offsets, others) {
            self.cluster.synchronize(offset);
        } else if self.cluster.is_synchronized() {
            // Keep the agreed time. Follow the system clock for as long as it stays close to that time.
            if self.offset_millis().unsigned_abs() <= MAX_CLOCK_SKEW_MILLIS {
                self.cluster.synchronize(0);
            }
        } else if let Some(max_lead) = max_lead {
            self.cluster.set_uncertainty(max_lead);
        }
    }

    /// Returns the offset of the system clock from cluster time in milliseconds, positive if it is ahead.
    pub fn offset_millis(&self) -> i64 {
        self.system.now().0.saturating_sub(self.cluster.now().0)
    }

    /// Reports the offset of the system clock from the cluster's time.
    pub fn report_metrics(&self, samples: &mut Samples) {
        samples.gauge(
            "argosy_clock_offset_seconds",
            "Offset of the system clock from cluster time, positive if ahead. Offsets up to 1.5 seconds are ignored.",
            &[],
            self.offset_millis() as f64 / 1000.0,
        );
    }

    /// Returns whether the system clock is behind cluster time, which makes the files that it timestamps look older
    /// than they are.
    pub fn is_system_clock_behind(&self) -> bool {
        let offset = self.offset_millis();
        offset < 0 && offset.unsigned_abs() > MAX_CLOCK_SKEW_MILLIS
    }

    /// Returns a message for the operator if the clocks disagree.
    pub fn skew_warning(&self) -> Option<String> {
        let offset = self.offset_millis();
        let skew = offset.unsigned_abs();
        let direction = if offset > 0 { "ahead of" } else { "behind" };
        if skew > MAX_CLOCK_SKEW_MILLIS {
            let seconds = (skew + 500) / 1000;
            return Some(format!(
                "clock: this machine is {seconds} s {direction} the other nodes, so the node uses their time; \
                 correct the clock, or restart the node if the clock is correct and the other nodes are down"
            ));
        }
        let lower_bound = self.cluster.now_lower_bound();
        let uncertainty = self.cluster.now().0.abs_diff(lower_bound.0);
        // A lower bound of zero means that no other node has responded yet, so there is no evidence of skew.
        (lower_bound.0 > 0 && uncertainty > MAX_CLOCK_SKEW_MILLIS).then(|| {
            let seconds = (uncertainty + 500) / 1000;
            format!(
                "clock: this machine is {seconds} s ahead of another node and no majority agrees on the time; \
                correct the clock that is wrong"
            )
        })
    }
}

/// Returns the offset of `peer_time` from the system clock in milliseconds.
///
/// Returns `None` if `sent_at` and `received_at` are too far apart. The machine was then paused (for example by a VM
/// migration or snapshot) or its clock was set, so the age of the response is unknown.
fn peer_offset(peer_time: UnixMillis, sent_at: UnixMillis, received_at: UnixMillis) -> Option<i64> {
    let is_fresh = received_at.0.abs_diff(sent_at.0) <= MAX_ROUND_TRIP_MILLIS;
    is_fresh.then(|| peer_time.0.saturating_sub(sent_at.0.midpoint(received_at.0)))
}

/// Returns the clock offset that a majority of the voters (this node and `others`) agrees on, or `None` if there is no
/// such majority.
fn majority_offset(mut offsets: Vec<i64>, others: usize) -> Option<i64> {
    let voters = others + 1;
    let majority = voters / 2 + 1;
    offsets.push(0);
    let near = offsets
        .iter()
        .filter(|offset| offset.unsigned_abs() <= MAX_CLOCK_SKEW_MILLIS);
    if near.count() >= majority {
        return Some(0);
    }
    offsets.sort_unstable();
    let mut groups = offsets.windows(majority);
    let agreeing = groups.find(|group| group[0].abs_diff(group[majority - 1]) <= MAX_CLOCK_SKEW_MILLIS)?;
    Some(agreeing[majority / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const DAY: i64 = 24 * HOUR;
    /// Start time of the tests, in hours since the Unix epoch.
    const START_HOURS: i64 = 500_000;

    #[test]
    fn majority_offset_prefers_local_clock() {
        let check = |offsets: &[i64], others: usize, expected: Option<i64>| {
            assert_eq!(
                majority_offset(offsets.to_vec(), others),
                expected,
                "{offsets:?} of {others}"
            );
        };
        check(&[], 0, Some(0));
        check(&[5, -7], 2, Some(0));
        check(&[5], 2, Some(0));
        check(&[DAY, 5], 2, Some(0));
        check(&[-30_000, -30_000], 2, Some(-30_000));
        check(&[-DAY, 5 - DAY], 2, Some(5 - DAY));
        check(&[365 * DAY, 365 * DAY], 2, Some(365 * DAY));
        check(&[-DAY, -DAY, 0, -DAY], 4, Some(-DAY));
        check(&[i64::MIN, i64::MAX], 2, None);
        check(&[-DAY, DAY], 2, None);
        check(&[-DAY], 2, None);
        check(&[-DAY], 1, None);
        check(&[], 2, None);
    }

    #[test]
    fn ignores_response_received_across_pause() {
        let check = |peer_time: i64, sent_at: i64, received_at: i64, expected: Option<i64>| {
            let found = peer_offset(UnixMillis(peer_time), UnixMillis(sent_at), UnixMillis(received_at));
            assert_eq!(
                found, expected,
                "{peer_time}, sent at {sent_at}, received at {received_at}"
            );
        };
        check(DAY, 0, 400, Some(DAY - 200));
        check(0, 0, HOUR, None);
        check(HOUR, 0, HOUR, None);
        check(HOUR, HOUR, 0, None);
    }

    #[test]
    fn detects_system_clock_behind_cluster_time() {
        for (ahead, expected) in [(-24, true), (0, false), (24, false)] {
            let system = Clock::fixed(UnixMillis((START_HOURS + ahead) * HOUR));
            let clocks = Clocks {
                cluster: Clock::cluster(system.clone()),
                system,
            };
            assert!(!clocks.is_system_clock_behind(), "skew reported before any comparison");
            clocks.apply_offsets(vec![-ahead * HOUR; 2], 2);
            assert_eq!(clocks.is_system_clock_behind(), expected, "{ahead} hours ahead");
        }
    }

    /// Runs one comparison per round. A round is the system time, the times of the voters that respond, the expected
    /// cluster time and its expected lower bound, all in hours.
    fn check(others: usize, rounds: &[(i64, &[i64], i64, i64)]) {
        let system = Clock::fixed(UnixMillis(0));
        let clocks = Clocks {
            cluster: Clock::cluster(system.clone()),
            system,
        };
        for (system_time, peer_times, now, lower_bound) in rounds {
            clocks.system.set(UnixMillis((START_HOURS + system_time) * HOUR));
            clocks.apply_offsets(
                peer_times.iter().map(|other| (other - system_time) * HOUR).collect(),
                others,
            );
            let hours = |at: UnixMillis| (at.0 + HOUR / 2).div_euclid(HOUR) - START_HOURS;
            let found = (hours(clocks.cluster.now()), hours(clocks.cluster.now_lower_bound()));
            assert_eq!(
                found,
                (*now, *lower_bound),
                "{system_time}, {peer_times:?} of {rounds:?}"
            );
            let has_warning = clocks.skew_warning().is_some();
            let is_wrong = system_time != now || (now != lower_bound && *lower_bound != -START_HOURS);
            assert_eq!(has_warning, is_wrong, "{system_time}, {peer_times:?} of {rounds:?}");
        }
    }

    #[test]
    fn node_one_day_ahead_follows_majority() {
        check(
            2,
            &[(24, &[0, 0], 0, 0), (24, &[0], 0, 0), (24, &[], 0, 0), (0, &[0], 0, 0)],
        );
        // The clock is set ahead at runtime while no other node responds.
        check(2, &[(0, &[0, 0], 0, 0), (24, &[], 0, 0), (24, &[0, 0], 0, 0)]);
        // The other clocks were behind and are corrected one by one.
        check(2, &[(0, &[-24, -24], -24, -24), (0, &[0, -24], 0, 0)]);
    }

    #[test]
    fn accepts_jump_that_all_nodes_agree_on() {
        check(2, &[(0, &[0, 0], 0, 0), (720, &[720, 720], 720, 720)]);
        check(0, &[(0, &[], 0, 0), (720, &[], 720, 720)]);
    }

    #[test]
    fn without_majority_uses_own_clock_with_lower_bound() {
        check(1, &[(24, &[0], 24, 0), (0, &[0], 0, 0)]);
        check(
            2,
            &[(24, &[], 24, -START_HOURS), (24, &[0], 24, 0), (24, &[0, 0], 0, 0)],
        );
    }
}
