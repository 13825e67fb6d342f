//! Single-path operations: get and set attributes, create and remove folders, and remove files.
//!
//! Renaming and linking are in `rename_link`. Everything here runs on the pool.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use rustix::fs::{AtFlags, OFlags};
use rustix::io::Errno;

use super::resolve::{OpContext, ResolvedPath};
use super::staged::{Stage, StagedUpload, partial};
use super::sys::{self, client_mode, map_errno};
use crate::file::not_writable;
use crate::{AttributeChange, Attributes, FileType, MountedPath, StorageError};

/// Default mode of a new folder.
const FOLDER_MODE: u32 = 0o755;

/// Returns the session's active staged upload at this path, if any.
pub(super) fn own_upload(context: &OpContext, resolved: &ResolvedPath) -> Option<Arc<StagedUpload>> {
    let upload = context
        .posix
        .uploads
        .get(context.caller.client, &resolved.mounted.storage.name, &resolved.rel);
    let current = resolved.stat.as_ref().map(|stat| stat.metadata.identity);
    upload.filter(|staged| {
        let state = staged.read();
        // An undecided rewrite belongs to its original, which may no longer have this name.
        state.stage == Stage::Active && (!staged.is_undecided() || state.replaced == current)
    })
}

/// Makes the session's undecided rewrite at this path an edit, before the session uses the file in another way.
pub(super) fn apply_own_rewrite(context: &OpContext, resolved: &ResolvedPath) -> Result<(), StorageError> {
    own_upload(context, resolved).map_or(Ok(()), |staged| staged.apply_rewrite(context))
}

/// Returns the attributes of a resolved path.
pub(super) fn attributes_at(context: &OpContext, resolved: &ResolvedPath) -> Result<Attributes, StorageError> {
    if resolved.path != resolved.mounted.path {
        context.caller.policy.authorize_stat(&resolved.path)?;
    }
    if let Some(staged) = own_upload(context, resolved) {
        return staged.attributes();
    }
    if let Some(stat) = &resolved.stat {
        return Ok(stat.metadata.attributes.clone());
    }
    match partial::visible_at(context, resolved)? {
        Some(upload) => Ok(upload.metadata.attributes),
        None => Err(StorageError::NotFound),
    }
}

/// Changes attributes by path, following a final symbolic link if `follow` is set. For the session's own upload, the
/// write permission is enough.
pub(super) fn set_attributes(
    context: &OpContext,
    mounted: MountedPath,
    change: &AttributeChange,
    follow: bool,
) -> Result<(), StorageError> {
    let resolved = context.resolve(mounted, follow)?;

    let mut staged = own_upload(context, &resolved);
    // A rewrite that has changed nothing yet is affected only by a new size.
    let size = resolved.stat.as_ref().map(|stat| stat.metadata.attributes.size);
    if change.size.is_none() || change.size == size {
        staged = staged.filter(|staged| !staged.is_undecided() || staged.has_deferred_changes());
    }

    let (change, file_type) = match &resolved.stat {
        Some(stat) if staged.is_none() => {
            let Attributes { size, file_type, .. } = stat.metadata.attributes;
            (without_unchanged_size(change, size), file_type)
        }
        _ => (change.clone(), FileType::File),
    };

    let change = &AttributeChange {
        mode: change
            .mode
            .map(|mode| context.keep_group_access(&resolved.path, file_type, mode)),
        ..change
    };

    if let Some(size) = change.size {
        context.caller.policy.check_upload_size(size)?;
        context.caller.check_file_filters(&resolved)?;
    }

    if let Some(staged) = staged {
        context.caller.authorize(Operation::Write, &resolved).or_else(|error| {
            context
                .caller
                .authorize(Operation::Overwrite, &resolved)
                .map_err(|_| error)
        })?;
        if staged.set_rewrite_attributes(context, change)? {
            return Ok(());
        }
        if !staged.is_edit() {
            return staged.set_attributes(change);
        }
    }

    context.caller.authorize_attributes(&resolved, change)?;
    let access = match (resolved.stat()?.metadata.attributes.file_type, change.size) {
        (FileType::File, Some(_)) => OFlags::RDWR,
        (FileType::Folder, Some(_)) => return Err(StorageError::IsFolder),
        (FileType::File | FileType::Folder, None) => OFlags::RDONLY,
        (FileType::Link, _) if !follow => return set_link_attributes(&resolved, change),
        _ => {
            return Err(StorageError::Unsupported(
                "attributes can only be set on files and folders".into(),
            ));
        }
    };

    let stat = resolved.stat()?;
    if let Some(mode) = change.mode
        && stat.metadata.attributes.mode & 0o400 == 0
    {
        // The entry cannot be opened with the mode that another program has given it.
        sys::os::set_mode(
            stat,
            resolved.parent_fd()?,
            resolved.name_or_dot(),
            client_mode(mode, file_type),
        )
        .map_err(|errno| map_errno("changing the mode", errno))?;
    }

    let fd = resolved
        .root
        .open_at(
            &resolved.rel,
            access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY,
            0,
        )
        .map_err(|errno| map_errno("opening the file to change its attributes", errno))?;
    if let Some(size) = change.size {
        context.keep_edited(&resolved, &fd, size..u64::MAX)?;
        rustix::fs::ftruncate(&fd, size).map_err(|errno| map_errno("changing the size", errno))?;
    }

    sys::set_attributes(&fd, change)?;
    match change.size {
        Some(_) => context.sync_resized_file(&resolved.mounted.storage, &fd),
        None => Ok(()),
    }
}

/// Drops the size from `change` if it equals the current size.
///
/// Clients that set a time or mode send all other attributes back unchanged. That must not count as truncating a file
/// or be rejected for a folder.
fn without_unchanged_size(change: &AttributeChange, current_size: u64) -> AttributeChange {
    AttributeChange {
        size: change.size.filter(|size| *size != current_size),
        ..change.clone()
    }
}

/// Changes the attributes of a symbolic link itself. Linux supports only changing its times.
fn set_link_attributes(resolved: &ResolvedPath, change: &AttributeChange) -> Result<(), StorageError> {
    if change.size.is_some() || change.mode.is_some() {
        return Err(StorageError::Unsupported(
            "cannot set the size or mode of a symbolic link".into(),
        ));
    }
    sys::set_link_attributes(resolved.parent_fd()?, resolved.name(), change)
}

pub(super) fn create_folder(context: &OpContext, mounted: MountedPath, mode: Option<u32>) -> Result<(), StorageError> {
    let resolved = context.resolve_entry(Operation::MakeFolder, mounted, StorageError::Exists)?;
    if resolved.stat.is_some() || own_upload(context, &resolved).is_some() {
        return Err(StorageError::Exists);
    }
    let mode = context.keep_group_access(&resolved.path, FileType::Folder, mode.unwrap_or(FOLDER_MODE));
    rustix::fs::mkdirat(
        resolved.parent_fd()?,
        resolved.name(),
        client_mode(mode, FileType::Folder),
    )
    .map_err(|errno| map_errno("creating the folder", errno))?;
    context.sync_parent(&resolved)
}

/// Removes an empty folder.
///
/// A folder that is the target of an upload on this node counts as not empty even though the upload is not yet visible,
/// because the upload could not be published otherwise.
pub(super) fn remove_folder(context: &OpContext, mounted: MountedPath) -> Result<(), StorageError> {
    let operation = Operation::RemoveFolder;
    let resolved = context.resolve_entry(operation, mounted, StorageError::Denied(operation))?;
    if resolved.stat()?.metadata.attributes.file_type != FileType::Folder {
        return Err(StorageError::NotFolder);
    }
    // Resumable uploads outlive their folder.
    let mut uploads = context
        .posix
        .uploads
        .below(&resolved.mounted.storage, &resolved.rel)
        .into_iter();
    if uploads.any(|staged| staged.resumable().is_none()) {
        return Err(StorageError::NotEmpty);
    }
    match rustix::fs::unlinkat(resolved.parent_fd()?, resolved.name(), AtFlags::REMOVEDIR) {
        Err(Errno::EXIST) => Err(StorageError::NotEmpty),
        Err(errno) => Err(map_errno("removing the folder", errno)),
        Ok(()) => {
            partial::remove_retained_in(context, &resolved);
            context.sync_parent(&resolved)
        }
    }
}

/// Removes a file or link. For the session's own upload or a partial upload, removes the staged file.
///
/// Returns the size of a published file.
pub(super) fn remove(context: &OpContext, mounted: MountedPath) -> Result<Option<u64>, StorageError> {
    let resolved = context.resolve_entry(Operation::Delete, mounted, StorageError::IsFolder)?;
    apply_own_rewrite(context, &resolved)?;
    let own = own_upload(context, &resolved);
    if let Some(staged) = &own {
        staged.discard(context)?;
    }
    let Some(stat) = &resolved.stat else {
        let removed = own.is_some() || partial::remove(context, &resolved)?;
        return if removed { Ok(None) } else { Err(StorageError::NotFound) };
    };
    let Attributes { file_type, size, .. } = stat.metadata.attributes;
    match context.unlink(&resolved)? {
        // The file was only the name reservation, which was removed with the upload.
        Err(Errno::NOENT) if own.is_some() => Ok(None),
        // POSIX allows this in place of `EISDIR`.
        Err(Errno::PERM) if file_type == FileType::Folder => Err(StorageError::IsFolder),
        Err(errno) => Err(map_errno("removing the file", errno)),
        Ok(()) => context
            .sync_parent(&resolved)
            .map(|()| (file_type == FileType::File).then_some(size)),
    }
}

/// Removes the session's own upload or a partial upload.
pub(super) fn remove_upload(context: &OpContext, mounted: MountedPath) -> Result<(), StorageError> {
    let resolved = context.resolve_entry(Operation::Write, mounted, StorageError::IsFolder)?;
    if let Some(staged) = own_upload(context, &resolved) {
        return staged.discard(context).map(drop);
    }

    let is_removed = partial::remove(context, &resolved)?;
    is_removed.then_some(()).ok_or(StorageError::NotFound)
}

/// Changes attributes of a published file through a handle.
pub(super) fn set_attributes_in_place(
    fd: &OwnedFd,
    change: &AttributeChange,
    writable: bool,
) -> Result<(), StorageError> {
    if let Some(size) = change.size {
        if !writable {
            return Err(not_writable());
        }
        rustix::fs::ftruncate(fd, size).map_err(|errno| map_errno("changing the size", errno))?;
    }
    sys::set_attributes(fd, change)
}
