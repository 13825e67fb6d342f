//! Re-encrypts secrets with the newest data key. A node that has been removed may still know the older keys.

use argosy_cluster::NodeError;
use argosy_model::catalog::{Kind, Object, ObjectKey, Precondition, Secret, Spec, Transaction, View};

use super::cluster_handle::ClusterHandle;

/// Why the secrets of an object could not be resealed.
#[derive(Debug, thiserror::Error)]
pub enum ResealError {
    /// A secret could not be decrypted or encrypted.
    #[error(transparent)]
    Seal(#[from] NodeError),
    /// The resealed spec could not be rebuilt.
    #[error(transparent)]
    Decode(#[from] serde_json::Error),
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
    objects.retain(|object| {
        object
            .spec
            .secrets()
            .iter()
            .any(|(_, secret)| !secret.is_sealed_with(newest))
    });
    objects
}

/// Returns a transaction that replaces `object` with a resealed copy, unless it has been changed in the meantime.
pub async fn transaction(cluster: &dyn ClusterHandle, object: &Object<Spec>) -> Result<Transaction, ResealError> {
    let (kind, name) = (object.spec.kind(), object.name.clone());
    let context = Secret::context(kind, &name);
    let mut secrets = object.spec.secrets();
    for (_, secret) in &mut secrets {
        let plaintext = cluster.unseal(&context, &secret.sealed).await?;
        secret.sealed = cluster.seal(&context, &plaintext)?;
    }
    Ok(Transaction {
        puts: vec![(name.clone(), object.spec.with_secrets(&secrets)?)],
        expected: vec![(ObjectKey { kind, name }, Precondition::Revision(object.revision))],
        ..Transaction::default()
    })
}
