//! Whether a peer is known to be out of reach: by the newest connection to it, and not by the late end of an older one.

use std::sync::atomic::{AtomicU64, Ordering};

/// What is known of the connections to one peer on one lane.
#[derive(Default)]
pub(super) struct Reach {
    /// The number of the newest; 0: there was none.
    newest: AtomicU64,
    /// The newest that has ended.
    ended: AtomicU64,
}

impl Reach {
    /// There is a new connection; gives its number.
    pub(super) fn begun(&self) -> u64 {
        self.newest.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// The connection with this number has ended.
    pub(super) fn ended(&self, number: u64) {
        self.ended.fetch_max(number, Ordering::Relaxed);
    }

    /// No connection could be made, which is only tried where there is none.
    pub(super) fn failed(&self) {
        // Where there never was one, this counts as one that has ended.
        let newest = self.newest.fetch_max(1, Ordering::Relaxed).max(1);
        self.ended(newest);
    }

    /// There was a connection or an attempt, and there is none now.
    pub(super) fn is_down(&self) -> bool {
        let ended = self.ended.load(Ordering::Relaxed);
        ended > 0 && ended >= self.newest.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_late_end_of_an_older_connection_says_nothing_of_the_newer() {
        let reach = Reach::default();
        assert!(!reach.is_down(), "nothing is known");
        reach.failed();
        assert!(reach.is_down());
        let (older, newer) = (reach.begun(), reach.begun());
        reach.ended(older);
        assert!(!reach.is_down());
        reach.ended(newer);
        assert!(reach.is_down());
        reach.begun();
        assert!(!reach.is_down());
        reach.failed();
        assert!(reach.is_down());
    }
}
