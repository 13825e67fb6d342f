//! There is one leader at a time. Every other consensus guarantee depends on this.
//!
//! A leadership is a pair of term and node. If two nodes campaign for the same term concurrently, the one with the
//! higher ID wins, even if the other was already elected. The other is then no longer the leader, although it may not
//! know that yet. `linearizable` and `convergence` check that it made no changes afterwards.

use std::collections::BTreeMap;

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "no node is elected in a term that a node with a higher ID already leads";

/// Leaderships observed so far.
#[derive(Debug, Default)]
pub struct ObservedLeaders {
    /// Polling round in which each (term, node) pair was first observed.
    first_seen: BTreeMap<(u64, u64), u64>,
    round: u64,
}

impl ObservedLeaders {
    /// Starts a new round, in which all nodes are polled in sequence.
    pub fn start_round(&mut self) {
        self.round += 1;
    }

    /// Records that `node` leads `term`. A node elected before a higher one is observed in the same round as that one
    /// or in the next; any later is a violation.
    pub fn observe(&mut self, term: u64, node: u64) -> Option<Violation> {
        if self.first_seen.contains_key(&(term, node)) {
            return None;
        }
        self.first_seen.insert((term, node), self.round);
        let mut higher = self.first_seen.range((term, node + 1)..=(term, u64::MAX));
        let ((_, other), since) = higher.find(|(_, since)| **since + 1 < self.round)?;
        let rounds = self.round - since;
        let message =
            format!("node {node} leads term {term}, {rounds} rounds after node {other} was observed as its leader");
        Some(Violation::new("one-leader", message))
    }

    /// Returns the number of terms that had a leader.
    pub fn term_count(&self) -> u64 {
        let mut terms: Vec<u64> = self.first_seen.keys().map(|(term, _)| *term).collect();
        terms.dedup();
        terms.len() as u64
    }

    /// Returns the latest term that had a leader, or 0 if there is none.
    pub fn latest_term(&self) -> u64 {
        self.first_seen.keys().next_back().map_or(0, |(term, _)| *term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replays the (term, node) observations of each round and asserts whether the last one is a violation.
    fn check(rounds: &[&[(u64, u64)]], expect_violation: bool) {
        let mut leaders = ObservedLeaders::default();
        let mut last = None;
        for round in rounds {
            leaders.start_round();
            for (term, node) in *round {
                last = leaders.observe(*term, *node);
            }
        }
        assert_eq!(last.is_some(), expect_violation, "{rounds:?}");
    }

    #[test]
    fn detects_lower_node_leading_after_higher_one() {
        check(&[&[(4, 1)], &[(4, 1)], &[(4, 2)]], false);
        check(&[&[(4, 1), (4, 2)]], false);
        check(&[&[(4, 2)], &[(4, 1)]], false);
        check(&[&[(4, 2)], &[(4, 2)], &[(4, 1)]], true);
        check(&[&[(4, 2)], &[], &[(5, 1)]], false);
    }
}
