//! Generates the secret of an API token. It is returned once, and only its hash is stored.

use argosy_api::Problem;
use argosy_api::kinds::api_token::Input;
use argosy_api::kinds::{NoFields, TokenHash};
use argosy_crypto::new_token;
use argosy_model::catalog::ApiToken;
use argosy_util::crypto::sha256;

use crate::dto::{Credential, Export, Extension, Request};

impl Extension for ApiToken {
    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        let spec: Self = request.parse()?;
        let current = request.context.view.api_tokens.get(&request.key.name);
        let kept = if input.rotate { None } else { current };
        let secret_hash = match (input.secret_hash, kept) {
            (Some(TokenHash(hash)), _) => hash,
            (None, Some(current)) => {
                request.uses_current = true;
                current.spec.secret_hash
            }
            (None, None) => sha256(
                request
                    .secret
                    .insert(new_token().map_err(Problem::internal)?)
                    .as_bytes(),
            ),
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
