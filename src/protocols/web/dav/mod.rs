//! WebDAV classes 1, 2 and 3 (RFC 4918) under `/dav`, for network drives on Windows, macOS and Linux and for other
//! WebDAV clients.
//!
//! | Method | Module |
//! |---|---|
//! | `OPTIONS`, `GET`, `HEAD` | this module |
//! | `PUT`, `MKCOL`, `DELETE`, `COPY`, `MOVE` | `change` |
//! | `PROPFIND`, `PROPPATCH` | `propfind`, `proppatch` |
//! | `LOCK`, `UNLOCK` | `lock` |
//!
//! `preconditions` checks locks and conditional headers. Uploads and downloads share their code with the file API, and
//! the VFS checks permissions.

mod change;
mod lock;
mod preconditions;
mod properties;
mod propfind;
mod proppatch;
pub(crate) mod xml;

use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_protocol_core::ServiceContext;
use argosy_protocol_core::locks::Locks;
use argosy_session::Session;
use argosy_util::error::Message;
use argosy_util::percent::encode_path;
use argosy_vfs::{Attributes, FileType, OpenOptions, Vfs, VfsError};
use futures_util::FutureExt;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Incoming};

use super::connection::Connection;
use super::files::file_response;
use super::response::{self, ErrorResponse, Response, bad_request};
use super::session_cache::SessionGuard;
use super::uri::Target;
use super::{auth, status};

/// Path prefix of WebDAV.
pub const PREFIX: &str = "/dav";
/// Value of the `Allow` header for all files and folders.
const ALLOWED_METHODS: &str = "OPTIONS, GET, HEAD, PUT, DELETE, MKCOL, COPY, MOVE, PROPFIND, PROPPATCH, LOCK, UNLOCK";

/// Context of one authenticated WebDAV request.
struct RequestContext<'a> {
    connection: &'a Connection,
    guard: Arc<SessionGuard>,
    vfs: Vfs,
    target: Target,
    head: &'a Parts,
}

impl RequestContext<'_> {
    fn node(&self) -> &ServiceContext {
        &self.connection.service.node
    }

    fn locks(&self) -> &dyn Locks {
        &*self.node().locks
    }

    fn session(&self) -> &Arc<Session> {
        self.guard.session()
    }

    fn path(&self) -> &VirtualPath {
        &self.target.path
    }

    fn error_response(&self, error: &VfsError) -> ErrorResponse {
        dav_error_response(error, self.session())
    }

    async fn attributes(&self, path: &VirtualPath) -> Result<Attributes, VfsError> {
        self.vfs.attributes(self.session(), path, true).await
    }

    /// Returns the attributes of `path`, or `None` if it does not exist.
    async fn lookup(&self, path: &VirtualPath) -> Result<Option<Attributes>, ErrorResponse> {
        match self.attributes(path).await {
            Ok(attributes) => Ok(Some(attributes)),
            Err(VfsError::NotFound) => Ok(None),
            // A symlink that points outside the mount still exists and can be deleted.
            Err(VfsError::OutOfMount) => {
                let link = self.vfs.attributes(self.session(), path, false).await;
                link.map(Some).map_err(|error| self.error_response(&error))
            }
            Err(error) => Err(self.error_response(&error)),
        }
    }

    /// Fails with 409 if the parent folder of `path` does not exist.
    async fn require_parent(&self, path: &VirtualPath) -> Result<(), ErrorResponse> {
        let Some(parent) = path.parent() else { return Ok(()) };
        match self.attributes(&parent).await {
            Ok(attributes) if attributes.file_type == FileType::Folder => Ok(()),
            Ok(_) => Err(self.error_response(&VfsError::NotFolder)),
            Err(VfsError::NotFound | VfsError::NotFolder) => {
                let detail = Message::hinted(format!("the folder `{parent}` does not exist"), "create it first");
                Err(response::error(StatusCode::CONFLICT, "parent-not-found", &detail))
            }
            Err(error) => Err(self.error_response(&error)),
        }
    }
}

/// Returns the WebDAV status for a VFS error. Unlike in the file API, an ancestor that is not a folder is 409, and an
/// existing target that must not be overwritten is 412.
fn dav_status(error: &VfsError) -> StatusCode {
    match error {
        VfsError::NotFolder => StatusCode::CONFLICT,
        VfsError::Exists => StatusCode::PRECONDITION_FAILED,
        other => status::for_error(other).0,
    }
}

fn dav_error_response(error: &VfsError, session: &Session) -> ErrorResponse {
    let mut response = status::error_response(error, session);
    *response.status_mut() = dav_status(error);
    Box::new(response)
}

/// Builds an error response for a WebDAV precondition (RFC 4918, section 16). `inner` is the content of `DAV:error`.
fn precondition_error(status: StatusCode, inner: &str) -> ErrorResponse {
    let text = format!("{XML_DECLARATION}<D:error xmlns:D=\"DAV:\">{inner}</D:error>");
    Box::new(xml_response(status, text))
}

const XML_DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n";
const XML_CONTENT_TYPE: &str = "application/xml; charset=utf-8";

fn xml_response(status: StatusCode, text: String) -> Response {
    response::uncached(status, XML_CONTENT_TYPE, response::full_body(text))
}

/// Builds the OPTIONS response, which is the same for every path. Clients request `/` before authenticating to detect
/// WebDAV support.
pub fn options() -> Response {
    let mut response = response::empty(StatusCode::OK);
    response::set_header(&mut response, header::ALLOW, ALLOWED_METHODS);
    response::set_header(&mut response, header::HeaderName::from_static("dav"), "1, 2, 3");
    response::set_header(&mut response, header::HeaderName::from_static("ms-author-via"), "DAV");
    response::set_header(&mut response, header::CONTENT_LENGTH, "0");
    response
}

/// Handles PROPFIND on `/`, the parent of [`PREFIX`].
pub async fn handle_server_root(connection: &Connection, head: &Parts, body: &mut Incoming) -> Response {
    let now = connection.service.node.clock.now();
    let result = propfind::handle_server_root(head, body, now).await;
    result.unwrap_or_else(|error| *error)
}

/// Handles a WebDAV request.
pub async fn handle(connection: &Arc<Connection>, head: &Parts, body: &mut Incoming) -> Response {
    if head.method == Method::OPTIONS {
        return options();
    }

    let guard = match auth::authenticate(connection, &head.headers).await {
        Ok(guard) => guard,
        Err(error) => return error.to_response(),
    };

    let rest = head.uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let target = match Target::parse(rest) {
        Ok(target) => target,
        Err(error) => return *bad_request(error.to_string()),
    };

    let ctx = RequestContext {
        connection,
        guard,
        vfs: connection.vfs.with_protocol("webdav"),
        target,
        head,
    };

    let result = match head.method.as_str() {
        "GET" | "HEAD" => get(&ctx).boxed().await,
        "PUT" => change::put(&ctx, body).boxed().await,
        "DELETE" => change::delete(&ctx).boxed().await,
        "MKCOL" => change::mkcol(&ctx, body).boxed().await,
        "COPY" => change::copy_or_move(&ctx, false).boxed().await,
        "MOVE" => change::copy_or_move(&ctx, true).boxed().await,
        "PROPFIND" => propfind::handle(&ctx, body).boxed().await,
        "PROPPATCH" => proppatch::handle(&ctx, body).boxed().await,
        "LOCK" => lock::lock(&ctx, body).boxed().await,
        "UNLOCK" => lock::unlock(&ctx).boxed().await,
        _ => return response::method_not_allowed(ALLOWED_METHODS),
    };
    result.unwrap_or_else(|error| *error)
}

async fn get(ctx: &RequestContext<'_>) -> Result<Response, ErrorResponse> {
    let reject = |error| ctx.error_response(&error);
    let attributes = ctx.attributes(ctx.path()).await.map_err(reject)?;
    if attributes.file_type == FileType::Folder {
        let text = "This is a WebDAV folder. Open it with a WebDAV client.\n";
        let mut response = response::with_body(StatusCode::OK, response::full_body(text));
        response::set_header(&mut response, header::CONTENT_TYPE, "text/plain; charset=utf-8");
        return Ok(response);
    }
    if ctx.target.trailing_slash {
        return Err(ctx.error_response(&VfsError::NotFound));
    }
    let options = OpenOptions {
        read: true,
        ..OpenOptions::default()
    };
    let file = ctx.vfs.open(ctx.session(), ctx.path(), &options).await;
    let file = file.map_err(reject)?;
    let attributes = file.attributes().await.map_err(reject)?;
    let name = ctx.path().file_name().unwrap_or_default();
    Ok(file_response(file, ctx.guard.clone(), name, &attributes, ctx.head))
}

/// Reads and parses an XML body of at most `max` bytes. Returns `None` if the body is blank.
async fn read_xml(body: &mut Incoming, max: usize) -> Result<Option<xml::Element>, ErrorResponse> {
    if body.size_hint().lower() > max as u64 {
        return Err(body_too_large(max));
    }
    let bytes = match Limited::new(body, max).collect().await {
        Ok(bytes) => bytes.to_bytes(),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => return Err(body_too_large(max)),
        Err(error) => return Err(bad_request(format!("failed to read the request body: {error}"))),
    };
    if bytes.trim_ascii().is_empty() {
        return Ok(None);
    }
    xml::parse(&bytes).map(Some).map_err(|error| bad_request(&error.0))
}

fn body_too_large(max: usize) -> ErrorResponse {
    let detail = format!("the XML body exceeds {max} bytes");
    response::error(StatusCode::PAYLOAD_TOO_LARGE, "too-large", &detail)
}

/// Value of the `Depth` header (RFC 4918, section 10.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Depth {
    Zero,
    One,
    Infinity,
}

fn parse_depth(headers: &HeaderMap) -> Result<Option<Depth>, ErrorResponse> {
    let Some(text) = headers.get("depth") else {
        return Ok(None);
    };
    match text.as_bytes() {
        b"0" => Ok(Some(Depth::Zero)),
        b"1" => Ok(Some(Depth::One)),
        text if text.eq_ignore_ascii_case(b"infinity") => Ok(Some(Depth::Infinity)),
        _ => Err(bad_request("`Depth` must be 0, 1 or infinity")),
    }
}

/// Returns the percent-encoded WebDAV URL path of a virtual path.
fn href(path: &VirtualPath, folder: bool) -> String {
    let suffix = if folder && !path.is_root() { "/" } else { "" };
    format!("{PREFIX}{}{suffix}", encode_path(path.as_bytes()))
}

/// The reason why a URL in a header does not refer to a WebDAV resource of this server.
enum ResourceUrlError {
    /// The URL refers to another host, or to a path outside the WebDAV prefix.
    External,
    /// The URL is invalid for the given reason.
    Malformed(Message),
}

/// Resolves a URL from a header. It must be an absolute URL or path on this host, under the WebDAV prefix.
///
/// `http` and `https` are treated alike, because a proxy may terminate TLS.
fn parse_resource_url(head: &Parts, url: &str) -> Result<Target, ResourceUrlError> {
    let url = url.trim();
    let path = if url.starts_with('/') && !url.starts_with("//") {
        url
    } else {
        let Some((scheme, rest)) = url.split_once("://") else {
            return Err(ResourceUrlError::Malformed("the URL must be absolute".into()));
        };
        if !scheme.eq_ignore_ascii_case("http") && !scheme.eq_ignore_ascii_case("https") {
            return Err(ResourceUrlError::External);
        }

        let path_start = rest.find('/').unwrap_or(rest.len());
        let (host, path) = rest.split_at(path_start);
        let request_host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let request_host = request_host.or_else(|| head.uri.authority().map(http::uri::Authority::as_str));
        if request_host.is_none_or(|request_host| normalize_host(request_host) != normalize_host(host)) {
            return Err(ResourceUrlError::External);
        }
        path
    };

    if path.contains(['?', '#']) || path.bytes().any(|byte| byte.is_ascii_control() || byte == b' ') {
        return Err(ResourceUrlError::Malformed(
            "the URL must not contain a query, a fragment, spaces or control characters".into(),
        ));
    }

    let rest = path
        .strip_prefix(PREFIX)
        .filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let rest = rest.ok_or(ResourceUrlError::External)?;
    Target::parse(rest).map_err(|error| ResourceUrlError::Malformed(Message::new(error.to_string())))
}

/// Converts a host to lower case and strips a default port.
fn normalize_host(host: &str) -> String {
    let host = host.to_ascii_lowercase();
    let stripped = host.strip_suffix(":80").or_else(|| host.strip_suffix(":443"));
    stripped.unwrap_or(&host).to_owned()
}
