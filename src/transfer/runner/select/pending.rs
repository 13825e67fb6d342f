//! Tells which transfers will take a file, so that it is known to be waiting even while they are paused or blocked.

use std::sync::Arc;

use argosy_events::tracking::PendingTransfer;
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::{Object, StoragePath, Transfer, TransferDestination, View};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::path::VirtualPath;
use argosy_storage::{Attributes, Folder, StorageError};

use super::{Selector, SourceFile, SourceKind, SourceTree};

/// The source of a selector that only checks names and sizes.
struct Empty;

#[argosy_util::task::dyn_async]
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

impl Selector {
    /// Returns a selector for `transfer` with the current dates, which only checks names and attributes.
    pub(super) fn without_storage(view: &View, transfer: &Transfer, clock: Clock) -> Option<Self> {
        let transfer = transfer.with_time_zone(view).at(clock.now()).ok()?;
        let mut selector = Self::with_tree(&transfer, SourceKind::Own, Arc::new(Empty), clock).ok()?;
        selector.temporary_names = view.settings().temporary_names;
        Some(selector)
    }

    /// Returns whether `file` passes every filter, and is to be delivered.
    pub(crate) fn takes(&self, file: &SourceFile) -> bool {
        !self.is_retention
            && self.watches(&file.path)
            && !self.is_marker(&file.path)
            && self.attribute_mismatch(file, self.clock.now()).is_none()
    }
}

/// Returns the transfers whose source folder can contain `location` at some date, in order of name.
pub(crate) fn transfers_reading<'a>(view: &'a View, location: &StoragePath) -> Vec<&'a Arc<Object<Transfer>>> {
    if view.transfers.is_empty() {
        return Vec::new();
    }

    let users = view.folder_users(location, Relation::CONTAINING, &[Role::Source]);
    let mut transfers = Vec::from_iter(users.filter_map(|user| view.transfers.get(&user.key.name)));

    // The index also finds other spellings, and the same folder on other storages.
    transfers.retain(|transfer| {
        let source = &transfer.spec.source;
        source.storage == location.storage && location.path.is_within(&source.fixed_path())
    });
    transfers.sort_by(|left, right| left.name.cmp(&right.name));
    transfers
}

/// Returns the transfers that select a file of `size` bytes that appears at `location`. Makes no request.
pub fn pending_transfers(view: &View, location: &StoragePath, size: u64, now: UnixMillis) -> Vec<PendingTransfer> {
    let destinations = |transfer: &Transfer| {
        let selector = Selector::without_storage(view, transfer, Clock::fixed(now))?;
        let file = SourceFile::written_at(location.path.clone(), size, now);

        let taking = selector
            .destinations
            .iter()
            .filter(|destination| destination.takes(file.name()));
        selector
            .takes(&file)
            .then(|| taking.map(TransferDestination::label).collect())
    };

    transfers_reading(view, location)
        .into_iter()
        .filter_map(|transfer| {
            Some(PendingTransfer {
                destinations: destinations(&transfer.spec)?,
                transfer: transfer.name.clone(),
            })
        })
        .collect()
}
