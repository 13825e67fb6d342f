//! Within 5 s after the faults end, every node serves writes, reads and logins again (guarantee 4). When one node is
//! lost, writes resume within 3 s, and within 1.5 s at the median.

use std::time::Duration;

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "after the faults end, every node serves again within 5 s";

/// Maximum recovery time.
pub const MAX_RECOVERY_TIME: Duration = Duration::from_secs(5);

/// Returns the maximum recovery time of real nodes that are `round_trip` apart. A restarted node opens connections in
/// both directions and catches up before it serves, which takes many round trips.
pub fn limit_at(round_trip: Duration) -> Duration {
    MAX_RECOVERY_TIME + round_trip * 16
}

/// Checks the recovery time of each probe against `limit`. `None` means that the probe never succeeded.
pub fn check(recovery_times: &[(String, Option<Duration>)], limit: Duration) -> Vec<Violation> {
    let late = recovery_times
        .iter()
        .filter(|(_, elapsed)| elapsed.is_none_or(|elapsed| elapsed > limit));
    late.map(|(probe, elapsed)| {
        Violation::new(
            "recovery-time",
            format!("{probe}: recovery took {elapsed:?} after the faults ended"),
        )
    })
    .collect()
}

/// Maximum time without an acknowledged write when one node is lost.
const MAX_WRITE_GAP: Duration = Duration::from_secs(3);

/// Checks `gap`, the longest time without an acknowledged write around the loss of one node at time `at` of the run.
pub fn check_gap(at: Duration, gap: Duration) -> Option<Violation> {
    let at = at.as_secs_f64();
    let message = format!("no change was acknowledged for {gap:?} when one node was lost at {at:.1} s");
    (gap > MAX_WRITE_GAP).then(|| Violation::new("recovery-time", message))
}

/// Maximum median of those gaps.
const MAX_MEDIAN_WRITE_GAP: Duration = Duration::from_millis(1_500);
/// Minimum number of node losses for a meaningful median.
const MIN_NODE_LOSSES: usize = 5;

/// Checks the median of `gaps`, the longest times without an acknowledged write around each node loss in a run.
pub fn check_median_gap(gaps: &[Duration]) -> Option<Violation> {
    let mut sorted = gaps.to_vec();
    sorted.sort_unstable();
    let median = sorted.get(sorted.len() / 2)?;
    if sorted.len() < MIN_NODE_LOSSES {
        return None;
    }
    let message = format!(
        "the median write gap was {median:?} over {} losses of a single node",
        sorted.len()
    );
    (*median > MAX_MEDIAN_WRITE_GAP).then(|| Violation::new("recovery-time", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_late_or_missing_recovery() {
        let probe = |seconds| ("n1".to_owned(), seconds);
        let violations = check(
            &[
                probe(Some(MAX_RECOVERY_TIME)),
                probe(Some(MAX_RECOVERY_TIME * 2)),
                probe(None),
            ],
            limit_at(Duration::ZERO),
        );
        assert_eq!(violations.len(), 2, "{violations:?}");
        assert_eq!(check_gap(MAX_RECOVERY_TIME, MAX_WRITE_GAP), None);
        assert!(check_gap(MAX_RECOVERY_TIME, MAX_WRITE_GAP * 2).is_some());
    }

    #[test]
    fn reports_long_median_gap_given_enough_losses() {
        for (millis, expect_violation) in [
            (vec![], false),
            (vec![2_000; 4], false),
            (vec![2_900, 1_000, 1_500, 2_900, 900], false),
            (vec![2_900, 1_000, 1_600, 2_900, 900], true),
        ] {
            let gaps: Vec<Duration> = millis.iter().copied().map(Duration::from_millis).collect();
            assert_eq!(check_median_gap(&gaps).is_some(), expect_violation, "{millis:?}");
        }
    }
}
