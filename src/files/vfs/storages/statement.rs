//! What a node says in its probes, from which a node without a leader learns that the configuration has changed.

use argosy_model::catalog::View;
use argosy_node::NodeHandle;
use argosy_util::crypto::{seal, unseal};
use serde::{Deserialize, Serialize};

use crate::Vfs;

/// A restore or a recovery replaces the key that is derived for this, so the statements of the original do not count.
const PURPOSE: &str = "storage probe";
const MAX_SEALED_BYTES: usize = 1024;

/// The configuration that a node has applied.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Statement {
    revision: u64,
    /// Most revisions change only operational state, and leave this as it is.
    objects: u64,
}

impl Statement {
    fn of(view: &View) -> Self {
        Self {
            revision: view.revision,
            objects: view.revision_sums.digest(),
        }
    }

    /// Returns whether `view` lacks a change of an object.
    pub fn outdates(self, view: &View) -> bool {
        self.revision > view.revision && self.objects != Self::of(view).objects
    }

    /// Returns the content of a marker of `node`. Only the members of its cluster can read or forge it.
    pub(super) fn sealed(node: &NodeHandle) -> Option<String> {
        let statement = serde_json::to_vec(&Self::of(&node.view())).ok()?;
        seal(&*node.derive(PURPOSE.as_bytes())?, PURPOSE, statement)
    }

    /// Returns the latest statement that any member has left in a storage.
    pub async fn latest(node: &NodeHandle, vfs: &Vfs) -> Option<Self> {
        let key = node.derive(PURPOSE.as_bytes())?;
        let markers = vfs.markers(MAX_SEALED_BYTES).await.into_iter();

        let opened = markers.filter_map(|marker| unseal(&key, PURPOSE, &marker.content));
        let statements = opened.filter_map(|json| serde_json::from_slice::<Self>(&json).ok());
        statements.max_by_key(|statement| statement.revision)
    }
}
