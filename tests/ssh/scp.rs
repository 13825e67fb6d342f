//! Tests the legacy SCP protocol (`scp -O`) and the hash commands with real clients on every node.
//!
//! Modern `scp` uses SFTP and is tested in `clients`. Record-level tests are in `scp_records`.

use std::collections::BTreeMap;
use std::fs::{File, FileTimes, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use crate::ssh::other_clients::{putty_key_and_fingerprint, write_file};
use crate::support::account::random_bytes;
use crate::support::tree::{assert_same_tree, create_plain_tree, prepare_transfer};
use crate::support::{Account, Login, process, shared_cluster};

/// Returns an `scp -O` command with the given flags.
pub fn legacy_scp(login: &Login, flags: &[&str]) -> Command {
    let mut command = login.openssh("scp");
    command.args(["-q", "-O"]).args(flags);
    command
}

/// Returns `path` in scp's remote syntax, `user@host:path`.
pub fn remote_path(login: &Login, path: &str) -> String {
    format!("{}:{path}", login.destination())
}

/// Returns the mode and modification time of every entry in a tree, including the root.
pub fn attributes(root: &Path) -> BTreeMap<PathBuf, (u32, i64)> {
    let mut entries_by_path = BTreeMap::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(path) = pending.pop() {
        // Skip entries that were removed concurrently.
        let Ok(metadata) = std::fs::symlink_metadata(root.join(&path)) else {
            continue;
        };
        entries_by_path.insert(path.clone(), (metadata.mode() & 0o7777, metadata.mtime()));
        if metadata.is_dir() {
            let entries = std::fs::read_dir(root.join(&path)).into_iter().flatten();
            pending.extend(entries.flatten().map(|entry| path.join(entry.file_name())));
        }
    }
    entries_by_path
}

/// Gives every entry in a tree a non-default mode and modification time.
fn set_distinct_attributes(root: &Path) {
    // Visit children before their parents, because changing a folder's contents updates its modification time.
    for (number, path) in attributes(root).into_keys().rev().enumerate() {
        let full_path = root.join(path);
        let modes = if full_path.is_dir() {
            [0o755, 0o700, 0o775]
        } else {
            [0o640, 0o755, 0o600]
        };
        std::fs::set_permissions(&full_path, Permissions::from_mode(modes[number % 3])).unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000 + 1000 * number as u64);
        let times = FileTimes::new().set_modified(time).set_accessed(time);
        File::open(&full_path).unwrap().set_times(times).unwrap();
    }
}

#[test]
#[ignore = "full: slow"]
fn legacy_scp_preserves_modes_and_times_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "scp-old");
    // SCP cannot represent a newline in a name and sends it as `\^J`.
    std::fs::remove_file(local.join("tree/odd/new\nline")).unwrap();
    set_distinct_attributes(&local.join("tree"));
    for (node, login) in logins.iter().enumerate() {
        let mut upload = legacy_scp(login, &["-r", "-p"]);
        upload
            .arg(local.join("tree"))
            .arg(remote_path(login, &format!("/up-{node}")));
        process::run(upload, b"").assert_ok();
        let uploaded = account.home.join(format!("up-{node}"));
        assert_same_tree(&local.join("tree"), &uploaded, "uploaded tree");
        assert_eq!(
            attributes(&uploaded),
            attributes(&local.join("tree")),
            "attributes of the uploaded tree"
        );
        let other = &logins[(node + 1) % logins.len()];
        let downloaded = local.join(format!("down-{node}"));
        let mut download = legacy_scp(other, &["-r", "-p"]);
        download.arg(remote_path(other, &format!("up-{node}"))).arg(&downloaded);
        process::run(download, b"").assert_ok();
        assert_same_tree(&local.join("tree"), &downloaded, "tree downloaded through another node");
        assert_eq!(
            attributes(&downloaded),
            attributes(&local.join("tree")),
            "attributes of the downloaded tree"
        );
        // Copy into an existing folder. Without `-p`, the umask applies to the modes.
        let mut again = legacy_scp(login, &["-r"]);
        again
            .arg(local.join("tree"))
            .arg(remote_path(login, &format!("up-{node}/empty/")));
        process::run(again, b"").assert_ok();
        assert_same_tree(
            &local.join("tree"),
            &uploaded.join("empty/tree"),
            "tree uploaded into an existing folder",
        );
        let modes = attributes(&uploaded.join("empty/tree"));
        assert!(modes.values().all(|(mode, _)| mode & 0o022 == 0), "{modes:?}");
    }
    shared.assert_no_panics();
}

#[test]
fn replaced_file_keeps_mode_unless_scp_preserves() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let local = account.write_local_file(&shared, "moded", b"new");
    std::fs::set_permissions(&local, Permissions::from_mode(0o640)).unwrap();
    let long_ago = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    File::open(&local).unwrap().set_modified(long_ago).unwrap();
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        for flags in [&["-O"][..], &["-O", "-p"], &[], &["-p"]] {
            account.write_file("f", b"old");
            let target = account.home.join("f");
            std::fs::set_permissions(&target, Permissions::from_mode(0o600)).unwrap();
            let mut upload = login.openssh("scp");
            upload.arg("-q").args(flags).arg(&local).arg(remote_path(&login, "/f"));
            process::run(upload, b"").assert_ok();
            assert_eq!(std::fs::read(&target).unwrap(), b"new");
            let (mode, modified) = attributes(&account.home)[Path::new("f")];
            let preserve = flags.contains(&"-p");
            assert_eq!(mode, if preserve { 0o640 } else { 0o600 }, "{flags:?}");
            assert_eq!(modified == 1_000_000_000, preserve, "{flags:?}");
        }
    }
}

#[test]
#[ignore = "full: slow client test"]
fn large_file_replaces_existing_and_round_trips() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let content = random_bytes(51, 40 << 20);
    let local = account.write_local_file(&shared, "large", &content);
    account.write_file("large", b"old");
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        let mut upload = legacy_scp(&login, &[]);
        upload.arg(&local).arg(remote_path(&login, "large"));
        process::run(upload, b"").assert_ok();
        assert!(
            std::fs::read(account.home.join("large")).unwrap() == content,
            "node {node}"
        );
        let downloaded = local.with_extension("back");
        let mut download = legacy_scp(&login, &[]);
        download.arg(remote_path(&login, "/large")).arg(&downloaded);
        process::run(download, b"").assert_ok();
        assert!(std::fs::read(&downloaded).unwrap() == content, "node {node}");
        std::fs::write(account.home.join("large"), b"old").unwrap();
    }
}

#[test]
#[ignore = "full: slow"]
fn globs_expand_and_errors_do_not_abort_copy() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    for name in ["a.txt", "b c.txt", "[d].txt", ".hidden.txt", "e.bin", "sub/f.txt"] {
        std::fs::create_dir_all(account.home.join("sub")).unwrap();
        account.write_file(name, name.as_bytes());
    }
    let names = |folder: &Path| {
        let entries = std::fs::read_dir(folder).unwrap();
        let mut names: Vec<_> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    };
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        for (case, patterns, flags, expected, is_ok) in [
            (
                "all",
                &["*.txt"][..],
                &[][..],
                &["[d].txt", "a.txt", "b c.txt"][..],
                true,
            ),
            ("home", &["~/?.txt"], &[], &["a.txt"], true),
            ("set", &["/[ae].*"], &[], &["a.txt", "e.bin"], true),
            ("deep", &["s*/*"], &[], &["f.txt"], true),
            ("itself", &["\\[d\\].txt"], &[], &["[d].txt"], true),
            ("blank", &["b\\ c.txt"], &[], &["b c.txt"], true),
            ("none", &["*.none"], &[], &[], false),
            ("some", &["none.txt", "a.txt"], &[], &["a.txt"], false),
            ("folders", &["*"], &[], &["[d].txt", "a.txt", "b c.txt", "e.bin"], false),
            (
                "tree",
                &["*"],
                &["-r"],
                &["[d].txt", "a.txt", "b c.txt", "e.bin", "sub"],
                true,
            ),
        ] {
            let target = shared.path(&format!("{}-{case}-{node}", account.name));
            std::fs::create_dir(&target).unwrap();
            let mut download = legacy_scp(&login, flags);
            download
                .args(patterns.iter().map(|path| remote_path(&login, path)))
                .arg(&target);
            let output = process::run(download, b"");
            assert_eq!(output.status.success(), is_ok, "{case}: {}", output.combined());
            assert_eq!(names(&target), expected, "{case}: {}", output.combined());
            if !is_ok {
                assert!(!output.combined().is_empty(), "{case}: no error message");
            }
        }
        // Upload two files. The first is rejected because a folder has its name, and the second succeeds.
        let from = shared.path(&format!("{}-up-{node}", account.name));
        std::fs::create_dir(&from).unwrap();
        std::fs::write(from.join("sub"), b"a file").unwrap();
        std::fs::write(from.join(format!("z-{node}")), b"another").unwrap();
        let mut upload = legacy_scp(&login, &[]);
        upload
            .arg(from.join("sub"))
            .arg(from.join(format!("z-{node}")))
            .arg(remote_path(&login, "."));
        let output = process::run(upload, b"").assert_failed();
        assert!(output.combined().contains("Is a directory"), "{}", output.combined());
        assert_eq!(
            std::fs::read(account.home.join(format!("z-{node}"))).unwrap(),
            b"another"
        );
        assert!(account.home.join("sub").is_dir());
        std::fs::remove_file(account.home.join(format!("z-{node}"))).unwrap();
    }
}

#[test]
#[ignore = "full: slow"]
fn pscp_copies_trees_over_scp_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "pscp-scp");
    let (key, fingerprint) = putty_key_and_fingerprint(&shared, &account, &local);
    let plain = local.join("plain");
    create_plain_tree(&plain);
    for (node, login) in logins.iter().enumerate() {
        let pscp = |args: &[&str]| {
            let mut command = process::command("pscp");
            command.env("HOME", &local);
            command.args([
                "-batch",
                "-q",
                "-r",
                "-p",
                "-scp",
                "-P",
                &login.server.port().to_string(),
            ]);
            command.arg("-i").arg(&key).args(["-hostkey", &fingerprint]).args(args);
            process::run(command, b"")
        };
        std::fs::create_dir_all(account.home.join(format!("at-{node}"))).unwrap();
        pscp(&[plain.to_str().unwrap(), &remote_path(login, &format!("/at-{node}/"))]).assert_ok();
        let uploaded = account.home.join(format!("at-{node}/plain"));
        assert_same_tree(&plain, &uploaded, "tree uploaded by pscp");
        let times = |root: &Path| {
            let found = attributes(root).into_iter();
            let files = found.filter(|(path, _)| root.join(path).is_file());
            files.map(|(path, (_, time))| (path, time)).collect::<BTreeMap<_, _>>()
        };
        assert_eq!(times(&plain), times(&uploaded));
        let downloaded = local.join(format!("pscp-back-{node}"));
        std::fs::create_dir(&downloaded).unwrap();
        pscp(&[
            &remote_path(login, &format!("at-{node}/plain")),
            downloaded.to_str().unwrap(),
        ])
        .assert_ok();
        assert_same_tree(&plain, &downloaded.join("plain"), "tree downloaded by pscp");
        assert_eq!(times(&plain), times(&downloaded.join("plain")));
        pscp(&[&remote_path(login, "none"), downloaded.to_str().unwrap()]).assert_failed();
    }
}

/// libssh2, which curl uses, ends an upload without sending the final status byte.
#[test]
fn curl_copies_files_over_scp_on_every_node() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let content = random_bytes(52, 3 << 20);
    let local = account.write_local_file(&shared, "by-curl", &content);
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        let curl = |args: &[&str]| {
            let mut command = process::command("curl");
            command.args(["-sS", "--insecure", "--interface", &login.source_ip.to_string()]);
            command
                .args(["--user", &format!("{}:", account.name), "--key"])
                .arg(&account.key);
            command.arg("--pubkey").arg(account.key.with_extension("pub"));
            command.args(args).arg(format!("scp://{}/at-{node}", login.server));
            process::run(command, b"")
        };
        curl(&["--upload-file", local.to_str().unwrap()]).assert_ok();
        assert!(
            std::fs::read(account.home.join(format!("at-{node}"))).unwrap() == content,
            "node {node}"
        );
        let downloaded = local.with_extension("back");
        curl(&["--output", downloaded.to_str().unwrap()]).assert_ok();
        assert!(std::fs::read(&downloaded).unwrap() == content, "node {node}");
    }
}

#[test]
#[ignore = "full: takes 20 s"]
fn rclone_compares_server_side_hashes() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "rclone-hash");
    let plain = local.join("plain");
    create_plain_tree(&plain);
    std::fs::write(plain.join("with 'quotes' and \"blanks\""), b"odd").unwrap();
    for (node, login) in logins.iter().enumerate() {
        let text = format!(
            "[there]\ntype = sftp\nhost = {}\nport = {}\nuser = {}\nkey_file = {}\nshell_type = unix\n",
            login.server.ip(),
            login.server.port(),
            login.account.name,
            login.account.key.display(),
        );
        let configuration = write_file(&local, &format!("rclone-hash-{node}.conf"), text.as_bytes());
        let rclone = |args: &[&str]| {
            let mut command = process::command("rclone");
            command.args(["--config", &configuration, "--retries", "1"]).args(args);
            process::run(command, b"")
        };
        let from = plain.to_str().unwrap();
        let remote = format!("there:at-{node}");
        rclone(&["copy", "--create-empty-src-dirs", from, &remote]).assert_ok();
        let checked = rclone(&["check", "-v", from, &remote]).assert_ok().stderr;
        assert!(
            !checked.contains("could not be checked"),
            "rclone did not use hashes: {checked}"
        );
        let lines = |text: String| {
            let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        };
        for hash in ["md5", "sha1"] {
            let found = lines(rclone(&["hashsum", hash, &remote]).assert_ok().stdout);
            assert_eq!(found, lines(rclone(&["hashsum", hash, from]).assert_ok().stdout));
            assert!(
                found.len() >= 9 && found.iter().all(|line| !line.starts_with(' ')),
                "{found:?}"
            );
        }
        // Change the content but not the size or time, so that only a hash detects the difference.
        let changed = account.home.join(format!("at-{node}/size-32768"));
        let time = std::fs::metadata(&changed).unwrap().modified().unwrap();
        std::fs::write(&changed, random_bytes(123, 32_768)).unwrap();
        File::open(&changed).unwrap().set_modified(time).unwrap();
        let check = rclone(&["check", from, &remote]).assert_failed();
        assert!(check.stderr.contains("1 differences found"), "{}", check.stderr);
    }
}

#[test]
#[ignore = "full: slow client test"]
fn hash_commands_match_coreutils() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    std::fs::create_dir_all(account.home.join("sub")).unwrap();
    for (name, size) in [
        ("empty", 0),
        ("large", 3_000_001),
        ("sub/a b", 5),
        ("back\\slash", 6),
        ("new\nline", 7),
        ("-dash", 8),
        ("quote's", 9),
    ] {
        account.write_file(name, &random_bytes(size as u64, size));
    }
    let programs = ["md5sum", "sha1sum", "sha256sum", "sha512sum"];
    let lines = [
        "",
        "-",
        "empty large",
        "-b -- large -dash",
        "-- -dash 'sub/a b' \"back\\\\slash\" 'new\nline' quote\\'s",
        "sub/* large",
        "none large",
        "sub",
    ];
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        for program in programs {
            for line in lines {
                let mut remote = login.openssh("ssh");
                remote.arg(login.destination()).arg(format!("{program} {line}"));
                let actual = process::run(remote, b"typed in");
                let mut local = process::command("sh");
                local
                    .args(["-c", &format!("{program} {line}")])
                    .current_dir(&account.home);
                let expected = process::run(local, b"typed in");
                assert_eq!(actual.stdout, expected.stdout, "{program} {line}: {}", actual.stderr);
                assert_eq!(
                    actual.status.code(),
                    expected.status.code(),
                    "{program} {line}: {}",
                    actual.stderr
                );
                assert_eq!(
                    actual.stderr.lines().count(),
                    expected.stderr.lines().count(),
                    "{program} {line}"
                );
            }
        }
    }
}
