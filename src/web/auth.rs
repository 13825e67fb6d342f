//! Who asks: the proof of a request becomes a session, by the same code and with the same events as everywhere.
//!
//! Proofs are judged by `auth`; sessions between requests are kept by `session_cache`.

use std::sync::Arc;

use argosy_auth::{AuthError, Beside, Joined, NotChanged, PasswordOutcome, password_policy, self_service};
use argosy_model::ids::Name;
use argosy_service::context::{FailedLogin, LoginRequest, SessionStartError};
use argosy_session::{Credential, Principal};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use zeroize::Zeroizing;

use super::connection::Connection;
use super::response::{self, Response};
use super::session_cache::{Mark, SessionGuard};

/// Why nobody was let in who did not wait for the answer.
const LEFT: &str = "the client hung up before its password was answered";

/// What a program shows with each request.
enum Shown {
    /// A name and a password (RFC 7617).
    Basic { user: String, password: Zeroizing<String> },
    /// A token of an account (RFC 6750), or one in the place of a password, for clients that know nothing else.
    Token {
        user: Option<String>,
        secret: Zeroizing<String>,
    },
}

/// Why there is no session.
pub enum NoSession {
    /// Nothing was shown.
    Nothing,
    /// What was shown is no proof, or is refused; why is for the journal.
    Refused,
    /// The proof was good and a limit was not: that is told.
    TooMany(&'static str),
    /// A cookie whose web session is over, or that never was one of ours.
    Over,
    /// A change that a page of somebody else has made the browser ask for.
    Forged,
    /// A page of one account asks, and this one has signed in with the same browser since.
    Other(Name),
}

impl NoSession {
    /// As an answer to a program or to a script of ours: a browser is not told to ask for a password by itself.
    pub fn to(&self, head: &http::request::Parts) -> Response {
        let mut answer = self.answer();
        if matches!(self, Self::Over) || head.headers.contains_key("sec-fetch-dest") {
            answer.headers_mut().remove(header::WWW_AUTHENTICATE);
        }
        answer
    }

    /// As an answer of the file API and of WebDAV.
    pub fn answer(&self) -> Response {
        let detail = match self {
            Self::TooMany(text) => {
                let mut answer = response::problem(StatusCode::TOO_MANY_REQUESTS, "too-many-sessions", text);
                response::set(&mut answer, header::RETRY_AFTER, "5");
                return answer;
            }
            Self::Forged => {
                let detail = "a change must be asked for by a page of this server; this one was not";
                return response::problem(StatusCode::FORBIDDEN, "cross-site", detail);
            }
            Self::Other(now) => {
                // No challenge: only pages say whose they are.
                return response::problem(StatusCode::UNAUTHORIZED, "other-account", &other_account(now));
            }
            Self::Over => "the web session is over; sign in again",
            Self::Nothing => "sign in with a name and a password (Basic) or with a token (Bearer)",
            Self::Refused => "the name or the proof is wrong or has ended, or the account may not sign in here",
        };
        let mut answer = response::problem(StatusCode::UNAUTHORIZED, "unauthorized", detail);
        let challenge = HeaderValue::from_static("Basic realm=\"argosy\", charset=\"UTF-8\"");
        answer.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        answer
    }
}

/// What a page is told that was made for another account than `now`, which has signed in with its browser since.
pub fn other_account(now: &Name) -> String {
    format!(
        "`{now}` has signed in with this browser since this page was opened, so nothing was changed. Open the page anew \
         to go on as `{now}`, or sign in again as before."
    )
}

/// What a request shows. Of two proofs none counts: a server before this one may have judged the other.
fn only_proof(headers: &HeaderMap) -> Option<&HeaderValue> {
    let mut shown = headers.get_all(header::AUTHORIZATION).iter();
    shown.next().filter(|_| shown.next().is_none())
}

/// The session of a request.
pub async fn session(connection: &Connection, headers: &HeaderMap) -> Result<Arc<SessionGuard>, NoSession> {
    if !headers.contains_key(header::AUTHORIZATION) {
        return Err(NoSession::Nothing);
    }
    let Some(shown) = only_proof(headers) else {
        return Err(NoSession::Refused);
    };
    let certificate = connection.certificate.as_ref();
    let fingerprint = certificate.map(|one| one.fingerprint_hex()).unwrap_or_default();
    let kept = &connection.service.kept;
    let mark = kept.mark(connection.peer, &[b"shown", shown.as_bytes(), fingerprint.as_bytes()]);
    if let Some(live) = going_on(connection, &mark) {
        connection.signed_in();
        return Ok(live);
    }
    let Some(shown) = read(shown) else {
        return Err(NoSession::Refused);
    };
    let _held = connection.hold();
    let _turn = kept.turn(&mark).await;
    if let Some(live) = going_on(connection, &mark) {
        connection.signed_in();
        return Ok(live);
    }
    let proven = match &shown {
        Shown::Basic { user, password } => Box::pin(prove(connection, user, password)).await,
        Shown::Token { user, secret } => by_token(connection, user.as_deref(), secret),
    };
    let proven = match proven {
        Ok(Proved::Enough(principal, method)) => {
            let shared = shared(connection, &principal);
            begin(connection, principal, method, shared).await
        }
        Ok(Proved::MustChange(reason)) => Err(Failed::Because(reason)),
        Err(error) => Err(Failed::Because(error.to_string())),
    };
    match proven {
        Ok(live) => {
            connection.signed_in();
            Ok(kept.keep(mark, live))
        }
        Err(Failed::TooMany(text)) => Err(NoSession::TooMany(text)),
        Err(Failed::Because(reason)) => {
            let (claimed, method) = match &shown {
                Shown::Basic { user, .. } => (&**user, "password"),
                Shown::Token { user, .. } => (user.as_deref().unwrap_or_default(), "token"),
            };
            refused_by(connection, claimed, method, reason);
            Err(NoSession::Refused)
        }
    }
}

/// The session with which who shows the same proof goes on.
fn going_on(connection: &Connection, mark: &Mark) -> Option<Arc<SessionGuard>> {
    let live = connection.service.kept.find(mark)?;
    let by_password = live.session().principal.credential.has_password();
    let over = by_password && must_change(connection, live.session().account());
    (!over).then_some(live)
}

/// Whether the password of an account lets in no more until it is changed, though it did a moment ago.
pub fn must_change(connection: &Connection, account: &Name) -> bool {
    let node = &connection.service.node;
    let view = (node.views)();
    let account = view.accounts.get(account);
    account.is_none_or(|account| password_policy::must_change(&view, &account, node.clock.now()).is_some())
}

/// Writes down that nobody was let in by a password.
pub fn refused(connection: &Connection, claimed: &str, reason: String) {
    refused_by(connection, claimed, "password", reason);
}

fn refused_by(connection: &Connection, claimed: &str, method: &'static str, reason: String) {
    connection.failed();
    let service = &connection.service;
    let claim = FailedLogin {
        user: claimed,
        peer: connection.peer,
        service: &service.name,
        protocol: connection.protocol(),
        method,
        // A token stands alone.
        certificate: connection.certificate.as_ref().filter(|_| method == "password"),
    };
    service.node.refused(&service.refused_logins, &claim, reason);
}

/// A password that is being judged for this name. Its request is dropped where the client hangs up before the answer: then
/// nobody was let in either.
struct Judging<'a> {
    connection: &'a Connection,
    claimed: &'a str,
    answered: bool,
}

impl<'a> Judging<'a> {
    fn new(connection: &'a Connection, claimed: &'a str) -> Self {
        Self {
            connection,
            claimed,
            answered: false,
        }
    }

    /// From here on it is told what came of it.
    fn answer(&mut self) {
        self.answered = true;
    }
}

impl Drop for Judging<'_> {
    fn drop(&mut self) {
        if !self.answered {
            refused(self.connection, self.claimed, LEFT.to_owned());
        }
    }
}

/// What a name and a password came to.
pub enum Proved {
    /// All that the account must prove, and by what.
    Enough(Principal, &'static str),
    /// It would be, but the password must be changed first; why may be shown.
    MustChange(String),
}

/// Why a session was not begun.
pub enum Failed {
    /// For the journal.
    Because(String),
    /// For the peer.
    TooMany(&'static str),
}

fn read(shown: &HeaderValue) -> Option<Shown> {
    let (scheme, encoded) = shown.to_str().ok()?.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        let secret = Zeroizing::new(encoded.trim().to_owned());
        let user = self_service::account_of(&secret).map(|name| name.to_string());
        return Some(Shown::Token { user, secret });
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = Zeroizing::new(STANDARD.decode(encoded.trim()).ok()?);
    // GNOME and other old clients send ISO 8859-1, whatever the challenge says.
    let text = Zeroizing::new(match std::str::from_utf8(&decoded) {
        Ok(text) => text.to_owned(),
        Err(_) => decoded.iter().copied().map(char::from).collect(),
    });
    let (user, password) = text.split_once(':')?;
    let (user, password) = (user.to_owned(), Zeroizing::new(password.to_owned()));
    Some(match self_service::account_of(&password) {
        Some(_) => Shown::Token {
            user: Some(user),
            secret: password,
        },
        None => Shown::Basic { user, password },
    })
}

/// The name and the password of a request by a program; `None`: it shows something else.
pub fn name_and_password(headers: &HeaderMap) -> Option<(String, Zeroizing<String>)> {
    match read(only_proof(headers)?)? {
        Shown::Basic { user, password } => Some((user, password)),
        Shown::Token { .. } => None,
    }
}

/// Judges a token; the certificate that the connection has shown must stay trusted beside it.
fn by_token(connection: &Connection, user: Option<&str>, secret: &str) -> Result<Proved, AuthError> {
    let service = &connection.service;
    let authenticator = &service.node.authenticator;
    let proven = authenticator.token(secret, user, &service.name, connection.peer.ip());
    let principal = proven?;
    Ok(Proved::Enough(
        match &connection.certificate {
            Some(certificate) => principal.within(certificate),
            None => principal,
        },
        "token",
    ))
}

/// Judges the certificate that the connection has shown, and the password; an empty one beside a certificate is none.
pub async fn prove(connection: &Connection, user: &str, password: &Zeroizing<String>) -> Result<Proved, AuthError> {
    let service = &connection.service;
    let (authenticator, from) = (&service.node.authenticator, connection.peer.ip());
    let mut before = None;
    if let Some(certificate) = &connection.certificate {
        let proven = authenticator.client_certificate(user, certificate, &service.name, from);
        let joined = proven.and_then(|principal| authenticator.join(None, principal, &service.name, from));
        match joined {
            Ok(Joined::Enough(principal)) => return Ok(Proved::Enough(principal, "certificate")),
            Ok(Joined::Partly(principal, _)) => before = Some(principal),
            Err(refused) if password.is_empty() => return Err(refused),
            // A certificate that lets nobody in by itself may stand beside a password.
            Err(_) => {}
        }
    }
    let method = if before.is_some() {
        "certificate+password"
    } else {
        "password"
    };
    let mut judging = Judging::new(connection, user);
    let proven = authenticator
        .prove_password(user, password.clone(), &service.name, from)
        .await;
    judging.answer();
    let proven = match proven? {
        PasswordOutcome::SignedIn(principal) => principal,
        PasswordOutcome::MustChange { principal, reason } => {
            let beside = beside(connection, before.as_ref());
            let may = authenticator.may_change(&principal, &beside);
            return may.map(|()| Proved::MustChange(reason));
        }
    };
    match authenticator.join(before.as_ref(), proven, &service.name, from) {
        Ok(Joined::Enough(principal)) => Ok(Proved::Enough(
            match &connection.certificate {
                Some(certificate) => principal.within(certificate),
                None => principal,
            },
            method,
        )),
        Ok(Joined::Partly(..)) => Err(AuthError::Incomplete),
        Err(refused) => Err(refused),
    }
}

/// What the certificate of the connection proves of the account besides a password.
fn before(connection: &Connection, user: &str) -> Option<Principal> {
    let certificate = connection.certificate.as_ref()?;
    let (service, from) = (&connection.service, connection.peer.ip());
    let authenticator = &service.node.authenticator;
    let proven = authenticator.client_certificate(user, certificate, &service.name, from);
    match authenticator.join(None, proven.ok()?, &service.name, from) {
        Ok(Joined::Partly(principal, _)) => Some(principal),
        Ok(Joined::Enough(_)) | Err(_) => None,
    }
}

/// Gives an account a new password.
pub async fn change_password(
    connection: &Connection,
    name: &str,
    old: Zeroizing<String>,
    new: Zeroizing<String>,
) -> Result<Principal, NotChanged> {
    let before = before(connection, name);
    let authenticator = &connection.service.node.authenticator;
    let mut judging = Judging::new(connection, name);
    let changed = authenticator
        .change_password(name, old, new, beside(connection, before.as_ref()))
        .await;
    judging.answer();
    let changed = changed?;
    Ok(match (before, &connection.certificate) {
        (Some(before), _) => Principal {
            account: changed.account,
            credential: Credential::Both(Box::new((before.credential, changed.credential))),
        },
        (None, Some(shown)) => changed.within(shown),
        (None, None) => changed,
    })
}

/// What comes with a password that is to be changed.
fn beside<'a>(connection: &'a Connection, before: Option<&'a Principal>) -> Beside<'a> {
    Beside {
        before,
        service: &connection.service.name,
        peer: connection.peer,
        protocol: connection.protocol(),
    }
}

/// What the sessions have in common that a program has on several nodes, where a balancer spreads its requests: the
/// account, what was proven, by which service, from which address.
fn shared(connection: &Connection, principal: &Principal) -> u128 {
    let (account, proof) = (&principal.account, principal.credential.shown());
    let (service, from) = (&connection.service.name, connection.peer.ip().to_canonical());
    let all = format!("{account}\0{service}\0{from}\0{proof}");
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, all.as_bytes());
    let mut first = [0; 16];
    first.copy_from_slice(&digest.as_ref()[..16]);
    u128::from_le_bytes(first)
}

/// Begins the session of who was proven; its client's sessions on other nodes have `shared` in common with it.
pub async fn begin(
    connection: &Connection,
    principal: Principal,
    method: &'static str,
    shared: u128,
) -> Result<SessionGuard, Failed> {
    let service = &connection.service;
    let arrival = LoginRequest {
        principal,
        peer: connection.peer,
        service: &service.name,
        settings: &connection.settings.spec,
        protocol: connection.protocol(),
        method,
        shared: Some(shared),
    };
    match service.node.begin(arrival).await {
        Ok(registered) => Ok(SessionGuard::new(registered, service.node.clone())),
        Err(SessionStartError::Refused(reason)) => Err(Failed::Because(reason.to_string())),
        Err(SessionStartError::TooMany(limit)) => Err(Failed::TooMany(limit.text())),
    }
}
