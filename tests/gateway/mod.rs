//! Real gateways between real clients and a cluster.

mod hostile;
mod protections;

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use argosy_remote::testing::ftp::{FtpServer, Program};
use argosy_remote::testing::sftp::Sshd;
use argosy_remote::testing::smb::Samba;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustix::net::{AddressFamily, SocketType, sockopt};
use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::ftp::curl;
use crate::support::account::random_bytes;
use crate::support::cluster::{SFTP_PORT, argosy};
use crate::support::process::{self, CommandOutput, Process};
use crate::support::{
    Account, Cluster, Login, Service, address, concurrent_guard, eventually, exclusive_guard, limits, repository_root,
    temp_dir,
};

const NODE_PORT: u16 = 7500;

fn cli(cluster: &Cluster, line: &str) -> CommandOutput {
    cluster.cli(0, &Vec::from_iter(line.split(' ')), b"")
}

#[track_caller]
fn assert_refused(output: CommandOutput, reason: &str) {
    let output = output.assert_failed().combined();
    assert!(output.contains(reason), "{output}");
}

#[track_caller]
fn await_output(cluster: &Cluster, line: &str, expected: &str) {
    eventually(expected, limits::START, || {
        let output = cli(cluster, line).combined();
        output.contains(expected).then_some(()).ok_or(output)
    });
}

/// Returns the events of all nodes that have this name.
fn events(cluster: &Cluster, name: &str) -> Vec<Value> {
    let all = (0..cluster.nodes.len()).flat_map(|node| read_journal(cluster, node));
    all.filter(|event| event["event"] == name).collect()
}

#[track_caller]
fn await_event(cluster: &Cluster, name: &str, is_match: impl Fn(&Value) -> bool) -> Value {
    eventually(name, limits::START, || {
        events(cluster, name)
            .into_iter()
            .find(&is_match)
            .ok_or_else(String::new)
    })
}

fn connect_from(source: Ipv4Addr, server: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = rustix::net::socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        rustix::net::SocketFlags::CLOEXEC,
        None,
    )?;
    rustix::net::bind(&socket, &SocketAddr::from((source, 0)))?;
    rustix::net::connect(&socket, &server)?;
    let socket = TcpStream::from(socket);
    socket.set_read_timeout(Some(limits::LINE))?;
    Ok(socket)
}

/// Returns a connection on which a node has greeted the client.
fn greeted(source: Ipv4Addr, server: SocketAddr) -> std::io::Result<TcpStream> {
    let mut socket = connect_from(source, server)?;
    socket.read_exact(&mut [0; 3])?;
    Ok(socket)
}

/// A gateway's resource and process.
pub struct Gateway {
    name: String,
    pub address: Ipv4Addr,
    token: String,
    process: Option<Process>,
}

impl Gateway {
    fn create(cluster: &Cluster, name: &str) -> Self {
        let address = address::allocate_client();
        let line = format!("gateway create {name} --address {address}:{NODE_PORT} --service-address {address}");
        let output = cli(cluster, &line).assert_ok().stdout;
        Self {
            name: name.to_owned(),
            address,
            token: output.lines().next().unwrap().to_owned(),
            process: None,
        }
    }

    /// Creates and runs a gateway, and waits until all nodes are connected.
    pub fn start(cluster: &Cluster, name: &str) -> Self {
        let mut gateway = Self::create(cluster, name);
        gateway.serve(cluster, name);
        gateway.await_state(cluster, "healthy");
        gateway
    }

    fn serve(&mut self, cluster: &Cluster, folder: &str) {
        self.process = None;
        let mut command = argosy();
        let input = cluster.path("gateway.token");
        fs::write(&input, &self.token).unwrap();
        command.args([
            "gateway",
            "serve",
            "--token-stdin",
            "--listen",
            &self.port(NODE_PORT).to_string(),
            "--data",
        ]);
        command.arg(cluster.path(folder));
        self.process = Some(Process::start_with_input(
            "gateway",
            command,
            &input,
            &cluster.path("gateway.log"),
        ));
    }

    fn port(&self, port: u16) -> SocketAddr {
        (self.address, port).into()
    }

    #[track_caller]
    fn await_state(&self, cluster: &Cluster, state: &str) {
        await_output(
            cluster,
            &format!("gateway show {} -o json", self.name),
            &format!(r#""state": "{state}""#),
        );
    }

    fn get(&self, path: &str) -> String {
        let mut curl = process::command("curl");
        curl.args(["--silent", &format!("http://{}{path}", self.port(NODE_PORT))]);
        process::run(curl, b"").stdout
    }

    #[track_caller]
    fn await_metric(&self, line: &str) {
        eventually(line, limits::START, || {
            let metrics = self.get("/metrics");
            metrics.lines().any(|found| found == line).then_some(()).ok_or(metrics)
        });
    }

    fn login(&self, cluster: &Cluster, account: &Account) -> Login {
        Login {
            server: self.port(SFTP_PORT),
            ..Login::new(cluster, account, 0)
        }
    }
}

fn publish<'a>(cluster: &'a Cluster, kind: &str) -> Service<'a> {
    let is_plain = matches!(kind, "ftp" | "http");
    let mut fields = json!({"gateways": ["dmz-1"], "publish_unencrypted": is_plain});
    if kind.starts_with("ftp") {
        fields["ftp"] = json!({"passive_ports": "24000-24001"});
    }
    Service::create_with_tls(cluster, kind, &fields)
}

#[test]
#[ignore = "full: repeats a rule through a gateway"]
fn restored_cluster_leaves_the_gateways_alone_until_it_is_resumed() {
    let _guard = concurrent_guard();
    let original = Cluster::start(1);
    let gateway = Gateway::start(&original, "dmz-1");
    let file = original.path("argosy.backup");
    let passphrase = b"the passphrase of the backup";
    let flags = [file.to_str().unwrap(), "--backup-passphrase-file=-"];
    original
        .cli(0, &[["backup", "create"], flags].concat(), passphrase)
        .assert_ok();

    let mut copy = Cluster::empty();
    let node = copy.next_node();
    let mut restore = argosy();
    restore.args(["backup", "restore"]).args(flags);
    node.add_flags(&mut restore);
    process::run(restore, passphrase).assert_ok();
    node.start();
    copy.token.clone_from(&original.token);
    copy.nodes.push(node);
    copy.wait_ready(0);
    await_output(&copy, "status", "a restored cluster does not connect");
    gateway.await_metric("argosy_gateway_ready_nodes 1");

    cli(&copy, "node job resume").assert_ok();
    gateway.await_state(&copy, "healthy");
}

#[test]
fn clients_of_every_protocol_keep_their_addresses() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    assert_refused(cli(&cluster, "service set sftp --gateway dmz-1"), "does not exist");
    let mut gateway = Gateway::create(&cluster, "dmz-1");
    await_output(&cluster, "status", "gateway dmz-1 is not enrolled yet");
    gateway.serve(&cluster, "dmz-1");
    cli(&cluster, "service set sftp --gateway dmz-1 --wait").assert_ok();
    let account = Account::create(&cluster);
    let local = temp_dir();
    let source = local.path().join("source");
    let copy = local.path().join("copy");
    let content = random_bytes(1, 3_000_001);
    let login = gateway.login(&cluster, &account);
    fs::write(&source, &content).unwrap();
    login
        .sftp(&format!("put {} sftp\nget sftp {}", source.display(), copy.display()))
        .assert_ok();
    assert!(fs::read(&copy).unwrap() == content);

    assert_refused(
        cli(&cluster, "service create plain --type ftp --port 7021 --gateway dmz-1"),
        "--publish-unencrypted",
    );
    let client = login.source_ip.to_string();
    let active = format!("--ftp-port {}", login.source_ip);
    for (kind, scheme, options) in [
        ("ftp", "ftp", &["", "--disable-epsv", &active][..]),
        ("ftps", "ftp", &["--ssl-reqd"]),
        ("ftps-implicit", "ftps", &[""]),
        ("http", "http", &[""]),
        ("https", "https", &["", "--http1.1"]),
    ] {
        let service = publish(&cluster, kind);
        let folder = if kind.starts_with("http") { "dav/" } else { "" };
        for (number, options) in options.iter().enumerate() {
            let url = format!("{scheme}://{}/{folder}{kind}{number}", gateway.port(service.port));
            for (flag, file) in [("-T", &source), ("-o", &copy)] {
                let mut command = curl(&account, &["--fail", "--insecure", "--interface", &client, &url, flag]);
                command.arg(file).args(options.split_whitespace());
                process::run(command, b"").assert_ok();
            }
            assert!(fs::read(&copy).unwrap() == content, "{kind} {options}");
            fs::remove_file(&copy).unwrap();
        }
    }
    await_event(&cluster, "file-downloaded", |event| event["path"] == "/https1");
    for event in ["login-accepted", "file-arrived", "session-ended"]
        .into_iter()
        .flat_map(|name| events(&cluster, name))
    {
        assert!(
            event["gateway"] == "dmz-1" && event["peer"].as_str().unwrap().starts_with(&format!("{client}:")),
            "{event}"
        );
    }

    // Banned and excess connections reach no node, even if the address is exempt when it connects directly.
    let server = gateway.port(SFTP_PORT);
    let banned = address::allocate_client();
    cli(&cluster, &format!("settings set --exempt-network {banned}")).assert_ok();
    cli(&cluster, &format!("ban create scanner --network {banned} --wait")).assert_ok();
    assert!(greeted(banned, server).is_err());
    greeted(banned, cluster.nodes[0].socket_addr(SFTP_PORT)).unwrap();
    cli(&cluster, "service set sftp --max-connections-per-address 2 --wait").assert_ok();
    let greedy = address::allocate_client();
    let open = [(); 2].map(|()| greeted(greedy, server).unwrap());
    assert!(greeted(greedy, server).is_err() && login.succeeds());
    gateway.await_metric(r#"argosy_gateway_rejected_total{reason="banned",service="sftp"} 1"#);
    gateway.await_metric(r#"argosy_gateway_rejected_total{reason="connections-per-address",service="sftp"} 1"#);
    assert_eq!(events(&cluster, "connection-banned").first(), None);
    drop(open);
    gateway.await_metric("argosy_gateway_connections 0");

    // Ports follow the configuration, and a failure is reported.
    assert_refused(
        cli(&cluster, &format!("service set sftp --public-port {NODE_PORT} --wait")),
        "gateway/dmz-1: failed to bind",
    );
    gateway.await_state(&cluster, "degraded");
    cli(&cluster, "service set sftp --public-port 7022 --wait").assert_ok();
    greeted(login.source_ip, gateway.port(7022)).unwrap();
    assert!(connect_from(login.source_ip, server).is_err());
    cli(&cluster, "service set sftp --gateway none --wait").assert_ok();
    assert!(connect_from(login.source_ip, gateway.port(7022)).is_err());
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn clients_follow_weights_drains_and_failures() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let gateway = Gateway::start(&cluster, "dmz-1");
    cli(&cluster, "service set sftp --gateway dmz-1 --wait").assert_ok();
    let account = Account::create(&cluster);
    // A node that is slow on a busy machine loses a client to another, so each case is tried until it holds.
    let await_nodes = |expected: &[&str]| {
        eventually(&format!("clients on {expected:?}"), 2 * limits::START, || {
            let mut nodes = Vec::from_iter(expected.iter().map(|_| {
                let login = gateway.login(&cluster, &account);
                login.sftp("pwd").assert_ok();
                let is_own = |event: &Value| {
                    event["peer"]
                        .as_str()
                        .unwrap()
                        .starts_with(&format!("{}:", login.source_ip))
                };
                await_event(&cluster, "login-accepted", is_own)["node"]
                    .as_str()
                    .unwrap()
                    .to_owned()
            }));
            nodes.sort();
            (nodes == expected).then_some(()).ok_or(format!("{nodes:?}"))
        });
    };
    cli(&cluster, "gateway set dmz-1 --weight n1=0 --weight n2=2 --wait").assert_ok();
    await_nodes(&["n2", "n2", "n3"]);
    cluster.cli(1, &["node", "drain"], b"").assert_ok();
    await_nodes(&["n3", "n3"]);
    // The first client is offered to the frozen node.
    cluster.nodes[2].pause();
    await_nodes(&["n1", "n1"]);
    cluster.nodes[2].resume();
    await_nodes(&["n3"]);
    cluster.nodes[2].kill();
    await_nodes(&["n1"]);
    cluster.cli(1, &["node", "undrain"], b"").assert_ok();
    await_nodes(&["n2", "n2"]);
    assert!(gateway.get("/health/ready").contains(r#""ready":true"#));
    cluster.nodes[..2].iter().for_each(|node| node.kill());
    eventually("the port closes", limits::START, || {
        TcpStream::connect(gateway.port(SFTP_PORT))
            .err()
            .ok_or_else(String::new)
    });
    assert!(gateway.get("/health/ready").contains("no ready node"));
}

/// A plain FTP session.
struct Ftp(BufReader<TcpStream>);

impl Ftp {
    fn log_in(server: SocketAddr, account: &Account) -> Self {
        let mut this = Self(BufReader::new(connect_from(Ipv4Addr::LOCALHOST, server).unwrap()));
        this.expect("220");
        this.send(&format!("USER {}", account.name), "331");
        this.send(&format!("PASS {}", account.password), "230");
        this.send("TYPE I", "200");
        this
    }

    #[track_caller]
    fn expect(&mut self, code: &str) -> String {
        let mut reply = String::new();
        self.0.read_line(&mut reply).unwrap();
        assert!(reply.starts_with(code), "{reply}");
        reply
    }

    #[track_caller]
    fn send(&mut self, command: &str, code: &str) -> String {
        self.0.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
        self.expect(code)
    }

    fn passive_port(&mut self) -> SocketAddr {
        let port = self.send("EPSV", "229").split('|').nth(3).unwrap().parse().unwrap();
        SocketAddr::new(self.0.get_ref().peer_addr().unwrap().ip(), port)
    }

    /// Returns the data connection of `command`.
    fn start(&mut self, command: &str) -> TcpStream {
        let data = connect_from(Ipv4Addr::LOCALHOST, self.passive_port()).unwrap();
        self.send(command, "150");
        data
    }
}

#[test]
#[ignore = "full: slow"]
fn failure_never_looks_like_the_end_of_a_file() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut gateway = Gateway::start(&cluster, "dmz-1");
    let service = publish(&cluster, "ftp");
    let mut account = Account::new(&cluster);
    account.spec["home"]["after_download"] = json!({"action": "delete"});
    account.put(&cluster, 0);
    let server = gateway.port(service.port);
    let mut ftp = Ftp::log_in(server, &account);

    // Another address cannot take the data connection, and a client that keeps every port does not take them from others.
    let port = ftp.passive_port();
    let mut second = Ftp::log_in(server, &account);
    assert!(greeted(address::allocate_client(), port).is_err());
    second.passive_port();
    let other = address::allocate_client().to_string();
    process::run(
        curl(&account, &["--interface", &other, &format!("ftp://{server}/")]),
        b"",
    )
    .assert_ok();
    drop(second);

    // Only a download that the client has read to its end counts as collected.
    let [unread, read] = ["unread", "read"].map(|name| account.write_file(name, &[7; 20_000]));
    let mut data = ftp.start("RETR unread");
    data.read_exact(&mut [0; 10]).unwrap();
    ftp.expect("226");
    drop(data);
    assert_eq!(ftp.start("RETR read").read_to_end(&mut Vec::new()).unwrap(), 20_000);
    ftp.expect("226");
    ftp.send("QUIT", "221");
    eventually("the file is collected", limits::START, || {
        (!read.exists()).then_some(()).ok_or_else(String::new)
    });
    assert!(unread.exists());

    // A client that does not read holds up no other. ABOR ends with urgent data.
    let mut ftp = Ftp::log_in(server, &account);
    let mut stalled = Ftp::log_in(server, &account);
    account.write_sparse_file("large", 1 << 30);
    let data = ftp.start("RETR large");
    let mut stalled_data = stalled.start("RETR large");
    rustix::net::send(ftp.0.get_ref(), b"ABOR\r\n", rustix::net::SendFlags::OOB).unwrap();
    ftp.expect("426");
    ftp.expect("22");
    drop(data);

    let mut data = ftp.start("STOR reset");
    data.write_all(&[1; 5000]).unwrap();
    sockopt::set_socket_linger(&data, Some(Duration::ZERO)).unwrap();
    drop(data);
    ftp.expect("4");

    let mut data = ftp.start("STOR interrupted");
    data.write_all(&[1; 5000]).unwrap();
    gateway.process.as_mut().unwrap().kill();
    assert!(std::io::copy(&mut stalled_data, &mut std::io::sink()).is_err());
    await_event(&cluster, "upload-aborted", |event| event["path"] == "/interrupted");
    assert_eq!(events(&cluster, "file-arrived").first(), None);

    await_event(&cluster, "gateway-down", |event| event["gateway"] == "dmz-1");
    assert_refused(cli(&cluster, "status"), "gateway dmz-1: no connection from n1");
    gateway.serve(&cluster, "dmz-1");
    await_event(&cluster, "gateway-up", |_| true);
    let mut data = Ftp::log_in(server, &account);
    let mut download = data.start("RETR large");
    cluster.nodes[0].kill();
    assert!(std::io::copy(&mut download, &mut std::io::sink()).is_err());
    std::mem::forget(service);
}

#[test]
#[ignore = "full: reads slowly for 10 s"]
fn slow_client_holds_little_data() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut gateway = Gateway::start(&cluster, "dmz-1");
    let service = publish(&cluster, "http");
    let account = Account::create(&cluster);
    account.write_sparse_file("large", 1 << 30);
    let server = gateway.port(service.port);
    let credentials = BASE64_STANDARD.encode(format!("{}:{}", account.name, account.password));
    let download = || {
        let mut client = connect_from(Ipv4Addr::LOCALHOST, server).unwrap();
        sockopt::set_socket_recv_buffer_size(&client, 32 * 1024).unwrap();
        write!(
            client,
            "GET /dav/large HTTP/1.1\r\nHost: a\r\nAuthorization: Basic {credentials}\r\n\r\n"
        )
        .unwrap();
        client
    };
    let read_slowly = |client: &mut TcpStream| {
        for _ in 0..100 {
            client.read_exact(&mut [0; 10_000]).unwrap();
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    let mut client = download();
    read_slowly(&mut client);
    let mut sockets = process::command("ss");
    sockets.args([
        "-Htn",
        "src",
        &gateway.address.to_string(),
        "or",
        "dst",
        &gateway.address.to_string(),
    ]);
    let sockets = process::run(sockets, b"").assert_ok().stdout;
    let queued: u64 = sockets
        .split_whitespace()
        .filter_map(|column| column.parse::<u64>().ok())
        .sum();
    println!("{queued} bytes are queued");
    // On a busy machine the node may count as distant, and its buffer shrinks only after a first burst.
    assert!((1..4 << 20).contains(&queued), "{sockets}");

    let mut client = download();
    client.read_exact(&mut [0]).unwrap();
    gateway.process.as_mut().unwrap().terminate();
    read_slowly(&mut client);
    std::mem::forget(service);
}

#[test]
#[ignore = "full: repeats a rule through a gateway"]
fn transfers_leave_through_the_first_gateway_that_works() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let sshd = Sshd::start();
    let ftpd = FtpServer::start(Program::Vsftpd, false);
    let samba = Samba::start_with("hosts deny = 127.0.0.1");
    let [mut first, second] = ["dmz-1", "dmz-2"].map(|name| Gateway::start(&cluster, name));
    let gateways = json!(["dmz-1", "dmz-2"]);
    let objects = json!({"objects": [
        {"kind": "storage", "name": "sftp", "spec": {
            "type": "sftp", "host": "localhost", "port": sshd.address.port(), "gateways": gateways,
            "username": Sshd::USER, "password": Sshd::PASSWORD, "host_keys": [sshd.host_key("ed25519")]}},
        {"kind": "storage", "name": "ftps", "spec": {
            "type": "ftp", "host": "127.0.0.1", "port": ftpd.port, "gateways": gateways, "root": "/files",
            "username": "anonymous", "password": "secret", "tls": {"ca_certificates": ftpd.pem}}},
        {"kind": "storage", "name": "smb", "spec": {
            "type": "smb", "host": "127.0.0.1", "port": samba.address.port(), "gateways": gateways,
            "share": Samba::SHARE, "username": Samba::USER, "password": Samba::PASSWORD, "require_encryption": true}},
        {"kind": "transfer", "name": "push", "spec": {
            "source": {"storage": "files", "path": "/out", "stable_for": "0s"}, "after": "delete",
            "destinations": [{"storage": "sftp"}, {"storage": "ftps"}, {"storage": "smb"}]}},
    ]});
    let out = cluster.path("files/out");
    let content = random_bytes(2, 2_000_000);
    fs::create_dir(&out).unwrap();
    fs::write(out.join("order"), &content).unwrap();
    cluster
        .cli(0, &["apply", "-f", "-", "--wait"], objects.to_string().as_bytes())
        .assert_ok();
    eventually("the deliveries", 2 * limits::START, || {
        (!out.join("order").exists()).then_some(()).ok_or_else(String::new)
    });
    for folder in [sshd.home(), ftpd.files(), samba.root()] {
        assert!(fs::read(folder.join("order")).unwrap() == content);
    }
    assert!(
        sshd.log().contains(&format!("from {} ", first.address)) && !sshd.log().contains("from 127.0.0.1 "),
        "{}",
        sshd.log()
    );

    first.process.as_mut().unwrap().kill();
    await_output(&cluster, "storage test sftp", "gateway dmz-2 connected to");
    assert!(sshd.log().contains(&format!("from {} ", second.address)));
    cli(&cluster, "gateway delete dmz-2 --yes --wait").assert_ok();
    assert_refused(cli(&cluster, "storage test sftp"), "dmz-2: the gateway is deleted");
    await_output(
        &cluster,
        "status",
        "storage sftp uses gateway dmz-2, which has been deleted",
    );
}

#[test]
#[ignore = "full: slow"]
fn token_works_once_and_revocation_cuts_off_at_once() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut gateway = Gateway::start(&cluster, "dmz-1");
    cli(&cluster, "service set sftp --gateway dmz-1 --wait").assert_ok();
    await_event(&cluster, "gateway-enrolled", |event| event["gateway"] == "dmz-1");
    let server = gateway.port(SFTP_PORT);
    let client = address::allocate_client();
    let exported = cli(&cluster, "export gateway dmz-1 -o json").assert_ok().stdout;
    cluster
        .cli(0, &["apply", "-f", "-", "--wait"], exported.as_bytes())
        .assert_ok();
    greeted(client, server).unwrap();

    gateway.serve(&cluster, "thief");
    await_output(&cluster, "status", "does not have the gateway's identity");
    assert!(connect_from(client, server).is_err());
    gateway.serve(&cluster, "dmz-1");
    gateway.await_state(&cluster, "healthy");

    let assert_cut_off = |command: &str| {
        let mut open = greeted(client, server).unwrap();
        let output = cli(&cluster, command).assert_ok();
        let error = open.read_to_end(&mut Vec::new()).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "{command}");
        output.stdout
    };
    assert_cut_off("gateway disable dmz-1 --wait");
    cli(&cluster, "gateway enable dmz-1 --wait").assert_ok();
    let before = cluster.api(0).get("/api/v1/gateways").json()["revision"].clone();
    gateway.token = assert_cut_off("gateway rotate dmz-1 --yes --wait")
        .lines()
        .next()
        .unwrap()
        .to_owned();
    await_output(&cluster, "status", "does not have the gateway's identity");
    cli(&cluster, &format!("history rollback {before} --yes"));
    await_event(&cluster, "gateway-down", |_| true);
    assert_refused(cli(&cluster, "status"), "gateway dmz-1: no connection from n1");
    gateway.serve(&cluster, "dmz-1");
    eventually("the outage ends", limits::START, || {
        let counts = ["gateway-down", "gateway-up"].map(|name| events(&cluster, name).len());
        (counts[0] == counts[1]).then_some(()).ok_or(format!("{counts:?}"))
    });
    assert!(cluster.path("dmz-1/gateway.json.old").exists());
    gateway.await_state(&cluster, "healthy");

    let before = cluster.api(0).get("/api/v1/gateways").json()["revision"].clone();
    assert_cut_off("gateway delete dmz-1 --yes --wait");
    cli(&cluster, &format!("history rollback {before} --yes")).assert_ok();
    cli(&cluster, "gateway enable dmz-1 --wait").assert_ok();
    await_output(&cluster, "status", "has no valid token");
}

#[test]
#[ignore = "full: needs nftables, and takes a minute"]
fn cluster_works_behind_a_firewall_that_lets_nothing_in() {
    let _guard = exclusive_guard();
    let folder = temp_dir();
    let mut command = process::command("unshare");
    command.args([
        "--net",
        "--mount",
        "--pid",
        "--mount-proc",
        "--kill-child",
        "/usr/bin/python3",
        "-B",
    ]);
    command.arg(repository_root().join("tests/gateway/zones.py"));
    command.arg(env!("CARGO_BIN_EXE_argosy")).arg(folder.path());
    process::run_with_timeout(command, b"", 5 * limits::CLIENT).assert_ok();
}
