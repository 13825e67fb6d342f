//! Brings back a file that its program has continued to write after the transfer had taken it.
//!
//! A program that has stalled still has the file open, and writes to it under whatever name it has by then. A file that was
//! moved within its storage is watched where it is. One that would be deleted is [set aside](WatchedFile) instead, and scans
//! decide about it, so that it needs no record.

use std::collections::BTreeMap;
use std::convert::Infallible;

use argosy_delivery::Fault;
use argosy_model::catalog::StoragePath;
use argosy_model::path::VirtualPath;
use argosy_storage::{Attributes, Restriction};
use argosy_util::error::Message;
use argosy_vfs::{Endpoint, FileVersion, Keep, Move, VfsError};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::TransferRun;
use super::config::Config;
use super::ledger::FileKey;
use super::queue::Work;
use super::triggers::Request;
use crate::endpoint::identity::file_attributes;
use crate::endpoint::{MAX_NAME_ATTEMPTS, Obstacle, WatchedFile, numbered};
use crate::select::{Scan, SourceFile};

/// Maximum number of the files that it has set aside which a run remembers.
const MAX_REMEMBERED_FILES: usize = if cfg!(test) { 2 } else { 10_000 };

/// A file of another program that has been delivered, and moved within its storage.
pub(super) struct MovedFile {
    original: VirtualPath,
    size: u64,
    target: StoragePath,
}

/// The watches of moved files. Each ends with its file if that has grown.
pub(super) type GrowthWatches = FuturesUnordered<BoxFuture<'static, Option<(MovedFile, Attributes)>>>;

/// The files that a run has taken from programs that may not have finished them.
#[derive(Default)]
pub(super) struct TakenFiles {
    /// The moved files that are yet to be watched.
    moved: Mutex<Vec<MovedFile>>,
    has_moved: Notify,
    /// Scans find these too, except on a server that does not list names with a leading dot, or in an earlier date's folder.
    set_aside: Mutex<BTreeMap<VirtualPath, WatchedFile>>,
}

impl TakenFiles {
    pub(super) fn add_moved(&self, file: &SourceFile, target: &StoragePath) {
        self.moved.lock().push(MovedFile {
            original: file.path.clone(),
            size: file.version.size,
            target: target.clone(),
        });
        self.has_moved.notify_one();
    }

    pub(super) fn add_set_aside(&self, file: WatchedFile) {
        let mut set_aside = self.set_aside.lock();
        if set_aside.len() < MAX_REMEMBERED_FILES {
            set_aside.insert(file.path.clone(), file);
        }
    }
}

impl MovedFile {
    async fn watch(self, source: Endpoint) -> Option<(Self, Attributes)> {
        let grown = source.await_growth(&self.target.path, self.size).await?;
        Some((self, grown))
    }
}

impl TransferRun {
    /// Adds the files that are moved to `watches`, which outlive `config`, and reports those that grow.
    pub(super) async fn watch_growth(&self, config: &Config, watches: &mut GrowthWatches) -> Infallible {
        loop {
            tokio::select! {
                () = self.taken.has_moved.notified() => {
                    let Ok(source) = config.source_endpoint() else { continue };
                    let files = std::mem::take(&mut *self.taken.moved.lock());
                    let files = files.into_iter().filter(|file| file.target.storage == *config.source_storage());
                    watches.extend(files.map(|file| file.watch(source.clone()).boxed()));
                }
                Some(outcome) = watches.next() => {
                    if let Some((file, grown)) = outcome {
                        self.report_growth(config, &file, &grown).boxed().await;
                    }
                }
            }
        }
    }

    async fn report_growth(&self, config: &Config, file: &MovedFile, grown: &Attributes) {
        if file.target.storage == *config.source_storage()
            && config.selector.watches(&file.original)
            && let Ok(source) = config.source_endpoint()
            && self.bring_back(config, source, file, grown).await.is_ok()
        {
            return;
        }

        let reason = format!(
            "its program continued to write after its delivery; all of it is in {}",
            file.target
        );
        let location = StoragePath::new(&file.target.storage, &file.original);
        self.record_loss(config, location, grown.size, reason);
    }

    /// Brings back the files that are set aside and have grown, and deletes those whose time has ended.
    ///
    /// Returns why that has failed for one of them. The next scan tries again.
    pub(super) async fn review_set_aside(&self, config: &Config, source: &Endpoint, scan: &mut Scan) -> Option<Fault> {
        let now = self.node.clock.now();
        let mut due = self.taken.set_aside.lock().clone();
        if !due.is_empty() {
            scan.snapshot = None;
        }
        due.retain(|_, file| file.watch.until <= now);

        for path in std::mem::take(&mut scan.due_files) {
            match self.endpoints.parse_watched(&path) {
                Some(file) => _ = due.insert(path, file),
                None => scan.ignored.add(&path, "was not set aside by this transfer"),
            }
        }

        let mut reviews = stream::iter(due.into_values())
            .map(|file| async move { (self.review(config, source, &file).await, file.path) }.boxed())
            .buffer_unordered(config.spec.parallel as usize);
        let mut fault = None;
        let mut has_progress = false;
        while let Some((result, path)) = reviews.next().await {
            match result {
                Ok(true) => {
                    self.taken.set_aside.lock().remove(&path);
                    has_progress = true;
                }
                Ok(false) => {}
                Err(error) => {
                    scan.ignored
                        .add(&path, "was delivered, and could not be deleted or put back");
                    let text = format!("failed to delete a source that was delivered, or to put it back: {error}");
                    let message = Message::hinted(text, Restriction::NoDelete.hint());
                    fault = Some(Obstacle::untyped(message.to_string()).into_fault(message));
                }
            }
        }

        if has_progress && scan.has_more_due_files {
            self.requests.add(Request::Scan);
        }
        fault
    }

    /// Returns whether `file` needs no further review.
    async fn review(&self, config: &Config, source: &Endpoint, file: &WatchedFile) -> Result<bool, VfsError> {
        let Some(found) = file_attributes(source, &file.path).await? else {
            return Ok(true);
        };

        if found.size > file.watch.size {
            if !source.is_finished(&file.path, found.size).await {
                return Ok(false);
            }
            let moved = MovedFile {
                original: file.original.clone(),
                size: file.watch.size,
                target: StoragePath::new(config.source_storage(), &file.path),
            };
            return self.bring_back(config, source, &moved, &found).await.map(|()| true);
        }

        if self.node.clock.now() < file.watch.until || source.has_writer(&file.path).await {
            return Ok(false);
        }
        let version = FileVersion::of(&found);
        source
            .remove_set_aside(&file.path, &file.original, version, false, Keep::IfHeld)
            .await
    }

    /// Gives a file that has `grown` its name back, or a numbered one, and holds it as failed.
    async fn bring_back(
        &self,
        config: &Config,
        source: &Endpoint,
        file: &MovedFile,
        grown: &Attributes,
    ) -> Result<(), VfsError> {
        let reason = format!(
            "its program continued to write after the transfer had taken the first {} of {} bytes; tell the recipient, and \
             retry to send all of it",
            file.size, grown.size
        );

        for path in (0..MAX_NAME_ATTEMPTS).filter_map(|attempt| numbered(&file.original, attempt).ok()) {
            let how = Move {
                is_unused: false,
                version: Some(FileVersion::of(grown)),
            };
            match source.rename(&file.target.path, &path, how).await {
                Err(VfsError::Exists) => continue,
                renamed => renamed?,
            }

            let key = FileKey::new(config.source_storage(), &path);
            let returned = SourceFile::new(path, grown);
            self.queue.push(key, Work::Refuse(Box::new((returned, reason))));
            return Ok(());
        }
        Err(VfsError::Exists)
    }
}
