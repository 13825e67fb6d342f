//! Disk failures. If writing the Raft log fails, the node stops with a clear message and loses no acknowledged change.
//! A full disk under the node's diagnostic log does not affect it.

use std::time::Duration;

use crate::support::process::{self, Process};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits};

/// Time limit for strace to attach to a process.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
#[ignore = "full: slow"]
fn raft_log_fsync_failure_stops_node_without_data_loss() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let acknowledged = Account::create(&cluster);
    let node = &cluster.nodes[0];
    let pid = node.process().as_ref().unwrap().pid();

    let mut strace = process::command("strace");
    strace.args([
        "-f",
        "-qq",
        "-e",
        "trace=fdatasync",
        "-e",
        "inject=fdatasync:error=EIO",
        "-p",
        &pid.to_string(),
    ]);
    let _fault_injector = Process::start("strace", strace, &cluster.path("strace.log"));
    // strace attaches to one thread at a time, and any of them may be the log writer.
    eventually("strace is attached to every thread of the node", ATTACH_TIMEOUT, || {
        for thread in std::fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
            // A thread that has exited in the meantime can be ignored.
            let text = std::fs::read_to_string(thread.unwrap().path().join("status")).unwrap_or_default();
            if text.lines().any(|line| line == "TracerPid:\t0") {
                return Err(text);
            }
        }
        Ok(())
    });

    let result = cluster
        .cli(0, &["account", "disable", &account.name], b"")
        .assert_failed();
    assert!(!result.combined().contains("panicked"), "{}", result.combined());
    let exit_status = node.process().as_mut().unwrap().wait(limits::STOP);
    assert!(
        !exit_status.success(),
        "the node exited successfully after a Raft log failure"
    );
    let output = node.log_text();
    for expected in [
        "cannot fsync the Raft log",
        "cluster/log",
        "Data not yet on disk was not acknowledged",
    ] {
        assert!(
            output.contains(expected),
            "the node did not log `{expected}`:\n{}",
            node.log_tail()
        );
    }

    node.start();
    cluster.wait_ready(0);
    // The outcome of the interrupted change is unknown, but everything acknowledged before it must survive.
    cluster.cli(0, &["account", "show", &account.name], b"").assert_ok();
    assert!(
        Login::new(&cluster, &acknowledged, 0).succeeds(),
        "an acknowledged account was lost"
    );
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn damaged_raft_log_stops_node_with_advice() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    node.kill();
    let files = std::fs::read_dir(node.data_dir.join("cluster/log")).unwrap();
    let newest = files.map(|file| file.unwrap().path()).max().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&newest, bytes).unwrap();

    node.start();
    let exit_status = node.process().as_mut().unwrap().wait(limits::START);
    assert!(!exit_status.success());
    let output = node.log_text();
    for expected in ["cluster/log is damaged", "argosy node remove", "argosy backup restore"] {
        assert!(output.contains(expected), "`{expected}` is missing:\n{output}");
    }
    assert!(!output.contains("chunk"), "a library message was logged:\n{output}");
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn node_serves_when_stderr_is_unwritable() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let node = &cluster.nodes[0];
    node.stop();
    let mut command = process::command("sh");
    command.args(["-c", r#"exec "$0" serve --data "$1" 2>/dev/full"#]);
    command.arg(env!("CARGO_BIN_EXE_argosy")).arg(&node.data_dir);
    *node.process() = Some(Process::start(&node.name, command, &node.log_path));
    cluster.wait_ready(0);
    assert!(Login::new(&cluster, &account, 0).succeeds());
    cluster
        .cli(0, &["account", "disable", &account.name, "--wait"], b"")
        .assert_ok();
    node.stop();
}
