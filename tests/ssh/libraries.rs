//! Tests client libraries with their default settings: paramiko, and Debian's curl (libssh2), JSch, Ruby's net-ssh and
//! phpseclib.
//!
//! The scripts for the last three take these arguments: host, port, user, `key` or `password`, the key file or the
//! password, the file to upload, the file to download to, the remote name, and the seconds to stay idle in between.

use std::process::Command;

use serde_json::json;

use crate::support::account::{public_key, random_bytes, test_key};
use crate::support::process::CommandOutput;
use crate::support::service::ssh_keygen;
use crate::support::{Account, Cluster, Login, Service, process, repository_root, shared_cluster};

#[derive(Debug, Clone, Copy)]
enum Library {
    Curl,
    Jsch,
    NetSsh,
    Phpseclib,
}

impl Library {
    /// Builds the command that uploads the file `upload` as `name`, and downloads it to `download`.
    fn command(self, login: &Login, [upload, download, name]: [&str; 3], idle_seconds: u32) -> Command {
        let account = &login.account;
        let key = account.key.display().to_string();
        let (program, options, script): (_, &[&str], _) = match self {
            Self::Curl => {
                let url = format!("sftp://{}/{name}", login.server);
                let mut options = vec!["-sS".to_owned(), "--insecure".to_owned()];
                options.push(format!(
                    "-u{}:{}",
                    account.name,
                    if login.use_key { "" } else { &account.password }
                ));
                if login.use_key {
                    options.extend(["--pubkey".to_owned(), format!("{key}.pub"), "--key".to_owned(), key]);
                }
                let mut command = process::command("curl");
                command
                    .args(options)
                    .args(["-T", upload, &url, "-o", "/dev/null", "-o", download, &url]);
                return command;
            }
            Self::Jsch => (
                "java",
                &["-XX:TieredStopAtLevel=1", "-cp", "/usr/share/java/jsch.jar"],
                "JschTransfer.java",
            ),
            Self::NetSsh => ("/usr/bin/ruby", &[], "net_sftp_transfer.rb"),
            Self::Phpseclib => ("/usr/bin/php", &[], "phpseclib_transfer.php"),
        };
        let mut command = process::command(program);
        command
            .args(options)
            .arg(repository_root().join("tests/clients").join(script));
        command.args([
            &login.server.ip().to_string(),
            &login.server.port().to_string(),
            &account.name,
        ]);
        command.args(if login.use_key {
            ["key", &key]
        } else {
            ["password", &account.password]
        });
        command.args([upload, download, name, &idle_seconds.to_string()]);
        command
    }

    /// Uploads and downloads a file. If the client succeeds, compares both copies with the original.
    fn transfer(self, cluster: &Cluster, login: &Login, idle_seconds: u32) -> CommandOutput {
        let folder = tempfile::tempdir_in(cluster.path("")).unwrap();
        let name = format!("by{}", folder.path().file_name().unwrap().display());
        let [upload, download] = ["upload", "download"].map(|file| folder.path().join(file).display().to_string());
        let content = random_bytes(10, 300_000);
        std::fs::write(&upload, &content).unwrap();
        let mut command = self.command(login, [&upload, &download, &name], idle_seconds);
        command.env("HOME", folder.path()).env("LC_ALL", "C.UTF-8");
        let output = process::run(command, b"");
        if output.status.success() {
            assert!(
                std::fs::read(login.account.home.join(&name)).unwrap() == content,
                "{self:?}"
            );
            assert!(std::fs::read(download).unwrap() == content, "{self:?}");
            assert!(
                matches!(self, Self::Curl) || output.stdout.contains(&name),
                "{self:?}: {}",
                output.stdout
            );
        }
        output
    }
}

/// Creates an account whose key has the type `kind` and is in PEM format, which all of the libraries can read.
fn account_with_key(cluster: &Cluster, kind: &str) -> Account {
    let mut account = Account::create(cluster);
    account.key = cluster.path(&format!("{}-{kind}", account.name));
    ssh_keygen(&["-t", kind, "-m", "PEM", "-N", "", "-f", account.key.to_str().unwrap()]);
    account.update(cluster, 0, json!({"keys": [public_key(&account.key)]}));
    account
}

#[test]
#[ignore = "full: slow"]
fn default_service_accepts_every_library() {
    let shared = shared_cluster();
    let login = Login::new(&shared, &account_with_key(&shared, "ecdsa"), 1);
    for library in [Library::Curl, Library::Jsch, Library::NetSsh, Library::Phpseclib] {
        library.transfer(&shared, &login, 0).assert_ok();
        library.transfer(&shared, &login.clone().with_password(), 0).assert_ok();
    }
}

#[test]
#[ignore = "full: tries every combination"]
fn libraries_that_sign_with_sha1_need_legacy_policy() {
    let shared = shared_cluster();
    let account = account_with_key(&shared, "rsa");
    let login = Login::new(&shared, &account, 2);
    for library in [Library::NetSsh, Library::Phpseclib] {
        library.transfer(&shared, &login, 0).assert_ok();
    }
    // With only an RSA host key, the server must sign with SHA-1 too.
    let legacy = Service::create(&shared, &json!({"ssh": {"policy": "legacy"}, "host_keys": ["rsa"]}));
    let rejected = Library::Jsch.transfer(&shared, &login, 0).assert_failed();
    assert!(rejected.stderr.contains("Auth fail"), "{}", rejected.stderr);
    for library in [Library::Curl, Library::Jsch] {
        library.transfer(&shared, &legacy.login(&account, 2), 0).assert_ok();
    }
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn single_threaded_libraries_survive_unanswered_keepalives() {
    let shared = shared_cluster();
    let service = Service::create(&shared, &json!({"keepalive": "1s"}));
    let login = service.login(&Account::create(&shared), 0).with_password();
    let cluster: &Cluster = &shared;
    let login = &login;
    std::thread::scope(|scope| {
        for library in [Library::NetSsh, Library::Phpseclib] {
            scope.spawn(move || library.transfer(cluster, login, 6).assert_ok());
        }
    });
}

#[test]
fn paramiko_logs_in_with_several_attempts_up_to_the_limit() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let run = |account: &Account, case: &str, key: &std::path::Path| {
        let extra = json!({"case": case, "key": key, "password": account.password});
        Login::new(&shared, account, 0)
            .python("paramiko_attempts.py", extra)
            .assert_ok();
    };
    run(&account, "key-then-password", test_key(1));
    run(&account, "repeat-key", test_key(1));
    account.update(&shared, 0, json!({"required_auth": "password+key"}));
    run(&account, "key-then-password", &account.key);
}
