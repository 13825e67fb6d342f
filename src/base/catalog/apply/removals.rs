//! Records what is to be done with the files of a partner or an account, in the change that deletes or restores it.
//!
//! Until a job has done that, no object may start to use its names or folders. So a successor never sees the old files, and
//! the job never takes those of a successor.

use std::collections::{BTreeMap, BTreeSet};

use argosy_model::catalog::folders::deletion::Deletion;
use argosy_model::catalog::folders::{FolderUse, Place, Relation, Role};
use argosy_model::catalog::limits::{MAX_REMOVALS, MAX_TENANT_REMOVALS};
use argosy_model::catalog::tables::removals::{FileRequest, Removal, RemovalState, RemovedFolder};
use argosy_model::catalog::{
    AdminRole, Command, Denial, Kind, Object, ObjectKey, Rejection, Spec, StoragePath, View, Violation, actor_rights,
};
use argosy_model::path::VirtualPath;
use argosy_state_machine::Change;

use super::Touched;
use argosy_model::catalog::tables::LastUse;
use argosy_model::catalog::tables::removals::Identity;
use argosy_model::catalog::{JobId, ObjectId, Transaction};

/// Follows the change from `before` to `next`, and returns the changed rows.
pub(super) fn follow(
    before: &View,
    next: &mut View,
    revision: u64,
    command: &Command,
    touched: &Touched,
) -> Result<Vec<Change>, Rejection> {
    let mut changes = Vec::new();
    if command.transaction.file_requests.is_empty() && touched.is_empty() {
        return Ok(changes);
    }

    follow_storages(before, next, touched, &mut changes)?;
    for request in &command.transaction.file_requests {
        follow_request(before, next, command, *request, &mut changes)?;
    }

    forget_succeeded(before, next, touched, &mut changes);

    let deletion = Deletion { before, after: next };
    let owners = touched.keys().filter(|key| deletion.has_own_files(key));
    let removals = Vec::from_iter(owners.filter_map(|owner| new_removal(deletion, owner, revision, command)));
    check_admission(before, command, &removals)?;
    for removal in removals {
        changes.push(next.operational.removals.save(removal));
    }

    check_successors(before, next, touched)?;
    Ok(changes)
}

/// Returns the work for the files of the deleted `owner`, if there is any.
fn new_removal(deletion: Deletion<'_>, owner: &ObjectKey, revision: u64, command: &Command) -> Option<Removal> {
    let Deletion { before, after } = deletion;
    let id = before.id_of(owner)?;
    let deletes_files = command.transaction.file_requests.contains(&FileRequest::Delete(id));

    let mut removal = Removal {
        id,
        owner: owner.clone(),
        tenant: before.tenant_of(owner),
        revision,
        deleted_at: command.at,
        state: if deletes_files {
            RemovalState::Deleting
        } else {
            RemovalState::Moving
        },
        folders: Vec::new(),
        shared: Vec::new(),
        archives: deletion.archives(owner),
        accounts: Vec::new(),
        past_use: Vec::new(),
        identities: Vec::new(),
    };
    if command.transaction.keeps_identities && owner.kind == Kind::Partner && !deletes_files {
        removal.identities = identities(deletion, owner);
    }

    for key in BTreeSet::from_iter(deletion.members(owner).into_iter().chain([owner.clone()])) {
        let past = before.operational.past_use.get(&key).cloned();
        removal.past_use.extend(past.map(|past| (key, past)));
    }

    for key in deletion
        .members(owner)
        .into_iter()
        .filter(|key| key.kind == Kind::Account)
    {
        removal.accounts.extend(before.id_of(&key).map(|id| (key.name, id)));
    }

    for plan in deletion.plan(owner) {
        let folder = plan.folder;
        if plan.stays.is_none() {
            let base = before.base_of(&folder);
            removal.folders.push(RemovedFolder { folder, base });
        } else if after.storages.contains_key(&folder.storage) {
            removal.shared.push(folder);
        }
    }

    (!removal.is_empty()).then_some(removal)
}

fn identities(deletion: Deletion<'_>, partner: &ObjectKey) -> Vec<Identity> {
    let view = deletion.before;
    let identity = |key: ObjectKey| {
        let last_used = view.last_used.get(&key.name).map(|day| day.0);
        Some(Identity {
            id: view.id_of(&key)?,
            last_used: if key.kind == Kind::Account { last_used } else { None },
            key,
        })
    };

    let mut keys = deletion.members(partner);
    keys.retain(|key| matches!(key.kind, Kind::Account | Kind::Transfer));
    keys.into_iter().chain([partner.clone()]).filter_map(identity).collect()
}

/// Returns the IDs of the objects that `transaction` brings back.
pub(super) fn restored_ids(view: &View, transaction: &Transaction) -> BTreeMap<ObjectKey, ObjectId> {
    let removals = transaction.file_requests.iter().filter_map(|request| match request {
        FileRequest::Restore(id) => view.operational.removals.of(*id),
        FileRequest::Delete(_) | FileRequest::Purge(_) => None,
    });
    let identities = removals.flat_map(|removal| &removal.identities);
    identities.map(|identity| (identity.key.clone(), identity.id)).collect()
}

/// Gives an object that exists again what it had.
fn resume(next: &mut View, identity: &Identity, changes: &mut Vec<Change>) {
    if next.id_of(&identity.key) != Some(identity.id) {
        return;
    }
    if let Some(day) = identity.last_used {
        changes.push(next.last_used.put(identity.key.name.clone(), LastUse(day)));
    }

    let job = JobId::of_object(&identity.key);
    if let Some(mut lease) = next.operational.leases.get(&job).cloned() {
        lease.is_retired = false;
        changes.push(next.operational.leases.put(job, lease));
    }
}

/// Gives up the identities whose names new objects have taken. A new transfer starts only once the old records are gone.
fn forget_succeeded(before: &View, next: &mut View, touched: &Touched, changes: &mut Vec<Change>) {
    let is_new = |key: &ObjectKey| touched.get(key).is_some_and(Option::is_some) && before.id_of(key).is_none();
    if !touched.keys().any(is_new) {
        return;
    }

    for removal in next.operational.removals.clone().values() {
        if removal.identities.iter().any(|identity| is_new(&identity.key)) {
            let mut rest = Removal::clone(removal);
            rest.identities.retain(|identity| !is_new(&identity.key));
            changes.push(next.operational.removals.save(rest));
        }
    }
}

/// Checks that the actor may start the new `removals`, that there is room for them, and that no job is changing their folders.
fn check_admission(view: &View, command: &Command, removals: &[Removal]) -> Result<(), Rejection> {
    for removal in removals {
        // The right to delete an account includes moving its home aside.
        if removal.owner.kind == Kind::Partner || removal.state == RemovalState::Deleting {
            authorize(view, command, removal)?;
        }
    }

    for tenant in BTreeSet::from_iter(removals.iter().map(|removal| &removal.tenant)) {
        let max = if tenant.is_some() {
            MAX_TENANT_REMOVALS
        } else {
            MAX_REMOVALS
        };
        let earlier = view.operational.removals.values();
        if earlier.filter(|other| other.tenant == *tenant).count() >= max {
            return Err(Violation::TooManyRemovals { max }.into());
        }
    }

    Ok(check_no_overlap(view, removals)?)
}

fn check_no_overlap(view: &View, removals: &[Removal]) -> Result<(), Violation> {
    let Some(first) = removals.first() else { return Ok(()) };

    let others = view.operational.removals.values();
    let running = others.filter(|other| other.id != first.id && other.state.changes_folders());
    let busy = places(view, running.flat_map(|other| other.locations()));

    for removal in removals {
        let own = places(view, removal.locations());
        if own.iter().any(|own| busy.iter().any(|other| own.overlaps(other))) {
            let key = removal.owner.clone();
            return Err(Violation::RemovalPending { key });
        }
    }
    Ok(())
}

fn places<'a>(view: &View, folders: impl Iterator<Item = &'a StoragePath>) -> Vec<Place> {
    folders.map(|folder| view.place(folder)).collect()
}

/// Checks that the actor could also reach the files of `removal` through a new account.
fn authorize(view: &View, command: &Command, removal: &Removal) -> Result<(), Rejection> {
    let rights = actor_rights(view, &command.actor, command.at)?;
    if rights.role >= AdminRole::Owner {
        return Ok(());
    }
    if !rights.may_write(removal.owner.kind) || !removal.is_visible_to(view, &rights) {
        return Err(Violation::NoKeptFiles.into());
    }
    let tenant = rights.tenants.as_ref().and(removal.tenant.as_ref());
    let tenant = tenant.and_then(|name| view.tenants.get(name));
    let is_granted = |key: &ObjectKey| tenant.is_some_and(|it| it.spec.locations().any(|at| at.storage == key.name));

    let folders = removal.locations().chain(removal.archives.iter().map(|(_, base)| base));
    let mut restricted = folders.flat_map(|folder| view.restricted_storages(folder));
    match restricted.find(|key| !is_granted(key)) {
        Some(target) => {
            let key = removal.owner.clone();
            Err(Denial::Restricted { key, target }.into())
        }
        None => Ok(()),
    }
}

/// Starts to purge or to restore the files of a partner or an account that was deleted earlier.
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

    let key = removal.owner.clone();
    match (removal.state, state) {
        (RemovalState::Kept, _) | (RemovalState::Moving, RemovalState::Restoring) => {}
        _ => return Err(Violation::RemovalPending { key }.into()),
    }

    if state == RemovalState::Restoring {
        check_no_overlap(before, std::slice::from_ref(&removal))?;
        for RemovedFolder { folder, .. } in &removal.folders {
            let mut tenants = next.tenants.values().filter(|tenant| tenant.spec.contains(folder));
            let foreign = tenants.find(|tenant| removal.tenant.as_ref().is_some_and(|own| *own != tenant.name));
            let foreign = foreign.map(|tenant| ObjectKey::new(Kind::Tenant, &tenant.name));
            if let Some(by) = before.other_user(folder).or(foreign) {
                let folder = folder.clone();
                return Err(Violation::RestoredFolderTaken { folder, by }.into());
            }
        }
    }

    for identity in std::mem::take(&mut removal.identities) {
        resume(next, &identity, changes);
    }

    removal.state = state;
    removal.shared.clear();
    changes.push(next.operational.removals.save(removal));
    Ok(())
}

/// Rejects an object that would take a name or a folder under which a deleted partner or account still has files.
fn check_successors(before: &View, next: &View, touched: &Touched) -> Result<(), Violation> {
    // The owner of files that are being restored exists again, so its folders can be used like those of any other.
    let is_guarded = |removal: &Removal| match removal.state {
        RemovalState::Moving | RemovalState::Deleting => true,
        RemovalState::Kept | RemovalState::Purging => !removal.shared.is_empty(),
        RemovalState::Restoring => false,
    };
    let guarded = Vec::from_iter(next.operational.removals.values().filter(|removal| is_guarded(removal)));
    if guarded.is_empty() {
        return Ok(());
    }

    // A group can give an account the folder of an earlier one of that name, without a change to the account.
    let mut namesakes = Vec::new();
    if touched.keys().any(|key| key.kind == Kind::Group) {
        let names = guarded.iter().flat_map(|removal| &removal.accounts);
        namesakes.extend(names.map(|(name, _)| ObjectKey::new(Kind::Account, name)));
    }

    let mut successors = Vec::new();
    for key in namesakes.iter().filter(|key| !touched.contains_key(*key)) {
        if let Some(account) = next.object(key) {
            successors.extend(Successor::new(before, next, key, &account));
        }
    }
    for (key, put) in touched {
        successors.extend(
            put.as_ref()
                .and_then(|put| Successor::new(before, next, key, &put.object)),
        );
    }
    if successors.is_empty() {
        return Ok(());
    }

    for removal in guarded {
        let moved = places(next, removal.locations());
        let shared = places(next, removal.shared.iter());

        for successor in &successors {
            let key = || successor.key.clone();
            let has_old_name = successor.has_name_of(removal);
            let is_heir = has_old_name || successor.is_of_partner;

            let is_early = successor.is_new && has_old_name || moved.iter().any(|at| successor.reaches(at, is_heir));
            if removal.state.changes_folders() && is_early {
                return Err(Violation::RemovalPending { key: key() });
            }

            let mut withheld = removal.shared.iter().zip(&shared);
            if is_heir && let Some((folder, _)) = withheld.find(|(_, at)| successor.reaches(at, true)) {
                let folder = folder.clone();
                return Err(Violation::FolderWithheld { key: key(), folder });
            }
        }
    }

    Ok(())
}

/// An object that is new, or has new folders.
struct Successor<'a> {
    key: &'a ObjectKey,
    is_new: bool,
    is_of_partner: bool,
    /// The new folders, each with whether its subfolders are used.
    added: Vec<(Place, bool)>,
}

impl<'a> Successor<'a> {
    fn new(before: &View, next: &View, key: &'a ObjectKey, object: &Object<Spec>) -> Option<Self> {
        let folders = |view: &View, spec: &Spec| {
            let mut folders = spec.folders();
            match spec {
                Spec::Account(account) => {
                    let personal = view.personal_folders(&key.name, account).into_iter();
                    folders.extend(personal.map(|folder| FolderUse::new(Role::Mount, folder)));
                }
                Spec::Storage(_) => {
                    let root = StoragePath::new(&key.name, &VirtualPath::root());
                    folders.push(FolderUse::new(Role::Root, root));
                }
                // A template gives a folder only to the account of that name.
                Spec::Group(group) => {
                    let templates = Vec::from_iter(group.mounts.iter().filter(|mount| mount.is_template()));
                    folders.retain(|used| templates.iter().all(|mount| mount.location() != used.folder));
                }
                _ => {}
            }
            folders
        };

        // Ignore the old version of an object that joins a partner, because it gives the partner all its folders.
        let partner = object.spec.partner();
        let old = before
            .object(key)
            .filter(|old| partner.is_none() || old.spec.partner() == partner);
        let known = old.map(|old| folders(before, &old.spec)).unwrap_or_default();
        let added = folders(next, &object.spec)
            .into_iter()
            .filter(|used| !known.contains(used));

        let successor = Self {
            key,
            is_new: before.id_of(key) != Some(object.id),
            is_of_partner: partner.is_some() || key.kind == Kind::Partner,
            added: added
                .map(|used| (next.place(&used.folder), used.is_recursive))
                .collect(),
        };
        (successor.is_new || !successor.added.is_empty()).then_some(successor)
    }

    fn has_name_of(&self, removal: &Removal) -> bool {
        let name = &self.key.name;
        match self.key.kind {
            Kind::Account => removal.accounts.iter().any(|(old, _)| old == name),
            Kind::Transfer => removal.archives.iter().any(|(old, _)| old == name),
            _ => *self.key == removal.owner,
        }
    }

    /// Returns whether a new folder is in `folder`, or contains it if that counts.
    fn reaches(&self, folder: &Place, counts_parents: bool) -> bool {
        self.added
            .iter()
            .any(|(place, is_recursive)| match folder.relation(place) {
                Some(Relation::Same | Relation::Below) => true,
                Some(Relation::Above) => counts_parents && *is_recursive,
                None => false,
            })
    }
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
            rest.folders.retain(|removed| removed.folder.storage != key.name);
            rest.archives.retain(|(_, base)| base.storage != key.name);
            rest.shared.retain(|folder| folder.storage != key.name);
            if rest == **removal {
                continue;
            }

            if removal.state != RemovalState::Kept && removal.error(before).is_none() {
                return Err(Violation::RemovalPending { key: key.clone() });
            }
            if put.is_none() {
                changes.push(next.operational.removals.save(rest));
            }
        }
    }

    Ok(())
}
