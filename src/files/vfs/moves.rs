//! Completes a rename or move that a failure has interrupted between its copy and its deletion.
//!
//! Such a move has a row while it runs. A row that outlasts it is completed by its node, or by the leader if that node is down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::archive::ArchiveReason;
use argosy_model::catalog::tables::moves::{MoveChange, PendingMove};
use argosy_model::catalog::{OperationalOp, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_records::Table;
use argosy_storage::{Attributes, FileType, FileVersion, Move, PrefixHash};
use argosy_util::crypto::random;
use futures_util::TryStreamExt;
use parking_lot::Mutex;

use crate::tree::MAX_ENTRIES;
use crate::{Endpoint, Inner, Keep, VfsError};

/// Names these steps in events.
const JOB: &str = "move";
/// How long after its start the leader takes over a move. Its node may only be slow to respond.
const TAKEOVER_DELAY: Duration = Duration::from_secs(10);
/// How far the times of a storage can be from ours.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(4);
/// How long a move is tried again while its storage fails.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
const LISTING_BATCH: usize = 1000;

/// The moves that this node is carrying out for clients.
#[derive(Default)]
pub(crate) struct RunningMoves(Mutex<BTreeSet<u64>>);

/// An entry of [`RunningMoves`], which is removed on drop.
struct Running<'a>(&'a RunningMoves, u64);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl Inner {
    /// Runs `work`, which copies `from` to `to` and then deletes it. Without a quorum, nobody completes it after a failure.
    pub(crate) async fn guard_move<T>(
        &self,
        from: StoragePath,
        to: StoragePath,
        covers_folder: bool,
        work: impl Future<Output = Result<T, VfsError>>,
    ) -> Result<T, VfsError> {
        let Ok(id) = random().map(u64::from_be_bytes) else {
            return work.await;
        };
        self.moves.0.lock().insert(id);
        let running = Running(&self.moves, id);

        let pending = PendingMove {
            from,
            to,
            covers_folder,
            began: self.clock.now(),
            node: self.node_id(),
        };
        // The commit overlaps with the lookups and the copy, so the client does not wait longer.
        let begun = self.change_move(id, Some(pending));
        let (_, result) = tokio::join!(begun, work);

        // A refusal has changed nothing, and must not be completed.
        if !matches!(result, Err(VfsError::Io(_) | VfsError::Busy(_))) {
            let ended = self.change_move(id, None);
            if result.is_err() {
                ended.await;
            }
        }
        drop(running);
        result
    }

    /// Starts a commit, which continues if the future is dropped.
    fn change_move(&self, id: u64, pending: Option<PendingMove>) -> impl Future<Output = ()> + use<> {
        let operation = OperationalOp::Move(Box::new(MoveChange { id, pending }));
        self.records.commit_briefly(operation)
    }

    /// Completes the interrupted moves for which this node is responsible.
    pub(crate) async fn complete_moves(self: &Arc<Self>, node: &NodeHandle) {
        if node.view().operational.moves.is_empty() || !self.records.catch_up().await {
            return;
        }

        let status = node.status();
        let now = self.clock.now();
        for (id, pending) in node.view().operational.moves.iter() {
            let is_down = status.peers.get(&pending.node).is_none_or(|link| !link.reachable);
            let is_responsible = if pending.node == status.node {
                !self.moves.0.lock().contains(id)
            } else {
                status.leader == Some(status.node) && is_down
            };
            if !is_responsible || now < pending.began + TAKEOVER_DELAY {
                continue;
            }

            let result = self.complete_move(pending).await;
            let is_given_up = now > pending.began + MAX_AGE;
            match result {
                Err(VfsError::Io(_) | VfsError::Busy(_)) if !is_given_up => continue,
                Err(error) => tracing::warn!(from = %pending.from, %error, "failed to complete an interrupted move"),
                Ok(()) => {}
            }
            self.change_move(*id, None).await;
        }
    }

    async fn complete_move(self: &Arc<Self>, pending: &PendingMove) -> Result<(), VfsError> {
        let view = (self.view)();
        let endpoint = |place: &StoragePath| Some(self.endpoint(JOB, view.storages.get(&place.storage)?));
        let Some((source, target)) = endpoint(&pending.from).zip(endpoint(&pending.to)) else {
            return Ok(());
        };
        let completion = Completion {
            source,
            target,
            began: pending.began,
            covers_folder: pending.covers_folder,
        };

        // A move that has created nothing has not happened.
        let old = find(&completion.source, &pending.from.path).await?;
        let new = find(&completion.target, &pending.to.path).await?;
        match old.zip(new) {
            Some((old, new)) if old.file_type == FileType::Folder && new.file_type == FileType::Folder => {
                completion.move_folder(&pending.from.path, &pending.to.path).await
            }
            Some((old, _)) => completion.move_file(&pending.from.path, &old, &pending.to.path).await,
            None => Ok(()),
        }
    }
}

async fn find(endpoint: &Endpoint, path: &VirtualPath) -> Result<Option<Attributes>, VfsError> {
    match endpoint.caller().attributes(path).await {
        Err(VfsError::NotFound | VfsError::NotFolder) => Ok(None),
        found => found.map(Some),
    }
}

/// Returns what is below `root`, each folder before its entries.
async fn walk(endpoint: &Endpoint, root: &VirtualPath) -> Result<Vec<(VirtualPath, Attributes)>, VfsError> {
    let mut found = Vec::new();
    let mut folders = vec![root.clone()];

    while let Some(folder) = folders.pop() {
        let mut listing = endpoint.caller().list(&folder).await?;
        while let entries = listing.next(LISTING_BATCH).await?
            && !entries.is_empty()
        {
            for entry in entries {
                let Ok(path) = folder.join(&entry.name) else { continue };
                if entry.attributes.file_type == FileType::Folder {
                    folders.push(path.clone());
                }
                found.push((path, entry.attributes));
            }
            if found.len() > MAX_ENTRIES {
                return Err(VfsError::Limit("the folder has too many entries".into()));
            }
        }
    }
    Ok(found)
}

async fn hash(endpoint: &Endpoint, path: &VirtualPath) -> Result<String, VfsError> {
    let mut hash = PrefixHash::default();
    let mut chunks = endpoint.read(path, 0).await?;
    while let Some(chunk) = chunks.try_next().await? {
        hash.extend(&chunk);
    }
    Ok(hash.finish())
}

struct Completion {
    source: Endpoint,
    target: Endpoint,
    began: UnixMillis,
    covers_folder: bool,
}

impl Completion {
    /// Returns whether `file` was written since the move began.
    fn is_new(&self, file: &Attributes) -> bool {
        file.changed + CLOCK_TOLERANCE >= self.began
    }

    async fn move_folder(mut self, from: &VirtualPath, to: &VirtualPath) -> Result<(), VfsError> {
        // The rename would have been refused for a folder that had files, so those must not be mixed with others.
        let is_old = |(_, found): &(VirtualPath, Attributes)| found.file_type == FileType::File && !self.is_new(found);
        self.covers_folder &= !walk(&self.target, to).await?.iter().any(is_old);

        let mut folders = vec![from.clone()];
        for (path, found) in walk(&self.source, from).await? {
            let Some(target) = path.rebase(from, to) else { continue };
            if found.file_type != FileType::Folder {
                self.move_file(&path, &found, &target).await?;
            } else if self.covers_folder {
                self.target.caller().create_folder_all(&target).await?;
                folders.push(path);
            } else if find(&self.target, &target).await?.is_some() {
                folders.push(path);
            }
        }

        for folder in folders.iter().rev() {
            let (backend, request) = self.source.caller().request_change(folder)?;
            match backend.remove_folder(&request).await {
                Ok(()) | Err(VfsError::NotFound | VfsError::NotEmpty) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Removes `file` at `from` if the move has copied it to `to`, or moves it there if it covers that.
    async fn move_file(&self, from: &VirtualPath, file: &Attributes, to: &VirtualPath) -> Result<(), VfsError> {
        if file.file_type != FileType::File || file.changed > self.began + CLOCK_TOLERANCE {
            return Ok(());
        }

        let Some(copy) = find(&self.target, to).await? else {
            if self.covers_folder {
                self.source.rename(from, to, Move::default()).await?;
            }
            return Ok(());
        };

        let is_new = copy.file_type == FileType::File && self.is_new(&copy);
        if is_new && copy.size == file.size && hash(&self.source, from).await? == hash(&self.target, to).await? {
            // The archive has the file even if a client has just put it here again.
            let keep = Keep::As(ArchiveReason::Deleted);
            self.source.remove(from, FileVersion::of(file), true, keep).await?;
            tracing::info!(path = %from, "removed the old name of a file whose move was interrupted");
        }
        Ok(())
    }
}
