//! The default archive of transfers, and the removal of its expired files.
//!
//! A file is in `.argosy-archive/DAY/TRANSFER`. Only the day decides when it expires, so that does not depend on the times
//! that a storage keeps, nor on whether the transfer still exists.

use argosy_model::catalog::{ARCHIVE_DAYS, StoragePath, Tenant};
use argosy_model::clock::UnixMillis;
use argosy_model::path::{PathError, VirtualPath};
use argosy_storage::names::ARCHIVE_FOLDER;
use argosy_util::error::Explain;
use jiff::tz::TimeZone;

use crate::{FileType, SystemCaller, Vfs, VfsError};

/// Names the removal in events.
const JOB: &str = "archive/expiry";
/// Number of entries that are read from a folder at once.
const LISTING_BATCH: usize = 1000;

/// Returns the folder below `base` for the files that `transfer` archives at the time `now`.
pub fn folder(base: &VirtualPath, transfer: &str, now: UnixMillis) -> Result<VirtualPath, PathError> {
    let time = now.to_rfc3339();
    let day = time.split('T').next().unwrap_or_default();
    base.join(ARCHIVE_FOLDER.as_bytes())?
        .join(day.as_bytes())?
        .join(transfer.as_bytes())
}

/// Returns whether `name` is that of a day whose last file has been archived for long enough.
fn is_expired(name: &[u8], now: UnixMillis) -> bool {
    let start = format!("{}T00:00:00Z", String::from_utf8_lossy(name));
    UnixMillis::from_rfc3339(&start).is_ok_and(|start| start < now.start_of_day(&TimeZone::UTC, -ARCHIVE_DAYS))
}

impl Vfs {
    /// Removes the expired files from the default archives. A failure leaves them to the next call.
    pub async fn remove_expired_archives(&self, now: UnixMillis) {
        let view = (self.inner.view)();
        let roots = view
            .storages
            .keys()
            .map(|name| StoragePath::new(name, &VirtualPath::root()));
        let tenants = view.tenants.values().map(|tenant| &tenant.spec);
        let bases = Vec::from_iter(roots.chain(tenants.flat_map(Tenant::locations)));
        for base in bases {
            let Some(storage) = view.storages.get(&base.storage) else {
                continue;
            };
            if storage.spec.is_remote()
                || storage.spec.read_only
                || view.is_partner_disabled(storage.spec.partner.as_ref())
            {
                continue;
            }
            match remove_expired(&self.for_job(JOB, storage), &base.path, now).await {
                Ok(()) | Err(VfsError::NotFound) => {}
                Err(error) => tracing::warn!(%error, folder = %base, "failed to remove expired files from the archive"),
            }
        }
    }
}

async fn remove_expired(caller: &SystemCaller, base: &VirtualPath, now: UnixMillis) -> Result<(), VfsError> {
    let archive = child(base, ARCHIVE_FOLDER.as_bytes())?;
    let mut listing = caller.list(&archive).await?;
    let mut result = Ok(());
    loop {
        let entries = listing.next(LISTING_BATCH).await?;
        if entries.is_empty() {
            return result;
        }
        for entry in entries {
            if entry.attributes.file_type == FileType::Folder && is_expired(&entry.name, now) {
                // One day that cannot be removed must not keep the others.
                let removed = remove_tree(caller, child(&archive, &entry.name)?).await;
                result = result.and(removed);
            }
        }
    }
}

async fn remove_tree(caller: &SystemCaller, root: VirtualPath) -> Result<(), VfsError> {
    let mut unlisted = vec![root];
    let mut emptied = Vec::new();

    while let Some(folder) = unlisted.pop() {
        let mut listing = caller.list(&folder).await?;
        loop {
            let entries = listing.next(LISTING_BATCH).await?;
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                let path = child(&folder, &entry.name)?;
                if entry.attributes.file_type == FileType::Folder {
                    unlisted.push(path);
                } else {
                    caller.remove(&path).await?;
                }
            }
        }

        emptied.push(folder);
    }

    for folder in emptied.iter().rev() {
        let (backend, request) = caller.request_change(folder)?;
        match backend.remove_folder(&request).await {
            // The folder of an object store can end with its last file.
            Ok(()) | Err(VfsError::NotFound) => {}
            Err(error) => return Err(error),
        }
    }

    Ok(())
}

fn child(folder: &VirtualPath, name: &[u8]) -> Result<VirtualPath, VfsError> {
    folder
        .join(name)
        .map_err(|error| VfsError::InvalidName(error.explain()))
}
