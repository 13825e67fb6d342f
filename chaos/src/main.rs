//! Command line of the simulation. `argosy-chaos-live` runs real nodes.

use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;

use argosy_chaos::invariants::Violation;
use argosy_chaos::output::{EXIT_CODES, OverallResult, print_findings};
use argosy_chaos::sim::{Plan, Scenario, SearchConfig, search, transfers, uploads};
use argosy_cluster::sim::HarnessError;
use clap::{Parser, Subcommand};
use parking_lot::Mutex;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Inject faults into a simulated cluster and check its invariants
#[derive(Parser)]
#[command(name = "argosy-chaos", after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    mode: Mode,
}

#[derive(Subcommand)]
enum Mode {
    /// Run the cluster crate in a deterministic, seeded simulation
    #[command(after_help = EXIT_CODES)]
    Sim(SimArgs),
    /// Run the delivery protocol of transfers in the simulation, with faults of the owner at every step
    #[command(after_help = EXIT_CODES)]
    SimTransfers(Seeds),
    /// Run the records of uploads and the claims with the delivery protocol in the simulation, with faults of any node
    #[command(after_help = EXIT_CODES)]
    SimUploads(Seeds),
}

#[derive(clap::Args)]
struct SimArgs {
    /// Number of seeds to run, one simulated minute each
    #[arg(long, default_value_t = 50)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only this seed
    #[arg(long)]
    seed: Option<u64>,
    /// Scenario to run with each seed
    #[arg(long, value_enum, default_value = "minute")]
    scenario: Scenario,
    /// Number of threads
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Output directory for the report
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

#[derive(clap::Args)]
struct Seeds {
    /// Number of seeds to run, with 12 to 24 faults each
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Run only this seed
    #[arg(long)]
    seed: Option<u64>,
    /// Number of threads
    #[arg(long, default_value_t = 2)]
    jobs: usize,
}

fn main() -> ExitCode {
    let overall = match Arguments::parse().mode {
        Mode::Sim(sim) => run_seeds(&sim),
        Mode::SimTransfers(seeds) => {
            let total = Mutex::new(transfers::Report::default());
            let run = |seed| transfers::run(&transfers::Plan::new(seed)).map(|report| total.lock().add(report));
            let overall = seeds.run("sim-transfers", run);
            let total = total.into_inner();
            overall.max(seeds.conclude(&total, total.check_coverage()))
        }
        Mode::SimUploads(seeds) => {
            let total = Mutex::new(uploads::Report::default());
            let run = |seed| uploads::run(&uploads::Plan::new(seed)).map(|report| total.lock().add(report));
            let overall = seeds.run("sim-uploads", run);
            let total = total.into_inner();
            overall.max(seeds.conclude(&total, total.check_coverage()))
        }
    };
    ExitCode::from(overall.exit_code())
}

fn run_seeds(sim: &SimArgs) -> OverallResult {
    let (first, seeds) = sim.seed.map_or((sim.first, sim.seeds), |seed| (seed, 1));
    let scenario = sim.scenario;

    let results = search(&SearchConfig {
        first_seed: first,
        seeds,
        threads: sim.jobs,
        max_failures: 10,
        plan: Box::new(move |seed| Plan {
            trace: seeds == 1,
            ..scenario.plan(seed)
        }),
        prepare: Box::new(|| {}),
        progress: true,
    });
    print!("{}", results.summary());

    let name = clap::ValueEnum::to_possible_value(&scenario);
    let name = name.map(|value| value.get_name().to_owned()).unwrap_or_default();
    let replay = |seed: u64| format!("cargo run -p argosy-chaos -- sim --scenario {name} --seed {seed}");
    for (label, seeds) in [
        ("failed", &results.failures),
        ("was inconclusive", &results.inconclusive),
    ] {
        for (seed, violations) in seeds {
            println!("seed {seed} {label}; replay: {}", replay(*seed));
            for violation in violations.iter().take(5) {
                println!("  {violation}");
            }
        }
    }

    let file = sim.folder.join("sim.html");
    let page = argosy_chaos::sim::page(&results, replay);
    match std::fs::create_dir_all(&sim.folder).and_then(|()| std::fs::write(&file, page)) {
        Ok(()) => println!("report: {}", file.display()),
        Err(error) => eprintln!("{}: {error}", file.display()),
    }

    OverallResult::from_run(&Ok(results.verdict()))
}

impl Seeds {
    /// Calls `run` with each seed, and prints the violations with the command that replays them.
    fn run(&self, mode: &str, run: impl Fn(u64) -> Result<(), Vec<Violation>> + Sync) -> OverallResult {
        let seeds = Mutex::new(self.seed.map_or(1..=self.seeds, |seed| seed..=seed));
        let next_seed = || seeds.lock().next();
        let overall = Mutex::new(OverallResult::Passed);

        let work = || {
            while let Some(seed) = next_seed() {
                if let Err(violations) = run(seed) {
                    let mut overall = overall.lock();
                    println!("seed {seed} failed; replay: cargo run -p argosy-chaos -- {mode} --seed {seed}");
                    print_findings(&violations, &[]);
                    *overall = OverallResult::Violated;
                }
            }
        };
        thread::scope(|scope| {
            for _ in 1..self.jobs {
                scope.spawn(work);
            }
            work();
        });
        overall.into_inner()
    }

    /// Prints the statistics, and whether the seeds have covered too little.
    fn conclude(&self, total: &impl std::fmt::Display, coverage: Result<(), HarnessError>) -> OverallResult {
        println!("{total}");
        if let (None, Err(error)) = (self.seed, coverage) {
            println!("not checked: {error}; run more seeds");
            return OverallResult::NotRun;
        }
        OverallResult::Passed
    }
}
