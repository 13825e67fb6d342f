//! The `administrator` resource.

use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::limits::MAX_TENANT_REFERENCES;
use crate::catalog::resource::enabled;
use crate::catalog::{AllowList, FieldError, KindMetadata, PasswordHash, Ref, Resource, Rights, Tenant};

/// A person or program that may use the admin API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Administrator {
    /// A disabled administrator cannot sign in, and their tokens are rejected.
    #[serde(default = "enabled")]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// The administrator's permission level.
    #[schemars(extend("x-filter" = true))]
    pub role: AdminRole,
    /// The tenants that the administrator sees and manages. With `any`, the role applies to the whole cluster.
    #[serde(default)]
    #[schemars(length(min = 1, max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub tenants: AllowList<Ref<Tenant>>,
    /// May download and upload files, and move them beyond one partner's folders. No role includes this.
    #[serde(default)]
    #[schemars(extend("x-label" = "May download and upload files"))]
    pub file_content: bool,
    /// The address that receives mail about change requests.
    #[serde(default)]
    #[schemars(length(max = 254), extend("format" = "email", "x-label" = "E-mail address"))]
    pub email: Option<String>,
    /// The password for signing in. If unset, the administrator can only use tokens.
    #[schemars(skip)]
    pub password: Option<PasswordHash>,
}

/// The permission level of an administrator. Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AdminRole {
    /// Reads everything except secrets and the audit log.
    Viewer,
    /// Also searches, exports and verifies the audit log.
    Auditor,
    /// Also changes accounts, groups and bans, and closes sessions. If limited to tenants, changes everything of them.
    Operator,
    /// Changes everything, including services, keys, storages, administrators and nodes.
    Owner,
}

impl std::fmt::Display for AdminRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl AdminRole {
    /// Returns the name used in the API, the CLI and messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Auditor => "auditor",
            Self::Operator => "operator",
            Self::Owner => "owner",
        }
    }
}

impl Administrator {
    /// Creates an enabled administrator of the whole cluster, without a password.
    pub fn new(role: AdminRole) -> Self {
        Self {
            enabled: true,
            role,
            tenants: AllowList::Any,
            file_content: false,
            email: None,
            password: None,
        }
    }

    /// Returns what the administrator may do while enabled.
    pub fn rights(&self) -> Rights {
        Rights::from(self.role).limited_to(&self.tenants)
    }
}

/// Checks that the list of tenants in `field` does not limit an owner.
pub(super) fn validate_tenants(
    field: &str,
    role: Option<AdminRole>,
    tenants: &AllowList<Ref<Tenant>>,
) -> Result<(), FieldError> {
    if tenants.is_any() || role.is_some_and(|role| role < AdminRole::Owner) {
        return Ok(());
    }
    let reason = Message::hinted(
        "needs the role `viewer`, `auditor` or `operator`",
        "an operator manages everything of these tenants",
    );
    Err(FieldError::new(field, reason))
}

impl Resource for Administrator {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("ROLE", "spec.role"),
            ("ENABLED", "spec.enabled"),
            ("PASSWORD", "spec.password_set"),
        ],
        example: "Example:\n  argosy administrator create anna --role operator",
        ..KindMetadata::new(
            "administrator",
            "administrators",
            "Manage administrators and their API tokens",
        )
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        validate_tenants("tenants", Some(self.role), &self.tenants)
    }

    fn keep_credentials(&mut self, current: Option<&Self>) -> Vec<&'static str> {
        self.enabled = current.is_some_and(|current| current.enabled);
        self.password = current.and_then(|current| current.password.clone());
        vec!["enabled", "password"]
    }
}
