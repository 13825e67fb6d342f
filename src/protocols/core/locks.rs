//! Interfaces to short-lived cluster-wide state: locks and web sign-outs.
//!
//! [`LockService`](crate::lock_service::LockService) implements the traits; tests use an in-memory implementation.

use std::sync::Arc;

use argosy_model::catalog::{Lock, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::AccountId;
use argosy_util::error::{Message, explained};
use futures_util::future::BoxFuture;

/// Locks that apply on every node.
pub trait Locks: Send + Sync {
    /// Returns the active locks known to this node that are on `path` or cover it from an ancestor folder. With
    /// `include_descendants`, also returns locks on paths below it.
    fn locks_on(&self, path: &StoragePath, include_descendants: bool) -> Vec<Arc<Lock>>;
    /// Waits until this node knows of every lock acquired earlier on any node. Returns `false` if the cluster is
    /// unreachable, in which case the caller must rely on the local state.
    fn catch_up(&self) -> BoxFuture<'_, bool>;
    /// Acquires a lock. Once this returns, every request on this node sees the lock.
    fn acquire(&self, lock: Lock) -> BoxFuture<'_, Result<(), LockError>>;
    /// Changes the expiry time of a lock.
    fn renew(&self, token: u128, account: AccountId, until: UnixMillis) -> BoxFuture<'_, Result<(), LockError>>;
    /// Releases a lock. Succeeds even if the lock no longer exists.
    fn release(&self, token: u128, account: AccountId) -> BoxFuture<'_, Result<(), LockError>>;
}

/// The reason why a lock operation or sign-out failed.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LockError {
    /// The request conflicts with this lock.
    #[error("account `{}` holds a lock", .0.account)]
    Conflict(Box<Lock>),
    /// The request conflicted with a lock that no longer exists, and can be retried.
    #[error("the request conflicted with another lock")]
    #[hint("try again")]
    TransientConflict,
    /// The cluster could not be reached, or the outcome is unknown.
    #[error("{0}")]
    #[hint(transparent)]
    Unavailable(Message),
    /// The request was rejected for the given reason.
    #[error("{0}")]
    #[hint(transparent)]
    Rejected(Message),
}

/// The web sessions whose users signed out, on any node, before their cookies expired.
pub trait SignOuts: Send + Sync {
    /// Returns `true` if this node knows that the session has been signed out.
    fn is_signed_out(&self, session: u128) -> bool;
    /// Signs the session out on all nodes. `until` is the expiry time of its cookie.
    fn sign_out(&self, session: u128, account: AccountId, until: UnixMillis) -> BoxFuture<'_, Result<(), LockError>>;
}

/// A single-node implementation for tests that follows the same rules as the cluster.
pub mod testing {

    use argosy_model::catalog::{EphemeralOp, EphemeralState, Rejection, RevokedSession};
    use argosy_model::clock::Clock;
    use argosy_util::error::Explain;
    use parking_lot::{Mutex, MutexGuard};

    use super::*;

    /// Locks and sign-outs stored in memory, without a cluster.
    pub struct InMemory {
        state: Mutex<EphemeralState>,
        clock: Clock,
    }

    impl InMemory {
        /// Creates an instance with no locks or sign-outs.
        pub fn new(clock: Clock) -> Arc<Self> {
            let state = Mutex::default();
            Arc::new(Self { state, clock })
        }

        fn lock(&self) -> MutexGuard<'_, EphemeralState> {
            self.state.lock()
        }

        fn apply(&self, op: &EphemeralOp) -> BoxFuture<'_, Result<(), LockError>> {
            let mut state = self.lock();
            let result = match state.apply(op, self.clock.now()) {
                Ok(_) => Ok(()),
                Err(Rejection::Locked { token }) => {
                    let other = state.lock(token).map(|lock| Box::new(Lock::clone(lock)));
                    Err(other.map_or(LockError::TransientConflict, LockError::Conflict))
                }
                Err(rejection) => Err(LockError::Rejected(rejection.explain())),
            };
            Box::pin(std::future::ready(result))
        }
    }

    impl Locks for InMemory {
        fn locks_on(&self, path: &StoragePath, include_descendants: bool) -> Vec<Arc<Lock>> {
            self.lock().locks_on(path, include_descendants, self.clock.now())
        }

        fn catch_up(&self) -> BoxFuture<'_, bool> {
            Box::pin(std::future::ready(true))
        }

        fn acquire(&self, lock: Lock) -> BoxFuture<'_, Result<(), LockError>> {
            self.apply(&EphemeralOp::Acquire(lock))
        }

        fn renew(&self, token: u128, account: AccountId, until: UnixMillis) -> BoxFuture<'_, Result<(), LockError>> {
            self.apply(&EphemeralOp::Renew { token, account, until })
        }

        fn release(&self, token: u128, account: AccountId) -> BoxFuture<'_, Result<(), LockError>> {
            self.apply(&EphemeralOp::Release { token, account })
        }
    }

    impl SignOuts for InMemory {
        fn is_signed_out(&self, session: u128) -> bool {
            self.lock().is_signed_out(session)
        }

        fn sign_out(
            &self,
            session: u128,
            account: AccountId,
            until: UnixMillis,
        ) -> BoxFuture<'_, Result<(), LockError>> {
            let ended = RevokedSession { account, until };
            let result = self.apply(&EphemeralOp::SignOut {
                session,
                revoked: ended,
            });
            Box::pin(result)
        }
    }
}
