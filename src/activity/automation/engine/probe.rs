//! Tells an event that its target cannot handle from an outage, by trying later events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_events::{JournalId, JournalStore, Record};

use super::limits;
use super::queue::Queue;
use crate::filter::Filter;

/// The events that were delivered before their turn. They show that the target worked while an earlier event failed.
#[derive(Default)]
pub(super) struct Overtakers(BTreeSet<(JournalId, u64)>);

impl Overtakers {
    pub fn add(&mut self, record: &Record) {
        self.0.insert((record.journal(), record.sequence()));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, record: &Record) -> bool {
        !self.0.is_empty() && self.0.contains(&(record.journal(), record.sequence()))
    }

    /// Removes these events from the front of `queue`, and forgets those that it has passed.
    pub fn skip(&mut self, queue: &mut Queue) {
        while queue
            .entries()
            .front()
            .is_some_and(|entry| self.contains(&entry.record))
        {
            queue.pop();
        }
        if !self.0.is_empty() {
            let cursors = queue.cursors();
            self.0
                .retain(|(journal, sequence)| cursors.get(journal).is_some_and(|cursor| cursor < sequence));
        }
    }
}

/// Returns the account of an event, or an empty name.
pub(super) fn account_of(record: &Record) -> String {
    record
        .fields()
        .ok()
        .and_then(|fields| fields.account)
        .unwrap_or_default()
        .into_owned()
}

/// Reads ahead of a queue, and selects the events to try: the first few of each account, then ever fewer, and the newest.
/// So an outage causes few attempts, and no number of one account's events hides those of another.
#[derive(Default)]
pub(super) struct Candidates {
    queue: Queue,
    seen: BTreeMap<String, u64>,
}

impl Candidates {
    pub fn new(waiting: &Queue) -> Self {
        let mut candidates = Self::default();
        for (journal, cursor) in waiting.cursors() {
            candidates.queue.seek(&journal, Some(cursor));
        }
        candidates
    }

    /// Returns the next event to try, or `None` if there is none for now.
    pub async fn next(&mut self, store: &JournalStore, filter: &Arc<Filter>) -> Option<Record> {
        for _ in 0..limits::MAX_PROBE_READS {
            let has_more = self.queue.entries().len() > 1 || self.queue.fill(store, filter).await.has_more;
            while !has_more || self.queue.entries().len() > 1 {
                let record = self.queue.pop()?.record;
                // Anyone can put a name into the event of a failed login.
                if self.seen.len() >= limits::MAX_PROBED_ACCOUNTS {
                    self.seen.clear();
                }
                let seen = self.seen.entry(account_of(&record)).or_default();
                *seen += 1;
                if *seen <= limits::FIRST_PROBES || seen.is_power_of_two() || self.queue.entries().is_empty() {
                    return Some(record);
                }
            }
        }
        None
    }
}
