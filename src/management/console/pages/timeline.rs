//! The events of one file, with their repeats folded.

use argosy_api::audit::{EventFilter, Order};

use super::activity::{EventRow, find, records};
use crate::prelude::*;

/// Maximum number of events that are read from each end.
const MAX_EVENTS: usize = 200;
/// Maximum length of a sequence of events whose repeats are folded, such as the steps of an attempt and its failure.
const MAX_SEQUENCE: usize = 16;

/// The events of a file, the oldest first.
pub struct Timeline {
    /// The events before those that are left out. Empty if none is.
    first: Vec<Value>,
    last: Vec<Value>,
}

/// One event, or its repeats.
pub struct Entry<'a> {
    /// The latest of them.
    pub row: EventRow<'a>,
    /// When the first of them happened.
    pub started: String,
    /// Their number.
    pub count: usize,
    /// Whether events before it are left out.
    pub follows_gap: bool,
}

impl Timeline {
    /// Reads the first and the last events of the file `id`.
    pub async fn load(ctx: &Context, id: &str) -> Result<Self> {
        let filter = || EventFilter {
            tracking_id: Some(id.to_owned()),
            ..EventFilter::default()
        };

        let oldest = find(ctx, filter(), Order::Oldest, first(MAX_EVENTS)).await?;
        let mut events = records(&oldest)?;
        if oldest.next.is_some() {
            let newest = find(ctx, filter(), Order::Newest, first(MAX_EVENTS)).await?;
            let mut last = records(&newest)?;
            last.reverse();

            let start = last.first().map(|event| &event["id"]);
            match events.iter().position(|event| Some(&event["id"]) == start) {
                Some(overlap) => events.truncate(overlap),
                None => return Ok(Self { first: events, last }),
            }
            events.extend(last);
        }

        Ok(Self {
            first: Vec::new(),
            last: events,
        })
    }

    /// Returns whether the file has no events.
    pub fn is_empty(&self) -> bool {
        self.first.is_empty() && self.last.is_empty()
    }

    /// Returns the entries, the oldest first.
    pub fn entries(&self) -> Vec<Entry<'_>> {
        let mut last = entries_of(&self.last);
        if let Some(entry) = last.first_mut() {
            entry.follows_gap = !self.first.is_empty();
        }

        let mut entries = entries_of(&self.first);
        entries.extend(last);
        entries
    }
}

fn entries_of(records: &[Value]) -> Vec<Entry<'_>> {
    let keys = Vec::from_iter(records.iter().map(likeness));
    let entries = fold(&keys).into_iter().map(|run| Entry {
        row: EventRow::new(&records[run.last]),
        started: crate::html::text(&records[run.first]["time"]),
        count: run.count,
        follows_gap: false,
    });
    entries.collect()
}

/// Returns what an event has in common with its repeats.
fn likeness(record: &Value) -> Vec<String> {
    const FIELDS: &str = "event outcome account actor transfer step path storage_path target_storage target";
    let field = |name: &str| crate::html::text(&record[name]);

    let mut key = Vec::from_iter(FIELDS.split(' ').map(field));
    // The same error has other times and ports in each attempt.
    key.push(field("reason").replace(|character: char| character.is_ascii_digit(), ""));
    // Each receipt has a link of its own.
    if EventRow::new(record).has_receipt() {
        key.push(field("id"));
    }
    key
}

/// The positions of the first and the last repeat of an event.
struct Run {
    first: usize,
    last: usize,
    count: usize,
}

/// Folds each sequence that is repeated at once and in full, so that the last entry is always the last event.
fn fold<K: PartialEq>(keys: &[K]) -> Vec<Run> {
    let mut runs = Vec::new();
    let mut start = 0;
    while start < keys.len() {
        let rest = &keys[start..];
        let repeats = |length: usize| {
            rest.chunks_exact(length)
                .take_while(|next| rest.starts_with(next))
                .count()
        };

        // The length that covers the most events, and of those the shortest.
        let lengths = (1..=MAX_SEQUENCE).rev().filter(|length| repeats(*length) > 1);
        let length = lengths.max_by_key(|length| length * repeats(*length)).unwrap_or(1);
        let count = repeats(length);

        runs.extend((start..start + length).map(|first| Run {
            first,
            last: first + length * (count - 1),
            count,
        }));
        start += length * count;
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folds_repeats_also_when_they_alternate() {
        for (events, expected) in [
            ("", ""),
            ("asd", "a1 s1 d1"),
            ("assssd", "a1 s4 d1"),
            ("asrsrsrsd", "a1 s3 r3 s1 d1"),
            ("assrssrssr", "a1 s3 s3 r3"),
            ("asdxsd", "a1 s1 d1 x1 s1 d1"),
        ] {
            let keys = Vec::from_iter(events.chars());
            let runs = fold(&keys);
            let folded = Vec::from_iter(runs.iter().map(|run| format!("{}{}", keys[run.first], run.count)));
            assert_eq!(folded.join(" "), expected);
            assert_eq!(runs.last().map(|run| run.last), keys.len().checked_sub(1));
        }
    }

    #[test]
    fn attempts_are_alike_unless_their_errors_differ() {
        let attempt = |attempts: u32, reason: &str| {
            likeness(&json!({ "event": "transfer-retrying", "attempts": attempts, "reason": reason }))
        };
        assert_eq!(attempt(1, "closed at 10:15"), attempt(2, "closed at 10:16"));
        assert_ne!(attempt(1, "closed"), attempt(2, "denied"));
    }
}
