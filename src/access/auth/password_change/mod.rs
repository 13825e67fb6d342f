//! Self-service password changes: verifies the old password, enforces the policy and writes the new hash to the
//! catalog.
//!
//! The protocol servers prompt the client.

mod revoked;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_model::catalog::{Account, CredentialKind, Object, TotpId, inherit};
use argosy_model::ids::Name;
use argosy_session::{Credential, Principal};
use futures_util::future::BoxFuture;
use zeroize::Zeroizing;

pub use self::revoked::{OtherAccess, describe_effects};
use super::limits::MAX_SELF_SERVICE_CHANGES;
use super::owner_mail::OwnerNotice;
use super::pool::VerifyResult;
use super::{AuthError, AuthProgress, Authenticator, password, password_policy};

/// The outcome of verifying a correct password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PasswordOutcome {
    /// The password is accepted.
    Authenticated(Principal),
    /// The password must be changed with [`Authenticator::change_password`] before the account can log in.
    MustChange {
        /// The account, for a login that requires a second credential. Must not be used to start a session.
        principal: Principal,
        /// The reason, as a clause that may be sent to the client.
        reason: String,
    },
}

/// A failure to change a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PasswordChangeError {
    /// Authentication failed. The reason is recorded in the journal and must not be sent to the client.
    #[error(transparent)]
    Auth(AuthError),
    /// The new password violates the policy. Each message is a clause that may be sent to the client, which can then
    /// try another password.
    #[error("the new password {}", .0.join("; it "))]
    Policy(Vec<String>),
    /// The change could not be attempted, or its outcome is unknown. The message is for the journal.
    #[error("{0}")]
    Unavailable(String),
}

/// What a person has chosen to end with their old password. Without a choice, only the links end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PasswordChoice {
    /// Whether the SSH keys and tokens that the account has added itself are revoked.
    pub revokes_keys_and_tokens: bool,
    /// Whether its share links stay.
    pub keeps_links: bool,
}

/// The connection on which a password change is requested.
#[derive(Debug, Clone, Copy)]
pub struct PasswordChangeContext<'a> {
    /// The result of an earlier authentication step on this connection.
    pub previous: Option<&'a Principal>,
    /// The second factor that the user has verified.
    pub second_factor: Option<TotpId>,
    /// What ends with the old password.
    pub choice: PasswordChoice,
    /// The service that accepted the connection.
    pub service: &'a Name,
    /// The client's address.
    pub peer: SocketAddr,
    /// The protocol name, for the journal.
    pub protocol: &'static str,
}

/// A catalog update that an account makes to its own credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialChange {
    /// The account's name.
    pub account: Name,
    /// The new spec, which differs from the current one only in its credentials.
    pub spec: Account,
    /// Whether the account's share links outlast a change of its password.
    pub keeps_links: bool,
    /// The revision of the account on which `spec` is based.
    pub revision: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// The protocol name, for the journal.
    pub protocol: &'static str,
    /// The type of change, for the journal, such as `password-changed` or `key-added`.
    pub action: &'static str,
    /// The affected key or token, for the journal.
    pub subject: String,
}

/// A failure to write a self-service change to the catalog.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccountWriteError {
    /// The account has changed since it was read. The caller should read it again and retry.
    #[error("the account was modified concurrently")]
    Stale,
    /// The change was rejected for the given reason.
    #[error("{0}")]
    Rejected(String),
    /// The outcome of the change is unknown.
    #[error("{0}")]
    Unknown(String),
}

/// Writes self-service changes to the catalog. Implemented by the node and by tests.
pub trait AccountWriter: Send + Sync {
    /// Proposes the change and resolves once it is committed and applied on this node.
    fn write(&self, change: CredentialChange) -> BoxFuture<'_, Result<(), AccountWriteError>>;
}

impl Authenticator {
    /// Checks that the password in `principal`, together with the connection's earlier credential, completes the login.
    ///
    /// Only then may the password be changed. A client that has only one of two required credentials, or owes a one-time code, must not be able
    /// to change it.
    pub fn authorize_password_change(
        &self,
        principal: &Principal,
        context: &PasswordChangeContext<'_>,
    ) -> Result<(), AuthError> {
        match self.combine_credentials(context.previous, principal.clone(), context.service, context.peer.ip())? {
            AuthProgress::Complete(complete) if complete.credential.temporary().is_some() => {
                Err(AuthError::PasswordChangeWithTemporaryCredential)
            }
            AuthProgress::Complete(mut complete) => {
                complete.second_factor = context.second_factor;
                self.check_second_factor(&complete, context.service, context.peer)
            }
            AuthProgress::Partial(..) => Err(AuthError::PasswordChangeNeedsKey),
        }
    }

    /// Changes the account's password, after verifying the old password again along with any other required credential.
    ///
    /// The returned principal has the new password as its credential. As with any login, the caller must register the
    /// session and then validate it.
    pub fn change_password<'a>(
        &'a self,
        username: &'a str,
        old: Zeroizing<String>,
        new: Zeroizing<String>,
        context: PasswordChangeContext<'a>,
    ) -> BoxFuture<'a, Result<Principal, PasswordChangeError>> {
        Box::pin(async move {
            if self.is_external(username, &context) {
                return self.change_expired_password(username, old, new, context).await;
            }

            let client_ip = context.peer.ip();
            // A new hash of the old password would conflict with the change.
            let _no_rehash = self.reserve_rehash(username);
            let outcome = self.verify_password(username, old, context.service, client_ip).await;
            let (PasswordOutcome::Authenticated(principal) | PasswordOutcome::MustChange { principal, .. }) =
                outcome.map_err(PasswordChangeError::Auth)?;
            self.authorize_password_change(&principal, &context)
                .map_err(PasswordChangeError::Auth)?;
            let unavailable = |reason: &str| PasswordChangeError::Unavailable(reason.to_owned());
            let view = self.inner.node.view();
            let account = view
                .account(principal.account.as_str())
                .ok_or_else(|| unavailable("the account was deleted concurrently"))?;
            if Some(&principal.credential) != current_credential(&account).as_ref() {
                return Err(unavailable("the password was changed concurrently"));
            }

            let policy = &inherit::password_rules(&view, &account.spec);
            let must_change = account
                .spec
                .password_state
                .requires_change(policy.max_age, self.inner.node.clock.now());
            if account.spec.locked_credentials.contains(&CredentialKind::Password) && !must_change {
                let violation = "cannot be set: only an administrator can change this account's password";
                return Err(PasswordChangeError::Policy(vec![violation.to_owned()]));
            }

            self.check_new_password(&account, policy, &new, client_ip).await?;

            // A password change adds an entry to the catalog history, so it shares the rate limit for key and token
            // changes.
            self.count_self_service_change(&account.name).map_err(|_| {
                let violation = format!(
                    "cannot be set: the account has reached the limit of {MAX_SELF_SERVICE_CHANGES} changes per hour"
                );
                PasswordChangeError::Policy(vec![violation])
            })?;

            // Password checks are slow, so the earlier credential may have been revoked in the meantime.
            self.authorize_password_change(&principal, &context)
                .map_err(PasswordChangeError::Auth)?;
            let bytes = Zeroizing::new(new.as_bytes().to_vec());
            let hashed = self.inner.pool.hash(self.ingress(), client_ip, bytes).await;
            let hash = hashed
                .ok_or_else(|| unavailable("the password hashing queue is full"))?
                .map_err(|reason| PasswordChangeError::Policy(vec![reason.to_string()]))?;
            let previous = account.spec.password.as_ref();
            let credential = Credential::Password {
                hash_digest: password::digest(&hash.0),
            };
            let now = self.inner.node.clock.now();
            let mut spec = Account {
                password_state: account
                    .spec
                    .password_state
                    .after_change(previous, now, policy.history_count),
                password: Some(hash),
                // The holder of an earlier invitation must not be able to replace the new password.
                invitation: None,
                ..account.spec.clone()
            };

            if context.choice.revokes_keys_and_tokens {
                spec.revoke_created(&account.spec);
            }

            let effects = self.password_effects(&view, &account.name, &spec, context.choice.keeps_links);
            let change = CredentialChange {
                keeps_links: context.choice.keeps_links,
                account: account.name.clone(),
                spec,
                revision: account.revision,
                peer: context.peer,
                protocol: context.protocol,
                action: "password-changed",
                subject: String::new(),
            };
            let written = self
                .write_change(change, Some(&OwnerNotice::PasswordChanged(effects)))
                .await;
            written.map_err(|error| PasswordChangeError::Unavailable(error.to_string()))?;

            Ok(Principal {
                credential,
                second_factor: context.second_factor,
                ..principal
            })
        })
    }

    pub(super) async fn check_new_password(
        &self,
        account: &Arc<Object<Account>>,
        policy: &argosy_model::catalog::PasswordRules,
        new: &Zeroizing<String>,
        client_ip: IpAddr,
    ) -> Result<(), PasswordChangeError> {
        let mut violations = password_policy::violations(policy, new, account.name.as_str());
        if new.len() > super::limits::MAX_PASSWORD_BYTES {
            violations.push(format!("must not exceed {} bytes", super::limits::MAX_PASSWORD_BYTES));
        }
        if new.contains(['\0', '\n', '\r']) {
            violations.push("must not contain a line break or a NUL character".to_owned());
        }

        if violations.is_empty() {
            for hash in password_policy::recent_hashes(policy, &account.spec) {
                let bytes = Zeroizing::new(new.as_bytes().to_vec());
                match self
                    .inner
                    .pool
                    .verify(self.ingress(), client_ip, bytes, hash.0.clone())
                    .await
                {
                    VerifyResult::Mismatch => {}
                    VerifyResult::Match => {
                        violations.push(password_policy::reuse_violation(policy));
                        break;
                    }
                    VerifyResult::Busy => {
                        let reason = "the password verification queue is full".to_owned();
                        return Err(PasswordChangeError::Unavailable(reason));
                    }
                }
            }
        }

        if violations.is_empty() {
            Ok(())
        } else {
            Err(PasswordChangeError::Policy(violations))
        }
    }
}

pub(super) fn current_credential(account: &Object<Account>) -> Option<Credential> {
    password::session_digest(&account.spec).map(|hash_digest| Credential::Password { hash_digest })
}

#[cfg(test)]
mod tests;
