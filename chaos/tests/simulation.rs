//! Tests that the simulation is deterministic and that regression scenarios pass. These are integration tests, because
//! unit tests would compile the Raft code once more.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::time::Duration;

use argosy_chaos::sim::{Plan, Scenario, run, transfers, uploads};

fn short_plan(seed: u64) -> Plan {
    Plan {
        fault_phase: Duration::from_secs(10),
        ..Plan::minute(seed)
    }
}

#[test]
fn same_seed_gives_same_run() {
    for seed in [1, 2, 3] {
        assert_eq!(run(&short_plan(seed)).0, run(&short_plan(seed)).0, "seed {seed}");
    }
}

#[test]
fn same_seed_gives_same_transfers() {
    let plan = transfers::Plan::new(1);
    assert_eq!(transfers::run(&plan).unwrap(), transfers::run(&plan).unwrap());
}

#[test]
fn same_seed_gives_same_uploads() {
    let plan = uploads::Plan::new(1);
    assert_eq!(uploads::run(&plan).unwrap(), uploads::run(&plan).unwrap());
}

#[test]
fn leader_keeps_quorum_at_40_ms_latency() {
    let (result, _) = run(&Scenario::HighLatencyShort.plan(2));
    assert_eq!(result.unwrap().terms, 1);
}

#[test]
fn round_trip_of_300_ms_causes_no_election_and_no_rejection() {
    for seed in [1, 2] {
        let report = run(&Scenario::DistantNoFault.plan(seed)).0.unwrap();
        assert_eq!((report.terms, report.rejected), (1, 0), "seed {seed}");
    }
}

#[test]
#[ignore = "full: simulates an hour"]
fn default_timeouts_cause_no_election_at_40_ms_latency_full_tier() {
    let (result, _) = run(&Scenario::HighLatency.plan(1));
    assert_eq!(result.unwrap().terms, 1);
}
