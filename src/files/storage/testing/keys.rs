//! Storage keys for tests, and direct access to encrypted files.

use std::sync::Arc;

use argosy_model::catalog::{Kind, Object, Secret, StorageKey, StorageKeyState, View};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::task::dyn_async;
use zeroize::Zeroizing;

use crate::StorageError;
use crate::encrypted::{Cipher, Encryptor, Header, Key, KeyId, KeySource, plain_size, stored_size};

/// Has one fixed key.
pub struct TestKeys;

impl TestKeys {
    /// Returns the key.
    pub fn key() -> Key {
        Key {
            id: KeyId(1),
            secret: [7; 32].into(),
        }
    }

    /// Adds the key to `view`.
    pub fn install(view: &mut View, storage: &Name, state: StorageKeyState) {
        let spec = StorageKey {
            storage: storage.clone(),
            storage_revision: 0,
            storage_tenant: None,
            location: String::new(),
            used_in: Vec::new(),
            marked_in: Vec::new(),
            restorable_until: None,
            generation: 1,
            created_at: UnixMillis(0),
            state,
            backed_up: true,
            vault_server: None,
            wrapped_by: None,
            secret: Secret::default(),
        };
        let name = Name::parse(&Self::key().id.to_string()).unwrap();
        view.storage_keys.insert(
            name.clone(),
            Arc::new(Object {
                name,
                spec,
                revision: 1,
                id: Default::default(),
                changed_by: String::new(),
                changed_at: UnixMillis(0),
            }),
        );
    }
}

#[dyn_async]
impl KeySource for TestKeys {
    async fn newest(&self, _: &Name) -> Result<Key, StorageError> {
        Ok(Self::key())
    }

    async fn find(&self, _: &Name, id: KeyId) -> Result<Option<Key>, StorageError> {
        Ok(Some(Self::key()).filter(|key| key.id == id))
    }

    async fn add_place(&self, _: KeyId, _: &str) -> Result<(), StorageError> {
        Ok(())
    }
}

/// Converts between the content of a file and its stored form. Without a key, they are the same.
#[derive(Clone, Default)]
pub struct Codec(pub Option<Key>);

impl Codec {
    /// Takes the newest key of `storage` from the content of a backup.
    pub fn from_backup(
        view: &View,
        storage: &str,
        unseal: impl Fn(&[u8], &[u8]) -> Option<Zeroizing<Vec<u8>>>,
    ) -> Self {
        let key = view.newest_key(&Name::parse(storage).unwrap()).unwrap();
        let secret = unseal(&Secret::context(Kind::StorageKey, &key.name), &key.spec.secret.sealed).unwrap();
        Self(Some(Key {
            id: KeyId(u64::from_str_radix(key.name.as_str(), 16).unwrap()),
            secret: Zeroizing::new(secret.as_slice().try_into().unwrap()),
        }))
    }

    /// Returns the stored form.
    pub fn encode(&self, content: &[u8]) -> Vec<u8> {
        let Some(key) = &self.0 else { return content.to_vec() };
        let mut encryptor = Encryptor::new(Arc::new(Cipher::generate(key, None).unwrap()), 0);
        [encryptor.update(content).unwrap(), encryptor.finish().unwrap()].concat()
    }

    /// Returns the content, or the text `undecryptable`.
    pub fn decode(&self, mut stored: Vec<u8>) -> Vec<u8> {
        let Some(key) = &self.0 else { return stored };
        let mut content = vec![0; plain_size(stored.len() as u64) as usize];
        match Header::parse(&stored)
            .and_then(|header| Cipher::new(header, key)?.decrypt(0, &mut stored, 0, &mut content))
        {
            Ok(()) if stored_size(content.len() as u64) == stored.len() as u64 => content,
            _ => b"undecryptable".to_vec(),
        }
    }
}
