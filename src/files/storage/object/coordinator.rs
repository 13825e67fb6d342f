//! Keeps the nodes from changing one key of an object store at the same time.
//!
//! A change with a condition holds the *claim* on its key, which Raft grants. A change without one needs no commit and
//! no message: it waits while its node knows of a claim. In return, the holder of a new claim notifies every node that it
//! can reach, and waits for the changes that those have already begun.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::claims::{Claim, ClaimOp};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_util::error::explained;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::limits::{MAX_NODE_CLOCK_SKEW, VACANCY_TIMEOUT};
use super::space::SentBytes;

/// How long a node that does not catch up with the log remembers the notice of a claim.
const NOTICE_TTL: Duration = Duration::from_secs(60);
/// How long a node leaves a key to a creation whose end it does not learn. The signature of that request expires earlier.
const CREATION_TTL: Duration = Duration::from_secs(10);

/// What a claim is for. A rename needs further claims for its changes, so each purpose is limited separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    Change,
    Rename,
    Reservation,
}

/// Why a key cannot be changed now.
#[explained]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// Another operation is changing the key.
    #[error("another operation is changing this file")]
    #[hint("try again")]
    Busy,
    /// A commit has failed or has an unknown outcome, as during an election.
    #[error("the cluster did not respond in time")]
    #[hint("try again")]
    NotCommitted,
    /// The node has had no leader for longer than an election takes.
    #[error("the cluster has no quorum, which this operation needs on this storage")]
    #[hint("try again later")]
    NoQuorum,
    /// The clock of the store differs from cluster time.
    #[error("the clocks of the servers differ, and this operation depends on them")]
    #[hint("try again later")]
    ClockSkew,
}

/// What one node tells the others.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Notice {
    /// A claim has been granted.
    Claimed(GrantedClaim),
    /// `holder` may create `key`, and asks that nobody else changes it. Every member must agree.
    Creating { key: String, holder: u64 },
    /// `holder` no longer needs its key.
    CreationEnded { holder: u64 },
    /// A folder has ceased to exist.
    FolderRemoved,
}

/// As of `revision`, `key` is claimed from `now` to `until`, both in the sender's cluster time.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GrantedClaim {
    pub(super) key: String,
    pub(super) now: UnixMillis,
    pub(super) until: UnixMillis,
    pub(super) revision: u64,
}

/// What a [`Coordinator`] needs from the cluster.
pub trait ClusterLink: Send + Sync {
    /// Returns the revision that this node has applied, and the claims in it.
    fn claims(&self) -> (u64, Table<Claim>);

    /// Returns the tenant in whose folders an object is.
    fn tenant_of(&self, _bucket: &str, _key: &str) -> Option<Name> {
        None
    }

    /// Returns the cluster time.
    fn clock(&self) -> Clock;

    /// Returns the number of members, whether or not they are up.
    fn node_count(&self) -> usize;

    /// Returns `false` if a commit would fail with [`ClaimError::NoQuorum`].
    fn has_quorum(&self) -> bool;

    /// Proposes `operation`, even if the future is dropped. The future ends when this node has applied it.
    fn commit(&self, operation: ClaimOp) -> BoxFuture<'static, Result<(), ClaimError>>;

    /// Calls [`Coordinator::receive`] on the other nodes, and returns whether all of them return `true`. One that cannot
    /// be reached objects only to [`Notice::Creating`].
    fn notify(&self, notice: Notice) -> BoxFuture<'_, bool>;
}

/// The claims of a process that is in no cluster.
#[derive(Default)]
struct Standalone {
    claims: Mutex<Table<Claim>>,
    clock: Clock,
}

impl ClusterLink for Standalone {
    fn claims(&self) -> (u64, Table<Claim>) {
        (0, self.claims.lock().clone())
    }

    fn clock(&self) -> Clock {
        self.clock.clone()
    }

    fn node_count(&self) -> usize {
        1
    }

    fn has_quorum(&self) -> bool {
        true
    }

    fn commit(&self, operation: ClaimOp) -> BoxFuture<'static, Result<(), ClaimError>> {
        self.claims.lock().apply(&operation, UnixMillis(0), &mut Vec::new());
        ready(Ok(())).boxed()
    }

    fn notify(&self, _: Notice) -> BoxFuture<'_, bool> {
        ready(true).boxed()
    }
}

/// Coordinates all object storages of a node with the other nodes.
pub struct Coordinator {
    pub(super) cluster: Box<dyn ClusterLink>,
    state: Mutex<State>,
    folder_removals: AtomicU64,
    pub(super) sent: Mutex<SentBytes>,
}

#[derive(Default)]
struct State {
    /// The number of changes to each key that this node is making without a claim.
    unclaimed: HashMap<String, usize>,
    /// The claims that this node may not have applied yet, and when it learned of them.
    noticed: Vec<(GrantedClaim, Instant)>,
    /// The holder of each key that is being created, and when this node agreed.
    creations: HashMap<String, (u64, Instant)>,
    /// The keys of this node's latest changes, and when those ended.
    changed: VecDeque<(String, Instant)>,
    /// The claims of each actor, counted by the references that their guards hold.
    charges: HashMap<(String, Purpose), Arc<()>>,
}

impl State {
    fn remove_expired(&mut self) {
        self.noticed.retain(|(_, time)| time.elapsed() < NOTICE_TTL);
        self.creations.retain(|_, (_, time)| time.elapsed() < CREATION_TTL);

        let expired = self
            .changed
            .partition_point(|(_, time)| time.elapsed() > VACANCY_TIMEOUT);
        self.changed.drain(..expired);
    }
}

impl Default for Coordinator {
    fn default() -> Self {
        Self::new(Box::<Standalone>::default())
    }
}

impl Coordinator {
    /// Creates the coordinator of a member of `cluster`.
    pub fn new(cluster: Box<dyn ClusterLink>) -> Self {
        Self {
            cluster,
            state: Mutex::default(),
            folder_removals: AtomicU64::new(0),
            sent: Mutex::default(),
        }
    }

    /// Creates the coordinator of a process that is in no cluster, and takes `clock` for the cluster time.
    #[cfg(test)]
    pub(super) fn with_clock(clock: Clock) -> Self {
        Self::new(Box::new(Standalone {
            clock,
            ..Standalone::default()
        }))
    }

    /// Handles a notice. Returns `false` if its sender must wait for a change that this node is making, or if this node
    /// would take the claim to have ended too early.
    pub fn receive(&self, notice: Notice) -> bool {
        let mut state = self.state.lock();
        let (applied, claims) = self.cluster.claims();
        state.remove_expired();

        match notice {
            Notice::Claimed(claim) => {
                let is_idle = !state.unclaimed.contains_key(&claim.key);
                let has_same_time = self.cluster.clock().now() <= claim.now + MAX_NODE_CLOCK_SKEW;
                state.noticed.push((claim, Instant::now()));
                state.noticed.retain(|(claim, _)| claim.revision > applied);
                return is_idle && has_same_time;
            }
            Notice::Creating { key, holder } => {
                let is_changing = claims.get(&key).is_some() || state.unclaimed.contains_key(&key);
                let has_changed = state.changed.iter().any(|(changed, _)| *changed == key);
                if is_changing || has_changed || state.creations.contains_key(&key) {
                    return false;
                }
                state.creations.insert(key, (holder, Instant::now()));
            }
            Notice::CreationEnded { holder } => state.creations.retain(|_, (other, _)| *other != holder),
            Notice::FolderRemoved => _ = self.folder_removals.fetch_add(1, Ordering::SeqCst),
        }

        true
    }

    /// Passes a notice to all nodes, including this one.
    pub(super) async fn broadcast(&self, notice: Notice) -> bool {
        self.receive(notice.clone()) & self.cluster.notify(notice).await
    }

    /// Returns a number that changes whenever a node removes a folder.
    pub(super) fn folder_removals(&self) -> u64 {
        self.folder_removals.load(Ordering::SeqCst)
    }
}

/// The right of one operation to change one key, once it has called [`share`](Self::share) or [`claim`](Self::claim).
/// All times are cluster times.
pub(super) struct KeyGuard {
    coordinator: Arc<Coordinator>,
    key: String,
    holder: u64,
    pub is_shared: bool,
    has_proposed: bool,
    charges: Vec<Arc<()>>,
    /// Set while the store may be working on a request. The claim is then left to expire instead of being released.
    pub is_pending: bool,
    /// The holder of the creation to which this change belongs.
    pub creation: Option<u64>,
}

impl KeyGuard {
    pub fn new(coordinator: Arc<Coordinator>, key: String, holder: u64) -> Self {
        Self {
            coordinator,
            key,
            holder,
            is_shared: false,
            has_proposed: false,
            charges: Vec::new(),
            is_pending: false,
            creation: None,
        }
    }

    /// Begins a change without a claim, unless another operation has one.
    pub fn share(&mut self, now: UnixMillis) -> Result<(), ClaimError> {
        if self.is_shared {
            return Ok(());
        }
        let mut state = self.coordinator.state.lock();
        let (applied, claims) = self.coordinator.cluster.claims();
        let mut noticed = state.noticed.iter().map(|(claim, _)| claim);
        let is_noticed = noticed.any(|claim| claim.key == self.key && claim.revision > applied && now < claim.until);
        if self.is_taken(&claims, now) || is_noticed || self.is_being_created(&mut state) {
            return Err(ClaimError::Busy);
        }
        *state.unclaimed.entry(self.key.clone()).or_default() += 1;
        self.is_shared = true;
        Ok(())
    }

    /// Counts the claim once towards the `limit` of `actor` on this node, so that nobody can fill the table of claims.
    pub fn charge(&mut self, actor: &str, purpose: Purpose, limit: usize) -> Result<(), ClaimError> {
        let charges = &mut self.coordinator.state.lock().charges;
        charges.retain(|_, charge| Arc::strong_count(charge) > 1);

        let charge = charges.entry((actor.to_owned(), purpose)).or_default();
        self.charges.retain(|own| !Arc::ptr_eq(own, charge));
        if Arc::strong_count(charge) > limit {
            return Err(ClaimError::Busy);
        }

        self.charges.push(charge.clone());
        Ok(())
    }

    /// Acquires or extends the claim. Succeeds if nobody else changes the key before `until`.
    pub async fn claim(&mut self, now: UnixMillis, until: UnixMillis) -> Result<(), ClaimError> {
        let revision = self.acquire(now, until).await?;
        let notice = Notice::Claimed(GrantedClaim {
            key: self.key.clone(),
            now,
            until,
            revision,
        });
        if !self.coordinator.broadcast(notice).await || self.is_being_created(&mut self.coordinator.state.lock()) {
            return Err(ClaimError::Busy);
        }
        Ok(())
    }

    /// Like [`claim`](Self::claim), but excludes only other claims. Returns a revision that has the claim.
    pub async fn acquire(&mut self, now: UnixMillis, until: UnixMillis) -> Result<u64, ClaimError> {
        let cluster = &self.coordinator.cluster;
        let key = self.key.clone();
        let holder = self.holder;
        if self.is_taken(&cluster.claims().1, now) {
            return Err(ClaimError::Busy);
        }

        self.has_proposed = true;
        cluster
            .commit(ClaimOp::Acquire {
                key: key.clone(),
                holder,
                now,
                until,
            })
            .await?;
        let (revision, claims) = cluster.claims();
        let is_granted = claims
            .get(&key)
            .is_some_and(|claim| claim.holder == holder && claim.until >= until);
        #[cfg(feature = "injected-bugs")]
        let is_granted =
            is_granted || argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::IgnoreClaim);
        is_granted.then_some(revision).ok_or(ClaimError::Busy)
    }

    fn is_being_created(&self, state: &mut State) -> bool {
        // This node then agrees to no further creation, so that the wait ends.
        state.changed.push_back((self.key.clone(), Instant::now()));

        let creation = state.creations.get(&self.key);
        creation.is_some_and(|(holder, time)| Some(*holder) != self.creation && time.elapsed() < CREATION_TTL)
    }

    fn is_taken(&self, claims: &Table<Claim>, now: UnixMillis) -> bool {
        claims
            .get(&self.key)
            .is_some_and(|claim| claim.holder != self.holder && now < claim.until)
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        let key = std::mem::take(&mut self.key);
        let holder = self.holder;

        let mut state = self.coordinator.state.lock();
        state.remove_expired();
        state.changed.push_back((key.clone(), Instant::now()));
        if self.is_shared
            && let Some(count @ 2..) = state.unclaimed.remove(&key)
        {
            state.unclaimed.insert(key.clone(), count - 1);
        }
        drop(state);

        if self.has_proposed && !self.is_pending {
            drop(self.coordinator.cluster.commit(ClaimOp::Release { key, holder }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_of_a_tenant_leave_room_for_others() {
        let coordinator = Arc::new(Coordinator::default());
        let charge = |tenant: &str, purpose: Purpose| {
            let mut guard = KeyGuard::new(coordinator.clone(), String::new(), 0);
            guard.charge(tenant, purpose, 3).ok()?;
            Some(guard)
        };
        let held = Vec::from_iter((0..=3).filter_map(|_| charge("unit", Purpose::Rename)));
        assert_eq!(held.len(), 3);
        assert!(charge("unit", Purpose::Change).is_some());
        assert!(charge("other", Purpose::Rename).is_some());
        drop(held);
        assert!(charge("unit", Purpose::Rename).is_some());
    }
}
