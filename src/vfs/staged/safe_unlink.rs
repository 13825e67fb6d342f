//! Removes a name only while a certain file has it: another node may give it to a newer file at the same moment.
//!
//! What is taken aside lies beside a note of where it was, so that the cleaning puts back what a killed node leaves there.
//! Which names are to go is left to `staged` and `relocate`.

use std::os::fd::OwnedFd;

use rustix::fs::AtFlags;
use rustix::io::Errno;

use super::{RESERVED_ATTRIBUTE, Root, StagedName, Target, map_errno, random, resume_record, split, state_at};
use crate::local::{FaultPoint, FileState, rename_no_replace, state_now};
use crate::{Inner, VfsError};

/// Removes what has the name `rel`, which lies in `folder`, if it `is_meant`; whether it was removed. It is taken aside into
/// `staging`, a folder of the same file system, and looked at there once more: what came after the first look is put back.
pub(crate) fn remove_if(
    inner: &Inner,
    (folder, rel): (&OwnedFd, &[u8]),
    staging: &OwnedFd,
    is_meant: impl Fn(&FileState) -> bool,
) -> Result<bool, VfsError> {
    let (_, name) = split(rel);
    match state_now(folder, name) {
        Ok(there) if is_meant(&there) => {}
        Ok(_) | Err(Errno::NOENT) => return Ok(false),
        Err(errno) => return Err(failed(errno)),
    }
    inner.faults.check(FaultPoint::Remove)?;
    let note = StagedName::new(Target::ASIDE, name, inner.node, random(inner.life)?);
    // A link is there whole or not at all. Where none can be made the name is freed all the same: on a full disk too.
    let _ = rustix::fs::symlinkat(rel, staging, note.to_bytes());
    let removed = take_aside((folder, name), (staging, &beside(&note)), is_meant, inner);
    forget(staging, &note);
    removed
}

fn take_aside(
    (folder, name): (&OwnedFd, &[u8]),
    (staging, aside): (&OwnedFd, &[u8]),
    is_meant: impl Fn(&FileState) -> bool,
    inner: &Inner,
) -> Result<bool, VfsError> {
    match rustix::fs::renameat(folder, name, staging, aside) {
        Ok(()) => {}
        Err(Errno::NOENT) => return Ok(false),
        Err(errno) => return Err(failed(errno)),
    }
    if state_now(staging, aside).is_ok_and(|taken| is_meant(&taken)) {
        return remove(staging, aside).map(|()| true);
    }
    put_back((staging, aside), (folder, name), inner).map(|()| false)
}

fn put_back(
    (staging, aside): (&OwnedFd, &[u8]),
    (folder, name): (&OwnedFd, &[u8]),
    inner: &Inner,
) -> Result<(), VfsError> {
    match rename_no_replace((staging, aside), (folder, name), &inner.faults) {
        // Its end was answered: it is to have its name after a power cut too.
        Ok(()) => resume_record::sync(folder),
        // A still newer one has the name, and has replaced it.
        Err(Errno::EXIST) => remove(staging, aside),
        Err(errno) => Err(failed(errno)),
    }
}

fn remove(staging: &OwnedFd, aside: &[u8]) -> Result<(), VfsError> {
    rustix::fs::unlinkat(staging, aside, AtFlags::empty()).map_err(failed)
}

fn failed(errno: Errno) -> VfsError {
    map_errno("removing what had the name", errno)
}

/// The name of what `note` speaks of.
fn beside(note: &StagedName) -> Vec<u8> {
    note.taken(note.node, note.random).to_bytes()
}

/// The note goes, unless what it speaks of still lies beside it.
fn forget(staging: &OwnedFd, note: &StagedName) {
    if state_at(staging, &beside(note)).err() == Some(Errno::NOENT) {
        let _ = rustix::fs::unlinkat(staging, note.to_bytes(), AtFlags::empty());
    }
}

/// Has the files of `names` that killed nodes had taken aside put back, and gives the others. What cannot be put back waits
/// for the next cleaning: it may be somebody's, and is never removed.
pub(super) fn put_all_back(inner: &Inner, root: &Root, staging: &OwnedFd, names: Vec<StagedName>) -> Vec<StagedName> {
    let (aside, others): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.target == Target::ASIDE);
    // The first generation is that of notes.
    for note in aside.iter().filter(|name| name.generation == 1) {
        let Ok(rel) = rustix::fs::readlinkat(staging, note.to_bytes(), Vec::new()) else {
            continue;
        };
        let (parent, name) = split(rel.as_bytes());
        let folder = root.folder(parent);
        if let Err(error) = folder.and_then(|folder| put_back((staging, &beside(note)), (&folder, name), inner)) {
            tracing::debug!(%error, "what was taken aside could not be put back");
        }
        forget(staging, note);
    }
    others
}

/// Removes the reservation `rel` if it still is the empty file `identity`; then what `staged`, a file in `staging`, has
/// noted of it, for another file may get the same identity.
pub(super) fn release(
    inner: &Inner,
    root: &Root,
    (rel, identity): (&[u8], (u64, u64)),
    staging: &OwnedFd,
    staged: &OwnedFd,
) {
    let (parent, _) = split(rel);
    let is_it = |there: &FileState| there.identity == identity && there.attributes.size == 0;
    let folder = root.folder(parent);
    if let Err(error) = folder.and_then(|folder| remove_if(inner, (&folder, rel), staging, is_it)) {
        tracing::debug!(%error, "a reserved name could not be freed");
    }
    let _ = rustix::fs::fremovexattr(staged, RESERVED_ATTRIBUTE);
}
