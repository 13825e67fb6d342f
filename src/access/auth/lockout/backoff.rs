//! Exponential backoff after failed logins, per address and per account.
//!
//! The protocol servers close connections after too many attempts, and `throttle` shares the counts between nodes.

use std::net::IpAddr;
use std::time::Duration;

use argosy_model::catalog::Settings;
use argosy_util::address::client_network;
use argosy_util::backoff;
use argosy_util::text::truncate;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::throttle::PrefixWindow;
use crate::bounded_map::BoundedMap;
use crate::limits::{FAILURE_WINDOW, MAX_FAILURE_COUNTERS, MAX_LOGIN_DELAY, MAX_USERNAME_CHARS};

/// The key of a failed login counter.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum FailureKey {
    /// A client address. IPv6 addresses are grouped by /64, because one customer usually has the entire network.
    Address(IpAddr),
    /// An IPv6 prefix. Its failures can lead to a ban but never cause a delay, because many customers may share the
    /// prefix.
    Prefix(PrefixWindow),
    /// A username, whether or not the account exists.
    Account(String),
    /// A username tried from outside the account's allowed networks. These failures do not delay the account's owner,
    /// but outside clients see the same delay as for an account that does not exist.
    OutsideNetworks(String),
    /// A username tried from one address. A successful login from that address subtracts this count from the account's.
    AccountAndAddress(String, IpAddr),
    /// A client address whose latest failures the leader has not acknowledged.
    Unreported(IpAddr),
}

impl FailureKey {
    pub(crate) fn address(client_ip: IpAddr) -> Self {
        Self::Address(client_network(client_ip).addr())
    }

    pub(crate) fn unreported(client_ip: IpAddr) -> Self {
        Self::Unreported(client_network(client_ip).addr())
    }

    pub(crate) fn account(username: &str) -> Self {
        Self::Account(truncate_username(username))
    }

    pub(crate) fn outside(username: &str) -> Self {
        Self::OutsideNetworks(truncate_username(username))
    }

    pub(crate) fn account_and_address(username: &str, client_ip: IpAddr) -> Self {
        Self::AccountAndAddress(truncate_username(username), client_network(client_ip).addr())
    }
}

#[derive(Debug, Clone, Copy)]
struct Counter {
    /// Failures seen by this node.
    failures: u32,
    /// The part of `failures` that has already caused a ban. These still add to the delay but cannot cause another ban.
    settled: u32,
    /// Failures seen by other nodes, as last reported by the leader.
    remote: u32,
    last_failure: Instant,
}

/// Counters of recent failed logins.
#[derive(Debug)]
pub struct FailureCounters {
    table: Mutex<BoundedMap<FailureKey, Counter>>,
}

impl Default for FailureCounters {
    fn default() -> Self {
        Self {
            table: Mutex::new(BoundedMap::new(MAX_FAILURE_COUNTERS)),
        }
    }
}

impl FailureCounters {
    fn lock(&self) -> MutexGuard<'_, BoundedMap<FailureKey, Counter>> {
        self.table.lock()
    }

    /// Returns the delay for the next attempt, which is the longest delay of any of `keys`.
    pub(crate) fn max_delay(&self, keys: &[FailureKey], settings: &Settings, now: Instant) -> Duration {
        let table = self.lock();
        keys.iter()
            .filter_map(|key| table.get(key))
            .map(|count| backoff_delay(*count, settings, now))
            .max()
            .unwrap_or_default()
    }

    /// Records a failure for `key` and returns this node's new count.
    pub(crate) fn record(&self, key: FailureKey, now: Instant) -> u32 {
        let mut table = self.lock();
        let previous = table.get(&key).filter(|count| is_within_window(**count, now));
        let count = Counter {
            failures: previous.map_or(0, |count| count.failures).saturating_add(1),
            settled: previous.map_or(0, |count| count.settled),
            remote: previous.map_or(0, |count| count.remote),
            last_failure: now,
        };
        table.insert(key, count);
        count.failures
    }

    /// Returns the number of failures for `key` on this node that have not caused a ban yet.
    pub(crate) fn unsettled(&self, key: &FailureKey, now: Instant) -> u32 {
        let table = self.lock();
        let count = table.get(key).filter(|count| is_within_window(**count, now));
        count.map_or(0, |count| count.failures.saturating_sub(count.settled))
    }

    /// Marks all current failures for `key` as having caused a ban.
    pub(crate) fn settle(&self, key: &FailureKey) {
        let mut table = self.lock();
        if let Some(count) = table.get(key).copied() {
            let settled = count.failures;
            table.insert(key.clone(), Counter { settled, ..count });
        }
    }

    /// Returns the number of failures for `key` on this node that have already caused a ban.
    pub(crate) fn settled(&self, key: &FailureKey) -> u32 {
        self.lock().get(key).map_or(0, |count| count.settled)
    }

    /// Returns the number of failures for `key` on all nodes, as far as this node knows.
    pub(crate) fn cluster_total(&self, key: &FailureKey, now: Instant) -> u32 {
        let table = self.lock();
        let count = table.get(key).filter(|count| is_within_window(**count, now));
        count.map_or(0, |count| count.failures.saturating_add(count.remote))
    }

    /// Stores the cluster-wide `total` for `key`, as reported by the leader.
    pub(crate) fn set_cluster_total(&self, key: FailureKey, total: u32) {
        let mut table = self.lock();
        if let Some(count) = table.get(&key).copied() {
            let remote = total.saturating_sub(count.failures);
            table.insert(key, Counter { remote, ..count });
        }
    }

    /// Removes the counter for `key`.
    pub(crate) fn reset(&self, key: &FailureKey) {
        self.lock().remove(key);
    }

    /// Reduces the counters after a successful login. Returns the account's remaining count, or `None` if the account
    /// had no failures from this address.
    ///
    /// Only the account's failures from this address are removed. Otherwise the owner's logins would reset an
    /// attacker's count, and the shorter delay would reveal that the account is in use.
    ///
    /// The address's count drops by one, and only if the account had failed from it or `credit_address` is set.
    /// Otherwise an attacker could log in to their own account to offset guesses at other accounts.
    pub(crate) fn record_success(&self, username: &str, client_ip: IpAddr, credit_address: bool) -> Option<u32> {
        let mut table = self.lock();
        let from_address = table.remove(&FailureKey::account_and_address(username, client_ip));
        let remaining = from_address.map(|from_address| {
            let account = FailureKey::account(username);
            let Some(count) = table.remove(&account) else { return 0 };
            let failures = count.failures.saturating_sub(from_address.failures);
            if failures > 0 || count.remote > 0 {
                let settled = count.settled.min(failures);
                let remaining = Counter {
                    failures,
                    settled,
                    ..count
                };
                table.insert(account, remaining);
            }
            failures
        });

        let address = FailureKey::address(client_ip);
        let should_decrement = remaining.is_some() || credit_address;
        if let Some(count) = table.get(&address).copied()
            && should_decrement
        {
            match count.failures {
                0 | 1 => {
                    table.remove(&address);
                }
                failures => table.insert(
                    address,
                    Counter {
                        failures: failures - 1,
                        ..count
                    },
                ),
            }
        }

        remaining
    }
}

/// Truncates a username for use as a counter key.
pub(crate) fn truncate_username(username: &str) -> String {
    truncate(username, MAX_USERNAME_CHARS)
}

fn is_within_window(count: Counter, now: Instant) -> bool {
    now.duration_since(count.last_failure) < FAILURE_WINDOW
}

/// Returns a delay that doubles with each failure up to the maximum, and is zero once the failure window has passed.
fn backoff_delay(count: Counter, settings: &Settings, now: Instant) -> Duration {
    if !is_within_window(count, now) {
        return Duration::ZERO;
    }
    let failures = count.failures.saturating_add(count.remote);
    backoff::delay(
        settings.login_delay.0,
        MAX_LOGIN_DELAY.max(settings.login_delay.0),
        failures,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    impl FailureCounters {
        fn delay(&self, username: &str, client_ip: IpAddr, settings: &Settings, now: Instant) -> Duration {
            self.max_delay(
                &[FailureKey::address(client_ip), FailureKey::account(username)],
                settings,
                now,
            )
        }

        fn record_all(&self, username: &str, client_ip: IpAddr, now: Instant) {
            self.record(FailureKey::address(client_ip), now);
            self.record(FailureKey::account(username), now);
            self.record(FailureKey::account_and_address(username, client_ip), now);
        }
    }

    const CLIENT_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const OTHER_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    #[test]
    fn delay_doubles_up_to_maximum() {
        let failures = FailureCounters::default();
        let settings = Settings::default();
        let now = Instant::now();
        let mut delays = Vec::new();
        for _ in 0..8 {
            delays.push(failures.delay("alice", CLIENT_IP, &settings, now).as_millis());
            failures.record_all("alice", CLIENT_IP, now);
        }
        assert_eq!(delays, [0, 500, 1000, 2000, 4000, 8000, 10_000, 10_000]);
    }

    #[test]
    fn delay_applies_per_account_and_per_address() {
        let failures = FailureCounters::default();
        let settings = Settings::default();
        let now = Instant::now();
        failures.record_all("alice", CLIENT_IP, now);
        for (username, client_ip, millis) in [
            ("alice", OTHER_IP, 500),
            ("bob", CLIENT_IP, 500),
            ("bob", OTHER_IP, 0),
            ("alice", CLIENT_IP, 500),
        ] {
            let delay = failures.delay(username, client_ip, &settings, now).as_millis();
            assert_eq!(delay, millis, "{username} from {client_ip}");
        }
    }

    #[test]
    fn success_clears_account_but_only_decrements_address() {
        let failures = FailureCounters::default();
        let settings = Settings::default();
        let now = Instant::now();
        for _ in 0..3 {
            failures.record_all("alice", CLIENT_IP, now);
        }
        failures.record_success("alice", CLIENT_IP, false);
        assert_eq!(failures.delay("alice", OTHER_IP, &settings, now), Duration::ZERO);
        assert_eq!(
            failures.delay("bob", CLIENT_IP, &settings, now),
            Duration::from_millis(1000)
        );
    }

    #[test]
    fn success_decrements_address_only_after_typo_or_with_credit() {
        let failures = FailureCounters::default();
        let now = Instant::now();
        let address_count = || failures.unsettled(&FailureKey::address(CLIENT_IP), now);
        for _ in 0..3 {
            failures.record_all("alice", CLIENT_IP, now);
        }
        failures.record_success("mallory", CLIENT_IP, false);
        assert_eq!(address_count(), 3);
        failures.record_success("bob", CLIENT_IP, true);
        assert_eq!(address_count(), 2);
        failures.record_success("alice", CLIENT_IP, false);
        assert_eq!(address_count(), 1);
    }

    #[test]
    fn failures_expire_after_window() {
        let failures = FailureCounters::default();
        let settings = Settings::default();
        let now = Instant::now();
        failures.record_all("alice", CLIENT_IP, now);
        let later = now + Duration::from_secs(900);
        assert_eq!(failures.delay("alice", CLIENT_IP, &settings, later), Duration::ZERO);
        failures.record_all("alice", CLIENT_IP, later);
        assert_eq!(
            failures.delay("alice", CLIENT_IP, &settings, later),
            Duration::from_millis(500)
        );
    }

    #[test]
    fn groups_ipv6_by_network_and_mapped_addresses_as_ipv4() {
        let failures = FailureCounters::default();
        let settings = Settings::default();
        let now = Instant::now();
        failures.record_all("a", "2001:db8::1".parse().unwrap(), now);
        failures.record_all("b", "::ffff:192.0.2.1".parse().unwrap(), now);
        for client_ip in ["2001:db8::ffff:1", "192.0.2.1"] {
            let delay = failures.delay("c", client_ip.parse().unwrap(), &settings, now);
            assert_eq!(delay, Duration::from_millis(500), "{client_ip}");
        }
    }

    #[test]
    fn remote_failures_add_to_delay_but_not_local_count() {
        let failures = FailureCounters::default();
        let settings = Settings::default();
        let now = Instant::now();
        let key = FailureKey::address(CLIENT_IP);
        assert_eq!(failures.record(key.clone(), now), 1);
        failures.set_cluster_total(key.clone(), 4);
        assert_eq!(failures.delay("x", CLIENT_IP, &settings, now), Duration::from_secs(4));
        assert_eq!(failures.unsettled(&key, now), 1);
        failures.reset(&key);
        failures.set_cluster_total(key.clone(), 4);
        assert_eq!(failures.delay("x", CLIENT_IP, &settings, now), Duration::ZERO);
    }
}
