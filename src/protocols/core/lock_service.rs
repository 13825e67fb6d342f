//! Replicates WebDAV locks and web session sign-outs through Raft, and removes expired ones.
//!
//! The state machine detects lock conflicts. The protocol layer decides which requests a lock blocks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::limits::MAX_EPHEMERAL_OPS;
use argosy_model::catalog::{Actor, EphemeralOp, Lock, Rejection, RevokedSession, StoragePath, Transaction};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::AccountId;
use argosy_node::supervisor::{StopSignal, next_round};
use argosy_node::{CommitError, NodeHandle};
use argosy_session::permits::AccountPermits;
use argosy_util::error::{Explain, Message};
use futures_util::future::BoxFuture;
use parking_lot::RwLock;

use crate::locks::{LockError, Locks, SignOuts};

/// Timeout for a change to ephemeral state, such as acquiring a lock.
const EPHEMERAL_OP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of ephemeral operations that one account has in flight on this node; further ones wait. Each is a
/// Raft log entry, and a few thousand entries make every node write a full snapshot.
const MAX_IN_FLIGHT_OPS_PER_ACCOUNT: usize = 2;
/// Maximum number of sign-outs on this node that have not been replicated yet.
const MAX_PENDING_SIGN_OUTS: usize = 10_000;
/// Maximum number of unreplicated sign-outs per account, so that one account cannot prevent others from signing out.
const MAX_PENDING_SIGN_OUTS_PER_ACCOUNT: usize = 500;
/// Interval between attempts to replicate pending sign-outs.
const SIGN_OUT_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the leader checks for expired locks and sign-outs.
const EPHEMERAL_GC_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request that may conflict with a lock waits for this node to apply all earlier locks.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without contact with a confirmed leader after which requests no longer wait for this node to catch up.
const PARTITION_THRESHOLD: Duration = Duration::from_secs(5);

/// Proposes lock and sign-out changes to Raft.
pub struct LockService {
    /// This node.
    node: NodeHandle,
    /// Sign-outs that are in effect on this node but may not be replicated yet.
    pending: PendingSignOuts,
    /// Per-account limit on concurrent changes.
    in_flight: AccountPermits,
}

/// Sign-outs on this node that the cluster has not committed yet.
///
/// Without a quorum, a sign-out takes effect here immediately and on other nodes once it can be replicated. It is lost
/// if this node stops before then. A sign-out that the cluster rejects, for example because the account is currently
/// disabled, stays in effect on this node.
#[derive(Default)]
struct PendingSignOuts(RwLock<BTreeMap<u128, PendingSignOut>>);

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
        if same_account.count() < MAX_PENDING_SIGN_OUTS_PER_ACCOUNT && entries.len() < MAX_PENDING_SIGN_OUTS {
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
    /// Creates a service without pending sign-outs.
    pub fn new(node: NodeHandle) -> Arc<Self> {
        Arc::new(Self {
            node,
            pending: PendingSignOuts::default(),
            in_flight: AccountPermits::default(),
        })
    }

    async fn propose_op(&self, op: EphemeralOp) -> Result<(), LockError> {
        let permit = self
            .in_flight
            .acquire(op.account(), MAX_IN_FLIGHT_OPS_PER_ACCOUNT, EPHEMERAL_OP_TIMEOUT);
        let busy = Message::hinted(
            "the account has too many lock operations in progress",
            "try again later",
        );
        let _permit = permit.await.ok_or(LockError::Unavailable(busy))?;

        let name = op.account().clone();
        let transaction = Transaction {
            ephemeral_ops: vec![op],
            ..Transaction::default()
        };

        let proposal = self.node.propose(transaction).by(Actor::Account { name }, None);
        match proposal.at_lower_bound().commit(EPHEMERAL_OP_TIMEOUT).await {
            Ok(_) => Ok(()),
            Err(CommitError::Rejected(Rejection::Locked { token })) => {
                // The conflicting lock may have been released in the meantime.
                let conflicting = self.node.view().ephemeral.lock(token).cloned();
                Err(conflicting.map_or(LockError::TransientConflict, |lock| {
                    LockError::Conflict(Box::new(Lock::clone(&lock)))
                }))
            }
            Err(CommitError::Rejected(rejection)) => Err(LockError::Rejected(rejection.explain())),
            Err(error) => Err(LockError::Unavailable(Message::new(error.to_string()))),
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
        for (session, revoked) in self.pending.unreplicated(self.node.clock.now()) {
            if let Err(LockError::Unavailable(_)) = self.replicate_sign_out(session, revoked).await {
                return;
            }
        }
    }
}

impl Locks for LockService {
    fn locks_on(&self, path: &StoragePath, recursive: bool) -> Vec<Arc<Lock>> {
        self.node
            .view()
            .ephemeral
            .locks_on(path, recursive, self.node.clock.now())
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            // A partitioned node uses its local state instead of delaying every request.
            let is_partitioned = self.node.leader_contact_age() > PARTITION_THRESHOLD;
            !is_partitioned && self.node.linearize(CATCH_UP_TIMEOUT).await.is_ok()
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
        self.pending.contains(session) || self.node.view().ephemeral.is_signed_out(session)
    }

    fn sign_out(&self, session: u128, account: AccountId, until: UnixMillis) -> BoxFuture<'_, Result<(), LockError>> {
        let revoked = RevokedSession { account, until };
        Box::pin(async move {
            self.pending.insert(session, revoked.clone());
            self.replicate_sign_out(session, revoked).await
        })
    }
}

/// Retries pending sign-outs indefinitely.
pub async fn retry_sign_outs(service: Arc<LockService>) {
    loop {
        tokio::time::sleep(SIGN_OUT_RETRY_INTERVAL).await;
        service.replicate_pending().await;
    }
}

/// Removes expired locks and sign-outs in full batches while this node is the leader, until `stop` is set.
///
/// Regular ephemeral operations also remove expired entries, but they are rejected once expired entries use up the
/// whole limit.
pub async fn remove_expired(node: NodeHandle, mut stop: StopSignal) {
    while next_round(&mut stop, EPHEMERAL_GC_INTERVAL).await {
        let now = node.clock.now_lower_bound();
        let ops = node.view().ephemeral.cleanup_ops(now, MAX_EPHEMERAL_OPS);
        if ops.len() < MAX_EPHEMERAL_OPS || !node.is_leader() {
            continue;
        }
        let transaction = Transaction {
            ephemeral_ops: ops,
            ..Transaction::default()
        };
        let proposal = node.propose(transaction).at_lower_bound();
        match proposal.submit(EPHEMERAL_OP_TIMEOUT).await {
            Ok(outcome) => tracing::debug!(?outcome, "proposed removal of expired locks and sign-outs"),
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
        for session in 0..=MAX_PENDING_SIGN_OUTS_PER_ACCOUNT {
            pending.insert(session as u128, revoked_session(0));
        }
        assert_eq!(pending_count(), MAX_PENDING_SIGN_OUTS_PER_ACCOUNT);
        for session in MAX_PENDING_SIGN_OUTS_PER_ACCOUNT..MAX_PENDING_SIGN_OUTS - 1 {
            let revoked = revoked_session(1);
            let rejected = false;
            pending
                .0
                .write()
                .insert(session as u128, PendingSignOut { revoked, rejected });
        }
        for session in [MAX_PENDING_SIGN_OUTS, MAX_PENDING_SIGN_OUTS + 1] {
            pending.insert(session as u128, revoked_session(session));
        }
        assert_eq!(pending_count(), MAX_PENDING_SIGN_OUTS);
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
