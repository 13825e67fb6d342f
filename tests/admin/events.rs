//! Tests that administrative actions outside the catalog are journaled with their actor, source and outcome.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, process, shared_cluster};

/// Returns the events in the journal of `node`, oldest first. Only changes to files wait until their event is written.
pub fn read_journal(cluster: &Cluster, node: usize) -> Vec<Value> {
    let folder = cluster.nodes[node].data_dir.join("events");
    let mut events = Vec::new();
    for segment in argosy_events::list_segments(&folder).unwrap() {
        let text = String::from_utf8(segment.read().unwrap()).unwrap();
        let complete_len = text.rfind('\n').map_or(0, |end| end + 1);
        events.extend(
            text[..complete_len]
                .lines()
                .map(|line| serde_json::from_str::<Value>(line).unwrap()),
        );
    }
    events
}

/// Waits until the journal of `node` has an event that matches, and returns all its events.
#[track_caller]
pub fn await_event(cluster: &Cluster, node: usize, is_match: impl Fn(&Value) -> bool) -> Vec<Value> {
    eventually("the event is in the journal", limits::LINE, || {
        let events = read_journal(cluster, node);
        if events.iter().any(&is_match) {
            Ok(events)
        } else {
            Err(format!(
                "the latest are {:?}",
                events.iter().rev().take(20).collect::<Vec<_>>()
            ))
        }
    })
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
    let has_peer = found["peer"]
        .as_str()
        .is_some_and(|peer| peer.parse::<std::net::SocketAddr>().is_ok());
    assert!(has_peer != found["local_user"].is_string(), "{found}");
    assert_eq!(found["reason"].is_string(), outcome == "error", "{found}");
}

#[test]
#[ignore = "full: slow"]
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
    let exit_code = || cluster.nodes[1].process().take().unwrap().wait(limits::START).code();
    assert_eq!(exit_code(), Some(8));
    cluster.nodes[1].start();
    assert_eq!(exit_code(), Some(8), "after a restart");

    let events = await_event(&cluster, 0, |event| {
        event["event"] == "node-removed" && event["target"] == "n2"
    });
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

#[test]
fn logins_have_reason_codes_fingerprints_and_groups() {
    let cluster = shared_cluster();
    let mut account = Account::create(&cluster);
    let group = format!("{}-group", account.name);
    cluster
        .api(0)
        .put(&format!("/api/v1/groups/{group}"), &json!({}))
        .assert_ok();
    account.update(&cluster, 0, json!({"groups": [group]}));
    let mut command = std::process::Command::new("ssh-keygen");
    command.arg("-lf").arg(&account.key);
    let listing = process::run(command, b"").assert_ok().stdout;
    let fingerprint = listing.split(' ').nth(1).unwrap();
    let name = account.name.clone();
    let expect = |event: &str, code: &str, fields: Value| {
        eventually(&format!("{event} with {code} and {fields}"), limits::START, || {
            let mut events = read_journal(&cluster, 0);
            events.retain(|found| found["account"] == name.as_str());
            let is_match = |found: &Value| {
                found["event"] == event
                    && found["reason_code"] == code
                    && found["groups"] == json!([group])
                    && fields
                        .as_object()
                        .unwrap()
                        .iter()
                        .all(|(key, value)| found[key] == *value)
            };
            events
                .iter()
                .any(is_match)
                .then_some(())
                .ok_or_else(|| format!("{events:?}"))
        });
    };

    Login::new(&cluster, &account, 0).sftp("pwd").assert_ok();
    expect(
        "login-accepted",
        "ok",
        json!({"fingerprint": fingerprint, "severity": "info"}),
    );
    expect("session-ended", "ok", json!({"outcome": "success"}));

    let mut guesser = account.clone();
    guesser.password = "wrong".to_owned();
    assert!(!Login::new(&cluster, &guesser, 0).with_password().succeeds());
    expect(
        "login-failed",
        "wrong-password",
        json!({"fingerprint": null, "outcome": "denied"}),
    );

    account.update(&cluster, 0, json!({"enabled": false}));
    assert!(!Login::new(&cluster, &account, 0).succeeds());
    expect(
        "login-failed",
        "account-disabled",
        json!({"fingerprint": fingerprint, "severity": "warning"}),
    );
}
