//! Authenticates HTTP requests and starts their sessions, using the same code and events as the other protocols.
//!
//! `argosy_auth` verifies the credentials, and `session_cache` retains sessions between requests.

use std::sync::Arc;

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_auth::totp::TotpError;
use argosy_auth::{
    AuthError, AuthProgress, PasswordChangeContext, PasswordChangeError, PasswordChoice, PasswordOutcome, Prompt,
    password_policy, self_service,
};
use argosy_model::catalog::TotpId;
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;
use argosy_protocol_core::context::{FailedLogin, LoginRequest, SessionStartError};
use argosy_session::{Credential, Principal};
use argosy_util::crypto::sha256;
use argosy_util::error::Message;
use argosy_util::span;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use zeroize::Zeroizing;

use super::connection::Connection;
use super::response::{self, Response};
use super::session_cache::{CacheKey, SessionGuard};

/// Reason recorded for a login that the client abandoned.
const CLIENT_DISCONNECTED: &str = "the client disconnected during password verification";

/// Credentials from an `Authorization` header.
enum Authorization {
    /// A user name and password (RFC 7617).
    Basic { user: String, password: Zeroizing<String> },
    /// An account token, sent as a bearer token (RFC 6750) or as the password by clients that support only Basic.
    Token {
        user: Option<String>,
        secret: Zeroizing<String>,
    },
}

/// The reason why a request has no session.
pub enum RequestAuthError {
    /// The request has no credentials.
    NoCredentials,
    /// The credentials are malformed or were rejected. The reason is recorded in the journal only.
    InvalidCredentials,
    /// The credentials are valid, but a session limit was reached. The message is sent to the client.
    TooManySessions(&'static str),
    /// The cookie is invalid, or its web session has ended.
    SessionExpired,
    /// Another site made the browser send a modifying request (CSRF).
    CrossSite,
    /// The page was rendered for one account, but the given account has since signed in with the same browser.
    OtherAccount(Name),
}

impl RequestAuthError {
    /// Builds the error response for a program or for a script of the web client. Omits the challenge for browsers, so
    /// that they do not open their own password dialog.
    pub fn to_response_for(&self, head: &http::request::Parts) -> Response {
        let mut response = self.to_response();
        if matches!(self, Self::SessionExpired) || head.headers.contains_key("sec-fetch-dest") {
            response.headers_mut().remove(header::WWW_AUTHENTICATE);
        }
        response
    }

    /// Builds the error response for the file API and WebDAV.
    pub fn to_response(&self) -> Response {
        let detail = match self {
            Self::TooManySessions(text) => {
                let mut response = response::problem(StatusCode::TOO_MANY_REQUESTS, "too-many-sessions", text);
                response::set_header(&mut response, header::RETRY_AFTER, "5");
                return response;
            }
            Self::CrossSite => {
                let detail = Message::hinted(
                    "cross-site request rejected",
                    "changes must be made from a page of this server",
                );
                return response::problem(StatusCode::FORBIDDEN, "cross-site", detail);
            }
            Self::OtherAccount(current) => {
                // No challenge is needed, because only browser pages identify their account.
                return response::problem(
                    StatusCode::UNAUTHORIZED,
                    "other-account",
                    other_account_message(current),
                );
            }
            Self::SessionExpired => Message::hinted("the web session has expired", "sign in again"),
            Self::NoCredentials => Message::hinted(
                "authentication required",
                "use a user name and password (Basic) or a token (Bearer)",
            ),
            Self::InvalidCredentials => Message::new(
                "the credentials are invalid or expired, or the account is not allowed to use this service",
            ),
        };

        let mut response = response::problem(StatusCode::UNAUTHORIZED, "unauthorized", detail);
        let challenge = HeaderValue::from_static("Basic realm=\"argosy\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        response
    }
}

/// Returns the message for a page that was rendered for one account when `current` has since signed in with the same
/// browser.
pub fn other_account_message(current: &Name) -> String {
    format!(
        "`{current}` has signed in with this browser since this page was opened, so nothing was changed. \
             Reload the page to continue as `{current}`, or sign in again with your previous account."
    )
}

/// Returns the `Authorization` header if there is exactly one. Duplicates are rejected, because a proxy may have
/// validated a different one.
fn single_authorization(headers: &HeaderMap) -> Option<&HeaderValue> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let first = values.next()?;
    values.next().is_none().then_some(first)
}

/// Authenticates a request by its `Authorization` header and returns its cached or new session.
pub async fn authenticate(connection: &Connection, headers: &HeaderMap) -> Result<Arc<SessionGuard>, RequestAuthError> {
    if !headers.contains_key(header::AUTHORIZATION) {
        return Err(RequestAuthError::NoCredentials);
    }
    let Some(value) = single_authorization(headers) else {
        return Err(RequestAuthError::InvalidCredentials);
    };

    let certificate = connection.certificate.as_ref();
    let fingerprint = certificate
        .map(|certificate| certificate.fingerprint_hex())
        .unwrap_or_default();
    let sessions = &connection.service.sessions;
    let cache_key = sessions.key_for(connection.peer, &[b"shown", value.as_bytes(), fingerprint.as_bytes()]);
    if let Some(guard) = accepted_session(connection, &cache_key) {
        return Ok(guard);
    }

    let Some(authorization) = parse_authorization(value) else {
        return Err(RequestAuthError::InvalidCredentials);
    };

    let _buffer_limit = connection.limit_buffering();
    let _login_lock = sessions.lock_login(&cache_key).await;
    if let Some(guard) = accepted_session(connection, &cache_key) {
        return Ok(guard);
    }

    let mut code = None;
    let mut sent_password = None;
    let result = match &authorization {
        Authorization::Basic { user, password } => {
            let (password, suffix) = split_code(connection, user, password);
            code = suffix;
            sent_password = Some(password.clone());
            let has_session = || sessions.get(&cache_key).is_some();
            verify_session_credentials(connection, user, &password, None, has_session)
                .boxed()
                .await
        }
        Authorization::Token { user, secret } => verify_token(connection, user.as_deref(), secret),
    };

    let result = match result {
        Ok(AuthOutcome::Authenticated(principal, method)) => match sessions.get(&cache_key) {
            // The code in these credentials was used up by this session.
            Some(guard) => {
                span::record_session(&guard.session().id);
                Ok(guard)
            }
            None => {
                let started = start_with_code(connection, principal, method, sent_password, code)
                    .boxed()
                    .await;
                started.map(|guard| sessions.insert(cache_key, guard))
            }
        },
        Ok(AuthOutcome::MustChange(reason) | AuthOutcome::MustChangeAfterCode(_, reason)) => Err(LoginError::Rejected(
            Reason::new(ReasonCode::PasswordChangeRequired, reason),
        )),
        Err(error) => Err(LoginError::Rejected(Reason::from(&error))),
    };

    match result {
        Ok(guard) => {
            connection.set_authenticated(guard.session());
            *connection.accepted_credentials.lock() = Some(cache_key);
            Ok(guard)
        }
        Err(LoginError::TooManySessions(text)) => Err(RequestAuthError::TooManySessions(text)),
        Err(LoginError::Rejected(reason)) => {
            let (claimed_user, method) = match &authorization {
                Authorization::Basic { user, .. } => (&**user, "password"),
                Authorization::Token { user, .. } => (user.as_deref().unwrap_or_default(), "token"),
            };
            record_failed_login(connection, claimed_user, method, reason);
            Err(RequestAuthError::InvalidCredentials)
        }
    }
}

/// Separates the one-time code from a password of Basic authentication.
fn split_code(connection: &Connection, user: &str, password: &str) -> (Zeroizing<String>, Option<Zeroizing<String>>) {
    let service = &connection.service;
    service
        .node
        .authenticator
        .split_code(user, password, &service.name, connection.peer)
}

/// Verifies the second factor without asking the user, and starts the session.
async fn start_with_code(
    connection: &Connection,
    principal: Principal,
    method: &'static str,
    password: Option<Zeroizing<String>>,
    code: Option<Zeroizing<String>>,
) -> Result<SessionGuard, LoginError> {
    let authenticator = &connection.service.node.authenticator;
    let verified = authenticator
        .verify_second_factor(principal, password, code, &connection.login_client)
        .await;
    let principal = verified.map_err(|error| LoginError::Rejected(Reason::from(&error)))?;
    let slot = shared_slot_id(connection, &principal);
    start_session(connection, principal, method, slot).await
}

/// Returns the cached session if the connection's previous request was accepted with the same credentials, unless they
/// include a password that must now be changed.
///
/// All other credentials must be verified first. If the cache could be searched freely, it would confirm guesses that
/// are neither counted nor stopped by a ban.
fn accepted_session(connection: &Connection, cache_key: &CacheKey) -> Option<Arc<SessionGuard>> {
    {
        let mut accepted = connection.accepted_credentials.lock();
        // Forget them after any others, because a reverse proxy may send several clients' requests on one connection.
        *accepted = accepted.filter(|accepted| accepted == cache_key);
        (*accepted)?;
    }
    let guard = connection.service.sessions.get(cache_key)?;
    let credential = &guard.session().principal.credential;
    let by_password = credential.has_password() && credential.temporary().is_none();
    let expired = by_password && must_change_password(connection, guard.session().account_id());
    (!expired)
        .then_some(guard)
        .inspect(|guard| span::record_session(&guard.session().id))
}

/// Returns `true` if the account must change its password before it can sign in, or no longer exists. The
/// password policy does not apply to external users.
pub fn must_change_password(connection: &Connection, account: &AccountId) -> bool {
    let Some(account) = account.local_name() else {
        return false;
    };
    let node = &connection.service.node;
    let view = (node.views)();
    let account = view.accounts.get(account);
    account.is_none_or(|account| password_policy::required_change_reason(&view, &account, node.clock.now()).is_some())
}

/// Records a failed password login.
pub fn record_failed_password(connection: &Connection, claimed_user: &str, reason: Reason) {
    record_failed_login(connection, claimed_user, "password", reason);
}

/// Records a failed login.
pub fn record_failed_login(connection: &Connection, claimed_user: &str, method: &'static str, reason: Reason) {
    connection.count_failed_login();
    let service = &connection.service;
    let login = FailedLogin {
        user: claimed_user,
        peer: connection.peer,
        service: &service.name,
        protocol: connection.protocol(),
        method,
        // A token is never combined with a certificate.
        certificate: if method == "password" {
            connection.certificate.as_ref()
        } else {
            None
        },
        key_fingerprint: None,
    };
    service
        .node
        .record_failed_login(&service.failed_login_log, &login, reason);
}

/// Records a failed login when dropped before the password verification completes.
///
/// The request future is dropped if the connection or its HTTP/2 stream ends before the response.
struct PendingLogin<'a> {
    connection: &'a Connection,
    claimed_user: &'a str,
    completed: bool,
}

impl<'a> PendingLogin<'a> {
    fn new(connection: &'a Connection, claimed_user: &'a str) -> Self {
        Self {
            connection,
            claimed_user,
            completed: false,
        }
    }

    /// Disarms the guard. From here on, the caller records the outcome.
    fn complete(&mut self) {
        self.completed = true;
    }
}

impl Drop for PendingLogin<'_> {
    fn drop(&mut self) {
        if !self.completed {
            record_failed_password(
                self.connection,
                self.claimed_user,
                Reason::new(ReasonCode::LoginAbandoned, CLIENT_DISCONNECTED),
            );
        }
    }
}

/// Result of a successful credential check.
pub enum AuthOutcome {
    /// Authentication is complete. Contains the principal and the name of the method.
    Authenticated(Principal, &'static str),
    /// The credentials are valid, but the password must be changed first. The reason may be shown to the user.
    MustChange(String),
    /// Like `MustChange`, but the user must first pass the second factor or enroll. The principal must not start a session.
    MustChangeAfterCode(Principal, String),
}

/// The reason why a session could not be started.
pub enum LoginError {
    /// The login was rejected. The reason is for the journal only.
    Rejected(Reason),
    /// A session limit was reached. The message is sent to the client.
    TooManySessions(&'static str),
}

fn parse_authorization(value: &HeaderValue) -> Option<Authorization> {
    let (scheme, encoded) = value.to_str().ok()?.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        let secret = Zeroizing::new(encoded.trim().to_owned());
        let user = self_service::token_account(&secret).map(|name| name.to_string());
        return Some(Authorization::Token { user, secret });
    }

    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }

    let decoded = Zeroizing::new(STANDARD.decode(encoded.trim()).ok()?);
    // GNOME and other old clients send ISO 8859-1 regardless of the charset in the challenge.
    let text = Zeroizing::new(match std::str::from_utf8(&decoded) {
        Ok(text) => text.to_owned(),
        Err(_) => decoded.iter().copied().map(char::from).collect(),
    });

    let (user, password) = text.split_once(':')?;
    let user = user.to_owned();
    let password = Zeroizing::new(password.to_owned());
    Some(match self_service::token_account(&password) {
        Some(_) => Authorization::Token {
            user: Some(user),
            secret: password,
        },
        None => Authorization::Basic { user, password },
    })
}

/// Returns the user name and password of Basic authentication, or `None` if the request has no such credentials.
pub fn basic_credentials(headers: &HeaderMap) -> Option<(String, Zeroizing<String>)> {
    match parse_authorization(single_authorization(headers)?)? {
        Authorization::Basic { user, password } => Some((user, password)),
        Authorization::Token { .. } => None,
    }
}

/// Verifies a token. If the connection has a client certificate, the session also requires that it remains trusted.
fn verify_token(connection: &Connection, user: Option<&str>, secret: &str) -> Result<AuthOutcome, AuthError> {
    let service = &connection.service;
    let authenticator = &service.node.authenticator;
    let result = authenticator.authenticate_token(secret, user, &service.name, connection.peer.ip());
    let principal = result?;
    Ok(AuthOutcome::Authenticated(
        match &connection.certificate {
            Some(certificate) => principal.with_client_certificate(certificate),
            None => principal,
        },
        "token",
    ))
}

/// Verifies the client certificate of the connection, if any, and the password.
///
/// With a certificate, an empty password counts as no password. With a `prompt`, the password is the response to it.
pub async fn verify_credentials(
    connection: &Connection,
    user: &str,
    password: &Zeroizing<String>,
    prompt: Option<Prompt>,
) -> Result<AuthOutcome, AuthError> {
    verify_session_credentials(connection, user, password, prompt, || false).await
}

/// Like [`verify_credentials`], but a correct password is not delayed if `has_session` returns `true`.
async fn verify_session_credentials(
    connection: &Connection,
    user: &str,
    password: &Zeroizing<String>,
    prompt: Option<Prompt>,
    has_session: impl Fn() -> bool + Send,
) -> Result<AuthOutcome, AuthError> {
    let service = &connection.service;
    let authenticator = &service.node.authenticator;
    let peer_ip = connection.peer.ip();

    let mut partial = None;
    if let Some(certificate) = &connection.certificate {
        let has_session = has_session();
        let result = authenticator
            .log_in_with_client_certificate(user, certificate, &connection.login_client, has_session)
            .await;
        let progress =
            result.and_then(|principal| authenticator.combine_credentials(None, principal, &service.name, peer_ip));
        match progress {
            Ok(AuthProgress::Complete(principal)) => return Ok(AuthOutcome::Authenticated(principal, "certificate")),
            Ok(AuthProgress::Partial(principal, _)) => partial = Some(principal),
            Err(error) if password.is_empty() && prompt.is_none() => return Err(error),
            // A certificate that does not authenticate the account may still accompany a password.
            Err(_) => {}
        }
    }

    let method = if partial.is_some() {
        "certificate+password"
    } else {
        "password"
    };

    let mut pending = PendingLogin::new(connection, user);
    let password = password.clone();
    let client = &connection.login_client;
    let result = match prompt.map(|prompt| argosy_auth::PendingLogin {
        prompt,
        principal: None,
    }) {
        Some(login) => authenticator
            .answer_challenge(login, password, client)
            .await
            .map(PasswordOutcome::Authenticated),
        None => {
            authenticator
                .log_in_with_password(user, password, client, has_session)
                .await
        }
    };
    pending.complete();

    let principal = match result? {
        PasswordOutcome::Authenticated(principal) => principal,
        PasswordOutcome::MustChange { principal, reason } => {
            let context = password_change_context(connection, partial.as_ref(), None);
            return match authenticator.authorize_password_change(&principal, &context) {
                Err(AuthError::SecondFactor(
                    TotpError::CodeRequired | TotpError::NotEnrolled | TotpError::ProviderRequired(_),
                )) => {
                    let (AuthProgress::Complete(principal) | AuthProgress::Partial(principal, _)) =
                        authenticator.combine_credentials(partial.as_ref(), principal, &service.name, peer_ip)?;
                    Ok(AuthOutcome::MustChangeAfterCode(principal, reason))
                }
                authorized => authorized.map(|()| AuthOutcome::MustChange(reason)),
            };
        }
    };

    match authenticator.combine_credentials(partial.as_ref(), principal, &service.name, peer_ip) {
        Ok(AuthProgress::Complete(principal)) => Ok(AuthOutcome::Authenticated(
            match &connection.certificate {
                Some(certificate) => principal.with_client_certificate(certificate),
                None => principal,
            },
            method,
        )),
        Ok(AuthProgress::Partial(..)) => Err(AuthError::Incomplete),
        Err(error) => Err(error),
    }
}

/// Verifies only the password, subject to the limits on failed logins.
pub async fn verify_password(
    connection: &Connection,
    user: &str,
    password: Zeroizing<String>,
) -> Result<PasswordOutcome, AuthError> {
    let authenticator = &connection.service.node.authenticator;
    let mut pending = PendingLogin::new(connection, user);
    let result = authenticator
        .log_in_with_password(user, password, &connection.login_client, || false)
        .await;
    pending.complete();
    result
}

/// Returns the partial authentication that the client certificate provides if the account also requires a password.
fn partial_certificate_auth(connection: &Connection, user: &str) -> Option<Principal> {
    let certificate = connection.certificate.as_ref()?;
    let service = &connection.service;
    let peer_ip = connection.peer.ip();
    let authenticator = &service.node.authenticator;
    let result = authenticator.authenticate_client_certificate(user, certificate, &service.name, peer_ip);
    match authenticator.combine_credentials(None, result.ok()?, &service.name, peer_ip) {
        Ok(AuthProgress::Partial(principal, _)) => Some(principal),
        Ok(AuthProgress::Complete(_)) | Err(_) => None,
    }
}

/// Changes the password of an account whose old password comes from Basic authentication, and may end in a code.
pub async fn change_basic_password(
    connection: &Connection,
    name: &str,
    old: &str,
    new: Zeroizing<String>,
    choice: PasswordChoice,
) -> Result<Principal, PasswordChangeError> {
    let (old, code) = split_code(connection, name, old);

    let mut second_factor = None;
    let authenticator = &connection.service.node.authenticator;
    let has_providers = (connection.service.node.views)()
        .settings()
        .mfa
        .required_for
        .iter()
        .any(|rule| rule.provider.is_some());
    if code.is_some() || has_providers {
        let outcome = verify_password(connection, name, old.clone()).await;
        let (PasswordOutcome::Authenticated(principal) | PasswordOutcome::MustChange { principal, .. }) =
            outcome.map_err(PasswordChangeError::Auth)?;
        let verified = authenticator
            .verify_second_factor(principal, Some(old.clone()), code, &connection.login_client)
            .await;
        second_factor = verified.map_err(PasswordChangeError::Auth)?.second_factor;
    }

    change_password(connection, name, old, new, second_factor, choice).await
}

/// Changes the password of an account. `second_factor` is the one that the user has verified.
pub async fn change_password(
    connection: &Connection,
    name: &str,
    old: Zeroizing<String>,
    new: Zeroizing<String>,
    second_factor: Option<TotpId>,
    choice: PasswordChoice,
) -> Result<Principal, PasswordChangeError> {
    let partial = partial_certificate_auth(connection, name);
    let authenticator = &connection.service.node.authenticator;

    let mut pending = PendingLogin::new(connection, name);
    let changed = authenticator
        .change_password(
            name,
            old,
            new,
            PasswordChangeContext {
                choice,
                ..password_change_context(connection, partial.as_ref(), second_factor)
            },
        )
        .await;
    pending.complete();

    let changed = changed?;
    Ok(match (partial, &connection.certificate) {
        (Some(partial), _) => Principal {
            credential: Credential::Both(Box::new((partial.credential, changed.credential))),
            ..changed
        },
        (None, Some(certificate)) => changed.with_client_certificate(certificate),
        (None, None) => changed,
    })
}

/// Builds the context for a password change on this connection.
fn password_change_context<'a>(
    connection: &'a Connection,
    partial: Option<&'a Principal>,
    second_factor: Option<TotpId>,
) -> PasswordChangeContext<'a> {
    PasswordChangeContext {
        choice: PasswordChoice::default(),
        previous: partial,
        second_factor,
        service: &connection.service.name,
        peer: connection.peer,
        protocol: connection.protocol(),
    }
}

/// Derives the session slot ID from the account, service, peer address and credential.
///
/// When a load balancer spreads the requests of one client over several nodes, its sessions share this ID.
fn shared_slot_id(connection: &Connection, principal: &Principal) -> u128 {
    let account = principal.id();
    let credential = principal.credential.describe();
    let service = &connection.service.name;
    let peer_ip = connection.peer.ip().to_canonical();
    let input = format!("{account}\0{service}\0{peer_ip}\0{credential}");
    let digest = sha256(input.as_bytes());
    let mut prefix = [0; 16];
    prefix.copy_from_slice(&digest[..16]);
    u128::from_le_bytes(prefix)
}

/// Starts a session for an authenticated principal. The client's sessions on other nodes use the same `shared_slot`.
pub async fn start_session(
    connection: &Connection,
    principal: Principal,
    method: &'static str,
    shared_slot: u128,
) -> Result<SessionGuard, LoginError> {
    let service = &connection.service;
    let account = principal.account.clone();
    let request = LoginRequest {
        principal,
        peer: connection.peer,
        service: &service.name,
        settings: &connection.settings.spec,
        protocol: connection.protocol(),
        method,
        shared_slot: Some(shared_slot),
    };

    match service.node.start_session(request).await {
        Ok(registered) => Ok(SessionGuard::new(registered, service.node.clone())),
        Err(SessionStartError::Rejected(reason)) => Err(LoginError::Rejected(Reason::from(&reason))),
        Err(SessionStartError::TooManySessions(limit)) => {
            let login = FailedLogin {
                user: account.as_str(),
                peer: connection.peer,
                service: &service.name,
                protocol: connection.protocol(),
                method,
                certificate: None,
                key_fingerprint: None,
            };
            service
                .node
                .record_failed_login(&service.failed_login_log, &login, Reason::new(ReasonCode::Limit, limit));
            Err(LoginError::TooManySessions(limit.message()))
        }
    }
}
