//! The memory that all uploads and downloads of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Mutex, Notify};

/// Counts the bytes that uploads and downloads hold in buffers. Clones share the count.
#[derive(Debug, Clone)]
pub struct MemoryBudget(Arc<Shared>);

impl Default for MemoryBudget {
    /// Returns a budget without a limit.
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

#[derive(Debug, Default)]
struct Shared {
    limit: AtomicU64,
    used: AtomicU64,
    /// What clients have sent ahead, and no upload has accepted yet.
    received: AtomicU64,
    /// Held by the first waiter, so that waiters are served in order.
    queue: Mutex<()>,
    released: Notify,
}

/// Bytes of a [`MemoryBudget`], which are returned on drop.
#[derive(Debug)]
pub struct MemoryPermit {
    shared: Arc<Shared>,
    bytes: u64,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: u64) -> Self {
        let budget = Self(Arc::default());
        budget.set_limit(limit);
        budget
    }

    /// Changes the limit. Existing permits stay valid.
    pub fn set_limit(&self, limit: u64) {
        if self.0.limit.swap(limit, Ordering::SeqCst) < limit {
            self.0.released.notify_one();
        }
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> u64 {
        self.0.limit.load(Ordering::SeqCst)
    }

    /// Returns the number of bytes in use.
    pub fn used(&self) -> u64 {
        self.0.used.load(Ordering::SeqCst) + self.received()
    }

    /// Returns the number of bytes that wait in the buffers of connections.
    pub fn received(&self) -> u64 {
        self.0.received.load(Ordering::SeqCst)
    }

    /// Counts bytes that a client has sent. They cannot be refused, so uploads and downloads get less.
    pub fn add_received(&self, bytes: u64) {
        self.0.received.fetch_add(bytes, Ordering::SeqCst);
    }

    /// Reverses [`add_received`](Self::add_received).
    pub fn remove_received(&self, bytes: u64) {
        self.0.received.fetch_sub(bytes, Ordering::SeqCst);
        self.0.released.notify_one();
    }

    /// Returns whether connections should stop reading ahead.
    pub fn is_low(&self) -> bool {
        self.received() >= self.limit() / 4 || self.used() >= self.limit() / 8 * 7
    }

    /// Returns the limit for permits. They always get half, because only they can make room in the connections.
    fn permit_limit(&self) -> u64 {
        let limit = self.limit();
        limit - self.received().min(limit / 2)
    }

    /// Waits until `bytes` are free; the caller must set a timeout. More than the limit is granted when nothing else
    /// is in use.
    pub(super) async fn acquire(&self, bytes: u64) -> MemoryPermit {
        let _first = self.0.queue.lock().await;
        loop {
            match self.take(bytes, self.permit_limit().max(bytes)) {
                Some(permit) => return permit,
                None => self.0.released.notified().await,
            }
        }
    }

    /// Takes `bytes` for reading ahead, if half of the budget stays free. Uploads cannot work without memory, so
    /// downloads that their clients have paused must not hold all of it.
    pub(super) fn try_acquire_spare(&self, bytes: u64) -> Option<MemoryPermit> {
        self.take(bytes, self.permit_limit() / 2)
    }

    /// Takes `bytes` if they are free, even if others are waiting.
    pub(super) fn try_acquire(&self, bytes: u64) -> Option<MemoryPermit> {
        self.take(bytes, self.permit_limit())
    }

    /// Returns whether an upload or download is waiting for memory.
    pub(super) fn is_contended(&self) -> bool {
        self.0.queue.try_lock().is_err()
    }

    fn take(&self, bytes: u64, limit: u64) -> Option<MemoryPermit> {
        let add = |used: u64| used.checked_add(bytes).filter(|total| *total <= limit);
        self.0.used.try_update(Ordering::SeqCst, Ordering::SeqCst, add).ok()?;
        let shared = self.0.clone();
        Some(MemoryPermit { shared, bytes })
    }
}

impl MemoryPermit {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Moves up to `bytes` to a new permit.
    pub(super) fn split(&mut self, bytes: u64) -> Self {
        let shared = self.shared.clone();
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { shared, bytes }
    }

    /// Takes over the bytes of `other`.
    pub(super) fn merge(&mut self, other: Option<Self>) {
        self.bytes += other.map_or(0, |mut other| std::mem::take(&mut other.bytes));
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.shared.used.fetch_sub(self.bytes, Ordering::SeqCst);
        self.shared.released.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn waiters_are_served_in_order_even_if_one_needs_more_than_the_limit() {
        let budget = MemoryBudget::new(10);
        let held = budget.try_acquire(6);
        let mut large = pin!(budget.acquire(20));
        let mut small = pin!(budget.acquire(1));
        assert!(!budget.is_contended());
        assert!(large.as_mut().now_or_never().is_none() && small.as_mut().now_or_never().is_none());
        assert!(budget.is_contended());
        drop(held);
        let large = large.now_or_never().unwrap();
        assert!(small.as_mut().now_or_never().is_none());
        drop(large);
        assert!(small.now_or_never().is_some() && !budget.is_contended());
    }

    #[test]
    fn received_bytes_leave_at_least_half_for_permits() {
        for (received, available, is_low) in [(0, 80, false), (19, 61, false), (20, 60, true), (500, 40, true)] {
            let budget = MemoryBudget::new(80);
            budget.add_received(received);
            assert_eq!(budget.is_low(), is_low);
            assert!(budget.try_acquire(available + 1).is_none());
            assert!(budget.try_acquire(available).is_some_and(|_held| budget.is_low()));
        }
    }

    proptest! {
        #[test]
        fn permits_add_up_to_the_bytes_in_use(actions in prop::collection::vec((0..4, 0..60_u64), 0..50)) {
            let budget = MemoryBudget::new(100);
            let mut permits = Vec::<MemoryPermit>::new();
            for (action, bytes) in actions {
                match (action, permits.pop()) {
                    (0, Some(mut permit)) => permits.extend([permit.split(bytes), permit]),
                    (1, Some(mut permit)) => {
                        permit.merge(permits.pop());
                        permits.push(permit);
                    }
                    (2, _) => {}
                    (_, permit) => permits.extend(permit.into_iter().chain(budget.try_acquire(bytes))),
                }
                prop_assert_eq!(budget.used(), permits.iter().map(MemoryPermit::bytes).sum::<u64>());
                prop_assert!(budget.used() <= 100);
            }
        }
    }
}
