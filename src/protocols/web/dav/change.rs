//! PUT, MKCOL, DELETE, COPY and MOVE (RFC 4918, sections 9.3 to 9.9).
//!
//! Uploads and tree operations share their code with the file API. `preconditions` checks the locks.

use argosy_model::catalog::{Operation, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_util::crypto::random;
use argosy_util::error::Message;
use argosy_util::task::spawn;
use argosy_vfs::tree::{CopyOver, EntryFailure, TreeOps};
use argosy_vfs::{AttributeChange, Attributes, FileType, OpenFile, OpenOptions, VfsError};
use http::{StatusCode, header};
use hyper::body::{Body, Incoming};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::preconditions::{self, Change};
use super::{
    Depth, RequestContext, ResourceUrlError, XML_DECLARATION, dav_status, href, parse_depth, parse_resource_url,
    xml_response,
};
use crate::conditions;
use crate::files::{join_task, receive_body, recheck_preconditions_on_publish};
use crate::limits::LOCK_RECHECK_THRESHOLD;
use crate::response::{self, ErrorResponse, Response, bad_request};

fn method_not_allowed() -> ErrorResponse {
    Box::new(response::method_not_allowed(
        "OPTIONS, GET, HEAD, PROPFIND, PROPPATCH, LOCK, UNLOCK",
    ))
}

/// Handles PUT.
pub async fn put(ctx: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    let headers = &ctx.head.headers;
    if headers.contains_key(header::CONTENT_RANGE) {
        return Err(bad_request(Message::hinted(
            "PUT with `Content-Range` is not supported",
            "send the entire file",
        )));
    }

    let path = ctx.path();
    let existing = ctx.lookup(path).await?;
    if ctx.target.trailing_slash
        || existing
            .as_ref()
            .is_some_and(|existing| existing.file_type == FileType::Folder)
    {
        return Err(method_not_allowed());
    }
    ctx.require_parent(path).await?;

    let existed = existing.is_some();
    let change = Change {
        path,
        recursive: false,
        modifies_parent: !existed,
    };
    preconditions::check(ctx, &[change]).await?;

    let create_only = headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == "*");
    let options = OpenOptions {
        write: true,
        create: true,
        truncate: !create_only,
        exclusive: create_only,
        ..OpenOptions::default()
    };

    let reject = |error| match error {
        VfsError::Exists if create_only => response::error(
            StatusCode::PRECONDITION_FAILED,
            "precondition-failed",
            "a file or folder with this name already exists",
        ),
        VfsError::Exists if conditions::is_conditional(headers) => response::error(
            StatusCode::PRECONDITION_FAILED,
            "precondition-failed",
            Message::hinted(
                "precondition failed",
                "fetch the current state of the resource and try again",
            ),
        ),
        error => ctx.error_response(&error),
    };

    let placeholder_vfs = is_placeholder(headers, body).then(|| ctx.vfs.without_arrivals());
    let vfs = placeholder_vfs.as_ref().unwrap_or(&ctx.vfs);
    let file = vfs.open(ctx.session(), path, &options).await.map_err(reject)?;
    recheck_preconditions_on_publish(&file, ctx.head).map_err(reject)?;

    let started = Instant::now();
    let received = receive_body(&file, ctx.connection, ctx.head, body, ctx.session()).await;
    received.map_err(|error| Box::new(error.to_response(ctx.session())))?;

    let _busy = ctx.connection.mark_busy();
    if started.elapsed() > LOCK_RECHECK_THRESHOLD {
        preconditions::recheck_locks(ctx, &change).await?;
    }

    let mtime_set = apply_mtime_header(ctx, &file).await;
    let published = file.publish().await.map_err(reject)?;

    let status = if existed {
        StatusCode::NO_CONTENT
    } else {
        StatusCode::CREATED
    };
    let mut response = response::empty(status);
    if let Some(attributes) = published {
        response::set_header(&mut response, header::ETAG, &conditions::etag(&attributes));
    }
    if mtime_set {
        response::set_header(&mut response, MTIME_HEADER, "accepted");
    }
    Ok(response)
}

/// User agents that create a file empty, lock it, and then send its content: Windows Explorer and the macOS Finder.
const PLACEHOLDER_AGENTS: [&str; 2] = ["Microsoft-WebDAV-MiniRedir/", "WebDAVFS/"];

/// Returns whether a PUT only reserves the name. The PUT with the content has a lock token in its `If` header.
fn is_placeholder(headers: &http::HeaderMap, body: &Incoming) -> bool {
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    body.is_end_stream()
        && !headers.contains_key("if")
        && agent.is_some_and(|agent| PLACEHOLDER_AGENTS.iter().any(|prefix| agent.starts_with(prefix)))
}

const MTIME_HEADER: header::HeaderName = header::HeaderName::from_static("x-oc-mtime");

/// Sets the modification time from `X-OC-Mtime` (Unix seconds), which ownCloud and compatible clients send. Returns
/// `true` if the time was set.
async fn apply_mtime_header(ctx: &RequestContext<'_>, file: &OpenFile) -> bool {
    let value = ctx.head.headers.get(MTIME_HEADER).and_then(|text| text.to_str().ok());
    let seconds = value.and_then(|text| text.trim().split('.').next()?.parse::<i64>().ok());
    let Some(millis) = seconds.and_then(|seconds| seconds.checked_mul(1000)) else {
        return false;
    };
    let change = AttributeChange {
        times: Some((UnixMillis(millis), UnixMillis(millis))),
        ..AttributeChange::default()
    };
    file.set_attributes(&change).await.is_ok()
}

/// Handles MKCOL.
pub async fn mkcol(ctx: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    // Without a length, only reading shows that the body is empty.
    if !matches!(super::read_xml(body, 0).await, Ok(None)) {
        let detail = "MKCOL must not have a request body";
        return Err(response::error(StatusCode::UNSUPPORTED_MEDIA_TYPE, "body", detail));
    }
    let path = ctx.path();
    if ctx.lookup(path).await?.is_some() {
        return Err(method_not_allowed());
    }
    ctx.require_parent(path).await?;
    let change = Change {
        path,
        recursive: false,
        modifies_parent: true,
    };
    preconditions::check(ctx, &[change]).await?;
    match ctx.vfs.create_folder(ctx.session(), path, None).await {
        Ok(()) => Ok(response::empty(StatusCode::CREATED)),
        Err(VfsError::Exists) => Err(method_not_allowed()),
        Err(error) => Err(ctx.error_response(&error)),
    }
}

fn tree_ops<'a>(ctx: &'a RequestContext<'_>) -> TreeOps<'a> {
    TreeOps {
        vfs: &ctx.vfs,
        session: ctx.session(),
    }
}

/// Builds the 207 response that lists the entries for which a tree operation failed (RFC 4918, section 9.6.1).
fn partial_failure_response(failures: &[EntryFailure]) -> Response {
    let mut text = format!("{XML_DECLARATION}<D:multistatus xmlns:D=\"DAV:\">\n");
    for EntryFailure { path, error } in failures {
        let status = dav_status(error);
        let reason = status.canonical_reason().unwrap_or_default();
        text.push_str(&format!(
            "<D:response><D:href>{}</D:href><D:status>HTTP/1.1 {} {reason}</D:status></D:response>\n",
            href(path, false),
            status.as_u16()
        ));
    }
    text.push_str("</D:multistatus>\n");
    xml_response(StatusCode::MULTI_STATUS, text)
}

/// Converts the failures of a tree operation into a result. A failure of only `root` is a plain error, and anything
/// else is a 207.
fn check_failures(
    ctx: &RequestContext<'_>,
    root: &VirtualPath,
    failures: &[EntryFailure],
) -> Result<(), ErrorResponse> {
    match failures {
        [] => Ok(()),
        [failure] if failure.path == *root => Err(ctx.error_response(&failure.error)),
        many => Err(Box::new(partial_failure_response(many))),
    }
}

/// Removes a file or folder. Removes a symlink itself, not its target.
async fn remove(ctx: &RequestContext<'_>, path: &VirtualPath) -> Result<(), ErrorResponse> {
    let reject = |error| ctx.error_response(&error);
    let attributes = ctx.vfs.attributes(ctx.session(), path, false).await.map_err(reject)?;
    let location = preconditions::locate(ctx, path).await?;
    match attributes.file_type {
        FileType::Folder => {
            let vfs = ctx.vfs.clone();
            let guard = ctx.guard.clone();
            let locks = ctx.node().locks.clone();
            let root = path.clone();
            let root_location = location.clone();

            // The task continues if the client disconnects.
            let removing = spawn(async move {
                let vfs = &vfs;
                let session = guard.session();
                let failures = TreeOps { vfs, session }.remove_best_effort(&root).await?;
                if failures.is_empty() {
                    preconditions::release_all(&*locks, &attributes, root_location.as_ref()).await;
                }
                Ok(failures)
            });

            let failures = join_task(removing).await.map_err(reject)?;
            if !failures.is_empty() {
                preconditions::release_missing(ctx, path, location.as_ref()).await;
            }
            check_failures(ctx, path, &failures)?;
        }
        _ => {
            ctx.vfs.remove(ctx.session(), path).await.map_err(reject)?;
            preconditions::release_all(ctx.locks(), &attributes, location.as_ref()).await;
        }
    }
    Ok(())
}

/// Handles DELETE.
pub async fn delete(ctx: &RequestContext<'_>) -> Result<Response, ErrorResponse> {
    let path = ctx.path();
    if path.is_root() {
        // An accidentally truncated path must not delete all of an account's files.
        let detail = Message::hinted(
            "the root folder cannot be deleted",
            "specify a file or folder inside it",
        );
        return Err(response::error(StatusCode::FORBIDDEN, "denied", detail));
    }

    let attributes = ctx.vfs.attributes(ctx.session(), path, false).await;
    let attributes = attributes.map_err(|error| ctx.error_response(&error))?;
    let is_folder = attributes.file_type == FileType::Folder;
    if ctx.target.trailing_slash && attributes.file_type == FileType::File {
        return Err(ctx.error_response(&VfsError::NotFound));
    }
    if is_folder && parse_depth(&ctx.head.headers)?.is_some_and(|depth| depth != Depth::Infinity) {
        return Err(bad_request("`Depth` must be infinity when deleting a folder"));
    }

    let change = Change {
        path,
        recursive: true,
        modifies_parent: true,
    };
    preconditions::check(ctx, &[change]).await?;

    let _busy = ctx.connection.mark_busy();
    remove(ctx, path).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Parses the `Destination` header of a COPY or MOVE.
fn destination(ctx: &RequestContext<'_>) -> Result<VirtualPath, ErrorResponse> {
    let value = ctx
        .head
        .headers
        .get("destination")
        .and_then(|address| address.to_str().ok());
    let value = value.ok_or_else(|| bad_request("the `Destination` header is required"))?;
    match parse_resource_url(ctx.head, value) {
        Ok(destination_path) => Ok(destination_path.path),
        Err(ResourceUrlError::External) => {
            let detail = "`Destination` is not a WebDAV path on this server";
            Err(response::error(StatusCode::BAD_GATEWAY, "external-destination", detail))
        }
        Err(ResourceUrlError::Malformed(reason)) => Err(bad_request(format!("invalid `Destination`: {reason}"))),
    }
}

/// Handles COPY and MOVE.
pub async fn copy_or_move(ctx: &RequestContext<'_>, is_move: bool) -> Result<Response, ErrorResponse> {
    let from = ctx.path();
    let to = destination(ctx)?;

    let headers = &ctx.head.headers;
    let overwrite = match headers.get("overwrite").map(http::HeaderValue::as_bytes) {
        None | Some(b"T" | b"t") => true,
        Some(b"F" | b"f") => false,
        Some(_) => return Err(bad_request("`Overwrite` must be T or F")),
    };
    let recursive = match (parse_depth(headers)?, is_move) {
        (None | Some(Depth::Infinity), _) => true,
        (Some(Depth::Zero), false) => false,
        _ => return Err(bad_request("`Depth` must be infinity, or 0 for COPY")),
    };

    let source = ctx.vfs.attributes(ctx.session(), from, !is_move).await;
    let source = source.map_err(|error| ctx.error_response(&error))?;
    if from.is_root() && is_move || to.is_root() || *from == to {
        return Err(response::error(
            StatusCode::FORBIDDEN,
            "denied",
            "the source and destination must differ, and the root folder cannot be moved or replaced",
        ));
    }

    let is_folder = source.file_type == FileType::Folder;
    let check_disjoint = |from: &VirtualPath, to: &VirtualPath| {
        if from.is_within(to) || is_folder && (is_move || recursive) && to.is_within(from) {
            let detail = "cannot copy or move a folder into itself, or replace a folder that contains the source";
            return Err(response::error(StatusCode::FORBIDDEN, "denied", detail));
        }
        Ok(())
    };
    check_disjoint(from, &to)?;
    ctx.require_parent(&to).await?;

    // Symlinks or overlapping mounts can give one location two paths, so the destination could be the source itself.
    let locations = (
        preconditions::locate(ctx, from).await?,
        preconditions::locate(ctx, &to).await?,
    );
    if let (Some(from), Some(to)) = &locations
        && from.storage == to.storage
    {
        check_disjoint(&from.path, &to.path)?;
    }

    let existing = ctx.lookup(&to).await?;
    let mut changes = vec![Change {
        path: &to,
        recursive: true,
        modifies_parent: existing.is_none(),
    }];
    if is_move {
        changes.push(Change {
            path: from,
            recursive: true,
            modifies_parent: true,
        });
    }
    preconditions::check(ctx, &changes).await?;

    if existing.is_some() && !overwrite {
        let detail = "the destination already exists and `Overwrite` is F";
        return Err(response::error(StatusCode::PRECONDITION_FAILED, "exists", detail));
    }

    let _busy = ctx.connection.mark_busy();
    execute_copy_or_move(
        ctx,
        (from, &source),
        (&to, existing.as_ref()),
        (is_move, recursive, overwrite),
    )
    .await?;

    Ok(response::empty(match existing {
        Some(_) => StatusCode::NO_CONTENT,
        None => StatusCode::CREATED,
    }))
}

/// Performs a COPY or MOVE. A file replaces a file atomically. Any other existing destination is removed only after its
/// replacement is in place.
async fn execute_copy_or_move(
    ctx: &RequestContext<'_>,
    (from, source): (&VirtualPath, &Attributes),
    (to, existing): (&VirtualPath, Option<&Attributes>),
    (is_move, recursive, overwrite): (bool, bool, bool),
) -> Result<(), ErrorResponse> {
    let is_file = |attributes: &Attributes| attributes.file_type != FileType::Folder;
    let atomic = is_file(source) && existing.is_none_or(is_file);
    let needs_swap = !atomic && existing.is_some();
    // If something has appeared at the destination in the meantime, replace it only if the client allowed that.
    let may_replace = atomic && overwrite;

    if !is_move {
        if needs_swap {
            return copy_over(ctx, from, to, (is_file(source), recursive)).await;
        }
        return copy(ctx, from, to, is_file(source), (may_replace, recursive)).await;
    }

    let location = preconditions::locate(ctx, from).await?;
    let moved = if needs_swap {
        move_over(ctx, (from, source), to, location.as_ref()).await
    } else {
        move_path(ctx, (from, source), to, may_replace).await
    };

    if moved.is_ok() {
        preconditions::release_all(ctx.locks(), source, location.as_ref()).await;
    } else if !is_file(source) {
        // Part of the folder may have been moved.
        preconditions::release_missing(ctx, from, location.as_ref()).await;
    }

    moved
}

async fn move_path(
    ctx: &RequestContext<'_>,
    (from, source): (&VirtualPath, &Attributes),
    to: &VirtualPath,
    overwrite: bool,
) -> Result<(), ErrorResponse> {
    let moved = tree_ops(ctx).move_path(from, source, to, overwrite).await;
    let failures = moved.map_err(|error| ctx.error_response(&error))?;
    check_failures(ctx, to, &failures)
}

/// Moves `from` onto an existing destination, which is renamed to a backup name and removed once the source is in
/// place.
///
/// Within one storage, the move completes and releases the locks on the old paths even if the client disconnects. A
/// source on another storage is copied first, and the move is abandoned if the request is cancelled during the copy.
async fn move_over(
    ctx: &RequestContext<'_>,
    (from, source): (&VirtualPath, &Attributes),
    to: &VirtualPath,
    location: Option<&StoragePath>,
) -> Result<(), ErrorResponse> {
    let reject = |error| ctx.error_response(&error);
    let backup = temp_sibling(to, "replaced")?;
    tree_ops(ctx).check_removable(to, &backup).await.map_err(reject)?;

    let replaced_attributes = ctx.vfs.attributes(ctx.session(), to, false).await;
    let replaced_attributes = replaced_attributes.map_err(reject)?;
    // If the move fails, the old destination must be able to get its name back.
    let permissions = ctx.vfs.permissions(ctx.session()).map_err(reject)?;
    if !permissions.can_rename(replaced_attributes.file_type, &backup, to) {
        return Err(reject(VfsError::Denied(Operation::Rename)));
    }

    let destination_location = preconditions::locate(ctx, to).await?;
    let same_storage = location
        .zip(destination_location.as_ref())
        .is_some_and(|(from, to)| from.storage == to.storage);
    if same_storage {
        let vfs = ctx.vfs.clone();
        let guard = ctx.guard.clone();
        let locks = ctx.node().locks.clone();
        let source_path = from.clone();
        let destination_path = to.clone();
        let backup_path = backup.clone();
        let source = source.clone();
        let location = location.cloned();

        let replacing = spawn(async move {
            let vfs = &vfs;
            let session = guard.session();
            let replaced = TreeOps { vfs, session }
                .replace(&source_path, &destination_path, &backup_path)
                .await;
            if replaced.is_ok() {
                preconditions::release_all(&*locks, &source, location.as_ref()).await;
                preconditions::release_all(&*locks, &replaced_attributes, destination_location.as_ref()).await;
            }
            replaced
        });

        let failures = join_task(replacing).await.map_err(reject)?;
        return check_failures(ctx, &backup, &failures);
    }

    let plan = CopyOver {
        from: from.clone(),
        is_file: source.file_type != FileType::Folder,
        recursive: true,
        to: to.clone(),
        temp_path: temp_sibling(to, "copying")?,
        backup_path: backup.clone(),
    };
    if tree_ops(ctx).can_copy_over(&plan).await.map_err(reject)? {
        let vfs = ctx.vfs.clone();
        let guard = ctx.guard.clone();
        let locks = ctx.node().locks.clone();
        let source = source.clone();
        let (cancel_guard, cancelled) = oneshot::channel();

        let moving = spawn(async move {
            let vfs = &vfs;
            let session = guard.session();
            let moved = TreeOps { vfs, session }.move_over(&plan, &source, cancelled).await;
            if matches!(moved, Ok((true, _))) {
                preconditions::release_all(&*locks, &replaced_attributes, destination_location.as_ref()).await;
            }
            moved
        });

        let (_, failures) = join_task(moving).await.map_err(reject)?;
        drop(cancel_guard);
        return check_failures(ctx, to, &failures);
    }

    // Fallback for an account that may not write under a temporary name in the destination folder.
    let backup_vfs = ctx.vfs.without_arrivals();
    let renamed = backup_vfs.rename(ctx.session(), to, &backup, false).await;
    renamed.map_err(reject)?;

    if let Err(error) = move_path(ctx, (from, source), to, false).await {
        // Restore the backup. If a partial result occupies the destination, this fails and both remain, so nothing is
        // lost.
        drop(backup_vfs.rename(ctx.session(), &backup, to, false).await);
        return Err(error);
    }

    preconditions::release_all(ctx.locks(), &replaced_attributes, destination_location.as_ref()).await;
    remove(ctx, &backup).await
}

/// Returns a random hidden path in the same folder as `path`, with `purpose` in its name.
fn temp_sibling(path: &VirtualPath, purpose: &str) -> Result<VirtualPath, ErrorResponse> {
    let random =
        random().map_err(|error| response::error(StatusCode::INTERNAL_SERVER_ERROR, "internal", error.to_string()))?;
    let name = format!(".{purpose}-{:016x}", u64::from_le_bytes(random));
    let folder = path.parent().unwrap_or_else(VirtualPath::root);
    folder
        .join(name.as_bytes())
        .map_err(|error| bad_request(error.to_string()))
}

/// Copies `from` onto an existing destination, which is preserved if the storage fills up or the client disconnects.
///
/// If the account lacks the necessary permissions on the temporary names, the destination is removed first instead.
async fn copy_over(
    ctx: &RequestContext<'_>,
    from: &VirtualPath,
    to: &VirtualPath,
    (is_file, recursive): (bool, bool),
) -> Result<(), ErrorResponse> {
    let reject = |error| ctx.error_response(&error);
    let plan = CopyOver {
        from: from.clone(),
        is_file,
        recursive,
        to: to.clone(),
        temp_path: temp_sibling(to, "copying")?,
        backup_path: temp_sibling(to, "replaced")?,
    };

    if !tree_ops(ctx).can_copy_over(&plan).await.map_err(reject)? {
        tree_ops(ctx).check_removable(to, to).await.map_err(reject)?;
        remove(ctx, to).await?;
        return copy(ctx, from, to, is_file, (false, recursive)).await;
    }

    let replaced_attributes = ctx.vfs.attributes(ctx.session(), to, false).await;
    let replaced_attributes = replaced_attributes.map_err(reject)?;
    let destination_location = preconditions::locate(ctx, to).await?;

    let vfs = ctx.vfs.clone();
    let guard = ctx.guard.clone();
    let locks = ctx.node().locks.clone();
    // The sender is dropped with the request future, which cancels the copy.
    let (cancel_guard, cancelled) = oneshot::channel();
    let copying = spawn(async move {
        let vfs = &vfs;
        let session = guard.session();
        let copied = TreeOps { vfs, session }.copy_over(&plan, cancelled).await;
        if copied.is_ok() {
            preconditions::release_all(&*locks, &replaced_attributes, destination_location.as_ref()).await;
        }
        copied
    });

    let failures = join_task(copying).await.map_err(reject)?;
    drop(cancel_guard);
    check_failures(ctx, to, &failures)
}

async fn copy(
    ctx: &RequestContext<'_>,
    from: &VirtualPath,
    to: &VirtualPath,
    is_file: bool,
    (overwrite, recursive): (bool, bool),
) -> Result<(), ErrorResponse> {
    let reject = |error| ctx.error_response(&error);
    if is_file {
        return tree_ops(ctx).copy_file(from, to, overwrite).await.map_err(reject);
    }
    let failures = tree_ops(ctx)
        .copy_best_effort(from, to, recursive)
        .await
        .map_err(reject)?;
    check_failures(ctx, to, &failures)
}
