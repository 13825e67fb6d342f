//! The rules that keep encrypted files readable, and keep their ciphertext from being served as content.

use argosy_model::catalog::{Kind, OperationalOp, Transaction, View, Violation};
use argosy_model::ids::Name;

use crate::apply::Touched;

/// Checks the change from `before` to `next`.
pub(crate) fn check(before: &View, next: &View, touched: &Touched, transaction: &Transaction) -> Result<(), Violation> {
    for (object, put) in touched {
        let name = &object.name;
        match (object.kind, put) {
            (Kind::StorageKey, None) if !may_erase(before, transaction, name) => {
                return Err(Violation::KeyNotDestroyed { key: name.clone() });
            }
            (Kind::Storage, Some(_)) => storage_violation(before, next, name).map_or(Ok(()), Err)?,
            _ => {}
        }
    }

    let mut schedules = next.backup_schedules.values();
    match schedules.find(|schedule| next.is_encrypted(&schedule.spec.storage)) {
        Some(schedule) => Err(Violation::BackupsEncrypted {
            schedule: schedule.name.clone(),
            storage: schedule.spec.storage.name().clone(),
        }),
        None => Ok(()),
    }
}

fn may_erase(before: &View, transaction: &Transaction, key: &Name) -> bool {
    transaction.operational.contains(&OperationalOp::EraseKey(key.clone()))
        && before.storage_keys.get(key).is_some_and(|key| key.spec.is_destroyed())
}

fn storage_violation(before: &View, next: &View, name: &Name) -> Option<Violation> {
    let spec = &next.storages.get(name)?.spec;
    let storage = name.clone();
    let is_encrypted = spec.encryption.enabled;

    if before.is_encrypted(name) && !is_encrypted {
        return Some(Violation::EncryptionDisabled { storage });
    }

    if is_encrypted
        && spec.is_remote()
        && before
            .storages
            .get(name)
            .is_some_and(|old| !old.spec.encryption.enabled)
    {
        return Some(Violation::RemoteMigration { storage });
    }

    let mut others = next.overlapping_storages(name);
    if let Some(other) = others.find(|other| is_encrypted || next.is_encrypted(other)) {
        return Some(Violation::EncryptedOverlap { storage, other });
    }

    let location = spec.location().to_string();
    let key = next
        .storage_keys
        .values()
        // A tenant must not learn of the servers of others, or keep them from being added.
        .filter(|key| !spec.is_remote() || key.spec.storage_tenant.as_ref() == spec.tenant.as_deref())
        .find(|key| !is_encrypted && !key.spec.is_destroyed() && key.spec.used_in.contains(&location))?;
    Some(Violation::EncryptedLocation {
        storage,
        key: key.name.clone(),
    })
}
