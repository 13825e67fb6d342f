//! The account API under `/api/account/v1`, through which an account manages its own credentials and sessions.
//!
//! Clients authenticate as for the file API, except that tokens are not accepted: a leaked token must not be able to
//! create more credentials. With Basic authentication, `POST /password` takes the current password from the header and
//! also accepts one that must be changed. With a session cookie, all three POST requests need `password`.

use std::sync::{Arc, LazyLock};

use argosy_auth::self_service::key_fingerprint;
use argosy_auth::{NewKey, PasswordChangeError, PasswordChoice, SelfServiceError};
use argosy_model::catalog::{Account, AuthorizedKey, Object};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::SessionId;
use argosy_model::openapi::OperationDoc;
use argosy_session::Session;
use argosy_util::error::Message;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{StatusCode, header};
use hyper::body::Incoming;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::messages::{AddKey, ChangePassword, CreateToken, Key, KeyList, NewToken, SessionList, Token, TokenList};
use super::{PREFIX, confirm_password, end_session, error_status, parse_new_token};
use crate::auth::{self, RequestAuthError};
use crate::connection::Connection;
use crate::openapi::{DocumentBuilder, request_schema};
use crate::request::read_json;
use crate::response::{self, ErrorResponse, Response, bad_request};
use crate::session_cache::SessionGuard;
use crate::uri::decode;
use crate::web_session;

const DESCRIPTION: &str = "Lets an account manage its own tokens, SSH keys, password and sessions. Tokens grant \
    access to files only and are not accepted here. Errors are problem details (RFC 9457) with a stable `code`.";

type Handler = for<'a> fn(&'a Call<'a>, &'a mut Incoming) -> BoxFuture<'a, Result<Response, ErrorResponse>>;

struct Operation {
    name: &'static str,
    method: &'static str,
    /// `/RESOURCE` or `/RESOURCE/{ITEM}`, relative to [`PREFIX`].
    path: &'static str,
    describe: fn(&mut DocumentBuilder) -> OperationDoc,
    handler: Handler,
}

/// Declares `OPERATIONS`, from which routing and the OpenAPI document follow. A doc comment is the summary.
macro_rules! operations {
    ($(
        #[doc = $summary:literal]
        $method:ident $path:literal => $handler:ident($($request:ty)?) -> $status:ident $response:ty;
    )*) => {
        static OPERATIONS: &[Operation] = &[$(Operation {
            name: stringify!($handler),
            method: stringify!($method),
            path: $path,
            describe: |api| {
                api.returning::<$response>(StatusCode::$status, $summary.trim())$(.body(request_schema::<$request>()))?
            },
            handler: |call, _body| Box::pin(async move {
                let result: Result<$response, _> = $handler(call $(, read_json::<$request>(_body).await?)?).await;
                result.map(|message| match StatusCode::$status {
                    StatusCode::NO_CONTENT => response::empty(StatusCode::NO_CONTENT),
                    status => response::json(status, &message),
                })
            }),
        }),*];
    };
}

operations! {
    /// List tokens, without their secrets
    GET "/tokens" => list_tokens() -> OK TokenList;
    /// Create a token
    POST "/tokens" => create_token(CreateToken) -> CREATED NewToken;
    /// Delete a token and close the sessions that use it
    DELETE "/tokens/{name}" => delete_token() -> NO_CONTENT ();
    /// List SSH keys
    GET "/keys" => list_keys() -> OK KeyList;
    /// Add an SSH key
    POST "/keys" => add_key(AddKey) -> CREATED Key;
    /// Delete an SSH key and close the sessions that use it
    DELETE "/keys/{id}" => delete_key() -> NO_CONTENT ();
    /// Change the password
    POST "/password" => change_password(ChangePassword) -> NO_CONTENT ();
    /// List the account's sessions on all nodes
    GET "/sessions" => list_sessions() -> OK SessionList;
    /// Close a session; a browser session is signed out on all nodes
    DELETE "/sessions/{session}" => delete_session() -> NO_CONTENT ();
    /// Get this OpenAPI document
    GET "/openapi.json" => get_document() -> OK Map<String, Value>;
}

static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let mut api = DocumentBuilder::new(PREFIX, |name| match name {
        "session" => json!({ "type": "string", "pattern": "^[0-9a-f]{32}$" }),
        _ => json!({ "type": "string", "minLength": 1, "pattern": "^[^/]+$" }),
    });
    for operation in OPERATIONS {
        let doc = (operation.describe)(&mut api);
        api.add(operation.name, &[operation.method], operation.path, doc);
    }
    api.finish("Argosy account API", DESCRIPTION, &[("password", "basic")])
});

/// Handles an account API request.
pub async fn handle(connection: &Arc<Connection>, head: &Parts, body: &mut Incoming) -> Response {
    route(connection, head, body).await.unwrap_or_else(|error| *error)
}

/// Splits a path into the resource and the item.
fn split_path(path: &str) -> (&str, Option<&str>) {
    let mut parts = path.trim_start_matches('/').splitn(2, '/');
    (parts.next().unwrap_or_default(), parts.next())
}

async fn route(connection: &Connection, head: &Parts, body: &mut Incoming) -> Result<Response, ErrorResponse> {
    let (resource, item) = split_path(head.uri.path().strip_prefix(PREFIX).unwrap_or_default());
    let operation = find_operation(head.method.as_str(), resource, item)?;

    let changes_password = resource == "password";
    // This needs no session, because the current password may be one that must be changed before signing in.
    let guard = if changes_password && auth::basic_credentials(&head.headers).is_some() {
        if web_session::is_cross_site_write(connection, head) {
            return Err(Box::new(RequestAuthError::CrossSite.to_response()));
        }
        None
    } else {
        Some(authenticate(connection, head).await?)
    };

    // The body of a password change may come from a client that has not been authenticated yet.
    let _buffer_limit = changes_password.then(|| connection.limit_buffering());
    let _busy = (!changes_password).then(|| connection.mark_busy());

    let item = decode(item.unwrap_or_default()).map_err(|error| bad_request(error.to_string()))?;
    let call = Call {
        connection,
        head,
        session: guard.as_ref().map(|guard| guard.session()),
        item: &String::from_utf8_lossy(&item),
    };
    (operation.handler)(&call, body).await
}

fn find_operation(method: &str, resource: &str, item: Option<&str>) -> Result<&'static Operation, ErrorResponse> {
    let mut allowed = Vec::new();
    for operation in OPERATIONS {
        let (name, parameter) = split_path(operation.path);
        if name == resource && parameter.is_some() == item.is_some() {
            allowed.push(operation.method);
            allowed.extend((operation.method == "GET").then_some("HEAD"));
            if allowed.contains(&method) {
                return Ok(operation);
            }
        }
    }
    if allowed.is_empty() {
        let message = Message::hinted(
            "no such resource",
            "the account API provides tokens, keys, sessions and password",
        );
        return Err(response::error(StatusCode::NOT_FOUND, "not-found", message));
    }
    Err(Box::new(response::method_not_allowed(&allowed.join(", "))))
}

async fn authenticate(connection: &Connection, head: &Parts) -> Result<Arc<SessionGuard>, ErrorResponse> {
    let guard = web_session::authenticate(connection, head).await;
    let guard = guard.map_err(|error| Box::new(error.to_response_for(head)))?;
    let credential = &guard.session().principal.credential;
    if credential.token_hash().is_some() || credential.temporary().is_some() {
        let detail = Message::hinted(
            "a token or temporary credential cannot be used to view or change credentials",
            "use the account's own password",
        );
        return Err(response::error(StatusCode::FORBIDDEN, "out-of-token-scope", detail));
    }
    Ok(guard)
}

/// Context of one request.
struct Call<'a> {
    connection: &'a Connection,
    head: &'a Parts,
    /// `None` only for a password change with Basic credentials.
    session: Option<&'a Arc<Session>>,
    /// The decoded path parameter.
    item: &'a str,
}

impl Call<'_> {
    fn session(&self) -> Result<&Arc<Session>, ErrorResponse> {
        self.session
            .ok_or_else(|| Box::new(RequestAuthError::NoCredentials.to_response()))
    }

    fn account(&self) -> Result<Arc<Object<Account>>, ErrorResponse> {
        let view = (self.connection.service.node.views)();
        let account = self.session()?.effective_account(&view);
        account.map_err(|_| Box::new(RequestAuthError::SessionExpired.to_response()))
    }

    /// Checks `password` if the request is authenticated by a cookie. Other requests carry their own credentials.
    async fn confirm_web_session(&self, password: Option<String>) -> Result<(), ErrorResponse> {
        let session = self.session()?;
        let password = Zeroizing::new(password.unwrap_or_default());
        if !web_session::uses_cookie(self.connection, &self.head.headers) {
            return Ok(());
        }
        let confirmed = confirm_password(self.connection, session, password).await;
        confirmed.map_err(error_response)
    }
}

async fn get_document(_: &Call<'_>) -> Result<Map<String, Value>, ErrorResponse> {
    Ok(DOCUMENT.as_object().cloned().unwrap_or_default())
}

async fn list_tokens(call: &Call<'_>) -> Result<TokenList, ErrorResponse> {
    let account = call.account()?;
    let tokens = account.spec.tokens.iter();
    let tokens = tokens.map(|token| Token::new(&token.name, &token.scope, token.created_at, token.expires_at));
    Ok(TokenList {
        tokens: tokens.collect(),
    })
}

async fn create_token(call: &Call<'_>, request: CreateToken) -> Result<NewToken, ErrorResponse> {
    call.confirm_web_session(request.password).await?;
    let expires_at = parse_expiry(request.expires_at.as_deref())?;
    let new = parse_new_token(&request.name, request.scope, &request.folder, expires_at).map_err(error_response)?;
    let name = new.name.clone();
    let scope = new.scope.clone();
    let node = &call.connection.service.node;
    let session = call.session()?;
    let created = node.authenticator.create_token(session, &node.name, new).await;
    let secret = created.map_err(error_response)?.as_str().to_owned();
    let token = match call.account()?.spec.tokens.iter().find(|token| token.name == name) {
        Some(stored) => Token::new(&name, &stored.scope, stored.created_at, stored.expires_at),
        None => Token::new(&name, &scope, node.clock.now(), expires_at),
    };
    Ok(NewToken { token, secret })
}

async fn delete_token(call: &Call<'_>) -> Result<(), ErrorResponse> {
    let node = &call.connection.service.node;
    let session = call.session()?;
    let deleted = node.authenticator.delete_token(session, &node.name, call.item).await;
    deleted.map_err(error_response)
}

async fn list_keys(call: &Call<'_>) -> Result<KeyList, ErrorResponse> {
    let account = call.account()?;
    let keys = account.spec.keys.iter().map(|key| Key::new(key_fingerprint(key), key));
    Ok(KeyList { keys: keys.collect() })
}

async fn add_key(call: &Call<'_>, request: AddKey) -> Result<Key, ErrorResponse> {
    call.confirm_web_session(request.password).await?;
    let submitted = AuthorizedKey {
        key: request.key.clone(),
        comment: request.comment.clone().unwrap_or_default(),
        expires_at: parse_expiry(request.expires_at.as_deref())?,
    };
    let new = NewKey {
        line: request.key,
        comment: request.comment,
        expires_at: submitted.expires_at,
    };
    let node = &call.connection.service.node;
    let session = call.session()?;
    let added = node.authenticator.add_key(session, &node.name, new).await;
    let fingerprint = added.map_err(error_response)?;
    let account = call.account()?;
    let stored = account.spec.keys.iter().find(|key| key_fingerprint(key) == fingerprint);
    Ok(Key::new(fingerprint, stored.unwrap_or(&submitted)))
}

async fn delete_key(call: &Call<'_>) -> Result<(), ErrorResponse> {
    let node = &call.connection.service.node;
    let session = call.session()?;
    let fingerprint = format!("SHA256:{}", call.item.replace('-', "+").replace('_', "/"));
    let deleted = node.authenticator.delete_key(session, &node.name, &fingerprint).await;
    deleted.map_err(error_response)
}

async fn list_sessions(call: &Call<'_>) -> Result<SessionList, ErrorResponse> {
    let account = call.session()?.account_id().clone();
    let listing = call.connection.service.node.account_sessions.list(account).await;
    Ok(SessionList {
        sessions: listing.sessions.into_iter().map(Into::into).collect(),
        unresponsive_nodes: listing.unresponsive_nodes,
    })
}

async fn delete_session(call: &Call<'_>) -> Result<(), ErrorResponse> {
    let id: SessionId = call.item.parse().map_err(|error| bad_request(format!("{error}")))?;
    match end_session(call.connection, call.session()?.account_id(), id).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(error_response(SelfServiceError::NotFound(
            "This session does not exist or has already ended".into(),
        ))),
        Err(reason) => {
            tracing::warn!(%reason, "failed to end a web session on all nodes");
            let text = Message::hinted(
                "The server could not confirm that the session has ended",
                "try again in a moment",
            );
            Err(error_response(SelfServiceError::Unavailable(text)))
        }
    }
}

async fn change_password(call: &Call<'_>, request: ChangePassword) -> Result<(), ErrorResponse> {
    let Call { connection, head, .. } = *call;
    let _busy = connection.mark_busy();
    let new = Zeroizing::new(request.new);
    let choice = PasswordChoice {
        revokes_keys_and_tokens: request.revoke_keys_and_tokens,
        keeps_links: request.keep_links,
    };

    let (changed, name) = match (auth::basic_credentials(&head.headers), call.session, request.password) {
        (Some((name, old)), ..) => (
            auth::change_basic_password(connection, &name, &old, new, choice).await,
            name,
        ),
        (None, Some(session), Some(old)) => {
            let name = session.account().to_string();
            let second_factor = session.principal.second_factor;
            let changed =
                auth::change_password(connection, &name, Zeroizing::new(old), new, second_factor, choice).await;
            (changed, name)
        }
        (None, ..) => {
            return Err(bad_request(
                "`password` is required and must contain the current password",
            ));
        }
    };

    match changed {
        Ok(_) => Ok(()),
        Err(PasswordChangeError::Auth(error)) => {
            auth::record_failed_password(connection, &name, (&error).into());
            Err(Box::new(RequestAuthError::InvalidCredentials.to_response_for(head)))
        }
        Err(PasswordChangeError::Policy(violations)) => {
            let text = format!("The new password {}", violations.join(", and it "));
            Err(error_response(SelfServiceError::Invalid(Message::new(text))))
        }
        Err(PasswordChangeError::Unavailable(reason)) => {
            // The user name may be unverified, and then could be a password.
            tracing::warn!(reason, "failed to change a password");
            let text = Message::hinted(
                "The server could not confirm that the password was changed",
                "try to sign in with the new password",
            );
            Err(error_response(SelfServiceError::Unavailable(text)))
        }
    }
}

fn parse_expiry(text: Option<&str>) -> Result<Option<UnixMillis>, ErrorResponse> {
    let time = text.map(UnixMillis::from_date_or_time).transpose();
    time.map_err(|reason| {
        error_response(SelfServiceError::Invalid(Message::new(format!(
            "invalid `expires_at`: {reason}"
        ))))
    })
}

/// Converts a self-service error into a problem response.
pub fn error_response(error: SelfServiceError) -> ErrorResponse {
    let (status_code, code) = error_status(&error);
    let mut response = response::problem(status_code, code, error);
    if status_code == StatusCode::SERVICE_UNAVAILABLE {
        response::set_header(&mut response, header::RETRY_AFTER, "5");
    }
    Box::new(response)
}

#[cfg(test)]
mod tests {
    use argosy_model::openapi::lint_document;

    use super::*;

    #[test]
    fn document_has_no_dangling_references() {
        assert_eq!(lint_document(&DOCUMENT), (Vec::new(), OPERATIONS.len()));
    }
}
