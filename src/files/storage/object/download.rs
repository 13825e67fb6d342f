//! Reads one version of an object in ranges, ahead of the client.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use argosy_util::task::spawn;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use super::budget::MemoryPermit;
use super::cache::Found;
use super::client::{Client, ObjectError, ObjectVersion};
use super::limits::{MAX_READ_AHEAD_BYTES, MAX_READ_BYTES, MIN_READ_BYTES, READ_BEHIND_BYTES};
use crate::{
    AttributeChange, Attributes, BufferPool, Caller, Chunk, File, FileState, Location, OpenResult, StorageError,
};

/// Reads an object. The version of every response is checked, so two versions are never mixed.
pub struct Reader {
    client: Arc<Client>,
    object: ObjectVersion,
    buffers: Arc<BufferPool>,
    window: Mutex<Window>,
}

/// Adjacent ranges around the latest read.
#[derive(Default)]
struct Window {
    ranges: VecDeque<Arc<Prefetch>>,
    /// Where the current series of sequential reads began.
    origin: u64,
    /// The offset after the last range.
    end: u64,
}

/// A range that is being fetched or has been.
struct Prefetch {
    range: Range<u64>,
    data: Shared<BoxFuture<'static, Result<Bytes, StorageError>>>,
    task: Option<AbortHandle>,
    _memory: MemoryPermit,
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.task.iter().for_each(AbortHandle::abort);
    }
}

impl Reader {
    pub fn new(client: Arc<Client>, object: ObjectVersion, buffers: Arc<BufferPool>) -> Self {
        Self {
            client,
            object,
            buffers,
            window: Mutex::default(),
        }
    }

    /// Looks up a file and reads its start with one request. Returns `None` if there is no content at `key`, or no memory.
    pub async fn open(
        client: &Arc<Client>,
        caller: &Caller,
        key: &str,
        buffers: &Arc<BufferPool>,
    ) -> Result<Option<Self>, ObjectError> {
        let Some(mut memory) = client.budget.try_acquire_spare(MIN_READ_BYTES) else {
            return Ok(None);
        };

        let found = if client.cache.expects(caller, Found::SmallFile) {
            client.get_small(key, MIN_READ_BYTES).await
        } else {
            client.get(key, 0..MIN_READ_BYTES).await
        };
        let (object, data) = match found {
            Err(ObjectError::NotFound) => return Ok(None),
            found => found?,
        };

        let end = data.len() as u64;
        let start = Prefetch {
            range: 0..end,
            data: std::future::ready(Ok(data)).boxed().shared(),
            task: None,
            _memory: memory.split(end),
        };

        let reader = Self::new(client.clone(), object, buffers.clone());
        *reader.window.lock() = Window {
            ranges: [Arc::new(start)].into(),
            origin: 0,
            end,
        };
        Ok(Some(reader))
    }

    pub fn object(&self) -> &ObjectVersion {
        &self.object
    }

    /// Returns whether the object is in the bucket of `client`.
    pub fn uses(&self, client: &Arc<Client>) -> bool {
        Arc::ptr_eq(&self.client, client)
    }

    /// Reads `length` bytes at `offset`, or fewer at the end of the object.
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        let end = self.object.size.min(offset.saturating_add(length as u64));
        if offset >= end {
            return Ok(self.buffers.take(0));
        }

        let mut position = offset;
        let mut pieces = Vec::new();
        for prefetch in self.advance(offset..end) {
            let data = prefetch.data.clone().await.inspect_err(|_| self.clear())?;
            let Range { start, end: range_end } = prefetch.range;
            pieces.push(data.slice((position - start) as usize..(end.min(range_end) - start) as usize));
            position = end.min(range_end);
        }

        // The memory budget is used up, or the read has arrived late.
        if position < end {
            pieces.push(fetch(&self.client, &self.object, position..end).await?);
        }

        let mut chunk = self.buffers.take((end - offset) as usize);
        let mut filled = 0;
        for piece in pieces {
            chunk.as_mut_slice()[filled..filled + piece.len()].copy_from_slice(&piece);
            filled += piece.len();
        }
        Ok(chunk)
    }

    /// Frees the buffered data.
    pub fn clear(&self) {
        *self.window.lock() = Window::default();
    }

    /// Moves the window to a read, and returns the ranges that hold as much of its beginning as possible.
    fn advance(&self, read: Range<u64>) -> Vec<Arc<Prefetch>> {
        let mut window = self.window.lock();
        let start = window.ranges.front().map_or(window.end, |first| first.range.start);
        if read.start < start && start - read.start <= READ_BEHIND_BYTES {
            return Vec::new();
        }

        // A jump forward within the read-ahead distance is taken for a read that overtook others.
        let distance = (window.end - window.origin).clamp(MIN_READ_BYTES, READ_BEHIND_BYTES);
        if read.start < start || read.start > window.end + distance {
            window.ranges.clear();
            window.origin = read.start;
            window.end = read.start;
        }

        window
            .ranges
            .retain(|kept| kept.range.end + READ_BEHIND_BYTES > read.start);
        let ahead = MAX_READ_AHEAD_BYTES.min(2 * (read.end - window.origin));
        while window.end < self.object.size.min(read.end + ahead) {
            let length = (window.end - window.origin).clamp(MIN_READ_BYTES, MAX_READ_BYTES);
            let range = window.end..self.object.size.min(window.end + length);
            let Some(prefetch) = self.prefetch(range) else { break };
            window.end = prefetch.range.end;
            window.ranges.push_back(Arc::new(prefetch));
        }

        let overlaps = |held: &&Arc<Prefetch>| held.range.start < read.end && read.start < held.range.end;
        window.ranges.iter().filter(overlaps).cloned().collect()
    }

    fn prefetch(&self, range: Range<u64>) -> Option<Prefetch> {
        let memory = self.client.budget.try_acquire_spare(range.end - range.start)?;
        let client = self.client.clone();
        let object = self.object.clone();
        let requested = range.clone();
        let task = spawn(async move { fetch(&client, &object, requested).await });
        let stopped = |_| Err(StorageError::Io("a read from the object store was stopped".into()));
        Some(Prefetch {
            range,
            task: Some(task.abort_handle()),
            data: task.map(move |result| result.unwrap_or_else(stopped)).boxed().shared(),
            _memory: memory,
        })
    }
}

async fn fetch(client: &Client, object: &ObjectVersion, range: Range<u64>) -> Result<Bytes, StorageError> {
    match client.get(&object.key, range).await {
        Ok((found, data)) if found.etag == object.etag && found.size == object.size => Ok(data),
        Ok(_) | Err(ObjectError::NotFound) => Err(StorageError::Busy(Message::hinted(
            "the file was replaced, moved or removed during the download",
            "download it again",
        ))),
        Err(error) => Err(error.into()),
    }
}

/// A published file that is open for reading.
pub struct Download {
    pub info: OpenResult,
    pub caller: Caller,
    pub reader: Reader,
}

#[dyn_async]
impl File for Download {
    fn open_result(&self) -> &OpenResult {
        &self.info
    }

    fn state(&self) -> FileState {
        FileState::InPlace
    }

    async fn attributes(&self) -> Result<Attributes, StorageError> {
        Ok(self.reader.object.attributes())
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.reader.read_at(offset, length).await
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        accept_attributes(&self.caller, &self.info.location, self.reader.object.size, change)
    }
}

/// Handles a change to the attributes of a published entry of `size` bytes. Times and modes cannot be stored, but many
/// clients set them after each upload and would report a failure.
pub fn accept_attributes(
    caller: &Caller,
    location: &Location,
    size: u64,
    change: &AttributeChange,
) -> Result<(), StorageError> {
    let resize = AttributeChange {
        size: change.size.filter(|new| *new != size),
        ..AttributeChange::default()
    };
    caller.authorize_attributes(location, &resize)?;
    change.check_keeps_size(Some(size))?;
    change.check_keeps_owner()
}
