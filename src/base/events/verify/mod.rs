//! Verifies copies of a journal against their hash chain, against checkpoints and against each other.
//!
//! All copies are read once and in step, so memory use does not depend on their size.

mod chain;
pub mod files;
#[cfg(test)]
mod tests;

use std::io::Read;

use argosy_model::catalog::tables::checkpoints::CommittedJournal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::chain::ChainCheck;
use crate::{ChainHash, Head, JournalId};

/// Maximum number of findings, and of gaps, that a report lists.
const MAX_LISTED: usize = 10_000;
/// Number of the latest findings that a new one is merged with if it continues their range.
const MERGE_DISTANCE: usize = 32;

/// One copy of a journal.
pub struct JournalCopy {
    /// The node or folder that has the copy.
    pub location: String,
    /// The contents of its files, oldest first.
    pub contents: Box<dyn Read>,
    /// Records up to this sequence number may be absent, because they have expired.
    pub expired: u64,
    /// The sequence number that the copy must reach.
    pub end: u64,
}

/// What is wrong with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    /// The record is not what was written.
    Changed,
    /// The record is absent, and later ones are present.
    Removed,
    /// The record is out of order or repeated.
    Reordered,
    /// The record and all later ones are absent.
    CutOff,
    /// At least one record of the range was changed, and the hashes were recomputed.
    Rewritten,
    /// A line after the record is not a record of this journal.
    Damaged,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A range of records in one copy that failed verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// What is wrong.
    pub kind: FindingKind,
    /// The node or folder that has the copy.
    pub location: String,
    /// The journal. The ID of a record is `JOURNAL-SEQUENCE`.
    pub journal: String,
    /// The first sequence number.
    pub first: u64,
    /// The last sequence number.
    pub last: u64,
    /// The evidence.
    pub detail: String,
}

/// Sequence numbers that an `events-lost` event declares as never written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Gap {
    /// The journal.
    pub journal: String,
    /// The first sequence number.
    pub first: u64,
    /// The last sequence number.
    pub last: u64,
    /// The event's reason code. With `unclean-stop`, the size of the gap is not the number of lost events.
    pub reason_code: String,
}

/// The result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Report {
    /// The number of journals.
    pub journals: u64,
    /// The number of copies of these journals.
    pub copies: u64,
    /// The number of distinct records.
    pub records: u64,
    /// The number of checkpoints that the copies were compared with.
    pub checkpoints: u64,
    /// The records that failed verification.
    pub findings: Vec<Finding>,
    /// The number of further findings that are not listed.
    pub unlisted_findings: u64,
    /// The declared gaps. They are not findings.
    pub gaps: Vec<Gap>,
    /// What could not be checked, and why.
    pub unchecked: Vec<String>,
}

/// Returns the checkpoints of a journal, oldest first.
pub fn heads(journal: &CommittedJournal) -> Vec<Head> {
    let heads = journal.checkpoints.iter().map(|checkpoint| Head {
        sequence: checkpoint.sequence,
        hash: ChainHash(checkpoint.hash),
    });
    heads.collect()
}

impl Report {
    /// Verifies the copies of one journal and adds the results. Blocks.
    pub fn verify(&mut self, journal: &JournalId, copies: Vec<JournalCopy>, checkpoints: &[Head]) {
        let mut checkpoints = checkpoints.to_vec();
        checkpoints.sort_by_key(|checkpoint| checkpoint.sequence);
        checkpoints.dedup();

        self.journals += 1;
        self.copies += copies.len() as u64;
        self.checkpoints += checkpoints.len() as u64;

        let check = |copy| ChainCheck::start(journal, copy, &checkpoints, self);
        let mut checks: Vec<_> = copies.into_iter().map(check).collect();

        while let Some(sequence) = checks.iter().filter_map(ChainCheck::sequence).min() {
            self.records += 1;
            self.compare(&mut checks, sequence);

            let mut lost = checks.iter().filter(|check| check.sequence() == Some(sequence));
            if let Some((first, reason_code)) = lost.find_map(ChainCheck::first_lost)
                && self.gaps.len() < MAX_LISTED
            {
                let journal = journal.to_string();
                let last = sequence - 1;
                self.gaps.push(Gap {
                    journal,
                    first,
                    last,
                    reason_code,
                });
            }

            for check in checks.iter_mut().filter(|check| check.sequence() == Some(sequence)) {
                check.advance(self);
            }
        }
    }

    /// Returns the number of findings, including those that are not listed.
    pub fn finding_count(&self) -> u64 {
        self.findings.len() as u64 + self.unlisted_findings
    }

    /// Reports the copies whose record `sequence` differs from that of the majority, or all if there is no majority.
    ///
    /// The hashes are not compared, so that the records after a changed one are not reported with it.
    fn compare(&mut self, checks: &mut [ChainCheck], sequence: u64) {
        let versions = checks.iter().enumerate();
        let versions: Vec<_> = versions
            .filter_map(|(index, check)| Some((index, check.content(sequence)?)))
            .collect();
        let mut outvoted = Vec::new();
        for (index, content) in &versions {
            let agreeing = versions.iter().filter(|(_, other)| other == content).count();
            if let Some((other, _)) = versions.iter().find(|(_, other)| other != content)
                && agreeing * 2 <= versions.len()
            {
                outvoted.push((*index, checks[*other].location().to_owned()));
            }
        }
        for (index, other) in outvoted {
            checks[index].report_difference(sequence, &other, self);
        }
    }

    fn add(&mut self, finding: Finding) {
        let continues = |earlier: &&mut Finding| {
            (earlier.kind, &earlier.location, &earlier.journal) == (finding.kind, &finding.location, &finding.journal)
                && (earlier.last == finding.last
                    || earlier.last.saturating_add(1) == finding.first && earlier.detail == finding.detail)
        };
        if let Some(earlier) = self.findings.iter_mut().rev().take(MERGE_DISTANCE).find(continues) {
            earlier.last = finding.last;
        } else if self.findings.len() < MAX_LISTED {
            self.findings.push(finding);
        } else {
            self.unlisted_findings += 1;
        }
    }
}
