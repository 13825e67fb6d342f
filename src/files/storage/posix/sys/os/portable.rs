//! The versions that need only POSIX. A faster path that has no equivalent fails, and its caller takes the ordinary one.

use std::fs::File;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, Timespec};
use rustix::io::{Errno, Result};

use super::{Resolve, Status};
use crate::names::split;
use crate::posix::sys::{FsKind, StatHandle};

/// Needs the permission to read, unlike `O_PATH`.
pub(crate) const REFERENCE: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOCTTY);
#[cfg(not(target_os = "linux"))]
pub(crate) const NO_XATTR: Errno = Errno::NOATTR;
#[cfg(target_os = "linux")]
pub(crate) const NO_XATTR: Errno = Errno::NODATA;
/// APFS may fill a gap with zeros.
pub(crate) const REPORTS_HOLES: bool = false;
/// macOS follows the link.
pub(crate) const SLASH_REQUIRES_FOLDER: bool = false;

pub(crate) fn open_root(path: &Path, resolve: Resolve) -> Result<OwnedFd> {
    if resolve != Resolve::Any {
        return Err(Errno::NOTSUP);
    }

    let flags = REFERENCE | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let top = rustix::fs::open("/", flags, Mode::empty())?;
    let rel = path.strip_prefix("/").or(Err(Errno::INVAL))?;
    open_beneath(&top, rel.as_os_str().as_bytes(), flags, Mode::empty(), resolve)
}

/// Opens one component at a time. No link is followed and `..` is refused, so every step leads down, whatever is renamed
/// or replaced in the meantime.
pub(crate) fn open_beneath(
    folder: &OwnedFd,
    rel: &[u8],
    flags: OFlags,
    mode: Mode,
    resolve: Resolve,
) -> Result<OwnedFd> {
    if resolve != Resolve::Any {
        return Err(Errno::NOTSUP);
    }
    if rel.starts_with(b"/") {
        return Err(Errno::XDEV);
    }

    let (ancestors, last) = split(rel);
    let mut parent: Option<OwnedFd> = None;
    for name in ancestors.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
        let current = parent.as_ref().unwrap_or(folder);
        parent = Some(open_entry(current, name, REFERENCE | OFlags::DIRECTORY, Mode::empty())?);
    }

    let last: &[u8] = if last.is_empty() { b"." } else { last };
    open_entry(parent.as_ref().unwrap_or(folder), last, flags, mode)
}

fn open_entry(folder: &OwnedFd, name: &[u8], flags: OFlags, mode: Mode) -> Result<OwnedFd> {
    if name == b".." {
        return Err(Errno::XDEV);
    }

    match rustix::fs::openat(folder, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, mode) {
        Err(Errno::NOTDIR) if file_type_at(folder, name) == Ok(FileType::Symlink) => Err(Errno::LOOP),
        opened => opened,
    }
}

fn file_type_at(folder: &OwnedFd, name: &[u8]) -> Result<FileType> {
    let stat = rustix::fs::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode))
}

pub(crate) fn stat_beneath(folder: &OwnedFd, rel: &[u8], resolve: Resolve) -> Result<StatHandle> {
    let (parent, name) = split(rel);
    if rel.starts_with(b"/") || name == b".." {
        return Err(Errno::XDEV);
    }

    let parent = open_beneath(folder, parent, REFERENCE | OFlags::DIRECTORY, Mode::empty(), resolve)?;
    let metadata = stat_at(parent.as_fd(), name)?.into();
    Ok(StatHandle { fd: None, metadata })
}

pub(crate) fn fstat(fd: BorrowedFd<'_>) -> Result<Status> {
    rustix::fs::fstat(fd).map(to_status)
}

pub(crate) fn identify(fd: BorrowedFd<'_>) -> Result<Status> {
    fstat(fd)
}

pub(crate) fn stat_at(folder: BorrowedFd<'_>, name: &[u8]) -> Result<Status> {
    rustix::fs::statat(folder, name, AtFlags::SYMLINK_NOFOLLOW).map(to_status)
}

/// Cannot bypass the cache of a network file system, which therefore must not be shared between machines.
pub(crate) fn stat_uncached(folder: BorrowedFd<'_>, name: &[u8]) -> Result<Status> {
    stat_at(folder, name)
}

#[allow(clippy::unnecessary_cast, reason = "the types of the fields depend on the system")]
fn to_status(stat: Stat) -> Status {
    let time = |tv_sec, tv_nsec| Timespec { tv_sec, tv_nsec };
    Status {
        mode: stat.st_mode as u32,
        size: stat.st_size as u64,
        uid: stat.st_uid,
        gid: stat.st_gid,
        links: stat.st_nlink as u64,
        device: stat.st_dev as u64,
        inode: stat.st_ino,
        accessed: time(stat.st_atime, stat.st_atime_nsec as i64),
        modified: time(stat.st_mtime, stat.st_mtime_nsec as i64),
        changed: time(stat.st_ctime, stat.st_ctime_nsec as i64),
        // macOS moves the time of creation back when the time of modification is set to an earlier one. APFS never
        // reuses an inode number, so a constant identifies a file just as well.
        created: Some((0, 0)),
    }
}

pub(crate) fn detect_fs_kind(_fd: impl AsFd) -> Option<FsKind> {
    Some(FsKind::Other)
}

/// macOS ignores the sticky bit when it creates a file.
pub(crate) fn create_sticky(folder: &OwnedFd, name: &[u8], flags: OFlags, mode: Mode) -> Result<OwnedFd> {
    let file = rustix::fs::openat(folder, name, flags, Mode::empty())?;

    if let Err(errno) = rustix::fs::fchmod(&file, mode | Mode::SVTX) {
        let _ = rustix::fs::unlinkat(folder, name, AtFlags::empty());
        return Err(errno);
    }
    Ok(file)
}

pub(crate) fn set_mode(_found: &StatHandle, folder: &OwnedFd, name: &[u8], mode: Mode) -> Result<()> {
    rustix::fs::chmodat(folder, name, mode, AtFlags::SYMLINK_NOFOLLOW)
}

pub(crate) fn get_xattr_at(folder: &OwnedFd, name: &[u8], attribute: &str, value: &mut [u8]) -> Result<usize> {
    // Opening a device or a FIFO has effects.
    if !matches!(file_type_at(folder, name)?, FileType::RegularFile | FileType::Directory) {
        return Err(NO_XATTR);
    }

    let file = open_entry(folder, name, REFERENCE, Mode::empty())?;
    rustix::fs::fgetxattr(file, attribute, value)
}

pub(crate) fn read_cached(_file: &OwnedFd, _buffer: &mut [u8], _offset: u64) -> Result<usize> {
    Err(Errno::NOTSUP)
}

pub(crate) fn copy_range(_source: &OwnedFd, _from: u64, _target: &OwnedFd, _to: u64, _length: usize) -> Result<usize> {
    Err(Errno::NOTSUP)
}

pub(crate) fn clone_file(_source: &OwnedFd, _target: impl AsFd) -> Result<()> {
    Err(Errno::NOTSUP)
}

pub(crate) fn send_file(_socket: &OwnedFd, _file: &OwnedFd, _offset: u64, _length: usize) -> Result<usize> {
    Err(Errno::NOTSUP)
}

pub(crate) fn start_writeback(_file: impl AsFd, _offset: u64, _length: Option<NonZeroU64>) {}

/// On macOS, the standard library syncs with `F_FULLFSYNC`. `fsync` would leave the data in the cache of the disk.
pub(crate) fn fsync(fd: BorrowedFd<'_>) -> Result<()> {
    let file = File::from(rustix::io::fcntl_dupfd_cloexec(fd, 0)?);
    file.sync_all()
        .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))
}

pub(crate) fn has_writer(_file: &OwnedFd) -> bool {
    false
}
