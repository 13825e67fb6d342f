//! A node runs, and is administered, without root privileges.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::support::account::test_key;
use crate::support::process::{self, Process};
use crate::support::{Account, Login, address, concurrent_guard, eventually, limits};

/// A UID that has no name.
const UID: u32 = 54321;
const HTTP_PORT: u16 = 8080;

#[test]
#[ignore = "full: slow"]
fn node_runs_as_an_ordinary_user() {
    let _guard = concurrent_guard();
    // The user may not be able to reach the target directory, so the binary and the data are in the system's.
    let folder = tempfile::tempdir().unwrap();
    let binary = folder.path().join("argosy");
    let data = folder.path().join("data");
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
    std::fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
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

    let files = folder.path().join("files");
    std::fs::create_dir(&files).unwrap();
    std::os::unix::fs::chown(&files, Some(UID), None).unwrap();
    run(
        UID,
        &format!("storage create files --root {} --reserve 0", files.display()),
    )
    .assert_ok();
    run(UID, &format!("service create web --type http --port {HTTP_PORT}")).assert_ok();
    let account = Account {
        name: "carl".to_owned(),
        password: "correct horse battery".to_owned(),
        key: test_key(0).to_owned(),
        spec: serde_json::Value::Null,
        home: files.join("carl"),
        bucket: None,
        codec: Default::default(),
    };
    let key = account.key.with_extension("pub");
    let create = format!(
        "account create carl --home-storage files --key-file {} --password-stdin --wait",
        key.display()
    );
    process::run(argosy(0, &create), account.password.as_bytes()).assert_ok();
    let login = Login {
        account,
        server: (ip, 2022).into(),
        source_ip: address::allocate_client(),
        use_key: true,
    };
    check_file_modes(&login, folder.path());
    run(UID, "status").assert_ok();
}

/// Checks the effects of file modes, which a node that runs as root ignores. `local` is a folder for the client's files.
fn check_file_modes(login: &Login, local: &Path) {
    let source = local.join("source");
    std::fs::write(&source, b"content").unwrap();
    let put = |path: &str| format!("put {} {path}", source.display());
    let setup = [
        "mkdir t",
        "mkdir t/shut",
        &put("t/a"),
        &put("t/hidden"),
        &put("t/z"),
        &put("t/shut/inner"),
    ];
    login.sftp(&setup.join("\n")).assert_ok();
    let lockouts = [
        "chmod 200 t/a",
        "chmod 644 t/a",
        "chmod 0 t/z",
        "get t/z /dev/null",
        "chmod 0 /",
        &put("new"),
        "ls",
    ];
    login.sftp(&lockouts.join("\n")).assert_ok();

    // Another program locks a subfolder and a file.
    for name in ["t/shut", "t/hidden"] {
        std::fs::set_permissions(login.account.home.join(name), Permissions::from_mode(0o000)).unwrap();
    }
    let url = format!("http://{}:{HTTP_PORT}/api/files/v1/archive?path=/t", login.server.ip());
    let mut curl = process::command("curl");
    curl.args(["-fsS", "-u", &format!("carl:{}", login.account.password), &url, "-o"])
        .arg(local.join("t.zip"));
    process::run(curl, b"").assert_ok();
    let archive = String::from_utf8_lossy(&std::fs::read(local.join("t.zip")).unwrap()).into_owned();
    let included = ["t/a", "t/z", "t/shut/", "t/hidden", "inner"].map(|name| archive.contains(name));
    assert_eq!(included, [true, true, true, false, false]);
    for (target, flags) in [("by-sftp", &["-r"][..]), ("by-scp", &["-r", "-O"])] {
        let mut scp = login.openssh("scp");
        scp.args(flags)
            .arg(format!("{}:t", login.destination()))
            .arg(local.join(target));
        let errors = process::run(scp, b"").assert_failed().stderr;
        assert!(errors.contains("Permission denied"), "{errors}");
        for name in ["a", "z"] {
            assert_eq!(std::fs::read(local.join(target).join(name)).unwrap(), b"content");
        }
    }
    let repairs = "chmod 755 t/shut\nchmod 644 t/hidden\nget t/shut/inner /dev/null\nget t/hidden /dev/null";
    login.sftp(repairs).assert_ok();
}
