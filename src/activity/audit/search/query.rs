//! Runs a search: finds candidates in the index, reads them from the journals and applies the filter.

use std::str::FromStr;
use std::time::Instant;
use std::{fmt, io};

use argosy_events::filter::{self, Filter, FilterError};
use argosy_events::{JournalId, JournalStore, Record};
use argosy_model::clock::UnixMillis;
use rusqlite::types::Value;
use rusqlite::{Connection, params_from_iter};

use super::database::{COUNTER_BITS, IndexError, keys_at};
use super::{limits, terms};
use crate::MissingEvents;

/// A request for one page of events.
#[derive(Debug, Clone)]
pub struct Search {
    /// The conditions.
    pub filter: Filter,
    /// Whether to start with the oldest event instead of the newest.
    pub oldest_first: bool,
    /// [`Page::next`] of the previous page.
    pub after: Option<Cursor>,
    /// The maximum number of events, at least 1.
    pub limit: usize,
}

/// One page of the result of a search.
#[derive(Debug, Default)]
pub struct Page {
    /// The matching events, each of which is a valid JSON object.
    pub events: Vec<Record>,
    /// Where to continue, or `None` at the end. A page that took too long is short or empty, and still has a successor.
    pub next: Option<Cursor>,
    /// The nodes whose events may be missing.
    pub missing: Vec<MissingEvents>,
    /// The IDs of the first records that might match, but were changed or removed. They are not in `events`.
    pub damaged: Vec<String>,
    /// The time of the newest event that has expired on this node.
    pub expired_until: Option<UnixMillis>,
}

/// The position of an event in the order of results, which is the same on every node. Written as `MILLISECONDS_ID`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    time: i64,
    journal: JournalId,
    sequence: u64,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}-{}", self.time, self.journal, self.sequence)
    }
}

impl FromStr for Cursor {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Self, FilterError> {
        let parse = || {
            let (time, id) = text.split_once('_')?;
            let time = time.parse().ok()?;
            let (journal, sequence) = filter::parse_id(id)?;
            Some(Self {
                time,
                journal,
                sequence,
            })
        };
        parse().ok_or_else(|| FilterError::new("after", "must be `next` of the previous page"))
    }
}

impl Search {
    /// Returns the statement that lists the candidates in order of time, and its parameters.
    pub(super) fn statement(&self) -> (String, Vec<Value>) {
        let mut first = self.filter.since.map_or(0, |since| keys_at(since.0).0);
        let mut last = self.filter.until.map_or(i64::MAX, |until| keys_at(until.0).0 - 1);
        match &self.after {
            Some(after) if self.oldest_first => first = first.max(keys_at(after.time).0),
            Some(after) => last = last.min(keys_at(after.time).1),
            None => {}
        }

        let mut parameters = vec![Value::Integer(first), Value::Integer(last)];
        let mut tables = "events";
        let (key, condition) = if let Some((journal, sequence)) = &self.filter.id {
            parameters.extend([Value::Text(journal.to_string()), Value::Integer(sequence.cast_signed())]);
            (
                "key",
                "AND journal = (SELECT number FROM journals WHERE id = ?) AND events.sequence = ?",
            )
        } else if let Some(query) = terms::query(&self.filter) {
            parameters.push(Value::Text(query));
            tables = "terms CROSS JOIN events ON key = terms.rowid";
            ("terms.rowid", "AND terms MATCH ?")
        } else {
            ("key", "")
        };

        let direction = if self.oldest_first { "ASC" } else { "DESC" };
        let sql = format!(
            "SELECT key, id, events.sequence FROM {tables} CROSS JOIN journals ON number = journal
             WHERE {key} BETWEEN ? AND ? {condition} ORDER BY {key} {direction}"
        );
        (sql, parameters)
    }

    /// Returns the next page, which ends early at `deadline`. Blocks.
    pub(super) fn run(&self, db: &Connection, store: &JournalStore, deadline: Instant) -> Result<Page, IndexError> {
        let (sql, parameters) = self.statement();
        let mut statement = db.prepare(&sql)?;
        let mut rows = statement.query(params_from_iter(parameters))?;

        let mut next_candidate = || -> Result<Option<Cursor>, IndexError> {
            while let Some(row) = rows.next()? {
                let journal = row.get::<_, String>(1)?.parse();
                let candidate = Cursor {
                    time: row.get::<_, i64>(0)? >> COUNTER_BITS,
                    journal: journal.map_err(|_| IndexError::Unusable("a journal ID is invalid".to_owned()))?,
                    sequence: row.get::<_, i64>(2)?.cast_unsigned(),
                };
                if self
                    .after
                    .as_ref()
                    .is_none_or(|after| self.compare(after, &candidate).is_lt())
                {
                    return Ok(Some(candidate));
                }
            }
            Ok(None)
        };

        let mut page = Page::default();
        let mut bytes = 0;
        let mut pending = next_candidate()?;
        while pending.is_some() {
            // A batch ends between two milliseconds, because the order of keys within one differs between nodes.
            let mut batch: Vec<Cursor> = Vec::new();
            while let Some(candidate) = pending.take_if(|candidate| {
                batch.len() < limits::CANDIDATE_BATCH || batch.last().is_some_and(|last| last.time == candidate.time)
            }) {
                batch.push(candidate);
                pending = next_candidate()?;
            }

            for (position, record) in self.read_matches(store, &mut batch, &mut page.damaged)? {
                if page.events.len() >= self.limit || bytes >= limits::MAX_PAGE_BYTES {
                    return Ok(page);
                }
                bytes += record.line().len();
                page.events.push(record);
                page.next = Some(position);
            }

            page.next = batch.into_iter().max_by(|left, right| self.compare(left, right));
            if pending.is_some() && Instant::now() >= deadline {
                return Ok(page);
            }
        }

        page.next = None;
        Ok(page)
    }

    fn compare(&self, left: &Cursor, right: &Cursor) -> std::cmp::Ordering {
        if self.oldest_first {
            left.cmp(right)
        } else {
            right.cmp(left)
        }
    }

    /// Reads `candidates` from the journals, and returns those that match in the order of the results.
    fn read_matches(
        &self,
        store: &JournalStore,
        candidates: &mut [Cursor],
        damaged: &mut Vec<String>,
    ) -> io::Result<Vec<(Cursor, Record)>> {
        candidates.sort_by(|left, right| (&left.journal, left.sequence).cmp(&(&right.journal, right.sequence)));

        let mut matches = Vec::new();
        for group in candidates.chunk_by(|left, right| left.journal == right.journal) {
            let mut is_intact = vec![false; group.len()];
            store.look_up(
                &group[0].journal,
                group.iter().map(|candidate| candidate.sequence),
                |record| {
                    if let Ok(index) = group.binary_search_by_key(&record.sequence(), |candidate| candidate.sequence)
                        && record.has_valid_hash()
                    {
                        is_intact[index] = true;
                        if self.filter.matches(&record) {
                            matches.push((group[index].clone(), record));
                        }
                    }
                },
            )?;

            if is_intact.contains(&false) {
                let first = store.first_retained(&group[0].journal);
                let lost = group
                    .iter()
                    .zip(is_intact)
                    .filter(|(at, is_intact)| !is_intact && at.sequence >= first);
                damaged.extend(lost.map(|(at, _)| format!("{}-{}", at.journal, at.sequence)));
                damaged.truncate(limits::MAX_DAMAGED);
            }
        }

        matches.sort_by(|left, right| self.compare(&left.0, &right.0));
        Ok(matches)
    }
}
