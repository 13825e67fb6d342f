//! The delivery protocol of transfers on a simulated cluster, with faults of the owner at every step.
//!
//! The lease and the records are registers of the replicated state machine. A register holds the position of its record
//! in a list that only grows.

mod owner;
mod storage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::harness_error;
use argosy_cluster::sim::{self, HarnessError, SimCluster, SimConfig, SimRng, now, sleep};
use argosy_delivery::{InDoubt, Record, Stage};
use parking_lot::Mutex;

use self::owner::Run;
use self::storage::{Destination, Handle, PATHS, Storage};
use super::faults;
use super::limits::{ATTEMPT_TIMEOUT, HEARTBEAT_INTERVAL, SYNC_LATENCY, TRAILING_LOGS};
use super::machine::{Registers, RegistersView};
use crate::OwnerFault;
use crate::invariants::{Violation, exactly_once};

/// Number of nodes.
pub(super) const NODES: u64 = 3;
/// Number of faults that a seed tries to inject.
const FAULTS_PER_SEED: u64 = 24;
/// Time for the owner to reach the step at which a fault is due. After that, the fault is left out.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
/// Longest time that a late request takes to reach its storage, in milliseconds.
const MAX_REQUEST_DELAY_MS: u64 = 4_000;
/// Time allowed for delivering the remaining files after the last fault.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A commit or a storage request of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Read,
    CommitReserved,
    Write,
    CommitPrepared,
    Publish,
    CommitDelivered,
    SetAside,
    Delete,
    CommitRemoval,
    Probe,
    Discard,
    PutBack,
}

impl Action {
    const ALL: [Self; 12] = [
        Self::Read,
        Self::CommitReserved,
        Self::Write,
        Self::CommitPrepared,
        Self::Publish,
        Self::CommitDelivered,
        Self::SetAside,
        Self::Delete,
        Self::CommitRemoval,
        Self::Probe,
        Self::Discard,
        Self::PutBack,
    ];

    /// Returns whether the action is needed only after a fault or a race, so that a seed may never reach it.
    fn is_recovery(self) -> bool {
        matches!(self, Self::Probe | Self::Discard | Self::PutBack)
    }
}

/// When a fault hits an action. A storage request that is hit on its way arrives late.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    Before,
    During,
    After,
}

/// What happens to a source file after its delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    Rename,
    ConditionalDelete,
    Keep,
}

/// Parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    seed: u64,
    removal: Removal,
    destinations: &'static [Destination],
    /// Whether the destinations are the members of one group.
    is_group: bool,
    in_doubt: InDoubt,
    /// Injects the bug of publishing a file before it is committed as prepared.
    #[cfg(feature = "injected-bugs")]
    pub publishes_before_commit: bool,
}

/// Returns the items in turn as `number` increases.
fn cycle<T: Copy, const N: usize>(items: [T; N], number: u64) -> T {
    items[usize::try_from(number % N as u64).unwrap_or(0)]
}

impl Plan {
    /// Returns the plan for `seed`. 420 consecutive seeds cover every combination of source, destinations and rule.
    /// Two of seven make a group of the destinations.
    pub fn new(seed: u64) -> Self {
        use Destination::{Direct, Partner, Safe};
        use Removal::{ConditionalDelete, Keep, Rename};
        let destinations: [&[Destination]; 4] = [&[Safe], &[Partner, Safe], &[Partner], &[Safe, Direct]];
        let is_group = matches!(seed % 7, 2 | 5);
        let groups: [&[Destination]; 2] = [&[Safe, Partner, Direct], &[Partner, Safe]];
        Self {
            seed,
            is_group,
            removal: cycle([Rename, Rename, ConditionalDelete, Rename, Keep], seed),
            destinations: if is_group {
                cycle(groups, seed)
            } else {
                cycle(destinations, seed)
            },
            in_doubt: cycle([InDoubt::Resend, InDoubt::Hold, InDoubt::AssumeDelivered], seed),
            #[cfg(feature = "injected-bugs")]
            publishes_before_commit: false,
        }
    }

    /// Returns the number of outputs of a file. Some have several, like an archive that is unpacked.
    fn output_count(&self, file: u64) -> u32 {
        match file % 8 {
            0 if !self.is_group => 2,
            4 if !self.is_group => 6,
            _ => 1,
        }
    }
}

/// Statistics of one or more runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    files: u64,
    publications: u64,
    in_doubt: u64,
    /// Number of commits that were rejected because of their fencing token.
    fenced: u64,
    late_requests: u64,
    faults: BTreeMap<(Action, OwnerFault), u64>,
}

impl Report {
    /// Adds the statistics of another run.
    pub fn add(&mut self, other: Self) {
        self.files += other.files;
        self.publications += other.publications;
        self.in_doubt += other.in_doubt;
        self.fenced += other.fenced;
        self.late_requests += other.late_requests;
        for (point, count) in other.faults {
            *self.faults.entry(point).or_default() += count;
        }
    }

    fn count(&self, action: Action, fault: OwnerFault) -> u64 {
        self.faults.get(&(action, fault)).copied().unwrap_or(0)
    }

    /// Checks that the faults took effect, because runs in which they did not would pass too.
    ///
    /// # Errors
    /// Names something that never happened.
    pub fn check_coverage(&self) -> Result<(), HarnessError> {
        for action in Action::ALL.into_iter().filter(|action| !action.is_recovery()) {
            if let Some(fault) = OwnerFault::ALL
                .into_iter()
                .find(|fault| self.count(action, *fault) == 0)
            {
                return Err(harness_error!("no {fault:?} hit the owner at {action:?}"));
            }
        }
        match self.fenced.min(self.late_requests).min(self.in_doubt) {
            0 => Err("no commit was fenced, no request was late, or no file was in doubt".into()),
            _ => Ok(()),
        }
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let faults: u64 = self.faults.values().sum();
        write!(
            f,
            "{} files, {} publications, {} in doubt, {} fenced commits, {} late requests; {faults} faults of the owner \
             by step (kills, pauses, partitions):",
            self.files, self.publications, self.in_doubt, self.fenced, self.late_requests
        )?;
        for action in Action::ALL {
            let [kills, pauses, partitions] = OwnerFault::ALL.map(|fault| self.count(action, fault));
            write!(
                f,
                "\n  {:16} {kills:5} {pauses:5} {partitions:5}",
                format!("{action:?}")
            )?;
        }
        Ok(())
    }
}

struct RunState {
    node: u64,
    has_ended: bool,
}

struct State {
    rng: SimRng,
    storage: Storage,
    /// Every record that a run has proposed.
    values: Vec<Option<Record<Handle>>>,
    runs: Vec<RunState>,
    /// The node that is to run the transfer.
    owner: u64,
    paused: Option<u64>,
    /// The fault that waits for the owner to reach a step.
    pending: Option<(OwnerFault, Action, Moment)>,
    /// Set once the producer and the faults have stopped.
    is_calm: bool,
    report: Report,
}

struct Simulation {
    plan: Plan,
    cluster: SimCluster,
    state: Mutex<State>,
}

/// Runs a plan to completion.
///
/// # Errors
/// Lists every invariant violation. An aborted run is reported as a violation named `run`.
pub fn run(plan: &Plan) -> Result<Report, Vec<Violation>> {
    let result = sim::run(plan.seed, async { Simulation::new(plan.clone()).execute().await });
    match result {
        Ok((report, violations)) if violations.is_empty() => Ok(report),
        Ok((_, violations)) => Err(violations),
        Err(error) => Err(vec![Violation::new("run", error)]),
    }
}

/// Creates a cluster without nodes.
pub(super) fn new_cluster(seed: u64) -> SimCluster {
    let config = SimConfig {
        heartbeat: HEARTBEAT_INTERVAL,
        snapshot_interval: 1_000,
        trailing_logs: TRAILING_LOGS,
        state_check_interval: Duration::from_secs(5),
        sync_latency: SYNC_LATENCY,
        ack_before_sync: false,
    };
    SimCluster::new(seed, config)
}

/// Starts the nodes, and waits until all are voters.
pub(super) async fn form_cluster(cluster: &SimCluster) -> Result<(), HarnessError> {
    for id in 1..=NODES {
        cluster.add_node::<Registers<2>>(id);
        cluster.start(id).await?;
    }

    cluster.bootstrap(1).await?;
    for id in 2..=NODES {
        faults::finish_joining(cluster, id, true).await;
    }
    Ok(())
}

impl Simulation {
    fn new(plan: Plan) -> Arc<Self> {
        let state = State {
            rng: SimRng::new(plan.seed.wrapping_mul(31)),
            storage: Storage::default(),
            values: Vec::new(),
            runs: Vec::new(),
            owner: 1,
            paused: None,
            pending: None,
            is_calm: false,
            report: Report::default(),
        };

        Arc::new(Self {
            cluster: new_cluster(plan.seed),
            state: Mutex::new(state),
            plan,
        })
    }

    fn random(&self, bound: u64) -> u64 {
        self.state.lock().rng.below(bound)
    }

    async fn sleep_between(&self, min_ms: u64, max_ms: u64) {
        sleep(Duration::from_millis(min_ms + self.random(max_ms - min_ms))).await;
    }

    /// Reads the record of every path through `node`.
    async fn read_records(&self, node: u64) -> Option<Vec<Option<Record<Handle>>>> {
        let view = self.cluster.read::<RegistersView>(node, ATTEMPT_TIMEOUT).await.ok()?;
        let state = self.state.lock();
        let record = |path: u64| state.values[usize::try_from(view.registers.get(&path)?.value).ok()?].clone();
        Some((0..PATHS).map(record).collect())
    }

    async fn execute(self: Arc<Self>) -> Result<(Report, Vec<Violation>), HarnessError> {
        form_cluster(&self.cluster).await?;

        let simulation = self.clone();
        sim::spawn(async move {
            loop {
                simulation.tick();
                simulation.sleep_between(10, 40).await;
            }
        });

        for number in 0..FAULTS_PER_SEED {
            self.inject(self.plan.seed.wrapping_mul(FAULTS_PER_SEED).wrapping_add(number))
                .await?;
        }

        self.state.lock().is_calm = true;
        sleep(Duration::from_millis(MAX_REQUEST_DELAY_MS)).await;
        let deadline = now() + DRAIN_TIMEOUT;
        while !self.is_drained().await && now() < deadline {
            sleep(Duration::from_millis(500)).await;
        }
        let is_drained = self.is_drained().await;

        let state = self.state.lock();
        let mut violations = state.storage.check();
        if !is_drained {
            let message = "source files or records were left after the last fault";
            violations.push(Violation::new(exactly_once::NAME, message));
        }

        let tallies = || state.storage.tallies.values();
        let report = Report {
            files: state.storage.files,
            publications: tallies().map(|tally| tally.publications).sum(),
            in_doubt: tallies().map(|tally| u64::from(tally.was_in_doubt)).sum(),
            ..state.report.clone()
        };

        Ok((report, violations))
    }

    /// Lets the producer and the consumer act, and starts a run on the owner if it has none.
    fn tick(self: &Arc<Self>) {
        let state = &mut *self.state.lock();
        state.storage.consume(&mut state.rng);
        if !state.is_calm && state.rng.below(4) == 0 {
            state.storage.produce(&self.plan, &mut state.rng);
        }
        let id = state.runs.len();
        let node = state.owner;
        if state.runs.last().is_none_or(|run| run.has_ended || run.node != node) {
            state.runs.push(RunState { node, has_ended: false });
            let simulation = self.clone();
            sim::spawn(Run { simulation, id, node }.start());
        }
    }

    /// Injects a fault when the owner reaches a step, usually moves the transfer to another node, and ends the fault.
    async fn inject(&self, number: u64) -> Result<(), HarnessError> {
        let fault = cycle(OwnerFault::ALL, number / Action::ALL.len() as u64);
        let moment = cycle([Moment::Before, Moment::During, Moment::After], self.random(3));
        self.state.lock().pending = Some((fault, cycle(Action::ALL, number), moment));
        let deadline = now() + STEP_TIMEOUT;
        while self.state.lock().pending.is_some() && now() < deadline {
            sleep(Duration::from_millis(20)).await;
        }
        if self.state.lock().pending.take().is_some() {
            return Ok(());
        }
        self.sleep_between(0, 600).await;
        if self.random(5) > 0 {
            let mut state = self.state.lock();
            state.owner = 1 + (state.owner + state.rng.below(NODES - 1)) % NODES;
        }
        self.sleep_between(100, 2_500).await;
        self.state.lock().paused = None;
        faults::heal(&self.cluster).await
    }

    /// Returns whether every source file has been removed, or is remembered as delivered.
    async fn is_drained(&self) -> bool {
        let Some(records) = self.read_records(1).await else {
            return false;
        };
        let state = self.state.lock();
        let is_done = |(path, record): (u64, Option<Record<Handle>>)| match (state.storage.file(path, None), record) {
            (Some(file), Some(record)) => record.stage == Stage::Kept && record.version == file.to_string(),
            (file, record) => file.is_none() && record.is_none(),
        };
        state.storage.aside.is_empty() && (0..).zip(records).all(is_done)
    }
}
