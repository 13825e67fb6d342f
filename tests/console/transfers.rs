//! The pages of transfers and event handlers, and the connection test of a storage.

use std::fs;
use std::path::Path;
use std::time::Duration;

use argosy_remote::testing::sftp::Sshd;
use serde_json::json;

use super::{Client, Console, HOSTILE};
use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

#[track_caller]
pub(super) fn await_file(path: &Path, content: &[u8]) {
    eventually("the delivered file", TIMEOUT, || match fs::read(path) {
        Ok(found) if found == content => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// Waits until `page` contains `text`, checks that it escapes hostile names, and returns it.
#[track_caller]
pub(super) fn await_page(client: &Client, page: &str, text: &str) -> String {
    eventually(&format!("{text} on {page}"), TIMEOUT, || {
        let html = client.get(page).assert_ok().text();
        assert!(!html.contains("<img src=x"), "{html}");
        if html.contains(text) { Ok(html) } else { Err(html) }
    })
}

#[test]
#[ignore = "full: a browser, sshd and a mail server"]
fn set_up_a_push_with_an_email_on_failure() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let partner = Sshd::start();
    let arguments = json!({ "folder": cluster.path(""), "signing_secret": "", "password": "" });
    let mut mail = BackgroundClient::start(python_command("notification_servers.py", &arguments.to_string()));
    let mail_port = mail.expect("ports")["ports"]["none"].take();
    let server = json!({ "host": "localhost", "port": mail_port, "security": "none", "from": "mft@example.org" });
    cluster.api(0).put("/api/v1/smtp-servers/mail", &server).assert_ok();
    let upload = |name: &str| {
        let local = account.write_local_file(&cluster, name, name.as_bytes());
        Login::new(&cluster, &account, 0)
            .sftp(&format!("put {}  /{name}\n", local.display()))
            .assert_ok();
    };
    // A file that is already waiting must cause no alert while the server is not trusted yet.
    upload("1.pdf");
    fs::create_dir(partner.home().join("inbox")).unwrap();

    let mut console = Console::sign_in(&cluster, "owner");
    console.open("/console/setup");
    console.fill("Operators", "ops@example.org");
    console.click_text("Set operators");
    console.wait_for_text("Set up notifications");
    console.click_text("Save");
    console.wait_for_text("Applied on");
    console.open("/console/transfers");
    console.click_text("New transfer");
    for (label, value) in [
        ("Name", "invoices"),
        ("Folder", &format!("/{}", account.name)),
        ("Folder on the server", "inbox"),
        ("Host", "127.0.0.1:22"),
        ("Port", &partner.address.port().to_string()),
        ("User name", Sshd::USER),
        ("Password", Sshd::PASSWORD),
    ] {
        console.fill(label, value);
    }
    console.click_text("Review and create");
    console.wait_until("document.activeElement.matches('#host:invalid')");
    console.fill("Host", "127.0.0.1");
    console.assert_accessible();
    console.screenshots("new-transfer");
    console.click_text("Review and create");
    console.click_text("Save");
    console.wait_for_text("until you trust its host key");
    console.click_text("Test connection");
    console.wait_for_text(&partner.fingerprint("ed25519"));
    console.assert_accessible();
    console.screenshots("storage-test");
    console.click_text("Trust this host key");
    console.wait_for_text("The test succeeded");
    console.click_text("Also write and remove");
    console.click_text("Test again");
    console.wait_until("document.querySelector('main details')?.textContent.includes('Wrote inbox/.argosy-test-')");
    console.click_text("Start the transfer");

    await_file(&partner.home().join("inbox/1.pdf"), b"1.pdf");
    console.wait_for_text("1 delivered today");
    assert_eq!(mail.drain().len(), 0);

    drop(partner);
    upload("2.pdf");
    let message = mail.expect("recipients");
    assert_eq!(message["recipients"], json!(["ops@example.org"]));
    let subject = message["headers"]["subject"].as_str().unwrap();
    assert!(subject.ends_with("does not respond"), "{message}");
    assert!(message["body"].as_str().unwrap().contains("Reason: "), "{message}");
    console.wait_for_text("Blocked");
    console.wait_until("document.querySelector('.route > :last-child .failing') !== null");
    console.assert_accessible();
    console.screenshots("transfer");
    console.click("#more");
    console.click_text("Dry run");
    console.wait_for_text("Nothing was changed");
    let action = json!({ "type": "email", "smtp_server": "mail", "to": ["ops@example.org"] });
    let handler = json!({ "filter": { "events": ["transfer-failed"] }, "action": action });
    cluster
        .api(0)
        .put("/api/v1/event-handlers/invoices-failures", &handler)
        .assert_ok();
    for (page, name) in [("transfers", "invoices"), ("handlers", "invoices-failures")] {
        console.open(&format!("/console/{page}"));
        console.assert_accessible();
        console.screenshots(page);
        console.wait_for_text(name);
    }
    console.open("/console/handlers/invoices-failures");
    console.click_text("Send a test event");
    console.wait_for_text("The test succeeded");
    console.assert_accessible();
    console.screenshots("handler");
}

#[test]
#[ignore = "full: slow"]
fn failed_files_and_dead_letters_are_retried_or_given_up() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let files = [HOSTILE, "b"];
    for (folder, name) in ["in", "out"]
        .into_iter()
        .flat_map(|folder| files.map(|name| (folder, name)))
    {
        fs::create_dir_all(account.home.join(folder)).unwrap();
        fs::write(account.home.join(folder).join(name), folder).unwrap();
    }
    let folder = |name: &str| format!("/{}/{name}", account.name);
    let handler = json!({
        "filter": { "events": ["transfer-failed"], "transfers": ["new"] },
        "action": { "type": "webhook", "url": "http://127.0.0.1:1/", "allow_private_network": true },
        "max_attempts": 1,
    });
    // This name is also that of the form for a new transfer.
    let transfer = json!({
        "source": { "storage": "files", "path": folder("in"), "stable_for": "0s" },
        "destinations": [{ "storage": "files", "path": folder("out") }],
        "trigger": { "interval": "200ms" },
        "retry": { "max_attempts": 1 },
    });
    for (object, spec) in [("event-handlers/alerts", handler), ("transfers/new", transfer)] {
        cluster
            .api(0)
            .put(&format!("/api/v1/{object}?wait=enforced"), &spec)
            .assert_enforced();
    }
    let owner = Client::sign_in(&cluster, "owner");
    let viewer = Client::sign_in(&cluster, "viewer");
    let act = |path: &str, fields: &[(&str, &str)]| {
        let path = format!("/console/{path}");
        assert_eq!(viewer.post(&path, fields).status, 403, "{path}");
        let response = owner.post(&path, fields);
        assert!(response.status < 400, "{path}: {}", response.text());
        response.text()
    };

    let page = "/console/transfers/new/";
    let queue = "/console/files?transfer=new&of=transfer&queue";
    await_page(&viewer, "/console/transfers", page);
    await_page(&owner, &format!("{queue}=failed"), "onerror");
    await_page(&owner, &format!("{queue}=failed"), "/in/b");
    await_page(&owner, page, "onerror");
    let html = await_page(&viewer, page, "2 failed");
    assert!(!html.contains("onerror") && !html.contains("Run now"), "{html}");
    assert!(act("transfers/new/dry-run", &[]).contains("Held as failed or in doubt: 2"));
    let hostile = json!(format!("{}/{HOSTILE}", folder("in"))).to_string();
    act("transfers/new/skip", &[("path", &hostile)]);
    await_page(&owner, &format!("{queue}=skipped"), "onerror");
    fs::remove_file(account.home.join("out/b")).unwrap();
    act("transfers/new/retry", &[("all", "1")]);
    await_file(&account.home.join("out/b"), b"in");
    act("transfers/new/run", &[]);
    act("transfers/new/pause", &[]);
    await_page(&owner, page, "Resume");

    let page = "/console/handlers/alerts";
    await_page(&owner, page, "onerror");
    await_page(&owner, page, "/in/b");
    assert!(act("handlers/alerts/test", &[]).contains("The test failed"));
    act("handlers/alerts/disable", &[]);
    act("handlers/alerts/retry", &[("all", "1")]);
    await_page(&owner, page, "Retrying");
    act("handlers/alerts/discard", &[("all", "1")]);
    assert!(!await_page(&owner, page, "Disabled").contains("onerror"));

    let stale = [
        ("pin", "SHA256:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"),
        ("revision", "1"),
    ];
    let storage = json!({ "type": "sftp", "host": "127.0.0.1", "port": 1, "username": "a", "password": "b" });
    cluster.api(0).put("/api/v1/storages/partner", &storage).assert_ok();
    assert_eq!(owner.post("/console/storages/partner/test", &stale).status, 412);
    assert!(act("storages/files/test", &[]).contains("The test succeeded"));
}
