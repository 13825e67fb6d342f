//! Routes requests from other nodes to their handlers.
//!
//! `transport` has already authenticated and authorized the caller.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::lifecycle::Node;
use super::messages::{JoinRequestV1, MembershipRequestV1, PingReplyV1};
use super::{PeerError, PeerService, RejectedJoin, limits, raft_transport, replication};
use crate::envelope::wire::Framed;
use crate::envelope::{ClusterCommand, Envelope};
use crate::raft::{CoreError, Rpc};
use crate::transport::{
    CallError, IncomingMessages, IncomingUpload, Lane, NOT_A_MEMBER, OutgoingMessages, REMOVED, ResponseFuture,
    SUPERSEDED, Service, StatusError,
};
use crate::{NodeId, StateMachine};

/// Liveness check.
pub(super) const PING: &str = "/node/ping";
/// Liveness check that also fails if the node cannot take over leadership.
pub(super) const SUCCESSOR: &str = "/node/successor";
/// Query of a stopped node that is about to be recovered.
pub(super) const POSITION: &str = "/node/position";
/// Forwarded proposals.
pub(super) const PROPOSE: &str = "/node/propose";
/// ReadIndex request.
pub(super) const READ: &str = "/node/read";
/// Request for missing keys.
pub(super) const KEYS: &str = "/node/keys";
/// Offer of a new data key.
pub(super) const KEY_OFFER: &str = "/node/key";
/// Request to switch to the CA of a revision.
pub(super) const ADOPT_CA: &str = "/node/adopt-ca";
/// Request to switch to a new node key.
pub(super) const SWITCH_KEY: &str = "/node/switch-key";
/// Query of the address with which a node was started.
pub(super) const ADDRESS: &str = "/node/address";
/// Announcement of the caller's address.
pub(super) const ANNOUNCE_ADDRESS: &str = "/node/announce-address";
/// Forwarded join request.
pub(super) const JOIN: &str = "/node/join";
/// Membership change, handled by the leader.
pub(super) const MEMBERSHIP: &str = "/node/membership";
/// Status for an unknown route, which a node running a different release may return.
const NO_SUCH_ROUTE: u16 = 404;
/// Status of a [`SUCCESSOR`] request to a drained node.
pub(super) const DRAINED: u16 = 409;
/// Prefix of the application's routes.
pub(super) const APP_PREFIX: &str = "/app/";

/// Runs application RPCs on the application's runtime, so that they never delay Raft.
pub(super) struct AppDispatcher {
    service: Arc<dyn PeerService>,
    runtime: Handle,
    permits: Semaphore,
    /// Separate permits for requests that may block.
    blocking_permits: Semaphore,
}

/// Aborts a task when its caller is no longer waiting.
struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl AppDispatcher {
    pub(super) fn new(service: Arc<dyn PeerService>, runtime: Handle) -> Self {
        Self {
            service,
            runtime,
            permits: Semaphore::new(limits::MAX_PEER_CALLS),
            blocking_permits: Semaphore::new(limits::MAX_PEER_CALLS),
        }
    }

    /// Calls this node's [`PeerService`].
    pub(super) async fn call(&self, from: NodeId, route: &str, request: Bytes) -> Result<Bytes, StatusError> {
        let permits = if self.service.may_wait(route) {
            &self.blocking_permits
        } else {
            &self.permits
        };
        let _permit = permits
            .acquire()
            .await
            .map_err(|e| StatusError::new(503, e.to_string()))?;
        let service = self.service.clone();
        let route = route.to_owned();
        let task = self
            .runtime
            .spawn(async move { service.call(from, &route, request).await });
        let _guard = AbortOnDrop(task.abort_handle());
        let response = task
            .await
            .map_err(|e| StatusError::new(500, format!("the request handler was aborted: {e}")))?;
        response.map_err(|error| StatusError::new(422, error.to_string()))
    }

    /// See [`PeerService::is_drained`].
    pub(super) fn is_drained(&self) -> bool {
        self.service.is_drained()
    }

    /// Notifies the application of a rejected join request and waits for the callback to return.
    async fn notify_join_rejected(&self, rejected: RejectedJoin) {
        let service = self.service.clone();
        let _ = self
            .runtime
            .spawn(async move { service.on_join_rejected(rejected) })
            .await;
    }
}

/// Adapts a node to the transport's [`Service`] trait.
pub(super) struct RpcServer<M: StateMachine>(pub(super) Arc<Node<M>>);

impl<M: StateMachine> Service for RpcServer<M> {
    fn call<'a>(&'a self, from: NodeId, path: &'a str, body: Bytes) -> ResponseFuture<'a> {
        Box::pin(self.0.dispatch(from, path, body))
    }

    fn stream<'a>(&'a self, _from: NodeId, path: &'a str, header: Bytes, body: IncomingUpload) -> ResponseFuture<'a> {
        Box::pin(async move {
            if path != raft_transport::SNAPSHOT {
                return Err(no_such_route(path));
            }
            self.0.receive_snapshot(header, body).await
        })
    }

    fn duplex(&self, _from: NodeId, path: &str, messages: IncomingMessages) -> Result<OutgoingMessages, StatusError> {
        match path {
            raft_transport::APPENDS => Ok(replication::serve_appends(self.0.clone(), messages)),
            _ => Err(no_such_route(path)),
        }
    }

    fn join<'a>(&'a self, from: SocketAddr, body: Bytes) -> ResponseFuture<'a> {
        Box::pin(async move {
            let (name, response) = match JoinRequestV1::decode(&body) {
                Err(error) => (String::new(), Err(StatusError::new(400, error.to_string()))),
                Ok(request) => {
                    tracing::debug!(%from, name = request.name, "received join request");
                    (request.name.clone(), self.0.admit(request).await)
                }
            };
            if let Err(StatusError { message: text, .. }) = &response {
                let reason = text.to_string();
                self.0
                    .app
                    .notify_join_rejected(RejectedJoin { from, name, reason })
                    .await;
            }
            response
        })
    }

    fn bootstrap<'a>(&'a self, from: SocketAddr, body: Bytes) -> ResponseFuture<'a> {
        Box::pin(async move {
            let request = Framed::decode(&body).map_err(|e| StatusError::new(400, e.to_string()))?;
            Ok(self.0.answer_empty_node(from, request).await.encode())
        })
    }

    fn was_removed(&self, node: NodeId) -> bool {
        self.0.core.cluster_rows().was_removed(node)
    }

    fn epoch(&self) -> u64 {
        self.0.core.cluster_rows().epoch()
    }
}

impl<M: StateMachine> Node<M> {
    async fn dispatch(self: &Arc<Self>, from: NodeId, path: &str, body: Bytes) -> Result<Bytes, StatusError> {
        if let Some(rpc) = path.strip_prefix(raft_transport::RAFT_CONFIRMED) {
            self.record_leader_contact();
            return self.handle_raft_rpc(rpc, body).await;
        }
        if let Some(rpc) = path.strip_prefix(raft_transport::RAFT) {
            return self.handle_raft_rpc(rpc, body).await;
        }
        if let Some(route) = path.strip_prefix(APP_PREFIX) {
            return self.app.call(from, route, body).await;
        }

        match path {
            SUCCESSOR if self.stopping.load(Ordering::Relaxed) => {
                Err(StatusError::new(503, "this node is also stopping"))
            }
            SUCCESSOR if self.app.is_drained() => Err(StatusError::new(DRAINED, "this node is drained")),
            PING | SUCCESSOR => self.handle_ping().map(|ping| ping.encode()),
            POSITION => {
                let last_log = self.core.last_log();
                let quorum = self.status().quorum;
                Ok(super::messages::PositionReplyV1 { last_log, quorum }.encode())
            }
            PROPOSE => Ok(self.propose_forwarded(&body).await?.encode()),
            READ => Ok(self.read_index_as_leader().await.encode()),
            KEYS => self.handle_keys_request(from, &body),
            KEY_OFFER => self.handle_key_offer(&body).await,
            ADOPT_CA => self.handle_adopt_ca(&body).await,
            SWITCH_KEY => match self.switch_key().await {
                Ok(last_step) => Ok(last_step.encode()),
                Err(error) => Err(StatusError::new(409, error)),
            },
            ADDRESS => Ok(self.encode_address()),
            ANNOUNCE_ADDRESS => self.handle_announcement(from, &body).await,
            JOIN => {
                let request = JoinRequestV1::decode(&body).map_err(|e| StatusError::new(400, e.to_string()))?;
                self.admit_as_leader(&request).await.map(|reply| reply.encode())
            }
            MEMBERSHIP => {
                let request = MembershipRequestV1::decode(&body).map_err(|e| StatusError::new(400, e.to_string()))?;
                Ok(self.change_membership_as_leader(request).await.encode())
            }
            _ => Err(no_such_route(path)),
        }
    }

    /// Builds the reply to a ping.
    ///
    /// Fails after a fatal error, even though the port stays open for a while. The node no longer acknowledges
    /// anything, so a leader that counted on it could lose its quorum.
    fn handle_ping(&self) -> Result<PingReplyV1, StatusError> {
        if let Some(reason) = self.core.fatal().reason() {
            return Err(StatusError::new(503, format!("this node has stopped: {reason}")));
        }
        let metrics = self.core.metrics();
        Ok(PingReplyV1 {
            leader: metrics.leader,
            max_feature_level: M::MAX_FEATURE_LEVEL,
            data_key: self.key_store.ring().ids().last().copied(),
        })
    }

    async fn handle_raft_rpc(&self, rpc: &str, body: Bytes) -> Result<Bytes, StatusError> {
        let rpc = Rpc::from_name(rpc).ok_or_else(|| no_such_route(rpc))?;
        self.core.handle(rpc, body).await.map_err(map_core_error)
    }

    async fn receive_snapshot(&self, header: Bytes, mut body: IncomingUpload) -> Result<Bytes, StatusError> {
        let mut sink = self.core.create_snapshot_sink().map_err(map_core_error)?;
        while let Some(chunk) = body.next().await? {
            // These short writes go to the page cache. Only `finish` waits for the disk.
            sink.write(&chunk)
                .map_err(|e| StatusError::new(500, format!("failed to store the snapshot: {e}")))?;
        }
        let finished = tokio::task::spawn_blocking(move || sink.finish()).await;
        let data = finished
            .map_err(std::io::Error::other)
            .flatten()
            .map_err(|e| StatusError::new(500, format!("failed to store the snapshot: {e}")))?;
        self.core.receive_snapshot(header, data).await.map_err(map_core_error)
    }
}

impl<M: StateMachine> Node<M> {
    /// See [`Cluster::call`](crate::Cluster::call).
    pub(super) async fn call_app(
        &self,
        node: NodeId,
        route: &str,
        request: Bytes,
        max_wait: Duration,
    ) -> Result<Bytes, PeerError> {
        let response = if node == self.id {
            let timed_out = |_| PeerError::Unreachable("the local request timed out".into());
            let response = timeout(max_wait, self.app.call(self.id, route, request))
                .await
                .map_err(timed_out)?;
            response.map_err(|StatusError { status, message: text }| CallError::Rejected { status, message: text })
        } else {
            let max_wait = self.timeout_for(node, max_wait);
            self.client
                .call(node, Lane::Peer, &format!("{APP_PREFIX}{route}"), request, max_wait)
                .await
        };

        response.map_err(|error| match error {
            CallError::Rejected {
                status: NOT_A_MEMBER | REMOVED | SUPERSEDED,
                message: text,
            } => PeerError::Unreachable(format!(
                "the peer rejects this node ({text}); if the peer was offline while all other members were \
                     replaced, stop it, remove it and rejoin it"
            )),
            CallError::Rejected { message: text, .. } => PeerError::Rejected(text.to_string()),
            CallError::NotSent(_) | CallError::Broken(_) => PeerError::Unreachable(error.to_string()),
        })
    }
}

/// Checks that a forwarded command is an application command, a new join token or a CA. All other cluster commands
/// originate on the leader.
pub(super) fn check_forwarded(body: &Bytes) -> Result<(), StatusError> {
    match Envelope::decode(body).map_err(|e| StatusError::new(400, e.to_string()))? {
        Envelope::App(_) | Envelope::Cluster(ClusterCommand::IssueJoinToken { .. } | ClusterCommand::SetCa(_)) => {
            Ok(())
        }
        _ => Err(StatusError::new(400, "this kind of command cannot be forwarded")),
    }
}

fn no_such_route(path: &str) -> StatusError {
    StatusError::new(
        NO_SUCH_ROUTE,
        format!("unknown route {path:?}; the nodes may be running different releases"),
    )
}

fn map_core_error(error: CoreError) -> StatusError {
    let status = match error {
        CoreError::Message { .. } => 400,
        _ => 503,
    };
    StatusError::new(status, error.to_string())
}
