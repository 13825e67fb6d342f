//! USER, PASS and REIN.

use zeroize::Zeroizing;

use crate::state::{Action, LoginState, SessionState};
use crate::wire::Reply;

impl SessionState {
    /// Handles USER. A new name restarts the login sequence. Changing the user after login is rejected, which RFC 959
    /// permits. Repeating the login succeeds, because scripts do so after their client has logged in automatically.
    pub(crate) fn user(&mut self, name: String) -> Action {
        if self.login == LoginState::LoggedIn {
            return Action::Reply(if name == self.user {
                Reply::new(230, "Already logged in.")
            } else {
                Reply::new(530, "Already logged in as another user; use REIN or QUIT first.")
            });
        }
        if self.policy.require_tls_control && !self.secure {
            return Action::Reply(Reply::new(534, "TLS is required; use AUTH TLS first."));
        }
        self.user.clone_from(&name);
        self.login = LoginState::AwaitingPassword(name.clone());
        if self.has_client_certificate {
            return Action::CertificateLogin(name);
        }
        Action::Reply(Reply::new(331, "Please specify the password."))
    }

    pub(crate) fn pass(&mut self, password: Zeroizing<String>) -> Action {
        match std::mem::replace(&mut self.login, LoginState::AwaitingUser) {
            LoginState::AwaitingPassword(name) => Action::PasswordLogin(name, password),
            LoginState::LoggedIn => {
                self.login = LoginState::LoggedIn;
                Action::Reply(Reply::new(230, "Already logged in."))
            }
            LoginState::AwaitingUser => Action::Reply(Reply::new(503, "Log in with USER first.")),
        }
    }

    /// Handles REIN, which resets the session to its state after the greeting.
    ///
    /// Contrary to RFC 4217, section 13, TLS stays active. Otherwise the next user's credentials would be sent in
    /// plaintext, and an on-path attacker could downgrade the connection unnoticed.
    pub(crate) fn rein(&mut self) -> Action {
        let initial = Self::new(self.policy.clone());
        let previous = std::mem::replace(self, initial);
        self.secure = previous.secure;
        self.has_client_certificate = previous.has_client_certificate;
        self.private = previous.private;
        self.pbsz_received = previous.pbsz_received;
        Action::Reinitialize(Reply::new(220, "Service ready for new user."))
    }
}
