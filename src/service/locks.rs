//! The doors to what is held by all nodes together for a while: locks, and the ends of web sessions.
//!
//! The node implements them, and so do tests.

use std::sync::Arc;

use argosy_model::catalog::{Lock, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use futures_util::future::BoxFuture;

/// Locks that hold on every node.
pub trait Locks: Send + Sync {
    /// The locks that hold now and concern the place itself, a folder above it with everything under it, or, where
    /// `below`, something under it; as far as this node knows.
    fn held(&self, place: &StoragePath, below: bool) -> Vec<Arc<Lock>>;
    /// Waits until this node knows every lock that was taken anywhere before; `false`: the cluster could not be asked,
    /// and what this node knows has to do.
    fn catch_up(&self) -> BoxFuture<'_, bool>;
    /// Takes a lock. Once this answers, every request on this node sees it.
    fn take(&self, lock: Lock) -> BoxFuture<'_, Result<(), NotLocked>>;
    /// Gives a lock another end.
    fn renew(&self, token: u128, account: Name, until: UnixMillis) -> BoxFuture<'_, Result<(), NotLocked>>;
    /// Ends a lock; no error where it has ended.
    fn release(&self, token: u128, account: Name) -> BoxFuture<'_, Result<(), NotLocked>>;
}

/// Why a lock was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotLocked {
    /// This one is in the way.
    #[error("account `{}` holds a lock", .0.account)]
    Held(Box<Lock>),
    /// One was in the way and is gone by now: try again.
    #[error("another lock was in the way; try again")]
    Gone,
    /// It could not be asked, or it is not known whether it was done.
    #[error("{0}")]
    Unavailable(String),
    /// It was refused; why.
    #[error("{0}")]
    Refused(String),
}

/// Web sessions that were ended by their people before their cookies expired, on any node.
pub trait EndedWebSessions: Send + Sync {
    /// Whether this one was, as far as this node knows.
    fn has(&self, session: u128) -> bool;
    /// Ends it everywhere. `until`: when its cookie expires.
    fn end(&self, session: u128, account: Name, until: UnixMillis) -> BoxFuture<'_, Result<(), NotLocked>>;
}

/// What one node holds by itself: for tests, by the same rules.
#[cfg(any(test, feature = "testing"))]
pub mod testing {

    use argosy_model::catalog::{EphemeralOp, EphemeralState, Rejection, SignedOut};
    use argosy_model::clock::Clock;
    use parking_lot::{Mutex, MutexGuard};

    use super::*;

    /// Locks and ended sessions of no cluster.
    pub struct InMemory {
        held: Mutex<EphemeralState>,
        clock: Clock,
    }

    impl InMemory {
        /// With none.
        pub fn new(clock: Clock) -> Arc<Self> {
            let held = Mutex::default();
            Arc::new(Self { held, clock })
        }

        fn lock(&self) -> MutexGuard<'_, EphemeralState> {
            self.held.lock()
        }

        fn change(&self, holding: &EphemeralOp) -> BoxFuture<'_, Result<(), NotLocked>> {
            let mut held = self.lock();
            let done = match held.change(holding, self.clock.now()) {
                Ok(_) => Ok(()),
                Err(Rejection::Locked { token }) => {
                    let other = held.lock(token).map(|lock| Box::new(Lock::clone(lock)));
                    Err(other.map_or(NotLocked::Gone, NotLocked::Held))
                }
                Err(refusal) => Err(NotLocked::Refused(refusal.to_string())),
            };
            Box::pin(std::future::ready(done))
        }
    }

    impl Locks for InMemory {
        fn held(&self, place: &StoragePath, below: bool) -> Vec<Arc<Lock>> {
            self.lock().locks_on(place, below, self.clock.now())
        }

        fn catch_up(&self) -> BoxFuture<'_, bool> {
            Box::pin(std::future::ready(true))
        }

        fn take(&self, lock: Lock) -> BoxFuture<'_, Result<(), NotLocked>> {
            self.change(&EphemeralOp::Take(lock))
        }

        fn renew(&self, token: u128, account: Name, until: UnixMillis) -> BoxFuture<'_, Result<(), NotLocked>> {
            self.change(&EphemeralOp::Renew { token, account, until })
        }

        fn release(&self, token: u128, account: Name) -> BoxFuture<'_, Result<(), NotLocked>> {
            self.change(&EphemeralOp::Release { token, account })
        }
    }

    impl EndedWebSessions for InMemory {
        fn has(&self, session: u128) -> bool {
            self.lock().is_signed_out(session)
        }

        fn end(&self, session: u128, account: Name, until: UnixMillis) -> BoxFuture<'_, Result<(), NotLocked>> {
            if let Err(refusal) = self.lock().may_sign_out(&account) {
                return Box::pin(std::future::ready(Err(NotLocked::Refused(refusal.to_string()))));
            }
            let ended = SignedOut { account, until };
            let done = self.change(&EphemeralOp::SignOut { session, ended });
            Box::pin(done)
        }
    }
}
