//! Tests connection handling before login: PROXY protocol, allowed networks and draining a disabled service.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use serde_json::{Value, json};

use crate::support::cluster::SFTP_PORT;
use crate::support::{Account, Cluster, Login, address, limits, shared_cluster};

/// Connects from the source address `from`. The socket is close-on-exec, so that processes spawned by other tests
/// cannot keep it open after it is dropped.
pub fn connect_from(from: Ipv4Addr, to: SocketAddr) -> TcpStream {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from((from, 0))).unwrap();
    rustix::net::connect(&socket, &to).unwrap();
    TcpStream::from(socket)
}

/// Creates or replaces a copy of the default SFTP service, with `fields` overridden.
fn put_service(cluster: &Cluster, name: &str, port: u16, fields: Value) {
    let mut spec = cluster.api(0).get("/api/v1/services/sftp").assert_ok().json()["spec"].clone();
    spec["port"] = json!(port);
    for (field, value) in fields.as_object().unwrap() {
        spec[field] = value.clone();
    }
    let path = format!("/api/v1/services/{name}?wait=enforced");
    cluster.api(0).put(&path, &spec).assert_enforced();
}

/// Returns the value of `series` in the metrics of `node`, or 0 if it is absent.
pub fn metric(cluster: &Cluster, node: usize, series: &str) -> f64 {
    parse_metric(&cluster.api(node).get("/metrics").text(), series)
}

/// Returns the value of `series` in the metrics `text`, or 0 if it is absent.
pub fn parse_metric(text: &str, series: &str) -> f64 {
    let found = text.lines().find_map(|found| found.strip_prefix(series));
    found.map_or(0.0, |value| value.trim().parse().unwrap())
}

/// Returns the resident memory of `node` in KiB.
pub fn memory_kib(cluster: &Cluster, node: usize) -> u64 {
    cluster.nodes[node].process().as_ref().unwrap().status_kib("VmRSS")
}

/// Starts a TCP proxy that sends the PROXY `header` to `server` and then relays bytes in both directions.
///
/// Returns its listening address and the source address that it connects from.
pub fn start_balancer(header: &'static [u8], server: SocketAddr) -> (SocketAddr, Ipv4Addr) {
    let ip = address::allocate_client();
    let listener = TcpListener::bind((ip, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let mut node = connect_from(ip, server);
            let _ = node.write_all(header);
            let mut from = client.try_clone().unwrap();
            let mut to = node.try_clone().unwrap();
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut from, &mut to);
                let _ = to.shutdown(Shutdown::Both);
            });
            let mut from = node;
            let mut to = client;
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut from, &mut to);
                let _ = to.shutdown(Shutdown::Both);
            });
        }
    });
    (address, ip)
}

#[test]
fn uses_client_address_from_proxy_header() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let port = SFTP_PORT + 140;
    let server = shared.nodes[0].socket_addr(port);
    let v2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c\xcb\x00\x71\x09\xcb\x00\x71\x01\x10\x00\x00\x16";
    let balancers = [
        (
            start_balancer(b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 22\r\n", server),
            "203.0.113.7:4711",
        ),
        (start_balancer(v2, server), "203.0.113.9:4096"),
    ];
    let trusted: Vec<_> = balancers.iter().map(|((_, ip), _)| format!("{ip}/32")).collect();
    put_service(&shared, "balanced", port, json!({"proxy_networks": trusted}));
    account.update(&shared, 0, json!({"allowed_networks": ["203.0.113.0/24"]}));
    for ((through, _), peer) in balancers {
        let mut login = Login::new(&shared, &account, 0);
        login.server = through;
        let mut idle = login.spawn_python("idle.py", json!({}));
        idle.expect("started");
        let peers: Vec<_> = account
            .sessions(&shared, 2)
            .iter()
            .map(|row| row["peer"].clone())
            .collect();
        assert!(peers.contains(&json!(peer)), "{peers:?}");
    }
    // Without the balancer, the client's address is outside the account's allowed networks.
    let mut direct = Login::new(&shared, &account, 0);
    direct.server = server;
    assert!(!direct.succeeds(), "a client that bypassed the balancer logged in");
    shared
        .api(0)
        .delete("/api/v1/services/balanced?wait=enforced")
        .assert_enforced();
}

#[test]
fn rejects_and_counts_untrusted_proxy_header() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.update(&shared, 0, json!({"allowed_networks": ["203.0.113.0/24"]}));
    let server = shared.nodes[2].socket_addr(SFTP_PORT);
    let error_count = || metric(&shared, 2, "argosy_listener_proxy_errors_total{kind=\"untrusted\"}");
    let before = error_count();
    let (through, _) = start_balancer(b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 22\r\n", server);
    let mut login = Login::new(&shared, &account, 2);
    login.server = through;
    assert!(!login.succeeds(), "a PROXY header from an untrusted peer was accepted");
    assert!(error_count() > before);
    let mut stream = TcpStream::connect(server).unwrap();
    stream.set_read_timeout(Some(limits::LINE)).unwrap();
    stream
        .write_all(b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 22\r\nSSH-2.0-x\r\n")
        .unwrap();
    let mut received = Vec::new();
    let _ = stream.read_to_end(&mut received);
    assert!(
        received.starts_with(b"SSH-2.0-") && received.len() < 300,
        "{}",
        received.escape_ascii()
    );
}

#[test]
fn service_accepts_only_allowed_networks() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let port = SFTP_PORT + 141;
    let mut login = Login::new(&shared, &account, 0);
    login.server.set_port(port);
    let ip = IpAddr::V4(login.source_ip);
    put_service(
        &shared,
        "narrow",
        port,
        json!({"allowed_networks": [format!("{ip}/32")]}),
    );
    assert!(login.succeeds());
    let mut other = Login::new(&shared, &account, 0);
    other.server.set_port(port);
    assert!(!other.succeeds(), "an address outside the allowed networks logged in");
    shared
        .api(0)
        .delete("/api/v1/services/narrow?wait=enforced")
        .assert_enforced();
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn disabled_service_drains_transfers_and_closes_idle() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let port = SFTP_PORT + 142;
    put_service(&shared, "leaving", port, json!({"drain_timeout": "15s"}));
    account.write_sparse_file("long", 64 << 20);
    let mut login = Login::new(&shared, &account, 1);
    login.server.set_port(port);
    let mut reader = login.spawn_python("slow_get.py", json!({"path": "/long"}));
    reader.expect("bytes");
    let mut idle = login.spawn_python("idle.py", json!({}));
    idle.expect("started");
    put_service(
        &shared,
        "leaving",
        port,
        json!({"drain_timeout": "15s", "enabled": false}),
    );
    let start = std::time::Instant::now();
    assert!(TcpStream::connect(login.server).is_err(), "the port is still open");
    idle.expect_within("ended", Duration::from_secs(12));
    reader.drain();
    for _ in 0..5 {
        reader.expect("bytes");
    }
    assert!(
        start.elapsed() < Duration::from_secs(15),
        "the machine is too slow for this test"
    );
    reader.expect_within("ended", limits::LINE);
    assert!(
        start.elapsed() > Duration::from_secs(14),
        "the transfer was closed before the drain timeout"
    );
    shared
        .api(0)
        .delete("/api/v1/services/leaving?wait=enforced")
        .assert_enforced();
}
