//! What the object storages of a node share with the other nodes: claims, and the knowledge that a folder is gone.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_claims::{ClaimError, KeyClaim, Node};
use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::claims::{Claim, ClaimOp};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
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

/// What a [`Coordinator`] needs from the cluster.
pub trait ClusterLink: Node {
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

    /// Calls [`Coordinator::note_folder_removal`] on the other nodes that can be reached.
    fn announce_folder_removal(&self) -> BoxFuture<'_, ()>;
}

/// The claims of a process that is in no cluster.
#[derive(Default)]
struct Standalone {
    claims: Mutex<Table<Claim>>,
    clock: Clock,
}

impl Node for Standalone {
    fn claims(&self) -> Table<Claim> {
        self.claims.lock().clone()
    }

    fn commit(&self, operation: ClaimOp) -> BoxFuture<'static, Result<(), ClaimError>> {
        self.claims.lock().apply(&operation, UnixMillis(0), &mut Vec::new());
        ready(Ok(())).boxed()
    }

    fn now(&self) -> UnixMillis {
        self.clock.now()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
}

impl ClusterLink for Standalone {
    fn clock(&self) -> Clock {
        self.clock.clone()
    }

    fn node_count(&self) -> usize {
        1
    }

    fn has_quorum(&self) -> bool {
        true
    }

    fn announce_folder_removal(&self) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }
}

/// Coordinates all object storages of a node with the other nodes.
pub struct Coordinator {
    pub(super) cluster: Arc<dyn ClusterLink>,
    /// The claims of each actor, counted by the references that their guards hold.
    charges: Mutex<HashMap<(String, Purpose), Arc<()>>>,
    folder_removals: AtomicU64,
    pub(super) sent: Mutex<SentBytes>,
}

impl Default for Coordinator {
    fn default() -> Self {
        Self::new(Arc::<Standalone>::default())
    }
}

impl Coordinator {
    /// Creates the coordinator of a member of `cluster`.
    pub fn new(cluster: Arc<dyn ClusterLink>) -> Self {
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
        Self::new(Arc::new(Standalone {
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

/// A claim, and the limits towards which it counts.
pub(super) struct KeyGuard {
    pub claim: KeyClaim,
    pub charges: Charges,
}

impl KeyGuard {
    pub fn new(coordinator: &Coordinator, key: String, holder: u64) -> Self {
        Self {
            claim: KeyClaim::new(coordinator.cluster.clone(), key, holder),
            charges: Charges::default(),
        }
    }
}

/// Counts one claim towards the limits of some actors, until it is dropped.
#[derive(Default)]
pub(super) struct Charges(Vec<Arc<()>>);

impl Charges {
    /// Counts the claim once towards the `limit` of `actor` on this node, so that nobody can fill the table of claims.
    pub fn add(
        &mut self,
        coordinator: &Coordinator,
        actor: &str,
        purpose: Purpose,
        limit: usize,
    ) -> Result<(), ClaimError> {
        let mut charges = coordinator.charges.lock();
        charges.retain(|_, charge| Arc::strong_count(charge) > 1);

        let charge = charges.entry((actor.to_owned(), purpose)).or_default();
        self.0.retain(|own| !Arc::ptr_eq(own, charge));
        if Arc::strong_count(charge) > limit {
            return Err(ClaimError::Busy);
        }

        self.0.push(charge.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_of_a_tenant_leave_room_for_others() {
        let coordinator = Coordinator::default();
        let charge = |tenant: &str, purpose: Purpose| {
            let mut charges = Charges::default();
            charges.add(&coordinator, tenant, purpose, 3).ok()?;
            Some(charges)
        };
        let held = Vec::from_iter((0..=3).filter_map(|_| charge("unit", Purpose::Rename)));
        assert_eq!(held.len(), 3);
        assert!(charge("unit", Purpose::Change).is_some());
        assert!(charge("other", Purpose::Rename).is_some());
        drop(held);
        assert!(charge("unit", Purpose::Rename).is_some());
    }
}
