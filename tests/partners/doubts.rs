//! A default route holds what is doubtful, and tells a person.

use std::fs;

use serde_json::json;

use super::archive::{await_output, json_of, run, start_with};
use super::our_side::{collect, login, upload};
use crate::support::administrator::Administrator;
use crate::support::{Cluster, concurrent_guard};

/// Starts an upload as `acme` with OpenSSH's client, and presses Ctrl-C.
fn cancel_upload(cluster: &Cluster, content: &str, path: &str) {
    let local = cluster.path("export");
    fs::write(&local, content).unwrap();

    let login = login(cluster, "acme");
    let mut arguments = login.arguments("sftp");
    arguments.push(login.destination());
    let arguments = json!({"arguments": arguments, "local": local, "path": path});
    login.python("cancelled_put.py", arguments).assert_ok();
}

fn id_of(cluster: &Cluster, name: &str) -> String {
    await_output(cluster, "file list", name, true);
    let list = json_of(cluster, &format!("file list --name {name}"));
    list["files"][0]["id"].as_str().unwrap().to_owned()
}

#[test]
fn cancelled_upload_is_held_until_its_sender_or_an_operator_decides() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    run(&cluster, "settings set --alert-delay 1s --wait").assert_ok();

    let content = "0123456789".repeat(640_000);
    let names = ["repeated", "continued", "released"];
    for name in names {
        cancel_upload(&cluster, &content, &format!("inbox/{name}"));
    }

    await_output(&cluster, "alert list", "3 files", true);
    let released = id_of(&cluster, "released");
    await_output(&cluster, &format!("file show {released}"), "cancelled upload", true);
    let delivered = login(&cluster, "erp").sftp("ls acme/inbox").assert_ok().stdout;
    assert!(!names.iter().any(|name| delivered.contains(name)), "{delivered}");

    run(&cluster, "alert dismiss --partner acme --cause held").assert_ok();
    await_output(&cluster, "partner show acme", "its alert was dismissed", true);

    upload(&cluster, "acme", "inbox/repeated", "another export");
    let resume = format!("reput {} inbox/continued", cluster.path("export").display());
    login(&cluster, "acme").sftp(&resume).assert_failed();
    upload(&cluster, "acme", "inbox/continued", &content);
    run(&cluster, &format!("file release {released}")).assert_ok();

    assert_eq!(collect(&cluster, "erp", "acme/inbox/repeated"), "another export");
    assert!(collect(&cluster, "erp", "acme/inbox/continued") == content);
    let start = collect(&cluster, "erp", "acme/inbox/released");
    assert!(start.len() < content.len() && content.starts_with(&start));

    await_output(&cluster, "partner show acme", "its alert was dismissed", false);
}

#[test]
fn operator_cannot_release_a_payment_that_they_have_resent() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["bank"]);
    let [ann, bob] = ["ann", "bob"].map(|name| Administrator::create(&cluster, name, "--role operator"));

    let transfers = cluster.api(0).get("/api/v1/transfers?partner=bank").assert_ok().json();
    let mut transfers = transfers["objects"].as_array().unwrap().iter();
    let outgoing = transfers.find(|transfer| transfer["spec"]["source"]["path"] == "/erp/bank/outbox");
    let outgoing = outgoing.unwrap()["name"].as_str().unwrap();
    run(
        &cluster,
        &format!("transfer set {outgoing} --require-release true --wait"),
    )
    .assert_ok();

    upload(&cluster, "erp", "bank/outbox/payment.xml", "payment");
    let id = id_of(&cluster, "payment.xml");
    let await_hold = || {
        await_output(
            &cluster,
            &format!("transfer status {outgoing} -o json"),
            "\"held\": 1",
            true,
        )
    };
    let release = format!("file release {id}");

    // A skipped file that is resent leaves the outbox, so that its name is free again.
    await_hold();
    ann.run(&format!("file skip {id}"));
    await_output(&cluster, &format!("file show {id}"), "skipped", true);

    for (asking, other) in [(&ann, &bob), (&bob, &ann)] {
        asking.run(&format!("file resend {id}"));
        await_hold();
        asking.assert_refused(&release, "sender");
        other.run(&release);

        assert_eq!(collect(&cluster, "bank", "outbox/payment.xml"), "payment");
        await_output(&cluster, "file archived --was delivered", "payment.xml", true);
        await_output(&cluster, &format!("file show {id}"), "collected", true);
    }
    login(&cluster, "erp")
        .sftp("ls bank/outbox/payment.xml")
        .assert_failed();
}

#[test]
fn temporary_name_that_our_account_leaves_in_an_outbox_is_reported() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    run(&cluster, "settings set --alert-delay 1s --wait").assert_ok();

    for name in [".~lock.prices.csv#", "invoice.csv.filepart", "prices.csv"] {
        upload(&cluster, "erp", &format!("'acme/outbox/{name}'"), name);
    }
    assert_eq!(collect(&cluster, "acme", "outbox/prices.csv"), "prices.csv");
    assert!(
        !login(&cluster, "acme")
            .sftp("ls -a outbox")
            .assert_ok()
            .stdout
            .contains("lock")
    );

    let alerts = await_output(&cluster, "alert list --partner acme", "invoice.csv.filepart", true);
    assert!(!alerts.contains("lock"), "{alerts}");
}
