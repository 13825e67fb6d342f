//! The boundary of a tenant: what its objects may refer to and reach, and who may change them.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::catalog::actions::ActionSpec;
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::limits::MAX_TENANT_OBJECTS;
use argosy_model::catalog::tables::handler_cursors::HandlerOp;
use argosy_model::catalog::tables::quota_usage::QuotaOp;
use argosy_model::catalog::tables::shares::ShareOp;
use argosy_model::catalog::tables::totp_usage::TotpOp;
use argosy_model::catalog::{
    Denial, Kind, ObjectKey, OperationalOp, Rejection, Rights, Spec, StoragePath, Tenant, TenantSet, Transaction, View,
    Violation, inherit,
};
use argosy_model::ids::Name;

use super::tenant_names;
use crate::apply::Touched;

/// Checks that `transaction` concerns only what belongs to the tenants of `rights`. The caller has checked the role.
///
/// The result does not depend on whether someone else has an object of a given name.
pub(crate) fn authorize(view: &View, rights: &Rights, transaction: &Transaction) -> Result<(), Rejection> {
    let is_own = |key: &ObjectKey| rights.covers(view.tenant_of(key).as_ref());
    let check = |key: &ObjectKey| -> Result<(), Rejection> {
        let is_free = || key.kind != Kind::Totp && !view.contains(key.kind, &key.name);
        if !key.kind.metadata().allows_tenant {
            Err(Denial::ClosedToTenants { kind: key.kind }.into())
        } else if is_own(key) || is_free() && rights.covers(view.prefix_owner(key.name.as_str())) {
            Ok(())
        } else {
            Err(Rejection::PreconditionFailed {
                key: key.clone(),
                current: None,
            })
        }
    };

    for (name, spec) in &transaction.puts {
        let key = ObjectKey::new(spec.kind(), name);
        if key.kind.metadata().allows_tenant && key.kind != Kind::Totp {
            tenant_names::authorize(view, rights, &key, spec)?;
        }
        check(&key)?;
    }

    for (key, _) in &transaction.expected {
        check(key)?;
    }
    for (key, _) in &transaction.applied {
        check(key)?;
    }
    transaction.deletes.iter().try_for_each(check)?;

    let is_allowed = |operation: &OperationalOp| match operation {
        OperationalOp::Handler {
            handler,
            change: HandlerOp::Retry(_) | HandlerOp::Discard(_),
        } => is_own(&ObjectKey::new(Kind::EventHandler, handler)),
        OperationalOp::Totp {
            name,
            change: TotpOp::SetRecoveryCodes(_),
            ..
        } => transaction
            .puts
            .iter()
            .any(|(put, spec)| put == name && spec.kind() == Kind::Totp),
        OperationalOp::Share(ShareOp::Revoke(id)) => view
            .operational
            .shares
            .all()
            .get(id)
            .is_some_and(|share| is_own(&share.owner().object_key())),
        OperationalOp::Quota {
            folder,
            change: QuotaOp::Rescan,
        } => {
            let mut tenants = rights
                .tenants
                .iter()
                .flatten()
                .filter_map(|name| view.tenants.get(name));
            is_own(&ObjectKey::new(Kind::Storage, &folder.storage))
                || tenants.any(|tenant| tenant.spec.contains(folder))
        }
        _ => false,
    };
    if !transaction.ephemeral_ops.is_empty() || !transaction.operational.iter().all(is_allowed) {
        return Err(Denial::OperationalChange.into());
    }

    Ok(())
}

/// Checks every boundary that the changes in `touched` could have broken.
pub(crate) fn check(before: &View, next: &View, touched: &Touched) -> Result<(), Violation> {
    if next.tenants.is_empty() {
        return Ok(());
    }

    tenant_names::check(before, next, touched)?;
    let mut checker = Checker {
        view: next,
        shared: BTreeMap::new(),
    };

    let mut affected = BTreeSet::new();
    let mut changed_tenants = TenantSet::new();
    let mut grown = TenantSet::new();
    let mut central_kinds = BTreeSet::new();

    for (key, spec) in touched
        .iter()
        .filter_map(|(key, put)| Some((key, &put.as_ref()?.object.spec)))
    {
        checker.check(key, spec)?;
        if before.objects(key.kind).tenant(key.name.as_str()).as_ref() != spec.tenant() {
            let has_records = match key.kind {
                Kind::Transfer | Kind::EventHandler => true,
                Kind::Partner => {
                    before.as2_settings(&key.name).is_some() || before.operational.as2_messages.has_any_of(&key.name)
                }
                _ => false,
            };
            if has_records && spec.tenant().is_some() && before.contains(key.kind, &key.name) {
                return Err(Violation::MovesRecords { key: key.clone() });
            }
            grown.extend(spec.tenant().cloned());
            affected.extend(before.revision_of(key).into_iter().flat_map(|_| next.referrers(key)));
        }

        central_kinds.extend(spec.tenant().is_none().then_some(key.kind));
        changed_tenants.extend((key.kind == Kind::Tenant).then(|| key.name.clone()));
    }

    if !changed_tenants.is_empty() {
        for kind in member_kinds() {
            let names = next.objects(kind).names_in(&changed_tenants).into_iter();
            affected.extend(names.filter_map(|name| {
                Some(ObjectKey {
                    kind,
                    name: Name::parse(name).ok()?,
                })
            }));
        }
    }

    for key in affected {
        next.object(&key)
            .map_or(Ok(()), |object| checker.check(&key, &object.spec))?;
    }

    let touches = |kinds: &[Kind]| kinds.iter().any(|kind| central_kinds.contains(kind));
    if touches(&[Kind::Tenant, Kind::Storage, Kind::Scanner, Kind::BackupSchedule]) {
        check_folders(next)?;
    }
    if touches(&[Kind::Tenant, Kind::Group]) {
        check_shared_groups(next)?;
    }

    grown
        .iter()
        .try_for_each(|tenant| check_counts(before, next, tenant, touched))
}

pub(super) fn member_kinds() -> impl Iterator<Item = Kind> {
    Kind::ALL
        .into_iter()
        .filter(|kind| kind.metadata().allows_tenant && *kind != Kind::Totp)
}

struct Checker<'a> {
    view: &'a View,
    /// The references of the tenants that have been looked up.
    shared: BTreeMap<Name, Vec<ObjectKey>>,
}

impl Checker<'_> {
    fn check(&mut self, key: &ObjectKey, spec: &Spec) -> Result<(), Violation> {
        let view = self.view;
        let Some(name) = spec.tenant() else {
            // An owner may let a service, a provider or the settings depend on a tenant's group.
            let is_checked = key.kind.metadata().allows_tenant || key.kind == Kind::Tenant;
            let mut references = is_checked.then(|| spec.references()).into_iter().flatten();
            return match references.find_map(|to| Some((view.tenant_of(&to)?, to))) {
                Some((tenant, to)) => Err(Violation::RefersIntoTenant {
                    from: key.clone(),
                    to,
                    tenant,
                }),
                None => Ok(()),
            };
        };

        // A missing tenant is reported as a missing reference.
        let Some(tenant) = view.tenants.get(name).map(|tenant| &tenant.spec) else {
            return Ok(());
        };

        let is_own = |to: &ObjectKey| view.tenant_of(to).as_ref() == Some(name) || to.kind == Kind::Tenant;
        let locations = Vec::from_iter(spec.folders().into_iter().map(|used| used.folder));
        let is_inside = |at: &&StoragePath| tenant.contains(at) || is_own(&ObjectKey::new(Kind::Storage, &at.storage));
        if let Some(outside) = locations.iter().find(|at| !is_inside(at)) {
            return Err(outside_folders(key.clone(), outside, name, tenant));
        }

        let shared = self.shared.entry(name.clone()).or_insert_with(|| {
            let gateways = tenant
                .shared
                .gateways
                .iter()
                .map(|name| ObjectKey::new(Kind::Gateway, name));
            Spec::from(tenant.clone())
                .references()
                .into_iter()
                .chain(gateways)
                .collect()
        });

        // A reference to a shared storage that names no folder could reach all of it.
        let is_allowed = |to: &ObjectKey| match to.kind {
            Kind::Storage => is_own(to) || locations.iter().any(|at| at.storage == to.name),
            _ => is_own(to) || shared.contains(to),
        };
        let gateways = spec.gateways().iter().map(|name| ObjectKey::new(Kind::Gateway, name));
        if let Some(to) = spec.references().into_iter().chain(gateways).find(|to| !is_allowed(to)) {
            return Err(Violation::NotShared {
                from: key.clone(),
                to,
                tenant: name.clone(),
            });
        }

        check_fields(key, spec, name, tenant)
    }
}

fn outside_folders(key: ObjectKey, folder: &StoragePath, name: &Name, tenant: &Tenant) -> Violation {
    Violation::OutsideTenant {
        key,
        folder: folder.clone(),
        tenant: name.clone(),
        allowed: tenant.locations().collect(),
    }
}

/// Checks the fields with which an object could reach the node, its network or the readiness of the cluster.
fn check_fields(key: &ObjectKey, spec: &Spec, name: &Name, tenant: &Tenant) -> Result<(), Violation> {
    let is_private = match spec {
        Spec::Storage(storage) => match storage.remote() {
            Some(remote) if !storage.required && !storage.restricted => remote.allow_private_network,
            _ => {
                return Err(Violation::TenantStorage {
                    storage: key.name.clone(),
                });
            }
        },
        Spec::Partner(partner) => partner.as2.as_ref().is_some_and(|as2| as2.allow_private_network),
        Spec::EventHandler(handler) => match &handler.action {
            ActionSpec::Webhook(webhook) => webhook.allow_private_network,
            ActionSpec::Email(_) => false,
            _ => {
                return Err(Violation::TenantAction {
                    handler: key.name.clone(),
                });
            }
        },
        _ => false,
    };

    if is_private && !tenant.allow_private_network {
        return Err(Violation::TenantPrivateNetwork {
            key: key.clone(),
            tenant: name.clone(),
        });
    }

    Ok(())
}

/// Checks that no two folders of tenants overlap, and that none reaches backups or a quarantine.
fn check_folders(view: &View) -> Result<(), Violation> {
    for second in view.tenants.keys() {
        for used in view.objects(Kind::Tenant).folders(second.as_str()) {
            let containing = Vec::from_iter(view.folder_users(&used.folder, Relation::CONTAINING, &[Role::Tenant]));
            let other = containing
                .iter()
                .find(|user| user.key.name != *second || user.used != used);
            if let Some(first) = other.or(containing.get(1)) {
                return Err(Violation::TenantsOverlap {
                    first: first.key.name.clone(),
                    second: second.clone(),
                    folder: first.used.folder.clone(),
                });
            }
        }
    }

    let backups = view
        .backup_schedules
        .keys()
        .map(|name| ObjectKey::new(Kind::BackupSchedule, name));
    let scanners = view.scanners.keys().map(|name| ObjectKey::new(Kind::Scanner, name));
    for key in backups.chain(scanners) {
        for used in view.objects(key.kind).folders(key.name.as_str()) {
            let containing = view
                .folder_users(&used.folder, Relation::CONTAINING, &[Role::Tenant])
                .next();
            let of_storage = || view.tenant_of(&ObjectKey::new(Kind::Storage, &used.folder.storage));
            if let Some(tenant) = containing.map(|user| user.key.name).or_else(of_storage) {
                return Err(Violation::InTenantFolder { key, tenant });
            }
        }
    }

    Ok(())
}

/// Checks that no shared group gives a tenant's accounts a folder outside the tenant.
fn check_shared_groups(view: &View) -> Result<(), Violation> {
    for tenant in view.tenants.values() {
        for direct in &tenant.spec.shared.groups {
            for group in inherit::groups_from(view, std::iter::once(direct)).unwrap_or_default() {
                let mut locations = group.spec.mounts.iter().map(|mount| mount.location());
                if let Some(outside) = locations.find(|at| !tenant.spec.contains(at)) {
                    return Err(outside_folders(
                        ObjectKey::new(Kind::Group, &group.name),
                        &outside,
                        &tenant.name,
                        &tenant.spec,
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Checks the limits on the number of objects. A tenant that is over a lowered limit can still shrink.
fn check_counts(before: &View, next: &View, name: &Name, touched: &Touched) -> Result<(), Violation> {
    let Some(Tenant { max_accounts, .. }) = next.tenants.get(name).map(|tenant| &tenant.spec) else {
        return Ok(());
    };
    let exceeds = |max: usize, count: &dyn Fn(&View) -> usize| count(next) > max && count(next) > count(before);
    if exceeds(*max_accounts as usize, &|view| view.accounts.count_in(name)) {
        return Err(Violation::TooManyTenantAccounts {
            tenant: name.clone(),
            max: *max_accounts,
        });
    }
    let only = TenantSet::from([name.clone()]);
    let others = |view: &View| {
        let kinds = member_kinds().filter(|kind| *kind != Kind::Account);
        kinds.map(|kind| view.objects(kind).names_in(&only).len()).sum()
    };
    if touched.keys().any(|key| key.kind != Kind::Account) && exceeds(MAX_TENANT_OBJECTS, &others) {
        return Err(Violation::TooManyTenantObjects { tenant: name.clone() });
    }
    Ok(())
}
