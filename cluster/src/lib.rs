//! Replicates a [`StateMachine`] over Raft between a handful of nodes.
//!
//! This crate knows no account and no file: it moves opaque commands into a log that a majority keeps on disk,
//! applies them in one order on every node, and publishes what results as an immutable view. It is the only
//! importer of the stores (`raft-log` for log and vote, `sled` for applied state).
//!
//! # Rooms, in reading order
//!
//! * [`machine`]: the contract with whoever uses this crate: command, outcome, view, changes.
//! * [`outcome`]: what a caller can be told about a proposal or a read; *unknown* is one of the answers.
//! * `envelope`: the versioned bytes that are stored and sent; no library's own form is ever stored.
//! * `raft`: openraft behind our own types: type configuration, state machine, log stores, snapshots. Generic
//!   over runtime, network and log store, so that it runs on simulated time.
//! * `store`: applied state in sled, rebuildable; snapshot files.
//! * `identity`: this node's certificate and secrets, the cluster's authority, join tokens, the key ring.
//! * `transport`: HTTP/2 over mutual TLS between nodes; bytes only.
//! * `sim`: a simulated cluster of the same core, for tests and the chaos harness; `injected_bugs`: bugs that prove both.
//! * `node`: the running node: [`Cluster`], forwarding, reads, membership, join, removal.
//!
//! # Absences
//!
//! The state machine never sees a clock, randomness, a disk or a socket. `transport` never sees openraft.
//! `raft` never names tokio: time, tasks and channels come through its runtime parameter.

mod envelope;
mod error;
mod identity;
#[cfg(feature = "injected-bugs")]
pub mod injected_bugs;
#[cfg(not(feature = "injected-bugs"))]
mod injected_bugs;
pub mod limits;
pub mod machine;
pub mod node;
mod node_id;
pub mod outcome;
mod raft;
#[cfg(any(test, feature = "sim"))]
#[allow(clippy::unwrap_used, clippy::panic, reason = "test support")]
pub mod sim;
mod store;
mod transport;

pub use error::NodeError;
pub use identity::Passphrase;
pub use machine::{Applied, ApplyContext, Change, CodecError, RestoreError, StateMachine, StoredRow, interlaced};
pub use node::{
    Cluster, ClusterStatus, InitOptions, JoinOptions, Member, NodeHealth, PeerError, PeerService, PeerServiceError,
    RefusedJoin, Row, RowsAsk, StartOptions,
};
pub use node_id::NodeId;
pub use outcome::{Committed, ProposeError, ReadError, RequestId};
