//! Tells which transfers will take a file, so that it is known to be waiting even while they are paused or blocked.

use std::sync::Arc;

use argosy_events::tracking::PendingTransfer;
use argosy_model::catalog::{StoragePath, Transfer, TransferDestination, View};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::path::VirtualPath;
use argosy_storage::{Attributes, Folder, StorageError};
use argosy_vfs::FileVersion;

use super::{Selector, SourceFile, SourceKind, SourceTree};

/// The source of a selector that only checks names and sizes.
struct Empty;

#[async_trait::async_trait]
impl SourceTree for Empty {
    async fn list(&self, _: &VirtualPath) -> Result<Box<dyn Folder>, StorageError> {
        Err(StorageError::NotFound)
    }

    async fn attributes(&self, _: &VirtualPath) -> Result<Attributes, StorageError> {
        Err(StorageError::NotFound)
    }

    async fn remove(&self, _: &VirtualPath) -> Result<(), StorageError> {
        Err(StorageError::NotFound)
    }
}

/// Returns the transfers that select a file of `size` bytes that appears at `location`. Makes no request.
pub fn pending_transfers(view: &View, location: &StoragePath, size: u64, now: UnixMillis) -> Vec<PendingTransfer> {
    let destinations = |transfer: &Transfer| {
        if transfer.source.storage != location.storage || !location.path.is_within(&transfer.source.fixed_path()) {
            return None;
        }

        let transfer = transfer.with_time_zone(view).at(now).ok()?;
        let mut selector = Selector::with_tree(&transfer, SourceKind::Own, Arc::new(Empty), Clock::fixed(now)).ok()?;
        selector.temporary_names = view.settings().temporary_names;

        let file = SourceFile::with_version(
            location.path.clone(),
            FileVersion {
                size,
                modified: now,
                identity: 0,
            },
            now,
        );

        let is_taken = !selector.is_retention
            && selector.watches(&file.path)
            && !selector.is_marker(&file.path)
            && selector.attribute_mismatch(&file, now).is_none();
        let taking = transfer
            .destinations
            .iter()
            .filter(|destination| destination.takes(file.name()));
        is_taken.then(|| taking.map(TransferDestination::label).collect())
    };

    view.transfers
        .values()
        .filter_map(|transfer| {
            Some(PendingTransfer {
                destinations: destinations(&transfer.spec)?,
                transfer: transfer.name.clone(),
            })
        })
        .collect()
}
