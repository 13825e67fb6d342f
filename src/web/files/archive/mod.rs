//! Several files and folders as one ZIP, written while it is sent: nothing of it is ever on a disk here.
//!
//! All that goes in is known before the first byte, so that what cannot be is refused and not broken off. What cannot be
//! read when its turn comes breaks the answer: without its end a ZIP is none, and nobody takes a part for the whole.
//! What goes in is left to `plan`, names to `names`, and bytes to `format`.

mod format;
mod names;
mod plan;

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_vfs::{FileType, OpenOptions, Vfs, VfsError};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::{Method, StatusCode, header};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::sync::OwnedSemaphorePermit;

use super::read::{chunks, disposition};
use super::{PREFIX, Refusal, TREE, bad_request, bad_target};
use crate::connection::Connection;
use crate::limits::{ARCHIVE_FORM_BYTES_MAX, ARCHIVE_PATHS_MAX, ARCHIVES_MAX, TRANSFER_BYTES};
use crate::response::{self, Response};
use crate::session_cache::SessionGuard;
use crate::status;
use crate::uri::{Query, Target, encode};
use format::{Archive, Part};
use plan::Item;

/// Where archives are.
pub(super) const PLACE: &str = "/archive";
/// What applies there.
pub(super) const ALLOWED: &str = "GET, HEAD, POST, OPTIONS";

/// GET with a query, or POST with the same as a form: who picks many names more than a target can hold.
pub(super) async fn answer(
    connection: &Connection,
    live: Arc<SessionGuard>,
    head: &http::request::Parts,
    body: &mut Incoming,
) -> Result<Response, Refusal> {
    if !matches!(head.method, Method::GET | Method::HEAD | Method::POST) {
        return Err(Box::new(response::not_allowed(ALLOWED)));
    }
    // Before the form is read: it is held until all of it has come.
    let Some(turn) = live.archive() else {
        let detail = format!("{ARCHIVES_MAX} archives are on their way already; wait for the end of one");
        let mut answer = response::problem(StatusCode::TOO_MANY_REQUESTS, "too-many-archives", &detail);
        response::set(&mut answer, header::RETRY_AFTER, "5");
        return Err(Box::new(answer));
    };
    let tops = match head.method {
        Method::POST => tops(&form(body).await?)?,
        _ => tops(head.uri.query().unwrap_or_default())?,
    };
    let vfs = &connection.vfs;
    let name = name(&tops);
    let items = {
        let _working = connection.work();
        plan::gather(vfs, live.session(), tops).await
    };
    let items = items.map_err(|(path, error)| Box::new(status::refusal_of(&path, &error, live.session())))?;
    let body = match head.method {
        Method::HEAD => response::nothing(),
        _ => {
            let writing = Writing {
                vfs: vfs.clone(),
                live,
                items: items.into_iter(),
                archive: Archive::default(),
                open: None,
                _turn: turn,
            };
            StreamBody::new(writing.stream().map(|bytes| bytes.map(Frame::data))).boxed_unsync()
        }
    };
    let mut answer = response::with(StatusCode::OK, body);
    response::set(&mut answer, header::CONTENT_TYPE, "application/zip");
    response::set(&mut answer, header::CONTENT_DISPOSITION, &disposition(&name));
    response::set(&mut answer, header::CACHE_CONTROL, "no-store");
    Ok(answer)
}

async fn form(body: &mut Incoming) -> Result<String, Refusal> {
    let body = Limited::new(body, ARCHIVE_FORM_BYTES_MAX).collect().await;
    let body = body.map_err(|_| {
        bad_request(&format!(
            "the form could not be read, or has more than {ARCHIVE_FORM_BYTES_MAX} bytes; take the folder that holds all"
        ))
    })?;
    String::from_utf8(body.to_bytes().into()).map_err(|_| bad_request("the form is not encoded as forms are"))
}

/// What was asked for, each once. Pairs are counted before they are taken apart: of a long form that would be many times
/// its own length.
fn tops(form: &str) -> Result<Vec<VirtualPath>, Refusal> {
    if form.split('&').filter(|pair| !pair.is_empty()).count() > ARCHIVE_PATHS_MAX {
        let detail = format!("more than {ARCHIVE_PATHS_MAX} paths are named; take the folder that holds all");
        return Err(bad_request(&detail));
    }
    let query = Query::parse(Some(form)).map_err(|bad| bad_target(&bad))?;
    let mut tops = Vec::new();
    for (name, value) in query.pairs() {
        let target = match name {
            "path" if value.first() == Some(&b'/') => Target::parse(&encode(value)),
            // As it stands in a listing, encoded: a form of a page can hold text only, and names are bytes.
            "href" => {
                let href = std::str::from_utf8(value).ok();
                let place = href.and_then(|href| href.strip_prefix(PREFIX)?.strip_prefix(TREE));
                let place = place.filter(|place| place.is_empty() || place.starts_with('/'));
                Target::parse(place.ok_or_else(|| bad_request("`href` must be as a folder's listing has it"))?)
            }
            "path" => return Err(bad_request("`path` must begin with `/`")),
            _ => {
                return Err(bad_request(
                    "`path` and `href` say what goes into the archive; nothing else is known",
                ));
            }
        };
        tops.push(target.map_err(|bad| bad_target(&bad))?.path);
    }
    if tops.is_empty() {
        return Err(bad_request("say what is to go into the archive: `path`, once or more"));
    }
    let mut seen = std::collections::HashSet::new();
    tops.retain(|top| seen.insert(top.clone()));
    Ok(tops)
}

/// What the archive is called: as the one that is in it, or as the folder that they come from.
fn name(tops: &[VirtualPath]) -> Vec<u8> {
    let named = match tops {
        [one] => one.file_name().map(<[u8]>::to_vec),
        _ => {
            let folder = tops.first().and_then(VirtualPath::parent);
            folder.and_then(|folder| folder.file_name().map(<[u8]>::to_vec))
        }
    };
    [&*named.unwrap_or_else(|| plan::TOPMOST.to_vec()), b".zip"].concat()
}

type Content = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// An archive on its way.
struct Writing {
    vfs: Vfs,
    /// The session lives as long as its answers.
    live: Arc<SessionGuard>,
    items: std::vec::IntoIter<Item>,
    archive: Archive,
    /// The file that is being read.
    open: Option<(Item, Part, Content)>,
    _turn: OwnedSemaphorePermit,
}

impl Writing {
    fn stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::unfold(Some(self), async |writing| {
            let mut writing = writing?;
            match writing.more().await {
                Ok(true) => Some((Ok(writing.archive.take()), Some(writing))),
                Ok(false) => {
                    writing.archive.finish();
                    Some((Ok(writing.archive.take()), None))
                }
                Err((path, reason)) => {
                    let account = writing.live.session().account();
                    tracing::info!(%account, path = %path, reason, "an archive was broken off: this could not be read");
                    Some((Err(io::Error::other(reason)), None))
                }
            }
        })
    }

    /// Writes until there is enough to send; `false`: all is written. An error names what could not be read.
    async fn more(&mut self) -> Result<bool, (String, String)> {
        while self.archive.waiting() < TRANSFER_BYTES {
            let Some((item, mut part, mut content)) = self.open.take() else {
                let Some(item) = self.items.next() else {
                    return Ok(false);
                };
                if item.folder {
                    self.archive.folder(&item.name, item.modified);
                } else {
                    let begun = self.begin(&item).await;
                    let begun = begun.map_err(|error| (item.name.clone(), error.to_string()))?;
                    self.open = begun.map(|(part, content)| (item, part, content));
                }
                continue;
            };
            match content.next().await {
                Some(Ok(bytes)) => {
                    self.archive.bytes(&mut part, &bytes);
                    self.open = Some((item, part, content));
                }
                Some(Err(error)) => return Err((item.name, error.to_string())),
                None => {
                    if !self.archive.end(part) {
                        return Err((item.name, "the file was cut while it was read".to_owned()));
                    }
                }
            }
        }
        Ok(true)
    }

    /// `None`: it is an interrupted upload, which is shown to its account but is no file yet.
    async fn begin(&mut self, item: &Item) -> Result<Option<(Part, Content)>, VfsError> {
        let options = OpenOptions {
            read: true,
            ..OpenOptions::default()
        };
        let session = self.live.session();
        let file = match self.vfs.open(session, &item.path, &options).await {
            // The account may read what has this name, and yet there is nothing to read.
            Err(VfsError::Denied(Operation::Read)) if self.vfs.permissions(session)?.reads(&item.path) => {
                return Ok(None);
            }
            file => file?,
        };
        let attributes = file.found().await?;
        if attributes.file_type != FileType::File {
            return Err(VfsError::Unsupported("it is no file any more".to_owned()));
        }
        let part = self.archive.file(&item.name, attributes.modified, attributes.size);
        Ok(Some((part, Box::pin(chunks(Arc::new(file), 0, attributes.size)))))
    }
}
