//! The requests of one channel that run side by side, and what each of them touches.
//!
//! Which request waits for which is left to `state`; what a request does, to `operations`.

use std::future::{Future, pending};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::state::Footprint;

/// Requests under their tokens; each ends with a `T`.
pub(super) struct Running<T> {
    /// With one more that never ends. Once the set has polled all that it holds, it wakes its own task, for which the
    /// runtime wakes another thread: so it would for each request of a client that sends one at a time.
    requests: FuturesUnordered<BoxFuture<'static, (u64, T)>>,
    footprints: Vec<(u64, Footprint)>,
}

impl<T: Send + 'static> Running<T> {
    /// Nothing runs.
    pub(super) fn new() -> Self {
        Self {
            requests: FuturesUnordered::from_iter([pending().boxed()]),
            footprints: Vec::new(),
        }
    }

    /// How many run.
    pub(super) fn count(&self) -> usize {
        self.footprints.len()
    }

    /// Whether a request with this footprint has to wait for one of them.
    pub(super) fn holds_up(&self, footprint: Footprint) -> bool {
        self.footprints.iter().any(|(_, other)| footprint.waits_for(*other))
    }

    /// One more. They begin in the order in which they were added, and go on while [`next`](Self::next) is polled.
    pub(super) fn add(&mut self, token: u64, footprint: Footprint, request: impl Future<Output = T> + Send + 'static) {
        self.footprints.push((token, footprint));
        self.requests.push(request.map(move |done| (token, done)).boxed());
    }

    /// The next that ends, with its token; `None`: nothing runs. Who stops waiting loses nothing.
    pub(super) async fn next(&mut self) -> Option<(u64, T)> {
        if self.footprints.is_empty() {
            return None;
        }
        let (token, done) = self.requests.next().await?;
        self.footprints.retain(|(other, _)| *other != token);
        Some((token, done))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Poll, Wake, Waker};

    use super::*;
    use crate::sftp::wire::Request;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_request_that_waits_for_its_storage_wakes_its_task_only_with_the_answer() {
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(wakes.clone());
        let poll = |running: &mut Running<_>| std::pin::pin!(running.next()).poll(&mut Context::from_waker(&waker));
        let mut running = Running::new();
        let mut woken = Vec::new();
        for token in 0..4 {
            let (answer, answered) = tokio::sync::oneshot::channel();
            running.add(token, Footprint::of(&Request::Unknown, |_| false), answered);
            assert_eq!(poll(&mut running), Poll::Pending);
            let before = wakes.0.swap(0, Ordering::Relaxed);
            answer.send("done").unwrap();
            woken.push((before, wakes.0.swap(0, Ordering::Relaxed)));
            assert_eq!(poll(&mut running), Poll::Ready(Some((token, Ok("done")))));
            assert_eq!(poll(&mut running), Poll::Ready(None));
        }
        // Along with the first, the one that never ends is polled too.
        assert_eq!(woken[1..], [(0, 1); 3]);
    }
}
