//! Derives the quotas of folders from mounts and groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Access, MountOrigin};
use crate::catalog::tables::quota_usage::QuotaLabel;
use crate::catalog::{Mount, Quota, StoragePath, View};
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::ByteSize;

impl Access {
    /// Iterates over the mounts whose folders have a quota for this account. The home takes each limit that it does not
    /// set from the first group that does.
    pub fn quotas(&self) -> impl Iterator<Item = (&Mount, Quota)> {
        let quotas = self.effective_mounts().map(|effective| {
            let mut quota = effective.mount.quota;
            if effective.origin == MountOrigin::Home {
                for group in &self.groups {
                    quota = quota.or(group.spec.quota());
                }
            }
            (effective.mount, quota)
        });
        quotas.filter(|(_, quota)| quota.is_set())
    }
}

impl View {
    /// Returns the folder of a tenant with a `max_size` that contains `path`, and what that folder may hold besides
    /// the tenant's other folders. Without the `tenant` of the writer, it is found once the folder is counted.
    pub fn tenant_quota(&self, path: &StoragePath, tenant: Option<&Name>) -> Option<(StoragePath, Quota)> {
        let counted = &self.operational.quotas.folders;
        let mut ancestors =
            std::iter::successors(path.path.parent(), VirtualPath::parent).take_while(|_| !self.tenants.is_empty());
        let tenant = tenant.or_else(|| {
            ancestors.find_map(|ancestor| {
                counted
                    .get(&StoragePath::new(&path.storage, &ancestor))?
                    .label
                    .tenant
                    .as_ref()
            })
        });

        let tenant = &self.tenants.get(tenant?)?.spec;
        let max_size = tenant.max_size?;

        let folder = tenant
            .locations()
            .find(|folder| path.is_within(folder) && path != folder)?;
        let others = tenant.locations().filter(|other| *other != folder);
        let used: u64 = others
            .filter_map(|other| Some(counted.get(&other)?.used.bytes.max(0).unsigned_abs()))
            .sum();
        Some((
            folder,
            Quota {
                size: Some(ByteSize(max_size.0.saturating_sub(used))),
                files: None,
            },
        ))
    }
}

/// Returns whether a group or an identity provider sets a quota.
pub fn has_inherited_quotas(view: &View) -> bool {
    view.groups.values().any(|group| group.spec.quota().is_set()) || shared_mounts(view).next().is_some()
}

/// Returns the folders that have a quota, except those that depend on the name of an external user. A folder with several
/// quotas is listed with the strictest. May decode every account.
pub fn configured_quotas(view: &Arc<View>) -> BTreeMap<StoragePath, QuotaLabel> {
    let mut folders = BTreeMap::<StoragePath, QuotaLabel>::new();
    let mut add = |mount: &Mount, limit: Quota, account: Option<String>| {
        let label = folders.entry(mount.location()).or_insert_with(|| QuotaLabel {
            limit,
            account: account.clone(),
            tenant: None,
        });
        label.limit = label.limit.stricter(limit);
        label.account.take_if(|first| Some(&*first) != account.as_ref());
    };

    for mount in shared_mounts(view).filter(|mount| !mount.is_template()) {
        add(mount, mount.quota, None);
    }

    let accounts: Box<dyn Iterator<Item = _>> = if has_inherited_quotas(view) {
        Box::new(view.accounts.iter())
    } else {
        Box::new(view.accounts.with_quotas())
    };
    for account in accounts {
        for (mount, limit) in Access::new(view.clone(), account.clone()).quotas() {
            add(mount, limit, Some(account.name.to_string()));
        }
    }

    for tenant in view.tenants.values().filter(|tenant| tenant.spec.max_size.is_some()) {
        for folder in tenant.spec.locations() {
            let label = folders.entry(folder).or_default();
            label.limit = label.limit.stricter(Quota {
                size: tenant.spec.max_size,
                files: None,
            });
            label.tenant = Some(tenant.name.clone());
        }
    }

    folders
}

/// Iterates over the mounts of groups and identity providers that have a quota.
fn shared_mounts(view: &View) -> impl Iterator<Item = &Mount> {
    let of_groups = view.groups.values().flat_map(|group| &group.spec.mounts);
    let providers = view.identity_providers.values();
    let of_providers = providers.flat_map(|provider| &provider.spec.home);
    of_groups.chain(of_providers).filter(|mount| mount.quota.is_set())
}
