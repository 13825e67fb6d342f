//! The questions of an operator on duty, after the node that handled the files has been destroyed.

use std::time::Duration;

use argosy_model::clock::Clock;
use serde_json::Value;

use super::*;
use crate::support::{Account, Login, concurrent_guard, eventually};

const TIMEOUT: Duration = Duration::from_secs(90);

#[track_caller]
pub(super) fn await_text(cluster: &Cluster, node: usize, path: &str, text: &str) {
    eventually(&format!("{path} has {text}"), TIMEOUT, || {
        let found = cluster.api(node).get(&format!("/api/v1/{path}")).text();
        found.contains(text).then_some(()).ok_or(found)
    });
}

/// Returns a time zone in which it is now between `hour` and the next.
pub(super) fn zone_at(hour: i64) -> String {
    let offset = (hour - Clock::system().now().0 / 3_600_000 + 12).rem_euclid(24) - 12;
    format!("Etc/GMT{:+}", -offset)
}

#[test]
#[ignore = "full: starts Chromium"]
fn each_question_takes_two_clicks() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::empty();
    cluster.init();
    cluster.create_storage("files", "strict");
    let put = |cluster: &Cluster, object: &str, spec: Value| {
        drop(
            cluster
                .api(0)
                .put(&format!("/api/v1/{object}?wait=enforced"), &spec)
                .assert_ok(),
        )
    };
    cluster
        .cli(0, &["settings", "set", "--time-zone", &zone_at(12)], b"")
        .assert_ok();
    let acme = Account::create(&cluster);
    let other = Account::create(&cluster);
    let folder = |path: &str| json!({"storage": "files", "path": format!("/{}/{path}", other.name)});
    let source = json!({"storage": "files", "path": format!("/{}", acme.name), "linger": "0s"});
    put(
        &cluster,
        "transfers/orders",
        json!({"source": source, "destinations": [folder("erp")], "after": "archive", "archive": folder("archive"), "retry": {"max_attempts": 1}}),
    );
    let upload = |cluster: &Cluster, account: &Account, name: &str| {
        let local = account.write_local_file(cluster, "upload", name.as_bytes());
        Login::new(cluster, account, 0)
            .sftp(&format!("put {} {name}", local.display()))
            .assert_ok();
    };
    upload(&cluster, &acme, "yesterday.csv");
    await_text(&cluster, 0, "files", "archived");
    cluster.join();
    cluster.join();
    cluster.wait_voters(3);
    cluster.nodes.iter().for_each(|node| node.stop());
    cluster.nodes.iter().for_each(|node| node.start_days_ahead(1));
    (0..3).for_each(|node| cluster.wait_ready(node));
    cluster.leader(0);

    other.write_file("erp/blocked.csv", b"in the way");
    for (account, name) in [(&acme, "today.csv"), (&acme, "blocked.csv"), (&other, "unrelated.csv")] {
        upload(&cluster, account, name);
    }
    put(
        &cluster,
        "expected-files/prices",
        json!({"account": acme.name, "include": ["prices*"], "cron": "*/5 * * * * *"}),
    );
    put(
        &cluster,
        "expected-files/daily",
        json!({"account": acme.name, "include": ["today*"], "cron": "0 18 * * *"}),
    );
    for (path, text) in [
        ("files?name=today", "archived"),
        ("files?name=blocked", "failed"),
        ("files", "unrelated"),
        ("deadlines", "missed"),
        ("deadlines", "on-time"),
    ] {
        await_text(&cluster, 1, path, text);
    }
    let destroyed = cluster.nodes.remove(0);
    destroyed.kill();
    std::fs::remove_dir_all(&destroyed.data_dir).unwrap();
    await_text(&cluster, 0, "alerts?state=open", "blocked.csv");

    let mut console = Console::sign_in(&cluster, "operator");
    console.wait_for_text("Files that could not be delivered");
    console.wait_for_text("Late files");
    console.assert_accessible();
    console.screenshots("today");
    console.click_text("Arrived today");
    console.wait_for_text("unrelated.csv");
    console.click_text("More filters");
    console.fill("Account", &acme.name);
    console.click_text("Apply");
    console.wait_until("location.search.includes('account=')");
    console.wait_for_text(&format!("{} → {}", acme.name, other.name));
    assert_eq!(
        console.evaluate("[...document.querySelectorAll('.file-name a')].map((one) => one.innerText)"),
        json!(["blocked.csv", "today.csv"])
    );
    console.assert_accessible();

    console.open("/console");
    console.click_text("Late today");
    console.wait_for_text("Expect a file");
    console.wait_until("/prices[^]*Missed/.test(document.querySelector('tbody tr').innerText)");

    console.open("/console");
    console.click_text("Failed today");
    console.wait_until(
        "/blocked.csv[^]*Failed[^]*(exists|not be delivered)/.test(document.querySelector('tbody')?.innerText)",
    );

    std::fs::remove_file(other.home.join("erp/yesterday.csv")).unwrap();
    console.open("/console");
    console.fill("File name or tracking ID", "YESTERDAY");
    console.evaluate("document.activeElement.form.requestSubmit()");
    console.wait_for_text("Name: YESTERDAY");
    console.click_text("yesterday.csv");
    console.click_text("Resend");
    console.wait_until("document.querySelector('dialog[open]')");
    console.click_text("Resend");
    console.wait_for_text("is sending yesterday.csv again");
    eventually("the second delivery", TIMEOUT, || {
        other
            .read_file("erp/yesterday.csv")
            .filter(|content| content == b"yesterday.csv")
            .ok_or_else(String::new)
    });

    console.open(&format!("/console/accounts/{}", acme.name));
    for text in ["Takes its files", "On time"] {
        console.wait_for_text(text);
    }
    console.click(".tabs a[href^='/console/files']");
    console.wait_for_text("today.csv");
}
