//! Tests that administrative actions outside the catalog are journaled with their actor, source and outcome.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits};

/// Returns all events in the journal of `node`.
pub fn read_journal(cluster: &Cluster, node: usize) -> Vec<Value> {
    let folder = cluster.nodes[node].data_dir.join("events");
    let mut events = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let text = std::fs::read_to_string(entry.unwrap().path()).unwrap();
        let complete_len = text.rfind('\n').map_or(0, |end| end + 1);
        events.extend(
            text[..complete_len]
                .lines()
                .map(|line| serde_json::from_str::<Value>(line).unwrap()),
        );
    }
    events
}

#[track_caller]
fn assert_event(events: &[Value], number: u64, name: &str, outcome: &str, fields: &Value) {
    let found = events.iter().find(|event| {
        let field_matches = |(key, value): (&String, &Value)| event[key] == *value;
        event["number"] == number
            && event["outcome"] == outcome
            && fields.as_object().unwrap().iter().all(field_matches)
    });
    let found = found.unwrap_or_else(|| panic!("no event {number} {outcome} with {fields}: {events:#?}"));
    assert_eq!(found["event"], name);
    assert_eq!(found["protocol"], "admin", "{found}");
    assert!(
        found["actor"].as_str().is_some_and(|actor| !actor.is_empty()),
        "{found}"
    );
    let from = found["from"].as_str().unwrap();
    let is_address = from.parse::<std::net::SocketAddr>().is_ok();
    assert!(is_address || from == "local socket", "{found}");
    assert_eq!(found["reason"].is_string(), outcome == "error", "{found}");
}

#[test]
fn administrative_actions_are_journaled() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let api = cluster.api(0);

    let account = Account::create(&cluster);
    account.write_sparse_file("long", 64 << 20);
    let login = Login::new(&cluster, &account, 1);
    let mut reader = login.spawn_python("slow_get.py", json!({"path": "/long"}));
    reader.expect("bytes");
    let session = eventually("the session on the second node is listed", limits::START, || {
        let list = api.get("/api/v1/sessions").assert_ok().json();
        list["sessions"][0]["id"]
            .as_str()
            .map(str::to_owned)
            .ok_or(list.to_string())
    });
    api.request("POST", &format!("/api/v1/sessions/{session}/close"), &[], b"")
        .unwrap()
        .assert_ok();
    let unknown_id = "0".repeat(32);
    let missing = api
        .request("POST", &format!("/api/v1/sessions/{unknown_id}/close"), &[], b"")
        .unwrap();
    missing.assert_problem(&[404]);

    let token = api
        .post("/api/v1/join-tokens", &json!({"ttl": "77s"}))
        .assert_ok()
        .json();
    api.request("POST", "/api/v1/nodes/n2/transfer-leader", &[], b"")
        .unwrap()
        .assert_ok();
    cluster.wait_voters(2);
    api.request("POST", "/api/v1/nodes/n9/transfer-leader", &[], b"")
        .unwrap()
        .assert_problem(&[404]);
    api.delete("/api/v1/nodes/n9").assert_problem(&[404]);
    api.with_timeout(Duration::from_secs(30))
        .delete("/api/v1/nodes/n2")
        .assert_ok();
    // A removed node drains its clients, as in any other shutdown.
    eventually("the removed node shuts down gracefully", limits::START, || {
        let events = read_journal(&cluster, 1);
        let mut stopped = events.iter().filter(|event| event["event"] == "node-stopped");
        let has_stopped = stopped.any(|event| {
            event["reason"]
                .as_str()
                .is_some_and(|reason| reason.contains("not a member"))
        });
        has_stopped.then_some(()).ok_or_else(|| format!("{events:?}"))
    });

    let events = read_journal(&cluster, 0);
    let issued = json!({"name": token["name"], "ttl_seconds": 77});
    assert_event(&events, 42, "join-token-issued", "success", &issued);
    assert_event(&events, 43, "node-removed", "error", &json!({"target": "n9"}));
    assert_event(&events, 43, "node-removed", "success", &json!({"target": "n2"}));
    assert_event(&events, 44, "leadership-transferred", "error", &json!({"target": "n9"}));
    assert_event(
        &events,
        44,
        "leadership-transferred",
        "success",
        &json!({"target": "n2"}),
    );
    assert_event(
        &events,
        45,
        "session-close-requested",
        "error",
        &json!({"session": unknown_id, "target": null}),
    );
    assert_event(
        &events,
        45,
        "session-close-requested",
        "success",
        &json!({"session": session, "target": "n2"}),
    );
    let text = format!("{events:?}");
    assert!(
        !text.contains(token["token"].as_str().unwrap()),
        "the journal contains a join token"
    );
}
