//! Every stored difference appears in a review, and nothing is cut off.

use argosy_model::catalog::Secret;
use argosy_model::schema::{is_required, properties};

use super::*;
use crate::changes::diff;

/// Two valid values for each type that is stored as a string.
#[rustfmt::skip]
const TEXTS: &[&str] = &[
    "a", "b", "/a", "/b", "1s", "2s", "1KiB", "2KiB", "10.0.0.1", "10.0.0.2", "01:00", "02:00", "5000-5001", "5000-5002",
    "2030-01-01T00:00:00Z", "2031-01-01T00:00:00Z", "10.0.0.1:1", "10.0.0.1:2", "https://a", "https://b",
    "0000000000000000000000000000000000000000000000000000000000000000",
    "1111111111111111111111111111111111111111111111111111111111111111",
];

/// Returns the values to try for a scalar, with a valid one first if the schema tells which.
fn candidates(schema: &Value) -> Vec<Value> {
    if schema["x-secret"] == true {
        return vec![json!(Secret::new(vec![1])), json!(Secret::new(vec![2]))];
    } else if let Some(constant) = schema.get("const") {
        return vec![constant.clone()];
    } else if let Some(values) = schema["enum"].as_array() {
        return values.clone();
    }
    let first = match (schema["type"].as_str(), schema["format"].as_str()) {
        (Some("boolean"), _) => return vec![json!(false), json!(true)],
        (Some("integer" | "number"), _) => return vec![json!(1), json!(2)],
        (_, Some("path" | "glob")) => "/a",
        (_, Some("http-url")) => "https://a",
        (_, Some("duration")) => "1s",
        (_, Some("size")) => "1KiB",
        (_, Some("network" | "ip" | "ipv4")) => "10.0.0.1",
        (_, Some("date-time")) => "2030-01-01T00:00:00Z",
        _ => "a",
    };
    [first].iter().chain(TEXTS).map(|text| json!(text)).collect()
}

/// Adds the required fields of `schema` that `value` lacks.
fn complete(schema: &Value, mut value: Value) -> Value {
    for (name, field) in properties(schema) {
        if value[name].is_null() && (is_required(schema, name) || field["const"].is_string()) {
            value[name] = smallest(field);
        }
    }
    value
}

pub(super) fn smallest(schema: &Value) -> Value {
    match (schema["anyOf"].get(0), schema["type"].as_str()) {
        (Some(first), _) => complete(schema, smallest(first)),
        (_, Some("object")) => complete(schema, json!({})),
        (_, Some("array")) => json!([smallest(&schema["items"])]),
        _ => candidates(schema).remove(0),
    }
}

pub(super) fn parse(kind: Kind, mut stored: Value) -> Option<Spec> {
    match kind {
        Kind::JoinToken => stored["issuer"] = json!({ "root": { "node": "n" } }),
        Kind::Ban if stored["network"].is_null() && stored["account"].is_null() => stored["account"] = json!("a"),
        _ => {}
    }
    // The API fills in the folder of a home before it is stored.
    if stored["home"].is_object() && stored["home"]["folder"].is_null() {
        stored["home"]["folder"] = json!("/a");
    }
    kind.deserialize_spec(&stored).ok()
}

fn key(kind: Kind) -> ObjectKey {
    ObjectKey::new(kind, &Name::parse("a").unwrap())
}

/// Changes each scalar in `schema`, and collects those that the diff lacks. `embed` builds a spec around a value.
fn check_fields(kind: Kind, schema: &Value, path: &str, embed: &dyn Fn(Value) -> Value, faults: &mut Vec<String>) {
    if let Some(alternatives) = schema["anyOf"].as_array() {
        for alternative in alternatives {
            check_fields(kind, alternative, path, &|value| embed(complete(schema, value)), faults);
        }
    } else if schema["type"] == "array" {
        check_fields(kind, &schema["items"], path, &|value| embed(json!([value])), faults);
    } else if schema["additionalProperties"].is_object() {
        let entry = &schema["additionalProperties"];
        check_fields(kind, entry, path, &|value| embed(json!({ "a": value })), faults);
    } else if schema["type"] == "object" {
        for (name, field) in properties(schema) {
            let within = |value: Value| embed(complete(schema, Value::from_iter([(name.as_str(), value)])));
            check_fields(kind, field, &format!("{path}.{name}"), &within, faults);
        }
    } else if candidates(schema).len() > 1 {
        let mut specs = candidates(schema)
            .into_iter()
            .filter_map(|value| parse(kind, embed(value)));
        let before = specs.next();
        let Some(after) = specs.find(|spec| Some(spec) != before.as_ref()) else {
            faults.push(format!("{path}: add two valid values to TEXTS"));
            return;
        };
        let shown = json!(diff::between(key(kind), before.as_ref(), Some(&after))).to_string();
        let is_reported = shown.contains("\"fields\"") || shown.contains("\"secrets_changed\"");
        let name = path.rsplit('.').next().unwrap();
        if !is_reported || !shown.contains(name) || shown.contains(Secret::MARKER) {
            faults.push(format!("{path}: {shown}"));
        }
    }
}

#[test]
fn diff_shows_each_field_of_each_kind() {
    let mut faults = Vec::new();
    for kind in Kind::ALL {
        check_fields(kind, kind.schema(), kind.as_str(), &|value| value, &mut faults);
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn diff_names_each_value_without_a_schema() {
    const OLD: &str = "abababab";
    const NEW: &str = "cdcdcdcd";
    let hash = format!("{OLD:0<64}");
    let id = format!("{OLD:0<16}");
    let at = "2030-01-01T00:00:00Z";
    let scope = json!({ "access": "all", "folder": "/" });
    let sealed = Secret::new(vec![1]);
    let pair = json!({ "public": OLD, "private": sealed });
    #[rustfmt::skip]
    let samples = [
        (Kind::Account, json!({
            "password": OLD, "password_state": { "previous_hashes": [OLD] },
            "tokens": [{ "name": "t", "secret_hash": hash, "scope": scope, "created_at": at, "totp": id }],
            "temporary_credentials": [{ "name": "t", "password_digest": OLD, "scope": scope, "created_at": at, "expires_at": at }],
            "invitation": { "token_hash": hash, "expires_at": at, "sender": OLD, "message": OLD },
        })),
        (Kind::Administrator, json!({ "role": "owner", "password": OLD })),
        (Kind::ApiToken, json!({ "administrator": "a", "secret_hash": hash })),
        (Kind::Certificate, json!({ "issued": { "chain": [], "key": pair }, "pending_key": pair })),
        (Kind::Gateway, json!({ "keys": { "node_key": sealed, "token_key": hash, "token_expires_at": at, "was_enrolled": false } })),
        (Kind::JoinToken, json!({ "issuer": { "root": { "node": OLD } } })),
        (Kind::Totp, json!({ "id": id })),
    ];
    for (kind, sample) in samples {
        let stored = complete(kind.schema(), sample).to_string();
        let decode = |text: &str| {
            kind.deserialize_spec(&serde_json::from_str::<Value>(text).unwrap())
                .unwrap()
        };
        for (start, _) in stored.match_indices(OLD) {
            let mut edited = stored.clone();
            edited.replace_range(start..start + OLD.len(), NEW);
            let change = diff::between(key(kind), Some(&decode(&stored)), Some(&decode(&edited)));
            assert_eq!(change.secrets_changed.len(), 1, "{edited}: {change:?}");
            let shown = json!(change).to_string();
            assert!(!shown.contains(OLD) && !shown.contains(NEW), "{shown}");
        }
    }
}

#[test]
fn diff_has_the_fields_of_created_and_deleted_objects() {
    let script = parse(Kind::Script, json!({ "source": "#!/bin/sh" })).unwrap();
    let created = diff::between(key(Kind::Script), None, Some(&script));
    assert!(
        created.fields.iter().any(|field| field.after == "#!/bin/sh"),
        "{created:?}"
    );
    let deleted = diff::between(key(Kind::Script), Some(&script), None);
    assert!(
        deleted.fields.iter().any(|field| field.before == "#!/bin/sh"),
        "{deleted:?}"
    );
}

async fn apply(node: &TestNode, query: &str, document: Value) -> TestResponse {
    let path = format!("/api/v1/apply{query}");
    node.request("POST", &path, &["argosy-reason: new offices"], &document.to_string())
        .await
}

#[tokio::test]
async fn replaced_token_is_not_hidden_behind_other_changes() {
    let node = TestNode::new();
    // 25 accounts have a network of their own, and 10 share one.
    let document = |version: usize| {
        let mut objects = Vec::from_iter((0..35_usize).map(|number| {
            let network = format!("10.{version}.{}.0/24", number.min(25));
            json!({ "kind": "account", "name": format!("a{number}"), "spec": { "allowed_networks": [network] } })
        }));
        let token = json!({ "name": "job", "secret_hash": version.to_string().repeat(64), "created_at": "2026-01-01T00:00:00Z" });
        objects.push(json!({ "kind": "account", "name": "victim", "spec": { "tokens": [token] } }));
        json!({ "objects": objects })
    };
    let created = apply(&node, "", document(1)).await;
    assert_eq!(created.status, 200, "{}", created.text);
    create_administrator(&node, "anna", "owner").await;
    create_administrator(&node, "bert", "owner").await;
    node.put("settings/cluster", json!({ "approval": true })).await;
    let requested = apply(&node, "", document(2)).await;
    let id = requested.body["change_request"].as_u64().expect(&requested.text);

    let path = format!("/api/v1/change-requests/{id}");
    let review = node.request("GET", &path, &[], "").await;
    let plan: argosy_api::changes::Plan = serde_json::from_value(review.body["plan"].clone()).unwrap();
    assert_eq!(plan.changes[35].secrets_changed, ["tokens.job.secret_hash"]);
    assert!(!review.text.contains(&"2".repeat(64)));
    let changes = &plan.access.changes;
    assert_eq!(changes.len(), 27);
    assert_eq!(changes.iter().map(|change| change.users.len()).sum::<usize>(), 36);
    let victim = changes.iter().find(|change| change.users == ["victim"]).unwrap();
    assert!(victim.effects[0].widens && victim.effects[0].text.contains("token"));
    let shown = serde_json::to_vec(&plan).unwrap();
    assert_eq!(review.body["digest"], hex::encode(argosy_util::crypto::sha256(&shown)));
}

#[tokio::test]
async fn plan_includes_what_the_catalog_deletes_by_itself() {
    let node = TestNode::new();
    node.put("accounts/acme", json!({})).await;
    node.put(
        "totp-enrollments/account:acme",
        json!({ "secret": "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ" }),
    )
    .await;
    let document = json!({ "deletes": [{ "kind": "account", "name": "acme" }] });
    let planned = apply(&node, "?dry_run=true", document).await;
    assert_eq!(planned.body["plan"]["counts"]["delete"], 2, "{}", planned.text);
}

#[tokio::test]
async fn tenant_is_warned_that_a_change_reaches_the_users_of_a_provider() {
    let node = TestNode::new();
    node.put("tenants/finance", json!({})).await;
    node.put("groups/finance.staff", json!({ "tenant": "finance" })).await;
    let provider =
        json!({ "type": "http", "allowed_groups": "any", "url": "https://example.org/", "groups": ["finance.staff"] });
    node.put("identity-providers/corp", provider).await;
    let token = create_administrator(&node, "fiona", "operator").await;
    node.put(
        "administrators/fiona",
        json!({ "role": "operator", "tenants": ["finance"] }),
    )
    .await;
    let authorization = format!("authorization: Bearer {token}");
    let body = spec(&json!({ "grants": [{ "path": "/", "allow": ["read"] }] }));
    let path = "/api/v1/groups/finance.staff?dry_run=true";
    let text = node.request("PUT", path, &[authorization.as_str()], &body).await.text;
    assert!(text.contains("identity provider") && !text.contains("corp"), "{text}");
}
