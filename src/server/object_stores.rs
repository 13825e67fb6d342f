//! Provides the backends of object storages with their keys, memory and metrics.

use std::sync::Arc;

use argosy_cluster::Cluster;
use argosy_events::Journal;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::{Catalog, Object, Secret, Storage};
use argosy_storage::object::{MemoryBudget, ObjectContext, Unseal};
use argosy_vfs::Vfs;

/// Enables object and remote storages in `vfs`, and returns the memory budget of object stores.
pub fn enable(vfs: &Vfs, cluster: &Cluster<Catalog>, metrics: &Metrics, journal: &Journal) -> MemoryBudget {
    let budget = MemoryBudget::new(cluster.view().settings().object_store_memory.0);
    let measured = budget.clone();
    metrics.on_scrape("object_store_memory", move |samples| {
        samples.gauge(
            "argosy_object_store_memory_bytes",
            "Memory that the buffers for object stores have reserved, out of the setting object_store_memory.",
            &[],
            measured.used() as f64,
        );
    });
    let requests = metrics.counter_vec(
        "argosy_storage_requests_total",
        "Requests to object stores and remote servers. The result is ok, not-found, conflict, denied, untrusted, \
         throttled, error or no-response.",
        ["operation", "result", "storage"],
    );
    let durations = metrics.histogram_vec(
        "argosy_storage_request_duration_seconds",
        "Duration of requests to object stores, including their bodies, and to remote servers, until data flows.",
        ["operation", "storage"],
    );
    let unseal = unsealer(cluster);
    let shared = budget.clone();
    let context = move |storage: &Object<Storage>| {
        let (name, requests, durations) = (storage.name.clone(), requests.clone(), durations.clone());
        ObjectContext {
            unseal: unseal.clone(),
            budget: shared.clone(),
            observer: Arc::new(move |operation, result, duration| {
                requests.with([operation, result, name.as_str()]).add(1);
                durations.observe([operation, name.as_str()], duration);
            }),
        }
    };
    super::remote_storages::enable(vfs, cluster, metrics, journal, context.clone());
    vfs.set_object_context(Box::new(context));
    budget
}

/// Returns the function that decrypts the secrets of storages.
pub fn unsealer(cluster: &Cluster<Catalog>) -> Unseal {
    let cluster = cluster.clone();
    Arc::new(move |context: Vec<u8>, secret: Secret| {
        let cluster = cluster.clone();
        Box::pin(async move { cluster.unseal(&context, &secret.sealed).await.ok() })
    })
}

/// Applies changes of the setting `object_store_memory` for ever.
pub async fn follow_memory_limit(cluster: Cluster<Catalog>, budget: MemoryBudget) {
    let mut revisions = cluster.revisions();
    revisions.mark_changed();
    while revisions.changed().await.is_ok() {
        budget.set_limit(cluster.view().settings().object_store_memory.0);
    }
}
