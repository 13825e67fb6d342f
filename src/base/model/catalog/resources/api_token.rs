//! The `api-token` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::limits::MAX_TENANT_REFERENCES;
use crate::catalog::{Administrator, AllowList, KindMetadata, Ref, Resource, Tenant};
use crate::clock::UnixMillis;

/// A bearer token for the admin API. Only its hash is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiToken {
    /// The administrator that the token authenticates.
    pub administrator: Ref<Administrator>,
    /// The tenants for which the token works, as far as its administrator does. With a list, it is at most an operator.
    #[serde(default)]
    #[schemars(length(min = 1, max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub tenants: AllowList<Ref<Tenant>>,
    /// SHA-256 of the secret, which has 256 random bits.
    #[serde(default, with = "hex")]
    #[schemars(skip)]
    pub secret_hash: [u8; 32],
    /// The token is rejected after this time. A new one lasts 365 days by default.
    #[schemars(extend("x-keep" = true))]
    pub expires_at: Option<UnixMillis>,
}

impl Resource for ApiToken {
    const METADATA: KindMetadata = KindMetadata {
        command: "administrator token",
        is_credential: true,
        columns: &[
            ("NAME", "name"),
            ("ADMINISTRATOR", "spec.administrator"),
            ("EXPIRES", "spec.expires_at"),
        ],
        example: "\
Example that writes the secret to a file that only you can read:
  umask 077
  argosy administrator token create anna-laptop --administrator anna --expires-at 90d > anna.token",
        ..KindMetadata::new("api-token", "api-tokens", "Manage tokens for the admin API")
    };
}
