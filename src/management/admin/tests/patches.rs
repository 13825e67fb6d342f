//! Merge patches: only the specified fields change, and read-only fields are rejected.

use argosy_model::catalog::{Service, SshPolicy};
use serde_json::json;

use super::*;

async fn patch(node: &TestNode, path: &str, headers: &[&str], spec: &Value) -> TestResponse {
    let body = json!({ "spec": spec }).to_string();
    node.request("PATCH", &format!("/api/v1/{path}"), headers, &body).await
}

#[tokio::test]
async fn patch_changes_only_specified_fields() {
    let node = TestNode::new();
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    let alice = json!({ "password": "correct horse", "home": { "storage": "files", "folder": "/alice" },
        "allowed_networks": ["10.0.0.0/8"], "max_sessions": 3 });
    node.put("accounts/alice", alice).await;
    let hash = || node.cluster.view().accounts.get("alice").unwrap().spec.password.clone();
    let before = hash();
    let merge = "content-type: application/merge-patch+json; charset=utf-8";
    let patched = patch(
        &node,
        "accounts/alice",
        &[merge],
        &json!({ "enabled": false, "home": { "folder": "/new" } }),
    )
    .await;
    assert_eq!(patched.status, 200, "{}", patched.text);
    assert_eq!(hash(), before, "the patch changed the password");
    let read = node.request("GET", "/api/v1/accounts/alice", &[], "").await.body["spec"].clone();
    assert_eq!((&read["enabled"], &read["max_sessions"]), (&json!(false), &json!(3)));
    assert_eq!(read["home"], json!({ "storage": "files", "folder": "/new" }));
    assert_eq!(read["allowed_networks"], json!(["10.0.0.0/8"]));
    // `null` resets a field to its default and removes the password.
    let reset = json!({ "max_sessions": null, "home": null, "password": null });
    assert_eq!(patch(&node, "accounts/alice", &[], &reset).await.status, 200);
    let read = node.request("GET", "/api/v1/accounts/alice", &[], "").await.body["spec"].clone();
    assert_eq!(
        (&read["max_sessions"], &read["home"], &read["password_set"]),
        (&json!(null), &json!(null), &json!(false))
    );
    // An empty patch is valid.
    let empty = node.request("PATCH", "/api/v1/accounts/alice", &[], "{}").await;
    assert_eq!(empty.status, 200, "{}", empty.text);
}

#[tokio::test]
async fn null_does_not_lift_an_allow_list() {
    let node = TestNode::new();
    let limited = json!({ "allowed_networks": [], "restrictions": { "hours": [] } });
    node.put("accounts/alice", limited).await;
    for change in [
        json!({ "allowed_networks": null }),
        json!({ "restrictions": { "hours": null } }),
    ] {
        let refused = patch(&node, "accounts/alice", &[], &change).await;
        assert!(refused.text.contains("a list or `any`"), "{change}: {}", refused.text);
    }
    let lifted = patch(&node, "accounts/alice", &[], &json!({ "allowed_networks": "any" })).await;
    assert!(lifted.text.contains("every address is now allowed"), "{}", lifted.text);
}

#[tokio::test]
async fn tokens_are_removed_only_by_explicit_null() {
    let node = TestNode::new();
    let token = json!({ "name": "laptop", "secret_hash": "ab".repeat(32) });
    node.put("accounts/alice", json!({ "tokens": [token] })).await;
    for (change, remaining) in [(json!({ "enabled": false }), 1), (json!({ "tokens": null }), 0)] {
        let patched = patch(&node, "accounts/alice", &[], &change).await;
        assert_eq!(patched.status, 200, "{change}: {}", patched.text);
        let alice = node.cluster.view().accounts.get("alice").unwrap();
        assert_eq!(alice.spec.tokens.len(), remaining, "{change}");
    }
}

#[tokio::test]
async fn patches_each_kind_and_rejects_read_only_fields() {
    let node = TestNode::new();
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
        ("settings/cluster", json!({ "login_delay": "60s" }), ""),
        ("accounts/alice", json!({ "enabled": false }), "password_set"),
    ] {
        let patched = patch(&node, path, &[], &good).await;
        assert_eq!(patched.status, 200, "{path}: {}", patched.text);
        let unknown = patch(&node, path, &[], &json!({ "zzz": 1 })).await;
        assert_problem(&unknown, 422, "invalid", "`spec.zzz` is not a known field");
        for name in ["kind", "name", "revision", "changed_by", "changed_at"] {
            let body = json!({ name: "x" }).to_string();
            let rejected = node.request("PATCH", &format!("/api/v1/{path}"), &[], &body).await;
            assert_problem(&rejected, 422, "invalid", "is read-only");
            assert_eq!(rejected.body["field"], name);
        }
        if !read_only.is_empty() {
            let rejected = patch(&node, path, &[], &json!({ read_only: true })).await;
            assert_problem(
                &rejected,
                422,
                "invalid",
                "is read-only because it is derived from other fields",
            );
        }
    }
    assert_eq!(node.cluster.view().host_keys.get("main").unwrap().spec, host_key);
}

#[tokio::test]
async fn patch_validates_preconditions_and_body() {
    let node = TestNode::new();
    node.put("accounts/alice", json!({})).await;
    let off = json!({ "enabled": false });
    let stale = patch(&node, "accounts/alice", &["if-match: \"7\""], &off).await;
    assert_problem(&stale, 412, "precondition-failed", "now at revision 1");
    let absent = patch(&node, "accounts/nobody", &[], &off).await;
    assert_problem(&absent, 404, "not-found", "does not exist");
    let matching = patch(&node, "accounts/alice", &["if-match: \"1\""], &off).await;
    assert_eq!(matching.status, 200, "{}", matching.text);
    let fresh = patch(&node, "accounts/alice", &["if-none-match: *"], &off).await;
    assert_problem(&fresh, 412, "precondition-failed", "already exists");
    let text = patch(&node, "accounts/alice", &["content-type: text/plain"], &off).await;
    assert_problem(&text, 415, "unsupported-media-type", "merge-patch+json");
    for body in ["[]", "null", "{\"spec\": []}", "{\"spec\": null}", "{\"other\": 1}"] {
        let response = node.request("PATCH", "/api/v1/accounts/alice", &[], body).await;
        assert_eq!(response.status, 422, "{body}: {}", response.text);
    }
}

#[tokio::test]
async fn concurrent_patches_journal_only_final_rejections() {
    let mut node = TestNode::new();
    let folder = tempfile::tempdir().unwrap();
    let journal = argosy_events::Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
    node.api_mut().node.journal = journal.clone();
    node.put("accounts/alice", json!({})).await;
    // Each of twenty concurrent patches applies to the result of the previous one.
    let statuses = futures_util::future::join_all((1..=20).map(|number| {
        let change = json!({ "max_sessions": number });
        let node = &node;
        async move { patch(node, "accounts/alice", &[], &change).await.status }
    }));
    let statuses = statuses.await;
    assert!(
        statuses.iter().all(|status| *status == 200 || *status == 412),
        "{statuses:?}"
    );
    journal.stop();
    let events: String = std::fs::read_dir(folder.path())
        .unwrap()
        .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
        .collect();
    let rejected = statuses.iter().filter(|status| **status == 412).count();
    assert_eq!(events.matches("\"change-rejected\"").count(), rejected, "{events}");
    assert_eq!(
        events.matches("\"catalog-changed\"").count(),
        1 + statuses.len() - rejected,
        "{events}"
    );
}

#[tokio::test]
async fn repeated_patch_is_idempotent_after_other_changes() {
    let node = TestNode::new();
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
    assert_problem(&other, 422, "request-reused", ID);
}

#[tokio::test]
async fn unusable_service_can_be_disabled_but_not_enabled() {
    let node = TestNode::new();
    node.put("host-keys/main", json!({ "algorithm": "ed25519" })).await;
    let mut sftp = Service::sftp(2222, vec![Name::parse("main").unwrap()]);
    sftp.ssh.policy = SshPolicy::FipsNames;
    let transaction = Transaction {
        puts: vec![(Name::parse("sftp").unwrap(), Spec::Service(sftp))],
        ..Transaction::default()
    };
    commit_as_node(&node, transaction).await;
    let off = patch(&node, "services/sftp", &[], &json!({ "enabled": false })).await;
    assert_eq!(off.status, 200, "{}", off.text);
    for on in [
        json!({ "enabled": true }),
        json!({ "nodes": { "node-1": { "enabled": true } } }),
    ] {
        let rejected = patch(&node, "services/sftp", &[], &on).await;
        assert_problem(&rejected, 422, "invalid", "would reject every client");
    }
}

#[tokio::test]
async fn object_storage_keeps_its_type_and_key_and_rejects_bad_settings() {
    let node = TestNode::new();
    let spec = |prefix: &str| json!({ "type": "s3", "bucket": "files", "prefix": prefix, "access_key_id": "ID", "secret_access_key": "hunter2" });
    node.put("storages/a", spec("/a//b/")).await;
    node.put("storages/other", spec("a/bc")).await;
    patch(&node, "storages/a", &[], &json!({ "required": false })).await;
    let patched = node.request("GET", "/api/v1/storages/a", &[], "").await;
    let kept = ["type", "prefix", "secret_access_key_set"].map(|field| &patched.body["spec"][field]);
    assert_eq!(json!(kept), json!(["s3", "a/b", true]), "{}", patched.text);
    assert!(!patched.text.contains("hunter2"));
    for (change, fragment) in [
        (json!({ "prefix": "" }), "is inside storage `a`"),
        (json!({ "prefix": "a/bc/d" }), "is inside storage `other`"),
        (json!({ "prefix": "x/.argosy-staging" }), "must not contain"),
        (json!({ "bucket": "s3://files" }), "plain name"),
        (
            json!({ "endpoint": "http://user:password@host" }),
            "without a user name",
        ),
        (json!({ "secret_access_key": null }), "`ambient_credentials`"),
        (json!({ "ambient_credentials": true }), "cannot be combined"),
        (json!({ "kms_key_id": "key" }), "requires `server_side_encryption: kms`"),
        (json!({ "root": "/srv" }), "not a known field"),
        (json!({ "type": "tape" }), "must be one of `posix`, `s3`"),
    ] {
        let rejected = patch(&node, "storages/a", &[], &change).await;
        assert!(
            rejected.status == 422 && rejected.text.contains(fragment),
            "{}",
            rejected.text
        );
    }
    patch(&node, "storages/a", &[], &json!({ "type": "posix", "root": "/srv" })).await;
    let patched = node.request("GET", "/api/v1/storages/a", &[], "").await;
    assert_eq!(
        json!([patched.body["spec"]["root"], patched.body["spec"]["required"]]),
        json!(["/srv", false])
    );
}

#[tokio::test]
async fn home_is_storage_root_only_on_request() {
    let node = TestNode::new();
    for storage in ["a", "b"] {
        node.put(
            &format!("storages/{storage}"),
            json!({ "root": format!("/srv/{storage}") }),
        )
        .await;
    }
    node.put("accounts/carl", json!({})).await;
    for (home, status, folder) in [
        (json!({ "storage": "a" }), 200, "/carl"),
        (json!({ "folder": "/" }), 200, "/"),
        (json!({ "storage": "a" }), 200, "/"),
        (json!({ "storage": "b" }), 422, "/"),
        (json!({ "storage": "b", "folder": "/" }), 200, "/"),
        (json!({ "folder": null }), 200, "/carl"),
        (json!({ "storage": "a" }), 200, "/carl"),
    ] {
        let patched = patch(&node, "accounts/carl", &[], &json!({ "home": home })).await;
        assert_eq!(patched.status, status, "{home}: {}", patched.text);
        let read = node.request("GET", "/api/v1/accounts/carl", &[], "").await;
        assert_eq!(read.body["spec"]["home"]["folder"], folder, "{home}");
    }
}
