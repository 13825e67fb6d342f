//! The fields that the API adds to the `gateway` resource.

use argosy_model::clock::UnixMillis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The additional fields of a response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Output {
    /// The gateway's Ed25519 key in hexadecimal, once it is enrolled. It logs the key when it starts.
    pub public_key: Option<String>,
    /// When the token expires, unless it has been used.
    pub token_expires_at: Option<UnixMillis>,
}
