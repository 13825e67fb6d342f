//! The command line of the chaos harness: `sim` for simulated clusters, `live` for real ones, `power` for power cuts.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use argosy_chaos::Word;
use argosy_chaos::invariants::Broken;
use argosy_chaos::live::{self, Nemesis, power};
use argosy_chaos::sim::{Asked, Plan, Scenario, search};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use clap::{Parser, Subcommand};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How many breaks of one promise are printed; the report has all.
const SHOWN_OF_EACH: usize = 3;

/// What the exit code says, and what it does not.
const EXIT_CODES: &str = "\
Exit code: 1 where a promise was broken, else 2 where a run could not be made, else 0. It is 0 too where none was broken
and some could not be judged, as on a busy machine: only the output and the report tell that from all promises kept.";

/// Breaks a cluster on purpose and judges what it promised.
#[derive(Parser)]
#[command(name = "argosy-chaos", after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    level: Level,
}

#[derive(Subcommand)]
enum Level {
    /// The cluster crate on simulated time; one seed derives a run.
    #[command(after_help = EXIT_CODES)]
    Sim(Sim),
    /// The real binary: processes in network namespaces, or on loopback addresses behind proxies; real clients.
    #[command(after_help = EXIT_CODES)]
    Live(Live),
    /// The real binary in virtual machines, as root: the power is cut under load.
    #[command(after_help = EXIT_CODES)]
    Power(Power),
}

#[derive(clap::Args)]
struct Power {
    /// How many seeds.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many cuts for each.
    #[arg(long, default_value_t = 5)]
    cuts: usize,
    /// How many machines, all cut at once.
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// A bug that must be caught: then the verdict is that a promise was broken.
    #[arg(long, value_enum)]
    planted: Option<power::Planted>,
    /// The kernel of the machines; the newest in /boot by default.
    #[arg(long)]
    kernel: Option<PathBuf>,
    /// How QEMU runs them: `tcg` anywhere, `kvm` where it is there.
    #[arg(long, default_value = "tcg")]
    accelerator: String,
    /// The program under test.
    #[arg(long, default_value = "target/debug/argosy")]
    program: PathBuf,
    /// Where folders, logs and reports go.
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

#[derive(clap::Args)]
struct Live {
    /// What is done to the cluster; several are run one after the other.
    #[arg(long, value_enum)]
    scenario: Vec<Nemesis>,
    /// All of them.
    #[arg(long)]
    all: bool,
    /// How long each goes on.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// How many seeds of each; by default 1, with --all 3, and 10 where the leader is killed, paused or cut off.
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many nodes; by default 3, with --all 5 where three would show what another nemesis does.
    #[arg(long)]
    nodes: Option<usize>,
    /// Loopback addresses behind proxies, even where network namespaces are allowed.
    #[arg(long)]
    loopback: bool,
    /// The program under test.
    #[arg(long, default_value = "target/debug/argosy")]
    program: PathBuf,
    /// Where folders, logs and reports go.
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

#[derive(clap::Args)]
struct Sim {
    /// How many seeds, a simulated minute each.
    #[arg(long, default_value_t = 50)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// What each seed runs.
    #[arg(long, value_enum, default_value = "minute")]
    scenario: Scenario,
    /// Threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Where the report goes.
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

/// How it all ended, the worst last: a broken promise is told whatever else could not be run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Kept,
    NotRun,
    Broken,
}

impl End {
    fn of(done: &Result<Word, HarnessError>) -> Self {
        match done {
            Ok(Word::Kept | Word::NotAllJudged) => Self::Kept,
            Ok(Word::Broken) => Self::Broken,
            Ok(Word::NotRun) | Err(_) => Self::NotRun,
        }
    }

    fn code(self) -> u8 {
        match self {
            Self::Kept => 0,
            Self::Broken => 1,
            Self::NotRun => 2,
        }
    }
}

fn main() -> ExitCode {
    let end = match Arguments::parse().level {
        Level::Sim(sim) => run_seeds(&sim),
        Level::Live(live) => run_live(&live),
        Level::Power(asked) => run_power(&asked),
    };
    ExitCode::from(end.code())
}

fn run_seeds(sim: &Sim) -> End {
    let (first, seeds) = sim.seed.map_or((sim.first, sim.seeds), |seed| (seed, 1));
    let scenario = sim.scenario;
    let found = search(&Asked {
        first,
        seeds,
        threads: sim.jobs,
        failures_max: 10,
        plan: Box::new(move |seed| Plan {
            trace: seeds == 1,
            ..scenario.plan(seed)
        }),
        prepare: Box::new(|| {}),
        progress: true,
    });
    print!("{}", found.summary());
    let name = clap::ValueEnum::to_possible_value(&scenario);
    let name = name.map(|value| value.get_name().to_owned()).unwrap_or_default();
    let replay = |seed: u64| format!("cargo run -p argosy-chaos -- sim --scenario {name} --seed {seed}");
    for (what, seeds) in [("failed", &found.failures), ("was not judged in all", &found.doubtful)] {
        for (seed, told) in seeds {
            println!("seed {seed} {what}; replay: {}", replay(*seed));
            for one in told.iter().take(5) {
                println!("  {one}");
            }
        }
    }
    let file = sim.folder.join("sim.html");
    let page = argosy_chaos::sim::page(&found, replay);
    match std::fs::create_dir_all(&sim.folder).and_then(|()| std::fs::write(&file, page)) {
        Ok(()) => println!("report: {}", file.display()),
        Err(error) => eprintln!("{}: {error}", file.display()),
    }
    End::of(&Ok(found.word()))
}

/// How many nodes it is done to.
fn nodes(asked: &Live, nemesis: Nemesis) -> usize {
    asked.nodes.unwrap_or(if asked.all { nemesis.nodes() } else { 3 })
}

/// What is run, seed after seed: a long call that is ended early has seen every nemesis.
fn runs(asked: &Live) -> Vec<(u64, Nemesis)> {
    let scenarios = if asked.all {
        Nemesis::ALL.to_vec()
    } else {
        asked.scenario.clone()
    };
    let seeds = |nemesis: Nemesis| asked.seeds.unwrap_or(if asked.all { nemesis.seeds() } else { 1 });
    let seeds_of = |nemesis| (0..seeds(nemesis)).map(move |turn| (asked.seed + turn, nemesis));
    let mut runs: Vec<_> = scenarios.into_iter().flat_map(seeds_of).collect();
    runs.sort_by_key(|(seed, _)| *seed);
    runs
}

fn run_live(asked: &Live) -> End {
    let runs = runs(asked);
    if runs.is_empty() {
        eprintln!("say --scenario NAME or --all");
        return End::NotRun;
    }
    // Of any run: another harness may have disks of its own there.
    if live::other_harnesses().is_empty() {
        live::sweep(&asked.folder);
    }
    let (mut end, mut index) = (End::Kept, live::Index::default());
    for (at, (seed, nemesis)) in runs.iter().enumerate() {
        println!("run {} of {}", at + 1, runs.len());
        let done = one_live(asked, *nemesis, *seed);
        if let Err(error) = &done {
            eprintln!("{} seed {seed} could not be run: {error}", nemesis.name());
        }
        index.add(*nemesis, *seed, &done);
        // After each: a long call that is ended early leaves what it has.
        if let Err(error) = index.write(&asked.folder) {
            eprintln!("{error}");
        }
        end = end.max(End::of(&done.map(|verdict| verdict.word())));
    }
    println!("\n{}", index.table());
    println!("all reports: {}", asked.folder.join("index.html").display());
    end
}

/// The first of each invariant: one bug breaks a promise many times, and may break several.
fn some_of_each(broken: &[Broken]) -> Vec<&Broken> {
    let mut shown: Vec<&Broken> = Vec::new();
    for one in broken {
        let same = shown.iter().filter(|other| other.invariant == one.invariant);
        if same.count() < SHOWN_OF_EACH {
            shown.push(one);
        }
    }
    shown
}

/// What contradicts a promise, and what could not be judged.
fn tell(broken: &[Broken], doubtful: &[Broken]) {
    for broken in some_of_each(broken) {
        println!("  BROKEN {broken}");
    }
    for doubtful in some_of_each(doubtful) {
        println!("  NOT JUDGED {doubtful}");
    }
}

/// Runs one.
fn one_live(asked: &Live, nemesis: Nemesis, seed: u64) -> Result<live::Verdict, HarnessError> {
    let folder = asked.folder.join(format!("{}-{seed}", nemesis.name()));
    live::sweep(&folder);
    let folder = fresh(&folder)?;
    let nodes = nodes(asked, nemesis);
    println!(
        "{} seed {seed}: {nodes} nodes, {} minutes",
        nemesis.name(),
        asked.minutes
    );
    let verdict = live::run(&live::Asked {
        nemesis,
        seed,
        lasts: Duration::from_secs_f64(asked.minutes * 60.0),
        nodes,
        loopback: asked.loopback,
        program: absolute(&asked.program)?,
        folder: folder.clone(),
    })?;
    println!("{}", verdict.summary());
    if let Some(reason) = &verdict.not_run {
        println!("  could not be run to its end: {reason}");
    }
    tell(&verdict.broken, &verdict.doubtful);
    if !verdict.broken.is_empty() {
        println!("  to run it again: {}", again(asked, nemesis, seed));
    }
    println!("  report: {}", folder.join("report.html").display());
    if matches!(verdict.word(), Word::Kept | Word::NotAllJudged) {
        keep_report(&folder);
    }
    Ok(verdict)
}

/// The command that runs one again: with the same choices, though a real cluster takes its own time.
fn again(asked: &Live, nemesis: Nemesis, seed: u64) -> String {
    let (name, program) = (nemesis.name(), asked.program.display());
    let (minutes, nodes) = (asked.minutes, nodes(asked, nemesis));
    let loopback = if asked.loopback { " --loopback" } else { "" };
    format!(
        "cargo run -p argosy-chaos -- live --scenario {name} --seed {seed} --minutes {minutes} --nodes {nodes}{loopback} \
         --program {program}"
    )
}

/// Leaves logs and the report: all else is half a gigabyte a run, and nobody looks there for the reason of anything.
fn keep_report(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let stays = path.extension().is_some_and(|end| end == "log" || end == "html");
        drop(match path.is_dir() {
            true => std::fs::remove_dir_all(&path),
            false if stays => Ok(()),
            false => std::fs::remove_file(&path),
        });
    }
}

fn run_power(asked: &Power) -> End {
    let seeds = asked.seed..asked.seed + asked.seeds;
    let ends = seeds.map(|seed| {
        let done = one_power(asked, seed);
        if let Err(error) = &done {
            eprintln!("power cuts, seed {seed}, could not be run: {error}");
        }
        End::of(&done)
    });
    ends.max().unwrap_or(End::NotRun)
}

/// Runs one; how far the promises were kept.
fn one_power(asked: &Power, seed: u64) -> Result<Word, HarnessError> {
    println!("power cuts, seed {seed}: {} nodes, {} cuts", asked.nodes, asked.cuts);
    let folder = fresh(&asked.folder.join(format!("power-{seed}")))?;
    let verdict = power::run(&power::Asked {
        seed,
        cuts: asked.cuts,
        nodes: asked.nodes,
        program: absolute(&asked.program)?,
        kernel: asked.kernel.clone(),
        accelerator: asked.accelerator.clone(),
        folder: folder.clone(),
        planted: asked.planted,
    })?;
    println!("  {}", verdict.summary());
    tell(&verdict.broken, &verdict.doubtful);
    println!("  report: {}", folder.join("report.html").display());
    Ok(verdict.word())
}

fn absolute(path: &Path) -> Result<PathBuf, HarnessError> {
    std::fs::canonicalize(path).map_err(|error| harness_error!("{}: {error}", path.display()))
}

/// An empty folder, by its absolute path.
fn fresh(folder: &Path) -> Result<PathBuf, HarnessError> {
    drop(std::fs::remove_dir_all(folder));
    std::fs::create_dir_all(folder).map_err(|error| harness_error!("{}: {error}", folder.display()))?;
    absolute(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(words: &str) -> Live {
        let words = ["argosy-chaos", "live"].into_iter().chain(words.split_whitespace());
        match Arguments::try_parse_from(words).map(|arguments| arguments.level) {
            Ok(Level::Live(live)) => live,
            _ => panic!("these words ask for no live run"),
        }
    }

    #[test]
    fn a_long_run_has_every_nemesis_thrice_and_the_loss_of_a_leader_ten_times() {
        let count = |words: &str| runs(&asked(words)).len();
        assert_eq!(count("--all"), 20 * 3 + 3 * 10);
        assert_eq!(count("--all --seeds 1"), Nemesis::ALL.len());
        assert_eq!(count("--scenario loss"), 1);
        assert_eq!(count(""), 0);
    }

    #[test]
    fn the_command_for_a_run_that_broke_a_promise_runs_the_same_again() {
        let first = asked("--all --minutes 0.5 --nodes 5 --loopback --program a/b");
        let command = again(&first, Nemesis::Loss, 7);
        let words = command.split_once(" live ").map(|(_, words)| words);
        let other = asked(words.unwrap_or_default());
        assert_eq!(runs(&other), [(7, Nemesis::Loss)]);
        assert_eq!((other.minutes, other.nodes, other.loopback), (0.5, Some(5), true));
        assert_eq!(other.program, first.program);
    }

    #[test]
    fn a_long_run_has_five_nodes_where_three_would_show_what_another_nemesis_does() {
        let all = asked("--all");
        let five = |nemesis: &Nemesis| nodes(&all, *nemesis) == 5;
        let with_five: Vec<_> = Nemesis::ALL.into_iter().filter(five).collect();
        assert_eq!(with_five, [Nemesis::KillMinority, Nemesis::PartitionHalves]);
        assert_eq!(nodes(&asked("--all --nodes 3"), Nemesis::KillMinority), 3);
        assert_eq!(nodes(&asked("--scenario kill-minority"), Nemesis::KillMinority), 3);
        let command = again(&all, Nemesis::PartitionHalves, 2);
        assert!(command.contains("--nodes 5"), "{command}");
    }

    #[test]
    fn a_broken_promise_is_told_whatever_could_not_be_run() {
        let ends = |done: &[Result<Word, HarnessError>]| done.iter().map(End::of).max().map(End::code);
        let not_begun = || Err(harness_error!("no strace"));
        for (done, code) in [
            (vec![Ok(Word::Kept), Ok(Word::Kept)], 0),
            (vec![Ok(Word::Kept), Ok(Word::NotAllJudged)], 0),
            (vec![Ok(Word::Kept), Ok(Word::NotRun)], 2),
            (vec![not_begun(), Ok(Word::Kept)], 2),
            (vec![Ok(Word::Broken), not_begun(), Ok(Word::Kept)], 1),
        ] {
            assert_eq!(ends(&done), Some(code), "{done:?}");
        }
    }
}
