//! Operations that generate a new secret, key or certificate. Each is a change to one object, like a `PATCH`.

use argosy_model::catalog::CertificateSubject;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::changes::{Changed, Planned};
use crate::objects::Preconditions;
use crate::options::{DryRun, Idempotency, WriteOptions};

operations! {
    /// Replace the secret of an API token.
    RotateApiToken: POST "/api/v1/api-tokens/{name}/rotate", Owner {
        Path name: Name, Query write: WriteOptions, Query dry_run: DryRun,
        Headers idempotency: Idempotency, Headers preconditions: Preconditions,
    } -> Changed<Planned>;
    /// Generate a new token for a gateway.
    ///
    /// The gateway is cut off until it is enrolled again.
    RotateGateway: POST "/api/v1/gateways/{name}/rotate", Owner {
        Path name: Name, Query write: WriteOptions, Query dry_run: DryRun,
        Headers idempotency: Idempotency, Headers preconditions: Preconditions,
    } -> Changed<Planned>;
    /// Renew a self-signed or ACME certificate now.
    ///
    /// The renewal runs in the background.
    RenewCertificate: POST "/api/v1/certificates/{name}/renew", Owner {
        Path name: Name, Query write: WriteOptions, Query dry_run: DryRun,
        Headers idempotency: Idempotency, Headers preconditions: Preconditions, OptionalBody options: RenewalOptions,
    } -> Changed<Planned>;
    /// Generate a key and a certificate signing request.
    ///
    /// The certificate is created if it does not exist, and then has the request as `csr`. A current chain stays in use
    /// until the signed one is written to `chain`.
    RequestCertificate: POST "/api/v1/certificates/{name}/request", Owner {
        Path name: Name, Query write: WriteOptions, Query dry_run: DryRun,
        Headers idempotency: Idempotency, Headers preconditions: Preconditions, Body options: SigningOptions,
    } -> Changed<Planned>;
}

/// Options for renewing a certificate.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RenewalOptions {
    /// Also replace the key.
    pub new_key: bool,
}

/// What a certificate signing request is for.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SigningOptions {
    /// The subject of the certificate.
    pub subject: CertificateSubject,
    /// The type of key to generate: `ecdsa-p256` (the default), `ecdsa-p384`, `ed25519`, `rsa-3072` or `rsa-4096`.
    pub algorithm: Option<String>,
}
