//! Warns of the files that an account gets with a new home or template, or a partner with a folder that it starts to own.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::time::Duration;

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::{Kind, Mount, ObjectKey, Spec, StoragePath, View};
use argosy_review::Change;
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::Observation;
use crate::AdminApi;
use crate::changes::partner_folders::{CONCURRENT_FOLDERS, until};

/// Time allowed for checking all homes of a change.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// Number of folders that are listed in one home.
const MAX_LISTINGS: usize = 64;

/// Warns of each new home that has files, or cannot be checked, unless its account is already `reported`.
pub async fn occupied(api: &AdminApi, change: &Change, reported: &[Observation]) -> Vec<Observation> {
    let deadline = Instant::now() + MAX_WAIT;
    let restored = Vec::from_iter(change.file_requests.iter().filter_map(|request| match request {
        FileRequest::Restore(id) => change.before.operational.removals.of(*id),
        _ => None,
    }));

    let mut lookups = Vec::new();
    for key in change
        .keys
        .iter()
        .filter(|key| reported.iter().all(|found| found.key != **key))
    {
        let known = folders_of(&change.before, key);

        for folder in folders_of(&change.after, key) {
            // The files that are moved back are the object's own.
            let mut own = restored
                .iter()
                .flat_map(|removal| removal.locations().chain(&removal.shared));
            let is_known = known.contains(&folder) || own.any(|outer| folder.is_within(outer));

            // The folder of a new partner is examined through its accounts and transfers.
            let is_new_partner = key.kind == Kind::Partner && !change.before.contains(key.kind, &key.name);
            let is_examined = is_new_partner && !change.after.objects_of_partner(&key.name).is_empty();

            if !is_known && !is_examined {
                lookups.push(warn_of_files(api, &change.before, key, folder, deadline));
            }
        }
    }

    let found: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_FOLDERS).collect().await;
    found.into_iter().flatten().collect()
}

/// Returns the folders of a partner, or the home and the folders from templates of an account.
fn folders_of(view: &View, key: &ObjectKey) -> BTreeSet<StoragePath> {
    match view.object(key).map(|object| object.spec) {
        Some(Spec::Partner(partner)) => partner.locations().collect(),
        Some(Spec::Account(account)) => {
            let home = account.home.iter().map(Mount::location);
            home.chain(view.personal_folders(&key.name, &account)).collect()
        }
        _ => BTreeSet::new(),
    }
}

async fn warn_of_files(
    api: &AdminApi,
    view: &View,
    key: &ObjectKey,
    folder: StoragePath,
    deadline: Instant,
) -> Option<Observation> {
    let effect = match key.kind {
        Kind::Partner => "which go with the partner when it is deleted",
        _ => "which the account gets",
    };

    match has_files(api, view, &folder, deadline).await {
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

/// Returns whether there is a file in or below `home`. Remote servers and storages that `view` lacks are not asked.
async fn has_files(api: &AdminApi, view: &View, home: &StoragePath, deadline: Instant) -> io::Result<bool> {
    let Some(files) = api.files.as_deref() else {
        return Ok(false);
    };

    let storage = view.storages.get(&home.storage).cloned();
    let Some(storage) = storage.filter(|storage| !storage.spec.is_remote()) else {
        return Ok(false);
    };

    let mut pending = vec![home.path.clone()];
    for _ in 0..MAX_LISTINGS {
        let Some(folder) = pending.pop() else { break };
        let listing = files.list(storage.clone(), folder.clone(), String::new());
        let listing = match until(deadline, listing).await {
            Err(error) if error.kind() == ErrorKind::NotFound && folder == home.path => return Ok(false),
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
