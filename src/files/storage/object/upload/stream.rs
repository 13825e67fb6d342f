//! Sends the data of one upload to the bucket, and keeps its record current.
//!
//! An upload reserves memory for a whole part before it accepts data, so it can always finish that part. It never holds
//! memory for long while it is idle or others wait: it then *unloads* its buffer into a tail object, and loads it again
//! for the next write. Waiting for memory therefore cannot deadlock, however many clients stall.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::clock::{Clock, UnixMillis};
use argosy_util::error::Message;
use argosy_util::task::spawn;
use bytes::Bytes;
use http::Method;
use object_store::PutPayload;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{Instant, timeout};

use super::buffer::{MIB, OrderError, PartBuffer, part_size};
use super::record::{Record, RecordFile, Stored, Tail, random_name};
use crate::encrypted::BLOCK_BYTES;
use crate::object::budget::MemoryPermit;
use crate::object::client::{Client, DATA_FOLDER, ObjectError, ObjectVersion};
use crate::object::multipart::{Multipart, Part};
use crate::object::request::RawRequest;
use crate::object::service::Service;
use crate::object::space::Buffered;
use crate::{PrefixHash, StorageError};

/// How much of one upload may be on its way to the bucket. Two parts always may.
const MAX_SENDING_BYTES: u64 = 32 * MIB as u64;
/// Memory for early writes is reserved in these steps.
const REORDER_STEP_BYTES: usize = MIB;
/// Part indexes that each save of the record reserves. After a crash they remain unused.
const RESERVED_PARTS: usize = 32;
/// Size of the parts in which S3 copies a file that is edited.
const COPIED_PART_BYTES: u64 = 256 * MIB as u64;
/// How long an upload keeps its buffer while it or another one waits for memory.
const MEMORY_TIME_SLICE: Duration = Duration::from_secs(2);
/// How long a write waits for memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(300);
/// An active upload saves its record this often, and an idle one stores its data after this long. Both happen well
/// before others consider the upload interrupted.
const SAVE_INTERVAL: Duration = Duration::from_secs(3);
/// How long a node keeps trying to record the parts of an upload that an outage of the store has ended.
const LATE_SAVE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// After waiting this long for a part, an upload records the parts before it.
const SLOW_PART: Duration = Duration::from_secs(1);

/// A part that the bucket has received.
struct SentPart {
    part: Part,
    /// Its last bytes. Empty if the service has copied the part.
    end: Vec<u8>,
}

pub(super) struct PartStream {
    client: Arc<Client>,
    clock: Clock,
    /// The record as it will be saved next.
    pub(super) file: RecordFile,
    /// Whether the parts are assembled in the staging folder even where the store could do that at the target.
    is_staged: bool,
    /// The key beside the target that gets the content instead, if the caller has asked for that.
    pub(super) content_key: Option<String>,
    buffer: PartBuffer,
    /// Set while the buffer's content is in the tail object: the offsets and lengths of the early writes at its end.
    unloaded: Option<Vec<(u64, usize)>>,
    memory: Option<MemoryPermit>,
    /// The space for the data that is not in a part.
    space: Buffered,
    next_index: usize,
    /// The parts on their way, in order and with their sizes.
    sending: VecDeque<(u64, JoinHandle<Result<SentPart, ObjectError>>)>,
    saving: Option<JoinHandle<Result<RecordFile, StorageError>>>,
    /// While set, this is saved instead of the data after it, whose checksum has yet to be verified.
    pub(super) verified: Option<Stored>,
    /// The tail objects that have not been deleted.
    tails: Vec<String>,
    /// The hash of the parts, if uploads are hashed.
    pub(super) hash: Option<PrefixHash>,
    reserved_at: Instant,
    used_at: Instant,
    saved_at: Instant,
    has_unsaved_parts: bool,
}

impl PartStream {
    /// Continues after the data in `file`, which may be a new record.
    pub(super) fn new(client: Arc<Client>, clock: Clock, file: RecordFile, is_staged: bool, is_hashed: bool) -> Self {
        let stored = &file.record.stored;
        let now = Instant::now();
        Self {
            space: Buffered::new(client.coordinator.clone()),
            client,
            clock,
            is_staged,
            content_key: None,
            buffer: PartBuffer::new(stored.part_bytes, Vec::new()),
            unloaded: stored.tail.as_ref().map(|_| Vec::new()),
            memory: None,
            next_index: file.record.reserved,
            sending: VecDeque::new(),
            saving: None,
            verified: None,
            tails: stored.tail.iter().map(|tail| tail.key.clone()).collect(),
            hash: is_hashed.then(PrefixHash::default),
            reserved_at: now,
            used_at: now,
            saved_at: now,
            has_unsaved_parts: false,
            file,
        }
    }

    pub(super) fn record(&self) -> &Record {
        &self.file.record
    }

    /// Returns the length of the contiguous data.
    pub(super) fn length(&self) -> u64 {
        match self.unloaded {
            Some(_) => self.record().stored.length(),
            None => self.buffer.end(),
        }
    }

    pub(super) fn has_gap(&self) -> bool {
        self.early_bytes() > 0
    }

    /// Returns the offset of the first data after a gap.
    pub(super) fn gap_end(&self) -> Option<u64> {
        let unloaded = self.unloaded.iter().flatten().map(|(offset, _)| *offset);
        unloaded.chain(self.buffer.early.first_offset()).min()
    }

    /// Returns whether the file is too large for a single request.
    pub(super) fn has_parts(&self) -> bool {
        self.buffer.start() > 0
    }

    /// Fails unless a write at `offset` is possible.
    pub(super) fn check_offset(&self, offset: u64) -> Result<(), OrderError> {
        if offset < self.buffer.start() {
            Err(OrderError::Stored(self.length()))
        } else {
            Ok(())
        }
    }

    pub(super) async fn write(&mut self, mut offset: u64, mut data: &[u8]) -> Result<(), StorageError> {
        while !data.is_empty() {
            let size = self.part_size().await?;
            let early = if offset > self.length() { data.len() } else { 0 };
            self.load(early).await?;
            let length = self.buffer.accepts(offset, data.len(), size)?;
            // Writing the same range again takes no more space.
            let needed = (self.buffer.tail().len() + self.early_bytes() + length) as u64;
            self.client.admit_buffered(needed, &mut self.space).await?;
            self.buffer.write(offset, &data[..length], size);
            offset += length as u64;
            data = &data[length..];
            while self.buffer.tail().len() == self.part_size().await? {
                self.send_buffer().await?;
                // Early data must not get into a part before the rest of this write has replaced it.
                if data.is_empty() && self.has_gap() {
                    self.load(0).await?;
                    self.buffer.advance(self.part_size().await?);
                }
            }
        }
        self.used_at = Instant::now();
        Ok(())
    }

    /// Starts an empty upload with as much of the first `length` bytes of `source` as the service can copy. Returns the
    /// number of bytes copied.
    pub(super) async fn copy_from(&mut self, source: &ObjectVersion, length: u64) -> Result<u64, StorageError> {
        let end = length.min(source.size);
        while self.client.is_s3() && end - self.length() >= self.part_size().await? as u64 {
            let start = self.length();
            let size = match self.client.service().await? {
                Service::R2 => self.part_size().await? as u64,
                _ => COPIED_PART_BYTES.min(end - start),
            };
            let (upload, index) = self.next_part(size).await?;
            let client = self.client.clone();
            let source = source.clone();
            let copy = async move {
                let copied = client.copy_part(&upload, index, &source, start..start + size).await;
                copied.map(|part| SentPart { part, end: Vec::new() })
            };
            self.sending.push_back((size, spawn(copy)));
            self.buffer = PartBuffer::new(start + size, Vec::new());
            self.used_at = Instant::now();
            self.tick().await?;
        }
        Ok(self.length())
    }

    /// Returns the data that is not in a part.
    pub(super) async fn tail(&mut self) -> Result<(u64, &[u8]), StorageError> {
        if self.unloaded.is_some() {
            self.load(0).await?;
        }
        self.used_at = Instant::now();
        Ok((self.buffer.start(), self.buffer.tail()))
    }

    /// Takes the content of a loaded upload that has no parts. Its memory stays reserved.
    pub(super) fn take_tail(&mut self) -> Bytes {
        self.buffer.take_part()
    }

    /// Reverses [`take_tail`](Self::take_tail).
    pub(super) fn return_tail(&mut self, data: Bytes) {
        self.buffer = PartBuffer::new(0, data.into());
    }

    /// Discards the data from `size` on. Stored parts can only be discarded altogether, or if they are not verified.
    pub(super) async fn truncate(&mut self, size: u64) -> Result<(), StorageError> {
        if size >= self.length() && !self.has_gap() {
            return Ok(());
        }
        let verified = self.verified.clone().filter(|verified| verified.length() == size);
        let Some(stored) = verified.or_else(|| (size == 0).then(Stored::default)) else {
            self.check_offset(size)?;
            self.load(0).await?;
            let kept = size - self.buffer.start();
            self.client.admit_buffered(kept, &mut self.space).await?;
            return Ok(self.buffer.truncate(size)?);
        };
        self.finish_parts().await?;
        if let Some(hash) = &mut self.hash {
            hash.discard_from(stored.part_bytes);
        }
        self.file.record.stored = stored;
        self.discard_buffer();
        self.has_unsaved_parts = true;
        Ok(())
    }

    /// Stores the rest as the last part, and notes in the record that nothing can follow.
    pub(super) async fn close(&mut self) -> Result<(), StorageError> {
        if !self.tail().await?.1.is_empty() {
            self.send_buffer().await?;
        }
        self.finish_parts().await?;
        self.file.record.is_closed = true;
        self.save().await
    }

    /// Stores all data and the record, and frees the memory.
    pub(super) async fn flush(&mut self) -> Result<(), StorageError> {
        let unloaded = self.unload().await;
        // The parts before a failure are still worth recording.
        let saved = self.save().await;
        unloaded.and(saved)
    }

    /// Frees the memory and stops sending. Data that is not stored is lost.
    pub(super) fn abandon(&mut self) {
        self.sending.drain(..).for_each(|(_, part)| part.abort());
        drop(self.space.split_off(0));
        self.discard_buffer();
    }

    fn discard_buffer(&mut self) {
        let stored = &self.file.record.stored;
        self.buffer = PartBuffer::new(stored.part_bytes, Vec::new());
        self.unloaded = stored.tail.as_ref().map(|_| Vec::new());
        self.memory = None;
    }

    /// Stores what can be stored, and lets others continue the upload.
    pub(super) async fn release(&mut self) -> Result<(), StorageError> {
        let unloaded = self.unload().await;
        self.abandon();
        let record = &mut self.file.record;
        record.is_released = true;
        record.is_kept = true;
        if let Some(verified) = self.verified.take() {
            record.stored = verified;
        }
        let saved = self.save().await;
        if let Err(StorageError::Io(_)) = saved {
            spawn(save_late(self.client.clone(), self.file.clone()));
        }
        unloaded.and(saved)
    }

    /// Removes the record and all data that is not published, unless the upload has been taken over.
    pub(super) async fn remove(&mut self, is_published: bool) -> Result<(), StorageError> {
        self.abandon();
        self.finish_save().await?;
        if is_published && self.record().leaves_mark() {
            self.file.leave_mark(&self.client).await?;
        }
        if !is_published && self.file.is_saved() {
            self.file.record.is_kept = false;
            self.save().await?;
        }
        self.file.record.stored.tail = None;
        self.file.remove(&self.client).await?;
        for key in self.tails.drain(..) {
            self.client.delete(&key).await?;
        }
        Ok(())
    }

    /// Does what is due by time. Must be called about once a second.
    pub(super) async fn tick(&mut self) -> Result<(), StorageError> {
        while self.sending.front().is_some_and(|(_, part)| part.is_finished()) {
            self.finish_part().await?;
        }
        let is_in_the_way = self.reserved_at.elapsed() >= MEMORY_TIME_SLICE && self.client.budget.is_contended();
        if self.memory.is_some() && (is_in_the_way || self.used_at.elapsed() >= SAVE_INTERVAL) {
            self.unload().await?;
            self.has_unsaved_parts = true;
        }
        if self.saving.as_ref().is_some_and(JoinHandle::is_finished) {
            self.finish_save().await?;
        }
        let is_due = self.used_at > self.saved_at && self.saved_at.elapsed() >= SAVE_INTERVAL;
        if self.saving.is_none() && (self.has_unsaved_parts || is_due) {
            self.start_save();
        }
        Ok(())
    }

    /// Saves the record, which also proves that the upload has not been taken over.
    pub(super) async fn save(&mut self) -> Result<(), StorageError> {
        self.finish_save().await?;
        self.start_save();
        self.finish_save().await
    }

    /// Like [`save`](Self::save), unless there is no record.
    pub(super) async fn check_not_taken_over(&mut self) -> Result<(), StorageError> {
        self.finish_save().await?;
        if self.file.is_saved() {
            self.save().await
        } else {
            Ok(())
        }
    }

    pub(super) fn now(&self) -> UnixMillis {
        self.clock.now()
    }

    fn start_save(&mut self) {
        self.saved_at = Instant::now();
        self.has_unsaved_parts = false;
        self.file.record.updated = self.now();

        let mut file = self.file.clone();
        let record = &mut file.record;
        // A part that was given up may still arrive, but its index is below `next_index`.
        let is_sending = record.multipart.is_some() && !record.is_released;
        record.reserved = self.next_index + if is_sending { RESERVED_PARTS } else { 0 };
        record.stored = self.verified.clone().unwrap_or_else(|| record.stored.clone());

        let used = [&record.stored.tail, &self.file.record.stored.tail];
        let is_unused = |key: &mut String| !used.into_iter().flatten().any(|tail| tail.key == *key);
        let unused: Vec<String> = self.tails.extract_if(.., is_unused).collect();

        let client = self.client.clone();
        self.saving = Some(spawn(async move {
            if !file.is_saved() && file.record.is_kept {
                file.record.read_original_mark(&client).await?;
            }
            file.version = file.save(&client).await?;
            for key in unused {
                // Otherwise the cleanup removes it.
                let _ = client.delete(&key).await;
            }
            Ok(file)
        }));
    }

    async fn finish_save(&mut self) -> Result<(), StorageError> {
        if let Some(saving) = self.saving.take() {
            let RecordFile { version, record, .. } = saving.await.map_err(lost)??;
            self.file.version = version;
            self.file.record.reserved = record.reserved;
            self.file.record.original = record.original;
        }
        Ok(())
    }

    /// Returns how much of the end of `part_bytes` bytes is needed to compare the end of the content.
    fn end_length(&self, part_bytes: u64) -> usize {
        let compared = crate::limits::RESUME_OVERLAP_BYTES as usize;
        if self.record().header.is_empty() {
            return compared;
        }
        // A block of an encrypted file is larger than its content, and can only be read whole.
        compared + 2 * BLOCK_BYTES + (part_bytes % BLOCK_BYTES as u64) as usize
    }

    fn part_size(&self) -> impl Future<Output = Result<usize, StorageError>> + use<> {
        let client = self.client.clone();
        let index = self.next_index;
        async move { part_size(client.service().await?, index) }
    }

    fn early_bytes(&self) -> usize {
        let unloaded = self.unloaded.iter().flatten().map(|(_, length)| length);
        self.buffer.early.bytes() + unloaded.sum::<usize>()
    }

    fn data_key(&self, name: &str) -> String {
        self.client
            .staging_key(&format!("{DATA_FOLDER}/{}/{name}", self.record().id))
    }

    /// Waits until a part of `size` bytes may be sent, and assigns its index.
    async fn next_part(&mut self, size: u64) -> Result<(Multipart, usize), StorageError> {
        let upload = match self.record().multipart.clone() {
            Some(upload) => upload,
            None => {
                let key = if self.is_staged || !self.client.completes_in_place().await? {
                    self.data_key("content")
                } else {
                    self.content_key.as_ref().unwrap_or(&self.record().target).clone()
                };
                let upload = self.client.start_multipart(key, &self.record().id).await?;
                self.file.record.multipart.insert(upload).clone()
            }
        };
        if self.next_index >= self.record().reserved {
            self.save().await?;
        }
        while self.sending.len() >= 2
            && self.sending.iter().map(|(size, _)| size).sum::<u64>() + size > MAX_SENDING_BYTES
        {
            self.finish_part().await?;
        }
        self.next_index += 1;
        Ok((upload, self.next_index - 1))
    }

    async fn send_buffer(&mut self) -> Result<(), StorageError> {
        let size = self.buffer.tail().len() as u64;
        let (upload, index) = self.next_part(size).await?;
        if let Some(hash) = self.hash.as_mut().filter(|hash| hash.length() == self.buffer.start()) {
            hash.extend(self.buffer.tail());
        }

        let client = self.client.clone();
        let end_length = self.end_length(self.buffer.end());
        let data = self.buffer.take_part();
        let end = data[data.len().saturating_sub(end_length)..].to_vec();

        let mut memory = self.memory.take();
        let early = self.buffer.early.bytes() as u64;
        if early > 0 {
            self.memory = memory.as_mut().map(|memory| memory.split(early));
        }
        let space = self.space.split_off(early);

        // The task frees the memory, so that this does not depend on the client.
        let send = async move {
            let _memory = memory;
            let _space = space;
            let sent = client.put_part(&upload, index, data).await;
            sent.map(|part| SentPart { part, end })
        };
        self.sending.push_back((size, spawn(send)));
        Ok(())
    }

    async fn finish_part(&mut self) -> Result<(), StorageError> {
        let Some((size, mut part)) = self.sending.pop_front() else {
            return Ok(());
        };

        let part = match tokio::time::timeout(SLOW_PART, &mut part).await {
            Ok(part) => part,
            Err(_) => {
                // No tick runs during this wait, so a crash would otherwise lose the earlier parts.
                if self.has_unsaved_parts
                    && let Err(error) = self.save().await
                {
                    self.sending.push_front((size, part));
                    return Err(error);
                }
                part.await
            }
        };

        let part = part.map_err(lost).and_then(|part| part.map_err(data_error));
        // What follows a missing part must never be recorded.
        let SentPart { part, end } = part.inspect_err(|_| self.abandon())?;

        let end_length = self.end_length(self.record().stored.part_bytes + size);
        let stored = &mut self.file.record.stored;
        // Only a short last part needs the end of the part before it.
        let missing = end_length.saturating_sub(size as usize);
        let earlier = &stored.end_of_parts[stored.end_of_parts.len().saturating_sub(missing)..];
        stored.end_of_parts = [earlier, end.as_slice()].concat();

        stored.parts.push(part);
        stored.part_bytes += size;
        stored.tail = None;
        self.has_unsaved_parts = true;
        Ok(())
    }

    async fn finish_parts(&mut self) -> Result<(), StorageError> {
        while !self.sending.is_empty() {
            self.finish_part().await?;
        }
        Ok(())
    }

    /// Makes the buffer usable, with memory for a part and `more` bytes of early writes.
    async fn load(&mut self, more: usize) -> Result<(), StorageError> {
        let size = self.part_size().await?;
        let needed = size + (self.early_bytes() + more).next_multiple_of(REORDER_STEP_BYTES);
        self.reserve(needed as u64, size as u64).await?;

        let (Some(early), Some(tail)) = (self.unloaded.clone(), self.record().stored.tail.clone()) else {
            return Ok(());
        };

        let read = async |offset: u64, length: u64| match length {
            0 => Ok(Bytes::new()),
            _ => self
                .client
                .get(&tail.key, offset..offset + length)
                .await
                .map(|(_, data)| data),
        };

        let contiguous = read(0, tail.length).await.map_err(data_error)?;
        let mut rest = read(tail.length, self.early_bytes() as u64).await.map_err(data_error)?;
        if contiguous.len() as u64 != tail.length || contiguous.len() > size || rest.len() != self.early_bytes() {
            return Err(data_error(ObjectError::NotFound));
        }

        self.buffer = PartBuffer::new(self.buffer.start(), contiguous.into());
        self.unloaded = None;
        for (offset, length) in early {
            self.buffer.early.insert(offset, &rest.split_to(length));
        }
        Ok(())
    }

    async fn reserve(&mut self, needed: u64, part_size: u64) -> Result<(), StorageError> {
        let held = self.memory.as_ref().map_or(0, MemoryPermit::bytes);
        if held >= needed {
            return Ok(());
        }

        let budget = self.client.budget.clone();
        let has_part = held >= part_size;
        // Only an upload that is in the middle of a part may pass those that wait.
        let more = (has_part || !budget.is_contended()).then(|| budget.try_acquire(needed - held));
        if let Some(mut memory) = more.flatten() {
            memory.merge(self.memory.take());
            self.memory = Some(memory);
        } else {
            let mut waiting = pin!(timeout(MEMORY_TIMEOUT, budget.acquire(needed)));
            let memory = match timeout(MEMORY_TIME_SLICE, &mut waiting).await {
                Ok(memory) => memory,
                Err(_) if held == 0 => waiting.await,
                Err(_) => {
                    let (unloaded, memory) = tokio::join!(self.unload(), waiting);
                    unloaded?;
                    memory
                }
            };

            let message = Message::hinted(
                "the node has no memory left for uploads",
                "try again later, or raise `object_store_memory`",
            );
            self.memory = Some(memory.map_err(|_| StorageError::Busy(message))?);
        }

        if !has_part {
            self.reserved_at = Instant::now();
        }
        Ok(())
    }

    /// Moves the buffer's content to a new tail object, and frees its memory.
    async fn unload(&mut self) -> Result<(), StorageError> {
        self.finish_parts().await?;
        let _memory = self.memory.take();
        if self.unloaded.is_some() {
            return Ok(());
        }

        let length = self.buffer.tail().len() as u64;
        let pieces = self.buffer.take_all();
        if pieces.iter().all(|(_, data)| data.is_empty()) {
            self.file.record.stored.tail = None;
            return Ok(());
        }

        let early = pieces[1..].iter().map(|(offset, data)| (*offset, data.len())).collect();
        let put = async {
            let key = self.data_key(&random_name()?);
            let payload: PutPayload = pieces.into_iter().map(|(_, data)| data).collect();
            let put = self.client.creating(RawRequest::new(Method::PUT, &key)).body(payload);
            Ok::<_, StorageError>(self.client.put_unique(put).await?.key)
        };

        let key = put.await.inspect_err(|_| self.abandon())?;
        drop(self.space.split_off(0));
        self.tails.push(key.clone());
        self.file.record.stored.tail = Some(Tail { key, length });
        self.unloaded = Some(early);
        Ok(())
    }
}

/// Saves a record once the store works again, so that a client can resume after all parts that were stored.
async fn save_late(client: Arc<Client>, file: RecordFile) {
    let deadline = Instant::now() + LATE_SAVE_TIMEOUT;
    while matches!(file.save(&client).await, Err(StorageError::Io(_))) && Instant::now() < deadline {
        tokio::time::sleep(SAVE_INTERVAL).await;
    }
}

/// Converts the error of a request for the data of an upload.
pub(super) fn data_error(error: ObjectError) -> StorageError {
    match error {
        ObjectError::NotFound => StorageError::Unsupported(Message::hinted(
            "the object store no longer has the start of this upload",
            "upload the whole file again",
        )),
        error => error.into(),
    }
}

pub(super) fn lost(_: JoinError) -> StorageError {
    StorageError::Io(Message::hinted(
        "a request to the object store ended without a result",
        "see the log",
    ))
}
