//! Applying a file keeps what was changed in another way.

use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};

use super::*;

const LEAKED: &str = "quartz-Meadow-71-lantern";
const CHANGED: &str = "violet-Harbor-28-compass";
const NEW: &str = "amber-Glacier-93-thimble";

fn file(kind: &str, spec: &Value) -> Value {
    json!({"source": "a.yaml", "objects": [{"kind": kind, "name": "x", "spec": spec}]})
}

/// Returns `value` with the members of `changes`.
fn with(value: &Value, changes: &Value) -> Value {
    let mut fields = value.as_object().unwrap().clone();
    fields.extend(changes.as_object().unwrap().clone());
    Value::Object(fields)
}

async fn apply(node: &TestNode, document: &Value, status: u16) -> TestResponse {
    let response = node.request("POST", "/api/v1/apply", &[], &document.to_string()).await;
    assert_eq!(response.status, status, "{document}: {}", response.text);
    let text = format!("{} {:?}", response.text, node.cluster.view().operational.last_applied);
    assert!([LEAKED, CHANGED, NEW].iter().all(|secret| !text.contains(*secret)));
    response
}

async fn get(node: &TestNode, path: &str) -> Value {
    node.request("GET", &format!("/api/v1/{path}"), &[], "").await.body
}

async fn patch(node: &TestNode, path: &str, fields: &Value) {
    let headers = ["content-type: application/json"];
    let response = node
        .request("PATCH", &format!("/api/v1/{path}"), &headers, &spec(fields))
        .await;
    assert_eq!(response.status, 200, "{}", response.text);
}

#[tokio::test]
async fn file_changes_only_its_own_fields() {
    let [a, b, c] = [(); 3].map(|()| generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public);
    let first = json!({"max_sessions": 1, "keys": [a, b], "allowed_networks": ["10.0.0.1", "10.0.0.2"]});
    // What an administrator changes, what the file changes, and the result unless that is a conflict.
    #[rustfmt::skip]
    let cases = [
        (json!({"enabled": false}), json!({"enabled": true}), Some(json!({"enabled": false}))),
        (json!({"enabled": false}), json!({"max_sessions": null}), Some(json!({"enabled": false, "max_sessions": null}))),
        (json!({"max_sessions": 2}), json!({"max_sessions": 2}), Some(json!({"max_sessions": 2}))),
        (json!({"max_sessions": 2}), json!({"max_sessions": 3}), None),
        (json!({"keys": [b]}), json!({"keys": [a, c]}), Some(json!({"keys": [c]}))),
        (json!({"keys": [b]}), json!({"keys": [{"key": a, "comment": "new"}, b]}), None),
        (json!({"allowed_networks": []}), json!({"allowed_networks": ["10.0.0.1/32", "10.0.0.3"]}), Some(json!({"allowed_networks": ["10.0.0.3"]}))),
        (json!({"allowed_networks": []}), json!({"allowed_networks": "any"}), None),
        (json!({"password": CHANGED}), json!({"password": NEW}), None),
    ];
    for (edit, change, expected) in cases {
        let node = TestNode::new();
        apply(&node, &file("account", &first), 200).await;
        patch(&node, "accounts/x", &edit).await;
        let edited = get(&node, "accounts/x").await;
        assert_eq!(edited["managed_by"], "a.yaml");
        let second = file("account", &with(&first, &change));
        let Some(expected) = expected else {
            assert_problem(&apply(&node, &second, 409).await, 409, "conflict", "root@node-1");
            assert_eq!(get(&node, "accounts/x").await, edited);

            let forced = json!({"force_conflicts": true, "revive": [{"kind": "account", "name": "x"}]});
            apply(&node, &with(&second, &forced), 200).await;
            assert_ne!(get(&node, "accounts/x").await, edited);
            continue;
        };
        apply(&node, &second, 200).await;
        node.put("accounts/y", with(&first, &expected)).await;
        assert_eq!(
            get(&node, "accounts/x").await["spec"],
            get(&node, "accounts/y").await["spec"],
            "{change}"
        );
    }
}

#[tokio::test]
async fn unchanged_file_undoes_no_revocation() {
    let server = json!({"type": "ftp", "host": "a.example", "username": "u", "password": LEAKED});
    let host_key = || json!({"private_key": generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().private.as_str()});
    for (kind, first, edit) in [
        ("account", json!({"password": LEAKED}), json!({"password": CHANGED})),
        ("account", json!({"password": LEAKED}), json!({"password": null})),
        ("storage", server, json!({"password": CHANGED})),
        ("host-key", host_key(), host_key()),
    ] {
        let node = TestNode::new();
        let path = format!("{kind}s/x");
        let document = file(kind, &first);
        let created = apply(&node, &document, 200).await;
        assert!(!apply(&node, &document, 200).await.text.contains("differs"));
        assert_eq!(get(&node, &path).await["revision"], created.body["revision"]);
        patch(&node, &path, &edit).await;
        for note in ["differs from the file", "stays deleted"] {
            let before = get(&node, &path).await;
            for options in [json!({"force_conflicts": true}), json!({"source": note})] {
                assert!(apply(&node, &with(&document, &options), 200).await.text.contains(note));
                assert_eq!(get(&node, &path).await["revision"], before["revision"], "{kind}");
            }
            node.request("DELETE", &format!("/api/v1/{path}"), &[], "").await;
        }
        let revive = json!({"overwrite": true, "revive": [{"kind": kind, "name": "x"}]});
        apply(&node, &with(&document, &revive), 200).await;
        assert_eq!(get(&node, &path).await["name"], "x");
    }
}

#[tokio::test]
async fn change_that_was_undone_for_another_source_is_a_conflict() {
    let forced = json!({"force_conflicts": true, "revive": [{"kind": "account", "name": "x"}]});
    for enabled in [true, false] {
        let node = TestNode::new();
        let first = json!({"enabled": enabled});
        let second = file("account", &json!({"enabled": !enabled}));
        let copy = with(&second, &json!({"source": "b.yaml"}));
        apply(&node, &file("account", &first), 200).await;
        apply(&node, &with(&copy, &forced), 200).await;
        patch(&node, "accounts/x", &first).await;
        assert_problem(&apply(&node, &second, 409).await, 409, "conflict", "`enabled`");
        apply(&node, &with(&second, &forced), 200).await;
        assert_eq!(get(&node, "accounts/x").await["spec"]["enabled"], !enabled);
    }
}

#[tokio::test]
async fn secret_is_set_when_it_changes_and_only_for_its_own_server() {
    let node = TestNode::new();
    let mut server = json!({"type": "ftp", "host": "a.example", "username": "u", "password": LEAKED});
    let stored = || Spec::from(node.cluster.view().storages.get("x").unwrap().spec.clone()).secrets();
    apply(&node, &file("storage", &server), 200).await;
    for (change, is_set) in [(json!({"root": "/in"}), false), (json!({"password": NEW}), true)] {
        let before = stored();
        server = with(&server, &change);
        apply(&node, &file("storage", &server), 200).await;
        assert_eq!(stored() != before, is_set, "{change}");
    }
    patch(&node, "storages/x", &json!({"host": "b.example", "password": CHANGED})).await;
    let document = file("storage", &with(&server, &json!({"password": LEAKED})));
    assert_problem(&apply(&node, &document, 409).await, 409, "conflict", "`host`");
}

#[tokio::test]
async fn without_a_record_only_a_current_export_changes_an_object() {
    let node = TestNode::new();
    node.put("accounts/x", json!({"enabled": false})).await;
    let plain = file("account", &json!({}));
    let values = "`enabled`: last applied unknown, now false, in the file true";
    assert_problem(&apply(&node, &plain, 409).await, 409, "conflict", values);
    let revived = with(&plain, &json!({"revive": [{"kind": "account", "name": "x"}]}));
    apply(&node, &with(&get(&node, "export").await, &revived), 200).await;
    assert_eq!(get(&node, "accounts/x").await["spec"]["enabled"], true);

    let outdated = with(
        &get(&node, "export").await,
        &file("account", &json!({"max_sessions": 1})),
    );
    patch(&node, "accounts/x", &json!({"enabled": false})).await;
    apply(&node, &outdated, 409).await;

    node.put("groups/x", json!({})).await;
    node.request("DELETE", "/api/v1/groups/x", &[], "").await;
    apply(&node, &file("group", &json!({})), 409).await;
}
