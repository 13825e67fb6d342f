//! The admin port is opened by the common accept loop: balancers that speak for their clients, bans, limits, a stop.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde_json::json;

use crate::auth::preauth::{balancer, connect};
use crate::support::cluster::ADMIN_PORT;
use crate::support::process::{self, Process};
use crate::support::{Account, Cluster, Login, address, among_others, eventually, limits};

/// Connections of one address that the admin port takes.
const PER_ADDRESS: usize = 64;

/// Asks the first node as its owner, from an address and through a balancer or directly; the status code, 0 without an
/// answer, and the body.
fn ask(cluster: &Cluster, from: Ipv4Addr, through: SocketAddr, method: &str, path: &str) -> (u16, String) {
    let mut command = process::command("curl");
    command
        .args(["--silent", "--max-time", "20", "--request", method])
        .args(["--interface", &from.to_string()])
        // The certificate does not name the balancer.
        .args(["--connect-to", &format!("::{through}")])
        .arg("--cacert")
        .arg(cluster.nodes[0].data.join("cluster/ca.crt"))
        .args(["--header", &format!("Authorization: Bearer {}", cluster.token)])
        .args(["--header", "Content-Type: application/json"])
        .args(["--write-out", "\n%{http_code}"])
        .arg(format!("https://localhost:{ADMIN_PORT}{path}"));
    if method == "PUT" {
        command.args(["--data", "{\"spec\": {}}"]);
    }
    let said = process::run(command, b"").out;
    let (body, status) = said.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), body.to_owned())
}

/// Tells the first node, in its own configuration, whom to believe a PROXY header.
fn trust(cluster: &Cluster, balancers: &[Ipv4Addr]) {
    let node = &cluster.nodes[0];
    node.stop();
    let file = node.data.join("argosy.toml");
    let text = std::fs::read_to_string(&file).unwrap();
    let networks: Vec<_> = balancers.iter().map(|own| format!("{own}/32")).collect();
    let line = "admin_proxy_networks = ";
    let changed = text.replace(&format!("{line}[]"), &format!("{line}{networks:?}"));
    assert_ne!(changed, text, "the file does not name the key");
    std::fs::write(file, changed).unwrap();
    node.start();
    cluster.wait_ready(0);
}

#[test]
fn behind_a_balancer_the_admin_api_knows_its_client_and_bans_the_client_alone() {
    let _among = among_others();
    let v1 = b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 443\r\n";
    let v2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c\xcb\x00\x71\x09\xcb\x00\x71\x01\x10\x00\x01\xbb";
    let mut cluster = Cluster::empty();
    // The addresses of a cluster are known before its nodes run.
    let server = cluster.next_node().at(ADMIN_PORT);
    let [(first, one), (second, two), (stranger, _)] =
        [&v1[..], &v2[..], &v1[..]].map(|header| balancer(header, server));
    cluster.init();
    trust(&cluster, &[one, two]);
    let client = address::of_client();
    for (through, name, from) in [(first, "one", "203.0.113.7"), (second, "two", "203.0.113.9")] {
        let path = format!("/api/v1/groups/{name}");
        let (status, body) = ask(&cluster, client, through, "PUT", &path);
        assert_eq!(status, 200, "{body}");
        let history = cluster
            .api(0)
            .get(&format!("/api/v1/history?kind=group&name={name}"))
            .ok();
        assert!(history.text().contains(from), "{}", history.text());
    }
    // A stranger's header is no request, and neither is a connection without one from where one must come.
    assert_eq!(ask(&cluster, client, stranger, "GET", "/health/live").0, 0);
    assert_eq!(ask(&cluster, one, server, "GET", "/health/live").0, 0);
    assert_eq!(ask(&cluster, client, server, "GET", "/health/live").0, 200);
    let metrics = cluster.api(0).get("/metrics").text();
    for kind in ["stranger", "missing"] {
        let line = format!("argosy_listener_proxy_errors_total{{kind=\"{kind}\"}} 1");
        assert!(metrics.contains(&line), "{line} in\n{metrics}");
    }
    let ban = json!({"network": "203.0.113.7/32", "reason": "abuse"});
    cluster.api(0).put("/api/v1/bans/abuse?wait=enforced", &ban).enforced();
    assert_eq!(ask(&cluster, client, first, "GET", "/api/v1/status").0, 403);
    assert_eq!(ask(&cluster, client, first, "GET", "/health/ready").0, 200);
    assert_eq!(ask(&cluster, client, first, "GET", "/metrics").0, 200);
    assert_eq!(ask(&cluster, client, second, "GET", "/api/v1/status").0, 200);
    cluster.no_panics();
}

#[test]
fn one_address_cannot_take_every_place_of_the_admin_port_and_a_stop_ends_a_watch_in_good_order() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let server = cluster.nodes[0].at(ADMIN_PORT);
    let (crowd, other) = (address::of_client(), address::of_client());
    let held: Vec<_> = (0..PER_ADDRESS).map(|_| connect(crowd, server)).collect();
    let mut refused = connect(crowd, server);
    refused.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let _ = refused.write_all(b"\x16");
    // Closed, with a reset where something was sent before: never left open.
    let read = refused.read(&mut [0; 1]);
    assert!(
        match &read {
            Ok(length) => *length == 0,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        },
        "{read:?}"
    );
    assert_eq!(ask(&cluster, other, server, "GET", "/api/v1/status").0, 200);
    drop(held);

    let mut watch = process::command("curl");
    watch
        .args(["--silent", "--no-buffer", "--cacert"])
        .arg(cluster.nodes[0].data.join("cluster/ca.crt"))
        .args(["--header", &format!("Authorization: Bearer {}", cluster.token)])
        .arg(format!("https://{server}/api/v1/watch"));
    let told = cluster.path("told");
    let mut watch = Process::start("the watch", watch, &told);
    let text = || std::fs::read_to_string(&told).unwrap_or_default();
    eventually("the watch has begun", limits::LINE, || {
        text().contains("event: begin").then_some(()).ok_or_else(text)
    });
    cluster.nodes[0].stop();
    assert!(watch.wait(limits::LINE).success(), "the watch was cut: {}", text());
    assert!(text().contains("event: end"), "{}", text());
}

#[test]
fn a_node_that_is_told_to_stop_hands_over_and_serves_on_while_balancers_learn_that_it_is_not_ready() {
    let _among = among_others();
    let cluster = Cluster::start(2);
    let account = Account::create(&cluster);
    let node = &cluster.nodes[1];
    node.stop();
    // Longer than a stop may take here: only the second signal can end it.
    node.start_with(|command| {
        command.env("ARGOSY_SHUTDOWN_DELAY", "10m");
    });
    cluster.wait_ready(1);
    eventually("it leads", limits::START, || {
        let done = cluster.cli(0, &["node", "transfer-leader", &node.name], b"");
        done.status.success().then_some(()).ok_or_else(|| done.said())
    });
    node.process().as_ref().unwrap().terminate();
    let api = cluster.api(1);
    eventually("it is no longer ready", limits::ANSWER, || {
        let ready = api.ask("GET", "/health/ready", &[], b"")?;
        let is_told = ready.status == 503 && ready.text().contains("told to stop");
        is_told.then_some(()).ok_or_else(|| ready.text())
    });
    assert_eq!(api.get("/health/live").status, 200);
    eventually("the other one leads", limits::START, || {
        let leader = cluster.leader(0);
        (leader == 0).then_some(()).ok_or_else(|| format!("{leader} leads"))
    });
    assert!(Login::new(&cluster, &account, 1).works());
    node.stop();
    cluster.no_panics();
}
