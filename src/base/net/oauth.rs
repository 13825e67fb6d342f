//! Reads the response of an OAuth 2.0 token endpoint (RFC 6749, section 5).

use std::time::{Duration, Instant};

use argosy_util::text::excerpt;
use http::StatusCode;
use serde_json::Value;
use zeroize::Zeroizing;

/// Maximum size of a response.
pub const MAX_RESPONSE_BYTES: usize = 64 * 1024;
const MAX_DESCRIPTION_CHARS: usize = 300;
/// The lifetime that is assumed if the endpoint states none.
const DEFAULT_LIFETIME_SECS: u64 = 300;
const MAX_LIFETIME_SECS: u64 = 24 * 3600;

/// An access token.
pub struct AccessToken {
    /// What is presented to a server.
    pub secret: Zeroizing<String>,
    /// When four fifths of its lifetime have passed.
    pub renew_at: Instant,
}

/// Why a response has no token.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum TokenRefusal {
    #[error("the token endpoint returned {status}: {description}")]
    Refused { status: StatusCode, description: String },
    #[error("the response has no `access_token`; check `oauth_token_url`")]
    InvalidResponse,
}

impl AccessToken {
    /// Reads the response to a request that was sent at `requested_at`. No error has `credential`.
    pub fn read(
        status: StatusCode,
        body: &[u8],
        credential: &str,
        requested_at: Instant,
    ) -> Result<Self, TokenRefusal> {
        let body = serde_json::from_slice::<Value>(body).unwrap_or_default();
        if !status.is_success() {
            let text = ["error", "error_description"].map(|name| body[name].as_str().unwrap_or_default());
            let description = excerpt(&text.join(" ").replace(credential, "[redacted]"), MAX_DESCRIPTION_CHARS);
            return Err(TokenRefusal::Refused { status, description });
        }

        let secret = body["access_token"].as_str().filter(|token| !token.is_empty());
        // Microsoft's first endpoint sends the number as a string.
        let lifetime = body["expires_in"]
            .as_u64()
            .or_else(|| body["expires_in"].as_str()?.parse().ok());
        let lifetime = Duration::from_secs(lifetime.unwrap_or(DEFAULT_LIFETIME_SECS).min(MAX_LIFETIME_SECS));

        Ok(Self {
            secret: Zeroizing::new(secret.ok_or(TokenRefusal::InvalidResponse)?.to_owned()),
            renew_at: requested_at + lifetime * 4 / 5,
        })
    }
}
