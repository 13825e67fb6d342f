//! Tests `argosy storage test` and generated client keys, against OpenSSH.

use argosy_remote::testing::sftp::Sshd;
use serde_json::{Value, json};

use crate::support::{Cluster, concurrent_guard, eventually, limits, temp_dir};

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
}

#[test]
#[ignore = "full: slow"]
fn storage_test_leads_from_a_new_storage_to_a_working_login() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    let cli = |command: &str| cluster.cli(0, &command.split(' ').collect::<Vec<_>>(), b"");
    let public_key = || {
        let shown = cli("storage show tested -o json").assert_ok().stdout;
        assert!(!shown.contains("PRIVATE"), "{shown}");
        let shown: Value = serde_json::from_str(&shown).unwrap();
        shown["spec"]["public_key"].as_str().unwrap().to_owned()
    };
    let port = server.address.port();
    let user = Sshd::USER;
    cli(&format!(
        "storage create tested --type sftp --host 127.0.0.1 --port {port} --username {user} --root in --generate-key"
    ))
    .assert_ok();
    let key = public_key();

    // Without a pin, there is no attempt to log in.
    let pin = format!("storage set tested --host-key {}", server.fingerprint("ed25519"));
    assert_contains(
        &cli("storage test tested").assert_failed().stdout,
        &["connected to", "is not pinned", &pin],
    );
    assert!(!server.log().contains(user), "{}", server.log());
    cli(&pin).assert_ok();
    assert_contains(&cli("storage test tested").assert_failed().stdout, &["is pinned", &key]);
    server.authorize(&key);
    assert_contains(
        &cli("storage test tested").assert_failed().stderr,
        &["list the root folder"],
    );

    let root = server.home().join("in");
    std::fs::create_dir(&root).unwrap();
    let modified = || root.metadata().unwrap().modified().unwrap();
    let before = modified();
    assert_contains(
        &cli("storage test tested").assert_ok().stdout,
        &[Sshd::BANNER, "logged in", "is empty"],
    );
    assert_eq!(modified(), before);
    assert_contains(
        &cli("storage test tested --write").assert_ok().stdout,
        &["wrote in/", "renamed it"],
    );
    server.configure("", &["rename", "posix-rename"]);
    assert_contains(
        &cli("storage test tested --write").assert_failed().stderr,
        &["--rename false"],
    );
    cli("storage set tested --rename false").assert_ok();
    cli("storage test tested --write").assert_ok();
    assert_eq!(root.read_dir().unwrap().count(), 0);
    cli("storage test tested --write --folder /inbox").assert_failed();
    std::fs::create_dir(root.join("inbox")).unwrap();
    assert_contains(
        &cli("storage test tested --write --folder /inbox").assert_ok().stdout,
        &["wrote in/inbox/.argosy-test-"],
    );

    // The API generates a key only if there is none, and the flag always does.
    let spec =
        json!({ "type": "sftp", "host": "127.0.0.1", "port": port, "username": user, "generate_key": "ed25519" });
    cluster.api(0).put("/api/v1/storages/tested", &spec).assert_ok();
    assert_eq!(public_key(), key);
    cli("storage set tested --generate-key").assert_ok();
    assert_ne!(public_key(), key);

    let folder = temp_dir();
    cli("storage delete tested").assert_ok();
    cli(&format!(
        "storage create tested --root {} --reserve 0 --required false",
        folder.path().display()
    ))
    .assert_ok();
    assert_contains(
        &cli("storage test tested --write").assert_ok().stdout,
        &["listed", "removed it"],
    );
    cli("storage delete tested").assert_ok();
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn nodes_and_storages_share_the_pause_after_a_refused_login() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let server = Sshd::start();
    server.configure("DenyUsers *", &[]);
    let await_list = |what: &str, condition: &dyn Fn(&str) -> bool| {
        for node in 0..3 {
            eventually(what, limits::START, || {
                let listed = cluster.cli(node, &["storage", "list", "-o", "json"], b"").stdout;
                if condition(&listed) { Ok(()) } else { Err(listed) }
            });
        }
    };

    for name in ["bank-in", "bank-out"] {
        let spec = json!({
            "type": "sftp",
            "host": "127.0.0.1",
            "port": server.address.port(),
            "username": Sshd::USER,
            "password": Sshd::PASSWORD,
            "host_keys": [server.fingerprint("ed25519")],
        });
        cluster
            .api(0)
            .put(&format!("/api/v1/storages/{name}"), &spec)
            .assert_ok();
    }
    await_list("every probe has failed", &|listed| {
        listed.contains("logins are paused") && !listed.contains("\"pending\"")
    });
    // The second attempt follows after a minute.
    assert!(server.connections() <= 2, "{}", server.log());

    server.configure("", &[]);
    for name in ["bank-in", "bank-out"] {
        cluster.cli(1, &["storage", "test", name], b"").assert_ok();
    }
    await_list("the pause has ended", &|listed| {
        listed.contains("bank-in") && !listed.contains("logins are paused")
    });
}
