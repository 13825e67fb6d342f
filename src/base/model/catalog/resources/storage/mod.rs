//! The `storage` resource.

mod api;
mod capabilities;
mod location;
mod object;
mod remote;

use argosy_util::error::Message;
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};
use smart_default::SmartDefault;

pub use self::api::{ApiSettings, UploadMethod};
pub use self::capabilities::{Listings, StorageCapabilities};
pub use self::location::StorageLocation;
pub use self::object::*;
pub use self::remote::*;
use crate::catalog::folders::Place;
use crate::catalog::{ClientTls, FieldError, KindMetadata, Partner, Ref, Resource, Scanner, Tenant, VaultServer};
use crate::ids::Name;
use crate::path::{PathError, VirtualPath};
use crate::units::ByteSize;

/// A folder, bucket or remote server that holds files, and that every node can reach.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
// Unknown fields reach the flattened `backend`, which rejects them.
#[serde(default)]
#[schemars(transform = make_type_optional)]
pub struct Storage {
    /// The tenant that it belongs to. Only for the types `sftp`, `ftp`, `smb`, `webdav` and `http`.
    pub tenant: Option<Ref<Tenant>>,
    /// The partner whose server or bucket it is.
    pub partner: Option<Ref<Partner>>,
    /// Keep interrupted uploads so that they can be resumed.
    #[default(true)]
    pub keep_partial_uploads: bool,
    /// Show an account its interrupted uploads in listings, for clients that look there before they resume. These
    /// entries cannot be downloaded.
    pub list_partial_uploads: bool,
    /// Never write to the storage. Accounts can only list and download, whatever their grants allow, and the nodes do
    /// not verify that they share it.
    pub read_only: bool,
    /// Only owners may mount the storage, or change the accounts and groups that reach it.
    #[schemars(extend("x-label" = "Only owners may use it"))]
    pub restricted: bool,
    /// Store names that mean something else on Windows: with a colon or a backslash, with a final dot or space, or those
    /// of devices such as NUL. By default clients cannot create them, and transfers percent-encode them.
    pub allow_unsafe_names: bool,
    /// Keep delivered, deleted and replaced files in the archive. Without it they are destroyed at once, unless the bucket
    /// has versioning. A remote storage has no archive.
    #[default(true)]
    #[schemars(extend("x-since" = 2))]
    pub archive: bool,
    /// A node is not ready while the storage has failed on it and is healthy on another node. Off by default for the
    /// types `sftp`, `ftp`, `smb`, `webdav` and `http`.
    #[default(true)]
    #[schemars(extend("x-label" = "Required for a node to be ready"))]
    pub required: bool,
    /// Checks every file that is uploaded to the storage before it becomes visible.
    #[schemars(extend("x-label" = "Virus scanner"))]
    pub scanner: Option<Ref<Scanner>>,
    /// Encryption of the content of files at rest.
    pub encryption: Encryption,
    /// The type of the storage, with the fields of that type.
    #[serde(flatten, deserialize_with = "deserialize_backend")]
    pub backend: StorageBackend,
}

/// Encryption of the content of files at rest. Names and sizes are not hidden.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Encryption {
    /// Encrypt files, so that only Argosy can read them. Turning this on for an existing storage also encrypts its files.
    /// It cannot be turned off again.
    #[schemars(extend("x-flag" = "encryption-enabled", "x-label" = "Encrypt files at rest"))]
    pub enabled: bool,
    /// Wrap the keys of the storage with this Vault server.
    #[schemars(extend("x-flag" = "encryption-vault-server"))]
    pub vault_server: Option<Ref<VaultServer>>,
}

/// The type of a storage.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum StorageBackend {
    /// A folder that every node sees under the same path: a shared mount, or the local disk of a single node.
    #[default]
    Posix(PosixStorage),
    /// A bucket of Amazon S3 or a compatible service.
    S3(S3Storage),
    /// A container of Azure Blob Storage.
    Azure(AzureStorage),
    /// A bucket of Google Cloud Storage.
    Gcs(GcsStorage),
    /// A folder on an SFTP server.
    Sftp(SftpStorage),
    /// A folder on an FTP server, with or without TLS.
    Ftp(FtpStorage),
    /// A folder in a share of a Windows or Samba server.
    Smb(SmbStorage),
    /// A folder on a WebDAV server.
    Webdav(HttpStorage),
    /// Files below a URL, which are read with `GET` and written with `PUT`.
    Http(HttpStorage),
}

const DEFAULT_RESERVE: ByteSize = ByteSize(1 << 30);
/// The value of `type` if it is omitted.
const DEFAULT_TYPE: &str = "posix";

/// Serde has no default for the tag of an enum.
fn deserialize_backend<'de, D: Deserializer<'de>>(deserializer: D) -> Result<StorageBackend, D::Error> {
    let mut fields = Map::deserialize(deserializer)?;
    fields.entry("type").or_insert_with(|| DEFAULT_TYPE.into());
    serde_json::from_value(fields.into()).map_err(serde::de::Error::custom)
}

fn make_type_optional(schema: &mut Schema) {
    if let Some(posix) = schema.get_mut("oneOf").and_then(|variants| variants.get_mut(0)) {
        posix["properties"]["type"]["default"] = DEFAULT_TYPE.into();
        posix["required"] = json!(["root"]);
    }
}

/// A folder of a POSIX file system.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PosixStorage {
    /// Absolute path of the folder on every node. It must not contain a node's data directory or be inside one.
    #[schemars(length(max = 4096), extend("format" = "path", "pattern" = "^/", "x-label" = "Root folder"))]
    pub root: String,
    /// With `strict`, an acknowledged upload survives a power failure. `relaxed` is faster and survives only a crash of
    /// the node's process.
    pub durability: Durability,
    /// Reject uploads when the free space is below this. With 0, uploads can fill the disk, which also blocks
    /// configuration changes if a node's data directory is on it.
    #[default(DEFAULT_RESERVE)]
    #[schemars(extend("x-label" = "Space to keep free"))]
    pub reserve: ByteSize,
    /// The file system ignores case, as SMB and vfat do, so an allowance for `/in` also applies to `/IN`. A denial always does.
    pub case_insensitive: bool,
}

/// The failures that an acknowledged upload survives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// Uploads survive a power failure: each one is synced before it is acknowledged.
    #[default]
    Strict,
    /// Uploads survive a process crash, but not a power failure: they are not synced.
    Relaxed,
}

impl Resource for Storage {
    const METADATA: KindMetadata = KindMetadata {
        allows_tenant: true,
        allows_partner: true,
        columns: &[
            ("NAME", "name"),
            ("TYPE", "spec.type"),
            ("LOCATION", "location"),
            ("STATE", "state"),
        ],
        example: "\
Examples:
  argosy storage create files --root /srv/files/argosy --wait
  argosy storage create bucket --type s3 --region eu-central-1 --bucket acme-files \\
      --access-key-id AKIAEXAMPLE --secret-access-key-file secret.txt --wait
  argosy storage create partner --type sftp --host sftp.example.org --username acme --generate-key
  argosy storage create finance --type smb --host files01.example.org --share finance \\
      --username argosy@example.org --password-file password.txt",
        ..KindMetadata::new(
            "storage",
            "storages",
            "Manage the storages that hold files, and their encryption",
        )
    };

    fn root(&self) -> Option<Place> {
        Some(Place::root_of(self))
    }

    fn partner(&self) -> Option<&Name> {
        self.partner.as_deref()
    }

    fn tenant(&self) -> Option<&Name> {
        self.tenant.as_deref()
    }

    fn dependent_defaults(spec: &Value) -> Value {
        match spec["type"].as_str() {
            Some("sftp" | "ftp" | "smb" | "webdav" | "http") => json!({ "required": false }),
            _ => Value::Null,
        }
    }

    fn validate(&mut self) -> Result<(), FieldError> {
        let capabilities = self.capabilities();
        if self.encryption.enabled && !(capabilities.exact_sizes && capabilities.repeatable_reads) {
            return Err(FieldError::new(
                "encryption.enabled",
                "cannot be combined with `ascii`, `ignore_sizes` or `read_once`",
            ));
        }
        if !self.encryption.enabled && self.encryption.vault_server.is_some() {
            return Err(FieldError::new("encryption.vault_server", "needs `encryption.enabled`"));
        }
        match &mut self.backend {
            StorageBackend::Posix(posix) => posix.validate(),
            StorageBackend::S3(s3) => s3.validate(),
            StorageBackend::Azure(azure) => azure.validate(),
            StorageBackend::Gcs(gcs) => gcs.validate(),
            StorageBackend::Sftp(sftp) => sftp.validate(),
            StorageBackend::Ftp(ftp) => ftp.validate(),
            StorageBackend::Smb(smb) => smb.validate(),
            StorageBackend::Webdav(http) if http.is_api() => Err(FieldError::new("method", "requires the type `http`")),
            StorageBackend::Webdav(http) | StorageBackend::Http(http) => http.validate(),
        }
    }

    /// The public key follows the private key, which a rollback keeps.
    fn keep_credentials(&mut self, current: Option<&Self>) -> Vec<&'static str> {
        if let StorageBackend::Sftp(sftp) = &mut self.backend {
            sftp.public_key = current
                .and_then(Self::sftp)
                .and_then(|current| current.public_key.clone());
        }
        Vec::new()
    }
}

impl PosixStorage {
    fn validate(&mut self) -> Result<(), FieldError> {
        // Normalized, because running uploads and downloads are aborted when the root changes.
        let parts: Vec<_> = self.root.split('/').filter(|part| !part.is_empty()).collect();
        if parts.is_empty() {
            return Err(FieldError::new(
                "root",
                Message::hinted(
                    "must not be `/`, which would expose the entire file system",
                    "specify a folder",
                ),
            ));
        }
        self.root = format!("/{}", parts.join("/"));
        Ok(())
    }
}

impl Storage {
    /// Creates a storage in the folder `root`, without a reserve.
    pub fn in_folder(root: impl AsRef<std::path::Path>) -> Self {
        let backend = StorageBackend::Posix(PosixStorage {
            root: root.as_ref().display().to_string(),
            reserve: ByteSize(0),
            ..PosixStorage::default()
        });
        Self {
            backend,
            ..Self::default()
        }
    }

    /// Returns the settings of the type `posix`.
    ///
    /// # Panics
    /// Panics if the storage has another type.
    #[allow(clippy::panic, reason = "only for tests")]
    pub fn posix_mut(&mut self) -> &mut PosixStorage {
        match &mut self.backend {
            StorageBackend::Posix(posix) => posix,
            other => panic!("not a POSIX storage: {other:?}"),
        }
    }
}

impl Storage {
    /// Returns the settings of the type `posix`, if the storage has that type.
    pub fn posix(&self) -> Option<&PosixStorage> {
        match &self.backend {
            StorageBackend::Posix(posix) => Some(posix),
            _ => None,
        }
    }

    /// Returns the settings of the type `sftp`, if the storage has that type.
    pub fn sftp(&self) -> Option<&SftpStorage> {
        match &self.backend {
            StorageBackend::Sftp(sftp) => Some(sftp),
            _ => None,
        }
    }

    /// Returns whether the storage is a WebDAV or plain HTTP server.
    pub fn is_http(&self) -> bool {
        matches!(self.backend, StorageBackend::Webdav(_) | StorageBackend::Http(_))
    }

    /// Returns whether the storage is an HTTP server that takes each file with `POST`.
    pub fn is_api(&self) -> bool {
        matches!(&self.backend, StorageBackend::Http(http) if http.is_api())
    }

    /// Returns the character set of the names on a remote server, unless that is UTF-8.
    pub fn name_charset(&self) -> Option<&'static encoding_rs::Encoding> {
        let label = match &self.backend {
            StorageBackend::Sftp(sftp) => sftp.name_charset.as_ref()?,
            StorageBackend::Ftp(ftp) => ftp.name_charset.as_ref()?,
            _ => return None,
        };
        remote::find_charset(label).filter(|charset| *charset != encoding_rs::UTF_8)
    }

    /// Returns the TLS settings of a remote storage, if it uses TLS.
    pub fn remote_tls(&self) -> Option<&ClientTls> {
        match &self.backend {
            StorageBackend::Ftp(ftp) if ftp.security != FtpSecurity::None => Some(&ftp.tls),
            StorageBackend::Webdav(http) | StorageBackend::Http(http) if http.url.is_https() => Some(&http.tls),
            _ => None,
        }
    }

    /// Returns the host keys or certificates that are pinned, or `None` if the storage can have neither.
    pub fn pins(&self) -> Option<&[String]> {
        match self.sftp() {
            Some(sftp) => Some(sftp.host_keys.as_slice()),
            None => self.remote_tls().map(|tls| tls.pinned_certificates.as_slice()),
        }
    }

    /// Returns the settings that the types `sftp`, `ftp`, `smb`, `webdav` and `http` share, if the storage has one of them.
    pub fn remote(&self) -> Option<&RemoteSettings> {
        match &self.backend {
            StorageBackend::Sftp(sftp) => Some(&sftp.remote),
            StorageBackend::Ftp(ftp) => Some(&ftp.remote),
            StorageBackend::Smb(smb) => Some(&smb.remote),
            StorageBackend::Webdav(http) | StorageBackend::Http(http) => Some(&http.remote),
            StorageBackend::Posix(_) | StorageBackend::S3(_) | StorageBackend::Azure(_) | StorageBackend::Gcs(_) => {
                None
            }
        }
    }

    /// Returns whether the storage is known to ignore case: a share, or a folder that is configured so.
    pub fn ignores_case(&self) -> bool {
        matches!(self.backend, StorageBackend::Smb(_)) || self.posix().is_some_and(|posix| posix.case_insensitive)
    }

    /// Returns where the files are. Two storages with the same location hold the same files.
    pub fn location(&self) -> StorageLocation<'_> {
        let user = self
            .remote()
            .and_then(|remote| remote.username.as_deref())
            .unwrap_or_default();
        let (type_name, endpoint, account, bucket, path) = match &self.backend {
            StorageBackend::Posix(posix) => (DEFAULT_TYPE, None, "", "", &posix.root),
            StorageBackend::S3(s3) => ("s3", s3.endpoint.as_ref(), "", &*s3.bucket, &s3.prefix),
            StorageBackend::Azure(blob) => (
                "azure",
                blob.endpoint.as_ref(),
                &*blob.account,
                &*blob.container,
                &blob.prefix,
            ),
            StorageBackend::Gcs(gcs) => ("gcs", gcs.endpoint.as_ref(), "", &*gcs.bucket, &gcs.prefix),
            StorageBackend::Sftp(sftp) => ("sftp", None, user, "", &sftp.remote.root),
            StorageBackend::Ftp(ftp) => ("ftp", None, user, "", &ftp.remote.root),
            // All users of a share see the same files.
            StorageBackend::Smb(smb) => ("smb", None, "", &*smb.share, &smb.remote.root),
            StorageBackend::Webdav(http) => ("webdav", Some(&http.url), user, "", &http.remote.root),
            StorageBackend::Http(http) => ("http", Some(&http.url), user, "", &http.remote.root),
        };
        let server = match &self.backend {
            StorageBackend::Sftp(sftp) => Some((&sftp.host, sftp.port())),
            StorageBackend::Ftp(ftp) => Some((&ftp.host, ftp.port())),
            StorageBackend::Smb(smb) => Some((&smb.host, smb.port())),
            _ => None,
        };

        StorageLocation {
            type_name,
            endpoint,
            server,
            account,
            bucket,
            path,
        }
    }

    /// Returns `path` case-folded if the storage is case-insensitive, and unchanged otherwise.
    ///
    /// # Errors
    /// Fails if the folded path is too long.
    pub fn normalize_case(&self, path: VirtualPath) -> Result<VirtualPath, PathError> {
        if self.ignores_case() {
            VirtualPath::parse(path.fold_case().as_bytes())
        } else {
            Ok(path)
        }
    }
}
