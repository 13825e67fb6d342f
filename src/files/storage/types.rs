//! Parameter and result types of the operations on files.
//!
//! The protocols map them to wire formats.

use std::time::Duration;

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use bytes::Bytes;

use crate::StorageError;

/// Type of a file system entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileType {
    /// A complete regular file, or the client's own upload while it is open.
    File,
    /// A folder.
    Folder,
    /// A symbolic link.
    Link,
    /// The data of an interrupted upload, which its account can resume or remove, but not read.
    Partial,
    /// A device, a pipe or a socket.
    Other,
}

/// Metadata of a file or folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attributes {
    /// Type of the entry.
    pub file_type: FileType,
    /// Size in bytes.
    pub size: u64,
    /// Permission bits, 0 to 0o7777.
    pub mode: u32,
    /// Owner's user ID on the storage.
    pub uid: u32,
    /// Group ID on the storage.
    pub gid: u32,
    /// Time of the last access.
    pub accessed: UnixMillis,
    /// Time of the last content change.
    pub modified: UnixMillis,
    /// Time of the last change of any kind, including a rename. Clients cannot set it. Equals `modified` on storages that
    /// have no such time.
    pub changed: UnixMillis,
    /// Number of hard links.
    pub links: u64,
    /// Opaque tag that, together with the size, distinguishes versions of a file, even within one millisecond. It is
    /// the same on all nodes. 0 if unknown. On a file system, only replacing the file changes the upper 32 bits.
    pub version_tag: u64,
}

impl Attributes {
    /// Returns the attributes of a file on a storage that has no owners, modes or versions.
    pub fn file(size: u64, modified: UnixMillis) -> Self {
        Self {
            file_type: FileType::File,
            size,
            mode: 0o644,
            uid: 0,
            gid: 0,
            accessed: modified,
            modified,
            changed: modified,
            links: 1,
            version_tag: 0,
        }
    }

    /// Returns the attributes of a folder that has no time of its own. With the current one, no client concludes that it is
    /// unchanged.
    pub fn folder(now: UnixMillis) -> Self {
        Self {
            file_type: FileType::Folder,
            mode: 0o755,
            links: 2,
            ..Self::file(0, now)
        }
    }

    /// Returns whether this is the empty file that holds the name of an exclusive upload until the upload is published.
    pub fn is_reservation(&self) -> bool {
        const STICKY_BIT: u32 = 0o1000;
        self.file_type == FileType::File && self.size == 0 && self.mode & STICKY_BIT != 0
    }
}

/// Attributes to change. Fields that are `None` are left unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AttributeChange {
    /// New size. The file is truncated, or extended with a hole.
    pub size: Option<u64>,
    /// New permission bits. Set-id bits are never set, and the owner always keeps access.
    pub mode: Option<u32>,
    /// Owner and group IDs. Rejected as unsupported unless they equal the current ones.
    pub owner: Option<(u32, u32)>,
    /// Access and modification time.
    pub times: Option<(UnixMillis, UnixMillis)>,
}

impl AttributeChange {
    /// Rejects a new owner, for a storage that reports 0 for all IDs.
    pub fn check_keeps_owner(&self) -> Result<(), StorageError> {
        match self.owner {
            None | Some((0, 0)) => Ok(()),
            Some(_) => Err(StorageError::unsupported("changing the owner")),
        }
    }

    /// Rejects a size other than the `current` one, for a storage that cannot change a file in place.
    pub fn check_keeps_size(&self, current: Option<u64>) -> Result<(), StorageError> {
        if self.size.is_some() && self.size != current {
            return Err(StorageError::unsupported(
                "changing the size of a file; upload it again instead",
            ));
        }
        Ok(())
    }
}

/// Options for opening a file. Each protocol maps its own flags to these.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// Open for reading.
    pub read: bool,
    /// Open for writing.
    pub write: bool,
    /// Write to the end of the file, ignoring offsets.
    pub append: bool,
    /// Create the file if it does not exist.
    pub create: bool,
    /// Truncate the file. Other sessions see the old file until the new one is published.
    pub truncate: bool,
    /// Fail if the name exists, and reserve it otherwise.
    pub exclusive: bool,
    /// Mode of a new file. Defaults to 0o644.
    pub mode: Option<u32>,
    /// Keep a new file where it can be [sealed](crate::WritableFile::seal) and read back before its commit. The caller does not
    /// write to a published file that it opens with this option.
    pub inspect: bool,
    /// The file is probably going to be [stored under its ID](crate::WritableFile::store_as), so its name need not be claimed.
    pub is_stored_by_id: bool,
}

impl OpenOptions {
    /// Returns the options that only read an existing file.
    pub fn reading() -> Self {
        Self {
            read: true,
            ..Self::default()
        }
    }

    /// Rejects contradictory options.
    pub fn validate(&self) -> Result<(), StorageError> {
        let problem = match (self.read, self.write) {
            (_, false) if self.create || self.truncate || self.append || self.exclusive => {
                "creating or truncating a file requires write access"
            }
            (false, false) => "a file must be opened for reading, writing or both",
            _ => return Ok(()),
        };
        Err(StorageError::Unsupported(problem.into()))
    }

    /// Returns whether the options only read an existing file.
    pub fn is_read_only(&self) -> bool {
        let others = [self.write, self.append, self.create, self.truncate, self.exclusive];
        self.read && !others.contains(&true)
    }

    /// Returns the required permission, as far as it is known before the lookup.
    pub fn operation(&self) -> Operation {
        if self.write { Operation::Write } else { Operation::Read }
    }

    /// Returns whether the client may be replacing an existing file that it does not truncate, as `scp` does. Mounts and
    /// editors do not ask to create a file that exists.
    pub fn may_replace(&self) -> bool {
        self.create && !self.append
    }

    /// Returns whether the options always start a new file rather than continue existing data.
    pub fn starts_new_file(&self) -> bool {
        self.write && (self.truncate || self.create && self.exclusive)
    }
}

/// Decides whether an upload may be published, given the attributes of the file at its target (`None` if there is
/// none).
pub type Precondition = Box<dyn Fn(Option<&Attributes>) -> bool + Send + Sync>;

/// One entry of a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// File name as raw bytes.
    pub name: Bytes,
    /// Attributes of the entry itself. Symbolic links are not followed.
    pub attributes: Attributes,
}

/// File system statistics, as returned by statvfs(3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "fields are named as in statvfs(3)")]
pub struct FsStats {
    pub bsize: u64,
    pub frsize: u64,
    pub blocks: u64,
    pub bfree: u64,
    pub bavail: u64,
    pub files: u64,
    pub ffree: u64,
    pub favail: u64,
    pub fsid: u64,
    pub flag: u64,
    pub namemax: u64,
}

/// Parameters of a new resumable upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewUpload {
    /// Target path.
    pub path: VirtualPath,
    /// Total size in bytes. `None` if the client will declare it later.
    pub length: Option<u64>,
    /// Whether to replace a file that exists at the target when the upload is published.
    pub overwrite: bool,
    /// Whether publishing leaves a durable mark, which lasts until it is [removed](crate::Backend::remove_mark) or expires.
    /// Nothing else does, so it tells a published upload from a lost one. The content must not change after a failed commit.
    pub leaves_mark: bool,
    /// Opaque client metadata, returned unchanged.
    pub metadata: String,
    /// How long the upload is retained after its last change. Capped at [`MAX_RESUMABLE_TTL`](crate::limits::MAX_RESUMABLE_TTL).
    pub ttl: Duration,
}

/// Progress of a resumable upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadState {
    /// Target path.
    pub path: VirtualPath,
    /// Total size in bytes. `None` if not yet declared.
    pub length: Option<u64>,
    /// Number of bytes received and on stable storage.
    pub offset: u64,
    /// Opaque client metadata.
    pub metadata: String,
    /// When the upload expires unless it is continued.
    pub expires_at: UnixMillis,
}

/// Result of a cleanup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CleanupStats {
    /// Number of interrupted uploads that were retained for resumption.
    pub retained: u64,
    /// Number of staged files removed.
    pub removed: u64,
}

/// Whether a resumable upload [leaves a mark](NewUpload::leaves_mark), and has done so.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Mark {
    #[default]
    Unwanted,
    Wanted,
    Set,
}

impl Mark {
    pub fn of(new: &NewUpload) -> Self {
        if new.leaves_mark { Self::Wanted } else { Self::Unwanted }
    }

    pub fn is_unwanted(&self) -> bool {
        *self == Self::Unwanted
    }
}
