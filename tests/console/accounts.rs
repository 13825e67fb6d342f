//! Accounts, the new-partner wizard, the access check and the first-run page.

use serde_json::json;

use super::resources::review_and_confirm;
use super::{Client, Console, HOSTILE, PASSWORD};
use crate::support::account::{public_key, test_key};
use crate::support::service::ssh_keygen;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, shared_cluster};

/// Saves the change that the review dialog shows.
fn save(console: &mut Console) {
    console.wait_until("document.querySelector('dialog[open]') !== null");
    console.click("dialog[open] [name=confirm]");
}

#[test]
fn onboards_a_partner() {
    onboard_partner(|console| assert_eq!(console.page_errors(), [""; 0]));
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn pages_of_the_wizard_are_accessible() {
    onboard_partner(Console::assert_accessible);
}

fn onboard_partner(check_page: fn(&mut Console)) {
    let cluster = shared_cluster();
    let partner = Account::new(&cluster);
    let key_file = test_key(0).with_extension("pub");
    let rfc_4716 = ssh_keygen(&["-e", "-f", key_file.to_str().unwrap()]).combined();
    let mut console = Console::sign_in(&cluster, "operator");
    console.click_text("Partners");
    console.click_text("New partner");
    console.fill("Name", &partner.name);
    console.fill("Company", "Acme Ltd");
    check_page(&mut console);
    console.fill("Public key", "not a key");
    console.click_text("Review");
    console.wait_until("document.querySelector('#key').validationMessage.includes('not recognized')");
    console.fill("Public key", &rfc_4716);
    console.click_text("Review");
    save(&mut console);
    console.wait_for_text("Applied on 3 of 3 nodes");
    let host_key = cluster.api(0).get("/api/v1/host-keys/ed25519").assert_ok().json();
    console.wait_for_text(host_key["spec"]["fingerprint"].as_str().unwrap());
    console.wait_for_text(&format!("sftp://{}", Login::new(&cluster, &partner, 0).server));
    check_page(&mut console);

    let login = Login::new(&cluster, &partner, 1);
    let file = partner.write_local_file(&cluster, "order", b"order");
    login
        .sftp(&format!("ls outbox\nput {} inbox/order.csv", file.display()))
        .assert_ok();
    let stored = cluster
        .path("files")
        .join("partners")
        .join(&partner.name)
        .join("inbox/order.csv");
    assert_eq!(std::fs::read(stored).unwrap(), b"order");
    login
        .sftp(&format!("put {} outbox/order.csv", file.display()))
        .assert_failed();
}

#[test]
fn directions_allow_only_what_they_describe() {
    let cluster = shared_cluster();
    let operator = Client::sign_in(&cluster, "operator");
    let key = public_key(test_key(0));
    for (direction, folder, expected) in [
        ("in", "inbox", [true, false, false, false]),
        ("out", "outbox", [false, true, false, true]),
    ] {
        let partner = Account::new(&cluster);
        let fields = [
            ("name", partner.name.as_str()),
            ("via", "login"),
            ("direction", direction),
            ("storage", "files"),
            ("login", "key"),
            ("key", &key),
            ("allowed_networks", "any"),
        ];
        review_and_confirm(&operator, "/console/partners/new", &fields);
        let home = cluster.path("files").join("partners").join(&partner.name);
        std::fs::write(home.join(folder).join("old"), "old").unwrap();
        let local = partner.write_local_file(&cluster, "local", b"new");
        let commands = ["put LOCAL new", "get old LOCAL.old", "put LOCAL old", "rm old"];
        let succeeded = commands.map(|command| {
            let command = format!("cd {folder}\n{command}").replace("LOCAL", local.to_str().unwrap());
            Login::new(&cluster, &partner, 0).sftp(&command).status.success()
        });
        assert_eq!(succeeded, expected, "{direction}");
    }
}

#[test]
fn wizard_gives_a_partner_existing_files_only_in_a_named_folder() {
    let cluster = shared_cluster();
    let operator = Client::sign_in(&cluster, "operator");
    let review = |name: &str, folder: &str| {
        let fields = [
            ("folder", folder),
            ("name", name),
            ("via", "login"),
            ("direction", "both"),
            ("storage", "files"),
            ("login", "password"),
            ("allowed_networks", "any"),
        ];
        let page = operator.post("/console/partners/new", &fields).text();
        ["name=\"confirm\"", "already has files"].map(|text| page.contains(text))
    };
    let account = Account::new(&cluster);
    let outbox = cluster.path("files/partners").join(&account.name).join("outbox");
    std::fs::create_dir_all(&outbox).unwrap();
    assert_eq!(review(&account.name, ""), [true, false]);
    std::fs::write(outbox.join("old"), "old").unwrap();
    assert_eq!(review(&account.name, ""), [false, true]);
    assert_eq!(
        review(&account.name, &format!("/partners/{}", account.name)),
        [true, true]
    );
    assert_eq!(review("never-existed", ""), [true, false]);
}

#[test]
#[ignore = "full: starts Chromium"]
fn finds_why_a_login_failed() {
    let cluster = shared_cluster();
    let mut account = Account::create(&cluster);
    account.update(&cluster, 0, json!({ "allowed_networks": ["192.0.2.0/24"] }));
    let login = Login::new(&cluster, &account, 1);
    assert!(!login.succeeds());
    eventually("the failure is in the first node's audit log", limits::ENFORCED, || {
        let events = cluster
            .api(0)
            .get(&format!("/api/v1/events?account={}", account.name))
            .text();
        events.contains("network-not-allowed").then_some(()).ok_or(events)
    });

    let mut console = Console::sign_in(&cluster, "auditor");
    console.click_text("Accounts");
    console.click_text("Access check");
    console.click_text("Why did this login fail?");
    console.fill("User name", &account.name);
    console.click_text("Find logins");
    console.wait_for_text(&format!("The account does not allow access from {}", login.source_ip));
    console.wait_for_text("Add the address to the allowed networks");
    console.wait_for_text("The login is refused");
    console.assert_accessible();

    console.open(&format!("/console/accounts/{}", account.name));
    console.click_text("Logins");
    console.wait_for_text("Add the address to the allowed networks");
}

#[test]
fn access_check_names_the_deciding_rule() {
    let cluster = shared_cluster();
    let mut account = Account::new(&cluster);
    let group = format!("{}-group", account.name);
    let spec = json!({ "grants": [{ "path": "/secret", "deny": ["read"] }] });
    cluster
        .api(0)
        .put(&format!("/api/v1/groups/{group}"), &spec)
        .assert_ok();
    let fields = json!({
        "groups": [group],
        "grants": [{ "glob": "/secret/*.txt", "allow": ["read"] }],
        "mounts": [{ "path": "/shared", "storage": "files", "folder": format!("/{group}") }],
        "allowed_networks": ["127.0.0.0/8"],
        "restrictions": { "files_denied": ["*.exe"] },
    });
    account.update(&cluster, 0, fields);
    let by_group = format!("a grant of group `{group}` denies `read` in /secret");
    for (flags, allowed, rule) in [
        ("", true, "may log in"),
        ("--address 192.0.2.7", false, "does not allow access from 192.0.2.7"),
        ("--path /a.csv --operation write", true, "allows `write` in /"),
        ("--path /a.exe --operation write", false, "file names matching `*.exe`"),
        ("--path /secret/a.csv --operation read", false, &by_group),
        (
            "--path /secret/a.txt --operation read",
            true,
            "paths that match `/secret/*.txt`",
        ),
        ("--path /shared/a.csv --operation read", false, "no grant"),
        ("--path / --operation rmdir", false, "a mount point"),
    ] {
        let command = format!("account check-access {} --service sftp {flags}", account.name);
        let output = cluster.cli(0, &command.split_whitespace().collect::<Vec<_>>(), b"");
        let text = if allowed {
            output.assert_ok()
        } else {
            output.assert_failed()
        }
        .combined();
        assert!(text.contains(rule), "{flags}: {text}");
    }
}

#[test]
fn pages_escape_text_and_follow_the_role() {
    let cluster = shared_cluster();
    let mut account = Account::new(&cluster);
    let keys = json!([{ "key": public_key(test_key(0)), "comment": HOSTILE }]);
    let grants = json!([{ "path": format!("/{HOSTILE}"), "allow": ["read"] }]);
    account.update(
        &cluster,
        0,
        json!({ "description": HOSTILE, "keys": keys, "grants": grants }),
    );
    let name = &account.name;
    let hostile = "%22%27%3E%3Cimg%20src%3Dx%20onerror%3Dalert(1)%3E";
    let auditor = Client::sign_in(&cluster, "auditor");
    for path in [
        format!("accounts?q={name}"),
        format!("accounts?in=description&q={hostile}"),
        format!("accounts/{name}"),
        format!("accounts/{name}/credentials"),
        format!("access/logins?account={hostile}&of=account"),
        format!("access?account={name}&operation=read&path={hostile}"),
        format!("access?account={hostile}"),
        format!("access/logins?account={hostile}&address={hostile}"),
    ] {
        let page = auditor.get(&format!("/console/{path}")).assert_ok().text();
        assert!(
            page.contains("img src=x") && !page.contains("<img src=x"),
            "{path}: {page}"
        );
        assert!(!page.contains("data-post"), "{path} offers a change");
    }
    let invited = auditor.post(&format!("/console/accounts/{name}"), &[("action", "invite")]);
    assert_eq!(invited.status, 403);
}

#[test]
#[ignore = "full: visits every account page of a new cluster in three layouts"]
fn first_run_and_account_management() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::empty();
    cluster.init();
    let root = cluster.path("files");
    std::fs::create_dir_all(&root).unwrap();
    let printed = cluster.cli(0, &["console", "-o", "json"], b"").assert_ok().stdout;
    let printed: serde_json::Value = serde_json::from_str(&printed).unwrap();
    let mut console = Console::start(&cluster);
    let review = |console: &mut Console, name: &str| {
        console.assert_accessible();
        console.screenshots(name);
    };
    let save_and_leave = |console: &mut Console| {
        console.evaluate("window.isOldPage = true");
        save(console);
        console.wait_until("!window.isOldPage && document.readyState === 'complete'");
    };

    console.open("/console/sign-in");
    console.command("Page.navigate", json!({ "url": printed["url"] }));
    console.wait_for_text("This link works once");
    console.click_text("Sign in");
    console.wait_for_text("Owner on n1");

    console.open("/console/setup");
    review(&mut console, "setup");
    console.fill("New password", PASSWORD);
    console.fill("Repeat the new password", PASSWORD);
    console.click_text("Set password");
    console.wait_for_text("with the name admin and its password");
    console.click_text("Sign out");
    console.wait_for_text("You are signed out");
    console.fill("Name", "admin");
    console.fill("Password", PASSWORD);
    console.click_text("Sign in");
    console.wait_for_text("Owner on n1");

    console.open("/console/setup");
    console.fill("Folder for the files", root.to_str().unwrap());
    console.click_text("Create storage");
    save_and_leave(&mut console);
    console.click_text("Web client and WebDAV");
    console.click_text("FTPS");
    console.click_text("Save protocols");
    save_and_leave(&mut console);
    console.wait_for_text("HTTPS is enabled");

    for (name, credential) in [("globex", "Invitation"), ("acme", "Generated password")] {
        console.open("/console/partners/new");
        review(&mut console, "new-partner");
        console.fill("Name", name);
        console.fill("Company", "Orders and invoices");
        console.click_text(credential);
        console.click_text("Review");
        save(&mut console);
        console.wait_for_text("shown only now");
    }
    review(&mut console, "connection-sheet");
    let shown = console.evaluate("document.querySelector('#password code').textContent");
    let partner = Account {
        name: "acme".to_owned(),
        password: shown.as_str().unwrap().to_owned(),
        ..Account::new(&cluster)
    };
    let login = Login::new(&cluster, &partner, 0);
    assert!(login.clone().with_password().succeeds() && !login.succeeds());

    console.open("/console/accounts/acme");
    review(&mut console, "account-summary");
    console.click_text("Credentials");
    console.click_text("Add a key");
    console.pick_files("[data-choose]", &[&test_key(0).with_extension("pub")]);
    console.wait_until("document.querySelector('#key').value !== ''");
    console.click_text("Review");
    save_and_leave(&mut console);
    console.wait_for_text("Remove key");
    review(&mut console, "account");
    assert!(login.succeeds());
    console.click_text("Generate password");
    save(&mut console);
    console.wait_for_text("Changed the password");
    assert!(!login.clone().with_password().succeeds());

    console.open("/console/access?account=acme&operation=write&path=/outbox/order.csv");
    console.wait_for_text("No, this is denied");
    review(&mut console, "access-check");
    console.click_text("Why did this login fail?");
    console.wait_for_text("Last failure");
    review(&mut console, "failed-logins");

    console.open("/console/accounts");
    console.wait_for_text("Invited");
    console.click_text("Select all");
    review(&mut console, "accounts");
    console.click_text("Review");
    save_and_leave(&mut console);
    let enabled = cluster.api(0).get("/api/v1/accounts?enabled=true").assert_ok().json();
    assert_eq!(enabled["objects"], json!([]));
}
