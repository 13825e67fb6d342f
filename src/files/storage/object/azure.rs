//! Copies a blob so that it appears only when it is complete.
//!
//! `Copy Blob` is not used. It replaces its target with an empty blob at once, fills that later, and leaves it empty if it fails.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::Method;
use object_store::azure::{AzureCredential, MicrosoftAzure};
use object_store::path::Path;
use object_store::signer::Signer;

use super::client::{Client, ObjectError, ObjectVersion, request_error};
use super::conditions::random_id;
use super::copy::{CONTENT_HEADERS, copied_parts};
use super::limits::{CONCURRENT_PART_COPIES, COPY_PART_BYTES, COPY_TIMEOUT};
use super::multipart::Multipart;
use super::request::RawRequest;

impl Client {
    /// See [`copy`](Self::copy).
    pub(super) async fn copy_blob(
        &self,
        store: &MicrosoftAzure,
        source: &ObjectVersion,
        put: RawRequest,
    ) -> Result<String, ObjectError> {
        let copied = if source.size <= COPY_PART_BYTES {
            let request = self.with_blob_source(store, put, source).await?;
            self.send(request.header("x-ms-requires-sync", "true")).await
        } else {
            let commit = self.copy_blocks(store, source, &put).await?;
            self.send(commit).await
        };

        match copied {
            // Another write to the target has discarded the blocks.
            Err(ObjectError::Status { code, .. }) if code == "InvalidBlockList" => Err(ObjectError::Precondition),
            copied => copied?.etag(),
        }
    }

    /// Copies `source` to uncommitted blocks of the target, and returns the request that commits them.
    async fn copy_blocks(
        &self,
        store: &MicrosoftAzure,
        source: &ObjectVersion,
        put: &RawRequest,
    ) -> Result<RawRequest, ObjectError> {
        let original = self.current(&source.key).await?.ok_or(ObjectError::NotFound)?.response;

        // Another copy to the same target must not replace these blocks.
        let copy_id = random_id()?;
        let copy_block = |(index, range): (usize, std::ops::Range<u64>)| async move {
            let id = format!("{copy_id:016x}{index:06}");
            let request = RawRequest::new(Method::PUT, &put.key)
                .query("comp", "block")
                .query("blockid", &BASE64_STANDARD.encode(&id))
                .header("x-ms-source-range", &format!("bytes={}-{}", range.start, range.end - 1));
            self.send(self.with_blob_source(store, request, source).await?).await?;
            Ok::<_, ObjectError>((index, id))
        };
        let ranges = Vec::from_iter(copied_parts(source.size).enumerate());
        let blocks = stream::iter(ranges).map(copy_block).buffered(CONCURRENT_PART_COPIES);
        let blocks: Vec<_> = blocks.try_collect().await?;

        let upload = Multipart {
            key: put.key.clone(),
            id: String::new(),
        };
        let mut commit = self.completion(&upload, &blocks, original.header(self.mark_header()));
        for name in original.headers.keys().map(|name| name.as_str()) {
            if CONTENT_HEADERS.contains(&name) {
                commit = commit.header(&format!("x-ms-blob-{name}"), original.header(name));
            } else if name.starts_with("x-ms-meta-") && name != self.mark_header() {
                commit = commit.header(name, original.header(name));
            }
        }
        Ok(commit.conditional_like(put))
    }

    /// Makes a request copy from `source`, which needs an authorization of its own.
    async fn with_blob_source(
        &self,
        store: &MicrosoftAzure,
        request: RawRequest,
        source: &ObjectVersion,
    ) -> Result<RawRequest, ObjectError> {
        let path = argosy_util::percent::encode_path(source.key.as_bytes());
        let url = format!("{}/{path}", self.transport.preferred.url);
        let mut url = reqwest::Url::parse(&url).map_err(request_error)?;
        let mut request = request.header("x-ms-source-if-match", &source.etag);

        match &*store.credentials().get_credential().await? {
            AzureCredential::BearerToken(token) => {
                request = request.header("x-ms-copy-source-authorization", &format!("Bearer {token}"));
            }
            AzureCredential::SASToken(pairs) => _ = url.query_pairs_mut().extend_pairs(pairs),
            AzureCredential::AccessKey(_) => {
                let path = Path::parse(&source.key).map_err(request_error)?;
                url.set_query(store.signed_url(Method::GET, &path, COPY_TIMEOUT).await?.query());
            }
        }
        Ok(request.header("x-ms-copy-source", url.as_str()))
    }
}
