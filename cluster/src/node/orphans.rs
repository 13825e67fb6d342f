//! Tracks orphans: nodes that hold a name but are not members, because a leader failed during their removal or
//! admission.
//!
//! This module records how long the current leader has observed each orphan. `membership` removes them.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::limits;
use crate::NodeId;

/// Orphaned nodes and the time at which this leader first observed each of them.
#[derive(Debug, Default)]
pub(super) struct OrphanTracker(BTreeMap<NodeId, Instant>);

impl OrphanTracker {
    /// Updates the tracker with the current `orphans` and returns one that has been orphaned for at least
    /// [`ORPHAN_TIMEOUT`](limits::ORPHAN_TIMEOUT). If it remains orphaned, it is returned again after the same period.
    pub(super) fn next_expired(&mut self, now: Instant, orphans: &BTreeSet<NodeId>) -> Option<NodeId> {
        self.0.retain(|node, _| orphans.contains(node));
        for node in orphans {
            self.0.entry(*node).or_insert(now);
        }
        let mut entries = self.0.iter_mut();
        let (node, since) =
            entries.find(|(_, since)| now.saturating_duration_since(**since) >= limits::ORPHAN_TIMEOUT)?;
        *since = now;
        Some(*node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn orphan_expires_after_uninterrupted_timeout() {
        let mut tracker = OrphanTracker::default();
        let start = Instant::now();
        let mut check = |seconds: u64, orphans: &[u64], expected: Option<u64>| {
            let orphans = orphans.iter().copied().map(NodeId).collect();
            let found = tracker.next_expired(start + Duration::from_secs(seconds), &orphans);
            assert_eq!(found, expected.map(NodeId), "after {seconds} s");
        };
        check(0, &[2], None);
        check(59, &[2, 3], None);
        check(60, &[2, 3], Some(2));
        check(61, &[2, 3], None);
        check(100, &[2], None);
        check(119, &[2, 3], None);
        check(120, &[2, 3], Some(2));
        check(121, &[], None);
        check(200, &[2, 3], None);
    }
}
