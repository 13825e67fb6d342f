//! What the storage answers, in HTTP's words: a status and a problem's word.
//!
//! WebDAV's own statuses are left to it.

use argosy_model::path::VirtualPath;
use argosy_service::error_log;
use argosy_session::Session;
use argosy_vfs::VfsError;
use http::StatusCode;

use super::response::{self, Response};

/// The status and the word of a refusal.
pub fn of(error: &VfsError) -> (StatusCode, &'static str) {
    match error {
        VfsError::NotFound => (StatusCode::NOT_FOUND, "not-found"),
        VfsError::NotFolder => (StatusCode::NOT_FOUND, "not-a-folder"),
        VfsError::IsFolder => (StatusCode::CONFLICT, "is-a-folder"),
        VfsError::Exists => (StatusCode::CONFLICT, "exists"),
        VfsError::NotEmpty => (StatusCode::CONFLICT, "not-empty"),
        VfsError::Denied(_) => (StatusCode::FORBIDDEN, "denied"),
        VfsError::BeyondToken(_) => (StatusCode::FORBIDDEN, "beyond-token"),
        VfsError::OutOfMount => (StatusCode::FORBIDDEN, "out-of-mount"),
        VfsError::NotTaken(_) => (StatusCode::FORBIDDEN, "not-taken"),
        VfsError::CrossesStorages => (StatusCode::CONFLICT, "crosses-storages"),
        VfsError::Limit(_) => (StatusCode::PAYLOAD_TOO_LARGE, "limit"),
        VfsError::Full => (StatusCode::INSUFFICIENT_STORAGE, "full"),
        VfsError::InvalidName(_) => (StatusCode::UNPROCESSABLE_ENTITY, "invalid-name"),
        VfsError::Unsupported(_) => (StatusCode::UNPROCESSABLE_ENTITY, "unsupported"),
        VfsError::Revoked(_) => (StatusCode::UNAUTHORIZED, "revoked"),
        VfsError::Stale(_) => (StatusCode::SERVICE_UNAVAILABLE, "stale"),
        VfsError::Busy(_) => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
        VfsError::TakenOver => (StatusCode::CONFLICT, "taken-over"),
        VfsError::Interrupted(_) => (StatusCode::CONFLICT, "interrupted"),
        VfsError::Io(_) => (StatusCode::INTERNAL_SERVER_ERROR, "storage"),
    }
}

/// The refusal as an answer; a failure of a storage is logged, and its inner text stays in the log.
pub fn refusal(error: &VfsError, session: &Session) -> Response {
    let (status, word) = of(error);
    response::problem(status, word, &detail(error, session))
}

/// The same where a request names several paths: says which one it was.
pub fn refusal_of(path: &VirtualPath, error: &VfsError, session: &Session) -> Response {
    let (status, word) = of(error);
    let path = String::from_utf8_lossy(path.as_bytes());
    response::problem(status, word, &format!("`{path}`: {}", detail(error, session)))
}

fn detail(error: &VfsError, session: &Session) -> String {
    match error {
        VfsError::Io(_) => {
            error_log::note(error, session);
            "the storage failed; the server's log says why".to_owned()
        }
        VfsError::Revoked(_) => "the session has ended; sign in again".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Operation;
    use argosy_session::CloseReason;

    use super::*;

    #[test]
    fn every_refusal_has_a_status_that_says_whose_turn_it_is() {
        for (error, status) in [
            (VfsError::NotFound, 404),
            (VfsError::Denied(Operation::Write), 403),
            (VfsError::BeyondToken(Operation::Write), 403),
            (VfsError::OutOfMount, 403),
            (VfsError::Exists, 409),
            (VfsError::IsFolder, 409),
            (VfsError::NotEmpty, 409),
            (VfsError::Interrupted(7), 409),
            (VfsError::Limit("too large".to_owned()), 413),
            (VfsError::Full, 507),
            (VfsError::Stale("old".to_owned()), 503),
            (VfsError::Busy("many files".to_owned()), 503),
            (VfsError::Revoked(CloseReason::Administrator), 401),
            (VfsError::Io("disk".to_owned()), 500),
        ] {
            assert_eq!(of(&error).0.as_u16(), status, "{error:?}");
        }
    }
}
