//! A reachable leader stays in office: neither high latency, nor load, nor a stalled storage causes an election.

use std::time::Duration;

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "slow links and stalled storages cause no election";

/// Checks that the term did not change. `before` and `after` enclose a period in which no fault affected the leader.
pub fn check(during: &str, before: u64, after: u64) -> Vec<Violation> {
    if before == after {
        return Vec::new();
    }
    let message = format!("the term went from {before} to {after} during {during}");
    vec![Violation::new("leader-stability", message)]
}

/// Maximum time without an acknowledged write on a LAN while the only fault is a stalled storage.
const MAX_WRITE_GAP: Duration = Duration::from_millis(1_000);
/// Number of round trips between datacenters that are added to [`MAX_WRITE_GAP`].
const MAX_WRITE_ROUND_TRIPS: u32 = 6;

/// Checks `gap`, the longest time without an acknowledged write while the only fault was a stalled storage.
pub fn check_gap(during: &str, gap: Duration, round_trip: Duration) -> Vec<Violation> {
    if gap <= MAX_WRITE_GAP + round_trip * MAX_WRITE_ROUND_TRIPS {
        return Vec::new();
    }
    let message = format!("no write was acknowledged for {gap:?} during {during}");
    vec![Violation::new("leader-stability", message)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_term_change_and_long_write_gap() {
        let render = |violations: Vec<Violation>| violations.iter().map(Violation::to_string).collect::<String>();
        for (found, expected) in [
            (check("loss", 4, 4), ""),
            (
                check("loss", 4, 5),
                "leader-stability: the term went from 4 to 5 during loss",
            ),
            (check_gap("loss", MAX_WRITE_GAP, Duration::ZERO), ""),
            (check_gap("loss", MAX_WRITE_GAP * 2, Duration::from_millis(250)), ""),
            (
                check_gap("loss", MAX_WRITE_GAP * 2, Duration::ZERO),
                "leader-stability: no write was acknowledged for 2s during loss",
            ),
        ] {
            assert_eq!(render(found), expected);
        }
    }
}
