//! Connects the [`Coordinator`] of a node's object storages to the cluster.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::claims::{Claim, ClaimOp};
use argosy_model::catalog::{OperationalOp, StoragePath};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::peers::{CallError, PeerRoute, PeerRouter};
use argosy_storage::object::{ClaimError, ClusterLink, Coordinator, Notice};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};

use crate::commit_queue::{CommitOutcome, CommitQueue};

const ROUTE: PeerRoute<Notice, bool> = PeerRoute::new("object-store-notice");
/// A member that does not respond to a notice within this time counts as down.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates the coordinator of `node`.
pub fn coordinator(node: &NodeHandle) -> Arc<Coordinator> {
    let view = node.views();
    node.metrics.on_scrape("object_store_claims", move |samples| {
        samples.gauge(
            "argosy_object_store_claims",
            "Names that the nodes have claimed on object stores without conditional writes.",
            &[],
            view().operational.claims.len() as f64,
        );
    });
    Arc::new(Coordinator::new(Box::new(Link(CommitQueue::new(node.clone())))))
}

/// Receives the notices of other members.
pub fn add_route(router: &mut PeerRouter, coordinator: &Arc<Coordinator>) {
    router.add(ROUTE, coordinator, |coordinator, _, notice| async move {
        Ok(coordinator.receive(notice))
    });
}

struct Link(Arc<CommitQueue>);

impl ClusterLink for Link {
    fn claims(&self) -> (u64, Table<Claim>) {
        let view = self.0.node.view();
        (view.revision, view.operational.claims.clone())
    }

    fn tenant_of(&self, bucket: &str, key: &str) -> Option<Name> {
        let view = self.0.node.view();
        let has_key = |folder: StoragePath| {
            view.storages.get(&folder.storage).is_some_and(|storage| {
                let location = storage.spec.location();
                let root = location
                    .path
                    .split('/')
                    .filter(|part| !part.is_empty())
                    .map(str::as_bytes);
                let mut parts = key.split('/').map(str::as_bytes);
                location.bucket == bucket
                    && root
                        .chain(folder.path.components())
                        .all(|part| parts.next() == Some(part))
            })
        };
        let tenant = view
            .tenants
            .values()
            .find(|tenant| tenant.spec.locations().any(has_key))?;
        Some(tenant.name.clone())
    }

    fn clock(&self) -> Clock {
        self.0.node.clock.clone()
    }

    fn node_count(&self) -> usize {
        self.0.node.status().members.len()
    }

    fn has_quorum(&self) -> bool {
        self.0.has_quorum()
    }

    fn commit(&self, operation: ClaimOp) -> BoxFuture<'static, Result<(), ClaimError>> {
        let queue = self.0.clone();
        let committed = queue.commit(vec![OperationalOp::Claim(operation)]);

        let to_result = move |outcome| match outcome {
            CommitOutcome::Applied => Ok(()),
            _ if queue.has_quorum() => Err(ClaimError::NotCommitted),
            _ => Err(ClaimError::NoQuorum),
        };
        committed.map(to_result).boxed()
    }

    fn notify(&self, notice: Notice) -> BoxFuture<'_, bool> {
        async move {
            let node = &self.0.node;
            let status = self.0.node.status();
            let mut members: Vec<_> = status.members.into_keys().collect();
            members.retain(|id| *id != status.node);

            let needs_all = matches!(notice, Notice::Creating { .. });
            let is_reachable = |id: &_| status.peers.get(id).is_none_or(|link| link.reachable);
            if needs_all && !members.iter().all(is_reachable) {
                return false;
            }
            members.retain(is_reachable);

            let responses = join_all(
                members
                    .into_iter()
                    .map(|id| node.call(id, ROUTE, &notice, NOTICE_TIMEOUT)),
            )
            .await;

            responses.iter().all(|response| match response {
                Ok(agrees) => *agrees,
                Err(CallError::Unreachable(_)) => !needs_all,
                Err(_) => false,
            })
        }
        .boxed()
    }
}
