//! Compares the folders that mounts reach with other users' homes, backups and other storages.
//!
//! Only storages of the same tenant, or of none, can overlap. A tenant can name any server and user without having
//! access, and could otherwise discover or block the storages and folders of others.

use super::{Kind, Mount, ObjectKey, Spec, StorageLocation, StoragePath, View};
use crate::ids::Name;
use crate::path::{VirtualPath, fold_case, windows};

/// Rejects a folder that is or is below one of Argosy's own, such as the default archive. `path` is the value of `field`.
pub(crate) fn check_not_reserved(field: &str, path: &VirtualPath) -> Result<(), super::FieldError> {
    if path.components().any(|name| fold_case(name).starts_with(b".argosy-")) {
        let reason = "must not contain a name that starts with `.argosy-`, because Argosy reserves those";
        return Err(super::FieldError::new(field, reason));
    }
    Ok(())
}

/// Returns a key of the mount's folder that is a prefix of the keys of all folders within it. Case and final dots are
/// ignored, as SMB does.
pub(crate) fn key(mount: &Mount) -> Vec<u8> {
    path_key(&mount.storage, &mount.folder)
}

/// Returns the [`key`] of a path in a storage.
pub(crate) fn path_key(storage: &Name, path: &VirtualPath) -> Vec<u8> {
    let mut key = format!("{storage}/").into_bytes();
    for name in path.components() {
        key.extend(fold_case(windows::trim_end(name)));
        key.push(b'/');
    }
    key
}

/// Returns whether the folder of `outer` is or contains that of `inner`.
pub fn contains(outer: &Mount, inner: &Mount) -> bool {
    outer.storage == inner.storage && key(inner).starts_with(&key(outer))
}

/// Where the folder of a mount is, seen from another folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    /// The mount is or contains the folder.
    Contains,
    /// The mount is below the folder.
    Inside,
}

/// Returns how `mount`, for some user, overlaps `folder` on `storage`. The mount may use another storage whose root is
/// above or below that of `storage`.
pub fn overlap(view: &View, mount: &Mount, storage: &Name, folder: &VirtualPath) -> Option<Overlap> {
    compare(view, [(mount.storage.name(), &mount.folder), (storage, folder)])
}

/// Returns whether the root of one storage is or contains that of the other.
pub fn storages_overlap(view: &View, left: &Name, right: &Name) -> bool {
    let root = VirtualPath::root();
    compare(view, [(left, &root), (right, &root)]).is_some()
}

fn compare(view: &View, folders: [(&Name, &VirtualPath); 2]) -> Option<Overlap> {
    let [mounted, other] = folders.map(|(storage, folder)| {
        let spec = &view.storages.get(storage)?.spec;
        let location = spec.location();
        let names = location.root_names().chain(folder.components());
        let names: Vec<_> = names.map(|name| windows::trim_end(name).to_vec()).collect();
        Some((&spec.tenant, location, names))
    });
    let (tenant, server, mounted) = mounted?;
    let (other_tenant, other_server, other) = other?;
    let mut pairs = mounted.iter().zip(&other);
    let is_nested = pairs.all(|(left, right)| Mount::may_equal(left, right));
    if !is_nested || tenant != other_tenant || !server.has_same_origin(other_server) {
        return None;
    }
    Some(if mounted.len() <= other.len() {
        Overlap::Contains
    } else {
        Overlap::Inside
    })
}

/// Returns a key of the place where a folder is stored, whichever storage names it. Like a `key`, it is a prefix of
/// the keys of all folders within it.
pub fn physical_key(view: &View, folder: &StoragePath) -> Option<Vec<u8>> {
    let spec = &view.storages.get(&folder.storage)?.spec;
    let location = spec.location();
    let tenant = spec.tenant.as_deref().map_or("", Name::as_str);
    let mut key = format!("{tenant}\0{}\0", location.origin()).into_bytes();
    for name in location.root_names().chain(folder.path.components()) {
        key.extend(fold_case(windows::trim_end(name)));
        key.push(b'/');
    }
    Some(key)
}

/// Returns `mount`, followed by the folders of other storages that hold the same files. For a storage whose root is below the
/// folder, that is the root. The folders of other storages are case-folded.
pub fn aliases(view: &View, mount: &Mount) -> Vec<Mount> {
    let mut found = vec![mount.clone()];
    let Some(own) = view.storages.get(mount.storage.name()) else {
        return found;
    };
    let location = own.spec.location();
    let others = view.storages.values().filter(|other| other.name != own.name);
    for other in others.filter(|other| other.spec.tenant == own.spec.tenant) {
        if let Some(folder) = translate(&mount.folder, location, other.spec.location()) {
            found.push(Mount {
                storage: other.name.clone().into(),
                folder,
                ..mount.clone()
            });
        }
    }
    found
}

/// Returns the highest folder of the storage at `to` that is within `folder` of the storage at `from`.
fn translate(folder: &VirtualPath, from: StorageLocation<'_>, to: StorageLocation<'_>) -> Option<VirtualPath> {
    if !from.has_same_origin(to) {
        return None;
    }
    let top = VirtualPath::root();
    let root_of = |location: StorageLocation<'_>| {
        let names: Vec<_> = location.root_names().collect();
        VirtualPath::resolve(&top, &names.join(&b'/')).ok()
    };
    let from_root = root_of(from)?;
    let to_root = root_of(to)?.fold_case();
    let stored = folder.rebase(&top, &from_root)?.fold_case();
    if to_root.is_within(&stored) {
        return Some(top);
    }
    stored.rebase(&to_root, &top)
}

/// Returns the folders that `spec` itself mounts, or that its transfer uses. Placeholders are not expanded.
pub fn own_locations(spec: &Spec) -> Vec<StoragePath> {
    match spec {
        Spec::Transfer(transfer) => transfer.locations().collect(),
        _ => own_mounts(spec).map(Mount::location).collect(),
    }
}

/// Returns an account or identity provider other than `owner` whose home the folder of `mount` is or contains.
pub fn home_within(view: &View, mount: &Mount, owner: &ObjectKey) -> Option<ObjectKey> {
    let aliases = aliases(view, mount);
    aliases
        .iter()
        .find_map(|alias| home_on_same_storage(view, alias, owner))
}

fn home_on_same_storage(view: &View, mount: &Mount, owner: &ObjectKey) -> Option<ObjectKey> {
    let key = |kind, name: &Name| ObjectKey {
        kind,
        name: name.clone(),
    };
    let accounts = view
        .accounts
        .with_home(mount)
        .chain(view.accounts.with_home_below(mount));
    let providers = view
        .identity_providers
        .values()
        .filter(|provider| provider.spec.home.iter().any(|home| contains(mount, home)));
    let providers = providers.map(|provider| key(Kind::IdentityProvider, &provider.name));
    accounts
        .map(|name| key(Kind::Account, name))
        .chain(providers)
        .find(|other| other != owner)
}

/// Returns a backup schedule whose files `mount` reaches.
pub fn backups_in<'a>(view: &'a View, mount: &Mount) -> Option<&'a Name> {
    let found = view.backup_schedules.values().find(|schedule| {
        overlap(view, mount, schedule.spec.storage.name(), &schedule.spec.folder) == Some(Overlap::Contains)
    });
    found.map(|schedule| &schedule.name)
}

/// Iterates over the home and the mounts that `spec` itself defines.
pub fn own_mounts(spec: &Spec) -> impl Iterator<Item = &Mount> {
    let (home, mounts): (_, &[Mount]) = match spec {
        Spec::Account(account) => (account.home.as_ref(), &account.mounts),
        Spec::IdentityProvider(provider) => (provider.home.as_ref(), &[]),
        Spec::Group(group) => (None, &group.mounts),
        _ => (None, &[]),
    };
    home.into_iter().chain(mounts)
}
