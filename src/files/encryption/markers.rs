//! Writes the key markers, by which a migration knows that it sees the storage on which a key was used.
//!
//! A marker is written once, and a later one only next to an earlier one. So the empty folder under a mount that has
//! vanished never gets any, and a copy of the storage lacks those of later keys.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::{Object, Storage, StorageKey, Transaction, View};
use argosy_model::health::StorageState;
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_vfs::storages::probe::StorageProbes;
use argosy_vfs::{SystemCaller, Vfs};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::KeyError;
use crate::keyring::COMMIT_TIMEOUT;
use crate::wrapping::key_id;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay after a marker could not be written.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Time allowed for one marker.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the newest key of `storage` whose marker has been written at its present location.
pub(crate) fn marked_key<'a>(view: &'a View, storage: &Object<Storage>) -> Option<&'a Arc<Object<StorageKey>>> {
    let location = storage.spec.location().to_string();
    view.keys_of(&storage.name)
        .into_iter()
        .find(|key| key.spec.marked_in.contains(&location))
}

/// Returns whether the storage `name` needs a marker at its present location, and has none yet.
pub(crate) fn awaits_first_marker(view: &View, name: &Name) -> bool {
    let storage = view.storages.get(name);
    storage.is_some_and(|storage| needs_markers(storage) && marked_key(view, storage).is_none())
}

/// Writes the missing markers indefinitely. Every node does, because not every node may have the storage.
pub async fn write_key_markers(node: NodeHandle, vfs: Vfs, probes: StorageProbes) {
    loop {
        let is_written = write_next_markers(&node, &vfs, |storage| is_shared(&probes, storage)).await;
        sleep(if is_written { POLL_INTERVAL } else { RETRY_DELAY }).await;
    }
}

/// Writes the oldest missing marker of each storage that `is_shared`. Returns `false` if an attempt failed.
pub(crate) async fn write_next_markers(
    node: &NodeHandle,
    vfs: &Vfs,
    is_shared: impl Fn(&Object<Storage>) -> bool,
) -> bool {
    let view = node.view();
    if view.storage_keys.values().all(|key| key.spec.is_marked()) {
        return true;
    }

    let mut attempts = Vec::new();
    for storage in view.storages.values().filter(|storage| needs_markers(storage)) {
        let location = storage.spec.location().to_string();
        let keys = view.keys_of(&storage.name).into_iter();
        let mut unmarked = keys.filter(|key| key.spec.location == location && !key.spec.is_marked());
        if let Some(key) = unmarked.next_back()
            && is_shared(storage)
        {
            let files = vfs.for_job("storage-keys", storage);
            attempts.push(timeout(TIMEOUT, mark(node, files, key, marked_key(&view, storage))));
        }
    }

    let mut is_written = true;
    for result in join_all(attempts).await {
        // The probe reports a storage that fails, and a migration one that has no marker.
        if !matches!(result, Ok(Ok(()))) {
            tracing::debug!(?result, "failed to write a key marker; will retry");
            is_written = false;
        }
    }

    is_written
}

fn needs_markers(storage: &Object<Storage>) -> bool {
    storage.spec.encryption.enabled && !storage.spec.read_only && !storage.spec.is_remote()
}

/// Returns whether this node has found that it sees the same storage as the others.
fn is_shared(probes: &StorageProbes, storage: &Object<Storage>) -> bool {
    let (revision, reports) = probes.reports();
    let state = reports.get(&storage.name).map(|report| report.state);
    revision >= storage.revision && matches!(state, Some(StorageState::Healthy | StorageState::Full))
}

/// Writes the marker of `key`, provided that the storage has that of `marked` before and afterwards.
async fn mark(
    node: &NodeHandle,
    files: SystemCaller,
    key: &Object<StorageKey>,
    marked: Option<&Arc<Object<StorageKey>>>,
) -> Result<(), KeyError> {
    let require = async |key: &Object<StorageKey>| {
        let is_present = files.has_key_marker(key_id(key)?).await?;
        is_present.then_some(()).ok_or(KeyError::NoMarker)
    };
    if let Some(marked) = marked {
        require(marked).await?;
    }
    files.create_key_marker(key_id(key)?).await?;
    if let Some(marked) = marked {
        require(marked).await?;
    }
    require(key).await?;
    let mut spec = key.spec.clone();
    spec.set_marked();
    let update = Transaction::update(key.name.clone(), key.revision, spec.into());
    node.propose(update).commit(COMMIT_TIMEOUT).await?;
    Ok(())
}
