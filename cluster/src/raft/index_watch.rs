//! The published log index, as something to wait on. Wakes waiters in the order in which they came, on any runtime,
//! so that a simulated run is the same each time.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::{Mutex, MutexGuard};

/// A number that only others' waiting makes interesting. Clones are the same number.
#[derive(Clone, Default)]
pub struct Signal(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    value: u64,
    /// Who waits, by the order in which they came.
    waiting: BTreeMap<u64, Waker>,
    came: u64,
}

/// Somebody's place among those who wait; whoever gives up leaves none behind.
struct Place<'a> {
    signal: &'a Signal,
    number: Option<u64>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // The waker itself is dropped once the lock is free: it may hold the last of a task.
        let _waker = self
            .number
            .and_then(|number| self.signal.lock().waiting.remove(&number));
    }
}

impl Signal {
    /// Begins at `value`.
    pub fn new(value: u64) -> Self {
        let signal = Self::default();
        signal.lock().value = value;
        signal
    }

    /// The number now.
    pub fn get(&self) -> u64 {
        self.lock().value
    }

    /// Sets it, and wakes all who wait when it differs from before.
    pub fn set(&self, value: u64) {
        let waiting = {
            let mut state = self.lock();
            if state.value == value {
                return;
            }
            state.value = value;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_values().for_each(Waker::wake);
    }

    /// Waits until `enough` says so of the number, and gives that number.
    pub async fn until(&self, enough: impl Fn(u64) -> bool) -> u64 {
        let mut place = Place {
            signal: self,
            number: None,
        };
        poll_fn(|context| {
            let mut state = self.lock();
            if enough(state.value) {
                return Poll::Ready(state.value);
            }
            state.came += 1;
            let number = *place.number.get_or_insert(state.came);
            let before = state.waiting.insert(number, context.waker().clone());
            drop(state);
            drop(before);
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
    fn who_gives_up_waiting_is_forgotten() {
        let signal = Signal::new(1);
        assert_eq!(signal.until(|value| value > 0).now_or_never(), Some(1));
        for _ in 0..3 {
            assert_eq!(signal.until(|value| value > 1).now_or_never(), None);
        }
        assert!(signal.lock().waiting.is_empty());
    }
}
