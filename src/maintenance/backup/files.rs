//! The files of storages, which a backup of the cluster does not contain: finds them after a restore, and reports on the
//! backups that another program makes of them.

use std::time::Duration;

use argosy_events::metrics::Samples;
use argosy_model::catalog::tables::storage_files::FilesOp;
use argosy_model::catalog::{Kind, OperationalOp, View};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Finding;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_vfs::{FileType, SystemCaller, Vfs};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

/// Shortest pause between two searches.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// The pause is longer by this multiple of the time that the last search took.
const PAUSE_FACTOR: u32 = 5;
/// Time limit for the search of one storage.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const PAGE_ENTRIES: usize = 1_000;
/// Maximum number of folders that wait to be searched.
const MAX_PENDING_FOLDERS: usize = 100_000;

/// Confirms, indefinitely, each storage of a restored cluster that turns out to have its files.
pub fn find_after_restore(node: NodeHandle, vfs: Vfs) -> BoxFuture<'static, ()> {
    async move {
        loop {
            let started = Instant::now();
            if node.is_leader() {
                search_storages(&node, &vfs).await;
            }
            sleep(SEARCH_INTERVAL + started.elapsed() * PAUSE_FACTOR).await;
        }
    }
    .boxed()
}

async fn search_storages(node: &NodeHandle, vfs: &Vfs) {
    let view = node.view();
    let missing = Vec::from_iter(view.operational.storage_files.missing());
    for (name, restored_at) in missing {
        let Some(storage) = view.storages.get(name) else {
            continue;
        };
        let files = vfs.for_job("restore", storage);
        let found = timeout(SEARCH_TIMEOUT, has_older_file(&files, restored_at)).await;
        if !found.unwrap_or(false) {
            continue;
        }
        let confirm = OperationalOp::Files {
            storage: name.clone(),
            change: FilesOp::Confirm,
        };
        match node.commit_operations(vec![confirm], COMMIT_TIMEOUT).await {
            Ok(_) => tracing::info!(storage = %name, "found files from before the restore"),
            Err(error) => tracing::debug!(storage = %name, %error, "failed to confirm the files; will retry"),
        }
    }
}

/// Returns whether a file has been in the storage since before `time`.
///
/// Neither a client nor a copy can set a change time, so new uploads and the first files of an unfinished copy do not
/// count. Folders that cannot be read, such as `lost+found`, are skipped.
async fn has_older_file(files: &SystemCaller, time: UnixMillis) -> bool {
    let mut pending = vec![VirtualPath::root()];
    while let Some(path) = pending.pop() {
        let Ok(mut folder) = files.list(&path).await else {
            continue;
        };
        while let Ok(entries) = folder.next(PAGE_ENTRIES).await
            && !entries.is_empty()
        {
            for entry in entries {
                // Argosy's own folders, or a file that marks a mount, can be all that is left.
                if entry.name.starts_with(b".") {
                    continue;
                }
                match entry.attributes.file_type {
                    FileType::File if entry.attributes.changed < time => return true,
                    FileType::Folder if pending.len() < MAX_PENDING_FOLDERS => pending.extend(path.join(&entry.name)),
                    _ => {}
                }
            }
        }
    }
    false
}

/// Returns a warning for each storage whose backup has failed or is overdue. The doctor recognizes it by `since`.
pub fn warnings(view: &View, now: UnixMillis) -> Vec<Finding> {
    let mut warnings = Vec::new();
    for (name, backup) in view.operational.storage_files.backups() {
        let state = if backup.has_failed {
            "has failed"
        } else if backup.is_overdue(now) {
            "is overdue"
        } else {
            continue;
        };
        let message = format!(
            "the backup of the files of storage `{name}` {state}; none has succeeded since {}",
            backup.since.to_rfc3339()
        );
        warnings.push(Finding::about(Kind::Storage, name, message).since(Some(backup.since)));
    }
    warnings
}

/// Reports missing files and the age of file backups. Every node reports the same values.
pub fn report_metrics(samples: &mut Samples, view: &View, now: UnixMillis) {
    samples.gauge(
        "argosy_storages_missing_files",
        "Number of storages whose files have been neither found nor confirmed since the cluster was restored.",
        &[],
        view.operational.storage_files.missing().count() as f64,
    );
    for (name, backup) in view.operational.storage_files.backups() {
        samples.gauge(
            "argosy_file_backup_age_seconds",
            "Time since the last successful backup of the storage's files, or since the first attempt if there is \
             none.",
            &[("storage", name.as_str())],
            (now.0 - backup.since.0).max(0) as f64 / 1000.0,
        );
        samples.gauge(
            "argosy_file_backup_interval_seconds",
            "Expected time between two backups of the storage's files.",
            &[("storage", name.as_str())],
            backup.interval.0.as_secs_f64(),
        );
    }
}
