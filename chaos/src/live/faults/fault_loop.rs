//! The nemesis, again and again; then all is well, and each node is to be back.
//!
//! What each fault does is left to `nemesis`, what is judged to `check`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_cluster::harness_error;
use argosy_cluster::sim::{Dice, HarnessError};

use super::links;
use super::nemesis::{self, Begun};
use crate::invariants::login_availability::Down;
use crate::invariants::{Broken, leader_stability, recovery_time, revoked};
use crate::live::cluster::Cluster;
use crate::live::limits::HURRIED;
use crate::live::recovery::{self, Took};
use crate::live::run::Asked;
use crate::live::workload::files::Files;
use crate::live::workload::load::Desk;
use crate::live::workload::revoke::Leaver;
use crate::oracle::{Operation, Outcome};

/// One fault of a run.
#[derive(Debug, Clone, Default)]
pub struct Struck {
    /// From when.
    pub from: Duration,
    /// Until when it was ended.
    pub to: Duration,
    /// Whom.
    pub nodes: Vec<usize>,
    /// Who could not serve, and when.
    pub down: Vec<Down>,
    /// The longest time without an acknowledged write in it, and until the next.
    pub gap: Duration,
    /// How much of what nodes said met the trouble of their links, where these had some.
    pub met: Option<u64>,
}

/// What was done, and what came of it at once.
#[derive(Default)]
pub struct Faults {
    /// Every fault.
    pub struck: Vec<Struck>,
    /// How long each node took to be back after the last one.
    pub back: Vec<Took>,
    /// What is broken.
    pub broken: Vec<Broken>,
    /// Sessions of an account that was disabled while some nodes did not reach others.
    pub sessions: Vec<revoked::Session>,
    /// What kept one from being done, and all that were to come.
    pub not_run: Option<String>,
}

/// What is struck.
pub struct Scene<'a> {
    /// What is to be run.
    pub asked: &'a Asked,
    /// The nodes.
    pub cluster: &'a Cluster,
    /// What administrators do.
    pub desk: &'a Desk,
    /// What partners do.
    pub files: &'a Files,
}

impl Scene<'_> {
    /// All faults of a run, as far as they can be done.
    pub fn strike(&self) -> Faults {
        let mut faults = Faults::default();
        let not_run = self.all(&mut faults).err().map(|error| error.to_string());
        Faults { not_run, ..faults }
    }

    fn all(&self, faults: &mut Faults) -> Result<(), HarnessError> {
        let mut dice = Dice::new(self.asked.seed);
        let term = self.asked.nemesis.spares_the_leader().then(|| self.cluster.term());
        std::thread::sleep(Duration::from_secs(3));
        while self.desk.begun.elapsed() < self.asked.lasts {
            let lasts = Duration::from_millis(2_000 + dice.below(3_000));
            let mut struck = self.once(&mut dice, lasts, faults)?;
            std::thread::sleep(Duration::from_secs(6));
            struck.gap = gap_between(&self.desk.history.operations(), struck.from, self.now());
            if self.asked.nemesis.loses_a_node() {
                faults.broken.extend(recovery_time::check_gap(struck.from, struck.gap));
            }
            faults.struck.push(struck);
        }
        if self.asked.nemesis.loses_a_node() {
            let gaps: Vec<Duration> = faults.struck.iter().map(|struck| struck.gap).collect();
            faults.broken.extend(recovery_time::check_median_gap(&gaps));
        }
        let struck = self.once(&mut dice, Duration::from_secs(2), faults)?;
        if let Some(term) = term {
            // Most of the time is peace between the faults.
            let broken = leader_stability::check("the whole run", term, self.cluster.term());
            faults.broken.extend(broken);
        }
        faults.back = recovery::back_after(self.cluster, self.desk, self.files, struck.to);
        faults.struck.push(struck);
        check_met(&faults.struck)
    }

    fn now(&self) -> Duration {
        self.desk.begun.elapsed()
    }

    /// One fault, from its beginning to its end.
    fn once(&self, dice: &mut Dice, lasts: Duration, faults: &mut Faults) -> Result<Struck, HarnessError> {
        let nemesis = self.asked.nemesis;
        let told = |error: HarnessError| harness_error!("at {:.1} s: {error}", self.now().as_secs_f64());
        // No node may end in peace, and the fault would hide it.
        faults.broken.extend(Begun::default().ended(self.cluster));
        let leaver = self.leaver(faults);
        let term = nemesis.spares_the_leader().then(|| self.cluster.term());
        let struck = self.hurry(faults.struck.len() as u64);
        let from = self.now();
        let mut begun = Begun::default();
        let done = nemesis::begin(nemesis, self.cluster, dice, &mut begun);
        struck.store(true, Ordering::Relaxed);
        if let Err(error) = done {
            let error = told(error);
            // What has begun of it ends too; why it did not begin in whole is what counts.
            drop(begun.end(self.cluster, dice, &mut faults.broken));
            return Err(error);
        }
        let began = self.now();
        match leaver {
            Some(leaver) => self.disable(leaver, &begun, faults),
            None => std::thread::sleep(lasts),
        }
        if let Some(term) = term {
            let (name, after) = (nemesis.name(), self.cluster.term());
            faults.broken.extend(leader_stability::check(&name, term, after));
            let gap = gap_between(&self.desk.history.operations(), from, self.now());
            faults.broken.extend(leader_stability::check_gap(&name, gap));
        }
        let ended = begun.end(self.cluster, dice, &mut faults.broken);
        ended.map_err(told)?;
        let struck = Struck {
            from,
            to: self.now(),
            down: self.down(&begun, from, began),
            nodes: begun.struck,
            gap: Duration::ZERO,
            met: begun.met,
        };
        self.tell(&struck);
        Ok(struck)
    }

    /// Once in a run of a nemesis that parts nodes: an account that is disabled meanwhile.
    fn leaver(&self, faults: &mut Faults) -> Option<Leaver> {
        if !self.asked.nemesis.parts() || !faults.struck.is_empty() {
            return None;
        }
        let come = Leaver::come(self.cluster, self.files, "cut-off");
        let failed = |error| faults.broken.push(Broken::new("logins-go-on", error));
        come.map_err(failed).ok()
    }

    /// Changes are in flight when the fault strikes; true ends them.
    fn hurry(&self, round: u64) -> Arc<AtomicBool> {
        let struck = Arc::new(AtomicBool::new(false));
        for at in 0..HURRIED {
            let (desk, struck, seed) = (self.desk.clone(), struck.clone(), self.asked.seed ^ (round << 16));
            std::thread::spawn(move || desk.hurry(200 + at, seed, &struck));
        }
        struck
    }

    /// An account is disabled through the leader, who does not reach all nodes.
    fn disable(&self, leaver: Leaver, begun: &Begun, faults: &mut Faults) {
        let able = links::with_majority(&begun.apart, self.cluster.nodes.len());
        let leader = self.cluster.leader_among(&able);
        let sessions = leader.ok_or(harness_error!("nobody leads")).and_then(|leader| {
            let reached = |at| links::reaches(&begun.apart, leader, at);
            leaver.disable(self.cluster, leader, reached)
        });
        match sessions {
            Ok(sessions) => faults.sessions.extend(sessions),
            Err(error) => {
                let what = format!("an account could not be disabled while nodes were cut off: {error}");
                faults.broken.push(Broken::new("back-again", what));
            }
        }
    }

    fn down(&self, begun: &Begun, from: Duration, began: Duration) -> Vec<Down> {
        let down = |at: &usize, to| Down {
            node: self.cluster.nodes[*at].name.clone(),
            from,
            to,
        };
        let to = self.now() + recovery_time::WITHIN;
        let whole = begun.down.iter().map(|at| down(at, to));
        whole.chain(begun.restarted.iter().map(|at| down(at, began))).collect()
    }

    fn tell(&self, struck: &Struck) {
        let names = struck.nodes.iter().map(|at| self.cluster.nodes[*at].name.as_str());
        println!(
            "  {:6.1} s to {:6.1} s: {} {}",
            struck.from.as_secs_f64(),
            struck.to.as_secs_f64(),
            self.asked.nemesis.name(),
            names.collect::<Vec<_>>().join(" ")
        );
    }
}

/// That nothing met the trouble of links may be chance in one fault. In all of a run it is not: then there was none.
fn check_met(struck: &[Struck]) -> Result<(), HarnessError> {
    match struck.iter().filter_map(|one| one.met).max() {
        Some(0) => Err(harness_error!(
            "nothing that nodes said to one another has met the trouble of their links"
        )),
        _ => Ok(()),
    }
}

fn gap_between(operations: &[Operation], from: Duration, to: Duration) -> Duration {
    let written = operations
        .iter()
        .filter(|one| matches!(one.outcome, Outcome::Written { .. }));
    let mut at: Vec<Duration> = written
        .map(|one| one.completed)
        .filter(|at| *at >= from && *at <= to)
        .collect();
    at.extend([from, to]);
    at.sort_unstable();
    at.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_has_troubled_links_if_one_of_its_faults_has_met_something() {
        let kept = |met: &[Option<u64>]| {
            let struck = met.iter().map(|met| Struck {
                met: *met,
                ..Struck::default()
            });
            check_met(&struck.collect::<Vec<_>>()).is_ok()
        };
        assert!(kept(&[Some(0), Some(3), Some(0)]));
        assert!(!kept(&[Some(0), Some(0)]));
        assert!(kept(&[None, None]), "a fault of something else");
    }
}
