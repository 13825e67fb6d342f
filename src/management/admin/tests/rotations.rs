//! Rotations of keys, and the edits and rollbacks that must not disturb them.

use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};

use super::*;

async fn send(node: &TestNode, method: &str, path: &str, body: &Value) -> TestResponse {
    node.request(method, &format!("/api/v1/{path}"), &[], &body.to_string())
        .await
}

async fn status(node: &TestNode, path: &str) -> Value {
    let response = node.request("GET", &format!("/api/v1/{path}/rotation"), &[], "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    response.body
}

async fn step(node: &TestNode, path: &str, options: Value) -> Value {
    let response = send(node, "POST", &format!("{path}/rotation"), &options).await;
    assert_eq!(response.status, 200, "{path} {options}: {}", response.text);
    status(node, path).await
}

fn keys(status: &Value) -> [&Value; 3] {
    ["previous", "current", "next"].map(|state| &status[state])
}

#[tokio::test]
async fn file_from_before_a_rotation_never_undoes_it() {
    let pair = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap();
    let self_signed = json!({ "self_signed": { "names": ["a.example"] } });
    let none = &Value::Null;
    // The last column is the status of applying the file after the old key has been retired.
    for (path, file, key, expected) in [
        ("host-keys/k", json!({ "algorithm": "ed25519" }), json!({}), 200),
        (
            "host-keys/k",
            json!({ "algorithm": "ed25519" }),
            json!({ "algorithm": "ecdsa-nistp256" }),
            422,
        ),
        (
            "host-keys/k",
            json!({ "private_key": pair.private.as_str() }),
            json!({}),
            422,
        ),
        ("certificates/k", self_signed.clone(), json!({}), 200),
        ("certificates/k", self_signed, json!({ "names": ["b.example"] }), 422),
        ("pgp-keys/k", json!({ "user_id": "A" }), json!({}), 200),
        ("pgp-keys/k", json!({ "user_id": "A" }), json!({ "subject": "B" }), 422),
    ] {
        let node = TestNode::new();
        node.put(path, file.clone()).await;
        let prepared = step(&node, path, json!({ "key": key })).await;
        let [_, old, new] = keys(&prepared);
        assert_ne!(old, new);
        let text = prepared["announcement"].as_str().unwrap();
        for part in [&old["fingerprint"], &new["fingerprint"], &new["text"]] {
            assert!(text.contains(part.as_str().unwrap().trim_end()), "{text}");
        }
        for (name, state) in [
            ("switch", [old, new, none]),
            ("cancel", [none, old, new]),
            ("switch", [old, new, none]),
        ] {
            step(&node, path, json!({ "step": name })).await;
            node.put(path, file.clone()).await;
            assert_eq!(keys(&status(&node, path).await), state, "{path} {key} {name}");
        }
        let object = node.request("GET", &format!("/api/v1/{path}"), &[], "").await;
        assert_eq!(object.body["spec"]["previous_fingerprint"], old["fingerprint"]);
        assert!(!object.text.contains("$sealed"), "{}", object.text);

        step(&node, path, json!({ "step": "retire" })).await;
        let applied = send(&node, "PUT", path, &json!({ "spec": file })).await;
        assert_eq!(applied.status, expected, "{path} {key}: {}", applied.text);
        assert_eq!(keys(&status(&node, path).await), [none, new, none]);
    }
}

#[tokio::test]
async fn edit_does_not_regenerate_a_pinned_key() {
    let node = TestNode::new();
    node.put("host-keys/k", json!({})).await;
    node.put("certificates/k", json!({ "self_signed": { "names": ["a.example"] } }))
        .await;
    node.put("pgp-keys/k", json!({ "user_id": "A" })).await;
    node.put("services/sftp", json!({ "port": 22, "host_keys": ["k"] }))
        .await;
    node.put(
        "services/web",
        json!({ "type": "https", "port": 443, "tls": { "certificates": ["k"] } }),
    )
    .await;
    for (path, edit) in [
        ("host-keys/k", json!({ "algorithm": "ecdsa-nistp256" })),
        ("certificates/k", json!({ "self_signed": { "names": ["b.example"] } })),
        ("pgp-keys/k", json!({ "user_id": "B" })),
    ] {
        for method in ["PUT", "PATCH"] {
            let refused = send(&node, method, path, &json!({ "spec": edit })).await;
            assert!(
                refused.status == 422 && refused.text.contains("rotate k"),
                "{method} {path}: {}",
                refused.text
            );
        }
    }
}

#[tokio::test]
async fn prepared_host_key_is_checked_and_announced() {
    let node = TestNode::new();
    let path = "host-keys/k";
    node.put(path, json!({ "algorithm": "ecdsa-nistp256" })).await;
    node.put(
        "services/sftp",
        json!({ "port": 22, "host_keys": ["k"], "ssh": { "policy": "fips-names" } }),
    )
    .await;
    node.put("partners/acme", json!({ "contacts": [{ "email": "it@acme.example" }] }))
        .await;
    node.put("accounts/acme", json!({ "partner": "acme" })).await;
    node.put("accounts/alice", json!({})).await;
    let unusable = send(
        &node,
        "POST",
        "host-keys/k/rotation",
        &json!({ "key": { "algorithm": "ed25519" } }),
    )
    .await;
    assert_problem(&unusable, 422, "invalid", "matches no host key");

    let prepared = step(&node, path, json!({ "switch_at": "2099-01-01T00:00:00Z" })).await;
    assert_eq!(
        prepared["users"]["partners"],
        json!([{ "name": "acme", "contacts": ["it@acme.example"] }])
    );
    assert_eq!(
        prepared["users"]["accounts"],
        json!([{ "name": "alice", "contacts": [] }])
    );
    let sheet = node.request("GET", "/api/v1/accounts/acme/endpoints", &[], "").await;
    for state in ["current", "next"] {
        assert!(
            sheet.text.contains(prepared[state]["fingerprint"].as_str().unwrap()),
            "{}",
            sheet.text
        );
    }

    // A rollback of the switch does not restore the date, which would repeat it.
    step(&node, path, json!({ "step": "switch" })).await;
    let rollback = json!({ "revision": prepared["revision"], "revive": [{ "kind": "host-key", "name": "k" }] });
    assert_eq!(send(&node, "POST", "rollback", &rollback).await.status, 200);
    let restored = status(&node, path).await;
    assert_eq!(keys(&restored), keys(&prepared));
    assert!(restored["switch_at"].is_null());
    assert!(step(&node, path, json!({ "step": "cancel" })).await["next"].is_null());
}
