//! Runs real clients: OpenSSH's `sftp`, `scp` and `ssh`, `sshfs`, and Python scripts that use paramiko or asyncssh.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::background::BackgroundClient;
use super::login_probe::probe_login;
use super::process::{self, CommandOutput};
use super::{Account, Cluster, address, cluster, limits};

/// Parameters for logging in to one node as one account, from a unique client address.
#[derive(Clone)]
pub struct Login {
    /// Account to log in as.
    pub account: Account,
    /// Address of the service.
    pub server: SocketAddr,
    /// Source address of the client.
    pub source_ip: Ipv4Addr,
    /// Authenticate with the key if true, and with the password otherwise.
    pub use_key: bool,
}

impl Login {
    /// Creates a public key login to the SFTP service of `node`.
    pub fn new(cluster: &Cluster, account: &Account, node: usize) -> Self {
        Self {
            account: account.clone(),
            server: cluster.nodes[node].socket_addr(cluster::SFTP_PORT),
            source_ip: address::allocate_client(),
            use_key: true,
        }
    }

    /// Switches to password authentication.
    pub fn with_password(self) -> Self {
        Self { use_key: false, ..self }
    }

    /// Builds a command for OpenSSH's `program` with all connection options. The caller adds the destination.
    pub fn openssh(&self, program: &str) -> Command {
        let mut command = if self.use_key {
            process::command(program)
        } else {
            let mut command = process::command("sshpass");
            command.env("SSHPASS", &self.account.password).args(["-e", program]);
            command
        };
        command.args(self.arguments(program));
        command
    }

    /// Builds a complete `sftp` command in which `options` override those of [`openssh`](Self::openssh).
    ///
    /// If `password` is given, `sshpass` types it.
    pub fn sftp_with(&self, options: &[&str], password: Option<&str>) -> Command {
        let mut command = match password {
            Some(password) => {
                let mut command = process::command("sshpass");
                command.env("SSHPASS", password).args(["-e", "sftp", "-q"]);
                command
            }
            None => process::command("sftp"),
        };
        for option in options {
            command.arg("-o").arg(option);
        }
        command.args(self.arguments("sftp"));
        if password.is_none() {
            command.args(["-b", "-"]);
        }
        command.arg(self.destination());
        command
    }

    /// Returns the connection arguments for OpenSSH's `program`.
    pub fn arguments(&self, program: &str) -> Vec<String> {
        let port = if program == "ssh" || program == "sshfs" {
            "-p"
        } else {
            "-P"
        };
        let port = [port.to_owned(), self.server.port().to_string()];
        let options = self.options().into_iter().flat_map(|option| ["-o".to_owned(), option]);
        ["-F".to_owned(), "none".to_owned()]
            .into_iter()
            .chain(port)
            .chain(options)
            .collect()
    }

    /// Returns the `-o` options that [`openssh`](Self::openssh) uses.
    pub fn options(&self) -> Vec<String> {
        let mut options = vec![
            "StrictHostKeyChecking=no".to_owned(),
            "UserKnownHostsFile=/dev/null".to_owned(),
            "GlobalKnownHostsFile=/dev/null".to_owned(),
            "LogLevel=ERROR".to_owned(),
            "ConnectTimeout=20".to_owned(),
            "IdentitiesOnly=yes".to_owned(),
            "NumberOfPasswordPrompts=1".to_owned(),
            format!("BindAddress={}", self.source_ip),
        ];
        if self.use_key {
            options.push(format!("IdentityFile={}", self.account.key.display()));
            options.push("PreferredAuthentications=publickey".to_owned());
            options.push("BatchMode=yes".to_owned());
        } else {
            options.push("PubkeyAuthentication=no".to_owned());
            options.push("PreferredAuthentications=password".to_owned());
        }
        options
    }

    /// Returns `account@host`.
    pub fn destination(&self) -> String {
        format!("{}@{}", self.account.name, self.server.ip())
    }

    /// Runs `commands` in `sftp`. With key authentication, the first command that fails ends the run.
    #[track_caller]
    pub fn sftp(&self, commands: &str) -> CommandOutput {
        self.sftp_with_timeout(commands, limits::CLIENT)
    }

    /// Like [`sftp`](Self::sftp), with a custom timeout.
    #[track_caller]
    pub fn sftp_with_timeout(&self, commands: &str, timeout: Duration) -> CommandOutput {
        let mut command = self.openssh("sftp");
        if self.use_key {
            command.args(["-b", "-"]);
        } else {
            // `-b` disables password prompts. Without it, `sftp` still reads commands from standard input.
            command.arg("-q");
        }
        command.arg(self.destination());
        process::run_with_timeout(command, format!("{commands}\n").as_bytes(), timeout)
    }

    /// Attempts a login and returns whether it succeeded.
    pub fn succeeds(&self) -> bool {
        self.attempt().is_ok()
    }

    /// Attempts a login and returns the reason if it fails. Suitable as a probe for [`eventually`](super::eventually).
    pub fn attempt(&self) -> Result<(), String> {
        probe_login(self)
    }

    fn script_arguments(&self, mut extra: Value) -> String {
        extra["host"] = json!(self.server.ip());
        extra["port"] = json!(self.server.port());
        extra["from"] = json!(self.source_ip);
        extra["account"] = json!(self.account.name);
        let password = (!self.use_key).then_some(&self.account.password);
        let key = self.use_key.then_some(&self.account.key);
        // A test that needs both credentials passes the other one in `extra`.
        for (credential, value) in [("password", json!(password)), ("key", json!(key))] {
            if extra[credential].is_null() {
                extra[credential] = value;
            }
        }
        extra.to_string()
    }

    /// Runs a script from `tests/clients/` to completion.
    #[track_caller]
    pub fn python(&self, script: &str, extra: Value) -> CommandOutput {
        self.python_with_timeout(script, extra, limits::CLIENT)
    }

    /// Like [`python`](Self::python), with a custom timeout.
    #[track_caller]
    pub fn python_with_timeout(&self, script: &str, extra: Value, timeout: Duration) -> CommandOutput {
        process::run_with_timeout(python_command(script, &self.script_arguments(extra)), b"", timeout)
    }

    /// Starts a script from `tests/clients/` in the background.
    pub fn spawn_python(&self, script: &str, extra: Value) -> BackgroundClient {
        BackgroundClient::start(python_command(script, &self.script_arguments(extra)))
    }
}

/// Returns the Python interpreter that has the client libraries.
pub fn python_path() -> std::path::PathBuf {
    let python = match std::env::var_os("ARGOSY_TEST_PYTHON") {
        Some(python) => python.into(),
        None => super::target_dir().join("test-venv/bin/python"),
    };
    assert!(
        python.exists(),
        "{} is missing; run `tests/run` once to create it",
        python.display()
    );
    python
}

/// Builds the command for a script from `tests/clients/`. `args` is a JSON object.
pub fn python_command(script: &str, args: &str) -> Command {
    let mut command = process::command(python_path());
    command
        .arg("-B")
        .arg(super::repository_root().join("tests/clients").join(script))
        .arg(args);
    command
}
