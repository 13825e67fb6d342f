//! The `storage-key` resource.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{KindMetadata, Object, Ref, Resource, Secret, Transaction, VaultServer, View};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// A key that protects the files of an encrypted storage. The cluster generates it, and its name is in the header of
/// each file. It outlasts its storage, and only `argosy storage-key destroy` removes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageKey {
    /// The storage for which it was generated.
    #[schemars(extend("readOnly" = true))]
    pub storage: Name,
    /// The folder or bucket of that storage at the time.
    #[schemars(extend("readOnly" = true))]
    pub location: String,
    /// Counts the keys of the storage. New files use the highest.
    #[schemars(extend("readOnly" = true))]
    pub generation: u32,
    /// When it was generated.
    #[schemars(extend("readOnly" = true))]
    pub created_at: UnixMillis,
    /// Whether files may need it.
    #[schemars(extend("readOnly" = true))]
    pub state: StorageKeyState,
    /// Whether a backup contains it.
    #[schemars(extend("readOnly" = true))]
    pub backed_up: bool,
    /// The server that has wrapped it.
    #[schemars(extend("readOnly" = true))]
    pub vault_server: Option<Ref<VaultServer>>,
    /// The URL of the transit key that has wrapped it.
    #[schemars(extend("readOnly" = true))]
    pub wrapped_by: Option<String>,
    /// The key, or its ciphertext from the Vault server.
    pub secret: Secret,
}

/// Whether files may need a storage key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StorageKeyState {
    /// Files may use it.
    InUse,
    /// Files may use it, but no upload that uses it is published any more.
    Retiring,
    /// A migration has left no file on the storage that uses it.
    Unused,
}

impl Resource for StorageKey {
    const METADATA: KindMetadata = KindMetadata {
        is_declarative: false,
        columns: &[
            ("NAME", "name"),
            ("STORAGE", "spec.storage"),
            ("GENERATION", "spec.generation"),
            ("STATE", "spec.state"),
            ("BACKED UP", "spec.backed_up"),
            ("VAULT SERVER", "spec.vault_server"),
            ("CREATED", "spec.created_at"),
        ],
        ..KindMetadata::new("storage-key", "storage-keys", "Manage the keys of encrypted storages")
    };
}

impl View {
    /// Returns the keys of the storage `name`, newest first.
    pub fn keys_of(&self, name: &Name) -> Vec<&Arc<Object<StorageKey>>> {
        let mut keys = Vec::from_iter(self.storage_keys.values().filter(|key| key.spec.storage == *name));
        keys.sort_by_key(|key| std::cmp::Reverse(key.spec.generation));
        keys
    }

    /// Returns the key for new files on the storage `name`, if that exists, is encrypted and has one.
    pub fn newest_key(&self, name: &Name) -> Option<&Arc<Object<StorageKey>>> {
        self.is_encrypted(name).then(|| self.keys_of(name).first().copied())?
    }

    /// Returns the changes which record that a backup of this view exists.
    pub fn mark_keys_backed_up(&self) -> Vec<Transaction> {
        let keys = self.storage_keys.values().filter(|key| !key.spec.backed_up);
        keys.map(|key| {
            Transaction::update(
                key.name.clone(),
                key.revision,
                StorageKey {
                    backed_up: true,
                    ..key.spec.clone()
                }
                .into(),
            )
        })
        .collect()
    }

    /// Returns whether the storage `name` exists and is encrypted.
    pub fn is_encrypted(&self, name: &Name) -> bool {
        self.storages
            .get(name)
            .is_some_and(|storage| storage.spec.encryption.enabled)
    }
}
