//! How much of the cluster's shared resources a tenant can use. `argosy-catalog` enforces what is replicated.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::limits::{MAX_LOCKS, MAX_REVOKED_SESSIONS, MAX_SHARES, MIN_TENANT_OBJECT_BYTES};
use super::pattern::Syntax;
use super::{Grant, GrantScope, Kind, Mount, ObjectKey, Pattern, Restrictions, Spec, View};
use crate::ids::Name;

/// A resource of which each tenant has a limited amount. The amount grows with its `max_accounts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Budget {
    /// The stored size of its objects, and the charge for their patterns.
    ObjectBytes,
    /// The size of the history of its administrators' changes, and separately of its users' own.
    HistoryBytes,
    /// The number of its pending change requests.
    Requests,
    /// Their size.
    RequestBytes,
    /// The share links of its accounts.
    Shares,
    /// Their WebDAV locks.
    Locks,
    /// Their revoked web sessions.
    SignOuts,
    /// Its event handlers, each of which has a queue and a connection on every node.
    Handlers,
    /// Their listed dead letters.
    DeadLetters,
    /// The sum of `max_connections` of its storages.
    Connections,
    /// The rows for the messages of its AS2 partners, of which a message has up to three.
    As2Rows,
    /// The size of the records of its transfers.
    RecordBytes,
}

impl Budget {
    fn amount(self, max_accounts: u32) -> usize {
        let scaled = |base: usize, each: usize| base.saturating_add(each.saturating_mul(max_accounts as usize));
        match self {
            Self::ObjectBytes => scaled(1 << 20, 4 << 10),
            Self::HistoryBytes => scaled(1 << 20, 4 << 10).min(64 << 20),
            Self::Requests => 200,
            Self::RequestBytes => scaled(1 << 20, 4 << 10).min(16 << 20),
            Self::Shares => scaled(200, 20).min(MAX_SHARES / 5),
            Self::Locks => scaled(500, 20).min(MAX_LOCKS / 5),
            Self::SignOuts => scaled(5_000, 20).min(MAX_REVOKED_SESSIONS / 5),
            Self::Handlers => scaled(20, 1).min(200),
            Self::DeadLetters => scaled(1_000, 1).min(10_000),
            Self::Connections => scaled(256, 8).min(4_096),
            Self::As2Rows => scaled(6_000, 300).min(450_000),
            Self::RecordBytes => scaled(4 << 20, 256 << 10).min(2 << 30),
        }
    }
}

impl std::fmt::Display for Budget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::ObjectBytes => "bytes of configuration",
            Self::HistoryBytes => "bytes of history",
            Self::Requests => "pending change requests",
            Self::RequestBytes => "bytes of pending change requests",
            Self::Shares => "share links",
            Self::Locks => "locks",
            Self::SignOuts => "revoked web sessions",
            Self::Handlers => "event handlers",
            Self::DeadLetters => "dead letters",
            Self::Connections => "connections, which is the sum of `max_connections` of its storages",
            Self::As2Rows => "records of AS2 messages",
            Self::RecordBytes => "bytes of transfer records",
        })
    }
}

impl View {
    /// Returns how much of `budget` the tenant can use.
    pub fn budget(&self, tenant: &Name, budget: Budget) -> usize {
        budget.amount(self.tenants.get(tenant).map_or(0, |tenant| tenant.spec.max_accounts))
    }

    /// Returns what counts towards the limit of operators on stored size.
    pub fn central_bytes(&self) -> usize {
        self.accounts.central_bytes() + self.tenant_sizes.central_total
    }

    /// Returns how many more dead letters the tenant of `handler` can have listed, if it has a tenant.
    pub fn tenant_dead_letter_room(&self, handler: &Name) -> Option<usize> {
        let tenant_of = |name: &Name| self.tenant_of(&ObjectKey::new(Kind::EventHandler, name));
        let tenant = tenant_of(handler)?;
        let is_own = |name: &Name| tenant_of(name).as_ref() == Some(&tenant);
        let listed = self.operational.handlers.count_dead_letters(is_own);
        Some(self.budget(&tenant, Budget::DeadLetters).saturating_sub(listed))
    }
}

/// Returns what the patterns of an object count in the budgets of its tenant.
pub fn pattern_bytes(spec: &Spec) -> usize {
    let of_source = |syntax: Syntax, source: Option<&str>| source.map_or(0, |source| syntax.charged_bytes(source));
    match spec {
        Spec::Account(account) => {
            let mounts = account.home.iter().chain(&account.mounts);
            access_pattern_bytes(mounts, &account.grants, &account.restrictions)
        }
        Spec::Group(group) => access_pattern_bytes(group.mounts.iter(), &group.grants, &group.restrictions),
        Spec::ExpectedFile(expected) => sum_patterns(expected.include.iter()),
        Spec::EventHandler(handler) => {
            of_source(Syntax::Glob, handler.filter.path.as_deref())
                + of_source(Syntax::Regex, handler.filter.path_regex.as_deref())
        }
        Spec::Transfer(transfer) => {
            let source = &transfer.source;
            let routes = transfer
                .destinations
                .iter()
                .flat_map(|to| to.include.iter().chain(&to.exclude));
            let all = routes
                .chain(&source.include)
                .chain(&source.exclude)
                .chain(&transfer.batch.names);
            sum_patterns(all) + of_source(Syntax::Regex, source.regex.as_deref())
        }
        _ => 0,
    }
}

fn access_pattern_bytes<'a>(
    mounts: impl Iterator<Item = &'a Mount>,
    grants: &'a [Grant],
    restrictions: &Restrictions,
) -> usize {
    let mut bytes = sum_patterns(
        restrictions
            .files_allowed
            .items()
            .iter()
            .chain(&restrictions.files_denied),
    );
    for grant in mounts.flat_map(|mount| &mount.grants).chain(grants) {
        if let GrantScope::Matching(pattern) = &grant.scope {
            bytes += pattern.syntax().charged_bytes(pattern.source());
        }
    }
    bytes
}

fn sum_patterns<'a>(patterns: impl Iterator<Item = &'a Pattern>) -> usize {
    patterns
        .map(|pattern| pattern.syntax().charged_bytes(pattern.source()))
        .sum()
}

/// The stored size of the objects that have a budget. It is derived from their rows. Cloning is O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TenantSizes {
    objects: OrdMap<ObjectKey, (Name, usize)>,
    totals: OrdMap<Name, usize>,
    /// The objects outside tenants that an operator can write. Accounts and bans are counted elsewhere.
    central: OrdMap<ObjectKey, usize>,
    central_total: usize,
}

impl TenantSizes {
    /// Returns what counts towards [`Budget::ObjectBytes`].
    pub fn total(&self, tenant: &Name) -> usize {
        self.totals.get(tenant).copied().unwrap_or(0)
    }

    /// Records an object whose row has a length of `bytes`.
    pub fn set(&mut self, key: &ObjectKey, spec: &Spec, bytes: usize) {
        self.remove(key);
        if let Some(tenant) = spec.tenant() {
            let bytes = (bytes + pattern_bytes(spec)).max(MIN_TENANT_OBJECT_BYTES);
            self.objects.insert(key.clone(), (tenant.clone(), bytes));
            *self.totals.entry(tenant.clone()).or_default() += bytes;
        } else if matches!(key.kind, Kind::Group | Kind::Totp | Kind::ExpectedFile | Kind::Partner) {
            self.central.insert(key.clone(), bytes);
            self.central_total += bytes;
        }
    }

    /// Forgets the size of a deleted object.
    pub fn remove(&mut self, key: &ObjectKey) {
        self.central_total -= self.central.remove(key).unwrap_or(0);
        if let Some((tenant, bytes)) = self.objects.remove(key) {
            let rest = self.totals.remove(&tenant).unwrap_or(0).saturating_sub(bytes);
            if rest > 0 {
                self.totals.insert(tenant, rest);
            }
        }
    }
}
