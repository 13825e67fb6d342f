//! Graceful shutdown of a listener's connections.
//!
//! Each connection is signalled and closes in the way its protocol requires. One that is still open after the deadline
//! and a grace period is dropped.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The shutdown state of a listener's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// Connections must close by this deadline.
    Draining(Instant),
}

/// Tracks and signals the connections of a listener.
#[derive(Debug)]
pub(super) struct Connections {
    phase: watch::Sender<Phase>,
}

impl Connections {
    pub(super) fn new() -> Self {
        Self {
            phase: watch::Sender::new(Phase::Serving),
        }
    }

    /// Registers a new connection. It counts as open for as long as it holds the returned [`Drain`].
    pub(super) fn subscribe(&self) -> Drain {
        Drain(self.phase.subscribe())
    }

    pub(super) fn count(&self) -> usize {
        self.phase.receiver_count()
    }

    /// Signals all connections to close within `timeout`. A later call can only bring the deadline forward.
    pub(super) fn start_drain(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        self.phase.send_if_modified(|phase| match phase {
            Phase::Draining(earlier) if *earlier <= deadline => false,
            _ => {
                *phase = Phase::Draining(deadline);
                true
            }
        });
    }

    /// Waits until all connections have closed.
    pub(super) async fn closed(&self) {
        self.phase.closed().await;
    }
}

/// The signal by which a listener asks a connection to close.
#[derive(Debug, Clone)]
pub struct Drain(watch::Receiver<Phase>);

impl Drain {
    /// Waits until draining starts and returns the deadline. An idle connection should close immediately, and a busy
    /// one by the deadline.
    pub async fn started(&mut self) -> Instant {
        loop {
            if let Phase::Draining(deadline) = *self.0.borrow_and_update() {
                return deadline;
            }
            if self.0.changed().await.is_err() {
                // The listener was dropped without draining, so its connections have no deadline.
                std::future::pending().await
            }
        }
    }

    /// Returns `true` if draining has started.
    pub fn has_started(&self) -> bool {
        *self.0.borrow() != Phase::Serving
    }

    /// Runs `future` until it completes or until `grace` after the drain deadline. Returns `true` if it completed.
    pub(super) async fn run_until_deadline(mut self, future: impl Future<Output = ()>, grace: Duration) -> bool {
        let expired = async {
            loop {
                let deadline = self.started().await + grace;
                tokio::select! {
                    () = sleep_until(deadline) => return,
                    // A second drain may have brought the deadline forward.
                    changed = self.0.changed() => if changed.is_err() {
                        // The sender was dropped, so the deadline is final.
                        return sleep_until(deadline).await;
                    },
                }
            }
        };
        tokio::select! {
            () = future => true,
            () = expired => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_millis(100);

    #[tokio::test]
    async fn drops_unresponsive_connection_after_grace_period() {
        let connections = Connections::new();
        let unresponsive = tokio::spawn(
            connections
                .subscribe()
                .run_until_deadline(std::future::pending(), GRACE),
        );
        let mut drain = connections.subscribe();
        let cooperative = async move {
            drain.started().await;
        };
        let cooperative = tokio::spawn(connections.subscribe().run_until_deadline(cooperative, GRACE));
        let start = Instant::now();
        connections.start_drain(Duration::from_secs(600));
        assert!(cooperative.await.unwrap());
        assert!(!unresponsive.is_finished());
        connections.start_drain(Duration::from_millis(100));
        connections.start_drain(Duration::from_secs(600));
        connections.closed().await;
        assert!(!unresponsive.await.unwrap());
        let elapsed = start.elapsed();
        assert!(elapsed >= GRACE * 2 && elapsed < Duration::from_secs(60), "{elapsed:?}");
    }

    #[tokio::test]
    async fn connections_outlive_dropped_listener() {
        let connections = Connections::new();
        let drain = connections.subscribe();
        drop(connections);
        assert!(
            drain
                .run_until_deadline(tokio::time::sleep(GRACE), Duration::ZERO)
                .await
        );
    }

    #[tokio::test]
    async fn deadline_still_applies_after_listener_is_dropped() {
        let connections = Connections::new();
        let drain = connections.subscribe();
        connections.start_drain(GRACE);
        drop(connections);
        let unresponsive = tokio::time::sleep(Duration::from_secs(60));
        assert!(!drain.run_until_deadline(unresponsive, GRACE).await);
    }
}
