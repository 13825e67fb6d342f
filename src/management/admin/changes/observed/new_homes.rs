//! Finds the files that an account gets with a new home or template, or a partner with a folder that it starts to own.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::time::Duration;

use argosy_api::findings::FindingCode as Code;
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::{Account, Kind, Mount, ObjectKey, Spec, StoragePath, Transaction, View};
use argosy_model::ids::Name;
use argosy_review::Change;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::Instant;

use super::Observation;
use crate::AdminApi;
use crate::changes::partner_folders::{CONCURRENT_FOLDERS, until};
use crate::changes::plan::{Preview, preview};
use crate::security::authn::Caller;

/// Time allowed for checking all homes of a change.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// Number of folders that are listed in one home.
const MAX_LISTINGS: usize = 64;

/// Refuses a transaction that gives an account existing files, unless the caller adopts them.
pub async fn check(api: &AdminApi, caller: &Caller, transaction: &Transaction) -> Result<(), Problem> {
    let view = api.node.view();
    let has_new_folder = |(name, spec): &(Name, Spec)| {
        let Spec::Account(account) = spec else { return false };
        let known = folders_of(&view, &ObjectKey::new(Kind::Account, name));
        known != folders_of_account(&view, name, account) || known.is_empty()
    };
    if caller.adopts_files || api.files.is_none() || !transaction.puts.iter().any(has_new_folder) {
        return Ok(());
    }

    // Only an authorized change may look into folders. Its proposal reports why this one is not.
    let Ok(Preview { change, .. }) = preview(api, caller, transaction.clone()).boxed().await else {
        return Ok(());
    };

    let deadline = Instant::now() + MAX_WAIT;
    let mut lookups = Vec::new();
    for (key, folder) in new_folders(&change) {
        let partner = change.after.partner_of(key.kind, key.name.as_str());
        let owner = change.before.partner_at(&folder);
        let is_partners_own = partner.is_some_and(|partner| owner.is_some_and(|owner| owner.id == partner.id));

        if key.kind == Kind::Account && !is_partners_own {
            let change = &change;
            lookups.push(async move {
                let found = has_files(api, change, &folder, deadline).await;
                found.unwrap_or(false).then_some((key, folder))
            });
        }
    }

    let found: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_FOLDERS).collect().await;
    let Some((key, folder)) = found.into_iter().flatten().next() else {
        return Ok(());
    };
    let problem = Problem::new(
        ProblemCode::Invalid,
        format!("{folder} already has files, which {key} would get"),
    );
    let hint = "choose another folder; if the files are meant for it, adopt them (`--adopt-files`, or the header `Argosy-Adopt-Files: true`)";
    Err(problem.with_object(key.clone()).with_hint(hint))
}

/// Warns of each new home that has files, or cannot be checked, unless its account is already `reported`.
pub async fn occupied(api: &AdminApi, change: &Change, reported: &[Observation]) -> Vec<Observation> {
    let deadline = Instant::now() + MAX_WAIT;
    let mut lookups = Vec::new();
    for (key, folder) in new_folders(change) {
        if reported.iter().all(|found| found.key != *key) {
            lookups.push(warn_of_files(api, change, key, folder, deadline));
        }
    }

    let found: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_FOLDERS).collect().await;
    found.into_iter().flatten().collect()
}

/// Returns the folders that `change` gives to each of its objects.
fn new_folders(change: &Change) -> Vec<(&ObjectKey, StoragePath)> {
    let restored = Vec::from_iter(change.file_requests.iter().filter_map(|request| match request {
        FileRequest::Restore(id) => change.before.operational.removals.of(*id),
        _ => None,
    }));

    let mut found = Vec::new();
    for key in &change.keys {
        let known = folders_of(&change.before, key);

        for folder in folders_of(&change.after, key) {
            // The files that are moved back are the object's own.
            let mut own = restored
                .iter()
                .flat_map(|removal| removal.locations().chain(&removal.shared));
            let is_known =
                own.any(|outer| folder.is_within(outer)) || known.iter().any(|outer| folder.is_within(outer));

            // The folder of a new partner is examined through its accounts and transfers.
            let is_new_partner = key.kind == Kind::Partner && !change.before.contains(key.kind, &key.name);
            let is_examined = is_new_partner && !change.after.objects_of_partner(&key.name).is_empty();

            if !is_known && !is_examined {
                found.push((key, folder));
            }
        }
    }
    found
}

/// Returns the folders of a partner, or the home and the folders from templates of an account.
fn folders_of(view: &View, key: &ObjectKey) -> BTreeSet<StoragePath> {
    match view.object(key).map(|object| object.spec) {
        Some(Spec::Partner(partner)) => partner.locations().collect(),
        Some(Spec::Account(account)) => folders_of_account(view, &key.name, &account),
        _ => BTreeSet::new(),
    }
}

fn folders_of_account(view: &View, name: &Name, account: &Account) -> BTreeSet<StoragePath> {
    let home = account.home.iter().map(Mount::location);
    home.chain(view.personal_folders(name, account)).collect()
}

async fn warn_of_files(
    api: &AdminApi,
    change: &Change,
    key: &ObjectKey,
    folder: StoragePath,
    deadline: Instant,
) -> Option<Observation> {
    let effect = match key.kind {
        Kind::Partner => "which go with the partner when it is deleted",
        _ => "which the account gets",
    };

    match has_files(api, change, &folder, deadline).await {
        Ok(false) => None,
        Ok(true) => {
            let clause = format!(
                "{folder} already has files, {effect}; if they are not meant for it, move them or choose another folder"
            );
            Some(Observation::new(Code::FilesPresent, key, clause))
        }
        // This omits the cause, which can describe a storage that is not the tenant's.
        Err(_) => {
            let clause = format!("{folder} could not be checked; make sure that it has no files of another user");
            Some(Observation::new(Code::NotChecked, key, clause))
        }
    }
}

/// Returns whether there is a file in or below `home`. Remote servers are not asked.
async fn has_files(api: &AdminApi, change: &Change, home: &StoragePath, deadline: Instant) -> io::Result<bool> {
    let Some(files) = api.files.as_deref() else {
        return Ok(false);
    };

    let saved = change.before.storages.get(&home.storage);
    let storage = saved.or(change.after.storages.get(&home.storage)).cloned();
    let Some(storage) = storage.filter(|storage| !storage.spec.is_remote()) else {
        return Ok(false);
    };

    let mut pending = vec![home.path.clone()];
    for _ in 0..MAX_LISTINGS {
        let Some(folder) = pending.pop() else { break };
        let listing = files.list(storage.clone(), folder.clone(), String::new());
        let listing = match until(deadline, listing).await {
            Err(error) if error.kind() == ErrorKind::NotFound && folder == home.path => return Ok(false),
            // The root of a new storage may not be ready yet.
            Err(_) if saved.is_none() => return Ok(false),
            result => result?,
        };

        for entry in listing.entries {
            if entry.size.is_some() {
                return Ok(true);
            }
            pending.push(folder.join(entry.name.as_bytes()).map_err(io::Error::other)?);
        }
    }

    if pending.is_empty() {
        return Ok(false);
    }
    Err(io::Error::other("the home has too many folders"))
}
