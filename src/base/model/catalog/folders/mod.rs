//! The folders that objects use.
//!
//! [`Place`] answers whether two folders overlap, and [`View::folder_users`] who uses a folder. No rule compares paths itself.

pub mod deletion;
mod index;
mod place;
#[cfg(test)]
mod tests;

pub use self::index::{FolderIndex, FolderUser};
pub use self::place::{Place, Relation};
use super::tables::past_use::HeldFolder;
use super::{Account, FieldError, Kind, Mount, ObjectKey, Operation, Spec, StoragePath, View, inherit};
use crate::ids::Name;
use crate::path::{VirtualPath, fold_case};

/// What an object does with a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A partner owns it.
    Owner,
    /// It is the home of an account, or of the users of an identity provider.
    Home,
    /// An account or a group mounts it.
    Mount,
    /// A transfer takes files from it.
    Source,
    /// A transfer delivers or moves files to it.
    Destination,
    /// It belongs to a tenant.
    Tenant,
    /// It is the root of a storage.
    Root,
    /// A schedule writes backups to it.
    Backups,
    /// A schedule writes reports to it.
    Reports,
    /// It is the quarantine of a scanner.
    Quarantine,
    /// It is a destination of a transfer that requires a release.
    ReleaseDestination,
    /// It is a destination of a partner's transfer that has a step which can expand files.
    UnpackDestination,
}

impl Role {
    /// All roles, except for the special cases of [`Self::Destination`], which only narrow a search.
    pub const ALL: &[Self] = &[
        Self::Owner,
        Self::Home,
        Self::Mount,
        Self::Source,
        Self::Destination,
        Self::Tenant,
        Self::Root,
        Self::Backups,
        Self::Reports,
        Self::Quarantine,
    ];

    /// The roles that give users access.
    pub const MOUNTED: &[Self] = &[Self::Home, Self::Mount];

    /// Returns the role of which this is a special case, or else this one.
    fn general(self) -> Self {
        match self {
            Self::ReleaseDestination | Self::UnpackDestination => Self::Destination,
            role => role,
        }
    }

    fn kinds(self) -> &'static [Kind] {
        match self {
            Self::Owner => &[Kind::Partner],
            Self::Home => &[Kind::Account, Kind::IdentityProvider],
            Self::Mount => &[Kind::Account, Kind::Group],
            Self::Source | Self::Destination | Self::ReleaseDestination | Self::UnpackDestination => &[Kind::Transfer],
            Self::Tenant => &[Kind::Tenant],
            Self::Root => &[Kind::Storage],
            Self::Backups => &[Kind::BackupSchedule],
            Self::Reports => &[Kind::ReportSchedule],
            Self::Quarantine => &[Kind::Scanner],
        }
    }
}

impl Relation {
    /// Any folder that overlaps the other.
    pub const ANY: &[Self] = &[Self::Above, Self::Same, Self::Below];
    /// A folder that is or contains the other.
    pub const CONTAINING: &[Self] = &[Self::Above, Self::Same];
    /// A folder that is the other or is inside it.
    pub const WITHIN: &[Self] = &[Self::Same, Self::Below];
}

/// A folder that an object names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FolderUse {
    /// What the object does with it.
    pub role: Role,
    /// The folder, with its placeholders.
    pub folder: StoragePath,
    /// Whether its subfolders are used too.
    pub is_recursive: bool,
}

impl FolderUse {
    /// Describes the use of `folder` with its subfolders.
    pub fn new(role: Role, folder: StoragePath) -> Self {
        Self {
            role,
            folder,
            is_recursive: true,
        }
    }

    /// Describes a home and further mounts.
    pub(crate) fn of_mounts(home: Option<&Mount>, mounts: &[Mount]) -> Vec<Self> {
        let home = home.map(|home| Self::new(Role::Home, home.location()));
        let mounts = mounts.iter().map(|mount| Self::new(Role::Mount, mount.location()));
        home.into_iter().chain(mounts).collect()
    }
}

/// Rejects a folder that is or is below one of Argosy's own, such as the default archive. `path` is the value of `field`.
pub(crate) fn check_not_reserved(field: &str, path: &VirtualPath) -> Result<(), FieldError> {
    if path.components().any(|name| fold_case(name).starts_with(b".argosy-")) {
        let reason = "must not contain a name that starts with `.argosy-`, because Argosy reserves those";
        return Err(FieldError::new(field, reason));
    }
    Ok(())
}

/// Returns the longest start of `path` that has no date.
pub(crate) fn fixed_path(path: &VirtualPath) -> VirtualPath {
    let mut folders = std::iter::successors(Some(path.clone()), VirtualPath::parent);
    let is_fixed = |folder: &VirtualPath| !folder.as_bytes().windows(5).any(|part| part == b"{date");
    folders.find(is_fixed).unwrap_or_default()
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

impl View {
    /// Iterates over the objects that use `folder` or a part of it in one of `roles`, for every date and user.
    pub fn users_within<'a>(
        &'a self,
        folder: &StoragePath,
        roles: &'a [Role],
    ) -> impl Iterator<Item = FolderUser> + use<'a> {
        let place = self.place(folder);
        let users = self.folder_users(folder, Relation::WITHIN, roles);
        users.filter(move |user| place.contains(&user.place))
    }

    /// Returns a backup schedule whose files can be in `folder`.
    pub fn backups_in(&self, folder: &StoragePath) -> Option<ObjectKey> {
        let mut users = self.folder_users(folder, Relation::WITHIN, &[Role::Backups]);
        users.next().map(|user| user.key)
    }

    /// Iterates over the restricted storages that have files in common with `folder`.
    pub fn restricted_storages<'a>(&'a self, folder: &StoragePath) -> impl Iterator<Item = ObjectKey> + use<'a> {
        let is_restricted = |key: &ObjectKey| {
            let storage = self.storages.get(&key.name);
            storage.is_some_and(|storage| storage.spec.restricted)
        };

        let users = self.folder_users(folder, Relation::ANY, &[Role::Root]);
        users.map(|user| user.key).filter(is_restricted)
    }

    /// Returns the folder of a tenant that contains `folder`, or else the root of its storage.
    pub fn base_of(&self, folder: &StoragePath) -> VirtualPath {
        let users = self.folder_users(folder, Relation::CONTAINING, &[Role::Tenant]);
        let base = users.map(|user| user.used.folder).find(|base| folder.is_within(base));
        base.map(|base| base.path).unwrap_or_default()
    }

    /// Returns the folder on `storage` in which the accounts and partners of `tenant` get their default folders.
    pub fn default_base(&self, tenant: Option<&Name>, storage: &Name) -> VirtualPath {
        let tenant = tenant.and_then(|name| self.tenants.get(name));
        let mut folders = tenant.into_iter().flat_map(|tenant| tenant.spec.locations());
        let base = folders.find(|folder| folder.storage == *storage);
        base.map(|base| base.path).unwrap_or_default()
    }

    /// Returns the folders that the account `name` has because of its name: its default home, and those of `{username}`.
    pub fn personal_folders(&self, name: &Name, account: &Account) -> Vec<StoragePath> {
        let folders = self.held_by_account(name, account).into_iter();
        folders.map(|held| held.folder).collect()
    }

    /// Returns the folders that the partner `key` owns, or the personal folders of the account `key`.
    pub fn held_folders(&self, key: &ObjectKey) -> Vec<HeldFolder> {
        let owned = |folder| HeldFolder {
            folder,
            is_read_only: false,
        };

        match self.object(key).map(|object| object.spec) {
            Some(Spec::Partner(partner)) => partner.locations().map(owned).collect(),
            Some(Spec::Account(account)) => self.held_by_account(&key.name, &account),
            _ => Vec::new(),
        }
    }

    fn held_by_account(&self, name: &Name, account: &Account) -> Vec<HeldFolder> {
        let is_default = |home: &&Mount| {
            let base = self.default_base(account.tenant.as_deref(), &home.storage);
            base.join(name.as_str().as_bytes())
                .is_ok_and(|default| default == home.folder)
        };
        let mut folders = Vec::from_iter(account.home.iter().filter(is_default).map(|home| HeldFolder {
            folder: home.location(),
            is_read_only: false,
        }));

        for group in inherit::groups(self, account).unwrap_or_default() {
            for template in group.spec.mounts.iter().filter(|mount| mount.is_template()) {
                let mut grants = template.grants.iter().chain(&group.spec.grants);
                let is_read_only = !grants.any(|grant| grant.allow.contains(Operation::Write));

                folders.extend(template.for_user(name).map(|mount| HeldFolder {
                    folder: mount.location(),
                    is_read_only,
                }));
            }
        }
        folders
    }
}
