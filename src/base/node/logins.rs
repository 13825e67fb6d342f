//! Limits how often the cluster presents a credential that the server of a partner refuses.
//!
//! Only refusals are replicated. So that several nodes do not learn of one at the same time, they log in one after
//! another, in turns that the leader keeps in memory. A node without a leader decides by what it knows.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::NodeId;
use argosy_model::catalog::OperationalOp;
use argosy_model::catalog::tables::refused_logins::{Certainty, LoginOp, RefusedLogin};
use argosy_model::health::Unavailability;
use argosy_util::crypto::sha256;
use argosy_util::error::Message;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::NodeHandle;
use crate::peers::{PeerRoute, PeerRouter};
use crate::sessions::Sessions;

/// Returns the number of the turn that was granted, if any.
const ROUTE: PeerRoute<Request, Option<u64>> = PeerRoute::new("login-turn");
/// A turn ends after this time, because its node may have failed.
const MAX_TURN: Duration = Duration::from_secs(15);
/// A login proceeds without a turn after this time.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// Interval at which a login asks for its turn.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For this long after a credential was accepted, its logins need no turn, so that a pool fills in parallel.
const ACCEPTED_FOR: Duration = Duration::from_secs(1);
/// Time allowed for a response of the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time allowed for recording a result.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Identifies a credential at one server. Without the cluster's data key, it allows no guess of the credential.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CredentialId(String);

/// Who wants to log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Initiator {
    /// A transfer, a client, a probe or other work of the cluster.
    Cluster,
    /// An administrator's test, which never waits.
    Test,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Request {
    Take(CredentialId),
    Release(CredentialId, u64),
}

/// The logins of a node to the servers of partners. Clones share them.
#[derive(Clone)]
pub struct Logins {
    /// The sessions that these logins have opened.
    pub sessions: Sessions,
    node: NodeHandle,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The number and the start of each turn that this node has granted.
    turns: HashMap<CredentialId, (u64, Instant)>,
    last_turn: u64,
    /// The credentials that were accepted within [`ACCEPTED_FOR`].
    accepted: HashMap<CredentialId, Instant>,
    /// The refusals that are not committed yet.
    pending: HashMap<CredentialId, RefusedLogin>,
}

impl State {
    fn answer(&mut self, request: Request) -> Option<u64> {
        self.turns.retain(|_, (_, since)| since.elapsed() < MAX_TURN);
        match request {
            Request::Take(credential) if self.turns.contains_key(&credential) => None,
            Request::Take(credential) => {
                self.last_turn += 1;
                self.turns.insert(credential, (self.last_turn, Instant::now()));
                Some(self.last_turn)
            }
            Request::Release(credential, number) => {
                if self.turns.get(&credential).is_some_and(|turn| turn.0 == number) {
                    self.turns.remove(&credential);
                }
                None
            }
        }
    }

    fn was_just_accepted(&mut self, credential: &CredentialId) -> bool {
        self.accepted.retain(|_, at| at.elapsed() < ACCEPTED_FOR);
        self.accepted.contains_key(credential)
    }
}

impl Logins {
    /// Creates the logins of `node`.
    pub fn new(node: NodeHandle) -> Self {
        Self {
            sessions: Sessions::new(node.clone()),
            node,
            state: Arc::default(),
        }
    }

    /// Grants turns to other members.
    pub fn add_route(&self, router: &mut PeerRouter) {
        self.sessions.add_route(router);
        router.add(ROUTE, self, |logins, _, request| async move {
            let turn = logins.state.lock().answer(request);
            Ok(turn)
        });
    }

    /// Returns the ID for `fields`, which are the tenant, the server, and everything that a login presents to it.
    ///
    /// # Errors
    /// Fails if this node does not have the current data key yet.
    pub fn identify(&self, fields: &[&[u8]]) -> Result<CredentialId, Message> {
        let hashes = Zeroizing::new(Vec::from_iter(fields.iter().flat_map(|field| sha256(field))));
        let context = Zeroizing::new([b"outbound login".as_slice(), sha256(&hashes).as_slice()].concat());

        let derived = self.node.derive(&context);
        let start = derived.and_then(|derived| derived.first_chunk::<16>().copied());
        let start = start.ok_or_else(|| Message::new("this node does not have the current data key yet"))?;
        Ok(CredentialId(format!("{:032x}", u128::from_be_bytes(start))))
    }

    /// Waits until `credential` may be presented once.
    ///
    /// # Errors
    /// Fails during the pause after a refusal, with the reason and the end of the pause.
    pub async fn begin(&self, credential: CredentialId, initiator: Initiator) -> Result<Login, Unavailability> {
        let mut turn = None;
        if initiator == Initiator::Cluster {
            if self.node.view().operational.may_be_copy() {
                let reason = argosy_model::catalog::tables::operational::standby_reason();
                return Err(Unavailability::new(
                    argosy_model::catalog::tables::alerts::Cause::Unreachable,
                    reason,
                ));
            }

            self.commit_pending(&credential).await;
            turn = self.wait_for_turn(&credential).await;
            if let Some(refusal) = self.refusal(&credential)
                && self.node.clock.now() < refusal.retry_at
            {
                return Err(refusal.into());
            }
        }

        Ok(Login {
            logins: self.clone(),
            credential,
            _turn: turn,
        })
    }

    /// Returns the refusals of `credential` since it was last accepted, as far as this node knows.
    pub fn refusal(&self, credential: &CredentialId) -> Option<RefusedLogin> {
        // In this order, because a refusal stops being pending after it is in the view.
        let pending = self.state.lock().pending.get(credential).cloned();
        let view = self.node.view();
        let committed = view.operational.refused_logins.get(&credential.0).cloned();
        committed.into_iter().chain(pending).max_by_key(|refusal| refusal.count)
    }

    /// Counts the refusal of a request that followed a login. It may concern only its path, so it causes no pause, and
    /// the next login decides.
    pub fn report_refused_request(&self, credential: CredentialId) {
        if self.refusal(&credential).is_some() {
            return;
        }
        let refusal = RefusedLogin {
            count: 1,
            retry_at: self.node.clock.now(),
            reason: Message::new("the server has refused the credential of a request"),
        };
        self.add_pending(&credential, refusal);

        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let logins = self.clone();
            runtime.spawn(async move { logins.commit_pending(&credential).await });
        }
    }

    async fn wait_for_turn(&self, credential: &CredentialId) -> Option<Turn> {
        let deadline = Instant::now() + MAX_WAIT;
        while Instant::now() < deadline && !self.was_just_accepted(credential) {
            if let Some(turn) = self.take_turn(credential).await {
                if turn.leader.is_some() {
                    // The previous turn may have ended with a refusal that this node has yet to apply.
                    let _ = self.node.linearize(LEADER_TIMEOUT).await;
                }
                return Some(turn);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        None
    }

    fn was_just_accepted(&self, credential: &CredentialId) -> bool {
        self.state.lock().was_just_accepted(credential)
    }

    async fn take_turn(&self, credential: &CredentialId) -> Option<Turn> {
        let request = Request::Take(credential.clone());
        let turn = |leader: Option<NodeId>, number: u64| Turn {
            logins: self.clone(),
            credential: credential.clone(),
            leader,
            number,
        };

        if let Some(leader) = self.node.confirmed_leader()
            && let Ok(number) = self.node.call(leader, ROUTE, &request, LEADER_TIMEOUT).await
        {
            return Some(turn(Some(leader), number?));
        }

        let number = self.state.lock().answer(request)?;
        Some(turn(None, number))
    }

    fn add_pending(&self, credential: &CredentialId, refusal: RefusedLogin) {
        let mut state = self.state.lock();
        state.accepted.remove(credential);
        state.pending.insert(credential.clone(), refusal);
    }

    /// If this fails, the next call of [`begin`](Self::begin) repeats it.
    async fn commit_pending(&self, credential: &CredentialId) {
        let pending = self.state.lock().pending.get(credential).cloned();
        if pending.is_none() || !self.commit(credential, pending.clone()).await {
            return;
        }

        let mut state = self.state.lock();
        if state.pending.get(credential) == pending.as_ref() {
            state.pending.remove(credential);
        }
    }

    /// Returns whether the change is committed.
    async fn commit(&self, credential: &CredentialId, refusal: Option<RefusedLogin>) -> bool {
        if self.node.confirmed_leader().is_none() {
            return false;
        }
        let operation = OperationalOp::Login(Box::new(LoginOp {
            credential: credential.0.clone(),
            refusal,
        }));
        let result = self.node.commit_operations(vec![operation], COMMIT_TIMEOUT).await;
        result.is_ok()
    }
}

/// The right to log in with a credential while no other login does. Dropping it passes it on.
struct Turn {
    logins: Logins,
    credential: CredentialId,
    /// `None` if this node has granted it to itself, because no leader has responded.
    leader: Option<NodeId>,
    number: u64,
}

impl Drop for Turn {
    fn drop(&mut self) {
        let request = Request::Release(self.credential.clone(), self.number);
        let Some(leader) = self.leader else {
            self.logins.state.lock().answer(request);
            return;
        };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let node = self.logins.node.clone();
            runtime.spawn(async move {
                let _ = node.call(leader, ROUTE, &request, LEADER_TIMEOUT).await;
            });
        }
    }
}

/// One attempt to log in. Drop it if the server neither accepts nor refuses the credential.
pub struct Login {
    logins: Logins,
    credential: CredentialId,
    _turn: Option<Turn>,
}

impl Login {
    /// Records that the server has accepted the credential. This commits only if it was refused before.
    pub async fn record_success(self) {
        let logins = &self.logins;
        if logins.refusal(&self.credential).is_some() {
            logins.state.lock().pending.remove(&self.credential);
            logins.commit(&self.credential, None).await;
        }
        logins
            .state
            .lock()
            .accepted
            .insert(self.credential.clone(), Instant::now());
    }

    /// Records that the server has refused the credential. Returns `reason` with the end of the pause.
    pub async fn record_refusal(self, reason: Message, certainty: Certainty) -> Unavailability {
        let logins = &self.logins;
        let earlier = logins.refusal(&self.credential).map_or(0, |refusal| refusal.count);
        let refusal = RefusedLogin::new(earlier.saturating_add(1), reason, certainty, logins.node.clock.now());

        logins.add_pending(&self.credential, refusal.clone());
        logins.commit_pending(&self.credential).await;
        refusal.into()
    }
}
