//! Many seeds on several threads, with progress and a sum.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Course, Fault, Plan, Report, run};
use crate::Word;
use crate::invariants::Broken;

/// Which seeds are run, and how.
pub struct Asked {
    /// The first seed.
    pub first: u64,
    /// How many.
    pub seeds: u64,
    /// On how many threads.
    pub threads: usize,
    /// After how many failures the search ends.
    pub failures_max: usize,
    /// What each seed makes.
    pub plan: Box<dyn Fn(u64) -> Plan + Sync>,
    /// Runs first on each thread, for instance to plant a bug.
    pub prepare: Box<dyn Fn() + Sync>,
    /// Whether progress is printed.
    pub progress: bool,
}

/// What the search found.
#[derive(Debug, Default)]
pub struct Found {
    /// How many seeds were run.
    pub seeds: u64,
    /// The sum of their reports.
    pub total: Report,
    /// The gaps of each fault, one per run in which it came.
    pub gaps: BTreeMap<Fault, Vec<Duration>>,
    /// Every seed that failed, and why.
    pub failures: Vec<(u64, Vec<Broken>)>,
    /// Every other seed of which not all could be judged, and why.
    pub doubtful: Vec<(u64, Vec<Broken>)>,
    /// How those went that failed or were not judged in all, and one that was run alone.
    pub courses: BTreeMap<u64, Course>,
    /// How long it took in truth.
    pub took: Duration,
}

impl Found {
    fn add(&mut self, seed: u64, done: Result<Report, Vec<Broken>>) {
        self.seeds += 1;
        let report = match done {
            Ok(report) => report,
            Err(broken) => return self.failures.push((seed, broken)),
        };
        self.total.operations += report.operations;
        self.total.acknowledged += report.acknowledged;
        self.total.unknown += report.unknown;
        self.total.refused += report.refused;
        self.total.terms += report.terms;
        self.total.snapshots += report.snapshots;
        self.total.lasted += report.lasted;
        for (fault, gap) in report.gaps {
            self.gaps.entry(fault).or_default().push(gap);
        }
        if !report.doubtful.is_empty() {
            self.doubtful.push((seed, report.doubtful));
        }
    }

    /// How far the promises were kept.
    pub fn word(&self) -> Word {
        Word::of(&self.failures, &self.doubtful)
    }

    /// The longest time without an acknowledged write by fault: median, worst, and in how many runs it came.
    pub fn gaps_by_fault(&self) -> Vec<(String, [Duration; 2], usize)> {
        let sorted = self.gaps.iter().map(|(fault, gaps)| {
            let mut gaps = gaps.clone();
            gaps.sort_unstable();
            let half_and_worst = [gaps[gaps.len() / 2], gaps[gaps.len() - 1]];
            (fault.name(), half_and_worst, gaps.len())
        });
        sorted.collect()
    }

    /// The sum in words.
    pub fn summary(&self) -> String {
        let total = &self.total;
        let mut text = format!(
            "{} seeds in {:.0} s: {:.0} simulated s, {} operations, {} writes acknowledged, {} unknown, {} refused, {} \
             terms; {} seeds failed, {} were not judged in all\n",
            self.seeds,
            self.took.as_secs_f64(),
            total.lasted.as_secs_f64(),
            total.operations,
            total.acknowledged,
            total.unknown,
            total.refused,
            total.terms,
            self.failures.len(),
            self.doubtful.len(),
        );
        text.push_str("longest gap without an acknowledged write, by fault (median, worst, times):\n");
        for (fault, half_and_worst, times) in self.gaps_by_fault() {
            let [median, worst] = half_and_worst.map(|gap| gap.as_secs_f64());
            text.push_str(&format!("  {fault:18} {median:5.2} s {worst:5.2} s {times:6}\n"));
        }
        text
    }
}

/// Runs the seeds.
pub fn search(asked: &Asked) -> Found {
    let begun = Instant::now();
    let next = AtomicU64::new(asked.first);
    let found = Mutex::new(Found::default());
    let lock = || found.lock();
    std::thread::scope(|scope| {
        for _ in 0..asked.threads.max(1) {
            scope.spawn(|| {
                (asked.prepare)();
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= asked.first + asked.seeds || lock().failures.len() >= asked.failures_max {
                        return;
                    }
                    let (done, course) = run(&(asked.plan)(seed));
                    let plain = done.as_ref().is_ok_and(|report| report.doubtful.is_empty());
                    let mut found = lock();
                    if !plain || asked.seeds == 1 {
                        found.courses.insert(seed, course);
                    }
                    found.add(seed, done);
                    if asked.progress && found.seeds.is_multiple_of(50) {
                        let (seeds, failed) = (found.seeds, found.failures.len());
                        let took = begun.elapsed().as_secs_f64();
                        println!("{seeds} of {} seeds in {took:.0} s, {failed} failed", asked.seeds);
                    }
                }
            });
        }
    });
    let mut found = found.into_inner();
    found.took = begun.elapsed();
    found.failures.sort_by_key(|(seed, _)| *seed);
    found.doubtful.sort_by_key(|(seed, _)| *seed);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_that_was_not_judged_in_all_has_not_failed_and_is_not_called_kept() {
        let mut found = Found::default();
        found.add(1, Ok(Report::default()));
        assert_eq!(found.word(), Word::Kept);
        let given_up = || vec![Broken::new("linearizable", "given up".to_owned())];
        let doubtful = given_up();
        let report = Report {
            doubtful,
            ..Report::default()
        };
        found.add(2, Ok(report));
        assert_eq!((found.word(), found.failures.len()), (Word::NotAllJudged, 0));
        assert_eq!(found.doubtful, [(2, given_up())]);
        found.add(3, Err(given_up()));
        assert_eq!(found.word(), Word::Broken);
    }
}
