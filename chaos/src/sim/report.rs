//! Renders an HTML report with the totals of many seeds and the timelines of individual runs.

use std::time::Duration;

use super::{Fault, SearchResult};
use crate::html;
use crate::invariants::Violation;
use crate::oracle::Operation;
use crate::timeline::{Timeline, format_seconds, render_violations};

/// The recorded events of one run.
#[derive(Debug, Default)]
pub struct RunTrace {
    /// Simulated duration.
    pub duration: Duration,
    /// Each fault, with the times at which it was injected and healed.
    pub faults: Vec<(Duration, Duration, Fault)>,
    /// Time and node ID of each leader change.
    pub leader_changes: Vec<(Duration, u64)>,
    /// All client operations.
    pub operations: Vec<Operation>,
}

impl RunTrace {
    fn to_html(&self) -> String {
        let faults = self.faults.iter().map(|(from, to, fault)| (*from, *to, fault.name()));
        let leaders = self.leader_changes.iter().map(|(at, id)| (*at, format!("node {id}")));
        let timeline = Timeline {
            duration: self.duration,
            faults: faults.collect(),
            leaders: leaders.collect(),
            operations: &self.operations,
        };
        let rows = self.faults.iter();
        let rows = rows.map(|(from, to, fault)| vec![format_seconds(*from), format_seconds(*to), fault.name()]);
        let faults = html::table(&["from", "to", "fault"], rows);
        format!(
            "{}<h2>Faults</h2>{faults}{}",
            timeline.render_chart(),
            timeline.render_outcomes()
        )
    }
}

/// Renders the report. `replay` returns the command that reruns a seed.
pub fn page(result: &SearchResult, replay: impl Fn(u64) -> String) -> String {
    let label = result.verdict().as_str();
    let class = result.verdict().css_class();

    let total = &result.total;
    let totals = [
        ("seeds", result.seeds),
        ("failed seeds", result.failures.len() as u64),
        ("inconclusive seeds", result.inconclusive.len() as u64),
        ("simulated seconds", total.duration.as_secs()),
        ("wall-clock seconds", result.elapsed.as_secs()),
        ("operations", total.operations),
        ("writes acknowledged", total.acknowledged),
        ("unknown", total.unknown),
        ("rejected", total.rejected),
        ("terms", total.terms),
    ];
    let totals = totals.map(|(label, count)| vec![label.to_owned(), count.to_string()]);

    let gaps = result
        .gaps_by_fault()
        .into_iter()
        .map(|(fault, [median, worst], runs)| {
            vec![fault, runs.to_string(), format_seconds(median), format_seconds(worst)]
        });
    let mut body = format!(
        "<h1>Simulated seeds: <span class={class}>invariants {label}</span></h1>\n{}<h2>Longest time without an \
        acknowledged write</h2>\n{}",
        html::table(&["", ""], totals),
        html::table(&["fault", "runs", "median", "worst"], gaps),
    );

    for (title, seeds) in [("Violations", &result.failures), ("Inconclusive", &result.inconclusive)] {
        if seeds.is_empty() {
            continue;
        }
        let rows = seeds.iter().flat_map(|(seed, findings)| {
            let cells = move |finding: &Violation| vec![seed.to_string(), html::escape(&finding.to_string())];
            findings.iter().map(cells)
        });
        body += &format!("<h2>{title}</h2>\n{}", html::table(&["seed", "details"], rows));
        for (seed, _) in seeds {
            body += &format!("<pre>{}</pre>\n", html::escape(&replay(*seed)));
        }
    }

    for (seed, trace) in &result.traces {
        let render_findings = |seeds: &[(u64, Vec<Violation>)], class, prefix| {
            let entry = seeds.iter().find(|(entry_seed, _)| entry_seed == seed);
            entry.map_or_else(String::new, |(_, findings)| {
                render_violations(&trace.operations, findings, class, prefix)
            })
        };

        body += &format!(
            "<h1>Seed {seed}</h1>\n{}{}{}",
            render_findings(&result.failures, "violated", ""),
            render_findings(&result.inconclusive, "inconclusive", "Inconclusive: "),
            trace.to_html(),
        );
    }

    html::page("Simulated seeds", &body)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::oracle::{Action, Outcome};

    #[test]
    fn failed_seed_shows_timeline_and_operations() {
        let at = Duration::from_secs;
        let operation = Operation {
            number: 3,
            process: 1,
            node: "node 2".to_owned(),
            key: "register 5".to_owned(),
            action: Action::Read,
            invoked: at(1),
            completed: at(2),
            outcome: Outcome::Read(None),
            tries: 1,
        };
        let trace = RunTrace {
            duration: at(60),
            faults: vec![(at(1), at(4), Fault::LeaderKilled)],
            leader_changes: vec![(at(2), 7)],
            operations: vec![operation],
        };
        let violation = Violation::new("linearizable", "stuck".to_owned()).with_operations(vec![3]);
        let result = SearchResult {
            failures: vec![(17, vec![violation])],
            traces: BTreeMap::from([(17, trace)]),
            ..SearchResult::default()
        };
        let page = page(&result, |_| String::new());
        for text in [
            "<h2 class=violated>linearizable: stuck",
            "<td>3<td>node 2<td>register 5<td>1.00 s<td>2.00 s<td>read",
            "<td>1.00 s<td>4.00 s<td>leader-killed",
            "node 7 leads",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }

    #[test]
    fn failed_seed_is_listed_with_replay_command() {
        let mut result = SearchResult::default();
        assert!(page(&result, |_| String::new()).contains("invariants passed"));
        let findings = |invariant, message: &str| vec![Violation::new(invariant, message.to_owned())];
        result
            .inconclusive
            .push((4, findings("linearizable", "search abandoned")));
        let inconclusive_page = page(&result, |seed| format!("sim --seed {seed}"));
        for text in ["invariants inconclusive", "linearizable: search abandoned", "--seed 4"] {
            assert!(inconclusive_page.contains(text), "{text}: {inconclusive_page}");
        }
        result.failures.push((17, findings("acknowledged", "gone")));
        let page = page(&result, |seed| format!("sim --seed {seed}"));
        for text in ["invariants violated", "<td>17<td>acknowledged: gone", "sim --seed 17"] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }
}
