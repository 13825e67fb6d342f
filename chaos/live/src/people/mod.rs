//! Default partners whose people make mistakes and whose operators correct them, while nodes fail.
//!
//! `actors` has the people, `ledger` what they have done, and `check` where each file must be afterwards.

mod actors;
mod check;
mod ledger;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use argosy_chaos::OwnerFault;
use argosy_chaos::invariants::Violation;
use argosy_cluster::harness_error;
use argosy_cluster::sim::{HarnessError, SimRng};
use serde_json::Value;

use self::ledger::{Habit, Ledger};
use crate::bucket::Store;
use crate::cluster::{Cluster, ClusterOptions};
use crate::faults::nemesis::ActiveFault;
use crate::run::StopOnDrop;
use crate::transfers::{inject, owner};
use crate::workload::clients::Clients;

const NODES: usize = 3;
/// The partner that an operator deletes by mistake.
const DELETED_PARTNER: &str = "bolt";
const PARTNERS: [&str; 2] = ["acme", DELETED_PARTNER];
/// Our account, which has a folder for each partner.
const OUR_ACCOUNT: &str = "erp";
/// How long a fault lasts. That is enough for its transfers to move to another node.
const FAULT_TIME: Duration = Duration::from_secs(12);
/// The time between two faults.
const CALM_TIME: Duration = Duration::from_secs(6);
/// How long a person repeats what fails.
const PATIENCE: Duration = Duration::from_secs(90);

/// Results of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// How often each thing was done with success.
    done: BTreeMap<&'static str, usize>,
    /// Invariant violations.
    pub violations: Vec<Violation>,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counts = Vec::from_iter(self.done.iter().map(|(what, count)| format!("{count} {what}")));
        f.write_str(&counts.join(", "))
    }
}

/// What the people of a run share.
struct Scene<'a> {
    cluster: &'a Cluster,
    clients: Clients,
    ledger: Ledger,
}

impl Scene<'_> {
    /// Runs a command of the CLI on `node`, and returns its output as JSON.
    fn command(&self, node: usize, line: &str) -> Result<Value, HarnessError> {
        let data = self.cluster.nodes[node].data.to_string_lossy();
        let arguments = Vec::from_iter(line.split(' ').chain(["--output", "json", "--data", &data]));

        let output = self.cluster.run_cli(node, &arguments, "")?;
        serde_json::from_str(&output).map_err(HarnessError::new)
    }

    fn create_partners(&self) -> Result<(), HarnessError> {
        let key = self.cluster.key_file().with_extension("pub");
        let key = key.display();

        let mut our_key = format!(" --our-key-file {key}");
        for partner in PARTNERS {
            let our_side = format!("--our-account {OUR_ACCOUNT}{}", std::mem::take(&mut our_key));
            self.command(
                0,
                &format!("partner create {partner} --key-file {key} {our_side} --wait"),
            )?;
        }

        self.command(0, "settings set --alert-delay 1s --wait").map(drop)
    }

    /// Injects `count` faults, every second one into the node that delivers the uploads of a partner.
    fn inject_faults(&self, count: usize, rng: &mut SimRng, report: &mut Report) -> Result<(), HarnessError> {
        for (round, kind) in OwnerFault::ALL.into_iter().cycle().take(count).enumerate() {
            std::thread::sleep(CALM_TIME);
            let node = match owner(self.cluster, "acme-in", 0) {
                Some(delivering) if round % 2 == 0 => delivering,
                _ => random_node(rng),
            };

            println!("  {kind:?} {}", self.cluster.nodes[node].name);
            let mut fault = inject(self.cluster, kind, node)?;
            std::thread::sleep(FAULT_TIME);
            if round % 4 == 1 {
                self.delete_partner_and_undo((node + 1) % NODES)?;
                *report.done.entry("deletions of a partner undone").or_default() += 1;
            }

            fault.revert(self.cluster, rng, &mut report.violations)?;
            self.cluster.wait_ready(node)?;
        }

        let exits = ActiveFault::default().unexpected_exits(self.cluster);
        report.violations.extend(exits);
        Ok(())
    }
}

fn random_node(rng: &mut SimRng) -> usize {
    rng.below(NODES as u64) as usize
}

/// Repeats `attempt` until it succeeds, for up to [`PATIENCE`].
fn persist<T>(mut attempt: impl FnMut() -> Result<T, HarnessError>) -> Result<T, HarnessError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let result = attempt();
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Options of a run.
#[derive(Debug, Clone, Copy)]
pub struct RunOptions<'a> {
    /// Path of the binary under test.
    pub program: &'a Path,
    /// Working directory of the run.
    pub folder: &'a Path,
    /// Number of faults.
    pub faults: usize,
    /// Determines the choices of the people and the nodes that fail, but not their timing.
    pub seed: u64,
    /// Use a bucket as the storage.
    pub bucket: Option<Store>,
}

/// Starts a cluster, lets people use it during faults, and checks what has become of each file.
///
/// # Errors
/// Fails if the run cannot be completed, or if it proves nothing because something was never done.
pub fn run(options: &RunOptions<'_>) -> Result<Report, HarnessError> {
    let cluster = Cluster::start(&ClusterOptions {
        program: options.program,
        folder: options.folder,
        nodes: NODES,
        learners: 0,
        round_trip: Duration::ZERO,
        loopback: false,
        disks: false,
        clocks: false,
        bucket: options.bucket,
    })?;

    let addresses = Vec::from_iter((0..NODES).map(|node| cluster.net.address(node)));
    let scene = &Scene {
        cluster: &cluster,
        clients: Clients::new(addresses, cluster.key_file()),
        ledger: Ledger::new(&options.folder.join("sent"))?,
    };
    scene.create_partners()?;

    let mut report = Report::default();
    let mut rng = SimRng::new(options.seed);
    let stop = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop_guard = StopOnDrop(stop);
        for habit in Habit::ALL {
            let seed = rng.below(u64::MAX);
            scope.spawn(move || scene.send_files(habit, &mut SimRng::new(seed), stop));
        }
        let seed = rng.below(u64::MAX);
        scope.spawn(move || scene.operate(&mut SimRng::new(seed), stop));

        scene.inject_faults(options.faults, &mut rng, &mut report)
    })?;

    report.done.extend(scene.ledger.count());
    report.violations.extend(scene.check_when_settled()?);
    if report.violations.is_empty() && report.done.values().any(|count| *count == 0) {
        return Err(harness_error!("the run was too short: {report}"));
    }
    Ok(report)
}
