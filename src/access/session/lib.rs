//! Principals, sessions and the registry that lists, limits and closes the sessions of one node.
//!
//! `argosy-auth` produces the [`Principal`] of a session. The server's reconcilers close sessions that are revoked.

pub mod bandwidth;
pub mod peers;
pub mod permits;
mod principal;
pub mod refusals;
pub mod slots;
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use argosy_model::catalog::{Account, Object, ObjectId, Service, View, inherit};
use argosy_model::clock::UnixMillis;
pub use argosy_model::close_reason::CloseReason;
pub use argosy_model::credential::{CertifiedKey, Credential};
use argosy_model::identity::{AccountId, ExternalIdentity, NoAccount, effective_account};
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use parking_lot::Mutex;
pub use principal::Principal;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Maximum number of accounts remembered as used between two calls of [`Registry::take_used`].
pub const MAX_USED_ACCOUNTS: usize = 100_000;

/// Returns `true` if the remaining capacity is reserved for other accounts, so that one account cannot lock out the
/// rest.
///
/// This is the case when at most a tenth of `max` is free and the account's share, `own`, is more than half of the
/// `total` in use.
pub fn is_reserved_for_others(own: usize, total: usize, max: usize) -> bool {
    total >= max - max / 10 && own > total / 2
}

/// Like [`is_reserved_for_others`] for all accounts of a tenant together, with the last 5% of `max`. No tenant can use
/// the last 2%.
pub fn is_reserved_outside_tenant(own: usize, total: usize, max: usize) -> bool {
    let reserve = if own > total / 2 { max / 20 } else { max / 50 };
    total >= max - reserve
}

/// Identifies a browser's web session, which is valid on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebSessionId {
    /// 128 random bits.
    pub id: u128,
    /// The expiry time.
    pub until: UnixMillis,
}

/// An authenticated session. Its user is immutable; its counters and status are updated through shared references.
#[derive(Debug)]
pub struct Session {
    /// The session ID, which is unique across the cluster.
    pub id: SessionId,
    /// The authenticated account and its credential.
    pub principal: Principal,
    /// The result of [`Principal::id`].
    account_id: AccountId,
    /// The tenant towards whose limits the session counts.
    pub tenant: Option<Name>,
    /// The result of [`Self::object_id`].
    object_id: OnceLock<ObjectId>,
    /// The latest version of [`Principal::external`].
    identity: Option<Mutex<Arc<ExternalIdentity>>>,
    /// How often `identity` has been replaced.
    identity_version: AtomicU64,
    /// The service's name.
    pub service: Name,
    /// The default protocol, which applies unless the client requests another.
    protocol: &'static str,
    /// The first protocol that the client requested.
    requested_protocol: OnceLock<&'static str>,
    /// The web session that this session belongs to.
    web: OnceLock<WebSessionId>,
    /// Unset if it is the root.
    start_folder: OnceLock<VirtualPath>,
    /// The client's address and port.
    pub peer: SocketAddr,
    /// The gateway through which the client connected, and which has stated `peer`.
    pub gateway: Option<Name>,
    /// The start time.
    pub started_at: UnixMillis,
    /// Bytes of file content received from the client.
    pub bytes_in: AtomicU64,
    /// Bytes of file content sent to the client.
    pub bytes_out: AtomicU64,
    /// Bytes of memory held by the tree listings of this session's recursive operations.
    pub tree_bytes: AtomicU64,
    /// The node's shares of the accounts' bandwidth limits.
    pub bandwidth: Arc<bandwidth::BandwidthShares>,
    closed: watch::Sender<Option<CloseReason>>,
    reason: OnceLock<CloseReason>,
    ended: tokio::sync::SetOnce<()>,
    /// Set once the session has passed validation.
    validated: AtomicBool,
    /// Set if the session counts towards its account's cluster-wide session limit.
    uses_slot: AtomicBool,
    /// Set until the session has been granted its slot.
    awaiting_slot: AtomicBool,
    /// The ID of the slot shared with the same client's sessions on other nodes.
    shared_slot: OnceLock<u128>,
}

impl Session {
    /// Marks the session as validated. From then on it counts as a use of its account.
    pub fn mark_validated(&self) {
        self.validated.store(true, Ordering::Relaxed);
    }

    /// Returns the close reason as an error if the session has been closed. This is cheap, and is called before every
    /// operation, read, write and publish.
    pub fn check(&self) -> Result<(), CloseReason> {
        match self.reason.get() {
            None => Ok(()),
            Some(reason) => Err(reason.clone()),
        }
    }

    /// Waits until the session is closed and returns the reason.
    pub async fn closed(&self) -> CloseReason {
        let mut closed = self.closed.subscribe();
        loop {
            if let Some(reason) = closed.borrow_and_update().clone() {
                return reason;
            }
            if closed.changed().await.is_err() {
                return CloseReason::Stopping;
            }
        }
    }

    /// Waits until the session has left the registry, for any reason.
    pub async fn ended(&self) {
        self.ended.wait().await;
    }

    /// Closes the session. If it is already closed, the first reason is retained.
    pub fn close(&self, reason: CloseReason) {
        let reason = self.reason.get_or_init(|| reason).clone();
        self.closed.send_replace(Some(reason));
    }

    /// Returns the protocol name, such as `sftp`, `scp`, `exec` (hash commands), `ftp` or `ftps`.
    pub fn protocol(&self) -> &'static str {
        self.requested_protocol.get().copied().unwrap_or(self.protocol)
    }

    /// Records the protocol that the client requested on a connection that supports several. Only the first call has an
    /// effect.
    pub fn set_protocol(&self, protocol: &'static str) {
        let _ = self.requested_protocol.set(protocol);
    }

    /// Returns the folder that relative paths and `~` refer to.
    pub fn start_folder(&self) -> VirtualPath {
        self.start_folder.get().cloned().unwrap_or_default()
    }

    /// Sets the start folder. Only the first call has an effect.
    pub fn set_start_folder(&self, folder: VirtualPath) {
        let _ = self.start_folder.set(folder);
    }

    /// Associates the session with a web session. Only the first call has an effect.
    pub fn set_web_session(&self, web: WebSessionId) {
        let _ = self.web.set(web);
    }

    /// Returns the web session that this session belongs to, if any.
    pub fn web_session(&self) -> Option<WebSessionId> {
        self.web.get().copied()
    }

    /// Returns the bytes of file content received from and sent to the client, in that order.
    pub fn bytes(&self) -> (u64, u64) {
        (
            self.bytes_in.load(Ordering::Relaxed),
            self.bytes_out.load(Ordering::Relaxed),
        )
    }

    /// Returns the user's name, for display. It is not unique; see [`account_id`](Self::account_id).
    pub fn account(&self) -> &Name {
        &self.principal.account
    }

    /// Returns the key of everything that the user owns or is limited by.
    pub fn account_id(&self) -> &AccountId {
        &self.account_id
    }

    /// Returns the name of the user's identity provider, or `None` for a local account.
    pub fn provider(&self) -> Option<&Name> {
        self.account_id.provider.as_ref()
    }

    /// Returns what the identity provider last said about the user, or `None` for a local account.
    pub fn identity(&self) -> Option<Arc<ExternalIdentity>> {
        self.identity.as_ref().map(|identity| identity.lock().clone())
    }

    /// Returns a number that changes with the identity. A cache must read it before the identity.
    pub fn identity_version(&self) -> u64 {
        self.identity_version.load(Ordering::Acquire)
    }

    /// Replaces the user's identity with the result of a recheck, which applies from the next operation on.
    ///
    /// Closes the session instead if the name now belongs to another subject.
    pub fn replace_identity(&self, identity: Arc<ExternalIdentity>) {
        match &self.identity {
            Some(current) if identity.id() == self.account_id && identity.subject == current.lock().subject => {
                *current.lock() = identity;
                self.identity_version.fetch_add(1, Ordering::Release);
            }
            _ => self.close(CloseReason::Revoked("the name now belongs to another user".to_owned())),
        }
    }

    /// Returns the account that applies to the session in `view`.
    pub fn effective_account(&self, view: &View) -> Result<Arc<Object<Account>>, NoAccount> {
        effective_account(view, self.account(), self.identity().as_deref())
    }

    /// Returns the ID of the account or external user. Once known, it stays the same even if the account is deleted.
    pub fn object_id(&self, view: &View) -> Option<ObjectId> {
        if let Some(id) = self.object_id.get() {
            return Some(*id);
        }
        let account = self.effective_account(view).ok()?;
        Some(*self.object_id.get_or_init(|| account.id))
    }

    /// Returns the names of the user's direct and inherited groups, for events.
    pub fn group_names(&self, view: &View) -> Vec<Name> {
        inherit::group_names(view, self.effective_account(view).ok())
    }

    /// Returns the local account that the session counts as a use of.
    fn used_account(&self) -> Option<Name> {
        let name = self.account_id.local_name();
        if !self.validated.load(Ordering::Relaxed) || self.is_visitor() {
            return None;
        }
        name.cloned()
    }

    /// Returns whether the client holds a share link, and so is not the account's user.
    pub fn is_visitor(&self) -> bool {
        self.principal.credential.share().is_some()
    }
}

/// The parameters of a new session.
#[derive(Debug)]
pub struct NewSession {
    /// The account's tenant.
    pub tenant: Option<Name>,
    /// The authenticated account and its credential.
    pub principal: Principal,
    /// The service's name.
    pub service: Name,
    /// The default protocol, which applies unless the client requests another.
    pub protocol: &'static str,
    /// The client's address and port.
    pub peer: SocketAddr,
    /// The gateway through which the client connected, and which has stated `peer`.
    pub gateway: Option<Name>,
    /// The start time.
    pub started_at: UnixMillis,
    /// The account's session limit. With `None`, the account may use any capacity that is not [reserved for
    /// others](is_reserved_for_others).
    ///
    /// The registry counts only this node's sessions; [`slots`] enforces the limit across the cluster.
    pub max_account_sessions: Option<u32>,
    /// The service's session limit on this node.
    pub max_service_sessions: u32,
}

/// The limit that prevented a session from starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionLimitError {
    /// The account has used up its share of the audit log.
    OverBudget,
    /// The account's session limit.
    Account,
    /// The service's session limit on this node.
    Service,
    /// The service's remaining sessions on this node are [reserved for other accounts](is_reserved_for_others).
    ReservedForOthers,
}

impl SessionLimitError {
    /// Returns the message for the rejected client.
    pub fn message(self) -> &'static str {
        match self {
            Self::OverBudget => "the account has made too many requests today; try again later",
            Self::Account => "too many sessions for this account; try again later",
            Self::Service => "too many sessions for this service on this node; try again later",
            Self::ReservedForOthers => {
                "too many sessions for this account on this node: the service's remaining sessions are \
                     reserved for other accounts unless this account has its own `max_sessions`; try again later"
            }
        }
    }
}

impl std::fmt::Display for SessionLimitError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.message())
    }
}

/// The live sessions of this node.
#[derive(Debug, Default)]
pub struct Registry {
    live: Mutex<BTreeMap<SessionId, Arc<Session>>>,
    started: AtomicU64,
    /// The accounts of the sessions that have ended since the last [`Registry::take_used`], up to
    /// [`MAX_USED_ACCOUNTS`].
    used: Mutex<BTreeSet<Name>>,
    /// The number of sessions for which the node has resources.
    capacity: u32,
    refusals: refusals::RefusalLog,
    slots: slots::SlotTable,
    bandwidth: Arc<bandwidth::BandwidthShares>,
}

/// A guard that removes its session from the registry when dropped.
#[derive(Debug)]
pub struct RegisteredSession {
    session: Arc<Session>,
    registry: Arc<Registry>,
}

impl RegisteredSession {
    /// Returns the session.
    pub fn session(&self) -> &Arc<Session> {
        &self.session
    }
}

impl Drop for RegisteredSession {
    fn drop(&mut self) {
        let _ = self.session.ended.set(());
        let mut live = self.registry.lock();
        live.remove(&self.session.id);
        self.registry.release_slot(&live, &self.session);
        drop(live);
        self.registry.mark_used(self.session.used_account());
    }
}

impl Registry {
    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<SessionId, Arc<Session>>> {
        self.live.lock()
    }

    /// Returns the maximum number of sessions of `service` on this node.
    pub fn session_limit(&self, service: &Service) -> u32 {
        service.session_limit(self.capacity)
    }

    /// Returns the logins that were refused because a service was full.
    pub fn refusals(&self) -> &refusals::RefusalLog {
        &self.refusals
    }

    /// Returns the node's shares of the accounts' bandwidth limits.
    pub fn bandwidth(&self) -> &bandwidth::BandwidthShares {
        &self.bandwidth
    }

    /// Registers a session with `id` (128 random bits) if the limits allow it.
    ///
    /// The caller must revalidate the session against the latest view *after* this call, so that a concurrent
    /// revocation cannot be missed.
    pub fn register(self: &Arc<Self>, id: SessionId, new: NewSession) -> Result<RegisteredSession, SessionLimitError> {
        let account_id = new.principal.id();
        let mut live = self.lock();

        // The holders of an account's share links are counted separately, so that they cannot lock it out.
        let is_visitor = new.principal.credential.share().is_some();
        let is_own = |session: &Session| session.account_id == account_id && session.is_visitor() == is_visitor;
        let account_sessions = live.values().filter(|session| is_own(session)).count();
        if new
            .max_account_sessions
            .is_some_and(|max| account_sessions >= max as usize)
        {
            return Err(SessionLimitError::Account);
        }

        let mut service_sessions = 0;
        let mut own = 0;
        let mut of_tenant = 0;
        for session in live.values().filter(|session| session.service == new.service) {
            service_sessions += 1;
            own += usize::from(is_own(session));
            of_tenant += usize::from(session.tenant == new.tenant);
        }

        let max_service_sessions = new.max_service_sessions as usize;
        if service_sessions >= max_service_sessions {
            self.refusals
                .record(&new.service, new.max_service_sessions, new.started_at);
            return Err(SessionLimitError::Service);
        }
        if new.max_account_sessions.is_none() && is_reserved_for_others(own, service_sessions, max_service_sessions) {
            return Err(SessionLimitError::ReservedForOthers);
        }

        // A tenant sets `max_sessions` itself, so that is no exemption here.
        if new.tenant.is_some() && is_reserved_outside_tenant(of_tenant, service_sessions, max_service_sessions) {
            return Err(SessionLimitError::Service);
        }

        let session = Arc::new(Session {
            id,
            account_id,
            identity_version: AtomicU64::new(0),
            identity: new.principal.external.clone().map(Mutex::new),
            principal: new.principal,
            tenant: new.tenant,
            service: new.service,
            protocol: new.protocol,
            requested_protocol: OnceLock::new(),
            object_id: OnceLock::new(),
            web: OnceLock::new(),
            start_folder: OnceLock::new(),
            peer: new.peer,
            gateway: new.gateway,
            started_at: new.started_at,
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            tree_bytes: AtomicU64::new(0),
            bandwidth: self.bandwidth.clone(),
            closed: watch::Sender::new(None),
            reason: OnceLock::new(),
            ended: tokio::sync::SetOnce::new(),
            validated: AtomicBool::new(false),
            uses_slot: AtomicBool::new(false),
            awaiting_slot: AtomicBool::new(new.max_account_sessions.is_some()),
            shared_slot: OnceLock::new(),
        });

        live.insert(id, session.clone());
        #[cfg(feature = "injected-bugs")]
        leak();
        self.started.fetch_add(1, Ordering::Relaxed);

        Ok(RegisteredSession {
            session,
            registry: self.clone(),
        })
    }

    /// Returns the local accounts that were used since the last call, including those with live sessions.
    ///
    /// A caller that fails to process the result should return it with [`mark_used`](Self::mark_used).
    pub fn take_used(&self) -> BTreeSet<Name> {
        let mut used = std::mem::take(&mut *self.used.lock());
        let live = self.lock();
        used.extend(live.values().filter_map(|session| session.used_account()));
        used
    }

    /// Remembers accounts as used. Accounts beyond [`MAX_USED_ACCOUNTS`] are forgotten until they are used again.
    pub fn mark_used(&self, accounts: impl IntoIterator<Item = Name>) {
        let mut used = self.used.lock();
        for account in accounts {
            if used.len() < MAX_USED_ACCOUNTS {
                used.insert(account);
            }
        }
    }

    /// Returns all live sessions, ordered by ID.
    pub fn list(&self) -> Vec<Arc<Session>> {
        self.lock().values().cloned().collect()
    }

    /// Returns the number of live sessions.
    pub fn count(&self) -> usize {
        self.lock().len()
    }

    /// Closes the session `id`. Returns `false` if it is not on this node.
    pub fn close(&self, id: SessionId, reason: CloseReason) -> bool {
        let session = self.lock().get(&id).cloned();
        session.map(|session| session.close(reason)).is_some()
    }
}

/// Leaks file descriptors or memory for each session if the corresponding injected bug is active.
#[cfg(feature = "injected-bugs")]
fn leak() {
    use argosy_model::injected_bugs::{Bug, is_active};
    if is_active(Bug::LeakHandles) {
        (0..4).for_each(|_| std::mem::forget(std::fs::File::open("/dev/null")));
    }
    // Leak enough for a few sessions to reveal it, but not so often that the machine runs out of memory.
    static TIMES: AtomicU64 = AtomicU64::new(0);
    if is_active(Bug::LeakMemory) && TIMES.fetch_add(1, Ordering::Relaxed) < 12 {
        std::mem::forget(vec![1_u8; 48 * 1024 * 1024]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(account: &str, max_account_sessions: Option<u32>, max_service_sessions: u32) -> NewSession {
        NewSession {
            principal: Principal::local(
                Name::parse(account).unwrap(),
                Credential::Password { hash_digest: [0; 32] },
            ),
            max_account_sessions,
            max_service_sessions,
            ..testing::new()
        }
    }

    #[test]
    fn enforces_limits_and_frees_capacity_on_drop() {
        let registry = Arc::new(Registry::default());
        let first = registry.register(SessionId(1), new("alice", Some(1), 2)).unwrap();
        assert_eq!(
            registry.register(SessionId(2), new("alice", Some(1), 2)).err(),
            Some(SessionLimitError::Account)
        );
        let _other = registry.register(SessionId(3), new("bob", Some(1), 2)).unwrap();
        assert_eq!(
            registry.register(SessionId(4), new("carol", None, 2)).err(),
            Some(SessionLimitError::Service)
        );

        // Only the limit of the service is the operator's concern.
        let refusals = registry.refusals().of(&testing::new().service).unwrap();
        assert_eq!((refusals.count, refusals.limit), (1, 2));

        drop(first);
        assert!(registry.register(SessionId(5), new("alice", Some(1), 2)).is_ok());
        assert_eq!(registry.count(), 1);
    }

    #[test]
    fn accounts_of_a_tenant_leave_sessions_for_others() {
        let registry = Arc::new(Registry::default());
        let mut held = Vec::new();
        for (tenant, total) in [(Some("a"), 95), (Some("b"), 98), (None, 100)] {
            for _ in 0..100 {
                let mut session = new("alice", Some(1_000), 100);
                session.tenant = tenant.map(|tenant| Name::parse(tenant).unwrap());
                let id = SessionId(held.len() as u128);
                held.extend(registry.register(id, session).ok());
            }
            assert_eq!(held.len(), total);
        }
    }

    #[test]
    fn users_of_different_providers_are_different_users() {
        let registry = Arc::new(Registry::default());
        let start = |id: u128, provider: &str| {
            let principal = testing::external(provider, "alice");
            registry.register(
                SessionId(id),
                NewSession {
                    principal,
                    ..new("alice", Some(1), 9)
                },
            )
        };
        let first = start(1, "corp").unwrap();
        let _second = start(2, "portal").unwrap();
        let _local = registry.register(SessionId(3), new("alice", Some(1), 9)).unwrap();
        assert_eq!(start(4, "corp").err(), Some(SessionLimitError::Account));
        let session = first.session();
        session.mark_validated();
        assert!(registry.take_used().is_empty(), "the local account was not used");

        let mut identity = ExternalIdentity::clone(&session.identity().unwrap());
        identity.groups = vec!["staff".to_owned()];
        session.replace_identity(Arc::new(identity.clone()));
        assert_eq!(
            (session.identity().as_deref(), session.check()),
            (Some(&identity), Ok(()))
        );
        identity.subject = "another".to_owned();
        session.replace_identity(Arc::new(identity));
        assert!(matches!(session.check(), Err(CloseReason::Revoked(_))));
    }

    #[test]
    fn reserves_last_sessions_for_other_accounts() {
        let registry = Arc::new(Registry::default());
        let start = |id: u128, account: &str, max| registry.register(SessionId(id), new(account, max, 20));
        let sessions: Vec<_> = (0..18).map(|id| start(id, "alice", None).unwrap()).collect();
        assert_eq!(
            start(18, "alice", None).err(),
            Some(SessionLimitError::ReservedForOthers)
        );
        assert!(
            SessionLimitError::ReservedForOthers
                .to_string()
                .contains("max_sessions"),
            "the message must mention the setting to change"
        );
        let _others = [start(18, "bob", None).unwrap(), start(19, "alice", Some(20)).unwrap()];
        assert_eq!(start(20, "bob", None).err(), Some(SessionLimitError::Service));
        drop(sessions);
        assert!(start(20, "alice", None).is_ok());
    }

    #[test]
    fn only_validated_sessions_mark_account_as_used() {
        let registry = Arc::new(Registry::default());
        let start = |id: u128, account: &str| registry.register(SessionId(id), new(account, None, 9)).unwrap();
        let ended = start(1, "alice");
        let rejected = start(2, "bob");
        let live = start(3, "carol");
        ended.session().mark_validated();
        live.session().mark_validated();
        drop((ended, rejected));
        let names = |used: BTreeSet<Name>| used.iter().map(|name| name.as_str().to_owned()).collect::<Vec<_>>();
        let used = registry.take_used();
        assert_eq!(names(used.clone()), ["alice", "carol"]);
        assert_eq!(names(registry.take_used()), ["carol"]);
        registry.mark_used(used);
        assert_eq!(names(registry.take_used()), ["alice", "carol"]);
    }

    #[tokio::test]
    async fn closed_session_reports_first_reason() {
        let registry = Arc::new(Registry::default());
        let registered = registry.register(SessionId(1), new("alice", None, 2)).unwrap();
        assert_eq!(registered.session().check(), Ok(()));
        assert!(registry.close(SessionId(1), CloseReason::Administrator));
        assert!(!registry.close(SessionId(9), CloseReason::Administrator));
        registered.session().close(CloseReason::Stopping);
        assert_eq!(registered.session().closed().await, CloseReason::Administrator);
        assert_eq!(registered.session().check(), Err(CloseReason::Administrator));
    }
}
