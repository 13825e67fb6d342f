//! The rows of `copies`: the locations at which each file is or was.

use argosy_events::tracking::{FileCopy, LocationRole, Placement, Tracking};
use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use rusqlite::{Connection, Params};
use serde::{Deserialize, Serialize};

use super::Stamp;
use super::codec::{Hex, decode};
use super::state::MAX_LISTED;
use crate::IndexError;

/// The parts of a [`Placement`] that have no column.
#[derive(Serialize, Deserialize)]
pub(super) struct Body {
    sender: Option<String>,
    sender_id: Option<ObjectId>,
    role: LocationRole,
    size: u64,
    renamed_from: Option<StoragePath>,
}

impl Body {
    pub fn of(placement: &Placement) -> Self {
        Self {
            sender: placement.tracking.sender.clone(),
            sender_id: placement.tracking.sender_id,
            role: placement.copy.role,
            size: placement.copy.size,
            renamed_from: placement.renamed_from.clone(),
        }
    }
}

/// Reverses [`location_key`](super::location_key).
fn parse_location(key: &[u8]) -> Option<StoragePath> {
    let (storage, path) = key.split_at(key.iter().position(|byte| *byte == b'/')?);
    Some(StoragePath {
        storage: Name::parse(std::str::from_utf8(storage).ok()?).ok()?,
        path: VirtualPath::parse(path).ok()?,
    })
}

/// Returns the rows that `condition` selects, which is the SQL after `WHERE`.
pub(super) fn select(db: &Connection, condition: &str, parameters: impl Params) -> Result<Vec<Placement>, IndexError> {
    let sql = format!("SELECT file, location, placed, body FROM copies WHERE {condition}");
    let mut statement = db.prepare_cached(&sql)?;
    let mut rows = statement.query(parameters)?;

    let mut placements = Vec::new();
    while let Some(row) = rows.next()? {
        let location = parse_location(&row.get::<_, Vec<u8>>(1)?);
        let body: Body = decode(row, 3)?;

        placements.push(Placement {
            tracking: Tracking {
                id: row.get::<_, Hex>(0)?.to_string(),
                sender: body.sender,
                sender_id: body.sender_id,
            },
            copy: FileCopy {
                location: location.ok_or_else(|| IndexError::Unusable("a location is invalid".to_owned()))?,
                role: body.role,
                size: body.size,
                since: Stamp(row.get(2)?).time(),
            },
            renamed_from: body.renamed_from,
        });
    }

    Ok(placements)
}

/// Returns the file that is at the location with `key`.
pub(super) fn at(db: &Connection, key: &[u8]) -> Result<Option<Placement>, IndexError> {
    Ok(select(db, "is_current AND location = ?", [key])?.pop())
}

/// Returns the latest copies of the file `id` that still exist, the latest first.
pub(super) fn of_file(db: &Connection, id: &str) -> Result<Vec<Placement>, IndexError> {
    let condition = format!("is_current AND file = ? ORDER BY placed DESC, hash LIMIT {MAX_LISTED}");
    select(db, &condition, [Hex::new(id)])
}
