//! Runs many seeds on several threads, reports progress and aggregates the results.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Fault, Plan, Report, RunTrace, run};
use crate::RunVerdict;
use crate::invariants::Violation;

/// Configuration of a seed search.
pub struct SearchConfig {
    /// First seed.
    pub first_seed: u64,
    /// Number of seeds.
    pub seeds: u64,
    /// Number of threads.
    pub threads: usize,
    /// Number of failed seeds after which the search stops.
    pub max_failures: usize,
    /// Builds the plan for a seed.
    pub plan: Box<dyn Fn(u64) -> Plan + Sync>,
    /// Runs once at the start of each thread, for example to inject a bug.
    pub prepare: Box<dyn Fn() + Sync>,
    /// Whether to print progress.
    pub progress: bool,
}

/// Result of a seed search.
#[derive(Debug, Default)]
pub struct SearchResult {
    /// Number of seeds that were run.
    pub seeds: u64,
    /// Sum of the reports of the seeds that did not fail.
    pub total: Report,
    /// Longest write gaps by fault, with one entry for each run in which the fault occurred.
    pub gaps: BTreeMap<Fault, Vec<Duration>>,
    /// Failed seeds and their violations.
    pub failures: Vec<(u64, Vec<Violation>)>,
    /// Seeds that did not fail but had inconclusive checks, with the reasons.
    pub inconclusive: Vec<(u64, Vec<Violation>)>,
    /// Traces of failed and inconclusive seeds. If only one seed was run, its trace is always included.
    pub traces: BTreeMap<u64, RunTrace>,
    /// Wall-clock duration of the search.
    pub elapsed: Duration,
}

impl SearchResult {
    fn add(&mut self, seed: u64, result: Result<Report, Vec<Violation>>) {
        self.seeds += 1;
        let report = match result {
            Ok(report) => report,
            Err(violations) => return self.failures.push((seed, violations)),
        };
        self.total.operations += report.operations;
        self.total.acknowledged += report.acknowledged;
        self.total.unknown += report.unknown;
        self.total.rejected += report.rejected;
        self.total.terms += report.terms;
        self.total.snapshots += report.snapshots;
        self.total.duration += report.duration;
        for (fault, gap) in report.gaps {
            self.gaps.entry(fault).or_default().push(gap);
        }
        if !report.inconclusive.is_empty() {
            self.inconclusive.push((seed, report.inconclusive));
        }
    }

    /// Returns the overall verdict.
    pub fn verdict(&self) -> RunVerdict {
        RunVerdict::from_findings(&self.failures, &self.inconclusive)
    }

    /// Returns, for each fault, its name, the median and worst write gap, and the number of runs in which it occurred.
    pub fn gaps_by_fault(&self) -> Vec<(String, [Duration; 2], usize)> {
        let sorted = self.gaps.iter().map(|(fault, gaps)| {
            let mut gaps = gaps.clone();
            gaps.sort_unstable();
            let median_and_worst = [gaps[gaps.len() / 2], gaps[gaps.len() - 1]];
            (fault.name(), median_and_worst, gaps.len())
        });
        sorted.collect()
    }

    /// Returns a text summary.
    pub fn summary(&self) -> String {
        let total = &self.total;
        let mut text = format!(
            "{} seeds in {:.0} s: {:.0} simulated s, {} operations, {} writes acknowledged, {} unknown, {} rejected, {} \
            terms; {} seeds failed, {} inconclusive\n",
            self.seeds,
            self.elapsed.as_secs_f64(),
            total.duration.as_secs_f64(),
            total.operations,
            total.acknowledged,
            total.unknown,
            total.rejected,
            total.terms,
            self.failures.len(),
            self.inconclusive.len(),
        );
        text.push_str("longest gap without an acknowledged write, by fault (median, worst, runs):\n");
        for (fault, median_and_worst, runs) in self.gaps_by_fault() {
            let [median, worst] = median_and_worst.map(|gap| gap.as_secs_f64());
            text.push_str(&format!("  {fault:18} {median:5.2} s {worst:5.2} s {runs:6}\n"));
        }
        text
    }
}

/// Runs the configured seeds.
pub fn search(config: &SearchConfig) -> SearchResult {
    let started = Instant::now();
    let next = AtomicU64::new(config.first_seed);
    let results = Mutex::new(SearchResult::default());
    let lock = || results.lock();

    std::thread::scope(|scope| {
        for _ in 0..config.threads.max(1) {
            scope.spawn(|| {
                (config.prepare)();
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= config.first_seed + config.seeds || lock().failures.len() >= config.max_failures {
                        return;
                    }

                    let (result, trace) = run(&(config.plan)(seed));
                    let passed = result.as_ref().is_ok_and(|report| report.inconclusive.is_empty());

                    let mut results = lock();
                    if !passed || config.seeds == 1 {
                        results.traces.insert(seed, trace);
                    }
                    results.add(seed, result);

                    if config.progress && results.seeds.is_multiple_of(50) {
                        let seeds = results.seeds;
                        let failed = results.failures.len();
                        let elapsed = started.elapsed().as_secs_f64();
                        println!("{seeds} of {} seeds in {elapsed:.0} s, {failed} failed", config.seeds);
                    }
                }
            });
        }
    });

    let mut results = results.into_inner();
    results.elapsed = started.elapsed();
    results.failures.sort_by_key(|(seed, _)| *seed);
    results.inconclusive.sort_by_key(|(seed, _)| *seed);

    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inconclusive_seed_neither_fails_nor_passes() {
        let mut results = SearchResult::default();
        results.add(1, Ok(Report::default()));
        assert_eq!(results.verdict(), RunVerdict::Passed);
        let abandoned = || vec![Violation::new("linearizable", "search abandoned".to_owned())];
        let inconclusive = abandoned();
        let report = Report {
            inconclusive,
            ..Report::default()
        };
        results.add(2, Ok(report));
        assert_eq!(
            (results.verdict(), results.failures.len()),
            (RunVerdict::Inconclusive, 0)
        );
        assert_eq!(results.inconclusive, [(2, abandoned())]);
        results.add(3, Err(abandoned()));
        assert_eq!(results.verdict(), RunVerdict::Violated);
    }
}
