//! Membership changes and leadership transfer. All of these operations require this node to be the leader.
//!
//! The `node` module decides when to perform them.

use std::collections::BTreeSet;

use openraft::metrics::RaftMetrics;
use openraft::{AsyncRuntime, ChangeMembers};

use super::core::{Core, write_error};
use super::types::{NodeRecord, TypeConfig};
use super::{CoreError, Role};
use crate::limits::FIRST_COMMIT_TIMEOUT;
use crate::{NodeId, StateMachine};

/// What becomes of the voters that lose their vote in a change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FormerVoters {
    /// They stay as learners.
    Keep,
    /// They leave the cluster.
    Remove,
}

impl<RT: AsyncRuntime, M: StateMachine> Core<RT, M> {
    /// Adds `node` as a learner without waiting for it to catch up. Idempotent.
    pub async fn add_learner(&self, node: NodeId, record: NodeRecord) -> Result<(), CoreError> {
        let change = ChangeMembers::AddNodes([(node.0, record)].into());
        self.change_membership(change, FormerVoters::Keep).await.map(drop)
    }

    /// Replaces the record of a member, and returns the log index of the change once it is committed.
    pub async fn replace_record(&self, node: NodeId, record: NodeRecord) -> Result<u64, CoreError> {
        let change = ChangeMembers::SetNodes([(node.0, record)].into());
        self.change_membership(change, FormerVoters::Keep).await
    }

    /// Promotes a learner to a voter and waits until the change is committed.
    pub async fn promote(&self, node: NodeId) -> Result<(), CoreError> {
        let change = ChangeMembers::AddVoterIds(BTreeSet::from([node.0]));
        self.change_membership(change, FormerVoters::Remove).await.map(drop)
    }

    /// Demotes a voter to a learner and waits until the change is committed.
    pub async fn demote(&self, node: NodeId) -> Result<(), CoreError> {
        let change = ChangeMembers::RemoveVoters(BTreeSet::from([node.0]));
        self.change_membership(change, FormerVoters::Keep).await.map(drop)
    }

    /// Completes a membership change that a previous leader left in joint consensus. Until then, a quorum requires a
    /// majority of both the old and the new voters.
    pub async fn finish_joint_consensus(&self) -> Result<(), CoreError> {
        // A voter that is being demoted stays a member, and one that is being removed does not.
        let metrics = self.metrics();
        let rows = self.cluster_rows();
        let is_demotion = metrics
            .voters
            .difference(&metrics.settled_voters)
            .any(|node| rows.is_permanent_learner(*node));
        let former_voters = if is_demotion {
            FormerVoters::Keep
        } else {
            FormerVoters::Remove
        };

        let change = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.change_membership(change, former_voters).await.map(drop)
    }

    /// Leaves the promotion or demotion of the voter `node` in joint consensus, as if the leader had crashed during the
    /// change.
    #[cfg(test)]
    pub async fn change_role_partially(&self, node: NodeId, to_voter: bool) -> Result<(), CoreError> {
        let metrics = self.metrics();
        let with: BTreeSet<u64> = metrics.voters.iter().map(|voter| voter.0).collect();
        let without = &with - &BTreeSet::from([node.0]);
        let (old_voters, new_voters) = if to_voter { (without, with) } else { (with, without) };
        let nodes = metrics.members.iter().map(|(id, record)| (id.0, record.clone()));
        let nodes: std::collections::BTreeMap<_, _> = nodes.collect();
        let joint = super::types::Membership::new(vec![old_voters, new_voters], nodes);
        let joint = joint.map_err(|error| CoreError::Membership {
            reason: error.to_string(),
        })?;
        let blank = openraft::entry::EntryPayload::Blank;
        let result = self.inner.raft.append_membership(joint, blank, []).await;
        result.map(drop).map_err(write_error)
    }

    /// Removes a voter or learner and waits until the change is committed. Idempotent.
    ///
    /// A leader that removes itself steps down shortly afterwards. The last voter cannot be removed.
    pub async fn remove(&self, node: NodeId) -> Result<(), CoreError> {
        let metrics = self.metrics();
        let ids = BTreeSet::from([node.0]);
        let change = if metrics.voters.contains(&node) {
            if metrics.voters.len() == 1 {
                return Err(CoreError::Membership {
                    reason: format!("node {node} is the only voter"),
                });
            }
            ChangeMembers::RemoveVoters(ids)
        } else if metrics.members.contains_key(&node) {
            ChangeMembers::RemoveNodes(ids)
        } else {
            return Ok(());
        };

        self.change_membership(change, FormerVoters::Remove).await.map(drop)
    }

    /// Makes a change, and returns its log index once it is committed.
    async fn change_membership(
        &self,
        change: ChangeMembers<u64, NodeRecord>,
        former_voters: FormerVoters,
    ) -> Result<u64, CoreError> {
        self.wait_for_first_commit().await;

        let retain = former_voters == FormerVoters::Keep;
        let result = self.inner.raft.change_membership(change, retain).await;
        result.map(|response| response.log_id.index).map_err(write_error)
    }

    /// Waits while this node is a new leader that has not committed its first entry, because openraft rejects a
    /// membership change until then.
    async fn wait_for_first_commit(&self) {
        let is_ready = |raft: &RaftMetrics<TypeConfig<RT>>| {
            let committed_by = raft.cluster_committed.map(|committed| committed.leader_id);
            !raft.state.is_leader() || committed_by == Some(raft.vote.leader_id)
        };

        // After a timeout, the change itself fails with the reason.
        let wait = self.inner.raft.wait(Some(FIRST_COMMIT_TIMEOUT));
        let _ = wait.metrics(is_ready, "the first commit of this leader").await;
    }

    /// Transfers leadership to `to`, or to the voter with the longest log if `to` is `None`.
    ///
    /// Returns once the request is submitted. Watch [`metrics`](Self::metrics) for the result.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), CoreError> {
        let metrics = self.metrics();
        if metrics.role != Role::Leader {
            return Err(CoreError::NotLeader { leader: metrics.leader });
        }
        let candidates = metrics.replicated.iter().filter(|(id, _)| {
            **id != self.inner.config.node && metrics.voters.contains(id) && to.is_none_or(|to| to == **id)
        });
        let Some((to, _)) = candidates.max_by_key(|(_, index)| **index) else {
            return Err(CoreError::Membership {
                reason: "no eligible voter to transfer leadership to".to_owned(),
            });
        };
        let sent = self.inner.raft.trigger().transfer_leader(to.0).await;
        sent.map_err(|error| CoreError::Stopped {
            reason: error.to_string(),
        })
    }
}
