//! Delays authentication failures by source address. The delay grows with the number of failures.
//!
//! Tokens have 256 random bits, so this only limits the load that guessing puts on the node. Valid tokens are never
//! delayed, because an attacker behind the same address could otherwise lock administrators out.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_net::LogLimiter;
use argosy_util::address::client_network;
use argosy_util::backoff;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::limits;

/// Recent authentication failures by address.
pub struct TokenThrottle {
    by_address: Mutex<HashMap<IpAddr, (u32, UnixMillis)>>,
    /// Limits the number of rejections that are being delayed at the same time.
    pub(crate) delay_permits: Arc<Semaphore>,
    /// Limits the rate at which failures are written to the journal.
    pub log_limiter: LogLimiter,
}

impl Default for TokenThrottle {
    fn default() -> Self {
        Self {
            by_address: Mutex::default(),
            delay_permits: Arc::new(Semaphore::new(limits::MAX_DELAYED_REJECTIONS)),
            log_limiter: LogLimiter::default(),
        }
    }
}

impl TokenThrottle {
    /// Counts a failure and waits for the resulting delay. Returns `false` without waiting if too many requests are
    /// already being delayed.
    pub async fn delay(&self, address: IpAddr, now: UnixMillis) -> bool {
        let delay = self.record_failure(address, now);
        if delay.is_zero() {
            return true;
        }
        let Ok(_permit) = self.delay_permits.try_acquire() else {
            return false;
        };
        tokio::time::sleep(delay).await;
        true
    }

    /// Counts a failure and returns its delay.
    fn record_failure(&self, address: IpAddr, now: UnixMillis) -> Duration {
        let mut failures = self.by_address.lock();
        let is_recent = |last_failure: UnixMillis| now.0.saturating_sub(last_failure.0) < limits::FAILURE_WINDOW_MILLIS;
        let address = client_network(address).addr();
        if failures.len() >= limits::MAX_THROTTLED_ADDRESSES && !failures.contains_key(&address) {
            failures.retain(|_, (_, last_failure)| is_recent(*last_failure));
            if failures.len() >= limits::MAX_THROTTLED_ADDRESSES {
                // This many addresses at once indicate an attack, so every new address gets the longest delay.
                return limits::MAX_FAILURE_DELAY;
            }
        }
        let (count, last_failure) = failures.entry(address).or_insert((0, now));
        *count = if is_recent(*last_failure) {
            count.saturating_add(1)
        } else {
            1
        };
        *last_failure = now;
        match count.checked_sub(limits::UNDELAYED_FAILURES) {
            None | Some(0) => Duration::ZERO,
            Some(excess) => backoff::delay(limits::INITIAL_FAILURE_DELAY, limits::MAX_FAILURE_DELAY, excess),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_to_limit_and_resets() {
        let throttle = TokenThrottle::default();
        let address: IpAddr = "192.0.2.1".parse().unwrap();
        let millis: Vec<_> = (0..12)
            .map(|index| throttle.record_failure(address, UnixMillis(index)).as_millis())
            .collect();
        assert_eq!(millis, [0, 0, 0, 100, 200, 400, 800, 1600, 2000, 2000, 2000, 2000]);
        let later = UnixMillis(limits::FAILURE_WINDOW_MILLIS * 2);
        assert!(throttle.record_failure(address, later).is_zero());
    }

    #[test]
    fn groups_ipv6_addresses_by_prefix() {
        let throttle = TokenThrottle::default();
        let count = |text: &str| {
            throttle
                .record_failure(text.parse().unwrap(), UnixMillis(0))
                .as_millis()
        };
        assert_eq!(count("2001:db8::1"), 0);
        assert_eq!(count("2001:db8::2"), 0);
        assert_eq!(count("2001:db8::3"), 0);
        assert_eq!(count("2001:db8::4"), 100);
        assert_eq!(count("2001:db8:0:1::4"), 0);
    }

    #[test]
    fn limits_number_of_tracked_addresses() {
        let throttle = TokenThrottle::default();
        for index in 0..limits::MAX_THROTTLED_ADDRESSES + 10 {
            let address = std::net::Ipv4Addr::from(u32::try_from(index).unwrap());
            throttle.record_failure(address.into(), UnixMillis(0));
        }
        assert_eq!(throttle.by_address.lock().len(), limits::MAX_THROTTLED_ADDRESSES);
    }
}
