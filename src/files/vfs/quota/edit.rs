//! Charges an edit that is published as a copy.

use argosy_model::catalog::tables::quota_usage::Amount;
use argosy_storage::{Location, Published};

use super::accounting::Charge;
use crate::VfsError;
use crate::context::OpContext;

/// The quota state of the changes that an edit has made since it was last published.
pub(crate) struct EditQuota {
    context: OpContext,
    charge: Charge,
}

impl EditQuota {
    pub(crate) fn new(context: &OpContext, location: &Location) -> Self {
        Self {
            context: context.clone(),
            charge: context.inner.quotas.charge(context.quota_targets(location)),
        }
    }

    /// Reserves room for changing a file of `base` bytes to one of `size` bytes, with `staged` bytes of written data.
    pub(crate) async fn hold_changes(&self, base: u64, size: u64, staged: u64) -> Result<(), VfsError> {
        let needed = self.context.staging_need(&self.charge, base, size, staged);
        self.context.hold(&self.charge, needed).await
    }

    /// Reserves room for publishing `size` bytes at `location`, where a file of `replaced` bytes may exist.
    pub(crate) async fn hold_result(
        &mut self,
        location: &Location,
        replaced: Option<u64>,
        size: u64,
    ) -> Result<(), VfsError> {
        // Start a new charge if other quotas apply now, because the file was renamed or a quota was changed.
        if *self.charge.targets() != self.context.quota_targets(location) {
            *self = Self::new(&self.context, location);
        }
        let growth = Amount::file(size) - replaced.map_or(Amount::ZERO, Amount::file);
        self.context.hold(&self.charge, growth).await
    }

    /// Records the change in usage.
    pub(crate) async fn settle(&self, published: &Published) {
        self.context.count_orphans(published.replaced_size).await;
        let replaced = published.replaced_size.map_or(Amount::ZERO, Amount::file);
        let change = Amount::file(published.attributes.size) - replaced;
        self.charge.settle(self.charge.targets(), Some(change));
    }

    /// Records that the file may have been published before the storage failed.
    pub(crate) fn request_scan(&self) {
        self.charge.settle(self.charge.targets(), None);
    }
}
