//! Keeps the nodes from changing one key of an object store at the same time.
//!
//! A change with a condition holds the *claim* on its key, which Raft grants. A change without one needs no commit and
//! no message: it waits while its node knows of a claim. In return, the holder of a new claim notifies every node that it
//! can reach, and waits for the changes that those have already begun.

use std::collections::HashMap;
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
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::limits::MAX_NODE_CLOCK_SKEW;
use super::reservation::ReservationCounts;
use super::space::SentBytes;

/// How long a node that does not catch up with the log remembers the notice of a claim.
const NOTICE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of claims for each [`Purpose`] that a node holds in the folders of one tenant.
const MAX_TENANT_CLAIMS: usize = 256;

/// What a claim is for. A rename needs further claims for its changes, so the two are limited separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    Change,
    Rename,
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
    /// As of `revision`, `key` is claimed from `now` to `until`, both in the sender's cluster time.
    Claimed {
        key: String,
        now: UnixMillis,
        until: UnixMillis,
        revision: u64,
    },
    /// A folder has ceased to exist.
    FolderRemoved,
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

    /// Calls [`Coordinator::receive`] on the other nodes that can be reached. Returns whether all of them return `true`.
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
    cluster: Box<dyn ClusterLink>,
    state: Mutex<State>,
    folder_removals: AtomicU64,
    pub(super) sent: SentBytes,
    pub(super) reservations: ReservationCounts,
}

#[derive(Default)]
struct State {
    /// The number of changes to each key that this node is making without a claim.
    unclaimed: HashMap<String, usize>,
    /// The claims that this node may not have applied yet.
    noticed: Vec<NoticedClaim>,
    tenant_claims: HashMap<(Name, Purpose), Arc<Semaphore>>,
}

struct NoticedClaim {
    key: String,
    until: UnixMillis,
    revision: u64,
    received_at: Instant,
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
            sent: SentBytes::default(),
            reservations: ReservationCounts::default(),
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

    pub(super) fn clock(&self) -> Clock {
        self.cluster.clock()
    }

    pub(super) fn node_count(&self) -> u64 {
        self.cluster.node_count().max(1) as u64
    }

    /// Handles a notice. Returns `false` if its sender must wait for a change that this node is making, or if this node
    /// would take the claim to have ended too early.
    pub fn receive(&self, notice: Notice) -> bool {
        let Notice::Claimed {
            key,
            now,
            until,
            revision,
        } = notice
        else {
            self.folder_removals.fetch_add(1, Ordering::SeqCst);
            return true;
        };
        let (applied, _) = self.cluster.claims();
        let mut state = self.state.lock();
        let is_idle = !state.unclaimed.contains_key(&key);
        state.noticed.push(NoticedClaim {
            key,
            until,
            revision,
            received_at: Instant::now(),
        });
        state
            .noticed
            .retain(|claim| claim.revision > applied && claim.received_at.elapsed() < NOTICE_TTL);
        is_idle && self.clock().now() <= now + MAX_NODE_CLOCK_SKEW
    }

    pub(super) fn tenant_of(&self, bucket: &str, key: &str) -> Option<Name> {
        self.cluster.tenant_of(bucket, key)
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.cluster.has_quorum()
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
    is_shared: bool,
    has_proposed: bool,
    tenant_permit: Option<OwnedSemaphorePermit>,
    /// Set while the store may be working on a request. The claim is then left to expire instead of being released.
    pub is_pending: bool,
}

impl KeyGuard {
    pub fn new(coordinator: Arc<Coordinator>, key: String, holder: u64) -> Self {
        Self {
            coordinator,
            key,
            holder,
            is_shared: false,
            has_proposed: false,
            tenant_permit: None,
            is_pending: false,
        }
    }

    /// Begins a change without a claim, unless another operation has one.
    pub fn share(&mut self, now: UnixMillis) -> Result<(), ClaimError> {
        if self.is_shared {
            return Ok(());
        }
        let mut state = self.coordinator.state.lock();
        let (applied, claims) = self.coordinator.cluster.claims();
        let is_noticed = |claim: &NoticedClaim| claim.key == self.key && claim.revision > applied && now < claim.until;
        if self.is_taken(&claims, now) || state.noticed.iter().any(is_noticed) {
            return Err(ClaimError::Busy);
        }
        *state.unclaimed.entry(self.key.clone()).or_default() += 1;
        self.is_shared = true;
        Ok(())
    }

    /// Counts the claim towards the limit of `tenant`, so that it cannot fill the table of claims.
    pub fn charge(&mut self, tenant: Name, purpose: Purpose) -> Result<(), ClaimError> {
        if self.tenant_permit.is_none() {
            let mut state = self.coordinator.state.lock();
            let limit = state
                .tenant_claims
                .entry((tenant, purpose))
                .or_insert_with(|| Arc::new(Semaphore::new(MAX_TENANT_CLAIMS)));
            self.tenant_permit = Some(limit.clone().try_acquire_owned().map_err(|_| ClaimError::Busy)?);
        }
        Ok(())
    }

    /// Acquires or extends the claim. Succeeds if nobody else changes the key before `until`.
    pub async fn claim(&mut self, now: UnixMillis, until: UnixMillis) -> Result<(), ClaimError> {
        let revision = self.acquire(now, until).await?;
        let notice = Notice::Claimed {
            key: self.key.clone(),
            now,
            until,
            revision,
        };
        if !self.coordinator.broadcast(notice).await {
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

    pub fn is_shared(&self) -> bool {
        self.is_shared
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
        if self.is_shared {
            let unclaimed = &mut self.coordinator.state.lock().unclaimed;
            if let Some(count @ 2..) = unclaimed.remove(&key) {
                unclaimed.insert(key.clone(), count - 1);
            }
        }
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
            guard.charge(Name::parse(tenant).unwrap(), purpose).ok()?;
            Some(guard)
        };
        let held = Vec::from_iter((0..=MAX_TENANT_CLAIMS).filter_map(|_| charge("unit", Purpose::Rename)));
        assert_eq!(held.len(), MAX_TENANT_CLAIMS);
        assert!(charge("unit", Purpose::Change).is_some());
        assert!(charge("other", Purpose::Rename).is_some());
        drop(held);
        assert!(charge("unit", Purpose::Rename).is_some());
    }
}
