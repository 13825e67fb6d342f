//! The operations of transfers.
//!
//! On S3, a temporary object is a multipart upload to its target, and completing that consumes it. A record in the
//! staging folder holds its ID and parts.
//!
//! On Garage, content must be read back before it is published, which a multipart upload does not allow. So on a store without
//! conditional writes, the content is an object in the staging folder that is copied to its target, and the multipart
//! upload stays empty. Garage aborts it when its key is written or deleted, so the copy consumes it. A node claims the key,
//! checks that the upload exists, and notes its *attempt* in the record before it copies. An upload that is gone without an
//! attempt was aborted.
//!
//! On Azure and GCS, it is an object in the staging folder that is copied to its target. A copy consumes nothing, so
//! only the node that has created the object's *guard* may make it. If that node fails, the outcome is in doubt.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_util::error::Message;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use http::Method;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::buffer::part_size;
use super::requests::{Multipart, Part};
use crate::object::ObjectBackend;
use crate::object::budget::MemoryPermit;
use crate::object::client::{Client, ListQuery, ObjectError, Provider};
use crate::object::download::Reader;
use crate::object::limits::{FIRST_RETRY_DELAY, PAGE_KEYS};
use crate::object::rename::exists;
use crate::object::request::{Claiming, Condition, RawRequest};
use crate::transfer::{MAX_LISTED_TEMPORARIES, TEMPORARY_FOLDER, stream_chunks, stream_file};
use crate::{
    Backend, ByteStream, FileVersion, FileWriter, MountedPath, Move, OpenOptions, Request, StorageError,
    TemporaryState, TransferBackend,
};

/// Parts of one file that are sent at the same time.
const CONCURRENT_PARTS: usize = 4;
/// A younger multipart upload has not expired. MinIO removes one after a day, and a lifecycle rule can too.
const UNEXPIRED_MILLIS: i64 = 12 * 3_600_000;
/// For this long after an attempt, a target that is still free is taken to have been published and collected.
const RECENT_ATTEMPT: Duration = Duration::from_secs(120);

/// What any node needs to complete or abort a multipart upload.
#[derive(Clone, Serialize, Deserialize)]
struct Record {
    upload: Multipart,
    started: UnixMillis,
    /// Empty until the upload is finished.
    parts: Vec<Part>,
    /// The metadata by which the published object is recognized.
    mark: String,
    attempt: Option<Attempt>,
    /// Without conditional writes, the multipart upload that assembles large content.
    content_upload: Option<Multipart>,
    /// Without conditional writes, the entity tag of the content once it has been read back.
    content_etag: Option<String>,
}

/// The latest attempt to complete an upload under a claim.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Attempt {
    at: UnixMillis,
    /// Whether an object was at the target.
    replaces: bool,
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
            content: self.staging_key(&format!("transfers/content/{name}")),
            guard: self.staging_key(&format!("transfers/guards/{name}")),
        }
    }

    /// Returns whether the content of a temporary object is an object in the staging folder.
    async fn stages_temporaries(&self) -> Result<bool, ObjectError> {
        Ok(!self.is_s3() || self.is_coordinated().await?)
    }

    async fn save_transfer_record(&self, key: &str, record: &Record) -> Result<(), ObjectError> {
        let json = serde_json::to_vec(record).map_err(|error| ObjectError::Request(Message::new(error.to_string())))?;
        let request = self.creating(RawRequest::new(Method::PUT, key)).body(json);
        self.send(request).await.map(drop)
    }

    async fn load_transfer_record(&self, key: &str) -> Result<Record, ObjectError> {
        let json = self.send(RawRequest::new(Method::GET, key)).await?.body;
        serde_json::from_slice(&json).map_err(|_| ObjectError::Request("the record of an upload is invalid".into()))
    }

    /// Fails with `NotFound` if the upload was completed or aborted.
    async fn check_multipart(&self, Record { upload, parts, .. }: &Record) -> Result<(), ObjectError> {
        let list_parts = RawRequest::new(Method::GET, &upload.key).query("max-parts", "1");
        let response = self.send(list_parts.query("uploadId", &upload.id)).await?;
        // SeaweedFS lists no parts instead of failing.
        let exists = parts.is_empty() || response.element("PartNumber").is_ok();
        exists.then_some(()).ok_or(ObjectError::NotFound)
    }

    async fn publish_parts(&self, keys: &Keys, record: &Record, condition: &Condition) -> Result<(), ObjectError> {
        let Record {
            upload, parts, mark, ..
        } = record;
        if !self.is_coordinated().await? {
            return self
                .send(self.completion(upload, parts, mark).only_if(condition))
                .await?
                .etag()
                .map(drop);
        }
        let etag = record.content_etag.as_ref().ok_or(ObjectError::NotFound)?;
        let request = self.with_source(self.marked_put(&upload.key, Bytes::new(), mark), &keys.content, etag);
        let note_attempt = |replaces| {
            async move {
                self.check_multipart(record).await?;
                let attempt = Some(Attempt {
                    at: self.transport.store_time(),
                    replaces,
                });
                self.save_transfer_record(
                    &keys.record,
                    &Record {
                        attempt,
                        ..record.clone()
                    },
                )
                .await
            }
            .boxed()
        };
        let request = request.only_if(condition).claiming(Claiming::Always);
        let response = self.coordinate(&request, Some(&note_attempt)).await;
        self.cache.forget(&request.key);
        response?.etag()?;
        self.abort_multipart(upload).await
    }

    /// Finds out what has ended a multipart upload on a store without conditional writes.
    async fn state_of_ended_upload(&self, keys: &Keys) -> Result<TemporaryState, ObjectError> {
        // The record is read again, because an attempt may have been made in between.
        let record = match self.load_transfer_record(&keys.record).await {
            Err(ObjectError::NotFound) => return Ok(TemporaryState::Consumed),
            record => record?,
        };
        Ok(match (self.current(&record.upload.key).await?, record.attempt) {
            (Some(current), _) if current.mark == record.mark => TemporaryState::Consumed,
            (_, None) => TemporaryState::Aborted,
            (None, Some(Attempt { at, replaces: false })) if self.transport.store_time() < at + RECENT_ATTEMPT => {
                TemporaryState::Consumed
            }
            _ => TemporaryState::Missing,
        })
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
        self.copy(&content, target, replace).await.map(drop)
    }

    /// Removes a temporary object. The guard outlasts the content, and the record outlasts both.
    async fn remove_temporary(&self, keys: &Keys) -> Result<(), ObjectError> {
        if self.stages_temporaries().await? {
            self.delete(&keys.content).await?;
        }
        if !self.is_s3() {
            self.delete(&keys.guard).await?;
        }
        self.delete(&keys.record).await
    }
}

struct Writer {
    client: Arc<Client>,
    keys: Keys,
    record: Record,
    /// The number of bytes written.
    size: u64,
    buffer: Vec<u8>,
    memory: Option<MemoryPermit>,
    next_index: usize,
    sending: JoinSet<Result<Part, ObjectError>>,
}

impl Writer {
    /// Waits until at most `max` parts are on their way.
    async fn await_parts(&mut self, max: usize) -> Result<(), StorageError> {
        while self.sending.len() > max
            && let Some(part) = self.sending.join_next().await
        {
            let part = part.map_err(|error| StorageError::Io(Message::new(error.to_string())))?;
            if part == Err(ObjectError::NotFound) {
                return Err(StorageError::Io(
                    "the object store has aborted the upload, because its target was changed".into(),
                ));
            }
            self.record.parts.push(part?);
        }
        Ok(())
    }

    /// Returns the multipart upload that receives the parts.
    async fn upload_for_parts(&mut self) -> Result<Multipart, ObjectError> {
        if let Some(upload) = &self.record.content_upload {
            return Ok(upload.clone());
        }
        if !self.client.is_coordinated().await? {
            return Ok(self.record.upload.clone());
        }
        let upload = self
            .client
            .start_multipart(self.keys.content.clone(), &self.record.mark)
            .await?;
        self.record.content_upload = Some(upload.clone());
        self.client
            .save_transfer_record(&self.keys.record, &self.record)
            .await?;
        Ok(upload)
    }

    /// Completes the content on a store without conditional writes, verifies it, and returns its entity tag.
    async fn finish_content(&mut self) -> Result<String, StorageError> {
        let client = self.client.clone();
        let Some(upload) = self.record.content_upload.clone() else {
            // The client reads back what it sends in one request.
            let data = Bytes::from(std::mem::take(&mut self.buffer));
            let request = client.marked_put(&self.keys.content, data, &self.record.mark);
            return Ok(client.send(request).await?.etag()?);
        };
        if !self.buffer.is_empty() {
            self.send_buffer().await?;
        }
        self.await_parts(0).await?;
        let mut parts = std::mem::take(&mut self.record.parts);
        parts.sort();
        let request = client.completion(&upload, &parts, &self.record.mark);
        let etag = client.send(request).await?.etag()?;
        client.read_back_end(&self.keys.content, self.size).await?;
        Ok(etag)
    }

    async fn send_buffer(&mut self) -> Result<(), ObjectError> {
        let upload = self.upload_for_parts().await?;
        let client = self.client.clone();
        let index = self.next_index;
        let data = std::mem::take(&mut self.buffer);
        let memory = self.memory.take();
        self.next_index += 1;
        self.sending.spawn(async move {
            let _memory = memory;
            client.put_part(&upload, index, data.into()).await
        });
        Ok(())
    }
}

#[async_trait]
impl FileWriter for Writer {
    async fn write(&mut self, mut data: Bytes) -> Result<(), StorageError> {
        self.size += data.len() as u64;
        while !data.is_empty() {
            let too_large = || StorageError::Limit("a file on an object storage must not exceed 1 TiB".into());
            let size = part_size(self.next_index).ok_or_else(too_large)?;
            if self.buffer.is_empty() {
                // A transfer cannot give its buffer up as a client's upload does, so it never waits for the budget.
                // Without a share of it, it holds only one part.
                self.memory = self.client.budget.try_acquire_spare(size as u64);
                let max = self.memory.as_ref().map_or(0, |_| CONCURRENT_PARTS - 1);
                self.await_parts(max).await?;
            }
            let length = data.len().min(size - self.buffer.len());
            self.buffer.extend_from_slice(&data.split_to(length));
            if self.buffer.len() == size {
                self.send_buffer().await?;
            }
        }
        Ok(())
    }

    async fn finish(mut self: Box<Self>, _verify: bool) -> Result<(), StorageError> {
        if self.client.is_coordinated().await? {
            self.record.content_etag = Some(self.finish_content().await?);
            return Ok(self
                .client
                .save_transfer_record(&self.keys.record, &self.record)
                .await?);
        }
        // S3 needs a part even for an empty file, but Azure rejects an empty one.
        let is_azure = matches!(self.client.provider, Provider::Azure { .. });
        if !self.buffer.is_empty() || self.next_index == 0 && !is_azure {
            self.send_buffer().await?;
        }
        self.await_parts(0).await?;
        self.record.parts.sort();
        let client = &self.client;
        let record = &self.record;
        if client.is_s3() {
            return Ok(client.save_transfer_record(&self.keys.record, record).await?);
        }
        let completed = client.send(client.completion(&record.upload, &record.parts, &record.mark));
        Ok(completed.await.map(drop)?)
    }
}

#[async_trait]
impl TransferBackend for ObjectBackend {
    async fn check_available(&self) -> Result<(), StorageError> {
        let client = self.client().await?;
        let query = ListQuery {
            prefix: &client.staging_key(TEMPORARY_FOLDER),
            recursive: false,
            max_keys: 1,
            token: None,
        };
        Ok(client.list_within(query, FIRST_RETRY_DELAY).await.map(drop)?)
    }

    async fn read_file(&self, request: &Request, offset: u64) -> Result<ByteStream, StorageError> {
        Ok(stream_file(self.open(request, &OpenOptions::reading()).await?, offset))
    }

    async fn move_file(&self, request: &Request, to: &MountedPath, how: Move) -> Result<(), StorageError> {
        let client = self.client().await?;
        let object = client.head(&client.key_of(&request.mounted)?).await?;
        let object = object.filter(|object| {
            how.version
                .is_none_or(|version| version == FileVersion::of(&object.attributes()))
        });
        let object = object.ok_or(StorageError::NotFound)?;
        let target = client.key_of(to)?;
        client.rename_file(&object, &target, how.is_unused).await
    }

    async fn remove_file(&self, request: &Request, expected: Option<FileVersion>) -> Result<bool, StorageError> {
        let client = self.client().await?;
        let object = client.head(&client.key_of(&request.mounted)?).await?;
        let object = object.ok_or(StorageError::NotFound)?;
        if expected.is_some_and(|expected| expected != FileVersion::of(&object.attributes())) {
            return Ok(false);
        }
        client.keep_parent(&object.key).await?;
        Ok(client.delete_if_unchanged(&object, Claiming::Always).await?)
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
        let mark = super::hash(name);
        let record = Record {
            upload: client.start_multipart(key, &mark).await?,
            mark,
            attempt: None,
            content_upload: None,
            content_etag: None,
            started: self.environment.clock.now(),
            parts: Vec::new(),
        };
        client.save_transfer_record(&keys.record, &record).await?;
        Ok(Box::new(Writer {
            client,
            keys,
            record,
            size: 0,
            buffer: Vec::new(),
            memory: None,
            next_index: 0,
            sending: JoinSet::new(),
        }))
    }

    async fn read_temporary(&self, _request: &Request, name: &str) -> Result<Option<ByteStream>, StorageError> {
        let client = self.client().await?;
        if !client.stages_temporaries().await? {
            return Ok(None);
        }
        let object = client.head(&client.temporary_keys(name).content).await?;
        let object = object.ok_or(StorageError::NotFound)?;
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
        let record = match client.load_transfer_record(&keys.record).await {
            Err(ObjectError::NotFound) => return Ok(TemporaryState::Consumed),
            record => record?,
        };
        let may_have_expired = self.environment.clock.now().0.saturating_sub(record.started.0) > UNEXPIRED_MILLIS;
        match client.check_multipart(&record).await {
            // A store whose completion was interrupted may not have removed the parts yet.
            Ok(())
                if client
                    .current(&record.upload.key)
                    .await?
                    .is_some_and(|found| found.mark == record.mark) =>
            {
                Ok(TemporaryState::Consumed)
            }
            Ok(()) => Ok(TemporaryState::Present),
            Err(ObjectError::NotFound) if client.is_coordinated().await? => {
                Ok(client.state_of_ended_upload(&keys).await?)
            }
            Err(ObjectError::NotFound) if may_have_expired => Ok(TemporaryState::Missing),
            Err(ObjectError::NotFound) => Ok(TemporaryState::Consumed),
            Err(error) => Err(error.into()),
        }
    }

    async fn publish_temporary(&self, request: &Request, name: &str, replace: bool) -> Result<(), StorageError> {
        let client = self.client().await?;
        let keys = client.temporary_keys(name);
        if client.is_s3() {
            let record = client.load_transfer_record(&keys.record).await?;
            let condition = if replace { Condition::Any } else { Condition::Absent };
            // The upload is bound to its key.
            if record.upload.key != client.key_of(&request.mounted)? {
                return Err(StorageError::unsupported("changing the target of an upload"));
            }
            client.publish_parts(&keys, &record, &condition).await.map_err(exists)?;
        } else {
            let target = client.key_of(&request.mounted)?;
            client.publish_copy(&keys, &target, replace).await.map_err(exists)?;
        }
        // Otherwise the transfer's next sweep removes it.
        let _ = client.remove_temporary(&keys).await;
        Ok(())
    }

    async fn discard_temporary(&self, _request: &Request, name: &str) -> Result<(), StorageError> {
        let client = self.client().await?;
        let keys = client.temporary_keys(name);
        match client.load_transfer_record(&keys.record).await {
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
        let mut token = None;
        let mut names = Vec::new();
        for _ in 0..MAX_LISTED_TEMPORARIES / PAGE_KEYS {
            let query = ListQuery {
                prefix: &prefix,
                recursive: false,
                max_keys: PAGE_KEYS,
                token: token.as_deref(),
            };
            let page = client.list(query).await?;
            let found = page
                .objects
                .iter()
                .filter_map(|object| object.key.strip_prefix(&prefix));
            names.extend(found.filter(|name| name.contains(part)).map(str::to_owned));
            token = page.next;
            if token.is_none() {
                break;
            }
        }
        Ok(names)
    }
}
