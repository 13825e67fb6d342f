//! Fast paths that run on the caller's thread when the kernel can serve a request from memory.
//!
//! A cached lookup needs no thread switch. Anything that may block or is not straightforward goes to the pool. No
//! authorization happens here, and a path resolves exactly as it would on the pool.

use rustix::fs::OFlags;

use super::PosixSettings;
use super::file::PosixFile;
use super::resolve::{OpContext, ResolvedPath};
use super::sys::{REFERENCE, Root};
use crate::{FileType, MountedPath};

/// Flags for opening a file for reading. `NONBLOCK` prevents a FIFO from blocking the thread.
pub(super) const READ_FLAGS: OFlags = OFlags::RDONLY
    .union(OFlags::NOFOLLOW)
    .union(OFlags::NONBLOCK)
    .union(OFlags::NOCTTY);

/// A deeper path is left to the pool, because each of its folders is checked for the marker of a data directory.
const MAX_DEPTH: usize = 32;

/// Resolves a path without blocking, if it contains no symbolic link and is fully cached. With `for_reading`, also
/// opens the file.
///
/// A name that does not exist, or that belongs to one of the session's staged uploads, is left to the pool.
pub(super) fn try_resolve(context: &OpContext, mounted: &MountedPath, for_reading: bool) -> Option<ResolvedPath> {
    if context.posix.is_on_network(&mounted.storage) {
        return None;
    }

    let rel = mounted.rel();
    let depth = rel.split(|byte| *byte == b'/').count();
    if depth > MAX_DEPTH || context.posix.has_possible_aliases(&mounted.storage, &rel) {
        return None;
    }

    let uploads = &context.posix.uploads;
    let own_upload = uploads.get(context.caller.client, &mounted.storage.name, &rel);
    if own_upload.is_some() {
        return None;
    }

    let flags = if for_reading {
        READ_FLAGS
    } else {
        REFERENCE | OFlags::NOFOLLOW
    };
    let root_path = &mounted.storage.settings().root;
    let root = Root::open_cached(root_path, &context.posix.data_dirs)?;
    let stat = root.stat_cached(&rel, flags).ok()?;
    if stat.metadata.attributes.file_type == FileType::Link || !context.posix.roots.is_verified(&root, root_path) {
        return None;
    }

    let mut resolved = ResolvedPath::new(root, mounted.clone(), rel, mounted.path.clone(), Some(stat));
    resolved.is_open = for_reading;
    Some(resolved)
}

/// Returns whether the file can be closed without blocking. It must not be open for writing, and must still have a name,
/// because closing would otherwise free its content.
pub(super) fn can_close_inline(file: &PosixFile) -> bool {
    !file.is_writable()
        && file.staged.is_none()
        && file.is_local()
        && file.attributes().is_ok_and(|attributes| attributes.links > 0)
}
