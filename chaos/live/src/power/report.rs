//! Renders the power-cut report for one seed as a single HTML file without scripts.

use argosy_chaos::html;
use argosy_chaos::timeline::{Timeline, render_violations};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use super::run::{PowerCutConfig, PowerCutReport};

/// Writes `report.html` to the run's directory.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write(config: &PowerCutConfig, report: &PowerCutReport) -> Result<(), HarnessError> {
    let file = config.folder.join("report.html");
    std::fs::write(&file, page(config, report)).map_err(|error| harness_error!("{}: {error}", file.display()))
}

fn page(config: &PowerCutConfig, report: &PowerCutReport) -> String {
    let label = report.verdict().as_str();
    let class = report.verdict().css_class();
    let title = format!("power cuts, seed {}", config.seed);

    let mut text = format!(
        "<h1>{title}: <span class={class}>invariants {label}</span></h1>\n<p>{} virtual machines; {}.</p>\n",
        config.nodes,
        report.summary()
    );

    text += &render_violations(&report.operations, &report.violations, "violated", "");
    text += &render_violations(
        &report.operations,
        &report.inconclusive,
        "inconclusive",
        "Inconclusive: ",
    );

    let timeline = build_timeline(report);
    text += &timeline.render_chart();

    text += "<h2>Power cuts</h2><table><tr><th>cut<th>time<th>loss mode<th>writeback<th>unflushed KiB<th>sectors \
            kept<th>sectors lost<th>uploads<th>changes<th>ready after\n";
    for cut in &report.cuts {
        let pending: u64 = cut.loss_stats.iter().map(|stats| stats.pending_bytes).sum();
        let surviving: usize = cut.loss_stats.iter().map(|stats| stats.surviving_sectors).sum();
        let lost: usize = cut.loss_stats.iter().map(|lost| lost.lost_sectors).sum();
        text += &format!(
            "<tr><td>{}{}<td>{:.1} s<td>{}<td>{}<td>{}<td>{surviving}<td>{lost}<td>{}<td>{}<td>{:.1} s\n",
            cut.number,
            if cut.cut_during_startup {
                ", repeated during startup"
            } else {
                ""
            },
            cut.at.as_secs_f64(),
            cut.loss_mode.name(),
            if cut.eager { "eager" } else { "lazy" },
            pending / 1024,
            cut.uploads,
            cut.changes,
            cut.ready_after.as_secs_f64(),
        );
    }
    text += "</table>\n";

    html::page(&format!("{title}: {label}"), &(text + &timeline.render_outcomes()))
}

/// Builds the timeline. Leader changes are not tracked, because most runs have a single machine.
fn build_timeline(report: &PowerCutReport) -> Timeline<'_> {
    let cuts = report.cuts.iter();
    let faults = cuts.clone().map(|cut| {
        let label = format!("cut {}, {}", cut.number, cut.loss_mode.name());
        (cut.at, cut.recovered_at, label)
    });
    let completion_times = report.operations.iter().map(|operation| operation.completed);
    Timeline {
        // Excludes the setup of the machines before the load starts.
        duration: completion_times
            .chain(cuts.map(|cut| cut.recovered_at))
            .max()
            .unwrap_or_default(),
        faults: faults.collect(),
        leaders: Vec::new(),
        operations: &report.operations,
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::time::Duration;

    use super::*;
    use crate::power::{LossMode, PowerCut};
    use argosy_chaos::oracle::{Action, Operation, Outcome};

    #[test]
    fn timeline_shows_cuts_and_operations() {
        let config = PowerCutConfig {
            seed: 1,
            cuts: 1,
            nodes: 1,
            program: PathBuf::new(),
            kernel: None,
            accelerator: String::new(),
            folder: PathBuf::new(),
            injected_bug: None,
        };
        let cut = PowerCut {
            number: 1,
            at: Duration::from_secs(10),
            recovered_at: Duration::from_secs(50),
            loss_mode: LossMode::All,
            eager: false,
            loss_stats: Vec::new(),
            cut_during_startup: false,
            uploads: 0,
            changes: 1,
            ready_after: Duration::from_secs(30),
            violations: 0,
        };
        let written = Operation {
            number: 7,
            process: 1,
            node: "n1".to_owned(),
            key: "register".to_owned(),
            action: Action::Write { expected: None },
            invoked: Duration::from_millis(4_000),
            completed: Duration::from_millis(4_100),
            outcome: Outcome::Written { revision: 2 },
            tries: 1,
        };
        let report = PowerCutReport {
            cuts: vec![cut],
            operations: vec![written],
            ..PowerCutReport::default()
        };
        let page = page(&config, &report);
        for text in [
            "<rect x=220.0 y=0 width=880.0",
            "<title>cut 1, all lost",
            "<title>7 succeeded, 100 ms",
            "<td>succeeded<td>1<td>0.10 s",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }
}
