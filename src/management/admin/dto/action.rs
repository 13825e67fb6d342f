//! Changes to an object that generate something new each time, and so cannot be part of its spec.

use argosy_api::Problem;
use argosy_api::credentials::{RenewalOptions, SigningOptions};
use argosy_api::rotation::RotationOptions;
use argosy_model::catalog::{ObjectKey, Spec};
use serde_json::Value;

use super::kinds::{api_token, certificate, gateway};
use super::{ParseContext, ParsedSpec, Request, rotation};

/// A change that generates a new secret, key or certificate.
#[derive(Clone)]
pub enum Action {
    /// Replaces the secret of an API token.
    RotateApiToken,
    /// Replaces the token of a gateway.
    RotateGateway,
    /// Renews a self-signed or ACME certificate.
    RenewCertificate(RenewalOptions),
    /// Generates a key and a certificate signing request.
    RequestCertificate(SigningOptions),
    /// Takes a step in the rotation of a key that partners have pinned.
    RotateKey(Box<RotationOptions>),
}

impl Action {
    /// Returns the last segment of the operation's path.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::RotateApiToken | Self::RotateGateway => "rotate",
            Self::RenewCertificate(_) => "renew",
            Self::RequestCertificate(_) => "request",
            Self::RotateKey(_) => "rotation",
        }
    }

    /// Returns the spec that the object `key` has after this action.
    pub fn build(&self, key: &ObjectKey, context: &ParseContext<'_>) -> Result<ParsedSpec, Problem> {
        let mut request = Request {
            key,
            path: "",
            context,
            fields: Value::Null,
            secret: None,
            uses_current: true,
        };

        let mut spec: Spec = match self {
            Self::RotateApiToken => api_token::rotate(&mut request)?.into(),
            Self::RotateGateway => gateway::rotate(&mut request)?.into(),
            Self::RenewCertificate(options) => certificate::renew(options, &request)?.into(),
            Self::RequestCertificate(options) => certificate::request_signature(options, &request)?.into(),
            Self::RotateKey(options) => rotation::take_step(key, options, context)?,
        };

        if !matches!(self, Self::RotateKey(_))
            && let Spec::Certificate(new) = &mut spec
            && let Some(current) = context.view.certificates.get(&key.name)
        {
            new.rotation.clone_from(&current.spec.rotation);
        }

        Ok(ParsedSpec {
            spec,
            secret: request.secret,
            uses_current: request.uses_current,
        })
    }
}
