//! The export of one partner, applied to another cluster.

use super::*;

async fn apply(node: &TestNode, document: &Value) -> TestResponse {
    node.request("POST", "/api/v1/apply", &[], &document.to_string()).await
}

#[tokio::test]
async fn exported_partner_applies_elsewhere_once_all_that_is_listed_is_supplied() {
    let receive = json!({ "account": "acme", "require_signature": false, "require_encryption": false });
    let as2 = json!({ "local_name": "US", "partner_name": "ACME", "username": "us", "password": "secret-1", "receive": receive });
    let server = json!({ "partner": "acme", "type": "sftp", "host": "example.org", "username": "us", "generate_key": "ed25519" });
    let objects = json!([
        { "kind": "group", "name": "shared", "spec": {} },
        { "kind": "account", "name": "staff", "spec": {} },
        { "kind": "account", "name": "acme", "spec": { "partner": "acme", "groups": ["shared"] } },
        { "kind": "storage", "name": "acme", "spec": server },
        { "kind": "pgp-key", "name": "acme", "spec": { "partner": "acme", "user_id": "Us <us@example.org>" } },
        { "kind": "certificate", "name": "acme", "spec": { "partner": "acme", "self_signed": { "names": ["example.org"] } } },
        { "kind": "partner", "name": "acme", "spec": { "as2": as2 } },
    ]);
    let source = TestNode::new();
    let created = apply(&source, &json!({ "objects": objects })).await;
    assert_eq!(created.status, 200, "{}", created.text);
    let export = source.request("GET", "/api/v1/export?partner=acme", &[], "").await;
    assert!(!export.text.contains("secret-1"));
    let mut document = export.body.clone();

    let target = TestNode::new();
    let missing = ": group `shared`, `as2.password` of partner `acme`";
    assert_problem(&apply(&target, &document).await, 422, "invalid", missing);
    target.put("groups/shared", json!({})).await;
    let objects = document["objects"].as_array_mut().unwrap();
    assert_eq!(objects.len(), 5);
    let partner = objects.iter_mut().find(|object| object["kind"] == "partner").unwrap();
    partner["spec"]["as2"]["password"] = "secret-2".into();
    let applied = apply(&target, &document).await;
    assert_eq!(applied.status, 200, "{}", applied.text);
    let first = target.cluster.view();
    assert!(
        first
            .storages
            .get("acme")
            .unwrap()
            .spec
            .sftp()
            .unwrap()
            .public_key
            .is_some()
    );

    // The unedited file keeps what was supplied and generated.
    let repeated = apply(&target, &export.body).await;
    assert_eq!(repeated.status, 200, "{}", repeated.text);
    for kind in Kind::ALL {
        assert!(first.changed(&target.cluster.view(), kind).is_empty(), "{kind}");
    }
}

#[tokio::test]
async fn rollback_removes_an_applied_partner_with_its_keys() {
    let node = TestNode::new();
    node.put("groups/earlier", json!({})).await;
    let target = json!({ "revision": node.cluster.view().revision }).to_string();
    let objects = json!([
        { "kind": "pgp-key", "name": "acme", "spec": { "partner": "acme", "user_id": "Us <us@example.org>" } },
        { "kind": "partner", "name": "acme", "spec": {} },
    ]);
    assert_eq!(apply(&node, &json!({ "objects": objects })).await.status, 200);
    let rollback = node.request("POST", "/api/v1/rollback", &[], &target).await;
    assert_eq!(rollback.status, 200, "{}", rollback.text);
    let view = node.cluster.view();
    assert!(view.partners.is_empty());
    assert!(!view.pgp_keys.contains_key("acme"));
}
