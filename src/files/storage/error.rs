//! The error type of all operations on files. The protocols map it to their status codes.

use argosy_model::catalog::Operation;
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::close_reason::CloseReason;
use argosy_model::health::Unavailability;
use argosy_util::error::{Message, explained};

/// Error returned by a backend, or by the policy that it consults.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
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
    #[error("the token's scope does not allow `{}` here", .0.as_str())]
    #[hint("use a token with a wider scope")]
    OutOfTokenScope(Operation),
    /// The grants allow the operation, but it could be used to get around them. The message says why.
    #[error("{0}")]
    #[hint(transparent)]
    Forbidden(Message),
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
    #[hint(transparent)]
    Limit(Message),
    /// A concurrency limit, named in the message, was reached. A retry may succeed.
    #[error("{0}")]
    #[hint(transparent)]
    Busy(Message),
    /// Another program has opened the file in a way that excludes the operation. Other files are not affected.
    #[error("another program has the file open")]
    InUse,
    /// The storage is out of space.
    #[error("no space left on the storage")]
    Full,
    /// A quota is exhausted. The message says which.
    #[error("quota exceeded: {0}")]
    #[hint(transparent)]
    QuotaExceeded(Message),
    /// A scanner rejected the file.
    #[error("the file was rejected by the virus scanner: {threat}")]
    Infected {
        /// The name of what the scanner found.
        threat: String,
    },
    /// The file had to be scanned, but there was no verdict. The message is shown to the client.
    #[error("the file could not be scanned for viruses: {0}")]
    #[hint(transparent)]
    NotScanned(Message),
    /// The storage does not support the operation, or the request is invalid for this file. The message gives details.
    #[error("{0}")]
    #[hint(transparent)]
    Unsupported(Message),
    /// The path or a symbolic link escapes its mount, or links form a loop.
    #[error("the path leads outside the account's folders")]
    OutOfMount,
    /// The source and the target are on different storages.
    #[error("source and target are on different storages")]
    CrossesStorages,
    /// A path component is not a valid name on this storage.
    #[error("{0}")]
    #[hint(transparent)]
    InvalidName(Message),
    /// The session was closed or its credential was revoked.
    #[error("the session has ended: {0}")]
    Revoked(CloseReason),
    /// A file filter rejected the name. The message says why.
    #[error("{0}")]
    #[hint(transparent)]
    Filtered(Message),
    /// This node has had no confirmed leader contact for too long. The message says how long.
    #[error("{0}")]
    #[hint(transparent)]
    Stale(Message),
    /// The node cannot write its journal, and `audit.on_failure` is `refuse`. The message says what was refused.
    #[error("the server cannot write its audit log; {0}")]
    Unaudited(&'static str),
    /// The upload was taken over by another session.
    #[error("another session has taken over this upload")]
    TakenOver,
    /// The account's last upload to this path was interrupted after this many bytes, so the file is still the previous
    /// version.
    #[error("the last upload to this name was interrupted after {0} bytes and the file is still the previous version")]
    #[hint("upload the complete file again")]
    Interrupted(u64),
    /// The storage's file system or server denies access to the node. The storage itself works. The message is shown to
    /// the client.
    #[error("{0}")]
    #[hint(transparent)]
    StorageDenied(Message),
    /// A file on an encrypted storage is refused.
    #[error("{0}")]
    Undecryptable(crate::encrypted::DecryptError),
    /// The storage failed. The message is intended for the log and contains no secrets.
    #[error("{0}")]
    #[hint(transparent)]
    Io(Message),
}

impl From<StorageError> for Unavailability {
    /// Converts an error that has occurred for the storage as a whole.
    fn from(error: StorageError) -> Self {
        let cause = match error {
            StorageError::Io(_) => Cause::Unreachable,
            StorageError::Full | StorageError::QuotaExceeded(_) => Cause::Full,
            _ => Cause::Blocked,
        };
        Self::new(cause, error)
    }
}

impl StorageError {
    /// Returns the error for something that a storage cannot do, such as `"symbolic links"`.
    pub fn unsupported(feature: &str) -> Self {
        Self::Unsupported(Message::new(format!("this storage does not support {feature}")))
    }

    /// Returns the error for a file system that denies access to the user that runs the node.
    pub fn file_system_denied() -> Self {
        Self::StorageDenied("the file system of the storage denies access".into())
    }

    /// Returns the error for an upload that exceeds `max` bytes.
    pub fn too_large(max: u64) -> Self {
        Self::Limit(Message::new(format!("an uploaded file must not exceed {max} bytes")))
    }

    /// Fails if holes of `bytes` in total are too large to be stored as zeros.
    pub fn check_holes(bytes: u64) -> Result<(), Self> {
        if bytes <= crate::limits::MAX_HOLE_BYTES {
            return Ok(());
        }
        Err(Self::Limit(Message::hinted(
            "a file on this storage must not have more than 1GiB of holes",
            "write its content in order",
        )))
    }

    /// Returns the error for a change to an open file that no longer has a name.
    pub fn deleted_while_open() -> Self {
        Self::Forbidden(Message::hinted(
            "the file was deleted or replaced while it was open",
            "send the data again",
        ))
    }

    /// Returns the error for a staged size that would cut off what another client has written since it was set.
    pub fn changed_since_resize() -> Self {
        Self::Forbidden(Message::hinted(
            "another client has written to the file since its size was set",
            "send it again",
        ))
    }

    /// Returns whether the error was caused by the storage rather than by the request.
    pub fn is_storage_failure(&self) -> bool {
        matches!(self, Self::Io(_) | Self::Full)
    }

    /// Returns whether an upload that failed with this error is retained for resumption. Otherwise it is removed.
    pub fn allows_resume(&self) -> bool {
        matches!(
            self,
            Self::Busy(_)
                | Self::Full
                | Self::Denied(_)
                | Self::OutOfTokenScope(_)
                | Self::Revoked(_)
                | Self::Unaudited(_)
                | Self::Stale(_)
                // The target folder was removed, or renamed on another node.
                | Self::NotFound
        )
    }
}
