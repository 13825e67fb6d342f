//! One run against a real cluster: load, a nemesis again and again, then everything well again, then the verdict.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_cluster::sim::HarnessError;
use parking_lot::Mutex;

use super::check::Scene;
use super::cluster::{ACCOUNT, Cluster, Plan};
use super::faults::fault_loop::{self, Faults, Struck};
use super::faults::nemesis::Nemesis;
use super::limits::REVOKED_MAX;
use super::monitor::{self, Machine, Watched};
use super::recovery::Took;
use super::workload::files::{Files, Transfers};
use super::workload::load::Desk;
use super::workload::revoke::{self, Leaver};
use super::{report, resource_usage};
use crate::Word;
use crate::invariants::{Broken, no_leaks, revoked};
use crate::oracle::{Operation, Outcome};

/// The account that is disabled once the faults are over.
const LEAVER: &str = "leaver";
/// The promises about time: a busy machine proves nothing about them.
const TIMED: [&str; 4] = ["back-again", "logins-go-on", "revoked", "no-needless-election"];

/// What to run.
#[derive(Debug, Clone)]
pub struct Asked {
    /// The fault.
    pub nemesis: Nemesis,
    /// Derives the choices; a real cluster takes its own time all the same.
    pub seed: u64,
    /// How long the load and the faults go on.
    pub lasts: Duration,
    /// How many nodes.
    pub nodes: usize,
    /// Loopback addresses behind proxies, even where namespaces are allowed.
    pub loopback: bool,
    /// The program under test.
    pub program: PathBuf,
    /// Where everything goes; the report too.
    pub folder: PathBuf,
}

/// What a run showed.
#[derive(Debug, Default)]
pub struct Verdict {
    /// Every operation.
    pub operations: Vec<Operation>,
    /// Every fault.
    pub struck: Vec<Struck>,
    /// Who led: when, and which node.
    pub leaders: Vec<(Duration, usize)>,
    /// How transfers went.
    pub files: Transfers,
    /// Logins that came in, and that did not.
    pub logins: (u64, u64),
    /// Sessions of an account that was disabled.
    pub sessions: Vec<revoked::Session>,
    /// How long each node took to be back after the last fault, for each way to serve.
    pub back: Vec<Took>,
    /// What each node used before the load and after it.
    pub levels: Vec<(String, no_leaks::Used, no_leaks::Used)>,
    /// What is broken.
    pub broken: Vec<Broken>,
    /// What could not be judged, and why.
    pub doubtful: Vec<Broken>,
    /// Why it could not be run to its end, or shows nothing, if so.
    pub not_run: Option<String>,
    /// What the machine let the run have.
    pub machine: Machine,
    /// How long it took.
    pub lasted: Duration,
}

impl Verdict {
    /// Takes out of what is broken what this machine cannot judge.
    fn doubt(&mut self, watched: &Watched) {
        if !self.machine.is_quiet() {
            let all = std::mem::take(&mut self.broken).into_iter();
            let (timed, broken): (Vec<_>, Vec<_>) = all.partition(|one| TIMED.contains(&one.invariant));
            self.broken = broken;
            self.doubtful.extend(timed.into_iter().map(|one| Broken {
                what: format!("{}, on a busy machine", one.what),
                ..one
            }));
        }
        for (node, at) in &watched.stopped {
            let at = at.as_secs_f64();
            let what = format!("{node} was stopped by a signal at {at:.1} s, not by this run");
            self.doubtful.push(Broken::new("goes-on", what));
        }
    }

    /// How far the promises were kept.
    pub fn word(&self) -> Word {
        match Word::of(&self.broken, &self.doubtful) {
            Word::Broken => Word::Broken,
            _ if self.not_run.is_some() => Word::NotRun,
            word => word,
        }
    }

    /// The longest time without an acknowledged write in each fault, in order; the last fault has none.
    pub fn gaps(&self) -> Vec<Duration> {
        let gaps = self.struck.iter().map(|struck| struck.gap);
        let mut gaps: Vec<Duration> = gaps.filter(|gap| !gap.is_zero()).collect();
        gaps.sort_unstable();
        gaps
    }

    fn count(&self, of: fn(&Outcome) -> bool) -> u64 {
        self.operations.iter().filter(|one| of(&one.outcome)).count() as u64
    }

    /// Writes that were acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.count(|outcome| matches!(outcome, Outcome::Written { .. }))
    }

    /// How often something acknowledged was gone or not whole.
    pub fn lost(&self) -> u64 {
        let lost = |one: &&Broken| ["acknowledged", "whole-files"].contains(&one.invariant);
        self.broken.iter().filter(lost).count() as u64
    }

    /// The figures in one line.
    pub fn summary(&self) -> String {
        let [half, worst] = half_and_worst(&self.gaps()).map(|gap| gap.as_secs_f64());
        format!(
            "  {} operations, {} writes acknowledged, {} unknown, {} refused; {} uploads acknowledged, {} failed, {} not \
             read back; {} logins, {} failed; {} faults, longest write gap {half:.2} s median, {worst:.2} s worst; the machine \
             stood still for up to {:.2} s, and other work had up to {} % of it; {} promises broken, {} not judged",
            self.operations.len(),
            self.acknowledged(),
            self.count(|outcome| matches!(outcome, Outcome::Unknown(_))),
            self.count(|outcome| matches!(outcome, Outcome::Failed(_))),
            self.files.acknowledged,
            self.files.failed,
            self.files.unread,
            self.logins.0,
            self.logins.1,
            self.struck.len(),
            self.machine.stalled.as_secs_f64(),
            self.machine.others,
            self.broken.len(),
            self.doubtful.len(),
        )
    }
}

/// The median and the worst of durations that are in order.
pub fn half_and_worst(sorted: &[Duration]) -> [Duration; 2] {
    let at = |at: usize| sorted.get(at).copied().unwrap_or_default();
    [at(sorted.len() / 2), at(sorted.len().saturating_sub(1))]
}

/// Runs it, and writes the report.
///
/// # Errors
/// What kept it from beginning; a broken promise is in the verdict, and what kept it from going on.
pub fn run(asked: &Asked) -> Result<Verdict, HarnessError> {
    let cluster = Cluster::start(&Plan {
        program: &asked.program,
        folder: &asked.folder,
        nodes: asked.nodes,
        loopback: asked.loopback || asked.nemesis.needs_proxies(),
        disks: asked.nemesis.needs_disks(),
        clocks: asked.nemesis.needs_clocks(),
    })?;
    let apis = (0..asked.nodes).map(|at| cluster.api(at)).collect::<Result<_, _>>()?;
    let addresses = (0..asked.nodes).map(|at| cluster.net.address(at)).collect();
    let files = Files::new(addresses, asked.folder.clone(), cluster.key_file());
    let desk = Desk::new(apis);
    let home = asked.folder.join("files").join(ACCOUNT);
    let before = resource_usage::used(&cluster);
    let mut verdict = Verdict::default();
    let (faults, mut watched) = under_load(asked, &cluster, (&desk, &files), &home, &mut verdict);
    (verdict.struck, verdict.back) = (faults.struck, faults.back);
    verdict.broken.extend(faults.broken);
    (verdict.sessions, verdict.not_run) = (faults.sessions, faults.not_run);
    let scene = Scene {
        asked,
        cluster: &cluster,
        desk: &desk,
        files: &files,
        home: &home,
        before: &before,
    };
    if verdict.not_run.is_none() {
        scene.settle(&mut verdict);
        disable(&scene, &mut verdict);
    }
    verdict.broken.extend(revoked::check(&verdict.sessions, REVOKED_MAX));
    scene.judge(&mut verdict);
    verdict.broken.append(&mut watched.broken);
    verdict.leaders.append(&mut watched.led);
    verdict.doubt(&watched);
    // Calls did fail on threads of the storage: that they were an upload's is not certain.
    if asked.nemesis == Nemesis::EioFiles && verdict.files.failed == 0 && verdict.not_run.is_none() {
        verdict.not_run = Some("no upload met a failing call".to_owned());
    }
    verdict.lasted = desk.begun.elapsed();
    report::write(asked, &verdict)?;
    Ok(verdict)
}

/// The faults are over and every node is reached: an account is disabled, and after the bound it comes anew. Whether
/// the machine is busy counts here too.
fn disable(scene: &Scene<'_>, verdict: &mut Verdict) {
    let (over, machine) = (AtomicBool::new(false), Mutex::new(std::mem::take(&mut verdict.machine)));
    let done: Result<_, HarnessError> = std::thread::scope(|scope| {
        let _until = Until(&over);
        scope.spawn(|| monitor::feel(scene.cluster, &over, &machine));
        let leaver = Leaver::come(scene.cluster, scene.files, LEAVER)?;
        let sessions = leaver.disable(scene.cluster, 0, |_| true)?;
        std::thread::sleep(REVOKED_MAX);
        Ok((sessions, revoke::come_anew(scene.cluster, scene.files, LEAVER)))
    });
    verdict.machine = machine.into_inner();
    match done {
        Ok((sessions, logins)) => {
            verdict.sessions.extend(sessions);
            let judged = revoked::check_logins(&logins);
            verdict.broken.extend(judged.broken);
            verdict.doubtful.extend(judged.doubtful);
        }
        Err(error) => verdict.broken.push(Broken::new(
            "back-again",
            format!("an account could not be disabled after the faults: {error}"),
        )),
    }
}

/// Ends what goes on beside it, also where it ends by a panic: the scope waits for all its threads.
struct Until<'a>(&'a AtomicBool);

impl Drop for Until<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// All load, the oracle's eye, and the faults, until the last one is over.
fn under_load(
    asked: &Asked,
    cluster: &Cluster,
    (desk, files): (&Desk, &Files),
    home: &Path,
    verdict: &mut Verdict,
) -> (Faults, Watched) {
    let watched = Mutex::new(Watched::default());
    let machine = Mutex::new(Machine::default());
    let faults = std::thread::scope(|scope| {
        let _until = Until(&desk.over);
        for process in 0..6 {
            scope.spawn(move || desk.administer(process, asked.seed));
        }
        for process in 1..=2 {
            scope.spawn(move || files.transfer(desk, process, asked.seed));
        }
        scope.spawn(|| files.come_in(desk));
        scope.spawn(|| files.look(desk, home));
        scope.spawn(|| monitor::watch(cluster, desk, asked.nemesis.pauses(), &watched));
        scope.spawn(|| monitor::feel(cluster, &desk.over, &machine));
        let scene = fault_loop::Scene {
            asked,
            cluster,
            desk,
            files,
        };
        scene.strike()
    });
    verdict.machine = machine.into_inner();
    (faults, watched.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::limits::STALL_MAX;

    #[test]
    fn a_busy_machine_takes_nothing_from_what_could_not_be_judged_before() {
        let told = |invariant| Broken::new(invariant, "late".to_owned());
        let mut verdict = Verdict {
            broken: vec![told("revoked"), told("whole-files")],
            doubtful: vec![told("linearizable")],
            ..Verdict::default()
        };
        verdict.machine.stalled = STALL_MAX * 2;
        verdict.doubt(&Watched::default());
        assert_eq!(verdict.broken, [told("whole-files")]);
        let told: Vec<String> = verdict.doubtful.iter().map(Broken::to_string).collect();
        assert_eq!(told, ["linearizable: late", "revoked: late, on a busy machine"]);
    }
}
