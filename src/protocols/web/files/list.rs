//! Folder listings, either paginated by name or streamed as NDJSON.

use std::io;
use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_util::percent;
use argosy_vfs::{Attributes, Entry, Listing};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use http::{Method, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;

use super::messages::{self, Folder, ReadQuery};
use super::pages::{Page, PageRequest};
use super::{RequestContext, href};
use crate::limits::{DEFAULT_PAGE_ENTRIES, LISTING_BATCH_ENTRIES, MAX_PAGE_ENTRIES, TRANSFER_CHUNK_BYTES};
use crate::response::{self, ErrorResponse, Response, bad_request};
use crate::session_cache::SessionGuard;

/// The media type of newline-delimited JSON.
pub(super) const NDJSON: &str = "application/x-ndjson";

/// Handles `GET` and `HEAD` on a folder.
pub(super) async fn get_folder(
    context: &RequestContext<'_>,
    head: &http::request::Parts,
    query: &ReadQuery<'_>,
    folder: &Attributes,
) -> Result<Response, ErrorResponse> {
    let accept = head.headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let wants_ndjson = accept.is_some_and(|accept| accept.contains(NDJSON));

    if head.method == Method::HEAD {
        // HEAD only tests for existence. The folder is not read, so this works without the list permission.
        page_limit(query)?;
        let media_type = if wants_ndjson { NDJSON } else { "application/json" };
        return Ok(response::uncached(StatusCode::OK, media_type, response::empty_body()));
    }

    let listing = context.vfs().list(context.session(), context.path()).await;
    let listing = listing.map_err(|error| context.error_response(&error))?;
    if wants_ndjson {
        return Ok(ndjson_response(listing, context.guard.clone(), context.path().clone()));
    }

    let limit = page_limit(query)?;
    let _busy = context.connection.mark_busy();
    let _permit = context.guard.acquire_sort_permit().await;
    let request = PageRequest {
        folder: context.path(),
        version: folder.version_tag,
        after: query.after,
        limit,
    };
    let page = context.guard.next_pages.page(listing, &request).await;
    let page = page.map_err(|error| context.error_response(&error))?;
    Ok(page_response(context, page, limit))
}

/// Returns the page size from the `limit` parameter.
fn page_limit(query: &ReadQuery<'_>) -> Result<usize, ErrorResponse> {
    let limit = query.limit.or(Some(DEFAULT_PAGE_ENTRIES));
    let limit = limit.filter(|limit| (1..=MAX_PAGE_ENTRIES).contains(limit));
    limit.ok_or_else(|| bad_request(format!("`limit` must be a number from 1 to {MAX_PAGE_ENTRIES}")))
}

fn page_response(context: &RequestContext<'_>, page: Page, limit: usize) -> Response {
    let path = href(context.path(), true);
    let last = if page.has_more { page.entries.last() } else { None };
    let next = last.map(|last| format!("{path}?limit={limit}&after={}", percent::encode_bytes(&last.name)));

    // The entries are streamed into the empty list. URLs are percent-encoded, so there is no other bracket.
    let mut prefix = response::to_json(&Folder {
        entries: Vec::new(),
        next: next.clone(),
        path,
    });
    let suffix = prefix.split_off(prefix.find(']').unwrap_or_default());

    let mut encoder = PageEncoder {
        prefix,
        entries: page.entries.into_iter(),
        folder: context.path().clone(),
        suffix: Some(suffix),
    };

    let first = encoder.next().unwrap_or_default();
    let body = if encoder.suffix.is_none() {
        response::full_body(first)
    } else {
        let chunks = std::iter::once(first).chain(encoder);
        StreamBody::new(stream::iter(chunks.map(|chunk| Ok::<_, io::Error>(Frame::data(chunk))))).boxed_unsync()
    };

    let mut response = response::uncached(StatusCode::OK, "application/json", body);
    if let Some(next) = next {
        response::set_header(&mut response, header::LINK, &format!("<{next}>; rel=\"next\""));
    }
    response
}

/// Serializes a page as JSON lazily, one chunk at a time. This limits memory use, because each entry contains its full
/// path and a client can request many pages without reading any.
struct PageEncoder {
    /// The text to write before the next entry: initially the opening of the document, then a comma.
    prefix: String,
    entries: std::vec::IntoIter<Entry>,
    folder: VirtualPath,
    /// The text to write after the last entry. `None` once it has been written.
    suffix: Option<String>,
}

impl Iterator for PageEncoder {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let suffix = self.suffix.take()?;
        let mut text = String::new();
        while text.len() < TRANSFER_CHUNK_BYTES {
            let Some(entry) = self.entries.next() else {
                // If there were no entries, the opening has not been written yet.
                if self.prefix != "," {
                    text.push_str(&self.prefix);
                }
                text.push_str(&suffix);
                return Some(text.into());
            };
            if let Some(value) = child_json(&self.folder, &entry) {
                text.push_str(&self.prefix);
                text.push_str(&value);
                ",".clone_into(&mut self.prefix);
            }
        }
        self.suffix = Some(suffix);
        Some(text.into())
    }
}

fn child_json(folder: &VirtualPath, entry: &Entry) -> Option<String> {
    let path = folder.join(&entry.name).ok()?;
    Some(response::to_json(&messages::Entry::new(&path, &entry.attributes)))
}

/// Streams all entries as NDJSON in storage order. An error partway through aborts the response.
fn ndjson_response(listing: Listing, guard: Arc<SessionGuard>, folder: VirtualPath) -> Response {
    let chunks = stream::unfold(Some((listing, guard, folder)), async |state| {
        let (mut listing, guard, folder) = state?;
        match listing.next(LISTING_BATCH_ENTRIES).await {
            Err(error) => Some((Err(io::Error::other(error.to_string())), None)),
            Ok(entries) if entries.is_empty() => None,
            Ok(entries) => {
                let mut lines = String::new();
                for value in entries.iter().filter_map(|entry| child_json(&folder, entry)) {
                    lines.push_str(&value);
                    lines.push('\n');
                }
                Some((Ok(Bytes::from(lines)), Some((listing, guard, folder))))
            }
        }
    });
    let body = StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))).boxed_unsync();
    response::uncached(StatusCode::OK, NDJSON, body)
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::UnixMillis;
    use argosy_vfs::FileType;

    use super::*;

    #[test]
    fn page_chunks_form_valid_json() {
        let attributes = Attributes {
            file_type: FileType::File,
            size: 1,
            mode: 0o644,
            uid: 0,
            gid: 0,
            accessed: UnixMillis(0),
            modified: UnixMillis(0),
            changed: UnixMillis(0),
            links: 1,
            version_tag: 0,
        };
        let entry = |number: usize| Entry {
            name: format!("{number:0>200}").into(),
            attributes: attributes.clone(),
        };
        for (count, is_chunked) in [(0, false), (1, false), (3_000, true)] {
            let encoder = PageEncoder {
                prefix: "{\"entries\":[".to_owned(),
                entries: (0..count).map(entry).collect::<Vec<_>>().into_iter(),
                folder: VirtualPath::root(),
                suffix: Some("]}".to_owned()),
            };
            let chunks: Vec<Bytes> = encoder.collect();
            assert_eq!(chunks.len() > 1, is_chunked, "{count}");
            assert!(
                chunks.iter().all(|chunk| chunk.len() < TRANSFER_CHUNK_BYTES + 1024),
                "{count}"
            );
            let text: Vec<u8> = chunks.into_iter().flatten().collect();
            let document: serde_json::Value = serde_json::from_slice(&text).unwrap();
            assert_eq!(document["entries"].as_array().unwrap().len(), count, "{count}");
        }
    }
}
