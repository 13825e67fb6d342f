//! Who pays for a request to the admin API, and the limits that such parties share.
//!
//! The party belongs to the task that serves the request. So the journal and every [`SharedLimit`] charge it, however
//! they are reached. Owners and the node's own work have no party.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use argosy_model::catalog::{AdminRole, Rights, TenantSet};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::task::futures::TaskLocalFuture;

tokio::task_local! {
    static CURRENT: Option<Party>;
}

/// Administrators who have one budget.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Party {
    /// All who are limited to exactly these tenants.
    Tenants(TenantSet),
    /// Their viewers and auditors, whose connections and requests must not keep an operator from revoking access.
    Readers(TenantSet),
    /// A viewer, auditor or operator of the whole cluster, with all of their tokens and sessions.
    Administrator(String),
}

impl Party {
    /// Returns the party of the administrator `name`, or `None` for an owner.
    pub fn of(name: &dyn fmt::Display, rights: &Rights) -> Option<Self> {
        match &rights.tenants {
            Some(tenants) => Some(Self::Tenants(tenants.clone())),
            None if rights.role < AdminRole::Owner => Some(Self::Administrator(name.to_string())),
            None => None,
        }
    }

    /// Returns the party whose connections and requests a member with `role` uses.
    pub fn for_role(&self, role: AdminRole) -> Self {
        match self {
            Self::Tenants(tenants) if role < AdminRole::Operator => Self::Readers(tenants.clone()),
            _ => self.clone(),
        }
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenants(tenants) => {
                let names: Vec<&str> = tenants.iter().map(|name| name.as_str()).collect();
                write!(f, "tenant `{}`", names.join("`, `"))
            }
            Self::Readers(tenants) => Self::Tenants(tenants.clone()).fmt(f),
            Self::Administrator(name) => write!(f, "administrator `{name}`"),
        }
    }
}

/// Returns the party that the current task works for.
pub fn current() -> Option<Party> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Charges `work` to `party`.
pub fn scope<F: Future>(party: Option<Party>, work: F) -> TaskLocalFuture<Option<Party>, F> {
    CURRENT.scope(party, work)
}

/// Like [`scope`], for a function.
pub fn sync_scope<T>(party: Option<Party>, work: impl FnOnce() -> T) -> T {
    CURRENT.sync_scope(party, work)
}

/// Spawns a task for the current party, in the current span.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    argosy_util::task::spawn(scope(current(), Box::pin(work)))
}

/// A number of places of which each party gets a share. A quarter, rounded up, is reserved for work without a party.
#[derive(Debug)]
pub struct SharedLimit {
    total: usize,
    share: usize,
    all: Arc<Semaphore>,
    unreserved: Arc<Semaphore>,
    shares: Mutex<HashMap<Party, Arc<Semaphore>>>,
}

/// A place in a [`SharedLimit`], which is released on drop.
#[derive(Debug)]
pub struct SharedPermit {
    _permits: Vec<OwnedSemaphorePermit>,
}

impl SharedLimit {
    /// Creates `total` places, of which one party can hold `share`.
    pub fn new(total: usize, share: usize) -> Self {
        let unreserved = total - total.div_ceil(4);
        // One party must not be able to exclude the others.
        let share = share.min(unreserved.saturating_sub(1)).max(1);
        Self {
            total,
            share,
            all: Arc::new(Semaphore::new(total)),
            unreserved: Arc::new(Semaphore::new(unreserved)),
            shares: Mutex::default(),
        }
    }

    /// Waits for a place. A party first waits for its own share, so its backlog delays nobody else.
    pub async fn acquire(&self) -> SharedPermit {
        let mut permits = Vec::new();
        for semaphore in self.semaphores() {
            // The semaphores are never closed.
            let permit = semaphore.acquire_owned().await;
            permits.extend(permit.ok());
        }
        SharedPermit { _permits: permits }
    }

    /// Takes a place if the current party can have one now.
    pub fn try_acquire(&self) -> Option<SharedPermit> {
        let mut permits = Vec::new();
        for semaphore in self.semaphores() {
            permits.push(semaphore.try_acquire_owned().ok()?);
        }
        Some(SharedPermit { _permits: permits })
    }

    /// Waits for all places.
    pub async fn acquire_all(&self) -> SharedPermit {
        let permit = self.all.clone().acquire_many_owned(self.total as u32).await;
        SharedPermit {
            _permits: permit.into_iter().collect(),
        }
    }

    /// Returns the number of places that the current party can hold.
    pub fn available_to_caller(&self) -> usize {
        if current().is_some() { self.share } else { self.total }
    }

    fn semaphores(&self) -> Vec<Arc<Semaphore>> {
        let Some(party) = current() else {
            return vec![self.all.clone()];
        };
        let mut shares = self.shares.lock();
        // Every waiter and permit holds a reference.
        shares.retain(|_, share| Arc::strong_count(share) > 1);
        let share = shares
            .entry(party)
            .or_insert_with(|| Arc::new(Semaphore::new(self.share)));
        vec![share.clone(), self.unreserved.clone(), self.all.clone()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn party(name: &str) -> Option<Party> {
        Party::of(&name, &AdminRole::Operator.into())
    }

    #[test]
    fn parties_get_a_share_and_leave_the_reserve() {
        let limit = SharedLimit::new(8, 4);
        let take_all = |party| sync_scope(party, || Vec::from_iter(std::iter::from_fn(|| limit.try_acquire())));
        let held = [party("a"), party("b"), party("c"), None].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [4, 2, 0, 2]);
        drop(held);
        assert_eq!(take_all(party("c")).len(), 4);
        assert_eq!(limit.shares.lock().len(), 1);
    }

    #[tokio::test]
    async fn spawned_task_keeps_the_party() {
        let seen = scope(party("a"), async { spawn(async { current() }).await.unwrap() });
        assert_eq!(seen.await, party("a"));
        assert_eq!(current(), None);
    }
}
