//! The fields that the API adds to the `join-token` resource.

use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The additional fields of a response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Output {
    /// The API token with which it was created, or null if it was created in a session or through a local socket.
    pub api_token: Option<Name>,
}
