//! Reads events as they reach this node's journals. This does not use the index.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io};

use argosy_events::filter::{self, Filter, FilterError};
use argosy_events::party::SharedPermit;
use argosy_events::{JournalId, JournalStore, Record};
use argosy_util::task::blocking;

use super::{IndexError, SearchError, concerns, limits};
use crate::{CompletenessSource, MissingEvents};

/// The last event that a [`Follower`] has read from each journal. Written as event IDs separated by commas, and valid on
/// every node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FollowCursor(BTreeMap<JournalId, u64>);

impl FollowCursor {
    /// Moves past `record`, which must be the next one that is returned from its journal.
    pub fn advance(&mut self, record: &Record) {
        self.0.insert(record.journal(), record.sequence());
    }

    fn get(&self, journal: &JournalId) -> u64 {
        self.0.get(journal).copied().unwrap_or(0)
    }
}

impl fmt::Display for FollowCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<_> = self
            .0
            .iter()
            .map(|(journal, sequence)| format!("{journal}-{sequence}"))
            .collect();
        f.write_str(&ids.join(","))
    }
}

impl FromStr for FollowCursor {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Self, FilterError> {
        let positions: Option<_> = text.split(',').map(filter::parse_id).collect();
        positions
            .map(Self)
            .ok_or_else(|| FilterError::new("Last-Event-ID", "must be an ID that the stream has sent"))
    }
}

/// A stream of the events that match a filter, in order for each journal.
pub struct Follower {
    store: JournalStore,
    completeness: CompletenessSource,
    filter: Arc<Filter>,
    cursor: FollowCursor,
    expired: u64,
    _permit: SharedPermit,
}

impl Follower {
    pub(super) async fn start(
        store: JournalStore,
        completeness: CompletenessSource,
        filter: Filter,
        after: Option<FollowCursor>,
        permit: SharedPermit,
    ) -> Result<Self, SearchError> {
        blocking(move || {
            let is_resuming = after.is_some();
            let mut cursor = after.unwrap_or_default();
            let mut expired = 0;

            for journal in store.journals() {
                let position = cursor.0.get(&journal.id);
                expired += position.map_or(0, |position| journal.first.saturating_sub(1).saturating_sub(*position));
                let start = match filter.since {
                    _ if cursor.0.contains_key(&journal.id) => continue,
                    Some(since) => store.sequence_before(&journal.id, since)?,
                    None if is_resuming => 0,
                    None => journal.head.sequence,
                };
                cursor.0.insert(journal.id, start.max(journal.first.saturating_sub(1)));
            }

            Ok(Self {
                store,
                completeness,
                filter: Arc::new(filter),
                cursor,
                expired,
                _permit: permit,
            })
        })
        .await
        .map_err(IndexError::from)
        .flatten()
        .map_err(SearchError::Index)
    }

    /// Returns the position after the events that have been returned.
    pub fn cursor(&self) -> &FollowCursor {
        &self.cursor
    }

    /// Returns the number of events after the initial cursor that this node no longer has.
    pub fn expired(&self) -> u64 {
        self.expired
    }

    /// Returns the nodes whose latest events may not have reached this node.
    pub fn missing(&self) -> Vec<MissingEvents> {
        let mut missing = (self.completeness)();
        missing.retain(|missing| concerns(&self.filter, missing));
        missing
    }

    /// Waits for matching events and returns at least one, each of which is a valid JSON object. Cancel safe.
    pub async fn next_batch(&mut self) -> Result<Vec<Record>, SearchError> {
        let mut changes = self.store.subscribe();
        loop {
            changes.mark_unchanged();
            let store = self.store.clone();
            let filter = self.filter.clone();
            let mut cursor = self.cursor.clone();
            let read = blocking(move || Ok((read_batch(&store, &filter, &mut cursor)?, cursor)));
            let (events, cursor) = read.await.map_err(IndexError::from).flatten()?;
            let is_idle = cursor == self.cursor;
            self.cursor = cursor;
            if !events.is_empty() {
                return Ok(events);
            }
            if is_idle {
                let _ = changes.changed().await;
                tokio::time::sleep(limits::FOLLOW_INTERVAL).await;
            }
        }
    }
}

fn read_batch(store: &JournalStore, filter: &Filter, cursor: &mut FollowCursor) -> io::Result<Vec<Record>> {
    let mut events = Vec::new();
    for journal in store.journals() {
        let position = cursor.get(&journal.id);
        if position < journal.head.sequence {
            let mut reader = store.reader(&journal.id, position);
            let records = reader.read(limits::FOLLOW_BATCH_RECORDS, limits::FOLLOW_BATCH_BYTES)?;
            cursor.0.insert(
                journal.id,
                records.last().map_or(journal.head.sequence, Record::sequence),
            );
            events.extend(records.into_iter().filter(|record| filter.matches(record)));
        }
    }
    Ok(events)
}
