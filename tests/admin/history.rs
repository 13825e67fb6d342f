//! Tests the catalog history on real nodes: persistence, reads from any node, rollback and export to another cluster.

use serde_json::{Value, json};

use crate::support::{Account, AdminClient, Cluster, Login, concurrent_guard};

fn exported_objects(api: &AdminClient) -> Value {
    api.get("/api/v1/export?with_credentials=true").assert_ok().json()["objects"].clone()
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn history_survives_restart_and_supports_rollback() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let one = cluster.api(0);
    let two = cluster.api(1);
    let first = one
        .put("/api/v1/accounts/past", &json!({"max_sessions": 1}))
        .assert_ok()
        .revision();
    one.put("/api/v1/accounts/past", &json!({"max_sessions": 2, "enabled": false}))
        .assert_ok();
    two.delete("/api/v1/accounts/past").assert_ok();
    let history = two.get("/api/v1/history?kind=account&name=past").assert_ok().json();
    let actions: Vec<_> = history["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| &entry["action"])
        .collect();
    assert_eq!(actions, ["delete", "update", "create"]);
    let from = history["entries"][0]["from"].as_str().unwrap();
    assert!(from.parse::<std::net::IpAddr>().is_ok(), "{history}");
    cluster.nodes[1].stop();
    cluster.nodes[1].start();
    cluster.wait_ready(1);
    let again = two.get("/api/v1/history?kind=account&name=past").assert_ok().json();
    assert_eq!(again, history, "a restart lost history");
    let rollback = json!({"revision": first, "objects": [{"kind": "account", "name": "past"}]});
    let plan = two.post("/api/v1/rollback?dry_run=true", &rollback).assert_ok().json();
    assert_eq!(plan["plan"]["counts"]["create"], 1, "{plan}");
    two.post("/api/v1/rollback?wait=enforced", &rollback).assert_enforced();
    let restored = one.get("/api/v1/accounts/past").assert_ok().json();
    assert_eq!(
        (&restored["spec"]["max_sessions"], &restored["spec"]["enabled"]),
        (&json!(1), &json!(false))
    );
    let gone = one
        .post("/api/v1/rollback", &json!({"revision": 0}))
        .assert_problem(&[410])
        .text();
    assert!(gone.contains("the oldest retained revision is"), "{gone}");

    let export = one.get("/api/v1/export").assert_ok().json();
    let history = one.get("/api/v1/history").assert_ok().json();
    two.post("/api/v1/apply?wait=enforced", &export).assert_enforced();
    let after = one.get("/api/v1/history").assert_ok().json();
    assert_eq!(
        after["entries"], history["entries"],
        "applying an unchanged export added history entries"
    );
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn export_reproduces_catalog_in_empty_cluster() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let api = cluster.api(0);
    api.put("/api/v1/groups/partners", &json!({"description": "Partners"}))
        .assert_ok();
    let export = api.get("/api/v1/export?with_credentials=true").assert_ok().json();
    let plain = api.get("/api/v1/export").assert_ok().text();
    assert!(!plain.contains("argon2") && !plain.contains("PRIVATE"), "{plain}");

    let mut other = Cluster::empty();
    other.init();
    let other_api = other.api(0);
    let plan = other_api.post("/api/v1/apply?dry_run=true", &export).assert_ok().json();
    assert!(plan["plan"]["counts"]["create"].as_u64().unwrap() > 0, "{plan}");
    other_api.post("/api/v1/apply?wait=enforced", &export).assert_enforced();
    // The export has replaced the objects of the same names that `init` created.
    let other_api = other_api.with_token(Some(&cluster.token));
    assert_eq!(exported_objects(&other_api), exported_objects(&api));
    // The password that was set in the first cluster works in the second.
    assert!(Login::new(&other, &account, 0).with_password().succeeds());
    other.assert_no_panics();
}
