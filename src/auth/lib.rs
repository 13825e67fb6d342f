//! Credentials, password policy and lockout.
//!
//! [`Authenticator`] turns a credential into a principal, and checks later that the credential is still valid. The
//! reason for a failed login is recorded in the journal and is not sent to the client.

mod bounded_map;
mod certificates;
mod client_certificates;
pub mod host_identity;
mod hours;
pub mod keys;
pub mod limits;
pub mod lockout;
mod methods;
pub mod password;
mod password_cache;
pub mod password_change;
pub mod password_policy;
mod pool;
pub mod revalidate;
pub mod self_service;
pub mod ssh_algorithms;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argosy_model::catalog::{AgeSource, RequiredAuth, View, ViewSource};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_session::{Credential, Principal};
use parking_lot::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

pub use certificates::SshSignatureError;
pub use host_identity::{HostIdentity, host_certificate_end, parse_host_certificate};
pub use hours::HoursError;
pub use keys::{generate_host_key, parse_public_key, parse_users_key};
pub use lockout::bans::{Bans, LatestBans};
pub use methods::{Joined, Missing};
pub use password::hash_password;
pub use password_change::{Beside, ChangeOwnAccount, NotChanged, NotWritten, OwnChange, PasswordOutcome};
pub use revalidate::{judge_among, revalidate_session};
pub use self_service::{NewKey, NewToken, SelfServiceError};

use bounded_map::Table;
use lockout::throttle::{Alone, Leader, Lockout, Proof, Throttle};
use password_cache::Verified;
use pool::{Answer, Pool};

/// The reason for a failed authentication. It is logged, but never sent to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AuthError {
    #[error("too many verifications wait; the try was not looked at")]
    Busy,
    #[error("{0}")]
    Stale(String),
    #[error(transparent)]
    Random(password::RandomError),
    #[error("{0}")]
    SessionClosed(argosy_session::CloseReason),
    #[error("the connection is ending")]
    ConnectionClosing,
    #[error("the password could not be changed: {0}")]
    PasswordChangeFailed(String),
    #[error("{0}")]
    Throttled(String),
    #[error("{0}")]
    MustChangePassword(String),
    #[error("the server failed to judge the password")]
    VerificationFailed,
    #[error("there is no such account")]
    UnknownAccount,
    #[error("the account has no password")]
    NoPassword,
    #[error("the password was changed during the login")]
    PasswordChangedDuringLogin,
    #[error("the password is wrong")]
    WrongPassword,
    #[error("the account signs in by key, passwords are not looked at")]
    PasswordNotAllowed,
    #[error("the account is disabled")]
    AccountDisabled,
    #[error("the account has expired")]
    AccountExpired,
    #[error("the account may not be used from {0}")]
    AccountNetwork(IpAddr),
    #[error("the account may not be used now: {0}")]
    AccountHours(#[source] HoursError),
    #[error("nobody has used the account for over {0} days; changing it makes it usable again")]
    AccountInactive(i64),
    #[error("the service may not be used from {0}")]
    ServiceNetwork(IpAddr),
    #[error("the service may not be used now: {0}")]
    ServiceHours(#[source] HoursError),
    #[error("the service is not for this account")]
    ServiceNotAllowed,
    #[error("the account asks for a password and a key")]
    PasswordAndKeyRequired,
    #[error("the account asks for a password")]
    PasswordRequired,
    #[error("the account asks for a key")]
    KeyRequired,
    #[error("the password was removed")]
    PasswordRemoved,
    #[error("the password was changed")]
    PasswordChanged,
    #[error("the key does not let this account in: {0}")]
    UnknownKey(String),
    #[error("the key has expired: {0}")]
    KeyExpired(String),
    #[error("the service takes no DSA keys")]
    DsaNotAllowed,
    #[error("the token was deleted")]
    TokenDeleted,
    #[error("the token has expired")]
    TokenExpired,
    #[error("the certificate is a host's, not a user's")]
    HostCertificate,
    #[error("the certificate {0}")]
    CertificateSignature(#[source] SshSignatureError),
    #[error("of the certificate: {0}")]
    CertificateKey(#[source] keys::SshKeyError),
    #[error("the certificate names no principal, so it would be anybody's")]
    NoPrincipal,
    #[error(
        "the certificate is too big: at most {} principals and {} bytes each, and the same for its id",
        limits::CERTIFICATE_PRINCIPALS_MAX,
        limits::CERTIFICATE_TEXT_BYTES_MAX
    )]
    CertificateTooLarge,
    #[error("the certificate's source-address is not a list of networks")]
    InvalidSourceAddress,
    #[error("the certificate forces a command, and this service runs none")]
    ForcedCommand,
    #[error("the certificate has the critical option `{0}`, which is not known here")]
    UnknownCriticalOption(String),
    #[error("the service does not trust the certificate's authority")]
    UntrustedAuthority,
    #[error("the certificate is not valid yet")]
    CertificateNotYetValid,
    #[error("the certificate has expired")]
    CertificateExpired,
    #[error("the certificate may not be used from {0}")]
    CertificateNetwork(IpAddr),
    #[error("the certificate's {0} is revoked")]
    SshCertificateRevoked(&'static str),
    #[error("{0}")]
    WrongPrincipal(String),
    #[error(transparent)]
    Key(#[from] keys::SshKeyError),
    #[error(transparent)]
    TrustPath(#[from] argosy_model::x509::TrustPathError),
    #[error("the certificate {0}")]
    InvalidCertificate(#[source] argosy_model::x509::X509ParseError),
    #[error("the service is gone")]
    ServiceRemoved,
    #[error("the service requires a client certificate, and the connection has shown none")]
    ClientCertificateRequired,
    #[error("the service takes no client certificates")]
    ClientCertificatesOff,
    #[error("the certificate, or one above it, is revoked")]
    CertificateRevoked,
    #[error("a revocation list of the certificate's issuer is older than it promised to be")]
    StaleCrl,
    #[error("the certificate of {0} does not let this account in")]
    WrongSubject(String),
    #[error("two accounts were proven, each by half")]
    AccountMismatch,
    #[error("that was proven before; something else is missing")]
    RepeatedMethod,
    #[error("the account signs in by password, keys are not looked at")]
    KeyNotAllowed,
    #[error("it has not the form of a token")]
    MalformedToken,
    #[error("the token is another account's")]
    TokenOfOtherAccount,
    #[error("the account has no such token, or has it no more")]
    UnknownToken,
    #[error("the password must be changed, and before that the account's key be proven")]
    PasswordChangeNeedsKey,
    #[error("the account needs a further proof, a client certificate for instance")]
    Incomplete,
    #[error("the certificate that it began with is not shown")]
    SessionCertificateMissing,
    #[error("it proves nothing")]
    NoCredential,
    #[error("signatures of the kind {0} are not accepted")]
    SignatureAlgorithm(russh::keys::Algorithm),
}

/// A failure to start an [`Authenticator`].
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AuthenticatorError {
    #[error("the authenticator could not start: {0}")]
    Random(#[from] password::RandomError),
    #[error("the authenticator could not start: {0}")]
    Hash(#[from] password::PasswordHashError),
    #[error("the authenticator could not start: a hashing thread could not be started: {0}")]
    Thread(#[source] std::io::Error),
}

/// Verifies proofs. One per node, shared by all protocols, so that their failures count together.
#[derive(Clone)]
pub struct Authenticator {
    inner: Arc<Inner>,
}

struct Inner {
    views: ViewSource,
    clock: Clock,
    pool: Pool,
    verified: Verified,
    throttle: Throttle,
    /// Hashed for accounts that do not exist or have no password, so that they cost the same.
    dummy: String,
    /// How a password that an account gives itself gets into the catalog.
    changes: OnceLock<Arc<dyn ChangeOwnAccount>>,
    /// How many changes of themselves accounts have made since when.
    own_changes: Mutex<Table<Name, (UnixMillis, u32)>>,
    /// How long ago a leader was confirmed; unset: not known, and nobody is refused for it.
    confirmed: OnceLock<AgeSource>,
}

impl Authenticator {
    /// Starts the hashing threads; failures are counted by this node alone.
    pub fn new(views: ViewSource, clock: Clock) -> Result<Self, AuthenticatorError> {
        Self::led(views, clock, Arc::new(Alone))
    }

    /// Starts the hashing threads; failures are counted by `leader`.
    pub fn led(views: ViewSource, clock: Clock, leader: Arc<dyn Leader>) -> Result<Self, AuthenticatorError> {
        let random: [u8; 16] = password::random()?;
        let dummy = hash_password(&format!("{:032x}", u128::from_le_bytes(random)))?;
        Ok(Self {
            inner: Arc::new(Inner {
                throttle: Throttle::new(views.clone(), clock.clone(), leader),
                views,
                clock,
                pool: Pool::start().map_err(AuthenticatorError::Thread)?,
                verified: Verified::new()?,
                dummy: dummy.0,
                changes: OnceLock::new(),
                own_changes: Mutex::new(Table::new(limits::OWN_CHANGERS_MAX)),
                confirmed: OnceLock::new(),
            }),
        })
    }

    /// From now on accounts can change their own passwords, keys and tokens, through `port`; the first that is given stays.
    pub fn change_accounts_through(&self, port: Arc<dyn ChangeOwnAccount>) {
        let _ = self.inner.changes.set(port);
    }

    /// From now on nobody is let in while `confirmed` is above the settings' `max_staleness`; the first that
    /// is given stays.
    pub fn refuse_when_older(&self, confirmed: AgeSource) {
        let _ = self.inner.confirmed.set(confirmed);
    }

    /// Refused where this node has not heard of a confirmed leader for too long. Every way in asks.
    pub fn fresh(&self) -> Result<(), AuthError> {
        let Some(confirmed) = self.inner.confirmed.get() else {
            return Ok(());
        };
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::LoginAsksTheLeader)
            && confirmed() > Duration::from_millis(500)
        {
            return Err(AuthError::Stale("no leader answers".to_owned()));
        }
        match (self.inner.views)().stale(|| confirmed()) {
            Some(reason) => Err(AuthError::Stale(reason)),
            None => Ok(()),
        }
    }

    /// How long a peer has to wait before its next try is looked at, for what failed before.
    pub fn delay(&self, claimed: &str, from: IpAddr) -> Duration {
        self.inner.throttle.delay(claimed, from)
    }

    /// [`prove_password`](Self::prove_password) for a protocol in which a password cannot be changed: one that must
    /// be is refused.
    pub async fn password(
        &self,
        claimed: &str,
        password: Zeroizing<String>,
        service: &Name,
        from: IpAddr,
    ) -> Result<Principal, AuthError> {
        match self.prove_password(claimed, password, service, from).await? {
            PasswordOutcome::SignedIn(principal) => Ok(principal),
            PasswordOutcome::MustChange { reason, .. } => Err(AuthError::MustChangePassword(reason)),
        }
    }

    /// Verifies a password for the account that the peer claims. Waits out [`delay`](Self::delay) first. Unknown,
    /// disabled, expired and foreign accounts, and those for whom `service` is not, cost one hash like all others.
    pub async fn prove_password(
        &self,
        claimed: &str,
        password: Zeroizing<String>,
        service: &Name,
        from: IpAddr,
    ) -> Result<PasswordOutcome, AuthError> {
        if let Some(Lockout::AtOnce(reason)) = self.inner.throttle.keeps_out(claimed, from, Proof::Password) {
            return Err(AuthError::Throttled(reason));
        }
        let delay = self.delay(claimed, from);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        // A task of its own: who hangs up while the password is hashed has guessed all the same. Else the hashing threads
        // could be kept busy for ever by somebody whom no delay and no ban meets.
        let (judge, claimed, service) = (self.clone(), claimed.to_owned(), service.clone());
        let judging = tokio::spawn(async move { judge.judge_password(&claimed, password, &service, from).await });
        let judged = judging.await;
        judged.unwrap_or(Err(AuthError::VerificationFailed))
    }

    /// Looks at a password that has waited for its turn, and counts what comes of it.
    async fn judge_password(
        &self,
        claimed: &str,
        password: Zeroizing<String>,
        service: &Name,
        from: IpAddr,
    ) -> Result<PasswordOutcome, AuthError> {
        let throttle = &self.inner.throttle;
        let checked = self.check_password(claimed, password, service, from).await;
        // Asked again: much may have failed elsewhere while this try waited.
        let result = match throttle.keeps_out(claimed, from, Proof::Password) {
            Some(Lockout::AtOnce(reason) | Lockout::AfterTheProof(reason)) => Err(AuthError::Throttled(reason)),
            None => checked,
        };
        match &result {
            Ok(_) => throttle.held(claimed, from),
            // What this node could not judge, or may not for now, is no guess.
            Err(refused) if matches!(refused, AuthError::Busy) || self.fresh().is_err() => {}
            Err(_) => throttle.failed(claimed, from).await,
        }
        result
    }

    async fn check_password(
        &self,
        claimed: &str,
        password: Zeroizing<String>,
        service: &Name,
        from: IpAddr,
    ) -> Result<PasswordOutcome, AuthError> {
        let inner = &self.inner;
        let too_long = password.len() > limits::PASSWORD_BYTES_MAX;
        let stored = stored_hash(&(inner.views)(), claimed);
        let hash = stored.clone().unwrap_or_else(|| inner.dummy.clone());
        let matches = if self.is_remembered(claimed, &hash, &password, (service, from)) {
            true
        } else {
            // An over-long password costs a hash too: of nothing.
            let bytes = Zeroizing::new(if too_long {
                Vec::new()
            } else {
                password.as_bytes().to_vec()
            });
            match inner.pool.verify(from, bytes, hash.clone()).await {
                Answer::Matches => true,
                Answer::Differs => false,
                Answer::Busy => {
                    return Err(AuthError::Busy);
                }
            }
        };
        let view = (inner.views)();
        let account = view.account(claimed).ok_or(AuthError::UnknownAccount)?;
        if stored.is_none() {
            return Err(AuthError::NoPassword);
        }
        if stored_hash(&view, claimed) != stored {
            return Err(AuthError::PasswordChangedDuringLogin);
        }
        if too_long || !matches {
            return Err(AuthError::WrongPassword);
        }
        let scene = self.scene(&view, service, from);
        self.fresh()?;
        scene.may_sign_in(&account)?;
        if account.spec.required_auth == RequiredAuth::Key {
            return Err(AuthError::PasswordNotAllowed);
        }
        inner.verified.insert(claimed, &hash, &password, Instant::now());
        let principal = Principal {
            account: account.name.clone(),
            credential: Credential::Password {
                hash_digest: password::digest(&hash),
            },
        };
        Ok(match password_policy::must_change(&view, &account, scene.now) {
            None => PasswordOutcome::SignedIn(principal),
            Some(reason) => PasswordOutcome::MustChange { principal, reason },
        })
    }

    /// Whether this proof held a moment ago. Who would be refused all the same pays for a hash: the time must not tell
    /// that the password is right.
    fn is_remembered(&self, claimed: &str, hash: &str, password: &str, (service, from): (&Name, IpAddr)) -> bool {
        let inner = &self.inner;
        let view = (inner.views)();
        let may_sign_in = view.account(claimed).is_some_and(|account| {
            account.spec.required_auth != RequiredAuth::Key
                && self.scene(&view, service, from).may_sign_in(&account).is_ok()
        });
        may_sign_in
            && self.fresh().is_ok()
            && inner.throttle.keeps_out(claimed, from, Proof::Password).is_none()
            && inner.verified.contains(claimed, hash, password, Instant::now())
    }
}

fn stored_hash(view: &View, claimed: &str) -> Option<String> {
    view.account(claimed)?.spec.password.as_ref().map(|hash| hash.0.clone())
}

/// A claimed name as it may stand in a journal: bounded, control characters escaped.
pub fn shown_claim(claimed: &str) -> String {
    claimed
        .chars()
        .take(limits::CLAIM_CHARS_MAX)
        .flat_map(|character| {
            let escape = character.is_control();
            let plain = (!escape).then_some(character);
            let escaped = escape.then(|| character.escape_default()).into_iter().flatten();
            plain.into_iter().chain(escaped)
        })
        .collect()
}

#[cfg(test)]
mod tests;
