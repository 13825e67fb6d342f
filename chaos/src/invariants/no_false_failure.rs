//! A change with an uncertain outcome is reported as *unknown*, never as *failed* (guarantee 2), so a rejected change
//! is never applied.

use std::collections::BTreeMap;

use super::Violation;
use crate::oracle::{Action, AppliedWrites, Operation, Outcome};

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "an unknown outcome is never reported as a failure";

/// Checks that no node applied a rejected write.
pub fn check(operations: &[Operation], settled: &[AppliedWrites]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for node in settled {
        let applied: BTreeMap<u64, u64> = node.writes.iter().copied().collect();
        for operation in operations {
            let rejection = match (&operation.action, &operation.outcome) {
                (Action::Write { .. }, Outcome::Failed(reason)) => reason.clone(),
                (Action::Write { .. }, Outcome::Stale { .. }) => "revision conflict".to_owned(),
                _ => continue,
            };
            if let Some(revision) = applied.get(&operation.number) {
                let number = operation.number;
                let message = format!(
                    "operation {number} was rejected ({rejection}), but {} applied it at revision {revision}",
                    node.node
                );
                violations.push(Violation::new("no-false-failure", message).with_operations(vec![number]));
            }
        }
    }
    violations
}
