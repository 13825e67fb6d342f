//! Adds events to the tables of files, and removes the rows that have expired.

use std::collections::btree_map::{BTreeMap, Entry};

use argosy_events::tracking::{PendingTransfer, TrackedFile};
use argosy_events::{Event, Record, RecordedEvent};
use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::crypto::short_hash;
use rusqlite::{Connection, OptionalExtension, params};

use super::codec::{Hex, encode, select};
use super::movement::{Marker, Movement, movements};
use super::state::{FileRow, Pass};
use super::totals::{self, Changes};
use super::{Stamp, Topic, Viewer, copies, failures, latest, list, location_hash, location_key, unfinished};
use crate::IndexError;
use crate::search::limits::INDEX_BATCH_RECORDS;

/// A file that the events of this transaction change.
struct Changed {
    row: FileRow,
    /// The lowest key of those events.
    first: i64,
    /// Its key and its terms before them.
    indexed: Option<(i64, String)>,
    passes: BTreeMap<i64, Pass>,
}

/// The changes of one transaction. Each file is read and written once, however many events it has.
pub(crate) struct Update<'a> {
    db: &'a Connection,
    files: BTreeMap<String, Changed>,
    totals: Changes,
    failures: failures::Changes,
}

/// Adds `file` to the totals `times` times, and returns its key and its terms.
fn count(totals: &mut Changes, row: &FileRow, file: Option<TrackedFile>, times: i64) -> Option<(i64, String)> {
    let (file, arrival) = file.zip(row.arrival.as_ref())?;
    if !arrival.is_batch {
        totals.add_file(&file, row, arrival.tenant, times);
    }
    Some((arrival.key, list::terms(row, &file, &arrival.name)))
}

impl<'a> Update<'a> {
    pub fn new(db: &'a Connection) -> Self {
        Self {
            db,
            files: BTreeMap::new(),
            totals: Changes::default(),
            failures: failures::Changes::default(),
        }
    }

    /// Adds the record that has `key` in `events`.
    pub fn add(&mut self, record: &Record, time: UnixMillis, key: i64) -> Result<(), IndexError> {
        let Some(recorded) = record.decode() else { return Ok(()) };
        let event = &recorded.event;
        let stamp = Stamp::new(time, record.sequence());

        latest::add(self.db, record, &recorded, stamp, key)?;
        self.totals.add_event(&recorded, stamp.time());
        self.failures.add_event(&recorded, stamp.time(), key);

        if let Some(marker) = Marker::of(event, stamp.time()) {
            let file = self.file(&marker.movement.placement.tracking.id)?;
            file.first = file.first.min(key);
            file.row.made_from.extend(marker.made_from);
        }
        if let Some(id) = event.tracking_id() {
            self.add_to_file(id, &recorded, stamp, key)?;
        }

        // Whatever the clocks of two nodes say, a file is removed only after its upload.
        let order = match event {
            Event::FileOperation(upload) if upload.is_published_upload() && !upload.details.copied => Stamp::default(),
            Event::AdminFileUploaded { .. } => Stamp::default(),
            _ => stamp,
        };
        for movement in movements(event, stamp.time()) {
            self.add_movement(&movement, stamp, order)?;
        }

        Ok(())
    }

    /// Adds an event about the file `id`.
    fn add_to_file(&mut self, id: &str, recorded: &RecordedEvent, stamp: Stamp, key: i64) -> Result<(), IndexError> {
        let event = &recorded.event;
        let tenant = recorded.attribution.tenant_id;
        let partners = recorded.attribution.partners();

        // An event about the archive of a batch is also about the files in it.
        let members = event.transferred_file().into_iter().flat_map(|file| &file.members);
        for id in [id].into_iter().chain(members.map(String::as_str)) {
            let file = self.file(id)?;
            file.first = file.first.min(key);
            file.row.add_partners(&partners, tenant);
            self.add_to_pass(id, recorded, stamp)?;
        }

        self.file(id)?.row.add(recorded, stamp, key);
        self.add_pending(id, event, tenant, stamp)
    }

    /// Notes what a transfer has done with the file `id`.
    fn add_to_pass(&mut self, id: &str, recorded: &RecordedEvent, stamp: Stamp) -> Result<(), IndexError> {
        let RecordedEvent { event, attribution } = recorded;
        let tenant = attribution.tenant_id;

        if let Some(file) = event.transferred_file() {
            let pass = self.pass(id, &file.transfer, &file.location())?;
            pass.tenants.insert(tenant);
            pass.add(event, file, stamp);
            pass.add_partner(file, attribution, stamp);
        } else if let Event::TransferStep {
            transfer,
            storage,
            storage_path: Some(path),
            size,
            ..
        } = event
        {
            let pass = self.pass(id, transfer, &StoragePath::new(storage, path))?;
            pass.tenants.insert(tenant);
            pass.add_source(event, *size, stamp);
        }

        Ok(())
    }

    /// Notes the transfers that select the file `id` where `event` has put it.
    fn add_pending(
        &mut self,
        id: &str,
        event: &Event,
        tenant: Option<ObjectId>,
        stamp: Stamp,
    ) -> Result<(), IndexError> {
        let mut add = |pending: &[PendingTransfer], source: StoragePath, size| {
            for next in pending {
                let pass = self.pass(id, &next.transfer, &source)?;
                // The event of a tenant lists only its own transfers, but any other lists those of all.
                pass.tenants.extend(tenant.map(Some));
                pass.expect(&next.destinations, size, stamp);
            }
            Ok(())
        };

        if let Some(file) = event.transferred_file() {
            let source = file.target_location().unwrap_or_else(|| file.location());
            add(&file.pending, source, file.size)
        } else if let Some(file) = event.handled_file() {
            add(&file.pending, file.final_location(), file.size.unwrap_or_default())
        } else if let Event::FileOperation(operation) = event
            && let Some(source) = operation.target_location().or_else(|| operation.location())
        {
            add(
                &operation.details.pending,
                source,
                operation.details.size.unwrap_or_default(),
            )
        } else {
            Ok(())
        }
    }

    /// Must precede every change to the rows of the file `id`.
    fn file(&mut self, id: &str) -> Result<&mut Changed, IndexError> {
        Ok(match self.files.entry(id.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let row = FileRow::load(self.db, id)?.unwrap_or_default();
                let indexed = count(&mut self.totals, &row, row.describe(self.db, id, &Viewer::Cluster)?, -1);
                entry.insert(Changed {
                    row,
                    first: i64::MAX,
                    indexed,
                    passes: BTreeMap::new(),
                })
            }
        })
    }

    fn pass(&mut self, id: &str, transfer: &Name, source: &StoragePath) -> Result<&mut Pass, IndexError> {
        let db = self.db;
        let hash = short_hash(&[transfer.as_str().as_bytes(), b"/", &location_key(source)].concat()).cast_signed();
        Ok(match self.file(id)?.passes.entry(hash) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let stored = select(
                    db,
                    "SELECT body FROM passes WHERE file = ? AND hash = ?",
                    params![Hex::new(id), hash],
                )?
                .pop();
                entry.insert(stored.unwrap_or_else(|| Pass::new(transfer, source)))
            }
        })
    }

    /// A location holds the file that was placed there last, unless that has left. The lowest bit of `state` tells whether
    /// the movement with the highest `order` was a placement.
    fn add_movement(
        &mut self,
        Movement { placement, is_present }: &Movement,
        stamp: Stamp,
        order: Stamp,
    ) -> Result<(), IndexError> {
        let db = self.db;
        let location = location_key(&placement.copy.location);
        let hash = location_hash(&location);

        let mut occupant = db.prepare_cached("SELECT file FROM copies WHERE is_current AND location = ?")?;
        if let Some(id) = occupant.query_row([&location], |row| row.get::<_, Hex>(0)).optional()? {
            self.file(&id.to_string())?;
            db.prepare_cached("UPDATE copies SET is_current = 0 WHERE is_current AND location = ?")?
                .execute([&location])?;
        }

        let placed = if *is_present { stamp.0 } else { 0 };
        let state = 2 * order.0 + i64::from(*is_present);
        let file = Hex::new(&placement.tracking.id);
        let body = encode(&copies::Body::of(placement))?;
        db.prepare_cached(
            "INSERT INTO copies VALUES (?1, ?2, ?3, ?4, 0, ?5, ?6) ON CONFLICT DO UPDATE
             SET body = iif(?3 > placed, ?6, body), placed = max(placed, ?3), state = max(state, ?4)",
        )?
        .execute(params![file, hash, placed, state, location, body])?;

        db.prepare_cached(
            "UPDATE copies SET is_current = 1 WHERE state & 1 AND hash = ?1
             AND file = (SELECT file FROM copies WHERE hash = ?1 ORDER BY placed DESC, file LIMIT 1)",
        )?
        .execute([hash])?;

        Ok(())
    }

    /// Writes the changed files and the totals.
    pub fn finish(mut self) -> Result<(), IndexError> {
        let db = self.db;

        // In the order of their keys, FTS5 writes all rows as one segment.
        let mut terms = BTreeMap::<i64, (bool, Option<String>)>::new();
        for (
            id,
            Changed {
                row,
                first,
                indexed,
                passes,
            },
        ) in self.files
        {
            let stored_id = Hex::new(&id);
            for (hash, pass) in passes {
                db.prepare_cached(
                    "INSERT INTO passes VALUES (?1, ?2, ?3, ?4) ON CONFLICT DO UPDATE SET urgency = ?3, body = ?4",
                )?
                .execute(params![stored_id, hash, pass.urgency(), encode(&pass)?])?;
            }

            let current = count(&mut self.totals, &row, row.describe(db, &id, &Viewer::Cluster)?, 1);
            db.prepare_cached(
                "INSERT INTO files VALUES (?1, ?2, ?3, ?4)
                 ON CONFLICT DO UPDATE SET first = min(first, ?2), key = ?3, body = ?4",
            )?
            .execute(params![
                stored_id,
                first,
                current.as_ref().map(|(key, _)| key),
                encode(&row)?
            ])?;

            self.failures.add_file(&id, &row);
            if indexed.is_none() {
                unfinished::update_stored(db, &id, &row)?;
            }

            if current != indexed {
                if let Some((key, _)) = indexed {
                    terms.entry(key).or_default().0 = true;
                }
                if let Some((key, text)) = current {
                    terms.entry(key).or_default().1 = Some(text);
                }
            }
        }

        for (key, (exists, text)) in terms {
            if exists {
                db.prepare_cached("DELETE FROM file_terms WHERE rowid = ?")?
                    .execute([key])?;
            }
            if let Some(text) = text {
                db.prepare_cached("INSERT INTO file_terms (rowid, text) VALUES (?, ?)")?
                    .execute(params![key, text])?;
            }
        }

        self.failures.write(db)?;
        self.totals.write(db)
    }
}

/// Removes some of the rows that are older than every event, and returns whether there were any.
pub(crate) fn remove_expired(db: &Connection) -> Result<bool, IndexError> {
    let oldest = db
        .query_row("SELECT min(key) FROM events", [], |row| row.get::<_, Option<i64>>(0))?
        .unwrap_or(i64::MAX);
    let expired = format!("FROM files WHERE first < ?1 ORDER BY first, rowid LIMIT {INDEX_BATCH_RECORDS}");
    let mut removed = 0;
    for sql in [
        format!("DELETE FROM file_terms WHERE rowid IN (SELECT key {expired})"),
        format!("DELETE FROM passes WHERE file IN (SELECT id {expired})"),
        format!("DELETE FROM copies WHERE file IN (SELECT id {expired})"),
        format!("DELETE FROM stored_files WHERE file IN (SELECT id {expired})"),
        format!("DELETE FROM files WHERE id IN (SELECT id {expired})"),
        format!(
            "DELETE FROM latest WHERE event < ?1 AND topic != {}",
            Topic::PartnerFile as u8
        ),
        "DELETE FROM failures WHERE event < ?1".to_owned(),
    ] {
        removed += db.execute(&sql, [oldest])?;
    }
    totals::remove_before(db, oldest >> crate::search::COUNTER_BITS)?;
    Ok(removed > 0)
}
