//! Compares what pages say and offer with what has happened and what works.

use std::fs;

use argosy_remote::testing::sftp::Sshd;
use serde_json::{Value, json};

use super::transfers::{await_file, await_page};
use super::{Client, Console, PASSWORD, create_on_socket};
use crate::support::administrator::words;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits};

#[track_caller]
fn run(cluster: &Cluster, line: &str) -> String {
    cluster.cli(0, &words(line), b"").assert_ok().stdout
}

#[track_caller]
fn put(cluster: &Cluster, object: &str, spec: Value) {
    cluster
        .api(0)
        .put(&format!("/api/v1/{object}?wait=enforced"), &spec)
        .assert_enforced();
}

/// Waits until the only tracked file satisfies `condition`, and returns it.
#[track_caller]
fn await_tracked(cluster: &Cluster, condition: impl Fn(&Value) -> bool) -> Value {
    eventually("the state of the file", limits::LINE, || {
        let file = cluster.api(0).get("/api/v1/files").json()["files"][0].take();
        if condition(&file) {
            Ok(file)
        } else {
            Err(file.to_string())
        }
    })
}

/// Creates the transfer `pay` from the folder `in` of a new account to the partner `bank`, which owns `server`.
fn route_to_bank(cluster: &Cluster, server: &Sshd, require_release: bool) -> Account {
    run(cluster, "settings set --alert-delay 1s");
    let account = Account::create(cluster);
    fs::create_dir_all(account.home.join("in")).unwrap();

    put(cluster, "partners/bank", json!({}));
    let storage = json!({
        "type": "sftp", "host": "127.0.0.1", "port": server.address.port(), "partner": "bank",
        "username": Sshd::USER, "password": Sshd::PASSWORD, "host_keys": [server.fingerprint("ed25519")],
    });
    put(cluster, "storages/bank", storage);
    let transfer = json!({
        "partner": "bank", "after": "archive", "require_release": require_release, "retry": {"max_attempts": 1},
        "source": {"storage": "files", "path": format!("/{}/in", account.name), "stable_for": "0s", "linger": "0s"},
        "destinations": [{"storage": "bank", "path": "/"}],
    });
    put(cluster, "transfers/pay", transfer);

    let file = account.write_local_file(cluster, "payment", b"payment");
    Login::new(cluster, &account, 0)
        .sftp(&format!("put {} in/payment", file.display()))
        .assert_ok();
    account
}

#[test]
#[ignore = "full: slow"]
fn resend_that_is_given_up_leaves_the_first_delivery_and_names_who_decided() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    route_to_bank(&cluster, &server, false);
    let first = await_tracked(&cluster, |file| {
        file["state"] == "delivered" && file.to_string().contains("archived")
    });
    let id = first["id"].as_str().unwrap();

    run(&cluster, &format!("file resend {id}"));
    await_tracked(&cluster, |file| file["state"] == "failed");
    run(&cluster, &format!("file skip {id}"));

    let file = await_tracked(&cluster, |file| file["state"] == "delivered");
    assert_eq!(
        file["deliveries"][0]["changed_at"],
        first["deliveries"][0]["changed_at"]
    );
    let page = await_page(
        &Client::sign_in(&cluster, "auditor"),
        &format!("/console/files/{id}"),
        "decided by ",
    );
    assert!(page.contains("Resend given up") && !page.contains("Resent "), "{page}");
}

#[test]
#[ignore = "full: slow"]
fn payment_is_released_by_another_person_and_then_waits_for_the_bank() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    let account = route_to_bank(&cluster, &server, true);
    let id = await_tracked(&cluster, |file| file["deliveries"][0]["awaits_release"] == true)["id"].take();
    let page = format!("/console/files/{}", id.as_str().unwrap());

    create_on_socket(&cluster, &account.name, "--role operator");
    let sender = Client::sign_in_as(&cluster, &account.name);
    let other = Client::sign_in(&cluster, "operator");
    let queue = "/console/files?transfer=pay&of=transfer&queue=held";
    for path in [
        &page,
        "/console",
        "/console/transfers/pay",
        "/console/partners/bank",
        queue,
    ] {
        await_page(&other, path, ">Release</button>");
        let own = await_page(&sender, path, "Another administrator must release");
        assert!(!own.contains(">Release</button>"), "{own}");
    }
    await_page(&other, "/console/transfers/pay", "Each file is held until");
    await_page(&other, "/console/partners/bank", "eld for release");

    // The bank no longer accepts our password.
    let wrong = ["storage", "set", "bank", "--password-file", "-"];
    cluster.cli(0, &wrong, b"wrong").assert_ok();
    run(&cluster, &format!("file release {}", id.as_str().unwrap()));
    await_tracked(&cluster, |file| {
        let is_released = file["deliveries"][0]["awaits_release"].is_null();
        assert!(!is_released || file["explanation"]["cause"] != "held", "{file}");
        file["explanation"]["cause"] == "login-refused"
    });

    let alert = await_tracked(&cluster, |file| file["explanation"]["alert"].is_string())["explanation"]["alert"].take();
    let retry = || {
        let response = other.post("/console/alerts/retry", &[("alerts", alert.as_str().unwrap())]);
        format!("{:?} {}", response.header("set-cookie"), response.text())
    };
    let connections = server.connections();
    assert!(!retry().contains("owner"));
    assert!(server.connections() > connections);
    assert!(retry().contains("owner"));

    let owner = Client::sign_in(&cluster, "owner");
    let form = "/console/server-password/storage/bank";
    await_page(&owner, &page, form);
    assert_eq!(
        await_page(&owner, form, "New password of")
            .matches("<input id=\"password")
            .count(),
        1
    );

    let revision = cluster.api(0).get("/api/v1/storages/bank").json()["revision"].to_string();
    let mut fields = vec![("password", Sshd::PASSWORD), ("revision", &revision)];
    let review = owner.post(form, &fields).text();
    let confirmation = review.split_once("name=\"confirm\" value=\"").expect(&review).1;
    fields.push(("confirm", confirmation.split('"').next().unwrap()));
    owner.post(form, &fields).assert_ok();
    await_file(&server.home().join("payment"), b"payment");
}

#[test]
#[ignore = "full: slow"]
fn evidence_covers_administrators_and_names_a_missing_node() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    account.write_file("report.csv", b"12345");
    create_on_socket(&cluster, "dana", "--role owner --file-content true");
    let dana = Client::sign_in_as(&cluster, "dana");

    let copy = cluster.path("report.csv");
    run(
        &cluster,
        &format!("file download files:/{}/report.csv {}", account.name, copy.display()),
    );
    assert!(
        run(&cluster, "report access --csv").contains(r#""administrator dana","","list, read, write, delete, rename""#)
    );
    eventually("the download is in the volume", limits::LINE, || {
        let volume = run(&cluster, "report volume --since today --csv").replace('"', "");
        let is_counted = |row: &str| row.starts_with("administrator:") && row.contains(",1,5,");
        volume.lines().any(is_counted).then_some(()).ok_or(volume)
    });
    assert!(
        dana.get("/console/activity")
            .text()
            .contains("admin-file-downloaded%2C")
    );

    // A session that outlasts a restart is no new sign-in.
    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    dana.get("/console").assert_ok();
    let logins = run(&cluster, "events search -o json --type admin-login --actor dana");
    assert_eq!(logins.matches("admin-login").count(), 1, "{logins}");

    cluster.nodes[2].kill();
    await_page(
        &dana,
        "/console/activity/export",
        &format!("# Gap: events of {}", cluster.nodes[2].name),
    );
    let page = await_page(&dana, "/console/cluster", "Start the node and check its peer port");
    assert!(!page.contains(&format!("Demote {}", cluster.nodes[2].name)), "{page}");
}

#[test]
#[ignore = "full: slow"]
fn join_token_is_shown_while_it_waits_for_approval() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    for name in ["anna", "bert"] {
        create_on_socket(&cluster, name, "--role owner");
    }
    run(&cluster, "settings set --approval true --wait");

    let anna = Client::sign_in_as(&cluster, "anna");
    let page = anna
        .post("/console/cluster/add", &[("change_reason", "a fourth site")])
        .text();
    assert!(page.contains("once another administrator has approved"), "{page}");

    let request = cluster.api(0).get("/api/v1/change-requests").json().to_string();
    assert!(
        request.contains("a fourth site") && page.contains("Paste this token"),
        "{request}"
    );
}

#[test]
#[ignore = "full: slow"]
fn forms_and_reviews_use_the_zone_of_the_cluster() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    put(&cluster, "partners/acme", json!({}));
    put(
        &cluster,
        "expected-files/orders",
        json!({"account": account.name, "cron": "0 6 * * *"}),
    );

    let review = cluster
        .cli(0, &words("settings set --time-zone America/Panama --dry-run"), b"")
        .combined();
    assert!(review.contains("due at 11:00 UTC instead of 06:00 UTC"), "{review}");

    run(&cluster, "settings set --time-zone Australia/Brisbane --wait");
    let owner = Client::sign_in(&cluster, "owner");
    await_page(&owner, "/console/partners/acme", "Until (Australia/Brisbane)");
    owner.post("/console/partners/acme/pause", &[("until", "2090-01-02T09:00")]);
    let partner = cluster.api(0).get("/api/v1/partners/acme").text();
    assert!(partner.contains("2090-01-01T23:00:00"), "{partner}");
}

#[test]
#[ignore = "full: starts Chromium"]
fn browser_in_another_zone_shows_the_days_that_the_filters_count() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut console = Console::sign_in(&cluster, "owner");

    // At any moment, one of these zones is on another day than UTC.
    for zone in ["Pacific/Kiritimati", "Pacific/Pago_Pago"] {
        console.command("Emulation.setTimezoneOverride", json!({"timezoneId": zone}));
        console.open("/console/activity?since=7d&routine=1");
        console.wait_for_text("Times in UTC");
        console.wait_until(
            "[...document.querySelectorAll('.event time')].some((time) => \
                /^(Today|Yesterday) /.test(time.innerText) && time.innerText.endsWith(time.dateTime.slice(11, 16)))",
        );
    }

    run(&cluster, "settings set --time-zone Australia/Brisbane --wait");
    let account = Account::create(&cluster);
    console.open(&format!("/console/resources/accounts/{}", account.name));
    console.wait_until("document.readyState === 'complete'");
    console.evaluate(
        "(() => { const field = document.querySelector('[name$=\"expires_at\"]'); field.value = '2090-01-02T00:00'; \
            field.dispatchEvent(new Event('input', { bubbles: true })); })()",
    );
    console.click_text("Review and save");
    console.wait_for_text("until 2090-01-01 14:00:00 UTC");
}

#[test]
#[ignore = "full: starts Chromium"]
fn setup_and_wizard_say_what_they_have_done() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::empty();
    cluster.init();
    create_on_socket(&cluster, "anna", "--role owner");
    let mut console = Console::with_session(&cluster, 0, &Client::sign_in_as(&cluster, "anna"));

    console.open("/console/setup");
    console.fill("Folder for the files", &cluster.path("missing").display().to_string());
    console.click_text("Create storage");
    console.wait_until("document.querySelector('#root:invalid, #root[aria-invalid]')");
    console.screenshots("setup-missing-folder");
    cluster.api(0).get("/api/v1/storages/files").assert_problem(&[404]);

    fs::create_dir(cluster.path("files")).unwrap();
    put(&cluster, "storages/files", json!({"root": cluster.path("files")}));
    run(&cluster, "partner create bank --login password");
    console.open("/console/partners/new?partner=bank");
    console.fill("Name", "payments");
    console.click_text("Generated password");
    console.click_text("An account of ours");
    console.fill("Our account", "erp");
    console.fill("Password", PASSWORD);
    console.click_text("Hold each file for release");
    console.screenshots("wizard-release");
    console.click_text("Review");
    console.wait_for_text("is held until an administrator releases it");
    console.click_text("Save");
    console.wait_until("document.querySelector('#password-user')?.innerText.includes('bank-payments')");
    console.screenshots("route-password");
    let transfer = cluster.api(0).get("/api/v1/transfers/bank-payments-out").json();
    assert_eq!(transfer["spec"]["require_release"], true);

    // No button collapses on a phone.
    console.open("/console/doctor");
    console.screenshots("doctor-findings");
    console.set_viewport(390, 800, false);
    console.wait_until("[...document.querySelectorAll('#findings .button')].every((one) => one.scrollWidth <= one.clientWidth && one.clientHeight < 50)");
}

#[test]
#[ignore = "full: slow"]
fn service_does_not_move_to_a_port_that_another_program_has() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    put(&cluster, "services/web", json!({"type": "http", "port": 18080}));

    let line = "service set web --port 18081 --wait";
    for (node, name) in cluster.nodes.iter().zip(["n1", "n2"]) {
        let _other = std::net::TcpListener::bind(node.socket_addr(18081)).unwrap();
        let refusal = cluster.cli(0, &words(line), b"").assert_failed().combined();
        let expected = format!("is in use by another program on {name}");
        assert!(refusal.contains(&expected), "{refusal}");
    }

    run(&cluster, line);
}
