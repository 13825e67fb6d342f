//! The openraft type configuration. All types are concrete except for the runtime.
//!
//! The stored formats are defined in `envelope`, and the conversions are in `convert`.

use std::fmt::{Debug, Formatter};
use std::marker::PhantomData;
use std::net::{Ipv4Addr, SocketAddr};

use openraft::impls::{BoxedErrorSource, Entry, EntryPayload, InlineBatch, OneshotResponder, Vote, leader_id_adv};
use openraft::{AsyncRuntime, ChangeMembers, RaftTypeConfig};
use serde::{Deserialize, Serialize};

use crate::PeerAddress;
use crate::envelope::{ApplyResult, Blob};

/// Node metadata stored in the membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Node name, unique within the cluster.
    pub name: String,
    /// Address at which peers reach the node.
    pub peer_address: PeerAddress,
    /// SHA-256 hash of the node's public key.
    pub fingerprint: [u8; 32],
    /// SHA-256 hash of the key that the node is changing to, if any. Peers accept both keys.
    pub next_fingerprint: Option<[u8; 32]>,
}

impl Default for NodeRecord {
    fn default() -> Self {
        Self {
            name: String::new(),
            peer_address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into(),
            fingerprint: [0; 32],
            next_fingerprint: None,
        }
    }
}

/// The openraft type configuration for runtime `RT`. A command is an encoded [`Envelope`](crate::envelope::Envelope)
/// that is decoded only when it is applied.
pub struct TypeConfig<RT>(PhantomData<fn() -> RT>);

/// A leader ID: term and node ID.
pub type LeaderId = leader_id_adv::LeaderId<u64, u64>;
/// A position in the log.
pub type LogId = openraft::LogId<LeaderId>;
/// The voters and learners of the cluster.
pub type Membership = openraft::Membership<u64, NodeRecord>;
/// A membership with the ID of the log entry that contains it.
pub type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
/// A log entry.
pub type LogEntry = Entry<LeaderId, EntryPayload<Blob, Membership>>;
/// A Raft vote.
pub type RaftVote = Vote<LeaderId>;
/// Snapshot metadata in openraft's representation.
pub type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
/// A snapshot: metadata and data.
pub type RaftSnapshot<SD> = openraft::Snapshot<LeaderId, Membership, SD>;

impl<RT: AsyncRuntime> RaftTypeConfig for TypeConfig<RT> {
    type D = Blob;
    type R = ApplyResult;
    type NodeId = u64;
    type Node = NodeRecord;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = RaftVote;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<u64, NodeRecord>;
    type Payload = EntryPayload<Blob, Membership>;
    type Entry = LogEntry;
    type AsyncRuntime = RT;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

// Implemented manually because deriving would require the same traits of `RT`.
impl<RT> Clone for TypeConfig<RT> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<RT> Copy for TypeConfig<RT> {}
impl<RT> Default for TypeConfig<RT> {
    fn default() -> Self {
        Self(PhantomData)
    }
}
impl<RT> Debug for TypeConfig<RT> {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str("TypeConfig")
    }
}
impl<RT> PartialEq for TypeConfig<RT> {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}
impl<RT> Eq for TypeConfig<RT> {}
impl<RT> PartialOrd for TypeConfig<RT> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl<RT> Ord for TypeConfig<RT> {
    fn cmp(&self, _other: &Self) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }
}
