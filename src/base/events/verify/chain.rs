//! Checks one copy of a journal against its hash chain and the checkpoints.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, BufReader, Read};

use super::{Finding, FindingKind, JournalCopy, Report};
use crate::limits::MAX_LINE_BYTES;
use crate::{ChainHash, Event, EventType, Head, JournalId, Record};

/// Number of records that are read ahead and sorted. A record that was moved further is also reported as removed.
const REORDER_WINDOW: usize = 256;
/// Maximum total length of the records that are read ahead.
const REORDER_WINDOW_BYTES: usize = 1024 * 1024;

/// A record with the results of the checks that need no other record.
struct Entry {
    record: Record,
    is_valid: bool,
    /// The first sequence number that this record accounts for. It precedes its own for an `events-lost` event.
    start: u64,
}

/// A position in one copy. The current record has been checked against all earlier ones.
pub(super) struct ChainCheck {
    journal: JournalId,
    location: String,
    /// `None` at the end.
    lines: Option<BufReader<Box<dyn Read>>>,
    end: u64,
    window: BTreeMap<u64, Record>,
    window_bytes: usize,
    /// The sequence number in the line that was read last.
    last_read: u64,
    current: Option<Entry>,
    /// The highest sequence number that has been checked or has expired.
    position: u64,
    /// The hash of the previous record, unless it is invalid.
    previous_hash: Option<ChainHash>,
    checkpoints: VecDeque<Head>,
    /// The sequence number up to which the last matching checkpoint confirms the copy.
    confirmed: u64,
    /// Whether a finding since that checkpoint explains why later ones do not match.
    is_explained: bool,
}

impl ChainCheck {
    /// Starts at the first record.
    pub(super) fn start(journal: &JournalId, copy: JournalCopy, checkpoints: &[Head], report: &mut Report) -> Self {
        let mut check = Self {
            journal: journal.clone(),
            location: copy.location,
            lines: Some(BufReader::new(copy.contents)),
            end: copy.end,
            window: BTreeMap::new(),
            window_bytes: 0,
            last_read: 0,
            current: None,
            position: copy.expired,
            previous_hash: None,
            checkpoints: checkpoints.iter().copied().collect(),
            confirmed: 0,
            is_explained: false,
        };
        check.advance(report);
        check
    }

    pub(super) fn location(&self) -> &str {
        &self.location
    }

    /// Returns the sequence number of the current record, or `None` at the end.
    pub(super) fn sequence(&self) -> Option<u64> {
        self.current.as_ref().map(|entry| entry.record.sequence())
    }

    /// Returns the first sequence number that the current record declares as lost, and its reason code.
    pub(super) fn first_lost(&self) -> Option<(u64, String)> {
        let entry = self.current.as_ref()?;
        let code = || entry.record.fields().map(|fields| fields.reason_code.into_owned());
        (entry.start < entry.record.sequence()).then(|| (entry.start, code().unwrap_or_default()))
    }

    /// Returns what this copy claims about record `sequence`: its text without the hashes, or an empty text if it is
    /// declared as lost. Returns `None` if the record is absent or already known to be invalid.
    pub(super) fn content(&self, sequence: u64) -> Option<&str> {
        let Entry { record, start, .. } = self.current.as_ref().filter(|entry| entry.is_valid)?;
        if record.sequence() != sequence {
            return (*start <= sequence).then_some("");
        }
        Some(record.line().rsplit_once("\"prev_hash\"")?.0)
    }

    /// Reports that the copy at `other` has a different record `sequence`.
    pub(super) fn report_difference(&mut self, sequence: u64, other: &str, report: &mut Report) {
        let (kind, detail) = if self.sequence() == Some(sequence) {
            (FindingKind::Changed, format!("differs from the copy in {other}"))
        } else {
            (
                FindingKind::Removed,
                format!("declared as lost, but present in {other}"),
            )
        };
        self.is_explained = true;
        self.report(report, kind, sequence, sequence, detail);
    }

    /// Moves to the next record and checks it.
    pub(super) fn advance(&mut self, report: &mut Report) {
        if let Some((start, head)) = self.current.as_ref().map(|entry| (entry.start, entry.record.head())) {
            self.check_checkpoints(start, head, report);
        }

        if let Err(error) = self.fill_window(report) {
            let unchecked = format!("{} in {}, after record {}", self.journal, self.location, self.last_read);
            report.unchecked.push(format!("{unchecked}: {error}"));
            self.lines = None;
            self.end = 0;
        }

        let Some((sequence, record)) = self.window.pop_first() else {
            if self.position < self.end {
                let detail = "the copy ends earlier than the journal is known to";
                self.report(report, FindingKind::CutOff, self.position + 1, self.end, detail);
            }
            self.current = None;
            return;
        };

        self.window_bytes -= record.line().len();
        let is_valid = record.has_valid_hash();
        let start = declared_start(&record).filter(|start| *start < sequence);
        let start = start.unwrap_or(sequence);

        let previous = self.sequence();
        if previous.is_none() {
            self.confirmed = start.saturating_sub(1);
        }

        if start.saturating_sub(1) > self.position {
            let detail = match previous {
                Some(_) => "absent, and not declared as lost",
                None => "absent at the start of the copy, and not expired",
            };
            self.report(report, FindingKind::Removed, self.position + 1, start - 1, detail);
        } else if let (Some(previous), Some(hash)) = (previous, self.previous_hash)
            && previous.saturating_add(1) >= start
            && is_valid
            && record.prev_hash() != hash
        {
            let detail = "the next record has a different hash for it";
            self.report(report, FindingKind::Changed, previous, previous, detail);
        }

        if !is_valid {
            let detail = "the hash does not match the contents";
            self.report(report, FindingKind::Changed, sequence, sequence, detail);
        }

        self.position = self.position.max(sequence);
        self.previous_hash = is_valid.then(|| record.hash());
        self.current = Some(Entry {
            record,
            is_valid,
            start,
        });
    }

    /// Compares the checkpoints from `start` to `head` with `head`. Those of absent records are skipped.
    fn check_checkpoints(&mut self, start: u64, head: Head, report: &mut Report) {
        let is_due = |checkpoint: &mut Head| checkpoint.sequence <= head.sequence;
        while let Some(checkpoint) = self.checkpoints.pop_front_if(is_due) {
            if checkpoint == head {
                self.confirmed = head.sequence;
                self.is_explained = false;
            } else if checkpoint.sequence >= start && !self.is_explained {
                self.is_explained = true;
                let first = self.confirmed.saturating_add(1).min(checkpoint.sequence);
                let detail = "the hash chain does not match the checkpoint";
                self.report(report, FindingKind::Rewritten, first, checkpoint.sequence, detail);
            }
        }
    }

    fn fill_window(&mut self, report: &mut Report) -> io::Result<()> {
        let mut line = Vec::new();
        while self.window.len() < REORDER_WINDOW
            && self.window_bytes < REORDER_WINDOW_BYTES
            && let Some(lines) = &mut self.lines
        {
            line.clear();
            let length = lines.take(MAX_LINE_BYTES as u64).read_until(b'\n', &mut line)?;

            // A last line without a line feed is being written, or was interrupted by a crash.
            if line.pop() != Some(b'\n') && length < MAX_LINE_BYTES {
                self.lines = None;
                break;
            }

            let before = self.last_read;
            let record = Record::parse(&line).ok();
            let Some(record) = record.filter(|record| record.journal() == self.journal) else {
                let detail = "the next line is not a record of this journal";
                self.report(report, FindingKind::Damaged, before, before, detail);
                continue;
            };

            let sequence = record.sequence();
            let is_late = self.sequence().is_some_and(|current| sequence <= current);
            let is_new = !is_late && !self.window.contains_key(&sequence);
            if sequence <= before || !is_new {
                let detail = format!("follows record {before}");
                self.report(report, FindingKind::Reordered, sequence, sequence, detail);
            }

            self.last_read = sequence;
            if is_new {
                self.window_bytes += record.line().len();
                self.window.insert(sequence, record);
            }
        }

        Ok(())
    }

    fn report(&self, report: &mut Report, kind: FindingKind, first: u64, last: u64, detail: impl Into<String>) {
        report.add(Finding {
            kind,
            location: self.location.clone(),
            journal: self.journal.to_string(),
            first,
            last,
            detail: detail.into(),
        });
    }
}

/// Returns the first lost sequence number if `record` is an `events-lost` event.
fn declared_start(record: &Record) -> Option<u64> {
    // Decoding every record would slow down a verification.
    if !record.line().contains(EventType::EventsLost.name()) {
        return None;
    }
    match record.decode()?.event {
        Event::EventsLost { first_skipped, .. } => Some(first_skipped),
        _ => None,
    }
}
