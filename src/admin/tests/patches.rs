//! Merge patches: what is named is changed, the rest stays; what is read only is refused.

use std::sync::Arc;

use argosy_model::catalog::{Service, SshPolicy};
use serde_json::json;

use super::*;

async fn patch(node: &Node, path: &str, headers: &[&str], spec: &Value) -> Answer {
    let body = json!({ "spec": spec }).to_string();
    node.ask("PATCH", &format!("/api/v1/{path}"), headers, &body).await
}

#[tokio::test]
async fn a_patch_changes_what_it_names_and_nothing_else() {
    let node = Node::new();
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    let alice = json!({ "password": "correct horse", "home": { "storage": "files", "folder": "/alice" },
        "allowed_networks": ["10.0.0.0/8"], "max_sessions": 3 });
    node.put("accounts/alice", alice).await;
    let hash = || node.cluster.view().accounts.get("alice").unwrap().spec.password.clone();
    let before = hash();
    let merge = "content-type: application/merge-patch+json; charset=utf-8";
    let made = patch(
        &node,
        "accounts/alice",
        &[merge],
        &json!({ "enabled": false, "home": { "folder": "/new" } }),
    )
    .await;
    assert_eq!(made.status, 200, "{}", made.text);
    assert_eq!(hash(), before, "the password was not kept");
    let read = node.ask("GET", "/api/v1/accounts/alice", &[], "").await.body["spec"].clone();
    assert_eq!((&read["enabled"], &read["max_sessions"]), (&json!(false), &json!(3)));
    assert_eq!(read["home"], json!({ "storage": "files", "folder": "/new" }));
    assert_eq!(read["allowed_networks"], json!(["10.0.0.0/8"]));
    // Null stands for the default, and for no password.
    let reset = json!({ "max_sessions": null, "home": null, "password": null });
    assert_eq!(patch(&node, "accounts/alice", &[], &reset).await.status, 200);
    let read = node.ask("GET", "/api/v1/accounts/alice", &[], "").await.body["spec"].clone();
    assert_eq!(
        (&read["max_sessions"], &read["home"], &read["password_set"]),
        (&json!(null), &json!(null), &json!(false))
    );
    // An empty patch is one too.
    let empty = node.ask("PATCH", "/api/v1/accounts/alice", &[], "{}").await;
    assert_eq!(empty.status, 200, "{}", empty.text);
}

#[tokio::test]
async fn null_takes_away_the_tokens_that_stay_where_a_patch_does_not_name_them() {
    let node = Node::new();
    let token = json!({ "name": "laptop", "secret_hash": "ab".repeat(32) });
    node.put("accounts/alice", json!({ "tokens": [token] })).await;
    for (change, left) in [(json!({ "enabled": false }), 1), (json!({ "tokens": null }), 0)] {
        let made = patch(&node, "accounts/alice", &[], &change).await;
        assert_eq!(made.status, 200, "{change}: {}", made.text);
        let alice = node.cluster.view().accounts.get("alice").unwrap();
        assert_eq!(alice.spec.tokens.len(), left, "{change}");
    }
}

#[tokio::test]
async fn every_kind_takes_a_patch_and_refuses_one_of_what_is_read_only() {
    let node = Node::new();
    node.put("administrators/anna", json!({ "role": "owner" })).await;
    node.put("api-tokens/t", json!({ "administrator": "anna" })).await;
    node.put("host-keys/main", json!({})).await;
    node.put("services/sftp", json!({ "port": 22, "host_keys": ["main"] }))
        .await;
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    node.put("accounts/alice", json!({})).await;
    let host_key = node.cluster.view().host_keys.get("main").unwrap().spec.clone();
    for (path, good, read_only) in [
        (
            "administrators/anna",
            json!({ "password": "correct horse" }),
            "password_set",
        ),
        ("api-tokens/t", json!({ "expires_at": "2028-01-01T00:00:00Z" }), ""),
        ("host-keys/main", json!({}), "fingerprint"),
        ("services/sftp", json!({ "nodes": { "n1": { "port": 2222 } } }), ""),
        ("storages/files", json!({ "durability": "relaxed" }), ""),
        ("settings/cluster", json!({ "failure_window": "60s" }), ""),
        ("accounts/alice", json!({ "enabled": false }), "password_set"),
    ] {
        let made = patch(&node, path, &[], &good).await;
        assert_eq!(made.status, 200, "{path}: {}", made.text);
        let unknown = patch(&node, path, &[], &json!({ "zzz": 1 })).await;
        problem(&unknown, 422, "invalid", "`spec.zzz` is not a known field");
        for name in ["kind", "name", "revision", "changed_by", "changed_at"] {
            let body = json!({ name: "x" }).to_string();
            let refused = node.ask("PATCH", &format!("/api/v1/{path}"), &[], &body).await;
            problem(&refused, 422, "invalid", "is read only");
            assert_eq!(refused.body["field"], name);
        }
        if !read_only.is_empty() {
            let refused = patch(&node, path, &[], &json!({ read_only: true })).await;
            problem(&refused, 422, "invalid", "is read only: it follows from other fields");
        }
    }
    assert_eq!(node.cluster.view().host_keys.get("main").unwrap().spec, host_key);
}

#[tokio::test]
async fn a_patch_is_made_to_the_revision_that_it_names_or_to_whatever_is_there() {
    let node = Node::new();
    node.put("accounts/alice", json!({})).await;
    let off = json!({ "enabled": false });
    let stale = patch(&node, "accounts/alice", &["if-match: \"7\""], &off).await;
    problem(&stale, 412, "precondition-failed", "revision is 1");
    let absent = patch(&node, "accounts/nobody", &[], &off).await;
    problem(&absent, 404, "not-found", "does not exist");
    let named = patch(&node, "accounts/alice", &["if-match: \"1\""], &off).await;
    assert_eq!(named.status, 200, "{}", named.text);
    let fresh = patch(&node, "accounts/alice", &["if-none-match: *"], &off).await;
    problem(&fresh, 412, "precondition-failed", "exists already");
    let text = patch(&node, "accounts/alice", &["content-type: text/plain"], &off).await;
    problem(&text, 415, "unsupported-media-type", "merge-patch+json");
    for body in ["[]", "null", "{\"spec\": []}", "{\"spec\": null}", "{\"other\": 1}"] {
        let answer = node.ask("PATCH", "/api/v1/accounts/alice", &[], body).await;
        assert_eq!(answer.status, 422, "{body}: {}", answer.text);
    }
}

#[tokio::test]
async fn patches_at_the_same_time_are_tried_again_and_only_what_is_answered_as_refused_is_told_so() {
    let mut node = Node::new();
    let folder = tempfile::tempdir().unwrap();
    let journal = argosy_events::Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
    Arc::get_mut(&mut node.api).unwrap().journal = journal.clone();
    node.put("accounts/alice", json!({})).await;
    // Twenty at the same time: each is made to what the one before it left.
    let made = futures_util::future::join_all((1..=20).map(|number| {
        let network = json!({ "max_sessions": number });
        let node = &node;
        async move { patch(node, "accounts/alice", &[], &network).await.status }
    }));
    let made = made.await;
    assert!(made.iter().all(|status| *status == 200 || *status == 412), "{made:?}");
    journal.stop();
    let told: String = std::fs::read_dir(folder.path())
        .unwrap()
        .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
        .collect();
    let refused = made.iter().filter(|status| **status == 412).count();
    assert_eq!(told.matches("\"change-rejected\"").count(), refused, "{told}");
    assert_eq!(
        told.matches("\"catalog-changed\"").count(),
        1 + made.len() - refused,
        "{told}"
    );
}

#[tokio::test]
async fn a_repeated_patch_is_made_once_though_others_were_faster() {
    let node = Node::new();
    node.put("accounts/alice", json!({})).await;
    let header = format!("idempotency-key: {ID}");
    let first = patch(&node, "accounts/alice", &[&header], &json!({ "max_sessions": 2 })).await;
    assert_eq!(first.body["request"], ID);
    node.put("accounts/alice", json!({ "max_sessions": 9 })).await;
    let again = patch(&node, "accounts/alice", &[&header], &json!({ "max_sessions": 2 })).await;
    assert_eq!(again.body, first.body);
    assert_eq!(
        node.cluster.view().accounts.get("alice").unwrap().spec.max_sessions,
        Some(9)
    );
    let other = patch(&node, "accounts/alice", &[&header], &json!({ "max_sessions": 3 })).await;
    problem(&other, 422, "request-reused", ID);
}

#[tokio::test]
async fn a_service_that_turns_everybody_away_can_be_switched_off_and_not_on_again() {
    let node = Node::new();
    node.put("host-keys/main", json!({ "algorithm": "ed25519" })).await;
    let mut sftp = Service::sftp(2222, vec![Name::parse("main").unwrap()]);
    sftp.ssh.policy = SshPolicy::FipsNames;
    let transaction = Transaction {
        puts: vec![(Name::parse("sftp").unwrap(), Spec::Service(sftp))],
        ..Transaction::default()
    };
    by_itself(&node, transaction).await;
    let off = patch(&node, "services/sftp", &[], &json!({ "enabled": false })).await;
    assert_eq!(off.status, 200, "{}", off.text);
    for on in [
        json!({ "enabled": true }),
        json!({ "nodes": { "node-1": { "enabled": true } } }),
    ] {
        let refused = patch(&node, "services/sftp", &[], &on).await;
        problem(&refused, 422, "invalid", "would turn everybody away");
    }
}
