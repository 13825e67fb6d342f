//! Single sign-on. Its failures do not count towards lockout: there is nothing to guess, and any site can make a browser
//! request the callback.

use argosy_model::identity::NoAccount;
use argosy_model::ids::Name;
use argosy_session::{Credential, Principal};

use super::LoginClient;
use crate::lockout::throttle::{AuthMethod, Lockout};
use crate::provider::{ExternalIdentity, PendingSignOn, Provider};
use crate::{AuthError, Authenticator};

const DISABLED: AuthError = AuthError::ExternalUserRefused(NoAccount::ProviderDisabled);

impl Authenticator {
    /// Starts a single sign-on. Returns the URL to send the browser to, and the state to keep until the callback.
    pub async fn begin_sign_on(
        &self,
        provider: &Name,
        redirect_uri: &str,
    ) -> Result<(String, PendingSignOn), AuthError> {
        let client = self.provider(provider).ok_or(DISABLED)?;
        let result = client.begin_sign_on(redirect_uri).await;
        result.map_err(|error| AuthError::Provider(provider.clone(), error))
    }

    /// Returns the user whom the provider has authenticated, given the query of the callback. Authorizes nothing.
    pub async fn finish_sign_on(
        &self,
        provider: &Name,
        pending: PendingSignOn,
        callback_query: &str,
    ) -> Result<ExternalIdentity, AuthError> {
        let client = self.provider(provider).ok_or(DISABLED)?;
        let result = client.finish_sign_on(pending, callback_query).await;
        result.map_err(|error| AuthError::Provider(provider.clone(), error))
    }

    /// Checks that the user from [`finish_sign_on`](Self::finish_sign_on) may log in to the client's service. A second
    /// factor may still be required.
    pub fn log_in_with_sign_on(
        &self,
        identity: ExternalIdentity,
        client: &LoginClient,
    ) -> Result<Principal, AuthError> {
        self.check_staleness()?;
        let name = identity.username.as_str();
        let client_ip = client.peer.ip();
        match self.throttle.lockout(name, client_ip, AuthMethod::Key) {
            Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)) => Err(error),
            None => self.admit_external(identity, Credential::SingleSignOn, &client.service, client_ip),
        }
    }
}
