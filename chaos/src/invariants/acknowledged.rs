//! No acknowledged write is lost (guarantee 2): at the end of a run, every node has each acknowledged write at the
//! acknowledged revision.

use std::collections::BTreeMap;

use super::Violation;
use crate::oracle::{AppliedWrites, Operation, Outcome};

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "no acknowledged change is lost";

/// Compares the acknowledged writes with the final state of each node.
pub fn check(operations: &[Operation], settled: &[AppliedWrites]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for node in settled {
        let applied: BTreeMap<u64, u64> = node.writes.iter().copied().collect();
        for operation in operations {
            let Outcome::Written { revision } = operation.outcome else {
                continue;
            };
            let found = applied.get(&operation.number);
            if found != Some(&revision) {
                let number = operation.number;
                let message = format!(
                    "operation {number} was acknowledged at revision {revision}, but {} has it at {found:?}",
                    node.node
                );
                violations.push(Violation::new("acknowledged", message).with_operations(vec![number]));
            }
        }
    }
    violations
}
