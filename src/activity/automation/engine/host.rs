//! Connects the event handlers to the cluster, and decides which node delivers which journal.
//!
//! Every node delivers its own journal. The leader polls the members for the journals that they write, and adopts the
//! journals that no member has claimed for [`TAKEOVER_DELAY`]. That covers a node that is down, one that has been
//! removed, and one that has been replaced under its old name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_events::{JournalId, JournalStore};
use argosy_model::catalog::{OperationalOp, View};
use argosy_node::NodeHandle;
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_node::supervisor::StopSignal;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinError;

use crate::actions::{Unsealer, unsealer};
use crate::engine::{Engine, Host, NodeReport};

/// Time without a response from the writer of a journal after which the leader delivers it.
const TAKEOVER_DELAY: Duration = Duration::from_secs(5);
/// Time between two polls of the members.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for a member's response to a poll.
const POLL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout for committing cursors.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a starting node waits for the current cursors, so that it does not repeat what the leader has delivered.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between the attempts to catch up.
const CATCH_UP_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Reports the state of the event handlers on a member.
pub const HANDLERS: PeerRoute<(), NodeReport> = PeerRoute::new("event-handlers");

impl Engine {
    /// Serves [`HANDLERS`].
    pub fn add_route(self: &Arc<Self>, router: &mut PeerRouter) {
        router.add(HANDLERS, self, |engine, _, ()| async move { Ok(engine.report()) });
    }

    /// Delivers events on `node`. After `stop`, finishes the deliveries in progress and saves the cursors.
    pub fn run_on(self: Arc<Self>, node: NodeHandle, stop: StopSignal) -> BoxFuture<'static, Result<(), JoinError>> {
        Box::pin(run(self, node, stop))
    }
}

async fn run(engine: Arc<Engine>, node: NodeHandle, mut stop: StopSignal) -> Result<(), JoinError> {
    let catch_up = async {
        while node.linearize(CATCH_UP_TIMEOUT).await.is_err() {
            tokio::time::sleep(CATCH_UP_RETRY_DELAY).await;
        }
    };
    tokio::select! {
        _ = tokio::time::timeout(CATCH_UP_TIMEOUT, catch_up) => {}
        _ = stop.wait_for(|stop| *stop) => return Ok(()),
    }
    let host = Arc::new(ClusterHost {
        node,
        adopted: Mutex::default(),
    });
    tokio::select! {
        result = engine.clone().run(host.clone(), stop) => result,
        () = host.adopt_unclaimed(&engine.deps.journals) => Ok(()),
    }
}

struct ClusterHost {
    node: NodeHandle,
    adopted: Mutex<BTreeSet<JournalId>>,
}

impl ClusterHost {
    async fn adopt_unclaimed(&self, journals: &JournalStore) {
        // When each journal was last claimed, or first seen by this leader.
        let mut claims = BTreeMap::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.node.is_confirmed_leader() && !self.node.view().event_handlers.is_empty() {
                for journal in journals.journals() {
                    claims.entry(journal.id).or_insert_with(Instant::now);
                }
                for response in self.node.call_all(HANDLERS, &(), POLL_TIMEOUT).await {
                    claims.extend(response.result.map(|report| (report.journal, Instant::now())));
                }
                claims.remove(&journals.local());
            } else {
                claims.clear();
            }
            let unclaimed = claims.iter().filter(|(_, at)| at.elapsed() >= TAKEOVER_DELAY);
            let unclaimed: BTreeSet<_> = unclaimed.map(|(journal, _)| journal.clone()).collect();
            let before = std::mem::replace(&mut *self.adopted.lock(), unclaimed.clone());
            for journal in unclaimed.difference(&before) {
                tracing::info!(%journal, "delivering the events of a journal whose node does not respond");
            }
        }
    }
}

impl Host for ClusterHost {
    fn view(&self) -> Arc<View> {
        self.node.view()
    }

    fn revisions(&self) -> watch::Receiver<u64> {
        self.node.revisions()
    }

    fn adopted_journals(&self) -> BTreeSet<JournalId> {
        self.adopted.lock().clone()
    }

    fn commit(&self, operational: Vec<OperationalOp>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let result = self.node.commit_operations(operational, COMMIT_TIMEOUT).await;
            if let Err(error) = &result {
                tracing::debug!(%error, "failed to commit the cursors of event handlers; will retry");
            }
            result.is_ok()
        })
    }

    fn unsealer(&self) -> Unsealer {
        unsealer(self.node.clone())
    }
}
