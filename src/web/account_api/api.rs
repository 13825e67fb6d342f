//! The account API: what an account sees and changes of itself, as JSON under `/api/account/v1`.
//!
//! | Request | Body | Answer |
//! |---|---|---|
//! | `GET /tokens` | | `{"tokens": [TOKEN]}` |
//! | `POST /tokens` | `{"name", "scope"?, "folder"?, "expires_at"?}` | 201, TOKEN with its `secret`, once |
//! | `DELETE /tokens/NAME` | | 204 |
//! | `GET /keys` | | `{"keys": [KEY]}` |
//! | `POST /keys` | `{"key", "comment"?, "expires_at"?}` | 201, KEY |
//! | `DELETE /keys/ID` | | 204 |
//! | `POST /password` | `{"new", "password"?}` | 204 |
//! | `GET /sessions` | | `{"sessions": [SESSION], "silent_nodes": [NAME]}` |
//! | `DELETE /sessions/ID` | | 204 |
//! | `GET /openapi.json` | | all this, for tools |
//!
//! TOKEN is `{"name", "scope", "folder", "created_at", "expires_at"}` with the scope `read`, `upload` or `all`; KEY is
//! `{"id", "fingerprint", "key", "comment", "expires_at"}`; SESSION is `{"id", "node", "protocol", "from",
//! "started_at", "credential", "browser"}`. Moments are RFC 3339, or null where there is none. Refusals are problem
//! details, as those of the file API.
//!
//! Who asks proves it as for the file API, but not by a token: what leaks of one must not make others. With Basic the
//! present password is the one of the header, and one that must be changed can be changed here.

use std::sync::Arc;

use argosy_auth::self_service::fingerprint_of;
use argosy_auth::{NewKey, NotChanged, SelfServiceError};
use argosy_model::catalog::{Account, AccountToken, AuthorizedKey, Object, TokenRights};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::SessionId;
use argosy_service::account_sessions::OwnSession;
use http::request::Parts;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{PREFIX, end_session, new_token, openapi, status};
use crate::auth::{self, NoSession};
use crate::connection::Connection;
use crate::limits::JSON_BYTES_MAX;
use crate::response::{self, Response};
use crate::session_cache::SessionGuard;
use crate::uri::decode;
use crate::{files, web_session};

type Refusal = Box<Response>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenWish {
    name: String,
    #[serde(default)]
    scope: TokenRights,
    #[serde(default)]
    folder: String,
    expires_at: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyWish {
    key: String,
    comment: Option<String>,
    expires_at: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PasswordWish {
    new: String,
    password: Option<String>,
}

/// Answers one request.
pub async fn answer(connection: &Arc<Connection>, request: Request<Incoming>) -> Response {
    let (head, mut body) = request.into_parts();
    let done = route(connection, &head, &mut body).await;
    let answer = done.unwrap_or_else(|refused| *refused);
    if answer.status().is_client_error() {
        files::discard(&mut body).await;
    }
    match head.method {
        Method::HEAD => answer.map(|_| response::nothing()),
        _ => answer,
    }
}

async fn route(connection: &Connection, head: &Parts, body: &mut Incoming) -> Result<Response, Refusal> {
    let place = head.uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let mut parts = place.trim_start_matches('/').splitn(2, '/');
    let (noun, one) = (parts.next().unwrap_or_default(), parts.next());
    let allowed = match (noun, one) {
        ("tokens" | "keys", None) => "GET, HEAD, POST",
        ("sessions" | openapi::PLACE, None) => "GET, HEAD",
        ("password", None) => "POST",
        ("tokens" | "keys" | "sessions", Some(_)) => "DELETE",
        _ => {
            let detail = "the account API has tokens, keys, sessions and password here";
            return Err(Box::new(response::problem(StatusCode::NOT_FOUND, "not-found", detail)));
        }
    };
    if !allowed.split(", ").any(|method| method == head.method.as_str()) {
        return Err(Box::new(response::not_allowed(allowed)));
    }
    if noun == "password" {
        return password(connection, head, body).await;
    }
    let live = session(connection, head).await?;
    let _working = connection.work();
    let one = one.map(|one| decode(one).map(|one| String::from_utf8_lossy(&one).into_owned()));
    let one = one.transpose().map_err(|bad| malformed(&bad.to_string()))?;
    let (node, session) = (&connection.service.node, live.session());
    let authenticator = &node.authenticator;
    let gone = || Ok(response::empty(StatusCode::NO_CONTENT));
    match (noun, one) {
        ("tokens", Some(name)) => {
            let done = authenticator.delete_token(session, &node.name, &name).await;
            done.map_err(refusal).and_then(|()| gone())
        }
        ("keys", Some(id)) => {
            let fingerprint = format!("SHA256:{}", id.replace('-', "+").replace('_', "/"));
            let done = authenticator.delete_key(session, &node.name, &fingerprint).await;
            done.map_err(refusal).and_then(|()| gone())
        }
        ("tokens", None) if head.method == Method::POST => make_token(connection, &live, body).await,
        ("keys", None) if head.method == Method::POST => add_key(connection, &live, body).await,
        ("tokens", None) => {
            let tokens: Vec<_> = account(connection, &live)?.spec.tokens.iter().map(show_token).collect();
            Ok(response::json(StatusCode::OK, &json!({ "tokens": tokens })))
        }
        ("keys", None) => {
            let keys: Vec<_> = account(connection, &live)?.spec.keys.iter().map(show_key).collect();
            Ok(response::json(StatusCode::OK, &json!({ "keys": keys })))
        }
        (openapi::PLACE, None) => Ok(response::json(StatusCode::OK, &openapi::document())),
        (_, Some(id)) => end(connection, &live, &id).await,
        (_, None) => {
            let everywhere = node.own_sessions.list(session.account().clone()).await;
            let sessions: Vec<_> = everywhere.sessions.iter().map(show_session).collect();
            let shown = json!({ "sessions": sessions, "silent_nodes": everywhere.silent });
            Ok(response::json(StatusCode::OK, &shown))
        }
    }
}

async fn session(connection: &Connection, head: &Parts) -> Result<Arc<SessionGuard>, Refusal> {
    let live = web_session::session(connection, head).await;
    let live = live.map_err(|refused| Box::new(refused.to(head)))?;
    if live.session().principal.credential.token().is_some() {
        let detail = "a token neither sees nor changes what lets its account in; use the name and the password";
        return Err(Box::new(response::problem(
            StatusCode::FORBIDDEN,
            "beyond-token",
            detail,
        )));
    }
    Ok(live)
}

fn account(connection: &Connection, live: &SessionGuard) -> Result<Arc<Object<Account>>, Refusal> {
    let view = (connection.service.node.views)();
    let account = view.accounts.get(live.session().account());
    account.ok_or_else(|| Box::new(NoSession::Over.answer()))
}

async fn make_token(connection: &Connection, live: &SessionGuard, body: &mut Incoming) -> Result<Response, Refusal> {
    let wish: TokenWish = read(body).await?;
    let expires_at = moment(wish.expires_at.as_deref())?;
    let new = new_token(&wish.name, wish.scope, &wish.folder, expires_at).map_err(refusal)?;
    let name = new.name.clone();
    let node = &connection.service.node;
    let made = node.authenticator.make_token(live.session(), &node.name, new).await;
    let secret = made.map_err(refusal)?;
    let account = account(connection, live)?;
    let token = account.spec.tokens.iter().find(|token| token.name == name);
    let mut shown = token.map_or_else(|| json!({ "name": name }), show_token);
    shown["secret"] = secret.as_str().into();
    Ok(response::json(StatusCode::CREATED, &shown))
}

async fn add_key(connection: &Connection, live: &SessionGuard, body: &mut Incoming) -> Result<Response, Refusal> {
    let wish: KeyWish = read(body).await?;
    let new = NewKey {
        line: wish.key,
        comment: wish.comment,
        expires_at: moment(wish.expires_at.as_deref())?,
    };
    let node = &connection.service.node;
    let added = node.authenticator.add_key(live.session(), &node.name, new).await;
    let fingerprint = added.map_err(refusal)?;
    let account = account(connection, live)?;
    let mut keys = account.spec.keys.iter();
    let key = keys.find(|key| fingerprint_of(key) == fingerprint);
    let shown = key.map_or_else(|| json!({ "fingerprint": fingerprint }), show_key);
    Ok(response::json(StatusCode::CREATED, &shown))
}

async fn end(connection: &Connection, live: &SessionGuard, id: &str) -> Result<Response, Refusal> {
    let id: SessionId = id.parse().map_err(|error| malformed(&format!("{error}")))?;
    match end_session(connection, live.session().account(), id).await {
        Ok(true) => Ok(response::empty(StatusCode::NO_CONTENT)),
        Ok(false) => Err(refusal(SelfServiceError::Missing(
            "You have no such session".to_owned(),
        ))),
        Err(reason) => {
            tracing::warn!(%reason, "a web session could not be ended everywhere");
            let text = "It is not known whether the session has ended everywhere: try again in a moment";
            Err(refusal(SelfServiceError::Unavailable(text.to_owned())))
        }
    }
}

/// With a name and a password in the header nobody need be signed in: it may be one that must be changed first.
async fn password(connection: &Connection, head: &Parts, body: &mut Incoming) -> Result<Response, Refusal> {
    let shown = auth::name_and_password(&head.headers);
    if shown.is_some() && web_session::is_foreign(connection, head) {
        return Err(Box::new(NoSession::Forged.answer()));
    }
    let live = match &shown {
        Some(_) => None,
        None => Some(session(connection, head).await?),
    };
    let _held = connection.hold();
    let wish: PasswordWish = read(body).await?;
    let _working = connection.work();
    let (name, old) = match (shown, &live, wish.password) {
        (Some(shown), ..) => shown,
        (None, Some(live), Some(password)) => (live.session().account().to_string(), Zeroizing::new(password)),
        (None, ..) => return Err(malformed("`password` is missing: the present one")),
    };
    match auth::change_password(connection, &name, old, Zeroizing::new(wish.new)).await {
        Ok(_) => Ok(response::empty(StatusCode::NO_CONTENT)),
        Err(NotChanged::Refused(refused)) => {
            auth::refused(connection, &name, refused.to_string());
            Err(Box::new(NoSession::Refused.to(head)))
        }
        Err(NotChanged::Rules(complaints)) => {
            let text = format!("The new password {}", complaints.join("; it "));
            Err(refusal(SelfServiceError::Invalid(text)))
        }
        Err(NotChanged::Unavailable(reason)) => {
            tracing::warn!(account = %argosy_auth::shown_claim(&name), reason, "a password was not changed");
            let text = "It is not known whether the password was changed: try to sign in with the new one";
            Err(refusal(SelfServiceError::Unavailable(text.to_owned())))
        }
    }
}

async fn read<T: DeserializeOwned>(body: &mut Incoming) -> Result<T, Refusal> {
    let whole = Limited::new(body, JSON_BYTES_MAX).collect().await;
    let whole = whole.map_err(|_| malformed(&format!("the body must be JSON of at most {JSON_BYTES_MAX} bytes")))?;
    let bytes = Zeroizing::new(whole.to_bytes().to_vec());
    // The error names a place and a field, never what stands there: a value could be a password.
    serde_json::from_slice(&bytes).map_err(|error| {
        let at = (error.line(), error.column());
        let known = "known fields are told in the manual";
        malformed(&format!(
            "the body is not what is expected at line {}, column {}; {known}",
            at.0, at.1
        ))
    })
}

fn moment(text: Option<&str>) -> Result<Option<UnixMillis>, Refusal> {
    let moment = text.map(UnixMillis::from_rfc3339).transpose();
    moment.map_err(|reason| {
        refusal(SelfServiceError::Invalid(format!(
            "`expires_at` is not acceptable: {reason}"
        )))
    })
}

fn malformed(detail: &str) -> Refusal {
    Box::new(response::problem(StatusCode::BAD_REQUEST, "malformed", detail))
}

fn refusal(refused: SelfServiceError) -> Refusal {
    let (code, word) = status(&refused);
    let mut answer = response::problem(code, word, &refused.to_string());
    if code == StatusCode::SERVICE_UNAVAILABLE {
        response::set(&mut answer, header::RETRY_AFTER, "5");
    }
    Box::new(answer)
}

fn ends(moment: Option<UnixMillis>) -> Value {
    moment.map_or(Value::Null, |moment| moment.to_rfc3339().into())
}

fn show_token(token: &AccountToken) -> Value {
    json!({
        "name": token.name,
        "scope": token.scope.rights,
        "folder": String::from_utf8_lossy(token.scope.folder.as_bytes()),
        "created_at": token.created_at.to_rfc3339(),
        "expires_at": ends(token.expires_at),
    })
}

fn show_key(key: &AuthorizedKey) -> Value {
    let fingerprint = fingerprint_of(key);
    let id = fingerprint
        .trim_start_matches("SHA256:")
        .replace('+', "-")
        .replace('/', "_");
    json!({
        "id": id,
        "fingerprint": fingerprint,
        "key": key.key,
        "comment": key.comment,
        "expires_at": ends(key.expires_at),
    })
}

fn show_session(session: &OwnSession) -> Value {
    json!({
        "id": session.id.to_string(),
        "node": session.node,
        "protocol": session.protocol,
        "from": session.from,
        "started_at": session.started_at.to_rfc3339(),
        "credential": session.credential,
        "browser": session.web.is_some(),
    })
}
