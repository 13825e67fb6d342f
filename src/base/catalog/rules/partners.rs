//! What can belong to a partner, and what a change to a partner does to other objects.

use std::collections::BTreeSet;

use argosy_model::catalog::limits::MAX_PARTNER_OBJECTS;
use argosy_model::catalog::{Denial, Kind, Object, ObjectKey, Partner, Transaction, View, Violation};

use super::restricted::restricted_target;
use crate::apply::Touched;

/// Checks every rule about the objects of partners that the changes in `touched` could have broken.
pub(crate) fn check(before: &View, next: &View, touched: &Touched) -> Result<(), Violation> {
    if next.partners.is_empty() {
        return Ok(());
    }

    // The rules of tenants catch an object that changes its tenant and keeps its partner.
    let mut partners = BTreeSet::new();
    for key in touched.keys() {
        let Some(partner) = next.partner_of(key.kind, key.name.as_str()) else {
            continue;
        };
        if key.kind == Kind::Partner {
            check_identifiers(next, partner)?;
        }

        let earlier = before.partner_of(key.kind, key.name.as_str());
        if earlier.is_none_or(|earlier| earlier.name != partner.name || earlier.spec.tenant != partner.spec.tenant) {
            partners.insert(&partner.name);
        }
    }

    for name in partners {
        let partner = ObjectKey::new(Kind::Partner, name);
        let objects = next.objects_of_partner(name);
        if objects.len() > MAX_PARTNER_OBJECTS {
            return Err(Violation::TooManyPartnerObjects { partner });
        }

        let tenant = next.tenant_of(&partner);
        if let Some(key) = objects.into_iter().find(|key| next.tenant_of(key) != tenant) {
            return Err(Violation::PartnerInOtherTenant { key, partner });
        }
    }

    if touched
        .keys()
        .any(|key| matches!(key.kind, Kind::Storage | Kind::BackupSchedule | Kind::Scanner))
    {
        check_storages(next)?;
    }

    Ok(())
}

/// Checks that no other partner of the tenant has an identifier of `partner`.
fn check_identifiers(view: &View, partner: &Object<Partner>) -> Result<(), Violation> {
    for identifier in &partner.spec.identifiers {
        let mut owners = view.partners_with_identifier(partner.spec.tenant.as_deref(), identifier);
        if let Some(other) = owners.find(|other| other.name != partner.name) {
            return Err(Violation::IdentifierTaken {
                identifier: identifier.clone(),
                partner: partner.name.clone(),
                other: other.name.clone(),
            });
        }
    }
    Ok(())
}

/// Checks that no partner has a storage of the cluster itself, which disabling or deleting the partner would affect.
fn check_storages(view: &View) -> Result<(), Violation> {
    for storage in view.storages.values().filter(|storage| storage.spec.partner.is_some()) {
        let mut schedules = view.backup_schedules.values();
        let mut quarantines = view
            .scanners
            .values()
            .filter_map(|scanner| scanner.spec.quarantine.as_ref());
        if storage.spec.posix().is_some()
            || schedules.any(|schedule| schedule.spec.storage == storage.name)
            || quarantines.any(|quarantine| quarantine.storage == storage.name)
        {
            let key = ObjectKey::new(Kind::Storage, &storage.name);
            return Err(Violation::OwnStorageOfPartner { key });
        }
    }
    Ok(())
}

/// Returns the objects that stop working, entirely or in part, while the partner of `key` is disabled.
fn dependents(view: &View, key: &ObjectKey) -> Vec<ObjectKey> {
    let mut keys = vec![key.clone()];
    if key.kind == Kind::Partner {
        keys.extend(view.referrers(key));
        // The account that receives its AS2 messages need not belong to it.
        let references = view
            .object(key)
            .into_iter()
            .flat_map(|partner| partner.spec.references());
        keys.extend(references.filter(|to| to.kind == Kind::Account));
    }
    let storages = keys.iter().filter(|key| key.kind == Kind::Storage);
    let users = Vec::from_iter(storages.flat_map(|storage| view.referrers(storage)));
    keys.extend(users);
    keys.retain(|key| !matches!(key.kind, Kind::Certificate | Kind::PgpKey | Kind::Tenant));
    keys
}

/// Returns the objects that work again because `key` is a partner that is enabled, or leaves a disabled one.
fn resumed_by(before: &View, next: &View, key: &ObjectKey) -> Vec<ObjectKey> {
    let is_stopped = |view: &View| view.disabled_partner_of(key.kind, &key.name).is_some();
    if is_stopped(before) && !is_stopped(next) && next.contains(key.kind, &key.name) {
        dependents(next, key)
    } else {
        Vec::new()
    }
}

/// Returns whether `key` is a partner about whose files a further address gets mail.
fn adds_recipient(before: &View, next: &View, key: &ObjectKey) -> bool {
    let recipients = |view: &View| -> BTreeSet<String> {
        let contacts = view
            .partners
            .get(&key.name)
            .into_iter()
            .flat_map(|partner| &partner.spec.contacts);
        contacts
            .filter(|contact| contact.notify)
            .map(|contact| contact.email.clone())
            .collect()
    };
    key.kind == Kind::Partner && !recipients(next).is_subset(&recipients(before))
}

/// Refuses to let an operator resume access to restricted files, or have mail sent about them.
pub(crate) fn authorize_operator(
    before: &View,
    next: &View,
    transaction: &Transaction,
    is_for_tenants: bool,
) -> Result<(), Denial> {
    for changed in transaction.keys() {
        let affected = if adds_recipient(before, next, &changed) {
            dependents(next, &changed)
        } else {
            resumed_by(before, next, &changed)
        };

        for key in affected {
            if key.kind == Kind::Storage
                && next
                    .storages
                    .get(&key.name)
                    .is_some_and(|storage| storage.spec.restricted)
            {
                return Err(Denial::Restricted {
                    key: changed,
                    target: key,
                });
            }
            if let Some(object) = next.object(&key)
                && let Some(target) = restricted_target(next, &key.name, &object.spec, is_for_tenants)
            {
                return Err(Denial::Restricted { key, target });
            }
        }
    }

    Ok(())
}
