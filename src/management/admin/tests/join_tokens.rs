//! Join tokens in the API. The catalog's tests cover the ways in which an issuer loses access.

use argosy_model::catalog::JoinToken;
use argosy_model::clock::UnixMillis;

use super::*;

const TOKENS: &str = "/api/v1/join-tokens";

async fn list(node: &TestNode) -> Vec<Value> {
    let listed = node.request("GET", TOKENS, &[], "").await;
    listed.body["objects"].as_array().unwrap().clone()
}

#[tokio::test]
async fn creates_lists_and_revokes_join_tokens() {
    let node = TestNode::new();
    let in_seconds = |seconds: i64| UnixMillis(node.clock.now().0 + seconds * 1000).to_rfc3339();
    let zero_ttl = node.request("POST", TOKENS, &[], r#"{"ttl": 0}"#).await;
    assert_problem(&zero_ttl, 422, "invalid", "from 1s to 7d");
    for (body, seconds) in [("", 3_600), (r#"{"ttl": "1m"}"#, 60)] {
        let created = node.request("POST", TOKENS, &[], body).await.body;
        assert_eq!(created["token"], format!("argosy-join-{seconds}"));
        let listed = list(&node).await;
        assert_eq!((listed.len(), &listed[0]["name"]), (1, &created["name"]));
        assert_eq!(
            listed[0]["spec"],
            json!({ "api_token": null, "expires_at": in_seconds(seconds) })
        );
        let path = format!("{TOKENS}/{}", created["name"].as_str().unwrap());
        assert_eq!(node.request("DELETE", &path, &[], "").await.status, 200);
        assert_eq!(node.request("DELETE", &path, &[], "").await.status, 404);
    }

    // A token expires no later than the API token that created it.
    let bearer = format!("Bearer {}", create_administrator(&node, "anna", "owner").await);
    let expiring = json!({ "administrator": "anna", "expires_at": in_seconds(90) });
    node.put("api-tokens/anna", expiring).await;
    assert_eq!(remote_request(&node, "POST", TOKENS, &[&bearer]).await.status, 200);
    let listed = list(&node).await;
    assert_eq!(listed[0]["changed_by"], "anna");
    assert_eq!(
        listed[0]["spec"],
        json!({ "api_token": "anna", "expires_at": in_seconds(90) })
    );
}

#[tokio::test]
async fn ended_join_token_cannot_be_restored() {
    let node = TestNode::new();
    let bearer = format!("Bearer {}", create_administrator(&node, "anna", "owner").await);
    remote_request(&node, "POST", TOKENS, &[&bearer]).await;
    let object = list(&node).await.remove(0);
    let export = node
        .request("GET", "/api/v1/export?with_credentials=true", &[], "")
        .await;
    assert!(
        export.status == 200 && !export.text.contains("join-token"),
        "{}",
        export.text
    );

    assert_eq!(
        node.request("DELETE", "/api/v1/api-tokens/anna", &[], "").await.status,
        200
    );
    let rollback = json!({ "revision": object["revision"], "revive": [{ "kind": "api-token", "name": "anna" }] });
    let rolled_back = node
        .request("POST", "/api/v1/rollback", &[], &rollback.to_string())
        .await;
    assert_eq!(rolled_back.status, 200, "{}", rolled_back.text);
    assert!(node.cluster.view().api_tokens.contains_key("anna"));
    let apply = json!({ "objects": [object] }).to_string();
    let applied = node.request("POST", "/api/v1/apply", &[], &apply).await;
    assert_problem(&applied, 422, "invalid", "argosy node join-token create");
    let path = format!("{TOKENS}/{}", object["name"].as_str().unwrap());
    assert_eq!(node.request("PUT", &path, &[], &object.to_string()).await.status, 405);
    assert!(list(&node).await.is_empty());
}

#[tokio::test]
async fn removing_node_revokes_join_tokens_of_its_local_users() {
    let node = TestNode::new();
    let token = |issued_on: &str| {
        let token = JoinToken {
            issuer: Actor::Root {
                node: issued_on.to_owned(),
                user: None,
            },
            expires_at: UnixMillis(node.clock.now().0 + 1),
        };
        (Name::parse(issued_on).unwrap(), Spec::JoinToken(token))
    };
    let transaction = Transaction {
        puts: vec![token("node-1"), token("node-2")],
        ..Transaction::default()
    };
    commit_as_node(&node, transaction).await;
    assert_eq!(
        node.request("DELETE", "/api/v1/nodes/node-2", &[], "").await.status,
        200
    );
    let listed = list(&node).await;
    assert_eq!((listed.len(), &listed[0]["name"]), (1, &json!("node-1")));
}
