//! The `group` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::fields::validate_mounts;
use crate::catalog::folders::FolderUse;
use crate::catalog::limits::{
    MAX_GRANTS, MAX_MEMBERSHIPS, MAX_MOUNTS, MAX_NETWORKS, MAX_PASSWORD_HISTORY, MAX_TEXT_BYTES,
};
use crate::catalog::{
    AdminRole, AllowList, BoxedDefault, FieldError, Grant, KindMetadata, Mount, Network, Quota, Ref, RequiredAuth,
    Resource, Restrictions, Sharing, Tenant,
};
use crate::ids::Name;
use crate::units::{ByteSize, TimeSpan};

/// Mounts, grants and restrictions that the group's members inherit. Membership is stored in the member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Group {
    /// The tenant that it belongs to.
    pub tenant: Option<Ref<Tenant>>,
    /// Free-form description.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub description: String,
    /// Groups that this group is a member of.
    #[schemars(length(max = MAX_MEMBERSHIPS), extend("uniqueItems" = true))]
    pub groups: Vec<Ref<Group>>,
    /// Mounts that the members see, unless they have their own at the same path. In `folder`, `{username}` stands
    /// for the member's name.
    #[schemars(length(max = MAX_MOUNTS), extend("x-label" = "Folders"))]
    #[schemars(extend("x-hint" = "Folders that every member sees. In a folder, `{username}` stands for the member’s name."))]
    pub mounts: Vec<Mount>,
    /// Grants that apply to every mount of a member.
    #[schemars(length(max = MAX_GRANTS), extend("x-label" = "Permissions in every folder"))]
    #[schemars(extend("x-hint" = "A row also applies to subfolders. What nothing allows is denied."))]
    pub grants: Vec<Grant>,
    /// Maximum total size of the files in each member's home, unless the home sets its own.
    #[schemars(extend("x-label" = "Quota (size)"))]
    pub quota_size: Option<ByteSize>,
    /// Maximum number of files in each member's home, unless the home sets its own.
    #[schemars(extend("x-label" = "Quota (files)"))]
    pub quota_files: Option<u64>,
    /// The share links that members may create, unless their account says otherwise.
    #[schemars(title = "Share links", extend("x-flag-prefix" = "share"))]
    pub sharing: BoxedDefault<Sharing>,
    /// The networks from which members can log in, if their account and their other groups allow that too.
    #[schemars(length(max = MAX_NETWORKS))]
    pub allowed_networks: AllowList<Network>,
    /// The credentials that members need to log in, in addition to what their account requires.
    #[schemars(extend("x-label" = "Logs in with"))]
    pub required_auth: RequiredAuth,
    /// Restrictions on the file names, file sizes, login hours and bandwidth of each member, in addition to its own.
    #[schemars(title = "Restrictions")]
    pub restrictions: BoxedDefault<Restrictions>,
    /// Rules for the passwords of members. They can only be stricter than those of the settings.
    #[schemars(title = "Passwords", extend("x-flag-prefix" = "password"))]
    pub passwords: GroupPasswordRules,
}

/// Password rules of a group. Of these and the cluster's rules, the strictest applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GroupPasswordRules {
    /// Minimum length in characters.
    #[schemars(range(min = 1, max = 1024))]
    pub min_length: Option<u32>,
    /// A password must be changed after this time.
    #[schemars(extend("x-min" = "1d", "x-max" = "3650d"))]
    pub max_age: Option<TimeSpan>,
    /// Number of previous passwords that cannot be reused.
    #[schemars(range(max = MAX_PASSWORD_HISTORY), extend("x-label" = "Remembered passwords"))]
    pub history_count: Option<u32>,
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
        allows_tenant: true,
        write_role: AdminRole::Operator,
        columns: &[
            ("NAME", "name"),
            ("MOUNTS", "spec.mounts"),
            ("GRANTS", "spec.grants"),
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

    fn folders(&self) -> Vec<FolderUse> {
        FolderUse::of_mounts(None, &self.mounts)
    }

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        validate_mounts(&self.mounts)?;
        self.restrictions.validate()
    }
}
