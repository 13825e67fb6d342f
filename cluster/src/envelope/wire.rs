//! Wire format of the Raft messages between nodes. The transport treats them as opaque bytes.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Blob, LogIdV1, MembershipV1, VoteV1, pack, split_frame, unpack};
use crate::{CodecError, NodeId};

/// A struct that is stored or sent with its own kind byte.
pub trait Framed: Serialize + DeserializeOwned {
    /// Kind byte, which is never reused for another struct.
    const KIND: u8;
    /// Name used in error messages.
    const NAME: &'static str;

    /// Encodes the struct for storage or transmission.
    fn encode(&self) -> Bytes {
        pack(Self::KIND, self)
    }

    /// Returns `true` if `bytes` has this struct's kind, regardless of the format version.
    fn matches_kind(bytes: &Bytes) -> bool {
        bytes.get(1) == Some(&Self::KIND)
    }

    /// Decodes the output of [`encode`](Self::encode). Fails on a different kind or an unknown format.
    fn decode(bytes: &Bytes) -> Result<Self, CodecError> {
        match split_frame(Self::NAME, bytes)? {
            (kind, body) if kind == Self::KIND => unpack(Self::NAME, &body),
            (kind, _) => Err(CodecError {
                item: Self::NAME,
                reason: format!("unexpected kind {kind}, expected {}", Self::KIND),
            }),
        }
    }
}

/// A log entry in transit, with its envelope still encoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryV1 {
    /// Position in the log.
    pub log_id: LogIdV1,
    /// Encoded envelope.
    pub envelope: Blob,
}

/// AppendEntries request. Without entries, it is a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendV1 {
    /// The leader's vote.
    pub vote: VoteV1,
    /// ID of the entry that immediately precedes `entries`.
    pub previous: Option<LogIdV1>,
    /// Entries to append.
    pub entries: Vec<EntryV1>,
    /// Last entry that the leader knows to be committed.
    pub committed: Option<LogIdV1>,
}

/// A follower's reply to an AppendEntries request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendReplyV1 {
    /// All entries are on disk.
    Success,
    /// The entries up to this log ID are on disk.
    Partial(Option<LogIdV1>),
    /// The follower's log does not contain the preceding entry.
    Conflict,
    /// The follower knows a newer leader or candidate.
    HigherVote(VoteV1),
}

/// RequestVote or pre-vote request from a candidate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRequestV1 {
    /// The requested vote.
    pub vote: VoteV1,
    /// Last entry in the candidate's log.
    pub last: Option<LogIdV1>,
    /// The vote of the leader that requested this election, if it is part of a leadership transfer.
    pub transfer_from: Option<VoteV1>,
}

/// Reply to a vote request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteReplyV1 {
    /// Current vote of the responding node.
    pub vote: VoteV1,
    /// Set if the vote was granted.
    pub granted: bool,
    /// Last entry in the responding node's log.
    pub last: Option<LogIdV1>,
}

/// Leadership transfer request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferV1 {
    /// The leader's vote.
    pub from: VoteV1,
    /// ID of the node that is to become leader.
    pub to: u64,
    /// Last entry that the new leader must have on disk before it takes over.
    pub last: Option<LogIdV1>,
}

/// Reply to a leadership transfer request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferReplyV1 {
    /// The transfer was accepted.
    Accepted,
    /// The vote has changed.
    VoteChanged {
        /// Vote that the leader expected.
        expected: VoteV1,
        /// Current vote of the responding node.
        actual: VoteV1,
    },
    /// The log has not been flushed up to the required entry yet.
    LogNotFlushed {
        /// Entry that the leader required.
        expected: Option<LogIdV1>,
        /// Last entry that has been flushed.
        actual: Option<LogIdV1>,
    },
}

/// Header that precedes the data of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHeaderV1 {
    /// The leader's vote.
    pub vote: VoteV1,
}

/// Reply to a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotReplyV1 {
    /// Current vote of the responding node.
    pub vote: VoteV1,
}

/// A node's state hashes, which its peers compare to detect divergence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateReportV1 {
    /// Log index and state hash of each checkpoint. All nodes use the same checkpoint indexes.
    pub checkpoints: Vec<(u64, [u8; 16])>,
    /// Last applied log index and the state hash at that index.
    pub current: Option<(u64, [u8; 16])>,
    /// Set while the node's state is being repaired.
    pub repairing: bool,
    /// Set if the node's disk is nearly full.
    pub low_space: bool,
}

/// Request from a diverged node for the state of a node in the majority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRequestV1 {
    /// The requesting node.
    pub node: NodeId,
    /// Log index at which the divergence was detected.
    pub index: u64,
    /// The majority's state hash at that index.
    pub hash: [u8; 16],
    /// The state must include all entries up to this index.
    pub applied: u64,
}

/// Reply to a repair request, sent after the state has been transferred.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairReplyV1 {
    /// The state was sent and accepted.
    Sent,
    /// The request was rejected for the given reason.
    Rejected(String),
}

/// Header that precedes the state sent for a repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairHeaderV1 {}

/// Metadata of a stored state: a snapshot or the applied state on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateHeaderV1 {
    /// Last log entry that the state includes.
    pub last: Option<LogIdV1>,
    /// Log ID of the membership entry.
    pub membership_at: Option<LogIdV1>,
    /// Membership configuration.
    pub membership: MembershipV1,
    /// Number of rows.
    pub rows: u64,
    /// State hash of the rows.
    pub state_hash: [u8; 16],
}

/// Implements [`Framed`] for each type, with the given kind byte and name.
macro_rules! framed {
    ($($kind:literal $name:literal $type:ty),+ $(,)?) => {
        $(impl $crate::envelope::wire::Framed for $type {
            const KIND: u8 = $kind;
            const NAME: &'static str = $name;
        })+
    };
}

framed! {
    40 "append" AppendV1,
    41 "append reply" AppendReplyV1,
    42 "vote request" VoteRequestV1,
    43 "vote reply" VoteReplyV1,
    44 "leadership transfer" TransferV1,
    45 "leadership transfer reply" TransferReplyV1,
    46 "snapshot header" SnapshotHeaderV1,
    47 "snapshot reply" SnapshotReplyV1,
    48 "state header" StateHeaderV1,
    49 "state report" StateReportV1,
    50 "repair request" RepairRequestV1,
    51 "repair reply" RepairReplyV1,
    52 "repair header" RepairHeaderV1,
}

pub(crate) use framed;
