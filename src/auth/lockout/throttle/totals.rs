//! The leader's sum of failed logins over all nodes, and the bans that it asks for.
//!
//! Pure but for its table: carrying reports and making bans is left to the node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use argosy_model::catalog::{Ban, BanTarget, Settings, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use ipnet::IpNet;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ipv6_prefix::{Wider, span_seconds};
use crate::bounded_map::Table;
use crate::limits::FAILURES_MAX;
use crate::lockout::backoff::{Whose, is_translated};
use crate::lockout::bans::{LatestBans, is_wider};

/// What one node has counted of somebody.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tallied<T> {
    /// Of whom.
    pub whose: T,
    /// How many within the memory.
    pub failures: u32,
}

/// What a node tells the leader at a failed login: its own counts as they are now, so that a leader that is new
/// knows them again at the next one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureReport {
    /// When the node started: its counts begin anew with each start.
    pub life: UnixMillis,
    /// Of the address.
    pub address: Option<Tallied<IpAddr>>,
    /// Of the account that was claimed.
    pub account: Option<Tallied<String>>,
    /// Instead, where the account may not be used from the address: these are counted apart, and ban no account. Nodes
    /// of older releases tell none.
    #[serde(default)]
    pub outside: Option<Tallied<String>>,
    /// Of the account's, as many as a ban was made for: no leader makes another one for them. Nodes of older releases tell
    /// none.
    #[serde(default)]
    pub settled: u32,
    /// Of the address's own /64 and of the wider networks around it, the narrowest first. Nodes of older releases tell
    /// none.
    #[serde(default)]
    pub wider: Vec<Tallied<Wider>>,
    /// A login held: the counts went down, and those from before the node's start are forgiven too.
    pub started_anew: bool,
}

/// What the leader counts on all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Failed logins of the address.
    pub address: u32,
    /// Failed logins to the account, or those from outside of where it may be used.
    pub account: u32,
    /// The same with those that a ban was made for: they go on to delay, as those to a name do that does not exist and is
    /// never banned. Leaders of older releases tell none.
    #[serde(default)]
    pub account_delaying: u32,
    /// The address is banned for it.
    pub address_banned: bool,
    /// The account is.
    pub account_banned: bool,
    /// Failed logins of what the report's `wider` names.
    #[serde(default)]
    pub wider: Vec<Tallied<Wider>>,
    /// The one of them that is banned for it.
    #[serde(default)]
    pub wider_banned: Option<Wider>,
    /// The catalog's revision that has the ban.
    pub revision: Option<u64>,
}

/// What one node last told.
#[derive(Debug, Clone, Copy)]
struct Told {
    life: UnixMillis,
    failures: u32,
    /// Of these, as many as a ban was made for.
    settled: u32,
    /// What was open when the node started anew.
    earlier: u32,
    at: Instant,
}

impl Told {
    /// What a node has counted that was not heard before.
    fn first(life: UnixMillis, (failures, settled): (u32, u32), at: Instant) -> Self {
        Self {
            life,
            failures,
            settled,
            earlier: 0,
            at,
        }
    }

    fn open(self) -> u32 {
        let own = self.failures.saturating_sub(self.settled);
        self.earlier.saturating_add(own)
    }

    /// With those that a ban was made for.
    fn all(self) -> u32 {
        self.earlier.saturating_add(self.failures)
    }

    /// With what the same node tells once a login held: fewer. For what is left of those that a ban was made for no
    /// second one is.
    fn forgiven(self, next: Self) -> Self {
        let settled = if next.life == self.life { self.settled } else { 0 };
        Self {
            settled: settled.max(next.settled).min(next.failures),
            ..next
        }
    }

    /// With what the same node tells next. Reports may overtake one another: an older one does not take back what a
    /// newer one told. Fewer than were settled by a ban come from a node that counts anew.
    fn then(self, next: Self) -> Self {
        if next.life != self.life {
            let earlier = self.open();
            return Self { earlier, ..next };
        }
        let (failures, settled) = if next.failures < self.settled {
            (next.failures, next.settled)
        } else {
            (next.failures.max(self.failures), self.settled.max(next.settled))
        };
        Self {
            failures,
            settled,
            at: next.at,
            ..self
        }
    }
}

/// What all nodes have counted.
#[derive(Debug)]
pub struct Ledger {
    table: Mutex<Table<Whose, BTreeMap<u64, Told>>>,
    /// Who is banned already: looked at whenever a stranger guesses.
    pub(super) bans: LatestBans,
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            table: Mutex::new(Table::new(FAILURES_MAX)),
            bans: LatestBans::default(),
        }
    }
}

impl Ledger {
    /// Takes in the report of the node `from`; gives the sums.
    pub fn enter(&self, from: u64, report: &FailureReport, settings: &Settings, now: Instant) -> Totals {
        let memory = settings.failure_window.0;
        let mut table = self.table.lock();
        let mut sum = |whose: Whose, failures: u32, settled: u32| {
            let mut told = table.remove(&whose).unwrap_or_default();
            told.retain(|_, told| now.duration_since(told.at) < memory);
            let first = Told::first(report.life, (failures, settled), now);
            let next = match told.get(&from) {
                Some(before) if report.started_anew => before.forgiven(first),
                Some(before) => before.then(first),
                None => first,
            };
            told.insert(from, next);
            let (open, all) = told.values().fold((0_u32, 0_u32), |(open, all), told| {
                (open.saturating_add(told.open()), all.saturating_add(told.all()))
            });
            table.put(whose, told);
            (open, all)
        };
        let account = report.account.as_ref();
        let account = account.map(|told| (Whose::account(&told.whose), told.failures));
        let outside = report.outside.as_ref();
        let outside = outside.map(|told| (Whose::outside(&told.whose), told.failures));
        let account = account.or(outside);
        let (account, account_delaying) =
            account.map_or((0, 0), |(whose, failures)| sum(whose, failures, report.settled));
        Totals {
            address: report
                .address
                .as_ref()
                .map_or(0, |told| sum(Whose::address(told.whose), told.failures, 0).0),
            account,
            account_delaying,
            wider: report
                .wider
                .iter()
                .map(|told| Tallied {
                    whose: told.whose,
                    failures: sum(Whose::Wider(told.whose), told.failures, 0).0,
                })
                .collect(),
            ..Totals::default()
        }
    }

    /// Bans were made for these, which `report` asked for: counting begins anew, and `totals` say so to its node.
    pub fn settle(&self, bans: &[(Name, Ban)], report: &FailureReport, totals: &mut Totals) {
        let mut table = self.table.lock();
        for (_, ban) in bans {
            let whose = match &ban.target {
                BanTarget::Network(network) => {
                    let mut told = report.wider.iter().map(|told| told.whose);
                    let wider = told.find(|wider| is_wider(network) && IpNet::V6(wider.network) == *network);
                    if let Some(wider) = wider {
                        totals.wider_banned = Some(wider);
                        Whose::Wider(wider)
                    } else {
                        totals.address_banned = true;
                        Whose::address(network.addr())
                    }
                }
                BanTarget::Account(account) => {
                    totals.account_banned = true;
                    Whose::account(account.as_str())
                }
            };
            if let Some(mut told) = table.remove(&whose) {
                for told in told.values_mut() {
                    told.settled = told.failures;
                    told.earlier = 0;
                }
                table.put(whose, told);
            }
        }
    }

    /// The bans that a report with these sums asks for, by name. Only accounts that exist are banned, and nobody who
    /// is banned already.
    pub fn due(&self, view: &View, report: &FailureReport, totals: &Totals, now: UnixMillis) -> Vec<(Name, Ban)> {
        let (index, settings) = (self.bans.of(view), view.settings());
        let throttle = &settings.throttle;
        let over = |total: u32, limit: u32| limit > 0 && total >= limit;
        let until = Some(UnixMillis(now.0.saturating_add(throttle.ban_duration.signed_millis())));
        let ban = |target, reason| Ban {
            target,
            reason,
            until,
            automatic: true,
        };
        let mut due = Vec::new();
        if let Some(told) = &report.address
            && index.address(told.whose, now).is_none()
            && !super::is_allowed(&settings, told.whose)
            && let Some((name, network, reason)) = network_over(told.whose, totals, &settings)
            && (!is_wider(&network) || index.passwords(told.whose, now).is_none())
        {
            due.push((name, ban(BanTarget::Network(network), reason)));
        }
        if let Some(told) = &report.account
            && over(totals.account, throttle.max_failures_per_account)
            && let Some(account) = view.account(&told.whose)
            && index.account(&told.whose, now).is_none()
            && let Some(name) = account_ban_name(&account.name)
        {
            let reason = format!(
                "{} failed logins within {} s",
                totals.account,
                settings.failure_window.0.as_secs()
            );
            due.push((name, ban(BanTarget::Account(account.name.clone()), reason)));
        }
        due
    }
}

/// The narrowest network around `from` that has failed too often, with its ban's name and reason. One at a time: if the
/// next wider one has too, its next failure from elsewhere shows it.
fn network_over(from: IpAddr, totals: &Totals, settings: &Settings) -> Option<(Name, IpNet, String)> {
    let over = |total: u32, limit: u32| limit > 0 && total >= limit;
    if over(totals.address, settings.throttle.max_failures_per_address) {
        let Whose::Address(address) = Whose::address(from) else {
            return None;
        };
        let bits = match address {
            IpAddr::V4(_) => 32,
            IpAddr::V6(address) if is_translated(address) => 128,
            IpAddr::V6(_) => 64,
        };
        let network = IpNet::new(address, bits).ok()?;
        let name = Name::parse(&format!("auto-address-{address}")).ok()?;
        let (failures, seconds) = (totals.address, settings.failure_window.0.as_secs());
        return Some((name, network, format!("{failures} failed logins within {seconds} s")));
    }
    let mut wider = totals.wider.iter();
    let told = wider.find(|told| over(told.failures, told.whose.failures_max(settings)))?;
    let network = told.whose.network;
    let name = Name::parse(&format!("auto-network-{}-{}", network.addr(), network.prefix_len())).ok()?;
    let (failures, seconds) = (told.failures, span_seconds(settings));
    let reason = format!("{failures} failed logins within {seconds} s from several of its networks: no passwords");
    Some((name, IpNet::V6(network), reason))
}

/// A name that every account's ban can have: a long account name is cut and told apart by its digest.
fn account_ban_name(account: &Name) -> Option<Name> {
    let plain = format!("auto-account-{account}");
    Name::parse(&plain)
        .or_else(|_| {
            let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, account.as_str().as_bytes());
            let hex = hex::encode(digest);
            Name::parse(&format!("auto-account-{hex}"))
        })
        .ok()
}
