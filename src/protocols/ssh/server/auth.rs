//! SSH user authentication (RFC 4252).
//!
//! Each credential is verified and combined with any earlier one. The result is a session, a request for more input, or
//! a failure reply that does not reveal the reason. `argosy_auth` verifies the credentials.
//! A partially authenticated connection holds only the state in `auth_state`.

use std::borrow::Cow;

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_auth::totp::{TotpError, split_suffix};
use argosy_auth::{
    AuthError, AuthProgress, MissingMethod, PasswordChangeContext, PasswordChangeError, PasswordOutcome,
};
use argosy_crypto::keys;
use argosy_protocol_core::context::{FailedLogin, LoginRequest, SessionStartError};
use argosy_protocol_core::limits::MAX_LOGIN_ATTEMPTS;
use argosy_session::Principal;
use russh::keys::{Algorithm, Certificate, HashAlg, PublicKey};
use russh::server::{Auth, PublicKeyOffer, VerifiedPublicKey};
use russh::{MethodKind, MethodSet};
use zeroize::Zeroizing;

use super::PROTOCOL;
use super::auth_state::{AfterSecondFactor, PendingChallenge, PendingPrompt};
use super::handler::{ConnectionHandler, Notification};

const KEYBOARD_INTERACTIVE: &str = "keyboard-interactive";
const CODE_PROMPT: &str = "One-time code: ";
/// The failure reason recorded for an abandoned login.
const ABANDONED_REASON: &str = "the connection closed before the login was complete; host certificates and \
    certificates that are expired or not yet valid are ignored";

/// Builds a keyboard-interactive request whose responses are not echoed.
fn hidden_prompts(instructions: String, prompts: &[&'static str]) -> Auth {
    let hidden = prompts.iter().map(|prompt| (Cow::Borrowed(*prompt), false));
    Auth::Partial {
        name: Cow::Borrowed(""),
        instructions: Cow::Owned(instructions),
        prompts: hidden.collect(),
    }
}

/// Records one failed login if the client sent a user name and disconnected without being accepted or rejected.
///
/// This does not count as a failed attempt, because many clients first query the available methods. It also covers host
/// certificates and certificates outside their validity period, which russh rejects without calling the handler.
impl Drop for ConnectionHandler {
    fn drop(&mut self) {
        self.note_end();

        if let Some((user, method)) = self.login.abandoned_attempt() {
            match self.declined_offer.take() {
                Some(reason) => self.record_failure(user, "publickey", reason),
                None => self.record_failure(user, method, Reason::new(ReasonCode::LoginAbandoned, ABANDONED_REASON)),
            }
        }
    }
}

impl ConnectionHandler {
    /// Returns the generic failure reply, which lists the methods that the client can still try.
    pub(super) fn reject(&self) -> Auth {
        Auth::Reject {
            proceed_with_methods: Some(self.remaining_methods()),
            partial_success: false,
        }
    }

    /// Returns whether the client may make an attempt as `user`. After too many failures, disconnects it instead.
    fn start_attempt(&mut self, user: &str) -> bool {
        if self.failed_attempts >= MAX_LOGIN_ATTEMPTS {
            let _ = self.notifications.try_send(Notification::TooManyAttempts);
            return false;
        }
        self.login.set_user(user)
    }

    fn remaining_methods(&self) -> MethodSet {
        super::auth_methods(self.login.missing_method())
    }

    fn fail_login(&mut self, user: &str, method: &'static str, reason: Reason) -> Auth {
        self.fail_login_with_methods(user, method, reason, self.remaining_methods())
    }

    /// Records a failed login and rejects the attempt, telling the client to continue with `methods`.
    fn fail_login_with_methods(
        &mut self,
        user: &str,
        method: &'static str,
        reason: Reason,
        methods: MethodSet,
    ) -> Auth {
        self.record_failure(user, method, reason);
        self.login.mark_failure_recorded();
        self.failed_attempts += 1;
        Auth::Reject {
            proceed_with_methods: Some(methods),
            partial_success: false,
        }
    }

    fn record_failure(&self, user: &str, method: &'static str, reason: Reason) {
        let failure = FailedLogin {
            user,
            peer: self.peer,
            service: &self.service.name,
            protocol: PROTOCOL,
            method,
            certificate: None,
            key_fingerprint: if method == "publickey" {
                self.offered_key.as_deref()
            } else {
                None
            },
        };
        self.service
            .node
            .record_failed_login(&self.service.failed_login_log, &failure, reason);
    }

    /// Rejects a correct password that must be changed, when changing it requires key authentication first.
    ///
    /// The password does not count as a partial success. Only the key does, and the client is then asked for the
    /// password again.
    fn require_key_first(&mut self, user: &str, error: AuthError, method: &'static str) -> Auth {
        self.fail_login_with_methods(
            user,
            method,
            Reason::from(&error),
            super::auth_methods(Some(MissingMethod::Key)),
        )
    }

    /// Returns the context for a password change on this connection.
    fn password_change_context(&self) -> PasswordChangeContext<'_> {
        PasswordChangeContext {
            choice: Default::default(),
            previous: self.login.partial_principal(),
            second_factor: self.login.second_factor,
            service: &self.service.name,
            peer: self.peer,
            protocol: PROTOCOL,
        }
    }

    fn authorize_password_change(&self, principal: &Principal) -> Result<(), AuthError> {
        self.service
            .node
            .authenticator
            .authorize_password_change(principal, &self.password_change_context())
    }

    /// Handles the `password` method. If the password must be changed, the reply lists the methods that lead to a
    /// change.
    pub(super) async fn handle_password(&mut self, user: &str, password: &str) -> Auth {
        if !self.start_attempt(user) {
            return self.reject();
        }

        if let Some(challenge) = self.challenge_after_key() {
            return self
                .answer_challenge(user, challenge, Zeroizing::new(password.to_owned()), "password")
                .await;
        }

        if self.login.awaiting_code().is_some() {
            // Apps show a code in two groups.
            let password = Zeroizing::new(password.replace(' ', ""));
            // A client that sends its password again is not guessing a code.
            let code = split_suffix(&password).map_or("", |(_, code)| code);
            return self.handle_code(user, Zeroizing::new(code.to_owned())).await;
        }

        let authenticator = self.service.node.authenticator.clone();
        let (password, mut code) = authenticator.split_code(user, password, &self.service.name, self.peer);
        match self.verify_password(user, password).await {
            Some(Ok(PasswordOutcome::MustChange { principal, reason })) => {
                match self.authorize_password_change(&principal) {
                    Ok(()) | Err(AuthError::SecondFactor(TotpError::CodeRequired | TotpError::ProviderRequired(_))) => {
                        let mut methods = self.remaining_methods();
                        methods.remove(MethodKind::Password);
                        let reason = format!("{reason}; use keyboard-interactive authentication to change it");
                        self.fail_login_with_methods(
                            user,
                            "password",
                            Reason::new(ReasonCode::PasswordChangeRequired, reason),
                            methods,
                        )
                    }
                    Err(error) => self.require_key_first(user, error, "password"),
                }
            }
            Some(Ok(PasswordOutcome::Authenticated(principal))) => {
                // A provider is asked only when all other credentials have been verified.
                self.login.code =
                    code.take_if(|_| authenticator.awaited_provider(&principal, &self.login_client).is_some());
                let verified = authenticator.verify_appended_code(principal, code, self.peer).await;
                self.finish_attempt(user, verified, "password").await
            }
            Some(Err(error)) => self.finish_attempt(user, Err(error), "password").await,
            None => self.reject(),
        }
    }

    /// Handles the `keyboard-interactive` method. `responses` is `None` for the initial request, which gets the
    /// password prompt.
    pub(super) async fn handle_keyboard_interactive(
        &mut self,
        user: &str,
        responses: Option<Vec<Zeroizing<String>>>,
    ) -> Auth {
        if !self.start_attempt(user) {
            return self.reject();
        }

        let Some(responses) = responses else {
            if let Some(challenge) = self.login.challenge.take() {
                return self.prompt_challenge(challenge, KEYBOARD_INTERACTIVE);
            }
            if self.login.awaiting_code().is_some() {
                return self.prompt_code(PendingPrompt::Code);
            }

            self.login.expect_password();
            return hidden_prompts(String::new(), &["Password: "]);
        };

        match self.login.take_pending_prompt() {
            PendingPrompt::None => self.reject(),
            PendingPrompt::Password => self.handle_password_response(user, responses).await,
            PendingPrompt::Code => {
                let [code] = <[_; 1]>::try_from(responses).unwrap_or_default();
                self.handle_code(user, code).await
            }
            PendingPrompt::Challenge(challenge) => {
                // An empty response can be an answer, but a client that sends none has cancelled the prompt.
                let Ok([response]) = <[Zeroizing<String>; 1]>::try_from(responses) else {
                    return self.fail_login(user, KEYBOARD_INTERACTIVE, Reason::from(&AuthError::EmptyPassword));
                };
                self.answer_challenge(user, challenge, response, KEYBOARD_INTERACTIVE)
                    .await
            }
            PendingPrompt::CodeBeforeChange {
                principal,
                old,
                instructions,
            } => {
                let [code] = <[_; 1]>::try_from(responses).unwrap_or_default();
                match self.verify_code(*principal, code).await {
                    Ok(verified) => {
                        self.login.second_factor = verified.second_factor;
                        self.prompt_new_password(user, old, instructions)
                    }
                    Err(error) => self.fail_login(user, KEYBOARD_INTERACTIVE, Reason::from(&error)),
                }
            }
            PendingPrompt::NewPassword { old } => self.handle_new_password_response(user, old, responses).await,
        }
    }

    fn prompt_code(&mut self, prompt: PendingPrompt) -> Auth {
        self.login.expect_code(prompt);
        hidden_prompts(String::new(), &[CODE_PROMPT])
    }

    /// Asks a provider's question or, in any other method, makes the client continue with keyboard-interactive.
    fn prompt_challenge(&mut self, challenge: PendingChallenge, method: &'static str) -> Auth {
        if method != KEYBOARD_INTERACTIVE {
            self.login.challenge = Some(challenge);
            let mut methods = super::auth_methods(Some(MissingMethod::Password));
            if self.challenge_after_key().is_none() {
                methods.remove(MethodKind::Password);
            }
            return Auth::Reject {
                proceed_with_methods: Some(methods),
                partial_success: true,
            };
        }
        if challenge.login.can_retry() {
            self.login.challenge = Some(challenge.clone());
        }
        let text = format!("{} ", challenge.login.prompt.challenge.text);
        self.login.expect_code(PendingPrompt::Challenge(challenge));
        Auth::Partial {
            name: Cow::Borrowed(""),
            instructions: Cow::Borrowed(""),
            prompts: Cow::Owned(vec![(Cow::Owned(text), false)]),
        }
    }

    async fn answer_challenge(
        &mut self,
        user: &str,
        challenge: PendingChallenge,
        response: Zeroizing<String>,
        method: &'static str,
    ) -> Auth {
        let authenticator = &self.service.node.authenticator;
        let answered = tokio::select! {
            answered = authenticator.answer_challenge(*challenge.login, response, &self.login_client) => answered,
            () = self.socket_control.aborted() => Err(AuthError::ConnectionClosing),
        };
        match challenge.then {
            None => self.finish_attempt(user, answered, method).await,
            Some(then) => self.finish_second_factor(user, answered, then, method).await,
        }
    }

    /// Returns the question that the `password` method can answer, which is the first one after a key.
    fn challenge_after_key(&self) -> Option<PendingChallenge> {
        self.login
            .challenge
            .clone()
            .filter(|challenge| challenge.login.can_retry() && self.login.password.is_none())
    }

    /// Has the provider of the second factor confirm the login.
    async fn ask_provider(
        &mut self,
        user: &str,
        principal: Principal,
        then: AfterSecondFactor,
        method: &'static str,
    ) -> Auth {
        let password = self.login.password.clone();
        let code = self.login.code.take();
        let authenticator = &self.service.node.authenticator;
        let verified = tokio::select! {
            verified = authenticator.verify_second_factor(principal, password, code, &self.login_client) => verified,
            () = self.socket_control.aborted() => Err(AuthError::ConnectionClosing),
        };
        self.finish_second_factor(user, verified, then, method).await
    }

    async fn finish_second_factor(
        &mut self,
        user: &str,
        verified: Result<Principal, AuthError>,
        then: AfterSecondFactor,
        method: &'static str,
    ) -> Auth {
        match (verified, then) {
            (Err(AuthError::Challenge(login)), then) => self.prompt_challenge(
                PendingChallenge {
                    login,
                    then: Some(then),
                },
                method,
            ),
            (Err(error), _) => self.fail_login(user, method, Reason::from(&error)),
            (Ok(principal), AfterSecondFactor::ChangePassword(instructions)) => {
                self.login.second_factor = principal.second_factor;
                self.login.challenge = None;
                let old = self.login.password.clone().unwrap_or_default();
                self.prompt_new_password(user, old, instructions)
            }
            (Ok(principal), AfterSecondFactor::StartSession(methods)) => {
                self.accept(user, principal, methods, method).await
            }
        }
    }

    /// Handles the one-time code that completes a login. After a wrong one, the client can send another.
    async fn handle_code(&mut self, user: &str, code: Zeroizing<String>) -> Auth {
        let Some((principal, method)) = self.login.awaiting_code() else {
            return self.reject();
        };
        let verified = self.verify_code(principal, code).await;
        self.finish_attempt(user, verified, method).await
    }

    async fn verify_code(&self, principal: Principal, code: Zeroizing<String>) -> Result<Principal, AuthError> {
        tokio::select! {
            verified = self.service.node.authenticator.verify_code(principal, code, self.peer) => verified,
            () = self.socket_control.aborted() => Err(AuthError::ConnectionClosing),
        }
    }

    async fn handle_password_response(&mut self, user: &str, responses: Vec<Zeroizing<String>>) -> Auth {
        // Clients cancel the prompt with an empty response or with none. An empty password is not counted as a guess.
        let [password] = <[_; 1]>::try_from(responses).unwrap_or_default();

        match self.verify_password(user, password.clone()).await {
            Some(Ok(PasswordOutcome::MustChange { principal, reason })) => {
                let instructions = format!("A new password is needed: {reason}.");
                match self.authorize_password_change(&principal) {
                    Ok(()) => self.prompt_new_password(user, password, instructions),
                    Err(AuthError::SecondFactor(TotpError::CodeRequired)) => {
                        self.prompt_code(PendingPrompt::CodeBeforeChange {
                            principal: Box::new(principal),
                            old: password,
                            instructions,
                        })
                    }
                    Err(AuthError::SecondFactor(TotpError::ProviderRequired(_))) => {
                        let then = AfterSecondFactor::ChangePassword(instructions);
                        self.ask_provider(user, principal, then, KEYBOARD_INTERACTIVE).await
                    }
                    Err(error) => self.require_key_first(user, error, KEYBOARD_INTERACTIVE),
                }
            }
            Some(Ok(PasswordOutcome::Authenticated(principal))) => {
                self.finish_attempt(user, Ok(principal), KEYBOARD_INTERACTIVE).await
            }
            Some(Err(error)) if error.is_expired_in_directory() => {
                self.fail_login(user, KEYBOARD_INTERACTIVE, Reason::from(&error));
                hidden_prompts(
                    "Your password has expired. Change it, and then log in again.".to_owned(),
                    &[],
                )
            }
            Some(Err(error)) => self.finish_attempt(user, Err(error), KEYBOARD_INTERACTIVE).await,
            None => self.reject(),
        }
    }

    async fn handle_new_password_response(
        &mut self,
        user: &str,
        old: Zeroizing<String>,
        responses: Vec<Zeroizing<String>>,
    ) -> Auth {
        let [new, confirmation] = <[_; 2]>::try_from(responses).unwrap_or_default();
        if new != confirmation {
            return self.prompt_new_password(user, old, "The passwords do not match. Nothing was changed.".to_owned());
        }

        let authenticator = self.service.node.authenticator.clone();
        let changed = tokio::select! {
            changed = authenticator.change_password(user, old.clone(), new, self.password_change_context()) => changed,
            () = self.socket_control.aborted() => return self.reject(),
        };

        match changed {
            Ok(principal) => self.finish_attempt(user, Ok(principal), KEYBOARD_INTERACTIVE).await,
            Err(PasswordChangeError::Policy(violations)) => {
                let instructions = format!("The new password {}. Nothing was changed.", violations.join("; it "));
                self.prompt_new_password(user, old, instructions)
            }
            Err(PasswordChangeError::Auth(error)) => self.finish_attempt(user, Err(error), KEYBOARD_INTERACTIVE).await,
            Err(PasswordChangeError::Unavailable(reason)) => {
                self.finish_attempt(user, Err(AuthError::PasswordChangeFailed(reason)), KEYBOARD_INTERACTIVE)
                    .await
            }
        }
    }

    fn prompt_new_password(&mut self, user: &str, old: Zeroizing<String>, instructions: String) -> Auth {
        if self.login.expect_new_password(old) {
            return hidden_prompts(instructions, &["New password: ", "Retype new password: "]);
        }
        self.fail_login(
            user,
            KEYBOARD_INTERACTIVE,
            Reason::new(
                ReasonCode::PasswordChangeRequired,
                "no acceptable new password was entered",
            ),
        )
    }

    /// Handles a public key offered without a signature. If the service accepts certificates, an unknown key passes
    /// this step because it may be part of a certificate.
    pub(super) async fn handle_key_offer(&mut self, user: &str, offer: PublicKeyOffer<'_>) -> Auth {
        if !self.start_attempt(user) {
            return self.reject();
        }
        self.offered_key = Some(keys::fingerprint(offer.public_key));
        match self.verify_key(user, offer.public_key, offer.algorithm).await {
            Ok(_) => Auth::Accept,
            Err(_) if self.may_be_certified(offer.algorithm) => Auth::Accept,
            // Agents offer every key that they have, so this is not a failed attempt.
            Err(reason) => {
                self.declined_offer = Some(Reason::from(&reason));
                self.reject()
            }
        }
    }

    /// Handles a public key whose signature russh has verified.
    pub(super) async fn handle_public_key(&mut self, user: &str, key: VerifiedPublicKey<'_>) -> Auth {
        if !self.start_attempt(user) {
            return self.reject();
        }
        self.offered_key = Some(keys::fingerprint(key.public_key));
        let verified = self.verify_key(user, key.public_key, key.algorithm).await;
        self.finish_attempt(user, verified, "publickey").await
    }

    /// Handles a certificate after russh has verified the client's signature. The signature algorithm was checked when
    /// the key was offered.
    pub(super) async fn handle_certificate(&mut self, user: &str, certificate: &Certificate) -> Auth {
        if !self.start_attempt(user) {
            return self.reject();
        }
        self.offered_key = Some(certificate.public_key().fingerprint(HashAlg::Sha256).to_string());
        let authenticator = &self.service.node.authenticator;
        let verified = authenticator.authenticate_certificate(user, certificate, &self.service.name, self.peer.ip());
        self.finish_attempt(user, verified, "publickey").await
    }

    fn may_be_certified(&self, algorithm: &Algorithm) -> bool {
        self.prepared.offer.allows_user_signature(algorithm)
            && self.service.node.authenticator.accepts_certificates(&self.service.name)
    }

    /// Verifies a password. Returns `None` if the connection is aborted in the meantime.
    async fn verify_password(
        &mut self,
        user: &str,
        password: Zeroizing<String>,
    ) -> Option<Result<PasswordOutcome, AuthError>> {
        let authenticator = &self.service.node.authenticator;
        let outcome = tokio::select! {
            outcome = authenticator.log_in_with_password(user, password.clone(), &self.login_client, || false) => outcome,
            () = self.socket_control.aborted() => return None,
        };
        self.login.password = outcome.is_ok().then_some(password);
        self.login.challenge = None;
        Some(outcome)
    }

    async fn verify_key(&self, user: &str, key: &PublicKey, algorithm: &Algorithm) -> Result<Principal, AuthError> {
        if !self.prepared.offer.allows_user_signature(algorithm) {
            return Err(AuthError::SignatureAlgorithm(algorithm.clone()));
        }
        let authenticator = &self.service.node.authenticator;
        tokio::select! {
            biased;
            verified = authenticator.log_in_with_key(user, key, &self.login_client) => verified,
            () = self.socket_control.aborted() => Err(AuthError::ConnectionClosing),
        }
    }

    /// Acts on the result of verifying a credential: starts the session, requests the remaining credential, or rejects
    /// the attempt.
    async fn finish_attempt(
        &mut self,
        user: &str,
        verified: Result<Principal, AuthError>,
        method: &'static str,
    ) -> Auth {
        self.declined_offer = None;

        let authenticator = self.service.node.authenticator.clone();
        let service_name = self.service.name.clone();
        let peer_ip = self.peer.ip();
        let progress = verified.and_then(|new| {
            authenticator.combine_credentials(self.login.partial_principal(), new, &service_name, peer_ip)
        });

        let (principal, methods) = match progress {
            Err(AuthError::Challenge(login)) => {
                return self.prompt_challenge(PendingChallenge { login, then: None }, method);
            }
            Err(error) => return self.fail_login(user, method, Reason::from(&error)),
            Ok(AuthProgress::Partial(principal, missing)) => {
                self.login.set_partial_success(principal, missing, method);
                return self.partial_success();
            }
            Ok(AuthProgress::Complete(principal)) => (principal, self.login.combined_method_name(method)),
        };

        match authenticator.check_second_factor(&principal, &service_name, self.peer) {
            Err(AuthError::SecondFactor(TotpError::CodeRequired)) => {
                self.login.await_code(principal, method);
                match method {
                    KEYBOARD_INTERACTIVE => self.prompt_code(PendingPrompt::Code),
                    _ => self.partial_success(),
                }
            }
            Err(AuthError::SecondFactor(TotpError::ProviderRequired(_))) => {
                self.ask_provider(user, principal, AfterSecondFactor::StartSession(methods), method)
                    .await
            }
            _ => self.accept(user, principal, methods, method).await,
        }
    }

    fn partial_success(&self) -> Auth {
        Auth::Reject {
            proceed_with_methods: Some(self.remaining_methods()),
            partial_success: true,
        }
    }

    /// Starts the session of a login with `methods`, of which `method` is the last, or rejects the attempt.
    async fn accept(&mut self, user: &str, principal: Principal, methods: &'static str, method: &'static str) -> Auth {
        match self.start_session(principal, methods).await {
            Ok(()) => {
                self.login.finish();
                Auth::Accept
            }
            Err(reason) => {
                let rejection = self.fail_login(user, method, Reason::from(&reason));
                // The session limit can be reported to the client only after authentication succeeds. `auth_succeeded`
                // disconnects in the same step, and the connection is unusable without a session anyway.
                if self.session_limit_message.get().is_some() {
                    self.login.finish();
                    return Auth::Accept;
                }
                rejection
            }
        }
    }

    async fn start_session(&mut self, principal: Principal, method: &'static str) -> Result<(), SessionStartError> {
        let request = LoginRequest {
            principal,
            peer: self.peer,
            service: &self.service.name,
            settings: self.prepared.service(),
            protocol: PROTOCOL,
            method,
            shared_slot: None,
        };
        let started = self.service.node.start_session(request).await;
        if let Err(SessionStartError::TooManySessions(limit)) = &started {
            self.session_limit_message.get_or_init(|| limit.to_string());
        }
        let registered = started?;
        let session = registered.session().clone();
        self.notifications
            .try_send(Notification::LoggedIn(registered))
            .map_err(|_| AuthError::ConnectionClosing)?;
        self.session = Some(session);
        Ok(())
    }
}
