//! Generates the token of a gateway. It is returned once, and only its public half is stored.

use argosy_api::Problem;
use argosy_api::kinds::NoFields;
use argosy_api::kinds::gateway::Output;
use argosy_crypto::gateway::{PrivateKey, Token};
use argosy_model::catalog::{Gateway, GatewayKeys};
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;

use crate::dto::{Credential, Export, Extension, Request};

/// Long enough for a change to a firewall.
const TOKEN_LIFETIME: TimeSpan = TimeSpan::days(7);

impl Extension for Gateway {
    fn build(_: NoFields, request: &mut Request<'_>) -> Result<Self, Problem> {
        let spec: Self = request.parse()?;
        let keys = match request.context.view.gateways.get(&request.key.name) {
            Some(current) => {
                request.uses_current = true;
                current.spec.keys.clone()
            }
            None => Some(generate_keys(request)?),
        };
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

/// Returns the gateway of the request with a new token.
pub(in crate::dto) fn rotate(request: &mut Request<'_>) -> Result<Gateway, Problem> {
    let current = request.context.view.gateways.get(&request.key.name);
    let current = &current.ok_or_else(|| request.not_found())?.spec;
    let keys = GatewayKeys {
        was_enrolled: current.is_in_service(),
        ..generate_keys(request)?
    };
    Ok(Gateway {
        keys: Some(keys),
        ..current.clone()
    })
}

/// Generates the token for the response, and returns the keys that belong to it.
fn generate_keys(request: &mut Request<'_>) -> Result<GatewayKeys, Problem> {
    let context = request.context;
    let generate = || PrivateKey::generate().map_err(Problem::internal);
    let node_key = generate()?;
    let token = Token {
        key: generate()?,
        node_key: node_key.public(),
    };
    request.secret = Some(token.encode());
    Ok(GatewayKeys {
        node_key: context.seal(request.key, node_key.as_bytes())?,
        token_key: token.key.public(),
        token_expires_at: UnixMillis(context.now.0.saturating_add(TOKEN_LIFETIME.signed_millis())),
        gateway_key: None,
        was_enrolled: false,
    })
}
