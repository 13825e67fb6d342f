//! Graceful shutdown of a listener's connections.
//!
//! Each connection is signalled and closes in the way its protocol requires. One that is still open after the deadline
//! and a grace period is dropped. The gentler form, for a drained node, closes only idle connections and has no deadline.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::limits::DRAINED_IDLE_TIMEOUT;

/// The shutdown state of a listener's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// Connections must close once they have been idle for [`DRAINED_IDLE_TIMEOUT`].
    ClosingIdle,
    /// Connections must close by this deadline.
    Draining(Instant),
}

/// Tracks and signals the connections of a listener.
#[derive(Debug)]
pub(super) struct Connections {
    phase: watch::Sender<Phase>,
    /// Has one additional reference for each connection.
    tokens: Arc<()>,
}

impl Connections {
    pub(super) fn new() -> Self {
        Self {
            phase: watch::Sender::new(Phase::Serving),
            tokens: Arc::default(),
        }
    }

    /// Registers a new connection. It counts as open for as long as it holds the returned [`Drain`].
    pub(super) fn subscribe(&self) -> Drain {
        Drain(self.phase.subscribe())
    }

    /// Returns a token that adds one to [`count`](Self::count) until it is dropped.
    pub(super) fn token(&self) -> Arc<()> {
        self.tokens.clone()
    }

    pub(super) fn count(&self) -> usize {
        Arc::strong_count(&self.tokens) - 1
    }

    /// Starts or stops closing idle connections. Has no effect once a deadline is set.
    pub(super) fn set_closing_idle(&self, enabled: bool) {
        let wanted = if enabled { Phase::ClosingIdle } else { Phase::Serving };
        self.phase.send_if_modified(|phase| {
            !matches!(phase, Phase::Draining(_)) && std::mem::replace(phase, wanted) != wanted
        });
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
        matches!(*self.0.borrow(), Phase::Draining(_))
    }

    /// Returns `true` while idle connections are being closed.
    pub fn is_closing_idle(&self) -> bool {
        *self.0.borrow() == Phase::ClosingIdle
    }

    /// Returns a future that resolves when a connection that has been idle since `last_active` must close.
    pub fn idle_expired(&self, last_active: Instant) -> impl Future<Output = ()> + Send + use<> {
        let mut drain = self.clone();
        async move {
            loop {
                if drain.0.wait_for(|phase| *phase == Phase::ClosingIdle).await.is_err() {
                    std::future::pending::<()>().await;
                }
                sleep_until(last_active + DRAINED_IDLE_TIMEOUT).await;
                if drain.is_closing_idle() {
                    return;
                }
            }
        }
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
    async fn idle_connections_expire_only_while_closing_idle() {
        let connections = Connections::new();
        let drain = connections.subscribe();
        let long_ago = Instant::now() - DRAINED_IDLE_TIMEOUT;
        for enabled in [true, false] {
            connections.set_closing_idle(enabled);
            assert!(!drain.has_started());
            let expired = tokio::time::timeout(GRACE, drain.idle_expired(long_ago)).await;
            assert_eq!(expired.is_ok(), enabled);
        }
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
