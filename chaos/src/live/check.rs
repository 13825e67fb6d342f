//! The end of a run: all nodes come to one state, and what was gathered is put before the invariants.
//!
//! What holds is left to the invariants.

use std::path::Path;
use std::time::{Duration, Instant};

use argosy_cluster::sim::Dice;

use super::cluster::Cluster;
use super::limits::{LEVEL_MAX, SETTLE_MAX, WATCH_EVERY};
use super::run::{Asked, Verdict};
use super::workload::files::{Files, Shown, Transfers, whole};
use super::workload::load::Desk;
use super::{records, resource_usage};
use crate::invariants::{
    Broken, atomic_uploads, journal_complete, linearizable, login_availability, no_leaks, recovery_time, stale_leader,
    transfers_survive,
};
use crate::oracle::Action;

/// What is judged.
pub struct Scene<'a> {
    /// What was to be run.
    pub asked: &'a Asked,
    /// The cluster, its faults over.
    pub cluster: &'a Cluster,
    /// What administrators did.
    pub desk: &'a Desk,
    /// What partners did.
    pub files: &'a Files,
    /// Where their files lie.
    pub home: &'a Path,
    /// What each node used before the load.
    pub before: &'a [no_leaks::Used],
}

impl Scene<'_> {
    /// All nodes come to one state, and every register is read once more at each.
    pub fn settle(&self, verdict: &mut Verdict) {
        let until = Instant::now() + SETTLE_MAX;
        loop {
            let states: Vec<_> = (0..self.cluster.nodes.len())
                .map(|at| {
                    let status = self.cluster.status(at)?;
                    Some((status["applied"].clone(), status["state_hash"].clone()))
                })
                .collect();
            if states.iter().all(|state| state.is_some() && *state == states[0]) {
                break;
            }
            if Instant::now() > until {
                let what = format!("the nodes do not come to one state: {states:?}");
                verdict.broken.push(Broken::new("same-state", what));
                break;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        let (desk, keys) = (self.desk, self.desk.keys());
        std::thread::scope(|scope| {
            for at in 0..self.cluster.nodes.len() {
                let keys = &keys;
                scope.spawn(move || {
                    let mut dice = Dice::new(1);
                    for key in keys {
                        desk.once(100 + at as u64, at, key, Action::Read, &mut dice);
                    }
                });
            }
        });
        match records::judge(self.desk) {
            Ok(broken) => verdict.broken.extend(broken),
            Err(error) => verdict.broken.push(Broken::new("back-again", error)),
        }
    }

    /// Puts all of it before the invariants; where a fault could not be done or ended, only what holds all the same.
    pub fn judge(&self, verdict: &mut Verdict) {
        verdict.operations = self.desk.history.operations();
        let registers = linearizable::check(&verdict.operations);
        verdict.broken.extend(registers.broken);
        verdict.doubtful.extend(registers.doubtful);
        verdict.broken.extend(stale_leader::check(&verdict.operations));
        let shown = self.files.shown();
        self.judge_files(&shown, verdict);
        if verdict.not_run.is_none() {
            verdict.broken.extend(recovery_time::check(&verdict.back));
            self.judge_logins(&shown, verdict);
            self.judge_level(verdict);
            if self.asked.nemesis.is_unnoticed() {
                let Transfers { failed, unread, .. } = verdict.files;
                verdict
                    .broken
                    .extend(transfers_survive::check(failed, unread, &shown.said));
            }
        }
        for node in &self.cluster.nodes {
            let said = std::fs::read_to_string(&node.log).unwrap_or_default();
            if let Some(line) = said.lines().find(|line| line.contains("panicked at")) {
                let what = format!("{} panicked: {line}", node.name);
                verdict.broken.push(Broken::new("goes-on", what));
            }
            let journal = resource_usage::journal(&node.data);
            verdict.broken.extend(journal_complete::check(&node.name, &journal));
        }
    }

    fn judge_files(&self, shown: &Shown, verdict: &mut Verdict) {
        verdict.files = shown.transfers;
        let stands: Vec<_> = shown
            .names
            .iter()
            .map(|(name, tried)| atomic_uploads::Stands {
                name: name.clone(),
                acknowledged: tried.acknowledged,
                came: tried.came.map(|by| by.to_string()),
                tried: tried.tried,
                found: std::fs::read(self.home.join(name)).ok().map(|bytes| whole(&bytes)),
            })
            .collect();
        verdict.broken.extend(atomic_uploads::check(&shown.torn, &stands));
    }

    fn judge_logins(&self, shown: &Shown, verdict: &mut Verdict) {
        let came_in = shown.logins.iter().filter(|login| login.failed.is_none()).count();
        verdict.logins = (came_in as u64, (shown.logins.len() - came_in) as u64);
        let name = |at: usize| format!("n{}", at + 1);
        let tries: Vec<_> = shown
            .logins
            .iter()
            .map(|login| login_availability::Try {
                node: name(login.node),
                at: login.at,
                failed: login.failed.clone(),
            })
            .collect();
        let down: Vec<_> = verdict.struck.iter().flat_map(|struck| struck.down.clone()).collect();
        verdict.broken.extend(login_availability::check(&tries, &down));
    }

    /// After the load: every client is gone.
    fn judge_level(&self, verdict: &mut Verdict) {
        // Of the account that was disabled each session that uploaded left its upload.
        let left = verdict.sessions.iter().filter(|session| session.up).count();
        let failed = verdict.files.failed + left as u64;
        let operations = verdict.operations.len() as u64 + verdict.logins.0 * 2 + verdict.files.acknowledged * 4;
        let until = Instant::now() + LEVEL_MAX;
        let (levels, broken) = loop {
            let names = self.cluster.nodes.iter().map(|node| node.name.clone());
            let levels: Vec<_> = names
                .zip(self.before.iter().cloned())
                .zip(resource_usage::used(self.cluster))
                .map(|((node, before), after)| (node, before, after))
                .collect();
            let broken = no_leaks::check(&levels, operations);
            if broken.is_empty() || Instant::now() > until {
                break (levels, broken);
            }
            std::thread::sleep(WATCH_EVERY);
        };
        verdict.broken.extend(broken);
        let staged = resource_usage::staged(self.cluster, failed);
        verdict.broken.extend(no_leaks::check_storage(staged));
        verdict.levels = levels;
    }
}
