//! A job that an operator does without the documentation, by following visible labels.

use std::time::Duration;

use serde_json::json;

use super::Console;
use super::files::{await_text, zone_at};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually};

#[test]
#[ignore = "full: starts Chromium"]
fn find_why_a_file_of_yesterday_failed_and_send_it_again() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::empty();
    cluster.init();
    cluster.create_storage("files", "strict");
    cluster
        .cli(0, &["settings", "set", "--time-zone", &zone_at(12)], b"")
        .assert_ok();
    let sender = Account::create(&cluster);
    let bank = Account::create(&cluster);
    let spec = json!({
        "source": { "storage": "files", "stable_for": "5s", "path": format!("/{}", sender.name), "linger": "0s" },
        "destinations": [{ "storage": "files", "path": format!("/{}", bank.name) }],
        "after": "delete",
        "retry": { "max_attempts": 1 },
    });
    cluster
        .api(0)
        .put("/api/v1/transfers/to-bank?wait=enforced", &spec)
        .assert_ok();
    bank.write_file("payments.xml", b"in the way");
    let local = sender.write_local_file(&cluster, "upload", b"payments");
    Login::new(&cluster, &sender, 0)
        .sftp(&format!("put {} payments.xml", local.display()))
        .assert_ok();
    await_text(&cluster, 0, "files?state=failed", "payments.xml");
    cluster.nodes[0].stop();
    cluster.nodes[0].start_days_ahead(1);
    cluster.wait_ready(0);
    await_text(&cluster, 0, "transfers/to-bank/files", "payments.xml");

    let mut console = Console::sign_in(&cluster, "operator");
    console.find("nav a", "Files");
    console.click("[data-found]");
    console.wait_for_text("Any time");
    console.click_text("Yesterday");
    console.wait_until("location.search.includes('yesterday')");
    console.wait_for_text(&format!("{} → {}", sender.name, bank.name));
    console.assert_accessible();
    console.screenshots("files-yesterday");
    console.click_text("payments.xml");
    console.wait_until("document.querySelector('#cause')?.innerText.includes('exists')");
    console.assert_accessible();
    console.screenshots("file-failed");

    std::fs::remove_file(bank.home.join("payments.xml")).unwrap();
    console.click_text("Resend");
    console.wait_until("document.querySelector('dialog[open]')");
    console.click_text("Resend");
    eventually("the delivery", Duration::from_secs(60), || {
        bank.read_file("payments.xml")
            .filter(|content| content == b"payments")
            .ok_or_else(String::new)
    });

    // The transfer deletes its source, so nothing is left to send.
    console.wait_for_text("is sending payments.xml again");
    await_text(&cluster, 0, "events?type=transfer-completed", "payments.xml");
    let page = console.evaluate("location.pathname");
    console.open(page.as_str().unwrap());
    console.wait_for_text("no copy of the original remains");
    assert_eq!(console.evaluate("document.querySelectorAll('#resend').length"), 0);
}
