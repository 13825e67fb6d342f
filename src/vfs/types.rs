//! Parameter and result types of the VFS: options, attributes, entries and errors.
//!
//! The protocols map them to wire formats and status codes.

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_session::CloseReason;
use bytes::Bytes;

/// Type of a file system entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory")]
pub enum FileType {
    File,
    Folder,
    Link,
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
    /// Number of hard links.
    pub links: u64,
    /// Opaque tag that, together with the size, distinguishes versions of a file, even within one millisecond. It is
    /// the same on all nodes. 0 if unknown.
    pub version_tag: u64,
    /// Whether this is the partial data of an interrupted upload, which cannot be read.
    pub partial: bool,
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
}

impl OpenOptions {
    /// Returns whether the options only read an existing file.
    pub(super) fn is_read_only(&self) -> bool {
        let others = [self.write, self.append, self.create, self.truncate, self.exclusive];
        self.read && !others.contains(&true)
    }

    /// Returns the required permission, as far as it is known before the lookup.
    pub(super) fn operation(&self) -> Operation {
        if self.write { Operation::Write } else { Operation::Read }
    }

    /// Returns whether the options always start a new file rather than continue existing data.
    pub(super) fn starts_new_file(&self) -> bool {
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

/// Error returned by a VFS operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VfsError {
    /// The path does not exist.
    #[error("no such file or folder")]
    NotFound,
    /// The path already exists.
    #[error("a file or folder with this name exists")]
    Exists,
    /// The account lacks the permission at this path.
    #[error("the account lacks the `{}` permission here", .0.as_str())]
    Denied(Operation),
    /// The operation is outside the token's scope, regardless of the account's permissions.
    #[error("the token's scope does not allow `{}` here; use a token with a wider scope", .0.as_str())]
    OutOfTokenScope(Operation),
    /// The grants allow the operation, but it could be used to get around them. The message says why.
    #[error("{0}")]
    Forbidden(String),
    /// The path is a folder, but a file is required.
    #[error("the path is a folder")]
    IsFolder,
    /// A folder is required, but the path is something else.
    #[error("the path is not a folder")]
    NotFolder,
    /// The folder is not empty.
    #[error("the folder is not empty")]
    NotEmpty,
    /// A limit was exceeded. The message names it.
    #[error("{0}")]
    Limit(String),
    /// A concurrency limit, named in the message, was reached. A retry may succeed.
    #[error("{0}")]
    Busy(String),
    /// The storage is out of space, or a quota is exhausted.
    #[error("no space left on the storage")]
    Full,
    /// The storage does not support the operation, or the request is invalid for this file. The message gives details.
    #[error("{0}")]
    Unsupported(String),
    /// The path or a symbolic link escapes its mount, or links form a loop.
    #[error("the path leads outside the account's folders")]
    OutOfMount,
    /// The source and the target are on different storages.
    #[error("source and target are on different storages")]
    CrossesStorages,
    /// A path component is not a valid name on this storage.
    #[error("{0}")]
    InvalidName(String),
    /// The session was closed or its credential was revoked.
    #[error("the session has ended: {0}")]
    Revoked(CloseReason),
    /// A file filter rejected the name. The message says why.
    #[error("{0}")]
    Filtered(String),
    /// This node has had no confirmed leader contact for too long. The message says how long.
    #[error("{0}")]
    Stale(String),
    /// The node cannot write its journal, and `audit.on_failure` is `refuse`. The message says what was refused.
    #[error("the server cannot write its audit log; {0}")]
    Unaudited(&'static str),
    /// The upload was taken over by another session.
    #[error("another session has taken over this upload")]
    TakenOver,
    /// The account's last upload to this path was interrupted after this many bytes, so the file is still the previous
    /// version.
    #[error(
        "the last upload to this name was interrupted after {0} bytes and the file is still the previous \
             version; upload the complete file again"
    )]
    Interrupted(u64),
    /// The storage's file system denies access to the user that runs the node. The storage itself works.
    #[error("the file system of the storage denies access")]
    StorageDenied,
    /// The storage failed. The message is intended for the log and contains no secrets.
    #[error("{0}")]
    Io(String),
}
