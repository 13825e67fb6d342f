//! The requests with which uploads write to the bucket, for each provider.

use std::ops::Range;
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::Method;
use object_store::PutPayload;
use serde::{Deserialize, Serialize};

use crate::object::client::{Client, ObjectError, ObjectVersion, Provider, folder_prefix};
use crate::object::read_back::MIN_BLOCK_BYTES;
use crate::object::request::{Condition, RawRequest};
use crate::object::wire;

/// Maximum number of pages of multipart uploads that one cleanup examines.
const MAX_MULTIPART_PAGES: usize = 100;

/// A multipart upload.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Multipart {
    /// The key of the object that it creates.
    pub(super) key: String,
    /// Empty on Azure, where blocks belong to the key.
    pub(super) id: String,
}

/// The index of a stored part, and its entity tag or block ID.
pub(super) type Part = (usize, String);

/// What is at the target of an upload.
pub(super) struct Current {
    pub(super) object: ObjectVersion,
    /// Holds as long as the object is unchanged.
    pub(super) version: Condition,
    /// Identifies the upload that wrote the object. Empty if there was none.
    pub(super) mark: String,
}

impl Client {
    /// Returns the header of the metadata by which an upload recognizes its object after a lost response.
    fn mark_header(&self) -> &'static str {
        match self.provider {
            Provider::S3 { .. } => "x-amz-meta-argosyupload",
            Provider::Azure { .. } => "x-ms-meta-argosyupload",
            Provider::Gcs { .. } => "x-goog-meta-argosyupload",
        }
    }

    pub(super) async fn current(&self, key: &str) -> Result<Option<Current>, ObjectError> {
        Ok(self.head_with_headers(key).await?.map(|(object, response)| {
            // Azure shows the metadata of a copy before its content.
            let is_complete = matches!(response.header("x-ms-copy-status"), "" | "success");
            let mark = if is_complete {
                response.header(self.mark_header())
            } else {
                ""
            };
            Current {
                object,
                version: self.version_of(&response),
                mark: mark.to_owned(),
            }
        }))
    }

    /// Returns the request that writes `data` as a whole object.
    pub(super) fn marked_put(&self, key: &str, data: Bytes, mark: &str) -> RawRequest {
        let request = self.creating(RawRequest::new(Method::PUT, key)).body(data);
        request
            .header(self.mark_header(), mark)
            .results_in(self.mark_header(), mark)
    }

    pub(super) async fn start_multipart(&self, key: String, mark: &str) -> Result<Multipart, ObjectError> {
        let mut id = String::new();
        if !matches!(self.provider, Provider::Azure { .. }) {
            let request = self.creating(RawRequest::new(Method::POST, &key).query("uploads", ""));
            let response = self.send(request.header(self.mark_header(), mark)).await?;
            id = response.element("UploadId")?;
        }
        Ok(Multipart { key, id })
    }

    pub(super) async fn put_part(&self, upload: &Multipart, index: usize, data: Bytes) -> Result<Part, ObjectError> {
        let is_copyable = data.len() as u64 >= MIN_BLOCK_BYTES;
        let request = RawRequest::new(Method::PUT, &upload.key).body(PutPayload::from(data));
        if is_copyable && self.is_coordinated().await? {
            return self.put_verified_part(upload, index, self.creating(request)).await;
        }
        if let Provider::Azure { .. } = self.provider {
            // The IDs of one blob must have the same length.
            let id = format!("{index:06}");
            self.send(
                request
                    .query("comp", "block")
                    .query("blockid", &BASE64_STANDARD.encode(&id)),
            )
            .await?;
            return Ok((index, id));
        }
        let request = request
            .query("partNumber", &(index + 1).to_string())
            .query("uploadId", &upload.id);
        Ok((index, self.send(request).await?.etag()?))
    }

    /// Stores the body of `put` as a part on Garage. A part cannot be read back, so it is copied from an object, for which
    /// Garage reads and verifies each block but writes none.
    async fn put_verified_part(&self, upload: &Multipart, index: usize, put: RawRequest) -> Result<Part, ObjectError> {
        self.check_reserve(0).await?;
        let in_flight = self.admit(&put).await?;
        let staged = self.stage(&put).await?;
        drop(in_flight);
        drop(put);
        let copy = self.part_copy(upload, index, &staged, 0..staged.size);
        let part = match self.send(copy.clone().retry_for(Duration::ZERO)).await {
            // Tells lost content from a failure that a repetition gets past.
            Err(ObjectError::Status { .. } | ObjectError::Request(_) | ObjectError::NotTls) => {
                match self.read_back(&staged.key, 0..staged.size).await {
                    Ok(()) => self.send(copy).await,
                    Err(error) => Err(error),
                }
            }
            response => response,
        };
        self.unstage(&staged).await;
        Ok((index, part?.element("ETag")?))
    }

    /// Copies `length` bytes at `offset` of `source` into a part. Only S3 can.
    pub(super) async fn copy_part(
        &self,
        upload: &Multipart,
        index: usize,
        source: &ObjectVersion,
        (offset, length): (u64, u64),
    ) -> Result<Part, ObjectError> {
        let request = self.part_copy(upload, index, source, offset..offset + length);
        Ok((index, self.send(request).await?.element("ETag")?))
    }

    fn part_copy(&self, upload: &Multipart, index: usize, source: &ObjectVersion, range: Range<u64>) -> RawRequest {
        let request = RawRequest::new(Method::PUT, &upload.key)
            .query("partNumber", &(index + 1).to_string())
            .query("uploadId", &upload.id)
            .header(
                "x-amz-copy-source-range",
                &format!("bytes={}-{}", range.start, range.end - 1),
            );
        self.with_source(request, &source.key, &source.etag)
    }

    /// Returns the request that assembles an object from exactly `parts`. GCS does not accept a condition on it.
    pub(super) fn completion(&self, upload: &Multipart, parts: &[Part], mark: &str) -> RawRequest {
        if let Provider::Azure { .. } = self.provider {
            let block = |(_, id): &Part| format!("<Latest>{}</Latest>", BASE64_STANDARD.encode(id));
            let blocks: String = parts.iter().map(block).collect();
            return RawRequest::new(Method::PUT, &upload.key)
                .query("comp", "blocklist")
                .header(self.mark_header(), mark)
                .body(format!(
                    r#"<?xml version="1.0" encoding="utf-8"?><BlockList>{blocks}</BlockList>"#
                ));
        }
        let part =
            |(index, etag): &Part| format!("<Part><PartNumber>{}</PartNumber><ETag>{etag}</ETag></Part>", index + 1);
        let parts: String = parts.iter().map(part).collect();
        let request = RawRequest::new(Method::POST, &upload.key)
            .query("uploadId", &upload.id)
            .body(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"));
        request.results_in(self.mark_header(), mark)
    }

    /// Discards the parts of an upload. Azure does that itself after a week.
    pub(super) async fn abort_multipart(&self, upload: &Multipart) -> Result<(), ObjectError> {
        if upload.id.is_empty() {
            return Ok(());
        }
        match self
            .send(RawRequest::new(Method::DELETE, &upload.key).query("uploadId", &upload.id))
            .await
        {
            Err(ObjectError::NotFound) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Lists the multipart uploads below the storage's prefix that were started before `time`.
    pub(super) async fn multiparts_before(&self, time: UnixMillis) -> Result<Vec<Multipart>, ObjectError> {
        let prefix = folder_prefix(&self.prefix);
        let mut uploads = Vec::new();
        if let Provider::Azure { .. } = self.provider {
            return Ok(uploads);
        }
        let first = RawRequest::new(Method::GET, "")
            .query("uploads", "")
            .query("prefix", &prefix);
        let mut request = first.clone();
        for _ in 0..MAX_MULTIPART_PAGES {
            let page = self.send(request).await?;
            uploads.extend(wire::elements(&page.text(), "Upload").filter_map(|entry| {
                let [key, id, started] = ["Key", "UploadId", "Initiated"].map(|name| wire::text(entry, name));
                let key = key?;
                let id = id?;
                let started = UnixMillis::from_rfc3339(&started?).ok()?;
                (started < time && key.starts_with(&prefix)).then_some(Multipart { key, id })
            }));
            if page.element("IsTruncated")? != "true" {
                break;
            }
            request = first
                .clone()
                .query("key-marker", &page.element("NextKeyMarker")?)
                .query("upload-id-marker", &page.element("NextUploadIdMarker")?);
        }
        Ok(uploads)
    }
}
