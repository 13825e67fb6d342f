//! The generated lists and forms, the review of a change, and the history.

use argosy_model::catalog::Kind;
use serde_json::{Value, json};

use super::{Client, Console, HOSTILE};
use crate::support::cluster::{Cluster, shared_cluster};

const SECRET: &str = "never-in-a-page-4711";

pub(super) fn object(cluster: &Cluster, path: &str) -> Value {
    cluster.api(0).get(&format!("/api/v1/{path}")).assert_ok().json()
}

/// Submits a form and confirms its review. Returns the review and the response to the confirmation.
pub(super) fn review_and_confirm(client: &Client, path: &str, fields: &[(&str, &str)]) -> (String, String) {
    let review = client.post(path, fields).assert_ok().text();
    let (_, rest) = review.split_once("name=\"confirm\" value=\"").expect(&review);
    let confirmed = [fields, &[("confirm", rest.split('"').next().unwrap())]].concat();
    let result = client.post(path, &confirmed).assert_ok().text();
    (review, result)
}

impl Console {
    /// Reviews and saves the generated form, and waits for the next page.
    #[track_caller]
    pub(super) fn save_form(&mut self) {
        self.click_text("Review and save");
        self.evaluate("window.isOldPage = true");
        self.click_text("Save");
        self.wait_until("!window.isOldPage && document.readyState === 'complete'");
        self.wait_for_text("Applied on");
    }
}

#[test]
fn secrets_are_set_kept_and_removed_but_never_shown() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "owner");
    let path = "/console/resources/smtp-servers";
    let mut fields = vec![
        ("name", "forms-mail"),
        ("draft", "{}"),
        ("spec.host", "localhost"),
        ("spec.username", "mft"),
        ("spec.password", SECRET),
        ("spec.from", HOSTILE),
    ];
    let rejected = client.post(path, &fields).text();
    assert!(rejected.contains("id=\"spec.from-error\""), "{rejected}");
    fields.extend([("spec.from", "mft@example.org"), ("spec.from_name", HOSTILE)]);
    let (review, saved) = review_and_confirm(&client, path, &fields);
    assert!(saved.contains("Applied on 3 of 3 nodes"), "{saved}");
    let duplicate = client.post(path, &fields).text();
    assert!(duplicate.contains("already exists"), "{duplicate}");

    let stored = || object(&cluster, "smtp-servers/forms-mail");
    let change = format!("/console/changes/{}", stored()["revision"]);
    let pages = [path, &format!("{path}/forms-mail"), &change].map(|path| client.get(path).assert_ok().text());
    for page in pages.into_iter().chain([rejected, review, saved, duplicate]) {
        assert!(!page.contains(SECRET) && !page.contains("<img src=x"), "{page}");
    }
    for (edits, is_set) in [
        ([("spec.from_name", "Files"), ("spec.password", "")], true),
        ([("spec.username", ""), ("spec.password.$remove", "true")], false),
    ] {
        let draft = stored()["spec"].to_string();
        let revision = stored()["revision"].to_string();
        let state = [("name", "forms-mail"), ("draft", &draft), ("revision", &revision)];
        review_and_confirm(&client, path, &[&state[..], &edits].concat());
        assert_eq!(stored()["spec"]["password_set"], is_set);
    }
    let revision = stored()["revision"].to_string();
    review_and_confirm(
        &client,
        &format!("{path}/forms-mail/delete"),
        &[("revision", &revision)],
    );
    assert_eq!(client.get(&format!("{path}/forms-mail")).status, 404);
}

#[test]
fn new_or_rotated_token_is_shown_once() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "owner");
    let path = "/console/resources/api-tokens";
    let administrator = super::create_administrator(&cluster, "viewer");
    let mut fields = [
        ("name", "forms-token"),
        ("draft", "{}"),
        ("spec.administrator", "forms-missing"),
    ];
    let rejected = client.post(path, &fields).text();
    assert!(rejected.contains("id=\"spec.administrator-error\""), "{rejected}");
    let options = client.get(&format!("/console/options/administrators?x={}", &administrator[3..]));
    assert!(options.text().contains(&format!("\"{administrator}\"")));

    fields[2].1 = &administrator;
    let (_, saved) = review_and_confirm(&client, path, &fields);
    let token = saved.split_once("<code>").unwrap().1.split('<').next().unwrap();
    cluster.api(0).with_token(Some(token)).get("/api/v1/whoami").assert_ok();
    assert!(!client.get(&format!("{path}/forms-token")).text().contains(token));

    let (_, rotated) = review_and_confirm(&client, "/console/api-tokens/forms-token/rotate", &[]);
    let next = rotated.split_once("<code>").unwrap().1.split('<').next().unwrap();
    cluster.api(0).with_token(Some(next)).get("/api/v1/whoami").assert_ok();
    assert_ne!(next, token);
}

#[test]
fn certificate_is_renewed_and_requested() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "owner");
    let path = "/api/v1/certificates/forms-renewed";
    let api = cluster.api(0);
    api.put(path, &json!({ "self_signed": { "names": ["a.example"] } }))
        .assert_ok();
    let field = |name: &str| api.get(path).json()["spec"][name].take();
    let before = field("fingerprint");
    review_and_confirm(
        &client,
        "/console/certificates/forms-renewed/renew",
        &[("new_key", "true")],
    );
    assert_ne!(field("fingerprint"), before);

    assert!(client.get("/console/signing-request").text().contains("DNS names"));
    let fields = [
        ("name", "forms-renewed"),
        ("names", "a.example, b.example"),
        ("country", "DE"),
    ];
    review_and_confirm(&client, "/console/signing-request", &fields);
    assert!(field("csr").is_string());
    api.delete(path).assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn concurrent_edit_is_shown_and_not_overwritten() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "operator");
    let path = "/console/resources/groups";
    let put = |text: &str| {
        cluster
            .api(1)
            .put("/api/v1/groups/forms-race", &json!({ "description": text }))
    };
    let revision = put("original").assert_ok().revision().to_string();
    let mut fields = vec![
        ("name", "forms-race"),
        ("draft", "{}"),
        ("revision", &revision),
        ("spec.description", "mine"),
    ];
    let review = client.post(path, &fields).text();
    assert!(
        review.contains("<del>original</del>") && review.contains("<ins>mine</ins>"),
        "{review}"
    );
    let confirmation = review.split_once("name=\"confirm\" value=\"").unwrap().1;

    put("theirs").assert_ok();
    for confirm in ["", confirmation.split('"').next().unwrap()] {
        fields.insert(0, ("confirm", confirm));
        let conflict = client.post(path, &fields).text();
        assert!(
            conflict.contains("Nothing was saved") && conflict.contains("<ins>theirs</ins>"),
            "{conflict}"
        );
    }
    assert_eq!(object(&cluster, "groups/forms-race")["spec"]["description"], "theirs");
}

#[test]
fn viewer_reads_every_kind_and_changes_none() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "viewer");
    for kind in Kind::ALL {
        let mut page = client.get(&format!("/console/resources/{}", kind.metadata().plural));
        if page.status == 303 {
            page = client.get(page.header("location").unwrap());
        }
        let page = page.assert_ok().text();
        assert!(
            !page.contains("/new\">New") && !page.contains("Review and save"),
            "{kind}"
        );
    }
    let response = client.post(
        "/console/resources/groups",
        &[("name", "forms-denied"), ("draft", "{}")],
    );
    assert!(!response.text().contains("name=\"confirm\""));
    assert_eq!(cluster.api(0).get("/api/v1/groups/forms-denied").status, 404);
}

#[test]
fn oversized_forms_are_not_drawn() {
    let cluster = shared_cluster();
    let draft = json!({ "mounts": vec![0; 20_000] }).to_string();
    for (role, status) in [("viewer", 403), ("operator", 413)] {
        let client = Client::sign_in(&cluster, role);
        let response = client.post("/console/resources/accounts?redraw", &[("draft", &draft)]);
        assert_eq!(response.status, status, "{role}");
    }
}

#[test]
#[ignore = "full: starts Chromium"]
fn undo_a_change() {
    let cluster = shared_cluster();
    let api = cluster.api(0);
    let path = "/api/v1/groups/forms-undo";
    api.put(path, &json!({ "description": "Suppliers" })).assert_ok();
    api.put(path, &json!({ "description": "A mistake" })).assert_ok();
    let mut console = Console::sign_in(&cluster, "operator");
    console.open("/console/changes");
    console.wait_for_text("Who changed the configuration");
    console.fill("Name", "forms-undo");
    console.click_text("Search");
    console.wait_until("location.search.includes('forms-undo')");
    console.click_text("Updated group forms-undo");
    console.wait_for_text("A mistake");
    console.click_text("Undo this change");
    console.wait_until("document.querySelector('dialog[open] ins').textContent === 'Suppliers'");
    console.click_text("Undo");
    console.wait_for_text("Applied on 3 of 3 nodes");
    assert_eq!(
        object(&cluster, "groups/forms-undo")["spec"]["description"],
        "Suppliers"
    );
    assert_eq!(console.page_errors(), [""; 0]);
}

#[test]
#[ignore = "full: fills in four forms, and runs axe on each"]
fn newcomer_creates_a_storage_a_transfer_and_a_mail_handler() {
    let cluster = Cluster::start(1);
    cluster.create_storage("files", "relaxed");
    let mut console = Console::sign_in(&cluster, "owner");
    let check = |console: &mut Console, name: &str| {
        console.assert_accessible();
        console.screenshots(name);
    };

    console.open("/console/resources/storages");
    console.click_text("New storage");
    console.fill("Type", "sftp");
    console.fill("Host", "127.0.0.1");
    console.fill("Name", "acme");
    console.fill("User name", "mft");
    console.fill("Generate key", "ed25519");
    console.fill("Password", SECRET);
    console.fill("Port", "70000");
    console.click_text("Review and save");
    console.wait_for_text("Port is 70000");
    console.assert_accessible();
    console.fill("Port", "1");
    console.click_text("Review and save");
    console.wait_for_text("Create storage acme");
    console.assert_accessible();
    for text in ["Cancel", "Review and save", "Save"] {
        console.click_text(text);
    }
    console.click_text("Show and copy");
    console.wait_for_text("ssh-ed25519 ");
    console.assert_accessible();
    assert_eq!(object(&cluster, "storages/acme")["spec"]["password_set"], true);

    console.open_and_edit("/console/resources/transfers/new?name=push&source.storage=files&back=/console/changes");
    console.click_text("Steps");
    console.click_text("Add step");
    console.fill("Type", "zip");
    // The scanner of the first type is gone, and a ZIP step has no options.
    console.wait_until("!document.querySelector(\"[name='spec.steps.0.scanner']\")");
    console.click_text("Route");
    console.click("[name='spec.destinations.0.storage']");
    console.wait_until("document.querySelector('datalist option[value=acme]')");
    console.type_text("acme");
    check(&mut console, "transfer-form");
    console.save_form();
    console.wait_for_text("Created transfer push");
    check(&mut console, "changes");
    console.click_text("Created transfer push");
    console.wait_for_text("What changed");
    check(&mut console, "change");
    assert_eq!(object(&cluster, "transfers/push")["spec"]["steps"][0]["type"], "zip");

    console.open("/console/resources/smtp-servers/new");
    for (label, value) in [
        ("Name", "mail"),
        ("Host", "127.0.0.1"),
        ("Sender address", "mft@example.org"),
    ] {
        console.fill(label, value);
    }
    console.save_form();

    // An edit is moved on top of a concurrent one, with the secret that was typed.
    console.open("/console/resources/smtp-servers/mail");
    console.fill("User name", "mine");
    console.fill("Password", SECRET);
    let theirs = json!({ "host": "localhost", "from": "mft@example.org" });
    cluster.api(0).put("/api/v1/smtp-servers/mail", &theirs).assert_ok();
    console.click_text("Review and save");
    console.wait_for_text("Nothing was saved");
    check(&mut console, "conflict");
    console.click_text("Keep my edits");
    console.wait_until("document.getElementById('spec.host').value === 'localhost'");
    console.save_form();
    let merged = object(&cluster, "smtp-servers/mail")["spec"].take();
    assert_eq!(
        json!([merged["host"], merged["username"], merged["password_set"]]),
        json!(["localhost", "mine", true])
    );

    console.open("/console/resources/event-handlers/new");
    let fields = [
        ("Name", "alert"),
        ("Event 1", "login-failed"),
        ("Mail server", "mail"),
        ("Send to", "ops@example.org"),
    ];
    for (label, value) in fields {
        console.fill(label, value);
    }
    check(&mut console, "handler-form");
    console.save_form();
    assert_eq!(
        object(&cluster, "event-handlers/alert")["spec"]["filter"]["events"],
        json!(["login-failed"])
    );
    console.open("/console/resources/storages");
    console.wait_for_text("Healthy");
    check(&mut console, "storages");
}

/// Returns at least one object of every kind that has a form, with the values that are the hardest to represent.
fn samples(cluster: &Cluster) -> Vec<(&'static str, &'static str, Value)> {
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl";
    let ca = std::fs::read_to_string("src/base/crypto/certificates/fixtures/ca.pem").unwrap();
    let grants = json!([{ "path": "/", "allow": ["list", "read"] }, { "regex": ".*\\.tmp", "deny": ["all"] }]);
    let mounts = json!([{ "path": "/m", "storage": "files", "folder": "/m", "grants": [], "quota_size": "1GiB" }]);
    let restrictions = json!({ "files_denied": ["*.exe", "/^a+$/"], "hours": [{ "days": ["sun", "mon"] }] });
    cluster.create_storage("files", "relaxed");
    #[rustfmt::skip]
    let samples = vec![
        ("settings", argosy_model::catalog::SETTINGS_NAME, json!({ "login_delay": "20s", "temporary_names": [], "mfa": { "required_for": [{}] } })),
        ("storages", "sftp", json!({ "type": "sftp", "host": "127.0.0.1", "username": "u", "generate_key": "ed25519", "required": true })),
        ("storages", "s3", json!({ "type": "s3", "bucket": "b", "endpoint": "https://127.0.0.1:1", "access_key_id": "a", "secret_access_key": SECRET, "required": false, "tls": { "ca_certificates": ca } })),
        ("vault-servers", "corp", json!({ "url": "https://127.0.0.1:1", "access_token": SECRET })),
        ("gateways", "dmz", json!({ "address": "127.0.0.1:1", "weights": { "n1": 0 } })),
        ("partners", "acme", json!({ "as2": { "local_name": "US", "partner_name": "THEM", "username": "u", "password": SECRET } })),
        ("host-keys", "new", json!({})),
        ("certificates", "web", json!({ "self_signed": { "names": ["localhost"] } })),
        ("authorities", "ssh", json!({ "keys": [key], "revoked_serials": [u64::MAX] })),
        ("authorities", "tls", json!({ "type": "tls-client", "certificates": [ca] })),
        ("groups", "parent", json!({ "description": "\n two lines \n", "grants": grants })),
        ("groups", "group", json!({ "description": HOSTILE, "groups": ["parent"], "mounts": mounts })),
        ("administrators", "second", json!({ "role": "viewer", "password": SECRET })),
        ("api-tokens", "token", json!({ "administrator": "second", "expires_at": "2099-01-01T00:00:00.123Z" })),
        ("accounts", "account", json!({ "password": SECRET, "keys": [key], "home": { "storage": "files", "grants": [{"allow": ["all"], "deny": ["links"]}] }, "groups": ["group"], "restrictions": restrictions, "certificates": [{ "san": "dns:a.example" }] })),
        ("identity-providers", "sso", json!({ "type": "oidc", "allowed_groups": "any", "issuer": "https://127.0.0.1:1", "client_id": "c", "client_secret": SECRET, "scopes": [], "enabled": false, "group_mappings": [{ "external": "x", "admin_role": "viewer" }] })),
        ("services", "ftp", json!({ "type": "ftp", "port": 2121, "enabled": false, "identity_providers": [], "ftp": { "require_tls_data": false }, "nodes": { "a.b": { "enabled": false } } })),
        ("backup-schedules", "daily", json!({ "enabled": false, "storage": "files", "folder": "/backups", "passphrase": SECRET })),
        ("scripts", "script", json!({ "source": "#!/bin/sh\r\n\ttrue\n\n", "environment": { "A": " 1 ", "B": "" }, "secret": SECRET })),
        ("scanners", "scanner", json!({ "type": "script", "script": "script" })),
        ("pgp-keys", "pgp", json!({ "user_id": "Example <a@example.org>" })),
        ("calendars", "holidays", json!({ "dates": ["12-25", "2027-03-26"] })),
        ("smtp-servers", "mail", json!({ "host": "127.0.0.1", "from": "a@example.org", "username": "u", "password": SECRET })),
        ("event-handlers", "hook", json!({ "enabled": false, "filter": { "events": ["login-failed"] }, "action": { "type": "webhook", "url": "https://127.0.0.1:1", "allow_private_network": true, "secret_path": "/x", "headers": ["A: b"] } })),
        ("transfers", "push", json!({ "paused": true, "source": { "storage": "files", "path": "/out", "include": ["*.csv"] }, "steps": [{ "type": "pgp-encrypt", "recipients": ["pgp"] }], "destinations": [{ "storage": "sftp", "flatten": true }], "after": "archive", "archive": { "path": "/old" } })),
        ("totp-enrollments", "account:account", json!({ "secret": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP" })),
        ("expected-files", "daily", json!({ "account": "account", "cron": "30 6 * * MON-FRI" })),
        ("report-schedules", "odd", json!({ "report": "volume", "cron": "0 5 6,18 * * *", "storage": "files", "folder": "/reports" })),
        ("tenants", "unit", json!({ "folders": [{ "storage": "files", "path": "/unit" }], "max_size": "1GiB", "shared": { "smtp_servers": ["mail"] } })),
        ("groups", "of-unit", json!({ "tenant": "unit", "allowed_networks": ["10.0.0.0/8"], "passwords": { "min_length": 20 } })),
        ("bans", "ban", json!({ "network": "192.0.2.0/24", "reason": " padded " })),
    ];
    samples
}

#[test]
#[ignore = "full: opens two forms of every kind"]
fn saving_an_unchanged_form_changes_nothing() {
    let cluster = Cluster::start(1);
    let samples = samples(&cluster);
    let mut console = Console::sign_in(&cluster, "owner");
    let assert_unchanged = |console: &mut Console, path: &str| {
        console.open(path);
        console.click_text("Review and save");
        console.wait_until("document.querySelector('dialog[open], .error')");
        let result = console.evaluate("document.querySelector('dialog[open], .error').innerText");
        assert!(
            result.as_str().unwrap().starts_with("Nothing to change"),
            "{path}: {result}"
        );
    };
    assert_unchanged(&mut console, "/console/resources/settings");
    for (plural, name, spec) in &samples {
        cluster
            .api(0)
            .put(&format!("/api/v1/{plural}/{name}"), spec)
            .assert_ok();
        assert_unchanged(
            &mut console,
            &format!("/console/resources/{plural}/{}", name.replace("new", "%6Eew")),
        );
    }
    let client = Client::sign_in(&cluster, "owner");
    for metadata in Kind::ALL.map(Kind::metadata).iter().filter(|kind| kind.is_declarative) {
        assert!(
            samples.iter().any(|sample| sample.0 == metadata.plural),
            "add a sample {}",
            metadata.name
        );
        if metadata.singleton.is_none() {
            client
                .get(&format!("/console/resources/{}/new", metadata.plural))
                .assert_ok();
        }
    }
    assert_eq!(console.page_errors(), [""; 0]);
}
