//! What the kernel can tell from memory is asked on the caller's own thread: a look at a file that was looked at before
//! costs no change of threads, nor does a small upload to a file system that is nothing but memory. Whatever may wait,
//! and whatever is not plain, is left to the pool.
//!
//! Nothing is decided here: a spot that is found is the one that the pool would have found.

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::FileType;
use super::file::OpenFileInner;
use super::limits::{AS_FOUND_MAX, END_INLINE_BYTES_MAX};
use super::local::{Root, join};
use super::resolve::{MountedPath, OpContext, ResolvedPath};

/// How a file is opened to be read. NONBLOCK: a pipe must not hold up the thread.
pub(super) const READING: OFlags = OFlags::RDONLY
    .union(OFlags::NOFOLLOW)
    .union(OFlags::NONBLOCK)
    .union(OFlags::NOCTTY);

/// A place that goes through no link, if memory knows all of it; what is there is opened at once where it is to be
/// read. Of a spot that [is in memory](Root::is_in_memory) this holds for all that is done there, so a name that
/// nothing has and an upload of the session's own are found only on such a one.
pub(super) fn spot(asker: &OpContext, place: &MountedPath, reads: bool) -> Option<ResolvedPath> {
    if asker.unseen_at(&place.path).is_some() {
        return None;
    }
    let rel = join(place.folder_rel(), place.below());
    if asker.inner.has_doubtful_names(&place.storage, &rel) {
        return None;
    }
    let root = Root::open_cached(&place.storage.spec.root)?;
    let held = &asker.inner.held;
    if !root.is_in_memory() && held.get(asker.holder(), &place.storage.name, &rel).is_some() {
        return None;
    }
    let flags = if reads {
        READING
    } else {
        OFlags::PATH | OFlags::NOFOLLOW
    };
    let seen = match root.look_cached(&rel, flags) {
        Ok(seen) if seen.state.attributes.file_type == FileType::Link => return None,
        Ok(seen) => Some(seen),
        Err(Errno::NOENT) if root.is_in_memory() && !place.below().is_empty() => None,
        Err(_) => return None,
    };
    let mut spot = ResolvedPath::new(root, place.clone(), rel, place.path.clone(), seen);
    spot.opened = reads && spot.seen.is_some();
    if spot.seen.is_none() {
        // A home that is used for the first time is made on the pool.
        spot.folder().ok()?;
    }
    Some(spot)
}

/// Whether dropping a file needs no waiting: nothing was written, and closing it frees nothing, or a little memory.
pub(super) fn drops_at_once(core: &OpenFileInner) -> bool {
    let found = core.found.as_ref();
    let little = core.in_memory() && is_as_found(core) && found.is_some_and(|found| found.size <= END_INLINE_BYTES_MAX);
    core.writes.is_none()
        && core.staged.is_none()
        && core.answers_from_memory()
        && (little || core.attributes().is_ok_and(|attributes| attributes.links > 0))
}

/// Whether the end of a file in order needs no waiting: as above, or it is a small upload to memory that waits for no
/// other upload. The syncs that a strict storage asks for have nothing to do there.
pub(super) fn ends_at_once(core: &OpenFileInner) -> bool {
    let Some(staged) = &core.staged else {
        return drops_at_once(core);
    };
    // A planted fault may take as long as a disk.
    let syncs = core.is_strict() && core.asker.inner.faults.are_planned();
    let waits = syncs || staged.steps().is_some() || staged.condition.get().is_some();
    core.in_memory() && !waits && is_as_found(core) && core.frees_at_most(END_INLINE_BYTES_MAX)
}

/// Whether the sizes seen at the opening still tell how much the end gives back: others may write, or replace what was
/// there, and only so much in a moment.
fn is_as_found(core: &OpenFileInner) -> bool {
    core.asker.age() < AS_FOUND_MAX
}
