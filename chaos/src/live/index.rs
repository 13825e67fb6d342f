//! All runs of one call together: a page that leads to each report, and their sum by nemesis as a table for a README.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use super::faults::nemesis::Nemesis;
use super::run::{Verdict, half_and_worst};
use crate::{Word, html};

/// One run; one that could not begin has nothing but the reason.
struct Row {
    nemesis: Nemesis,
    seed: u64,
    word: Word,
    not_run: Option<String>,
    /// Operations, writes and uploads that were acknowledged, what is lost of these, faults.
    counts: [u64; 5],
    gaps: Vec<Duration>,
}

/// The runs so far.
#[derive(Default)]
pub struct Index(Vec<Row>);

impl Index {
    /// One more.
    pub fn add(&mut self, nemesis: Nemesis, seed: u64, done: &Result<Verdict, HarnessError>) {
        let none = Verdict::default();
        let (verdict, word, not_run) = match done {
            Ok(verdict) => (verdict, verdict.word(), verdict.not_run.clone()),
            Err(reason) => (&none, Word::NotRun, Some(reason.to_string())),
        };
        self.0.push(Row {
            nemesis,
            seed,
            word,
            not_run,
            counts: [
                verdict.operations.len() as u64,
                verdict.acknowledged(),
                verdict.files.acknowledged,
                verdict.lost(),
                verdict.struck.len() as u64,
            ],
            gaps: verdict.gaps(),
        });
    }

    /// Writes `index.html` into the folder that has a folder for each run.
    ///
    /// # Errors
    /// A folder that cannot be written.
    pub fn write(&self, folder: &Path) -> Result<(), HarnessError> {
        let file = folder.join("index.html");
        std::fs::write(&file, self.page()).map_err(|error| harness_error!("{}: {error}", file.display()))
    }

    fn page(&self) -> String {
        let runs = self.0.iter().map(|row| {
            let (name, seed, class) = (row.nemesis.name(), row.seed, row.word.class());
            let what = match (&row.not_run, row.word) {
                (Some(reason), Word::NotRun) => html::escape(&format!("could not be run: {reason}")),
                _ => row.word.told().to_owned(),
            };
            let first = [
                format!("<a href='{name}-{seed}/report.html'>{name}</a>"),
                seed.to_string(),
                format!("<span class={class}>{what}</span>"),
            ];
            first.into_iter().chain(figures(&[row])).collect()
        });
        let runs = html::table(&HEAD.map(|head| if head == "seeds" { "seed" } else { head }), runs);
        let table = html::escape(&self.table());
        html::page("Live runs", &format!("<h1>Live runs</h1>\n{runs}<pre>{table}</pre>\n"))
    }

    /// The sum of each nemesis, for a README.
    pub fn table(&self) -> String {
        let mut text = format!("| {} |\n|{}\n", HEAD.join(" | "), "---|".repeat(HEAD.len()));
        let all: BTreeSet<Nemesis> = self.0.iter().map(|row| row.nemesis).collect();
        for nemesis in all {
            let rows: Vec<&Row> = self.0.iter().filter(|row| row.nemesis == nemesis).collect();
            let first = [nemesis.name(), rows.len().to_string(), promises(&rows)];
            let cells: Vec<String> = first.into_iter().chain(figures(&rows)).collect();
            text += &format!("| {} |\n", cells.join(" | "));
        }
        text
    }
}

const HEAD: [&str; 10] = [
    "nemesis",
    "seeds",
    "promises",
    "operations",
    "writes acknowledged",
    "uploads acknowledged",
    "lost",
    "faults",
    "write gap, median",
    "worst",
];

/// How many runs came to which word.
fn promises(rows: &[&Row]) -> String {
    let count = |word: Word| rows.iter().filter(|row| row.word == word).count();
    let told = Word::ALL.into_iter().filter(|word| count(*word) > 0);
    let told: Vec<String> = told.map(|word| format!("{} {}", count(word), word.told())).collect();
    told.join(", ")
}

/// The sum of these runs, as it stands under the rest of the head.
fn figures(rows: &[&Row]) -> Vec<String> {
    let sum = |at: usize| rows.iter().map(|row| row.counts[at]).sum::<u64>();
    let mut gaps: Vec<Duration> = rows.iter().flat_map(|row| row.gaps.clone()).collect();
    gaps.sort_unstable();
    let gaps = half_and_worst(&gaps).map(|gap| format!("{:.2} s", gap.as_secs_f64()));
    (0..5).map(|at| sum(at).to_string()).chain(gaps).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::Broken;

    #[test]
    fn each_run_has_a_line_and_each_nemesis_a_sum() {
        let mut index = Index::default();
        index.add(Nemesis::KillLeader, 1, &Ok(Verdict::default()));
        let broken = |invariant| vec![Broken::new(invariant, "late".to_owned())];
        let verdict = Verdict {
            doubtful: broken("revoked"),
            ..Verdict::default()
        };
        index.add(Nemesis::Loss, 1, &Ok(verdict));
        let verdict = Verdict {
            broken: broken("whole-files"),
            ..Verdict::default()
        };
        index.add(Nemesis::Loss, 2, &Ok(verdict));
        index.add(Nemesis::Eio, 3, &Err(harness_error!("no <strace> here")));
        let table = index.table();
        let lines: Vec<&str> = table.lines().skip(2).collect();
        let expected = [
            "| kill-leader | 1 | 1 kept | 0 | 0 | 0 | 0 | 0 | 0.00 s | 0.00 s |",
            "| loss | 2 | 1 not all judged, 1 broken | 0 | 0 | 0 | 1 | 0 | 0.00 s | 0.00 s |",
            "| eio | 1 | 1 not judged | 0 | 0 | 0 | 0 | 0 | 0.00 s | 0.00 s |",
        ];
        assert_eq!(lines, expected);
        let page = index.page();
        assert!(page.contains("<a href='kill-leader-1/report.html'>"), "{page}");
        assert!(page.contains("<span class=kept>kept<"), "{page}");
        assert!(page.contains("could not be run: no &lt;strace&gt;"), "{page}");
    }
}
