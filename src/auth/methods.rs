//! What must be proven: keys, certificates, and how one proof after another becomes enough.
//!
//! Verifying a password is left to the parent; carrying the proofs and forgetting them with the user name, to
//! `protocols`.

use std::net::IpAddr;

use argosy_model::catalog::{RequiredAuth, View};
use argosy_model::ids::Name;
use argosy_session::{CertifiedKey, CloseReason, Credential, Principal, Session};
use russh::keys::{Certificate, PublicKey};

use super::lockout::throttle::{Lockout, Proof};
use super::revalidate::{self, AuthContext};
use super::{AuthError, Authenticator, certificates, keys};

/// How far a login has come with one more proof.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Joined {
    /// All that the account asks for.
    Enough(Principal),
    /// Not yet: this much, and what is missing.
    Partly(Principal, Missing),
}

/// What a login still needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    /// The password.
    Password,
    /// A key or a certificate.
    Key,
}

impl Authenticator {
    /// Whether this public key lets the claimed account in through `service`. The caller has verified, or will verify,
    /// the signature: for an offer without a signature a principal means only that signing is worth while.
    pub fn key(&self, claimed: &str, key: &PublicKey, service: &Name, from: IpAddr) -> Result<Principal, AuthError> {
        self.keeps_out(claimed, from)?;
        let view = (self.inner.views)();
        let scene = self.scene(&view, service, from);
        let credential = Credential::Key {
            key: keys::admit(key, scene.takes_dsa())?,
            fingerprint: keys::fingerprint(key),
        };
        self.fresh()?;
        admitted(&scene, claimed, credential)
    }

    /// Whether this certificate lets the claimed account in through `service`. The caller has verified that the peer
    /// holds the certified key.
    pub fn certificate(
        &self,
        claimed: &str,
        certificate: &Certificate,
        service: &Name,
        from: IpAddr,
    ) -> Result<Principal, AuthError> {
        self.keeps_out(claimed, from)?;
        let certified: CertifiedKey = certificates::read(certificate)?;
        let view = (self.inner.views)();
        // Connections outlive their service for a moment, and then nothing says whose authority counts.
        if !view.services.contains_key(service) {
            return Err(AuthError::ServiceRemoved);
        }
        let scene = self.scene(&view, service, from);
        self.fresh()?;
        admitted(&scene, claimed, Credential::Certificate(Box::new(certified)))
    }

    /// Whether certificates may let anybody in through `service`: then an offered key alone says too little to refuse.
    pub fn takes_certificates(&self, service: &Name) -> bool {
        let view = (self.inner.views)();
        let service = view.services.get(service);
        service.is_some_and(|service| !service.spec.user_authorities.is_empty())
    }

    /// Joins what was proven `before` on the connection with the new proof. Both are judged now, so that what was taken
    /// away in between counts no more. The second proof of a kind is refused: it brings nothing.
    pub fn join(
        &self,
        before: Option<&Principal>,
        new: Principal,
        service: &Name,
        from: IpAddr,
    ) -> Result<Joined, AuthError> {
        let view = (self.inner.views)();
        let scene = self.scene(&view, service, from);
        let account = view.account(new.account.as_str()).ok_or(AuthError::UnknownAccount)?;
        let credential = match before {
            None => new.credential,
            Some(before) if before.account != new.account => {
                return Err(AuthError::AccountMismatch);
            }
            Some(before) if before.credential.has_password() == new.credential.has_password() => {
                return Err(AuthError::RepeatedMethod);
            }
            Some(before) => Credential::Both(Box::new((before.credential.clone(), new.credential))),
        };
        self.fresh()?;
        scene.may_sign_in(&account)?;
        scene.credential_holds(&account.name, &account.spec, &credential)?;
        let proven = Principal {
            account: account.name.clone(),
            credential,
        };
        match revalidate::enough(account.spec.required_auth, &proven.credential) {
            Ok(()) => Ok(Joined::Enough(proven)),
            Err(_) if account.spec.required_auth == RequiredAuth::PasswordAndKey => {
                let missing = if proven.credential.has_key() {
                    Missing::Password
                } else {
                    Missing::Key
                };
                Ok(Joined::Partly(proven, missing))
            }
            Err(reason) => Err(reason),
        }
    }

    /// [`revalidate_session`](super::revalidate_session) for a session that begins, without looking through all bans each time.
    pub fn judge_new(&self, session: &Session, node: &str) -> Result<(), CloseReason> {
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::LetDisabledIn) {
            return Ok(());
        }
        let view = (self.inner.views)();
        let bans = self.inner.throttle.bans(&view);
        revalidate::judge_among(&bans, &view, session, node, self.inner.clock.now())
    }

    pub(super) fn keeps_out(&self, claimed: &str, from: IpAddr) -> Result<(), AuthError> {
        match self.inner.throttle.keeps_out(claimed, from, Proof::Key) {
            Some(Lockout::AtOnce(reason) | Lockout::AfterTheProof(reason)) => Err(AuthError::Throttled(reason)),
            None => Ok(()),
        }
    }

    pub(super) fn scene<'a>(&self, view: &'a View, service: &'a Name, from: IpAddr) -> AuthContext<'a> {
        AuthContext {
            view,
            service,
            from,
            now: self.inner.clock.now(),
        }
    }
}

pub(super) fn admitted(scene: &AuthContext<'_>, claimed: &str, credential: Credential) -> Result<Principal, AuthError> {
    let account = scene.view.account(claimed).ok_or(AuthError::UnknownAccount)?;
    if account.spec.required_auth == RequiredAuth::Password {
        return Err(AuthError::KeyNotAllowed);
    }
    scene.credential_holds(&account.name, &account.spec, &credential)?;
    scene.may_sign_in(&account)?;
    Ok(Principal {
        account: account.name.clone(),
        credential,
    })
}
