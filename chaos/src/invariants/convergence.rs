//! All nodes have the same state hash at the same log index: they agree on the state, not only on the log.

use std::collections::BTreeMap;

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "all nodes reach the same state hash at the same index";

/// First state hash observed at each log index, with the node that reported it.
#[derive(Debug, Default)]
pub struct StateHashes(BTreeMap<u64, (String, u128)>);

impl StateHashes {
    /// Records a node's hash at `index`. Returns a violation if a different hash was observed there before.
    pub fn observe(&mut self, node: &str, index: u64, hash: u128) -> Option<Violation> {
        let first = self.0.entry(index);
        let (other, expected) = first.or_insert_with(|| (node.to_owned(), hash));
        (*expected != hash).then(|| {
            let message = format!("at index {index} {node} has state {hash:032x}, {other} had {expected:032x}");
            Violation::new("convergence", message)
        })
    }
}
