//! Tests of the rules for transfers that involve other objects or the caller's role.

use argosy_model::catalog::{Denial, Rejection};

use super::*;

fn transfer(from: &str, to: &str) -> Value {
    let folder = |text: &str| {
        let (storage, path) = text.split_once(':').unwrap();
        json!({ "storage": storage, "path": path.trim_end_matches("/**") })
    };
    let mut spec = json!({ "source": folder(from), "destinations": [folder(to)] });
    spec["source"]["recursive"] = from.ends_with("/**").into();
    spec
}

async fn try_put(node: &TestNode, path: &str, fields: &Value) -> TestResponse {
    node.request("PUT", &format!("/api/v1/{path}"), &[], &spec(fields))
        .await
}

async fn node_with_storages() -> TestNode {
    let node = TestNode::new();
    for (name, spec) in [
        ("files", json!({ "root": "/srv/files" })),
        ("inner", json!({ "root": "/srv/files/in", "case_insensitive": true })),
        ("other", json!({ "root": "/srv/other" })),
        ("frozen", json!({ "root": "/srv/frozen", "read_only": true })),
        ("dav", json!({ "type": "webdav", "url": "https://example.org/a" })),
        (
            "web",
            json!({ "type": "http", "url": "https://example.org", "root": "a/b" }),
        ),
    ] {
        node.put(&format!("storages/{name}"), spec).await;
    }
    node
}

#[tokio::test]
async fn rejects_transfer_that_feeds_itself() {
    let node = node_with_storages().await;
    for (from, to, is_loop) in [
        ("files:/in", "files:/out", false),
        ("files:/in", "files:/in/done", false),
        ("files:/in/**", "files:/inbox", false),
        ("files:/in/**", "other:/in", false),
        ("files:/in", "files:/", false),
        ("files:/in", "files:/in", true),
        ("files:/in/**", "files:/in/done", true),
        ("files:/in/**", "files:/", true),
        ("files:/in/a", "inner:/A", true),
        ("dav:/b/c", "web:/c", true),
    ] {
        let response = try_put(&node, "transfers/t", &transfer(from, to)).await;
        assert_eq!(
            response.status,
            if is_loop { 422 } else { 200 },
            "{from} {to}: {}",
            response.text
        );
    }
    let mut archiving = transfer("files:/in/**", "other:/");
    archiving["after"] = json!("archive");
    archiving["archive"] = json!({ "path": "/in/old" });
    assert_problem(
        &try_put(&node, "transfers/t", &archiving).await,
        422,
        "invalid",
        "`files:/in/old`",
    );
}

#[tokio::test]
async fn default_archive_needs_a_storage_that_is_not_remote() {
    let node = node_with_storages().await;
    let archiving = |to| {
        let mut spec = transfer("dav:/in", to);
        spec["after"] = json!("archive");
        spec
    };
    node.put("transfers/t", archiving("files:/out")).await;
    let response = try_put(&node, "transfers/t", &archiving("dav:/out")).await;
    assert_problem(&response, 422, "invalid", "name a folder in `archive`");
}

#[tokio::test]
async fn rejects_cycle_and_storage_change_that_breaks_a_transfer() {
    let node = node_with_storages().await;
    for (name, from, to) in [("a", "files:/1", "other:/1"), ("b", "other:/1", "files:/2")] {
        node.put(&format!("transfers/{name}"), transfer(from, to)).await;
    }
    for (path, spec, fragment) in [
        (
            "transfers/c",
            transfer("files:/2", "files:/1"),
            "transfer `b` writes them",
        ),
        ("transfers/c", transfer("files:/3", "frozen:/"), "read-only"),
        ("storages/other", json!({ "root": "/srv/files" }), "its own files"),
        (
            "storages/other",
            json!({ "root": "/srv/other", "read_only": true }),
            "read-only",
        ),
    ] {
        assert_problem(&try_put(&node, path, &spec).await, 422, "invalid", fragment);
    }
}

#[tokio::test]
async fn operator_may_pause_but_not_edit() {
    let node = node_with_storages().await;
    node.put("transfers/t", transfer("files:/in", "files:/out")).await;
    let token = create_administrator(&node, "olga", "operator").await;
    let header = format!("authorization: Bearer {token}");
    let response = node.request("POST", "/api/v1/transfers/t/pause", &[&header], "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    let view = node.cluster.view();
    let paused = view.transfers.get("t").unwrap();
    assert_eq!((paused.spec.paused, &*paused.changed_by), (true, "olga"));
    let response = node.request("POST", "/api/v1/transfers/t/run", &[&header], "").await;
    assert_problem(&response, 412, "precondition-failed", "is paused");

    // The catalog itself must reject anything else, whichever route proposes it.
    let mut edited = paused.spec.clone();
    edited.paused = false;
    edited.parallel = 1;
    let actor = Actor::Administrator {
        name: Name::parse("olga").unwrap(),
        token: Name::parse("olga").unwrap(),
        secret_hash: view.api_tokens.get("olga").unwrap().spec.secret_hash,
    };
    let transaction = Transaction {
        puts: vec![(paused.name.clone(), edited.into())],
        ..Transaction::default()
    };
    let proposal = node.api.node.propose(transaction).by(actor, None);
    let outcome = proposal.submit(Duration::from_secs(1)).await.unwrap().outcome;
    assert!(
        matches!(
            outcome,
            Outcome::Rejected(Rejection::Forbidden(Denial::RoleTooLow { .. }))
        ),
        "{outcome:?}"
    );
}
