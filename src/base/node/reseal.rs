//! Re-encrypts secrets with the newest data key. A node that has been removed may still know the older keys.

use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::NodeError;
use argosy_model::catalog::{Kind, Object, Secret, Spec, Transaction, View};
use argosy_util::task::blocking;

use crate::supervisor::{StopSignal, next_round};
use crate::{CommitError, NodeHandle};

/// Interval at which the leader checks for secrets sealed with an older data key.
const RESEAL_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for the proposal that reseals one object.
const RESEAL_PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the secrets of an object could not be resealed.
#[derive(Debug, thiserror::Error)]
pub enum ResealError {
    /// A secret could not be decrypted or encrypted.
    #[error(transparent)]
    Seal(#[from] NodeError),
    /// The resealed spec could not be rebuilt.
    #[error(transparent)]
    Decode(#[from] serde_json::Error),
    /// The resealed object could not be stored.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

/// Returns every object, of any kind, that has a secret.
pub fn objects_with_secrets(view: &View) -> Vec<Object<Spec>> {
    let candidates = Kind::ALL
        .into_iter()
        .flat_map(|kind| view.objects(kind).mentioning(Secret::MARKER));
    candidates.filter(|object| !object.spec.secrets().is_empty()).collect()
}

/// Returns every object that has a secret which is not sealed with the data key `newest`.
pub fn stale_objects(view: &View, newest: u32) -> Vec<Object<Spec>> {
    let mut objects = objects_with_secrets(view);
    objects.retain(|object| is_stale(object, newest));
    objects
}

/// Like [`stale_objects`], given an earlier view that had none.
fn stale_objects_since(checked: &View, view: &View, newest: u32) -> Vec<Object<Spec>> {
    let mut objects = Vec::new();
    for kind in Kind::ALL {
        let changed = checked.changed(view, kind).into_iter();
        let changed = changed.filter_map(|(name, _)| view.objects(kind).object(name.as_str()));
        objects.extend(changed.filter(|object| is_stale(object, newest)));
    }
    objects
}

fn is_stale(object: &Object<Spec>, newest: u32) -> bool {
    let secrets = object.spec.secrets();
    secrets.iter().any(|(_, secret)| !secret.is_sealed_with(newest))
}

/// Returns a transaction that replaces `object` with a resealed copy, unless it has been changed in the meantime.
pub async fn transaction(node: &NodeHandle, object: &Object<Spec>) -> Result<Transaction, ResealError> {
    let kind = object.spec.kind();
    let name = object.name.clone();
    let context = Secret::context(kind, &name);
    let mut secrets = object.spec.secrets();
    for (_, secret) in &mut secrets {
        let plaintext = node.unseal(&context, &secret.sealed).await?;
        secret.sealed = node.seal(&context, &plaintext)?;
    }
    let spec = object.spec.with_secrets(&secrets)?;
    Ok(Transaction::update(name, object.revision, spec))
}

/// Checks for secrets to reseal every [`RESEAL_INTERVAL`] while this node is the leader, until `stop` is set.
pub async fn run(node: NodeHandle, mut stop: StopSignal) {
    // The data key and the view with which nothing was left to reseal.
    let mut checked: Option<(u32, Arc<View>)> = None;
    while next_round(&mut stop, RESEAL_INTERVAL).await {
        if !node.is_leader() {
            continue;
        }

        let newest = node.data_key_id();
        let view = node.view();
        let current = Some((newest, view.clone()));
        let earlier = checked.take();
        let search = move || match earlier {
            Some((key, earlier)) if key == newest => stale_objects_since(&earlier, &view, newest),
            _ => stale_objects(&view, newest),
        };

        let Ok(stale) = blocking(search).await else {
            continue;
        };
        checked = if stale.is_empty() { current } else { None };

        for object in stale {
            let kind = object.spec.kind();
            let name = &object.name;
            match reseal_object(&node, &object).await {
                Ok(_) => tracing::info!(%kind, %name, "resealed secrets with the newest data key"),
                Err(error) => tracing::warn!(%kind, %name, %error, "failed to reseal secrets; will retry"),
            }
        }
    }
}

async fn reseal_object(node: &NodeHandle, object: &Object<Spec>) -> Result<u64, ResealError> {
    let transaction = transaction(node, object).await?;
    Ok(node.propose(transaction).commit(RESEAL_PROPOSE_TIMEOUT).await?)
}
