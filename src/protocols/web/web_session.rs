//! Browser sessions, stored in a sealed cookie that any node can decrypt and validate, even without a quorum.
//!
//! The cookie records the account and the credentials it signed in with. They are revalidated on every request. `pages`
//! handles the forms, and `auth` handles the `Authorization` header.

use std::sync::Arc;

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_auth::{AuthError, AuthProgress};
use argosy_model::catalog::{ObjectId, TotpId, View};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::{AccountId, ExternalIdentity};
use argosy_model::ids::Name;
use argosy_net::sealed::{self, SealError};
use argosy_net::tls::SharedSecret;
use argosy_protocol_core::locks::LockError;
use argosy_session::{CloseReason, Credential, Principal, WebSessionId};
use argosy_util::crypto::random;
use argosy_util::http::find_cookie;
use argosy_util::percent::encode_path;
use argosy_util::span;
use futures_util::FutureExt;
use http::request::Parts;
use http::{HeaderMap, Method, header};
use serde::{Deserialize, Serialize};

use super::auth::{self, LoginError, RequestAuthError};
use super::connection::Connection;
use super::response::{self, Response};
use super::session_cache::{CacheKey, SessionGuard};

/// Header in which the scripts of a page send the percent-encoded name of the account that the page was rendered for.
const ACCOUNT_HEADER: &str = "argosy-account";

/// The role of the client certificate in the authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum CertificateRole {
    /// The certificate authenticated the account.
    Credential,
    /// The certificate did not authenticate the account, but must remain trusted.
    Accompanying,
}

/// The contents of a session cookie.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebSession {
    /// Random 128-bit session ID.
    pub id: u128,
    /// The signed-in account.
    pub account: Name,
    /// The account or provider at the time of the sign-in. One that is deleted and restored has another ID.
    object_id: Option<ObjectId>,
    /// The identity of an external user at the time of the sign-in.
    external: Option<Box<ExternalIdentity>>,
    /// The second factor that was verified.
    second_factor: Option<TotpId>,
    /// Whether the credential was a single sign-on.
    single_sign_on: bool,
    /// Time of the sign-in.
    pub issued_at: UnixMillis,
    /// Expiry time.
    pub expires_at: UnixMillis,
    /// SHA-256 of the stored hash that the password matched.
    password: Option<[u8; 32]>,
    /// The temporary credential that the password belongs to.
    temporary: Option<Name>,
    /// Role and fingerprint of the client certificate that must be presented with the cookie.
    certificate: Option<(CertificateRole, [u8; 32])>,
}

impl WebSession {
    /// Creates a web session that starts now. Returns `None` if the principal used a credential that browsers do not
    /// support, or if the random number generator fails.
    pub fn new(connection: &Connection, principal: &Principal) -> Option<Self> {
        let id = random::<16>().ok()?;

        // Changing the second factor issues a new cookie, which must not outlast what the provider has confirmed.
        let now = connection.service.node.clock.now();
        let issued = principal
            .external
            .as_ref()
            .map_or(now, |identity| identity.checked_at.min(now));
        let seconds = connection.http_settings().web_session_lifetime.signed_millis() / 1000;

        let mut session = Self {
            id: u128::from_le_bytes(id),
            account: principal.account.clone(),
            object_id: None,
            external: principal.external.as_deref().cloned().map(Box::new),
            second_factor: principal.second_factor,
            single_sign_on: false,
            issued_at: issued,
            expires_at: UnixMillis(issued.0.saturating_add(seconds * 1000)),
            password: None,
            temporary: None,
            certificate: None,
        };

        let view = (connection.service.node.views)();
        session.object_id = session.current_object_id(&view);
        // A session with a longer lifetime may have set the cutoff. `is_expired` still applies the configured one.
        if let Some(cutoff) = view.ephemeral.signed_out_until(&session.account_id()) {
            session.expires_at = session.expires_at.max(UnixMillis(cutoff.0.saturating_add(1)));
        }

        session.record_credential(&principal.credential).then_some(session)
    }

    fn account_id(&self) -> AccountId {
        let external = self.external.as_ref().map(|identity| identity.id());
        external.unwrap_or_else(|| self.account.clone().into())
    }

    fn current_object_id(&self, view: &View) -> Option<ObjectId> {
        view.id_of(&self.account_id().object_key())
    }

    fn web_id(&self) -> WebSessionId {
        WebSessionId {
            id: self.id,
            until: self.expires_at,
        }
    }

    fn record_credential(&mut self, credential: &Credential) -> bool {
        match credential {
            Credential::Password { hash_digest } => self.password = Some(*hash_digest),
            Credential::SingleSignOn => self.single_sign_on = true,
            Credential::ClientCertificate(certificate) => {
                self.certificate = Some((CertificateRole::Credential, certificate.fingerprint))
            }
            Credential::WithClientCertificate(inner) => {
                self.certificate = Some((CertificateRole::Accompanying, inner.1.fingerprint));
                return self.record_credential(&inner.0);
            }
            Credential::Temporary(temporary) => {
                self.temporary = Some(temporary.0.clone());
                return self.record_credential(&temporary.1);
            }
            Credential::Both(both) => return self.record_credential(&both.0) && self.record_credential(&both.1),
            Credential::Key { .. }
            | Credential::Certificate(_)
            | Credential::Token { .. }
            | Credential::Share(_)
            | Credential::As2(_) => {
                return false;
            }
        }

        true
    }

    /// Encrypts the session into a cookie value that is valid only for this cluster and `service`.
    fn seal(&self, secret: &SharedSecret, service: &Name) -> Result<String, SealError> {
        sealed::seal(secret, &cookie_purpose(service), self)
    }

    /// Decrypts a value produced by [`seal`](Self::seal).
    fn open(value: &str, secret: &SharedSecret, service: &Name) -> Option<Self> {
        sealed::open(secret, &cookie_purpose(service), value)
    }

    /// Rebuilds the principal and revalidates its credentials.
    pub fn principal(&self, connection: &Connection) -> Result<Principal, AuthError> {
        let service = &connection.service;
        let peer_ip = connection.peer.ip();
        let authenticator = &service.node.authenticator;

        let presented = match (&self.certificate, &connection.certificate) {
            (None, presented) => presented.as_ref(),
            (Some((_, fingerprint)), Some(presented)) if presented.fingerprint == *fingerprint => Some(presented),
            (Some(_), _) => return Err(AuthError::SessionCertificateMissing),
        };

        let password = self.password.map(|hash_digest| Credential::Password { hash_digest });
        let password = password.map(|password| match &self.temporary {
            Some(name) => Credential::Temporary(Box::new((name.clone(), password))),
            None => password,
        });

        let is_credential = matches!(self.certificate, Some((CertificateRole::Credential, _)));
        let certificate = if is_credential { presented.cloned() } else { None };
        let credential = match (certificate.map(Credential::ClientCertificate), password) {
            (Some(certificate), Some(password)) => Credential::Both(Box::new((certificate, password))),
            (Some(credential), None) | (None, Some(credential)) => credential,
            (None, None) if self.single_sign_on => Credential::SingleSignOn,
            (None, None) => return Err(AuthError::NoCredential),
        };

        let principal = Principal {
            account: self.account.clone(),
            external: self.external.clone().map(Arc::from),
            credential,
            second_factor: self.second_factor,
        };

        let AuthProgress::Complete(principal) =
            authenticator.combine_credentials(None, principal, &service.name, peer_ip)?
        else {
            return Err(AuthError::Incomplete);
        };

        Ok(match presented {
            Some(presented) => principal.with_client_certificate(presented),
            None => principal,
        })
    }

    /// Returns `true` if the session has passed its own expiry time or the currently configured lifetime.
    fn is_expired(&self, lifetime_seconds: u32, now: UnixMillis) -> bool {
        let configured_expiry = self.issued_at.0.saturating_add(i64::from(lifetime_seconds) * 1000);
        now >= self.expires_at || now.0 >= configured_expiry
    }
}

fn cookie_purpose(service: &Name) -> String {
    format!("web session/{service}")
}

/// Returns the cookie name. Over TLS, the `__Host-` prefix stops other hosts and paths from setting the cookie.
fn cookie_name(connection: &Connection) -> &'static str {
    if connection.is_secure() {
        "__Host-argosy"
    } else {
        "argosy"
    }
}

/// Returns the value of the session cookie.
fn cookie<'a>(connection: &Connection, headers: &'a HeaderMap) -> Option<&'a str> {
    find_cookie(headers, cookie_name(connection))
}

/// Returns `true` if the request has a session cookie and no `Authorization` header.
pub fn uses_cookie(connection: &Connection, headers: &HeaderMap) -> bool {
    !headers.contains_key(header::AUTHORIZATION) && cookie(connection, headers).is_some()
}

/// Starts a web session for an authenticated principal through the regular session start, and sets the cookie on
/// `response`.
pub async fn start(
    connection: &Connection,
    principal: &Principal,
    method: &'static str,
    response: &mut Response,
) -> Result<(), LoginError> {
    let rejected = |text: &str| LoginError::Rejected(Reason::new(ReasonCode::Unavailable, text));
    let service = &connection.service;
    let web = WebSession::new(connection, principal);
    let web = web.ok_or_else(|| rejected("cannot start a web session with this credential"))?;
    let sealed = web.seal(&service.node.secret, &service.name);
    let sealed = sealed.map_err(|error| rejected(&error.to_string()))?;
    let guard = auth::start_session(connection, principal.clone(), method, web.id).await?;
    connection.set_authenticated(guard.session());
    let cache_key = cookie_cache_key(connection, &sealed);
    guard.session().set_web_session(web.web_id());
    service.sessions.insert(cache_key, guard);
    let seconds = web.expires_at.0.saturating_sub(web.issued_at.0) / 1000;
    set_cookie(connection, &sealed, seconds, response);
    Ok(())
}

/// Computes the session cache key for a cookie.
fn cookie_cache_key(connection: &Connection, sealed: &str) -> CacheKey {
    let fingerprint = connection
        .certificate
        .as_ref()
        .map(|certificate| certificate.fingerprint_hex());
    let fingerprint = fingerprint.unwrap_or_default();
    let parts = [&b"cookie"[..], sealed.as_bytes(), fingerprint.as_bytes()];
    connection.service.sessions.key_for(connection.peer, &parts)
}

/// Tells the browser to delete the session cookie.
pub fn clear_cookie(connection: &Connection, response: &mut Response) {
    set_cookie(connection, "", 0, response);
}

fn set_cookie(connection: &Connection, value: &str, seconds: i64, response: &mut Response) {
    let secure = if connection.is_secure() { "; Secure" } else { "" };
    let name = cookie_name(connection);
    let cookie = format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    response::set_header(response, header::SET_COOKIE, &cookie);
}

/// Returns `true` if the browser reports that the request came from a page of this server.
///
/// Relies on `Sec-Fetch-Site`. Browsers omit that header over plain HTTP, in which case `Origin` must match the scheme
/// and host of the request.
pub fn is_same_origin(connection: &Connection, head: &Parts) -> bool {
    let header_value = |name: &str| head.headers.get(name).map(http::HeaderValue::as_bytes);
    if let Some(site) = header_value("sec-fetch-site") {
        return site == b"same-origin";
    }
    let host = match head.uri.authority() {
        Some(authority) => Some(authority.as_str().as_bytes()),
        None => header_value("host"),
    };
    let (Some(origin), Some(host)) = (header_value("origin"), host) else {
        return false;
    };
    let scheme = format!("{}://", connection.protocol());
    origin
        .strip_prefix(scheme.as_bytes())
        .is_some_and(|origin_host| origin_host.eq_ignore_ascii_case(host))
}

/// Returns `true` if the method is read-only.
pub fn is_safe_method(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Returns `true` if another site made the browser send a modifying request.
///
/// A browser that has cached Basic credentials attaches them regardless of which site caused the request.
pub fn is_cross_site_write(connection: &Connection, head: &Parts) -> bool {
    let cross_site = match head.headers.get("sec-fetch-site") {
        Some(site) => !matches!(site.as_bytes(), b"same-origin" | b"none"),
        // Over plain HTTP, browsers send only `Origin`. Other clients send neither header.
        None => head.headers.contains_key(header::ORIGIN) && !is_same_origin(connection, head),
    };
    cross_site && !is_safe_method(&head.method)
}

/// Authenticates a request by its session cookie or `Authorization` header, rejecting cross-site writes.
pub async fn authenticate(connection: &Connection, head: &Parts) -> Result<Arc<SessionGuard>, RequestAuthError> {
    if !uses_cookie(connection, &head.headers) {
        if is_cross_site_write(connection, head) {
            return Err(RequestAuthError::CrossSite);
        }
        return auth::authenticate(connection, &head.headers).await;
    }
    if !is_safe_method(&head.method) && !is_same_origin(connection, head) {
        return Err(RequestAuthError::CrossSite);
    }
    authenticate_cookie(connection, &head.headers)
        .await
        .map(|(_, guard)| guard)
}

/// Returns the web session and the raw cookie value if the cookie is valid and the session has not ended.
fn open_cookie<'a>(connection: &Connection, headers: &'a HeaderMap) -> Result<(WebSession, &'a str), RequestAuthError> {
    let sealed = cookie(connection, headers).ok_or(RequestAuthError::NoCredentials)?;
    let service = &connection.service;
    let node = &connection.service.node;
    let web = WebSession::open(sealed, &node.secret, &service.name).ok_or(RequestAuthError::SessionExpired)?;
    let seconds = u32::try_from(connection.http_settings().web_session_lifetime.0.as_secs()).unwrap_or(u32::MAX);
    let is_replaced = web
        .current_object_id(&(node.views)())
        .is_some_and(|id| Some(id) != web.object_id);
    if is_replaced || web.is_expired(seconds, node.clock.now()) || node.is_signed_out(&web.account_id(), web.web_id()) {
        if let Some(guard) = service.sessions.get(&cookie_cache_key(connection, sealed)) {
            guard.session().close(CloseReason::SignedOut);
        }
        return Err(RequestAuthError::SessionExpired);
    }
    Ok((web, sealed))
}

/// Signs out the cookie's web session on all nodes. After an error, it is unknown whether all nodes have ended the
/// session.
pub async fn sign_out(connection: &Connection, headers: &HeaderMap) -> Result<(), LockError> {
    let Ok((web, sealed)) = open_cookie(connection, headers) else {
        return Ok(());
    };
    let service = &connection.service;
    let result = service
        .node
        .sign_outs
        .sign_out(web.id, web.account_id(), web.expires_at)
        .await;
    if let Some(guard) = service.sessions.get(&cookie_cache_key(connection, sealed)) {
        guard.session().close(CloseReason::SignedOut);
    }
    result
}

/// Authenticates a request by its session cookie.
///
/// Rejects requests from a page that was rendered for a different account, because its uploads would go to the wrong
/// account.
pub async fn authenticate_cookie(
    connection: &Connection,
    headers: &HeaderMap,
) -> Result<(WebSession, Arc<SessionGuard>), RequestAuthError> {
    let (web, sealed) = open_cookie(connection, headers)?;

    let is_other = |page_account: &http::HeaderValue| {
        page_account.as_bytes() != encode_path(web.account.as_str().as_bytes()).as_bytes()
    };
    if headers.get(ACCOUNT_HEADER).is_some_and(is_other) {
        return Err(RequestAuthError::OtherAccount(web.account));
    }

    if web.password.is_some() && web.temporary.is_none() && auth::must_change_password(connection, &web.account_id()) {
        return Err(RequestAuthError::SessionExpired);
    }

    let sessions = &connection.service.sessions;
    let cache_key = cookie_cache_key(connection, sealed);
    if let Some(guard) = cached_session(connection, &cache_key)? {
        return Ok((web, guard));
    }

    // Concurrent requests from one browser must start only one session.
    let _login_lock = sessions.lock_login(&cache_key).await;
    if let Some(guard) = cached_session(connection, &cache_key)? {
        return Ok((web, guard));
    }

    let mut current = web.clone();
    if let Some(identity) = &mut current.external {
        let rechecked = connection.service.node.authenticator.recheck(identity).boxed().await;
        **identity = rechecked.map_err(|_| RequestAuthError::SessionExpired)?;
    }

    let principal = current
        .principal(connection)
        .map_err(|_| RequestAuthError::SessionExpired)?;
    let result = auth::start_session(connection, principal, "web session", web.id).await;
    let started = result.map_err(|error| match error {
        LoginError::TooManySessions(text) => RequestAuthError::TooManySessions(text),
        LoginError::Rejected(_) => RequestAuthError::SessionExpired,
    })?;

    connection.set_authenticated(started.session());
    started.session().set_web_session(web.web_id());
    let guard = sessions.insert(cache_key, started);
    Ok((web, guard))
}

/// Returns the session that this node has cached for a cookie, if any, after revalidating it.
fn cached_session(
    connection: &Connection,
    cache_key: &CacheKey,
) -> Result<Option<Arc<SessionGuard>>, RequestAuthError> {
    let service = &connection.service;
    let node = &connection.service.node;
    let Some(guard) = service.sessions.get(cache_key) else {
        return Ok(None);
    };
    if let Err(reason) = node.authenticator.validate_new_session(guard.session(), &node.name) {
        guard.session().close(reason);
        return Err(RequestAuthError::SessionExpired);
    }
    connection.set_authenticated(guard.session());
    span::record_session(&guard.session().id);
    Ok(Some(guard))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_session() -> WebSession {
        WebSession {
            id: 5,
            object_id: None,
            account: Name::parse("alice").unwrap(),
            external: Some(Box::new(ExternalIdentity::new(
                Name::parse("corp").unwrap(),
                Name::parse("alice").unwrap(),
                UnixMillis(1_000_000),
            ))),
            second_factor: Some(TotpId([5; 8])),
            single_sign_on: false,
            issued_at: UnixMillis(1_000_000),
            expires_at: UnixMillis(4_600_000),
            temporary: None,
            password: Some([3; 32]),
            certificate: Some((CertificateRole::Accompanying, [4; 32])),
        }
    }

    fn secret(byte: u8) -> SharedSecret {
        Arc::new(move |_| Some(zeroize::Zeroizing::new([byte; 32])))
    }

    #[test]
    fn cookie_opens_only_unmodified_with_same_key_and_service() {
        let service = Name::parse("web").unwrap();
        let sealed = sample_session().seal(&secret(1), &service).unwrap();
        assert_eq!(WebSession::open(&sealed, &secret(1), &service), Some(sample_session()));
        assert_eq!(WebSession::open(&sealed, &secret(2), &service), None, "another key");
        let other = Name::parse("other").unwrap();
        assert_eq!(WebSession::open(&sealed, &secret(1), &other), None, "another service");
        assert_ne!(sample_session().seal(&secret(1), &service).unwrap(), sealed);
        let absent: SharedSecret = Arc::new(|_| None);
        assert_eq!(WebSession::open(&sealed, &absent, &service), None);
        for index in 0..sealed.len() {
            let mut changed = sealed.clone().into_bytes();
            changed[index] = if changed[index] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(changed).unwrap();
            assert_eq!(WebSession::open(&changed, &secret(1), &service), None, "byte {index}");
        }
        assert_eq!(WebSession::open(&"A".repeat(100_000), &secret(1), &service), None);
        assert_eq!(WebSession::open("", &secret(1), &service), None);
    }

    #[test]
    fn expires_by_own_time_or_current_lifetime() {
        for (seconds, now, expired) in [
            (3600, 1_000_000, false),
            (3600, 4_599_999, false),
            (3600, 4_600_000, true),
            (60, 1_059_999, false),
            (60, 1_060_000, true),
            (100_000, 4_600_000, true),
        ] {
            assert_eq!(
                sample_session().is_expired(seconds, UnixMillis(now)),
                expired,
                "{seconds} {now}"
            );
        }
    }
}
