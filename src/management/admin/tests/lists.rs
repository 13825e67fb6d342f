//! Pagination and filters.

use serde_json::json;

use super::*;

async fn names(node: &TestNode, query: &str) -> Vec<String> {
    let response = node.request("GET", &format!("/api/v1/{query}"), &[], "").await;
    assert_eq!(response.status, 200, "{query}: {}", response.text);
    let objects = response.body["objects"].as_array().unwrap();
    objects
        .iter()
        .map(|object| object["name"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn paginates_and_filters_lists() {
    let node = TestNode::new();
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    for name in ["alice", "alex", "bob"] {
        let home = (name != "bob").then(|| json!({ "storage": "files" }));
        node.put(
            &format!("accounts/{name}"),
            json!({ "enabled": name != "alex", "home": home }),
        )
        .await;
    }
    assert_eq!(names(&node, "accounts").await, ["alex", "alice", "bob"]);
    assert_eq!(names(&node, "accounts?name=al*").await, ["alex", "alice"]);
    assert_eq!(names(&node, "accounts?name=al*&enabled=true").await, ["alice"]);
    assert_eq!(names(&node, "accounts?enabled=false").await, ["alex"]);
    assert_eq!(names(&node, "accounts?storage=files&limit=1").await, ["alex"]);
    assert_eq!(
        names(&node, "accounts?storage=files&limit=1&after=alex").await,
        ["alice"]
    );
    assert_eq!(names(&node, "accounts?name=%3Flice").await, ["alice"]);
    assert_eq!(names(&node, "accounts?storage=other").await, [""; 0]);
    let first = node.request("GET", "/api/v1/accounts?name=a*&limit=2", &[], "").await;
    // The server does not look ahead for more matches, so the last page can be empty.
    assert_eq!(first.body["next"], "alice");
    let last = node
        .request("GET", "/api/v1/accounts?name=a*&limit=2&after=alice", &[], "")
        .await;
    assert_eq!((&last.body["objects"], &last.body["next"]), (&json!([]), &json!(null)));
    for (query, fragment) in [
        ("accounts?enabled=1", "true or false"),
        ("accounts?root=/", "unknown field `root`"),
        ("administrators?role=god", "viewer, auditor, operator, owner"),
        ("accounts?name=", "`name` is empty"),
        ("accounts?limit=1&limit=2", "duplicate query parameter"),
    ] {
        let response = node.request("GET", &format!("/api/v1/{query}"), &[], "").await;
        assert_problem(&response, 400, "malformed", fragment);
    }
}

#[tokio::test]
async fn accounts_have_a_description_and_an_email_address() {
    let node = TestNode::new();
    let alice = json!({ "description": "Acme Ltd", "email": "alice+edi@Acme.example" });
    node.put("accounts/alice", alice).await;
    node.put("accounts/bob", json!({})).await;
    for filter in ["email=@acme.example", "description=acme"] {
        assert_eq!(names(&node, &format!("accounts?{filter}")).await, ["alice"]);
    }
    for email in [
        "",
        "bob",
        "bob@",
        "@example.org",
        "b b@example.org",
        "a@b@c",
        "bob@example..org",
    ] {
        let body = spec(&json!({ "email": email }));
        let response = node.request("PUT", "/api/v1/accounts/bob", &[], &body).await;
        assert_problem(&response, 422, "invalid", "e-mail address");
    }
}

#[tokio::test]
async fn accounts_report_their_last_login() {
    let node = TestNode::new();
    node.put("accounts/alice", json!({})).await;
    node.put("accounts/bob", json!({})).await;
    let usage = Transaction {
        last_used: vec![(Name::parse("alice").unwrap(), 20_000)],
        ..Transaction::default()
    };
    commit_as_node(&node, usage).await;
    let list = node.request("GET", "/api/v1/accounts", &[], "").await.body;
    assert_eq!(list["objects"][0]["status"], json!({ "last_login": "2024-10-04" }));
    assert_eq!(list["objects"][1]["status"], json!({ "last_login": null }));
    let alice = node.request("GET", "/api/v1/accounts/alice", &[], "").await;
    assert_eq!(alice.body, list["objects"][0]);
    let written_back = node.request("PUT", "/api/v1/accounts/alice", &[], &alice.text).await;
    assert_eq!(written_back.status, 200, "{}", written_back.text);
}

#[tokio::test]
async fn queries_are_parsed_strictly() {
    let node = TestNode::new();
    let get = async |query: &str| {
        node.request("GET", &format!("/api/v1/administrators?{query}"), &[], "")
            .await
    };
    for query in ["", "enabled=true&role=owner&name=a*"] {
        assert_eq!(get(query).await.status, 200, "{query}");
    }
    let long_name = format!("name={}", "*".repeat(argosy_api::limits::MAX_FILTER_BYTES + 1));
    for (query, fragment) in [
        ("enabled=yes", "true or false"),
        ("role=god", "one of viewer"),
        ("enabled=true&enabled=true", "duplicate query parameter"),
        ("wat=1", "unknown field `wat`"),
        ("limit=0", "from 1 to"),
        ("limit=5001", "from 1 to"),
        ("after=../x", "after"),
        ("min_revision=-1", "min_revision"),
        ("consistency=some", "linearizable"),
        ("name=", "`name` is empty"),
        (&long_name, "over the limit"),
    ] {
        assert_problem(&get(query).await, 400, "malformed", fragment);
    }
    let response = node.request("DELETE", "/api/v1/groups/a?wait=committed", &[], "").await;
    assert_problem(&response, 400, "malformed", "`enforced`");
}
