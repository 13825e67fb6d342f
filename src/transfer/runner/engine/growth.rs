//! Brings back a file that its program has continued to write after the transfer had taken it.
//!
//! A program that has stalled still has the file open, and writes to it under whatever name it has by then. A file that was
//! moved within its storage is watched where it is. One that would be deleted is [set aside](WatchedFile) instead, and scans
//! decide about it, so that it needs no record.

use std::collections::BTreeMap;
use std::convert::Infallible;

use argosy_model::catalog::StoragePath;
use argosy_model::path::VirtualPath;
use argosy_storage::Attributes;
use argosy_vfs::{Endpoint, FileVersion, Keep, Move, VfsError};
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::TransferRun;
use super::config::Config;
use super::ledger::FileKey;
use super::queue::Work;
use crate::endpoint::identity::file_attributes;
use crate::endpoint::{MAX_NAME_ATTEMPTS, WatchedFile, numbered};
use crate::select::{MAX_WATCHED_FILES, Scan, SourceFile};

/// Maximum number of moved files that a run watches.
const MAX_MOVED_FILES: usize = 1_000;

/// A file of another program that has been delivered, and moved within its storage.
struct MovedFile {
    original: VirtualPath,
    size: u64,
    target: StoragePath,
}

/// The files that a run has taken from programs that may not have finished them.
#[derive(Default)]
pub(super) struct TakenFiles {
    /// The moved files that are yet to be watched.
    moved: Mutex<Vec<MovedFile>>,
    has_moved: Notify,
    set_aside: Mutex<SetAside>,
}

#[derive(Default)]
struct SetAside {
    /// Scans find these too, except on a server that does not list names with a leading dot.
    files: BTreeMap<VirtualPath, WatchedFile>,
    /// Whether the last scan has failed to delete one.
    is_stuck: bool,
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
        self.set_aside.lock().files.insert(file.path.clone(), file);
    }

    /// Returns whether another file can be set aside. If not, it is deleted at once, and a failure of that raises an alert.
    pub(super) fn has_room(&self) -> bool {
        let set_aside = self.set_aside.lock();
        !set_aside.is_stuck && set_aside.files.len() < MAX_WATCHED_FILES
    }
}

impl TransferRun {
    /// Watches the files that are moved for as long as `config` applies.
    pub(super) async fn watch_growth(&self, config: &Config) -> Infallible {
        let mut watches = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.taken.has_moved.notified() => {
                    let files = std::mem::take(&mut *self.taken.moved.lock());
                    let files = files.into_iter().filter(|file| file.target.storage == *config.source_storage());
                    let room = MAX_MOVED_FILES - watches.len();
                    watches.extend(files.take(room).map(|file| self.watch_moved(config, file).boxed()));
                }
                Some(()) = watches.next() => {}
            }
        }
    }

    async fn watch_moved(&self, config: &Config, file: MovedFile) {
        let Ok(source) = config.source_endpoint() else { return };
        let Some(grown) = source.await_growth(&file.target.path, file.size).await else {
            return;
        };

        if self.bring_back(config, source, &file, &grown).await.is_err() {
            let reason = format!(
                "its program continued to write after its delivery; all of it is in {}",
                file.target
            );
            let location = StoragePath::new(config.source_storage(), &file.original);
            self.record_loss(config, location, grown.size, reason);
        }
    }

    /// Brings back the files that are set aside and have grown, and deletes those whose time has ended.
    pub(super) async fn review_set_aside(&self, config: &Config, source: &Endpoint, scan: &mut Scan) {
        let mut sizes = BTreeMap::new();
        for listed in std::mem::take(&mut scan.watched_files) {
            match self.endpoints.parse_watched(&listed.path) {
                Some(file) => self.taken.add_set_aside(file),
                None => scan.ignored.add(&listed.path, "was not set aside by this transfer"),
            }
            sizes.insert(listed.path, listed.version.size);
        }

        let now = self.node.clock.now();
        let is_due = |file: &&WatchedFile| file.until <= now || sizes.get(&file.path) > Some(&file.size);
        let due = Vec::from_iter(self.taken.set_aside.lock().files.values().filter(is_due).cloned());

        let mut reviews = stream::iter(due)
            .map(|file| async move { (self.review(config, source, &file).await, file.path) }.boxed())
            .buffer_unordered(config.spec.parallel as usize);
        let mut is_stuck = false;
        while let Some((result, path)) = reviews.next().await {
            match result {
                Ok(true) => _ = self.taken.set_aside.lock().files.remove(&path),
                Ok(false) => {}
                Err(error) => {
                    is_stuck = true;
                    let reason = format!("was taken, and could not be deleted or put back: {error}");
                    scan.ignored.add(&path, &reason);
                }
            }
        }
        self.taken.set_aside.lock().is_stuck = is_stuck;
    }

    /// Returns whether `file` needs no further review.
    async fn review(&self, config: &Config, source: &Endpoint, file: &WatchedFile) -> Result<bool, VfsError> {
        let Some(found) = file_attributes(source, &file.path).await? else {
            return Ok(true);
        };

        if found.size > file.size {
            if !source.is_finished(&file.path, found.size).await {
                return Ok(false);
            }
            let moved = MovedFile {
                original: file.original.clone(),
                size: file.size,
                target: StoragePath::new(config.source_storage(), &file.path),
            };
            return self.bring_back(config, source, &moved, &found).await.map(|()| true);
        }

        if self.node.clock.now() < file.until || source.has_writer(&file.path).await {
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
