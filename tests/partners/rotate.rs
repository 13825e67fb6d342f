//! The rotation of a host key, as a real `sftp` sees it.

use argosy_model::clock::Clock;
use argosy_model::units::TimeSpan;
use serde_json::json;

use crate::support::administrator::words;
use crate::support::service::create_host_key;
use crate::support::{Account, Service, eventually, limits, process, shared_cluster};

#[test]
fn sftp_connects_across_a_rotation_without_a_warning() {
    let cluster = shared_cluster();
    let account = Account::create(&cluster);
    let old = create_host_key(&cluster, "pinned", "ed25519");
    let service = Service::create(&cluster, &json!({"host_keys": ["pinned"]}));
    let known_hosts = cluster.path("pinned-known-hosts");
    std::fs::write(&known_hosts, format!("argosy {old}\n")).unwrap();
    // Returns what the client knows afterwards.
    let connect = |node: usize| {
        let file = format!("UserKnownHostsFile={}", known_hosts.display());
        // OpenSSH turns `UpdateHostKeys` off for another file than the default one.
        let options = [
            file.as_str(),
            "UpdateHostKeys=yes",
            "StrictHostKeyChecking=yes",
            "HostKeyAlias=argosy",
            "CheckHostIP=no",
            "LogLevel=INFO",
        ];
        let output = process::run(service.login(&account, node).sftp_with(&options, None), b"ls\n").assert_ok();
        assert_eq!(output.stderr, "");
        std::fs::read_to_string(&known_hosts).unwrap()
    };
    let rotate = |flags: &str| {
        let line = format!("service host-key rotate pinned {flags}");
        cluster.cli(0, &words(&line), b"").assert_ok().stdout
    };
    let path = "/api/v1/host-keys/pinned/rotation";

    let printed = rotate("--switch-at 30d --wait");
    let status = cluster.api(0).get(path).assert_ok().json();
    let new = status["next"]["text"].as_str().unwrap();
    assert!(
        printed.contains(new) && printed.contains("Old fingerprint"),
        "{printed}"
    );
    let known = connect(0);
    assert!(known.contains(&old) && known.contains(new), "{known}");

    eventually("a date that has not passed on arrival", limits::CLIENT, || {
        let soon = Clock::system().now() + TimeSpan::secs(1).0;
        let reply = cluster.api(0).post(path, &json!({"step": "switch", "switch_at": soon}));
        if reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    });
    for node in 0..cluster.nodes.len() {
        let server = service.login(&account, node).server;
        eventually("the node presents the new key", limits::CLIENT, || {
            let mut scan = process::command("ssh-keyscan");
            scan.args(words(&format!("-t ed25519 -p {} {}", server.port(), server.ip())));
            let found = process::run(scan, b"").stdout;
            if found.contains(new) { Ok(()) } else { Err(found) }
        });
    }
    assert_eq!(connect(1), known);

    rotate("--retire --wait");
    let known = connect(2);
    assert!(!known.contains(&old) && known.contains(new), "{known}");
}
