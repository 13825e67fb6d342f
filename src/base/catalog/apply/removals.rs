//! Records what is to be done with the files of a partner, in the change that deletes or restores it.
//!
//! Until a job has done that, no object may start to use the partner's names or folders. So a successor never sees the
//! old files, and the job never takes those of a successor.

use std::collections::BTreeMap;

use argosy_model::catalog::limits::{MAX_FORMER_FOLDERS, MAX_REMOVALS, MAX_TENANT_REMOVALS};
use argosy_model::catalog::partner_folders::{self, FolderUsers, PartnerFolder, is_named_after, is_within};
use argosy_model::catalog::tables::removals::{FileRequest, FormerFolders, Removal, RemovalState, RemovedFolder};
use argosy_model::catalog::{
    AdminRole, Command, Denial, Kind, Object, ObjectKey, Partner, Rejection, Spec, StoragePath, View, Violation,
    actor_rights,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_state_machine::Change;

use super::Touched;

/// Follows the change from `before` to `next`, and returns the changed rows.
pub(super) fn follow(
    before: &View,
    next: &mut View,
    revision: u64,
    command: &Command,
    touched: &Touched,
) -> Result<Vec<Change>, Rejection> {
    let mut changes = Vec::new();
    let is_unused = before.partners.is_empty() && before.operational.removals.is_empty();
    if command.transaction.partner_files.is_empty() && (is_unused || touched.is_empty()) {
        return Ok(changes);
    }
    follow_storages(before, next, touched, &mut changes)?;
    follow_former_folders(before, next, touched, &mut changes);
    for request in &command.transaction.partner_files {
        follow_request(before, next, command, *request, &mut changes)?;
    }
    changes.extend(follow_deletions(before, next, revision, command, touched)?);
    check_successors(before, next, revision, touched)?;
    Ok(changes)
}

/// Records the work for each partner that `command` deletes.
fn follow_deletions(
    before: &View,
    next: &mut View,
    revision: u64,
    command: &Command,
    touched: &Touched,
) -> Result<Vec<Change>, Rejection> {
    let mut changes = Vec::new();

    let deleted = touched
        .iter()
        .filter(|(key, put)| key.kind == Kind::Partner && put.is_none());
    let deleted = Vec::from_iter(deleted.filter_map(|(key, _)| before.partners.get(&key.name)));
    if deleted.is_empty() {
        return Ok(changes);
    }

    let remaining = next.clone();
    let users = FolderUsers::new(&remaining);
    for partner in deleted {
        let removal = new_removal(before, &remaining, &users, partner, revision, command);
        if next.operational.former_folders.contains_key(&partner.name) {
            changes.push(next.operational.former_folders.delete(&partner.name));
        }

        if !removal.is_empty() {
            authorize(before, command, &removal)?;
            check_admission(before, &removal)?;
            changes.push(next.operational.removals.save(removal));
        }
    }

    Ok(changes)
}

fn new_removal(
    before: &View,
    next: &View,
    users: &FolderUsers<'_>,
    partner: &Object<Partner>,
    revision: u64,
    command: &Command,
) -> Removal {
    let mut removal = Removal {
        id: partner.id,
        partner: partner.name.clone(),
        tenant: partner.spec.tenant.as_deref().cloned(),
        revision,
        deleted_at: command.at,
        state: RemovalState::Moving,
        folders: Vec::new(),
        shared: Vec::new(),
        archives: Vec::new(),
        accounts: Vec::new(),
    };

    if command
        .transaction
        .partner_files
        .contains(&FileRequest::Delete(partner.id))
    {
        removal.state = RemovalState::Deleting;
    }

    for key in before.objects_of_partner(&partner.name) {
        if next.contains(key.kind, &key.name) {
            continue;
        }

        if key.kind == Kind::Account {
            removal
                .accounts
                .extend(before.id_of(&key).map(|id| (key.name.clone(), id)));
        } else if key.kind == Kind::Transfer
            && let Some(transfer) = before.transfers.get(&key.name)
            && transfer.spec.uses_default_archive()
            && let Some(base) = transfer.spec.default_archive_base(before)
            && users.storage_obstacle(before, &base).is_none()
        {
            removal.archives.push((key.name.clone(), base));
        }
    }

    for plan in users.plan(before, partner) {
        let folder = plan.folder;
        if plan.stays.is_none() {
            let base = partner_folders::base_of(before, &folder.location);
            removal.folders.push(RemovedFolder { folder, base });
        } else if folder.ownership.is_some()
            && next.storages.contains_key(&folder.location.storage)
            && has_name_of(before, &folder.location, &removal)
        {
            removal.shared.push(folder.location);
        }
    }

    removal
}

/// Returns whether `location` is named after the deleted partner or one of its accounts.
fn has_name_of(view: &View, location: &StoragePath, removal: &Removal) -> bool {
    let mut names = removal.accounts.iter().map(|(name, _)| name).chain([&removal.partner]);
    names.any(|name| is_named_after(view, location, name))
}

/// Checks that there is room for a new `removal`, and that no job is changing its folders.
fn check_admission(view: &View, removal: &Removal) -> Result<(), Violation> {
    let earlier = &view.operational.removals;
    let max = if removal.tenant.is_some() {
        MAX_TENANT_REMOVALS
    } else {
        MAX_REMOVALS
    };
    if earlier.values().filter(|other| other.tenant == removal.tenant).count() >= max {
        return Err(Violation::TooManyRemovals { max });
    }
    check_no_overlap(view, removal)
}

fn check_no_overlap(view: &View, removal: &Removal) -> Result<(), Violation> {
    let others = view.operational.removals.values();
    let running = others.filter(|other| other.id != removal.id && other.state.changes_folders());
    for other in running.flat_map(|other| other.locations()) {
        if removal
            .locations()
            .any(|own| is_within(view, own, other) || is_within(view, other, own))
        {
            let key = ObjectKey::new(Kind::Partner, &removal.partner);
            return Err(Violation::PartnerFilesPending { key });
        }
    }
    Ok(())
}

/// Checks that the actor could also reach the files of `removal` through a new account.
fn authorize(view: &View, command: &Command, removal: &Removal) -> Result<(), Rejection> {
    let rights = actor_rights(view, &command.actor, command.at)?;
    if rights.role >= AdminRole::Owner {
        return Ok(());
    }
    if !rights.may_write(Kind::Partner) || !removal.is_visible_to(view, &rights) {
        return Err(Violation::NoKeptFiles.into());
    }
    let tenant = rights.tenants.as_ref().and(removal.tenant.as_ref());
    let tenant = tenant.and_then(|name| view.tenants.get(name));
    for storage in view.storages.values().filter(|storage| storage.spec.restricted) {
        let is_granted = tenant.is_some_and(|tenant| tenant.spec.locations().any(|at| at.storage == storage.name));
        let root = StoragePath::new(&storage.name, &VirtualPath::root());
        let mut locations = removal.locations().chain(removal.archives.iter().map(|(_, base)| base));
        if !is_granted && locations.any(|location| is_within(view, location, &root)) {
            let key = ObjectKey::new(Kind::Partner, &removal.partner);
            let target = ObjectKey::new(Kind::Storage, &storage.name);
            return Err(Denial::Restricted { key, target }.into());
        }
    }
    Ok(())
}

/// Starts to purge or to restore the files of a partner that was deleted earlier.
fn follow_request(
    before: &View,
    next: &mut View,
    command: &Command,
    request: FileRequest,
    changes: &mut Vec<Change>,
) -> Result<(), Rejection> {
    let (id, state) = match request {
        FileRequest::Delete(_) => return Ok(()),
        FileRequest::Purge(id) => (id, RemovalState::Purging),
        FileRequest::Restore(id) => (id, RemovalState::Restoring),
    };

    let mut removal = match next.operational.removals.of(id) {
        Some(removal) => Removal::clone(removal),
        None if state == RemovalState::Restoring => return Ok(()),
        None => return Err(Violation::NoKeptFiles.into()),
    };
    authorize(before, command, &removal)?;

    let key = ObjectKey::new(Kind::Partner, &removal.partner);
    match (removal.state, state) {
        (RemovalState::Kept, _) | (RemovalState::Moving, RemovalState::Restoring) => {}
        _ => return Err(Violation::PartnerFilesPending { key }.into()),
    }

    if state == RemovalState::Restoring {
        check_no_overlap(before, &removal)?;
        let users = FolderUsers::new(before);
        for RemovedFolder { folder, .. } in &removal.folders {
            let mut tenants = next
                .tenants
                .values()
                .filter(|tenant| tenant.spec.contains(&folder.location));
            let foreign = tenants.find(|tenant| removal.tenant.as_ref().is_some_and(|own| *own != tenant.name));
            let foreign = foreign.map(|tenant| ObjectKey::new(Kind::Tenant, &tenant.name));
            if let Some(by) = users.user_of(folder).or(foreign) {
                let folder = folder.location.clone();
                return Err(Violation::RestoredFolderTaken { folder, by }.into());
            }
        }

        // Remember the folders as the partner's, because the rollback may not restore the objects that used them.
        let folders = removal.folders.iter().map(|removed| removed.folder.clone());
        changes.push(remember(next, &removal.partner, folders.collect()));
    }

    removal.state = state;
    removal.shared.clear();
    changes.push(next.operational.removals.save(removal));
    Ok(())
}

/// Rejects an object that would take a name or a folder under which a deleted partner still has files.
fn check_successors(before: &View, next: &View, revision: u64, touched: &Touched) -> Result<(), Violation> {
    let removals = next.operational.removals.values();
    let guarded =
        Vec::from_iter(removals.filter(|removal| removal.state.changes_folders() || !removal.shared.is_empty()));
    if guarded.is_empty() {
        return Ok(());
    }

    for (key, put) in touched {
        let Some(put) = put else { continue };

        let is_new = put.object.id.first_revision() == revision;
        let partner = put.object.spec.partner();

        // Ignore the old version of an object that joins a partner, because it gives the partner all its folders.
        let old = before
            .object(key)
            .filter(|old| partner.is_none() || old.spec.partner() == partner);
        let old = old.map(|old| partner_folders::locations(before, &old));
        let mut added = partner_folders::locations(next, &put.object);
        added.retain(|location| old.as_ref().is_none_or(|old| !old.contains(location)));

        for removal in &guarded {
            if removal.state == RemovalState::Restoring {
                // The partner exists again, so its folders can be used like those of any other.
                continue;
            }

            let has_old_name = match key.kind {
                Kind::Partner => key.name == removal.partner,
                Kind::Account => removal.accounts.iter().any(|(name, _)| *name == key.name),
                Kind::Transfer => removal.archives.iter().any(|(name, _)| *name == key.name),
                _ => false,
            };

            let reaches = |folder: &StoragePath| {
                added.iter().any(|location| {
                    is_within(next, location, folder)
                        || is_within(next, folder, location) && has_name_of(next, location, removal)
                })
            };

            if removal.state.changes_folders() && (is_new && has_old_name || removal.locations().any(reaches)) {
                return Err(Violation::PartnerFilesPending { key: key.clone() });
            }

            if (partner.is_some() || has_old_name)
                && let Some(folder) = removal.shared.iter().find(|folder| reaches(folder))
            {
                let key = key.clone();
                let folder = folder.clone();
                return Err(Violation::PartnerFilesRemain { key, folder });
            }
        }
    }

    Ok(())
}

/// Keeps a storage in place while a job works on it, unless that job fails, and forgets the folders of a deleted one.
fn follow_storages(
    before: &View,
    next: &mut View,
    touched: &Touched,
    changes: &mut Vec<Change>,
) -> Result<(), Violation> {
    for (key, put) in touched.iter().filter(|(key, _)| key.kind == Kind::Storage) {
        let old = before.storages.get(&key.name).map(|storage| storage.spec.location());
        if old.is_none() || old == next.storages.get(&key.name).map(|storage| storage.spec.location()) {
            continue;
        }

        for removal in next.operational.removals.clone().values() {
            let mut rest = Removal::clone(removal);
            rest.folders
                .retain(|removed| removed.folder.location.storage != key.name);
            rest.archives.retain(|(_, base)| base.storage != key.name);
            rest.shared.retain(|folder| folder.storage != key.name);
            if rest == **removal {
                continue;
            }

            if removal.state != RemovalState::Kept && removal.error(before).is_none() {
                return Err(Violation::PartnerFilesPending { key: key.clone() });
            }
            if put.is_none() {
                changes.push(next.operational.removals.save(rest));
            }
        }
    }

    Ok(())
}

/// Adds to the former folders of `partner`.
fn remember(next: &mut View, partner: &Name, folders: Vec<PartnerFolder>) -> Change {
    let table = &mut next.operational.former_folders;
    let mut former = table.get(partner).cloned().unwrap_or_default().0;
    former.retain(|known| !folders.contains(known));
    former.extend(folders);
    former.drain(..former.len().saturating_sub(MAX_FORMER_FOLDERS));
    table.put(partner.clone(), FormerFolders(former))
}

/// Remembers the folders that the objects of a partner give up, until another object takes them over. So its files go
/// with it even if its accounts were deleted first.
fn follow_former_folders(before: &View, next: &mut View, touched: &Touched, changes: &mut Vec<Change>) {
    let mut given_up: BTreeMap<Name, Vec<PartnerFolder>> = BTreeMap::new();
    for (key, put) in touched {
        let Some(partner) = before.objects(key.kind).partner(key.name.as_str()) else {
            continue;
        };
        let Some(old) = before.object(key) else { continue };

        let current = put
            .as_ref()
            .map(|put| partner_folders::of_object(next, &partner, &put.object));
        for folder in partner_folders::of_object(before, &partner, &old) {
            let is_kept = current.iter().flatten().any(|kept| kept.location == folder.location);
            // A folder that an edit drops is remembered only if it has the partner's name. Any other may have been
            // mounted by mistake.
            let is_own = put.is_none() || is_named_after(before, &folder.location, &partner);
            if folder.ownership.is_some() && is_own && !is_kept {
                given_up.entry(partner.clone()).or_default().push(folder);
            }
        }
    }

    for (partner, folders) in given_up {
        changes.push(remember(next, &partner, folders));
    }

    if next.operational.former_folders.is_empty() {
        return;
    }

    let mut homes: BTreeMap<StoragePath, Option<&Name>> = BTreeMap::new();
    for put in touched.values().flatten() {
        if let Spec::Account(account) = &put.object.spec
            && let Some(home) = &account.home
        {
            homes.insert(home.location(), account.partner.as_deref());
        }
    }

    for (partner, former) in next.operational.former_folders.clone().iter() {
        let is_still_own = |folder: &&PartnerFolder| {
            next.storages.contains_key(&folder.location.storage)
                && homes.get(&folder.location).is_none_or(|owner| *owner == Some(partner))
        };
        let rest = Vec::from_iter(former.0.iter().filter(is_still_own).cloned());
        if rest.len() < former.0.len() {
            changes.push(
                next.operational
                    .former_folders
                    .put(partner.clone(), FormerFolders(rest)),
            );
        }
    }
}
