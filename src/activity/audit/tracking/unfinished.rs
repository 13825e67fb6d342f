//! What partners have left unfinished: failed attempts, uploads that have not arrived, and files that they have not
//! downloaded. These queries are for the node's own jobs, so they have no [`Viewer`].

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use argosy_events::tracking::{LocationRole, Placement, TrackingState};
use argosy_model::catalog::StoragePath;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use rusqlite::{Connection, params};

use super::codec::Hex;
use super::failures::{self, Failure};
use super::names::is_auxiliary;
use super::state::{FileRow, name_of};
use super::{Stamp, Viewer, copies, keys_below, location_hash, location_key};
use crate::{AuditIndex, IndexError, SearchError};

/// Maximum number of files in a result for one account or one outbox. The latest are taken.
const MAX_FILES: usize = 100;
/// Maximum number of files that are examined in one outbox.
const MAX_EXAMINED: u32 = 10_000;

/// The attempts of partners that have not led to an arrival or a session.
#[derive(Debug, Clone, Default)]
pub struct Unfinished {
    /// The failures, grouped by their subject.
    pub failures: Vec<Failure>,
    /// The uploads that are stored but have not arrived, grouped by their sender.
    pub stored: Vec<Placement>,
}

/// A folder from which a partner downloads.
#[derive(Debug, Clone)]
pub struct Outbox {
    /// An account that can read it.
    pub account: Name,
    /// The folder.
    pub folder: StoragePath,
    /// The folders below it that are not part of it.
    pub excluded: Vec<StoragePath>,
    /// All accounts of the partner.
    pub readers: BTreeSet<Name>,
    /// Whether it is instead a folder for the partner's uploads that no transfer takes, which anyone may collect.
    pub is_unrouted: bool,
    /// The files that others have put there, and that none of these accounts has downloaded.
    pub files: Vec<Placement>,
}

impl Outbox {
    /// Returns whether the partner has yet to download the file `placed`.
    fn is_waiting(&self, db: &Connection, placed: &Placement) -> Result<bool, IndexError> {
        let is_reader = |account: &str| self.readers.contains(account);
        let location = &placed.copy.location;

        let is_for_partner = match placed.copy.role {
            LocationRole::Delivered => !self.is_unrouted,
            LocationRole::Uploaded => placed.tracking.sender.as_deref().is_some_and(is_reader) == self.is_unrouted,
            LocationRole::Found | LocationRole::Archived | LocationRole::Unknown => false,
        };
        let is_excluded = self.excluded.iter().any(|folder| location.is_within(folder));
        if !is_for_partner || is_excluded || is_auxiliary(&name_of(&location.path)) {
            return Ok(false);
        }

        let row = FileRow::load(db, &placed.tracking.id)?.unwrap_or_default();
        let is_downloaded = row.downloads().any(|download| {
            let is_recipient = is_reader(&download.account) != self.is_unrouted;
            is_recipient && (download.location == *location || placed.renamed_from.is_some())
        });
        // A marker has no arrival, and few partners download it.
        Ok(row.arrival.is_some() && !is_downloaded)
    }

    fn fill(&mut self, db: &Connection, period: &Range<UnixMillis>) -> Result<(), IndexError> {
        for placed in placed_below(db, &self.folder, period, MAX_EXAMINED)? {
            if self.files.len() < MAX_FILES && self.is_waiting(db, &placed)? {
                self.files.push(placed);
            }
        }
        Ok(())
    }

    fn refresh(&mut self, db: &Connection) -> Result<(), IndexError> {
        for placed in std::mem::take(&mut self.files) {
            let current = copies::at(db, &location_key(&placed.copy.location))?;
            if current.as_ref() == Some(&placed) && self.is_waiting(db, &placed)? {
                self.files.push(placed);
            }
        }
        Ok(())
    }
}

/// Returns the latest `limit` of the files that were put below `folder` during `period`, and are still there.
fn placed_below(
    db: &Connection,
    folder: &StoragePath,
    period: &Range<UnixMillis>,
    limit: u32,
) -> Result<Vec<Placement>, IndexError> {
    let keys = keys_below(folder);
    let first = Stamp::new(period.start, 0).0;
    let end = Stamp::new(period.end, 0).0;

    let condition = "is_current AND location >= ? AND location < ?
                     AND placed >= ? AND placed < ? ORDER BY placed DESC, file LIMIT ?";
    copies::select(db, condition, params![keys.start, keys.end, first, end, limit])
}

/// Returns whether `placed` has arrived, and has been neither delivered from there, downloaded nor given up.
fn is_untaken(db: &Connection, placed: &Placement) -> Result<bool, IndexError> {
    let id = &placed.tracking.id;
    let row = FileRow::load(db, id)?.unwrap_or_default();
    let Some(file) = row.describe(db, id, &Viewer::Cluster)? else {
        return Ok(false);
    };

    let location = &placed.copy.location;
    let is_taken = file.deliveries.iter().any(|delivery| {
        delivery.source.location == *location
            && matches!(delivery.state, TrackingState::Delivered | TrackingState::Skipped)
    });
    let is_downloaded = file.downloads_at(location).next().is_some();
    let is_input = matches!(placed.copy.role, LocationRole::Uploaded | LocationRole::Delivered);
    Ok(is_input && !is_taken && !is_downloaded)
}

/// Derives the row of the file `id` in `stored_files` from `row` and from its copies.
pub(super) fn update_stored(db: &Connection, id: &str, row: &FileRow) -> Result<(), IndexError> {
    db.prepare_cached("DELETE FROM stored_files WHERE file = ?")?
        .execute([Hex::new(id)])?;
    if row.arrival.is_some() {
        return Ok(());
    }

    let Some(placed) = copies::of_file(db, id)?.into_iter().next() else {
        return Ok(());
    };

    // An empty file is a placeholder or a lock.
    let copy = &placed.copy;
    let is_upload = copy.role == LocationRole::Uploaded && copy.size > 0;
    let account = placed.tracking.sender_id.map(|id| id.to_string());

    // An administrator has no ID.
    if let Some(sender) = account.or_else(|| placed.tracking.sender.clone())
        && is_upload
        && !is_auxiliary(&name_of(&copy.location.path))
    {
        let hash = location_hash(&location_key(&copy.location));
        db.prepare_cached("INSERT INTO stored_files VALUES (?, ?, ?, ?)")?
            .execute(params![Hex::new(id), sender, copy.since.0, hash])?;
    }
    Ok(())
}

/// Returns the stored files from `since` on. The cost does not depend on how many one sender has.
fn list_stored(db: &Connection, since: UnixMillis) -> Result<Vec<Placement>, IndexError> {
    let mut next_sender = db.prepare_cached("SELECT min(sender) FROM stored_files WHERE sender > ?")?;
    let mut select = db.prepare_cached(
        "SELECT file, hash FROM stored_files WHERE sender = ? AND placed >= ? ORDER BY placed DESC, file DESC LIMIT ?",
    )?;
    let mut stored = Vec::new();
    let mut previous = String::new();

    while let Some(sender) = next_sender.query_row([&previous], |row| row.get::<_, Option<String>>(0))? {
        let mut rows = select.query(params![sender, since.0, MAX_FILES as u32])?;
        while let Some(row) = rows.next()? {
            let file: Hex = row.get(0)?;
            let hash: i64 = row.get(1)?;
            stored.extend(copies::select(db, "file = ? AND hash = ?", params![file, hash])?);
        }
        previous = sender;
    }

    Ok(stored)
}

impl AuditIndex {
    /// Returns what has been unfinished from `since` on. Like the following, it does not wait for the latest events.
    ///
    /// # Errors
    /// Returns [`SearchError::NotReady`] while the index is being built.
    pub async fn unfinished(self: &Arc<Self>, since: UnixMillis) -> Result<Unfinished, SearchError> {
        self.read_built(move |db| {
            Ok(Unfinished {
                failures: failures::list(db, since)?,
                stored: list_stored(db, since)?,
            })
        })
        .await
    }

    /// Returns the latest files that were put below `folder` during `period`, and that nothing has taken from there.
    pub async fn untaken(
        self: &Arc<Self>,
        folder: StoragePath,
        period: Range<UnixMillis>,
    ) -> Result<Vec<Placement>, SearchError> {
        self.read_built(move |db| {
            let mut files = Vec::new();
            for placed in placed_below(db, &folder, &period, MAX_FILES as u32)? {
                if is_untaken(db, &placed)? {
                    files.push(placed);
                }
            }
            Ok(files)
        })
        .await
    }

    /// Finds the files that were put into `outboxes` during `period`, and returns the outboxes that have any.
    pub async fn fill_outboxes(
        self: &Arc<Self>,
        mut outboxes: Vec<Outbox>,
        period: Range<UnixMillis>,
    ) -> Result<Vec<Outbox>, SearchError> {
        self.read_built(move |db| {
            for outbox in &mut outboxes {
                outbox.fill(db, &period)?;
            }
            outboxes.retain(|outbox| !outbox.files.is_empty());
            Ok(outboxes)
        })
        .await
    }

    /// Removes the files that have been downloaded or have left, and returns the outboxes that still have any.
    pub async fn refresh_outboxes(self: &Arc<Self>, mut outboxes: Vec<Outbox>) -> Result<Vec<Outbox>, SearchError> {
        self.read_built(move |db| {
            for outbox in &mut outboxes {
                outbox.refresh(db)?;
            }
            outboxes.retain(|outbox| !outbox.files.is_empty());
            Ok(outboxes)
        })
        .await
    }
}
