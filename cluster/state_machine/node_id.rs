//! The identifier of a cluster member.

use serde::{Deserialize, Serialize};

/// ID of a node. IDs are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

impl NodeId {
    /// Size of the range of IDs that each epoch assigns from.
    pub const PER_EPOCH: u64 = 1_000_000_000;

    /// Returns the epoch in which this ID was assigned. Each recovery or restore starts a new one.
    pub fn epoch(self) -> u64 {
        self.0 / Self::PER_EPOCH
    }
}

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}
