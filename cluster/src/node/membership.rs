//! Membership changes made by the leader: node removal with key rotation, leadership transfer, promotion and demotion.
//!
//! Admission is implemented in `join` and key distribution in `keys`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_util::error::{Explain, Message, explained};
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use super::find_leader::LeaderSearch;
use super::lifecycle::Node;
use super::messages::{MembershipReplyV1, MembershipRequestV1, PingReplyV1};
use super::orphans::OrphanTracker;
use super::{limits, serve};
use crate::envelope::wire::Framed;
use crate::envelope::{ApplyResult, ClusterCommand, CommandRejection};
use crate::error::NodeError;
use crate::raft::{CoreError, Metrics, Role};
use crate::transport::{CallError, Lane, NOT_A_MEMBER, REMOVED, SUPERSEDED};
use crate::{NodeId, StateMachine};

/// A failure to remove a node from the cluster.
#[explained]
#[derive(Debug, thiserror::Error)]
enum RemoveNodeError {
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    #[error("node {0} is the only voter")]
    OnlyVoter(NodeId),
    #[error("the cluster would lose its quorum: {reachable} of the {voters} remaining voters are reachable")]
    WouldLoseQuorum { reachable: usize, voters: usize },
    #[error("unexpected result {0:?}")]
    #[hint("retry to resume the removal")]
    UnexpectedResult(ApplyResult),
    #[error("{0}")]
    #[hint("retry to resume the removal")]
    Propose(#[source] CoreError),
    #[error(transparent)]
    NewKey(#[from] NodeError),
    #[error("{0}")]
    Core(#[from] CoreError),
}

/// A failure to promote or demote a node.
#[explained]
#[derive(Debug, thiserror::Error)]
enum RoleChangeError {
    #[error("it is not a member")]
    NotMember,
    #[error("it is the only voter")]
    OnlyVoter,
    #[error("the cluster would have no quorum: {reachable} of {voters} voters are reachable; nothing was changed")]
    WouldLoseQuorum { reachable: usize, voters: usize },
    #[error("it is unreachable or has not caught up, so nothing was changed")]
    #[hint("start it and retry")]
    NotReady,
    #[error("{0}")]
    #[hint("retry to resume the change")]
    Core(#[from] CoreError),
}

impl<M: StateMachine> Node<M> {
    /// Routes a membership change to the leader.
    pub(super) async fn change_membership(self: &Arc<Self>, request: MembershipRequestV1) -> Result<(), NodeError> {
        let action = match &request {
            MembershipRequestV1::Remove(node) => format!("remove node {node}"),
            MembershipRequestV1::Promote(node) => format!("promote node {node}"),
            MembershipRequestV1::Demote(node) => format!("demote node {node}"),
            MembershipRequestV1::ChangeKey(change) => format!("change the key of node {}", change.node),
            MembershipRequestV1::SetAddress(node, _) => format!("change the address of node {node}"),
            MembershipRequestV1::Transfer(Some(to)) => format!("transfer leadership to node {to}"),
            MembershipRequestV1::Transfer(None) => "transfer leadership".to_owned(),
        };
        let to_error = |reason: Message| NodeError::new(Message::caused(format!("cannot {action}"), &reason));

        let deadline = Instant::now() + limits::MEMBERSHIP_TIMEOUT;
        let mut search = LeaderSearch::default();
        loop {
            let leader = self
                .find_leader(&mut search, deadline)
                .await
                .map_err(|e| to_error(Message::new(e.to_string())))?;
            search.avoid = Some(leader);

            let reply = if leader == self.id {
                self.change_membership_as_leader(request.clone()).await
            } else {
                let remaining = deadline.saturating_duration_since(Instant::now());
                match self
                    .client
                    .call(leader, Lane::Peer, serve::MEMBERSHIP, request.encode(), remaining)
                    .await
                {
                    Ok(reply) => {
                        MembershipReplyV1::decode(&reply).map_err(|e| to_error(Message::new(e.to_string())))?
                    }
                    Err(CallError::NotSent(_)) => MembershipReplyV1::NotLeader(None),
                    // A node that removes itself is disconnected before the response arrives. The next call confirms
                    // the removal.
                    Err(_) if request == MembershipRequestV1::Remove(self.id) && self.is_rejected_by(leader).await => {
                        MembershipReplyV1::Done
                    }
                    Err(error) => {
                        return Err(to_error(Message::hinted(
                            error.to_string(),
                            "check the member list before retrying",
                        )));
                    }
                }
            };

            match reply {
                MembershipReplyV1::Done => return Ok(()),
                MembershipReplyV1::Failed(reason) => return Err(to_error(reason)),
                MembershipReplyV1::NotLeader(hint) => search.hint = hint,
            }

            if Instant::now() >= deadline {
                return Err(to_error("timed out waiting for a leader".into()));
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }

    /// Returns `true` if `leader` rejects this node as a non-member. Polls for a while, because the removal may still
    /// be in progress.
    async fn is_rejected_by(&self, leader: NodeId) -> bool {
        let deadline = Instant::now() + limits::SELF_REMOVAL_TIMEOUT;
        loop {
            let ping = self.ping(leader, limits::PING_TIMEOUT).await;
            match ping {
                Err(CallError::Rejected {
                    status: NOT_A_MEMBER | REMOVED | SUPERSEDED,
                    ..
                }) => return true,
                _ if Instant::now() >= deadline => return false,
                _ => tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await,
            }
        }
    }

    /// Makes a membership change if this node is the leader. Changes run one at a time.
    ///
    /// Runs in its own task, so it completes even if the caller disconnects, as a node that removes itself does.
    pub(super) async fn change_membership_as_leader(
        self: &Arc<Self>,
        request: MembershipRequestV1,
    ) -> MembershipReplyV1 {
        let node = self.clone();
        let task = tokio::spawn(async move {
            let timed_out = || MembershipReplyV1::Failed(Message::hinted("the change timed out", "retry to resume it"));
            timeout(limits::MEMBERSHIP_TIMEOUT, node.execute_change(request))
                .await
                .unwrap_or_else(|_| timed_out())
        });
        task.await
            .unwrap_or_else(|e| MembershipReplyV1::Failed(Message::new(format!("the change was aborted: {e}"))))
    }

    async fn execute_change(&self, request: MembershipRequestV1) -> MembershipReplyV1 {
        let _guard = self.membership_lock.lock().await;
        let metrics = self.core.metrics();
        if metrics.role != Role::Leader {
            return MembershipReplyV1::NotLeader(metrics.leader);
        }

        match request {
            MembershipRequestV1::Transfer(to) => {
                if let Some(to) = to.filter(|to| *to != self.id)
                    && let Err(CallError::Rejected {
                        status: serve::DRAINED, ..
                    }) = self.ask_to_lead(to).await
                {
                    return MembershipReplyV1::Failed(Message::hinted(
                        "it is drained",
                        "run `argosy node undrain` first",
                    ));
                }
                self.transfer_leadership(to, &metrics).await
            }
            MembershipRequestV1::ChangeKey(change) => self.change_key_as_leader(&change, &metrics).await,
            MembershipRequestV1::SetAddress(node, address) => self.set_address_as_leader(node, address, &metrics).await,
            MembershipRequestV1::Promote(node) => {
                let result = self.promote_as_leader(node, &metrics).await;
                result.unwrap_or_else(|error| MembershipReplyV1::Failed(error.explain()))
            }
            MembershipRequestV1::Demote(node) => {
                let result = self.demote_as_leader(node, &metrics).await;
                result.unwrap_or_else(|error| MembershipReplyV1::Failed(error.explain()))
            }
            MembershipRequestV1::Remove(node) if node == self.id => self.defer_to_successor(&metrics).await,
            MembershipRequestV1::Remove(node) => match self.remove_as_leader(node, &metrics).await {
                Ok(()) => MembershipReplyV1::Done,
                Err(reason) => MembershipReplyV1::Failed(reason.explain()),
            },
        }
    }

    /// Transfers leadership so that the successor makes the change. A leader does not remove or demote itself.
    async fn defer_to_successor(&self, metrics: &Metrics) -> MembershipReplyV1 {
        match self.transfer_leadership(None, metrics).await {
            MembershipReplyV1::Done => MembershipReplyV1::NotLeader(None),
            other => other,
        }
    }

    async fn promote_as_leader(&self, node: NodeId, metrics: &Metrics) -> Result<MembershipReplyV1, RoleChangeError> {
        if !metrics.members.contains_key(&node) {
            return Err(RoleChangeError::NotMember);
        }
        if !metrics.settled_voters.contains(&node) {
            // If the present voters have a quorum, so do they together with one more that is reachable.
            self.check_quorum(&Vec::from_iter(metrics.voters.iter().copied()))
                .await?;
            let deadline = Instant::now() + limits::QUORUM_CHECK_TIMEOUT;
            while !self.is_promotable(node, &self.core.metrics()).await {
                if Instant::now() >= deadline {
                    return Err(RoleChangeError::NotReady);
                }
                tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
            }
            self.core.promote(node).await?;
            tracing::info!(%node, "promoted learner to voter");
        }
        if self.core.cluster_rows().is_permanent_learner(node) {
            self.set_permanent_learner(node, false).await?;
        }
        Ok(MembershipReplyV1::Done)
    }

    async fn demote_as_leader(&self, node: NodeId, metrics: &Metrics) -> Result<MembershipReplyV1, RoleChangeError> {
        if !metrics.members.contains_key(&node) {
            return Err(RoleChangeError::NotMember);
        }
        let mut voters = Vec::from_iter(metrics.voters.iter().copied());
        self.check_quorum(&voters).await?;
        voters.retain(|voter| *voter != node);
        if voters.is_empty() {
            return Err(RoleChangeError::OnlyVoter);
        }
        self.check_quorum(&voters).await?;
        if node == self.id {
            return Ok(self.defer_to_successor(metrics).await);
        }
        // Mark the node first, or a later leader could promote it again.
        self.set_permanent_learner(node, true).await?;
        if metrics.voters.contains(&node) {
            self.core.demote(node).await?;
            tracing::info!(%node, "demoted voter to learner");
        }
        Ok(MembershipReplyV1::Done)
    }

    /// Checks that a majority of `voters` is reachable.
    async fn check_quorum(&self, voters: &[NodeId]) -> Result<(), RoleChangeError> {
        let reachable = self.count_reachable(voters).await;
        let voters = voters.len();
        if reachable <= voters / 2 {
            return Err(RoleChangeError::WouldLoseQuorum { reachable, voters });
        }
        Ok(())
    }

    /// Commits whether `node` is exempt from automatic promotion. The caller must hold `membership_lock`.
    pub(super) async fn set_permanent_learner(&self, node: NodeId, permanent: bool) -> Result<(), CoreError> {
        let command = ClusterCommand::SetPermanentLearner {
            node: node.0,
            permanent,
        };
        self.core.propose_cluster(command).await.map(drop)
    }

    /// Returns `true` if the learner `node` has caught up, is reachable and [`can_vote`].
    async fn is_promotable(&self, node: NodeId, metrics: &Metrics) -> bool {
        let matched = metrics.replicated.get(&node).copied().unwrap_or(0);
        if matched == 0 || matched + limits::MAX_PROMOTION_LAG < metrics.last_log {
            return false;
        }
        let ping = self.ping(node, limits::PING_TIMEOUT).await;
        ping.is_ok_and(|ping| can_vote(&ping, metrics.data_key_id, metrics.feature_level))
    }

    /// Asks whether `voter` is able to take over leadership.
    async fn ask_to_lead(&self, voter: NodeId) -> Result<Bytes, CallError> {
        self.client
            .call(
                voter,
                Lane::Consensus,
                serve::SUCCESSOR,
                Bytes::new(),
                self.timeout_for(voter, limits::PING_TIMEOUT),
            )
            .await
    }

    async fn transfer_leadership(&self, to: Option<NodeId>, metrics: &Metrics) -> MembershipReplyV1 {
        if to == Some(self.id) {
            return MembershipReplyV1::Done;
        }
        if metrics.voters.len() < 2 {
            return MembershipReplyV1::Failed("there is no other voter".into());
        }

        let to = match to {
            None => self.choose_successor(metrics).await,
            explicit => explicit,
        };
        if let Err(error) = self.core.transfer_leadership(to).await {
            return MembershipReplyV1::Failed(Message::new(error.to_string()));
        }

        let deadline = Instant::now() + self.max_election_timeout * 4;
        while Instant::now() < deadline {
            let current = self.core.metrics();
            if current.role != Role::Leader && current.leader.is_some_and(|leader| leader != self.id) {
                return MembershipReplyV1::Done;
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }

        MembershipReplyV1::Failed(
            "timed out waiting for the other voter to take over; this node is still the leader".into(),
        )
    }

    /// Chooses the voter with the longest log among those that are caught up, reachable, not stopping and not drained.
    ///
    /// Returns `None` if no voter qualifies. Transferring to any voter is then still better than leaving without a
    /// transfer.
    pub(super) async fn choose_successor(&self, metrics: &Metrics) -> Option<NodeId> {
        let mut candidates = Vec::new();
        for (voter, matched) in &metrics.replicated {
            let has_caught_up = matched + limits::MAX_PROMOTION_LAG >= metrics.last_log;
            if *voter != self.id && metrics.voters.contains(voter) && has_caught_up {
                candidates.push((*matched, *voter));
            }
        }
        let requests = candidates.into_iter().map(|(matched, voter)| async move {
            let eligible = self.ask_to_lead(voter).await.is_ok();
            eligible.then_some((matched, voter))
        });
        let successors = join_all(requests).await;
        successors.into_iter().flatten().max().map(|(_, voter)| voter)
    }

    /// Removes `node` and rotates the data key.
    ///
    /// The order matters: a majority stores the new key before the node is removed, and the key is served on request
    /// only once it is active, which is after the removal.
    async fn remove_as_leader(&self, node: NodeId, metrics: &Metrics) -> Result<(), RemoveNodeError> {
        let has_name = self.core.cluster_rows().node_name(node.0).is_some();
        if !metrics.members.contains_key(&node) && !has_name {
            return Err(RemoveNodeError::NotMember(node));
        }

        let remaining: Vec<NodeId> = metrics.voters.iter().copied().filter(|voter| *voter != node).collect();
        if remaining.is_empty() {
            return Err(RemoveNodeError::OnlyVoter(node));
        }

        let reachable = self.count_reachable(&remaining).await;
        if reachable < remaining.len() / 2 + 1 {
            return Err(RemoveNodeError::WouldLoseQuorum {
                reachable,
                voters: remaining.len(),
            });
        }

        let key_id = self.distribute_new_key(&remaining, limits::KEYS_TIMEOUT).await?;
        self.core.remove(node).await?;
        self.refresh_peers();
        self.propose_removal_step(ClusterCommand::SetDataKey { key_id }).await?;
        self.propose_removal_step(ClusterCommand::ForgetNode { node: node.0 })
            .await?;
        tracing::info!(%node, data_key = format!("{key_id:08x}"), "node removed and data key rotated");
        Ok(())
    }

    /// Counts the reachable `voters`, which may include this node. Retries for a while if they are not a majority.
    async fn count_reachable(&self, voters: &[NodeId]) -> usize {
        let deadline = Instant::now() + limits::QUORUM_CHECK_TIMEOUT;
        loop {
            let others = voters.iter().filter(|voter| **voter != self.id);
            let pings = join_all(others.map(|voter| self.ping(*voter, limits::PING_TIMEOUT))).await;
            let reachable = usize::from(voters.contains(&self.id)) + pings.iter().filter(|ping| ping.is_ok()).count();
            if reachable > voters.len() / 2 || Instant::now() >= deadline {
                return reachable;
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }

    async fn propose_removal_step(&self, command: ClusterCommand) -> Result<(), RemoveNodeError> {
        match self.core.propose_cluster(command).await {
            Ok(ApplyResult::Done { .. } | ApplyResult::Rejected(CommandRejection::NodeUnknown)) => Ok(()),
            Ok(other) => Err(RemoveNodeError::UnexpectedResult(other)),
            Err(error) => Err(RemoveNodeError::Propose(error)),
        }
    }

    /// Runs one reconciliation pass on the leader.
    ///
    /// Completes changes that an earlier leader left unfinished, hands over leadership if this node is drained,
    /// promotes each learner that is ready and not permanent, and raises the feature level once all members support a higher one.
    pub(super) async fn reconcile_members(&self) -> Result<(), CoreError> {
        let metrics = self.core.metrics();
        if metrics.role != Role::Leader || !metrics.quorum {
            *self.orphans.lock() = OrphanTracker::default();
            return Ok(());
        }

        let Ok(_guard) = self.membership_lock.try_lock() else {
            return Ok(());
        };

        // Read the metrics again, because a change may have completed before the lock was acquired.
        let metrics = self.core.metrics();
        if metrics.applied_term != metrics.term {
            // The entries of earlier leaders, which may have marked a permanent learner, are not all applied yet.
            return Ok(());
        }
        if metrics.voters != metrics.settled_voters {
            // No change is running, so an earlier leader stopped between the two steps of a joint consensus change.
            return self.core.finish_joint_consensus().await;
        }

        if self.app.is_drained()
            && let Some(successor) = self.choose_successor(&metrics).await
            && self.transfer_leadership(Some(successor), &metrics).await == MembershipReplyV1::Done
        {
            tracing::info!(%successor, "transferred leadership because this node is drained");
            return Ok(());
        }

        self.remove_expired_orphan(&metrics, Instant::now()).await;
        for node in metrics.members.keys().filter(|node| !metrics.voters.contains(node)) {
            if !self.core.cluster_rows().is_permanent_learner(*node) && self.is_promotable(*node, &metrics).await {
                self.core.promote(*node).await?;
                tracing::info!(%node, "promoted learner to voter");
            }
        }

        if metrics.feature_level < M::MAX_FEATURE_LEVEL && metrics.feature_level > 0 {
            self.raise_feature_level(&metrics).await?;
        }

        Ok(())
    }

    /// Cleans up a removal or admission that an earlier leader left unfinished: forgets the node, releases its name and
    /// rotates the data key. The caller must hold `membership_lock`.
    pub(super) async fn remove_expired_orphan(&self, metrics: &Metrics, now: Instant) {
        let named_nodes = self.core.cluster_rows().nodes().into_keys();
        let non_members = named_nodes.filter(|node| !metrics.members.contains_key(node)).collect();
        let expired = {
            let mut orphans = self.orphans.lock();
            orphans.next_expired(now, &non_members)
        };
        let Some(node) = expired else { return };
        match self.remove_as_leader(node, metrics).await {
            Ok(()) => {
                tracing::info!(%node, "removed node whose admission or removal was incomplete")
            }
            Err(error) => tracing::warn!(%node, %error, "failed to remove orphaned node; will retry"),
        }
    }

    async fn raise_feature_level(&self, metrics: &Metrics) -> Result<(), CoreError> {
        // Include learners, because they also apply entries.
        let others = metrics.members.keys().filter(|node| **node != self.id);
        let pings = join_all(others.map(|node| self.ping(*node, limits::PING_TIMEOUT))).await;
        let mut level = M::MAX_FEATURE_LEVEL;
        for ping in pings {
            let Ok(ping) = ping else { return Ok(()) };
            level = level.min(ping.max_feature_level);
        }
        if level > metrics.feature_level {
            self.core
                .propose_cluster(ClusterCommand::SetFeatureLevel { level })
                .await?;
            tracing::info!(level, "raised the feature level");
        }
        Ok(())
    }
}

/// Returns `true` if a learner can be promoted: it has the active data key, and its build supports the active feature
/// level.
///
/// An older build stops as soon as it applies that level, even though its log has caught up. A single-node cluster that
/// promoted it would lose its quorum.
fn can_vote(ping: &PingReplyV1, data_key_id: u32, feature_level: u32) -> bool {
    ping.data_key >= Some(data_key_id) && ping.max_feature_level >= feature_level
}

/// Reconciles the membership periodically.
pub(super) async fn reconcile_loop<M: StateMachine>(node: Arc<Node<M>>) {
    loop {
        // A change that fails now is retried in a later pass.
        match timeout(limits::MEMBERSHIP_TIMEOUT, node.reconcile_members()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "failed to reconcile the membership; retrying"),
            Err(_) => tracing::debug!("timed out reconciling the membership; retrying"),
        }
        tokio::time::sleep(limits::RECONCILE_INTERVAL).await;
    }
}

/// Transfers leadership before this node stops, to avoid waiting for an election. Also marks the node as stopping, so
/// that another stopping leader does not choose it as its successor.
pub(super) async fn step_down<M: StateMachine>(node: &Node<M>, max_wait: Duration) {
    node.stopping.store(true, Ordering::Relaxed);
    let metrics = node.core.metrics();
    if metrics.role == Role::Leader && metrics.voters.len() > 1 && metrics.quorum {
        // Choosing the successor, its election and its first heartbeat take up to four round trips.
        let max_wait = max_wait + node.core.longest_round_trip(metrics.voters.iter().copied()) * 4;
        let _ = timeout(max_wait, node.transfer_leadership(None, &metrics)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promotion_requires_data_key_and_feature_level() {
        let check = |data_key: Option<u32>, max_feature_level: u32, expected: bool| {
            let ping = PingReplyV1 {
                leader: None,
                max_feature_level,
                data_key,
            };
            assert_eq!(can_vote(&ping, 7, 3), expected, "{ping:?}");
        };
        check(Some(7), 3, true);
        check(Some(8), 4, true);
        check(None, 3, false);
        check(Some(6), 3, false);
        check(Some(7), 2, false);
    }
}
