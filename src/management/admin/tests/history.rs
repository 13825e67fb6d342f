//! History, diffs, rollbacks, dry runs and exports.

use argosy_crypto::certificates::pem;
use argosy_model::clock::UnixMillis;
use argosy_model::x509::testing;
use russh::keys::key::safe_rng;
use russh::keys::ssh_key::certificate::{Builder, CertType};
use russh::keys::{Algorithm, PrivateKey, PublicKey};
use serde_json::json;

use super::*;

async fn get(node: &TestNode, path: &str) -> Value {
    let response = node.request("GET", &format!("/api/v1/{path}"), &[], "").await;
    assert_eq!(response.status, 200, "{path}: {}", response.text);
    response.body
}

async fn post(node: &TestNode, path: &str, body: &Value) -> TestResponse {
    node.request("POST", &format!("/api/v1/{path}"), &[], &body.to_string())
        .await
}

/// Returns a node with five revisions: create a storage, create alice, update alice, create bob, delete alice.
async fn node_with_history() -> TestNode {
    let node = TestNode::new();
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    node.put(
        "accounts/alice",
        json!({ "password": "correct horse", "max_sessions": 2 }),
    )
    .await;
    node.put(
        "accounts/alice",
        json!({ "password": "another horse", "max_sessions": 9, "enabled": false }),
    )
    .await;
    node.put("accounts/bob", json!({ "home": { "storage": "files" } }))
        .await;
    node.request("DELETE", "/api/v1/accounts/alice", &[], "").await;
    node
}

#[tokio::test]
async fn history_records_actor_source_and_diff() {
    let node = node_with_history().await;
    let all = get(&node, "history").await;
    let revisions: Vec<_> = all["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| &entry["revision"])
        .collect();
    assert_eq!(revisions, [5, 4, 3, 2, 1]);
    let first = &all["entries"][0];
    assert_eq!(
        (&first["action"], &first["actor"], &first["from"]),
        (&json!("delete"), &json!("root@node-1"), &Value::Null)
    );
    assert_eq!(first["changed_fields"], json!([]));
    assert_eq!(
        all["entries"][2]["changed_fields"],
        json!(["enabled", "max_sessions", "password"])
    );
    let page = get(&node, "history?limit=2").await;
    assert_eq!(page["next"], "4-0");
    let page = get(&node, "history?limit=9&after=4-0").await;
    assert_eq!(
        (page["entries"].as_array().unwrap().len(), &page["next"]),
        (3, &Value::Null)
    );
    assert_eq!(get(&node, "history?kind=storage").await["entries"][0]["name"], "files");
    assert_eq!(
        get(&node, "history?name=al*").await["entries"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    assert_eq!(get(&node, "history?actor=nobody").await["entries"], json!([]));

    let third = get(&node, "history/3").await;
    let object = &third["objects"][0];
    assert_eq!(
        (
            &object["before"]["spec"]["max_sessions"],
            &object["after"]["spec"]["max_sessions"]
        ),
        (&json!(2), &json!(9))
    );
    assert_eq!(object["secrets_changed"], json!(["password"]));
    assert!(!third.to_string().contains("argon2"));
    let diff = get(&node, "history/diff?kind=account&name=alice&from=2&to=3").await;
    let fields: Vec<_> = diff["fields"]
        .as_array()
        .unwrap()
        .iter()
        .map(|field| &field["field"])
        .collect();
    assert!(
        fields.contains(&&json!("spec.max_sessions")) && fields.contains(&&json!("spec.enabled")),
        "{diff}"
    );
    assert_eq!(
        get(&node, "history/diff?kind=account&name=alice&from=3").await["action"],
        "delete"
    );
    for (path, status, problem_type) in [
        ("history/9", 404, "not-found"),
        ("history/x", 400, "malformed"),
        ("history?after=x", 400, "malformed"),
        ("history/diff?kind=account&name=nobody&from=1", 404, "not-found"),
        ("history/diff?kind=account&name=alice", 400, "malformed"),
    ] {
        assert_problem(
            &node.request("GET", &format!("/api/v1/{path}"), &[], "").await,
            status,
            problem_type,
            "",
        );
    }
}

#[tokio::test]
async fn rollback_skips_credentials_by_default() {
    let node = node_with_history().await;
    let before = node.cluster.view().revision;
    let dry = post(&node, "rollback?dry_run=true", &json!({ "revision": 3 })).await;
    assert_eq!(dry.status, 200, "{}", dry.text);
    assert_eq!(
        dry.body["plan"]["counts"],
        json!({ "create": 1, "update": 0, "delete": 1, "unchanged": 0 })
    );
    assert_eq!(node.cluster.view().revision, before, "a dry run changed something");

    let alice_only = json!({ "revision": 2, "objects": [{ "kind": "account", "name": "alice" }] });
    let rollback = post(&node, "rollback", &alice_only).await;
    assert_eq!(rollback.status, 200, "{}", rollback.text);
    let alice = node.cluster.view().accounts.get("alice").unwrap().spec.clone();
    assert_eq!(
        (alice.max_sessions, alice.enabled, alice.password),
        (Some(2), false, None)
    );
    assert!(
        rollback.body["skipped"].to_string().contains("password"),
        "{}",
        rollback.text
    );
    assert!(
        node.cluster.view().accounts.get("bob").is_some(),
        "an object that was not selected was rolled back"
    );

    let full = json!({ "revision": 2, "revive": [{ "kind": "account", "name": "alice" }] });
    assert_problem(&post(&node, "rollback", &full).await, 422, "invalid", "same name");
    node.request("DELETE", "/api/v1/accounts/alice", &[], "").await;
    assert_eq!(post(&node, "rollback", &full).await.status, 200);
    let view = node.cluster.view();
    let alice = view.accounts.get("alice").unwrap().spec.clone();
    assert!(alice.enabled && alice.password.is_some());
    assert!(view.accounts.get("bob").is_none());
    let again = post(&node, "rollback", &full).await;
    assert_eq!(
        (again.status, &again.body["revision"]),
        (200, &json!(view.revision)),
        "{}",
        again.text
    );

    let early = post(&node, "rollback", &json!({ "revision": 0 })).await;
    assert_problem(&early, 410, "gone", "the oldest retained revision is 1");
    assert_eq!(early.body["oldest"], 1);
    assert_problem(
        &post(&node, "rollback", &json!({ "revision": 99 })).await,
        404,
        "not-found",
        "does not exist yet",
    );
    assert_problem(
        &post(&node, "rollback", &json!({})).await,
        422,
        "invalid",
        "`revision` is missing",
    );
}

#[tokio::test]
async fn pruned_auto_ban_is_not_backdated_or_rolled_back() {
    let node = node_with_history().await;
    let before = node.cluster.view().revision;
    for number in 0..=argosy_model::catalog::limits::MAX_HISTORY_BANS {
        create_auto_ban(&node, number).await;
    }
    // The history record of the first ban has been pruned.
    assert_problem(
        &node
            .request("GET", &format!("/api/v1/history/{}", before + 1), &[], "")
            .await,
        404,
        "not-found",
        "retained for less time",
    );
    let diff = get(&node, &format!("history/diff?kind=ban&name=auto-0&from={before}")).await;
    assert_eq!(diff["action"], "create", "{diff}");
    let full = json!({ "revision": before, "revive": [{ "kind": "ban", "name": "auto-0" }] });
    let rollback = post(&node, "rollback?dry_run=true", &full).await;
    assert_eq!(rollback.body["plan"]["changes"], json!([]), "{}", rollback.text);
}

#[tokio::test]
async fn rollback_blocked_by_credential_gives_hint() {
    let node = node_with_history().await;
    node.put("administrators/first", json!({ "role": "owner" })).await;
    let before = node.cluster.view().revision;
    create_administrator(&node, "anna", "viewer").await;
    for path in ["rollback?dry_run=true", "rollback"] {
        let rejected = post(&node, path, &json!({ "revision": before })).await;
        assert_problem(&rejected, 409, "in-use", "api-token `anna`");
        assert_problem(&rejected, 409, "in-use", "--revive");
        assert_problem(&rejected, 409, "in-use", "--object");
    }
    let full = json!({ "revision": before, "revive": [{ "kind": "api-token", "name": "anna" }] });
    let rollback = post(&node, "rollback", &full).await;
    assert_eq!(rollback.status, 200, "{}", rollback.text);
    assert!(!node.cluster.view().administrators.contains_key("anna"));
}

#[tokio::test]
async fn dry_run_reports_plan_or_error() {
    let node = node_with_history().await;
    let bob = |spec: Value| json!({ "objects": [{ "kind": "account", "name": "bob", "spec": spec }] });
    let home = json!({ "storage": "files" });
    let same = post(&node, "apply?dry_run=true", &bob(json!({ "home": home }))).await;
    assert_eq!(same.body["plan"]["counts"]["unchanged"], 1, "{}", same.text);
    let other = post(
        &node,
        "apply?dry_run=true",
        &bob(json!({ "home": home, "max_sessions": 1, "password": "correct horse" })),
    )
    .await;
    let change = &other.body["plan"]["changes"][0];
    assert_eq!(
        (&change["action"], &change["secrets_changed"]),
        (&json!("update"), &json!(["password"]))
    );
    assert!(change["fields"].to_string().contains("spec.max_sessions"), "{change}");
    let dangling = post(
        &node,
        "apply?dry_run=true",
        &bob(json!({ "home": { "storage": "none" } })),
    )
    .await;
    assert_problem(&dangling, 422, "missing-reference", "storage `none`");
    assert_eq!(dangling.body["plan"]["counts"]["update"], 1);
    assert_eq!(node.cluster.view().revision, 5);
}

#[tokio::test]
async fn export_and_apply_reproduce_catalog() {
    let node = node_with_history().await;
    node.put("host-keys/main", json!({})).await;
    node.put("services/sftp", json!({ "port": 22, "host_keys": ["main"] }))
        .await;
    node.put("groups/partners", json!({ "groups": [] })).await;
    node.put("settings/cluster", json!({ "passwords": { "history_count": 2 } }))
        .await;
    for password in ["battery staple", "correct horse"] {
        node.put(
            "accounts/carol",
            json!({ "password": password, "groups": ["partners"] }),
        )
        .await;
    }
    let token = create_administrator(&node, "anna", "owner").await;

    let plain = get(&node, "export").await;
    assert!(
        !plain.to_string().contains("argon2") && !plain.to_string().contains("PRIVATE"),
        "{plain}"
    );
    let omitted = plain["omitted"].to_string();
    assert!(
        omitted.contains("carol") && omitted.contains("main") && omitted.contains("anna"),
        "{omitted}"
    );

    let full = get(&node, "export?with_credentials=true").await;
    let other = TestNode::new();
    let applied = post(&other, "apply", &full).await;
    assert_eq!(applied.status, 200, "{}", applied.text);
    let source = node.cluster.view();
    let target = other.cluster.view();
    let carol = |view: &argosy_model::catalog::View| view.accounts.get("carol").unwrap().spec.clone();
    let mut imported = carol(&target);
    assert!(imported.password_state.restored_at.take().is_some());
    assert_eq!(carol(&source), imported);
    assert_eq!(carol(&target).password_state.previous_hashes.len(), 1);
    let public = |view: &argosy_model::catalog::View| view.host_keys.get("main").unwrap().spec.public_key.clone();
    assert_eq!(public(&source), public(&target));
    assert_eq!(
        get(&other, "export?with_credentials=true").await["objects"],
        full["objects"]
    );
    let header = format!("Bearer {token}");
    assert_eq!(
        remote_request(&other, "GET", "/api/v1/status", &[&header]).await.status,
        200
    );
    // A paginated export has the same content.
    let mut after = String::new();
    let mut paged = Vec::new();
    loop {
        let page = get(&node, &format!("export?with_credentials=true&limit=2{after}")).await;
        paged.extend(page["objects"].as_array().unwrap().clone());
        let Some(next) = page["next"].as_str() else { break };
        after = format!("&after={next}");
    }
    assert_eq!(json!(paged), full["objects"]);
    // Only an owner may export credentials.
    let viewer = create_administrator(&node, "vera", "viewer").await;
    let header = format!("Bearer {viewer}");
    let rejected = remote_request(&node, "GET", "/api/v1/export?with_credentials=true", &[&header]).await;
    assert_problem(&rejected, 403, "forbidden", "owner");
    assert_eq!(
        remote_request(&node, "GET", "/api/v1/export", &[&header]).await.status,
        200
    );
}

#[tokio::test]
async fn applying_export_removes_deleted_password() {
    let node = TestNode::new();
    let other = TestNode::new();
    for target in [&node, &other] {
        target
            .put("accounts/alice", json!({ "password": "correct horse" }))
            .await;
    }
    node.put("accounts/alice", json!({ "password": null })).await;
    let full = get(&node, "export?with_credentials=true").await;
    assert_eq!(post(&other, "apply", &full).await.status, 200);
    assert_eq!(get(&other, "accounts/alice").await["spec"]["password_set"], false);
}

#[tokio::test]
async fn hash_import_requires_owner_and_limited_cost() {
    let node = TestNode::new();
    let hash = argosy_auth::hash_password("correct horse").unwrap().0;
    let token = create_administrator(&node, "otto", "operator").await;
    let body = spec(&json!({ "password_hash": hash }));
    let request = http::Request::put("/api/v1/accounts/a").header("authorization", format!("Bearer {token}"));
    let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
    let rejected = node.send(request.body(body.clone()).unwrap(), Some(origin)).await;
    assert_problem(&rejected, 403, "forbidden", "only an owner");
    let put = async |body: &str| node.request("PUT", "/api/v1/accounts/a", &[], body).await;
    assert_eq!(put(&body).await.status, 200);
    let costly = hash.replace("m=19456", "m=99999999");
    for bad in ["x", "", "$argon2id$v=19$m=8,t=1,p=1$", &costly] {
        let response = put(&spec(&json!({ "password_hash": bad }))).await;
        assert_problem(&response, 422, "invalid", "password_hash");
        assert!(
            bad.is_empty() || bad == "x" || !response.text.contains(bad),
            "{}",
            response.text
        );
    }
    let both = put(&spec(&json!({ "password_hash": hash, "password": "correct horse" }))).await;
    assert_problem(&both, 422, "invalid", "one of the two");
}

/// A key that is accepted only if a service enables `legacy_dsa`.
const DSA_KEY: &str = "ssh-dss \
    AAAAB3NzaC1kc3MAAACBAMJWS1uAtAWU/qoilhoE5LfMe/R6tfFmTmzEEV980lNXP0x+ywr6ndYEL0NzreRhGpBCL+XayBdGizX6MB9neA1cEL\
    RHacj/bPV9fRjv6phSXSrk+WXZ9/PhQA8MBP/thcuQcCiSG6+QhazjLuh1HUG5yiO6YrTikiTejcvMCEtJAAAAFQDejT4aDCduw4yv8R9izpqd\
    fyN1vQAAAIAik2RVWwT85NwkPMV21WuHiTFb828r0ugFV6aSslJpVF04mEho92LAMK8JuFKt964sikRCrpkCY2WR4jC9nPUYh6f+sroW4M6b7C\
    APJLZ2SIlCM5ipE8+dmFWCkdx2EEiLSYkBDJOWTdl+ApwZ4UuzUFBYy8Fiy6I3kXo92nmmLAAAAIEAl6DJKOszlqLKJXv25rq3fOsp8FBJpg7G\
    z/KvAYOyh+teqyogdorJ2bdaqgW2C/sokGNutZuYm6mO88ELs/jqqv+kD5wXlPNyV3OdBBONSHSAJziScBXWxC1Mb43RksAXMS1wazzG2JcHLL\
    jLctjY79KpyzdSHTqpKGh88ItDTyo=";

#[tokio::test]
async fn existing_dsa_key_does_not_block_apply_or_patch() {
    let service = |legacy_dsa: bool| json!({ "port": 22, "host_keys": ["main"], "ssh": { "legacy_dsa": legacy_dsa } });
    let node = TestNode::new();
    node.put("host-keys/main", json!({})).await;
    node.put("services/sftp", service(true)).await;
    node.put("accounts/alice", json!({ "keys": [DSA_KEY] })).await;
    let full = get(&node, "export?with_credentials=true").await;
    let applied = post(&TestNode::new(), "apply", &full).await;
    assert_eq!(applied.status, 200, "{}", applied.text);

    node.put("services/sftp", service(false)).await;
    let off = spec(&json!({ "enabled": false }));
    let disabled = node.request("PATCH", "/api/v1/accounts/alice", &[], &off).await;
    assert_eq!(disabled.status, 200, "{}", disabled.text);
    let alice = node.cluster.view().accounts.get("alice").unwrap();
    assert_eq!((alice.spec.enabled, alice.spec.keys.len()), (false, 1));
    let new = spec(&json!({ "keys": [DSA_KEY] }));
    let rejected = node.request("PUT", "/api/v1/accounts/bob", &[], &new).await;
    assert_problem(&rejected, 422, "invalid", "legacy_dsa");
}

/// Creates the host key `main` with a certificate that expires in one minute, and returns the spec that set the
/// certificate.
async fn create_certified_host_key(node: &TestNode) -> Value {
    node.put("host-keys/main", json!({})).await;
    let public = node
        .cluster
        .view()
        .host_keys
        .get("main")
        .unwrap()
        .spec
        .public_key
        .clone();
    let public = PublicKey::from_openssh(&public).unwrap().key_data().clone();
    let seconds = node.clock.now().0 as u64 / 1000;
    let mut builder = Builder::new_with_random_nonce(&mut safe_rng(), public, seconds - 60, seconds + 60).unwrap();
    builder.cert_type(CertType::Host).unwrap();
    builder.valid_principal("node-1").unwrap();
    let authority = PrivateKey::random(&mut safe_rng(), Algorithm::Ed25519).unwrap();
    let certificate = builder.sign(&authority).unwrap().to_openssh().unwrap();
    let certified = json!({ "certificate": certificate });
    node.put("host-keys/main", certified.clone()).await;
    certified
}

#[tokio::test]
async fn export_applies_after_host_certificate_expires() {
    let node = TestNode::new();
    let certified = create_certified_host_key(&node).await;
    node.clock.set(UnixMillis(node.clock.now().0 + 120_000));
    for path in ["export", "export?with_credentials=true"] {
        let full = get(&node, path).await;
        let again = post(&node, "apply", &full).await;
        assert_eq!(again.status, 200, "{path}: {}", again.text);
    }
    let other = node
        .request("PUT", "/api/v1/host-keys/other", &[], &spec(&certified))
        .await;
    assert_problem(&other, 422, "invalid", "a different key");
}

#[tokio::test]
async fn plain_export_preserves_existing_host_certificates() {
    let node = TestNode::new();
    let other = TestNode::new();
    let empty = TestNode::new();
    create_certified_host_key(&node).await;
    create_certified_host_key(&other).await;
    let plain = get(&node, "export").await;
    assert!(!plain["objects"].to_string().contains("cert-v01"), "{plain}");
    let omitted = plain["omitted"].to_string();
    assert!(
        omitted.contains("certificate: it is valid only for this key pair"),
        "{omitted}"
    );

    let main = |node: &TestNode| node.cluster.view().host_keys.get("main").map(|key| key.spec.clone());
    let before = [main(&node), main(&other)];
    for target in [&node, &other, &empty] {
        let applied = post(target, "apply", &plain).await;
        assert_eq!(applied.status, 200, "{}", applied.text);
    }
    assert_eq!(
        [main(&node), main(&other)],
        before,
        "a key pair or certificate was replaced"
    );
    let generated = main(&empty).unwrap();
    assert!(generated.certificate.is_none() && generated.public_key != before[0].as_ref().unwrap().public_key);

    let none = spec(&json!({ "certificate": null }));
    for (target, method) in [(&node, "PUT"), (&other, "PATCH")] {
        let removed = target.request(method, "/api/v1/host-keys/main", &[], &none).await;
        assert_eq!(removed.status, 200, "{method}: {}", removed.text);
        assert_eq!(main(target).unwrap().certificate, None, "{method}");
    }
}

#[tokio::test]
async fn reimporting_host_key_keeps_certificate() {
    let node = TestNode::new();
    create_certified_host_key(&node).await;
    let certificate = || {
        node.cluster
            .view()
            .host_keys
            .get("main")
            .unwrap()
            .spec
            .certificate
            .clone()
    };
    let before = certificate();
    let full = get(&node, "export?with_credentials=true").await;
    let mut objects = full["objects"].as_array().unwrap().iter();
    let main = objects.find(|object| object["kind"] == "host-key").unwrap();
    node.put("host-keys/main", json!({ "private_key": main["spec"]["private_key"] }))
        .await;
    assert!(before.is_some());
    assert_eq!(certificate(), before);
}

#[tokio::test]
async fn apply_accepts_expired_objects_that_put_rejects() {
    let node = TestNode::new();
    create_certified_host_key(&node).await;
    let partners = testing::issuer("partners");
    let authority = json!({
        "type": "tls-client",
        "certificates": [pem::encode("CERTIFICATE", testing::anchor(&partners).der())],
        "crls": [pem::encode("X509 CRL", testing::crl_revoking(&partners, 1, &[7]).der())],
    });
    node.put("authorities/partners", authority.clone()).await;
    let full = get(&node, "export?with_credentials=true").await;

    let other = TestNode::new();
    // The year 2100.
    other.clock.set(UnixMillis(4_102_444_800_000));
    let put = other
        .request("PUT", "/api/v1/authorities/partners", &[], &spec(&authority))
        .await;
    assert_problem(&put, 422, "invalid", "has expired");
    let applied = post(&other, "apply", &full).await;
    assert_eq!(applied.status, 200, "{}", applied.text);
    let target = get(&other, "export?with_credentials=true").await;
    assert_eq!(target["objects"], full["objects"]);
}
