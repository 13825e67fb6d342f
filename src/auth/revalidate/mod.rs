//! Whether what let a session in still holds in a view. Pure: asked at each login, right after registering, and by
//! the reconciler for all sessions.
//!
//! Closing what does not hold is left to whoever asks.

use std::net::IpAddr;

use argosy_model::catalog::{Account, Network, Object, RequiredAuth, Service, View, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_session::{CloseReason, Credential, Session};

use super::lockout::bans::Bans;
use super::password::digest;
use super::{AuthError, certificates, client_certificates, hours};

const MILLIS_OF_DAY: i64 = 24 * 3600 * 1000;

/// Whether `session` may go on in `view` on the node named `node` at `now`: its account exists, is enabled, not
/// expired, banned or forgotten, may come from this address at this hour, what was proven is still in place and enough,
/// and the service admits it. [`CloseReason::ServiceOff`] means that nothing else stands against it.
///
/// A session that once held is marked as one that used its account.
pub fn revalidate_session(view: &View, session: &Session, node: &str, now: UnixMillis) -> Result<(), CloseReason> {
    judge_among(&Bans::of(view), view, session, node, now)
}

/// [`revalidate_session`] for many sessions: `bans` are those of `view`.
pub fn judge_among(
    bans: &Bans,
    view: &View,
    session: &Session,
    node: &str,
    now: UnixMillis,
) -> Result<(), CloseReason> {
    let from = session.peer.ip().to_canonical();
    let revoked = CloseReason::Revoked;
    let account = view
        .account(session.account().as_str())
        .ok_or_else(|| revoked("the account was deleted".to_owned()))?;
    let scene = AuthContext {
        view,
        service: &session.service,
        from,
        now,
    };
    let credential = &session.principal.credential;
    standing(&account.spec, from, now)
        .and_then(|()| scene.credential_holds(&account.name, &account.spec, credential))
        .and_then(|()| enough(account.spec.required_auth, credential))
        // A session is itself a use: what counts is whether the account was forgotten before it began.
        .and_then(|()| in_use(view, &account, session.started_at))
        .map_err(|error| revoked(error.to_string()))?;
    if let Some(kept) = bans.session(session, now) {
        return Err(revoked(kept.to_string()));
    }
    let Some(service) = view.services.get(&session.service) else {
        return Err(CloseReason::ServiceOff);
    };
    admitted(view, &service.spec, &account, from, now).map_err(|error| revoked(error.to_string()))?;
    if !service.spec.is_enabled_on(node) {
        return Err(CloseReason::ServiceOff);
    }
    session.counts(account.spec.max_sessions.is_some());
    session.held();
    Ok(())
}

/// Whether the account may be used from `from` at `now`, whatever the credential.
pub(super) fn standing(account: &Account, from: IpAddr, now: UnixMillis) -> Result<(), AuthError> {
    if !account.enabled {
        return Err(AuthError::AccountDisabled);
    }
    if account.expires_at.is_some_and(|at| at <= now) {
        return Err(AuthError::AccountExpired);
    }
    let from = from.to_canonical();
    if !within(&account.allowed_networks, from) {
        return Err(AuthError::AccountNetwork(from));
    }
    hours::within(&account.restrictions.hours, now).map_err(AuthError::AccountHours)
}

/// Whether the account was used, or changed, lately enough before `at`.
fn in_use(view: &View, account: &Object<Account>, at: UnixMillis) -> Result<(), AuthError> {
    let settings = view.settings.get(argosy_model::catalog::settings::SETTINGS_NAME);
    let Some(max_inactivity) = settings.and_then(|settings| settings.spec.max_inactivity) else {
        return Ok(());
    };
    // Round up, so that an account is never refused early.
    let days_max = max_inactivity.signed_millis().saturating_add(MILLIS_OF_DAY - 1) / MILLIS_OF_DAY;
    let day_of = |moment: UnixMillis| moment.0.div_euclid(MILLIS_OF_DAY);
    let seen = view.seen.get(&account.name).map_or(i64::MIN, |day| i64::from(*day));
    let last = seen.max(day_of(account.changed_at));
    if day_of(at).saturating_sub(last) > days_max {
        return Err(AuthError::AccountInactive(days_max));
    }
    Ok(())
}

/// Whether the service takes this account, from there, at this hour.
fn admitted(
    view: &View,
    service: &Service,
    account: &Object<Account>,
    from: IpAddr,
    now: UnixMillis,
) -> Result<(), AuthError> {
    if !within(&service.allowed_networks, from) {
        return Err(AuthError::ServiceNetwork(from));
    }
    hours::within(&service.restrictions.hours, now).map_err(AuthError::ServiceHours)?;
    let for_all = service.accounts.is_empty() && service.groups.is_empty();
    if for_all || service.accounts.contains(&account.name) {
        return Ok(());
    }
    let is_member = inherit::groups(view, &account.spec).is_ok_and(|groups| {
        groups
            .iter()
            .any(|group| service.groups.iter().any(|listed| *listed == group.name))
    });
    if is_member {
        return Ok(());
    }
    Err(AuthError::ServiceNotAllowed)
}

/// Whether `networks` hold `address`; none: any.
fn within(networks: &[Network], address: IpAddr) -> bool {
    networks.is_empty() || networks.iter().any(|network| network.contains(&address))
}

/// Whether what was proven is what the account asks for.
pub(super) fn enough(proofs: RequiredAuth, credential: &Credential) -> Result<(), AuthError> {
    let (password, key) = (credential.has_password(), credential.has_key());
    match proofs {
        // Whoever made it had proven everything.
        _ if credential.token().is_some() => Ok(()),
        RequiredAuth::Any => Ok(()),
        RequiredAuth::Password if password => Ok(()),
        RequiredAuth::Key if key => Ok(()),
        RequiredAuth::PasswordAndKey if password && key => Ok(()),
        RequiredAuth::Password => Err(AuthError::PasswordRequired),
        RequiredAuth::Key => Err(AuthError::KeyRequired),
        RequiredAuth::PasswordAndKey => Err(AuthError::PasswordAndKeyRequired),
    }
}

/// Where and when something is asked.
#[derive(Clone, Copy)]
pub(super) struct AuthContext<'a> {
    pub(super) view: &'a View,
    pub(super) service: &'a Name,
    pub(super) from: IpAddr,
    pub(super) now: UnixMillis,
}

impl AuthContext<'_> {
    /// Whether the account may sign in, whatever the credential. A service that is gone is no reason here.
    pub(super) fn may_sign_in(&self, account: &Object<Account>) -> Result<(), AuthError> {
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::LetDisabledIn) {
            return Ok(());
        }
        standing(&account.spec, self.from, self.now)?;
        in_use(self.view, account, self.now)?;
        let service = self.view.services.get(self.service);
        service.map_or(Ok(()), |service| {
            admitted(self.view, &service.spec, account, self.from, self.now)
        })
    }

    /// Whether the credential lets this account in and has not expired. A service that is gone is no reason here.
    pub(super) fn credential_holds(
        &self,
        name: &Name,
        account: &Account,
        credential: &Credential,
    ) -> Result<(), AuthError> {
        match credential {
            Credential::Password { hash_digest } => match &account.password {
                None => Err(AuthError::PasswordRemoved),
                Some(hash) if digest(&hash.0) != *hash_digest => Err(AuthError::PasswordChanged),
                Some(_) => Ok(()),
            },
            Credential::Key { key, fingerprint } => {
                let mut found = account.keys.iter().filter(|known| known.key == *key).peekable();
                if found.peek().is_none() {
                    return Err(AuthError::UnknownKey(fingerprint.clone()));
                }
                if found.all(|known| known.expires_at.is_some_and(|at| at <= self.now)) {
                    return Err(AuthError::KeyExpired(fingerprint.clone()));
                }
                if key.starts_with(super::ssh_algorithms::DSA) && !self.takes_dsa() {
                    return Err(AuthError::DsaNotAllowed);
                }
                Ok(())
            }
            Credential::Token { secret_hash, .. } => {
                let token = account.tokens.iter().find(|token| token.secret_hash == *secret_hash);
                let token = token.ok_or(AuthError::TokenDeleted)?;
                match token.expires_at {
                    Some(at) if at <= self.now => Err(AuthError::TokenExpired),
                    _ => Ok(()),
                }
            }
            Credential::Certificate(certified) => {
                let when = (self.from, self.now);
                certificates::holds(self.view, self.service, (name, account), certified, when)
            }
            Credential::ClientCertificate(certificate) => {
                client_certificates::trusted(self.view, self.service, certificate, self.now)?;
                client_certificates::lets_in(account, certificate)
            }
            Credential::Within(within) => {
                client_certificates::still_shown(self.view, self.service, &within.1, self.now)?;
                self.credential_holds(name, account, &within.0)
            }
            Credential::Both(both) => {
                self.credential_holds(name, account, &both.0)?;
                self.credential_holds(name, account, &both.1)
            }
        }
    }

    /// Whether the service has the legacy setting for DSA keys.
    pub(super) fn takes_dsa(&self) -> bool {
        let service = self.view.services.get(self.service);
        service.is_none_or(|service| service.spec.ssh.legacy_dsa)
    }
}

#[cfg(test)]
mod tests;
