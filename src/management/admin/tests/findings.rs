//! What a review says of each kind, in a dry run and when the change is made.

use std::sync::Arc;

use argosy_api::Problem;
use argosy_api::changes::Plan;
use argosy_api::findings::{Finding, Severity};
use argosy_crypto::host_key::{HostKeyAlgorithm, generate_host_key};
use argosy_model::catalog::{Secret, StorageKey, StorageKeyState, View};

use super::*;

pub(super) fn public_key() -> String {
    generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public
}

/// Returns the spec of a partner's new OpenPGP key.
pub async fn pgp_key() -> Value {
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
pub(super) async fn site() -> TestNode {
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
        (Kind::IdentityProvider, "corp", json!({ "type": "http", "allowed_groups": "any", "url": "https://example.org/" })),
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

/// Creates or patches an object, or with null deletes it.
async fn change(node: &TestNode, kind: Kind, name: &str, fields: &Value, query: &str) -> Result<Value, Problem> {
    let url = format!("{}{query}", path(kind, name));
    let exists = node.cluster.view().objects(kind).revision(name).is_some();
    let response = match fields {
        Value::Null => node.request("DELETE", &url, &[], "").await,
        _ if exists => node.request("PATCH", &url, &[], &spec(fields)).await,
        _ => node.request("PUT", &url, &[], &spec(fields)).await,
    };

    if response.status != 200 {
        return Err(serde_json::from_value(response.body).unwrap());
    }
    Ok(response.body)
}

async fn dry_run(node: &TestNode, kind: Kind, name: &str, fields: &Value) -> Result<Plan, Problem> {
    let planned = change(node, kind, name, fields, "?dry_run=true").await?;
    Ok(serde_json::from_value(planned["plan"].clone()).unwrap())
}

/// Makes the changes one after the other, and checks that each is refused or reviewed exactly as its dry run.
async fn assert_commits_match_dry_runs(node: &TestNode, rows: &[(Kind, &str, Value, &str)]) {
    for (kind, name, fields, _) in rows {
        let planned = dry_run(node, *kind, name, fields).await;
        let planned = planned.map(|plan| plan.findings).map_err(|problem| problem.detail);

        let findings = |body: Value| serde_json::from_value::<Option<Vec<Finding>>>(body["findings"].clone());
        let committed = change(node, *kind, name, fields, "").await;
        let committed = committed.map(|body| findings(body).unwrap().unwrap_or_default());

        assert_eq!(committed.map_err(|problem| problem.detail), planned, "{kind} {fields}");
    }
}

#[tokio::test]
async fn breaking_change_to_each_kind_has_its_finding() {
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
        let found = dry_run(&node, *kind, name, fields).await.map(|plan| plan.findings);
        let is_said = found
            .iter()
            .flatten()
            .any(|one| one.severity <= Severity::Breaking && one.text.contains(*expected));
        let is_irreversible = found.iter().flatten().any(|one| one.severity == Severity::Irreversible);
        if !is_said || is_irreversible != (*fields == encrypt()) {
            faults.push(format!("{kind} {fields}: {found:?}"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");

    assert_commits_match_dry_runs(&node, &rows).await;
}

#[tokio::test]
async fn edit_that_exposes_or_removes_more_says_so() {
    let node = site().await;
    node.put("pgp-keys/other", pgp_key().await).await;
    node.put("accounts/bob", json!({ "home": home("/bob") })).await;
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
        (Kind::Transfer, "clean", json!({ "source": { "include": "any" } }), "remove further files"),
        (Kind::Transfer, "purge", json!({ "mode": "retention", "after": "delete", "source": { "storage": "files", "path": "/stale", "min_age": "30d" } }), "remove files from files:/stale "),
        (Kind::Transfer, "push", json!({ "destinations": [{ "storage": "files", "path": "/acme/out", "include": ["*.csv"] }] }), "only files that match *.csv"),
        (Kind::Account, "new", json!({ "mounts": [{ "path": "/p", "storage": "files", "folder": "/acme" }] }), "the files of partner `acme`"),
        (Kind::Account, "acme", json!({ "groups": [], "home": { "grants": [] } }), "the home folder has no permissions"),
        (Kind::Account, "bob", Value::Null, "files:/bob will be moved aside"),
        (Kind::Settings, "cluster", json!({ "audit": { "max_size": "1GiB" } }), "deleted from the audit log"),
    ];
    for (kind, name, fields, expected) in &rows {
        let found = dry_run(&node, *kind, name, fields).await.unwrap().findings;
        assert!(
            found.iter().any(|one| one.text.contains(expected)),
            "{fields}: {found:?}"
        );
    }

    assert_commits_match_dry_runs(&node, &rows).await;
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
    let [before, after] = [StorageKeyState::Unused, StorageKeyState::Destroyed].map(|state| {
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

    let change = argosy_review::Change {
        before,
        after,
        keys: vec![key],
        file_requests: Vec::new(),
        tenants: None,
    };
    let found = argosy_review::review(&change).unwrap().findings.finish();
    assert_eq!(found[0].severity, Severity::Irreversible);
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
        (Kind::Partner, "acme", json!({ "notes": "x" }), false),
    ] {
        let found = dry_run(&node, kind, name, &fields).await;
        if !found
            .as_ref()
            .is_ok_and(|plan| plan.findings.is_empty() != widens && plan.access.widens == widens)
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
    let text = &plan.findings[0].text;
    assert!(
        text.starts_with("Acme Corp, account `a0`") && text.contains("and 3 more will"),
        "{text}"
    );
}
