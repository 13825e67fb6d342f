//! Erases every copy of a file that we have, and names those that we cannot reach.

use std::collections::{BTreeMap, BTreeSet};

use argosy_api::archive::{EraseFiles, Erasure, FileResult};
use argosy_api::{Problem, ProblemCode};
use argosy_catalog::rules::files::FileAccess;
use argosy_events::Event;
use argosy_events::tracking::{TrackedFile, Tracking};
use argosy_model::catalog::archive::{DAY, day_of};
use argosy_model::catalog::{StoragePath, View};
use argosy_vfs::VfsError;
use argosy_vfs::archive::{ArchiveSearch, is_archived};
use futures_util::FutureExt;

use super::{check_archived, gaps, result_at, search};
use crate::request::dispatch::Call;
use crate::routes::activity::events::search_failed;
use crate::routes::activity::file::viewer;
use crate::routes::storages::file::{admin_files, check, describe, record, to_problem};
use crate::security::tenants::redact_file;

/// Maximum number of archived copies that one request erases.
const MAX_COPIES: usize = 10_000;

/// The copies on our own storages, each with the tracking ID that it must have unless it is in the archive.
type Copies = BTreeMap<StoragePath, Option<String>>;

pub(super) async fn erase(call: Call, EraseFiles { selection }: EraseFiles) -> Result<Erasure, Problem> {
    call.confirm_role().await?;

    let mut ids = BTreeSet::from_iter(selection.ids.iter().map(|id| id.to_lowercase()));
    let mut copies = Copies::new();
    for location in &selection.files {
        ids.extend(check_archived(&call, location, FileAccess::Delete)?.tracking_id);
        copies.insert(location.clone(), None);
    }

    let mut unreachable = BTreeSet::new();
    let archived_ids = add_archived(&call, &ids, &mut copies, &mut unreachable).await?;
    for id in &ids {
        match call
            .audit()?
            .index
            .file(viewer(&call), id)
            .await
            .map_err(search_failed)?
        {
            Some(mut file) => {
                redact_file(&call.caller, &call.view(), &mut file);
                add_tracked(&call.node.view(), &file, &mut copies, &mut unreachable);
            }
            None if archived_ids.contains(id) => {
                unreachable.insert(format!("the audit log no longer says where copies of {id} have gone"));
            }
            None => {
                return Err(Problem::new(
                    ProblemCode::NotFound,
                    format!("no file has the tracking ID {id}"),
                ));
            }
        }
    }

    let mut files = Vec::new();
    for (location, id) in copies {
        unreachable.insert(format!(
            "any backup, snapshot or earlier object version of storage {}",
            location.storage
        ));
        files.extend(
            erase_copy(&call, location, id.as_deref(), selection.dry_run)
                .boxed()
                .await,
        );
    }

    let unreachable = unreachable.into_iter().collect();
    Ok(Erasure { files, unreachable })
}

/// Adds the copies of `ids` in the archive, and returns the IDs that have any. The audit index knows only some of them.
async fn add_archived(
    call: &Call,
    ids: &BTreeSet<String>,
    copies: &mut Copies,
    unreachable: &mut BTreeSet<String>,
) -> Result<BTreeSet<String>, Problem> {
    let Some(first) = ids.iter().filter_map(|id| Tracking::time_of(id)).min() else {
        return Ok(BTreeSet::new());
    };

    let query = ArchiveSearch {
        since: Some(day_of(first - DAY)),
        limit: MAX_COPIES,
        ..ArchiveSearch::default()
    };
    let is_copy =
        |file: &argosy_vfs::archive::ArchivedFile| file.entry.tracking_id.as_ref().is_some_and(|id| ids.contains(id));
    let found = search(call, &query, &is_copy).await?;

    unreachable.extend(gaps(&found));
    unreachable.extend(
        found
            .has_more
            .then(|| "further copies in the archive; erase again".to_owned()),
    );
    copies.extend(found.files.iter().map(|file| (file.location.clone(), None)));
    Ok(found
        .files
        .into_iter()
        .filter_map(|file| file.entry.tracking_id)
        .collect())
}

fn add_tracked(view: &View, file: &TrackedFile, copies: &mut Copies, unreachable: &mut BTreeSet<String>) {
    let is_own = |location: &StoragePath| {
        let storage = view.storages.get(&location.storage);
        storage.is_some_and(|storage| !storage.spec.is_remote())
    };

    for copy in &file.copies {
        if let Some(kept) = view.operational.removals.kept_location(&copy.location, copy.since) {
            unreachable.insert(format!("{kept}, which `argosy partner purge` deletes"));
        } else if is_own(&copy.location) {
            copies.insert(copy.location.clone(), Some(file.id.clone()));
        } else {
            unreachable.insert(format!("{}, on another server", copy.location));
        }
    }

    for delivery in file
        .deliveries
        .iter()
        .filter(|delivery| delivery.delivered_at.is_some())
    {
        match &delivery.target {
            Some(target) if is_own(target) => {}
            Some(target) => _ = unreachable.insert(format!("{target}, on another server")),
            None => _ = unreachable.insert(format!("{} at {}", file.name, delivery.destination)),
        }
    }
    for download in &file.downloads {
        unreachable.insert(format!("{}, which {} has downloaded", file.name, download.account));
    }
    if file.state == argosy_events::tracking::TrackingState::Rejected {
        unreachable.insert(format!("any copy of {} in the quarantine of a scanner", file.name));
    }
}

/// Returns `None` if a copy that the index knows has expired, or has been taken by another program.
async fn erase_copy(call: &Call, location: StoragePath, id: Option<&str>, is_dry_run: bool) -> Option<FileResult> {
    let mut file = describe(call, location.clone(), None);

    let result = async {
        if is_archived(&location.path) {
            check_archived(call, &location, FileAccess::Delete)?;
        } else {
            check(call, &call.caller, &location, FileAccess::Delete)?;
        }

        match admin_files(call)?.erase(&mut file, id, is_dry_run).boxed().await {
            Err(VfsError::NotFound | VfsError::NotFolder) if id.is_some() => Ok(false),
            erased => erased
                .map(|()| true)
                .map_err(|error| to_problem("erase", &location, &error)),
        }
    }
    .await;

    let result = match result {
        Ok(false) => return None,
        result if is_dry_run => result,
        result => {
            record(call, &file, result, |request, file| Event::AdminFileErased {
                request,
                file,
            })
            .await
        }
    };
    Some(result_at(location, result.map(drop)))
}
