//! Reading: a file's bytes, whole or in ranges, and what is known of it.

use std::io;
use std::sync::Arc;

use argosy_model::x509::hex;
use argosy_vfs::{Attributes, FileType, Hash, Hashing, OpenFile, VfsError};
use bytes::Bytes;
use futures_util::stream::{FuturesOrdered, StreamExt};
use futures_util::{FutureExt, Stream};
use http::{Method, StatusCode, Version, header};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{Refusal, RequestContext, bad_request, entry, list};
use crate::conditions::{self, Current, Ranges, Verdict};
use crate::limits::{AT_ONCE_BYTES, CHECKSUM_BYTES_MAX, READS_AHEAD, READS_AHEAD_OF_ALL, TRANSFER_BYTES};
use crate::response::{self, Body, Response};
use crate::session_cache::SessionGuard;

/// GET and HEAD.
pub(super) async fn get(asked: &RequestContext<'_>, head: &http::request::Parts) -> Result<Response, Refusal> {
    asked.only(&["stat", "checksum", "limit", "after"])?;
    let about = asked.query.is_set("stat") || asked.query.get("checksum").is_some();
    // Most requests are for a file: it is opened without looking at it twice.
    let mut unread = None;
    if !about && !asked.target.as_folder {
        match content(asked, head).await {
            Ok(Some(answer)) => return Ok(answer),
            Ok(None) => {}
            Err(error) => unread = Some(error),
        }
    }
    let attributes = asked.attributes().await.map_err(|error| asked.refusal(&error))?;
    let answer = if about {
        Box::pin(stat(asked, &attributes)).await?
    } else if attributes.file_type == FileType::Folder {
        Box::pin(list::folder(asked, head, &attributes)).await?
    } else {
        return Err(asked.refusal(&unread.unwrap_or(VfsError::NotFolder)));
    };
    Ok(match head.method {
        Method::HEAD => answer.map(|_| response::nothing()),
        _ => answer,
    })
}

async fn stat(asked: &RequestContext<'_>, attributes: &Attributes) -> Result<Response, Refusal> {
    let name = asked.path().file_name().unwrap_or_default();
    let mut shown = entry(asked.path(), name, attributes);
    if let Some(word) = asked.query.get("checksum") {
        let hash = match word {
            b"sha-256" => Hash::Sha256,
            b"sha-512" => Hash::Sha512,
            b"sha-1" => Hash::Sha1,
            b"md5" => Hash::Md5,
            _ => return Err(bad_request("`checksum` must be sha-256, sha-512, sha-1 or md5")),
        };
        let _working = asked.connection.work();
        let hashing = Hashing {
            hash,
            start: 0,
            length: None,
            piece: None,
            answer_bytes_max: CHECKSUM_BYTES_MAX,
        };
        let hashed = asked.vfs().hashes(asked.session(), asked.path(), hashing).await;
        let hashed = hashed.map_err(|error| asked.refusal(&error))?;
        shown["checksum"] = json!({ "algorithm": String::from_utf8_lossy(word), "value": hex(&hashed) });
    }
    Ok(response::json(StatusCode::OK, &shown))
}

/// A file's bytes; `None`: it is a folder.
async fn content(asked: &RequestContext<'_>, head: &http::request::Parts) -> Result<Option<Response>, VfsError> {
    let opened = asked.vfs().open_unless_folder(asked.session(), asked.path()).await?;
    let Some(file) = opened else {
        return Ok(None);
    };
    let attributes = file.found().await?;
    let name = asked.path().file_name().unwrap_or_default();
    Ok(Some(send(file, asked.live.clone(), name, &attributes, head)))
}

/// The bytes of an open file as an answer to GET or HEAD. Nothing that a user uploaded is shown in a page of ours: it
/// is an attachment without a type, and where it is opened all the same it is in a sandbox.
pub fn send(
    file: OpenFile,
    live: Arc<SessionGuard>,
    name: &[u8],
    attributes: &Attributes,
    head: &http::request::Parts,
) -> Response {
    let etag = conditions::etag(attributes);
    let current = Current {
        etag: &etag,
        modified: attributes.modified,
    };
    let verdict = conditions::judge(&head.method, &head.headers, Some(current));
    if verdict != Verdict::Go || head.method == Method::HEAD {
        file.end_unread();
    }
    let mut answer = match verdict {
        Verdict::NotModified => response::empty(StatusCode::NOT_MODIFIED),
        Verdict::Failed => return response::problem(StatusCode::PRECONDITION_FAILED, "stale", "the file has changed"),
        Verdict::Go => {
            let ranges = match head.method {
                Method::GET => conditions::ranges(&head.headers, attributes.size, current),
                _ => Ranges::Whole,
            };
            pieces(file, live, attributes.size, ranges, head)
        }
    };
    response::set(&mut answer, header::ETAG, &etag);
    response::set(
        &mut answer,
        header::LAST_MODIFIED,
        &conditions::show_date(attributes.modified),
    );
    response::set_fixed(&mut answer, header::ACCEPT_RANGES, "bytes");
    response::set_fixed(&mut answer, header::CACHE_CONTROL, "private, no-cache");
    response::set_fixed(
        &mut answer,
        header::CONTENT_SECURITY_POLICY,
        "sandbox; default-src 'none'",
    );
    response::set(&mut answer, header::CONTENT_DISPOSITION, &disposition(name));
    answer
}

/// RFC 6266: a plain name for the old, the exact one for the others.
pub(super) fn disposition(name: &[u8]) -> String {
    let plain: String = name
        .iter()
        .map(|byte| match byte {
            b' '..=b'~' if !b"\"\\%".contains(byte) => char::from(*byte),
            _ => '_',
        })
        .collect();
    let exact = crate::uri::encode(name).replace('/', "%2F");
    format!("attachment; filename=\"{plain}\"; filename*=UTF-8''{exact}")
}

const OCTETS: &str = "application/octet-stream";

fn pieces(file: OpenFile, live: Arc<SessionGuard>, size: u64, ranges: Ranges, head: &http::request::Parts) -> Response {
    let length = |answer: &mut Response, length: u64| {
        answer.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    };
    match ranges {
        Ranges::Unsatisfiable => {
            file.end_unread();
            let detail = format!("the file has {size} bytes, and none of those that were asked for");
            let mut answer = response::problem(StatusCode::RANGE_NOT_SATISFIABLE, "range", &detail);
            response::set(&mut answer, header::CONTENT_RANGE, &format!("bytes */{size}"));
            answer
        }
        Ranges::Whole => {
            let body = if head.method == Method::HEAD {
                response::nothing()
            } else {
                all(file, live, size, head.version)
            };
            let mut answer = response::with(StatusCode::OK, body);
            response::set_fixed(&mut answer, header::CONTENT_TYPE, OCTETS);
            length(&mut answer, size);
            answer
        }
        Ranges::Some(list) => match list[..] {
            [(first, last)] => {
                file.is_asked_for(last - first + 1);
                let body = bytes(Arc::new(file), live, first, last - first + 1);
                let mut answer = response::with(StatusCode::PARTIAL_CONTENT, body);
                response::set_fixed(&mut answer, header::CONTENT_TYPE, OCTETS);
                response::set(
                    &mut answer,
                    header::CONTENT_RANGE,
                    &format!("bytes {first}-{last}/{size}"),
                );
                length(&mut answer, last - first + 1);
                answer
            }
            _ => several(Arc::new(file), &live, size, &list),
        },
    }
}

/// Several ranges as `multipart/byteranges` (RFC 9110, 14.6).
fn several(file: Arc<OpenFile>, live: &Arc<SessionGuard>, size: u64, list: &[(u64, u64)]) -> Response {
    let mut random = [0; 16];
    if aws_lc_rs::rand::fill(&mut random).is_err() {
        return response::problem(
            StatusCode::INTERNAL_SERVER_ERROR,
            "random",
            "the random generator failed",
        );
    }
    let boundary = format!("argosy-{}", hex(&random));
    let mut parts: Vec<Body> = Vec::new();
    let mut total = 0;
    let mut text = |text: String, parts: &mut Vec<Body>| {
        total += text.len() as u64;
        parts.push(response::whole(text));
    };
    for (first, last) in list {
        let head =
            format!("\r\n--{boundary}\r\nContent-Type: {OCTETS}\r\nContent-Range: bytes {first}-{last}/{size}\r\n\r\n");
        text(head, &mut parts);
        parts.push(bytes(file.clone(), live.clone(), *first, last - first + 1));
    }
    text(format!("\r\n--{boundary}--\r\n"), &mut parts);
    let asked_for: u64 = list.iter().map(|(first, last)| last - first + 1).sum();
    file.is_asked_for(asked_for);
    total += asked_for;
    let frames = futures_util::stream::iter(parts).flat_map(BodyExt::into_data_stream);
    let body = StreamBody::new(frames.map(|data| data.map(Frame::data))).boxed_unsync();
    let mut answer = response::with(StatusCode::PARTIAL_CONTENT, body);
    let content_type = format!("multipart/byteranges; boundary={boundary}");
    response::set(&mut answer, header::CONTENT_TYPE, &content_type);
    response::set(&mut answer, header::CONTENT_LENGTH, &total.to_string());
    answer
}

/// All bytes of a file. By HTTP/1 those of a small one are read at once and go out with the head of the answer, and
/// nothing stays open for them. A peer of HTTP/2 may ask for many and take none: there they are read when it takes them.
fn all(file: OpenFile, live: Arc<SessionGuard>, size: u64, version: Version) -> Body {
    let small = usize::try_from(size).ok().filter(|size| *size <= AT_ONCE_BYTES);
    let small = small.filter(|_| version < Version::HTTP_2);
    let Some(read) = small.and_then(|size| file.read_now(0, size)) else {
        return bytes(Arc::new(file), live, 0, size);
    };
    let body = Full::new(read).map_frame(move |frame| {
        // The session lives as long as its answers.
        let _live = &live;
        frame
    });
    body.map_err(|never| match never {}).boxed_unsync()
}

/// `length` bytes from `first`, which the file had a moment ago. If it was cut since, the answer breaks: what was
/// promised cannot be sent.
pub fn bytes(file: Arc<OpenFile>, live: Arc<SessionGuard>, first: u64, length: u64) -> Body {
    let stream = chunks(file, first, length).map(move |chunk| {
        // The session lives as long as its answers.
        let _live = &live;
        chunk.map(Frame::data)
    });
    StreamBody::new(stream).boxed_unsync()
}

/// Room for what was read ahead, of all answers of the node together: hundreds of peers that take nothing hold no more.
static ROOM: Semaphore = Semaphore::const_new(READS_AHEAD_OF_ALL);

type Ready = (Bytes, Option<SemaphorePermit<'static>>);
type Read = std::pin::Pin<Box<dyn Future<Output = Result<Ready, VfsError>> + Send>>;

/// What runs ahead of the peer.
struct Ahead {
    file: Arc<OpenFile>,
    reads: FuturesOrdered<Read>,
    /// How many reads run at one time: one, until the storage was seen to wait.
    most: usize,
    next: u64,
    end: u64,
}

impl Ahead {
    fn begin(&mut self) {
        while self.reads.len() < self.most && self.next < self.end {
            // The first needs none: every answer goes on.
            let room = match (self.reads.is_empty(), ROOM.try_acquire()) {
                (true, _) => None,
                (false, Ok(room)) => Some(room),
                (false, Err(_)) => return,
            };
            let left = usize::try_from(self.end - self.next).unwrap_or(TRANSFER_BYTES);
            let (file, at, wanted) = (self.file.clone(), self.next, left.min(TRANSFER_BYTES));
            self.next += wanted as u64;
            self.reads.push_back(Box::pin(async move {
                let bytes = file.read_at(at, wanted).await?;
                if bytes.len() < wanted {
                    return Err(VfsError::Io("the file was cut while it was read".to_owned()));
                }
                Ok((bytes, room))
            }));
        }
    }
}

/// The same in pieces of at most [`TRANSFER_BYTES`].
pub(super) fn chunks(file: Arc<OpenFile>, first: u64, length: u64) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let ahead = Ahead {
        file,
        reads: FuturesOrdered::new(),
        most: 1,
        next: first,
        end: first + length,
    };
    futures_util::stream::unfold(Some(ahead), async |state| {
        let mut ahead = state?;
        ahead.begin();
        let read = match ahead.reads.next().now_or_never() {
            Some(read) => read,
            None => {
                ahead.most = READS_AHEAD;
                ahead.reads.next().await
            }
        };
        match read? {
            Err(error) => Some((Err(io::Error::other(error.to_string())), None)),
            Ok((bytes, _)) => Some((Ok(bytes), Some(ahead))),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_header_is_plain_for_the_old_and_exact_for_the_others() {
        for (name, expected) in [
            (
                &b"a b.txt"[..],
                "attachment; filename=\"a b.txt\"; filename*=UTF-8''a%20b.txt",
            ),
            (b"q\"\r\n", "attachment; filename=\"q___\"; filename*=UTF-8''q%22%0D%0A"),
            ("ü".as_bytes(), "attachment; filename=\"__\"; filename*=UTF-8''%C3%BC"),
        ] {
            assert_eq!(disposition(name), expected);
        }
    }
}
