//! Predicts the result of a login for an administrator. No credential is verified, and no attempt is counted.

use std::net::{IpAddr, Ipv4Addr};

use argosy_model::catalog::{Account, Object, Service, View, inherit};

use crate::lockout::throttle::{AuthMethod, Lockout};
use crate::{AuthError, Authenticator, password_policy};

/// What would stop a client that has a valid credential.
#[derive(Debug)]
pub struct LoginCheck {
    /// Why every login would be refused.
    pub refusal: Option<AuthError>,
    /// Otherwise, why the account's password would not be enough.
    pub password_refusal: Option<AuthError>,
}

impl Authenticator {
    /// Runs the checks of a login that do not depend on the credential. Without `address`, it uses one that the
    /// account, its groups and the service allow, if there is one.
    pub fn check_login(
        &self,
        view: &View,
        account: &Object<Account>,
        service: &Object<Service>,
        address: Option<IpAddr>,
    ) -> LoginCheck {
        let of_account = inherit::rule_sets(view, &account.spec).map(|rules| rules.allowed_networks);
        let lists = Vec::from_iter(of_account.chain([&service.spec.allowed_networks]));

        // If two networks overlap, one contains the first address of the other.
        let candidates = || {
            lists
                .iter()
                .flat_map(|list| list.items())
                .map(|network| network.network())
        };
        let allowed = || candidates().find(|address| lists.iter().all(|list| list.allows_address(*address)));
        let address = address.or_else(allowed).or_else(|| candidates().next());
        let address = address.map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.to_canonical());

        let lockout = |method| {
            let lockout = self.throttle.lockout(account.name.as_str(), address, method);
            lockout.map(|(Lockout::Immediate(error) | Lockout::AfterVerification(error))| error)
        };

        let context = self.auth_context(view, &service.name, address);
        let allowed = self
            .check_staleness()
            .and_then(|()| context.check_login_allowed(account));
        let refusal = lockout(AuthMethod::Key).or(allowed.err());

        let change = password_policy::required_change_reason(view, account, context.now);
        let password_refusal = lockout(AuthMethod::Password).or(change.map(AuthError::MustChangePassword));

        LoginCheck {
            password_refusal: if refusal.is_none() && account.spec.password.is_some() {
                password_refusal
            } else {
                None
            },
            refusal,
        }
    }
}

impl AuthError {
    /// Returns `true` if a restriction of the service refused the login.
    pub fn is_service_rule(&self) -> bool {
        matches!(
            self,
            Self::ServiceNetwork(_) | Self::ServiceHours(_) | Self::ServiceNotAllowed
        )
    }
}
