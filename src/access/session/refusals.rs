//! Counts the logins that a service has refused because it had no room for another session.

use std::collections::BTreeMap;

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use parking_lot::Mutex;

/// Time after the last refusal for which a service counts as full, in milliseconds.
const RECENT_MILLIS: i64 = 10 * 60 * 1000;

/// The refusals of one service on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusals {
    /// Their number since the node has started.
    pub count: u64,
    /// The limit at the last one.
    pub limit: u32,
    /// The time of the last one.
    pub last: UnixMillis,
}

impl Refusals {
    /// Returns whether there was one in the last ten minutes.
    pub fn are_recent(&self, now: UnixMillis) -> bool {
        now.0 - self.last.0 < RECENT_MILLIS
    }
}

/// The refusals of each service.
#[derive(Debug, Default)]
pub struct RefusalLog(Mutex<BTreeMap<Name, Refusals>>);

impl RefusalLog {
    /// Counts a refusal, and logs the first of a series.
    pub(crate) fn record(&self, service: &Name, limit: u32, now: UnixMillis) {
        let mut services = self.0.lock();
        let earlier = services.get(service);
        if !earlier.is_some_and(|earlier| earlier.are_recent(now)) {
            tracing::warn!(%service, limit, "the service has reached its session limit, and refuses logins");
        }

        let count = earlier.map_or(0, |earlier| earlier.count) + 1;
        services.insert(
            service.clone(),
            Refusals {
                count,
                limit,
                last: now,
            },
        );
    }

    /// Returns the refusals of `service`, if there were any.
    pub fn of(&self, service: &Name) -> Option<Refusals> {
        self.0.lock().get(service).copied()
    }
}
