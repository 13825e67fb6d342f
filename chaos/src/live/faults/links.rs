//! Faults of the links between nodes, and who reaches whom while they last.
//!
//! All other faults are left to `nemesis`.

use argosy_cluster::sim::{Dice, HarnessError};

use super::nemesis::{Begun, Nemesis, Undo};
use super::net::Trouble;
use crate::live::cluster::Cluster;

/// Cuts the leader, or a minority with it, off.
///
/// # Errors
/// What the system said.
pub fn begin_at_leader(
    nemesis: Nemesis,
    cluster: &Cluster,
    leader: usize,
    begun: &mut Begun,
) -> Result<(), HarnessError> {
    let count = cluster.nodes.len();
    let struck = match nemesis {
        Nemesis::PartitionHalves => minority(count, leader),
        _ => vec![leader],
    };
    let others = (0..count).filter(|at| !struck.contains(at));
    begun.apart = others.flat_map(|at| struck.iter().map(move |one| (*one, at))).collect();
    begun.struck = struck;
    begun.undo = vec![Undo::Links];
    for (one, other) in &begun.apart {
        cluster.net.trouble(*one, *other, Trouble::Cut)?;
        // A leader that is not heard hears.
        if nemesis != Nemesis::PartitionOneWay {
            cluster.net.trouble(*other, *one, Trouble::Cut)?;
        }
    }
    Ok(())
}

/// Trouble for links everywhere.
///
/// # Errors
/// What the system said.
pub fn begin(nemesis: Nemesis, cluster: &Cluster, dice: &mut Dice, begun: &mut Begun) -> Result<(), HarnessError> {
    let count = cluster.nodes.len();
    let trouble = match nemesis {
        Nemesis::Loss => Trouble::Loss(2 + dice.below(10)),
        Nemesis::SlowLinks => Trouble::Slow((6 + dice.below(30)) * 1024),
        Nemesis::LateLinks => Trouble::Late(20 + dice.below(21)),
        _ => Trouble::Cut,
    };
    begun.struck = (0..count).collect();
    begun.undo = vec![Undo::Links];
    for one in 0..count {
        for other in one + 1..count {
            if trouble == Trouble::Cut && !across_ring(count, one, other) {
                continue;
            }
            cluster.net.trouble(one, other, trouble)?;
            cluster.net.trouble(other, one, trouble)?;
            if trouble == Trouble::Cut {
                begun.apart.push((one, other));
            }
        }
    }
    Ok(())
}

/// As many as a majority outlives, the leader among them.
pub fn minority(count: usize, leader: usize) -> Vec<usize> {
    let others = (0..count).filter(|at| *at != leader);
    let more = count.div_ceil(2).saturating_sub(2);
    others.take(more).chain([leader]).collect()
}

/// Whether a ring of so many nodes has no link between these two. A ring of three is a line: else it were whole.
fn across_ring(count: usize, one: usize, other: usize) -> bool {
    let apart = one.abs_diff(other);
    match count {
        3 => apart == 2,
        _ => apart != 1 && apart != count - 1,
    }
}

/// Whether two nodes reach one another where these pairs do not.
pub fn reaches(apart: &[(usize, usize)], one: usize, other: usize) -> bool {
    !apart.contains(&(one, other)) && !apart.contains(&(other, one))
}

/// The nodes of so many that reach a majority, themselves included: one of them leads.
pub fn with_majority(apart: &[(usize, usize)], count: usize) -> Vec<usize> {
    let reached = |at: &usize| (0..count).filter(|other| reaches(apart, *at, *other)).count();
    (0..count).filter(|at| reached(at) > count / 2).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ring_leaves_each_node_two_neighbours_and_one_of_three_is_a_line() {
        for (count, neighbours) in [(3, [1, 2, 1].as_slice()), (4, &[2; 4]), (5, &[2; 5]), (7, &[2; 7])] {
            for (one, expected) in neighbours.iter().enumerate() {
                let others = (0..count).filter(|other| *other != one);
                let reached = others.filter(|other| !across_ring(count, one, *other)).count();
                assert_eq!(reached, *expected, "node {one} of {count}");
            }
        }
    }

    #[test]
    fn a_minority_has_the_leader_and_leaves_a_majority() {
        assert_eq!(minority(3, 1), [1]);
        assert_eq!(minority(5, 3), [0, 3]);
        assert_eq!(minority(7, 0), [1, 2, 0]);
    }

    #[test]
    fn those_who_reach_a_majority_are_found() {
        assert_eq!(with_majority(&[], 3), [0, 1, 2]);
        assert_eq!(with_majority(&[(1, 0), (1, 2)], 3), [0, 2]);
        assert_eq!(with_majority(&[(0, 2)], 3), [0, 1, 2]);
        assert!(!reaches(&[(0, 2)], 2, 0));
    }
}
