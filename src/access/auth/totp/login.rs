//! Decides which logins need a one-time code, and verifies codes subject to the limits on failed logins.
//!
//! Every session is checked here when it starts and whenever it is revalidated. A protocol that does not ask for the
//! code therefore cannot bypass it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use argosy_model::catalog::{
    Account, MfaRule, ProviderSource, RadiusFactor, SETTINGS_NAME, TotpId, TotpOwner, View, inherit,
};
use argosy_model::identity::ExternalIdentity;
use argosy_model::ids::Name;
use argosy_model::path::fold_case;
use argosy_session::Principal;
use argosy_util::task::spawn;
use zeroize::Zeroizing;

use super::{RecoveryCodes, TotpError, TotpSecret, TotpUser, split_suffix};
use crate::lockout::throttle::{AuthMethod, Lockout};
use crate::revalidate::AuthContext;
use crate::{AuthError, Authenticator};

/// What the rules in the settings say about one connection of one user.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Policy {
    /// A rule requires a code.
    Required,
    /// A rule requires that this identity provider confirms the login.
    Provider(Name),
    /// Rules cover the user, but not this protocol or network.
    Exempt,
    /// No rule covers the user.
    Voluntary,
}

impl TotpUser {
    /// Returns the user of a file transfer login.
    pub fn of(principal: &Principal) -> Self {
        match &principal.external {
            Some(identity) => Self::external(identity, false),
            None => Self::account(None, principal.account.clone()),
        }
    }

    /// Returns an external user, as an administrator or as a user of the file transfer services.
    pub fn external(identity: &ExternalIdentity, is_administrator: bool) -> Self {
        let mut user = Self::account(Some(identity.provider.clone()), identity.username.clone());
        user.owner.is_administrator = is_administrator;
        user.subject = Some(identity.subject.clone());
        user
    }

    /// Checks that the user cannot be an enrolled user under another spelling, where no subject tells them apart.
    ///
    /// An HTTP service need not return the canonical name. If it ignores case, the password alone would otherwise give
    /// access to the user's groups and administrator role. This scans the enrollments, so call it only at a login.
    pub(crate) fn check_spelling(&self, view: &View) -> Result<(), TotpError> {
        let provider = self
            .owner
            .provider
            .as_ref()
            .and_then(|name| view.identity_providers.get(name));
        let is_http = provider.is_some_and(|provider| matches!(provider.spec.source, ProviderSource::Http(_)));
        if provider.is_none() || self.enrollment(view).is_some() {
            return Ok(());
        }

        let owner = self.owner.to_string();
        let own = self.owner.name.as_str();
        let realm = owner.strip_suffix(own).unwrap_or_default();
        let folded = fold_case(own.as_bytes());

        let by_name = view
            .totps
            .values()
            .filter(|totp| is_http || totp.spec.subject.is_none());
        let mut enrolled = by_name.filter_map(|totp| totp.name.as_str().strip_prefix(realm));
        if enrolled.any(|name| name != own && fold_case(name.as_bytes()) == folded) {
            Err(TotpError::OtherSpelling)
        } else {
            Ok(())
        }
    }

    pub(crate) fn account(provider: Option<Name>, name: Name) -> Self {
        let owner = TotpOwner {
            is_administrator: false,
            provider,
            name,
        };
        Self { owner, subject: None }
    }
}

impl AuthContext<'_> {
    fn policy(&self, account: &Account) -> Policy {
        let settings = self.view.settings.get(SETTINGS_NAME);
        let rules = settings.map(|settings| settings.spec.mfa.required_for.as_slice());
        let Some(rules) = rules.filter(|rules| !rules.is_empty()) else {
            return Policy::Voluntary;
        };

        let Ok(groups) = inherit::groups(self.view, account) else {
            return Policy::Required;
        };

        let covers_user = |rule: &&MfaRule| {
            let mut listed = rule.groups.iter();
            rule.groups.is_empty() || listed.any(|listed| groups.iter().any(|group| *listed == group.name))
        };
        let mut own = rules.iter().filter(covers_user).peekable();
        if own.peek().is_none() {
            return Policy::Voluntary;
        }

        // A user who has only the password could enroll an app, so no rule for apps overrides one with a provider.
        let providers = own.filter(|rule| self.is_covered(rule)).map(|rule| &rule.provider);
        match providers.min_by_key(|provider| provider.is_none()) {
            Some(Some(provider)) => Policy::Provider(provider.name().clone()),
            Some(None) => Policy::Required,
            None => Policy::Exempt,
        }
    }

    /// Returns whether `rule` applies to the protocol and the network.
    fn is_covered(&self, rule: &MfaRule) -> bool {
        let kind = self.view.services.get(self.service).map(|service| service.spec.kind);
        rule.covers(kind, (!self.through_gateway).then_some(self.from))
    }

    /// Returns whether `provider` expects a passcode.
    fn takes_code(&self, provider: &Name) -> bool {
        let provider = self.view.identity_providers.get(provider);
        provider.is_some_and(|provider| provider.spec.second_factor() == Some(RadiusFactor::Code))
    }

    /// Checks that `principal`, whose effective account is `account`, has given a code if it needs one.
    pub(crate) fn check_second_factor(&self, principal: &Principal, account: &Account) -> Result<(), TotpError> {
        let policy = self.policy(account);
        let own = TotpUser::of(principal).enrollment(self.view).map(|totp| totp.spec.id);
        let enrolled = match &policy {
            Policy::Provider(provider) => Some(TotpId::of_provider(provider, &principal.account)),
            _ => own,
        };

        match principal.second_factor {
            Some(proved) if Some(proved) == enrolled => return Ok(()),
            // The rules have changed, or the client has moved to another network.
            Some(_) if second_factor_provider(self.view, principal).is_some() => {}
            Some(_) => return Err(TotpError::Replaced),
            None => {}
        }

        let credential = &principal.credential;
        // The holder of a temporary password is not the account's user, and has no codes.
        let is_interactive =
            credential.is_single_sign_on() || (credential.has_password() && credential.temporary().is_none());
        let is_needed = match policy {
            Policy::Required | Policy::Provider(_) => true,
            Policy::Exempt => false,
            Policy::Voluntary => enrolled.is_some() && is_interactive,
        };

        let mut tokens = account.tokens.iter();
        match tokens.find(|token| Some(&token.secret_hash) == credential.token_hash()) {
            _ if !is_needed
                || credential.share().is_some()
                || matches!(credential, argosy_model::credential::Credential::As2(_)) =>
            {
                Ok(())
            }
            _ if enrolled.is_none() && credential.temporary().is_some() => Err(TotpError::TemporaryCredential),
            _ if enrolled.is_none() => Err(TotpError::NotEnrolled),
            Some(token) if token.totp == enrolled => Ok(()),
            Some(_) => Err(TotpError::TokenWithoutFactor),
            None => Err(match policy {
                Policy::Provider(_) if credential.temporary().is_some() => TotpError::TemporaryCredential,
                Policy::Provider(provider) => TotpError::ProviderRequired(provider),
                _ => TotpError::CodeRequired,
            }),
        }
    }
}

impl Authenticator {
    /// Checks that `principal` needs no code, or has given it.
    ///
    /// # Errors
    /// Fails with [`TotpError::CodeRequired`] if the client should be asked for a code, and with
    /// [`TotpError::NotEnrolled`] if the user must enroll first.
    pub fn check_second_factor(
        &self,
        principal: &Principal,
        service: &Name,
        peer: SocketAddr,
    ) -> Result<(), AuthError> {
        let view = self.inner.node.view();
        let context = self.auth_context(&view, service, peer.ip());
        // A principal without an account is refused elsewhere, with a better reason.
        let Ok(account) = principal.effective_account(&view) else {
            return Ok(());
        };
        Ok(context.check_second_factor(principal, &account.spec)?)
    }

    /// Records the correct password of a local account as a successful login, unless the account has a second factor.
    /// Otherwise an attacker with the password could reset the count of wrong codes.
    pub(crate) fn record_correct_password(&self, username: &str, client_ip: IpAddr) {
        let view = self.inner.node.view();
        let is_confirmed = || {
            view.account(username)
                .is_some_and(|account| has_provider_rule(&view, &account.spec))
        };
        if !is_enrolled(&view, None, username) && !is_confirmed() {
            self.throttle.record_success(username, client_ip);
        }
    }

    /// Separates the code from a password, if `username` would append one. Other users' passwords are left alone,
    /// whatever they end in.
    pub fn split_code(
        &self,
        username: &str,
        password: &str,
        service: &Name,
        peer: SocketAddr,
    ) -> (Zeroizing<String>, Option<Zeroizing<String>>) {
        let owned = |text: &str| Zeroizing::new(text.to_owned());
        match split_suffix(password) {
            Some((password, code)) if self.appends_code(username, service, peer) => {
                (owned(password), Some(owned(code)))
            }
            _ => (owned(password), None),
        }
    }

    fn appends_code(&self, username: &str, service: &Name, peer: SocketAddr) -> bool {
        let view = self.inner.node.view();
        let context = self.auth_context(&view, service, peer.ip());

        if let Some(account) = view.account(username) {
            return match context.policy(&account.spec) {
                Policy::Provider(provider) => context.takes_code(&provider),
                Policy::Exempt => false,
                Policy::Required | Policy::Voluntary => is_enrolled(&view, None, username),
            };
        }

        // An external user's groups and canonical name are not known before the provider has seen the password.
        if let Policy::Provider(provider) = context.policy(&Account::default()) {
            return context.takes_code(&provider);
        }

        let lower = username.to_lowercase();
        let spelling = (service.clone(), lower.clone());
        let known = self.inner.canonical_names.lock().get(&spelling).cloned();
        let short = lower.rsplit('\\').next().and_then(|name| name.split('@').next());
        let names = [
            known.as_ref().map(Name::as_str),
            Some(username),
            Some(lower.as_str()),
            short,
        ];

        let providers = view.services.get(service).map(|service| service.spec.providers(&view));
        providers.into_iter().flatten().any(|provider| {
            let mut names = names.into_iter().flatten();
            names.any(|name| is_enrolled(&view, Some(&provider.name), name))
        })
    }

    /// Verifies the code that came with a password or with `principal`'s other credentials, if one came.
    pub async fn verify_appended_code(
        &self,
        principal: Principal,
        code: Option<Zeroizing<String>>,
        peer: SocketAddr,
    ) -> Result<Principal, AuthError> {
        match code {
            // The password has already been delayed.
            Some(code) if principal.credential.has_password() => self.check_code(principal, code, peer).await,
            Some(code) => self.verify_code(principal, code, peer).await,
            None => Ok(principal),
        }
    }

    /// Verifies a one-time code or recovery code of `principal`, and returns after the [`delay`](Self::delay). A wrong
    /// code counts as a failed login.
    pub async fn verify_code(
        &self,
        principal: Principal,
        code: Zeroizing<String>,
        peer: SocketAddr,
    ) -> Result<Principal, AuthError> {
        let delay = self.delay(&lockout_name(&principal), peer.ip());
        let result = self.check_code(principal, code, peer).await;
        if delay > Duration::ZERO {
            tokio::time::sleep(delay).await;
        }
        result
    }

    async fn check_code(
        &self,
        mut principal: Principal,
        code: Zeroizing<String>,
        peer: SocketAddr,
    ) -> Result<Principal, AuthError> {
        // Clients cancel a prompt with an empty response.
        if code.is_empty() {
            return Err(TotpError::CodeRequired.into());
        }

        let name = lockout_name(&principal);
        let client_ip = peer.ip();
        let slot = self.throttle.reserve_slot(&name, client_ip).await;
        let slot = slot.ok_or(AuthError::Busy)?;

        let lockout = self.throttle.lockout(&name, client_ip, AuthMethod::Password);
        if let Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)) = lockout {
            return Err(error);
        }

        // Run in a separate task, so that the attempt is counted even if the client disconnects.
        let this = self.clone();
        let user = TotpUser::of(&principal);
        let task = spawn(async move {
            let _slot = slot;
            let throttle = &this.throttle;
            let result = this.second_factors().verify(&user, &code, peer).await;
            match result {
                Ok(_) => throttle.record_success(&name, client_ip),
                // Unlike a password, a repeated code counts again, because it is a new guess in each time step.
                Err(TotpError::WrongCode) => throttle.record_failure(&name, client_ip).await,
                Err(_) => {}
            }
            result
        });

        let id = task.await.map_err(|_| AuthError::VerificationFailed)??;
        principal.second_factor = Some(id);
        Ok(principal)
    }

    /// Enrolls the user of `principal`. This adds an entry to the catalog history, so it shares the rate limit for
    /// changes of keys and tokens.
    pub async fn enroll(
        &self,
        principal: &Principal,
        secret: &TotpSecret,
        code: &str,
        peer: SocketAddr,
    ) -> Result<RecoveryCodes, TotpError> {
        let user = TotpUser::of(principal);
        let name = user.owner.object_name().ok_or(TotpError::UnsupportedName)?;
        let counted = self.count_self_service_change(&name);
        counted.map_err(|error| TotpError::Unavailable(error.to_string()))?;
        self.second_factors().enroll(&user, secret, code, peer).await
    }
}

/// Returns the identity provider that has confirmed the login of `principal`, if one has.
pub fn second_factor_provider<'a>(view: &'a View, principal: &Principal) -> Option<&'a Name> {
    let proved = principal.second_factor?;
    let mut providers = view.identity_providers.keys();
    providers.find(|provider| TotpId::of_provider(provider, &principal.account) == proved)
}

/// Returns whether an identity provider must confirm some logins of `account`.
pub(crate) fn has_provider_rule(view: &View, account: &Account) -> bool {
    let rules = view
        .settings
        .values()
        .flat_map(|settings| &settings.spec.mfa.required_for);
    rules.filter(|rule| rule.provider.is_some()).any(|rule| {
        let groups = inherit::groups(view, account).unwrap_or_default();
        rule.groups.is_empty()
            || rule
                .groups
                .iter()
                .any(|listed| groups.iter().any(|group| *listed == group.name))
    })
}

/// Returns whether a user of the file transfer services is enrolled.
fn is_enrolled(view: &View, provider: Option<&Name>, name: &str) -> bool {
    let user = Name::parse(name).map(|name| TotpUser::account(provider.cloned(), name));
    user.is_ok_and(|user| user.enrollment(view).is_some())
}

/// Returns the name under which the user's wrong passwords are counted.
pub(crate) fn lockout_name(principal: &Principal) -> String {
    match principal.external {
        Some(_) => principal.account.as_str().to_lowercase(),
        None => principal.account.to_string(),
    }
}
