//! Sizes a connection's receive window to the bandwidth-delay product of its uploads.
//!
//! A client can send only one window per round trip. The window therefore grows as soon as the data that arrives in one
//! round trip approaches that limit, and shrinks when it has not been needed for a while. `sftp::flow` holds the size
//! and enforces the node's budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_util::task::spawn;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::limits::{MAX_ROUND_TRIP, WINDOW_GAIN, WINDOW_SHRINK_INTERVAL};
use crate::sftp::flow::{FlowControl, INITIAL_WINDOW};

/// Measures the data that a connection receives per round trip, and resizes its window.
pub(super) struct WindowTuner {
    flow: Arc<FlowControl>,
    sample_start: Instant,
    sample_bytes: u64,
    /// [`WINDOW_SHRINK_INTERVAL`], except in tests.
    shrink_interval: Duration,
    /// Exists only once the window has grown, so that other connections do not pay for it.
    shrinker: Option<Shrinker>,
}

/// A task that periodically shrinks the window to the largest size that was needed in the last period.
struct Shrinker {
    needed: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl WindowTuner {
    pub(super) fn new(flow: Arc<FlowControl>) -> Self {
        Self {
            flow,
            sample_start: Instant::now(),
            sample_bytes: 0,
            shrink_interval: WINDOW_SHRINK_INTERVAL,
            shrinker: None,
        }
    }

    /// Records that `bytes` of channel data have arrived.
    pub(super) fn record(&mut self, bytes: usize) {
        self.sample_bytes += bytes as u64;
    }

    /// Ends the current sample if it spans a round trip, and grows the window if the sample calls for it.
    pub(super) fn update(&mut self, round_trip: Duration, now: Instant) {
        let round_trip = round_trip.min(MAX_ROUND_TRIP);
        let elapsed = now - self.sample_start;
        if elapsed <= round_trip {
            return;
        }
        self.sample_start = now;
        let per_round_trip = std::mem::take(&mut self.sample_bytes) as f64 * round_trip.div_duration_f64(elapsed);
        let needed = WINDOW_GAIN * per_round_trip as u64;
        if needed > u64::from(INITIAL_WINDOW) {
            let shrinker = self
                .shrinker
                .get_or_insert_with(|| Shrinker::start(self.flow.clone(), self.shrink_interval));
            shrinker.needed.fetch_max(needed, Ordering::Relaxed);
            self.flow.grow_window(needed);
        }
    }
}

impl Shrinker {
    fn start(flow: Arc<FlowControl>, interval: Duration) -> Self {
        let needed = Arc::new(AtomicU64::new(0));
        let recent = needed.clone();
        let task = spawn(async move {
            loop {
                tokio::time::sleep(interval).await;
                flow.shrink_window(recent.swap(0, Ordering::Relaxed));
            }
        });
        Self { needed, task }
    }
}

impl Drop for Shrinker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sftp::flow::MAX_WINDOW;

    const MIB: u32 = 1024 * 1024;

    /// Simulates an upload over a link of `bytes_per_second`, and returns the final window.
    fn upload(tuner: &mut WindowTuner, round_trip: Duration, bytes_per_second: u32) -> u32 {
        for _ in 0..10 {
            let bytes = tuner.flow.window() / 2;
            let transmission = Duration::from_secs_f64(f64::from(bytes) / f64::from(bytes_per_second));
            let now = tuner.sample_start + transmission.max(round_trip + Duration::from_micros(1));
            tuner.record(bytes as usize);
            tuner.update(round_trip, now);
        }
        tuner.flow.window()
    }

    fn new_tuner() -> WindowTuner {
        WindowTuner::new(FlowControl::new(Arc::default()))
    }

    #[tokio::test]
    async fn window_follows_bandwidth_delay_product() {
        for (millis, mebibytes_per_second, expected) in [(1, 1_000, 8), (100, 10, 8), (100, 50, 20), (100, 1_000, 32)] {
            let mut tuner = new_tuner();
            let window = upload(&mut tuner, Duration::from_millis(millis), mebibytes_per_second * MIB);
            assert_eq!(
                (window + MIB / 2) / MIB,
                expected,
                "{millis} ms, {mebibytes_per_second} MiB/s"
            );
            assert_eq!(tuner.shrinker.is_some(), window > INITIAL_WINDOW);
        }
    }

    #[tokio::test]
    async fn window_shrinks_after_a_period_without_need() {
        let mut tuner = new_tuner();
        tuner.shrink_interval = Duration::from_millis(10);
        for _ in 0..2 {
            assert_eq!(upload(&mut tuner, Duration::from_millis(100), 1_000 * MIB), MAX_WINDOW);
            let started = Instant::now();
            while tuner.flow.window() != INITIAL_WINDOW {
                assert!(started.elapsed() < Duration::from_secs(60), "the window did not shrink");
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            assert!(
                started.elapsed() >= tuner.shrink_interval,
                "the window shrank while it was needed"
            );
        }
    }
}
