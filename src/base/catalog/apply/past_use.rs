//! Records the folders and partners that accounts and partners lose, and keeps the files there from other partners.

use std::collections::BTreeSet;

use argosy_model::catalog::tables::past_use::PastUse;
use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::{Command, Kind, ObjectKey, View, Violation};
use argosy_model::ids::Name;
use argosy_state_machine::Change;

use super::Touched;
use crate::rules::crossing::may_share;

/// Follows the change from `before` to `next`, and returns the changed rows.
pub(super) fn follow(
    before: &View,
    next: &mut View,
    command: &Command,
    touched: &Touched,
) -> Result<Vec<Change>, Violation> {
    let mut changes = restore(before, next, command);

    let mut keys = members_of_changed_groups(before, next, touched);
    keys.extend(touched.keys().cloned());
    keys.retain(|key| matches!(key.kind, Kind::Account | Kind::Partner));

    for key in &keys {
        let known = next.operational.past_use.get(key).cloned().unwrap_or_default();
        if known == PastUse::default() && !before.contains(key.kind, &key.name) {
            continue;
        }

        let mut past = PastUse::default();
        if next.contains(key.kind, &key.name) {
            past = known.clone();
            past.follow_folders(before.held_folders(key), &next.held_folders(key));

            let old = partner_of_account(before, key);
            let new = partner_of_account(next, key);
            past.follow_partner(old.as_ref(), new.as_ref());
            if let Some(partner) = new
                && old.as_ref() != Some(&partner)
            {
                check_joining(next, &key.name, &past, partner)?;
            }
        }

        if past == known {
            continue;
        }
        changes.push(if past == PastUse::default() {
            next.operational.past_use.delete(key)
        } else {
            next.operational.past_use.put(key.clone(), past)
        });
    }

    check_adoptions(before, next, &keys)?;
    Ok(changes)
}

fn partner_of_account(view: &View, key: &ObjectKey) -> Option<Name> {
    match key.kind {
        Kind::Account => view.objects(key.kind).partner(key.name.as_str()),
        _ => None,
    }
}

/// Gives the objects that a rollback creates again the rows that they had.
fn restore(before: &View, next: &mut View, command: &Command) -> Vec<Change> {
    let requests = command.transaction.file_requests.iter();
    let removals = requests.filter_map(|request| match request {
        FileRequest::Restore(id) => before.operational.removals.of(*id),
        FileRequest::Delete(_) | FileRequest::Purge(_) => None,
    });

    let mut changes = Vec::new();
    for (key, past) in removals.flat_map(|removal| &removal.past_use) {
        if next.contains(key.kind, &key.name) && !before.contains(key.kind, &key.name) {
            changes.push(next.operational.past_use.put(key.clone(), past.clone()));
        }
    }
    changes
}

/// Returns the direct and indirect members of the groups whose change can take a folder from them.
fn members_of_changed_groups(before: &View, next: &View, touched: &Touched) -> BTreeSet<ObjectKey> {
    let takes_folders = |key: &&ObjectKey| {
        let Some(old) = before.groups.get(&key.name) else {
            return false;
        };
        let Some(new) = next.groups.get(&key.name) else {
            return true;
        };

        let has_templates = old.spec.mounts.iter().any(|mount| mount.is_template());
        let has_same_mounts = old.spec.mounts == new.spec.mounts && old.spec.grants == new.spec.grants;
        old.spec.groups != new.spec.groups || has_templates && !has_same_mounts
    };

    let groups = touched.keys().filter(|key| key.kind == Kind::Group);
    let mut pending = Vec::from_iter(groups.filter(takes_folders).cloned());

    let mut members = BTreeSet::new();
    while let Some(group) = pending.pop() {
        for member in before.referrers(&group) {
            if members.insert(member.clone()) && member.kind == Kind::Group {
                pending.push(member);
            }
        }
    }
    members
}

/// Refuses to let `account` take the files of its earlier partners to `partner`.
fn check_joining(view: &View, account: &Name, past: &PastUse, partner: Name) -> Result<(), Violation> {
    match past.partners.iter().find(|former| !may_share(view, former, &partner)) {
        Some(former) => Err(Violation::AccountOfOtherPartner {
            account: account.clone(),
            former: former.clone(),
            partner,
        }),
        None => Ok(()),
    }
}

/// Refuses to let a partner among `keys` start to own a folder that another has owned.
fn check_adoptions(before: &View, next: &View, keys: &BTreeSet<ObjectKey>) -> Result<(), Violation> {
    let mut adopted = Vec::new();
    for key in keys.iter().filter(|key| key.kind == Kind::Partner) {
        let known = before.held_folders(key);
        for held in next.held_folders(key).into_iter().filter(|held| !known.contains(held)) {
            adopted.push((&key.name, next.place(&held.folder), held.folder));
        }
    }
    if adopted.is_empty() {
        return Ok(());
    }

    let rows = next.operational.past_use.iter();
    for (former, past) in rows.filter(|(key, _)| key.kind == Kind::Partner) {
        for released in past.folders.iter().map(|held| next.place(&held.folder)) {
            for (partner, place, folder) in &adopted {
                if place.overlaps(&released) && !may_share(next, &former.name, partner) {
                    return Err(Violation::FolderOfOtherPartner {
                        partner: Name::clone(partner),
                        folder: folder.clone(),
                        former: former.name.clone(),
                    });
                }
            }
        }
    }
    Ok(())
}
