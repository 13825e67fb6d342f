//! Changes other than writing: remove, make a folder, move, copy, set attributes.

use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_service::tree::{Failure, Walker};
use argosy_vfs::{AttributeChange, FileType, VfsError};
use http::{StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde_json::Value;

use super::{Refusal, RequestContext, bad_request, bad_target, entry, href};
use crate::limits::JSON_BYTES_MAX;
use crate::response::{self, Response};
use crate::uri::BadTarget;
use crate::{conditions, status};

/// An invalid request body for an attribute change.
#[derive(Debug, thiserror::Error)]
enum AttributeBodyError {
    #[error("the body is not JSON: {0}")]
    Json(#[source] serde_json::Error),
    #[error("the body must be an object")]
    NotObject,
    #[error("`modified`: {0}")]
    InvalidTime(String),
    #[error("`mode` must be octal digits from 0000 to 0777")]
    InvalidMode,
    #[error("`{0}` must be text")]
    NotText(String),
    #[error("`{0}` cannot be set; `modified` and `mode` can")]
    UnknownField(String),
}

impl<'a> RequestContext<'a> {
    fn walker(&'a self) -> Walker<'a> {
        Walker {
            vfs: self.vfs(),
            session: self.session(),
        }
    }

    /// Refuses what the conditions of the request refuse; `follow`: they are about what a link leads to. What came of
    /// an interrupted upload is nothing to them.
    pub(super) async fn conditions(&self, head: &http::request::Parts, follow: bool) -> Result<(), Refusal> {
        if !conditions::any(&head.headers) {
            return Ok(());
        }
        let attributes = match self.vfs().attributes(self.session(), self.path(), follow).await {
            Ok(attributes) => Some(attributes).filter(|found| !found.partial),
            Err(VfsError::NotFound) => None,
            Err(error) => return Err(self.refusal(&error)),
        };
        if conditions::hold(&head.method, &head.headers, attributes.as_ref()) {
            return Ok(());
        }
        Err(Box::new(stale(attributes.is_some())))
    }
}

/// A condition does not hold of what is there, or of nothing.
pub(super) fn stale(there: bool) -> Response {
    let detail = match there {
        true => "what is there is not what the condition names; read it again",
        false => "nothing is there, and the condition names something",
    };
    response::problem(StatusCode::PRECONDITION_FAILED, "stale", detail)
}

/// DELETE.
pub(super) async fn delete(asked: &RequestContext<'_>, head: &http::request::Parts) -> Result<Response, Refusal> {
    asked.only(&["recursive"])?;
    if asked.path().is_root() {
        // All that an account has must not go by one path too short.
        let detail = "the topmost folder may not be removed; name what is to go";
        return Err(Box::new(response::problem(StatusCode::FORBIDDEN, "denied", detail)));
    }
    asked.conditions(head, false).await?;
    let refused = |error| asked.refusal(&error);
    let found = asked.vfs().attributes(asked.session(), asked.path(), false).await;
    let found = found.map_err(refused)?;
    let _working = asked.connection.work();
    let done = match found.file_type {
        FileType::Folder if asked.query.is_set("recursive") => asked.walker().remove(asked.path()).await,
        FileType::Folder => asked.vfs().remove_folder(asked.session(), asked.path()).await,
        _ if asked.target.as_folder => Err(VfsError::NotFolder),
        _ => asked.vfs().remove(asked.session(), asked.path()).await,
    };
    done.map_err(refused)?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// POST: one of `mkdir`, `move-to` and `copy-to`.
pub(super) async fn post(asked: &RequestContext<'_>, head: &http::request::Parts) -> Result<Response, Refusal> {
    asked.only(&["mkdir", "move-to", "copy-to", "overwrite"])?;
    let (moves, copies) = (asked.query.get("move-to"), asked.query.get("copy-to"));
    match (asked.query.is_set("mkdir"), moves, copies) {
        (true, None, None) => {
            let made = asked.vfs().make_folder(asked.session(), asked.path(), None).await;
            made.map_err(|error| asked.refusal(&error))?;
            Ok(created(asked.path(), true))
        }
        (false, Some(to), None) => {
            asked.conditions(head, false).await?;
            relocate(asked, to, true).await
        }
        (false, None, Some(to)) => {
            asked.conditions(head, true).await?;
            relocate(asked, to, false).await
        }
        _ => Err(bad_request("say one of `mkdir`, `move-to=PATH` and `copy-to=PATH`")),
    }
}

fn created(path: &VirtualPath, folder: bool) -> Response {
    let mut answer = response::empty(StatusCode::CREATED);
    response::set(&mut answer, header::LOCATION, &href(path, folder));
    answer
}

async fn relocate(asked: &RequestContext<'_>, to: &[u8], moves: bool) -> Result<Response, Refusal> {
    if to.first() != Some(&b'/') {
        return Err(bad_request("the place to go to must be a path that begins with `/`"));
    }
    let to = VirtualPath::parse(to).map_err(|error| bad_target(&BadTarget::Path(error)))?;
    let overwrite = asked.query.is_set("overwrite");
    let refused = |error| asked.refusal(&error);
    let found = asked.vfs().attributes(asked.session(), asked.path(), !moves).await;
    let found = found.map_err(refused)?;
    let folder = found.file_type == FileType::Folder;
    let _working = asked.connection.work();
    let (walker, from) = (asked.walker(), asked.path());
    let done = match (moves, folder) {
        (true, _) => walker.carry(from, &found, &to, overwrite).await,
        (false, true) => walker.copy(from, &to).await.map(|()| Vec::new()),
        (false, false) => walker.copy_file(from, &to, overwrite).await.map(|()| Vec::new()),
    };
    if let Some(Failure { path, error }) = done.map_err(refused)?.first() {
        return Err(Box::new(status::refusal_of(path, error, asked.session())));
    }
    Ok(created(&to, folder))
}

/// PATCH: `{"modified": "2026-11-24T12:00:00Z", "mode": "0644"}`.
pub(super) async fn patch(asked: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, Refusal> {
    asked.only(&[])?;
    let body = Limited::new(body, JSON_BYTES_MAX).collect().await;
    let body = body.map_err(|_| bad_request("the body could not be read, or is too long"))?;
    let change = change(&body.to_bytes()).map_err(|error| bad_request(&error.to_string()))?;
    let refused = |error| asked.refusal(&error);
    let set = asked.vfs().set_attributes(asked.session(), asked.path(), &change).await;
    set.map_err(refused)?;
    let attributes = asked.attributes().await.map_err(refused)?;
    let name = asked.path().file_name().unwrap_or_default();
    Ok(response::json(StatusCode::OK, &entry(asked.path(), name, &attributes)))
}

fn change(body: &[u8]) -> Result<AttributeChange, AttributeBodyError> {
    let parsed = serde_json::from_slice(body).map_err(AttributeBodyError::Json)?;
    let Value::Object(fields) = parsed else {
        return Err(AttributeBodyError::NotObject);
    };
    let mut change = AttributeChange::default();
    for (name, value) in &fields {
        match (&**name, value.as_str()) {
            ("modified", Some(text)) => {
                let time = UnixMillis::from_rfc3339(text)
                    .map_err(|error| AttributeBodyError::InvalidTime(error.to_string()))?;
                change.times = Some((time, time));
            }
            ("mode", Some(text)) => {
                let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
                change.mode = Some(mode.ok_or(AttributeBodyError::InvalidMode)?);
            }
            ("modified" | "mode", None) => return Err(AttributeBodyError::NotText(name.clone())),
            _ => return Err(AttributeBodyError::UnknownField(name.clone())),
        }
    }
    Ok(change)
}
