//! Failed logins make the next try wait, by address and by account, longer each time.
//!
//! Closing a connection after too many tries is left to the protocols; sharing the counts between nodes, to `throttle`.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use argosy_model::catalog::Settings;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::throttle::Wider;
use crate::bounded_map::Table;
use crate::limits::{CLAIM_CHARS_MAX, FAILURES_MAX};

/// Whose failures are counted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Whose {
    /// An address; an IPv6 one counts by its /64, which one customer holds as a whole.
    Address(IpAddr),
    /// A wider IPv6 network. It is banned in the end, and delays nobody before: its customers have not all guessed.
    Wider(Wider),
    /// What was claimed, known or not.
    Account(String),
    /// What was claimed from where its account may not be used: nobody there delays its owner, and all there wait as
    /// they would for a name that does not exist.
    Outside(String),
    /// What was claimed from one address: so much of the account's count a login from there takes back.
    AccountFrom(String, IpAddr),
}

impl Whose {
    pub(crate) fn address(from: IpAddr) -> Self {
        Self::Address(counted(from))
    }

    pub(crate) fn account(claimed: &str) -> Self {
        Self::Account(bounded(claimed))
    }

    pub(crate) fn outside(claimed: &str) -> Self {
        Self::Outside(bounded(claimed))
    }

    pub(crate) fn account_from(claimed: &str, from: IpAddr) -> Self {
        Self::AccountFrom(bounded(claimed), counted(from))
    }
}

#[derive(Debug, Clone, Copy)]
struct Count {
    /// Seen by this node.
    failures: u32,
    /// Of these, as many as a ban was made for: they go on to delay, and earn nothing else.
    settled: u32,
    /// Seen by the others, as the leader last said.
    elsewhere: u32,
    last: Instant,
}

/// Who failed how often of late.
#[derive(Debug)]
pub struct Failures {
    table: Mutex<Table<Whose, Count>>,
}

impl Default for Failures {
    fn default() -> Self {
        Self {
            table: Mutex::new(Table::new(FAILURES_MAX)),
        }
    }
}

impl Failures {
    fn lock(&self) -> MutexGuard<'_, Table<Whose, Count>> {
        self.table.lock()
    }

    /// How long the next try has to wait: the longest of what all of `concerned` have earned.
    pub(crate) fn delay_of(&self, concerned: &[Whose], settings: &Settings, now: Instant) -> Duration {
        let table = self.lock();
        concerned
            .iter()
            .filter_map(|whose| table.get(whose))
            .map(|count| earned(*count, settings, now))
            .max()
            .unwrap_or_default()
    }

    /// Counts a failure of `whose`; how many this node has seen now.
    pub(crate) fn record(&self, whose: Whose, settings: &Settings, now: Instant) -> u32 {
        let mut table = self.lock();
        let before = table.get(&whose).filter(|count| is_fresh(**count, settings, now));
        let count = Count {
            failures: before.map_or(0, |count| count.failures).saturating_add(1),
            settled: before.map_or(0, |count| count.settled),
            elsewhere: before.map_or(0, |count| count.elsewhere),
            last: now,
        };
        table.put(whose, count);
        count.failures
    }

    /// How many failures of `whose` this node has seen for which no ban was made.
    pub(crate) fn seen(&self, whose: &Whose, settings: &Settings, now: Instant) -> u32 {
        let table = self.lock();
        let count = table.get(whose).filter(|count| is_fresh(**count, settings, now));
        count.map_or(0, |count| count.failures.saturating_sub(count.settled))
    }

    /// A ban was made for what `whose` has failed until now.
    pub(crate) fn settle(&self, whose: &Whose) {
        let mut table = self.lock();
        if let Some(count) = table.get(whose).copied() {
            let settled = count.failures;
            table.put(whose.clone(), Count { settled, ..count });
        }
    }

    /// For how many of the failures of `whose` that this node has seen a ban was made.
    pub(crate) fn settled(&self, whose: &Whose) -> u32 {
        self.lock().get(whose).map_or(0, |count| count.settled)
    }

    /// How many failures of `whose` this node knows of, those that the leader told of among them.
    pub(crate) fn everywhere(&self, whose: &Whose, settings: &Settings, now: Instant) -> u32 {
        let table = self.lock();
        let count = table.get(whose).filter(|count| is_fresh(**count, settings, now));
        count.map_or(0, |count| count.failures.saturating_add(count.elsewhere))
    }

    /// The leader counts `total` failures of `whose` on all nodes.
    pub(crate) fn learn(&self, whose: Whose, total: u32) {
        let mut table = self.lock();
        if let Some(count) = table.get(&whose).copied() {
            let elsewhere = total.saturating_sub(count.failures);
            table.put(whose, Count { elsewhere, ..count });
        }
    }

    /// Forgets the failures of `whose`.
    pub(crate) fn forget(&self, whose: &Whose) {
        self.lock().remove(whose);
    }

    /// A login held: the account is forgiven what failed from there. What failed elsewhere stays, or its owner's logins
    /// would pay for guesses, and their delay would tell that somebody signs in by this name. The address is forgiven one
    /// failure, not all, and only where the account had failed or still `forgives`, or an account of one's own would pay
    /// for guesses at others. If there was anything to forgive the account: how many failures it has left.
    pub(crate) fn forgive(&self, claimed: &str, from: IpAddr, forgives: bool) -> Option<u32> {
        let mut table = self.lock();
        let own = table.remove(&Whose::account_from(claimed, from));
        let left = own.map(|own| {
            let account = Whose::account(claimed);
            let Some(count) = table.remove(&account) else { return 0 };
            let failures = count.failures.saturating_sub(own.failures);
            if failures > 0 || count.elsewhere > 0 {
                let settled = count.settled.min(failures);
                let left = Count {
                    failures,
                    settled,
                    ..count
                };
                table.put(account, left);
            }
            failures
        });
        let address = Whose::address(from);
        let is_forgiven = left.is_some() || forgives;
        if let Some(count) = table.get(&address).copied().filter(|_| is_forgiven) {
            match count.failures {
                0 | 1 => {
                    table.remove(&address);
                }
                failures => table.put(
                    address,
                    Count {
                        failures: failures - 1,
                        ..count
                    },
                ),
            }
        }
        left
    }
}

/// A claimed name as it is counted.
pub(crate) fn bounded(claimed: &str) -> String {
    claimed.chars().take(CLAIM_CHARS_MAX).collect()
}

/// What `from` counts as: itself, or the /64 of an IPv6 address.
fn counted(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V6(address) if !is_translated(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        address => address,
    }
}

/// Whether a translator made `address` of an IPv4 one (RFC 6052, RFC 8215). All that it serves lie in one network, which
/// none of them holds: each counts by itself, as it would by IPv4.
pub(crate) fn is_translated(address: Ipv6Addr) -> bool {
    matches!(
        address.segments(),
        [0x64, 0xff9b, 0, 0, 0, 0, ..] | [0x64, 0xff9b, 1, ..]
    )
}

fn is_fresh(count: Count, settings: &Settings, now: Instant) -> bool {
    now.duration_since(count.last) < settings.failure_window.0
}

/// Doubles with each failure, up to the maximum; forgotten after the memory.
fn earned(count: Count, settings: &Settings, now: Instant) -> Duration {
    if !is_fresh(count, settings, now) {
        return Duration::ZERO;
    }
    let failures = count.failures.saturating_add(count.elsewhere);
    let doublings = failures.saturating_sub(1).min(31);
    let delay = settings.login_delay.0.saturating_mul(1 << doublings);
    delay.min(settings.max_login_delay.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Failures {
        fn delay(&self, claimed: &str, from: IpAddr, settings: &Settings, now: Instant) -> Duration {
            self.delay_of(&[Whose::address(from), Whose::account(claimed)], settings, now)
        }

        fn both(&self, claimed: &str, from: IpAddr, settings: &Settings, now: Instant) {
            self.record(Whose::address(from), settings, now);
            self.record(Whose::account(claimed), settings, now);
            self.record(Whose::account_from(claimed, from), settings, now);
        }
    }

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const THERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    #[test]
    fn the_delay_doubles_up_to_its_maximum() {
        let (failures, settings, now) = (Failures::default(), Settings::default(), Instant::now());
        let mut seen = Vec::new();
        for _ in 0..8 {
            seen.push(failures.delay("alice", HERE, &settings, now).as_millis());
            failures.both("alice", HERE, &settings, now);
        }
        assert_eq!(seen, [0, 500, 1000, 2000, 4000, 8000, 10_000, 10_000]);
    }

    #[test]
    fn an_account_is_protected_from_many_addresses_and_an_address_pays_for_many_accounts() {
        let (failures, settings, now) = (Failures::default(), Settings::default(), Instant::now());
        failures.both("alice", HERE, &settings, now);
        for (claimed, from, millis) in [
            ("alice", THERE, 500),
            ("bob", HERE, 500),
            ("bob", THERE, 0),
            ("alice", HERE, 500),
        ] {
            let delay = failures.delay(claimed, from, &settings, now).as_millis();
            assert_eq!(delay, millis, "{claimed} from {from}");
        }
    }

    #[test]
    fn a_login_that_holds_clears_the_account_but_not_all_of_the_address() {
        let (failures, settings, now) = (Failures::default(), Settings::default(), Instant::now());
        for _ in 0..3 {
            failures.both("alice", HERE, &settings, now);
        }
        failures.forgive("alice", HERE, false);
        assert_eq!(failures.delay("alice", THERE, &settings, now), Duration::ZERO);
        assert_eq!(failures.delay("bob", HERE, &settings, now), Duration::from_millis(1000));
    }

    #[test]
    fn an_address_is_forgiven_by_who_mistyped_and_by_who_still_forgives() {
        let (failures, settings, now) = (Failures::default(), Settings::default(), Instant::now());
        let seen = || failures.seen(&Whose::address(HERE), &settings, now);
        for _ in 0..3 {
            failures.both("alice", HERE, &settings, now);
        }
        failures.forgive("mallory", HERE, false);
        assert_eq!(seen(), 3);
        failures.forgive("bob", HERE, true);
        assert_eq!(seen(), 2);
        failures.forgive("alice", HERE, false);
        assert_eq!(seen(), 1);
    }

    #[test]
    fn failures_are_forgotten_after_the_memory() {
        let (failures, settings, now) = (Failures::default(), Settings::default(), Instant::now());
        failures.both("alice", HERE, &settings, now);
        let later = now + Duration::from_secs(900);
        assert_eq!(failures.delay("alice", HERE, &settings, later), Duration::ZERO);
        failures.both("alice", HERE, &settings, later);
        assert_eq!(
            failures.delay("alice", HERE, &settings, later),
            Duration::from_millis(500)
        );
    }

    #[test]
    fn an_ipv6_peer_counts_by_its_network_and_a_mapped_one_as_ipv4() {
        let (failures, settings, now) = (Failures::default(), Settings::default(), Instant::now());
        failures.both("a", "2001:db8::1".parse().unwrap(), &settings, now);
        failures.both("b", "::ffff:192.0.2.1".parse().unwrap(), &settings, now);
        for from in ["2001:db8::ffff:1", "192.0.2.1"] {
            let delay = failures.delay("c", from.parse().unwrap(), &settings, now);
            assert_eq!(delay, Duration::from_millis(500), "{from}");
        }
    }

    #[test]
    fn failures_seen_elsewhere_count_for_the_delay_and_not_as_seen_here() {
        let (failures, settings, now) = (Failures::default(), Settings::default(), Instant::now());
        let whose = Whose::address(HERE);
        assert_eq!(failures.record(whose.clone(), &settings, now), 1);
        failures.learn(whose.clone(), 4);
        assert_eq!(failures.delay("x", HERE, &settings, now), Duration::from_secs(4));
        assert_eq!(failures.seen(&whose, &settings, now), 1);
        failures.forget(&whose);
        failures.learn(whose.clone(), 4);
        assert_eq!(failures.delay("x", HERE, &settings, now), Duration::ZERO);
    }
}
