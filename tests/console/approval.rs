//! A change request and its approval, in two browsers on two nodes.

use super::*;
use crate::support::{Account, Login, concurrent_guard};

#[test]
#[ignore = "full: starts Chromium"]
fn request_on_one_node_is_approved_on_another() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    for name in ["anna", "bert"] {
        create_on_socket(&cluster, name, "--role owner");
    }
    let handler = json!({"enabled": false, "action": {"type": "file"}});
    cluster.api(0).put("/api/v1/event-handlers/log", &handler).assert_ok();
    cluster
        .cli(0, &["settings", "set", "--approval", "true", "--wait"], b"")
        .assert_ok();
    let mut anna = Console::with_session(&cluster, 0, &Client::sign_in_as(&cluster, "anna"));
    anna.open("/console/partners/new");
    anna.fill("Name", "acme");
    anna.click_text("Generated password");
    anna.click_text("Review");
    anna.fill("Reason", HOSTILE);
    anna.assert_accessible();
    anna.screenshots("approval-request");
    anna.press("Enter", 13);
    anna.wait_for_text("Waiting for approval");
    let password = anna.evaluate("document.querySelector('dialog[open] code').innerText");
    anna.click_text("Done");
    anna.wait_for_text("You cannot approve your own request");
    cluster.api(1).get("/api/v1/accounts/acme").assert_problem(&[404]);

    let mut bert = Console::with_session(&cluster, 1, &Client::sign_in_as(&cluster, "bert"));
    bert.click_text("anna asks for approval");
    for text in [HOSTILE, "Permissions", "/partners/acme"] {
        bert.wait_for_text(text);
    }
    assert!(
        !bert
            .evaluate("document.body.innerHTML")
            .as_str()
            .unwrap()
            .contains(password.as_str().unwrap())
    );
    bert.assert_accessible();
    bert.screenshots("approval-review");
    bert.click_text("Approve and apply");
    bert.wait_for_text("Applied on 2 of 2 nodes");
    let account = Account {
        name: "acme".to_owned(),
        password: password.as_str().unwrap().to_owned(),
        ..Account::new(&cluster)
    };
    let file = account.write_local_file(&cluster, "file", b"content");
    Login::new(&cluster, &account, 1)
        .with_password()
        .sftp(&format!("put {} /inbox/a", file.display()))
        .assert_ok();
    anna.open("/console/changes");
    anna.wait_for_text("Approved by bert");

    // A button that has no review asks for the reason on a page of its own.
    anna.open("/console/handlers/log");
    anna.click_text("Enable");
    anna.fill("Reason", "needed");
    anna.click_text("Request approval");
    anna.wait_for_text("The change waits for approval");
    bert.open("/console/approvals");
    bert.assert_accessible();
    bert.click_text("Event-handler log");
    bert.fill("Comment", "not now");
    bert.click_text("Reject");
    bert.wait_for_text("The request is rejected");
    assert_eq!([anna.page_errors(), bert.page_errors()].concat(), [""; 0]);
}

#[test]
#[ignore = "full: slow"]
fn page_that_asks_for_a_reason_has_no_secret_of_the_form() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    for name in ["anna", "bert"] {
        create_on_socket(&cluster, name, "--role owner");
    }
    cluster
        .api(0)
        .put("/api/v1/partners/acme", &json!({"enabled": false}))
        .assert_ok();
    cluster
        .cli(0, &["settings", "set", "--approval", "true", "--wait"], b"")
        .assert_ok();

    let path = "/console/partners/acme/enabled";
    let anna = Client::sign_in_as(&cluster, "anna");
    let page = anna
        .post(path, &[("enabled", "true"), ("password", "a-sample-secret")])
        .text();
    assert!(!page.contains("a-sample-secret"), "{page}");

    let (_, rest) = page.split_once("name=\"carried_form\" value=\"").unwrap();
    let form = [
        ("carried_form", rest.split('"').next().unwrap()),
        ("change_reason", "needed"),
    ];
    assert!(Client::sign_in_as(&cluster, "bert").post(path, &form).status >= 400);
    assert_eq!(anna.post(path, &form).status, 303);
    assert!(cluster.api(0).get("/api/v1/change-requests").text().contains("needed"));
}
