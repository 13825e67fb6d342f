//! The report of a live run that a person can read: one HTML file without scripts.
//!
//! What is judged is left to the invariants.

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use super::run::{Asked, Verdict};
use super::workload::files::Transfers;
use crate::html::{self, escape};
use crate::invariants::no_leaks::Used;
use crate::timeline::{Story, seconds, told};

/// Writes `report.html` into the run's folder.
///
/// # Errors
/// A folder that cannot be written.
pub fn write(asked: &Asked, verdict: &Verdict) -> Result<(), HarnessError> {
    let file = asked.folder.join("report.html");
    std::fs::write(&file, page(asked, verdict)).map_err(|error| harness_error!("{}: {error}", file.display()))
}

fn page(asked: &Asked, verdict: &Verdict) -> String {
    let title = format!("{}, seed {}", asked.nemesis.name(), asked.seed);
    let (word, class) = (verdict.word().told(), verdict.word().class());
    let story = story(asked, verdict);
    let Transfers {
        acknowledged,
        failed,
        whole,
        unread,
    } = verdict.files;
    let body = format!(
        "<h1>{title}: <span class={class}>promises {word}</span></h1>\n<p>{} nodes, {}, {} operations of administrators; \
         uploads: {acknowledged} acknowledged, {failed} failed, {whole} read back whole, {unread} not read back; logins: \
         {} came in, {} did not. The machine stood still for up to {}, and other work had up to {} % of it.</p>\n\
         {}{}{}{}{}{}{}{}",
        asked.nodes,
        seconds(verdict.lasted),
        verdict.operations.len(),
        verdict.logins.0,
        verdict.logins.1,
        seconds(verdict.machine.stalled),
        verdict.machine.others,
        verdict.not_run.as_deref().map_or_else(String::new, not_run),
        told(&verdict.operations, &verdict.broken, "broken", ""),
        told(&verdict.operations, &verdict.doubtful, "doubtful", "Not judged: "),
        story.time_line(),
        faults(verdict),
        story.outcomes(),
        back(verdict),
        sessions(verdict),
    );
    html::page(&format!("{title}: {word}"), &body)
}

fn story<'a>(asked: &Asked, verdict: &'a Verdict) -> Story<'a> {
    let faults = verdict.struck.iter().map(|struck| {
        let what = format!("{} {}", asked.nemesis.name(), names(&struck.nodes));
        (struck.from, struck.to, what)
    });
    let leaders = verdict.leaders.iter().map(|(at, node)| (*at, names(&[*node])));
    Story {
        lasted: verdict.lasted,
        faults: faults.collect(),
        leaders: leaders.collect(),
        operations: &verdict.operations,
    }
}

/// What these nodes are called.
fn names(nodes: &[usize]) -> String {
    let names: Vec<String> = nodes.iter().map(|at| format!("n{}", at + 1)).collect();
    names.join(" ")
}

fn not_run(reason: &str) -> String {
    format!(
        "<h2 class=doubtful>Could not be run to its end: {}</h2>\n",
        escape(reason)
    )
}

fn faults(verdict: &Verdict) -> String {
    let rows: String = verdict
        .struck
        .iter()
        .map(|struck| {
            let (from, to) = (seconds(struck.from), seconds(struck.to));
            // After the last one it is looked when each node is back, and not for how long nothing was written.
            let gap = if struck.gap.is_zero() {
                "not measured".to_owned()
            } else {
                seconds(struck.gap)
            };
            format!("<tr><td>{from}<td>{to}<td>{}<td>{gap}\n", names(&struck.nodes))
        })
        .collect();
    format!(
        "<h2>Faults</h2><table><tr><th>from<th>to<th>nodes<th>longest time without an acknowledged write{rows}</table>\n"
    )
}

fn back(verdict: &Verdict) -> String {
    let rows: String = verdict
        .back
        .iter()
        .map(|(what, took)| format!("<tr><td>{what}<td>{}\n", took.map_or("not at all".to_owned(), seconds)))
        .collect();
    let levels: String = verdict.levels.iter().map(level).collect();
    format!(
        "<h2>After the last fault</h2><table>{rows}</table>\n<h2>What nodes use</h2><table><tr><th>node<th>memory, \
         MiB<th>open files<th>log, MiB<th>all else in the data folder, MiB\n{levels}</table>\n"
    )
}

/// How long sessions of a disabled account went on. Those on nodes that were cut off stand apart: such a node serves what
/// it last applied.
fn sessions(verdict: &Verdict) -> String {
    let mut text = "<h2>Sessions of an account that was disabled</h2>\n".to_owned();
    for (reachable, title) in [
        (true, "On nodes that the leader reached"),
        (false, "On nodes that were cut off, which serve what they last applied"),
    ] {
        let of_kind = verdict.sessions.iter().filter(|one| one.reachable == reachable);
        let rows = of_kind.map(|session| {
            let until = seconds(session.moved_until);
            let until = if session.ended {
                until
            } else {
                format!("still after {until}")
            };
            vec![session.node.clone(), session.course(), until]
        });
        let rows: Vec<_> = rows.collect();
        if !rows.is_empty() {
            text += &format!(
                "<h3>{title}</h3>\n{}",
                html::table(&["node", "way", "moved bytes"], rows)
            );
        }
    }
    text
}

/// What a node used before the load, and after it.
fn level((node, before, after): &(String, Used, Used)) -> String {
    let mebibytes = |one: u64, other: u64| format!("{} → {}", one >> 20, other >> 20);
    format!(
        "<tr><td>{node}<td>{}<td>{} → {}<td>{}<td>{}\n",
        mebibytes(before.memory_bytes, after.memory_bytes),
        before.handles,
        after.handles,
        mebibytes(before.log_bytes, after.log_bytes),
        mebibytes(before.other_bytes, after.other_bytes),
    )
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::time::Duration;

    use super::*;
    use crate::invariants::Broken;
    use crate::invariants::revoked::Session;
    use crate::live::Nemesis;
    use crate::live::faults::fault_loop::Struck;

    fn shown(verdict: &Verdict) -> String {
        let asked = Asked {
            nemesis: Nemesis::PartitionLeader,
            seed: 1,
            lasts: Duration::from_secs(1),
            nodes: 3,
            loopback: false,
            program: PathBuf::new(),
            folder: PathBuf::new(),
        };
        page(&asked, verdict)
    }

    #[test]
    fn what_was_not_judged_is_shown_and_not_called_kept() {
        let late = || vec![Broken::new("revoked", "late".to_owned())];
        let mut verdict = Verdict::default();
        assert!(shown(&verdict).contains("<span class=kept>promises kept"));
        verdict.doubtful = late();
        let page = shown(&verdict);
        assert!(page.contains("<span class=doubtful>promises not all judged"), "{page}");
        assert!(page.contains("revoked: late"), "{page}");
        verdict.not_run = Some("no strace".to_owned());
        let page = shown(&verdict);
        assert!(page.contains("<span class=doubtful>promises not judged"), "{page}");
        assert!(page.contains("to its end: no strace"), "{page}");
        verdict.broken = late();
        assert!(shown(&verdict).contains("<span class=broken>promises broken"));
    }

    #[test]
    fn a_gap_that_was_not_measured_is_not_shown_as_none() {
        let struck = |millis| Struck {
            from: Duration::from_secs(3),
            to: Duration::from_secs(5),
            nodes: vec![1],
            down: Vec::new(),
            gap: Duration::from_millis(millis),
            met: None,
        };
        let page = shown(&Verdict {
            struck: vec![struck(1_200), struck(0)],
            ..Verdict::default()
        });
        for text in ["<td>n2<td>1.20 s", "<td>n2<td>not measured"] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }

    #[test]
    fn sessions_on_nodes_that_were_cut_off_stand_apart() {
        let session = |node: &str, reachable| Session {
            node: node.to_owned(),
            way: "SFTP",
            up: reachable,
            moved_until: Duration::from_secs(5),
            ended: reachable,
            reachable,
        };
        let sessions = vec![session("n1", false), session("n2", true)];
        let page = shown(&Verdict {
            sessions,
            ..Verdict::default()
        });
        let (reached, cut_off) = page.split_once("On nodes that were cut off").unwrap_or_default();
        assert!(reached.contains("<td>n2<td>up by SFTP<td>5.00 s"), "{page}");
        assert!(
            cut_off.contains("<td>n1<td>down by SFTP<td>still after 5.00 s"),
            "{page}"
        );
    }
}
