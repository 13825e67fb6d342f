//! Tests clients other than OpenSSH, comparing the transferred bytes: rclone, lftp, PuTTY's `psftp` and `pscp`, and
//! FileZilla with its `fzsftp`. WinSCP does not run here, so scripts reproduce its requests.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::ftp::check_filezilla_transfers;
use crate::support::account::random_bytes;
use crate::support::tree::{assert_same_tree, create_plain_tree, prepare_transfer};
use crate::support::{Account, Cluster, Login, cluster, process, shared_cluster};

/// Writes a file in `folder` and returns its path as a string.
pub fn write_file(folder: &Path, name: &str, content: &[u8]) -> String {
    let path = folder.join(name);
    std::fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// Writes an rclone configuration with two remotes and returns its path. `there` is the account on the login's node.
/// `hashed` wraps it with hashes that rclone computes itself, because it gets none from a server without a shell.
fn write_rclone_config(login: &Login, folder: &Path) -> String {
    let text = format!(
        "[there]\ntype = sftp\nhost = {}\nport = {}\nuser = {}\nkey_file = {}\nshell_type = none\n\n\
         [hashed]\ntype = hasher\nremote = there:\nhashes = sha256\nmax_age = off\n",
        login.server.ip(),
        login.server.port(),
        login.account.name,
        login.account.key.display(),
    );
    write_file(folder, &format!("rclone-{}.conf", login.server.ip()), text.as_bytes())
}

#[test]
#[ignore = "full: slow client test"]
fn rclone_copies_checks_and_syncs_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "rclone");
    // rclone encodes control characters in remote names, so the tree with such names is compared only after a round
    // trip.
    let odd = local.join("tree");
    let plain = local.join("plain");
    create_plain_tree(&plain);
    for (node, login) in logins.iter().enumerate() {
        let configuration = write_rclone_config(login, &local);
        let cache = local.join("rclone-cache").display().to_string();
        let rclone = |args: &[&str]| {
            let mut command = process::command("rclone");
            command.args(["--config", &configuration, "--cache-dir", &cache, "--retries", "1"]);
            process::run(command_with(command, args), b"")
        };
        let from = plain.display().to_string();
        let remote = format!("there:at-{node}");
        rclone(&["copy", "--create-empty-src-dirs", &from, &remote]).assert_ok();
        let uploaded = account.home.join(format!("at-{node}"));
        assert_same_tree(&plain, &uploaded, "tree copied by rclone");
        rclone(&["check", &from, &remote]).assert_ok();
        rclone(&["check", "--download", &from, &remote]).assert_ok();
        // Compare the hashes of the files read through the node with those of the local files.
        let hashed = format!("hashed:at-{node}");
        let remote_hashes = rclone(&["hashsum", "sha256", "--download", &hashed]).assert_ok().stdout;
        let local_hashes = rclone(&["hashsum", "sha256", &from]).assert_ok().stdout;
        let lines = |text: &str| {
            let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        };
        assert_eq!(lines(&remote_hashes), lines(&local_hashes));
        assert!(lines(&remote_hashes).len() >= 8, "{remote_hashes}");
        rclone(&["check", &from, &hashed]).assert_ok();
        // A sync transfers changed files, deletes extraneous ones, and does nothing else.
        std::fs::write(uploaded.join("too much"), b"-").unwrap();
        std::fs::write(uploaded.join("size-1"), b"changed and longer").unwrap();
        let check = rclone(&["check", &from, &remote]).assert_failed();
        assert!(check.stderr.contains("2 differences found"), "{}", check.stderr);
        rclone(&["sync", "--create-empty-src-dirs", &from, &remote]).assert_ok();
        assert_same_tree(&plain, &uploaded, "tree synced by rclone");
        let output = rclone(&["sync", "-v", "--create-empty-src-dirs", &from, &remote])
            .assert_ok()
            .stderr;
        assert!(
            output.contains("There was nothing to transfer"),
            "modification times were not preserved: {output}"
        );
        // Round-trip names that are not valid UTF-8.
        let remote = format!("there:odd-{node}");
        rclone(&["copy", "--create-empty-src-dirs", &odd.display().to_string(), &remote]).assert_ok();
        let download = local.join(format!("odd-back-{node}"));
        rclone(&[
            "sync",
            "--create-empty-src-dirs",
            &remote,
            &download.display().to_string(),
        ])
        .assert_ok();
        assert_same_tree(&odd, &download, "downloaded tree");
        rclone(&["moveto", &format!("{remote}/size-0"), &format!("{remote}/moved")]).assert_ok();
        rclone(&["purge", &remote]).assert_ok();
        assert!(!account.home.join(format!("odd-{node}")).exists());
        rclone(&["about", "there:"]).assert_ok();
    }
}

fn command_with(mut command: std::process::Command, args: &[&str]) -> std::process::Command {
    command.args(args);
    command
}

#[test]
#[ignore = "full: slow client test"]
fn lftp_mirrors_and_resumes_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "lftp");
    let path = |name: &str| local.join(name).display().to_string();
    let content = random_bytes(78, 700_000);
    let whole_file = write_file(&local, "whole", &content);
    let half_file = path("half");
    for (node, login) in logins.iter().enumerate() {
        let lftp = |commands: &str| {
            let ssh = format!("ssh -a -x {}", login.arguments("ssh").join(" "));
            let script = format!(
                "set net:max-retries 1\nset net:timeout 30\nset cmd:fail-exit yes\nset sftp:auto-confirm yes\n\
                 set sftp:connect-program \"{ssh}\"\nopen -u {},- sftp://{}:{}\n{commands}\n",
                account.name,
                login.server.ip(),
                login.server.port()
            );
            let mut command = process::command("lftp");
            command.env("HOME", &local);
            command
                .arg("-f")
                .arg(write_file(&local, &format!("lftp-{node}"), script.as_bytes()));
            process::run(command, b"")
        };
        let tree = path("tree");
        let download = path(&format!("lftp-back-{node}"));
        lftp(&format!("mirror -R {tree} at-{node}\nmirror at-{node} {download}")).assert_ok();
        let uploaded = account.home.join(format!("at-{node}"));
        assert_same_tree(&local.join("tree"), &uploaded, "tree uploaded by lftp");
        assert_same_tree(&local.join("tree"), Path::new(&download), "tree downloaded by lftp");
        // Resume in both directions, then download in parallel segments.
        std::fs::write(&half_file, &content[..300_000]).unwrap();
        let segmented = path("pieces");
        let cat_output = path("catted");
        let _ = std::fs::remove_file(&segmented);
        let _ = std::fs::remove_file(&cat_output);
        lftp(&format!(
            "cd at-{node}\nput {half_file} -o r\nput -c {whole_file} -o r\nget -c r -o {half_file}\n\
             pget -n 4 r -o {segmented}\ncat r > {cat_output}\nmv r r2\nln -s r2 soft\nchmod 600 r2\nls\nfind ."
        ))
        .assert_ok();
        for file in [
            Path::new(&half_file),
            Path::new(&segmented),
            Path::new(&cat_output),
            &uploaded.join("soft"),
        ] {
            assert!(std::fs::read(file).unwrap() == content, "{}", file.display());
        }
        // Mirror with `--delete` in both directions.
        lftp(&format!(
            "mirror -R --delete {tree} at-{node}\nmirror --delete at-{node} {download}"
        ))
        .assert_ok();
        assert_same_tree(&local.join("tree"), &uploaded, "tree uploaded by lftp with --delete");
        assert_same_tree(
            &local.join("tree"),
            Path::new(&download),
            "tree downloaded by lftp with --delete",
        );
        lftp(&format!("get at-{node}/none -o {segmented}")).assert_failed();
        lftp(&format!("rm -r at-{node}")).assert_ok();
        assert!(!uploaded.exists());
    }
}

/// Returns the account's key in PuTTY format and the fingerprint of the cluster's host key, which PuTTY requires in
/// batch mode.
pub fn putty_key_and_fingerprint(cluster: &Cluster, account: &Account, folder: &Path) -> (PathBuf, String) {
    let key = folder.join("key.ppk");
    let mut command = process::command("puttygen");
    command.arg(&account.key).args(["-O", "private", "-o"]).arg(&key);
    process::run(command, b"").assert_ok();
    let node = cluster.nodes[0].socket_addr(cluster::SFTP_PORT);
    let mut command = process::command("ssh-keyscan");
    command.args(["-t", "ed25519", "-p", &node.port().to_string(), &node.ip().to_string()]);
    let line = process::run(command, b"").assert_ok().stdout;
    let mut command = process::command("ssh-keygen");
    command.args(["-l", "-f", "-"]);
    let output = process::run(command, line.as_bytes()).assert_ok().stdout;
    let fingerprint = output.split_whitespace().find(|word| word.starts_with("SHA256:"));
    (key, fingerprint.unwrap().to_owned())
}

#[test]
#[ignore = "full: slow client test"]
fn psftp_and_pscp_copy_trees_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "putty");
    let (key, fingerprint) = putty_key_and_fingerprint(&shared, &account, &local);
    create_plain_tree(&local.join("plain"));
    let path = |name: &str| local.join(name).display().to_string();
    let content = random_bytes(79, 700_000);
    let whole_file = write_file(&local, "whole", &content);
    let half_file = path("half");
    for (node, login) in logins.iter().enumerate() {
        let putty = |program: &str| {
            let mut command = process::command(program);
            command
                .env("HOME", &local)
                .args(["-batch", "-P", &login.server.port().to_string()]);
            command.arg("-i").arg(&key).args(["-hostkey", &fingerprint]);
            command
        };
        let psftp = |commands: &str| {
            let mut command = putty("psftp");
            let batch = write_file(&local, &format!("psftp-{node}"), commands.as_bytes());
            command.args(["-b", &batch, &login.destination()]);
            process::run(command, b"")
        };
        std::fs::write(&half_file, &content[..300_000]).unwrap();
        let tree = path("tree");
        let download = path(&format!("psftp-back-{node}"));
        psftp(&format!(
            "pwd\nmkdir at-{node}\ncd at-{node}\nput -r {tree} tree\nget -r tree {download}\nput {half_file} r\n\
             reput {whole_file} r\nreget r {half_file}\nmv r \"r 2\"\nchmod 600 \"r 2\"\nls\nls /\ndir tree"
        ))
        .assert_ok();
        let uploaded = account.home.join(format!("at-{node}"));
        assert_same_tree(&local.join("tree"), &uploaded.join("tree"), "tree uploaded by psftp");
        assert_same_tree(&local.join("tree"), Path::new(&download), "tree downloaded by psftp");
        for file in [Path::new(&half_file), &uploaded.join("r 2")] {
            assert!(std::fs::read(file).unwrap() == content, "{}", file.display());
        }
        psftp(&format!("cd at-{node}\nget none {half_file}")).assert_failed();
        // pscp rejects names that could be special on another system, so use the plain tree. It runs over SFTP here,
        // and the target folder must exist.
        let plain = path("plain");
        let download = path(&format!("pscp-back-{node}"));
        std::fs::create_dir_all(&download).unwrap();
        let mut upload = putty("pscp");
        upload.args([
            "-q",
            "-r",
            "-p",
            "-sftp",
            &plain,
            &format!("{}:/at-{node}/", login.destination()),
        ]);
        process::run(upload, b"").assert_ok();
        assert_same_tree(&local.join("plain"), &uploaded.join("plain"), "tree uploaded by pscp");
        let mut command = putty("pscp");
        command.args([
            "-q",
            "-r",
            "-p",
            "-sftp",
            &format!("{}:/at-{node}/plain", login.destination()),
            &download,
        ]);
        process::run(command, b"").assert_ok();
        assert_same_tree(
            &local.join("plain"),
            &Path::new(&download).join("plain"),
            "tree downloaded by pscp",
        );
    }
}

#[test]
#[ignore = "full: needs FileZilla"]
fn fzsftp_logs_in_and_manages_folders_on_every_node() {
    let shared = shared_cluster();
    let (account, local, logins) = prepare_transfer(&shared, "filezilla");
    let (key, _) = putty_key_and_fingerprint(&shared, &account, &local);
    for (node, login) in logins.iter().enumerate() {
        let folder = format!("at-{node}");
        account.write_file("existing", b"12345");
        let extra = json!({"ppk": key, "home": local, "folder": folder, "account_password": account.password});
        for method in ["key", "password"] {
            let mut extra = extra.clone();
            extra["method"] = Value::from(method);
            login.python("fzsftp.py", extra).assert_ok();
        }
        assert!(account.home.join(folder).join("kept").is_dir());
    }
}

#[test]
#[ignore = "full: needs FileZilla and an X server"]
fn filezilla_transfers_files_over_sftp() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let login = Login::new(&shared, &account, 1);
    check_filezilla_transfers(&account, "sftp", login.server);
}

#[test]
#[ignore = "full: slow"]
fn winscp_requests_work_and_uploads_resume_on_other_node() {
    let shared = shared_cluster();
    for node in 0..shared.nodes.len() {
        let account = Account::create(&shared);
        let login = Login::new(&shared, &account, node);
        login.python("winscp.py", json!({"phase": "break"})).assert_ok();
        let other = Login::new(&shared, &account, (node + 1) % shared.nodes.len());
        other.python("winscp.py", json!({"phase": "resume"})).assert_ok();
    }
}
