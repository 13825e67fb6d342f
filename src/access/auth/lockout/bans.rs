//! An index of the bans in a view, by address and by account.
//!
//! An administrator's ban blocks everything: the listener and the reconciler close the affected connections. An
//! automatic ban, which `throttle` creates, blocks only passwords and new AS2 senders.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use argosy_model::catalog::{Ban, BanTarget, Memo, Network, Object, ObjectMap, Settings, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::ingress::Ingress;
use argosy_session::Session;
use ipnet::IpNet;

/// A ban in the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BanEntry {
    /// The ban's name.
    pub ban: Name,
    /// The expiry time, or `None` if the ban lasts until it is removed.
    pub until: Option<UnixMillis>,
    /// Whether the cluster created the ban because of failed logins.
    pub automatic: bool,
    /// Whether the target is an IPv6 prefix wider than /64, which may include unrelated clients.
    pub is_wide_prefix: bool,
    blocks_administrators: bool,
}

impl BanEntry {
    fn new(object: &Object<Ban>) -> Self {
        Self {
            ban: object.name.clone(),
            until: object.spec.until,
            automatic: object.spec.automatic,
            blocks_administrators: object.spec.blocks_administrators(),
            is_wide_prefix: matches!(&object.spec.target, BanTarget::Network(network) if is_wide_prefix(network)),
        }
    }

    fn is_active(&self, now: UnixMillis) -> bool {
        self.until.is_none_or(|until| now < until)
    }
}

impl std::fmt::Display for BanEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.until {
            Some(until) => write!(f, "banned by `{}` until {}", self.ban, until.to_rfc3339()),
            None => write!(f, "banned by `{}`", self.ban),
        }
    }
}

/// Returns `true` if `network` is an IPv6 prefix wider than the /64 that counts as one address.
pub(crate) fn is_wide_prefix(network: &IpNet) -> bool {
    matches!(network, IpNet::V6(network) if network.prefix_len() < 64)
}

/// The bans of a view, indexed by target.
#[derive(Debug, Default)]
pub struct BanIndex {
    networks: HashMap<IpNet, Vec<BanEntry>>,
    /// The prefix lengths in `networks`. A lookup takes one probe per length instead of a scan of all bans.
    prefix_lengths: BTreeSet<u8>,
    accounts: HashMap<Name, Vec<BanEntry>>,
    allow: Vec<Network>,
}

impl BanIndex {
    /// Indexes the bans in `view` that apply to direct clients.
    pub fn new(view: &View) -> Self {
        Self::for_ingress(view, Ingress::Direct)
    }

    fn for_ingress(view: &View, ingress: Ingress) -> Self {
        let mut index = Self {
            allow: view.settings().throttle.exempt_networks,
            ..Self::default()
        };
        if ingress == Ingress::Gateway {
            index.allow.clear();
        }
        for object in view.bans.values() {
            if object.spec.gateways_only && ingress == Ingress::Direct {
                continue;
            }
            let entry = BanEntry::new(object);
            match &object.spec.target {
                BanTarget::Account(account) => index.accounts.entry(account.clone()).or_default().push(entry),
                BanTarget::Network(network) => {
                    index.prefix_lengths.insert(network.prefix_len());
                    index.networks.entry(network.trunc()).or_default().push(entry);
                }
            }
        }
        index
    }

    /// Returns the manual ban that blocks `address` at `now`. Addresses on the allowlist are never banned.
    pub fn address_ban(&self, address: IpAddr, now: UnixMillis) -> Option<&BanEntry> {
        self.find_network_ban(address, now, |ban| !ban.automatic)
    }

    /// Like [`address_ban`](Self::address_ban), for the admin API.
    pub fn administrator_ban(&self, address: IpAddr, now: UnixMillis) -> Option<&BanEntry> {
        self.find_network_ban(address, now, |ban| !ban.automatic && ban.blocks_administrators)
    }

    /// Returns the narrowest automatic ban that blocks passwords and new AS2 senders at `address` at `now`.
    pub fn password_ban(&self, address: IpAddr, now: UnixMillis) -> Option<&BanEntry> {
        self.find_network_ban(address, now, |ban| ban.automatic)
    }

    fn find_network_ban(&self, address: IpAddr, now: UnixMillis, applies: fn(&BanEntry) -> bool) -> Option<&BanEntry> {
        let mut allowed = self.allow.iter();
        let is_exempt = allowed.any(|network| network.contains(&address.to_canonical()));
        if is_exempt {
            return None;
        }
        self.find_despite_allowlist(address, now, applies)
    }

    fn find_despite_allowlist(
        &self,
        address: IpAddr,
        now: UnixMillis,
        applies: fn(&BanEntry) -> bool,
    ) -> Option<&BanEntry> {
        let address = address.to_canonical();
        // Check the longest prefix first.
        let lengths = self.prefix_lengths.iter().rev();
        let networks = lengths.filter_map(|length| IpNet::new(address, *length).ok());
        let bans = networks.filter_map(|network| self.networks.get(&network.trunc()));
        bans.flatten().find(|entry| applies(entry) && entry.is_active(now))
    }

    /// Returns the ban on `account` at `now`, preferring a manual ban to an automatic one.
    pub fn account_ban(&self, account: &str, now: UnixMillis) -> Option<&BanEntry> {
        let bans = self.accounts.get(account)?;
        let active = || bans.iter().filter(|entry| entry.is_active(now));
        active().find(|entry| !entry.automatic).or_else(|| active().next())
    }

    /// Returns the ban that requires `session` to be closed. Automatic bans do not apply, because the session has
    /// already authenticated.
    pub fn session_ban(&self, session: &Session, now: UnixMillis) -> Option<&BanEntry> {
        let address_ban = match session.gateway {
            Some(_) => self.find_despite_allowlist(session.peer.ip(), now, |ban| !ban.automatic),
            None => self.address_ban(session.peer.ip(), now),
        };
        address_ban.or_else(|| {
            let entry = self.account_ban(session.account().as_str(), now);
            entry.filter(|entry| !entry.automatic)
        })
    }
}

/// A cached ban index that is rebuilt only when the bans or the settings change.
#[derive(Debug, Default)]
pub struct BanIndexCache {
    pub(crate) memo: Memo<(ObjectMap<Ban>, ObjectMap<Settings>), BanIndex>,
    ingress: Ingress,
}

impl BanIndexCache {
    /// Creates a cache for the clients of `ingress`. The allowlist does not apply to those of gateways.
    pub fn new(ingress: Ingress) -> Self {
        Self {
            ingress,
            ..Self::default()
        }
    }

    /// Returns the index for `view`.
    pub fn get(&self, view: &View) -> Arc<BanIndex> {
        self.memo.get_or_compute(
            |(bans, settings)| bans.ptr_eq(&view.bans) && settings.ptr_eq(&view.settings),
            || {
                let index = BanIndex::for_ingress(view, self.ingress);
                ((view.bans.clone(), view.settings.clone()), index)
            },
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
                services_only: false,
                gateways_only: false,
            },
            revision: 1,
            id: Default::default(),
            changed_by: String::new(),
            changed_at: UnixMillis(0),
        };
        view.bans.insert(name, Arc::new(object));
    }

    fn network(text: &str) -> BanTarget {
        BanTarget::Network(text.parse().unwrap())
    }

    #[test]
    fn network_ban_respects_expiry_and_allowlist() {
        let mut view = View::default();
        ban(&mut view, "one", network("192.0.2.1/32"), Some(100), false);
        ban(&mut view, "six", network("2001:db8::/64"), None, false);
        ban(&mut view, "wide", network("198.51.100.0/24"), None, false);
        ban(&mut view, "narrow", network("198.51.100.9/32"), Some(100), false);
        ban(&mut view, "site", network("2001:db8:5::/48"), None, false);
        ban(&mut view, "host", network("2001:db8:5::9/128"), None, false);
        let mut settings = Settings::default();
        settings.throttle.exempt_networks = vec!["198.51.100.7/32".parse().unwrap()];
        let name = Name::parse("cluster").unwrap();
        let object = Object {
            name: name.clone(),
            spec: settings,
            revision: 1,
            id: Default::default(),
            changed_by: String::new(),
            changed_at: UnixMillis(0),
        };
        view.settings.insert(name, Arc::new(object));
        let index = BanIndex::new(&view);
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
            let found = index.address_ban(address.parse().unwrap(), UnixMillis(now));
            assert_eq!(found.map(|entry| entry.ban.as_str()), expected, "{address} at {now}");
        }
    }

    #[test]
    fn automatic_ban_blocks_only_passwords() {
        let mut view = View::default();
        ban(&mut view, "guesses", network("2001:db8:1::/48"), Some(100), true);
        ban(&mut view, "one", network("192.0.2.1/32"), Some(100), true);
        ban(&mut view, "abuse", network("2001:db8:2::/48"), None, false);
        let index = BanIndex::new(&view);
        for (address, now, address_ban, password_ban) in [
            ("2001:db8:1:5::1", 99, None, Some("guesses")),
            ("192.0.2.1", 99, None, Some("one")),
            ("2001:db8:1:5::1", 100, None, None),
            ("2001:db8:2:5::1", 99, Some("abuse"), None),
            ("2001:db8:3::1", 99, None, None),
        ] {
            let client_ip = address.parse().unwrap();
            let now = UnixMillis(now);
            let found = [index.address_ban(client_ip, now), index.password_ban(client_ip, now)];
            let found = found.map(|entry| entry.map(|entry| entry.ban.as_str()));
            assert_eq!(found, [address_ban, password_ban], "{address} at {now:?}");
        }
    }

    #[test]
    fn manual_account_ban_takes_precedence() {
        let mut view = View::default();
        let alice = BanTarget::Account(Name::parse("alice").unwrap());
        ban(&mut view, "a", alice.clone(), Some(100), true);
        ban(&mut view, "b", alice, Some(50), false);
        let index = BanIndex::new(&view);
        for (now, expected) in [(1, Some("b")), (60, Some("a")), (100, None)] {
            let found = index.account_ban("alice", UnixMillis(now));
            assert_eq!(found.map(|entry| entry.ban.as_str()), expected, "at {now}");
        }
        assert_eq!(index.account_ban("bob", UnixMillis(1)), None);
    }

    #[test]
    fn rebuilds_index_only_when_bans_change() {
        let bans = BanIndexCache::default();
        let mut view = View::default();
        let first = bans.get(&Arc::new(view.clone()));
        view.revision = 5;
        assert!(Arc::ptr_eq(&first, &bans.get(&Arc::new(view.clone()))));
        ban(&mut view, "one", network("192.0.2.1/32"), None, false);
        let second = bans.get(&Arc::new(view));
        assert!(
            second
                .address_ban("192.0.2.1".parse().unwrap(), UnixMillis(0))
                .is_some()
        );
    }
}
