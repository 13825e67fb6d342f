//! Handlers that delete, create folders, move, copy and set attributes.

use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use argosy_util::task::spawn;
use argosy_vfs::tree::{EntryFailure, TreeOps};
use argosy_vfs::{AttributeChange, FileType, VfsError};
use http::{StatusCode, header};
use hyper::body::Incoming;
use tokio::task::JoinHandle;

use super::messages::{DeleteQuery, EmptyQuery, Entry, PostQuery, SetAttributes};
use super::{RequestContext, href, invalid_target, parameters};
use crate::request::read_json;
use crate::response::{self, ErrorResponse, Response, bad_request};
use crate::uri::UriError;
use crate::{conditions, status};

impl<'a> RequestContext<'a> {
    fn tree_ops(&'a self) -> TreeOps<'a> {
        TreeOps {
            vfs: self.vfs(),
            session: self.session(),
        }
    }

    /// Evaluates the request's preconditions. If `follow` is set, they apply to the target of a symbolic link.
    pub(super) async fn check_preconditions(
        &self,
        head: &http::request::Parts,
        follow: bool,
    ) -> Result<(), ErrorResponse> {
        if !conditions::is_conditional(&head.headers) {
            return Ok(());
        }
        let attributes = match self.vfs().attributes(self.session(), self.path(), follow).await {
            Ok(attributes) => Some(attributes),
            Err(VfsError::NotFound) => None,
            Err(error) => return Err(self.error_response(&error)),
        };
        if conditions::are_met(&head.method, &head.headers, attributes.as_ref()) {
            return Ok(());
        }
        Err(Box::new(precondition_failed(attributes.is_some())))
    }
}

/// Returns a 412 response. `exists` indicates whether the resource exists.
pub(super) fn precondition_failed(exists: bool) -> Response {
    let detail = if exists {
        Message::hinted("the resource does not match the precondition", "fetch it again")
    } else {
        Message::new("the precondition requires a resource that does not exist")
    };
    response::problem(StatusCode::PRECONDITION_FAILED, "precondition-failed", detail)
}

/// Handles `DELETE`.
pub(super) async fn delete(
    context: &RequestContext<'_>,
    head: &http::request::Parts,
) -> Result<Response, ErrorResponse> {
    let query: DeleteQuery = parameters(&context.query)?;
    if context.path().is_root() {
        // A path that was truncated by mistake must not delete all of the account's files.
        let detail = Message::hinted("the root folder cannot be deleted", "specify a file or folder");
        return Err(response::error(StatusCode::FORBIDDEN, "denied", detail));
    }
    context.check_preconditions(head, false).await?;
    let to_response = |error| context.error_response(&error);
    let attributes = context.vfs().attributes(context.session(), context.path(), false).await;
    let attributes = attributes.map_err(to_response)?;
    let _busy = context.connection.mark_busy();
    let result = match attributes.file_type {
        FileType::Folder if query.recursive => remove_tree(context).await,
        FileType::Folder => context.vfs().remove_folder(context.session(), context.path()).await,
        _ if context.target.trailing_slash => Err(VfsError::NotFolder),
        _ => context.vfs().remove(context.session(), context.path()).await,
    };
    result.map_err(to_response)?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Removes the folder with all that is in it, in a task that continues if the client disconnects.
async fn remove_tree(context: &RequestContext<'_>) -> Result<(), VfsError> {
    let vfs = context.vfs().clone();
    let guard = context.guard.clone();
    let root = context.path().clone();

    let removing = spawn(async move {
        let vfs = &vfs;
        let session = guard.session();
        TreeOps { vfs, session }.remove(&root).await
    });
    join_task(removing).await
}

/// Awaits a task that was spawned so that a client disconnect does not cancel it.
pub(crate) async fn join_task<T>(task: JoinHandle<Result<T, VfsError>>) -> Result<T, VfsError> {
    let on_join_error = |_| {
        Err(VfsError::Io(Message::hinted(
            "the task panicked or was cancelled",
            "see the log",
        )))
    };
    task.await.unwrap_or_else(on_join_error)
}

/// Handles `POST`, which requires exactly one of `mkdir`, `move-to` and `copy-to`.
pub(super) async fn post(context: &RequestContext<'_>, head: &http::request::Parts) -> Result<Response, ErrorResponse> {
    let query: PostQuery = parameters(&context.query)?;
    match (query.mkdir, query.move_to, query.copy_to) {
        (true, None, None) => {
            let result = context
                .vfs()
                .create_folder(context.session(), context.path(), None)
                .await;
            result.map_err(|error| context.error_response(&error))?;
            Ok(created(context.path(), true))
        }
        (false, Some(to), None) | (false, None, Some(to)) => {
            context.check_preconditions(head, query.copy_to.is_some()).await?;
            move_or_copy(context, to, &query).await
        }
        _ => Err(bad_request(
            "specify exactly one of `mkdir`, `move-to=PATH` and `copy-to=PATH`",
        )),
    }
}

fn created(path: &VirtualPath, is_folder: bool) -> Response {
    let mut response = response::empty(StatusCode::CREATED);
    response::set_header(&mut response, header::LOCATION, &href(path, is_folder));
    response
}

async fn move_or_copy(
    context: &RequestContext<'_>,
    to: &[u8],
    query: &PostQuery<'_>,
) -> Result<Response, ErrorResponse> {
    if to.first() != Some(&b'/') {
        return Err(bad_request("the destination path must start with `/`"));
    }
    let to = VirtualPath::parse(to).map_err(|error| invalid_target(&UriError::Path(error)))?;

    let is_move = query.move_to.is_some();
    let overwrite = query.overwrite;
    let to_response = |error| context.error_response(&error);

    let attributes = context
        .vfs()
        .attributes(context.session(), context.path(), !is_move)
        .await;
    let attributes = attributes.map_err(to_response)?;
    let is_folder = attributes.file_type == FileType::Folder;

    let _busy = context.connection.mark_busy();
    let tree_ops = context.tree_ops();
    let from = context.path();
    let result = match (is_move, is_folder) {
        (true, _) => tree_ops.move_path(from, &attributes, &to, overwrite).await,
        (false, true) => tree_ops.copy(from, &to).await.map(|()| Vec::new()),
        (false, false) => tree_ops.copy_file(from, &to, overwrite).await.map(|()| Vec::new()),
    };

    if let Some(EntryFailure { path, error }) = result.map_err(to_response)?.first() {
        return Err(Box::new(status::error_response_for_path(
            path,
            error,
            context.session(),
        )));
    }

    Ok(created(&to, is_folder))
}

/// Handles `PATCH` with a body such as `{"modified": "2026-11-24T12:00:00Z", "mode": "0644"}`.
pub(super) async fn patch(context: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    parameters::<EmptyQuery>(&context.query)?;
    let change = parse_attribute_change(read_json(body).await?)?;
    let to_response = |error| context.error_response(&error);
    let result = context
        .vfs()
        .set_attributes(context.session(), context.path(), &change)
        .await;
    result.map_err(to_response)?;
    let attributes = context.attributes().await.map_err(to_response)?;
    Ok(response::json(StatusCode::OK, &Entry::new(context.path(), &attributes)))
}

fn parse_attribute_change(request: SetAttributes) -> Result<AttributeChange, ErrorResponse> {
    let mut change = AttributeChange::default();
    if let Some(text) = request.modified {
        let time = UnixMillis::from_rfc3339(&text).map_err(|error| bad_request(format!("`modified`: {error}")))?;
        change.times = Some((time, time));
    }
    if let Some(text) = request.mode {
        let mode = u32::from_str_radix(&text, 8).ok().filter(|mode| *mode <= 0o777);
        change.mode = Some(mode.ok_or_else(|| bad_request("`mode` must be an octal number from 0000 to 0777"))?);
    }
    Ok(change)
}
