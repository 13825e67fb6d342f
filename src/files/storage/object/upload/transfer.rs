//! The operations of transfers.
//!
//! On S3, a temporary object is a multipart upload to its target, and completing that consumes it. A record in the
//! staging folder holds its ID and parts. Amazon S3 lets a later change of the key take precedence, so the completion
//! requires what was there when the upload began, and counts only once its object has been seen. The record is removed
//! after that, or with the object. An upload that is gone while its record remains is in doubt.
//!
//! On Garage, a completion that was interrupted can be neither repeated nor safely aborted. So on a store without
//! conditional writes, the content is an object in the staging folder that is copied to its target, and the multipart
//! upload stays empty. Garage aborts it when its key is written or deleted, so the copy consumes it. A node claims the key,
//! checks that the upload exists, and notes its *attempt* in the record before it copies. An upload that is gone without an
//! attempt was aborted. After an attempt, another writer may have aborted it too. So a published object names its record, and a
//! node that deletes the object removes the record too. With a record but no object, the outcome is in doubt.
//!
//! On Azure and GCS, it is an object in the staging folder that is copied to its target. A copy consumes nothing, so
//! only the node that has created the object's *guard* may make it. If that node fails, the outcome is in doubt.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::health::Unavailability;
use argosy_util::percent;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use futures_util::FutureExt;
use http::Method;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::buffer::part_size;
use super::stream::lost;
use crate::Loss;
use crate::names::ContentName;
use crate::object::ObjectBackend;
use crate::object::archive::Keeping;
use crate::object::budget::MemoryPermit;
use crate::object::client::{Client, ListQuery, ObjectError, ObjectVersion};
use crate::object::copy::{copied_parts, copy_request};
use crate::object::download::Reader;
use crate::object::limits::{FIRST_RETRY_DELAY, MAX_COPY_BYTES};
use crate::object::multipart::{Multipart, Part};
use crate::object::rename::exists;
use crate::object::request::{Condition, Doubt, RawRequest};
use crate::object::space::Buffered;
use crate::transfer::{MAX_LISTED_TEMPORARIES, TEMPORARY_FOLDER, stream_chunks, stream_file};
use crate::{
    Backend, ByteStream, FileVersion, FileWriter, MountedPath, Move, Request, StorageError, TemporaryState,
    TransferBackend,
};

/// Follows the name of a temporary object in the key of its content, so that one listing finds content without a record.
const CONTENT_SUFFIX: &str = ".content";
/// Parts of one file that are sent at the same time.
const CONCURRENT_PARTS: usize = 4;
/// How long a deletion waits for the record of its object.
const LEFTOVER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Precedes the percent-encoded name of a temporary object in its mark.
const MARK_PREFIX: &str = "transfer/";

/// What any node needs to complete or abort a multipart upload.
#[derive(Clone, Serialize, Deserialize)]
struct Record {
    upload: Multipart,
    /// Nodes of level 1 require it.
    started: UnixMillis,
    /// With conditional writes, the entity tag of what was at the target when the upload began.
    #[serde(default)]
    original: Option<String>,
    /// Whether the store has refused the completion, and the upload is known never to have been completed.
    #[serde(default)]
    is_superseded: bool,
    /// Empty until the upload is finished.
    parts: Vec<Part>,
    /// The metadata by which the published object is recognized.
    mark: String,
    /// Whether a node has been about to publish the content under a claim.
    is_attempted: bool,
    /// Without conditional writes, the multipart upload that assembles large content.
    content_upload: Option<Multipart>,
}

/// Returns the name of the temporary object from which an object with `mark` was published, if a transfer has written it.
pub(in crate::object) fn temporary_name(mark: &str) -> Option<String> {
    let name = percent::decode_strict(mark.strip_prefix(MARK_PREFIX)?)?;
    let name = String::from_utf8(name.into_owned()).ok()?;

    // Another tool can write any mark.
    (!name.contains(['/', '\\'])).then_some(name)
}

/// The keys of one temporary object.
struct Keys {
    record: String,
    /// Unused on S3 with conditional writes.
    content: String,
    /// Unused on S3.
    guard: String,
}

impl Client {
    fn temporary_keys(&self, name: &str) -> Keys {
        Keys {
            record: self.staging_key(&format!("{TEMPORARY_FOLDER}/{name}")),
            content: self.staging_key(&format!("{TEMPORARY_FOLDER}/{name}{CONTENT_SUFFIX}")),
            guard: self.staging_key(&format!("transfers/guards/{name}")),
        }
    }

    /// Returns whether the content of a temporary object is an object in the staging folder.
    async fn stages_temporaries(&self) -> Result<bool, ObjectError> {
        Ok(!self.is_s3() || self.is_coordinated().await?)
    }

    /// Looks up the content of a temporary object. Returns `None` if the store keeps that in parts.
    async fn staged_content(&self, keys: &Keys) -> Result<Option<ObjectVersion>, ObjectError> {
        if !self.stages_temporaries().await? {
            return Ok(None);
        }
        self.head(&keys.content).await?.ok_or(ObjectError::NotFound).map(Some)
    }

    async fn save_transfer_record(&self, key: &str, record: &Record) -> Result<(), ObjectError> {
        self.send(self.record_put(key, record)?).await.map(drop)
    }

    /// Fails with `NotFound` if the upload was completed or aborted.
    async fn check_multipart(&self, Record { upload, parts, .. }: &Record) -> Result<(), ObjectError> {
        let response = self.send(upload.request(Method::GET).query("max-parts", "1")).await?;
        // SeaweedFS lists no parts instead of failing.
        let exists = parts.is_empty() || response.element("PartNumber").is_ok();
        exists.then_some(()).ok_or(ObjectError::NotFound)
    }

    /// Returns the request that publishes staged content on a store without conditional writes.
    fn publication(&self, record: &Record, content: &ObjectVersion, condition: &Condition) -> RawRequest {
        let put = self.marked_put(&record.upload.key, Bytes::new(), &record.mark);
        self.with_source(put.only_if(condition), content)
    }

    async fn publish_parts(&self, keys: &Keys, target: &str, condition: &Condition) -> Result<(), ObjectError> {
        let (record, content) = &tokio::try_join!(self.read_record::<Record>(&keys.record), self.staged_content(keys))?;
        if record.upload.key != target {
            return Err(ObjectError::InvalidName("the target of an upload cannot be changed"));
        }

        let Some(content) = content else {
            return self.complete_at_target(keys, record, condition).await;
        };

        let note_attempt = || {
            async move {
                self.check_multipart(record).await?;

                let mut record = record.clone();
                record.is_attempted = true;
                self.save_transfer_record(&keys.record, &record).await
            }
            .boxed()
        };
        let request = self.publication(record, content, condition);
        self.coordinate(&request, Some(&note_attempt)).await?;

        self.abort_multipart(&record.upload).await
    }

    /// Publishes the parts on a store with conditional writes. If the target has changed, this gives the upload up.
    async fn complete_at_target(&self, keys: &Keys, record: &Record, condition: &Condition) -> Result<(), ObjectError> {
        let may_replace = *condition == Condition::Any;
        let original = if may_replace { record.original.clone() } else { None };
        let doubt = Doubt::default();
        let completion = self.completion(&record.upload, &record.parts, &record.mark);
        let mut completion = completion.only_if(&original.map_or(Condition::Absent, Condition::Version));
        completion.doubt = Some(doubt.clone());

        let refusal = match self.complete(completion).await {
            Err(error @ (ObjectError::Precondition | ObjectError::NotFound | ObjectError::Superseded)) => error,
            completed => return completed.map(drop),
        };
        match self.current(&record.upload.key).await? {
            // The response to an earlier attempt was lost.
            Some(current) if current.mark == record.mark => return Ok(()),
            Some(_) if !may_replace && refusal == ObjectError::Precondition => return Err(refusal),
            _ => {}
        }

        let is_refused_at_once = refusal == ObjectError::Superseded && !doubt.is_set();
        if is_refused_at_once || self.check_multipart(record).await.is_ok() {
            self.abort_multipart(&record.upload).await?;

            let mut record = record.clone();
            record.is_superseded = true;
            self.save_transfer_record(&keys.record, &record).await?;
        }
        Err(ObjectError::Superseded)
    }

    /// Repeats a publication that a lookup has found as `version`, because it may have reached only one server.
    async fn confirm_publication(&self, keys: &Keys, record: &Record, version: &Condition) -> Result<(), ObjectError> {
        // The content is removed only after a copy was acknowledged.
        let Some(content) = self.head(&keys.content).await? else {
            return Ok(());
        };

        match self.send(self.publication(record, &content, version)).await {
            // The file was collected or replaced meanwhile.
            Err(ObjectError::Precondition) if self.check_multipart(record).await == Err(ObjectError::NotFound) => {}
            response => _ = response?,
        }

        self.abort_multipart(&record.upload).await?;
        self.remove_temporary(keys).await
    }

    async fn state_of_upload(&self, keys: &Keys) -> Result<TemporaryState, ObjectError> {
        let record = self.read_record::<Record>(&keys.record).await?;

        // The servers that answer may change in between, so the target is looked up on both sides of the check.
        let earlier = self.current(&record.upload.key).await?;
        let is_open = match self.check_multipart(&record).await {
            Err(ObjectError::NotFound) => false,
            result => result.map(|()| true)?,
        };
        let current = self.current(&record.upload.key).await?;

        if let Some(own) = current.iter().chain(&earlier).find(|found| found.mark == record.mark) {
            self.confirm_publication(keys, &record, &own.version).await?;
            return Ok(TemporaryState::Consumed);
        }
        if is_open {
            return Ok(TemporaryState::Present);
        }

        // The record is read again, because an attempt may have been made or the file collected in between.
        let record = self.read_record::<Record>(&keys.record).await?;
        let is_unpublished = if self.is_coordinated().await? {
            !record.is_attempted
        } else {
            record.is_superseded
        };
        Ok(if is_unpublished {
            TemporaryState::Aborted
        } else {
            TemporaryState::Missing
        })
    }

    /// Sends `delete`, a deletion of `object`, and then removes what an interrupted publication of that object has left.
    ///
    /// The object was the only proof of its publication. Without a record, its temporary object counts as consumed.
    pub(in crate::object) async fn send_deletion(
        &self,
        object: &ObjectVersion,
        delete: RawRequest,
    ) -> Result<(), ObjectError> {
        let lookup = timeout(LEFTOVER_LOOKUP_TIMEOUT, self.find_leftover(object));
        let (deleted, leftover) = tokio::join!(self.send(delete), lookup.boxed());
        deleted?;

        if let Ok(Some(keys)) = leftover {
            self.remove_staged([keys.record, keys.content]).boxed().await;
        }
        Ok(())
    }

    /// Returns the keys of the temporary object from which `object` was published, if its record is still there.
    async fn find_leftover(&self, object: &ObjectVersion) -> Option<Keys> {
        let keys = self.temporary_keys(object.temporary_name.as_ref()?);
        let is_coordinated = self.is_coordinated().await.ok()?;

        // A copy of the object has the same mark.
        let record = self.read_record::<Record>(&keys.record).await.ok()?;
        ((record.is_attempted || !is_coordinated) && record.upload.key == object.key).then_some(keys)
    }

    /// Looks up a file that a transfer is about to remove. Fails with `NotFound` only if it stays absent.
    async fn source_at(&self, key: &str) -> Result<ObjectVersion, ObjectError> {
        match self.head(key).await? {
            Some(object) => Ok(object),
            None => self.confirm_absence(key).await.and(Err(ObjectError::NotFound)),
        }
    }

    async fn confirm_absence(&self, key: &str) -> Result<(), ObjectError> {
        if !self.is_coordinated().await? {
            return Ok(());
        }

        // Garage records no deletion of a key that the answering servers have never had.
        let placeholder = self.start_multipart(key.to_owned(), "placeholder").await?;
        self.abort_multipart(&placeholder).await?;

        let delete = RawRequest::new(Method::DELETE, key).only_if(&Condition::Absent);
        self.send_if_exists(delete).await.map(drop)
    }

    async fn publish_copy(&self, keys: &Keys, target: &str, replace: bool) -> Result<(), ObjectError> {
        let content = self.head(&keys.content).await?.ok_or(ObjectError::NotFound)?;
        if !replace && self.head(target).await?.is_some() {
            return Err(ObjectError::Precondition);
        }
        let guard = self
            .creating(RawRequest::new(Method::PUT, &keys.guard))
            .only_if(&Condition::Absent);
        match self.send(guard).await {
            Err(ObjectError::Precondition) => return Err(ObjectError::NotFound),
            created => created?,
        };
        self.copy(&content, copy_request(target, replace)).await.map(drop)
    }

    /// Removes a temporary object.
    async fn remove_temporary(&self, keys: &Keys) -> Result<(), ObjectError> {
        if !self.is_s3() {
            // The guard outlasts the content, and the record outlasts both.
            self.delete(&keys.content).await?;
            self.delete(&keys.guard).await?;
        } else if self.is_coordinated().await? {
            // Wait for both, because a request that is cancelled can still take effect later.
            let (content, record) = tokio::join!(self.delete(&keys.content), self.delete(&keys.record));
            return content.and(record);
        }
        self.delete(&keys.record).await
    }
}

struct Writer {
    client: Arc<Client>,
    keys: Keys,
    /// Its upload has no ID before [`start`](Self::start).
    record: Record,
    space: Buffered,
    buffer: Vec<u8>,
    memory: Option<MemoryPermit>,
    next_index: usize,
    sending: JoinSet<Result<Part, ObjectError>>,
    /// Whether the store has made the staged content from another object.
    is_copied: bool,
}

impl Writer {
    /// Waits until at most `max` parts are on their way.
    async fn await_parts(&mut self, max: usize) -> Result<(), StorageError> {
        while self.sending.len() > max
            && let Some(part) = self.sending.join_next().await
        {
            let part = part.map_err(lost)?;
            if part == Err(ObjectError::NotFound) {
                return Err(StorageError::Io(
                    "the object store has aborted the upload, because its target was changed".into(),
                ));
            }
            self.record.parts.push(part?);
        }
        Ok(())
    }

    /// Starts the multipart upload, and saves the record.
    async fn start(&mut self) -> Result<(), ObjectError> {
        let record = &mut self.record;
        let key = record.upload.key.clone();
        if !self.client.stages_temporaries().await? {
            record.original = self.client.head(&key).await?.map(|original| original.etag);
        }
        record.upload = self.client.start_multipart(key, &record.mark).await?;

        self.client.save_transfer_record(&self.keys.record, record).await
    }

    /// Returns the multipart upload that receives the parts.
    fn upload_for_parts(&self) -> &Multipart {
        self.record.content_upload.as_ref().unwrap_or(&self.record.upload)
    }

    async fn send_buffer(&mut self) -> Result<(), ObjectError> {
        if self.next_index == 0 && self.client.is_coordinated().await? {
            let key = self.keys.content.clone();
            self.record.content_upload = Some(self.client.start_multipart(key, &self.record.mark).await?);
            self.start().await?;
        }

        let upload = self.upload_for_parts().clone();
        let space = self.space.split_off(0);
        let client = self.client.clone();
        let index = self.next_index;
        let data = std::mem::take(&mut self.buffer);
        let memory = self.memory.take();
        self.next_index += 1;
        self.sending.spawn(async move {
            let _memory = memory;
            let _space = space;
            client.put_part(&upload, index, data.into()).await
        });
        Ok(())
    }
}

#[dyn_async]
impl FileWriter for Writer {
    async fn write(&mut self, mut data: Bytes) -> Result<(), StorageError> {
        while !data.is_empty() {
            let size = part_size(self.client.service().await?, self.next_index)?;
            if self.buffer.is_empty() {
                // A transfer cannot give its buffer up as a client's upload does, so it never waits for the budget.
                // Without a share of it, it holds only one part.
                self.memory = self.client.budget.try_acquire_spare(size as u64);
                let max = self.memory.as_ref().map_or(0, |_| CONCURRENT_PARTS - 1);
                self.await_parts(max).await?;
            }
            let length = data.len().min(size - self.buffer.len());
            let buffered = (self.buffer.len() + length) as u64;
            self.client.admit_buffered(buffered, &mut self.space).await?;
            self.buffer.extend_from_slice(&data.split_to(length));
            if self.buffer.len() == size {
                self.send_buffer().await?;
            }
        }
        Ok(())
    }

    async fn copy_from(&mut self, source: &MountedPath, version: FileVersion) -> Result<bool, StorageError> {
        let client = self.client.clone();
        if version.size == 0 {
            return Ok(false);
        }
        let source = client.head(&client.key_of(source)?).await?;
        let source = source.filter(|source| FileVersion::of(&source.attributes()) == version);
        let source = source.ok_or(StorageError::NotFound)?;

        if !client.is_s3() {
            let copied = client.copy(&source, copy_request(&self.keys.content, true)).await;
            self.is_copied = copied.is_ok();
            return match copied {
                Err(ObjectError::Precondition) => Err(StorageError::NotFound),
                // GCS refuses a copy in one request that would take it too long, such as one to another storage class.
                Err(ObjectError::Status { status, .. }) if status.is_client_error() => Ok(false),
                copied => Ok(copied.and(client.abort_multipart(&self.record.upload).await.map(|()| true))?),
            };
        }

        // Garage adds references to the blocks of the source, whatever its size.
        if client.is_coordinated().await? {
            if source.size > MAX_COPY_BYTES && !client.is_garage() {
                return Ok(false);
            }
            let put = client.marked_put(&self.keys.content, Bytes::new(), &self.record.mark);
            let copy = client.with_source(put.header("x-amz-metadata-directive", "REPLACE"), &source);
            tokio::try_join!(client.put_unique(copy), self.start())?;
            self.is_copied = true;
            return Ok(true);
        }

        for range in copied_parts(source.size) {
            self.await_parts(CONCURRENT_PARTS - 1).await?;
            let client = client.clone();
            let upload = self.upload_for_parts().clone();
            let source = source.clone();
            let index = self.next_index;

            self.next_index += 1;
            self.sending
                .spawn(async move { client.copy_part(&upload, index, &source, range).await });
        }
        self.await_parts(0).await.map(|()| true)
    }

    async fn finish(mut self: Box<Self>, _verify: bool) -> Result<(), StorageError> {
        let client = self.client.clone();
        if self.is_copied {
            return Ok(());
        }

        if client.is_coordinated().await? && self.next_index == 0 {
            let data = std::mem::take(&mut self.buffer).into();
            let put = client.put_unique(client.marked_put(&self.keys.content, data, &self.record.mark));
            return Ok(tokio::try_join!(put, self.start()).map(drop)?);
        }

        // S3 needs a part even for an empty file, but Azure rejects an empty one.
        if !self.buffer.is_empty() || self.next_index == 0 && !client.is_azure() {
            self.send_buffer().await?;
        }
        self.await_parts(0).await?;
        self.record.parts.sort();

        if !client.stages_temporaries().await? {
            return Ok(client.save_transfer_record(&self.keys.record, &self.record).await?);
        }
        let completion = client.completion(self.upload_for_parts(), &self.record.parts, &self.record.mark);
        match client.send(completion).await {
            // The response to an earlier attempt was lost.
            Err(ObjectError::NotFound) => Ok(client.staged_content(&self.keys).await.map(drop)?),
            response => Ok(response.map(drop)?),
        }
    }
}

#[dyn_async]
impl TransferBackend for ObjectBackend {
    async fn check_available(&self) -> Result<(), Unavailability> {
        let client = self.client().await.map_err(StorageError::from)?;
        let prefix = client.staging_key(TEMPORARY_FOLDER);
        let request = RawRequest::new(Method::GET, "").retry_for(FIRST_RETRY_DELAY);

        let listed = client.list_with(ListQuery::first(1, &prefix), request).await;
        listed.map_err(StorageError::from)?;
        Ok(())
    }

    async fn read_file(&self, request: &Request, offset: u64) -> Result<ByteStream, StorageError> {
        Ok(stream_file(self.open_for_reading(request).await?, offset))
    }

    async fn move_file(&self, request: &Request, to: &MountedPath, how: Move) -> Result<(), StorageError> {
        let client = self.client().await?;
        let object = client.source_at(&client.key_of(&request.mounted)?).await?;
        let version = FileVersion::of(&object.attributes());
        if how.version.is_some_and(|expected| expected != version) {
            return Err(StorageError::NotFound);
        }

        let target = client.key_of(to)?;
        if how.is_unused {
            client.keep_current(&request.caller, to).boxed().await?;
        }
        if ContentName::parse(request.mounted.path.file_name().unwrap_or_default()).is_some() {
            return client.rename_content(&object, &target, how.is_unused).boxed().await;
        }

        let claims = client.claim_rename(&object.key, &target).boxed().await?;
        client.rename_file(&object, &target, how.is_unused, claims).await
    }

    async fn confirm_absence(&self, request: &Request) -> Result<(), StorageError> {
        let client = self.client().await?;
        Ok(client.confirm_absence(&client.key_of(&request.mounted)?).await?)
    }

    async fn remove_file(&self, request: &Request, expected: Option<FileVersion>) -> Result<bool, StorageError> {
        let client = self.client().await?;
        let object = client.source_at(&client.key_of(&request.mounted)?).await?;
        if expected.is_some_and(|expected| expected != FileVersion::of(&object.attributes())) {
            return Ok(false);
        }
        client.keep_parent(&object.key).await?;

        let location = request.mounted.clone().into();
        if client.keep(&request.caller, &location, &object, Loss::Deleted).await? == Keeping::Changed {
            return Ok(false);
        }
        Ok(client.delete_if_unchanged(&object).await?)
    }

    async fn begin_temporary(
        &self,
        request: &Request,
        name: &str,
        _resume: bool,
    ) -> Result<Box<dyn FileWriter>, StorageError> {
        let client = self.client().await?.clone();
        client.check_reserve(0).await?;
        client.check_conditions_available().await?;
        let target = client.key_of(&request.mounted)?;
        let keys = client.temporary_keys(name);
        let key = if client.is_s3() { target } else { keys.content.clone() };
        let record = Record {
            upload: Multipart { key, id: String::new() },
            mark: format!("{MARK_PREFIX}{}", percent::encode(name)),
            is_attempted: false,
            original: None,
            is_superseded: false,
            content_upload: None,
            started: self.environment.clock.now(),
            parts: Vec::new(),
        };
        let mut writer = Writer {
            space: Buffered::new(client.coordinator.clone()),
            client,
            keys,
            record,
            buffer: Vec::new(),
            memory: None,
            next_index: 0,
            sending: JoinSet::new(),
            is_copied: false,
        };

        // Otherwise the content does not depend on the upload, and a small file is sent at the same time.
        if !writer.client.is_coordinated().await? {
            writer.start().await?;
        }
        Ok(Box::new(writer))
    }

    async fn read_temporary(&self, _request: &Request, name: &str) -> Result<Option<ByteStream>, StorageError> {
        let client = self.client().await?;
        let Some(object) = client.staged_content(&client.temporary_keys(name)).await? else {
            return Ok(None);
        };
        let reader = Arc::new(Reader::new(client.clone(), object, self.environment.buffers.clone()));
        Ok(Some(stream_chunks(0, move |offset, length| {
            let reader = reader.clone();
            async move { reader.read_at(offset, length).await.map(Bytes::from) }
        })))
    }

    async fn temporary_state(&self, _request: &Request, name: &str) -> Result<TemporaryState, StorageError> {
        let client = self.client().await?;
        let keys = client.temporary_keys(name);
        if !client.is_s3() {
            let is_present = client.head(&keys.guard).await?.is_none() && client.head(&keys.content).await?.is_some();
            return Ok(if is_present {
                TemporaryState::Present
            } else {
                TemporaryState::Missing
            });
        }

        match client.state_of_upload(&keys).await {
            // Its record or its content has been removed.
            Err(ObjectError::NotFound) => Ok(TemporaryState::Consumed),
            state => Ok(state?),
        }
    }

    async fn publish_temporary(&self, request: &Request, name: &str, replace: bool) -> Result<(), StorageError> {
        let client = self.client().await?;
        let keys = client.temporary_keys(name);
        let target = client.key_of(&request.mounted)?;
        if replace {
            client.keep_current(&request.caller, &request.mounted).boxed().await?;
        }

        if client.is_s3() {
            let condition = if replace { Condition::Any } else { Condition::Absent };
            client.publish_parts(&keys, &target, &condition).await.map_err(exists)?;
        } else {
            client.publish_copy(&keys, &target, replace).await.map_err(exists)?;
        }
        // Otherwise the transfer's next sweep removes it.
        let _ = client.remove_temporary(&keys).await;
        Ok(())
    }

    async fn discard_temporary(&self, _request: &Request, name: &str) -> Result<(), StorageError> {
        let client = self.client().await?;
        let keys = client.temporary_keys(name);
        match client.read_record::<Record>(&keys.record).await {
            Err(ObjectError::NotFound) => {}
            record => {
                let record = record?;
                for upload in std::iter::once(&record.upload).chain(&record.content_upload) {
                    client.abort_multipart(upload).await?;
                }
            }
        }
        Ok(client.remove_temporary(&keys).await?)
    }

    async fn list_temporaries(&self, _request: &Request, part: &str) -> Result<Vec<String>, StorageError> {
        let client = self.client().await?;
        let prefix = client.temporary_keys("").record;
        let objects = client.list_below(&prefix, MAX_LISTED_TEMPORARIES).await?;

        let names = objects.iter().filter_map(|object| object.key.strip_prefix(&prefix));
        let names = BTreeSet::from_iter(names.map(|name| name.trim_end_matches(CONTENT_SUFFIX).to_owned()));
        Ok(names.into_iter().filter(|name| name.contains(part)).collect())
    }
}
