//! Tests every kind of service with floods of idle connections, bursts of logins, and the probes of a load balancer.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::auth::preauth::{connect_from, metric};
use crate::support::{Account, Cluster, Login, Service, address, concurrent_guard, eventually};
use crate::support::{exclusive_guard, limits, process, shared_cluster};
use crate::web::file_api::curl;

const KINDS: [&str; 6] = ["sftp", "ftp", "ftps", "ftps-implicit", "http", "https"];

fn create_service<'a>(cluster: &'a Cluster, kind: &str) -> Service<'a> {
    match kind {
        "sftp" => Service::create(cluster, &json!({})),
        _ => Service::create_with_tls(cluster, kind, &json!({})),
    }
}

/// Builds a command that logs in with a real client.
pub fn client(kind: &str, login: &Login) -> Command {
    let server = login.server;
    let url = match kind {
        "sftp" => return login.sftp_with(&["LogLevel=INFO"], None),
        "ftp" | "ftps" => format!("ftp://{server}/"),
        "ftps-implicit" => format!("ftps://{server}/"),
        _ => format!("{kind}://{server}/api/files/v1/tree/"),
    };
    let source = login.source_ip.to_string();
    let mut command = curl(&login.account, &["--fail", "--head", "--interface", &source, &url]);
    command.args((kind == "ftps").then_some("--ssl-reqd"));
    command
}

/// Opens `count` connections from each of `sources` and sends nothing.
pub fn idle_connections(sources: &[Ipv4Addr], count: usize, server: SocketAddr) -> Vec<TcpStream> {
    let sources = sources.iter().flat_map(|source| std::iter::repeat_n(*source, count));
    sources.map(|source| connect_from(source, server)).collect()
}

pub fn count(cluster: &Cluster, series: &str, labels: &str, service: &Service<'_>) -> f64 {
    let name = &service.name;
    metric(
        cluster,
        0,
        &format!("argosy_listener_{series}_total{{{labels}service=\"{name}\"}}"),
    )
}

#[test]
#[ignore = "full: slow"]
fn idle_connections_lock_nobody_out() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let flooders = [(); 10].map(|()| address::allocate_client());
    for kind in KINDS {
        let service = create_service(&shared, kind);
        let login = service.login(&account, 0);
        let mut slow = connect_from(login.source_ip, login.server);
        let _flood = idle_connections(&flooders, 20, login.server);
        process::run(client(kind, &service.login(&account, 0)), b"").assert_ok();
        eventually("an eviction is counted", limits::LINE, || {
            let evicted = count(&shared, "rejected", "reason=\"evicted\",", &service);
            (evicted > 0.0).then_some(()).ok_or_else(|| kind.to_owned())
        });
        // The oldest connection is the only one from its address, so it is still open.
        slow.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let read = slow.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert_eq!(read, Err(std::io::ErrorKind::WouldBlock), "{kind}");
    }
}

#[test]
#[ignore = "full: runs alone"]
fn simultaneous_logins_from_one_address_all_succeed() {
    let cluster = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let account = Account::create(cluster);
    for kind in ["sftp", "ftps", "https"] {
        let service = create_service(cluster, kind);
        let login = service.login(&account, 0);
        std::thread::scope(|scope| {
            for _ in 0..50 {
                scope.spawn(|| process::run(client(kind, &login), b"").assert_ok());
            }
        });
    }
}

#[test]
fn rejected_client_gets_the_reason() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let messages = [
        ":12: too many connections",
        "< 421 Too",
        "< 421 Too",
        "< 421 Too",
        "error: 503",
        "error: 503",
    ];
    for (kind, message) in KINDS.into_iter().zip(messages) {
        let mut service = create_service(&shared, kind);
        service.update(&json!({"max_connections_per_address": 1}));
        let login = service.login(&account, 0);
        // A busy node can count the client before the first connection, and then rejects that instead.
        eventually("the client is rejected", limits::LINE, || {
            let _first = connect_from(login.source_ip, login.server);
            let mut command = client(kind, &login);
            command.args((kind != "sftp").then_some("--verbose"));
            let output = process::run(command, b"").combined();
            output
                .contains(message)
                .then_some(())
                .ok_or(format!("{kind}: {output}"))
        });
    }
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn probes_are_counted_but_not_recorded() {
    let _guard = concurrent_guard();
    // No other test may cause a rejection on this node.
    let cluster = Cluster::start(1);
    let [direct, balancer, outsider] = [(); 3].map(|()| address::allocate_client());
    let local_v2 = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
    let probes: [(Ipv4Addr, &[u8]); 5] = [
        (direct, b""),
        (outsider, b""),
        (balancer, b""),
        (balancer, local_v2),
        (balancer, b"PROXY TCP4 203.0.113.7 203.0.113.1 4711 22\r\n"),
    ];
    let probe = |source, server, header: &[u8], resets: bool| {
        let mut stream = connect_from(source, server);
        stream.write_all(header).unwrap();
        rustix::net::sockopt::set_socket_linger(&stream, resets.then_some(Duration::ZERO)).unwrap();
    };
    let wait_for_probes = |service: &str, expected: usize| {
        let series = format!("argosy_listener_probes_total{{service=\"{service}\"}}");
        eventually("all probes are counted", limits::LINE, || {
            let counted = metric(&cluster, 0, &series);
            (counted == expected as f64)
                .then_some(())
                .ok_or_else(|| format!("{series} {counted}"))
        });
    };
    for kind in KINDS {
        let mut service = create_service(&cluster, kind);
        service.update(&json!({
            "proxy_networks": [format!("{balancer}/32")],
            "allowed_networks": [format!("{direct}/32"), "203.0.113.0/24"],
        }));
        let server = cluster.nodes[0].socket_addr(service.port);
        for (source, header) in probes {
            probe(source, server, header, false);
            probe(source, server, header, true);
        }
        wait_for_probes(&service.name, 2 * probes.len());
    }
    let admin = cluster.nodes[0].socket_addr(crate::support::cluster::ADMIN_PORT);
    let before = metric(&cluster, 0, "argosy_listener_probes_total{service=\"admin\"}");
    probe(direct, admin, b"", false);
    wait_for_probes("admin", before as usize + 1);
    assert_eq!(metric(&cluster, 0, "argosy_connections_rejected_total"), 0.0);
    // A connection that sends something is still recorded.
    let sftp = cluster.nodes[0].socket_addr(crate::support::cluster::SFTP_PORT);
    let mut stream = connect_from(direct, sftp);
    stream.write_all(b"not SSH\r\n").unwrap();
    eventually("the rejection is recorded", limits::LINE, || {
        let rejected = metric(&cluster, 0, "argosy_connections_rejected_total");
        (rejected == 1.0).then_some(()).ok_or_else(|| rejected.to_string())
    });
}
