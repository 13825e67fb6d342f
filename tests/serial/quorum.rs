//! Tests quorum loss and recovery. Without a quorum, a node serves from its local state and rejects changes
//! immediately. A node that returns enforces the changes that it missed.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::account::random_bytes;
use crate::support::cluster::Node;
use crate::support::{Account, Cluster, Login, eventually, exclusive_guard, limits};

/// More changes than the leader retains in its log for an unreachable node.
const CHANGES_BEYOND_LOG: usize = 11_000;
/// For a state this small, a snapshot is written every 5,000 changes and the log retains the 5,000 entries before it.
/// The first changes are therefore purged only by the second snapshot, whose last index exceeds this value.
const BEFORE_SECOND_SNAPSHOT: u64 = 9_000;
/// Number of concurrent writers.
const WRITERS: usize = 16;
/// Time to wait for the leader's next replication attempt. The leader retries an unreachable member once per second,
/// and an attempt takes 2 s if the member's host still accepts the connection. Only the first attempt after the leader
/// has written its snapshot detects that the log is too short.
const REPLICATION_RETRY_WAIT: Duration = Duration::from_secs(10);
/// Message that a node logs when it installs a snapshot.
const SNAPSHOT_INSTALLED: &str = "installed a snapshot from the leader";

/// Applies `action` to every node except `last`.
fn for_other_nodes(cluster: &Cluster, last: usize, action: fn(&Node)) {
    for node in (0..3).filter(|node| *node != last) {
        action(&cluster.nodes[node]);
    }
}

/// Asserts that the only remaining node rejects each change promptly and with an explanation.
fn assert_rejects_changes_promptly(cluster: &Cluster, last: usize) {
    let api = cluster.api(last);
    for _ in 0..5 {
        let started = Instant::now();
        let problem = api
            .put("/api/v1/accounts/late", &json!({}))
            .assert_problem(&[503])
            .json();
        let elapsed = started.elapsed();
        assert!(
            elapsed < limits::NO_QUORUM_REJECTION,
            "the rejection took {elapsed:?}: {problem}"
        );
        assert!(problem["detail"].as_str().unwrap_or_default().len() > 20, "{problem}");
    }
}

fn wait_until_writable(cluster: &Cluster, node: usize) {
    eventually("changes are accepted again", limits::START, || {
        let response = cluster.api(node).try_put("/api/v1/accounts/late", &[], &json!({}))?;
        if response.status == 200 {
            Ok(())
        } else {
            Err(response.text())
        }
    });
}

#[test]
fn last_node_keeps_serving_and_rejects_changes_promptly() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    account.write_sparse_file("long", 32 << 20);
    let last = (cluster.leader(0) + 1) % 3;
    let mut reader = Login::new(&cluster, &account, last).spawn_python("slow_get.py", json!({"path": "/long"}));
    reader.expect("bytes");
    for_other_nodes(&cluster, last, Node::kill);
    assert_rejects_changes_promptly(&cluster, last);
    let api = cluster.api(last);
    eventually(
        "the health check reports the quorum loss",
        limits::NO_QUORUM_REJECTION,
        || {
            let status = api.get("/health/cluster").status;
            (status == 503).then_some(()).ok_or_else(|| status.to_string())
        },
    );
    assert_eq!(api.get("/health/ready").status, 200);
    assert_eq!(api.get("/health/live").status, 200);
    assert_eq!(api.get("/api/v1/status").assert_ok().json()["quorum"], false);
    api.get("/api/v1/sessions").assert_ok();
    let rejected = api.get(&account.api_path()).assert_problem(&[503]);
    assert!(rejected.text().contains("consistency=local"), "{}", rejected.text());
    api.get(&format!("{}?consistency=local", account.api_path()))
        .assert_ok();
    // Key and password logins, downloads and uploads still work.
    let login = Login::new(&cluster, &account, last);
    assert!(login.succeeds());
    assert!(login.clone().with_password().succeeds());
    let file = cluster.path("up");
    let download = cluster.path("down");
    std::fs::write(&file, random_bytes(8, 3_000_000)).unwrap();
    login
        .sftp(&format!("put {} /up\nget /up {}", file.display(), download.display()))
        .assert_ok();
    assert_eq!(std::fs::read(&download).unwrap(), random_bytes(8, 3_000_000));
    reader.expect("bytes");
    assert!(reader.drain().iter().all(|report| report.get("ended").is_none()));
    // The node also starts without a quorum and serves from its local state.
    cluster.nodes[last].kill();
    cluster.nodes[last].start();
    let started = Instant::now();
    cluster.wait_ready(last);
    assert!(
        started.elapsed() < Duration::from_secs(15),
        "ready only after {:?}",
        started.elapsed()
    );
    assert!(Login::new(&cluster, &account, last).succeeds());
    // Changes are accepted again once the other nodes are back.
    for_other_nodes(&cluster, last, Node::start);
    wait_until_writable(&cluster, last);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: runs alone"]
fn isolated_leader_and_follower_reject_changes_promptly() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    let follower = (cluster.leader(0) + 1) % 3;
    for_other_nodes(&cluster, follower, Node::pause);
    // A follower that has recently heard from the leader forwards the change and waits until the connection times out.
    // The outcome of that change is unknown.
    let api = cluster.api(follower);
    api.put("/api/v1/accounts/late", &json!({})).assert_problem(&[503, 504]);
    assert_rejects_changes_promptly(&cluster, follower);
    for_other_nodes(&cluster, follower, Node::resume);
    wait_until_writable(&cluster, follower);
    let leader = cluster.leader(follower);
    for_other_nodes(&cluster, leader, Node::kill);
    assert_rejects_changes_promptly(&cluster, leader);
    cluster.assert_no_panics();
}

/// Makes `count` changes through the admin socket of the leader, as reported by node `via`. This avoids a token check,
/// a handshake and forwarding for each change, and lets concurrent writers share an fsync.
fn make_changes(cluster: &Cluster, via: usize, count: usize) {
    if count == 0 {
        return;
    }
    let next = AtomicUsize::new(0);
    let leader = &cluster.nodes[cluster.leader(via)];
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let next = &next;
            scope.spawn(move || {
                let mut number = next.fetch_add(1, Ordering::Relaxed);
                while number < count {
                    change_as_root(leader, writer, number);
                    number = next.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    // The leader may have changed.
    let leader = &cluster.nodes[cluster.leader(via)];
    eventually("the first changes are purged from the log", limits::START, || {
        let last = last_snapshot_index(leader);
        if last > BEFORE_SECOND_SNAPSHOT {
            Ok(())
        } else {
            Err(format!("the newest snapshot ends at {last}"))
        }
    });
    std::thread::sleep(REPLICATION_RETRY_WAIT);
}

/// Returns the highest log index in a node's snapshots. Each file name starts with the snapshot's last index.
fn last_snapshot_index(node: &Node) -> u64 {
    let files = std::fs::read_dir(node.data_dir.join("cluster/snapshots")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let complete = names.filter(|name| name.ends_with(".snapshot"));
    let indexes = complete.filter_map(|name| name.split('-').next()?.parse::<u64>().ok());
    indexes.max().unwrap_or(0)
}

fn change_as_root(node: &Node, writer: usize, number: usize) {
    let body = json!({"spec": {"max_sessions": 1 + number}}).to_string();
    let request = format!(
        "PUT /api/v1/accounts/filler-{writer} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = UnixStream::connect(node.data_dir.join("admin.sock")).unwrap();
    stream.set_read_timeout(Some(limits::RESPONSE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200 "), "change {number}: {response}");
}

#[test]
#[ignore = "full: runs alone"]
fn returning_node_enforces_missed_revocation() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    let offline = (cluster.leader(0) + 1) % 3;
    let others: Vec<_> = (0..3).filter(|node| *node != offline).collect();
    for changes in [0, CHANGES_BEYOND_LOG] {
        let mut account = Account::create(&cluster);
        let unaffected = Account::create(&cluster);
        let mut session = Login::new(&cluster, &account, offline).spawn_python("idle.py", json!({}));
        let mut unaffected_session = Login::new(&cluster, &unaffected, offline).spawn_python("idle.py", json!({}));
        session.expect("started");
        unaffected_session.expect("started");
        let log_offset = cluster.nodes[offline].log_text().len();
        cluster.nodes[offline].pause();
        account.update_no_wait(&cluster, others[0], json!({"enabled": false}));
        make_changes(&cluster, others[0], changes);
        cluster.nodes[offline].resume();
        session.expect_within("ended", Duration::from_secs(30));
        assert!(
            !Login::new(&cluster, &account, offline).succeeds(),
            "after {changes} changes"
        );
        // The node receives the revocation either as a log entry or in a snapshot. The snapshot may arrive after the
        // session has closed, if the entry was already in flight.
        let snapshot_installed = || cluster.nodes[offline].log_text()[log_offset..].contains(SNAPSHOT_INSTALLED);
        if changes > 0 {
            eventually("the leader's snapshot is installed", limits::START, || {
                snapshot_installed().then_some(()).ok_or_else(|| {
                    let describe_progress = |node: usize| {
                        let status = cluster.api(node).request("GET", "/api/v1/status", &[], b"")?.json();
                        Ok::<_, String>(format!("{node}: {} of {}", status["applied"], status["last_log"]))
                    };
                    let progress: Vec<_> = (0..3).map(describe_progress).collect();
                    format!(
                        "node {offline} was offline; applied: {progress:?}; {}",
                        cluster.nodes[offline].log_tail()
                    )
                })
            });
        } else {
            assert!(!snapshot_installed(), "a snapshot was sent for a single change");
        }
        unaffected_session.send("list /");
        assert!(
            unaffected_session.expect("command")["error"].is_null(),
            "an unrelated session was interrupted"
        );
        assert!(Login::new(&cluster, &unaffected, offline).succeeds());
        let path = format!("{}?wait=enforced&timeout=20s", unaffected.api_path());
        cluster
            .api(others[0])
            .put(&path, &json!({"home": unaffected.spec["home"]}))
            .assert_enforced();
    }
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: makes 11,000 changes"]
fn long_offline_node_converges_from_snapshot() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    let offline = (cluster.leader(0) + 1) % 3;
    let others: Vec<_> = (0..3).filter(|node| *node != offline).collect();
    cluster.nodes[offline].kill();
    make_changes(&cluster, others[0], CHANGES_BEYOND_LOG);
    let account = Account::new(&cluster);
    cluster
        .api(others[0])
        .put(&account.api_path(), &account.spec)
        .assert_ok();
    cluster.nodes[offline].start();
    cluster.wait_ready(offline);
    eventually("the same state on all nodes", Duration::from_secs(60), || {
        let states: Vec<_> = (0..3)
            .map(|node| {
                let status = cluster.api(node).request("GET", "/api/v1/status", &[], b"")?.json();
                Ok((status["applied"].clone(), status["state_hash"].clone()))
            })
            .collect::<Result<_, String>>()?;
        let same = states.iter().all(|state| *state == states[0] && state.1.is_string());
        if same { Ok(()) } else { Err(format!("{states:?}")) }
    });
    assert!(cluster.nodes[offline].log_text().contains(SNAPSHOT_INSTALLED));
    assert!(Login::new(&cluster, &account, offline).succeeds());
    cluster.assert_no_panics();
}

fn await_sftp_port(node: &Node, is_open: bool) {
    eventually(&format!("the port to be open: {is_open}"), 3 * limits::START, || {
        let connected = std::net::TcpStream::connect(node.socket_addr(crate::support::cluster::SFTP_PORT));
        (connected.is_ok() == is_open)
            .then_some(())
            .ok_or_else(|| node.log_tail())
    });
}

#[test]
#[ignore = "full: slow"]
fn node_that_starts_cut_off_learns_of_a_revocation_from_the_storage() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    let mut revoked = Account::create(&cluster);
    let other = Account::create(&cluster);
    let offline = (cluster.leader(0) + 1) % 3;
    let online = (offline + 1) % 3;

    cluster.nodes[offline].kill();
    revoked.update_no_wait(&cluster, online, json!({"enabled": false}));

    // Of three further markers, one is the second of its node, and so was begun after the change.
    let markers = || {
        let entries = std::fs::read_dir(cluster.path("files/.argosy-staging")).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        Vec::from_iter(names.filter(|name| name.starts_with("probe-")))
    };
    let mut seen = std::collections::BTreeSet::from_iter(markers());
    let wanted = seen.len() + 3;
    eventually("further probes", limits::START, || {
        seen.extend(markers());
        (seen.len() >= wanted).then_some(()).ok_or_else(|| format!("{seen:?}"))
    });

    for_other_nodes(&cluster, offline, Node::pause);
    cluster.nodes[offline].start();
    eventually("the node to notice", limits::START, || {
        assert!(!Login::new(&cluster, &revoked, offline).succeeds());
        let text = cluster.api(offline).request("GET", "/health/ready", &[], b"")?.text();
        text.contains("changed the configuration").then_some(()).ok_or(text)
    });
    await_sftp_port(&cluster.nodes[offline], false);

    for_other_nodes(&cluster, offline, Node::resume);
    cluster.wait_ready(offline);
    assert!(Login::new(&cluster, &other, offline).succeeds());
    assert!(!Login::new(&cluster, &revoked, offline).succeeds());
}

#[test]
#[ignore = "full: waits until ports close and open"]
fn node_that_cannot_serve_closes_its_ports() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    cluster
        .cli(0, &["settings", "set", "--max-staleness", "30s", "--wait"], b"")
        .assert_ok();

    for_other_nodes(&cluster, 2, Node::pause);
    await_sftp_port(&cluster.nodes[2], false);
    for_other_nodes(&cluster, 2, Node::resume);
    await_sftp_port(&cluster.nodes[2], true);
}
