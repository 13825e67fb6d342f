//! Detects state divergence from the members' state reports. Performs no I/O.
//!
//! Each node reports its state hash at checkpoints (log indexes that are the same on all nodes) and at its last applied
//! index. All nodes must have the same hash at the same index. The `repair` module collects the reports and acts on the
//! verdict.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::NodeId;
use crate::envelope::wire::StateReportV1;
use crate::limits::{CHECKPOINT_INTERVAL, RETAINED_CHECKPOINTS};

/// A state hash.
pub type StateHash = [u8; 16];

/// This node's state hashes at the most recent checkpoints.
#[derive(Debug, Default)]
pub struct Checkpoints(VecDeque<(u64, StateHash)>);

impl Checkpoints {
    /// Records the state hash after the entry at `index` was applied, if `index` is a checkpoint.
    pub fn record(&mut self, index: u64, hash: impl FnOnce() -> StateHash) {
        if !index.is_multiple_of(CHECKPOINT_INTERVAL) {
            return;
        }
        if self.0.len() >= RETAINED_CHECKPOINTS {
            self.0.pop_front();
        }
        self.0.push_back((index, hash()));
    }

    /// Discards all checkpoints. Called when the state is replaced, because the old hashes do not describe the new
    /// state.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns all checkpoints, oldest first.
    pub fn all(&self) -> Vec<(u64, StateHash)> {
        self.0.iter().copied().collect()
    }
}

/// Result of comparing the members' state reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum StateVerdict {
    /// No divergence was found, or this node agrees with the majority.
    #[default]
    Agreed,
    /// A majority of the voters has a different state from this node.
    Minority(Divergence),
    /// States have diverged and no majority agrees. An operator must intervene.
    NoMajority {
        /// Log index at which the divergence was found.
        index: u64,
    },
}

/// Details of this node's divergence from the majority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Divergence {
    /// Log index at which the divergence was found.
    pub index: u64,
    /// The majority's state hash at `index`.
    pub hash: StateHash,
    /// Members that have the majority's hash.
    pub agreeing: BTreeSet<NodeId>,
    /// All members known to have a different hash, including this node.
    pub diverged: BTreeSet<NodeId>,
}

/// Computes the verdict for `local_id` from the reports of all members that responded, including its own.
///
/// The newest index at which a majority of the voters agrees decides, unless a divergence is known at a newer index. A
/// node under repair counts as diverged until the repair completes, no matter how far its state has fallen behind.
pub fn evaluate_reports(
    local_id: NodeId,
    voters: &BTreeSet<NodeId>,
    reports: &BTreeMap<NodeId, StateReportV1>,
) -> StateVerdict {
    if reports
        .get(&local_id)
        .is_some_and(|local_report| local_report.repairing)
        && let Some(minority) = divergence_during_repair(local_id, voters, reports)
    {
        return StateVerdict::Minority(minority);
    }

    let mut by_index: BTreeMap<u64, BTreeMap<NodeId, StateHash>> = BTreeMap::new();
    for (node, report) in reports {
        for (index, hash) in report.checkpoints.iter().chain(&report.current) {
            by_index.entry(*index).or_default().insert(*node, *hash);
        }
    }

    let majority = voters.len() / 2 + 1;
    let mut diverged_at = None;
    for (index, hashes) in by_index.iter().rev() {
        let Some(local_hash) = hashes.get(&local_id) else {
            continue;
        };

        let mut nodes_by_hash: BTreeMap<StateHash, BTreeSet<NodeId>> = BTreeMap::new();
        for (node, hash) in hashes {
            nodes_by_hash.entry(*hash).or_default().insert(*node);
        }

        let is_majority = |nodes: &BTreeSet<NodeId>| nodes.intersection(voters).count() >= majority;
        let Some((hash, agreeing)) = nodes_by_hash.iter().find(|(_, nodes)| is_majority(nodes)) else {
            if nodes_by_hash.len() > 1 && diverged_at.is_none() {
                diverged_at = Some(*index);
            }
            continue;
        };

        if diverged_at.is_some() {
            break;
        }
        if hash == local_hash {
            return StateVerdict::Agreed;
        }

        let diverged = hashes.keys().filter(|node| !agreeing.contains(node));
        return StateVerdict::Minority(Divergence {
            index: *index,
            hash: *hash,
            diverged: diverged.copied().collect(),
            agreeing: agreeing.clone(),
        });
    }

    diverged_at.map_or(StateVerdict::Agreed, |index| StateVerdict::NoMajority { index })
}

/// Returns this node's divergence from the newest state that a majority of the voters shares without it.
///
/// Prefers checkpoints to last applied indexes, because the peers forget the hash at their last applied index as soon
/// as they apply another entry.
fn divergence_during_repair(
    local_id: NodeId,
    voters: &BTreeSet<NodeId>,
    reports: &BTreeMap<NodeId, StateReportV1>,
) -> Option<Divergence> {
    let peers = || {
        reports
            .iter()
            .filter(|(node, report)| **node != local_id && !report.repairing)
    };

    let newest_majority = |states: BTreeMap<(u64, StateHash), BTreeSet<NodeId>>| {
        let majority = voters.len() / 2 + 1;
        let is_majority = |nodes: &BTreeSet<NodeId>| nodes.intersection(voters).count() >= majority;
        let newest = states.into_iter().rev().find(|(_, nodes)| is_majority(nodes));
        newest.map(|((index, hash), agreeing)| Divergence {
            index,
            hash,
            agreeing,
            diverged: BTreeSet::from([local_id]),
        })
    };

    let mut checkpoints: BTreeMap<(u64, StateHash), BTreeSet<NodeId>> = BTreeMap::new();
    let mut latest = checkpoints.clone();
    for (node, report) in peers() {
        for state in &report.checkpoints {
            checkpoints.entry(*state).or_default().insert(*node);
        }
        if let Some(state) = &report.current {
            latest.entry(*state).or_default().insert(*node);
        }
    }

    newest_majority(checkpoints).or_else(|| newest_majority(latest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(checkpoints: &[(u64, u8)]) -> StateReportV1 {
        StateReportV1 {
            checkpoints: checkpoints.iter().map(|(index, hash)| (*index, [*hash; 16])).collect(),
            ..StateReportV1::default()
        }
    }

    /// Checks the verdict for node 1. `reports` are those of nodes 1, 2, 3 and so on. An empty report stands for a node
    /// that did not respond.
    fn check(voters: u64, reports: &[&[(u64, u8)]], expected: &str) {
        let voters = (1..=voters).map(NodeId).collect();
        let reports = reports
            .iter()
            .enumerate()
            .map(|(position, checkpoints)| (NodeId(position as u64 + 1), report(checkpoints)))
            .collect();
        let actual = match evaluate_reports(NodeId(1), &voters, &reports) {
            StateVerdict::Agreed => "agreed".to_owned(),
            StateVerdict::Minority(minority) => {
                let ids = |nodes: BTreeSet<NodeId>| nodes.iter().map(|id| id.to_string()).collect::<Vec<_>>().join(" ");
                format!(
                    "diverged {} at {}, agreeing {}",
                    ids(minority.diverged),
                    minority.index,
                    ids(minority.agreeing)
                )
            }
            StateVerdict::NoMajority { index } => format!("no majority at {index}"),
        };
        assert_eq!(actual, expected, "{reports:?}");
    }

    #[test]
    fn node_diverges_when_voter_majority_disagrees() {
        check(1, &[&[(1, 7)]], "agreed");
        check(3, &[&[(1, 7)], &[], &[]], "agreed");
        check(3, &[&[(1, 7)], &[(1, 7)], &[(1, 7)]], "agreed");
        check(3, &[&[(1, 7)], &[(1, 7)], &[(1, 8)]], "agreed");
        check(3, &[&[(1, 8)], &[(1, 7)], &[(1, 7)]], "diverged 1 at 1, agreeing 2 3");
        check(
            5,
            &[&[(1, 8)], &[(1, 7)], &[(1, 7)], &[(1, 7)], &[(1, 9)]],
            "diverged 1 5 at 1, agreeing 2 3 4",
        );
        // A learner's hash does not count toward the majority, and a learner can diverge.
        check(2, &[&[(1, 7)], &[(1, 7)], &[(1, 8)], &[(1, 8)]], "agreed");
    }

    #[test]
    fn repairing_node_stays_diverged_without_shared_index() {
        let voters = (1..=3).map(NodeId).collect();
        let mut local_report = report(&[(32, 9)]);
        local_report.repairing = true;
        let mut peer_report = report(&[(64, 7), (96, 8)]);
        peer_report.current = Some((101, [3; 16]));
        let mut reports = BTreeMap::from([
            (NodeId(1), local_report),
            (NodeId(2), peer_report.clone()),
            (NodeId(3), peer_report),
        ]);
        let expected = Divergence {
            index: 96,
            hash: [8; 16],
            agreeing: BTreeSet::from([NodeId(2), NodeId(3)]),
            diverged: BTreeSet::from([NodeId(1)]),
        };
        let evaluate = |reports: &_| evaluate_reports(NodeId(1), &voters, reports);
        assert_eq!(evaluate(&reports), StateVerdict::Minority(expected.clone()));
        for id in [2, 3] {
            reports.get_mut(&NodeId(id)).unwrap().checkpoints.clear();
        }
        let latest = Divergence {
            index: 101,
            hash: [3; 16],
            ..expected
        };
        assert_eq!(evaluate(&reports), StateVerdict::Minority(latest));
    }

    #[test]
    fn divergence_without_majority_is_not_repairable() {
        check(2, &[&[(1, 7)], &[(1, 8)]], "no majority at 1");
        check(3, &[&[(1, 7)], &[(1, 8)], &[]], "no majority at 1");
        check(3, &[&[(1, 7)], &[(1, 8)], &[(1, 9)]], "no majority at 1");
        check(
            5,
            &[&[(1, 7)], &[(1, 7)], &[(1, 8)], &[(1, 8)], &[]],
            "no majority at 1",
        );
    }

    #[test]
    fn newest_index_with_majority_decides() {
        // Node 3 lags but agreed at the last index that it reported.
        check(3, &[&[(1, 7), (2, 8)], &[(1, 7), (2, 8)], &[(1, 7)]], "agreed");
        check(
            3,
            &[&[(1, 7), (2, 9)], &[(1, 7), (2, 8)], &[(1, 7)]],
            "no majority at 2",
        );
        check(3, &[&[(1, 9), (2, 8)], &[(2, 8)], &[(1, 7), (2, 8)]], "agreed");
        check(
            3,
            &[&[(1, 9), (3, 9)], &[(1, 7), (2, 8)], &[(1, 7), (2, 8)]],
            "diverged 1 at 1, agreeing 2 3",
        );
    }

    #[test]
    fn checkpoints_use_fixed_indexes_and_are_limited() {
        let mut checkpoints = Checkpoints::default();
        for index in 1..=CHECKPOINT_INTERVAL * (RETAINED_CHECKPOINTS as u64 + 5) {
            checkpoints.record(index, || [1; 16]);
        }
        let all = checkpoints.all();
        assert_eq!(all.len(), RETAINED_CHECKPOINTS);
        assert!(all.iter().all(|(index, _)| index % CHECKPOINT_INTERVAL == 0));
        checkpoints.clear();
        assert!(checkpoints.all().is_empty());
    }
}
