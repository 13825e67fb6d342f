//! Executes SFTP requests by calling the VFS and converting the results to replies.

use std::sync::Arc;

use argosy_model::clock::Clock;
use argosy_model::path::VirtualPath;
use argosy_protocol_core::error_log;
use argosy_protocol_core::space::Space;
use argosy_session::Session;
use argosy_util::error::Explain;
use argosy_vfs::{FsStats, LatestListing, OpenFile, OpenOptions, Vfs, VfsError};
use bytes::Bytes;
use futures_util::FutureExt;
use tokio::sync::Mutex;

use super::flow::ReadGuard;
use super::limits::{MAX_HANDLES, MAX_TRANSFER_BYTES};
use super::wire::{self, Reply, Request, Status};
use super::{extensions, listing, status};

/// The open file or folder that a handle refers to.
#[derive(Clone)]
pub(super) enum OpenHandle {
    File {
        file: Arc<OpenFile>,
        path: VirtualPath,
        writes: bool,
        appends: bool,
    },
    Folder(Arc<Mutex<listing::FolderReader>>),
}

/// The open files or folders that a request refers to.
#[derive(Default)]
pub(super) struct RequestHandles {
    /// The request's handle, or the source of a copy.
    pub(super) primary: Option<OpenHandle>,
    /// The destination of a copy.
    pub(super) destination: Option<OpenHandle>,
}

/// The outcome of a request.
pub(super) enum RequestOutcome {
    /// The reply to send.
    Reply(Reply),
    /// The request with this ID opened a file or folder, which still needs a handle.
    Opened(u32, OpenHandle),
}

/// State shared by all requests of a channel.
#[derive(Clone)]
pub(super) struct SftpContext {
    pub(super) vfs: Vfs,
    pub(super) session: Arc<Session>,
    pub(super) clock: Clock,
    pub(super) link_first: bool,
    pub(super) latest_listing: Arc<LatestListing>,
    /// The file whose content has been refused since the last request with a path.
    pub(super) refused_upload: Arc<parking_lot::Mutex<Option<VirtualPath>>>,
}

pub(super) type RequestResult = Result<RequestOutcome, VfsError>;

/// Executes one request. For CLOSE, the entry in `handles` has already been removed from the handle table.
pub(super) async fn execute(
    context: SftpContext,
    id: u32,
    request: Request,
    handles: RequestHandles,
    read_guard: Option<ReadGuard>,
) -> RequestOutcome {
    let keeps_listing = match request {
        Request::Opendir { .. } | Request::Readdir { .. } | Request::Lstat { .. } => true,
        Request::Close { .. } => matches!(handles.primary, Some(OpenHandle::Folder(_))),
        _ => false,
    };

    let upload = match (&request, &handles.primary) {
        (Request::Close { .. }, Some(OpenHandle::File { path, writes: true, .. })) => Some(path.clone()),
        _ => None,
    };

    let result = if let Err(reason) = context.session.check() {
        Err(VfsError::Revoked(reason))
    } else {
        match request {
            Request::Read { .. }
            | Request::Write { .. }
            | Request::Fstat { .. }
            | Request::Fsetstat { .. }
            | Request::Fsync { .. }
            | Request::Fstatvfs { .. }
            | Request::Readdir { .. }
            | Request::Close { .. } => execute_handle_request(&context, id, request, handles.primary).await,
            Request::Extended(extended) => extensions::execute(&context, id, extended, handles).boxed().await,
            other => execute_path_request(&context, id, other).boxed().await,
        }
    };

    if upload.is_some() && matches!(result, Err(VfsError::Forbidden(_))) {
        *context.refused_upload.lock() = upload;
    }

    drop(read_guard);
    if !keeps_listing {
        context.latest_listing.forget();
    }

    result.unwrap_or_else(|error| RequestOutcome::Reply(error_reply(id, &error, &context)))
}

/// Builds the status reply for a failed request, and logs the error if it is a storage failure.
fn error_reply(id: u32, error: &VfsError, context: &SftpContext) -> Reply {
    error_log::log_storage_error(error, &context.session);
    let (code, text) = status::from_error(error);
    wire::status(id, code, &text)
}

/// Builds the reply for an invalid handle.
pub(super) fn no_such_handle(id: u32) -> Reply {
    wire::status(id, Status::Failure, "invalid handle")
}

/// Builds the reply for an open request that would exceed the handle limit.
pub(super) fn too_many_handles(id: u32) -> Reply {
    let text = format!("too many open files and folders: the limit is {MAX_HANDLES} per channel");
    wire::status(id, Status::Failure, &text)
}

pub(super) fn ok(id: u32) -> RequestOutcome {
    RequestOutcome::Reply(wire::status(id, Status::Ok, "Success"))
}

async fn execute_handle_request(
    context: &SftpContext,
    id: u32,
    request: Request,
    open: Option<OpenHandle>,
) -> RequestResult {
    match (request, open) {
        (Request::Readdir { .. }, Some(OpenHandle::Folder(folder))) => readdir(context, id, &folder).await,
        (Request::Close { .. }, Some(OpenHandle::Folder(_))) => Ok(ok(id)),
        (Request::Close { .. }, Some(OpenHandle::File { file, .. })) => close(id, file).await,
        (Request::Write { .. }, Some(OpenHandle::File { writes: false, .. })) => {
            Err(VfsError::Unsupported("the file was not opened for writing".into()))
        }
        (request, Some(OpenHandle::File { file, path, .. })) => {
            execute_file_request(context, id, request, &file, &path).await
        }
        (_, Some(OpenHandle::Folder(_))) => Err(VfsError::IsFolder),
        (_, None) => Ok(RequestOutcome::Reply(no_such_handle(id))),
    }
}

async fn execute_file_request(
    context: &SftpContext,
    id: u32,
    request: Request,
    file: &OpenFile,
    path: &VirtualPath,
) -> RequestResult {
    match request {
        Request::Read { offset, length, .. } => {
            let length = length.min(MAX_TRANSFER_BYTES) as usize;
            let chunk = file.read_chunk(offset, length).await?;
            // An empty result for a zero-length read does not mean EOF.
            Ok(RequestOutcome::Reply(if chunk.is_empty() && length > 0 {
                wire::status(id, Status::Eof, "End of file")
            } else {
                let head = wire::data_header(id, chunk.len());
                Reply::Data(chunk.with_header(&head))
            }))
        }
        Request::Write { offset, chunk, .. } => {
            file.write_at(offset, chunk).await?;
            Ok(ok(id))
        }
        Request::Fstat { .. } => {
            let attributes = file.attributes().await?;
            Ok(RequestOutcome::Reply(wire::attributes(
                id,
                &listing::to_wire(&attributes),
            )))
        }
        Request::Fsetstat { attributes, .. } => {
            file.set_attributes(&listing::to_change(&attributes)).await?;
            Ok(ok(id))
        }
        Request::Fsync { .. } => {
            file.sync().await?;
            Ok(ok(id))
        }
        Request::Fstatvfs { .. } => {
            let space = Space::at(&context.vfs, &context.session, path).await?.statvfs();
            Ok(RequestOutcome::Reply(statvfs_reply(id, &space)))
        }
        _ => Err(VfsError::NotFolder),
    }
}

/// Commits the file. Once started, the commit completes even if the connection is lost.
async fn close(id: u32, file: Arc<OpenFile>) -> RequestResult {
    let Some(file) = Arc::into_inner(file) else {
        return Err(VfsError::Io("a closed file is still in use".into()));
    };
    let pending_download = file.pending_download();
    file.commit().await?;
    if let Some(pending_download) = pending_download {
        pending_download.confirm();
    }
    Ok(ok(id))
}

/// Commits a file that was open for writing when its client logged out. The file's event reports the outcome.
///
/// A partial rewrite is interrupted instead, because a cancelled `scp` also logs out.
pub(super) async fn publish_unclosed(context: &SftpContext, open: OpenHandle) {
    if let OpenHandle::File { file, writes: true, .. } = open
        && !file.is_partial_rewrite()
        && let Some(file) = Arc::into_inner(file)
        && let Err(error) = file.commit().await
    {
        error_log::log_storage_error(&error, &context.session);
    }
}

async fn readdir(context: &SftpContext, id: u32, folder: &Mutex<listing::FolderReader>) -> RequestResult {
    let names = folder.lock().await.next_batch(context.clock.now()).await?;
    Ok(RequestOutcome::Reply(if names.is_empty() {
        wire::status(id, Status::Eof, "End of file")
    } else {
        wire::names(id, &names)
    }))
}

pub(super) fn parse_path(context: &SftpContext, raw_path: &Bytes) -> Result<VirtualPath, VfsError> {
    VirtualPath::resolve(&context.session.start_folder(), raw_path)
        .map_err(|error| VfsError::InvalidName(error.explain()))
}

async fn execute_path_request(context: &SftpContext, id: u32, request: Request) -> RequestResult {
    let vfs = &context.vfs;
    let session = &context.session;

    // Paramiko ignores the errors of WRITE and CLOSE, and checks only the size. That of an earlier file could match.
    let refused = context.refused_upload.lock().take();
    if let Some(refused) = refused
        && let Request::Stat { path } = &request
        && parse_path(context, path)? == refused
    {
        return Err(VfsError::Forbidden(
            "the upload of this file has just been refused".into(),
        ));
    }

    match request {
        Request::Stat { path } => stat(context, id, &path, true).await,
        Request::Lstat { path } => stat(context, id, &path, false).await,
        Request::Realpath { path } => {
            let path = Bytes::copy_from_slice(parse_path(context, &path)?.as_bytes());
            Ok(RequestOutcome::Reply(wire::names(id, &[listing::bare_name(path)])))
        }
        Request::Readlink { path } => {
            let target = vfs.read_link(session, &parse_path(context, &path)?).await?;
            Ok(RequestOutcome::Reply(wire::names(id, &[listing::bare_name(target)])))
        }
        Request::Statvfs { path } => {
            let space = Space::at(vfs, session, &parse_path(context, &path)?).await?.statvfs();
            Ok(RequestOutcome::Reply(statvfs_reply(id, &space)))
        }
        Request::Opendir { path } => {
            let path = parse_path(context, &path)?;
            let listing = context.latest_listing.list(vfs, session, &path).await?;
            let attributes = vfs.attributes(session, &path, true).await?;
            let folder = listing::FolderReader::new(listing, &attributes, session.account(), context.clock.now());
            Ok(RequestOutcome::Opened(
                id,
                OpenHandle::Folder(Arc::new(Mutex::new(folder))),
            ))
        }
        Request::Open {
            path,
            flags,
            attributes,
        } => {
            let options = open_options(flags, attributes.permissions);
            // Otherwise an upload into a missing folder would create a file with the folder's name.
            if options.create && path.ends_with(b"/") {
                return Err(VfsError::IsFolder);
            }

            let path = parse_path(context, &path)?;
            let handle = OpenHandle::File {
                file: Arc::new(open_file(context, &path, &options).await?),
                path,
                writes: options.write,
                appends: options.append,
            };
            Ok(RequestOutcome::Opened(id, handle))
        }
        Request::Unknown => Ok(RequestOutcome::Reply(wire::status(
            id,
            Status::OpUnsupported,
            "Operation unsupported",
        ))),
        change => execute_path_change(context, change).await.map(|()| ok(id)),
    }
}

async fn execute_path_change(context: &SftpContext, request: Request) -> Result<(), VfsError> {
    let vfs = &context.vfs;
    let session = &context.session;

    match request {
        Request::Setstat { path, attributes } => {
            let change = listing::to_change(&attributes);
            vfs.set_attributes(session, &parse_path(context, &path)?, &change).await
        }
        Request::Remove { path } => vfs.remove(session, &parse_path(context, &path)?).await,
        Request::Mkdir { path, attributes } => {
            let mode = attributes.permissions.map(|bits| bits & 0o7777);
            vfs.create_folder(session, &parse_path(context, &path)?, mode).await
        }
        Request::Rmdir { path } => vfs.remove_folder(session, &parse_path(context, &path)?).await,
        Request::Rename { from, to } => {
            vfs.rename_or_move(session, &parse_path(context, &from)?, &parse_path(context, &to)?, false)
                .await
        }
        Request::PosixRename { from, to } => {
            vfs.rename_or_move(session, &parse_path(context, &from)?, &parse_path(context, &to)?, true)
                .await
        }
        Request::Symlink { target, link } if context.link_first => {
            vfs.create_symlink(session, &link, &parse_path(context, &target)?).await
        }
        Request::Symlink { target, link } => vfs.create_symlink(session, &target, &parse_path(context, &link)?).await,
        Request::Hardlink { existing, link } => {
            vfs.create_hard_link(session, &parse_path(context, &existing)?, &parse_path(context, &link)?)
                .await
        }
        _ => Err(VfsError::Unsupported("the request does not modify a path".into())),
    }
}

async fn stat(context: &SftpContext, id: u32, path: &Bytes, follow: bool) -> RequestResult {
    let path = parse_path(context, path)?;
    let attributes = if follow {
        context.vfs.attributes(&context.session, &path, true).await?
    } else {
        context
            .latest_listing
            .lstat(&context.vfs, &context.session, &path)
            .await?
    };
    Ok(RequestOutcome::Reply(wire::attributes(
        id,
        &listing::to_wire(&attributes),
    )))
}

/// Opens a file. As with open(2), a file can be created without write access, which paramiko does for the mode `x`.
async fn open_file(context: &SftpContext, path: &VirtualPath, options: &OpenOptions) -> Result<OpenFile, VfsError> {
    let vfs = &context.vfs;
    let session = &context.session;
    if options.write || !options.create {
        return vfs.open(session, path, options).await;
    }
    if options.exclusive || matches!(vfs.attributes(session, path, true).await, Err(VfsError::NotFound)) {
        let create = OpenOptions {
            write: true,
            exclusive: true,
            ..options.clone()
        };
        match vfs.open(session, path, &create).await {
            Err(VfsError::Exists) if !options.exclusive => {}
            created => return created,
        }
    }
    let existing = OpenOptions {
        create: false,
        ..options.clone()
    };
    vfs.open(session, path, &existing).await
}

fn open_options(flags: u32, permissions: Option<u32>) -> OpenOptions {
    let has = |flag| flags & flag != 0;
    let append = has(wire::open::APPEND);
    let write = has(wire::open::WRITE) || append;
    OpenOptions {
        read: has(wire::open::READ) || !write,
        write,
        append,
        create: has(wire::open::CREAT),
        truncate: write && has(wire::open::TRUNC),
        exclusive: has(wire::open::CREAT) && has(wire::open::EXCL),
        mode: permissions.map(|bits| bits & 0o7777),
        ..OpenOptions::default()
    }
}

fn statvfs_reply(id: u32, space: &FsStats) -> Reply {
    wire::numbers(
        id,
        &[
            space.bsize,
            space.frsize,
            space.blocks,
            space.bfree,
            space.bavail,
            space.files,
            space.ffree,
            space.favail,
            space.fsid,
            // Only ST_RDONLY and ST_NOSUID have a meaning in the protocol.
            space.flag & 3,
            space.namemax,
        ],
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_open_flags_like_openssh() {
        use wire::open::*;
        let base = OpenOptions::default();
        let write = OpenOptions {
            write: true,
            ..base.clone()
        };
        for (flags, expected) in [
            (
                READ,
                OpenOptions {
                    read: true,
                    ..base.clone()
                },
            ),
            (
                0,
                OpenOptions {
                    read: true,
                    ..base.clone()
                },
            ),
            (
                READ | CREAT | TRUNC,
                OpenOptions {
                    read: true,
                    create: true,
                    ..base.clone()
                },
            ),
            (WRITE, write.clone()),
            (
                READ | WRITE,
                OpenOptions {
                    read: true,
                    ..write.clone()
                },
            ),
            (
                WRITE | CREAT | TRUNC,
                OpenOptions {
                    create: true,
                    truncate: true,
                    ..write.clone()
                },
            ),
            (
                WRITE | CREAT | EXCL,
                OpenOptions {
                    create: true,
                    exclusive: true,
                    ..write.clone()
                },
            ),
            (WRITE | EXCL, write.clone()),
            (
                WRITE | APPEND,
                OpenOptions {
                    append: true,
                    ..write.clone()
                },
            ),
            (
                APPEND | CREAT,
                OpenOptions {
                    append: true,
                    create: true,
                    ..write.clone()
                },
            ),
        ] {
            assert_eq!(open_options(flags, None), expected, "{flags:#x}");
        }
        assert_eq!(open_options(WRITE, Some(0o100_640)).mode, Some(0o640));
    }
}
