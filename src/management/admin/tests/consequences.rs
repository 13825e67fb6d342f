//! What a dry run says will break.

use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::changes::Plan;
use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
use argosy_model::catalog::{Secret, StorageKey, StorageKeyState, View};

use super::*;
use crate::changes::consequences;

fn public_key() -> String {
    generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public
}

/// Returns the spec of a partner's new OpenPGP key.
async fn pgp_key() -> Value {
    let partner = TestNode::new();
    partner.put("pgp-keys/k", json!({ "user_id": "A" })).await;
    let view = partner.cluster.view();
    json!({ "public_key": view.pgp_keys.get("k").unwrap().spec.public_key })
}

fn home(folder: &str) -> Value {
    json!({ "storage": "files", "folder": folder, "grants": [{ "path": "/", "allow": ["read"] }] })
}

fn path(kind: Kind, name: &str) -> String {
    format!("/api/v1/{}/{name}", kind.metadata().plural)
}

/// Returns a node on which an object of each kind is in use.
async fn site() -> TestNode {
    let node = TestNode::new();
    create_administrator(&node, "anna", "viewer").await;
    #[rustfmt::skip]
    let objects = [
        (Kind::SmtpServer, "mail", json!({ "host": "mail.example", "from": "mft@example.org" })),
        (Kind::Settings, "cluster", json!({ "mail": { "operators": ["ops@example.org"] } })),
        (Kind::Gateway, "dmz", json!({ "address": "192.0.2.1:7500" })),
        (Kind::VaultServer, "vault", json!({ "url": "https://vault.example", "access_token": "token" })),
        (Kind::Storage, "files", json!({ "root": "/srv/files" })),
        (Kind::Storage, "backups", json!({ "root": "/srv/backups" })),
        (Kind::Storage, "safe", json!({ "root": "/srv/safe", "encryption": { "enabled": true, "vault_server": "vault" } })),
        (Kind::HostKey, "live", json!({ "algorithm": "ed25519" })),
        (Kind::HostKey, "spare", json!({ "algorithm": "ed25519" })),
        (Kind::Certificate, "web", json!({ "self_signed": { "names": ["a.example"] } })),
        (Kind::Authority, "ca", json!({ "type": "ssh-user", "keys": [public_key()] })),
        (Kind::Tenant, "hr", json!({})),
        (Kind::Partner, "acme", json!({ "company": "Acme Corp" })),
        (Kind::Group, "senders", json!({ "grants": [{ "path": "/in", "allow": ["write"] }] })),
        (Kind::Account, "acme", json!({ "partner": "acme", "groups": ["senders"], "home": home("/acme") })),
        (Kind::Account, "hr.bob", json!({ "tenant": "hr" })),
        (Kind::Totp, "account:acme", json!({ "secret": "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ" })),
        (Kind::IdentityProvider, "corp", json!({ "type": "http", "url": "https://example.org/" })),
        (Kind::Service, "sftp", json!({ "type": "sftp", "port": 2222, "host_keys": ["live"], "user_authorities": ["ca"], "gateways": ["dmz"] })),
        (Kind::Service, "web", json!({ "type": "https", "port": 443, "tls": { "certificates": ["web"] } })),
        (Kind::BackupSchedule, "daily", json!({ "storage": "backups", "folder": "/daily", "passphrase": "correct horse battery staple" })),
        (Kind::Script, "check", json!({ "source": "#!/bin/sh\n" })),
        (Kind::Scanner, "av", json!({ "type": "script", "script": "check" })),
        (Kind::PgpKey, "key", pgp_key().await),
        (Kind::EventHandler, "tell", json!({ "action": { "type": "email", "smtp_server": "mail", "to": ["it@example.org"] } })),
        (Kind::Calendar, "days", json!({ "dates": ["12-25"] })),
        (Kind::Transfer, "push", json!({
            "source": { "storage": "files", "path": "/erp" }, "destinations": [{ "storage": "files", "path": "/acme/out" }],
            "steps": [{ "type": "scan", "scanner": "av" }, { "type": "pgp-encrypt", "recipients": ["key"] }],
            "trigger": { "cron": "0 2 * * *" }, "holidays": "days",
        })),
        (Kind::ExpectedFile, "orders", json!({ "account": "acme", "folder": "/in", "cron": "0 6 * * *" })),
        (Kind::ReportSchedule, "monthly", json!({ "report": "volume", "cron": "0 0 1 * *", "to": ["cfo@example.org"] })),
    ];
    let mut faults = Vec::new();
    for (kind, name, fields) in objects {
        let response = node.request("PUT", &path(kind, name), &[], &spec(&fields)).await;
        if response.status != 200 {
            faults.push(format!("{kind} {name}: {}", response.text));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    node
}

/// Plans to create or patch an object, or with null to delete it.
async fn dry_run(node: &TestNode, kind: Kind, name: &str, fields: &Value) -> Result<Plan, Problem> {
    let url = format!("{}?dry_run=true", path(kind, name));
    let exists = node.cluster.view().objects(kind).revision(name).is_some();
    let response = match fields {
        Value::Null => node.request("DELETE", &url, &[], "").await,
        _ if exists => node.request("PATCH", &url, &[], &spec(fields)).await,
        _ => node.request("PUT", &url, &[], &spec(fields)).await,
    };
    if response.status != 200 {
        return Err(serde_json::from_value(response.body).unwrap());
    }
    Ok(serde_json::from_value(response.body["plan"].clone()).unwrap())
}

#[tokio::test]
async fn breaking_change_to_each_kind_has_its_consequence() {
    let node = site().await;
    let token = node.request("POST", "/api/v1/join-tokens", &[], "").await.body;
    let host_key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap();
    let mut bought = super::certificates::import_spec(&node);
    bought["self_signed"] = Value::Null;
    let off = || json!({ "enabled": false });
    let encrypt = || json!({ "encryption": { "enabled": true } });
    #[rustfmt::skip]
    let rows = [
        (Kind::Account, "acme", off(), "Acme Corp will no longer be able to log in."),
        (Kind::Administrator, "anna", off(), "Administrator anna will no longer be able to administer"),
        (Kind::ApiToken, "anna", Value::Null, "API token anna will no longer be able to administer"),
        (Kind::Authority, "ca", json!({ "keys": [public_key()] }), "the CA that is removed"),
        (Kind::BackupSchedule, "daily", off(), "no longer write backups"),
        (Kind::Ban, "new", json!({ "account": "acme" }), "Acme Corp will be refused"),
        (Kind::Calendar, "days", json!({ "dates": ["12-24", "12-25"] }), "Transfer `push` will skip 12-24."),
        (Kind::Certificate, "web", bought, "service `web` as a.example"),
        (Kind::EventHandler, "tell", off(), "it@example.org will no longer get"),
        (Kind::ExpectedFile, "orders", Value::Null, "no longer be reported when late"),
        (Kind::Gateway, "dmz", off(), "service `sftp` through gateway `dmz`"),
        (Kind::Group, "senders", json!({ "grants": [] }), "Acme Corp will no longer be able to upload to /in."),
        (Kind::HostKey, "live", json!({ "private_key": host_key.private.as_str() }), "pinned its host key SHA256:"),
        (Kind::IdentityProvider, "corp", off(), "Users of corp will no longer be able to log in."),
        (Kind::JoinToken, token["name"].as_str().unwrap(), Value::Null, "no longer be able to join"),
        (Kind::Partner, "acme", off(), "Acme Corp will no longer be able to log in."),
        (Kind::PgpKey, "key", pgp_key().await, "Transfer `push` will work only with"),
        (Kind::ReportSchedule, "monthly", Value::Null, "cfo@example.org will no longer get report"),
        (Kind::Scanner, "av", json!({ "on_failure": "accept" }), "Transfer `push` will accept files unscanned"),
        (Kind::Script, "check", json!({ "timeout": "5s" }), "Scanner `av` will fail if"),
        (Kind::Service, "sftp", json!({ "host_keys": ["spare"] }), "Acme Corp and account `hr.bob` will no longer"),
        (Kind::Service, "web", Value::Null, "no longer be able to use the service web"),
        (Kind::Settings, "cluster", json!({ "mail": { "late_files": false } }), "ops@example.org will no longer get"),
        (Kind::SmtpServer, "mail", json!({ "security": "none" }), "sent in clear"),
        (Kind::Storage, "files", encrypt(), "Transfer `push` will fail on files that other programs write"),
        (Kind::Tenant, "hr", json!({ "services": ["web"] }), "`hr.bob` will no longer be able to use the service sftp"),
        (Kind::Totp, "account:acme", Value::Null, "Acme Corp will no longer be able to use the present one-time"),
        (Kind::Transfer, "push", json!({ "steps": [] }), "send files to Acme Corp unencrypted and unscanned."),
        (Kind::Transfer, "push", Value::Null, "Transfer `push` will stop."),
        (Kind::VaultServer, "vault", json!({ "transit_key": "other", "access_token": "token" }), "`safe` will be unreadable"),
    ];
    // No dry run can change a storage key, so it has a test of its own.
    let missing = Kind::ALL
        .into_iter()
        .filter(|kind| *kind != Kind::StorageKey && rows.iter().all(|row| row.0 != *kind));
    let mut faults = Vec::from_iter(missing.map(|kind| format!("{kind} has no row")));
    for (kind, name, fields, expected) in &rows {
        let found = dry_run(&node, *kind, name, fields).await.map(|plan| plan.consequences);
        let is_said = found
            .iter()
            .flatten()
            .any(|one| one.breaks && one.text.contains(*expected));
        let is_irreversible = found.iter().flatten().any(|one| one.irreversible);
        if !is_said || is_irreversible != (*fields == encrypt()) {
            faults.push(format!("{kind} {fields}: {found:?}"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[tokio::test]
async fn edit_that_exposes_or_removes_more_says_so() {
    let node = site().await;
    node.put("pgp-keys/other", pgp_key().await).await;
    let at = |path: &str| json!({ "storage": "files", "path": path });
    let source = json!({ "storage": "files", "path": "/old/tmp", "min_age": "30d", "include": ["*.tmp"] });
    node.put(
        "transfers/clean",
        json!({ "mode": "retention", "after": "delete", "source": source }),
    )
    .await;
    #[rustfmt::skip]
    let rows = [
        (Kind::Transfer, "push", json!({ "destinations": [at("/acme/out"), at("/x")] }), "start to deliver to files:/x."),
        (Kind::Transfer, "push", json!({ "destinations": [at("/acme/out"), at("/x")], "steps": [] }), "files:/x unencrypted"),
        (Kind::Transfer, "push", json!({ "steps": [{ "type": "pgp-encrypt", "recipients": ["key", "other"] }] }), "decrypted with other"),
        (Kind::Transfer, "clean", json!({ "source": { "path": "/old" } }), "remove further files from files:/old "),
        (Kind::Transfer, "clean", json!({ "source": { "include": [] } }), "remove further files"),
        (Kind::Transfer, "purge", json!({ "mode": "retention", "after": "delete", "source": { "storage": "files", "path": "/stale", "min_age": "30d" } }), "remove files from files:/stale "),
        (Kind::Settings, "cluster", json!({ "audit": { "max_size": "1GiB" } }), "deleted from the audit log"),
    ];
    for (kind, name, fields, expected) in rows {
        let found = dry_run(&node, kind, name, &fields).await.unwrap().consequences;
        assert!(
            found.iter().any(|one| one.text.contains(expected)),
            "{fields}: {found:?}"
        );
    }
}

#[tokio::test]
async fn deleted_account_leaves_its_files_unless_its_partner_is_deleted_too() {
    let node = site().await;
    let before = node.cluster.view();
    let mut after = View::clone(&before);
    let mut changed = Vec::new();
    for (kind, expected) in [(Kind::Account, Some(false)), (Kind::Partner, None)] {
        let key = ObjectKey::new(kind, &Name::parse("acme").unwrap());
        after.substitute(&key, None).unwrap();
        changed.push(key);
        let views = [before.clone(), Arc::new(after.clone())];
        let impact = consequences::review(&node.api, views, changed.clone()).await.unwrap();
        let found = impact.consequences;
        let notice = found
            .iter()
            .find(|one| one.text.starts_with("files:/acme will not be emptied"));
        assert_eq!(notice.map(|one| one.breaks), expected, "{found:?}");
    }
}

#[tokio::test]
async fn prepared_certificate_reports_the_names_that_it_lacks() {
    let node = site().await;
    for (name, is_lost) in [("a.example", false), ("b.example", true)] {
        let url = "/api/v1/certificates/web/rotation?dry_run=true";
        let body = json!({ "key": { "names": [name] } }).to_string();
        let response = node.request("POST", url, &[], &body).await;
        assert_eq!(response.status, 200, "{}", response.text);
        let is_said = response.text.contains("as a.example after the switch");
        assert_eq!(is_said, is_lost, "{}", response.text);
    }
}

#[tokio::test]
async fn destroying_a_storage_key_is_irreversible() {
    let node = TestNode::new();
    let key = ObjectKey::new(Kind::StorageKey, &Name::parse("a").unwrap());
    let views = [StorageKeyState::Unused, StorageKeyState::Destroyed].map(|state| {
        let stored = StorageKey {
            storage: key.name.clone(),
            storage_revision: 1,
            storage_tenant: None,
            location: String::new(),
            used_in: Vec::new(),
            marked_in: Vec::new(),
            generation: 1,
            created_at: node.clock.now(),
            state,
            restorable_until: None,
            backed_up: true,
            vault_server: None,
            wrapped_by: None,
            secret: Secret::new(vec![1]),
        };
        let mut view = View::default();
        view.substitute(&key, Some(Spec::StorageKey(stored))).unwrap();
        Arc::new(view)
    });
    let impact = consequences::review(&node.api, views, vec![key]).await.unwrap();
    assert!(impact.consequences[0].irreversible);
}

#[tokio::test]
async fn harmless_changes_break_nothing_and_own_folders_do_not_widen() {
    let node = site().await;
    let mut faults = Vec::new();
    for (kind, name, fields, widens) in [
        (Kind::Account, "acme", json!({ "description": "x" }), false),
        (Kind::Account, "new", json!({ "home": home("/new") }), false),
        (Kind::Account, "new", json!({ "home": home("/acme") }), true),
        (Kind::Account, "new", json!({ "home": home("/erp") }), true),
        (Kind::Administrator, "new", json!({ "role": "viewer" }), true),
        (Kind::HostKey, "spare", Value::Null, false),
        (Kind::Service, "sftp", json!({ "host_keys": ["live", "spare"] }), false),
        (Kind::Transfer, "push", json!({ "parallel": 2 }), false),
    ] {
        let found = dry_run(&node, kind, name, &fields).await;
        if !found
            .as_ref()
            .is_ok_and(|plan| plan.consequences.is_empty() && plan.access.widens == widens)
        {
            faults.push(format!("{kind} {fields}: {found:?}"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[tokio::test]
async fn sentence_names_companies_first_and_counts_the_rest() {
    let node = site().await;
    for number in 0..6 {
        node.put(&format!("accounts/a{number}"), json!({})).await;
    }
    let plan = dry_run(&node, Kind::Service, "sftp", &json!({ "port": 2223 }))
        .await
        .unwrap();
    let text = &plan.consequences[0].text;
    assert!(
        text.starts_with("Acme Corp, account `a0`") && text.contains("and 3 more will"),
        "{text}"
    );
}
