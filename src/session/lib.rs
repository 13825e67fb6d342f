//! Principals, sessions and the registry that lists, limits and closes the sessions of one node.
//!
//! `argosy-auth` produces the [`Principal`] of a session. The server's reconcilers close sessions that are revoked.

pub mod slots;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::watch;

pub use argosy_model::credential::{CertifiedKey, Credential};

use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_model::x509::ClientCertificate;

/// Accounts that are remembered as used between two reports.
pub const USED_MAX: usize = 100_000;

/// Whether the next of `max` places is kept for others: one account has over half of those that are taken, its `own` of
/// `all`, and no more than the last tenth is left. Else who may come in at all could keep everybody else out.
pub fn is_for_others(own: usize, all: usize, max: usize) -> bool {
    all >= max - max / 10 && own > all / 2
}

/// A proven identity: what `auth` gives and a session starts from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The account.
    pub account: Name,
    /// The proof.
    pub credential: Credential,
}

impl Principal {
    /// The same principal, come over a connection whose client had shown `certificate`: once that is revoked, its
    /// session ends, whatever else was proven.
    #[must_use]
    pub fn within(self, certificate: &Arc<ClientCertificate>) -> Self {
        if self.credential.has_client_certificate() {
            return self;
        }
        Self {
            credential: Credential::Within(Box::new((self.credential, certificate.clone()))),
            ..self
        }
    }
}

/// Why a session was closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloseReason {
    /// What let it in is no longer valid; the text says what.
    Revoked(String),
    /// An administrator closed it.
    Administrator,
    /// The service was removed or switched off.
    ServiceOff,
    /// The node stops.
    Stopping,
}

impl std::fmt::Display for CloseReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Revoked(what) => write!(f, "revoked: {what}"),
            Self::Administrator => f.write_str("closed by an administrator"),
            Self::ServiceOff => f.write_str("the service was switched off"),
            Self::Stopping => f.write_str("the node is stopping"),
        }
    }
}

/// The session of a person with a browser, which goes on through every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WebSessionId {
    /// 128 random bits.
    pub id: u128,
    /// When it ends.
    pub until: UnixMillis,
}

/// One signed-in session. Immutable but for its counters and its end.
#[derive(Debug)]
pub struct Session {
    /// Its id, unique over all nodes.
    pub id: SessionId,
    /// Who.
    pub principal: Principal,
    /// The service's name.
    pub service: Name,
    /// What it speaks unless the client says otherwise.
    protocol: &'static str,
    /// What the client has asked for first.
    spoken: OnceLock<&'static str>,
    /// The session of a browser that it belongs to.
    web: OnceLock<WebSessionId>,
    /// The client's address and port.
    pub peer: SocketAddr,
    /// When it began.
    pub started_at: UnixMillis,
    /// Bytes that the client has sent into files.
    pub bytes_in: AtomicU64,
    /// Bytes of files sent to the client.
    pub bytes_out: AtomicU64,
    /// Bytes that are held of folders with all in them, while these are removed, moved or copied for it.
    pub trees_bytes: AtomicU64,
    closed: watch::Sender<Option<CloseReason>>,
    reason: OnceLock<CloseReason>,
    /// It was found good at least once.
    held: AtomicBool,
    /// Its account counts its sessions, on all nodes.
    counts: AtomicBool,
    /// It has not been given its place yet.
    waits: AtomicBool,
    /// The place that it shares.
    place: OnceLock<u128>,
}

impl Session {
    /// It was judged and holds: from now on it counts as a use of its account.
    pub fn held(&self) {
        self.held.store(true, Ordering::Relaxed);
    }

    /// Fails once the session was closed; cheap, asked before each operation, read, write and publish.
    pub fn check(&self) -> Result<(), CloseReason> {
        match self.reason.get() {
            None => Ok(()),
            Some(reason) => Err(reason.clone()),
        }
    }

    /// Resolves when the session is closed.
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

    /// Closes it; the first reason stays.
    pub fn close(&self, reason: CloseReason) {
        let reason = self.reason.get_or_init(|| reason).clone();
        self.closed.send_replace(Some(reason));
    }

    /// What it speaks: `sftp`, `scp`, `exec` (hash commands), `ftp`, `ftps`.
    pub fn protocol(&self) -> &'static str {
        self.spoken.get().copied().unwrap_or(self.protocol)
    }

    /// What the client asks for on a connection that carries several protocols; the first word stays.
    pub fn speaks(&self, protocol: &'static str) {
        let _ = self.spoken.set(protocol);
    }

    /// It belongs to the session of a browser; the first word stays.
    pub fn of_web(&self, web: WebSessionId) {
        let _ = self.web.set(web);
    }

    /// The session of a browser that it belongs to.
    pub fn web(&self) -> Option<WebSessionId> {
        self.web.get().copied()
    }

    /// Bytes that came into files, and bytes of files that went out.
    pub fn bytes(&self) -> (u64, u64) {
        (
            self.bytes_in.load(Ordering::Relaxed),
            self.bytes_out.load(Ordering::Relaxed),
        )
    }

    /// The account's name.
    pub fn account(&self) -> &Name {
        &self.principal.account
    }
}

/// What a new session is made of.
#[derive(Debug)]
pub struct NewSession {
    /// Who.
    pub principal: Principal,
    /// The service's name.
    pub service: Name,
    /// What it speaks unless the client says otherwise.
    pub protocol: &'static str,
    /// The client's address and port.
    pub peer: SocketAddr,
    /// Now.
    pub started_at: UnixMillis,
    /// The account's own limit; `None`: as many as leave some to [others](is_for_others). The registry knows of this node's
    /// sessions alone: over all nodes [`slots`] counts.
    pub account_max: Option<u32>,
    /// The most sessions of the service on this node.
    pub service_max: u32,
}

/// Why a session was not begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitReached {
    /// The account's own limit.
    Account,
    /// The service's limit on this node.
    Service,
    /// The last of the service's sessions on this node are [kept for others](is_for_others).
    Others,
}

impl LimitReached {
    /// What who is refused is told.
    pub fn text(self) -> &'static str {
        match self {
            Self::Account => "too many sessions of this account; try again later",
            Self::Service => "too many sessions of this service on this node; try again later",
            Self::Others => {
                "too many sessions of this account on this node: the last of this service are kept for others, unless the \
                 account has a `max_sessions` of its own; try again later"
            }
        }
    }
}

impl std::fmt::Display for LimitReached {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.text())
    }
}

/// All live sessions of this node.
#[derive(Debug, Default)]
pub struct Registry {
    live: Mutex<BTreeMap<SessionId, Arc<Session>>>,
    begun: AtomicU64,
    /// Accounts of sessions that ended since [`Registry::take_used`]; at most [`USED_MAX`].
    used: Mutex<BTreeSet<Name>>,
    places: slots::Places,
}

/// Holds a session in its registry; dropping it takes the session out.
#[derive(Debug)]
pub struct Registered {
    session: Arc<Session>,
    registry: Arc<Registry>,
}

impl Registered {
    /// The session.
    pub fn session(&self) -> &Arc<Session> {
        &self.session
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        let mut live = self.registry.lock();
        live.remove(&self.session.id);
        self.registry.give_back(&live, &self.session);
        drop(live);
        if self.session.held.load(Ordering::Relaxed) {
            self.registry.note_used([self.session.account().clone()]);
        }
    }
}

impl Registry {
    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<SessionId, Arc<Session>>> {
        self.live.lock()
    }

    /// Begins a session with the id `id` (128 random bits), within the limits. The caller judges it again against
    /// the latest view *after* this call, so that no revocation falls between.
    pub fn register(self: &Arc<Self>, id: SessionId, new: NewSession) -> Result<Registered, LimitReached> {
        let mut live = self.lock();
        let of_account = live
            .values()
            .filter(|session| session.principal.account == new.principal.account)
            .count();
        if new.account_max.is_some_and(|max| of_account >= max as usize) {
            return Err(LimitReached::Account);
        }
        let (mut of_service, mut own) = (0, 0);
        for session in live.values().filter(|session| session.service == new.service) {
            of_service += 1;
            own += usize::from(session.principal.account == new.principal.account);
        }
        let service_max = new.service_max as usize;
        if of_service >= service_max {
            return Err(LimitReached::Service);
        }
        if new.account_max.is_none() && is_for_others(own, of_service, service_max) {
            return Err(LimitReached::Others);
        }
        let session = Arc::new(Session {
            id,
            principal: new.principal,
            service: new.service,
            protocol: new.protocol,
            spoken: OnceLock::new(),
            web: OnceLock::new(),
            peer: new.peer,
            started_at: new.started_at,
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            trees_bytes: AtomicU64::new(0),
            closed: watch::Sender::new(None),
            reason: OnceLock::new(),
            held: AtomicBool::new(false),
            counts: AtomicBool::new(false),
            waits: AtomicBool::new(new.account_max.is_some()),
            place: OnceLock::new(),
        });
        live.insert(id, session.clone());
        #[cfg(feature = "injected-bugs")]
        leak();
        self.begun.fetch_add(1, Ordering::Relaxed);
        Ok(Registered {
            session,
            registry: self.clone(),
        })
    }

    /// The accounts that were used since the last call, with those whose sessions are live. Who asks and cannot use
    /// the answer gives it back by [`note_used`](Self::note_used).
    pub fn take_used(&self) -> BTreeSet<Name> {
        let mut used = std::mem::take(&mut *self.used.lock());
        let live = self.lock();
        let good = live.values().filter(|session| session.held.load(Ordering::Relaxed));
        used.extend(good.map(|session| session.account().clone()));
        used
    }

    /// Remembers accounts as used, at most [`USED_MAX`]; further ones are forgotten until they are used again.
    pub fn note_used(&self, accounts: impl IntoIterator<Item = Name>) {
        let mut used = self.used.lock();
        for account in accounts {
            if used.len() < USED_MAX {
                used.insert(account);
            }
        }
    }

    /// All live sessions, by id.
    pub fn list(&self) -> Vec<Arc<Session>> {
        self.lock().values().cloned().collect()
    }

    /// How many are live.
    pub fn count(&self) -> usize {
        self.lock().len()
    }

    /// Closes one; whether it was here.
    pub fn close(&self, id: SessionId, reason: CloseReason) -> bool {
        let session = self.lock().get(&id).cloned();
        session.map(|session| session.close(reason)).is_some()
    }
}

/// Leaves behind what a session took.
#[cfg(feature = "injected-bugs")]
fn leak() {
    use argosy_model::injected_bugs::{Bug, is};
    if is(Bug::LeakHandles) {
        (0..4).for_each(|_| std::mem::forget(std::fs::File::open("/dev/null")));
    }
    // So much that few sessions show it, and so often that the machine bears it.
    static TIMES: AtomicU64 = AtomicU64::new(0);
    if is(Bug::LeakMemory) && TIMES.fetch_add(1, Ordering::Relaxed) < 12 {
        std::mem::forget(vec![1_u8; 48 * 1024 * 1024]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(account: &str, account_max: Option<u32>, service_max: u32) -> NewSession {
        NewSession {
            principal: Principal {
                account: Name::parse(account).unwrap(),
                credential: Credential::Password { hash_digest: [0; 32] },
            },
            account_max,
            service_max,
            ..testing::new()
        }
    }

    #[test]
    fn limits_hold_and_a_dropped_session_frees_its_place() {
        let registry = Arc::new(Registry::default());
        let first = registry.register(SessionId(1), new("alice", Some(1), 2)).unwrap();
        assert_eq!(
            registry.register(SessionId(2), new("alice", Some(1), 2)).err(),
            Some(LimitReached::Account)
        );
        let _other = registry.register(SessionId(3), new("bob", Some(1), 2)).unwrap();
        assert_eq!(
            registry.register(SessionId(4), new("carol", None, 2)).err(),
            Some(LimitReached::Service)
        );
        drop(first);
        assert!(registry.register(SessionId(5), new("alice", Some(1), 2)).is_ok());
        assert_eq!(registry.count(), 1);
    }

    #[test]
    fn an_account_without_a_limit_leaves_the_last_sessions_of_a_service_to_others() {
        let registry = Arc::new(Registry::default());
        let begin = |id: u128, account: &str, max| registry.register(SessionId(id), new(account, max, 20));
        let held: Vec<_> = (0..18).map(|id| begin(id, "alice", None).unwrap()).collect();
        assert_eq!(begin(18, "alice", None).err(), Some(LimitReached::Others));
        assert!(
            LimitReached::Others.to_string().contains("max_sessions"),
            "it says what helps"
        );
        let _others = [begin(18, "bob", None).unwrap(), begin(19, "alice", Some(20)).unwrap()];
        assert_eq!(begin(20, "bob", None).err(), Some(LimitReached::Service));
        drop(held);
        assert!(begin(20, "alice", None).is_ok());
    }

    #[test]
    fn only_a_session_that_held_counts_as_a_use_of_its_account() {
        let registry = Arc::new(Registry::default());
        let begin = |id: u128, account: &str| registry.register(SessionId(id), new(account, None, 9)).unwrap();
        let (ended, refused, live) = (begin(1, "alice"), begin(2, "bob"), begin(3, "carol"));
        ended.session().held();
        live.session().held();
        drop((ended, refused));
        let names = |used: BTreeSet<Name>| used.iter().map(|name| name.as_str().to_owned()).collect::<Vec<_>>();
        let used = registry.take_used();
        assert_eq!(names(used.clone()), ["alice", "carol"]);
        assert_eq!(names(registry.take_used()), ["carol"]);
        registry.note_used(used);
        assert_eq!(names(registry.take_used()), ["alice", "carol"]);
    }

    #[tokio::test]
    async fn a_closed_session_says_so_with_its_first_reason() {
        let registry = Arc::new(Registry::default());
        let held = registry.register(SessionId(1), new("alice", None, 2)).unwrap();
        assert_eq!(held.session().check(), Ok(()));
        assert!(registry.close(SessionId(1), CloseReason::Administrator));
        assert!(!registry.close(SessionId(9), CloseReason::Administrator));
        held.session().close(CloseReason::Stopping);
        assert_eq!(held.session().closed().await, CloseReason::Administrator);
        assert_eq!(held.session().check(), Err(CloseReason::Administrator));
    }
}
