//! A tenant owns the names that start with `TENANT.`, and its administrators can choose no others.
//!
//! This covers the names of objects and our AS2 names, which are all that selects an account or a partner.

use argosy_model::catalog::{Denial, Kind, ObjectKey, Rights, Spec, TenantSet, View, Violation};
use argosy_model::ids::Name;

use super::tenants::member_kinds;
use crate::apply::Touched;

/// Checks the names with which an administrator of tenants puts `spec`. Those that an own object already has can stay.
///
/// The result does not depend on the objects of others.
pub(super) fn authorize(view: &View, rights: &Rights, key: &ObjectKey, spec: &Spec) -> Result<(), Denial> {
    let Some(tenant) = spec.tenant().filter(|tenant| rights.covers(Some(*tenant))) else {
        return Err(Denial::OtherTenant { key: key.clone() });
    };

    let prefix = format!("{tenant}.");
    let has_prefix = |name: &str| name.strip_prefix(prefix.as_str()).is_some_and(|rest| !rest.is_empty());
    if !has_prefix(key.name.as_str()) && !rights.covers(view.tenant_of(key).as_ref()) {
        return Err(Denial::NameOutsideTenant {
            key: key.clone(),
            tenant: tenant.clone(),
        });
    }

    if let Spec::Partner(partner) = spec
        && let Some(as2) = &partner.as2
    {
        let current = view.as2_settings(&key.name);
        let keeps_names =
            current.is_some_and(|old| old.local_name == as2.local_name && old.partner_name == as2.partner_name);
        if !keeps_names && !has_prefix(&as2.local_name) {
            return Err(Denial::As2NameOutsideTenant {
                local_name: as2.local_name.clone(),
                tenant: tenant.clone(),
            });
        }
    }

    Ok(())
}

/// Checks that every name with the prefix of a tenant belongs to that tenant, regardless of who has made the change.
pub(super) fn check(before: &View, next: &View, touched: &Touched) -> Result<(), Violation> {
    let mut created = TenantSet::new();
    for (key, put) in touched {
        let Some(put) = put else { continue };
        if key.kind == Kind::Tenant && !before.tenants.contains_key(&key.name) {
            // Prefixes then neither overlap nor differ only in case, and none is the start of `user@example.org`.
            let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
            if !key.name.as_str().bytes().all(is_allowed) {
                return Err(Violation::TenantName);
            }
            created.insert(key.name.clone());
        } else if key.kind.metadata().allows_tenant && key.kind != Kind::Totp {
            let spec = &put.object.spec;
            check_owner(next, key, key.name.as_str(), spec.tenant())?;
            if let Spec::Partner(partner) = spec
                && let Some(as2) = &partner.as2
            {
                check_owner(next, key, &as2.local_name, spec.tenant())?;
            }
        }
    }

    if created.is_empty() {
        return Ok(());
    }

    check_existing(next, &created)?;
    check_lists(next, &created, touched)
}

/// Checks that the object `key`, which belongs to `tenant`, may use `name`.
fn check_owner(view: &View, key: &ObjectKey, name: &str, tenant: Option<&Name>) -> Result<(), Violation> {
    match view.prefix_owner(name) {
        Some(owner) if Some(owner) != tenant => Err(Violation::ReservedName {
            key: key.clone(),
            tenant: owner.clone(),
        }),
        _ => Ok(()),
    }
}

/// Checks that the `created` tenants get no name that someone else is using.
fn check_existing(view: &View, created: &TenantSet) -> Result<(), Violation> {
    for kind in member_kinds() {
        let names = view.objects(kind).names(None);
        let reserved = names.filter(|name| view.prefix_owner(name).is_some_and(|owner| created.contains(owner)));
        for name in reserved.filter_map(|name| Name::parse(name).ok()) {
            let key = ObjectKey { kind, name };
            check_owner(view, &key, key.name.as_str(), view.tenant_of(&key).as_ref())?;
        }
    }
    for (partner, as2) in view.partners_with_as2() {
        let key = ObjectKey::new(Kind::Partner, &partner.name);
        check_owner(view, &key, &as2.local_name, partner.spec.tenant.as_deref())?;
    }
    Ok(())
}

/// Checks that the `created` tenants cannot take the place of a deleted object that a central one still lists. What the
/// same change lists is intended.
fn check_lists(view: &View, created: &TenantSet, touched: &Touched) -> Result<(), Violation> {
    let check_entry = |by: &ObjectKey, kind: Kind, name: &Name| -> Result<(), Violation> {
        let is_claimed = view
            .prefix_owner(name.as_str())
            .is_some_and(|owner| created.contains(owner));
        if is_claimed && !view.contains(kind, name) && !touched.contains_key(by) {
            return Err(Violation::ReservedNameListed {
                key: ObjectKey::new(kind, name),
                by: by.clone(),
            });
        }
        Ok(())
    };

    for service in view.services.values() {
        let by = ObjectKey::new(Kind::Service, &service.name);
        for name in service.spec.accounts.listed().into_iter().flatten() {
            check_entry(&by, Kind::Account, name)?;
        }
    }

    for handler in view
        .event_handlers
        .values()
        .filter(|handler| handler.spec.tenant.is_none())
    {
        let by = ObjectKey::new(Kind::EventHandler, &handler.name);
        for name in &handler.spec.filter.accounts {
            check_entry(&by, Kind::Account, name)?;
        }
        for name in &handler.spec.filter.transfers {
            check_entry(&by, Kind::Transfer, name)?;
        }
    }

    for schedule in view.report_schedules.values() {
        if let Some(name) = &schedule.spec.account {
            check_entry(
                &ObjectKey::new(Kind::ReportSchedule, &schedule.name),
                Kind::Account,
                name,
            )?;
        }
    }

    Ok(())
}
