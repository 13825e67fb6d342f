//! Report sections shared by all test levels: the timeline of faults, leaders and operations, the outcomes and
//! latencies of operations, and the operations that violate an invariant.

use std::time::Duration;

use crate::html::{WIDTH, escape, table};
use crate::invariants::Violation;
use crate::oracle::{Action, Operation, Outcome};

/// Events of one run.
pub struct Timeline<'a> {
    /// Duration of the run.
    pub duration: Duration,
    /// Start, end and description of each fault.
    pub faults: Vec<(Duration, Duration, String)>,
    /// Time and node name of each leader change.
    pub leaders: Vec<(Duration, String)>,
    /// Client operations and their outcomes.
    pub operations: &'a [Operation],
}

/// Returns the category index, label and colour of an outcome.
fn category(outcome: &Outcome) -> (usize, &'static str, &'static str) {
    match outcome {
        Outcome::Written { .. } | Outcome::Read(_) => (0, "succeeded", "#2a7"),
        Outcome::Stale { .. } => (1, "revision conflict", "#88a"),
        Outcome::Failed(_) => (2, "rejected", "#d80"),
        Outcome::Unknown(_) => (3, "unknown", "#c22"),
    }
}

/// Formats a duration as seconds with two decimals.
pub fn format_seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// Returns a percentile of a sorted list of durations.
fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let index = sorted.len().saturating_sub(1) * percent / 100;
    sorted.get(index).copied().unwrap_or_default()
}

/// Renders each violation as a heading, followed by a table of the operations involved.
pub fn render_violations(operations: &[Operation], violations: &[Violation], class: &str, prefix: &str) -> String {
    let mut text = String::new();
    for violation in violations {
        text += &format!("<h2 class={class}>{prefix}{}</h2>\n", escape(&violation.to_string()));
        let involved = operations
            .iter()
            .filter(|operation| violation.operations.contains(&operation.number));
        let rows: Vec<_> = involved.map(cells).collect();
        if !rows.is_empty() {
            let head = [
                "operation",
                "node",
                "register",
                "invoked",
                "completed",
                "action",
                "outcome",
            ];
            text += &table(&head, rows);
        }
    }
    text
}

fn cells(operation: &Operation) -> Vec<String> {
    let action = match operation.action {
        Action::Read => "read".to_owned(),
        Action::Write { expected: None } => "write".to_owned(),
        Action::Write {
            expected: Some(revision),
        } => format!("write if at revision {revision}"),
    };
    vec![
        operation.number.to_string(),
        escape(&operation.node),
        escape(&operation.key),
        format_seconds(operation.invoked),
        format_seconds(operation.completed),
        action,
        escape(&format!("{:?}", operation.outcome)),
    ]
}

impl Timeline<'_> {
    /// Renders faults, leaders and operations as an SVG chart. Slower operations are drawn higher.
    pub fn render_chart(&self) -> String {
        let total_seconds = self.duration.as_secs_f64().max(1.0);
        let x = |time: Duration| time.as_secs_f64() / total_seconds * WIDTH;

        let mut svg = String::new();
        for (from, to, label) in &self.faults {
            let from = x(*from);
            let to = x(*to);
            svg += &format!(
                "<rect x={from:.1} y=0 width={:.1} height=230 fill='#fdd'><title>{}</title></rect>\n",
                (to - from).max(1.0),
                escape(label),
            );
        }

        for (at, leader) in &self.leaders {
            let from = x(*at);
            svg += &format!("<line x1={from:.1} x2={from:.1} y1=0 y2=230 stroke='#36c'/>");
            svg += &format!(
                "<text x={:.1} y=12 fill='#36c' font-size=11>{} leads</text>\n",
                from + 2.0,
                escape(leader)
            );
        }

        for operation in self.operations {
            let latency = operation
                .completed
                .saturating_sub(operation.invoked)
                .as_secs_f64()
                .max(0.001);
            let y = 220.0 - (latency / 0.001).log10() / 4.0 * 190.0;
            let (_, label, colour) = category(&operation.outcome);
            svg += &format!(
                "<circle cx={:.1} cy={y:.1} r=1.6 fill='{colour}'><title>{} {label}, {:.0} ms</title></circle>\n",
                x(operation.invoked),
                operation.number,
                latency * 1_000.0,
            );
        }

        format!(
            "<h2>Timeline</h2><p>Red: active fault. Blue: new leader. Dots: operations by latency (1 ms at the \
            bottom, 10 s at the top).</p><svg width={WIDTH} height=230 style='border:1px solid #ccc'>{svg}</svg>\n"
        )
    }

    /// Renders a table of operation counts and latencies by outcome.
    pub fn render_outcomes(&self) -> String {
        let mut rows: Vec<Vec<String>> = Vec::new();
        for category_index in 0..4 {
            let matching = self
                .operations
                .iter()
                .filter(|operation| category(&operation.outcome).0 == category_index);
            let mut latencies: Vec<Duration> = matching
                .clone()
                .map(|operation| operation.completed.saturating_sub(operation.invoked))
                .collect();
            latencies.sort_unstable();
            let Some(label) = matching.map(|operation| category(&operation.outcome).1).next() else {
                continue;
            };
            let times = [50, 99, 100].map(|percent| format_seconds(percentile(&latencies, percent)));
            let first = [label.to_owned(), latencies.len().to_string()];
            rows.push(first.into_iter().chain(times).collect());
        }
        let head = ["outcome", "count", "median", "p99", "max"];
        format!("<h2>Operations</h2>{}", table(&head, rows))
    }
}
