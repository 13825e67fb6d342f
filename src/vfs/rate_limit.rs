//! Rates: how fast bytes go in and out, for a session, for an account and for a service on this node.
//!
//! Each rate is a bucket of bytes that fills with time. Whoever wants to pass waits in line: one call of a session at
//! a time, then one session of an account, then one account of a service, so that sessions of an account share its
//! rate alike whatever each has under way, and accounts a service's. A call waits for as long as the bytes before it
//! take at the rate: at most the calls in the lines, each bounded in bytes, at the lowest rate that can be set.
//!
//! Which rates are set is the catalog's; at each step the latest view is asked.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Restrictions, View, ViewSource};
use argosy_model::ids::{Name, SessionId};
use argosy_session::Session;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::limits::{BURST_PERCENT, PACE_STEP, PACES_MIN};

/// Which way bytes go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Direction {
    /// From the client.
    Up,
    /// To the client.
    Down,
}

/// The rates of a session now, in bytes a second: its own, its account's, its service's.
pub(super) fn rates(view: &View, session: &Session, direction: Direction) -> [Option<u64>; 3] {
    let account = view.accounts.get(session.account());
    let account = account.as_ref().map(|object| &*object.spec.restrictions);
    let service = view
        .services
        .get(&session.service)
        .map(|object| &object.spec.restrictions);
    let of_session = |limits: &Restrictions| match direction {
        Direction::Up => limits.session_upload_rate,
        Direction::Down => limits.session_download_rate,
    };
    let of_all = |limits: &Restrictions| match direction {
        Direction::Up => limits.upload_rate,
        Direction::Down => limits.download_rate,
    };
    let each = account.into_iter().chain(service);
    [
        each.filter_map(of_session).min(),
        account.and_then(of_all),
        service.and_then(of_all),
    ]
    .map(|rate| rate.map(|rate| rate.0))
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Whose {
    Session(SessionId),
    Account(Name),
    Service(Name),
}

/// All buckets of this node.
#[derive(Default)]
pub(super) struct RateLimiter(Mutex<Buckets>);

#[derive(Default)]
struct Buckets {
    known: HashMap<(Whose, Direction), Arc<Bucket>>,
    /// At so many, those that nobody uses are dropped.
    prune_at: usize,
}

struct Bucket {
    /// The line: first come, first served.
    line: Arc<tokio::sync::Mutex<()>>,
    level: Mutex<Level>,
}

/// What is in a bucket. Below nothing: who passed last took more than there was, and the next waits for it.
struct Level {
    bytes: f64,
    at: Instant,
    rate: u64,
}

impl Level {
    /// Fills it at `rate`, then takes `bytes` if there is anything; else says how long that takes.
    fn take(&mut self, bytes: u64, rate: u64, now: Instant) -> Result<(), Duration> {
        self.fill(rate, now);
        if self.bytes <= 0.0 {
            // One byte more than nothing.
            return Err(Duration::from_secs_f64((1.0 - self.bytes) / rate as f64));
        }
        self.bytes -= bytes as f64;
        Ok(())
    }

    fn fill(&mut self, rate: u64, now: Instant) {
        let more = now.saturating_duration_since(self.at).as_secs_f64() * rate as f64;
        self.bytes = (self.bytes + more).min(burst(rate));
        self.at = now;
        self.rate = rate;
    }

    /// Whether it would be no different if it were made now.
    fn is_full(&mut self, now: Instant) -> bool {
        self.fill(self.rate, now);
        self.bytes >= burst(self.rate)
    }
}

/// What is in a full bucket. Rates have no upper bound.
fn burst(rate: u64) -> f64 {
    (rate.saturating_mul(BURST_PERCENT) / 100).max(1) as f64
}

/// What a call has taken from its buckets.
#[derive(Default)]
pub(super) struct Paid(Vec<Arc<Bucket>>);

impl Paid {
    /// Gives back what did not pass after all.
    pub(super) fn refund(&self, bytes: u64) {
        for bucket in &self.0 {
            bucket.level.lock().bytes += bytes as f64;
        }
    }
}

/// A call that wants to pass.
struct Call {
    pace: Arc<RateLimiter>,
    view: ViewSource,
    session: Arc<Session>,
    direction: Direction,
    bytes: u64,
}

impl Call {
    /// The rates that stand behind the line `at` and those that follow.
    fn rates_from(&self, at: usize) -> impl Iterator<Item = Option<u64>> {
        rates(&(self.view)(), &self.session, self.direction)
            .into_iter()
            .skip(at)
    }

    /// Stands in the line `at` until it has passed there; the place is kept.
    async fn stand(&self, at: usize, whose: Whose, paid: &mut Paid) -> OwnedMutexGuard<()> {
        let rate = || self.rates_from(at).next().flatten();
        let bucket = self.pace.bucket(whose, self.direction, rate().unwrap_or(1));
        let turn = bucket.line.clone().lock_owned().await;
        while let Some(rate) = rate() {
            let now = Instant::now();
            let taken = bucket.level.lock().take(self.bytes, rate, now);
            match taken {
                Ok(()) => {
                    paid.0.push(bucket);
                    break;
                }
                Err(wait) => tokio::time::sleep(wait.min(PACE_STEP)).await,
            }
        }
        turn
    }

    /// Passes in all lines behind which a rate stands, and leaves them: each gives one place in those that follow.
    async fn pass(self) -> Paid {
        let (mut turns, mut paid) = (Vec::new(), Paid::default());
        let session = Whose::Session(self.session.id);
        let account = Whose::Account(self.session.account().clone());
        let service = Whose::Service(self.session.service.clone());
        for (at, whose) in [session, account, service].into_iter().enumerate() {
            if self.rates_from(at).any(|rate| rate.is_some()) {
                turns.push(self.stand(at, whose, &mut paid).await);
            }
        }
        paid
    }
}

impl RateLimiter {
    /// Waits until `bytes` may pass. Calls that are to stay in order come one after the other.
    pub(super) async fn pass(
        self: &Arc<Self>,
        view: &ViewSource,
        session: &Arc<Session>,
        direction: Direction,
        bytes: u64,
    ) -> Paid {
        let call = Call {
            pace: self.clone(),
            view: view.clone(),
            session: session.clone(),
            direction,
            bytes,
        };
        if call.rates_from(0).all(|rate| rate.is_none()) {
            return Paid::default();
        }
        // Nobody goes on with the calls of a client that takes no answers, and others stand in these lines: other
        // connections of its session too. In a task of its own this one leaves them all the same; it ends with its
        // caller.
        let mut passing = JoinSet::new();
        passing.spawn(call.pass());
        match passing.join_next().await {
            Some(Ok(paid)) => paid,
            _ => Paid::default(),
        }
    }

    fn bucket(&self, whose: Whose, direction: Direction, rate: u64) -> Arc<Bucket> {
        let mut buckets = self.0.lock();
        let key = (whose, direction);
        if let Some(bucket) = buckets.known.get(&key) {
            return bucket.clone();
        }
        let now = Instant::now();
        if buckets.known.len() >= buckets.prune_at.max(PACES_MIN) {
            buckets.known.retain(|_, bucket| {
                let mut level = bucket.level.lock();
                // Who has its turn and nothing to pay holds the line, and not the bucket.
                Arc::strong_count(bucket) > 1 || Arc::strong_count(&bucket.line) > 1 || !level.is_full(now)
            });
            buckets.prune_at = 2 * buckets.known.len();
        }
        let level = Level {
            bytes: burst(rate),
            at: now,
            rate,
        };
        let bucket = Arc::new(Bucket {
            line: Arc::default(),
            level: Mutex::new(level),
        });
        buckets.known.insert(key, bucket.clone());
        bucket
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_lets_through_what_the_rate_gives_and_a_small_burst() {
        let start = Instant::now();
        let mut now = start;
        let mut level = Level {
            bytes: 250.0,
            at: start,
            rate: 1_000,
        };
        let mut passed = 0;
        while now.duration_since(start) < Duration::from_secs(10) {
            match level.take(100, 1_000, now) {
                Ok(()) => passed += 100,
                Err(wait) => now += wait,
            }
        }
        assert!((10_000..=10_500).contains(&passed), "{passed}");
    }

    #[test]
    fn a_burst_does_not_grow_with_idle_time_and_a_refund_is_worth_what_was_paid() {
        let start = Instant::now();
        let mut level = Level {
            bytes: 250.0,
            at: start,
            rate: 1_000,
        };
        assert_eq!(level.take(250, 1_000, start + Duration::from_secs(3600)), Ok(()));
        let wait = level.take(1, 1_000, start + Duration::from_secs(3600)).unwrap_err();
        assert!(wait <= Duration::from_millis(1), "{wait:?}");
        level.bytes += 250.0;
        assert_eq!(level.take(1, 1_000, start + Duration::from_secs(3600)), Ok(()));
    }

    #[test]
    fn a_rate_beyond_any_line_holds_nothing_up() {
        let start = Instant::now();
        for rate in [u64::MAX, u64::MAX / BURST_PERCENT + 1] {
            let mut level = Level {
                bytes: burst(rate),
                at: start,
                rate,
            };
            for _ in 0..1_000 {
                assert_eq!(level.take(1 << 20, rate, start), Ok(()), "{rate}");
            }
        }
    }

    #[test]
    fn buckets_that_nobody_uses_are_dropped() {
        let pace = RateLimiter::default();
        for number in 0..1_000 {
            pace.bucket(Whose::Session(SessionId(number)), Direction::Up, 1_000);
        }
        assert!(pace.0.lock().known.len() <= PACES_MIN + 1);
    }

    #[test]
    fn a_line_in_which_somebody_has_the_turn_stays_the_only_one() {
        let pace = RateLimiter::default();
        let whose = || Whose::Session(SessionId(0));
        let line = || pace.bucket(whose(), Direction::Up, 1_000).line.clone();
        let turn = line().try_lock_owned().unwrap();
        for number in 1..1_000 {
            pace.bucket(Whose::Session(SessionId(number)), Direction::Up, 1_000);
        }
        assert!(line().try_lock_owned().is_err());
        drop(turn);
        assert!(line().try_lock_owned().is_ok());
    }
}
