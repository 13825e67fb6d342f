//! Faults on the links between nodes, and the reachability that results from them.

use argosy_cluster::sim::{HarnessError, SimRng};

use super::nemesis::{ActiveFault, Nemesis, UndoStep};
use super::net::LinkFault;
use crate::cluster::Cluster;

/// Partitions the leader, or a minority that includes it, from the other nodes.
///
/// # Errors
/// Fails if a link fault cannot be applied.
pub fn partition_leader(
    nemesis: Nemesis,
    cluster: &Cluster,
    leader: usize,
    fault: &mut ActiveFault,
) -> Result<(), HarnessError> {
    let count = cluster.nodes.len();
    let isolated = match nemesis {
        Nemesis::PartitionHalves => minority(count, leader),
        _ => vec![leader],
    };

    let others = (0..count).filter(|index| !isolated.contains(index));
    fault.partitioned = others
        .flat_map(|index| isolated.iter().map(move |node| (*node, index)))
        .collect();
    fault.affected = isolated;
    fault.undo = vec![UndoStep::HealLinks];

    for (node, other) in &fault.partitioned {
        cluster.net.set_link_fault(*node, *other, LinkFault::Cut)?;
        // In a one-way partition, the leader still receives messages.
        if nemesis != Nemesis::PartitionOneWay {
            cluster.net.set_link_fault(*other, *node, LinkFault::Cut)?;
        }
    }

    Ok(())
}

/// Applies a link fault across the entire cluster.
///
/// # Errors
/// Fails if a link fault cannot be applied.
pub fn degrade_links(
    nemesis: Nemesis,
    cluster: &Cluster,
    rng: &mut SimRng,
    fault: &mut ActiveFault,
) -> Result<(), HarnessError> {
    let count = cluster.nodes.len();
    let link_fault = match nemesis {
        Nemesis::Loss => LinkFault::Loss(2 + rng.below(10)),
        Nemesis::SlowLinks => LinkFault::Throttle((6 + rng.below(30)) * 1024),
        Nemesis::LinkLatency => LinkFault::Delay(20 + rng.below(21)),
        _ => LinkFault::Cut,
    };

    fault.affected = (0..count).collect();
    fault.undo = vec![UndoStep::HealLinks];

    for node in 0..count {
        for other in node + 1..count {
            if link_fault == LinkFault::Cut && !is_cut_in_ring(count, node, other) {
                continue;
            }
            cluster.net.set_link_fault(node, other, link_fault)?;
            cluster.net.set_link_fault(other, node, link_fault)?;
            if link_fault == LinkFault::Cut {
                fault.partitioned.push((node, other));
            }
        }
    }

    Ok(())
}

/// Returns the largest set of nodes whose loss leaves a majority. It includes the leader.
pub fn minority(count: usize, leader: usize) -> Vec<usize> {
    let others = (0..count).filter(|index| *index != leader);
    let followers = count.div_ceil(2).saturating_sub(2);
    others.take(followers).chain([leader]).collect()
}

/// Returns `true` if two nodes are not neighbours in a ring of `count` nodes. Three nodes form a line instead, because
/// a ring of three is fully connected.
fn is_cut_in_ring(count: usize, node: usize, other: usize) -> bool {
    let distance = node.abs_diff(other);
    match count {
        3 => distance == 2,
        _ => distance != 1 && distance != count - 1,
    }
}

/// Returns `true` if two nodes can reach each other, given the partitioned pairs.
pub fn can_reach(partitioned: &[(usize, usize)], node: usize, other: usize) -> bool {
    !partitioned.contains(&(node, other)) && !partitioned.contains(&(other, node))
}

/// Returns the nodes that can reach a majority, counting themselves. One of them is the leader.
pub fn nodes_with_majority(partitioned: &[(usize, usize)], count: usize) -> Vec<usize> {
    let reached = |index: &usize| {
        (0..count)
            .filter(|other| can_reach(partitioned, *index, *other))
            .count()
    };
    (0..count).filter(|index| reached(index) > count / 2).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ring_has_two_neighbours_and_three_nodes_form_line() {
        for (count, neighbours) in [(3, [1, 2, 1].as_slice()), (4, &[2; 4]), (5, &[2; 5]), (7, &[2; 7])] {
            for (node, expected) in neighbours.iter().enumerate() {
                let others = (0..count).filter(|other| *other != node);
                let reached = others.filter(|other| !is_cut_in_ring(count, node, *other)).count();
                assert_eq!(reached, *expected, "node {node} of {count}");
            }
        }
    }

    #[test]
    fn minority_includes_leader_and_leaves_majority() {
        assert_eq!(minority(3, 1), [1]);
        assert_eq!(minority(5, 3), [0, 3]);
        assert_eq!(minority(7, 0), [1, 2, 0]);
    }

    #[test]
    fn finds_nodes_that_reach_majority() {
        assert_eq!(nodes_with_majority(&[], 3), [0, 1, 2]);
        assert_eq!(nodes_with_majority(&[(1, 0), (1, 2)], 3), [0, 2]);
        assert_eq!(nodes_with_majority(&[(0, 2)], 3), [0, 1, 2]);
        assert!(!can_reach(&[(0, 2)], 2, 0));
    }
}
