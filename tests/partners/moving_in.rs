//! Routes for logins that exist, and partners and storages whose files move.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use argosy_remote::testing::sftp::Sshd;
use serde_json::json;

use super::archive::{await_output, json_of, run, start_with};
use super::our_side::{collect, login, upload};
use crate::support::account::{public_key, test_key};
use crate::support::administrator::words;
use crate::support::cluster::argosy;
use crate::support::{Cluster, concurrent_guard, eventually, limits, process};

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Imports accounts that have the test key and the homes /srv/NAME, and applies the result.
fn import(cluster: &Cluster, names: &[String], options: &str) -> process::CommandOutput {
    let key = public_key(test_key(0));
    let rows = String::from_iter(names.iter().map(|name| format!("{name}, {key}, /srv/{name}\r\n")));
    write(
        &cluster.path("old.csv"),
        &format!("User Name, SSH Keys, Home\r\n{rows}"),
    );

    let mut command = argosy();
    let line = format!("import csv old.csv --force --partners {options}");
    command.current_dir(cluster.path("")).args(words(&line));
    process::run(command, b"").assert_ok();
    run(
        cluster,
        &format!("apply --wait -f {}", cluster.path("import.yaml").display()),
    )
}

fn root_of(cluster: &Cluster) -> std::path::PathBuf {
    json_of(cluster, "storage show files")["spec"]["root"]
        .as_str()
        .unwrap()
        .into()
}

#[test]
#[ignore = "full: slow"]
fn imported_logins_get_routes_with_their_own_folders() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let root = root_of(&cluster);
    for folder in ["old1/upload", "old1/download", "old2/download", "old3/upload"] {
        fs::create_dir_all(root.join(folder)).unwrap();
    }
    write(&root.join("old3/upload/processed.csv"), "processed");
    import(&cluster, &["old1", "old2"].map(String::from), "--storage files=/srv").assert_ok();
    await_output(&cluster, "partner show old1", "its uploads have nowhere to go", true);

    for (options, reason) in [
        ("", "single out no folder"),
        ("--upload-folder /uplod", "does not exist"),
        ("--upload-folder /upload --download-folder /upload", "would come back"),
    ] {
        let refusal = run(&cluster, &format!("partner connect old1 --our-account erp {options}"));
        assert!(refusal.assert_failed().combined().contains(reason), "{options}");
    }

    let folders = "--our-account erp --download-folder /download --wait --upload-folder";
    run(&cluster, &format!("partner create old2 --route main {folders} /")).assert_ok();
    run(&cluster, &format!("partner connect --all {folders} /upload")).assert_ok();
    assert_eq!(
        json_of(&cluster, "account list --partner old2")
            .to_string()
            .matches("old2-main")
            .count(),
        0
    );
    await_output(&cluster, "partner show old1", "nowhere to go", false);

    upload(&cluster, "old1", "upload/order.csv", "first");
    upload(&cluster, "old2", "order.csv", "second");
    upload(&cluster, "erp", "old2-main/outbox/invoice.csv", "invoice");
    assert_eq!(collect(&cluster, "erp", "old1/inbox/order.csv"), "first");
    assert_eq!(collect(&cluster, "erp", "old2-main/inbox/order.csv"), "second");
    assert_eq!(collect(&cluster, "old2", "download/invoice.csv"), "invoice");

    // The records of a route would not follow its files.
    let root = cluster.path("other");
    fs::create_dir(&root).unwrap();
    run(
        &cluster,
        &format!("storage create other --root {} --wait", root.display()),
    )
    .assert_ok();
    let refusal = run(&cluster, "partner move old1 --to other").assert_failed().combined();
    assert!(
        refusal.contains("transfer `old1-in` uses files:/old1/upload"),
        "{refusal}"
    );

    // What a partner has uploaded earlier may have been processed.
    let options = "--storage files=/srv --our-account erp --upload-folder /upload";
    let applied = import(&cluster, &["old3".to_owned()], options).assert_ok().combined();
    assert!(applied.contains("`old3-in` starts paused"), "{applied}");
}

#[test]
#[ignore = "full: slow"]
fn new_partner_has_the_folders_that_its_script_expects_even_after_their_removal() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let key = test_key(0).with_extension("pub");
    let folders = "--upload-folder / --download-folder /pickup --our-account erp --wait";
    run(
        &cluster,
        &format!("partner create bolt --key-file {} {folders}", key.display()),
    )
    .assert_ok();

    let unsigned = "--pgp --direction in --upload-folder /upload --our-account erp";
    run(
        &cluster,
        &format!("partner create cato --key-file {} {unsigned}", key.display()),
    )
    .assert_ok();

    let export = run(&cluster, "export --partner cato").assert_ok().stdout;
    assert!(export.contains("signers: any"), "{export}");

    upload(&cluster, "bolt", "order.csv", "order");
    assert_eq!(collect(&cluster, "erp", "bolt/inbox/order.csv"), "order");
    let misplaced = format!("put {} pickup/order.csv", key.display());
    login(&cluster, "bolt").sftp(&misplaced).assert_failed();

    let root = root_of(&cluster);
    fs::remove_dir(root.join("partners/acme/inbox")).unwrap();
    fs::remove_dir(root.join("erp/bolt/outbox")).unwrap();
    upload(&cluster, "acme", "inbox/order.csv", "again");
    assert_eq!(collect(&cluster, "erp", "acme/inbox/order.csv"), "again");

    run(&cluster, "transfer run bolt-out");
    eventually("the outbox", limits::START, || {
        fs::metadata(root.join("erp/bolt/outbox")).map_err(|error| error.to_string())
    });
    upload(&cluster, "erp", "bolt/outbox/invoice.csv", "invoice");
    assert_eq!(collect(&cluster, "bolt", "pickup/invoice.csv"), "invoice");
}

#[test]
fn dry_run_reports_drift_and_a_slip_has_its_line() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let file = cluster.path("partner.yaml");
    let apply = |options: &str| run(&cluster, &format!("apply -f {} {options}", file.display()));

    write(
        &file,
        "kind: partner\nname: acme\nspec:\n  contacts:\n  - email: a@b.example\n    notify: yes\n",
    );
    let refusal = apply("").assert_failed().combined();
    assert!(
        refusal.contains("line 6") && refusal.contains("write true or false"),
        "{refusal}"
    );

    write(&file, "kind: partner\nname: acme\nspec: {company: Acme}\n");
    assert_eq!(apply("--dry-run --exit-code").status.code(), Some(10));
    apply("").assert_ok();
    apply("--dry-run --exit-code").assert_ok();

    run(&cluster, "partner set acme --company Other").assert_ok();
    assert_eq!(apply("--dry-run --exit-code --overwrite").status.code(), Some(10));
}

#[test]
#[ignore = "full: slow"]
fn edited_location_of_a_storage_repeats_no_delivery() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let [old, new] = ["old", "new"].map(|name| cluster.path(name));
    let out = root_of(&cluster).join("out");
    fs::create_dir_all(old.join("in")).unwrap();
    write(&out.join("skipped.csv"), "in the way");

    run(
        &cluster,
        &format!("storage create pilot --root {} --wait", old.display()),
    )
    .assert_ok();
    let transfer = json!({
        "source": {"storage": "pilot", "path": "/in", "stable_for": "0s"}, "after": "keep",
        "destinations": [{"storage": "files", "path": "/out"}], "retry": {"max_attempts": 1},
        "trigger": {"interval": "1s"}, "repeats": {"window": "0s"},
    });
    cluster.api(0).put("/api/v1/transfers/copy", &transfer).assert_ok();

    for name in ["kept.csv", "changed.csv", "skipped.csv"] {
        write(&old.join("in").join(name), name);
    }
    await_output(&cluster, "file list --state failed", "skipped.csv", true);
    run(&cluster, "file skip --transfer copy /in/skipped.csv --yes").assert_ok();
    for name in ["kept.csv", "changed.csv"] {
        await_output(&cluster, "file list --state delivered", name, true);
    }
    eventually("an idle transfer", limits::START, || {
        let status = json_of(&cluster, "transfer status copy");
        (status["state"] == "idle").then_some(()).ok_or(status.to_string())
    });
    fs::remove_dir_all(&out).unwrap();

    // A copy has other times and other file numbers.
    for (name, content) in [
        ("kept.csv", "kept.csv"),
        ("skipped.csv", "skipped.csv"),
        ("changed.csv", "CHANGED.CSV"),
    ] {
        write(&new.join("in").join(name), content);
    }
    run(
        &cluster,
        &format!("storage set pilot --root {} --adopt-files --wait", new.display()),
    )
    .assert_ok();

    for (name, content) in [("changed.csv", "CHANGED.CSV"), ("later.csv", "later")] {
        if name == "later.csv" {
            write(&new.join("in/later.csv"), content);
        }
        let delivered = eventually(name, limits::START, || {
            fs::read_to_string(out.join(name)).map_err(|error| error.to_string())
        });
        assert_eq!(delivered, content);
    }
    await_output(
        &cluster,
        "transfer status copy",
        "was skipped by an administrator",
        true,
    );
    assert_eq!(fs::read_dir(&out).unwrap().count(), 2);
}

/// Ends the scripts even if the test fails.
pub(super) struct Stop<'a>(pub &'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Gives each user a chroot in `homes` with a waiting file, and imports them from the configuration of that machine.
fn import_chrooted(cluster: &Cluster, homes: &Path, names: &[String]) {
    let machine = homes.parent().unwrap();
    let homes_there = format!("/{}", homes.file_name().unwrap().display());
    let mut passwd = String::new();
    let mut shadow = String::new();

    for (uid, name) in (61_001..).zip(names) {
        passwd += &format!("{name}:x:{uid}:61000::/keys:/usr/sbin/nologin\n");
        shadow += &format!("{name}:*:19000:0:99999:7:::\n");

        let chroot = homes.join(name);
        fs::create_dir_all(chroot.join("upload")).unwrap();
        write(&chroot.join("download/waiting.csv"), name);
        for folder in ["upload", "download"] {
            std::os::unix::fs::chown(chroot.join(folder), Some(uid), None).unwrap();
        }
    }

    let config = format!("Match Group sftp\n  ChrootDirectory {homes_there}/%u\n  ForceCommand internal-sftp\n");
    write(&machine.join("etc/ssh/sshd_config"), &config);
    write(&machine.join("etc/passwd"), &passwd);
    write(&machine.join("etc/shadow"), &shadow);
    write(&machine.join("etc/group"), "sftp:x:61000:\n");
    write(&machine.join("keys/.ssh/authorized_keys"), &public_key(test_key(0)));

    let mut command = argosy();
    let root = machine.display();
    let line = format!("import openssh --root {root} --partners --storage old={homes_there}");
    command.current_dir(cluster.path("")).args(words(&line));
    process::run(command, b"").assert_ok();

    let file = cluster.path("import.yaml");
    run(cluster, &format!("apply --wait -f {}", file.display())).assert_ok();
}

#[test]
#[ignore = "full: OpenSSH's server"]
fn server_is_taken_over_partner_by_partner_while_scripts_run() {
    const PARTNERS: usize = 30;

    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    let server = Sshd::start();
    let storage = json!({
        "type": "sftp", "host": "127.0.0.1", "port": server.address.port(), "username": Sshd::USER,
        "password": Sshd::PASSWORD, "host_keys": [server.host_key("ed25519")], "root": server.home(),
    });
    cluster
        .api(0)
        .put("/api/v1/storages/old?wait=enforced", &storage)
        .assert_enforced();

    let names = Vec::from_iter((0..PARTNERS).map(|number| format!("p{number}")));
    import_chrooted(&cluster, &server.home(), &names);

    let current = AtomicUsize::new(0);
    let is_done = AtomicBool::new(false);
    let sent = std::thread::scope(|scope| {
        // The script is always that of the partner that is being moved.
        let script = scope.spawn(|| {
            let mut sent = BTreeSet::new();
            while !is_done.load(Ordering::Relaxed) && sent.len() < 5_000 {
                let name = &names[current.load(Ordering::Relaxed)];
                let file = format!("{}.csv", sent.len());
                upload(&cluster, name, &format!("upload/{file}"), &file);
                sent.insert(format!("{name}/inbox/{file}"));
            }
            sent
        });

        let stop = Stop(&is_done);
        for (index, name) in names.iter().enumerate() {
            current.store(index, Ordering::Relaxed);
            run(&cluster, &format!("partner move {name} --to files")).assert_ok();
        }
        run(&cluster, "partner move p29 --to old --adopt-files").assert_ok();
        assert!(server.home().join("p29/download/waiting.csv").exists());
        run(&cluster, "partner move p29 --to files").assert_ok();

        let folders = "--upload-folder /upload --download-folder /download";
        run(
            &cluster,
            &format!("partner connect --all --our-account erp {folders} --deliver-waiting"),
        )
        .assert_ok();
        drop(stop);
        script.join().unwrap()
    });

    let erp = root_of(&cluster).join("erp");
    eventually("every upload, once", limits::START * 3, || {
        let mut found = BTreeSet::new();
        for name in &names {
            for entry in fs::read_dir(erp.join(name).join("inbox")).unwrap() {
                found.insert(format!("{name}/inbox/{}", entry.unwrap().file_name().display()));
            }
        }
        let difference = Vec::from_iter(found.symmetric_difference(&sent));
        difference.is_empty().then_some(()).ok_or(format!("{difference:?}"))
    });
    assert_eq!(collect(&cluster, "p7", "download/waiting.csv"), "p7");
    run(&cluster, "storage delete old --yes").assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn partner_whose_transfers_were_deleted_is_connected_again() {
    let _guard = concurrent_guard();
    let cluster = start_with(&["acme"]);
    for transfer in ["acme-in", "acme-out"] {
        run(&cluster, &format!("transfer delete {transfer} --yes")).assert_ok();
    }

    let folders = "--upload-folder /inbox --download-folder /outbox";
    run(
        &cluster,
        &format!("partner connect acme --our-account erp {folders} --wait"),
    )
    .assert_ok();

    upload(&cluster, "erp", "acme/outbox/invoice.csv", "invoice");
    assert_eq!(collect(&cluster, "acme", "outbox/invoice.csv"), "invoice");
}
