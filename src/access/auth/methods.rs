//! Authentication with SSH keys and certificates, and combination of several credentials in one login.
//!
//! The crate root verifies passwords. The protocol servers store partial results and discard them when the username
//! changes.

use std::net::IpAddr;

use argosy_crypto::keys;
use argosy_model::catalog::{RequiredAuth, View, inherit};
use argosy_model::ids::Name;
use argosy_model::ingress::Ingress;
use argosy_session::{CertifiedKey, CloseReason, Credential, Principal, Session};
use russh::keys::{Certificate, PublicKey};

use super::lockout::throttle::{AuthMethod, Lockout};
use super::revalidate::{self, AuthContext};
use super::{AuthError, Authenticator, certificates};

/// The state of a login after a credential was accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthProgress {
    /// The client has provided every credential that the account requires.
    Complete(Principal),
    /// Another credential is required. Contains the result so far and the missing method.
    Partial(Principal, MissingMethod),
}

/// The authentication method that a partial login still requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingMethod {
    /// A password.
    Password,
    /// A key or a certificate.
    Key,
}

impl Authenticator {
    /// Checks that `key` authenticates the account `username` on `service`.
    ///
    /// The caller must verify the signature. If the client offered the key without a signature, success only means that
    /// the key would be accepted.
    pub fn authenticate_key(
        &self,
        username: &str,
        key: &PublicKey,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<Principal, AuthError> {
        self.check_key_lockout(username, client_ip)?;
        let view = self.inner.node.view();
        let context = self.auth_context(&view, service, client_ip);
        let credential = Credential::Key {
            key: keys::validate(key, context.accepts_dsa())?,
            fingerprint: keys::fingerprint(key),
        };
        self.check_staleness()?;
        authenticate_key_credential(&context, username, credential)
    }

    /// Checks that an SSH user certificate authenticates the account `username` on `service`.
    ///
    /// The caller must have verified that the client holds the certified key.
    pub fn authenticate_certificate(
        &self,
        username: &str,
        certificate: &Certificate,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<Principal, AuthError> {
        self.check_key_lockout(username, client_ip)?;
        let certified: CertifiedKey = certificates::parse(certificate)?;
        let view = self.inner.node.view();
        // A connection can briefly outlive its service. Without the service, there is no list of trusted CAs to check.
        if !view.services.contains_key(service) {
            return Err(AuthError::ServiceRemoved);
        }
        let context = self.auth_context(&view, service, client_ip);
        self.check_staleness()?;
        authenticate_key_credential(&context, username, Credential::Certificate(Box::new(certified)))
    }

    /// Returns `true` if `service` trusts an SSH user CA. If so, an unknown offered key is not enough to reject the
    /// client, because it may belong to a certificate.
    pub fn accepts_certificates(&self, service: &Name) -> bool {
        let view = self.inner.node.view();
        let service = view.services.get(service);
        service.is_some_and(|service| !service.spec.user_authorities.is_empty())
    }

    /// Combines the `new` credential with the `previous` one from the same connection, and checks whether the login is
    /// complete.
    ///
    /// Both are validated against the latest view, so a credential that was revoked in between no longer counts. A
    /// second credential of the same type is rejected.
    pub fn combine_credentials(
        &self,
        previous: Option<&Principal>,
        new: Principal,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<AuthProgress, AuthError> {
        let view = self.inner.node.view();
        let context = self.auth_context(&view, service, client_ip);

        let subject = |principal: &Principal| principal.external.as_ref().map(|identity| identity.subject.clone());
        let credential = match previous {
            None => new.credential,
            Some(previous) if previous.id() != new.id() || subject(previous) != subject(&new) => {
                return Err(AuthError::AccountMismatch);
            }
            Some(previous) if previous.credential.has_password() == new.credential.has_password() => {
                return Err(AuthError::RepeatedMethod);
            }
            Some(previous) => Credential::Both(Box::new((previous.credential.clone(), new.credential))),
        };

        self.check_staleness()?;
        let principal = Principal {
            credential,
            second_factor: new
                .second_factor
                .or(previous.and_then(|previous| previous.second_factor)),
            ..new
        };

        let account = context.check_principal(&principal)?;
        let required = inherit::required_auth(context.view, &account.spec);
        match revalidate::check_required_auth(required, &principal.credential) {
            Ok(()) => Ok(AuthProgress::Complete(principal)),
            Err(_) if required == RequiredAuth::PasswordAndKey => {
                let missing = if principal.credential.has_key() {
                    MissingMethod::Password
                } else {
                    MissingMethod::Key
                };
                Ok(AuthProgress::Partial(principal, missing))
            }
            Err(reason) => Err(reason),
        }
    }

    /// Runs [`revalidate_session`](super::revalidate_session) on a new session, using the cached ban index.
    pub fn validate_new_session(&self, session: &Session, node: &str) -> Result<(), CloseReason> {
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::AdmitDisabledAccount) {
            return Ok(());
        }
        let view = self.inner.node.view();
        let bans = self.throttle.bans(&view);
        revalidate::revalidate_with_bans(&bans, &view, session, node, self.inner.node.clock.now())
    }

    pub(super) fn check_key_lockout(&self, username: &str, client_ip: IpAddr) -> Result<(), AuthError> {
        match self.throttle.lockout(username, client_ip, AuthMethod::Key) {
            Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)) => Err(error),
            None => Ok(()),
        }
    }

    pub(super) fn auth_context<'a>(&self, view: &'a View, service: &'a Name, client_ip: IpAddr) -> AuthContext<'a> {
        let mut context = AuthContext::new(view, service, client_ip, self.inner.node.clock.now());
        context.through_gateway = self.ingress() == Ingress::Gateway;
        context
    }
}

pub(super) fn authenticate_key_credential(
    context: &AuthContext<'_>,
    username: &str,
    credential: Credential,
) -> Result<Principal, AuthError> {
    let account = context.view.account(username).ok_or(AuthError::UnknownAccount)?;
    if inherit::required_auth(context.view, &account.spec) == RequiredAuth::Password {
        return Err(AuthError::KeyNotAllowed);
    }
    let credential = super::temporary::identify(&account.spec, credential);
    context.check_credential(&account.name, &account.spec, &credential)?;
    context.check_login_allowed(&account)?;
    Ok(Principal::local(account.name.clone(), credential))
}
