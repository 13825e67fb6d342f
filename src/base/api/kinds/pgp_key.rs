//! The fields that the API adds to the `pgp-key` resource.

use argosy_model::units::TimeSpan;
use schemars::JsonSchema;
use serde::Deserialize;

use super::Plaintext;

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// Generate a key with this user ID, such as `Example Ltd <mft@example.com>`. Ignored in an import.
    #[schemars(length(max = 200))]
    pub user_id: Option<String>,
    /// The type of key to generate. The default is `ed25519`.
    pub algorithm: Option<Algorithm>,
    /// Time after which a generated key expires. By default it does not expire.
    #[schemars(extend("x-min" = "1d", "x-max" = "7300d"))]
    pub valid_for: Option<TimeSpan>,
    /// A public key to import, in ASCII armor.
    #[schemars(extend("x-verbatim" = true, "x-flag" = false))]
    pub public_key: Option<String>,
    /// A private key to import, in ASCII armor.
    #[schemars(extend("x-multiline" = true))]
    pub private_key: Option<Plaintext>,
    /// The passphrase of `private_key`. It is not stored.
    pub passphrase: Option<Plaintext>,
}

/// The type of an OpenPGP key.
#[derive(Clone, Copy, Deserialize, JsonSchema)]
pub enum Algorithm {
    /// Ed25519 for signatures and Curve25519 for encryption.
    #[serde(rename = "ed25519")]
    Ed25519,
    /// RSA with 3072 bits, for partners whose software does not support elliptic curves.
    #[serde(rename = "rsa-3072")]
    Rsa3072,
    /// RSA with 4096 bits.
    #[serde(rename = "rsa-4096")]
    Rsa4096,
}
