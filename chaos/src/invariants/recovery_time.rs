//! After the faults end, everything is back within 5 s (promise 4): writes, reads and logins through every node. While one
//! node is lost, changes go on within 3 s, and mostly within 1.5 s.

use std::time::Duration;

use super::Broken;

/// The promise.
pub const PROMISE: &str = "after the faults end, every node serves again within 5 s";

/// How long it may take.
pub const WITHIN: Duration = Duration::from_secs(5);

/// `took` is how long each thing took to be back, or `None` where it did not come back at all.
pub fn check(took: &[(String, Option<Duration>)]) -> Vec<Broken> {
    let late = took.iter().filter(|(_, took)| took.is_none_or(|took| took > WITHIN));
    late.map(|(what, took)| Broken::new("back-again", format!("{what}: {took:?} after the faults ended")))
        .collect()
}

/// How long changes may pause when one node is lost.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// `gap` is the longest time without an acknowledged change round the loss of one node, `at` so long after the start.
pub fn check_gap(at: Duration, gap: Duration) -> Option<Broken> {
    let at = at.as_secs_f64();
    let what = format!("no change was acknowledged for {gap:?} when one node was lost at {at:.1} s");
    (gap > PAUSE_MAX).then(|| Broken::new("back-again", what))
}

/// And how long at the median.
const HALF_PAUSE_MAX: Duration = Duration::from_millis(1_500);
/// The median of fewer losses says nothing.
const LOSSES_MIN: usize = 5;

/// `gaps` are the longest times without an acknowledged write round each loss of one node in a run.
pub fn check_median_gap(gaps: &[Duration]) -> Option<Broken> {
    let mut sorted = gaps.to_vec();
    sorted.sort_unstable();
    let median = sorted.get(sorted.len() / 2).filter(|_| sorted.len() >= LOSSES_MIN)?;
    let what = format!(
        "each time one node was lost no change was acknowledged for {median:?}, at the median of {} losses",
        sorted.len()
    );
    (*median > HALF_PAUSE_MAX).then(|| Broken::new("back-again", what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_late_or_never_comes_is_told() {
        let took = |seconds| ("n1".to_owned(), seconds);
        let broken = check(&[took(Some(WITHIN)), took(Some(WITHIN * 2)), took(None)]);
        assert_eq!(broken.len(), 2, "{broken:?}");
        assert_eq!(check_gap(WITHIN, PAUSE_MAX), None);
        assert!(check_gap(WITHIN, PAUSE_MAX * 2).is_some());
    }

    #[test]
    fn changes_that_mostly_pause_for_too_long_are_told_once_there_were_enough_losses() {
        for (millis, broken) in [
            (vec![], false),
            (vec![2_000; 4], false),
            (vec![2_900, 1_000, 1_500, 2_900, 900], false),
            (vec![2_900, 1_000, 1_600, 2_900, 900], true),
        ] {
            let gaps: Vec<Duration> = millis.iter().copied().map(Duration::from_millis).collect();
            assert_eq!(check_median_gap(&gaps).is_some(), broken, "{millis:?}");
        }
    }
}
