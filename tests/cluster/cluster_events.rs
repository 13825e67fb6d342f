//! What happens to the cluster stands in the journals of the nodes that saw it.

use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::journal;
use crate::support::{Cluster, among_others, eventually, limits};

/// Waits for an event with these fields in the journal of node `at`.
#[track_caller]
fn told(cluster: &Cluster, at: usize, name: &str, fields: &Value) -> Value {
    let fits = |event: &Value| {
        let mut fields = fields.as_object().unwrap().iter();
        event["event"] == name && fields.all(|(key, value)| event[key] == *value)
    };
    let what = format!("`{name}` with {fields} in the journal of n{}", at + 1);
    eventually(&what, limits::START, || {
        let events = journal(cluster, at);
        let found = events.iter().find(|event| fits(event)).cloned();
        found.ok_or_else(|| format!("{events:?}"))
    })
}

#[test]
fn who_comes_who_leads_and_a_lost_quorum_are_events_on_the_nodes_that_see_them() {
    let _among = among_others();
    let cluster = Cluster::start(3);
    told(&cluster, 0, "leader-changed", &json!({"number": 73, "leader": "n1"}));
    for (target, id) in [("n2", 2), ("n3", 3)] {
        let admitted = told(&cluster, 0, "node-admitted", &json!({"number": 70, "target_id": id}));
        assert_eq!(admitted["target"], target);
        told(&cluster, 0, "node-promoted", &json!({"number": 71, "target": target}));
    }
    told(&cluster, 1, "node-admitted", &json!({"target": "n3"}));

    let mut twin = cluster.next_node();
    twin.name = "n2".to_owned();
    cluster.run_join(&twin, &cluster.join_token(0)).refused();
    let refused = told(&cluster, 0, "join-refused", &json!({"number": 76, "name": "n2"}));
    assert!(
        refused["reason"].as_str().unwrap().contains("has this name"),
        "{refused}"
    );
    assert!(refused["peer"].as_str().unwrap().starts_with("127."), "{refused}");

    let lost = cluster.leader(0);
    cluster.nodes[lost].kill();
    let (other, last) = ((lost + 1) % 3, (lost + 2) % 3);
    let next = eventually("another leader", limits::START, || {
        let leader = cluster.leader(last);
        (leader != lost)
            .then_some(leader)
            .ok_or_else(|| "the old one".to_owned())
    });
    let next = json!({"leader": cluster.nodes[next].name});
    for at in [other, last] {
        told(&cluster, at, "leader-changed", &next);
    }
    cluster.nodes[other].kill();
    told(&cluster, last, "quorum-lost", &json!({"number": 74}));
    std::thread::sleep(Duration::from_secs(1));
    cluster.nodes[other].start();
    let regained = told(&cluster, last, "quorum-regained", &json!({"number": 75}));
    assert!(regained["millis"].as_u64().unwrap() >= 2_000, "{regained}");

    cluster.wait_ready(other);
    let gone = &cluster.nodes[lost].name;
    cluster.cli(last, &["node", "remove", gone], b"").ok();
    told(&cluster, last, "node-left", &json!({"number": 72, "target": gone}));
    cluster.no_panics();
}
