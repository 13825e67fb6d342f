//! Keeps the content that a change would destroy. Everything here runs on the pool.
//!
//! A deleted file is renamed into the archive, and a replaced one is linked there first. A copy is made only of a file
//! that is changed in place or has other names, and where the file system allows neither.
//!
//! The folder in the archive is not synced. The change that follows syncs the file's own folder, and a journaling file
//! system commits the two in order.

use std::os::fd::OwnedFd;

use argosy_util::error::Message;
use rustix::fs::{AtFlags, Mode, OFlags, SeekFrom};
use rustix::io::Errno;

use super::PosixSettings;
use super::resolve::{OpContext, ResolvedPath};
use super::staged::takeover::Copier;
use super::sys::{check_reserve, fstat, map_errno, to_mode};
use crate::names::split;
use crate::{Attributes, Location, Loss, StorageError};

const FOLDER_MODE: u32 = 0o750;
/// The mode of an archived file. By its sticky bit, a handle on any node sees that its file has been removed.
const FILE_MODE: u32 = 0o1640;

/// Returns whether an open file has lost its name, to the archive or for good.
pub(super) fn is_removed(file: &Attributes) -> bool {
    file.links == 0 || file.mode == FILE_MODE && file.size > 0
}

/// A name in the archive, whose folder exists.
struct Slot {
    folder: OwnedFd,
    name: Vec<u8>,
}

impl Slot {
    /// Ignores a failure, because only the owner of a file can change its mode.
    fn mark(&self) {
        let _ = rustix::fs::chmodat(&self.folder, &self.name[..], to_mode(FILE_MODE), AtFlags::empty());
    }
}

/// Content that is in the archive ahead of its replacement. It is removed again on drop, unless that is confirmed.
#[must_use]
pub(super) struct Kept(Option<Slot>);

impl Kept {
    /// States that the file has lost its name.
    pub fn confirm(mut self) {
        if let Some(slot) = self.0.take() {
            slot.mark();
        }
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        if let Some(slot) = &self.0 {
            let _ = rustix::fs::unlinkat(&slot.folder, &slot.name[..], AtFlags::empty());
        }
    }
}

/// Archives a file that is changed in place, before the first change that destroys any of its content.
#[derive(Default)]
pub(crate) struct KeptOnce(parking_lot::Mutex<Option<Original>>);

#[derive(Clone, Copy)]
enum Original {
    /// The file had this size before the first change. What was written beyond it is the writer's own.
    Intact(u64),
    Kept,
}

impl KeptOnce {
    /// Prepares `content` for the loss of the bytes in `range`.
    pub(super) fn ensure(
        &self,
        context: &OpContext,
        location: &Location,
        content: &OwnedFd,
        range: std::ops::Range<u64>,
    ) -> Result<(), StorageError> {
        let mut original = self.0.lock();
        let size = || fstat(content).map_or(u64::MAX, |file| file.attributes.size);

        if let Original::Intact(size) = *original.get_or_insert_with(|| Original::Intact(size()))
            && range.start < size
            && context.keep_edited(location, content, range.start..range.end.min(size))?
        {
            *original = Some(Original::Kept);
        }
        Ok(())
    }
}

/// A published file that is about to lose its name.
pub(super) struct Doomed<'a> {
    pub location: &'a Location,
    pub folder: &'a OwnedFd,
    pub name: &'a [u8],
    pub attributes: &'a Attributes,
}

impl<'a> Doomed<'a> {
    /// Returns `None` if nothing is at the path.
    fn at(resolved: &'a ResolvedPath) -> Result<Option<Self>, StorageError> {
        let Some(stat) = &resolved.stat else { return Ok(None) };
        Ok(Some(Self {
            location: &resolved.location,
            folder: resolved.parent_fd()?,
            name: resolved.name(),
            attributes: &stat.metadata.attributes,
        }))
    }
}

impl OpContext {
    fn slot(&self, location: &Location, file: &Attributes, loss: Loss) -> Result<Option<Slot>, StorageError> {
        let Some(path) = self.caller.archive_path(location, file, loss)? else {
            return Ok(None);
        };
        let (folder, name) = split(&path.as_bytes()[1..]);

        let root = self.open_root(&location.mounted)?;
        let opened = match root.open_folder(folder) {
            Err(StorageError::NotFound) => root
                .create_folder_all(folder, FOLDER_MODE, |_| Ok(()))
                .and_then(|()| root.open_folder(folder)),
            opened => opened,
        };

        let folder = self.caller.unless_full(location, file, opened.map_err(archive_error))?;
        let name = name.to_vec();
        Ok(folder.map(|folder| Slot { folder, name }))
    }

    /// Copies `content` to `slot`, where it appears whole and durable.
    fn copy(&self, location: &Location, content: &OwnedFd, size: u64, slot: &Slot) -> Result<(), StorageError> {
        let storage = &location.mounted.storage;
        check_reserve(&slot.folder, storage.settings().reserve.0.saturating_add(size))?;

        let name = format!("copy-{:08x}", crate::names::random_bits()?);
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let copy = rustix::fs::openat(&slot.folder, &name, flags, to_mode(0o640));
        let copy = copy.map_err(|errno| map_errno("archiving the file", errno))?;

        let fill = || {
            let pool = self.posix.pool(storage);
            let mut copier = Copier::default();
            let mut rest = 0..size;
            while let Some(data) = first_data(content, &rest) {
                rest.start = data;
                match copier.step(self, (content, &copy), &rest)? {
                    0 => break,
                    copied => rest.start += copied,
                }
                pool.record_progress();
            }

            // The file can end with a hole.
            let found = fstat(content).map_err(|errno| map_errno("archiving the file", errno))?;
            rustix::fs::ftruncate(&copy, found.attributes.size.clamp(rest.start, size))
                .map_err(|errno| map_errno("archiving the file", errno))?;

            self.sync_resized_file(storage, &copy)?;
            rustix::fs::renameat(&slot.folder, &name, &slot.folder, &slot.name[..])
                .map_err(|errno| map_errno("archiving the file", errno))
        };
        fill().inspect_err(|_| {
            let _ = rustix::fs::unlinkat(&slot.folder, &name, AtFlags::empty());
        })
    }

    /// Gives `file` a second name at `slot`, or else copies it there.
    fn link(&self, file: &Doomed<'_>, slot: Slot) -> Result<Kept, StorageError> {
        // Through its other names, a file could be changed while it is in the archive.
        let link = || rustix::fs::linkat(file.folder, file.name, &slot.folder, &slot.name[..], AtFlags::empty());
        if file.attributes.links == 1 && link().is_ok() {
            return Ok(Kept(Some(slot)));
        }

        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let content = match rustix::fs::openat(file.folder, file.name, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(Kept(None)),
            opened => opened.map_err(|errno| map_errno("archiving the file", errno))?,
        };
        let size = fstat(&content).map_or(file.attributes.size, |found| found.attributes.size);

        let copied = self.copy(file.location, &content, size, &slot);
        let copied = self.caller.unless_full(file.location, file.attributes, copied)?;
        Ok(Kept(copied.map(|()| slot)))
    }

    /// Keeps a file that is about to be replaced.
    pub(super) fn keep_replaced(&self, file: Option<Doomed<'_>>) -> Result<Kept, StorageError> {
        let Some(file) = file else { return Ok(Kept(None)) };
        match self.slot(file.location, file.attributes, Loss::Replaced)? {
            Some(slot) => self.link(&file, slot),
            None => Ok(Kept(None)),
        }
    }

    /// Like [`keep_replaced`](Self::keep_replaced), for what is at a path.
    pub(super) fn keep_replaced_at(&self, resolved: &ResolvedPath) -> Result<Kept, StorageError> {
        self.keep_replaced(Doomed::at(resolved)?)
    }

    /// Removes the entry at a path, and keeps it if it is a file. The inner result is that of the removal.
    pub(super) fn unlink(&self, resolved: &ResolvedPath) -> Result<rustix::io::Result<()>, StorageError> {
        let file = Doomed::at(resolved)?.ok_or(StorageError::NotFound)?;
        let unlink = || rustix::fs::unlinkat(file.folder, file.name, AtFlags::empty());
        let Some(slot) = self.slot(file.location, file.attributes, Loss::Deleted)? else {
            return Ok(unlink());
        };

        if file.attributes.links == 1 {
            match rustix::fs::renameat(file.folder, file.name, &slot.folder, &slot.name[..]) {
                Err(Errno::XDEV | Errno::NOSPC | Errno::DQUOT) => {}
                moved => return Ok(moved.inspect(|()| slot.mark())),
            }
        }

        let kept = self.link(&file, slot)?;
        Ok(unlink().inspect(|()| kept.confirm()))
    }

    /// Copies a file whose bytes in `range` are about to be overwritten or cut off. Returns `false` if it has none there.
    pub(super) fn keep_edited(
        &self,
        location: &Location,
        content: &OwnedFd,
        range: std::ops::Range<u64>,
    ) -> Result<bool, StorageError> {
        // The connections of a parallel upload fill each other's holes.
        if first_data(content, &range).is_none() {
            return Ok(false);
        }

        let file = fstat(content).map_err(|errno| map_errno("archiving the file", errno))?;
        let file = &file.attributes;
        if let Some(slot) = self.slot(location, file, Loss::Replaced)? {
            self.caller
                .unless_full(location, file, self.copy(location, content, file.size, &slot))?;
        }
        Ok(true)
    }
}

/// Returns the first offset in `range` that is not in a hole.
fn first_data(content: &OwnedFd, range: &std::ops::Range<u64>) -> Option<u64> {
    let start = match rustix::fs::seek(content, SeekFrom::Data(range.start)) {
        Ok(start) => start,
        Err(Errno::NXIO) => return None,
        Err(_) => range.start,
    };
    range.contains(&start).then_some(start)
}

/// Keeps a fault of the archive from being taken for one of the file.
fn archive_error(error: StorageError) -> StorageError {
    match error {
        StorageError::Full => error,
        error => StorageError::Io(Message::caused("failed to create a folder in the archive", &error)),
    }
}
