//! Maps VFS errors to FTP replies.

use argosy_protocol_core::error_log;
use argosy_session::Session;
use argosy_vfs::VfsError;

use super::wire::Reply;

/// Returns the reply for `error`. The details of a storage I/O error are never sent to the client.
pub fn error_reply(error: &VfsError) -> Reply {
    let code = match error {
        VfsError::NotFound
        | VfsError::NotFolder
        | VfsError::IsFolder
        | VfsError::NotEmpty
        | VfsError::Exists
        | VfsError::Denied(_)
        | VfsError::OutOfTokenScope(_)
        | VfsError::Forbidden(_)
        | VfsError::StorageDenied(_)
        | VfsError::OutOfMount
        | VfsError::CrossesStorages
        | VfsError::Infected { .. }
        | VfsError::NotScanned(_)
        | VfsError::Interrupted(_) => 550,
        VfsError::InvalidName(_) | VfsError::Filtered(_) => 553,
        VfsError::Full => 452,
        VfsError::Limit(_) | VfsError::QuotaExceeded(_) => 552,
        VfsError::Unsupported(_) => 504,
        VfsError::Revoked(_) => 421,
        VfsError::Stale(_) | VfsError::Busy(_) | VfsError::InUse => 450,
        VfsError::TakenOver | VfsError::Unaudited(_) | VfsError::Undecryptable(_) | VfsError::Io(_) => 451,
    };

    let text = match error {
        VfsError::Io(_) => "storage error; see the server log for details".to_owned(),
        VfsError::Revoked(_) => "session closed".to_owned(),
        other => other.to_string(),
    };

    Reply::new(code, to_sentence(&text))
}

/// Logs `error` if it is a storage failure, and returns its reply.
pub fn log_and_reply(error: &VfsError, session: &Session) -> Reply {
    error_log::log_storage_error(error, session);
    error_reply(error)
}

/// Capitalizes `text` and appends a period unless it already ends a sentence.
pub fn to_sentence(text: &str) -> String {
    let mut chars = text.chars();
    let first: String = chars
        .next()
        .map(|first| first.to_uppercase().collect())
        .unwrap_or_default();
    let end = if text.ends_with(['.', '!', '?']) { "" } else { "." };
    format!("{first}{}{end}", chars.as_str())
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Operation;
    use argosy_session::CloseReason;

    use super::*;

    #[test]
    fn maps_errors_to_codes_and_messages() {
        let text = || argosy_util::error::Message::new("reason");
        for (error, code, fragment) in [
            (VfsError::NotFound, 550, "No such"),
            (VfsError::NotFolder, 550, "not a folder"),
            (VfsError::IsFolder, 550, "is a folder"),
            (VfsError::NotEmpty, 550, "not empty"),
            (VfsError::Exists, 550, "exists"),
            (VfsError::Denied(Operation::Write), 550, "write"),
            (VfsError::OutOfMount, 550, "leads outside"),
            (VfsError::CrossesStorages, 550, "different storages"),
            (VfsError::Interrupted(7), 550, "after 7 bytes"),
            (VfsError::InvalidName(text()), 553, "Reason."),
            (VfsError::Filtered(text()), 553, "Reason."),
            (VfsError::Full, 452, "No space left"),
            (VfsError::Limit(text()), 552, "Reason."),
            (VfsError::QuotaExceeded(text()), 552, "Quota exceeded"),
            (
                VfsError::Infected { threat: "Eicar".into() },
                550,
                "rejected by the virus scanner",
            ),
            (VfsError::NotScanned(text()), 550, "could not be scanned"),
            (VfsError::Unsupported(text()), 504, "Reason."),
            (VfsError::Revoked(CloseReason::Administrator), 421, "closed"),
            (VfsError::Stale(text()), 450, "Reason."),
            (VfsError::Busy(text()), 450, "Reason."),
            (VfsError::TakenOver, 451, "taken over"),
        ] {
            let reply = error_reply(&error);
            assert_eq!(reply.code, code, "{error:?}");
            assert!(reply.text().contains(fragment), "{error:?}: {}", reply.text());
        }
    }

    #[test]
    fn hides_io_error_details_from_client() {
        let reply = error_reply(&VfsError::Io("/srv/secret/disk: EIO".into()));
        assert_eq!(reply.code, 451);
        assert!(!reply.text().contains("secret"), "{}", reply.text());
    }
}
