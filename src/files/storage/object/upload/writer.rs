//! Writes an upload, and publishes it.

use std::sync::Arc;
use std::time::Instant;

use argosy_model::clock::UnixMillis;
use argosy_util::error::{Explain, Message};
use bytes::Bytes;
use parking_lot::Mutex;

use super::buffer::OrderError;
use super::stream::{PartStream, data_error};
use super::{KeyChange, Uploads};
use crate::encrypted::HEADER_BYTES;
use crate::limits::{FILL_BYTES, MAX_ATTEMPTS};
use crate::object::archive::Keeping;
use crate::object::client::{ObjectError, ObjectVersion};
use crate::object::conditions::EarlyClaim;
use crate::object::download::Reader;
use crate::object::limits::MAX_RACES;
use crate::object::limits::{BRIEF_RETRY_TIMEOUT, EARLY_CLAIM_TIME};
use crate::object::multipart::Current;
use crate::object::request::{Condition, Doubt, RawRequest};
use crate::object::reservation::Reservation;
use crate::{Caller, Chunk, Committed, FileState, Location, Observation, Precondition, Published, StorageError};

/// Where the data of an upload starts.
pub(super) enum Mode {
    /// All of it comes from the client.
    New,
    /// It continues an interrupted upload, and nothing has been written yet.
    Resumed,
    /// It continues one, and has been written to since.
    Continued,
}

/// What can be read about an upload without waiting for its writer.
#[derive(Clone)]
pub(super) struct Status {
    pub(super) size: u64,
    pub(super) modified: UnixMillis,
    pub(super) state: FileState,
    pub(super) failure: Option<StorageError>,
    /// The number of handles that may write.
    pub(super) writers: usize,
}

/// What keeps others from the name of an upload.
#[derive(Default)]
pub(super) struct NameGuards {
    pub(super) reservation: Option<Reservation>,
    /// The claim on the key, and when it was granted.
    pub(super) claim: Option<(EarlyClaim, Instant)>,
}

pub(super) struct Writer {
    pub(super) uploads: Arc<Uploads>,
    pub(super) caller: Caller,
    pub(super) location: Location,
    pub(super) status: Arc<Mutex<Status>>,
    pub(super) stream: PartStream,
    pub(super) mode: Mode,
    /// Whether the client has asked not to replace a file.
    pub(super) is_exclusive: bool,
    pub(super) guards: NameGuards,
    /// The end of the furthest write, or the size that the client has set since.
    pub(super) end: u64,
    pub(super) is_sealed: bool,
    /// Whether the content is stored under its ID whatever has the file's name.
    pub(super) is_promised: bool,
    /// Reads the assembled upload.
    pub(super) reader: Option<Reader>,
    /// Set once the upload has been published (`true`) or released.
    pub(super) outcome: Option<bool>,
}

impl Writer {
    pub(super) fn size(&self) -> u64 {
        self.stream.length().max(self.end)
    }

    /// Brings the status up to date.
    pub(super) fn report(&self) {
        let mut status = self.status.lock();
        status.state = match self.outcome {
            Some(true) => FileState::Published,
            _ => FileState::Staged,
        };
        if self.outcome.is_none() && status.size != self.size() {
            status.size = self.size();
            status.modified = self.stream.now();
        }
    }

    /// Makes the upload fail if `result` is an error.
    pub(super) fn require<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.map_err(|error| {
            let mut status = self.status.lock();
            let is_first = status.failure.is_none();
            let error = status.failure.get_or_insert(error).clone();
            drop(status);
            if is_first && error.is_storage_failure() {
                let storage = &self.location.mounted.storage.name;
                self.uploads
                    .environment
                    .monitor
                    .observe(storage, Observation::WriteFailed(&error));
            }
            error
        })
    }

    fn check_open(&self) -> Result<(), StorageError> {
        match (self.status.lock().failure.clone(), self.outcome) {
            (Some(error), _) => Err(error),
            (None, Some(_)) => Err(unsupported("the file has been closed through another handle")),
            (None, None) => Ok(()),
        }
    }

    fn check_changeable(&self) -> Result<(), StorageError> {
        self.check_open()?;
        if self.is_sealed || self.stream.record().is_closed {
            Err(unsupported(Message::hinted(
                "the upload is complete",
                "close it, or upload the whole file again",
            )))
        } else {
            Ok(())
        }
    }

    pub(super) async fn tick(&mut self) {
        self.release_outdated_claim();
        if self.outcome.is_none() {
            let result = self.stream.tick().await;
            if self.require(result).is_err() {
                self.stream.abandon();
            }
        }
    }

    fn release_outdated_claim(&mut self) {
        let claim = &mut self.guards.claim;
        claim.take_if(|(_, granted)| granted.elapsed() >= EARLY_CLAIM_TIME);
    }

    /// Writes at `offset`, or at the end if the handle `appends`.
    pub(super) async fn write(&mut self, offset: u64, appends: bool, data: Bytes) -> Result<(), StorageError> {
        self.check_open()?;

        // OpenSSH resumes by appending, but also sends the offset. The upload may have grown since it read the size.
        if appends && matches!(self.mode, Mode::Resumed) && offset != 0 && offset != self.size() {
            let error = OrderError::Stored(self.size());
            return self.require(Err(error.into()));
        }

        let offset = (!appends).then_some(offset);
        let result = async {
            self.check_changeable()?;
            if data.is_empty() {
                return Ok(());
            }

            if offset.is_none() {
                self.caller.policy.check_upload_size(self.size() + data.len() as u64)?;
            }
            if let Mode::Resumed = self.mode {
                self.start_resumed(offset.unwrap_or(self.size())).await?;
            }
            if offset == Some(0) && self.location.mounted.storage.spec.encryption.enabled {
                self.stream.file.record.header = data[..data.len().min(HEADER_BYTES)].to_vec();
            }

            let offset = offset.unwrap_or(self.size());
            self.stream.write(offset, &data).await?;
            self.end = self.end.max(offset + data.len() as u64);
            Ok(())
        };

        let result = result.await;
        self.require(result)
    }

    /// Prepares the first write to an interrupted upload.
    async fn start_resumed(&mut self, offset: u64) -> Result<(), StorageError> {
        // As `scp` does, the client sends the whole file again.
        if offset == 0 {
            self.truncate(0).await?;
        }
        self.stream.check_offset(offset)?;
        if offset > self.size() {
            return Err(OrderError::Gap(self.size()).into());
        }
        self.mode = if offset == 0 { Mode::New } else { Mode::Continued };
        Ok(())
    }

    /// Starts an empty upload with up to `length` bytes of `source`. See [`File::copy_from`](crate::File::copy_from).
    pub(super) async fn copy_start(&mut self, source: ObjectVersion, length: u64) -> Result<Option<u64>, StorageError> {
        self.check_changeable()?;
        if self.size() > 0 {
            return Ok(None);
        }
        let result = self.stream.copy_from(&source, length).await;
        self.require(result).map(|copied| (copied > 0).then_some(copied))
    }

    async fn truncate(&mut self, size: u64) -> Result<(), StorageError> {
        self.stream.truncate(size).await?;
        self.end = size;
        Ok(())
    }

    pub(super) async fn set_size(&mut self, size: u64) -> Result<(), StorageError> {
        self.check_open()?;
        if size == self.size() {
            return Ok(());
        }
        self.check_changeable()?;
        if size > self.size() {
            StorageError::check_holes(size - self.stream.length())?;
            self.end = size;
            return Ok(());
        }
        let result = self.truncate(size).await;
        self.require(result)
    }

    pub(super) async fn resume_at(&mut self, size: u64) -> Result<(), StorageError> {
        self.check_open()?;
        if size == self.size() && !self.stream.has_gap() {
            return Ok(());
        }
        self.check_changeable()?;
        let result = self.truncate(size).await;
        // A wrong offset leaves the upload as it is.
        match &result {
            Err(error) if error.is_storage_failure() => self.require(result),
            _ => result,
        }
    }

    pub(super) async fn read(&mut self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.check_open()?;
        if let Some(reader) = &self.reader {
            return reader.read_at(offset, length).await;
        }
        let stored = || StorageError::unsupported("reading a large or sparse upload before it is closed");
        if offset.saturating_add(length as u64).min(self.size()) > self.stream.length() {
            return Err(stored());
        }
        let (start, tail) = if offset == 0 && length == self.stream.record().header.len() {
            (0, &*self.stream.record().header)
        } else {
            self.stream.tail().await?
        };
        let skipped = offset.checked_sub(start).ok_or_else(stored)?;
        let data = &tail[skipped.min(tail.len() as u64) as usize..];
        let data = &data[..length.min(data.len())];
        let mut chunk = self.uploads.environment.buffers.take(data.len());
        chunk.as_mut_slice().copy_from_slice(data);
        Ok(chunk)
    }

    pub(super) async fn read_resumed(&mut self, offset: u64, length: usize) -> Result<Bytes, StorageError> {
        self.check_open()?;
        if let Some(data) = self.stream.record().stored.end_of_parts_from(offset) {
            return Ok(Bytes::copy_from_slice(&data[..length.min(data.len())]));
        }
        self.read(offset, length).await.map(Bytes::from)
    }

    pub(super) async fn sync(&mut self) -> Result<(), StorageError> {
        let failure = self.status.lock().failure.clone();
        if self.outcome.is_some() || !self.stream.record().is_kept {
            return failure.map_or(Ok(()), Err);
        }
        self.check_open()?;
        let result = self.stream.flush().await;
        self.require(result)
    }

    pub(super) async fn update_resumable(
        &mut self,
        length: Option<u64>,
        is_unchecked: bool,
    ) -> Result<(), StorageError> {
        self.check_open()?;
        let Some(resumable) = &mut self.stream.file.record.resumable else {
            return Err(StorageError::NotFound);
        };
        resumable.length = resumable.length.or(length);
        self.stream.verified = None;
        if is_unchecked {
            self.sync().await?;
            self.stream.verified = Some(self.stream.record().stored.clone());
        }
        Ok(())
    }

    /// Writes zeros where the client has written nothing.
    async fn fill_holes(&mut self) -> Result<(), StorageError> {
        // What followed a gap was discarded at the interruption, and the client may not know that.
        if matches!(self.mode, Mode::Continued) && self.stream.has_gap() {
            return Err(OrderError::Gap(self.stream.length()).into());
        }

        while self.stream.length() < self.end {
            self.caller.policy.check_active()?;
            let start = self.stream.length();
            let length = FILL_BYTES.min(self.stream.gap_end().unwrap_or(self.end) - start);
            if length == 0 {
                return Err(OrderError::Gap(start).into());
            }
            self.stream.write(start, &vec![0; length as usize]).await?;
            self.stream.tick().await?;
        }
        Ok(())
    }

    /// Ends all changes, and assembles a large upload if it is staged.
    async fn finish(&mut self) -> Result<(), StorageError> {
        self.check_open()?;
        let was_sealed = std::mem::replace(&mut self.is_sealed, true);
        self.fill_holes().await?;
        let size = self.size();
        if was_sealed || !self.stream.has_parts() {
            return Ok(());
        }
        self.stream.close().await?;
        let client = &self.uploads.client;
        let record = self.stream.record();
        if let Some(upload) = record.staged() {
            // The record is closed, so the object is the same if another attempt or writer has assembled it.
            let completion = client.completion(upload, &record.stored.parts, &record.id);
            let error = client.send(completion).await.err().unwrap_or(ObjectError::NotFound);

            let staged = self.current_after(&upload.key, &error).await?.map(|found| found.object);
            let staged = staged.filter(|staged| staged.size == size).ok_or(data_error(error))?;
            self.reader = Some(self.uploads.reader(staged));
        }
        Ok(())
    }

    /// Like [`finish`](Self::finish), for a caller that reads the upload afterwards. Returns whether it is unpublished.
    pub(super) async fn seal(&mut self) -> Result<bool, StorageError> {
        if self.outcome == Some(true) && self.status.lock().failure.is_none() {
            return Ok(false);
        }
        let result = match self.finish().await {
            Ok(()) if self.stream.has_parts() && self.reader.is_none() => Err(unsupported(Message::hinted(
                "the folder has got a scanner, or another client has created the file, since the upload \
                 was started",
                "upload the whole file again",
            ))),
            result => result.map(|()| true),
        };
        self.require(result)
    }

    /// Publishes the upload. If it fails, the caller must [`release`](Self::release) it.
    pub(super) async fn commit(&mut self, precondition: Option<Precondition>) -> Result<Committed, StorageError> {
        let status = self.status.lock().clone();
        if self.outcome == Some(true) {
            return status.failure.map_or(Ok(Committed::InPlace(None)), Err);
        }

        let uploads = self.uploads.clone();
        let caller = self.caller.clone();
        let result = async {
            self.finish().await?;
            if self.stream.has_parts() {
                return self.store_or_publish(None, precondition).await;
            }
            self.stream.tail().await?;
            self.stream.check_not_taken_over().await?;
            let data = self.stream.take_tail();
            let published = self.store_or_publish(Some(&data), precondition).await;
            published.inspect_err(|_| self.stream.return_tail(data))
        };

        // The answer is remembered for the cleanup below, which then costs no round trip.
        let look_ahead = async {
            let _ = uploads.may_have_records(&caller).await;
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            result = result => result,
            never = look_ahead => never,
        };
        let published = self.require(result)?;

        self.outcome = Some(true);
        self.guards = NameGuards::default();
        let record = &mut self.stream.file.record;
        if record.is_closed && record.staged().is_none() {
            record.multipart = None;
        }

        let target = record.target.clone();
        let (removed, _) = tokio::join!(
            self.stream.remove(true),
            self.uploads
                .remove_interrupted(&self.caller, &target, KeyChange::Published)
        );
        if let Err(error) = removed {
            tracing::debug!(%error, "left the record of a published upload to the cleanup");
        }

        Ok(Committed::Published(Box::new(published)))
    }

    /// Looks up `key` after a write has failed. The client does not wait a second time for a store that is down.
    async fn current_after(&self, key: &str, error: &ObjectError) -> Result<Option<Current>, ObjectError> {
        let client = &self.uploads.client;
        if !client.transport.is_down() {
            return client.current(key).await;
        }
        tokio::time::timeout(BRIEF_RETRY_TIMEOUT, client.current(key))
            .await
            .map_err(|_| error.clone())?
    }

    pub(super) fn authorize_publish(&self) -> Result<bool, StorageError> {
        self.caller.policy.check_upload_size(self.size())?;
        Ok(self.caller.authorize_publish(&self.location)? && !self.is_exclusive)
    }

    /// Creates the object from `data`, or else from the parts.
    pub(super) async fn publish(
        &mut self,
        data: Option<&Bytes>,
        precondition: Option<Precondition>,
    ) -> Result<Published, StorageError> {
        self.release_outdated_claim();
        let mut claim = self.guards.claim.take().map(|(claim, _)| claim);
        let client = &self.uploads.client;
        let is_coordinated = client.is_coordinated().await?;
        let record = self.stream.record();
        let target = &record.target;

        let is_old = self.stream.file.is_saved();
        if is_old && !client.first_keys(target, 1).await?.is_empty() {
            return Err(StorageError::IsFolder);
        }

        // Only the writers of a closed record, or of one that leaves a mark, are certain to have the same content.
        let mark = if data.is_some() && !record.leaves_mark() {
            &record.writer
        } else {
            &record.id
        };
        let is_own = |current: &Option<Current>| current.as_ref().is_some_and(|current| current.mark == *mark);
        // Garage may show an object that only one server has, so that is written again.
        let is_done = |current: &Option<Current>| is_own(current) && !is_coordinated;

        // A name that was free a moment ago probably still is, and the condition of the request verifies that.
        // Where the cluster enforces conditions, the request has none, and only a claim has kept the name free.
        let is_guarded = !is_coordinated || claim.is_some();
        let is_probably_free = is_guarded && !is_old && record.original.is_none() && precondition.is_none();
        let mut current = if is_probably_free {
            None
        } else {
            client.current(target).await?
        };

        let mut replaced_size = None;
        let mut attempts = 0;
        let etag = loop {
            if is_done(&current) {
                break current.map(|current| current.object.etag).unwrap_or_default();
            }

            let existing = current.as_ref().map(|current| &current.object);
            let may_replace = self.authorize_publish()?;
            let is_accepted = precondition
                .as_ref()
                .is_none_or(|accepts| accepts(existing.map(ObjectVersion::attributes).as_ref()));
            if !is_own(&current) && (!is_accepted || (existing.is_some() && !may_replace)) {
                return Err(StorageError::Exists);
            }

            // The archive has only the version that was looked up, so another upload must not get in between.
            let is_name_held = current.is_none() && claim.is_some();
            let keeps_replaced = self.caller.archiver.is_some() && !is_name_held && attempts + 1 < MAX_RACES;
            let is_unconditional = may_replace && precondition.is_none() && !is_own(&current) && !keeps_replaced;
            let condition = match &current {
                // Where the cluster enforces a condition, that makes it stage all but the smallest files.
                None if attempts == 0 && is_probably_free && !is_coordinated => Condition::Absent,
                _ if is_unconditional => Condition::Any,
                None => Condition::Absent,
                Some(current) => current.version.clone(),
            };
            if !is_own(&current) {
                replaced_size = existing.map(|existing| existing.size);

                if let Some(existing) = existing {
                    let kept = client.keep(&self.caller, &self.location, existing, crate::Loss::Replaced);
                    if kept.await? == Keeping::Changed {
                        client.keep_current(&self.caller, &self.location.mounted).await?;
                    }
                }
            }

            attempts += 1;
            let doubt = Doubt::default();
            let mut put = RawRequest::new(http::Method::PUT, target).only_if(&condition);
            put.doubt = Some(doubt.clone());
            put.claim = claim.take();

            let result = match (&self.reader, &record.multipart) {
                (Some(staged), _) => client.copy(staged.object(), put).await,
                (None, Some(upload)) if data.is_none() => {
                    let completion = client.completion(upload, &record.stored.parts, mark);
                    client.complete(completion.conditional_like(&put)).await
                }
                (None, _) => {
                    let request = client.marked_put(target, data.cloned().unwrap_or_default(), mark);
                    let response = client.send(request.conditional_like(&put)).await;
                    response.and_then(|response| response.etag())
                }
            };

            let error = match result {
                Ok(etag) => break etag,
                Err(error) => error,
            };

            // Whatever the error, an earlier attempt of the request may have succeeded.
            current = self.current_after(target, &error).await?;
            // Another client may have built on this upload already. A caller that saw a conflict would repeat its change.
            if !is_done(&current) && precondition.is_some() && doubt.is_set() {
                return Err(StorageError::Io(Message::caused(
                    "it is unknown whether the file was changed, because a response of the object store was lost",
                    &error,
                )));
            }
            let max_attempts = if precondition.is_some() {
                MAX_ATTEMPTS
            } else {
                MAX_RACES
            };
            if !is_done(&current) && (error != ObjectError::Precondition || attempts == max_attempts) {
                return Err(data_error(error));
            }
        };

        Ok(Published {
            replaced_size,
            ..self.describe(etag, data)
        })
    }

    /// Describes the new object with `etag` that has been made from `data`, or else from the parts.
    pub(super) fn describe(&self, etag: String, data: Option<&Bytes>) -> Published {
        let object = ObjectVersion {
            key: self.stream.record().target.clone(),
            size: self.size(),
            modified: UnixMillis(self.stream.now().0 / 1000 * 1000),
            etag,
            temporary_name: None,
        };

        let mut hash = self.stream.hash.clone();
        if let (Some(hash), Some(data)) = (&mut hash, data) {
            hash.extend(data);
        }

        Published {
            location: self.location.clone(),
            attributes: object.attributes(),
            replaced_size: None,
            is_complete: true,
            hash,
            content_name: None,
        }
    }

    /// Ends the upload without publishing it, and either retains or removes it.
    pub(super) async fn release(&mut self, keep: bool) -> Result<(), StorageError> {
        if self.outcome.is_some() {
            return Ok(());
        }

        self.outcome = Some(false);
        self.reader = None;
        self.guards = NameGuards::default();

        let record = self.stream.record();
        let failure = self.status.lock().failure.clone();
        let is_resumable = record.resumable.is_some();
        let is_retained = match (&self.mode, &failure) {
            _ if !keep && !is_resumable => false,
            (_, None) => true,
            // The first write was at an impossible offset, and has changed nothing.
            (Mode::Resumed, Some(StorageError::Unsupported(_))) if !self.is_sealed => true,
            (_, Some(StorageError::Exists)) => is_resumable,
            // Unlike a file on a disk that has failed, stored parts are intact.
            (_, Some(StorageError::Io(_))) => is_resumable || self.stream.has_parts() || record.stored.length() > 0,
            (_, Some(error)) => error.allows_resume(),
        };

        let result = match failure {
            Some(StorageError::TakenOver) => Err(StorageError::TakenOver),
            _ if is_retained => self.stream.release().await,
            _ => self.stream.remove(false).await,
        };

        self.stream.abandon();
        self.uploads.absences.lock().remove(&self.caller.owner);
        result.and(failure.map_or(Ok(()), Err))
    }
}

fn unsupported(message: impl Explain) -> StorageError {
    StorageError::Unsupported(message.explain())
}
