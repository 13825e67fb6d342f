//! A node runs, and is administered, without root privileges.

use std::process::Command;

use crate::support::process::{self, Process};
use crate::support::{address, concurrent_guard, eventually, limits};

/// A UID that has no name.
const UID: u32 = 54321;

#[test]
fn node_runs_as_an_ordinary_user() {
    let _guard = concurrent_guard();
    // The user may not be able to reach the target directory, so the binary and the data are in the system's.
    let folder = tempfile::tempdir().unwrap();
    let (binary, data) = (folder.path().join("argosy"), folder.path().join("data"));
    let mut copy = process::command("cp");
    copy.arg(env!("CARGO_BIN_EXE_argosy")).arg(&binary);
    process::run(copy, b"").assert_ok();
    let argosy = |uid: u32, line: &str| {
        let mut command = Command::new("setpriv");
        command.args([format!("--reuid={uid}"), format!("--regid={uid}")]);
        command
            .args(["--clear-groups", "--pdeathsig", "KILL", "--"])
            .arg(&binary);
        command.args(line.split(' ')).arg("--data").arg(&data);
        command
    };
    let run = |uid: u32, line: &str| process::run(argosy(uid, line), b"");

    let ip = address::allocate_cluster()[0];
    let init = format!("init --name n1 --peer {ip}:7400 --admin {ip}:8443 --service-address {ip}");
    std::fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let denied = run(UID, &init).assert_failed().stderr;
    assert!(
        denied.contains("permission denied") && denied.contains("--data"),
        "{denied}"
    );
    std::os::unix::fs::chown(folder.path(), Some(UID), None).unwrap();
    run(UID, &init).assert_ok();
    let _node = Process::start("n1", argosy(UID, "serve"), &folder.path().join("log"));
    eventually("the node is healthy", limits::CLIENT, || {
        let status = run(UID, "status");
        status.status.success().then_some(()).ok_or_else(|| status.combined())
    });

    run(UID, "group create mine").assert_ok();
    run(0, "group create roots").assert_ok();
    run(UID + 1, "group create others").assert_failed();
    for (name, actor) in [("sftp", "54321@n1"), ("mine", "54321@n1"), ("roots", "root@n1")] {
        let history = run(UID, &format!("history --name {name}")).assert_ok().stdout;
        assert!(history.contains(actor), "{history}");
    }
}
