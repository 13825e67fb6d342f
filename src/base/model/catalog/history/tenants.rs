//! Retains the changes that a tenant causes within its own budget, so that they displace nobody else's.
//! The operators of the whole cluster have one such budget together.

use std::collections::BTreeMap;

use argosy_state_machine::{Change, CodecError};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{FIRST_SELF_SERVICE_INDEX, HistoryRetention, Record, parse_row_key, row_key};
use crate::catalog::budget::pattern_bytes;
use crate::catalog::tables::{Row, Table};
use crate::catalog::{Budget, View};
use crate::ids::Name;

/// The history rows of one revision. This is stored, because a node that starts reads only the keys of the history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargedRevision {
    indexes: Vec<u32>,
    /// The size of the rows by tenant. Empty if the revision counts for the operators of the cluster.
    bytes: BTreeMap<Name, usize>,
}

impl Row for ChargedRevision {
    type Key = u64;
    const PREFIX: &str = "tenant-history/";
}

impl ChargedRevision {
    /// Adds a history row about an object of `tenants`. There are two if it has moved.
    pub fn add(&mut self, tenants: impl IntoIterator<Item = Name>, record: &Record, row: &Change) {
        // Reading the row compiles its patterns.
        let versions = record.before.iter().chain(&record.after);
        let patterns: usize = versions.map(|object| pattern_bytes(&object.spec)).sum();
        self.indexes.extend(parse_row_key(&row.key).map(|(_, index)| index));
        for tenant in tenants {
            *self.bytes.entry(tenant).or_default() += patterns + row.value.as_ref().map_or(0, |value| value.len());
        }
    }

    /// A revision that concerns several tenants counts for the one with the largest part.
    fn queue(&self) -> Option<QueueKey> {
        let (tenant, _) = self.bytes.iter().max_by_key(|(_, bytes)| **bytes)?;
        Some(QueueKey {
            tenant: tenant.clone(),
            is_self_service: self.indexes.iter().all(|index| *index >= FIRST_SELF_SERVICE_INDEX),
        })
    }

    fn size(&self) -> usize {
        self.bytes.values().sum()
    }
}

/// The latest revision of a tenant that has been deleted, other than a user's own change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LastDropped(u64);

impl Row for LastDropped {
    type Key = Name;
    const PREFIX: &str = "tenant-history-dropped/";
}

/// The latest revision by an operator of the cluster that has been deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LastDroppedOfOperators(u64);

impl Row for LastDroppedOfOperators {
    type Key = ();
    const PREFIX: &str = "operator-history-dropped/";
}

/// The users of a tenant have their own queue, so that they displace no change by an administrator.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct QueueKey {
    tenant: Name,
    is_self_service: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Queue {
    revisions: OrdSet<u64>,
    bytes: usize,
}

/// The revisions of the history that count towards the budgets of tenants and operators. Cloning is O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TenantHistory {
    revisions: Table<ChargedRevision>,
    dropped: Table<LastDropped>,
    queues: OrdMap<QueueKey, Queue>,
    of_operators: OrdSet<u64>,
    dropped_of_operators: Table<LastDroppedOfOperators>,
}

impl TenantHistory {
    /// Iterates over the tenants that have lost changes, each with the revision after which its history is complete.
    pub fn complete_after(&self) -> impl Iterator<Item = (&Name, u64)> {
        self.dropped.iter().map(|(tenant, last)| (tenant, last.0))
    }

    /// Returns the revision after which no change by an operator of the cluster has been deleted.
    pub fn operators_complete_after(&self) -> u64 {
        self.dropped_of_operators.get(&()).map_or(0, |last| last.0)
    }

    /// Returns the latest revision, or 0 if there is none.
    pub fn latest_revision(&self) -> u64 {
        self.revisions.get_max().map_or(0, |(revision, _)| *revision)
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        let Some((revision, charged)) = ChargedRevision::decode(key, row)? else {
            return Ok(self.dropped.restore(key, row)? || self.dropped_of_operators.restore(key, row)?);
        };
        self.insert(revision, charged);
        Ok(true)
    }

    /// Prunes the whole history, and adds the newest revision if it has `charged` rows. That one is always retained.
    /// A row can occur more than once in the result.
    pub fn advance(
        &mut self,
        retention: &mut HistoryRetention,
        view: &View,
        revision: u64,
        charged: ChargedRevision,
    ) -> Vec<Change> {
        let mut changes = retention.prune(self.operators_complete_after());
        let pruned = Vec::from_iter(changes.iter().filter_map(|row| parse_row_key(&row.key)));
        for (old, index) in pruned {
            // An operator's change outlasts an automatic ban in the same revision.
            if self
                .revisions
                .get(&old)
                .is_some_and(|rows| rows.indexes.contains(&index))
            {
                self.remove(retention, old, &mut changes);
            }
        }

        // Readers treat the first row as the start of the history.
        while let Some(oldest) = self.revisions.get_min().map(|(oldest, _)| *oldest)
            && oldest < retention.start()
        {
            self.remove(retention, oldest, &mut changes);
        }

        if charged.indexes.is_empty() {
            return changes;
        }

        if let Some(key) = charged.queue() {
            let room = view
                .budget(&key.tenant, Budget::HistoryBytes)
                .saturating_sub(charged.size());
            while let Some(oldest) = self.oldest_beyond(&key, room) {
                self.remove(retention, oldest, &mut changes);
            }
        } else if self.of_operators.len() >= retention.max_revisions
            && let Some(oldest) = self.of_operators.get_min().copied()
        {
            self.remove(retention, oldest, &mut changes);
        }

        changes.push(self.insert(revision, charged));
        changes
    }

    fn oldest_beyond(&self, key: &QueueKey, max_bytes: usize) -> Option<u64> {
        let queue = self.queues.get(key).filter(|queue| queue.bytes > max_bytes)?;
        queue.revisions.get_min().copied()
    }

    fn insert(&mut self, revision: u64, charged: ChargedRevision) -> Change {
        if let Some(key) = charged.queue() {
            let queue = self.queues.entry(key).or_default();
            queue.revisions.insert(revision);
            queue.bytes += charged.size();
        } else {
            self.of_operators.insert(revision);
        }
        self.revisions.put(revision, charged)
    }

    fn remove(&mut self, retention: &mut HistoryRetention, revision: u64, changes: &mut Vec<Change>) {
        let Some(charged) = self.revisions.get(&revision).cloned() else {
            return;
        };

        changes.push(self.revisions.delete(&revision));
        for &index in &charged.indexes {
            retention.self_service.remove(&(revision, index));
            retention.self_service_by_index.remove(&(index, revision));
            let key = row_key(revision, index);
            changes.push(Change { key, value: None });
        }

        let Some(key) = charged.queue() else {
            self.of_operators.remove(&revision);
            changes.push(self.dropped_of_operators.put((), LastDroppedOfOperators(revision)));
            return;
        };

        for tenant in charged.bytes.keys() {
            if !key.is_self_service && self.dropped.get(tenant).is_none_or(|last| last.0 < revision) {
                changes.push(self.dropped.put(tenant.clone(), LastDropped(revision)));
            }
        }

        let mut queue = self.queues.remove(&key).unwrap_or_default();
        queue.revisions.remove(&revision);
        queue.bytes = queue.bytes.saturating_sub(charged.size());
        if !queue.revisions.is_empty() {
            self.queues.insert(key, queue);
        }
    }
}
