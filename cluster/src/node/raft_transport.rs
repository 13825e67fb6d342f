//! Sends Raft messages over the transport, choosing the lane, path and timeout for each.
//!
//! `raft` encodes the messages, and `transport` manages the connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};

use super::peer_log::PeerLog;
use super::{limits, replication};
use crate::raft::{self, AppendStream, PeerTransport, ReplyStream, Rpc, SnapshotData};
use crate::transport::{CallError, Client, Lane, NOT_A_MEMBER, REMOVED, SUPERSEDED};

/// Path prefix for messages from a leader that has heard from a quorum within one election timeout.
pub(super) const RAFT_CONFIRMED: &str = "/raft-confirmed/";
/// Path prefix for all other Raft messages.
pub(super) const RAFT: &str = "/raft/";
/// Path of the AppendEntries stream.
pub(super) const APPENDS: &str = "/duplex/appends";
/// Path for snapshot uploads.
pub(super) const SNAPSHOT: &str = "/stream/snapshot";

/// Production implementation of [`PeerTransport`].
#[derive(Clone)]
pub(super) struct RaftTransport {
    client: Arc<Client>,
    /// Set while this node is the leader and has recently heard from a quorum. Sent to followers with every append.
    leads_with_quorum: Arc<AtomicBool>,
    peer_log: Arc<PeerLog>,
}

impl RaftTransport {
    pub(super) fn new(client: Arc<Client>, leads_with_quorum: Arc<AtomicBool>) -> Self {
        Self {
            client,
            leads_with_quorum,
            peer_log: Arc::default(),
        }
    }
}

impl PeerTransport for RaftTransport {
    async fn call(
        &self,
        peer: &raft::Peer,
        rpc: Rpc,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, raft::CallError> {
        let leads_with_quorum = rpc == Rpc::Append && self.leads_with_quorum.load(Ordering::Relaxed);
        let path = format!(
            "{}{}",
            if leads_with_quorum { RAFT_CONFIRMED } else { RAFT },
            rpc.name()
        );
        let result = self.client.call(peer.id, Lane::Consensus, &path, body, timeout).await;
        // A peer that rejects one request, for example because it is still starting, has not gone down.
        let was_rejected = matches!(result, Err(CallError::Rejected { .. }));
        let result = result.map_err(raft_error);
        if !was_rejected {
            self.peer_log.record(peer, &result);
        }
        result
    }

    fn stream_appends(&self, peer: &raft::Peer, appends: AppendStream, timeout: Duration) -> ReplyStream {
        let client = self.client.clone();
        let leads_with_quorum = self.leads_with_quorum.clone();
        let node = peer.id;
        let leads_with_quorum = move || leads_with_quorum.load(Ordering::Relaxed);
        let peer_log = self.peer_log.clone();
        let peer = peer.clone();
        replication::send_appends(client, node, (appends, leads_with_quorum), timeout)
            .inspect(move |reply| peer_log.record(&peer, reply))
            .boxed()
    }

    async fn send_snapshot(
        &self,
        peer: &raft::Peer,
        header: Bytes,
        data: SnapshotData,
        timeout: Duration,
    ) -> Result<Bytes, raft::CallError> {
        self.client
            .upload(peer.id, Lane::Snapshot, SNAPSHOT, &header, chunks(data), timeout)
            .await
            .map_err(raft_error)
    }
}

/// Streams the snapshot in chunks, which are read on a blocking thread as the peer consumes them.
fn chunks(data: SnapshotData) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    futures_util::stream::try_unfold(0_u64, move |offset| {
        let data = data.clone();
        async move {
            let read = move || data.read_chunk(offset, limits::SNAPSHOT_CHUNK_BYTES);
            let chunk = tokio::task::spawn_blocking(read).await.map_err(io::Error::other)??;
            let next = offset + chunk.len() as u64;
            Ok((!chunk.is_empty()).then_some((chunk, next)))
        }
    })
}

pub(super) fn raft_error(error: CallError) -> raft::CallError {
    match error {
        CallError::NotSent(reason) => raft::CallError::Unreachable(reason),
        CallError::Rejected {
            status: NOT_A_MEMBER | REMOVED | SUPERSEDED,
            message: text,
        } => raft::CallError::Unreachable(text.to_string()),
        CallError::Broken(_) | CallError::Rejected { .. } => raft::CallError::Broken(error.to_string()),
    }
}
