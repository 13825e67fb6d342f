//! The logins of all protocols, which go either to a local account or to the chain of identity providers.
//!
//! The name of a local account, or one that a tenant owns, never reaches a provider. Otherwise the first provider that
//! knows the name decides, and one that is unavailable ends the attempt without counting it as a failure.

mod challenge;
mod diagnose;
mod expired_password;
mod folders;
mod recheck;
mod sign_on;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use argosy_crypto::keys;
use argosy_model::catalog::{IdentityProvider, Object, ProviderSource, RequiredAuth, View, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::NoAccount;
use argosy_model::ids::Name;
use argosy_model::x509::ClientCertificate;
use argosy_session::{Credential, Principal};
use argosy_util::task::spawn;
use futures_util::future::BoxFuture;
use russh::keys::PublicKey;
use tokio::time::{Instant, sleep_until};
use zeroize::Zeroizing;

pub use self::challenge::{PendingLogin, Prompt};
pub use self::diagnose::ProviderTest;
use crate::limits::{
    KEY_ANSWER_TTL, MAX_PASSWORD_BYTES, MAX_REFUSAL_PADDING, MIN_PASSWORD_REFUSAL, PROVIDER_RETRY_DELAY,
    RADIUS_ANSWER_TTL,
};
use crate::lockout::throttle::{AuthMethod, Lockout};
use crate::provider::{
    DirectoryEntry, ExternalIdentity, LoginAttempt, LoginCredential, Provider, ProviderClient, ProviderError,
    ReasonCode, Trace, is_sendable_name,
};
use crate::totp::{TotpUser, has_provider_rule};
use crate::{AuthError, Authenticator, PasswordOutcome};

/// Is called with `true` when a login starts to wait for an identity provider, and with `false` afterwards.
pub type WaitHook = Arc<dyn Fn(bool) + Send + Sync>;

/// The connection on which a client logs in.
#[derive(Clone)]
pub struct LoginClient {
    /// The service that accepted the connection.
    pub service: Name,
    /// The client's address and port.
    pub peer: SocketAddr,
    /// The protocol name, as in events.
    pub protocol: &'static str,
    /// Lets the listener admit other connections while this one waits.
    pub on_wait: Option<WaitHook>,
}

impl LoginClient {
    fn attempt(&self, username: &str, credential: LoginCredential) -> LoginAttempt {
        LoginAttempt {
            username: username.to_owned(),
            credential,
            challenge: None,
            protocol: self.protocol,
            service: self.service.clone(),
            peer: self.peer,
        }
    }

    fn start_waiting(&self) -> Waiting<'_> {
        self.on_wait.iter().for_each(|on_wait| on_wait(true));
        Waiting(self)
    }
}

struct Waiting<'a>(&'a LoginClient);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.on_wait.iter().for_each(|on_wait| on_wait(false));
    }
}

/// The providers that are asked for one login, in order.
pub type ProviderChain = Vec<Arc<ProviderClient>>;

impl Authenticator {
    /// Returns this node's client for the provider `name`, unless the provider is disabled or does not exist.
    pub fn provider(&self, name: &Name) -> Option<Arc<ProviderClient>> {
        let view = self.inner.node.view();
        let provider = view.identity_providers.get(name).filter(|object| object.spec.enabled)?;
        Some(self.inner.providers.client(provider))
    }

    /// Returns the clients for those of `providers` that are enabled and verify credentials.
    pub fn provider_chain<'a>(
        &self,
        providers: impl IntoIterator<Item = &'a Arc<Object<IdentityProvider>>>,
    ) -> ProviderChain {
        let usable = providers.into_iter().filter(|provider| {
            let spec = &provider.spec;
            spec.enabled && spec.second_factor().is_none() && !matches!(spec.source, ProviderSource::Oidc(_))
        });
        usable.map(|provider| self.inner.providers.client(provider)).collect()
    }

    /// Returns the chain of the client's service, and whether `username` is checked locally instead.
    fn route(&self, username: &str, client: &LoginClient) -> (ProviderChain, bool) {
        let view = self.inner.node.view();
        let providers = view
            .services
            .get(&client.service)
            .map(|service| service.spec.providers(&view));
        let chain = self.provider_chain(providers.unwrap_or_default());
        let is_local = chain.is_empty() || view.account(username).is_some();
        (chain, is_local)
    }

    /// Verifies the password of a local account or of a user of the service's providers, and returns after the
    /// [`delay`](Self::delay).
    ///
    /// `has_session` says whether the client has a session with these credentials, on protocols that send them again on
    /// each connection. A correct password is then not delayed, and a provider's recent answer is reused.
    pub fn log_in_with_password<'a>(
        &'a self,
        username: &'a str,
        password: Zeroizing<String>,
        client: &'a LoginClient,
        has_session: impl FnOnce() -> bool + Send + 'a,
    ) -> BoxFuture<'a, Result<PasswordOutcome, AuthError>> {
        Box::pin(async move {
            let (chain, is_local) = self.route(username, client);
            let client_ip = client.peer.ip();

            if !is_local {
                let attempt = client.attempt(username, LoginCredential::Password(password));
                return self
                    .verify_external_password(chain, attempt, client, has_session())
                    .await;
            }

            // A refusal that the client can predict needs no padding.
            let is_padded =
                !chain.is_empty() && !password.is_empty() && self.check_passwords_accepted(username, client_ip).is_ok();
            let refuse_at = Instant::now() + MIN_PASSWORD_REFUSAL + padding(&chain) + self.delay(username, client_ip);

            let verified = self.verify_session_password(username, password, &client.service, client_ip, has_session);
            let result = verified.await;
            if is_padded && result.is_err() {
                sleep_until(refuse_at).await;
            }
            result
        })
    }

    /// Checks that `key` authenticates a local account or a user of the service's providers.
    ///
    /// The caller must verify the signature. One lookup serves all keys that a client offers on one connection.
    pub fn log_in_with_key<'a>(
        &'a self,
        username: &'a str,
        key: &'a PublicKey,
        client: &'a LoginClient,
    ) -> BoxFuture<'a, Result<Principal, AuthError>> {
        Box::pin(async move {
            let (chain, is_local) = self.route(username, client);
            let refuse_at = Instant::now() + padding(&chain);

            let result = if is_local {
                self.authenticate_key(username, key, &client.service, client.peer.ip())
            } else {
                let view = self.inner.node.view();
                let context = self.auth_context(&view, &client.service, client.peer.ip());
                let fingerprint = keys::fingerprint(key);
                let key = keys::validate(key, context.accepts_dsa())?;
                let credential = Credential::Key {
                    key: key.clone(),
                    fingerprint: fingerprint.clone(),
                };
                let attempt = client.attempt(username, LoginCredential::SshKey { key, fingerprint });
                self.verify_external_key(&chain, &attempt, credential, client, false)
                    .await
            };

            if result.is_err() && !chain.is_empty() {
                sleep_until(refuse_at).await;
            }
            result
        })
    }

    /// Checks that a certificate returned by [`verify_client_chain`](Self::verify_client_chain) authenticates a local
    /// account or a user of the service's providers. For `has_session`, see
    /// [`log_in_with_password`](Self::log_in_with_password).
    pub fn log_in_with_client_certificate<'a>(
        &'a self,
        username: &'a str,
        certificate: &'a Arc<ClientCertificate>,
        client: &'a LoginClient,
        has_session: bool,
    ) -> BoxFuture<'a, Result<Principal, AuthError>> {
        Box::pin(async move {
            let (chain, is_local) = self.route(username, client);
            let refuse_at = Instant::now() + padding(&chain);
            let result = if is_local {
                self.authenticate_client_certificate(username, certificate, &client.service, client.peer.ip())
            } else {
                let attempt = client.attempt(username, LoginCredential::ClientCertificate(certificate.clone()));
                let credential = Credential::ClientCertificate(certificate.clone());
                self.verify_external_key(&chain, &attempt, credential, client, has_session)
                    .await
            };
            if result.is_err() && !chain.is_empty() && !has_session {
                sleep_until(refuse_at).await;
            }
            result
        })
    }

    /// Verifies a password, or the response to a challenge, with the providers in `chain`, subject to the limits on
    /// failed logins.
    async fn verify_external_password(
        &self,
        chain: ProviderChain,
        attempt: LoginAttempt,
        client: &LoginClient,
        has_session: bool,
    ) -> Result<PasswordOutcome, AuthError> {
        let password = match &attempt.credential {
            LoginCredential::Password(password) if !password.is_empty() || attempt.allows_blank() => password.clone(),
            _ => return Err(AuthError::EmptyPassword),
        };

        let throttle = &self.throttle;
        let client_ip = client.peer.ip();
        let name = self.lockout_name(&chain, &attempt);
        self.check_passwords_accepted(&name, client_ip)?;

        let waiting = client.start_waiting();
        let refuse_at = Instant::now() + MIN_PASSWORD_REFUSAL + padding(&chain);
        let slot = throttle.reserve_external_slot(&chain, &name, client_ip).await;
        let slot = slot.ok_or(AuthError::Busy)?;
        self.check_passwords_accepted(&name, client_ip)?;
        let delay = self.delay(&name, client_ip);

        // Run in a separate task, so that the attempt is counted even if the client disconnects.
        let this = self.clone();
        let task = spawn(async move {
            let _slot = slot;
            let throttle = &this.throttle;
            let asked = this.ask_unless_locked_out(&chain, &attempt, has_session).await;
            // The provider may have revealed the user's canonical name.
            let name = this.lockout_name(&chain, &attempt);
            let result = this.password_outcome(asked, &attempt);

            match &result {
                // An attacker with only the password must not be able to reset the count of wrong codes.
                Ok(PasswordOutcome::Authenticated(principal) | PasswordOutcome::MustChange { principal, .. }) => {
                    if attempt.challenge.is_some() {
                        throttle.forget_challenges(&name);
                    }
                    if !has_second_factor(&this.inner.node.view(), principal) {
                        throttle.record_success(&name, client_ip);
                    }
                }
                Err(AuthError::Challenge(_)) => throttle.record_challenge(&name, client_ip).await,
                Err(error) if error.is_outage() => {}
                // To a RADIUS server, the same password can be another push, or another guess at a code.
                Err(AuthError::Provider(provider, _)) if is_radius(&this.inner.node.view(), provider) => {
                    throttle.record_failure(&name, client_ip).await;
                }
                Err(_) => {
                    let id = throttle.attempt_id(&name, "", &password, client_ip);
                    throttle.record_failure_once(id, false, &name, client_ip).await;
                }
            }
            result
        });

        let result = task.await.unwrap_or(Err(AuthError::VerificationFailed));
        if result.is_err() {
            sleep_until(refuse_at).await;
        }
        drop(waiting);

        let skips_delay = delay.is_zero() || (result.is_ok() && has_session);
        if !skips_delay {
            tokio::time::sleep(delay).await;
        }
        result
    }

    /// Decides on a login with a password, given what the providers have said.
    fn password_outcome(
        &self,
        asked: Result<ExternalIdentity, AuthError>,
        attempt: &LoginAttempt,
    ) -> Result<PasswordOutcome, AuthError> {
        let credential = Credential::Password { hash_digest: [0; 32] };
        let admit = |identity| self.admit_external(identity, credential, &attempt.service, attempt.peer.ip());
        match asked {
            Ok(identity) => admit(identity).map(PasswordOutcome::Authenticated),
            Err(AuthError::Provider(_, ProviderError::PasswordExpired(identity))) => Ok(PasswordOutcome::MustChange {
                principal: admit(*identity)?,
                reason: "the password has expired".to_owned(),
            }),
            Err(error) => Err(challenge::suspend(error, &attempt.username, None)),
        }
    }

    async fn verify_external_key(
        &self,
        chain: &[Arc<ProviderClient>],
        attempt: &LoginAttempt,
        credential: Credential,
        client: &LoginClient,
        has_session: bool,
    ) -> Result<Principal, AuthError> {
        self.check_staleness()?;
        let _waiting = client.start_waiting();
        let identity = self.ask_unless_locked_out(chain, attempt, has_session).await?;
        self.admit_external(identity, credential, &client.service, client.peer.ip())
    }

    /// Checks that a user whom a provider has authenticated may log in to `service` with this type of credential.
    fn admit_external(
        &self,
        identity: ExternalIdentity,
        credential: Credential,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<Principal, AuthError> {
        let view = self.inner.node.view();
        TotpUser::external(&identity, false).check_spelling(&view)?;
        let principal = Principal::external(identity.clone(), credential);
        let account = self
            .auth_context(&view, service, client_ip)
            .check_principal(&principal)?;
        match inherit::required_auth(&view, &account.spec) {
            RequiredAuth::Key if principal.credential.has_password() => Err(AuthError::PasswordNotAllowed),
            RequiredAuth::Password if principal.credential.has_key() => Err(AuthError::KeyNotAllowed),
            _ => {
                self.record_folder_holder(&view, &identity, &account);
                Ok(principal)
            }
        }
    }

    /// Returns the name under which the failures of an attempt are counted, which is the same for all spellings of a
    /// user's name.
    fn lockout_name(&self, chain: &[Arc<ProviderClient>], attempt: &LoginAttempt) -> String {
        if let Some(canonical) = self.inner.canonical_names.lock().get(&spelling(attempt)) {
            return canonical.as_str().to_lowercase();
        }
        let has_directory = chain.iter().any(|provider| is_directory(provider));
        short_name(&attempt.username, has_directory).to_lowercase()
    }

    /// Asks the chain, unless the client is locked out under the name that it sent or the name that this stands for.
    async fn ask_unless_locked_out(
        &self,
        chain: &[Arc<ProviderClient>],
        attempt: &LoginAttempt,
        has_session: bool,
    ) -> Result<ExternalIdentity, AuthError> {
        let method = match attempt.credential {
            LoginCredential::Password(_) => AuthMethod::Password,
            LoginCredential::SshKey { .. } | LoginCredential::ClientCertificate(_) => AuthMethod::Key,
        };

        let check_lockout = || {
            let throttle = &self.throttle;
            let client_ip = attempt.peer.ip();
            let is_banned = throttle.has_manual_ban(&attempt.username);
            let name = if is_banned {
                attempt.username.clone()
            } else {
                self.lockout_name(chain, attempt)
            };
            match throttle.lockout(&name, client_ip, method) {
                Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)) => Err(error),
                None => Ok(()),
            }
        };

        check_lockout()?;
        let result = self.ask(chain, attempt, has_session, &Trace::default()).await;

        let canonical = match &result {
            Ok(identity) => Some(&identity.username),
            Err(AuthError::Provider(_, ProviderError::PasswordExpired(identity))) => Some(&identity.username),
            Err(AuthError::Provider(_, ProviderError::Denied { username, .. })) => username.as_ref(),
            Err(error) if error.is_outage() => return result,
            Err(_) => None,
        };
        if let Some(canonical) = canonical {
            self.inner
                .canonical_names
                .lock()
                .insert(spelling(attempt), canonical.clone());
        }

        // The name may be known only now, and attempts on other nodes may have failed in the meantime.
        check_lockout()?;
        result
    }

    /// Returns the answer of the first provider that knows the name.
    async fn ask(
        &self,
        chain: &[Arc<ProviderClient>],
        attempt: &LoginAttempt,
        has_session: bool,
        trace: &Trace,
    ) -> Result<ExternalIdentity, AuthError> {
        let view = self.inner.node.view();
        check_name(&view, &attempt.username, false)?;

        match &attempt.credential {
            LoginCredential::Password(password) if password.is_empty() && !attempt.allows_blank() => {
                return Err(AuthError::EmptyPassword);
            }
            LoginCredential::Password(password) if password.len() > MAX_PASSWORD_BYTES => {
                return Err(AuthError::WrongPassword);
            }
            _ => {}
        }

        let mut refusal = AuthError::UnknownAccount;
        for (index, provider) in chain.iter().enumerate() {
            // To a directory, `bob@example.com` is `bob`. To an HTTP service, it may be another user.
            if let Err(error) = check_name(&view, &attempt.username, is_directory(provider)) {
                refusal = error;
                continue;
            }

            let mut result = self.ask_one(provider, attempt, has_session, trace).await;
            // A directory that cannot verify this type of credential still keeps its users from later providers.
            if result == Err(ProviderError::Unsupported) && index + 1 < chain.len() {
                let key = self.request_key(attempt, "entry", "");
                let look_up = provider.look_up(&attempt.username, trace);
                let entry = self.reuse_or_call(provider, key, reuse_period(provider, attempt, has_session), look_up);
                let reason = "the provider does not accept this type of credential";
                result = entry.await.and_then(|entry| {
                    let username = Some(entry.identity.username);
                    Err(ProviderError::denied(ReasonCode::MethodNotAllowed, reason, username))
                });
            }

            match result {
                Ok(identity) => return Ok(identity),
                Err(ProviderError::UnknownUser) => {}
                Err(error @ ProviderError::Unsupported) => {
                    refusal = AuthError::Provider(provider.object.name.clone(), error);
                }
                Err(error) => return Err(AuthError::Provider(provider.object.name.clone(), error)),
            }
        }

        Err(refusal)
    }

    async fn ask_one(
        &self,
        provider: &ProviderClient,
        attempt: &LoginAttempt,
        has_session: bool,
        trace: &Trace,
    ) -> Result<ExternalIdentity, ProviderError> {
        let max_age = reuse_period(provider, attempt, has_session);
        let key = match &attempt.credential {
            LoginCredential::SshKey { key, fingerprint } => {
                let look_up = provider.look_up(&attempt.username, trace);
                match self
                    .reuse_or_call(provider, self.request_key(attempt, "entry", ""), max_age, look_up)
                    .await
                {
                    Ok(entry) => return identity_with_key(entry, key, fingerprint),
                    Err(ProviderError::Unsupported) => self.request_key(attempt, "key", key),
                    Err(error) => return Err(error),
                }
            }
            // Only HTTP clients send their credentials again and again.
            _ if !attempt.protocol.starts_with("http") || attempt.challenge.is_some() => {
                return provider.authenticate(attempt, trace).await;
            }
            LoginCredential::Password(password) => self.request_key(attempt, "password", password),
            LoginCredential::ClientCertificate(certificate) => {
                self.request_key(attempt, "certificate", &certificate.fingerprint_hex())
            }
        };

        let call = async {
            let identity = provider.authenticate(attempt, trace).await?;
            let keys = Vec::new();
            Ok(DirectoryEntry { identity, keys })
        };
        let mut result = self.reuse_or_call(provider, key, max_age, call).await;

        // A new connection of a running session is not a new login.
        if has_session
            && matches!(result, Err(ProviderError::Unavailable(_)))
            && let Some((at, answer)) = provider.cached(&key).answer
            && self.is_within(at, provider.object.spec.max_outage.0)
        {
            result = answer;
        }

        result.map(|entry| entry.identity)
    }

    /// Returns the key under which an answer is cached. An answer about an SSH key serves only its own connection.
    fn request_key(&self, attempt: &LoginAttempt, purpose: &str, secret: &str) -> [u8; 32] {
        let port = matches!(attempt.credential, LoginCredential::SshKey { .. }).then(|| attempt.peer.port());
        let ingress = self.ingress() as u8;
        let origin = format!("{purpose}/{ingress}/{}/{}/{port:?}", attempt.service, attempt.peer.ip());
        self.inner.password_cache.tag(&attempt.username, &origin, secret)
    }

    /// Returns the cached answer for `key` if it is younger than `max_age`, and otherwise makes the call.
    async fn reuse_or_call(
        &self,
        provider: &ProviderClient,
        key: [u8; 32],
        max_age: Duration,
        call: impl Future<Output = Result<DirectoryEntry, ProviderError>>,
    ) -> Result<DirectoryEntry, ProviderError> {
        let cached = provider.cached(&key);
        if let Some((_, answer)) = cached.answer.filter(|(at, _)| self.is_within(*at, max_age)) {
            return answer;
        }
        let retry_delay = max_age.min(PROVIDER_RETRY_DELAY);
        if let Some((_, error)) = cached.outage.filter(|(at, _)| self.is_within(*at, retry_delay)) {
            return Err(error);
        }
        let result = call.await;
        provider.cache(key, self.inner.node.clock.now(), &result);
        result
    }

    fn is_within(&self, time: UnixMillis, period: Duration) -> bool {
        Duration::from_millis(self.inner.node.clock.now().0.abs_diff(time.0)) < period
    }
}

/// Returns whether `user@domain` can be the same user to the provider as `user`.
fn is_directory(provider: &ProviderClient) -> bool {
    let spec = &provider.object.spec;
    matches!(spec.source, ProviderSource::Ldap(_)) || spec.radius().is_some_and(|radius| radius.domain.is_some())
}

pub(crate) fn is_radius(view: &View, name: &Name) -> bool {
    view.identity_providers
        .get(name)
        .is_some_and(|provider| provider.spec.radius().is_some())
}

/// Returns whether the password of an external user may have to be followed by a second factor.
fn has_second_factor(view: &View, principal: &Principal) -> bool {
    let users = principal
        .external
        .iter()
        .flat_map(|identity| [false, true].map(|is_administrator| TotpUser::external(identity, is_administrator)));
    let account = principal.effective_account(view);
    users.into_iter().any(|user| user.enrollment(view).is_some())
        || account.is_ok_and(|account| has_provider_rule(view, &account.spec))
}

/// Returns how old a provider's answer may be to decide `attempt`.
fn reuse_period(provider: &ProviderClient, attempt: &LoginAttempt, has_session: bool) -> Duration {
    match attempt.credential {
        LoginCredential::SshKey { .. } => KEY_ANSWER_TTL,
        // Asking again would send another push, or repeat a code that has been used.
        _ if has_session && provider.object.spec.radius().is_some() => RADIUS_ANSWER_TTL,
        _ if has_session => provider.object.spec.recheck_interval.0,
        _ => Duration::ZERO,
    }
}

/// Returns the time that the chain needs to answer. Every refusal takes at least as long, so that its timing does not
/// reveal whether the name is local.
pub(crate) fn padding(chain: &[Arc<ProviderClient>]) -> Duration {
    let latency: Duration = chain.iter().map(|provider| provider.latency()).sum();
    latency.min(MAX_REFUSAL_PADDING)
}

/// Returns the key under which the canonical form of the attempt's name is remembered.
fn spelling(attempt: &LoginAttempt) -> (Name, String) {
    (attempt.service.clone(), attempt.username.to_lowercase())
}

/// Removes `DOMAIN\` from a name and, for a directory, `@domain`.
pub(crate) fn short_name(username: &str, is_directory: bool) -> &str {
    match (username.split_once('\\'), username.rsplit_once('@')) {
        (Some((_, name)), _) => name,
        (None, Some((name, _))) if is_directory => name,
        (None, _) => username,
    }
}

/// Checks that `username` is a valid name, with or without `DOMAIN\`.
pub(crate) fn check_syntax(username: &str) -> Result<(), AuthError> {
    let is_valid = username.splitn(2, '\\').all(|part| Name::parse(part).is_ok());
    if !is_valid || username.contains("..") || !is_sendable_name(username) {
        return Err(AuthError::InvalidName);
    }
    Ok(())
}

/// Checks that `username` may be sent to a provider.
fn check_name(view: &View, username: &str, is_directory: bool) -> Result<(), AuthError> {
    check_syntax(username)?;
    if view.prefix_owner(short_name(username, is_directory)).is_some() {
        return Err(AuthError::ExternalUserRefused(NoAccount::TenantPrefix));
    }
    if view.accounts.contains_ignoring_case(short_name(username, is_directory)) {
        return Err(AuthError::ExternalUserRefused(NoAccount::LocalName));
    }
    Ok(())
}

/// Returns the identity in `entry` if `key`, in canonical form, is one of its keys.
fn identity_with_key(entry: DirectoryEntry, key: &str, fingerprint: &str) -> Result<ExternalIdentity, ProviderError> {
    let is_same = |line: &String| keys::parse_user_key(line, true).is_ok_and(|(listed, _)| listed == key);
    if entry.keys.iter().any(is_same) {
        return Ok(entry.identity);
    }
    let reason = format!("the key is not in the user's entry: {fingerprint}");
    Err(ProviderError::denied(
        ReasonCode::UnknownKey,
        reason,
        Some(entry.identity.username),
    ))
}

#[cfg(test)]
mod tests;
