//! Replicates a [`StateMachine`] across a small number of nodes using Raft.
//!
//! This crate has no knowledge of accounts or files. It appends opaque commands to a log that a majority stores
//! durably, applies them in the same order on every node, and publishes the result as an immutable view. It is the only
//! crate that depends on the storage engines (`raft-log` for the log and vote, `sled` for the applied state).
//!
//! # Modules, in reading order
//!
//! * [`argosy_state_machine`], a crate that is re-exported here: the interface that the application implements.
//! * [`outcome`]: results of proposals and reads, including the case that the outcome is *unknown*.
//! * `envelope`: versioned storage and wire formats. Third-party types are never stored directly.
//! * `raft`: openraft wrapped in our own types: type configuration, state machine, log stores and snapshots. It is
//!   generic over the runtime, network and log store, so it can run in simulated time.
//! * `store`: the applied state in sled, which can be rebuilt, and snapshot files.
//! * `identity`: this node's certificate and secrets, the cluster CA, join tokens and the key ring.
//! * `transport`: HTTP/2 over mutual TLS between nodes. Payloads are opaque bytes.
//! * [`bootstrap`]: how empty nodes with a shared secret form or join a cluster.
//! * `sim`: a simulated cluster that runs the same core, for tests and the chaos harness.
//! * `injected_bugs`: deliberate bugs that verify that the simulation and the harness detect failures.
//! * `node`: the running node: [`Cluster`], forwarding, reads, membership, joining, removal, backup and recovery.
//!
//! # Architecture invariants
//!
//! The state machine has no access to a clock, randomness, the disk or the network. `transport` does not depend on
//! openraft. `raft` does not use tokio directly: time, tasks and channels come from its runtime parameter.

pub mod bootstrap;
mod envelope;
mod error;
mod identity;
#[cfg(feature = "injected-bugs")]
pub mod injected_bugs;
#[cfg(not(feature = "injected-bugs"))]
mod injected_bugs;
pub mod limits;
pub mod node;
pub mod outcome;
mod peer_address;
mod raft;
#[allow(clippy::unwrap_used, clippy::panic, reason = "test support")]
pub mod sim;
mod store;
mod transport;

pub use argosy_state_machine::{
    Applied, ApplyContext, Change, CodecError, NodeId, RestoreError, StateMachine, StoredRow, TokenRedemption,
    interlaced,
};
pub use bootstrap::Admission;
pub use envelope::PreviousCa;
pub use error::NodeError;
pub use identity::Passphrase;
pub use node::backup::{Attachment, Backup, BackupContent, BackupError, BackupSummary};
pub use node::recovery::{RecoverError, StoppedNode};
pub use node::{
    CaError, Cluster, ClusterCertificates, ClusterStatus, InitOptions, IssuedJoinToken, JoinOptions, Member,
    NodeHealth, PeerError, PeerService, PeerServiceError, RejectedJoin, Row, RowQuery, StartOptions,
};
pub use outcome::{Committed, ProposeError, ReadError, RequestId};
pub use peer_address::{PeerAddress, PeerAddressError};
pub use raft::PeerLink;
pub use transport::BootstrapKey;
