//! Records which file an upload is to replace, so that the file is recognized after a change of its attributes.

use std::os::fd::OwnedFd;

use super::StagedName;
use crate::posix::resolve::ResolvedPath;
use crate::posix::sys::{Metadata, os, xattr};

/// Extended attribute of a staged file that holds the fingerprint of the file to be replaced.
const ORIGINAL_XATTR: &str = "user.argosy.replaces";

/// Identifies a file on every node, whatever its mode, owner and times are. Returns `None` without a creation time,
/// because inode numbers are reused.
fn fingerprint(file: &Metadata) -> Option<String> {
    let (seconds, nanos) = file.btime?;
    let inode = file.identity.1;
    let size = file.attributes.size;
    Some(format!("{inode:x}:{seconds:x}:{nanos:x}:{size:x}"))
}

/// Records the file at `target`, if there is one and the file system has extended attributes.
pub(super) fn record(staged: &OwnedFd, target: &ResolvedPath) {
    if let Some(value) = target.stat.as_ref().and_then(|stat| fingerprint(&stat.metadata))
        && let Err(errno) = xattr::set_on_staged(staged, ORIGINAL_XATTR, value.as_bytes())
    {
        tracing::debug!(%errno, "failed to record the file that an upload replaces");
    }
}

/// Removes the record from a file that is about to be published. A record that remains has no effect.
pub(super) fn forget(staged: &OwnedFd) {
    let _ = rustix::fs::fremovexattr(staged, ORIGINAL_XATTR);
}

/// Returns whether `existing` is the file that was recorded for a staged file, and still has the same size.
pub(super) fn is_recorded(folder: &OwnedFd, staged: &StagedName, existing: &Metadata) -> bool {
    let Some(expected) = fingerprint(existing) else {
        return false;
    };
    let mut value = vec![0_u8; expected.len()];
    let read = os::get_xattr_at(folder, &staged.to_bytes(), ORIGINAL_XATTR, &mut value);
    read.is_ok() && value == expected.as_bytes()
}
