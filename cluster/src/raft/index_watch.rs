//! An awaitable value, used for the published log index.
//!
//! Works on any runtime and wakes waiters in FIFO order, which keeps simulation runs deterministic.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::{Mutex, MutexGuard};

/// A shared `u64` that tasks can wait on. Clones share the same value.
#[derive(Clone, Default)]
pub struct IndexWatch(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    value: u64,
    /// Wakers keyed by waiter ID. IDs increase in order of arrival.
    wakers: BTreeMap<u64, Waker>,
    last_waiter_id: u64,
}

/// Registration of one waiter. Dropping it removes the waker, so a cancelled wait leaks nothing.
struct WaiterGuard<'a> {
    watch: &'a IndexWatch,
    id: Option<u64>,
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        // Drop the waker only after releasing the lock, because it may hold the last reference to a task.
        let _waker = self.id.and_then(|id| self.watch.lock().wakers.remove(&id));
    }
}

impl IndexWatch {
    /// Creates a watch with the initial `value`.
    pub fn new(value: u64) -> Self {
        let watch = Self::default();
        watch.lock().value = value;
        watch
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.lock().value
    }

    /// Sets the value and wakes all waiters if it changed.
    pub fn set(&self, value: u64) {
        let wakers = {
            let mut state = self.lock();
            if state.value == value {
                return;
            }
            state.value = value;
            std::mem::take(&mut state.wakers)
        };
        wakers.into_values().for_each(Waker::wake);
    }

    /// Waits until the value satisfies `predicate` and returns that value.
    pub async fn wait_for(&self, predicate: impl Fn(u64) -> bool) -> u64 {
        let mut guard = WaiterGuard { watch: self, id: None };
        poll_fn(|context| {
            let mut state = self.lock();
            if predicate(state.value) {
                return Poll::Ready(state.value);
            }
            state.last_waiter_id += 1;
            let id = *guard.id.get_or_insert(state.last_waiter_id);
            let previous = state.wakers.insert(id, context.waker().clone());
            drop(state);
            drop(previous);
            Poll::Pending
        })
        .await
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn cancelled_wait_removes_waker() {
        let watch = IndexWatch::new(1);
        assert_eq!(watch.wait_for(|value| value > 0).now_or_never(), Some(1));
        for _ in 0..3 {
            assert_eq!(watch.wait_for(|value| value > 1).now_or_never(), None);
        }
        assert!(watch.lock().wakers.is_empty());
    }
}
