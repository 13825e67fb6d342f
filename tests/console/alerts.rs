//! Stuck files on the overview, and their remedies.

use std::fs;

use regex::Regex;
use serde_json::json;

use super::transfers::{await_file, await_page};
use super::{Client, Console, HOSTILE};
use crate::support::{Account, Cluster, Login, concurrent_guard};

/// Creates a transfer that takes `PO-*` from the folder `in` of a new account, and delivers it to `out`.
fn create_route(cluster: &Cluster) -> Account {
    cluster
        .cli(0, &["settings", "set", "--alert-delay", "1s"], b"")
        .assert_ok();
    let account = Account::create(cluster);
    for folder in ["in", "out"] {
        fs::create_dir_all(account.home.join(folder)).unwrap();
    }

    let folder = |name: &str| format!("/{}/{name}", account.name);
    cluster.api(0).put("/api/v1/partners/acme", &json!({})).assert_ok();
    let transfer = json!({
        "partner": "acme",
        "source": { "storage": "files", "path": folder("in"), "stable_for": "0s", "include": ["PO-*"] },
        "destinations": [{ "storage": "files", "path": folder("out") }],
        "trigger": { "interval": "200ms" },
        "retry": { "max_attempts": 1 },
    });
    cluster
        .api(0)
        .put("/api/v1/transfers/orders?wait=enforced", &transfer)
        .assert_enforced();
    account
}

#[test]
#[ignore = "full: slow"]
fn overview_explains_a_failed_file_and_retries_it() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = create_route(&cluster);
    let name = format!("PO-{HOSTILE}");
    for folder in ["out", "in"] {
        fs::write(account.home.join(folder).join(&name), folder).unwrap();
    }

    let operator = Client::sign_in(&cluster, "operator");
    let viewer = Client::sign_in(&cluster, "viewer");
    let heading = "Files that could not be delivered";
    let overview = await_page(&operator, "/console", heading);
    assert!(overview.contains("Files are held up"), "{overview}");
    await_page(&operator, "/console/transfers/orders", "Try again now");
    let restricted = await_page(&viewer, "/console", heading);
    assert!(
        !restricted.contains("onerror") && !restricted.contains("/console/alerts/"),
        "{restricted}"
    );

    let field = Regex::new(r#"name="alerts" value="(\w+)""#).unwrap();
    let alert = field.captures(&overview).expect(&overview);
    let form = [("alerts", &alert[1]), ("back", "https://example.org/")];
    assert_eq!(viewer.post("/console/alerts/retry", &form).status, 403);

    let delivered = account.home.join("out").join(&name);
    fs::remove_file(&delivered).unwrap();
    let response = operator.post("/console/alerts/retry", &form);
    assert_eq!(response.header("location").unwrap(), "/console");
    await_file(&delivered, b"in");
    await_page(&operator, "/console", "Healthy, single node");
}

#[test]
#[ignore = "full: starts Chromium"]
fn stuck_file_is_renamed_from_the_overview() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = create_route(&cluster);
    let local = account.write_local_file(&cluster, "upload", b"order");
    Login::new(&cluster, &account, 0)
        .sftp(&format!("put {} in/Order.csv", local.display()))
        .assert_ok();

    let mut console = Console::sign_in(&cluster, "operator");
    console.wait_for_text("Files that no transfer takes");
    console.wait_for_text("PO-*");
    console.assert_accessible();
    console.screenshots("overview-stuck");

    console.click_text("Order.csv");
    console.wait_until("document.querySelector('h1 .badge')?.innerText === 'Needs attention'");
    console.wait_for_text("No transfer takes Order.csv");
    console.assert_accessible();

    console.open("/console");
    console.click_text("Rename the file");
    console.wait_until("location.hash === '#rename' && document.readyState === 'complete'");
    console.evaluate(
        "(() => {
            const input = document.querySelector('#rename');
            input.value = 'PO-1.csv';
            input.form.requestSubmit();
        })()",
    );

    await_file(&account.home.join("out/PO-1.csv"), b"order");
    console.wait_for_text("Healthy, single node");
}
