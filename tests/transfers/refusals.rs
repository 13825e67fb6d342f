//! Servers that refuse something or leave it out, and what a transfer and `partner test` say about that.

use std::fs;

use argosy_remote::testing::ftp::{FtpServer, Program};
use argosy_remote::testing::sftp::Sshd;
use argosy_remote::testing::smb::Samba;
use argosy_storage::testing::{Fault, Relay};
use serde_json::{Value, json};

use super::{Fixture, await_file, await_names, names, put_object, search, sftp_storage, smb_storage};
use crate::support::{Cluster, concurrent_guard};

/// Returns the output of `partner test` for a partner that owns the storage `server` and the transfer of `fixture`.
fn test_partner(fixture: &mut Fixture<'_>, mut server: Value) -> String {
    put_object(fixture.cluster, "partners/acme", &json!({}));
    server["partner"] = "acme".into();
    put_object(fixture.cluster, "storages/server", &server);

    fixture.put(
        json!({"partner": "acme", "paused": true, "source": {"storage": "server", "path": "/", "stable_for": "0s"}}),
    );
    fixture
        .cluster
        .cli(0, &["partner", "test", "acme"], b"")
        .assert_failed()
        .combined()
}

#[test]
#[ignore = "full: slow"]
fn refused_put_has_failed_with_its_status() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Relay::start(cluster.nodes[0].socket_addr(0));
    server.inject(|request| Some(Fault::Status(if request.method == "PUT" { 405 } else { 404 })));
    let storage = json!({"type": "http", "url": format!("http://{}", server.address())});
    put_object(&cluster, "storages/server", &storage);

    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"destinations": {"storage": "server", "path": "/"}, "retry": {"max_attempts": 1}}));
    fixture.upload(0, &[("in/order", b"order")]);

    let status = fixture.await_status(0, |status| status["failed"] == 1);
    assert_eq!(status["in_doubt"], 0);
    let event = fixture.await_events("transfer-failed", 1).remove(0).to_string();
    assert!(event.contains("405 Method Not Allowed"), "{event}");
}

#[test]
fn share_that_vetoes_a_leading_dot_is_a_source_and_a_destination() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Samba::start_with("[files]\nveto files = /.*/");
    put_object(&cluster, "storages/share", &smb_storage(&server));
    fs::create_dir(server.root().join("out")).unwrap();
    fs::write(server.root().join("out/order"), "order").unwrap();

    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({
        "source": {"storage": "share", "path": "/out", "stable_for": "0s"},
        "destinations": {"storage": "share", "path": "/in"},
    }));
    await_file(&server.root().join("in/order"), b"order");
    await_names(&server.root().join("out"), &[]);

    let report = cluster
        .cli(0, &["storage", "test", "share", "--write"], b"")
        .assert_ok()
        .stdout;
    assert!(report.contains("refuses a leading dot"), "{report}");
    assert_eq!(names(&server.root()), ["in", "out"]);
    assert_eq!(
        search(&cluster, "--type transfer-retrying --type transfer-blocked"),
        [] as [Value; 0]
    );
}

#[test]
#[ignore = "full: slow"]
fn listing_that_is_cut_short_is_reported_and_its_files_are_taken() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = FtpServer::start_with(Program::PureFtpd, false, "--limitrecursion 12:5 --peruserlimits 1:1");
    let files = Vec::from_iter((10..35).map(|number| number.to_string()));
    for name in &files {
        fs::write(server.files().join(name), name).unwrap();
    }

    let mut fixture = Fixture::new(&cluster);
    let storage = json!({
        "type": "ftp", "host": "127.0.0.1", "port": server.port, "security": "none", "root": "/files",
        "username": "partner", "password": "secret",
    });
    let report = test_partner(&mut fixture, storage);
    assert!(report.contains("226 Output truncated"), "{report}");

    fixture.put(json!({"paused": false, "after": "keep", "trigger": {"interval": "1s"}, "retry": {"delay": "100ms"}}));
    fixture.await_status(0, |status| status.to_string().contains("226 Output truncated"));
    let event = fixture.await_events("transfer-blocked", 1).remove(0).to_string();
    assert!(event.contains("some files cannot be found"), "{event}");

    fixture.put(json!({"after": "delete"}));
    await_names(&fixture.path("out"), &Vec::from_iter(files.iter().map(String::as_str)));
}

#[test]
#[ignore = "full: slow"]
fn partner_test_finds_that_a_source_refuses_deletions() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    server.configure("", &["open", "remove"]);

    let report = test_partner(&mut Fixture::new(&cluster), sftp_storage(&server));
    assert!(report.contains("failed to delete a file"), "{report}");
}

#[test]
#[ignore = "full: slow"]
fn kept_files_are_not_delivered_again_when_the_server_gets_a_character_set() {
    use std::os::unix::ffi::OsStrExt;

    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    let write = |name: &[u8]| fs::write(server.home().join(std::ffi::OsStr::from_bytes(name)), name).unwrap();
    write(b"M\xfcller");
    put_object(&cluster, "storages/server", &sftp_storage(&server));

    let mut fixture = Fixture::new(&cluster);
    let source = json!({"storage": "server", "path": "/", "stable_for": "0s"});
    fixture.put(json!({"source": source, "after": "keep", "trigger": {"interval": "200ms"}}));
    fixture.await_events("transfer-completed", 1);

    let set = ["storage", "set", "server", "--name-charset", "windows-1252", "--wait"];
    cluster.cli(0, &set, b"").assert_ok();
    for (name, converted) in [(b"M\xe4rz".as_slice(), "März"), (b"Gr\xf6\xdfe", "Größe")] {
        write(name);
        await_file(&fixture.path("out").join(converted), name);
    }
    assert_eq!(fs::read_dir(fixture.path("out")).unwrap().count(), 3);
}

#[test]
#[ignore = "full: slow"]
fn private_key_with_a_passphrase_logs_in() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    let key = cluster.path("key");
    let mut generate = crate::support::process::command("ssh-keygen");
    generate.args(["-q", "-N", "a phrase", "-f"]).arg(&key);
    crate::support::process::run(generate, b"").assert_ok();
    server.authorize(&fs::read_to_string(key.with_extension("pub")).unwrap());

    let line = format!(
        "storage create server --type sftp --host 127.0.0.1 --port {} --username {} --host-key {} \
         --private-key-file {} --passphrase-file -",
        server.address.port(),
        Sshd::USER,
        server.fingerprint("ed25519"),
        key.display()
    );
    cluster
        .cli(0, &Vec::from_iter(line.split(' ')), b"a phrase")
        .assert_ok();
    cluster.cli(0, &["storage", "test", "server"], b"").assert_ok();
}
