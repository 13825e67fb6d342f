//! The notice that a node gives before it stops: it says that it is not ready, and serves on until balancers have seen it.
//!
//! Without it a balancer would learn of the stop from the clients that it sent to a closed port.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_admin::{NodeHealth, Readiness};
use parking_lot::Mutex;

use super::limits;

/// Whether it was given, and for how long the node then serves on.
#[derive(Debug, Default)]
pub struct Notice {
    /// As configured; `None`: [`limits::STOP_NOTICE`] where a balancer looks, and no time where none does.
    set: Option<Duration>,
    given: AtomicBool,
    /// When it was last asked and ready, the latest first.
    looks: Mutex<[Option<Instant>; limits::BALANCER_LOOKS]>,
}

impl Notice {
    /// Not given yet.
    pub fn new(set: Option<Duration>) -> Self {
        Self { set, ..Self::default() }
    }

    /// The same health, in which the notice stands once it is given.
    pub fn told_in(self: &Arc<Self>, health: NodeHealth) -> NodeHealth {
        let (notice, ready) = (self.clone(), health.ready);
        NodeHealth {
            ready: Arc::new(move || notice.answer(ready(), Instant::now())),
            ..health
        }
    }

    fn answer(&self, mut readiness: Readiness, now: Instant) -> Readiness {
        if self.given.load(Ordering::Relaxed) {
            readiness.reasons.push("it was told to stop, and will soon".to_owned());
        } else if readiness.reasons.is_empty() {
            let mut looks = self.looks.lock();
            looks.rotate_right(1);
            looks[0] = Some(now);
        }
        readiness
    }

    /// From now on the node is not ready; answers how long it serves on.
    pub fn give(&self, now: Instant) -> Duration {
        self.given.store(true, Ordering::Relaxed);
        let looks = *self.looks.lock();
        // One who waits for a start, or a person, asks a few times; a balancer again and again.
        let recent = |look: &Option<Instant>| {
            look.is_some_and(|look| now.saturating_duration_since(look) <= limits::BALANCER_LOOKS_WITHIN)
        };
        let unset = if looks.iter().all(recent) {
            limits::STOP_NOTICE
        } else {
            Duration::ZERO
        };
        self.set.unwrap_or(unset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_waits_for_a_balancer_that_looks_and_for_nobody_else() {
        let check = |set: Option<u64>, every: u64, looks: usize, ready: bool, ago: u64, expected: u64| {
            let notice = Notice::new(set.map(Duration::from_secs));
            let reasons = if ready {
                Vec::new()
            } else {
                vec!["a port is taken".to_owned()]
            };
            let readiness = Readiness { reasons };
            let mut now = Instant::now();
            for _ in 0..looks {
                now += Duration::from_secs(every);
                assert_eq!(notice.answer(readiness.clone(), now), readiness);
            }
            now += Duration::from_secs(ago);
            let case = format!("{set:?}, {looks} looks, one in {every} s, the last {ago} s ago, ready: {ready}");
            assert_eq!(notice.give(now), Duration::from_secs(expected), "{case}");
            let told = notice.answer(readiness, now).reasons;
            assert!(
                told.last().is_some_and(|told| told.contains("told to stop")),
                "{case}: {told:?}"
            );
        };
        let noticed = limits::STOP_NOTICE.as_secs();
        check(None, 2, 100, true, 1, noticed);
        check(None, 10, 100, true, 9, noticed);
        check(None, 2, limits::BALANCER_LOOKS, true, 1, noticed);
        // A start that was waited for, a balancer that is gone, and one that sends nobody here anyway.
        check(None, 2, limits::BALANCER_LOOKS - 1, true, 1, 0);
        check(None, 2, 0, true, 1, 0);
        check(None, 2, 100, true, 61, 0);
        check(None, 2, 100, false, 1, 0);
        // What is configured holds whoever looks.
        check(Some(0), 2, 100, true, 1, 0);
        check(Some(90), 30, 1, true, 1, 90);
    }
}
