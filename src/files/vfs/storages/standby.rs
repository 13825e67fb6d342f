//! Keeps a restored or recovered cluster from changing the storages that its original may still use.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Object, Storage, View, ViewSource};
use argosy_model::ids::Name;
use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::limits::STORAGE_PROBE_INTERVAL;
use crate::{Inner, Vfs};

/// The time in which a running node replaces its marker, even if the storage is slow.
const WATCH_TIME: Duration = STORAGE_PROBE_INTERVAL.saturating_mul(2);

/// Returns the views of `source`, in which every storage is read-only while the cluster may be a copy.
pub(crate) fn guard_views(source: ViewSource) -> ViewSource {
    let latest = Mutex::new(None::<Arc<View>>);
    Arc::new(move || {
        let view = source();
        if !view.operational.may_be_copy() {
            return view;
        }

        let mut latest = latest.lock();
        latest.take_if(|latest| latest.revision != view.revision);
        latest.get_or_insert_with(|| Arc::new(read_only(&view))).clone()
    })
}

fn read_only(view: &View) -> View {
    let mut guarded = view.clone();
    for storage in view.storages.values() {
        let mut storage = Object::clone(storage);
        storage.spec.read_only = true;
        guarded.storages.insert(storage.name.clone(), Arc::new(storage));
    }
    guarded
}

impl Inner {
    /// Returns `storage` as [`guard_views`] has it, if that differs. The caller may have it from another view.
    pub(crate) fn guarded(&self, storage: &Object<Storage>) -> Option<Arc<Object<Storage>>> {
        if storage.spec.read_only || !(self.view)().operational.may_be_copy() {
            return None;
        }

        let mut guarded = storage.clone();
        guarded.spec.read_only = true;
        Some(Arc::new(guarded))
    }
}

impl Vfs {
    /// Returns a storage to which another cluster is writing its probes. This one must not be writing any.
    pub async fn storage_in_other_use(&self) -> Option<Name> {
        let before = self.markers(0).await;
        if before.is_empty() {
            return None;
        }

        tokio::time::sleep(WATCH_TIME).await;
        let mut after = self.markers(0).await.into_iter();
        after
            .find(|marker| before.iter().all(|old| old.name != marker.name))
            .map(|marker| marker.storage)
    }

    /// Returns the markers in all of our storages that respond. Only those of up to `max_bytes` have their content.
    pub async fn markers(&self, max_bytes: usize) -> Vec<Marker> {
        let view = (self.inner.view)();
        let own = Vec::from_iter(view.storages.values().filter(|storage| !storage.spec.is_remote()));

        let mut reads = Vec::new();
        for storage in own {
            reads.push(self.markers_in(storage, max_bytes));
        }
        join_all(reads).await.into_iter().flatten().collect()
    }

    async fn markers_in(&self, storage: &Arc<Object<Storage>>, max_bytes: usize) -> Vec<Marker> {
        let target = self.probe_target(storage);
        let found = tokio::time::timeout(STORAGE_PROBE_INTERVAL, target.markers(max_bytes)).await;

        let markers = found.ok().and_then(Result::ok).unwrap_or_default().into_iter();
        Vec::from_iter(markers.map(|(name, content)| Marker {
            storage: storage.name.clone(),
            name,
            content,
        }))
    }
}

/// What a probe has written to a storage.
pub struct Marker {
    storage: Name,
    name: String,
    /// What it says.
    pub content: String,
}
