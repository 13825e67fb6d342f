//! The recent traffic of a node: totals for each minute of the last hour, and the current rate of each session.
//!
//! It is kept in memory only, for the console's charts. Longer histories come from the metrics.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Journal;
use argosy_events::counters::Traffic;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::SessionId;
use argosy_session::Registry;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Time between two samples, and thus the time over which the rate of a session is averaged.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Number of minutes that a node remembers.
pub const MINUTES: i64 = 60;
/// Length of a minute.
pub const MINUTE_MILLIS: i64 = 60_000;

/// What happened in one minute.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Minute {
    /// The totals.
    #[serde(flatten)]
    pub traffic: Traffic,
    /// The highest number of open sessions in any sample.
    pub sessions: usize,
}

/// Minutes by their number since the Unix epoch, in cluster time.
pub type Minutes = BTreeMap<i64, Minute>;

/// The bytes that a session has received and sent, in that order.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    total: (u64, u64),
    per_second: (u64, u64),
}

/// Samples the traffic of this node.
#[derive(Debug, Default)]
pub struct TrafficSampler {
    minutes: Mutex<Minutes>,
    sessions: Mutex<HashMap<SessionId, Progress>>,
}

impl TrafficSampler {
    /// Takes samples indefinitely.
    pub async fn run(self: Arc<Self>, registry: Arc<Registry>, journal: Journal, clock: Clock) {
        loop {
            let started = Instant::now();
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            let traffic = journal.counters().take_traffic();
            self.sample(&registry, traffic, clock.now(), started.elapsed());
        }
    }

    /// Adds `traffic`, which occurred in the time `elapsed` since the previous sample.
    pub(crate) fn sample(&self, registry: &Registry, traffic: Traffic, now: UnixMillis, elapsed: Duration) {
        let live = registry.list();
        let rate = |new: u64, old: u64| (new.saturating_sub(old) as f64 / elapsed.as_secs_f64()) as u64;
        let mut sessions = self.sessions.lock();
        let progress = live.iter().map(|session| {
            let total = session.bytes();
            let old = sessions.get(&session.id).copied().unwrap_or_default();
            let per_second = (rate(total.0, old.total.0), rate(total.1, old.total.1));
            (session.id, Progress { total, per_second })
        });
        *sessions = progress.collect();

        let current = now.0.div_euclid(MINUTE_MILLIS);
        let mut minutes = self.minutes.lock();
        minutes.retain(|number, _| (0..MINUTES).contains(&(current - number)));
        let minute = minutes.entry(current).or_default();
        minute.traffic.add(traffic);
        minute.sessions = minute.sessions.max(live.len());
    }

    /// Returns the minutes in which this node was running.
    pub fn minutes(&self) -> Minutes {
        self.minutes.lock().clone()
    }

    /// Returns the bytes per second that a session received and sent between the last two samples.
    pub fn rates(&self, session: SessionId) -> (u64, u64) {
        let progress = self.sessions.lock().get(&session).copied();
        progress.unwrap_or_default().per_second
    }
}
