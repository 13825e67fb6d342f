//! Fetches and caches a provider's metadata (OpenID Connect Discovery 1.0) and signing keys.

use std::sync::Arc;
use std::time::Duration;

use argosy_auth::provider::ProviderError;
use http::Request;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{DecodingKey, Header};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{MIN_REFETCH_INTERVAL, OidcClient, parse, quote};

/// Maximum number of a provider's signing keys that are used.
const MAX_KEYS: usize = 64;

/// The fields of a provider's metadata that the code flow needs.
#[derive(Deserialize)]
pub(super) struct Metadata {
    pub(super) issuer: String,
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    pub(super) jwks_uri: String,
    pub(super) userinfo_endpoint: Option<String>,
    #[serde(default)]
    pub(super) authorization_response_iss_parameter_supported: bool,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

impl Metadata {
    /// Returns whether the provider supports `client_secret_post` but not `client_secret_basic`, which is the default.
    pub(super) fn requires_secret_in_body(&self) -> bool {
        let methods = &self.token_endpoint_auth_methods_supported;
        let supports = |name: &str| methods.iter().any(|method| method == name);
        supports("client_secret_post") && !supports("client_secret_basic")
    }
}

#[derive(Deserialize)]
struct KeySet {
    /// Parsed one by one, so that a key of an unknown type does not invalidate the others.
    keys: Vec<Value>,
}

/// A provider's metadata and signing keys.
pub(super) struct Discovery {
    pub(super) metadata: Metadata,
    /// The keys with their IDs.
    pub(super) keys: Vec<(Option<String>, DecodingKey)>,
}

impl Discovery {
    /// Returns the keys that may have signed a token with `header`.
    pub(super) fn keys_for<'a>(&'a self, header: &'a Header) -> impl Iterator<Item = &'a DecodingKey> {
        self.keys.iter().filter_map(move |(id, key)| {
            let matches = key.family() == header.alg.family() && (header.kid.is_none() || header.kid == *id);
            matches.then_some(key)
        })
    }
}

/// The time and result of the latest fetch. The lock is held during a fetch, so that only one runs at a time.
pub(super) type DiscoveryCache = Mutex<Option<(Instant, Result<Arc<Discovery>, ProviderError>)>>;

impl OidcClient {
    /// Returns the metadata and keys, and fetches them first if the cached ones are older than `max_age`.
    pub(super) async fn discover(&self, max_age: Duration) -> Result<Arc<Discovery>, ProviderError> {
        let mut cache = self.discovery.lock().await;
        if let Some((fetched_at, result)) = &*cache {
            let age = fetched_at.elapsed();
            if age < max_age && (result.is_ok() || age < MIN_REFETCH_INTERVAL) {
                return result.clone();
            }
        }
        let result = self.fetch_discovery().await.map(Arc::new);
        *cache = Some((Instant::now(), result.clone()));
        result
    }

    async fn fetch_discovery(&self) -> Result<Discovery, ProviderError> {
        let issuer = &self.spec.issuer;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let response = self.send(Request::get(&url), String::new()).await?;
        let metadata: Metadata = parse(&format!("discovery endpoint {url}"), &response)?;

        if metadata.issuer != issuer.as_str() {
            return Err(ProviderError::unavailable(format!(
                "the provider's issuer is {}; `issuer` must be exactly the same",
                quote(&metadata.issuer)
            )));
        }

        let required = [
            &metadata.authorization_endpoint,
            &metadata.token_endpoint,
            &metadata.jwks_uri,
        ];
        for endpoint in required.into_iter().chain(&metadata.userinfo_endpoint) {
            if !(endpoint.starts_with("https://") || (!self.spec.is_https() && endpoint.starts_with("http://"))) {
                let reason = format!("the provider's endpoint {} is not an https:// URL", quote(endpoint));
                return Err(ProviderError::unavailable(reason));
            }
        }

        let response = self.send(Request::get(&metadata.jwks_uri), String::new()).await?;
        let KeySet { keys } = parse("key endpoint", &response)?;
        let keys: Vec<_> = keys.into_iter().filter_map(signing_key).take(MAX_KEYS).collect();
        if keys.is_empty() {
            return Err(ProviderError::unavailable(
                "the provider publishes no usable signing key",
            ));
        }

        Ok(Discovery { metadata, keys })
    }
}

fn signing_key(value: Value) -> Option<(Option<String>, DecodingKey)> {
    let jwk: Jwk = serde_json::from_value(value).ok()?;
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    matches!(jwk.common.public_key_use, None | Some(PublicKeyUse::Signature)).then_some((jwk.common.key_id, key))
}
