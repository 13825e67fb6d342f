//! SSH keys and tokens on the account's own page: listed, added, deleted.
//!
//! What may be added is judged by `auth`.

use argosy_auth::{NewKey, SelfServiceError};
use argosy_model::catalog::{AuthorizedKey, TokenRights};
use argosy_model::clock::UnixMillis;
use http::StatusCode;
use http::request::Parts;
use hyper::body::Incoming;

use super::account::{Notice, Own};
use super::{field, to};
use crate::account_api::new_token;
use crate::connection::Connection;
use crate::response::Response;
use crate::uri::Query;

const MILLIS_OF_DAY: i64 = 24 * 3600 * 1000;

/// When something new ends: days, and how that is said.
pub(super) const ENDS: [(&str, &str); 4] = [
    ("30", "after 30 days"),
    ("90", "after 90 days"),
    ("365", "after a year"),
    ("", "never"),
];

/// What a token may be for, as people are asked.
pub(super) fn purpose(rights: TokenRights) -> &'static str {
    match rights {
        TokenRights::Read => "see and download",
        TokenRights::Upload => "upload new files only",
        TokenRights::All => "everything that you can do",
    }
}

/// Returns the value and label of each scope that a new token can have.
pub(super) fn scope_options() -> Vec<(&'static str, &'static str)> {
    TokenRights::ALL.map(|scope| (scope.as_str(), purpose(scope))).into()
}

/// Returns the key's comment, or its algorithm if it has no comment.
pub(super) fn key_label(key: &AuthorizedKey) -> &str {
    match &*key.comment {
        "" => key.key.split(' ').next().unwrap_or_default(),
        comment => comment,
    }
}

/// The end that was chosen.
fn ends(sent: &Query, name: &str, now: UnixMillis) -> Result<Option<UnixMillis>, SelfServiceError> {
    let chosen = field(sent, name);
    if chosen.is_empty() {
        return Ok(None);
    }
    let days = chosen.parse::<u16>();
    let days = days.map_err(|_| SelfServiceError::Invalid("The end must be a number of days".to_owned()))?;
    Ok(Some(UnixMillis(now.0.saturating_add(i64::from(days) * MILLIS_OF_DAY))))
}

/// POST: what `place` says of the account's keys and tokens.
pub(super) async fn change(connection: &Connection, head: &Parts, body: Incoming) -> Response {
    let (own, sent) = match Own::by_form(connection, head, body).await {
        Ok(asked) => asked,
        Err(answer) => return *answer,
    };
    let _working = connection.work();
    let node = &connection.service.node;
    let (authenticator, session) = (&node.authenticator, own.live.session());
    let (id, now) = (field(&sent, "id"), node.clock.now());
    let done = match head.uri.path() {
        "/account/tokens" => return make_token(&own, &sent).await,
        "/account/tokens/delete" => {
            let deleted = authenticator.delete_token(session, &node.name, &id).await;
            deleted.map(|()| "/account?done=token-deleted")
        }
        "/account/keys/delete" => {
            let deleted = authenticator.delete_key(session, &node.name, &id).await;
            deleted.map(|()| "/account?done=key-deleted")
        }
        _ => match ends(&sent, "key-ends", now) {
            Ok(expires_at) => {
                let new = NewKey {
                    line: field(&sent, "key"),
                    comment: Some(field(&sent, "comment")),
                    expires_at,
                };
                let added = authenticator.add_key(session, &node.name, new).await;
                added.map(|_| "/account?done=key")
            }
            Err(refused) => Err(refused),
        },
    };
    match done {
        Ok(place) => to(place),
        Err(refused) => own.refused(&refused, &sent).await,
    }
}

/// The answer is the page itself: the secret stands nowhere else.
async fn make_token(own: &Own<'_>, sent: &Query) -> Response {
    let node = &own.connection.service.node;
    let word = field(sent, "rights");
    let rights = TokenRights::ALL.into_iter().find(|rights| rights.as_str() == word);
    let new = ends(sent, "token-ends", node.clock.now()).and_then(|expires_at| {
        let rights = rights.ok_or_else(|| SelfServiceError::Invalid("Choose what the token may do".to_owned()))?;
        new_token(&field(sent, "token"), rights, &field(sent, "folder"), expires_at)
    });
    let new = match new {
        Ok(new) => new,
        Err(refused) => return own.refused(&refused, sent).await,
    };
    let name = new.name.clone();
    match node.authenticator.make_token(own.live.session(), &node.name, new).await {
        Ok(secret) => {
            let notice = Notice::NewToken {
                token: &name,
                secret: &secret,
            };
            own.page(StatusCode::OK, notice, &Query::default()).await
        }
        Err(refused) => own.refused(&refused, sent).await,
    }
}
