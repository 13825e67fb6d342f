//! Maps OS errors to [`VfsError`].
//!
//! Also classifies which errors are storage failures, which `health` then tracks.

use rustix::io::Errno;

use crate::VfsError;

/// Converts an errno to a [`VfsError`]. `action` describes the operation that failed.
pub(crate) fn map_errno(action: &str, errno: Errno) -> VfsError {
    match errno {
        Errno::NOENT => VfsError::NotFound,
        Errno::EXIST => VfsError::Exists,
        Errno::ACCESS | Errno::PERM => VfsError::StorageDenied,
        Errno::ISDIR => VfsError::IsFolder,
        Errno::NOTDIR => VfsError::NotFolder,
        Errno::NOTEMPTY => VfsError::NotEmpty,
        Errno::NOSPC | Errno::DQUOT => VfsError::Full,
        Errno::LOOP => VfsError::OutOfMount,
        Errno::XDEV => VfsError::CrossesStorages,
        Errno::NAMETOOLONG => VfsError::InvalidName(format!("{action}: the name is too long for this storage")),
        Errno::FBIG => VfsError::Limit(format!("{action}: the file is too large for this storage")),
        Errno::MLINK => VfsError::Limit(format!("{action}: the file has too many hard links")),
        Errno::STALE => VfsError::Io(format!(
            "{action}: the file was removed or replaced by another node, or lost by the file server; open it \
                 again ({errno})"
        )),
        Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS | Errno::TXTBSY => {
            VfsError::Unsupported(format!("{action}: the storage does not support this ({errno})"))
        }
        errno => VfsError::Io(format!("{action}: {errno}")),
    }
}

/// Returns whether an error was caused by the storage rather than by the request.
pub(crate) fn is_storage_failure(error: &VfsError) -> bool {
    matches!(error, VfsError::Io(_) | VfsError::Full)
}
