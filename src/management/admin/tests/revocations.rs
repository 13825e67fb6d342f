//! What was revoked returns only if an owner names it, and an undo touches only its own change.

use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};

use super::*;

const LEAKED: &str = "quartz-Meadow-71-lantern";
const CHANGED: &str = "violet-Harbor-28-compass";

async fn post(node: &TestNode, path: &str, body: &Value) -> TestResponse {
    node.request("POST", &format!("/api/v1/{path}"), &[], &body.to_string())
        .await
}

async fn succeeds(node: &TestNode, path: &str, body: &Value) {
    let response = post(node, path, body).await;
    assert_eq!(response.status, 200, "{path} {body}: {}", response.text);
}

async fn delete(node: &TestNode, path: &str) -> Value {
    let response = node.request("DELETE", &format!("/api/v1/{path}"), &[], "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    json!(node.cluster.view().revision)
}

fn public_key() -> Value {
    json!(generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public)
}

fn host_key() -> Value {
    json!({"private_key": generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().private.as_str()})
}

fn naming(body: &Value, kind: &str) -> Value {
    let mut body = body.clone();
    body["revive"] = json!([{"kind": kind, "name": "x"}]);
    body
}

#[tokio::test]
async fn revoked_credential_returns_only_if_named() {
    let ca = public_key();
    let until = |year: u32| json!({"administrator": "anna", "expires_at": format!("{year}-01-01T00:00:00Z")});
    let trusting = |names: &[&str]| json!({"port": 2222, "host_keys": ["main"], "user_authorities": names});
    #[rustfmt::skip]
    let cases = [
        ("account", "accounts/x", json!({"password": LEAKED}), json!({"password": CHANGED})),
        ("account", "accounts/x", json!({"keys": [public_key()]}), json!({})),
        ("host-key", "host-keys/x", host_key(), host_key()),
        ("authority", "authorities/x", json!({"keys": [ca]}), json!({"keys": [public_key()]})),
        ("authority", "authorities/x", json!({"keys": [ca]}), json!({"keys": [ca], "revoked_serials": [7]})),
        ("account", "accounts/x", json!({"enabled": true}), json!({"enabled": false})),
        ("account", "accounts/x", json!({"principals": ["a", "b"]}), json!({"principals": ["b"]})),
        ("account", "accounts/x", json!({"expires_at": null}), json!({"expires_at": "2098-01-01T00:00:00Z"})),
        ("administrator", "administrators/x", json!({"role": "viewer"}), json!({"role": "viewer", "enabled": false})),
        ("partner", "partners/x", json!({"enabled": true}), json!({"enabled": false})),
        ("api-token", "api-tokens/x", until(2099), until(2098)),
        ("service", "services/x", trusting(&["ca"]), trusting(&[])),
    ];
    for (kind, path, first, second) in cases {
        for way in ["undo", "apply"] {
            let node = TestNode::new();
            node.put("administrators/anna", json!({"role": "owner"})).await;
            node.put("authorities/ca", json!({"keys": [ca]})).await;
            node.put("host-keys/main", host_key()).await;
            node.put(path, first.clone()).await;
            let revocation = node.put(path, second.clone()).await;

            let body = match way {
                "undo" => json!({"revision": revocation.body["revision"]}),
                _ => json!({"objects": [{"kind": kind, "name": "x", "spec": first}]}),
            };
            assert_problem(&post(&node, way, &body).await, 422, "invalid", "--revive");
            succeeds(&node, way, &naming(&body, kind)).await;
        }
    }
}

#[tokio::test]
async fn credential_does_not_pass_to_a_successor() {
    let node = TestNode::new();
    let first = json!({"keys": [public_key()]});
    let created = node.put("accounts/x", first.clone()).await;
    let deletion = delete(&node, "accounts/x").await;
    node.put("accounts/x", json!({})).await;

    for (way, body) in [
        ("undo", json!({"revision": deletion})),
        ("rollback", json!({"revision": created.body["revision"]})),
        (
            "apply",
            json!({"objects": [{"kind": "account", "name": "x", "spec": first}]}),
        ),
    ] {
        let refused = post(&node, way, &naming(&body, "account")).await;
        assert!(refused.status >= 400, "{way}: {}", refused.text);
        assert!(node.cluster.view().accounts.get("x").unwrap().spec.keys.is_empty());
    }

    let other = json!({"objects": [{"kind": "account", "name": "y", "spec": first}]});
    succeeds(&node, "apply", &other).await;
}

#[tokio::test]
async fn only_an_owner_sets_a_revoked_key_again() {
    let node = TestNode::new();
    let token = create_administrator(&node, "otto", "operator").await;
    let first = json!({"keys": [public_key()]});
    node.put("accounts/x", first.clone()).await;
    node.put("accounts/x", json!({})).await;

    let request = http::Request::put("/api/v1/accounts/x").header("authorization", format!("Bearer {token}"));
    let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
    let refused = node.send(request.body(spec(&first)).unwrap(), Some(origin)).await;
    assert_problem(&refused, 403, "forbidden", "only an owner");
    node.put("accounts/x", first).await;
}

#[tokio::test]
async fn operator_restores_access_that_is_no_credential() {
    let node = TestNode::new();
    let token = create_administrator(&node, "otto", "operator").await;
    let first = json!({"enabled": true, "principals": ["a"]});
    let file = json!({"objects": [{"kind": "account", "name": "x", "spec": first}]});
    node.put("accounts/x", first.clone()).await;

    for (method, path, body, status) in [
        ("POST", "apply", file.to_string(), 422),
        ("POST", "apply", naming(&file, "account").to_string(), 200),
        ("PUT", "accounts/x", spec(&first), 200),
    ] {
        node.put("accounts/x", json!({"enabled": false, "principals": ["b"]}))
            .await;

        let request = http::Request::builder().method(method).uri(format!("/api/v1/{path}"));
        let request = request.header("authorization", format!("Bearer {token}"));
        let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
        let response = node.send(request.body(body).unwrap(), Some(origin)).await;
        assert_eq!(response.status, status, "{path}: {}", response.text);
    }
}

#[tokio::test]
async fn undo_keeps_later_changes() {
    let node = TestNode::new();
    node.put("accounts/x", json!({"max_sessions": 1})).await;
    let mistake = node.put("accounts/x", json!({"max_sessions": 2})).await;
    let disabled = node
        .put("accounts/x", json!({"max_sessions": 2, "enabled": false}))
        .await;
    node.put("groups/later", json!({})).await;

    let undo = json!({"revision": mistake.body["revision"]});
    succeeds(&node, "undo", &undo).await;
    let view = node.cluster.view();
    let account = view.accounts.get("x").unwrap();
    assert_eq!(account.spec.max_sessions, Some(1));
    assert!(!account.spec.enabled && view.groups.contains_key("later"));

    let enable = json!({"revision": disabled.body["revision"]});
    assert_problem(
        &post(&node, "undo", &enable).await,
        422,
        "invalid",
        "--revive account/x",
    );

    node.put("accounts/x", json!({"max_sessions": 3})).await;
    assert_problem(&post(&node, "undo", &undo).await, 422, "invalid", "changed again");
}

#[tokio::test]
async fn secret_that_its_file_drops_is_revoked() {
    let server = json!({"type": "ftp", "host": "a.example", "username": "u"});
    for (kind, without) in [("account", json!({})), ("storage", server)] {
        let node = TestNode::new();
        let mut with = without.clone();
        with["password"] = json!(LEAKED);

        for (fields, is_set) in [(&with, true), (&without, false), (&without, false)] {
            let file = json!({"source": "a.yaml", "objects": [{"kind": kind, "name": "x", "spec": fields}]});
            succeeds(&node, "apply", &file).await;
            let object = node.request("GET", &format!("/api/v1/{kind}s/x"), &[], "").await;
            assert_eq!(object.body["spec"]["password_set"], is_set, "{kind}");
        }
    }
}
