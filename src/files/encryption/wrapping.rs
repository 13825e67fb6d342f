//! Converts storage keys to and from their stored form, with the transit engine of Vault if one is configured.

use std::time::Duration;

use argosy_model::catalog::{Kind, Object, Secret, StorageKey, VaultServer, View};
use argosy_model::ids::Name;
use argosy_net::outbound::{PooledClient, RequestError, RequestLimits, client_config, plain_config};
use argosy_storage::encrypted::{Key, KeyId};
use argosy_storage::object::Unseal;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use zeroize::Zeroizing;

const LIMITS: RequestLimits = RequestLimits {
    timeout: Duration::from_secs(5),
    max_response_bytes: 64 * 1024,
};

/// Why a storage key cannot be generated or used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum KeyError {
    #[error("the cluster's data key is not available")]
    Sealed,
    #[error("the key is malformed")]
    Malformed,
    #[error("the storage lacks the marker of a key")]
    NoMarker,
    #[error(transparent)]
    Random(#[from] argosy_util::crypto::RandomError),
    #[error("Vault server {server}: {source}")]
    Request { server: Name, source: RequestError },
    #[error("Vault server {server} returned {status} ({message}); check its `access_token`, `mount` and `transit_key`")]
    Refused {
        server: Name,
        status: http::StatusCode,
        message: String,
    },
    #[error(transparent)]
    Commit(#[from] argosy_node::CommitError),
    #[error(transparent)]
    Storage(#[from] argosy_storage::StorageError),
}

/// Returns the ID by which files name a key.
pub(crate) fn key_id(key: &Object<StorageKey>) -> Result<KeyId, KeyError> {
    u64::from_str_radix(key.name.as_str(), 16)
        .map(KeyId)
        .or(Err(KeyError::Malformed))
}

/// The storage keys of a running cluster or of a backup.
pub struct KeyStore<'a> {
    /// Contains the keys and the Vault servers.
    pub view: &'a View,
    /// Decrypts their secrets.
    pub unseal: &'a Unseal,
    /// Replaces the token of every Vault server.
    pub token: Option<&'a str>,
}

impl KeyStore<'_> {
    async fn unseal(
        &self,
        kind: Kind,
        name: &Name,
        secret: Option<&Secret>,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, KeyError> {
        let Some(secret) = secret else { return Ok(None) };
        (self.unseal)(Secret::context(kind, name), secret.clone())
            .await
            .map(Some)
            .ok_or(KeyError::Sealed)
    }

    /// Returns the `data` of the response.
    async fn post(
        &self,
        Object { name, spec, .. }: &Object<VaultServer>,
        url: String,
        body: Value,
    ) -> Result<Value, KeyError> {
        let client_key = self
            .unseal(Kind::VaultServer, name, spec.tls.client_key.as_ref())
            .await?;
        let token = self.unseal(Kind::VaultServer, name, spec.access_token.as_ref()).await?;

        let exchange = async {
            let client = if url.to_ascii_lowercase().starts_with("https:") {
                PooledClient::new(
                    client_config(&spec.tls, client_key.as_deref().map(Vec::as_slice))?,
                    LIMITS,
                    true,
                )?
            } else {
                PooledClient::private_only(plain_config()?, LIMITS)?
            };

            let mut request = http::Request::post(url).header("x-vault-request", "true");
            if let Some(token) = self.token.map(str::as_bytes).or(token.as_deref().map(Vec::as_slice)) {
                request = request.header("x-vault-token", token.trim_ascii());
            }
            client
                .send(
                    request
                        .body(body.to_string().into())
                        .or(Err(RequestError::InvalidUrl))?,
                )
                .await
        };

        let response = exchange.await.map_err(|source| KeyError::Request {
            server: name.clone(),
            source,
        })?;

        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if !response.status().is_success() {
            let message =
                Vec::from_iter(body["errors"][0].as_str().unwrap_or("no details").split_whitespace()).join(" ");
            return Err(KeyError::Refused {
                server: name.clone(),
                status: response.status(),
                message: argosy_util::text::excerpt(&message, 200),
            });
        }

        Ok(body["data"].clone())
    }

    /// Extends the life of a server's token. Not every token needs or allows that.
    pub(crate) async fn renew_token(&self, server: &Object<VaultServer>) {
        let _ = self
            .post(
                server,
                format!("{}/v1/auth/token/renew-self", server.spec.url),
                json!({}),
            )
            .await;
    }

    async fn decrypt(&self, server: &Object<VaultServer>, wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let data = self
            .post(
                server,
                server.spec.transit_url("decrypt"),
                json!({ "ciphertext": String::from_utf8_lossy(wrapped) }),
            )
            .await?;
        BASE64_STANDARD
            .decode(data["plaintext"].as_str().unwrap_or_default())
            .map(Zeroizing::new)
            .or(Err(KeyError::Malformed))
    }

    /// Wraps a key, and proves that the server will also unwrap it.
    pub(crate) async fn wrap(&self, server: &Object<VaultServer>, key: &Key) -> Result<Vec<u8>, KeyError> {
        let data = self
            .post(
                server,
                server.spec.transit_url("encrypt"),
                json!({ "plaintext": BASE64_STANDARD.encode(key.secret.as_slice()) }),
            )
            .await?;
        let wrapped = data["ciphertext"].as_str().ok_or(KeyError::Malformed)?.as_bytes();
        (**self.decrypt(server, wrapped).await? == *key.secret)
            .then(|| wrapped.to_vec())
            .ok_or(KeyError::Malformed)
    }

    /// Returns a key in usable form.
    pub async fn open(&self, key: &Object<StorageKey>) -> Result<Key, KeyError> {
        let mut secret = self
            .unseal(Kind::StorageKey, &key.name, Some(&key.spec.secret))
            .await?
            .unwrap_or_default();
        if let Some(server) = key
            .spec
            .vault_server
            .as_ref()
            .and_then(|server| self.view.vault_servers.get(server.name()))
        {
            secret = self.decrypt(server, &secret).await?;
        }
        Ok(Key {
            id: key_id(key)?,
            secret: Zeroizing::new(secret.as_slice().try_into().or(Err(KeyError::Malformed))?),
        })
    }
}
