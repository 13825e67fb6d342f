//! Lists, downloads and restores the files of the archive. Each change has an event, also if it is refused.

mod erase;

use std::collections::BTreeMap;

use argosy_api::archive::{
    ArchiveFilter, ArchivedFile, ArchivedFiles, DownloadArchivedFile, FileResult, FileResults, ListArchivedFiles,
    RestoreFiles, RestoreSelection,
};
use argosy_api::{Problem, ProblemCode};
use argosy_catalog::rules::files::FileAccess;
use argosy_events::filter::PathPattern;
use argosy_events::{Event, HandledFile};
use argosy_model::catalog::archive::{ArchiveEntry, ArchiveReason, ArchiveRules};
use argosy_model::catalog::{StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_vfs::archive::{self as stored, ArchivePage, ArchiveSearch, Restoration};
use axum::response::Response;
use futures_util::FutureExt;

use super::file::{admin_files, attachment, authorize, check, describe, record, to_problem};
use crate::request::dispatch::{Call, Route, raw_route, route, run_to_completion};
use crate::request::options::{self, find, page_size};
use crate::routes::activity::events;
use crate::routes::activity::file::parse_period;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(list),
        raw_route(download),
        route(|call, request| run_to_completion(restore(call, request))),
        route(|call, request| run_to_completion(erase::erase(call, request))),
    ]
}

/// Searches the archives that the caller may see.
async fn search(
    call: &Call,
    search: &ArchiveSearch,
    accepts: &(dyn Fn(&stored::ArchivedFile) -> bool + Sync),
) -> Result<ArchivePage, Problem> {
    let may_inspect = |location: &StoragePath| check(call, &call.caller, location, FileAccess::Inspect).is_ok();
    let is_visible =
        |file: &stored::ArchivedFile| accepts(file) && may_inspect(&origin_to_check(&call.node.view(), file));

    let files = admin_files(call)?;
    Ok(files.search_archive(search, &may_inspect, &is_visible).boxed().await)
}

/// Returns the place whose rules apply to `file`: where it was, unless that is on another storage, as a partner's server is.
fn origin_to_check(view: &View, file: &stored::ArchivedFile) -> StoragePath {
    own_origin(view, &file.entry).unwrap_or(&file.location).clone()
}

fn own_origin<'a>(view: &View, entry: &'a ArchiveEntry) -> Option<&'a StoragePath> {
    let storage = view.storages.get(&entry.original.storage)?;
    (!storage.spec.is_remote()).then_some(&entry.original)
}

/// Authorizes `access` to the archived file at `location`, and returns what its path says.
fn check_archived(call: &Call, location: &StoragePath, access: FileAccess<'_>) -> Result<ArchiveEntry, Problem> {
    let view = call.node.view();
    find(&call.view().storages, &location.storage)?;
    check(call, &call.caller, location, access)?;

    let missing = || Problem::new(ProblemCode::NotFound, format!("{location} is not in the archive"));
    let entry = ArchiveEntry::parse(&view, location).ok_or_else(missing)?;
    if let Some(original) = own_origin(&view, &entry) {
        check(call, &call.caller, original, access)?;
    }
    Ok(entry)
}

fn parse_position(text: &str) -> Option<(UnixMillis, String)> {
    let (time, location) = text.split_once('_')?;
    Some((UnixMillis(time.parse().ok()?), location.to_owned()))
}

fn matches(filter: &ArchiveFilter, name: Option<&PathPattern>, file: &stored::ArchivedFile) -> bool {
    let entry = &file.entry;
    let has_name = |pattern: &PathPattern| {
        let own = String::from_utf8_lossy(entry.original.path.file_name().unwrap_or_default());
        entry.tracking_id.as_ref() == Some(&pattern.text)
            || own.to_lowercase().contains(&pattern.text)
            || pattern.matches(&own)
    };
    let wanted = &filter.reason;
    (wanted.is_empty() || wanted.contains(&entry.reason)) && name.is_none_or(has_name)
}

async fn list(
    call: Call,
    ListArchivedFiles { filter, period, page }: ListArchivedFiles,
) -> Result<ArchivedFiles, Problem> {
    let period = parse_period(&call, &period)?;
    let visible = call.view();
    let owner = filter.partner.as_ref().map(|name| find(&visible.partners, name));
    let malformed = || Problem::malformed("`path` must have the form STORAGE:/PATH").with_field("path");
    let path = filter
        .path
        .as_deref()
        .map(|text| StoragePath::parse(text).ok_or_else(malformed));

    let query = ArchiveSearch {
        owner: owner.transpose()?.map(|partner| partner.id),
        path: path.transpose()?,
        since: period.since,
        until: period.until,
        after: options::cursor(&page, parse_position)?,
        limit: page_size(&page),
    };
    let name = filter.name.as_deref().map(PathPattern::new);
    let found = search(&call, &query, &|file| matches(&filter, name.as_ref(), file)).await;
    events::record(&call, "archive", &found);
    let found = found?;

    let view = call.node.view();
    let rules = ArchiveRules::new(&view);
    let partners = BTreeMap::from_iter(visible.partners.values().map(|partner| (partner.id, &partner.name)));
    let last = found.has_more.then(|| found.files.last()).flatten();

    let present = |file: &stored::ArchivedFile| ArchivedFile {
        location: file.location.clone(),
        original: file.entry.original.clone(),
        tracking_id: file.entry.tracking_id.clone(),
        reason: file.entry.reason,
        size: file.size,
        archived_at: file.time,
        expires_at: rules.expiry(file.entry.owner, file.entry.day),
        partner: file
            .entry
            .owner
            .and_then(|owner| partners.get(&owner).copied().cloned()),
        hold: file.hold(&rules).map(|hold| hold.reason.clone()),
    };
    Ok(ArchivedFiles {
        files: found.files.iter().map(present).collect(),
        gaps: gaps(&found),
        next: last.map(|file| format!("{}_{}", file.time.0, file.location)),
    })
}

fn gaps(page: &ArchivePage) -> Vec<String> {
    let gaps = page.gaps.iter();
    gaps.map(|(base, error)| format!("the archive of {base} cannot be read: {error}"))
        .collect()
}

async fn download(call: Call, DownloadArchivedFile { name, file }: DownloadArchivedFile) -> Result<Response, Problem> {
    let location = StoragePath::new(&name, &file.path);
    let mut file = describe(&call, location.clone(), None);

    let result = async {
        call.confirm_role().await?;
        let entry = check_archived(&call, &location, FileAccess::Content)?;

        let opened = admin_files(&call)?.download_archived(&mut file).boxed().await;
        let content = opened.map_err(|error| to_problem("download", &entry.original, &error))?;
        Ok((entry, content))
    }
    .await;
    let to_event = |request, file| Event::AdminFileDownloaded { request, file };
    let (entry, content) = record(&call, &file, result, to_event).await?;

    // Nobody is to open malware with a double click.
    let suffix: &[u8] = if entry.reason == ArchiveReason::Infected {
        b".infected"
    } else {
        b""
    };
    let file_name = [entry.original.path.file_name().unwrap_or_default(), suffix].concat();
    Ok(attachment(&call, location, &file_name, content))
}

async fn restore(call: Call, RestoreFiles { selection }: RestoreFiles) -> Result<FileResults, Problem> {
    call.confirm_role().await?;

    let mut files = Vec::new();
    for location in &selection.files {
        files.push(restore_one(&call, &selection, location).boxed().await);
    }
    Ok(FileResults { files })
}

/// Returns where `entry` is restored to.
fn target_of(entry: &ArchiveEntry, folder: Option<&StoragePath>) -> StoragePath {
    let name = entry.original.path.file_name().unwrap_or_default();
    let moved = folder.and_then(|folder| Some(StoragePath::new(&folder.storage, &folder.path.join(name).ok()?)));
    moved.unwrap_or_else(|| entry.original.clone())
}

async fn restore_one(call: &Call, selection: &RestoreSelection, location: &StoragePath) -> FileResult {
    let view = call.node.view();
    let entry = ArchiveEntry::parse(&view, location);
    let to = entry.map_or_else(
        || location.clone(),
        |entry| target_of(&entry, selection.folder.as_ref()),
    );
    let mut file = describe(call, location.clone(), Some(to.clone()));

    let result = async {
        let entry = check_archived(call, location, FileAccess::Inspect)?;
        if selection.folder.is_none() && own_origin(&view, &entry).is_none() {
            let detail = format!("{to} is not on a storage of ours");
            let hint = "restore the file to a folder with `--to`, or deliver it again with `argosy file resend`";
            return Err(Problem::new(ProblemCode::Invalid, detail).with_hint(hint));
        }

        // A file may go back to its place without `file_content`, but never on to someone else.
        let was_there = !matches!(entry.reason, ArchiveReason::Refused);
        let is_undo = to == entry.original && entry.owner == view.archive_owner(&to) && was_there && !selection.deliver;
        let owners = Vec::from_iter(entry.owner);
        let access = FileAccess::Restore {
            is_undo,
            owners: &owners,
        };
        authorize(call, &HandledFile::new(to.clone()), access).await?;

        let how = Restoration {
            administrator: &call.caller.to_string(),
            replace: selection.replace,
            deliver: selection.deliver,
            is_dry_run: selection.dry_run,
        };
        let restored = admin_files(call)?.restore(&mut file, how).boxed().await;
        restored.map_err(|error| match error {
            argosy_vfs::VfsError::Exists => Problem::new(ProblemCode::PreconditionFailed, format!("{to} exists"))
                .with_hint("replace it (`--replace`), or choose another folder (`--to`)"),
            error => to_problem("restore", &to, &error),
        })
    }
    .await;

    let result = if selection.dry_run {
        result
    } else {
        record(call, &file, result, |request, file| Event::AdminFileRestored {
            request,
            file,
        })
        .await
    };
    FileResult {
        pending: super::file::changed(call, file).pending,
        ..result_at(to, result)
    }
}

fn result_at(location: StoragePath, result: Result<(), Problem>) -> FileResult {
    let problem = result.err();
    FileResult {
        location,
        pending: Vec::new(),
        error: problem.as_ref().map(|problem| problem.detail.clone()),
        hint: problem.and_then(|problem| problem.hint.clone()),
    }
}
