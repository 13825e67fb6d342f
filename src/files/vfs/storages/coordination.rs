//! Connects the [`Coordinator`] of a node's object storages to the cluster.

use std::sync::Arc;
use std::time::Duration;

use argosy_claims::{ClaimError, Node};
use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::claims::{Claim, ClaimOp};
use argosy_model::catalog::{OperationalOp, StoragePath};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::peers::{CallError, PeerRoute, PeerRouter};
use argosy_records::CommitOutcome;
use argosy_storage::object::{ClusterLink, Coordinator};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use crate::commit_queue::CommitQueue;

const ROUTE: PeerRoute<Notice, bool> = PeerRoute::new("object-store-notice");
/// A member that does not respond to a notice within this time counts as down.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);

/// The feature level from which no member changes a file without a claim.
const FEATURE_LEVEL: u32 = 2;

/// What one node tells the others. The response says whether it agrees.
///
/// Members of 0.1.0 also change files without claims. All variants but the last exist only while there are any.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Notice {
    /// A claim has been granted. A member of 0.1.0 objects while it changes the key.
    Claimed {
        key: String,
        now: UnixMillis,
        until: UnixMillis,
        revision: u64,
    },
    /// A member of 0.1.0 wants to create a key without a claim.
    Creating {
        key: String,
        holder: u64,
    },
    CreationEnded {
        holder: u64,
    },
    /// A folder has ceased to exist.
    FolderRemoved,
}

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
    Arc::new(Coordinator::new(Arc::new(Link(CommitQueue::new(node.clone())))))
}

/// Receives the notices of other members.
pub fn add_route(router: &mut PeerRouter, coordinator: &Arc<Coordinator>) {
    router.add(ROUTE, coordinator, |coordinator, _, notice| async move {
        if let Notice::FolderRemoved = notice {
            coordinator.note_folder_removal();
        }
        Ok(!matches!(notice, Notice::Creating { .. }))
    });
}

struct Link(Arc<CommitQueue>);

impl Node for Link {
    fn claims(&self) -> Table<Claim> {
        self.0.node.view().operational.claims.clone()
    }

    fn commit(&self, operation: ClaimOp) -> BoxFuture<'static, Result<(), ClaimError>> {
        let queue = self.0.clone();
        let committed = queue.commit(vec![OperationalOp::Claim(operation.clone())]);

        async move {
            match committed.await {
                CommitOutcome::Applied => {}
                _ if queue.has_quorum() => return Err(ClaimError::NotCommitted),
                _ => return Err(ClaimError::NoQuorum),
            }

            let node = &queue.node;
            if let ClaimOp::Acquire { key, now, until, .. } = operation
                && node.feature_level() < FEATURE_LEVEL
            {
                let revision = node.view().revision;
                let notice = Notice::Claimed {
                    key,
                    now,
                    until,
                    revision,
                };
                return notify(node, &notice).await.then_some(()).ok_or(ClaimError::Busy);
            }
            Ok(())
        }
        .boxed()
    }

    fn now(&self) -> UnixMillis {
        self.0.node.clock.now()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
}

impl ClusterLink for Link {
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

    fn announce_folder_removal(&self) -> BoxFuture<'_, ()> {
        notify(&self.0.node, &Notice::FolderRemoved).map(drop).boxed()
    }
}

/// Returns whether all other members that can be reached agree to `notice`.
async fn notify(node: &NodeHandle, notice: &Notice) -> bool {
    let status = node.status();
    let is_reachable = |id: &_| status.peers.get(id).is_none_or(|link| link.reachable);
    let members = status.members.keys().copied();
    let members = Vec::from_iter(members.filter(|id| *id != status.node && is_reachable(id)));

    let calls = members
        .into_iter()
        .map(|id| node.call(id, ROUTE, notice, NOTICE_TIMEOUT));
    let responses = join_all(calls).await;
    responses
        .iter()
        .all(|response| matches!(response, Ok(true) | Err(CallError::Unreachable(_))))
}
