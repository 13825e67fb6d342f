//! Copies of applied state that could not be used: kept for whoever looks for the reason, as long as there is room.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::FallocateFlags;

use super::sync_folder;
use crate::limits::{APPLIED_BAD_KEPT, APPLIED_ROOM_BYTES, SPACE_LOW_BYTES};

/// Moves `path` to the first free `state.bad-N`, the oldest making room.
pub(super) fn move_aside(folder: &Path, path: &Path) -> io::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let oldest = copy(folder, APPLIED_BAD_KEPT);
    if oldest.exists() {
        fs::remove_dir_all(&oldest)?;
    }
    for number in (1..APPLIED_BAD_KEPT).rev() {
        if copy(folder, number).exists() {
            fs::rename(copy(folder, number), copy(folder, number + 1))?;
        }
    }
    fs::rename(path, copy(folder, 1))?;
    sync_folder(folder)
}

/// Before state is rebuilt: where the disk has no room for as much again, the copies go, the oldest first. A node that was
/// killed on a full disk would not start there otherwise.
pub(super) fn make_room(folder: &Path) -> io::Result<()> {
    let copies = (1..=APPLIED_BAD_KEPT).map(|number| copy(folder, number));
    let mut copies: Vec<PathBuf> = copies.filter(|copy| copy.exists()).collect();
    let largest = copies.iter().map(|copy| bytes_in(copy)).max().unwrap_or(0);
    // Twice: sled writes a page anew before it gives up the old one.
    let needed = largest.saturating_mul(2).saturating_add(APPLIED_ROOM_BYTES);
    while let Some(oldest) = copies.pop() {
        if has_room(folder, needed)? {
            break;
        }
        tracing::warn!(copy = %oldest.display(), "the disk is nearly full: a copy of applied state that was kept is removed");
        fs::remove_dir_all(oldest)?;
    }
    Ok(())
}

/// Whether blocks that were asked for could be had. A file system that cannot reserve any is written to as it is.
pub(super) fn found_room(asked: io::Result<()>) -> bool {
    let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    !asked.is_err_and(|error| full.contains(&error.kind()))
}

fn copy(folder: &Path, number: usize) -> PathBuf {
    folder.join(format!("state.bad-{number}"))
}

/// What cannot be read counts as nothing.
fn bytes_in(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let bytes_of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    };
    entries.flatten().map(bytes_of).sum()
}

/// Tries it with a file that has no name any more: only who asks for blocks hears of a quota. Where too few are free it is
/// not tried, or whoever else writes there would find none meanwhile.
fn has_room(folder: &Path, bytes: u64) -> io::Result<bool> {
    let space = rustix::fs::statvfs(folder)?;
    if space.f_bavail.saturating_mul(space.f_frsize) < bytes.saturating_add(SPACE_LOW_BYTES) {
        return Ok(false);
    }
    let trial = folder.join("state.trial");
    let asked = File::create(&trial).and_then(|file| {
        fs::remove_file(&trial)?;
        Ok(rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)?)
    });
    Ok(found_room(asked))
}
