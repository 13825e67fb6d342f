//! Cluster-wide counting of failed logins per address and per account. Failures delay the next attempt, and too many
//! cause a ban.
//!
//! Each node counts its own failures and reports every one to the leader, which sums them and decides on bans (see
//! `totals`). `leader` implements the transport and creates the bans. Without a leader, each node enforces its share
//! of the limit.

mod ipv6_prefix;
mod radius;
mod repeats;
mod totals;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Settings, View, ViewSource, inherit};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ingress::Ingress;
use argosy_session::slots::LeaderError;
use argosy_util::task::spawn;
use futures_util::future::BoxFuture;
pub use ipv6_prefix::PrefixWindow;
use parking_lot::Mutex;
pub use repeats::AttemptId;
use tokio::time::Instant;
pub use totals::{FailureAggregator, FailureCount, FailureReport, FailureTotals};

use super::backoff::{FailureCounters, FailureKey, truncate_username};
use super::bans::{BanEntry, BanIndex, BanIndexCache};
use super::slots::{AttemptSlot, AttemptSlots};
use crate::bounded_map::BoundedMap;
use crate::limits::{
    FAILURE_REPORT_TIMEOUT, FAILURE_WINDOW, MAX_RECENT_LOGINS, MAX_REMEMBERED_ATTEMPTS, RECENT_LOGIN_TTL_SECONDS,
};
use crate::provider::ProviderClient;
use crate::{AuthError, Throttling};

/// This node's view of the cluster's leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderStatus {
    /// Whether there is a leader with a quorum to sum the failures.
    pub has_leader: bool,
    /// The number of voters that share a limit while there is no leader.
    pub voters: u32,
}

impl LeaderStatus {
    /// Returns this node's share of `limit`. With a leader, that is the full limit.
    fn share(self, limit: u32) -> u32 {
        if self.has_leader {
            return limit;
        }
        (limit / self.voters.max(1)).max(1)
    }
}

/// A node's interface for reporting failed logins to the leader.
pub trait FailureReporter: Send + Sync + 'static {
    /// Returns the current leader status. Must be cheap.
    fn leader_status(&self) -> LeaderStatus;

    /// Sends this node's counts to the leader and returns the totals. If the report causes a ban, the future resolves
    /// only after the ban is in this node's view.
    fn report(&self, report: FailureReport) -> BoxFuture<'static, Result<FailureTotals, LeaderError>>;
}

/// The reason why a login attempt is blocked, and the stage at which it is rejected.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lockout {
    /// Reject before checking the credential. The client already knows that its address is blocked.
    Immediate(AuthError),
    /// Reject after checking the credential, as if it were wrong, to avoid revealing that the account exists.
    AfterVerification(AuthError),
}

/// The type of credential in a login attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuthMethod {
    Password,
    Key,
}

/// A recent successful login to one account from one address.
#[derive(Debug, Clone, Copy)]
struct RecentLogin {
    last_login: Instant,
    /// When a login to this account last earned a decrement of the address's failure count.
    credited_at: Instant,
}

/// Counts this node's failed logins and decides on delays and lockouts.
pub(crate) struct Throttle {
    views: ViewSource,
    clock: Clock,
    /// When this node started counting.
    started_at: UnixMillis,
    leader: Arc<dyn FailureReporter>,
    /// The clients whose failures it counts.
    pub(crate) ingress: Ingress,
    failures: FailureCounters,
    /// Recent successful logins, by account and address.
    recent_logins: Mutex<BoundedMap<(String, IpAddr), RecentLogin>>,
    /// Failed attempts, and whether the password matched.
    failed_attempts: Mutex<BoundedMap<AttemptId, bool>>,
    slots: AttemptSlots,
    /// Separate slots for identity providers, so that a slow provider delays no local account.
    external_slots: AttemptSlots,
    radius: radius::RadiusLimits,
    bans: BanIndexCache,
}

impl Throttle {
    pub(crate) fn new(views: ViewSource, clock: Clock, leader: Arc<dyn FailureReporter>) -> Self {
        Self {
            views,
            started_at: clock.now(),
            clock,
            leader,
            ingress: Ingress::Direct,
            failures: FailureCounters::default(),
            recent_logins: Mutex::new(BoundedMap::new(MAX_RECENT_LOGINS)),
            failed_attempts: Mutex::new(BoundedMap::new(MAX_REMEMBERED_ATTEMPTS)),
            slots: AttemptSlots::default(),
            external_slots: AttemptSlots::default(),
            radius: radius::RadiusLimits::default(),
            bans: BanIndexCache::default(),
        }
    }

    /// Returns a throttle for the addresses that gateways report. It shares nothing with this one, and ignores the
    /// allowlist.
    pub(crate) fn for_gateways(&self) -> Self {
        Self {
            ingress: Ingress::Gateway,
            bans: BanIndexCache::new(Ingress::Gateway),
            // Direct clients call the same providers.
            external_slots: AttemptSlots::with_total(crate::limits::MAX_PROVIDER_CALLS / 2),
            ..Self::new(self.views.clone(), self.clock.clone(), self.leader.clone())
        }
    }

    /// Returns whether `client_ip` is exempt from delays and bans.
    pub(crate) fn is_allowlisted(&self, settings: &Settings, client_ip: IpAddr) -> bool {
        let mut networks = settings.throttle.exempt_networks.iter();
        self.ingress == Ingress::Direct && networks.any(|network| network.contains(&client_ip.to_canonical()))
    }

    /// Returns the ban index for `view`. It is rebuilt only when the bans change.
    pub(crate) fn bans(&self, view: &Arc<View>) -> Arc<BanIndex> {
        self.bans.get(view)
    }

    /// Waits for the slot of every limit that this attempt could reach. Returns `None` if the node is too busy.
    pub(crate) async fn reserve_slot(&self, username: &str, client_ip: IpAddr) -> Option<AttemptSlot> {
        self.slots.reserve(self.slot_keys(username, client_ip)).await
    }

    /// Like [`reserve_slot`](Self::reserve_slot), for a password that one of the providers in `chain` verifies.
    pub(crate) async fn reserve_external_slot(
        &self,
        chain: &[Arc<ProviderClient>],
        username: &str,
        client_ip: IpAddr,
    ) -> Option<AttemptSlot> {
        if chain.iter().any(|provider| provider.object.spec.radius().is_some()) {
            return self.reserve_radius_slot(username, client_ip).await;
        }
        self.external_slots.reserve(self.slot_keys(username, client_ip)).await
    }

    fn slot_keys(&self, username: &str, client_ip: IpAddr) -> Vec<FailureKey> {
        let view = (self.views)();
        let settings = view.settings();
        let mut keys = vec![FailureKey::address(client_ip)];
        // Clients that are exempt from prefix and account bans do not wait behind the guesses that cause them.
        if !self.is_allowlisted(&settings, client_ip) && !self.has_recent_login(username, client_ip) {
            let widest = PrefixWindow::enclosing(client_ip, &settings, self.clock.now()).pop();
            keys.extend(widest.map(FailureKey::Prefix));
            if settings.throttle.max_failures_per_account > 0 {
                keys.push(account_key(&view, username, client_ip));
            }
        }
        keys
    }

    /// Returns `true` if an administrator has banned exactly this name.
    pub(crate) fn has_manual_ban(&self, username: &str) -> bool {
        let index = self.bans.get(&(self.views)());
        index
            .account_ban(username, self.clock.now())
            .is_some_and(|ban| !ban.automatic)
    }

    /// Returns the delay for the next login attempt.
    pub(crate) fn delay(&self, username: &str, client_ip: IpAddr) -> Duration {
        let view = (self.views)();
        let settings = view.settings();
        if self.is_allowlisted(&settings, client_ip) {
            return Duration::ZERO;
        }
        let mut keys = vec![FailureKey::address(client_ip)];
        // Failures from other addresses do not delay an address from which the account recently logged in.
        if !self.has_recent_login(username, client_ip) {
            keys.push(account_key(&view, username, client_ip));
        }
        self.failures.max_delay(&keys, &settings, Instant::now())
    }

    /// Returns the lockout that blocks this login attempt, if any.
    pub(crate) fn lockout(&self, username: &str, client_ip: IpAddr, method: AuthMethod) -> Option<Lockout> {
        let view = (self.views)();
        let index = self.bans.get(&view);
        let now = self.clock.now();

        let ban = if username.starts_with(crate::administrators::LOCKOUT_PREFIX) {
            index.administrator_ban(client_ip, now)
        } else {
            index.address_ban(client_ip, now)
        };
        if let Some(ban) = ban {
            return Some(Lockout::Immediate(AuthError::Banned(format!("{client_ip} is {ban}"))));
        }

        // Other clients in a banned IPv6 prefix can still use passwords from addresses with a recent login.
        if method == AuthMethod::Password
            && let Some(ban) = index.password_ban(client_ip, now)
            && !(ban.is_wide_prefix && self.has_recent_login(username, client_ip))
        {
            return Some(Lockout::Immediate(AuthError::Banned(format!(
                "passwords and new AS2 senders at {client_ip} are {ban}"
            ))));
        }

        if let Some(ban) = self.account_ban(&index, username, client_ip, method) {
            return Some(Lockout::AfterVerification(AuthError::Banned(format!(
                "the account is {ban}"
            ))));
        }

        let settings = view.settings();
        self.local_lockout(&settings, username, client_ip, method)
            .or_else(|| self.administrator_lockout(&settings, username, client_ip))
    }

    /// Applies the limit per account to an administrator or a share link, which cannot be the target of a ban.
    fn administrator_lockout(&self, settings: &Settings, username: &str, client_ip: IpAddr) -> Option<Lockout> {
        let limit = settings.throttle.max_failures_per_account;
        if limit == 0 || !crate::is_reserved_name(username) {
            return None;
        }
        let failures = self
            .failures
            .cluster_total(&FailureKey::account(username), Instant::now());
        let is_exempt = self.is_allowlisted(settings, client_ip) || self.has_recent_login(username, client_ip);
        let error = || AuthError::Throttled(Throttling::Name { failures });
        (failures >= limit && !is_exempt).then(|| Lockout::AfterVerification(error()))
    }

    /// Returns the account ban that applies to this attempt.
    ///
    /// An automatic ban blocks only passwords, and not from addresses with a recent login, so that an attacker cannot
    /// lock out the account's owner.
    fn account_ban(&self, index: &BanIndex, username: &str, client_ip: IpAddr, method: AuthMethod) -> Option<BanEntry> {
        let ban = index.account_ban(username, self.clock.now())?;
        let is_exempt = ban.automatic && (method == AuthMethod::Key || self.has_recent_login(username, client_ip));
        (!is_exempt).then(|| ban.clone())
    }

    /// Checks this node's counts against its share of each limit, while no leader acknowledges failures.
    fn local_lockout(
        &self,
        settings: &Settings,
        username: &str,
        client_ip: IpAddr,
        method: AuthMethod,
    ) -> Option<Lockout> {
        if method == AuthMethod::Key || self.is_allowlisted(settings, client_ip) {
            return None;
        }

        let throttle = &settings.throttle;
        let now = Instant::now();
        let address_failures = self.failures.unsettled(&FailureKey::address(client_ip), now);
        let account_failures = self.failures.unsettled(&FailureKey::account(username), now);
        let prefixes = PrefixWindow::enclosing(client_ip, settings, self.clock.now()).into_iter();
        let entry = prefixes.map(|entry| (entry, self.failures.unsettled(&FailureKey::Prefix(entry), now)));
        let failed_prefixes: Vec<_> = entry.filter(|(_, failures)| *failures > 0).collect();

        let has_failed = address_failures > 0 || account_failures > 0 || !failed_prefixes.is_empty();
        let status = has_failed.then(|| self.leader.leader_status())?;
        let leaderless = LeaderStatus {
            has_leader: false,
            ..status
        };
        let exceeds_share = |failures: u32, limit: u32| limit > 0 && failures >= leaderless.share(limit);

        if status.has_leader {
            let failures = self.failures.unsettled(&FailureKey::unreported(client_ip), now);
            let error = AuthError::Throttled(Throttling::Unreported { failures, client_ip });
            return exceeds_share(failures, throttle.max_failures_per_address).then_some(Lockout::Immediate(error));
        }

        if exceeds_share(address_failures, throttle.max_failures_per_address) {
            let limit = Throttling::Address {
                failures: address_failures,
                client_ip,
            };
            return Some(Lockout::Immediate(AuthError::Throttled(limit)));
        }

        let mut prefixes = failed_prefixes.into_iter();
        if let Some((prefix, failures)) =
            prefixes.find(|(prefix, failures)| exceeds_share(*failures, prefix.max_failures(settings)))
            && !self.has_recent_login(username, client_ip)
        {
            let network = prefix.network;
            let limit = Throttling::Network { failures, network };
            return Some(Lockout::Immediate(AuthError::Throttled(limit)));
        }

        if exceeds_share(account_failures, throttle.max_failures_per_account)
            && !self.has_recent_login(username, client_ip)
        {
            let limit = Throttling::Account {
                failures: account_failures,
            };
            return Some(Lockout::AfterVerification(AuthError::Throttled(limit)));
        }

        None
    }

    /// Records a failure on this node that counts towards no ban. Returns the delay that the earlier ones impose on it.
    pub(crate) fn record_delaying_failure(&self, name: &str, client_ip: IpAddr) -> Duration {
        let view = (self.views)();
        let settings = view.settings();
        if self.is_allowlisted(&settings, client_ip) {
            return Duration::ZERO;
        }
        let key = FailureKey::account_and_address(name, client_ip);
        let delay = self
            .failures
            .max_delay(std::slice::from_ref(&key), &settings, Instant::now());
        self.failures.record(key, Instant::now());
        delay
    }

    /// Records a failed login and reports it to the leader. Waits a limited time for the totals, so that the resulting
    /// delay or ban applies to the next attempt on any node.
    pub(crate) async fn record_failure(&self, username: &str, client_ip: IpAddr) {
        let view = (self.views)();
        let settings = view.settings();
        if self.is_allowlisted(&settings, client_ip) {
            return;
        }

        let now = Instant::now();
        let address = FailureKey::address(client_ip);
        let account = account_key(&view, username, client_ip);
        let account_count = FailureCount {
            key: truncate_username(username),
            failures: self.failures.record(account.clone(), now),
        };
        let (inside, outside) = match account {
            FailureKey::OutsideNetworks(_) => (None, Some(account_count)),
            _ => {
                let pair_key = FailureKey::account_and_address(username, client_ip);
                self.failures.record(pair_key, now);
                (Some(account_count), None)
            }
        };

        let report = FailureReport {
            ingress: self.ingress,
            started_at: self.started_at,
            address: Some(FailureCount {
                key: client_ip,
                failures: self.failures.record(address.clone(), now),
            }),
            account: inside,
            outside,
            settled: self.failures.settled(&account),
            prefixes: self.record_prefix_failures(&view, client_ip, now),
            login_succeeded: false,
            attempt: None,
        };

        let unreported = FailureKey::unreported(client_ip);
        let Some(totals) = self.report(report).await else {
            if self.leader.leader_status().has_leader {
                self.failures.record(unreported, now);
            }
            return;
        };

        self.failures.reset(&unreported);
        self.apply_total(address, totals.address, totals.address_banned);

        // Keep the count after an account ban. Resetting it would remove the delay from the next attempt and reveal
        // that the account exists.
        if totals.account_banned {
            self.failures.settle(&account);
        }

        self.failures
            .set_cluster_total(account, totals.account_delaying.max(totals.account));
        for count in totals.prefixes {
            self.failures
                .set_cluster_total(FailureKey::Prefix(count.key), count.failures);
        }
        if let Some(prefix) = totals.banned_prefix {
            self.failures.reset(&FailureKey::Prefix(prefix));
        }
    }

    /// Sends `report` to the leader. Returns `None` if no response arrives in time.
    async fn report(&self, report: FailureReport) -> Option<FailureTotals> {
        // Run in a separate task, so that the report is sent even if the client disconnects before the response.
        let task = spawn(tokio::time::timeout(FAILURE_REPORT_TIMEOUT, self.leader.report(report)));
        match task.await {
            Ok(Ok(Ok(totals))) => return Some(totals),
            Ok(Ok(Err(reason))) => {
                tracing::debug!(%reason, "failed to report a failed login to the leader; counting it locally");
            }
            Ok(Err(_)) | Err(_) => tracing::debug!("timed out reporting a failed login to the leader"),
        }
        None
    }

    /// Records a failure for the IPv6 prefixes that contain `client_ip`, and returns their counts.
    ///
    /// Nothing is recorded if a ban already applies. Attempts that were in flight when the ban started come from the
    /// same attacker and must not get its neighbours banned.
    ///
    /// Successful logins never reduce these counts, or an attacker could offset all guesses by logging in to their own
    /// account from each network. Instead, each /64 contributes at most the per-address limit. Without that cap, one
    /// user who alternates between typos and successful logins could get the entire prefix banned.
    fn record_prefix_failures(&self, view: &View, client_ip: IpAddr, now: Instant) -> Vec<FailureCount<PrefixWindow>> {
        let index = self.bans.get(view);
        let settings = view.settings();
        let timestamp = self.clock.now();
        if index.address_ban(client_ip, timestamp).is_some() || index.password_ban(client_ip, timestamp).is_some() {
            return Vec::new();
        }
        let Some(own_network) = PrefixWindow::subnet(client_ip, &settings, timestamp) else {
            return Vec::new();
        };
        let limit = self
            .leader
            .leader_status()
            .share(settings.throttle.max_failures_per_address);
        if self.failures.cluster_total(&FailureKey::Prefix(own_network), now) >= limit {
            return Vec::new();
        }
        let prefixes = std::iter::once(own_network).chain(PrefixWindow::enclosing(client_ip, &settings, timestamp));
        let counts = prefixes.map(|prefix| FailureCount {
            key: prefix,
            failures: self.failures.record(FailureKey::Prefix(prefix), now),
        });
        counts.collect()
    }

    fn apply_total(&self, key: FailureKey, total: u32, banned: bool) {
        if banned {
            // The ban accounts for these failures. Counting restarts from zero after it is lifted.
            self.failures.reset(&key);
        } else {
            self.failures.set_cluster_total(key, total);
        }
    }

    /// Records a successful login.
    pub(crate) fn record_success(&self, username: &str, client_ip: IpAddr) {
        let credit_address = self.record_recent_login(username, client_ip, Instant::now());
        let remaining = self.failures.record_success(username, client_ip, credit_address);
        let Some(failures) = remaining else {
            return;
        };
        if !self.leader.leader_status().has_leader {
            return;
        }

        let report = FailureReport {
            ingress: self.ingress,
            started_at: self.started_at,
            address: None,
            account: Some(FailureCount {
                key: username.to_owned(),
                failures,
            }),
            outside: None,
            settled: self.failures.settled(&FailureKey::account(username)),
            prefixes: Vec::new(),
            login_succeeded: true,
            attempt: None,
        };

        // Do not wait for the result. If the report is lost, the account's owner just has fewer attempts left for a
        // while.
        spawn(tokio::time::timeout(FAILURE_REPORT_TIMEOUT, self.leader.report(report)));
    }

    /// Records a successful login from `client_ip`. Returns `true` if it should decrement the address's failure count.
    ///
    /// This happens once per account and failure window. It keeps an address that many users share usable, and gives an
    /// attacker no more than waiting would.
    fn record_recent_login(&self, username: &str, client_ip: IpAddr, now: Instant) -> bool {
        let FailureKey::Address(network) = FailureKey::address(client_ip) else {
            return false;
        };
        let key = (username.to_owned(), network);
        let mut recent_logins = self.recent_logins.lock();
        let credited_at = recent_logins.get(&key).map(|login| login.credited_at);
        let credited_at = credited_at.filter(|credited_at| now.duration_since(*credited_at) < FAILURE_WINDOW);
        let latest = RecentLogin {
            last_login: now,
            credited_at: credited_at.unwrap_or(now),
        };
        recent_logins.insert(key, latest);
        credited_at.is_none()
    }

    fn has_recent_login(&self, username: &str, client_ip: IpAddr) -> bool {
        let FailureKey::Address(network) = FailureKey::address(client_ip) else {
            return false;
        };
        let recent_logins = self.recent_logins.lock();
        recent_logins
            .get(&(username.to_owned(), network))
            .is_some_and(|login| login.last_login.elapsed() < Duration::from_secs(RECENT_LOGIN_TTL_SECONDS))
    }
}

/// Returns the account-level counter key for a failed login. Failures from outside the account's allowed networks are
/// counted separately.
fn account_key(view: &View, username: &str, client_ip: IpAddr) -> FailureKey {
    let client_ip = client_ip.to_canonical();
    let is_allowed = view.account(username).is_none_or(|account| {
        inherit::rule_sets(view, &account.spec).all(|rules| rules.allowed_networks.allows_address(client_ip))
    });
    if is_allowed {
        FailureKey::account(username)
    } else {
        FailureKey::outside(username)
    }
}

#[cfg(test)]
mod tests;
