//! What an account changes and ends by itself, for its page and for the API alike: what it asks for is read here, once.
//!
//! What it may change is judged by `auth`; asking for it is left to `api` and to `pages`.

pub mod api;
mod openapi;

use argosy_auth::{NewToken, SelfServiceError};
use argosy_model::catalog::{TokenRights, TokenScope};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use argosy_service::locks::NotLocked;
use http::StatusCode;

use super::connection::Connection;

/// The status of a refusal, and the word that stands in its type.
pub fn status(refused: &SelfServiceError) -> (StatusCode, &'static str) {
    match refused {
        SelfServiceError::Forbidden(_) => (StatusCode::FORBIDDEN, "forbidden"),
        SelfServiceError::Invalid(_) => (StatusCode::UNPROCESSABLE_ENTITY, "invalid"),
        SelfServiceError::Missing(_) => (StatusCode::NOT_FOUND, "not-found"),
        SelfServiceError::TooMany(_) => (StatusCode::TOO_MANY_REQUESTS, "too-many-changes"),
        SelfServiceError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
    }
}

/// Reads what a new token is to be; without a folder it is good for all.
pub fn new_token(
    name: &str,
    rights: TokenRights,
    folder: &str,
    expires_at: Option<UnixMillis>,
) -> Result<NewToken, SelfServiceError> {
    let name = Name::parse(name.trim())
        .map_err(|error| SelfServiceError::Invalid(error.to_string().replacen("the", "The", 1)))?;
    let folder = match folder {
        "" => "/",
        folder => folder,
    };
    let leads_elsewhere = folder.split('/').any(|part| matches!(part, "." | ".."));
    let path = VirtualPath::parse(folder.as_bytes()).ok();
    let path = path.filter(|_| folder.starts_with('/') && !leads_elsewhere && !folder.contains(char::is_control));
    let path = path.ok_or_else(|| {
        let text = "The folder must be a path from the top, such as /in, without `.` and `..`";
        SelfServiceError::Invalid(text.to_owned())
    })?;
    Ok(NewToken {
        name,
        scope: TokenScope { rights, folder: path },
        expires_at,
    })
}

/// Ends a session of the account, on whatever node; one of a browser on all. `false`: there is none.
///
/// # Errors
/// It is not known whether the browser's has ended everywhere; why is for the log.
pub async fn end_session(connection: &Connection, account: &Name, id: SessionId) -> Result<bool, NotLocked> {
    let node = &connection.service.node;
    let everywhere = node.own_sessions.list(account.clone()).await;
    let Some(own) = everywhere.sessions.iter().find(|session| session.id == id) else {
        return Ok(false);
    };
    let Some(web) = own.web else {
        return Ok(node.own_sessions.close(id, account.clone()).await);
    };
    // First the cookie: else the browser's next request begins another session.
    node.ended.end(web.id, account.clone(), web.until).await?;
    for session in everywhere.sessions.iter().filter(|session| session.web == own.web) {
        node.own_sessions.close(session.id, account.clone()).await;
    }
    Ok(true)
}

/// Where the API is.
pub const PREFIX: &str = "/api/account/v1";
