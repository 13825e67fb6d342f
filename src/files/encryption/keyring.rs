//! Holds the storage keys in the memory of a node. On the leader, also generates, assigns, wraps and erases them.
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
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_storage::StorageError;
use argosy_storage::encrypted::{Key, KeyId, KeySource};
use argosy_storage::object::Unseal;
use argosy_util::crypto::random;
use argosy_util::task::dyn_async;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::markers::awaits_first_marker;
use crate::{KeyError, KeyStore};

/// Interval at which the view is compared with the keys in memory.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Interval at which tokens are renewed and keys are unwrapped again, so that a problem shows before the next restart.
const VAULT_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a file waits for its key to be generated, replicated or unwrapped.
const KEY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a file waits for the first key marker of its storage, which follows a probe.
const MARKER_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a destroyed key must have been due, by the monotonic clock, before it is erased. A wrong time that is
/// corrected soon therefore erases nothing.
const ERASE_DELAY: Duration = Duration::from_secs(6 * 3600);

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
        spec.secret = Secret::new(sealed.or(Err(KeyError::Sealed))?);
        spec.backed_up = false;
        (spec.vault_server, spec.wrapped_by) = server
            .map(|server| (server.name.clone().into(), server.spec.transit_url("keys")))
            .unzip();
        Ok((name, spec))
    }

    /// Returns the change that gives `storage` a new key.
    pub async fn generate(&self, storage: &Object<Storage>) -> Result<Transaction, KeyError> {
        let view = self.node.view();
        let key = Key {
            id: KeyId(u64::from_be_bytes(random()?)),
            secret: random()?.into(),
        };

        let location = storage.spec.location().to_string();
        let own = view
            .storage_keys
            .values()
            .filter(|key| view.owns_key(&storage.name, &key.spec));
        let spec = StorageKey {
            storage: storage.name.clone(),
            storage_revision: view.encrypted_since(&storage.name),
            storage_tenant: storage.spec.tenant.as_deref().cloned(),
            used_in: vec![location.clone()],
            marked_in: Vec::new(),
            location,
            generation: own.map(|key| key.spec.generation).max().unwrap_or(0).saturating_add(1),
            restorable_until: None,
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

    /// Gives an encrypted storage the keys that its files may use, or else a key for new files if it has none.
    async fn provide(&self, view: &View, storage: &Object<Storage>) -> Result<(), KeyError> {
        let mut transaction = Transaction::default();
        for key in view.keys_to_assign(storage) {
            let mut spec = key.spec.clone();
            spec.assign(view, storage);
            let update = Transaction::update(key.name.clone(), key.revision, spec.into());
            transaction.puts.extend(update.puts);
            transaction.expected.extend(update.expected);
        }

        if transaction.puts.is_empty() {
            if view.newest_key(&storage.name).is_some() {
                return Ok(());
            }
            transaction = self.generate(storage).await?;
        }

        // The location may already hold plain files, or those of another cluster.
        transaction.operational.push(OperationalOp::Migration {
            storage: storage.name.clone(),
            change: MigrationOp::Start(MigrationMode::Check),
        });
        transaction.expected.push((
            ObjectKey::new(Kind::Storage, &storage.name),
            Precondition::Revision(storage.revision),
        ));

        self.node.propose(transaction).commit(COMMIT_TIMEOUT).await?;
        Ok(())
    }

    /// On the leader, erases the destroyed keys that can no longer be restored.
    async fn erase_expired(&self, view: &View, expired: &mut ExpiredKeys) {
        for key in expired.update(view, self.node.clock.now(), Instant::now()) {
            if !self.node.is_confirmed_leader() {
                return;
            }
            let object = ObjectKey::new(Kind::StorageKey, &key.name);
            let transaction = Transaction {
                expected: vec![(object.clone(), Precondition::Revision(key.revision))],
                deletes: vec![object],
                operational: vec![OperationalOp::EraseKey(key.name.clone())],
                ..Transaction::default()
            };
            if let Err(error) = self.node.propose(transaction).commit(COMMIT_TIMEOUT).await {
                tracing::warn!(key = %key.name, %error, "failed to erase a destroyed storage key; will retry");
            }
        }
    }

    /// Loads a key. The leader wraps it again if its storage or its server has been changed.
    async fn maintain(&self, view: &View, object: &Object<StorageKey>, checks_vault: bool) -> Result<(), KeyError> {
        let own = object
            .spec
            .vault_server
            .as_ref()
            .and_then(|server| view.vault_servers.get(server.name()));
        let storage = view.storage_of_key(&object.spec);
        let server = storage.map_or(own, |storage| server_of(view, &storage.spec));

        let is_wrapped =
            server == own && server.map(|server| server.spec.transit_url("keys")) == object.spec.wrapped_by;
        // A destroyed key only follows its storage to another server, so that it can still be restored.
        if object.spec.is_destroyed() && (is_wrapped || !self.node.is_confirmed_leader()) {
            self.keys.lock().remove(&object.name);
            return Ok(());
        }

        let key = match self.get(&object.name) {
            Some(key) => key,
            None => self.load(view, object).await?,
        };

        if is_wrapped {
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
        let mut expired = ExpiredKeys::default();
        loop {
            let view = self.node.view();
            let is_due = Instant::now() >= next_check;
            self.follow(&view, is_due).await;
            if is_due {
                self.erase_expired(&view, &mut expired).await;
                for server in view.vault_servers.values() {
                    self.store(&view).renew_token(server).await;
                }
                next_check = Instant::now() + VAULT_CHECK_INTERVAL;
            }
            let has_problems = !self.problems.lock().is_empty();
            sleep(if has_problems { RETRY_DELAY } else { POLL_INTERVAL }).await;
        }
    }

    /// Provides and loads the keys that `view` calls for. With `checks_vault`, unwraps those in memory again.
    pub(crate) async fn follow(&self, view: &View, checks_vault: bool) {
        let mut problems = BTreeMap::new();
        self.keys.lock().retain(|name, _| view.storage_keys.get(name).is_some());
        for storage in view.storages.values() {
            if storage.spec.encryption.enabled
                && self.node.is_confirmed_leader()
                && let Err(error) = self.provide(view, storage).await
            {
                problems.insert(storage.name.clone(), error.to_string());
            }
        }
        for key in view.storage_keys.values() {
            let storage = &key.spec.storage;
            let has_failed = self.problems.lock().contains_key(storage);
            let unwraps = (checks_vault || has_failed) && !problems.contains_key(storage);
            if let Err(error) = self.maintain(view, key, unwraps).await {
                problems.insert(storage.clone(), error.to_string());
            }
        }
        let known = std::mem::replace(&mut *self.problems.lock(), problems.clone());
        for (storage, error) in problems.iter().filter(|(storage, _)| !known.contains_key(*storage)) {
            tracing::warn!(%storage, error, "failed to obtain a storage key; will retry");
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

/// The destroyed keys whose period for a restore has ended, each with the time since which that has been so.
#[derive(Default)]
struct ExpiredKeys(BTreeMap<Name, Instant>);

impl ExpiredKeys {
    /// Returns the keys to erase when the cluster's clock shows `now` and the monotonic clock `at`.
    fn update<'a>(&mut self, view: &'a View, now: UnixMillis, at: Instant) -> Vec<&'a Arc<Object<StorageKey>>> {
        let earlier = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        // Jobs are paused after the restore of a backup, which may have been made for the sake of such a key.
        if view.operational.pause.is_some() {
            return due;
        }
        for key in view.storage_keys.values() {
            // A request to destroy the key may have waited for its approval.
            let until = key
                .spec
                .restorable_until
                .map(|until| until.max(key.changed_at + StorageKey::RESTORE_PERIOD));
            if !key.spec.is_destroyed() || until.is_none_or(|until| now <= until) {
                continue;
            }
            let since = earlier.get(&key.name).copied().unwrap_or(at);
            self.0.insert(key.name.clone(), since);
            if at >= since + ERASE_DELAY {
                due.push(key);
            }
        }
        due
    }
}

fn unavailable() -> StorageError {
    StorageError::Busy("the key of the storage is not available at the moment".into())
}

/// Returns whether the leader has yet to give `storage` a key, or to record where its keys are used.
fn awaits_keys(view: &View, storage: &Name) -> bool {
    let storage = view
        .storages
        .get(storage)
        .filter(|storage| storage.spec.encryption.enabled);
    storage.is_some_and(|storage| view.newest_key(&storage.name).is_none() || !view.keys_to_assign(storage).is_empty())
}

impl Keyring {
    /// Returns a view in which `storage` has all of its keys.
    async fn view_with_keys(&self, storage: &Name) -> Result<Arc<View>, StorageError> {
        let deadline = Instant::now() + KEY_TIMEOUT;
        loop {
            let view = self.node.view();
            if !awaits_keys(&view, storage) {
                return Ok(view);
            } else if Instant::now() >= deadline {
                return Err(unavailable());
            }
            sleep(POLL_INTERVAL / 4).await;
        }
    }

    async fn newest_available(&self, storage: &Name) -> Result<Key, StorageError> {
        let view = self.view_with_keys(storage).await?;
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
}

#[dyn_async]
impl KeySource for Keyring {
    async fn check(&self, storage: &Name) -> Result<(), StorageError> {
        self.newest_available(storage).await.map(drop)
    }

    async fn newest(&self, storage: &Name) -> Result<Key, StorageError> {
        let deadline = Instant::now() + MARKER_TIMEOUT;
        while awaits_first_marker(&self.node.view(), storage) {
            if Instant::now() >= deadline {
                return Err(unavailable());
            }
            sleep(POLL_INTERVAL / 4).await;
        }
        self.newest_available(storage).await
    }

    async fn find(&self, storage: &Name, id: KeyId) -> Result<Option<Key>, StorageError> {
        let name = id.to_string();
        let own_key = |view: &View| {
            let key = view.storage_keys.get(name.as_str())?;
            (view.owns_key(storage, &key.spec) && !key.spec.is_destroyed()).then(|| key.clone())
        };
        let mut view = self.node.view();
        if own_key(&view).is_none() {
            // Another node may have received a new key first.
            self.node.linearize(KEY_TIMEOUT).await.map_err(|_| unavailable())?;
            view = self.view_with_keys(storage).await?;
        }
        let Some(object) = own_key(&view) else {
            return Ok(None);
        };
        self.obtain(&view, &object).await.map(Some).ok_or_else(unavailable)
    }

    async fn add_place(&self, id: KeyId, place: &str) -> Result<(), StorageError> {
        // A second attempt follows a concurrent change of the key.
        for _ in 0..2 {
            let view = self.node.view();
            let key = view.storage_keys.get(id.to_string().as_str()).ok_or_else(unavailable)?;
            let mut spec = key.spec.clone();
            spec.add_place(place);
            if spec == key.spec {
                return Ok(());
            }
            let update = Transaction::update(key.name.clone(), key.revision, spec.into());
            if self.node.propose(update).commit(KEY_TIMEOUT).await.is_ok() {
                return Ok(());
            }
        }
        Err(unavailable())
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::catalog::testing::object;
    use argosy_storage::testing::TestKeys;

    use super::*;

    #[test]
    fn destroyed_key_is_erased_only_after_both_clocks_have_advanced() {
        const WEEK: Duration = StorageKey::RESTORE_PERIOD;
        let mut view = View::default();
        TestKeys::install(&mut view, &Name::parse("files").unwrap(), StorageKeyState::Destroyed);
        let mut spec = view.storage_keys.values().next().unwrap().spec.clone();
        spec.restorable_until = Some(UnixMillis(0) + WEEK);
        let key = object(&TestKeys::key().id.to_string(), spec);
        view.storage_keys.insert(key.name.clone(), key.clone());
        let started = Instant::now();
        let mut expired = ExpiredKeys::default();
        for (clock, elapsed, count) in [
            (WEEK / 2, Duration::ZERO, 0),
            (WEEK / 2, ERASE_DELAY, 0),
            // The clock jumps, and is set back.
            (WEEK * 2, ERASE_DELAY * 2, 0),
            (WEEK / 2, ERASE_DELAY * 3, 0),
            (WEEK * 2, ERASE_DELAY * 4, 0),
            (WEEK * 2, ERASE_DELAY * 5, 1),
        ] {
            let due = expired.update(&view, key.changed_at + clock, started + elapsed);
            assert_eq!(due.len(), count, "{clock:?} after {elapsed:?}");
        }
    }
}
