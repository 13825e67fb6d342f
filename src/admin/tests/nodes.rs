//! Sessions, members, waits, health.

use std::sync::Arc;

use argosy_cluster::{NodeId, PeerService};
use argosy_events::Journal;
use argosy_model::ids::SessionId;
use argosy_session::{Registered, testing};
use futures_util::FutureExt;
use serde_json::json;

use super::*;
use crate::peers::{self, EnforcementReport, SessionsAnswer};

fn session(node: &Node, id: u128) -> Registered {
    node.registry.register(SessionId(id), testing::new()).unwrap()
}

#[tokio::test]
async fn sessions_of_all_nodes_are_listed_and_closed_and_silent_nodes_are_named() {
    let node = Node::new();
    let first = session(&node, 1);
    let list = node.ask("GET", "/api/v1/sessions", &[], "").await;
    assert_eq!(list.body["sessions"][0]["node"], "node-1");
    assert_eq!(list.body["sessions"][0]["credential"], "password");
    assert_eq!(list.body["unreachable"][0]["node"], "node-2");
    for (asked, silent) in [("node-1", json!([])), ("node-2", list.body["unreachable"].clone())] {
        let one = node
            .ask("GET", &format!("/api/v1/sessions?node={asked}"), &[], "")
            .await;
        assert_eq!(one.body["unreachable"], silent, "{asked}");
    }
    let other = node.ask("GET", "/api/v1/sessions?account=bob", &[], "").await;
    assert_eq!(other.body["sessions"], json!([]));
    let close = async |id: u128| {
        node.ask("POST", &format!("/api/v1/sessions/{id:032x}/close"), &[], "")
            .await
    };
    let silent = close(2).await;
    problem(&silent, 503, "node-operation-failed", "not every node answers");
    assert_eq!(silent.body["unreachable"][0]["node"], "node-2");
    assert_eq!(close(1).await.body["node"], "node-1");
    assert!(first.session().check().is_err());
    {
        let mut peers = node.cluster.peers.lock();
        let here = peers[&NodeId(1)].clone();
        peers.insert(NodeId(2), here);
    }
    problem(&close(2).await, 404, "not-found", "no node has a session");
    let malformed = node.ask("POST", "/api/v1/sessions/x/close", &[], "").await;
    problem(&malformed, 400, "malformed", "32 hexadecimal digits");
}

#[tokio::test]
async fn a_node_with_more_sessions_than_it_lists_at_a_time_goes_on_from_where_it_is_asked() {
    let node = Node::new();
    let _live = [1, 2, 3].map(|id| session(&node, id));
    let here = node.cluster.peers.lock()[&NodeId(1)].clone();
    for (question, expected) in [
        (json!({}), 3),
        (json!({ "after": format!("{:032x}", 2) }), 1),
        (json!({ "account": "bob" }), 0),
    ] {
        let asked = peers::encode(&question).unwrap();
        let answer = here.call(NodeId(1), peers::SESSIONS, asked).await.unwrap();
        let answer: SessionsAnswer = peers::decode(peers::SESSIONS, &answer).unwrap();
        assert_eq!((answer.sessions.len(), answer.count), (expected, 3), "{question}");
    }
}

#[tokio::test]
async fn a_wait_tells_of_each_member_what_it_has_enforced() {
    let node = Node::new();
    let put = async |object: &str, seconds: u32| {
        let path = format!("/api/v1/{object}?wait=enforced&timeout={seconds}s");
        let answer = node.ask("PUT", &path, &[], &spec(&json!({}))).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
        answer.body["enforced"].clone()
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
        failures: vec!["service `sftp`: port 22 is in use".to_owned()],
        advice: vec!["clock: it is ahead".to_owned()],
    };
    let failed = put("host-keys/main", 1).await;
    assert_eq!(failed["node-1"]["state"], "failed");
    assert_eq!(failed["node-1"]["reason"], "service `sftp`: port 22 is in use");
    // An account has nothing to do with the port.
    assert_eq!(wait().await["node-1"], json!({ "state": "enforced" }));
    *node.enforced.lock() = EnforcementReport::default();
    {
        // Once all members answer, the wait ends with the last of them, and not with its time.
        let mut peers = node.cluster.peers.lock();
        let here = peers[&NodeId(1)].clone();
        peers.insert(NodeId(2), here);
    }
    let report = node.enforced.clone();
    tokio::spawn(async move {
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        report.lock().revision = 100;
    });
    assert_eq!(put("accounts/alice", 60).await["node-1"]["state"], "enforced");
}

#[tokio::test]
async fn nodes_are_listed_removed_and_what_was_sealed_is_sealed_anew() {
    let node = Node::new();
    node.put("host-keys/main", json!({})).await;
    let sealed = || {
        node.cluster
            .view()
            .host_keys
            .get("main")
            .unwrap()
            .spec
            .private
            .sealed
            .clone()
    };
    assert_eq!(sealed()[..4], [0, 0, 0, 1]);
    let list = node.ask("GET", "/api/v1/nodes", &[], "").await;
    assert_eq!(list.body["nodes"][1]["name"], "node-2");
    assert_eq!(list.body["nodes"][1]["fingerprint"], "ab".repeat(32));
    for unknown in ["9", "node-9", "99999999999999999999"] {
        let refused = node.ask("DELETE", &format!("/api/v1/nodes/{unknown}"), &[], "").await;
        problem(
            &refused,
            404,
            "not-found",
            "known are 1 (node-1), 2 (node-2), 7 (node-7)",
        );
        let refused = node
            .ask("POST", &format!("/api/v1/nodes/{unknown}/transfer-leader"), &[], "")
            .await;
        problem(&refused, 404, "not-found", "known are");
    }
    let removed = node.ask("DELETE", "/api/v1/nodes/node-2", &[], "").await;
    assert_eq!(removed.body["resealed"], json!({ "host-key/main": "resealed" }));
    assert_eq!(sealed()[..4], [0, 0, 0, 2]);
    let lead = node.ask("POST", "/api/v1/nodes/1/transfer-leader", &[], "").await;
    problem(&lead, 503, "node-operation-failed", "not up to date");
    let token = node.ask("POST", "/api/v1/join-tokens", &[], "{\"ttl\": \"1m\"}").await;
    assert_eq!(token.body["token"], "argosy-join-60");
    assert_eq!(node.ask("POST", "/api/v1/join-tokens", &[], "").await.body["ttl"], "1h");
    let long = node.ask("POST", "/api/v1/join-tokens", &[], "{\"ttl\": 0}").await;
    problem(&long, 422, "invalid", "from 1s to 7d");
}

#[tokio::test]
async fn health_and_metrics_answer_without_a_token() {
    let node = Node::new();
    let get = async |path: &str| remote(&node, "GET", path, &[]).await;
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
async fn a_removal_goes_on_where_it_stopped_but_not_through_the_node_itself() {
    let node = Node::new();
    node.put("host-keys/main", json!({})).await;
    for own in ["1", "node-1"] {
        let refused = node.ask("DELETE", &format!("/api/v1/nodes/{own}"), &[], "").await;
        problem(&refused, 422, "invalid", "ask another member");
    }
    // What the cluster still knows by name, though it is no member.
    let half = node.ask("DELETE", "/api/v1/nodes/node-7", &[], "").await;
    assert_eq!(
        half.body["resealed"],
        json!({ "host-key/main": "resealed" }),
        "{}",
        half.text
    );
    node.cluster.deposed.store(true, Ordering::SeqCst);
    let blind = node.ask("DELETE", "/api/v1/nodes/2", &[], "").await;
    let told = blind.body["resealed"]["host-key/main"].as_str().unwrap();
    assert!(told.starts_with("failed: it cannot be confirmed"), "{told}");
}

#[tokio::test]
async fn a_removal_is_told_in_its_event_though_who_asked_for_it_has_hung_up() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::new();
    let journal = Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
    Arc::get_mut(&mut node.api).unwrap().journal = journal;
    let is_told = || {
        let mut files = std::fs::read_dir(folder.path()).unwrap();
        files.any(|file| {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            text.contains("node-removed")
        })
    };
    let held = node.cluster.removing.lock().await;
    let mut asked = Box::pin(node.ask("DELETE", "/api/v1/nodes/node-2", &[], ""));
    while node.cluster.status().members.len() == 2 {
        assert!(asked.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
    }
    drop(asked);
    assert!(!is_told());
    drop(held);
    let told = async {
        while !is_told() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), told).await.unwrap();
}
