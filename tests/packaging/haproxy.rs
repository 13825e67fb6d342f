//! Runs HAProxy with the shipped configuration in front of three nodes.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpStream};

use serde_json::json;

use crate::admin::events::read_journal;
use crate::ftp::curl;
use crate::support::cluster::{ADMIN_PORT, SFTP_PORT};
use crate::support::process::{self, Process};
use crate::support::{
    Account, Cluster, Login, Service, address, concurrent_guard, eventually, limits, repository_root,
};

/// The weights of the nodes.
const WEIGHTS: [usize; 3] = [2, 1, 1];
/// Number of connections in which each node gets as many as its weight.
const ROUND: usize = 4;
const CONTENT: &str = "through the load balancer";

/// Returns how many connections from `client` each node has recorded for `account`.
fn connections(cluster: &Cluster, account: &Account, client: Ipv4Addr) -> [usize; 3] {
    [0, 1, 2].map(|node| {
        let events = read_journal(cluster, node);
        let own = events.iter().filter(|event| event["account"] == account.name.as_str());
        let peers = own.filter_map(|event| event["peer"].as_str());
        let peers: BTreeSet<_> = peers.filter(|peer| peer.starts_with(&format!("{client}:"))).collect();
        peers.len()
    })
}

/// Starts HAProxy on the address of the cluster's next node, with the same ports as the nodes.
pub fn start_haproxy(cluster: &Cluster, https_port: u16, ftps_port: u16) -> Process {
    let balancer = cluster.next_node().address;
    let mut command = process::command("/usr/sbin/haproxy");
    // With `-W`, the first process stays root. Changing the user would cancel the signal that ends it with the tests.
    let config = repository_root().join("packaging/haproxy/haproxy.cfg");
    command.args(["-W", "-db", "-f"]).arg(config);
    command.env("PUBLIC_ADDRESS", balancer.to_string());
    command.env("NODE_ADMIN_PORT", ADMIN_PORT.to_string());
    for (index, node) in cluster.nodes.iter().enumerate() {
        command.env(format!("NODE_{}", index + 1), node.address.to_string());
        command.env(format!("WEIGHT_{}", index + 1), WEIGHTS[index].to_string());
    }
    for (name, port) in [("SFTP", SFTP_PORT), ("HTTPS", https_port), ("FTPS", ftps_port)] {
        command.env(format!("NODE_{name}_PORT"), port.to_string());
        command.env(format!("PUBLIC_{name}_PORT"), port.to_string());
    }
    let log = cluster.path("haproxy.log");
    let haproxy = Process::start("haproxy", command, &log);
    let read_log = || std::fs::read_to_string(&log).unwrap();
    eventually("HAProxy listens", limits::START, || {
        TcpStream::connect((balancer, 50_299)).map_err(|_| read_log())
    });
    haproxy
}

#[test]
#[ignore = "full: takes 20 s"]
fn shipped_configuration_balances_sftp_https_and_ftps() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    let balancer = cluster.next_node().address;
    account.write_file("f", CONTENT.as_bytes());
    let cli = |line: &str| cluster.cli(0, &line.split(' ').collect::<Vec<_>>(), b"").assert_ok();
    // HAProxy connects from the default loopback address.
    let trust = json!({"proxy_networks": ["127.0.0.1/32"]});
    // Not deleted at the end, when a node is down.
    let [https, ftps] =
        ["https", "ftps"].map(|kind| std::mem::ManuallyDrop::new(Service::create_with_tls(&cluster, kind, &trust)));
    for (node, ports) in [("n1", "50000-50099"), ("n2", "50100-50199"), ("n3", "50200-50299")] {
        cli(&format!(
            "service override {} {node} --passive-ports {ports}",
            ftps.name
        ));
    }
    cli("service set sftp --proxy-network 127.0.0.1/32 --wait");

    let _haproxy = start_haproxy(&cluster, https.port, ftps.port);
    let read_log = || std::fs::read_to_string(cluster.path("haproxy.log")).unwrap();

    let run_curl = |client: Ipv4Addr, arguments: &[&str]| {
        let mut command = curl(&account, &["--fail", "--insecure", "--interface", &client.to_string()]);
        command.args(arguments);
        let output = process::run(command, b"").assert_ok();
        assert_eq!(output.stdout, CONTENT);
        output.stderr
    };
    let ftps_url = format!("ftp://{balancer}:{}/f", ftps.port);
    let over_ftps = |client| drop(run_curl(client, &["--ssl-reqd", &ftps_url]));
    let over_https = |client| drop(run_curl(client, &[&format!("https://{balancer}:{}/dav/f", https.port)]));
    let over_sftp = |client| {
        let mut login = Login::new(&cluster, &account, 0);
        login.server = (balancer, SFTP_PORT).into();
        login.source_ip = client;
        login.sftp("get f /dev/null").assert_ok();
    };
    // A round is repeated if a slow health check has taken a node out of the rotation for a moment.
    let assert_spread = |download: &dyn Fn(Ipv4Addr), expected: [usize; 3]| {
        eventually("connections are spread by weight", limits::START, || {
            let client = address::allocate_client();
            (0..ROUND).for_each(|_| download(client));
            let counts = eventually("the nodes record the client's address", limits::START, || {
                let counts = connections(&cluster, &account, client);
                let is_complete = counts.iter().sum::<usize>() == ROUND;
                is_complete.then_some(counts).ok_or(format!("{counts:?}"))
            });
            (counts == expected).then_some(()).ok_or(format!("{counts:?}"))
        });
    };
    let clients: [&dyn Fn(Ipv4Addr); 3] = [&over_sftp, &over_https, &over_ftps];
    clients.iter().for_each(|download| assert_spread(download, WEIGHTS));

    // Only the control connection goes through HAProxy.
    for node in &cluster.nodes {
        let service = &ftps.name;
        let name = &node.name;
        let ip = node.address;
        cli(&format!("service override {service} {name} --passive-address {ip}"));
    }
    cli(&format!("service set {} --epsv false --wait", ftps.name));
    let arguments = ["--ssl-reqd", "--verbose", "--no-ftp-skip-pasv-ip", &ftps_url];
    let trace = run_curl(address::allocate_client(), &arguments);
    let mut direct = cluster.nodes.iter().map(|node| format!("Trying {}:50", node.address));
    assert!(direct.any(|line| trace.contains(&line)), "{trace}");

    cli("node drain n2");
    cluster.nodes[2].kill();
    for (node, reason) in [("node-2", "code: 503"), ("node-3", "Layer")] {
        eventually("the node leaves the rotation", limits::START, || {
            let log = read_log();
            let down = format!("ready/{node} is DOWN");
            let is_down = log.lines().any(|line| line.contains(&down) && line.contains(reason));
            is_down.then_some(()).ok_or(log)
        });
    }
    assert_spread(&over_https, [ROUND, 0, 0]);
}
