//! The keys and migrations of encrypted storages.

use argosy_model::catalog::tables::migrations::{Migration, MigrationMode};
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;
use crate::options::Revision;

operations! {
    /// Get the newest key of an encrypted storage, and the progress of its migration.
    GetEncryption: GET "/api/v1/storages/{name}/encryption", Viewer { Path name: Name } -> EncryptionStatus;
    /// Generate a key for the new files of an encrypted storage.
    RotateStorageKey: POST "/api/v1/storages/{name}/rotate-key", Owner { Path name: Name } -> EncryptionStatus;
    /// Start to check the files of an encrypted storage, to move them to the newest key, or to encrypt them.
    MigrateStorage: POST "/api/v1/storages/{name}/migrate", Owner { Path name: Name, Body options: MigrationOptions } -> EncryptionStatus;
    /// Destroy a storage key. Files that use it cannot be read. After 7 days, it is erased.
    DestroyStorageKey: POST "/api/v1/storage-keys/{name}/destroy", Owner { Path name: Name, OptionalBody options: DestroyOptions } -> Revision;
    /// Bring back a destroyed storage key, or give the key of a deleted storage to another one.
    RestoreStorageKey: POST "/api/v1/storage-keys/{name}/restore", Owner { Path name: Name, OptionalBody options: RestoreKeyOptions } -> Revision;
}

/// The state of an encrypted storage.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionStatus {
    /// The storage key for new files, once it has been generated.
    pub key: Option<Name>,
    /// The number of older keys that files may still need.
    pub older_keys: usize,
    /// Whether a backup contains every key of the storage.
    pub backed_up: bool,
    /// The running or last migration. Only operators and owners see the names of files.
    pub migration: Option<Open<Migration>>,
    /// What is holding up the migration.
    pub error: Option<String>,
}

/// Selects a migration.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MigrationOptions {
    /// What it does.
    pub mode: MigrationMode,
}

/// Options for destroying a storage key.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DestroyOptions {
    /// Destroy it even though files may still need it.
    pub force: bool,
}

/// Options for restoring a storage key.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreKeyOptions {
    /// Give it to this encrypted storage. Anyone who can write to that can then read every file with the key.
    pub storage: Option<Name>,
}
