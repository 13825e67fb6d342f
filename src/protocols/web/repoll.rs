//! Polls a connection again at once when it wakes its own task.
//!
//! hyper passes each chunk of an HTTP/1.1 request body through a channel whose two ends are in the same task. Tokio
//! treats such a wake-up as a yield and wakes another worker thread to take over the task, which costs more than
//! decrypting the chunk.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;

use super::limits::MAX_CONSECUTIVE_POLLS;

/// Polls a future for as long as it is woken while being polled, up to [`MAX_CONSECUTIVE_POLLS`] times.
#[derive(Default)]
pub struct Repoller(Arc<SharedState>);

#[derive(Default)]
struct SharedState(Mutex<State>);

#[derive(Default)]
struct State {
    /// The task to wake. `None` while the future is being polled.
    task: Option<Waker>,
    is_woken: bool,
}

impl Wake for SharedState {
    fn wake(self: Arc<Self>) {
        let task = {
            let mut state = self.0.lock();
            state.is_woken = true;
            state.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }
}

impl Repoller {
    /// Polls `future`, which must be the same in every call.
    pub fn poll<F: Future>(&self, mut future: Pin<&mut F>, context: &mut Context<'_>) -> Poll<F::Output> {
        let waker = Waker::from(self.0.clone());
        let state = &self.0.0;
        for _ in 0..MAX_CONSECUTIVE_POLLS {
            *state.lock() = State::default();
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Poll::Ready(output);
            }
            let mut state = state.lock();
            if !state.is_woken {
                state.task = Some(context.waker().clone());
                return Poll::Pending;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn wakes_the_task_only_at_the_limit_or_after_the_poll() {
        for (own_wakes, expected) in [(0, (1, 0)), (3, (4, 0)), (usize::MAX, (MAX_CONSECUTIVE_POLLS, 1))] {
            let task = Arc::new(Task::default());
            let mut wakers = Vec::new();
            let future = poll_fn(|context| {
                if wakers.len() < own_wakes {
                    context.waker().wake_by_ref();
                }
                wakers.push(context.waker().clone());
                Poll::<()>::Pending
            });
            let waker = Waker::from(task.clone());
            let _ = Repoller::default().poll(pin!(future), &mut Context::from_waker(&waker));
            assert_eq!((wakers.len(), task.0.load(Ordering::Relaxed)), expected);
            wakers[0].wake_by_ref();
            assert_eq!(task.0.load(Ordering::Relaxed), 1);
        }
    }
}
