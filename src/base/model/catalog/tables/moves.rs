//! The renames and moves that are a copy and a deletion, from before the first until after the second.

use argosy_state_machine::{Change, NodeId};
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::StoragePath;
use crate::clock::UnixMillis;

/// Maximum number of rows. A further move goes ahead without one.
pub const MAX_MOVES: usize = 10_000;

/// A move of a file or folder that a node has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingMove {
    /// Its old place.
    pub from: StoragePath,
    /// Its new place.
    pub to: StoragePath,
    /// Whether the client may move all that is in the folder as it is. Otherwise only what has been copied counts as moved.
    pub covers_folder: bool,
    /// When it began.
    pub began: UnixMillis,
    /// The node that completes it, unless that is down.
    pub node: NodeId,
}

impl Row for PendingMove {
    type Key = u64;
    const PREFIX: &str = "move/";
}

/// Begins or ends a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MoveChange {
    /// A random key.
    pub id: u64,
    /// `None` ends it.
    pub pending: Option<PendingMove>,
}

impl Table<PendingMove> {
    /// Applies `change`, and returns the row to store.
    pub fn apply(&mut self, change: &MoveChange) -> Option<Change> {
        match &change.pending {
            Some(pending) => (self.len() < MAX_MOVES).then(|| self.put(change.id, pending.clone())),
            None => Some(self.delete(&change.id)),
        }
    }
}
