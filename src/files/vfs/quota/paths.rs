//! Charges the operations on names: remove, rename, link and resize.

use argosy_model::access::Access;
use argosy_model::catalog::tables::quota_usage::Amount;
use argosy_model::catalog::{Mount, Operation};
use argosy_storage::{Location, MountedPath, NewName, Request};
use argosy_util::error::{Explain, Message};

use super::accounting::Targets;
use super::{folders_below, is_limited, storage_path};
use crate::context::OpContext;
use crate::{Attributes, FileType, VfsError};

fn file_amount(size: Option<u64>) -> Amount {
    size.map_or(Amount::ZERO, Amount::file)
}

fn file_size(attributes: &Attributes) -> Option<u64> {
    (attributes.file_type == FileType::File).then_some(attributes.size)
}

fn difference(left: &Targets, right: &Targets) -> Targets {
    let only_left = left.iter().filter(|(folder, _)| !right.contains_key(folder));
    only_left
        .map(|(folder, label)| (folder.clone(), label.clone()))
        .collect()
}

impl OpContext {
    /// Returns the attributes of the published entry at `location`, ignoring the client's own uploads.
    async fn published(&self, location: &Location) -> Result<Option<Attributes>, VfsError> {
        let (backend, mut request) = self.request(location.mounted.clone());
        request.mounted.path = location.path.clone();
        request.caller.client = None;
        match backend.stat(&request, false).await {
            Err(VfsError::NotFound) => Ok(None),
            result => result.map(Some),
        }
    }

    pub(crate) async fn published_size(&self, location: &Location) -> Result<Option<u64>, VfsError> {
        Ok(self.published(location).await?.as_ref().and_then(file_size))
    }

    /// Returns the location of the entry `mounted`. Links stay within their mount, so they matter, and are resolved, only
    /// if the mount contains another folder that has a quota.
    async fn locate_for_quota(&self, mounted: &MountedPath) -> Result<Location, VfsError> {
        let mut location = Location::from(mounted.clone());
        let mount = super::folder(mounted, mounted.folder.clone());
        let has_nested = folders_below(&(self.inner.view)(), &mount).next().is_some();
        let parent = mounted
            .path
            .parent()
            .filter(|parent| parent.is_within(&mounted.mount_point));
        if let (true, Some(path), Some(name)) = (has_nested, parent, mounted.path.file_name()) {
            let (backend, request) = self.request(MountedPath {
                path,
                ..mounted.clone()
            });
            let resolved = backend.resolve(&request).await?.join(name);
            location.path = resolved.map_err(|error| VfsError::InvalidName(error.explain()))?;
        }
        Ok(location)
    }

    /// Runs `remove`, which returns the size of what it removed at `mounted`.
    pub(crate) async fn charge_removal(
        &self,
        mounted: &MountedPath,
        remove: impl Future<Output = Result<Option<u64>, VfsError>>,
    ) -> Result<Option<u64>, VfsError> {
        let location = self.locate_for_quota(mounted).await?;
        let targets = self.quota_targets(&location);
        let races = self.check_races(&[&location]);
        let size = remove.await?;
        self.count_orphans(size).await;
        if let Some(races) = races {
            races.finish();
        }
        if size.is_some() {
            self.inner
                .quotas
                .record(&targets, Some(Amount::ZERO - file_amount(size)));
        } else {
            self.recount_entries(mounted);
        }
        Ok(size)
    }

    /// Checks that a folder or symbolic link may be created at `mounted`. Only scans count those.
    pub(crate) async fn admit_entry(&self, mounted: &MountedPath) -> Result<(), VfsError> {
        let location = self.locate_for_quota(mounted).await?;
        let targets = self.quota_targets(&location);
        let quotas = &self.inner.quotas;
        if !is_limited(&targets) {
            return Ok(());
        }
        let fits = targets
            .iter()
            .all(|(folder, label)| quotas.used(folder).fits(label.limit.amount()));
        if !fits && self.published(&location).await?.is_none() {
            return Err(VfsError::QuotaExceeded("delete files or folders to make room".into()));
        }
        if u64::from(argosy_storage::names::random_bits().unwrap_or_default()).is_multiple_of(super::ENTRIES_PER_SCAN) {
            quotas.record(&targets, None);
        }
        Ok(())
    }

    /// Requests a scan of the exceeded quotas above `mounted`, where a folder or symbolic link has been removed.
    pub(crate) fn recount_entries(&self, mounted: &MountedPath) {
        let mut targets = self.quota_targets(&mounted.clone().into());
        let quotas = &self.inner.quotas;
        targets.retain(|folder, label| !quotas.used(folder).fits(label.limit.amount()));
        quotas.record(&targets, None);
    }

    /// Rejects a hard link in a folder that has a quota. What is written through one name would not be counted for the other.
    pub(crate) async fn check_link_without_quota(&self, names: [&MountedPath; 2]) -> Result<(), VfsError> {
        for name in names {
            if !self.quota_targets(&self.locate_for_quota(name).await?).is_empty() {
                let reason = Message::hinted(
                    "hard links cannot be created in a folder that has a quota",
                    "copy the file instead",
                );
                return Err(VfsError::Forbidden(reason));
            }
        }
        Ok(())
    }

    /// Removes the account's oldest unfinished uploads on the storage of `mounted`, until they would fit into its quotas
    /// there. An account that can write somewhere on that storage without a quota keeps them all.
    pub(crate) async fn trim_partials(&self, mounted: &MountedPath) {
        // Use the account's own access and not the session's: the session may have ended, and a token's scope does not
        // matter.
        let view = (self.inner.view)();
        let Ok(account) = self.session.effective_account(&view) else {
            return;
        };

        let access = Access::new(view, account);
        let on_storage = |mount: &Mount| mount.storage == mounted.storage.name;
        let quotas: Vec<_> = access.quotas().filter(|(mount, _)| on_storage(mount)).collect();
        let is_writable = |mount: &Mount| on_storage(mount) && access.may_within(Operation::Write, &mount.path);
        let has_quota = |mount: &Mount| quotas.iter().any(|(outer, _)| mount.folder.is_within(&outer.folder));
        if quotas.is_empty() || access.mounts().any(|mount| is_writable(mount) && !has_quota(mount)) {
            return;
        }

        let is_used = |outer: &Mount| {
            outer.path == mounted.mount_point
                || access
                    .mounts()
                    .any(|mount| is_writable(mount) && mount.folder.is_within(&outer.folder))
        };
        let sizes = quotas
            .iter()
            .filter(|(mount, _)| is_used(mount))
            .map(|(_, quota)| quota.size.map_or(u64::MAX, |size| size.0));
        let (backend, request) = self.request(mounted.clone());
        if let Err(error) = backend
            .trim_partials(&request, sizes.fold(0, u64::saturating_add))
            .await
        {
            tracing::warn!(account = %self.session.account(), %error, "failed to limit the partial uploads");
        }
    }

    /// Runs `rename` if what it adds to a folder fits there.
    pub(crate) async fn charge_new_name(
        &self,
        (from, to): (&MountedPath, &MountedPath),
        rename: impl Future<Output = Result<NewName, VfsError>>,
    ) -> Result<NewName, VfsError> {
        let from = self.locate_for_quota(from).await?;
        let to = self.locate_for_quota(to).await?;
        let sources = self.quota_targets(&from);
        let targets = self.quota_targets(&to);
        let quotas = &self.inner.quotas;
        let losing = difference(&sources, &targets);
        let gaining = quotas.charge(difference(&targets, &sources));
        let crosses = !losing.is_empty() || !gaining.targets().is_empty();
        let mut moved = Amount::ZERO;
        if crosses && let Some(attributes) = self.published(&from).await? {
            moved = match attributes.file_type {
                FileType::Folder => self.inner.measure(&storage_path(&from)).await?,
                _ => file_amount(file_size(&attributes)),
            };
        }
        if is_limited(gaining.targets()) {
            let credit = self.credit(gaining.targets(), self.published_size(&to).await?);
            self.hold(&gaining, moved - credit).await?;
        }

        let races = self.check_races(&[&from, &to]);
        let result = rename.await;
        // Finish the check for races whatever the result, because a rename that has failed may have left copies.
        if let Some(races) = races {
            races.finish();
        }
        let mut change = None;
        match &result {
            Ok(new) => {
                self.count_orphans(new.replaced_size).await;
                // Without attributes, an unfinished upload was renamed, and its old version was removed.
                let replaced_in = if new.attributes.is_some() { &targets } else { &sources };
                if new.replaced_size.is_some() {
                    quotas.record(replaced_in, Some(Amount::ZERO - file_amount(new.replaced_size)));
                }
                change = Some(match &new.attributes {
                    Some(attributes) if attributes.file_type == FileType::Folder => moved,
                    attributes => file_amount(attributes.as_ref().and_then(file_size)),
                });
            }
            // After an I/O error the change in usage is unknown, because the storage may have moved some of the files.
            Err(VfsError::Io(_)) => {}
            Err(_) => return result,
        }
        gaining.settle(gaining.targets(), change);
        quotas.record(&losing, change.map(|change| Amount::ZERO - change));
        // A folder that has a quota may have been moved or replaced as a whole.
        let view = (self.inner.view)();
        for path in [storage_path(&from), storage_path(&to)] {
            let own = view.operational.quotas.folders.get(&path).map(|usage| &usage.folder);
            let affected = own.into_iter().chain(folders_below(&view, &path));
            quotas.record(
                &affected.map(|folder| (folder.clone(), Default::default())).collect(),
                None,
            );
        }
        result
    }

    /// Runs `apply`, which gives the file at `mounted` the new `size`, if there is one and it fits.
    pub(crate) async fn charge_resize(
        &self,
        mounted: &MountedPath,
        size: Option<u64>,
        apply: impl Future<Output = Result<(), VfsError>>,
    ) -> Result<(), VfsError> {
        let Some(size) = size else { return apply.await };
        let (backend, request) = self.request(mounted.clone());
        let location = Location {
            path: backend.resolve(&request).await.unwrap_or_else(|_| mounted.path.clone()),
            mounted: request.mounted,
        };
        let charge = self.inner.quotas.charge(self.quota_targets(&location));
        if charge.targets().is_empty() {
            return apply.await;
        }
        let before = Amount::bytes(self.published_size(&location).await?.unwrap_or(0));
        self.hold(&charge, Amount::bytes(size) - before).await?;
        apply.await?;
        // Measure the published file again, because the resize may have applied to the client's own upload instead.
        let after = self.published_size(&location).await.ok().flatten();
        charge.settle(charge.targets(), after.map(|after| Amount::bytes(after) - before));
        Ok(())
    }

    /// Fails if resumable uploads of these `sizes` would not fit now. Reserves nothing, because they may continue on another node.
    pub(crate) async fn check_quota(&self, request: &Request, sizes: &[u64]) -> Result<(), VfsError> {
        let location = Location::from(request.mounted.clone());
        let charge = self.inner.quotas.charge(self.quota_targets(&location));
        if !is_limited(charge.targets()) {
            return Ok(());
        }
        let credit = self.credit(charge.targets(), self.published_size(&location).await?);
        let total = sizes
            .iter()
            .fold(Amount::default(), |total, size| total + Amount::file(*size));
        self.hold(&charge, total - credit).await
    }
}
