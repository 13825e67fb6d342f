//! A retried request is applied once (promise 2).

use std::collections::BTreeSet;

use super::Violation;
use crate::oracle::AppliedWrites;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "a retried request is applied once";

/// Checks that no node applied a write twice.
pub fn check(settled: &[AppliedWrites]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for node in settled {
        let mut applied = BTreeSet::new();
        for (number, revision) in &node.writes {
            if !applied.insert(number) {
                let message = format!("{} applied operation {number} again at revision {revision}", node.node);
                violations.push(Violation::new("applied-once", message).with_operations(vec![*number]));
            }
        }
    }
    violations
}
