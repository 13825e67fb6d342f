//! Obtains and caches the access tokens for XOAUTH2: with client credentials (RFC 6749, section 4.4) as Microsoft 365
//! issues them, or with an assertion (RFC 7523) as Google Workspace does.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

use argosy_model::catalog::SmtpServer;
use argosy_net::oauth::{AccessToken, MAX_RESPONSE_BYTES, TokenRefusal};
use argosy_net::outbound::{PooledClient, RequestError, RequestLimits};
use argosy_util::crypto::sha256;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;
use zeroize::Zeroizing;

const MICROSOFT_SCOPE: &str = "https://outlook.office365.com/.default";
const GOOGLE_SCOPE: &str = "https://mail.google.com/";
const ASSERTION_LIFETIME_SECS: u64 = 600;
/// Number of cached tokens at which those that no mailer holds are dropped.
const MAX_CACHED_TOKENS: usize = 64;

/// A token. It is locked while it is being renewed, so that concurrent messages cause one request.
type Slot = Arc<Mutex<Option<Token>>>;

/// The tokens of this process, by a digest of the request for them. Most mailers last for only one message.
static TOKENS: LazyLock<parking_lot::Mutex<HashMap<[u8; 32], Slot>>> = LazyLock::new(Default::default);

struct Token {
    secret: Zeroizing<String>,
    renew_at: Instant,
    is_reused: bool,
}

/// Why there is no access token.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TokenError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Refusal(#[from] TokenRefusal),
    #[error("`oauth_service_account_key` is not the JSON key of a service account")]
    InvalidKey,
}

/// The tokens for one server.
pub(super) struct TokenSource {
    server: SmtpServer,
    /// The client secret or the service account's key.
    secret: Zeroizing<Vec<u8>>,
    client: PooledClient,
    slot: Slot,
}

#[derive(Deserialize)]
struct ServiceAccountKey {
    client_email: String,
    private_key: String,
}

impl TokenSource {
    pub fn new(
        server: &SmtpServer,
        secret: Zeroizing<Vec<u8>>,
        tls: rustls::ClientConfig,
        timeout: Duration,
    ) -> Result<Self, TokenError> {
        let limits = RequestLimits {
            timeout,
            max_response_bytes: MAX_RESPONSE_BYTES,
        };

        let fields = [
            server.oauth_token_url.as_deref(),
            server.oauth_client_id.as_deref(),
            server.oauth_scope.as_deref(),
            server.username.as_deref(),
        ];
        let key = sha256(json!([fields, sha256(&secret)]).to_string().as_bytes());

        let mut tokens = TOKENS.lock();
        if tokens.len() >= MAX_CACHED_TOKENS {
            tokens.retain(|_, slot| Arc::strong_count(slot) > 1);
        }

        Ok(Self {
            server: server.clone(),
            secret,
            // Like the mail server itself, the endpoint may be in a private network.
            client: PooledClient::new(tls, limits, true)?,
            slot: tokens.entry(key).or_default().clone(),
        })
    }

    /// Returns the cached token, or a new one after four fifths of its lifetime. Cancel safe.
    pub async fn get(&self) -> Result<Zeroizing<String>, TokenError> {
        let mut slot = self.slot.lock().await;
        if let Some(token) = slot.as_mut().filter(|token| Instant::now() < token.renew_at) {
            token.is_reused = true;
            return Ok(token.secret.clone());
        }
        Ok(slot.insert(self.request().await?).secret.clone())
    }

    /// Discards the cached token.
    pub async fn forget(&self) {
        *self.slot.lock().await = None;
    }

    /// Discards the cached token, and returns whether a new one could make a difference.
    pub async fn forget_reused(&self) -> bool {
        self.slot.lock().await.take().is_none_or(|token| token.is_reused)
    }

    fn form(&self) -> Result<String, TokenError> {
        let scope = self.server.oauth_scope.as_deref();
        let mut form = form_urlencoded::Serializer::new(String::new());
        match &self.server.oauth_client_id {
            Some(id) => form
                .append_pair("grant_type", "client_credentials")
                .append_pair("client_id", id)
                .append_pair("client_secret", &String::from_utf8_lossy(&self.secret))
                .append_pair("scope", scope.unwrap_or(MICROSOFT_SCOPE)),
            None => form
                .append_pair("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer")
                .append_pair(
                    "assertion",
                    &self
                        .assertion(scope.unwrap_or(GOOGLE_SCOPE))
                        .ok_or(TokenError::InvalidKey)?,
                ),
        };
        Ok(form.finish())
    }

    /// Signs a JWT with which the service account acts for the mailbox.
    fn assertion(&self, scope: &str) -> Option<String> {
        let account: ServiceAccountKey = serde_json::from_slice(&self.secret).ok()?;
        let key = PrivatePkcs8KeyDer::from_pem_slice(Zeroizing::new(account.private_key).as_bytes()).ok()?;
        let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok()?;
        let now = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs();
        let claims = json!({
            "iss": account.client_email,
            "sub": self.server.username,
            "aud": self.server.oauth_token_url,
            "scope": scope,
            "iat": now,
            "exp": now + ASSERTION_LIFETIME_SECS,
        });
        let parts = [json!({ "alg": "RS256", "typ": "JWT" }), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let mut signature = vec![0; key.public_modulus_len()];
        let random = aws_lc_rs::rand::SystemRandom::new();
        key.sign(&RSA_PKCS1_SHA256, &random, signed.as_bytes(), &mut signature)
            .ok()?;
        Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    async fn request(&self) -> Result<Token, TokenError> {
        let request = http::Request::post(self.server.oauth_token_url.as_deref().unwrap_or_default())
            .header(http::header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(self.form()?.into());
        let started = Instant::now();
        let response = self.client.send(request.map_err(|_| RequestError::InvalidUrl)?).await?;

        let credential = String::from_utf8_lossy(&self.secret);
        let AccessToken { secret, renew_at } =
            AccessToken::read(response.status(), response.body(), &credential, started)?;

        Ok(Token {
            secret,
            renew_at,
            is_reused: false,
        })
    }
}
