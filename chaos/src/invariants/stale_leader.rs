//! A deposed leader that resumes after a pause changes nothing (guarantee 2).
//!
//! All changes are totally ordered, and three conditions hold: terms never decrease along that order, on any node; a
//! change requested after another was acknowledged is ordered after it; and no two changes share a position. A stale
//! leader that applied or acknowledged anything after a newer leader's first entry would violate one of them: its entry
//! would have an older term, an earlier position, or the position of another entry.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Violation;
use crate::oracle::{Operation, Outcome};

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "a deposed leader that resumes after a pause changes nothing";

/// Terms of the applied entries observed on any node, by log index.
#[derive(Debug, Default)]
pub struct AppliedTerms(BTreeMap<u64, u64>);

impl AppliedTerms {
    /// Records that a node applied the entry at `index` with `term`. Returns a violation if terms decrease along the
    /// log.
    pub fn observe(&mut self, node: &str, index: u64, term: u64) -> Option<Violation> {
        let older = self.0.range(..=index).next_back().filter(|(_, before)| **before > term);
        let newer = self.0.range(index..).next().filter(|(_, after)| **after < term);
        let conflict = older
            .or(newer)
            .map(|(other_index, other_term)| (*other_index, *other_term));
        self.0.insert(index, term);
        let (other_index, other_term) = conflict?;
        let message =
            format!("{node} applied index {index} with term {term}, but index {other_index} has term {other_term}");
        Some(Violation::new("stale-leader", message))
    }
}

/// Checks that the revisions of the acknowledged writes to all registers are unique and consistent with real time.
pub fn check(operations: &[Operation]) -> Vec<Violation> {
    let written = operations.iter().filter_map(|operation| match operation.outcome {
        Outcome::Written { revision } => Some((operation, revision)),
        _ => None,
    });
    let mut written: Vec<(&Operation, u64)> = written.collect();
    let mut violations = duplicate_revisions(&written);

    // In order of completion, collect the highest revision acknowledged up to each point in time.
    written.sort_unstable_by_key(|(operation, _)| operation.completed);
    let mut newest: Vec<(Duration, u64, u64)> = Vec::new();
    for (operation, revision) in &written {
        if newest.last().is_none_or(|(_, before, _)| before < revision) {
            newest.push((operation.completed, *revision, operation.number));
        }
    }

    for (operation, revision) in &written {
        let before = newest.partition_point(|(completed, ..)| *completed < operation.invoked);
        let Some((_, other_revision, other)) = newest[..before].last() else {
            continue;
        };
        if other_revision > revision {
            let message = format!(
                "operation {} on {} has revision {revision}, but operation {other}, which was acknowledged before it \
                was requested, has the later revision {other_revision}",
                operation.number, operation.node
            );
            violations.push(Violation::new("stale-leader", message).with_operations(vec![*other, operation.number]));
        }
    }

    violations
}

fn duplicate_revisions(written: &[(&Operation, u64)]) -> Vec<Violation> {
    let mut by_revision: BTreeMap<u64, u64> = BTreeMap::new();
    let mut violations = Vec::new();
    for (operation, revision) in written {
        if let Some(other) = by_revision.insert(*revision, operation.number) {
            let message = format!(
                "operations {other} and {} both have revision {revision}",
                operation.number
            );
            violations.push(Violation::new("stale-leader", message).with_operations(vec![other, operation.number]));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::Action;

    /// Creates an acknowledged write. Times are in seconds.
    fn write(number: u64, invoked: u64, completed: u64, revision: u64) -> Operation {
        Operation {
            number,
            process: number,
            node: "n1".to_owned(),
            key: format!("register {number}"),
            action: Action::Write { expected: None },
            invoked: Duration::from_secs(invoked),
            completed: Duration::from_secs(completed),
            outcome: Outcome::Written { revision },
            tries: 1,
        }
    }

    #[test]
    fn accepts_order_consistent_with_real_time() {
        assert_eq!(check(&[write(1, 1, 2, 10), write(2, 3, 4, 11)]), Vec::new());
        let overlapping = [write(1, 1, 5, 11), write(2, 2, 4, 10)];
        assert_eq!(check(&overlapping), Vec::new());
    }

    #[test]
    fn detects_write_ordered_before_earlier_one() {
        let violations = check(&[write(1, 1, 2, 10), write(2, 3, 4, 9)]);
        assert_eq!(violations.len(), 1);
        assert_eq!(violations[0].operations, [1, 2]);
    }

    #[test]
    fn detects_two_writes_with_same_revision() {
        let violations = check(&[write(1, 1, 5, 10), write(2, 1, 5, 10)]);
        assert_eq!(violations.len(), 1, "{violations:?}");
    }

    #[test]
    fn terms_must_not_decrease_along_log() {
        let mut terms = AppliedTerms::default();
        assert_eq!(terms.observe("n1", 10, 1), None);
        assert_eq!(terms.observe("n2", 20, 3), None);
        assert_eq!(terms.observe("n3", 15, 2), None);
        assert!(
            terms.observe("n3", 21, 2).is_some(),
            "an older term after a newer one was not detected"
        );
        assert!(
            terms.observe("n3", 12, 4).is_some(),
            "a newer term before an older one was not detected"
        );
    }
}
