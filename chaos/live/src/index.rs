//! Summary of all runs of one invocation: a page that links to each report, and a Markdown table of totals per nemesis.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use argosy_chaos::{RunVerdict, html};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use super::faults::nemesis::Nemesis;
use super::run::{RunResult, median_and_max};

/// Summary of one run. A run that failed to start has only the `not_run` reason.
struct Row {
    nemesis: Nemesis,
    seed: u64,
    verdict: RunVerdict,
    not_run: Option<String>,
    /// Operations, acknowledged writes, acknowledged uploads, lost writes and uploads, and faults.
    counts: [u64; 5],
    gaps: Vec<Duration>,
}

/// Summaries of the runs so far.
#[derive(Default)]
pub struct RunIndex(Vec<Row>);

impl RunIndex {
    /// Adds the result of a run.
    pub fn add(&mut self, nemesis: Nemesis, seed: u64, outcome: &Result<RunResult, HarnessError>) {
        let empty = RunResult::default();
        let (result, verdict, not_run) = match outcome {
            Ok(result) => (result, result.verdict(), result.not_run.clone()),
            Err(reason) => (&empty, RunVerdict::NotRun, Some(reason.to_string())),
        };
        self.0.push(Row {
            nemesis,
            seed,
            verdict,
            not_run,
            counts: [
                result.operations.len() as u64,
                result.acknowledged(),
                result.files.acknowledged,
                result.lost(),
                result.faults.len() as u64,
            ],
            gaps: result.write_gaps(),
        });
    }

    /// Writes `index.html` to `folder`, the parent of the run directories.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, folder: &Path) -> Result<(), HarnessError> {
        let file = folder.join("index.html");
        std::fs::write(&file, self.page()).map_err(|error| harness_error!("{}: {error}", file.display()))
    }

    fn page(&self) -> String {
        let runs = self.0.iter().map(|row| {
            let name = row.nemesis.name();
            let seed = row.seed;
            let class = row.verdict.css_class();
            let label = match (&row.not_run, row.verdict) {
                (Some(reason), RunVerdict::NotRun) => html::escape(&format!("could not be run: {reason}")),
                _ => row.verdict.as_str().to_owned(),
            };
            let first = [
                format!("<a href='{name}-{seed}/report.html'>{name}</a>"),
                seed.to_string(),
                format!("<span class={class}>{label}</span>"),
            ];
            first.into_iter().chain(numeric_cells(&[row])).collect()
        });
        let runs = html::table(&COLUMNS.map(|head| if head == "seeds" { "seed" } else { head }), runs);
        let table = html::escape(&self.table());
        html::page("Live runs", &format!("<h1>Live runs</h1>\n{runs}<pre>{table}</pre>\n"))
    }

    /// Renders the totals per nemesis as a Markdown table.
    pub fn table(&self) -> String {
        let mut text = format!("| {} |\n|{}\n", COLUMNS.join(" | "), "---|".repeat(COLUMNS.len()));
        let all: BTreeSet<Nemesis> = self.0.iter().map(|row| row.nemesis).collect();
        for nemesis in all {
            let rows: Vec<&Row> = self.0.iter().filter(|row| row.nemesis == nemesis).collect();
            let first = [nemesis.name(), rows.len().to_string(), verdict_counts(&rows)];
            let cells: Vec<String> = first.into_iter().chain(numeric_cells(&rows)).collect();
            text += &format!("| {} |\n", cells.join(" | "));
        }
        text
    }
}

const COLUMNS: [&str; 10] = [
    "nemesis",
    "seeds",
    "invariants",
    "operations",
    "writes acknowledged",
    "uploads acknowledged",
    "lost",
    "faults",
    "median write gap",
    "max write gap",
];

/// Formats the number of runs with each verdict.
fn verdict_counts(rows: &[&Row]) -> String {
    let count = |verdict: RunVerdict| rows.iter().filter(|row| row.verdict == verdict).count();
    let present = RunVerdict::ALL.into_iter().filter(|verdict| count(*verdict) > 0);
    let parts: Vec<String> = present
        .map(|verdict| format!("{} {}", count(verdict), verdict.as_str()))
        .collect();
    parts.join(", ")
}

/// Returns the cells of the numeric columns, aggregated over `rows`.
fn numeric_cells(rows: &[&Row]) -> Vec<String> {
    let sum = |column: usize| rows.iter().map(|row| row.counts[column]).sum::<u64>();
    let mut gaps: Vec<Duration> = rows.iter().flat_map(|row| row.gaps.clone()).collect();
    gaps.sort_unstable();
    let gaps = median_and_max(&gaps).map(|gap| format!("{:.2} s", gap.as_secs_f64()));
    (0..5).map(|column| sum(column).to_string()).chain(gaps).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use argosy_chaos::invariants::Violation;

    #[test]
    fn lists_each_run_and_totals_per_nemesis() {
        let mut index = RunIndex::default();
        index.add(Nemesis::KillLeader, 1, &Ok(RunResult::default()));
        let violations = |invariant| vec![Violation::new(invariant, "late".to_owned())];
        let result = RunResult {
            inconclusive: violations("revoked"),
            ..RunResult::default()
        };
        index.add(Nemesis::Loss, 1, &Ok(result));
        let result = RunResult {
            violations: violations("atomic-uploads"),
            ..RunResult::default()
        };
        index.add(Nemesis::Loss, 2, &Ok(result));
        index.add(Nemesis::Eio, 3, &Err(harness_error!("no <strace> here")));
        let table = index.table();
        let lines: Vec<&str> = table.lines().skip(2).collect();
        let expected = [
            "| kill-leader | 1 | 1 passed | 0 | 0 | 0 | 0 | 0 | 0.00 s | 0.00 s |",
            "| loss | 2 | 1 inconclusive, 1 violated | 0 | 0 | 0 | 1 | 0 | 0.00 s | 0.00 s |",
            "| eio | 1 | 1 not checked | 0 | 0 | 0 | 0 | 0 | 0.00 s | 0.00 s |",
        ];
        assert_eq!(lines, expected);
        let page = index.page();
        assert!(page.contains("<a href='kill-leader-1/report.html'>"), "{page}");
        assert!(page.contains("<span class=passed>passed<"), "{page}");
        assert!(page.contains("could not be run: no &lt;strace&gt;"), "{page}");
    }
}
