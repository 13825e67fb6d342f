//! Handlers for file downloads, including range requests, and for metadata.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use argosy_model::path::windows;
use argosy_util::crypto::random;
use argosy_util::percent;
use argosy_vfs::{Attributes, FileType, HashAlgorithm, HashRequest, OpenFile, VfsError};
use bytes::Bytes;
use futures_util::stream::{FuturesOrdered, StreamExt};
use futures_util::{FutureExt, Stream};
use http::{Method, StatusCode, Version, header};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::messages::{Checksum, ChecksumAlgorithm, Entry, Quota, ReadQuery};
use super::{RequestContext, list, parameters};
use crate::conditions::{self, PreconditionOutcome, Ranges, Validators};
use crate::limits::{
    MAX_CHECKSUM_BYTES, MAX_TOTAL_READS_AHEAD, READ_AHEAD_DEPTH, SMALL_FILE_BYTES, TRANSFER_CHUNK_BYTES,
};
use crate::response::{self, Body, ErrorResponse, Response};
use crate::session_cache::SessionGuard;

/// Handles `GET` and `HEAD`.
pub(super) async fn get(context: &RequestContext<'_>, head: &http::request::Parts) -> Result<Response, ErrorResponse> {
    let query: ReadQuery = parameters(&context.query)?;
    let wants_metadata = query.stat || query.checksum.is_some();
    // Most requests are for files, so try to open the path first and save a stat call.
    let mut open_error = None;
    if !wants_metadata && !context.target.trailing_slash {
        match try_download(context, head).await {
            Ok(Some(response)) => return Ok(response),
            Ok(None) => {}
            Err(error) => open_error = Some(error),
        }
    }
    let attributes = context
        .attributes()
        .await
        .map_err(|error| context.error_response(&error))?;
    if wants_metadata {
        stat(context, &attributes, query.checksum).boxed().await
    } else if attributes.file_type == FileType::Folder {
        list::get_folder(context, head, &query, &attributes).boxed().await
    } else {
        Err(context.error_response(&open_error.unwrap_or(VfsError::NotFolder)))
    }
}

async fn stat(
    context: &RequestContext<'_>,
    attributes: &Attributes,
    checksum: Option<ChecksumAlgorithm>,
) -> Result<Response, ErrorResponse> {
    let mut entry = Entry::new(context.path(), attributes);

    if attributes.file_type == FileType::Folder
        && let Some(quota) = context.vfs().quota(context.session(), context.path())
    {
        entry.quota = Some(Quota {
            used_bytes: quota.used_bytes,
            max_bytes: quota.max_bytes,
            used_files: quota.used_files,
            max_files: quota.max_files,
        });
    }

    if let Some(algorithm) = checksum {
        let hash = match algorithm {
            ChecksumAlgorithm::Sha256 => HashAlgorithm::Sha256,
            ChecksumAlgorithm::Sha512 => HashAlgorithm::Sha512,
            ChecksumAlgorithm::Sha1 => HashAlgorithm::Sha1,
            ChecksumAlgorithm::Md5 => HashAlgorithm::Md5,
        };

        let _busy = context.connection.mark_busy();
        let request = HashRequest {
            hash,
            start: 0,
            length: None,
            block_size: None,
            max_output_bytes: MAX_CHECKSUM_BYTES,
        };
        let digest = context.vfs().hashes(context.session(), context.path(), request).await;
        let digest = digest.map_err(|error| context.error_response(&error))?;

        entry.checksum = Some(Checksum {
            algorithm,
            value: hex::encode(&digest),
        });
    }

    Ok(response::json(StatusCode::OK, &entry))
}

/// Returns the download response for a file, or `None` if the path is a folder.
async fn try_download(context: &RequestContext<'_>, head: &http::request::Parts) -> Result<Option<Response>, VfsError> {
    let opened = context
        .vfs()
        .open_unless_folder(context.session(), context.path())
        .await?;
    let Some(file) = opened else {
        return Ok(None);
    };
    let attributes = file.attributes_at_open().await?;
    let name = context.path().file_name().unwrap_or_default();
    Ok(Some(file_response(
        file,
        context.guard.clone(),
        name,
        &attributes,
        head,
    )))
}

/// Builds the response to `GET` or `HEAD` for an open file.
///
/// Uploaded content must never be rendered in this origin. It is served as an `application/octet-stream` attachment,
/// with a sandbox policy in case a browser renders it anyway.
pub fn file_response(
    file: OpenFile,
    guard: Arc<SessionGuard>,
    name: &[u8],
    attributes: &Attributes,
    head: &http::request::Parts,
) -> Response {
    let etag = conditions::etag(attributes);
    let current = Validators {
        etag: &etag,
        modified: attributes.modified,
    };

    let verdict = conditions::evaluate(&head.method, &head.headers, Some(current));
    if verdict != PreconditionOutcome::Proceed || head.method == Method::HEAD {
        file.suppress_event();
    }

    let mut response = match verdict {
        PreconditionOutcome::NotModified => response::empty(StatusCode::NOT_MODIFIED),
        PreconditionOutcome::Failed => {
            return response::problem(
                StatusCode::PRECONDITION_FAILED,
                "precondition-failed",
                "the file has changed",
            );
        }
        PreconditionOutcome::Proceed => {
            let ranges = match head.method {
                Method::GET => conditions::ranges(&head.headers, attributes.size, current),
                _ => Ranges::Full,
            };
            content_response(file, guard, attributes.size, ranges, head)
        }
    };

    response::set_header(&mut response, header::ETAG, &etag);
    response::set_header(
        &mut response,
        header::LAST_MODIFIED,
        &conditions::format_date(attributes.modified),
    );
    response::set_static_header(&mut response, header::ACCEPT_RANGES, "bytes");
    response::set_static_header(&mut response, header::CACHE_CONTROL, "private, no-cache");
    response::set_static_header(
        &mut response,
        header::CONTENT_SECURITY_POLICY,
        "sandbox; default-src 'none'",
    );
    response::set_header(&mut response, header::CONTENT_DISPOSITION, &content_disposition(name));

    response
}

/// Returns the `Content-Disposition` value (RFC 6266), with an ASCII fallback for old clients and the exact name in
/// `filename*`. A name that is ambiguous on Windows is sanitized in both.
pub(super) fn content_disposition(name: &[u8]) -> String {
    let name = windows::sanitize(name);
    let fallback: String = name
        .iter()
        .map(|byte| match byte {
            b' '..=b'~' if !b"\"\\%".contains(byte) => char::from(*byte),
            _ => '_',
        })
        .collect();
    let exact = percent::encode_bytes(&name);
    format!("attachment; filename=\"{fallback}\"; filename*=UTF-8''{exact}")
}

const OCTET_STREAM: &str = "application/octet-stream";

fn content_response(
    file: OpenFile,
    guard: Arc<SessionGuard>,
    size: u64,
    ranges: Ranges,
    head: &http::request::Parts,
) -> Response {
    let set_length = |response: &mut Response, length: u64| {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    };

    match ranges {
        Ranges::Unsatisfiable => {
            file.suppress_event();
            let detail = format!("the requested range is outside the file, which has {size} bytes");
            let mut response = response::problem(StatusCode::RANGE_NOT_SATISFIABLE, "range", &detail);
            response::set_header(&mut response, header::CONTENT_RANGE, &format!("bytes */{size}"));
            response
        }
        Ranges::Full => {
            let body = if head.method == Method::HEAD {
                response::empty_body()
            } else {
                full_body(file, guard, size, head.version)
            };

            let mut response = response::with_body(StatusCode::OK, body);
            response::set_static_header(&mut response, header::CONTENT_TYPE, OCTET_STREAM);
            set_length(&mut response, size);
            response
        }
        Ranges::Partial(list) => match list[..] {
            [(first, last)] => {
                file.set_expected_bytes(last - first + 1);
                let body = range_body(Arc::new(file), guard, first, last - first + 1);

                let mut response = response::with_body(StatusCode::PARTIAL_CONTENT, body);
                response::set_static_header(&mut response, header::CONTENT_TYPE, OCTET_STREAM);
                response::set_header(
                    &mut response,
                    header::CONTENT_RANGE,
                    &format!("bytes {first}-{last}/{size}"),
                );
                set_length(&mut response, last - first + 1);
                response
            }
            _ => multipart_response(Arc::new(file), &guard, size, &list),
        },
    }
}

/// Builds a `multipart/byteranges` response (RFC 9110, section 14.6).
fn multipart_response(file: Arc<OpenFile>, guard: &Arc<SessionGuard>, size: u64, ranges: &[(u64, u64)]) -> Response {
    let Ok(random) = random::<16>() else {
        return response::problem(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "failed to generate random bytes",
        );
    };
    let boundary = format!("argosy-{}", hex::encode(random));

    let mut parts: Vec<Body> = Vec::new();
    let mut total = 0;
    let mut text = |text: String, parts: &mut Vec<Body>| {
        total += text.len() as u64;
        parts.push(response::full_body(text));
    };

    for (first, last) in ranges {
        let head = format!(
            "\r\n--{boundary}\r\nContent-Type: {OCTET_STREAM}\r\nContent-Range: bytes {first}-{last}/{size}\r\n\r\n"
        );
        text(head, &mut parts);
        parts.push(range_body(file.clone(), guard.clone(), *first, last - first + 1));
    }
    text(format!("\r\n--{boundary}--\r\n"), &mut parts);

    let range_bytes: u64 = ranges.iter().map(|(first, last)| last - first + 1).sum();
    file.set_expected_bytes(range_bytes);
    total += range_bytes;

    let frames = futures_util::stream::iter(parts).flat_map(BodyExt::into_data_stream);
    let body = StreamBody::new(frames.map(|data| data.map(Frame::data))).boxed_unsync();

    let mut response = response::with_body(StatusCode::PARTIAL_CONTENT, body);
    let content_type = format!("multipart/byteranges; boundary={boundary}");
    response::set_header(&mut response, header::CONTENT_TYPE, &content_type);
    response::set_header(&mut response, header::CONTENT_LENGTH, &total.to_string());
    response
}

/// Returns the body for an entire file.
///
/// With HTTP/1, a small file is read immediately, so that it is sent together with the headers and does not stay open.
/// An HTTP/2 client can send many requests without reading any response, so there the file is always read on demand.
fn full_body(file: OpenFile, guard: Arc<SessionGuard>, size: u64, version: Version) -> Body {
    let small = usize::try_from(size).ok().filter(|size| *size <= SMALL_FILE_BYTES);
    let small = if version < Version::HTTP_2 { small } else { None };
    let Some(data) = small.and_then(|size| file.try_read_at(0, size)) else {
        return range_body(Arc::new(file), guard, 0, size);
    };
    let body = Full::new(data).map_frame(move |frame| {
        // Keep the session alive until the body is dropped.
        let _guard = &guard;
        frame
    });
    body.map_err(|never| match never {}).boxed_unsync()
}

/// Returns a body with `length` bytes starting at offset `first`. If the file has been truncated since its size was
/// read, the response is aborted, because the announced length cannot be sent.
pub fn range_body(file: Arc<OpenFile>, guard: Arc<SessionGuard>, first: u64, length: u64) -> Body {
    RangeBody {
        chunks: read_chunks(file, first, length).boxed(),
        remaining: length,
        _guard: guard,
    }
    .boxed_unsync()
}

/// Ends with its last chunk. HTTP/2 would otherwise add an empty frame, which curl leaves unread when it disconnects.
struct RangeBody {
    chunks: futures_util::stream::BoxStream<'static, io::Result<Bytes>>,
    remaining: u64,
    _guard: Arc<SessionGuard>,
}

impl hyper::body::Body for RangeBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.chunks.poll_next_unpin(context).map_ok(|chunk| {
            self.remaining = self.remaining.saturating_sub(chunk.len() as u64);
            Frame::data(chunk)
        })
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == 0
    }
}

/// Limits read-ahead across all responses on this node, so that many stalled clients cannot exhaust memory.
static READ_AHEAD_PERMITS: Semaphore = Semaphore::const_new(MAX_TOTAL_READS_AHEAD);

type Chunk = (Bytes, Option<SemaphorePermit<'static>>);
type ReadFuture = Pin<Box<dyn Future<Output = Result<Chunk, VfsError>> + Send>>;

/// The read-ahead state of one download.
struct ReadAhead {
    file: Arc<OpenFile>,
    reads: FuturesOrdered<ReadFuture>,
    /// The limit on concurrent reads. It stays at 1 until a read has to wait for the storage.
    max_reads: usize,
    offset: u64,
    end: u64,
}

impl ReadAhead {
    fn start_reads(&mut self) {
        while self.reads.len() < self.max_reads && self.offset < self.end {
            // The first read needs no permit, so that every response makes progress.
            let permit = match (self.reads.is_empty(), READ_AHEAD_PERMITS.try_acquire()) {
                (true, _) => None,
                (false, Ok(permit)) => Some(permit),
                (false, Err(_)) => return,
            };
            let remaining = usize::try_from(self.end - self.offset).unwrap_or(TRANSFER_CHUNK_BYTES);
            let file = self.file.clone();
            let offset = self.offset;
            let length = remaining.min(TRANSFER_CHUNK_BYTES);
            self.offset += length as u64;
            self.reads.push_back(Box::pin(async move {
                let bytes = file.read_at(offset, length).await?;
                if bytes.len() < length {
                    return Err(VfsError::Io("the file was truncated while it was being read".into()));
                }
                Ok((bytes, permit))
            }));
        }
    }
}

/// Streams `length` bytes starting at offset `first`, in chunks of at most [`TRANSFER_CHUNK_BYTES`].
pub(super) fn read_chunks(
    file: Arc<OpenFile>,
    first: u64,
    length: u64,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let read_ahead = ReadAhead {
        file,
        reads: FuturesOrdered::new(),
        max_reads: 1,
        offset: first,
        end: first + length,
    };

    futures_util::stream::unfold(Some(read_ahead), async |state| {
        let mut read_ahead = state?;
        read_ahead.start_reads();
        let read = match read_ahead.reads.next().now_or_never() {
            Some(read) => read,
            None => {
                read_ahead.max_reads = READ_AHEAD_DEPTH;
                read_ahead.reads.next().await
            }
        };

        match read? {
            Err(error) => Some((Err(io::Error::other(error.to_string())), None)),
            Ok((bytes, _)) => Some((Ok(bytes), Some(read_ahead))),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_disposition_has_fallback_and_exact_name() {
        for (name, expected) in [
            (
                &b"a b.txt"[..],
                "attachment; filename=\"a b.txt\"; filename*=UTF-8''a%20b.txt",
            ),
            (b"q\"\r\n", "attachment; filename=\"q___\"; filename*=UTF-8''q%22%0D%0A"),
            (b"a.exe.", "attachment; filename=\"a.exe_\"; filename*=UTF-8''a.exe_"),
            ("ü".as_bytes(), "attachment; filename=\"__\"; filename*=UTF-8''%C3%BC"),
        ] {
            assert_eq!(content_disposition(name), expected);
        }
    }
}
