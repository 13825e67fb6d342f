//! The simulation itself: it repeats itself, and named runs that once failed go well. Not among the unit tests: those
//! would compile consensus once more.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::time::Duration;

use argosy_chaos::sim::{Plan, Scenario, run};

fn short(seed: u64) -> Plan {
    Plan {
        faults_last: Duration::from_secs(10),
        ..Plan::minute(seed)
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [1, 2, 3] {
        assert_eq!(run(&short(seed)).0, run(&short(seed)).0, "seed {seed}");
    }
}

#[test]
fn a_leader_whose_followers_are_40_ms_away_keeps_its_quorum() {
    let (done, _) = run(&Scenario::FarLeaderKeepsItsQuorum.plan(2));
    assert_eq!(done.unwrap().terms, 1);
}

#[test]
#[ignore = "full: simulates an hour"]
fn in_an_hour_with_40_ms_each_way_the_default_time_outs_cause_no_election() {
    let (done, _) = run(&Scenario::FarHour.plan(1));
    assert_eq!(done.unwrap().terms, 1);
}
