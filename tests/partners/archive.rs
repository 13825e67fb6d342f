//! What the archive does for partners as `partner create` makes them.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use argosy_remote::testing::sftp::Sshd;
use serde_json::{Value, json};

use super::our_side::{collect, login, upload};
use crate::support::account::test_key;
use crate::support::administrator::{Administrator, words};
use crate::support::process::CommandOutput;
use crate::support::tmpfs::Tmpfs;
use crate::support::{Cluster, concurrent_guard, eventually, limits};

pub(super) fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    cluster.cli(0, &words(line), b"")
}

#[track_caller]
pub(super) fn json_of(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&run(cluster, &format!("{line} -o json")).assert_ok().stdout).unwrap()
}

/// Waits until the output of `line` has `text`, or until it has not.
#[track_caller]
pub(super) fn await_output(cluster: &Cluster, line: &str, text: &str, is_expected: bool) -> String {
    eventually(&format!("`{line}` has {text}: {is_expected}"), limits::START, || {
        let output = run(cluster, line).combined();
        if output.contains(text) == is_expected {
            Ok(output)
        } else {
            Err(output)
        }
    })
}

/// Returns the name and the reason of each archived file that `filter` selects, sorted.
#[track_caller]
fn archived(cluster: &Cluster, filter: &str) -> Vec<String> {
    let list = json_of(cluster, &format!("file archived {filter}"));
    let describe = |file: &Value| {
        let name = file["original"]["path"].as_str().unwrap().rsplit('/').next().unwrap();
        format!("{name} {}", file["reason"].as_str().unwrap())
    };

    let mut files = Vec::from_iter(list["files"].as_array().unwrap().iter().map(describe));
    files.sort();
    files
}

#[track_caller]
fn await_archived(cluster: &Cluster, filter: &str, expected: &[&str]) {
    eventually("the files in the archive", limits::START, || {
        let found = archived(cluster, filter);
        if found == expected {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
}

/// Starts a node with `partners`, who log in and whose files our account `erp` exchanges.
pub(super) fn start_with(partners: &[&str]) -> Cluster {
    let cluster = Cluster::start(1);
    let key = test_key(0).with_extension("pub");
    let key = key.display();
    for (index, name) in partners.iter().enumerate() {
        let our_key = if index == 0 {
            format!("--our-key-file {key}")
        } else {
            String::new()
        };
        let create = format!("partner create {name} --key-file {key} --our-account erp {our_key} --wait");
        run(&cluster, &create).assert_ok();
    }
    cluster
}

#[track_caller]
fn await_file(cluster: &Cluster, account: &str, path: &str) {
    eventually(&format!("{account} finds {path}"), limits::START, || {
        let output = login(cluster, account).sftp(&format!("ls {path}"));
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
}

#[test]
#[ignore = "full: slow"]
fn file_that_a_partner_removes_unread_raises_an_alert_and_comes_back() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);

    for name in ["read.csv", "unread.csv"] {
        upload(&cluster, "erp", &format!("acme/outbox/{name}"), name);
        await_file(&cluster, "acme", &format!("outbox/{name}"));
    }
    let local = cluster.path("got");
    let script = format!("get outbox/read.csv {}\nrm outbox/*", local.display());
    login(&cluster, "acme").sftp(&script).assert_ok();

    // The archive has the collected file already, as the transfer took it.
    let expected = ["read.csv delivered", "unread.csv delivered", "unread.csv unread"];
    await_archived(&cluster, "--partner acme", &expected);

    let alerts = await_output(&cluster, "alert list", "unread.csv", true);
    assert!(!alerts.contains("/read.csv"), "{alerts}");
    let remedy = alerts.split("argosy file restore ").nth(1).expect(&alerts);
    let remedy = remedy.lines().next().unwrap().trim_end_matches(['`', '.']);
    run(&cluster, &format!("file restore {remedy}")).assert_ok();

    await_output(&cluster, "alert list", "unread.csv", false);
    assert_eq!(collect(&cluster, "acme", "outbox/unread.csv"), "unread.csv");
}

#[test]
#[ignore = "full: slow"]
fn orders_of_a_period_are_resent_without_the_invoices() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme", "bolt"]);

    for partner in ["acme", "bolt"] {
        upload(&cluster, partner, "inbox/order.csv", partner);
        upload(&cluster, "erp", &format!("{partner}/outbox/invoice.csv"), "invoice");
        assert_eq!(collect(&cluster, "erp", &format!("{partner}/inbox/order.csv")), partner);
        assert_eq!(collect(&cluster, partner, "outbox/invoice.csv"), "invoice");
    }
    let orders = "--name order.csv --was delivered";
    await_archived(&cluster, orders, &["order.csv delivered", "order.csv delivered"]);

    let list = await_output(&cluster, "file list --direction out --csv", "bolt", true);
    assert_eq!(list.matches("invoice.csv").count(), 2, "{list}");
    assert!(!list.contains("order.csv"), "{list}");

    // A restored order would reach the ERP a second time.
    let restore = "file restore --partner acme --name order.csv --was delivered";
    assert!(run(&cluster, restore).assert_failed().combined().contains("deliver"));

    run(&cluster, &format!("{restore} --deliver")).assert_ok();
    assert_eq!(collect(&cluster, "erp", "acme/inbox/order.csv"), "acme");
    let list = run(&cluster, "file list --partner acme --name order.csv --csv")
        .assert_ok()
        .stdout;
    assert_eq!(
        list.matches("order.csv").count(),
        1,
        "it is still the same file: {list}"
    );

    run(&cluster, "file resend --direction in --since 1h").assert_ok();
    for partner in ["acme", "bolt"] {
        assert_eq!(collect(&cluster, "erp", &format!("{partner}/inbox/order.csv")), partner);
        assert!(
            !login(&cluster, partner)
                .sftp("ls outbox")
                .assert_ok()
                .stdout
                .contains("invoice")
        );
    }
}

#[test]
#[ignore = "full: slow"]
fn legal_hold_prevents_an_erasure_a_move_and_a_deletion() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme", "bolt", "long"]);
    for partner in ["acme", "bolt", "long"] {
        upload(&cluster, partner, &format!("inbox/{partner}.csv"), partner);
    }
    let all = ["acme.csv delivered", "bolt.csv delivered", "long.csv delivered"];
    await_archived(&cluster, "", &all);

    run(&cluster, "partner set long --archive-period 400d --wait").assert_ok();
    run(&cluster, "partner hold place acme case-7 --wait").assert_ok();
    for refused in ["file erase --partner acme", "partner delete acme --delete-files --yes"] {
        let output = run(&cluster, refused).assert_failed().combined();
        assert!(output.contains("legal hold"), "{output}");
    }

    // The copy that has been delivered is held too.
    let move_out = "file move files:/erp/acme/inbox/acme.csv files:/elsewhere/";
    assert!(
        run(&cluster, move_out)
            .assert_failed()
            .combined()
            .contains("legal hold")
    );
    assert_eq!(collect(&cluster, "erp", "acme/inbox/acme.csv"), "acme");
    await_archived(&cluster, "", &all);

    let operator = Administrator::create(&cluster, "olga", "--role operator");
    operator.run("partner set long --archive-period 500d");
    for change in ["set long --archive-period 30d", "hold lift acme case-7"] {
        operator.assert_refused(&format!("partner {change}"), "only an owner");
    }

    run(&cluster, "partner hold lift acme case-7 --wait").assert_ok();
    run(&cluster, "file erase --partner acme").assert_ok();
    await_archived(&cluster, "", &all[1..]);
}

#[test]
#[ignore = "full: slow"]
fn pulled_file_is_kept_and_is_not_fetched_again_after_an_undo() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let server = Sshd::start();
    let statements = server.home().join("statements");
    fs::create_dir(&statements).unwrap();
    fs::write(statements.join("monday.csv"), "monday").unwrap();

    let create = format!(
        "partner create bank --server-url sftp://{}@{} --server-password-file - --host-key {} --direction in \
         --pull-from statements --our-account erp --wait",
        Sshd::USER,
        server.address,
        server.fingerprint("ed25519"),
    );
    cluster.cli(0, &words(&create), Sshd::PASSWORD.as_bytes()).assert_ok();

    let transfers = cluster.api(0).get("/api/v1/transfers?partner=bank").assert_ok().json();
    let pull = transfers["objects"][0]["name"].as_str().unwrap();
    let path = format!("/api/v1/transfers/{pull}?wait=enforced");
    let mut spec = cluster.api(0).get(&format!("/api/v1/transfers/{pull}")).json()["spec"].clone();
    spec["source"]["stable_for"] = json!("0s");
    spec["trigger"] = json!({"interval": "1s"});
    cluster.api(0).put(&path, &spec).assert_ok();

    assert_eq!(collect(&cluster, "erp", "bank/inbox/monday.csv"), "monday");
    await_archived(&cluster, "--partner bank --was delivered", &["monday.csv delivered"]);

    let deletion = json_of(&cluster, "partner delete bank --yes");
    await_output(&cluster, "partner deleted -o json", "\"kept\"", true);
    let undo = format!(
        "history undo {} --revive partner/bank --yes --wait",
        deletion["revision"]
    );
    run(&cluster, &undo).assert_ok();
    await_archived(&cluster, "--partner bank --was delivered", &["monday.csv delivered"]);
    await_output(&cluster, "file list --partner bank", "monday.csv", true);

    fs::write(statements.join("tuesday.csv"), "tuesday").unwrap();
    assert_eq!(collect(&cluster, "erp", "bank/inbox/tuesday.csv"), "tuesday");
    login(&cluster, "erp").sftp("ls bank/inbox/monday.csv").assert_failed();

    // The bank no longer has it, but we do.
    fs::remove_file(statements.join("monday.csv")).unwrap();
    let files = json_of(&cluster, "file list --partner bank --name monday.csv");
    run(
        &cluster,
        &format!("file resend {}", files["files"][0]["id"].as_str().unwrap()),
    )
    .assert_ok();
    assert_eq!(collect(&cluster, "erp", "bank/inbox/monday.csv"), "monday");
}

#[test]
fn file_whose_program_stalls_on_our_server_is_reported_and_sent_whole() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    let payments = server.home().join("payments");
    fs::create_dir(&payments).unwrap();

    let create = format!(
        "partner create bank --key-file {} --direction out --our-server erp --our-server-url sftp://{}@{} \
         --our-password-file - --our-server-fingerprint {} --send-from /payments --wait",
        test_key(0).with_extension("pub").display(),
        Sshd::USER,
        server.address,
        server.fingerprint("ed25519"),
    );
    cluster.cli(0, &words(&create), Sshd::PASSWORD.as_bytes()).assert_ok();
    let transfers = cluster.api(0).get("/api/v1/transfers?partner=bank").assert_ok().json();
    let pull = transfers["objects"][0]["name"].as_str().unwrap();
    run(
        &cluster,
        &format!("transfer set {pull} --stable-for 1s --interval 1s --wait"),
    )
    .assert_ok();

    let mut program = fs::File::create(payments.join("run.csv")).unwrap();
    program.write_all(b"first").unwrap();
    assert_eq!(collect(&cluster, "bank", "outbox/run.csv"), "first");
    await_output(
        &cluster,
        "events search --type transfer-completed -o json",
        "run.csv",
        true,
    );

    program.write_all(b" and last").unwrap();
    await_output(&cluster, "alert list -o json", "continued to write", true);
    assert_eq!(fs::read_to_string(payments.join("run.csv")).unwrap(), "first and last");

    run(&cluster, &format!("file retry --transfer {pull} --all")).assert_ok();
    assert_eq!(collect(&cluster, "bank", "outbox/run.csv"), "first and last");
}

#[test]
#[ignore = "full: slow"]
fn collected_file_of_a_program_stays_one_file_when_it_is_moved_and_its_erasure_names_every_download() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let key = test_key(0).with_extension("pub");
    run(
        &cluster,
        &format!("partner create acme --key-file {} --wait", key.display()),
    )
    .assert_ok();
    let other = cluster.path("other");
    fs::create_dir(&other).unwrap();
    run(
        &cluster,
        &format!("storage create other --root {} --wait", other.display()),
    )
    .assert_ok();

    let root = PathBuf::from(
        json_of(&cluster, "storage show files")["spec"]["root"]
            .as_str()
            .unwrap(),
    );
    fs::write(root.join("partners/acme/outbox/prices.csv"), "prices").unwrap();
    let local = cluster.path("prices.csv");
    let get = format!("get outbox/prices.csv {}", local.display());
    login(&cluster, "acme").sftp(&get).assert_ok();
    await_output(&cluster, "file list --partner acme", "collected", true);

    run(&cluster, "partner move acme --to other").assert_ok();
    let files = json_of(&cluster, "file list --partner acme")["files"].take();
    assert_eq!(files.as_array().unwrap().len(), 1, "{files}");
    assert_eq!(files[0]["state"], "collected", "{files}");
    let id = files[0]["id"].as_str().unwrap();
    let shown = run(&cluster, &format!("file show {id}")).assert_ok().stdout;
    assert!(!shown.contains("to collect it"), "{shown}");

    fs::remove_file(&local).unwrap();
    let download = format!(
        "file download other:/partners/acme/outbox/prices.csv {}",
        local.display()
    );
    run(&cluster, &download).assert_ok();
    let erasure = run(&cluster, &format!("file erase {id} --dry-run"))
        .assert_ok()
        .combined();
    assert!(erasure.contains("which acme has downloaded"), "{erasure}");
    assert!(erasure.contains("which the administrator"), "{erasure}");
}

#[test]
#[ignore = "full: slow"]
fn archive_gives_way_to_uploads_with_an_alert() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let _disk = Tmpfs::mount(cluster.path("small"), "size=16m");
    cluster.create_storage("small", "strict");
    let key = test_key(0).with_extension("pub");
    let key = key.display();
    let ours = format!("--our-account erp --our-key-file {key}");
    run(
        &cluster,
        &format!("partner create acme --storage small --key-file {key} {ours} --wait"),
    )
    .assert_ok();

    // More than the disk holds, and the archive keeps each file.
    for number in 0..20 {
        let content = format!("{number:09}\n").repeat(100_000);
        upload(&cluster, "acme", &format!("inbox/{number}.csv"), &content);
        assert!(collect(&cluster, "erp", &format!("acme/inbox/{number}.csv")) == content);
    }

    await_output(&cluster, "alert list --cause evicted", "archive", true);
}

/// Delivers a file of `acme`, and resends it so that it waits for a release. Returns its ID and its copy in the archive.
fn start_held_resend(cluster: &Cluster) -> (String, PathBuf) {
    upload(cluster, "acme", "inbox/order.csv", "order");
    assert_eq!(collect(cluster, "erp", "acme/inbox/order.csv"), "order");
    await_archived(cluster, "--was delivered", &["order.csv delivered"]);
    let archived = &json_of(cluster, "file archived --was delivered")["files"][0];
    let id = archived["tracking_id"].as_str().unwrap();

    run(cluster, "transfer set acme-in --require-release true --wait").assert_ok();
    run(cluster, &format!("file resend {id}")).assert_ok();
    await_output(cluster, "transfer status acme-in -o json", "\"held\": 1", true);

    let stored = cluster.path(&format!("files{}", archived["location"]["path"].as_str().unwrap()));
    (id.to_owned(), stored)
}

#[test]
#[ignore = "full: slow"]
fn waiting_resend_outlasts_a_new_version_of_its_archived_copy() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let (id, stored) = start_held_resend(&cluster);

    // A bucket copies the file when the deletion of its partner is undone.
    fs::copy(&stored, cluster.path("files/copy")).unwrap();
    fs::rename(cluster.path("files/copy"), &stored).unwrap();

    Administrator::create(&cluster, "ann", "--role operator").run(&format!("file release {id}"));
    assert_eq!(collect(&cluster, "erp", "acme/inbox/order.csv"), "order");
}

#[test]
#[ignore = "full: slow"]
fn resend_whose_archived_copy_is_gone_raises_an_alert() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let (id, stored) = start_held_resend(&cluster);

    fs::remove_file(stored).unwrap();
    run(&cluster, "transfer set acme-in --require-release false --wait").assert_ok();

    await_output(&cluster, "alert list --cause failed -o json", &id, true);
}
