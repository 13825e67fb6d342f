//! How changes are made by the admin API: once, together, and seen by the next read on any node.

use serde_json::{Value, json};

use crate::support::{Account, Login, shared};

#[test]
fn a_repeated_request_is_made_once_and_another_body_under_its_id_is_refused() {
    let shared = shared();
    let account = Account::new(&shared);
    let id = "00112233445566778899aabbccddee01";
    let spec = json!({"enabled": true, "home": account.spec["home"]});
    let first = shared
        .api(0)
        .put_with(&account.path(), &[("x-request-id", id)], &spec)
        .ok()
        .revision();
    for at in [0, 1, 2] {
        let again = shared
            .api(at)
            .put_with(&account.path(), &[("x-request-id", id)], &spec)
            .ok();
        assert_eq!(again.revision(), first, "at node {at}");
    }
    let other = json!({"enabled": false, "home": account.spec["home"]});
    shared
        .api(1)
        .put_with(&account.path(), &[("x-request-id", id)], &other)
        .problem(&[422]);
    assert_eq!(shared.api(2).get(&account.path()).json()["spec"]["enabled"], true);
    // Once the object was changed by others, the old request is still the old request.
    shared.api(0).put(&account.path(), &other).ok();
    let late = shared
        .api(2)
        .put_with(&account.path(), &[("x-request-id", id)], &spec)
        .ok();
    assert_eq!(late.revision(), first);
    assert_eq!(shared.api(2).get(&account.path()).json()["spec"]["enabled"], false);
}

#[test]
fn a_patch_changes_what_it_names_and_is_refused_where_it_names_what_can_only_be_read() {
    let shared = shared();
    let account = Account::create(&shared);
    let patch = |at: usize, body: &Value| {
        let answer = shared
            .api(at)
            .ask("PATCH", &account.path(), &[], body.to_string().as_bytes());
        answer.unwrap_or_else(|error| panic!("{body}: {error}"))
    };
    let made = patch(1, &json!({"spec": {"max_sessions": 3}})).ok().revision();
    for (body, field) in [
        (json!({"spec": {"max_sessions": 4}, "revision": 1}), "revision"),
        (
            json!({"spec": {"max_sessions": 4, "password_set": false}}),
            "spec.password_set",
        ),
    ] {
        let problem = patch(2, &body).problem(&[422]).json();
        assert_eq!(problem["field"], field);
        assert!(problem["detail"].as_str().unwrap().contains("read only"), "{problem}");
    }
    let kept = shared.api(0).get(&account.path()).ok().json();
    assert_eq!(
        (&kept["revision"], &kept["spec"]["max_sessions"]),
        (&json!(made), &json!(3))
    );
    let login = Login::new(&shared, &account, 2);
    assert!(
        login.works() && login.by_password().works(),
        "what was not named stayed"
    );
}

#[test]
fn several_objects_are_changed_together_or_not_at_all() {
    let shared = shared();
    let (one, two) = (Account::new(&shared), Account::new(&shared));
    let object = |account: &Account, storage: &str| json!({"kind": "account", "name": account.name, "spec": {"home": {"storage": storage, "folder": "/x"}}});
    let api = shared.api(1);
    api.post(
        "/api/v1/apply",
        &json!({"objects": [object(&one, "files"), object(&two, "nowhere")]}),
    )
    .problem(&[422]);
    assert_eq!(api.get(&one.path()).status, 404);
    api.post(
        "/api/v1/apply",
        &json!({"objects": [object(&one, "files"), object(&two, "files")]}),
    )
    .ok();
    assert_eq!(shared.api(2).get(&one.path()).status, 200);
    let deletes = json!([{"kind": "account", "name": one.name}, {"kind": "account", "name": two.name}]);
    api.post("/api/v1/apply", &json!({"objects": [], "deletes": deletes}))
        .ok();
    assert_eq!(shared.api(0).get(&two.path()).status, 404);
}

#[test]
fn a_token_ends_with_its_administrator_on_every_node() {
    let shared = shared();
    let api = shared.api(0);
    let name = "ends-soon";
    let administrator = format!("/api/v1/administrators/{name}");
    api.put(&administrator, &json!({"role": "operator"})).ok();
    let made = api
        .put(&format!("/api/v1/api-tokens/{name}"), &json!({"administrator": name}))
        .ok()
        .json();
    let secret = made["secrets"][0]["secret"].as_str().unwrap().to_owned();
    for at in [0, 1, 2] {
        assert_eq!(
            shared.api(at).with_token(Some(&secret)).get("/api/v1/accounts").status,
            200
        );
    }
    let change = format!("{administrator}?wait=enforced");
    api.put(&change, &json!({"role": "operator", "enabled": false}))
        .enforced();
    for at in [0, 1, 2] {
        shared
            .api(at)
            .with_token(Some(&secret))
            .get("/api/v1/accounts")
            .problem(&[401]);
    }
    api.delete(&format!("/api/v1/api-tokens/{name}")).ok();
    api.delete(&administrator).ok();
}

#[test]
fn a_read_sees_a_change_that_another_node_has_just_answered() {
    let shared = shared();
    let account = Account::new(&shared);
    for round in 1..=20_u32 {
        let (writer, reader) = (round as usize % 3, (round as usize + 1) % 3);
        let spec = json!({"max_sessions": round});
        let revision = shared.api(writer).put(&account.path(), &spec).ok().revision();
        let seen = shared.api(reader).get(&account.path()).ok().json();
        assert_eq!(seen["spec"]["max_sessions"], round);
        let local = format!("{}?consistency=local&min_revision={revision}", account.path());
        let other = (round as usize + 2) % 3;
        assert_eq!(shared.api(other).get(&local).ok().json()["spec"]["max_sessions"], round);
    }
}
