//! Derives the quotas of folders from mounts and groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Access, MountOrigin};
use crate::catalog::folders::{FolderUser, Relation, Role, fixed_path, own_mounts};
use crate::catalog::tables::quota_usage::{Amount, QuotaLabel};
use crate::catalog::{Kind, Mount, ObjectKey, Quota, Spec, Step, StoragePath, Transfer, View, inherit};
use crate::path::VirtualPath;
use crate::units::ByteSize;

/// Maximum number of homes and mounts that are examined for one folder. Any number of accounts can share it.
const MAX_EXAMINED_MOUNTS: usize = 256;
/// Maximum number of destinations that are examined for one folder. The nearest come first, and those in an
/// [unpacking folder](View::unpacking_folders) all belong to one partner.
const MAX_EXAMINED_DESTINATIONS: usize = 8;

/// The file that leaves its folder once another one has been written in its place.
#[derive(Debug, Clone)]
pub struct Departure {
    /// Its present path.
    pub from: StoragePath,
    /// Where it is kept afterwards, if it is.
    pub archive: Option<StoragePath>,
}

impl Departure {
    /// Returns whether a quota on `folders` counts the file now, and not afterwards.
    pub fn frees(&self, folders: &[StoragePath]) -> bool {
        let is_counted = |path: &StoragePath| folders.iter().any(|folder| path.is_within(folder));
        is_counted(&self.from) && !self.archive.as_ref().is_some_and(is_counted)
    }
}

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
    /// Returns the folders of a tenant and of a partner that contain `path` and have a quota, each with what it may hold
    /// besides the other folders of its owner.
    pub fn owner_quotas(&self, path: &StoragePath) -> Vec<(StoragePath, Quota)> {
        self.owner_quotas_for_move(None, path)
    }

    /// Like [`owner_quotas`](Self::owner_quotas), without those that `departure` frees.
    pub fn owner_quotas_for_move(
        &self,
        departure: Option<&Departure>,
        path: &StoragePath,
    ) -> Vec<(StoragePath, Quota)> {
        if self.tenants.is_empty() && self.partners.is_empty() {
            return Vec::new();
        }

        let mut quotas = Vec::new();
        for owner in self.limited_owners(path, &[Relation::Above]) {
            let limit = self.quota_of(&owner);
            let all = self.quota_folders(&owner);
            let Some(folder) = all.iter().find(|folder| path.is_within(folder)).cloned() else {
                continue;
            };
            if departure.is_some_and(|departure| departure.frees(&all)) {
                continue;
            }

            let others = all.iter().filter(|other| **other != folder);
            let counted = others.filter_map(|other| self.operational.quotas.folders.get(other));
            let used = counted.fold(Amount::ZERO, |sum, usage| sum + usage.used);

            let rest = |limit: u64, used: i64| limit.saturating_sub(used.max(0).unsigned_abs());
            let quota = Quota {
                size: limit.size.map(|size| ByteSize(rest(size.0, used.bytes))),
                files: limit.files.map(|files| rest(files, used.files)),
            };
            quotas.push((folder, quota));
        }
        quotas
    }

    /// Returns the strictest limits of the tenant and the partner that own `folder`, regardless of what is in use.
    pub fn whole_owner_quota(&self, folder: &StoragePath) -> Quota {
        let owners = self.limited_owners(folder, Relation::CONTAINING);
        let quotas = owners.iter().map(|owner| self.quota_of(owner));
        quotas.fold(Quota::default(), Quota::stricter)
    }

    /// Returns the tenant and the partner that have a quota on a folder in one of the `relations` to `path`.
    fn limited_owners(&self, path: &StoragePath, relations: &[Relation]) -> BTreeSet<ObjectKey> {
        let users = self.folder_users(path, relations, &[Role::Tenant, Role::Owner]);
        let mut owners = BTreeSet::from_iter(users.map(|user| user.key));

        let writers = self.folder_users(path, relations, &[Role::Destination]);
        for writer in writers.take(MAX_EXAMINED_DESTINATIONS) {
            if let Some(transfer) = self.transfers.get(&writer.key.name)
                && let Some(partner) = transfer.spec.partner.as_deref()
                && self
                    .unpacking_folders(&transfer.spec)
                    .iter()
                    .any(|to| path.is_within(to))
            {
                owners.insert(ObjectKey::new(Kind::Partner, partner));
            }
        }

        owners.retain(|owner| self.quota_of(owner).is_set());
        owners
    }

    /// Returns the folders of ours into which `transfer` unpacks the uploads of its partner, if that has a quota.
    ///
    /// The sender decides how large such files become, so its quota covers these folders too.
    pub fn unpacking_folders(&self, transfer: &Transfer) -> Vec<StoragePath> {
        let Some(partner) = transfer.partner.as_deref().and_then(|name| self.partners.get(name)) else {
            return Vec::new();
        };
        if !partner.spec.quota().is_set() {
            return Vec::new();
        }

        let source = self.place(&transfer.input().folder);
        if !partner
            .spec
            .locations()
            .any(|own| self.place(&own).may_contain(&source))
        {
            return Vec::new();
        }

        let mut folders = Vec::new();
        for to in &transfer.destinations {
            let Some(storage) = to.storage.as_deref().and_then(|name| self.storages.get(name)) else {
                continue;
            };

            let folder = StoragePath::new(&storage.name, &fixed_path(&to.path));
            let mut owners = self.folder_users(&folder, Relation::CONTAINING, &[Role::Owner]);
            let is_ours = owners.next().is_none() && !storage.spec.is_remote() && storage.spec.partner.is_none();
            if is_ours && transfer.steps.iter().chain(&to.steps).any(Step::can_expand) {
                folders.push(folder);
            }
        }
        folders
    }

    /// Returns the folders that the quota of a tenant or a partner covers. None contains another.
    fn quota_folders(&self, owner: &ObjectKey) -> Vec<StoragePath> {
        let owned = self.objects(owner.kind).folders(owner.name.as_str());
        let mut folders = Vec::from_iter(owned.into_iter().map(|used| used.folder));
        if owner.kind != Kind::Partner {
            return folders;
        }

        let names = self.objects(Kind::Transfer).names_of_partner(&owner.name);
        for transfer in names.iter().filter_map(|name| self.transfers.get(name)) {
            for folder in self.unpacking_folders(&transfer.spec) {
                if !folders.iter().any(|known| folder.is_within(known)) {
                    folders.retain(|known| !known.is_within(&folder));
                    folders.push(folder);
                }
            }
        }
        folders
    }

    /// Returns the smallest size quota that covers `folder`: that of a tenant, a partner, a home or a mount.
    pub fn smallest_size_quota(&self, folder: &StoragePath) -> Option<ByteSize> {
        let users = self.folder_users(folder, Relation::CONTAINING, Role::MOUNTED);
        let quotas = users
            .take(MAX_EXAMINED_MOUNTS)
            .filter_map(|user| self.mount_quota(&user, folder));
        quotas.fold(self.whole_owner_quota(folder), Quota::stricter).size
    }

    /// Returns the quota that the home or mount of `user` puts on `folder`.
    fn mount_quota(&self, user: &FolderUser, folder: &StoragePath) -> Option<Quota> {
        let object = self.object(&user.key)?;
        let mounts = Vec::from_iter(own_mounts(&object.spec).filter(|mount| mount.location() == user.used.folder));

        // `{username}` matches any name, but only the folders of actual users are counted.
        if mounts.first()?.is_template() && !self.is_counted_for(user, folder) {
            return None;
        }

        let mut quota = Quota::default();
        for mount in mounts {
            quota = quota.stricter(mount.quota);
        }

        if let Spec::Account(account) = &object.spec
            && user.used.role == Role::Home
        {
            for group in inherit::groups(self, account).unwrap_or_default() {
                quota = quota.or(group.spec.quota());
            }
        }
        Some(quota)
    }

    /// Returns whether usage is counted for the folder that the template of `user` stands for at or above `folder`.
    fn is_counted_for(&self, user: &FolderUser, folder: &StoragePath) -> bool {
        let paths = std::iter::successors(Some(folder.path.clone()), VirtualPath::parent);
        paths
            .map(|path| StoragePath::new(&folder.storage, &path))
            .filter(|candidate| self.operational.quotas.folders.contains_key(candidate))
            .any(|counted| user.place.relation(&self.place(&counted)) == Some(Relation::Same))
    }

    /// Returns the limits on all folders of a tenant or a partner together.
    fn quota_of(&self, owner: &ObjectKey) -> Quota {
        let quota = match owner.kind {
            Kind::Tenant => self.tenants.get(&owner.name).map(|tenant| Quota {
                size: tenant.spec.max_size,
                files: None,
            }),
            _ => self.partners.get(&owner.name).map(|partner| partner.spec.quota()),
        };
        quota.unwrap_or_default()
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
            ..QuotaLabel::default()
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

    let tenants = view.tenants.keys().map(|name| ObjectKey::new(Kind::Tenant, name));
    let partners = view.partners.keys().map(|name| ObjectKey::new(Kind::Partner, name));
    for owner in tenants.chain(partners).filter(|owner| view.quota_of(owner).is_set()) {
        let tenant = (owner.kind == Kind::Tenant).then(|| owner.name.clone());
        let owned = view.objects(owner.kind).folders(owner.name.as_str());
        for folder in view.quota_folders(&owner) {
            let is_owned = owned.iter().any(|used| used.folder == folder);
            let label = folders.entry(folder).or_default();
            label.is_handed_over |= !is_owned;
            label.limit = label.limit.stricter(view.quota_of(&owner));
            label.tenant = label.tenant.take().or(tenant.clone());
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::catalog::tables::quota_usage::QuotaOp;
    use crate::clock::UnixMillis;
    use crate::ids::Name;

    fn at(path: &str) -> StoragePath {
        let path = VirtualPath::parse(path.as_bytes()).unwrap();
        StoragePath::new(&Name::parse("files").unwrap(), &path)
    }

    fn site() -> View {
        let owned = json!([{ "storage": "files", "path": "/acme" }, { "storage": "files", "path": "/old" }]);
        let home = |folder: &str| json!({ "storage": "files", "folder": folder });
        let limited = json!({ "storage": "files", "folder": "/acme/alice", "quota_size": "1MiB" });
        let template = json!({ "path": "/own", "storage": "files", "folder": "/u/{username}", "quota_size": "3MiB" });

        let mut view = View::default();
        for (kind, name, spec) in [
            (Kind::Storage, "files", json!({ "type": "posix", "root": "/srv" })),
            (Kind::Partner, "acme", json!({ "folders": owned, "quota_size": "8MiB" })),
            (
                Kind::Group,
                "staff",
                json!({ "quota_size": "2MiB", "mounts": [template] }),
            ),
            (Kind::Account, "alice", json!({ "home": limited })),
            (
                Kind::Account,
                "bob",
                json!({ "home": home("/bob"), "groups": ["staff"] }),
            ),
            (Kind::Account, "root", json!({ "home": home("/") })),
        ] {
            let key = ObjectKey::new(kind, &Name::parse(name).unwrap());
            let spec = kind.deserialize_spec(&spec).unwrap();
            view.substitute(&key, Some(spec)).unwrap();
        }
        view
    }

    #[test]
    fn smallest_quota_that_covers_a_folder_applies() {
        let mut view = site();
        let mut label = QuotaLabel::default();
        label.limit.size = Some(ByteSize(3 << 20));
        let track = QuotaOp::Track(label);
        view.operational.quotas.apply(&at("/u/bob"), &track, 1, UnixMillis(0));

        for (folder, mebibytes) in [
            ("/acme", Some(8)),
            ("/acme/alice/in", Some(1)),
            ("/bob", Some(2)),
            ("/u/bob/in", Some(3)),
            ("/u/nobody", None),
            ("/other", None),
        ] {
            let expected = mebibytes.map(|count: u64| ByteSize(count << 20));
            assert_eq!(view.smallest_size_quota(&at(folder)), expected, "{folder}");
        }
    }

    #[test]
    fn quota_of_a_partner_covers_the_folders_into_which_its_uploads_are_unpacked() {
        let mut view = site();
        for (name, from, steps) in [
            ("unpacked", "/acme/zip", json!([{ "type": "unzip" }])),
            ("moved", "/acme/in", json!([])),
            ("ours", "/out", json!([{ "type": "unzip" }])),
        ] {
            let to = json!({ "storage": "files", "path": format!("/erp/{name}/{{date:%Y}}") });
            let source = json!({ "storage": "files", "path": from });
            let spec = json!({ "partner": "acme", "source": source, "steps": steps, "destinations": [to] });

            let key = ObjectKey::new(Kind::Transfer, &Name::parse(name).unwrap());
            let spec = Kind::Transfer.deserialize_spec(&spec).unwrap();
            view.substitute(&key, Some(spec)).unwrap();
        }

        let configured = configured_quotas(&Arc::new(view.clone()));
        for (name, is_covered) in [("unpacked", true), ("moved", false), ("ours", false)] {
            let folder = at(&format!("/erp/{name}"));
            let quotas = view.owner_quotas(&at(&format!("/erp/{name}/2027/a")));

            assert_eq!(quotas.iter().any(|(own, _)| *own == folder), is_covered, "{name}");
            assert_eq!(configured.contains_key(&folder), is_covered, "{name}");
        }
    }

    #[test]
    fn move_is_limited_only_by_a_new_owner() {
        let view = site();
        for (from, archive, is_limited) in [
            ("/other/a", None, true),
            ("/acme/a", None, false),
            ("/old/in/a", Some("/sent/a"), false),
            ("/old/in/a", Some("/acme/sent/a"), true),
        ] {
            let departure = Departure {
                from: at(from),
                archive: archive.map(at),
            };
            let quotas = view.owner_quotas_for_move(Some(&departure), &at("/old/a"));
            assert_eq!(!quotas.is_empty(), is_limited, "{from}");
        }
    }
}
