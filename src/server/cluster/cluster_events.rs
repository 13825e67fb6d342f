//! Tells the journal what happens to the cluster as this node sees it: who comes, votes and goes, who leads, whether
//! there is a quorum.
//!
//! What an administrator asked for is recorded by the admin API; a machine that was not let in, where it asked.

use std::collections::BTreeMap;

use argosy_cluster::{Cluster, ClusterStatus, Member, NodeId};
use argosy_events::{Event, Journal};
use argosy_model::catalog::Catalog;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::server::limits;
use crate::server::reconcile::Enforced;

/// Looks every [`limits::HAPPENINGS_LOOK_EVERY`] until `stop` turns true. What happened while this node was down is in
/// the others' journals: here it begins with the members that are known once the first state is `enforced`.
pub async fn record(
    cluster: Cluster<Catalog>,
    journal: Journal,
    mut enforced: watch::Receiver<Enforced>,
    mut stop: watch::Receiver<bool>,
) {
    tokio::select! {
        _ = enforced.wait_for(|enforced| enforced.revision > 0) => {}
        _ = stop.wait_for(|stop| *stop) => return,
    }
    let mut seen = Seen::new(Instant::now(), &cluster.status());
    loop {
        for event in seen.look(Instant::now(), &cluster.status()) {
            journal.record(event);
        }
        tokio::select! {
            () = tokio::time::sleep(limits::HAPPENINGS_LOOK_EVERY) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

/// What the journal knows.
struct Seen {
    members: BTreeMap<NodeId, Member>,
    /// With its term.
    leader: Option<(NodeId, u64)>,
    quorum_heard: Instant,
    quorum_lost: bool,
}

impl Seen {
    fn new(now: Instant, status: &ClusterStatus) -> Self {
        Self {
            members: status.members.clone(),
            leader: None,
            quorum_heard: now,
            quorum_lost: false,
        }
    }

    /// What is new in `status`.
    fn look(&mut self, now: Instant, status: &ClusterStatus) -> Vec<Event> {
        let mut events = self.look_at_members(&status.members);
        let leader = status.leader.map(|leader| (leader, status.term));
        if let Some((id, term)) = leader.filter(|_| leader != self.leader) {
            self.leader = leader;
            let member = status.members.get(&id);
            events.push(Event::LeaderChanged {
                leader: member.map_or_else(|| id.to_string(), |member| member.name.clone()),
                term,
            });
        }
        let missing = now.saturating_duration_since(self.quorum_heard);
        if status.quorum {
            if std::mem::take(&mut self.quorum_lost) {
                let millis = u64::try_from(missing.as_millis()).unwrap_or(u64::MAX);
                events.push(Event::QuorumRegained { millis });
            }
            self.quorum_heard = now;
        } else if missing >= limits::QUORUM_LOST_AFTER && !self.quorum_lost {
            self.quorum_lost = true;
            events.push(Event::QuorumLost);
        }
        events
    }

    fn look_at_members(&mut self, members: &BTreeMap<NodeId, Member>) -> Vec<Event> {
        let mut events = Vec::new();
        for (id, member) in members {
            let (target, target_id) = (member.name.clone(), id.0);
            let before = self.members.get(id);
            if before.is_none() {
                events.push(Event::NodeAdmitted {
                    target: target.clone(),
                    target_id,
                    address: member.peer_address,
                });
            }
            if member.voter && !before.is_some_and(|before| before.voter) {
                events.push(Event::NodePromoted { target, target_id });
            }
        }
        let gone = self.members.iter().filter(|(id, _)| !members.contains_key(*id));
        events.extend(gone.map(|(id, member)| Event::NodeLeft {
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
pub(in crate::server) mod tests {
    use std::time::Duration;

    use super::*;

    pub fn status(members: &[(u64, bool)], leader: Option<u64>, term: u64, quorum: bool) -> ClusterStatus {
        let member = |(id, voter): &(u64, bool)| {
            let member = Member {
                name: format!("n{id}"),
                peer_address: format!("10.0.0.{id}:7400").parse().unwrap(),
                fingerprint: [0; 32],
                voter: *voter,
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
            feature_level: 1,
            state_hash: String::new(),
            log_fsyncs: 0,
            log_fsync_seconds: 0.0,
            standing: Default::default(),
        }
    }

    #[test]
    fn each_change_is_told_once_and_an_election_is_no_lost_quorum() {
        let (begun, one) = (Instant::now(), [(1, true)]);
        let mut seen = Seen::new(begun, &status(&one, None, 0, false));
        let mut check = |millis: u64, status: ClusterStatus, expected: &[&str]| {
            let events = seen.look(begun + Duration::from_millis(millis), &status);
            let told: Vec<_> = events.iter().map(|event| format!("{event:?}")).collect();
            assert_eq!(told.len(), expected.len(), "at {millis}: {told:?}");
            for (told, expected) in told.iter().zip(expected) {
                assert!(told.starts_with(expected), "at {millis}: {told}, not {expected}");
            }
        };
        check(
            0,
            status(&one, Some(1), 1, true),
            &["LeaderChanged { leader: \"n1\", term: 1"],
        );
        check(100, status(&one, Some(1), 1, true), &[]);
        let learns = [(1, true), (2, false)];
        check(
            200,
            status(&learns, Some(1), 1, true),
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
        let back = [
            "LeaderChanged { leader: \"n2\", term: 3",
            "QuorumRegained { millis: 8000 }",
        ];
        check(9_200, status(&both, Some(2), 3, true), &back);
        check(
            9_300,
            status(&[(2, true)], Some(2), 3, true),
            &["NodeLeft { target: \"n1\""],
        );
    }
}
