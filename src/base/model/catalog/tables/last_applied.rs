//! What each source has last applied to an object, and who has deleted an object.
//!
//! The admin API compares a file with these records. Where one is missing or incomplete, it reports a conflict for each
//! difference, so a full budget shortens a record instead of refusing the change.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_state_machine::{Change, CodecError};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{Row, RowKey, Table};
use crate::catalog::limits::{MAX_APPLIED_BYTES, MAX_DELETIONS, MAX_SOURCES, MAX_TENANT_DELETIONS};
use crate::catalog::{Budget, Kind, ObjectId, ObjectKey, Transaction, View, codec};

/// What one source has last applied to an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRecord {
    /// The name of the source.
    pub source: String,
    /// Whether an owner has applied it. No other role can replace such a record.
    pub by_owner: bool,
    /// The revision of the export from which the file was made, if that is of this cluster.
    pub export: Option<u64>,
    /// Identifies the spec in the file.
    pub digest: String,
    /// The spec as JSON, with a salted password hash in place of each secret.
    pub fields: Option<String>,
    /// Those hashes, by the version of the stored secret that was made from each.
    pub secrets: BTreeMap<String, String>,
}

impl SourceRecord {
    fn size(&self) -> usize {
        let secrets = self.secrets.iter().map(|(version, hash)| version.len() + hash.len());
        self.fields.as_ref().map_or(0, String::len) + secrets.sum::<usize>()
    }

    /// Leaves only what recognizes an unchanged file.
    fn shorten(&mut self) {
        self.fields = None;
        self.secrets.clear();
    }
}

/// The records of one object. They outlast it, so that no file creates it again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRecords {
    /// The tenant of the object.
    pub tenant: Option<ObjectId>,
    /// The newest is first.
    pub sources: Vec<SourceRecord>,
    /// The revision that has deleted the object, and its author.
    pub deleted: Option<(u64, String)>,
}

impl ObjectRecords {
    fn size(&self) -> usize {
        self.sources.iter().map(SourceRecord::size).sum()
    }
}

impl Row for ObjectRecords {
    type Key = ObjectKey;
    const PREFIX: &str = "last-applied/";
}

impl RowKey for ObjectKey {
    fn encode(&self) -> Vec<u8> {
        codec::row_key(self)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        codec::parse_row_key(bytes).ok()
    }
}

/// A tenant and a kind. A deletion displaces only those of objects that its author could also create.
type DeletionScope = (Option<ObjectId>, Kind);

/// The records of all objects. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LastApplied {
    rows: Table<ObjectRecords, Arc<ObjectRecords>>,
    /// The size of the records of each tenant, unless it is 0.
    sizes: OrdMap<Option<ObjectId>, usize>,
    /// The deleted objects by revision. No set is empty.
    deletions: OrdMap<DeletionScope, OrdSet<(u64, ObjectKey)>>,
}

impl LastApplied {
    /// Returns the records of an object of any tenant.
    pub fn get(&self, key: &ObjectKey) -> Option<&ObjectRecords> {
        self.rows.get(key).map(|records| &**records)
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub(super) fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        let Some((key, records)) = ObjectRecords::decode(key, row)? else {
            return Ok(false);
        };
        self.insert(&key, records);
        Ok(true)
    }

    fn size_of(&self, tenant: Option<ObjectId>) -> usize {
        self.sizes.get(&tenant).copied().unwrap_or(0)
    }

    fn set_size(&mut self, tenant: Option<ObjectId>, size: usize) {
        if size == 0 {
            self.sizes.remove(&tenant);
        } else {
            self.sizes.insert(tenant, size);
        }
    }

    /// Adds the records of an object that has none.
    fn insert(&mut self, key: &ObjectKey, records: ObjectRecords) -> Change {
        self.set_size(records.tenant, self.size_of(records.tenant) + records.size());
        if let Some((revision, _)) = &records.deleted {
            let deleted = self.deletions.entry((records.tenant, key.kind)).or_default();
            deleted.insert((*revision, key.clone()));
        }
        self.rows.put(key.clone(), records)
    }

    /// Removes and returns the records of an object.
    fn take(&mut self, key: &ObjectKey, changes: &mut Vec<Change>) -> ObjectRecords {
        let Some(records) = self.get(key).cloned() else {
            return ObjectRecords::default();
        };
        self.set_size(
            records.tenant,
            self.size_of(records.tenant).saturating_sub(records.size()),
        );
        let scope = (records.tenant, key.kind);
        if let Some((revision, _)) = &records.deleted
            && let Some(mut deleted) = self.deletions.remove(&scope)
        {
            deleted.remove(&(*revision, key.clone()));
            if !deleted.is_empty() {
                self.deletions.insert(scope, deleted);
            }
        }
        changes.push(self.rows.delete(key));
        records
    }

    /// Forgets the oldest deletion in `scope` if there are too many.
    fn limit_deletions(&mut self, scope: DeletionScope, changes: &mut Vec<Change>) {
        let max = if scope.0.is_some() {
            MAX_TENANT_DELETIONS
        } else {
            MAX_DELETIONS
        };
        let full = self.deletions.get(&scope).filter(|deleted| deleted.len() > max);
        if let Some((_, oldest)) = full.and_then(|deleted| deleted.get_min()).cloned() {
            self.take(&oldest, changes);
        }
    }
}

fn tenant_id(view: &View, key: &ObjectKey) -> Option<ObjectId> {
    view.id_of(&ObjectKey::new(Kind::Tenant, &view.tenant_of(key)?))
}

/// Updates the records of the objects that are deleted, created again or moved to another tenant. A row can change twice.
pub fn follow<'a>(
    before: &View,
    next: &mut View,
    touched: impl Iterator<Item = &'a ObjectKey>,
    revision: u64,
    author: &str,
) -> Vec<Change> {
    let mut changes = Vec::new();

    for key in touched {
        let is_deleted = !next.contains(key.kind, &key.name);
        let stored = before.operational.last_applied.get(key);

        // The cluster deletes bans all the time.
        let is_remembered = is_deleted && key.kind.metadata().is_declarative && key.kind != Kind::Ban;
        if stored.is_none() && !is_remembered {
            continue;
        }

        let tenant = tenant_id(if is_deleted { before } else { &*next }, key);
        if !is_deleted && stored.is_some_and(|records| records.deleted.is_none() && records.tenant == tenant) {
            continue;
        }

        let table = &mut next.operational.last_applied;
        let mut records = table.take(key, &mut changes);
        if records.deleted.is_some() && records.tenant != tenant {
            continue;
        }

        records.sources.iter_mut().for_each(SourceRecord::shorten);
        records.tenant = tenant;
        records.deleted = is_deleted.then(|| (revision, author.to_owned()));
        if is_deleted || !records.sources.is_empty() {
            changes.push(table.insert(key, records));
            table.limit_deletions((tenant, key.kind), &mut changes);
        }
    }

    changes
}

/// Stores the records of `transaction`, after [`follow`]. A row can change twice.
pub fn record(next: &mut View, transaction: &Transaction) -> Vec<Change> {
    let mut changes = Vec::new();
    for (key, new) in &transaction.applied {
        if !next.contains(key.kind, &key.name) {
            continue;
        }

        let tenant = tenant_id(next, key);
        let budget = next
            .tenant_of(key)
            .map_or(MAX_APPLIED_BYTES, |name| next.budget(&name, Budget::ObjectBytes));
        let table = &mut next.operational.last_applied;
        let mut records = table.take(key, &mut changes);

        let mut count = 1;
        records.sources.retain(|old| {
            if old.by_owner != new.by_owner {
                return true;
            }
            count += usize::from(old.source != new.source);
            old.source != new.source && count <= MAX_SOURCES
        });

        let mut new = new.clone();
        if !new.by_owner && table.size_of(tenant) + records.size() + new.size() > budget {
            new.shorten();
        }

        records.tenant = tenant;
        records.sources.insert(0, new);
        changes.push(table.insert(key, records));
    }

    changes
}
