//! Lookups of the objects that belong to a partner.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::folders::{FolderUser, Relation, Role};
use super::labels::Label;
use super::{Account, Kind, Object, ObjectKey, Partner, Ref, StoragePath, Transfer, TransferDestination, View};
use crate::ids::Name;
use crate::path::VirtualPath;

impl Object<Partner> {
    /// Returns the name of the company, or else that of the object.
    pub fn title(&self) -> &str {
        if self.spec.company.is_empty() {
            self.name.as_str()
        } else {
            &self.spec.company
        }
    }
}

impl View {
    /// Returns the partner that an object is, or belongs to.
    pub fn partner_of(&self, kind: Kind, name: &str) -> Option<&Object<Partner>> {
        if self.partners.is_empty() {
            return None;
        }
        let partner = match kind {
            Kind::Partner => self.partners.get(name)?,
            _ => self.partners.get(&self.objects(kind).partner(name)?)?,
        };
        Some(partner)
    }

    /// Iterates over the partners of `tenant` that have `identifier`. A valid view has at most one.
    pub fn partners_with_identifier<'a>(
        &'a self,
        tenant: Option<&Name>,
        identifier: &str,
    ) -> impl Iterator<Item = &'a Object<Partner>> + use<'a> {
        let partners = self.partners.labelled(Label::identifier(tenant, identifier));
        partners.map(|partner| &**partner)
    }

    /// Iterates over the partners of `tenant` that are in `group`, in order of name.
    pub fn partners_in_group<'a>(
        &'a self,
        tenant: Option<&Name>,
        group: &Name,
    ) -> impl Iterator<Item = &'a Arc<Object<Partner>>> + use<'a> {
        self.partners
            .labelled(Label::PartnerGroup(tenant.cloned(), group.clone()))
    }

    /// Returns whether files may pass between two partners.
    pub fn may_share(&self, left: &Name, right: &Name) -> bool {
        let names = |own: &Name, other: &Name| {
            let partner = self.partners.get(own);
            partner.is_some_and(|partner| partner.spec.shares_files_with.allows(|listed| listed == other))
        };
        left == right || names(left, right) || names(right, left)
    }

    /// Returns the partner that has `location` in one of its `folders`.
    pub fn folder_owner(&self, location: &StoragePath) -> Option<&Object<Partner>> {
        if self.partners.is_empty() {
            return None;
        }

        let mut owners = self.folder_users(location, Relation::CONTAINING, &[Role::Owner]);
        self.partner_of(Kind::Partner, owners.next()?.key.name.as_str())
    }

    /// Returns the partner that owns `folder` or its storage, or else the only one whose account has its home there.
    pub fn partner_at(&self, folder: &StoragePath) -> Option<&Object<Partner>> {
        /// Maximum number of homes that are examined.
        const MAX_HOMES: usize = 32;

        if self.partners.is_empty() {
            return None;
        }
        let partner_of = |user: FolderUser| self.partner_of(user.key.kind, user.key.name.as_str());

        let mut owners = self.folder_users(folder, Relation::CONTAINING, &[Role::Root, Role::Owner]);
        owners.find_map(partner_of).or_else(|| {
            let homes = self.folder_users(folder, Relation::CONTAINING, &[Role::Home]);
            let mut partners = homes.take(MAX_HOMES).filter_map(partner_of);
            let first = partners.next()?;
            partners.all(|other| other.id == first.id).then_some(first)
        })
    }

    /// Returns the objects that belong to `partner`, by kind and name. The partner itself is not among them.
    pub fn objects_of_partner(&self, partner: &Name) -> Vec<ObjectKey> {
        let mut keys = Vec::new();
        for kind in Kind::ALL.into_iter().filter(|kind| kind.metadata().allows_partner) {
            let names = self.objects(kind).names_of_partner(partner);
            keys.extend(names.into_iter().map(|name| ObjectKey { kind, name }));
        }
        keys
    }

    /// Returns, in order, the transfers that name `partner`, or that use a folder which overlaps one of its folders,
    /// its storages, the homes and mounts of its accounts, or the `further` folders.
    pub fn transfers_near_partner(&self, partner: &Name, further: &[StoragePath]) -> Vec<&Arc<Object<Transfer>>> {
        let key = ObjectKey::new(Kind::Partner, partner);
        let mut names = BTreeSet::from_iter(self.objects(Kind::Transfer).referrers(&key));

        let mut folders = BTreeSet::from_iter(further.iter().cloned());
        for own in self.objects_of_partner(partner).into_iter().chain([key]) {
            if own.kind == Kind::Storage {
                folders.insert(StoragePath::new(&own.name, &VirtualPath::root()));
            } else if own.kind != Kind::Transfer {
                let uses = self.objects(own.kind).folders(own.name.as_str());
                folders.extend(uses.into_iter().map(|used| used.folder));
            }
        }

        for folder in &folders {
            let users = self.folder_users(folder, Relation::ANY, &[Role::Source, Role::Destination]);
            names.extend(users.map(|user| user.key.name));
        }
        names.iter().filter_map(|name| self.transfers.get(name)).collect()
    }

    /// Returns the name of the partner that an object is or belongs to, if that partner is disabled.
    pub fn disabled_partner_of(&self, kind: Kind, name: &Name) -> Option<&Name> {
        let partner = self.partner_of(kind, name.as_str())?;
        (!partner.spec.enabled).then_some(&partner.name)
    }

    /// Returns whether neither `account` nor its partner is disabled.
    pub fn is_account_enabled(&self, account: &Account) -> bool {
        account.enabled && !self.is_partner_disabled(account.partner.as_ref())
    }

    /// Returns whether any partner is disabled. Takes constant time.
    pub fn has_disabled_partner(&self) -> bool {
        self.partners.suspended().next().is_some()
    }

    /// Returns the disabled partner on whose storage or in whose folder `location` is.
    pub fn disabled_partner_in(&self, location: &StoragePath) -> Option<&Name> {
        if !self.has_disabled_partner() {
            return None;
        }

        self.disabled_partner_of(Kind::Storage, &location.storage).or_else(|| {
            let partner = self.partner_at(location)?;
            (!partner.spec.enabled).then_some(&partner.name)
        })
    }

    /// Returns the disabled partner whose folder, server, bucket or AS2 endpoint `destination` is.
    pub fn disabled_partner_at(&self, destination: &TransferDestination) -> Option<&Name> {
        match &destination.storage {
            Some(storage) => self.disabled_partner_in(&StoragePath::new(storage, &destination.path)),
            None => self.disabled_partner_of(Kind::Partner, destination.as2_partner.as_ref()?.name()),
        }
    }

    /// Returns a disabled partner because of which `transfer` can do nothing: its own, that of its source, archive or
    /// error folder, or that of a destination if no destination is left.
    pub fn partner_pausing(&self, transfer: &Transfer) -> Option<&Name> {
        if !self.has_disabled_partner() {
            return None;
        }

        let own = transfer
            .partner
            .as_deref()
            .and_then(|name| self.disabled_partner_of(Kind::Partner, name));
        let of_source = self.disabled_partner_in(&transfer.input().folder);
        let of_archive = transfer
            .archive_destination()
            .and_then(|to| self.disabled_partner_at(&to));
        let of_errors = transfer
            .error_destination()
            .and_then(|to| self.disabled_partner_at(&to));
        if let Some(partner) = own.or(of_source).or(of_archive).or(of_errors) {
            return Some(partner);
        }

        let first = transfer
            .destinations
            .iter()
            .find_map(|to| self.disabled_partner_at(to))?;
        if transfer
            .destinations
            .iter()
            .all(|to| self.disabled_partner_at(to).is_some())
        {
            Some(first)
        } else if transfer.uses_default_archive() {
            self.disabled_partner_of(Kind::Storage, &transfer.default_archive_base(self)?.storage)
        } else {
            None
        }
    }

    /// Returns whether the field `partner` of an object names a disabled partner.
    pub fn is_partner_disabled(&self, partner: Option<&Ref<Partner>>) -> bool {
        let partner = partner.and_then(|partner| self.partners.get(partner.name()));
        partner.is_some_and(|partner| !partner.spec.enabled)
    }
}
