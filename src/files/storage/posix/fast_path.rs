//! Fast paths that run on the caller's thread when the kernel can serve a request from memory.
//!
//! A cached lookup or a small upload to tmpfs needs no thread switch. Anything that may block or is not straightforward
//! goes to the pool. No authorization happens here, and a path resolves exactly as it would on the pool.

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::PosixSettings;
use super::file::PosixFile;
use super::resolve::{OpContext, ResolvedPath};
use super::sys::Root;
use crate::limits::{MAX_INLINE_CLOSE_BYTES, OPEN_SIZE_TTL};
use crate::{FileType, MountedPath};

/// Flags for opening a file for reading. `NONBLOCK` prevents a FIFO from blocking the thread.
pub(super) const READ_FLAGS: OFlags = OFlags::RDONLY
    .union(OFlags::NOFOLLOW)
    .union(OFlags::NONBLOCK)
    .union(OFlags::NOCTTY);

/// Resolves a path without blocking, if it contains no symbolic link and is fully cached. With `for_reading`, also
/// opens the file.
///
/// A name that does not exist, or that belongs to one of the session's staged uploads, is resolved only if the storage
/// [is in memory](Root::is_in_memory), where no later operation can block either. An undecided rewrite
/// is never resolved here, because applying it may take a long time.
pub(super) fn try_resolve(context: &OpContext, mounted: &MountedPath, for_reading: bool) -> Option<ResolvedPath> {
    if context.caller.staged_folder_at(&mounted.path).is_some() || context.posix.is_on_network(&mounted.storage) {
        return None;
    }
    let rel = mounted.rel();
    if context.posix.has_possible_aliases(&mounted.storage, &rel) {
        return None;
    }
    let root = Root::open_cached(&mounted.storage.settings().root, &context.posix.data_dirs)?;
    let uploads = &context.posix.uploads;
    let own_upload = uploads.get(context.caller.client, &mounted.storage.name, &rel);
    if own_upload.is_some_and(|staged| !root.is_in_memory() || staged.is_undecided()) {
        return None;
    }
    let flags = if for_reading {
        READ_FLAGS
    } else {
        OFlags::PATH | OFlags::NOFOLLOW
    };
    let stat = match root.stat_cached(&rel, flags) {
        Ok(stat) if stat.metadata.attributes.file_type == FileType::Link => return None,
        Ok(stat) => Some(stat),
        Err(Errno::NOENT) if root.is_in_memory() && !mounted.path_in_mount().is_empty() => None,
        Err(_) => return None,
    };
    let mut resolved = ResolvedPath::new(root, mounted.clone(), rel, mounted.path.clone(), stat);
    resolved.is_open = for_reading && resolved.stat.is_some();
    if resolved.stat.is_none() {
        // A home folder is created on first use, which must happen on the pool.
        resolved.parent_fd().ok()?;
    }
    Some(resolved)
}

/// Returns whether the file can be dropped without blocking. It must not be open for writing, and closing it must free
/// nothing or only a little memory.
pub(super) fn can_drop_inline(file: &PosixFile) -> bool {
    let attributes = file.info.attributes.as_ref();
    let is_small = file.is_in_memory()
        && is_recently_opened(file)
        && attributes.is_some_and(|attributes| attributes.size <= MAX_INLINE_CLOSE_BYTES);
    !file.is_writable()
        && file.staged.is_none()
        && file.is_local()
        && (is_small || file.attributes().is_ok_and(|attributes| attributes.links > 0))
}

/// Returns whether the file can be committed without blocking.
///
/// That is the case if it can be dropped inline, or if it is a small upload to tmpfs that does not wait for another
/// upload. The fsync calls of a strict storage are no-ops on tmpfs.
pub(super) fn can_commit_inline(file: &PosixFile) -> bool {
    let Some(staged) = &file.staged else {
        return can_drop_inline(file);
    };
    // An injected fault may block as long as a real disk.
    let sync_may_block = file.is_strict() && file.context.posix.faults.is_enabled();
    let may_block = sync_may_block || staged.is_undecided() || staged.resumable().is_some() || staged.is_conditional();
    file.is_in_memory() && !may_block && is_recently_opened(file) && file.frees_at_most(MAX_INLINE_CLOSE_BYTES)
}

/// Returns whether the sizes recorded at open still bound how much memory closing will free. Other writers may grow or
/// replace the file, but only by so much in a short time.
fn is_recently_opened(file: &PosixFile) -> bool {
    file.opened_at.elapsed() < OPEN_SIZE_TTL
}
