//! Checks that every injected bug is caught by the expected invariant, and that the harness README documents this. Bugs
//! in the cluster crate are tested in simulation. Bugs that need real nodes use a separate binary.
//!
//! Requires the `injected-bugs` feature, and root for the real nodes:
//! `cargo test --workspace --features argosy-chaos-live/injected-bugs --test injected_bugs`.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use argosy_chaos::invariants::{self, Violation};
use argosy_chaos::sim::{Fault, Plan, SearchConfig, search, transfers, uploads};
use argosy_cluster::injected_bugs::{Bug, ENV_VAR, inject};
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of seeds to try per bug.
const MAX_SEEDS: u64 = 60;
/// Maximum number of live runs per bug. On a busy machine, timing invariants can be inconclusive.
const MAX_LIVE_RUNS: usize = 3;
/// Duration of the load before the single fault, in minutes.
const MINUTES: &str = "0.02";

const README: &str = include_str!("../../README.md");

/// Serializes the tests, because simulations are CPU-bound and live runs are sensitive to timing.
static SERIAL: Mutex<()> = Mutex::new(());

fn lock_serial() -> MutexGuard<'static, ()> {
    SERIAL.lock()
}

/// Returns the faults that expose a bug in simulation, and the invariants of which at least one must catch it. `run`
/// means that Raft itself panics and aborts the run.
fn detection_plan(bug: Bug) -> (&'static [Fault], &'static [&'static str]) {
    match bug {
        Bug::AckBeforeFsync => (
            &[Fault::AllLosePower, Fault::LeaderLosesPower, Fault::SlowDisk],
            &["acknowledged"],
        ),
        Bug::ForgetVote => (&[Fault::AllLosePower, Fault::LeaderLosesPower, Fault::Delay], &["run"]),
        Bug::VotesTwice => (&[Fault::LeaderKilled], &["one-leader"]),
        Bug::ReadWithoutQuorum => (&Fault::ALL, &["linearizable"]),
        Bug::RetryAppliedTwice => (&[Fault::Loss, Fault::LeaderInboundBlocked], &["applied-once"]),
        Bug::UnknownReportedAsFailed => (&[Fault::Loss, Fault::LeaderInboundBlocked], &["no-false-failure"]),
        Bug::ApplyDiverges => (&[Fault::Loss], &["convergence"]),
        Bug::NeverVotesForOthers => (&[Fault::LeaderKilled], &["recovery-time"]),
        Bug::LogWaitsForStorage => (&[Fault::StalledStorage], &["leader-stability"]),
        Bug::StaleLeaderAcks => (&[Fault::LeaderPaused], &["stale-leader"]),
        Bug::StopsOnElection => (&[Fault::LeaderKilled], &["no-crash"]),
        Bug::SpuriousElection => (&[Fault::Snapshots], &["leader-stability"]),
    }
}

/// Returns text that the violation message must contain, for invariants that check more than one condition.
fn expected_message(bug: &str) -> &'static str {
    match bug {
        "spurious-election" => "the term went from ",
        "late-port" => ": FTPS: ",
        "leak-handles" => " open files ",
        "leak-memory" => " bytes in memory ",
        "leak-disk" => " bytes in the data directory ",
        _ => "",
    }
}

/// Takes the place of a scenario of `cluster`.
const TRANSFERS_ON_GARAGE: &str = "transfers";

/// Bugs that are tested on real nodes: name, scenario, and the invariant that must catch the bug.
const LIVE_BUGS: &[(&str, &str, &str)] = &[
    ("skip-rename", "no-fault", "atomic-uploads"),
    ("lose-file-tail", "no-fault", "atomic-uploads"),
    ("publish-early", "no-fault", "atomic-uploads"),
    ("login-waits-for-leader", "partition-leader", "login-availability"),
    ("forget-eviction", "no-fault", "revoked"),
    ("admit-disabled-account", "no-fault", "revoked"),
    ("leak-handles", "no-fault", "no-leaks"),
    ("leak-memory", "no-fault", "no-leaks"),
    ("leak-disk", "no-fault", "no-leaks"),
    ("forget-staged", "no-fault", "no-leaks"),
    ("drop-on-host-key-change", "certificate", "transfers-survive"),
    ("torn-journal", "no-fault", "journal-complete"),
    ("cursor-before-delivery", "no-fault", "events-delivered"),
    ("late-port", "kill-leader", "recovery-time"),
    ("retry-applied-twice", "no-fault", "applied-once"),
    ("unknown-reported-as-failed", "kill-leader", "no-false-failure"),
    ("stale-leader-acks", "pause-leader", "stale-leader"),
    ("ignore-claim", TRANSFERS_ON_GARAGE, "exactly-once"),
];

/// The bug in the delivery protocol of transfers, and the invariant that must catch it.
const DELIVERY_BUG: (&str, &str) = ("rename-before-commit", "exactly-once");

fn plan_with_faults(seed: u64, faults: &[Fault]) -> Plan {
    Plan {
        faults: faults.to_vec(),
        fault_phase: Duration::from_secs(15),
        ..Plan::minute(seed)
    }
}

/// Searches for `bug` in simulation. Returns an error message if the expected invariant does not catch it.
fn check_in_simulation(bug: Bug) -> Option<String> {
    let (faults, expected_invariants) = detection_plan(bug);
    let mut first_seed = 1;
    let started = Instant::now();
    let mut others = BTreeSet::new();
    while first_seed <= MAX_SEEDS {
        let results = search(&SearchConfig {
            first_seed,
            seeds: MAX_SEEDS + 1 - first_seed,
            threads: 2,
            max_failures: 1,
            plan: Box::new(move |seed| plan_with_faults(seed, faults)),
            prepare: Box::new(move || inject(Some(bug))),
            progress: false,
        });
        for (seed, violations) in &results.failures {
            let caught = |violation: &&Violation| {
                expected_invariants.contains(&violation.invariant)
                    && violation.message.contains(expected_message(bug.name()))
            };
            if let Some(violation) = violations.iter().find(caught) {
                println!(
                    "{}: seed {seed}, {:.1} s: {violation}",
                    bug.name(),
                    started.elapsed().as_secs_f64()
                );
                return None;
            }
            others.extend(violations.iter().map(|violation| violation.invariant));
        }
        first_seed += results.seeds.max(1);
    }
    let name = bug.name();
    Some(format!(
        "{name}: not caught by {expected_invariants:?} in {MAX_SEEDS} seeds; caught by {others:?}"
    ))
}

/// Builds the binary with injected bugs next to the harness, leaving the production binary untouched. This is a no-op
/// if `tests/run` has already built it.
///
/// The command also names this test target. Without one, dependencies would get fewer features and be rebuilt.
fn build_binary() -> PathBuf {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let built = Command::new(env!("CARGO"))
        .args(["build", "--quiet", "--workspace"])
        .args(["--features", "argosy-chaos-live/injected-bugs,argosy/injected-bugs"])
        .args(["--test", "injected_bugs", "--bin", "argosy-injected-bugs"])
        .current_dir(workspace)
        .status();
    assert!(
        built.unwrap().success(),
        "failed to build the binary with injected bugs"
    );
    Path::new(env!("CARGO_BIN_EXE_argosy-chaos-live")).with_file_name("argosy-injected-bugs")
}

/// Runs a live scenario with `bug` injected. Returns the output and the exit code of the harness.
fn run_live(program: &Path, bug: &str, scenario: &str) -> (String, Option<i32>) {
    let folder = program.with_file_name("chaos-injected-bugs").join(bug);
    std::fs::create_dir_all(&folder).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_argosy-chaos-live"))
        .args(match scenario {
            TRANSFERS_ON_GARAGE => [scenario, "--bucket", "garage", "--faults", "1"],
            _ => ["cluster", "--scenario", scenario, "--minutes", MINUTES],
        })
        .arg("--program")
        .arg(program)
        .arg("--folder")
        .arg(&folder)
        .env(ENV_VAR, bug)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let combined = [output.stdout, output.stderr].concat();
    (String::from_utf8_lossy(&combined).into_owned(), output.status.code())
}

/// Searches for `bug` on real nodes. Returns an error message if the expected invariant does not catch it.
fn check_on_real_nodes(program: &Path, (bug, scenario, invariant): (&str, &str, &str)) -> Option<String> {
    let mut output = String::new();
    for _ in 0..MAX_LIVE_RUNS {
        let started = Instant::now();
        let (run_output, code) = run_live(program, bug, scenario);
        output = run_output;
        let elapsed = started.elapsed().as_secs_f64();
        let mut violations = output.lines().filter_map(|line| line.trim().strip_prefix("VIOLATED "));
        let caught = |violation: &&str| {
            violation.starts_with(&format!("{invariant}: ")) && violation.contains(expected_message(bug))
        };
        if let Some(violation) = violations.find(caught) {
            println!("{bug}: live, {elapsed:.1} s: {violation}");
            return (code != Some(1))
                .then(|| format!("{bug}: caught by {invariant}, but the exit code is {code:?} instead of 1"));
        }
        if output.contains("could not be run") {
            break;
        }
    }
    Some(format!("{bug}: not caught by {invariant} on real nodes:\n{output}"))
}

#[test]
fn injected_bugs_are_caught_in_simulation() {
    let _serial = lock_serial();
    let missed: Vec<_> = Bug::ALL.into_iter().filter_map(check_in_simulation).collect();
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn rename_before_commit_is_caught_in_simulation() {
    let _serial = lock_serial();
    let (bug, invariant) = DELIVERY_BUG;
    // This seed has one destination, at which no file can be in doubt.
    let mut plan = transfers::Plan::new(20);
    transfers::run(&plan).unwrap();
    plan.publishes_before_commit = true;
    let violations = transfers::run(&plan).unwrap_err();
    let is_duplicate =
        |violation: &Violation| violation.invariant == invariant && violation.message.ends_with("published 2 times");
    assert!(violations.iter().any(is_duplicate), "{violations:?}");
    println!("{bug}: {}", violations[0]);
}

/// The bugs in the records and the claims, each with a part of the message that shows it.
const UPLOAD_BUGS: [(&str, uploads::Bug, &str); 2] = [
    (
        "publish-before-handover",
        uploads::Bug::PublishBeforeHandover,
        "is_withdrawn: true",
    ),
    (
        "release-claim-early",
        uploads::Bug::ReleaseClaimEarly,
        "between a check and its request",
    ),
];

#[test]
fn bugs_in_records_and_claims_are_caught_in_simulation() {
    let _serial = lock_serial();
    for (name, bug, symptom) in UPLOAD_BUGS {
        let catch = |seed| {
            let mut plan = uploads::Plan::new(seed);
            plan.bug = Some(bug);
            let mut violations = uploads::run(&plan).err()?.into_iter();
            Some((seed, violations.find(|violation| violation.message.contains(symptom))?))
        };

        let (seed, violation) = (1..=MAX_SEEDS).find_map(catch).expect(name);
        uploads::run(&uploads::Plan::new(seed)).unwrap();
        println!("{name}: seed {seed}: {violation}");
    }
}

/// Fails instead of skipping when root or network namespaces are unavailable, because the test would check nothing.
#[test]
fn injected_bugs_are_caught_on_real_nodes() {
    let _serial = lock_serial();
    let program = build_binary();
    let missed: Vec<_> = LIVE_BUGS
        .iter()
        .filter_map(|row| check_on_real_nodes(&program, *row))
        .collect();
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

/// Parses the README table under `heading`. Returns the first cell of each row and the invariants named in its last
/// cell.
fn readme_rows(heading: &str) -> Vec<(String, Vec<String>)> {
    let section = README.split("\n## ").find(|section| section.starts_with(heading));
    let code_spans = |cell: &str| cell.split('`').skip(1).step_by(2).map(str::to_owned).collect();
    let rows = section.unwrap().lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| {
        let cells: Vec<&str> = row.trim_matches('|').split('|').collect();
        let first_cell: Vec<String> = code_spans(cells[0]);
        (first_cell[0].clone(), code_spans(cells[cells.len() - 1]))
    })
    .collect()
}

#[test]
fn readme_lists_all_invariants_and_injected_bugs() {
    let known: BTreeSet<String> = invariants::ALL.iter().map(|(name, _)| (*name).to_owned()).collect();
    let documented: BTreeSet<String> = readme_rows("Invariants").into_iter().map(|(name, _)| name).collect();
    assert_eq!(documented, known, "the README table of invariants is out of date");

    let mut tested: BTreeSet<(String, String)> = BTreeSet::new();
    for bug in Bug::ALL {
        let expected_invariants = detection_plan(bug).1.iter();
        tested.extend(expected_invariants.map(|invariant| (bug.name().to_owned(), (*invariant).to_owned())));
    }
    tested.extend(
        LIVE_BUGS
            .iter()
            .map(|(bug, _, invariant)| ((*bug).to_owned(), (*invariant).to_owned())),
    );
    tested.insert((DELIVERY_BUG.0.to_owned(), DELIVERY_BUG.1.to_owned()));
    tested.extend(UPLOAD_BUGS.map(|(bug, ..)| (bug.to_owned(), DELIVERY_BUG.1.to_owned())));
    let rows = readme_rows("Injected bugs").into_iter();
    let documented: BTreeSet<_> = rows
        .flat_map(|(bug, expected_invariants)| {
            expected_invariants
                .into_iter()
                .map(move |invariant| (bug.clone(), invariant))
        })
        .collect();
    assert_eq!(documented, tested, "the README table of injected bugs is out of date");

    let caught: BTreeSet<String> = tested.into_iter().map(|(_, invariant)| invariant).collect();
    let untested: Vec<_> = known.difference(&caught).collect();
    assert!(
        untested.is_empty(),
        "no injected bug exercises these invariants: {untested:?}"
    );
}
