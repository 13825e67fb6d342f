//! Browser sessions, stored in a sealed cookie that any node can decrypt and validate, even without a quorum.
//!
//! The cookie records the account and the credentials it signed in with. They are revalidated on every request. `pages`
//! handles the forms, and `auth` handles the `Authorization` header.

use std::sync::Arc;

use argosy_auth::{AuthError, AuthProgress};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_net::tls::SharedSecret;
use argosy_service::locks::LockError;
use argosy_service::reason::{Reason, ReasonCode};
use argosy_session::{CloseReason, Credential, Principal, WebSessionId};
use aws_lc_rs::aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::request::Parts;
use http::{HeaderMap, Method, header};

use super::auth::{self, LoginError, RequestAuthError};
use super::connection::Connection;
use super::limits::MAX_COOKIE_BYTES;
use super::response::{self, Response};
use super::session_cache::{CacheKey, SessionGuard};
use super::uri::encode;

const KEY_CONTEXT: &[u8] = b"web session 1";
const NONCE_BYTES: usize = 12;
/// Header in which the scripts of a page send the percent-encoded name of the account that the page was rendered for.
const ACCOUNT_HEADER: &str = "argosy-account";

/// The role of the client certificate in the authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CertificateRole {
    /// The certificate authenticated the account.
    Credential,
    /// The certificate did not authenticate the account, but must remain trusted.
    Accompanying,
}

/// The contents of a session cookie.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebSession {
    /// Random 128-bit session ID.
    pub id: u128,
    /// The signed-in account.
    pub account: Name,
    /// Time of the sign-in.
    pub issued_at: UnixMillis,
    /// Expiry time.
    pub expires_at: UnixMillis,
    /// SHA-256 of the stored hash that the password matched.
    password: Option<[u8; 32]>,
    /// Role and fingerprint of the client certificate that must be presented with the cookie.
    certificate: Option<(CertificateRole, [u8; 32])>,
}

impl WebSession {
    /// Creates a web session that starts now. Returns `None` if the principal used a credential that browsers do not
    /// support, or if the random number generator fails.
    pub fn new(connection: &Connection, principal: &Principal) -> Option<Self> {
        let mut id = [0; 16];
        aws_lc_rs::rand::fill(&mut id).ok()?;
        let issued = connection.service.node.clock.now();
        let seconds = connection.http_settings().web_session.signed_millis() / 1000;
        let mut session = Self {
            id: u128::from_le_bytes(id),
            account: principal.account.clone(),
            issued_at: issued,
            expires_at: UnixMillis(issued.0.saturating_add(seconds * 1000)),
            password: None,
            certificate: None,
        };
        session.record_credential(&principal.credential).then_some(session)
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
            Credential::ClientCertificate(certificate) => {
                self.certificate = Some((CertificateRole::Credential, certificate.fingerprint))
            }
            Credential::WithClientCertificate(inner) => {
                self.certificate = Some((CertificateRole::Accompanying, inner.1.fingerprint));
                return self.record_credential(&inner.0);
            }
            Credential::Both(both) => return self.record_credential(&both.0) && self.record_credential(&both.1),
            Credential::Key { .. } | Credential::Certificate(_) | Credential::Token { .. } => return false,
        }
        true
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = self.id.to_be_bytes().to_vec();
        bytes.extend_from_slice(&self.issued_at.0.to_be_bytes());
        bytes.extend_from_slice(&self.expires_at.0.to_be_bytes());
        bytes.push(u8::from(self.password.is_some()));
        bytes.extend_from_slice(&self.password.unwrap_or_default());
        bytes.push(match self.certificate {
            None => 0,
            Some((CertificateRole::Credential, _)) => 1,
            Some((CertificateRole::Accompanying, _)) => 2,
        });
        bytes.extend_from_slice(&self.certificate.map(|(_, fingerprint)| fingerprint).unwrap_or_default());
        bytes.extend_from_slice(self.account.as_str().as_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, rest) = bytes.split_first_chunk::<16>()?;
        let (issued, rest) = rest.split_first_chunk::<8>()?;
        let (until, rest) = rest.split_first_chunk::<8>()?;
        let (has_password, rest) = rest.split_first()?;
        let (password, rest) = rest.split_first_chunk::<32>()?;
        let (role, rest) = rest.split_first()?;
        let (fingerprint, account) = rest.split_first_chunk::<32>()?;
        Some(Self {
            id: u128::from_be_bytes(*id),
            account: Name::parse(std::str::from_utf8(account).ok()?).ok()?,
            issued_at: UnixMillis(i64::from_be_bytes(*issued)),
            expires_at: UnixMillis(i64::from_be_bytes(*until)),
            password: (*has_password == 1).then_some(*password),
            certificate: match role {
                0 => None,
                1 => Some((CertificateRole::Credential, *fingerprint)),
                2 => Some((CertificateRole::Accompanying, *fingerprint)),
                _ => return None,
            },
        })
    }

    /// Encrypts the session into a cookie value that is valid only for this cluster and `service`. Returns `None` if
    /// this node does not have the key.
    fn seal(&self, secret: &SharedSecret, service: &Name) -> Option<String> {
        let mut body = self.encode();
        let nonce = cookie_key(secret)?
            .seal_in_place_append_tag(Aad::from(service.as_str().as_bytes()), &mut body)
            .ok()?;
        let mut sealed = nonce.as_ref().to_vec();
        sealed.extend_from_slice(&body);
        Some(URL_SAFE_NO_PAD.encode(sealed))
    }

    /// Decrypts a value produced by [`seal`](Self::seal).
    ///
    /// Cookies sealed with a previous data key are rejected, because a node that was removed from the cluster could
    /// have forged them.
    fn open(sealed: &str, secret: &SharedSecret, service: &Name) -> Option<Self> {
        if sealed.len() > MAX_COOKIE_BYTES {
            return None;
        }
        let sealed = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        let (nonce, body) = sealed.split_at_checked(NONCE_BYTES)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut body = body.to_vec();
        let plaintext = cookie_key(secret)?
            .open_in_place(nonce, Aad::from(service.as_str().as_bytes()), &mut body)
            .ok()?;
        Self::decode(plaintext)
    }

    /// Rebuilds the principal and revalidates its credentials.
    fn principal(&self, connection: &Connection) -> Result<Principal, AuthError> {
        let (service, peer_ip) = (&connection.service, connection.peer.ip());
        let authenticator = &service.node.authenticator;
        let presented = match (&self.certificate, &connection.certificate) {
            (None, presented) => presented.as_ref(),
            (Some((_, fingerprint)), Some(presented)) if presented.fingerprint == *fingerprint => Some(presented),
            (Some(_), _) => return Err(AuthError::SessionCertificateMissing),
        };
        let mut authenticated = None;
        if let (Some((CertificateRole::Credential, _)), Some(presented)) = (&self.certificate, presented) {
            let result =
                authenticator.authenticate_client_certificate(self.account.as_str(), presented, &service.name, peer_ip);
            authenticated = Some(result?);
        }
        if let Some(hash_digest) = self.password {
            let password = Principal {
                account: self.account.clone(),
                credential: Credential::Password { hash_digest },
            };
            authenticated =
                match authenticator.combine_credentials(authenticated.as_ref(), password, &service.name, peer_ip) {
                    Ok(AuthProgress::Complete(principal) | AuthProgress::Partial(principal, _)) => Some(principal),
                    Err(error) => return Err(error),
                };
        }
        let principal = authenticated.ok_or(AuthError::NoCredential)?;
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

fn cookie_key(secret: &SharedSecret) -> Option<RandomizedNonceKey> {
    RandomizedNonceKey::new(&AES_256_GCM, &secret(KEY_CONTEXT)?[..]).ok()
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
    let name = cookie_name(connection);
    let lines = headers.get_all(header::COOKIE).iter();
    let mut pairs = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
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
    let sealed = sealed.ok_or_else(|| rejected("this node does not have the cluster key yet"))?;
    let guard = auth::start_session(connection, principal.clone(), method, web.id).await?;
    connection.set_authenticated();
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
    let (service, node) = (&connection.service, &connection.service.node);
    let web = WebSession::open(sealed, &node.secret, &service.name).ok_or(RequestAuthError::SessionExpired)?;
    let seconds = u32::try_from(connection.http_settings().web_session.0.as_secs()).unwrap_or(u32::MAX);
    if web.is_expired(seconds, node.clock.now()) || node.sign_outs.is_signed_out(web.id) {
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
        .sign_out(web.id, web.account, web.expires_at)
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
        page_account.as_bytes() != encode(web.account.as_str().as_bytes()).as_bytes()
    };
    if headers.get(ACCOUNT_HEADER).is_some_and(is_other) {
        return Err(RequestAuthError::OtherAccount(web.account));
    }
    if web.password.is_some() && auth::must_change_password(connection, &web.account) {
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
    let principal = web
        .principal(connection)
        .map_err(|_| RequestAuthError::SessionExpired)?;
    let result = auth::start_session(connection, principal, "web session", web.id).await;
    let started = result.map_err(|error| match error {
        LoginError::TooManySessions(text) => RequestAuthError::TooManySessions(text),
        LoginError::Rejected(_) => RequestAuthError::SessionExpired,
    })?;
    connection.set_authenticated();
    started.session().set_web_session(web.web_id());
    let guard = sessions.insert(cache_key, started);
    Ok((web, guard))
}

/// Returns the session that this node has cached for a cookie, if any, after revalidating it.
fn cached_session(
    connection: &Connection,
    cache_key: &CacheKey,
) -> Result<Option<Arc<SessionGuard>>, RequestAuthError> {
    let (service, node) = (&connection.service, &connection.service.node);
    let Some(guard) = service.sessions.get(cache_key) else {
        return Ok(None);
    };
    if let Err(reason) = node.authenticator.validate_new_session(guard.session(), &node.name) {
        guard.session().close(reason);
        return Err(RequestAuthError::SessionExpired);
    }
    connection.set_authenticated();
    Ok(Some(guard))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_session() -> WebSession {
        WebSession {
            id: 5,
            account: Name::parse("alice").unwrap(),
            issued_at: UnixMillis(1_000_000),
            expires_at: UnixMillis(4_600_000),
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
