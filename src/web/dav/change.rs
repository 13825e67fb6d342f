//! Changes: PUT, MKCOL, DELETE, COPY and MOVE (RFC 4918, 9.3 to 9.9).
//!
//! How a body becomes a file and how a tree is walked is the file API's; which locks are in the way is left to `preconditions`.

use argosy_model::catalog::StoragePath;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_service::tree::{CopyOver, Failure, Walker};
use argosy_vfs::{AttributeChange, Attributes, FileType, OpenFile, OpenOptions, VfsError};
use http::{StatusCode, header};
use hyper::body::{Body, Incoming};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::preconditions::{self, Change};
use super::{
    DECLARATION, Depth, Elsewhere, Refusal, RequestContext, bad_request, depth, href, place_of, status_of, xml_answer,
};
use crate::conditions;
use crate::files::{hold_to, take};
use crate::limits::UPLOAD_LONG;
use crate::response::{self, Response};

fn problem(status: StatusCode, word: &str, detail: &str) -> Refusal {
    Box::new(response::problem(status, word, detail))
}

fn not_here() -> Refusal {
    Box::new(response::not_allowed(
        "OPTIONS, GET, HEAD, PROPFIND, PROPPATCH, LOCK, UNLOCK",
    ))
}

/// PUT.
pub async fn put(asked: &RequestContext<'_>, body: &mut Incoming) -> Result<Response, Refusal> {
    let headers = &asked.head.headers;
    if headers.contains_key(header::CONTENT_RANGE) {
        return Err(bad_request("a part cannot be put; send the whole"));
    }
    let path = asked.path();
    let found = asked.finished(path).await?;
    if asked.target.as_folder || found.as_ref().is_some_and(|found| found.file_type == FileType::Folder) {
        return Err(not_here());
    }
    asked.has_folder(path).await?;
    let existed = found.is_some();
    let changes = Change {
        path,
        below: false,
        name: !existed,
    };
    preconditions::permit(asked, &[changes]).await?;
    let only_new = headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == "*");
    let options = OpenOptions {
        write: true,
        create: true,
        truncate: !only_new,
        exclusive: only_new,
        ..OpenOptions::default()
    };
    let refused = |error| match error {
        VfsError::Exists if only_new => problem(
            StatusCode::PRECONDITION_FAILED,
            "stale",
            "something has this name already",
        ),
        VfsError::Exists if conditions::any(headers) => problem(
            StatusCode::PRECONDITION_FAILED,
            "stale",
            "what is there is not what the condition names; read it again",
        ),
        error => asked.refusal(&error),
    };
    let file = asked.vfs.open(asked.session(), path, &options).await.map_err(refused)?;
    hold_to(&file, asked.head).map_err(refused)?;
    let begun = Instant::now();
    let taken = take(&file, asked.connection, asked.head, body, asked.session()).await;
    taken.map_err(|stop| Box::new(stop.answer(asked.session())))?;
    let _working = asked.connection.work();
    if begun.elapsed() > UPLOAD_LONG {
        preconditions::still(asked, &changes).await?;
    }
    let dated = date(asked, &file).await;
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
    if dated {
        response::set(&mut answer, MTIME, "accepted");
    }
    Ok(answer)
}

const MTIME: header::HeaderName = header::HeaderName::from_static("x-oc-mtime");

/// The time that ownCloud's clients and those like them send with a file, in Unix seconds; whether it was set.
async fn date(asked: &RequestContext<'_>, file: &OpenFile) -> bool {
    let sent = asked.head.headers.get(MTIME).and_then(|text| text.to_str().ok());
    let whole = sent.and_then(|text| text.trim().split('.').next()?.parse::<i64>().ok());
    let Some(millis) = whole.and_then(|seconds| seconds.checked_mul(1000)) else {
        return false;
    };
    let change = AttributeChange {
        times: Some((UnixMillis(millis), UnixMillis(millis))),
        ..AttributeChange::default()
    };
    file.set_attributes(&change).await.is_ok()
}

/// MKCOL.
pub async fn make_folder(asked: &RequestContext<'_>, body: &Incoming) -> Result<Response, Refusal> {
    if !body.is_end_stream() {
        let detail = "a folder is made without a body";
        return Err(problem(StatusCode::UNSUPPORTED_MEDIA_TYPE, "body", detail));
    }
    let path = asked.path();
    if asked.finished(path).await?.is_some() {
        return Err(not_here());
    }
    asked.has_folder(path).await?;
    let changes = Change {
        path,
        below: false,
        name: true,
    };
    preconditions::permit(asked, &[changes]).await?;
    match asked.vfs.make_folder(asked.session(), path, None).await {
        Ok(()) => Ok(response::empty(StatusCode::CREATED)),
        Err(VfsError::Exists) => Err(not_here()),
        Err(error) => Err(asked.refusal(&error)),
    }
}

fn walker<'a>(asked: &'a RequestContext<'_>) -> Walker<'a> {
    Walker {
        vfs: &asked.vfs,
        session: asked.session(),
    }
}

/// Some of a tree was done and some not: 207 with what was not (RFC 4918, 9.6.1).
fn partly(failures: &[Failure]) -> Response {
    let mut text = format!("{DECLARATION}<D:multistatus xmlns:D=\"DAV:\">\n");
    for Failure { path, error } in failures {
        let status = status_of(error);
        let reason = status.canonical_reason().unwrap_or_default();
        text.push_str(&format!(
            "<D:response><D:href>{}</D:href><D:status>HTTP/1.1 {} {reason}</D:status></D:response>\n",
            href(path, false),
            status.as_u16()
        ));
    }
    text.push_str("</D:multistatus>\n");
    xml_answer(StatusCode::MULTI_STATUS, text)
}

/// A refusal of the place itself is the answer; those of what is under it are listed.
fn ended(asked: &RequestContext<'_>, top: &VirtualPath, failures: &[Failure]) -> Result<(), Refusal> {
    match failures {
        [] => Ok(()),
        [one] if one.path == *top => Err(asked.refusal(&one.error)),
        many => Err(Box::new(partly(many))),
    }
}

/// Removes whatever is there, itself and not what a link leads to.
async fn remove(asked: &RequestContext<'_>, path: &VirtualPath) -> Result<(), Refusal> {
    let refused = |error| asked.refusal(&error);
    let there = asked
        .vfs
        .attributes(asked.session(), path, false)
        .await
        .map_err(refused)?;
    let place = preconditions::located(asked, path).await?;
    match there.file_type {
        FileType::Folder => {
            let failures = walker(asked).remove_each(path).await.map_err(refused)?;
            if !failures.is_empty() {
                preconditions::forget_missing(asked, path, place.as_ref()).await;
            }
            ended(asked, path, &failures)?;
        }
        _ => asked.vfs.remove(asked.session(), path).await.map_err(refused)?,
    }
    preconditions::forget(asked.locks(), &there, place.as_ref()).await;
    Ok(())
}

/// DELETE.
pub async fn delete(asked: &RequestContext<'_>) -> Result<Response, Refusal> {
    let path = asked.path();
    if path.is_root() {
        // All that an account has must not go by one path too short.
        let detail = "the top folder cannot be removed; name what is to go";
        return Err(problem(StatusCode::FORBIDDEN, "denied", detail));
    }
    let found = asked.vfs.attributes(asked.session(), path, false).await;
    let found = found.map_err(|error| asked.refusal(&error))?;
    let folder = found.file_type == FileType::Folder;
    if asked.target.as_folder && found.file_type == FileType::File {
        return Err(asked.refusal(&VfsError::NotFound));
    }
    if folder && depth(&asked.head.headers)?.is_some_and(|depth| depth != Depth::Infinity) {
        return Err(bad_request(
            "a folder is removed with all in it: `Depth` must be infinity",
        ));
    }
    let changes = Change {
        path,
        below: true,
        name: true,
    };
    preconditions::permit(asked, &[changes]).await?;
    let _working = asked.connection.work();
    remove(asked, path).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Where a COPY or MOVE goes to.
fn destination(asked: &RequestContext<'_>) -> Result<VirtualPath, Refusal> {
    let sent = asked
        .head
        .headers
        .get("destination")
        .and_then(|address| address.to_str().ok());
    let sent = sent.ok_or_else(|| bad_request("`Destination` must say where to"))?;
    match place_of(asked.head, sent) {
        Ok(target) => Ok(target.path),
        Err(Elsewhere::Host) => {
            let detail = "`Destination` is not among the WebDAV folders of this server";
            Err(problem(StatusCode::BAD_GATEWAY, "elsewhere", detail))
        }
        Err(Elsewhere::Malformed(reason)) => Err(bad_request(&format!("`Destination`: {reason}"))),
    }
}

/// COPY and MOVE.
pub async fn relocate(asked: &RequestContext<'_>, moves: bool) -> Result<Response, Refusal> {
    let (from, to) = (asked.path(), destination(asked)?);
    let headers = &asked.head.headers;
    let overwrite = match headers.get("overwrite").map(http::HeaderValue::as_bytes) {
        None | Some(b"T" | b"t") => true,
        Some(b"F" | b"f") => false,
        Some(_) => return Err(bad_request("`Overwrite` must be T or F")),
    };
    let deep = match (depth(headers)?, moves) {
        (None | Some(Depth::Infinity), _) => true,
        (Some(Depth::Zero), false) => false,
        _ => return Err(bad_request("`Depth` must be infinity; for COPY it may be 0")),
    };
    let source = asked.vfs.attributes(asked.session(), from, !moves).await;
    let source = source.map_err(|error| asked.refusal(&error))?;
    if from.is_root() && moves || to.is_root() || *from == to {
        return Err(problem(
            StatusCode::FORBIDDEN,
            "denied",
            "this cannot be its own target",
        ));
    }
    let folder = source.file_type == FileType::Folder;
    let apart = |from: &VirtualPath, to: &VirtualPath| {
        if from.is_within(to) || folder && (moves || deep) && to.is_within(from) {
            let detail = "a folder cannot go into itself, nor replace one that it lies in";
            return Err(problem(StatusCode::FORBIDDEN, "denied", detail));
        }
        Ok(())
    };
    apart(from, &to)?;
    asked.has_folder(&to).await?;
    // By a link, or by two mounts, one place has two names: what is replaced would be what is copied.
    let places = (
        preconditions::located(asked, from).await?,
        preconditions::located(asked, &to).await?,
    );
    if let (Some(from), Some(to)) = &places
        && from.storage == to.storage
    {
        apart(&from.path, &to.path)?;
    }
    let there = asked.finished(&to).await?;
    let mut changes = vec![Change {
        path: &to,
        below: true,
        name: there.is_none(),
    }];
    if moves {
        changes.push(Change {
            path: from,
            below: true,
            name: true,
        });
    }
    preconditions::permit(asked, &changes).await?;
    if there.is_some() && !overwrite {
        let detail = "something is at the target already, and it is not to be replaced";
        return Err(problem(StatusCode::PRECONDITION_FAILED, "exists", detail));
    }
    let _working = asked.connection.work();
    carry_out(asked, (from, &source), (&to, there.as_ref()), (moves, deep, overwrite)).await?;
    Ok(response::empty(match there {
        Some(_) => StatusCode::NO_CONTENT,
        None => StatusCode::CREATED,
    }))
}

/// Files replace files in one step; whatever else is in the way goes once what comes is there.
async fn carry_out(
    asked: &RequestContext<'_>,
    (from, source): (&VirtualPath, &Attributes),
    (to, there): (&VirtualPath, Option<&Attributes>),
    (moves, deep, overwrite): (bool, bool, bool),
) -> Result<(), Refusal> {
    let is_file = |attributes: &Attributes| attributes.file_type != FileType::Folder;
    let in_one_step = is_file(source) && there.is_none_or(is_file);
    let in_the_way = !in_one_step && there.is_some();
    // What has come to a free name since is not replaced unasked.
    let replaces = in_one_step && overwrite;
    if !moves {
        if in_the_way {
            return copy_over(asked, from, to, (is_file(source), deep)).await;
        }
        return copy(asked, from, to, is_file(source), (replaces, deep)).await;
    }
    let place = preconditions::located(asked, from).await?;
    let moved = if in_the_way {
        replace(asked, (from, source), to, place.as_ref()).await
    } else {
        carry(asked, (from, source), to, replaces).await
    };
    if moved.is_ok() {
        preconditions::forget(asked.locks(), source, place.as_ref()).await;
    } else if !is_file(source) {
        // Some of it may have gone.
        preconditions::forget_missing(asked, from, place.as_ref()).await;
    }
    moved
}

async fn carry(
    asked: &RequestContext<'_>,
    (from, source): (&VirtualPath, &Attributes),
    to: &VirtualPath,
    overwrite: bool,
) -> Result<(), Refusal> {
    let moved = walker(asked).carry(from, source, to, overwrite).await;
    let failures = moved.map_err(|error| asked.refusal(&error))?;
    ended(asked, to, &failures)
}

/// What a task has done that the client's leaving does not end.
async fn outcome<T>(task: JoinHandle<Result<T, VfsError>>) -> Result<T, VfsError> {
    let broken = |_| Err(VfsError::Io("it ended without an answer; see the log".to_owned()));
    task.await.unwrap_or_else(broken)
}

/// A MOVE to the name of something else, which has another name until what replaces it is there, and then goes. Within a
/// storage all of this is done though the client leaves, and the locks on what is gone end too. What comes from another
/// storage is copied first, and does not come if the client leaves before.
async fn replace(
    asked: &RequestContext<'_>,
    (from, source): (&VirtualPath, &Attributes),
    to: &VirtualPath,
    place: Option<&StoragePath>,
) -> Result<(), Refusal> {
    let refused = |error| asked.refusal(&error);
    let aside = beside(to, "replaced")?;
    walker(asked).may_go(to, &aside).await.map_err(refused)?;
    let gone = asked.vfs.attributes(asked.session(), to, false).await;
    let gone = gone.map_err(refused)?;
    let there = preconditions::located(asked, to).await?;
    let within = place
        .zip(there.as_ref())
        .is_some_and(|(from, to)| from.storage == to.storage);
    if within {
        let (vfs, live, locks) = (asked.vfs.clone(), asked.live.clone(), asked.node().locks.clone());
        let (start, target, old) = (from.clone(), to.clone(), aside.clone());
        let (source, place) = (source.clone(), place.cloned());
        let replacing = tokio::spawn(async move {
            let (vfs, session) = (&vfs, live.session());
            let replaced = Walker { vfs, session }.replace(&start, &target, &old).await;
            if replaced.is_ok() {
                preconditions::forget(&*locks, &source, place.as_ref()).await;
                preconditions::forget(&*locks, &gone, there.as_ref()).await;
            }
            replaced
        });
        let failures = outcome(replacing).await.map_err(refused)?;
        return ended(asked, &aside, &failures);
    }
    let over = CopyOver {
        from: from.clone(),
        is_file: source.file_type != FileType::Folder,
        deep: true,
        to: to.clone(),
        beside: beside(to, "copying")?,
        aside: aside.clone(),
    };
    if walker(asked).may_copy_over(&over).await.map_err(refused)? {
        let (vfs, live, locks) = (asked.vfs.clone(), asked.live.clone(), asked.node().locks.clone());
        let source = source.clone();
        let (stays, left) = oneshot::channel();
        let moving = tokio::spawn(async move {
            let (vfs, session) = (&vfs, live.session());
            let moved = Walker { vfs, session }.carry_over(&over, &source, left).await;
            if matches!(moved, Ok((true, _))) {
                preconditions::forget(&*locks, &gone, there.as_ref()).await;
            }
            moved
        });
        let (_, failures) = outcome(moving).await.map_err(refused)?;
        drop(stays);
        return ended(asked, to, &failures);
    }
    // Who may not write under another name there.
    let put_aside = asked.vfs.rename(asked.session(), to, &aside, false).await;
    put_aside.map_err(refused)?;
    if let Err(refusal) = carry(asked, (from, source), to, false).await {
        // What came only in part keeps the name, and what was there its new one: nothing is lost.
        drop(asked.vfs.rename(asked.session(), &aside, to, false).await);
        return Err(refusal);
    }
    preconditions::forget(asked.locks(), &gone, there.as_ref()).await;
    remove(asked, &aside).await
}

/// Another name in the same folder, which says what is done with what has it.
fn beside(path: &VirtualPath, done: &str) -> Result<VirtualPath, Refusal> {
    let mut random = [0; 8];
    if aws_lc_rs::rand::fill(&mut random).is_err() {
        return Err(problem(
            StatusCode::INTERNAL_SERVER_ERROR,
            "random",
            "the random generator failed",
        ));
    }
    let name = format!(".{done}-{:016x}", u64::from_le_bytes(random));
    let folder = path.parent().unwrap_or_else(VirtualPath::root);
    folder
        .join(name.as_bytes())
        .map_err(|error| bad_request(&error.to_string()))
}

/// A COPY to the name of something else, which stays where the storage has no room for both, or the client leaves. For who
/// may not do under other names what this takes, it is removed first.
async fn copy_over(
    asked: &RequestContext<'_>,
    from: &VirtualPath,
    to: &VirtualPath,
    (is_file, deep): (bool, bool),
) -> Result<(), Refusal> {
    let refused = |error| asked.refusal(&error);
    let over = CopyOver {
        from: from.clone(),
        is_file,
        deep,
        to: to.clone(),
        beside: beside(to, "copying")?,
        aside: beside(to, "replaced")?,
    };
    if !walker(asked).may_copy_over(&over).await.map_err(refused)? {
        walker(asked).may_go(to, to).await.map_err(refused)?;
        remove(asked, to).await?;
        return copy(asked, from, to, is_file, (false, deep)).await;
    }
    let gone = asked.vfs.attributes(asked.session(), to, false).await;
    let gone = gone.map_err(refused)?;
    let there = preconditions::located(asked, to).await?;
    let (vfs, live, locks) = (asked.vfs.clone(), asked.live.clone(), asked.node().locks.clone());
    // What stays here goes with the request.
    let (stays, left) = oneshot::channel();
    let copying = tokio::spawn(async move {
        let (vfs, session) = (&vfs, live.session());
        let copied = Walker { vfs, session }.copy_over(&over, left).await;
        if copied.is_ok() {
            preconditions::forget(&*locks, &gone, there.as_ref()).await;
        }
        copied
    });
    let failures = outcome(copying).await.map_err(refused)?;
    drop(stays);
    ended(asked, to, &failures)
}

async fn copy(
    asked: &RequestContext<'_>,
    from: &VirtualPath,
    to: &VirtualPath,
    file: bool,
    (overwrite, deep): (bool, bool),
) -> Result<(), Refusal> {
    let refused = |error| asked.refusal(&error);
    if file {
        return walker(asked).copy_file(from, to, overwrite).await.map_err(refused);
    }
    let failures = walker(asked).copy_each(from, to, deep).await.map_err(refused)?;
    ended(asked, to, &failures)
}
