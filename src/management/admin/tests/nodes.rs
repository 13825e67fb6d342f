//! Sessions, membership, `wait=enforced` and health checks.

use argosy_cluster::NodeId;
use argosy_events::Journal;
use argosy_model::health::NodeFailure;
use argosy_model::ids::SessionId;
use argosy_node::enforcement::EnforcementReport;
use argosy_session::{RegisteredSession, testing};
use futures_util::FutureExt;
use serde_json::json;

use super::*;
use crate::peers;

fn session(node: &TestNode, id: u128) -> RegisteredSession {
    node.registry.register(SessionId(id), testing::new()).unwrap()
}

#[tokio::test]
async fn merges_recent_traffic_of_all_nodes_and_reports_session_rates() {
    let node = TestNode::new();
    let open = session(&node, 1);
    let peer = node.cluster.peers.lock()[&NodeId(1)].clone();
    let traffic = argosy_events::counters::Traffic {
        bytes_in: 100,
        ..Default::default()
    };
    for minutes_ago in [70, 1, 0, 0] {
        open.session().bytes_in.fetch_add(100, Ordering::Relaxed);
        let at = argosy_model::clock::UnixMillis(node.api.node.clock.now().0 - minutes_ago * 60_000);
        node.traffic
            .sample(&node.registry, traffic, at, std::time::Duration::from_secs(2));
    }
    assert_eq!(node.traffic.minutes().len(), 2);
    let get = async |path| node.request("GET", path, &[], "").await.body;
    assert_eq!(get("/api/v1/traffic").await["unreachable"], json!(["node-2"]));
    for id in [1, 2] {
        node.cluster.peers.lock().insert(NodeId(id), peer.clone());
    }
    let minutes = get("/api/v1/traffic").await["minutes"].take();
    let totals = [57, 58, 59].map(|index| [&minutes[index]["bytes_in"], &minutes[index]["sessions"]]);
    assert_eq!(json!(totals), json!([[0, 0], [200, 2], [400, 2]]));
    assert_eq!(get("/api/v1/sessions").await["sessions"][0]["rate_in"], 50);
}

#[tokio::test]
async fn lists_and_closes_sessions_across_nodes() {
    let node = TestNode::new();
    let first = session(&node, 1);
    let list = node.request("GET", "/api/v1/sessions", &[], "").await;
    assert_eq!(list.body["sessions"][0]["node"], "node-1");
    assert_eq!(list.body["sessions"][0]["credential"], "password");
    assert_eq!(list.body["unreachable"][0]["node"], "node-2");
    for (node_name, unreachable) in [("node-1", json!([])), ("node-2", list.body["unreachable"].clone())] {
        let filtered = node
            .request("GET", &format!("/api/v1/sessions?node={node_name}"), &[], "")
            .await;
        assert_eq!(filtered.body["unreachable"], unreachable, "{node_name}");
    }
    let other = node.request("GET", "/api/v1/sessions?account=bob", &[], "").await;
    assert_eq!(other.body["sessions"], json!([]));
    let close = async |id: u128| {
        node.request("POST", &format!("/api/v1/sessions/{id:032x}/close"), &[], "")
            .await
    };
    let unreachable = close(2).await;
    assert_problem(&unreachable, 503, "node-operation-failed", "some nodes are unreachable");
    assert_eq!(unreachable.body["unreachable"][0]["node"], "node-2");
    assert_eq!(close(1).await.body["node"], "node-1");
    assert!(first.session().check().is_err());
    {
        let mut peers = node.cluster.peers.lock();
        let local_peer = peers[&NodeId(1)].clone();
        peers.insert(NodeId(2), local_peer);
    }
    assert_problem(&close(2).await, 404, "not-found", "no node has session");
    let malformed = node.request("POST", "/api/v1/sessions/x/close", &[], "").await;
    assert_problem(&malformed, 400, "malformed", "32 hexadecimal digits");
}

#[tokio::test]
async fn peer_session_list_supports_cursor_and_filter() {
    let node = TestNode::new();
    let _live = [1, 2, 3].map(|id| session(&node, id));
    for (request, expected) in [
        (json!({}), 3),
        (json!({ "page": { "after": format!("{:032x}", 2) } }), 1),
        (json!({ "filter": { "account": "bob" } }), 0),
    ] {
        let parsed = serde_json::from_value(request.clone()).unwrap();
        let response = node.api.node.call(NodeId(1), peers::SESSIONS, &parsed, Duration::ZERO);
        let response = response.await.unwrap();
        assert_eq!((response.sessions.len(), response.count), (expected, 3), "{request}");
    }
}

#[tokio::test]
async fn wait_reports_enforcement_per_member() {
    let node = TestNode::new();
    let put = async |object: &str, seconds: u32| {
        let path = format!("/api/v1/{object}?wait=enforced&timeout={seconds}s");
        let response = node.request("PUT", &path, &[], &spec(&json!({}))).await;
        assert_eq!(response.status, 200, "{}", response.text);
        response.body["enforced"].clone()
    };
    let wait = async || put("accounts/alice", 1).await;
    let enforced = wait().await;
    assert_eq!(enforced["node-1"], json!({ "state": "enforced" }));
    assert_eq!(
        enforced["node-2"],
        json!({ "state": "unreachable", "reason": "connection refused" })
    );
    *node.enforced.lock() = EnforcementReport::default();
    let pending = wait().await;
    assert_eq!(pending["node-1"]["state"], "pending");
    *node.enforced.lock() = EnforcementReport {
        revision: 100,
        failures: [("service/sftp".to_owned(), "port 22 is in use".to_owned())].into(),
        advice: vec![NodeFailure::general("clock: ahead of the other nodes".to_owned())],
        ..EnforcementReport::default()
    };
    node.put("host-keys/main", json!({})).await;
    node.put("groups/staff", json!({})).await;
    let service = json!({ "port": 22, "host_keys": ["main"], "accounts": [], "groups": ["staff"] });
    node.put("services/sftp", service).await;
    let failed = put("host-keys/main", 1).await;
    assert_eq!(failed["node-1"]["state"], "failed");
    assert_eq!(failed["node-1"]["reason"], "service/sftp: port 22 is in use");
    for unrelated in ["host-keys/other", "groups/staff"] {
        assert_eq!(
            put(unrelated, 1).await["node-1"],
            json!({ "state": "enforced" }),
            "{unrelated}"
        );
    }
    // A port failure is irrelevant to an account change.
    assert_eq!(wait().await["node-1"], json!({ "state": "enforced" }));
    *node.enforced.lock() = EnforcementReport::default();
    {
        // If all members are reachable, the wait ends when the last one has enforced the change, not at the timeout.
        let mut peers = node.cluster.peers.lock();
        let local_peer = peers[&NodeId(1)].clone();
        peers.insert(NodeId(2), local_peer);
    }
    let report = node.enforced.clone();
    tokio::spawn(async move {
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        report.lock().revision = 100;
    });
    assert_eq!(put("accounts/alice", 60).await["node-1"]["state"], "enforced");
}

#[tokio::test]
async fn revocation_names_the_nodes_that_have_not_enforced_it() {
    let node = TestNode::new();
    for (object, fields, is_revocation) in [
        ("accounts/alice", json!({}), false),
        ("accounts/alice", json!({ "enabled": false }), true),
        ("accounts/alice", json!({}), false),
        ("partners/acme", json!({}), false),
        ("partners/acme", json!({ "enabled": false }), true),
        ("partners/acme", json!({}), false),
    ] {
        let response = node.put(object, fields.clone()).await;
        let is_named = response.body["warnings"]
            .to_string()
            .contains("on node-2 (unreachable),");
        assert_eq!(is_named, is_revocation, "{object} {fields}: {}", response.text);
        assert!(response.body["enforced"].is_null());
    }

    *node.enforced.lock() = EnforcementReport::default();
    let deleted = node.request("DELETE", "/api/v1/accounts/alice", &[], "").await;
    assert_eq!(deleted.status, 200, "{}", deleted.text);
    assert!(deleted.text.contains("node-1 and node-2"), "{}", deleted.text);
}

#[tokio::test]
async fn lists_and_removes_nodes_and_reseals_secrets() {
    let node = TestNode::new();
    node.put("host-keys/main", json!({})).await;
    let sealed = || {
        node.cluster
            .view()
            .host_keys
            .get("main")
            .unwrap()
            .spec
            .private_key
            .sealed
            .clone()
    };
    assert_eq!(sealed()[..4], [0, 0, 0, 1]);
    let list = node.request("GET", "/api/v1/nodes", &[], "").await;
    assert_eq!(list.body["nodes"][1]["name"], "node-2");
    assert_eq!(list.body["nodes"][1]["fingerprint"], "ab".repeat(32));
    for unknown in ["9", "node-9", "99999999999999999999"] {
        let rejected = node
            .request("DELETE", &format!("/api/v1/nodes/{unknown}"), &[], "")
            .await;
        assert_problem(
            &rejected,
            404,
            "not-found",
            "known nodes: 1 (node-1), 2 (node-2), 7 (node-7)",
        );
        let rejected = node
            .request("POST", &format!("/api/v1/nodes/{unknown}/transfer-leader"), &[], "")
            .await;
        assert_problem(&rejected, 404, "not-found", "known nodes:");
    }
    let removed = node.request("DELETE", "/api/v1/nodes/node-2", &[], "").await;
    assert_eq!(removed.body["resealed"], json!({ "host-key/main": "resealed" }));
    assert_eq!(sealed()[..4], [0, 0, 0, 2]);
    let transfer = node.request("POST", "/api/v1/nodes/1/transfer-leader", &[], "").await;
    assert_problem(&transfer, 503, "node-operation-failed", "not up to date");
}

#[tokio::test]
async fn health_and_metrics_need_no_token() {
    let node = TestNode::new();
    let get = async |path: &str| remote_request(&node, "GET", path, &[]).await;
    assert_eq!(get("/health/live").await.status, 200);
    assert_eq!(get("/health/ready").await.body["ready"], true);
    assert_eq!(get("/health/cluster").await.body["quorum"], true);
    let metrics = get("/metrics").await;
    assert_eq!(metrics.text, "argosy_up 1\n");
    assert!(
        metrics.headers["content-type"]
            .to_str()
            .unwrap()
            .starts_with("text/plain")
    );
    node.ready.lock().reasons.push("it is draining".to_owned());
    let ready = get("/health/ready").await;
    assert_eq!(
        (ready.status, &ready.body["reasons"][0]),
        (503, &json!("it is draining"))
    );
}

#[tokio::test]
async fn removal_resumes_but_node_cannot_remove_itself() {
    let node = TestNode::new();
    node.put("host-keys/main", json!({})).await;
    for local_node in ["1", "node-1"] {
        let rejected = node
            .request("DELETE", &format!("/api/v1/nodes/{local_node}"), &[], "")
            .await;
        assert_problem(&rejected, 422, "invalid", "send the request to another member");
    }
    // node-7 is no longer a member, but the cluster still knows it because its removal was interrupted.
    let resumed = node.request("DELETE", "/api/v1/nodes/node-7", &[], "").await;
    assert_eq!(
        resumed.body["resealed"],
        json!({ "host-key/main": "resealed" }),
        "{}",
        resumed.text
    );
    node.cluster.lose_quorum_on_removal.store(true, Ordering::SeqCst);
    let unconfirmed = node.request("DELETE", "/api/v1/nodes/2", &[], "").await;
    let result = unconfirmed.body["resealed"]["host-key/main"].as_str().unwrap();
    assert!(result.starts_with("failed: cannot confirm"), "{result}");
}

#[tokio::test]
async fn removal_is_journaled_after_client_disconnects() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = TestNode::new();
    let journal = Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
    node.api_mut().node.journal = journal.clone();
    let is_journaled = || {
        journal.flush();
        let mut files = std::fs::read_dir(folder.path()).unwrap();
        files.any(|file| {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            text.contains("node-removed")
        })
    };
    let gate = node.cluster.removal_gate.lock().await;
    let mut removal = Box::pin(node.request("DELETE", "/api/v1/nodes/node-2", &[], ""));
    while node.cluster.status().members.len() == 2 {
        assert!(removal.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
    }
    drop(removal);
    assert!(!is_journaled());
    drop(gate);
    let journaled = async {
        while !is_journaled() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), journaled).await.unwrap();
}

#[tokio::test]
async fn status_reports_cluster_state_and_services_per_node() {
    let node = TestNode::new();
    for (name, port) in [("open", 80), ("broken", 81), ("off", 82), ("new", 83)] {
        let service = json!({ "type": "http", "port": port, "enabled": name != "off" });
        node.put(&format!("services/{name}"), service).await;
    }
    *node.enforced.lock() = EnforcementReport {
        revision: 3,
        failures: [("service/broken".to_owned(), "in use".to_owned())].into(),
        listening: [(Name::parse("open").unwrap(), "10.0.0.1:80".parse().unwrap())].into(),
        ..EnforcementReport::default()
    };
    let get = async || node.request("GET", "/api/v1/status", &[], "").await.body;
    let status = get().await;
    let expected = json!({
        "open": { "state": "listening", "address": "10.0.0.1:80", "reason": null },
        "broken": { "state": "failed", "address": null, "reason": "in use" },
        "off": { "state": "disabled", "address": null, "reason": null },
        "new": { "state": "pending", "address": null, "reason": null },
    });
    assert_eq!(status["nodes"][0]["services"], expected);
    assert_eq!(status["nodes"][1]["services"]["open"]["state"], "unreachable");
    assert_eq!(status["state"], "degraded");
    let problems = [
        "node-1: service/broken: in use",
        "node-2 is unreachable: connection refused",
    ];
    assert_eq!(status["problems"], json!(problems));
    let finding = json!({ "severity": "problem", "message": problems[1], "subject": "node/node-2", "since": null, "affects": [] });
    assert_eq!(status["findings"][1], finding);
    assert_eq!(status["nodes"][0]["state"], "unhealthy");
    assert_eq!(status["nodes"][0]["lag"], node.cluster.view().revision - 3);
    assert_eq!(status["nodes"][1]["state"], "unreachable");

    node.enforced.lock().failures.clear();
    let local_peer = node.cluster.peers.lock()[&NodeId(1)].clone();
    node.cluster.peers.lock().insert(NodeId(2), local_peer);
    assert_eq!(get().await["state"], "healthy");
    node.cluster.quorum.store(false, Ordering::SeqCst);
    assert_eq!(get().await["state"], "no-quorum");
}
