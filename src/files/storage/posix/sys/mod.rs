//! The system calls of the POSIX backend.
//!
//! Every path is opened beneath the storage root, without following symbolic links (see `os`). `walk` resolves
//! links one at a time, so the path that is opened is the path that was authorized. The caller's policy is applied
//! in `resolve`.

mod data_dirs;
mod errors;
mod faults;
pub(super) mod os;
mod walk;
pub(super) mod xattr;

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use argosy_model::clock::UnixMillis;
use argosy_util::error::Message;
use bytes::Bytes;
pub(super) use data_dirs::DataDirs;
pub(super) use errors::map_errno;
pub use faults::{FaultPoint, Faults};
pub(super) use os::{REFERENCE, detect_fs_kind};
use os::{Resolve, Status};
use rustix::fs::{AtFlags, Dir, Mode, OFlags, RawMode, RenameFlags, Timespec, Timestamps};
use rustix::io::Errno;
pub(super) use walk::{RealPath, real_path};

use crate::limits::MAX_ATTEMPTS;
use crate::names::split;
use crate::{AttributeChange, Attributes, FileType, FsStats, StorageError};

/// Mode bits that a client may set: permissions and the sticky bit, never set-id.
pub(super) const MODE_MASK: u32 = 0o1777;

/// Returns the mode to apply when a client requests `mode`.
///
/// All accounts reach the storage as the node's user, so that user always keeps read access to a file and full access
/// to a folder. Otherwise one account could lock out all others, and could not undo it.
pub(super) fn client_mode(mode: u32, file_type: FileType) -> Mode {
    let owner_bits = if file_type == FileType::Folder { 0o700 } else { 0o400 };
    to_mode(mode & MODE_MASK | owner_bits)
}

/// Converts permission bits to the system's type, which has only 16 bits on macOS.
pub(super) fn to_mode(mode: u32) -> Mode {
    Mode::from_raw_mode(mode as RawMode)
}

/// Handle to a storage's root folder. It is opened for each call, so a newly mounted file system is seen immediately.
pub(super) struct Root {
    pub(super) fd: OwnedFd,
    /// Kind of file system, if already known.
    pub(super) fs_kind: Option<FsKind>,
    resolve: Resolve,
}

/// Distinguishes the folders that can be at the path of a root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RootIdentity {
    device: u64,
    pub(super) inode: u64,
    /// The time of creation, or zero if it is not known. The other numbers can be used again.
    created: (i64, u32),
}

/// Metadata of a file or folder, with the descriptor that it was read from, if any. That usually only refers to the entry.
pub(super) struct StatHandle {
    pub(super) fd: Option<OwnedFd>,
    pub(super) metadata: Metadata,
}

/// The result of looking up a path.
#[derive(Default)]
pub(super) struct Entry {
    /// The parent folder, if the lookup has opened it.
    pub(super) parent: Option<OwnedFd>,
    /// `None` if the entry or one of its ancestors does not exist.
    pub(super) stat: Option<StatHandle>,
}

/// What is known about a file or folder.
#[derive(Clone)]
pub(super) struct Metadata {
    pub(super) attributes: Attributes,
    /// Device and inode number, which identify the file regardless of its name.
    pub(super) identity: (u64, u64),
    /// Time of the last change to content or attributes. It cannot be set explicitly.
    pub(super) ctime: UnixMillis,
    /// Creation time in seconds and nanoseconds, if the file system reports it. Together with the inode number it is
    /// unique.
    pub(super) btime: Option<(i64, u32)>,
}

impl Root {
    /// Opens the root. It is never created, because a missing root means that the file system is not mounted.
    pub(super) fn open(path: &str, data_dirs: &DataDirs) -> Result<Self, StorageError> {
        let failed = |error: std::io::Error| {
            let hint = match error.kind() {
                std::io::ErrorKind::PermissionDenied => "give the node's user access to it and to the folders above it",
                _ => "is its file system mounted?",
            };
            StorageError::Io(Message::hinted(
                format!("failed to open the storage root `{path}`: {error}"),
                hint,
            ))
        };

        // Links are resolved separately, so that the path that is checked is the path that is opened.
        let open = |path: &Path| {
            data_dirs.check(path)?;
            data_dirs.check_markers(path)?;
            Ok::<_, StorageError>(os::open_root(path, Resolve::Any))
        };

        let opened = match open(Path::new(path))? {
            Err(Errno::LOOP) => open(&std::fs::canonicalize(path).map_err(failed)?)?,
            opened => opened,
        };

        Ok(Self {
            fd: opened.map_err(|errno| failed(errno.into()))?,
            fs_kind: None,
            resolve: Resolve::Any,
        })
    }

    /// Opens the root if that cannot block, its path contains no symbolic link, and it is on a local file system, whose
    /// cached lookups need no revalidation with a server. Lookups through the returned handle do not cross mount points.
    pub(super) fn open_cached(path: &str, data_dirs: &DataDirs) -> Option<Self> {
        data_dirs.check(Path::new(path)).ok()?;
        let fd = os::open_root(Path::new(path), Resolve::Cached).ok()?;
        let fs_kind = detect_fs_kind(&fd).filter(|fs_kind| *fs_kind != FsKind::Other);
        fs_kind.is_some().then_some(Self {
            fd,
            fs_kind,
            resolve: Resolve::SameDevice,
        })
    }

    /// Returns the identity of the root, without a request to a file server.
    pub(super) fn identity(&self) -> Result<RootIdentity, StorageError> {
        let found = os::identify(self.fd.as_fd());
        let found = found.map_err(|errno| map_errno("identifying the storage root", errno))?;
        Ok(RootIdentity {
            device: found.device,
            inode: found.inode,
            created: found.created.unwrap_or_default(),
        })
    }

    /// Opens `rel` with `flags` and stats it, failing if that would need I/O.
    pub(super) fn stat_cached(&self, rel: &[u8], flags: OFlags) -> Result<StatHandle, Errno> {
        // This comes first, because it fails for the name of each new upload.
        let target: &[u8] = if rel.is_empty() { b"." } else { rel };
        let fd = os::open_beneath(&self.fd, target, flags, Mode::empty(), Resolve::Cached)?;
        let metadata = fstat(&fd)?;

        // tmpfs never blocks, and does not cache that a name is missing.
        let is_in_memory = self.fs_kind == Some(FsKind::InMemory);
        let resolve = if is_in_memory { self.resolve } else { Resolve::Cached };
        data_dirs::check_folder(&self.fd, b"", resolve)?;
        let parent = data_dirs::open_parent(&self.fd, rel, resolve)?;
        self.check_entry(parent.as_ref(), rel, &metadata, resolve)?;

        Ok(StatHandle { fd: Some(fd), metadata })
    }

    /// Fails if the entry that was `found` at `rel` is a node's data directory. `parent` is its folder, if that is open.
    fn check_entry(
        &self,
        parent: Option<&OwnedFd>,
        rel: &[u8],
        found: &Metadata,
        resolve: Resolve,
    ) -> Result<(), Errno> {
        if found.attributes.file_type != FileType::Folder || rel.is_empty() {
            return Ok(());
        }
        match parent {
            Some(parent) => data_dirs::check_folder(parent, split(rel).1, resolve),
            None => data_dirs::check_folder(&self.fd, rel, resolve),
        }
    }

    /// Opens `rel` beneath the root without following symbolic links. `rel` has no leading `/` and is empty for the
    /// root itself.
    pub(super) fn open_at(&self, rel: &[u8], flags: OFlags, mode: u32) -> rustix::io::Result<OwnedFd> {
        let rel: &[u8] = if rel.is_empty() { b"." } else { rel };
        let mode = if flags.contains(OFlags::CREATE) {
            to_mode(mode)
        } else {
            Mode::empty()
        };
        os::open_beneath(&self.fd, rel, flags, mode, self.resolve)
    }

    /// Opens a folder for use with the `*at` system calls.
    pub(super) fn open_folder(&self, rel: &[u8]) -> Result<OwnedFd, StorageError> {
        self.open_at(rel, REFERENCE | OFlags::DIRECTORY, 0)
            .map_err(|errno| map_errno("opening the folder", errno))
    }

    /// Stats `rel` without following a final symbolic link. Returns `None` if it does not exist.
    pub(super) fn lstat(&self, rel: &[u8]) -> Result<Option<StatHandle>, Errno> {
        Ok(self.look_up(rel)?.stat)
    }

    /// Like [`lstat`](Self::lstat), and keeps the parent folder open.
    ///
    /// Every path of a client is looked up here or in [`stat_cached`](Self::stat_cached) before it is used, and both
    /// refuse a node's data directory.
    pub(super) fn look_up(&self, rel: &[u8]) -> Result<Entry, Errno> {
        let target: &[u8] = if rel.is_empty() { b"." } else { rel };
        let attempt = || {
            let parent = data_dirs::open_parent(&self.fd, rel, self.resolve)?;
            let stat = match os::stat_beneath(&self.fd, target, self.resolve) {
                Err(Errno::NOENT) => return Ok(Entry { parent, stat: None }),
                found => found?,
            };

            self.check_entry(parent.as_ref(), rel, &stat.metadata, self.resolve)?;
            let stat = Some(stat);
            Ok(Entry { parent, stat })
        };

        for _ in 0..MAX_ATTEMPTS {
            match attempt() {
                // Another node has replaced or removed the entry between two calls.
                Err(Errno::STALE) => {}
                result => return result,
            }
        }
        Err(Errno::STALE)
    }

    /// Returns the target of the symbolic link at `rel`.
    pub(super) fn link_target(&self, rel: &[u8]) -> Result<Bytes, StorageError> {
        let (parent, name) = split(rel);
        let text = rustix::fs::readlinkat(self.open_folder(parent)?, name, Vec::new());
        let text = text.map_err(|errno| map_errno("reading the link", errno))?;
        Ok(text.into_bytes().into())
    }

    /// Creates `rel` and its ancestors. Calls `sync` for each folder that may have gained an entry.
    pub(super) fn create_folder_all(
        &self,
        rel: &[u8],
        mode: u32,
        sync: impl Fn(&OwnedFd) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut end = 0;
        while end < rel.len() {
            end = rel[end + 1..]
                .iter()
                .position(|byte| *byte == b'/')
                .map_or(rel.len(), |index| end + 1 + index);
            let (parent, name) = split(&rel[..end]);
            let folder = self.open_folder(parent)?;
            match rustix::fs::mkdirat(&folder, name, to_mode(mode)) {
                // Another writer may have just created it and not yet synced it.
                Ok(()) | Err(Errno::EXIST) => sync(&folder)?,
                Err(errno) => return Err(map_errno("creating the folder", errno)),
            }
        }
        Ok(())
    }

    /// Returns statistics of the file system that contains `rel`.
    pub(super) fn space(&self, rel: &[u8]) -> Result<FsStats, StorageError> {
        let fd = self
            .open_at(rel, REFERENCE | OFlags::NOFOLLOW, 0)
            .map_err(|errno| map_errno("querying the file system", errno))?;
        statvfs(&fd)
    }
}

/// Reads the entries of a folder that may have been opened only as a [`REFERENCE`].
pub(super) fn read_dir(folder: &OwnedFd) -> rustix::io::Result<Dir> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::openat(folder, c".", flags, Mode::empty()).and_then(Dir::new)
}

/// Returns statistics of the file system that contains an open file.
pub(super) fn statvfs(fd: impl AsFd) -> Result<FsStats, StorageError> {
    let space = rustix::fs::fstatvfs(fd).map_err(|errno| map_errno("querying the free space", errno))?;
    Ok(FsStats {
        bsize: space.f_bsize,
        frsize: space.f_frsize,
        blocks: space.f_blocks,
        bfree: space.f_bfree,
        bavail: space.f_bavail,
        files: space.f_files,
        ffree: space.f_ffree,
        favail: space.f_favail,
        fsid: space.f_fsid,
        flag: space.f_flag.bits(),
        namemax: space.f_namemax,
    })
}

/// Fails with [`StorageError::Full`] if less than `reserve` bytes are free.
pub(super) fn check_reserve(fd: &OwnedFd, reserve: u64) -> Result<(), StorageError> {
    if reserve == 0 {
        return Ok(());
    }
    let space = statvfs(fd)?;
    if space.bavail.saturating_mul(space.frsize) < reserve {
        return Err(StorageError::Full);
    }
    Ok(())
}

/// Kind of file system, which determines what can be done without blocking.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FsKind {
    /// tmpfs.
    InMemory,
    /// A file system on a local disk, whose cached lookups need no revalidation with a server.
    #[allow(dead_code, reason = "only Linux tells the kinds apart")]
    LocalDisk,
    /// Any other file system, including network file systems.
    Other,
}

/// Stats an open file.
pub(super) fn fstat(fd: impl AsFd) -> rustix::io::Result<Metadata> {
    os::fstat(fd.as_fd()).map(Metadata::from)
}

/// Stats an entry of a folder without following symbolic links.
pub(super) fn stat_at(folder: impl AsFd, name: &[u8]) -> rustix::io::Result<Metadata> {
    os::stat_at(folder.as_fd(), name).map(Metadata::from)
}

/// Like `stat_at`, but bypasses the attribute cache, since another node may have just changed the entry.
pub(super) fn stat_uncached(folder: impl AsFd, name: &[u8]) -> rustix::io::Result<Metadata> {
    os::stat_uncached(folder.as_fd(), name).map(Metadata::from)
}

impl From<Status> for Metadata {
    fn from(status: Status) -> Self {
        let file_type = match rustix::fs::FileType::from_raw_mode(status.mode as RawMode) {
            rustix::fs::FileType::RegularFile => FileType::File,
            rustix::fs::FileType::Directory => FileType::Folder,
            rustix::fs::FileType::Symlink => FileType::Link,
            _ => FileType::Other,
        };

        Self {
            attributes: Attributes {
                file_type,
                size: status.size,
                mode: status.mode & 0o7777,
                uid: status.uid,
                gid: status.gid,
                accessed: millis(&status.accessed),
                modified: millis(&status.modified),
                changed: millis(&status.changed),
                links: status.links,
                version_tag: version_tag(&status),
            },
            identity: (status.device, status.inode),
            ctime: millis(&status.changed),
            btime: status.created,
        }
    }
}

/// Mixes the inode number and the nanosecond timestamps with odd constants, so that any change alters the result
/// without exposing the inputs. The upper half depends only on the inode number.
fn version_tag(status: &Status) -> u64 {
    let nanos = |time: &Timespec| {
        let seconds = time.tv_sec.cast_unsigned().wrapping_mul(1_000_000_000);
        seconds.wrapping_add(time.tv_nsec.cast_unsigned())
    };
    let mixed = status.inode.wrapping_mul(0x9e37_79b9_7f4a_7c15)
        ^ nanos(&status.modified).wrapping_mul(0xc2b2_ae3d_27d4_eb4f)
        ^ nanos(&status.changed)
            .wrapping_mul(0x1656_67b1_9e37_79f9)
            .rotate_left(31);
    let identity = status.inode.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    identity << 32 | (mixed ^ mixed >> 32) & u64::from(u32::MAX)
}

fn millis(time: &Timespec) -> UnixMillis {
    UnixMillis(
        time.tv_sec
            .saturating_mul(1000)
            .saturating_add(time.tv_nsec / 1_000_000),
    )
}

fn timespec(time: UnixMillis) -> Timespec {
    Timespec {
        tv_sec: time.0.div_euclid(1000),
        tv_nsec: time.0.rem_euclid(1000) * 1_000_000,
    }
}

/// Applies the owner, mode and times in `change` to a descriptor that is not a [`REFERENCE`]. The caller applies the size,
/// because it tracks what an upload has written.
pub(super) fn set_attributes(fd: impl AsFd, change: &AttributeChange) -> Result<(), StorageError> {
    let fd = fd.as_fd();
    if change.owner.is_some() || change.mode.is_some() {
        let metadata = fstat(fd).map_err(|errno| map_errno("reading the file's metadata", errno))?;
        check_owner_unchanged(&metadata, change)?;
        if let Some(mode) = change.mode {
            let mode = client_mode(mode, metadata.attributes.file_type);
            rustix::fs::fchmod(fd, mode).map_err(|errno| map_errno("changing the mode", errno))?;
        }
    }
    if let Some(times) = change.times {
        rustix::fs::futimens(fd, &timestamps(times)).map_err(|errno| map_errno("changing the times", errno))?;
    }
    Ok(())
}

/// Applies the owner and times in `change` to a symbolic link itself.
pub(super) fn set_link_attributes(folder: &OwnedFd, name: &[u8], change: &AttributeChange) -> Result<(), StorageError> {
    if change.owner.is_some() {
        let metadata = stat_at(folder, name).map_err(|errno| map_errno("reading the link's metadata", errno))?;
        check_owner_unchanged(&metadata, change)?;
    }
    if let Some(times) = change.times {
        rustix::fs::utimensat(folder, name, &timestamps(times), AtFlags::SYMLINK_NOFOLLOW)
            .map_err(|errno| map_errno("changing the times of the link", errno))?;
    }
    Ok(())
}

fn check_owner_unchanged(metadata: &Metadata, change: &AttributeChange) -> Result<(), StorageError> {
    match change.owner {
        Some(owner) if owner != (metadata.attributes.uid, metadata.attributes.gid) => Err(StorageError::Unsupported(
            Message::hinted("cannot change the owner", "all files belong to the storage's owner"),
        )),
        _ => Ok(()),
    }
}

fn timestamps((accessed, modified): (UnixMillis, UnixMillis)) -> Timestamps {
    Timestamps {
        last_access: timespec(accessed),
        last_modification: timespec(modified),
    }
}

/// Renames without replacing an existing target.
///
/// If the file system lacks `RENAME_NOREPLACE`, a file is linked and then unlinked. For a folder, the target is checked
/// before the rename, and a race can replace only an empty folder.
pub(super) fn rename_no_replace(
    from: (&OwnedFd, &[u8]),
    to: (&OwnedFd, &[u8]),
    faults: &Faults,
) -> rustix::io::Result<()> {
    let result = match faults.errno(FaultPoint::RenameNoReplace) {
        Some(errno) => Err(errno),
        None => rustix::fs::renameat_with(from.0, from.1, to.0, to.1, RenameFlags::NOREPLACE),
    };
    match result {
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {}
        other => return other,
    }
    if stat_at(from.0, from.1)?.attributes.file_type == FileType::Folder {
        return match stat_at(to.0, to.1) {
            Ok(_) => Err(Errno::EXIST),
            Err(Errno::NOENT) => rustix::fs::renameat(from.0, from.1, to.0, to.1),
            Err(errno) => Err(errno),
        };
    }
    rustix::fs::linkat(from.0, from.1, to.0, to.1, AtFlags::empty())?;
    rustix::fs::unlinkat(from.0, from.1, AtFlags::empty())
}

/// Flushes a file or folder to stable storage.
pub(super) fn fsync(fd: impl AsFd) -> rustix::io::Result<()> {
    if faults::SKIP_FSYNC.load(std::sync::atomic::Ordering::Relaxed) {
        return Ok(());
    }
    os::fsync(fd.as_fd())
}
