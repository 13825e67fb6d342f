//! Logs once when a peer becomes unreachable, and once when it responds again.
//!
//! Raft retries a failed peer ten times per second, so individual failures are not logged.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::NodeId;
use crate::raft::{CallError, Peer};

/// How long calls must keep failing before the peer is reported. One late heartbeat is not an outage.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The current outage of each peer whose latest call failed.
#[derive(Default)]
pub(super) struct PeerLog(Mutex<BTreeMap<NodeId, Outage>>);

struct Outage {
    started: Instant,
    logged: bool,
}

/// A change in a peer's state that should be logged.
#[derive(Debug, PartialEq, Eq)]
enum Transition {
    Down,
    Up { downtime: Duration },
}

impl PeerLog {
    /// Records the result of a Raft call to `peer`.
    pub(super) fn record<T>(&self, peer: &Peer, result: &Result<T, CallError>) {
        let node = &peer.record.name;
        match (self.update(peer.id, result.is_ok(), Instant::now()), result) {
            (Some(Transition::Down), Err(CallError::Unreachable(error) | CallError::Broken(error))) => {
                tracing::warn!(%node, error, "peer unreachable");
            }
            (Some(Transition::Up { downtime }), _) => {
                tracing::info!(%node, downtime = %format_args!("{}s", downtime.as_secs()), "peer reachable again");
            }
            _ => {}
        }
    }

    fn update(&self, node: NodeId, responded: bool, now: Instant) -> Option<Transition> {
        let mut outages = self.0.lock();
        if responded {
            let outage = outages.remove(&node).filter(|outage| outage.logged)?;
            let downtime = now - outage.started;
            return Some(Transition::Up { downtime });
        }
        let outage = outages.entry(node).or_insert(Outage {
            started: now,
            logged: false,
        });
        if outage.logged || now - outage.started < GRACE_PERIOD {
            return None;
        }
        outage.logged = true;
        Some(Transition::Down)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_each_outage_once_and_ignores_brief_failures() {
        let log = PeerLog::default();
        let start = Instant::now();
        let downtime = Duration::from_secs(8);
        for (millis, node, responded, expected) in [
            (0, 2, false, None),
            (900, 2, true, None),
            (1_000, 2, false, None),
            (1_900, 2, false, None),
            (2_000, 2, false, Some(Transition::Down)),
            (2_000, 3, true, None),
            (8_000, 2, false, None),
            (9_000, 2, true, Some(Transition::Up { downtime })),
            (9_100, 2, true, None),
        ] {
            let now = start + Duration::from_millis(millis);
            assert_eq!(log.update(NodeId(node), responded, now), expected, "at {millis} ms");
        }
    }
}
