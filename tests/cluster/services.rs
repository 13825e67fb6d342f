//! Ports and host keys can be changed at runtime on every node without disturbing running transfers.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::background::BackgroundClient;
use crate::support::{Account, Cluster, Login, cluster, concurrent_guard, eventually, limits, process};

fn is_listening(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, Duration::from_secs(2)).is_ok()
}

/// Returns the spec of a service, without the metadata that a read adds.
fn service_spec(cluster: &Cluster, name: &str) -> Value {
    cluster
        .api(0)
        .get(&format!("/api/v1/services/{name}"))
        .assert_ok()
        .json()["spec"]
        .clone()
}

/// Returns the host keys that a server presents, as `algorithm base64`.
fn host_keys(address: SocketAddr) -> Vec<String> {
    let mut command = process::command("ssh-keyscan");
    command.args(["-T", "10", "-p", &address.port().to_string(), &address.ip().to_string()]);
    let result = process::run(command, b"");
    let mut keys: Vec<_> = result
        .stdout
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(' '))
        .map(|(_, key)| key.to_owned())
        .collect();
    keys.sort();
    keys
}

/// Starts a long-running download on each node.
fn start_downloads(cluster: &Cluster, account: &Account) -> Vec<BackgroundClient> {
    account.write_sparse_file("long", 64 << 20);
    let readers = (0..cluster.nodes.len()).map(|index| {
        let login = Login::new(cluster, account, index);
        let mut reader = login.spawn_python("slow_get.py", json!({"path": "/long"}));
        reader.expect("bytes");
        reader
    });
    readers.collect()
}

#[track_caller]
fn assert_downloads_continue(readers: &mut [BackgroundClient], description: &str) {
    for (index, reader) in readers.iter_mut().enumerate() {
        let before: Vec<_> = reader.drain();
        assert!(
            before.iter().all(|report| report.get("ended").is_none()),
            "{description}: node {index}: {before:?}"
        );
        for _ in 0..20 {
            reader.expect("bytes");
        }
    }
}

#[test]
#[ignore = "full: takes 15 s"]
fn port_change_does_not_disturb_transfers() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    let mut readers = start_downloads(&cluster, &account);
    let new_port = cluster::SFTP_PORT + 1;
    cluster
        .cli(
            1,
            &["service", "set", "sftp", "--port", &new_port.to_string(), "--wait"],
            b"",
        )
        .assert_ok();
    for (index, node) in cluster.nodes.iter().enumerate() {
        assert!(
            is_listening(node.socket_addr(new_port)),
            "node {index} does not listen on the new port"
        );
        assert!(
            !is_listening(node.socket_addr(cluster::SFTP_PORT)),
            "node {index} still listens on the old port"
        );
        let mut login = Login::new(&cluster, &account, index);
        login.server = node.socket_addr(new_port);
        assert!(login.succeeds());
    }
    assert_downloads_continue(&mut readers, "after changing the port");
    // Add a second service, then delete it, which closes its sessions.
    let mut second = service_spec(&cluster, "sftp");
    second["port"] = json!(new_port + 1);
    let path = "/api/v1/services/second?wait=enforced";
    cluster.api(2).put(path, &second).assert_enforced();
    let mut login = Login::new(&cluster, &account, 0);
    login.server = cluster.nodes[0].socket_addr(new_port + 1);
    let mut idle = login.spawn_python("idle.py", json!({}));
    idle.expect("started");
    cluster.api(0).delete(path).assert_enforced();
    assert!(!is_listening(cluster.nodes[0].socket_addr(new_port + 1)));
    idle.expect_within("ended", limits::ENFORCED);
    assert_downloads_continue(&mut readers, "after deleting a service");
}

#[test]
#[ignore = "full: slow"]
fn bind_failure_is_reported_and_other_services_keep_running() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let account = Account::create(&cluster);
    let occupied = std::net::TcpListener::bind((cluster.nodes[1].address, 0)).unwrap();
    let port = occupied.local_addr().unwrap().port();
    let mut second = service_spec(&cluster, "sftp");
    second["port"] = json!(port);
    let response = cluster
        .api(0)
        .put("/api/v1/services/second?wait=enforced", &second)
        .assert_ok()
        .json();
    assert_eq!(response["enforced"]["n1"]["state"], "enforced", "{response}");
    assert_eq!(response["enforced"]["n2"]["state"], "failed", "{response}");
    let reason = response["enforced"]["n2"]["reason"].as_str().unwrap_or_default();
    assert!(reason.contains(&port.to_string()), "{response}");
    assert!(Login::new(&cluster, &account, 1).succeeds());
    let unrelated = ["service", "set", "sftp", "--max-sessions", "70", "--wait"];
    cluster.cli(0, &unrelated, b"").assert_ok();
    assert_eq!(cluster.cli(0, &["status"], b"").status.code(), Some(7));
    let listed = cluster
        .cli(0, &["service", "list", "--name", "second"], b"")
        .assert_ok()
        .stdout;
    let listening = format!("n1    listening  {}", cluster.nodes[0].socket_addr(port));
    assert!(
        listed.contains(&listening) && listed.contains("n2    failed"),
        "{listed}"
    );
    let set = ["service", "set", "second", "--max-sessions", "7", "--wait"];
    let result = cluster.cli(0, &set, b"").assert_failed();
    assert_eq!(
        result.status.code(),
        Some(6),
        "expected partial enforcement: {}",
        result.combined()
    );
    assert!(
        result.stderr.contains("n2") && !result.stderr.contains("n1"),
        "{}",
        result.stderr
    );
    // Changes unrelated to the port are still enforced on that node and reported as such.
    Account::create(&cluster);
    let ready = cluster.api(1).get("/health/ready");
    assert_eq!(
        ready.status,
        200,
        "the node must stay ready for load balancers: {}",
        ready.text()
    );
    // The node binds the port automatically once it is free.
    drop(occupied);
    eventually("the node listens on the port", limits::START, || {
        if is_listening(cluster.nodes[1].socket_addr(port)) {
            Ok(())
        } else {
            Err("closed".to_owned())
        }
    });
    // Two services cannot share a port.
    cluster
        .api(0)
        .put("/api/v1/services/third", &second)
        .assert_problem(&[422]);
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn host_key_is_shared_and_rotates_during_transfers() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    let before = host_keys(cluster.nodes[0].socket_addr(cluster::SFTP_PORT));
    assert!(!before.is_empty(), "the server presented no host key");
    for node in &cluster.nodes {
        assert_eq!(host_keys(node.socket_addr(cluster::SFTP_PORT)), before, "{}", node.name);
    }
    let mut readers = start_downloads(&cluster, &account);
    cluster
        .cli(2, &["service", "host-key", "create", "fresh", "--wait"], b"")
        .assert_ok();
    let host_key = cluster.api(0).get("/api/v1/host-keys/fresh").assert_ok().json();
    let public = host_key["spec"]["public_key"].as_str().unwrap().to_owned();
    let mut service = service_spec(&cluster, "sftp");
    service["host_keys"] = json!(["fresh"]);
    cluster
        .api(1)
        .put("/api/v1/services/sftp?wait=enforced", &service)
        .assert_enforced();
    for (index, node) in cluster.nodes.iter().enumerate() {
        assert_eq!(
            host_keys(node.socket_addr(cluster::SFTP_PORT)),
            std::slice::from_ref(&public),
            "{}",
            node.name
        );
        assert!(Login::new(&cluster, &account, index).succeeds());
    }
    assert_downloads_continue(&mut readers, "after changing the host key");
    // A host key that is in use cannot be deleted.
    cluster.api(0).delete("/api/v1/host-keys/fresh").assert_problem(&[409]);
    // The host key survives a restart, so clients can pin it.
    cluster.nodes[1].stop();
    cluster.nodes[1].start();
    cluster.wait_ready(1);
    assert_eq!(host_keys(cluster.nodes[1].socket_addr(cluster::SFTP_PORT)), [public]);
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn service_supports_per_node_overrides() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let mut service = service_spec(&cluster, "sftp");
    let override_port = cluster::SFTP_PORT + 7;
    service["nodes"] = json!({"n2": {"port": override_port}});
    cluster
        .api(0)
        .put("/api/v1/services/sftp?wait=enforced", &service)
        .assert_enforced();
    assert!(is_listening(cluster.nodes[0].socket_addr(cluster::SFTP_PORT)));
    assert!(!is_listening(cluster.nodes[1].socket_addr(cluster::SFTP_PORT)));
    assert!(is_listening(cluster.nodes[1].socket_addr(override_port)));
    service["nodes"] = json!({"n2": {"enabled": false}});
    cluster
        .api(1)
        .put("/api/v1/services/sftp?wait=enforced", &service)
        .assert_enforced();
    assert!(!is_listening(cluster.nodes[1].socket_addr(override_port)));
    let ready = [0, 1].map(|node| cluster.api(node).get("/health/ready").status);
    assert_eq!(ready, [200, 503]);
    assert!(is_listening(cluster.nodes[0].socket_addr(cluster::SFTP_PORT)));
    for (node, flag, warns) in [
        ("n2", "--enabled=false", false),
        ("n9", "--enabled=false", true),
        ("n9", "--clear", false),
    ] {
        let output = cluster.cli(0, &["service", "override", "sftp", node, flag], b"");
        let text = output.combined();
        assert!(output.status.success(), "{text}");
        assert_eq!(text.contains("no node is named"), warns, "{text}");
    }
}

#[test]
#[ignore = "full: slow"]
fn status_reports_missing_storage_root() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    cluster.create_storage("unmounted", "strict");
    let mut account = Account::create(&cluster);
    account.update(
        &cluster,
        0,
        json!({"home": {"storage": "unmounted", "folder": "/a", "grants": [{"allow": ["all"], "deny": ["links"]}]}}),
    );
    std::fs::remove_dir_all(cluster.path("unmounted")).unwrap();
    Login::new(&cluster, &account, 0).sftp("mkdir new\n").assert_failed();
    eventually("the cluster is degraded", limits::START, || {
        let output = cluster.cli(0, &["status"], b"");
        let reported = output.status.code() == Some(7) && output.combined().contains("storage/unmounted: unhealthy");
        reported.then_some(()).ok_or_else(|| output.combined())
    });
}
