//! Unlinks a name only if it still refers to a particular file. Another node may publish a newer file under that name
//! at any time.
//!
//! The file is first moved aside into the staging folder, next to a marker symlink that records its original path.
//! Cleanup uses the marker to restore a file left there by a crash.

use std::os::fd::OwnedFd;

use rustix::fs::AtFlags;
use rustix::io::Errno;

use super::{RESERVATION_XATTR, Root, StagedName, Target, map_errno, resume_record, split, staged_name_nonce, stat_at};
use crate::StorageError;
use crate::posix::Posix;
use crate::posix::sys::{FaultPoint, Metadata, rename_no_replace, stat_uncached};

/// Removes the entry `rel`, whose parent is `folder`, if `is_expected` accepts it. Returns whether it was removed.
///
/// The entry is moved into `staging`, which must be on the same file system, and checked again there. A file that took
/// the name after the first check is restored.
pub(crate) fn remove_if(
    posix: &Posix,
    (folder, rel): (&OwnedFd, &[u8]),
    staging: &OwnedFd,
    is_expected: impl Fn(&Metadata) -> bool,
) -> Result<bool, StorageError> {
    let (_, name) = split(rel);
    match stat_uncached(folder, name) {
        Ok(current) if is_expected(&current) => {}
        Ok(_) | Err(Errno::NOENT) => return Ok(false),
        Err(errno) => return Err(removal_error(errno)),
    }

    posix.faults.check(FaultPoint::Remove)?;
    let marker = StagedName::new(
        Target::ASIDE,
        name,
        posix.env.node,
        staged_name_nonce(posix.env.instance_id)?,
    );

    // Creating a symlink is atomic. If it fails, for example on a full disk, the name is freed anyway.
    let _ = rustix::fs::symlinkat(rel, staging, marker.to_bytes());
    let removed = move_aside_and_remove((folder, name), (staging, &moved_file_name(&marker)), is_expected, posix);
    remove_marker(staging, &marker);
    removed
}

fn move_aside_and_remove(
    (folder, name): (&OwnedFd, &[u8]),
    (staging, aside): (&OwnedFd, &[u8]),
    is_expected: impl Fn(&Metadata) -> bool,
    posix: &Posix,
) -> Result<bool, StorageError> {
    match rustix::fs::renameat(folder, name, staging, aside) {
        Ok(()) => {}
        Err(Errno::NOENT) => return Ok(false),
        Err(errno) => return Err(removal_error(errno)),
    }
    if stat_uncached(staging, aside).is_ok_and(|moved| is_expected(&moved)) {
        return remove(staging, aside).map(|()| true);
    }
    restore((staging, aside), (folder, name), posix).map(|()| false)
}

fn restore(
    (staging, aside): (&OwnedFd, &[u8]),
    (folder, name): (&OwnedFd, &[u8]),
    posix: &Posix,
) -> Result<(), StorageError> {
    match rename_no_replace((staging, aside), (folder, name), &posix.faults) {
        // The file's upload was acknowledged, so its name must survive a power failure.
        Ok(()) => resume_record::sync(folder),
        // An even newer file now has the name and supersedes this one.
        Err(Errno::EXIST) => remove(staging, aside),
        Err(errno) => Err(removal_error(errno)),
    }
}

fn remove(staging: &OwnedFd, aside: &[u8]) -> Result<(), StorageError> {
    rustix::fs::unlinkat(staging, aside, AtFlags::empty()).map_err(removal_error)
}

fn removal_error(errno: Errno) -> StorageError {
    map_errno("removing the existing file", errno)
}

/// Returns the staged name of the moved file that belongs to `marker`.
fn moved_file_name(marker: &StagedName) -> Vec<u8> {
    marker.taken_over(marker.node, marker.nonce).to_bytes()
}

/// Removes the marker, unless its file is still in the staging folder.
fn remove_marker(staging: &OwnedFd, marker: &StagedName) {
    if stat_at(staging, &moved_file_name(marker)).err() == Some(Errno::NOENT) {
        let _ = rustix::fs::unlinkat(staging, marker.to_bytes(), AtFlags::empty());
    }
}

/// Restores the files among `names` that crashed nodes had moved aside, and returns the unrelated names.
///
/// A file that cannot be restored is left for the next cleanup. It may be a published file, so it is never removed.
pub(super) fn restore_all(posix: &Posix, root: &Root, staging: &OwnedFd, names: Vec<StagedName>) -> Vec<StagedName> {
    let (aside, others): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.target == Target::ASIDE);
    // Markers have generation 1.
    for marker in aside.iter().filter(|name| name.generation == 1) {
        let Ok(rel) = rustix::fs::readlinkat(staging, marker.to_bytes(), Vec::new()) else {
            continue;
        };
        let (parent, name) = split(rel.as_bytes());
        let folder = root.open_folder(parent);
        if let Err(error) =
            folder.and_then(|folder| restore((staging, &moved_file_name(marker)), (&folder, name), posix))
        {
            tracing::debug!(%error, "failed to restore a file that was moved aside");
        }
        remove_marker(staging, marker);
    }
    others
}

/// Removes the reservation `rel` if it is still the empty file with the given `identity`.
///
/// Then clears the reservation xattr on `staged`, a file in `staging`, because the inode number may be reused.
pub(super) fn release_reservation(
    posix: &Posix,
    root: &Root,
    (rel, identity): (&[u8], (u64, u64)),
    staging: &OwnedFd,
    staged: &OwnedFd,
) {
    let (parent, _) = split(rel);
    let is_reservation = |current: &Metadata| current.identity == identity && current.attributes.size == 0;
    let folder = root.open_folder(parent);
    if let Err(error) = folder.and_then(|folder| remove_if(posix, (&folder, rel), staging, is_reservation)) {
        tracing::debug!(%error, "failed to release a reserved name");
    }
    let _ = rustix::fs::fremovexattr(staged, RESERVATION_XATTR);
}
