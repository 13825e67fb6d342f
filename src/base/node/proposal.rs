//! Builds a change to the catalog and commits it.

use std::net::IpAddr;
use std::time::Duration;

use argosy_cluster::{Committed, ProposeError, ReadError, RequestId};
use argosy_model::catalog::{
    Actor, Command, Denial, EncodedCommand, OperationalOp, Outcome, Rejection, Transaction, View,
};

use crate::{NodeHandle, local_user};

/// A failure to commit a change.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CommitError {
    /// The catalog rejected the change.
    #[error(transparent)]
    Rejected(Rejection),
    /// The change was not committed, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The change was accepted, but this node has not applied it yet.
    #[error(transparent)]
    NotApplied(#[from] ReadError),
}

/// A change that is about to be proposed. It takes effect once, however often it is submitted.
#[must_use]
pub struct Proposal<'a> {
    node: &'a NodeHandle,
    command: Command,
    /// `None` if the random number generator failed.
    request: Option<RequestId>,
    body_hash: Option<[u8; 32]>,
}

impl NodeHandle {
    /// Prepares `transaction` as a change that this node makes now, under a new request ID.
    pub fn propose(&self, transaction: Transaction) -> Proposal<'_> {
        Proposal {
            node: self,
            command: Command {
                actor: local_user::node_actor(&self.name),
                from: None,
                at: self.clock.now(),
                transaction,
            },
            request: argosy_util::crypto::random().ok().map(RequestId),
            body_hash: None,
        }
    }

    /// Records that a backup contains the storage keys of `view`. If that fails, the warning about them merely remains.
    pub async fn record_backup(&self, view: &View) {
        // A second round follows a concurrent change of a key, which is likely while the key is new.
        for _ in 0..2 {
            for transaction in self.view().mark_keys_backed_up(view) {
                if let Err(CommitError::Propose(_)) = self.propose(transaction).commit(Duration::from_secs(3)).await {
                    return;
                }
            }
        }
    }

    /// Commits changes to the operational state, like [`Proposal::commit`].
    pub async fn commit_operations(
        &self,
        operational: Vec<OperationalOp>,
        timeout: Duration,
    ) -> Result<u64, CommitError> {
        let transaction = Transaction {
            operational,
            ..Transaction::default()
        };
        self.propose(transaction).commit(timeout).await
    }
}

impl Proposal<'_> {
    /// Makes the change on behalf of `actor`, whose client has the address `from`. The catalog authorizes the actor.
    pub fn by(mut self, actor: Actor, from: Option<IpAddr>) -> Self {
        self.command.actor = actor;
        self.command.from = from;
        self
    }

    /// Dates the change at the lower bound of the time. Needed for a change that also removes expired entries, which a
    /// fast clock must not remove early.
    pub fn at_lower_bound(mut self) -> Self {
        self.command.at = self.node.clock.now_lower_bound();
        self
    }

    /// Identifies the change by the ID and the hash of a request that a client may repeat.
    pub fn for_request(mut self, request: RequestId, body_hash: [u8; 32]) -> Self {
        self.request = Some(request);
        self.body_hash = Some(body_hash);
        self
    }

    /// Returns the command that would be proposed, for a dry run.
    pub fn into_command(self) -> EncodedCommand {
        self.command.encode()
    }

    /// Proposes the change and returns its outcome. A node that is behind may not have applied it yet.
    pub async fn submit(&self, timeout: Duration) -> Result<Committed<Outcome>, ProposeError> {
        let request = self.request.ok_or_else(|| ProposeError::Unavailable {
            reason: "failed to generate a request ID".to_owned(),
        })?;
        let command = self.command.clone();
        self.node
            .propose_request(request, self.body_hash, command, timeout)
            .await
    }

    /// Proposes the change, and returns its revision once this node has applied it. Each step may take `timeout`.
    ///
    /// It also waits after a rejection, so that the view shows the conflicting change.
    pub async fn commit(self, timeout: Duration) -> Result<u64, CommitError> {
        let Committed { revision, outcome } = self.submit(timeout).await?;
        let applied = self.node.applied(revision, timeout).await;
        match outcome {
            Outcome::Applied => Ok(applied.map(|()| revision)?),
            Outcome::Rejected(rejection) => Err(CommitError::Rejected(rejection)),
            Outcome::Requested => Err(CommitError::Rejected(Denial::ReasonRequired.into())),
        }
    }
}
