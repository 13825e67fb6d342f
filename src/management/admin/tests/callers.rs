//! Authentication, authorization and the handling of secrets.

use std::sync::Arc;

use argosy_events::Journal;
use argosy_model::catalog::Kind;
use serde_json::{Value, json};

use super::*;
use crate::security::route_authz;

#[tokio::test]
async fn rejects_missing_or_invalid_credentials() {
    let node = TestNode::new();
    let token = create_administrator(&node, "anna", "owner").await;
    let expired = json!({ "administrator": "anna", "expires_at": "2027-01-15T07:59:59Z" });
    let expired = node.put("api-tokens/expired", expired).await;
    let expired = expired.body["secrets"][0]["secret"].as_str().unwrap().to_owned();
    let good = format!("Bearer {token}");
    let header_sets: Vec<Vec<String>> = vec![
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
    let reference = remote_request(&node, "GET", "/api/v1/status", &[]).await;
    assert_problem(&reference, 401, "unauthorized", "valid API token");
    for (method, path, _) in route_authz::table() {
        let open = path.starts_with("/health/") || path == "/metrics";
        let open = open || path.starts_with("/api/v1/login") || path == "/api/v1/logout";
        let path = path.replace("{name}", "anna").replace("{id}", ID);
        if !open {
            for headers in header_sets.iter() {
                let headers: Vec<_> = headers.iter().map(String::as_str).collect();
                let response = remote_request(&node, method, &path, &headers).await;
                assert_eq!(response.status, 401, "{} {path} {headers:?}", method);
                assert_eq!(response.body, reference.body, "{} {path} {headers:?}", method);
                assert_eq!(response.headers["www-authenticate"], "Bearer realm=\"argosy\"");
            }
        }
    }
    for path in ["/", "/api/v1", "/api/v1/nothing", "/api/v1/accounts/..;/x", "/health"] {
        assert_eq!(remote_request(&node, "GET", path, &[]).await.status, 401, "{path}");
    }
    assert_eq!(
        remote_request(&node, "GET", "/api/v1/status", &[&good]).await.status,
        200
    );
    // A request without a known origin is rejected, even with a valid token.
    let request = http::Request::get("/api/v1/status").header("authorization", &good);
    assert_eq!(node.send(request.body(String::new()).unwrap(), None).await.status, 401);
    // On the local socket, a token takes precedence over the implicit root identity.
    let response = node
        .request("GET", "/api/v1/status", &["authorization: Bearer argosy_x"], "")
        .await;
    assert_eq!(response.status, 401);
}

#[tokio::test]
async fn roles_are_enforced_per_route_table() {
    use argosy_api::operation::Requirement;
    use argosy_model::catalog::AdminRole;
    let node = TestNode::new();
    for role in [
        AdminRole::Viewer,
        AdminRole::Auditor,
        AdminRole::Operator,
        AdminRole::Owner,
    ] {
        let token = create_administrator(&node, role.as_str(), role.as_str()).await;
        let header = format!("Bearer {token}");
        for (method, path, requirement) in route_authz::table() {
            // Use a nonexistent name, so that an allowed request fails later or is harmless.
            let path = path.replace("{name}", "nobody").replace("{id}", ID);
            let response = remote_request(&node, method, &path, &[&header]).await;
            let rejected = matches!(requirement, Requirement::Role(needed) if *needed > role);
            assert_eq!(
                response.status == 403,
                rejected,
                "{role:?} {method} {path}: {}",
                response.text
            );
            assert_ne!(response.status, 401, "{role:?} {method} {path}");
            assert_eq!(
                route_authz::requirement("HEAD", &path).is_some(),
                route_authz::requirement("GET", &path).is_some()
            );
        }
    }
}

#[tokio::test]
async fn banned_address_reaches_only_health_and_metrics() {
    let node = TestNode::new();
    let token = format!("Bearer {}", create_administrator(&node, "anna", "owner").await);
    let ban = json!({ "network": "192.0.2.0/24", "reason": "abuse" });
    node.put("bans/abuse", ban).await;
    let authorization = [token.as_str()];
    let banned = |path| remote_request_from(&node, "192.0.2.9:50000".parse().unwrap(), "GET", path, &authorization);
    for path in ["/health/live", "/health/ready", "/health/cluster", "/metrics"] {
        assert_eq!(banned(path).await.status, 200, "{path}");
    }
    for path in ["/api/v1/status", "/api/v1/openapi.json", "/api/v1/nothing"] {
        assert_problem(&banned(path).await, 403, "banned", "local socket");
    }
    assert_eq!(
        remote_request(&node, "GET", "/api/v1/status", &[&token]).await.status,
        200
    );
    // Root on the local socket is never banned, so it can lift the ban.
    assert_eq!(node.request("DELETE", "/api/v1/bans/abuse", &[], "").await.status, 200);
    assert_eq!(banned("/api/v1/status").await.status, 200);
}

#[tokio::test]
async fn rejects_ban_of_callers_own_address() {
    let node = TestNode::new();
    let token = create_administrator(&node, "otto", "owner").await;
    let put = async |ban: Value| {
        let request = http::Request::put("/api/v1/bans/all").header("authorization", format!("Bearer {token}"));
        let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
        node.send(request.body(spec(&ban)).unwrap(), Some(origin)).await
    };
    for network in ["0.0.0.0/0", "192.0.2.9"] {
        assert_problem(
            &put(json!({ "network": network })).await,
            422,
            "invalid",
            "lock out your own address 192.0.2.9",
        );
    }
    let expired = json!({ "network": "0.0.0.0/0", "until": "2027-01-15T07:59:59Z" });
    assert_eq!(put(expired).await.status, 200);
    assert_eq!(put(json!({ "network": "198.51.100.0/24" })).await.status, 200);
    let allow = json!({ "throttle": { "exempt_networks": ["192.0.2.0/24"] } });
    node.put("settings/cluster", allow).await;
    assert_eq!(put(json!({ "network": "0.0.0.0/0" })).await.status, 200);
}

#[tokio::test]
async fn token_flood_is_fully_counted_but_partly_journaled() {
    const REQUESTS: usize = 300;
    let folder = tempfile::tempdir().unwrap();
    let mut node = TestNode::new();
    let journal = Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
    node.api_mut().node.journal = journal.clone();
    for _ in 0..REQUESTS {
        let response = remote_request(&node, "GET", "/api/v1/status", &["Bearer argosy_x"]).await;
        assert_eq!(response.status, 401);
    }
    journal.flush();
    let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
    let recorded = std::fs::read_to_string(file.path()).unwrap().lines().count();
    assert!((1..REQUESTS).contains(&recorded), "{recorded}");
    let counts = journal.counters().counts();
    assert_eq!(counts.logins[&("token", "failed")], REQUESTS as u64);
}

#[tokio::test]
async fn token_index_is_rebuilt_only_on_change() {
    let node = TestNode::new();
    create_administrator(&node, "anna", "owner").await;
    let token_index = async || {
        let response = remote_request(&node, "GET", "/api/v1/status", &["Bearer argosy_x"]).await;
        assert_eq!(response.status, 401);
        node.api.tokens.peek().unwrap()
    };
    let first = token_index().await;
    assert!(Arc::ptr_eq(&first, &token_index().await));
    create_administrator(&node, "otto", "owner").await;
    assert!(!Arc::ptr_eq(&first, &token_index().await));
}

#[tokio::test]
async fn apply_checks_role_for_each_object() {
    let node = TestNode::new();
    let token = create_administrator(&node, "otto", "operator").await;
    let body = json!({ "objects": [
        { "kind": "account", "name": "alice", "spec": {} },
        { "kind": "administrator", "name": "otto", "spec": { "role": "owner" } },
    ] });
    let request = http::Request::post("/api/v1/apply").header("authorization", format!("Bearer {token}"));
    let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
    let response = node.send(request.body(body.to_string()).unwrap(), Some(origin)).await;
    assert_problem(&response, 403, "forbidden", "owner");
    assert!(node.cluster.view().accounts.is_empty());
}

#[tokio::test]
async fn rejects_disabled_administrator_and_deleted_token() {
    let node = TestNode::new();
    let token = format!("Bearer {}", create_administrator(&node, "anna", "owner").await);
    let status = async || remote_request(&node, "GET", "/api/v1/status", &[&token]).await.status;
    assert_eq!(status().await, 200);
    node.put("administrators/anna", json!({ "role": "owner", "enabled": false }))
        .await;
    assert_eq!(status().await, 401);
    node.put("administrators/anna", json!({ "role": "owner" })).await;
    assert_eq!(status().await, 200);
    assert_eq!(
        node.request("DELETE", "/api/v1/api-tokens/anna", &[], "").await.status,
        200
    );
    assert_eq!(status().await, 401);
}

#[tokio::test]
async fn responses_never_contain_secrets() {
    let node = TestNode::new();
    let password = "hunter2 password";
    node.put("accounts/alice", json!({ "password": password })).await;
    node.put("administrators/anna", json!({ "role": "owner", "password": password }))
        .await;
    let created = node.put("api-tokens/t", json!({ "administrator": "anna" })).await;
    let secret = created.body["secrets"][0]["secret"].as_str().unwrap().to_owned();
    node.put("host-keys/main", json!({ "algorithm": "ed25519" })).await;
    let view = node.cluster.view();
    let hash = view.accounts.get("alice").unwrap().spec.password.clone().unwrap().0;
    for kind in Kind::ALL {
        let list = node
            .request("GET", &format!("/api/v1/{}", kind.metadata().plural), &[], "")
            .await;
        for forbidden in [
            password,
            secret.as_str(),
            hash.as_str(),
            "PRIVATE KEY",
            "sealed",
            "secret",
            "argon2",
        ] {
            assert!(!list.text.contains(forbidden), "{forbidden}: {}", list.text);
        }
    }
    // An error response must not echo a secret from the request either.
    let body = json!({ "spec": { "password": password, "passwort": password } }).to_string();
    let rejected = node.request("PUT", "/api/v1/accounts/alice", &[], &body).await;
    assert!(!rejected.text.contains("hunter2"), "{}", rejected.text);
}

#[tokio::test]
async fn token_secret_changes_only_on_rotation() {
    let node = TestNode::new();
    create_administrator(&node, "anna", "owner").await;
    let hash = || node.cluster.view().api_tokens.get("anna").unwrap().spec.secret_hash;
    let before = hash();
    let unchanged = node.put("api-tokens/anna", json!({ "administrator": "anna" })).await;
    assert_eq!(unchanged.body["secrets"], Value::Null);
    assert_eq!(hash(), before);
    let rotate = async |path: &str| {
        node.request("POST", &format!("/api/v1/api-tokens/{path}"), &[], "")
            .await
    };
    assert_eq!(rotate("nobody/rotate").await.status, 404);
    let planned = rotate("anna/rotate?dry_run=true").await;
    assert_eq!(planned.status, 200, "{}", planned.text);
    assert_eq!(planned.body["secrets"], Value::Null);
    assert_eq!(hash(), before);
    let rotated = rotate("anna/rotate").await;
    assert!(
        rotated.body["secrets"][0]["secret"]
            .as_str()
            .unwrap()
            .starts_with("argosy_")
    );
    assert_ne!(hash(), before);
}

#[tokio::test]
async fn delays_invalid_tokens_but_not_valid_ones() {
    let node = TestNode::new();
    let token = format!("Bearer {}", create_administrator(&node, "anna", "owner").await);
    let peer: SocketAddr = "192.0.2.9:50000".parse().unwrap();
    let get = async |token: &str| {
        remote_request_from(&node, peer, "GET", "/api/v1/nodes", &[token])
            .await
            .status
    };
    let started = std::time::Instant::now();
    for _ in 0..limits::UNDELAYED_FAILURES + 2 {
        assert_eq!(get("Bearer argosy_guess").await, 401);
    }
    let min_delay = limits::INITIAL_FAILURE_DELAY * 3;
    assert!(started.elapsed() >= min_delay, "{:?}", started.elapsed());
    // A delayed rejection needs a permit, and none is left. A valid token does not need one.
    let all = u32::try_from(limits::MAX_DELAYED_REJECTIONS).unwrap();
    let _permits = node.api.token_throttle.delay_permits.acquire_many(all).await.unwrap();
    assert_eq!(get("Bearer argosy_guess").await, 429);
    assert_eq!(get(&token).await, 200);
}

#[tokio::test]
async fn cluster_operations_confirm_callers_role() {
    let node = TestNode::new();
    let token = create_administrator(&node, "anna", "owner").await;
    let row = node.cluster.view().api_tokens.get("anna").unwrap().spec.clone();
    let actor = |secret_hash| argosy_model::catalog::Actor::Administrator {
        name: row.administrator.name().clone(),
        token: argosy_model::ids::Name::parse("anna").unwrap(),
        secret_hash,
    };
    let caller = |secret_hash| {
        let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
        crate::security::authn::Caller::new(
            actor(secret_hash),
            argosy_model::catalog::AdminRole::Owner.into(),
            origin,
        )
    };
    let owner = argosy_model::catalog::AdminRole::Owner;
    assert!(caller(row.secret_hash).confirm_role(&node.api, owner).await.is_ok());
    let rotated = caller([9; 32]).confirm_role(&node.api, owner).await.unwrap_err();
    assert!(rotated.detail.contains("was rotated"), "{}", rotated.detail);
    // The administrator is demoted after the middleware has admitted the request.
    node.put("administrators/anna", json!({ "role": "operator" })).await;
    assert!(caller(row.secret_hash).confirm_role(&node.api, owner).await.is_err());
    node.put("administrators/anna", json!({ "role": "owner" })).await;

    node.cluster.quorum.store(false, Ordering::SeqCst);
    let header = format!("Bearer {token}");
    for (method, path) in [
        ("POST", "/api/v1/join-tokens".to_owned()),
        ("POST", "/api/v1/cluster-ca/rotate".to_owned()),
        ("POST", "/api/v1/cluster-ca/retire".to_owned()),
        ("POST", "/api/v1/nodes/1/rotate-key".to_owned()),
        ("DELETE", "/api/v1/nodes/2".to_owned()),
        ("POST", "/api/v1/nodes/1/transfer-leader".to_owned()),
        ("POST", "/api/v1/nodes/1/demote".to_owned()),
        ("POST", "/api/v1/nodes/1/drain".to_owned()),
        ("POST", format!("/api/v1/sessions/{ID}/close")),
    ] {
        let response = remote_request(&node, method, &path, &[&header]).await;
        assert_problem(&response, 503, "not-confirmed", "nothing was done");
    }
}

#[tokio::test]
async fn lagging_node_gives_out_no_credentials_under_approval() {
    for (method, path, body) in [
        ("GET", "/api/v1/export?with_credentials=true", ""),
        ("POST", "/api/v1/backups", r#"{"passphrase": "a long passphrase"}"#),
    ] {
        let node = TestNode::new();
        let token = create_administrator(&node, "anna", "owner").await;
        create_administrator(&node, "bert", "owner").await;
        let settings = argosy_model::catalog::Settings {
            approval: true,
            ..Default::default()
        };
        *node.cluster.unapplied.lock() = Some(argosy_model::catalog::Command {
            actor: argosy_node::local_user::node_actor("node-2"),
            from: None,
            at: node.clock.now(),
            transaction: Transaction {
                puts: vec![(Name::parse("cluster").unwrap(), settings.into())],
                ..Transaction::default()
            },
        });
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("authorization", format!("Bearer {token}"))
            .header("content-type", "application/json");
        let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
        let response = node.send(request.body(body.to_owned()).unwrap(), Some(origin)).await;
        assert_problem(&response, 403, "forbidden", "changes need approval");
    }
}

#[tokio::test]
async fn route_missing_from_authorization_table_never_runs() {
    use tower::ServiceExt;
    let node = TestNode::new();
    for path in ["/api/v1/unlisted", "/api/v1/status"] {
        let guard = axum::middleware::from_fn_with_state(node.api.clone(), crate::security::authn::guard);
        let router = axum::Router::new()
            .route(path, axum::routing::post(async || "ran"))
            .layer(guard);
        let request = http::Request::post(path).extension(Origin::Local { uid: 0 });
        let response = router.oneshot(request.body(axum::body::Body::empty()).unwrap()).await;
        assert_eq!(response.unwrap().status(), 405, "{path}");
    }
    let wrong_method = node.request("POST", "/api/v1/status", &[], "").await;
    assert_eq!(wrong_method.headers["allow"], "GET,HEAD");
}

#[tokio::test]
async fn no_write_ignores_an_unknown_parameter() {
    let node = TestNode::new();
    for (method, path, _) in route_authz::table().iter().filter(|row| row.0 != "GET") {
        let path = path.replace("{name}", "nobody").replace("{id}", ID) + "?pretend=true";
        assert_problem(
            &node.request(method, &path, &[], "{}").await,
            400,
            "malformed",
            "`pretend`",
        );
    }
}
