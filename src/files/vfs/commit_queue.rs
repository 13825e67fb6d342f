//! Commits the small changes that file operations make to the replicated state.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::OperationalOp;
use argosy_node::NodeHandle;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Without a leader for this long, operations no longer wait for an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Further operations wait and share a log entry, so that no number of clients can flood the log.
const CONCURRENT_COMMITS: usize = 2;
const MAX_BATCH_OPERATIONS: usize = 256;

/// A queue of operations that the catalog never rejects.
pub(crate) struct CommitQueue {
    pub node: NodeHandle,
    /// Each running change has only a few entries.
    waiting: Mutex<Vec<(OperationalOp, oneshot::Sender<bool>)>>,
    commits: Semaphore,
}

impl CommitQueue {
    pub fn new(node: NodeHandle) -> Arc<Self> {
        Arc::new(Self {
            node,
            waiting: Mutex::default(),
            commits: Semaphore::new(CONCURRENT_COMMITS),
        })
    }

    /// Returns whether a commit is worth waiting for.
    pub fn has_quorum(&self) -> bool {
        self.node.leader_contact_age() <= ELECTION_TIMEOUT
    }

    /// Proposes `operation`, even if the future is dropped.
    ///
    /// The future returns `true` once this node has applied it. After `false`, the outcome is unknown.
    pub fn commit(self: &Arc<Self>, operation: OperationalOp) -> impl Future<Output = bool> + use<> {
        let (waiter, result) = oneshot::channel();
        self.waiting.lock().push((operation, waiter));
        tokio::spawn(self.clone().commit_batch());

        async move { result.await.unwrap_or(false) }
    }

    async fn commit_batch(self: Arc<Self>) {
        let _permit = self.commits.acquire().await;
        let (operations, waiters): (Vec<_>, Vec<_>) = {
            let mut waiting = self.waiting.lock();
            let count = waiting.len().min(MAX_BATCH_OPERATIONS);
            waiting.drain(..count).unzip()
        };
        if operations.is_empty() {
            return;
        }

        let result = self.node.commit_operations(operations, COMMIT_TIMEOUT).await;
        for waiter in waiters {
            let _ = waiter.send(result.is_ok());
        }
    }
}
