//! Limits the mail that one tenant sends from this node, whichever of its handlers or accounts causes it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use argosy_model::ids::Name;
use parking_lot::Mutex;

/// The sustained rate.
const TIME_PER_RECIPIENT: Duration = Duration::from_secs(1);
/// How far a tenant can be ahead of that rate without waiting.
const BURST: Duration = Duration::from_secs(1_000);

/// The time at which each tenant's mail so far would have been sent at the sustained rate.
static BUSY_UNTIL: Mutex<BTreeMap<Name, Instant>> = Mutex::new(BTreeMap::new());

/// Returns how long the next message of `tenant` should wait.
pub fn delay(tenant: &Name, now: Instant) -> Duration {
    let until = BUSY_UNTIL.lock().get(tenant).copied().unwrap_or(now);
    until.saturating_duration_since(now + BURST)
}

/// Counts a message, or returns `false` if it must not be sent. A second burst is allowed for senders that cannot wait.
pub fn admit(tenant: &Name, recipients: usize, now: Instant) -> bool {
    let mut all = BUSY_UNTIL.lock();
    all.retain(|_, until| *until > now);
    let until = all.entry(tenant.clone()).or_insert(now);
    let is_admitted = *until < now + 2 * BURST;
    if is_admitted {
        *until += TIME_PER_RECIPIENT * recipients as u32;
    }
    is_admitted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mail_of_a_tenant_waits_and_is_then_refused() {
        let [busy, quiet] = ["busy", "quiet"].map(|name| Name::parse(name).unwrap());
        let now = Instant::now();
        assert!(admit(&busy, 2_000, now));
        assert!(!admit(&busy, 1, now));
        assert_eq!(delay(&busy, now), BURST);
        assert_eq!(delay(&quiet, now), Duration::ZERO);
    }
}
