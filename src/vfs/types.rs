//! What the Vfs is asked and what it answers: options, attributes, entries, errors.
//!
//! Wire forms and status codes are left to `protocols`.

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_session::CloseReason;
use bytes::Bytes;

/// What a file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the words say it")]
pub enum FileType {
    File,
    Folder,
    Link,
    Other,
}

/// What is known of a file or folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attributes {
    /// What it is.
    pub file_type: FileType,
    /// Size in bytes.
    pub size: u64,
    /// Permission bits, 0 to 0o7777.
    pub mode: u32,
    /// Owner's number on the storage.
    pub uid: u32,
    /// Group's number on the storage.
    pub gid: u32,
    /// Last access.
    pub accessed: UnixMillis,
    /// Last change of the content.
    pub modified: UnixMillis,
    /// Number of names.
    pub links: u64,
    /// Differs, together with the size, between two contents of a name, even of the same millisecond; the same on all
    /// nodes. 0: not known.
    pub mark: u64,
    /// It is what came of an upload that was interrupted: no file yet, and nobody can read it.
    pub partial: bool,
}

/// What to change; `None` stays.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AttributeChange {
    /// New size: cuts, or grows with zeros (a hole).
    pub size: Option<u64>,
    /// New permission bits; set-id bits are never set.
    pub mode: Option<u32>,
    /// Owner and group; refused as unsupported unless equal to what is there.
    pub owner: Option<(u32, u32)>,
    /// Access and modification time.
    pub times: Option<(UnixMillis, UnixMillis)>,
}

/// How to open a file; the protocol's own flags are mapped to this.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// Reads are wanted.
    pub read: bool,
    /// Writes are wanted.
    pub write: bool,
    /// Every write goes to the end, whatever its offset.
    pub append: bool,
    /// Make it if it is missing.
    pub create: bool,
    /// Empty it (the old file stays for others until the new one is published).
    pub truncate: bool,
    /// Fail if the name exists; reserves the name.
    pub exclusive: bool,
    /// Mode of a new file; default 0o644.
    pub mode: Option<u32>,
}

impl OpenOptions {
    /// An existing file is read and nothing else.
    pub(super) fn only_reads(&self) -> bool {
        let others = [self.write, self.append, self.create, self.truncate, self.exclusive];
        self.read && !others.contains(&true)
    }

    /// The right that it takes, as far as that is known before anybody looks at what is there.
    pub(super) fn wanted(&self) -> Operation {
        if self.write { Operation::Write } else { Operation::Read }
    }

    /// What it writes is new: nothing of what was there before is gone on with.
    pub(super) fn begins_anew(&self) -> bool {
        self.write && (self.truncate || self.create && self.exclusive)
    }
}

/// Whether an upload may take the place of what is there; `None`: nothing is.
pub type Condition = Box<dyn Fn(Option<&Attributes>) -> bool + Send + Sync>;

/// One entry of a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// One name, bytes.
    pub name: Bytes,
    /// Of the entry itself: links are not followed.
    pub attributes: Attributes,
}

/// Space of a file system (statvfs).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "names of statvfs(3)")]
pub struct Space {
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

/// Why something was not done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VfsError {
    /// Nothing has this name.
    #[error("no such file or folder")]
    NotFound,
    /// Something has this name already.
    #[error("a file or folder of this name exists")]
    Exists,
    /// The account may not do this here.
    #[error("the account may not `{}` here", .0.as_str())]
    Denied(Operation),
    /// The token that is used was not made for this, whatever the account may do.
    #[error("the token was not made to `{}` here; use one with a wider scope", .0.as_str())]
    BeyondToken(Operation),
    /// It is a folder.
    #[error("it is a folder")]
    IsFolder,
    /// It is no folder.
    #[error("it is no folder")]
    NotFolder,
    /// The folder is not empty.
    #[error("the folder is not empty")]
    NotEmpty,
    /// Over a named limit; the text says which.
    #[error("{0}")]
    Limit(String),
    /// Over a limit on what is under way at one time, which the text names: later the same may go well.
    #[error("{0}")]
    Busy(String),
    /// The storage has no room, or a quota is used up.
    #[error("the storage has no room left")]
    Full,
    /// The storage cannot do this, or the request makes no sense there; the text says what.
    #[error("{0}")]
    Unsupported(String),
    /// The path or link leads out of its mount, or loops.
    #[error("the path leads out of the folders of this account")]
    OutOfMount,
    /// Source and target lie on different storages.
    #[error("source and target lie on different storages")]
    CrossesStorages,
    /// A part of the path is no valid name here.
    #[error("{0}")]
    InvalidName(String),
    /// The session is closed or the credential revoked.
    #[error("the session has ended: {0}")]
    Revoked(CloseReason),
    /// Files of this name are not carried here; the text says why.
    #[error("{0}")]
    NotTaken(String),
    /// This node has had no confirmed leader for too long; the text says how long.
    #[error("{0}")]
    Stale(String),
    /// The upload was taken over by another session.
    #[error("another session has taken over this upload")]
    TakenOver,
    /// The account's last upload to this name was interrupted after so many bytes: the file is still the one before it.
    #[error(
        "the last upload to this name was interrupted after {0} bytes, and this is still the file from before \
         it; send the new one again as a whole"
    )]
    Interrupted(u64),
    /// The storage failed; the text is for the log and holds no secret.
    #[error("{0}")]
    Io(String),
}
