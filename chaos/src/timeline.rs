//! What the pages of all levels show of one run: faults, leaders and operations over time, how operations ended and how
//! long they took, and those that contradict a promise.

use std::time::Duration;

use crate::html::{WIDTH, escape, table};
use crate::invariants::Broken;
use crate::oracle::{Action, Operation, Outcome};

/// One run.
pub struct Story<'a> {
    /// How long it lasted.
    pub lasted: Duration,
    /// Each fault: from when, until when, and what.
    pub faults: Vec<(Duration, Duration, String)>,
    /// New leaders: when, and who.
    pub leaders: Vec<(Duration, String)>,
    /// What was asked and answered.
    pub operations: &'a [Operation],
}

/// The class of an outcome, and its colour.
fn kind(outcome: &Outcome) -> (usize, &'static str, &'static str) {
    match outcome {
        Outcome::Written { .. } | Outcome::Read(_) => (0, "done", "#2a7"),
        Outcome::Stale { .. } => (1, "another revision stood there", "#88a"),
        Outcome::Failed(_) => (2, "refused", "#d80"),
        Outcome::Unknown(_) => (3, "unknown", "#c22"),
    }
}

/// A time as it is shown.
pub fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// A percentile of durations that are in order.
fn percentile(sorted: &[Duration], of_hundred: usize) -> Duration {
    let at = sorted.len().saturating_sub(1) * of_hundred / 100;
    sorted.get(at).copied().unwrap_or_default()
}

/// Each thing that contradicts a promise, with those of the operations that show it.
pub fn told(operations: &[Operation], all: &[Broken], class: &str, before: &str) -> String {
    let mut text = String::new();
    for broken in all {
        text += &format!("<h2 class={class}>{before}{}</h2>\n", escape(&broken.to_string()));
        let shown = operations.iter().filter(|one| broken.operations.contains(&one.number));
        let rows: Vec<_> = shown.map(cells).collect();
        if !rows.is_empty() {
            let head = ["operation", "node", "register", "asked", "answered", "what", "outcome"];
            text += &table(&head, rows);
        }
    }
    text
}

fn cells(one: &Operation) -> Vec<String> {
    let action = match one.action {
        Action::Read => "read".to_owned(),
        Action::Write { expected: None } => "write".to_owned(),
        Action::Write { expected: Some(over) } => format!("write over {over}"),
    };
    vec![
        one.number.to_string(),
        escape(&one.node),
        escape(&one.key),
        seconds(one.invoked),
        seconds(one.completed),
        action,
        escape(&format!("{:?}", one.outcome)),
    ]
}

impl Story<'_> {
    /// Faults, leaders and operations over time; higher is slower.
    pub fn time_line(&self) -> String {
        let whole = self.lasted.as_secs_f64().max(1.0);
        let x = |time: Duration| time.as_secs_f64() / whole * WIDTH;
        let mut drawn = String::new();
        for (from, to, what) in &self.faults {
            let (from, to) = (x(*from), x(*to));
            drawn += &format!(
                "<rect x={from:.1} y=0 width={:.1} height=230 fill='#fdd'><title>{}</title></rect>\n",
                (to - from).max(1.0),
                escape(what),
            );
        }
        for (at, who) in &self.leaders {
            let from = x(*at);
            drawn += &format!("<line x1={from:.1} x2={from:.1} y1=0 y2=230 stroke='#36c'/>");
            drawn += &format!(
                "<text x={:.1} y=12 fill='#36c' font-size=11>{} leads</text>\n",
                from + 2.0,
                escape(who)
            );
        }
        for one in self.operations {
            let took = one.completed.saturating_sub(one.invoked).as_secs_f64().max(0.001);
            let y = 220.0 - (took / 0.001).log10() / 4.0 * 190.0;
            let (_, what, colour) = kind(&one.outcome);
            drawn += &format!(
                "<circle cx={:.1} cy={y:.1} r=1.6 fill='{colour}'><title>{} {what}, {:.0} ms</title></circle>\n",
                x(one.invoked),
                one.number,
                took * 1_000.0,
            );
        }
        format!(
            "<h2>Time line</h2><p>Red: a fault lasts. Blue: a new leader. Dots: operations, the slower the higher (1 ms \
             below, 10 s above).</p><svg width={WIDTH} height=230 style='border:1px solid #ccc'>{drawn}</svg>\n"
        )
    }

    /// How many operations ended how, and how long they took.
    pub fn outcomes(&self) -> String {
        let mut rows: Vec<Vec<String>> = Vec::new();
        for at in 0..4 {
            let of_kind = self.operations.iter().filter(|one| kind(&one.outcome).0 == at);
            let mut took: Vec<Duration> = of_kind
                .clone()
                .map(|one| one.completed.saturating_sub(one.invoked))
                .collect();
            took.sort_unstable();
            let Some(what) = of_kind.map(|one| kind(&one.outcome).1).next() else {
                continue;
            };
            let times = [50, 99, 100].map(|part| seconds(percentile(&took, part)));
            let first = [what.to_owned(), took.len().to_string()];
            rows.push(first.into_iter().chain(times).collect());
        }
        let head = ["outcome", "how many", "median", "99th of 100", "worst"];
        format!("<h2>Operations</h2>{}", table(&head, rows))
    }
}
