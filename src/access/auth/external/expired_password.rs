//! Changes the expired password of a directory's user.

use argosy_events::Event;
use argosy_session::Principal;
use argosy_util::task::spawn;
use zeroize::Zeroizing;

use super::LoginClient;
use crate::limits::MAX_PASSWORD_BYTES;
use crate::provider::{Provider, is_sendable_password};
use crate::{AuthError, Authenticator, PasswordChangeContext, PasswordChangeError, PasswordOutcome};

fn refusal(violation: &str) -> PasswordChangeError {
    PasswordChangeError::Policy(vec![violation.to_owned()])
}

impl PasswordChangeContext<'_> {
    fn client(&self) -> LoginClient {
        LoginClient {
            service: self.service.clone(),
            peer: self.peer,
            protocol: self.protocol,
            on_wait: None,
        }
    }
}

impl Authenticator {
    /// Returns whether a provider, and not the catalog, has the password of `username`.
    pub(crate) fn is_external(&self, username: &str, context: &PasswordChangeContext<'_>) -> bool {
        !self.route(username, &context.client()).1
    }

    /// Does for an external user what [`change_password`](Self::change_password) does for an account.
    pub(crate) async fn change_expired_password(
        &self,
        username: &str,
        old: Zeroizing<String>,
        new: Zeroizing<String>,
        context: PasswordChangeContext<'_>,
    ) -> Result<Principal, PasswordChangeError> {
        let client = context.client();
        let outcome = self
            .log_in_with_password(username, old.clone(), &client, || false)
            .await;
        let PasswordOutcome::MustChange { principal, .. } = outcome.map_err(PasswordChangeError::Auth)? else {
            return Err(refusal(
                "cannot be set here: change it at your organization's identity provider",
            ));
        };

        self.authorize_password_change(&principal, &context)
            .map_err(PasswordChangeError::Auth)?;
        if new.len() > MAX_PASSWORD_BYTES || !is_sendable_password(&new) {
            return Err(refusal(&format!(
                "must be one line of printable text, with at most {MAX_PASSWORD_BYTES} bytes"
            )));
        }

        self.count_self_service_change(&principal.account)
            .map_err(|_| refusal("cannot be set: there have been too many attempts in the last hour"))?;
        let provider = principal.provider().and_then(|name| self.provider(name));
        let provider = provider.ok_or(PasswordChangeError::Auth(AuthError::UnknownAccount))?;

        let event = Event::CredentialChanged {
            account: principal.account.clone(),
            provider: principal.provider().cloned(),
            groups: Vec::new(),
            peer: context.peer,
            protocol: context.protocol,
            change: "password-changed",
            subject: String::new(),
            revision: None,
        };

        let journal = self.inner.node.journal.clone();
        let account = principal.account.clone();
        // Run in a separate task, so that the change is recorded even if the client disconnects.
        let task = spawn(async move {
            let changed = provider.change_password(account.as_str(), &old, &new).await;
            if changed == Ok(true) {
                journal.record(event);
            }
            changed
        });

        match task.await {
            Ok(Ok(true)) => Ok(Principal {
                second_factor: context.second_factor,
                ..principal
            }),
            Ok(Ok(false)) => Err(refusal(
                "does not meet your organization's rules for length, complexity and reuse",
            )),
            Ok(Err(error)) => Err(PasswordChangeError::Unavailable(error.to_string())),
            Err(error) => Err(PasswordChangeError::Unavailable(error.to_string())),
        }
    }
}
