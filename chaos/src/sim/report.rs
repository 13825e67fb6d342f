//! The sum of many seeds as a page that a person can read, and how single ones went.

use std::time::Duration;

use super::{Fault, Found};
use crate::html;
use crate::invariants::Broken;
use crate::oracle::Operation;
use crate::timeline::{Story, seconds, told};

/// How a run went.
#[derive(Debug, Default)]
pub struct Course {
    /// The simulated time.
    pub lasted: Duration,
    /// Each fault: from when, and until when all was healed.
    pub struck: Vec<(Duration, Duration, Fault)>,
    /// New leaders: when, and which node.
    pub led: Vec<(Duration, u64)>,
    /// What was asked and answered.
    pub operations: Vec<Operation>,
}

impl Course {
    fn shown(&self) -> String {
        let faults = self.struck.iter().map(|(from, to, fault)| (*from, *to, fault.name()));
        let leaders = self.led.iter().map(|(at, id)| (*at, format!("node {id}")));
        let story = Story {
            lasted: self.lasted,
            faults: faults.collect(),
            leaders: leaders.collect(),
            operations: &self.operations,
        };
        let rows = self.struck.iter();
        let rows = rows.map(|(from, to, fault)| vec![seconds(*from), seconds(*to), fault.name()]);
        let faults = html::table(&["from", "to", "fault"], rows);
        format!("{}<h2>Faults</h2>{faults}{}", story.time_line(), story.outcomes())
    }
}

/// The page; `replay` gives the command that runs a seed again.
pub fn page(found: &Found, replay: impl Fn(u64) -> String) -> String {
    let (word, class) = (found.word().told(), found.word().class());
    let total = &found.total;
    let figures = [
        ("seeds", found.seeds),
        ("seeds that failed", found.failures.len() as u64),
        ("seeds that were not judged in all", found.doubtful.len() as u64),
        ("simulated seconds", total.lasted.as_secs()),
        ("seconds in truth", found.took.as_secs()),
        ("operations", total.operations),
        ("writes acknowledged", total.acknowledged),
        ("unknown", total.unknown),
        ("refused", total.refused),
        ("terms", total.terms),
    ];
    let figures = figures.map(|(what, count)| vec![what.to_owned(), count.to_string()]);
    let gaps = found
        .gaps_by_fault()
        .into_iter()
        .map(|(fault, [half, worst], times)| vec![fault, times.to_string(), seconds(half), seconds(worst)]);
    let mut body = format!(
        "<h1>Simulated seeds: <span class={class}>promises {word}</span></h1>\n{}<h2>Longest time without an \
         acknowledged write</h2>\n{}",
        html::table(&["", ""], figures),
        html::table(&["fault", "runs", "median", "worst"], gaps),
    );
    for (title, seeds) in [("Broken", &found.failures), ("Not judged", &found.doubtful)] {
        if seeds.is_empty() {
            continue;
        }
        let rows = seeds.iter().flat_map(|(seed, told)| {
            let cells = move |what: &Broken| vec![seed.to_string(), html::escape(&what.to_string())];
            told.iter().map(cells)
        });
        body += &format!("<h2>{title}</h2>\n{}", html::table(&["seed", "what"], rows));
        for (seed, _) in seeds {
            body += &format!("<pre>{}</pre>\n", html::escape(&replay(*seed)));
        }
    }
    for (seed, course) in &found.courses {
        let told = |seeds: &[(u64, Vec<Broken>)], class, before| {
            let of_seed = seeds.iter().find(|(one, _)| one == seed);
            of_seed.map_or_else(String::new, |(_, all)| told(&course.operations, all, class, before))
        };
        body += &format!(
            "<h1>Seed {seed}</h1>\n{}{}{}",
            told(&found.failures, "broken", ""),
            told(&found.doubtful, "doubtful", "Not judged: "),
            course.shown(),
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
    fn a_seed_that_failed_has_a_time_line_and_the_operations_that_show_why() {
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
        let course = Course {
            lasted: at(60),
            struck: vec![(at(1), at(4), Fault::LeaderKilled)],
            led: vec![(at(2), 7)],
            operations: vec![operation],
        };
        let broken = Broken::new("linearizable", "stuck".to_owned()).with(vec![3]);
        let found = Found {
            failures: vec![(17, vec![broken])],
            courses: BTreeMap::from([(17, course)]),
            ..Found::default()
        };
        let page = page(&found, |_| String::new());
        for text in [
            "<h2 class=broken>linearizable: stuck",
            "<td>3<td>node 2<td>register 5<td>1.00 s<td>2.00 s<td>read",
            "<td>1.00 s<td>4.00 s<td>leader-killed",
            "node 7 leads",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }

    #[test]
    fn a_seed_that_failed_stands_there_with_its_command() {
        let mut found = Found::default();
        assert!(page(&found, |_| String::new()).contains("promises kept"));
        let told = |invariant, what: &str| vec![Broken::new(invariant, what.to_owned())];
        found.doubtful.push((4, told("linearizable", "given up")));
        let not_all = page(&found, |seed| format!("sim --seed {seed}"));
        for text in ["promises not all judged", "linearizable: given up", "--seed 4"] {
            assert!(not_all.contains(text), "{text}: {not_all}");
        }
        found.failures.push((17, told("acknowledged", "gone")));
        let page = page(&found, |seed| format!("sim --seed {seed}"));
        for text in ["promises broken", "<td>17<td>acknowledged: gone", "sim --seed 17"] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }
}
