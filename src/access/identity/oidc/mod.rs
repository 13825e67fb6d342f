//! Single sign-on with OpenID Connect: the authorization code flow with PKCE (OpenID Connect Core 1.0, section 3.1).
//!
//! A node keeps no state for a sign-on in progress, so the callback may arrive on any node.

mod claims;
mod discovery;
mod id_token;

use std::time::Duration;

use argosy_auth::provider::{
    ExternalIdentity, PendingSignOn, Provider, ProviderError, ProviderFuture, ReasonCode, Trace,
};
use argosy_model::catalog::OidcProvider;
use argosy_net::outbound::{PooledClient, RequestLimits, plain_config, trust_config};
use argosy_util::crypto::{random, sha256};
use argosy_util::percent;
use argosy_util::text::truncate;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use self::claims::{ClaimSet, Claims};
use self::discovery::{Discovery, DiscoveryCache};
use crate::ProviderContext;

/// Maximum size of a response from the provider.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;
/// Maximum length of a provider's text in the reason of an event.
const MAX_QUOTED_CHARS: usize = 200;
/// How long the provider's metadata and keys are cached.
const DISCOVERY_TTL: Duration = Duration::from_secs(15 * 60);
/// Minimum interval between fetches of the metadata and keys after a failure or an unknown key ID.
const MIN_REFETCH_INTERVAL: Duration = Duration::from_secs(5);

/// A client for one OpenID provider.
pub(crate) struct OidcClient {
    context: ProviderContext,
    spec: OidcProvider,
    client_secret: Option<Zeroizing<String>>,
    http: PooledClient,
    discovery: DiscoveryCache,
}

/// A successful response of the token endpoint.
#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

/// An error response of the token endpoint (RFC 6749, section 5.2).
#[derive(Deserialize)]
struct TokenError {
    error: String,
    error_description: Option<String>,
}

impl OidcClient {
    /// Creates a client without contacting the provider.
    pub(crate) fn new(context: &ProviderContext, spec: &OidcProvider) -> Result<Self, ProviderError> {
        let tls = if spec.is_https() {
            trust_config(&spec.tls).map_err(ProviderError::unavailable)?
        } else {
            plain_config().map_err(ProviderError::unavailable)?
        };
        let limits = RequestLimits {
            timeout: context.spec.timeout.0,
            max_response_bytes: MAX_RESPONSE_BYTES,
        };
        let client_secret = spec.client_secret.as_ref().map(|secret| context.secret(secret));
        Ok(Self {
            context: context.clone(),
            spec: spec.clone(),
            client_secret: client_secret.transpose()?,
            http: PooledClient::new(tls, limits, spec.allow_private_network).map_err(ProviderError::unavailable)?,
            discovery: DiscoveryCache::default(),
        })
    }

    async fn begin(&self, redirect_uri: &str) -> Result<(String, PendingSignOn), ProviderError> {
        let discovery = self.discover(DISCOVERY_TTL).await?;
        let pending = PendingSignOn {
            state: random_text()?,
            nonce: random_text()?,
            code_verifier: random_text()?,
            redirect_uri: redirect_uri.to_owned(),
        };

        let mut scopes = vec!["openid"];
        scopes.extend(
            self.spec
                .scopes
                .iter()
                .map(String::as_str)
                .filter(|scope| *scope != "openid"),
        );

        let challenge = URL_SAFE_NO_PAD.encode(sha256(pending.code_verifier.as_bytes()));
        let parameters = [
            ("response_type", "code"),
            ("client_id", &self.spec.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &scopes.join(" ")),
            ("state", &pending.state),
            ("nonce", &pending.nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];

        let url = Url::parse_with_params(&discovery.metadata.authorization_endpoint, parameters);
        Ok((url.map_err(ProviderError::unavailable)?.into(), pending))
    }

    async fn finish(&self, pending: PendingSignOn, query: &str) -> Result<ExternalIdentity, ProviderError> {
        let mut discovery = self.discover(DISCOVERY_TTL).await?;
        let code = authorization_code(&discovery, &pending, query)?;
        let tokens = self.redeem(&discovery, &pending, &code).await?;

        let header = id_token::header(&tokens.id_token)?;
        if discovery.keys_for(&header).next().is_none() {
            // The provider may have rotated its keys.
            discovery = self.discover(MIN_REFETCH_INTERVAL).await?;
        }

        let expected = id_token::Expected {
            issuer: &self.spec.issuer,
            client_id: &self.spec.client_id,
            nonce: &pending.nonce,
        };
        let verified = id_token::verify(&tokens.id_token, &header, discovery.keys_for(&header), &expected)?;

        let mut claims = Claims::new(verified, &self.spec, &self.context.spec)?;
        let needs_userinfo = claims.is_incomplete();
        if (needs_userinfo || claims.lacks_verified_email())
            && let (Some(endpoint), Some(token)) = (&discovery.metadata.userinfo_endpoint, &tokens.access_token)
        {
            let request = Request::get(endpoint).header(header::AUTHORIZATION, format!("Bearer {token}"));
            let response = self.send(request, String::new()).await;
            match response.and_then(|response| parse::<ClaimSet>("userinfo endpoint", &response)) {
                Ok(userinfo) => claims.add_userinfo(userinfo)?,
                Err(error) if needs_userinfo => return Err(error),
                Err(error) => {
                    tracing::warn!(provider = %self.context.name, %error, "failed to ask for a user's e-mail address")
                }
            }
        }

        claims.to_identity(&self.context.name, self.context.clock.now())
    }

    /// Exchanges an authorization code for tokens.
    async fn redeem(
        &self,
        discovery: &Discovery,
        pending: &PendingSignOn,
        code: &str,
    ) -> Result<Tokens, ProviderError> {
        let metadata = &discovery.metadata;
        let mut request =
            Request::post(&metadata.token_endpoint).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &pending.redirect_uri),
            ("code_verifier", &pending.code_verifier),
        ];

        let client_id = self.spec.client_id.as_str();
        match self.client_secret.as_ref().map(|secret| secret.as_str()) {
            None => form.push(("client_id", client_id)),
            Some(secret) if metadata.requires_secret_in_body() => {
                form.extend([("client_id", client_id), ("client_secret", secret)]);
            }
            Some(secret) => {
                // Both parts are encoded first (RFC 6749, section 2.3.1).
                let credentials =
                    STANDARD.encode(format!("{}:{}", percent::encode(client_id), percent::encode(secret)));
                request = request.header(header::AUTHORIZATION, format!("Basic {credentials}"));
            }
        }

        let fields = form
            .iter()
            .map(|(name, value)| format!("{name}={}", percent::encode(value)));
        let body = fields.collect::<Vec<_>>().join("&");
        let response = self.send(request, body).await?;

        if response.status().is_client_error()
            && let Ok(TokenError {
                error,
                error_description,
            }) = serde_json::from_slice(response.body())
        {
            let text = quote(&format!("{error} {}", error_description.unwrap_or_default()));
            // Anybody can send a bad code, so that must not count as an outage.
            return Err(match error.as_str() {
                "invalid_grant" | "invalid_request" => invalid(format!("the provider rejected the code: {text}")),
                _ => ProviderError::unavailable(format!(
                    "the provider rejected this client: {text}; check `client_id` and `client_secret`"
                )),
            });
        }

        parse("token endpoint", &response)
    }

    async fn send(
        &self,
        request: http::request::Builder,
        body: String,
    ) -> Result<http::Response<Bytes>, ProviderError> {
        let request = request
            .header(header::ACCEPT, "application/json")
            .body(Bytes::from(body));
        let request = request.map_err(ProviderError::unavailable)?;
        // An authorization code can be redeemed only once (RFC 6749, section 4.1.2).
        if request.method() == http::Method::POST {
            return self.http.send_once(request).await.map_err(ProviderError::unavailable);
        }
        self.http.send(request).await.map_err(ProviderError::unavailable)
    }
}

impl Provider for OidcClient {
    fn check<'a>(&'a self, trace: &'a Trace) -> ProviderFuture<'a, ()> {
        Box::pin(async move {
            let discovery = self.discover(Duration::ZERO).await?;
            let metadata = &discovery.metadata;
            trace.step(format_args!("read the metadata of {}", metadata.issuer));
            trace.step(format_args!(
                "signing keys at {}: {}",
                metadata.jwks_uri,
                discovery.keys.len()
            ));
            trace.step(format_args!("users sign in at {}", metadata.authorization_endpoint));
            Ok(())
        })
    }

    fn begin_sign_on<'a>(&'a self, redirect_uri: &'a str) -> ProviderFuture<'a, (String, PendingSignOn)> {
        Box::pin(self.begin(redirect_uri))
    }

    fn finish_sign_on<'a>(&'a self, pending: PendingSignOn, query: &'a str) -> ProviderFuture<'a, ExternalIdentity> {
        Box::pin(self.finish(pending, query))
    }
}

/// Returns the code in the query of a callback, if the callback belongs to `pending` and comes from this provider.
fn authorization_code(discovery: &Discovery, pending: &PendingSignOn, query: &str) -> Result<String, ProviderError> {
    let mut url = Url::parse("http://callback.invalid/").map_err(ProviderError::unavailable)?;
    url.set_query(Some(query));

    let get = |name: &str| {
        url.query_pairs()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.into_owned())
    };

    let state = get("state").unwrap_or_default();
    if verify_slices_are_equal(state.as_bytes(), pending.state.as_bytes()).is_err() {
        return Err(invalid(
            "the callback's `state` does not belong to this browser's latest sign-on",
        ));
    }

    if let Some(error) = get("error") {
        let text = quote(&format!("{error} {}", get("error_description").unwrap_or_default()));
        let reason = format!("the provider refused the sign-on: {text}");
        return Err(ProviderError::denied(ReasonCode::ProviderDenied, reason, None));
    }

    // RFC 9207: this keeps one provider's code from being sent to another.
    let metadata = &discovery.metadata;
    match get("iss") {
        Some(issuer) if issuer != metadata.issuer => Err(invalid(format!(
            "the callback comes from another issuer: {}",
            quote(&issuer)
        ))),
        None if metadata.authorization_response_iss_parameter_supported => Err(invalid(
            "the callback has no `iss`, although the provider always sends it",
        )),
        _ => get("code").ok_or_else(|| invalid("the callback has no `code`")),
    }
}

/// Parses a successful JSON response. The error does not quote the body, which may contain a token.
fn parse<T: DeserializeOwned>(source: &str, response: &http::Response<Bytes>) -> Result<T, ProviderError> {
    if response.status() != StatusCode::OK {
        return Err(ProviderError::unavailable(format!(
            "the {source} returned {}",
            response.status()
        )));
    }
    serde_json::from_slice(response.body()).map_err(|error| {
        let problem = if error.is_data() {
            "lacks a required field or has one of the wrong type"
        } else {
            "is not JSON"
        };
        ProviderError::unavailable(format!("the response of the {source} {problem}"))
    })
}

/// Creates the error for a callback or token that must not be trusted.
fn invalid(reason: impl std::fmt::Display) -> ProviderError {
    ProviderError::denied(ReasonCode::InvalidToken, reason, None)
}

/// Shortens and escapes text from outside for the reason of an event.
fn quote(text: &str) -> String {
    format!("{:?}", truncate(text.trim(), MAX_QUOTED_CHARS))
}

/// Returns 256 random bits as 43 URL-safe characters.
fn random_text() -> Result<String, ProviderError> {
    let bytes = random::<32>().map_err(ProviderError::unavailable)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

#[cfg(test)]
mod tests;
