//! `events follow --cursor-file` across restarts of the command and of nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use crate::support::administrator::words;
use crate::support::cluster::{ADMIN_PORT, argosy};
use crate::support::process::Process;
use crate::support::{Cluster, concurrent_guard, eventually, limits};

/// Returns the flags that name all nodes.
pub(super) fn servers(cluster: &Cluster) -> String {
    let flag = |node: &crate::support::cluster::Node| format!(" --server https://{}", node.socket_addr(ADMIN_PORT));
    cluster.nodes.iter().map(flag).collect()
}

/// Runs `work` while the other two nodes record an `audit-read` event for each of many searches.
pub(super) fn with_events(cluster: &Cluster, work: impl FnOnce()) {
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for node in [1, 2]
                .into_iter()
                .cycle()
                .take_while(|_| !is_done.load(Ordering::Relaxed))
            {
                cluster.api(node).get("/api/v1/events?limit=1&type=node-started");
            }
        });
        let _stop = StopOnDrop(&is_done);
        work();
    });
}

/// Waits until `written` returns at least 20 more IDs.
pub(super) fn await_progress(written: &dyn Fn() -> Vec<String>) {
    let before = written().len();
    eventually("further events are written", limits::CLIENT, || {
        let count = written().len();
        (count >= before + 20)
            .then_some(())
            .ok_or(format!("{count} after {before}"))
    });
}

/// Waits until `written` returns the ID of every event of the cluster so far, and returns the number of repetitions.
pub(super) fn await_all(cluster: &Cluster, written: &dyn Fn() -> Vec<String>) -> usize {
    let all = cluster.cli(1, &words("events search -o json"), b"").assert_ok().stdout;
    let expected = ids(&all);
    let mut found = eventually("all events are written", limits::CLIENT, || {
        let found = written();
        let missing = Vec::from_iter(expected.iter().filter(|id| !found.contains(id)));
        if missing.is_empty() {
            Ok(found)
        } else {
            Err(format!("{missing:?}"))
        }
    });
    let count = found.len();
    found.sort_unstable();
    found.dedup();
    count - found.len()
}

fn ids(lines: &str) -> Vec<String> {
    let events = lines
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events.map(|event| event["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
#[ignore = "full: slow"]
fn cursor_continues_on_any_node_without_gap_or_repetition() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let cursor = cluster.path("cursor");
    let log = cluster.path("followed");
    let start = |since: &str| {
        let mut command = argosy();
        command.args(words(&format!(
            "events follow -o json --since {since}{}",
            servers(&cluster)
        )));
        command
            .arg("--cursor-file")
            .arg(&cursor)
            .env("ARGOSY_TOKEN", &cluster.token);
        command
            .arg("--ca")
            .arg(cluster.nodes[0].data_dir.join("cluster/ca.crt"));
        Process::start("follower", command, &log)
    };
    let written = || ids(&std::fs::read_to_string(&log).unwrap());
    let mut follower = start("1d");
    with_events(&cluster, || {
        await_progress(&written);
        cluster.nodes[0].kill();
        await_progress(&written);
    });
    assert_eq!(await_all(&cluster, &written), 0);
    // The command must end between two events, or it would repeat one.
    eventually("the cursor is saved", limits::LINE, || {
        follower.pause();
        let saved = std::fs::read_to_string(&cursor).unwrap();
        if written()
            .last()
            .is_some_and(|id| saved.trim().split(',').any(|position| position == id))
        {
            return Ok(());
        }
        follower.resume();
        Err(saved)
    });
    follower.kill();
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    let _follower = start("1ms");
    assert_eq!(await_all(&cluster, &written), 0);
}
