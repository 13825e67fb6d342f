//! An account's own `max_sessions` holds over all nodes: each session of such an account takes one of its places.
//!
//! Who signs in to it asks the leader once. The leader counts a place from the moment in which it gives it, so that
//! logins that arrive together on several nodes never get more than there are. Every node tells all others at once what
//! its sessions took and gave back, and every [`TOLD_EVERY`] all that they hold. So each node can lead the next moment,
//! and decides by itself, by what it was told, where no leader answers within [`ASKED_MAX`]. What a node that was killed
//! or is cut off held is free once nothing was heard of it for [`KEPT`]: who is without the others counts for itself.
//!
//! Carrying questions and news from node to node is left to `node`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argosy_model::ids::{Name, SessionId};
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Registry, Session};

/// A failure to have the leader count sessions or failed logins.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LeaderError {
    #[error("no leader is known")]
    NoLeader,
    #[error("the leader did not answer in time")]
    Timeout,
    #[error("the leader did not count: {0}")]
    Request(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl LeaderError {
    /// Wraps the error of a request to the leader.
    pub fn request(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Request(Box::new(error))
    }
}

/// How long a login waits for the leader.
pub const ASKED_MAX: Duration = Duration::from_millis(500);
/// How often a node tells the others all that its sessions hold.
pub const TOLD_EVERY: Duration = Duration::from_secs(1);
/// How long a place is held that its node does not tell of any more.
pub const KEPT: Duration = Duration::from_secs(5);

/// One of an account's places.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// Whose.
    pub account: Name,
    /// The session's, or [shared](Session::shares) with those of the same client on other nodes.
    pub id: u128,
}

/// What the leader is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRequest {
    /// The place.
    pub place: Place,
    /// How many the account has.
    pub max: u32,
    /// As in [`SlotUpdate`].
    pub number: u64,
}

/// What a node tells the others of one of its places.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotUpdate {
    /// Which.
    pub place: Place,
    /// Held, or given back.
    pub is_held: bool,
    /// Counts up with all that the node says: one message may overtake another, and the later word holds.
    pub number: u64,
}

/// The leader, seen from any node.
pub trait Leader: Send + Sync + 'static {
    /// The id of the node that asks.
    fn node(&self) -> u64;

    /// Asks it for a place; whether there was one. An error: nobody leads, or it does not answer.
    fn give(&self, wish: SlotRequest) -> BoxFuture<'static, Result<bool, LeaderError>>;
}

/// What was last heard of a place.
struct Told {
    is_held: bool,
    number: u64,
    at: Instant,
}

/// By place and node.
type AllTold = BTreeMap<(Place, u64), Told>;

/// The places of all nodes, as this one was told. As many as there are sessions, and those that ended a moment ago.
#[derive(Default)]
pub struct Places {
    told: Mutex<AllTold>,
    /// What the others are still to be told.
    untold: Mutex<Vec<SlotUpdate>>,
    /// The number of this node's last word. After a restart it begins anew: what was said before is forgotten by then, or
    /// [`KEPT`] after.
    said: AtomicU64,
    changed: Notify,
    leader: OnceLock<Arc<dyn Leader>>,
}

impl std::fmt::Debug for Places {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Places").finish_non_exhaustive()
    }
}

impl Places {
    /// From now on there is a cluster. Before, the registry's own count decides alone.
    pub fn led(&self, leader: Arc<dyn Leader>) {
        let _ = self.leader.set(leader);
    }

    /// Gives a place to a session of `node` if one is left.
    pub fn give(&self, node: u64, wish: &SlotRequest, now: Instant) -> bool {
        let mut told = self.told();
        let place = |id| Place {
            account: wish.place.account.clone(),
            id,
        };
        let of_account = told.range((place(0), 0)..=(place(u128::MAX), u64::MAX));
        let held = of_account.filter(|(_, told)| told.is_held && now.duration_since(told.at) < KEPT);
        let mut held: BTreeSet<u128> = held.map(|((place, _), _)| place.id).collect();
        // A client that has it on another node goes on with it here.
        let is_given = !held.insert(wish.place.id) || held.len() <= wish.max as usize;
        if is_given {
            // Its client may have left meanwhile, and that may have been told first.
            let held = Told {
                is_held: true,
                number: wish.number,
                at: now,
            };
            enter(&mut told, (wish.place.clone(), node), held);
        }
        is_given
    }

    /// Takes in what `node` tells.
    pub fn learn(&self, node: u64, news: &[SlotUpdate], now: Instant) {
        let mut told = self.told();
        for SlotUpdate { place, is_held, number } in news {
            let word = Told {
                is_held: *is_held,
                number: *number,
                at: now,
            };
            enter(&mut told, (place.clone(), node), word);
        }
    }

    /// Resolves when there is something to tell.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    fn next_number(&self) -> u64 {
        self.said.fetch_add(1, Ordering::Relaxed)
    }

    fn tell(&self, place: Place, is_held: bool) {
        let Some(leader) = self.leader.get() else {
            return;
        };
        let news = SlotUpdate {
            place,
            is_held,
            number: self.next_number(),
        };
        // This node knows it at once: whoever leaves and comes back to it finds its place free.
        self.learn(leader.node(), std::slice::from_ref(&news), Instant::now());
        self.untold().push(news);
        self.changed.notify_one();
    }

    fn told(&self) -> MutexGuard<'_, AllTold> {
        self.told.lock()
    }

    fn untold(&self) -> MutexGuard<'_, Vec<SlotUpdate>> {
        self.untold.lock()
    }
}

/// Takes in what a node says of a place, unless it has said something since.
fn enter(all: &mut AllTold, place: (Place, u64), word: Told) {
    if all.get(&place).is_none_or(|former| former.number <= word.number) {
        all.insert(place, word);
    }
}

impl Session {
    /// Its place is that of the sessions that the same client has on other nodes; the first word stays.
    pub fn shares(&self, place: u128) {
        let _ = self.place.set(place);
    }

    /// Whether its account has a `max_sessions` of its own, and it so takes a place.
    pub fn counts(&self, counts: bool) {
        self.counts.store(counts, Ordering::Relaxed);
    }

    fn place(&self) -> Place {
        Place {
            account: self.account().clone(),
            id: self.place_id(),
        }
    }

    fn place_id(&self) -> u128 {
        self.place.get().copied().unwrap_or(self.id.0)
    }
}

impl Registry {
    /// The places of all nodes.
    pub fn places(&self) -> &Places {
        &self.places
    }

    /// Takes a place for a session that was just registered, of an account that has `max`; whether one was left.
    pub async fn take_place(&self, session: &Session, max: u32) -> bool {
        let Some(leader) = self.places.leader.get() else {
            return true;
        };
        // Whatever comes of the question, and though the client left before the answer: its end is told.
        session.counts(true);
        let wish = SlotRequest {
            place: session.place(),
            max,
            number: self.places.next_number(),
        };
        let given = tokio::time::timeout(ASKED_MAX, leader.give(wish.clone())).await;
        let given = given.unwrap_or(Err(LeaderError::Timeout));
        let is_given = given.unwrap_or_else(|reason| {
            tracing::debug!(%reason, "this node counts the sessions of an account by itself");
            self.places.give(leader.node(), &wish, Instant::now())
        });
        if is_given {
            session.waits.store(false, Ordering::Relaxed);
            self.places.tell(wish.place, true);
        }
        is_given
    }

    /// A session has ended, and those in `live` go on, one of the same client perhaps, with its place. To be called before
    /// `live` is let go: so whoever finds no place held here finds all told of, and what begins next has a later word.
    pub(super) fn give_back(&self, live: &BTreeMap<SessionId, Arc<Session>>, session: &Session) {
        let id = session.place_id();
        if session.counts.load(Ordering::Relaxed) && !live.values().any(|other| other.place_id() == id) {
            self.places.tell(session.place(), false);
        }
    }

    /// Whether a session here takes a place.
    pub fn holds_places(&self) -> bool {
        let live = self.lock();
        live.values().any(|session| session.counts.load(Ordering::Relaxed))
    }

    /// What the other nodes are to be told: what changed since the last call, or `all` that is held here besides.
    pub fn news(&self, all: bool) -> Vec<SlotUpdate> {
        let Some(leader) = self.places.leader.get() else {
            return Vec::new();
        };
        // Before the sessions are listed: the end of one that ends meanwhile is a later word.
        let number = self.places.next_number();
        let mut news = std::mem::take(&mut *self.places.untold());
        if all {
            let now = Instant::now();
            self.places.told().retain(|_, told| now.duration_since(told.at) < KEPT);
            let live = self.list();
            // One that still waits would be given the place that it is said to have, though there is none.
            let counted = |session: &&Arc<Session>| {
                session.counts.load(Ordering::Relaxed) && !session.waits.load(Ordering::Relaxed)
            };
            let held = live.iter().filter(counted).map(|session| SlotUpdate {
                place: session.place(),
                is_held: true,
                number,
            });
            let held: Vec<_> = held.collect();
            self.places.learn(leader.node(), &held, now);
            news.extend(held);
        }
        news
    }
}

#[cfg(test)]
mod tests;
