//! One simulated run: a safety phase with faults, then a liveness phase without. The seed determines the whole run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::harness_error;
use argosy_cluster::limits::MAX_ROUND_TRIP;
use argosy_cluster::sim::{self, HarnessError, SimCluster, SimConfig, SimRng, now, sleep};
use parking_lot::Mutex;

use super::clients::Client;
use super::faults::{self, Fault};
use super::limits::*;
use super::machine::{Registers, RegistersView};
use super::report::RunTrace;
use crate::invariants::{
    Violation, acknowledged, applied_once, convergence, leader_stability, linearizable, no_crash, no_false_failure,
    one_leader, recovery_time, stale_leader,
};
use crate::oracle::{AppliedWrites, History, Outcome, RegisterPool};

/// Parameters of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Seed for all random choices.
    pub seed: u64,
    /// Number of voters.
    pub nodes: u64,
    /// Number of learners.
    pub learners: u64,
    /// Number of clients.
    pub clients: u64,
    /// Maximum pause between two operations of a client.
    pub max_pause: Duration,
    /// Duration of the fault phase.
    pub fault_phase: Duration,
    /// One-way latency between datacenters.
    pub wan_latency: Duration,
    /// Number of nodes in the first datacenter. Every other node has its own.
    pub near_nodes: u64,
    /// Faults to choose from.
    pub faults: Vec<Fault>,
    /// Whether the last voter runs the older release until the middle of the run.
    pub mixed_versions: bool,
    /// Whether to print each fault when it is injected.
    pub trace: bool,
}

impl Plan {
    /// Returns a plan for one simulated minute, with parameters derived from `seed`.
    pub fn minute(seed: u64) -> Self {
        let mut rng = SimRng::new(seed ^ 0xa5a5);
        Self {
            seed,
            nodes: if rng.below(4) == 0 { 5 } else { 3 },
            learners: 0,
            near_nodes: 1,
            clients: 4,
            max_pause: Duration::from_millis(60 + rng.below(60)),
            fault_phase: Duration::from_secs(50),
            wan_latency: Duration::from_millis(if rng.below(5) == 0 { 40 } else { 0 }),
            faults: Fault::ALL.to_vec(),
            mixed_versions: rng.below(4) == 0,
            trace: false,
        }
    }
}

/// A named simulation scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// One minute of random faults.
    Minute,
    /// One hour without faults, on three nodes in three datacenters with 40 ms one-way latency.
    HighLatency,
    /// Like `high-latency`, but with five nodes.
    HighLatencyFiveNodes,
    /// Thirty seconds without faults at 40 ms one-way latency. Regression test: heartbeats used to time out after 75
    /// ms, so an idle leader considered itself isolated.
    HighLatencyShort,
    /// One minute with stalled storage as the only fault.
    StalledStorage,
    /// One minute of random faults at a round trip of 250 ms. With an even seed, two nodes share a datacenter.
    Distant,
    /// Two minutes without faults at a round trip of 300 ms, the longest that is supported. With an even seed, two
    /// nodes share a datacenter.
    DistantNoFault,
    /// One minute of random faults, with one or two learners.
    Learners,
}

impl Scenario {
    /// Returns the plan of this scenario for `seed`.
    pub fn plan(self, seed: u64) -> Plan {
        let fault_free = |nodes, seconds| Plan {
            nodes,
            clients: 2,
            max_pause: Duration::from_millis(1_500),
            fault_phase: Duration::from_secs(seconds),
            wan_latency: Duration::from_millis(40),
            faults: Vec::new(),
            mixed_versions: false,
            ..Plan::minute(seed)
        };
        match self {
            Self::Minute => Plan::minute(seed),
            Self::HighLatency => fault_free(3, 3_600),
            Self::HighLatencyFiveNodes => fault_free(5, 3_600),
            Self::HighLatencyShort => fault_free(3, 30),
            Self::Distant => Plan {
                // Operations are slow, so more clients are needed to keep every node busy.
                clients: 16,
                wan_latency: Duration::from_millis(125),
                near_nodes: 2 - seed % 2,
                ..Plan::minute(seed)
            },
            Self::DistantNoFault => Plan {
                wan_latency: MAX_ROUND_TRIP / 2,
                near_nodes: 2 - seed % 2,
                ..fault_free(3, 120)
            },
            Self::Learners => Plan {
                learners: 1 + seed % 2,
                clients: 6,
                ..Plan::minute(seed)
            },
            Self::StalledStorage => Plan {
                faults: vec![Fault::StalledStorage],
                ..Plan::minute(seed)
            },
        }
    }
}

/// Statistics of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Number of operations.
    pub operations: u64,
    /// Number of acknowledged writes.
    pub acknowledged: u64,
    /// Number of operations with an unknown outcome.
    pub unknown: u64,
    /// Number of rejected operations.
    pub rejected: u64,
    /// Number of terms that had a leader.
    pub terms: u64,
    /// Number of nodes that took a snapshot.
    pub snapshots: u64,
    /// Longest time without an acknowledged write, by fault.
    pub gaps: BTreeMap<Fault, Duration>,
    /// Simulated duration.
    pub duration: Duration,
    /// Inconclusive checks, with their reasons.
    pub inconclusive: Vec<Violation>,
}

#[derive(Default)]
struct MonitorState {
    leaders: one_leader::ObservedLeaders,
    states: convergence::StateHashes,
    terms: stale_leader::AppliedTerms,
    snapshots: BTreeMap<u64, u64>,
    leader_changes: Vec<(Duration, u64)>,
    violations: Vec<Violation>,
}

struct Run {
    plan: Plan,
    cluster: SimCluster,
    rng: SimRng,
    history: History,
    monitor: Arc<Mutex<MonitorState>>,
    next_id: u64,
    gaps: BTreeMap<Fault, Duration>,
    injected_faults: Vec<(Duration, Duration, Fault)>,
    violations: Vec<Violation>,
    trace: bool,
}

/// Runs a plan to completion, and returns its result and its trace.
///
/// The error lists every invariant violation. An aborted run is reported as a violation named `run`.
pub fn run(plan: &Plan) -> (Result<Report, Vec<Violation>>, RunTrace) {
    let plan = plan.clone();
    match sim::run(plan.seed, async move { Ok(Run::new(plan).execute().await) }) {
        Ok(result) => result,
        Err(error) => (Err(vec![Violation::new("run", error)]), RunTrace::default()),
    }
}

impl Run {
    fn new(plan: Plan) -> Self {
        let setup = SimConfig {
            heartbeat: HEARTBEAT_INTERVAL,
            snapshot_interval: SNAPSHOT_INTERVAL,
            trailing_logs: TRAILING_LOGS,
            state_check_interval: STATE_CHECK_INTERVAL,
            sync_latency: SYNC_LATENCY,
            ack_before_sync: false,
        };
        Self {
            cluster: SimCluster::new(plan.seed, setup),
            rng: SimRng::new(plan.seed.wrapping_mul(31)),
            history: History::default(),
            monitor: Arc::default(),
            next_id: plan.nodes + plan.learners,
            gaps: BTreeMap::new(),
            injected_faults: Vec::new(),
            violations: Vec::new(),
            trace: plan.trace,
            plan,
        }
    }

    async fn execute(mut self) -> (Result<Report, Vec<Violation>>, RunTrace) {
        if let Err(error) = self.run_phases().await {
            self.violations.push(Violation::new("run", error));
        }

        let operations = self.history.operations_with_in_flight();
        let registers = linearizable::check(&operations);
        self.violations.extend(registers.violations);
        self.violations.extend(stale_leader::check(&operations));

        let mut monitor = self.monitor.lock();
        self.violations.append(&mut monitor.violations);

        if self.trace {
            let relevant = self
                .violations
                .iter()
                .flat_map(|violation| violation.operations.clone());
            let relevant: BTreeSet<u64> = relevant.collect();
            let relevant = operations
                .iter()
                .filter(|operation| relevant.contains(&operation.number));
            relevant.for_each(|operation| println!("{operation}"));
        }

        let count = |predicate: fn(&Outcome) -> bool| {
            operations
                .iter()
                .filter(|operation| predicate(&operation.outcome))
                .count() as u64
        };
        let report = Report {
            operations: operations.len() as u64,
            acknowledged: count(|outcome| matches!(outcome, Outcome::Written { .. })),
            unknown: count(|outcome| matches!(outcome, Outcome::Unknown(_))),
            rejected: count(|outcome| matches!(outcome, Outcome::Failed(_))),
            terms: monitor.leaders.term_count(),
            snapshots: monitor.snapshots.len() as u64,
            gaps: self.gaps,
            duration: now(),
            inconclusive: registers.inconclusive,
        };

        let run_trace = RunTrace {
            duration: report.duration,
            faults: self.injected_faults,
            leader_changes: std::mem::take(&mut monitor.leader_changes),
            operations,
        };

        let result = if self.violations.is_empty() {
            Ok(report)
        } else {
            Err(self.violations)
        };
        (result, run_trace)
    }

    async fn run_phases(&mut self) -> Result<(), HarnessError> {
        self.form_cluster().await?;

        let registers = RegisterPool::new(OPERATIONS_PER_KEY);
        self.spawn_clients(0..self.plan.clients, self.plan.max_pause, &registers);
        sim::spawn(monitor_nodes(self.cluster.clone(), self.monitor.clone()));

        let deadline = now() + self.plan.fault_phase;
        let initial_term = self.plan.faults.is_empty().then(|| self.newest_term());
        let mut upgrade_at = self.plan.mixed_versions.then(|| now() + self.plan.fault_phase / 2);
        while now() < deadline {
            if upgrade_at.take_if(|at| now() >= *at).is_some() {
                self.upgrade().await?;
            }
            self.run_one_fault().await?;
        }

        if let Some(term) = initial_term {
            let violations = leader_stability::check("a run without faults", term, self.newest_term());
            self.violations.extend(violations);
        }

        if self.plan.max_pause > MAX_LIVENESS_PAUSE {
            // Slow clients would take too long to reach every node, which would overstate the recovery time.
            self.spawn_clients(
                self.plan.clients..self.plan.clients + LIVENESS_CLIENTS,
                MAX_LIVENESS_PAUSE,
                &registers,
            );
        }

        self.check_liveness().await?;
        self.check_final_state().await
    }

    /// Spawns a client for each of `ids`.
    fn spawn_clients(&self, ids: std::ops::Range<u64>, max_pause: Duration, registers: &RegisterPool) {
        for process in ids {
            let client = Client {
                cluster: self.cluster.clone(),
                history: self.history.clone(),
                registers: registers.clone(),
                rng: SimRng::new(self.plan.seed ^ ((process + 1) << 40)),
                process,
                max_pause,
                timeout: ATTEMPT_TIMEOUT + self.round_trip() * 4,
            };
            sim::spawn(client.run());
        }
    }

    fn round_trip(&self) -> Duration {
        self.plan.wan_latency * 2
    }

    /// Bootstraps the cluster on the first node and joins the others.
    async fn form_cluster(&self) -> Result<(), HarnessError> {
        let members = self.plan.nodes + self.plan.learners;
        self.cluster.net.set_wan_latency(self.plan.wan_latency);

        for id in 1..=members {
            self.cluster.net.set_datacenter(id, id.max(self.plan.near_nodes));
            if self.plan.mixed_versions && id == self.plan.nodes {
                self.cluster.add_node::<Registers<1>>(id)
            } else {
                self.cluster.add_node::<Registers<2>>(id)
            }
            self.cluster.start(id).await?;
        }

        self.cluster
            .bootstrap(1)
            .await
            .map_err(|error| harness_error!("failed to bootstrap the cluster: {error}"))?;
        for id in 2..=members {
            faults::finish_joining(&self.cluster, id, id <= self.plan.nodes).await;
        }

        if !self.plan.mixed_versions {
            let raised = self.cluster.raise_feature_level(1, 2).await;
            raised.map_err(|error| harness_error!("failed to raise the feature level: {error}"))?;
        }

        Ok(())
    }

    /// Upgrades the node that runs the older release, then raises the feature level.
    async fn upgrade(&mut self) -> Result<(), HarnessError> {
        let old_node = self.plan.nodes;
        if self.cluster.ids().contains(&old_node) {
            self.cluster.crash(old_node, false);
            self.cluster.install::<Registers<2>>(old_node);
            sleep(Duration::from_millis(200)).await;
            self.cluster.start(old_node).await?;
        }
        for _ in 0..50 {
            if let Some(leader) = self.cluster.leaders().last()
                && self.cluster.raise_feature_level(*leader, 2).await.is_ok()
            {
                return Ok(());
            }
            sleep(Duration::from_millis(100)).await;
        }
        Err(harness_error!("failed to raise the feature level after the upgrade"))
    }

    fn newest_term(&self) -> u64 {
        let ids = self.cluster.ids().into_iter();
        ids.filter_map(|id| self.cluster.status(id))
            .map(|status| status.term)
            .max()
            .unwrap_or(0)
    }

    /// Injects one random fault, waits, and heals the cluster.
    async fn run_one_fault(&mut self) -> Result<(), HarnessError> {
        let Some(fault) = self.rng.pick(&self.plan.faults).copied() else {
            sleep(Duration::from_secs(1)).await;
            let leader = self.cluster.leader().and_then(|id| self.cluster.status(id));
            if leader.is_none_or(|status| !status.quorum) && self.violations.len() < 5 {
                let message = format!("no leader with a quorum at {:?} although no fault was injected", now());
                self.violations.push(Violation::new("leader-stability", message));
            }
            return Ok(());
        };

        let term = self.newest_term();
        let started = now();
        let expect_stable_leader = fault.preserves_leader() && self.cluster.leaders().len() == 1;
        if self.trace {
            println!("{:8.3} s: {} (term {term})", now().as_secs_f64(), fault.name());
        }

        faults::inject(fault, &self.cluster, &mut self.rng, &mut self.next_id).await;
        sleep(Duration::from_millis(100 + self.rng.below(2_500))).await;

        if expect_stable_leader {
            let violations = leader_stability::check(&fault.name(), term, self.newest_term());
            self.violations.extend(violations);
            self.violations.extend(leader_stability::check_gap(
                &fault.name(),
                self.gap_since(started),
                self.round_trip(),
            ));
        }

        faults::heal(&self.cluster).await?;
        self.injected_faults.push((started, now(), fault));
        sleep(Duration::from_millis(500 + self.rng.below(1_500))).await;

        let gap = self.gap_since(started);
        let longest = self.gaps.entry(fault).or_default();
        *longest = gap.max(*longest);

        Ok(())
    }

    /// Returns the longest time without an acknowledged write since `from`.
    fn gap_since(&self, from: Duration) -> Duration {
        let operations = self.history.operations();
        let written = operations
            .iter()
            .rev()
            .take_while(|operation| operation.completed >= from);
        let mut times: Vec<Duration> = written
            .filter(|operation| matches!(operation.outcome, Outcome::Written { .. }))
            .map(|operation| operation.completed)
            .collect();
        times.extend([from, now()]);
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Clears all faults, and checks that every node serves requests and that writes succeed in time.
    async fn check_liveness(&mut self) -> Result<(), HarnessError> {
        faults::heal(&self.cluster).await?;

        let healed_at = now();
        let mut recovery_times: BTreeMap<u64, Duration> = BTreeMap::new();
        let mut first_write = None;
        let nodes = self.cluster.ids();

        while (recovery_times.len() < nodes.len() || first_write.is_none())
            && now() < healed_at + recovery_time::MAX_RECOVERY_TIME * 3
        {
            sleep(Duration::from_millis(20)).await;

            let operations = self.history.operations();
            let recent = operations
                .iter()
                .rev()
                .take(20)
                .filter(|operation| operation.invoked >= healed_at);
            for operation in recent {
                let is_write = matches!(operation.outcome, Outcome::Written { .. });
                if is_write && first_write.is_none() {
                    first_write = Some(operation.completed - healed_at);
                }

                let served = is_write || matches!(operation.outcome, Outcome::Read(_));
                let node = nodes.iter().find(|id| operation.node == format!("node {id}"));
                if let Some(node) = node
                    && served
                {
                    recovery_times.entry(*node).or_insert(operation.completed - healed_at);
                }
            }
        }

        let nodes = nodes
            .iter()
            .map(|id| (format!("node {id}"), recovery_times.get(id).copied()));
        let recovery_times: Vec<_> = nodes.chain([("writes".to_owned(), first_write)]).collect();
        self.violations
            .extend(recovery_time::check(&recovery_times, recovery_time::MAX_RECOVERY_TIME));
        Ok(())
    }

    /// Waits for all nodes to converge, and checks that their state contains every acknowledged write.
    async fn check_final_state(&mut self) -> Result<(), HarnessError> {
        let leader = self.cluster.leaders().last().copied();
        let members = leader
            .and_then(|id| self.cluster.status(id))
            .map(|status| status.members);
        let members = members.ok_or("no leader at the end of the run")?;

        let operations = self.history.operations();
        let last_revision = operations.iter().filter_map(|operation| match operation.outcome {
            Outcome::Written { revision } => Some(revision),
            _ => None,
        });
        let last_revision = last_revision.max().unwrap_or(0);

        let deadline = now() + CONVERGENCE_TIMEOUT;
        let is_lagging = |cluster: &SimCluster, id: u64| {
            cluster
                .status(id)
                .is_none_or(|status| status.applied < last_revision || status.repairing)
        };
        while members.iter().any(|id| is_lagging(&self.cluster, *id)) {
            if now() > deadline {
                return Err(harness_error!(
                    "timed out waiting for all nodes to apply revision {last_revision}"
                ));
            }
            sleep(Duration::from_millis(20)).await;
        }

        let applied: Vec<AppliedWrites> = members
            .iter()
            .filter_map(|id| applied_writes(&self.cluster, *id))
            .collect();
        // Writes that completed after `operations` was copied are not covered by these checks.
        self.violations.extend(acknowledged::check(&operations, &applied));
        self.violations.extend(applied_once::check(&applied));
        self.violations.extend(no_false_failure::check(&operations, &applied));

        Ok(())
    }
}

fn applied_writes(cluster: &SimCluster, id: u64) -> Option<AppliedWrites> {
    let view = cluster.local_view::<RegistersView>(id)?;
    Some(AppliedWrites {
        node: format!("node {id}"),
        writes: view.writes.iter().copied().collect(),
    })
}

/// Polls the nodes and checks the invariants on their status.
async fn monitor_nodes(cluster: SimCluster, monitor: Arc<Mutex<MonitorState>>) {
    loop {
        monitor.lock().leaders.start_round();
        for id in cluster.ids() {
            let Some(status) = cluster.status(id) else { continue };
            let node = format!("node {id}");
            let mut monitor = monitor.lock();
            let monitor = &mut *monitor;

            if status.is_leader {
                if status.term > monitor.leaders.latest_term() {
                    monitor.leader_changes.push((now(), id));
                }
                monitor.violations.extend(monitor.leaders.observe(status.term, id));
            }

            let hash = u128::from_be_bytes(status.state_hash);
            monitor
                .violations
                .extend(monitor.states.observe(&node, status.applied, hash));
            let term = monitor.terms.observe(&node, status.applied, status.applied_term);
            monitor.violations.extend(term);
            monitor
                .violations
                .extend(no_crash::check(&node, status.fatal.as_deref()));
            monitor.violations.truncate(20);

            if status.snapshot > 0 {
                monitor.snapshots.insert(id, status.snapshot);
            }
        }

        sleep(MONITOR_INTERVAL).await;
    }
}
