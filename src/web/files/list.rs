//! A folder: pages by name, or all of it as a stream.

use std::collections::BinaryHeap;
use std::io;
use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_vfs::{Attributes, Entry, Listing, VfsError};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use http::{Method, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use serde_json::json;

use super::page_cache::Part;
use super::{Refusal, RequestContext, bad_request, entry, href};
use crate::limits::{AHEAD_ENTRIES, ENTRIES_PER_STEP, PAGE_ENTRIES, PAGE_ENTRIES_MAX, TRANSFER_BYTES};
use crate::response::{self, Response};
use crate::session_cache::SessionGuard;
use crate::uri::encode;

/// Lines of JSON.
const LINES: &str = "application/x-ndjson";

/// GET of a folder, which had these attributes a moment ago.
pub(super) async fn folder(
    asked: &RequestContext<'_>,
    head: &http::request::Parts,
    attributes: &Attributes,
) -> Result<Response, Refusal> {
    let accepts = head.headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let in_lines = accepts.is_some_and(|accept| accept.contains(LINES));
    if head.method == Method::HEAD {
        // That it is there is asked, not what is in it: it is not read, and who may not list it learns it too.
        page_limit(asked)?;
        let mut answer = response::empty(StatusCode::OK);
        let content_type = if in_lines { LINES } else { "application/json" };
        response::set(&mut answer, header::CONTENT_TYPE, content_type);
        response::set(&mut answer, header::CACHE_CONTROL, "no-store");
        return Ok(answer);
    }
    let listing = asked.vfs().list(asked.session(), asked.path()).await;
    let listing = listing.map_err(|error| asked.refusal(&error))?;
    if in_lines {
        return Ok(streamed(listing, asked.live.clone(), asked.path().clone()));
    }
    let limit = page_limit(asked)?;
    let after = asked.query.get("after");
    let (ahead, session) = (&asked.connection.service.ahead, asked.session().id);
    let kept = after.and_then(|after| ahead.take(session, asked.path(), after, attributes));
    let kept = kept.filter(|part| part.entries.len() >= limit || !part.more);
    let (mut part, large) = match kept {
        Some(part) => (part, true),
        None => {
            let _working = asked.connection.work();
            let _turn = asked.live.sorted().await;
            let read = read(listing, after, limit.max(AHEAD_ENTRIES), attributes).await;
            read.map_err(|error| asked.refusal(&error))?
        }
    };
    let entries: Vec<Entry> = part.entries.drain(..limit.min(part.entries.len())).collect();
    let more = part.more || !part.entries.is_empty();
    if let Some(last) = entries.last().filter(|_| large)
        && let Ok(permissions) = asked.vfs().permissions(asked.session())
        && !permissions.has_mounts_in(asked.path())
    {
        let now = asked.connection.service.node.clock.now();
        ahead.keep(session, asked.path(), &last.name, part, now);
    }
    Ok(shown(asked, Page { entries, more }, limit))
}

/// How many entries a page has.
fn page_limit(asked: &RequestContext<'_>) -> Result<usize, Refusal> {
    let Some(text) = asked.query.get("limit") else {
        return Ok(PAGE_ENTRIES);
    };
    let text = std::str::from_utf8(text).ok();
    let limit = text.and_then(|text| text.parse::<usize>().ok());
    let limit = limit.filter(|limit| (1..=PAGE_ENTRIES_MAX).contains(limit));
    limit.ok_or_else(|| bad_request(&format!("`limit` must be a number from 1 to {PAGE_ENTRIES_MAX}")))
}

/// One page: entries by name, and whether more follow.
struct Page {
    entries: Vec<Entry>,
    more: bool,
}

/// The first `most` entries by name after `after`, and whether the folder is so large that what is left of them is worth
/// keeping. All of the folder is read, only these are held.
async fn read(
    mut listing: Listing,
    after: Option<&[u8]>,
    most: usize,
    folder: &Attributes,
) -> Result<(Part, bool), VfsError> {
    let mut first: BinaryHeap<ByName> = BinaryHeap::new();
    let (mut all, mut more) = (0, false);
    loop {
        let entries = listing.next(ENTRIES_PER_STEP).await?;
        if entries.is_empty() {
            break;
        }
        all += entries.len();
        for entry in entries {
            if after.is_some_and(|after| &*entry.name <= after) {
                continue;
            }
            if first.len() < most {
                first.push(ByName(entry.name, entry.attributes));
            } else {
                more = true;
                if first.peek().is_some_and(|last| entry.name < last.0) {
                    first.pop();
                    first.push(ByName(entry.name, entry.attributes));
                }
            }
        }
    }
    let entries = first.into_sorted_vec().into_iter();
    let entries = entries.map(|ByName(name, attributes)| Entry { name, attributes });
    Ok((Part::new(entries.collect(), more, all, folder), all > PAGE_ENTRIES_MAX))
}

struct ByName(Bytes, Attributes);

impl PartialEq for ByName {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for ByName {}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByName {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.cmp(&other.0)
    }
}

fn shown(asked: &RequestContext<'_>, page: Page, limit: usize) -> Response {
    let path = href(asked.path(), true);
    let last = page.entries.last().filter(|_| page.more);
    let next = last.map(|last| format!("{path}?limit={limit}&after={}", parameter(&last.name)));
    let mut pieces = Pieces {
        begun: "{\"entries\":[".to_owned(),
        entries: page.entries.into_iter(),
        folder: asked.path().clone(),
        end: Some(format!("],\"next\":{},\"path\":{}}}", json!(next), json!(path))),
    };
    let first = pieces.next().unwrap_or_default();
    let body = if pieces.end.is_none() {
        response::whole(first)
    } else {
        let all = std::iter::once(first).chain(pieces);
        StreamBody::new(stream::iter(all.map(|piece| Ok::<_, io::Error>(Frame::data(piece))))).boxed_unsync()
    };
    let mut answer = response::with(StatusCode::OK, body);
    response::set(&mut answer, header::CONTENT_TYPE, "application/json");
    response::set(&mut answer, header::CACHE_CONTROL, "no-store");
    if let Some(next) = next {
        response::set(&mut answer, header::LINK, &format!("<{next}>; rel=\"next\""));
    }
    answer
}

/// A page as JSON, made while it is taken: each entry has its whole path, and a peer may ask for many pages and take none.
struct Pieces {
    /// What stands before the next entry.
    begun: String,
    entries: std::vec::IntoIter<Entry>,
    folder: VirtualPath,
    /// What stands behind the last one; `None`: it was given.
    end: Option<String>,
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let end = self.end.take()?;
        let mut text = String::new();
        while text.len() < TRANSFER_BYTES {
            let Some(one) = self.entries.next() else {
                // Of an empty folder nothing was told before.
                if self.begun != "," {
                    text.push_str(&self.begun);
                }
                text.push_str(&end);
                return Some(text.into());
            };
            if let Some(shown) = line(&self.folder, &one) {
                text.push_str(&self.begun);
                text.push_str(&shown.to_string());
                ",".clone_into(&mut self.begun);
            }
        }
        self.end = Some(end);
        Some(text.into())
    }
}

/// A name as the value of a parameter.
fn parameter(name: &[u8]) -> String {
    encode(name).replace('/', "%2F")
}

fn line(folder: &VirtualPath, one: &Entry) -> Option<serde_json::Value> {
    let path = folder.join(&one.name).ok()?;
    Some(entry(&path, &one.name, &one.attributes))
}

/// All entries in the order of the storage, a line of JSON each. A failure in the middle breaks the answer.
fn streamed(listing: Listing, live: Arc<SessionGuard>, folder: VirtualPath) -> Response {
    let steps = stream::unfold(Some((listing, live, folder)), async |state| {
        let (mut listing, live, folder) = state?;
        match listing.next(ENTRIES_PER_STEP).await {
            Err(error) => Some((Err(io::Error::other(error.to_string())), None)),
            Ok(entries) if entries.is_empty() => None,
            Ok(entries) => {
                let mut lines = String::new();
                for shown in entries.iter().filter_map(|one| line(&folder, one)) {
                    lines.push_str(&shown.to_string());
                    lines.push('\n');
                }
                Some((Ok(Bytes::from(lines)), Some((listing, live, folder))))
            }
        }
    });
    let body = StreamBody::new(steps.map(|step| step.map(Frame::data))).boxed_unsync();
    let mut answer = response::with(StatusCode::OK, body);
    response::set(&mut answer, header::CONTENT_TYPE, LINES);
    response::set(&mut answer, header::CACHE_CONTROL, "no-store");
    answer
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::UnixMillis;
    use argosy_vfs::FileType;

    use super::*;

    #[test]
    fn a_page_is_made_in_pieces_that_are_one_answer() {
        let attributes = Attributes {
            file_type: FileType::File,
            size: 1,
            mode: 0o644,
            uid: 0,
            gid: 0,
            accessed: UnixMillis(0),
            modified: UnixMillis(0),
            links: 1,
            mark: 0,
            partial: false,
        };
        let entry = |number: usize| Entry {
            name: format!("{number:0>200}").into(),
            attributes: attributes.clone(),
        };
        for (count, several) in [(0, false), (1, false), (3_000, true)] {
            let pieces = Pieces {
                begun: "{\"entries\":[".to_owned(),
                entries: (0..count).map(entry).collect::<Vec<_>>().into_iter(),
                folder: VirtualPath::root(),
                end: Some("]}".to_owned()),
            };
            let pieces: Vec<Bytes> = pieces.collect();
            assert_eq!(pieces.len() > 1, several, "{count}");
            assert!(
                pieces.iter().all(|piece| piece.len() < TRANSFER_BYTES + 1024),
                "{count}"
            );
            let text: Vec<u8> = pieces.into_iter().flatten().collect();
            let whole: serde_json::Value = serde_json::from_slice(&text).unwrap();
            assert_eq!(whole["entries"].as_array().unwrap().len(), count, "{count}");
        }
    }
}
