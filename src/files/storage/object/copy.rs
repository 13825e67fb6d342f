//! Copies objects of any size within the bucket, without transferring their content.

use std::ops::Range;

use argosy_util::percent;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{Method, StatusCode};

use super::client::{Client, ObjectError, ObjectVersion, Provider};
use super::limits::{CONCURRENT_PART_COPIES, COPY_PART_BYTES, MAX_COPY_BYTES, MAX_PARTS};
use super::multipart::{Current, Multipart};
use super::request::{Condition, RawRequest, RawResponse};
use super::wire;

/// The headers that a copy in parts must set itself, besides user metadata.
pub(super) const CONTENT_HEADERS: [&str; 5] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
];

/// Returns the request for [`Client::copy`] that copies to the key `target`.
pub fn copy_request(target: &str, replace: bool) -> RawRequest {
    let condition = if replace { Condition::Any } else { Condition::Absent };
    RawRequest::new(Method::PUT, target).only_if(&condition)
}

/// Returns the ranges in which an object of `size` bytes is copied.
pub fn copied_parts(size: u64) -> impl Iterator<Item = Range<u64>> {
    let part_size = COPY_PART_BYTES.max(size.div_ceil(MAX_PARTS));
    (0..size.div_ceil(part_size)).map(move |index| index * part_size..size.min((index + 1) * part_size))
}

impl Client {
    /// Copies `source` to the key of `put`, where it appears atomically. Returns the entity tag of the copy.
    ///
    /// # Errors
    /// Returns [`ObjectError::Precondition`] if the source has changed, or if the condition of `put` does not hold.
    pub async fn copy(&self, source: &ObjectVersion, put: RawRequest) -> Result<String, ObjectError> {
        let condition = &put.condition;
        let request = put.clone().results_in("etag", &source.etag);
        let request = self.with_source(request, source);
        match self.provider {
            // On Garage, one request moves no data, and another write to the target would abort a copy in parts.
            Provider::S3 { .. } if self.is_coordinated().await? => match self.send(self.creating(request)).await {
                Err(ObjectError::Status { status, .. }) if status.is_client_error() && source.size > MAX_COPY_BYTES => {
                    self.copy_in_parts(source, &put).await
                }
                response => response?.etag(),
            },
            // Compatible services ignore a condition on the target of a copy, but not on the completion of an upload.
            Provider::S3 { is_amazon, .. }
                if source.size > COPY_PART_BYTES || !(*condition == Condition::Any || is_amazon) =>
            {
                self.copy_in_parts(source, &put).await
            }
            Provider::S3 { .. } | Provider::Gcs { .. } => self.send(self.creating(request)).await?.etag(),
            Provider::Azure { ref store, .. } => self.copy_blob(store, source, put).await,
        }
    }

    /// Makes a request to S3 or GCS copy from `source`, which must still have its entity tag.
    pub fn with_source(&self, request: RawRequest, source: &ObjectVersion) -> RawRequest {
        let (location, condition) = match self.provider {
            Provider::Gcs { .. } => ("x-goog-copy-source", "x-goog-copy-source-if-match"),
            _ => ("x-amz-copy-source", "x-amz-copy-source-if-match"),
        };
        let path = format!("{}/{}", self.bucket, percent::encode_path(source.key.as_bytes()));
        request.header(location, &path).header(condition, &source.etag)
    }

    /// Returns the tags of `source` in the form of `x-amz-tagging`. `head` is the response to its `HEAD` request.
    async fn tags(&self, source: &ObjectVersion, head: &RawResponse) -> Result<String, ObjectError> {
        // Not every store counts the tags in that response, but a further request would slow down each small rename.
        let is_tagged = !matches!(head.header("x-amz-tagging-count"), "" | "0");
        if !is_tagged && source.size <= COPY_PART_BYTES {
            return Ok(String::new());
        }

        let request = RawRequest::new(Method::GET, &source.key).query("tagging", "");
        let document = match self.send(request).await {
            // The store has no tags, or the bucket's policy keeps Argosy from knowing of any.
            Err(error) if error.has_status(StatusCode::NOT_IMPLEMENTED) => return Ok(String::new()),
            Err(ObjectError::Denied { .. }) if !is_tagged => return Ok(String::new()),
            response => response?,
        };

        let encode = |tag: &str, name| percent::encode_bytes(wire::text(tag, name).unwrap_or_default().as_bytes());
        let pair = |tag| format!("{}={}", encode(tag, "Key"), encode(tag, "Value"));
        let document = document.text();
        Ok(Vec::from_iter(wire::elements(&document, "Tag").map(pair)).join("&"))
    }

    async fn copy_in_parts(&self, source: &ObjectVersion, put: &RawRequest) -> Result<String, ObjectError> {
        let target = &put.key;
        let Current { object, response, .. } = self.current(&source.key).await?.ok_or(ObjectError::NotFound)?;
        if object.etag != source.etag {
            return Err(ObjectError::Precondition);
        }
        let tags = self.tags(source, &response).await?;
        let with_metadata = |mut request: RawRequest| {
            if !tags.is_empty() {
                request = request.header("x-amz-tagging", &tags);
            }
            let names = response.headers.keys().map(|name| name.as_str());
            let kept = names.filter(|name| CONTENT_HEADERS.contains(name) || name.starts_with("x-amz-meta-"));
            kept.fold(self.creating(request), |request, name| {
                request.header(name, response.header(name))
            })
        };
        if source.size == 0 {
            let request = with_metadata(RawRequest::new(Method::PUT, target)).conditional_like(put);
            return self.send(request).await?.etag();
        }
        let create = with_metadata(RawRequest::new(Method::POST, target).query("uploads", ""));
        let id = self.send(create).await?.element("UploadId")?;
        let key = target.clone();
        let upload = Multipart { key, id };

        let copy_part = |(index, range)| self.copy_part(&upload, index, source, range);
        let copied = async {
            let ranges = Vec::from_iter(copied_parts(source.size).enumerate());
            let parts = stream::iter(ranges).map(copy_part);
            let parts: Vec<_> = parts.buffered(CONCURRENT_PART_COPIES).try_collect().await?;
            let complete = self.completion(&upload, &parts, "").conditional_like(put);
            match self.complete(complete).await {
                // The source is still there, so the caller can start again.
                Err(ObjectError::Superseded) => Err(ObjectError::Precondition),
                completed => completed,
            }
        };
        let result = copied.await;
        if result.is_err() {
            self.clean_up(upload.request(Method::DELETE)).await;
        }
        result
    }
}
