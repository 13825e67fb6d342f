//! Linearizable reads, waiting for a revision to be applied, and node status.
//!
//! Views are read directly from `raft`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::time::{Instant, timeout_at};

use super::find_leader::LeaderSearch;
use super::lifecycle::Node;
use super::messages::ReadReplyV1;
use super::{ClusterStatus, Member, NodeHealth, limits, serve};
use crate::envelope::wire::Framed;
use crate::raft::{CoreError, Metrics, Role, StateVerdict};
use crate::transport::Lane;
use crate::{NodeId, ReadError, StateMachine};

/// A failure to get the read index from the leader.
#[derive(Debug, thiserror::Error)]
enum ReadIndexError {
    #[error("node {leader}: {error}")]
    Call {
        leader: NodeId,
        #[source]
        error: crate::transport::CallError,
    },
    #[error(transparent)]
    Decode(#[from] crate::CodecError),
}

impl<M: StateMachine> Node<M> {
    /// See [`Cluster::linearize`](crate::Cluster::linearize).
    pub(super) async fn linearize(&self, timeout: Duration) -> Result<u64, ReadError> {
        // One round trip to the leader, and up to two for its heartbeat.
        let deadline = Instant::now() + timeout + self.core.longest_round_trip(self.core.status().voters) * 3;
        let index = self.read_rounds.join(self.request_read_index(deadline).boxed()).await?;
        self.wait_applied(index, deadline).await?;
        Ok(index)
    }

    /// Finds the leader and returns its commit index, confirmed by a quorum.
    async fn request_read_index(&self, deadline: Instant) -> Result<u64, ReadError> {
        let mut search = LeaderSearch::default();
        loop {
            let leader = self
                .find_leader(&mut search, deadline)
                .await
                .map_err(|error| ReadError {
                    reason: error.to_string(),
                })?;
            search.avoid = Some(leader);

            let reason = match self.read_index(leader, deadline).await {
                Ok(ReadReplyV1::Index(index)) => return Ok(index),
                Ok(ReadReplyV1::NotLeader(hint)) => {
                    search.hint = hint;
                    "a leader change is in progress".to_owned()
                }
                Ok(ReadReplyV1::Unavailable(reason)) => return Err(ReadError { reason }),
                Err(reason) => reason.to_string(),
            };

            if Instant::now() >= deadline {
                return Err(ReadError { reason });
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }

    async fn read_index(&self, leader: NodeId, deadline: Instant) -> Result<ReadReplyV1, ReadIndexError> {
        if leader == self.id {
            let timed_out = || ReadReplyV1::Unavailable("timed out waiting for a quorum to confirm the leader".into());
            return Ok(timeout_at(deadline, self.read_index_as_leader())
                .await
                .unwrap_or_else(|_| timed_out()));
        }
        let remaining = deadline.saturating_duration_since(Instant::now());
        let response = self
            .client
            .call(leader, Lane::Peer, serve::READ, Bytes::new(), remaining)
            .await;
        let response = response.map_err(|error| ReadIndexError::Call { leader, error })?;
        Ok(ReadReplyV1::decode(&response)?)
    }

    /// Returns the commit index, confirmed by a quorum, if this node is the leader.
    pub(super) async fn read_index_as_leader(&self) -> ReadReplyV1 {
        if let Err(reason) = self.confirm_leader_quorum().await {
            return ReadReplyV1::Unavailable(reason.to_string());
        }
        match self.core.read_index().await {
            Ok(index) => ReadReplyV1::Index(index),
            Err(CoreError::NotLeader { leader }) => ReadReplyV1::NotLeader(leader),
            Err(error) => ReadReplyV1::Unavailable(error.to_string()),
        }
    }

    /// Waits until this node has applied `revision`.
    pub(super) async fn wait_applied(&self, revision: u64, deadline: Instant) -> Result<(), ReadError> {
        if self
            .core
            .wait_applied(revision, deadline.saturating_duration_since(Instant::now()))
            .await
        {
            return Ok(());
        }
        let applied = self.core.applied();
        Err(ReadError {
            reason: format!("this node has applied revision {applied} but not yet {revision}"),
        })
    }

    fn health(&self, metrics: &Metrics) -> NodeHealth {
        let not_ready = match &metrics.verdict {
            _ if metrics.repairing => Some("this node's state differs from the majority's and is being repaired"),
            StateVerdict::Minority(_) => Some("this node's state differs from the majority's"),
            StateVerdict::Agreed | StateVerdict::NoMajority { .. } => None,
        };
        NodeHealth {
            not_ready: not_ready.map(str::to_owned).or_else(|| self.superseded_reason()),
            no_majority: matches!(metrics.verdict, StateVerdict::NoMajority { .. }),
            low_space: metrics.low_space,
            leader_last_contact_seconds: self.leader_contact.age().as_secs_f64(),
        }
    }

    /// See [`Cluster::status`](crate::Cluster::status).
    pub(super) fn status(&self) -> ClusterStatus {
        let metrics = self.core.metrics();
        let (log_fsyncs, log_fsync_seconds) = self.log_fsyncs();

        let quorum = match metrics.role {
            Role::Leader => metrics.quorum,
            Role::Stopped => false,
            _ => metrics.quorum && self.has_recent_leader_contact(),
        };
        // Raft remembers a leader until another one is elected, which never happens without a quorum.
        let has_leader = quorum || self.leader_contact.age() < self.max_election_timeout;

        let peers = metrics
            .members
            .keys()
            .filter_map(|id| Some((*id, self.core.link(*id)?)));
        let rows = self.core.cluster_rows();
        let members = metrics.members.iter().map(|(id, record)| {
            let voter = metrics.settled_voters.contains(id);
            let member = Member {
                name: record.name.clone(),
                peer_address: record.peer_address.clone(),
                fingerprint: record.fingerprint,
                voter,
                permanent_learner: !voter && rows.is_permanent_learner(*id),
            };
            (*id, member)
        });

        ClusterStatus {
            cluster: self.identity.cluster.to_string(),
            node: self.id,
            role: metrics.role.as_str(),
            leader: if has_leader { metrics.leader } else { None },
            term: metrics.term,
            committed: metrics.committed,
            applied: metrics.applied,
            last_log: metrics.last_log,
            quorum,
            replicated: metrics.replicated.clone(),
            members: members.collect::<BTreeMap<_, _>>(),
            peers: peers.collect(),
            feature_level: metrics.feature_level,
            state_hash: hex::encode(metrics.state_hash),
            log_fsyncs,
            log_fsync_seconds,
            health: self.health(&metrics),
        }
    }
}
