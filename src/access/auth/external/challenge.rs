//! The logins in which a RADIUS server takes part after the password: its challenges, and the second factor that it
//! provides for other users.

use std::sync::Arc;

use argosy_model::catalog::RadiusFactor;
use argosy_model::ids::Name;
use argosy_session::Principal;
use argosy_util::task::spawn;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::LoginClient;
use crate::lockout::throttle::{AuthMethod, Lockout};
use crate::provider::{Challenge, LoginAttempt, LoginCredential, Provider, ProviderClient, ProviderError, Trace};
use crate::totp::{TotpError, lockout_name};
use crate::{AuthError, Authenticator, PasswordOutcome};

/// A question of a provider to one user. The client may see only its text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prompt {
    /// The provider that asks.
    pub provider: Name,
    /// The name with which the user is logging in.
    pub username: String,
    /// The question.
    pub challenge: Challenge,
}

/// A login that waits for the response to a prompt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingLogin {
    /// The prompt.
    pub prompt: Prompt,
    /// The user, if all other credentials have been verified and the prompt belongs to the second factor.
    pub principal: Option<Principal>,
}

impl PendingLogin {
    /// Returns whether the prompt can be answered again after a wrong response. A server's own challenge cannot.
    pub fn can_retry(&self) -> bool {
        self.prompt.challenge.server.is_none()
    }
}

/// Turns a provider's challenge into [`AuthError::Challenge`], and returns any other error unchanged.
pub(super) fn suspend(error: AuthError, username: &str, principal: Option<Principal>) -> AuthError {
    let AuthError::Provider(provider, ProviderError::Challenge(challenge)) = error else {
        return error;
    };
    let prompt = Prompt {
        provider,
        username: username.to_owned(),
        challenge: *challenge,
    };
    AuthError::Challenge(Box::new(PendingLogin { prompt, principal }))
}

impl Authenticator {
    /// Returns the provider that must still confirm the login of `principal`, if there is one.
    pub fn awaited_provider(&self, principal: &Principal, client: &LoginClient) -> Option<Name> {
        match self.check_second_factor(principal, &client.service, client.peer) {
            Err(AuthError::SecondFactor(TotpError::ProviderRequired(provider))) => Some(provider),
            _ => None,
        }
    }

    /// Has the provider that the rules name confirm a login, which may take as long as the user needs to approve a push.
    /// Without such a provider, this verifies `code` as [`verify_appended_code`](Self::verify_appended_code) does.
    ///
    /// `principal` must have all other credentials. `password` and `code` are what the client has sent with them.
    ///
    /// # Errors
    /// Fails with [`AuthError::Challenge`] if the user must be asked. A refusal counts as a failed login.
    pub fn verify_second_factor<'a>(
        &'a self,
        principal: Principal,
        password: Option<Zeroizing<String>>,
        code: Option<Zeroizing<String>>,
        client: &'a LoginClient,
    ) -> BoxFuture<'a, Result<Principal, AuthError>> {
        Box::pin(async move {
            let Some(name) = self.awaited_provider(&principal, client) else {
                return self.verify_appended_code(principal, code, client.peer).await;
            };

            let (provider, factor) = self.factor_provider(&name)?;
            let (response, text) = match factor {
                RadiusFactor::Code => (code, "Passcode:"),
                RadiusFactor::Password => (password, "Password:"),
                RadiusFactor::Push => (Some(Zeroizing::new("push".to_owned())), ""),
            };

            if let Some(response) = response.filter(|response| !response.is_empty()) {
                let attempt = client.attempt(principal.account.as_str(), LoginCredential::Password(response));
                return self.confirm(provider, principal, attempt, client).await;
            }

            let challenge = ProviderError::Challenge(Box::new(Challenge {
                text: text.to_owned(),
                server: None,
                state: Vec::new(),
                round: 0,
            }));
            let username = principal.account.to_string();
            Err(suspend(
                AuthError::Provider(name, challenge),
                &username,
                Some(principal),
            ))
        })
    }

    /// Continues a login with the user's `response`. The result has the second factor if `pending` has a principal, and
    /// otherwise stands for a verified password.
    ///
    /// # Errors
    /// Fails with [`AuthError::Challenge`] if the provider has another question.
    pub fn answer_challenge<'a>(
        &'a self,
        PendingLogin { prompt, principal }: PendingLogin,
        response: Zeroizing<String>,
        client: &'a LoginClient,
    ) -> BoxFuture<'a, Result<Principal, AuthError>> {
        Box::pin(async move {
            if response.is_empty() && !prompt.challenge.allows_blank() {
                return Err(AuthError::EmptyPassword);
            }

            let attempt = LoginAttempt {
                challenge: Some(prompt.challenge),
                ..client.attempt(&prompt.username, LoginCredential::Password(response))
            };

            if let Some(principal) = principal {
                let (provider, _) = self.factor_provider(&prompt.provider)?;
                return self.confirm(provider, principal, attempt, client).await;
            }

            let (mut chain, _) = self.route(&prompt.username, client);
            chain.retain(|provider| provider.object.name == prompt.provider);
            match self.verify_external_password(chain, attempt, client, false).await? {
                PasswordOutcome::Authenticated(principal) => Ok(principal),
                PasswordOutcome::MustChange { reason, .. } => Err(AuthError::MustChangePassword(reason)),
            }
        })
    }

    fn factor_provider(&self, name: &Name) -> Result<(Arc<ProviderClient>, RadiusFactor), AuthError> {
        let provider = self.provider(name);
        let usable =
            provider.and_then(|provider| provider.object.spec.second_factor().map(|factor| (provider, factor)));
        let reason = "it is disabled, or is not a second factor";
        usable.ok_or_else(|| AuthError::Provider(name.clone(), ProviderError::unavailable(reason)))
    }

    /// Sends `attempt` to the provider of the second factor, subject to the limits on failed logins.
    async fn confirm(
        &self,
        provider: Arc<ProviderClient>,
        mut principal: Principal,
        attempt: LoginAttempt,
        client: &LoginClient,
    ) -> Result<Principal, AuthError> {
        let name = lockout_name(&principal);
        let client_ip = client.peer.ip();

        let waiting = client.start_waiting();
        let slot = self.throttle.reserve_second_factor_slot(&name).await;
        let slot = slot.ok_or(AuthError::Busy)?;

        let this = self.clone();
        let delay = self.delay(&name, client_ip);
        // Run in a separate task, so that the attempt is counted even if the client disconnects.
        let task = spawn(async move {
            let _slot = slot;
            let throttle = &this.throttle;
            let check_lockout = || match throttle.lockout(&name, client_ip, AuthMethod::Password) {
                Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)) => Err(error),
                None => Ok(()),
            };

            check_lockout()?;
            let answer = provider.authenticate(&attempt, &Trace::default()).await;
            check_lockout()?;

            let provider = &provider.object.name;
            match answer {
                Ok(_) => {
                    throttle.record_success(&name, client_ip);
                    throttle.forget_challenges(&name);
                }
                Err(error) => {
                    match error {
                        ProviderError::Denied { .. } => throttle.record_failure(&name, client_ip).await,
                        ProviderError::Challenge(_) => throttle.record_challenge(&name, client_ip).await,
                        _ => {}
                    }
                    let error = AuthError::Provider(provider.clone(), error);
                    return Err(suspend(error, &attempt.username, Some(principal)));
                }
            }

            principal.second_factor = Some(argosy_model::catalog::TotpId::of_provider(provider, &principal.account));
            Ok(principal)
        });

        let result = task.await.unwrap_or(Err(AuthError::VerificationFailed));
        drop(waiting);
        if result.is_err() {
            tokio::time::sleep(delay).await;
        }
        result
    }
}
