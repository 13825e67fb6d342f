//! Maps VFS errors to HTTP status codes and problem types.
//!
//! The `dav` module overrides some status codes for WebDAV.

use argosy_model::path::VirtualPath;
use argosy_protocol_core::error_log;
use argosy_session::Session;
use argosy_util::error::{Explain, Message};
use argosy_vfs::VfsError;
use http::StatusCode;

use super::response::{self, Response};

/// Returns the status code and problem code for a VFS error.
pub fn for_error(error: &VfsError) -> (StatusCode, &'static str) {
    match error {
        VfsError::NotFound => (StatusCode::NOT_FOUND, "not-found"),
        VfsError::NotFolder => (StatusCode::NOT_FOUND, "not-a-folder"),
        VfsError::IsFolder => (StatusCode::CONFLICT, "is-a-folder"),
        VfsError::Exists => (StatusCode::CONFLICT, "exists"),
        VfsError::NotEmpty => (StatusCode::CONFLICT, "not-empty"),
        VfsError::Denied(_) | VfsError::Forbidden(_) | VfsError::StorageDenied(_) => (StatusCode::FORBIDDEN, "denied"),
        VfsError::OutOfTokenScope(_) => (StatusCode::FORBIDDEN, "out-of-token-scope"),
        VfsError::OutOfMount => (StatusCode::FORBIDDEN, "out-of-mount"),
        VfsError::Filtered(_) => (StatusCode::FORBIDDEN, "filtered"),
        VfsError::CrossesStorages => (StatusCode::CONFLICT, "cross-storage"),
        VfsError::Limit(_) => (StatusCode::PAYLOAD_TOO_LARGE, "limit"),
        VfsError::Full => (StatusCode::INSUFFICIENT_STORAGE, "full"),
        VfsError::QuotaExceeded(_) => (StatusCode::INSUFFICIENT_STORAGE, "quota-exceeded"),
        VfsError::Infected { .. } => (StatusCode::FORBIDDEN, "infected"),
        VfsError::NotScanned(_) => (StatusCode::SERVICE_UNAVAILABLE, "not-scanned"),
        VfsError::InvalidName(_) => (StatusCode::UNPROCESSABLE_ENTITY, "invalid-name"),
        VfsError::Unsupported(_) => (StatusCode::UNPROCESSABLE_ENTITY, "unsupported"),
        VfsError::Revoked(_) => (StatusCode::UNAUTHORIZED, "revoked"),
        VfsError::Stale(_) => (StatusCode::SERVICE_UNAVAILABLE, "stale-configuration"),
        VfsError::Unaudited(_) => (StatusCode::SERVICE_UNAVAILABLE, "audit-unavailable"),
        VfsError::Busy(_) | VfsError::InUse => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
        VfsError::TakenOver => (StatusCode::CONFLICT, "taken-over"),
        VfsError::Interrupted(_) => (StatusCode::CONFLICT, "interrupted"),
        VfsError::Io(_) | VfsError::Undecryptable(_) => (StatusCode::INTERNAL_SERVER_ERROR, "storage"),
    }
}

/// Builds the response for a VFS error. The details of an I/O error are logged and not sent to the client.
pub fn error_response(error: &VfsError, session: &Session) -> Response {
    let (status, code) = for_error(error);
    response::problem(status, code, detail(error, session))
}

/// Like [`error_response`], but names the failed path. Used for requests that involve several paths.
pub fn error_response_for_path(path: &VirtualPath, error: &VfsError, session: &Session) -> Response {
    let (status, code) = for_error(error);
    let path = String::from_utf8_lossy(path.as_bytes());
    response::problem(
        status,
        code,
        Message::caused(format_args!("`{path}`"), &detail(error, session)),
    )
}

fn detail(error: &VfsError, session: &Session) -> Message {
    match error {
        VfsError::Io(_) => {
            error_log::log_storage_error(error, session);
            Message::hinted("storage error", "the details are in the server log")
        }
        VfsError::Revoked(_) => Message::hinted("the session has ended", "sign in again"),
        VfsError::Denied(operation) => Message::new(format!("you cannot {} here", operation.verb())),
        other => other.explain(),
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Operation;
    use argosy_session::CloseReason;

    use super::*;

    #[test]
    fn maps_vfs_errors_to_status_codes() {
        for (error, status) in [
            (VfsError::NotFound, 404),
            (VfsError::Denied(Operation::Write), 403),
            (VfsError::OutOfTokenScope(Operation::Write), 403),
            (VfsError::OutOfMount, 403),
            (VfsError::Exists, 409),
            (VfsError::IsFolder, 409),
            (VfsError::NotEmpty, 409),
            (VfsError::Interrupted(7), 409),
            (VfsError::Limit("too large".into()), 413),
            (VfsError::Full, 507),
            (VfsError::QuotaExceeded("1 GiB".into()), 507),
            (
                VfsError::Infected {
                    threat: "Eicar".to_owned(),
                },
                403,
            ),
            (VfsError::NotScanned("timeout".into()), 503),
            (VfsError::Stale("old".into()), 503),
            (VfsError::Busy("many files".into()), 503),
            (VfsError::Revoked(CloseReason::Administrator), 401),
            (VfsError::Io("disk".into()), 500),
        ] {
            assert_eq!(for_error(&error).0.as_u16(), status, "{error:?}");
        }
    }
}
