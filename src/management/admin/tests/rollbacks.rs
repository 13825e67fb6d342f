//! Rollbacks that race with history pruning or conflict with objects that are not rolled back.

use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
use serde_json::json;

use super::*;

async fn post(node: &TestNode, path: &str, body: &Value) -> TestResponse {
    node.request("POST", &format!("/api/v1/{path}"), &[], &body.to_string())
        .await
}

#[tokio::test]
async fn rejects_rollback_if_history_is_pruned_during_read() {
    let node = TestNode::new();
    for max_sessions in 1..=4 {
        node.put("accounts/alice", json!({ "max_sessions": max_sessions }))
            .await;
    }
    // The initial check finds the revision in the history, and then revisions 1 to 3 are pruned.
    node.cluster.prune_history_up_to.store(3, Ordering::SeqCst);
    let rollback = post(&node, "rollback", &json!({ "revision": 2 })).await;
    assert_problem(&rollback, 410, "gone", "the oldest retained revision is 4");
    let alice = node.cluster.view().accounts.get("alice").unwrap();
    assert_eq!(alice.spec.max_sessions, Some(4));
}

fn service(policy: &str) -> Value {
    json!({ "port": 2222, "host_keys": ["main"], "ssh": { "policy": policy } })
}

/// Returns a spec that imports a host key, which unlike another `algorithm` can replace one in use.
fn imported_key(algorithm: &str) -> Value {
    let pair = generate_host_key(HostKeyAlgorithm::from_name(algorithm).unwrap()).unwrap();
    json!({ "private_key": pair.private.as_str() })
}

/// Returns an apply request for a service and its only host key.
fn service_with_key(algorithm: &str, policy: &str) -> Value {
    json!({ "objects": [
        { "kind": "host-key", "name": "main", "spec": imported_key(algorithm) },
        { "kind": "service", "name": "sftp", "spec": service(policy) },
    ] })
}

#[tokio::test]
async fn host_key_and_policy_must_change_together() {
    let node = TestNode::new();
    let key = imported_key("ed25519");
    for (algorithm, policy, path, partial_change) in [
        ("ecdsa-nistp256", "fips-names", "host-keys/main", &key),
        ("ed25519", "standard", "services/sftp", &service("fips-names")),
        ("ecdsa-nistp256", "fips-names", "host-keys/main", &key),
    ] {
        let applied = post(&node, "apply", &service_with_key(algorithm, policy)).await;
        assert_eq!(applied.status, 200, "{algorithm}: {}", applied.text);
        let rejected = node
            .request("PUT", &format!("/api/v1/{path}"), &[], &spec(partial_change))
            .await;
        let reason = "its `ssh.host_key_algorithms` matches no host key";
        assert_problem(&rejected, 422, "invalid", reason);
    }
    let mut by_list = service("standard");
    by_list["ssh"] = json!({ "host_key_algorithms": ["rsa-sha2-512"] });
    let rejected = node.request("PUT", "/api/v1/services/sftp", &[], &spec(&by_list)).await;
    assert_problem(&rejected, 422, "invalid", "matches no host key");
}

#[tokio::test]
async fn rejects_service_without_usable_host_key() {
    let node = TestNode::new();
    // Neither object exists yet when the other one is parsed.
    for path in ["apply", "apply?dry_run=true"] {
        let rejected = post(&node, path, &service_with_key("ed25519", "fips-names")).await;
        assert_problem(&rejected, 422, "invalid", "matches no host key");
    }
    let applied = post(&node, "apply", &service_with_key("ecdsa-nistp256", "fips-names")).await;
    assert_eq!(applied.status, 200, "{}", applied.text);

    node.put("services/sftp", service("standard")).await;
    node.put("host-keys/main", imported_key("ed25519")).await;
    let rollback = json!({ "revision": applied.body["revision"] });
    assert_problem(
        &post(&node, "rollback", &rollback).await,
        422,
        "invalid",
        "service `sftp` would reject every client",
    );
    let with_key = json!({ "revision": applied.body["revision"], "revive": [{ "kind": "host-key", "name": "main" }] });
    let rollback = post(&node, "rollback", &with_key).await;
    assert_eq!(rollback.status, 200, "{}", rollback.text);
}

#[tokio::test]
async fn keys_of_a_partner_go_with_it_and_return_only_on_request() {
    let node = TestNode::new();
    let before = node.put("pgp-keys/older", json!({ "user_id": "A" })).await;
    node.put("partners/acme", json!({})).await;
    let key = json!({ "user_id": "A", "partner": "acme" });
    node.put("pgp-keys/older", key.clone()).await;
    let created = node.put("pgp-keys/acme", key).await;
    let undone = post(&node, "rollback", &json!({ "revision": before.body["revision"] })).await;
    assert_eq!(undone.status, 200, "{}", undone.text);
    let view = node.cluster.view();
    assert_eq!(Vec::from_iter(view.pgp_keys.keys().map(ToString::to_string)), ["older"]);

    let mut target = json!({ "revision": created.body["revision"] });
    assert_problem(
        &post(&node, "rollback", &target).await,
        422,
        "invalid",
        "without the credentials",
    );
    target["revive"] = json!([{ "kind": "partner", "name": "acme" }, { "kind": "pgp-key", "name": "older" }]);
    let restored = post(&node, "rollback", &target).await;
    assert_eq!(restored.status, 200, "{}", restored.text);
    assert_eq!(node.cluster.view().pgp_keys.len(), 2);
}
