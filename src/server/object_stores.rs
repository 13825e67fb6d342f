//! Provides the backends of object storages with their keys, memory and metrics.

use std::sync::Arc;

use argosy_model::catalog::{Kind, Object, Secret, Storage, StorageBackend, View};
use argosy_model::health::Finding;
use argosy_node::NodeHandle;
use argosy_node::logins::Logins;
use argosy_storage::object::{Coordinator, MemoryBudget, ObjectContext, Unseal};
use argosy_vfs::VfsHooks;

/// Returns the hooks that enable object and remote storages. Object storages share `budget`.
pub fn hooks(
    node: &NodeHandle,
    budget: &MemoryBudget,
    coordinator: Arc<Coordinator>,
    gateways: Arc<argosy_gateway::Links>,
    logins: Logins,
) -> VfsHooks {
    let metrics = &node.metrics;

    let measured = budget.clone();
    metrics.on_scrape("object_store_memory", move |samples| {
        samples.gauge(
            "argosy_object_store_memory_bytes",
            "Memory that the buffers for object stores and SSH uploads have reserved, out of the setting \
             object_store_memory.",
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

    let unseal = unsealer(node);
    let shared = budget.clone();
    let node_name = node.name.clone();
    let context = move |storage: &Object<Storage>| {
        let name = storage.name.clone();
        let requests = requests.clone();
        let durations = durations.clone();
        ObjectContext {
            unseal: unseal.clone(),
            budget: shared.clone(),
            node: node_name.clone(),
            coordinator: coordinator.clone(),
            observer: Arc::new(move |operation, result, duration| {
                requests.with([operation, result, name.as_str()]).add(1);
                durations.observe([operation, name.as_str()], duration);
            }),
        }
    };

    VfsHooks {
        remote_factory: Some(super::remote_storages::backend_factory(
            node,
            gateways,
            logins,
            context.clone(),
        )),
        object_context: Some(Box::new(context)),
        ..VfsHooks::default()
    }
}

/// Returns the function that decrypts the secrets of storages.
pub fn unsealer(node: &NodeHandle) -> Unseal {
    let node = node.clone();
    Arc::new(move |context: Vec<u8>, secret: Secret| {
        let node = node.clone();
        Box::pin(async move { node.unseal(&context, &secret.sealed).await.ok() })
    })
}

/// Applies changes of the setting `object_store_memory` for ever.
pub async fn follow_memory_limit(node: NodeHandle, budget: MemoryBudget) {
    let mut revisions = node.revisions();
    revisions.mark_changed();
    while revisions.changed().await.is_ok() {
        budget.set_limit(node.view().settings().object_store_memory.0);
    }
}

/// Returns a warning for each endpoint of a node that does not exist. It may be misspelled, or join later.
pub fn warnings(node: &NodeHandle) -> Vec<Finding> {
    let members = node.status().members;
    let mut warnings = Vec::new();
    for (name, storage) in node.view().storages.iter() {
        let StorageBackend::S3(spec) = &storage.spec.backend else {
            continue;
        };
        for unknown in spec
            .node_endpoints
            .keys()
            .filter(|key| members.values().all(|member| member.name != **key))
        {
            let message =
                format!("storage {name} has an endpoint for {unknown}, which is not a node; correct `node_endpoints`");
            warnings.push(Finding::about(Kind::Storage, name, message));
        }
    }
    warnings
}

/// Returns a warning for each storage on Garage that does not keep its disks from filling.
pub fn reserve_warnings(view: &View) -> Vec<Finding> {
    let mut warnings = Vec::new();
    for (name, storage) in view.storages.iter() {
        if let StorageBackend::S3(spec) = &storage.spec.backend
            && spec.garage.admin_token.is_some()
            && spec.reserve.0 == 0
        {
            let message =
                format!("storage {name} is on Garage and has no reserve, so its disks can fill; set `--reserve`");
            warnings.push(Finding::about(Kind::Storage, name, message));
        }
    }
    warnings
}
