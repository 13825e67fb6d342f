//! A node never stops because of another node. Only a failure of its own disk may stop it.

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "no node stops because of a fault on another node";

/// Reports a violation if the node has requested a shutdown, in which case `reason` is set.
pub fn check(node: &str, reason: Option<&str>) -> Vec<Violation> {
    reason
        .map(|reason| Violation::new("no-crash", format!("{node} requested a shutdown: {reason}")))
        .into_iter()
        .collect()
}
