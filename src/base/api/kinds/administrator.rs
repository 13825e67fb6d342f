//! The fields that the API adds to the `administrator` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Plaintext, Update};

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// A new password. Omit it to keep the current one; null removes it.
    pub password: Update<Plaintext>,
    /// A password hash from an export. Only owners may set it.
    #[schemars(extend("x-hidden" = true))]
    pub password_hash: Option<Plaintext>,
    /// Keep what was created with the old password. By default, replacing or removing the password revokes it.
    #[schemars(extend("writeOnly" = true, "x-flag" = false, "x-hidden" = true))]
    pub keep_credentials: Option<bool>,
}

/// The additional fields of a response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Output {
    /// Whether a password is set.
    pub password_set: bool,
}
