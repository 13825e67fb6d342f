//! Renames, hard links and symbolic links.
//!
//! A rename requires the rename permission at both paths, and the overwrite permission if the target exists. It does
//! not require the delete permission, because `Overwrite` already covers the loss of the replaced file. It must not
//! gain a permission for the content that it moves. Everything here runs on the pool.
//!
//! A new symbolic link never contains `..`, and no link can be moved to another folder. It therefore leads only to
//! entries below the folder in which it was created, wherever that folder is moved. Allowing `..` would require
//! searching every moved folder for links, which would race with other nodes that create them.

use std::os::fd::OwnedFd;

use argosy_model::catalog::Operation;
use argosy_model::path::{MAX_PATH_BYTES, VirtualPath};
use argosy_util::error::{Explain, Message};
use bytes::Bytes;
use rustix::fs::AtFlags;
use rustix::io::Errno;

use super::PosixSettings;
use super::archive::Kept;
use super::path_ops::{apply_own_rewrite, own_upload};
use super::resolve::{OpContext, ResolvedPath};
use super::staged::safe_unlink::remove_if;
use super::staged::{parent_rename, partial};
use super::sys::{FaultPoint, StatHandle, map_errno, os, rename_no_replace, stat_at};
use crate::names::is_reserved;
use crate::{FileType, MountedPath, NewName, StorageError};

/// Renames a file, link or folder.
pub(super) fn rename(
    context: &OpContext,
    from: MountedPath,
    to: MountedPath,
    overwrite: bool,
) -> Result<NewName, StorageError> {
    let from = context.resolve(from, false)?.closed();
    let to = context.resolve(to, false)?.closed();

    let file_type = if is_folder(&from) {
        FileType::Folder
    } else {
        FileType::File
    };
    context.caller.authorize_rename(file_type, &from, &to)?;
    if from.mounted.storage.settings().root != to.mounted.storage.settings().root {
        return Err(StorageError::CrossesStorages);
    }

    apply_own_rewrite(context, &from)?;
    apply_own_rewrite(context, &to)?;

    let own = own_upload(context, &from);
    if own.is_none() && from.stat.is_none() {
        return Err(StorageError::NotFound);
    }
    if own.is_some() && is_folder(&from) {
        context.caller.authorize_rename(FileType::File, &from, &to)?;
    }

    let mut new_name = NewName {
        location: to.location.clone(),
        attributes: None,
        id: None,
        replaced_size: None,
    };
    if from.rel == to.rel {
        return if overwrite {
            Ok(new_name)
        } else {
            Err(StorageError::Exists)
        };
    }

    let below_itself = to
        .rel
        .strip_prefix(from.rel.as_slice())
        .is_some_and(|rest| rest.starts_with(b"/"));
    if below_itself {
        return Err(StorageError::Unsupported("cannot move a folder into itself".into()));
    }

    let is_link = |stat: &StatHandle| stat.metadata.attributes.file_type == FileType::Link;
    if from.stat.as_ref().is_some_and(is_link) && from.parent() != to.parent() {
        let reason = Message::hinted(
            "a symbolic link cannot be moved to another folder",
            "create a new link there",
        );
        return Err(StorageError::Forbidden(reason));
    }

    let target_exists = to.stat.is_some() || own_upload(context, &to).is_some();
    if target_exists {
        if !overwrite {
            return Err(StorageError::Exists);
        }
        context.caller.authorize(Operation::Overwrite, &to)?;
    }

    if let Some(staged) = own {
        // Fail now. The upload could not be published there, and the old file would be gone by then.
        if is_folder(&to) {
            return Err(StorageError::IsFolder);
        }
        to.parent_fd()?;

        let old = if is_folder(&from) { None } else { from.stat.as_ref() };
        let old = old.map(|stat| stat.metadata.identity);
        let old = old.filter(|old| staged.read().replaced == Some(*old));
        if old.is_some() {
            context.caller.authorize(Operation::Overwrite, &from)?;
        }

        staged.move_to(context, to)?;
        if let Some(old) = old
            && remove_old(context, &from, staged.folder(), old)?
        {
            new_name.replaced_size = file_size(&from);
        }
        return Ok(new_name);
    }

    move_on_disk(context, &from, &to, overwrite)?;
    if let Some(staged) = own_upload(context, &to) {
        // The session renamed a file over its own unfinished upload, which is discarded like any replaced file.
        let _ = staged.discard(context);
    }

    Ok(NewName {
        replaced_size: file_size(&to),
        ..name_for(&from, &to)
    })
}

/// Describes `to` as a new name of the published entry at `from`.
fn name_for(from: &ResolvedPath, to: &ResolvedPath) -> NewName {
    let metadata = from.stat.as_ref().map(|stat| &stat.metadata);
    NewName {
        location: to.location.clone(),
        attributes: metadata.map(|metadata| metadata.attributes.clone()),
        id: metadata.map(|metadata| metadata.identity),
        replaced_size: None,
    }
}

fn file_size(resolved: &ResolvedPath) -> Option<u64> {
    let attributes = &resolved.stat.as_ref()?.metadata.attributes;
    (attributes.file_type == FileType::File).then_some(attributes.size)
}

/// Removes the old file after the session has truncated and then renamed it. The old content would otherwise stay under
/// the source name. A different file that has taken that name in the meantime is not removed.
fn remove_old(
    context: &OpContext,
    from: &ResolvedPath,
    staging: &OwnedFd,
    old: (u64, u64),
) -> Result<bool, StorageError> {
    let location = (from.parent_fd()?, from.rel.as_slice());
    let kept = context.keep_replaced_at(from)?;
    let removed = remove_if(&context.posix, location, staging, |current| current.identity == old)?;
    if removed {
        kept.confirm();
        context.sync_parent(from)?;
    }
    Ok(removed)
}

fn move_on_disk(
    context: &OpContext,
    from: &ResolvedPath,
    to: &ResolvedPath,
    overwrite: bool,
) -> Result<(), StorageError> {
    let source = from.parent_fd()?;
    let target = to.parent_fd()?;
    context.posix.faults.check(FaultPoint::Rename)?;

    let may_replace = overwrite && context.caller.authorize(Operation::Overwrite, to).is_ok();
    // With a trailing slash, the rename fails if a file, which needs other checks, has replaced the folder by now.
    let has_slash = is_folder(from) && os::SLASH_REQUIRES_FOLDER;
    let slash: &[u8] = if has_slash { b"/" } else { b"" };
    let name = [from.name(), slash].concat();
    let renamed = if may_replace {
        // Where the file system ignores case, the target can be the source itself.
        let identity = |resolved: &ResolvedPath| resolved.stat.as_ref().map(|stat| stat.metadata.identity);
        let kept = (identity(from) != identity(to)).then(|| context.keep_replaced_at(to));
        let kept = kept.transpose()?;
        rustix::fs::renameat(source, name.as_slice(), target, to.name()).inspect(|()| kept.map_or((), Kept::confirm))
    } else {
        rename_no_replace((source, &name), (target, to.name()), &context.posix.faults)
    };

    match renamed {
        Ok(()) => {}
        // The target appeared after the lookup.
        Err(Errno::EXIST) if overwrite && !may_replace => return Err(StorageError::Denied(Operation::Overwrite)),
        Err(Errno::EXIST) if may_replace => return Err(StorageError::NotEmpty),
        Err(Errno::INVAL) => {
            return Err(StorageError::Unsupported("cannot move a folder into itself".into()));
        }
        Err(errno) => return Err(map_errno("renaming", errno)),
    }

    if is_folder(from) && !has_slash {
        undo_unless_folder(context, from, to)?;
    }

    if is_folder(from) {
        parent_rename::retarget_uploads(context, from, to);
    } else if let Some(moved) = &from.stat {
        partial::remove_retained_at(context, to, &moved.metadata);
    }

    context.sync_parent(to)?;
    if from.parent() == to.parent() {
        return Ok(());
    }
    context.sync_parent(from)
}

/// Moves an entry back if it had replaced the folder that was to be renamed.
fn undo_unless_folder(context: &OpContext, from: &ResolvedPath, to: &ResolvedPath) -> Result<(), StorageError> {
    let moved = stat_at(to.parent_fd()?, to.name());
    if !moved.is_ok_and(|moved| moved.attributes.file_type != FileType::Folder) {
        return Ok(());
    }

    let source = (to.parent_fd()?, to.name());
    let target = (from.parent_fd()?, from.name());
    rename_no_replace(source, target, &context.posix.faults).map_err(|errno| map_errno("undoing the rename", errno))?;
    Err(StorageError::NotFolder)
}

fn is_folder(resolved: &ResolvedPath) -> bool {
    matches!(&resolved.stat, Some(stat) if stat.metadata.attributes.file_type == FileType::Folder)
}

/// Creates a hard link within one mount.
///
/// Different grants apply under the new name, so the account must already hold every permission to modify the file at
/// the existing name. Otherwise the link and read permissions would add up to write access.
pub(super) fn create_hard_link(
    context: &OpContext,
    existing: MountedPath,
    link: MountedPath,
) -> Result<NewName, StorageError> {
    let existing = context.resolve(existing, false)?;
    let link = context.resolve(link, false)?;

    for (operation, resolved) in [
        (Operation::Links, &existing),
        (Operation::Read, &existing),
        (Operation::Overwrite, &existing),
        (Operation::Append, &existing),
        (Operation::SetAttributes, &existing),
        (Operation::Delete, &existing),
        (Operation::Links, &link),
        (Operation::Write, &link),
    ] {
        context.caller.authorize(operation, resolved)?;
    }

    context.caller.check_not_mount(&link, StorageError::Exists)?;
    if !is_folder(&existing) {
        context.caller.check_file_filters(&existing)?;
        context.caller.check_file_filters(&link)?;
    }

    if existing.mounted.mount_point != link.mounted.mount_point {
        let reason = Message::hinted(
            "a hard link must be in the same mount as its file",
            "copy the file instead",
        );
        return Err(StorageError::Forbidden(reason));
    }

    apply_own_rewrite(context, &existing)?;
    if own_upload(context, &existing).is_some() {
        return Err(StorageError::Unsupported("cannot link to an unfinished upload".into()));
    }

    match existing.stat()?.metadata.attributes.file_type {
        FileType::File => {}
        FileType::Folder => return Err(StorageError::IsFolder),
        _ => {
            return Err(StorageError::Unsupported(
                "only regular files can be hard-linked".into(),
            ));
        }
    }

    if link.stat.is_some() || own_upload(context, &link).is_some() {
        return Err(StorageError::Exists);
    }

    let source = existing.parent_fd()?;
    let target = link.parent_fd()?;
    rustix::fs::linkat(source, existing.name(), target, link.name(), AtFlags::empty())
        .map_err(|errno| map_errno("linking", errno))?;
    context.sync_parent(&link)?;
    Ok(name_for(&existing, &link))
}

/// Creates a symbolic link and returns its path, with any links in its ancestors resolved.
pub(super) fn create_symlink(
    context: &OpContext,
    target: &[u8],
    link: MountedPath,
) -> Result<VirtualPath, StorageError> {
    let resolved = context.resolve_entry(Operation::Links, link, StorageError::Exists)?;
    // Apply the file filters whatever the link points to, since the target may change later.
    context.caller.check_file_filters(&resolved)?;
    if resolved.stat.is_some() || own_upload(context, &resolved).is_some() {
        return Err(StorageError::Exists);
    }

    let path = target_path(context, target, &resolved)?;
    let folder = resolved.path.parent().unwrap_or_else(VirtualPath::root);
    let text = match path.relative_to(&folder) {
        None => {
            let reason = Message::hinted(
                "a symbolic link may not point above its own folder",
                "create it in a folder that contains the target",
            );
            return Err(StorageError::Forbidden(reason));
        }
        Some(_) if !target.starts_with(b"/") && components(target).all(|part| part != b"..") => target,
        Some([]) => b".",
        Some(below) => below,
    };

    rustix::fs::symlinkat(text, resolved.parent_fd()?, resolved.name()).map_err(|errno| map_errno("linking", errno))?;
    context.sync_parent(&resolved)?;
    Ok(resolved.location.path)
}

/// Returns the relative target of a symbolic link. The target is not revealed if it is outside the mount.
pub(super) fn read_link(context: &OpContext, mounted: MountedPath) -> Result<Bytes, StorageError> {
    let resolved = context.resolve(mounted, false)?;
    context.caller.policy.authorize_stat(&resolved.path)?;
    let stat = resolved.stat()?;
    if stat.metadata.attributes.file_type != FileType::Link {
        return Err(StorageError::Unsupported("not a symbolic link".into()));
    }
    let text = resolved.root.link_target(&resolved.rel)?;
    if text.first() == Some(&b'/') {
        return Err(StorageError::OutOfMount);
    }
    target_path(context, &text, &resolved)?;
    Ok(text)
}

/// Returns the virtual path that `target` names for the link at `link`, without following links in `target`. Fails if
/// it is outside the mount.
fn target_path(context: &OpContext, target: &[u8], link: &ResolvedPath) -> Result<VirtualPath, StorageError> {
    if target.is_empty() || target.len() > MAX_PATH_BYTES || target.contains(&0) {
        return Err(StorageError::InvalidName("the link target is not a valid path".into()));
    }

    let mount_point = &link.mounted.mount_point;
    let parent = link.path.parent().unwrap_or_else(VirtualPath::root);
    let mut depth = components(parent.relative_to(mount_point).unwrap_or_default()).count();
    if !target.starts_with(b"/") {
        for part in components(target) {
            match part {
                b"." => {}
                b".." => depth = depth.checked_sub(1).ok_or(StorageError::OutOfMount)?,
                _ => depth += 1,
            }
        }
    }

    let path = VirtualPath::resolve(&parent, target).map_err(|error| StorageError::InvalidName(error.explain()))?;
    if path.components().any(is_reserved) || components(target).any(is_reserved) {
        return Err(StorageError::InvalidName(
            "the link target contains a reserved name".into(),
        ));
    }

    if context
        .caller
        .policy
        .locate(&path)?
        .is_none_or(|found| found.mount_point != *mount_point)
    {
        return Err(StorageError::OutOfMount);
    }

    Ok(path)
}

fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|part| !part.is_empty())
}
