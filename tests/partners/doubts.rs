//! A default route holds what is doubtful, and tells a person.

use std::fs;
use std::io::Write;
use std::time::{Duration, SystemTime};

use argosy_remote::testing::sftp::Sshd;
use serde_json::json;

use super::archive::{await_output, json_of, run, start_with};
use super::our_side::{collect, login, upload};
use crate::support::administrator::Administrator;
use crate::support::{Cluster, concurrent_guard, eventually, limits};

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
    let export = cluster.path("export");
    let resume = format!("reput {} inbox/continued", export.display());
    fs::write(&export, content.replace('7', "8")).unwrap();
    login(&cluster, "acme").sftp(&resume).assert_failed();
    fs::write(&export, &content).unwrap();
    login(&cluster, "acme").sftp(&resume).assert_ok();
    run(&cluster, &format!("file release {released}")).assert_ok();

    assert_eq!(collect(&cluster, "erp", "acme/inbox/repeated"), "another export");
    assert!(collect(&cluster, "erp", "acme/inbox/continued") == content);
    let start = collect(&cluster, "erp", "acme/inbox/released");
    assert!(start.len() < content.len() && content.starts_with(&start));

    await_output(&cluster, "partner show acme", "its alert was dismissed", false);
}

#[test]
#[ignore = "full: slow"]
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
#[ignore = "full: slow"]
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

#[test]
fn repeated_payment_is_held_beside_its_original() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let await_hold = |is_held| await_output(&cluster, "alert list --partner acme", "payment.csv", is_held);

    upload(&cluster, "acme", "inbox/payment.csv", "payment 1");
    let original = id_of(&cluster, "payment.csv");
    upload(&cluster, "acme", "inbox/payment.csv", "payment 1");
    await_hold(true);
    let repeat = id_of(&cluster, "payment.csv");
    await_output(&cluster, &format!("file show {repeat}"), &original, true);

    // To skip the repeat archives it, from where it can still be sent.
    run(&cluster, &format!("file skip {repeat}")).assert_ok();
    await_hold(false);
    await_output(&cluster, "file archived --was refused", "payment.csv", true);
    login(&cluster, "acme").sftp("ls inbox/payment.csv").assert_failed();
    assert_eq!(collect(&cluster, "erp", "acme/inbox/payment.csv"), "payment 1");
    login(&cluster, "erp").sftp("ls acme/inbox/payment*").assert_failed();
    run(&cluster, &format!("file resend {repeat}")).assert_ok();
    assert_eq!(collect(&cluster, "erp", "acme/inbox/payment.csv"), "payment 1");

    // A held repeat does not keep the next payment out.
    upload(&cluster, "acme", "inbox/payment.csv", "payment 1");
    await_hold(true);
    upload(&cluster, "acme", "inbox/payment.csv", "payment 2");
    assert_eq!(collect(&cluster, "erp", "acme/inbox/payment.csv"), "payment 2");
    await_hold(false);

    let second = "transfer create second --from files:/partners/acme/inbox --to files:/elsewhere";
    let refusal = run(&cluster, second).assert_failed().combined();
    assert!(refusal.contains("would take the same files"), "{refusal}");
}

#[test]
#[ignore = "full: slow"]
fn sender_that_reuses_a_name_has_each_file_delivered_in_order() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);

    let mut commands = String::new();
    for number in 0..3 {
        let local = cluster.path(&format!("status-{number}"));
        fs::write(&local, format!("status {number}")).unwrap();
        commands += &format!("put {} inbox/status.csv\n", local.display());
    }
    login(&cluster, "acme").sftp(&commands).assert_ok();

    for (number, name) in ["status.csv", "status-1.csv", "status-2.csv"].iter().enumerate() {
        let path = format!("acme/inbox/{name}");
        eventually("the last file", limits::CLIENT, || {
            let listing = login(&cluster, "erp").sftp("ls acme/inbox").stdout;
            listing.contains("status-2.csv").then_some(()).ok_or(listing)
        });
        assert_eq!(collect(&cluster, "erp", &path), format!("status {number}"));
    }
}

#[test]
#[ignore = "full: slow"]
fn partner_cannot_collect_a_file_that_our_program_is_still_writing() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let acme = login(&cluster, "acme");
    acme.sftp("ls outbox").assert_ok();
    let create = |name: &str| {
        let mut file = fs::File::create(cluster.path(&format!("files/partners/acme/outbox/{name}"))).unwrap();
        file.write_all(b"first").unwrap();
        file
    };

    let mut file = create("open.csv");
    let local = cluster.path("download");
    acme.sftp(&format!("get outbox/open.csv {}", local.display()))
        .assert_failed();
    acme.sftp("rm outbox/open.csv").assert_failed();
    file.write_all(b" and last").unwrap();
    drop(file);
    assert_eq!(collect(&cluster, "acme", "outbox/open.csv"), "first and last");

    // A program that has opened it under another name stands for one on another machine, which no node can see.
    drop(create("stalled.csv"));
    let link = cluster.path("files/link");
    fs::hard_link(cluster.path("files/partners/acme/outbox/stalled.csv"), &link).unwrap();
    let mut file = fs::File::options().append(true).open(&link).unwrap();
    fs::remove_file(link).unwrap();
    assert_eq!(collect(&cluster, "acme", "outbox/stalled.csv"), "first");

    file.write_all(b" and last").unwrap();
    await_output(&cluster, "alert list --partner acme", "stalled.csv", true);
}

#[test]
#[ignore = "full: slow"]
fn files_that_wait_under_one_name_leave_in_order_and_only_a_retry_is_held() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    run(&cluster, "transfer pause acme-in").assert_ok();
    for content in ["up", "down", "down", "up"] {
        upload(&cluster, "acme", "inbox/status.csv", content);
    }
    run(&cluster, "transfer resume acme-in").assert_ok();

    await_output(&cluster, "alert list --partner acme", "same content", true);
    let delivered = eventually("three deliveries", limits::CLIENT, || {
        let files = fs::read_dir(cluster.path("files/erp/acme/inbox")).map_err(|error| error.to_string())?;
        let files = files
            .flatten()
            .filter(|file| file.file_name().as_encoded_bytes().starts_with(b"status"));
        let mut files = Vec::from_iter(files);
        files.sort_by_key(|file| file.metadata().unwrap().created().unwrap());
        let contents = Vec::from_iter(files.iter().map(|file| fs::read_to_string(file.path()).unwrap()));
        if contents.len() == 3 {
            Ok(contents)
        } else {
            Err(format!("{contents:?}"))
        }
    });
    assert_eq!(delivered, ["up", "down", "up"]);
}

#[test]
#[ignore = "full: slow"]
fn pulled_file_is_not_delivered_again_for_a_new_time_or_by_a_new_transfer() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let server = Sshd::start();
    let statement = server.home().join("statements/monday.csv");
    fs::create_dir(statement.parent().unwrap()).unwrap();
    fs::write(&statement, "monday").unwrap();

    let create = format!(
        "partner create bank --server-url sftp://{}@{} --server-password-file - --host-key {} --direction in \
         --pull-from statements --our-account erp --wait",
        Sshd::USER,
        server.address,
        server.fingerprint("ed25519"),
    );
    let arguments = Vec::from_iter(create.split_whitespace());
    cluster.cli(0, &arguments, Sshd::PASSWORD.as_bytes()).assert_ok();

    let api = cluster.api(0);
    let transfers = api.get("/api/v1/transfers?partner=bank").assert_ok().json();
    let pull = transfers["objects"][0]["name"].as_str().unwrap();
    let path = format!("/api/v1/transfers/{pull}?wait=enforced");
    let mut spec = transfers["objects"][0]["spec"].clone();
    spec["source"]["stable_for"] = json!("0s");
    spec["trigger"] = json!({"interval": "1s"});
    api.put(&path, &spec).assert_ok();
    assert_eq!(collect(&cluster, "erp", "bank/inbox/monday.csv"), "monday");

    let file = fs::File::options().write(true).open(&statement).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_secs(60)).unwrap();
    fs::write(statement.with_file_name("tuesday.csv"), "tuesday").unwrap();
    assert_eq!(collect(&cluster, "erp", "bank/inbox/tuesday.csv"), "tuesday");

    api.delete(&path).assert_ok();
    api.put(&path, &spec).assert_ok();
    await_output(
        &cluster,
        &format!("transfer status {pull} -o json"),
        "\"held\": 2",
        true,
    );
    login(&cluster, "erp").sftp("ls bank/inbox/*.csv").assert_failed();
}
