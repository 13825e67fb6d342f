//! Faults of a storage's own disks and of a clock, on real nodes with a folder or with Garage.
//!
//! A run injects one fault under load, heals it, waits until the service has returned, and reads back every file.

mod faults;
mod garage;
mod read_back;
mod workload;

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use argosy_chaos::invariants::Violation;
use argosy_cluster::sim::HarnessError;
use serde_json::{Value, json};

pub use self::faults::StorageFault;
use self::garage::Garage;
use self::workload::{Counts, Workload};
use super::cluster::{Cluster, ClusterOptions};
use super::faults::disk::Disk;
use super::faults::nemesis::ActiveFault;
use super::limits::POLL_INTERVAL;
use super::run::StopOnDrop;

/// Number of nodes.
const NODES: usize = 3;
const MIB: u64 = 1024 * 1024;
/// Size of each disk of the storage, in bytes. It exceeds the total that a run uploads.
const DISK_BYTES: u64 = 2048 * MIB;
/// The storage's `reserve`, in bytes. It is small, so that uploads fill the disks soon if it does not work.
const RESERVE_BYTES: u64 = 16 * MIB;
/// Time allowed for the service to return. A blocked transfer waits up to a minute before it tries again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

/// Options of a run.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// The fault to inject.
    pub fault: StorageFault,
    /// Path of Garage's binary. Without it, the storage is a folder.
    pub garage: Option<PathBuf>,
    /// Path of the binary under test.
    pub program: PathBuf,
    /// Working directory of the run.
    pub folder: PathBuf,
}

/// Results of a run.
#[derive(Debug)]
pub struct Report {
    counts: Counts,
    /// Number of files that were read back and compared.
    compared: usize,
    duration: Duration,
    /// Invariant violations.
    pub violations: Vec<Violation>,
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} uploads acknowledged and {} failed, {} of {} races won, {} files read back, {} violations, in {} s",
            self.counts.acknowledged.iter().sum::<u64>(),
            self.counts.failed,
            self.counts.races_won,
            self.counts.races,
            self.compared,
            self.violations.len(),
            self.duration.as_secs(),
        )
    }
}

/// What holds the files of the storage under test.
enum Storage {
    /// A file system that is mounted at the storage's root.
    Folder(Disk),
    Garage(Garage),
}

/// Starts the nodes and the storage.
fn start(options: &RunOptions) -> Result<(Cluster, Storage), HarnessError> {
    let cluster_options = ClusterOptions {
        program: &options.program,
        folder: &options.folder,
        nodes: NODES,
        learners: 0,
        round_trip: Duration::ZERO,
        // With a network namespace, each process also gets a mount namespace of its own.
        loopback: false,
        disks: false,
        clocks: options.fault == StorageFault::FastClock,
        bucket: None,
    };

    let Some(program) = &options.garage else {
        let root = options.folder.join("files");
        let disk = Disk::new(&root, DISK_BYTES)?;
        let cluster = Cluster::start_nodes(&cluster_options)?;
        cluster.configure(&json!({"root": root, "reserve": RESERVE_BYTES}))?;
        return Ok((cluster, Storage::Folder(disk)));
    };

    let cluster = Cluster::start_nodes(&cluster_options)?;
    let garage = Garage::start(program, &cluster)?;

    let mut spec = Garage::storage_spec();
    spec["reserve"] = Value::from(RESERVE_BYTES);
    spec["garage"] = garage.admin_spec()?;
    cluster.configure(&spec)?;

    Ok((cluster, Storage::Garage(garage)))
}

/// Polls `condition` for up to [`RECOVERY_TIMEOUT`].
fn wait_until(description: &str, condition: impl Fn() -> bool) -> Result<(), Violation> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    while !condition() {
        if Instant::now() > deadline {
            let message = format!("timed out waiting until {description}");
            return Err(Violation::new("recovery-time", message));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Starts a cluster, injects the fault under load, heals it, and checks every file.
///
/// # Errors
/// Fails if the run cannot be completed, or if the fault had no effect.
pub fn run(options: &RunOptions) -> Result<Report, HarnessError> {
    let started = Instant::now();
    let (cluster, storage) = start(options)?;
    let mut workload = Workload::create(&cluster)?;
    workload.appends = matches!(storage, Storage::Garage(_));

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop_guard = StopOnDrop(&stop);
        workload.spawn(scope, &stop);
        let served = workload.await_service();
        served.map_err(|violation| HarnessError::new(format!("before the fault: {}", violation.message)))?;
        faults::inject_and_heal(options.fault, &storage, &workload)?;
        workload.log("the fault is healed");
        workload.record(workload.await_service());
        Ok::<_, HarnessError>(())
    })?;

    workload.log("reading back");
    let compared = read_back::check(&workload)?;
    let mut violations = workload.take_violations()?;
    violations.extend(ActiveFault::default().unexpected_exits(&cluster));

    let lines: String = violations.iter().map(|violation| format!("{violation}\n")).collect();
    std::fs::write(options.folder.join("violations.log"), lines).map_err(HarnessError::new)?;

    Ok(Report {
        counts: workload.counts(),
        compared,
        duration: started.elapsed(),
        violations,
    })
}
