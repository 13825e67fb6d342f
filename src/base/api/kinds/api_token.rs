//! The fields that the API adds to the `api-token` resource.

use schemars::JsonSchema;
use serde::Deserialize;

use super::TokenHash;

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// Generate a new secret for an existing token.
    #[schemars(extend("writeOnly" = true, "x-flag" = false))]
    pub rotate: bool,
    /// The hash of a secret, from an export.
    #[schemars(extend("writeOnly" = true))]
    pub secret_hash: Option<TokenHash>,
}
