//! Tracks the concurrently running requests of a channel and the resources that each one accesses.

use std::future::{Future, pending};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};

use super::state::Footprint;

/// In-flight requests, identified by sequence number. Each resolves to a `T`.
pub(super) struct InFlightRequests<T> {
    /// Always contains one extra future that never completes. After polling all of its futures, `FuturesUnordered`
    /// wakes its own task, which makes the runtime wake another thread. Without the extra future, this would happen for
    /// every request of a client that sends one at a time.
    requests: FuturesUnordered<BoxFuture<'static, (u64, T)>>,
    footprints: Vec<(u64, Footprint)>,
}

impl<T: Send + 'static> InFlightRequests<T> {
    /// Creates an empty set.
    pub(super) fn new() -> Self {
        Self {
            requests: FuturesUnordered::from_iter([pending().boxed()]),
            footprints: Vec::new(),
        }
    }

    /// Returns the number of in-flight requests.
    pub(super) fn count(&self) -> usize {
        self.footprints.len()
    }

    /// Returns `true` if a request with this footprint must wait for an in-flight request.
    pub(super) fn blocks(&self, footprint: Footprint) -> bool {
        self.footprints.iter().any(|(_, other)| footprint.waits_for(*other))
    }

    /// Returns `true` if a CLOSE, or another request that affects an entire open file, is in flight.
    pub(super) fn contains_change(&self) -> bool {
        self.footprints
            .iter()
            .any(|(_, footprint)| matches!(footprint, Footprint::Change(_)))
    }

    /// Adds a request. Requests start in the order added and make progress only while [`next`](Self::next) is polled.
    pub(super) fn add(&mut self, seq: u64, footprint: Footprint, request: impl Future<Output = T> + Send + 'static) {
        self.footprints.push((seq, footprint));
        self.requests.push(request.map(move |output| (seq, output)).boxed());
    }

    /// Waits for a request to complete and returns its sequence number and output, or `None` if none is in flight.
    ///
    /// This method is cancel safe.
    pub(super) async fn next(&mut self) -> Option<(u64, T)> {
        if self.footprints.is_empty() {
            return None;
        }
        let (seq, output) = self.requests.next().await?;
        self.footprints.retain(|(other, _)| *other != seq);
        Some((seq, output))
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
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn pending_request_wakes_task_only_on_completion() {
        let wakes = Arc::new(WakeCounter::default());
        let waker = Waker::from(wakes.clone());
        let poll = |in_flight: &mut InFlightRequests<_>| {
            std::pin::pin!(in_flight.next()).poll(&mut Context::from_waker(&waker))
        };
        let mut in_flight = InFlightRequests::new();
        let mut woken = Vec::new();
        for seq in 0..4 {
            let (sender, receiver) = tokio::sync::oneshot::channel();
            in_flight.add(seq, Footprint::from_request(&Request::Unknown, |_| false), receiver);
            assert_eq!(poll(&mut in_flight), Poll::Pending);
            let before = wakes.0.swap(0, Ordering::Relaxed);
            sender.send("done").unwrap();
            woken.push((before, wakes.0.swap(0, Ordering::Relaxed)));
            assert_eq!(poll(&mut in_flight), Poll::Ready(Some((seq, Ok("done")))));
            assert_eq!(poll(&mut in_flight), Poll::Ready(None));
        }
        // Skip the first round, in which the never-completing future is polled too.
        assert_eq!(woken[1..], [(0, 1); 3]);
    }
}
