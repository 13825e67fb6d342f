//! Tests the admin port's use of the shared accept loop: PROXY protocol, bans, connection limits and shutdown.

use std::net::{Ipv4Addr, SocketAddr};

use serde_json::json;

use crate::auth::overload::idle_connections;
use crate::auth::preauth::{metric, start_balancer};
use crate::support::cluster::ADMIN_PORT;
use crate::support::process::{self, Process};
use crate::support::{Account, Cluster, Login, address, concurrent_guard, eventually, limits};

/// Unauthenticated connections that the admin port accepts from one address. Eight addresses reach the total limit.
const MAX_UNAUTHENTICATED_PER_ADDRESS: usize = 64;

const HEALTH_PORT: u16 = 7446;

/// Sends a request to the first node as the owner, from the address `from`. `through` is the node or a load balancer.
///
/// Returns the status code (0 if there was no response) and the body.
fn send_request(cluster: &Cluster, from: Ipv4Addr, through: SocketAddr, method: &str, path: &str) -> (u16, String) {
    let mut command = process::command("curl");
    command
        .args(["--silent", "--max-time", "20", "--request", method])
        .args(["--interface", &from.to_string()])
        // The certificate is not valid for the load balancer's address.
        .args(["--connect-to", &format!("::{through}")])
        .arg("--cacert")
        .arg(cluster.nodes[0].data_dir.join("cluster/ca.crt"))
        .args(["--header", &format!("Authorization: Bearer {}", cluster.token)])
        .args(["--header", "Content-Type: application/json"])
        .args(["--write-out", "\n%{http_code}"])
        .arg(format!("https://localhost:{ADMIN_PORT}{path}"));
    if method == "PUT" {
        command.args(["--data", "{\"spec\": {}}"]);
    }
    let output = process::run(command, b"").stdout;
    let (body, status) = output.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), body.to_owned())
}

/// Restarts the first node with a configuration that trusts PROXY headers from `balancers`.
fn trust_balancers(cluster: &Cluster, balancers: &[Ipv4Addr]) {
    let node = &cluster.nodes[0];
    node.stop();
    let file = node.data_dir.join("argosy.toml");
    let text = std::fs::read_to_string(&file).unwrap();
    let networks: Vec<_> = balancers.iter().map(|ip| format!("{ip}/32")).collect();
    let line = "admin_proxy_networks = ";
    let changed = text.replace(&format!("{line}[]"), &format!("{line}{networks:?}"));
    assert_ne!(changed, text, "the setting was not found in argosy.toml");
    std::fs::write(file, changed).unwrap();
    node.start();
    cluster.wait_ready(0);
}

#[test]
#[ignore = "full: slow"]
fn proxy_header_identifies_client_for_history_and_bans() {
    let _guard = concurrent_guard();
    let v1 = b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 443\r\n";
    let v2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c\xcb\x00\x71\x09\xcb\x00\x71\x01\x10\x00\x01\xbb";
    let mut cluster = Cluster::empty();
    // A cluster's addresses are allocated before its nodes start.
    let server = cluster.next_node().socket_addr(ADMIN_PORT);
    let [(first, first_ip), (second, second_ip), (untrusted, _)] =
        [&v1[..], &v2[..], &v1[..]].map(|header| start_balancer(header, server));
    cluster.init();
    trust_balancers(&cluster, &[first_ip, second_ip]);
    let client = address::allocate_client();
    for (through, name, from) in [(first, "one", "203.0.113.7"), (second, "two", "203.0.113.9")] {
        let path = format!("/api/v1/groups/{name}");
        let (status, body) = send_request(&cluster, client, through, "PUT", &path);
        assert_eq!(status, 200, "{body}");
        let history = cluster
            .api(0)
            .get(&format!("/api/v1/history?kind=group&name={name}"))
            .assert_ok();
        assert!(history.text().contains(from), "{}", history.text());
    }
    // The node drops connections with a header from an untrusted peer, and those without one from a trusted balancer.
    assert_eq!(send_request(&cluster, client, untrusted, "GET", "/health/live").0, 0);
    assert_eq!(send_request(&cluster, first_ip, server, "GET", "/health/live").0, 0);
    assert_eq!(send_request(&cluster, client, server, "GET", "/health/live").0, 200);
    let metrics = cluster.api(0).get("/metrics").text();
    for kind in ["untrusted", "missing"] {
        let line = format!("argosy_listener_proxy_errors_total{{kind=\"{kind}\"}} 1");
        assert!(metrics.contains(&line), "{line} in\n{metrics}");
    }
    let ban = json!({"network": "203.0.113.7/32", "reason": "abuse"});
    cluster
        .api(0)
        .put("/api/v1/bans/abuse?wait=enforced", &ban)
        .assert_enforced();
    assert_eq!(send_request(&cluster, client, first, "GET", "/api/v1/status").0, 403);
    assert_eq!(send_request(&cluster, client, first, "GET", "/health/ready").0, 200);
    assert_eq!(send_request(&cluster, client, first, "GET", "/metrics").0, 200);
    assert_eq!(send_request(&cluster, client, second, "GET", "/api/v1/status").0, 200);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn health_port_serves_only_health_checks_even_to_an_owner() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let health = node.socket_addr(HEALTH_PORT);
    let client = address::allocate_client();

    node.stop();
    let file = node.data_dir.join("argosy.toml");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, format!("health_address = \"{health}\"\n{text}")).unwrap();
    node.start();
    cluster.wait_ready(0);

    for (method, path, expected) in [
        ("GET", "/health/live", 200),
        ("GET", "/health/ready", 200),
        ("PUT", "/health/live", 405),
        ("GET", "/metrics", 404),
        ("GET", "/api/v1/status", 404),
        ("PUT", "/api/v1/groups/one", 404),
        ("GET", "/console/", 404),
        ("GET", "/", 404),
    ] {
        let (status, body) = send_request(&cluster, client, health, method, path);
        assert_eq!(status, expected, "{method} {path}: {body}");
    }
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn flood_spares_health_checks_and_follower_which_ends_on_stop() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = cluster.nodes[0].socket_addr(ADMIN_PORT);
    let flooders = [(); 8].map(|()| address::allocate_client());
    let other = address::allocate_client();
    // The follower is the oldest connection from an address that then floods the port.
    let mut follower = process::command("curl");
    follower
        .args(["--interface", &flooders[0].to_string()])
        .args(["--silent", "--no-buffer", "--cacert"])
        .arg(cluster.nodes[0].data_dir.join("cluster/ca.crt"))
        .args(["--header", &format!("Authorization: Bearer {}", cluster.token)])
        .arg(format!("https://{server}/api/v1/events/follow"));
    let log_path = cluster.path("follower.log");
    let mut follower = Process::start("the follower", follower, &log_path);
    let text = || std::fs::read_to_string(&log_path).unwrap_or_default();
    eventually("the follower has started", limits::LINE, || {
        text().contains("event: begin").then_some(()).ok_or_else(text)
    });
    let flood = idle_connections(&flooders, MAX_UNAUTHENTICATED_PER_ADDRESS, server);
    for path in ["/health/ready", "/api/v1/status"] {
        assert_eq!(send_request(&cluster, other, server, "GET", path).0, 200);
    }
    eventually("an eviction is counted", limits::LINE, || {
        let evicted = metric(
            &cluster,
            0,
            "argosy_listener_rejected_total{reason=\"evicted\",service=\"admin\"}",
        );
        (evicted > 0.0).then_some(()).ok_or_else(String::new)
    });
    drop(flood);
    cluster.nodes[0].stop();
    assert!(
        follower.wait(limits::LINE).success(),
        "the follower was cut off: {}",
        text()
    );
    assert!(text().contains("event: end"), "{}", text());
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn stopping_node_hands_over_and_serves_during_delay() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let account = Account::create(&cluster);
    let node = &cluster.nodes[1];
    node.stop();
    // The delay exceeds the stop timeout, so only the second signal can stop the node in time.
    node.start_with(|command| {
        command.env("ARGOSY_SHUTDOWN_DELAY", "10m");
    });
    cluster.wait_ready(1);
    eventually("the second node is the leader", limits::START, || {
        let output = cluster.cli(0, &["node", "transfer-leader", &node.name], b"");
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
    node.process().as_ref().unwrap().terminate();
    let api = cluster.api(1);
    eventually("the node reports that it is not ready", limits::RESPONSE, || {
        let ready = api.request("GET", "/health/ready", &[], b"")?;
        let is_stopping = ready.status == 503 && ready.text().contains("the node is shutting down");
        is_stopping.then_some(()).ok_or_else(|| ready.text())
    });
    assert_eq!(api.get("/health/live").status, 200);
    eventually("the first node is the leader", limits::START, || {
        let leader = cluster.leader(0);
        (leader == 0)
            .then_some(())
            .ok_or_else(|| format!("node {leader} is the leader"))
    });
    assert!(Login::new(&cluster, &account, 1).succeeds());
    node.stop();
    cluster.assert_no_panics();
}
