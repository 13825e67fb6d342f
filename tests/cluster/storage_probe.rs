//! The storage probe, and its effect on `--wait`, `status`, readiness, events and metrics.

use std::os::unix::fs::symlink;
use std::path::Path;

use argosy_remote::testing::sftp::Sshd;
use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::auth::preauth::metric;
use crate::support::process::{self, Process};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits};

/// Starts three nodes, each in its own working directory. Returns a path that each node resolves to the entry `root` in
/// that directory, so that they can have different folders at the same path.
fn start_with_private_roots() -> (Cluster, String) {
    let cluster = Cluster::start(3);
    for (index, node) in cluster.nodes.iter().enumerate() {
        let directory = cluster.path(&format!("cwd{index}"));
        std::fs::create_dir(&directory).unwrap();
        node.stop();
        node.start_with(|command| {
            command.current_dir(&directory);
        });
        cluster.wait_ready(index);
    }
    let root = cluster.path("root");
    symlink("/proc/self/cwd/root", &root).unwrap();
    (cluster, root.to_str().unwrap().to_owned())
}

/// Atomically makes the root of `node` lead to `folder`.
fn point_root(cluster: &Cluster, node: usize, folder: &Path) {
    symlink(folder, cluster.path("link")).unwrap();
    std::fs::rename(cluster.path("link"), cluster.path(&format!("cwd{node}/root"))).unwrap();
}

/// Mounts the storage `nas`, because an unused one does not affect the state of a node.
fn use_storage(cluster: &Cluster) {
    let group = json!({"mounts": [{"path": "/nas", "storage": "nas", "folder": "/shared"}]});
    cluster.api(0).put("/api/v1/groups/nas", &group).assert_ok();
}

/// Waits until each node has the given state of the storage `nas` and the given readiness status.
#[track_caller]
fn await_nodes(cluster: &Cluster, expected: &[(&str, u16)]) {
    eventually(&format!("{expected:?}"), limits::START, || {
        let status = cluster.api(0).get("/api/v1/status").json();
        let state = |node: usize| status["nodes"][node]["storages"]["nas"]["state"].as_str().unwrap_or("");
        let found: Vec<_> = (0..expected.len())
            .map(|node| (state(node), cluster.api(node).get("/health/ready").status))
            .collect();
        (found == expected).then_some(()).ok_or_else(|| format!("{found:?}"))
    });
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn storage_that_is_missing_or_not_shared_is_reported() {
    let _guard = concurrent_guard();
    let (cluster, root) = start_with_private_roots();
    let write = |args: &[&str]| {
        let args = [&["storage"], args, &["--wait", "--wait-timeout", "30"]].concat();
        cluster.cli(0, &args, b"")
    };
    let missing = write(&["create", "nas", "--root", &root, "--reserve", "0"]);
    assert_eq!(missing.status.code(), Some(6), "{}", missing.combined());
    assert!(missing.combined().contains("mounted?"), "{}", missing.combined());
    await_nodes(&cluster, &[("unreachable", 200); 3]);

    // Three copies of a storage that has been in use. The nodes share the fault, so all stay ready.
    let copies = ["a", "b", "c"].map(|name| cluster.path(name));
    for (node, copy) in copies.iter().enumerate() {
        std::fs::create_dir_all(copy.join(".argosy-staging")).unwrap();
        point_root(&cluster, node, copy);
    }
    await_nodes(&cluster, &[("not-shared", 200); 3]);
    let separate = write(&["set", "nas", "--durability", "relaxed"]).assert_failed();
    assert!(
        separate.combined().contains("not visible on n2, n3"),
        "{}",
        separate.combined()
    );

    // Two nodes share a folder, so the third one is wrong.
    point_root(&cluster, 1, &copies[0]);
    await_nodes(&cluster, &[("healthy", 200), ("healthy", 200), ("not-shared", 200)]);
    use_storage(&cluster);
    await_nodes(&cluster, &[("healthy", 200), ("healthy", 200), ("not-shared", 503)]);
    let series = "argosy_storage_probe_failed{cause=\"not-shared\",storage=\"nas\"}";
    assert_eq!([0, 2].map(|node| metric(&cluster, node, series)), [0.0, 1.0]);
    assert_eq!([0, 2].map(|node| metric(&cluster, node, "argosy_ready ")), [1.0, 0.0]);
    let status = cluster.cli(0, &["status"], b"");
    assert_eq!(status.status.code(), Some(7));
    let problem = "n3: storage/nas: unhealthy: a file written by this node is not visible on n1, n2";
    assert!(status.stdout.contains(problem), "{}", status.stdout);
    let listed = cluster.cli(0, &["storage", "list"], b"").assert_ok().stdout;
    assert!(listed.contains("not-shared on n3"), "{listed}");

    write(&["set", "nas", "--required", "false"]).assert_failed();
    await_nodes(&cluster, &[("healthy", 200), ("healthy", 200), ("not-shared", 200)]);

    point_root(&cluster, 2, &copies[0]);
    await_nodes(&cluster, &[("healthy", 200); 3]);
    eventually("the failure and the recovery are recorded", limits::LINE, || {
        let mut events = read_journal(&cluster, 2);
        events.retain(|event| event["storage"] == "nas");
        let names: Vec<_> = events.iter().map(|event| event["event"].as_str().unwrap()).collect();
        let recorded = names.first() == Some(&"storage-unhealthy") && names.last() == Some(&"storage-recovered");
        recorded.then_some(()).ok_or_else(|| format!("{names:?}"))
    });

    // A full storage is usable.
    write(&["set", "nas", "--required", "true", "--reserve", "1000TiB"]).assert_ok();
    await_nodes(&cluster, &[("full", 200); 3]);
    eventually("no probe file is left", limits::LINE, || {
        let entries = std::fs::read_dir(copies[0].join(".argosy-staging")).unwrap();
        let names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        (names == ["generation"])
            .then_some(())
            .ok_or_else(|| format!("{names:?}"))
    });

    let archive = cluster.path("archive");
    std::fs::create_dir(&archive).unwrap();
    write(&[
        "create",
        "archive",
        "--root",
        archive.to_str().unwrap(),
        "--read-only",
        "true",
    ])
    .assert_ok();
    assert_eq!(std::fs::read_dir(&archive).unwrap().count(), 0);
}

#[test]
#[ignore = "full: slow"]
fn nothing_is_written_where_a_mount_has_gone_and_its_transfer_moves() {
    let _guard = concurrent_guard();
    let (cluster, root) = start_with_private_roots();
    let [volume, empty] = ["volume", "empty"].map(|name| cluster.path(name));
    for folder in [&volume, &empty] {
        std::fs::create_dir(folder).unwrap();
    }
    (0..3).for_each(|node| point_root(&cluster, node, &volume));
    let put = |path: &str, spec| {
        let path = format!("/api/v1/{path}?wait=enforced&timeout=30s");
        cluster.api(0).put(&path, &spec).assert_enforced();
    };
    put("storages/nas", json!({"root": root, "reserve": 0}));
    let mut account = Account::new(&cluster);
    account.spec["mounts"] =
        json!([{"path": "/nas", "storage": "nas", "folder": "/up", "grants": [{"allow": ["all"]}]}]);
    account.put(&cluster, 0);
    let source = json!({"storage": "files", "path": format!("/{}", account.name), "linger": "0s"});
    let destination = json!({"storage": "nas", "path": "/out"});
    put(
        "transfers/push",
        json!({"source": source, "destinations": [destination], "after": "delete"}),
    );
    let owner = eventually("the transfer runs", limits::START, || {
        let output = cluster.cli(0, &["transfer", "status", "push", "-o", "json"], b"");
        let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let owner = cluster.nodes.iter().position(|node| status["node"] == node.name);
        owner.ok_or_else(|| output.combined())
    });
    let login = Login::new(&cluster, &account, owner);
    eventually("the node has recorded the folder", limits::START, || {
        let recorded = std::fs::read_to_string(cluster.nodes[owner].data_dir.join("storage-roots.json"));
        let recorded: Value = serde_json::from_str(&recorded.unwrap_or_default()).unwrap_or_default();
        recorded[&root]["generation"]
            .as_u64()
            .ok_or_else(|| recorded.to_string())
    });

    point_root(&cluster, owner, &empty);
    login.sftp("put /etc/hostname /nas/file").assert_failed();
    login.sftp("put /etc/hostname file").assert_ok();
    eventually("another node delivers the file", limits::CLIENT, || {
        std::fs::metadata(volume.join("out/file")).map_err(|error| error.to_string())
    });
    assert_eq!(std::fs::read_dir(&empty).unwrap().count(), 0);

    // No node is left that could show the others to be wrong.
    (0..3).for_each(|node| point_root(&cluster, node, &empty));
    await_nodes(&cluster, &[("not-shared", 200); 3]);
    login.sftp("put /etc/hostname /nas/file").assert_failed();
    let shown = cluster.cli(0, &["storage", "show", "nas"], b"").assert_ok().stdout;
    assert!(shown.contains(".argosy-accept"), "{shown}");

    std::fs::write(empty.join(".argosy-accept"), "").unwrap();
    await_nodes(&cluster, &[("healthy", 200); 3]);
    login.sftp("put /etc/hostname /nas/file").assert_ok();
    assert!(empty.join("up/file").exists());
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn remote_storage_is_probed_without_writing_and_its_outage_is_not_the_clusters() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let server = Sshd::start();
    let spec = json!({
        "type": "sftp", "host": "127.0.0.1", "port": server.address.port(), "root": "in",
        "username": Sshd::USER, "password": Sshd::PASSWORD, "host_keys": [server.fingerprint("ed25519")],
    });
    cluster.api(0).put("/api/v1/storages/nas", &spec);
    let set = |args: &[&str]| {
        let args = [&["storage", "set", "nas"], args, &["--wait", "--wait-timeout", "30"]].concat();
        cluster.cli(0, &args, Sshd::PASSWORD.as_bytes())
    };
    let await_status = |code: i32| {
        eventually("the exit code of `status`", limits::START, || {
            let status = cluster.cli(0, &["status"], b"");
            (status.status.code() == Some(code))
                .then_some(())
                .ok_or_else(|| status.combined())
        })
    };
    await_nodes(&cluster, &[("unreachable", 200)]);
    let shown = cluster.cli(0, &["storage", "show", "nas"], b"").assert_ok().stdout;
    assert!(shown.contains("has no folder `in`"), "{shown}");
    set(&["--required", "true"]).assert_failed();
    await_status(0);
    use_storage(&cluster);
    await_status(7);

    let proxied = set(&[
        "--required",
        "false",
        "--proxy",
        "socks5://127.0.0.1:1",
        "--password-file",
        "-",
    ])
    .assert_failed();
    assert!(
        proxied.combined().contains("cannot connect to 127.0.0.1:1"),
        "{}",
        proxied.combined()
    );
    await_status(0);
    assert_eq!(metric(&cluster, 0, "argosy_storage_unhealthy{storage=\"nas\"}"), 1.0);

    let root = server.home().join("in");
    std::fs::create_dir(&root).unwrap();
    cluster
        .api(0)
        .put("/api/v1/storages/nas?wait=enforced&timeout=30s", &spec)
        .assert_enforced();
    await_nodes(&cluster, &[("healthy", 200)]);
    assert_eq!(std::fs::read_dir(&root).unwrap().count(), 0);
    let logins = "argosy_storage_requests_total{operation=\"connect\",result=\"ok\",storage=\"nas\"}";
    assert_eq!(metric(&cluster, 0, logins), 3.0);
    assert!(metric(&cluster, 0, "argosy_storage_connections{storage=\"nas\"}") >= 1.0);

    let schedule = json!({"storage": "nas", "folder": "/backups", "passphrase": "a long backup passphrase"});
    cluster
        .api(0)
        .put("/api/v1/backup-schedules/offsite?wait=enforced&timeout=30s", &schedule)
        .assert_enforced();
    let events = eventually("a backup on the server", limits::START, || {
        let events = read_journal(&cluster, 0);
        let is_created = events.iter().any(|event| event["event"] == "job-file-created");
        is_created.then_some(events).ok_or_else(|| cluster.nodes[0].log_tail())
    });
    assert_eq!(std::fs::read_dir(root.join("backups")).unwrap().count(), 1);
    let banners = events.iter().filter(|event| event["event"] == "storage-banner");
    assert_eq!(
        banners.map(|event| &event["banner"]).collect::<Vec<_>>(),
        [Sshd::BANNER]
    );
}

/// Detaches a FUSE mount on drop.
struct Unmount<'a>(&'a Path);

impl Drop for Unmount<'_> {
    fn drop(&mut self) {
        let mut command = process::command("fusermount3");
        command.args(["-u", "-z"]).arg(self.0);
        let _ = process::run(command, b"");
    }
}

#[test]
#[ignore = "full: needs FUSE and waits 15 s"]
fn hung_mount_takes_only_its_node_out_of_rotation() {
    let _guard = concurrent_guard();
    let (cluster, root) = start_with_private_roots();
    let export = cluster.path("export");
    let mount_point = cluster.path("mount");
    std::fs::create_dir_all(export.join("argosy")).unwrap();
    std::fs::create_dir(&mount_point).unwrap();
    let _unmount = Unmount(&mount_point);
    // Like NFS with its default options, this mount caches attributes and missing names for a minute.
    let mut command = process::command("sh");
    let script = r#"
        mkfifo "$0.requests" "$0.responses"
        /usr/lib/openssh/sftp-server <"$0.requests" >"$0.responses" &
        caches=dir_cache=no,attr_timeout=60,entry_timeout=60,negative_timeout=60
        exec sshfs -f -o "passive,$caches" ":$1" "$0" >"$0.requests" <"$0.responses"
    "#;
    command.args(["-c", script]).arg(&mount_point).arg(&export);
    let sshfs = Process::start("sshfs", command, &cluster.path("sshfs.log"));
    eventually("the mount", limits::LINE, || {
        std::fs::metadata(mount_point.join("argosy")).map_err(|error| error.to_string())
    });
    for (node, folder) in [&export, &export, &mount_point].into_iter().enumerate() {
        point_root(&cluster, node, &folder.join("argosy"));
    }
    let spec = json!({"root": root, "reserve": 0});
    cluster
        .api(0)
        .put("/api/v1/storages/nas?wait=enforced&timeout=30s", &spec)
        .assert_enforced();
    let account = Account::create(&cluster);

    use_storage(&cluster);
    sshfs.pause();
    await_nodes(&cluster, &[("healthy", 200), ("healthy", 200), ("unreachable", 503)]);
    Login::new(&cluster, &account, 2)
        .sftp("put /etc/hostname /other-storage")
        .assert_ok();
    sshfs.resume();
    await_nodes(&cluster, &[("healthy", 200); 3]);
}
