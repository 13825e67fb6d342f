//! Resumable uploads with tus 1.0.
//!
//! Supports the core protocol and the creation, creation-with-upload, creation-defer-length, expiration, checksum and
//! termination extensions.
//!
//! | Request | Effect |
//! |---|---|
//! | `OPTIONS` | Returns the version, the extensions and the maximum upload size. |
//! | `POST /uploads` | Creates an upload. `Upload-Metadata` contains `path` and optionally `overwrite`. |
//! | `HEAD /uploads/ID` | Returns the current offset. |
//! | `PATCH /uploads/ID` | Appends data. The last byte publishes the file. |
//! | `DELETE /uploads/ID` | Aborts the upload. |
//!
//! The VFS stores the uploads and allows any node to resume them.

use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_util::error::Message;
use argosy_vfs::{HashAlgorithm, IncrementalHash, NewUpload, ResumableUpload, UploadState, Vfs, VfsError};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};

use super::write::UploadWriter;
use super::{PREFIX, href, invalid_target};
use crate::connection::Connection;
use crate::limits::{MAX_UPLOAD_METADATA_BYTES, RESUMABLE_UPLOAD_TTL};
use crate::response::{self, ErrorResponse, Response, bad_request};
use crate::session_cache::SessionGuard;
use crate::uri::UriError;
use crate::{conditions, status, web_session};

/// The path of the uploads endpoint, relative to the API prefix.
pub(super) const PATH: &str = "/uploads";
/// The media type of upload data.
pub(super) const OFFSET_OCTET_STREAM: &str = "application/offset+octet-stream";
const COLLECTION_METHODS: &str = "OPTIONS, POST";
const UPLOAD_METHODS: &str = "OPTIONS, HEAD, PATCH, DELETE";

/// Context of one authenticated tus request.
struct RequestContext<'a> {
    connection: &'a Connection,
    guard: Arc<SessionGuard>,
    head: &'a http::request::Parts,
}

impl RequestContext<'_> {
    fn vfs(&self) -> &Vfs {
        &self.connection.vfs
    }

    fn session(&self) -> &Arc<Session> {
        self.guard.session()
    }

    fn error_response(&self, error: &VfsError) -> ErrorResponse {
        Box::new(status::error_response(error, self.session()))
    }

    fn numeric_header(&self, name: &str) -> Result<Option<u64>, ErrorResponse> {
        let Some(text) = self.head.headers.get(name) else {
            return Ok(None);
        };
        let digits = text
            .to_str()
            .ok()
            .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        match digits.and_then(|text| text.parse().ok()) {
            Some(number) => Ok(Some(number)),
            None => Err(bad_request(format!("`{name}` must be a number of bytes"))),
        }
    }
}

/// Handles one tus request. `subpath` is empty or `/ID`.
pub(super) async fn handle(
    connection: &Connection,
    head: &http::request::Parts,
    body: &mut Incoming,
    subpath: &str,
) -> Response {
    // Some clients cannot send every method and use this header instead.
    let method_override = head.headers.get("x-http-method-override").map(|name| name.as_bytes());
    let method = match method_override.and_then(|name| Method::from_bytes(name).ok()) {
        Some(method) if head.method == Method::POST => method,
        _ => head.method.clone(),
    };

    let mut response = if method == Method::OPTIONS {
        options(connection, subpath)
    } else if head
        .headers
        .get("tus-resumable")
        .is_none_or(|version| version != "1.0.0")
    {
        let detail = "the `Tus-Resumable: 1.0.0` header is required; no other version is supported";
        let mut response = response::problem(StatusCode::PRECONDITION_FAILED, "tus-version", detail);
        set_header(&mut response, "tus-version", "1.0.0");
        response
    } else {
        match web_session::authenticate(connection, head).await {
            Err(error) => error.to_response_for(head),
            Ok(guard) => {
                let context = RequestContext {
                    connection,
                    guard,
                    head,
                };
                let result = route(&context, &method, subpath, body).await;
                result.unwrap_or_else(|error| *error)
            }
        }
    };

    set_header(&mut response, "tus-resumable", "1.0.0");
    response
}

fn set_header(response: &mut Response, name: &'static str, value: &str) {
    response::set_header(response, header::HeaderName::from_static(name), value);
}

fn options(connection: &Connection, subpath: &str) -> Response {
    let mut response = response::empty(StatusCode::NO_CONTENT);
    let allowed = if subpath.is_empty() {
        COLLECTION_METHODS
    } else {
        UPLOAD_METHODS
    };
    response::set_header(&mut response, header::ALLOW, allowed);
    set_header(&mut response, "tus-version", "1.0.0");
    let extensions = "creation,creation-with-upload,creation-defer-length,expiration,checksum,termination";
    set_header(&mut response, "tus-extension", extensions);
    set_header(&mut response, "tus-checksum-algorithm", "sha256,sha512,sha1,md5");
    if let Some(max) = connection.settings.spec.restrictions.max_upload_size {
        set_header(&mut response, "tus-max-size", &max.0.to_string());
    }
    response
}

async fn route(
    context: &RequestContext<'_>,
    method: &Method,
    subpath: &str,
    body: &mut Incoming,
) -> Result<Response, ErrorResponse> {
    if matches!(subpath, "" | "/") {
        return match *method {
            Method::POST => create(context, body).await,
            _ => Err(Box::new(response::method_not_allowed(COLLECTION_METHODS))),
        };
    }
    let id = subpath.strip_prefix('/').filter(|id| id.len() == 32);
    let id = id.and_then(|id| u128::from_str_radix(id, 16).ok());
    let Some(id) = id else {
        return Err(context.error_response(&VfsError::NotFound));
    };
    match *method {
        Method::HEAD => get_offset(context, id).await,
        Method::PATCH => patch(context, id, body).await,
        Method::DELETE => terminate(context, id).await,
        _ => Err(Box::new(response::method_not_allowed(UPLOAD_METHODS))),
    }
}

/// The parsed `Upload-Metadata` header.
struct UploadMetadata {
    path: VirtualPath,
    overwrite: bool,
    raw: String,
}

fn parse_metadata(headers: &HeaderMap) -> Result<UploadMetadata, ErrorResponse> {
    let raw = headers.get("upload-metadata").and_then(|raw| raw.to_str().ok());
    let raw =
        raw.ok_or_else(|| bad_request("`Upload-Metadata` must contain `path` with the base64-encoded file path"))?;
    if raw.len() > MAX_UPLOAD_METADATA_BYTES {
        return Err(bad_request("`Upload-Metadata` is too long"));
    }

    let mut path = None;
    let mut overwrite = false;
    for pair in raw.split(',') {
        let (key, value) = pair.trim().split_once(' ').unwrap_or((pair.trim(), ""));
        let value = STANDARD
            .decode(value.trim())
            .map_err(|_| bad_request(format!("the value of `{key}` in `Upload-Metadata` is not valid base64")))?;
        match key {
            "path" => {
                let has_dot_segment = value
                    .split(|byte| *byte == b'/')
                    .any(|part| matches!(part, b"." | b".."));
                if has_dot_segment || value.first() != Some(&b'/') || value.last() == Some(&b'/') {
                    return Err(bad_request(
                        "`path` must be an absolute file path without `.` or `..` components",
                    ));
                }
                path = Some(VirtualPath::parse(&value).map_err(|error| invalid_target(&UriError::Path(error)))?);
            }
            "overwrite" => overwrite = !matches!(&*value, b"false" | b"0"),
            _ => {}
        }
    }

    Ok(UploadMetadata {
        path: path.ok_or_else(|| bad_request("`Upload-Metadata` must contain `path`"))?,
        overwrite,
        raw: raw.to_owned(),
    })
}

/// Handles `POST`, which creates an upload and may also contain data.
async fn create(context: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    let length = context.numeric_header("upload-length")?;
    let deferred = context.head.headers.get("upload-defer-length");
    match (length, deferred) {
        (None, None) => {
            return Err(bad_request(
                "either `Upload-Length` or `Upload-Defer-Length: 1` is required",
            ));
        }
        (_, Some(value)) if length.is_some() || value != "1" => {
            return Err(bad_request(
                "`Upload-Defer-Length` must be `1` and cannot be combined with `Upload-Length`",
            ));
        }
        _ => {}
    }

    let UploadMetadata { path, overwrite, raw } = parse_metadata(&context.head.headers)?;
    let has_data = context
        .head
        .headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|media_type| media_type == OFFSET_OCTET_STREAM);
    let new = NewUpload {
        path,
        length,
        overwrite,
        leaves_mark: false,
        metadata: raw,
        ttl: RESUMABLE_UPLOAD_TTL,
    };

    let id = context.vfs().create_resumable(context.session(), &new).await;
    let id = id.map_err(|error| context.error_response(&error))?;
    let location = format!("{PREFIX}{PATH}/{id:032x}");

    let mut response = if has_data || length == Some(0) {
        let mut response = match append(context, id, None, body).await {
            Ok(response) => response,
            // The upload was created, so return its location to let the client resume it.
            Err(error) if has_data && length != Some(0) => {
                let mut error = *error;
                response::set_header(&mut error, header::LOCATION, &location);
                return Err(Box::new(error));
            }
            Err(error) => return Err(error),
        };
        *response.status_mut() = StatusCode::CREATED;
        response
    } else {
        let mut response = response::empty(StatusCode::CREATED);
        set_expires_header(
            &mut response,
            context.connection.service.node.clock.now().0,
            RESUMABLE_UPLOAD_TTL,
        );
        response
    };

    response::set_header(&mut response, header::LOCATION, &location);
    Ok(response)
}

fn set_expires_header(response: &mut Response, now: i64, ttl: std::time::Duration) {
    let expires_at = now.saturating_add(i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX));
    set_header(
        response,
        "upload-expires",
        &conditions::format_date(argosy_model::clock::UnixMillis(expires_at)),
    );
}

fn too_large(detail: &str) -> ErrorResponse {
    response::error(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail)
}

fn locked() -> ErrorResponse {
    let detail = Message::hinted("the upload is in use by another request", "try again later");
    let mut response = response::problem(StatusCode::LOCKED, "locked", detail);
    response::set_header(&mut response, header::RETRY_AFTER, "1");
    Box::new(response)
}

/// Handles `HEAD`. Also publishes an upload that is complete but has not been published yet.
async fn get_offset(context: &RequestContext<'_>, id: u128) -> Result<Response, ErrorResponse> {
    let _busy = context.connection.mark_busy();
    let state = context.vfs().resumable_state(context.session(), id).await;
    let state = state
        .map_err(|error| context.error_response(&error))?
        .ok_or_else(locked)?;
    let mut response = response::empty(StatusCode::OK);
    if state.length == Some(state.offset) {
        let upload = context.vfs().lock_resumable(context.session(), id).await;
        let upload = upload
            .map_err(|error| context.error_response(&error))?
            .ok_or_else(locked)?;
        upload.publish().await.map_err(|error| context.error_response(&error))?;
    }
    set_state_headers(&mut response, &state);
    match state.length {
        Some(length) => set_header(&mut response, "upload-length", &length.to_string()),
        None => set_header(&mut response, "upload-defer-length", "1"),
    }
    set_header(&mut response, "upload-metadata", &state.metadata);
    response::set_header(&mut response, header::CACHE_CONTROL, "no-store");
    Ok(response)
}

fn set_state_headers(response: &mut Response, state: &UploadState) {
    set_header(response, "upload-offset", &state.offset.to_string());
    set_header(response, "upload-expires", &conditions::format_date(state.expires_at));
}

/// Handles `DELETE`.
async fn terminate(context: &RequestContext<'_>, id: u128) -> Result<Response, ErrorResponse> {
    match context.vfs().abort_resumable(context.session(), id).await {
        Ok(true) => Ok(response::empty(StatusCode::NO_CONTENT)),
        Ok(false) => Err(locked()),
        Err(error) => Err(context.error_response(&error)),
    }
}

/// Handles `PATCH`.
async fn patch(context: &RequestContext<'_>, id: u128, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    if context
        .head
        .headers
        .get(header::CONTENT_TYPE)
        .is_none_or(|media_type| media_type != OFFSET_OCTET_STREAM)
    {
        let detail = "the content type must be `application/offset+octet-stream`";
        let response = response::problem(StatusCode::UNSUPPORTED_MEDIA_TYPE, "media-type", detail);
        return Err(Box::new(response));
    }
    let offset = context.numeric_header("upload-offset")?;
    let offset = offset.ok_or_else(|| bad_request("the `Upload-Offset` header is required"))?;
    append(context, id, Some(offset), body).await
}

/// Parses `Upload-Checksum` into a hasher and the expected digest.
fn parse_checksum(headers: &HeaderMap) -> Result<Option<(IncrementalHash, Vec<u8>)>, ErrorResponse> {
    let Some(value) = headers.get("upload-checksum") else {
        return Ok(None);
    };
    let malformed = || {
        bad_request("`Upload-Checksum` must be an algorithm (sha256, sha512, sha1 or md5), a space, and a base64 value")
    };
    let (algorithm, value) = value
        .to_str()
        .ok()
        .and_then(|value| value.split_once(' '))
        .ok_or_else(malformed)?;
    let hash = match algorithm {
        "sha256" | "sha-256" => HashAlgorithm::Sha256,
        "sha512" | "sha-512" => HashAlgorithm::Sha512,
        "sha1" => HashAlgorithm::Sha1,
        "md5" => HashAlgorithm::Md5,
        _ => return Err(malformed()),
    };
    let value = STANDARD.decode(value).map_err(|_| malformed())?;
    Ok(Some((IncrementalHash::new(hash), value)))
}

/// The outcome of receiving a request body.
enum BodyOutcome {
    /// The entire body was written.
    Complete,
    /// The body was interrupted or rejected. Contains the response to send.
    Aborted(ErrorResponse),
    /// The body does not match `Upload-Checksum`.
    ChecksumMismatch,
}

/// Appends the body to the upload and syncs it to stable storage. Publishes the file if the upload is then complete.
async fn append(
    context: &RequestContext<'_>,
    id: u128,
    offset: Option<u64>,
    body: &mut Incoming,
) -> Result<Response, ErrorResponse> {
    let to_response = |error: VfsError| context.error_response(&error);

    let checksum = parse_checksum(&context.head.headers)?;
    let declared_length = if offset.is_some() {
        context.numeric_header("upload-length")?
    } else {
        None
    };

    let upload = context.vfs().lock_resumable(context.session(), id).await;
    let mut upload = upload.map_err(to_response)?.ok_or_else(locked)?;

    let start = upload.state().offset;
    if offset.is_some_and(|offset| offset != start) {
        let detail = Message::hinted(
            "`Upload-Offset` does not match",
            format!("resume the upload at offset {start}"),
        );
        let mut response = response::problem(StatusCode::CONFLICT, "offset", &detail);
        set_header(&mut response, "upload-offset", &start.to_string());
        upload.release().await.map_err(to_response)?;
        return Err(Box::new(response));
    }

    if declared_length.is_some_and(|declared_length| {
        declared_length < start || upload.state().length.is_some_and(|length| length != declared_length)
    }) {
        upload.release().await.map_err(to_response)?;
        return Err(bad_request(
            "`Upload-Length` differs from the earlier value or is less than the number of bytes received",
        ));
    }

    let max_bytes = declared_length
        .or(upload.state().length)
        .map(|limit| limit.saturating_sub(start));
    if let (Some(body_size), Some(max_bytes)) = (body.size_hint().exact(), max_bytes)
        && body_size > max_bytes
    {
        upload.release().await.map_err(to_response)?;
        return Err(too_large(&format!(
            "the request body has {body_size} bytes, but the upload accepts only {max_bytes} more"
        )));
    }

    let unverified_from = checksum.is_some().then_some(start);
    upload
        .update_record(declared_length, unverified_from)
        .await
        .map_err(to_response)?;
    let outcome = receive(context, &upload, checksum, max_bytes, body).await;

    let _busy = context.connection.mark_busy();
    match outcome {
        BodyOutcome::Complete if unverified_from.is_some() => {
            upload.update_record(None, None).await.map_err(to_response)?
        }
        BodyOutcome::Complete => {}
        BodyOutcome::Aborted(error) => {
            upload.release_aborted().await.map_err(to_response)?;
            return Err(error);
        }
        BodyOutcome::ChecksumMismatch => {
            upload.truncate(start).await.map_err(to_response)?;
            upload.update_record(None, None).await.map_err(to_response)?;
            upload.release().await.map_err(to_response)?;
            return Err(Box::new(checksum_mismatch()));
        }
    }

    finish(context, upload).await
}

/// Returns the 460 response defined by the checksum extension.
fn checksum_mismatch() -> Response {
    let detail = "the data does not match `Upload-Checksum` and was discarded";
    let mut response = response::problem(StatusCode::BAD_REQUEST, "checksum", detail);
    *response.status_mut() = StatusCode::from_u16(460).unwrap_or(StatusCode::BAD_REQUEST);
    response
}

async fn finish(context: &RequestContext<'_>, upload: ResumableUpload) -> Result<Response, ErrorResponse> {
    let mut response = response::empty(StatusCode::NO_CONTENT);
    let size = upload
        .file()
        .attributes()
        .await
        .map_err(|error| context.error_response(&error))?
        .size;
    if upload.state().length == Some(size) {
        let path = upload.state().path.clone();
        upload.publish().await.map_err(|error| context.error_response(&error))?;
        set_header(&mut response, "upload-offset", &size.to_string());
        response::set_header(&mut response, header::CONTENT_LOCATION, &href(&path, false));
    } else {
        let state = upload.release().await.map_err(|error| context.error_response(&error))?;
        set_state_headers(&mut response, &state);
    }
    Ok(response)
}

/// Writes the body at the upload's current offset. If the body is interrupted, the bytes received so far are kept.
async fn receive(
    context: &RequestContext<'_>,
    upload: &ResumableUpload,
    mut checksum: Option<(IncrementalHash, Vec<u8>)>,
    max_bytes: Option<u64>,
    body: &mut Incoming,
) -> BodyOutcome {
    let aborted = |error: VfsError| BodyOutcome::Aborted(context.error_response(&error));

    let mut writer = UploadWriter::new(
        upload.file(),
        context.connection,
        context.head.version,
        body,
        upload.state().offset,
    );

    let mut remaining = max_bytes.unwrap_or(u64::MAX);
    let failure = loop {
        let frame = tokio::select! {
            frame = body.frame() => frame,
            reason = context.session().closed() => break Some(context.error_response(&VfsError::Revoked(reason))),
        };
        let data = match frame {
            None => break None,
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => data,
                Err(_) => continue,
            },
            Some(Err(error)) => break Some(bad_request(format!("the request body was interrupted: {error}"))),
        };

        if data.len() as u64 > remaining {
            break Some(too_large("the request body exceeds the remaining size of the upload"));
        }
        remaining -= data.len() as u64;

        if let Some((hash, _)) = &mut checksum {
            hash.update(&data);
        }
        if let Err(error) = writer.push(data).await {
            return aborted(error);
        }
    };

    if let Err(error) = writer.finish().await {
        return aborted(error);
    }
    if let Some(error) = failure {
        return BodyOutcome::Aborted(error);
    }

    let Some((hash, expected)) = checksum else {
        return BodyOutcome::Complete;
    };

    let mut actual = Vec::new();
    hash.finish(&mut actual);
    match verify_slices_are_equal(&actual, &expected) {
        Ok(()) => BodyOutcome::Complete,
        Err(_) => BodyOutcome::ChecksumMismatch,
    }
}
