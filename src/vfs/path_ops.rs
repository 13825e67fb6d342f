//! Operations on names: look, set attributes, make and remove folders, remove files.
//!
//! Moving and linking are left to `rename_link`. Everything here runs on the pool.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::local::{self, MODE_MASK, map_errno};
use super::resolve::{MountRelation, MountedPath, OpContext, ResolvedPath};
use super::staged::{Stage, Staged, partial};
use super::{AttributeChange, Attributes, FileType, VfsError};

/// Mode of a new folder unless the client says otherwise.
pub(super) const FOLDER_MODE: u32 = 0o755;

/// The upload that the session holds under this name.
pub(super) fn own_upload(asker: &OpContext, spot: &ResolvedPath) -> Option<Arc<Staged>> {
    let held = asker
        .inner
        .held
        .get(asker.holder(), &spot.place.storage.name, &spot.rel);
    held.filter(|staged| staged.read().stage == Stage::Active)
}

/// Attributes of a place.
pub(super) fn attributes(asker: &OpContext, place: MountedPath, follow: bool) -> Result<Attributes, VfsError> {
    let asked = place.path.clone();
    match asker.spot(place, follow) {
        Ok(spot) => attributes_at(asker, &spot),
        Err(VfsError::NotFound) => virtual_folder(asker, &asked),
        Err(error) => Err(error),
    }
}

/// Attributes of what was found.
pub(super) fn attributes_at(asker: &OpContext, spot: &ResolvedPath) -> Result<Attributes, VfsError> {
    if spot.path != spot.place.path {
        asker.may_look(&spot.path)?;
    }
    if let Some(staged) = own_upload(asker, spot) {
        return staged.attributes();
    }
    if let Some(seen) = &spot.seen {
        return Ok(seen.state.attributes.clone());
    }
    match partial::shown(asker, spot)? {
        Some(found) => Ok(found.state.attributes),
        None => virtual_folder(asker, &spot.place.path),
    }
}

/// A folder that is there only because it leads to a mount.
fn virtual_folder(asker: &OpContext, path: &VirtualPath) -> Result<Attributes, VfsError> {
    match asker.standing(path)? {
        MountRelation::LeadsToMount => Ok(super::listing::virtual_folder(asker.inner.clock.now())),
        _ => Err(VfsError::NotFound),
    }
}

/// Changes attributes by path; `follow`: behind a symbolic link at its end. The session's own upload needs the right
/// to write only.
pub(super) fn set_attributes(
    asker: &OpContext,
    place: MountedPath,
    change: &AttributeChange,
    follow: bool,
) -> Result<(), VfsError> {
    let spot = asker.spot(place, follow)?;
    let staged = own_upload(asker, &spot);
    let change = &match &spot.seen {
        Some(seen) if staged.is_none() => without_known_size(change, seen.state.attributes.size),
        _ => change.clone(),
    };
    if let Some(size) = change.size {
        asker.may_hold(size)?;
        asker.may_carry_at(&spot)?;
    }
    if let Some(staged) = staged {
        asker
            .may_at(Operation::Write, &spot)
            .or_else(|error| asker.may_at(Operation::Overwrite, &spot).map_err(|_| error))?;
        return staged.set_attributes(change);
    }
    for right in rights_for(change) {
        asker.may_at(right, &spot)?;
    }
    let access = match (spot.seen()?.state.attributes.file_type, change.size) {
        (FileType::File, Some(_)) => OFlags::WRONLY,
        (FileType::Folder, Some(_)) => return Err(VfsError::IsFolder),
        (FileType::File | FileType::Folder, None) => OFlags::RDONLY,
        (FileType::Link, _) if !follow => return set_link_attributes(&spot, change),
        _ => {
            return Err(VfsError::Unsupported(
                "only files and folders have attributes to set".to_owned(),
            ));
        }
    };
    let fd = spot
        .root
        .open_at(
            &spot.rel,
            access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY,
            0,
        )
        .map_err(|errno| map_errno("opening the file to change its attributes", errno))?;
    if let Some(size) = change.size {
        rustix::fs::ftruncate(&fd, size).map_err(|errno| map_errno("changing the size", errno))?;
    }
    local::set_attributes(&fd, change)?;
    match change.size {
        Some(_) => asker.keep_size(&spot.place.storage, &fd),
        None => Ok(()),
    }
}

/// The change without a size that is there already. Clients that set a time or a mode send all other attributes back as
/// they were told them: that cuts no file, and is nothing to refuse of a folder.
fn without_known_size(change: &AttributeChange, known: u64) -> AttributeChange {
    AttributeChange {
        size: change.size.filter(|size| *size != known),
        ..change.clone()
    }
}

/// What a change takes on a finished file: another size is another content too.
pub(super) fn rights_for(change: &AttributeChange) -> impl Iterator<Item = Operation> {
    let of_content = change.size.map(|_| Operation::Overwrite);
    std::iter::once(Operation::SetAttributes).chain(of_content)
}

/// Changes attributes of a symbolic link itself: of those a client may set, Linux has only the times.
fn set_link_attributes(spot: &ResolvedPath, change: &AttributeChange) -> Result<(), VfsError> {
    if change.size.is_some() || change.mode.is_some() {
        return Err(VfsError::Unsupported(
            "a symbolic link has neither size nor mode to set".to_owned(),
        ));
    }
    local::set_link_attributes(spot.folder()?, spot.name(), change)
}

/// Where a folder may be made: nothing has the name.
pub(super) fn free_for_folder(asker: &OpContext, place: MountedPath) -> Result<ResolvedPath, VfsError> {
    refuse_mounts(asker, &place.path, VfsError::Exists)?;
    let spot = asker.spot(place, false)?;
    asker.may_at(Operation::MakeFolder, &spot)?;
    if spot.seen.is_some() || own_upload(asker, &spot).is_some() {
        return Err(VfsError::Exists);
    }
    Ok(spot)
}

/// Makes one folder.
pub(super) fn make_folder(asker: &OpContext, place: MountedPath, mode: Option<u32>) -> Result<(), VfsError> {
    let spot = free_for_folder(asker, place)?;
    let mode = Mode::from_raw_mode(mode.unwrap_or(FOLDER_MODE) & MODE_MASK);
    rustix::fs::mkdirat(spot.folder()?, spot.name(), mode).map_err(|errno| map_errno("making the folder", errno))?;
    asker.keep_entry(&spot)
}

/// Removes an empty folder; never one that is a mount or leads to one. One into which an upload of this node goes is not
/// empty, though nobody else sees that yet: the upload would have nowhere to go.
pub(super) fn remove_folder(asker: &OpContext, place: MountedPath) -> Result<(), VfsError> {
    refuse_mounts(asker, &place.path, VfsError::Denied(Operation::RemoveFolder))?;
    let spot = asker.spot(place, false)?;
    asker.may_at(Operation::RemoveFolder, &spot)?;
    if spot.seen()?.state.attributes.file_type != FileType::Folder {
        return Err(VfsError::NotFolder);
    }
    // Those in steps outlive their folder.
    let mut under_way = asker.inner.held.below(&spot.place.storage.spec, &spot.rel).into_iter();
    if under_way.any(|staged| staged.steps().is_none()) {
        return Err(VfsError::NotEmpty);
    }
    match rustix::fs::unlinkat(spot.folder()?, spot.name(), AtFlags::REMOVEDIR) {
        Err(Errno::EXIST) => Err(VfsError::NotEmpty),
        Err(errno) => Err(map_errno("removing the folder", errno)),
        Ok(()) => asker.keep_entry(&spot),
    }
}

/// Removes a file or a link; of the session's own upload and of a partial, what is staged.
pub(super) fn remove(asker: &OpContext, place: MountedPath) -> Result<(), VfsError> {
    refuse_mounts(asker, &place.path, VfsError::IsFolder)?;
    let spot = asker.spot(place, false)?;
    asker.may_at(Operation::Delete, &spot)?;
    let own = own_upload(asker, &spot);
    if let Some(staged) = &own {
        staged.discard(asker)?;
    }
    if spot.seen.is_none() {
        let removed = own.is_some() || partial::remove(asker, &spot)?;
        return if removed { Ok(()) } else { Err(VfsError::NotFound) };
    }
    match rustix::fs::unlinkat(spot.folder()?, spot.name(), AtFlags::empty()) {
        // The file that only reserved the name went with the upload.
        Err(Errno::NOENT) if own.is_some() => Ok(()),
        Err(errno) => Err(map_errno("removing the file", errno)),
        Ok(()) => asker.keep_entry(&spot),
    }
}

/// Refuses a path that is a mount, or leads to one.
pub(super) fn refuse_mounts(asker: &OpContext, path: &VirtualPath, error: VfsError) -> Result<(), VfsError> {
    match asker.standing(path)? {
        MountRelation::Ordinary => Ok(()),
        MountRelation::MountPoint | MountRelation::LeadsToMount => Err(error),
    }
}

/// The same for a spot: for the path asked for, and for the one behind a link too.
pub(super) fn refuse_mounts_at(asker: &OpContext, spot: &ResolvedPath, error: VfsError) -> Result<(), VfsError> {
    if spot.path != spot.place.path {
        refuse_mounts(asker, &spot.path, error.clone())?;
    }
    refuse_mounts(asker, &spot.place.path, error)
}

/// Changes attributes of a published file through a handle.
pub(super) fn set_in_place(fd: &OwnedFd, change: &AttributeChange, writable: bool) -> Result<(), VfsError> {
    if let Some(size) = change.size {
        if !writable {
            return Err(VfsError::Unsupported("the file was not opened for writing".to_owned()));
        }
        rustix::fs::ftruncate(fd, size).map_err(|errno| map_errno("changing the size", errno))?;
    }
    local::set_attributes(fd, change)
}
