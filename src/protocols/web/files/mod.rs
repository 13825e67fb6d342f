//! The REST file API. Every file and folder is a resource under `/api/files/v1/tree`.
//!
//! | Request | Effect |
//! |---|---|
//! | `GET` on a file | Returns its content. Supports range and conditional requests. |
//! | `GET` on a folder | Returns one page of entries, sorted by name (`limit`, `after`). |
//! | `GET` on a folder with `Accept: application/x-ndjson` | Streams all entries. |
//! | `GET ?stat` | Returns metadata. `checksum=sha-256` adds the checksum of a file. |
//! | `HEAD` | Returns the headers of `GET`. The status for a folder is 200. |
//! | `PUT` | Writes a file atomically. Supports conditional requests. |
//! | `DELETE` | Deletes a file or an empty folder. `recursive` also deletes a folder's contents. |
//! | `POST ?mkdir` | Creates a folder. |
//! | `POST ?move-to=PATH`, `?copy-to=PATH` | Moves or copies. `overwrite` replaces an existing file. |
//! | `PATCH` | Sets the modification time or the permission bits. |
//!
//! `/api/files/v1/uploads` serves resumable uploads (tus 1.0), `/api/files/v1/archive` serves ZIP downloads,
//! `/api/files/v1/shares` manages share links, and `/api/files/v1/openapi.json` describes the API.
//!
//! The `auth` module authenticates requests, and the VFS checks permissions.

pub mod archive;
mod change;
mod list;
mod messages;
mod openapi;
pub(crate) mod pages;
mod read;
pub mod shares;
mod tus;
mod write;

use std::sync::Arc;

use argosy_model::path::{PathError, VirtualPath};
use argosy_session::Session;
use argosy_util::error::Message;
use argosy_util::percent::encode_path;
use argosy_vfs::{Attributes, Vfs, VfsError};
pub(super) use change::join_task;
use futures_util::FutureExt;
use http::{Method, StatusCode};
use hyper::body::Incoming;
pub(super) use read::file_response;
use serde::Deserialize;
pub(super) use write::{UploadError, receive_body, recheck_preconditions_on_publish};

use super::connection::Connection;
use super::response::{self, ErrorResponse, Response, bad_request};
use super::session_cache::SessionGuard;
use super::uri::{Query, Target, UriError};
use super::{status, web_session};

/// The URL prefix of the file API.
pub const PREFIX: &str = "/api/files/v1";
const TREE_PATH: &str = "/tree";

/// The `Allow` header for files and folders.
const ALLOWED_METHODS: &str = "GET, HEAD, PUT, POST, PATCH, DELETE, OPTIONS";

/// An endpoint of the file API. A test checks that each one appears in the OpenAPI document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    Tree,
    Uploads,
    Archive,
    Shares,
    OpenApi,
}

impl Endpoint {
    const ALL: [Self; 5] = [Self::Tree, Self::Uploads, Self::Archive, Self::Shares, Self::OpenApi];

    fn path(self) -> &'static str {
        match self {
            Self::Tree => TREE_PATH,
            Self::Uploads => tus::PATH,
            Self::Archive => archive::PATH,
            Self::Shares => shares::PATH,
            Self::OpenApi => openapi::PATH,
        }
    }

    /// Returns the endpoint that serves `path`, and the rest of the path, which is empty or starts with `/`.
    fn parse(path: &str) -> Option<(Self, &str)> {
        let path = path.strip_prefix(PREFIX)?;
        let strip = |endpoint: Self| path.strip_prefix(endpoint.path()).map(|rest| (endpoint, rest));
        let mut candidates = Self::ALL.into_iter().filter_map(strip);
        candidates.find(|(endpoint, rest)| match endpoint {
            Self::Tree | Self::Uploads | Self::Shares => rest.is_empty() || rest.starts_with('/'),
            Self::Archive | Self::OpenApi => rest.is_empty(),
        })
    }

    fn allowed_methods(self, rest: &str) -> &'static str {
        match self {
            Self::Tree | Self::Uploads => ALLOWED_METHODS,
            Self::Archive => archive::ALLOWED_METHODS,
            Self::Shares => shares::allowed_methods(rest),
            Self::OpenApi => openapi::ALLOWED_METHODS,
        }
    }
}

/// Context of one authenticated request.
struct RequestContext<'a> {
    connection: &'a Connection,
    guard: Arc<SessionGuard>,
    target: Target,
    query: Query,
}

impl RequestContext<'_> {
    fn vfs(&self) -> &Vfs {
        &self.connection.vfs
    }

    fn session(&self) -> &Arc<Session> {
        self.guard.session()
    }

    fn path(&self) -> &VirtualPath {
        &self.target.path
    }

    fn error_response(&self, error: &VfsError) -> ErrorResponse {
        Box::new(status::error_response(error, self.session()))
    }

    async fn attributes(&self) -> Result<Attributes, VfsError> {
        self.vfs().attributes(self.session(), self.path(), true).await
    }
}

/// Reads the query parameters. Each `T` rejects unknown ones, because ignoring one could silently do something that the
/// client did not intend.
fn parameters<'a, T: Deserialize<'a>>(query: &'a Query) -> Result<T, ErrorResponse> {
    query
        .deserialize()
        .map_err(|error| bad_request(format!("invalid parameter: {error}")))
}

/// Converts an invalid request target into a response. An overlong path or name is reported as an invalid name, not as
/// a malformed request.
fn invalid_target(error: &UriError) -> ErrorResponse {
    match error {
        UriError::Path(PathError::TooLong | PathError::ComponentTooLong) => {
            let (status, code) = status::for_error(&VfsError::InvalidName("".into()));
            response::error(status, code, error.to_string())
        }
        _ => bad_request(error.to_string()),
    }
}

/// Authenticates and routes a request to the file API. The futures of all handlers except reads are boxed to keep this
/// future small.
pub async fn handle(connection: &Arc<Connection>, head: &http::request::Parts, body: &mut Incoming) -> Response {
    let Some((endpoint, rest)) = Endpoint::parse(head.uri.path()) else {
        return response::problem(
            StatusCode::NOT_FOUND,
            "not-found",
            Message::hinted("no such endpoint", "files are under /api/files/v1/tree"),
        );
    };

    if endpoint == Endpoint::Uploads {
        return tus::handle(connection, head, body, rest).boxed().await;
    }

    if head.method == Method::OPTIONS {
        let mut response = response::empty(StatusCode::NO_CONTENT);
        response::set_header(&mut response, http::header::ALLOW, endpoint.allowed_methods(rest));
        return response;
    }

    let guard = match web_session::authenticate(connection, head).await {
        Ok(guard) => guard,
        Err(error) => return error.to_response_for(head),
    };

    match endpoint {
        Endpoint::Archive => {
            let result = archive::handle(connection, guard, head, body).boxed().await;
            return result.unwrap_or_else(|error| *error);
        }
        Endpoint::Shares => {
            let result = shares::handle(connection, guard.session(), head, body, rest)
                .boxed()
                .await;
            return result.unwrap_or_else(|error| *error);
        }
        Endpoint::OpenApi => return openapi::handle(&head.method),
        Endpoint::Tree | Endpoint::Uploads => {}
    }

    let (target, query) = match (Target::parse(rest), Query::parse(head.uri.query())) {
        (Ok(target), Ok(query)) => (target, query),
        (Err(error), _) | (_, Err(error)) => return *invalid_target(&error),
    };

    let context = RequestContext {
        connection,
        guard,
        target,
        query,
    };

    let result = match head.method {
        Method::GET | Method::HEAD => read::get(&context, head).await,
        Method::PUT => write::put(&context, head, body).boxed().await,
        Method::DELETE => change::delete(&context, head).boxed().await,
        Method::POST => change::post(&context, head).boxed().await,
        Method::PATCH => change::patch(&context, body).boxed().await,
        _ => return response::method_not_allowed(ALLOWED_METHODS),
    };
    result.unwrap_or_else(|error| *error)
}

/// Returns the API URL of `path`.
fn href(path: &VirtualPath, is_folder: bool) -> String {
    let suffix = if is_folder && !path.is_root() { "/" } else { "" };
    format!("{PREFIX}{TREE_PATH}{}{suffix}", encode_path(path.as_bytes()))
}
