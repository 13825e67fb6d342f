//! Commits the changes to many leases in one log entry.

use std::time::Duration;

use argosy_model::catalog::{JobId, OperationalOp, Rejection};
use tokio::sync::{mpsc, oneshot};

use super::COMMIT_TIMEOUT;
use crate::{CommitError, NodeHandle};

/// Maximum number of requests in one entry, and thus of jobs that start at the same time.
const MAX_BATCH_SIZE: usize = 250;
/// Pause after an entry with several requests, in which further requests collect and other work can run.
const BATCH_PAUSE: Duration = Duration::from_millis(10);

struct Request {
    operation: OperationalOp,
    reply: oneshot::Sender<Result<u64, CommitError>>,
}

/// Combines the acquisitions and error reports of this node's jobs. A single request is committed without delay.
#[derive(Clone)]
pub(crate) struct Batcher(mpsc::Sender<Request>);

impl Batcher {
    /// Spawns the task that commits the requests. It ends when the last clone is dropped.
    pub(crate) fn spawn(node: NodeHandle) -> Self {
        let (sender, receiver) = mpsc::channel(MAX_BATCH_SIZE);
        tokio::spawn(serve(node, receiver));
        Self(sender)
    }

    /// Commits `operation` on the lease of `job`, and returns the revision once this node has applied it.
    pub(super) async fn commit(&self, job: &JobId, operation: OperationalOp) -> Result<u64, CommitError> {
        let (reply, response) = oneshot::channel();
        self.0.send(Request { operation, reply }).await.ok();

        // A request with a stale token is dropped without a reply.
        match response.await {
            Ok(result) => result,
            Err(_) => Err(CommitError::Rejected(Rejection::LeaseLost { job: job.clone() })),
        }
    }
}

async fn serve(node: NodeHandle, mut receiver: mpsc::Receiver<Request>) {
    let mut batch = Vec::new();

    while receiver.recv_many(&mut batch, MAX_BATCH_SIZE).await > 0 {
        let is_busy = batch.len() > 1;
        batch.retain(|request| !request.reply.is_closed());

        let result = commit_current(&node, &mut batch, |request| &request.operation).await;
        for request in batch.drain(..) {
            request.reply.send(result.clone()).ok();
        }

        if is_busy {
            tokio::time::sleep(BATCH_PAUSE).await;
        }
    }
}

/// Removes the items whose operation has a stale token from `batch`, and commits the others in one entry.
///
/// Returns the revision of that entry, or the current one if no item is left. A token that becomes stale on the way
/// has the entry rejected, which is then proposed again without it.
pub(super) async fn commit_current<T>(
    node: &NodeHandle,
    batch: &mut Vec<T>,
    operation: fn(&T) -> &OperationalOp,
) -> Result<u64, CommitError> {
    let mut lost: Option<JobId> = None;

    loop {
        let view = node.view();
        batch.retain(|item| {
            let Some((job, token)) = fence(operation(item)) else {
                return false;
            };
            lost.as_ref() != Some(job) && view.operational.leases.get(job).map(|lease| lease.token) == token
        });
        if batch.is_empty() {
            return Ok(view.revision);
        }

        let operations: Vec<_> = batch.iter().map(operation).cloned().collect();
        match node.commit_operations(operations, COMMIT_TIMEOUT).await {
            Err(CommitError::Rejected(Rejection::LeaseLost { job })) => lost = Some(job),
            result => return result,
        }
    }
}

/// Returns the job that `operation` changes, and the token that its lease must have.
pub(super) fn fence(operation: &OperationalOp) -> Option<(&JobId, Option<u64>)> {
    match operation {
        OperationalOp::Assign { job, token, .. } => Some((job, *token)),
        OperationalOp::Store { job, token, .. }
        | OperationalOp::Report { job, token, .. }
        | OperationalOp::Remove { job, token } => Some((job, Some(*token))),
        _ => None,
    }
}
