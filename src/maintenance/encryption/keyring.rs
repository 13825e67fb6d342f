//! Holds the storage keys in the memory of a node. On the leader, also generates and wraps them.
//!
//! Keys are taken only from the view, so each is on a quorum before a file uses it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::tables::migrations::{MigrationMode, MigrationOp};
use argosy_model::catalog::{
    Kind, Object, ObjectKey, OperationalOp, Precondition, Secret, Storage, StorageKey, StorageKeyState, Transaction,
    VaultServer, View,
};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_storage::StorageError;
use argosy_storage::encrypted::{Key, KeyId, KeySource};
use argosy_storage::object::Unseal;
use argosy_util::crypto::random;
use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{KeyError, KeyStore};

/// Interval at which the view is compared with the keys in memory.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Interval at which tokens are renewed and keys are unwrapped again, so that a problem shows before the next restart.
const VAULT_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a file waits for its key to be generated, replicated or unwrapped.
const KEY_TIMEOUT: Duration = Duration::from_secs(3);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The storage keys of a node.
pub struct Keyring {
    node: NodeHandle,
    unseal: Unseal,
    keys: Mutex<BTreeMap<Name, Key>>,
    /// What the last round could not do, by storage.
    problems: Mutex<BTreeMap<Name, String>>,
}

fn server_of<'a>(view: &'a View, storage: &Storage) -> Option<&'a Arc<Object<VaultServer>>> {
    view.vault_servers.get(storage.encryption.vault_server.as_ref()?.name())
}

impl Keyring {
    /// Creates an empty keyring.
    pub fn new(node: NodeHandle, unseal: Unseal) -> Arc<Self> {
        Arc::new(Self {
            node,
            unseal,
            keys: Mutex::default(),
            problems: Mutex::default(),
        })
    }

    fn store<'a>(&'a self, view: &'a View) -> KeyStore<'a> {
        KeyStore {
            view,
            unseal: &self.unseal,
            token: None,
        }
    }

    fn get(&self, name: &Name) -> Option<Key> {
        self.keys.lock().get(name).cloned()
    }

    async fn load(&self, view: &View, object: &Object<StorageKey>) -> Result<Key, KeyError> {
        let key = self.store(view).open(object).await?;
        self.keys.lock().insert(object.name.clone(), key.clone());
        Ok(key)
    }

    /// Returns a key for a file. No file waits for a Vault server that is known to fail.
    async fn obtain(&self, view: &View, object: &Object<StorageKey>) -> Option<Key> {
        if let Some(key) = self.get(&object.name) {
            return Some(key);
        }
        if self.problems.lock().contains_key(&object.spec.storage) {
            return None;
        }
        tokio::time::timeout(KEY_TIMEOUT, Box::pin(self.load(view, object)))
            .await
            .ok()?
            .ok()
    }

    /// Stores `key` in `spec`, wrapped by `server` if there is one.
    async fn seal(
        &self,
        view: &View,
        server: Option<&Arc<Object<VaultServer>>>,
        key: &Key,
        mut spec: StorageKey,
    ) -> Result<(Name, StorageKey), KeyError> {
        let name = Name::parse(&key.id.to_string()).or(Err(KeyError::Malformed))?;
        let wrapped = match server {
            Some(server) => Some(self.store(view).wrap(server, key).await?),
            None => None,
        };
        let sealed = self.node.seal(
            &Secret::context(Kind::StorageKey, &name),
            wrapped.as_deref().unwrap_or(&*key.secret),
        );
        // An earlier backup may depend on a server that is about to go away.
        (spec.secret, spec.backed_up) = (Secret::new(sealed.or(Err(KeyError::Sealed))?), false);
        (spec.vault_server, spec.wrapped_by) = server
            .map(|server| (server.name.clone().into(), server.spec.transit_url("keys")))
            .unzip();
        Ok((name, spec))
    }

    /// Returns the change that gives `storage` a new key.
    pub async fn generate(&self, storage: &Object<Storage>) -> Result<Transaction, KeyError> {
        let (view, key) = (
            self.node.view(),
            Key {
                id: KeyId(u64::from_be_bytes(random()?)),
                secret: random()?.into(),
            },
        );
        let spec = StorageKey {
            storage: storage.name.clone(),
            location: storage.spec.location().to_string(),
            generation: view
                .newest_key(&storage.name)
                .map_or(1, |newest| newest.spec.generation.saturating_add(1)),
            created_at: self.node.clock.now(),
            state: StorageKeyState::InUse,
            backed_up: false,
            vault_server: None,
            wrapped_by: None,
            secret: Secret::default(),
        };
        let (name, spec) = self.seal(&view, server_of(&view, &storage.spec), &key, spec).await?;
        Ok(Transaction {
            expected: vec![(
                ObjectKey {
                    kind: Kind::StorageKey,
                    name: name.clone(),
                },
                Precondition::Absent,
            )],
            puts: vec![(name, spec.into())],
            ..Transaction::default()
        })
    }

    /// Gives an encrypted storage a key, unless it has one for its present location.
    async fn provide(&self, view: &View, storage: &Object<Storage>) -> Result<(), KeyError> {
        if view.newest_key(&storage.name).is_none_or(|key| {
            key.spec.state != StorageKeyState::InUse || key.spec.location != storage.spec.location().to_string()
        }) {
            let mut transaction = self.generate(storage).await?;
            // The location may already hold plain files, or those of another cluster.
            transaction.operational.push(OperationalOp::Migration {
                storage: storage.name.clone(),
                change: MigrationOp::Start(MigrationMode::Check),
            });
            transaction.expected.push((
                ObjectKey {
                    kind: Kind::Storage,
                    name: storage.name.clone(),
                },
                Precondition::Revision(storage.revision),
            ));
            self.node.propose(transaction).commit(COMMIT_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Loads a key. The leader wraps it again if its storage or its server has been changed.
    async fn maintain(&self, view: &View, object: &Object<StorageKey>, checks_vault: bool) -> Result<(), KeyError> {
        let key = match self.get(&object.name) {
            Some(key) => key,
            None => self.load(view, object).await?,
        };
        let own = object
            .spec
            .vault_server
            .as_ref()
            .and_then(|server| view.vault_servers.get(server.name()));
        let storage = view
            .storages
            .get(&object.spec.storage)
            .filter(|storage| storage.spec.encryption.enabled);
        let server = storage.map_or(own, |storage| server_of(view, &storage.spec));
        if server == own && server.map(|server| server.spec.transit_url("keys")) == object.spec.wrapped_by {
            if checks_vault && own.is_some() {
                self.load(view, object).await?;
            }
        } else if self.node.is_confirmed_leader() {
            let (name, spec) = self.seal(view, server, &key, object.spec.clone()).await?;
            self.node
                .propose(Transaction::update(name, object.revision, spec.into()))
                .commit(COMMIT_TIMEOUT)
                .await?;
        }
        Ok(())
    }

    /// Follows the view indefinitely.
    pub async fn run(self: Arc<Self>) {
        let mut next_check = Instant::now();
        loop {
            let (view, mut problems, is_due) = (self.node.view(), BTreeMap::new(), Instant::now() >= next_check);
            self.keys.lock().retain(|name, _| view.storage_keys.get(name).is_some());
            for storage in view
                .storages
                .values()
                .filter(|storage| storage.spec.encryption.enabled && self.node.is_confirmed_leader())
            {
                problems.extend(
                    self.provide(&view, storage)
                        .await
                        .err()
                        .map(|error| (storage.name.clone(), error.to_string())),
                );
            }
            for key in view.storage_keys.values() {
                let checks_vault = (is_due || self.problems.lock().contains_key(&key.spec.storage))
                    && !problems.contains_key(&key.spec.storage);
                problems.extend(
                    self.maintain(&view, key, checks_vault)
                        .await
                        .err()
                        .map(|error| (key.spec.storage.clone(), error.to_string())),
                );
            }
            if is_due {
                for server in view.vault_servers.values() {
                    self.store(&view).renew_token(server).await;
                }
                next_check = Instant::now() + VAULT_CHECK_INTERVAL;
            }
            let known = std::mem::replace(&mut *self.problems.lock(), problems.clone());
            for (storage, error) in problems.iter().filter(|(storage, _)| !known.contains_key(*storage)) {
                tracing::warn!(%storage, error, "failed to obtain a storage key; will retry");
            }
            sleep(if problems.is_empty() {
                POLL_INTERVAL
            } else {
                RETRY_DELAY
            })
            .await;
        }
    }

    /// Returns a warning for each storage whose keys this node could not obtain now.
    pub fn warnings(&self) -> Vec<String> {
        self.problems
            .lock()
            .iter()
            .map(|(storage, error)| {
                format!(
                    "cannot obtain the keys of storage {storage}, and has only those that it loaded earlier: {error}"
                )
            })
            .collect()
    }
}

fn unavailable() -> StorageError {
    StorageError::Busy("the key of the storage is not available at the moment".to_owned())
}

#[async_trait]
impl KeySource for Keyring {
    async fn newest(&self, storage: &Name) -> Result<Key, StorageError> {
        let deadline = Instant::now() + KEY_TIMEOUT;
        while self.node.view().keys_of(storage).is_empty() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let view = self.node.view();
        // An older key serves if Vault has failed since a rotation.
        for object in view.keys_of(storage) {
            if object.spec.state == StorageKeyState::InUse
                && let Some(key) = self.obtain(&view, object).await
            {
                return Ok(key);
            }
        }
        Err(unavailable())
    }

    async fn find(&self, id: KeyId) -> Result<Option<Key>, StorageError> {
        let name = id.to_string();
        if self.node.view().storage_keys.get(name.as_str()).is_none() {
            // Another node may have received a new key first.
            self.node.linearize(KEY_TIMEOUT).await.map_err(|_| unavailable())?;
        }
        let view = self.node.view();
        let Some(object) = view.storage_keys.get(name.as_str()) else {
            return Ok(None);
        };
        self.obtain(&view, object).await.map(Some).ok_or_else(unavailable)
    }
}
