//! The folders of partners in the home of an account of ours. Whatever its grants allow, it cannot break their routes.

use super::Access;
use crate::catalog::folders::{Relation, Role};
use crate::catalog::{Mount, Operation, StoragePath};
use crate::path::VirtualPath;

impl Access {
    /// Returns a folder in one of `relations` to `location` whose partner has this account in `our_accounts`.
    fn served_folder(&self, location: &StoragePath, relations: &[Relation]) -> Option<StoragePath> {
        if !self.account.spec.allow_nested_homes {
            return None;
        }

        let mut owners = self.view.folder_users(location, relations, &[Role::Owner]);
        let owner = owners.find(|owner| {
            let partner = self.view.partners.get(&owner.key.name);
            partner.is_some_and(|partner| partner.spec.our_accounts.iter().any(|name| *name == self.account.name))
        })?;
        Some(owner.used.folder)
    }

    /// Returns whether `folder` is or contains the folder of a partner that the account serves.
    pub fn has_partner_folders_in(&self, folder: &VirtualPath) -> bool {
        let location = self.mount_of(folder).and_then(|mount| mount.locate(folder));
        location.is_some_and(|location| self.served_folder(&location, Relation::WITHIN).is_some())
    }

    /// Returns whether `operation` would change the layout of such a folder, or store a file that no transfer takes.
    pub(super) fn breaks_route(&self, mount: &Mount, operation: Operation, path: &VirtualPath) -> bool {
        use Operation::{RemoveFolder, Rename, Write};

        if !self.account.spec.allow_nested_homes || !matches!(operation, Write | Rename | RemoveFolder) {
            return false;
        }
        let Some(location) = mount.locate(path) else {
            return false;
        };
        let Some(served) = self.served_folder(&location, Relation::CONTAINING) else {
            return false;
        };

        if operation == Write {
            let mut sources = self.view.folder_users(&location, &[Relation::Above], &[Role::Source]);
            sources.next().is_none()
        } else {
            location.path.components().count() <= served.path.components().count() + 1
        }
    }
}
