//! The objects that the answers about a partner lead to, which must be valid input of the API.

use argosy_api::Problem;
use argosy_model::catalog::{AdminRole, Kind, ObjectKey, View};
use argosy_model::ids::Name;
use argosy_partners::blueprint::{Blueprint, derive};
use serde_json::{Value, json};

/// Derives the partner `name` in a cluster with two storages of the same files, a tenant and the partner `old`.
fn derived(name: &str, answers: &Value) -> Result<Blueprint, Problem> {
    let mut view = View::default();
    let at = |path: &str| json!({ "storage": "files", "path": path });
    let home = json!({ "storage": "files", "folder": "/partners/old" });
    for (kind, name, spec) in [
        (Kind::Storage, "files", json!({ "type": "posix", "root": "/srv" })),
        (
            Kind::Storage,
            "alias",
            json!({ "type": "posix", "root": "/srv/partners" }),
        ),
        (
            Kind::Service,
            "web",
            json!({ "type": "http", "port": 80, "http": { "as2": false } }),
        ),
        (
            Kind::Tenant,
            "unit",
            json!({ "folders": [{ "storage": "files", "path": "/unit" }] }),
        ),
        (Kind::Partner, "old", json!({})),
        (
            Kind::Account,
            "reader",
            json!({ "home": { "storage": "files", "folder": "/reader", "grants": [{ "allow": ["read"] }] } }),
        ),
        (Kind::Account, "old", json!({ "partner": "old", "home": home })),
        (
            Kind::Transfer,
            "old-out",
            json!({ "partner": "old", "source": at("/erp/out"), "destinations": [at("/partners/old")] }),
        ),
    ] {
        let key = ObjectKey::new(kind, &Name::parse(name).unwrap());
        view.substitute(&key, Some(kind.deserialize_spec(&spec).unwrap()))
            .unwrap();
    }
    let answers = serde_json::from_value(answers.clone()).unwrap();
    derive(&view, &AdminRole::Owner.into(), &Name::parse(name).unwrap(), &answers)
}

#[test]
fn answers_lead_to_valid_objects_of_the_partner() {
    let as2 = json!({ "as2": { "local_name": "A", "partner_name": "B", "url": "https://b/as2",
        "allow_plain_http": true } });
    for (name, answers, expected) in [
        ("a", json!({}), "partner/a"),
        (
            "a",
            json!({ "via": "login", "direction": "in", "our_account": "reader" }),
            "partner/a account/a transfer/a-in account/reader",
        ),
        (
            "a",
            json!({ "via": "login", "expect_by": "0 6 * * *" }),
            "partner/a account/a expected-file/a",
        ),
        (
            "a",
            json!({ "via": "login", "move_to": "/erp" }),
            "partner/a account/a transfer/a-in",
        ),
        (
            "a",
            json!({ "via": "login", "pgp_key": "k" }),
            "partner/a pgp-key/a-ours pgp-key/a account/a transfer/a-out transfer/a-in",
        ),
        (
            "a",
            json!({ "server_url": "sftp://us@[::1]:2222/in", "direction": "out" }),
            "partner/a storage/a transfer/a-out",
        ),
        (
            "a",
            json!({ "server_url": "https://b/dav", "direction": "in" }),
            "partner/a storage/a transfer/a-in",
        ),
        (
            "old",
            json!({ "route": "b", "server_url": "ftpes://b", "direction": "in" }),
            "storage/old-b transfer/old-b-in partner/old",
        ),
        (
            "unit.a",
            json!({ "via": "as2", "spec": as2 }),
            "partner/unit.a certificate/unit.as2 account/unit.a transfer/unit.a-out tenant/unit service/web",
        ),
    ] {
        let blueprint = derived(name, &answers).unwrap();
        let created = blueprint.created.iter().map(|object| object.key());
        let all = created.chain(blueprint.patched.iter().map(|(key, _)| key.clone()));
        let keys = Vec::from_iter(all.map(|key| format!("{}/{}", key.kind.as_str(), key.name)));
        assert_eq!(keys.join(" "), expected);

        for object in blueprint.created {
            let key = object.key();
            let spec = object.to_request();
            assert!(
                matches!(key.kind, Kind::Partner | Kind::Certificate) || spec["partner"] == name,
                "{key}"
            );
            crate::dto::check_input(key.kind, spec).unwrap();
        }
    }
}

#[test]
fn errors_name_the_answer() {
    for (name, answers, field) in [
        ("a", json!({ "via": "login", "folder": "/partners" }), "folder"),
        ("unit.a", json!({ "via": "login", "move_to": "/erp" }), "move_to"),
        ("a", json!({ "via": "login", "pgp": true }), "pgp_key"),
        ("a", json!({ "via": "login", "push_to": "/in" }), "push_to"),
        ("a", json!({ "via": "login", "schedule": "0 1 * * *" }), "schedule"),
        ("a", json!({ "pgp": true }), "via"),
        (
            "a",
            json!({ "via": "login", "our_account": "unit", "our_password": "p" }),
            "our_account",
        ),
        (
            "a",
            json!({ "via": "login", "folder": "/a", "our_account": "partners", "our_password": "p" }),
            "our_account",
        ),
        ("a", json!({ "via": "login", "our_account": "missing" }), "our_account"),
        ("a", json!({ "via": "login", "our_account": "old" }), "our_account"),
        ("a", json!({ "via": "login", "our_account": "reader" }), "our_account"),
        (
            "unit.a",
            json!({ "via": "login", "direction": "in", "our_account": "reader" }),
            "our_account",
        ),
        (
            "a",
            json!({ "via": "login", "our_account": "partners", "our_password": "p" }),
            "our_account",
        ),
        (
            "a",
            json!({ "via": "login", "our_account": "reader", "move_to": "/x" }),
            "move_to",
        ),
        ("a", json!({ "via": "login", "our_password": "p" }), "our_password"),
        ("a", json!({ "via": "login", "our_server": "files" }), "our_server"),
        (
            "a",
            json!({ "via": "login", "our_server": "s", "our_server_url": "smb://s", "our_password": "p" }),
            "our_server_url",
        ),
        (
            "a",
            json!({ "server_url": "sftp://b", "direction": "both", "pull_from": "out", "push_to": "/in" }),
            "pull_from",
        ),
        ("a", json!({ "server_url": "sftp://b" }), "direction"),
        ("a", json!({ "server_url": "sftp://b", "direction": "both" }), "push_to"),
        (
            "a",
            json!({ "server_url": "sftp://us:secret@b", "direction": "in" }),
            "server_url",
        ),
        (
            "a",
            json!({ "via": "as2", "direction": "out", "spec": { "as2": 1 } }),
            "spec.as2.url",
        ),
    ] {
        let problem = derived(name, &answers).err();
        let found = problem.and_then(|problem| problem.members.field);
        assert_eq!(found.as_deref(), Some(field), "{answers}");
    }
}

#[test]
fn absolute_folder_starts_at_the_root_of_the_server() {
    for (url, folder, root) in [
        ("sftp://b", "/out", "/"),
        ("sftp://b", "out", ""),
        ("sftp://b/data", "/out", "/data"),
    ] {
        let answers = json!({ "server_url": url, "direction": "in", "pull_from": folder });
        let created = derived("a", &answers).unwrap().created;
        assert_eq!(
            created[1].to_request()["root"].as_str().unwrap_or_default(),
            root,
            "{answers}"
        );
        assert_eq!(created[2].to_request()["source"]["path"], "/out");
    }
}

#[test]
fn partner_records_the_folder_that_its_objects_use() {
    let server = |more: Value| json!({ "server_url": "sftp://us@b", "direction": "in", "move_to": more });
    for (name, answers, expected) in [
        ("a", json!({ "via": "login", "move_to": "/erp" }), json!("/partners/a")),
        (
            "a",
            json!({ "via": "login", "pgp_key": "k", "folder": "/x" }),
            json!("/x"),
        ),
        ("unit.a", json!({ "via": "login" }), json!("/unit/partners/unit.a")),
        ("a", server(Value::Null), json!("/partners/a")),
        ("a", server(json!("/erp")), Value::Null),
    ] {
        let partner = derived(name, &answers).unwrap().created[0].to_request();
        assert_eq!(partner["folders"][0]["path"], expected, "{answers}");
    }
}

#[tokio::test]
async fn refusals_of_the_catalog_name_the_answer() {
    let node = crate::testing::TestNode::new();
    node.put("storages/files", json!({ "root": "/srv/argosy-test" })).await;
    node.put("storages/alias", json!({ "root": "/srv/argosy-test/partners" }))
        .await;

    let onboard = async |name: &str, answers: Value| {
        let url = format!("/api/v1/partners/{name}/onboarding");
        node.request("POST", &url, &[], &answers.to_string()).await
    };
    let login = |answer: &str, folder: &str| json!({ "via": "login", answer: folder });
    assert_eq!(onboard("old", login("send_from", "/erp/out")).await.status, 200);

    let key = super::findings::pgp_key().await["public_key"].clone();
    let encrypted = |folder: &str| json!({ "via": "login", "pgp_key": key, "send_from": folder });
    let mut second_route = encrypted("/partners/old/outbox");
    second_route["route"] = json!("b");

    for (name, answers, field) in [
        ("a", encrypted("alias:/A/Encrypted/outbox/x"), "send_from"),
        ("old", second_route, "send_from"),
        ("a", login("send_from", "/erp/out"), "send_from"),
        ("a", login("send_from", "/partners/old/outbox"), "send_from"),
        ("a", login("send_from", "alias:/OLD/inbox"), "send_from"),
        ("a", login("move_to", "/erp/out"), "move_to"),
        ("a", login("folder", "/partners/OLD"), "folder"),
    ] {
        let response = onboard(name, answers.clone()).await;
        assert_eq!(response.body["field"], field, "{answers}: {}", response.text);
    }
}

#[test]
fn new_share_of_ours_belongs_to_the_tenant_and_not_to_the_partner() {
    let answers = json!({ "server_url": "sftp://b", "direction": "out", "our_server": "unit.share",
        "our_server_url": r"\\files01\Group Finance\ap", "our_server_user": r"EXAMPLE\us", "our_password": "p" });
    let created = derived("unit.a", &answers).unwrap().created;

    let names = Vec::from_iter(created.iter().map(|object| object.name.as_str()));
    assert_eq!(names.join(" "), "unit.a unit.share unit.a unit.a-pickup unit.a-out");

    let share = created[1].to_request();
    let fields = ["host", "share", "root", "tenant", "partner"].map(|field| &share[field]);
    assert_eq!(json!(fields), json!(["files01", "Group Finance", "ap", "unit", null]));
    crate::dto::check_input(Kind::Storage, share).unwrap();

    for (folder, field) in [
        (r"\\files01\finance\pay", Some("send_from")),
        ("//files01/finance", Some("send_from")),
        (r"F:\pay", Some("send_from")),
        (r"\pay\out", None),
    ] {
        let mut answers = answers.clone();
        answers["send_from"] = json!(folder);
        let found = derived("unit.a", &answers)
            .err()
            .and_then(|problem| problem.members.field);
        assert_eq!(found.as_deref(), field, "{folder}");
    }
}
