//! Tests for state divergence. Diverged nodes are detected and repaired one at a time. Without a majority for one
//! state, no node is modified.

use std::time::Duration;

use openraft::AsyncRuntime;

use super::run::{LedgerSim, NODES, STATE_CHECK_INTERVAL, SimCore, check_history, write_once};
use super::scenarios::{scenario_with_seed, sleep, wait_for_leader};
use super::scoped::ScopedRuntime;
use crate::StateMachine;
use crate::raft::{CoreError, StateVerdict};
use crate::sim::Ledger;

const SEEDS: std::ops::Range<u64> = 20..26;

async fn write_many(sim: &LedgerSim, operations: std::ops::Range<u64>) {
    for operation in operations {
        while let Err(error) = write_once(&wait_for_leader(sim).await, operation).await {
            assert!(!matches!(error, CoreError::Stopped { .. }), "{error}");
            sleep(10).await;
        }
    }
}

/// Overwrites the ledger entry at `position` with `operation` on node `id` only.
async fn corrupt(sim: &LedgerSim, id: u64, position: u64, operation: u64) {
    let key = position.to_be_bytes().to_vec();
    let core = sim.core(id).unwrap();
    core.corrupt(key, Ledger::encode_command(&operation)).await.unwrap();
}

/// Sleeps until no state check is running. A node that is corrupted during one compares its new state with the earlier
/// reports of its peers, and so would not notice that they were corrupted at the same time.
async fn sleep_until_between_checks() {
    let interval = STATE_CHECK_INTERVAL.as_millis() as u64;
    let since_last_check = super::now().as_millis() as u64 % interval;
    sleep(interval - since_last_check + interval / 2).await;
}

fn quarantined_count(sim: &LedgerSim, id: u64) -> usize {
    sim.disk(id).unwrap().snapshots.quarantined.lock().len()
}

async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    for _ in 0..1_000 {
        if condition() {
            return;
        }
        sleep(10).await;
    }
    panic!("{description}: timed out after 10 s");
}

fn is_repaired(core: &SimCore) -> bool {
    let metrics = core.metrics();
    !metrics.repairing && metrics.verdict == StateVerdict::Agreed
}

async fn assert_converged(sim: &LedgerSim) {
    sleep(500).await;
    let cores = NODES.map(|id| sim.core(id).unwrap());
    let target_index = cores.iter().map(SimCore::applied).max().unwrap();
    for core in &cores {
        assert!(core.wait_applied(target_index, Duration::from_secs(5)).await);
        assert_eq!(core.view(), cores[0].view());
        assert_eq!(core.metrics().state_hash, cores[0].metrics().state_hash);
        assert_eq!(core.fatal().reason(), None);
        check_history(0, core).unwrap();
    }
}

#[test]
fn diverged_follower_is_quarantined_and_repaired_under_load() {
    for seed in SEEDS {
        scenario_with_seed(seed, |sim| async move {
            write_many(&sim, 0..20).await;
            corrupt(&sim, 3, 4, 999).await;
            let diverged = sim.core(3).unwrap();

            let writer = async {
                // Write more than one snapshot interval so that the log is purged during the repair.
                for operation in 20..120 {
                    write_many(&sim, operation..operation + 1).await;
                    sleep(5).await;
                }
            };
            let watcher = wait_until("node 3 quarantines its state", || quarantined_count(&sim, 3) == 1);
            futures_util::future::join(writer, watcher).await;

            wait_until("node 3 is repaired", || is_repaired(&diverged)).await;
            write_many(&sim, 120..130).await;
            assert_converged(&sim).await;
            assert_eq!(NODES.map(|id| quarantined_count(&sim, id)), [0, 0, 1]);

            // The repaired state is also on disk.
            sim.crash(3, true);
            write_many(&sim, 130..140).await;
            sim.start(3).await.unwrap();
            assert_converged(&sim).await;
            assert_eq!(quarantined_count(&sim, 3), 1);
        });
    }
}

#[test]
fn diverged_leader_rejects_writes_steps_down_and_is_repaired() {
    for seed in SEEDS {
        scenario_with_seed(seed, |sim| async move {
            write_many(&sim, 0..20).await;

            let id = sim.leader().unwrap();
            let diverged = sim.core(id).unwrap();
            corrupt(&sim, id, 4, 999).await;
            wait_until("divergence is detected", || {
                diverged.metrics().verdict != StateVerdict::Agreed
            })
            .await;

            let rejected = write_once(&diverged, 500).await;
            assert!(
                matches!(
                    rejected,
                    Err(CoreError::Unavailable { .. } | CoreError::NotLeader { .. })
                ),
                "{rejected:?}"
            );

            wait_until("the former leader is repaired", || is_repaired(&diverged)).await;
            assert_ne!(sim.leader(), Some(id));

            write_many(&sim, 20..40).await;
            assert_converged(&sim).await;
            assert_eq!(quarantined_count(&sim, id), 1);
        });
    }
}

#[test]
fn divergence_without_majority_stops_writes_and_wipes_nothing() {
    for seed in SEEDS {
        scenario_with_seed(seed, |sim| async move {
            write_many(&sim, 0..20).await;
            sleep(500).await;

            sleep_until_between_checks().await;
            corrupt(&sim, 2, 4, 888).await;
            corrupt(&sim, 3, 4, 999).await;
            for id in NODES {
                let core = sim.core(id).unwrap();
                let detected = || matches!(core.metrics().verdict, StateVerdict::NoMajority { .. });
                wait_until("divergence is detected", detected).await;
            }

            let rejected = write_once(&wait_for_leader(&sim).await, 500).await;
            let Err(CoreError::Unavailable { reason }) = rejected else {
                panic!("{rejected:?}")
            };
            assert!(reason.contains("nothing is wiped"), "{reason}");

            ScopedRuntime::sleep(Duration::from_secs(5)).await;
            for (id, expected) in [(1, 4), (2, 888), (3, 999)] {
                let core = sim.core(id).unwrap();
                assert!(!core.metrics().repairing);
                assert_eq!(core.view().get(4), Some(&expected), "node {id}");
                assert_eq!(quarantined_count(&sim, id), 0);
            }
        });
    }
}

#[test]
fn identically_diverged_majority_overrides_third_node() {
    scenario_with_seed(3, |sim| async move {
        write_many(&sim, 0..20).await;
        sleep(500).await;
        sleep_until_between_checks().await;
        corrupt(&sim, 2, 4, 999).await;
        corrupt(&sim, 3, 4, 999).await;
        let core = sim.core(1).unwrap();
        wait_until("node 1 is repaired", || {
            quarantined_count(&sim, 1) == 1 && is_repaired(&core)
        })
        .await;
        // Write until the corrupted position has dropped out of the history.
        write_many(&sim, 20..80).await;
        assert_converged(&sim).await;
    });
}
