//! The true time of a run, and per-node monotonic clocks that can run fast or slow to simulate drift.
//!
//! True time comes from tokio's paused clock, which jumps to the next timer whenever all tasks wait. The `scoped` module
//! associates each task with the clock of its node.

use std::cell::Cell;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

use openraft_rt::Instant;

/// How much faster tokio's clock runs than true time. Its timers count milliseconds, and simulated latencies need
/// microseconds.
const TOKIO_SPEEDUP: u32 = 1_000;

thread_local! {
    static RUN_STARTED_AT: Cell<Option<tokio::time::Instant>> = const { Cell::new(None) };
}

/// Measures true time on this thread until it is dropped.
pub(super) struct RunTimer(());

impl RunTimer {
    /// Starts true time at zero. Must be called on the runtime of the run.
    pub(super) fn start() -> Self {
        RUN_STARTED_AT.set(Some(tokio::time::Instant::now()));
        Self(())
    }
}

impl Drop for RunTimer {
    fn drop(&mut self) {
        RUN_STARTED_AT.set(None);
    }
}

/// Returns the true time since the start of the run, or zero outside a run.
pub(super) fn true_time() -> Duration {
    let started_at = RUN_STARTED_AT.get();
    started_at.map_or(Duration::ZERO, |start| start.elapsed() / TOKIO_SPEEDUP)
}

/// Converts a duration in true time to tokio's clock.
pub(super) fn tokio_duration(duration: Duration) -> Duration {
    duration.saturating_mul(TOKIO_SPEEDUP)
}

/// A clock, defined by its reading at the last rate change and its rate since then.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    rate_changed_at: Duration,
    base_reading: Duration,
    permille: u64,
}

impl Default for Clock {
    fn default() -> Self {
        Self {
            rate_changed_at: Duration::ZERO,
            base_reading: Duration::ZERO,
            permille: 1_000,
        }
    }
}

fn scaled(duration: Duration, numerator: u64, denominator: u64) -> Duration {
    if numerator == denominator {
        return duration;
    }
    let nanos = duration.as_nanos() * u128::from(numerator) / u128::from(denominator.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

impl Clock {
    /// Returns the current reading, measured from the start of the run.
    fn reading(&self) -> Duration {
        let elapsed = true_time().saturating_sub(self.rate_changed_at);
        self.base_reading + scaled(elapsed, self.permille, 1_000)
    }

    /// Returns a clock that continues from the current reading at `permille` thousandths of the true rate.
    pub(super) fn with_rate(&self, permille: u64) -> Self {
        Self {
            rate_changed_at: true_time(),
            base_reading: self.reading(),
            permille: permille.max(1),
        }
    }

    /// Converts a duration on this clock to true simulation time.
    ///
    /// Rounds up so that a timer never fires early according to its own clock.
    pub(super) fn true_duration(&self, duration: Duration) -> Duration {
        if self.permille == 1_000 || duration.is_zero() {
            return duration;
        }
        scaled(duration, 1_000, self.permille) + Duration::from_micros(1)
    }
}

/// An instant on one node's clock. Instants from different nodes are not comparable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocalInstant(Duration);

/// Offset added to all instants so that subtracting a timeout does not underflow.
const EPOCH_OFFSET: Duration = Duration::from_secs(86_400);

impl LocalInstant {
    /// Returns the time until this instant on the current node's clock, or zero if it has passed.
    pub(super) fn remaining(self) -> Duration {
        self - Self::now()
    }
}

impl Instant for LocalInstant {
    fn now() -> Self {
        Self(EPOCH_OFFSET + super::scoped::TaskScope::clock().reading())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl Add<Duration> for LocalInstant {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl AddAssign<Duration> for LocalInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl Sub<Duration> for LocalInstant {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

impl SubAssign<Duration> for LocalInstant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for LocalInstant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}
