//! Scripted scenarios on the simulated cluster, covering quorum loss, leader changes and membership changes.

use std::time::Duration;

use openraft::{AsyncRuntime, Instant};

use super::cluster::node_record;
use super::run::{LedgerSim, RunPlan, SimCore, write_once};
use super::scoped::ScopedRuntime;
use crate::NodeId;
use crate::envelope::ApplyResult;
use crate::raft::{CoreError, Role};

pub fn scenario<F: Future<Output = ()>>(test: impl FnOnce(LedgerSim) -> F) {
    scenario_with_seed(11, test);
}

/// Runs `test` on a new three-node cluster. Each seed produces a different schedule.
pub fn scenario_with_seed<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(LedgerSim) -> F) {
    let plan = RunPlan {
        seed,
        faults: 0,
        ack_before_sync: false,
        sync_latency: Duration::from_millis(1),
    };
    let mut runtime = ScopedRuntime::with_seed(plan.seed);
    runtime.block_on(async {
        let sim = LedgerSim::new(plan);
        sim.form_cluster().await.unwrap();
        test(sim).await;
    });
}

pub async fn sleep(millis: u64) {
    ScopedRuntime::sleep(Duration::from_millis(millis)).await;
}

pub async fn wait_for_leader(sim: &LedgerSim) -> SimCore {
    for _ in 0..200 {
        if let Some(id) = sim.leader() {
            return sim.core(id).unwrap();
        }
        sleep(20).await;
    }
    panic!("no leader within 4 s");
}

#[test]
fn leader_without_quorum_rejects_before_appending() {
    scenario(|sim| async move {
        let core = sim.core(1).unwrap();
        write_once(&core, 1).await.unwrap();
        assert!(core.metrics().quorum);
        sim.net.isolate(1);
        sleep(320).await;
        let before = core.metrics();
        assert!(!before.quorum);
        assert!(matches!(write_once(&core, 2).await, Err(CoreError::Unavailable { .. })));
        assert_eq!(core.metrics().last_log, before.last_log, "an entry was appended");
        let read = core.read_index().await;
        assert!(
            matches!(read, Err(CoreError::Unavailable { .. } | CoreError::NotLeader { .. })),
            "{read:?}"
        );
    });
}

#[test]
fn linearizable_follower_read_sees_acknowledged_writes() {
    scenario(|sim| async move {
        let leader = wait_for_leader(&sim).await;
        for operation in 0..20 {
            let Ok(ApplyResult::App { revision, .. }) = write_once(&leader, operation).await else {
                panic!()
            };
            let index = leader.read_index().await.unwrap();
            assert!(index >= revision);
            let follower = sim.core(2).unwrap();
            assert!(follower.wait_applied(index, Duration::from_secs(1)).await);
            assert_eq!(follower.view().len() as u64, operation + 1);
        }
    });
}

#[test]
fn follower_rejects_write_with_leader_hint() {
    scenario(|sim| async move {
        sleep(300).await;
        let rejected = write_once(&sim.core(3).unwrap(), 1).await;
        assert_eq!(
            rejected,
            Err(CoreError::NotLeader {
                leader: Some(NodeId(1))
            })
        );
    });
}

#[test]
fn leadership_transfers_within_election_timeout() {
    scenario(|sim| async move {
        sim.core(1).unwrap().transfer_leadership(Some(NodeId(3))).await.unwrap();
        sleep(300).await;
        assert_eq!(sim.core(3).unwrap().metrics().role, Role::Leader);
    });
}

#[test]
fn new_leader_changes_membership_before_its_first_commit() {
    scenario(|sim| async move {
        sim.core(1).unwrap().transfer_leadership(Some(NodeId(3))).await.unwrap();
        let successor = sim.core(3).unwrap();
        while successor.metrics().role != Role::Leader {
            ScopedRuntime::sleep(Duration::from_micros(50)).await;
        }
        assert!(!successor.has_committed_in_term());

        successor.remove(NodeId(1)).await.unwrap();
    });
}

#[test]
fn rejoining_node_does_not_disrupt_leader() {
    scenario(|sim| async move {
        let core = sim.core(1).unwrap();
        write_once(&core, 1).await.unwrap();
        let term = core.metrics().term;
        sim.net.isolate(3);
        sleep(5_000).await;
        write_once(&core, 2).await.unwrap();
        sim.net.heal();
        sleep(2_000).await;
        let Ok(ApplyResult::App { revision, .. }) = write_once(&core, 3).await else {
            panic!("the leader lost its leadership")
        };
        let rejoined = sim.core(3).unwrap();
        assert!(rejoined.wait_applied(revision, Duration::from_secs(1)).await);
        assert_eq!((core.metrics().role, core.metrics().term), (Role::Leader, term));
        assert_eq!(rejoined.metrics().term, term);
    });
}

#[test]
fn cluster_stays_writable_after_node_removal() {
    scenario(|sim| async move {
        let core = sim.core(1).unwrap();
        core.remove(NodeId(3)).await.unwrap();
        core.remove(NodeId(3)).await.unwrap();
        let metrics = core.metrics();
        assert_eq!(metrics.members.into_keys().collect::<Vec<_>>(), [NodeId(1), NodeId(2)]);
        assert_eq!(metrics.voters.into_iter().collect::<Vec<_>>(), [NodeId(1), NodeId(2)]);
        sleep(2_000).await;
        write_once(&wait_for_leader(&sim).await, 1).await.unwrap();
    });
}

#[test]
fn rejects_removal_of_last_voter() {
    scenario(|sim| async move {
        let core = sim.core(1).unwrap();
        core.remove(NodeId(3)).await.unwrap();
        core.remove(NodeId(2)).await.unwrap();
        assert!(matches!(
            core.remove(NodeId(1)).await,
            Err(CoreError::Membership { .. })
        ));
    });
}

#[test]
fn leader_steps_down_after_removing_itself() {
    scenario(|sim| async move {
        sim.core(1).unwrap().remove(NodeId(1)).await.unwrap();
        sleep(1_500).await;
        let leader = wait_for_leader(&sim).await;
        let metrics = leader.metrics();
        assert_ne!(metrics.leader, Some(NodeId(1)));
        write_once(&leader, 1).await.unwrap();
    });
}

#[test]
fn empty_node_catches_up_from_snapshot() {
    scenario(|sim| async move {
        let core = sim.core(1).unwrap();
        core.remove(NodeId(3)).await.unwrap();
        sim.replace_disk(3);
        for operation in 0..100 {
            write_once(&core, operation).await.unwrap();
        }
        sim.start(3).await.unwrap();
        core.add_learner(NodeId(3), node_record(3)).await.unwrap();
        core.promote(NodeId(3)).await.unwrap();
        let target_index = core.applied();
        let joined = sim.core(3).unwrap();
        assert!(joined.wait_applied(target_index, Duration::from_secs(5)).await);
        assert!(joined.metrics().snapshot > 0);
        assert_eq!(joined.metrics().state_hash, core.metrics().state_hash);
        assert_eq!(joined.view(), core.view());
    });
}

#[test]
fn writes_resume_quickly_after_leader_crash() {
    scenario(|sim| async move {
        let core = sim.core(1).unwrap();
        write_once(&core, 1).await.unwrap();
        sleep(500).await;
        sim.crash(1, true);
        let started = <<ScopedRuntime as AsyncRuntime>::Instant as Instant>::now();
        while write_once(&wait_for_leader(&sim).await, 2).await.is_err() {
            sleep(10).await;
        }
        let outage = started.elapsed();
        assert!(
            outage < Duration::from_millis(900),
            "outage of {outage:?} is too long for a 50 ms heartbeat"
        );
    });
}
