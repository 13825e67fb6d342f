//! Locates the leader, failing fast if there is no quorum.
//!
//! Used by `forward`, `read` and `membership`.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::lifecycle::Node;
use super::messages::PingReplyV1;
use super::{limits, serve};
use crate::envelope::wire::Framed;
use crate::limits::MAX_ROUND_TRIP;
use crate::raft::Role;
use crate::transport::{CallError, Lane};
use crate::{NodeId, StateMachine};

/// The reason why no leader with a quorum is available.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoLeaderError {
    #[error("this node has stopped: {0}")]
    Failed(String),
    #[error("this node has stopped")]
    Stopped,
    #[error("this node does not know the cluster membership yet")]
    UnknownCluster,
    #[error("timed out waiting for a leader")]
    Timeout,
    #[error("no quorum: {reachable} of {voters} voters are reachable")]
    NoQuorum { reachable: usize, voters: usize },
    #[error("no quorum: the leader has not heard from a majority within the election timeout")]
    Unconfirmed,
}

/// State of a search for the leader, carried over between attempts.
#[derive(Default)]
pub(super) struct LeaderSearch {
    /// Node that a peer reported as the leader.
    pub(super) hint: Option<NodeId>,
    /// Node that was last tried and was unreachable or not the leader.
    pub(super) avoid: Option<NodeId>,
}

impl<M: StateMachine> Node<M> {
    /// Returns the presumed leader. Waits for an election while a majority of the voters is reachable, and otherwise
    /// fails immediately.
    pub(super) async fn find_leader(
        &self,
        search: &mut LeaderSearch,
        deadline: Instant,
    ) -> Result<NodeId, NoLeaderError> {
        if let Some(hint) = search.hint.take().filter(|hint| Some(*hint) != search.avoid) {
            return Ok(hint);
        }

        let started = Instant::now();
        let mut last_probe: Option<Instant> = None;
        loop {
            if let Some(reason) = self.core.fatal().reason() {
                return Err(NoLeaderError::Failed(reason.to_string()));
            }

            let metrics = self.core.status();
            if metrics.role == Role::Stopped {
                return Err(NoLeaderError::Stopped);
            }

            // If contact with the leader was lost, ping it first like every other voter. Connecting to a partitioned
            // leader would take much longer to fail.
            let in_contact = metrics.quorum || metrics.role == Role::Leader;
            let leader = metrics.leader.filter(|leader| Some(*leader) != search.avoid);
            if let Some(leader) = leader
                && in_contact
            {
                return Ok(leader);
            }

            if metrics.voters.is_empty() {
                // The node knows no voters: it has just started, or has joined and not yet received the membership.
                if started.elapsed() >= limits::UNKNOWN_CLUSTER_TIMEOUT {
                    return Err(NoLeaderError::UnknownCluster);
                }
            } else if last_probe.is_none_or(|probed_at| probed_at.elapsed() >= limits::PING_TIMEOUT) {
                last_probe = Some(Instant::now());
                let voters = metrics.voters.iter().copied().collect();
                // Wait for a new leader while probing, because a ping to a dead node runs until its timeout, and an
                // election may end before that.
                let found = tokio::select! {
                    found = self.probe(&voters) => found?,
                    leader = self.wait_for_new_leader(metrics.leader) => Some(leader),
                };
                if let Some(leader) = found {
                    search.avoid = None;
                    return Ok(leader);
                }
            }

            if Instant::now() >= deadline {
                return Err(NoLeaderError::Timeout);
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }

    /// Waits until this node is in contact with a leader other than `previous`.
    async fn wait_for_new_leader(&self, previous: Option<NodeId>) -> NodeId {
        loop {
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
            let status = self.core.status();
            if let Some(leader) = status.leader
                && status.quorum
                && status.leader != previous
            {
                return leader;
            }
        }
    }

    /// Extends a timeout that suits a LAN for a call to `node`: by two round trips, which is what opening a connection
    /// takes, or by the longest supported round trip if none has been measured yet.
    pub(super) fn timeout_for(&self, node: NodeId, timeout: Duration) -> Duration {
        match self.core.link(node).and_then(|link| link.round_trip) {
            Some(_) => timeout + self.core.longest_round_trip([node]) * 2,
            None => timeout + MAX_ROUND_TRIP,
        }
    }

    /// Pings all voters and returns the leader if one is known and reachable. Fails if a majority is unreachable.
    async fn probe(&self, voters: &BTreeSet<NodeId>) -> Result<Option<NodeId>, NoLeaderError> {
        let majority = voters.len() / 2 + 1;
        let mut reachable = BTreeSet::from_iter(voters.contains(&self.id).then_some(self.id));
        let mut reported_leaders = BTreeSet::from_iter(self.core.metrics().leader);

        let mut pings: FuturesUnordered<_> = voters
            .iter()
            .filter(|voter| **voter != self.id)
            .map(|voter| async move { (*voter, self.ping(*voter, limits::PING_TIMEOUT).await) })
            .collect();
        while let Some((voter, ping)) = pings.next().await {
            let Ok(ping) = ping else { continue };
            reachable.insert(voter);
            reported_leaders.extend(ping.leader);
            if reachable.len() >= majority
                && let Some(leader) = reported_leaders.intersection(&reachable).next()
            {
                return Ok(Some(*leader));
            }
        }

        if reachable.len() < majority {
            return Err(NoLeaderError::NoQuorum {
                reachable: reachable.len(),
                voters: voters.len(),
            });
        }

        Ok(None)
    }

    /// Pings a member over the Raft connection, which stays open between all members.
    ///
    /// `timeout` is extended for a distant member.
    pub(super) async fn ping(&self, node: NodeId, timeout: Duration) -> Result<PingReplyV1, CallError> {
        let response = self
            .client
            .call(
                node,
                Lane::Consensus,
                serve::PING,
                Bytes::new(),
                self.timeout_for(node, timeout),
            )
            .await?;
        PingReplyV1::decode(&response).map_err(|e| CallError::Broken(e.to_string()))
    }
}
