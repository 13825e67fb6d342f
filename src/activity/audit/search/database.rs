//! The schema of the index, and its only writer.
//!
//! `events` has one row per record, which points into a journal. Its key is the event's time followed by a counter.
//! `terms` is an inverted index with the same keys, so any combination of conditions is an intersection of lists that
//! are already in order of time.
//!
//! A journal that is new to the index is indexed from its latest batch on. The records before that are its backlog,
//! which is indexed backwards, so that a rebuild serves the present first.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use argosy_events::{JournalExtent, JournalStore, Record};
use argosy_model::clock::UnixMillis;
use rusqlite::{Connection, ErrorCode, params};

use super::{limits, terms};
use crate::tracking::{self, Update};

/// Changes with the schema, the stored types and the terms. An index of another version is rebuilt.
const VERSION: i64 = 16;

const SCHEMA: &str = "
    CREATE TABLE journals (
        number INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE, sequence INTEGER NOT NULL, time INTEGER,
        backlog INTEGER NOT NULL, backlog_until INTEGER
    );
    CREATE TABLE events (key INTEGER PRIMARY KEY, journal INTEGER NOT NULL, sequence INTEGER NOT NULL);
    CREATE INDEX events_by_sequence ON events (journal, sequence);
    CREATE VIRTUAL TABLE terms USING fts5 (text, content='', contentless_delete=1, detail=none, tokenize=ascii);
";

/// Number of low bits of a key that distinguish the events of one millisecond. Seven more would add a byte to each
/// term of each event.
pub(crate) const COUNTER_BITS: u32 = 13;

/// Returns the first and last key of the millisecond `time`. Times before 1970 or after 2109 are clamped.
pub(crate) fn keys_at(time: i64) -> (i64, i64) {
    let first = time.clamp(0, 1 << 42) << COUNTER_BITS;
    (first, first + (1 << COUNTER_BITS) - 1)
}

/// A failure to update or read the index.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// The index cannot be used and must be rebuilt.
    #[error("the audit index is unusable: {0}")]
    Unusable(String),
    /// SQLite failed, for example because the disk is full.
    #[error("failed to use the audit index: {0}")]
    Database(#[source] rusqlite::Error),
    /// A journal or the folder of the index could not be accessed.
    #[error("failed to access the audit log: {0}")]
    Io(#[from] io::Error),
}

impl From<rusqlite::Error> for IndexError {
    fn from(error: rusqlite::Error) -> Self {
        // `Unknown` is the generic error, which a missing table or an unreadable FTS5 header causes.
        match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase | ErrorCode::Unknown) => {
                Self::Unusable(error.to_string())
            }
            _ => Self::Database(error),
        }
    }
}

/// How far a journal has been indexed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    /// The journal's number in `events`.
    number: i64,
    pub sequence: u64,
    pub time: Option<UnixMillis>,
    /// The records up to this sequence number have not been indexed.
    backlog: u64,
    /// The time of the first record after them, if it is known.
    pub backlog_until: Option<UnixMillis>,
}

impl Position {
    /// Returns the number of records in the backlog that have not expired.
    pub fn backlog(&self, journal: &JournalExtent) -> u64 {
        self.backlog.saturating_sub(journal.first.saturating_sub(1))
    }
}

/// The position of each journal, by its ID.
pub(super) type Positions = BTreeMap<String, Position>;

/// Fails if the index file has been deleted.
pub(super) fn check_exists(path: &Path) -> Result<(), IndexError> {
    if path.try_exists()? {
        Ok(())
    } else {
        Err(IndexError::Unusable("its file is missing".to_owned()))
    }
}

/// Deletes the index. No connection may be open.
pub(super) fn delete(path: &Path) -> io::Result<()> {
    for suffix in ["-wal", "-shm", ""] {
        let mut name = path.as_os_str().to_owned();
        name.push(suffix);
        match std::fs::remove_file(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

pub(super) struct Writer {
    db: Connection,
    path: PathBuf,
    /// Whether removed records may still take up space.
    needs_compaction: bool,
}

impl Writer {
    /// Opens the index, and creates it if it does not exist.
    pub fn open(path: &Path) -> Result<Self, IndexError> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let db = Connection::open(path)?;
        db.set_prepared_statement_cache_capacity(limits::CACHED_STATEMENTS);
        // A power failure can undo the last transactions, whose records are then indexed again.
        db.execute_batch(
            "PRAGMA auto_vacuum = INCREMENTAL; PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
             PRAGMA journal_size_limit = 8388608; PRAGMA cache_size = -8192; PRAGMA temp_store = MEMORY;",
        )?;
        match db.pragma_query_value(None, "user_version", |row| row.get(0))? {
            0_i64 => db.execute_batch(&format!(
                "BEGIN; {SCHEMA} {} PRAGMA user_version = {VERSION}; COMMIT;",
                tracking::SCHEMA
            ))?,
            VERSION => {}
            version => return Err(IndexError::Unusable(format!("it has the format version {version}"))),
        }
        Ok(Self {
            db,
            path: path.to_owned(),
            needs_compaction: true,
        })
    }

    pub fn positions(&self) -> Result<Positions, IndexError> {
        let mut select = self
            .db
            .prepare_cached("SELECT id, number, sequence, time, backlog, backlog_until FROM journals")?;
        let rows = select.query_map([], |row| {
            let position = Position {
                number: row.get(1)?,
                sequence: row.get::<_, i64>(2)?.cast_unsigned(),
                time: row.get::<_, Option<i64>>(3)?.map(UnixMillis),
                backlog: row.get::<_, i64>(4)?.cast_unsigned(),
                backlog_until: row.get::<_, Option<i64>>(5)?.map(UnixMillis),
            };
            Ok((row.get::<_, String>(0)?, position))
        })?;
        Ok(rows.collect::<Result<_, _>>()?)
    }

    /// Indexes one batch of new records of each journal and one of a backlog, and removes one batch of expired ones.
    /// Returns whether there is more to do.
    pub fn step(&mut self, store: &JournalStore) -> Result<bool, IndexError> {
        check_exists(&self.path)?;

        let mut positions = self.positions()?;
        let mut is_behind = false;
        let mut has_removed = false;
        let transaction = self.db.unchecked_transaction()?;
        let mut files = Update::new(&self.db);

        for journal in store.journals() {
            let position = positions.remove(journal.id.as_str());
            is_behind |= self.add_batch(store, &journal, position, &mut files)?;
            if let Some(position) = position {
                has_removed |= self.remove_batch(position.number, journal.first.cast_signed())?;
            }
        }

        // The remaining journals have expired completely.
        for Position { number, .. } in positions.into_values() {
            if self.remove_batch(number, i64::MAX)? {
                has_removed = true;
            } else {
                self.db.execute("DELETE FROM journals WHERE number = ?", [number])?;
            }
        }

        is_behind |= self.add_backlog_batch(store, &mut files)?;

        files.finish()?;
        if has_removed || self.needs_compaction {
            has_removed |= tracking::remove_expired(&self.db)?;
        }
        transaction.commit()?;

        self.needs_compaction = has_removed || (self.needs_compaction && self.compact()?);
        Ok(is_behind || self.needs_compaction)
    }

    /// Returns whether the journal has more records.
    fn add_batch(
        &self,
        store: &JournalStore,
        journal: &JournalExtent,
        position: Option<Position>,
        files: &mut Update<'_>,
    ) -> Result<bool, IndexError> {
        let head = journal.head.sequence;
        let start = head.saturating_sub(limits::INDEX_BATCH_RECORDS as u64);
        let backlog = if start < journal.first { 0 } else { start };
        let indexed = position.map_or(backlog, |position| position.sequence);
        if indexed > head {
            return Err(IndexError::Unusable(format!(
                "it is ahead of the journal {}",
                journal.id
            )));
        }
        if indexed == head {
            return Ok(false);
        }
        let mut reader = store.reader(&journal.id, indexed);
        let records = reader.read(limits::INDEX_BATCH_RECORDS, limits::MAX_READ_BYTES)?;
        // The writer restores a file that another program has removed, and adds more records in any case.
        if records.is_empty() && journal.id == store.local() {
            return Ok(false);
        }
        // Without records, everything up to the head is damaged or has expired.
        let sequence = records.last().map_or(head, Record::sequence);
        let time = records.last().and_then(Record::time).map(|time| time.0);
        let first_time = records.first().and_then(Record::time).map(|time| time.0);
        let mut advance = self.db.prepare_cached(
            "INSERT INTO journals (id, sequence, time, backlog, backlog_until) VALUES (?1, ?2, ?3, ?4, ?5)
             ON CONFLICT (id) DO UPDATE SET sequence = ?2, time = ?3 RETURNING number",
        )?;
        let values = params![
            journal.id.as_str(),
            sequence.cast_signed(),
            time,
            backlog.cast_signed(),
            first_time
        ];
        let number: i64 = advance.query_row(values, |row| row.get(0))?;

        self.add_records(number, &records, files)?;
        Ok(sequence < head)
    }

    /// Indexes the last records of the backlog that ends latest, and returns whether there was one.
    fn add_backlog_batch(&self, store: &JournalStore, files: &mut Update<'_>) -> Result<bool, IndexError> {
        let positions = self.positions()?;
        let unfinished = store.journals().into_iter().filter_map(|journal| {
            let position = *positions.get(journal.id.as_str())?;
            (position.backlog(&journal) > 0).then_some((journal, position))
        });
        let latest = unfinished.max_by_key(|(_, position)| position.backlog_until.unwrap_or(UnixMillis(i64::MAX)));
        let Some((journal, position)) = latest else {
            return Ok(false);
        };

        let end = position.backlog;
        let start = end.saturating_sub(limits::INDEX_BATCH_RECORDS as u64);
        let mut reader = store.reader(&journal.id, start);
        let mut indexed = start;
        let mut until = None;
        while indexed < end {
            let mut records = reader.read((end - indexed) as usize, limits::MAX_READ_BYTES)?;
            indexed = records.last().map_or(end, Record::sequence);
            records.retain(|record| record.sequence() <= end);

            until = until.or(records.iter().find_map(Record::time));
            self.add_records(position.number, &records, files)?;
        }

        let until = until.or(position.backlog_until).map(|time| time.0);
        self.db
            .prepare_cached("UPDATE journals SET backlog = ?, backlog_until = ? WHERE number = ?")?
            .execute(params![start.cast_signed(), until, position.number])?;
        Ok(true)
    }

    /// Indexes records of the journal `number`.
    fn add_records(&self, number: i64, records: &[Record], files: &mut Update<'_>) -> Result<(), IndexError> {
        let mut last_key = self
            .db
            .prepare_cached("SELECT max(key) FROM events WHERE key BETWEEN ? AND ?")?;
        let mut add_event = self.db.prepare_cached("INSERT INTO events VALUES (?, ?, ?)")?;
        let mut add_terms = self
            .db
            .prepare_cached("INSERT INTO terms (rowid, text) VALUES (?, ?)")?;
        let mut texts = Vec::new();
        let mut previous = -1;
        for record in records {
            // `events verify` reports a damaged record.
            let Ok(fields) = record.fields() else { continue };
            let time = UnixMillis::from_rfc3339(&fields.time).unwrap_or(UnixMillis(0));
            let (mut first, mut last) = keys_at(time.0);
            let key = loop {
                if (first..last).contains(&previous) {
                    break previous + 1;
                }
                match last_key.query_row([first, last], |row| row.get::<_, Option<i64>>(0))? {
                    None => break first,
                    Some(key) if key < last => break key + 1,
                    // Only a broken clock uses up a millisecond.
                    Some(_) => {
                        first = last + 1;
                        last += 1 << COUNTER_BITS;
                    }
                }
            };
            previous = key;
            add_event.execute([key, number, record.sequence().cast_signed()])?;
            texts.push((key, terms::of_event(&fields)));
            files.add(record, time, key)?;
        }
        // A statement in between could make FTS5 write a segment for each row.
        for (key, text) in texts {
            add_terms.execute(params![key, text])?;
        }
        Ok(())
    }

    /// Removes records before the sequence number `first`, and returns whether there were any.
    fn remove_batch(&self, journal: i64, first: i64) -> Result<bool, IndexError> {
        let expired = format!(
            "SELECT key FROM events WHERE journal = ? AND sequence < ? ORDER BY sequence LIMIT {}",
            limits::INDEX_BATCH_RECORDS
        );
        if !self.db.prepare_cached(&expired)?.exists([journal, first])? {
            return Ok(false);
        }
        for table in ["terms", "events"] {
            self.db.execute(
                &format!("DELETE FROM {table} WHERE rowid IN ({expired})"),
                [journal, first],
            )?;
        }
        Ok(true)
    }

    /// Drops some removed records from `terms` and returns free pages to the file system. Returns whether there is more
    /// to do.
    fn compact(&self) -> Result<bool, IndexError> {
        let changes = self.db.total_changes();
        for table in ["terms", "file_terms"] {
            self.db.execute(
                &format!("INSERT INTO {table} ({table}, rank) VALUES ('merge', ?)"),
                [limits::COMPACTION_PAGES],
            )?;
        }
        // Each command counts as one change.
        let mut has_progressed = self.db.total_changes() - changes > 2;
        // The pragma returns a row for each page that it releases.
        self.db
            .pragma(None, "incremental_vacuum", limits::COMPACTION_PAGES, |_| {
                has_progressed = true;
                Ok(())
            })?;
        if !has_progressed {
            self.db.execute_batch("PRAGMA wal_checkpoint(PASSIVE)")?;
        }
        Ok(has_progressed)
    }
}
