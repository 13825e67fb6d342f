//! Tests SFTP extensions with a packet-level client, paramiko, asyncssh and OpenSSH.

use std::os::unix::fs::MetadataExt;

use serde_json::json;

use crate::support::account::random_bytes;
use crate::support::{Account, Login, process, shared_cluster};

#[test]
#[ignore = "full: slow"]
fn advertised_extensions_work_with_non_utf8_names() {
    let shared = shared_cluster();
    let account = Account::create_with_links(&shared);
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        login
            .python("extensions.py", json!({"folder": format!("extended-{node}")}))
            .assert_ok();
    }
    shared.assert_no_panics();
}

#[test]
fn openssh_uses_copy_lsetstat_owner_and_home_extensions() {
    let shared = shared_cluster();
    let account = Account::create_with_links(&shared);
    let content = random_bytes(3, 1_000_003);
    account.write_file("file", &content);
    let login = Login::new(&shared, &account, 0);
    let output = login
        .sftp("copy /file /copied\nln -s /file /link\nls -l /copied\ndf /")
        .assert_ok()
        .stdout;
    assert_eq!(std::fs::read(account.home.join("copied")).unwrap(), content);
    let line = output.lines().find(|line| line.starts_with("-rw")).unwrap_or_default();
    assert!(
        line.contains(&account.name),
        "the listing does not show the owner's name: {output}"
    );
    let before = std::fs::metadata(account.home.join("file")).unwrap().mode();
    // Linux cannot set the mode of a symbolic link.
    login.sftp("chmod -h 600 /link").assert_failed();
    login.sftp("chmod -h 640 /copied").assert_ok();
    assert_eq!(std::fs::metadata(account.home.join("file")).unwrap().mode(), before);
    let mode = std::fs::metadata(account.home.join("copied")).unwrap().mode();
    assert_eq!(mode & 0o777, 0o640);
    let download = shared.path("expanded");
    let mut scp = login.openssh("scp");
    scp.arg("-q")
        .arg(format!("{}:~{}/file", login.destination(), account.name))
        .arg(&download);
    process::run(scp, b"").assert_ok();
    assert_eq!(std::fs::read(download).unwrap(), content);
}
