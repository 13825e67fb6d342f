//! The versions for Linux.

use std::collections::HashSet;
use std::fs::{self, DirEntry};
use std::io::IoSliceMut;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{Advice, AtFlags, CWD, FsWord, Mode, OFlags, ResolveFlags, StatxFlags, StatxTimestamp, Timespec};
use rustix::io::{Errno, ReadWriteFlags, Result};

use super::{Resolve, Status};
use crate::posix::sys::{FsKind, StatHandle};

/// Opens an entry only to refer to it.
pub(crate) const REFERENCE: OFlags = OFlags::PATH;
/// The error for an extended attribute that is not set.
pub(crate) const NO_XATTR: Errno = Errno::NODATA;
/// Whether a gap that a writer leaves in a file can be found again.
pub(crate) const REPORTS_HOLES: bool = true;
/// Whether a rename of `NAME/` fails if the entry is a symbolic link.
pub(crate) const SLASH_REQUIRES_FOLDER: bool = true;

const STATX_MASK: StatxFlags = StatxFlags::BASIC_STATS.union(StatxFlags::BTIME);

/// Opens the folder at an absolute path. Fails with `ELOOP` if the path contains a symbolic link.
pub(crate) fn open_root(path: &Path, resolve: Resolve) -> Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = match resolve {
        Resolve::Cached => ResolveFlags::NO_SYMLINKS | ResolveFlags::CACHED,
        Resolve::Any | Resolve::SameDevice => ResolveFlags::NO_SYMLINKS,
    };
    rustix::fs::openat2(CWD, path, flags, Mode::empty(), resolve)
}

/// Opens `rel` beneath `folder`. Fails with `ELOOP` at a symbolic link, and with `EXDEV` if the path leaves the folder.
pub(crate) fn open_beneath(
    folder: &OwnedFd,
    rel: &[u8],
    flags: OFlags,
    mode: Mode,
    resolve: Resolve,
) -> Result<OwnedFd> {
    let beneath = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_SYMLINKS;
    let resolve = match resolve {
        Resolve::Any => beneath,
        Resolve::SameDevice => beneath | ResolveFlags::NO_XDEV,
        Resolve::Cached => beneath | ResolveFlags::NO_XDEV | ResolveFlags::CACHED,
    };
    rustix::fs::openat2(folder, rel, flags | OFlags::CLOEXEC, mode, resolve)
}

/// Stats `rel` beneath `folder`. Only its last component may be a symbolic link, which is not followed.
pub(crate) fn stat_beneath(folder: &OwnedFd, rel: &[u8], resolve: Resolve) -> Result<StatHandle> {
    let fd = open_beneath(folder, rel, OFlags::PATH | OFlags::NOFOLLOW, Mode::empty(), resolve)?;
    let metadata = fstat(fd.as_fd())?.into();
    Ok(StatHandle { fd: Some(fd), metadata })
}

/// Stats an open file.
pub(crate) fn fstat(fd: BorrowedFd<'_>) -> Result<Status> {
    statx(fd, b"", AtFlags::EMPTY_PATH, STATX_MASK)
}

/// Returns the device, inode and time of creation of an open file, without a request to a file server.
pub(crate) fn identify(fd: BorrowedFd<'_>) -> Result<Status> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    statx(fd, b"", flags, StatxFlags::INO | StatxFlags::BTIME)
}

/// Stats an entry of a folder without following symbolic links.
pub(crate) fn stat_at(folder: BorrowedFd<'_>, name: &[u8]) -> Result<Status> {
    statx(folder, name, AtFlags::SYMLINK_NOFOLLOW, STATX_MASK)
}

/// Like [`stat_at`], but bypasses the attribute cache.
pub(crate) fn stat_uncached(folder: BorrowedFd<'_>, name: &[u8]) -> Result<Status> {
    // Refresh the folder first. NFS caches positive and negative lookups as long as the folder appears unchanged.
    statx(folder, b"", AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC, STATX_MASK)?;
    statx(
        folder,
        name,
        AtFlags::SYMLINK_NOFOLLOW | AtFlags::STATX_FORCE_SYNC,
        STATX_MASK,
    )
}

fn statx(folder: BorrowedFd<'_>, name: &[u8], flags: AtFlags, mask: StatxFlags) -> Result<Status> {
    let found = rustix::fs::statx(folder, name, flags, mask)?;
    let has_btime = found.stx_mask & StatxFlags::BTIME.bits() != 0;
    let time = |time: StatxTimestamp| Timespec {
        tv_sec: time.tv_sec,
        tv_nsec: time.tv_nsec.into(),
    };

    Ok(Status {
        mode: found.stx_mode.into(),
        size: found.stx_size,
        uid: found.stx_uid,
        gid: found.stx_gid,
        links: found.stx_nlink.into(),
        device: u64::from(found.stx_dev_major) << 32 | u64::from(found.stx_dev_minor),
        inode: found.stx_ino,
        accessed: time(found.stx_atime),
        modified: time(found.stx_mtime),
        changed: time(found.stx_ctime),
        created: has_btime.then_some((found.stx_btime.tv_sec, found.stx_btime.tv_nsec)),
    })
}

/// Returns the kind of file system that a file is on, or `None` if it cannot be determined.
pub(crate) fn detect_fs_kind(fd: impl AsFd) -> Option<FsKind> {
    const EXT4_MAGIC: FsWord = 0xef53;
    const XFS_MAGIC: FsWord = 0x5846_5342;
    const BTRFS_MAGIC: FsWord = 0x9123_683e;
    const TMPFS_MAGIC: FsWord = 0x0102_1994;
    let stats = rustix::fs::fstatfs(fd).ok()?;
    Some(match stats.f_type {
        TMPFS_MAGIC => FsKind::InMemory,
        EXT4_MAGIC | XFS_MAGIC | BTRFS_MAGIC => FsKind::LocalDisk,
        _ => FsKind::Other,
    })
}

/// Creates a file that has the sticky bit, and is never readable without it.
pub(crate) fn create_sticky(folder: &OwnedFd, name: &[u8], flags: OFlags, mode: Mode) -> Result<OwnedFd> {
    rustix::fs::openat(folder, name, flags, mode | Mode::SVTX)
}

/// Changes the mode of an entry that cannot be opened. It is `name` in `folder`, where it was `found`.
pub(crate) fn set_mode(found: &StatHandle, _folder: &OwnedFd, _name: &[u8], mode: Mode) -> Result<()> {
    // `fchmod` does not accept an `O_PATH` descriptor.
    let fd = found.fd.as_ref().ok_or(Errno::NOENT)?;
    rustix::fs::chmod(format!("/proc/self/fd/{}", fd.as_raw_fd()), mode)
}

/// Reads an extended attribute of an entry of `folder`, without following symbolic links.
pub(crate) fn get_xattr_at(folder: &OwnedFd, name: &[u8], attribute: &str, value: &mut [u8]) -> Result<usize> {
    let mut path = format!("/proc/self/fd/{}/", folder.as_raw_fd()).into_bytes();
    path.extend_from_slice(name);
    rustix::fs::lgetxattr(path, attribute, value)
}

/// Returns whether another process has `file` open for writing. Only root sees those of other users.
pub(crate) fn has_writer(file: &OwnedFd) -> bool {
    /// How long a file that a search has not found counts as closed, so that a burst of files needs one search.
    const MAX_AGE: Duration = Duration::from_millis(250);
    static LAST_SEARCH: Mutex<Option<(Instant, HashSet<PathBuf>)>> = Mutex::new(None);

    let Ok(path) = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())) else {
        return false;
    };
    let mut last = LAST_SEARCH.lock();
    let is_closed = |(time, paths): &(Instant, HashSet<PathBuf>)| time.elapsed() < MAX_AGE && !paths.contains(&path);
    if last.as_ref().is_some_and(is_closed) {
        return false;
    }

    let (_, paths) = last.insert((Instant::now(), written_paths()));
    paths.contains(&path)
}

/// Returns what the other processes have open for writing. It reads only links, which no file server can delay.
fn written_paths() -> HashSet<PathBuf> {
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let is_other = |process: &DirEntry| {
        let id = process.file_name().to_string_lossy().parse::<u32>();
        id.is_ok_and(|id| id != std::process::id())
    };
    let is_writable = |link: &DirEntry| link.metadata().is_ok_and(|link| !link.permissions().readonly());

    let processes = entries("/proc".into()).filter(is_other);
    let links = processes.flat_map(|process| entries(process.path().join("fd")));
    let written = links.filter(is_writable);
    written.filter_map(|link| fs::read_link(link.path()).ok()).collect()
}

/// Reads what is in the page cache, and fails instead of waiting for the disk.
pub(crate) fn read_cached(file: &OwnedFd, buffer: &mut [u8], offset: u64) -> Result<usize> {
    rustix::io::preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)
}

/// Copies up to `length` bytes within the kernel.
pub(crate) fn copy_range(
    source: &OwnedFd,
    mut from: u64,
    target: &OwnedFd,
    mut to: u64,
    length: usize,
) -> Result<usize> {
    rustix::fs::copy_file_range(source, Some(&mut from), target, Some(&mut to), length)
}

/// Lets the empty file `target` share the blocks of `source`.
pub(crate) fn clone_file(source: &OwnedFd, target: impl AsFd) -> Result<()> {
    rustix::fs::ioctl_ficlone(target, source)
}

/// Sends up to `length` bytes of a file to a socket within the kernel.
pub(crate) fn send_file(socket: &OwnedFd, file: &OwnedFd, mut offset: u64, length: usize) -> Result<usize> {
    rustix::fs::sendfile(socket, file, Some(&mut offset), length)
}

/// Starts to write a range to the disk. This is only advice; if the file system ignores it, the sync does all the work.
pub(crate) fn start_writeback(file: impl AsFd, offset: u64, length: Option<NonZeroU64>) {
    let _ = rustix::fs::fadvise(file, offset, length, Advice::DontNeed);
}

/// Flushes a file or folder to stable storage.
pub(crate) fn fsync(fd: BorrowedFd<'_>) -> Result<()> {
    rustix::fs::fsync(fd)
}
