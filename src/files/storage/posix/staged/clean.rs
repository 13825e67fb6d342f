//! Cleans up staged files: this node's leftovers at startup, and those of removed nodes once they are old enough.
//!
//! Files are never removed just because a node appears to be down, since it may return with its sessions intact.

use std::os::fd::OwnedFd;
use std::time::Duration;

use argosy_model::catalog::{Object, Storage};
use rustix::fs::{AtFlags, OFlags};

use super::partial::{names_in, open_writable, truncate_to_prefix};
use super::{
    RESERVATION_XATTR, Root, STAGING_FOLDER, StagedName, Target, map_errno, rename_in, resume_record, safe_unlink,
    stat_at, takeover,
};
use crate::limits::MAX_CLEANUP_ENTRIES;
use crate::posix::{Posix, probe, sys};
use crate::{CleanupStats, StorageError};

/// Retains or removes this node's leftovers on one storage, according to its settings.
///
/// Files created by the current process are skipped, so this is safe to run while uploads are in progress.
pub(crate) fn clean_leftovers(posix: &Posix, storage: &Object<Storage>) -> Result<CleanupStats, StorageError> {
    let mut stats = CleanupStats::default();
    let root = posix.open_verified_root(storage)?;

    for_each_account(posix, &root, |folder| {
        let is_from_earlier_run = |name: &StagedName| name.nonce >> 32 != u64::from(posix.env.instance_id);
        let own = names_in(folder, |name| {
            name.node == posix.env.node && !name.retained && is_from_earlier_run(name)
        })?;
        // Restore files that were moved aside first, since they may include reservations that are released below.
        for name in safe_unlink::restore_all(posix, &root, folder, own) {
            if posix.uploads.by_file(&storage.name, &name).is_some() {
                continue;
            }

            release_reservation(posix, &root, folder, &name);
            let is_resumable = name.target.is_resumable();

            // A second link means a crash between linking the target and unlinking the staged name. The file is already
            // published.
            let found = stat_at(folder, &name.to_bytes()).ok();
            let published = found.as_ref().is_some_and(|stat| stat.attributes.links > 1);
            // Even if all of it follows a gap, it keeps a client from resuming into the file that it was to replace.
            let had_data = !name.rewrite && found.is_some_and(|stat| stat.attributes.size > 0);
            let keep_partial = name.target != Target::TRANSIENT && storage.spec.keep_partial_uploads;
            if !published
                && (keep_partial || is_resumable)
                && truncate_and_sync(folder, &name)
                    .is_some_and(|contiguous_len| contiguous_len > 0 || had_data || is_resumable)
            {
                let retained = StagedName {
                    retained: true,
                    ..name.clone()
                };
                stats.retained += u64::from(rename_in(folder, &name, &retained).is_ok());
            } else if published || !resume_record::may_be_marked(folder, name.target) {
                stats.removed += u64::from(remove(folder, &name));
            }
        }

        stats.removed += takeover::clean(folder)?;
        Ok(())
    })?;

    Ok(stats)
}

/// Removes the staged files of former members and this node's retained uploads from one storage, once they have been
/// unchanged for `age`. Resumable uploads are removed only at the expiry time reported to their client.
pub(crate) fn clean_expired(
    posix: &Posix,
    storage: &Object<Storage>,
    members: &[u64],
    age: Duration,
) -> Result<CleanupStats, StorageError> {
    let mut stats = CleanupStats::default();
    let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    let root = posix.open_verified_root(storage)?;

    for_each_account(posix, &root, |folder| {
        let (expired, unexpired) = resume_record::expire(folder, &storage.name, posix.env.clock.now())?;
        stats.removed += expired;

        let theirs = |name: &StagedName| !members.contains(&name.node) && name.node != posix.env.node;
        let ours = |name: &StagedName| name.node == posix.env.node && name.retained;
        let by_age = |name: &StagedName| (theirs(name) || ours(name)) && !unexpired.contains(&name.target);
        let is_old = |name: &StagedName| {
            stat_at(folder, &name.to_bytes())
                .is_ok_and(|stat| posix.env.clock.now().0.saturating_sub(stat.ctime.0) >= age)
        };

        let mut old = names_in(folder, by_age)?;
        old.retain(is_old);
        for name in safe_unlink::restore_all(posix, &root, folder, old) {
            release_reservation(posix, &root, folder, &name);
            stats.removed += u64::from(remove(folder, &name));
        }
        Ok(())
    })?;

    Ok(stats)
}

/// Truncates a file left by a killed process to its contiguous prefix and syncs it, so that other nodes see it. Returns
/// the resulting size.
fn truncate_and_sync(folder: &OwnedFd, name: &StagedName) -> Option<u64> {
    let file = open_writable(folder, name).ok()?;
    let contiguous_len = truncate_to_prefix(&file, name, None).ok()?;
    sys::fsync(file).ok().map(|()| contiguous_len)
}

/// Removes a staged file.
fn remove(folder: &OwnedFd, name: &StagedName) -> bool {
    rustix::fs::unlinkat(folder, name.to_bytes(), AtFlags::empty()).is_ok()
}

/// Calls `visit` for every account's staging folder. Removes the empty ones, and abandoned probe markers.
fn for_each_account(
    posix: &Posix,
    root: &Root,
    mut visit: impl FnMut(&OwnedFd) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let staging = match root.open_at(STAGING_FOLDER, sys::REFERENCE | OFlags::DIRECTORY, 0) {
        Ok(staging) => staging,
        Err(rustix::io::Errno::NOENT) => return Ok(()),
        Err(errno) => return Err(map_errno("opening the staging folder", errno)),
    };

    let folders = sys::read_dir(&staging).map_err(|errno| map_errno("reading the staging folder", errno))?;
    for entry in folders.take(MAX_CLEANUP_ENTRIES) {
        let entry = entry.map_err(|errno| map_errno("reading the staging folder", errno))?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }

        probe::remove_if_abandoned(&staging, name.to_bytes(), posix.env.clock.now());
        let rel = [STAGING_FOLDER, b"/", name.to_bytes()].concat();
        let Ok(folder) = root.open_folder(&rel) else { continue };
        visit(&folder)?;

        // This fails unless the folder is empty. A concurrent writer that needs it recreates it.
        let _ = rustix::fs::unlinkat(&staging, name, AtFlags::REMOVEDIR);
    }

    Ok(())
}

/// Removes the empty file that reserved a target name for an upload whose node was killed.
fn release_reservation(posix: &Posix, root: &Root, folder: &OwnedFd, name: &StagedName) {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Ok(file) = rustix::fs::openat(folder, name.to_bytes(), flags, rustix::fs::Mode::empty()) else {
        return;
    };
    let mut value = vec![0; 64 + argosy_model::path::MAX_PATH_BYTES * 2];
    let Ok(length) = rustix::fs::fgetxattr(&file, RESERVATION_XATTR, &mut value[..]) else {
        return;
    };
    let mut parts = value[..length].splitn(3, |byte| *byte == b':');
    let mut number = || u64::from_str_radix(std::str::from_utf8(parts.next()?).ok()?, 16).ok();
    if let (Some(device), Some(inode)) = (number(), number()) {
        let reserved = (parts.next().unwrap_or_default(), (device, inode));
        safe_unlink::release_reservation(posix, root, reserved, folder, &file);
    }
}
