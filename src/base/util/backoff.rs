//! Exponential back-off.

use std::time::Duration;

use crate::crypto::random;

/// Returns the delay after consecutive `failures`: `first` after at most one, doubling with each further one up to `max`.
pub fn delay(first: Duration, max: Duration, failures: u32) -> Duration {
    first
        .saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1)))
        .min(max)
}

/// Returns [`delay`] less up to a quarter, so that tasks that failed together do not retry together.
pub fn jittered(first: Duration, max: Duration, failures: u32) -> Duration {
    let fraction = f64::from(random().map_or(0, u32::from_ne_bytes)) / f64::from(u32::MAX);
    delay(first, max, failures).mul_f64(1.0 - fraction / 4.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_maximum() {
        let first = Duration::from_secs(4);
        let max = Duration::from_secs(20);
        for (failures, seconds) in [(0, 4), (1, 4), (2, 8), (3, 16), (4, 20), (u32::MAX, 20)] {
            let expected = Duration::from_secs(seconds);
            assert_eq!(delay(first, max, failures), expected);
            assert!((expected * 3 / 4..=expected).contains(&jittered(first, max, failures)));
        }
    }
}
