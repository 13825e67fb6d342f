//! Queues that let only one password at a time be checked for each address, prefix or account.
//!
//! An attempt keeps its slot until its failure has been counted. The next attempt then sees any ban that the failure
//! caused, so sending guesses concurrently gains nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::backoff::FailureKey;
use crate::limits::{
    MAX_CONCURRENT_ATTEMPTS, MAX_PENDING_PUSHES, MAX_QUEUED_ATTEMPTS, PUSH_SLOT_TIMEOUT, SLOT_TIMEOUT,
};

type Queues = Arc<Mutex<HashMap<FailureKey, Queue>>>;

/// The attempts for one key. It is removed when the last one leaves.
struct Queue {
    semaphore: Arc<Semaphore>,
    /// The number of attempts that have the slot or wait for it.
    attempts: usize,
}

/// One attempt's membership in a queue.
struct QueueEntry {
    queues: Queues,
    key: FailureKey,
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        let mut queues = self.queues.lock();
        match queues.get_mut(&self.key) {
            Some(queue) if queue.attempts > 1 => queue.attempts -= 1,
            _ => drop(queues.remove(&self.key)),
        }
    }
}

/// The right to check one password. Dropping it admits the next attempt.
#[derive(Default)]
pub(crate) struct AttemptSlot {
    permits: Vec<OwnedSemaphorePermit>,
    entries: Vec<QueueEntry>,
    /// Dropping it releases the slot that was passed to [`and_briefly`](Self::and_briefly).
    release: Option<oneshot::Sender<()>>,
}

impl AttemptSlot {
    /// Adds `other` to this slot.
    pub(crate) fn and(mut self, mut other: Self) -> Self {
        self.permits.append(&mut other.permits);
        self.entries.append(&mut other.entries);
        self
    }

    /// Also keeps `other`, but for no longer than `limit`.
    pub(crate) fn and_briefly(mut self, other: Self, limit: Duration) -> Self {
        let (release, released) = oneshot::channel();
        self.release = Some(release);
        tokio::spawn(async move {
            let _other = other;
            let _ = tokio::time::timeout(limit, released).await;
        });
        self
    }
}

/// The slots of one node.
pub(crate) struct AttemptSlots {
    queues: Queues,
    total: Arc<Semaphore>,
    per_key: usize,
    timeout: Duration,
}

impl Default for AttemptSlots {
    fn default() -> Self {
        Self {
            queues: Queues::default(),
            total: Arc::new(Semaphore::new(MAX_CONCURRENT_ATTEMPTS)),
            per_key: 1,
            timeout: SLOT_TIMEOUT,
        }
    }
}

impl AttemptSlots {
    /// Creates slots for `total` attempts at once.
    pub(crate) fn with_total(total: usize) -> Self {
        Self {
            total: Arc::new(Semaphore::new(total)),
            ..Self::default()
        }
    }

    /// Creates the slots for attempts that may wait for their users, of which `per_key` can have the same key.
    pub(crate) fn for_pushes(per_key: usize) -> Self {
        Self {
            queues: Queues::default(),
            total: Arc::new(Semaphore::new(MAX_PENDING_PUSHES)),
            per_key,
            timeout: PUSH_SLOT_TIMEOUT,
        }
    }

    /// Waits until each of `keys` has room for another attempt. Returns `None` if a queue is full or the wait is too long.
    ///
    /// To avoid deadlocks, all callers must list the types of keys in the same order.
    pub(crate) async fn reserve(&self, keys: Vec<FailureKey>) -> Option<AttemptSlot> {
        let acquire = async {
            let mut slot = AttemptSlot::default();
            for key in keys {
                let (entry, semaphore) = self.enqueue(key)?;
                slot.entries.push(entry);
                slot.permits.push(semaphore.acquire_owned().await.ok()?);
            }
            slot.permits.push(self.total.clone().acquire_owned().await.ok()?);
            Some(slot)
        };
        tokio::time::timeout(self.timeout, acquire).await.ok()?
    }

    fn enqueue(&self, key: FailureKey) -> Option<(QueueEntry, Arc<Semaphore>)> {
        let mut queues = self.queues.lock();
        let queue = queues.entry(key.clone()).or_insert_with(|| Queue {
            semaphore: Arc::new(Semaphore::new(self.per_key)),
            attempts: 0,
        });
        if queue.attempts >= MAX_QUEUED_ATTEMPTS {
            return None;
        }
        queue.attempts += 1;
        let entry = QueueEntry {
            queues: self.queues.clone(),
            key,
        };
        Some((entry, queue.semaphore.clone()))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn attempts_wait_per_key_in_bounded_queue() {
        let slots = AttemptSlots::default();
        let reserve = |name| {
            Box::pin(tokio::task::unconstrained(
                slots.reserve(vec![FailureKey::account(name)]),
            ))
        };
        let first = reserve("alice").await.unwrap();
        let mut waiting: Vec<_> = (1..MAX_QUEUED_ATTEMPTS).map(|_| reserve("alice")).collect();
        assert!(waiting.iter_mut().all(|attempt| attempt.now_or_never().is_none()));
        assert!(reserve("alice").await.is_none(), "the queue is full");
        assert!(reserve("bob").await.is_some());
        drop(first);
        assert!(waiting.remove(0).await.is_some());
        drop(waiting);
        assert!(slots.queues.lock().is_empty());
    }
}
