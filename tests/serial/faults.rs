//! Kills and stops nodes during changes and uploads, and checks that nothing acknowledged is lost.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::background::BackgroundClient;
use crate::support::{Account, Cluster, Login, eventually, exclusive_guard, limits, process};

/// More than this many changes must be acknowledged before the leader is killed, and as many must be sent and
/// acknowledged afterwards.
const MIN_CHANGES: usize = 20;
/// Number of uploads that each client must complete before the leader is killed, and again afterwards.
const MIN_UPLOADS: usize = 4;

/// An acknowledged change, with the times of its first attempt and of its acknowledgement.
struct AckedChange {
    name: String,
    value: u64,
    sent_at: Instant,
    acked_at: Instant,
}

/// Writes accounts until `stop` is set. Each change is retried with the same request ID until a node acknowledges it.
fn write_changes(cluster: &Cluster, writer: usize, stop: &AtomicBool, acked: &Mutex<Vec<AckedChange>>) {
    for number in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let name = format!("w{writer}-{}", number % 40);
        let value = number + 1;
        let id = format!("{:016x}{number:016x}", writer + 1);
        let spec = json!({"max_sessions": value});
        let sent_at = Instant::now();
        let deadline = sent_at + Duration::from_secs(20);
        for node in (writer..).map(|attempt| attempt % cluster.nodes.len()) {
            let api = cluster.api(node).with_timeout(Duration::from_secs(3));
            let path = format!("/api/v1/accounts/{name}");
            if let Ok(response) = api.try_put(&path, &[("x-request-id", &id)], &spec) {
                if response.status == 200 {
                    let acked_at = Instant::now();
                    acked.lock().unwrap().push(AckedChange {
                        name,
                        value,
                        sent_at,
                        acked_at,
                    });
                    break;
                }
                assert!(
                    [503, 504].contains(&response.status),
                    "{}: {}",
                    response.status,
                    response.text()
                );
            }
            assert!(Instant::now() < deadline, "no node accepted the change within 20 s");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Sets the stop flag on drop, so that the writer threads also exit when the test panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Waits until more than [`MIN_CHANGES`] changes sent after `since` are acknowledged.
fn wait_for_changes(acked: &Mutex<Vec<AckedChange>>, since: Instant) {
    eventually("enough changes", limits::START, || {
        let acked = acked.lock().unwrap();
        let count = acked.iter().filter(|change| change.sent_at > since).count();
        (count > MIN_CHANGES)
            .then_some(())
            .ok_or_else(|| format!("{count} changes"))
    });
}

/// Waits until each uploader has completed [`MIN_UPLOADS`] more uploads.
fn wait_for_uploads(uploaders: &mut [BackgroundClient]) {
    for uploader in uploaders {
        uploader.drain();
        for _ in 0..MIN_UPLOADS {
            uploader.expect("acked");
        }
    }
}

/// Asserts that `node` has every acknowledged account, with the last acknowledged value or a later one.
#[track_caller]
fn assert_changes_present(cluster: &Cluster, node: usize, acked: &[AckedChange]) {
    let mut last = BTreeMap::new();
    for change in acked {
        last.insert(change.name.as_str(), change.value);
    }
    for (name, value) in last {
        let path = format!("/api/v1/accounts/{name}?consistency=local");
        let found = cluster.api(node).get(&path).json();
        let found = found["spec"]["max_sessions"].as_u64();
        assert!(
            found >= Some(value),
            "{name} on node {node}: {found:?}, but {value} was acknowledged"
        );
    }
}

/// Waits until `node` has applied as much of the log as the next node.
fn wait_caught_up(cluster: &Cluster, node: usize) {
    eventually("the node catches up", Duration::from_secs(30), || {
        let applied = |node: usize| -> Result<u64, String> {
            let status = cluster.api(node).request("GET", "/api/v1/status", &[], b"")?.json();
            status["applied"].as_u64().ok_or_else(|| status.to_string())
        };
        let peer_applied = applied((node + 1) % 3)?;
        let own_applied = applied(node)?;
        if own_applied >= peer_applied {
            Ok(())
        } else {
            Err(format!("{own_applied} of {peer_applied}"))
        }
    });
}

#[test]
fn killed_leader_loses_no_acknowledged_change_or_upload() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    let hosts: Vec<_> = cluster.nodes.iter().map(|node| node.address).collect();
    let mut uploaders: Vec<_> = (0..3_usize)
        .map(|number| {
            let mut hosts = hosts.clone();
            hosts.rotate_left(number);
            let arguments = json!({"hosts": hosts, "prefix": format!("u{number}")});
            Login::new(&cluster, &account, number).spawn_python("uploader.py", arguments)
        })
        .collect();
    let stop = AtomicBool::new(false);
    let acked = Mutex::new(Vec::new());
    let leader = cluster.leader(0);
    let started = Instant::now();
    let killed = std::thread::scope(|scope| {
        let _stop_guard = StopOnDrop(&stop);
        for writer in 0..3 {
            let cluster = &cluster;
            let stop = &stop;
            let acked = &acked;
            scope.spawn(move || write_changes(cluster, writer, stop, acked));
        }
        wait_for_uploads(&mut uploaders);
        wait_for_changes(&acked, started);
        cluster.nodes[leader].kill();
        let killed = Instant::now();
        wait_for_changes(&acked, killed);
        wait_for_uploads(&mut uploaders);
        killed
    });
    let acked = acked.into_inner().unwrap();
    let before = acked.iter().filter(|change| change.acked_at < killed).count();
    assert!(before > MIN_CHANGES, "only {before} changes before the kill");
    let resumed = acked
        .iter()
        .filter(|change| change.sent_at > killed)
        .map(|change| change.acked_at)
        .min();
    let resumed = resumed.expect("no change after the kill").duration_since(killed);
    assert!(
        resumed < Duration::from_secs(3),
        "changes resumed only after {resumed:?}"
    );
    let files = finish(uploaders);
    let survivors: Vec<_> = (0..3).filter(|node| *node != leader).collect();
    for node in &survivors {
        assert_changes_present(&cluster, *node, &acked);
    }
    cluster.nodes[leader].start();
    cluster.wait_ready(leader);
    wait_caught_up(&cluster, leader);
    assert_changes_present(&cluster, leader, &acked);
    assert_files_intact(&account, &files);
    assert!(Login::new(&cluster, &account, leader).succeeds());
    let (name, digest) = files.iter().next_back().unwrap();
    let download = cluster.path("back");
    let get = format!("get /{name} {}", download.display());
    Login::new(&cluster, &account, leader).sftp(&get).assert_ok();
    assert_eq!(&sha256(&download), digest);
    cluster.assert_no_panics();
}

/// Stops the uploaders and returns the name and digest of each acknowledged file.
fn finish(uploaders: Vec<BackgroundClient>) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for mut uploader in uploaders {
        uploader.send("stop");
        uploader.expect_within("stopped", Duration::from_secs(30));
        for report in uploader.reports() {
            if let Some(name) = report["acked"].as_str() {
                files.insert(name.to_owned(), report["sha256"].as_str().unwrap().to_owned());
            }
        }
    }
    assert!(files.len() > 10, "only {} uploads", files.len());
    files
}

fn sha256(path: &std::path::Path) -> String {
    let mut command = process::command("sha256sum");
    command.arg(path);
    process::run(command, b"")
        .assert_ok()
        .stdout
        .split(' ')
        .next()
        .unwrap()
        .to_owned()
}

/// Asserts that every acknowledged file exists with the expected digest.
#[track_caller]
fn assert_files_intact(account: &Account, files: &BTreeMap<String, String>) {
    for (name, digest) in files {
        assert_eq!(&sha256(&account.home.join(name)), digest, "{name}");
    }
}

#[test]
#[ignore = "full: runs alone"]
fn leader_kill_does_not_stall_transfer_on_other_node() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    account.write_sparse_file("long", 32 << 20);
    let leader = cluster.leader(0);
    let other = (leader + 1) % 3;
    let arguments = json!({"path": "/long", "pause": 0.01});
    let mut reader = Login::new(&cluster, &account, other).spawn_python("slow_get.py", arguments);
    reader.expect("bytes");
    cluster.nodes[leader].kill();
    let mut last = reader.expect("bytes")["time"].as_f64().unwrap();
    let mut longest_gap = 0.0_f64;
    let deadline = last + 4.0;
    while last < deadline {
        let time = reader.expect("bytes")["time"].as_f64().unwrap();
        longest_gap = longest_gap.max(time - last);
        last = time;
    }
    assert!(longest_gap < 1.0, "the transfer stalled for {longest_gap} s");
    assert!(Login::new(&cluster, &account, other).succeeds());
}

#[test]
#[ignore = "full: runs alone"]
fn stopped_leader_hands_over_and_catches_up_after_restart() {
    let _exclusive = exclusive_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    for _ in 0..2 {
        let running = (0..3)
            .find(|node| cluster.nodes[*node].process().as_mut().unwrap().exit_status().is_none())
            .unwrap();
        let leader = cluster.leader(running);
        let other = (leader + 1) % 3;
        cluster.nodes[leader].stop();
        let started = Instant::now();
        eventually("a change after the leader was stopped", Duration::from_secs(5), || {
            let api = cluster.api(other).with_timeout(Duration::from_secs(2));
            let response = api.try_put(&account.api_path(), &[], &account.spec)?;
            if response.status == 200 {
                Ok(())
            } else {
                Err(response.text())
            }
        });
        assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
        cluster.nodes[leader].start();
        cluster.wait_ready(leader);
        wait_caught_up(&cluster, leader);
    }
}
