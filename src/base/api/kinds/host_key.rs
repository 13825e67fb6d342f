//! The fields that the API adds to the `host-key` resource.

pub use argosy_crypto::host_key::HostKeyAlgorithm;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Plaintext, Update};

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// The type of key to generate: `ed25519` (the default), `rsa-3072`, `ecdsa-nistp256`, `ecdsa-nistp384` or
    /// `ecdsa-nistp521`.
    pub algorithm: Option<String>,
    /// A private key to import, in PEM format.
    #[schemars(extend("x-multiline" = true))]
    pub private_key: Option<Plaintext>,
    /// The passphrase of `private_key`. It is not stored.
    pub passphrase: Option<Plaintext>,
    /// A host certificate for the key. Omit it to keep the current one while the key pair is unchanged.
    #[schemars(extend("x-verbatim" = true, "x-flag" = false))]
    pub certificate: Update<String>,
}

/// The additional fields of a response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Output {
    /// The SHA-256 fingerprint of the public key.
    pub fingerprint: String,
    /// The rotation in progress.
    #[serde(flatten)]
    pub rotation: crate::rotation::RotationFields,
}
