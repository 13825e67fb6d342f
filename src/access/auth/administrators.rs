//! The sign-in of administrators, with the same limits on guessing and hashing as the login of accounts.
//!
//! The name of a local administrator never reaches an identity provider, and only the providers that map a group to an
//! administrator role are asked.

use std::net::{IpAddr, SocketAddr};

use argosy_model::catalog::{AdminUser, IdentityProvider, PasswordHash, TotpId, View};
use argosy_model::ids::{Name, imitates};
use argosy_util::task::spawn;
use tokio::time::{Instant, sleep, sleep_until};
use zeroize::Zeroizing;

use crate::external::{ProviderChain, padding, short_name};
use crate::limits::{MAX_PASSWORD_BYTES, MIN_PASSWORD_REFUSAL};
use crate::lockout::throttle::{AuthMethod, Lockout};
use crate::pool::VerifyResult;
use crate::provider::{ExternalIdentity, LoginAttempt, LoginCredential, Provider, ProviderError, Trace};
use crate::totp::{TotpError, TotpUser};
use crate::{AuthError, Authenticator};

/// Starts the name under which an administrator's failures are counted. No account's name contains a slash, and the
/// names of external users are counted in lower case.
pub(crate) const LOCKOUT_PREFIX: &str = "Administrator/";

/// The protocol and service in a request to a provider.
const SERVICE: &str = "admin";

/// The first factor of a sign-in.
pub enum AdminCredential {
    /// The password of a local administrator or of a provider's user.
    Password {
        /// The name as the client sent it.
        username: String,
        /// The password.
        password: Zeroizing<String>,
    },
    /// A user who has completed a single sign-on.
    SignOn(Box<ExternalIdentity>),
}

impl From<&AdminUser> for TotpUser {
    fn from(user: &AdminUser) -> Self {
        Self {
            owner: user.totp_owner(),
            subject: user.identity().map(|identity| identity.subject.clone()),
        }
    }
}

/// Returns whether some users of `provider` are administrators.
pub fn has_administrators(provider: &IdentityProvider) -> bool {
    provider.enabled
        && provider
            .group_mappings
            .iter()
            .any(|mapping| mapping.admin_role.is_some())
}

/// One attempt to sign in.
struct Attempt {
    credential: AdminCredential,
    code: Code,
    peer: SocketAddr,
}

enum Code {
    Sent(String),
    Missing,
    /// The caller has a session, which has proved the second factor.
    NotNeeded,
}

impl Authenticator {
    /// Verifies `credential` and, if the user has enrolled, `code`. Returns the user and the second factor that was
    /// proved, after the delay that earlier failures impose.
    ///
    /// # Errors
    /// [`TotpError::CodeRequired`] means that only the code is missing. The client must not learn any other error.
    pub async fn authenticate_administrator(
        &self,
        credential: AdminCredential,
        code: Option<String>,
        peer: SocketAddr,
    ) -> Result<(AdminUser, Option<TotpId>), AuthError> {
        let code = code.map_or(Code::Missing, Code::Sent);
        self.throttle_administrator(Attempt { credential, code, peer }).await
    }

    /// Verifies the `current` password of a signed-in local administrator, and hashes the `new` one.
    pub async fn hash_administrator_password(
        &self,
        name: &Name,
        current: Zeroizing<String>,
        new: &str,
        peer: SocketAddr,
    ) -> Result<PasswordHash, AuthError> {
        let username = name.to_string();
        let password = current;
        let code = Code::NotNeeded;
        let credential = AdminCredential::Password { username, password };
        self.throttle_administrator(Attempt { credential, code, peer }).await?;
        let hashed = self
            .inner
            .pool
            .hash(self.ingress(), peer.ip(), Zeroizing::new(new.into()))
            .await;
        let hashed = hashed.ok_or(AuthError::Busy)?;
        hashed.map_err(|error| AuthError::PasswordChangeFailed(error.to_string()))
    }

    /// Verifies the password and the code of a signed-in `user` again. A user of single sign-on has no password.
    pub async fn reauthenticate_administrator(
        &self,
        user: &AdminUser,
        password: Zeroizing<String>,
        code: Option<String>,
        peer: SocketAddr,
    ) -> Result<(), AuthError> {
        let credential = match user {
            AdminUser::External(identity) if !user.has_password(&self.inner.node.view()) => {
                AdminCredential::SignOn(identity.clone())
            }
            _ => AdminCredential::Password {
                username: user.id().name.to_string(),
                password,
            },
        };
        let (verified, _) = self.authenticate_administrator(credential, code, peer).await?;
        let is_same = TotpUser::from(&verified) == TotpUser::from(user);
        is_same.then_some(()).ok_or(AuthError::WrongPassword)
    }

    async fn throttle_administrator(&self, attempt: Attempt) -> Result<(AdminUser, Option<TotpId>), AuthError> {
        let view = self.inner.node.view();
        let throttle = &self.throttle;
        let client_ip = attempt.peer.ip();

        let providers = view.identity_providers.values();
        let mut chain = self.provider_chain(providers.filter(|provider| has_administrators(&provider.spec)));
        chain.sort_by_key(|provider| provider.object.spec.radius().is_some());

        let (name, is_local) = match &attempt.credential {
            AdminCredential::Password { password, .. } if password.is_empty() => return Err(AuthError::EmptyPassword),
            AdminCredential::Password { username, .. } if view.administrators.contains_key(username.as_str()) => {
                (format!("{LOCKOUT_PREFIX}{username}"), true)
            }
            AdminCredential::Password { username, .. } => (external_name(username), chain.is_empty()),
            AdminCredential::SignOn(identity) => (external_name(identity.username.as_str()), false),
        };

        self.check_passwords_accepted(&name, client_ip)?;
        // The time of a refusal must not reveal whether the name is local.
        let refuse_at = (!chain.is_empty()).then(|| Instant::now() + MIN_PASSWORD_REFUSAL + padding(&chain));

        let slot = if is_local {
            throttle.reserve_slot(&name, client_ip).await
        } else {
            throttle.reserve_external_slot(&chain, &name, client_ip).await
        };
        let slot = slot.ok_or(AuthError::Busy)?;
        self.check_passwords_accepted(&name, client_ip)?;

        let this = self.clone();
        let delay = self.delay(&name, client_ip);
        // Run in a separate task, so that the attempt is counted even if the client disconnects.
        let task = spawn(async move {
            let _slot = slot;
            let user = match attempt.credential {
                AdminCredential::Password { username, password } if is_local => {
                    this.check_local_administrator(&name, &username, &password, client_ip)
                        .await?
                }
                AdminCredential::Password { username, password } => {
                    this.check_external_administrator(&name, chain, username, password, attempt.peer)
                        .await?
                }
                AdminCredential::SignOn(identity) => this.admit_administrator(*identity)?,
            };
            let totp = this.check_administrator_code(&user, attempt.code, attempt.peer).await?;
            Ok((user, totp))
        });

        let result = task.await.unwrap_or(Err(AuthError::VerificationFailed));
        if let (Err(_), Some(refuse_at)) = (&result, refuse_at) {
            sleep_until(refuse_at).await;
        }
        sleep(delay).await;
        result
    }

    fn check_administrator_lockout(&self, name: &str, client_ip: IpAddr) -> Result<(), AuthError> {
        match self.throttle.lockout(name, client_ip, AuthMethod::Password) {
            Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)) => Err(error),
            None => Ok(()),
        }
    }

    /// Costs one hash whether or not the administrator exists. A failure is counted under `name`.
    async fn check_local_administrator(
        &self,
        name: &str,
        username: &str,
        password: &str,
        client_ip: IpAddr,
    ) -> Result<AdminUser, AuthError> {
        let inner = &self.inner;
        let throttle = &self.throttle;

        let administrator = inner.node.view().administrators.get(username).cloned();
        let stored = administrator.as_ref().and_then(|object| object.spec.password.clone());
        let stored = stored.map(|hash| hash.0);
        let id = throttle.attempt_id(name, stored.as_deref().unwrap_or_default(), password, client_ip);

        let matches = match throttle.earlier_match(id) {
            Some(matches) => matches,
            None => {
                let fits = password.len() <= MAX_PASSWORD_BYTES;
                let bytes = Zeroizing::new(if fits { password.into() } else { Vec::new() });
                let hash = stored.as_ref().unwrap_or(&inner.dummy_hash).clone();
                match inner.pool.verify(throttle.ingress, client_ip, bytes, hash).await {
                    VerifyResult::Busy => return Err(AuthError::Busy),
                    result => fits && result == VerifyResult::Match,
                }
            }
        };

        let result = self.check_administrator_lockout(name, client_ip);
        let result = result.and(match administrator {
            None => Err(AuthError::UnknownAccount),
            Some(_) if stored.is_none() => Err(AuthError::NoPassword),
            Some(_) if !matches => Err(AuthError::WrongPassword),
            Some(object) if !object.spec.enabled => Err(AuthError::AccountDisabled),
            Some(object) => Ok(AdminUser::Local {
                name: object.name.clone(),
                revision: object.revision,
            }),
        });

        if result.is_err() {
            throttle.record_failure_once(id, matches, name, client_ip).await;
        }
        result
    }

    /// A failure other than an outage is counted under the user's canonical name, or under `name` if that is unknown.
    async fn check_external_administrator(
        &self,
        name: &str,
        chain: ProviderChain,
        username: String,
        password: Zeroizing<String>,
        peer: SocketAddr,
    ) -> Result<AdminUser, AuthError> {
        let answer = match self.check_administrator_lockout(name, peer.ip()) {
            Ok(()) => self.ask_about_administrator(chain, username, &password, peer).await,
            Err(error) => Err(error),
        };

        let canonical = match &answer {
            Ok(identity) => Some(&identity.username),
            Err(AuthError::Provider(_, ProviderError::Denied { username, .. })) => username.as_ref(),
            Err(_) => None,
        };
        let name = canonical.map_or_else(|| name.to_owned(), |canonical| external_name(canonical.as_str()));

        let answer = self.check_administrator_lockout(&name, peer.ip()).and(answer);
        let result = answer.and_then(|identity| self.admit_administrator(identity));

        if result.as_ref().is_err_and(|error| !error.is_outage()) {
            let throttle = &self.throttle;
            let id = throttle.attempt_id(&name, "", &password, peer.ip());
            let view = self.inner.node.view();
            // To a RADIUS server, the same password can be another push.
            match &result {
                Err(AuthError::Provider(provider, _)) if crate::external::is_radius(&view, provider) => {
                    throttle.record_failure(&name, peer.ip()).await;
                }
                _ => throttle.record_failure_once(id, false, &name, peer.ip()).await,
            }
        }

        result
    }

    /// Returns the answer of the first provider that knows the name.
    async fn ask_about_administrator(
        &self,
        chain: ProviderChain,
        username: String,
        password: &Zeroizing<String>,
        peer: SocketAddr,
    ) -> Result<ExternalIdentity, AuthError> {
        crate::external::check_syntax(&username)?;
        check_not_local(&self.inner.node.view(), &username)?;
        if password.len() > MAX_PASSWORD_BYTES {
            return Err(AuthError::WrongPassword);
        }

        let attempt = LoginAttempt {
            username,
            credential: LoginCredential::Password(password.clone()),
            challenge: None,
            protocol: SERVICE,
            service: Name::parse(SERVICE).map_err(|_| AuthError::VerificationFailed)?,
            peer,
        };

        for provider in chain {
            match provider.authenticate(&attempt, &Trace::default()).await {
                Err(ProviderError::UnknownUser | ProviderError::Unsupported) => {}
                result => return result.map_err(|error| AuthError::Provider(provider.object.name.clone(), error)),
            }
        }

        Err(AuthError::UnknownAccount)
    }

    /// Checks that a user whom a provider has authenticated has an administrator role.
    pub fn admit_administrator(&self, identity: ExternalIdentity) -> Result<AdminUser, AuthError> {
        let view = self.inner.node.view();
        check_not_local(&view, identity.username.as_str())?;
        let user = AdminUser::External(Box::new(ExternalIdentity {
            // Approval recognizes one person with two names by the address.
            email: identity
                .email
                .filter(|email| email.len() <= crate::limits::MAX_ADMINISTRATOR_EMAIL_BYTES),
            home: None,
            mounts: Vec::new(),
            ..identity
        }));
        let role = user.rights(&view, self.inner.node.clock.now());
        role.map(|_| user).map_err(AuthError::NotAdministrator)
    }

    /// Only a complete sign-in resets the failures, or a known password would allow unlimited guesses of the code.
    async fn check_administrator_code(
        &self,
        user: &AdminUser,
        code: Code,
        peer: SocketAddr,
    ) -> Result<Option<TotpId>, AuthError> {
        let name = match user {
            AdminUser::Local { name, .. } | AdminUser::Link { name, .. } => format!("{LOCKOUT_PREFIX}{name}"),
            AdminUser::External(identity) => external_name(identity.username.as_str()),
        };
        self.check_administrator_lockout(&name, peer.ip())?;

        let view = self.inner.node.view();
        TotpUser::from(user).check_spelling(&view)?;
        let enrolled = user.totp(&view);

        let proved = match (enrolled, code) {
            (None, _) | (_, Code::NotNeeded) => enrolled,
            (Some(_), Code::Missing) => return Err(TotpError::CodeRequired.into()),
            (Some(_), Code::Sent(code)) => {
                let verified = self.second_factors().verify(&user.into(), &code, peer).await;
                if verified == Err(TotpError::WrongCode) {
                    self.throttle.record_failure(&name, peer.ip()).await;
                }
                Some(verified?)
            }
        };

        self.throttle.record_success(&name, peer.ip());
        Ok(proved)
    }
}

fn external_name(username: &str) -> String {
    format!("{LOCKOUT_PREFIX}{}", short_name(username, true).to_lowercase())
}

/// Fails if `username` is, with or without its domain and ignoring case, the name of a local administrator.
fn check_not_local(view: &View, username: &str) -> Result<(), AuthError> {
    let forms = [username, short_name(username, true)].map(str::to_lowercase);
    let mut local = view.administrators.keys();
    if local.any(|name| {
        let name = name.as_str().to_lowercase();
        forms.iter().any(|form| *form == name || imitates(form, &name))
    }) {
        Err(AuthError::LocalAdministratorName)
    } else {
        Ok(())
    }
}
