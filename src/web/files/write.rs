//! Writing: a body becomes a file, whole or not at all.

use std::pin::Pin;

use argosy_session::Session;
use argosy_vfs::{AttributeChange, Hash, OpenFile, OpenOptions, RunningHash, VfsError};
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

use super::change::stale;
use super::{Refusal, RequestContext, bad_request, href};
use crate::connection::Connection;
use crate::limits::{TRANSFER_BYTES, WRITES_BEHIND_MAX, WRITES_BEHIND_OF_ALL};
use crate::response::{self, Response};
use crate::{conditions, status};

/// Why a body did not become a file.
pub enum Stop {
    /// The storage refused.
    Storage(VfsError),
    /// The body broke off, or was not what it said.
    Body(StatusCode, &'static str, String),
}

impl From<VfsError> for Stop {
    fn from(error: VfsError) -> Self {
        Self::Storage(error)
    }
}

impl Stop {
    /// As an answer.
    pub fn answer(&self, session: &Session) -> Response {
        match self {
            Self::Storage(error) => status::refusal(error, session),
            Self::Body(status, word, detail) => response::problem(*status, word, detail),
        }
    }
}

/// PUT.
pub(super) async fn put(
    asked: &RequestContext<'_>,
    head: &http::request::Parts,
    body: &mut Incoming,
) -> Result<Response, Refusal> {
    asked.only(&[])?;
    if asked.target.as_folder {
        return Err(bad_request("the path names a folder; make one by POST with `?mkdir`"));
    }
    if head.headers.contains_key(header::CONTENT_RANGE) {
        // RFC 9110, 14.5: who does not do it must not take it for the whole.
        return Err(bad_request("a part cannot be put; send the whole, or upload in steps"));
    }
    asked.conditions(head, true).await?;
    let existed = asked.attributes().await.is_ok_and(|found| !found.partial);
    let only_new = head.headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == "*");
    let options = OpenOptions {
        write: true,
        create: true,
        truncate: !only_new,
        exclusive: only_new,
        ..OpenOptions::default()
    };
    let refused = |error| match error {
        VfsError::Exists if only_new => Box::new(response::problem(
            StatusCode::PRECONDITION_FAILED,
            "stale",
            "something has this name already",
        )),
        VfsError::Exists if conditions::any(&head.headers) => Box::new(stale(true)),
        error => asked.refusal(&error),
    };
    let file = asked
        .vfs()
        .open(asked.session(), asked.path(), &options)
        .await
        .map_err(refused)?;
    hold_to(&file, head).map_err(refused)?;
    let taken = take(&file, asked.connection, head, body, asked.session()).await;
    taken.map_err(|stop| Box::new(stop.answer(asked.session())))?;
    let _working = asked.connection.work();
    let published = file.publish().await.map_err(refused)?;
    let status = if existed {
        StatusCode::NO_CONTENT
    } else {
        StatusCode::CREATED
    };
    let mut answer = response::empty(status);
    if let Some(attributes) = published {
        response::set(&mut answer, header::ETAG, &conditions::etag(&attributes));
    }
    response::set(&mut answer, header::LOCATION, &href(asked.path(), false));
    Ok(answer)
}

/// Has the conditions of the request judged once more when the file takes the place of the old one: while the body
/// came, another client may have written.
pub fn hold_to(file: &OpenFile, head: &http::request::Parts) -> Result<(), VfsError> {
    if !conditions::any(&head.headers) {
        return Ok(());
    }
    let (method, headers) = (head.method.clone(), head.headers.clone());
    file.set_precondition(Box::new(move |there| conditions::hold(&method, &headers, there)))
}

/// A checksum that the client sent with the body (RFC 9530): the hash and what it must be.
fn promised(headers: &HeaderMap) -> Result<Option<(RunningHash, Vec<u8>)>, Stop> {
    let malformed = || {
        let detail = "the checksum must be of the form `sha-256=:BASE64:` or `sha-512=:BASE64:`";
        Stop::Body(StatusCode::BAD_REQUEST, "malformed", detail.to_owned())
    };
    let sent = headers.get("repr-digest").or_else(|| headers.get("content-digest"));
    let Some(sent) = sent else { return Ok(None) };
    for one in sent.to_str().map_err(|_| malformed())?.split(',') {
        let (algorithm, value) = one.trim().split_once('=').ok_or_else(malformed)?;
        let value = value.strip_prefix(':').and_then(|value| value.strip_suffix(':'));
        let value = value
            .and_then(|value| STANDARD.decode(value).ok())
            .ok_or_else(malformed)?;
        let hash = match algorithm {
            "sha-256" => Hash::Sha256,
            "sha-512" => Hash::Sha512,
            _ => continue,
        };
        return Ok(Some((RunningHash::new(hash), value)));
    }
    Ok(None)
}

/// Takes the body into the file, from its first byte; what the client said of it must hold. Nothing is published.
pub async fn take(
    file: &OpenFile,
    connection: &Connection,
    head: &http::request::Parts,
    body: &mut Incoming,
    session: &Session,
) -> Result<u64, Stop> {
    let mut promised = promised(&head.headers)?;
    let limit = connection.spoken().max_body_size.0;
    let over = || {
        let detail = format!("the body has more than the {limit} bytes that this service takes");
        Stop::Body(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail)
    };
    if let Some(length) = body.size_hint().exact() {
        if limit > 0 && length > limit {
            return Err(over());
        }
        file.announce(length).await?;
    }
    let broken = |why: &str| {
        let detail = format!("the body broke off: {why}");
        Stop::Body(StatusCode::BAD_REQUEST, "broken-body", detail)
    };
    let mut upload = Upload::new(file, connection, 0);
    loop {
        let frame = tokio::select! {
            frame = body.frame() => frame,
            reason = session.closed() => return Err(VfsError::Revoked(reason).into()),
        };
        let frame = match frame {
            // So some balancers say that their client has gone; hyper takes it for the end.
            None if head.version == Version::HTTP_2 && !body.is_end_stream() => {
                return Err(broken("the stream was reset"));
            }
            None => break,
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return Err(broken(&error.to_string())),
        };
        let Ok(data) = frame.into_data() else { continue };
        if let Some((hash, _)) = &mut promised {
            hash.update(&data);
        }
        upload.put(data).await?;
        if limit > 0 && upload.at > limit {
            return Err(over());
        }
    }
    upload.finish().await?;
    if let Some((hash, expected)) = promised {
        let mut found = Vec::new();
        hash.finish(&mut found);
        if verify_slices_are_equal(&found, &expected).is_err() {
            // Nobody knows which bytes are wrong: none is kept for somebody to go on with.
            let nothing = AttributeChange {
                size: Some(0),
                ..AttributeChange::default()
            };
            let _ = file.set_attributes(&nothing).await;
            let detail = "the body does not have the checksum that was sent with it";
            return Err(Stop::Body(StatusCode::BAD_REQUEST, "checksum", detail.to_owned()));
        }
    }
    Ok(upload.at)
}

type Write<'a> = Pin<Box<dyn Future<Output = Result<(), VfsError>> + Send + 'a>>;

/// Room for bytes that wait for the storage, of all uploads of the node together: who sends many at once to a slow one
/// fills no memory.
static ROOM: Semaphore = Semaphore::const_new(WRITES_BEHIND_OF_ALL);

/// Bytes that have room until nobody holds them: a storage that hangs does so for longer than a client stays.
struct Roomed {
    data: Bytes,
    _room: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for Roomed {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The same bytes, with room as long as there is some; and how many writes their upload may have under way with them.
fn roomed(data: Bytes, room: &'static Semaphore) -> (Bytes, usize) {
    match room.try_acquire() {
        Ok(room) => (Bytes::from_owner(Roomed { data, _room: room }), WRITES_BEHIND_MAX),
        Err(_) => (data, 1),
    }
}

/// Has writes begin, and waits until fewer than `most` are under way.
async fn fewer(writes: &mut FuturesOrdered<Write<'_>>, most: usize) -> Result<(), VfsError> {
    // A write begins when it is polled.
    while let Some(Some(written)) = writes.next().now_or_never() {
        written?;
    }
    while writes.len() >= most {
        if let Some(written) = writes.next().await {
            written?;
        }
    }
    Ok(())
}

/// Bytes on their way into a file: small ones are gathered, several writes are under way at one time.
pub(super) struct Upload<'a> {
    file: &'a OpenFile,
    connection: &'a Connection,
    gathered: BytesMut,
    /// Where the next byte goes.
    at: u64,
    writes: FuturesOrdered<Write<'a>>,
}

impl<'a> Upload<'a> {
    /// Into `file`, from byte `at` on.
    pub(super) fn new(file: &'a OpenFile, connection: &'a Connection, at: u64) -> Self {
        Self {
            file,
            connection,
            gathered: BytesMut::new(),
            at,
            writes: FuturesOrdered::new(),
        }
    }

    pub(super) async fn put(&mut self, data: Bytes) -> Result<(), VfsError> {
        let _working = self.connection.work();
        self.at += data.len() as u64;
        if self.gathered.is_empty() && data.len() >= TRANSFER_BYTES / 4 {
            return self.write(self.at - data.len() as u64, data).await;
        }
        self.gathered.extend_from_slice(&data);
        if self.gathered.len() >= TRANSFER_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), VfsError> {
        let data = self.gathered.split().freeze();
        if data.is_empty() {
            return Ok(());
        }
        self.write(self.at - data.len() as u64, data).await
    }

    async fn write(&mut self, at: u64, data: Bytes) -> Result<(), VfsError> {
        let (data, most) = roomed(data, &ROOM);
        self.writes.push_back(Box::pin(self.file.write_at(at, data)));
        fewer(&mut self.writes, most).await
    }

    pub(super) async fn finish(&mut self) -> Result<(), VfsError> {
        let _working = self.connection.work();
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

    /// The bytes stay where they wait, as in the queue of a file.
    async fn hangs(data: Bytes) -> Result<(), VfsError> {
        std::future::pending::<()>().await;
        drop(data);
        Ok(())
    }

    #[test]
    fn many_uploads_to_a_storage_that_hangs_hold_little_more_than_one_write_each() {
        static ROOM: Semaphore = Semaphore::const_new(20);
        let mut uploads = Vec::new();
        for _ in 0..100 {
            let mut writes: FuturesOrdered<Write<'static>> = FuturesOrdered::new();
            let mut goes_on = true;
            while goes_on {
                let (data, most) = roomed(Bytes::from_static(b"x"), &ROOM);
                writes.push_back(Box::pin(hangs(data)));
                goes_on = fewer(&mut writes, most).now_or_never().is_some();
            }
            uploads.push(writes);
        }
        let held: usize = uploads.iter().map(FuturesOrdered::len).sum();
        assert_eq!((held, ROOM.available_permits()), (16 + 5 + 98, 0));
        drop(uploads);
        assert_eq!(ROOM.available_permits(), 20, "what nobody holds has its room still");
    }
}
