//! What comes in before a login: balancers that say for whom they speak, strangers, and who comes while a service goes.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use serde_json::{Value, json};

use crate::support::cluster::SFTP_PORT;
use crate::support::{Account, Cluster, Login, address, limits, shared};

/// A connection from an address of one's own. It ends when dropped: a process that any test starts meanwhile does not
/// inherit it.
pub fn connect(from: Ipv4Addr, to: SocketAddr) -> TcpStream {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from((from, 0))).unwrap();
    rustix::net::connect(&socket, &to).unwrap();
    TcpStream::from(socket)
}

/// A second service on every node, like the first but for `fields`.
fn service(cluster: &Cluster, name: &str, port: u16, fields: Value) {
    let mut spec = cluster.api(0).get("/api/v1/services/sftp").ok().json()["spec"].clone();
    spec["port"] = json!(port);
    for (field, value) in fields.as_object().unwrap() {
        spec[field] = value.clone();
    }
    let path = format!("/api/v1/services/{name}?wait=enforced");
    cluster.api(0).put(&path, &spec).enforced();
}

/// A number in a node's metrics; 0 if it is not there.
pub fn metric(cluster: &Cluster, at: usize, line: &str) -> f64 {
    metric_in(&cluster.api(at).get("/metrics").text(), line)
}

/// A number in the text of a node's metrics; 0 if it is not there.
pub fn metric_in(text: &str, line: &str) -> f64 {
    let found = text.lines().find_map(|found| found.strip_prefix(line));
    found.map_or(0.0, |value| value.trim().parse().unwrap())
}

/// The memory of a node's process, in KiB.
pub fn memory(cluster: &Cluster, at: usize) -> u64 {
    cluster.nodes[at].process().as_ref().unwrap().status_kib("VmRSS")
}

/// Speaks for a client by a header, as a balancer does, and then carries bytes both ways.
pub fn balancer(header: &'static [u8], server: SocketAddr) -> (SocketAddr, Ipv4Addr) {
    let own = address::of_client();
    let listener = TcpListener::bind((own, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let mut node = connect(own, server);
            let _ = node.write_all(header);
            let (mut from, mut to) = (client.try_clone().unwrap(), node.try_clone().unwrap());
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut from, &mut to);
                let _ = to.shutdown(Shutdown::Both);
            });
            let (mut from, mut to) = (node, client);
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut from, &mut to);
                let _ = to.shutdown(Shutdown::Both);
            });
        }
    });
    (address, own)
}

#[test]
fn behind_a_balancer_the_address_of_its_header_counts() {
    let shared = shared();
    let mut account = Account::create(&shared);
    let port = SFTP_PORT + 140;
    let server = shared.nodes[0].at(port);
    let v2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c\xcb\x00\x71\x09\xcb\x00\x71\x01\x10\x00\x00\x16";
    let named = [
        (
            balancer(b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 22\r\n", server),
            "203.0.113.7:4711",
        ),
        (balancer(v2, server), "203.0.113.9:4096"),
    ];
    let trusted: Vec<_> = named.iter().map(|((_, own), _)| format!("{own}/32")).collect();
    service(&shared, "balanced", port, json!({"proxy_networks": trusted}));
    account.change(&shared, 0, json!({"allowed_networks": ["203.0.113.0/24"]}));
    for ((through, _), peer) in named {
        let mut login = Login::new(&shared, &account, 0);
        login.server = through;
        let mut idle = login.talk("idle.py", json!({}));
        idle.expect("started");
        let peers: Vec<_> = account
            .sessions(&shared, 2)
            .iter()
            .map(|row| row["peer"].clone())
            .collect();
        assert!(peers.contains(&json!(peer)), "{peers:?}");
    }
    // Past the balancer: the account's own networks do not hold the client's address.
    let mut past = Login::new(&shared, &account, 0);
    past.server = server;
    assert!(!past.works(), "a client past the balancer was let in");
    shared
        .api(0)
        .delete("/api/v1/services/balanced?wait=enforced")
        .enforced();
}

#[test]
fn a_header_from_a_stranger_gains_nothing_and_is_counted() {
    let shared = shared();
    let mut account = Account::create(&shared);
    account.change(&shared, 0, json!({"allowed_networks": ["203.0.113.0/24"]}));
    let server = shared.nodes[2].at(SFTP_PORT);
    let counted = || metric(&shared, 2, "argosy_listener_proxy_errors_total{kind=\"stranger\"}");
    let before = counted();
    let (through, _) = balancer(b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 22\r\n", server);
    let mut login = Login::new(&shared, &account, 2);
    login.server = through;
    assert!(!login.works(), "a stranger's header was believed");
    assert!(counted() > before);
    let mut stream = TcpStream::connect(server).unwrap();
    stream.set_read_timeout(Some(limits::LINE)).unwrap();
    stream
        .write_all(b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 22\r\nSSH-2.0-x\r\n")
        .unwrap();
    let mut said = Vec::new();
    let _ = stream.read_to_end(&mut said);
    assert!(
        said.starts_with(b"SSH-2.0-") && said.len() < 300,
        "{}",
        said.escape_ascii()
    );
}

#[test]
fn a_service_for_some_networks_is_for_them_alone() {
    let shared = shared();
    let account = Account::create(&shared);
    let port = SFTP_PORT + 141;
    let mut login = Login::new(&shared, &account, 0);
    login.server.set_port(port);
    let own = IpAddr::V4(login.from);
    service(
        &shared,
        "narrow",
        port,
        json!({"allowed_networks": [format!("{own}/32")]}),
    );
    assert!(login.works());
    let mut other = Login::new(&shared, &account, 0);
    other.server.set_port(port);
    assert!(!other.works(), "a foreign address was let in");
    shared.api(0).delete("/api/v1/services/narrow?wait=enforced").enforced();
}

#[test]
fn a_service_that_goes_off_lets_transfers_end_and_idle_sessions_go() {
    let shared = shared();
    let account = Account::create(&shared);
    let port = SFTP_PORT + 142;
    service(&shared, "leaving", port, json!({"drain": "15s"}));
    account.plant_long("long", 64 << 20);
    let mut login = Login::new(&shared, &account, 1);
    login.server.set_port(port);
    let mut reader = login.talk("slow_get.py", json!({"path": "/long"}));
    reader.expect("bytes");
    let mut idle = login.talk("idle.py", json!({}));
    idle.expect("started");
    service(&shared, "leaving", port, json!({"drain": "15s", "enabled": false}));
    let begun = std::time::Instant::now();
    assert!(TcpStream::connect(login.server).is_err(), "the port is still open");
    idle.within("ended", Duration::from_secs(12));
    reader.drain();
    for _ in 0..5 {
        reader.expect("bytes");
    }
    assert!(
        begun.elapsed() < Duration::from_secs(15),
        "the machine is too slow for this test"
    );
    reader.within("ended", limits::LINE);
    assert!(begun.elapsed() > Duration::from_secs(14), "cut before its time");
    shared
        .api(0)
        .delete("/api/v1/services/leaving?wait=enforced")
        .enforced();
}
