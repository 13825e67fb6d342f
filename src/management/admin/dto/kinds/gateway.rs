//! Generates the token of a gateway. It is returned once, and only its public half is stored.

use argosy_api::Problem;
use argosy_api::kinds::gateway::{Input, Output};
use argosy_crypto::gateway::{PrivateKey, Token};
use argosy_model::catalog::{Gateway, GatewayKeys};
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;

use crate::dto::{Credential, Export, Extension, Request};

/// Long enough for a change to a firewall.
const TOKEN_LIFETIME: TimeSpan = TimeSpan::days(7);

impl Extension for Gateway {
    fn build(input: Input, request: &mut Request<'_>) -> Result<Self, Problem> {
        let spec: Self = request.parse()?;
        let context = request.context;
        let current = context.view.gateways.get(&request.key.name);
        if let Some(current) = current
            && !input.rotate
        {
            request.uses_current = true;
            let keys = current.spec.keys.clone();
            return Ok(Self { keys, ..spec });
        }
        let generate = || PrivateKey::generate().map_err(Problem::internal);
        let node_key = generate()?;
        let token = Token {
            key: generate()?,
            node_key: node_key.public(),
        };
        let keys = Some(GatewayKeys {
            node_key: context.seal(request.key, node_key.as_bytes())?,
            token_key: token.key.public(),
            token_expires_at: UnixMillis(context.now.0.saturating_add(TOKEN_LIFETIME.signed_millis())),
            gateway_key: None,
            was_enrolled: current.is_some_and(|current| current.spec.is_in_service()),
        });
        request.secret = Some(token.encode());
        Ok(Self { keys, ..spec })
    }

    fn output(&self) -> Output {
        let unused = self.keys.as_ref().filter(|keys| keys.gateway_key.is_none());
        Output {
            public_key: self.key().map(hex::encode),
            token_expires_at: unused.map(|keys| keys.token_expires_at),
        }
    }

    fn export(&self, export: &mut Export) {
        export
            .omitted
            .push("the enrollment; another cluster generates a new token".to_owned());
    }

    fn credentials(&self) -> Option<Vec<Credential<'_>>> {
        Some(vec![("token", self.keys.as_ref().map(|keys| &keys.token_key[..]))])
    }
}
