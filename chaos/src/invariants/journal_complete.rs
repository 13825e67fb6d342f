//! Every event is recorded: a journal, and every replica of one, is a chain of complete lines. Sequence numbers are
//! consecutive, except before an `events-lost` event that names the skipped numbers.
//!
//! A file may end in a partial line if the node was killed. The next start removes that line.

use serde_json::Value;

use super::Violation;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "every journal is an unbroken chain, and every gap in its numbers is explained";

/// The fields of an event that the invariants need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventRecord {
    /// ID of the journal.
    pub journal: String,
    /// Sequence number in the journal.
    pub sequence: u64,
    /// Name of the event.
    pub event: String,
    /// Time in milliseconds since the Unix epoch.
    pub millis: i64,
    /// Virtual path, or empty.
    pub path: String,
    /// The first and last skipped numbers of an `events-lost` event.
    pub skipped: Option<(u64, u64)>,
    /// Hash of the previous record.
    pub prev_hash: String,
    /// Hash of this record.
    pub hash: String,
}

impl EventRecord {
    /// Reads an event. Returns `None` if a field is missing.
    pub fn from_json(value: &Value) -> Option<Self> {
        let text = |field: &str| value[field].as_str().map(str::to_owned);
        let (journal, sequence) = value["id"].as_str()?.rsplit_once('-')?;
        Some(Self {
            journal: journal.to_owned(),
            sequence: sequence.parse().ok()?,
            event: text("event")?,
            millis: text("time")?.parse::<jiff::Timestamp>().ok()?.as_millisecond(),
            path: text("path").unwrap_or_default(),
            skipped: value["first_skipped"].as_u64().zip(value["last_skipped"].as_u64()),
            prev_hash: text("prev_hash")?,
            hash: text("hash")?,
        })
    }
}

/// Checks one journal. `lines` gives, for each line in order, its record (`None` if the line is malformed) and whether
/// it is the last line of its file.
pub fn check(name: &str, lines: &[(Option<EventRecord>, bool)]) -> Option<Violation> {
    let mut previous: Option<&EventRecord> = None;
    for (index, (record, last_of_file)) in lines.iter().enumerate() {
        let problem = match (record, previous) {
            (None, _) => (!last_of_file).then(|| "is incomplete".to_owned()),
            (Some(record), Some(previous)) => check_successor(previous, record),
            (Some(_), None) => None,
        };
        if let Some(problem) = problem {
            let message = format!("{name}, journal line {index}: {problem}");
            return Some(Violation::new("journal-complete", message));
        }
        previous = record.as_ref().or(previous);
    }
    None
}

fn check_successor(previous: &EventRecord, record: &EventRecord) -> Option<String> {
    let before = previous.sequence;
    let number = record.sequence;
    let is_explained = number > before && record.skipped == Some((before + 1, number - 1));
    if number != before + 1 && !is_explained {
        return Some(format!("has number {number} after {before}"));
    }
    (record.prev_hash != previous.hash || record.journal != previous.journal)
        .then(|| "does not continue the hash chain".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_unexplained_gap_broken_chain_and_torn_line_but_allows_torn_tail() {
        let line = |sequence: u64, after: u64, skipped| {
            let record = EventRecord {
                sequence,
                skipped,
                prev_hash: after.to_string(),
                hash: sequence.to_string(),
                ..EventRecord::default()
            };
            (Some(record), false)
        };
        for (valid, rest) in [
            (true, vec![line(2, 1, None), line(3, 2, None)]),
            (true, vec![(None, true), line(2, 1, None)]),
            (true, vec![line(9, 1, Some((2, 8)))]),
            (false, vec![(None, false), line(2, 1, None)]),
            (false, vec![line(3, 1, None)]),
            (false, vec![line(9, 1, Some((3, 8)))]),
            (false, vec![line(2, 0, None)]),
        ] {
            let lines = [vec![line(1, 0, None)], rest].concat();
            assert_eq!(check("n1", &lines).is_none(), valid, "{lines:?}");
        }
    }
}
