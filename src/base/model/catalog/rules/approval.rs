//! Decides which changes need the approval of a second administrator.

use std::collections::BTreeSet;

use crate::catalog::{
    Account, Actor, ApprovalSettings, Command, Kind, ObjectKey, Spec, StorageKeyState, StoragePath, Tenant, TotpOwner,
    View, folders, inherit,
};
use crate::ids::Name;
use crate::path::VirtualPath;

/// Returns whether the settings of `before` require approval for `command`, which leads to `next`.
pub(in crate::catalog) fn is_required(before: &View, next: &View, command: &Command) -> bool {
    let Some(settings) = before.approval_settings() else {
        return false;
    };
    command.transaction.keys().any(|key| {
        let [old, new] = [before, next].map(|view| view.object(&key).map(|object| object.spec));
        let is_selected = |view, spec: &Option<Spec>| spec.iter().any(|spec| is_selected(view, settings, &key, spec));
        let is_own_token = matches!((&old, &new), (Some(Spec::ApiToken(token)), None) if belongs_to(token.administrator.name(), &command.actor));
        !is_own_token && !only_revokes(old.as_ref(), new.as_ref())
            && (is_selected(before, &old)
                || is_selected(next, &new)
                || key.kind == Kind::Settings && next.approval_settings() != Some(settings))
    })
}

fn belongs_to(administrator: &Name, actor: &Actor) -> bool {
    actor
        .credential_objects()
        .contains(&ObjectKey::new(Kind::Administrator, administrator))
}

/// Returns whether a change is of a kind that must never wait, because it stops an attack or a mistake.
fn only_revokes(old: Option<&Spec>, new: Option<&Spec>) -> bool {
    match (old, new) {
        (Some(Spec::Account(old)), Some(Spec::Account(new))) => {
            *new == Account {
                enabled: false,
                ..old.clone()
            }
        }
        (Some(Spec::Transfer(old)), Some(Spec::Transfer(new))) => new.paused && old.differs_only_in_pause(new),
        (Some(Spec::Ban(old)), Some(Spec::Ban(new))) => {
            old.target == new.target
                && old.services_only >= new.services_only
                && new
                    .until
                    .is_none_or(|until| old.until.is_some_and(|earlier| earlier <= until))
        }
        (None, Some(Spec::Ban(_))) | (Some(Spec::JoinToken(_)), None) => true,
        _ => false,
    }
}

/// Returns whether the settings cover an object, as it is in `view`.
fn is_selected(view: &View, settings: &ApprovalSettings, key: &ObjectKey, spec: &Spec) -> bool {
    let kind = match spec {
        Spec::Totp(_) => match TotpOwner::parse(key.name.as_str()) {
            Some(owner) if !owner.is_administrator => Kind::Account,
            _ => Kind::Administrator,
        },
        Spec::IdentityProvider(provider)
            if provider
                .group_mappings
                .iter()
                .any(|mapping| mapping.admin_role.is_some()) =>
        {
            Kind::Administrator
        }
        // Destroying and restoring a key decide which files a storage can read.
        Spec::StorageKey(storage_key) if storage_key.state != StorageKeyState::InUse => Kind::Storage,
        _ => key.kind,
    };
    // These make an administrator, or yield the cluster's keys, with which anyone can be impersonated.
    if matches!(
        kind,
        Kind::Administrator | Kind::ApiToken | Kind::JoinToken | Kind::BackupSchedule
    ) || settings.kinds.iter().any(|listed| [kind, key.kind].contains(listed))
    {
        return true;
    }
    let mut tenants = settings.tenants.iter().filter_map(|name| view.tenants.get(name.name()));
    match view.tenant_of(key) {
        Some(own) => tenants.any(|tenant| tenant.name == own),
        None if key.kind == Kind::Tenant => tenants.any(|tenant| tenant.name == key.name),
        None if settings.tenants.is_empty() => false,
        None => {
            let tenants = Vec::from_iter(tenants);
            let affects = |key: &ObjectKey, spec: &Spec| {
                let reach = Reach::of(view, key, spec);
                tenants
                    .iter()
                    .any(|tenant| reach.affects(view, &tenant.name, &tenant.spec))
            };
            !has_known_reach(kind) || affects(key, spec) || is_used_by(view, key, &affects)
        }
    }
}

/// Returns whether [`Reach`] knows every way in which an object of `kind` can affect a tenant. For example, a service
/// decides who can log in as the tenant's accounts, and a script can read a whole storage.
fn has_known_reach(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Account
            | Kind::Ban
            | Kind::Calendar
            | Kind::ExpectedFile
            | Kind::GrantSet
            | Kind::Group
            | Kind::PgpKey
            | Kind::Transfer
    )
}

/// Returns whether an object that depends on `key`, also through groups and grant sets, passes `test`.
fn is_used_by(view: &View, key: &ObjectKey, test: &dyn Fn(&ObjectKey, &Spec) -> bool) -> bool {
    let mut pending = vec![key.clone()];
    let mut seen = BTreeSet::new();
    while let Some(key) = pending.pop() {
        for user in view.referrers(&key) {
            let is_passed_on = matches!(user.kind, Kind::Group | Kind::GrantSet);
            if view.object(&user).is_some_and(|object| test(&user, &object.spec)) {
                return true;
            } else if is_passed_on && seen.insert(user.clone()) {
                pending.push(user);
            }
        }
    }
    false
}

/// The ways in which an object outside a tenant can affect it.
struct Reach {
    /// The folders that it gives access to, also through its groups.
    locations: Vec<StoragePath>,
    key: ObjectKey,
    references: Vec<ObjectKey>,
}

impl Reach {
    fn of(view: &View, key: &ObjectKey, spec: &Spec) -> Self {
        if let Spec::Totp(_) = spec
            && let Some(parent) = TotpOwner::parse(key.name.as_str()).map(|owner| owner.parent())
            && let Some(object) = view.object(&parent)
        {
            return Self::of(view, &parent, &object.spec);
        }
        let mut locations = folders::own_locations(spec);
        let references = spec.references();
        match spec {
            // A date can expand to any name, and a script can read the whole storage.
            Spec::Transfer(_) => {
                let has_script = references.iter().any(|to| to.kind == Kind::Script);
                for at in &mut locations {
                    let fixed = at
                        .path
                        .components()
                        .take_while(|name| !has_script && !name.contains(&b'{'));
                    at.path = fixed.fold(VirtualPath::root(), |path, name| path.join(name).unwrap_or(path));
                }
            }
            // Its server can choose among these.
            Spec::IdentityProvider(_) => {
                let storages = references.iter().filter(|to| to.kind == Kind::Storage);
                locations.extend(storages.map(|to| StoragePath::new(&to.name, &VirtualPath::root())));
            }
            _ => {}
        }
        for group in references.iter().filter(|to| to.kind == Kind::Group) {
            let inherited = inherit::groups_from(view, [group.name.clone().into()].iter()).unwrap_or_default();
            locations.extend(
                inherited
                    .iter()
                    .flat_map(|group| &group.spec.mounts)
                    .map(|mount| mount.location()),
            );
        }
        Self {
            locations,
            key: key.clone(),
            references,
        }
    }

    fn affects(&self, view: &View, name: &Name, tenant: &Tenant) -> bool {
        let overlaps = |at| {
            tenant
                .locations()
                .any(|folder| folders::locations_overlap(view, at, &folder))
        };
        self.locations.iter().any(overlaps)
            || self
                .references
                .iter()
                .any(|to| view.tenant_of(to).as_ref() == Some(name))
            || shared_with(view, tenant).contains(&self.key)
    }
}

/// Returns what a tenant may refer to, and the groups and grant sets that it inherits through those.
fn shared_with(view: &View, tenant: &Tenant) -> Vec<ObjectKey> {
    let mut found = Spec::from(tenant.clone()).references();
    let mut next = 0;
    while let Some(key) = found.get(next) {
        let inherits = matches!(key.kind, Kind::Group | Kind::GrantSet);
        let mut parents = if inherits {
            view.object(key)
                .map(|object| object.spec.references())
                .unwrap_or_default()
        } else {
            Vec::new()
        };
        parents.retain(|parent| !found.contains(parent));
        found.extend(parents);
        next += 1;
    }
    found
}
