//! Atomic file uploads with `PUT`.

use std::pin::Pin;

use argosy_net::BulkTransfer;
use argosy_session::Session;
use argosy_util::error::Message;
use argosy_vfs::{AttributeChange, HashAlgorithm, IncrementalHash, OpenFile, OpenOptions, VfsError};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt};
use http::{HeaderMap, StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::change::precondition_failed;
use super::messages::EmptyQuery;
use super::{RequestContext, href, parameters};
use crate::connection::Connection;
use crate::limits::{MAX_QUEUED_WRITES, MAX_TOTAL_QUEUED_WRITES, TRANSFER_CHUNK_BYTES};
use crate::response::{self, ErrorResponse, Response, bad_request};
use crate::{conditions, status};

/// An error that prevented a request body from being stored.
pub enum UploadError {
    /// The storage returned an error.
    Storage(VfsError),
    /// The body was interrupted or invalid. Contains the status, problem type and detail of the response.
    Body(StatusCode, &'static str, String),
}

impl From<VfsError> for UploadError {
    fn from(error: VfsError) -> Self {
        Self::Storage(error)
    }
}

impl UploadError {
    /// Converts the error into a problem response.
    pub fn to_response(&self, session: &Session) -> Response {
        match self {
            Self::Storage(error) => status::error_response(error, session),
            Self::Body(status, code, detail) => response::problem(*status, code, detail),
        }
    }
}

/// Handles `PUT`.
pub(super) async fn put(
    context: &RequestContext<'_>,
    head: &http::request::Parts,
    body: &mut Incoming,
) -> Result<Response, ErrorResponse> {
    parameters::<EmptyQuery>(&context.query)?;

    if context.target.trailing_slash {
        return Err(bad_request(Message::hinted(
            "the path refers to a folder",
            "use POST with `?mkdir` to create one",
        )));
    }
    if head.headers.contains_key(header::CONTENT_RANGE) {
        // RFC 9110, section 14.5: a server that does not support partial PUT must not treat the part as the entire
        // content.
        return Err(bad_request(Message::hinted(
            "partial PUT is not supported",
            "send the entire file or use a resumable upload",
        )));
    }

    context.check_preconditions(head, true).await?;
    let existed = context.attributes().await.is_ok();
    let create_only = head.headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == "*");

    let options = OpenOptions {
        write: true,
        create: true,
        truncate: !create_only,
        exclusive: create_only,
        ..OpenOptions::default()
    };

    let to_response = |error| match error {
        VfsError::Exists if create_only => response::error(
            StatusCode::PRECONDITION_FAILED,
            "precondition-failed",
            "a file or folder with this name already exists",
        ),
        VfsError::Exists if conditions::is_conditional(&head.headers) => Box::new(precondition_failed(true)),
        error => context.error_response(&error),
    };

    let file = context
        .vfs()
        .open(context.session(), context.path(), &options)
        .await
        .map_err(to_response)?;
    recheck_preconditions_on_publish(&file, head).map_err(to_response)?;

    let result = receive_body(&file, context.connection, head, body, context.session()).await;
    result.map_err(|error| Box::new(error.to_response(context.session())))?;

    let _busy = context.connection.mark_busy();
    let published = file.publish().await.map_err(to_response)?;

    let status = if existed {
        StatusCode::NO_CONTENT
    } else {
        StatusCode::CREATED
    };
    let mut response = response::empty(status);
    if let Some(attributes) = published {
        response::set_header(&mut response, header::ETAG, &conditions::etag(&attributes));
    }
    response::set_header(&mut response, header::LOCATION, &href(context.path(), false));
    Ok(response)
}

/// Arranges for the request's preconditions to be checked again when the file is published, because another client may
/// write to the path during the upload.
pub fn recheck_preconditions_on_publish(file: &OpenFile, head: &http::request::Parts) -> Result<(), VfsError> {
    if !conditions::is_conditional(&head.headers) {
        return Ok(());
    }
    let method = head.method.clone();
    let headers = head.headers.clone();
    file.set_precondition(Box::new(move |current| conditions::are_met(&method, &headers, current)))
}

/// Parses `Repr-Digest` or `Content-Digest` (RFC 9530) into a hasher and the expected digest.
fn parse_digest(headers: &HeaderMap) -> Result<Option<(IncrementalHash, Vec<u8>)>, UploadError> {
    let malformed = || {
        let detail = "the digest must have the form `sha-256=:BASE64:` or `sha-512=:BASE64:`";
        UploadError::Body(StatusCode::BAD_REQUEST, "malformed", detail.to_owned())
    };
    let field = headers.get("repr-digest").or_else(|| headers.get("content-digest"));
    let Some(field) = field else { return Ok(None) };
    for member in field.to_str().map_err(|_| malformed())?.split(',') {
        let (algorithm, value) = member.trim().split_once('=').ok_or_else(malformed)?;
        let value = value.strip_prefix(':').and_then(|value| value.strip_suffix(':'));
        let value = value
            .and_then(|value| STANDARD.decode(value).ok())
            .ok_or_else(malformed)?;
        let hash = match algorithm {
            "sha-256" => HashAlgorithm::Sha256,
            "sha-512" => HashAlgorithm::Sha512,
            _ => continue,
        };
        return Ok(Some((IncrementalHash::new(hash), value)));
    }
    Ok(None)
}

/// Writes the body to `file` from offset 0, verifying the digest, if any. Returns the
/// number of bytes written. Does not publish the file.
pub async fn receive_body(
    file: &OpenFile,
    connection: &Connection,
    head: &http::request::Parts,
    body: &mut Incoming,
    session: &Session,
) -> Result<u64, UploadError> {
    let mut digest = parse_digest(&head.headers)?;
    if let Some(length) = body.size_hint().exact() {
        file.check_announced_size(length).await?;
    }

    let interrupted = |reason: &str| {
        let detail = format!("the request body was interrupted: {reason}");
        UploadError::Body(StatusCode::BAD_REQUEST, "incomplete-body", detail)
    };

    let mut writer = UploadWriter::new(file, connection, head.version, body, 0);
    loop {
        let frame = tokio::select! {
            frame = body.frame() => frame,
            reason = session.closed() => return Err(VfsError::Revoked(reason).into()),
        };
        let frame = match frame {
            // Some load balancers reset the stream when their client disconnects, and hyper reports that as a normal
            // end of the body.
            None if head.version == Version::HTTP_2 && !body.is_end_stream() => {
                return Err(interrupted("the stream was reset"));
            }
            None => break,
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return Err(interrupted(&error.to_string())),
        };

        let Ok(data) = frame.into_data() else { continue };
        if let Some((hash, _)) = &mut digest {
            hash.update(&data);
        }
        writer.push(data).await?;
    }

    writer.finish().await?;

    if let Some((hash, expected)) = digest {
        let mut actual = Vec::new();
        hash.finish(&mut actual);
        if verify_slices_are_equal(&actual, &expected).is_err() {
            // Any of the bytes could be corrupt, so leave nothing that a client could resume from.
            let truncate = AttributeChange {
                size: Some(0),
                ..AttributeChange::default()
            };
            let _ = file.set_attributes(&truncate).await;

            let detail = "the request body does not match its digest";
            return Err(UploadError::Body(
                StatusCode::BAD_REQUEST,
                "checksum",
                detail.to_owned(),
            ));
        }
    }

    Ok(writer.offset)
}

type WriteFuture<'a> = Pin<Box<dyn Future<Output = Result<(), VfsError>> + Send + 'a>>;

/// Limits pending writes across all uploads on this node, so that many concurrent uploads to a slow storage cannot
/// exhaust memory.
static WRITE_PERMITS: Semaphore = Semaphore::const_new(MAX_TOTAL_QUEUED_WRITES);

/// A buffer that holds a write permit until its last reference is dropped. A hung storage can retain the buffer after
/// the client has disconnected.
struct BytesWithPermit {
    data: Bytes,
    _permit: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for BytesWithPermit {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Attaches a permit to `data` if one is available. Also returns the upload's limit on concurrent writes, which is 1 if
/// there was no permit.
fn attach_permit(data: Bytes, permits: &'static Semaphore) -> (Bytes, usize) {
    match permits.try_acquire() {
        Ok(permit) => (
            Bytes::from_owner(BytesWithPermit { data, _permit: permit }),
            MAX_QUEUED_WRITES,
        ),
        Err(_) => (data, 1),
    }
}

/// Starts the queued writes and waits until fewer than `max_writes` are in flight.
async fn wait_for_capacity(writes: &mut FuturesOrdered<WriteFuture<'_>>, max_writes: usize) -> Result<(), VfsError> {
    // A write does not start until it is polled.
    while let Some(Some(written)) = writes.next().now_or_never() {
        written?;
    }
    while writes.len() >= max_writes {
        if let Some(written) = writes.next().await {
            written?;
        }
    }
    Ok(())
}

/// Writes an upload to a file, in chunks of [`TRANSFER_CHUNK_BYTES`] and with several writes in flight.
pub(super) struct UploadWriter<'a> {
    file: &'a OpenFile,
    connection: &'a Connection,
    transfer: BulkTransfer<'a>,
    is_http1: bool,
    /// The number of bytes still to be received, if the request has announced its length.
    remaining: Option<u64>,
    buffer: BytesMut,
    /// The file offset of the next byte to be received.
    offset: u64,
    writes: FuturesOrdered<WriteFuture<'a>>,
}

impl<'a> UploadWriter<'a> {
    /// Creates a writer for `body` that starts at `offset`.
    pub(super) fn new(
        file: &'a OpenFile,
        connection: &'a Connection,
        version: Version,
        body: &Incoming,
        offset: u64,
    ) -> Self {
        Self {
            file,
            connection,
            transfer: connection.uploads.start(),
            is_http1: version <= Version::HTTP_11,
            remaining: body.size_hint().exact(),
            buffer: BytesMut::new(),
            offset,
            writes: FuturesOrdered::new(),
        }
    }

    pub(super) async fn push(&mut self, mut data: Bytes) -> Result<(), VfsError> {
        let _busy = self.connection.mark_busy();
        while !data.is_empty() {
            if self.buffer.is_empty() {
                let capacity = self.remaining.unwrap_or(u64::MAX).min(TRANSFER_CHUNK_BYTES as u64);
                self.buffer = BytesMut::with_capacity(capacity as usize);
            }
            let part = data.split_to(data.len().min(TRANSFER_CHUNK_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(&part);
            self.offset += part.len() as u64;
            self.remaining = self.remaining.map(|bytes| bytes.saturating_sub(part.len() as u64));
            if self.buffer.len() == TRANSFER_CHUNK_BYTES {
                self.flush().await?;
            }
        }
        if self.is_http1 {
            self.transfer.set_expected_bytes(self.remaining.unwrap_or(0));
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), VfsError> {
        let data = std::mem::take(&mut self.buffer).freeze();
        if data.is_empty() {
            return Ok(());
        }
        let offset = self.offset - data.len() as u64;
        let (data, max_writes) = attach_permit(data, &WRITE_PERMITS);
        self.writes.push_back(Box::pin(self.file.write_at(offset, data)));
        wait_for_capacity(&mut self.writes, max_writes).await
    }

    pub(super) async fn finish(&mut self) -> Result<(), VfsError> {
        let _busy = self.connection.mark_busy();
        self.flush().await?;
        while let Some(written) = self.writes.next().await {
            written?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Holds `data` forever, like a write that is queued on a hung storage.
    async fn hung_write(data: Bytes) -> Result<(), VfsError> {
        std::future::pending::<()>().await;
        drop(data);
        Ok(())
    }

    #[test]
    fn pending_writes_are_bounded_when_storage_hangs() {
        static WRITE_PERMITS: Semaphore = Semaphore::const_new(20);
        let mut uploads = Vec::new();
        for _ in 0..100 {
            let mut writes: FuturesOrdered<WriteFuture<'static>> = FuturesOrdered::new();
            let mut has_capacity = true;
            while has_capacity {
                let (data, max_writes) = attach_permit(Bytes::from_static(b"x"), &WRITE_PERMITS);
                writes.push_back(Box::pin(hung_write(data)));
                has_capacity = wait_for_capacity(&mut writes, max_writes).now_or_never().is_some();
            }
            uploads.push(writes);
        }
        let pending: usize = uploads.iter().map(FuturesOrdered::len).sum();
        assert_eq!((pending, WRITE_PERMITS.available_permits()), (16 + 5 + 98, 0));
        drop(uploads);
        assert_eq!(WRITE_PERMITS.available_permits(), 20, "permits were not released");
    }
}
