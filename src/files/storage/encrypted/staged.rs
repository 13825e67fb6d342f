//! Turns writes at any offset into whole blocks of a staged file.
//!
//! A chunk stays in memory until all of it is known. The first incomplete chunk, the *tail*, is also stored when the
//! upload pauses, so that it resumes at the exact byte. It is not marked as the last, so it never passes for a whole file.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use argosy_util::error::Message;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use rangemap::RangeSet;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::download::Download;
use super::format::{block_offset, chunk_at, chunk_range, copy_overlap};
use super::{BLOCK_BYTES, Cipher, DecryptError, EncryptedBackend, HEADER_BYTES, plain_size, stored_size};
use crate::limits::FILL_BYTES;
use crate::{File, Policy, PrefixHash, StorageError, WritableFile};

/// Number of incomplete chunks that an upload may always hold in memory.
const MIN_PENDING_CHUNKS: usize = 8;
/// The same while the node has memory to spare.
const MAX_PENDING_CHUNKS: usize = 512;
/// Maximum number of separate ranges that an upload has written.
const MAX_RANGES: usize = 8192;
/// The write of a process that is killed ends at a multiple of this.
const PAGE_BYTES: u64 = 4096;

/// The incomplete chunks that all uploads together may hold beyond their minimum.
static SPARE_CHUNKS: Semaphore = Semaphore::const_new(8192);

/// A write that has taken its place in the order of the backend below.
pub(super) type StartedWrite = Shared<BoxFuture<'static, Result<(), StorageError>>>;

/// Returns the stored size of an interrupted upload, without a block that a crash may have cut short.
pub(super) fn intact_size(stored: u64) -> u64 {
    if stored.is_multiple_of(PAGE_BYTES) {
        stored - stored % BLOCK_BYTES as u64
    } else {
        stored
    }
}

/// The content of an upload.
pub(super) struct StagedFile {
    pub(super) file: Arc<dyn WritableFile>,
    pub(super) cipher: Arc<Cipher>,
    pub(super) hash: Option<PrefixHash>,
    /// Whether the last block has been written.
    pub(super) is_finished: bool,
    /// The offsets whose content is in `pending` or in the file. A chunk is stored only once all of it is known.
    known: RangeSet<u64>,
    /// Chunks by index, each up to its last known byte.
    pending: BTreeMap<u64, Vec<u8>>,
    permits: Vec<SemaphorePermit<'static>>,
    /// A chunk that stays in memory once later ones have been padded, so that no client resumes after the padding.
    withheld: Option<u64>,
    /// The tail at the offset to which an upload returns if its checksum is wrong.
    checkpoint: Option<(u64, Vec<u8>)>,
    is_tail_stored: bool,
    stored_end: u64,
    last_write: Option<StartedWrite>,
}

/// What a file contains where its client has not written: the start of the original, and then zeros.
#[derive(Clone, Copy)]
pub(super) struct Background<'a> {
    pub(super) original: Option<&'a Download>,
    pub(super) length: u64,
    /// Ends a long copy when its caller has gone away.
    pub(super) policy: &'a dyn Policy,
}

impl Background<'_> {
    pub(super) async fn read(self, range: Range<u64>) -> Result<Vec<u8>, StorageError> {
        self.policy.check_active()?;
        let mut data = vec![0; (range.end - range.start) as usize];
        if let Some(original) = self.original
            && range.start < self.length
        {
            let chunk = original
                .read_bulk(range.start, (range.end.min(self.length) - range.start) as usize)
                .await?;
            copy_overlap(0, chunk.as_ref(), 0, &mut data);
        }
        Ok(data)
    }
}

impl StagedFile {
    pub(super) fn new(file: Arc<dyn WritableFile>, cipher: Arc<Cipher>, is_hashed: bool) -> Self {
        Self {
            file,
            cipher,
            hash: is_hashed.then(PrefixHash::default),
            is_finished: false,
            known: RangeSet::new(),
            pending: BTreeMap::new(),
            permits: Vec::new(),
            withheld: None,
            checkpoint: None,
            is_tail_stored: true,
            stored_end: 0,
            last_write: None,
        }
    }

    /// Continues an upload after `stored` bytes, or after its last full block if a crash has damaged the tail.
    pub(super) async fn resume(
        backend: &EncryptedBackend,
        file: Arc<dyn WritableFile>,
        stored: u64,
        is_hashed: bool,
    ) -> Result<Self, StorageError> {
        let unusable = |_| {
            StorageError::Unsupported(Message::hinted(
                "the interrupted upload cannot be continued",
                "upload the whole file again",
            ))
        };

        let cipher = backend
            .cipher(file.read_at(0, HEADER_BYTES).await?.as_ref())
            .await?
            .map_err(unusable)?;
        backend.check_key(&cipher)?;

        let index = stored / BLOCK_BYTES as u64;
        let mut staged = Self {
            stored_end: stored,
            ..Self::new(file, cipher, is_hashed)
        };

        match staged
            .file
            .read_at(block_offset(index), (stored - block_offset(index)) as usize)
            .await
        {
            // An object store has received the last part already.
            Err(StorageError::Unsupported(_)) => staged.is_finished = true,
            block => {
                let block = block?;
                let open = |is_last| {
                    staged
                        .cipher
                        .open(index, is_last, &mut block.as_ref().to_vec())
                        .map(<[u8]>::to_vec)
                };
                match open(false).or_else(|_| open(true)) {
                    Ok(tail) => drop(staged.pending.insert(index, tail)),
                    Err(_) => staged.stored_end = block_offset(index),
                }
                staged.file.resume_at(staged.stored_end).await?;
            }
        }

        staged
            .known
            .extend(Some(0..plain_size(staged.stored_end)).filter(|range| !range.is_empty()));
        Ok(staged)
    }

    /// Returns the length of the content before the first gap.
    pub(super) fn length(&self) -> u64 {
        self.known.get(&0).map_or(0, |range| range.end)
    }

    /// Returns how many of the first `size` bytes have not been written.
    pub(super) fn hole_bytes(&self, size: u64) -> u64 {
        self.known.gaps(&(0..size)).map(|gap| gap.end - gap.start).sum()
    }

    /// Adds data. The caller awaits the result, and need not keep others from writing meanwhile.
    pub(super) async fn write(&mut self, offset: u64, data: &[u8]) -> Result<Option<StartedWrite>, StorageError> {
        let end = offset + data.len() as u64;
        let first = chunk_at(offset);
        let last = chunk_at(end - 1);
        let is_covered = |range: &Range<u64>| offset <= range.start && range.end <= end;

        for index in [first, last] {
            if !is_covered(&chunk_range(index)) {
                self.load(index).await?;
            }
        }

        self.known.insert(offset..end);
        self.is_tail_stored = false;
        if let Some(hash) = &mut self.hash {
            hash.record_write(offset, data);
        }

        let mut blocks = Vec::new();
        let mut start = first;
        for index in first..=last {
            let range = chunk_range(index);
            let is_complete = self.withheld != Some(index) && self.known.gaps(&range).next().is_none();
            let mut chunk = self.pending.remove(&index).unwrap_or_default();

            let content = if is_complete && is_covered(&range) {
                &data[(range.start - offset) as usize..(range.end - offset) as usize]
            } else {
                chunk.extend_from_slice(
                    &[0; BLOCK_BYTES][..((end.min(range.end) - range.start) as usize).saturating_sub(chunk.len())],
                );
                copy_overlap(offset, data, range.start, &mut chunk);
                &chunk
            };

            if is_complete {
                blocks.reserve((last + 1 - index) as usize * BLOCK_BYTES);
                self.cipher.seal(index, false, content, &mut blocks)?;
            } else {
                self.pending.insert(index, chunk);
                self.start_write(start, std::mem::take(&mut blocks));
                start = index + 1;
            }
        }

        self.start_write(start, blocks);
        Ok(self.last_write.clone())
    }

    fn start_write(&mut self, index: u64, blocks: Vec<u8>) {
        if blocks.is_empty() {
            return;
        }
        self.stored_end = self.stored_end.max(block_offset(index) + blocks.len() as u64);
        let file = self.file.clone();
        let write = async move { file.write_at(block_offset(index), blocks.into()).await }
            .boxed()
            .shared();
        let _ = write.clone().now_or_never();
        self.last_write = Some(write);
    }

    /// Waits for all writes. The backend below makes them in order, and fails all that follow a failed one.
    pub(super) async fn settle(&mut self) -> Result<(), StorageError> {
        if let Some(write) = self.last_write.clone() {
            write.await?;
        }
        self.file.failure().map_or(Ok(()), Err)
    }

    /// Returns a chunk, as far as it is known.
    async fn chunk(&mut self, index: u64) -> Result<Vec<u8>, StorageError> {
        if self.pending.contains_key(&index) || !self.known.contains(&chunk_range(index).start) {
            return Ok(self.pending.get(&index).cloned().unwrap_or_default());
        }
        self.settle().await?;
        let mut block = self.file.read_at(block_offset(index), BLOCK_BYTES).await?;
        match (block.len(), self.cipher.open(index, false, block.as_mut_slice())) {
            (BLOCK_BYTES, Ok(chunk)) => Ok(chunk.to_vec()),
            _ => Err(StorageError::Undecryptable(DecryptError::Damaged)),
        }
    }

    async fn load(&mut self, index: u64) -> Result<(), StorageError> {
        if !self.pending.contains_key(&index) {
            let chunk = self.chunk(index).await?;
            self.pending.insert(index, chunk);
        }
        Ok(())
    }

    /// Copies what is known of the content at `offset` into `output`.
    pub(super) async fn read(&mut self, offset: u64, output: &mut [u8]) -> Result<(), StorageError> {
        for index in chunk_at(offset)..=chunk_at(offset + output.len() as u64) {
            let range = chunk_range(index);
            let chunk = self.chunk(index).await?;
            for known in self.known.overlapping(&range) {
                let start = known.start.max(range.start);
                let end = known.end.min(range.end);
                copy_overlap(
                    start,
                    &chunk[(start - range.start) as usize..(end - range.start) as usize],
                    offset,
                    output,
                );
            }
        }
        Ok(())
    }

    /// Implements [`File::read_resumed`]. The result ends with the chunk that holds `offset`.
    pub(super) async fn read_resumed(&mut self, offset: u64, length: usize) -> Result<Bytes, StorageError> {
        let index = chunk_at(offset);
        let chunk = if let Some(chunk) = self.pending.get(&index) {
            chunk.clone()
        } else {
            let mut block = self.file.read_resumed(block_offset(index), BLOCK_BYTES).await?.to_vec();
            let is_last = block.len() < BLOCK_BYTES;
            let opened = self.cipher.open(index, is_last, &mut block);
            let chunk = opened.map_err(|_| StorageError::Undecryptable(DecryptError::Damaged))?;
            chunk.to_vec()
        };
        let skipped = (offset - chunk_range(index).start) as usize;
        Ok(chunk.into_iter().skip(skipped).take(length).collect())
    }

    /// Writes the background into the gaps within `range`.
    pub(super) async fn fill(&mut self, range: Range<u64>, background: Background<'_>) -> Result<(), StorageError> {
        let gaps = Vec::from_iter(self.known.gaps(&range).filter(|gap| !gap.is_empty()));
        for gap in gaps {
            for start in gap.clone().step_by(FILL_BYTES as usize) {
                let data = background.read(start..gap.end.min(start + FILL_BYTES)).await?;
                self.settle().await?;
                self.write(start, &data).await?;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Returns a chunk that must be [filled](Self::fill) to free its memory, if there are too many.
    pub(super) fn excess(&mut self) -> Result<Option<Range<u64>>, StorageError> {
        if self.known.len() > MAX_RANGES {
            return Err(StorageError::Limit(Message::hinted(
                "the file is written in too many separate pieces",
                "write it in order",
            )));
        }

        let needed = self.pending.len().saturating_sub(MIN_PENDING_CHUNKS);
        self.permits.truncate(needed);
        while self.permits.len() < needed.min(MAX_PENDING_CHUNKS)
            && let Ok(permit) = SPARE_CHUNKS.try_acquire()
        {
            self.permits.push(permit);
        }

        if self.permits.len() == needed {
            return Ok(None);
        }

        let tail = chunk_at(self.length());
        let withheld = *self.withheld.get_or_insert(tail);
        Ok(self
            .pending
            .keys()
            .find(|index| **index != withheld)
            .copied()
            .map(chunk_range))
    }

    /// Discards the content from `size` on.
    pub(super) async fn truncate(&mut self, size: u64) -> Result<(), StorageError> {
        if !self.known.overlaps(&(size..u64::MAX)) && self.stored_end <= stored_size(size) {
            return Ok(());
        }

        let index = chunk_at(size);
        let length = (size - chunk_range(index).start) as usize;
        // An object store can return only to the exact size of a checkpoint.
        let (mut tail, stored) = match self.checkpoint.clone() {
            _ if length == 0 => (Vec::new(), block_offset(index)),
            Some((offset, tail)) if offset == size => (tail, stored_size(size)),
            _ => (self.chunk(index).await?, block_offset(index)),
        };

        self.settle().await?;
        self.file.resume_at(stored.min(self.stored_end)).await?;
        self.stored_end = stored.min(self.stored_end);
        self.is_tail_stored = false;

        tail.truncate(length);
        self.pending.split_off(&index);
        self.pending.insert(index, tail);
        self.withheld.take_if(|withheld| *withheld >= index);
        self.known.remove(size..u64::MAX);
        if let Some(hash) = &mut self.hash {
            hash.discard_from(size);
        }

        Ok(())
    }

    /// Stores the tail, unless the storage could not replace it later.
    pub(super) async fn store_tail(&mut self) -> Result<(), StorageError> {
        let index = chunk_at(self.length());
        let storage = &self.file.open_result().location.mounted.storage;
        let length = (self.length() - chunk_range(index).start) as usize;
        if !self.is_tail_stored
            && !self.is_finished
            && length > 0
            && self.withheld.is_none()
            && !storage.spec.is_remote()
        {
            self.store(index, length, false)?;
            self.is_tail_stored = true;
        }
        self.settle().await
    }

    fn store(&mut self, index: u64, length: usize, is_last: bool) -> Result<(), StorageError> {
        let chunk = self
            .pending
            .get(&index)
            .map_or(&[][..], |chunk| &chunk[..length.min(chunk.len())]);
        let mut block = Vec::with_capacity(stored_size(chunk.len() as u64) as usize);
        self.cipher.seal(index, is_last, chunk, &mut block)?;
        self.start_write(index, block);
        Ok(())
    }

    /// Sets or removes the checkpoint at the current length. Returns the stored size there.
    pub(super) async fn set_checkpoint(&mut self, is_set: bool) -> Result<Option<u64>, StorageError> {
        self.store_tail().await?;
        let tail = self.pending.get(&chunk_at(self.length())).cloned().unwrap_or_default();
        self.checkpoint = is_set.then(|| (self.length(), tail));
        Ok(is_set.then_some(self.stored_end))
    }

    /// Stores what a later request may continue.
    pub(super) async fn pause(&mut self) -> Result<(), StorageError> {
        if let Some((offset, _)) = self.checkpoint {
            self.truncate(offset).await?;
        }
        self.store_tail().await
    }

    /// Writes the last block. There must be no gaps.
    pub(super) async fn finish(&mut self) -> Result<(), StorageError> {
        if !std::mem::replace(&mut self.is_finished, true) {
            let last = chunk_at(self.length());
            if let Some(index) = self.withheld.filter(|index| *index != last) {
                self.store(index, BLOCK_BYTES, false)?;
            }
            self.store(last, BLOCK_BYTES, true)?;
            if self.stored_end != stored_size(self.length()) {
                return Err(StorageError::Undecryptable(DecryptError::Damaged));
            }
        }
        self.settle().await
    }
}
