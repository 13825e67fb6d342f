//! Cluster events are recorded in the journal of each node that observes them.

use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::{Cluster, concurrent_guard, eventually, limits};

/// Waits for an event with the given name and fields in the journal of node `index`, and returns it.
#[track_caller]
fn wait_for_event(cluster: &Cluster, index: usize, name: &str, fields: &Value) -> Value {
    let is_match = |event: &Value| {
        let mut fields = fields.as_object().unwrap().iter();
        event["event"] == name && fields.all(|(key, value)| event[key] == *value)
    };
    let description = format!("`{name}` with {fields} in the journal of n{}", index + 1);
    eventually(&description, limits::START, || {
        let events = read_journal(cluster, index);
        let found = events.iter().find(|event| is_match(event)).cloned();
        found.ok_or_else(|| format!("{events:?}"))
    })
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn membership_leader_and_quorum_changes_are_journaled() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    wait_for_event(&cluster, 0, "leader-changed", &json!({"number": 73, "leader": "n1"}));
    for (target, id) in [("n2", 2), ("n3", 3)] {
        let admitted = wait_for_event(&cluster, 0, "node-admitted", &json!({"number": 70, "target_id": id}));
        assert_eq!(admitted["target"], target);
        wait_for_event(&cluster, 0, "node-promoted", &json!({"number": 71, "target": target}));
    }
    wait_for_event(&cluster, 1, "node-admitted", &json!({"target": "n3"}));

    let mut duplicate = cluster.next_node();
    duplicate.name = "n2".to_owned();
    cluster.run_join(&duplicate, &cluster.join_token(0)).assert_failed();
    let rejected = wait_for_event(&cluster, 0, "join-rejected", &json!({"number": 76, "name": "n2"}));
    assert!(
        rejected["reason"].as_str().unwrap().contains("has this name"),
        "{rejected}"
    );
    assert!(rejected["peer"].as_str().unwrap().starts_with("127."), "{rejected}");

    let old_leader = cluster.leader(0);
    cluster.nodes[old_leader].kill();
    let other = (old_leader + 1) % 3;
    let last = (old_leader + 2) % 3;
    let new_leader = eventually("another leader", limits::START, || {
        let leader = cluster.leader(last);
        (leader != old_leader)
            .then_some(leader)
            .ok_or_else(|| "the leader has not changed".to_owned())
    });
    let new_leader = json!({"leader": cluster.nodes[new_leader].name});
    for index in [other, last] {
        wait_for_event(&cluster, index, "leader-changed", &new_leader);
        let line = format!("leader changed leader={} term=", new_leader["leader"].as_str().unwrap());
        assert!(cluster.nodes[index].log_text().contains(&line), "{line}");
    }
    cluster.nodes[other].kill();
    wait_for_event(&cluster, last, "quorum-lost", &json!({"number": 74}));
    std::thread::sleep(Duration::from_secs(1));
    cluster.nodes[other].start();
    let regained = wait_for_event(&cluster, last, "quorum-regained", &json!({"number": 75}));
    assert!(regained["duration_ms"].as_u64().unwrap() >= 1_000, "{regained}");
    let log = cluster.nodes[last].log_text();
    assert!(log.contains("quorum lost") && log.contains("quorum regained"), "{log}");

    cluster.wait_ready(other);
    let removed = &cluster.nodes[old_leader].name;
    cluster.cli(last, &["node", "remove", removed], b"").assert_ok();
    wait_for_event(&cluster, last, "node-left", &json!({"number": 72, "target": removed}));
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn peer_outage_is_logged_once() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let leader = cluster.leader(0);
    let peer = &cluster.nodes[(leader + 1) % 3];
    let offset = cluster.nodes[leader].log_text().len();
    let log = || cluster.nodes[leader].log_text().split_off(offset);
    let wait_for_line = |message: &str| {
        let line = format!("{message} node={}", peer.name);
        eventually(&line, limits::START, || {
            log().contains(&line).then_some(()).ok_or_else(log)
        });
        line
    };

    peer.kill();
    let down = wait_for_line("peer unreachable");
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(log().matches(&down).count(), 1, "{}", log());
    let target = json!({"target": peer.name});
    let observer = (leader + 2) % 3;
    wait_for_event(&cluster, observer, "peer-down", &target);
    peer.start();
    wait_for_line("peer reachable again");
    wait_for_event(&cluster, observer, "peer-up", &target);
    assert!(!log().contains("openraft"), "{}", log());
}
