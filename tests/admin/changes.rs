//! Tests that admin API changes are idempotent, atomic and visible to the next read on any node.

use serde_json::{Value, json};

use crate::support::{Account, Login, shared_cluster};

#[test]
fn request_id_makes_change_idempotent() {
    let shared = shared_cluster();
    let account = Account::new(&shared);
    let id = "00112233445566778899aabbccddee01";
    let spec = json!({"enabled": true, "home": account.spec["home"]});
    let first = shared
        .api(0)
        .put_with_headers(&account.api_path(), &[("x-request-id", id)], &spec)
        .assert_ok()
        .revision();
    for node in [0, 1, 2] {
        let again = shared
            .api(node)
            .put_with_headers(&account.api_path(), &[("x-request-id", id)], &spec)
            .assert_ok();
        assert_eq!(again.revision(), first, "at node {node}");
    }
    let other = json!({"enabled": false, "home": account.spec["home"]});
    shared
        .api(1)
        .put_with_headers(&account.api_path(), &[("x-request-id", id)], &other)
        .assert_problem(&[422]);
    assert_eq!(shared.api(2).get(&account.api_path()).json()["spec"]["enabled"], true);
    // A retry still returns the original result after another request has changed the object.
    shared.api(0).put(&account.api_path(), &other).assert_ok();
    let late = shared
        .api(2)
        .put_with_headers(&account.api_path(), &[("x-request-id", id)], &spec)
        .assert_ok();
    assert_eq!(late.revision(), first);
    assert_eq!(shared.api(2).get(&account.api_path()).json()["spec"]["enabled"], false);
}

#[test]
fn patch_merges_fields_and_rejects_read_only_ones() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let patch = |node: usize, body: &Value| {
        let response = shared
            .api(node)
            .request("PATCH", &account.api_path(), &[], body.to_string().as_bytes());
        response.unwrap_or_else(|error| panic!("{body}: {error}"))
    };
    let revision = patch(1, &json!({"spec": {"max_sessions": 3}})).assert_ok().revision();
    for (body, field) in [
        (json!({"spec": {"max_sessions": 4}, "revision": 1}), "revision"),
        (
            json!({"spec": {"max_sessions": 4, "password_set": false}}),
            "spec.password_set",
        ),
    ] {
        let problem = patch(2, &body).assert_problem(&[422]).json();
        assert_eq!(problem["field"], field);
        assert!(problem["detail"].as_str().unwrap().contains("read-only"), "{problem}");
    }
    let stored = shared.api(0).get(&account.api_path()).assert_ok().json();
    assert_eq!(
        (&stored["revision"], &stored["spec"]["max_sessions"]),
        (&json!(revision), &json!(3))
    );
    let login = Login::new(&shared, &account, 2);
    assert!(
        login.succeeds() && login.with_password().succeeds(),
        "the patch changed credentials that it did not mention"
    );
}

#[test]
#[ignore = "full: slow"]
fn apply_is_atomic() {
    let shared = shared_cluster();
    let one = Account::new(&shared);
    let two = Account::new(&shared);
    let object = |account: &Account, storage: &str| json!({"kind": "account", "name": account.name, "spec": {"home": {"storage": storage, "folder": "/x"}}});
    let api = shared.api(1);
    api.post(
        "/api/v1/apply",
        &json!({"objects": [object(&one, "files"), object(&two, "nowhere")]}),
    )
    .assert_problem(&[422]);
    assert_eq!(api.get(&one.api_path()).status, 404);
    api.post(
        "/api/v1/apply",
        &json!({"objects": [object(&one, "files"), object(&two, "files")]}),
    )
    .assert_ok();
    assert_eq!(shared.api(2).get(&one.api_path()).status, 200);
    let deletes = json!([{"kind": "account", "name": one.name}, {"kind": "account", "name": two.name}]);
    api.post("/api/v1/apply", &json!({"objects": [], "deletes": deletes}))
        .assert_ok();
    assert_eq!(shared.api(0).get(&two.api_path()).status, 404);
}

#[test]
fn disabling_administrator_revokes_token_on_all_nodes() {
    let shared = shared_cluster();
    let api = shared.api(0);
    let name = "ends-soon";
    let administrator = format!("/api/v1/administrators/{name}");
    api.put(&administrator, &json!({"role": "operator"})).assert_ok();
    let revision = api
        .put(&format!("/api/v1/api-tokens/{name}"), &json!({"administrator": name}))
        .assert_ok()
        .json();
    let secret = revision["secrets"][0]["secret"].as_str().unwrap().to_owned();
    for node in [0, 1, 2] {
        assert_eq!(
            shared
                .api(node)
                .with_token(Some(&secret))
                .get("/api/v1/accounts")
                .status,
            200
        );
    }
    let change = format!("{administrator}?wait=enforced");
    api.put(&change, &json!({"role": "operator", "enabled": false}))
        .assert_enforced();
    for node in [0, 1, 2] {
        shared
            .api(node)
            .with_token(Some(&secret))
            .get("/api/v1/accounts")
            .assert_problem(&[401]);
    }
    api.delete(&format!("/api/v1/api-tokens/{name}")).assert_ok();
    api.delete(&administrator).assert_ok();
}

#[test]
fn reads_see_writes_acknowledged_by_other_nodes() {
    let shared = shared_cluster();
    let account = Account::new(&shared);
    for round in 1..=20_u32 {
        let writer = round as usize % 3;
        let reader = (round as usize + 1) % 3;
        let spec = json!({"max_sessions": round});
        let revision = shared
            .api(writer)
            .put(&account.api_path(), &spec)
            .assert_ok()
            .revision();
        let object = shared.api(reader).get(&account.api_path()).assert_ok().json();
        assert_eq!(object["spec"]["max_sessions"], round);
        let local = format!("{}?consistency=local&min_revision={revision}", account.api_path());
        let other = (round as usize + 2) % 3;
        assert_eq!(
            shared.api(other).get(&local).assert_ok().json()["spec"]["max_sessions"],
            round
        );
    }
}
