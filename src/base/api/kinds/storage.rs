//! The fields that the API adds to the `storage` resource.

use schemars::JsonSchema;
use serde::Deserialize;

use super::Plaintext;

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// For `sftp`: generate a `private_key` of this type unless the storage has one. One of `ed25519`, `rsa-3072`,
    /// `ecdsa-nistp256`, `ecdsa-nistp384` and `ecdsa-nistp521`.
    #[schemars(extend("x-hint" = "For SFTP: generate a key pair to log in with, unless there is one."))]
    pub generate_key: Option<String>,
    /// For `sftp`: the passphrase of `private_key`. It is not stored.
    #[schemars(extend("x-label" = "Passphrase of the key", "x-hint" = "If it has one. It is not stored."))]
    pub passphrase: Option<Plaintext>,
}
