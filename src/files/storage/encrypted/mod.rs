//! Encryption at rest, as a [`Backend`] that wraps another one. Everything above it sees plain content and plain sizes.
//!
//! A published file is never changed in place. An append or an edit writes a copy with a new file key, so a crash cannot
//! damage a chunk, and the chunks of two versions cannot be mixed.

mod backend;
mod download;
mod format;
mod migrate;
mod origin;
mod policy;
mod staged;
mod transfer;
mod upload;

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_model::catalog::tables::migrations::{Migration, MigrationMode};
use argosy_model::catalog::{Object, Storage, StorageKeyState, ViewSource};
use argosy_model::ids::Name;
use argosy_model::path::fold_case;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;

pub use self::format::{
    BLOCK_BYTES, Cipher, DecryptError, Encryptor, HEADER_BYTES, Header, Key, KeyId, plain_size, stored_size,
};
pub use self::migrate::StoredFile;
pub use self::origin::{Origin, Origins};
pub use self::policy::marker_path;
use self::policy::{Access, StoredPolicy, marker_request};
pub use self::upload::OpenUploads;
use crate::identity::{Evidence, is_same};
use crate::{
    Attributes, Backend, Environment, File, FileType, FileVersion, Location, MountedPath, NameLock, Observation,
    Request, StorageError,
};

/// Provides the storage keys. Each method fails with `Busy` while a key cannot be obtained.
#[dyn_async]
pub trait KeySource: Send + Sync {
    /// Fails unless the node has a key for new files on `storage`.
    async fn check(&self, storage: &Name) -> Result<(), StorageError> {
        self.newest(storage).await.map(drop)
    }

    /// Returns the key for a new file on `storage`, once that has a key marker. A marker that came after the first file
    /// could be on another file system.
    async fn newest(&self, storage: &Name) -> Result<Key, StorageError>;

    /// Returns a key, or `None` if `storage` does not have it or it is destroyed.
    async fn find(&self, storage: &Name, id: KeyId) -> Result<Option<Key>, StorageError>;

    /// Records durably that a file with the key is about to be stored in `place`, which is outside the key's storage.
    async fn add_place(&self, id: KeyId, place: &str) -> Result<(), StorageError>;
}

/// An encrypted storage. Clones are cheap.
#[derive(Clone)]
pub struct EncryptedBackend {
    /// Holds the encrypted files.
    pub inner: Arc<dyn Backend>,
    /// The storage whose keys are used.
    pub storage: Name,
    /// The keys.
    pub keys: Arc<dyn KeySource>,
    /// The source of the state of keys and migrations.
    pub view: ViewSource,
    /// The uploads of the node, which outlast a change to the settings of their storage.
    pub uploads: Arc<OpenUploads>,
    /// The earlier versions of rewritten files that the node knows.
    pub origins: Arc<Origins>,
    /// What the node provides.
    pub environment: Environment,
}

/// Converts the attributes of an encrypted file to those of its content.
fn to_plain(mut attributes: Attributes) -> Attributes {
    if attributes.file_type == FileType::File {
        attributes.size = plain_size(attributes.size);
    }
    attributes
}

/// Returns whether two stored files have the same content. On an encrypted storage, every change replaces the file.
fn is_same_file(left: &Attributes, right: &Attributes) -> bool {
    let storage = Storage::default().capabilities();
    is_same(
        FileVersion::of(left),
        Evidence::Immutable,
        FileVersion::of(right),
        storage,
    )
}

fn stored_request(request: &Request) -> Request {
    StoredPolicy::apply(request, Access::Same).0
}

/// The stored size of a file that a migration has yet to encrypt, if one was found at a path.
#[derive(Clone, Copy)]
struct PlainFile(Option<u64>);

impl PlainFile {
    /// Converts a stored size at that path. Encrypting the file in the meantime changes its stored size.
    fn size(self, stored: u64) -> u64 {
        if self.0 == Some(stored) {
            stored
        } else {
            plain_size(stored)
        }
    }

    fn attributes(self, stored: Attributes) -> Attributes {
        if self.0 == Some(stored.size) {
            stored
        } else {
            to_plain(stored)
        }
    }
}

impl EncryptedBackend {
    /// Returns whether a migration of the storage is running and passes `test`.
    fn has_migration(&self, test: impl Fn(&Migration) -> bool) -> bool {
        (self.view)()
            .operational
            .migrations
            .running(&self.storage)
            .is_some_and(test)
    }

    fn accepts_plain(&self) -> bool {
        self.has_migration(|migration| migration.mode == MigrationMode::Encrypt)
    }

    /// Records that a file is refused, and returns the error.
    fn refuse(&self, location: &Location, error: DecryptError) -> StorageError {
        let path = location.mounted.storage_path(&location.path).unwrap_or_default();
        self.environment.monitor.observe(
            &location.mounted.storage.name,
            Observation::Undecryptable(&path, &error),
        );
        StorageError::Undecryptable(error)
    }

    /// Returns the cipher of the file that begins with `start`.
    pub async fn cipher(&self, start: &[u8]) -> Result<Result<Arc<Cipher>, DecryptError>, StorageError> {
        let header = match Header::parse(start) {
            Ok(header) => header,
            Err(error) => return Ok(Err(error)),
        };
        let id = header.key_id();
        let key = self.keys.find(&self.storage, id).await?;
        Ok(match (self.key_state(id), key) {
            (Some(StorageKeyState::Destroyed), _) => Err(DecryptError::DestroyedKey(id)),
            (Some(_), Some(key)) => Cipher::new(header, &key).map(Arc::new),
            _ => Err(DecryptError::UnknownKey(id)),
        })
    }

    /// Returns the state of a key, or `None` if it is not one of this storage.
    fn key_state(&self, id: KeyId) -> Option<StorageKeyState> {
        let view = (self.view)();
        let key = view.storage_keys.get(id.to_string().as_str())?;
        view.owns_key(&self.storage, &key.spec).then_some(key.spec.state)
    }

    /// While plain files are accepted, returns whether the file that begins with `start` is one.
    ///
    /// A client may have uploaded anything, including a file of another encrypted storage. So a header counts only if it
    /// names a key of this storage, or one whose marker shows that it was used here before a restore.
    async fn is_plain(&self, storage: &Arc<Object<Storage>>, start: &[u8]) -> Result<bool, StorageError> {
        let Some(id) = KeyId::named_by(start) else {
            return Ok(true);
        };
        if self.keys.find(&self.storage, id).await?.is_some() || self.key_state(id).is_some() {
            return Ok(false);
        }
        self.has_key_marker(storage, id).await.map(|is_marked| !is_marked)
    }

    /// Returns whether `storage` has the marker of a key.
    pub async fn has_key_marker(&self, storage: &Arc<Object<Storage>>, id: KeyId) -> Result<bool, StorageError> {
        match self.inner.stat(&marker_request(storage, id)?, false).await {
            Ok(_) => Ok(true),
            Err(StorageError::NotFound | StorageError::NotFolder) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the cipher of a new file.
    pub async fn new_cipher(&self) -> Result<Arc<Cipher>, StorageError> {
        Cipher::generate(&self.keys.newest(&self.storage).await?, None).map(Arc::new)
    }

    /// Fails if a file must no longer be published with `cipher`, because its storage key may be destroyed.
    fn check_key(&self, cipher: &Cipher) -> Result<(), StorageError> {
        match self.key_state(cipher.header.key_id()) {
            Some(StorageKeyState::InUse) => Ok(()),
            _ => Err(StorageError::Unsupported(Message::hinted(
                "the key of the storage has changed since this upload started",
                "upload the whole file again",
            ))),
        }
    }

    /// Opens the published file as it is stored, whether or not the caller may read it.
    async fn open_stored(&self, request: &Request) -> Result<Arc<dyn File>, StorageError> {
        self.inner
            .open_for_reading(&StoredPolicy::apply(request, Access::Unrestricted).0)
            .await
    }

    /// Like [`Self::open_stored`], but fails only if another attempt may succeed.
    async fn try_open_stored(&self, request: &Request) -> Result<Option<Arc<dyn File>>, StorageError> {
        match self.open_stored(request).await {
            Ok(file) => Ok(Some(file)),
            Err(error @ (StorageError::Io(_) | StorageError::Busy(_))) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// While plain files are accepted, returns the attributes of the content of a published file, and whether it is plain.
    async fn classify(&self, request: &Request) -> Result<Option<(Attributes, bool)>, StorageError> {
        if !self.accepts_plain() {
            return Ok(None);
        }
        let Some(file) = self.try_open_stored(request).await? else {
            return Ok(None);
        };
        let Some(mut stored) = file.open_result().attributes.clone() else {
            return Ok(None);
        };
        let storage = &request.mounted.storage;
        let start = file.read_at(0, HEADER_BYTES).await?;
        if self.is_plain(storage, start.as_ref()).await? {
            return Ok(Some((stored, true)));
        }
        if let Ok(header) = Header::parse(start.as_ref()) {
            stored = self.apply_header(&storage.spec, stored, &header);
        }
        Ok(Some((to_plain(stored), false)))
    }

    async fn find_plain(&self, request: &Request) -> Result<PlainFile, StorageError> {
        Ok(PlainFile(self.classify(request).await?.and_then(
            |(attributes, is_plain)| is_plain.then_some(attributes.size),
        )))
    }

    /// Keeps a migration from replacing these files between its check that one is unchanged and its rename. Only the last
    /// component counts, because links and renamed folders give a file several paths.
    async fn lock(&self, paths: &[&MountedPath]) -> Result<Vec<NameLock>, StorageError> {
        let mut locks = Vec::new();
        if self.has_migration(|migration| migration.mode != MigrationMode::Check) {
            for name in BTreeSet::from_iter(
                paths
                    .iter()
                    .filter_map(|mounted| mounted.path.file_name())
                    .map(fold_case),
            ) {
                match self.inner.lock_name(&name).await {
                    // A migration cannot take the lock either, and a full storage must let files be removed.
                    Err(StorageError::Unsupported(_) | StorageError::Full) => {}
                    lock => locks.push(lock?),
                }
            }
        }
        Ok(locks)
    }
}
