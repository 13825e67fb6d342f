//! The report of a seed's power cuts that a person can read: one HTML file without scripts.

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use super::run::{Asked, Verdict};
use crate::html;
use crate::timeline::{Story, told};

/// Writes `report.html` into the run's folder.
///
/// # Errors
/// A folder that cannot be written.
pub fn write(asked: &Asked, verdict: &Verdict) -> Result<(), HarnessError> {
    let file = asked.folder.join("report.html");
    std::fs::write(&file, page(asked, verdict)).map_err(|error| harness_error!("{}: {error}", file.display()))
}

fn page(asked: &Asked, verdict: &Verdict) -> String {
    let (word, class) = (verdict.word().told(), verdict.word().class());
    let title = format!("power cuts, seed {}", asked.seed);
    let mut text = format!(
        "<h1>{title}: \
         <span class={class}>promises {word}</span></h1>\n<p>{} virtual machines; {}.</p>\n",
        asked.nodes,
        verdict.summary()
    );
    text += &told(&verdict.operations, &verdict.broken, "broken", "");
    text += &told(&verdict.operations, &verdict.doubtful, "doubtful", "Not judged: ");
    let story = story(verdict);
    text += &story.time_line();
    text += "<h2>Cuts</h2><table><tr><th>cut<th>at<th>not flushed<th>kernel<th>not flushed, in KiB<th>sectors \
             kept<th>sectors lost<th>uploads<th>changes<th>ready after\n";
    for cut in &verdict.cuts {
        let pending: u64 = cut.lost.iter().map(|lost| lost.pending_bytes).sum();
        let kept: usize = cut.lost.iter().map(|lost| lost.kept).sum();
        let lost: usize = cut.lost.iter().map(|lost| lost.lost).sum();
        text += &format!(
            "<tr><td>{}{}<td>{:.1} s<td>{}<td>{}<td>{}<td>{kept}<td>{lost}<td>{}<td>{}<td>{:.1} s\n",
            cut.number,
            if cut.again { ", and again" } else { "" },
            cut.at.as_secs_f64(),
            cut.loss.name(),
            if cut.eager { "eager" } else { "lazy" },
            pending / 1024,
            cut.uploads,
            cut.changes,
            cut.ready.as_secs_f64(),
        );
    }
    text += "</table>\n";
    html::page(&format!("{title}: {word}"), &(text + &story.outcomes()))
}

/// Who led is not looked at: most runs have one machine.
fn story(verdict: &Verdict) -> Story<'_> {
    let cuts = verdict.cuts.iter();
    let faults = cuts.clone().map(|cut| {
        let what = format!("cut {}, {}", cut.number, cut.loss.name());
        (cut.at, cut.back, what)
    });
    let answered = verdict.operations.iter().map(|one| one.completed);
    Story {
        // Without the making of the machines, before any load.
        lasted: answered.chain(cuts.map(|cut| cut.back)).max().unwrap_or_default(),
        faults: faults.collect(),
        leaders: Vec::new(),
        operations: &verdict.operations,
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::time::Duration;

    use super::*;
    use crate::live::power::{Cut, Loss};
    use crate::oracle::{Action, Operation, Outcome};

    #[test]
    fn cuts_and_operations_stand_on_one_time_line() {
        let asked = Asked {
            seed: 1,
            cuts: 1,
            nodes: 1,
            program: PathBuf::new(),
            kernel: None,
            accelerator: String::new(),
            folder: PathBuf::new(),
            planted: None,
        };
        let cut = Cut {
            number: 1,
            at: Duration::from_secs(10),
            back: Duration::from_secs(50),
            loss: Loss::All,
            eager: false,
            lost: Vec::new(),
            again: false,
            uploads: 0,
            changes: 1,
            ready: Duration::from_secs(30),
            broken: 0,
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
        let verdict = Verdict {
            cuts: vec![cut],
            operations: vec![written],
            ..Verdict::default()
        };
        let page = page(&asked, &verdict);
        for text in [
            "<rect x=220.0 y=0 width=880.0",
            "<title>cut 1, all lost",
            "<title>7 done, 100 ms",
            "<td>done<td>1<td>0.10 s",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
    }
}
