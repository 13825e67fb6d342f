//! Raft consensus: wraps openraft in this crate's types, generic over runtime, transport and log store.
//!
//! The `node` module uses [`Core`] to propose commands, read state, change the membership and handle peer RPCs.
//! Forwarding, retries, caller deadlines, certificates and sockets are in `node` and `transport`.
//! Disk access is in `log` and `store`.
//!
//! # Usage
//!
//! 1. Call `store::open` to get a [`Storage`](crate::store::Storage): the log, applied state and snapshots.
//! 2. Call [`Core::start`] with a [`PeerTransport`] on the consensus runtime.
//! 3. On the first node, call [`Core::bootstrap`] until it succeeds. Other nodes wait for the leader.
//! 4. Pass peer requests to [`Core::handle`] and [`Core::receive_snapshot`], and proposals to [`Core::propose`].
//! 5. Watch [`Core::fatal`] and exit the process once it is raised. [`Core::stop`] shuts down gracefully.

mod convert;
mod core;
mod disk_reserve;
mod fatal;
mod index_watch;
#[cfg(feature = "injected-bugs")]
mod injected_bugs;
pub mod log;
mod members;
pub mod memory_log;
mod metrics;
mod network;
mod pipeline;
mod setup;
mod snapshot;
mod snapshot_policy;
mod state;
#[cfg(test)]
mod tests;
mod timing;
mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::core::{Core, StateParts};
pub use disk_reserve::DiskReserve;
pub use fatal::FatalLatch;
pub use index_watch::IndexWatch;
pub use network::{AppendStream, CallError, Peer, PeerTransport, ReplyStream, Rpc};
pub use state::applied_store::{
    AppliedStore, OnDiskPredicate, StateReplacement, StateSnapshot, ValueSnapshot, in_memory_value,
};
pub use state::machine::RecoveredState;
pub use state::offline::OfflineState;
#[cfg(test)]
pub use state::replica::hash_of;
pub use state::replica::{RowChange, Rows, on_disk, row_hash};
pub use state::rows::{ClusterRows, MACHINE as MACHINE_ROWS, is_request_row};
pub use state::state_check::StateVerdict;

pub use snapshot::{SnapshotData, SnapshotReader, SnapshotSink, SnapshotStore, SnapshotWriteFuture, TempSnapshotFile};
pub use timing::PeerLink;
pub use types::NodeRecord;
#[cfg(test)]
pub use types::TypeConfig;

use crate::NodeId;

/// Raft configuration of one node.
#[derive(Debug, Clone)]
pub struct CoreConfig {
    /// ID of this node.
    pub node: NodeId,
    /// Interval between the leader's heartbeats. The other Raft timers are multiples of it.
    pub heartbeat: Duration,
    /// Number of log entries between snapshots, at least 1. A large state uses a multiple of this value.
    pub snapshot_interval: u64,
    /// Number of entries retained in the log before a snapshot, so that a slightly lagging member can catch up.
    pub trailing_logs: u64,
    /// Interval at which this node compares its state with that of the other members.
    pub state_check_interval: Duration,
}

impl CoreConfig {
    /// Returns the minimum election timeout, which is also the timeout of a vote request: nine heartbeat intervals.
    pub fn min_election_timeout(&self) -> Duration {
        self.heartbeat * 9
    }

    /// Returns the maximum election timeout, which is also the leader lease: ten heartbeat intervals.
    pub fn max_election_timeout(&self) -> Duration {
        self.heartbeat * 10
    }
}

/// An error returned by a [`Core`] operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CoreError {
    /// This node is not the leader, so nothing was appended. Retry on `leader` if it is known.
    #[error("{}", .leader.map_or("no leader is known".to_owned(), |leader| format!("not the leader; the leader is node {leader}")))]
    NotLeader {
        /// The current leader, as far as this node knows.
        leader: Option<NodeId>,
    },
    /// The request was rejected before anything was appended. It is safe to retry.
    #[error("request rejected, nothing was changed: {reason}")]
    Unavailable {
        /// The cause of the rejection.
        reason: String,
    },
    /// The entry was appended, but its outcome is unknown. It may or may not be applied.
    #[error("the outcome of the proposal is unknown: {reason}")]
    Unknown {
        /// The event that interrupted the wait for the outcome.
        reason: String,
    },
    /// The membership change is not possible at the moment. Nothing was appended.
    #[error("failed to change the membership: {reason}")]
    Membership {
        /// The cause of the rejection.
        reason: String,
    },
    /// A message from a peer is invalid.
    #[error("invalid message from a peer: {reason}")]
    Message {
        /// Description of the problem.
        reason: String,
    },
    /// Raft has stopped. The outcome of any proposal in flight is unknown.
    #[error("consensus has stopped on this node: {reason}")]
    Stopped {
        /// The cause of the stop.
        reason: String,
    },
}

/// The current Raft role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Orders and replicates log entries.
    Leader,
    /// Replicates the leader's log and votes in elections.
    Follower,
    /// Requests votes to become the leader.
    Candidate,
    /// Replicates the leader's log but does not vote.
    Learner,
    /// No longer participates in consensus.
    Stopped,
}

impl Role {
    /// Returns the name used in status responses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Stopped => "stopped",
        }
    }
}

/// Leadership and quorum status: a subset of [`Metrics`].
#[derive(Debug, Clone)]
pub struct RaftStatus {
    /// Role of this node.
    pub role: Role,
    /// The current leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// See [`Metrics::quorum`].
    pub quorum: bool,
    /// Voting members. See [`Metrics::voters`].
    pub voters: Vec<NodeId>,
}

/// Point-in-time Raft metrics of this node.
#[derive(Debug, Clone)]
pub struct Metrics {
    /// Role of this node.
    pub role: Role,
    /// The current leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// Current term.
    pub term: u64,
    /// Highest log index known to be committed.
    pub committed: u64,
    /// Highest log index applied and published on this node.
    pub applied: u64,
    /// Term of the entry at `applied`.
    pub applied_term: u64,
    /// Index of the last entry in the local log.
    pub last_log: u64,
    /// Last log index included in a local snapshot.
    pub snapshot: u64,
    /// Last index purged from the local log.
    #[cfg_attr(not(test), expect(dead_code, reason = "for tests and debuggers"))]
    pub purged: u64,
    /// On the leader, true if a quorum responded within six heartbeat intervals plus two round trips. On other nodes,
    /// true if the leader made contact within that time.
    pub quorum: bool,
    /// Highest log index that each member has persisted. Only set on the leader.
    pub replicated: BTreeMap<NodeId, u64>,
    /// All voters and learners.
    pub members: BTreeMap<NodeId, NodeRecord>,
    /// Voting members. During joint consensus, the union of the old and new configurations.
    pub voters: BTreeSet<NodeId>,
    /// Voters that are in every configuration of the last committed membership. Any majority of them is a quorum.
    pub settled_voters: BTreeSet<NodeId>,
    /// State hash at `applied`.
    pub state_hash: [u8; 16],
    /// Result of the last comparison of this node's state with that of the other members.
    pub verdict: StateVerdict,
    /// True while this node's state is being repaired. The node applies no entries and serves diverged state.
    pub repairing: bool,
    /// True if this node's data directory is nearly full.
    pub low_space: bool,
    /// Feature level of the cluster, or 0 before bootstrap.
    pub feature_level: u32,
    /// ID of the newest data key, or 0 before bootstrap.
    pub data_key_id: u32,
}
