//! Renders the report of a live run as a single HTML file without scripts.

use argosy_chaos::html::{self, escape};
use argosy_chaos::invariants::no_leaks::ResourceUsage;
use argosy_chaos::timeline::{Timeline, format_seconds, render_violations};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use super::run::{RunOptions, RunResult};
use super::workload::files::TransferCounts;

/// Writes `report.html` to the run's directory.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write(options: &RunOptions, result: &RunResult) -> Result<(), HarnessError> {
    let file = options.folder.join("report.html");
    std::fs::write(&file, page(options, result)).map_err(|error| harness_error!("{}: {error}", file.display()))
}

fn page(options: &RunOptions, result: &RunResult) -> String {
    let title = format!("{}, seed {}", options.nemesis.name(), options.seed);
    let verdict = result.verdict().as_str();
    let class = result.verdict().css_class();
    let timeline = build_timeline(options, result);
    let TransferCounts {
        acknowledged,
        failed,
        verified,
        failed_downloads,
    } = result.files;

    let body = format!(
        "<h1>{title}: <span class={class}>invariants {verdict}</span></h1>\n<p>{} nodes, {}, {} admin operations. \
        Uploads: {acknowledged} acknowledged, {failed} failed, {verified} read back intact, {failed_downloads} not read back. \
        Logins: {} succeeded, {} failed. Longest host stall: {}. Peak CPU usage of other processes: {} %.</p>\n\
        {}{}{}{}{}{}{}{}",
        options.nodes + options.nemesis.learners(),
        format_seconds(result.duration),
        result.operations.len(),
        result.logins.0,
        result.logins.1,
        format_seconds(result.host_load.longest_stall),
        result.host_load.other_cpu_percent,
        result.not_run.as_deref().map_or_else(String::new, render_not_run),
        render_violations(&result.operations, &result.violations, "violated", ""),
        render_violations(
            &result.operations,
            &result.inconclusive,
            "inconclusive",
            "Inconclusive: "
        ),
        timeline.render_chart(),
        render_faults(result),
        timeline.render_outcomes(),
        render_recovery(result),
        render_sessions(result),
    );

    html::page(&format!("{title}: {verdict}"), &body)
}

fn build_timeline<'a>(options: &RunOptions, result: &'a RunResult) -> Timeline<'a> {
    let faults = result.faults.iter().map(|fault| {
        let label = format!("{} {}", options.nemesis.name(), node_names(&fault.nodes));
        (fault.from, fault.to, label)
    });
    let leaders = result.leaders.iter().map(|(at, node)| (*at, node_names(&[*node])));
    Timeline {
        duration: result.duration,
        faults: faults.collect(),
        leaders: leaders.collect(),
        operations: &result.operations,
    }
}

/// Returns the names of the given nodes, separated by spaces.
fn node_names(nodes: &[usize]) -> String {
    let names: Vec<String> = nodes.iter().map(|index| format!("n{}", index + 1)).collect();
    names.join(" ")
}

fn render_not_run(reason: &str) -> String {
    format!(
        "<h2 class=inconclusive>The run could not be completed: {}</h2>\n",
        escape(reason)
    )
}

fn render_faults(result: &RunResult) -> String {
    let rows: String = result
        .faults
        .iter()
        .map(|fault| {
            let from = format_seconds(fault.from);
            let to = format_seconds(fault.to);
            // After the last fault, the recovery time is measured instead of the write gap.
            let gap = if fault.write_gap.is_zero() {
                "not measured".to_owned()
            } else {
                format_seconds(fault.write_gap)
            };
            format!("<tr><td>{from}<td>{to}<td>{}<td>{gap}\n", node_names(&fault.nodes))
        })
        .collect();
    format!(
        "<h2>Faults</h2><table><tr><th>from<th>to<th>nodes<th>longest time without an acknowledged write{rows}</table>\n"
    )
}

fn render_recovery(result: &RunResult) -> String {
    let rows: String = result
        .recovery_times
        .iter()
        .map(|(label, elapsed)| {
            format!(
                "<tr><td>{label}<td>{}\n",
                elapsed.map_or("did not recover".to_owned(), format_seconds)
            )
        })
        .collect();
    let usage_rows: String = result.resource_usage.iter().map(render_usage_row).collect();
    format!(
        "<h2>Recovery after the last fault</h2><table>{rows}</table>\n<h2>Resource usage</h2><table><tr><th>node\
        <th>memory, MiB<th>open files<th>log, MiB<th>rest of the data directory, MiB\n{usage_rows}</table>\n"
    )
}

/// Renders how long the sessions of a disabled account stayed open. Partitioned nodes are listed separately because
/// they serve their last applied state.
fn render_sessions(result: &RunResult) -> String {
    let mut text = "<h2>Sessions of a disabled account</h2>\n".to_owned();
    for (reachable, title) in [
        (true, "On nodes that the leader could reach"),
        (false, "On partitioned nodes, which serve their last applied state"),
    ] {
        let matching = result.sessions.iter().filter(|session| session.reachable == reachable);
        let rows = matching.map(|session| {
            let open_for = format_seconds(session.open_for);
            let open_for = if session.ended {
                open_for
            } else {
                format!("still open after {open_for}")
            };
            vec![session.node.clone(), session.description(), open_for]
        });
        let rows: Vec<_> = rows.collect();
        if !rows.is_empty() {
            text += &format!(
                "<h3>{title}</h3>\n{}",
                html::table(&["node", "transfer", "open for"], rows)
            );
        }
    }

    text
}

/// Renders a table row with a node's resource usage before and after the load.
fn render_usage_row((node, before, after): &(String, ResourceUsage, ResourceUsage)) -> String {
    let mebibytes = |before: u64, after: u64| format!("{} → {}", before >> 20, after >> 20);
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
    use crate::Nemesis;
    use crate::faults::fault_loop::FaultRecord;
    use argosy_chaos::invariants::Violation;
    use argosy_chaos::invariants::revoked::RevokedSession;

    fn render(result: &RunResult) -> String {
        let options = RunOptions {
            nemesis: Nemesis::PartitionLeader,
            seed: 1,
            duration: Duration::from_secs(1),
            nodes: 3,
            loopback: false,
            bucket: None,
            encrypted: false,
            program: PathBuf::new(),
            folder: PathBuf::new(),
        };
        page(&options, result)
    }

    #[test]
    fn inconclusive_run_is_not_shown_as_passed() {
        let late = || vec![Violation::new("revoked", "late".to_owned())];
        let mut result = RunResult::default();
        assert!(render(&result).contains("<span class=passed>invariants passed"));
        result.inconclusive = late();
        let page = render(&result);
        assert!(
            page.contains("<span class=inconclusive>invariants inconclusive"),
            "{page}"
        );
        assert!(page.contains("revoked: late"), "{page}");
        result.not_run = Some("no strace".to_owned());
        let page = render(&result);
        assert!(
            page.contains("<span class=inconclusive>invariants not checked"),
            "{page}"
        );
        assert!(page.contains("could not be completed: no strace"), "{page}");
        result.violations = late();
        assert!(render(&result).contains("<span class=violated>invariants violated"));
    }

    #[test]
    fn unmeasured_gap_is_not_shown_as_zero() {
        let fault = |millis| FaultRecord {
            from: Duration::from_secs(3),
            to: Duration::from_secs(5),
            nodes: vec![1],
            downtimes: Vec::new(),
            write_gap: Duration::from_millis(millis),
            link_hits: None,
        };
        let page = render(&RunResult {
            faults: vec![fault(1_200), fault(0)],
            ..RunResult::default()
        });
        for text in ["<td>n2<td>1.20 s", "<td>n2<td>not measured"] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }

    #[test]
    fn lists_sessions_on_partitioned_nodes_separately() {
        let session = |node: &str, reachable| RevokedSession {
            node: node.to_owned(),
            protocol: "SFTP",
            is_upload: reachable,
            open_for: Duration::from_secs(5),
            ended: reachable,
            reachable,
        };
        let sessions = vec![session("n1", false), session("n2", true)];
        let page = render(&RunResult {
            sessions,
            ..RunResult::default()
        });
        let (reached, partitioned) = page.split_once("On partitioned nodes").unwrap_or_default();
        assert!(reached.contains("<td>n2<td>upload via SFTP<td>5.00 s"), "{page}");
        assert!(
            partitioned.contains("<td>n1<td>download via SFTP<td>still open after 5.00 s"),
            "{page}"
        );
    }
}
