//! How often a change asks the quorum, and what it does on a node that is behind or busy.

use argosy_model::catalog::{Account, Command, Group};

use super::*;

/// Sends a request, and returns its status with the number of its reads and of its proposals.
async fn count(node: &TestNode, request: &str, body: &Value) -> (u16, u32, u32) {
    let (method, path) = request.split_once(' ').unwrap();
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    node.cluster.reads.store(0, Ordering::SeqCst);
    node.cluster.proposals.store(0, Ordering::SeqCst);

    let header = format!("idempotency-key: {ID}");
    let response = node
        .request(method, &format!("/api/v1/{path}"), &[&header], &body)
        .await;

    let reads = node.cluster.reads.load(Ordering::SeqCst);
    (response.status, reads, node.cluster.proposals.load(Ordering::SeqCst))
}

/// Commits `spec` on another node, which this one has yet to apply.
fn put_elsewhere(node: &TestNode, name: &str, spec: Spec) {
    *node.cluster.unapplied.lock() = Some(Command {
        actor: argosy_node::local_user::node_actor("node-2"),
        from: None,
        at: node.clock.now(),
        transaction: Transaction {
            puts: vec![(Name::parse(name).unwrap(), spec)],
            ..Transaction::default()
        },
    });
}

async fn node_with_alice() -> TestNode {
    let node = TestNode::new();
    node.put("accounts/alice", json!({})).await;
    node
}

fn disable() -> Value {
    json!({ "spec": { "enabled": false } })
}

fn limited_account(node: &TestNode) -> Spec {
    let alice = node.view().accounts.get("alice").unwrap();
    Spec::Account(Account {
        max_sessions: Some(7),
        ..alice.spec.clone()
    })
}

#[tokio::test]
async fn change_takes_one_round() {
    let objects = json!([{ "kind": "group", "name": "staff", "spec": {} }]);
    for (request, body, expected) in [
        ("PUT accounts/bob", json!({ "spec": {} }), (200, 0, 1)),
        ("PATCH accounts/alice", disable(), (200, 0, 1)),
        ("DELETE accounts/alice", Value::Null, (200, 0, 1)),
        ("POST apply", json!({ "objects": objects, "source": "a" }), (200, 0, 1)),
        ("POST api-tokens/anna/rotate", Value::Null, (200, 0, 1)),
        ("PATCH accounts/nobody", disable(), (404, 1, 0)),
        ("PATCH accounts/alice?dry_run=true", disable(), (200, 1, 0)),
    ] {
        let node = node_with_alice().await;
        create_administrator(&node, "anna", "owner").await;
        assert_eq!(count(&node, request, &body).await, expected, "{request}");
    }
}

#[tokio::test]
async fn lagging_node_plans_again_if_it_has_missed_what_matters() {
    for (missed, patched, expected, max_sessions) in [
        (Some("alice"), "alice", (200, 1, 2), Some(7)),
        (Some("bob"), "bob", (200, 1, 1), Some(7)),
        (Some("bob"), "alice", (200, 0, 1), None),
        (None, "alice", (200, 1, 2), None),
    ] {
        let node = node_with_alice().await;
        match missed {
            Some(name) => put_elsewhere(&node, name, limited_account(&node)),
            None => put_elsewhere(&node, "staff", Spec::Group(Group::default())),
        }

        let request = format!("PATCH accounts/{patched}");
        assert_eq!(count(&node, &request, &disable()).await, expected, "{missed:?}");

        let account = node.view().accounts.get(patched).unwrap();
        assert_eq!((account.spec.enabled, account.spec.max_sessions), (false, max_sessions));
    }
}

#[tokio::test]
async fn request_that_was_planned_twice_is_applied_once() {
    let mut node = node_with_alice().await;
    put_elsewhere(&node, "alice", limited_account(&node));
    assert_eq!(count(&node, "PATCH accounts/alice", &disable()).await.0, 200);
    node.put("accounts/alice", json!({ "enabled": true })).await;

    // After a conflict the node reads first, and after a restart it does not.
    for _ in 0..2 {
        assert_eq!(count(&node, "PATCH accounts/alice", &disable()).await.0, 200);
        assert!(node.view().accounts.get("alice").unwrap().spec.enabled);
        node = node.restarted();
    }
}

#[tokio::test(start_paused = true)]
async fn request_waits_for_a_busy_cluster_but_not_for_a_quorum() {
    for (request, body, timeouts, has_quorum, expected) in [
        ("PATCH accounts/alice", disable(), 3, true, (200, 0, 4)),
        ("GET accounts/alice", Value::Null, 3, true, (200, 4, 0)),
        ("PATCH accounts/alice", disable(), 3, false, (504, 0, 1)),
        ("GET accounts/alice", Value::Null, 3, false, (503, 1, 0)),
        ("PATCH accounts/alice", disable(), u32::MAX, true, (504, 0, 9)),
    ] {
        let node = node_with_alice().await;
        node.cluster.timeouts.store(timeouts, Ordering::SeqCst);
        node.cluster.quorum.store(has_quorum, Ordering::SeqCst);
        assert_eq!(count(&node, request, &body).await, expected, "{request} {timeouts}");
    }
}

#[tokio::test]
async fn revocation_does_not_wait_for_large_changes_to_be_built() {
    let node = node_with_alice().await;
    let _busy = node.api.large_change_permits.acquire_all().await;
    assert_eq!(count(&node, "PATCH accounts/alice", &disable()).await.0, 200);
}
