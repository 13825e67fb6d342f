//! Account self-service logic shared by the account API and the account page.
//!
//! `argosy_auth` decides what an account may change. The request handlers are in `api` and `pages`.

pub mod api;
mod messages;

use argosy_auth::{NewToken, SelfServiceError};
use argosy_model::catalog::{TokenAccess, TokenScope};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::AccountId;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use argosy_protocol_core::locks::LockError;
use argosy_session::Session;
use argosy_util::error::Message;
use argosy_util::text::capitalize;
use http::StatusCode;
use zeroize::Zeroizing;

use super::auth;
use super::connection::Connection;

/// Returns the status code and problem code for a self-service error.
pub fn error_status(error: &SelfServiceError) -> (StatusCode, &'static str) {
    match error {
        SelfServiceError::Forbidden(_) => (StatusCode::FORBIDDEN, "forbidden"),
        SelfServiceError::Invalid(_) => (StatusCode::UNPROCESSABLE_ENTITY, "invalid"),
        SelfServiceError::NotFound(_) => (StatusCode::NOT_FOUND, "not-found"),
        SelfServiceError::RateLimited(_) => (StatusCode::TOO_MANY_REQUESTS, "too-many-changes"),
        SelfServiceError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
    }
}

/// Checks the password again before a web session creates a key or token, so that a stolen cookie or an unattended
/// browser does not give lasting access. A wrong password counts as a failed login.
///
/// A session that signed in with only a client certificate passes, because every request presents that certificate.
pub async fn confirm_password(
    connection: &Connection,
    session: &Session,
    password: Zeroizing<String>,
) -> Result<(), SelfServiceError> {
    if !session.principal.credential.has_password() {
        return Ok(());
    }
    if password.is_empty() {
        let text = "Your current password is required to add an SSH key, create a token or change the second factor";
        return Err(SelfServiceError::Forbidden(text.into()));
    }
    let account = session.account().as_str();
    auth::verify_password(connection, account, password)
        .await
        .map(drop)
        .map_err(|error| {
            auth::record_failed_password(connection, account, (&error).into());
            let text = "The password is incorrect, or there have been too many attempts. Nothing was changed";
            SelfServiceError::Forbidden(text.into())
        })
}

/// Validates the fields of a new token. An empty `folder` means the root folder.
pub fn parse_new_token(
    name: &str,
    access: TokenAccess,
    folder: &str,
    expires_at: Option<UnixMillis>,
) -> Result<NewToken, SelfServiceError> {
    let name = Name::parse(name.trim()).map_err(|error| SelfServiceError::Invalid(Message::new(capitalize(error))))?;

    let folder = match folder {
        "" => "/",
        folder => folder,
    };
    let has_dot_segment = folder.split('/').any(|part| matches!(part, "." | ".."));
    let path = VirtualPath::parse(folder.as_bytes()).ok();
    let path = if folder.starts_with('/') && !has_dot_segment && !folder.contains(char::is_control) {
        path
    } else {
        None
    };
    let path = path.ok_or_else(|| {
        let text =
            "The folder must be a path that starts with /, such as /in, and must not use `.` or `..` as a folder name";
        SelfServiceError::Invalid(text.into())
    })?;

    Ok(NewToken {
        name,
        scope: TokenScope { access, folder: path },
        expires_at,
    })
}

/// Closes a session of the account on any node. A web session is signed out on all nodes. Returns `false` if the
/// session does not exist.
///
/// # Errors
/// Fails if it is unknown whether the web session has ended on all nodes. The error is meant for the log, not for the
/// user.
pub async fn end_session(connection: &Connection, account: &AccountId, id: SessionId) -> Result<bool, LockError> {
    let node = &connection.service.node;
    let listing = node.account_sessions.list(account.clone()).await;
    let Some(target) = listing.sessions.iter().find(|session| session.id == id) else {
        return Ok(false);
    };
    let Some(web) = target.web else {
        return Ok(node.account_sessions.close(id, account.clone()).await);
    };
    // Invalidate the cookie first. Otherwise the browser's next request would start a new session.
    node.sign_outs.sign_out(web.id, account.clone(), web.until).await?;
    for session in listing.sessions.iter().filter(|session| session.web == target.web) {
        node.account_sessions.close(session.id, account.clone()).await;
    }
    Ok(true)
}

/// Path prefix of the account API.
pub const PREFIX: &str = "/api/account/v1";
