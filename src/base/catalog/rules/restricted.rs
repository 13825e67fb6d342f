//! Finds the objects that reach restricted storages or backups, which only an owner may change.

use std::collections::BTreeSet;

use argosy_model::catalog::folders::own_mounts;
use argosy_model::catalog::{Account, BanTarget, Group, Kind, ObjectKey, Spec, TotpOwner, View, inherit};
use argosy_model::ids::Name;

/// Returns the backup schedule or restricted storage that the account, group or identity provider `name` reaches, also
/// through its groups. `is_for_tenants` tells whether the administrator who asks is limited to tenants.
pub(crate) fn restricted_target(view: &View, name: &Name, spec: &Spec, is_for_tenants: bool) -> Option<ObjectKey> {
    let groups = match spec {
        Spec::Account(Account { groups, .. }) | Spec::Group(Group { groups, .. }) => {
            inherit::groups_from(view, groups.iter()).unwrap_or_default()
        }
        Spec::IdentityProvider(provider) => provider.possible_groups(view),
        _ => return None,
    };

    let inherited = groups.iter().flat_map(|group| &group.spec.mounts);
    let inherited = inherited.filter_map(|mount| match spec {
        Spec::Account(_) => mount.for_user(name),
        _ => Some(mount.clone()),
    });

    let tenant = if is_for_tenants {
        spec.tenant().and_then(|name| Some(&view.tenants.get(name)?.spec))
    } else {
        None
    };

    // An owner has given a folder of the storage to the tenant.
    let is_granted = |key: &ObjectKey| tenant.is_some_and(|tenant| tenant.locations().any(|at| at.storage == key.name));

    own_mounts(spec).cloned().chain(inherited).find_map(|mount| {
        let folder = mount.location();
        let restricted = view.restricted_storages(&folder).find(|key| !is_granted(key));
        restricted.or_else(|| view.backups_in(&folder))
    })
}

/// Returns an object that reaches restricted files and whose access depends on one of the `changed` groups,
/// second factors or bans, together with what it reaches.
pub(crate) fn restricted_dependent(
    view: &View,
    changed: impl Iterator<Item = ObjectKey>,
    is_for_tenants: bool,
) -> Option<(ObjectKey, ObjectKey)> {
    if view.backup_schedules.is_empty() && !view.storages.values().any(|storage| storage.spec.restricted) {
        return None;
    }

    let mut pending: Vec<_> = changed.collect();
    let mut seen = BTreeSet::new();
    while let Some(key) = pending.pop() {
        let dependents: Vec<ObjectKey> = match key.kind {
            Kind::Group => view.referrers(&key).collect(),
            Kind::Totp => TotpOwner::parse(key.name.as_str())
                .iter()
                .map(TotpOwner::parent)
                .collect(),
            Kind::Ban => match view
                .bans
                .get(&key.name)
                .filter(|ban| !ban.spec.automatic)
                .map(|ban| &ban.spec.target)
            {
                Some(BanTarget::Account(name)) => vec![ObjectKey {
                    kind: Kind::Account,
                    name: name.clone(),
                }],
                _ => continue,
            },
            _ => continue,
        };

        for dependent in dependents
            .into_iter()
            .filter(|dependent| seen.insert(dependent.clone()))
        {
            let object = view.object(&dependent);
            if let Some(target) =
                object.and_then(|object| restricted_target(view, &object.name, &object.spec, is_for_tenants))
            {
                return Some((dependent, target));
            }
            pending.push(dependent);
        }
    }

    None
}
