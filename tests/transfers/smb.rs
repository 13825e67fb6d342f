//! Tests transfers and mounts on a Samba share.

use std::fs;
use std::io::Write;

use argosy_remote::testing::smb::Samba;
use serde_json::{Value, json};

use super::failures::assert_delivers_exactly_once;
use super::{Fixture, await_file, await_names, names, put_object, search, smb_storage};
use crate::support::account::random_bytes;
use crate::support::{Account, Cluster, Login, concurrent_guard, process};

/// Shares the folder of the storage `files`, and makes that storage use the share.
fn move_files_to_share(cluster: &Cluster) -> Samba {
    let storage = cluster.api(0).get("/api/v1/storages/files").json();
    let root = storage["spec"]["root"].as_str().unwrap();
    let server = Samba::start_with(&format!("[files]\npath = {root}"));

    put_object(cluster, "storages/files", &smb_storage(&server));
    server
}

#[test]
#[ignore = "full: slow"]
fn open_file_waits_and_holds_up_no_other() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Samba::start_with("smb encrypt = required");
    put_object(&cluster, "storages/share", &smb_storage(&server));
    cluster
        .cli(0, &["storage", "test", "share", "--write"], b"")
        .assert_ok();

    let mut program = server.client();
    writeln!(program.stdin.as_mut().unwrap(), "put /dev/stdin open").unwrap();
    await_names(&server.root(), &["open"]);

    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({
        "source": {"storage": "share", "path": "/", "stable_for": "0s"},
        "trigger": {"interval": "500ms"},
        "retry": {"max_attempts": 1, "delay": "100ms"},
    }));
    fixture.await_status(0, |status| {
        status.to_string().contains("another program has the file open")
    });

    fs::write(server.root().join("closed"), "").unwrap();
    await_names(&fixture.path("out"), &["closed"]);
    fixture.cli(0, "run").assert_ok();
    fixture.await_status(0, |status| status["last_run"].is_object());

    write!(program.stdin.take().unwrap(), "written late").unwrap();
    program.wait().unwrap();
    await_file(&fixture.path("out/open"), b"written late");
    await_names(&server.root(), &[]);

    let troubles = search(
        &cluster,
        "--type transfer-retrying --type transfer-blocked --type transfer-failed",
    );
    assert_eq!(troubles, [] as [Value; 0]);
    cluster.assert_no_panics();
}

#[test]
fn mount_changes_the_case_of_names_and_refuses_unfit_ones() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let _server = move_files_to_share(&cluster);
    let account = Account::create(&cluster);
    let login = Login::new(&cluster, &account, 0);
    let local = account.write_local_file(&cluster, "local", b"content");
    let local = local.display();

    login
        .sftp(&format!(
            "mkdir folder\nput {local} file\nrename folder Folder\nrename file File\nget FILE {local}.copy"
        ))
        .assert_ok();
    login.sftp(&format!("put {local} a|b")).assert_failed();

    assert_eq!(names(&account.home), ["File", "Folder"]);
    assert_eq!(fs::read(format!("{local}.copy")).unwrap(), b"content");
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: waits for reconnections"]
fn wrong_password_full_share_and_restart_cost_no_attempts() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut server = Samba::start();
    let root = server.root();
    let on_root = |program: &str, arguments: &[&str]| {
        let mut command = process::command(program);
        command.args(arguments).arg(&root);
        process::run(command, b"").assert_ok();
    };
    on_root("mount", &["-t", "tmpfs", "-o", "size=256k", "tmpfs"]);

    let mut spec = smb_storage(&server);
    spec["password"] = json!("wrong");
    cluster.api(0).put("/api/v1/storages/share", &spec).assert_ok();

    let mut fixture = Fixture::new(&cluster);
    let retry = json!({"max_attempts": 1, "delay": "100ms"});
    fixture.put(json!({"destinations": {"storage": "share", "path": "/"}, "retry": retry, "bandwidth": "1MiB"}));
    let await_error = |text: &str| {
        fixture.await_status(0, |status| {
            status["error"].as_str().is_some_and(|error| error.contains(text))
        });
        assert_eq!(names(&fixture.path("in")), ["a"]);
    };

    let content = random_bytes(1, 2 << 20);
    fixture.upload(0, &[("in/a", &content)]);
    await_error("the password is wrong");

    put_object(&cluster, "storages/share", &smb_storage(&server));
    await_error("no space left");

    server.stop();
    await_error("connect");

    on_root("mount", &["-o", "remount,size=16m"]);
    server.restart();
    await_file(&root.join("a"), &content);
    await_names(&root, &["a"]);
    await_names(&fixture.path("in"), &[]);

    fixture.upload(0, &[("in/a|b", b"")]);
    let failures = fixture.await_events("transfer-failed", 1);
    assert!(failures[0].to_string().contains("cannot store a name"), "{failures:?}");

    on_root("umount", &["--lazy"]);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: waits for failovers"]
fn share_delivers_exactly_once() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let _server = move_files_to_share(&cluster);

    assert_delivers_exactly_once(&cluster);
}
