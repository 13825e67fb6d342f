//! Limits how many operations of one kind each account runs at once, so that it cannot fill a shared queue.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::identity::AccountId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One semaphore for each holder that has an operation in progress.
pub struct Permits<K>(Mutex<HashMap<K, Arc<Semaphore>>>);

/// The permits of accounts.
pub type AccountPermits = Permits<AccountId>;

impl<K> Default for Permits<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Clone + Eq + Hash> Permits<K> {
    /// Waits until `holder` has fewer than `max` permits. Returns `None` after `timeout`.
    pub async fn acquire(&self, holder: &K, max: usize, timeout: Duration) -> Option<OwnedSemaphorePermit> {
        let semaphore = {
            let mut semaphores = self.0.lock();
            // Drop idle semaphores. Every waiter and permit holds a reference.
            semaphores.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
            semaphores
                .entry(holder.clone())
                .or_insert_with(|| Arc::new(Semaphore::new(max)))
                .clone()
        };
        tokio::time::timeout(timeout, semaphore.acquire_owned())
            .await
            .ok()?
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_account_has_its_own_permits() {
        let permits = AccountPermits::default();
        let [alice, bob] = ["alice", "bob"].map(|name| name.parse::<AccountId>().unwrap());
        let acquire = |account| permits.acquire(account, 2, Duration::ZERO);
        let held = [acquire(&alice).await.unwrap(), acquire(&alice).await.unwrap()];
        assert!(acquire(&alice).await.is_none());
        assert!(acquire(&bob).await.is_some());
        drop(held);
        assert!(acquire(&alice).await.is_some());
        assert_eq!(permits.0.lock().len(), 1);
    }
}
