//! Limits how many operations of one kind each account runs at once, so that it cannot fill a shared queue.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::identity::AccountId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One semaphore for each account that has an operation in progress.
#[derive(Default)]
pub struct AccountPermits(Mutex<HashMap<AccountId, Arc<Semaphore>>>);

impl AccountPermits {
    /// Waits until `account` holds fewer than `max` permits. Returns `None` after `timeout`.
    pub async fn acquire(&self, account: &AccountId, max: usize, timeout: Duration) -> Option<OwnedSemaphorePermit> {
        let semaphore = {
            let mut semaphores = self.0.lock();
            // Drop idle semaphores. Every waiter and permit holds a reference.
            semaphores.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
            semaphores
                .entry(account.clone())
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
