//! Nodes that form their cluster and replace themselves with a bootstrap secret, and a stop that waits for transfers.

use std::io::Write;
use std::time::Duration;

use crate::support::cluster::{ADMIN_PORT, Node, PEER_PORT, argosy};
use crate::support::{Account, Cluster, concurrent_guard, eventually, limits, process};

const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// Returns three empty nodes, and writes their file of objects.
fn empty_nodes() -> Cluster {
    let mut cluster = Cluster::empty();
    for _ in 0..3 {
        cluster.nodes.push(cluster.next_node());
    }
    write_objects(&cluster, "first");
    cluster
}

fn write_objects(cluster: &Cluster, group: &str) {
    let objects = format!("- {{kind: group, name: {group}, spec: {{}}}}\n");
    std::fs::write(cluster.path("objects.new"), objects).unwrap();
    std::fs::rename(cluster.path("objects.new"), cluster.path("objects.yaml")).unwrap();
}

fn start(cluster: &Cluster, node: &Node, name: &str, secret: &str) {
    let secret_file = node.data_dir.with_extension("secret");
    std::fs::write(&secret_file, secret).unwrap();
    let peers = cluster
        .nodes
        .iter()
        .chain([node])
        .map(|node| node.socket_addr(PEER_PORT).to_string());
    node.start_with(|command| {
        command
            .env("ARGOSY_BOOTSTRAP", "auto")
            .env("ARGOSY_BOOTSTRAP_PEERS", Vec::from_iter(peers).join(","))
            .env("ARGOSY_BOOTSTRAP_SECRET_FILE", secret_file)
            .env("ARGOSY_APPLY_FILE", cluster.path("objects.yaml"))
            .env("ARGOSY_NAME", name)
            .env("ARGOSY_PEER_ADDRESS", node.socket_addr(PEER_PORT).to_string())
            .env("ARGOSY_ADMIN_ADDRESS", node.socket_addr(ADMIN_PORT).to_string())
            .env("ARGOSY_SERVICE_ADDRESS", node.address.to_string());
    });
}

fn start_node(cluster: &Cluster, index: usize) {
    start(cluster, &cluster.nodes[index], &cluster.nodes[index].name, SECRET);
}

fn lose(node: &Node) {
    node.kill();
    std::fs::remove_dir_all(&node.data_dir).unwrap();
    std::fs::write(&node.log_path, "").unwrap();
}

#[track_caller]
fn wait_for_log(node: &Node, text: &str) {
    eventually(text, limits::START, || {
        node.log_text()
            .contains(text)
            .then_some(())
            .ok_or_else(|| node.log_tail())
    });
}

/// Waits until the command prints `text` on every node.
#[track_caller]
fn wait_for_output(cluster: &Cluster, args: &[&str], text: &str, count: usize) {
    for index in 0..3 {
        eventually(text, 3 * limits::START, || {
            let output = cluster.cli(index, args, b"").combined();
            (output.matches(text).count() == count).then_some(()).ok_or(output)
        });
    }
}

/// Waits until every node sees three voters, and returns the ID of their cluster.
#[track_caller]
fn wait_for_voters(cluster: &Cluster) -> String {
    let id = |index| {
        eventually("three voters", 3 * limits::START, || {
            let output = cluster.cli(index, &["status", "-o", "json"], b"");
            let status: serde_json::Value = serde_json::from_str(&output.stdout).map_err(|_| output.combined())?;
            let is_complete = output.stdout.matches("\"voter\": true").count() == 3 && output.status.success();
            is_complete.then(|| status["cluster"].to_string()).ok_or(output.stdout)
        })
    };
    let ids = [0, 1, 2].map(id);
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    ids[0].clone()
}

#[test]
#[ignore = "full: slow"]
fn empty_nodes_form_one_cluster_and_replace_themselves() {
    let _guard = concurrent_guard();
    let cluster = empty_nodes();
    let nodes = &cluster.nodes;
    start(&cluster, &nodes[2], "n3", &SECRET.to_uppercase());
    start_node(&cluster, 1);
    start_node(&cluster, 0);
    wait_for_log(&nodes[0], "different bootstrap secret");
    assert!(nodes.iter().all(|node| !node.data_dir.join("cluster").exists()));
    nodes[2].kill();
    start_node(&cluster, 2);
    let id = wait_for_voters(&cluster);
    wait_for_output(&cluster, &["group", "list"], "first", 1);

    // A machine with the name of a running node does not displace it.
    let twin = cluster.next_node();
    start(&cluster, &twin, "n2", SECRET);
    wait_for_log(&twin, "is running");
    twin.kill();

    // The first node joins like any other, and does not apply the file again.
    cluster.cli(1, &["group", "delete", "first", "--yes"], b"").assert_ok();
    for line in [
        "administrator create anna --role owner --password-stdin",
        "administrator create bert --role owner --password-stdin",
        "settings set --approval true",
    ] {
        cluster
            .cli(1, &Vec::from_iter(line.split(' ')), b"a long enough phrase")
            .assert_ok();
    }
    lose(&nodes[0]);
    start_node(&cluster, 0);
    assert_eq!(wait_for_voters(&cluster), id);
    wait_for_output(
        &cluster,
        &["events", "search", "--type", "node-removed", "-o", "json"],
        "\"node-removed\"",
        1,
    );
    let turn_off = "settings set --approval false --emergency-override --reason test --wait";
    cluster.cli(1, &Vec::from_iter(turn_off.split(' ')), b"").assert_ok();
    write_objects(&cluster, "second");
    wait_for_output(&cluster, &["group", "list"], "second", 1);
    wait_for_output(&cluster, &["group", "list"], "first", 0);

    // Nor does a node that was down during a change.
    let seen = |index: usize| std::fs::read(nodes[index].data_dir.join("applied-file.sha256")).unwrap_or_default();
    let wait_until_seen = |index: usize, before: &[u8]| {
        eventually("the new file", limits::START, || {
            (seen(index) != before).then_some(()).ok_or(String::new())
        });
    };
    eventually("the same file", limits::START, || {
        (seen(0) == seen(2) && seen(1) == seen(2))
            .then_some(())
            .ok_or(String::new())
    });
    let before = seen(2);
    nodes[2].stop();
    write_objects(&cluster, "third");
    (0..2).for_each(|index| wait_until_seen(index, &before));
    cluster.cli(1, &["group", "delete", "third", "--yes"], b"").assert_ok();
    start_node(&cluster, 2);
    wait_until_seen(2, &before);
    wait_for_output(&cluster, &["group", "list"], "third", 0);

    // Two empty nodes wait for an operator, whether or not the third answers.
    nodes[2].kill();
    for index in [0, 1] {
        lose(&nodes[index]);
    }
    (0..2).for_each(|index| start_node(&cluster, index));
    wait_for_log(&nodes[0], "a new cluster needs all peers");
    start_node(&cluster, 2);
    wait_for_log(&nodes[0], "argosy node recover");
    nodes[2].stop();
    let mut recover = argosy();
    recover
        .args(["node", "recover", "--yes", "--data"])
        .arg(&nodes[2].data_dir);
    process::run(recover, b"").assert_ok();
    start_node(&cluster, 2);
    eventually("the takeover", 3 * limits::START, || {
        let output = cluster.cli(2, &["node", "job", "resume"], b"");
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
    assert_eq!(wait_for_voters(&cluster), id);
    wait_for_output(&cluster, &["group", "list"], "second", 1);
    assert!(nodes.iter().all(|node| !node.log_text().contains(SECRET)));
}

#[test]
#[ignore = "full: uploads for longer than a stop waits by default"]
fn stop_waits_for_transfers_and_leaves_no_drain() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let account = Account::create(&cluster);
    node.stop();
    node.start_with(|command| {
        command.env("ARGOSY_DRAIN_TIMEOUT", "5m");
    });
    cluster.wait_ready(0);
    let url = format!("sftp://{}/slow", node.socket_addr(crate::support::cluster::SFTP_PORT));
    let mut curl = crate::ftp::curl(&account, &["--insecure", "-T", "-", &url]);
    curl.stdin(std::process::Stdio::piped());
    let mut curl = process::spawn(curl).unwrap();
    let mut input = curl.stdin.take().unwrap();
    // More than a pipe holds, so the upload has started.
    input.write_all(&[7; 1 << 20]).unwrap();
    node.process().as_ref().unwrap().terminate();
    wait_for_log(node, "waiting for connections to end");
    for _ in 0..20 {
        input.write_all(&[7; 1 << 20]).unwrap();
        std::thread::sleep(Duration::from_secs(1));
    }
    drop(input);
    assert!(curl.wait().unwrap().success());
    assert!(node.process().as_mut().unwrap().wait(limits::START).success());
    assert_eq!(account.home.join("slow").metadata().unwrap().len(), 21 << 20);
    node.start();
    cluster.wait_ready(0);
}
