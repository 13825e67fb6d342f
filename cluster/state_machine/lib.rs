//! The [`StateMachine`] trait, which the application implements.
//!
//! `argosy-cluster` provides durability, ordering, retries, membership and snapshots. The trait has its own crate, so
//! that programs can use the types of a state machine without depending on Raft.

mod node_id;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

pub use node_id::NodeId;

/// Number of rows that are delayed when sorted rows are inserted into a map. It equals the capacity of two tree nodes,
/// so that a node is split before the delayed rows fill it.
const DELAYED_ROWS: usize = 32;

/// A row of replicated state that a command wrote or removed.
///
/// All state is a map from byte keys to byte values. The cluster keeps the map (in memory, in sled, in snapshots and
/// in the state hash). The state machine keeps its own typed representation and reports what changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Row key, unique within the state machine.
    pub key: Vec<u8>,
    /// New value, or `None` if the row is removed. The allocation is shared, so the state machine can retain it without
    /// using extra memory.
    pub value: Option<Arc<[u8]>>,
}

/// Key and value of a stored row.
pub type StoredRow<'a> = (&'a [u8], &'a Arc<[u8]>);

/// Yields the same items, with every second item delayed by several positions.
///
/// When keys are inserted in order, `imbl::OrdMap` splits each full node and never inserts into the first half again.
/// The delayed items fill that half, which halves the memory use of the map.
pub fn interlaced<T>(items: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let mut items = items.into_iter().fuse();
    let mut delayed = VecDeque::new();
    std::iter::from_fn(move || {
        if delayed.len() > DELAYED_ROWS {
            return delayed.pop_front();
        }
        let next = items.next();
        delayed.extend(items.next());
        next.or_else(|| delayed.pop_front())
    })
}

/// Context in which a command is applied. Identical on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApplyContext {
    /// Log index of the command, which is also the revision that it creates.
    pub revision: u64,
    /// Active feature level of the cluster, which all voters support.
    pub feature_level: u32,
}

/// A joining node's use of a join token. Identical on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenRedemption<'a> {
    /// Public ID of the token.
    pub token: [u8; 16],
    /// Name of the joining node.
    pub node: &'a str,
    /// Address at which the joining node will be reached.
    pub address: Option<IpAddr>,
    /// Current time on the leader, in Unix milliseconds.
    pub now_ms: u64,
}

/// Result of applying a command.
#[derive(Debug)]
pub struct Applied<O> {
    /// Outcome for the proposer. It is stored with the request ID, so that a retry returns the same outcome.
    pub outcome: O,
    /// Changed rows, in any order. Empty if the command was rejected.
    pub changes: Vec<Change>,
}

/// A failure to decode a command, an outcome or a row.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode {item}: {reason}")]
pub struct CodecError {
    /// Kind of item being decoded, for example `"account row"`.
    pub item: &'static str,
    /// Cause of the failure.
    pub reason: String,
}

/// A failure to restore the state machine from its stored rows.
pub type RestoreError = CodecError;

/// A deterministic state machine that the cluster replicates.
///
/// `apply` must be pure: the same commands in the same order must produce the same rows and outcomes on every node,
/// without using a clock, randomness or I/O. A command that cannot be decoded was written by a newer build and stops
/// the node.
pub trait StateMachine: Send + 'static {
    /// A proposed change.
    type Command: Clone + Debug + Send + Sync + 'static;
    /// Result of a command, including rejections.
    type Outcome: Clone + Debug + Send + Sync + 'static;
    /// Immutable snapshot of the state that is published to readers. Must be cheap to create (structural sharing).
    type View: Send + Sync + 'static;

    /// Highest feature level that this build can apply.
    const MAX_FEATURE_LEVEL: u32;

    /// Encodes a command for storage, including its format version.
    fn encode_command(command: &Self::Command) -> Vec<u8>;
    /// Decodes the output of [`encode_command`](Self::encode_command).
    fn decode_command(bytes: &[u8]) -> Result<Self::Command, CodecError>;
    /// Encodes an outcome for storage, including its format version.
    fn encode_outcome(outcome: &Self::Outcome) -> Vec<u8>;
    /// Decodes the output of [`encode_outcome`](Self::encode_outcome).
    fn decode_outcome(bytes: &[u8]) -> Result<Self::Outcome, CodecError>;

    /// Returns `true` if the row with this key is stored only on disk, not in memory.
    ///
    /// Intended for numerous, rarely read rows that `apply` never needs, such as a history. Their values are
    /// replicated, hashed and readable with `Cluster::rows` like any other. The result for a
    /// given key must never change, even across releases.
    fn is_disk_only(_key: &[u8]) -> bool {
        false
    }

    /// Returns `true` for a frequent command that only its proposer repeats, and only within seconds. Its request ID is
    /// forgotten sooner. The result for a given command must never change, even across releases.
    fn is_transient(_command: &Self::Command) -> bool {
        false
    }

    /// Builds the state machine from its rows, which are in key order.
    ///
    /// Called on startup and when a snapshot is installed. A new state machine has no rows.
    /// [Disk-only](Self::is_disk_only) rows are passed with an empty value. Values are shared and may be retained.
    fn restore(rows: &mut dyn Iterator<Item = StoredRow<'_>>) -> Result<Self, RestoreError>
    where
        Self: Sized;
    /// Applies one committed command.
    fn apply(&mut self, context: ApplyContext, command: &Self::Command) -> Applied<Self::Outcome>;
    /// Decides whether a join token may still be used, and returns the changed rows if so. `None` means that the
    /// application has revoked the token, and must leave the state unchanged.
    ///
    /// Called as the last check of the log entry that admits the node, so it must be pure like [`apply`](Self::apply).
    /// The token's secret is correct, and the token is neither used nor expired.
    fn redeem_join_token(&mut self, _context: ApplyContext, _redemption: TokenRedemption<'_>) -> Option<Vec<Change>> {
        Some(Vec::new())
    }
    /// Returns a view of the current state. `revision` is the last applied log index.
    fn view(&self, revision: u64) -> Self::View;
}
