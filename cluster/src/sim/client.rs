//! Client and administrator requests to simulated nodes.
//!
//! As in production, followers forward requests to the leader, and a request that may or may not have been applied
//! fails with an *unknown outcome* error.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::AsyncRuntime;

use super::HarnessError;
use super::cluster::{SimCluster, node_record};
use super::member::SimMember;
use super::scoped::{ScopedRuntime, TaskScope};
use crate::envelope::{AppCommand, ApplyResult, ClusterCommand, Envelope};
use crate::injected_bugs::{self, Bug};
use crate::raft::{CallError, CoreError, Role};
use crate::{Committed, NodeId, ProposeError, ReadError, RequestId, StateMachine};

/// Point-in-time status of a simulated node.
#[derive(Debug, Clone)]
pub struct SimNodeStatus {
    /// Whether the node considers itself the leader.
    pub is_leader: bool,
    /// ID of the leader known to the node.
    pub leader: Option<u64>,
    /// Current Raft term.
    pub term: u64,
    /// Index of the last entry that was applied and published.
    pub applied: u64,
    /// Term of the entry at `applied`.
    pub applied_term: u64,
    /// Index of the last log entry.
    pub last_log: u64,
    /// Index of the last entry included in a snapshot.
    pub snapshot: u64,
    /// State hash at `applied`.
    pub state_hash: [u8; 16],
    /// Whether the node is in contact with a quorum or a leader.
    pub quorum: bool,
    /// Whether the node's state has diverged and is being repaired.
    pub repairing: bool,
    /// Voters in the node's view of the membership.
    pub voters: Vec<u64>,
    /// All members in the node's view of the membership.
    pub members: Vec<u64>,
    /// Feature level of the cluster.
    pub feature_level: u32,
    /// The fatal error that requires the node to stop, if any.
    pub fatal: Option<String>,
}

/// A request to a simulated node that received no response.
enum RequestError {
    /// The request was not delivered and had no effect.
    NotSent(String),
    /// The request may have taken effect.
    Broken(String),
}

impl SimCluster {
    /// Returns the status of node `id`, or `None` if it is not running.
    pub fn status(&self, id: u64) -> Option<SimNodeStatus> {
        let member = self.net.member(id)?;
        let metrics = member.metrics();
        Some(SimNodeStatus {
            is_leader: metrics.role == Role::Leader,
            leader: metrics.leader.map(|leader| leader.0),
            term: metrics.term,
            applied: metrics.applied,
            applied_term: metrics.applied_term,
            last_log: metrics.last_log,
            snapshot: metrics.snapshot,
            state_hash: metrics.state_hash,
            quorum: metrics.quorum,
            repairing: metrics.repairing,
            voters: metrics.voters.iter().map(|voter| voter.0).collect(),
            members: metrics.members.keys().map(|member| member.0).collect(),
            feature_level: metrics.feature_level,
            fatal: member.fatal(),
        })
    }

    /// Returns the locally applied view of node `id` without contacting other nodes.
    ///
    /// Returns `None` if the node is not running or its view is not of type `V`.
    pub fn local_view<V: Send + Sync + 'static>(&self, id: u64) -> Option<Arc<V>> {
        self.net.member(id)?.view().downcast().ok()
    }

    /// Proposes a command through node `via`, which forwards it to the leader at most once.
    ///
    /// Does not retry. The caller may retry with the same request ID.
    ///
    /// # Errors
    /// Returns the same errors as production code: the proposal was rejected, or its outcome is unknown.
    pub async fn propose<M: StateMachine>(
        &self,
        via: u64,
        request: RequestId,
        command: &M::Command,
        timeout: Duration,
    ) -> Result<Committed<M::Outcome>, ProposeError> {
        let command = AppCommand::new(request, Bytes::from(M::encode_command(command)));
        let envelope = Envelope::App(command).encode();

        let unavailable = |reason: String| ProposeError::Unavailable { reason };
        let unknown = |reason: String| {
            if injected_bugs::is_active(Bug::UnknownReportedAsFailed) {
                ProposeError::Unavailable { reason }
            } else {
                ProposeError::OutcomeUnknown { request, reason }
            }
        };

        let result = self
            .run_on_leader(via, timeout, |leader| leader.propose(envelope))
            .await;
        let response = result.map_err(|error| match error {
            RequestError::NotSent(reason) => unavailable(reason),
            RequestError::Broken(reason) => unknown(reason),
        })?;

        match response {
            Ok(ApplyResult::App { revision, outcome }) => match M::decode_outcome(&outcome.0) {
                Ok(outcome) => Ok(Committed { revision, outcome }),
                Err(error) => Err(unknown(error.to_string())),
            },
            Ok(ApplyResult::Reused) => Err(ProposeError::RequestReused { request }),
            Ok(other) => Err(unknown(format!("{other:?}"))),
            Err(error @ (CoreError::Unknown { .. } | CoreError::Stopped { .. })) => Err(unknown(error.to_string())),
            Err(error) => Err(unavailable(error.to_string())),
        }
    }

    /// Performs a linearizable read on node `via`, which gets a read index from the leader and waits until it has
    /// applied that index.
    ///
    /// # Errors
    /// Returns an error if the node cannot confirm that its state is current.
    pub async fn read<V: Send + Sync + 'static>(&self, via: u64, timeout: Duration) -> Result<Arc<V>, ReadError> {
        let read_error = |reason: String| ReadError { reason };
        let result = self.run_on_leader(via, timeout, |leader| leader.read_index()).await;
        let index = match result {
            Ok(Ok(index)) => index,
            Ok(Err(error)) => return Err(read_error(error.to_string())),
            Err(RequestError::NotSent(reason) | RequestError::Broken(reason)) => return Err(read_error(reason)),
        };
        let read_view = |member: Arc<dyn SimMember>| async move {
            let applied = member.wait_applied(index, timeout).await;
            (applied, member.view())
        };
        match self.run_on_node(via, timeout, read_view).await {
            Ok((true, view)) => view
                .downcast()
                .map_err(|_| read_error("unexpected view type".to_owned())),
            Ok((false, _)) => Err(read_error(format!("node {via} has not applied index {index} yet"))),
            Err(RequestError::NotSent(reason) | RequestError::Broken(reason)) => Err(read_error(reason)),
        }
    }

    /// Runs `work` as a task of node `via`, so that it is cancelled if the node crashes, like a real client request.
    async fn run_on_node<T, F>(
        &self,
        via: u64,
        timeout: Duration,
        work: impl FnOnce(Arc<dyn SimMember>) -> F,
    ) -> Result<T, RequestError>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let Some((member, scope)) = self.net.running_node(via) else {
            return Err(RequestError::NotSent(format!("node {via} is down")));
        };
        run_in_scope(&scope, timeout, work(member)).await
    }

    async fn run_on_leader<T: Send + 'static>(
        &self,
        via: u64,
        timeout: Duration,
        work: impl FnOnce(Arc<dyn SimMember>) -> futures_util::future::BoxFuture<'static, T> + Send + 'static,
    ) -> Result<T, RequestError> {
        let link = self.net.link(via);
        let forward = move |member: Arc<dyn SimMember>| async move {
            match member.leadership() {
                (true, _) => Ok(work(member).await),
                (false, Some(leader)) if leader.0 != via => match link.round_trip(leader.0, timeout, work).await {
                    Ok(response) => Ok(response),
                    Err(CallError::Unreachable(reason)) => Err(RequestError::NotSent(reason)),
                    Err(CallError::Broken(reason)) => Err(RequestError::Broken(reason)),
                },
                (false, _) => Err(RequestError::NotSent("no leader is known".to_owned())),
            }
        };
        self.run_on_node(via, timeout, forward).await.flatten()
    }

    /// Bootstraps a new cluster with node `id` as its only member.
    ///
    /// # Errors
    /// Returns an error if the node is down, rejects the request or times out.
    pub async fn bootstrap(&self, id: u64) -> Result<(), HarnessError> {
        self.run_admin_request(id, |member| member.bootstrap(node_record(id)))
            .await
    }

    /// Adds `id` as a learner. `node` must be the leader.
    ///
    /// # Errors
    /// Returns an error if `node` is down, rejects the request or times out.
    pub async fn add_learner(&self, node: u64, id: u64) -> Result<(), HarnessError> {
        self.run_admin_request(node, |member| member.add_learner(NodeId(id), node_record(id)))
            .await
    }

    /// Promotes learner `id` to voter. `node` must be the leader.
    ///
    /// # Errors
    /// Returns an error if `node` is down, rejects the request or times out.
    pub async fn promote(&self, node: u64, id: u64) -> Result<(), HarnessError> {
        self.run_admin_request(node, |member| member.promote(NodeId(id))).await
    }

    /// Demotes voter `id` to learner. `node` must be the leader.
    ///
    /// # Errors
    /// Returns an error if `node` is down, rejects the request or times out.
    pub async fn demote(&self, node: u64, id: u64) -> Result<(), HarnessError> {
        self.run_admin_request(node, |member| member.demote(NodeId(id))).await
    }

    /// Removes member `id`. `node` must be the leader.
    ///
    /// # Errors
    /// Returns an error if `node` is down, rejects the request or times out.
    pub async fn remove(&self, node: u64, id: u64) -> Result<(), HarnessError> {
        self.run_admin_request(node, |member| member.remove(NodeId(id))).await
    }

    /// Transfers leadership to `to`. `node` must be the leader.
    ///
    /// # Errors
    /// Returns an error if `node` is down, rejects the request or times out.
    pub async fn transfer_leadership(&self, node: u64, to: u64) -> Result<(), HarnessError> {
        self.run_admin_request(node, |member| member.transfer_leadership(NodeId(to)))
            .await
    }

    /// Builds a snapshot on `node`.
    ///
    /// # Errors
    /// Returns an error if `node` is down, rejects the request or times out.
    pub async fn snapshot(&self, node: u64) -> Result<(), HarnessError> {
        self.run_admin_request(node, |member| member.snapshot()).await
    }

    /// Raises the feature level of the cluster to `level`. `node` must be the leader.
    ///
    /// # Errors
    /// Returns an error if `node` is down, rejects the request or times out.
    pub async fn raise_feature_level(&self, node: u64, level: u32) -> Result<(), HarnessError> {
        let command = Envelope::Cluster(ClusterCommand::SetFeatureLevel { level }).encode();
        let request = self.run_admin_request(node, |member| {
            let proposal = member.propose(command);
            Box::pin(async move { proposal.await.map(drop) })
        });
        request.await
    }

    async fn run_admin_request(
        &self,
        node: u64,
        work: impl FnOnce(Arc<dyn SimMember>) -> futures_util::future::BoxFuture<'static, Result<(), CoreError>>,
    ) -> Result<(), HarnessError> {
        match self.run_on_node(node, Duration::from_secs(10), work).await {
            Ok(result) => result.map_err(HarnessError::new),
            Err(RequestError::NotSent(reason) | RequestError::Broken(reason)) => Err(reason.into()),
        }
    }
}

async fn run_in_scope<T: Send + 'static>(
    scope: &TaskScope,
    timeout: Duration,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, RequestError> {
    match ScopedRuntime::timeout(timeout, scope.spawn(work)).await {
        Ok(Ok(result)) => Ok(result),
        Ok(Err(_)) => Err(RequestError::Broken("the node was killed".to_owned())),
        Err(_) => Err(RequestError::Broken("request timed out".to_owned())),
    }
}
