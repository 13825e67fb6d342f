//! Commits the use of one-time codes and users' changes to their own second factor.

use argosy_auth::totp::{TotpChange, TotpError, TotpStore};
use argosy_cluster::{Cluster, RequestId};
use argosy_model::catalog::{Actor, Catalog, Command, Outcome};
use argosy_model::clock::Clock;
use futures_util::future::BoxFuture;
use zeroize::Zeroizing;

/// Stores second factors in the catalog. The history names `OWNER@NODE` as the actor.
pub struct ClusterTotpStore {
    /// The cluster to which changes are proposed.
    pub cluster: Cluster<Catalog>,
    /// Clock for timestamping changes.
    pub clock: Clock,
    /// This node's name.
    pub node: String,
}

impl TotpStore for ClusterTotpStore {
    fn seal(&self, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, TotpError> {
        let sealed = self.cluster.seal(context, secret);
        sealed.map_err(|error| TotpError::Unavailable(error.to_string()))
    }

    fn unseal<'a>(
        &'a self,
        context: &'a [u8],
        sealed: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, TotpError>> {
        Box::pin(async move {
            let secret = self.cluster.unseal(context, sealed).await;
            secret.map_err(|error| TotpError::Unavailable(error.to_string()))
        })
    }

    fn commit(&self, change: TotpChange) -> BoxFuture<'_, Result<(), TotpError>> {
        Box::pin(async move {
            if !self.cluster.status().quorum {
                return Err(TotpError::NoQuorum);
            }
            let command = Command {
                actor: Actor::Root {
                    node: self.node.clone(),
                    user: Some(change.name.to_string()),
                },
                from: Some(change.peer.ip()),
                at: self.clock.now(),
                transaction: change.transaction,
            };
            let request = RequestId(argosy_crypto::random()?);
            let proposed = self.cluster.propose(request, command.encode(), change.timeout).await;
            let committed = proposed.map_err(|error| {
                tracing::debug!(%error, "failed to commit a change to a second factor");
                TotpError::NoQuorum
            })?;
            if let Outcome::Rejected(rejection) = committed.outcome {
                return Err(rejection.into());
            }
            let applied = self.cluster.applied(committed.revision, change.timeout).await;
            applied.map_err(|_| TotpError::NoQuorum)
        })
    }
}
