//! What is known about the uploads that are in flight: whose they are, where they belong, and how far their senders are.
//!
//! Every change is a compare-and-set of one row. The state machine only keeps two files from waiting under one name, and
//! limits the number of rows.

use std::sync::Arc;

use argosy_state_machine::{Change, CodecError, NodeId};
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::{ObjectId, Rejection, StoragePath, Violation};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::VirtualPath;

/// Maximum number of one account's records that have content, and of its other ones.
pub const MAX_ACCOUNT_RECORDS: usize = 4096;
/// Maximum number of the records of one tenant's accounts.
pub const MAX_TENANT_RECORDS: usize = 20_000;
/// Maximum number of all records.
pub const MAX_RECORDS: usize = 100_000;

/// The key of a record. It has the form of a tracking ID.
pub type RecordId = String;

/// An upload, from its close until a transfer has taken it or its sender can have no further use for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRecord {
    /// Where the file belongs.
    pub place: StoragePath,
    /// The ID that the events about the file carry, unless they name another sender.
    pub tracking_id: Option<String>,
    /// The name of the account that has uploaded it.
    pub sender: String,
    /// The ID of that account.
    pub sender_id: ObjectId,
    /// The tenant of that account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<ObjectId>,
    /// Where its content is, and who may change it.
    pub stage: Stage,
    /// `None` until the content under its ID has been seen, or if some of a published file may be another sender's.
    pub version: Option<StoredVersion>,
    /// The SHA-256 in hexadecimal, if it was computed during the upload.
    pub sha256: Option<String>,
    /// How far its sender is.
    pub progress: Progress,
    /// Whether a transfer holds the file as a repeat, so that its sender can replace it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// The node that takes the next step, unless it is down.
    pub node: NodeId,
    /// The log index of the last change. The state machine sets it.
    #[serde(default)]
    pub revision: u64,
}

impl Row for FileRecord {
    type Key = RecordId;
    const PREFIX: &str = "file-record/";
}

/// Where the content of a file is. `content` is a path with a reserved name in the file's folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Stage {
    /// It is stored under its ID, and its sender can still change it.
    Open { content: VirtualPath },
    /// It is stored under its ID, and is about to be published.
    HandedOver { content: VirtualPath },
    /// It is stored under its name.
    Published { is_handed_over: bool },
    /// Its sender has withdrawn or replaced it, and the content is about to be archived.
    Withdrawn { content: VirtualPath },
    /// The upload was never acknowledged, and the content is about to be archived.
    Unacknowledged { content: VirtualPath },
    /// The content was not found. It is published if it turns up, as it does in a folder that has been moved.
    Missing,
}

impl Stage {
    /// Returns the content of a file that is in its folder only through its record.
    pub fn unpublished(&self) -> Option<&VirtualPath> {
        match self {
            Self::Open { content } | Self::HandedOver { content } => Some(content),
            _ => None,
        }
    }

    /// Returns the content that is stored under the ID, whether or not the file is in its folder.
    pub fn content(&self) -> Option<&VirtualPath> {
        match self {
            Self::Withdrawn { content } | Self::Unacknowledged { content } => Some(content),
            _ => self.unpublished(),
        }
    }

    fn has_name(&self) -> bool {
        matches!(self, Self::Published { .. }) || self.unpublished().is_some()
    }
}

/// Together with the size, tells a file from others that have its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredVersion {
    /// The time of the last change to its content.
    pub modified: UnixMillis,
    /// Derived from its inode number or entity tag.
    pub identity: u32,
}

/// How far a sender is with its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The size of the file in bytes.
    pub size: u64,
    /// Whether its name is final, and it is no placeholder.
    pub has_arrived: bool,
    /// When the file got its name.
    pub named: UnixMillis,
    /// When the sender last used the file.
    pub used: UnixMillis,
    /// When the sender renamed the file or left.
    pub finished: Option<UnixMillis>,
    /// A hash of the connection that has used the file last, until that has ended.
    pub connection: Option<u64>,
    /// Whether it ends on a whole write of a client that checks each finished upload, and has not checked this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
}

impl Progress {
    /// Returns whether the upload ends where a cancelled one does.
    pub fn looks_cancelled(&self) -> bool {
        self.has_arrived && (self.is_unconfirmed || crate::hold::looks_cancelled(self.size))
    }
}

/// Since when no record has been lost. Content without a record that is younger was never acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct CompleteSince(UnixMillis);

impl Row for CompleteSince {
    type Key = ();
    const PREFIX: &str = "file-records-since";
}

/// Creates, replaces or removes one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordChange {
    /// The key of the record.
    pub id: RecordId,
    /// The revision that the record must have, or `None` if it must not exist.
    pub expected: Option<u64>,
    /// The new record.
    pub record: Option<FileRecord>,
}

/// A place, in an order that keeps the files of a folder together.
type PlaceKey = (Name, VirtualPath, VirtualPath);

fn place_key(place: &StoragePath) -> PlaceKey {
    let folder = place.path.parent().unwrap_or_default();
    (place.storage.clone(), folder, place.path.clone())
}

/// The records of one account, each with the time at which its file got its name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct AccountRecords {
    with_content: OrdSet<(UnixMillis, RecordId)>,
    others: OrdSet<(UnixMillis, RecordId)>,
}

impl AccountRecords {
    fn like(&mut self, record: &FileRecord) -> &mut OrdSet<(UnixMillis, RecordId)> {
        match record.stage.content() {
            Some(_) => &mut self.with_content,
            None => &mut self.others,
        }
    }
}

/// A record with its key.
pub type Entry<'a> = (&'a RecordId, &'a Arc<FileRecord>);

/// All records, and their indexes. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileRecords {
    rows: Table<FileRecord, Arc<FileRecord>>,
    complete_since: Option<CompleteSince>,
    by_place: OrdMap<PlaceKey, RecordId>,
    by_account: OrdMap<ObjectId, AccountRecords>,
    by_tenant: OrdMap<ObjectId, usize>,
    by_connection: OrdSet<(u64, RecordId)>,
}

impl FileRecords {
    /// Returns the records by their keys.
    pub fn rows(&self) -> &OrdMap<RecordId, Arc<FileRecord>> {
        &self.rows
    }

    /// Returns the record of the file that has the name `place`.
    pub fn at(&self, place: &StoragePath) -> Option<Entry<'_>> {
        if self.by_place.is_empty() {
            return None;
        }
        self.rows.get_key_value(self.by_place.get(&place_key(place))?)
    }

    /// Iterates over the records of the files that have a name in `folder`.
    pub fn in_folder<'a>(&'a self, folder: &'a StoragePath) -> impl Iterator<Item = Entry<'a>> {
        self.starting_at(folder, move |other| *other == folder.path)
    }

    /// Like [`in_folder`](Self::in_folder), at any depth.
    pub fn below<'a>(&'a self, folder: &'a StoragePath) -> impl Iterator<Item = Entry<'a>> {
        let similar = self.starting_at(folder, move |other| {
            other.as_bytes().starts_with(folder.path.as_bytes())
        });
        similar.filter(move |(_, record)| record.place.is_within(folder))
    }

    fn starting_at<'a>(
        &'a self,
        folder: &'a StoragePath,
        continues: impl Fn(&VirtualPath) -> bool,
    ) -> impl Iterator<Item = Entry<'a>> {
        let first = (folder.storage.clone(), folder.path.clone(), VirtualPath::root());
        let places = self.by_place.range(first..);
        let places = places.take_while(move |((storage, other, _), _)| *storage == folder.storage && continues(other));
        places.filter_map(|(_, id)| self.rows.get_key_value(id))
    }

    /// Iterates over the records of the files that `connection` has used last.
    ///
    /// An ID starts with its time, so the latest upload comes last.
    pub fn of_connection(&self, connection: u64) -> impl DoubleEndedIterator<Item = &RecordId> {
        let ids = (connection, RecordId::new())..(connection, char::MAX.to_string());
        self.by_connection.range(ids).map(|(_, id)| id)
    }

    /// Iterates over the records that differ in `next`. The cost is proportional to the number of changes.
    pub fn changed<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a RecordId> {
        self.rows.diff(&next.rows).map(|difference| match difference {
            DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _) => id,
        })
    }

    /// Returns whether `account` of `tenant` can store another file under its ID.
    pub fn has_room_for(&self, account: ObjectId, tenant: Option<ObjectId>) -> bool {
        let own = self.by_account.get(&account);
        self.has_room_in(tenant) && own.is_none_or(|own| own.with_content.len() < MAX_ACCOUNT_RECORDS)
    }

    fn has_room_in(&self, tenant: Option<ObjectId>) -> bool {
        let count = tenant.and_then(|tenant| self.by_tenant.get(&tenant));
        self.rows.len() < MAX_RECORDS && count.is_none_or(|count| *count < MAX_TENANT_RECORDS)
    }

    /// Returns whether the record of content that was stored at this time may have been lost by a restore.
    pub fn may_have_lost(&self, stored: UnixMillis) -> bool {
        self.complete_since.is_none_or(|since| stored <= since.0)
    }

    /// Applies `change` at log index `revision` and the cluster time `at`, and appends the changed rows to `changes`.
    ///
    /// # Errors
    /// Fails if the record is not the expected one, if another unpublished file has the name, or if there is no room.
    pub fn apply(
        &mut self,
        change: &RecordChange,
        revision: u64,
        at: UnixMillis,
        changes: &mut Vec<Change>,
    ) -> Result<(), Rejection> {
        let RecordChange { id, expected, record } = change;
        if self.rows.get(id).map(|current| current.revision) != *expected {
            return Err(Violation::FileRecordChanged.into());
        }
        let Some(record) = record else {
            changes.push(self.remove(id));
            return Ok(());
        };

        let namesake = self.at(&record.place);
        let namesake = namesake.filter(|(other, _)| *other != id && record.stage.has_name());
        if namesake.is_some_and(|(_, other)| other.stage.unpublished().is_some()) {
            return Err(Violation::FileRecordChanged.into());
        }

        let has_room = match record.stage.content() {
            Some(_) => self.has_room_for(record.sender_id, record.tenant),
            None => self.has_room_in(record.tenant),
        };
        if expected.is_none() && !has_room {
            return Err(Violation::TooManyFileRecords.into());
        }

        // The name has passed to this file, so the published one is gone.
        if let Some(outdated) = namesake.map(|(other, _)| other.clone()) {
            changes.push(self.remove(&outdated));
        }
        if self.complete_since.is_none() {
            changes.push(self.set_complete_since(at));
        }

        let sender = record.sender_id;
        let record = FileRecord {
            revision,
            ..record.clone()
        };
        changes.push(self.insert(id.clone(), record));

        changes.extend(self.oldest_in_excess(sender).map(|oldest| self.remove(&oldest)));
        Ok(())
    }

    /// Notes that the cluster continues at the time `at` from a state that may be out of date.
    pub fn reset(&mut self, at: UnixMillis, changes: &mut Vec<Change>) {
        // Without any record so far, members of 0.1.0 may still have to read the state.
        if self.complete_since.is_some() {
            changes.push(self.set_complete_since(at));
        }
    }

    /// Forgets the versions of the content under its ID on `storage`, because copies take its place at `revision`.
    pub fn forget_versions(&mut self, storage: &Name, revision: u64, changes: &mut Vec<Change>) {
        for (id, record) in self.rows.clone().iter() {
            if record.place.storage == *storage && record.stage.content().is_some() {
                let record = FileRecord {
                    version: None,
                    revision,
                    ..FileRecord::clone(record)
                };
                changes.push(self.insert(id.clone(), record));
            }
        }
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        if let Some(((), since)) = CompleteSince::decode(key, row)? {
            self.complete_since = Some(since);
            return Ok(true);
        }
        let entry = FileRecord::decode(key, row)?;
        Ok(entry.map(|(id, record)| self.insert(id, record)).is_some())
    }

    fn oldest_in_excess(&self, account: ObjectId) -> Option<RecordId> {
        let others = &self.by_account.get(&account)?.others;
        let (_, oldest) = others.get_min()?;
        (others.len() > MAX_ACCOUNT_RECORDS).then(|| oldest.clone())
    }

    fn set_complete_since(&mut self, at: UnixMillis) -> Change {
        self.complete_since = Some(CompleteSince(at));
        CompleteSince::change(&(), self.complete_since.as_ref())
    }

    fn insert(&mut self, id: RecordId, record: FileRecord) -> Change {
        self.remove(&id);

        if record.stage.has_name() {
            self.by_place.insert(place_key(&record.place), id.clone());
        }
        if let Some(connection) = record.progress.connection {
            self.by_connection.insert((connection, id.clone()));
        }
        if let Some(tenant) = record.tenant {
            *self.by_tenant.entry(tenant).or_default() += 1;
        }
        let account = self.by_account.entry(record.sender_id).or_default();
        account.like(&record).insert((record.progress.named, id.clone()));

        self.rows.put(id, record)
    }

    fn remove(&mut self, id: &RecordId) -> Change {
        if let Some(record) = self.rows.get(id).cloned() {
            if record.stage.has_name() {
                self.by_place.remove(&place_key(&record.place));
            }
            if let Some(connection) = record.progress.connection {
                self.by_connection.remove(&(connection, id.clone()));
            }
            if let Some(tenant) = record.tenant
                && let Some(count @ 2..) = self.by_tenant.remove(&tenant)
            {
                self.by_tenant.insert(tenant, count - 1);
            }

            let account = self.by_account.entry(record.sender_id).or_default();
            account.like(&record).remove(&(record.progress.named, id.clone()));
            if *account == AccountRecords::default() {
                self.by_account.remove(&record.sender_id);
            }
        }
        self.rows.delete(id)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn place(path: &str) -> StoragePath {
        let path = VirtualPath::parse(path.as_bytes()).unwrap();
        StoragePath::new(&Name::parse("disk").unwrap(), &path)
    }

    fn open() -> Stage {
        Stage::Open {
            content: place("/content").path,
        }
    }

    fn published() -> Stage {
        Stage::Published { is_handed_over: true }
    }

    /// The records, and the rows that they have stored.
    #[derive(Default)]
    struct State {
        records: FileRecords,
        changes: Vec<Change>,
        revision: u64,
        sender_id: ObjectId,
        tenant: Option<ObjectId>,
    }

    impl State {
        fn put(&mut self, id: &str, expected: Option<u64>, path: &str, stage: Stage) -> bool {
            self.revision += 1;
            let now = UnixMillis(self.revision.cast_signed());
            let record = FileRecord {
                place: place(path),
                tracking_id: None,
                sender: "alice".to_owned(),
                sender_id: self.sender_id,
                tenant: self.tenant,
                stage,
                version: None,
                sha256: None,
                progress: Progress {
                    size: 1,
                    has_arrived: true,
                    named: now,
                    used: now,
                    finished: None,
                    connection: Some(7),
                    is_unconfirmed: false,
                },
                is_held: false,
                node: NodeId(1),
                revision: 0,
            };
            let change = RecordChange {
                id: id.to_owned(),
                expected,
                record: Some(record),
            };
            let result = self.records.apply(&change, self.revision, now, &mut self.changes);
            result.is_ok()
        }

        fn id_at(&self, path: &str) -> Option<&str> {
            self.records.at(&place(path)).map(|(id, _)| id.as_str())
        }

        fn check_restart(&self) {
            let rows = BTreeMap::from_iter(self.changes.iter().map(|change| (&change.key, &change.value)));
            let mut restored = FileRecords::default();
            for (key, row) in rows {
                assert!(row.as_ref().is_none_or(|row| restored.restore(key, row).unwrap()));
            }
            assert_eq!(restored, self.records);
        }
    }

    #[test]
    fn change_needs_the_expected_revision_and_a_name_under_which_no_file_waits() {
        let mut state = State::default();
        assert!(state.put("1", None, "/in/a", open()));
        assert!(!state.put("1", None, "/in/b", open()));
        assert!(!state.put("2", None, "/in/a", open()));
        assert!(!state.put("2", None, "/in/a", published()));
        assert!(!state.put("1", Some(2), "/in/b", open()));

        assert!(state.put("1", Some(1), "/in/b", published()));
        assert_eq!([state.id_at("/in/a"), state.id_at("/in/b")], [None, Some("1")]);

        assert!(state.put("2", None, "/in/b", open()));
        assert!(state.put("3", None, "/in/b", Stage::Missing));
        assert_eq!(state.id_at("/in/b"), Some("2"));
        assert!(state.records.of_connection(7).eq(["2", "3"]));
        state.check_restart();
    }

    #[test]
    fn folder_has_only_its_own_files() {
        let mut state = State::default();
        for path in ["/in/a", "/in/sub/b", "/in-2/c", "/in.txt", "/other/d"] {
            assert!(state.put(path, None, path, open()));
        }

        let folder = place("/in");
        assert!(state.records.in_folder(&folder).map(|(id, _)| id).eq(["/in/a"]));
        assert!(
            state
                .records
                .below(&folder)
                .map(|(id, _)| id)
                .eq(["/in/a", "/in/sub/b"])
        );
    }

    #[test]
    fn burst_of_an_account_is_bounded() {
        let mut state = State::default();
        for number in 0..20_000 {
            let path = format!("/in/{number}");
            assert_eq!(state.put(&path, None, &path, open()), number < MAX_ACCOUNT_RECORDS);
            assert!(number < MAX_ACCOUNT_RECORDS || state.put(&path, None, &path, published()));
        }

        assert_eq!(state.records.rows().len(), 2 * MAX_ACCOUNT_RECORDS);
        assert!(state.id_at("/in/0").and(state.id_at("/in/19999")).is_some());
        state.check_restart();
    }

    #[test]
    fn accounts_of_a_tenant_leave_room_for_others() {
        let id = |number: usize| ObjectId::parse(&format!("{number}-0000000000000001")).unwrap();
        let mut state = State {
            tenant: Some(id(100)),
            ..State::default()
        };

        for number in 0..=MAX_TENANT_RECORDS {
            let path = format!("/in/{number}");
            state.sender_id = id(1 + number % 10);
            assert_eq!(state.put(&path, None, &path, open()), number < MAX_TENANT_RECORDS);
        }
        assert!(!state.put("a", None, "/in/a", published()));
        assert!(state.put("/in/0", Some(1), "/in/0", published()));

        state.tenant = Some(id(101));
        assert!(state.put("a", None, "/in/a", open()));
        state.check_restart();
    }

    #[test]
    fn restore_may_lose_the_records_of_earlier_content() {
        let mut state = State::default();
        state.records.reset(UnixMillis(50), &mut state.changes);
        assert!(state.changes.is_empty() && state.records.may_have_lost(UnixMillis(60)));

        assert!(state.put("1", None, "/in/a", open()));
        assert!(!state.records.may_have_lost(UnixMillis(60)));

        state.records.reset(UnixMillis(70), &mut state.changes);
        assert!(state.records.may_have_lost(UnixMillis(60)));
        assert!(!state.records.may_have_lost(UnixMillis(80)));
    }
}
