//! Records the folders and partners that accounts and partners lose, and keeps the files there from other partners.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::catalog::tables::past_use::{LostSource, Membership, PastUse};
use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::{Command, Kind, ObjectKey, StoragePath, TransferMode, View, Violation};
use argosy_model::ids::Name;
use argosy_state_machine::Change;

use super::Touched;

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

    let sources = lost_sources(before, next, touched);
    keys.extend(sources.keys().cloned());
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
            if let Some(partner) = &new
                && old != new
            {
                check_joining(next, command, &key.name, known.partners.iter().chain(&old), partner)?;
            }
            past.follow_partner(old.as_ref(), new.as_ref());

            for folder in sources.get(key).into_iter().flatten() {
                let folder = folder.clone();
                past.lose_source(LostSource { folder, at: command.at });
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

fn partner_of_account(view: &View, key: &ObjectKey) -> Option<Membership> {
    if key.kind != Kind::Account {
        return None;
    }

    let partner = view.partner_of(key.kind, key.name.as_str())?;
    Some(Membership {
        name: partner.name.clone(),
        id: partner.id,
    })
}

/// Returns the sources that the changed transfers no longer have, by the partner whose folders they are.
fn lost_sources(before: &View, next: &View, touched: &Touched) -> BTreeMap<ObjectKey, Vec<StoragePath>> {
    let source_of = |view: &View, name: &Name| {
        let spec = &view.transfers.get(name)?.spec;
        (spec.mode == TransferMode::Deliver).then(|| StoragePath::new(&spec.source.storage, &spec.source.fixed_path()))
    };

    let mut lost = BTreeMap::<ObjectKey, Vec<StoragePath>>::new();
    for key in touched.keys().filter(|key| key.kind == Kind::Transfer) {
        if let Some(old) = source_of(before, &key.name)
            && source_of(next, &key.name).as_ref() != Some(&old)
            && let Some(partner) = next.partner_at(&old)
        {
            let partner = ObjectKey::new(Kind::Partner, &partner.name);
            lost.entry(partner).or_default().push(old);
        }
    }
    lost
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
fn check_joining<'a>(
    view: &View,
    command: &Command,
    account: &Name,
    earlier: impl Iterator<Item = &'a Membership>,
    partner: &Membership,
) -> Result<(), Violation> {
    // A partner that a rollback creates again gets a new ID.
    let mut requests = command.transaction.file_requests.iter();
    let is_rollback = requests.any(|request| matches!(request, FileRequest::Restore(_)));

    for former in earlier.filter(|former| *former != partner) {
        if former.name == partner.name && !is_rollback {
            return Err(Violation::AccountOfDeletedPartner {
                account: account.clone(),
                partner: partner.name.clone(),
            });
        }

        if !view.may_share(&former.name, &partner.name) {
            return Err(Violation::AccountOfOtherPartner {
                account: account.clone(),
                former: former.name.clone(),
                partner: partner.name.clone(),
            });
        }
    }
    Ok(())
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
                if place.overlaps(&released) && !next.may_share(&former.name, partner) {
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
