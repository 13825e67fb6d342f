//! Profiles, CA pinning, exit codes and shell completion, as used from a remote machine.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::support::cluster::{ADMIN_PORT, argosy};
use crate::support::process::{self, CommandOutput};
use crate::support::{Account, Cluster, shared_cluster};

/// A temporary home directory in which the CLI stores its profiles.
pub struct TempHome {
    dir: tempfile::TempDir,
}

impl TempHome {
    pub fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
        }
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = argosy();
        command.args(args).env("HOME", self.dir.path());
        for name in ["ARGOSY_TOKEN", "ARGOSY_DATA", "ARGOSY_PROFILE", "XDG_CONFIG_HOME"] {
            command.env_remove(name);
        }
        command
    }

    #[track_caller]
    pub fn run(&self, args: &[&str], input: &str) -> CommandOutput {
        process::run(self.command(args), input.as_bytes())
    }

    pub fn config_file(&self, name: &str) -> PathBuf {
        self.dir.path().join(".config/argosy").join(name)
    }
}

pub fn url(cluster: &Cluster, index: usize) -> String {
    format!("https://{}", cluster.nodes[index].socket_addr(ADMIN_PORT))
}

pub fn ca(cluster: &Cluster) -> String {
    cluster.nodes[0].data_dir.join("cluster/ca.crt").display().to_string()
}

pub fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[track_caller]
fn assert_exit_code(result: &CommandOutput, expected: i32) {
    assert_eq!(
        result.status.code(),
        Some(expected),
        "`{}` printed {}",
        result.command_line,
        result.combined()
    );
}

#[test]
fn profile_fails_over_and_keeps_token_private() {
    let shared = shared_cluster();
    let home = TempHome::new();
    let account = Account::new(&shared);
    let first = url(&shared, 0);
    let second = url(&shared, 1);
    let ca = ca(&shared);
    // Nothing listens on port 1.
    let down = format!("https://{}:1", shared.nodes[2].address);
    let add = [
        "profile", "add", "prod", "--server", &down, "--server", &first, "--server", &second, "--ca", &ca,
    ];
    let result = home
        .run(
            &[&add[..], &["--token-stdin", "--use"]].concat(),
            &format!("{}\n", shared.token),
        )
        .assert_ok();
    assert!(result.stderr.contains("warning"), "{}", result.stderr);
    for name in ["profiles.toml", "prod.token", "prod.ca.crt"] {
        assert_eq!(mode(&home.config_file(name)), 0o600, "{name}");
    }
    let profiles = std::fs::read_to_string(home.config_file("profiles.toml")).unwrap();
    assert!(!profiles.contains(&shared.token), "{profiles}");
    let name = account.name.as_str();
    home.run(&["account", "create", name, "--wait"], "").assert_ok();
    home.run(&["account", "show", name, "--profile", "prod"], "")
        .assert_ok();
    let listed = home
        .run(&["profile", "list", "--output", "json"], "")
        .assert_ok()
        .stdout;
    let listed: Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(listed[0]["in_use"], true);
    assert_eq!(listed[0]["servers"].as_array().unwrap().len(), 3);
    assert_exit_code(&home.run(&add, ""), 3);
    assert_exit_code(&home.run(&["account", "show", name, "--profile", "nobody"], ""), 2);
    std::fs::set_permissions(home.config_file("prod.token"), std::fs::Permissions::from_mode(0o644)).unwrap();
    let rejected = home.run(&["account", "list"], "").assert_failed();
    assert!(rejected.stderr.contains("chmod 600"), "{}", rejected.stderr);
    home.run(&["profile", "remove", "prod"], "").assert_ok();
    assert!(!home.config_file("prod.token").exists());
    home.run(&["account", "list"], "").assert_failed();
}

#[test]
fn replacing_profile_removes_old_token() {
    let home = TempHome::new();
    let server = "https://127.0.0.1:1";
    let pin = format!("sha256:{}", "00".repeat(32));
    let add = ["profile", "add", "prod", "--server", server, "--ca", &pin];
    let add = [&add[..], &["--no-check", "--replace"]].concat();
    home.run(&[&add[..], &["--token-stdin"]].concat(), "argosy_x\n")
        .assert_ok();
    assert!(home.config_file("prod.token").exists());
    home.run(&[&add[..], &["--token-env", "ARGOSY_T"]].concat(), "")
        .assert_ok();
    assert!(!home.config_file("prod.token").exists());
    // Two token sources are ambiguous and must be rejected.
    let two_sources = ["--token-stdin", "--token-file", "/dev/null"];
    assert_exit_code(&home.run(&[&add[..], &two_sources].concat(), "argosy_x\n"), 2);
}

#[test]
fn pins_ca_by_fingerprint_or_explicit_first_use() {
    let shared = shared_cluster();
    let home = TempHome::new();
    let server = url(&shared, 0);
    let token = format!("{}\n", shared.token);
    let fingerprint_of = |file: &Path| {
        let mut command = process::command("openssl");
        command
            .args(["x509", "-noout", "-fingerprint", "-sha256", "-in"])
            .arg(file);
        let out = process::run(command, b"").assert_ok().stdout;
        format!("sha256:{}", out.trim().rsplit('=').next().unwrap())
    };
    let pin = fingerprint_of(&shared.nodes[0].data_dir.join("cluster/ca.crt"));
    let server = server.as_str();
    let pin = pin.as_str();
    let add = |name: &'static str| ["profile", "add", name, "--server", server, "--token-stdin"];
    assert_exit_code(&home.run(&add("unpinned"), &token), 2);
    home.run(&[&add("by-fingerprint")[..], &["--ca", pin]].concat(), &token)
        .assert_ok();
    let wrong_pin = format!("sha256:{}", "ab".repeat(32));
    let untrusted = home
        .run(&[&add("untrusted")[..], &["--ca", wrong_pin.as_str()]].concat(), &token)
        .assert_failed();
    assert_exit_code(&untrusted, 5);
    assert!(untrusted.stderr.contains("certificate"), "{}", untrusted.stderr);
    let first = home
        .run(&[&add("first")[..], &["--trust-first-use"]].concat(), &token)
        .assert_ok();
    assert!(first.stderr.contains("sha256:"), "{}", first.stderr);
    for profile in ["by-fingerprint", "first"] {
        home.run(&["node", "list", "--profile", profile], "").assert_ok();
    }
    // The pin identifies the CA, so it works for every node of the cluster.
    let mut other_node = home.command(&["node", "list", "--server", &url(&shared, 1), "--ca", pin]);
    other_node.env("ARGOSY_TOKEN", &shared.token);
    process::run(other_node, b"").assert_ok();
    // A wrong token is detected before anything is saved.
    let wrong = home.run(&[&add("wrong")[..], &["--ca", pin]].concat(), "argosy_wrong\n");
    assert_exit_code(&wrong, 1);
    assert!(!home.config_file("wrong.token").exists());
    let by_command = [
        "profile",
        "add",
        "x",
        "--server",
        server,
        "--ca",
        pin,
        "--token-command",
        "cat secret",
    ];
    let mut by_command = home.command(&by_command);
    std::fs::write(home.dir.path().join("secret"), &token).unwrap();
    by_command.current_dir(home.dir.path());
    process::run(by_command, b"").assert_ok();
    assert!(!home.config_file("x.token").exists());
}

#[test]
fn ca_read_from_pipe_is_saved() {
    let shared = shared_cluster();
    let home = TempHome::new();
    let server = url(&shared, 0);
    let ca_pem = std::fs::read(ca(&shared)).unwrap();
    let run = |args: &[&str], input: &[u8]| {
        let mut command = home.command(args);
        command.env("ARGOSY_T", &shared.token);
        process::run(command, input).assert_ok()
    };
    let add = ["profile", "add", "piped", "--server", &server, "--ca", "/dev/stdin"];
    run(&[&add[..], &["--token-env", "ARGOSY_T"]].concat(), &ca_pem);
    assert_eq!(std::fs::read(home.config_file("piped.ca.crt")).unwrap(), ca_pem);
    run(&["node", "list", "--profile", "piped"], b"");
}

#[test]
fn exit_codes_distinguish_failure_kinds() {
    let shared = shared_cluster();
    let home = TempHome::new();
    let account = Account::new(&shared);
    let name = account.name.as_str();
    let run = |args: &[&str]| shared.cli(0, args, b"");
    assert_exit_code(&run(&["account", "create", name]), 0);
    assert_exit_code(&run(&["account", "create", name]), 3);
    assert_exit_code(&run(&["account", "disable", name, "--if-revision", "1"]), 3);
    assert_exit_code(&run(&["storage", "delete", "files"]), 3);
    assert_exit_code(&run(&["account", "show", "nobody-of-this-name"]), 1);
    assert_exit_code(&run(&["account", "create", "a/b"]), 2);
    assert_exit_code(&home.run(&["status", "--data", "/nonexistent"], ""), 5);
    // Repeating a request ID applies the change once and returns the same result twice.
    let id = format!("{:032x}", std::process::id());
    let delete = ["account", "delete", name, "--request-id", &id, "--output", "json"];
    let results = [run(&delete).assert_ok(), run(&delete).assert_ok()];
    let revisions = results.map(|result| serde_json::from_str::<Value>(&result.stdout).unwrap()["revision"].clone());
    assert_eq!(revisions[0], revisions[1]);
    assert_exit_code(&run(&["account", "delete", name]), 1);
}

#[test]
#[ignore = "full: slow"]
fn generates_shell_completions() {
    let home = TempHome::new();
    for shell in ["bash", "zsh", "fish"] {
        let script = home.run(&["generate", "completion", shell], "").assert_ok().stdout;
        assert!(script.contains("host-key"), "{shell}");
    }
    let file = home.dir.path().join("argosy.bash");
    std::fs::write(
        &file,
        home.run(&["generate", "completion", "bash"], "").assert_ok().stdout,
    )
    .unwrap();
    let mut bash = process::command("bash");
    let complete = "COMP_WORDS=(argosy acco); COMP_CWORD=1; _argosy argosy acco argosy; echo ${COMPREPLY[@]}";
    bash.args(["--norc", "-c"])
        .arg(format!("source {}; {complete}", file.display()));
    assert_eq!(process::run(bash, b"").assert_ok().stdout.trim(), "account");
    assert_exit_code(&home.run(&["generate", "completion", "tcsh"], ""), 2);
}
