//! Going back where the past is being forgotten, or does not fit what stays.

use serde_json::json;

use super::*;

async fn post(node: &Node, path: &str, body: &Value) -> Answer {
    node.ask("POST", &format!("/api/v1/{path}"), &[], &body.to_string())
        .await
}

#[tokio::test]
async fn a_rollback_whose_past_is_forgotten_while_it_is_read_is_refused_and_not_made_in_part() {
    let node = Node::new();
    for max_sessions in 1..=4 {
        node.put("accounts/alice", json!({ "max_sessions": max_sessions }))
            .await;
    }
    // The oldest revision is found to be kept; then newer ones take the place of three.
    node.cluster.forgotten.store(3, Ordering::SeqCst);
    let back = post(&node, "rollback", &json!({ "revision": 2 })).await;
    problem(&back, 410, "gone", "the oldest that is kept is 4");
    let alice = node.cluster.view().accounts.get("alice").unwrap();
    assert_eq!(alice.spec.max_sessions, Some(4));
}

fn service(policy: &str) -> Value {
    json!({ "port": 2222, "host_keys": ["main"], "ssh": { "policy": policy } })
}

/// A service and its only host key.
fn both(algorithm: &str, policy: &str) -> Value {
    json!({ "objects": [
        { "kind": "host-key", "name": "main", "spec": { "algorithm": algorithm } },
        { "kind": "service", "name": "sftp", "spec": service(policy) },
    ] })
}

#[tokio::test]
async fn a_host_key_and_the_policy_that_it_suits_are_exchanged_by_one_change_and_neither_alone() {
    let node = Node::new();
    let key = json!({ "algorithm": "ed25519" });
    for (algorithm, policy, path, alone) in [
        ("ecdsa-nistp256", "fips-names", "host-keys/main", &key),
        ("ed25519", "standard", "services/sftp", &service("fips-names")),
        ("ecdsa-nistp256", "fips-names", "host-keys/main", &key),
    ] {
        let made = post(&node, "apply", &both(algorithm, policy)).await;
        assert_eq!(made.status, 200, "{algorithm}: {}", made.text);
        let refused = node.ask("PUT", &format!("/api/v1/{path}"), &[], &spec(alone)).await;
        let reason = "its `ssh.host_key_algorithms` leaves nothing to show";
        problem(&refused, 422, "invalid", reason);
    }
    let mut by_list = service("standard");
    by_list["ssh"] = json!({ "host_key_algorithms": ["rsa-sha2-512"] });
    let refused = node.ask("PUT", "/api/v1/services/sftp", &[], &spec(&by_list)).await;
    problem(&refused, 422, "invalid", "leaves nothing to show");
}

#[tokio::test]
async fn no_change_leaves_a_service_with_host_keys_that_it_may_not_show() {
    let node = Node::new();
    // Neither is there yet when the other one is read.
    for path in ["apply", "apply?dry_run=true"] {
        let refused = post(&node, path, &both("ed25519", "fips-names")).await;
        problem(&refused, 422, "invalid", "leaves nothing to show");
    }
    let made = post(&node, "apply", &both("ecdsa-nistp256", "fips-names")).await;
    assert_eq!(made.status, 200, "{}", made.text);

    node.put("services/sftp", service("standard")).await;
    node.put("host-keys/main", json!({ "algorithm": "ed25519" })).await;
    let back = json!({ "revision": made.body["revision"] });
    problem(
        &post(&node, "rollback", &back).await,
        422,
        "invalid",
        "service `sftp` would turn everybody away",
    );
    let with_key = json!({ "revision": made.body["revision"], "with_credentials": true });
    let back = post(&node, "rollback", &with_key).await;
    assert_eq!(back.status, 200, "{}", back.text);
}
