//! Event handlers deliver at least once: every event in a journal reaches the handler's target, unchanged and in the
//! order of its journal apart from duplicates, and every acknowledged upload has a `file-arrived` event.
//!
//! The only exception is the tail of the journal of a node that was destroyed, which no other node had received.

use std::collections::{BTreeMap, HashMap};

use super::Violation;
use super::journal_complete::EventRecord;

/// The guarantee that this invariant checks.
pub const GUARANTEE: &str = "every event reaches the handler's target, except a short tail on a destroyed node";
/// Maximum age, in milliseconds at the time of the destruction, of an event that is lost with its node.
pub const MAX_LOST_TAIL_MILLIS: i64 = 1_000;

/// The events of one journal since the handler was created.
#[derive(Debug, Clone, Default)]
pub struct ExpectedEvents {
    /// The events, in order.
    pub records: Vec<EventRecord>,
    /// When the node stopped for good, in milliseconds since the Unix epoch.
    pub destroyed_at: Option<i64>,
}

/// The events that were lost with a destroyed node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LostTail {
    /// ID of the journal.
    pub journal: String,
    /// Number of events that were never delivered.
    pub events: usize,
    /// Time from the first of them to the destruction.
    pub millis: i64,
}

impl LostTail {
    /// Returns a violation if the tail is too long.
    pub fn check(&self) -> Option<Violation> {
        let message = || format!("{self}; the limit is {MAX_LOST_TAIL_MILLIS} ms");
        (self.millis > MAX_LOST_TAIL_MILLIS).then(|| violation(message()))
    }
}

impl std::fmt::Display for LostTail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            journal,
            events,
            millis,
        } = self;
        write!(
            f,
            "the destroyed journal {journal} lost {events} events of its last {millis} ms"
        )
    }
}

fn violation(message: String) -> Violation {
    Violation::new("events-delivered", message)
}

/// Compares one journal with all events that the target has accepted, in order of arrival. Returns the lost tail if the
/// node was destroyed.
///
/// # Errors
/// Returns the first violation.
pub fn check(expected: &ExpectedEvents, delivered: &[EventRecord]) -> Result<Option<LostTail>, Violation> {
    let Some(journal) = expected.records.first().map(|record| &record.journal) else {
        return Ok(None);
    };

    let positions = expected.records.iter().enumerate();
    let positions: HashMap<u64, usize> = positions.map(|(index, record)| (record.sequence, index)).collect();

    let mut count = 0;
    for event in delivered.iter().filter(|event| event.journal == *journal) {
        // Events from before the handler or after the journal was read are not compared.
        let Some(&index) = positions.get(&event.sequence) else {
            continue;
        };

        let id = || format!("{journal}-{}", event.sequence);
        if *event != expected.records[index] {
            return Err(violation(format!("{} differs from the event in the journal", id())));
        }
        if index > count {
            let skipped = expected.records[count].sequence;
            return Err(violation(format!(
                "{} was delivered although {journal}-{skipped} was not",
                id()
            )));
        }

        count = count.max(index + 1);
    }

    let missing = &expected.records[count..];
    match (expected.destroyed_at, missing.first()) {
        (None, None) => Ok(None),
        (None, Some(first)) => Err(violation(format!(
            "{} events from {journal}-{} on were not delivered",
            missing.len(),
            first.sequence
        ))),
        (Some(destroyed_at), first) => Ok(Some(LostTail {
            journal: journal.clone(),
            events: missing.len(),
            millis: first.map_or(0, |first| destroyed_at - first.millis),
        })),
    }
}

/// Checks that the journals have a `file-arrived` event for each of the acknowledged `uploads`, counted by path.
pub fn check_arrivals(journals: &[ExpectedEvents], uploads: &BTreeMap<String, u64>) -> Option<Violation> {
    let mut arrivals: HashMap<&str, u64> = HashMap::new();
    let records = journals.iter().flat_map(|journal| &journal.records);
    for record in records.filter(|record| record.event == "file-arrived") {
        *arrivals.entry(&record.path).or_default() += 1;
    }
    uploads.iter().find_map(|(path, uploads)| {
        let arrivals = arrivals.get(path.as_str()).copied().unwrap_or(0);
        let message = || format!("{path} has {uploads} acknowledged uploads but {arrivals} `file-arrived` events");
        (arrivals < *uploads).then(|| violation(message()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(sequence: u64) -> EventRecord {
        EventRecord {
            sequence,
            millis: sequence.cast_signed() * 600,
            event: "file-arrived".to_owned(),
            path: "/a".to_owned(),
            ..EventRecord::default()
        }
    }

    #[test]
    fn allows_only_duplicates_and_short_tail_of_destroyed_node() {
        for (valid, destroyed_at, delivered) in [
            (true, None, &[1, 2, 1, 2, 3, 4, 5][..]),
            (false, None, &[1, 2, 3]),
            (false, None, &[1, 3, 2, 4]),
            (true, Some(2_500), &[1, 2]),
            (false, Some(2_500), &[1]),
            (false, Some(2_500), &[1, 2, 4]),
        ] {
            let records = (1..=4).map(record).collect();
            let events: Vec<_> = delivered.iter().copied().map(record).collect();
            let result = check(&ExpectedEvents { records, destroyed_at }, &events);
            let is_valid = result.is_ok_and(|tail| tail.is_none_or(|tail| tail.check().is_none()));
            assert_eq!(is_valid, valid, "{delivered:?}");
        }
    }

    #[test]
    fn detects_reused_id_and_missing_arrival() {
        let journals = [ExpectedEvents {
            records: vec![record(1)],
            destroyed_at: None,
        }];
        let hash = "other".to_owned();
        assert!(check(&journals[0], &[EventRecord { hash, ..record(1) }, record(1)]).is_err());
        for (uploads, valid) in [(1, true), (2, false)] {
            assert_eq!(
                check_arrivals(&journals, &[("/a".to_owned(), uploads)].into()).is_none(),
                valid
            );
        }
    }
}
