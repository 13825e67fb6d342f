//! Streams files and folders as a ZIP archive, without using temporary files.
//!
//! The list of entries is built before the response starts, so that an invalid request gets an error status instead of
//! a truncated download. A read error after that point aborts the response. The archive then has no central directory,
//! so it cannot be mistaken for a complete one.
//!
//! `plan` selects the entries, `names` sanitizes their names, and `encoder` writes the archive.

mod encoder;
mod names;
pub mod plan;

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use argosy_util::percent::encode_path;
use argosy_util::task::blocking;
use argosy_vfs::{FileType, OpenOptions, Vfs, VfsError};
use bytes::Bytes;
use encoder::{Encoder, Part};
use futures_util::{Stream, StreamExt, stream};
use http::{Method, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use plan::ArchiveItem;
use tokio::sync::OwnedSemaphorePermit;

use super::messages::ArchiveQuery;
use super::read::{content_disposition, read_chunks};
use super::shares::file_version;
use super::{PREFIX, TREE_PATH, invalid_target, parameters};
use crate::connection::Connection;
use crate::limits::{MAX_ARCHIVE_FORM_BYTES, MAX_ARCHIVE_PATHS, MAX_CONCURRENT_ARCHIVES, TRANSFER_CHUNK_BYTES};
use crate::request::read_body;
use crate::response::{self, ErrorResponse, Response, bad_request};
use crate::session_cache::SessionGuard;
use crate::status;
use crate::uri::{Query, Target};

/// The path of the archive endpoint, relative to the API prefix.
pub(super) const PATH: &str = "/archive";
/// The `Allow` header for the archive endpoint.
pub(super) const ALLOWED_METHODS: &str = "GET, HEAD, POST, OPTIONS";

/// Handles an archive request. `GET` takes the paths from the query. `POST` takes them from a form, for selections that
/// do not fit in a URL.
pub(super) async fn handle(
    connection: &Connection,
    guard: Arc<SessionGuard>,
    head: &http::request::Parts,
    body: &mut Incoming,
) -> Result<Response, ErrorResponse> {
    if !matches!(head.method, Method::GET | Method::HEAD | Method::POST) {
        return Err(Box::new(response::method_not_allowed(ALLOWED_METHODS)));
    }
    // Acquire the permit first, because the entire form is buffered in memory.
    let Some(permit) = guard.try_acquire_archive_permit() else {
        let detail = Message::hinted(
            format!("{MAX_CONCURRENT_ARCHIVES} archive downloads are already in progress"),
            "wait for one to finish",
        );
        let mut response = response::problem(StatusCode::TOO_MANY_REQUESTS, "too-many-archives", &detail);
        response::set_header(&mut response, header::RETRY_AFTER, "5");
        return Err(Box::new(response));
    };
    let roots = match head.method {
        Method::POST => parse_roots(&read_form(body).await?)?,
        _ => parse_roots(head.uri.query().unwrap_or_default())?,
    };
    let vfs = &connection.vfs;

    let items = {
        let _busy = connection.mark_busy();
        plan::collect_items(vfs, guard.session(), roots.clone()).await
    };
    let items =
        items.map_err(|(path, error)| Box::new(status::error_response_for_path(&path, &error, guard.session())))?;
    let mut response = respond(vfs, guard, permit, &roots, items);
    if head.method == Method::HEAD {
        *response.body_mut() = response::empty_body();
    }
    Ok(response)
}

/// Streams the `items` that were collected from `roots`.
pub fn respond(
    vfs: &Vfs,
    guard: Arc<SessionGuard>,
    permit: OwnedSemaphorePermit,
    roots: &[VirtualPath],
    items: Vec<ArchiveItem>,
) -> Response {
    let streamer = ArchiveStreamer {
        vfs: vfs.clone(),
        guard,
        items: items.into_iter(),
        current: None,
        _permit: permit,
    };
    let body = StreamBody::new(streamer.into_stream().map(|bytes| bytes.map(Frame::data))).boxed_unsync();
    let mut response = response::uncached(StatusCode::OK, "application/zip", body);
    response::set_header(
        &mut response,
        header::CONTENT_DISPOSITION,
        &content_disposition(&archive_name(roots)),
    );
    response
}

async fn read_form(body: &mut Incoming) -> Result<String, ErrorResponse> {
    let mut body = read_body(body, MAX_ARCHIVE_FORM_BYTES).await.ok_or_else(|| {
        bad_request(Message::hinted(
            format!("the form is larger than {MAX_ARCHIVE_FORM_BYTES} bytes or could not be read"),
            "download the parent folder instead",
        ))
    })?;
    String::from_utf8(std::mem::take(&mut *body)).map_err(|_| bad_request("the form is not valid UTF-8"))
}

/// Parses the requested paths and removes duplicates. The pairs are counted first, because parsing a long form could
/// use many times its size in memory.
fn parse_roots(form: &str) -> Result<Vec<VirtualPath>, ErrorResponse> {
    if form.split('&').filter(|pair| !pair.is_empty()).count() > MAX_ARCHIVE_PATHS {
        let detail = Message::hinted(
            format!("more than {MAX_ARCHIVE_PATHS} paths were selected"),
            "download the parent folder instead",
        );
        return Err(bad_request(&detail));
    }

    let query = Query::parse(Some(form)).map_err(|error| invalid_target(&error))?;
    let query: ArchiveQuery = parameters(&query)?;

    let parse = |encoded: &str| Target::parse(encoded).map_err(|error| invalid_target(&error));
    let mut roots = Vec::new();
    for path in query.path {
        if !path.starts_with(b"/") {
            return Err(bad_request("`path` must start with `/`"));
        }
        roots.push(parse(&encode_path(path))?.path);
    }

    // HTML forms can only submit text, but file names are arbitrary bytes, so pages send percent-encoded URLs.
    for href in &query.href {
        let path = href.strip_prefix(PREFIX).and_then(|rest| rest.strip_prefix(TREE_PATH));
        let path = path.filter(|path| path.is_empty() || path.starts_with('/'));
        roots.push(parse(path.ok_or_else(|| bad_request("`href` must be a URL from a folder listing"))?)?.path);
    }

    if roots.is_empty() {
        return Err(bad_request("at least one `path` is required"));
    }

    let mut seen = std::collections::HashSet::new();
    roots.retain(|root| seen.insert(root.clone()));
    Ok(roots)
}

/// Returns the file name of the archive, which is named after the only selected entry or else after the parent folder.
fn archive_name(roots: &[VirtualPath]) -> Vec<u8> {
    let stem = match roots {
        [only] => only.file_name().map(<[u8]>::to_vec),
        _ => {
            let folder = roots.first().and_then(VirtualPath::parent);
            folder.and_then(|folder| folder.file_name().map(<[u8]>::to_vec))
        }
    };
    [&*stem.unwrap_or_else(|| plan::ROOT_NAME.to_vec()), b".zip"].concat()
}

/// Maximum number of entries and chunks that are compressed at once.
const MAX_PARTS: usize = 256;

type ContentStream = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// The file that is being added to an archive.
struct CurrentFile {
    name: String,
    content: ContentStream,
    remaining: u64,
}

/// The state of an archive download.
struct ArchiveStreamer {
    vfs: Vfs,
    /// Keeps the session alive until the download ends.
    guard: Arc<SessionGuard>,
    items: std::vec::IntoIter<ArchiveItem>,
    current: Option<CurrentFile>,
    _permit: OwnedSemaphorePermit,
}

impl ArchiveStreamer {
    fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::try_unfold(Some((self, Encoder::new())), async |state| {
            let Some((mut streamer, mut encoder)) = state else {
                return Ok(None);
            };
            let parts = streamer.read_parts().await?;
            if parts.is_empty() {
                let rest = blocking(move || encoder.finish()).await??;
                return Ok(Some((rest, None)));
            }
            let (output, encoder) = blocking(move || (encoder.add(parts), encoder)).await?;
            Ok(Some((output?, Some((streamer, encoder)))))
        })
    }

    /// Reads about one chunk of the archive. Returns nothing once all entries have been read.
    async fn read_parts(&mut self) -> io::Result<Vec<Part>> {
        let mut parts = Vec::new();
        let mut size = 0;

        while size < TRANSFER_CHUNK_BYTES && parts.len() < MAX_PARTS {
            let Some(mut file) = self.current.take() else {
                let Some(item) = self.items.next() else { break };
                if item.is_folder {
                    parts.push(Part::Folder {
                        name: item.name,
                        modified: item.modified,
                    });
                } else {
                    let opened = self.start_file(&item).await;
                    parts.extend(opened.map_err(|error| self.abort(&item.name, error.to_string()))?);
                }
                continue;
            };

            match file.content.next().await {
                Some(Ok(data)) => {
                    size += data.len();
                    file.remaining = file.remaining.saturating_sub(data.len() as u64);
                    parts.push(Part::Data(data));
                    self.current = Some(file);
                }
                Some(Err(error)) => return Err(self.abort(&file.name, error.to_string())),
                None if file.remaining > 0 => {
                    return Err(self.abort(&file.name, "the file was truncated while it was being read".to_owned()));
                }
                None => {}
            }
        }

        Ok(parts)
    }

    fn abort(&self, path: &str, reason: String) -> io::Error {
        let account = self.guard.session().account();
        tracing::info!(%account, %path, reason, "aborted an archive download: failed to read a file");
        io::Error::other(reason)
    }

    /// Makes a file the current one. Returns `None` for a partial upload, which a storage can show in
    /// listings but which cannot be read.
    async fn start_file(&mut self, item: &ArchiveItem) -> Result<Option<Part>, VfsError> {
        let options = OpenOptions {
            read: true,
            ..OpenOptions::default()
        };

        let session = self.guard.session();
        let file = match self.vfs.open(session, &item.path, &options).await {
            Err(error) if item.version.is_some() => return Err(error),
            // The account has read permission, so the denial means that this is a partial upload.
            Err(VfsError::Denied(Operation::Read)) if self.vfs.permissions(session)?.can_read(&item.path) => {
                return Ok(None);
            }
            // A file inside a folder is omitted, as it is if a grant denies it. A file that was requested by name is not.
            Err(VfsError::StorageDenied(_)) if item.name.contains('/') => return Ok(None),
            file => file?,
        };

        let attributes = file.attributes_at_open().await?;
        if attributes.file_type != FileType::File {
            return Err(VfsError::Unsupported("no longer a regular file".into()));
        }
        if item.version.is_some_and(|version| version != file_version(&attributes)) {
            file.suppress_event();
            return Err(VfsError::NotFound);
        }

        self.current = Some(CurrentFile {
            name: item.name.clone(),
            content: Box::pin(read_chunks(Arc::new(file), 0, attributes.size)),
            remaining: attributes.size,
        });
        Ok(Some(Part::File {
            name: item.name.clone(),
            modified: attributes.modified,
            size: attributes.size,
        }))
    }
}
