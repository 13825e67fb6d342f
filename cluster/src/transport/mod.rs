//! Node-to-node transport over HTTP/2 and mutual TLS 1.3, with one listener and a few connections per peer.
//!
//! The transport knows nothing about Raft, commands or tokens. The membership is supplied as a [`PeerTable`], and a
//! [`Service`] handles the requests.
//!
//! A peer is accepted if the table lists the node ID in its certificate with the fingerprint of that certificate's
//! key. Clients without a certificate can only use `POST /join`.

mod client;
mod handshake_limits;
pub(crate) mod limits;
mod messages;
mod reachability;
mod server;
mod stream;
#[cfg(test)]
mod tests;
mod tls;

pub(crate) use client::{Client, bootstrap_request, join_request};
pub(crate) use messages::{IncomingMessages, OutgoingMessages};
pub(crate) use server::{PeerListener, listen};
pub(crate) use stream::IncomingUpload;
pub use tls::BootstrapKey;
pub(crate) use tls::TlsCredentials;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use argosy_util::error::{Explain, Message};
use bytes::Bytes;

use crate::{NodeId, PeerAddress};

/// Future returned by the methods of a [`Service`].
pub(crate) type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Result<Bytes, StatusError>> + Send + 'a>>;

/// Address and certificate fingerprint of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peer {
    /// Address of the member's peer listener.
    pub(crate) address: PeerAddress,
    /// SHA-256 of the member's public key.
    pub(crate) fingerprint: [u8; 32],
    /// SHA-256 of the key that the member is changing to, if any.
    pub(crate) next_fingerprint: Option<[u8; 32]>,
}

impl Peer {
    /// Returns whether the member may use the key with this fingerprint.
    fn has_key(&self, fingerprint: [u8; 32]) -> bool {
        self.fingerprint == fingerprint || self.next_fingerprint == Some(fingerprint)
    }
}

/// The members that this node accepts and connects to. The whole table is replaced when the membership changes.
pub(crate) type PeerTable = BTreeMap<NodeId, Peer>;

/// Watch channel that delivers the current [`PeerTable`] to the transport.
pub(crate) type PeerTableReceiver = tokio::sync::watch::Receiver<Arc<PeerTable>>;

/// A traffic class. Each lane has a separate connection to avoid head-of-line blocking.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Heartbeats, appends, votes and liveness probes.
    Consensus,
    /// Snapshot transfers.
    Snapshot,
    /// All other traffic, such as forwarded proposals, keys and application requests.
    Peer,
}

/// HTTP status returned to a peer that is not in the [`PeerTable`]. It is used for no other purpose.
pub(crate) const NOT_A_MEMBER: u16 = 403;

/// Replaces [`NOT_A_MEMBER`] when the peer is known to have been removed, as opposed to a join that has not been
/// replicated to this node yet. One such response is conclusive, so the peer needs no majority to confirm it.
pub(crate) const REMOVED: u16 = 410;

/// Replaces [`REMOVED`] when the peer belongs to an earlier epoch.
pub(crate) const SUPERSEDED: u16 = 412;

/// An error response to a peer request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StatusError {
    /// HTTP status code.
    pub(crate) status: u16,
    /// Human-readable reason.
    pub(crate) message: Message,
}

impl StatusError {
    /// Creates an error response.
    pub(crate) fn new(status: u16, message: impl Explain) -> Self {
        Self {
            status,
            message: message.explain(),
        }
    }
}

/// A failed request to a peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The request never left this node, so it had no effect.
    #[error("request not sent: {0}")]
    NotSent(String),
    /// The request failed after it was sent and may have taken effect.
    #[error("no response: {0}")]
    Broken(String),
    /// The peer returned an error status.
    #[error("rejected ({status}): {message}")]
    Rejected {
        /// HTTP status code.
        status: u16,
        /// Reason given by the peer.
        message: Message,
    },
}

/// Handler for incoming requests.
///
/// Paths under `/stream/` are routed to [`stream`](Self::stream), paths under `/duplex/` to [`duplex`](Self::duplex),
/// `/join` requests without a certificate to [`join`](Self::join), and all others to [`call`](Self::call).
pub(crate) trait Service: Send + Sync + 'static {
    /// Handles a unary request from a member. The body is complete and within the size limit.
    fn call<'a>(&'a self, from: NodeId, path: &'a str, body: Bytes) -> ResponseFuture<'a>;
    /// Handles a streaming upload from a member, which consists of a size-limited head and a body that is read in
    /// chunks.
    fn stream<'a>(&'a self, from: NodeId, path: &'a str, head: Bytes, body: IncomingUpload) -> ResponseFuture<'a>;
    /// Opens a bidirectional message stream with a member.
    ///
    /// The exchange is over when the returned stream ends, or when it is dropped because the connection closed.
    fn duplex(&self, from: NodeId, path: &str, messages: IncomingMessages) -> Result<OutgoingMessages, StatusError>;
    /// Handles a join request from a client that has no certificate yet.
    fn join<'a>(&'a self, from: SocketAddr, body: Bytes) -> ResponseFuture<'a>;
    /// Handles a request from a client that has proved that it knows the bootstrap secret.
    fn bootstrap<'a>(&'a self, _from: SocketAddr, _body: Bytes) -> ResponseFuture<'a> {
        Box::pin(async { Err(StatusError::new(404, "this node does not take part in a bootstrap")) })
    }
    /// Returns whether `node` is known to have been removed permanently.
    fn was_removed(&self, _node: NodeId) -> bool {
        false
    }
    /// Returns the cluster's current epoch.
    fn epoch(&self) -> u64 {
        0
    }
}
