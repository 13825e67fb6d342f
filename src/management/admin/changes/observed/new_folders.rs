//! Finds the files that an account, a group, an identity provider or a partner gets with a folder that is new to it.
//!
//! A folder is new if the object did not have it, or if its storage gets another location.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use argosy_api::findings::FindingCode as Code;
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::folders::own_mounts;
use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::tables::storage_moves::MovePhase;
use argosy_model::catalog::{
    Group, Kind, Mount, ObjectKey, Ref, Spec, StoragePath, Transaction, USERNAME_PLACEHOLDER, View, inherit,
};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_review::Change;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::Instant;

use super::Observation;
use crate::changes::partner_folders::{CONCURRENT_FOLDERS, is_our_share, until};
use crate::changes::plan::{Preview, preview};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Time for which a review examines the folders of a change.
const REVIEW_TIME: Duration = Duration::from_secs(3);
/// Number of folders that are listed below a new one.
const MAX_LISTINGS: usize = 64;

/// A folder that a change gives to an object.
struct NewFolder {
    key: ObjectKey,
    folder: StoragePath,
    /// Whether its storage gets another location.
    is_relocated: bool,
    /// Whether that is the location from which the storage's files were last moved away.
    is_outdated: bool,
}

/// Why a new folder must be adopted.
enum Obstacle {
    Files,
    /// It is, contains or is owned by the folder of this account or partner, which may have no files yet.
    Used(ObjectKey),
    /// It cannot be listed. The cause is left out, because it can describe a storage that is not the tenant's.
    Unreadable,
    TimedOut,
}

/// Refuses a transaction that gives an object files that exist or may exist, unless the caller adopts them.
pub async fn check(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    let view = api.node.view();
    let mut puts = transaction.puts.iter();
    if caller.adopts_files || api.files.is_none() || !puts.any(|(name, spec)| may_add_folders(&view, name, spec)) {
        return Ok(());
    }

    // Only an authorized change may look into folders. Its proposal reports why this one is not.
    let Ok(Preview { change, .. }) = preview(api, caller, transaction.clone()).boxed().await else {
        return Ok(());
    };
    let [_, visible] = change.visible();

    let folders = new_folders(&change);
    let mut lookups = Vec::new();
    for new in folders.iter().filter(|new| !belongs_to_own_partner(&change, new)) {
        let change = &change;
        let visible = &visible;
        lookups.push(async move {
            let deadline = Instant::now() + limits::FOLDER_DEADLINE;
            Some(new.refusal(&examine(api, change, visible, new, deadline).await?))
        });
    }

    let mut refusals = stream::iter(lookups).buffered(CONCURRENT_FOLDERS);
    while let Some(refusal) = refusals.next().await {
        refusal.map_or(Ok(()), Err)?;
    }
    Ok(())
}

/// Warns of each new folder that must be adopted, unless its object is already `reported`.
pub async fn occupied(api: &AdminApi, change: &Change, visible: &View, reported: &[Observation]) -> Vec<Observation> {
    let deadline = Instant::now() + REVIEW_TIME;
    let reported = BTreeSet::from_iter(reported.iter().map(|found| &found.key));

    let folders = new_folders(change);
    let mut lookups = Vec::new();
    for new in folders.iter().filter(|new| !reported.contains(&new.key)) {
        if visible.contains(new.key.kind, &new.key.name) {
            lookups.push(async move { Some(new.warning(&examine(api, change, visible, new, deadline).await?)) });
        }
    }

    let found: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_FOLDERS).collect().await;
    found.into_iter().flatten().collect()
}

impl NewFolder {
    /// Returns the folder that is listed. That of a template has the folders of all users.
    fn listed(&self) -> StoragePath {
        let is_fixed = |path: &VirtualPath| !path.to_string().contains(USERNAME_PLACEHOLDER);
        let mut ancestors = std::iter::successors(Some(self.folder.path.clone()), VirtualPath::parent);
        StoragePath::new(&self.folder.storage, &ancestors.find(is_fixed).unwrap_or_default())
    }

    fn describe(&self, obstacle: &Obstacle) -> String {
        let mut folder = self.listed().to_string();
        if self.is_relocated {
            folder += " at the storage's new location";
        }

        match obstacle {
            Obstacle::Files => format!("{folder} already has files"),
            Obstacle::Used(other) => format!("{folder} is for the files of {other}"),
            Obstacle::Unreadable | Obstacle::TimedOut => format!("{folder} could not be checked for files"),
        }
    }

    fn refusal(&self, obstacle: &Obstacle) -> Problem {
        let detail = format!("{}, which {} would get", self.describe(obstacle), self.key);
        let alternative = match obstacle {
            Obstacle::Unreadable | Obstacle::TimedOut => "check the storage and the folder",
            _ if self.is_relocated => "choose another location",
            _ => "choose another folder",
        };
        let hint = if self.is_outdated {
            format!(
                "the storage was moved away from there, so those files are out of date; use the location that `argosy storage show {}` has",
                self.folder.storage
            )
        } else {
            format!(
                "{alternative}; if the files are meant for it, adopt them (`--adopt-files`, or the header `Argosy-Adopt-Files: true`)"
            )
        };

        let object = if self.is_relocated {
            ObjectKey::new(Kind::Storage, &self.folder.storage)
        } else {
            self.key.clone()
        };
        Problem::new(ProblemCode::Invalid, detail)
            .with_object(object)
            .with_hint(hint)
    }

    fn warning(&self, obstacle: &Obstacle) -> Observation {
        let effect = match self.key.kind {
            Kind::Partner => "which go with the partner when it is deleted",
            Kind::Account => "which the account gets",
            _ => "which its users get",
        };
        let code = match obstacle {
            Obstacle::TimedOut => Code::NotChecked,
            _ => Code::FilesPresent,
        };

        let clause = format!(
            "{}, {effect}; if they are not meant for it, move them or choose another folder",
            self.describe(obstacle)
        );
        Observation::new(code, &self.key, clause)
    }
}

/// Returns `false` if it is certain, without trying the change, that `new` gives no object a folder.
fn may_add_folders(view: &View, name: &Name, new: &Spec) -> bool {
    let old = view.object(&ObjectKey::new(new.kind(), name)).map(|old| old.spec);
    if let Some(Spec::Storage(old)) = &old
        && let Spec::Storage(new) = new
    {
        return old.location() != new.location();
    }

    let folders = old.as_ref().map(own_folders).unwrap_or_default();
    let groups = old.as_ref().map(groups_of).unwrap_or_default();
    uses_folders(new.kind()) && !(own_folders(new).is_subset(&folders) && groups_of(new).is_subset(&groups))
}

fn uses_folders(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Account | Kind::Group | Kind::IdentityProvider | Kind::Partner
    )
}

/// Returns the folders that `spec` itself names.
fn own_folders(spec: &Spec) -> BTreeSet<StoragePath> {
    match spec {
        Spec::Partner(partner) => partner.locations().collect(),
        _ => own_mounts(spec).map(Mount::location).collect(),
    }
}

fn groups_of(spec: &Spec) -> BTreeSet<Name> {
    let groups = spec.references().into_iter().filter(|key| key.kind == Kind::Group);
    groups.map(|key| key.name).collect()
}

/// Returns the folders for whose files `key` is checked. A group answers for those that its members share, and each
/// member for the one that a template gives to it.
fn folders_of(view: &View, key: &ObjectKey) -> BTreeSet<StoragePath> {
    let Some(spec) = view.object(key).map(|object| object.spec) else {
        return BTreeSet::new();
    };

    let mut folders = own_folders(&spec);
    match &spec {
        Spec::Account(account) => folders.extend(view.personal_folders(&key.name, account)),
        Spec::Group(group) => {
            for template in group.mounts.iter().filter(|mount| mount.is_template()) {
                folders.remove(&template.location());
            }
        }
        Spec::IdentityProvider(_) => {
            let direct: Vec<Ref<Group>> = groups_of(&spec).into_iter().map(Ref::from).collect();
            for group in inherit::groups_from(view, direct.iter()).unwrap_or_default() {
                let templates = group.spec.mounts.iter().filter(|mount| mount.is_template());
                folders.extend(templates.map(Mount::location));
            }
        }
        _ => {}
    }
    folders
}

fn is_relocated(change: &Change, storage: &Name) -> bool {
    let [old, new] = [&change.before, &change.after].map(|view| view.storages.get(storage));
    old.zip(new)
        .is_some_and(|(old, new)| old.spec.location() != new.spec.location())
}

fn returns_to_old_location(change: &Change, storage: &Name) -> bool {
    let latest = change.before.operational.storage_moves.latest(storage);
    let finished = latest.filter(|latest| latest.phase == MovePhase::Switched);
    finished
        .zip(change.after.storages.get(storage))
        .is_some_and(|(finished, new)| finished.from == new.spec.location().to_string())
}

/// Returns the changed objects, the users of relocated storages, and the members of groups that can give them a folder.
fn affected(change: &Change) -> BTreeSet<ObjectKey> {
    let passes_folders_on = |key: &&ObjectKey| {
        let new = change.after.object(key).map(|object| object.spec);
        matches!(key.kind, Kind::Storage | Kind::Group)
            && new.is_some_and(|new| may_add_folders(&change.before, &key.name, &new))
    };

    let mut visited = BTreeSet::new();
    let mut pending = Vec::from_iter(change.keys.iter().filter(passes_folders_on).cloned());
    while let Some(key) = pending.pop() {
        for user in change.after.referrers(&key) {
            if visited.insert(user.clone()) && user.kind == Kind::Group {
                pending.push(user);
            }
        }
    }

    let keys = visited.into_iter().chain(change.keys.iter().cloned());
    keys.filter(|key| uses_folders(key.kind)).collect()
}

/// Returns the folders that `change` gives to each object.
fn new_folders(change: &Change) -> Vec<NewFolder> {
    // The files that a rollback moves back are the object's own.
    let mut restored = Vec::new();
    for request in &change.file_requests {
        if let FileRequest::Restore(id) = request
            && let Some(removal) = change.before.operational.removals.of(*id)
        {
            restored.extend(removal.locations().chain(&removal.shared));
        }
    }

    let mut found = Vec::new();
    for key in affected(change) {
        let mut known = folders_of(&change.before, &key);
        let mut is_examined = false;

        if key.kind == Kind::Partner {
            let members = change.after.objects_of_partner(&key.name);
            let accounts = members.iter().filter(|member| member.kind == Kind::Account);
            known.extend(accounts.flat_map(|account| folders_of(&change.before, account)));
            // The folder of a new partner is examined through its accounts and transfers.
            is_examined = !change.before.contains(key.kind, &key.name) && !members.is_empty();
        }

        for folder in folders_of(&change.after, &key) {
            let is_relocated = is_relocated(change, &folder.storage);
            let mut own = known.iter().chain(restored.iter().copied());

            if is_relocated || !is_examined && !own.any(|outer| folder.is_within(outer)) {
                found.push(NewFolder {
                    key: key.clone(),
                    is_relocated,
                    is_outdated: is_relocated && returns_to_old_location(change, &folder.storage),
                    folder,
                });
            }
        }
    }
    found
}

/// Returns whether an account gets a folder whose files are already those of its partner.
fn belongs_to_own_partner(change: &Change, new: &NewFolder) -> bool {
    if new.key.kind != Kind::Account || new.is_relocated {
        return false;
    }
    let partner = change.after.partner_of(new.key.kind, new.key.name.as_str());
    let owner = change.before.partner_at(&new.folder);
    partner
        .zip(owner)
        .is_some_and(|(partner, owner)| owner.id == partner.id)
}

/// Looks for the files of others in `new`. `visible` is what the caller sees after the change.
async fn examine(
    api: &AdminApi,
    change: &Change,
    visible: &View,
    new: &NewFolder,
    deadline: Instant,
) -> Option<Obstacle> {
    api.files.as_ref()?;

    let found = look_for_files(api, change, &new.listed(), deadline).await;
    if matches!(found, Some(Obstacle::Files)) || new.is_relocated {
        return found;
    }

    let mut others = argosy_review::others_in(visible, &new.key, &new.folder);
    let other = others.find(|other| change.before.contains(other.key.kind, &other.key.name));
    other.map(|other| Obstacle::Used(other.key)).or(found)
}

/// Looks for a file in or below `start`, where its storage is after `change`.
async fn look_for_files(api: &AdminApi, change: &Change, start: &StoragePath, deadline: Instant) -> Option<Obstacle> {
    let files = api.files.as_deref()?;
    let saved = change.before.storages.get(&start.storage);
    let is_new_storage = saved.is_none();

    let saved = if is_relocated(change, &start.storage) {
        None
    } else {
        saved
    };
    let storage = saved.or(change.after.storages.get(&start.storage))?;

    // A login to a server can count as a refused one, and a new address must get no password before the change is made.
    if storage.spec.is_remote() && !(saved.is_some() && is_our_share(&storage.spec)) {
        return Some(Obstacle::Unreadable);
    }

    let mut pending = vec![start.path.clone()];
    for _ in 0..MAX_LISTINGS {
        let folder = pending.pop()?;
        let listing = files.list(Arc::clone(storage), folder.clone(), String::new());
        let listing = match until(deadline, listing).await {
            Ok(listing) => listing,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) if error.kind() == ErrorKind::TimedOut => return Some(Obstacle::TimedOut),
            // The root of a new storage may be created later.
            Err(_) if is_new_storage && storage.spec.posix().is_some() => return None,
            Err(_) => return Some(Obstacle::Unreadable),
        };

        for entry in listing.entries {
            if entry.size.is_some() {
                return Some(Obstacle::Files);
            }
            let Ok(child) = folder.join(entry.name.as_bytes()) else {
                return Some(Obstacle::Unreadable);
            };
            pending.push(child);
        }
    }

    (!pending.is_empty()).then_some(Obstacle::Unreadable)
}
