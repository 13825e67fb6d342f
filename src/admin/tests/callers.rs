//! Who may what; secrets.

use std::sync::Arc;

use argosy_events::Journal;
use argosy_model::catalog::Kind;
use serde_json::{Value, json};

use super::*;
use crate::routes;
use crate::security::route_authz;

#[tokio::test]
async fn every_route_is_refused_without_and_with_a_foreign_credential() {
    let node = Node::new();
    let token = administrator(&node, "anna", "owner").await;
    let expired = json!({ "administrator": "anna", "expires_at": "2027-01-15T07:59:59Z" });
    let expired = node.put("api-tokens/expired", expired).await;
    let expired = expired.body["secrets"][0]["secret"].as_str().unwrap().to_owned();
    let good = format!("Bearer {token}");
    let mixes: Vec<Vec<String>> = vec![
        vec![],
        vec![String::new()],
        vec!["Bearer".to_owned()],
        vec!["Bearer ".to_owned()],
        vec![format!("Basic {token}")],
        vec![token.clone()],
        vec![format!("Bearer {token}x")],
        vec![format!("Bearer {}", &token[..token.len() - 1])],
        vec![format!("Bearer  {token}")],
        vec![format!("Bearer {expired}")],
        vec![good.clone(), good.clone()],
        vec!["AWS4-HMAC-SHA256 x".to_owned()],
    ];
    let reference = remote(&node, "GET", "/api/v1/status", &[]).await;
    problem(&reference, 401, "unauthorized", "valid API token");
    for route in routes::all() {
        let open = route.path.starts_with("/health/") || route.path == "/metrics";
        let path = route.path.replace("{name}", "anna").replace("{id}", ID);
        for mix in mixes.iter().filter(|_| !open) {
            let mix: Vec<_> = mix.iter().map(String::as_str).collect();
            let answer = remote(&node, route.method, &path, &mix).await;
            assert_eq!(answer.status, 401, "{} {path} {mix:?}", route.method);
            assert_eq!(answer.body, reference.body, "{} {path} {mix:?}", route.method);
            assert_eq!(answer.headers["www-authenticate"], "Bearer realm=\"argosy\"");
        }
    }
    for path in ["/", "/api/v1", "/api/v1/nothing", "/api/v1/accounts/..;/x", "/health"] {
        assert_eq!(remote(&node, "GET", path, &[]).await.status, 401, "{path}");
    }
    assert_eq!(remote(&node, "GET", "/api/v1/status", &[&good]).await.status, 200);
    // A request that did not come through a known door is nobody's.
    let request = http::Request::get("/api/v1/status").header("authorization", &good);
    assert_eq!(node.send(request.body(String::new()).unwrap(), None).await.status, 401);
    // On the local socket a token that is sent counts, instead of root.
    let answer = node
        .ask("GET", "/api/v1/status", &["authorization: Bearer argosy_x"], "")
        .await;
    assert_eq!(answer.status, 401);
}

#[tokio::test]
async fn a_role_may_what_the_table_says_and_no_more() {
    use argosy_model::catalog::AdminRole;

    use crate::security::route_authz::Needs;
    let node = Node::new();
    for role in [AdminRole::Viewer, AdminRole::Operator, AdminRole::Owner] {
        let token = administrator(&node, role.as_str(), role.as_str()).await;
        let header = format!("Bearer {token}");
        for (method, path, needs) in route_authz::table() {
            // A name that is nobody's, so that what is allowed fails later, or does no harm.
            let path = path.replace("{name}", "nobody").replace("{id}", ID);
            // A watch that is taken would not end.
            let path = path.replace("/watch", "/watch?kinds=robot");
            let answer = remote(&node, method, &path, &[&header]).await;
            let refused = matches!(needs, Needs::Role(needed) if *needed > role);
            assert_eq!(
                answer.status == 403,
                refused,
                "{role:?} {method} {path}: {}",
                answer.text
            );
            assert_ne!(answer.status, 401, "{role:?} {method} {path}");
            assert_eq!(
                route_authz::needs("HEAD", &path).is_some(),
                route_authz::needs("GET", &path).is_some()
            );
        }
    }
}

#[tokio::test]
async fn a_banned_address_is_told_the_nodes_health_and_nothing_else() {
    let node = Node::new();
    let token = format!("Bearer {}", administrator(&node, "anna", "owner").await);
    let ban = json!({ "network": "192.0.2.0/24", "reason": "abuse" });
    node.put("bans/abuse", ban).await;
    let shown = [token.as_str()];
    let banned = |path| remote_from(&node, "192.0.2.9:50000".parse().unwrap(), "GET", path, &shown);
    for path in ["/health/live", "/health/ready", "/health/cluster", "/metrics"] {
        assert_eq!(banned(path).await.status, 200, "{path}");
    }
    for path in ["/api/v1/status", "/api/v1/openapi.json", "/api/v1/nothing"] {
        problem(&banned(path).await, 403, "banned", "as root");
    }
    assert_eq!(remote(&node, "GET", "/api/v1/status", &[&token]).await.status, 200);
    // The way out: root on the node is never banned.
    assert_eq!(node.ask("DELETE", "/api/v1/bans/abuse", &[], "").await.status, 200);
    assert_eq!(banned("/api/v1/status").await.status, 200);
}

#[tokio::test]
async fn nobody_bans_the_address_from_which_the_ban_is_asked_for() {
    let node = Node::new();
    let token = administrator(&node, "otto", "operator").await;
    let put = async |ban: Value| {
        let request = http::Request::put("/api/v1/bans/all").header("authorization", format!("Bearer {token}"));
        let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
        node.send(request.body(spec(&ban)).unwrap(), Some(origin)).await
    };
    for network in ["0.0.0.0/0", "192.0.2.9"] {
        problem(
            &put(json!({ "network": network })).await,
            422,
            "invalid",
            "shut out 192.0.2.9",
        );
    }
    let over = json!({ "network": "0.0.0.0/0", "until": "2027-01-15T07:59:59Z" });
    assert_eq!(put(over).await.status, 200);
    assert_eq!(put(json!({ "network": "198.51.100.0/24" })).await.status, 200);
    let allow = json!({ "throttle": { "allow": ["192.0.2.0/24"] } });
    node.put("settings/cluster", allow).await;
    assert_eq!(put(json!({ "network": "0.0.0.0/0" })).await.status, 200);
}

#[tokio::test]
async fn a_flood_of_foreign_tokens_is_counted_in_full_and_recorded_in_part() {
    const REQUESTS: usize = 300;
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::new();
    let journal = Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
    Arc::get_mut(&mut node.api).unwrap().journal = journal.clone();
    for _ in 0..REQUESTS {
        let answer = remote(&node, "GET", "/api/v1/status", &["Bearer argosy_x"]).await;
        assert_eq!(answer.status, 401);
    }
    let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
    let recorded = std::fs::read_to_string(file.path()).unwrap().lines().count();
    assert!((1..REQUESTS).contains(&recorded), "{recorded}");
    let counts = journal.tally().counts();
    assert_eq!(counts.logins[&("token", "refused")], REQUESTS as u64);
}

#[tokio::test]
async fn api_tokens_are_listed_once_per_change_and_not_whenever_a_stranger_shows_one() {
    let node = Node::new();
    administrator(&node, "anna", "owner").await;
    let listed = async || {
        let answer = remote(&node, "GET", "/api/v1/status", &["Bearer argosy_x"]).await;
        assert_eq!(answer.status, 401);
        node.api.tokens.known().unwrap()
    };
    let first = listed().await;
    assert!(Arc::ptr_eq(&first, &listed().await));
    administrator(&node, "otto", "owner").await;
    assert!(!Arc::ptr_eq(&first, &listed().await));
}

#[tokio::test]
async fn an_operator_cannot_smuggle_an_owners_object_into_an_apply() {
    let node = Node::new();
    let token = administrator(&node, "otto", "operator").await;
    let body = json!({ "objects": [
        { "kind": "account", "name": "alice", "spec": {} },
        { "kind": "administrator", "name": "otto", "spec": { "role": "owner" } },
    ] });
    let request = http::Request::post("/api/v1/apply").header("authorization", format!("Bearer {token}"));
    let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
    let answer = node.send(request.body(body.to_string()).unwrap(), Some(origin)).await;
    problem(&answer, 403, "forbidden", "owner");
    assert!(node.cluster.view().accounts.is_empty());
}

#[tokio::test]
async fn a_disabled_administrator_and_a_deleted_token_are_refused() {
    let node = Node::new();
    let token = format!("Bearer {}", administrator(&node, "anna", "owner").await);
    let status = async || remote(&node, "GET", "/api/v1/status", &[&token]).await.status;
    assert_eq!(status().await, 200);
    node.put("administrators/anna", json!({ "role": "owner", "enabled": false }))
        .await;
    assert_eq!(status().await, 401);
    node.put("administrators/anna", json!({ "role": "owner" })).await;
    assert_eq!(status().await, 200);
    assert_eq!(node.ask("DELETE", "/api/v1/api-tokens/anna", &[], "").await.status, 200);
    assert_eq!(status().await, 401);
}

#[tokio::test]
async fn secrets_are_found_in_no_answer() {
    let node = Node::new();
    let password = "planted password";
    node.put("accounts/alice", json!({ "password": password })).await;
    node.put("administrators/anna", json!({ "role": "owner", "password": password }))
        .await;
    let made = node.put("api-tokens/t", json!({ "administrator": "anna" })).await;
    let secret = made.body["secrets"][0]["secret"].as_str().unwrap().to_owned();
    node.put("host-keys/main", json!({ "algorithm": "ed25519" })).await;
    let view = node.cluster.view();
    let hash = view.accounts.get("alice").unwrap().spec.password.clone().unwrap().0;
    for kind in Kind::ALL {
        let list = node
            .ask("GET", &format!("/api/v1/{}", kind.metadata().plural), &[], "")
            .await;
        for planted in [
            password,
            secret.as_str(),
            hash.as_str(),
            "PRIVATE KEY",
            "sealed",
            "secret",
            "argon2",
        ] {
            assert!(!list.text.contains(planted), "{planted}: {}", list.text);
        }
    }
    // Not even in what refuses a request that holds one.
    let body = json!({ "spec": { "password": password, "passwort": password } }).to_string();
    let refused = node.ask("PUT", "/api/v1/accounts/alice", &[], &body).await;
    assert!(!refused.text.contains("planted"), "{}", refused.text);
}

#[tokio::test]
async fn a_token_keeps_its_secret_until_it_is_rotated_and_a_repeated_request_shows_none() {
    let node = Node::new();
    administrator(&node, "anna", "owner").await;
    let hash = || node.cluster.view().api_tokens.get("anna").unwrap().spec.secret_hash;
    let before = hash();
    let kept = node.put("api-tokens/anna", json!({ "administrator": "anna" })).await;
    assert_eq!(kept.body["secrets"], Value::Null);
    assert_eq!(hash(), before);
    let rotated = node
        .put("api-tokens/anna", json!({ "administrator": "anna", "rotate": true }))
        .await;
    assert!(
        rotated.body["secrets"][0]["secret"]
            .as_str()
            .unwrap()
            .starts_with("argosy_")
    );
    assert_ne!(hash(), before);
}

#[tokio::test]
async fn failed_tokens_are_answered_later_and_later_but_valid_ones_at_once() {
    let node = Node::new();
    let token = format!("Bearer {}", administrator(&node, "anna", "owner").await);
    let peer: SocketAddr = "192.0.2.9:50000".parse().unwrap();
    let get = async |token: &str| remote_from(&node, peer, "GET", "/api/v1/nodes", &[token]).await.status;
    let begun = std::time::Instant::now();
    for _ in 0..limits::FAILURES_FREE + 2 {
        assert_eq!(get("Bearer argosy_guess").await, 401);
    }
    let earned = limits::FAILURE_DELAY * 3;
    assert!(begun.elapsed() >= earned, "{:?}", begun.elapsed());
    // Whose answer is to wait needs a place for that: there is none left, and a valid token asks for none.
    let all = u32::try_from(limits::FAILURES_DELAYED_MAX).unwrap();
    let _places = node.api.failures.delayed.acquire_many(all).await.unwrap();
    assert_eq!(get("Bearer argosy_guess").await, 429);
    assert_eq!(get(&token).await, 200);
}

#[tokio::test]
async fn what_is_done_outside_the_catalog_is_judged_by_a_confirmed_state() {
    let node = Node::new();
    let token = administrator(&node, "anna", "owner").await;
    let row = node.cluster.view().api_tokens.get("anna").unwrap().spec.clone();
    let actor = |secret_hash| argosy_model::catalog::Actor::Administrator {
        name: row.administrator.name().clone(),
        token: argosy_model::ids::Name::parse("anna").unwrap(),
        secret_hash,
    };
    let caller = |secret_hash| crate::security::authn::Caller {
        actor: actor(secret_hash),
        role: argosy_model::catalog::AdminRole::Owner,
        origin: Origin::Remote("192.0.2.9:50000".parse().unwrap()),
    };
    let owner = argosy_model::catalog::AdminRole::Owner;
    assert!(caller(row.secret_hash).confirm(&node.api, owner).await.is_ok());
    let rotated = caller([9; 32]).confirm(&node.api, owner).await.unwrap_err();
    assert!(rotated.detail.contains("was replaced"), "{}", rotated.detail);
    // Made an operator after the guard let the request in.
    node.put("administrators/anna", json!({ "role": "operator" })).await;
    assert!(caller(row.secret_hash).confirm(&node.api, owner).await.is_err());
    node.put("administrators/anna", json!({ "role": "owner" })).await;

    node.cluster.quorum.store(false, Ordering::SeqCst);
    let header = format!("Bearer {token}");
    for (method, path) in [
        ("POST", "/api/v1/join-tokens".to_owned()),
        ("DELETE", "/api/v1/nodes/2".to_owned()),
        ("POST", "/api/v1/nodes/1/transfer-leader".to_owned()),
        ("POST", format!("/api/v1/sessions/{ID}/close")),
    ] {
        let answer = remote(&node, method, &path, &[&header]).await;
        problem(&answer, 503, "not-confirmed", "nothing was done");
    }
}
