//! The result of a login: who the user is, and how the user authenticated.

use std::sync::Arc;

use argosy_model::catalog::{Account, Object, TotpId, View};
use argosy_model::credential::Credential;
use argosy_model::identity::{AccountId, ExternalIdentity, NoAccount, effective_account};
use argosy_model::ids::Name;
use argosy_model::x509::ClientCertificate;

/// An authenticated local account or external user. `argosy-auth` produces it, and a session starts from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The name of the account, or the canonical name of the external user. Use [`id`](Self::id) as a key.
    pub account: Name,
    /// What the identity provider said at the login, or `None` for a local account. A running session has the latest
    /// version in [`Session::identity`](crate::Session::identity).
    pub external: Option<Arc<ExternalIdentity>>,
    /// The credential that the client authenticated with.
    pub credential: Credential,
    /// The enrollment whose one-time code or recovery code was verified, if any.
    pub second_factor: Option<TotpId>,
}

impl Principal {
    /// Creates the principal of a local account.
    pub fn local(account: Name, credential: Credential) -> Self {
        Self {
            account,
            external: None,
            credential,
            second_factor: None,
        }
    }

    /// Creates the principal of a user whose `credential` an identity provider has accepted.
    pub fn external(identity: ExternalIdentity, credential: Credential) -> Self {
        Self {
            account: identity.username.clone(),
            external: Some(Arc::new(identity)),
            credential,
            second_factor: None,
        }
    }

    /// Returns the name of the identity provider, or `None` for a local account.
    pub fn provider(&self) -> Option<&Name> {
        self.external.as_ref().map(|identity| &identity.provider)
    }

    /// Returns the key of everything that the user owns or is limited by.
    pub fn id(&self) -> AccountId {
        AccountId {
            provider: self.provider().cloned(),
            name: self.account.clone(),
        }
    }

    /// Returns the account that applies to the principal in `view`.
    pub fn effective_account(&self, view: &View) -> Result<Arc<Object<Account>>, NoAccount> {
        effective_account(view, &self.account, self.external.as_deref())
    }

    /// Binds the principal to the client certificate of its connection. Revoking that certificate then closes the
    /// session, whichever credential was used to log in.
    #[must_use]
    pub fn with_client_certificate(self, certificate: &Arc<ClientCertificate>) -> Self {
        if self.credential.has_client_certificate() {
            return self;
        }
        Self {
            credential: Credential::WithClientCertificate(Box::new((self.credential, certificate.clone()))),
            ..self
        }
    }
}
