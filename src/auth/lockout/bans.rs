//! Who is kept out: the bans of a view, found by address and by account.
//!
//! Making bans is left to administrators and to `throttle`; closing what a ban concerns, to the listener and the
//! reconciler.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use argosy_model::catalog::{Ban, BanTarget, Latest, Network, Object, ObjectMap, Settings, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_session::Session;
use ipnet::IpNet;

/// A ban that holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    /// The ban's name.
    pub ban: Name,
    /// When it ends; `None`: when it is removed.
    pub until: Option<UnixMillis>,
    /// Made by the cluster for failed logins.
    pub automatic: bool,
    /// Made so for an IPv6 network in which others than who guessed may be: it holds for passwords alone.
    pub wider: bool,
}

impl Kept {
    fn of(object: &Object<Ban>) -> Self {
        Self {
            ban: object.name.clone(),
            until: object.spec.until,
            automatic: object.spec.automatic,
            wider: object.spec.automatic
                && matches!(&object.spec.target, BanTarget::Network(network) if is_wider(network)),
        }
    }

    fn holds(&self, now: UnixMillis) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

impl std::fmt::Display for Kept {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.until {
            Some(until) => write!(f, "banned by `{}` until {}", self.ban, until.to_rfc3339()),
            None => write!(f, "banned by `{}`", self.ban),
        }
    }
}

/// Whether `network` is more than what counts as one address.
pub(crate) fn is_wider(network: &IpNet) -> bool {
    matches!(network, IpNet::V6(network) if network.prefix_len() < 64)
}

/// The bans of a view, by what they concern.
#[derive(Debug, Default)]
pub struct Bans {
    networks: HashMap<IpNet, Vec<Kept>>,
    /// Of their prefixes: an address is looked up once for each, and not held against every ban.
    lengths: BTreeSet<u8>,
    accounts: HashMap<Name, Vec<Kept>>,
    allow: Vec<Network>,
}

impl Bans {
    /// Of all bans in `view`.
    pub fn of(view: &View) -> Self {
        let mut index = Self {
            allow: view.settings().throttle.allow,
            ..Self::default()
        };
        for object in view.bans.values() {
            let kept = Kept::of(object);
            match &object.spec.target {
                BanTarget::Account(account) => index.accounts.entry(account.clone()).or_default().push(kept),
                BanTarget::Network(network) => {
                    index.lengths.insert(network.prefix_len());
                    index.networks.entry(network.trunc()).or_default().push(kept);
                }
            }
        }
        index
    }

    /// The ban that keeps `address` out at `now`; none if its network is allowed always.
    pub fn address(&self, address: IpAddr, now: UnixMillis) -> Option<&Kept> {
        self.around(address, now, false)
    }

    /// The ban of a wider network that keeps passwords from `address` out at `now`, and nothing else.
    pub fn passwords(&self, address: IpAddr, now: UnixMillis) -> Option<&Kept> {
        self.around(address, now, true)
    }

    fn around(&self, address: IpAddr, now: UnixMillis, wider: bool) -> Option<&Kept> {
        let address = address.to_canonical();
        if self.allow.iter().any(|network| network.contains(&address)) {
            return None;
        }
        // The narrowest first.
        let around = self.lengths.iter().rev();
        let around = around.filter_map(|length| IpNet::new(address, *length).ok());
        let bans = around.filter_map(|network| self.networks.get(&network.trunc()));
        bans.flatten().find(|kept| kept.wider == wider && kept.holds(now))
    }

    /// The ban of `account` at `now`, an administrator's before one for failed logins.
    pub fn account(&self, account: &str, now: UnixMillis) -> Option<&Kept> {
        let bans = self.accounts.get(account)?;
        let holding = || bans.iter().filter(|kept| kept.holds(now));
        holding().find(|kept| !kept.automatic).or_else(|| holding().next())
    }

    /// The ban that ends a session. One made for failed logins to its account does not: the session proved itself.
    pub fn session(&self, session: &Session, now: UnixMillis) -> Option<&Kept> {
        self.address(session.peer.ip(), now).or_else(|| {
            let kept = self.account(session.account().as_str(), now);
            kept.filter(|kept| !kept.automatic)
        })
    }
}

/// The bans of the latest view that was asked about; made anew only when bans or settings have changed.
#[derive(Debug, Default)]
pub struct LatestBans(pub(crate) Latest<(ObjectMap<Ban>, ObjectMap<Settings>), Bans>);

impl LatestBans {
    /// The bans of `view`.
    pub fn of(&self, view: &View) -> Arc<Bans> {
        self.0.of(
            |(bans, settings)| bans.ptr_eq(&view.bans) && settings.ptr_eq(&view.settings),
            || ((view.bans.clone(), view.settings.clone()), Bans::of(view)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn ban(view: &mut View, name: &str, target: BanTarget, until: Option<i64>, automatic: bool) {
        let name = Name::parse(name).unwrap();
        let object = Object {
            name: name.clone(),
            spec: Ban {
                target,
                reason: String::new(),
                until: until.map(UnixMillis),
                automatic,
            },
            revision: 1,
            changed_by: String::new(),
            changed_at: UnixMillis(0),
        };
        view.bans.insert(name, Arc::new(object));
    }

    fn network(text: &str) -> BanTarget {
        BanTarget::Network(text.parse().unwrap())
    }

    #[test]
    fn a_ban_holds_for_its_network_until_it_ends_and_never_for_an_allowed_one() {
        let mut view = View::default();
        ban(&mut view, "one", network("192.0.2.1/32"), Some(100), true);
        ban(&mut view, "six", network("2001:db8::/64"), None, true);
        ban(&mut view, "wide", network("198.51.100.0/24"), None, false);
        ban(&mut view, "narrow", network("198.51.100.9/32"), Some(100), true);
        ban(&mut view, "site", network("2001:db8:5::/48"), None, false);
        ban(&mut view, "host", network("2001:db8:5::9/128"), None, false);
        let mut settings = Settings::default();
        settings.throttle.allow = vec!["198.51.100.7/32".parse().unwrap()];
        let name = Name::parse("cluster").unwrap();
        let object = Object {
            name: name.clone(),
            spec: settings,
            revision: 1,
            changed_by: String::new(),
            changed_at: UnixMillis(0),
        };
        view.settings.insert(name, Arc::new(object));
        let index = Bans::of(&view);
        for (address, now, expected) in [
            ("192.0.2.1", 99, Some("one")),
            ("::ffff:192.0.2.1", 99, Some("one")),
            ("192.0.2.1", 100, None),
            ("192.0.2.2", 0, None),
            ("2001:db8::ffff", 1, Some("six")),
            ("2001:db8:0:1::1", 1, None),
            ("198.51.100.8", 1, Some("wide")),
            ("198.51.100.9", 99, Some("narrow")),
            ("198.51.100.9", 100, Some("wide")),
            ("2001:db8:5:1::9", 1, Some("site")),
            ("2001:db8:5::9", 1, Some("host")),
            ("2001:db8:5::8", 1, Some("site")),
            ("198.51.100.7", 1, None),
        ] {
            let found = index.address(address.parse().unwrap(), UnixMillis(now));
            assert_eq!(found.map(|kept| kept.ban.as_str()), expected, "{address} at {now}");
        }
    }

    #[test]
    fn a_wider_network_banned_for_failed_logins_is_kept_from_passwords_alone() {
        let mut view = View::default();
        ban(&mut view, "guesses", network("2001:db8:1::/48"), Some(100), true);
        ban(&mut view, "abuse", network("2001:db8:2::/48"), None, false);
        let index = Bans::of(&view);
        for (address, now, kept_out, passwords) in [
            ("2001:db8:1:5::1", 99, None, Some("guesses")),
            ("2001:db8:1:5::1", 100, None, None),
            ("2001:db8:2:5::1", 99, Some("abuse"), None),
            ("2001:db8:3::1", 99, None, None),
        ] {
            let (from, now) = (address.parse().unwrap(), UnixMillis(now));
            let found = [index.address(from, now), index.passwords(from, now)];
            let found = found.map(|kept| kept.map(|kept| kept.ban.as_str()));
            assert_eq!(found, [kept_out, passwords], "{address} at {now:?}");
        }
    }

    #[test]
    fn an_administrators_ban_of_an_account_counts_before_an_automatic_one() {
        let mut view = View::default();
        let alice = BanTarget::Account(Name::parse("alice").unwrap());
        ban(&mut view, "a", alice.clone(), Some(100), true);
        ban(&mut view, "b", alice, Some(50), false);
        let index = Bans::of(&view);
        for (now, expected) in [(1, Some("b")), (60, Some("a")), (100, None)] {
            let found = index.account("alice", UnixMillis(now));
            assert_eq!(found.map(|kept| kept.ban.as_str()), expected, "at {now}");
        }
        assert_eq!(index.account("bob", UnixMillis(1)), None);
    }

    #[test]
    fn the_index_is_made_anew_when_bans_change_and_only_then() {
        let bans = LatestBans::default();
        let mut view = View::default();
        let first = bans.of(&Arc::new(view.clone()));
        view.revision = 5;
        assert!(Arc::ptr_eq(&first, &bans.of(&Arc::new(view.clone()))));
        ban(&mut view, "one", network("192.0.2.1/32"), None, true);
        let second = bans.of(&Arc::new(view));
        assert!(second.address("192.0.2.1".parse().unwrap(), UnixMillis(0)).is_some());
    }
}
