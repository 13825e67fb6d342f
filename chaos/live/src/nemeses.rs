//! The list of all fault categories, with the faults that each test level implements for them.

use argosy_chaos::sim::Fault;

use crate::Nemesis;

/// Each fault category: its description, its simulated faults and its live faults.
pub const ALL: &[(&str, &[Fault], &[Nemesis])] = &[
    (
        "process crash",
        &[Fault::LeaderKilled],
        &[
            Nemesis::KillLeader,
            Nemesis::KillNode,
            Nemesis::KillMinority,
            Nemesis::KillAll,
        ],
    ),
    (
        "power loss",
        &[Fault::LeaderLosesPower, Fault::NodeLosesPower, Fault::AllLosePower],
        &[],
    ),
    (
        "process pause",
        &[Fault::LeaderPaused, Fault::NodePaused],
        &[Nemesis::PauseLeader, Nemesis::PauseNode],
    ),
    (
        "network partition",
        &[
            Fault::LeaderIsolated,
            Fault::NodeIsolated,
            Fault::PartitionHalves,
            Fault::PartitionRing,
        ],
        &[
            Nemesis::PartitionLeader,
            Nemesis::PartitionHalves,
            Nemesis::PartitionRing,
        ],
    ),
    (
        "one-way partition",
        &[Fault::LeaderOutboundBlocked, Fault::LeaderInboundBlocked],
        &[Nemesis::PartitionOneWay],
    ),
    (
        "message loss or reordering",
        &[Fault::Loss, Fault::Reorder],
        &[Nemesis::Loss],
    ),
    (
        "slow network",
        &[Fault::Delay],
        &[Nemesis::SlowLinks, Nemesis::LinkLatency],
    ),
    (
        "distant datacenters",
        &[],
        &[Nemesis::Distant, Nemesis::DistantKillLeader],
    ),
    ("slow or stalled log disk", &[Fault::SlowDisk, Fault::StalledDisk], &[]),
    (
        "disk error or full disk",
        &[],
        &[Nemesis::FailedFsync, Nemesis::Eio, Nemesis::EioFiles, Nemesis::FullDisk],
    ),
    ("stalled storage", &[Fault::StalledStorage], &[Nemesis::StalledStorage]),
    ("clock skew", &[Fault::ClockSkew], &[Nemesis::ClockJump]),
    ("membership change", &[Fault::NodeReplacement], &[Nemesis::Membership]),
    ("loss of a node and its disk", &[], &[Nemesis::DestroyNode]),
    ("learners", &[Fault::RoleChange], &[Nemesis::Learners]),
    (
        "leadership transfer or rolling restart",
        &[Fault::LeadershipTransfer],
        &[Nemesis::RollingRestart],
    ),
    ("key and certificate rotation", &[], &[Nemesis::Certificate]),
    ("snapshots under load", &[Fault::Snapshots], &[]),
    ("no fault", &[], &[Nemesis::NoFault]),
];

#[cfg(test)]
mod tests {
    use super::*;

    const README: &str = include_str!("../../README.md");

    #[test]
    fn every_fault_is_listed_once() {
        let mut simulated: Vec<Fault> = ALL.iter().flat_map(|(_, faults, _)| faults.to_vec()).collect();
        simulated.sort_unstable();
        assert_eq!(simulated, Fault::ALL);
        let mut live: Vec<Nemesis> = ALL.iter().flat_map(|(.., nemeses)| nemeses.to_vec()).collect();
        live.sort_unstable();
        assert_eq!(live, Nemesis::ALL);
    }

    #[test]
    fn readme_contains_fault_table() {
        let cell = |names: Vec<String>| {
            if names.is_empty() {
                "–".to_owned()
            } else {
                format!("`{}`", names.join("`, `"))
            }
        };
        for (description, simulated, live) in ALL {
            let simulated = cell(simulated.iter().map(|fault| fault.name()).collect());
            let live = cell(live.iter().map(|nemesis| nemesis.name()).collect());
            let row = format!("| {description} | {simulated} | {live} |\n");
            assert!(README.contains(&row), "{row}");
        }
    }
}
