//! Credentials, password policy and lockout.
//!
//! [`Authenticator`] turns a credential into a principal, and checks later that the credential is still valid. The
//! reason for a failed login is recorded in the journal and is not sent to the client.

mod account_writer;
pub mod administrators;
mod as2;
mod bounded_map;
mod certificates;
mod client_certificates;
pub mod credential_cleanup;
mod external;
pub mod host_identity;
mod hours;
pub mod last_used;
pub mod limits;
pub mod links;
pub mod lockout;
mod login_check;
mod methods;
mod owner_mail;
pub mod password;
mod password_cache;
pub mod password_change;
pub mod password_formats;
pub mod password_policy;
mod pool;
pub mod provider;
pub mod reason;
mod rehash;
pub mod revalidate;
pub mod self_service;
pub mod shares;
pub mod temporary;
pub mod testing;
pub mod totp;

use std::borrow::Cow;
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_crypto::keys;
use argosy_model::catalog::{RequiredAuth, View, inherit};
use argosy_model::ids::Name;
use argosy_model::ingress::{Ingress, PerIngress};
use argosy_node::NodeHandle;
use argosy_session::{Credential, Principal};
use argosy_util::error::Explain;
use argosy_util::task::spawn;
use argosy_util::text::{replace_hidden, truncate};
use bounded_map::BoundedMap;
pub use certificates::SshSignatureError;
pub use external::{LoginClient, PendingLogin, Prompt, ProviderChain, ProviderTest, WaitHook};
pub use host_identity::{HostIdentity, host_certificate_expiry, parse_host_certificate};
pub use hours::HoursError;
pub use lockout::bans::{BanIndex, BanIndexCache};
use lockout::throttle::{AuthMethod, FailureReporter, Lockout, Throttle};
pub use login_check::LoginCheck;
pub use methods::{AuthProgress, MissingMethod};
use parking_lot::Mutex;
pub use password::hash_password;
use password_cache::PasswordCache;
pub use password_change::{
    AccountWriteError, AccountWriter, CredentialChange, OtherAccess, PasswordChangeContext, PasswordChangeError,
    PasswordChoice, PasswordOutcome, describe_effects,
};
pub use password_formats::{HashImportError, import_hash};
use pool::{HashPool, VerifyResult};
pub use revalidate::{revalidate_session, revalidate_with_bans};
pub use self_service::{NewKey, NewToken, SelfServiceError};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The reason for a failed authentication. It is logged, but never sent to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AuthError {
    #[error("the password verification queue is full")]
    Busy,
    #[error("{0}")]
    Stale(String),
    #[error(transparent)]
    Random(argosy_util::crypto::RandomError),
    #[error("{0}")]
    SessionClosed(argosy_session::CloseReason),
    #[error(transparent)]
    SecondFactor(#[from] totp::TotpError),
    #[error(transparent)]
    NotAdministrator(argosy_model::catalog::Denial),
    #[error("a local administrator has the same name")]
    LocalAdministratorName,
    #[error("the connection is closing")]
    ConnectionClosing,
    #[error("failed to change the password: {0}")]
    PasswordChangeFailed(String),
    #[error("{0}")]
    Throttled(Throttling),
    #[error("{0}")]
    Banned(String),
    #[error("{0}")]
    MustChangePassword(String),
    #[error("internal error while verifying the password")]
    VerificationFailed,
    #[error("no such account")]
    UnknownAccount,
    #[error("the user name is invalid")]
    InvalidName,
    #[error("identity provider {0}: {1}")]
    Provider(Name, #[source] provider::ProviderError),
    /// Protocols that can ask the user continue with [`Authenticator::answer_challenge`].
    #[error(
        "identity provider {} asks \"{}\", which only SSH keyboard-interactive and the web client can answer",
        .0.prompt.provider,
        .0.prompt.challenge.text
    )]
    Challenge(Box<PendingLogin>),
    #[error("the account has no password")]
    NoPassword,
    #[error("the password was changed during the login")]
    PasswordChangedDuringLogin,
    #[error("no password was entered")]
    EmptyPassword,
    #[error("the password is wrong")]
    WrongPassword,
    #[error("password authentication is not allowed for this account")]
    PasswordNotAllowed,
    #[error("the account is disabled")]
    AccountDisabled,
    #[error("its partner is disabled")]
    PartnerDisabled,
    #[error("the account has expired")]
    AccountExpired,
    #[error("the account does not allow access from {0}")]
    AccountNetwork(IpAddr),
    #[error("the account does not allow access at this time: {0}")]
    AccountHours(#[source] HoursError),
    #[error("group `{0}` does not allow logins from {1}")]
    GroupNetwork(Name, IpAddr),
    #[error("group `{0}` does not allow logins at this time: {1}")]
    GroupHours(Name, #[source] HoursError),
    #[error("the service is not among the `services` of the account's tenant")]
    ServiceNotInTenant,
    #[error("the account has been inactive for more than {0} days; update the account to reactivate it")]
    AccountInactive(i64),
    #[error("the service does not allow access from {0}")]
    ServiceNetwork(IpAddr),
    #[error("the service does not allow access at this time: {0}")]
    ServiceHours(#[source] HoursError),
    #[error("the service does not allow this account")]
    ServiceNotAllowed,
    #[error("the service does not use the user's identity provider")]
    ProviderNotUsed,
    #[error(transparent)]
    ExternalUserRefused(argosy_model::identity::NoAccount),
    #[error("the account requires both a password and a key")]
    PasswordAndKeyRequired,
    #[error("the account requires a password")]
    PasswordRequired,
    #[error("the account requires a key")]
    KeyRequired,
    #[error("the password was removed")]
    PasswordRemoved,
    #[error("the password was changed")]
    PasswordChanged,
    #[error("the key is not authorized for this account: {0}")]
    UnknownKey(String),
    #[error("the key has expired: {0}")]
    KeyExpired(String),
    #[error("the service does not accept DSA keys")]
    DsaNotAllowed,
    #[error("the share link was revoked")]
    ShareRevoked,
    #[error("the shared path now leads to another storage or folder")]
    ShareMoved,
    #[error("the share link has expired")]
    ShareExpired,
    #[error("the account may not use this kind of share link")]
    SharingNotAllowed,
    #[error("the token was deleted")]
    TokenDeleted,
    #[error("the token has expired")]
    TokenExpired,
    #[error("the temporary credential \"{0}\" was deleted")]
    TemporaryCredentialDeleted(Name),
    #[error("the temporary credential \"{0}\" has expired")]
    TemporaryCredentialExpired(Name),
    #[error("the password and the key belong to different temporary credentials")]
    MixedTemporaryCredentials,
    #[error("a temporary credential cannot be used to change the password")]
    PasswordChangeWithTemporaryCredential,
    #[error("the certificate is a host certificate, not a user certificate")]
    HostCertificate,
    #[error("the certificate {0}")]
    CertificateSignature(#[source] SshSignatureError),
    #[error("invalid key in the certificate: {0}")]
    CertificateKey(#[source] keys::SshKeyError),
    #[error("the certificate lists no principals and would be valid for any account")]
    NoPrincipal,
    #[error(
        "the certificate is too large: the limits are {} principals and {} bytes per principal or key ID",
        limits::MAX_CERTIFICATE_PRINCIPALS,
        limits::MAX_CERTIFICATE_TEXT_BYTES
    )]
    CertificateTooLarge,
    #[error("the certificate's source-address option is not a valid list of networks")]
    InvalidSourceAddress,
    #[error("the certificate has a force-command option, which is not supported")]
    ForcedCommand,
    #[error("the certificate has the unsupported critical option `{0}`")]
    UnknownCriticalOption(String),
    #[error("the service does not trust the certificate's CA")]
    UntrustedAuthority,
    #[error("the certificate is not valid yet")]
    CertificateNotYetValid,
    #[error("the certificate has expired")]
    CertificateExpired,
    #[error("the certificate does not allow access from {0}")]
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
    #[error("the service no longer exists")]
    ServiceRemoved,
    #[error("the service requires a client certificate, but none was presented")]
    ClientCertificateRequired,
    #[error("the service does not accept client certificates")]
    ClientCertificatesOff,
    #[error("the certificate or a CA certificate in its chain is revoked")]
    CertificateRevoked,
    #[error("the CRL of the certificate's issuer is out of date")]
    StaleCrl,
    #[error("the certificate for {0} is not authorized for this account")]
    WrongSubject(String),
    #[error("the two credentials belong to different accounts")]
    AccountMismatch,
    #[error("this authentication method was already used; a different one is required")]
    RepeatedMethod,
    #[error("key authentication is not allowed for this account")]
    KeyNotAllowed,
    #[error("malformed token")]
    MalformedToken,
    #[error("the token belongs to another account")]
    TokenOfOtherAccount,
    #[error("the account has no such token")]
    UnknownToken,
    #[error("the password must be changed, which requires key authentication first")]
    PasswordChangeNeedsKey,
    #[error("the account requires a second credential, such as a client certificate")]
    Incomplete,
    #[error("the client certificate used to start the session was not presented")]
    SessionCertificateMissing,
    #[error("no credential was provided")]
    NoCredential,
    #[error("signature algorithm {0} is not accepted; use another key type, or change the service's SSH policy")]
    SignatureAlgorithm(russh::keys::Algorithm),
}

/// The limit on failed logins that an attempt has reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Throttling {
    #[error("{failures} failed sign-ins with this name")]
    Name { failures: u32 },
    #[error("{failures} failed logins from {client_ip}: this node's limit while the leader does not respond")]
    Unreported { failures: u32, client_ip: IpAddr },
    #[error("{failures} failed logins from {client_ip}: this node's limit while there is no leader")]
    Address { failures: u32, client_ip: IpAddr },
    #[error("{failures} failed logins from {network}: this node's limit while there is no leader")]
    Network { failures: u32, network: ipnet::Ipv6Net },
    #[error("{failures} failed logins to the account: this node's limit while there is no leader")]
    Account { failures: u32 },
}

impl AuthError {
    /// Returns `true` if the credential could not be checked because an identity provider is unavailable.
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Provider(_, provider::ProviderError::Unavailable(_)))
    }

    /// Returns `true` if a directory has accepted the password, but it has expired and cannot be changed through Argosy.
    /// The client may learn this.
    pub fn is_expired_in_directory(&self) -> bool {
        let expired = provider::ReasonCode::PasswordChangeRequired;
        matches!(self, Self::Provider(_, provider::ProviderError::Denied { code, .. }) if *code == expired)
    }
}

/// A failure to start an [`Authenticator`].
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AuthenticatorError {
    #[error("failed to start the authenticator: {0}")]
    Random(#[from] argosy_util::crypto::RandomError),
    #[error("failed to start the authenticator: {0}")]
    Hash(#[from] password::PasswordHashError),
    #[error("failed to start the authenticator: cannot spawn a hashing thread: {0}")]
    Thread(#[source] std::io::Error),
}

impl Explain for AuthenticatorError {}

/// Dependencies of an [`Authenticator`].
pub struct AuthenticatorDeps {
    /// This node.
    pub node: NodeHandle,
    /// The clients of the identity providers.
    pub providers: provider::Providers,
    /// Sends invitations and password reset links.
    pub mailer: links::AccountMailer,
    /// Counts failed logins across the cluster. Outside tests, this is the node.
    pub leader: Arc<dyn FailureReporter>,
    /// Commits self-service changes. Outside tests, this is the node.
    pub account_writer: Arc<dyn AccountWriter>,
}

/// Verifies credentials. All protocols on a node share one instance, so their failed logins are counted together.
#[derive(Clone)]
pub struct Authenticator {
    inner: Arc<Inner>,
    throttle: Arc<Throttle>,
}

struct Inner {
    node: NodeHandle,
    mailer: Arc<links::AccountMailer>,
    pool: HashPool,
    password_cache: PasswordCache,
    /// The accounts whose passwords this node must not start to rehash.
    rehashes: Mutex<HashSet<String>>,
    gateway_throttle: Arc<Throttle>,
    providers: provider::Providers,
    /// The names that providers have given for the spellings that clients used on a service.
    canonical_names: Mutex<BoundedMap<(Name, String), Name>>,
    /// The hash to verify against if the account does not exist or has no password, so that every login attempt takes
    /// the same time.
    dummy_hash: String,
    second_factors: totp::SecondFactors,
    /// Writes self-service credential changes to the catalog.
    account_writer: Arc<dyn AccountWriter>,
    password_resets: PerIngress<links::PasswordResets>,
    /// For each account, the start of its rate limit window and the number of self-service changes since then.
    self_service_counts: self_service::HourlyCounts<Name>,
    shares: shares::ShareState,
}

impl Authenticator {
    /// Creates an authenticator and starts the hashing threads.
    pub fn new(deps: AuthenticatorDeps) -> Result<Self, AuthenticatorError> {
        let node = deps.node;
        let random: [u8; 16] = argosy_util::crypto::random()?;
        let dummy_hash = hash_password(&format!("{:032x}", u128::from_le_bytes(random)))?;
        let throttle = Arc::new(Throttle::new(node.views(), node.clock.clone(), deps.leader));
        let mailer = Arc::new(deps.mailer);

        Ok(Self {
            inner: Arc::new(Inner {
                gateway_throttle: Arc::new(throttle.for_gateways()),
                providers: deps.providers,
                mailer: mailer.clone(),
                canonical_names: Mutex::new(BoundedMap::new(limits::MAX_CANONICAL_NAMES)),
                pool: HashPool::start().map_err(AuthenticatorError::Thread)?,
                password_cache: PasswordCache::new()?,
                rehashes: Mutex::default(),
                dummy_hash: dummy_hash.0,
                second_factors: totp::SecondFactors::new(&node, mailer),
                account_writer: deps.account_writer,
                password_resets: PerIngress::from_fn(|_| links::PasswordResets::new()),
                shares: shares::ShareState::new(),
                self_service_counts: self_service::HourlyCounts::new(limits::MAX_SELF_SERVICE_CHANGES),
                node,
            }),
            throttle,
        })
    }

    /// Returns the authenticator for clients whose address a gateway has stated. Such an address is exempt from nothing.
    #[must_use]
    pub fn for_gateways(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            throttle: self.inner.gateway_throttle.clone(),
        }
    }

    /// Returns how the clients of this authenticator reach the node.
    pub fn ingress(&self) -> Ingress {
        self.throttle.ingress
    }

    /// Fails if this node has had no contact with a confirmed leader for too long. Every authentication method calls
    /// this.
    pub fn check_staleness(&self) -> Result<(), AuthError> {
        let leader_contact_age = || self.inner.node.leader_contact_age();
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::LoginWaitsForLeader)
            && leader_contact_age() > Duration::from_millis(500)
        {
            return Err(AuthError::Stale("the leader is not responding".to_owned()));
        }
        match self.inner.node.view().staleness_error(leader_contact_age) {
            Some(reason) => Err(AuthError::Stale(reason.to_string())),
            None => Ok(()),
        }
    }

    /// Returns the delay that earlier failures impose on the client's next login attempt.
    pub fn delay(&self, username: &str, client_ip: IpAddr) -> Duration {
        self.throttle.delay(username, client_ip)
    }

    /// Like [`verify_password`](Self::verify_password), for protocols that cannot change a password. Rejects a password
    /// that must be changed.
    #[cfg(test)]
    async fn authenticate_password(
        &self,
        username: &str,
        password: Zeroizing<String>,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<Principal, AuthError> {
        match self.verify_password(username, password, service, client_ip).await? {
            PasswordOutcome::Authenticated(principal) => Ok(principal),
            PasswordOutcome::MustChange { reason, .. } => Err(AuthError::MustChangePassword(reason)),
        }
    }

    /// Verifies the password of the account `username`, and returns after the [`delay`](Self::delay).
    ///
    /// A new attempt costs one hash even if the account is unknown, disabled or expired, or is not allowed from this
    /// address or on `service`. An empty password is rejected without being counted: it is never valid, and SSH clients
    /// send it when the user cancels the prompt.
    pub async fn verify_password(
        &self,
        username: &str,
        password: Zeroizing<String>,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<PasswordOutcome, AuthError> {
        self.verify_session_password(username, password, service, client_ip, || false)
            .await
    }

    /// Like [`verify_password`](Self::verify_password), for protocols that send the password again on each connection
    /// of a session. The delay is skipped if the password is correct and `has_session` returns `true`.
    pub async fn verify_session_password(
        &self,
        username: &str,
        password: Zeroizing<String>,
        service: &Name,
        client_ip: IpAddr,
        has_session: impl FnOnce() -> bool + Send,
    ) -> Result<PasswordOutcome, AuthError> {
        if password.is_empty() {
            return Err(AuthError::EmptyPassword);
        }

        // A client of a service must not be able to lock out an administrator or a share link.
        if is_reserved_name(username) {
            return Err(AuthError::InvalidName);
        }

        // Every rejection that is not counted must happen here, before anything depends on the password.
        self.check_passwords_accepted(username, client_ip)?;
        let slot = self.throttle.reserve_slot(username, client_ip).await;
        let slot = slot.ok_or(AuthError::Busy)?;
        self.check_passwords_accepted(username, client_ip)?;
        let delay = self.delay(username, client_ip);

        // Run in a separate task, so that the attempt is counted even if the client disconnects during hashing.
        let this = self.clone();
        let username = username.to_owned();
        let service = service.clone();
        let task = spawn(async move {
            let _slot = slot;
            this.check_password_and_record(&username, &password, &service, client_ip)
                .await
        });
        let result = task.await.unwrap_or(Err(AuthError::VerificationFailed));

        // The delay follows the check, so that it does not hold up the other clients at this address.
        if delay.is_zero() || (result.is_ok() && has_session()) {
            return result;
        }
        tokio::time::sleep(delay).await;
        result
    }

    /// Fails if every password from this client would be rejected.
    fn check_passwords_accepted(&self, username: &str, client_ip: IpAddr) -> Result<(), AuthError> {
        match self.throttle.lockout(username, client_ip, AuthMethod::Password) {
            Some(Lockout::Immediate(error)) => Err(error),
            Some(Lockout::AfterVerification(_)) | None => self.check_staleness(),
        }
    }

    /// Checks a password and records the outcome in the throttle. The caller has the attempt's slot.
    async fn check_password_and_record(
        &self,
        username: &str,
        password: &str,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<PasswordOutcome, AuthError> {
        if let Some(result) = self
            .check_temporary_password(username, password, service, client_ip)
            .await
        {
            return result;
        }

        let inner = &self.inner;
        let throttle = &self.throttle;
        let stored = stored_hash(&inner.node.view(), username);
        let hash = stored.as_ref().unwrap_or(&inner.dummy_hash);
        let id = throttle.attempt_id(username, stored.as_deref().unwrap_or_default(), password, client_ip);

        let matches = match throttle.earlier_match(id) {
            Some(matches) => matches,
            None if self.can_skip_hash(username, hash, password, (service, client_ip)) => true,
            None => {
                // An oversized password also costs one hash, computed over empty input.
                let fits = password.len() <= limits::MAX_PASSWORD_BYTES;
                let bytes = Zeroizing::new(if fits { password.as_bytes().to_vec() } else { Vec::new() });
                match inner
                    .pool
                    .verify(throttle.ingress, client_ip, bytes, hash.clone())
                    .await
                {
                    VerifyResult::Match => fits,
                    VerifyResult::Mismatch => false,
                    // Only password changes can fill the queue. The client has learned that its password is not the
                    // cached one, so the attempt counts.
                    VerifyResult::Busy => {
                        throttle.record_failure(username, client_ip).await;
                        return Err(AuthError::Busy);
                    }
                }
            }
        };

        // Check the lockout again, because attempts on other nodes may have failed in the meantime.
        let result = match throttle.lockout(username, client_ip, AuthMethod::Password) {
            Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)) => Err(error),
            None => self.check_password_login(username, stored.as_deref(), matches, service, client_ip),
        };

        if let Ok(PasswordOutcome::Authenticated(_)) = result {
            self.start_rehash(username, hash, password, client_ip);
        }
        if result.is_ok() {
            inner.password_cache.insert(username, hash, password, Instant::now());
            self.record_correct_password(username, client_ip);
        } else {
            throttle.record_failure_once(id, matches, username, client_ip).await;
        }

        result
    }

    /// Decides on a login, given whether the password `matches` the account's `stored` hash.
    fn check_password_login(
        &self,
        username: &str,
        stored: Option<&str>,
        matches: bool,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<PasswordOutcome, AuthError> {
        let view = self.inner.node.view();
        let account = view.account(username).ok_or(AuthError::UnknownAccount)?;
        let hash = stored.ok_or(AuthError::NoPassword)?;

        if stored_hash(&view, username).as_deref().map(password::digest) != Some(password::digest(hash)) {
            return Err(AuthError::PasswordChangedDuringLogin);
        }
        if !matches {
            return Err(AuthError::WrongPassword);
        }

        let context = self.auth_context(&view, service, client_ip);
        self.check_staleness()?;
        context.check_login_allowed(&account)?;
        if inherit::required_auth(&view, &account.spec) == RequiredAuth::Key {
            return Err(AuthError::PasswordNotAllowed);
        }

        let principal = Principal::local(
            account.name.clone(),
            Credential::Password {
                hash_digest: password::session_digest(&account.spec).ok_or(AuthError::NoPassword)?,
            },
        );
        Ok(
            match password_policy::required_change_reason(&view, &account, context.now) {
                None => PasswordOutcome::Authenticated(principal),
                Some(reason) => PasswordOutcome::MustChange { principal, reason },
            },
        )
    }

    /// Returns `true` if this password was verified recently and hashing can be skipped.
    ///
    /// Returns `false` if the login would be rejected for another reason, so that the response time does not reveal
    /// that the password is correct.
    fn can_skip_hash(&self, username: &str, hash: &str, password: &str, (service, client_ip): (&Name, IpAddr)) -> bool {
        let inner = &self.inner;
        let view = inner.node.view();
        let login_allowed = view.account(username).is_some_and(|account| {
            inherit::required_auth(&view, &account.spec) != RequiredAuth::Key
                && self
                    .auth_context(&view, service, client_ip)
                    .check_login_allowed(&account)
                    .is_ok()
        });
        login_allowed
            && self.check_staleness().is_ok()
            && self
                .throttle
                .lockout(username, client_ip, AuthMethod::Password)
                .is_none()
            && inner.password_cache.contains(username, hash, password, Instant::now())
    }
}

/// Returns whether the throttle counts the failures of an administrator or a share link under `username`.
fn is_reserved_name(username: &str) -> bool {
    let prefixes = [
        administrators::LOCKOUT_PREFIX,
        shares::LOCKOUT_PREFIX,
        as2::LOCKOUT_PREFIX,
    ];
    prefixes.iter().any(|prefix| username.starts_with(prefix))
}

fn stored_hash(view: &View, username: &str) -> Option<String> {
    view.account(username)?
        .spec
        .password
        .as_ref()
        .map(|hash| hash.0.clone())
}

/// Replaces everything from the secret of the first API, account or join token in `text` with a placeholder.
fn redact_token(text: &str) -> Cow<'_, str> {
    let lower = text.to_ascii_lowercase();
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    // Account tokens also start with the prefix of API tokens.
    let prefixes = ["argosy_", "argosy-join-"].into_iter();
    let starts = prefixes.flat_map(|prefix| lower.match_indices(prefix).map(|(index, found)| index + found.len()));
    let secrets = starts.filter(|start| {
        let secret = text.as_bytes().get(*start..start + limits::MIN_REDACTED_CHARS);
        secret.is_some_and(|secret| secret.iter().all(is_base64))
    });
    match secrets.min() {
        Some(start) => Cow::Owned(format!("{}[redacted]", &text[..start])),
        None => Cow::Borrowed(text),
    }
}

/// Makes a client-supplied string safe to log: redacts a token, as users paste one into the wrong field, then truncates
/// the string and escapes its hidden characters.
pub fn sanitize_for_log(text: &str) -> String {
    let text = truncate(&redact_token(text), limits::MAX_USERNAME_CHARS);
    replace_hidden(&text, |hidden| hidden.escape_default().collect())
}

#[cfg(test)]
mod tests;
