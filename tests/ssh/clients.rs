//! Tests every node with OpenSSH's `sftp` and `scp`, `sshfs`, paramiko and asyncssh, comparing the transferred bytes.

use std::fs::{FileTimes, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use argosy_storage::testing::Flavor;
use serde_json::json;

use crate::storage::matrix::start_on_bucket;
use crate::support::account::random_bytes;
use crate::support::tree::{assert_same_tree, diff_trees, prepare_transfer};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, process, shared_cluster};

#[test]
fn openssh_sftp_operations_work_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "sftp");
    let path = |name: &str| local.join(name).display().to_string();
    for (node, login) in logins.iter().enumerate() {
        let folder = format!("/at-{node}");
        login
            .sftp(&format!("mkdir {folder}\nput -r {} {folder}/", path("tree")))
            .assert_ok();
        assert_same_tree(
            &local.join("tree"),
            &account.home.join(&folder[1..]).join("tree"),
            "uploaded tree",
        );
        let download = local.join(format!("back-{node}"));
        std::fs::create_dir_all(&download).unwrap();
        let other = &logins[(node + 1) % logins.len()];
        other
            .sftp(&format!("get -pr {folder}/tree {}", download.display()))
            .assert_ok();
        assert_same_tree(
            &local.join("tree"),
            &download.join("tree"),
            "tree downloaded through another node",
        );
        // Resume in both directions.
        let content = random_bytes(77, 700_000);
        std::fs::write(path("whole"), &content).unwrap();
        std::fs::write(path("half"), &content[..300_000]).unwrap();
        login
            .sftp(&format!(
                "put {} {folder}/r\nreput {} {folder}/r",
                path("half"),
                path("whole")
            ))
            .assert_ok();
        assert!(
            std::fs::read(account.home.join(format!("at-{node}/r"))).unwrap() == content,
            "the resumed upload differs"
        );
        let from = path("half");
        login.sftp(&format!("reget {folder}/r {from}")).assert_ok();
        assert!(std::fs::read(&from).unwrap() == content, "the resumed download differs");
        other
            .sftp(&format!(
                "cd {folder}\nrename r r2\nln r2 hard\nln -s r2 soft\nchmod 600 r2\nls -la\ndf -h\nput -f {} synced\nrm hard\nmkdir m\nrmdir m\nrm synced",
                path("half")
            ))
            .assert_ok();
        let remote = account.home.join(format!("at-{node}"));
        assert_eq!(std::fs::metadata(remote.join("r2")).unwrap().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_link(remote.join("soft")).unwrap(), Path::new("r2"));
        login
            .sftp(&format!(
                "-rm {folder}/r2\nls {folder}/soft\nget {folder}/soft {}",
                path("none")
            ))
            .assert_failed();
        login
            .sftp(&format!("put -p {} {folder}/kept-times", path("tree/size-1")))
            .assert_ok();
        let modified = |path: &Path| std::fs::metadata(path).unwrap().mtime();
        assert_eq!(
            modified(&remote.join("kept-times")),
            modified(&local.join("tree/size-1"))
        );
    }
}

#[test]
fn scp_copies_trees_both_ways_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "scp");
    for (node, login) in logins.iter().enumerate() {
        let mut upload = login.openssh("scp");
        upload
            .args(["-q", "-r"])
            .arg(local.join("tree"))
            .arg(format!("{}:/up-{node}", login.destination()));
        process::run(upload, b"").assert_ok();
        assert_same_tree(
            &local.join("tree"),
            &account.home.join(format!("up-{node}")),
            "uploaded tree",
        );
        let mut command = login.openssh("scp");
        let download = local.join(format!("down-{node}"));
        command
            .args(["-q", "-r", "-p"])
            .arg(format!("{}:/up-{node}", login.destination()))
            .arg(&download);
        process::run(command, b"").assert_ok();
        assert_same_tree(&local.join("tree"), &download, "downloaded tree");
        let mut glob_download = login.openssh("scp");
        glob_download
            .arg("-q")
            .arg(format!("{}:/up-{node}/size-*", login.destination()))
            .arg(local.join(format!("down-{node}/empty")));
        process::run(glob_download, b"").assert_ok();
    }
}

/// An `sshfs` mount. Unmounts on drop.
struct SshfsMount(PathBuf);

impl SshfsMount {
    fn new(login: &Login, mount_point: PathBuf) -> Self {
        process::run(Self::command(login, &mount_point), b"").assert_ok();
        Self::wait_for(mount_point)
    }

    fn command(login: &Login, mount_point: &Path) -> Command {
        assert!(
            Path::new("/dev/fuse").exists(),
            "/dev/fuse is missing; this test requires FUSE for sshfs"
        );
        std::fs::create_dir_all(mount_point).unwrap();
        let mut command = process::command("sshfs");
        command.arg(format!("{}:/", login.destination())).arg(mount_point);
        command.args(["-F", "/dev/null", "-o", "dir_cache=no,attr_timeout=0,entry_timeout=0"]);
        command.arg("-p").arg(login.server.port().to_string());
        for option in login.options() {
            command.arg("-o").arg(option);
        }
        command
    }

    /// Waits until the file system is mounted.
    fn wait_for(mount_point: PathBuf) -> Self {
        let mounted = Self(mount_point);
        eventually("the sshfs mount", limits::LINE, || {
            match std::fs::read_dir(&mounted.0) {
                Ok(_) if is_mounted(&mounted.0) => Ok(()),
                Ok(_) => Err("not mounted".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        });
        mounted
    }
}

fn is_mounted(path: &Path) -> bool {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    mounts.lines().any(|line| line.split(' ').nth(1) == path.to_str())
}

impl Drop for SshfsMount {
    fn drop(&mut self) {
        let mut command = process::command("fusermount3");
        command.args(["-u", "-z"]).arg(&self.0);
        process::run_with_timeout(command, b"", Duration::from_secs(20));
    }
}

#[test]
#[ignore = "full: needs FUSE"]
fn sshfs_operations_work_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "sshfs");
    for (node, login) in logins.iter().enumerate() {
        let mounted = SshfsMount::new(login, local.join(format!("mnt-{node}")));
        let folder = mounted.0.join(format!("at-{node}"));
        let mut copy = process::command("cp");
        copy.arg("-r").arg(local.join("tree")).arg(&folder);
        process::run(copy, b"").assert_ok();
        assert_same_tree(&local.join("tree"), &folder, "tree seen through the mount");
        // sshfs does not wait for the response to CLOSE.
        let uploaded = account.home.join(format!("at-{node}"));
        eventually("the tree is uploaded", limits::LINE, || {
            diff_trees(&local.join("tree"), &uploaded).map_or(Ok(()), Err)
        });
        let file = folder.join("size-1000003");
        std::fs::rename(&file, folder.join("moved")).unwrap();
        std::fs::rename(folder.join("moved"), folder.join("size-1")).unwrap();
        assert_eq!(
            std::fs::read(folder.join("size-1")).unwrap(),
            random_bytes(1_000_003, 1_000_003)
        );
        symlink("size-1", folder.join("link")).unwrap();
        assert_eq!(std::fs::metadata(folder.join("link")).unwrap().len(), 1_000_003);
        let open = std::fs::File::options()
            .write(true)
            .open(folder.join("size-1"))
            .unwrap();
        open.set_len(10).unwrap();
        std::os::unix::fs::FileExt::write_at(&open, b"end", 100).unwrap();
        open.sync_all().unwrap();
        drop(open);
        let mut expected = random_bytes(1_000_003, 10);
        expected.resize(100, 0);
        expected.extend_from_slice(b"end");
        assert_eq!(std::fs::read(folder.join("size-1")).unwrap(), expected);
        let mut append = std::fs::File::options()
            .append(true)
            .open(folder.join("size-1"))
            .unwrap();
        std::io::Write::write_all(&mut append, b"+more").unwrap();
        drop(append);
        expected.extend_from_slice(b"+more");
        eventually("the appended bytes are stored", limits::LINE, || {
            let found = std::fs::read(uploaded.join("size-1")).unwrap();
            if found == expected {
                Ok(())
            } else {
                Err(format!("{} bytes", found.len()))
            }
        });
        let file = folder.join("size-1");
        std::fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
        let time = UNIX_EPOCH + Duration::from_secs(1_234_567_890);
        let times = FileTimes::new().set_accessed(time).set_modified(time);
        std::fs::File::open(&file).unwrap().set_times(times).unwrap();
        let found = std::fs::metadata(uploaded.join("size-1")).unwrap();
        assert_eq!((found.mode() & 0o777, found.mtime()), (0o640, 1_234_567_890));
        std::fs::remove_dir_all(&folder).unwrap();
        assert!(!account.home.join(format!("at-{node}")).exists());
    }
}

#[test]
#[ignore = "full: needs FUSE"]
fn sshfs_edits_large_file_in_place() {
    use std::os::unix::fs::FileExt;

    const SIZE: u64 = 4 << 30;
    let shared = shared_cluster();
    let account = Account::create(&shared);
    account.write_sparse_file("large", SIZE);
    let stored = std::fs::File::open(account.home.join("large")).unwrap();
    let mount_point = shared.path(&format!("{}-mnt", account.name));
    let mounted = SshfsMount::new(&Login::new(&shared, &account, 0), mount_point);
    let path = mounted.0.join("large");
    let read_at = |file: &std::fs::File, offset| {
        let mut bytes = [0; 4];
        file.read_exact_at(&mut bytes, offset).unwrap();
        bytes
    };
    for (offset, read, bytes) in [(0, false, *b"head"), (SIZE / 2, false, *b"half"), (0, true, *b"both")] {
        let file = std::fs::File::options().read(read).write(true).open(&path).unwrap();
        file.write_all_at(&bytes, offset).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().len(), SIZE);
        drop(file);
        // sshfs does not wait for the response to CLOSE.
        eventually("the edit is stored", limits::LINE, || match read_at(&stored, offset) {
            found if found == bytes => Ok(()),
            found => Err(format!("{found:?}")),
        });
        assert_eq!(read_at(&std::fs::File::open(&path).unwrap(), offset), bytes);
    }
    let metadata = stored.metadata().unwrap();
    assert_eq!((metadata.len(), metadata.nlink()), (SIZE, 1));
    assert!(metadata.blocks() < 2048, "{} blocks were written", metadata.blocks());
}

/// sshfs drops the result of CLOSE, so every command that succeeds must have taken effect.
fn assert_sshfs_edits_take_effect(cluster: &Cluster) {
    let account = Account::create(cluster);
    let folder = cluster.path(&format!("{}-mounts", account.name));
    let login = |node| Login::new(cluster, &account, node);
    let _mounts = [(0, "a"), (1, "b")].map(|(node, name)| SshfsMount::new(&login(node), folder.join(name)));
    let run = |script: &str| {
        let mut command = process::command("bash");
        command.current_dir(&folder).args(["-ec", script]);
        process::run(command, b"").assert_ok();
    };
    let await_content = |name: &str, expected: &[u8]| {
        eventually("the change is stored", limits::LINE, || match account.read_file(name) {
            Some(found) if found == expected => Ok(()),
            found => Err(format!("{found:?}")),
        });
    };
    run("printf 0123456789 > a/f");
    await_content("f", b"0123456789");
    run("printf XX | dd of=a/f conv=notrunc,fsync");
    assert_eq!(account.read_file("f").unwrap(), b"XX23456789");
    run("truncate -s 12 b/f");
    await_content("f", b"XX23456789\0\0");
    run("printf Y | dd of=a/f bs=1 seek=3 conv=notrunc");
    await_content("f", b"XX2Y456789\0\0");
    run("truncate -s 3 a/new");
    await_content("new", b"\0\0\0");

    run("echo 1 | dd of=a/log oflag=append conv=notrunc,fsync; echo 2 >> b/log");
    await_content("log", b"1\n2\n");
    let append = |mount: &str| {
        std::fs::File::options()
            .append(true)
            .open(folder.join(mount).join("log"))
    };
    let mut files = [append("a").unwrap(), append("b").unwrap()];
    for (index, line) in ["3\n", "4\n", "5\n"].into_iter().enumerate() {
        std::io::Write::write_all(&mut files[index % 2], line.as_bytes()).unwrap();
        files[index % 2].sync_all().unwrap();
    }
    assert_eq!(account.read_file("log").unwrap(), b"1\n2\n3\n4\n5\n");

    let mut command = SshfsMount::command(&login(2), &folder.join("c"));
    command.arg("-f");
    let mut sshfs = process::Process::start("sshfs", command, &cluster.path("sshfs.log"));
    let _killed = SshfsMount::wait_for(folder.join("c"));
    let mut file = append("c").unwrap();
    std::io::Write::write_all(&mut file, b"6\n").unwrap();
    file.sync_all().unwrap();
    sshfs.kill();
    drop(file);
    assert_eq!(account.read_file("log").unwrap(), b"1\n2\n3\n4\n5\n6\n");
}

#[test]
#[ignore = "full: needs FUSE"]
fn sshfs_edits_take_effect_on_every_storage() {
    let _guard = concurrent_guard();
    for start in [|| Cluster::start(3), || start_on_bucket(Flavor::Garage)] {
        let mut cluster = start();
        assert_sshfs_edits_take_effect(&cluster);
        cluster.encrypt("files");
        assert_sshfs_edits_take_effect(&cluster);
    }
}

#[test]
#[ignore = "full: needs FUSE"]
fn interrupted_sshfs_copy_resumes_on_other_node() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let content = random_bytes(80, 3_000_000);
    let head = &content[..1_000_000];
    let mount_point = |node: usize| shared.path(&format!("{}-mnt-{node}", account.name));
    // Run sshfs in the foreground so that it can be killed, which also closes its connection.
    let mut command = SshfsMount::command(&Login::new(&shared, &account, 0), &mount_point(0));
    command.arg("-f");
    let mut sshfs = process::Process::start("sshfs", command, &shared.path("sshfs.log"));
    let first = SshfsMount::wait_for(mount_point(0));
    let mut copy = std::fs::File::create(first.0.join("copy")).unwrap();
    std::io::Write::write_all(&mut copy, head).unwrap();
    copy.sync_all().unwrap();
    sshfs.kill();
    drop(copy);

    let second = SshfsMount::new(&Login::new(&shared, &account, 1), mount_point(1));
    let copy = second.0.join("copy");
    let size = eventually("the partial upload is visible", limits::LINE, || {
        let found = std::fs::metadata(&copy).map_err(|error| error.to_string())?;
        Ok(found.len())
    });
    assert_eq!(size + 64 * 1024, head.len() as u64);
    let error = std::fs::read(&copy).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::PermissionDenied, "{error}");
    let mut copy = std::fs::File::options().append(true).open(&copy).unwrap();
    std::io::Write::write_all(&mut copy, &content[size as usize..]).unwrap();
    drop(copy);
    // sshfs does not wait for the response to CLOSE.
    eventually("the complete file is stored", limits::LINE, || {
        let found = std::fs::read(account.home.join("copy")).map_err(|error| error.to_string())?;
        let mismatch = || format!("content differs ({} bytes)", found.len());
        (found == content).then_some(()).ok_or_else(mismatch)
    });
}

#[test]
#[ignore = "full: slow"]
fn open_flags_work_as_with_openssh_and_in_drop_box() {
    let shared = shared_cluster();
    let mut account = Account::new(&shared);
    account.spec["home"]["grants"] = json!([
        {"path": "/", "allow": ["all"]},
        {"path": "/drop", "deny": ["read", "list", "overwrite", "delete"]},
    ]);
    account.put(&shared, 0);
    std::fs::create_dir_all(account.home.join("drop")).unwrap();
    Login::new(&shared, &account, 0)
        .python("open_flags.py", json!({"home": account.home}))
        .assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn paramiko_operations_work_on_every_node() {
    let shared = shared_cluster();
    let account = Account::create_with_links(&shared);
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        let login = if node == 1 { login.with_password() } else { login };
        let other = shared.nodes[(node + 1) % 3].address;
        let extra = json!({"folder": format!("paramiko-{node}"), "other": other});
        login.python("conform_paramiko.py", extra).assert_ok();
    }
}

#[test]
#[ignore = "full: slow client test"]
fn asyncssh_operations_work_on_every_node() {
    let shared = shared_cluster();
    let account = Account::create_with_links(&shared);
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        let login = if node == 2 { login.with_password() } else { login };
        let other = shared.nodes[(node + 1) % 3].address;
        let extra = json!({"folder": format!("asyncssh-{node}"), "other": other});
        login.python("conform_asyncssh.py", extra).assert_ok();
    }
}

#[test]
#[ignore = "full: transfers 1 GiB"]
fn one_gib_file_round_trips_with_default_options() {
    let _guard = concurrent_guard();
    // Use a dedicated cluster, whose files are removed even on failure. A full disk would fail every later test.
    let cluster = Cluster::start(2);
    let account = Account::create(&cluster);
    let local = cluster.path("gibibyte");
    let chunk = random_bytes(1, 64 << 20);
    let mut file = std::fs::File::create(&local).unwrap();
    for number in 0..16_u64 {
        std::io::Write::write_all(&mut file, &number.to_le_bytes()).unwrap();
        std::io::Write::write_all(&mut file, &chunk[8..]).unwrap();
    }
    drop(file);
    let upload = format!("put {} /gibibyte", local.display());
    let download = format!("get /gibibyte {}", local.display());
    for (node, command) in [upload, download].iter().enumerate() {
        let login = Login::new(&cluster, &account, node);
        login.sftp_with_timeout(command, Duration::from_secs(300)).assert_ok();
        let mut compare = process::command("cmp");
        compare.arg(&local).arg(account.home.join("gibibyte"));
        process::run(compare, b"").assert_ok();
        std::fs::remove_file(&local).unwrap();
    }
}
