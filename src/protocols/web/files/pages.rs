//! Cuts a folder into pages in name order. Storages list in any order, so that takes reading all of it. What follows a
//! page is therefore kept for the request of the next one.

use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, Entry, Listing, VfsError};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::limits::LISTING_BATCH_ENTRIES;

/// Time after the reading of a folder for which its entries are kept.
const MAX_AGE: Duration = Duration::from_secs(30);
/// Maximum memory for the kept entries of one session, in bytes. That is about 250,000 with usual names.
const MAX_SESSION_BYTES: usize = 32 << 20;
/// The memory for the kept entries of all sessions of the node, in bytes.
static MEMORY: Semaphore = Semaphore::const_new(4 * MAX_SESSION_BYTES);

/// One page of entries, sorted by name.
pub(super) struct Page {
    pub entries: Vec<Entry>,
    pub has_more: bool,
}

/// The page that a request asks for.
pub(super) struct PageRequest<'a> {
    pub folder: &'a VirtualPath,
    /// The folder's version tag before it was opened. On a file system, it changes with every name in the folder.
    pub version: u64,
    pub after: Option<&'a [u8]>,
    pub limit: usize,
}

/// The entries that follow the last page that a session has got.
#[derive(Default)]
pub struct NextPages(Arc<Mutex<Option<Sorted>>>);

/// Consecutive entries of a folder, in name order.
struct Sorted {
    folder: VirtualPath,
    version: u64,
    /// The name that precedes them.
    after: Option<Bytes>,
    entries: VecDeque<Entry>,
    /// Whether the folder has no later entry.
    reaches_end: bool,
    expires_at: Instant,
    _memory: Option<SemaphorePermit<'static>>,
}

impl NextPages {
    /// Returns a page. It reads `listing`, unless the request continues the previous one.
    pub(super) async fn page(&self, listing: Listing, request: &PageRequest<'_>) -> Result<Page, VfsError> {
        let kept = self.0.lock().take_if(|kept| kept.has_page(request));
        let is_new = kept.is_none();
        let mut sorted = match kept {
            Some(kept) => kept,
            None => Sorted::read(listing, request).await?,
        };

        let length = request.limit.min(sorted.entries.len());
        let entries = Vec::from_iter(sorted.entries.drain(..length));
        let has_more = !(sorted.entries.is_empty() && sorted.reaches_end);

        if !sorted.entries.is_empty() {
            sorted.after = entries.last().map(|last| last.name.clone());
            if is_new {
                self.free_at(sorted.expires_at);
            }
            *self.0.lock() = Some(sorted);
        }
        Ok(Page { entries, has_more })
    }

    /// Frees the memory of a client that does not ask for the remaining pages.
    fn free_at(&self, time: Instant) {
        let kept = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            tokio::time::sleep_until(time).await;
            if let Some(kept) = kept.upgrade() {
                kept.lock().take_if(|kept| kept.expires_at <= time);
            }
        });
    }
}

impl Sorted {
    fn has_page(&self, request: &PageRequest<'_>) -> bool {
        self.folder == *request.folder
            && self.version == request.version
            && self.after.as_deref() == request.after
            && (self.reaches_end || self.entries.len() >= request.limit)
            && Instant::now() < self.expires_at
    }

    /// Reads the whole folder, and keeps the requested page and as many further entries as the memory allows.
    async fn read(mut listing: Listing, request: &PageRequest<'_>) -> Result<Self, VfsError> {
        let mut heap = BinaryHeap::new();
        let mut memory = MEMORY.try_acquire_many(0).ok();
        let mut reaches_end = true;

        while let mut entries = listing.next(LISTING_BATCH_ENTRIES).await?
            && !entries.is_empty()
        {
            entries.retain(|entry| request.after.is_none_or(|after| *entry.name > *after));

            // Once an entry has been dropped, keeping later ones would leave a gap.
            let is_kept =
                reaches_end && (heap.len() + entries.len() <= request.limit || reserve(&mut memory, &entries));
            for Entry { name, attributes } in entries {
                heap.push(ByName(name, attributes));
                if !is_kept && (!reaches_end || heap.len() > request.limit) {
                    heap.pop();
                    reaches_end = false;
                }
            }
        }

        let mut entries = heap.into_vec();
        entries.sort_unstable();
        let entries = entries.into_iter();
        Ok(Self {
            folder: request.folder.clone(),
            version: request.version,
            after: None,
            entries: entries
                .map(|ByName(name, attributes)| Entry { name, attributes })
                .collect(),
            reaches_end,
            expires_at: Instant::now() + MAX_AGE,
            _memory: memory,
        })
    }
}

/// Adds the size of `entries` to `memory`, unless that would exceed a limit.
fn reserve(memory: &mut Option<SemaphorePermit<'static>>, entries: &[Entry]) -> bool {
    let bytes: usize = entries.iter().map(|entry| size_of::<Entry>() + entry.name.len()).sum();
    if let Some(memory) = memory
        && memory.num_permits() + bytes <= MAX_SESSION_BYTES
        && let Ok(bytes) = u32::try_from(bytes)
        && let Ok(more) = MEMORY.try_acquire_many(bytes)
    {
        memory.merge(more);
        return true;
    }
    false
}

struct ByName(Bytes, Attributes);

impl PartialEq for ByName {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for ByName {}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByName {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.cmp(&other.0)
    }
}
