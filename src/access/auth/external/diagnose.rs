//! `argosy identity-provider test`: a login that records its steps, starts no session and counts no failure.

use std::sync::Arc;

use argosy_model::catalog::{IdentityProvider, Object};

use super::{LoginClient, check_name, is_directory};
use crate::provider::{ExternalIdentity, LoginCredential, Provider, Trace};
use crate::{AuthError, Authenticator};

/// The outcome of [`Authenticator::test_provider`].
pub struct ProviderTest {
    /// What was done, in order.
    pub steps: Vec<String>,
    /// The user, or `None` if only the connection was tested.
    pub result: Result<Option<ExternalIdentity>, AuthError>,
}

impl Authenticator {
    /// Tests `provider` over new connections, even if it is disabled. Verifies each of `credentials` for `username`.
    /// Without credentials it looks the user up, and without a user it checks the connection.
    pub async fn test_provider(
        &self,
        provider: &Arc<Object<IdentityProvider>>,
        username: Option<&str>,
        credentials: Vec<LoginCredential>,
        client: &LoginClient,
    ) -> ProviderTest {
        let trace = Trace::recording();
        let failed = |error| AuthError::Provider(provider.name.clone(), error);

        let test = async {
            let provider = Arc::new(self.inner.providers.new_client(provider));
            let Some(username) = username else {
                return provider.check(&trace).await.map(|()| None).map_err(failed);
            };

            let mut identity = None;
            for credential in credentials {
                let noun = match credential {
                    LoginCredential::Password(_) => "password",
                    LoginCredential::SshKey { .. } | LoginCredential::ClientCertificate(_) => "key",
                };
                let chain = std::slice::from_ref(&provider);
                let attempt = client.attempt(username, credential);
                // A second factor is also asked about local accounts.
                identity = Some(match provider.object.spec.second_factor() {
                    Some(_) => provider.authenticate(&attempt, &trace).await.map_err(failed)?,
                    None => self.ask(chain, &attempt, false, &trace).await?,
                });
                trace.step(format_args!("the {noun} was accepted"));
            }

            if identity.is_none() {
                let view = self.inner.node.view();
                if provider.object.spec.second_factor().is_none() {
                    check_name(&view, username, is_directory(&provider))?;
                }
                identity = Some(provider.look_up(username, &trace).await.map_err(failed)?.identity);
            }

            Ok(if provider.object.spec.second_factor().is_none() {
                identity
            } else {
                None
            })
        };

        let result = test.await;
        ProviderTest {
            steps: trace.into_steps(),
            result,
        }
    }
}
