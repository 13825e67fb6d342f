//! Partial uploads, which are staged uploads that were released by their session or are no longer being written.
//!
//! The account sees them with their size and can resume them on any node. They cannot be read.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::crypto::short_hash;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::gaps::first_gap;
use super::{
    FolderId, ResumableState, Stage, StagedName, StagedUpload, Target, fstat, map_errno, rename_in, staged_name_nonce,
    staging_folder, stat_at, takeover, target_of,
};
use crate::backend::{Unfinished, excess_uploads};
use crate::limits::{MAX_ATTEMPTS, MAX_STAGED_FILES, UPLOAD_IDLE_MILLIS};
use crate::posix::resolve::{OpContext, ResolvedPath};
use crate::posix::sys::{self, Metadata, stat_uncached};
use crate::{AttributeChange, ByteRanges, HiddenUpload, MountedPath, StorageError};

/// A staged file's name and metadata.
pub(crate) struct StagedFile {
    pub(crate) name: StagedName,
    pub(crate) metadata: Metadata,
}

impl StagedFile {
    /// Returns whether the account sees this file, because it was retained or has been idle for a while.
    pub(crate) fn is_visible(&self, now: UnixMillis) -> bool {
        self.name.retained || now.0.saturating_sub(self.metadata.ctime.0) > UPLOAD_IDLE_MILLIS
    }

    /// Returns the time of the last write.
    ///
    /// The ctime is less accurate, because a file left by a crash is renamed only at the node's next start. The client
    /// may have backdated the mtime, so it is clamped to the creation time.
    fn last_write(&self) -> UnixMillis {
        let created = self.metadata.btime.map_or(i64::MIN, |(seconds, nanos)| {
            seconds
                .saturating_mul(1000)
                .saturating_add(i64::from(nanos / 1_000_000))
        });
        UnixMillis(
            self.metadata
                .attributes
                .modified
                .0
                .max(created)
                .min(self.metadata.ctime.0),
        )
    }
}

/// Returns the staged names in a folder that match `filter`, scanning at most [`MAX_STAGED_FILES`] entries.
pub(super) fn names_in(
    folder: &OwnedFd,
    filter: impl Fn(&StagedName) -> bool,
) -> Result<Vec<StagedName>, StorageError> {
    let mut names = Vec::new();
    let entries = match sys::read_dir(folder) {
        Ok(entries) => entries,
        Err(Errno::NOENT) => return Ok(names),
        Err(errno) => return Err(map_errno("reading the staging folder", errno)),
    };
    for entry in entries.take(MAX_STAGED_FILES) {
        let entry = entry.map_err(|errno| map_errno("reading the staging folder", errno))?;
        if let Some(name) = StagedName::parse(entry.file_name().to_bytes()).filter(&filter) {
            names.push(name);
        }
    }
    Ok(names)
}

pub(super) fn stat_all(folder: &OwnedFd, names: Vec<StagedName>) -> Vec<StagedFile> {
    let stat_one = |name: StagedName| {
        let metadata = stat_at(folder, &name.to_bytes()).ok()?;
        Some(StagedFile { name, metadata })
    };
    names.into_iter().filter_map(stat_one).collect()
}

/// Returns the files among `names` that the account sees, each with the size at which it would resume.
fn visible_files(context: &OpContext, storage: &Name, folder: &OwnedFd, names: Vec<StagedName>) -> Vec<StagedFile> {
    let now = context.posix.env.clock.now();
    let mut files = stat_all(folder, names);
    files.retain(|staged| staged.is_visible(now));
    for staged in &mut files {
        staged.metadata.attributes.file_type = crate::FileType::Partial;
    }
    for left_open in files.iter_mut().filter(|staged| !staged.name.retained) {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let size = &mut left_open.metadata.attributes.size;
        if let Some(holder) = context.posix.uploads.by_file(storage, &left_open.name) {
            *size = holder.written_ranges().contiguous_len();
        } else if let Ok(file) = rustix::fs::openat(folder, left_open.name.to_bytes(), flags, Mode::empty()) {
            *size = first_gap(&file, &left_open.name, *size);
        }
    }
    files
}

/// Finds the staged file of a resumable upload.
pub(crate) fn find_resumable(folder: &OwnedFd, id: u128) -> Result<Option<StagedFile>, StorageError> {
    newest(folder, Target::resumable(id))
}

/// Finds the account's newest staged file for a target, other than an active rewrite.
pub(super) fn newest(folder: &OwnedFd, target: Target) -> Result<Option<StagedFile>, StorageError> {
    for _ in 0..MAX_ATTEMPTS {
        let names = names_in(folder, |name| !name.rewrite && name.target.matches(target))?;
        let count = names.len();
        let files = stat_all(folder, names);
        // List again unless every name was found. A missing file has just been renamed, which happens when its upload
        // is interrupted.
        if files.len() == count {
            return Ok(files.into_iter().max_by_key(|staged| staged.metadata.ctime));
        }
    }
    Err(StorageError::TakenOver)
}

/// Returns the visible partial uploads for a path. They are shown only if no published file exists there.
///
/// An active rewrite belongs to its original, which may have been renamed or removed. It is therefore left out if the
/// path has no file.
fn all_visible_at(
    context: &OpContext,
    resolved: &ResolvedPath,
    folder: &OwnedFd,
) -> Result<Vec<StagedFile>, StorageError> {
    // Filter by name first. Usually nothing matches, which saves a stat of the folder.
    let name_hash = short_hash(resolved.name());
    let mut names = names_in(folder, |name| name.target.name == name_hash)?;
    if !names.is_empty() {
        let target = target_of(resolved);
        names.retain(|name| name.target.matches(target) && (!name.rewrite || resolved.stat.is_some()));
    }
    Ok(visible_files(context, &resolved.mounted.storage.name, folder, names))
}

/// Returns the partial upload that the account sees at a path that has no published file.
pub(crate) fn visible_at(context: &OpContext, resolved: &ResolvedPath) -> Result<Option<StagedFile>, StorageError> {
    let Some(folder) = staging_folder(&resolved.root, &context.caller.owner)? else {
        return Ok(None);
    };
    let files = all_visible_at(context, resolved, &folder)?;
    Ok(files.into_iter().max_by_key(|staged| staged.metadata.ctime))
}

/// Returns the partial upload of the account that `existing` hides, if any.
pub(crate) fn hidden_by(
    context: &OpContext,
    resolved: &ResolvedPath,
    existing: &Metadata,
) -> Result<Option<HiddenUpload>, StorageError> {
    let Some(folder) = staging_folder(&resolved.root, &context.caller.owner)? else {
        return Ok(None);
    };
    let mut hidden = all_visible_at(context, resolved, &folder)?;
    hidden.retain(|staged| !staged.name.rewrite || staged.metadata.attributes.size > 0);
    // The upload was to replace a file that is unchanged since its last write. A later ctime may only mean new
    // attributes, so the record decides in that case.
    hidden.retain(|staged| {
        staged.last_write() >= existing.ctime || super::original::is_recorded(&folder, &staged.name, existing)
    });
    let last = hidden
        .iter()
        .max_by_key(|staged| (!staged.name.rewrite, staged.last_write()));
    Ok(last.map(|staged| HiddenUpload {
        size: staged.metadata.attributes.size,
        only_at: staged.name.rewrite.then_some(existing.attributes.size),
    }))
}

/// Returns up to `max` visible partial uploads in the folder `listed`, ordered by target name and starting after
/// `after`. Skips names for which `is_unused` returns false.
pub(crate) fn visible_in(
    context: &OpContext,
    (mounted, listed): (&MountedPath, FolderId),
    (after, max): (&[u8], usize),
    is_unused: impl Fn(&[u8]) -> bool,
) -> Result<Vec<StagedFile>, StorageError> {
    let Some(folder) = staging_folder(&context.open_root(mounted)?, &context.caller.owner)? else {
        return Ok(Vec::new());
    };
    let mut names = names_in(&folder, |name| {
        !name.rewrite && name.target.folder.matches(listed) && name.target_name.as_slice() > after
    })?;
    names.sort_unstable_by(|left, right| left.target_name.cmp(&right.target_name));
    let newest = |same_name: &[StagedName]| {
        let visible = visible_files(context, &mounted.storage.name, &folder, same_name.to_vec());
        visible.into_iter().max_by_key(|staged| staged.metadata.ctime)
    };
    let by_name = names.chunk_by(|left, right| left.target_name == right.target_name);
    let candidates = by_name.filter(|same_name| same_name.first().is_some_and(|name| is_unused(&name.target_name)));
    Ok(candidates.filter_map(newest).take(max).collect())
}

/// Removes the visible partial uploads at a path and returns whether there were any.
pub(crate) fn remove(context: &OpContext, resolved: &ResolvedPath) -> Result<bool, StorageError> {
    let Some(folder) = staging_folder(&resolved.root, &context.caller.owner)? else {
        return Ok(false);
    };
    let mut removed = false;
    for staged in all_visible_at(context, resolved, &folder)? {
        match rustix::fs::unlinkat(&folder, staged.name.to_bytes(), AtFlags::empty()) {
            Ok(()) => removed = true,
            Err(Errno::NOENT) => {}
            Err(errno) => return Err(map_errno("removing the partial upload", errno)),
        }
    }
    if removed {
        context.sync_folder(&resolved.mounted.storage, &folder)?;
    }
    Ok(removed)
}

/// See [`Backend::trim_partials`](crate::Backend::trim_partials). The record of a resumable upload stays until it expires.
pub(crate) fn trim(context: &OpContext, mounted: &MountedPath, max_bytes: u64) -> Result<(), StorageError> {
    let Some(folder) = staging_folder(&context.open_root(mounted)?, &context.caller.owner)? else {
        return Ok(());
    };

    let files = stat_all(&folder, names_in(&folder, |name| !name.rewrite)?)
        .into_iter()
        .map(|StagedFile { name, metadata }| {
            (
                Unfinished {
                    size: metadata.attributes.size,
                    changed: metadata.ctime,
                    is_open: !name.retained,
                },
                name,
            )
        });
    for name in excess_uploads(files.collect(), max_bytes) {
        if super::resume_record::may_be_marked(&folder, name.target) {
            continue;
        }
        // Removing by name is safe, because an upload that has been resumed in the meantime has another name.
        let _ = rustix::fs::unlinkat(&folder, name.to_bytes(), AtFlags::empty());
    }

    Ok(())
}

/// Removes the retained partial uploads of a target that was just published.
pub(super) fn remove_retained(folder: &OwnedFd, target: Target) {
    let retained = names_in(folder, |name| name.retained && name.target.matches(target)).unwrap_or_default();
    for name in retained {
        let _ = rustix::fs::unlinkat(folder, name.to_bytes(), AtFlags::empty());
    }
}

/// Removes the retained partial uploads at a path that a file was renamed to. They would otherwise reappear once that
/// file is removed. An upload that was to replace `moved` itself stays, because it prevents resuming into that file.
pub(crate) fn remove_retained_at(context: &OpContext, resolved: &ResolvedPath, moved: &Metadata) {
    let Ok(Some(folder)) = staging_folder(&resolved.root, &context.caller.owner) else {
        return;
    };
    let target = target_of(resolved);
    for name in names_in(&folder, |name| name.retained && name.target.matches(target)).unwrap_or_default() {
        if !super::original::is_recorded(&folder, &name, moved) {
            let _ = rustix::fs::unlinkat(&folder, name.to_bytes(), AtFlags::empty());
        }
    }
}

/// Removes the account's retained partial uploads into a folder that was just removed. Nothing could resume them.
pub(crate) fn remove_retained_in(context: &OpContext, removed: &ResolvedPath) {
    let Ok(Some(folder)) = staging_folder(&removed.root, &context.caller.owner) else {
        return;
    };
    let id = FolderId::new(&removed.rel, removed.stat.as_ref().map(|stat| &stat.metadata));
    for name in names_in(&folder, |name| name.retained && name.target.folder.matches(id)).unwrap_or_default() {
        let _ = rustix::fs::unlinkat(&folder, name.to_bytes(), AtFlags::empty());
    }
}

/// Takes over the account's newest staged file for this target, whichever session holds it. The file is renamed with a
/// higher generation, so the old writer finds its name gone. Returns `Ok(Err(resolved))` if there is no such file.
///
/// A retained file, or one whose writer is on this node and can be locked out, is reused. Any other file may have a
/// writer that has checked the name but not yet written, so its data is copied to a new file.
pub(crate) fn take_over(
    context: &OpContext,
    resolved: ResolvedPath,
) -> Result<Result<Arc<StagedUpload>, ResolvedPath>, StorageError> {
    let target = target_of(&resolved);
    let result = take_over_target(context, resolved, target, None)?;
    if let Err(resolved) = &result {
        // The upload may have been published since the lookup, possibly by another node. A resuming client sends only
        // the remainder, and a new file with just that data would replace the complete one.
        match stat_uncached(resolved.parent_fd()?, resolved.name()) {
            Ok(_) => return Err(StorageError::TakenOver),
            Err(Errno::NOENT) => {}
            Err(errno) => return Err(map_errno("reading the target's metadata", errno)),
        }
    }
    Ok(result)
}

/// Takes over the staged file of a resumable upload whose record is locked.
pub(crate) fn take_over_resumable(
    context: &OpContext,
    resolved: ResolvedPath,
    resumable: ResumableState,
) -> Result<Option<Arc<StagedUpload>>, StorageError> {
    let target = Target::resumable(resumable.id);
    take_over_target(context, resolved, target, Some(resumable)).map(Result::ok)
}

fn take_over_target(
    context: &OpContext,
    resolved: ResolvedPath,
    target: Target,
    mut resumable: Option<ResumableState>,
) -> Result<Result<Arc<StagedUpload>, ResolvedPath>, StorageError> {
    for attempt in 0..MAX_ATTEMPTS {
        let folder = staging_folder(&resolved.root, &context.caller.owner)?;
        let staged = match &folder {
            Some(folder) => newest(folder, target)?,
            None => None,
        };
        let (Some(folder), Some(staged)) = (folder, staged) else {
            // A file that disappeared between attempts may have been published, so do not start a new one.
            return if attempt == 0 {
                Ok(Err(resolved))
            } else {
                Err(StorageError::TakenOver)
            };
        };

        let new_name = StagedName {
            target,
            ..staged.name.taken_over(
                context.posix.env.node,
                staged_name_nonce(context.posix.env.instance_id)?,
            )
        };
        let (file, contiguous_len) = match claim(context, &resolved, &folder, &staged, &new_name) {
            Ok(file) => file,
            // Another session took the upload over first, so look again.
            Err(StorageError::TakenOver) => continue,
            Err(error) => return Err(error),
        };

        let identity = fstat(&file).map_or((0, 0), |metadata| metadata.identity);
        return Ok(Ok(StagedUpload::register(
            context,
            resolved,
            (folder, new_name, file, identity),
            ByteRanges::with_prefix(contiguous_len),
            (None, resumable.take(), None),
        )));
    }

    Err(StorageError::TakenOver)
}

/// Renames a staged file to its next generation and returns the open file and its size. A writer on this node is
/// stopped between two writes.
fn claim(
    context: &OpContext,
    resolved: &ResolvedPath,
    folder: &OwnedFd,
    staged: &StagedFile,
    new_name: &StagedName,
) -> Result<(OwnedFd, u64), StorageError> {
    let known = match context
        .posix
        .uploads
        .by_file(&resolved.mounted.storage.name, &staged.name)
    {
        Some(holder) => {
            let mut state = holder.write();
            if let Stage::Failed(error) = &state.stage
                && !holder.can_resume_after(error)
            {
                // The upload has failed and cannot be resumed. Its writer removes the file on close.
                return Err(error.clone());
            }

            rename_in(folder, &staged.name, new_name)?;
            context.posix.uploads.remove(&holder, &state);
            if state.stage == Stage::Active {
                state.stage = Stage::TakenOver;
            }
            Some(holder.written_ranges().contiguous_len())
        }
        None if staged.name.retained => {
            rename_in(folder, &staged.name, new_name)?;
            None
        }
        None => return takeover::copy_inline(context, &resolved.mounted, folder, (&staged.name, new_name)),
    };

    let file = match open_writable(folder, new_name) {
        Ok(file) => file,
        Err(Errno::NOENT) => return Err(StorageError::TakenOver),
        Err(errno) => return Err(map_errno("opening the partial upload", errno)),
    };
    let contiguous_len = truncate_to_prefix(&file, &staged.name, known)?;
    Ok((file, contiguous_len))
}

/// Opens a staged file for writing.
///
/// A client that uploads a read-only file sets its mode at the start, which locks out everyone except root, including
/// the owner. The mode is then relaxed for the open and restored afterwards.
pub(super) fn open_writable(folder: &OwnedFd, name: &StagedName) -> rustix::io::Result<OwnedFd> {
    let name = name.to_bytes();
    let name = name.as_slice();
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let open = || rustix::fs::openat(folder, name, flags, Mode::empty());
    match open() {
        Err(Errno::ACCESS) => {}
        result => return result,
    }
    let mode = stat_at(folder, name)?.attributes.mode;
    let chmod = |mode| rustix::fs::chmodat(folder, name, sys::to_mode(mode), AtFlags::empty());
    chmod(mode | 0o600)?;
    let opened = open();
    chmod(mode).and(opened)
}

/// Truncates a partial upload to its contiguous prefix and returns that length.
///
/// If the length is not `known`, the writer may have died with out-of-order writes pending, so the prefix ends at the
/// first hole.
pub(super) fn truncate_to_prefix(file: &OwnedFd, name: &StagedName, known: Option<u64>) -> Result<u64, StorageError> {
    let size = fstat(file)
        .map_err(|errno| map_errno("reading the partial upload's metadata", errno))?
        .attributes
        .size;
    let contiguous_len = known.map_or_else(|| first_gap(file, name, size), |known| known.min(size));
    if contiguous_len < size {
        truncate(file, contiguous_len)?;
    }
    Ok(contiguous_len)
}

/// Truncates a partial upload to `contiguous_len` bytes. Preserves its timestamps, so that a file published since then
/// is still newer.
pub(super) fn truncate(file: &OwnedFd, contiguous_len: u64) -> Result<(), StorageError> {
    let stat = fstat(file).map_err(|errno| map_errno("reading the partial upload's metadata", errno))?;
    rustix::fs::ftruncate(file, contiguous_len).map_err(|errno| map_errno("truncating the partial upload", errno))?;
    let times = AttributeChange {
        times: Some((stat.attributes.accessed, stat.attributes.modified)),
        ..AttributeChange::default()
    };
    // If this fails, the upload only appears newer than it is and is still retained.
    let _ = sys::set_attributes(file, &times);
    Ok(())
}
