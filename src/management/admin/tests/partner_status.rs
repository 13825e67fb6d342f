//! Tests of the status and the test of a partner.

use std::sync::Arc;

use parking_lot::Mutex;

use super::*;

/// Creates two partners, each with an account and a server.
pub(super) async fn populate(node: &TestNode) {
    super::alerts::assign(node, "alerts", "cluster").await;
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    node.put("services/web", json!({ "type": "http", "port": 8080 })).await;
    for name in ["acme", "bolt"] {
        node.put(&format!("partners/{name}"), json!({})).await;
        let home =
            json!({ "storage": "files", "folder": format!("/partners/{name}"), "grants": [{ "allow": ["all"] }] });
        let account = json!({ "partner": name, "home": home, "password": "correct horse battery" });
        node.put(&format!("accounts/{name}"), account).await;
        let server = json!({ "partner": name, "type": "webdav", "url": format!("https://{name}.example") });
        node.put(&format!("storages/{name}"), server).await;
    }
}

pub(super) async fn add_transfers(node: &TestNode) {
    let at = |storage: &str, path: &str| json!({ "storage": storage, "path": path });
    let visible = json!({ "storage": "acme", "path": "/watched", "temporary_name": "{id}.part" });
    let all_homes = json!({ "storage": "files", "path": "/partners", "recursive": true });
    for (name, source, destinations) in [
        ("collect", all_homes, json!([at("files", "/erp")])),
        ("other", at("files", "/partners/acme2"), json!([at("files", "/other")])),
        (
            "prices",
            at("files", "/prices"),
            json!([at("acme", "/in"), visible, at("bolt", "/in")]),
        ),
    ] {
        node.put(
            &format!("transfers/{name}"),
            json!({ "source": source, "destinations": destinations }),
        )
        .await;
        super::alerts::assign(node, "transfer", name).await;
    }
}

pub(super) async fn get(node: &TestNode, path: &str) -> Value {
    let response = node.request("GET", &format!("/api/v1/{path}"), &[], "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    response.body
}

#[tokio::test]
async fn list_and_status_agree_on_the_health() {
    let node = TestNode::new();
    populate(&node).await;
    let tomorrow = node.clock.now() + Duration::from_secs(86_400);
    for (path, fields, health) in [
        ("partners/acme", json!({ "company": "Acme" }), "healthy"),
        ("accounts/acme", json!({ "expires_at": tomorrow }), "warning"),
        ("accounts/acme", json!({ "password": null }), "failing"),
        ("partners/acme", json!({ "enabled": false }), "disabled"),
    ] {
        let response = node
            .request("PATCH", &format!("/api/v1/{path}"), &[], &spec(&fields))
            .await;
        assert_eq!(response.status, 200, "{}", response.text);
        let status = get(&node, "partners/acme/status").await;
        assert_eq!(status["health"], health, "{status}");
        let list = get(&node, "partner-status").await;
        assert_eq!(list["partners"][0]["health"], health);
        assert_eq!(list["partners"][1]["health"], "healthy");
    }
}

#[tokio::test]
async fn routes_have_only_the_partners_part_of_shared_transfers() {
    let node = TestNode::new();
    populate(&node).await;
    add_transfers(&node).await;
    let status = get(&node, "partners/acme/status").await;
    let folder = &status["routes"][1]["folders"]["files:/erp"];
    assert_eq!(folder, &json!({"storage": "files", "path": "/erp"}));
    let paths = Vec::from_iter(status["routes"].as_array().unwrap().iter().map(|route| &route["paths"]));
    let expected = json!([
        [["acme", "login", "files:/partners/acme"]],
        [["files:/partners", "files:/erp"]],
        [["files:/prices", "acme:/in"], ["files:/prices", "acme:/watched"]],
    ]);
    assert_eq!(json!(paths), expected);
}

#[tokio::test]
async fn route_says_where_to_put_files_on_our_share() {
    let node = TestNode::new();
    populate(&node).await;
    let share = json!({ "type": "smb", "host": "files01", "share": "finance", "username": "us", "password": "p" });
    node.put("storages/share", share).await;
    let transfer = json!({ "partner": "acme", "source": { "storage": "share", "path": "/pay/out" },
        "destinations": [{ "storage": "acme", "path": "/in" }] });
    node.put("transfers/pay", transfer).await;

    let status = get(&node, "partners/acme/status").await;
    let expected = json!([[r"put into \\files01\finance\pay\out", "share:/pay/out", "acme:/in"]]);
    assert_eq!(status["routes"][1]["paths"], expected);
}

#[tokio::test]
async fn test_connects_and_writes_only_where_it_may() {
    const PATH: &str = "/api/v1/partners/acme/test";
    let mut node = TestNode::new();
    let calls = Arc::new(Mutex::new(Vec::<String>::new()));
    let recorded = calls.clone();
    node.api_mut().storage_tester = Arc::new(move |storage, options| {
        let verb = if options.write { "write" } else { "read" };
        recorded
            .lock()
            .push(format!("{verb} {}:{}", storage.name, options.folder));
        Box::pin(async { Default::default() })
    });
    let take = || {
        let mut made = std::mem::take(&mut *calls.lock());
        made.sort();
        made.join(", ")
    };
    populate(&node).await;
    add_transfers(&node).await;
    node.request("POST", PATH, &[], "{}").await;
    assert_eq!(take(), "read acme:/, write acme:/in, write files:/");
    node.request("POST", PATH, &[], r#"{"read_only": true}"#).await;
    assert_eq!(take(), "read acme:/, read files:/");

    let token = create_administrator(&node, "olga", "operator").await;
    let response = remote_request(&node, "POST", PATH, &[&format!("Bearer {token}")]).await;
    assert_eq!(response.body["checks"][0]["result"], "skipped", "{}", response.text);
    node.put("partners/acme", json!({ "enabled": false })).await;
    assert_eq!(
        node.request("POST", PATH, &[], "{}").await.body["code"],
        "precondition-failed"
    );
    assert_eq!(take(), "");
}

#[tokio::test]
async fn account_must_be_able_to_use_the_folders_of_its_routes() {
    let allow = |path: &str, operations: Value| json!({ "path": path, "allow": operations });
    let deny = |path: &str, operation: &str| json!({ "path": path, "deny": [operation] });
    let inbox = allow("/inbox", json!(["list", "write"]));
    let outbox = allow("/outbox", json!(["list", "read"]));
    let all = allow("/", json!(["all"]));

    #[rustfmt::skip]
    let cases = [
        (json!([inbox, outbox]), json!([]), None),
        (json!([{ "glob": "/inbox/*.csv", "allow": ["write"] }, outbox]), json!([]), None),
        (json!([]), json!([inbox, outbox]), None),
        (json!([allow("/", json!(["list"]))]), json!([]), Some("has no folder")),
        (json!([outbox]), json!([]), Some("cannot upload to /inbox")),
        (json!([inbox]), json!([]), Some("cannot download from /outbox")),
        (json!([all]), json!([deny("/inbox", "write")]), Some("cannot upload to /inbox")),
        (json!([all, { "glob": "/outbox/**", "deny": ["read"] }]), json!([]), Some("cannot download from /outbox")),
    ];

    let node = TestNode::new();
    populate(&node).await;
    let at = |path: &str| json!({ "storage": "files", "path": path });
    for (name, source, destination) in [
        ("in", at("/partners/acme/inbox"), at("/erp/in")),
        ("out", at("/erp/out"), at("/partners/acme/outbox")),
        // Our side fills this folder, although it is in the partner's home.
        ("push", at("/partners/acme/push"), json!({ "storage": "acme" })),
    ] {
        let transfer = json!({ "partner": "acme", "source": source, "destinations": [destination] });
        node.put(&format!("transfers/{name}"), transfer).await;
    }

    for (own, inherited, expected) in cases {
        node.put("groups/partners", json!({ "grants": inherited })).await;
        let home = json!({ "storage": "files", "folder": "/partners/acme", "grants": own });
        let patch = spec(&json!({ "home": home, "groups": ["partners"] }));
        let patched = node.request("PATCH", "/api/v1/accounts/acme", &[], &patch).await;
        assert_eq!(patched.status, 200, "{}", patched.text);

        let test = node.request("POST", "/api/v1/partners/acme/test", &[], "{}").await;
        let first = &test.body["checks"][0];
        assert_eq!(
            first["result"] == "failed",
            expected.is_some(),
            "{own} {inherited}: {}",
            test.text
        );
        assert!(
            first.to_string().contains(expected.unwrap_or_default()),
            "{own}: {first}"
        );
    }
}
