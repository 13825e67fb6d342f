//! Clients for identity providers: LDAP, HTTP, OpenID Connect and RADIUS.

mod http;
mod ldap;
mod oidc;
mod radius;

use std::sync::Arc;

use argosy_auth::provider::{Provider, ProviderError};
use argosy_model::catalog::{ClientTls, IdentityProvider, Kind, Object, ProviderSource, Secret};
use argosy_model::clock::Clock;
use argosy_model::ids::Name;
use argosy_net::outbound;
use argosy_node::NodeHandle;
use zeroize::Zeroizing;

/// What a client is built from, besides the spec of its type.
#[derive(Clone)]
pub struct ProviderContext {
    /// The provider's name.
    pub name: Name,
    /// The provider's spec.
    pub spec: IdentityProvider,
    /// The cluster's clock.
    pub clock: Clock,
    /// The secrets in the spec, each with its plaintext.
    pub secrets: Vec<(Secret, Zeroizing<Vec<u8>>)>,
}

impl ProviderContext {
    /// Returns the plaintext of a secret in the spec.
    pub fn secret(&self, secret: &Secret) -> Result<Zeroizing<String>, ProviderError> {
        let found = self.secrets.iter().find(|(sealed, _)| sealed == secret);
        let (_, plaintext) = found.ok_or_else(|| ProviderError::unavailable("a secret was not decrypted"))?;
        Ok(Zeroizing::new(String::from_utf8_lossy(plaintext).into_owned()))
    }

    /// Builds the TLS configuration for `tls`, which is part of the spec.
    pub fn tls_config(&self, tls: &ClientTls) -> Result<rustls::ClientConfig, ProviderError> {
        let key = tls.client_key.as_ref().map(|key| self.secret(key)).transpose()?;
        outbound::client_config(tls, key.as_ref().map(|key| key.as_bytes())).map_err(ProviderError::unavailable)
    }
}

/// Builds the client for `provider`, without connecting to it.
///
/// # Errors
/// Fails if a secret cannot be decrypted or the TLS settings are unusable on this node.
pub async fn build(provider: &Object<IdentityProvider>, node: &NodeHandle) -> Result<Arc<dyn Provider>, ProviderError> {
    let spec = serde_json::to_value(&provider.spec).map_err(ProviderError::unavailable)?;
    let mut secrets = Vec::new();
    for (_, secret) in Secret::find_all(&spec) {
        let associated_data = Secret::context(Kind::IdentityProvider, &provider.name);
        let plaintext = node.unseal(&associated_data, &secret.sealed).await;
        let plaintext =
            plaintext.map_err(|error| ProviderError::Unavailable(format!("failed to decrypt a secret: {error}")))?;
        secrets.push((secret, plaintext));
    }

    let context = ProviderContext {
        name: provider.name.clone(),
        spec: provider.spec.clone(),
        clock: node.clock.clone(),
        secrets,
    };

    match &context.spec.source {
        // LDAP and Active Directory
        ProviderSource::Ldap(spec) => Ok(Arc::new(ldap::LdapClient::new(&context, spec)?)),
        // The customer's own service
        ProviderSource::Http(spec) => Ok(Arc::new(http::HttpClient::new(&context, spec)?)),
        // Single sign-on
        ProviderSource::Oidc(spec) => Ok(Arc::new(oidc::OidcClient::new(&context, spec)?)),
        ProviderSource::Radius(spec) => Ok(Arc::new(radius::RadiusClient::new(&context, spec)?)),
    }
}
