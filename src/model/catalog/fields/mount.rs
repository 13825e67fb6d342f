//! Mounts and grants, as used by accounts, groups and roles.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::pattern::{PatternError, Scope, Syntax};
use super::{Operations, Pattern, Ref};
use crate::catalog::limits::MAX_GRANTS;
use crate::catalog::{FieldError, Storage};
use crate::path::VirtualPath;

/// A folder of a storage, made visible at a virtual path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "MountFields", into = "MountFields")]
pub struct Mount {
    /// The virtual path of the folder; `/` for the home folder.
    pub path: VirtualPath,
    /// The storage that holds the files.
    pub storage: Ref<Storage>,
    /// The folder within the storage.
    pub folder: VirtualPath,
    /// Permissions below `path`. If `None`, only other grants apply, and a home folder allows everything that they do
    /// not deny, except creating links.
    pub grants: Option<Vec<Grant>>,
}

/// Allows or denies operations on a set of virtual paths. Deny overrides allow, and the default is deny.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "GrantFields", into = "GrantFields")]
pub struct Grant {
    /// The paths that the grant applies to. A mount's grant never applies outside that mount.
    pub scope: GrantScope,
    /// Allowed operations.
    pub allow: Operations,
    /// Denied operations.
    pub deny: Operations,
}

/// The paths that a grant applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GrantScope {
    /// A path and everything below it.
    Below(VirtualPath),
    /// Only the paths that match: `/in/**` does not include `/in` itself.
    Matching(Pattern),
}

impl GrantScope {
    /// Returns whether the scope includes `path`.
    pub fn contains(&self, path: &VirtualPath) -> bool {
        match self {
            Self::Below(ancestor) => path.is_within(ancestor),
            Self::Matching(pattern) => pattern.matches(path.as_bytes()),
        }
    }
}

/// Allows or denies operations. Deny overrides allow, and the default is deny.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-exclusive" = ["path", "glob", "regex"]))]
struct GrantFields {
    /// Applies to this path and everything below it. The default is the mount's path, or `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<VirtualPath>,
    /// Applies to the paths that match this glob.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "glob"))]
    glob: Option<String>,
    /// Applies to the paths that match this regular expression in full.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "byte-regex"))]
    regex: Option<String>,
    /// Allowed operations.
    allow: Operations,
    /// Denied operations.
    deny: Operations,
}

impl GrantFields {
    fn into_grant(self, default_path: &VirtualPath) -> Result<Grant, PatternError> {
        let scope = match (self.glob, self.regex) {
            (Some(glob), _) => GrantScope::Matching(Pattern::from_stored(Syntax::Glob, Scope::Path, &glob)?),
            (_, Some(regex)) => GrantScope::Matching(Pattern::from_stored(Syntax::Regex, Scope::Path, &regex)?),
            _ => GrantScope::Below(self.path.unwrap_or_else(|| default_path.clone())),
        };
        let (allow, deny) = (self.allow, self.deny);
        Ok(Grant { scope, allow, deny })
    }
}

impl TryFrom<GrantFields> for Grant {
    type Error = PatternError;

    fn try_from(fields: GrantFields) -> Result<Self, PatternError> {
        fields.into_grant(&VirtualPath::root())
    }
}

impl From<Grant> for GrantFields {
    fn from(Grant { scope, allow, deny }: Grant) -> Self {
        let mut fields = Self {
            allow,
            deny,
            ..Self::default()
        };
        match scope {
            GrantScope::Below(path) => fields.path = Some(path),
            GrantScope::Matching(pattern) => match pattern.syntax() {
                Syntax::Glob => fields.glob = Some(pattern.source().to_owned()),
                Syntax::Regex => fields.regex = Some(pattern.source().to_owned()),
            },
        }
        fields
    }
}

/// A folder of a storage.
#[derive(Serialize, Deserialize, JsonSchema)]
// The admin API fills in an omitted `folder`, because its default depends on the account's name.
#[schemars(extend("required" = ["storage"]))]
pub struct Home {
    /// The storage that holds the files.
    storage: Ref<Storage>,
    /// The folder within the storage, created on first use. The default is `/NAME`, after the account's name; `/` is
    /// the entire storage.
    folder: VirtualPath,
    /// Permissions within the folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = MAX_GRANTS))]
    grants: Option<Vec<GrantFields>>,
}

/// A folder of a storage, made visible at a virtual path.
#[derive(Serialize, Deserialize, JsonSchema)]
struct MountFields {
    /// The virtual path at which the account sees the folder.
    path: VirtualPath,
    /// The storage that holds the files.
    storage: Ref<Storage>,
    /// The folder within the storage, created on first use; `/` is the entire storage.
    folder: VirtualPath,
    /// Permissions within the folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = MAX_GRANTS))]
    grants: Option<Vec<GrantFields>>,
}

impl TryFrom<MountFields> for Mount {
    type Error = PatternError;

    fn try_from(fields: MountFields) -> Result<Self, PatternError> {
        let path = fields.path;
        let convert = |grants: Vec<GrantFields>| grants.into_iter().map(|grant| grant.into_grant(&path)).collect();
        let grants: Option<Result<Vec<Grant>, PatternError>> = fields.grants.map(convert);
        Ok(Self {
            grants: grants.transpose()?,
            storage: fields.storage,
            folder: fields.folder,
            path,
        })
    }
}

impl From<Mount> for MountFields {
    fn from(mount: Mount) -> Self {
        Self {
            path: mount.path,
            storage: mount.storage,
            folder: mount.folder,
            grants: mount.grants.map(|grants| grants.into_iter().map(Into::into).collect()),
        }
    }
}

/// Serde functions for an account's home folder, which is a mount whose path is always `/`.
impl Home {
    pub(crate) fn serialize_mount<S: Serializer>(home: &Option<Mount>, serializer: S) -> Result<S::Ok, S::Error> {
        let home = home.clone().map(MountFields::from).map(|fields| Self {
            storage: fields.storage,
            folder: fields.folder,
            grants: fields.grants,
        });
        home.serialize(serializer)
    }

    pub(crate) fn deserialize_mount<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Mount>, D::Error> {
        let fields = Option::<Self>::deserialize(deserializer)?.map(|home| MountFields {
            path: VirtualPath::root(),
            storage: home.storage,
            folder: home.folder,
            grants: home.grants,
        });
        fields.map(Mount::try_from).transpose().map_err(de::Error::custom)
    }
}

/// Checks that each mount has a unique path other than `/`, and that its grants stay within that path.
pub fn validate_mounts(mounts: &[Mount]) -> Result<(), FieldError> {
    let mut paths = BTreeSet::new();
    for (index, mount) in mounts.iter().enumerate() {
        let invalid = |field: &str, reason: &str| Err(FieldError::new(format!("mounts[{index}].{field}"), reason));
        if mount.path.is_root() {
            return invalid("path", "is `/`, which is reserved for `home`");
        }
        if !paths.insert(&mount.path) {
            return invalid("path", "is already used by another mount");
        }
        let outside = |grant: &Grant| matches!(&grant.scope, GrantScope::Below(path) if !path.is_within(&mount.path));
        if let Some(grant) = mount.grants.iter().flatten().position(outside) {
            let reason = format!("is outside its mount at {}", mount.path);
            return invalid(&format!("grants[{grant}].path"), &reason);
        }
    }
    Ok(())
}
