//! Builds the backend of each storage, and runs the probes and cleanups that concern a storage as a whole.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Kind, Object, Storage, StorageBackend, View};
use argosy_model::ids::Name;
use argosy_storage::object::{ObjectBackend, ObjectContext};
use argosy_storage::posix::Posix;
use argosy_storage::{Backend, Environment, Monitor, Observation};
use futures_util::future::join_all;
use parking_lot::RwLock;

use super::moving::MoveLayer;
use crate::limits::CLEANUP_TIMEOUT;
use crate::{CleanupStats, Inner, ProbeTarget, Vfs, VfsError};

/// Returns what the node provides to an object storage.
pub type ObjectContextSource = Box<dyn Fn(&Object<Storage>) -> ObjectContext + Send + Sync>;

/// Builds the backend of a remote storage.
pub type RemoteBackendFactory = Box<dyn Fn(&Arc<Object<Storage>>, Environment) -> Arc<dyn Backend> + Send + Sync>;

/// The backends of this node.
pub(crate) struct Backends {
    pub(crate) environment: Environment,
    by_name: RwLock<HashMap<Name, BuiltBackend>>,
}

#[derive(Clone)]
struct BuiltBackend {
    storage: Arc<Object<Storage>>,
    bare: Arc<dyn Backend>,
    /// `bare`, behind the layer that lets it be moved.
    backend: Arc<dyn Backend>,
}

impl Backends {
    pub(crate) fn new(environment: Environment) -> Self {
        Self {
            environment,
            by_name: RwLock::default(),
        }
    }
}

impl Inner {
    /// Returns the backend of `storage`, with its encryption.
    pub(crate) fn backend(&self, storage: &Arc<Object<Storage>>) -> Arc<dyn Backend> {
        let backend = self.stored_backend(storage);
        if storage.spec.encryption.enabled {
            Arc::new(self.encrypt(backend, &storage.name))
        } else {
            backend
        }
    }

    /// Returns the backend that holds the files of `storage`.
    pub(crate) fn stored_backend(&self, storage: &Arc<Object<Storage>>) -> Arc<dyn Backend> {
        self.built_backend(storage).backend
    }

    /// Like [`stored_backend`](Self::stored_backend), for a move itself, which that would keep waiting.
    pub(super) fn bare_backend(&self, storage: &Arc<Object<Storage>>) -> Arc<dyn Backend> {
        self.built_backend(storage).bare
    }

    /// Returns the backends of `storage`, which are rebuilt when its settings have changed.
    fn built_backend(&self, storage: &Arc<Object<Storage>>) -> BuiltBackend {
        let guarded = self.guarded(storage);
        let storage = guarded.as_ref().unwrap_or(storage);

        let find = |by_name: &HashMap<Name, BuiltBackend>| {
            let is_current = |built: &&BuiltBackend| {
                Arc::ptr_eq(&built.storage, storage)
                    || built.storage.revision == storage.revision && built.storage.spec == storage.spec
            };
            by_name.get(&storage.name).filter(is_current).cloned()
        };

        if let Some(built) = find(&self.backends.by_name.read()) {
            return built;
        }

        let view = (self.view)();
        let mut by_name = self.backends.by_name.write();
        let built = find(&by_name).unwrap_or_else(|| {
            let bare = self.build_backend(storage, &self.posix, self.backends.environment.clone());
            let backend = if storage.spec.is_remote() {
                bare.clone()
            } else {
                Arc::new(MoveLayer::new(self, storage, bare.clone()))
            };
            let storage = storage.clone();
            BuiltBackend { storage, bare, backend }
        });
        by_name.retain(|name, _| view.storages.get(name).is_some());

        // An operation that started before a change must not displace the newer backend.
        if by_name
            .get(&storage.name)
            .is_none_or(|built| built.storage.revision <= storage.revision)
        {
            by_name.insert(storage.name.clone(), built.clone());
        }

        built
    }

    /// Returns a backend that shares no state with that of a saved storage, and whose failures are not reported.
    pub(crate) fn draft_backend(&self, storage: &Arc<Object<Storage>>) -> Arc<dyn Backend> {
        struct Unmonitored;
        impl Monitor for Unmonitored {
            fn observe(&self, _: &Name, _: Observation<'_>) {}
        }
        let environment = Environment {
            monitor: Arc::new(Unmonitored),
            ..self.backends.environment.clone()
        };
        self.build_backend(
            storage,
            &Posix::new(environment.clone(), Default::default()),
            environment,
        )
    }

    fn build_backend(
        &self,
        storage: &Arc<Object<Storage>>,
        posix: &Arc<Posix>,
        environment: Environment,
    ) -> Arc<dyn Backend> {
        match (&storage.spec.backend, self.hooks.remote_factory.as_ref()) {
            (StorageBackend::Posix(_), _) => posix.backend(storage.clone()),
            (_, Some(build)) if storage.spec.is_remote() => build(storage, environment),
            _ => {
                let context = self
                    .hooks
                    .object_context
                    .as_ref()
                    .map_or_else(ObjectContext::default, |source| source(storage));
                Arc::new(ObjectBackend::new(storage, environment, context))
            }
        }
    }
}

impl Vfs {
    /// Sets the data directories of `node`, given with symbolic links resolved. A storage that contains one of them, or
    /// is inside one, is unhealthy and cannot be used.
    pub fn set_data_dirs(&self, node: u64, dirs: Vec<PathBuf>) {
        self.inner.posix.set_data_dirs(node, dirs);
    }

    /// Makes operations on a folder depend on the probes, which must therefore run. What they find is kept in `file`.
    ///
    /// # Errors
    /// Fails if `file` exists and cannot be read.
    pub fn verify_roots(&self, file: PathBuf) -> std::io::Result<()> {
        self.inner.posix.verify_roots(file)
    }

    /// Forgets the folders that no storage of `view` has any more.
    pub(crate) async fn forget_unused_roots(&self, view: Arc<View>) {
        let posix = self.inner.posix.clone();
        let _ = argosy_util::task::blocking(move || posix.forget_unused_roots(&view)).await;
    }

    /// Returns the storages that have failed and not yet recovered, that hang, or that are misconfigured.
    pub fn unhealthy_storages(&self) -> Vec<Name> {
        let view = (self.inner.view)();
        let mut names = self.inner.health.unhealthy();
        let impaired = view
            .storages
            .values()
            .filter(|storage| !storage.spec.is_remote() && self.inner.backend(storage).is_impaired());
        names.extend(impaired.map(|storage| storage.name.clone()));
        names.retain(|name| view.disabled_partner_of(Kind::Storage, name).is_none());
        names.sort();
        names.dedup();
        names
    }

    /// Returns the means to probe `storage`.
    pub fn probe_target(&self, storage: &Arc<Object<Storage>>) -> Arc<dyn ProbeTarget> {
        self.inner.backend(storage).probe()
    }

    /// Records the result of a probe. After a `failure`, the storage is unhealthy until a probe succeeds.
    pub fn record_probe(&self, storage: &Name, failure: Option<&str>) {
        self.inner.health.record_probe(storage, failure, &self.inner.journal);
    }

    /// Cleans up what earlier runs of this node left on every storage. Interrupted uploads are retained or removed
    /// according to the storage's settings.
    ///
    /// Call this once the view contains the storages and before the services start, so that partial uploads are visible
    /// immediately. Repeat it periodically, because a storage that fails (for example, one that is not yet mounted) is
    /// logged and skipped. A hung storage is awaited for at most [`CLEANUP_TIMEOUT`].
    pub async fn clean_at_start(&self) -> CleanupStats {
        self.clean(|backend| async move { backend.clean_leftovers().await })
            .await
    }

    /// Removes the staged files of nodes that are not in `members`, and this node's retained uploads, once they have
    /// been unchanged for `age`. `members` holds the IDs of all cluster nodes, whether or not they are up.
    pub async fn clean_departed(&self, members: &[u64], age: Duration) -> CleanupStats {
        self.clean(|backend| {
            let members = members.to_vec();
            async move { backend.clean_expired(&members, age).await }
        })
        .await
    }

    async fn clean<F>(&self, start: impl Fn(Arc<dyn Backend>) -> F) -> CleanupStats
    where
        F: Future<Output = Result<CleanupStats, VfsError>> + Send + 'static,
    {
        let mut running = Vec::new();
        for storage in (self.inner.view)().storages.values() {
            if (self.inner.view)().is_partner_disabled(storage.spec.partner.as_ref()) {
                continue;
            }

            let inner = self.inner.clone();
            let name = storage.name.clone();
            let cleanup = start(self.inner.backend(storage));
            // After a timeout, the cleanup continues in this task, and its success still counts.
            let task = tokio::spawn(async move {
                cleanup
                    .await
                    .inspect(|_| inner.health.record_cleanup_success(&name, &inner.journal))
            });
            let name = storage.name.clone();
            running.push(async move { (name, tokio::time::timeout(CLEANUP_TIMEOUT, task).await) });
        }

        let mut total = CleanupStats::default();
        for (name, result) in join_all(running).await {
            match result.unwrap_or_else(|_| Ok(Err(VfsError::Io("storage cleanup timed out".into())))) {
                Ok(Ok(stats)) => {
                    total.retained += stats.retained;
                    total.removed += stats.removed;
                }
                Ok(Err(error)) => self
                    .inner
                    .health
                    .record_cleanup_failure(&name, &error, &self.inner.journal),
                Err(error) => tracing::error!(%error, "storage cleanup task failed"),
            }
        }

        total
    }
}
