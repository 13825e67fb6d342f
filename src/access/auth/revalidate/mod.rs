//! Checks that a session's credential and account are still valid in a view.
//!
//! The checks do no I/O. They run at each login, right after the session is registered, and in the reconciler for all
//! sessions. The caller closes sessions that fail.

use std::net::IpAddr;
use std::sync::Arc;

use argosy_model::catalog::{Account, Object, RequiredAuth, Service, View, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::NoAccount;
use argosy_model::ids::Name;
use argosy_session::{CloseReason, Credential, Principal, Session};

use super::lockout::bans::BanIndex;
use super::password::session_digest;
use super::{AuthError, certificates, client_certificates, hours};

/// Checks that `session` may continue on `node`, according to `view` at `now`.
///
/// The account must exist, be enabled, and not be expired, banned or inactive. It must allow this address and time. The
/// credential must still be valid and sufficient, and the service must allow the account. For an external user, the
/// provider must exist, be enabled and be used by the service, and no local account may have the name.
/// [`CloseReason::ServiceDisabled`] is returned only if no other check fails.
///
/// A session that passes is marked as having used its account.
pub fn revalidate_session(view: &View, session: &Session, node: &str, now: UnixMillis) -> Result<(), CloseReason> {
    revalidate_with_bans(&BanIndex::new(view), view, session, node, now)
}

/// Like [`revalidate_session`], but reuses `bans`, the ban index of `view`, across many sessions.
pub fn revalidate_with_bans(
    bans: &BanIndex,
    view: &View,
    session: &Session,
    node: &str,
    now: UnixMillis,
) -> Result<(), CloseReason> {
    let client_ip = session.peer.ip().to_canonical();
    let revoked = CloseReason::Revoked;

    let account = session
        .effective_account(view)
        .map_err(|error| revoked(error.to_string()))?;
    let context = AuthContext {
        view,
        service: &session.service,
        from: client_ip,
        through_gateway: session.gateway.is_some(),
        now,
        provider: session.provider(),
    };

    let credential = &session.principal.credential;
    check_account(view, &account.spec, client_ip, now)
        .and_then(|()| context.check_credential(&account.name, &account.spec, credential))
        .and_then(|()| check_required_auth(inherit::required_auth(view, &account.spec), credential))
        .and_then(|()| Ok(context.check_second_factor(&session.principal, &account.spec)?))
        // The session itself counts as activity, so check whether the account was inactive when the session started.
        .and_then(|()| context.check_inactivity(&account, session.started_at))
        .map_err(|error| revoked(error.to_string()))?;
    if let Some(ban) = bans.session_ban(session, now) {
        return Err(revoked(ban.to_string()));
    }

    let Some(service) = view.services.get(&session.service) else {
        return Err(CloseReason::ServiceDisabled);
    };
    context
        .check_service_access(&service.spec, &account)
        .map_err(|error| revoked(error.to_string()))?;
    if let Some(gateway) = &session.gateway
        && !service.spec.gateways.contains(gateway)
    {
        return Err(revoked(format!(
            "the service is no longer published on gateway `{gateway}`"
        )));
    }

    if let Some(name) = &session.gateway
        && let Some(gateway) = view.gateways.get(name)
        && !gateway.spec.client_networks.may_report(client_ip)
    {
        return Err(revoked(format!(
            "{client_ip} is not in the client networks of gateway `{name}`"
        )));
    }

    if !service.spec.is_enabled_on(node) {
        return Err(CloseReason::ServiceDisabled);
    }

    session.set_uses_slot(account.spec.max_sessions.is_some() && !session.is_visitor());
    session.mark_validated();
    Ok(())
}

/// Checks that the account may be used from `client_ip` at `now`, regardless of the credential.
pub(super) fn check_account(
    view: &View,
    account: &Account,
    client_ip: IpAddr,
    now: UnixMillis,
) -> Result<(), AuthError> {
    if !account.enabled {
        return Err(AuthError::AccountDisabled);
    }
    if view.is_partner_disabled(account.partner.as_ref()) {
        return Err(AuthError::PartnerDisabled);
    }
    if account.expires_at.is_some_and(|expires_at| expires_at <= now) {
        return Err(AuthError::AccountExpired);
    }

    let client_ip = client_ip.to_canonical();
    inherit::rule_sets(view, account).try_for_each(|rules| {
        let is_allowed = rules.allowed_networks.allows_address(client_ip);
        match (rules.group, hours::check(&rules.restrictions.hours, now)) {
            (None, _) if !is_allowed => Err(AuthError::AccountNetwork(client_ip)),
            (Some(group), _) if !is_allowed => Err(AuthError::GroupNetwork(group.clone(), client_ip)),
            (None, hours) => hours.map_err(AuthError::AccountHours),
            (Some(group), hours) => hours.map_err(|error| AuthError::GroupHours(group.clone(), error)),
        }
    })
}

/// Checks that `credential` satisfies the account's required authentication methods.
pub(super) fn check_required_auth(required_auth: RequiredAuth, credential: &Credential) -> Result<(), AuthError> {
    let password = credential.has_password();
    let key = credential.has_key();
    match required_auth {
        // Creating the token or link required a fully authenticated session.
        _ if credential.token_hash().is_some() || credential.share().is_some() => Ok(()),
        _ if credential.is_single_sign_on() || matches!(credential, Credential::As2(_)) => Ok(()),
        RequiredAuth::Any => Ok(()),
        RequiredAuth::Password if password => Ok(()),
        RequiredAuth::Key if key => Ok(()),
        RequiredAuth::PasswordAndKey if password && key => Ok(()),
        RequiredAuth::Password => Err(AuthError::PasswordRequired),
        RequiredAuth::Key => Err(AuthError::KeyRequired),
        RequiredAuth::PasswordAndKey => Err(AuthError::PasswordAndKeyRequired),
    }
}

/// The view, service, client address and time for an authentication check.
#[derive(Clone, Copy)]
pub(super) struct AuthContext<'a> {
    pub(super) view: &'a View,
    pub(super) service: &'a Name,
    pub(super) from: IpAddr,
    /// Whether a gateway has stated `from`.
    pub(super) through_gateway: bool,
    pub(super) now: UnixMillis,
    /// The identity provider of the account that is being checked, or `None` for a local account.
    provider: Option<&'a Name>,
}

impl<'a> AuthContext<'a> {
    /// Creates a context for local accounts. Only [`check_principal`](Self::check_principal) accepts external users.
    pub(super) fn new(view: &'a View, service: &'a Name, from: IpAddr, now: UnixMillis) -> Self {
        Self {
            view,
            service,
            from,
            through_gateway: false,
            now,
            provider: None,
        }
    }

    /// Checks that a local account or an external user may log in, and that the credential is valid. It need not be
    /// sufficient. Returns the effective account.
    pub(super) fn check_principal(&self, principal: &Principal) -> Result<Arc<Object<Account>>, AuthError> {
        let account = principal.effective_account(self.view).map_err(|error| match error {
            NoAccount::Deleted => AuthError::UnknownAccount,
            error => AuthError::ExternalUserRefused(error),
        })?;
        let context = AuthContext {
            view: self.view,
            service: self.service,
            from: self.from,
            through_gateway: self.through_gateway,
            now: self.now,
            provider: principal.provider(),
        };
        context.check_login_allowed(&account)?;
        context.check_credential(&account.name, &account.spec, &principal.credential)?;
        Ok(account)
    }

    /// Checks that the account may log in, regardless of the credential. Skips the service's restrictions if the
    /// service no longer exists.
    pub(super) fn check_login_allowed(&self, account: &Object<Account>) -> Result<(), AuthError> {
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is_active(argosy_model::injected_bugs::Bug::AdmitDisabledAccount) {
            return Ok(());
        }
        check_account(self.view, &account.spec, self.from, self.now)?;
        self.check_inactivity(account, self.now)?;
        let service = self.view.services.get(self.service);
        service.map_or(Ok(()), |service| self.check_service_access(&service.spec, account))
    }

    /// Checks that the account was used or modified within `max_inactivity` before `timestamp`. The activity of
    /// external users is not tracked.
    fn check_inactivity(&self, account: &Object<Account>, timestamp: UnixMillis) -> Result<(), AuthError> {
        if self.provider.is_none()
            && let Some(max_days) = self.view.exceeded_inactivity(account, timestamp)
        {
            return Err(AuthError::AccountInactive(max_days));
        }
        Ok(())
    }

    /// Checks that the service allows this account, address and time.
    fn check_service_access(&self, service: &Service, account: &Object<Account>) -> Result<(), AuthError> {
        let view = self.view;
        let client_ip = self.from;
        let now = self.now;

        if self.provider.is_some_and(|provider| !service.uses_provider(provider)) {
            return Err(AuthError::ProviderNotUsed);
        }
        if !service.allowed_networks.allows_address(client_ip) {
            return Err(AuthError::ServiceNetwork(client_ip));
        }
        hours::check(&service.restrictions.hours, now).map_err(AuthError::ServiceHours)?;

        if view
            .tenant(account.spec.tenant.as_ref())
            .is_some_and(|tenant| !tenant.uses_service(self.service))
        {
            return Err(AuthError::ServiceNotInTenant);
        }

        if service.accounts.is_any() {
            return Ok(());
        }

        let groups = inherit::groups(view, &account.spec).unwrap_or_default();
        let groups = Vec::from_iter(groups.iter().map(|group| group.name.clone()));
        if service.admits(self.provider.is_none().then_some(&account.name), &groups) {
            return Ok(());
        }

        Err(AuthError::ServiceNotAllowed)
    }

    /// Checks that the credential is authorized for this account and has not expired. A deleted service is not an error
    /// here. The password, key or certificate of an external user is authorized by the provider.
    pub(super) fn check_credential(
        &self,
        name: &Name,
        account: &Account,
        credential: &Credential,
    ) -> Result<(), AuthError> {
        let is_external = self.provider.is_some();
        match credential {
            Credential::Password { .. } | Credential::SingleSignOn if is_external => Ok(()),
            Credential::SingleSignOn => Err(AuthError::NoCredential),
            Credential::Password { hash_digest } => match session_digest(account) {
                None => Err(AuthError::PasswordRemoved),
                Some(current) if current != *hash_digest => Err(AuthError::PasswordChanged),
                Some(_) => Ok(()),
            },
            Credential::Key { key, fingerprint } => {
                let mut found = account
                    .keys
                    .iter()
                    .filter(|authorized| authorized.key == *key)
                    .peekable();
                if !is_external && found.peek().is_none() {
                    return Err(AuthError::UnknownKey(fingerprint.clone()));
                }

                if !is_external
                    && found.all(|authorized| authorized.expires_at.is_some_and(|expires_at| expires_at <= self.now))
                {
                    return Err(AuthError::KeyExpired(fingerprint.clone()));
                }

                if key.starts_with(argosy_model::ssh_algorithms::DSA) && !self.accepts_dsa() {
                    return Err(AuthError::DsaNotAllowed);
                }
                Ok(())
            }
            Credential::Token { secret_hash, .. } => {
                let token = account.tokens.iter().find(|token| token.secret_hash == *secret_hash);
                let token = token.ok_or(AuthError::TokenDeleted)?;
                match token.expires_at {
                    Some(expires_at) if expires_at <= self.now => Err(AuthError::TokenExpired),
                    _ => Ok(()),
                }
            }
            Credential::As2(partner) => {
                let partner = self.view.partners.get(partner).filter(|partner| partner.spec.enabled);
                let as2 = partner.and_then(|partner| partner.spec.as2.as_ref());
                let is_linked = as2.is_some_and(|as2| as2.receive.account.as_deref() == Some(name));
                is_linked.then_some(()).ok_or(AuthError::NoCredential)
            }
            Credential::Share(id) => {
                let share = self.view.operational.shares.all().get(id);
                let share = share.ok_or(AuthError::ShareRevoked)?;
                let until = share
                    .valid_until(self.view, account)
                    .ok_or(AuthError::SharingNotAllowed)?;
                (self.now < until).then_some(()).ok_or(AuthError::ShareExpired)
            }
            Credential::Certificate(certified) => {
                let origin = (self.from, self.now);
                certificates::validate(self.view, self.service, (name, account), certified, origin)
            }
            Credential::ClientCertificate(certificate) => {
                client_certificates::check_trusted(self.view, self.service, certificate, self.now)?;
                if is_external {
                    Ok(())
                } else {
                    client_certificates::check_authorized(account, certificate)
                }
            }
            Credential::WithClientCertificate(within) => {
                client_certificates::check_presented(self.view, self.service, &within.1, self.now)?;
                self.check_credential(name, account, &within.0)
            }
            Credential::Temporary(temporary) => super::temporary::check(account, &temporary.0, &temporary.1, self.now),
            Credential::Both(both) => {
                // A session has only one scope.
                if both
                    .0
                    .temporary()
                    .zip(both.1.temporary())
                    .is_some_and(|(first, second)| first.0 != second.0)
                {
                    return Err(AuthError::MixedTemporaryCredentials);
                }
                self.check_credential(name, account, &both.0)?;
                self.check_credential(name, account, &both.1)
            }
        }
    }

    /// Returns `true` if the service has `legacy_dsa` set or no longer exists.
    pub(super) fn accepts_dsa(&self) -> bool {
        let service = self.view.services.get(self.service);
        service.is_none_or(|service| service.spec.ssh.legacy_dsa)
    }
}

#[cfg(test)]
mod tests;
