//! Journals cluster changes as this node observes them: members joining, changing roles and leaving, leader changes,
//! peer outages and quorum loss.
//!
//! Administrator requests are recorded by the admin API. A rejected join is recorded by the node that received it.

use std::collections::BTreeMap;

use argosy_cluster::{ClusterStatus, Member, NodeHealth, NodeId};
use argosy_events::Event;
use argosy_model::health::NodeFailure;
use tokio::time::Instant;

use crate::components::Components;
use crate::limits;

/// Polls the cluster status every [`limits::CLUSTER_EVENT_POLL_INTERVAL`].
///
/// The baseline is the membership at the time the first revision is enforced. Changes made while this node was down are
/// in the other nodes' journals.
///
/// Also publishes the problems of this node's replica and storages, for the report that other members request.
pub async fn record(mut cx: Components) {
    let _ = cx.enforced.wait_for(|enforced| enforced.revision > 0).await;
    let Components { node, vfs, probes, .. } = &cx;
    let mut tracker = StatusTracker::new(Instant::now(), &node.status());

    loop {
        let status = node.status();
        let mut current = replica_problems(&status.health);

        for storage in vfs.unhealthy_storages() {
            // The outage of a partner's server or bucket is not a problem of this node, unless the storage is required. Neither is a
            // storage that nothing uses.
            let view = node.view();
            let spec = view.storages.get(&storage).map(|storage| &storage.spec);
            if spec.is_some_and(|spec| spec.required || (!spec.is_remote() && spec.partner.is_none()))
                && view.uses_storage(&storage)
            {
                let cause = probes.problem(&storage);
                let cause = cause.as_deref().unwrap_or("the node's log has the cause");
                current.push(NodeFailure {
                    subject: Some(format!("storage/{storage}")),
                    reason: format!("unhealthy: {cause}"),
                });
            }
        }

        cx.replica_problems.send_replace(current);

        for event in tracker.update(Instant::now(), &status) {
            log(&event);
            node.journal.record(event);
        }

        tokio::time::sleep(limits::CLUSTER_EVENT_POLL_INTERVAL).await;
    }
}

/// Repeats changes of the leader and the quorum in the node's log, where the cluster already reports members and peers.
fn log(event: &Event) {
    match event {
        Event::LeaderChanged { leader, term } => tracing::info!(%leader, term, "leader changed"),
        Event::QuorumLost => tracing::warn!("quorum lost; this node cannot commit changes"),
        Event::QuorumRegained { duration_ms } => tracing::info!(duration_ms, "quorum regained"),
        _ => {}
    }
}

fn replica_problems(health: &NodeHealth) -> Vec<NodeFailure> {
    let diverged = "node states have diverged and none has a majority; changes are blocked";
    let problems = [
        health.not_ready.as_deref(),
        health.no_majority.then_some(diverged),
        health.low_space.then_some("the data directory is low on space"),
    ];
    problems
        .into_iter()
        .flatten()
        .map(str::to_owned)
        .map(NodeFailure::general)
        .collect()
}

/// The cluster state as last recorded in the journal.
struct StatusTracker {
    members: BTreeMap<NodeId, Member>,
    /// The leader and its term.
    leader: Option<(NodeId, u64)>,
    last_quorum_contact: Instant,
    quorum_lost: bool,
    outages: BTreeMap<NodeId, Outage>,
}

/// A period in which another node does not respond.
struct Outage {
    since: Instant,
    recorded: bool,
}

impl StatusTracker {
    fn new(now: Instant, status: &ClusterStatus) -> Self {
        Self {
            members: status.members.clone(),
            leader: None,
            last_quorum_contact: now,
            quorum_lost: false,
            outages: BTreeMap::new(),
        }
    }

    /// Returns the events for everything that changed since the last call.
    fn update(&mut self, now: Instant, status: &ClusterStatus) -> Vec<Event> {
        let mut events = self.update_members(&status.members);
        events.extend(self.update_outages(now, status));

        let leader = status.leader.map(|leader| (leader, status.term));
        if let Some((id, term)) = leader
            && leader != self.leader
        {
            self.leader = leader;
            let member = status.members.get(&id);
            events.push(Event::LeaderChanged {
                leader: member.map_or_else(|| id.to_string(), |member| member.name.clone()),
                term,
            });
        }

        let since_quorum = now.saturating_duration_since(self.last_quorum_contact);
        let round_trip = status.peers.values().filter_map(|link| link.round_trip).max();
        let threshold = limits::QUORUM_LOSS_THRESHOLD + round_trip.unwrap_or_default() * limits::ELECTION_ROUND_TRIPS;
        if status.quorum {
            if std::mem::take(&mut self.quorum_lost) {
                let duration_ms = u64::try_from(since_quorum.as_millis()).unwrap_or(u64::MAX);
                events.push(Event::QuorumRegained { duration_ms });
            }
            self.last_quorum_contact = now;
        } else if since_quorum >= threshold && !self.quorum_lost {
            self.quorum_lost = true;
            events.push(Event::QuorumLost);
        }

        events
    }

    fn update_outages(&mut self, now: Instant, status: &ClusterStatus) -> Vec<Event> {
        self.outages.retain(|id, _| status.members.contains_key(id));

        let mut events = Vec::new();
        for (id, link) in &status.peers {
            let Some(member) = status.members.get(id) else { continue };
            let target = member.name.clone();
            let target_id = id.0;

            if !link.reachable {
                let outage = self.outages.entry(*id).or_insert(Outage {
                    since: now,
                    recorded: false,
                });
                if !outage.recorded && now.saturating_duration_since(outage.since) >= limits::PEER_DOWN_THRESHOLD {
                    outage.recorded = true;
                    events.push(Event::PeerDown { target, target_id });
                }
            } else if let Some(outage) = self.outages.remove(id).filter(|outage| outage.recorded) {
                let duration = now.saturating_duration_since(outage.since);
                let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
                events.push(Event::PeerUp {
                    target,
                    target_id,
                    duration_ms,
                });
            }
        }

        events
    }

    fn update_members(&mut self, members: &BTreeMap<NodeId, Member>) -> Vec<Event> {
        let mut events = Vec::new();
        for (id, member) in members {
            let target = member.name.clone();
            let target_id = id.0;
            let before = self.members.get(id);

            if before.is_none() {
                events.push(Event::NodeAdmitted {
                    target: target.clone(),
                    target_id,
                    address: member.peer_address.to_string(),
                });
            }

            if member.voter && !before.is_some_and(|before| before.voter) {
                events.push(Event::NodePromoted { target, target_id });
            } else if member.permanent_learner && before.is_some_and(|before| before.voter) {
                events.push(Event::NodeDemoted { target, target_id });
            }
        }

        let removed = self.members.iter().filter(|(id, _)| !members.contains_key(*id));
        events.extend(removed.map(|(id, member)| Event::NodeLeft {
            target: member.name.clone(),
            target_id: id.0,
        }));

        if self.members != *members {
            self.members = members.clone();
        }

        events
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use super::*;

    pub fn status(members: &[(u64, bool)], leader: Option<u64>, term: u64, quorum: bool) -> ClusterStatus {
        let member = |(id, voter): &(u64, bool)| {
            let member = Member {
                name: format!("n{id}"),
                peer_address: format!("10.0.0.{id}:7400").parse().unwrap(),
                fingerprint: [0; 32],
                voter: *voter,
                permanent_learner: false,
            };
            (NodeId(*id), member)
        };

        ClusterStatus {
            cluster: String::new(),
            node: NodeId(1),
            role: "follower",
            leader: leader.map(NodeId),
            term,
            committed: 0,
            applied: 0,
            last_log: 0,
            quorum,
            replicated: BTreeMap::new(),
            members: members.iter().map(member).collect(),
            peers: BTreeMap::new(),
            feature_level: 1,
            state_hash: String::new(),
            log_fsyncs: 0,
            log_fsync_seconds: 0.0,
            health: Default::default(),
        }
    }

    #[test]
    fn records_each_peer_outage_once_and_ignores_one_failed_probe() {
        let started = Instant::now();
        let mut status = status(&[(1, true), (2, false)], None, 1, true);
        let mut tracker = StatusTracker::new(started, &status);
        for (second, reachable, expected) in [
            (0, false, None),
            (1, true, None),
            (2, false, None),
            (4, false, Some("peer-down")),
            (60, false, None),
            (61, true, Some("peer-up")),
            (62, true, None),
            (63, false, None),
            (65, false, Some("peer-down")),
        ] {
            status.peers.entry(NodeId(2)).or_default().reachable = reachable;
            let events = tracker.update(started + Duration::from_secs(second), &status);
            let names: Vec<_> = events.iter().map(Event::name).collect();
            assert_eq!(names, Vec::from_iter(expected), "at {second}");
        }
    }

    #[test]
    fn records_each_change_once_and_ignores_brief_election() {
        let started = Instant::now();
        let single = [(1, true)];
        let mut tracker = StatusTracker::new(started, &status(&single, None, 0, false));

        let mut check = |millis: u64, status: ClusterStatus, expected: &[&str]| {
            let events = tracker.update(started + Duration::from_millis(millis), &status);
            let found: Vec<_> = events.iter().map(|event| format!("{event:?}")).collect();
            assert_eq!(found.len(), expected.len(), "at {millis}: {found:?}");
            for (event, expected) in found.iter().zip(expected) {
                assert!(
                    event.starts_with(expected),
                    "at {millis}: got {event}, expected {expected}"
                );
            }
        };

        check(
            0,
            status(&single, Some(1), 1, true),
            &["LeaderChanged { leader: \"n1\", term: 1"],
        );
        check(100, status(&single, Some(1), 1, true), &[]);

        let with_learner = [(1, true), (2, false)];
        check(
            200,
            status(&with_learner, Some(1), 1, true),
            &["NodeAdmitted { target: \"n2\""],
        );

        let both = [(1, true), (2, true)];
        check(300, status(&both, Some(1), 1, true), &["NodePromoted { target: \"n2\""]);
        check(900, status(&both, None, 2, false), &[]);
        check(
            1_200,
            status(&both, Some(2), 2, true),
            &["LeaderChanged { leader: \"n2\", term: 2"],
        );

        check(2_199, status(&both, Some(2), 2, false), &[]);
        check(2_200, status(&both, None, 2, false), &["QuorumLost"]);
        check(9_000, status(&both, None, 2, false), &[]);

        let regained = [
            "LeaderChanged { leader: \"n2\", term: 3",
            "QuorumRegained { duration_ms: 8000 }",
        ];
        check(9_200, status(&both, Some(2), 3, true), &regained);

        check(
            9_300,
            status(&[(2, true)], Some(2), 3, true),
            &["NodeLeft { target: \"n1\""],
        );
    }
}
