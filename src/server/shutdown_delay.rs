//! Delays shutdown: the node reports not ready but keeps serving until load balancers have noticed.
//!
//! Without the delay, a load balancer would detect the shutdown only after sending clients to a closed port.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_model::health::Readiness;
use parking_lot::Mutex;

use super::limits;

/// Tracks readiness probes to choose the shutdown delay, and records whether the delay has started.
#[derive(Debug, Default)]
pub struct ShutdownDelay {
    /// The configured delay. If `None`, the delay is [`limits::DEFAULT_SHUTDOWN_DELAY`] when a load balancer is probing
    /// and zero otherwise.
    configured: Option<Duration>,
    started: AtomicBool,
    /// Times of the most recent successful readiness probes, newest first.
    probes: Mutex<[Option<Instant>; limits::MIN_BALANCER_PROBES]>,
}

impl ShutdownDelay {
    /// Creates a delay that has not started.
    pub fn new(configured: Option<Duration>) -> Self {
        Self {
            configured,
            ..Self::default()
        }
    }

    /// Records a readiness probe, and makes it report not ready once the delay has started.
    pub fn on_probe(&self, mut readiness: Readiness, now: Instant) -> Readiness {
        if self.has_started() {
            readiness.reasons.push("the node is shutting down".to_owned());
        } else if readiness.reasons.is_empty() {
            let mut probes = self.probes.lock();
            probes.rotate_right(1);
            probes[0] = Some(now);
        }
        readiness
    }

    /// Returns whether the node is about to stop.
    pub fn has_started(&self) -> bool {
        self.started.load(Ordering::Relaxed)
    }

    /// Marks the node as not ready and returns how long it should keep serving.
    pub fn start(&self, now: Instant) -> Duration {
        self.started.store(true, Ordering::Relaxed);
        self.duration(now, limits::MIN_BALANCER_PROBES)
    }

    /// Returns how long load balancers need to notice that the node is not ready. Unless a delay is configured, this is
    /// zero if there were fewer than `min_probes` recent probes.
    pub fn duration(&self, now: Instant, min_probes: usize) -> Duration {
        let probes = *self.probes.lock();
        // A person or a startup script probes only a few times, whereas a load balancer probes continuously.
        let recent = |probe: &Option<Instant>| {
            probe.is_some_and(|probe| now.saturating_duration_since(probe) <= limits::BALANCER_PROBE_WINDOW)
        };
        let default_delay = if probes.iter().take(min_probes).all(recent) {
            limits::DEFAULT_SHUTDOWN_DELAY
        } else {
            Duration::ZERO
        };
        self.configured.unwrap_or(default_delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_delay_applies_only_with_load_balancer() {
        let check = |configured: Option<u64>, interval: u64, probes: usize, ready: bool, ago: u64, expected: u64| {
            let delay = ShutdownDelay::new(configured.map(Duration::from_secs));
            let reasons = if ready {
                Vec::new()
            } else {
                vec!["port in use".to_owned()]
            };
            let readiness = Readiness { reasons };
            let mut now = Instant::now();
            for _ in 0..probes {
                now += Duration::from_secs(interval);
                assert_eq!(delay.on_probe(readiness.clone(), now), readiness);
            }
            now += Duration::from_secs(ago);
            let case = format!(
                "{configured:?}, {probes} probes at intervals of {interval} s, the last {ago} s ago, ready: {ready}"
            );
            assert_eq!(delay.start(now), Duration::from_secs(expected), "{case}");
            let reported = delay.on_probe(readiness, now).reasons;
            assert!(
                reported.last().is_some_and(|reason| reason.contains("shutting down")),
                "{case}: {reported:?}"
            );
        };
        let default_secs = limits::DEFAULT_SHUTDOWN_DELAY.as_secs();
        check(None, 2, 100, true, 1, default_secs);
        check(None, 10, 100, true, 9, default_secs);
        check(None, 2, limits::MIN_BALANCER_PROBES, true, 1, default_secs);
        // No delay after a startup script, without probes, after the probes have stopped, or if the node was not ready
        // anyway.
        check(None, 2, limits::MIN_BALANCER_PROBES - 1, true, 1, 0);
        check(None, 2, 0, true, 1, 0);
        check(None, 2, 100, true, 61, 0);
        check(None, 2, 100, false, 1, 0);
        // A configured delay applies regardless of probes.
        check(Some(0), 2, 100, true, 1, 0);
        check(Some(90), 30, 1, true, 1, 90);
    }
}
