//! Rules about where folders are in relation to each other. Each looks only at the objects that a change affects.

use std::collections::BTreeSet;

use argosy_model::catalog::folders::{FolderUser, Relation, Role};
use argosy_model::catalog::{Account, Kind, ObjectKey, Pausable, Spec, Storage, StoragePath, View, Violation};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;

use super::{crossing, transfers};
use crate::apply::Touched;

/// Checks every rule about folders that the changes in `touched` could have broken.
pub(crate) fn check(before: &View, next: &View, touched: &Touched) -> Result<(), Violation> {
    let affected = affected(before, next, touched);

    for key in &affected {
        let name = &key.name;
        match key.kind {
            Kind::Account | Kind::IdentityProvider | Kind::Group => check_mounts(next, key)?,
            Kind::Partner => {
                check_owner(next, name)?;
                transfers::check_partner(next, name)?;
            }
            Kind::Scanner => check_quarantine(next, name)?,
            Kind::Storage => check_prefix(next, name)?,
            Kind::Transfer => transfers::check(next, name)?,
            Kind::BackupSchedule => check_backups(before, next, name, touched)?,
            _ => {}
        }
    }

    if affected.iter().any(|key| key.kind == Kind::Tenant) {
        let mut all = next.transfers.values();
        all.try_for_each(|transfer| transfers::check_default_archive(next, transfer))?;
    }

    crossing::check(before, next, &affected)
}

/// Returns the objects whose folders, or whose use of them, may have changed.
fn affected(before: &View, next: &View, touched: &Touched) -> BTreeSet<ObjectKey> {
    let mut keys = BTreeSet::new();

    for (key, put) in touched {
        let Some(put) = put else { continue };
        let old = before.object(key).map(|old| old.spec);
        if old
            .as_ref()
            .is_some_and(|old| uses_folders_alike(old, &put.object.spec))
        {
            continue;
        }

        keys.insert(key.clone());
        if key.kind == Kind::Storage && old.is_some() {
            keys.extend(users_of_storage(next, &key.name));
        }
    }
    keys
}

/// Returns `true` if no rule about folders can tell two versions of an object apart.
fn uses_folders_alike(old: &Spec, new: &Spec) -> bool {
    let of_account = |old: &Account, new: &Account| {
        old.partner == new.partner
            && old.groups == new.groups
            && old.home == new.home
            && old.mounts == new.mounts
            && old.grants == new.grants
            && old.allow_nested_homes == new.allow_nested_homes
    };
    let of_storage = |old: &Storage, new: &Storage| {
        old.location() == new.location()
            && old.tenant == new.tenant
            && old.partner == new.partner
            && old.read_only == new.read_only
            && old.capabilities() == new.capabilities()
            && old.ignores_case() == new.ignores_case()
            && old.encryption.enabled == new.encryption.enabled
    };

    match (old, new) {
        (Spec::Account(old), Spec::Account(new)) => of_account(old, new),
        (Spec::Storage(old), Spec::Storage(new)) => of_storage(old, new),
        (Spec::Transfer(old), Spec::Transfer(new)) => old.differs_only_in_pause(new),
        (Spec::Partner(old), Spec::Partner(new)) => {
            old.folders == new.folders
                && old.shares_files_with == new.shares_files_with
                && old.quota().is_set() == new.quota().is_set()
        }
        (Spec::Tenant(old), Spec::Tenant(new)) => old.folders == new.folders,
        _ => old == new,
    }
}

fn users_of_storage(view: &View, name: &Name) -> Vec<ObjectKey> {
    let root = StoragePath::new(name, &VirtualPath::root());
    let users = view.folder_users(&root, Relation::WITHIN, Role::ALL);

    // The homes of a storage that overlaps no other keep their relation to each other.
    let has_aliases = view.overlapping_storages(name).next().is_some();
    let is_affected = |key: &ObjectKey| {
        has_aliases || key.kind != Kind::Account || view.partner_of(key.kind, key.name.as_str()).is_some()
    };
    users.map(|user| user.key).filter(is_affected).collect()
}

/// Checks that no mount reaches a quarantine, and that no home contains another.
fn check_mounts(view: &View, key: &ObjectKey) -> Result<(), Violation> {
    for used in view.objects(key.kind).folders(key.name.as_str()) {
        if let Some(scanner) = view.folder_sharers(&used, &[Role::Quarantine]).next() {
            return Err(Violation::QuarantineMounted {
                scanner: scanner.key.name,
                key: key.clone(),
            });
        }

        if used.role == Role::Home {
            check_home(view, key, &used.folder)?;
        }
    }
    Ok(())
}

/// Checks that no account's home contains another home, unless it allows that or is an entire storage.
fn check_home(view: &View, key: &ObjectKey, home: &StoragePath) -> Result<(), Violation> {
    let is_exclusive = |key: &ObjectKey, home: &StoragePath| {
        let account = || view.accounts.get(&key.name);
        key.kind == Kind::Account && !home.path.is_root() && account().is_some_and(|it| !it.spec.allow_nested_homes)
    };

    let place = view.place(home);
    let mut above = view.folder_users(home, &[Relation::Above], &[Role::Home]);
    if let Some(outer) =
        above.find(|outer| outer.place.contains(&place) && is_exclusive(&outer.key, &outer.used.folder))
    {
        return Err(Violation::NestedHomes {
            outer: outer.key.name,
            inner: key.clone(),
        });
    }

    if is_exclusive(key, home) {
        let mut below = view.folder_users(home, &[Relation::Below], &[Role::Home]);
        if let Some(inner) = below.find(|inner| place.contains(&inner.place)) {
            return Err(Violation::NestedHomes {
                outer: key.name.clone(),
                inner: inner.key,
            });
        }
    }
    Ok(())
}

/// Checks that no folder has two owners.
fn check_owner(view: &View, partner: &Name) -> Result<(), Violation> {
    for used in view.objects(Kind::Partner).folders(partner.as_str()) {
        let mut owners = view.folder_sharers(&used, &[Role::Owner]);
        if let Some(other) = owners.find(|other| other.key.name != *partner) {
            return Err(Violation::OwnersOverlap {
                partner: partner.clone(),
                folder: used.folder,
                other: other.key.name,
            });
        }
    }
    Ok(())
}

/// Checks that a quarantine can be written, and that no mount reaches it.
fn check_quarantine(view: &View, scanner: &Name) -> Result<(), Violation> {
    for used in view.objects(Kind::Scanner).folders(scanner.as_str()) {
        let scanner = scanner.clone();
        let storage = used.folder.storage.clone();
        if view
            .storages
            .get(&storage)
            .is_some_and(|storage| storage.spec.read_only)
        {
            return Err(Violation::QuarantineReadOnly { scanner, storage });
        }

        if let Some(FolderUser { key, .. }) = view.folder_sharers(&used, Role::MOUNTED).next() {
            return Err(Violation::QuarantineMounted { scanner, key });
        }
    }
    Ok(())
}

/// Checks that no object storage is inside another one, whose users could reach its staging area.
fn check_prefix(view: &View, name: &Name) -> Result<(), Violation> {
    let storage = view.storages.get(name);
    if storage.is_none_or(|storage| storage.spec.is_remote() || storage.spec.location().bucket.is_empty()) {
        return Ok(());
    }

    let root = StoragePath::new(name, &VirtualPath::root());
    let find = |relation| Some(view.folder_users(&root, relation, &[Role::Root]).next()?.key.name);
    if let Some(outer) = find(&[Relation::Above]) {
        let inner = name.clone();
        return Err(Violation::NestedStorages { outer, inner });
    }
    if let Some(inner) = find(&[Relation::Below]) {
        let outer = name.clone();
        return Err(Violation::NestedStorages { outer, inner });
    }
    Ok(())
}

/// Checks that no earlier mount reaches a new folder for backups. An operator may have made it, whereas what the owner
/// mounts in the same change is intended.
fn check_backups(before: &View, next: &View, schedule: &Name, touched: &Touched) -> Result<(), Violation> {
    let [old, new] = [before, next].map(|view| view.objects(Kind::BackupSchedule).folders(schedule.as_str()));

    for used in new.iter().filter(|used| !old.contains(used)) {
        let users = next.folder_users(&used.folder, Relation::CONTAINING, Role::MOUNTED);
        let mut keys = users.map(|user| user.key);
        if let Some(key) = keys.find(|key| key.kind != Kind::IdentityProvider && !touched.contains_key(key)) {
            let schedule = schedule.clone();
            return Err(Violation::BackupsMounted { schedule, key });
        }
    }
    Ok(())
}
