//! The source and the destinations of a simulated transfer, and the count of everything that was published.

use std::collections::{BTreeMap, BTreeSet};

use argosy_cluster::sim::SimRng;
use argosy_delivery::Probe;

use super::Plan;
use crate::invariants::{Violation, exactly_once};

/// Number of names that the producer uses.
pub const PATHS: u64 = 6;

/// A kind of destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// Nobody else removes temporary objects, as on a POSIX storage or S3. No file may be in doubt.
    Safe,
    /// A partner's server on which temporary files sometimes disappear.
    Partner,
    /// A server without renames, on which files are written under their final names.
    Direct,
}

/// One of the files that a source file yields at one destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Output {
    /// Number of the source file, which is also its version.
    pub file: u64,
    /// The destination.
    pub destination: Destination,
    /// Position among the outputs of the file.
    pub index: u32,
}

/// A temporary object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Handle {
    /// Number that no other handle has.
    pub id: u64,
    /// The content of the object.
    pub output: Output,
}

/// What has happened to an output.
#[derive(Debug, Default)]
pub struct Tally {
    /// Number of times that it was published.
    pub publications: u64,
    /// Number of times that an operator or the destination's rule chose to send it again.
    pub resends: u64,
    /// Whether the producer replaced it too early, or the destination's rule counted it as delivered.
    pub may_be_missing: bool,
    /// Whether it was in doubt at some time.
    pub was_in_doubt: bool,
}

/// The files at both ends. Each method is one atomic request.
#[derive(Default)]
pub struct Storage {
    /// The file at each path of the source.
    pub source: BTreeMap<u64, u64>,
    /// The files that were set aside, by path and name.
    pub aside: BTreeMap<(u64, String), u64>,
    /// The temporary objects, and whether each is complete.
    pub temporary: BTreeMap<Handle, bool>,
    /// Number of files that the producer has written.
    pub files: u64,
    /// Every output that those files call for.
    pub tallies: BTreeMap<Output, Tally>,
    /// The published objects that the consumer has not removed yet.
    visible: BTreeSet<Handle>,
    violations: Vec<Violation>,
}

impl Storage {
    /// Writes a new file under a random name. It replaces a file that has been published, and occasionally another.
    pub fn produce(&mut self, plan: &Plan, rng: &mut SimRng) {
        let path = rng.below(PATHS);
        let old = self.source.get(&path).copied();

        let is_waiting = |output: &Output, tally: &Tally| Some(output.file) == old && tally.publications == 0;
        let waiting = self
            .tallies
            .iter_mut()
            .filter(|(output, tally)| is_waiting(output, tally));
        let waiting: Vec<_> = waiting.map(|(_, tally)| tally).collect();
        if !waiting.is_empty() && rng.below(20) > 0 {
            return;
        }
        waiting.into_iter().for_each(|tally| tally.may_be_missing = true);

        self.files += 1;
        let file = self.files;
        self.source.insert(path, file);

        for &destination in plan.destinations {
            for index in 0..plan.output_count(file) {
                self.tally(Output {
                    file,
                    destination,
                    index,
                });
            }
        }
    }

    /// Removes every published file, and occasionally the temporary files on the partner's server.
    pub fn consume(&mut self, rng: &mut SimRng) {
        self.visible.clear();
        if rng.below(50) == 0 {
            self.temporary
                .retain(|handle, _| handle.output.destination != Destination::Partner);
        }
    }

    /// Returns the file at `path`, or the one that was set aside from there under the name `aside`.
    pub fn file(&self, path: u64, aside: Option<String>) -> Option<u64> {
        match aside {
            Some(name) => self.aside.get(&(path, name)).copied(),
            None => self.source.get(&path).copied(),
        }
    }

    /// Returns the names under which files were set aside from `path`.
    pub fn list_aside(&self, path: u64) -> Vec<String> {
        let names = self.aside.keys().filter(|(from, _)| *from == path);
        names.map(|(_, name)| name.clone()).collect()
    }

    /// Gives an object its final name. Returns `false` if there is no such temporary object.
    pub fn publish(&mut self, handle: Handle) -> bool {
        let is_direct = handle.output.destination == Destination::Direct;
        let Some(is_complete) = self.temporary.remove(&handle).or(is_direct.then_some(true)) else {
            return false;
        };
        if !is_complete {
            let message = format!("{:?} was published before it was complete", handle.output);
            self.violations.push(Violation::new(exactly_once::NAME, message));
        }
        self.visible.insert(handle);
        self.tally(handle.output).publications += 1;
        true
    }

    /// Returns what a client can find out about the publication of an object.
    pub fn probe(&self, handle: Handle) -> Probe {
        if self.temporary.contains_key(&handle) {
            Probe::Unpublished
        } else if handle.output.destination == Destination::Safe || self.visible.contains(&handle) {
            Probe::Published
        } else {
            Probe::Unknown
        }
    }

    /// Records a broken rule of the protocol.
    pub fn report(&mut self, message: String) {
        self.violations.push(Violation::new(exactly_once::NAME, message));
    }

    /// Returns the tally of `output`.
    pub fn tally(&mut self, output: Output) -> &mut Tally {
        self.tallies.entry(output).or_default()
    }

    /// Checks every output at the end of a run.
    pub fn check(&self) -> Vec<Violation> {
        let mut violations = self.violations.clone();
        for (output, tally) in &self.tallies {
            let allowed = u64::from(!tally.may_be_missing)..=1 + tally.resends;
            violations.extend(exactly_once::check(format!("{output:?}"), tally.publications, allowed));
            if tally.was_in_doubt && output.destination == Destination::Safe {
                violations.push(Violation::new(exactly_once::NAME, format!("{output:?} was in doubt")));
            }
        }
        violations
    }
}
