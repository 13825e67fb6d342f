//! Mounts and grants, as used by accounts and groups.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::pattern::{PatternError, Scope, Syntax};
use super::{AfterDownload, Operation, Operations, Pattern, Quota, Ref};
use crate::catalog::limits::MAX_GRANTS;
use crate::catalog::{FieldError, Scanner, Storage, StoragePath};
use crate::ids::Name;
use crate::path::{VirtualPath, fold_case};
use crate::units::ByteSize;

/// Stands for the user's name in the folder of a mount of a group or an identity provider.
pub const USERNAME_PLACEHOLDER: &str = "{username}";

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
    /// Checks the files that arrive through this mount, in addition to the scanner of the storage.
    pub scanner: Option<Ref<Scanner>>,
    /// Permissions below `path`.
    pub grants: Vec<Grant>,
    /// Limits on what the folder may hold.
    pub quota: Quota,
    /// What happens to downloaded files.
    pub after_download: AfterDownload,
}

impl Mount {
    /// Creates a home in `folder` with the default options.
    pub fn home(folder: &StoragePath, grants: Vec<Grant>) -> Self {
        Self {
            path: VirtualPath::root(),
            storage: folder.storage.clone().into(),
            folder: folder.path.clone(),
            scanner: None,
            grants,
            quota: Quota::default(),
            after_download: AfterDownload::default(),
        }
    }

    /// Returns the storage and the folder.
    pub fn location(&self) -> StoragePath {
        StoragePath {
            storage: self.storage.name().clone(),
            path: self.folder.clone(),
        }
    }

    /// Returns where the virtual path `path` is stored, if it is within the mount.
    pub fn locate(&self, path: &VirtualPath) -> Option<StoragePath> {
        Some(StoragePath::new(
            self.storage.name(),
            &path.rebase(&self.path, &self.folder)?,
        ))
    }

    /// Iterates over the folders that a grant names and allows to be listed, such as a partner's inbox.
    pub fn granted_folders(&self) -> impl Iterator<Item = StoragePath> {
        self.grants.iter().filter_map(|grant| match &grant.scope {
            GrantScope::Below(path) if grant.allow.contains(Operation::List) => self.locate(path),
            _ => None,
        })
    }

    /// Returns whether the folder contains [`USERNAME_PLACEHOLDER`].
    pub fn is_template(&self) -> bool {
        has_placeholder(&self.folder)
    }

    /// Returns the mount with `name` in place of [`USERNAME_PLACEHOLDER`].
    ///
    /// Returns `None` if that would give a folder a name that is too long or begins with a dot. Such names are reserved
    /// for staged uploads and for the snapshots of file servers.
    pub fn for_user(&self, name: &Name) -> Option<Self> {
        let mut mount = self.clone();
        if self.is_template() {
            mount.folder = VirtualPath::root();
            for component in self.folder.components() {
                let expanded = match std::str::from_utf8(component) {
                    Ok(text) => text.replace(USERNAME_PLACEHOLDER, name.as_str()).into_bytes(),
                    Err(_) => return None,
                };
                if expanded != component && fold_case(&expanded).starts_with(b".") {
                    return None;
                }
                mount.folder = mount.folder.join(&expanded).ok()?;
            }
        }
        Some(mount)
    }
}

fn has_placeholder(path: &VirtualPath) -> bool {
    let bytes = path.as_bytes();
    bytes.contains(&b'{') && memchr::memmem::find(bytes, USERNAME_PLACEHOLDER.as_bytes()).is_some()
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

impl Grant {
    /// Returns the grant that allows everything in a home except creating links.
    pub fn full_access() -> Self {
        Self {
            scope: GrantScope::Below(VirtualPath::root()),
            allow: Operations::FULL_ACCESS,
            deny: Operations::NONE,
        }
    }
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
pub struct GrantFields {
    /// Applies to this path and everything below it. The default is the mount's path, or `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-label" = "Folder"))]
    pub path: Option<VirtualPath>,
    /// Applies to the paths that match this glob.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "glob", "x-label" = "Wildcard pattern"))]
    pub glob: Option<String>,
    /// Applies to the paths that match this regular expression in full.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "byte-regex", "x-label" = "Regular expression"))]
    pub regex: Option<String>,
    /// Allowed operations.
    #[schemars(extend("x-hint" = ""))]
    pub allow: Operations,
    /// Denied operations.
    #[schemars(extend("x-hint" = ""))]
    pub deny: Operations,
}

impl GrantFields {
    fn into_grant(self, default_path: &VirtualPath) -> Result<Grant, PatternError> {
        let scope = match (self.glob, self.regex) {
            (Some(glob), _) => GrantScope::Matching(Pattern::from_stored(Syntax::Glob, Scope::Path, &glob)?),
            (_, Some(regex)) => GrantScope::Matching(Pattern::from_stored(Syntax::Regex, Scope::Path, &regex)?),
            _ => GrantScope::Below(self.path.unwrap_or_else(|| default_path.clone())),
        };
        let allow = self.allow;
        let deny = self.deny;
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
    /// The folder within the storage, created on first use. For an account, the default is `/NAME`, and `/` is
    /// the entire storage. For an identity provider, it must contain `{username}`.
    folder: VirtualPath,
    /// Checks the files that are uploaded to the folder, in addition to the scanner of the storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-label" = "Virus scanner"))]
    scanner: Option<Ref<Scanner>>,
    /// Permissions within the folder. Whatever no grant allows is denied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_GRANTS), extend("x-label" = "Permissions"))]
    #[schemars(extend("x-hint" = "A row also applies to subfolders. What nothing allows is denied."))]
    grants: Vec<GrantFields>,
    /// Maximum total size of the files in the folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-flag" = "quota-size", "x-label" = "Quota (size)"))]
    quota_size: Option<ByteSize>,
    /// Maximum number of files in the folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-flag" = "quota-files", "x-label" = "Quota (files)"))]
    quota_files: Option<u64>,
    /// What happens to a file once the account has downloaded all of it with SFTP, SCP or FTP.
    #[serde(default, skip_serializing_if = "AfterDownload::is_default")]
    #[schemars(title = "After a download", extend("x-flag-prefix" = "after-download"))]
    after_download: AfterDownload,
}

/// A folder of a storage, made visible at a virtual path.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct MountFields {
    /// The virtual path at which the account sees the folder.
    #[schemars(extend("x-label" = "Appears as"))]
    pub path: VirtualPath,
    /// The storage that holds the files.
    pub storage: Ref<Storage>,
    /// The folder within the storage, created on first use; `/` is the entire storage.
    pub folder: VirtualPath,
    /// Checks the files that are uploaded to the folder, in addition to the scanner of the storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-label" = "Virus scanner"))]
    pub scanner: Option<Ref<Scanner>>,
    /// Permissions within the folder. Whatever no grant allows is denied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_GRANTS), extend("x-label" = "Permissions"))]
    #[schemars(extend("x-hint" = "A row also applies to subfolders. What nothing allows is denied."))]
    pub grants: Vec<GrantFields>,
    /// Maximum total size of the files in the folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-label" = "Quota (size)"))]
    pub quota_size: Option<ByteSize>,
    /// Maximum number of files in the folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-label" = "Quota (files)"))]
    pub quota_files: Option<u64>,
    /// What happens to a file once the account has downloaded all of it with SFTP, SCP or FTP.
    #[serde(default, skip_serializing_if = "AfterDownload::is_default")]
    #[schemars(title = "After a download", extend("x-flag-prefix" = "after-download"))]
    pub after_download: AfterDownload,
}

impl TryFrom<MountFields> for Mount {
    type Error = PatternError;

    fn try_from(fields: MountFields) -> Result<Self, PatternError> {
        let path = fields.path;
        let grants = fields.grants.into_iter().map(|grant| grant.into_grant(&path));
        Ok(Self {
            grants: grants.collect::<Result<_, _>>()?,
            quota: Quota {
                size: fields.quota_size,
                files: fields.quota_files,
            },
            storage: fields.storage,
            folder: fields.folder,
            scanner: fields.scanner,
            after_download: fields.after_download,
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
            scanner: mount.scanner,
            after_download: mount.after_download,
            grants: mount.grants.into_iter().map(Into::into).collect(),
            quota_size: mount.quota.size,
            quota_files: mount.quota.files,
        }
    }
}

/// Serde functions for an account's home folder, which is a mount whose path is always `/`.
impl Home {
    pub(crate) fn serialize_mount<S: Serializer>(home: &Option<Mount>, serializer: S) -> Result<S::Ok, S::Error> {
        let home = home.clone().map(MountFields::from).map(|fields| Self {
            storage: fields.storage,
            folder: fields.folder,
            scanner: fields.scanner,
            after_download: fields.after_download,
            grants: fields.grants,
            quota_size: fields.quota_size,
            quota_files: fields.quota_files,
        });
        home.serialize(serializer)
    }

    pub(crate) fn deserialize_mount<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Mount>, D::Error> {
        let fields = Option::<Self>::deserialize(deserializer)?.map(|home| MountFields {
            path: VirtualPath::root(),
            storage: home.storage,
            folder: home.folder,
            scanner: home.scanner,
            after_download: home.after_download,
            grants: home.grants,
            quota_size: home.quota_size,
            quota_files: home.quota_files,
        });
        fields.map(Mount::try_from).transpose().map_err(de::Error::custom)
    }
}

/// Checks that each mount has a unique path other than `/`, and that its grants stay within that path.
pub fn validate_mounts(mounts: &[Mount]) -> Result<(), FieldError> {
    let mut paths = BTreeSet::new();
    for (index, mount) in mounts.iter().enumerate() {
        let invalid = |field: &str, reason: &str| Err(FieldError::new(format!("mounts[{index}].{field}"), reason));
        mount
            .validate_after_download()
            .map_err(|error| error.within(format_args!("mounts[{index}]")))?;
        if mount.path.is_root() {
            return invalid("path", "is `/`, which is reserved for `home`");
        }
        if has_placeholder(&mount.path) {
            return invalid("path", "contains `{username}`, which is replaced only in `folder`");
        }
        if !paths.insert(&mount.path) {
            return invalid("path", "is already used by another mount");
        }
        let outside = |grant: &Grant| matches!(&grant.scope, GrantScope::Below(path) if !path.is_within(&mount.path));
        if let Some(grant) = mount.grants.iter().position(outside) {
            let reason = format!("is outside its mount at {}", mount.path);
            return invalid(&format!("grants[{grant}].path"), &reason);
        }
    }
    Ok(())
}
