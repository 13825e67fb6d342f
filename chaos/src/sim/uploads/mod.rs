//! The records of uploads, the claims and the delivery protocol together, on a simulated cluster with faults of any node.

mod log;
mod process;
mod sender;
mod storage;
mod store;
mod transfer;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_claims::MAX_CLOCK_SKEW;
use argosy_cluster::harness_error;
use argosy_cluster::sim::{self, HarnessError, SimCluster, SimRng, now, sleep};
use parking_lot::Mutex;

use self::log::Log;
use self::process::Process;
use self::store::Store;
pub use self::store::StoreKind;
use super::faults;
use super::transfers::{NODES, form_cluster, new_cluster};
use crate::OwnerFault;
use crate::invariants::{Violation, exactly_once};

const FAULTS_PER_SEED: u64 = 12;
/// The longest pause of a node and the longest delay of a request, in milliseconds. Both outlast a claim.
const MAX_DELAY_MS: u64 = 25_000;
/// Time allowed for delivering the remaining files after the last fault.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(180);

/// A bug that the simulation must detect.
#[cfg(feature = "injected-bugs")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A file is published before its handover is committed.
    PublishBeforeHandover,
    /// A claim is released while a request is on its way.
    ReleaseClaimEarly,
}

/// Parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    seed: u64,
    /// The storage of the inbox.
    pub kind: StoreKind,
    /// The bug to inject.
    #[cfg(feature = "injected-bugs")]
    pub bug: Option<Bug>,
}

impl Plan {
    /// Returns the plan for `seed`. Half of the seeds use Garage.
    pub fn new(seed: u64) -> Self {
        let kind = match seed % 4 {
            0 => StoreKind::Folder,
            2 => StoreKind::Bucket,
            _ => StoreKind::Garage,
        };

        Self {
            seed,
            kind,
            #[cfg(feature = "injected-bugs")]
            bug: None,
        }
    }
}

/// Something that has to happen, because runs without it would pass too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Occurrence {
    Delivery,
    Rename,
    Withdrawal,
    Replacement,
    /// A sender's change has lost the race with a handover or another change.
    LostRace,
    PublicationAtClose,
    /// A node has completed the interrupted publication of another.
    CompletedPublication,
    ArchivedStray,
    LateRequest,
    LateCommit,
    ExpiredSignature,
    ContendedClaim,
    Fault(OwnerFault),
}

impl Occurrence {
    const ALL: [Self; 15] = [
        Self::Delivery,
        Self::Rename,
        Self::Withdrawal,
        Self::Replacement,
        Self::LostRace,
        Self::PublicationAtClose,
        Self::CompletedPublication,
        Self::ArchivedStray,
        Self::LateRequest,
        Self::LateCommit,
        Self::ExpiredSignature,
        Self::ContendedClaim,
        Self::Fault(OwnerFault::Kill),
        Self::Fault(OwnerFault::Pause),
        Self::Fault(OwnerFault::Partition),
    ];
}

/// Statistics of one or more runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report(BTreeMap<Occurrence, u64>);

impl Report {
    /// Adds the statistics of another run.
    pub fn add(&mut self, other: Self) {
        for (occurrence, count) in other.0 {
            *self.0.entry(occurrence).or_default() += count;
        }
    }

    /// Checks that the faults and races took place.
    ///
    /// # Errors
    /// Names something that never happened.
    pub fn check_coverage(&self) -> Result<(), HarnessError> {
        match Occurrence::ALL.iter().find(|wanted| !self.0.contains_key(wanted)) {
            Some(missing) => Err(harness_error!("no {missing:?} has occurred")),
            None => Ok(()),
        }
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let lines = self
            .0
            .iter()
            .map(|(occurrence, count)| format!("{count:8} {occurrence:?}"));
        f.write_str(&Vec::from_iter(lines).join("\n"))
    }
}

/// A machine that runs a node and a server of the store.
#[derive(Default)]
struct Machine {
    /// The number of its current process.
    incarnation: u64,
    is_paused: bool,
    /// The errors of its cluster time and of the server's clock, in milliseconds.
    node_skew: i64,
    store_skew: i64,
}

struct State {
    rng: SimRng,
    log: Log,
    store: Store,
    machines: BTreeMap<u64, Machine>,
    /// The node that is to run the transfer.
    owner: u64,
    /// Set while senders are active and requests fail.
    is_stormy: bool,
    is_over: bool,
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
    let result = sim::run(plan.seed, async {
        let simulation = Simulation::new(plan.clone());
        let is_drained = simulation.execute().await;

        let mut state = simulation.state.lock();
        state.is_over = true;
        let mut violations = state.store.check();
        if !is_drained? {
            let message = format!("files or records were left: {:?}", state.store.inbox());
            violations.push(Violation::new(exactly_once::NAME, message));
        }
        Ok((state.report.clone(), violations))
    });

    match result {
        Ok((report, violations)) if violations.is_empty() => Ok(report),
        Ok((_, violations)) => Err(violations),
        Err(error) => Err(vec![Violation::new("run", error)]),
    }
}

impl Simulation {
    fn new(plan: Plan) -> Arc<Self> {
        let state = State {
            rng: SimRng::new(plan.seed.wrapping_mul(31)),
            log: Log::default(),
            store: Store::default(),
            machines: (1..=NODES).map(|node| (node, Machine::default())).collect(),
            owner: 1,
            is_stormy: false,
            is_over: false,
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

    /// Waits for a few seconds at most, and occasionally for longer than a claim lasts.
    async fn delay(&self) {
        let limit = if self.random(4) == 0 { MAX_DELAY_MS } else { 4_000 };
        self.sleep_between(100, limit).await;
    }

    fn count(&self, occurrence: Occurrence) {
        *self.state.lock().report.0.entry(occurrence).or_default() += 1;
    }

    fn change_machine(&self, node: u64, change: impl FnOnce(&mut Machine)) {
        change(self.state.lock().machines.entry(node).or_default());
    }

    /// Returns whether everything was delivered in the end.
    async fn execute(self: &Arc<Self>) -> Result<bool, HarnessError> {
        form_cluster(&self.cluster).await?;
        for node in 1..=NODES {
            Process::start(self, node);
        }

        self.state.lock().is_stormy = true;
        for _ in 0..FAULTS_PER_SEED {
            self.skew_clocks();
            self.sleep_between(1_000, 4_000).await;
            self.inject().await?;
        }
        self.state.lock().is_stormy = false;

        sleep(Duration::from_millis(MAX_DELAY_MS + 1_000)).await;
        let deadline = now() + DRAIN_TIMEOUT;
        while !self.is_drained() && now() < deadline {
            sleep(Duration::from_millis(500)).await;
        }
        Ok(self.is_drained())
    }

    /// Makes each clock right, or as wrong as claims allow.
    fn skew_clocks(&self) {
        let skew = || (self.random(3).cast_signed() - 1) * MAX_CLOCK_SKEW.as_secs().cast_signed() * 1000;
        for node in 1..=NODES {
            let node_skew = skew();
            let store_skew = skew();
            self.change_machine(node, |machine| {
                machine.node_skew = node_skew;
                machine.store_skew = store_skew;
            });
        }
    }

    /// Injects a fault into any node, moves the transfer to any node, and ends the fault.
    async fn inject(self: &Arc<Self>) -> Result<(), HarnessError> {
        let node = 1 + self.random(NODES);
        let fault = self.state.lock().rng.pick(&OwnerFault::ALL).copied();
        let fault = fault.unwrap_or(OwnerFault::Kill);
        self.count(Occurrence::Fault(fault));

        match fault {
            OwnerFault::Kill => {
                self.change_machine(node, |machine| machine.incarnation += 1);
                self.cluster.crash(node, self.random(2) == 0);
            }
            OwnerFault::Pause => {
                self.change_machine(node, |machine| machine.is_paused = true);
                self.cluster.pause(node);
            }
            OwnerFault::Partition => self.cluster.net.isolate(node),
        }

        self.sleep_between(0, 1_500).await;
        let owner = 1 + self.random(NODES);
        self.state.lock().owner = owner;
        self.delay().await;

        self.change_machine(node, |machine| machine.is_paused = false);
        faults::heal(&self.cluster).await?;
        if fault == OwnerFault::Kill {
            Process::start(self, node);
        }
        Ok(())
    }

    fn is_drained(&self) -> bool {
        let state = self.state.lock();
        let latest = state.log.latest();
        let has_content = latest
            .records
            .rows()
            .values()
            .any(|record| record.stage.content().is_some());
        state.store.inbox().is_empty() && !has_content && latest.deliveries.is_empty()
    }
}
