//! The SHA-256 of a file's content for its events, computed if the setting `audit.hash_files` is on.
//!
//! Data is hashed as it is transferred, for as long as it comes in order from offset 0. Whatever that misses is read
//! back from the file. If the file changes while it is read back, the event has no hash rather than a wrong one.

use std::sync::Arc;
use std::time::Duration;

use argosy_events::{Event, FileOperation, FileVerb};
use argosy_model::catalog::SETTINGS_NAME;
use argosy_storage::{ByteRanges, File, Location, PrefixHash};
use argosy_util::task::spawn;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::context::OpContext;
use crate::limits::{BULK_READ_BYTES, COPY_TIME_SLICE, MAX_ATTEMPTS, MAX_HASH_DELAY};
use crate::{Attributes, Inner};

/// The hash of a download.
#[derive(Default)]
pub(crate) struct DownloadHash {
    prefix: Mutex<PrefixHash>,
    sent: Mutex<ByteRanges>,
    /// Resolves once the read that started last has been hashed or has failed.
    last_read: Mutex<Option<oneshot::Receiver<()>>>,
}

/// A read in progress. Concurrent reads finish in any order, but are hashed in the order in which they started.
pub(crate) struct PendingRead<'a> {
    hash: &'a DownloadHash,
    previous: Option<oneshot::Receiver<()>>,
    _finished: oneshot::Sender<()>,
}

impl PendingRead<'_> {
    /// Hashes the result of the read, after those of all earlier reads.
    pub(crate) async fn finish(mut self, offset: u64, data: &[u8]) {
        if let Some(previous) = self.previous.take() {
            let _ = previous.await;
        }
        self.hash.record_read(offset, data);
    }
}

impl DownloadHash {
    pub(crate) fn start_read(&self) -> PendingRead<'_> {
        let (sender, receiver) = oneshot::channel();
        PendingRead {
            hash: self,
            previous: self.last_read.lock().replace(receiver),
            _finished: sender,
        }
    }

    /// Records that `data` was read at `offset`.
    pub(crate) fn record_read(&self, offset: u64, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        self.sent.lock().insert(offset, offset + data.len() as u64);
        let mut prefix = self.prefix.lock();
        let overlap = prefix.length().checked_sub(offset);
        if let Some(rest) = overlap.and_then(|overlap| data.get(usize::try_from(overlap).ok()?..)) {
            prefix.extend(rest);
        }
    }

    /// Returns the hash so far if every byte of a file of `size` bytes has been read.
    pub(crate) fn prefix_if_complete(&self, size: u64) -> Option<PrefixHash> {
        let is_complete = self.sent.lock().contiguous_len() == size;
        is_complete.then(|| self.prefix.lock().clone())
    }
}

impl OpContext {
    /// Opens a published file to hash it, whether or not the account may read it.
    pub(crate) async fn open_for_hash(&self, location: &Location) -> Option<(Arc<dyn File>, Attributes)> {
        let file = self.open_unrestricted(&location.mounted).await.ok()?;
        let attributes = file.open_result().attributes.clone()?;
        Some((file, attributes))
    }

    /// Returns the hash of the version of the file at `location` that has `attributes`.
    pub(crate) async fn hash_at(
        &self,
        location: &Location,
        attributes: &Attributes,
        prefix: PrefixHash,
        event: &FileOperation,
    ) -> Option<String> {
        if prefix.length() >= attributes.size {
            return (prefix.length() == attributes.size).then(|| prefix.finish());
        }
        let (file, _) = self.open_for_hash(location).await?;
        self.inner.complete_hash(file, attributes, prefix, event).await
    }
}

impl Inner {
    /// Returns whether events carry the hashes of files.
    pub(crate) fn hashes_files(&self) -> bool {
        let view = (self.view)();
        let settings = view.settings.get(SETTINGS_NAME);
        settings.is_some_and(|settings| settings.spec.audit.hash_files)
    }

    /// Returns the hash of `file` for `event`, if it still has `attributes`.
    ///
    /// Clients give up on a slow response. If reading takes longer than [`MAX_HASH_DELAY`], it therefore continues in
    /// the background, and the result is recorded as a separate event.
    pub(crate) async fn complete_hash(
        self: &Arc<Self>,
        file: Arc<dyn File>,
        attributes: &Attributes,
        prefix: PrefixHash,
        event: &FileOperation,
    ) -> Option<String> {
        if prefix.length() >= attributes.size {
            return (prefix.length() == attributes.size).then(|| prefix.finish());
        }

        let mut read_back = ReadBack {
            file,
            size: attributes.size,
            version_tag: attributes.version_tag,
            prefix,
        };
        match read_back.run(self, MAX_HASH_DELAY).await {
            Progress::Finished(hash) => return Some(hash),
            Progress::Unfinished => {}
            Progress::Touched | Progress::Failed => return None,
        }

        let Ok(permit) = self.background_hashes.clone().try_acquire_owned() else {
            tracing::warn!(path = %event.path, "not hashing a large file, because too many others are being hashed");
            return None;
        };

        let inner = self.clone();
        let event = event.clone();
        spawn(async move {
            read_back.finish(&inner, event).await;
            drop(permit);
        });

        None
    }
}

/// Hashes the rest of a file by reading it.
struct ReadBack {
    file: Arc<dyn File>,
    size: u64,
    version_tag: u64,
    prefix: PrefixHash,
}

enum Progress {
    Finished(String),
    Unfinished,
    /// The content or the metadata has changed, but not the size. Hashing starts over with the new version.
    Touched,
    Failed,
}

impl ReadBack {
    /// Reads for about `limit`.
    async fn run(&mut self, inner: &Inner, limit: Duration) -> Progress {
        let started = inner.clock.now();
        while self.prefix.length() < self.size {
            match self.file.read_bulk(self.prefix.length(), BULK_READ_BYTES).await {
                Ok(chunk) if !chunk.is_empty() => self.prefix.extend(chunk.as_ref()),
                _ => return Progress::Failed,
            }
            if u128::from(inner.clock.now().0.abs_diff(started.0)) >= limit.as_millis() {
                break;
            }
        }
        match self.file.attributes().await {
            Ok(current) if current.size != self.size || self.prefix.length() > self.size => Progress::Failed,
            Ok(current) if current.version_tag != self.version_tag => {
                self.version_tag = current.version_tag;
                self.prefix = PrefixHash::default();
                Progress::Touched
            }
            Ok(_) if self.prefix.length() < self.size => Progress::Unfinished,
            Ok(_) => Progress::Finished(self.prefix.finish()),
            Err(_) => Progress::Failed,
        }
    }

    /// Finishes a hash that took too long for `event`, and records it as `file-hashed`.
    async fn finish(mut self, inner: &Inner, mut event: FileOperation) {
        // Look up the account's ID now, because the account may be deleted while the file is hashed.
        let account = (inner.view)().accounts.get(&event.account).map(|account| account.id);
        let mut attempts = 1;
        loop {
            match self.run(inner, COPY_TIME_SLICE).await {
                Progress::Finished(hash) => {
                    event.verb = FileVerb::Hashed;
                    event.bytes = 0;
                    event.details.sha256 = Some(hash);
                    return inner.journal.record_for(account, Event::FileOperation(event));
                }
                Progress::Unfinished => {}
                // Hash a touched file again, because many clients set the times of a file as soon as they have renamed
                // it.
                Progress::Touched if attempts < MAX_ATTEMPTS => attempts += 1,
                Progress::Touched | Progress::Failed => {
                    return tracing::debug!(path = %event.path, "not hashing a file that has changed or cannot be read");
                }
            }
        }
    }
}
