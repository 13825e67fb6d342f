//! The contents and the users of a storage.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

use argosy_api::diagnostics::{FolderEntry, FolderListing, GetStorageUsage, ListFolder, StorageUsage};
use argosy_api::options::Revision;
use argosy_api::storage_files::{ConfirmFiles, RecordFileBackup};
use argosy_api::{Problem, ProblemCode};
use argosy_events::Event;
use argosy_model::catalog::tables::storage_files::FilesOp;
use argosy_model::catalog::{AdminRole, Kind, ObjectKey, OperationalOp, StoragePath, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Finding;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use tokio::time::timeout;

use crate::changes::propose;
use crate::limits;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::find;
use crate::routes::accounts::access::files;

/// Maximum number of objects of one kind that are listed as users of a storage.
const MAX_USERS_PER_KIND: usize = 20;

pub(super) fn routes() -> Vec<Route> {
    vec![route(usage), route(list), route(confirm_files), route(record_backup)]
}

/// Returns one line for each storage that lacks its files after a restore.
///
/// `argosy-file-backup` recognizes them as the only problems whose subject is a storage.
pub(crate) fn problems(view: &View) -> Vec<Finding> {
    let problems = view.operational.storage_files.missing().map(|(name, restored_at)| {
        let message = format!(
            "no file from before the restore was found in storage `{name}`; restore its files or accept their loss, \
             then run `argosy storage confirm-files {name}`"
        );
        Finding::about(Kind::Storage, name, message).since(Some(restored_at))
    });
    problems.collect()
}

async fn confirm_files(call: Call, ConfirmFiles { name }: ConfirmFiles) -> Result<Revision, Problem> {
    change_files(&call, name, FilesOp::Confirm).await
}

async fn record_backup(call: Call, RecordFileBackup { name, report }: RecordFileBackup) -> Result<Revision, Problem> {
    let change = FilesOp::Backup {
        interval: report.interval,
        has_failed: report.failed,
    };
    change_files(&call, name, change).await
}

async fn change_files(call: &Call, storage: Name, change: FilesOp) -> Result<Revision, Problem> {
    find(&call.view().storages, &storage)?;
    let operations = vec![OperationalOp::Files { storage, change }];
    let revision = propose::commit_operations(call, &call.caller, operations).await?;
    Ok(Revision { revision })
}

async fn usage(call: Call, GetStorageUsage { name }: GetStorageUsage) -> Result<StorageUsage, Problem> {
    let view = call.view();
    let mut usage = StorageUsage::default();
    let storage = find(&view.storages, &name)?;

    if storage.spec.capabilities().mounted && call.caller.tenants().is_none() {
        usage.space = timeout(limits::PEER_DEADLINE, files(&call)?.space(storage))
            .await
            .ok()
            .flatten();
    }

    let permit = call.review_permits.acquire().await;
    let search = argosy_util::task::blocking(move || {
        let _permit = permit;
        let mut counts = BTreeMap::<Kind, usize>::new();
        for user in view.referrers(&ObjectKey {
            kind: Kind::Storage,
            name,
        }) {
            let count = counts.entry(user.kind).or_default();
            *count += 1;
            if *count <= MAX_USERS_PER_KIND {
                usage.used_by.push(user.into());
            } else {
                usage.more += 1;
            }
        }
        usage
    });

    search
        .await
        .map_err(|_| Problem::internal("failed to find the users of the storage"))
}

/// Returns whether the storage `name` has files of a restricted storage.
pub(crate) fn is_restricted(view: &View, name: &Name) -> bool {
    let root = StoragePath::new(name, &VirtualPath::root());
    view.restricted_storages(&root).next().is_some()
}

async fn list(call: Call, ListFolder { name, query }: ListFolder) -> Result<FolderListing, Problem> {
    let view = call.view();
    let storage = find(&view.storages, &name)?;
    if call.caller.tenants().is_none() && is_restricted(&view, &name) {
        call.caller.require_role(AdminRole::Owner)?;
    }

    let path = VirtualPath::resolve(&VirtualPath::root(), query.path.as_deref().unwrap_or("/").as_bytes());
    let path = path.map_err(|error| Problem::invalid("path", format!("is not valid: {error}")))?;
    let location = StoragePath::new(&name, &path);
    if call.caller.tenants().is_some() && !view.is_in_tenant(&location) {
        return way_to_tenants(&view, &location);
    }

    let id = storage.id;
    let folder = path.to_string();
    let listing = timeout(
        limits::FOLDER_DEADLINE,
        files(&call)?.list(storage, path, query.contains.unwrap_or_default()),
    )
    .await;
    let listing = listing
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|error| match error.kind() {
            ErrorKind::NotFound => Problem::new(ProblemCode::NotFound, format!("the folder {folder} does not exist")),
            _ => Problem::failed(format!("failed to list {folder}: {error}")),
        });
    call.node.journal.record_for(
        Some(id),
        Event::StorageListed {
            request: call.caller.audit(&listing),
            storage: name,
            folder,
        },
    );

    listing
}

/// Lists the subfolders of `parent` that lead to the folders of the tenants in `view`, without reading the storage.
fn way_to_tenants(view: &View, parent: &StoragePath) -> Result<FolderListing, Problem> {
    let folders = view
        .tenants
        .values()
        .flat_map(|tenant| tenant.spec.locations())
        .filter(|folder| folder.is_within(parent));
    let depth = parent.path.components().count();
    let names = BTreeSet::from_iter(
        folders.filter_map(|folder| Some(String::from_utf8_lossy(folder.path.components().nth(depth)?).into_owned())),
    );

    if names.is_empty() {
        return Err(Problem::new(
            ProblemCode::Forbidden,
            format!("the folder {} is outside your tenants", parent.path),
        ));
    }

    let entries = names
        .into_iter()
        .map(|name| FolderEntry {
            name,
            size: None,
            modified: UnixMillis(0),
        })
        .collect();
    Ok(FolderListing {
        entries,
        truncated: false,
    })
}
