//! The `role` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::limits::{MAX_GRANTS, MAX_MEMBERSHIPS, MAX_TEXT_BYTES};
use crate::catalog::{Grant, KindMetadata, Ref, Resource};

/// A named set of grants that can be given to accounts and groups. It is unrelated to an administrator's role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Role {
    /// Free-form description.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub description: String,
    /// Roles that this role includes.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub roles: Vec<Ref<Role>>,
    /// Grants that apply to every mount of an account with this role.
    #[schemars(length(max = MAX_GRANTS))]
    pub grants: Vec<Grant>,
}

impl Resource for Role {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("GRANTS", "spec.grants"),
            ("ROLES", "spec.roles"),
            ("DESCRIPTION", "spec.description"),
        ],
        example: "\
Example:
  argosy role create reader --description 'read-only access'
  argosy role grant add reader --path / --allow read,list
  argosy account set alice --role reader",
        ..KindMetadata::new("role", "roles", "Manage roles: named sets of grants")
    };
}
