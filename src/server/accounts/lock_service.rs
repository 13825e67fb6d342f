//! Replicates WebDAV locks and web session sign-outs through Raft, and removes expired ones.
//!
//! The state machine detects lock conflicts. The protocol layer decides which requests a lock blocks.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_cluster::{Cluster, ProposeError, RequestId};
use argosy_model::catalog::limits::MAX_EPHEMERAL_OPS;
use argosy_model::catalog::{
    Actor, Catalog, Command, EphemeralOp, Lock, Outcome, Rejection, RevokedSession, StoragePath, Transaction,
    ViewSource,
};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::identity::AccountId;
use argosy_service::locks::{LockError, Locks, SignOuts};
use argosy_session::permits::AccountPermits;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::watch;

use super::bans;
use crate::limits;

/// Proposes lock and sign-out changes to Raft.
pub struct LockService {
    /// The cluster to which changes are proposed.
    pub cluster: Cluster<Catalog>,
    /// Source of the latest view, which contains the locks and sign-outs.
    pub views: ViewSource,
    /// Clock for timestamping changes.
    pub clock: Clock,
    /// Sign-outs that are in effect on this node but may not be replicated yet.
    pub pending: PendingSignOuts,
    /// Per-account limit on concurrent changes.
    pub in_flight: AccountPermits,
}

/// Sign-outs on this node that the cluster has not committed yet.
///
/// Without a quorum, a sign-out takes effect here immediately and on other nodes once it can be replicated. It is lost
/// if this node stops before then. A sign-out that the cluster rejects, for example because the account is currently
/// disabled, stays in effect on this node.
#[derive(Default)]
pub struct PendingSignOuts(RwLock<BTreeMap<u128, PendingSignOut>>);

struct PendingSignOut {
    revoked: RevokedSession,
    /// The cluster rejected the sign-out, so it is not retried.
    rejected: bool,
}

impl PendingSignOuts {
    fn contains(&self, session: u128) -> bool {
        let entries = self.0.read();
        entries.contains_key(&session)
    }

    fn insert(&self, session: u128, revoked: RevokedSession) {
        let mut entries = self.0.write();
        let same_account = entries
            .values()
            .filter(|other| other.revoked.account == revoked.account);
        if same_account.count() < limits::MAX_PENDING_SIGN_OUTS_PER_ACCOUNT
            && entries.len() < limits::MAX_PENDING_SIGN_OUTS
        {
            let entry = PendingSignOut {
                revoked,
                rejected: false,
            };
            entries.insert(session, entry);
        }
    }

    /// Records the cluster's response: removes an accepted sign-out and marks a rejected one.
    fn record_outcome(&self, session: u128, accepted: bool) {
        let mut entries = self.0.write();
        if accepted {
            entries.remove(&session);
        } else if let Some(entry) = entries.get_mut(&session) {
            entry.rejected = true;
        }
    }

    /// Removes the entries that have expired at `now` and returns those that still need to be replicated.
    fn unreplicated(&self, now: UnixMillis) -> Vec<(u128, RevokedSession)> {
        let mut entries = self.0.write();
        entries.retain(|_, entry| entry.revoked.until > now);
        let retryable = entries.iter().filter(|(_, entry)| !entry.rejected);
        retryable
            .map(|(session, entry)| (*session, entry.revoked.clone()))
            .collect()
    }
}

impl LockService {
    async fn propose_op(&self, op: EphemeralOp) -> Result<(), LockError> {
        let permit = self.in_flight.acquire(
            op.account(),
            limits::MAX_IN_FLIGHT_OPS_PER_ACCOUNT,
            limits::EPHEMERAL_OP_TIMEOUT,
        );
        let busy = "the account has too many lock operations in progress; try again later";
        let _permit = permit.await.ok_or_else(|| LockError::Unavailable(busy.to_owned()))?;
        let command = Command {
            actor: Actor::Account {
                name: op.account().clone(),
            },
            from: None,
            // Applying the change also removes every account's entries that expired before this time, so use the lower
            // bound.
            at: self.clock.now_lower_bound(),
            transaction: Transaction {
                ephemeral_ops: vec![op],
                ..Transaction::default()
            },
        };
        let random = argosy_crypto::random::<16>().map_err(|error| LockError::Unavailable(error.to_string()))?;
        let proposed = self
            .cluster
            .propose(RequestId(random), command.encode(), limits::EPHEMERAL_OP_TIMEOUT);
        let committed = proposed
            .await
            .map_err(|error: ProposeError| LockError::Unavailable(error.to_string()))?;
        // Wait until the change is applied locally, so that later requests on this node see it.
        let applied = self
            .cluster
            .applied(committed.revision, limits::EPHEMERAL_OP_TIMEOUT)
            .await;
        applied.map_err(|error| LockError::Unavailable(error.to_string()))?;
        match committed.outcome {
            Outcome::Applied => Ok(()),
            Outcome::Rejected(Rejection::Locked { token }) => {
                // The conflicting lock may have been released in the meantime.
                let conflicting = (self.views)().ephemeral.lock(token).cloned();
                Err(conflicting.map_or(LockError::TransientConflict, |lock| {
                    LockError::Conflict(Box::new(Lock::clone(&lock)))
                }))
            }
            Outcome::Rejected(rejection) => Err(LockError::Rejected(rejection.to_string())),
        }
    }

    /// Proposes a sign-out to the cluster. It remains pending if the cluster is unavailable.
    async fn replicate_sign_out(&self, session: u128, revoked: RevokedSession) -> Result<(), LockError> {
        let result = self.propose_op(EphemeralOp::SignOut { session, revoked }).await;
        if !matches!(result, Err(LockError::Unavailable(_))) {
            self.pending.record_outcome(session, result.is_ok());
        }
        result
    }

    async fn replicate_pending(&self) {
        for (session, revoked) in self.pending.unreplicated(self.clock.now()) {
            if let Err(LockError::Unavailable(_)) = self.replicate_sign_out(session, revoked).await {
                return;
            }
        }
    }
}

impl Locks for LockService {
    fn locks_on(&self, path: &StoragePath, recursive: bool) -> Vec<Arc<Lock>> {
        (self.views)().ephemeral.locks_on(path, recursive, self.clock.now())
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            // A partitioned node uses its local state instead of delaying every request.
            let is_partitioned = self.cluster.leader_contact_age() > limits::PARTITION_THRESHOLD;
            !is_partitioned && self.cluster.linearize(limits::CATCH_UP_TIMEOUT).await.is_ok()
        })
    }

    fn acquire(&self, lock: Lock) -> BoxFuture<'_, Result<(), LockError>> {
        Box::pin(self.propose_op(EphemeralOp::Acquire(lock)))
    }

    fn renew(&self, token: u128, account: AccountId, until: UnixMillis) -> BoxFuture<'_, Result<(), LockError>> {
        Box::pin(self.propose_op(EphemeralOp::Renew { token, account, until }))
    }

    fn release(&self, token: u128, account: AccountId) -> BoxFuture<'_, Result<(), LockError>> {
        Box::pin(self.propose_op(EphemeralOp::Release { token, account }))
    }
}

impl SignOuts for LockService {
    fn is_signed_out(&self, session: u128) -> bool {
        self.pending.contains(session) || (self.views)().ephemeral.is_signed_out(session)
    }

    fn sign_out(&self, session: u128, account: AccountId, until: UnixMillis) -> BoxFuture<'_, Result<(), LockError>> {
        let revoked = RevokedSession { account, until };
        Box::pin(async move {
            let within_limit = (self.views)().ephemeral.check_sign_out_limit(&revoked.account);
            within_limit.map_err(|rejection| LockError::Rejected(rejection.to_string()))?;
            self.pending.insert(session, revoked.clone());
            self.replicate_sign_out(session, revoked).await
        })
    }
}

/// Retries pending sign-outs until `stop` is set.
pub async fn retry_sign_outs(service: Arc<LockService>, mut stop: watch::Receiver<bool>) {
    loop {
        let retry = async {
            tokio::time::sleep(limits::SIGN_OUT_RETRY_INTERVAL).await;
            service.replicate_pending().await;
        };
        tokio::select! {
            () = retry => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

/// Removes expired locks and sign-outs in full batches while this node is the leader, until `stop` is set.
///
/// Regular ephemeral operations also remove expired entries, but they are rejected once expired entries use up the
/// whole limit.
pub async fn remove_expired(cluster: Cluster<Catalog>, clock: Clock, node: String, mut stop: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(limits::EPHEMERAL_GC_INTERVAL) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
        let now = clock.now_lower_bound();
        let ops = cluster.view().ephemeral.cleanup_ops(now, MAX_EPHEMERAL_OPS);
        if ops.len() < MAX_EPHEMERAL_OPS || cluster.status().role != "leader" {
            continue;
        }
        let transaction = Transaction {
            ephemeral_ops: ops,
            ..Transaction::default()
        };
        match bans::propose(&cluster, &node, now, transaction, limits::EPHEMERAL_OP_TIMEOUT).await {
            Ok((_, outcome)) => tracing::debug!(?outcome, "proposed removal of expired locks and sign-outs"),
            Err(reason) => tracing::warn!(%reason, "failed to remove expired locks and sign-outs; will retry"),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn revoked_session(account: usize) -> RevokedSession {
        RevokedSession {
            account: format!("a{account}").parse().unwrap(),
            until: UnixMillis(2),
        }
    }

    #[test]
    fn pending_sign_outs_are_limited_per_account_and_in_total() {
        let pending = PendingSignOuts::default();
        let pending_count = || pending.unreplicated(UnixMillis(1)).len();
        for session in 0..=limits::MAX_PENDING_SIGN_OUTS_PER_ACCOUNT {
            pending.insert(session as u128, revoked_session(0));
        }
        assert_eq!(pending_count(), limits::MAX_PENDING_SIGN_OUTS_PER_ACCOUNT);
        for session in limits::MAX_PENDING_SIGN_OUTS_PER_ACCOUNT..limits::MAX_PENDING_SIGN_OUTS - 1 {
            let (revoked, rejected) = (revoked_session(1), false);
            pending
                .0
                .write()
                .insert(session as u128, PendingSignOut { revoked, rejected });
        }
        for session in [limits::MAX_PENDING_SIGN_OUTS, limits::MAX_PENDING_SIGN_OUTS + 1] {
            pending.insert(session as u128, revoked_session(session));
        }
        assert_eq!(pending_count(), limits::MAX_PENDING_SIGN_OUTS);
    }

    #[test]
    fn rejected_sign_out_stays_local_until_expiry() {
        let pending = PendingSignOuts::default();
        for (session, accepted) in [(0, true), (1, false)] {
            pending.insert(session, revoked_session(0));
            pending.record_outcome(session, accepted);
            assert_eq!(pending.contains(session), !accepted);
        }
        assert!(pending.unreplicated(UnixMillis(1)).is_empty() && pending.contains(1));
        assert!(pending.unreplicated(UnixMillis(2)).is_empty() && !pending.contains(1));
    }
}
