//! A latch that records why this node must stop. Only the first reason is retained.
//!
//! The `node` module waits on the latch and exits the process.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::{Mutex, MutexGuard};

/// Latch shared by all components that can detect a fatal error. Clones share the same state.
#[derive(Clone, Default)]
pub struct FatalLatch(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    reason: Option<String>,
    wakers: Vec<Waker>,
}

impl FatalLatch {
    /// Raises the latch. If it is already raised, `reason` is only logged.
    ///
    /// `reason` should state the operation, its target, the cause of the failure and the remedy.
    pub fn raise(&self, reason: String) {
        let wakers = {
            let mut state = self.lock();
            if state.reason.is_some() {
                tracing::debug!(%reason, "additional fatal error while stopping");
                return;
            }
            tracing::error!(%reason, "fatal error; this node must stop");
            state.reason = Some(reason);
            std::mem::take(&mut state.wakers)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Returns the reason if the latch is raised.
    pub fn reason(&self) -> Option<String> {
        self.lock().reason.clone()
    }

    /// Waits until the latch is raised and returns the reason.
    pub async fn raised(&self) -> String {
        poll_fn(|context| {
            let mut state = self.lock();
            if let Some(reason) = &state.reason {
                return Poll::Ready(reason.clone());
            }
            if !state.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                state.wakers.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}
