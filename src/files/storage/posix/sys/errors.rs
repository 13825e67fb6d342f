//! Maps OS errors to [`StorageError`].

use argosy_util::error::Message;
use rustix::io::Errno;

use crate::StorageError;

/// Converts an errno to a [`StorageError`]. `action` describes the operation that failed.
pub(crate) fn map_errno(action: &str, errno: Errno) -> StorageError {
    match errno {
        Errno::NOENT => StorageError::NotFound,
        Errno::EXIST => StorageError::Exists,
        Errno::ACCESS | Errno::PERM => StorageError::file_system_denied(),
        Errno::ISDIR => StorageError::IsFolder,
        Errno::NOTDIR => StorageError::NotFolder,
        Errno::NOTEMPTY => StorageError::NotEmpty,
        Errno::NOSPC | Errno::DQUOT => StorageError::Full,
        Errno::LOOP => StorageError::OutOfMount,
        Errno::XDEV => StorageError::CrossesStorages,
        Errno::NAMETOOLONG => {
            StorageError::InvalidName(Message::new(format!("{action}: the name is too long for this storage")))
        }
        // APFS accepts only names in UTF-8.
        Errno::ILSEQ => StorageError::InvalidName(Message::new(format!(
            "{action}: this storage does not accept the name's encoding"
        ))),
        Errno::FBIG => StorageError::Limit(Message::new(format!(
            "{action}: the file is too large for this storage"
        ))),
        Errno::MLINK => StorageError::Limit(Message::new(format!("{action}: the file has too many hard links"))),
        Errno::STALE => StorageError::Io(Message::hinted(
            format!("{action}: the file was removed or replaced by another node, or lost by the file server ({errno})"),
            "open it again",
        )),
        Errno::INVAL | Errno::NOTSUP | Errno::NOSYS | Errno::TXTBSY => StorageError::Unsupported(Message::new(
            format!("{action}: the storage does not support this ({errno})"),
        )),
        errno => StorageError::Io(Message::new(format!("{action}: {errno}"))),
    }
}
