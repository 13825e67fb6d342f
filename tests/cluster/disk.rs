//! A disk that fails under the Raft log: the node stops with a clear message, and forgets nothing that it answered.
//! One that is full under what the node says of itself stops nothing.

use std::time::Duration;

use crate::support::process::{self, Process};
use crate::support::{Account, Cluster, Login, among_others, eventually, limits};

/// strace takes hold of a process within this time.
const ATTACHED: Duration = Duration::from_secs(30);

#[test]
fn a_failed_fsync_of_the_log_stops_the_node_and_what_was_answered_is_there_afterwards() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let (account, answered) = (Account::create(&cluster), Account::create(&cluster));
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
    let _failing = Process::start("strace", strace, &cluster.path("strace.log"));
    // It takes one thread after the other; the log's is any of them.
    eventually("strace holds every thread of the node", ATTACHED, || {
        for thread in std::fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
            // One that has ended since needs no hold.
            let text = std::fs::read_to_string(thread.unwrap().path().join("status")).unwrap_or_default();
            if text.lines().any(|line| line == "TracerPid:\t0") {
                return Err(text);
            }
        }
        Ok(())
    });

    let done = cluster.cli(0, &["account", "disable", &account.name], b"").refused();
    assert!(!done.said().contains("panicked"), "{}", done.said());
    let ended = node.process().as_mut().unwrap().wait(limits::STOP);
    assert!(!ended.success(), "a node whose log failed ended as if all was well");
    let said = node.said();
    for words in [
        "cannot fsync the Raft log",
        "cluster/log",
        "What was not yet on disk was not acknowledged",
    ] {
        assert!(said.contains(words), "the node did not say `{words}`:\n{}", node.tail());
    }

    node.start();
    cluster.wait_ready(0);
    // Whether the change that broke off was made is not known; what was answered before it is there.
    cluster.cli(0, &["account", "show", &account.name], b"").ok();
    assert!(
        Login::new(&cluster, &answered, 0).works(),
        "an account that was answered is gone"
    );
}

#[test]
fn a_node_whose_log_lines_cannot_be_written_serves_all_the_same() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let node = &cluster.nodes[0];
    node.stop();
    let mut command = process::command("sh");
    command.args(["-c", r#"exec "$0" serve --data "$1" 2>/dev/full"#]);
    command.arg(env!("CARGO_BIN_EXE_argosy")).arg(&node.data);
    *node.process() = Some(Process::start(&node.name, command, &node.log));
    cluster.wait_ready(0);
    assert!(Login::new(&cluster, &account, 0).works());
    cluster
        .cli(0, &["account", "disable", &account.name, "--wait"], b"")
        .ok();
    node.stop();
}
