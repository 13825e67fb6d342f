//! Measures the round trip to each member, and schedules heartbeats and elections.
//!
//! openraft fixes its timers at startup, and uses its heartbeat interval as the timeout of a heartbeat. Values that
//! suit distant datacenters would make a failover on a LAN take several seconds. openraft therefore gets timers that
//! are long enough for [`MAX_ROUND_TRIP`], and this module triggers heartbeats and elections earlier.
//!
//! Only availability depends on these timers. Writes and linearizable reads are always confirmed by a quorum.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, Instant};
use serde::Serialize;

use super::types::TypeConfig;
use super::{Core, Role};
use crate::limits::{MAX_ROUND_TRIP, ROUND_TRIP_SAMPLES};
use crate::{NodeId, StateMachine};

/// This node's link to another member. Every node probes every other member at each state check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct PeerLink {
    /// Set if the member responded to the last probe.
    pub reachable: bool,
    /// Median duration of the last successful probes, or `None` if there was none.
    pub round_trip: Option<Duration>,
}

/// Recent probe results for each other member.
#[derive(Debug, Default)]
pub(super) struct PeerLinks(BTreeMap<NodeId, Probes>);

#[derive(Debug, Default)]
struct Probes {
    link: PeerLink,
    samples: VecDeque<Duration>,
    /// The last applied index that the member reported.
    applied: u64,
}

impl PeerLinks {
    /// Records the duration of a probe, or `None` if it failed.
    pub(super) fn record(&mut self, peer: NodeId, elapsed: Option<Duration>) {
        let Probes { link, samples, .. } = self.0.entry(peer).or_default();
        link.reachable = elapsed.is_some();
        samples.extend(elapsed);
        if samples.len() > ROUND_TRIP_SAMPLES {
            samples.pop_front();
        }
        // The median ignores a single probe that had to open a connection.
        let mut sorted = Vec::from(samples.clone());
        sorted.sort_unstable();
        link.round_trip = sorted.get(sorted.len().saturating_sub(1) / 2).copied();
    }

    /// Records the last applied index that `peer` reported.
    pub(super) fn record_applied(&mut self, peer: NodeId, index: u64) {
        self.0.entry(peer).or_default().applied = index;
    }

    /// Returns the last applied index that `peer` reported, or 0.
    pub(super) fn applied(&self, peer: NodeId) -> u64 {
        self.0.get(&peer).map_or(0, |probes| probes.applied)
    }

    /// Discards the results of nodes that are no longer members.
    pub(super) fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.0.retain(|peer, _| is_member(peer));
    }
}

impl<RT: AsyncRuntime, M: StateMachine> Core<RT, M> {
    /// Returns the link to `peer`, or `None` if it has not been probed yet.
    pub fn link(&self, peer: NodeId) -> Option<PeerLink> {
        self.inner.links.lock().0.get(&peer).map(|probes| probes.link)
    }

    /// Returns the longest measured round trip to one of `peers`, or zero. It is capped at [`MAX_ROUND_TRIP`], so that
    /// an overloaded peer cannot extend timeouts further.
    pub fn longest_round_trip(&self, peers: impl IntoIterator<Item = NodeId>) -> Duration {
        let measured = peers.into_iter().filter_map(|peer| self.link(peer)?.round_trip);
        measured.max().unwrap_or_default().min(MAX_ROUND_TRIP)
    }

    /// Returns how long this node counts as in contact with `peers` after the last heartbeat.
    ///
    /// One heartbeat per member is in flight at a time, so the last acknowledged one can be two round trips old.
    pub(super) fn contact_timeout(&self, peers: impl IntoIterator<Item = NodeId>) -> Duration {
        let config = &self.inner.config;
        (config.heartbeat * 6 + self.longest_round_trip(peers) * 2).min(config.max_election_timeout())
    }

    /// Sends heartbeats while this node is the leader, and starts an election when its leader falls silent.
    ///
    /// A follower waits for the leader lease plus its round trip to the leader, so the voters near the old leader are
    /// the first candidates. openraft's own timer covers the other cases, such as an election without a winner.
    pub(super) async fn run_timers(self) {
        let weak = Arc::downgrade(&self.inner);
        let config = self.inner.config.clone();
        drop(self);

        let started = TypeConfig::<RT>::now();
        let mut next_election = started;
        loop {
            TypeConfig::<RT>::sleep(config.heartbeat).await;

            // Hold only a weak reference while sleeping, so that a stopped node releases its files immediately.
            let Some(inner) = weak.upgrade() else { return };
            let core = Self { inner };
            let status = core.status();

            let triggered = match (status.role, status.leader) {
                (Role::Stopped, _) => return,
                (Role::Leader, _) => core.inner.raft.trigger().heartbeat().await,
                (Role::Follower, Some(leader)) => {
                    let silence = core.inner.last_leader_contact.lock().unwrap_or(started).elapsed();
                    let timeout = config.max_election_timeout() + core.longest_round_trip([leader]);
                    let now = TypeConfig::<RT>::now();
                    if silence < timeout || now < next_election {
                        continue;
                    }
                    // A new pre-vote discards the responses to the previous one, so give those time to arrive.
                    next_election = now + config.heartbeat + core.longest_round_trip(status.voters) * 2;
                    core.inner.raft.trigger().elect(true).await
                }
                _ => continue,
            };

            if triggered.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_ignores_one_slow_probe_and_follows_lasting_change() {
        let mut links = PeerLinks::default();
        for (probe, expected) in [
            (None, None),
            (Some(30), Some(30)),
            (Some(10), Some(10)),
            (Some(10), Some(10)),
            (Some(250), Some(10)),
            (None, Some(10)),
            (Some(250), Some(250)),
        ] {
            links.record(NodeId(2), probe.map(Duration::from_millis));
            let link = PeerLink {
                reachable: probe.is_some(),
                round_trip: expected.map(Duration::from_millis),
            };
            assert_eq!(links.0[&NodeId(2)].link, link, "after {probe:?}");
        }
    }
}
