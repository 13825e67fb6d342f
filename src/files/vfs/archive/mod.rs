//! The archive, which keeps what was delivered, deleted, replaced or refused on our own storages.
//!
//! [`argosy_model::catalog::archive`] has its layout. Every request to a backend carries an
//! [`Archiver`](argosy_storage::Archiver), so no path that destroys content bypasses it.
//!
//! | Module | Job |
//! |---|---|
//! | `client`, `job` | Decide what is kept of the changes that clients and jobs make |
//! | `search` | Lists the archive |
//! | `expiry` | Removes the files whose period has ended |
//! | `room` | Removes files early when a storage runs out of space |
//! | `admin`, `own` | Restore and erase files for administrators, and for the accounts that have lost them |

mod admin;
pub(crate) mod client;
mod expiry;
pub(crate) mod job;
mod own;
pub(crate) mod room;
mod search;

use std::ops::Range;

use argosy_events::Event;
use argosy_events::tracking::Tracking;
use argosy_model::catalog::archive::{
    ARCHIVE_FOLDER, ArchiveEntry, ArchiveReason, ArchiveRules, DAY, LegalHold, day_of,
};
use argosy_model::catalog::{ObjectId, Storage, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::Attributes;
use argosy_storage::names::random_bits;
use argosy_util::error::Explain;

pub use self::admin::Restoration;
pub use self::own::LostFile;
pub use self::search::{ArchivePage, ArchiveSearch};
use crate::{Inner, SystemCaller, VfsError};

/// Names the work on the archive in events.
pub(crate) const JOB: &str = "archive";

/// A file in the archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedFile {
    /// Where it is.
    pub location: StoragePath,
    /// What that says about it.
    pub entry: ArchiveEntry,
    /// Its size in bytes.
    pub size: u64,
    /// When it was archived.
    pub time: UnixMillis,
}

impl ArchivedFile {
    fn new(view: &View, location: StoragePath, attributes: &Attributes) -> Option<Self> {
        let entry = ArchiveEntry::parse(view, &location)?;
        // A file that has been copied since, as from a backup, has only its day.
        let is_exact = day_of(attributes.changed) == entry.day;

        Some(Self {
            time: if is_exact { attributes.changed } else { entry.day },
            size: attributes.size,
            location,
            entry,
        })
    }

    /// Returns the period from its arrival until the end of the day on which it was archived.
    fn lifetime(&self) -> Range<UnixMillis> {
        let arrived = self.entry.tracking_id.as_deref().and_then(Tracking::time_of);
        arrived.unwrap_or(self.entry.day).min(self.entry.day)..self.entry.day + DAY
    }

    /// Returns the legal hold that covers it.
    pub fn hold<'a>(&self, rules: &ArchiveRules<'a>) -> Option<&'a LegalHold> {
        rules.hold(self.entry.owner, &self.lifetime())
    }
}

/// Returns whether `path` is in an archive.
pub fn is_archived(path: &VirtualPath) -> bool {
    path.components().any(|name| name == ARCHIVE_FOLDER.as_bytes())
}

fn child(folder: &VirtualPath, name: &[u8]) -> Result<VirtualPath, VfsError> {
    folder
        .join(name)
        .map_err(|error| VfsError::InvalidName(error.explain()))
}

/// Returns whether the file at `place` belongs to a partner that has a legal hold.
fn may_be_held(view: &View, place: &StoragePath) -> bool {
    view.partner_at(place)
        .is_some_and(|partner| !partner.spec.legal_holds.is_empty())
}

/// Returns whether what is destroyed at `place` of `storage` goes to the archive.
fn is_kept(view: &View, storage: &Storage, place: &StoragePath) -> bool {
    !storage.is_remote() && !is_archived(&place.path) && (storage.archive || may_be_held(view, place))
}

/// The content that is to be kept.
struct NewEntry {
    original: StoragePath,
    tracking_id: Option<String>,
    reason: ArchiveReason,
    account: Option<ObjectId>,
}

impl Inner {
    /// Returns an unused path on the storage of the original.
    fn new_archive_path(&self, view: &View, new: NewEntry) -> Result<VirtualPath, VfsError> {
        let original = new.original;
        let entry = ArchiveEntry {
            base: StoragePath::new(&original.storage, &view.base_of(&original)),
            day: day_of(self.clock.now()),
            owner: view.archive_owner(&original),
            original,
            tracking_id: new.tracking_id,
            serial: random_bits()?,
            reason: new.reason,
            account: new.account,
        };

        let location = entry
            .location()
            .map_err(|error| VfsError::InvalidName(error.explain()))?;
        self.room.note_archived(&location.storage);
        Ok(location.path)
    }

    /// Records that a file of `size` bytes was not kept, because its storage is full.
    fn report_not_kept(&self, storage: &argosy_model::ids::Name, size: u64) {
        self.journal.record(Event::ArchiveEvicted {
            storage: storage.clone(),
            files: 1,
            only_copies: 1,
            bytes: size,
        });
    }
}

impl SystemCaller {
    /// Deletes a file for good. Unlike [`remove`](Self::remove), it records no event.
    async fn destroy(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let (backend, request) = self.request_change(path)?;
        match backend.remove(&request).await {
            Ok(_) | Err(VfsError::NotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
