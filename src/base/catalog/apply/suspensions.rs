//! Suspends the accounts and expected files of a disabled partner, and resumes them when it is enabled.

use std::collections::BTreeSet;

use argosy_model::catalog::tables::suspensions::{Suspension, row_key};
use argosy_model::catalog::{ExpectedFile, Kind, ObjectKey, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_state_machine::Change;

use super::Touched;

/// Starts and ends the suspensions that follow from the changes in `touched`, and returns the changed rows.
pub(super) fn follow(before: &View, next: &mut View, touched: &Touched, at: UnixMillis) -> Vec<Change> {
    let mut changes = Vec::new();
    if next.partners.is_empty() && next.operational.suspensions.is_empty() {
        return changes;
    }
    for key in affected(before, next, touched) {
        let current = next.suspension(key.kind, &key.name);
        let wanted = match should_suspend(next, &key, at) {
            None => None,
            Some(true) => Some(Suspension::Ongoing),
            Some(false) if current == Some(Suspension::Ongoing) => Some(Suspension::Ended(at)),
            Some(false) => current,
        };
        if wanted != current {
            let row = row_key(key.kind, &key.name);
            changes.push(match wanted {
                Some(suspension) => next.operational.suspensions.put(row, suspension),
                None => next.operational.suspensions.delete(&row),
            });
        }
    }
    changes
}

/// Returns the accounts and expected files whose suspension may start or end.
fn affected(before: &View, next: &View, touched: &Touched) -> BTreeSet<ObjectKey> {
    let mut pending = Vec::new();
    for key in touched.keys() {
        let is_stopped = |view: &View| view.disabled_partner_of(key.kind, &key.name).is_some();
        let has_switched = is_stopped(before) != is_stopped(next);
        if has_switched || key.kind == Kind::Transfer {
            pending.push(key.clone());
        }
        if has_switched && key.kind == Kind::Partner {
            pending.extend(next.objects_of_partner(&key.name));
        }
    }

    // An expected file depends on its account or its transfer, and a transfer on the storage of its source.
    let mut keys = BTreeSet::from_iter(touched.keys().cloned());
    while let Some(key) = pending.pop() {
        keys.insert(key.clone());

        let kind = match key.kind {
            Kind::Storage => Kind::Transfer,
            Kind::Account | Kind::Transfer => Kind::ExpectedFile,
            _ => continue,
        };
        pending.extend(next.objects(kind).referrers(&key).map(|name| ObjectKey { kind, name }));
    }

    keys.retain(|key| matches!(key.kind, Kind::Account | Kind::ExpectedFile));
    keys
}

/// Returns `None` if the account or expected file does not exist.
fn should_suspend(view: &View, key: &ObjectKey, at: UnixMillis) -> Option<bool> {
    if key.kind == Kind::ExpectedFile {
        return Some(depends_on_disabled_partner(
            view,
            &view.expected_files.get(&key.name)?.spec,
        ));
    }
    let account = view.accounts.get(&key.name)?;
    // An account that is already locked for inactivity stays locked.
    Some(view.is_partner_disabled(account.spec.partner.as_ref()) && view.exceeded_inactivity(&account, at).is_none())
}

fn depends_on_disabled_partner(view: &View, expected: &ExpectedFile) -> bool {
    let is_stopped = |kind: Kind, name: &Name| view.disabled_partner_of(kind, name).is_some();
    let transfer = expected.transfer.as_deref().and_then(|name| view.transfers.get(name));
    view.is_partner_disabled(expected.partner.as_ref())
        || expected
            .account
            .as_deref()
            .is_some_and(|name| is_stopped(Kind::Account, name))
        || transfer.is_some_and(|transfer| {
            is_stopped(Kind::Transfer, &transfer.name) || is_stopped(Kind::Storage, transfer.spec.source.storage.name())
        })
}
