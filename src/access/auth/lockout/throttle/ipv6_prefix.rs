//! Counts failed logins per IPv6 prefix, so that an attacker with many /64 networks does not get a new limit for each.
//!
//! The counts are stored with the address counters. `bans` defines what a prefix ban blocks.

use std::net::IpAddr;

use argosy_model::catalog::Settings;
use argosy_model::clock::UnixMillis;
use argosy_util::address::is_nat64;
use ipnet::Ipv6Net;
use serde::{Deserialize, Serialize};

use crate::limits::{FAILURE_WINDOW, WIDE_PREFIXES};

/// An IPv6 prefix during one fixed time window.
///
/// Each window has its own count. A prefix with many customers always has some failed logins, so a count that resets
/// only after a pause would grow for days and cause an unjustified ban.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PrefixWindow {
    /// The IPv6 prefix.
    pub network: Ipv6Net,
    /// The index of the time window, counted from the Unix epoch.
    pub span: i64,
}

impl PrefixWindow {
    /// Returns the prefixes wider than /64 that contain `client_ip` at `now`, longest first. Returns none for IPv4 and
    /// NAT64 addresses.
    pub(super) fn enclosing(client_ip: IpAddr, settings: &Settings, now: UnixMillis) -> Vec<Self> {
        let networks = WIDE_PREFIXES.iter();
        let prefixes = networks.filter_map(|(prefix_len, _)| Self::new(client_ip, *prefix_len, settings, now));
        prefixes.collect()
    }

    /// Returns the /64 of `client_ip`. Its count only tracks how much it has contributed to the wider prefixes; the
    /// address counter decides whether it is banned.
    pub(super) fn subnet(client_ip: IpAddr, settings: &Settings, now: UnixMillis) -> Option<Self> {
        Self::new(client_ip, 64, settings, now)
    }

    fn new(client_ip: IpAddr, prefix_len: u8, settings: &Settings, now: UnixMillis) -> Option<Self> {
        let IpAddr::V6(address) = client_ip.to_canonical() else {
            return None;
        };
        if is_nat64(address) {
            return None;
        }
        let network = Ipv6Net::new(address, prefix_len).ok()?.trunc();
        let window = now.0.div_euclid(i64::from(window_seconds(settings)) * 1000);
        Some(Self { network, span: window })
    }

    /// Returns the number of failed logins at which this prefix is banned, or 0 if it is never banned.
    pub(super) fn max_failures(self, settings: &Settings) -> u32 {
        let mut entries = WIDE_PREFIXES.iter();
        let multiplier = entries.find(|(prefix_len, _)| *prefix_len == self.network.prefix_len());
        let multiplier = multiplier.map_or(0, |(_, multiplier)| *multiplier);
        settings.throttle.max_failures_per_address.saturating_mul(multiplier)
    }
}

/// Returns the window length in seconds. It never exceeds the ban duration, so a banned address cannot return and
/// contribute again in the same window.
pub(super) fn window_seconds(settings: &Settings) -> u32 {
    let window = settings.throttle.ban_duration.0.min(FAILURE_WINDOW);
    u32::try_from(window.as_secs()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use argosy_model::units::TimeSpan;

    use super::*;

    #[test]
    fn only_native_ipv6_has_enclosing_prefixes() {
        let settings = Settings::default();
        for (client_ip, expected) in [
            ("2001:db8:1:2345::9", vec!["2001:db8:1:2300::/56", "2001:db8:1::/48"]),
            ("192.0.2.1", vec![]),
            ("::ffff:192.0.2.1", vec![]),
            ("64:ff9b::192.0.2.1", vec![]),
        ] {
            let prefixes = PrefixWindow::enclosing(client_ip.parse().unwrap(), &settings, UnixMillis(0));
            let networks: Vec<_> = prefixes.iter().map(|prefix| prefix.network.to_string()).collect();
            assert_eq!(networks, expected, "{client_ip}");
        }
    }

    #[test]
    fn window_index_advances_with_time() {
        let settings = Settings::default();
        let client_ip = "2001:db8::1".parse().unwrap();
        let windows = [0, 899_999, 900_000]
            .map(|millis| PrefixWindow::enclosing(client_ip, &settings, UnixMillis(millis))[0].span);
        assert_eq!(windows, [0, 0, 1]);
    }

    #[test]
    fn window_is_capped_by_ban_duration_and_failure_window() {
        for (ban, expected) in [(3_600, 900), (60, 60), (0, 1)] {
            let mut settings = Settings::default();
            settings.throttle.ban_duration = TimeSpan::secs(ban);
            assert_eq!(window_seconds(&settings), expected, "{ban} s");
        }
    }
}
