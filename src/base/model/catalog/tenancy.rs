//! What an administrator who is limited to tenants may do and see.
//!
//! `rules::tenants` in `argosy-catalog` keeps a tenant's objects within its boundary, for every administrator.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{
    AdminRole, AllowList, Kind, Object, ObjectId, ObjectKey, Ref, Service, Settings, StoragePath, Tenant, TotpOwner,
    View,
};
use crate::ids::{Name, skeleton};
use crate::path::fold_case;

/// The names of tenants.
pub type TenantSet = BTreeSet<Name>;

/// The IDs of tenants. They decide who sees what has been recorded, because a name may have been that of another tenant.
pub type TenantIds = BTreeSet<ObjectId>;

/// What an administrator may do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights {
    /// At most `operator` if there are `tenants`.
    pub role: AdminRole,
    /// The tenants to which the role is limited, or `None` if it applies to the whole cluster. An empty set allows nothing.
    pub tenants: Option<TenantSet>,
}

impl From<AdminRole> for Rights {
    fn from(role: AdminRole) -> Self {
        Self { role, tenants: None }
    }
}

impl Rights {
    /// Narrows the rights to `tenants`.
    #[must_use]
    pub fn limited_to(self, tenants: &AllowList<Ref<Tenant>>) -> Self {
        let Some(tenants) = tenants.listed() else {
            return self;
        };
        let tenants = tenants.iter().map(Ref::name).filter(|tenant| self.covers(Some(tenant)));
        Self {
            role: self.role.min(AdminRole::Operator),
            tenants: Some(tenants.cloned().collect()),
        }
    }

    /// Returns whether the role applies to what belongs to `tenant`, or to no tenant.
    pub fn covers(&self, tenant: Option<&Name>) -> bool {
        self.tenants
            .as_ref()
            .is_none_or(|own| tenant.is_some_and(|tenant| own.contains(tenant)))
    }

    /// Like [`Self::covers`], for what belonged to `tenant` at `revision`. An earlier tenant of that name is not covered.
    pub fn covered_at(&self, view: &View, tenant: Option<&Name>, revision: u64) -> bool {
        let current = tenant.and_then(|name| view.tenants.get(name));
        let same = current.filter(|current| current.id.first_revision() <= revision);
        self.covers(same.map(|tenant| &tenant.name))
    }

    /// Returns the role that stands for `required` in an operation that is open to tenants. Their operators own them.
    pub fn needed_for(&self, required: AdminRole) -> AdminRole {
        if self.tenants.is_some() {
            required.min(AdminRole::Operator)
        } else {
            required
        }
    }

    /// Returns whether some objects of `kind` may be changed.
    pub fn may_write(&self, kind: Kind) -> bool {
        let metadata = kind.metadata();
        self.role >= self.needed_for(metadata.write_role) && (self.tenants.is_none() || metadata.allows_tenant)
    }
}

impl View {
    /// Returns the IDs of the tenants that have these names now.
    pub fn tenant_ids(&self, names: &TenantSet) -> TenantIds {
        names
            .iter()
            .filter_map(|name| self.tenants.get(name))
            .map(|tenant| tenant.id)
            .collect()
    }

    /// Returns the tenant that an object belongs to. A second factor belongs to that of its account.
    pub fn tenant_of(&self, key: &ObjectKey) -> Option<Name> {
        match key.kind {
            _ if self.tenants.is_empty() => None,
            Kind::Totp => self.tenant_of(&TotpOwner::parse(key.name.as_str())?.parent()),
            kind => self.objects(kind).tenant(key.name.as_str()),
        }
    }

    /// Returns the tenant whose prefix `TENANT.` starts `name`, in any case or imitated with characters outside ASCII.
    pub fn prefix_owner(&self, name: &str) -> Option<&Name> {
        if self.tenants.is_empty() {
            return None;
        }
        let folded = String::from_utf8(fold_case(name.as_bytes())).ok()?;
        if let Some(tenant) = folded.split_once('.').and_then(|(first, _)| self.tenants.get(first)) {
            return Some(&tenant.name);
        }
        if name.split('.').next().is_some_and(str::is_ascii) {
            return None;
        }
        [name, folded.as_str()].into_iter().find_map(|spelling| {
            let imitated = skeleton(spelling);
            let (first, _) = imitated.split_once('.')?;
            self.tenants.keys().find(|tenant| skeleton(tenant.as_str()) == first)
        })
    }

    /// Returns the tenant `name`, as the field `tenant` of an object has it.
    pub fn tenant(&self, name: Option<&Ref<Tenant>>) -> Option<&Tenant> {
        Some(&self.tenants.get(name?.name())?.spec)
    }

    /// Returns whether `location` is in a folder or on a storage of one of the tenants in this view.
    pub fn is_in_tenant(&self, location: &StoragePath) -> bool {
        self.tenant_at(location).is_some()
    }

    /// Returns the tenant in whose folder or on whose storage `location` is.
    pub fn tenant_at(&self, location: &StoragePath) -> Option<Name> {
        let of_storage = self.tenant_of(&ObjectKey::new(Kind::Storage, &location.storage));
        of_storage.or_else(|| {
            let tenant = self.tenants.values().find(|tenant| tenant.spec.contains(location))?;
            Some(tenant.name.clone())
        })
    }

    /// Returns what the administrators of `tenants` see: the objects of these tenants, and those that they may use.
    ///
    /// The result is for reading only. Its `operational` state is still that of the whole cluster.
    pub fn for_tenants(&self, tenants: &TenantSet) -> Self {
        let mut view = Self {
            revision: self.revision,
            accounts: self.accounts.of_tenants(tenants),
            last_used: self.last_used.clone(),
            operational: self.operational.clone(),
            ..Self::default()
        };

        let mut pending = Vec::from_iter(tenants.iter().map(|name| ObjectKey::new(Kind::Tenant, name)));
        for kind in Kind::ALL
            .into_iter()
            .filter(|kind| kind.metadata().allows_tenant && *kind != Kind::Account)
        {
            for name in self.objects(kind).names_in(tenants) {
                view.copy_from(self, kind, name);
            }
        }

        while let Some(key) = pending.pop() {
            if view.contains(key.kind, &key.name) {
                continue;
            }
            let Some(object) = self.object(&key) else {
                continue;
            };
            view.copy_from(self, key.kind, key.name.as_str());

            // What a shared group inherits also decides the access of its members.
            let is_inherited = |to: &ObjectKey| to.kind == Kind::Group;
            let references = object
                .spec
                .references()
                .into_iter()
                .filter(|to| to.kind != Kind::Service);
            pending.extend(references.filter(|to| key.kind == Kind::Tenant || is_inherited(to)));
        }

        for name in self
            .objects(Kind::Account)
            .names_in(tenants)
            .into_iter()
            .take_while(|_| !self.totps.is_empty())
        {
            if let Some(totp) = self.totps.get(&format!("account:{name}")) {
                view.totps.insert(totp.name.clone(), totp.clone());
            }
        }

        for service in self.services.values() {
            if let Some(spec) = view.visible_service(service) {
                // Partners need their fingerprints.
                for key in spec.host_keys.iter().filter_map(|name| self.host_keys.get(name.name())) {
                    view.host_keys.insert(key.name.clone(), key.clone());
                }
                view.services.insert(
                    service.name.clone(),
                    Arc::new(Object::clone(service).map_spec(|_| spec)),
                );
            }
        }

        for settings in self.settings.values() {
            let visible = Object::clone(settings).map_spec(|spec| view.visible_settings(spec));
            view.settings.insert(settings.name.clone(), Arc::new(visible));
        }

        view
    }

    /// Returns a service without the users that this view lacks, or `None` if it is only for others.
    fn visible_service(&self, service: &Object<Service>) -> Option<Service> {
        let mut spec = service.spec.clone();
        if let AllowList::Only(accounts) = &mut spec.accounts {
            accounts.retain(|name| self.accounts.contains_key(name));
        }
        spec.groups.retain(|name| self.groups.contains_key(name.name()));
        spec.identity_providers = AllowList::Any;
        let has_users = spec.accounts.allows(|_| true) || !spec.groups.is_empty();
        let is_used = self
            .tenants
            .values()
            .any(|tenant| tenant.spec.uses_service(&service.name));
        (is_used && has_users).then_some(spec)
    }

    /// Returns the settings that concern the tenants in this view, and the defaults of the others.
    fn visible_settings(&self, mut all: Settings) -> Settings {
        all.mail.operators.clear();
        all.mfa.required_for.retain_mut(|rule| {
            let is_for_everyone = rule.groups.is_empty();
            rule.groups.retain(|name| self.groups.contains_key(name.name()));
            is_for_everyone || !rule.groups.is_empty()
        });
        Settings {
            public_host: all.public_host,
            organization: all.organization,
            time_zone: all.time_zone,
            temporary_names: all.temporary_names,
            max_inactivity: all.max_inactivity,
            passwords: all.passwords,
            mfa: all.mfa,
            mail: all.mail,
            audit: all.audit,
            approval: all.approval,
            ..Settings::default()
        }
    }
}
