//! Submits proposals, directly on the leader or by forwarding, and retries them with the same request ID.
//!
//! `find_leader` locates the leader, and `raft` commits and applies the proposals.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::find_leader::{LeaderSearch, NoLeaderError};
use super::lifecycle::Node;
use super::limits;
use super::messages::ForwardReplyV1;
use crate::envelope::{AppCommand, ApplyResult, Blob, ClusterCommand, Envelope};
use crate::injected_bugs::{self, Bug};
use crate::limits::{MAX_COMMAND_BYTES, RETRY_TIMEOUT};
use crate::raft::{CoreError, Role};
use crate::transport::Lane;
use crate::{Committed, NodeId, ProposeError, RequestId, StateMachine};

/// A failure to obtain the result of a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum SubmitError {
    /// Nothing was appended to any log.
    #[error("rejected and nothing was changed: {0}")]
    Unavailable(String),
    /// The command may or may not have been applied.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

/// Result of one attempt to submit a proposal.
pub(super) enum Attempt {
    Replied(ForwardReplyV1),
    /// The proposal was not sent.
    NotSent(String),
}

impl<M: StateMachine> Node<M> {
    /// See [`Cluster::propose`](crate::Cluster::propose) and
    /// [`Cluster::propose_request`](crate::Cluster::propose_request).
    pub(super) async fn propose(
        self: &Arc<Self>,
        request: RequestId,
        body_hash: Option<[u8; 32]>,
        command: &M::Command,
        timeout: Duration,
    ) -> Result<Committed<M::Outcome>, ProposeError> {
        let command = Bytes::from(M::encode_command(command));
        if command.len() > MAX_COMMAND_BYTES {
            return Err(ProposeError::TooLarge { bytes: command.len() });
        }

        let deadline = Instant::now() + timeout.min(RETRY_TIMEOUT);
        let unknown = |reason: String| ProposeError::OutcomeUnknown { request, reason };
        let mut command = AppCommand::new(request, command);
        command.body_hash = body_hash.unwrap_or(command.body_hash);
        let envelope = Envelope::App(command);

        let result = self.submit(envelope, deadline).await.map_err(|error| match error {
            SubmitError::Unavailable(reason) => ProposeError::Unavailable { reason },
            SubmitError::Unknown(reason) => unknown(reason),
        })?;

        match result {
            ApplyResult::App { revision, outcome } => {
                let outcome = M::decode_outcome(&outcome.0)
                    .map_err(|e| unknown(format!("the command was applied, but its outcome is unreadable: {e}")))?;
                // A timeout of this wait is ignored. The command is committed either way, and only becomes visible here
                // later.
                let _ = self.wait_applied(revision, deadline).await;
                Ok(Committed { revision, outcome })
            }
            ApplyResult::Reused => Err(ProposeError::RequestReused { request }),
            other => Err(unknown(format!("unexpected result {other:?} for a command"))),
        }
    }

    /// Submits an internal cluster command. These commands are idempotent.
    pub(super) async fn submit_cluster_command(
        self: &Arc<Self>,
        command: ClusterCommand,
        timeout: Duration,
    ) -> Result<ApplyResult, SubmitError> {
        self.submit(Envelope::Cluster(command), Instant::now() + timeout).await
    }

    async fn submit(self: &Arc<Self>, envelope: Envelope, deadline: Instant) -> Result<ApplyResult, SubmitError> {
        let bytes = envelope.encode();
        let mut search = LeaderSearch::default();
        // Once an attempt may have been appended, the outcome stays unknown even if later attempts are rejected.
        let mut uncertain: Option<String> = None;

        loop {
            let attempt = match self.find_leader(&mut search, deadline).await {
                Ok(leader) => {
                    search.avoid = Some(leader);
                    self.attempt(leader, &bytes, deadline).await
                }
                Err(error) if uncertain.is_none() => return Err(SubmitError::Unavailable(error.to_string())),
                Err(error) => Attempt::NotSent(error.to_string()),
            };

            let reason = match attempt {
                Attempt::Replied(ForwardReplyV1::Applied(result)) => {
                    return ApplyResult::decode(&result.0).map_err(|e| SubmitError::Unknown(e.to_string()));
                }
                Attempt::Replied(ForwardReplyV1::NotLeader(hint)) => {
                    search.hint = hint;
                    "timed out waiting for a leader".to_owned()
                }
                Attempt::Replied(ForwardReplyV1::Unavailable(reason)) => match uncertain {
                    None => return Err(SubmitError::Unavailable(reason)),
                    Some(_) => {
                        search.avoid = None;
                        reason
                    }
                },
                Attempt::Replied(ForwardReplyV1::Unknown(reason))
                    if injected_bugs::is_active(Bug::UnknownReportedAsFailed) =>
                {
                    return Err(SubmitError::Unavailable(reason));
                }
                Attempt::Replied(ForwardReplyV1::Unknown(reason)) => {
                    search.avoid = None;
                    uncertain.get_or_insert(reason).clone()
                }
                Attempt::NotSent(reason) => reason,
            };

            if Instant::now() >= deadline {
                return Err(match uncertain {
                    Some(first) => SubmitError::Unknown(first),
                    None => SubmitError::Unavailable(reason),
                });
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }

    async fn attempt(self: &Arc<Self>, leader: NodeId, bytes: &Bytes, deadline: Instant) -> Attempt {
        let attempt_deadline = deadline.min(Instant::now() + limits::FORWARD_TIMEOUT);
        if leader == self.id {
            let timed_out = || ForwardReplyV1::Unknown("timed out waiting for the commit".into());
            return Attempt::Replied(
                timeout_at(attempt_deadline, self.propose_as_leader(bytes.clone()))
                    .await
                    .unwrap_or_else(|_| timed_out()),
            );
        }
        let (sender, receiver) = oneshot::channel();
        self.forward(leader, bytes.clone(), sender);
        match timeout_at(attempt_deadline, receiver).await {
            Ok(Ok(attempt)) => attempt,
            Ok(Err(_)) => Attempt::Replied(ForwardReplyV1::Unknown("forwarding was aborted".into())),
            Err(_) => Attempt::Replied(ForwardReplyV1::Unknown(format!("node {leader}: request timed out"))),
        }
    }

    /// Proposes a local or forwarded command on this node, which must be the leader.
    pub(super) async fn propose_as_leader(&self, envelope: Bytes) -> ForwardReplyV1 {
        if let Err(reason) = self.confirm_leader_quorum().await
            && !injected_bugs::is_active(Bug::StaleLeaderAcks)
        {
            return ForwardReplyV1::Unavailable(reason.to_string());
        }
        match self.core.propose(envelope).await {
            Ok(result) => ForwardReplyV1::Applied(Blob(result.encode())),
            Err(CoreError::NotLeader { leader }) => ForwardReplyV1::NotLeader(leader),
            Err(
                CoreError::Unavailable { reason } | CoreError::Membership { reason } | CoreError::Message { reason },
            ) => ForwardReplyV1::Unavailable(reason),
            Err(CoreError::Unknown { reason } | CoreError::Stopped { reason }) => ForwardReplyV1::Unknown(reason),
        }
    }

    /// Like [`check_leader_quorum`](Self::check_leader_quorum), but waits for heartbeats that are still in transit, and
    /// after an election for the followers' disks.
    pub(super) async fn confirm_leader_quorum(&self) -> Result<(), NoLeaderError> {
        let started = Instant::now();
        let mut disk_time = Duration::ZERO;
        loop {
            let result = self.check_leader_quorum();
            if !matches!(result, Err(NoLeaderError::Unconfirmed)) {
                return result;
            }
            if !self.core.has_committed_in_term() {
                disk_time = limits::NEW_LEADER_TIMEOUT;
            }
            let transit_time = self.core.longest_round_trip(self.core.status().voters) * 2;
            if started.elapsed() >= transit_time + disk_time {
                return result;
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }

    /// Fails if this node is a leader without a quorum, so that a proposal is rejected before it is appended.
    ///
    /// Raft detects a lost quorum only after an election timeout, whereas closed connections are visible immediately.
    pub(super) fn check_leader_quorum(&self) -> Result<(), NoLeaderError> {
        let metrics = self.core.status();
        if metrics.role != Role::Leader {
            return Ok(());
        }
        let reachable = metrics
            .voters
            .iter()
            .filter(|voter| !self.client.is_down(**voter, Lane::Consensus))
            .count();
        if reachable < metrics.voters.len() / 2 + 1 {
            return Err(NoLeaderError::NoQuorum {
                reachable,
                voters: metrics.voters.len(),
            });
        }
        if !metrics.quorum {
            return Err(NoLeaderError::Unconfirmed);
        }
        Ok(())
    }
}
