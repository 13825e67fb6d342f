//! The `storage-key` resource.

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{KindMetadata, Object, Ref, Resource, Secret, Storage, Transaction, VaultServer, View};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// Maximum number of entries in each list of places.
const MAX_PLACES: usize = 16;
/// Stands for the places that did not fit. No search removes it.
const OTHER_PLACES: &str = "other places";

/// A key that protects the files of one encrypted storage. The cluster generates it, and its name is in the header of
/// each file. It outlasts its storage, and only `argosy storage key destroy` removes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageKey {
    /// The only storage that can use it.
    #[schemars(extend("readOnly" = true))]
    pub storage: Name,
    /// The revision since which that storage is encrypted. A later storage of the same name has another.
    #[schemars(extend("readOnly" = true))]
    pub storage_revision: u64,
    /// The tenant of that storage.
    #[schemars(extend("readOnly" = true))]
    pub storage_tenant: Option<Name>,
    /// The latest folder or bucket of that storage.
    #[schemars(extend("readOnly" = true))]
    pub location: String,
    /// The places that may hold files with it. A complete migration removes the one that it has searched.
    #[schemars(extend("readOnly" = true))]
    pub used_in: Vec<String>,
    /// The folders or buckets that have a file with its name in `.argosy-keys`, by which a migration recognizes them.
    #[schemars(extend("readOnly" = true))]
    pub marked_in: Vec<String>,
    /// Counts the keys of the storage. New files use the highest.
    #[schemars(extend("readOnly" = true))]
    pub generation: u32,
    /// When it was generated.
    #[schemars(extend("readOnly" = true))]
    pub created_at: UnixMillis,
    /// Whether files may need it.
    #[schemars(extend("readOnly" = true))]
    pub state: StorageKeyState,
    /// If it is destroyed, the time until which `argosy storage key restore` brings it back.
    #[schemars(extend("readOnly" = true))]
    pub restorable_until: Option<UnixMillis>,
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
    /// Every place that may have used it was searched, and no file there uses it.
    Unused,
    /// No file can be read with it. It is erased after a week, unless it is restored.
    Destroyed,
}

impl StorageKey {
    /// How long a destroyed key can be restored.
    pub const RESTORE_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);

    /// Records that files in `place` may use the key.
    pub fn add_place(&mut self, place: &str) {
        if self.state == StorageKeyState::Unused {
            self.state = StorageKeyState::Retiring;
        }
        if self.used_in.iter().any(|known| known == place) {
            return;
        }
        self.used_in.push(place.to_owned());
        if self.used_in.len() > MAX_PLACES {
            self.used_in.splice(..2, [OTHER_PLACES.to_owned()]);
        }
    }

    /// Records that a complete search has found no file with the retiring key at its location.
    pub fn release_location(&mut self) {
        self.used_in.retain(|place| *place != self.location);
        if self.used_in.is_empty() {
            self.state = StorageKeyState::Unused;
        }
    }

    /// Returns whether its marker has been written at its location.
    pub fn is_marked(&self) -> bool {
        self.marked_in.contains(&self.location)
    }

    /// Records that its marker has been written at its location.
    pub fn set_marked(&mut self) {
        self.marked_in.push(self.location.clone());
        if self.marked_in.len() > MAX_PLACES {
            self.marked_in.remove(0);
        }
    }

    /// Returns whether no file can be read with it.
    pub fn is_destroyed(&self) -> bool {
        self.state == StorageKeyState::Destroyed
    }

    /// Makes it a key of `storage`, whose files may use it from now on. A key from another storage is only for reading.
    pub fn assign(&mut self, view: &View, storage: &Object<Storage>) {
        if !view.owns_key(&storage.name, self) && self.state == StorageKeyState::InUse {
            self.state = StorageKeyState::Retiring;
        }
        self.storage = storage.name.clone();
        self.storage_revision = view.encrypted_since(&storage.name);
        self.storage_tenant = storage.spec.tenant().cloned();
        self.location = storage.spec.location().to_string();
        self.add_place(&self.location.clone());
    }
}

impl Resource for StorageKey {
    const METADATA: KindMetadata = KindMetadata {
        command: "storage key",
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
    /// Returns the revision since which the storage `name` is encrypted, or 0.
    pub fn encrypted_since(&self, name: &Name) -> u64 {
        self.operational.encrypted_since.get(name).map_or(0, |since| since.0)
    }

    /// Returns whether `key` belongs to the storage `name`, and not to an earlier one of that name.
    pub fn owns_key(&self, name: &Name, key: &StorageKey) -> bool {
        key.storage == *name && key.storage_revision == self.encrypted_since(name)
    }

    /// Returns the storage of `key`, unless that has been deleted.
    pub fn storage_of_key(&self, key: &StorageKey) -> Option<&Arc<Object<Storage>>> {
        self.storages
            .get(&key.storage)
            .filter(|storage| self.owns_key(&storage.name, key))
    }

    /// Returns the keys of the storage `name` that are not destroyed, newest first.
    pub fn keys_of(&self, name: &Name) -> Vec<&Arc<Object<StorageKey>>> {
        let is_usable = |key: &StorageKey| self.owns_key(name, key) && !key.is_destroyed();
        let mut keys = Vec::from_iter(self.storage_keys.values().filter(|key| is_usable(&key.spec)));
        keys.sort_by_key(|key| std::cmp::Reverse(key.spec.generation));
        keys
    }

    /// Returns the key for new files on the storage `name`, if that exists, is encrypted and has one.
    pub fn newest_key(&self, name: &Name) -> Option<&Arc<Object<StorageKey>>> {
        let mut keys = self.keys_of(name).into_iter();
        if !self.is_encrypted(name) {
            return None;
        }
        keys.find(|key| key.spec.state == StorageKeyState::InUse)
    }

    /// Returns the keys that must be [assigned](StorageKey::assign) to the encrypted `storage`: its own if it has moved,
    /// and those of a deleted storage whose files it has taken over.
    ///
    /// The location alone proves nothing, because a tenant can make any host name lead to a server of its own.
    pub fn keys_to_assign(&self, storage: &Object<Storage>) -> Vec<&Arc<Object<StorageKey>>> {
        let location = storage.spec.location().to_string();
        let is_due = |key: &StorageKey| {
            let is_same_place = key.location == location && key.storage_tenant.as_ref() == storage.spec.tenant();
            match self.storage_of_key(key) {
                Some(owner) => owner.name == storage.name && !is_same_place,
                None => is_same_place,
            }
        };
        Vec::from_iter(self.storage_keys.values().filter(|key| is_due(&key.spec)))
    }

    /// Returns the changes which record that a backup of the view `saved` exists. A key that has been wrapped again since
    /// is not in it.
    pub fn mark_keys_backed_up(&self, saved: &View) -> Vec<Transaction> {
        let is_saved = |key: &Object<StorageKey>| {
            saved
                .storage_keys
                .get(&key.name)
                .is_some_and(|saved| saved.spec.secret == key.spec.secret)
        };
        let keys = self
            .storage_keys
            .values()
            .filter(|key| !key.spec.backed_up && is_saved(key));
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
