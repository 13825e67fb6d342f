//! Decides which folders go with a partner or an account when it is deleted.
//!
//! A partner takes the folders that it records, and an account those that it has or had because of its name. Nothing
//! else is moved or deleted.

use super::{FolderUser, Relation, Role, check_not_reserved};
use crate::catalog::tables::past_use::HeldFolder;
use crate::catalog::{Kind, ObjectKey, StoragePath, View};
use crate::ids::Name;

/// Why a folder stays when its owner is deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StayReason {
    /// It is on a remote server, or on a partner's storage.
    NotOurStorage,
    /// Its storage is read-only, or is deleted or moved too.
    StorageUnavailable,
    /// It is an entire storage, or an entire folder of a tenant.
    Root,
    /// The account only read it, through a `{username}` template.
    ReadOnly,
    /// The partner no longer owned it.
    Released,
    /// This object uses it.
    Shared(ObjectKey),
}

impl std::fmt::Display for StayReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::NotOurStorage => "it is not on a storage of ours",
            Self::StorageUnavailable => "its storage is read-only, or is deleted or moved too",
            Self::Root => "it is the root of a storage or tenant",
            Self::ReadOnly => "it was only there to be read",
            Self::Released => "the partner no longer owned it",
            Self::Shared(_) => "others use it",
        })
    }
}

/// What a deletion does with a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderPlan {
    /// The folder.
    pub folder: StoragePath,
    /// Why it stays, or `None` if it goes with its owner.
    pub stays: Option<StayReason>,
}

/// A change that deletes objects.
#[derive(Clone, Copy)]
pub struct Deletion<'a> {
    /// The view before it.
    pub before: &'a View,
    /// The view after it.
    pub after: &'a View,
}

impl Deletion<'_> {
    /// Returns whether `key` is a deleted partner, or a deleted account that does not go with its partner.
    pub fn has_own_files(self, key: &ObjectKey) -> bool {
        let is_deleted = |kind, name: &Name| self.before.contains(kind, name) && !self.after.contains(kind, name);
        let partner = self.before.objects(key.kind).partner(key.name.as_str());

        matches!(key.kind, Kind::Partner | Kind::Account)
            && is_deleted(key.kind, &key.name)
            && partner.is_none_or(|partner| !is_deleted(Kind::Partner, &partner))
    }

    /// Returns the deleted objects whose files go with the partner or account `owner`.
    pub fn members(self, owner: &ObjectKey) -> Vec<ObjectKey> {
        let mut keys = match owner.kind {
            Kind::Partner => self.before.objects_of_partner(&owner.name),
            _ => vec![owner.clone()],
        };
        keys.retain(|key| !self.after.contains(key.kind, &key.name));
        keys
    }

    /// Decides about each folder of the partner or account `owner`.
    pub fn plan(self, owner: &ObjectKey) -> Vec<FolderPlan> {
        let mut folders = self.folders(owner);
        // A folder precedes those within it.
        folders.sort();
        folders.dedup();

        let personal = self.personal_folders(owner);
        let is_read_only =
            |folder: &StoragePath| personal.iter().any(|held| held.is_read_only && held.folder == *folder);

        let mut plans: Vec<FolderPlan> = Vec::new();
        for folder in folders {
            if plans.iter().any(|outer| folder.is_within(&outer.folder)) {
                continue;
            }

            let is_root = folder.path == self.before.base_of(&folder);
            let stays = self
                .storage_obstacle(&folder)
                .or(is_root.then_some(StayReason::Root))
                .or(is_read_only(&folder).then_some(StayReason::ReadOnly))
                .or_else(|| self.after.other_user(&folder).map(StayReason::Shared));
            plans.push(FolderPlan { folder, stays });
        }

        for folder in self.released_folders(owner) {
            if !plans.iter().any(|outer| folder.is_within(&outer.folder)) {
                let stays = Some(StayReason::Released);
                plans.push(FolderPlan { folder, stays });
            }
        }
        plans
    }

    fn folders(self, owner: &ObjectKey) -> Vec<StoragePath> {
        let partner = self.before.partner_of(owner.kind, owner.name.as_str());
        let recorded = Vec::from_iter(partner.iter().flat_map(|partner| partner.spec.locations()));

        let mut folders = Vec::from_iter(self.personal_folders(owner).into_iter().map(|held| held.folder));
        folders.retain(|folder| check_not_reserved("folder", &folder.path).is_ok());

        if owner.kind == Kind::Partner {
            folders.extend(recorded);
        } else {
            folders.retain(|folder| !recorded.iter().any(|outer| folder.is_within(outer)));
        }
        folders
    }

    /// Returns the folders that the accounts of `owner` have or had because of their names.
    fn personal_folders(self, owner: &ObjectKey) -> Vec<HeldFolder> {
        let mut folders = Vec::new();
        for key in self.members(owner).iter().filter(|key| key.kind == Kind::Account) {
            folders.extend(self.before.held_folders(key));
            folders.extend(self.past_folders(key));
        }
        folders
    }

    /// Returns the folders that the partner `owner` has owned, unless another does now.
    fn released_folders(self, owner: &ObjectKey) -> Vec<StoragePath> {
        if owner.kind != Kind::Partner {
            return Vec::new();
        }

        let has_owner = |folder: &StoragePath| {
            let mut owners = self.before.folder_users(folder, Relation::CONTAINING, &[Role::Owner]);
            owners.next().is_some()
        };
        let folders = self.past_folders(owner).into_iter().map(|held| held.folder);
        folders.filter(|folder| !has_owner(folder)).collect()
    }

    /// Returns the folders that `key` has lost, except for those of a deleted storage or of another tenant.
    fn past_folders(self, key: &ObjectKey) -> Vec<HeldFolder> {
        let view = self.before;
        let Some(past) = view.operational.past_use.get(key) else {
            return Vec::new();
        };

        let tenant = view.tenant_of(key);
        let is_foreign = |folder: &StoragePath| {
            let mut tenants = view.folder_users(folder, Relation::CONTAINING, &[Role::Tenant]);
            tenants.any(|user| tenant.as_ref().is_some_and(|own| *own != user.key.name))
        };

        let mut folders = past.folders.clone();
        folders.retain(|held| view.storages.contains_key(&held.folder.storage) && !is_foreign(&held.folder));
        folders
    }

    /// Returns the transfers of `owner` whose default archive goes with it, each with the folder that holds the archive.
    pub fn archives(self, owner: &ObjectKey) -> Vec<(Name, StoragePath)> {
        let mut archives = Vec::new();
        for key in self.members(owner) {
            if key.kind == Kind::Transfer
                && let Some(transfer) = self.before.transfers.get(&key.name)
                && (transfer.spec.uses_default_archive() || self.is_remote(transfer.spec.source.storage.name()))
                && let Some(base) = transfer.spec.default_archive_base(self.before)
                && self.storage_obstacle(&base).is_none()
            {
                archives.push((key.name, base));
            }
        }
        archives
    }

    fn is_remote(self, storage: &Name) -> bool {
        let storage = self.before.storages.get(storage);
        storage.is_some_and(|storage| storage.spec.is_remote())
    }

    /// Returns why no job can change the files of `folder`.
    fn storage_obstacle(self, folder: &StoragePath) -> Option<StayReason> {
        let old = self.before.storages.get(&folder.storage).map(|storage| &storage.spec);
        let new = self.after.storages.get(&folder.storage).map(|storage| &storage.spec);
        if old.is_some_and(|old| old.is_remote() || old.partner.is_some()) {
            return Some(StayReason::NotOurStorage);
        }

        let is_usable = old
            .zip(new)
            .is_some_and(|(old, new)| !new.read_only && old.location() == new.location());
        (!is_usable).then_some(StayReason::StorageUnavailable)
    }
}

impl View {
    /// Returns an object that uses `folder` or a part of it. One that merely reaches it from above does not count.
    pub fn other_user(&self, folder: &StoragePath) -> Option<ObjectKey> {
        let has_content = |user: &FolderUser| match user.used.role {
            Role::Home => {
                let account = self.accounts.get(&user.key.name);
                user.key.kind == Kind::Account
                    && !user.used.folder.path.is_root()
                    && account.is_some_and(|account| !account.spec.allow_nested_homes)
            }
            _ => true,
        };

        let roles = &[Role::Owner, Role::Home, Role::Quarantine];
        let above = self.folder_users(folder, &[Relation::Above], roles).filter(has_content);
        let user = self.users_within(folder, Role::ALL).chain(above).next();
        user.map(|user| user.key).or_else(|| self.personal_user(folder))
    }

    /// Returns an account that gets `folder`, or a folder that overlaps it, through `{username}`.
    fn personal_user(&self, folder: &StoragePath) -> Option<ObjectKey> {
        let place = self.place(folder);
        let spelled = String::from_utf8_lossy(folder.path.as_bytes());

        // A place has lost the case of its names, which the path still has.
        let mut names = Vec::new();
        for template in self.folder_users(folder, Relation::CONTAINING, &[Role::Mount]) {
            for name in template.place.user_names(&place) {
                let start = spelled.to_ascii_lowercase().rfind(name);
                names.extend(
                    start
                        .and_then(|start| spelled.get(start..start + name.len()))
                        .map(str::to_owned),
                );
                names.push(name.to_owned());
            }
        }

        let account = names
            .iter()
            .filter_map(|name| self.accounts.get(name.as_str()))
            .find(|account| {
                let home = account.spec.home.as_ref().map(|home| home.location());
                let mut folders = self.personal_folders(&account.name, &account.spec).into_iter();
                folders.any(|own| Some(&own) != home.as_ref() && self.place(&own).overlaps(&place))
            })?;
        Some(ObjectKey::new(Kind::Account, &account.name))
    }
}
