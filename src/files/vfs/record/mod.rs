//! The record of an upload, from its close until a transfer has taken it.
//!
//! In a folder that a transfer empties, an upload is stored under its ID, and is in that folder through its record.
//! [`argosy_records`] has the protocol, and this module connects it to the cluster, the storages and the sessions.
//!
//! Elsewhere, and without a quorum, an upload is published at its close. Its record then only says whose it is.
//!
//! | Module | Job |
//! |---|---|
//! | `table` | Reads and changes the records |
//! | `handover` | Says where a file waits for its sender, and for how long |
//! | `layer`, `listing`, `file` | Show a file that is stored under its ID in its folder |
//! | `sender` | Records how far a sender is, and tells the transfers |
//! | `stored` | Runs the protocol on a storage |
//! | `stray` | Finds content that has no record |
//! | `worker` | Takes the steps that are due |

mod file;
pub(crate) mod handover;
pub(crate) mod layer;
mod listing;
mod sender;
mod stored;
mod stray;
pub(crate) mod table;
mod worker;

use argosy_events::tracking::{FileCopy, LocationRole, Placement, Tracking};
use argosy_model::catalog::tables::file_records::{FileRecord, StoredVersion};
use argosy_model::catalog::{Kind, ObjectId, Storage, View};
use argosy_storage::identity::{Evidence, is_same};
use argosy_storage::{Attributes, FileVersion};

pub use self::sender::Departure;

/// Returns whether two versions on `storage` have the same content, although the file may have been renamed in between.
pub(crate) fn is_same_file(storage: &Storage, before: FileVersion, after: FileVersion) -> bool {
    is_same(before, Evidence::Renamed, after, storage.capabilities())
}

/// Returns whether the file with `version`, which was found at the place of `record`, is the one that it describes.
fn describes(record: &FileRecord, storage: &Storage, version: FileVersion) -> bool {
    let size = record.progress.size;
    let is_unpublished = record.stage.unpublished().is_some();
    let Some(StoredVersion { modified, identity }) = record.version else {
        return is_unpublished && version.size == size;
    };

    // As long as the content exists, no other file gets its inode number. So a time that is set needs no commit.
    let evidence = if is_unpublished {
        Evidence::Immutable
    } else {
        Evidence::Renamed
    };
    let recorded = FileVersion {
        size,
        modified,
        identity,
    };
    is_same(recorded, evidence, version, storage.capabilities())
}

/// Returns the tenant towards whose budget the records of `account` count.
fn tenant_of(view: &View, account: &str) -> Option<ObjectId> {
    let tenant = view.objects(Kind::Account).tenant(account)?;
    Some(view.tenants.get(&tenant)?.id)
}

fn stored_version(file: &Attributes) -> StoredVersion {
    let FileVersion { modified, identity, .. } = FileVersion::of(file);
    StoredVersion { modified, identity }
}

/// Returns the identity that the events about the file carry, and since when it has its name.
pub(crate) fn placement_of(record: &FileRecord) -> Option<Placement> {
    let tracking = Tracking {
        id: record.tracking_id.clone()?,
        sender: Some(record.sender.clone()),
        sender_id: Some(record.sender_id),
    };
    let copy = FileCopy {
        location: record.place.clone(),
        role: LocationRole::Uploaded,
        size: record.progress.size,
        since: record.progress.named,
    };

    Some(Placement {
        tracking,
        copy,
        renamed_from: None,
    })
}
