//! The fields that the API adds to the `api-token` resource.

use schemars::JsonSchema;
use serde::Deserialize;

use super::TokenHash;

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// The hash of a secret, from an export.
    #[schemars(extend("writeOnly" = true, "x-hidden" = true))]
    pub secret_hash: Option<TokenHash>,
}
