//! Implements openraft's network traits by encoding RPCs as bytes for a [`PeerTransport`].
//!
//! The transport handles sockets, TLS and reconnection, and treats the bytes as opaque.

use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{AsyncRuntime, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;

use super::convert;
use super::pipeline;
use super::snapshot::{SnapshotData, SnapshotReader};
use super::timing::PeerLinks;
use super::types::{NodeRecord, RaftSnapshot, RaftVote, TypeConfig};
use crate::NodeId;
use crate::envelope::wire::{Framed, SnapshotHeaderV1, SnapshotReplyV1, TransferReplyV1, VoteReplyV1};
use crate::limits::{APPEND_TIMEOUT, MAX_HEARTBEAT_BYTES, SNAPSHOT_SEND_TIMEOUT};
use crate::store::format;

/// The type of a consensus RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rpc {
    /// AppendEntries: log entries or a heartbeat.
    Append,
    /// RequestVote.
    Vote,
    /// PreVote: checks whether the peer would grant a vote.
    PreVote,
    /// Leadership transfer.
    Transfer,
    /// Request for the peer's state hashes and health.
    Report,
    /// Request for the peer's full state, to repair the caller's state.
    Repair,
}

impl Rpc {
    /// All RPC types.
    pub const ALL: [Self; 6] = [
        Self::Append,
        Self::Vote,
        Self::PreVote,
        Self::Transfer,
        Self::Report,
        Self::Repair,
    ];

    /// Returns the route name of this RPC.
    pub fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Vote => "vote",
            Self::PreVote => "pre-vote",
            Self::Transfer => "transfer",
            Self::Report => "report",
            Self::Repair => "repair",
        }
    }

    /// Parses a route name. This is the inverse of [`name`](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|rpc| rpc.name() == name)
    }
}

/// The target of an RPC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Node ID of the peer.
    pub id: NodeId,
    /// Address and certificate fingerprint of the peer, from the membership.
    pub record: NodeRecord,
}

/// An RPC that failed without a response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer could not be reached or rejected this node. Raft backs off before the next call.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The call was interrupted or timed out. The peer may or may not have received it.
    #[error("call failed: {0}")]
    Broken(String),
}

/// Stream of encoded AppendEntries requests for one peer.
pub type AppendStream = BoxStream<'static, Bytes>;

/// Stream of encoded AppendEntries responses, in request order.
pub type ReplyStream = BoxStream<'static, Result<Bytes, CallError>>;

/// Sends encoded RPCs to peers and returns their responses.
///
/// The receiving side passes each request to [`Core::handle`] or
/// [`Core::receive_snapshot`](super::Core::receive_snapshot).
///
/// [`Core::handle`]: super::Core::handle
pub trait PeerTransport: Clone + Send + Sync + 'static {
    /// Sends an RPC to `peer` and waits up to `timeout` for the response. Runs on the consensus runtime and must not
    /// block.
    fn call(
        &self,
        peer: &Peer,
        rpc: Rpc,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, CallError>> + Send;

    /// Sends appends in order as they become available and returns the responses in the same order.
    ///
    /// The response stream ends after the first error or the last response. Dropping it stops the sending. The
    /// receiving side passes each append to [`Core::handle`], in order. `timeout` is the limit for a heartbeat-sized
    /// append.
    ///
    /// The default implementation waits for each response before sending the next append.
    ///
    /// [`Core::handle`]: super::Core::handle
    fn stream_appends(&self, peer: &Peer, appends: AppendStream, timeout: Duration) -> ReplyStream {
        let transport = self.clone();
        let peer = peer.clone();
        let next = move |appends: Option<AppendStream>| {
            let transport = transport.clone();
            let peer = peer.clone();
            async move {
                let mut appends = appends?;
                let append = appends.next().await?;
                let call_timeout = timeout_for_size(append.len(), timeout);
                let reply = PeerTransport::call(&transport, &peer, Rpc::Append, append, call_timeout).await;
                let appends = reply.is_ok().then_some(appends);
                Some((reply, appends))
            }
        };
        Box::pin(futures_util::stream::unfold(Some(appends), next))
    }

    /// Sends `head` followed by all bytes of `data`, and returns the result of the peer's `receive_snapshot`. Dropping
    /// the future stops the transfer.
    fn send_snapshot(
        &self,
        peer: &Peer,
        head: Bytes,
        data: SnapshotData,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, CallError>> + Send;
}

/// Future that resolves to the response of an RPC.
pub(super) type CallFuture = BoxFuture<'static, Result<Bytes, CallError>>;

/// Dyn-compatible version of [`PeerTransport`].
pub(super) trait DynPeerTransport: Send + Sync {
    /// See [`PeerTransport::call`].
    fn call(&self, peer: Peer, rpc: Rpc, body: Bytes, timeout: Duration) -> CallFuture;
    /// See [`PeerTransport::send_snapshot`].
    fn send_snapshot(&self, peer: Peer, head: Bytes, data: SnapshotData, timeout: Duration) -> CallFuture;
}

impl<T: PeerTransport> DynPeerTransport for T {
    fn call(&self, peer: Peer, rpc: Rpc, body: Bytes, timeout: Duration) -> CallFuture {
        let transport = self.clone();
        Box::pin(async move { PeerTransport::call(&transport, &peer, rpc, body, timeout).await })
    }

    fn send_snapshot(&self, peer: Peer, head: Bytes, data: SnapshotData, timeout: Duration) -> CallFuture {
        let transport = self.clone();
        Box::pin(async move { PeerTransport::send_snapshot(&transport, &peer, head, data, timeout).await })
    }
}

/// Creates one [`Connection`] per member.
pub(super) struct Network<RT, T> {
    transport: T,
    links: Arc<Mutex<PeerLinks>>,
    runtime: PhantomData<fn() -> RT>,
}

impl<RT, T> Network<RT, T> {
    pub(super) fn new(transport: T, links: Arc<Mutex<PeerLinks>>) -> Self {
        Self {
            transport,
            links,
            runtime: PhantomData,
        }
    }
}

impl<RT: AsyncRuntime, T: PeerTransport> RaftNetworkFactory<TypeConfig<RT>> for Network<RT, T> {
    type Network = Connection<RT, T>;

    async fn new_client(&mut self, target: u64, node: &NodeRecord) -> Connection<RT, T> {
        Connection {
            transport: self.transport.clone(),
            links: self.links.clone(),
            peer: Peer {
                id: NodeId(target),
                record: node.clone(),
            },
            sends_heartbeats: false,
            snapshot_failure_logged: false,
            runtime: PhantomData,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &NodeRecord) -> Connection<RT, T> {
        let mut connection = self.new_client(target, node).await;
        connection.sends_heartbeats = true;
        connection
    }
}

/// RPC client for one member.
pub(super) struct Connection<RT, T> {
    transport: T,
    links: Arc<Mutex<PeerLinks>>,
    peer: Peer,
    /// True if this client sends only heartbeats.
    sends_heartbeats: bool,
    /// True once a failed snapshot transfer has been logged.
    snapshot_failure_logged: bool,
    runtime: PhantomData<fn() -> RT>,
}

impl<RT: AsyncRuntime, T: PeerTransport> Connection<RT, T> {
    #[expect(clippy::result_large_err, reason = "openraft defines the error")]
    async fn send_request<Q: Framed, A: Framed>(
        &self,
        rpc: Rpc,
        request: &Q,
        option: &RPCOption,
    ) -> Result<A, RPCError<TypeConfig<RT>>> {
        let request = request.encode();
        let timeout = timeout_for_size(request.len(), option.hard_ttl());
        let response = self.transport.call(&self.peer, rpc, request, timeout).await;
        let response = response.map_err(rpc_error)?;
        A::decode(&response).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }
}

/// Returns the timeout for a request of `bytes` bytes.
fn timeout_for_size(bytes: usize, requested: Duration) -> Duration {
    if bytes > MAX_HEARTBEAT_BYTES {
        requested.max(APPEND_TIMEOUT)
    } else {
        requested
    }
}

/// Verifies a snapshot after a failed transfer and marks it as damaged if it is corrupt on the local disk. Otherwise,
/// the leader would resend it forever.
async fn check_for_corruption<RT: AsyncRuntime>(data: SnapshotData) {
    let SnapshotData::File { damaged, .. } = &data else {
        return;
    };
    let reader = SnapshotReader::new(data.clone());
    let verified = RT::spawn_blocking(move || format::verify(reader)).await.flatten();
    if let Err(error) = verified {
        tracing::error!(%error, "the latest snapshot is corrupt on disk; writing a new one");
        damaged.store(true, Ordering::Relaxed);
    }
}

pub(super) fn rpc_error<RT: AsyncRuntime>(error: CallError) -> RPCError<TypeConfig<RT>> {
    match error {
        CallError::Unreachable(_) => RPCError::Unreachable(Unreachable::new(&error)),
        CallError::Broken(_) => RPCError::Network(NetworkError::new(&error)),
    }
}

impl<RT: AsyncRuntime, T: PeerTransport> RaftNetworkV2<TypeConfig<RT>> for Connection<RT, T> {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig<RT>>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig<RT>>, RPCError<TypeConfig<RT>>> {
        // The request size is limited where the entries are read: the log's `limited_get_log_entries` returns at most
        // MAX_APPEND_BYTES at a time.
        let range = (rpc.prev_log_id, rpc.last_log_id());
        let request = convert::append_to_wire(&rpc).encode();
        let timeout = timeout_for_size(request.len(), option.hard_ttl());

        let reply = self.transport.call(&self.peer, Rpc::Append, request, timeout).await;
        let (result, _) = pipeline::decode_reply(reply, Some(range));
        result
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<pipeline::AppendResults<'s, RT>, RPCError<TypeConfig<RT>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<RT>>> + openraft::OptionalSend + Unpin + 'static,
    {
        let applied = self.links.lock().applied(self.peer.id);
        let (appends, in_flight) = pipeline::encode_requests(input, applied);
        let mut replies = self.transport.stream_appends(&self.peer, appends, option.hard_ttl());

        // openraft sends no heartbeat to a member while one is in flight, and never gives up on it. The transport would
        // wait for APPEND_TIMEOUT, which is longer than an election timeout.
        if self.sends_heartbeats {
            replies = pipeline::with_timeout::<RT>(replies, option.hard_ttl());
        }

        Box::pin(async move { Ok(pipeline::decode_replies(replies, in_flight)) })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<RT>>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<RT>>, RPCError<TypeConfig<RT>>> {
        let reply: VoteReplyV1 = self
            .send_request(Rpc::Vote, &convert::vote_request_to_wire(&rpc), &option)
            .await?;
        Ok(convert::vote_reply_from_wire(&reply))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<RT>>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<RT>>, RPCError<TypeConfig<RT>>> {
        let reply: VoteReplyV1 = self
            .send_request(Rpc::PreVote, &convert::vote_request_to_wire(&rpc), &option)
            .await?;
        Ok(convert::vote_reply_from_wire(&reply))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig<RT>>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig<RT>>, RPCError<TypeConfig<RT>>> {
        let reply: TransferReplyV1 = self
            .send_request(Rpc::Transfer, &convert::transfer_to_wire(&request), &option)
            .await?;
        Ok(convert::transfer_reply_from_wire(&reply))
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<RT>>, StreamingError<TypeConfig<RT>>> {
        let head = SnapshotHeaderV1 {
            vote: convert::vote_to_wire(&vote),
        };

        let data = snapshot.snapshot;
        let transfer = self
            .transport
            .send_snapshot(&self.peer, head.encode(), data.clone(), SNAPSHOT_SEND_TIMEOUT);
        let response = match RT::select2(cancel, transfer).await {
            openraft_rt::Select2::First(closed) => return Err(StreamingError::Closed(closed)),
            openraft_rt::Select2::Second(response) => response,
        };

        if let Err(CallError::Broken(reason)) = &response {
            if !std::mem::replace(&mut self.snapshot_failure_logged, true) {
                tracing::warn!(node = %self.peer.id, %reason, "failed to send a snapshot; retrying until it is accepted");
            }
            check_for_corruption::<RT>(data).await;
        }

        let response = response.map_err(rpc_error)?;
        let reply = SnapshotReplyV1::decode(&response).map_err(|error| NetworkError::new(&error))?;
        Ok(SnapshotResponse::new(convert::vote_from_wire(&reply.vote)))
    }
}
