//! The `tenant` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::folders::{FolderUse, Role};
use crate::catalog::limits::{MAX_TENANT_FOLDERS, MAX_TENANT_REFERENCES, MAX_TEXT_BYTES};
use crate::catalog::{
    AllowList, Calendar, Certificate, FieldError, Group, KindMetadata, PgpKey, Ref, Resource, Scanner, Script, Service,
    SmtpServer, Storage, StoragePath,
};
use crate::ids::Name;
use crate::path::VirtualPath;
use crate::units::ByteSize;

/// A business unit whose administrators manage its accounts and transfers, and see nothing of the others.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Tenant {
    /// Free-form description.
    #[schemars(length(max = MAX_TEXT_BYTES), extend("x-multiline" = true))]
    pub description: String,
    /// The folders that its accounts and transfers may use. They cannot overlap those of another tenant.
    #[schemars(length(max = MAX_TENANT_FOLDERS))]
    pub folders: Vec<StorageFolder>,
    /// The services to which its accounts can log in.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub services: AllowList<Ref<Service>>,
    /// Objects of no tenant that its administrators may see and refer to.
    #[schemars(title = "Shared objects", extend("x-flag-prefix" = "shared"))]
    pub shared: SharedObjects,
    /// Let its remote storages and webhooks allow private and loopback addresses.
    pub allow_private_network: bool,
    /// Maximum number of accounts. The tenant's budgets, such as the size of its configuration, grow with it.
    #[default(10_000)]
    #[schemars(range(max = 1_000_000))]
    pub max_accounts: u32,
    /// Maximum total size of the files in its folders.
    pub max_size: Option<ByteSize>,
}

/// A folder of a storage, with everything below it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageFolder {
    /// The storage.
    pub storage: Ref<Storage>,
    /// The folder within the storage.
    #[schemars(extend("x-label" = "Folder"))]
    pub path: VirtualPath,
}

impl StorageFolder {
    /// Returns the storage and the path.
    pub fn location(&self) -> StoragePath {
        StoragePath::new(&self.storage, &self.path)
    }

    /// Checks the value of a field `folders`.
    pub(super) fn validate_all(folders: &[Self]) -> Result<(), FieldError> {
        let is_invalid = |folder: &Self| folder.path.as_bytes().contains(&b'{') || may_climb(&folder.path);
        match folders.iter().position(is_invalid) {
            Some(index) => Err(FieldError::new(
                format_args!("folders[{index}].path"),
                "must not contain a placeholder, a backslash or a name that has only dots",
            )),
            None => Ok(()),
        }
    }
}

/// The objects that a tenant may use without being able to change them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SharedObjects {
    /// Groups that its accounts may be members of. Their mounts must be within the tenant's folders.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub groups: Vec<Ref<Group>>,
    /// Mail servers for its event handlers.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub smtp_servers: Vec<Ref<SmtpServer>>,
    /// Virus scanners.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub scanners: Vec<Ref<Scanner>>,
    /// Scripts that its transfers may run.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub scripts: Vec<Ref<Script>>,
    /// OpenPGP keys. Its transfers can sign and decrypt with one that has a private key.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub pgp_keys: Vec<Ref<PgpKey>>,
    /// Certificates with which its AS2 partners sign and decrypt.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub certificates: Vec<Ref<Certificate>>,
    /// Calendars of holidays.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true))]
    pub calendars: Vec<Ref<Calendar>>,
    /// Gateways through which its remote storages may connect.
    // Plain names, so that a compromised gateway can be deleted at once.
    #[schemars(length(max = MAX_TENANT_REFERENCES), extend("uniqueItems" = true, "x-names" = "gateway"))]
    pub gateways: Vec<Name>,
}

impl Tenant {
    /// Iterates over the folders.
    pub fn locations(&self) -> impl Iterator<Item = StoragePath> {
        self.folders.iter().map(StorageFolder::location)
    }

    /// Returns whether `location` is in one of the folders, whichever system stores it.
    pub fn contains(&self, location: &StoragePath) -> bool {
        !may_climb(&location.path) && self.locations().any(|folder| location.is_within(&folder))
    }

    /// Returns whether the tenant's accounts may log in to `service`.
    pub fn uses_service(&self, service: &Name) -> bool {
        self.services.allows(|listed| listed == service)
    }
}

/// Returns whether a Windows server could read a part of `path` as the parent folder.
fn may_climb(path: &VirtualPath) -> bool {
    path.components()
        .any(|name| name.contains(&b'\\') || name.iter().all(|byte| b". ".contains(byte)))
}

impl Resource for Tenant {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("FOLDERS", "folders"),
            ("MAX ACCOUNTS", "spec.max_accounts"),
            ("MAX SIZE", "spec.max_size"),
            ("DESCRIPTION", "spec.description"),
        ],
        example: "\
Example:
  argosy tenant create finance --folder files:/finance --max-size 500GiB
  argosy administrator create fiona --role operator --tenant finance",
        ..KindMetadata::new(
            "tenant",
            "tenants",
            "Manage the business units that have their own administrators",
        )
    };

    fn folders(&self) -> Vec<FolderUse> {
        Vec::from_iter(self.locations().map(|folder| FolderUse::new(Role::Tenant, folder)))
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        StorageFolder::validate_all(&self.folders)
    }
}
