//! Objects: made, read, changed, deleted; preconditions, repeated requests, no quorum.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use argosy_events::Journal;
use argosy_model::catalog::{AdminRole, Expected};
use serde_json::{Value, json};

use super::*;
use crate::changes::propose::RequestFingerprint;
use crate::changes::retry::Tries;
use crate::dto::Built;
use crate::problem::ProblemKind;
use crate::routes::object::take;
use crate::security::authn::Caller;

#[tokio::test]
async fn an_object_is_made_read_listed_changed_and_deleted() {
    let node = Node::new();
    let made = node.put("storages/files", json!({ "root": "/srv/files" })).await;
    assert_eq!(made.body["revision"], 1);
    assert_eq!(made.headers["etag"], "\"1\"");
    assert_eq!(made.headers["x-request-id"].len(), 32);
    node.put("accounts/alice", json!({ "home": { "storage": "files" } }))
        .await;
    node.put("accounts/bob", json!({})).await;

    let alice = node.ask("GET", "/api/v1/accounts/alice", &[], "").await;
    assert_eq!(alice.status, 200);
    assert_eq!(alice.headers["etag"], "\"2\"");
    assert_eq!(alice.headers["x-content-type-options"], "nosniff");
    assert_eq!(alice.headers["cache-control"], "no-store");
    assert_eq!(alice.body["changed_by"], "root@node-1");
    assert_eq!(alice.body["changed_at"], "2027-01-15T08:00:00.000Z");
    assert_eq!(alice.body["spec"]["home"]["folder"], "/");

    let first = node.ask("GET", "/api/v1/accounts?limit=1", &[], "").await;
    assert_eq!(first.body["objects"][0]["name"], "alice");
    assert_eq!(first.body["next"], "alice");
    let second = node.ask("GET", "/api/v1/accounts?limit=1&after=alice", &[], "").await;
    assert_eq!(second.body["objects"][0]["name"], "bob");
    assert_eq!(second.body["next"], Value::Null);

    let refused = node.ask("DELETE", "/api/v1/storages/files", &[], "").await;
    problem(&refused, 409, "in-use", "account `alice`");
    assert_eq!(node.ask("DELETE", "/api/v1/accounts/alice", &[], "").await.status, 200);
    assert_eq!(node.ask("DELETE", "/api/v1/storages/files", &[], "").await.status, 200);
    let gone = node.ask("GET", "/api/v1/accounts/alice", &[], "").await;
    problem(&gone, 404, "not-found", "account `alice` does not exist");
    let gone = node.ask("DELETE", "/api/v1/accounts/alice", &[], "").await;
    problem(&gone, 404, "not-found", "does not exist");
}

#[tokio::test]
async fn what_was_read_can_be_written_back_whole() {
    let node = Node::new();
    node.put("accounts/alice", json!({ "password": "correct horse" })).await;
    node.put("host-keys/main", json!({})).await;
    for path in [
        "/api/v1/accounts/alice",
        "/api/v1/host-keys/main",
        "/api/v1/settings/cluster",
    ] {
        let read = node.ask("GET", path, &[], "").await;
        let written = node.ask("PUT", path, &[], &read.text).await;
        assert_eq!(written.status, 200, "{}", written.text);
        let again = node.ask("GET", path, &[], "").await;
        assert_eq!(again.body["spec"], read.body["spec"]);
    }
    let alice = node.ask("GET", "/api/v1/accounts/alice", &[], "").await;
    assert_eq!(alice.body["spec"]["password_set"], true);
}

#[tokio::test]
async fn a_stale_precondition_changes_nothing() {
    let node = Node::new();
    node.put("accounts/alice", json!({})).await;
    let put = async |header: &str, expected: u16| {
        let body = spec(&json!({ "enabled": false }));
        let answer = node.ask("PUT", "/api/v1/accounts/alice", &[header], &body).await;
        assert_eq!(answer.status, expected, "{header}: {}", answer.text);
        answer
    };
    problem(
        &put("if-none-match: *", 412).await,
        412,
        "precondition-failed",
        "exists already, at revision 1",
    );
    let stale = put("if-match: \"7\"", 412).await;
    problem(&stale, 412, "precondition-failed", "its revision is 1");
    assert_eq!(stale.body["revision"], 1);
    assert_eq!(stale.body["request"].as_str().unwrap().len(), 32);
    put("if-match: W/\"1\"", 412).await;
    put("if-match: \"1\"", 200).await;
    put("if-match: \"1\"", 412).await;
    put("if-match: *", 200).await;
    let nobody = node
        .ask("PUT", "/api/v1/accounts/nobody", &["if-match: *"], &spec(&json!({})))
        .await;
    problem(&nobody, 404, "not-found", "does not exist");
    let stale = node
        .ask("DELETE", "/api/v1/accounts/alice", &["if-match: \"1\""], "")
        .await;
    assert_eq!(stale.status, 412);
    let read = node.ask("GET", "/api/v1/accounts/alice", &[], "").await;
    let etag = format!("if-none-match: {}", read.headers["etag"].to_str().unwrap());
    let unchanged = node.ask("GET", "/api/v1/accounts/alice", &[&etag], "").await;
    assert_eq!((unchanged.status, unchanged.text.as_str()), (304, ""));
}

#[tokio::test]
async fn a_change_is_built_again_where_its_object_has_gone_since_it_was_looked_at() {
    let node = Node::new();
    let caller = Caller {
        actor: Actor::Root {
            node: "node-1".to_owned(),
        },
        role: AdminRole::Owner,
        origin: Origin::Local,
    };
    let name = Name::parse("alice").unwrap();
    let kind = Kind::Account;
    let key = ObjectKey { kind, name };
    let request = RequestFingerprint::new(&node.api, RequestId([1; 16]), &caller, &[])
        .await
        .unwrap();
    let mut tries = Tries::new(request, None, None, 2);
    let gone = Transaction {
        expected: vec![(key.clone(), Expected::Revision(1))],
        deletes: vec![key],
        ..Transaction::default()
    };
    // A put would be refused otherwise, though it makes what is not there.
    let first = tries.make(&node.api, &caller, gone.clone(), Vec::new()).await;
    assert!(first.is_none());
    let last = tries.make(&node.api, &caller, gone, Vec::new()).await;
    assert_eq!(last.unwrap().unwrap_err().kind, ProblemKind::NotFound);
}

#[test]
fn what_is_made_without_a_password_does_not_take_away_one_that_came_meanwhile() {
    let key = |name: &str| ObjectKey {
        kind: Kind::Ban,
        name: Name::parse(name).unwrap(),
    };
    let built = |kept| {
        let spec = Kind::Ban.deserialize_spec(json!({ "account": "alice" })).unwrap();
        let secret = None;
        Built { spec, secret, kept }
    };
    let mut transaction = Transaction::default();
    let all = vec![
        (key("new"), built(true), None),
        (key("present"), built(true), Some(7)),
        (key("whole"), built(false), Some(8)),
    ];
    take(&mut transaction, all);
    let expected = [(key("new"), Expected::Absent), (key("present"), Expected::Revision(7))];
    assert_eq!(transaction.expected, expected);
}

#[tokio::test]
async fn a_request_that_cannot_be_read_is_refused_with_the_reason() {
    let node = Node::new();
    let put = async |path: &str, body: &str| node.ask("PUT", path, &[], body).await;
    let alice = "/api/v1/accounts/alice";
    problem(
        &put(alice, "{\"spec\": planted").await,
        400,
        "malformed",
        "line 1, column 10",
    );
    problem(&put(alice, "").await, 400, "malformed", "not JSON");
    problem(&put(alice, "[]").await, 422, "invalid", "must be an object");
    problem(&put(alice, "{}").await, 422, "invalid", "`spec` is missing");
    let body = json!({ "spec": {}, "extra": 1 }).to_string();
    problem(&put(alice, &body).await, 422, "invalid", "`extra` is not a known field");
    let body = json!({ "name": "bob", "spec": {} }).to_string();
    problem(&put(alice, &body).await, 422, "invalid", "not the one in the path");
    let empty = spec(&json!({}));
    problem(&put("/api/v1/accounts/a%0Ab", &empty).await, 400, "malformed", "U+000A");
    problem(
        &put("/api/v1/accounts/%2E%2E", &empty).await,
        400,
        "malformed",
        "name folders",
    );
    problem(
        &put("/api/v1/accounts/a%2Fb", &empty).await,
        400,
        "malformed",
        "separates",
    );
    problem(&put("/api/v1/accounts/%FF", &empty).await, 400, "malformed", "UTF-8");
    problem(&put("/api/v1/accounts/-rf", &empty).await, 400, "malformed", "flag");
    let long = format!("/api/v1/accounts/{}", "x".repeat(129));
    problem(&put(&long, &empty).await, 400, "malformed", "limit");
    problem(
        &put("/api/v1/accounts/a?wat=1", &empty).await,
        400,
        "malformed",
        "unknown field `wat`",
    );
    problem(
        &put("/api/v1/accounts/a?wait=committed", &empty).await,
        400,
        "malformed",
        "enforced",
    );
    let big = " ".repeat(limits::BODY_BYTES_MAX + 1);
    problem(&put(alice, &big).await, 413, "too-large", "over the limit");
    let id = node.ask("PUT", alice, &["idempotency-key: 1"], &empty).await;
    problem(&id, 400, "malformed", "32 hexadecimal");
    let get = async |path: &str| node.ask("GET", path, &[], "").await;
    problem(
        &get("/api/v1/accounts?limit=0").await,
        400,
        "malformed",
        "from 1 to 5000",
    );
    problem(
        &get("/api/v1/accounts?consistency=some").await,
        400,
        "malformed",
        "linearizable",
    );
    problem(
        &get("/api/v1/accounts/a?limit=5").await,
        400,
        "malformed",
        "unknown field `limit`",
    );
    problem(
        &get("/api/v1/robot").await,
        404,
        "not-found",
        "nothing at /api/v1/robot",
    );
    problem(&get("/api/v1/accounts/..;/settings").await, 404, "not-found", "nothing");
    let post = node.ask("POST", alice, &[], "").await;
    problem(&post, 405, "method-not-allowed", "POST");
    assert_eq!(node.cluster.view().revision, 0, "something was proposed");
}

#[tokio::test]
async fn the_same_request_is_made_once_though_time_and_salts_differ() {
    let node = Node::new();
    let header = format!("idempotency-key: {ID}");
    let put = async |body: Value| node.ask("PUT", "/api/v1/accounts/a", &[&header], &spec(&body)).await;
    let first = put(json!({ "password": "correct horse" })).await;
    assert_eq!(first.status, 200, "{}", first.text);
    let hash = || node.cluster.view().accounts.get("a").unwrap().spec.password.clone();
    let before = hash();
    node.clock.set(argosy_model::clock::UnixMillis(1_900_000_000_000));
    assert_eq!(put(json!({ "password": "correct horse" })).await.body, first.body);
    assert_eq!(hash(), before);
    problem(
        &put(json!({ "password": "another horse" })).await,
        422,
        "request-reused",
        ID,
    );
    // A new token's secret was shown with the first answer, and only there.
    let owner = json!({ "role": "owner" });
    node.put("administrators/anna", owner).await;
    let header = format!("idempotency-key: {}", "a".repeat(32));
    let body = spec(&json!({ "administrator": "anna" }));
    let put = async || {
        node.ask("PUT", "/api/v1/api-tokens/t", &[&header, "if-none-match: *"], &body)
            .await
    };
    assert!(put().await.body["secrets"][0]["secret"].is_string());
    let again = put().await;
    assert_eq!(again.status, 200, "{}", again.text);
}

#[tokio::test]
async fn the_same_request_is_made_once_and_an_id_is_not_reused() {
    let node = Node::new();
    let header = format!("idempotency-key: {ID}");
    let put = async |body: Value| node.ask("PUT", "/api/v1/storages/s", &[&header], &spec(&body)).await;
    let first = put(json!({ "root": "/srv/a" })).await;
    assert_eq!(first.body["request"], ID);
    assert_eq!(first.headers["x-request-id"], ID);
    let again = put(json!({ "root": "/srv/a" })).await;
    assert_eq!(again.body, first.body);
    problem(&put(json!({ "root": "/srv/b" })).await, 422, "request-reused", ID);
}

#[tokio::test]
async fn without_a_quorum_changes_are_refused_at_once_and_local_reads_answer() {
    let node = Node::new();
    node.put("accounts/alice", json!({})).await;
    node.cluster.quorum.store(false, Ordering::SeqCst);
    let put = node.ask("PUT", "/api/v1/accounts/alice", &[], &spec(&json!({}))).await;
    problem(&put, 503, "unavailable", "nothing was changed");
    assert_eq!(put.headers["retry-after"], "1");
    let delete = node.ask("DELETE", "/api/v1/accounts/alice", &[], "").await;
    problem(&delete, 503, "unavailable", "no quorum");
    let read = node.ask("GET", "/api/v1/accounts/alice", &[], "").await;
    problem(&read, 503, "not-confirmed", "consistency=local");
    let local = node
        .ask("GET", "/api/v1/accounts/alice?consistency=local", &[], "")
        .await;
    assert_eq!(local.status, 200);
    let newer = "/api/v1/accounts/alice?consistency=local&min_revision=9";
    problem(
        &node.ask("GET", newer, &[], "").await,
        503,
        "not-confirmed",
        "revision 1",
    );
    assert_eq!(node.ask("GET", "/api/v1/status", &[], "").await.body["quorum"], false);
    assert_eq!(node.ask("GET", "/health/ready", &[], "").await.status, 200);
    assert_eq!(node.ask("GET", "/health/cluster", &[], "").await.status, 503);
}

#[tokio::test]
async fn a_change_is_rejected_until_the_cluster_has_the_feature_level_that_it_needs() {
    let node = Node::new();
    let (level, storage) = (Kind::Storage.metadata().since, json!({ "root": "/srv" }));
    node.cluster.feature_level.store(level - 1, Ordering::SeqCst);
    let early = node.ask("PUT", "/api/v1/storages/files", &[], &spec(&storage)).await;
    problem(&early, 503, "unavailable", "older release");
    let planned = json!({ "objects": [{ "kind": "storage", "name": "files", "spec": storage }] }).to_string();
    let planned = node.ask("POST", "/api/v1/apply?dry_run=true", &[], &planned).await;
    problem(&planned, 503, "unavailable", "older release");
    assert_eq!(planned.body["plan"]["counts"]["create"], 1);
    node.cluster.feature_level.store(level, Ordering::SeqCst);
    node.put("storages/files", storage).await;
}

#[tokio::test]
async fn an_unknown_outcome_is_answered_as_unknown_with_the_id_to_ask_again() {
    let node = Node::new();
    node.cluster.forgetful.store(true, Ordering::SeqCst);
    let header = format!("x-request-id: {ID}");
    let put = node
        .ask("PUT", "/api/v1/accounts/alice", &[&header], &spec(&json!({})))
        .await;
    problem(&put, 504, "outcome-unknown", "not known whether");
    assert_eq!(put.body["outcome"], "unknown");
    assert_eq!(put.body["request"], ID);
    node.cluster.forgetful.store(false, Ordering::SeqCst);
    let again = node
        .ask("PUT", "/api/v1/accounts/alice", &[&header], &spec(&json!({})))
        .await;
    assert_eq!((again.status, &again.body["revision"]), (200, &json!(1)));
}

#[tokio::test]
async fn a_change_whose_outcome_is_unknown_is_not_recorded_as_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::new();
    let journal = Journal::open(folder.path(), "node-1", node.clock.clone()).unwrap();
    Arc::get_mut(&mut node.api).unwrap().journal = journal;
    node.cluster.forgetful.store(true, Ordering::SeqCst);
    let put = node.ask("PUT", "/api/v1/accounts/alice", &[], &spec(&json!({}))).await;
    problem(&put, 504, "outcome-unknown", "not known whether");
    let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
    let told = std::fs::read_to_string(file.path()).unwrap();
    assert!(
        told.contains("\"change-outcome-unknown\"") && told.lines().count() == 1,
        "{told}"
    );
}

#[tokio::test]
async fn several_changes_are_made_together_or_not_at_all() {
    let node = Node::new();
    let apply = async |body: Value| node.ask("POST", "/api/v1/apply", &[], &body.to_string()).await;
    let storage = json!({ "kind": "storage", "name": "files", "spec": { "root": "/srv/files" } });
    let account = json!({ "kind": "account", "name": "alice", "spec": { "home": { "storage": "files" } } });
    let dangling = apply(json!({ "objects": [account] })).await;
    problem(&dangling, 422, "missing-reference", "storage `files`");
    let absent = json!([{ "kind": "account", "name": "alice", "absent": true }]);
    let made = apply(json!({ "objects": [account, storage], "expected": absent })).await;
    assert_eq!(made.status, 200, "{}", made.text);
    let stale = apply(json!({ "objects": [account], "expected": absent })).await;
    problem(&stale, 412, "precondition-failed", "exists already");
    let twice = apply(json!({ "objects": [account, account] })).await;
    problem(&twice, 422, "invalid", "stands twice");
    problem(&apply(json!({})).await, 422, "invalid", "nothing to do");
    let robot = apply(json!({ "objects": [{ "kind": "robot", "name": "r", "spec": {} }] })).await;
    problem(
        &robot,
        422,
        "invalid",
        "`objects[0].kind` is not acceptable: unknown kind",
    );
    let bad = apply(json!({ "objects": [account, { "kind": "account", "name": "b", "spec": { "x": 1 } }] })).await;
    problem(&bad, 422, "invalid", "`objects[1].spec.x` is not a known field");
    let both = json!([{ "kind": "account", "name": "alice", "absent": true, "revision": 2 }]);
    problem(
        &apply(json!({ "objects": [account], "expected": both })).await,
        422,
        "invalid",
        "one of",
    );
    let deletes = json!([{ "kind": "storage", "name": "files" }, { "kind": "account", "name": "alice" }]);
    assert_eq!(apply(json!({ "deletes": deletes })).await.status, 200);
    assert!(node.cluster.view().storages.is_empty());
}
