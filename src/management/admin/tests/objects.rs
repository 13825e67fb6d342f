//! Creating, reading, updating and deleting objects, including preconditions, retries and quorum loss.

use std::sync::atomic::Ordering;

use argosy_cluster::RequestId;
use argosy_events::Journal;
use argosy_model::catalog::{AdminRole, Precondition};
use serde_json::{Value, json};

use super::*;
use crate::changes::build::add_puts;
use crate::changes::propose::RequestFingerprint;
use crate::changes::retry::Retries;
use crate::dto::{ParsedSpec, Secrecy};
use crate::security::authn::Caller;

#[tokio::test]
async fn creates_reads_lists_and_deletes_objects() {
    let node = TestNode::new();
    let created = node.put("storages/files", json!({ "root": "/srv/files" })).await;
    assert_eq!(created.body["revision"], 1);
    assert_eq!(created.headers["etag"], "\"1\"");
    assert_eq!(created.headers["x-request-id"].len(), 32);
    node.put("accounts/alice", json!({ "home": { "storage": "files" } }))
        .await;
    node.put("accounts/bob", json!({})).await;

    let alice = node.request("GET", "/api/v1/accounts/alice", &[], "").await;
    assert_eq!(alice.status, 200);
    assert_eq!(alice.headers["etag"], "\"2\"");
    assert_eq!(alice.headers["x-content-type-options"], "nosniff");
    assert_eq!(alice.headers["cache-control"], "no-store");
    assert_eq!(alice.body["changed_by"], "root@node-1");
    assert_eq!(alice.body["changed_at"], "2027-01-15T08:00:00.000Z");
    assert_eq!(alice.body["spec"]["home"]["folder"], "/alice");

    let first = node.request("GET", "/api/v1/accounts?limit=1", &[], "").await;
    assert_eq!(first.body["objects"][0]["name"], "alice");
    assert_eq!(first.body["next"], "alice");
    let second = node
        .request("GET", "/api/v1/accounts?limit=1&after=alice", &[], "")
        .await;
    assert_eq!(second.body["objects"][0]["name"], "bob");
    assert_eq!(second.body["next"], Value::Null);

    let rejected = node.request("DELETE", "/api/v1/storages/files", &[], "").await;
    assert_problem(&rejected, 409, "in-use", "account `alice`");

    assert_eq!(
        node.request("DELETE", "/api/v1/accounts/alice", &[], "").await.status,
        200
    );

    // The first storage stays in use, because no job runs here that could move the default home aside.
    node.put("storages/spare", json!({ "root": "/srv/spare" })).await;
    assert_eq!(
        node.request("DELETE", "/api/v1/storages/spare", &[], "").await.status,
        200
    );

    let gone = node.request("GET", "/api/v1/accounts/alice", &[], "").await;
    assert_problem(&gone, 404, "not-found", "account `alice` does not exist");
    let gone = node.request("DELETE", "/api/v1/accounts/alice", &[], "").await;
    assert_problem(&gone, 404, "not-found", "does not exist");
}

#[tokio::test]
async fn get_response_can_be_put_back() {
    let node = TestNode::new();
    node.put("accounts/alice", json!({ "password": "correct horse" })).await;
    node.put("host-keys/main", json!({})).await;
    for path in [
        "/api/v1/accounts/alice",
        "/api/v1/host-keys/main",
        "/api/v1/settings/cluster",
    ] {
        let read = node.request("GET", path, &[], "").await;
        let written = node.request("PUT", path, &[], &read.text).await;
        assert_eq!(written.status, 200, "{}", written.text);
        let again = node.request("GET", path, &[], "").await;
        assert_eq!(again.body["spec"], read.body["spec"]);
    }
    let alice = node.request("GET", "/api/v1/accounts/alice", &[], "").await;
    assert_eq!(alice.body["spec"]["password_set"], true);
}

#[tokio::test]
async fn taken_name_is_reported_before_an_invalid_change() {
    let node = TestNode::new();
    let old = json!({ "type": "ftp", "host": "old.example.org", "username": "a", "password": "secret" });
    node.put("storages/remote", old).await;
    let body = spec(&json!({ "type": "ftp", "host": "new.example.org", "username": "a" }));
    for path in ["/api/v1/storages/remote", "/api/v1/storages/remote?dry_run=true"] {
        let response = node.request("PUT", path, &["if-none-match: *"], &body).await;
        assert_problem(&response, 412, "precondition-failed", "already exists");
    }
}

#[tokio::test]
async fn partner_sheet_warns_of_services_that_no_gateway_publishes() {
    let node = TestNode::new();
    node.put("host-keys/k", json!({ "algorithm": "ed25519" })).await;
    node.put("gateways/dmz", json!({ "address": "10.0.9.5:7500" })).await;
    node.put("services/inner", json!({ "port": 2222, "host_keys": ["k"] }))
        .await;
    node.put("partners/acme", json!({})).await;
    node.put("accounts/acme", json!({ "partner": "acme" })).await;
    for (gateways, warns) in [(json!([]), false), (json!(["dmz"]), true)] {
        let outer = json!({ "port": 22, "host_keys": ["k"], "gateways": gateways });
        node.put("services/outer", outer).await;
        let sheet = node.request("GET", "/api/v1/partners/acme/sheet", &[], "").await;
        assert_eq!(sheet.text.contains("`inner`"), warns, "{}", sheet.text);
        assert!(!sheet.text.contains("`outer`"), "{}", sheet.text);
    }
}

#[tokio::test]
async fn stale_precondition_changes_nothing() {
    let node = TestNode::new();
    node.put("accounts/alice", json!({})).await;
    let put = async |header: &str, expected: u16| {
        let body = spec(&json!({ "enabled": false }));
        let response = node.request("PUT", "/api/v1/accounts/alice", &[header], &body).await;
        assert_eq!(response.status, expected, "{header}: {}", response.text);
        response
    };
    assert_problem(
        &put("if-none-match: *", 412).await,
        412,
        "precondition-failed",
        "already exists at revision 1",
    );
    let stale = put("if-match: \"7\"", 412).await;
    assert_problem(&stale, 412, "precondition-failed", "now at revision 1");
    assert_eq!(stale.body["revision"], 1);
    assert_eq!(stale.body["request"].as_str().unwrap().len(), 32);
    put("if-match: W/\"1\"", 412).await;
    put("if-match: \"1\"", 200).await;
    put("if-match: \"1\"", 412).await;
    put("if-match: *", 200).await;
    let missing = node
        .request("PUT", "/api/v1/accounts/nobody", &["if-match: *"], &spec(&json!({})))
        .await;
    assert_problem(&missing, 404, "not-found", "does not exist");
    let stale = node
        .request("DELETE", "/api/v1/accounts/alice", &["if-match: \"1\""], "")
        .await;
    assert_eq!(stale.status, 412);
    let read = node.request("GET", "/api/v1/accounts/alice", &[], "").await;
    let etag = format!("if-none-match: {}", read.headers["etag"].to_str().unwrap());
    let unchanged = node.request("GET", "/api/v1/accounts/alice", &[&etag], "").await;
    assert_eq!((unchanged.status, unchanged.text.as_str()), (304, ""));
}

#[tokio::test]
async fn retries_after_concurrent_delete() {
    let node = TestNode::new();
    let actor = Actor::Root {
        node: "node-1".to_owned(),
        user: None,
    };
    let caller = Caller::new(actor, AdminRole::Owner.into(), Origin::Local { uid: 0 });
    let name = Name::parse("alice").unwrap();
    let kind = Kind::Account;
    let key = ObjectKey { kind, name };
    let request = RequestFingerprint::new(&node.api, RequestId([1; 16]), &caller, &[], Secrecy::Public)
        .await
        .unwrap();
    let mut retries = Retries::new(request, None, None, 2);
    let gone = Transaction {
        expected: vec![(key.clone(), Precondition::Revision(1))],
        deletes: vec![key],
        ..Transaction::default()
    };
    // Without a retry, a PUT would fail here even though it can create the object.
    let first = retries.attempt(&node.api, &caller, gone.clone(), Vec::new()).await;
    assert!(first.is_none());
    let last = retries.attempt(&node.api, &caller, gone, Vec::new()).await;
    assert_eq!(last.unwrap().err().unwrap().code, argosy_api::ProblemCode::NotFound);
}

#[test]
fn omitted_password_adds_precondition() {
    let key = |name: &str| ObjectKey {
        kind: Kind::Ban,
        name: Name::parse(name).unwrap(),
    };
    let built = |uses_current| {
        let spec = Kind::Ban.deserialize_spec(&json!({ "account": "alice" })).unwrap();
        let secret = None;
        ParsedSpec {
            spec,
            secret,
            uses_current,
        }
    };
    let mut transaction = Transaction::default();
    let all = vec![
        (key("new"), built(true), None),
        (key("present"), built(true), Some(7)),
        (key("whole"), built(false), Some(8)),
    ];
    add_puts(&mut transaction, all);
    let expected = [
        (key("new"), Precondition::Absent),
        (key("present"), Precondition::Revision(7)),
    ];
    assert_eq!(transaction.expected, expected);
}

#[tokio::test]
async fn rejects_malformed_requests_with_reason() {
    let node = TestNode::new();
    let put = async |path: &str, body: &str| node.request("PUT", path, &[], body).await;
    let alice = "/api/v1/accounts/alice";
    assert_problem(
        &put(alice, "{\"spec\": hunter2").await,
        400,
        "malformed",
        "line 1, column 10",
    );
    assert_problem(&put(alice, "").await, 400, "malformed", "not valid JSON");
    assert_problem(&put(alice, "[]").await, 422, "invalid", "must be an object");
    assert_problem(&put(alice, "{}").await, 422, "invalid", "`spec` is missing");
    let body = json!({ "spec": {}, "extra": 1 }).to_string();
    assert_problem(&put(alice, &body).await, 422, "invalid", "`extra` is not a known field");
    let body = json!({ "name": "bob", "spec": {} }).to_string();
    assert_problem(&put(alice, &body).await, 422, "invalid", "must match the path");
    let empty = spec(&json!({}));
    assert_problem(&put("/api/v1/accounts/a%0Ab", &empty).await, 400, "malformed", "U+000A");
    assert_problem(
        &put("/api/v1/accounts/%2E%2E", &empty).await,
        400,
        "malformed",
        "refer to folders",
    );
    assert_problem(
        &put("/api/v1/accounts/a%2Fb", &empty).await,
        400,
        "malformed",
        "separator",
    );
    assert_problem(&put("/api/v1/accounts/%FF", &empty).await, 400, "malformed", "UTF-8");
    assert_problem(&put("/api/v1/accounts/-rf", &empty).await, 400, "malformed", "flag");
    let long = format!("/api/v1/accounts/{}", "x".repeat(129));
    assert_problem(&put(&long, &empty).await, 400, "malformed", "limit");
    assert_problem(
        &put("/api/v1/accounts/a?wat=1", &empty).await,
        400,
        "malformed",
        "unknown field `wat`",
    );
    assert_problem(
        &put("/api/v1/accounts/a?wait=committed", &empty).await,
        400,
        "malformed",
        "enforced",
    );
    let big = " ".repeat(limits::MAX_BODY_BYTES + 1);
    assert_problem(&put(alice, &big).await, 413, "too-large", "exceeds the limit");
    let id = node.request("PUT", alice, &["idempotency-key: 1"], &empty).await;
    assert_problem(&id, 400, "malformed", "32 hexadecimal");
    let get = async |path: &str| node.request("GET", path, &[], "").await;
    assert_problem(
        &get("/api/v1/accounts?limit=0").await,
        400,
        "malformed",
        "from 1 to 5000",
    );
    assert_problem(
        &get("/api/v1/accounts?consistency=some").await,
        400,
        "malformed",
        "linearizable",
    );
    assert_problem(
        &get("/api/v1/accounts/a?limit=5").await,
        400,
        "malformed",
        "unknown field `limit`",
    );
    assert_problem(
        &get("/api/v1/robot").await,
        404,
        "not-found",
        "no route matches /api/v1/robot",
    );
    assert_problem(
        &get("/api/v1/accounts/..;/settings").await,
        404,
        "not-found",
        "no route matches",
    );
    let post = node.request("POST", alice, &[], "").await;
    assert_problem(&post, 405, "method-not-allowed", "POST");
    assert_eq!(
        node.cluster.view().revision,
        0,
        "a rejected request changed the catalog"
    );
}

#[tokio::test]
async fn retry_is_idempotent_despite_new_time_and_salt() {
    let node = TestNode::new();
    let header = format!("idempotency-key: {ID}");
    let put = async |body: Value| {
        node.request("PUT", "/api/v1/accounts/a", &[&header], &spec(&body))
            .await
    };
    let first = put(json!({ "password": "correct horse" })).await;
    assert_eq!(first.status, 200, "{}", first.text);
    let hash = || node.cluster.view().accounts.get("a").unwrap().spec.password.clone();
    let before = hash();
    node.clock.set(argosy_model::clock::UnixMillis(1_900_000_000_000));
    let repeated = put(json!({ "password": "correct horse" })).await.body;
    assert_eq!(repeated["revision"], first.body["revision"]);
    assert_eq!(repeated["findings"], Value::Null);
    assert_eq!(hash(), before);
    assert_problem(
        &put(json!({ "password": "another horse" })).await,
        422,
        "request-reused",
        ID,
    );
    // A new token's secret appears only in the first response.
    let owner = json!({ "role": "owner" });
    node.put("administrators/anna", owner).await;
    let header = format!("idempotency-key: {}", "a".repeat(32));
    let body = spec(&json!({ "administrator": "anna" }));
    let put = async || {
        node.request("PUT", "/api/v1/api-tokens/t", &[&header, "if-none-match: *"], &body)
            .await
    };
    assert!(put().await.body["secrets"][0]["secret"].is_string());
    let again = put().await;
    assert_eq!(again.status, 200, "{}", again.text);
}

#[tokio::test]
async fn retry_is_idempotent_and_id_reuse_is_rejected() {
    let node = TestNode::new();
    let header = format!("idempotency-key: {ID}");
    let put = async |body: Value| {
        node.request("PUT", "/api/v1/storages/s", &[&header], &spec(&body))
            .await
    };
    let first = put(json!({ "root": "/srv/a" })).await;
    assert_eq!(first.body["request"], ID);
    assert_eq!(first.headers["x-request-id"], ID);
    let again = put(json!({ "root": "/srv/a" })).await;
    assert_eq!(again.body, first.body);
    assert_problem(&put(json!({ "root": "/srv/b" })).await, 422, "request-reused", ID);
}

#[tokio::test]
async fn quorum_loss_rejects_writes_but_allows_local_reads() {
    let node = TestNode::new();
    node.put("accounts/alice", json!({})).await;
    node.cluster.quorum.store(false, Ordering::SeqCst);
    let put = node
        .request("PUT", "/api/v1/accounts/alice", &[], &spec(&json!({})))
        .await;
    assert_problem(&put, 503, "unavailable", "nothing was changed");
    assert_eq!(put.headers["retry-after"], "1");
    let delete = node.request("DELETE", "/api/v1/accounts/alice", &[], "").await;
    assert_problem(&delete, 503, "unavailable", "no quorum");
    let read = node.request("GET", "/api/v1/accounts/alice", &[], "").await;
    assert_problem(&read, 503, "not-confirmed", "consistency=local");
    let local = node
        .request("GET", "/api/v1/accounts/alice?consistency=local", &[], "")
        .await;
    assert_eq!(local.status, 200);
    let newer = "/api/v1/accounts/alice?consistency=local&min_revision=9";
    assert_problem(
        &node.request("GET", newer, &[], "").await,
        503,
        "not-confirmed",
        "revision 1",
    );
    assert_eq!(
        node.request("GET", "/api/v1/status", &[], "").await.body["quorum"],
        false
    );
    assert_eq!(node.request("GET", "/health/ready", &[], "").await.status, 200);
    assert_eq!(node.request("GET", "/health/cluster", &[], "").await.status, 503);
}

#[tokio::test]
async fn rejects_change_above_cluster_feature_level() {
    let node = TestNode::new();
    let level = Kind::Storage.metadata().since;
    let storage = json!({ "root": "/srv" });
    node.cluster.feature_level.store(level - 1, Ordering::SeqCst);
    let early = node
        .request("PUT", "/api/v1/storages/files", &[], &spec(&storage))
        .await;
    assert_problem(&early, 503, "unavailable", "older release");
    let planned = json!({ "objects": [{ "kind": "storage", "name": "files", "spec": storage }] }).to_string();
    let planned = node.request("POST", "/api/v1/apply?dry_run=true", &[], &planned).await;
    assert_problem(&planned, 503, "unavailable", "older release");
    assert_eq!(planned.body["plan"]["counts"]["create"], 1);
    node.cluster.feature_level.store(level, Ordering::SeqCst);
    node.put("storages/files", storage).await;
}

#[tokio::test]
async fn unknown_outcome_returns_request_id_for_retry() {
    let node = TestNode::new();
    node.cluster.lose_outcomes.store(true, Ordering::SeqCst);
    let header = format!("x-request-id: {ID}");
    let put = node
        .request("PUT", "/api/v1/accounts/alice", &[&header], &spec(&json!({})))
        .await;
    assert_problem(&put, 504, "outcome-unknown", "outcome of the change is unknown");
    assert_eq!(put.body["outcome"], "unknown");
    assert_eq!(put.body["request"], ID);
    node.cluster.lose_outcomes.store(false, Ordering::SeqCst);
    let again = node
        .request("PUT", "/api/v1/accounts/alice", &[&header], &spec(&json!({})))
        .await;
    assert_eq!((again.status, &again.body["revision"]), (200, &json!(1)));
}

#[tokio::test]
async fn unknown_outcome_is_not_journaled_as_rejection() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = TestNode::new();
    let journal = Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
    node.api_mut().node.journal = journal;
    node.cluster.lose_outcomes.store(true, Ordering::SeqCst);
    let put = node
        .request("PUT", "/api/v1/accounts/alice", &[], &spec(&json!({})))
        .await;
    assert_problem(&put, 504, "outcome-unknown", "outcome of the change is unknown");
    node.api.node.journal.flush();
    let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
    let events = std::fs::read_to_string(file.path()).unwrap();
    assert!(
        events.contains("\"change-outcome-unknown\"") && !events.contains("\"change-rejected\""),
        "{events}"
    );
}

#[tokio::test]
async fn apply_is_atomic() {
    let node = TestNode::new();
    let apply = async |body: Value| node.request("POST", "/api/v1/apply", &[], &body.to_string()).await;
    let storage = json!({ "kind": "storage", "name": "files", "spec": { "root": "/srv/files" } });
    let account = json!({ "kind": "account", "name": "alice", "spec": { "home": { "storage": "files" } } });
    let dangling = apply(json!({ "objects": [account] })).await;
    assert_problem(&dangling, 422, "missing-reference", "storage `files`");
    let absent = json!([{ "kind": "account", "name": "alice", "absent": true }]);
    let created = apply(json!({ "objects": [account, storage], "expected": absent })).await;
    assert_eq!(created.status, 200, "{}", created.text);
    let stale = apply(json!({ "objects": [account], "expected": absent })).await;
    assert_problem(&stale, 412, "precondition-failed", "already exists");
    let twice = apply(json!({ "objects": [account, account] })).await;
    assert_problem(&twice, 422, "invalid", "appears twice");
    assert_problem(&apply(json!({})).await, 422, "invalid", "nothing to do");
    let robot = apply(json!({ "objects": [{ "kind": "robot", "name": "r", "spec": {} }] })).await;
    assert_problem(&robot, 422, "invalid", "`objects[0].kind` must be one of `settings`");
    let bad = apply(json!({ "objects": [account, { "kind": "account", "name": "b", "spec": { "x": 1 } }] })).await;
    assert_problem(&bad, 422, "invalid", "`objects[1].spec.x` is not a known field");
    let both = json!([{ "kind": "account", "name": "alice", "absent": true, "revision": 2 }]);
    assert_problem(
        &apply(json!({ "objects": [account], "expected": both })).await,
        422,
        "invalid",
        "one of",
    );
    let deletes = json!([{ "kind": "storage", "name": "files" }, { "kind": "account", "name": "alice" }]);
    assert_eq!(apply(json!({ "deletes": deletes })).await.status, 200);
    assert!(node.cluster.view().storages.is_empty());
}
