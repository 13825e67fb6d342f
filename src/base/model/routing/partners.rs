//! Finds the partner that has a key, and the folder in which its route begins.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Key, Keys, RoutingError};
use crate::access::Access;
use crate::catalog::folders::{FolderUse, Role};
use crate::catalog::{Kind, Object, Operation, Partner, StoragePath, Transfer, TransferDestination, View};
use crate::ids::Name;

impl Key {
    /// Returns the partner of `tenant` that has this key. An identifier with the qualifier comes before one without.
    pub fn partner<'a>(&self, view: &'a View, tenant: Option<&Name>) -> Result<&'a Object<Partner>, RoutingError> {
        let owner = |identifier: &str| view.partners_with_identifier(tenant, identifier).next();
        let partner = owner(&self.to_string()).or_else(|| owner(&self.id));
        partner.ok_or_else(|| RoutingError::Unknown(self.clone()))
    }
}

impl Keys {
    /// Returns the one partner of `tenant` that all keys name.
    pub fn partner<'a>(&self, view: &'a View, tenant: Option<&Name>) -> Result<&'a Object<Partner>, RoutingError> {
        let first = self.found.first();
        let first = first.ok_or_else(|| RoutingError::Missing("what its steps yield".to_owned()))?;
        let partner = first.partner(view, tenant)?;

        for key in &self.found {
            if key.partner(view, tenant)?.id != partner.id {
                return Err(RoutingError::Ambiguous(first.clone().into(), key.clone().into()));
            }
        }
        Ok(partner)
    }
}

/// Returns the folders from which the accounts of `partner` can download, and to which they cannot upload.
fn download_folders(view: &Arc<View>, partner: &Name) -> BTreeSet<StoragePath> {
    let mut folders = BTreeSet::new();

    for name in view.objects(Kind::Account).names_of_partner(partner) {
        let Some(account) = view.accounts.get(&name) else {
            continue;
        };
        let access = Access::new(view.clone(), account.clone());

        for reach in access.reach() {
            let granted = access.granted_in(&reach.path, &|_, denies| denies);
            if granted.contains(Operation::Read) && !granted.contains(Operation::Write) {
                folders.insert(reach.location);
            }
        }
    }
    folders
}

impl Object<Partner> {
    /// Returns the folder in which a file for this partner begins its route.
    ///
    /// That is the source of its own transfer to it, or else the folder from which it downloads. A folder that other
    /// partners use is never chosen, nor one that would bypass the steps or the release of a transfer.
    pub fn outgoing_folder(&self, view: &Arc<View>) -> Result<StoragePath, RoutingError> {
        if let Some(folder) = &self.spec.outgoing_folder {
            return Ok(folder.location());
        }

        let downloads = download_folders(view, &self.name);
        let is_own = |folder: &StoragePath| view.partner_at(folder).is_some_and(|owner| owner.id == self.id);
        let reaches_partner = |to: &TransferDestination| match &to.storage {
            Some(storage) => {
                let owner = view.partner_of(Kind::Storage, storage.as_str());
                let folder = StoragePath::new(storage, &to.path);
                owner.is_some_and(|owner| owner.id == self.id) || downloads.iter().any(|own| folder.is_within(own))
            }
            None => to.as2_partner.as_deref() == Some(&self.name),
        };

        let transfers = view.transfers_near_partner(&self.name, &[]).into_iter();
        let outbound = transfers.map(|transfer| &transfer.spec);
        let outbound = outbound.filter(|spec| spec.destinations.iter().any(reaches_partner));
        let (own, others): (Vec<&Transfer>, Vec<_>) = outbound.partition(|spec| {
            let is_for_partner = spec.partner.as_deref() == Some(&self.name) || is_own(&spec.input().folder);
            is_for_partner
                && spec.destinations.iter().all(reaches_partner)
                && spec.source.fixed_path() == spec.source.path
        });

        let is_guarded = |spec: &&Transfer| spec.require_release || spec.all_steps().next().is_some();
        let folders = if !own.is_empty() || others.iter().any(is_guarded) {
            BTreeSet::from_iter(own.iter().map(|spec| spec.input().folder))
        } else {
            downloads.iter().filter(|folder| is_own(folder)).cloned().collect()
        };

        match folders.first() {
            Some(folder) if folders.len() == 1 && !self.shares_source(view, folder) => Ok(folder.clone()),
            _ => Err(RoutingError::NoRoute(self.name.clone())),
        }
    }

    /// Returns whether a transfer of another partner takes files from `folder`.
    fn shares_source(&self, view: &View, folder: &StoragePath) -> bool {
        let used = FolderUse {
            role: Role::Destination,
            folder: folder.clone(),
            is_recursive: false,
        };
        let readers = view.folder_sharers(&used, &[Role::Source]);
        let mut owners = readers.filter_map(|reader| view.partner_of(Kind::Transfer, reader.key.name.as_str()));
        owners.any(|owner| owner.id != self.id)
    }
}

impl View {
    /// Fails if `target` belongs to no partner, although it is below `parent`, which has the folders of partners.
    pub fn check_sorted_target(&self, parent: &StoragePath, target: &StoragePath) -> Result<(), RoutingError> {
        if self.partners.is_empty() || self.partner_at(target).is_some() {
            return Ok(());
        }

        let mut users = self.users_within(parent, &[Role::Owner, Role::Home]);
        let has_partners = users.any(|user| {
            user.used.folder.path.parent().as_ref() == Some(&parent.path)
                && self.partner_of(user.key.kind, user.key.name.as_str()).is_some()
        });

        if has_partners {
            return Err(RoutingError::NoPartnerAt(target.clone()));
        }
        Ok(())
    }
}
