//! Attempts to get around grants with links, renames and storage roots, using OpenSSH's client.

use std::os::unix::fs::symlink;

use serde_json::json;

use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, shared_cluster};

/// Runs each command in its own `sftp` session and checks whether it succeeds.
#[track_caller]
fn check(login: &Login, commands: &[(&str, bool)]) {
    for (command, succeeds) in commands {
        let output = login.sftp(command);
        assert_eq!(output.status.success(), *succeeds, "{command}: {}", output.combined());
    }
}

#[test]
fn links_cannot_be_made_to_leave_their_mount() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let login = Login::new(&shared, &account, 0);
    check(&login, &[("mkdir a", true), ("ln -s a l", false)]);
    account.allow_links();
    account.put(&shared, 0);
    check(
        &login,
        &[
            ("ln -s ../bob/pay.csv a/l", false),
            ("ln -s bob/pay.csv a/l", true),
            ("rename a/l report.csv", false),
            ("ln -s . s\nln -s s/s/../../x y", true),
        ],
    );
    assert_eq!(std::fs::read_link(account.home.join("y")).unwrap().to_str(), Some("x"));
}

#[test]
fn renaming_does_not_defeat_a_denial() {
    let shared = shared_cluster();
    let mut account = Account::new(&shared);
    account.spec["home"]["grants"] = json!([
        {"path": "/", "allow": ["list"]},
        {"path": "/inbox", "allow": ["write", "rename", "mkdir"]},
        {"path": "/work", "allow": ["all"]},
        {"glob": "/**/*.key", "deny": ["read"]},
    ]);
    account.put(&shared, 0);
    for folder in ["inbox", "work"] {
        std::fs::create_dir_all(account.home.join(folder)).unwrap();
    }
    account.write_file("work/a.key", b"secret");
    let local = account.write_local_file(&shared, "orders", b"orders");
    let upload = format!("put {} inbox/x.tmp\nrename inbox/x.tmp inbox/x.csv", local.display());
    check(
        &Login::new(&shared, &account, 1),
        &[
            ("rename work/a.key work/a.txt", false),
            ("rename -l work/a.key work/a.txt", false),
            ("ln work/a.key work/a.txt", false),
            ("copy work/a.key work/a.txt", false),
            ("ln -s a.key work/l.txt", true),
            ("get work/l.txt /dev/null", false),
            (&upload, true),
            ("rename inbox/x.csv work/x.csv", false),
            (
                "mkdir inbox/d\nrename inbox/x.csv inbox/d/x.csv\nrename inbox/d inbox/e",
                true,
            ),
            ("rename inbox/e work/e", false),
        ],
    );
    assert_eq!(std::fs::read(account.home.join("inbox/e/x.csv")).unwrap(), b"orders");
}

#[test]
#[ignore = "full: slow"]
fn storage_cannot_expose_a_data_directory() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let other = &cluster.nodes[1].data_dir;
    let link = cluster.path("link");
    symlink(other, &link).unwrap();
    for root in [&cluster.path(""), other, &other.join("cluster"), &link] {
        let args = ["storage", "create", "keys", "--root", root.to_str().unwrap()];
        let rejected = cluster.cli(0, &args, b"").assert_failed().stderr;
        assert!(rejected.contains("data directory"), "{rejected}");
    }
    // The root of an existing storage becomes a link to the data directory of the second node.
    let mut account = Account::new(&cluster);
    account.spec["home"]["folder"] = "/".into();
    account.put(&cluster, 0);
    std::fs::rename(cluster.path("files"), cluster.path("old")).unwrap();
    std::fs::rename(&link, cluster.path("files")).unwrap();
    let download = |node| Login::new(&cluster, &account, node).sftp("get cluster/node.key /dev/null");
    download(1).assert_failed();
    eventually("the first node refuses too", limits::START, || {
        if download(0).status.success() {
            Err("the key was downloaded".to_owned())
        } else {
            Ok(())
        }
    });
    std::fs::remove_file(cluster.path("files")).unwrap();
    symlink("old", cluster.path("files")).unwrap();
    Login::new(&cluster, &account, 0).sftp("mkdir new").assert_ok();
}
