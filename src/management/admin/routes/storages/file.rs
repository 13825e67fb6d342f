//! Renames, moves, deletes, downloads and uploads one file of a storage.
//!
//! [`files::check`] authorizes each operation, and the VFS carries it out. Each has an event, also if it is refused.

use std::sync::Arc;

use argosy_api::stored_files::{
    ChangedFile, DeleteFile, DownloadFile, GetStoredFile, MoveFile, StoredFile, TakenNames, UploadFile,
};
use argosy_api::{Problem, ProblemCode};
use argosy_catalog::rules::files::{self, FileAccess};
use argosy_events::{AdminRequest, Event, HandledFile};
use argosy_model::catalog::folders::{FolderUse, Role};
use argosy_model::catalog::{Pattern, StoragePath, TransferMode, View, actor_rights};
use argosy_model::path::windows;
use argosy_util::error::Message;
use argosy_util::percent;
use argosy_vfs::{AdminFiles, ByteStream, FileUpload, VfsError};
use axum::body::{Body, HttpBody};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use http::header;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::request::dispatch::{Call, Route, raw_route, route};
use crate::request::options::find;
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Maximum number of transfers whose patterns a response lists.
const MAX_LISTED_TRANSFERS: usize = 20;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(show),
        route(relocate),
        route(delete),
        raw_route(download),
        route(upload),
    ]
}

pub(super) fn admin_files(api: &AdminApi) -> Result<&AdminFiles, Problem> {
    let missing = || Problem::failed("this node serves no files");
    api.admin_files.as_ref().ok_or_else(missing)
}

/// Starts the description of a request about the file at `location`, which is to be moved if there is a `target`.
pub(super) fn describe(call: &Call, location: StoragePath, target: Option<StoragePath>) -> HandledFile {
    let view = call.node.view();
    let tenant = view.tenant_at(&location);
    let stays_in_tenant = target.as_ref().is_none_or(|target| view.tenant_at(target) == tenant);

    let mut file = HandledFile::new(location);
    if stays_in_tenant && call.caller.rights.covers(tenant.as_ref()) {
        file.tenant = tenant;
    }
    if let Some(target) = target {
        file.target_storage = Some(target.storage);
        file.target = Some(target.path);
    }
    file
}

pub(super) fn check(
    api: &AdminApi,
    caller: &Caller,
    file: &StoragePath,
    access: FileAccess<'_>,
) -> Result<(), Problem> {
    files::check(&api.node.view(), &caller.actor, &caller.rights, file, access)
        .map_err(|refusal| Problem::from_error(ProblemCode::Forbidden, &refusal))
}

/// Authorizes `access` to `file` against the latest committed state.
pub(super) async fn authorize(call: &Call, file: &HandledFile, access: FileAccess<'_>) -> Result<(), Problem> {
    call.confirm_role().await?;

    let view = call.view();
    find(&view.storages, &file.storage)?;
    find(&view.storages, &file.final_location().storage)?;

    check(call, &call.caller, &file.location(), access)
}

/// Converts the failure to `verb` the file at `location`.
pub(super) fn to_problem(verb: &str, location: &StoragePath, error: &VfsError) -> Problem {
    let code = match error {
        VfsError::NotFound | VfsError::NotFolder => ProblemCode::NotFound,
        VfsError::Exists => ProblemCode::PreconditionFailed,
        VfsError::Forbidden(_) | VfsError::StorageDenied(_) => ProblemCode::Forbidden,
        VfsError::Limit(_) | VfsError::QuotaExceeded(_) | VfsError::Full => ProblemCode::TooLarge,
        VfsError::IsFolder
        | VfsError::InvalidName(_)
        | VfsError::Unsupported(_)
        | VfsError::Infected { .. }
        | VfsError::Undecryptable(_) => ProblemCode::Invalid,
        VfsError::OutOfMount => return Problem::new(ProblemCode::Invalid, "the path leads through a symbolic link"),
        _ => ProblemCode::NodeOperationFailed,
    };
    Problem::from_error(code, &Message::caused(format!("cannot {verb} {location}"), error))
}

/// Records the event that `to_event` makes of a request and its `result`, and returns that result.
pub(super) async fn record<T>(
    call: &Call,
    file: &HandledFile,
    result: Result<T, Problem>,
    to_event: fn(AdminRequest, Box<HandledFile>) -> Event,
) -> Result<T, Problem> {
    let event = to_event(call.caller.audit(&result), Box::new(file.clone()));
    let recorded = match &call.admin_files {
        Some(files) => files.record(event).boxed().await,
        None => Ok(()),
    };

    let value = result?;
    recorded.map_err(|error| Problem::new(ProblemCode::OutcomeUnknown, error))?;
    Ok(value)
}

pub(super) fn changed(call: &Call, file: HandledFile) -> ChangedFile {
    let view = call.view();
    let location = file.final_location();
    let pending = file.pending.into_iter().map(|next| next.transfer);

    ChangedFile {
        location,
        tracking_id: file.tracking.map(|tracking| tracking.id),
        pending: pending.filter(|name| view.transfers.contains_key(name)).collect(),
    }
}

async fn show(call: Call, GetStoredFile { name, file }: GetStoredFile) -> Result<StoredFile, Problem> {
    let view = call.view();
    let id = find(&view.storages, &name)?.id;
    let location = StoragePath::new(&name, &file.path);
    check(&call, &call.caller, &location, FileAccess::Inspect)?;

    let mut file = HandledFile::new(location.clone());
    let found = admin_files(&call)?.look_up(&mut file).boxed().await;
    let found = found.map_err(|error| to_problem("find the file", &location, &error));
    call.node.journal.record_for(
        Some(id),
        Event::StorageListed {
            request: call.caller.audit(&found),
            storage: name,
            folder: location.path.to_string(),
        },
    );

    let found = found?;
    Ok(StoredFile {
        size: found.size,
        modified: found.modified,
        tracking_id: file.tracking.map(|tracking| tracking.id),
        transfers: taken_names(&view, &location),
    })
}

/// Returns the patterns of the transfers that take files from the folder of `file`.
fn taken_names(view: &View, file: &StoragePath) -> Vec<TakenNames> {
    let folder = FolderUse {
        role: Role::Source,
        folder: StoragePath::new(&file.storage, &file.path.parent().unwrap_or_default()),
        is_recursive: false,
    };
    let texts = |patterns: &[Pattern]| Vec::from_iter(patterns.iter().map(|pattern| pattern.source().to_owned()));

    view.folder_sharers(&folder, &[Role::Source])
        .filter_map(|user| view.transfers.get(&user.key.name))
        .filter(|transfer| transfer.spec.mode == TransferMode::Deliver)
        .take(MAX_LISTED_TRANSFERS)
        .map(|transfer| TakenNames {
            transfer: transfer.name.clone(),
            include: texts(&transfer.spec.source.include),
            exclude: texts(&transfer.spec.source.exclude),
            regex: transfer.spec.source.regex.clone(),
        })
        .collect()
}

async fn relocate(call: Call, MoveFile { name, file, to }: MoveFile) -> Result<ChangedFile, Problem> {
    let from = StoragePath::new(&name, &file.path);
    let to = StoragePath::new(to.storage.as_ref().unwrap_or(&name), &to.path);
    let mut file = describe(&call, from.clone(), Some(to.clone()));

    let result = async {
        let failed = |error| to_problem(&format!("move {from} to"), &to, &error);
        authorize(&call, &file, FileAccess::Inspect).await?;

        let files = admin_files(&call)?;
        let owners = files.owners(&from).boxed().await.map_err(failed)?;
        let access = FileAccess::Move {
            to: &to,
            owners: &owners,
        };
        authorize(&call, &file, access).await?;

        files.relocate(&mut file).boxed().await.map_err(failed)
    }
    .await;

    let to_event: fn(AdminRequest, Box<HandledFile>) -> Event =
        if from.storage == to.storage && from.path.parent() == to.path.parent() {
            |request, file| Event::AdminFileRenamed { request, file }
        } else {
            |request, file| Event::AdminFileMoved { request, file }
        };
    record(&call, &file, result, to_event).await?;
    Ok(changed(&call, file))
}

async fn delete(call: Call, DeleteFile { name, file }: DeleteFile) -> Result<ChangedFile, Problem> {
    let location = StoragePath::new(&name, &file.path);
    let mut file = describe(&call, location.clone(), None);

    let result = async {
        authorize(&call, &file, FileAccess::Delete).await?;

        let deleted = admin_files(&call)?.delete(&mut file).boxed().await;
        deleted.map_err(|error| to_problem("delete", &location, &error))
    }
    .await;

    record(&call, &file, result, |request, file| Event::AdminFileDeleted {
        request,
        file,
    })
    .await?;
    Ok(changed(&call, file))
}

async fn download(call: Call, DownloadFile { name, file }: DownloadFile) -> Result<Response, Problem> {
    let location = StoragePath::new(&name, &file.path);
    let mut file = describe(&call, location.clone(), None);

    let result = async {
        authorize(&call, &file, FileAccess::Content).await?;

        let opened = admin_files(&call)?.download(&mut file).boxed().await;
        opened.map_err(|error| to_problem("download", &location, &error))
    }
    .await;
    let content = record(&call, &file, result, |request, file| Event::AdminFileDownloaded {
        request,
        file,
    })
    .await?;

    let file_name = location.path.file_name().unwrap_or_default().to_vec();
    Ok(attachment(&call, location, &file_name, content))
}

/// Returns the response that sends `content`, which is that of the file at `location`.
pub(super) fn attachment(call: &Call, location: StoragePath, file_name: &[u8], content: ByteStream) -> Response {
    let file_name = windows::sanitize(file_name);
    let disposition = format!("attachment; filename*=UTF-8''{}", percent::encode_bytes(&file_name));
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, disposition),
    ];
    (headers, send(limit(call, location, content))).into_response()
}

async fn upload(
    call: Call,
    UploadFile {
        name, file, options, ..
    }: UploadFile,
) -> Result<ChangedFile, Problem> {
    let location = StoragePath::new(&name, &file.path);
    let mut file = describe(&call, location.clone(), None);

    let result = async {
        authorize(&call, &file, FileAccess::Upload).await?;

        let (content, size) = receive(call.take_content())?;
        let upload = FileUpload {
            content: limit(&call, location.clone(), content),
            size,
            replace: options.replace,
        };
        let sender = call.caller.to_string();

        let stored = admin_files(&call)?.upload(&mut file, &sender, upload).boxed().await;
        stored.map_err(|error| to_problem("upload", &location, &error))
    }
    .await;

    record(&call, &file, result, |request, file| Event::AdminFileUploaded {
        request,
        file,
    })
    .await?;
    Ok(changed(&call, file))
}

/// Returns the content of a request, and its announced size.
fn receive(body: Body) -> Result<(ByteStream, u64), Problem> {
    let size = HttpBody::size_hint(&body).exact();
    let size = size.ok_or_else(|| Problem::malformed("an upload needs the header `Content-Length`"))?;
    if size > limits::MAX_CONTENT_BYTES {
        let detail = format!("the file exceeds the limit of {} bytes", limits::MAX_CONTENT_BYTES);
        return Err(Problem::new(ProblemCode::TooLarge, detail));
    }

    let content = body
        .into_data_stream()
        .map_err(|_| VfsError::Io("the client did not send the whole file".into()));
    Ok((content.boxed(), size))
}

/// The content of a file on its way to or from an administrator.
struct LimitedContent {
    api: Arc<AdminApi>,
    caller: Caller,
    location: StoragePath,
    content: ByteStream,
    deadline: Instant,
}

impl LimitedContent {
    async fn next_chunk(mut self) -> Result<Option<(Bytes, Self)>, VfsError> {
        let too_slow = || VfsError::Io("the file has stalled, or has taken more than an hour".into());
        let now = Instant::now();
        if now >= self.deadline {
            return Err(too_slow());
        }

        let chunk = timeout_at(now + limits::CONTENT_IDLE_DEADLINE, self.content.next()).await;
        let chunk = chunk.map_err(|_| too_slow())?.transpose()?;

        let rights = actor_rights(&self.api.node.view(), &self.caller.actor, self.api.node.clock.now());
        let has_same_rights = rights.is_ok_and(|rights| rights == self.caller.rights);
        if !has_same_rights || check(&self.api, &self.caller, &self.location, FileAccess::Content).is_err() {
            return Err(VfsError::Forbidden("your rights have just changed".into()));
        }

        Ok(chunk.map(|chunk| (chunk, self)))
    }
}

/// Makes `content` fail if it stalls, if it takes too long, or if the caller loses the access to `location`.
fn limit(call: &Call, location: StoragePath, content: ByteStream) -> ByteStream {
    let limited = LimitedContent {
        api: call.api.clone(),
        caller: call.caller.clone(),
        location,
        content,
        deadline: Instant::now() + limits::CONTENT_DEADLINE,
    };
    stream::try_unfold(limited, LimitedContent::next_chunk).boxed()
}

/// Reads `content` in a task of its own, so that a client that stops reading does not keep the file open.
fn send(mut content: ByteStream) -> Body {
    // `None` marks the end of the file. A channel that closes without it fails the response.
    let (sender, receiver) = mpsc::channel::<Option<Bytes>>(1);
    argosy_util::task::spawn(async move {
        loop {
            let chunk = match content.next().await.transpose() {
                Ok(chunk) => chunk,
                Err(error) => {
                    tracing::warn!(%error, "failed to send a file to an administrator");
                    return;
                }
            };

            let is_last = chunk.is_none();
            if sender.send_timeout(chunk, limits::CONTENT_IDLE_DEADLINE).await.is_err() || is_last {
                return;
            }
        }
    });

    Body::from_stream(stream::try_unfold(receiver, |mut receiver| async move {
        match receiver.recv().await {
            Some(chunk) => Ok(chunk.map(|chunk| (chunk, receiver))),
            None => Err(std::io::Error::other("the download was interrupted")),
        }
    }))
}
