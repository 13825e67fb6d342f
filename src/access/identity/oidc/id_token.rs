//! Validates an ID token (OpenID Connect Core 1.0, section 3.1.3.7).

use argosy_auth::provider::{ProviderError, ReasonCode};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Header, Validation};
use serde_json::Value;

use super::claims::ClaimSet;
use super::invalid;

/// The tolerated difference between the clocks of the provider and this node.
const MAX_CLOCK_SKEW_SECONDS: u64 = 60;

/// The values that a token must contain.
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) client_id: &'a str,
    pub(super) nonce: &'a str,
}

/// Returns the header of a token that claims to be signed with an asymmetric algorithm.
pub(super) fn header(token: &str) -> Result<Header, ProviderError> {
    match jsonwebtoken::decode_header(token) {
        Ok(header) if header.alg.family() != AlgorithmFamily::Hmac => Ok(header),
        Ok(_) => Err(invalid(
            "the ID token is signed with a shared secret; configure the provider to use RS256",
        )),
        Err(_) => Err(invalid("the ID token is malformed, unsigned or encrypted")),
    }
}

/// Returns the claims of a token that one of `keys` signed for this sign-on.
pub(super) fn verify<'a>(
    token: &str,
    header: &Header,
    keys: impl Iterator<Item = &'a DecodingKey>,
    expected: &Expected<'_>,
) -> Result<ClaimSet, ProviderError> {
    let mut validation = Validation::new(header.alg);
    validation.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
    validation.set_issuer(&[expected.issuer]);
    validation.set_audience(&[expected.client_id]);
    validation.validate_nbf = true;
    validation.leeway = MAX_CLOCK_SKEW_SECONDS;

    let signed = keys
        .map(|key| jsonwebtoken::decode::<ClaimSet>(token, key, &validation))
        .find(|result| !matches!(result, Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature)));
    let signed = signed.ok_or_else(|| invalid("the ID token is not signed by any of the provider's keys"))?;
    let claims = signed.map_err(|error| rejection(error.kind()))?.claims;

    let is_authorized_party = match claims.get("azp") {
        Some(party) => party == expected.client_id,
        None => claims
            .get("aud")
            .and_then(Value::as_array)
            .is_none_or(|audiences| audiences.len() == 1),
    };
    if !is_authorized_party {
        return Err(invalid("the ID token was requested by another client (`azp`)"));
    }

    if claims.get("nonce").and_then(Value::as_str) != Some(expected.nonce) {
        return Err(invalid("the ID token belongs to another sign-on (`nonce`)"));
    }

    Ok(claims)
}

fn rejection(kind: &ErrorKind) -> ProviderError {
    match kind {
        ErrorKind::ExpiredSignature => {
            let reason = "the ID token has expired; compare the clocks of this node and the provider";
            ProviderError::denied(ReasonCode::CredentialExpired, reason, None)
        }
        ErrorKind::ImmatureSignature => {
            invalid("the ID token is not valid yet; compare the clocks of this node and the provider")
        }
        ErrorKind::InvalidIssuer => invalid("the ID token comes from another issuer (`iss`)"),
        ErrorKind::InvalidAudience => invalid("the ID token is for another client (`aud`)"),
        ErrorKind::MissingRequiredClaim(name) => invalid(format!("the ID token has no valid `{name}`")),
        _ => invalid("the ID token is malformed"),
    }
}
