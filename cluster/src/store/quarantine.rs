//! Retains copies of unusable applied state for diagnosis, as long as disk space allows.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::FallocateFlags;

use super::sync_dir;
use crate::limits::{APPLIED_HEADROOM_BYTES, RETAINED_BAD_APPLIED_STATES, SPACE_LOW_BYTES};

/// Renames `path` to `state.bad-1`, after shifting the existing copies up by one and deleting the oldest.
pub(super) fn rotate_in(dir: &Path, path: &Path) -> io::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let oldest = copy_path(dir, RETAINED_BAD_APPLIED_STATES);
    if oldest.exists() {
        fs::remove_dir_all(&oldest)?;
    }
    for number in (1..RETAINED_BAD_APPLIED_STATES).rev() {
        if copy_path(dir, number).exists() {
            fs::rename(copy_path(dir, number), copy_path(dir, number + 1))?;
        }
    }
    fs::rename(path, copy_path(dir, 1))?;
    sync_dir(dir)
}

/// Deletes quarantined copies, oldest first, until the disk has enough space to rebuild the state.
///
/// Without this, a node that was killed on a full disk could not restart.
pub(super) fn free_space_for_rebuild(dir: &Path) -> io::Result<()> {
    let copies = (1..=RETAINED_BAD_APPLIED_STATES).map(|number| copy_path(dir, number));
    let mut copies: Vec<PathBuf> = copies.filter(|copy| copy.exists()).collect();
    let largest = copies.iter().map(|copy| dir_size(copy)).max().unwrap_or(0);
    // Allow twice the size, because sled writes the new version of a page before it frees the old one.
    let needed = largest.saturating_mul(2).saturating_add(APPLIED_HEADROOM_BYTES);
    while let Some(oldest) = copies.pop() {
        if can_allocate(dir, needed)? {
            break;
        }
        tracing::warn!(copy = %oldest.display(), "disk is nearly full; deleting a quarantined copy of the applied state");
        fs::remove_dir_all(oldest)?;
    }
    Ok(())
}

/// Returns `false` if a preallocation failed for lack of space or quota.
///
/// Other errors are ignored, so that writes proceed on file systems without preallocation support.
pub(super) fn space_available(allocation: io::Result<()>) -> bool {
    let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    !allocation.is_err_and(|error| full.contains(&error.kind()))
}

fn copy_path(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("state.bad-{number}"))
}

/// Returns the total size of the files under `dir`. Unreadable entries count as zero.
fn dir_size(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    let entry_size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => dir_size(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.flatten().map(entry_size).sum()
}

/// Returns whether `bytes` bytes can be allocated in `dir`.
///
/// Probes with an unlinked file, because only an actual allocation reveals a quota. The probe is skipped if free space
/// is low, since it would briefly leave none for other writers.
fn can_allocate(dir: &Path, bytes: u64) -> io::Result<bool> {
    let space = rustix::fs::statvfs(dir)?;
    if space.f_bavail.saturating_mul(space.f_frsize) < bytes.saturating_add(SPACE_LOW_BYTES) {
        return Ok(false);
    }
    let probe = dir.join("state.trial");
    let allocation = File::create(&probe).and_then(|file| {
        fs::remove_file(&probe)?;
        Ok(rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)?)
    });
    Ok(space_available(allocation))
}
