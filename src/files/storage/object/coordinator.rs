//! Keeps the nodes from changing one key of an object store at the same time.
//!
//! Every change of a file holds the *claim* on its key, which Raft grants.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::claims::{Claim, ClaimOp};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_util::error::explained;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;

use super::space::SentBytes;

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

/// What a [`Coordinator`] needs from the cluster.
pub trait ClusterLink: Send + Sync {
    /// Returns the claims that this node has applied.
    fn claims(&self) -> Table<Claim>;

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

    /// Calls [`Coordinator::note_folder_removal`] on the other nodes that can be reached.
    fn announce_folder_removal(&self) -> BoxFuture<'_, ()>;
}

/// The claims of a process that is in no cluster.
#[derive(Default)]
struct Standalone {
    claims: Mutex<Table<Claim>>,
    clock: Clock,
}

impl ClusterLink for Standalone {
    fn claims(&self) -> Table<Claim> {
        self.claims.lock().clone()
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

    fn announce_folder_removal(&self) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }
}

/// Coordinates all object storages of a node with the other nodes.
pub struct Coordinator {
    pub(super) cluster: Box<dyn ClusterLink>,
    /// The claims of each actor, counted by the references that their guards hold.
    charges: Mutex<HashMap<(String, Purpose), Arc<()>>>,
    folder_removals: AtomicU64,
    pub(super) sent: Mutex<SentBytes>,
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
            charges: Mutex::default(),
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

    /// Notes that a folder has ceased to exist, on any node.
    pub fn note_folder_removal(&self) {
        self.folder_removals.fetch_add(1, Ordering::SeqCst);
    }

    /// Tells all nodes that a folder has ceased to exist.
    pub(super) async fn announce_folder_removal(&self) {
        self.note_folder_removal();
        self.cluster.announce_folder_removal().await;
    }

    /// Returns a number that changes whenever a node removes a folder.
    pub(super) fn folder_removals(&self) -> u64 {
        self.folder_removals.load(Ordering::SeqCst)
    }
}

/// The right of one operation to change one key, once it has called [`claim`](Self::claim). All times are cluster times.
pub(super) struct KeyGuard {
    coordinator: Arc<Coordinator>,
    key: String,
    holder: u64,
    has_proposed: bool,
    charges: Vec<Arc<()>>,
    /// Set while the store may be working on a request. The claim is then left to expire instead of being released.
    pub is_pending: bool,
}

impl KeyGuard {
    pub fn new(coordinator: Arc<Coordinator>, key: String, holder: u64) -> Self {
        Self {
            coordinator,
            key,
            holder,
            has_proposed: false,
            charges: Vec::new(),
            is_pending: false,
        }
    }

    /// Counts the claim once towards the `limit` of `actor` on this node, so that nobody can fill the table of claims.
    pub fn charge(&mut self, actor: &str, purpose: Purpose, limit: usize) -> Result<(), ClaimError> {
        let mut charges = self.coordinator.charges.lock();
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
        let cluster = &self.coordinator.cluster;
        let key = self.key.clone();
        let holder = self.holder;
        if self.is_taken(&cluster.claims(), now) {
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
        let claims = cluster.claims();
        let is_granted = claims
            .get(&key)
            .is_some_and(|claim| claim.holder == holder && claim.until >= until);
        #[cfg(feature = "injected-bugs")]
        let is_granted =
            is_granted || argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::IgnoreClaim);
        is_granted.then_some(()).ok_or(ClaimError::Busy)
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
