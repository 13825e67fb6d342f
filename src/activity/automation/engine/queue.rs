//! The events that a handler has read and not yet delivered, and its position in each journal.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use argosy_events::{JournalId, JournalStore, Reader, Record};
use argosy_util::task::blocking;
use tokio::time::Instant;

use super::limits;
use crate::filter::Filter;

/// An event that waits for delivery.
pub(super) struct Entry {
    pub record: Record,
    pub queued: Instant,
    /// Whether it is a dead letter, which the cursor has already passed.
    pub is_retry: bool,
}

/// The position in one journal.
#[derive(Default)]
struct Source {
    /// The last sequence number that has been read.
    read: u64,
    /// The sequence numbers of the journal's waiting events, except dead letters.
    waiting: VecDeque<u64>,
    reader: Option<Reader>,
}

/// The result of [`Queue::fill`].
#[derive(Default)]
pub(super) struct Filled {
    /// Whether some journal has more events to read.
    pub has_more: bool,
    /// Ranges that expired before they were read.
    pub expired: Vec<(JournalId, RangeInclusive<u64>)>,
    /// The error of a journal that could not be read.
    pub error: Option<io::Error>,
}

/// Merges several journals into one queue, keeping the order of each.
#[derive(Default)]
pub(super) struct Queue {
    sources: BTreeMap<JournalId, Source>,
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Queue {
    pub fn entries(&self) -> &VecDeque<Entry> {
        &self.entries
    }

    pub fn is_full(&self, max_events: usize) -> bool {
        self.entries.len() >= max_events || self.bytes >= limits::MAX_QUEUE_BYTES
    }

    /// Returns, for each journal, the sequence number up to which no event is waiting.
    pub fn cursors(&self) -> BTreeMap<JournalId, u64> {
        let cursor = |source: &Source| {
            source
                .waiting
                .front()
                .map_or(source.read, |next| next.saturating_sub(1))
        };
        self.sources
            .iter()
            .map(|(id, source)| (id.clone(), cursor(source)))
            .collect()
    }

    /// Continues reading `journal` after `cursor`, or stops reading it. Its waiting events are dropped.
    pub fn seek(&mut self, journal: &JournalId, cursor: Option<u64>) {
        if self.sources.remove(journal).is_some() {
            self.retain(|entry| entry.record.journal() != *journal);
        }
        if let Some(read) = cursor {
            self.sources.insert(
                journal.clone(),
                Source {
                    read,
                    ..Source::default()
                },
            );
        }
    }

    /// Puts a dead letter before the events that are not dead letters.
    pub fn push_retry(&mut self, record: Record) {
        self.bytes += record.line().len();
        let index = self.entries.partition_point(|entry| entry.is_retry);
        let queued = Instant::now();
        let is_retry = true;
        self.entries.insert(
            index,
            Entry {
                record,
                queued,
                is_retry,
            },
        );
    }

    /// Drops the dead letters for whose ID `keep` returns false.
    pub fn retain_retries(&mut self, keep: impl Fn(&str) -> bool) {
        self.retain(|entry| !entry.is_retry || keep(entry.record.id()));
    }

    fn retain(&mut self, keep: impl FnMut(&Entry) -> bool) {
        self.entries.retain(keep);
        self.bytes = self.entries.iter().map(|entry| entry.record.line().len()).sum();
    }

    /// Removes the first event, which lets its journal's cursor pass it.
    pub fn pop(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        self.bytes -= entry.record.line().len();
        if let Some(source) = self.sources.get_mut(&entry.record.journal())
            && !entry.is_retry
        {
            source.waiting.pop_front();
        }
        Some(entry)
    }

    /// Reads once from each journal that has new events, and queues those that match.
    pub async fn fill(&mut self, store: &JournalStore, filter: &Arc<Filter>) -> Filled {
        let mut filled = Filled::default();
        for journal in store.journals() {
            let source = self.sources.get_mut(&journal.id);
            let Some(source) = source.filter(|source| source.read < journal.head.sequence) else {
                continue;
            };

            let store = store.clone();
            let filter = filter.clone();
            let id = journal.id.clone();
            let reader = source.reader.take();
            let after = source.read;

            let read = move || {
                let mut reader = reader.unwrap_or_else(|| store.reader(&id, after));
                let mut records = reader.read(limits::READ_RECORDS, limits::READ_BYTES)?;
                let range = records
                    .first()
                    .map(Record::sequence)
                    .zip(records.last().map(Record::sequence));
                // Lost events also leave gaps, which have their own event.
                let oldest = store.extent(&id).map_or(0, |journal| journal.first);
                let range = range.map(|(first, last)| (first.min(oldest), last));
                records.retain(|record| filter.matches(record));
                Ok((reader, records, range))
            };

            match blocking(read).await.flatten() {
                Ok((reader, records, Some((available, last)))) => {
                    if available > after + 1 {
                        filled.expired.push((journal.id, after + 1..=available - 1));
                    }
                    source.reader = Some(reader);
                    source.read = last;
                    filled.has_more |= last < journal.head.sequence;
                    let queued = Instant::now();
                    let is_retry = false;
                    for record in records {
                        source.waiting.push_back(record.sequence());
                        self.bytes += record.line().len();
                        self.entries.push_back(Entry {
                            record,
                            queued,
                            is_retry,
                        });
                    }
                }
                Ok((reader, _, None)) => source.reader = Some(reader),
                Err(error) => filled.error = Some(error),
            }
        }

        filled
    }
}
