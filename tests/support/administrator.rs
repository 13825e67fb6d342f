//! Administrators other than the first one, each with an API token.

use super::cluster::{ADMIN_PORT, argosy};
use super::process::{self, CommandOutput};
use super::{AdminClient, Cluster};

/// Uses a token on the first node.
pub struct Administrator<'a> {
    cluster: &'a Cluster,
    /// The API token.
    pub token: String,
    /// A client that sends the token.
    pub api: AdminClient,
}

/// Splits a command line at its spaces.
pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

impl<'a> Administrator<'a> {
    /// Creates an administrator with `flags`, and a token of the same name, on the local socket.
    pub fn create(cluster: &'a Cluster, name: &str, flags: &str) -> Self {
        let run = |line: String| cluster.cli(0, &words(&line), b"").assert_ok().stdout;
        run(format!("administrator create {name} {flags}"));
        Self::with_token(
            cluster,
            &run(format!("administrator token create {name} --administrator {name}")),
        )
    }

    /// Uses the token on the first line of `output`.
    pub fn with_token(cluster: &'a Cluster, output: &str) -> Self {
        let token = output.lines().next().unwrap().to_owned();
        Self {
            cluster,
            api: cluster.api(0).with_token(Some(&token)),
            token,
        }
    }

    /// Returns the command for a line whose arguments have no spaces.
    pub fn command(&self, line: &str) -> std::process::Command {
        let mut command = argosy();
        let node = &self.cluster.nodes[0];
        command.args(words(line)).env("ARGOSY_TOKEN", &self.token);
        command.args(["--server", &format!("https://{}", node.socket_addr(ADMIN_PORT)), "--ca"]);
        command.arg(node.data_dir.join("cluster/ca.crt"));
        command
    }

    /// Runs the CLI.
    pub fn cli(&self, line: &str) -> CommandOutput {
        process::run(self.command(line), b"")
    }

    /// Runs the CLI, and returns its output. It must succeed.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.cli(line).assert_ok().stdout
    }

    /// Asserts that the CLI fails with a message that contains `expected`.
    #[track_caller]
    pub fn assert_refused(&self, line: &str, expected: &str) {
        let output = self.cli(line).assert_failed().combined();
        assert!(output.contains(expected), "{line}: {output}");
    }
}
