//! Tests of the systems that resources connect to, and the contents of storages.

use argosy_model::catalog::{AdminRole, ObjectKey};
use argosy_model::clock::UnixMillis;
use argosy_model::health::DiskSpace;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Open;

operations! {
    /// Test a storage from this node, step by step.
    TestStorage: POST "/api/v1/storages/{name}/test", Owner + Tenants {
        Path name: Name, Body options: StorageTestOptions,
    } -> StorageTest;
    /// Send a clean file and the EICAR test file from this node to a scanner.
    TestScanner: POST "/api/v1/scanners/{name}/test", Owner {
        Path name: Name,
        OptionalBody options: ScannerTestOptions,
    } -> TestReport;

    /// Log in to an SMTP server from this node, and optionally send a message.
    TestSmtpServer: POST "/api/v1/smtp-servers/{name}/test", Owner {
        Path name: Name,
        OptionalBody options: SmtpTestOptions,
    } -> TestReport;


    /// Get the free space of a storage, and the objects that use it.
    GetStorageUsage: GET "/api/v1/storages/{name}/usage", Viewer + Tenants { Path name: Name } -> StorageUsage;

    /// List a folder of a storage.
    ///
    /// A restricted storage requires the owner role.
    ListFolder: GET "/api/v1/storages/{name}/entries", Auditor + Tenants {
        Path name: Name,
        Query query: FolderQuery,
    } -> FolderListing;
    /// Test an identity provider from this node, and show a user's access.
    TestProvider: POST "/api/v1/identity-providers/{name}/test", Owner {
        Path name: Name, Body login: TestLogin,
    } -> ProviderTest;
}

/// The result of a test.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TestReport {
    /// The node that ran the test.
    pub node: String,
    /// What was done and found, in order.
    pub steps: Vec<String>,
    /// Why the step after the last one failed.
    pub error: Option<String>,
    /// What to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl TestReport {
    /// Creates the report of a test that has ended with `failure`, if with any.
    pub fn new(node: String, steps: Vec<String>, failure: Option<Message>) -> Self {
        let hint = failure.as_ref().and_then(|failure| failure.hint.clone());
        Self {
            node,
            steps,
            error: failure.map(|failure| failure.detail),
            hint,
        }
    }

    /// Returns the error with its hint.
    pub fn failure(&self) -> Option<Message> {
        Some(Message {
            detail: self.error.clone()?,
            hint: self.hint.clone(),
        })
    }
}

/// The options of the test of a storage.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StorageTestOptions {
    /// Also create and remove a file.
    pub write: bool,
    /// The folder of a remote storage in which to create the file.
    pub folder: VirtualPath,
    /// Test these fields instead of the saved ones, as a PUT would set them. Nothing is saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<Value>,
    /// Stop before the login to a remote server. Only the node itself asks for this.
    #[serde(skip)]
    pub verify_only: bool,
    /// Test `folder` as the source of a transfer. Only the node itself asks for this.
    #[serde(skip)]
    pub source: Option<SourceTest>,
}

/// What a transfer needs of its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceTest {
    /// A complete listing.
    Listing,
    /// Also the right to delete.
    Deletion,
}

/// The result of the test of a storage.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StorageTest {
    /// The steps.
    #[serde(flatten)]
    pub report: TestReport,
    /// The fingerprint of the server's host key, if that is not pinned.
    pub unpinned_host_key: Option<String>,
    /// The SHA-256 fingerprint of the server's certificate, if that is not trusted.
    pub unpinned_certificate: Option<String>,
    /// Whether the server has refused the login.
    pub login_refused: bool,
    /// The storage's public key, if the server has refused the login.
    pub refused_public_key: Option<String>,
}

impl StorageTest {
    /// Returns what must be pinned for the server to be trusted.
    pub fn unpinned(&self) -> Option<Unpinned> {
        let host_key = self.unpinned_host_key.clone().map(Unpinned::HostKey);
        host_key.or(self.unpinned_certificate.clone().map(Unpinned::Certificate))
    }
}

/// The fingerprint of what an untrusted server has presented.
#[derive(Debug, Clone)]
pub enum Unpinned {
    /// An SSH host key.
    HostKey(String),
    /// A TLS certificate.
    Certificate(String),
}

impl Unpinned {
    /// Returns the fingerprint.
    pub fn fingerprint(&self) -> &str {
        let (Self::HostKey(fingerprint) | Self::Certificate(fingerprint)) = self;
        fingerprint
    }

    /// Returns `host key` or `certificate`.
    pub fn noun(&self) -> &'static str {
        match self {
            Self::HostKey(_) => "host key",
            Self::Certificate(_) => "certificate",
        }
    }

    /// Returns the path of the storage's field that pins it.
    pub fn field(&self) -> &'static str {
        match self {
            Self::HostKey(_) => "host_keys",
            Self::Certificate(_) => "tls.pinned_certificates",
        }
    }

    /// Returns the flag that pins it, with its value.
    pub fn flag(&self) -> String {
        match self {
            Self::HostKey(fingerprint) => format!("--host-key {fingerprint}"),
            Self::Certificate(fingerprint) => format!("--pinned-certificate {fingerprint}"),
        }
    }
}

/// The login with which an identity provider is tested.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TestLogin {
    /// The name to log in with. Without it, only the connection is tested.
    pub user: Option<String>,
    /// The user's password.
    #[schemars(extend("writeOnly" = true))]
    pub password: Option<String>,
    /// One of the user's SSH public keys.
    pub key: Option<String>,
    /// Test these fields instead of the saved ones, as a PUT would set them. Nothing is saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<Value>,
}

/// The result of the test of an identity provider.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ProviderTest {
    /// The steps.
    #[serde(flatten)]
    pub report: TestReport,
    /// What the user could do if the provider were enabled.
    pub access: Option<UserAccess>,
}

/// The identity and access of an external user.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct UserAccess {
    /// The canonical user name.
    pub name: Name,
    /// The provider's identifier of the user.
    pub subject: String,
    /// The e-mail address.
    pub email: Option<String>,
    /// When the access ends.
    pub expires_at: Option<UnixMillis>,
    /// The groups that the provider reports.
    pub external_groups: Vec<String>,
    /// The groups of Argosy that the user is in.
    pub groups: Vec<Name>,
    /// The role, if the user is an administrator.
    pub admin_role: Option<Open<AdminRole>>,
    /// The services that use the provider.
    pub services: Vec<Name>,
    /// The home as `STORAGE:FOLDER`.
    pub home: Option<String>,
    /// The folders that the user sees.
    pub mounts: Vec<MountAccess>,
}

/// A mount, and what a user may do in it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct MountAccess {
    /// The path as the user sees it.
    pub path: VirtualPath,
    /// The storage.
    pub storage: Name,
    /// The folder in the storage.
    pub folder: VirtualPath,
    /// The operations that are allowed on a file in it.
    pub permissions: Vec<String>,
}

/// The options of the test of a scanner.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScannerTestOptions {
    /// Test these fields instead of the saved ones, as a PUT would set them. Nothing is saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<Value>,
}

/// The options of the test of an SMTP server.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SmtpTestOptions {
    /// Also send a message to this address.
    #[schemars(length(max = 254), extend("format" = "email"))]
    pub to: Option<String>,
    /// Test these fields instead of the saved ones, as a PUT would set them. Nothing is saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<Value>,
}

/// The free space of a storage, and what uses it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StorageUsage {
    /// Null unless the storage is a file system that responds.
    pub space: Option<DiskSpace>,
    /// Up to 20 objects of each kind that refer to it.
    pub used_by: Vec<Open<ObjectKey>>,
    /// The number of further ones.
    pub more: usize,
}

/// Selects entries of a folder.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FolderQuery {
    /// The folder within the storage. The default is `/`.
    pub path: Option<String>,
    /// Only the entries whose name contains this text. Case is ignored.
    pub contains: Option<String>,
}

/// The entries of a folder.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct FolderListing {
    /// Up to 1,000 entries, in the order of their names and with folders first.
    pub entries: Vec<FolderEntry>,
    /// Whether the folder may have further matching entries.
    pub truncated: bool,
}

/// A file or folder.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FolderEntry {
    /// The name. Bytes that are not UTF-8 are replaced.
    pub name: String,
    /// The size in bytes, or null for a folder.
    pub size: Option<u64>,
    /// The time of the last change.
    pub modified: UnixMillis,
}
