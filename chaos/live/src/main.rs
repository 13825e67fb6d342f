//! Command line of the chaos harness for real nodes. `argosy-chaos` runs the simulation.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use argosy_chaos::RunVerdict;
use argosy_chaos::invariants::Violation;
use argosy_chaos::output::{EXIT_CODES, OverallResult, print_findings};
use argosy_chaos_live::storage::{self, StorageFault};
use argosy_chaos_live::{self as live, Nemesis, power};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use clap::{Parser, Subcommand};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Inject faults into a cluster of real nodes and check its invariants
#[derive(Parser)]
#[command(name = "argosy-chaos-live", after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    mode: Mode,
}

#[derive(Subcommand)]
enum Mode {
    /// Run the real binary with real clients, in network namespaces or behind loopback proxies
    #[command(after_help = EXIT_CODES)]
    Cluster(ClusterArgs),
    /// Run the real binary in virtual machines and cut the power under load (requires root)
    #[command(after_help = EXIT_CODES)]
    Power(PowerArgs),
    /// Kill, pause and isolate the real node that runs a transfer
    #[command(after_help = EXIT_CODES)]
    Transfers(TransfersArgs),
    /// Let people cancel, repeat, rename, delete, resend and undo while nodes fail, and account for every file
    #[command(after_help = EXIT_CODES)]
    People(PeopleArgs),
    /// Fill, break and unmount the disks of a storage, or set a clock fast, and read back every file (requires root)
    #[command(after_help = EXIT_CODES)]
    Storage(StorageArgs),
}

#[derive(clap::Args)]
struct StorageArgs {
    /// Fault to inject; repeat the option to run several in sequence [default: all]
    #[arg(long, value_enum)]
    fault: Vec<StorageFault>,
    /// Store the files on three nodes of this Garage binary instead of in a folder
    #[arg(long, value_name = "PROGRAM")]
    garage: Option<PathBuf>,
    /// Path of the binary under test
    #[arg(long, default_value = "target/debug/argosy")]
    program: PathBuf,
    /// Output directory for data and logs
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

#[derive(clap::Args)]
struct TransfersArgs {
    /// Store the files in a bucket whose requests sometimes fail; `tests/run` installs the servers
    #[arg(long, value_enum)]
    bucket: Option<live::bucket::Store>,
    /// Number of faults
    #[arg(long, default_value_t = 20)]
    faults: usize,
    /// Path of the binary under test
    #[arg(long, default_value = "target/debug/argosy")]
    program: PathBuf,
    /// Output directory for data and logs
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

#[derive(clap::Args)]
struct PeopleArgs {
    /// Store the files in a bucket; `tests/run` installs the servers
    #[arg(long, value_enum)]
    bucket: Option<live::bucket::Store>,
    /// Number of faults
    #[arg(long, default_value_t = 6)]
    faults: usize,
    /// Seed of the people's choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Path of the binary under test
    #[arg(long, default_value = "target/debug/argosy")]
    program: PathBuf,
    /// Output directory for data and logs
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

#[derive(clap::Args)]
struct PowerArgs {
    /// Number of seeds to run
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of power cuts per seed
    #[arg(long, default_value_t = 5)]
    cuts: usize,
    /// Number of virtual machines; all lose power at the same time
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// Bug to inject; the run is then expected to report a violation
    #[arg(long, value_enum)]
    injected_bug: Option<power::PowerCutBug>,
    /// Guest kernel image, installed or in an extracted package [default: the newest in /boot]
    #[arg(long)]
    kernel: Option<PathBuf>,
    /// QEMU accelerator: `tcg` works everywhere, `kvm` where available
    #[arg(long, default_value = "tcg")]
    accelerator: String,
    /// Path of the binary under test
    #[arg(long, default_value = "target/debug/argosy")]
    program: PathBuf,
    /// Output directory for data, logs and reports
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

#[derive(clap::Args)]
struct ClusterArgs {
    /// Fault to inject; repeat the option to run several scenarios in sequence
    #[arg(long, value_enum)]
    scenario: Vec<Nemesis>,
    /// Run all scenarios
    #[arg(long)]
    all: bool,
    /// Duration of each run, in minutes
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Seeds per scenario [default: 1; with --all, 3, or 10 if the leader is killed, paused or partitioned]
    #[arg(long)]
    seeds: Option<u64>,
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of nodes [default: 3; with --all, 5 for scenarios that would duplicate another one on 3 nodes]
    #[arg(long)]
    nodes: Option<usize>,
    /// Use loopback addresses behind proxies even if network namespaces are available
    #[arg(long)]
    loopback: bool,
    /// Store the files in a bucket whose requests sometimes fail; `tests/run` installs the servers
    #[arg(long, value_enum)]
    bucket: Option<live::bucket::Store>,
    /// Encrypt the storage
    #[arg(long)]
    encrypted: bool,
    /// Path of the binary under test
    #[arg(long, default_value = "target/debug/argosy")]
    program: PathBuf,
    /// Output directory for data, logs and reports
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

fn main() -> ExitCode {
    let overall = match Arguments::parse().mode {
        Mode::Cluster(options) => run_cluster(&options),
        Mode::Power(options) => run_power(&options),
        Mode::Transfers(options) => run_transfers(&options).unwrap_or_else(|error| {
            eprintln!("the transfer scenario could not be run: {error}");
            OverallResult::NotRun
        }),
        Mode::People(options) => run_people(&options).unwrap_or_else(|error| {
            eprintln!("the scenario with people could not be run: {error}");
            OverallResult::NotRun
        }),
        Mode::Storage(options) => run_storage(&options),
    };
    ExitCode::from(overall.exit_code())
}

fn run_transfers(options: &TransfersArgs) -> Result<OverallResult, HarnessError> {
    let folder = recreate_dir(&options.folder.join("transfers"))?;
    let report = live::transfers::run(&absolute(&options.program)?, &folder, options.faults, options.bucket)?;
    println!("{report}");
    Ok(conclude(&report.violations, &folder))
}

fn run_people(options: &PeopleArgs) -> Result<OverallResult, HarnessError> {
    let folder = recreate_dir(&options.folder.join("people"))?;
    let report = live::people::run(&live::people::RunOptions {
        program: &absolute(&options.program)?,
        folder: &folder,
        faults: options.faults,
        seed: options.seed,
        bucket: options.bucket,
    })?;
    println!("{report}");
    Ok(conclude(&report.violations, &folder))
}

/// Prints the violations of a run, or removes its data in `folder` if there are none.
fn conclude(violations: &[Violation], folder: &Path) -> OverallResult {
    print_findings(violations, &[]);
    if !violations.is_empty() {
        println!("  files and logs: {}", folder.display());
        return OverallResult::Violated;
    }
    remove_run_data(folder);
    OverallResult::Passed
}

fn run_storage(options: &StorageArgs) -> OverallResult {
    let faults = if options.fault.is_empty() {
        clap::ValueEnum::value_variants()
    } else {
        options.fault.as_slice()
    };
    let mut overall = OverallResult::Passed;
    for fault in faults {
        let outcome = run_storage_once(options, *fault);
        if let Err(error) = &outcome {
            eprintln!("{fault} could not be run: {error}");
        }
        overall = overall.max(OverallResult::from_run(&outcome));
    }
    overall
}

fn run_storage_once(options: &StorageArgs, fault: StorageFault) -> Result<RunVerdict, HarnessError> {
    let kind = if options.garage.is_some() { "garage" } else { "folder" };
    println!("{fault}, {kind}");
    let folder = options.folder.join(format!("{fault}-{kind}"));
    live::unmount_leftovers(&folder);
    let folder = recreate_dir(&folder)?;
    let report = storage::run(&storage::RunOptions {
        fault,
        garage: options.garage.as_deref().map(absolute).transpose()?,
        program: absolute(&options.program)?,
        folder: folder.clone(),
    })?;
    println!("  {report}");
    print_findings(&report.violations, &[]);
    if !report.violations.is_empty() {
        println!("  files and logs: {}", folder.display());
        return Ok(RunVerdict::Violated);
    }
    remove_run_data(&folder);
    Ok(RunVerdict::Passed)
}

/// Returns the cluster size for `nemesis`.
fn node_count(options: &ClusterArgs, nemesis: Nemesis) -> usize {
    options
        .nodes
        .unwrap_or(if options.all { nemesis.default_nodes() } else { 3 })
}

/// Lists the runs ordered by seed, so that a session that is interrupted early has still covered every nemesis.
fn planned_runs(options: &ClusterArgs) -> Vec<(u64, Nemesis)> {
    let scenarios = if options.all {
        let applies = |nemesis: &Nemesis| !(options.bucket.is_some() && nemesis.needs_posix_storage());
        Nemesis::ALL.into_iter().filter(applies).collect()
    } else {
        options.scenario.clone()
    };
    let seeds = |nemesis: Nemesis| {
        options
            .seeds
            .unwrap_or(if options.all { nemesis.default_seeds() } else { 1 })
    };
    let seeds_of = |nemesis| (0..seeds(nemesis)).map(move |offset| (options.seed + offset, nemesis));
    let mut runs: Vec<_> = scenarios.into_iter().flat_map(seeds_of).collect();
    runs.sort_by_key(|(seed, _)| *seed);
    runs
}

fn run_cluster(options: &ClusterArgs) -> OverallResult {
    let runs = planned_runs(options);
    if runs.is_empty() {
        eprintln!("specify --scenario NAME or --all");
        return OverallResult::NotRun;
    }

    // Clean up the mounts of all earlier runs, unless another harness is running and may still be using some of them.
    if live::other_harnesses().is_empty() {
        live::unmount_leftovers(&options.folder);
    }

    let mut overall = OverallResult::Passed;
    let mut index = live::RunIndex::default();
    for (position, (seed, nemesis)) in runs.iter().enumerate() {
        println!("run {} of {}", position + 1, runs.len());
        let outcome = run_cluster_once(options, *nemesis, *seed);
        if let Err(error) = &outcome {
            eprintln!("{} seed {seed} could not be run: {error}", nemesis.name());
        }

        index.add(*nemesis, *seed, &outcome);
        // Write the index after every run, so that an interrupted session keeps its results.
        if let Err(error) = index.write(&options.folder) {
            eprintln!("{error}");
        }

        overall = overall.max(OverallResult::from_run(&outcome.map(|result| result.verdict())));
    }

    println!("\n{}", index.table());
    println!("all reports: {}", options.folder.join("index.html").display());
    overall
}

/// Runs one nemesis with one seed and prints the result.
fn run_cluster_once(options: &ClusterArgs, nemesis: Nemesis, seed: u64) -> Result<live::RunResult, HarnessError> {
    if options.bucket.is_some() && nemesis.needs_posix_storage() {
        return Err(harness_error!("the scenario needs a file system; omit --bucket"));
    }

    let folder = options.folder.join(format!("{}-{seed}", nemesis.name()));
    live::unmount_leftovers(&folder);
    let folder = recreate_dir(&folder)?;

    let nodes = node_count(options, nemesis);
    println!(
        "{} seed {seed}: {nodes} nodes, {} minutes",
        nemesis.name(),
        options.minutes
    );

    let result = live::run(&live::RunOptions {
        nemesis,
        seed,
        duration: Duration::from_secs_f64(options.minutes * 60.0),
        nodes,
        loopback: options.loopback,
        bucket: options.bucket,
        encrypted: options.encrypted,
        program: absolute(&options.program)?,
        folder: folder.clone(),
    })?;

    println!("{}", result.summary());
    if let Some(reason) = &result.not_run {
        println!("  could not be run to completion: {reason}");
    }
    print_findings(&result.violations, &result.inconclusive);
    if !result.violations.is_empty() {
        println!("  to reproduce: {}", replay_command(options, nemesis, seed));
    }
    println!("  report: {}", folder.join("report.html").display());

    if matches!(result.verdict(), RunVerdict::Passed | RunVerdict::Inconclusive) {
        remove_run_data(&folder);
    }

    Ok(result)
}

/// Returns the command that repeats a run. The random choices are the same, but the timing of a real cluster varies.
fn replay_command(options: &ClusterArgs, nemesis: Nemesis, seed: u64) -> String {
    let name = nemesis.name();
    let program = options.program.display();
    let minutes = options.minutes;
    let nodes = node_count(options, nemesis);
    let loopback = if options.loopback { " --loopback" } else { "" };
    let encrypted = if options.encrypted { " --encrypted" } else { "" };
    let bucket = options
        .bucket
        .map(|store| format!(" --bucket {store:?}").to_lowercase())
        .unwrap_or_default();
    format!(
        "cargo run -p argosy-chaos-live -- cluster --scenario {name} --seed {seed} --minutes {minutes} --nodes {nodes}{loopback} \
         --program {program}{bucket}{encrypted}"
    )
}

/// Deletes everything except the logs and the report. The rest takes half a gigabyte per run and is not needed for
/// diagnosis.
fn remove_run_data(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let keep = path
            .extension()
            .is_some_and(|extension| extension == "log" || extension == "html");
        drop(if path.is_dir() {
            std::fs::remove_dir_all(&path)
        } else if keep {
            Ok(())
        } else {
            std::fs::remove_file(&path)
        });
    }
}

fn run_power(options: &PowerArgs) -> OverallResult {
    let seeds = options.seed..options.seed + options.seeds;
    let outcomes = seeds.map(|seed| {
        let outcome = run_power_once(options, seed);
        if let Err(error) = &outcome {
            eprintln!("power cuts, seed {seed}, could not be run: {error}");
        }
        OverallResult::from_run(&outcome)
    });
    outcomes.max().unwrap_or(OverallResult::NotRun)
}

/// Runs the power-cut test with one seed and returns the verdict.
fn run_power_once(options: &PowerArgs, seed: u64) -> Result<RunVerdict, HarnessError> {
    println!(
        "power cuts, seed {seed}: {} nodes, {} cuts",
        options.nodes, options.cuts
    );
    let folder = recreate_dir(&options.folder.join(format!("power-{seed}")))?;
    let result = power::run(&power::PowerCutConfig {
        seed,
        cuts: options.cuts,
        nodes: options.nodes,
        program: absolute(&options.program)?,
        kernel: options.kernel.clone(),
        accelerator: options.accelerator.clone(),
        folder: folder.clone(),
        injected_bug: options.injected_bug,
    })?;
    println!("  {}", result.summary());
    print_findings(&result.violations, &result.inconclusive);
    println!("  report: {}", folder.join("report.html").display());
    Ok(result.verdict())
}

fn absolute(path: &Path) -> Result<PathBuf, HarnessError> {
    std::fs::canonicalize(path).map_err(|error| harness_error!("{}: {error}", path.display()))
}

/// Creates an empty directory, replacing any existing one, and returns its absolute path.
fn recreate_dir(folder: &Path) -> Result<PathBuf, HarnessError> {
    drop(std::fs::remove_dir_all(folder));
    std::fs::create_dir_all(folder).map_err(|error| harness_error!("{}: {error}", folder.display()))?;
    absolute(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_cluster_args(args: &str) -> ClusterArgs {
        let args = ["argosy-chaos-live", "cluster"]
            .into_iter()
            .chain(args.split_whitespace());
        match Arguments::try_parse_from(args).map(|arguments| arguments.mode) {
            Ok(Mode::Cluster(options)) => options,
            _ => panic!("the arguments are not a valid `cluster` command"),
        }
    }

    #[test]
    fn all_runs_three_seeds_and_ten_for_leader_faults() {
        let count = |args: &str| planned_runs(&parse_cluster_args(args)).len();
        assert_eq!(count("--all"), 24 * 3 + 3 * 10);
        assert_eq!(count("--all --seeds 1"), Nemesis::ALL.len());
        assert_eq!(count("--all --seeds 1 --bucket minio"), Nemesis::ALL.len() - 3);
        assert_eq!(count("--scenario loss"), 1);
        assert_eq!(count(""), 0);
    }

    #[test]
    fn replay_command_repeats_same_run() {
        let first = parse_cluster_args("--all --minutes 0.5 --nodes 5 --loopback --program a/b");
        let command = replay_command(&first, Nemesis::Loss, 7);
        let args = command.split_once(" cluster ").map(|(_, args)| args);
        let other = parse_cluster_args(args.unwrap_or_default());
        assert_eq!(planned_runs(&other), [(7, Nemesis::Loss)]);
        assert_eq!((other.minutes, other.nodes, other.loopback), (0.5, Some(5), true));
        assert_eq!(other.program, first.program);
    }

    #[test]
    fn all_uses_five_nodes_where_three_are_too_few() {
        let all = parse_cluster_args("--all");
        let five = |nemesis: &Nemesis| node_count(&all, *nemesis) == 5;
        let with_five: Vec<_> = Nemesis::ALL.into_iter().filter(five).collect();
        assert_eq!(with_five, [Nemesis::KillMinority, Nemesis::PartitionHalves]);
        assert_eq!(
            node_count(&parse_cluster_args("--all --nodes 3"), Nemesis::KillMinority),
            3
        );
        assert_eq!(
            node_count(&parse_cluster_args("--scenario kill-minority"), Nemesis::KillMinority),
            3
        );
        let command = replay_command(&all, Nemesis::PartitionHalves, 2);
        assert!(command.contains("--nodes 5"), "{command}");
    }
}
