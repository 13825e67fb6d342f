//! Runs one seed: repeatedly applies load, cuts the power, reboots and verifies the result.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use argosy_chaos::RunVerdict;
use argosy_chaos::invariants::{Findings, Violation};
use argosy_chaos::oracle::Operation;
use argosy_cluster::sim::{HarnessError, SimRng};

use super::cluster::VmCluster;
use super::disk::{LossMode, LossStats};
use super::limits::{FLUSH_WAIT_TIMEOUT, LOAD_JITTER_MS, MAX_STARTUP_CUT_DELAY_MS, MIN_LOAD_MS};
use super::machine::{Machine, NodeSetup};
use super::verify::{self, CheckCounts};
use super::{report, workload};
use crate::workload::load::LoadContext;

/// Number of concurrent admin API clients per machine.
const ADMIN_CLIENTS: u64 = 2;
/// Number of concurrent upload clients per machine.
const UPLOAD_CLIENTS: u64 = 2;

/// A bug to inject, to prove that the harness detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum PowerCutBug {
    /// The disk acknowledges flushes before the data is durable, as if the node replied before syncing.
    AckBeforeFlush,
    /// The storage uses `relaxed` durability and does not sync uploads, but clients still expect them to be durable.
    RelaxedStorage,
}

/// Configuration of a power-cut run.
#[derive(Debug, Clone)]
pub struct PowerCutConfig {
    /// Determines the timing and loss mode of each cut. The timing of the machines themselves is not deterministic.
    pub seed: u64,
    /// Number of power cuts.
    pub cuts: usize,
    /// Number of machines. All of them lose power at the same time.
    pub nodes: usize,
    /// Path of the binary under test.
    pub program: PathBuf,
    /// Path of the guest kernel. Defaults to the newest one in `/boot`.
    pub kernel: Option<PathBuf>,
    /// QEMU accelerator.
    pub accelerator: String,
    /// Directory for all working files and the report.
    pub folder: PathBuf,
    /// Bug to inject, if any.
    pub injected_bug: Option<PowerCutBug>,
}

/// Record of one power cut.
#[derive(Debug, Clone)]
pub struct PowerCut {
    /// Sequence number, starting at 1.
    pub number: usize,
    /// Time of the cut, relative to the start of the first load phase.
    pub at: Duration,
    /// Time at which all nodes were ready again, on the same clock. Equals `at` if they did not recover.
    pub recovered_at: Duration,
    /// How unflushed writes were treated.
    pub loss_mode: LossMode,
    /// Whether the guest kernel wrote back dirty pages quickly.
    pub eager: bool,
    /// Loss statistics of each disk.
    pub loss_stats: Vec<LossStats>,
    /// Whether the power was cut a second time during startup.
    pub cut_during_startup: bool,
    /// Number of uploads acknowledged since the previous cut.
    pub uploads: u64,
    /// Number of configuration changes acknowledged since the previous cut.
    pub changes: usize,
    /// Time from power-on until all nodes were ready.
    pub ready_after: Duration,
    /// Number of invariant violations.
    pub violations: usize,
}

impl PowerCut {
    /// Returns a one-line summary.
    pub fn summary(&self) -> String {
        let sum = |field: fn(&LossStats) -> usize| self.loss_stats.iter().map(field).sum::<usize>();
        let pending: u64 = self.loss_stats.iter().map(|stats| stats.pending_bytes).sum();
        format!(
            "cut {} at {:.1} s, {}, {}: {} KiB unflushed, {} sectors kept, {} lost; {} flushes, {} uploads and \
            {} changes acknowledged before the cut; {}ready after {:.1} s: {}",
            self.number,
            self.at.as_secs_f64(),
            if self.eager {
                "eager writeback"
            } else {
                "lazy writeback"
            },
            self.loss_mode.name(),
            pending / 1024,
            sum(|stats| stats.surviving_sectors),
            sum(|stats| stats.lost_sectors),
            self.loss_stats.iter().map(|stats| stats.flushes).sum::<u64>(),
            self.uploads,
            self.changes,
            if self.cut_during_startup {
                "cut again during startup, "
            } else {
                ""
            },
            self.ready_after.as_secs_f64(),
            match self.violations {
                0 => "no violations".to_owned(),
                violations => format!("{violations} violations"),
            },
        )
    }
}

/// Result of a power-cut run.
#[derive(Debug, Default)]
pub struct PowerCutReport {
    /// All power cuts, in order.
    pub cuts: Vec<PowerCut>,
    /// All admin API operations.
    pub operations: Vec<Operation>,
    /// Number of acknowledged uploads, and number of sessions that failed partway through their uploads.
    pub uploads: (u64, u64),
    /// Number of acknowledged configuration changes.
    pub changes: usize,
    /// Invariant violations.
    pub violations: Vec<Violation>,
    /// Inconclusive checks, with their reasons.
    pub inconclusive: Vec<Violation>,
    /// Total duration, including the setup of the machines.
    pub duration: Duration,
}

impl PowerCutReport {
    /// Returns the overall verdict.
    pub fn verdict(&self) -> RunVerdict {
        RunVerdict::from_findings(&self.violations, &self.inconclusive)
    }

    /// Returns a one-line summary.
    pub fn summary(&self) -> String {
        let mut ready: Vec<Duration> = self.cuts.iter().map(|cut| cut.ready_after).collect();
        ready.sort_unstable();
        format!(
            "{} cuts; {} uploads acknowledged, {} sessions interrupted; {} operations, \
            {} changes acknowledged; ready after {:.1} s (median); {} violations, {} inconclusive; {:.0} s",
            self.cuts.len(),
            self.uploads.0,
            self.uploads.1,
            self.operations.len(),
            self.changes,
            ready.get(ready.len() / 2).copied().unwrap_or_default().as_secs_f64(),
            self.violations.len(),
            self.inconclusive.len(),
            self.duration.as_secs_f64(),
        )
    }
}

/// Runs the power-cut test and writes the HTML report.
///
/// # Errors
/// Fails if the test cannot be run. Invariant violations are not errors; they are part of the returned report.
pub fn run(config: &PowerCutConfig) -> Result<PowerCutReport, HarnessError> {
    let started = Instant::now();
    let mut cluster = VmCluster::start(config)?;
    println!(
        "  {} nodes ready after {:.1} s",
        config.nodes,
        started.elapsed().as_secs_f64()
    );

    let load = LoadContext::new(cluster.apis.clone());
    let mut rng = SimRng::new(config.seed);
    let mut run_report = PowerCutReport::default();
    let mut state = RestartState {
        check_counts: CheckCounts::new(),
        eager: false,
        last: false,
    };

    for number in 1..=config.cuts {
        let before = (upload_counts(&cluster).0, load.history.acknowledged());
        load_until_cut(config, &mut cluster, &load, number, &mut rng);

        let at = load.started.elapsed();
        let mut cut = PowerCut {
            number,
            at,
            recovered_at: at,
            loss_mode: LossMode::for_round(config.seed.wrapping_add(number as u64)),
            eager: state.eager,
            loss_stats: Vec::new(),
            cut_during_startup: rng.below(4) == 0,
            uploads: upload_counts(&cluster).0 - before.0,
            changes: load.history.acknowledged() - before.1,
            ready_after: Duration::ZERO,
            violations: 0,
        };

        state.eager = rng.below(3) != 0;
        state.last = number == config.cuts;
        let findings = restart_and_verify(&mut cluster, &load, &mut cut, &mut state, &mut rng)?;
        cut.violations = findings.violations.len();
        println!("  {}", cut.summary());
        run_report.cuts.push(cut);

        // Each verification covers all operations so far, so it replaces the previous result.
        run_report.violations = findings.violations;
        run_report.inconclusive = findings.inconclusive;

        if !run_report.violations.is_empty() {
            save_disks(config, &mut cluster)?;
            break;
        }
    }

    run_report.operations = load.history.operations();
    run_report.changes = load.history.acknowledged();
    run_report.uploads = upload_counts(&cluster);
    run_report.duration = started.elapsed();

    report::write(config, &run_report)?;
    Ok(run_report)
}

/// Returns the number of acknowledged uploads and of interrupted sessions, summed over all machines.
fn upload_counts(cluster: &VmCluster) -> (u64, u64) {
    let per_machine = cluster.files.iter().map(|files| {
        let results = files.results();
        (results.transfers.acknowledged, results.transfers.failed)
    });
    per_machine.fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1))
}

/// Applies load to every machine for a random time, then cuts the power while the load is still running.
fn load_until_cut(
    config: &PowerCutConfig,
    cluster: &mut VmCluster,
    load: &LoadContext,
    round: usize,
    rng: &mut SimRng,
) {
    load.stop.store(false, Ordering::Relaxed);

    let duration = Duration::from_millis(MIN_LOAD_MS + rng.below(LOAD_JITTER_MS));
    // At most times a disk has little unflushed data, so three out of four cuts are timed to interrupt a flush.
    let in_flush = rng.below(4) != 0;

    let VmCluster { machines, files, .. } = cluster;
    std::thread::scope(|scope| {
        for (index, files) in files.iter().enumerate() {
            let first = (round * 100 + index * 10) as u64;
            for process in first..first + ADMIN_CLIENTS {
                scope.spawn(move || load.run_admin_client(process, config.seed));
            }
            for process in first..first + UPLOAD_CLIENTS {
                scope.spawn(move || workload::upload(files, load, process, config.seed));
            }
        }

        std::thread::sleep(duration);
        if in_flush {
            wait_for_flush(machines);
        }
        machines.iter_mut().for_each(Machine::power_off);
        load.stop.store(true, Ordering::Relaxed);
    });
}

/// Waits until any machine issues a flush with pending writes.
fn wait_for_flush(machines: &[Machine]) {
    machines.iter().for_each(|machine| machine.disk().arm());
    let deadline = Instant::now() + FLUSH_WAIT_TIMEOUT;
    while Instant::now() < deadline && !machines.iter().any(|machine| machine.disk().is_triggered()) {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// State that controls the restart and verification after a power cut.
struct RestartState {
    check_counts: CheckCounts,
    /// Whether the guest kernel writes back dirty pages quickly after the next boot.
    eager: bool,
    /// Whether this is the last cut, after which all files are verified.
    last: bool,
}

/// Applies the write loss, reboots all machines and checks the invariants.
fn restart_and_verify(
    cluster: &mut VmCluster,
    load: &LoadContext,
    cut: &mut PowerCut,
    state: &mut RestartState,
    rng: &mut SimRng,
) -> Result<Findings, HarnessError> {
    cut.loss_stats = apply_loss(cluster, cut.loss_mode, rng);

    if cut.cut_during_startup {
        power_on(cluster, state.eager)?;
        std::thread::sleep(Duration::from_millis(rng.below(MAX_STARTUP_CUT_DELAY_MS)));
        cluster.machines.iter_mut().for_each(Machine::power_off);
        cut.loss_stats.extend(apply_loss(cluster, cut.loss_mode, rng));
    }

    power_on(cluster, state.eager)?;
    let started = Instant::now();
    for index in 0..cluster.machines.len() {
        if let Err(error) = cluster.wait_ready(index) {
            return if error.contains("GUEST cannot mount") {
                // No invariant covers a file system that can no longer be mounted.
                Err(error)
            } else {
                Ok(recovery_failure(error.to_string()))
            };
        }
    }

    cut.ready_after = started.elapsed();
    cut.recovered_at = load.started.elapsed();

    let result = verify::after_cut(cluster, load, &mut state.check_counts, state.last);
    Ok(result.unwrap_or_else(|error| recovery_failure(error.to_string())))
}

/// Returns the violation for a node that does not start or does not respond.
fn recovery_failure(error: String) -> Findings {
    Findings {
        violations: vec![Violation::new("recovery-time", error)],
        ..Findings::default()
    }
}

fn power_on(cluster: &mut VmCluster, eager: bool) -> Result<(), HarnessError> {
    let mut machines = cluster.machines.iter_mut();
    machines.try_for_each(|machine| machine.power_on(&NodeSetup::Init, eager))
}

fn apply_loss(cluster: &VmCluster, loss_mode: LossMode, rng: &mut SimRng) -> Vec<LossStats> {
    cluster
        .machines
        .iter()
        .map(|machine| machine.apply_loss(loss_mode, rng))
        .collect()
}

/// Stops the machines after a violation and saves their disk images for debugging.
fn save_disks(config: &PowerCutConfig, cluster: &mut VmCluster) -> Result<(), HarnessError> {
    for machine in &mut cluster.machines {
        machine.power_off();
        let file = config.folder.join(format!("{}.img", machine.name));
        machine.disk().save(&file)?;
        println!("  saved the disk of {} to {}", machine.name, file.display());
    }
    Ok(())
}
