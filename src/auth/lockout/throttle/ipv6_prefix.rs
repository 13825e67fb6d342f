//! Who holds many IPv6 networks has no fresh tries in each: failed logins count for the wider networks around too.
//!
//! Counting them is left to the tables that count addresses; what a ban of a wider network keeps out, to `bans`.

use std::net::IpAddr;

use argosy_model::catalog::Settings;
use argosy_model::clock::UnixMillis;
use ipnet::Ipv6Net;
use serde::{Deserialize, Serialize};

use crate::limits::WIDER_NETWORKS;
use crate::lockout::backoff::is_translated;

/// A wider network during one span of time. Each span counts by itself: in a network of many customers somebody always
/// mistypes, and a count that only a pause ends would grow for days, up to a ban that nobody has earned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Wider {
    /// The network.
    pub network: Ipv6Net,
    /// Which span, counted from 1970.
    pub span: i64,
}

impl Wider {
    /// Those around `from` at `now`, the narrowest first; none around an IPv4 address, translated or not.
    pub(super) fn around(from: IpAddr, settings: &Settings, now: UnixMillis) -> Vec<Self> {
        let networks = WIDER_NETWORKS.iter();
        let wider = networks.filter_map(|(bits, _)| Self::of(from, *bits, settings, now));
        wider.collect()
    }

    /// The /64 of `from` itself: how much of what the wider networks count came from it. It is banned by another count.
    pub(super) fn within(from: IpAddr, settings: &Settings, now: UnixMillis) -> Option<Self> {
        Self::of(from, 64, settings, now)
    }

    fn of(from: IpAddr, bits: u8, settings: &Settings, now: UnixMillis) -> Option<Self> {
        let IpAddr::V6(address) = from.to_canonical() else {
            return None;
        };
        if is_translated(address) {
            return None;
        }
        let network = Ipv6Net::new(address, bits).ok()?.trunc();
        let span = now.0.div_euclid(i64::from(span_seconds(settings)) * 1000);
        Some(Self { network, span })
    }

    /// The failed logins that ban it; 0: none do.
    pub(super) fn failures_max(self, settings: &Settings) -> u32 {
        let mut known = WIDER_NETWORKS.iter();
        let times = known.find(|(bits, _)| *bits == self.network.prefix_len());
        let times = times.map_or(0, |(_, times)| *times);
        settings.throttle.max_failures_per_address.saturating_mul(times)
    }
}

/// How long a span is: no longer than a ban lasts, so that within one no address comes back from its ban to add more.
pub(super) fn span_seconds(settings: &Settings) -> u32 {
    let span = settings.throttle.ban_duration.min(settings.failure_window);
    u32::try_from(span.0.as_secs()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use argosy_model::units::TimeSpan;

    use super::*;

    #[test]
    fn an_ipv6_address_counts_for_the_networks_around_it_and_an_ipv4_one_for_none() {
        let settings = Settings::default();
        for (from, expected) in [
            ("2001:db8:1:2345::9", vec!["2001:db8:1:2300::/56", "2001:db8:1::/48"]),
            ("192.0.2.1", vec![]),
            ("::ffff:192.0.2.1", vec![]),
            ("64:ff9b::192.0.2.1", vec![]),
        ] {
            let wider = Wider::around(from.parse().unwrap(), &settings, UnixMillis(0));
            let networks: Vec<_> = wider.iter().map(|wider| wider.network.to_string()).collect();
            assert_eq!(networks, expected, "{from}");
        }
    }

    #[test]
    fn each_span_counts_by_itself() {
        let settings = Settings::default();
        let from = "2001:db8::1".parse().unwrap();
        let spans = [0, 899_999, 900_000].map(|at| Wider::around(from, &settings, UnixMillis(at))[0].span);
        assert_eq!(spans, [0, 0, 1]);
    }

    #[test]
    fn a_span_is_no_longer_than_a_ban_or_the_memory() {
        for (ban, memory, expected) in [(900, 900, 900), (60, 900, 60), (900, 30, 30), (0, 900, 1)] {
            let mut settings = Settings {
                failure_window: TimeSpan::secs(memory),
                ..Settings::default()
            };
            settings.throttle.ban_duration = TimeSpan::secs(ban);
            assert_eq!(span_seconds(&settings), expected, "{ban} s, {memory} s");
        }
    }
}
