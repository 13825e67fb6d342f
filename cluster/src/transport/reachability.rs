//! Tracks whether a peer is known to be unreachable.
//!
//! Only the newest connection counts, so an older connection that closes late does not mark the peer as down.

use std::sync::atomic::{AtomicU64, Ordering};

/// Connection history for one peer and lane. Each connection has a generation number.
#[derive(Default)]
pub(super) struct Reachability {
    /// Generation of the newest connection, or 0 if there has been none.
    newest: AtomicU64,
    /// Highest generation that has closed.
    last_closed: AtomicU64,
}

impl Reachability {
    /// Records a new connection and returns its generation.
    pub(super) fn record_connected(&self) -> u64 {
        self.newest.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Records that the connection with this generation has closed.
    pub(super) fn record_closed(&self, generation: u64) {
        self.last_closed.fetch_max(generation, Ordering::Relaxed);
    }

    /// Records a failed connection attempt. Attempts are made only while there is no open connection.
    pub(super) fn record_failure(&self) {
        // If there has never been a connection, count this attempt as a closed one.
        let newest = self.newest.fetch_max(1, Ordering::Relaxed).max(1);
        self.record_closed(newest);
    }

    /// Returns whether a connection has been attempted and none is open now.
    pub(super) fn is_down(&self) -> bool {
        let last_closed = self.last_closed.load(Ordering::Relaxed);
        last_closed > 0 && last_closed >= self.newest.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_close_of_older_connection_is_ignored() {
        let reachability = Reachability::default();
        assert!(!reachability.is_down(), "reported as down before any attempt");
        reachability.record_failure();
        assert!(reachability.is_down());
        let older = reachability.record_connected();
        let newer = reachability.record_connected();
        reachability.record_closed(older);
        assert!(!reachability.is_down());
        reachability.record_closed(newer);
        assert!(reachability.is_down());
        reachability.record_connected();
        assert!(!reachability.is_down());
        reachability.record_failure();
        assert!(reachability.is_down());
    }
}
