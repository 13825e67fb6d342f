//! Mailing a report, by following only visible labels.

use serde_json::json;

use super::Console;
use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::{Account, Cluster, Login, concurrent_guard};

#[test]
#[ignore = "full: needs Chromium"]
fn monthly_report_is_mailed_now() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let arguments = json!({"folder": cluster.path(""), "signing_secret": "whsec_AAAA", "password": "unused"});
    let mut servers = BackgroundClient::start(python_command("notification_servers.py", &arguments.to_string()));
    let port = servers.expect("ports")["ports"]["none"].take();
    let account = Account::create(&cluster);
    Login::new(&cluster, &account, 0)
        .python("upload_names.py", json!({"names": ["a.csv"]}))
        .assert_ok();

    let mut console = Console::sign_in(&cluster, "owner");
    console.wait_for_text("Arrived today");
    console.click_text("Reports");
    console.wait_for_text("Received size");
    console.wait_until("!!document.querySelector('.chart .bar')");
    console.assert_accessible();
    console.screenshots("report");
    console.click_text("Mail this report");
    console.wait_for_text("Add a mail server");
    let line =
        format!("settings smtp-server create mail --host localhost --port {port} --from a@example.org --security none");
    cluster.cli(0, &Vec::from_iter(line.split(' ')), b"").assert_ok();
    console.click_text("Volume and failures by partner");
    console.wait_for_text("Received size");
    console.click_text("Mail this report");

    console.fill("Send to", "audit@example.org");
    console.click_text("Send every month");
    console.click_text("Save");
    console.find("main .list a", "monthly-volume");
    console.assert_accessible();
    console.fill("Send to", "audit@example.org");
    console.click_text("Send now");
    console.wait_for_text("Sent the report to audit@example.org");
    let message = servers.expect("recipients");
    assert_eq!(message["recipients"], json!(["audit@example.org"]));
    assert!(message["body"].as_str().unwrap().contains("Received: 1"), "{message}");
}
