//! The history, differences, going back, plans and exports.

use argosy_model::clock::UnixMillis;
use argosy_model::x509::testing;
use russh::keys::key::safe_rng;
use russh::keys::ssh_key::certificate::{Builder, CertType};
use russh::keys::{Algorithm, PrivateKey, PublicKey};
use serde_json::json;

use super::*;
use crate::certificates::pem;

async fn get(node: &Node, path: &str) -> Value {
    let answer = node.ask("GET", &format!("/api/v1/{path}"), &[], "").await;
    assert_eq!(answer.status, 200, "{path}: {}", answer.text);
    answer.body
}

async fn post(node: &Node, path: &str, body: &Value) -> Answer {
    node.ask("POST", &format!("/api/v1/{path}"), &[], &body.to_string())
        .await
}

/// Revisions 1 to 5: a storage, an account, its change, another account, and the removal of the first.
async fn with_past() -> Node {
    let node = Node::new();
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
    node.ask("DELETE", "/api/v1/accounts/alice", &[], "").await;
    node
}

#[tokio::test]
async fn every_change_is_told_with_who_when_from_where_before_and_after() {
    let node = with_past().await;
    let all = get(&node, "history").await;
    let told: Vec<_> = all["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| &entry["revision"])
        .collect();
    assert_eq!(told, [5, 4, 3, 2, 1]);
    let first = &all["entries"][0];
    assert_eq!(
        (&first["action"], &first["actor"], &first["from"]),
        (&json!("delete"), &json!("root@node-1"), &Value::Null)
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
    for (path, status, word) in [
        ("history/9", 404, "not-found"),
        ("history/x", 400, "malformed"),
        ("history?after=x", 400, "malformed"),
        ("history/diff?kind=account&name=nobody&from=1", 404, "not-found"),
        ("history/diff?kind=account&name=alice", 400, "malformed"),
    ] {
        problem(
            &node.ask("GET", &format!("/api/v1/{path}"), &[], "").await,
            status,
            word,
            "",
        );
    }
}

#[tokio::test]
async fn a_rollback_brings_back_what_was_but_no_credential_unless_told() {
    let node = with_past().await;
    let before = node.cluster.view().revision;
    let dry = post(&node, "rollback?dry_run=true", &json!({ "revision": 3 })).await;
    assert_eq!(dry.status, 200, "{}", dry.text);
    assert_eq!(
        dry.body["plan"]["counts"],
        json!({ "create": 1, "update": 0, "delete": 1, "unchanged": 0 })
    );
    assert_eq!(node.cluster.view().revision, before, "a dry run changed something");

    let only = json!({ "revision": 2, "objects": [{ "kind": "account", "name": "alice" }] });
    let back = post(&node, "rollback", &only).await;
    assert_eq!(back.status, 200, "{}", back.text);
    let alice = node.cluster.view().accounts.get("alice").unwrap().spec.clone();
    assert_eq!(
        (alice.max_sessions, alice.enabled, alice.password),
        (Some(2), false, None)
    );
    assert!(back.body["skipped"].to_string().contains("password"), "{}", back.text);
    assert!(
        node.cluster.view().accounts.get("bob").is_some(),
        "what was not named was touched"
    );

    let whole = json!({ "revision": 2, "with_credentials": true });
    assert_eq!(post(&node, "rollback", &whole).await.status, 200);
    let view = node.cluster.view();
    let alice = view.accounts.get("alice").unwrap().spec.clone();
    assert!(alice.enabled && alice.password.is_some());
    assert!(view.accounts.get("bob").is_none());
    let again = post(&node, "rollback", &whole).await;
    assert_eq!(
        (again.status, &again.body["revision"]),
        (200, &json!(view.revision)),
        "{}",
        again.text
    );

    let early = post(&node, "rollback", &json!({ "revision": 0 })).await;
    problem(&early, 410, "gone", "the oldest that is kept is 1");
    assert_eq!(early.body["oldest"], 1);
    problem(
        &post(&node, "rollback", &json!({ "revision": 99 })).await,
        404,
        "not-found",
        "not made yet",
    );
    problem(
        &post(&node, "rollback", &json!({})).await,
        422,
        "invalid",
        "`revision` is missing",
    );
}

#[tokio::test]
async fn a_ban_that_the_cluster_made_is_not_said_to_have_been_there_before_it_and_is_not_gone_back_on() {
    let node = with_past().await;
    let before = node.cluster.view().revision;
    for number in 0..=argosy_model::catalog::limits::HISTORY_BANS_MAX {
        ban(&node, number).await;
    }
    // The row that tells of it is gone.
    problem(
        &node
            .ask("GET", &format!("/api/v1/history/{}", before + 1), &[], "")
            .await,
        404,
        "not-found",
        "less is kept",
    );
    let diff = get(&node, &format!("history/diff?kind=ban&name=auto-0&from={before}")).await;
    assert_eq!(diff["action"], "create", "{diff}");
    let whole = json!({ "revision": before, "with_credentials": true });
    let back = post(&node, "rollback?dry_run=true", &whole).await;
    assert_eq!(back.body["plan"]["changes"], json!([]), "{}", back.text);
}

#[tokio::test]
async fn a_rollback_that_a_credential_is_in_the_way_of_says_how_to_go_back_all_the_same() {
    let node = with_past().await;
    node.put("administrators/first", json!({ "role": "owner" })).await;
    let before = node.cluster.view().revision;
    administrator(&node, "anna", "viewer").await;
    for path in ["rollback?dry_run=true", "rollback"] {
        let refused = post(&node, path, &json!({ "revision": before })).await;
        problem(&refused, 409, "in-use", "api-token `anna`");
        problem(&refused, 409, "in-use", "--with-credentials");
        problem(&refused, 409, "in-use", "--object");
    }
    let whole = json!({ "revision": before, "with_credentials": true });
    let back = post(&node, "rollback", &whole).await;
    assert_eq!(back.status, 200, "{}", back.text);
    assert!(!node.cluster.view().administrators.contains_key("anna"));
}

#[tokio::test]
async fn a_dry_run_tells_what_an_apply_would_do_or_why_it_would_be_refused() {
    let node = with_past().await;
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
    problem(&dangling, 422, "missing-reference", "storage `none`");
    assert_eq!(dangling.body["plan"]["counts"]["update"], 1);
    assert_eq!(node.cluster.view().revision, 5);
}

#[tokio::test]
async fn an_export_applied_elsewhere_gives_the_same_catalog() {
    let node = with_past().await;
    node.put("host-keys/main", json!({})).await;
    node.put("services/sftp", json!({ "port": 22, "host_keys": ["main"] }))
        .await;
    node.put("groups/partners", json!({ "roles": [] })).await;
    node.put("settings/cluster", json!({ "passwords": { "history_count": 2 } }))
        .await;
    for password in ["battery staple", "correct horse"] {
        node.put(
            "accounts/carol",
            json!({ "password": password, "groups": ["partners"] }),
        )
        .await;
    }
    let token = administrator(&node, "anna", "owner").await;

    let plain = get(&node, "export").await;
    assert!(
        !plain.to_string().contains("argon2") && !plain.to_string().contains("PRIVATE"),
        "{plain}"
    );
    let left = plain["omitted"].to_string();
    assert!(
        left.contains("carol") && left.contains("main") && left.contains("anna"),
        "{left}"
    );

    let whole = get(&node, "export?with_credentials=true").await;
    let other = Node::new();
    let applied = post(&other, "apply", &whole).await;
    assert_eq!(applied.status, 200, "{}", applied.text);
    let (here, there) = (node.cluster.view(), other.cluster.view());
    let carol = |view: &argosy_model::catalog::View| view.accounts.get("carol").unwrap().spec.clone();
    assert_eq!(carol(&here), carol(&there));
    assert_eq!(carol(&there).password_state.former.len(), 1);
    let public = |view: &argosy_model::catalog::View| view.host_keys.get("main").unwrap().spec.public.clone();
    assert_eq!(public(&here), public(&there));
    assert_eq!(
        get(&other, "export?with_credentials=true").await["objects"],
        whole["objects"]
    );
    let header = format!("Bearer {token}");
    assert_eq!(remote(&other, "GET", "/api/v1/status", &[&header]).await.status, 200);
    // Page by page it is the same.
    let (mut after, mut paged) = (String::new(), Vec::new());
    loop {
        let page = get(&node, &format!("export?with_credentials=true&limit=2{after}")).await;
        paged.extend(page["objects"].as_array().unwrap().clone());
        let Some(next) = page["next"].as_str() else { break };
        after = format!("&after={next}");
    }
    assert_eq!(json!(paged), whole["objects"]);
    // Only an owner may.
    let viewer = administrator(&node, "vera", "viewer").await;
    let header = format!("Bearer {viewer}");
    let refused = remote(&node, "GET", "/api/v1/export?with_credentials=true", &[&header]).await;
    problem(&refused, 403, "forbidden", "owner");
    assert_eq!(remote(&node, "GET", "/api/v1/export", &[&header]).await.status, 200);
}

#[tokio::test]
async fn a_password_that_was_removed_goes_with_an_export_from_where_it_still_is() {
    let (node, other) = (Node::new(), Node::new());
    for there in [&node, &other] {
        there
            .put("accounts/alice", json!({ "password": "correct horse" }))
            .await;
    }
    node.put("accounts/alice", json!({ "password": null })).await;
    let whole = get(&node, "export?with_credentials=true").await;
    assert_eq!(post(&other, "apply", &whole).await.status, 200);
    assert_eq!(get(&other, "accounts/alice").await["spec"]["password_set"], false);
}

#[tokio::test]
async fn a_password_hash_is_taken_over_from_owners_only_and_at_a_bounded_cost() {
    let node = Node::new();
    let hash = argosy_auth::hash_password("correct horse").unwrap().0;
    let token = administrator(&node, "otto", "operator").await;
    let body = spec(&json!({ "password_hash": hash }));
    let request = http::Request::put("/api/v1/accounts/a").header("authorization", format!("Bearer {token}"));
    let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
    let refused = node.send(request.body(body.clone()).unwrap(), Some(origin)).await;
    problem(&refused, 403, "forbidden", "only an owner");
    let put = async |body: &str| node.ask("PUT", "/api/v1/accounts/a", &[], body).await;
    assert_eq!(put(&body).await.status, 200);
    let costly = hash.replace("m=19456", "m=99999999");
    for bad in ["x", "", "$argon2id$v=19$m=8,t=1,p=1$", &costly] {
        let answer = put(&spec(&json!({ "password_hash": bad }))).await;
        problem(&answer, 422, "invalid", "password_hash");
        assert!(
            bad.is_empty() || bad == "x" || !answer.text.contains(bad),
            "{}",
            answer.text
        );
    }
    let both = put(&spec(&json!({ "password_hash": hash, "password": "correct horse" }))).await;
    problem(&both, 422, "invalid", "one of the two");
}

/// A key that only the legacy setting of a service takes.
const DSA_KEY: &str = "ssh-dss \
    AAAAB3NzaC1kc3MAAACBAMJWS1uAtAWU/qoilhoE5LfMe/R6tfFmTmzEEV980lNXP0x+ywr6ndYEL0NzreRhGpBCL+XayBdGizX6MB9neA1cEL\
    RHacj/bPV9fRjv6phSXSrk+WXZ9/PhQA8MBP/thcuQcCiSG6+QhazjLuh1HUG5yiO6YrTikiTejcvMCEtJAAAAFQDejT4aDCduw4yv8R9izpqd\
    fyN1vQAAAIAik2RVWwT85NwkPMV21WuHiTFb828r0ugFV6aSslJpVF04mEho92LAMK8JuFKt964sikRCrpkCY2WR4jC9nPUYh6f+sroW4M6b7C\
    APJLZ2SIlCM5ipE8+dmFWCkdx2EEiLSYkBDJOWTdl+ApwZ4UuzUFBYy8Fiy6I3kXo92nmmLAAAAIEAl6DJKOszlqLKJXv25rq3fOsp8FBJpg7G\
    z/KvAYOyh+teqyogdorJ2bdaqgW2C/sokGNutZuYm6mO88ELs/jqqv+kD5wXlPNyV3OdBBONSHSAJziScBXWxC1Mb43RksAXMS1wazzG2JcHLL\
    jLctjY79KpyzdSHTqpKGh88ItDTyo=";

#[tokio::test]
async fn a_dsa_key_comes_along_with_a_service_that_takes_it_and_hinders_no_change_once_none_does() {
    let service = |legacy_dsa: bool| json!({ "port": 22, "host_keys": ["main"], "ssh": { "legacy_dsa": legacy_dsa } });
    let node = Node::new();
    node.put("host-keys/main", json!({})).await;
    node.put("services/sftp", service(true)).await;
    node.put("accounts/alice", json!({ "keys": [DSA_KEY] })).await;
    let whole = get(&node, "export?with_credentials=true").await;
    let elsewhere = post(&Node::new(), "apply", &whole).await;
    assert_eq!(elsewhere.status, 200, "{}", elsewhere.text);

    node.put("services/sftp", service(false)).await;
    let off = spec(&json!({ "enabled": false }));
    let disabled = node.ask("PATCH", "/api/v1/accounts/alice", &[], &off).await;
    assert_eq!(disabled.status, 200, "{}", disabled.text);
    let alice = node.cluster.view().accounts.get("alice").unwrap();
    assert_eq!((alice.spec.enabled, alice.spec.keys.len()), (false, 1));
    let new = spec(&json!({ "keys": [DSA_KEY] }));
    let refused = node.ask("PUT", "/api/v1/accounts/bob", &[], &new).await;
    problem(&refused, 422, "invalid", "legacy_dsa");
}

/// Makes the host key `main` with a certificate that ends in a minute; gives what was put.
async fn certified(node: &Node) -> Value {
    node.put("host-keys/main", json!({})).await;
    let public = node.cluster.view().host_keys.get("main").unwrap().spec.public.clone();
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
async fn an_export_can_be_applied_again_though_a_host_certificate_in_it_has_ended_meanwhile() {
    let node = Node::new();
    let certified = certified(&node).await;
    node.clock.set(UnixMillis(node.clock.now().0 + 120_000));
    for asked in ["export", "export?with_credentials=true"] {
        let whole = get(&node, asked).await;
        let again = post(&node, "apply", &whole).await;
        assert_eq!(again.status, 200, "{asked}: {}", again.text);
    }
    let other = node.ask("PUT", "/api/v1/host-keys/other", &[], &spec(&certified)).await;
    problem(&other, 422, "invalid", "another key");
}

#[tokio::test]
async fn an_export_without_credentials_leaves_each_host_certificate_where_its_key_pair_is() {
    let (node, other, empty) = (Node::new(), Node::new(), Node::new());
    certified(&node).await;
    certified(&other).await;
    let plain = get(&node, "export").await;
    assert!(!plain["objects"].to_string().contains("cert-v01"), "{plain}");
    let left = plain["omitted"].to_string();
    assert!(
        left.contains("certificate: it is valid only for this key pair"),
        "{left}"
    );

    let main = |node: &Node| node.cluster.view().host_keys.get("main").map(|key| key.spec.clone());
    let before = [main(&node), main(&other)];
    for there in [&node, &other, &empty] {
        let applied = post(there, "apply", &plain).await;
        assert_eq!(applied.status, 200, "{}", applied.text);
    }
    assert_eq!(
        [main(&node), main(&other)],
        before,
        "each keeps its pair and certificate"
    );
    let made = main(&empty).unwrap();
    assert!(made.certificate.is_none() && made.public != before[0].as_ref().unwrap().public);

    let none = spec(&json!({ "certificate": null }));
    for (there, method) in [(&node, "PUT"), (&other, "PATCH")] {
        let taken_away = there.ask(method, "/api/v1/host-keys/main", &[], &none).await;
        assert_eq!(taken_away.status, 200, "{method}: {}", taken_away.text);
        assert_eq!(main(there).unwrap().certificate, None, "{method}");
    }
}

#[tokio::test]
async fn a_host_key_whose_private_key_is_put_once_more_keeps_its_certificate() {
    let node = Node::new();
    certified(&node).await;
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
    let whole = get(&node, "export?with_credentials=true").await;
    let mut objects = whole["objects"].as_array().unwrap().iter();
    let main = objects.find(|object| object["kind"] == "host-key").unwrap();
    node.put("host-keys/main", json!({ "private": main["spec"]["private"] }))
        .await;
    assert!(before.is_some());
    assert_eq!(certificate(), before);
}

#[tokio::test]
async fn an_old_export_is_applied_elsewhere_though_much_in_it_has_ended_and_could_not_be_put_anew() {
    let node = Node::new();
    certified(&node).await;
    let partners = testing::issuer("partners");
    let authority = json!({
        "kind": "tls-client",
        "certificates": [pem::write("CERTIFICATE", testing::anchor(&partners).der())],
        "crls": [pem::write("X509 CRL", testing::revoking(&partners, 1, &[7]).der())],
    });
    node.put("authorities/partners", authority.clone()).await;
    let whole = get(&node, "export?with_credentials=true").await;

    let other = Node::new();
    // In 2100.
    other.clock.set(UnixMillis(4_102_444_800_000));
    let anew = other
        .ask("PUT", "/api/v1/authorities/partners", &[], &spec(&authority))
        .await;
    problem(&anew, 422, "invalid", "has expired");
    let applied = post(&other, "apply", &whole).await;
    assert_eq!(applied.status, 200, "{}", applied.text);
    let there = get(&other, "export?with_credentials=true").await;
    assert_eq!(there["objects"], whole["objects"]);
}
