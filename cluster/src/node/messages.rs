//! Non-Raft messages between nodes: forwarded proposals, reads, joins, keys and membership changes.
//!
//! Each message uses the envelope's format version and has its own kind byte.

use argosy_util::error::Message;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use crate::envelope::Blob;
use crate::envelope::wire::framed;
use crate::identity::KnownPeer;
use crate::{NodeId, PeerAddress};

/// Reply to a forwarded proposal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ForwardReplyV1 {
    /// The command was applied. Contains the encoded [`ApplyResult`](crate::envelope::ApplyResult).
    Applied(Blob),
    /// The node is not the leader. Nothing was appended.
    NotLeader(Option<NodeId>),
    /// The command was rejected before anything was appended.
    Unavailable(String),
    /// The command may or may not have been applied.
    Unknown(String),
}

/// Forwarded proposals, as encoded envelopes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ForwardBatchV1(pub(crate) Vec<Blob>);

/// Replies to a batch of forwarded proposals, in the same order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ForwardRepliesV1(pub(crate) Vec<ForwardReplyV1>);

/// Reply to a ReadIndex request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadReplyV1 {
    /// Commit index at the time the request arrived.
    Index(u64),
    /// The node is not the leader.
    NotLeader(Option<NodeId>),
    /// The leader cannot confirm its leadership at the moment.
    Unavailable(String),
}

/// Reply to a ping.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PingReplyV1 {
    /// Leader known to the responding node.
    pub(crate) leader: Option<NodeId>,
    /// Highest feature level that the node's build supports.
    pub(crate) max_feature_level: u32,
    /// ID of the newest data key that the node has.
    pub(crate) data_key: Option<u32>,
}

/// A member's log position, as reported to a node that is about to be recovered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PositionReplyV1 {
    /// Term and index of the last entry in the member's log.
    pub(crate) last_log: (u64, u64),
    /// Set if the member is in contact with a leader that has a quorum.
    pub(crate) quorum: bool,
}

/// Request to join the cluster. Sent over TLS, pinned to the CA in the token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinRequestV1 {
    /// Public ID of the token.
    pub(crate) token: [u8; 16],
    /// Secret of the token.
    pub(crate) secret: [u8; 32],
    /// Requested node name.
    pub(crate) name: String,
    /// Address at which other nodes will reach the new node.
    pub(crate) peer_address: PeerAddress,
    /// Set if the node is to stay a learner.
    pub(crate) learner: bool,
    /// Certificate signing request.
    pub(crate) csr: Blob,
}

impl Drop for JoinRequestV1 {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

/// Reply to an accepted join request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinReplyV1 {
    /// ID allocated to the new node.
    pub(crate) node: NodeId,
    /// Certificate of the new node.
    pub(crate) certificate: Blob,
    pub(crate) ca_certificate: Blob,
    /// Current members, which the new node trusts when it first starts.
    pub(crate) members: Vec<KnownPeer>,
}

/// A member's request for the keys that it lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeysRequestV1 {
    /// IDs of the data keys that the member already has.
    pub(crate) known_ids: Vec<u32>,
    /// Set if the member lacks the CA key.
    pub(crate) needs_ca_key: bool,
}

/// Reply to a request for keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeysReplyV1 {
    /// Data keys by ID.
    pub(crate) keys: Vec<(u32, [u8; 32])>,
    /// Private key of the CA, if it was requested.
    pub(crate) ca_key: Option<Vec<u8>>,
    /// Members known to the responding node, which a newly joined node may not know yet.
    pub(crate) members: Vec<KnownPeer>,
}

impl Drop for KeysReplyV1 {
    fn drop(&mut self) {
        self.keys.iter_mut().for_each(|(_, key)| key.zeroize());
        self.ca_key.zeroize();
    }
}

/// A new data key that is not active yet.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyOfferV1 {
    pub(crate) id: u32,
    pub(crate) key: [u8; 32],
}

impl Drop for KeyOfferV1 {
    fn drop(&mut self) {
        self.key.zeroize();
    }
}

/// A change of the keys with which a member may authenticate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyChangeV1 {
    pub(crate) node: NodeId,
    /// The fingerprint and next fingerprint that the member's record must have.
    pub(crate) from: ([u8; 32], Option<[u8; 32]>),
    /// The values that replace them.
    pub(crate) to: ([u8; 32], Option<[u8; 32]>),
}

/// Request for a membership change, which only the leader can make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MembershipRequestV1 {
    /// Permanently removes a member.
    Remove(NodeId),
    /// Changes the keys of a member.
    ChangeKey(KeyChangeV1),
    /// Transfers leadership to the given node, or to any up-to-date voter.
    Transfer(Option<NodeId>),
    /// Makes a learner a voter.
    Promote(NodeId),
    /// Makes a member a permanent learner.
    Demote(NodeId),
    /// Changes the address of a member.
    SetAddress(NodeId, PeerAddress),
}

/// Reply to a [`MembershipRequestV1`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MembershipReplyV1 {
    /// The change is complete.
    Done,
    /// The node is not the leader and changed nothing.
    NotLeader(Option<NodeId>),
    /// The change failed or its outcome is unknown. The message says which.
    Failed(Message),
}

framed! {
    80 "forwarded proposals" ForwardBatchV1,
    91 "forward replies" ForwardRepliesV1,
    81 "read reply" ReadReplyV1,
    82 "ping reply" PingReplyV1,
    110 "position reply" PositionReplyV1,
    83 "join request" JoinRequestV1,
    84 "join reply" JoinReplyV1,
    85 "keys request" KeysRequestV1,
    86 "keys reply" KeysReplyV1,
    87 "key offer" KeyOfferV1,
    99 "key change" KeyChangeV1,
    88 "membership request" MembershipRequestV1,
    89 "membership reply" MembershipReplyV1,
}
