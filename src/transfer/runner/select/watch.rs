//! Tells when a quiet source has changed, so that its transfer needs neither a timer nor listings of its own.
//!
//! One task for each storage compares all such sources with what their last listings saw. It does not depend on
//! arrivals, so it finds the files of other programs and those whose arrival was lost alike. A source that it cannot
//! compare counts as changed.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::FolderDigest;
use argosy_vfs::{Endpoint, SystemCaller};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The time between two comparisons, which is the default of `trigger.interval`.
pub(crate) const WATCH_INTERVAL: Duration = Duration::from_secs(30);
/// Time allowed for comparing all sources of a storage.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of folders of a source that is watched.
const MAX_FOLDERS: usize = 32;
/// Number of folders in one call to the storage, and the number of calls at the same time.
const FOLDERS_PER_CALL: usize = 256;
const CONCURRENT_CALLS: usize = 4;
/// As a precaution, a watch ends after this time, but only so many in each comparison.
const WATCH_LIFETIME: Duration = Duration::from_secs(3600);
const MAX_EXPIRIES: usize = 20;

/// What a walk has seen in each folder of a source.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot(Vec<(VirtualPath, FolderDigest)>);

impl Snapshot {
    pub(super) fn add(&mut self, folder: &VirtualPath, digest: FolderDigest) {
        if self.0.len() <= MAX_FOLDERS {
            self.0.push((folder.clone(), digest));
        }
    }

    pub(super) fn has_entries(&self) -> bool {
        self.0.iter().any(|(_, digest)| digest.entries() > 0)
    }

    fn is_comparable(&self) -> bool {
        let is_small = |digest: &FolderDigest| digest.entries() <= FolderDigest::MAX_ENTRIES;
        (1..=MAX_FOLDERS).contains(&self.0.len()) && self.0.iter().all(|(_, digest)| is_small(digest))
    }
}

/// A source that is watched until this is dropped.
pub(crate) struct SourceWatch {
    caller: SystemCaller,
    snapshot: Snapshot,
    since: Instant,
    has_changed: Notify,
}

impl SourceWatch {
    /// Returns whether the source had any file or subfolder.
    pub(crate) fn has_entries(&self) -> bool {
        self.snapshot.has_entries()
    }
}

/// Waits until the source may have changed, and then ends `watch`. Never returns if there is none. Cancel safe.
pub(crate) async fn wait_for_change(watch: &mut Option<Arc<SourceWatch>>) {
    let Some(source) = watch.as_ref() else {
        return std::future::pending().await;
    };
    source.has_changed.notified().await;
    *watch = None;
}

/// The name and the revision of a storage.
type StorageKey = (Name, u64);

/// The watched sources of a node.
#[derive(Default)]
pub struct SourceWatcher {
    /// The oldest watch comes first. Each storage in here has a task.
    by_storage: Mutex<HashMap<StorageKey, Vec<Weak<SourceWatch>>>>,
    /// The number of comparisons that have ended.
    #[cfg(test)]
    pub(crate) rounds: Mutex<usize>,
}

impl SourceWatcher {
    /// Starts to watch a source on `endpoint`. Returns `None` if it is on a remote server or is too large.
    pub(crate) fn watch(self: &Arc<Self>, endpoint: &Endpoint, snapshot: Snapshot) -> Option<Arc<SourceWatch>> {
        if endpoint.is_remote() || !snapshot.is_comparable() {
            return None;
        }

        let watch = Arc::new(SourceWatch {
            caller: endpoint.caller().clone(),
            snapshot,
            since: Instant::now(),
            has_changed: Notify::new(),
        });

        let key = (endpoint.storage().name.clone(), endpoint.storage().revision);
        let mut by_storage = self.by_storage.lock();
        if !by_storage.contains_key(&key) {
            tokio::spawn(self.clone().poll_storage(key.clone(), watch.since + WATCH_INTERVAL));
        }
        by_storage.entry(key).or_default().push(Arc::downgrade(&watch));

        Some(watch)
    }

    async fn poll_storage(self: Arc<Self>, key: StorageKey, mut next: Instant) {
        loop {
            tokio::time::sleep_until(next).await;
            next = Instant::now() + WATCH_INTERVAL;

            let watches = self.watches_or_remove(&key);
            let Some(first) = watches.first() else { return };
            let digests = read_digests(&first.caller, &watches).await;

            for (index, watch) in watches.iter().enumerate() {
                let is_expired = index < MAX_EXPIRIES && watch.since.elapsed() >= WATCH_LIFETIME;
                let mut folders = watch.snapshot.0.iter();
                if is_expired || folders.any(|(folder, digest)| digests.get(folder) != Some(digest)) {
                    watch.has_changed.notify_one();
                }
            }

            #[cfg(test)]
            {
                *self.rounds.lock() += 1;
            }
        }
    }

    /// Returns the watches on a storage. If there are none, it removes the storage, whose task must then end.
    fn watches_or_remove(&self, key: &StorageKey) -> Vec<Arc<SourceWatch>> {
        let mut by_storage = self.by_storage.lock();
        let known = by_storage.remove(key).unwrap_or_default();
        let watches = Vec::from_iter(known.iter().filter_map(Weak::upgrade));

        if !watches.is_empty() {
            by_storage.insert(key.clone(), watches.iter().map(Arc::downgrade).collect());
        }
        watches
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        let by_storage = self.by_storage.lock();
        by_storage.values().flatten().filter_map(Weak::upgrade).count()
    }
}

/// Returns the current digests of the folders of `watches`, as far as the storage gives them in time.
async fn read_digests(caller: &SystemCaller, watches: &[Arc<SourceWatch>]) -> HashMap<VirtualPath, FolderDigest> {
    let mut folders = BTreeSet::new();
    for watch in watches {
        folders.extend(watch.snapshot.0.iter().map(|(folder, _)| folder.clone()));
    }
    let folders = Vec::from_iter(folders);

    let deadline = Instant::now() + COMPARE_TIMEOUT;
    let mut digests = HashMap::new();
    for group in folders.chunks(FOLDERS_PER_CALL * CONCURRENT_CALLS) {
        let calls = Vec::from_iter(group.chunks(FOLDERS_PER_CALL).map(|part| caller.digest_folders(part)));
        let Ok(results) = tokio::time::timeout_at(deadline, join_all(calls)).await else {
            break;
        };

        // A failure is reported by the scans that follow from it.
        for (part, result) in group.chunks(FOLDERS_PER_CALL).zip(results) {
            for (folder, digest) in part.iter().zip(result.unwrap_or_default()) {
                digests.extend(digest.map(|digest| (folder.clone(), digest)));
            }
        }
    }
    digests
}
