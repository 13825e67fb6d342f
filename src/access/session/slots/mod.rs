//! Enforces an account's `max_sessions` across the cluster. Each session of such an account occupies one of its slots.
//!
//! A login requests a slot from the leader once. The leader counts a slot from the moment it grants it, so concurrent
//! logins on several nodes cannot exceed the limit.
//!
//! Every node broadcasts acquired and released slots immediately, and all the slots it holds every
//! [`BROADCAST_INTERVAL`]. Any node can therefore take over as leader, and a node decides from its own table if no
//! leader responds within [`REQUEST_TIMEOUT`]. The slots of a crashed or partitioned node expire after [`SLOT_TTL`]
//! without an update, so an isolated node ends up counting only its own sessions.
//!
//! [`peers`](crate::peers) transports requests and updates between nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_model::identity::AccountId;
use argosy_model::ids::SessionId;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Registry, Session};

/// A failed request to the leader to count a session or a failed login.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LeaderError {
    #[error("no leader is known")]
    NoLeader,
    #[error("this node is not the leader")]
    NotLeader,
    #[error("the leader did not respond in time")]
    Timeout,
    #[error("the request to the leader failed: {0}")]
    Request(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl LeaderError {
    /// Wraps the error of a request to the leader.
    pub fn request(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Request(Box::new(error))
    }
}

/// How long a login waits for the leader's response.
pub const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval at which a node broadcasts all the slots that it holds.
pub const BROADCAST_INTERVAL: Duration = Duration::from_secs(1);
/// How long a slot remains occupied without an update from its node.
pub const SLOT_TTL: Duration = Duration::from_secs(5);

/// One session slot of an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionSlot {
    /// The account that the slot belongs to.
    pub account: AccountId,
    /// The session's ID, or an ID [shared](Session::share_slot) by the same client's sessions on several nodes.
    pub id: u128,
}

/// A request to the leader for a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRequest {
    /// The requested slot.
    pub slot: SessionSlot,
    /// The account's session limit.
    pub max: u32,
    /// The sender's sequence number, as in [`SlotUpdate`].
    pub number: u64,
}

/// A node's announcement that it holds or has released a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotUpdate {
    /// The slot.
    pub slot: SessionSlot,
    /// `true` if the node holds the slot, `false` if it has released it.
    pub is_held: bool,
    /// The sender's sequence number. Messages can be reordered, so the one with the highest number wins.
    pub number: u64,
}

/// A node's means of requesting slots from the current leader.
pub trait LeaderClient: Send + Sync + 'static {
    /// Returns the ID of the local node.
    fn node_id(&self) -> u64;

    /// Requests a slot and returns whether it was granted. Fails if there is no leader or it does not respond.
    fn request_slot(&self, request: SlotRequest) -> BoxFuture<'static, Result<bool, LeaderError>>;
}

/// The last known state of a slot on one node.
struct SlotState {
    is_held: bool,
    number: u64,
    updated_at: Instant,
}

/// Slot states by slot and node ID.
type SlotStates = BTreeMap<(SessionSlot, u64), SlotState>;

/// This node's knowledge of the slots of all nodes, with one entry for each live or recently ended session.
#[derive(Default)]
pub struct SlotTable {
    states: Mutex<SlotStates>,
    /// Updates that have not been broadcast yet.
    pending: Mutex<Vec<SlotUpdate>>,
    /// This node's next sequence number. It starts from zero after a restart; other nodes forget the earlier updates
    /// within [`SLOT_TTL`].
    sequence: AtomicU64,
    changed: Notify,
    /// Without one, only the registry's local count limits sessions.
    leader: Option<Arc<dyn LeaderClient>>,
}

impl std::fmt::Debug for SlotTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SlotTable").finish_non_exhaustive()
    }
}

impl SlotTable {
    /// Grants the requested slot to `node` if the account's limit allows it. Returns `true` if it was granted.
    pub fn try_grant(&self, node: u64, request: &SlotRequest, now: Instant) -> bool {
        let mut states = self.states();
        let slot = |id| SessionSlot {
            account: request.slot.account.clone(),
            id,
        };
        let account_slots = states.range((slot(0), 0)..=(slot(u128::MAX), u64::MAX));
        let held = account_slots.filter(|(_, state)| state.is_held && now.duration_since(state.updated_at) < SLOT_TTL);
        let mut held: BTreeSet<u128> = held.map(|((slot, _), _)| slot.id).collect();
        // A client that already holds this slot on another node may use it here too.
        let granted = !held.insert(request.slot.id) || held.len() <= request.max as usize;
        if granted {
            // The client may have disconnected already, and its release may have arrived first. `merge` then keeps the
            // release.
            let state = SlotState {
                is_held: true,
                number: request.number,
                updated_at: now,
            };
            merge(&mut states, (request.slot.clone(), node), state);
        }
        granted
    }

    /// Applies updates received from `node`.
    pub fn apply_updates(&self, node: u64, updates: &[SlotUpdate], now: Instant) {
        let mut states = self.states();
        for SlotUpdate { slot, is_held, number } in updates {
            let state = SlotState {
                is_held: *is_held,
                number: *number,
                updated_at: now,
            };
            merge(&mut states, (slot.clone(), node), state);
        }
    }

    /// Waits until there are updates to broadcast.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    fn next_number(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }

    fn announce(&self, slot: SessionSlot, is_held: bool) {
        let Some(leader) = &self.leader else {
            return;
        };
        let update = SlotUpdate {
            slot,
            is_held,
            number: self.next_number(),
        };
        // Apply the update locally right away, so that a client that reconnects to this node finds its slot free.
        self.apply_updates(leader.node_id(), std::slice::from_ref(&update), Instant::now());
        self.pending().push(update);
        self.changed.notify_one();
    }

    fn states(&self) -> MutexGuard<'_, SlotStates> {
        self.states.lock()
    }

    fn pending(&self) -> MutexGuard<'_, Vec<SlotUpdate>> {
        self.pending.lock()
    }
}

/// Stores the state of a slot unless a newer state from the same node is already stored.
fn merge(states: &mut SlotStates, key: (SessionSlot, u64), state: SlotState) {
    if states.get(&key).is_none_or(|previous| previous.number <= state.number) {
        states.insert(key, state);
    }
}

impl Session {
    /// Makes the session share a slot with the same client's sessions on other nodes. Only the first call has an
    /// effect.
    pub fn share_slot(&self, slot_id: u128) {
        let _ = self.shared_slot.set(slot_id);
    }

    /// Sets whether the session occupies a slot, which it does if its account has its own `max_sessions`.
    pub fn set_uses_slot(&self, uses_slot: bool) {
        self.uses_slot.store(uses_slot, Ordering::Relaxed);
    }

    fn slot(&self) -> SessionSlot {
        SessionSlot {
            account: self.account_id().clone(),
            id: self.slot_id(),
        }
    }

    fn slot_id(&self) -> u128 {
        self.shared_slot.get().copied().unwrap_or(self.id.0)
    }
}

impl Registry {
    /// Creates a registry that counts the sessions of accounts across the cluster. The node has the resources for
    /// `capacity` sessions.
    pub fn new(leader: Arc<dyn LeaderClient>, capacity: u32) -> Self {
        let slots = SlotTable {
            leader: Some(leader),
            ..SlotTable::default()
        };
        Self {
            capacity,
            slots,
            ..Self::default()
        }
    }

    /// Returns the table of the slots of all nodes.
    pub fn slots(&self) -> &SlotTable {
        &self.slots
    }

    /// Acquires a slot for a newly registered session whose account has the limit `max`. Returns `false` if none is
    /// free.
    pub async fn acquire_slot(&self, session: &Session, max: u32) -> bool {
        let Some(leader) = &self.slots.leader else {
            return true;
        };
        // Set this first, so that the release is announced whatever the response is, even if the client disconnects
        // before it arrives.
        session.set_uses_slot(true);
        let request = SlotRequest {
            slot: session.slot(),
            max,
            number: self.slots.next_number(),
        };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, leader.request_slot(request.clone())).await;
        let response = response.unwrap_or(Err(LeaderError::Timeout));
        let granted = response.unwrap_or_else(|reason| {
            tracing::debug!(%reason, "leader unavailable; enforcing the account's session limit locally");
            self.slots.try_grant(leader.node_id(), &request, Instant::now())
        });
        if granted {
            session.awaiting_slot.store(false, Ordering::Relaxed);
            self.slots.announce(request.slot, true);
        }
        granted
    }

    /// Releases the slot of an ended session, unless a session in `live` shares it.
    ///
    /// The caller must still hold the lock on `live`. This ensures that all releases are queued by the time
    /// [`holds_slots`](Self::holds_slots) returns `false`, and that the next session gets a higher sequence number.
    pub(super) fn release_slot(&self, live: &BTreeMap<SessionId, Arc<Session>>, session: &Session) {
        let id = session.slot_id();
        if session.uses_slot.load(Ordering::Relaxed) && !live.values().any(|other| other.slot_id() == id) {
            self.slots.announce(session.slot(), false);
        }
    }

    /// Returns `true` if any session on this node occupies a slot.
    pub fn holds_slots(&self) -> bool {
        let live = self.lock();
        live.values().any(|session| session.uses_slot.load(Ordering::Relaxed))
    }

    /// Returns the updates to broadcast: the changes since the last call and, with `include_all`, every slot that this
    /// node holds.
    pub fn take_slot_updates(&self, include_all: bool) -> Vec<SlotUpdate> {
        let Some(leader) = &self.slots.leader else {
            return Vec::new();
        };

        // Take the number before listing the sessions, so that a concurrent release gets a higher one.
        let number = self.slots.next_number();
        let mut updates = std::mem::take(&mut *self.slots.pending());

        if include_all {
            let now = Instant::now();
            self.slots
                .states()
                .retain(|_, state| now.duration_since(state.updated_at) < SLOT_TTL);
            let live = self.list();
            // Skip sessions that are still waiting. If their slot were announced as held, the leader would grant it
            // even with the limit reached.
            let holds_slot = |session: &&Arc<Session>| {
                session.uses_slot.load(Ordering::Relaxed) && !session.awaiting_slot.load(Ordering::Relaxed)
            };
            let held = live.iter().filter(holds_slot).map(|session| SlotUpdate {
                slot: session.slot(),
                is_held: true,
                number,
            });
            let held: Vec<_> = held.collect();

            self.slots.apply_updates(leader.node_id(), &held, now);
            updates.extend(held);
        }

        updates
    }
}

#[cfg(test)]
mod tests;
