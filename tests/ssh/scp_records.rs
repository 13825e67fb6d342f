//! Tests SCP at the record level: malformed records, unsupported commands, killed clients, grants and events.
//!
//! Tests with real clients are in `scp`.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::ssh::scp::{attributes, legacy_scp, remote_path};
use crate::support::account::random_bytes;
use crate::support::{Account, Cluster, Login, eventually, limits, process, shared_cluster};

/// Runs each command on its own channel of one connection. Returns the stdout, stderr and exit status of each.
#[track_caller]
fn run_all(login: &Login, commands: &[Value]) -> Vec<(String, String, i64)> {
    let output = login.python("exec.py", json!({"commands": commands})).assert_ok();
    let lines = output
        .stdout
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let found: Vec<_> = lines
        .map(|line| (text(&line["out"]), text(&line["err"]), line["status"].as_i64().unwrap()))
        .collect();
    assert_eq!(found.len(), commands.len(), "{}", output.combined());
    found
}

/// Creates an account on a new storage that discards partial uploads. Returns the account and the storage root.
fn account_without_partial_uploads(cluster: &Cluster, storage: &str) -> (Account, PathBuf) {
    let root = cluster.path(storage);
    std::fs::create_dir_all(&root).unwrap();
    let spec = json!({"root": root, "durability": "relaxed", "reserve": 0, "keep_partial_uploads": false});
    let path = format!("/api/v1/storages/{storage}?wait=enforced");
    cluster.api(0).put(&path, &spec).assert_enforced();
    let mut account = Account::new(cluster);
    account.spec["home"] = json!({"storage": storage, "folder": "/", "grants": [{"allow": ["all"]}]});
    account.home.clone_from(&root);
    account.put(cluster, 0);
    (account, root)
}

/// Returns all files on a storage, including staged uploads.
fn files_in(root: &Path) -> Vec<PathBuf> {
    let is_probe = |path: &PathBuf| {
        path.to_string_lossy().starts_with(".argosy-staging/probe-") || path.ends_with(".argosy-staging/generation")
    };
    let found = attributes(root).into_keys();
    let found = found.filter(|path| !is_probe(path) && !path.starts_with(".argosy-archive"));
    found.filter(|path| root.join(path).is_file()).collect()
}

#[test]
#[ignore = "full: slow"]
fn malformed_records_are_rejected_and_leave_no_files() {
    let shared = shared_cluster();
    let (account, root) = account_without_partial_uploads(&shared, "scp-liars");
    let overlong = format!("C0644 1 {}\nx\0", "n".repeat(20_000));
    let bad_name = "must be a single path component, without";
    // Input for `scp -r -t .`, the prefix of the response after the initial acknowledgement, and a fragment of its
    // message.
    let cases = [
        ("C0644 1 ../up\nx\0", "\x02", bad_name),
        ("C0644 1 a/b\nx\0", "\x02", bad_name),
        ("C0644 1 /etc/passwd\nx\0", "\x02", bad_name),
        ("C0644 1 ..\nx\0", "\x02", bad_name),
        ("C0644 1 .\nx\0", "\x02", bad_name),
        ("C0644 1 \nx\0", "\x02", bad_name),
        ("C0644 1 a\0b\nx\0", "\x02", bad_name),
        ("D0755 0 ..\nC0644 1 a\nx\0E\n", "\x02", bad_name),
        ("D0755 0 a/../..\n", "\x02", bad_name),
        (&overlong, "\x02", "longer than 4096 bytes"),
        ("C0644 -1 a\n", "\x02", "size"),
        ("C0644 99999999999999999999999 a\n", "\x02", "size"),
        ("C0644 9223372036854775807 a\n", "\x01", ""),
        ("C0644 1e3 a\n", "\x02", "size"),
        ("C-644 1 a\n", "\x02", "mode"),
        ("C99999 1 a\n", "\x02", "mode"),
        ("T-1 0 1 0\n", "\x02", "times"),
        ("T99999999999999999999 0 1 0\n", "\x02", "times"),
        ("hello\n", "\x02", "does not start with C, D, E or T"),
        ("\n", "\x02", "does not start with C, D, E or T"),
        ("SSH-2.0-x\r\n", "\x02", "does not start with C, D, E or T"),
        // Truncated data, and errors reported by the client.
        ("C0644 10 a\nshort", "\0", ""),
        ("C0644 10 a\n", "\0", ""),
        ("C0644 1 a", "", ""),
        ("C0644 3 a\nabc\x01my disk is broken\n", "\0\x01", "not published"),
        ("C0644 3 a\nabc\x02I give up\n", "\0", ""),
        ("\x02I give up\n", "", ""),
        ("\x01I have no such file\n", "", ""),
    ];
    let command = |(upload, ..): &(&str, &str, &str)| json!({"command": "scp -r -t .", "send": upload});
    let commands: Vec<_> = cases.iter().map(command).collect();
    for node in [0, 1, 2] {
        let found = run_all(&Login::new(&shared, &account, node), &commands);
        for ((upload, prefix, fragment), (out, err, status)) in cases.iter().zip(found) {
            let case = &upload[..upload.len().min(40)];
            let response = out
                .strip_prefix('\0')
                .unwrap_or_else(|| panic!("{case:?}: {out:?} {err:?}"));
            assert!(response.starts_with(prefix), "{case:?}: {response:?}");
            assert!(response.contains(fragment), "{case:?}: {response:?}");
            assert!(response.len() < 2_000, "{case:?}: {response:?}");
            assert_eq!(status, 1, "{case:?}: {response:?}");
        }
        eventually("no files remain", limits::LINE, || match files_in(&root) {
            left if left.is_empty() => Ok(()),
            left => Err(format!("{left:?}")),
        });
    }
    assert!(!shared.path("up").exists());
    shared.assert_no_panics();
}

#[test]
fn unsupported_commands_and_flags_are_rejected_with_hint() {
    let shared = shared_cluster();
    let (account, root) = account_without_partial_uploads(&shared, "scp-commands");
    account.write_file("file", b"content");
    let login = Login::new(&shared, &account, 1);
    // Command, input, exit status, and a fragment of stdout or stderr.
    let cases = [
        ("id", "", 127, "offers SFTP, scp, md5sum"),
        ("sh -c 'scp -t .'", "", 127, "`sh`"),
        ("cat file", "", 127, "`cat`"),
        ("scp -t .; id", "", 2, "no shell"),
        ("scp -t `id`", "", 2, "no shell"),
        ("scp -t $(id)", "", 2, "no shell"),
        ("md5sum file > other", "", 2, "no shell"),
        ("scp -S /bin/sh -t .", "", 2, "-S"),
        ("scp file other", "", 2, "-t or -f"),
        ("md5sum -c file", "", 2, "-c"),
        ("scp -t none/none", "C0644 1 a\nx\0", 1, "No such file"),
        ("scp -d -t none", "", 1, "Not a directory"),
        ("scp -d -t file", "", 1, "Not a directory"),
        ("scp -t .", "D0755 0 d\n", 1, "received a folder without -r"),
        ("scp -f none", "\0", 1, "No such file"),
        ("scp -f .", "\0", 1, "not a regular file"),
        ("scp -r -f /", "\0", 1, "has no name and cannot be copied"),
        ("scp -f file", "\0\x02enough\n", 1, "C0644 7 file"),
        ("scp -f file", "\0\x01no room\n", 1, "C0644 7 file"),
        ("scp -f file", "\0\0\0", 0, "C0644 7 file\ncontent\0"),
        ("scp -f file", "\x02no\n", 1, ""),
        ("scp -f file", "", 1, ""),
        ("scp -v -q -f -- file", "\0\0\0", 0, "content"),
        ("/usr/bin/scp -f file", "\0\0\0", 0, "content"),
        ("md5sum file", "", 0, "9a0364b9e99bb480dd25e1f0284c8555  file\n"),
        ("scp -t file", "C0644 7 file\nlibssh2", 0, "\0\0\0"),
        ("scp -t file", "C0644 4 file\njava\0E\n", 0, "\0\0\0\0"),
        ("scp -t *", "C0644 7 new\nreplace\0", 0, ""),
    ];
    let mut commands: Vec<_> = cases
        .iter()
        .map(|(command, upload, ..)| json!({"command": command, "send": upload}))
        .collect();
    let endless = format!("\0\x01{}", "n".repeat(20_000));
    commands.push(json!({"command": "scp -f file", "send": endless}));
    commands.push(json!({"command": "scp -f '".to_owned() + &"n".repeat(20_000)}));
    commands.push(json!({"command": "md5sum ".to_owned() + &"file ".repeat(2_000)}));
    let found = run_all(&login, &commands);
    for ((command, _, expected_status, fragment), (out, err, status)) in cases.iter().zip(&found) {
        assert_eq!(status, expected_status, "{command}: {out:?} {err:?}");
        assert!(
            out.contains(fragment) || err.contains(fragment),
            "{command}: {out:?} {err:?}"
        );
    }
    for ((out, err, status), fragment) in
        found[cases.len()..]
            .iter()
            .zip(["longer than", "unterminated quote", "more than"])
    {
        assert!(
            *status > 0 && (out.contains(fragment) || err.contains(fragment)),
            "{out:?} {err:?}"
        );
    }
    // `*` matched the only file, which now has the new content.
    assert_eq!(files_in(&root), [PathBuf::from("file")]);
    assert_eq!(std::fs::read(root.join("file")).unwrap(), b"replace");
    shared.assert_no_panics();
}

#[test]
fn complete_upload_is_published_if_client_closes_without_waiting() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let uploads = [
        "C0644 4 short\nabc",
        "C0644 3 first\nabc\0C0644 3 second\nabc\0",
        "C0644 3 third\nabc",
    ];
    let commands = uploads.map(|upload| json!({"command": "scp -t .", "send": upload, "close": true}));
    // The last command has a reply, which shows that the server has read the others.
    let commands = [&commands[..], &[json!({"command": "id"})]].concat();
    Login::new(&shared, &account, 0)
        .python("exec.py", json!({"commands": commands}))
        .assert_ok();
    account.await_no_sessions(&shared, 0);
    for name in ["first", "second", "third"] {
        assert_eq!(std::fs::read(account.home.join(name)).unwrap(), b"abc", "{name}");
    }
    assert!(!account.home.join("short").exists());
}

#[test]
fn killed_client_publishes_nothing_and_leaves_no_files() {
    let shared = shared_cluster();
    let (account, root) = account_without_partial_uploads(&shared, "scp-killed");
    let local = account.write_local_file(&shared, "local", &random_bytes(9, 5 << 20));
    let log = shared.path("scp-killed.log");
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        let mut upload = legacy_scp(&login, &["-l", "8000"]);
        upload.arg(&local).arg(remote_path(&login, "/killed"));
        let mut client = process::Process::start("scp", upload, &log);
        eventually("the upload starts", limits::LINE, || match files_in(&root) {
            found if found.is_empty() => Err("no file is staged".to_owned()),
            _ => Ok(()),
        });
        assert!(
            !root.join("killed").exists(),
            "the file is visible before the upload is complete"
        );
        client.kill();
        eventually("no files remain", limits::LINE, || match files_in(&root) {
            left if left.is_empty() => Ok(()),
            left => Err(format!("{left:?}")),
        });
        eventually("the session is closed", limits::LINE, || {
            match account.sessions(&shared, node) {
                left if left.is_empty() => Ok(()),
                left => Err(format!("{left:?}")),
            }
        });
    }
    // A storage that keeps partial uploads also keeps those from SCP. Only the account sees them, and it can resume
    // them over SFTP.
    let other_account = Account::create(&shared);
    let login = Login::new(&shared, &other_account, 0);
    let truncated = json!({"command": "scp -t .", "send": "C0644 100 kept\n0123456789"});
    assert_eq!(run_all(&login, &[truncated])[0].2, 1);
    assert!(!other_account.home.join("kept").exists());
    let listing = eventually("the partial upload is visible", limits::LINE, || {
        let output = login.sftp("ls -l /kept");
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(output.combined())
        }
    });
    // All of so small a file is sent again when it is resumed.
    assert!(listing.contains(" 0 "), "{listing}");
}

#[test]
#[ignore = "full: repeats a rule for another protocol"]
fn grants_apply_to_scp_and_hash_commands_immediately() {
    let shared = shared_cluster();
    let (mut account, root) = account_without_partial_uploads(&shared, "scp-grants");
    account.write_file("file", b"content");
    std::fs::create_dir_all(account.home.join("folder")).unwrap();
    let mut home = account.spec["home"].clone();
    let mut set_grants = |account: &mut Account, allow: &[&str]| {
        home["grants"] = json!([{"path": "/", "allow": allow}]);
        account.update(&shared, 0, json!({"home": home}));
    };
    // Command, input, and whether it succeeds with each set of grants: read and list, write only, and list only.
    let cases = [
        ("scp -f file", "\0\0\0", [true, false, false]),
        ("scp -f f*e", "\0\0\0", [true, false, false]),
        ("scp -r -f folder", "\0\0\0", [true, false, true]),
        ("md5sum file", "", [true, false, false]),
        ("scp -t new", "C0644 1 new\nx\0", [false, true, false]),
        ("scp -t file", "C0644 1 file\nx\0", [false, false, false]),
        ("scp -t folder", "C0644 1 new\nx\0", [false, true, false]),
        ("scp -r -t .", "D0755 0 made\nE\n", [false, false, false]),
    ];
    for (number, allow) in [&["read", "list"][..], &["write"], &["list"]].into_iter().enumerate() {
        set_grants(&mut account, allow);
        let commands: Vec<_> = cases
            .iter()
            .map(|(command, upload, _)| json!({"command": command, "send": upload}))
            .collect();
        for node in [0, 1, 2] {
            let found = run_all(&Login::new(&shared, &account, node), &commands);
            for ((command, _, allowed), (out, err, status)) in cases.iter().zip(found) {
                assert_eq!(status == 0, allowed[number], "{allow:?} {command}: {out:?} {err:?}");
                let denied = out.contains("Permission denied") || err.contains("Permission denied");
                assert!(
                    status == 0 || denied || command.contains('*'),
                    "{allow:?} {command}: {out:?} {err:?}"
                );
            }
            for name in ["new", "folder/new"] {
                let _ = std::fs::remove_file(account.home.join(name));
            }
        }
        assert_eq!(std::fs::read(account.home.join("file")).unwrap(), b"content");
        assert!(!account.home.join("made").exists());
    }
    // An upload is not published if its permission is revoked while it runs.
    set_grants(&mut account, &["all"]);
    let local = account.write_local_file(&shared, "slow", &random_bytes(10, 6 << 20));
    let login = Login::new(&shared, &account, 2);
    let mut upload = legacy_scp(&login, &["-l", "8000"]);
    upload.arg(&local).arg(remote_path(&login, "/slow"));
    let mut client = process::Process::start("scp", upload, &shared.path("scp-slow.log"));
    eventually("the upload starts", limits::LINE, || match files_in(&root) {
        found if found.len() > 1 => Ok(()),
        found => Err(format!("{found:?}")),
    });
    set_grants(&mut account, &["read", "list"]);
    assert!(!client.wait(limits::CLIENT).success(), "scp reported success");
    assert!(!account.home.join("slow").exists(), "the upload was published");
    shared.assert_no_panics();
}

#[test]
fn events_record_scp_protocol_and_byte_counts() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let login = Login::new(&shared, &account, 0);
    let upload = json!({"command": "scp -t new", "send": "C0644 5 new\nhello\0"});
    let download = json!({"command": "scp -f new", "send": "\0\0\0"});
    for (out, err, status) in run_all(&login, &[upload, download]) {
        assert_eq!(status, 0, "{out:?} {err:?}");
    }
    eventually("both transfers are in the journal", limits::LINE, || {
        let events = read_journal(&shared, 0);
        let own = events.iter().filter(|event| event["account"] == account.name.as_str());
        // Session events also have the protocol `scp`. Only file events have a path.
        let own = own.filter(|event| event["protocol"] == "scp" && !event["path"].is_null());
        let own: Vec<_> = own.collect();
        let has_transfer = |number: u64| own.iter().any(|event| event["number"] == number && event["bytes"] == 5);
        if own.iter().all(|event| event["path"] == "/new") && has_transfer(34) && has_transfer(21) {
            Ok(())
        } else {
            Err(format!("{own:?}"))
        }
    });
}
