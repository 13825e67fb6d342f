//! Commits the small changes that file operations make to the replicated state.

use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::Committed;
use argosy_model::catalog::{OperationalOp, Outcome, Transaction};
use argosy_node::NodeHandle;
use argosy_records::CommitOutcome;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Without a leader for this long, operations no longer wait for an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Further changes wait and share a log entry, so that no number of clients can flood the log.
const CONCURRENT_COMMITS: usize = 2;
/// Each has at most two operations.
const MAX_BATCH_CHANGES: usize = 256;

struct Waiting {
    operations: Vec<OperationalOp>,
    waiter: oneshot::Sender<CommitOutcome>,
}

/// A queue of changes, each of which takes effect as a whole or not at all.
pub(crate) struct CommitQueue {
    pub node: NodeHandle,
    /// How long a commit is repeated.
    retry_timeout: Duration,
    /// Each running file operation has only a few entries.
    waiting: Mutex<Vec<Waiting>>,
    commits: Semaphore,
}

impl CommitQueue {
    /// Creates a queue that makes one attempt for each change.
    pub fn new(node: NodeHandle) -> Arc<Self> {
        Self::with_retry_timeout(node, Duration::ZERO)
    }

    /// Creates a queue whose changes wait for an election.
    pub fn with_retries(node: NodeHandle) -> Arc<Self> {
        Self::with_retry_timeout(node, ELECTION_TIMEOUT)
    }

    fn with_retry_timeout(node: NodeHandle, retry_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            node,
            retry_timeout,
            waiting: Mutex::default(),
            commits: Semaphore::new(CONCURRENT_COMMITS),
        })
    }

    /// Returns whether a commit is worth waiting for.
    pub fn has_quorum(&self) -> bool {
        self.node.leader_contact_age() <= ELECTION_TIMEOUT
    }

    /// Proposes `operations`, even if the future is dropped.
    pub fn commit(self: &Arc<Self>, operations: Vec<OperationalOp>) -> impl Future<Output = CommitOutcome> + use<> {
        let (waiter, result) = oneshot::channel();
        self.waiting.lock().push(Waiting { operations, waiter });
        tokio::spawn(self.clone().commit_batch());

        async move { result.await.unwrap_or(CommitOutcome::Unknown) }
    }

    async fn commit_batch(self: Arc<Self>) {
        let _permit = self.commits.acquire().await;
        let batch = {
            let mut waiting = self.waiting.lock();
            let count = waiting.len().min(MAX_BATCH_CHANGES);
            Vec::from_iter(waiting.drain(..count))
        };
        if batch.is_empty() {
            return;
        }

        let operations = batch.iter().flat_map(|change| change.operations.iter().cloned());
        let outcome = self.propose(operations.collect()).await;

        // One change that is rejected takes the others with it.
        let needs_splitting = outcome == CommitOutcome::Rejected && batch.len() > 1;
        let finish = async |Waiting { operations, waiter }| {
            let own = if needs_splitting {
                self.propose(operations).await
            } else {
                outcome
            };
            let _ = waiter.send(own);
        };
        join_all(batch.into_iter().map(finish)).await;
    }

    async fn propose(&self, operational: Vec<OperationalOp>) -> CommitOutcome {
        let proposal = self.node.propose(Transaction {
            operational,
            ..Transaction::default()
        });

        let deadline = Instant::now() + self.retry_timeout;
        let Committed { revision, outcome } = loop {
            match proposal.submit(COMMIT_TIMEOUT).await {
                Ok(committed) => break committed,
                Err(_) if self.has_quorum() && Instant::now() < deadline => sleep(RETRY_DELAY).await,
                Err(_) => return CommitOutcome::Unknown,
            }
        };

        match (outcome, self.node.applied(revision, COMMIT_TIMEOUT).await) {
            (_, Err(_)) => CommitOutcome::Unknown,
            (Outcome::Applied, Ok(())) => CommitOutcome::Applied,
            (_, Ok(())) => CommitOutcome::Rejected,
        }
    }
}
