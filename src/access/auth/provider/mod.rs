//! The interface to identity providers. `argosy-identity` implements it for LDAP, HTTP, OpenID Connect and RADIUS.

mod client;
mod input;
mod monitor;

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

pub use argosy_events::ReasonCode;
pub use argosy_model::identity::ExternalIdentity;
use argosy_model::ids::Name;
use argosy_model::x509::ClientCertificate;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub use self::client::{ProviderClient, ProviderFactory, Providers};
pub(crate) use self::input::is_sendable_name;
pub use self::input::is_sendable_password;
pub use self::monitor::ProviderMonitor;
use crate::limits::MAX_TRACE_STEPS;

/// The result of a call to a [`Provider`].
pub type ProviderFuture<'a, T> = BoxFuture<'a, Result<T, ProviderError>>;

/// A client for one identity provider. Each node builds its own, and builds it again when the spec changes.
///
/// The caller limits the duration and the number of concurrent calls, so every future must be safe to drop. The caller
/// also rejects empty passwords, invalid names and the names of local accounts, and applies `allowed_groups`.
pub trait Provider: Send + Sync {
    /// Verifies a credential.
    ///
    /// An SSH key is passed here only if [`look_up`](Self::look_up) is unsupported. The client may not have proved yet
    /// that it holds the private key.
    fn authenticate<'a>(
        &'a self,
        _attempt: &'a LoginAttempt,
        _trace: &'a Trace,
    ) -> ProviderFuture<'a, ExternalIdentity> {
        unsupported()
    }

    /// Reads a user's entry without a credential. `username` is a name that a client sent or a canonical name.
    ///
    /// Must fail with [`ProviderError::Denied`] if the user is disabled, locked or expired.
    fn look_up<'a>(&'a self, _username: &'a str, _trace: &'a Trace) -> ProviderFuture<'a, DirectoryEntry> {
        unsupported()
    }

    /// Replaces the password of a user for whom [`authenticate`](Self::authenticate) has failed with
    /// [`ProviderError::PasswordExpired`]. Returns `false` if the provider's policy refuses the new one.
    fn change_password<'a>(&'a self, _username: &'a str, _old: &'a str, _new: &'a str) -> ProviderFuture<'a, bool> {
        unsupported()
    }

    /// Checks that the provider is reachable and accepts this node, without naming a user.
    fn check<'a>(&'a self, _trace: &'a Trace) -> ProviderFuture<'a, ()> {
        unsupported()
    }

    /// Starts a single sign-on. Returns the URL to redirect the browser to, and the state to keep until the callback.
    fn begin_sign_on<'a>(&'a self, _redirect_uri: &'a str) -> ProviderFuture<'a, (String, PendingSignOn)> {
        unsupported()
    }

    /// Completes a single sign-on, given the query string of the callback.
    fn finish_sign_on<'a>(
        &'a self,
        _pending: PendingSignOn,
        _callback_query: &'a str,
    ) -> ProviderFuture<'a, ExternalIdentity> {
        unsupported()
    }
}

fn unsupported<'a, T>() -> ProviderFuture<'a, T> {
    Box::pin(async { Err(ProviderError::Unsupported) })
}

/// A credential that a client presented, and the client's connection.
#[derive(Clone)]
pub struct LoginAttempt {
    /// The name as the client sent it, which may be `DOMAIN\user` or `user@domain`.
    pub username: String,
    /// The credential.
    pub credential: LoginCredential,
    /// The challenge to which the password is the response.
    pub challenge: Option<Challenge>,
    /// The protocol: `sftp` (for all of SSH), `ftp`, `ftps`, `http`, `https` or `admin`.
    pub protocol: &'static str,
    /// The service that the client connected to.
    pub service: Name,
    /// The client's address and port.
    pub peer: SocketAddr,
}

impl LoginAttempt {
    /// Returns whether the password is the response to a challenge that allows a blank one.
    pub(crate) fn allows_blank(&self) -> bool {
        self.challenge.as_ref().is_some_and(Challenge::allows_blank)
    }
}

/// The credential of a [`LoginAttempt`].
#[derive(Clone)]
pub enum LoginCredential {
    /// A password, which is never empty, or the response to a challenge.
    Password(Zeroizing<String>),
    /// An SSH public key.
    SshKey {
        /// The key as `algorithm base64`.
        key: String,
        /// The fingerprint (`SHA256:...`).
        fingerprint: String,
    },
    /// A TLS client certificate that the service trusts.
    ClientCertificate(Arc<ClientCertificate>),
}

/// A question that the user must answer before a provider decides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// The question, on one line and without hidden characters.
    pub text: String,
    /// The server that asked and must get the response. `None` if no server has been contacted yet.
    pub server: Option<SocketAddr>,
    /// What that server needs to continue. The client must not see it.
    pub state: Vec<u8>,
    /// The number of the server's challenges in this login so far.
    pub round: u8,
}

impl Challenge {
    /// Returns whether the response may be blank, as to "press Enter". Without its state, a server would take the
    /// response for the password of a new login.
    pub fn allows_blank(&self) -> bool {
        !self.state.is_empty()
    }
}

/// What a directory holds about a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The user.
    pub identity: ExternalIdentity,
    /// The user's SSH public keys in OpenSSH format. The caller ignores those that it cannot parse.
    pub keys: Vec<String>,
}

/// The secrets of a single sign-on in progress. The caller seals them into a cookie, so that any node can handle the
/// callback.
#[derive(Clone, Serialize, Deserialize)]
pub struct PendingSignOn {
    /// The `state` parameter.
    pub state: String,
    /// The `nonce` that the ID token must contain.
    pub nonce: String,
    /// The PKCE code verifier (RFC 7636).
    pub code_verifier: String,
    /// The `redirect_uri` of the authorization request.
    pub redirect_uri: String,
}

/// The reason why a provider did not accept a user. It is recorded in the journal and never sent to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// The provider does not know the name. The next provider is tried.
    #[error("no such user")]
    UnknownUser,
    /// The provider cannot perform this operation or verify this type of credential. The next provider is tried.
    #[error("the provider does not support this operation")]
    Unsupported,
    /// The provider knows the user and refuses. A refused password counts towards lockout.
    #[error("{reason}")]
    Denied {
        /// The event's reason code.
        code: ReasonCode,
        /// The event's reason.
        reason: String,
        /// The canonical name, if it is known.
        username: Option<Name>,
    },
    /// The provider needs the answer to a question.
    #[error("the user must answer \"{}\", which only SSH keyboard-interactive and the web client can ask", .0.text)]
    Challenge(Box<Challenge>),
    /// The password is correct, but must be changed with [`Provider::change_password`].
    #[error("the password must be changed in the directory")]
    PasswordExpired(Box<ExternalIdentity>),
    /// The provider is unreachable, misconfigured or sent a malformed response. The attempt does not count towards
    /// lockout, and no other provider is tried.
    #[error("{0}")]
    Unavailable(String),
}

impl ProviderError {
    /// Creates [`Denied`](Self::Denied).
    pub fn denied(code: ReasonCode, reason: impl Display, username: Option<Name>) -> Self {
        Self::Denied {
            code,
            reason: reason.to_string(),
            username,
        }
    }

    /// Creates [`Unavailable`](Self::Unavailable).
    pub fn unavailable(reason: impl Display) -> Self {
        Self::Unavailable(reason.to_string())
    }
}

/// The steps of a call, for `argosy identity-provider test`. The default value records nothing.
#[derive(Debug, Default)]
pub struct Trace(Option<Mutex<Vec<String>>>);

impl Trace {
    /// Creates a trace that records its steps.
    pub fn recording() -> Self {
        Self(Some(Mutex::default()))
    }

    /// Records a step, such as `connected to ldaps://dc1.example.com`. It must not contain a secret.
    pub fn step(&self, text: impl Display) {
        let steps = self.0.as_ref().map(Mutex::lock);
        if let Some(mut steps) = steps.filter(|steps| steps.len() < MAX_TRACE_STEPS) {
            steps.push(text.to_string());
        }
    }

    /// Returns the recorded steps.
    pub fn into_steps(self) -> Vec<String> {
        self.0.map(Mutex::into_inner).unwrap_or_default()
    }
}
