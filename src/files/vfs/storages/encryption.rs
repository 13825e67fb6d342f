//! Puts the layer of encryption over the backends, and gives migrations access to both.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::tables::migrations::{MigrationMode, MigrationPhase};
use argosy_model::catalog::{Object, Storage, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::encrypted::{
    EncryptedBackend, Key, KeyId, KeySource, OpenUploads, Origins, StoredFile, marker_path,
};
use argosy_storage::{Backend, Folder, OpenOptions};
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use parking_lot::Mutex;

use crate::{Inner, SystemCaller, Vfs, VfsError};

/// A storage, and its newest key at some time.
type KeyPeriod = (Name, Option<Name>);

/// The state of encryption on a node.
#[derive(Default)]
pub(crate) struct Encryption {
    uploads: Arc<OpenUploads>,
    origins: Arc<Origins>,
    /// Each open upload holds a clone of the value for the period in which it started.
    writers: Mutex<HashMap<KeyPeriod, Arc<()>>>,
}

struct NoKeys;

#[dyn_async]
impl KeySource for NoKeys {
    async fn newest(&self, _: &Name) -> Result<Key, VfsError> {
        Err(VfsError::unsupported("encryption"))
    }

    async fn find(&self, _: &Name, _: KeyId) -> Result<Option<Key>, VfsError> {
        Ok(None)
    }

    async fn add_place(&self, _: KeyId, _: &str) -> Result<(), VfsError> {
        Err(VfsError::unsupported("encryption"))
    }
}

/// The keys of a storage, for files that are stored in another `place`.
struct KeysForPlace {
    keys: Arc<dyn KeySource>,
    place: String,
}

#[dyn_async]
impl KeySource for KeysForPlace {
    async fn newest(&self, storage: &Name) -> Result<Key, VfsError> {
        let key = self.keys.newest(storage).await?;
        self.keys.add_place(key.id, &self.place).await?;
        Ok(key)
    }

    async fn find(&self, storage: &Name, id: KeyId) -> Result<Option<Key>, VfsError> {
        self.keys.find(storage, id).await
    }

    async fn add_place(&self, id: KeyId, place: &str) -> Result<(), VfsError> {
        self.keys.add_place(id, place).await
    }
}

/// Fails if `storage` has been encrypted since an upload started, and the migration no longer waits for it.
pub(crate) fn check_plain_upload(view: &View, storage: &Object<Storage>) -> Result<(), VfsError> {
    let is_awaited = || {
        view.operational
            .migrations
            .running(&storage.name)
            .is_some_and(|migration| {
                migration.mode == MigrationMode::Encrypt && migration.progress.phase < MigrationPhase::Verifying
            })
    };
    if storage.spec.encryption.enabled || !view.is_encrypted(&storage.name) || is_awaited() {
        return Ok(());
    }
    Err(VfsError::Unsupported(Message::hinted(
        "the storage has been encrypted since this upload started",
        "upload the whole file again",
    )))
}

impl Inner {
    pub(crate) fn encrypt(&self, inner: Arc<dyn Backend>, storage: &Name) -> EncryptedBackend {
        EncryptedBackend {
            inner,
            storage: storage.clone(),
            keys: self.hooks.keys.clone().unwrap_or_else(|| Arc::new(NoKeys)),
            view: self.view.clone(),
            uploads: self.encryption.uploads.clone(),
            origins: self.encryption.origins.clone(),
            environment: self.backends.environment.clone(),
        }
    }

    /// Counts an upload for [`Vfs::outdated_uploads`] until the result is dropped.
    pub(crate) fn count_upload(&self, storage: &Object<Storage>) -> Arc<()> {
        let key = storage
            .spec
            .encryption
            .enabled
            .then(|| Some((self.view)().newest_key(&storage.name)?.name.clone()));
        self.encryption
            .writers
            .lock()
            .entry((storage.name.clone(), key.flatten()))
            .or_default()
            .clone()
    }
}

impl Vfs {
    /// Returns the storages on which an open upload is older than the newest key.
    pub fn outdated_uploads(&self) -> Vec<Name> {
        let view = (self.inner.view)();
        let mut writers = self.inner.encryption.writers.lock();
        writers.retain(|_, count| Arc::strong_count(count) > 1);
        let outdated = writers
            .keys()
            .filter(|(storage, key)| view.newest_key(storage).map(|newest| &newest.name) != key.as_ref());
        outdated.map(|(storage, _)| storage.clone()).collect()
    }
}

impl SystemCaller {
    /// Returns the layer of encryption. A job may have started before that was turned on.
    pub fn encryption(&self) -> Option<EncryptedBackend> {
        let storage = self.key_storage.as_ref()?;
        if !self.storage.spec.encryption.enabled && !(self.inner.view)().is_encrypted(storage) {
            return None;
        }
        let mut layer = self.inner.encrypt(self.backend.clone(), storage);
        if *storage != self.storage.name {
            layer.keys = Arc::new(KeysForPlace {
                keys: layer.keys,
                place: format!("the quarantine in {}", self.storage.spec.location()),
            });
        }
        Some(layer)
    }

    pub(crate) fn current_backend(&self) -> Arc<dyn Backend> {
        match self.encryption() {
            Some(layer) => Arc::new(layer),
            None => self.backend.clone(),
        }
    }

    /// Returns a caller for quarantined copies of the files of `storage`. They are encrypted if either storage is.
    pub(crate) fn encrypted_like(mut self, storage: &Name) -> Self {
        if self.encryption().is_none() && (self.inner.view)().is_encrypted(storage) {
            self.key_storage = Some(storage.clone());
        }
        self
    }

    /// Opens a folder whose entries have their stored sizes, so that no header is read.
    pub async fn list_stored(&self, path: &VirtualPath) -> Result<Box<dyn Folder>, VfsError> {
        self.backend.list(&self.request(path)?.1).await
    }

    /// Like [`Self::list`], for a caller that needs neither the versions nor the times of files.
    pub(crate) async fn list_sizes(&self, path: &VirtualPath) -> Result<Box<dyn Folder>, VfsError> {
        match self.encryption() {
            Some(layer) => layer.list_sizes(&self.request(path)?.1).await,
            None => self.list(path).await,
        }
    }

    /// Returns the ID of the file system that has `path`.
    pub async fn file_system(&self, path: &VirtualPath) -> Result<u64, VfsError> {
        Ok(self.backend.space(&self.request(path)?.1).await?.fsid)
    }

    /// Returns whether the storage has the marker of a key.
    pub async fn has_key_marker(&self, id: KeyId) -> Result<bool, VfsError> {
        let layer = self.encryption().ok_or(VfsError::NotFound)?;
        layer.has_key_marker(&self.storage, id).await
    }

    /// Durably creates the marker of a key, unless it exists.
    pub async fn create_key_marker(&self, id: KeyId) -> Result<(), VfsError> {
        let path = marker_path(id)?;
        self.create_folder_all(&path.parent().unwrap_or_default()).await?;
        let (_, request) = self.request_change(&path)?;
        let options = OpenOptions {
            write: true,
            create: true,
            truncate: true,
            ..OpenOptions::default()
        };
        let created = async { self.backend.open_for_writing(&request, &options).await?.commit().await };
        match created.await {
            Ok(_) | Err(VfsError::Exists) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// See [`EncryptedBackend::examine`].
    pub async fn examine(&self, path: &VirtualPath) -> Result<StoredFile, VfsError> {
        self.encryption()
            .ok_or(VfsError::NotFound)?
            .examine(&self.request(path)?.1)
            .await
    }

    /// Removes the interrupted uploads of all nodes that have been unchanged for `age`.
    pub async fn remove_interrupted_uploads(&self, age: Duration) -> Result<(), VfsError> {
        self.backend.clean_expired(&[], age).await.map(drop)
    }
}
