//! The requests with which uploads and copies write an object, whole or in parts, for each provider.

use std::ops::Range;

use argosy_model::clock::UnixMillis;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::Method;
use object_store::PutPayload;
use serde::{Deserialize, Serialize};

use super::client::{Client, ObjectError, ObjectVersion, Provider};
use super::request::{Condition, RawRequest, RawResponse};
use super::wire;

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

impl Multipart {
    pub(super) fn request(&self, method: Method) -> RawRequest {
        RawRequest::new(method, &self.key).query("uploadId", &self.id)
    }

    fn part_request(&self, index: usize) -> RawRequest {
        let request = RawRequest::new(Method::PUT, &self.key).query("partNumber", &(index + 1).to_string());
        request.query("uploadId", &self.id)
    }
}

pub(super) const S3_MARK_HEADER: &str = "x-amz-meta-argosyupload";

/// The index of a stored part, and its entity tag or block ID.
pub(super) type Part = (usize, String);

/// What is at the target of an upload.
pub(super) struct Current {
    pub(super) object: ObjectVersion,
    /// Holds as long as the object is unchanged.
    pub(super) version: Condition,
    /// Identifies the upload that wrote the object. Empty if there was none.
    pub(super) mark: String,
    pub(super) response: RawResponse,
}

impl Client {
    /// Returns the header of the metadata by which an upload recognizes its object after a lost response.
    pub(super) fn mark_header(&self) -> &'static str {
        match self.provider {
            Provider::S3 { .. } => S3_MARK_HEADER,
            Provider::Azure { .. } => "x-ms-meta-argosyupload",
            Provider::Gcs { .. } => "x-goog-meta-argosyupload",
        }
    }

    pub(super) async fn current(&self, key: &str) -> Result<Option<Current>, ObjectError> {
        let Some(response) = self.send_if_exists(RawRequest::new(Method::HEAD, key)).await? else {
            return Ok(None);
        };

        // Azure shows the metadata of a copy before its content.
        let mark = match response.header("x-ms-copy-status") {
            "" | "success" => response.header(self.mark_header()),
            _ => "",
        };
        Ok(Some(Current {
            object: ObjectVersion::of(key, &response)?,
            version: self.version_of(&response),
            mark: mark.to_owned(),
            response,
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
        if !self.is_azure() {
            let request = self.creating(RawRequest::new(Method::POST, &key).query("uploads", ""));
            let response = self.send(request.header(self.mark_header(), mark)).await?;
            id = response.element("UploadId")?;
        }
        Ok(Multipart { key, id })
    }

    pub(super) async fn put_part(&self, upload: &Multipart, index: usize, data: Bytes) -> Result<Part, ObjectError> {
        let body = PutPayload::from(data);
        if !self.is_azure() {
            return Ok((index, self.send(upload.part_request(index).body(body)).await?.etag()?));
        }

        // The IDs of one blob must have the same length. Its key is unique, so they need not be.
        let id = format!("{index:06}");
        let request = RawRequest::new(Method::PUT, &upload.key).query("comp", "block");
        self.send(request.query("blockid", &BASE64_STANDARD.encode(&id)).body(body))
            .await?;
        Ok((index, id))
    }

    /// Copies a range of `source` into a part. Only S3 can.
    pub(super) async fn copy_part(
        &self,
        upload: &Multipart,
        index: usize,
        source: &ObjectVersion,
        range: Range<u64>,
    ) -> Result<Part, ObjectError> {
        let mut request = upload.part_request(index);

        // S3 accepts a range only for a source of more than 5 MB.
        if range != (0..source.size) {
            let range = format!("bytes={}-{}", range.start, range.end - 1);
            request = request.header("x-amz-copy-source-range", &range);
        }

        let response = self.send(self.with_source(request, source)).await?;
        Ok((index, response.element("ETag")?))
    }

    /// Returns the request that assembles an object from exactly `parts`. GCS does not accept a condition on it.
    pub(super) fn completion(&self, upload: &Multipart, parts: &[Part], mark: &str) -> RawRequest {
        if self.is_azure() {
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
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        upload.request(Method::POST).body(body)
    }

    /// Returns whether the parts of a client's upload, which can take days, may be sent to its target. Otherwise they are
    /// assembled in the staging folder, and copied.
    pub(super) async fn completes_in_place(&self) -> Result<bool, ObjectError> {
        Ok(!self.is_coordinated().await? && self.service().await?.orders_by_completion())
    }

    /// Sends the [`completion`](Self::completion) of an upload to a key that others may change, and returns the entity tag.
    ///
    /// # Errors
    /// Returns [`ObjectError::NotVisible`] unless the object is then there. Amazon S3 also confirms an upload that another
    /// change of its key has overtaken.
    pub(super) async fn complete(&self, completion: RawRequest) -> Result<String, ObjectError> {
        let key = completion.key.clone();
        let etag = self.send(completion).await?.etag()?;

        if self.is_s3() && !self.is_coordinated().await? {
            let found = self.head(&key).await?;
            found
                .filter(|found| found.etag == etag)
                .ok_or(ObjectError::NotVisible)?;
        }
        Ok(etag)
    }

    /// Discards the parts of an upload. Azure does that itself after a week.
    pub(super) async fn abort_multipart(&self, upload: &Multipart) -> Result<(), ObjectError> {
        if !upload.id.is_empty() {
            self.send_if_exists(upload.request(Method::DELETE)).await?;
        }
        Ok(())
    }

    /// Lists the multipart uploads below `prefix` that were started before `time`.
    pub(super) async fn multiparts_before(
        &self,
        prefix: &str,
        time: UnixMillis,
    ) -> Result<Vec<Multipart>, ObjectError> {
        let mut uploads = Vec::new();
        if self.is_azure() {
            return Ok(uploads);
        }

        let first = RawRequest::new(Method::GET, "")
            .query("uploads", "")
            .query("prefix", prefix);
        let mut request = first.clone();
        for _ in 0..MAX_MULTIPART_PAGES {
            let page = self.send(request).await?;
            uploads.extend(wire::elements(&page.text(), "Upload").filter_map(|entry| {
                let [key, id, started] = ["Key", "UploadId", "Initiated"].map(|name| wire::text(entry, name));
                let key = key?;
                let id = id?;
                let started = UnixMillis::from_rfc3339(&started?).ok()?;
                (started < time && key.starts_with(prefix)).then_some(Multipart { key, id })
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
