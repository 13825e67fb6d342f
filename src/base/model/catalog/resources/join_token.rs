//! The `join-token` resource.
//!
//! The cluster crate checks a token's secret and admits a node only while this object exists. The object holds no
//! secret of the token.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::actor_rights;
use crate::catalog::{Actor, KindMetadata, Resource, View};
use crate::clock::UnixMillis;
use crate::ids::{Name, NameError};

/// An unused token with which one node can join the cluster. It is deleted when it is used or revoked, or when its
/// issuer loses access. It is created with `argosy node join-token create`, and cannot be changed, exported or rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinToken {
    /// Who created the token, and with which credential.
    #[schemars(skip)]
    pub issuer: Actor,
    /// The token is rejected after this time.
    #[schemars(extend("readOnly" = true))]
    pub expires_at: UnixMillis,
}

impl Resource for JoinToken {
    const METADATA: KindMetadata = KindMetadata {
        command: "node join-token",
        is_declarative: false,
        columns: &[
            ("NAME", "name"),
            ("ISSUER", "changed_by"),
            ("API TOKEN", "spec.api_token"),
            ("CREATED", "changed_at"),
            ("EXPIRES", "spec.expires_at"),
        ],
        ..KindMetadata::new("join-token", "join-tokens", "Manage one-time tokens for `argosy join`")
    };
}

impl JoinToken {
    /// Returns the name of the object for the token with the public ID `id`.
    pub fn name(id: &[u8; 16]) -> Result<Name, NameError> {
        Name::parse(&hex::encode(&id[..8]))
    }

    /// Returns whether the token has not expired at the time `at`, and its issuer could still create it in `view`.
    pub fn is_valid(&self, view: &View, at: UnixMillis) -> bool {
        at < self.expires_at
            && actor_rights(view, &self.issuer, at).is_ok_and(|rights| rights.role >= Self::METADATA.write_role)
    }
}
