//! State retained between the authentication messages of one connection.
//!
//! Pending prompts and partial successes are discarded when the user name changes. `auth` verifies the credentials.
//! russh closes a connection that requests any service other than `ssh-connection`.

use argosy_auth::{MissingMethod, PendingLogin};
use argosy_model::catalog::TotpId;
use argosy_session::Principal;
use zeroize::Zeroizing;

use super::limits::MAX_NEW_PASSWORD_PROMPTS;

/// The login state of one connection. It does not implement `Debug`, because it can hold a password while a prompt is
/// pending.
#[derive(Default)]
pub struct LoginState {
    user: String,
    pending_prompt: PendingPrompt,
    /// The number of prompts for a new password so far.
    new_password_prompts: u32,
    partial: Option<PartialAuth>,
    /// The principal and the method of a login that lacks only a one-time code.
    awaiting_code: Option<(Principal, &'static str)>,
    /// The second factor that was verified before a password change.
    pub second_factor: Option<TotpId>,
    /// The verified password, which the provider of a second factor may need.
    pub password: Option<Zeroizing<String>>,
    /// The code for that provider, if one was appended to the password.
    pub code: Option<Zeroizing<String>>,
    /// The provider's question that the next keyboard-interactive request gets.
    pub challenge: Option<PendingChallenge>,
    done: bool,
    /// A failed login has been recorded for this connection.
    failure_recorded: bool,
}

/// A question of an identity provider.
#[derive(Clone)]
pub struct PendingChallenge {
    pub login: Box<PendingLogin>,
    /// `None` if the provider is verifying the password, and not a second factor.
    pub then: Option<AfterSecondFactor>,
}

/// What follows when a provider has confirmed the second factor.
#[derive(Clone)]
pub enum AfterSecondFactor {
    /// The session starts. Events record this name of the methods.
    StartSession(&'static str),
    /// The user is asked for a new password, with these instructions.
    ChangePassword(String),
}

/// The keyboard-interactive prompt that awaits a response.
#[derive(Default)]
pub enum PendingPrompt {
    /// No prompt is pending.
    #[default]
    None,
    /// The prompt for the current password.
    Password,
    /// The prompt for the one-time code that completes the login.
    Code,
    /// The question of an identity provider.
    Challenge(PendingChallenge),
    /// The prompt for the one-time code that must precede a password change.
    CodeBeforeChange {
        /// The result of verifying the current password.
        principal: Box<Principal>,
        /// The current password.
        old: Zeroizing<String>,
        /// The text of the prompt for the new password.
        instructions: String,
    },
    /// The prompt for a new password and its confirmation. The current password was correct but must be changed.
    NewPassword {
        /// The current password.
        old: Zeroizing<String>,
    },
}

/// The first of two required credentials, already verified.
struct PartialAuth {
    principal: Principal,
    missing: MissingMethod,
    method: &'static str,
}

impl LoginState {
    /// Sets the user name from an authentication message. A different name discards the pending prompt and any partial
    /// success.
    ///
    /// Returns `false` if the login is already complete and the message must be rejected.
    pub fn set_user(&mut self, user: &str) -> bool {
        if self.user != user {
            *self = Self {
                user: user.to_owned(),
                done: self.done,
                failure_recorded: self.failure_recorded,
                ..Self::default()
            };
        }
        !self.done
    }

    /// Records that the client was prompted for its password.
    pub fn expect_password(&mut self) {
        self.pending_prompt = PendingPrompt::Password;
    }

    /// Records that the client was prompted for a one-time code or the response to a challenge.
    pub fn expect_code(&mut self, prompt: PendingPrompt) {
        self.pending_prompt = prompt;
    }

    /// Records that `method` was the last step of a login that now lacks only a one-time code.
    pub fn await_code(&mut self, principal: Principal, method: &'static str) {
        self.awaiting_code = Some((principal, self.combined_method_name(method)));
        self.partial = None;
    }

    /// Returns the principal and the method of a login that lacks only a one-time code.
    pub fn awaiting_code(&self) -> Option<(Principal, &'static str)> {
        self.awaiting_code.clone()
    }

    /// Records a prompt for a new password. Returns `false` if the limit on such prompts has been reached.
    pub fn expect_new_password(&mut self, old: Zeroizing<String>) -> bool {
        self.new_password_prompts += 1;
        let within_limit = self.new_password_prompts <= MAX_NEW_PASSWORD_PROMPTS;
        self.pending_prompt = if within_limit {
            PendingPrompt::NewPassword { old }
        } else {
            PendingPrompt::None
        };
        within_limit
    }

    /// Returns and clears the pending prompt, so that each prompt gets only one response.
    pub fn take_pending_prompt(&mut self) -> PendingPrompt {
        std::mem::take(&mut self.pending_prompt)
    }

    /// Records that the first of two required credentials was verified using `method`.
    pub fn set_partial_success(&mut self, principal: Principal, missing: MissingMethod, method: &'static str) {
        self.awaiting_code = None;
        self.partial = Some(PartialAuth {
            principal,
            missing,
            method,
        });
    }

    /// Returns the partially authenticated principal, if any.
    pub fn partial_principal(&self) -> Option<&Principal> {
        self.partial.as_ref().map(|partial| &partial.principal)
    }

    /// Returns the method that is still required after a partial success.
    pub fn missing_method(&self) -> Option<MissingMethod> {
        // The methods that carry a password also carry a code.
        let code = self.awaiting_code.as_ref().map(|_| MissingMethod::Password);
        code.or(self.partial.as_ref().map(|partial| partial.missing))
    }

    /// Returns the name under which events record the login's methods, with `method` as the last step.
    pub fn combined_method_name(&self, method: &'static str) -> &'static str {
        match (self.partial.as_ref().map(|partial| partial.method), method) {
            (None, method) => method,
            (Some("publickey"), "password") => "publickey+password",
            (Some("publickey"), _) => "publickey+keyboard-interactive",
            (Some("password"), _) => "password+publickey",
            (Some(_), _) => "keyboard-interactive+publickey",
        }
    }

    /// Notes that a failed login has been recorded.
    pub fn mark_failure_recorded(&mut self) {
        self.failure_recorded = true;
    }

    /// Returns the user name and the partially successful method (or `none`) of a login that was neither completed nor
    /// rejected.
    pub fn abandoned_attempt(&self) -> Option<(&str, &'static str)> {
        let method = self.partial.as_ref().map_or("none", |partial| partial.method);
        let method = self.awaiting_code.as_ref().map_or(method, |(_, method)| method);
        let is_abandoned = !self.user.is_empty() && !self.done && !self.failure_recorded;
        is_abandoned.then_some((self.user.as_str(), method))
    }

    /// Marks the login as complete. Further authentication messages are rejected.
    pub fn finish(&mut self) {
        self.partial = None;
        self.password = None;
        self.code = None;
        self.challenge = None;
        self.pending_prompt = PendingPrompt::None;
        self.done = true;
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::ids::Name;
    use argosy_session::Credential;

    use super::*;

    fn has_no_prompt(login: &mut LoginState) -> bool {
        matches!(login.take_pending_prompt(), PendingPrompt::None)
    }

    fn alice() -> Principal {
        Principal::local(
            Name::parse("alice").unwrap(),
            Credential::Password { hash_digest: [0; 32] },
        )
    }

    #[test]
    fn user_change_discards_prompt_and_partial_success() {
        let mut login = LoginState::default();
        assert!(login.set_user("alice"));
        login.expect_password();
        login.set_partial_success(alice(), MissingMethod::Key, "password");
        assert!(login.set_user("bob"));
        assert!(has_no_prompt(&mut login));
        assert_eq!((login.partial_principal(), login.missing_method()), (None, None));
        login.expect_password();
        assert!(login.set_user("alice") && login.set_user("bob"));
        assert!(has_no_prompt(&mut login), "switching back must not restore the prompt");
        assert!(login.set_user("alice"));
        assert_eq!(
            login.partial_principal(),
            None,
            "switching back must not restore the partial success"
        );
    }

    #[test]
    fn prompt_accepts_only_one_response() {
        let mut login = LoginState::default();
        assert!(has_no_prompt(&mut login), "no prompt was sent");
        login.set_user("alice");
        login.expect_password();
        assert!(matches!(login.take_pending_prompt(), PendingPrompt::Password));
        assert!(has_no_prompt(&mut login));
    }

    #[test]
    fn new_password_prompts_are_limited_and_per_user() {
        let mut login = LoginState::default();
        login.set_user("alice");
        for _ in 0..MAX_NEW_PASSWORD_PROMPTS {
            assert!(login.expect_new_password(Zeroizing::new("old".to_owned())));
            assert!(matches!(login.take_pending_prompt(), PendingPrompt::NewPassword { old } if *old == "old"));
        }
        assert!(!login.expect_new_password(Zeroizing::new("old".to_owned())));
        assert!(has_no_prompt(&mut login));
        login.set_user("bob");
        assert!(login.expect_new_password(Zeroizing::new("old".to_owned())));
        login.set_user("alice");
        assert!(has_no_prompt(&mut login), "bob's password must not carry over to alice");
    }

    #[test]
    fn attempt_is_abandoned_unless_completed_or_rejected() {
        let mut login = LoginState::default();
        assert_eq!(login.abandoned_attempt(), None, "no user name was sent");
        login.set_user("alice");
        assert_eq!(login.abandoned_attempt(), Some(("alice", "none")));
        login.set_partial_success(alice(), MissingMethod::Key, "password");
        assert_eq!(login.abandoned_attempt(), Some(("alice", "password")));
        login.mark_failure_recorded();
        login.set_user("bob");
        assert_eq!(
            login.abandoned_attempt(),
            None,
            "a failure was already recorded for this connection"
        );
        let mut login = LoginState::default();
        login.set_user("alice");
        login.finish();
        assert_eq!(login.abandoned_attempt(), None);
    }

    #[test]
    fn rejects_messages_after_login() {
        let mut login = LoginState::default();
        login.set_user("alice");
        login.set_partial_success(alice(), MissingMethod::Key, "password");
        assert_eq!(login.combined_method_name("publickey"), "password+publickey");
        login.finish();
        assert!(!login.set_user("alice"));
        assert!(!login.set_user("bob"));
        assert_eq!(login.partial_principal(), None);
    }
}
