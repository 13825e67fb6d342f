//! The leader's totals of failed logins across all nodes, and the bans that follow from them.
//!
//! This module does no I/O. The server transports the reports and creates the bans.

use std::collections::BTreeMap;
use std::net::IpAddr;

use argosy_model::catalog::{Ban, BanTarget, Settings, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::ingress::{Ingress, PerIngress};
use argosy_util::address::client_network;
use argosy_util::crypto::sha256;
use ipnet::IpNet;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::ipv6_prefix::{PrefixWindow, window_seconds};
use super::repeats::AttemptId;
use crate::bounded_map::BoundedMap;
use crate::limits::{FAILURE_WINDOW, MAX_FAILURE_COUNTERS, MAX_REMEMBERED_ATTEMPTS};
use crate::lockout::backoff::FailureKey;
use crate::lockout::bans::{BanIndexCache, is_wide_prefix};

/// The number of failed logins for one address, account or prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureCount<T> {
    /// The address, account or prefix.
    pub key: T,
    /// The number of failures within the failure window.
    pub failures: u32,
}

/// The message that a node sends to the leader after a failed login.
///
/// It contains the node's current counts, not increments, so a new leader recovers them from the next report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureReport {
    /// The clients that the counts are about.
    #[serde(default)]
    pub ingress: Ingress,
    /// The node's start time. Its counts reset on every restart.
    pub started_at: UnixMillis,
    /// The count for the client address.
    pub address: Option<FailureCount<IpAddr>>,
    /// The count for the username.
    pub account: Option<FailureCount<String>>,
    /// Replaces `account` if the client is outside the account's allowed networks. These failures are counted
    /// separately and never ban the account.
    #[serde(default)]
    pub outside: Option<FailureCount<String>>,
    /// The number of the account's failures that have already caused a ban, so that no leader bans it again for them.
    #[serde(default)]
    pub settled: u32,
    /// The counts for the client's /64 and its enclosing IPv6 prefixes, longest first.
    #[serde(default)]
    pub prefixes: Vec<FailureCount<PrefixWindow>>,
    /// Whether this report follows a successful login. If so, the counts have decreased, and failures from before the
    /// node's last restart are dropped too.
    pub login_succeeded: bool,
    /// A failed attempt that the node will count unless it has been reported before. Such a report has no counts.
    #[serde(default)]
    pub attempt: Option<AttemptId>,
}

/// The leader's response to a report: the counts summed across all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureTotals {
    /// Failed logins from the address.
    pub address: u32,
    /// Failed logins to the account, or those from outside its allowed networks if the report counted these.
    pub account: u32,
    /// Like `account`, but includes failures that have already caused a ban. They still add to the delay, so that it
    /// matches the delay for a nonexistent account, which is never banned.
    #[serde(default)]
    pub account_delaying: u32,
    /// Whether the report caused a ban of the address.
    pub address_banned: bool,
    /// Whether the report caused a ban of the account.
    pub account_banned: bool,
    /// Failed logins for each of the report's `prefixes`.
    #[serde(default)]
    pub prefixes: Vec<FailureCount<PrefixWindow>>,
    /// The prefix that was banned because of the report, if any.
    #[serde(default)]
    pub banned_prefix: Option<PrefixWindow>,
    /// The catalog revision that contains the ban.
    pub revision: Option<u64>,
    /// Whether the report's `attempt` has been reported before.
    #[serde(default)]
    pub is_repeated: bool,
}

/// The counts last reported by one node for one key.
#[derive(Debug, Clone, Copy)]
struct NodeCount {
    started_at: UnixMillis,
    failures: u32,
    /// The part of `failures` that has already caused a ban.
    settled: u32,
    /// Unsettled failures from before the node's last restart.
    carried_over: u32,
    reported_at: Instant,
}

impl NodeCount {
    /// Creates a count from a single report.
    fn new(started_at: UnixMillis, (failures, settled): (u32, u32), reported_at: Instant) -> Self {
        Self {
            started_at,
            failures,
            settled,
            carried_over: 0,
            reported_at,
        }
    }

    fn unsettled(self) -> u32 {
        let current = self.failures.saturating_sub(self.settled);
        self.carried_over.saturating_add(current)
    }

    /// Returns all failures, including those that have already caused a ban.
    fn total(self) -> u32 {
        self.carried_over.saturating_add(self.failures)
    }

    /// Applies the lower count that the node reports after a successful login. Remaining settled failures stay settled,
    /// so they cannot cause a second ban.
    fn merge_success(self, next: Self) -> Self {
        let settled = if next.started_at == self.started_at {
            self.settled
        } else {
            0
        };
        Self {
            settled: settled.max(next.settled).min(next.failures),
            ..next
        }
    }

    /// Applies the node's next failure report.
    ///
    /// Reports can arrive out of order, so an older report never lowers the count. A count below the settled count
    /// means that the node has reset its counter.
    fn merge_failure(self, next: Self) -> Self {
        if next.started_at != self.started_at {
            let carried_over = self.unsettled();
            return Self { carried_over, ..next };
        }
        let (failures, settled) = if next.failures < self.settled {
            (next.failures, next.settled)
        } else {
            (next.failures.max(self.failures), self.settled.max(next.settled))
        };
        Self {
            failures,
            settled,
            reported_at: next.reported_at,
            ..self
        }
    }
}

/// The counts for each key, by node ID.
type CountTable = BoundedMap<FailureKey, BTreeMap<u64, NodeCount>>;

/// The leader's record of the failed logins that each node has reported.
#[derive(Debug)]
pub struct FailureAggregator {
    table: PerIngress<Mutex<CountTable>>,
    attempts: PerIngress<Mutex<BoundedMap<AttemptId, ()>>>,
    /// The existing bans. The index is cached because every failed login needs it.
    pub(super) bans: PerIngress<BanIndexCache>,
}

impl Default for FailureAggregator {
    fn default() -> Self {
        Self {
            table: PerIngress::from_fn(|_| Mutex::new(BoundedMap::new(MAX_FAILURE_COUNTERS))),
            attempts: PerIngress::from_fn(|_| Mutex::new(BoundedMap::new(MAX_REMEMBERED_ATTEMPTS))),
            bans: PerIngress::from_fn(BanIndexCache::new),
        }
    }
}

impl FailureAggregator {
    /// Records a report from the node `node_id` and returns the totals.
    pub fn record(&self, node_id: u64, report: &FailureReport, now: Instant) -> FailureTotals {
        let mut table = self.table[report.ingress].lock();

        let mut sum = |key: FailureKey, failures: u32, settled: u32| {
            let mut by_node = table.remove(&key).unwrap_or_default();
            by_node.retain(|_, count| now.duration_since(count.reported_at) < FAILURE_WINDOW);
            let reported = NodeCount::new(report.started_at, (failures, settled), now);
            let next = match by_node.get(&node_id) {
                Some(previous) if report.login_succeeded => previous.merge_success(reported),
                Some(previous) => previous.merge_failure(reported),
                None => reported,
            };
            by_node.insert(node_id, next);
            let (unsettled, all) = by_node.values().fold((0_u32, 0_u32), |(unsettled, all), count| {
                (
                    unsettled.saturating_add(count.unsettled()),
                    all.saturating_add(count.total()),
                )
            });
            table.insert(key, by_node);
            (unsettled, all)
        };

        let account = report.account.as_ref();
        let account = account.map(|count| (FailureKey::account(&count.key), count.failures));
        let outside = report.outside.as_ref();
        let outside = outside.map(|count| (FailureKey::outside(&count.key), count.failures));
        let account = account.or(outside);
        let (account, account_delaying) = account.map_or((0, 0), |(key, failures)| sum(key, failures, report.settled));

        let is_repeated = report.attempt.is_some_and(|id| {
            let mut attempts = self.attempts[report.ingress].lock();
            let is_known = attempts.get(&id).is_some();
            attempts.insert(id, ());
            is_known
        });

        FailureTotals {
            is_repeated,
            address: report
                .address
                .as_ref()
                .map_or(0, |count| sum(FailureKey::address(count.key), count.failures, 0).0),
            account,
            account_delaying,
            prefixes: report
                .prefixes
                .iter()
                .map(|count| FailureCount {
                    key: count.key,
                    failures: sum(FailureKey::Prefix(count.key), count.failures, 0).0,
                })
                .collect(),
            ..FailureTotals::default()
        }
    }

    /// Records that `bans` were created because of `report`. Restarts counting for their targets and flags them in
    /// `totals` for the reporting node.
    pub fn settle(&self, bans: &[(Name, Ban)], report: &FailureReport, totals: &mut FailureTotals) {
        let mut table = self.table[report.ingress].lock();
        for (_, ban) in bans {
            let key = match &ban.target {
                BanTarget::Network(network) => {
                    let mut entry = report.prefixes.iter().map(|entry| entry.key);
                    let prefix = entry.find(|prefix| is_wide_prefix(network) && IpNet::V6(prefix.network) == *network);
                    if let Some(prefix) = prefix {
                        totals.banned_prefix = Some(prefix);
                        FailureKey::Prefix(prefix)
                    } else {
                        totals.address_banned = true;
                        FailureKey::address(network.addr())
                    }
                }
                BanTarget::Account(account) => {
                    totals.account_banned = true;
                    FailureKey::account(account.as_str())
                }
            };

            if let Some(mut by_node) = table.remove(&key) {
                for count in by_node.values_mut() {
                    count.settled = count.failures;
                    count.carried_over = 0;
                }
                table.insert(key, by_node);
            }
        }
    }

    /// Returns the named bans that `report` and its `totals` require. Skips targets that are already banned, and names
    /// that can belong to neither an account nor a user of an identity provider.
    pub fn required_bans(
        &self,
        view: &View,
        report: &FailureReport,
        totals: &FailureTotals,
        now: UnixMillis,
    ) -> Vec<(Name, Ban)> {
        let index = self.bans[report.ingress].get(view);
        let settings = view.settings();
        let throttle = &settings.throttle;
        let is_over_limit = |total: u32, limit: u32| limit > 0 && total >= limit;

        let until = Some(UnixMillis(now.0.saturating_add(throttle.ban_duration.signed_millis())));
        let gateways_only = report.ingress == Ingress::Gateway;
        let stem = if gateways_only { "auto-gateway" } else { "auto" };
        let ban = |target, reason| Ban {
            target,
            reason,
            until,
            automatic: true,
            services_only: false,
            gateways_only,
        };

        let mut bans = Vec::new();
        if let Some(count) = &report.address
            && index.address_ban(count.key, now).is_none()
            && let Some((name, network, reason)) = network_over_limit(stem, count.key, totals, &settings)
            && index
                .password_ban(count.key, now)
                .is_none_or(|ban| ban.is_wide_prefix && !is_wide_prefix(&network))
        {
            bans.push((name, ban(BanTarget::Network(network), reason)));
        }

        if let Some(count) = &report.account
            && is_over_limit(totals.account, throttle.max_failures_per_account)
            && (view.account(&count.key).is_some() || view.identity_providers.values().any(|known| known.spec.enabled))
            && let Ok(account) = Name::parse(&count.key)
            && index.account_ban(&count.key, now).is_none()
            && let Some(name) = account_ban_name(stem, &account)
        {
            let reason = format!("{} failed logins within {} s", totals.account, FAILURE_WINDOW.as_secs());
            bans.push((name, ban(BanTarget::Account(account), reason)));
        }

        bans
    }
}

/// Returns the ban name, network and reason for the narrowest network around `client_ip` that has reached its limit.
///
/// Only one network is banned at a time. If a wider prefix has also reached its limit, its next failure from another
/// network triggers that ban.
fn network_over_limit(
    stem: &str,
    client_ip: IpAddr,
    totals: &FailureTotals,
    settings: &Settings,
) -> Option<(Name, IpNet, String)> {
    const BLOCKED: &str = "passwords and new AS2 senders are blocked";
    let is_over_limit = |total: u32, limit: u32| limit > 0 && total >= limit;

    if is_over_limit(totals.address, settings.throttle.max_failures_per_address) {
        let network = client_network(client_ip);
        let address = network.addr();
        let name = Name::parse(&format!("{stem}-address-{address}")).ok()?;
        let failures = totals.address;
        let seconds = FAILURE_WINDOW.as_secs();
        return Some((
            name,
            network,
            format!("{failures} failed logins or AS2 messages within {seconds} s; {BLOCKED}"),
        ));
    }

    let mut prefixes = totals.prefixes.iter();
    let count = prefixes.find(|count| is_over_limit(count.failures, count.key.max_failures(settings)))?;
    let network = count.key.network;
    let name = Name::parse(&format!("{stem}-network-{}-{}", network.addr(), network.prefix_len())).ok()?;
    let failures = count.failures;
    let seconds = window_seconds(settings);
    let reason = format!("{failures} failed logins or AS2 messages within {seconds} s from several subnets; {BLOCKED}");
    Some((name, IpNet::V6(network), reason))
}

/// Returns the name for an account's automatic ban. Uses a digest of the account name if the result would be too long.
fn account_ban_name(stem: &str, account: &Name) -> Option<Name> {
    let plain = format!("{stem}-account-{account}");
    Name::parse(&plain)
        .or_else(|_| {
            let hex = hex::encode(sha256(account.as_str().as_bytes()));
            Name::parse(&format!("{stem}-account-{hex}"))
        })
        .ok()
}
