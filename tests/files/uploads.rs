//! Tests uploads from the client's side: atomic publishing, resuming, and running out of space.

use serde_json::json;

use crate::admin::events::read_journal;
use crate::ftp::curl;
use crate::support::account::random_bytes;
use crate::support::tmpfs::Tmpfs;
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits, process, shared_cluster};

fn names(folder: &std::path::Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

/// Returns the sorted names that a client sees in its root folder.
fn visible_names(login: &Login) -> Vec<String> {
    let output = login.sftp("ls -1a").assert_ok();
    let lines = output.stdout.lines().filter(|line| !line.starts_with("sftp>"));
    let mut names: Vec<_> = lines.map(|line| line.trim().to_owned()).collect();
    names.retain(|name| !name.is_empty() && name != "." && name != "..");
    names.sort();
    names
}

#[test]
fn upload_is_invisible_until_complete() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    account.write_file("replaced", b"old");
    let paused_upload = |path: &str| json!({"path": path, "count": 4, "hold": true});
    let mut new = Login::new(&shared, &account, 0).spawn_python("slow_put.py", paused_upload("/new"));
    let mut replacing = Login::new(&shared, &account, 1).spawn_python("slow_put.py", paused_upload("/replaced"));
    new.expect("paused");
    replacing.expect("paused");
    let other = Login::new(&shared, &account, 2);
    assert!(!account.home.join("new").exists());
    other.sftp("get /new /dev/null").assert_failed();
    assert_eq!(std::fs::read(account.home.join("replaced")).unwrap(), b"old");
    new.send("close");
    replacing.send("close");
    new.expect("closed");
    replacing.expect("closed");
    for name in ["new", "replaced"] {
        assert_eq!(
            std::fs::read(account.home.join(name)).unwrap().len(),
            4 * 32768,
            "{name}"
        );
    }
    assert_eq!(visible_names(&other), ["new", "replaced"]);
}

#[test]
fn last_close_wins_among_concurrent_uploads() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let paused_upload = |count: u32| json!({"path": "/same", "count": count, "hold": true});
    let mut first = Login::new(&shared, &account, 0).spawn_python("slow_put.py", paused_upload(2));
    let mut second = Login::new(&shared, &account, 2).spawn_python("slow_put.py", paused_upload(5));
    first.expect("paused");
    second.expect("paused");
    second.send("close");
    second.expect("closed");
    assert_eq!(std::fs::read(account.home.join("same")).unwrap().len(), 5 * 32768);
    first.send("close");
    first.expect("closed");
    assert_eq!(std::fs::read(account.home.join("same")).unwrap().len(), 2 * 32768);
    assert_eq!(visible_names(&Login::new(&shared, &account, 1)), ["same"]);
}

#[test]
fn interrupted_upload_is_unpublished_and_resumable_on_other_node() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let content: Vec<u8> = random_bytes(9, 5 << 20);
    let local = account.write_local_file(&shared, "local", &content);
    // Kill the OpenSSH client in the middle of a rate-limited upload.
    let login = Login::new(&shared, &account, 0);
    let mut command = login.openssh("sftp");
    command.args(["-l", "2000", "-b", "-"]).arg(login.destination());
    let script = format!("put {} /resumed\n", local.display());
    let input = shared.path(&format!("{}-script", account.name));
    std::fs::write(&input, script).unwrap();
    let mut child = process::Process::start_with_input("sftp", command, &input, &shared.path("sftp.log"));
    eventually("part of the upload arrives", limits::LINE, || {
        let sessions = account.sessions(&shared, 0);
        let received = sessions
            .iter()
            .filter_map(|session| session["bytes_in"].as_u64())
            .sum::<u64>();
        (received > 500_000)
            .then_some(())
            .ok_or_else(|| format!("{received} bytes"))
    });
    child.kill();
    assert!(
        !account.home.join("resumed").exists(),
        "an interrupted upload was published"
    );
    let other = Login::new(&shared, &account, 1);
    // The account can see the size of the partial upload but cannot read it.
    eventually("the partial upload is visible", limits::LINE, || {
        let output = other.sftp("ls -l /resumed");
        if output.status.success() {
            Ok(())
        } else {
            Err(output.combined())
        }
    });
    other.sftp("get /resumed /dev/null").assert_failed();
    // A pattern matches only complete files.
    let complete = account.write_file("result", b"complete");
    let download = shared.path(&format!("{}-download", account.name));
    std::fs::create_dir(&download).unwrap();
    other.sftp(&format!("get res* {}", download.display())).assert_ok();
    assert_eq!(names(&download), ["result"]);
    std::fs::remove_file(complete).unwrap();
    other.sftp(&format!("reput {} /resumed", local.display())).assert_ok();
    assert!(
        std::fs::read(account.home.join("resumed")).unwrap() == content,
        "the resumed file differs"
    );
    assert_eq!(visible_names(&other), ["resumed"]);
}

#[test]
#[ignore = "full: slow"]
fn unclosed_upload_is_reported_and_published_only_on_request() {
    let shared = shared_cluster();
    let logged_out = ["channel-closed", "disconnect-message", "eof"];
    for publish in [false, true] {
        let account = Account::create(&shared);
        let service = Service::create(&shared, &json!({"ssh": {"publish_unclosed_uploads": publish}}));
        service.login(&account, 0).python("unclosed.py", json!({})).assert_ok();
        let events = eventually("every upload has ended", limits::LINE, || {
            let mut events = read_journal(&shared, 0);
            events.retain(|event| {
                event["account"] == account.name.as_str()
                    && (event["event"] == "file-arrived" || event["event"] == "upload-aborted")
            });
            if events.len() == 6 {
                Ok(events)
            } else {
                Err(format!("{events:?}"))
            }
        });
        for event in events {
            let name = &event["path"].as_str().unwrap()[1..];
            let published = name == "close-not-awaited" || publish && logged_out.contains(&name);
            let expected = if published {
                (json!("file-arrived"), json!("success"), Some(b"content".to_vec()))
            } else {
                (json!("upload-aborted"), json!("aborted"), None)
            };
            let content = std::fs::read(account.home.join(name)).ok();
            assert_eq!(
                (event["event"].clone(), event["outcome"].clone(), content),
                expected,
                "{event}"
            );
        }
    }
}

#[test]
#[ignore = "full: slow"]
fn resume_does_not_append_new_data_to_old_file() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let ftp = Service::create_as(&shared, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}}));
    let old = random_bytes(5, 100_000);
    let new = random_bytes(6, 300_000);
    let target = account.write_file("replaced", &old);
    let local = |name: &str, content: &[u8]| account.write_local_file(&shared, name, content).display().to_string();
    let new_path = local("new", &new);
    let longer_path = local("longer", &[&new[..], b"more"].concat());
    let paused_upload = json!({"path": "/replaced", "count": 2, "hold": true});
    let mut interrupted = Login::new(&shared, &account, 0).spawn_python("slow_put.py", paused_upload);
    interrupted.expect("paused");
    drop(interrupted);
    eventually("the upload is aborted", limits::LINE, || {
        let events = read_journal(&shared, 0);
        let is_own = |event: &&serde_json::Value| event["account"] == account.name.as_str();
        let aborted = events
            .iter()
            .filter(is_own)
            .any(|event| event["event"] == "upload-aborted");
        aborted.then_some(()).ok_or_else(|| "no upload was aborted".to_owned())
    });
    let url = format!("ftp://{}:{}/replaced", shared.nodes[1].address, ftp.port);
    let resumed = process::run(curl(&account, &["--verbose", "-C", "-", "-T", &new_path, &url]), b"").assert_failed();
    let expected = "550 The last upload to this name was interrupted after 65536 bytes";
    assert!(resumed.stderr.contains(expected), "{}", resumed.stderr);
    let sftp = Login::new(&shared, &account, 2);
    sftp.sftp(&format!("reput {new_path} /replaced")).assert_failed();
    assert!(std::fs::read(&target).unwrap() == old, "the old file was changed");
    process::run(curl(&account, &["-T", &new_path, &url]), b"").assert_ok();
    assert!(
        std::fs::read(&target).unwrap() == new,
        "the complete upload did not replace the file"
    );
    sftp.sftp(&format!("reput {longer_path} /replaced")).assert_ok();
    assert!(
        std::fs::read(&target).unwrap() == [&new[..], b"more"].concat(),
        "resuming with a longer file produced the wrong content"
    );
}

#[test]
#[ignore = "full: slow"]
fn full_disk_fails_upload_with_reason_and_node_keeps_serving() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let small = Tmpfs::mount(cluster.path("small"), "size=8m");
    cluster.create_storage("small", "strict");
    let mut account = Account::create(&cluster);
    let mounts = json!([{"path": "/small", "storage": "small", "folder": "/", "grants": [{"allow": ["all"]}]}]);
    account.update(&cluster, 0, json!({"mounts": mounts}));
    let login = Login::new(&cluster, &account, 0);
    let large = account.write_local_file(&cluster, "large", &random_bytes(10, 16 << 20));
    let little = account.write_local_file(&cluster, "little", &random_bytes(11, 100_000));
    login.sftp(&format!("put {} /small/kept", little.display())).assert_ok();
    for target in ["/small/new", "/small/kept"] {
        let output = login.sftp(&format!("put {} {target}", large.display())).assert_failed();
        assert!(!output.combined().trim().is_empty());
    }
    assert_eq!(std::fs::read(small.0.join("kept")).unwrap(), random_bytes(11, 100_000));
    assert!(!small.0.join("new").exists(), "a partial file was published");
    // Other storages and sessions still work, and so does this storage once space is free.
    login.sftp(&format!("put {} /home-file", large.display())).assert_ok();
    assert_eq!(cluster.api(0).get("/health/ready").status, 200);
    crate::support::eventually("an upload succeeds again", crate::support::limits::LINE, || {
        let output = login.sftp(&format!("-rm /small/new\nput {} /small/second", little.display()));
        if output.status.success() {
            Ok(())
        } else {
            Err(output.combined())
        }
    });
    // The OpenSSH client does not print the status message, so use a client that does.
    let endless = json!({"path": "/small/last", "pause": 0});
    let ended = login.spawn_python("slow_put.py", endless).expect("ended");
    assert!(ended["ended"].as_str().unwrap().contains("no space left"), "{ended}");
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn exhausted_inodes_and_reserve_reject_writes() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let few = Tmpfs::mount(cluster.path("few"), "size=64m,nr_inodes=40");
    cluster.create_storage("few", "relaxed");
    let mut account = Account::create(&cluster);
    let mounts = json!([{"path": "/few", "storage": "few", "folder": "/", "grants": [{"allow": ["all"]}]}]);
    account.update(&cluster, 0, json!({"mounts": mounts}));
    let login = Login::new(&cluster, &account, 0);
    let folders: String = (0..60).map(|number| format!("mkdir /few/d{number}\n")).collect();
    login.sftp(&folders).assert_failed();
    assert!(names(&few.0).len() > 20, "{:?}", names(&few.0));
    login.sftp("put /etc/hostname /few/one").assert_failed();
    for number in 0..20 {
        let _ = std::fs::remove_dir(few.0.join(format!("d{number}")));
    }
    login.sftp("put /etc/hostname /few/one").assert_ok();
    let spec = json!({"root": few.0, "durability": "relaxed", "reserve": 1_u64 << 40});
    cluster
        .api(0)
        .put("/api/v1/storages/few?wait=enforced", &spec)
        .assert_enforced();
    login.sftp("put /etc/hostname /few/two").assert_failed();
    login.sftp("get /few/one /dev/null").assert_ok();
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn reserve_stops_upload_on_disk_shared_with_data_directory() {
    /// Space available to uploads above the reserve. An upload checks the reserve after every 16 MiB.
    const UPLOAD_SPACE: u64 = 40 << 20;
    let _guard = concurrent_guard();
    let folder = Cluster::empty();
    let small = Tmpfs::mount(folder.path(""), "size=320m");
    // Rebind after the mount, so that the node is dropped before the file system is unmounted.
    let mut cluster = folder;
    cluster.init();
    cluster.create_storage("files", "relaxed");
    let mut account = Account::create(&cluster);
    let free = || {
        let space = rustix::fs::statvfs(&small.0).unwrap();
        space.f_bavail * space.f_frsize
    };
    let reserve = free() - UPLOAD_SPACE;
    let spec = json!({"root": cluster.path("files"), "durability": "relaxed", "reserve": reserve});
    cluster
        .api(0)
        .put("/api/v1/storages/files?wait=enforced", &spec)
        .assert_enforced();

    let login = Login::new(&cluster, &account, 0);
    let mut upload = login.spawn_python("slow_put.py", json!({"path": "/endless", "pause": 0}));
    upload.expect("bytes");
    let ended = upload.expect_within("ended", crate::support::limits::CLIENT);
    assert!(ended["ended"].as_str().unwrap().contains("no space left"), "{ended}");
    let left = free();
    assert!(
        left > reserve / 2,
        "only {left} bytes are free, but the reserve is {reserve}"
    );
    let changed = account.update(&cluster, 0, json!({"max_sessions": 5}));
    assert_eq!(changed.status, 200);
    assert!(!account.home.join("endless").exists(), "a partial file was published");
    login.sftp("get /endless /dev/null").assert_failed();
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn killed_node_publishes_nothing_and_cleans_up_on_restart() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    account.write_file("replaced", b"old");
    let mut writers: Vec<_> = ["/new", "/replaced"]
        .map(|path| {
            let mut writer =
                Login::new(&cluster, &account, 0).spawn_python("slow_put.py", json!({"path": path, "pause": 0.01}));
            writer.expect("bytes");
            writer
        })
        .into();
    cluster.nodes[0].kill();
    for writer in &mut writers {
        writer.expect("ended");
    }
    assert_eq!(std::fs::read(account.home.join("replaced")).unwrap(), b"old");
    assert!(!account.home.join("new").exists());
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    let login = Login::new(&cluster, &account, 0);
    login
        .sftp("put /etc/hostname /new\nput /etc/hostname /replaced")
        .assert_ok();
    assert_eq!(visible_names(&login), ["new", "replaced"]);
    assert_eq!(
        std::fs::read(account.home.join("new")).unwrap(),
        std::fs::read("/etc/hostname").unwrap()
    );
}
