//! The `grant-set` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::limits::{MAX_GRANTS, MAX_MEMBERSHIPS, MAX_TEXT_BYTES};
use crate::catalog::{Grant, KindMetadata, Ref, Resource};

/// A named set of grants that can be given to accounts and groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GrantSet {
    /// Free-form description.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub description: String,
    /// Grant sets that this grant set includes.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub grant_sets: Vec<Ref<GrantSet>>,
    /// Grants that apply to every mount of an account with this grant set.
    #[schemars(length(max = MAX_GRANTS))]
    pub grants: Vec<Grant>,
}

impl Resource for GrantSet {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("GRANTS", "spec.grants"),
            ("GRANT SETS", "spec.grant_sets"),
            ("DESCRIPTION", "spec.description"),
        ],
        example: "\
Example:
  argosy grant-set create reader --description 'read-only access'
  argosy grant-set grant add reader --path / --allow read,list
  argosy account set alice --grant-set reader",
        ..KindMetadata::new(
            "grant-set",
            "grant-sets",
            "Manage grant sets: grants that accounts and groups share",
        )
    };
}
