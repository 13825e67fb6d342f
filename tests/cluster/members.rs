//! Learners, DNS names as peer addresses, and draining.

use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::cluster::{ADMIN_PORT, PEER_PORT, SFTP_PORT, argosy};
use crate::support::process::{self, CommandOutput, Process};
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits};

fn cli(cluster: &Cluster, node: usize, line: &str) -> CommandOutput {
    cluster.cli(node, &line.split(' ').collect::<Vec<_>>(), b"")
}

fn status(cluster: &Cluster, node: usize) -> Value {
    cluster.api(node).get("/api/v1/status").assert_ok().json()
}

/// Waits until the status on `node` satisfies `condition`, and returns it.
#[track_caller]
fn wait_status(cluster: &Cluster, node: usize, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    eventually(what, limits::START, || {
        let status = cluster.api(node).request("GET", "/api/v1/status", &[], b"")?.json();
        if condition(&status) {
            Ok(status)
        } else {
            Err(status.to_string())
        }
    })
}

#[track_caller]
fn wait_event(cluster: &Cluster, node: usize, name: &str) {
    eventually(name, limits::START, || {
        let found = read_journal(cluster, node).iter().any(|event| event["event"] == name);
        found.then_some(()).ok_or_else(|| "not in the journal".to_owned())
    });
}

#[test]
#[ignore = "full: slow"]
fn learner_with_dns_name_serves_clients_moves_and_changes_role() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    let learner = cluster.next_node();
    let hosts = cluster.path("hosts");
    let resolve_with_hosts = |command: &mut Command| {
        command
            .env("LD_PRELOAD", "libnss_wrapper.so")
            .env("NSS_WRAPPER_HOSTS", &hosts);
    };
    // The first address is not the node's.
    let first = learner.address;
    let unused = crate::support::address::allocate_client();
    std::fs::write(&hosts, format!("{unused} dr.example.test\n{first} dr.example.test\n")).unwrap();
    cluster.nodes[0].stop();
    cluster.nodes[0].start_with(resolve_with_hosts);
    cluster.wait_ready(0);

    let mut join = argosy();
    join.args(["join", "--learner", "--token-stdin", "--name", "n2", "--data"])
        .arg(&learner.data_dir);
    join.args(["--peer", &format!("dr.example.test:{PEER_PORT}")]);
    join.args(["--peer-listen", &learner.socket_addr(PEER_PORT).to_string()]);
    join.args(["--admin", &learner.socket_addr(ADMIN_PORT).to_string()]);
    join.args(["--service-address", &first.to_string()]);
    process::run(join, cluster.join_token(0).as_bytes()).assert_ok();
    learner.start();
    cluster.nodes.push(learner);
    cluster.wait_ready(1);
    let account = Account::create(&cluster);
    Login::new(&cluster, &account, 1).sftp("ls").assert_ok();

    let moved = cluster.next_node().address;
    cluster.nodes[1].stop();
    std::fs::write(&hosts, format!("{moved} dr.example.test\n")).unwrap();
    cluster.nodes[1].start_with(|command| {
        command.env("ARGOSY_PEER_LISTEN", format!("{moved}:{PEER_PORT}"));
    });
    let before = wait_status(&cluster, 0, "the new address is used", |status| {
        status["state"] == "healthy"
    });
    assert_eq!(before["nodes"][1]["permanent_learner"], true);
    assert_eq!((&before["voters"], &before["warnings"]), (&json!(1), &json!([])));

    cli(&cluster, 0, "node promote n2").assert_ok();
    let after = status(&cluster, 0);
    assert_eq!((&after["voters"], &after["failure_tolerance"]), (&json!(2), &json!(0)));
    assert!(
        after["warnings"][0].as_str().unwrap().starts_with("2 voters"),
        "{after}"
    );
    wait_event(&cluster, 0, "node-promoted");
    cli(&cluster, 0, "node demote n1").assert_ok();
    wait_status(&cluster, 0, "n2 leads alone", |status| {
        status["leader"] == "n2" && status["voters"] == 1
    });
    wait_event(&cluster, 0, "node-demoted");
    let refused = cli(&cluster, 0, "node demote n2").assert_failed();
    assert!(refused.stderr.contains("only voter"), "{}", refused.stderr);
}

#[test]
#[ignore = "full: slow"]
fn drain_closes_idle_connections_and_waits_for_transfers() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    account.write_file("f", &[7; 50_000]);
    let ftp = Service::create_as(&cluster, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}}));
    let http = Service::create_as(&cluster, "http", &json!({}));
    let ports = json!({"ftp_port": ftp.port, "http_port": http.port});
    let login = Login::new(&cluster, &account, 0).with_password();
    let mut client = login.spawn_python("drain.py", ports);
    client.expect("started");

    let output = cli(&cluster, 0, "node drain --timeout 1s");
    assert_eq!(output.status.code(), Some(6), "{}", output.combined());
    assert!(
        output.stderr.contains("no other node accepts clients"),
        "{}",
        output.stderr
    );
    assert_eq!(cluster.api(0).get("/health/ready").status, 503);
    assert!(
        cluster
            .api(0)
            .get("/metrics")
            .text()
            .contains("\nargosy_node_drained 1\n")
    );
    client.expect("survived");
    for port in [SFTP_PORT, ftp.port, http.port] {
        assert!(
            TcpStream::connect(cluster.nodes[0].socket_addr(port)).is_err(),
            "{port}"
        );
    }

    cli(&cluster, 0, "node drain --timeout 0s --force").assert_ok();
    client.send("forced");
    client.expect("closed");
    cli(&cluster, 0, "node undrain").assert_ok();
    cluster.wait_ready(0);
    login.sftp("ls").assert_ok();
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn standby_gives_up_leadership_stays_drained_and_is_undrained_without_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let account = Account::create(&cluster);
    let standby = cluster.leader(0);
    let active = 1 - standby;
    let name = &cluster.nodes[standby].name;
    cli(&cluster, active, &format!("node drain {name}")).assert_ok();
    let is_settled = |status: &Value| {
        status["leader"] == cluster.nodes[active].name.as_str()
            && status["state"] == "healthy"
            && status["nodes"][standby]["drained"] == true
    };
    wait_status(&cluster, active, "the other node leads", is_settled);
    wait_event(&cluster, standby, "node-drained");

    cluster.nodes[standby].kill();
    cluster.nodes[standby].start();
    let settled = wait_status(&cluster, standby, "the other node leads again", is_settled);
    assert_eq!(settled["nodes"][standby]["services"]["sftp"]["state"], "drained");
    assert!(TcpStream::connect(cluster.nodes[standby].socket_addr(SFTP_PORT)).is_err());

    cluster.nodes[active].kill();
    wait_status(&cluster, standby, "the quorum is lost", |status| {
        status["quorum"] == false
    });
    let undrain = format!("/api/v1/nodes/{name}/undrain");
    cluster
        .api(standby)
        .request("POST", &undrain, &[], b"")
        .unwrap()
        .assert_ok();
    cluster.wait_ready(standby);
    Login::new(&cluster, &account, standby).sftp("ls").assert_ok();
}

#[test]
#[ignore = "full: waits for HAProxy's health checks"]
fn drain_behind_haproxy_fails_no_transfer() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let account = Account::create(&cluster);
    let balancer = cluster.next_node().address;
    account.write_file("f", &[7; 50_000]);
    // Without retries, a single connection to a closed port fails a transfer.
    let mut config = format!(
        "listen sftp\n bind {balancer}:{SFTP_PORT}\n retries 0\n option httpchk GET /health/ready\n \
         timeout connect 30s\n timeout client 60s\n timeout server 60s\n timeout check 30s\n"
    );
    for node in &cluster.nodes {
        let address = node.socket_addr(SFTP_PORT);
        config += &format!(
            " server {} {address} check port {ADMIN_PORT} check-ssl verify none\n",
            node.name
        );
    }
    std::fs::write(cluster.path("haproxy.cfg"), config).unwrap();
    let mut command = process::command("/usr/sbin/haproxy");
    command.args(["-db", "-f"]).arg(cluster.path("haproxy.cfg"));
    let _haproxy = Process::start("haproxy", command, &cluster.path("haproxy.log"));
    let mut login = Login::new(&cluster, &account, 0);
    login.server = (balancer, SFTP_PORT).into();
    eventually("HAProxy listens", limits::START, || login.attempt());
    // A second probe makes the node expect a load balancer, even if HAProxy has not sent one yet.
    cluster.wait_ready(0);

    let is_drained = AtomicBool::new(false);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_drained.load(Ordering::Relaxed) {
                login.sftp("get f /dev/null").assert_ok();
            }
        });
        let output = cli(&cluster, 1, "node drain n1 --timeout 1m");
        is_drained.store(true, Ordering::Relaxed);
        output
    });
    assert!(output.assert_ok().stderr.contains("waiting for load balancers"));
    cluster.nodes[0].stop();
    for _ in 0..2 {
        login.sftp("get f /dev/null").assert_ok();
    }
}
