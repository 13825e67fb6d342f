//! The folders of partners in the home of an account of ours. No grant lets anyone who reaches them break their routes.

use super::Access;
use crate::catalog::folders::{FolderUser, Relation, Role};
use crate::catalog::{Mount, Operation, StoragePath};
use crate::path::VirtualPath;

impl Access {
    /// Returns `false` for the account of a partner, and if there are no partners.
    fn may_reach_served_folders(&self) -> bool {
        self.account.spec.partner.is_none() && !self.view.partners.is_empty()
    }

    /// Returns whether a folder in one of `relations` to `location` is a partner's folder in one of its `our_accounts`.
    fn is_served(&self, location: &StoragePath, relations: &[Relation]) -> bool {
        let view = &self.view;

        let is_in_our_account = |owner: FolderUser| {
            let Some(partner) = view.partners.get(&owner.key.name) else {
                return false;
            };

            let mut accounts = partner.spec.our_accounts.iter();
            accounts.any(|name| {
                let account = view.accounts.get(name.name());
                account.is_some_and(|account| account.spec.has_directly_in_home(&owner.used.folder))
            })
        };
        view.folder_users(location, relations, &[Role::Owner])
            .any(is_in_our_account)
    }

    /// Returns whether `folder` is or contains the folder of a partner in an account of ours.
    pub fn has_partner_folders_in(&self, folder: &VirtualPath) -> bool {
        let location = self.mount_of(folder).and_then(|mount| mount.locate(folder));
        self.may_reach_served_folders() && location.is_some_and(|location| self.is_served(&location, Relation::WITHIN))
    }

    /// Returns whether `operation` would change the layout of such a folder, or store something that no transfer takes.
    pub(super) fn breaks_route(&self, mount: &Mount, operation: Operation, path: &VirtualPath) -> bool {
        use Operation::{MakeFolder, RemoveFolder, Rename, Write};

        if !matches!(operation, Write | MakeFolder | Rename | RemoveFolder) || !self.may_reach_served_folders() {
            return false;
        }
        let Some(location) = mount.locate(path) else {
            return false;
        };
        if !self.is_served(&location, Relation::CONTAINING) {
            return false;
        }

        let view = &self.view;
        let is_layout = || {
            let roles = &[Role::Owner, Role::Source, Role::Destination];
            view.users_within(&location, roles).next().is_some()
        };
        let mut sources = view.folder_users(&location, &[Relation::Above], &[Role::Source]);

        match operation {
            Write => {
                let folder = StoragePath::new(&location.storage, &location.path.parent().unwrap_or_default());
                let folder = view.place(&folder);
                !sources.any(|source| source.used.is_recursive || folder.may_contain(&source.place))
            }
            MakeFolder => {
                // A source with a date in its path is a different folder each day.
                let mut below = view.folder_users(&location, Relation::WITHIN, &[Role::Source]);
                !(is_layout() || below.next().is_some() || sources.any(|source| source.used.is_recursive))
            }
            _ => is_layout(),
        }
    }

    /// Returns whether moving an entry from `from` would bring it to a place in such a folder where `creation` is refused.
    pub fn move_breaks_route(&self, creation: Operation, from: &VirtualPath, to: &VirtualPath) -> bool {
        let mount = self.mount_of(to);
        from.parent() != to.parent() && mount.is_some_and(|mount| self.breaks_route(mount, creation, to))
    }
}
