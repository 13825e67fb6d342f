//! Puts the layer of encryption over the backends, and gives migrations access to both.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::tables::migrations::{MigrationMode, MigrationPhase};
use argosy_model::catalog::{Object, Storage, View};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::encrypted::{EncryptedBackend, Key, KeyId, KeySource, OpenUploads, StoredFile};
use argosy_storage::{Backend, Folder};
use async_trait::async_trait;
use parking_lot::Mutex;

use super::{Inner, SystemCaller, Vfs, VfsError};

/// A storage, and its newest key at some time.
type KeyPeriod = (Name, Option<Name>);

/// The state of encryption on a node.
#[derive(Default)]
pub(super) struct Encryption {
    uploads: Arc<OpenUploads>,
    /// Each open upload holds a clone of the value for the period in which it started.
    writers: Mutex<HashMap<KeyPeriod, Arc<()>>>,
}

struct NoKeys;

#[async_trait]
impl KeySource for NoKeys {
    async fn newest(&self, _: &Name) -> Result<Key, VfsError> {
        Err(VfsError::unsupported("encryption"))
    }

    async fn find(&self, _: KeyId) -> Result<Option<Key>, VfsError> {
        Ok(None)
    }
}

/// Fails if `storage` has been encrypted since an upload started, and the migration no longer waits for it.
pub(super) fn check_plain_upload(view: &View, storage: &Object<Storage>) -> Result<(), VfsError> {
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
    Err(VfsError::Unsupported(
        "the storage has been encrypted since this upload started; upload the whole file again".to_owned(),
    ))
}

impl Inner {
    pub(super) fn encrypt(&self, inner: Arc<dyn Backend>, storage: &Name) -> EncryptedBackend {
        EncryptedBackend {
            inner,
            storage: storage.clone(),
            keys: self.hooks.keys.clone().unwrap_or_else(|| Arc::new(NoKeys)),
            view: self.view.clone(),
            uploads: self.encryption.uploads.clone(),
            environment: self.backends.environment.clone(),
        }
    }

    /// Counts an upload for [`Vfs::outdated_uploads`] until the result is dropped.
    pub(super) fn count_upload(&self, storage: &Object<Storage>) -> Arc<()> {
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
        let (view, mut writers) = ((self.inner.view)(), self.inner.encryption.writers.lock());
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
        (self.storage.spec.encryption.enabled || (self.inner.view)().is_encrypted(storage))
            .then(|| self.inner.encrypt(self.backend.clone(), storage))
    }

    pub(super) fn current_backend(&self) -> Arc<dyn Backend> {
        match self.encryption() {
            Some(layer) => Arc::new(layer),
            None => self.backend.clone(),
        }
    }

    /// Returns a caller for copies of the files of `storage`. They are encrypted if either storage is.
    pub(super) fn encrypted_like(mut self, storage: &Name) -> Self {
        if self.encryption().is_none() && (self.inner.view)().is_encrypted(storage) {
            self.key_storage = Some(storage.clone());
        }
        self
    }

    /// Opens a folder whose entries have their stored sizes, so that no header is read.
    pub async fn list_stored(&self, path: &VirtualPath) -> Result<Box<dyn Folder>, VfsError> {
        self.backend.list(&self.request(path)?.1).await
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
