//! Bandwidth limits per account and service. An account's limit holds across the cluster, so its bucket fills
//! at this node's share of the rate, which `argosy_session::bandwidth` computes.
//!
//! Each limit is a token bucket with a FIFO queue. A call passes through its session's queue, which has no limit, then
//! its account's, then its service's. Each queue admits one call at a time to the next.
//! The sessions of an account therefore share its rate equally, however many calls each has in flight, and so do the
//! accounts of a service.
//!
//! A call waits as long as the bytes ahead of it take at the configured rate. The wait is bounded, because the queued
//! calls are limited in size and rates have a minimum. Rates are read from the latest view at every step.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Restrictions, View, ViewSource, inherit};
use argosy_model::identity::AccountId;
use argosy_model::ids::{Name, SessionId};
use argosy_session::Session;
pub(crate) use argosy_session::bandwidth::Direction;
use argosy_session::bandwidth::Flow;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::limits::{BURST_PERCENT, MIN_BUCKETS_BEFORE_PRUNE, RATE_RECHECK_INTERVAL};

/// Returns the current rates of the session's, the account's and the service's queue, in bytes per second.
pub(crate) fn rates(view: &View, session: &Session, direction: Direction) -> [Option<u64>; 3] {
    let account = session.effective_account(view).ok();
    let of_account = || {
        account
            .iter()
            .flat_map(|account| inherit::rule_sets(view, &account.spec))
            .map(|rules| rules.restrictions)
    };
    let service = view
        .services
        .get(&session.service)
        .map(|object| &object.spec.restrictions);
    let rate_of = |limits: &Restrictions| match direction {
        Direction::Upload => limits.upload_rate,
        Direction::Download => limits.download_rate,
    };
    [None, of_account().filter_map(rate_of).min(), service.and_then(rate_of)].map(|rate| rate.map(|rate| rate.0))
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum BucketOwner {
    Session(SessionId),
    Account(AccountId),
    Service(Name),
}

/// The token buckets of this node.
#[derive(Default)]
pub(crate) struct RateLimiter(Mutex<Buckets>);

#[derive(Default)]
struct Buckets {
    by_owner: HashMap<(BucketOwner, Direction), Arc<Bucket>>,
    /// Number of buckets at which unused ones are pruned.
    prune_at: usize,
}

struct Bucket {
    /// FIFO queue of waiting calls.
    queue: Arc<tokio::sync::Mutex<()>>,
    balance: Mutex<Balance>,
}

/// Token balance of a bucket. It is negative if the last call took more than was available, and the next call then
/// waits for the deficit.
struct Balance {
    bytes: f64,
    updated_at: Instant,
    rate: u64,
}

impl Balance {
    /// Refills at `rate` and takes `bytes` if the balance is positive. Otherwise returns how long to wait.
    fn take(&mut self, bytes: u64, rate: u64, now: Instant) -> Result<(), Duration> {
        self.fill(rate, now);
        if self.bytes <= 0.0 {
            // Wait until the balance reaches one byte.
            return Err(Duration::from_secs_f64((1.0 - self.bytes) / rate as f64));
        }
        self.bytes -= bytes as f64;
        Ok(())
    }

    fn fill(&mut self, rate: u64, now: Instant) {
        let refill = now.saturating_duration_since(self.updated_at).as_secs_f64() * rate as f64;
        self.bytes = (self.bytes + refill).min(burst(rate));
        self.updated_at = now;
        self.rate = rate;
    }

    /// Returns whether the bucket is full, and thus equivalent to a new one.
    fn is_full(&mut self, now: Instant) -> bool {
        self.fill(self.rate, now);
        self.bytes >= burst(self.rate)
    }
}

/// Returns the capacity of a bucket. Saturates, because rates have no upper bound.
fn burst(rate: u64) -> f64 {
    (rate.saturating_mul(BURST_PERCENT) / 100).max(1) as f64
}

/// The buckets from which a call has taken tokens.
#[derive(Default)]
pub(crate) struct Charge(Vec<Arc<Bucket>>);

impl Charge {
    /// Returns the tokens for bytes that were not transferred.
    pub(crate) fn refund(&self, bytes: u64) {
        for bucket in &self.0 {
            bucket.balance.lock().bytes += bytes as f64;
        }
    }
}

/// A request to transfer `bytes`.
struct Request {
    limiter: Arc<RateLimiter>,
    view: ViewSource,
    session: Arc<Session>,
    direction: Direction,
    bytes: u64,
}

impl Request {
    /// Returns the rates of the queue at `index` and of the queues after it.
    fn rates_from(&self, index: usize) -> impl Iterator<Item = Option<u64>> {
        rates(&(self.view)(), &self.session, self.direction)
            .into_iter()
            .skip(index)
    }

    /// Waits in the queue at `index` until its bucket admits the request. Returns the guard that keeps the request at
    /// the head of the queue.
    async fn wait_in_queue(&self, index: usize, owner: BucketOwner, charge: &mut Charge) -> OwnedMutexGuard<()> {
        let shares = &self.session.bandwidth;
        let flow = matches!(owner, BucketOwner::Account(_)).then(|| Flow {
            account: self.session.account_id().clone(),
            direction: self.direction,
        });

        let rate = || {
            let limit = self.rates_from(index).next().flatten()?;
            Some(
                flow.as_ref()
                    .map_or(limit, |flow| shares.share(flow, limit, Instant::now())),
            )
        };

        let bucket = self.limiter.bucket(owner, self.direction, rate().unwrap_or(1));
        let guard = bucket.queue.clone().lock_owned().await;

        while let Some(rate) = rate() {
            let now = Instant::now();
            let taken = bucket.balance.lock().take(self.bytes, rate, now);
            if let Some(flow) = &flow {
                shares.record(flow, taken.is_ok().then_some(self.bytes), now);
            }
            match taken {
                Ok(()) => {
                    charge.0.push(bucket);
                    break;
                }
                Err(wait) => tokio::time::sleep(wait.min(RATE_RECHECK_INTERVAL)).await,
            }
        }

        guard
    }

    /// Passes through every queue up to the last one that has a rate limit, then releases them all. Each queue thus has
    /// at most one request in the later queues.
    async fn acquire(self) -> Charge {
        let mut guards = Vec::new();
        let mut charge = Charge::default();
        let session = BucketOwner::Session(self.session.id);
        let account = BucketOwner::Account(self.session.account_id().clone());
        let service = BucketOwner::Service(self.session.service.clone());
        for (index, owner) in [session, account, service].into_iter().enumerate() {
            if self.rates_from(index).any(|rate| rate.is_some()) {
                guards.push(self.wait_in_queue(index, owner, &mut charge).await);
            }
        }
        charge
    }
}

impl RateLimiter {
    /// Waits until the rate limits admit `bytes`. Calls that must stay in order must be made sequentially.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        view: &ViewSource,
        session: &Arc<Session>,
        direction: Direction,
        bytes: u64,
    ) -> Charge {
        let request = Request {
            limiter: self.clone(),
            view: view.clone(),
            session: session.clone(),
            direction,
            bytes,
        };

        if request.rates_from(0).all(|rate| rate.is_none()) {
            return Charge::default();
        }

        // This future is not polled while its client is not reading responses, which would block everything queued
        // behind it, including other connections of the same session. A separate task leaves the queues regardless. The
        // task is aborted if the caller is dropped.
        let mut task = JoinSet::new();
        task.spawn(request.acquire());
        match task.join_next().await {
            Some(Ok(charge)) => charge,
            _ => Charge::default(),
        }
    }

    fn bucket(&self, owner: BucketOwner, direction: Direction, rate: u64) -> Arc<Bucket> {
        let mut buckets = self.0.lock();
        let key = (owner, direction);
        if let Some(bucket) = buckets.by_owner.get(&key) {
            return bucket.clone();
        }

        let now = Instant::now();
        if buckets.by_owner.len() >= buckets.prune_at.max(MIN_BUCKETS_BEFORE_PRUNE) {
            buckets.by_owner.retain(|_, bucket| {
                let mut balance = bucket.balance.lock();
                // A request with no limit at this level holds only the queue, not the bucket.
                Arc::strong_count(bucket) > 1 || Arc::strong_count(&bucket.queue) > 1 || !balance.is_full(now)
            });
            buckets.prune_at = 2 * buckets.by_owner.len();
        }

        let balance = Balance {
            bytes: burst(rate),
            updated_at: now,
            rate,
        };
        let bucket = Arc::new(Bucket {
            queue: Arc::default(),
            balance: Mutex::new(balance),
        });
        buckets.by_owner.insert(key, bucket.clone());
        bucket
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admits_rate_plus_small_burst() {
        let start = Instant::now();
        let mut now = start;
        let mut balance = Balance {
            bytes: 250.0,
            updated_at: start,
            rate: 1_000,
        };
        let mut passed = 0;
        while now.duration_since(start) < Duration::from_secs(10) {
            match balance.take(100, 1_000, now) {
                Ok(()) => passed += 100,
                Err(wait) => now += wait,
            }
        }
        assert!((10_000..=10_500).contains(&passed), "{passed}");
    }

    #[test]
    fn burst_is_capped_and_refund_restores_tokens() {
        let start = Instant::now();
        let mut balance = Balance {
            bytes: 250.0,
            updated_at: start,
            rate: 1_000,
        };
        assert_eq!(balance.take(250, 1_000, start + Duration::from_secs(3600)), Ok(()));
        let wait = balance.take(1, 1_000, start + Duration::from_secs(3600)).unwrap_err();
        assert!(wait <= Duration::from_millis(1), "{wait:?}");
        balance.bytes += 250.0;
        assert_eq!(balance.take(1, 1_000, start + Duration::from_secs(3600)), Ok(()));
    }

    #[test]
    fn huge_rate_never_throttles() {
        let start = Instant::now();
        for rate in [u64::MAX, u64::MAX / BURST_PERCENT + 1] {
            let mut balance = Balance {
                bytes: burst(rate),
                updated_at: start,
                rate,
            };
            for _ in 0..1_000 {
                assert_eq!(balance.take(1 << 20, rate, start), Ok(()), "{rate}");
            }
        }
    }

    #[test]
    fn prunes_unused_buckets() {
        let limiter = RateLimiter::default();
        for number in 0..1_000 {
            limiter.bucket(BucketOwner::Session(SessionId(number)), Direction::Upload, 1_000);
        }
        assert!(limiter.0.lock().by_owner.len() <= MIN_BUCKETS_BEFORE_PRUNE + 1);
    }

    #[test]
    fn keeps_bucket_whose_queue_is_held() {
        let limiter = RateLimiter::default();
        let owner = || BucketOwner::Session(SessionId(0));
        let queue = || limiter.bucket(owner(), Direction::Upload, 1_000).queue.clone();
        let guard = queue().try_lock_owned().unwrap();
        for number in 1..1_000 {
            limiter.bucket(BucketOwner::Session(SessionId(number)), Direction::Upload, 1_000);
        }
        assert!(queue().try_lock_owned().is_err());
        drop(guard);
        assert!(queue().try_lock_owned().is_ok());
    }
}
