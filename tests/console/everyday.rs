//! Everyday jobs, done in the console alone and checked with real clients and servers.

use serde_json::json;

use super::resources::object;
use super::{Client, Console};
use crate::storage::scanning::{Server, eicar};
use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::ldap::Slapd;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, shared_cluster};

impl Console {
    /// Opens the first result of the keyboard search.
    fn go_to(&mut self, word: &str, heading: &str) {
        self.click(".search-button");
        self.type_text(word);
        self.press("Enter", 13);
        self.wait_until(&format!(
            "document.querySelector('h1')?.innerText.startsWith({})",
            json!(heading)
        ));
    }
}

#[test]
fn search_knows_the_usual_words_and_ignores_case() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "owner");
    let account = Account::create(&cluster);
    for (word, result) in [
        ("LDAP", "Identity providers"),
        ("virus", "Virus scanners"),
        ("s3", "Storages"),
        ("mfa", "Second factors"),
        ("email", "Mail servers"),
        ("siem", "Event handlers"),
        (&account.name.to_uppercase(), &account.name),
    ] {
        let page = client.get(&format!("/console/search?q={word}")).assert_ok().text();
        assert!(page.contains(&format!(">{result}<")), "{word}: {page}");
    }
    assert!(
        client
            .get("/console/docs/how-to/ldap.md")
            .assert_ok()
            .text()
            .contains("<h2 id=\"in-the-console\">")
    );
}

#[test]
fn help_shows_screenshots_after_sign_in() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "viewer");
    let page = client.get("/console/docs/how-to/console.md").assert_ok().text();
    assert!(page.contains(r#"<img src="../images/console-overview.png""#), "{page}");
    let path = "/console/docs/images/console-overview.png";
    let image = client.get(path);
    assert_eq!(image.header("content-type"), Some("image/png"));
    assert!(image.body.starts_with(b"\x89PNG"));
    assert_eq!(client.get("/console/docs/images/missing.png").status, 404);
    let anonymous = client.api.request("GET", path, &[], b"").unwrap();
    assert_eq!(anonymous.status, 303);
}

#[test]
#[ignore = "full: a browser and a mail server"]
fn dispatch_with_an_arrival_mail() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let arguments = json!({ "folder": cluster.path(""), "signing_secret": "", "password": "" });
    let mut mail = BackgroundClient::start(python_command("notification_servers.py", &arguments.to_string()));
    let port = mail.expect("ports")["ports"]["none"].to_string();
    let mut console = Console::sign_in(&cluster, "owner");
    for text in [
        "Settings",
        "Event handlers",
        "New event handler",
        "Tell someone when a partner uploads",
    ] {
        console.click_text(text);
    }
    for (label, value) in [
        ("Host", "localhost"),
        ("Port", &port),
        ("Encryption", "none"),
        ("Sender address", "mft@example.org"),
    ] {
        console.fill(label, value);
    }
    console.click_text("Test");
    console.fill("Send a test message to", "me@example.org");
    console.click_text("Test again");
    console.wait_for_text("Sent a message");
    assert_eq!(mail.expect("recipients")["recipients"], json!(["me@example.org"]));
    for text in ["Close", "Review and save", "Save"] {
        console.click_text(text);
    }
    console.wait_for_text("Applied on");
    console.fill("Send to", "ops@example.org");
    console.save_form();

    for text in [
        "Transfers",
        "New transfer",
        "Move locally",
        "Choose…",
        &format!("/ of {}", account.name),
        "Use this folder",
    ] {
        console.click_text(text);
    }
    for (label, value) in [
        ("Name", "dispatch"),
        ("Destination folder", "/erp"),
        ("Only files that match", "*.{csv,xml}, *.pdf"),
        ("After delivery", "archive"),
        ("Archive folder", "/archive"),
    ] {
        console.fill(label, value);
    }
    for text in ["Review and create", "Save"] {
        console.click_text(text);
    }
    console.wait_until("!location.pathname.endsWith('/new')");
    let local = account.write_local_file(&cluster, "upload", b"a,b\n");
    Login::new(&cluster, &account, 0)
        .sftp(&format!("put {} Orders.csv", local.display()))
        .assert_ok();
    assert_eq!(mail.expect("recipients")["recipients"], json!(["ops@example.org"]));
    console.wait_for_text("1 delivered today");
    assert!(cluster.path("files/erp/Orders.csv").exists());

    // Editing keeps what the form does not show.
    cluster
        .cli(0, &["transfer", "set", "dispatch", "--parallel", "7"], b"")
        .assert_ok();
    let mut expected = object(&cluster, "transfers/dispatch")["spec"].take();
    console.click("#more");
    console.click_text("Edit");
    for (label, value) in [
        ("When", "On a schedule"),
        ("Schedule", "Every week on"),
        ("Day of the week", "Friday"),
        ("Time of day", "17:30"),
    ] {
        console.fill(label, value);
    }
    console.wait_until("document.querySelector('output').innerText.match(/Fri[^·]*17:30/g)?.length === 3");
    console.assert_accessible();
    console.save_form();
    expected["trigger"]["cron"] = json!("30 17 * * FRI");
    assert_eq!(object(&cluster, "transfers/dispatch")["spec"], expected);

    console.go_to("orders", "Orders.csv");
    console.open(&format!("/console/activity?account={}", account.name));
    console.wait_until(
        "/Orders.csv has arrived/.test(document.body.innerText) && !/is done with/.test(document.body.innerText)",
    );
    console.open("/console/storages/files");
    console.wait_for_text("Transfer dispatch");
    console.click_text("archive");
    console.wait_for_text("Orders.csv");

    let factor = format!("/api/v1/totp-enrollments/account:{}", account.name);
    cluster.api(0).post(&format!("{factor}/enroll"), &json!({})).assert_ok();
    console.open(&format!("/console/accounts/{}", account.name));
    console.wait_until("document.querySelector('.facts > dd:nth-child(2) time')");
    console.click_text("Credentials");
    console.click_text("Reset");
    console.wait_for_text("request is genuine");
    console.click_text("Reset");
    console.wait_for_text("Applied on");
    assert_eq!(cluster.api(0).get(&factor).status, 404);
    assert_eq!(console.page_errors(), [""; 0]);
}

#[test]
#[ignore = "full: a browser, slapd and clamd"]
fn directory_and_scanner() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let slapd = Slapd::start();
    let clamd = Server::clamd("");
    cluster.create_storage("files", "relaxed");
    let user = slapd.add_user(&cluster, "carol");
    let spec = slapd.provider_spec();
    let mut console = Console::sign_in(&cluster, "owner");
    console.go_to("ldap", "Identity providers");
    console.click_text("New identity provider");
    console.fill("Name", "corp");
    for (label, field) in [
        ("Directory", "/preset"),
        ("Servers", "/servers/0"),
        ("Base DN", "/base_dn"),
        ("Service account", "/bind_dn"),
        ("Password of the", "/bind_password"),
    ] {
        console.fill(label, spec.pointer(field).unwrap().as_str().unwrap());
    }
    // The form is drawn again after this choice.
    let any_group = "document.querySelector('input[type=checkbox][name*=allowed_groups]')";
    console.evaluate(&format!("{any_group}.click()"));
    console.wait_until(&format!("{any_group}.defaultChecked"));
    console.click_text("Advanced");
    console.fill("CA certificates", spec["tls"]["ca_certificates"].as_str().unwrap());
    console.click_text("Test");
    console.fill("Try as this user", "carol");
    console.click_text("Test again");
    console.wait_for_text("files:/users/carol, full access");
    console.assert_accessible();
    console.click_text("Close");
    console.save_form();

    console.go_to("virus", "Virus scanners");
    console.click_text("New virus scanner");
    console.fill("Name", "clamav");
    console.fill("Address", &clamd.socket());
    console.click_text("Test");
    console.wait_for_text("The test succeeded");
    console.click_text("Close");
    console.save_form();
    for (name, content, is_accepted) in [("clean", "text".to_owned(), true), ("infected", eicar(), false)] {
        let local = user.write_local_file(&cluster, name, content.as_bytes());
        Login::new(&cluster, &user, 0).sftp(&format!("put {} /{name}\n", local.display()));
        assert_eq!(cluster.path("files/users/carol").join(name).exists(), is_accepted);
    }
    eventually("the login is indexed", limits::LINE, || {
        object(&cluster, "external-users")["users"]
            .get(0)
            .map(drop)
            .ok_or(String::new())
    });
    console.go_to("CAROL", "Directory users");
    console.wait_for_text("corp");
}
