//! Erases every copy of a file that we have, and names those that we cannot reach.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use argosy_api::archive::{EraseFiles, Erasure, FileResult};
use argosy_api::{Problem, ProblemCode};
use argosy_catalog::rules::files::FileAccess;
use argosy_events::tracking::{Delivery, TrackedFile, Tracking, TrackingState};
use argosy_events::{Event, EventOutcome, EventType, Record};
use argosy_model::catalog::archive::{ArchiveEntry, ArchiveRules, DAY, day_of};
use argosy_model::catalog::{StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_vfs::VfsError;
use argosy_vfs::archive::{ArchiveSearch, is_archived};
use futures_util::FutureExt;

use super::{check_archived, gaps, result_at, search};
use crate::request::dispatch::Call;
use crate::routes::activity::events::search_failed;
use crate::routes::activity::file::viewer;
use crate::routes::partner::facts;
use crate::routes::storages::file::{admin_files, check, describe, record, to_problem};
use crate::security::tenants::redact_file;

/// Maximum number of archived copies that one request erases.
const MAX_COPIES: usize = 10_000;
/// Maximum number of one file's downloads by administrators that are read.
const MAX_DOWNLOADS: usize = 1_000;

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
                check_erasable(&call.node.view(), &file, call.node.clock.now())?;
                redact_file(&call.caller, &call.view(), &mut file);
                add_tracked(&call.node.view(), &file, &mut copies, &mut unreachable);
                unreachable.extend(downloads_by_administrators(&call, &file).boxed().await?);

                if file.copies.is_empty() && !archived_ids.contains(id) {
                    unreachable.extend(kept_folders(&call, &file));
                }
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

    let view = call.node.view();
    let mut files = Vec::new();
    let mut by_file = BTreeMap::<_, Vec<_>>::new();
    for (location, id) in &copies {
        let storage = &location.storage;
        unreachable.insert(format!(
            "any backup, snapshot or earlier object version of storage {storage}"
        ));

        let entry = ArchiveEntry::parse(&view, location);
        if let Some(ArchiveEntry { original, .. }) = &entry
            && !copies.contains_key(original)
            && is_present(&call, original).boxed().await
        {
            unreachable.insert(format!(
                "the file that is now at {original}; delete it, and then erase again"
            ));
        }

        let file = id.clone().or_else(|| entry?.tracking_id).ok_or(location);
        by_file.entry(file).or_default().push((location, id.as_deref()));
    }
    for copies in by_file.into_values() {
        files.extend(erase_file(&call, &copies, selection.dry_run).boxed().await);
    }

    let unreachable = unreachable.into_iter().collect();
    Ok(Erasure { files, unreachable })
}

/// Returns whether the caller can see a file at `location` on a storage of ours.
async fn is_present(call: &Call, location: &StoragePath) -> bool {
    let view = call.node.view();
    let is_own = view
        .storages
        .get(&location.storage)
        .is_some_and(|storage| !storage.spec.is_remote());
    if !is_own || check(call, &call.caller, location, FileAccess::Inspect).is_err() {
        return false;
    }

    let Ok(files) = admin_files(call) else { return false };
    files.look_up(&mut describe(call, location.clone(), None)).await.is_ok()
}

/// Erases the `copies` of one file. If one of them must stay, as under a legal hold, they all do.
async fn erase_file(call: &Call, copies: &[(&StoragePath, Option<&str>)], is_dry_run: bool) -> Vec<FileResult> {
    let erase_all = async |is_dry_run| {
        let mut results = Vec::new();
        for (location, id) in copies {
            results.extend(erase_copy(call, (*location).clone(), *id, is_dry_run).boxed().await);
        }
        results
    };

    let mut planned = erase_all(true).await;
    match planned.iter().find(|result| result.error.is_some()).cloned() {
        None if is_dry_run => planned,
        None => erase_all(false).await,
        Some(refusal) => {
            for result in planned.iter_mut().filter(|result| result.error.is_none()) {
                result.error.clone_from(&refusal.error);
                result.hint.clone_from(&refusal.hint);
            }
            if !is_dry_run {
                // The attempt is recorded, and is refused in the same way.
                let id = copies.iter().find(|(location, _)| **location == refusal.location);
                erase_copy(call, refusal.location, id.and_then(|(_, id)| *id), false)
                    .boxed()
                    .await;
            }
            planned
        }
    }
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

/// Fails while a partner's hold covers `file`, wherever its copies are, or while a resend needs it.
fn check_erasable(view: &View, file: &TrackedFile, now: UnixMillis) -> Result<(), Problem> {
    let refuse = |detail: String, hint| Err(Problem::new(ProblemCode::PreconditionFailed, detail).with_hint(hint));

    // A copy in the archive says exactly until when we had the file.
    let is_in_folder = file.copies.iter().any(|copy| !is_archived(&copy.location.path));
    let period = file.arrived_at..if is_in_folder {
        now
    } else {
        file.arrived_at + Duration::from_millis(1)
    };

    let rules = ArchiveRules::new(view);
    let mut partners = file.partners.iter().filter_map(|name| view.partners.get(name));
    if let Some(hold) = partners.find_map(|partner| rules.hold(Some(partner.id), &period)) {
        let detail = format!(
            "{} is under the legal hold \"{}\", so nothing was erased",
            file.name, hold.reason
        );
        return refuse(detail, "an owner lifts it with `argosy partner hold lift`");
    }

    let is_resending = |delivery: &Delivery| delivery.resent_at.is_some() && delivery.state <= TrackingState::Waiting;
    if file.deliveries.iter().any(is_resending) {
        let detail = format!("{} is being sent again, so nothing was erased", file.name);
        return refuse(detail, "give that up with `argosy file skip` first");
    }
    Ok(())
}

/// Names the copies of `file` that administrators have downloaded. They do not count as its collection.
async fn downloads_by_administrators(call: &Call, file: &TrackedFile) -> Result<Vec<String>, Problem> {
    let mut search = facts::newest(call, &[EventType::AdminFileDownloaded], MAX_DOWNLOADS);
    search.filter.tracking_id = Some(file.id.clone());
    let page = call.audit()?.index.search(search).await.map_err(search_failed)?;

    let events = page.events.iter().filter_map(Record::decode);
    let downloads = events.filter_map(|recorded| match recorded.event {
        Event::AdminFileDownloaded { request, .. } if request.outcome == EventOutcome::Success => Some(format!(
            "{}, which the administrator {} has downloaded",
            file.name, request.requester.actor
        )),
        _ => None,
    });
    Ok(downloads.collect())
}

/// Names the deleted partners and accounts among whose files a copy of `file` may be.
fn kept_folders(call: &Call, file: &TrackedFile) -> Vec<String> {
    let view = call.view();
    let removals = view.operational.removals.values();
    let later = removals.filter(|removal| file.arrived_at <= removal.deleted_at);
    later
        .map(|removal| {
            format!(
                "any copy among the files of the deleted {}, which `argosy partner purge` deletes",
                removal.owner
            )
        })
        .collect()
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
    if file.state == TrackingState::Rejected {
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
