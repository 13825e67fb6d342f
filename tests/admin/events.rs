//! What administrators do outside the catalog stands in the journal, with who, from where, and what became of it.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Account, Cluster, Login, among_others, eventually, limits};

/// All events in the journal of node `at`.
pub fn journal(cluster: &Cluster, at: usize) -> Vec<Value> {
    let folder = cluster.nodes[at].data.join("events");
    let mut events = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let text = std::fs::read_to_string(entry.unwrap().path()).unwrap();
        let whole = text.rfind('\n').map_or(0, |end| end + 1);
        events.extend(
            text[..whole]
                .lines()
                .map(|line| serde_json::from_str::<Value>(line).unwrap()),
        );
    }
    events
}

#[track_caller]
fn check(events: &[Value], number: u64, name: &str, outcome: &str, fields: &Value) {
    let found = events.iter().find(|event| {
        let fits = |(key, value): (&String, &Value)| event[key] == *value;
        event["number"] == number && event["outcome"] == outcome && fields.as_object().unwrap().iter().all(fits)
    });
    let found = found.unwrap_or_else(|| panic!("no event {number} {outcome} with {fields}: {events:#?}"));
    assert_eq!(found["event"], name);
    assert_eq!(found["protocol"], "admin", "{found}");
    assert!(
        found["actor"].as_str().is_some_and(|actor| !actor.is_empty()),
        "{found}"
    );
    let from = found["from"].as_str().unwrap();
    let peer = from.parse::<std::net::SocketAddr>().is_ok();
    assert!(peer || from == "local socket", "{found}");
    assert_eq!(found["reason"].is_string(), outcome == "error", "{found}");
}

#[test]
fn what_is_done_outside_the_catalog_is_written_down() {
    let _among = among_others();
    let cluster = Cluster::start(2);
    let api = cluster.api(0);

    let account = Account::create(&cluster);
    account.plant_long("long", 64 << 20);
    let login = Login::new(&cluster, &account, 1);
    let mut reader = login.talk("slow_get.py", json!({"path": "/long"}));
    reader.expect("bytes");
    let session = eventually("a session on the second node", limits::START, || {
        let list = api.get("/api/v1/sessions").ok().json();
        list["sessions"][0]["id"]
            .as_str()
            .map(str::to_owned)
            .ok_or(list.to_string())
    });
    api.ask("POST", &format!("/api/v1/sessions/{session}/close"), &[], b"")
        .unwrap()
        .ok();
    let nobody = "0".repeat(32);
    let missing = api
        .ask("POST", &format!("/api/v1/sessions/{nobody}/close"), &[], b"")
        .unwrap();
    missing.problem(&[404]);

    let token = api.post("/api/v1/join-tokens", &json!({"ttl": "77s"})).ok().json();
    api.ask("POST", "/api/v1/nodes/n2/transfer-leader", &[], b"")
        .unwrap()
        .ok();
    cluster.wait_voters(2);
    api.ask("POST", "/api/v1/nodes/n9/transfer-leader", &[], b"")
        .unwrap()
        .problem(&[404]);
    api.delete("/api/v1/nodes/n9").problem(&[404]);
    api.with_limit(Duration::from_secs(30)).delete("/api/v1/nodes/n2").ok();
    // Its clients have their time, as whenever a node stops.
    eventually("the removed node stops in order", limits::START, || {
        let events = journal(&cluster, 1);
        let mut stopped = events.iter().filter(|event| event["event"] == "node-stopped");
        let is_told = stopped.any(|event| event["reason"].as_str().is_some_and(|why| why.contains("not a member")));
        is_told.then_some(()).ok_or_else(|| format!("{events:?}"))
    });

    let events = journal(&cluster, 0);
    check(
        &events,
        42,
        "join-token-issued",
        "success",
        &json!({"valid_seconds": 77}),
    );
    check(&events, 43, "node-removed", "error", &json!({"target": "n9"}));
    check(&events, 43, "node-removed", "success", &json!({"target": "n2"}));
    check(&events, 44, "leadership-moved", "error", &json!({"target": "n9"}));
    check(&events, 44, "leadership-moved", "success", &json!({"target": "n2"}));
    check(
        &events,
        45,
        "session-close-requested",
        "error",
        &json!({"session": nobody, "target": null}),
    );
    check(
        &events,
        45,
        "session-close-requested",
        "success",
        &json!({"session": session, "target": "n2"}),
    );
    let text = format!("{events:?}");
    assert!(
        !text.contains(token["token"].as_str().unwrap()),
        "a join token stands in the journal"
    );
}
