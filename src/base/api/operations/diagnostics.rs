//! Tests of the systems that resources connect to.

use argosy_model::catalog::AdminRole;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

operations! {
    /// Test a storage from this node, step by step.
    TestStorage: POST "/api/v1/storages/{name}/test", Owner {
        Path name: Name, Body options: StorageTestOptions,
    } -> StorageTest;
    /// Send a clean file and the EICAR test file from this node to a scanner.
    TestScanner: POST "/api/v1/scanners/{name}/test", Owner { Path name: Name } -> TestReport;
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
}

/// The options of the test of a storage.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StorageTestOptions {
    /// Also create and remove a file.
    pub write: bool,
    /// The folder of a remote storage in which to create the file.
    pub folder: VirtualPath,
}

/// The result of the test of a storage.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StorageTest {
    /// The steps.
    #[serde(flatten)]
    pub report: TestReport,
    /// The fingerprint of the server's host key, if that is not pinned.
    pub unpinned_host_key: Option<String>,
    /// The storage's public key, if the server has refused the login.
    pub refused_public_key: Option<String>,
}

/// The login with which an identity provider is tested.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TestLogin {
    /// The name to log in with. Without it, only the connection is tested.
    pub user: Option<String>,
    /// The user's password.
    pub password: Option<String>,
    /// One of the user's SSH public keys.
    pub key: Option<String>,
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
    pub admin_role: Option<AdminRole>,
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
