//! Maps VFS errors to SFTP status codes and messages.

use argosy_vfs::VfsError;

use super::wire::Status;

/// Returns the status code and the message for the client. The details of a storage failure are only logged.
pub fn from_error(error: &VfsError) -> (Status, String) {
    let status = match error {
        VfsError::NotFound | VfsError::NotFolder => Status::NoSuchFile,
        VfsError::Denied(_)
        | VfsError::OutOfTokenScope(_)
        | VfsError::Forbidden(_)
        | VfsError::StorageDenied(_)
        | VfsError::OutOfMount
        | VfsError::Revoked(_)
        | VfsError::Filtered(_)
        | VfsError::Infected { .. }
        | VfsError::Stale(_) => Status::PermissionDenied,
        VfsError::Unsupported(_) | VfsError::CrossesStorages => Status::OpUnsupported,
        VfsError::Exists
        | VfsError::IsFolder
        | VfsError::NotEmpty
        | VfsError::Limit(_)
        | VfsError::Busy(_)
        | VfsError::InUse
        | VfsError::Unaudited(_)
        | VfsError::Full
        | VfsError::QuotaExceeded(_)
        | VfsError::NotScanned(_)
        | VfsError::InvalidName(_)
        | VfsError::TakenOver
        | VfsError::Interrupted(_)
        | VfsError::Undecryptable(_)
        | VfsError::Io(_) => Status::Failure,
    };

    let text = match error {
        VfsError::Io(_) => "storage failure; see the server log for details".to_owned(),
        other => other.to_string(),
    };

    (status, text)
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Operation;
    use argosy_session::CloseReason;

    use super::*;

    #[test]
    fn maps_errors_to_status_and_message() {
        let text = || argosy_util::error::Message::new("why");
        for (error, status, expected) in [
            (VfsError::NotFound, Status::NoSuchFile, "no such"),
            (VfsError::NotFolder, Status::NoSuchFile, "not a folder"),
            (VfsError::Denied(Operation::Write), Status::PermissionDenied, "write"),
            (VfsError::OutOfMount, Status::PermissionDenied, "leads outside"),
            (
                VfsError::Revoked(CloseReason::Administrator),
                Status::PermissionDenied,
                "ended",
            ),
            (VfsError::Filtered(text()), Status::PermissionDenied, "why"),
            (VfsError::Stale(text()), Status::PermissionDenied, "why"),
            (VfsError::Exists, Status::Failure, "exists"),
            (VfsError::IsFolder, Status::Failure, "is a folder"),
            (VfsError::NotEmpty, Status::Failure, "not empty"),
            (VfsError::Limit(text()), Status::Failure, "why"),
            (VfsError::Busy(text()), Status::Failure, "why"),
            (VfsError::QuotaExceeded(text()), Status::Failure, "quota exceeded"),
            (
                VfsError::Infected { threat: "Eicar".into() },
                Status::PermissionDenied,
                "virus scanner",
            ),
            (VfsError::NotScanned(text()), Status::Failure, "could not be scanned"),
            (VfsError::Full, Status::Failure, "no space left"),
            (VfsError::Unsupported(text()), Status::OpUnsupported, "why"),
            (VfsError::CrossesStorages, Status::OpUnsupported, "different storages"),
            (VfsError::InvalidName(text()), Status::Failure, "why"),
            (VfsError::TakenOver, Status::Failure, "taken over"),
            (VfsError::Interrupted(7), Status::Failure, "after 7 bytes"),
        ] {
            let (code, message) = from_error(&error);
            assert_eq!(code, status, "{error:?}");
            assert!(message.contains(expected), "{error:?}: {message}");
        }
    }

    #[test]
    fn hides_storage_failure_details() {
        let (code, message) = from_error(&VfsError::Io("/srv/secret/disk: EIO".into()));
        assert_eq!(code, Status::Failure);
        assert!(!message.contains("secret"), "{message}");
    }
}
