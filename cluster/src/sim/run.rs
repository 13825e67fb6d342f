//! Randomized simulation of three [`Ledger`] nodes, with clients, faults and invariant checks. The seed determines the
//! entire run.
//!
//! A run has two phases. The first injects faults, and no acknowledged write may be lost. The second has no faults, and
//! writes must make progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::AsyncRuntime;
use openraft_rt::Instant as _;
use parking_lot::Mutex;

use super::HarnessError;
use super::cluster::{SimCluster, SimConfig, node_record};
use super::ledger::{Ledger, MAX_HISTORY_ROWS, history_key, history_value};
use super::net::SimNetwork;
use super::rng::SimRng;
use super::scoped::ScopedRuntime;
use crate::envelope::{AppCommand, ApplyResult, Envelope};
use crate::raft::{Core, CoreError, MACHINE_ROWS, Role};
use crate::{NodeId, RequestId, StateMachine, harness_error};

pub const NODES: [u64; 3] = [1, 2, 3];
const CLIENTS: u64 = 2;
const HEARTBEAT: Duration = Duration::from_millis(50);
pub const STATE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(600);

/// Parameters of a run.
#[derive(Clone, Copy)]
pub struct RunPlan {
    pub seed: u64,
    /// Number of faults, injected one after another.
    pub faults: u64,
    /// Injected bug that makes disks acknowledge a sync before it completes.
    pub ack_before_sync: bool,
    /// Latency of a disk sync.
    pub sync_latency: Duration,
}

/// Statistics of a successful run.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct RunReport {
    pub acknowledged: u64,
    pub retried: u64,
    pub terms: u64,
    pub snapshots: u64,
    pub state_hash: [u8; 16],
}

/// Observations collected by the clients and the invariant monitor.
#[derive(Default)]
struct Observations {
    acknowledged: BTreeMap<u64, (u64, u64)>,
    retried: u64,
    leaders: BTreeMap<u64, u64>,
    hashes: BTreeMap<u64, [u8; 16]>,
    snapshots: u64,
    violations: Vec<String>,
}

/// A simulated cluster of three [`Ledger`] nodes.
pub struct LedgerSim {
    cluster: SimCluster,
    rng: SimRng,
    observed: Arc<Mutex<Observations>>,
}

impl std::ops::Deref for LedgerSim {
    type Target = SimCluster;
    fn deref(&self) -> &SimCluster {
        &self.cluster
    }
}

/// Runs `plan`. An error describes the invariant that was violated.
pub fn run(plan: RunPlan) -> Result<RunReport, HarnessError> {
    super::run(plan.seed, LedgerSim::run(plan))
}

impl LedgerSim {
    pub fn new(plan: RunPlan) -> Self {
        let config = SimConfig {
            heartbeat: HEARTBEAT,
            snapshot_interval: 30,
            trailing_logs: 5,
            state_check_interval: STATE_CHECK_INTERVAL,
            sync_latency: plan.sync_latency,
            ack_before_sync: plan.ack_before_sync,
        };
        let cluster = SimCluster::new(plan.seed, config);
        NODES.into_iter().for_each(|id| cluster.add_node::<Ledger>(id));
        Self {
            cluster,
            rng: SimRng::new(plan.seed.wrapping_mul(31)),
            observed: Arc::default(),
        }
    }

    async fn run(plan: RunPlan) -> Result<RunReport, HarnessError> {
        let mut sim = Self::new(plan);
        sim.form_cluster().await?;
        let mut clients = Vec::new();
        for client in 0..CLIENTS {
            let net = sim.net.clone();
            let observed = sim.observed.clone();
            let rng = SimRng::new(plan.seed ^ (client << 32));
            clients.push(ScopedRuntime::spawn(run_client(client, net, observed, rng)));
        }
        let monitor = ScopedRuntime::spawn(monitor_invariants(sim.net.clone(), sim.observed.clone()));
        for _ in 0..plan.faults {
            sim.inject_fault().await?;
        }
        sim.recover_all().await?;
        let report = sim.check().await;
        drop((clients, monitor));
        report
    }

    /// Bootstraps the cluster on node 1 and adds the other nodes as voters.
    pub async fn form_cluster(&self) -> Result<(), HarnessError> {
        for id in NODES {
            self.start(id).await?;
        }
        let first = self.core(1)?;
        first.bootstrap(node_record(1), 1, 1).await.map_err(HarnessError::new)?;
        for id in [2, 3] {
            first
                .add_learner(NodeId(id), node_record(id))
                .await
                .map_err(HarnessError::new)?;
            first.promote(NodeId(id)).await.map_err(HarnessError::new)?;
        }
        Ok(())
    }

    pub fn core(&self, id: u64) -> Result<SimCore, HarnessError> {
        running_core(&self.net, id).ok_or_else(|| harness_error!("node {id} is down"))
    }

    /// Kills node `id` and replaces its disk with an empty one.
    pub fn replace_disk(&self, id: u64) {
        self.add_node::<Ledger>(id);
    }

    /// Injects one random fault, waits, and then recovers from it.
    async fn inject_fault(&mut self) -> Result<(), HarnessError> {
        let random_node = NODES[self.rng.below(3) as usize];
        let leader = self.leader().unwrap_or(random_node);
        match self.rng.below(7) {
            0 => self.crash(leader, true),
            1 => self.crash(random_node, false),
            2 => self.net.isolate(leader),
            3 => self.net.isolate(random_node),
            4 => {
                let percent = 5 + self.rng.below(25);
                self.net.set_loss_percent(percent);
            }
            5 => {
                let successor = NODES[self.rng.below(3) as usize];
                // The transfer may be rejected. Only its effects matter.
                drop(self.core(leader)?.transfer_leadership(Some(NodeId(successor))).await);
            }
            _ => NODES.into_iter().for_each(|id| self.crash(id, true)),
        }
        ScopedRuntime::sleep(Duration::from_millis(100 + self.rng.below(1_500))).await;
        self.recover_all().await?;
        ScopedRuntime::sleep(Duration::from_millis(self.rng.below(1_000))).await;
        Ok(())
    }

    async fn recover_all(&self) -> Result<(), HarnessError> {
        self.net.heal();
        for id in NODES {
            if !self.is_up(id) {
                self.start(id).await?;
            }
        }
        Ok(())
    }

    /// Checks, after the last fault, that writes make progress and that every node's ledger contains all acknowledged
    /// writes.
    async fn check(&self) -> Result<RunReport, HarnessError> {
        let before = self.observed.lock().acknowledged.len();
        let deadline = <ScopedRuntime as AsyncRuntime>::Instant::now() + Duration::from_secs(10);
        while self.observed.lock().acknowledged.len() < before + 20 {
            if <ScopedRuntime as AsyncRuntime>::Instant::now() > deadline {
                return Err(harness_error!("writes did not resume within 10 s of the last fault"));
            }
            ScopedRuntime::sleep(Duration::from_millis(20)).await;
        }

        let acknowledged = self.observed.lock().acknowledged.clone();
        let max_revision = acknowledged.values().map(|(revision, _)| *revision).max().unwrap_or(0);
        for id in NODES {
            let core = self.core(id)?;
            if !core.wait_applied(max_revision, Duration::from_secs(10)).await {
                return Err(harness_error!(
                    "node {id} did not catch up to index {max_revision} within 10 s"
                ));
            }
            check_ledger(id, &core, &acknowledged)?;
            check_history(id, &core)?;
        }

        let last = self.core(1)?.metrics();
        let observed = self.observed.lock();
        if let Some(violation) = observed.violations.first() {
            return Err(violation.clone().into());
        }

        Ok(RunReport {
            acknowledged: acknowledged.len() as u64,
            retried: observed.retried,
            terms: observed.leaders.len() as u64,
            snapshots: observed.snapshots,
            state_hash: last.state_hash,
        })
    }
}

/// Checks that the on-disk history rows match the most recent operations, regardless of how the node obtained its
/// state.
pub fn check_history(id: u64, core: &SimCore) -> Result<(), HarnessError> {
    let rows = core.rows();
    let store = core.applied_store();
    let ledger = core.view();
    let positions = (ledger.len() as u64).saturating_sub(MAX_HISTORY_ROWS)..ledger.len() as u64;
    for (position, operation) in positions.clone().zip(ledger.iter().skip(positions.start as usize)) {
        let key = [&[MACHINE_ROWS], history_key(position).as_slice()].concat();
        let value = store.value(&key).map_err(HarnessError::new)?;
        let expected = history_value(*operation);
        if value.as_deref() != Some(&*expected) || rows.get(key.as_slice()).is_none_or(|stub| stub.len() != 16) {
            return Err(harness_error!(
                "node {id}: the on-disk row for position {position} has the unexpected value {value:?}"
            ));
        }
    }
    let evicted_key = [&[MACHINE_ROWS], history_key(positions.start.wrapping_sub(1)).as_slice()].concat();
    match store.value(&evicted_key) {
        Ok(None) => Ok(()),
        other => Err(harness_error!("node {id}: a removed row is still present: {other:?}")),
    }
}

/// Checks that every acknowledged operation is in the ledger exactly once, at the position reported to its client.
fn check_ledger(id: u64, core: &SimCore, acknowledged: &BTreeMap<u64, (u64, u64)>) -> Result<(), HarnessError> {
    let ledger = core.view();
    let mut unique = BTreeSet::new();
    for operation in ledger.iter() {
        if !unique.insert(*operation) {
            return Err(harness_error!("node {id}: operation {operation} was applied twice"));
        }
    }
    for (operation, (_, position)) in acknowledged {
        let found = ledger.get(*position as usize);
        if found != Some(operation) {
            return Err(harness_error!(
                "node {id}: operation {operation} was acknowledged at position {position}, but that position \
                     contains {found:?}"
            ));
        }
    }
    Ok(())
}

pub type SimCore = Core<ScopedRuntime, Ledger>;

/// Returns the core of node `id` if it is running.
pub fn running_core(net: &SimNetwork, id: u64) -> Option<SimCore> {
    net.member(id)?.as_any().downcast_ref().cloned()
}

/// Proposes `operation` without retrying.
pub async fn write_once(core: &SimCore, operation: u64) -> Result<ApplyResult, CoreError> {
    let request = RequestId(u128::from(operation).to_be_bytes());
    let command = AppCommand::new(request, Bytes::from(Ledger::encode_command(&operation)));
    core.propose(Envelope::App(command).encode()).await
}

/// Sends writes to the leader one at a time, retrying each with the same request ID until it is acknowledged.
async fn run_client(client: u64, net: SimNetwork, observed: Arc<Mutex<Observations>>, mut rng: SimRng) {
    let mut target = 1 + rng.below(3);
    for number in 0_u64.. {
        let operation = (client << 32) | number;
        let request = RequestId(((u128::from(client) << 64) | u128::from(number)).to_be_bytes());
        let command = AppCommand::new(request, Bytes::from(Ledger::encode_command(&operation)));
        let envelope = Envelope::App(command).encode();

        let mut attempts = 0;
        loop {
            attempts += 1;
            let Some(core) = running_core(&net, target) else {
                ScopedRuntime::sleep(Duration::from_millis(20)).await;
                target = 1 + rng.below(3);
                continue;
            };

            match ScopedRuntime::timeout(ATTEMPT_TIMEOUT, core.propose(envelope.clone())).await {
                Ok(Ok(ApplyResult::App { revision, outcome })) => {
                    let mut observed = observed.lock();
                    let position = Ledger::decode_outcome(&outcome.0).unwrap_or(u64::MAX);
                    observed.acknowledged.insert(operation, (revision, position));
                    observed.retried += u64::from(attempts > 1);
                    break;
                }
                Ok(Ok(other)) => {
                    let violation = format!("unexpected result for operation {operation}: {other:?}");
                    observed.lock().violations.push(violation);
                    return;
                }
                Ok(Err(CoreError::NotLeader { leader: Some(leader) })) => target = leader.0,
                Ok(Err(_)) | Err(_) => target = 1 + rng.below(3),
            }
            ScopedRuntime::sleep(Duration::from_millis(5 + rng.below(20))).await;
        }
        ScopedRuntime::sleep(Duration::from_millis(10 + rng.below(60))).await;
    }
}

/// Continuously checks that each term has at most one leader, each index has one state hash, and no node reports a
/// fatal error.
async fn monitor_invariants(net: SimNetwork, observed: Arc<Mutex<Observations>>) {
    loop {
        for id in NODES {
            let Some(core) = running_core(&net, id) else { continue };
            let metrics = core.metrics();
            let mut observed = observed.lock();
            let observed = &mut *observed;

            if metrics.role == Role::Leader {
                let leader = *observed.leaders.entry(metrics.term).or_insert(id);
                if leader != id {
                    observed.violations.push(format!(
                        "nodes {leader} and {id} are both leader in term {}",
                        metrics.term
                    ));
                }
            }

            let hash = *observed.hashes.entry(metrics.applied).or_insert(metrics.state_hash);
            if hash != metrics.state_hash {
                observed
                    .violations
                    .push(format!("the state of node {id} diverged at index {}", metrics.applied));
            }

            observed.snapshots = observed.snapshots.max(metrics.snapshot);
            if let Some(reason) = core.fatal().reason() {
                observed
                    .violations
                    .push(format!("node {id} reported a fatal error: {reason}"));
            }
        }

        ScopedRuntime::sleep(Duration::from_millis(5)).await;
    }
}
