//! Caches the upcoming pages of large folders, so that one scan of a folder serves many pages.
//!
//! A cached page is identical to a fresh one, except that a file modified in place may show an outdated size.
//!
//! Callers must still check the list permission for every page. They must not cache a folder that contains mounts,
//! because mounts appear and disappear with the account's permissions without any change to the folder on disk.

use std::collections::VecDeque;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::ids::SessionId;
use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, Entry};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{MAX_CACHED_FOLDERS, PAGE_CACHE_TTL};

/// A folder is cached only if its modification time is older than this. File system timestamps are coarse and may come
/// from another clock, so a recently modified folder could change again without getting a new timestamp.
const MIN_FOLDER_AGE: Duration = Duration::from_secs(2);

/// Consecutive entries of a folder in name order. Pages are taken from the front.
#[derive(Debug)]
pub struct EntryBatch {
    /// The entries that have not been returned in a page yet.
    pub entries: VecDeque<Entry>,
    /// Whether the folder has further entries after this batch.
    pub has_more: bool,
    /// The number of entries in the entire folder.
    pub total: usize,
    /// The folder's version tag and modification time, used to detect added or removed entries.
    folder_version: (u64, UnixMillis),
    read_at: Instant,
}

impl EntryBatch {
    /// Creates a batch. `folder` must be the folder's attributes from before it was read.
    pub fn new(entries: VecDeque<Entry>, has_more: bool, total: usize, folder: &Attributes) -> Self {
        Self {
            entries,
            has_more,
            total,
            folder_version: (folder.version_tag, folder.modified),
            read_at: Instant::now(),
        }
    }
}

struct CachedBatch {
    session: SessionId,
    path: VirtualPath,
    /// The name of the entry that precedes the batch.
    after: Vec<u8>,
    batch: EntryBatch,
}

impl CachedBatch {
    fn matches(&self, session: SessionId, path: &VirtualPath, after: &[u8]) -> bool {
        self.session == session && self.path == *path && self.after == after
    }
}

/// The page cache of one service.
#[derive(Default)]
pub struct PageCache(Mutex<VecDeque<CachedBatch>>);

impl PageCache {
    /// Caches the entries that follow `after`, replacing any batch with the same key. Evicts the oldest batch if the
    /// cache is full.
    pub fn insert(&self, session: SessionId, path: &VirtualPath, after: &[u8], batch: EntryBatch, now: UnixMillis) {
        let (version_tag, modified) = batch.folder_version;
        let is_old_enough = now.0.saturating_sub(modified.0) > MIN_FOLDER_AGE.as_millis() as i64;
        if version_tag == 0 || !is_old_enough || batch.entries.is_empty() {
            return;
        }
        let mut batches = self.0.lock();
        batches.retain(|cached| !cached.matches(session, path, after));
        while batches.len() >= MAX_CACHED_FOLDERS {
            batches.pop_front();
        }
        batches.push_back(CachedBatch {
            session,
            path: path.clone(),
            after: after.to_vec(),
            batch,
        });
    }

    /// Removes and returns the entries that follow `after`. Returns `None` if they are not cached or if `folder`, the
    /// current attributes, shows that the folder has changed.
    pub fn take(
        &self,
        session: SessionId,
        path: &VirtualPath,
        after: &[u8],
        folder: &Attributes,
    ) -> Option<EntryBatch> {
        let mut batches = self.0.lock();
        let index = batches.iter().position(|cached| cached.matches(session, path, after))?;
        let batch = batches.remove(index)?.batch;
        (batch.folder_version == (folder.version_tag, folder.modified)).then_some(batch)
    }

    /// Removes expired batches.
    pub fn remove_expired(&self, now: Instant) {
        let mut batches = self.0.lock();
        batches.retain(|cached| cached.batch.read_at + PAGE_CACHE_TTL > now);
    }
}
