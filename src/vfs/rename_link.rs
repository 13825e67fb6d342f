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

use argosy_model::access::may_move_folder;
use argosy_model::catalog::Operation;
use argosy_model::path::{MAX_PATH_BYTES, VirtualPath};
use bytes::Bytes;
use rustix::fs::AtFlags;
use rustix::io::Errno;

use super::arrival::NewName;
use super::local::{FaultPoint, StatHandle, is_staging, link_target, map_errno, rename_no_replace};
use super::path_ops::{apply_own_rewrite, check_not_mount, own_upload};
use super::resolve::{MountedPath, OpContext, ResolvedPath};
use super::staged::safe_unlink::remove_if;
use super::staged::{parent_rename, partial};
use super::{FileType, VfsError};

/// Renames a file, link or folder. Returns the new name if it is that of a published file.
pub(super) fn rename(
    context: &OpContext,
    from: MountedPath,
    to: MountedPath,
    overwrite: bool,
) -> Result<Option<NewName>, VfsError> {
    let reject_mount = |path: &VirtualPath| check_not_mount(context, path, VfsError::Denied(Operation::Rename));
    reject_mount(&from.path)?;
    reject_mount(&to.path)?;
    let from = context.resolve(from, false)?;
    let to = context.resolve(to, false)?;
    // Check again with symbolic links resolved.
    reject_mount(&from.path)?;
    reject_mount(&to.path)?;
    context.authorize_resolved(Operation::Rename, &from)?;
    context.authorize_resolved(Operation::Rename, &to)?;
    check_folder_move(context, &from, &to)?;
    check_filters_on_both(context, &from, &to)?;
    if from.mounted.storage.spec.root != to.mounted.storage.spec.root {
        return Err(VfsError::CrossesStorages);
    }
    apply_own_rewrite(context, &from)?;
    apply_own_rewrite(context, &to)?;
    let own = own_upload(context, &from);
    if own.is_none() && from.stat.is_none() {
        return Err(VfsError::NotFound);
    }
    if own.is_some() || !is_folder(&from) {
        check_no_gain(context, &from, &to)?;
    }
    if from.rel == to.rel {
        return if overwrite { Ok(None) } else { Err(VfsError::Exists) };
    }
    let below_itself = to
        .rel
        .strip_prefix(from.rel.as_slice())
        .is_some_and(|rest| rest.starts_with(b"/"));
    if below_itself {
        return Err(VfsError::Unsupported("cannot move a folder into itself".to_owned()));
    }
    let is_link = |stat: &StatHandle| stat.metadata.attributes.file_type == FileType::Link;
    if from.stat.as_ref().is_some_and(is_link) && from.parent() != to.parent() {
        let reason = "a symbolic link cannot be moved to another folder; create a new link there";
        return Err(VfsError::Forbidden(reason.to_owned()));
    }
    let target_exists = to.stat.is_some() || own_upload(context, &to).is_some();
    if target_exists {
        if !overwrite {
            return Err(VfsError::Exists);
        }
        context.authorize_resolved(Operation::Overwrite, &to)?;
    }
    if let Some(staged) = own {
        // Fail now. The upload could not be published there, and the old file would be gone by then.
        if is_folder(&to) {
            return Err(VfsError::IsFolder);
        }
        to.parent_fd()?;
        let old = from.stat.as_ref().filter(|_| !is_folder(&from));
        let old = old.map(|stat| stat.metadata.identity);
        let old = old.filter(|old| staged.read().replaced == Some(*old));
        if old.is_some() {
            context.authorize_resolved(Operation::Overwrite, &from)?;
        }
        staged.move_to(context, to)?;
        if let Some(old) = old {
            remove_old(context, &from, staged.folder(), old)?;
        }
        return Ok(None);
    }
    move_on_disk(context, &from, &to, overwrite)?;
    if let Some(staged) = own_upload(context, &to) {
        // The session renamed a file over its own unfinished upload, which is discarded like any replaced file.
        let _ = staged.discard(context);
    }
    Ok(NewName::new(from, to))
}

/// Removes the old file after the session has truncated and then renamed it. The old content would otherwise stay under
/// the source name. A different file that has taken that name in the meantime is not removed.
fn remove_old(context: &OpContext, from: &ResolvedPath, staging: &OwnedFd, old: (u64, u64)) -> Result<(), VfsError> {
    let location = (from.parent_fd()?, from.rel.as_slice());
    if remove_if(&context.inner, location, staging, |current| current.identity == old)? {
        context.sync_parent(from)?;
    }
    Ok(())
}

fn move_on_disk(context: &OpContext, from: &ResolvedPath, to: &ResolvedPath, overwrite: bool) -> Result<(), VfsError> {
    let (source, target) = (from.parent_fd()?, to.parent_fd()?);
    context.inner.faults.check(FaultPoint::Rename)?;
    let may_replace = overwrite && context.authorize_resolved(Operation::Overwrite, to).is_ok();
    // With a trailing slash, the rename fails if a file, which needs other checks, has replaced the folder by now.
    let slash: &[u8] = if is_folder(from) { b"/" } else { b"" };
    let name = [from.name(), slash].concat();
    let renamed = if may_replace {
        rustix::fs::renameat(source, name.as_slice(), target, to.name())
    } else {
        rename_no_replace((source, &name), (target, to.name()), &context.inner.faults)
    };
    match renamed {
        Ok(()) => {}
        // The target appeared after the lookup.
        Err(Errno::EXIST) if overwrite && !may_replace => return Err(VfsError::Denied(Operation::Overwrite)),
        Err(Errno::EXIST) if may_replace => return Err(VfsError::NotEmpty),
        Err(Errno::INVAL) => {
            return Err(VfsError::Unsupported("cannot move a folder into itself".to_owned()));
        }
        Err(errno) => return Err(map_errno("renaming", errno)),
    }
    if is_folder(from) {
        parent_rename::retarget_uploads(context, from, to);
    } else {
        partial::remove_retained_at(context, to);
    }
    context.sync_parent(to)?;
    if from.parent() == to.parent() {
        return Ok(());
    }
    context.sync_parent(from)
}

fn is_folder(resolved: &ResolvedPath) -> bool {
    matches!(&resolved.stat, Some(stat) if stat.metadata.attributes.file_type == FileType::Folder)
}

/// Rejects renaming a file to a name under which the account could do more with its content.
fn check_no_gain(context: &OpContext, from: &ResolvedPath, to: &ResolvedPath) -> Result<(), VfsError> {
    match context.access()?.gained_by_rename(&from.path, &to.path) {
        None => Ok(()),
        Some(operation) => Err(VfsError::Forbidden(format!(
            "the account may not `{}` this file, so it cannot rename it to a path where it may",
            operation.as_str()
        ))),
    }
}

/// Rejects moving a folder if its contents would gain a permission, or a denial would not apply equally at the target.
fn check_folder_move(context: &OpContext, from: &ResolvedPath, to: &ResolvedPath) -> Result<(), VfsError> {
    if !is_folder(from) {
        return Ok(());
    }
    let access = context.access()?;
    let allowed = may_move_folder(&access, &from.mounted.path, &to.mounted.path)
        && (from.path == from.mounted.path && to.path == to.mounted.path
            || may_move_folder(&access, &from.path, &to.path));
    if allowed {
        Ok(())
    } else {
        Err(VfsError::Denied(Operation::Rename))
    }
}

/// Requires both names of a file to pass the file filters, so that renaming cannot bypass them.
fn check_filters_on_both(context: &OpContext, from: &ResolvedPath, to: &ResolvedPath) -> Result<(), VfsError> {
    match &from.stat {
        Some(stat) if stat.metadata.attributes.file_type == FileType::Folder => Ok(()),
        _ => context
            .check_file_filters_resolved(from)
            .and_then(|()| context.check_file_filters_resolved(to)),
    }
}

/// Creates a hard link within one mount.
///
/// Different grants apply under the new name, so the account must already hold every permission to modify the file at
/// the existing name. Otherwise the link and read permissions would add up to write access.
pub(super) fn create_hard_link(
    context: &OpContext,
    existing: MountedPath,
    link: MountedPath,
) -> Result<Option<NewName>, VfsError> {
    check_not_mount(context, &link.path, VfsError::Exists)?;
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
        context.authorize_resolved(operation, resolved)?;
    }
    check_filters_on_both(context, &existing, &link)?;
    if existing.mounted.mount_point != link.mounted.mount_point {
        let reason = "a hard link must be in the same mount as its file; copy the file instead";
        return Err(VfsError::Forbidden(reason.to_owned()));
    }
    apply_own_rewrite(context, &existing)?;
    if own_upload(context, &existing).is_some() {
        return Err(VfsError::Unsupported("cannot link to an unfinished upload".to_owned()));
    }
    match existing.stat()?.metadata.attributes.file_type {
        FileType::File => {}
        FileType::Folder => return Err(VfsError::IsFolder),
        _ => {
            return Err(VfsError::Unsupported(
                "only regular files can be hard-linked".to_owned(),
            ));
        }
    }
    if link.stat.is_some() || own_upload(context, &link).is_some() {
        return Err(VfsError::Exists);
    }
    let (source, target) = (existing.parent_fd()?, link.parent_fd()?);
    rustix::fs::linkat(source, existing.name(), target, link.name(), AtFlags::empty())
        .map_err(|errno| map_errno("linking", errno))?;
    context.sync_parent(&link)?;
    Ok(NewName::new(existing, link))
}

/// Creates a symbolic link and returns its path, with any links in its ancestors resolved.
pub(super) fn create_symlink(context: &OpContext, target: &[u8], link: MountedPath) -> Result<VirtualPath, VfsError> {
    check_not_mount(context, &link.path, VfsError::Exists)?;
    let resolved = context.resolve(link, false)?;
    context.authorize_resolved(Operation::Links, &resolved)?;
    // Apply the file filters whatever the link points to, since the target may change later.
    context.check_file_filters_resolved(&resolved)?;
    if resolved.stat.is_some() || own_upload(context, &resolved).is_some() {
        return Err(VfsError::Exists);
    }
    let path = target_path(context, target, &resolved)?;
    let folder = resolved.path.parent().unwrap_or_else(VirtualPath::root);
    let text = match path.relative_to(&folder) {
        None => {
            let reason =
                "a symbolic link may not point above its own folder; create it in a folder that contains the target";
            return Err(VfsError::Forbidden(reason.to_owned()));
        }
        Some(_) if !target.starts_with(b"/") && components(target).all(|part| part != b"..") => target,
        Some([]) => b".",
        Some(below) => below,
    };
    rustix::fs::symlinkat(text, resolved.parent_fd()?, resolved.name()).map_err(|errno| map_errno("linking", errno))?;
    context.sync_parent(&resolved)?;
    Ok(resolved.path)
}

/// Returns the relative target of a symbolic link. The target is not revealed if it is outside the mount.
pub(super) fn read_link(context: &OpContext, mounted: MountedPath) -> Result<Bytes, VfsError> {
    let resolved = context.resolve(mounted, false)?;
    context.authorize_stat(&resolved.path)?;
    let stat = resolved.stat()?;
    if stat.metadata.attributes.file_type != FileType::Link {
        return Err(VfsError::Unsupported("not a symbolic link".to_owned()));
    }
    let text = link_target(&stat.fd).map_err(|errno| map_errno("reading the link", errno))?;
    if text.first() == Some(&b'/') {
        return Err(VfsError::OutOfMount);
    }
    target_path(context, &text, &resolved)?;
    Ok(text)
}

/// Returns the virtual path that `target` names for the link at `link`, without following links in `target`. Fails if
/// it is outside the mount.
fn target_path(context: &OpContext, target: &[u8], link: &ResolvedPath) -> Result<VirtualPath, VfsError> {
    if target.is_empty() || target.len() > MAX_PATH_BYTES || target.contains(&0) {
        return Err(VfsError::InvalidName("the link target is not a valid path".to_owned()));
    }
    let mount_point = &link.mounted.mount_point;
    let parent = link.path.parent().unwrap_or_else(VirtualPath::root);
    let mut depth = components(parent.relative_to(mount_point).unwrap_or_default()).count();
    if !target.starts_with(b"/") {
        for part in components(target) {
            match part {
                b"." => {}
                b".." => depth = depth.checked_sub(1).ok_or(VfsError::OutOfMount)?,
                _ => depth += 1,
            }
        }
    }
    let path = VirtualPath::resolve(&parent, target).map_err(|error| VfsError::InvalidName(error.to_string()))?;
    if path.components().any(is_staging) || components(target).any(is_staging) {
        return Err(VfsError::InvalidName(
            "the link target contains a reserved name".to_owned(),
        ));
    }
    if context
        .access()?
        .mount_of(&path)
        .is_none_or(|mount| mount.path != *mount_point)
    {
        return Err(VfsError::OutOfMount);
    }
    Ok(path)
}

fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|part| !part.is_empty())
}
