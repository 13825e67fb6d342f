//! The record of an unfinished upload: an object in the staging folder, from which any node can continue the upload.
//!
//! A record has one writer. Every change is a conditional write, so a writer whose upload was taken over fails at its
//! next change, at the latest just before it would publish. Until then it can only add parts with indexes that it has
//! reserved in the record, and its successor uses higher ones. Where the cluster enforces the conditions, only a
//! takeover needs a claim, because the writer's own changes wait for that.

use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_util::crypto::random;
use http::Method;
use serde::{Deserialize, Serialize};

use crate::StorageError;
use crate::limits::UPLOAD_IDLE_MILLIS;
use crate::object::client::{Client, ObjectError, request_error};
use crate::object::multipart::{Multipart, Part};
use crate::object::request::{Condition, RawRequest};
use crate::types::Mark;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Random. Never shown to a client.
    pub(super) id: String,
    /// The key of the file.
    pub(super) target: String,
    pub(super) original: Option<Original>,
    /// A random name of the current writer.
    pub(super) writer: String,
    /// Whether the writer has let go of the upload.
    pub(super) is_released: bool,
    /// Whether the upload may be resumed. Otherwise the record only protects its data from the cleanup.
    pub(super) is_kept: bool,
    /// Whether the last part has been stored, so that the upload can only be published or discarded.
    pub(super) is_closed: bool,
    pub(super) updated: UnixMillis,
    pub(super) multipart: Option<Multipart>,
    /// The first part index that the writer must not use.
    pub(super) reserved: usize,
    pub(super) stored: Stored,
    /// The header of an encrypted file, because a part cannot be read before the upload is complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) header: Vec<u8>,
    /// Set for an upload that is resumed by its ID.
    pub(super) resumable: Option<Resumable>,
}

/// The file that was at the target when an upload started. A rename changes its entity tag, but not its size or mark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Original {
    pub(super) etag: String,
    pub(super) size: u64,
    /// The mark of the upload that wrote it. It is read at the first save, which most uploads never need.
    pub(super) mark: Option<String>,
}

/// The start of a file, as far as it is in the bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) parts: Vec<Part>,
    pub(super) part_bytes: u64,
    /// A copy of the last bytes of the parts, which cannot be read before the upload is complete.
    #[serde(default, with = "hex", skip_serializing_if = "Vec::is_empty")]
    pub(super) end_of_parts: Vec<u8>,
    pub(super) tail: Option<Tail>,
}

/// An object whose first `length` bytes follow the parts. It is never changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tail {
    pub(super) key: String,
    pub(super) length: u64,
}

/// See [`NewUpload`](crate::NewUpload).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Resumable {
    pub(super) path: VirtualPath,
    pub(super) length: Option<u64>,
    pub(super) overwrite: bool,
    pub(super) metadata: String,
    pub(super) ttl: Duration,
    /// It is set after the publication. Until then, a successor recognizes the object by its metadata.
    #[serde(default, skip_serializing_if = "Mark::is_unwanted")]
    pub(super) mark: Mark,
}

impl Stored {
    /// Returns the data from `offset` to the end of the parts, if the record has a copy of it.
    pub(super) fn end_of_parts_from(&self, offset: u64) -> Option<&[u8]> {
        let length = self.part_bytes.checked_sub(offset).filter(|length| *length > 0)?;
        let start = self.end_of_parts.len().checked_sub(length as usize)?;
        Some(&self.end_of_parts[start..])
    }

    pub(super) fn length(&self) -> u64 {
        self.part_bytes + self.tail.as_ref().map_or(0, |tail| tail.length)
    }
}

impl Record {
    /// Returns whether the writer has released the upload or shows no sign of life.
    pub(super) fn is_interrupted(&self, now: UnixMillis) -> bool {
        self.is_released || now.0.saturating_sub(self.updated.0) > UPLOAD_IDLE_MILLIS
    }

    /// Notes the mark of the file that the upload replaces, if that is still at the target.
    pub(super) async fn read_original_mark(&mut self, client: &Client) -> Result<(), ObjectError> {
        if let Some(original) = &mut self.original {
            let current = client.current(&self.target).await?;
            original.mark = current
                .filter(|found| found.object.etag == original.etag)
                .map(|found| found.mark);
        }
        Ok(())
    }

    /// Returns whether the file that the upload replaces may be at the target, even if it was renamed away and back.
    pub(super) async fn is_original_at_target(&self, client: &Client) -> Result<bool, ObjectError> {
        let Some(Original { size, mark, .. }) = &self.original else {
            return Ok(false);
        };
        let current = client.current(&self.target).await?;
        Ok(current
            .is_some_and(|found| found.object.size == *size && mark.as_ref().is_none_or(|mark| *mark == found.mark)))
    }

    pub(super) fn leaves_mark(&self) -> bool {
        self.resumable
            .as_ref()
            .is_some_and(|resumable| !resumable.mark.is_unwanted())
    }

    /// Returns when the upload expires. One that has no time to live does so after `age`.
    pub(super) fn expires_at(&self, age: Duration) -> UnixMillis {
        let ttl = self.resumable.as_ref().map_or(age, |resumable| resumable.ttl);
        self.updated + ttl
    }

    /// Returns the multipart upload if it creates an object in the staging folder, which is then copied to the target.
    pub(super) fn staged(&self) -> Option<&Multipart> {
        self.multipart.as_ref().filter(|upload| upload.key != self.target)
    }
}

/// A record with its place in the bucket.
#[derive(Debug, Clone)]
pub(super) struct RecordFile {
    pub(super) key: String,
    pub(super) record: Record,
    /// The version that was last read or written. `Absent` for a record that has not been saved.
    pub(super) version: Condition,
}

impl RecordFile {
    /// Reads a record. Returns `None` if it is missing or malformed.
    pub(super) async fn load(client: &Client, key: &str) -> Result<Option<Self>, ObjectError> {
        let Some(response) = client.send_if_exists(RawRequest::new(Method::GET, key)).await? else {
            return Ok(None);
        };
        Ok(serde_json::from_slice(&response.body).ok().map(|record| Self {
            key: key.to_owned(),
            record,
            version: client.version_of(&response),
        }))
    }

    pub(super) fn is_saved(&self) -> bool {
        self.version != Condition::Absent
    }

    /// Writes the record and returns its new version.
    ///
    /// # Errors
    /// Returns [`StorageError::TakenOver`] if someone else has changed or removed it.
    pub(super) async fn save(&self, client: &Client) -> Result<Condition, StorageError> {
        // MinIO ignores `If-Match` if the object is missing.
        if self.is_saved() && !client.is_coordinated().await? && client.head(&self.key).await?.is_none() {
            return Err(StorageError::TakenOver);
        }

        let request = client.record_put(&self.key, &self.record)?;
        let put = |version: &Condition| client.send(request.clone().only_if(version));
        let response = match put(&self.version).await {
            // The conflict can be with an earlier request of this writer whose response was lost.
            Err(ObjectError::Precondition | ObjectError::NotFound) => match Self::load(client, &self.key).await? {
                Some(found) if found.record.writer == self.record.writer => put(&found.version).await?,
                _ => return Err(StorageError::TakenOver),
            },
            response => response?,
        };
        Ok(client.version_of(&response))
    }

    /// Replaces the record of a published upload with its mark, which [`remove`](Self::remove) then leaves in place.
    pub(super) async fn leave_mark(&mut self, client: &Client) -> Result<(), StorageError> {
        let mut marked = self.clone();
        marked.record.is_released = true;
        marked.record.multipart = None;
        marked.record.stored = Stored::default();
        if let Some(resumable) = &mut marked.record.resumable {
            resumable.mark = Mark::Set;
        }
        marked.save(client).await?;
        self.version = Condition::Absent;
        Ok(())
    }

    /// Removes the record, and then the upload's data. The cleanup finds what a failure leaves.
    pub(super) async fn remove(&self, client: &Client) -> Result<(), ObjectError> {
        if self.is_saved() {
            client.delete(&self.key).await?;
        }
        let record = &self.record;
        let staged = record.staged().map(|upload| &upload.key);
        for key in staged
            .into_iter()
            .chain(record.stored.tail.as_ref().map(|tail| &tail.key))
        {
            client.delete(key).await?;
        }
        match &record.multipart {
            Some(upload) => client.abort_multipart(upload).await,
            None => Ok(()),
        }
    }
}

/// Returns 128 random bits in hexadecimal.
pub(super) fn random_name() -> Result<String, ObjectError> {
    random::<16>().map(hex::encode).map_err(request_error)
}
