//! Builds this node's Raft metrics from openraft's metrics and the published state.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use openraft::{AsyncRuntime, Instant, ServerState};

use super::core::Core;
use super::types::TypeConfig;
use super::{ClusterRows, Metrics, RaftStatus, Role};
use crate::{NodeId, StateMachine};

impl<RT: AsyncRuntime, M: StateMachine> Core<RT, M> {
    /// Returns the subset of [`metrics`](Self::metrics) that every proposal needs.
    pub fn status(&self) -> RaftStatus {
        let receiver = self.inner.raft.metrics();
        let raft = receiver.borrow_watched();
        let role = role_of(&raft);
        RaftStatus {
            role,
            leader: raft.current_leader.map(NodeId),
            quorum: self.has_quorum(role, &raft),
            voters: raft.membership_config.membership().voter_ids().map(NodeId).collect(),
        }
    }

    /// Returns whether an entry of the current term is committed. It is not until a majority has stored the first entry of
    /// a new leader.
    pub fn has_committed_in_term(&self) -> bool {
        let receiver = self.inner.raft.metrics();
        let raft = receiver.borrow_watched();
        raft.cluster_committed
            .is_some_and(|committed| committed.leader_id.term == raft.current_term)
    }

    /// Returns the term and index of the last entry in the log.
    pub fn last_log(&self) -> (u64, u64) {
        let receiver = self.inner.raft.data_metrics();
        let last = receiver.borrow_watched().last_log;
        last.map_or((0, 0), |last| (last.leader_id.term, last.index))
    }

    fn has_quorum(&self, role: Role, raft: &RaftMetrics<TypeConfig<RT>>) -> bool {
        match role {
            Role::Leader => {
                let mut voters = raft.membership_config.membership().voter_ids();
                let is_only_voter = voters.next() == Some(self.inner.config.node.0) && voters.next().is_none();
                let timeout = self.contact_timeout(raft.membership_config.membership().voter_ids().map(NodeId));
                is_only_voter
                    || raft
                        .last_quorum_acked
                        .as_ref()
                        .is_some_and(|acked| acked.elapsed() < timeout)
            }
            Role::Stopped => false,
            _ => {
                let last_contact = *self.inner.last_leader_contact.lock();
                let timeout = self.contact_timeout(raft.current_leader.map(NodeId));
                raft.current_leader.is_some()
                    && last_contact.is_some_and(|last_contact| last_contact.elapsed() < timeout)
            }
        }
    }

    /// Returns the current Raft metrics of this node. This is cheap and never waits.
    pub fn metrics(&self) -> Metrics {
        let raft = self.inner.raft.metrics().borrow_watched().clone();
        let published = self.inner.published.rows();
        let rows = ClusterRows::new(published.rows.clone());
        let membership = raft.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().map(NodeId).collect();
        let role = role_of(&raft);
        let quorum = self.has_quorum(role, &raft);
        let replicated = raft.replication.unwrap_or_default();
        let (verdict, repairing, low_space) = {
            let health = self.health();
            (health.verdict.clone(), health.repairing, health.low_space)
        };
        let configs = raft.committed_membership_config.membership().get_joint_config();
        let settled = configs.iter().take(1).flatten();

        Metrics {
            role,
            leader: raft.current_leader.map(NodeId),
            term: raft.current_term,
            committed: index(&raft.cluster_committed),
            applied: published.revision,
            applied_term: published.term,
            last_log: raft.last_log_index.unwrap_or(0),
            snapshot: index(&raft.snapshot),
            purged: index(&raft.purged),
            quorum,
            replicated: replicated
                .into_iter()
                .map(|(id, log_id)| (NodeId(id), index(&log_id)))
                .collect(),
            members: membership
                .nodes()
                .map(|(id, record)| (NodeId(*id), record.clone()))
                .collect(),
            voters,
            settled_voters: settled
                .filter(|id| configs.iter().all(|set| set.contains(id)))
                .copied()
                .map(NodeId)
                .collect(),
            state_hash: published.hash,
            verdict,
            repairing,
            low_space,
            feature_level: rows.feature_level(),
            data_key_id: rows.data_key_id(),
        }
    }
}

fn role_of<RT: AsyncRuntime>(raft: &RaftMetrics<TypeConfig<RT>>) -> Role {
    match (&raft.running_state, raft.state) {
        (Err(_), _) | (_, ServerState::Shutdown) => Role::Stopped,
        (_, ServerState::Leader) => Role::Leader,
        (_, ServerState::Follower) => Role::Follower,
        (_, ServerState::Candidate) => Role::Candidate,
        (_, ServerState::Learner) => Role::Learner,
    }
}

fn index(id: &Option<super::types::LogId>) -> u64 {
    id.as_ref().map_or(0, |id| id.index)
}
