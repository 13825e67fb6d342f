//! Generates the secret of an API token. It is returned once, and only its hash is stored.

use argosy_api::kinds::api_token::Input;
use argosy_api::kinds::{NoFields, TokenHash};
use argosy_api::{Problem, field};
use argosy_crypto::new_token;
use argosy_model::catalog::ApiToken;
use argosy_model::catalog::limits::DEFAULT_TOKEN_LIFETIME;
use argosy_util::crypto::sha256;

use crate::dto::{Credential, Export, Extension, Request};

impl Extension for ApiToken {
    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        let mut spec: Self = request.parse()?;
        let current = request.context.view.api_tokens.get(&request.key.name);

        let is_omitted = request.fields.get(field!(ApiToken, expires_at)).is_none();
        match current {
            Some(current) if is_omitted => {
                request.uses_current = true;
                spec.expires_at = current.spec.expires_at;
            }
            // An imported token stays as it was exported.
            None if input.secret_hash.is_none() && spec.expires_at.is_none() => {
                spec.expires_at = Some(request.context.now + DEFAULT_TOKEN_LIFETIME.0);
            }
            _ => {}
        }

        let secret_hash = match (input.secret_hash, current) {
            (Some(TokenHash(hash)), _) => hash,
            (None, Some(current)) => {
                request.uses_current = true;
                current.spec.secret_hash
            }
            (None, None) => generate_secret(request)?,
        };
        Ok(Self { secret_hash, ..spec })
    }

    fn output(&self) -> NoFields {
        NoFields {}
    }

    fn export(&self, export: &mut Export) {
        if export.with_credentials {
            export.set("secret_hash", hex::encode(self.secret_hash))
        } else {
            export.omit_object("a token is a credential")
        }
    }

    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        Some(vec![("secret", Some(&self.secret_hash))])
    }
}

/// Returns the token of the request with a new secret.
pub(in crate::dto) fn rotate(request: &mut Request<'_>) -> Result<ApiToken, Problem> {
    let current = request.context.view.api_tokens.get(&request.key.name);
    let current = current.ok_or_else(|| request.not_found())?;
    Ok(ApiToken {
        secret_hash: generate_secret(request)?,
        ..current.spec.clone()
    })
}

/// Generates the secret for the response, and returns its hash.
fn generate_secret(request: &mut Request<'_>) -> Result<[u8; 32], Problem> {
    let secret = request.secret.insert(new_token().map_err(Problem::internal)?);
    Ok(sha256(secret.as_bytes()))
}
