//! The fields that the API adds to the `storage` resource.

use schemars::JsonSchema;
use serde::Deserialize;

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// For `sftp`: generate a `private_key` of this type unless the storage has one. One of `ed25519`, `rsa-3072`,
    /// `ecdsa-nistp256`, `ecdsa-nistp384` and `ecdsa-nistp521`.
    #[schemars(extend("x-hint" = "For SFTP: generate a key pair to log in with, unless there is one."))]
    pub generate_key: Option<String>,
}
