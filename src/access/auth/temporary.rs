//! Logins with an account's temporary credentials. The admin API creates them.
//!
//! A temporary password or key replaces only the permanent one, so every other requirement of the account still applies.

use std::net::IpAddr;

use argosy_model::catalog::{Account, RequiredAuth, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_session::{Credential, Principal};
use argosy_util::crypto::RandomError;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

use super::lockout::throttle::{AuthMethod, Lockout};
use super::{AuthError, Authenticator, PasswordOutcome};

/// The prefix of every temporary password. It lets secret scanners and the log's redaction recognize one.
const PASSWORD_PREFIX: &str = "argosy_temp_";

/// Generates a temporary password with 192 random bits.
pub fn new_password() -> Result<Zeroizing<String>, RandomError> {
    let secret = Zeroizing::new(argosy_util::crypto::random::<24>()?);
    let mut text = Zeroizing::new(PASSWORD_PREFIX.to_owned());
    URL_SAFE_NO_PAD.encode_string(secret.as_slice(), &mut text);
    Ok(text)
}

/// Marks `presented` as temporary if it is the password or key of one of the account's temporary credentials. A key
/// that has since become one of the account's own is not marked.
pub(super) fn identify(account: &Account, presented: Credential) -> Credential {
    if matches!(&presented, Credential::Key { key, .. } if account.keys.iter().any(|own| own.key == *key)) {
        return presented;
    }
    match account
        .temporary_credentials
        .iter()
        .find(|stored| stored.matches(&presented))
    {
        Some(stored) => Credential::Temporary(Box::new((stored.name.clone(), presented))),
        None => presented,
    }
}

/// Checks that the temporary credential `name` exists, includes `presented` and has not expired.
pub(super) fn check(account: &Account, name: &Name, presented: &Credential, now: UnixMillis) -> Result<(), AuthError> {
    match account.temporary_credential(name, presented) {
        None => Err(AuthError::TemporaryCredentialDeleted(name.clone())),
        Some(stored) if stored.expires_at <= now => Err(AuthError::TemporaryCredentialExpired(name.clone())),
        Some(_) => Ok(()),
    }
}

impl Authenticator {
    /// Decides on a login and records the outcome in the throttle. Returns `None` if `password` is not one of the
    /// account's temporary passwords.
    pub(super) async fn check_temporary_password(
        &self,
        username: &str,
        password: &str,
        service: &Name,
        client_ip: IpAddr,
    ) -> Option<Result<PasswordOutcome, AuthError>> {
        if !password.starts_with(PASSWORD_PREFIX) {
            return None;
        }

        let view = self.inner.node.view();
        let throttle = &self.throttle;
        let account = view.account(username)?;
        let credential = identify(
            &account.spec,
            Credential::Password {
                hash_digest: argosy_util::crypto::sha256(password.as_bytes()),
            },
        );
        credential.temporary()?;

        let principal = Principal::local(account.name.clone(), credential);
        let result = match throttle.lockout(username, client_ip, AuthMethod::Password) {
            Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)) => Err(error),
            None if inherit::required_auth(&view, &account.spec) == RequiredAuth::Key => {
                Err(AuthError::PasswordNotAllowed)
            }
            None => self
                .auth_context(&view, service, client_ip)
                .check_principal(&principal)
                .map(drop),
        };

        if result.is_ok() {
            self.record_correct_password(username, client_ip);
        } else {
            let id = throttle.attempt_id(username, PASSWORD_PREFIX, password, client_ip);
            throttle.record_failure_once(id, true, username, client_ip).await;
        }

        Some(result.map(|()| PasswordOutcome::Authenticated(principal)))
    }
}
