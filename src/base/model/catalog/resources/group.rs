//! The `group` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::fields::validate_mounts;
use crate::catalog::limits::{MAX_GRANTS, MAX_MEMBERSHIPS, MAX_MOUNTS, MAX_TEXT_BYTES};
use crate::catalog::{
    AdminRole, BoxedDefault, FieldError, Grant, GrantSet, KindMetadata, Mount, Quota, Ref, Resource, Sharing,
};
use crate::units::ByteSize;

/// Mounts, grants and grant sets that the group's members inherit. Membership is stored in the member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Group {
    /// Free-form description.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub description: String,
    /// Groups that this group is a member of.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub groups: Vec<Ref<Group>>,
    /// Grant sets that the members have.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub grant_sets: Vec<Ref<GrantSet>>,
    /// Mounts that the members see, unless they have their own at the same path. In `folder`, `{username}` stands
    /// for the member's name.
    #[schemars(length(max = MAX_MOUNTS))]
    pub mounts: Vec<Mount>,
    /// Grants that apply to every mount of a member.
    #[schemars(length(max = MAX_GRANTS))]
    pub grants: Vec<Grant>,
    /// Maximum total size of the files in each member's home, unless the home sets its own.
    pub quota_size: Option<ByteSize>,
    /// Maximum number of files in each member's home, unless the home sets its own.
    pub quota_files: Option<u64>,
    /// The share links that members may create, unless their account says otherwise.
    #[schemars(title = "Share links", extend("x-flag-prefix" = "share"))]
    pub sharing: BoxedDefault<Sharing>,
}

impl Group {
    /// Returns the default quota of each member's home.
    pub fn quota(&self) -> Quota {
        Quota {
            size: self.quota_size,
            files: self.quota_files,
        }
    }
}

impl Resource for Group {
    const METADATA: KindMetadata = KindMetadata {
        write_role: AdminRole::Operator,
        columns: &[
            ("NAME", "name"),
            ("MOUNTS", "spec.mounts"),
            ("GRANTS", "spec.grants"),
            ("GRANT SETS", "spec.grant_sets"),
            ("MEMBER OF", "spec.groups"),
            ("DESCRIPTION", "spec.description"),
        ],
        example: "\
A folder that one group reads and another writes:
  argosy group create readers
  argosy group mount add readers --path /shared --storage files --folder /shared --allow read,list
  argosy group create writers
  argosy group mount add writers --path /shared --storage files --folder /shared --allow all
  argosy group member add readers alice bob",
        ..KindMetadata::new("group", "groups", "Manage groups of accounts")
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        validate_mounts(&self.mounts)
    }
}
