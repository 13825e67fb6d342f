//! Changes that would open more than they show.

use super::*;

async fn put_as(node: &TestNode, token: &str, path: &str, fields: &Value) -> TestResponse {
    let request = http::Request::put(format!("/api/v1/{path}")).header("authorization", format!("Bearer {token}"));
    let origin = Origin::Remote("192.0.2.9:50000".parse().unwrap());
    node.send(request.body(spec(fields)).unwrap(), Some(origin)).await
}

async fn try_put(node: &TestNode, path: &str, fields: &Value) -> TestResponse {
    node.request("PUT", &format!("/api/v1/{path}"), &[], &spec(fields))
        .await
}

#[track_caller]
fn assert_refused(response: &TestResponse, fragment: &str) {
    assert!(
        (400..500).contains(&response.status) && response.text.contains(fragment),
        "{}",
        response.text
    );
}

fn home(storage: &str, folder: &str) -> Value {
    json!({ "home": { "storage": storage, "folder": folder, "grants": [{ "allow": ["read"] }] } })
}

#[tokio::test]
async fn operator_cannot_reach_restricted_storages_or_backups() {
    let node = TestNode::new();
    let token = create_administrator(&node, "otto", "operator").await;
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    node.put(
        "storages/payroll",
        json!({ "root": "/srv/payroll", "restricted": true }),
    )
    .await;
    let schedule = json!({ "storage": "files", "folder": "/system/backups", "passphrase": "a long enough passphrase" });
    node.put("backup-schedules/nightly", schedule).await;
    let mounts = json!({ "mounts": [{ "path": "/pay", "storage": "payroll", "folder": "/" }] });
    node.put("groups/finance", mounts.clone()).await;
    node.put("groups/everyone", json!({})).await;
    node.put("groups/staff", json!({ "groups": ["everyone"] })).await;
    node.put("bans/clerk", json!({ "account": "clerk" })).await;
    node.put("groups/external", json!({ "required_auth": "key" })).await;
    let provider = json!({ "type": "http", "allowed_groups": "any", "url": "https://portal.example.org", "groups": ["external"],
        "group_mappings": [{ "external": "Finance", "groups": ["finance"] }] });
    node.put("identity-providers/portal", provider).await;
    let mut taken_over = home("payroll", "/clerk");
    taken_over["groups"] = json!(["staff"]);
    node.put("accounts/clerk", taken_over.clone()).await;
    taken_over["password"] = json!("known to the operator");
    for (path, fields, reason) in [
        ("accounts/spy", home("payroll", "/spy"), "payroll"),
        ("accounts/spy", home("files", "/system/backups"), "nightly"),
        ("accounts/spy", home("files", "/System"), "nightly"),
        ("accounts/spy", mounts.clone(), "payroll"),
        ("accounts/spy", json!({ "groups": ["finance"] }), "payroll"),
        ("accounts/clerk", taken_over, "payroll"),
        ("groups/spies", mounts, "payroll"),
        (
            "groups/everyone",
            json!({ "grants": [{ "allow": ["all"] }] }),
            "payroll",
        ),
        ("groups/external", json!({ "required_auth": "any" }), "payroll"),
        ("bans/clerk", json!({ "account": "nobody" }), "payroll"),
        (
            "totp-enrollments/account:clerk",
            json!({ "secret": "A".repeat(32) }),
            "payroll",
        ),
        ("groups/spies", json!({ "groups": ["finance"] }), "payroll"),
    ] {
        assert_refused(&put_as(&node, &token, path, &fields).await, reason);
    }
    assert_eq!(
        put_as(&node, &token, "accounts/acme", &home("files", "/acme"))
            .await
            .status,
        200
    );
}

#[tokio::test]
async fn ban_by_an_operator_does_not_lock_out_an_owner() {
    let node = TestNode::new();
    let operator = create_administrator(&node, "otto", "operator").await;
    let owner = format!("Bearer {}", create_administrator(&node, "olga", "owner").await);
    let ban = json!({ "network": "10.0.0.0/8", "services_only": false });
    assert_eq!(put_as(&node, &operator, "bans/office", &ban).await.status, 200);
    assert_eq!(
        remote_request(&node, "GET", "/api/v1/status", &[&owner]).await.status,
        200
    );
}

#[tokio::test]
async fn changed_endpoint_needs_the_secret_again() {
    for (kind, secret, fields) in [
        (
            "smtp-servers",
            "password",
            json!({ "host": "HOST", "from": "a@example.org", "username": "a" }),
        ),
        (
            "storages",
            "password",
            json!({ "type": "ftp", "host": "HOST", "username": "a" }),
        ),
        (
            "storages",
            "password",
            json!({ "type": "webdav", "url": "https://HOST/", "username": "a" }),
        ),
        (
            "storages",
            "secret_access_key",
            json!({ "type": "s3", "endpoint": "https://HOST", "region": "r", "bucket": "files", "access_key_id": "a" }),
        ),
        (
            "identity-providers",
            "bind_password",
            json!({ "type": "ldap", "allowed_groups": "any", "preset": "openldap", "servers": ["ldaps://HOST"], "base_dn": "dc=a", "bind_dn": "cn=a" }),
        ),
        (
            "identity-providers",
            "client_secret",
            json!({ "type": "oidc", "allowed_groups": "any", "issuer": "https://HOST", "client_id": "a" }),
        ),
        (
            "event-handlers",
            "action.secret_headers",
            json!({ "action": { "type": "webhook", "url": "https://HOST/" } }),
        ),
    ] {
        let node = TestNode::new();
        let path = format!("{kind}/test");
        let at = |host: &str, value: Option<&str>| {
            let mut fields: Value = fields.to_string().replace("HOST", host).parse().unwrap();
            if let Some(value) = value {
                *secret.split('.').fold(&mut fields, |parent, name| &mut parent[name]) = json!(value);
            }
            fields
        };
        let first = node.put(&path, at("old.example.org", Some("Key: old"))).await;
        node.put(&path, at("old.example.org", None)).await;
        assert_refused(
            &try_put(&node, &path, &at("new.example.org", None)).await,
            "given again",
        );
        node.put(&path, at("new.example.org", Some("Key: new"))).await;
        let rollback = json!({ "revision": first.body["revision"] }).to_string();
        assert_refused(&node.request("POST", "/api/v1/rollback", &[], &rollback).await, secret);
    }
}

#[tokio::test]
async fn confusable_names_are_refused() {
    let node = TestNode::new();
    for kind in ["accounts", "groups"] {
        node.put(&format!("{kind}/paypal"), json!({})).await;
        assert_refused(
            &try_put(&node, &format!("{kind}/p%D0%B0ypal"), &json!({})).await,
            "`paypal`",
        );
    }
}

#[tokio::test]
async fn home_contains_another_only_if_allowed() {
    let node = TestNode::new();
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    node.put("accounts/acme", home("files", "/partners/acme")).await;
    for folder in ["/partners", "/partners/acme/in"] {
        assert_refused(
            &try_put(&node, "accounts/other", &home("files", folder)).await,
            "nested",
        );
    }
    let default_home = json!({ "home": { "storage": "files" } });
    assert_refused(
        &try_put(&node, "accounts/acme.", &default_home).await,
        "name ends with a dot",
    );
    let mut outer = home("files", "/partners");
    outer["allow_nested_homes"] = json!(true);
    node.put("accounts/other", outer).await;
    node.put("accounts/next", home("files", "/partners/next")).await;
}

#[tokio::test]
async fn homes_do_not_nest_through_overlapping_storages() {
    for (root, folder) in [
        ("/srv", "/files/acme/in"),
        ("/srv/files", "/acme/in"),
        ("/srv/files/acme", "/in"),
        ("/srv/files/acme/in", "/"),
    ] {
        let mut changes = [
            ("accounts/outer", home("files", "/acme")),
            ("accounts/inner", home("other", folder)),
            ("storages/other", json!({ "root": root })),
        ];
        // Whichever change comes last is refused.
        for _ in 0..changes.len() {
            let node = TestNode::new();
            node.put("storages/files", json!({ "root": "/srv/files" })).await;
            node.put("storages/other", json!({ "root": "/mnt/other" })).await;
            node.put("accounts/beside", home("files", "/acme-2")).await;
            let [earlier @ .., (path, fields)] = &changes;
            for (path, fields) in earlier {
                node.put(path, fields.clone()).await;
            }
            assert_refused(&try_put(&node, path, fields).await, "nested");
            changes.rotate_left(1);
        }
    }
}

#[tokio::test]
async fn removing_the_last_grant_or_lifting_the_networks_gives_a_warning() {
    let node = TestNode::new();
    node.put("storages/files", json!({ "root": "/srv/files" })).await;
    let mut fields = home("files", "/acme");
    fields["allowed_networks"] = json!(["192.0.2.0/24"]);
    let mut denying = fields.clone();
    denying["grants"] = json!([{ "path": "/secret", "deny": ["read"] }]);
    node.put("accounts/acme", denying).await;
    assert!(
        node.put("accounts/acme", fields)
            .await
            .text
            .contains("a denial is removed")
    );
    let lifted = json!({ "home": { "storage": "files" }, "allowed_networks": "any" });
    let changed = node.put("accounts/acme", lifted).await;
    let warnings = changed.body["findings"].to_string();
    assert!(
        warnings.contains("nothing is allowed") && warnings.contains("every address"),
        "{warnings}"
    );
}

#[tokio::test]
async fn storage_cannot_overlap_another_through_a_link() {
    let folder = tempfile::tempdir().unwrap();
    let inbox = folder.path().join("files/inbox");
    let link = folder.path().join("link");
    std::fs::create_dir_all(&inbox).unwrap();
    std::os::unix::fs::symlink(&inbox, &link).unwrap();

    let node = TestNode::new();
    node.put("storages/files", json!({ "root": inbox.parent() })).await;
    node.put("storages/inbox", json!({ "root": inbox })).await;

    let refused = node
        .request("PUT", "/api/v1/storages/link", &[], &spec(&json!({ "root": link })))
        .await;
    assert_problem(&refused, 422, "invalid", "through a symbolic link");
}
